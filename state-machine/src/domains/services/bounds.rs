//! Bounds on a service's texts, ports, volumes, limits and rollout settings. Nothing here refuses a spec that earlier rules accepted.

use super::checks::check_address;
use super::container::{HealthCheck, Protocol, is_mount_path};
use super::service::ServiceDefinition;
use super::tier::MAX_REPLICAS;
use crate::base::ids::HolderId;
use crate::base::quote::shown;
use std::collections::BTreeSet;

const MAX_ARGUMENTS: usize = 64;
/// The longest variable or argument.
const MAX_ENTRY_BYTES: usize = 32 << 10;
/// The total size of a service's variables, arguments and files.
const MAX_TEXT_BYTES: usize = 64 << 10;
const MAX_FILES: usize = 32;
const MAX_PREREQUISITES: usize = 16;
const MAX_PORTS: usize = 32;
const MAX_VOLUMES: usize = 16;
const MAX_DEPLOYERS: usize = 32;
const MAX_HOST_BYTES: usize = 253;
/// The lowest memory limit of a container. Docker refuses to start one with less.
const MIN_MEMORY_BYTES: u64 = 6 << 20;
const MAX_MEMORY_BYTES: u64 = 1 << 50;
const MIN_CPU_MILLI: u32 = 10;
const MAX_CPU_MILLI: u32 = 65_536_000;
const HOUR_MS: u64 = 3_600_000;
/// The path inside a container at which the agent mounts a role's grant, and which is therefore reserved.
const RESERVED_PATH: &str = "/run/tercet";

pub(super) fn check(service: &ServiceDefinition) -> Result<(), String> {
    check_texts(service)?;
    check_files(service)?;
    check_role(service)?;
    check_resources(service.memory_bytes, service.cpu_milli)?;
    if service.shm_size_bytes.is_some_and(|bytes| !(1 << 20..=MAX_MEMORY_BYTES).contains(&bytes)) {
        return Err("shm_size must be between 1MiB and 1024TiB; write it with a unit, such as \"256MiB\"".into());
    }
    check_ports(service)?;
    check_volumes(service)?;
    check_probes(service)?;
    service.secret_file_access()?;
    if service.deployers.len() > MAX_DEPLOYERS || service.deployers.iter().any(|name| HolderId::new(name).is_err()) {
        return Err(format!("deployers takes the names of at most {MAX_DEPLOYERS} accounts"));
    }
    check_rollout(service)
}

fn check_texts(service: &ServiceDefinition) -> Result<(), String> {
    let mut total = service.files.values().map(String::len).sum::<usize>();
    for (field, entries) in [
        ("command", &service.command),
        ("entrypoint", &service.entrypoint),
        ("env", &service.env),
        ("position_command", &service.position_command),
        ("probe_command", &service.probe_command),
        ("release", &service.release),
    ] {
        if entries.len() > MAX_ARGUMENTS {
            return Err(format!("{field} may have at most {MAX_ARGUMENTS} entries"));
        }
        if let Some(at) = entries.iter().position(|entry| entry.len() > MAX_ENTRY_BYTES || entry.contains('\0')) {
            let entry = match entries[at].split_once('=') {
                Some((name, _)) if field == "env" => format!("the variable {}", shown(name)),
                _ => format!("entry {} of {field}", at + 1),
            };
            return Err(format!("{entry} may have at most {MAX_ENTRY_BYTES} bytes, and no NUL character"));
        }
        total += entries.iter().map(String::len).sum::<usize>();
    }
    match total > MAX_TEXT_BYTES {
        true => Err(format!(
            "its variables, commands and files have {total} bytes, and the limit is {MAX_TEXT_BYTES}; move some into the image"
        )),
        false => Ok(()),
    }
}

fn check_files(ServiceDefinition { files, secret_files, volumes, .. }: &ServiceDefinition) -> Result<(), String> {
    if files.len() > MAX_FILES {
        return Err(format!("a service may have at most {MAX_FILES} files"));
    }
    for path in files.keys() {
        if !is_mount_path(path) || is_within(path, RESERVED_PATH) {
            return Err(format!(
                "{} in files must be an absolute path without `..`, outside {RESERVED_PATH}",
                shown(path)
            ));
        }
        let mut others = files.keys().filter(|other| *other != path).chain(secret_files.keys());
        let file = others.find(|other| is_within(other, path) || is_within(path, other));
        if let Some(other) = file.or(volumes.iter().map(|volume| &volume.path).find(|other| is_within(other, path))) {
            return Err(format!("the file {path} conflicts with the mount at {other}; give each its own path"));
        }
    }
    Ok(())
}

fn is_within(path: &str, folder: &str) -> bool {
    path.strip_prefix(folder).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

fn check_role(service: &ServiceDefinition) -> Result<(), String> {
    if service.campaign.is_some() && service.role.is_none() {
        return Err("campaign needs a `role` to campaign for".into());
    }
    if service.sync_probe.is_some() && !service.may_replicate() {
        return Err("sync_probe needs a `role`, and a volume that is not disposable".into());
    }
    match service.position_command.is_empty() || service.agents_campaign() {
        true => Ok(()),
        false => Err("position_command ranks the replicas for a `role`, unless the program campaigns itself".into()),
    }
}

fn check_probes(
    ServiceDefinition { probe, liveness, sync_probe, probe_host, .. }: &ServiceDefinition,
) -> Result<(), String> {
    let Some(host) = probe_host else { return Ok(()) };
    if check_address(host).is_err()
        || host.len() > MAX_HOST_BYTES
        || host.contains(|it: char| it == ':' || it.is_whitespace())
    {
        return Err(format!("probe_host {} is not a host name; write it without a scheme or a port", shown(host)));
    }
    match probe.iter().chain(liveness).chain(sync_probe).all(|check| matches!(check, HealthCheck::Tcp(_))) {
        true => Err("probe_host needs an http or https probe".into()),
        false => Ok(()),
    }
}

/// Checks the range of memory and CPU, both in a service's limits and in a device's capacity.
pub(super) fn check_resources(memory_bytes: Option<u64>, cpu_milli: Option<u32>) -> Result<(), String> {
    if memory_bytes.is_some_and(|bytes| !(MIN_MEMORY_BYTES..=MAX_MEMORY_BYTES).contains(&bytes)) {
        return Err("memory must be between 6MiB and 1024TiB; write it with a unit, such as \"256MiB\"".into());
    }
    if cpu_milli.is_some_and(|milli| !(MIN_CPU_MILLI..=MAX_CPU_MILLI).contains(&milli)) {
        return Err("cpu is a number of cores, and must be between 0.01 and 65536".into());
    }
    Ok(())
}

fn check_ports(ServiceDefinition { ports, network, probe, .. }: &ServiceDefinition) -> Result<(), String> {
    if ports.is_empty() {
        return Ok(());
    }
    if ports.len() > MAX_PORTS {
        return Err(format!("a service may publish at most {MAX_PORTS} ports"));
    }
    if let Some(network) = network.as_ref().filter(|it| ["host", "none"].iter().any(|of| it.eq_ignore_ascii_case(of))) {
        return Err(format!("ports cannot be published with network {network:?}; remove `ports` or `network`"));
    }
    let mut seen = BTreeSet::new();
    if let Some(port) = ports.iter().find(|port| !seen.insert((port.device, port.protocol))) {
        return Err(format!("device port {} is published twice; remove one of the two", port.device));
    }
    let is_published = |probed: u16| ports.iter().any(|it| it.container == probed && it.protocol == Protocol::Tcp);
    match probe.as_ref().map(HealthCheck::port).filter(|probed| !is_published(*probed)) {
        Some(probed) => Err(format!(
            "the probe checks container port {probed}, which is not published over TCP; add it to `ports`, or probe the \
             container's side of a mapping (8080 in \"80:8080\")"
        )),
        None => Ok(()),
    }
}

fn check_volumes(service: &ServiceDefinition) -> Result<(), String> {
    let ServiceDefinition { volumes, disposable_volumes, secret_files, .. } = service;
    if let Some(name) = disposable_volumes.iter().find(|name| volumes.iter().all(|volume| volume.name != **name)) {
        return Err(format!("disposable_volumes names {}, which is not the name of one of its volumes", shown(name)));
    }
    if volumes.len() > MAX_VOLUMES {
        return Err(format!("a service may have at most {MAX_VOLUMES} volumes"));
    }
    let mut seen: BTreeSet<&str> = secret_files.keys().map(String::as_str).collect();
    for path in volumes.iter().map(|volume| volume.path.as_str()) {
        if !seen.insert(path) {
            return Err(format!("{path:?} is mounted twice; give each volume and secret file its own path"));
        }
        if is_within(path, RESERVED_PATH) {
            return Err(format!("{RESERVED_PATH} is reserved for Tercet's own files; mount the volume elsewhere"));
        }
    }
    Ok(())
}

fn check_rollout(service: &ServiceDefinition) -> Result<(), String> {
    if !service.release.is_empty() && service.image.is_none() {
        return Err("a release command needs an image to run in".into());
    }
    if service.release_volumes && (service.release.is_empty() || service.volumes.is_empty()) {
        return Err("release_volumes needs a `release` command and `volumes`".into());
    }
    if service.after.len() > MAX_PREREQUISITES {
        return Err(format!("after may name at most {MAX_PREREQUISITES} services"));
    }
    if service.parallel.is_some_and(|parallel| !(1..=MAX_REPLICAS).contains(&parallel)) {
        return Err(format!("parallel must be between 1 and {MAX_REPLICAS}"));
    }
    for (field, millis, max_hours) in [
        ("start_grace", service.start_grace_ms, 1),
        ("stop_grace", service.stop_grace_ms, 1),
        ("min_healthy", service.min_healthy_ms, 1),
        ("deadline", service.deadline_ms, 24),
    ] {
        if millis.is_some_and(|millis| millis > max_hours * HOUR_MS) {
            return Err(format!("{field} must be at most {max_hours}h"));
        }
    }
    match service.deadline_ms {
        Some(deadline) if deadline < 1_000 => Err("deadline must be at least 1s".into()),
        Some(deadline) if service.min_healthy_ms.is_some_and(|healthy| healthy >= deadline) => {
            Err("deadline must be longer than min_healthy, or every rollout would revert".into())
        }
        _ => Ok(()),
    }
}
