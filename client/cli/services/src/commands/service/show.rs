//! `tercet service show`.

use super::picture;
use crate::commands::route::idle_replicas;
use clap::Args;
use futures::stream::{StreamExt, iter};
use serde_json::json;
use std::collections::BTreeMap;
use std::time::Duration;
use tercet::error::problem;
use tercet::{Error, OneCloud, Unverified};
use tercet_api::services::{Service, ServiceDetails};
use tercet_cli_apply::declared::Cluster;
use tercet_cli_kit::alerts;
use tercet_cli_kit::exit::Failure;
use tercet_cli_kit::output::{self, Colour, paint};
use tercet_cli_kit::session::{DEFAULT_TIMEOUT, Globals};
use tercet_core::quote::inert;
use tercet_core::rejection::Code;
use tercet_core::services::kind::SERVICE;
use tercet_core::services::{Device, ReplicaStatus, ServiceDefinition};
use tokio::time::sleep;

/// How many rollouts are read at a time.
const AT_ONCE: usize = 16;
pub const NONE_DECLARED: &str = "no service is declared; see `tercet service provision --help`";

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet service show
  tercet service show shop/checkout
  tercet service show checkout --tenant shop
  tercet service show -o json")]
pub struct Show {
    /// Show only this service, with its definition
    #[arg(value_name = "SERVICE")]
    service: Option<String>,
}

pub async fn run(globals: &Globals, command: &Show) -> Result<(), Failure> {
    let cluster = Cluster::of(globals)?;
    let name = command.service.as_ref().map(|name| cluster.id(SERVICE, Some(name))).transpose()?;
    let name = name.as_ref().map(|id| id.name.as_str());
    let read = |cloud: OneCloud| async move {
        match name {
            Some(name) => Ok(cloud.service_details(name).await?.map(|service| vec![service])),
            // An empty list counts as a refusal, so that another cloud is asked.
            None => Ok(cloud.all_service_details().await?.try_map(|all| match all.is_empty() {
                true => Err(Error::Refused(problem(Code::NotFound, NONE_DECLARED.to_owned()))),
                false => Ok(all),
            })?),
        }
    };
    let services = globals.one_cloud(&cluster.client).or_another(read).await?;
    if globals.is_json() {
        return globals.show(services.map(|services| json!({ "services": services })), |_| String::new());
    }
    let cloud = cluster.client.only(services.cloud());
    // The page is shown even if its rollout or its routes cannot be read.
    let names = services.as_ref().believe("the names go back to the same cloud, whose answers are shown with them");
    let rollouts = iter(names).map(|it| cloud.rollout(&it.summary.name)).buffered(AT_ONCE);
    let rollouts = rollouts.take_until(sleep(globals.timeout.unwrap_or(DEFAULT_TIMEOUT))).collect::<Vec<_>>();
    let (rollouts, routes) = futures::join!(rollouts, cloud.routes(None, None));
    let hosts = routes.map_or_else(|_| Unverified::new(cloud.first(), Vec::new()), |it| it.map(|it| it.hosts));
    let (mut rollouts, mut pages) = (rollouts.into_iter(), Vec::new());
    for service in names {
        let progress = rollouts.next().and_then(Result::ok).map(|it| it.map(|it| inert(&it.summary())));
        let progress = progress.unwrap_or_else(|| Unverified::new(cloud.first(), String::new()));
        pages.push(globals.showing(progress.zip(hosts.as_ref()).map(|(progress, hosts)| {
            let definition = name.is_some().then_some(&service.definition);
            let (idle, definition) = (idle_replicas(hosts, &service.summary.name), definition.map(fields));
            let parts =
                [page(service), state(service), progress, replicas(service), idle, definition.unwrap_or_default()];
            Vec::from_iter(parts.iter().map(|part| part.trim_end()).filter(|part| !part.is_empty())).join("\n\n")
        })));
    }
    output::print(&pages.join("\n\n"))
}

/// The primary, and the requirements that the live replicas do not meet.
fn state(ServiceDetails { definition, primary, unmet_now, .. }: &ServiceDetails) -> String {
    let mut lines = Vec::new();
    if !unmet_now.is_empty() {
        let text = format!("its live replicas do not keep its tier: {}", inert(&unmet_now.join("; ")));
        lines.push(paint(Colour::Red, &text));
    }

    match primary {
        Some(device) => lines.push(format!("primary: {device}")),
        None if definition.needs_primary() => {
            lines.push("primary: none is known; see `tercet role list`".into());
        }
        None => {}
    }
    lines.join("\n")
}

/// A table of the replicas, and below it each of their errors in full.
fn replicas(ServiceDetails { replicas, .. }: &ServiceDetails) -> String {
    if replicas.is_empty() {
        return String::new();
    }
    let (mut rows, mut errors) = (Vec::new(), String::new());
    for (device, status) in replicas {
        let ReplicaStatus { version, phase, restarts, exit_code, oom_killed, error, prepared, .. } = status;
        let version = if *version == 0 { "unknown".into() } else { version.to_string() };
        let cause = if *oom_killed { " (out of memory)" } else { "" };
        let exit = exit_code.map_or("-".into(), |code| format!("{code}{cause}"));
        let phase = if status.is_out_of_sync() { "out of sync".into() } else { output::text(&json!(phase)) };
        rows.push(vec![device.to_string(), version, phase, restarts.to_string(), exit]);
        let when = if status.is_in_sync() && status.certificate_expires().is_none() {
            "before its last restart: "
        } else {
            ""
        };
        let next = prepared.as_ref().and_then(|prepared| prepared.error.as_ref());
        for (what, error) in [(when, error.as_ref()), ("cannot prepare the next version: ", next)] {
            errors.extend(error.map(|error| format!("\n{device}: {what}{}", inert(error))));
        }
    }
    output::table(&["replica", "version", "phase", "restarts", "last exit"], rows).trim_end().to_owned() + &errors
}

/// The fields that are set, under the names that files use.
fn fields(definition: &ServiceDefinition) -> String {
    let list = |items: Vec<String>| items.join(", ");
    let pairs =
        |map: &BTreeMap<String, String>| list(map.iter().map(|(key, secret)| format!("{key} from {secret}")).collect());
    let time = |ms: Option<u64>| ms.map(|ms| format!("{:?}", Duration::from_millis(ms)));
    let size =
        |bytes: u64| if bytes.is_multiple_of(1 << 20) { format!("{}MiB", bytes >> 20) } else { format!("{bytes}B") };
    let rows = [
        ("image", definition.image.clone()),
        ("replicas", definition.replicas.map(|count| count.to_string())),
        ("command", Some(definition.command.join(" "))),
        ("entrypoint", Some(definition.entrypoint.join(" "))),
        ("user", definition.user.clone()),
        ("release", Some(definition.release.join(" "))),
        ("release_volumes", definition.release_volumes.then(|| "true".into())),
        ("after", Some(list(definition.after.iter().cloned().collect()))),
        ("files", Some(list(definition.files.keys().cloned().collect()))),
        ("env", Some(list(definition.env.clone()))),
        ("network", definition.network.clone()),
        ("ports", Some(list(definition.ports.iter().map(ToString::to_string).collect()))),
        ("probe", definition.probe.clone().map(String::from)),
        ("probe_command", Some(definition.probe_command.join(" "))),
        ("liveness", definition.liveness.clone().map(String::from)),
        ("sync_probe", definition.sync_probe.clone().map(String::from)),
        ("probe_host", definition.probe_host.clone()),
        ("memory", definition.memory_bytes.map(size)),
        ("shm_size", definition.shm_size_bytes.map(size)),
        ("cpu", definition.cpu_milli.map(|milli| (f64::from(milli) / 1000.0).to_string())),
        ("volumes", Some(list(definition.volumes.iter().cloned().map(String::from).collect()))),
        ("disposable_volumes", Some(list(definition.disposable_volumes.iter().cloned().collect()))),
        ("secrets", Some(pairs(&definition.secrets))),
        ("secret_files", Some(pairs(&definition.secret_files))),
        ("secret_file_mode", definition.secret_file_mode.clone()),
        ("secret_file_owner", definition.secret_file_owner.clone()),
        ("registry_secret", definition.registry_secret.clone()),
        ("start_grace", time(definition.start_grace_ms)),
        ("stop_grace", time(definition.stop_grace_ms)),
        ("parallel", definition.parallel.map(|count| count.to_string())),
        ("min_healthy", time(definition.min_healthy_ms)),
        ("deadline", time(definition.deadline_ms)),
        ("deployers", Some(list(definition.deployers.iter().cloned().collect()))),
        ("role", definition.role.clone()),
        ("campaign", definition.campaign.map(|campaigner| output::text(&json!(campaigner)))),
        ("position_command", Some(definition.position_command.join(" "))),
        (
            "compliance_requirements",
            Some(list(definition.compliance_requirements.iter().map(ToString::to_string).collect())),
        ),
    ];
    output::fields(&rows.map(|(name, value)| (name, value.unwrap_or_default())))
}

pub fn page(ServiceDetails { summary, definition, .. }: &ServiceDetails) -> String {
    let Service { name, devices, joining, judgement, alerts, .. } = summary;
    let (head, alerts) = (format!("{name} ({})", definition.tier), alerts::lines(alerts));
    if devices.is_empty() {
        return format!("{head}: not placed yet; if no devices fit, an alert says why\n{alerts}");
    }
    let state = |of: &Device| devices.iter().filter(|it| it.device == of.id).map(|it| it.state.as_str()).collect();
    let facts: Vec<&Device> = devices.iter().map(|replica| &replica.facts).collect();
    let live: Vec<&Device> =
        devices.iter().filter(|replica| !replica.is_down()).map(|replica| &replica.facts).collect();
    let picture = picture::of(&facts, &live, judgement, Some(&state), devices.iter().any(|replica| replica.test_root));
    let joining: Vec<String> = joining.iter().map(|it| format!("it moves to {}: {}\n", it.device, it.state)).collect();
    format!("{head}\n{picture}{}{alerts}", joining.concat())
}
