//! `tercet device drain`.

use crate::commands::service::primary::{self, Role};
use crate::commands::service::{last_copy, rollout};
use clap::Args;
use futures::future::try_join_all;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::time::Duration;
use tercet::{Agreed, OneCloud};
use tercet_api::devices::DeviceDetails;
use tercet_cli_apply::declared::services::advice::Advice;
use tercet_cli_apply::declared::services::fleet;
use tercet_cli_apply::declared::{ChangeArgs, Cluster};
use tercet_cli_kit::exit::{Failure, REFUSED, WAITING};
use tercet_cli_kit::session::Globals;
use tercet_core::agents::Status;
use tercet_core::declared::ObjectId;
use tercet_core::quote::Command;
use tercet_core::services::kind::DEVICE;
use tercet_core::services::rollout::TTL_MARGIN_MS;
use tercet_core::services::{DeviceDefinition, DeviceId, Fleet, kind};
use tercet_core::traffic::ZONE;
use tokio::time::{Instant, sleep};

const POLL: Duration = Duration::from_millis(500);
/// After this long, the command says what a replicated service waits for.
const SLOW: Duration = Duration::from_secs(20);

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet device drain nyc-1 --wait --why 'its disk is replaced'
  tercet device drain nyc-1 --keep-volumes --wait      # before a reboot
  tercet device drain nyc-1 --abandon-volumes=shop/db  # other services keep theirs
  tercet device drain nyc-1 --undo

Each service starts on its new device before it stops on this one. A service that fits nowhere else stays, and raises an alert. Volumes \
do not move, so a device that holds one is drained only with --keep-volumes or --abandon-volumes. A replicated service, which has a \
role and volumes, stops its replica there until --undo, provided that a majority of its replicas stays healthy. The \
primary of a frozen role stops only after `tercet role thaw`.")]
pub struct Drain {
    /// The device's name
    #[arg(value_name = "DEVICE")]
    device: String,
    /// Allow services on the device again
    #[arg(long, conflicts_with_all = ["wait", "keep_volumes", "abandon_volumes"])]
    undo: bool,
    /// Return only when the machine can be switched off
    #[arg(long, conflicts_with = "plan")]
    wait: bool,
    /// Leave the replicas with volumes on the device, and move the others
    #[arg(long, conflicts_with = "abandon_volumes")]
    keep_volumes: bool,
    /// Move the replicas with volumes too. They start with empty volumes. If several services have volumes here, name those that move
    #[arg(long, value_name = "SERVICES", num_args = 0.., require_equals = true, value_delimiter = ',')]
    abandon_volumes: Option<Vec<String>>,
    /// Abandon the volumes of a replicated service although none of its other replicas is healthy
    #[arg(long, requires = "abandon_volumes")]
    force: bool,
    #[command(flatten)]
    change: ChangeArgs,
}

pub async fn run(globals: &Globals, command: &Drain) -> Result<(), Failure> {
    let cluster = Cluster::of(globals)?;
    let id = cluster.id(DEVICE, Some(&command.device))?;
    cluster.known(&id).await?;
    let device = DeviceId::new(&id.name).map_err(|error| Failure::usage(error.to_string()))?;
    if command.undo {
        return cluster
            .put(&command.change, [(id, json!({ "drained": false, "abandonVolumes": false, "abandonServices": null }))])
            .await;
    }
    let read = [DEVICE, kind::SERVICE, kind::PLACEMENT].map(|kind| cluster.client.agreed_objects(kind, false));
    let fleet = fleet::of(try_join_all(read).await?.concat().into_iter().map(Agreed::into_inner).collect())?;
    let mut pinned = BTreeSet::new();
    for (service, declared) in fleet.definitions.iter().filter(|_| fleet.holds_volumes(&device)) {
        let is_placed = fleet.placements.get(service).is_some_and(|placed| placed.contains(&device));
        if is_placed && rollout::keeps_data(&cluster, service, declared).await? {
            pinned.insert(service.clone());
        }
    }
    let abandoned = match &command.abandon_volumes {
        Some(named) => abandoned(&cluster, &id, &pinned, named).await?,
        None if !pinned.is_empty() && !command.keep_volumes => {
            return Err(refusal(&cluster, &fleet, &device, &pinned).await);
        }
        None => BTreeSet::new(),
    };
    let is_at_risk = |it: &&String| !command.force && fleet.is_replicated(it) && fleet.holds_volumes_of(&device, it);
    for service in abandoned.intersection(&pinned).filter(is_at_risk) {
        last_copy::expect_another(&cluster, service, &device).await?;
    }
    let kept = &pinned - &abandoned;
    let mut fields = json!({ "drained": true });
    if command.keep_volumes {
        (fields["abandonVolumes"], fields["abandonServices"]) = (false.into(), Value::Null);
    } else if kept.is_empty() && !abandoned.is_empty() {
        fields["abandonVolumes"] = true.into();
    } else if !abandoned.is_empty() {
        fields["abandonServices"] = json!(abandoned);
    }
    if !(&abandoned & &pinned).is_empty() {
        let services = list(&(&abandoned & &pinned));
        tercet::tell!("warning: {services} will start with empty volumes; the old ones stay on the disk of {device}");
    }
    let is_here = |service: &String| fleet.placements.get(service).is_some_and(|placed| placed.contains(&device));
    let moved = Vec::from_iter(fleet.definitions.keys().filter(|it| is_here(it) && !kept.contains(*it)).cloned());
    let advice = Advice::of_containers(&cluster, &moved).await;
    cluster.put(&command.change, [(id, fields)]).await?;
    advice.tell(!command.change.plan);
    let (stopping, staying): (BTreeSet<_>, BTreeSet<_>) = kept.into_iter().partition(|it| fleet.is_replicated(it));
    let leaving = BTreeSet::from_iter(moved.into_iter().chain(stopping.iter().cloned()));
    if command.wait {
        wait(&cluster, &fleet, &device, &staying, &leaving).await?;
    } else {
        for line in of_roles(&cluster, &fleet, &device, &leaving).await.freezes {
            tercet::tell!("warning: {line}");
        }
    }
    if !stopping.is_empty() && !command.change.plan {
        let undo = Command::new("tercet device drain").arg(&device).words("--undo");
        tercet::tell!("{} runs without its replica on {device} until `{undo}`", list(&stopping));
    }
    match (command.wait, staying.is_empty()) {
        _ if command.change.plan => {}
        (true, true) => tercet::tell!("{device} can be switched off"),
        (true, false) => tercet::tell!("only {} remains on {device}, and is down while it is off", list(&staying)),
        (false, _) => tercet::tell!("{device} is not yet safe to switch off; repeat this command with --wait"),
    }
    Ok(())
}

/// Names the choices for a device with volumes. Giving up a primary's data is not one of them.
async fn refusal(cluster: &Cluster<'_>, fleet: &Fleet, device: &DeviceId, pinned: &BTreeSet<String>) -> Failure {
    let mut otherwise = "--abandon-volumes moves these too, and they start with empty volumes".to_owned();
    for service in pinned {
        let role = Role::of(cluster, service, &fleet.definitions[service]).await;
        if role.is_ok_and(|role| role.is_some_and(|role| role.is_primary(device))) {
            otherwise = format!("it is the primary of {service}, so keep its data");
            break;
        }
    }
    let why = format!(
        "{device} holds the volumes of {}, and volumes do not move; nothing was changed\n\
         --keep-volumes leaves these on it, and moves the other services; {otherwise}",
        list(pinned)
    );
    Failure::new(REFUSED, why)
}

/// The services whose volumes the drain gives up, including those of an earlier drain. One of several must be named, so
/// that acting on an alert about one service cannot destroy another's data.
async fn abandoned(
    cluster: &Cluster<'_>,
    device: &ObjectId,
    pinned: &BTreeSet<String>,
    named: &[String],
) -> Result<BTreeSet<String>, Failure> {
    let stored = cluster.spec(device).await?.and_then(|spec| serde_json::from_value::<DeviceDefinition>(spec).ok());
    let (gave_up_all, mut abandoned) = stored.map(|it| (it.abandon_volumes, it.abandon_services)).unwrap_or_default();
    let refuse = |why: String| Err(Failure::new(REFUSED, format!("{} {why}; nothing was changed", device.name)));
    if named.is_empty() && (pinned.len() > 1 || !(pinned - &abandoned).is_empty() && !abandoned.is_empty()) {
        let all = list(pinned).replace(' ', "");
        return refuse(format!(
            "holds the volumes of {}, so name those to give up, as in --abandon-volumes={all}",
            list(pinned)
        ));
    }
    for name in named {
        let service = cluster.id(kind::SERVICE, Some(name))?.name;
        if !pinned.contains(&service) && !abandoned.contains(&service) && !gave_up_all {
            let others = if pinned.is_empty() { String::new() } else { format!(", but those of {}", list(pinned)) };
            return refuse(format!("holds no volumes of {service}{others}"));
        }
        abandoned.insert(service);
    }
    abandoned.extend(pinned.iter().filter(|_| named.is_empty()).cloned());
    Ok(abandoned)
}

/// Waits until the drained device's replicas have stopped. A replica's assignment ends only after it has left DNS and
/// the TTL has passed. The agent then reports until the container has stopped. Each service in `leaving` must have its
/// primary by then.
async fn wait(
    cluster: &Cluster<'_>,
    fleet: &Fleet,
    device: &DeviceId,
    staying: &BTreeSet<String>,
    leaving: &BTreeSet<String>,
) -> Result<(), Failure> {
    let (begun, mut said, mut has_unmanaged) = (Instant::now(), BTreeSet::new(), false);
    let read = |cloud: OneCloud| async move { cloud.device_details(device).await };
    let services = |details: &DeviceDetails| {
        let reported = details.containers.iter().flatten().filter(|_| details.view.status == Some(Status::Alive));
        let reported = reported.filter(|_| details.engine_error.is_none());
        Some(
            details
                .assignments
                .keys()
                .chain(reported)
                .filter(|it| !staying.contains(*it))
                .cloned()
                .collect::<BTreeSet<_>>(),
        )
    };
    let mut left_at = None;
    loop {
        let left = cluster.client.quorum_by(&format!("the services on {device}"), read, services).await?.0.into_inner();
        let Roles { freezes, vacancies } = of_roles(cluster, fleet, device, leaving).await;
        let is_out_of_time = cluster.globals.timeout.is_some_and(|limit| begun.elapsed() >= limit);
        if left.is_empty() {
            let Some(vacancy) = vacancies.first() else { break };
            if is_out_of_time || left_at.get_or_insert_with(Instant::now).elapsed() >= rollout::MAX_SHORTAGE {
                return Err(Failure::new(WAITING, format!("{vacancy}\ndo not switch {device} off yet")));
            }
            sleep(POLL).await;
            continue;
        }

        freezes.into_iter().filter(|line| said.insert(line.clone())).for_each(|line| tercet::tell!("{line}"));
        if is_out_of_time {
            return Err(Failure::new(
                WAITING,
                format!("{device} still runs {}; do not switch it off yet", list(&left)),
            ));
        }
        if cluster.spec(&cluster.id(DEVICE, Some(device.as_str()))?).await?.is_none_or(|spec| spec["drained"] != true) {
            return Err(Failure::new(REFUSED, format!("the drain of {device} was undone; do not switch it off")));
        }
        has_unmanaged |= left.iter().any(|it| fleet.services.get(it).is_some_and(|service| service.image.is_none()));
        let mut lines = vec![format!("waiting for {} to leave {device}", list(&left))];
        for service in left.iter().filter(|it| fleet.services.contains_key(*it)) {
            lines.extend(rollout::obstacle(cluster, service).await);
            if fleet.is_replicated(service) && begun.elapsed() >= SLOW {
                let has_probe = fleet.definitions.get(service).is_some_and(|it| it.sync_probe.is_some());
                let state = if has_probe { "in sync" } else { "healthy" };
                lines.push(format!("{service} stops one replica at a time, and only while a majority stays {state}"));
            }
        }
        lines.into_iter().filter(|line| said.insert(line.clone())).for_each(|line| tercet::tell!("{line}"));
        sleep(POLL).await;
    }
    // A service without an image has no rollout that waits for the DNS TTL, so this command waits for it.
    if has_unmanaged {
        let zones = cluster.specs::<tercet_core::traffic::ZoneDefinition>(ZONE).await?;
        sleep(Duration::from_millis(zones.values().map(|zone| zone.ttl_ms + TTL_MARGIN_MS).max().unwrap_or(0))).await;
    }
    Ok(())
}

/// What the roles of the services that leave a device mean for its drain, with a line for each service.
#[derive(Default)]
struct Roles {
    freezes: Vec<String>,
    vacancies: Vec<String>,
}

async fn of_roles(cluster: &Cluster<'_>, fleet: &Fleet, device: &DeviceId, services: &BTreeSet<String>) -> Roles {
    let mut roles = Roles::default();
    for (service, definition) in services.iter().filter_map(|it| fleet.definitions.get_key_value(it)) {
        let role = Role::of(cluster, service, definition).await;
        roles.vacancies.extend(primary::vacancy(service, definition, &role));
        roles.freezes.extend(role.ok().flatten().and_then(|role| role.awaits_thaw(device)));
    }
    roles
}

fn list(services: &BTreeSet<String>) -> String {
    Vec::from_iter(services.iter().map(String::as_str)).join(", ")
}
