//! `tercet service place`: computes a placement locally and proposes it. Every cloud validates it when the change is executed, so
//! several instances can run at once, and an invalid or stale proposal changes nothing.

use super::picture;
use clap::Args;
use futures::future::try_join_all;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tercet::plan::Edit;
use tercet::{Agreed, OneCloud};
use tercet_api::kinds::Spec;
use tercet_api::objects::Object;
use tercet_cli_apply::declared::plan::Step;
use tercet_cli_apply::declared::services::advice::Advice;
use tercet_cli_apply::declared::services::fleet;
use tercet_cli_apply::declared::services::reports::Reports;
use tercet_cli_apply::declared::{ChangeArgs, Cluster, Plan, carry_out, send_one};
use tercet_cli_kit::exit::{Failure, REFUSED};
use tercet_cli_kit::output;
use tercet_cli_kit::session::Globals;
use tercet_core::alerts::{self, ALERT, SILENT};
use tercet_core::declared::ObjectId;
use tercet_core::quote::Command;
use tercet_core::services::kind::{PLACEMENT, SERVICE};
use tercet_core::services::{Availability, DeviceId, Fleet, Observed, Planner};

/// How often the command polls for changes.
const LOOK: Duration = Duration::from_secs(1);

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet service place --plan
  tercet service place
  tercet service place shop/checkout --without nyc-1 --why 'its disk is replaced'
  tercet service place --without aws
  tercet service place --watch            # always the best devices

The clouds move a service only when they must. This command moves it to the best devices that have room: in distinct \
clouds, then the most diverse, the least loaded and the cheapest. It skips drained devices, and devices whose agent two clouds consider stale.")]
pub struct Place {
    /// Only this service
    #[arg(value_name = "SERVICE")]
    service: Option<String>,
    /// Exclude this device, or all devices of this cloud, for this run; can be repeated
    #[arg(long, value_name = "DEVICE|CLOUD", value_delimiter = ',')]
    without: Vec<String>,
    /// Keep running, and place again after every change
    #[arg(long, conflicts_with = "plan")]
    watch: bool,
    #[command(flatten)]
    change: ChangeArgs,
}

/// The declared objects that affect placement, and the register height at which they were read.
#[derive(Default)]
struct Declared {
    fleet: Fleet,
    /// The `placement` objects by service, including deleted ones.
    placements: BTreeMap<String, Agreed<Object>>,
    /// Devices that fell silent, and that the clouds do not use again yet: they would undo a placement there.
    silent: BTreeSet<DeviceId>,
    height: u64,
}

impl Declared {
    async fn of(cluster: &Cluster<'_>) -> Result<Self, Failure> {
        let height = cluster.height().await?;
        let objects = try_join_all(Fleet::KINDS.map(|kind| cluster.client.agreed_objects(kind, true))).await?.concat();
        let placements = objects.iter().filter(|object| object.kind == PLACEMENT);
        let placements = placements.map(|object| (object.name.clone(), object.clone())).collect();
        let fleet = fleet::of(objects.into_iter().map(Agreed::into_inner).collect())?;
        let raised = cluster.client.agreed_objects(ALERT, false).await?;
        let raised: BTreeSet<String> = raised.into_iter().map(|alert| alert.into_inner().name).collect();
        let is_silent = |device: &&DeviceId| raised.contains(&alerts::name(device.as_str(), SILENT));
        let silent = fleet.agents.keys().filter(is_silent).cloned().collect();
        Ok(Self { fleet, placements, silent, height })
    }
}

/// The planned changes, and the reasons why some services cannot be placed.
struct Decided {
    plan: Plan,
    obstacles: Vec<String>,
    /// The devices with an agent that would get a new container.
    arrivals: BTreeSet<DeviceId>,
}

pub async fn run(globals: &Globals, command: &Place) -> Result<(), Failure> {
    let cluster = Cluster::of(globals)?;
    if command.watch {
        return watch(&cluster, command).await;
    }
    let declared = Declared::of(&cluster).await?;
    let Decided { plan, mut obstacles, .. } = decide(&cluster, command, &declared).await?;
    if declared.fleet.devices.is_empty() && !obstacles.is_empty() {
        obstacles.push(
            "if devices are declared, this account cannot see them: only a cluster administrator places services"
                .into(),
        );
    }
    if obstacles.is_empty() || !plan.steps.is_empty() {
        let advice = Advice::of(&cluster, &plan).await;
        carry_out(&cluster, &command.change, plan).await?;
        advice.tell(!command.change.plan);
    }
    if obstacles.is_empty() { Ok(()) } else { Err(Failure::new(REFUSED, obstacles.join("\n"))) }
}

async fn watch(cluster: &Cluster<'_>, command: &Place) -> Result<(), Failure> {
    let mut author = command.change.account.author(&cluster.context)?;
    let (mut declared, mut said) = (Declared::default(), Vec::new());
    loop {
        let told = match look(cluster, command, &mut declared).await {
            Ok(Decided { plan, obstacles, .. }) if plan.steps.is_empty() => obstacles,
            Ok(Decided { plan, obstacles, .. }) => {
                let (after, steps) = (plan.after, plan.steps);
                let text: Vec<String> = steps.iter().map(Step::text).collect();
                // The key file may have been replaced since the last change.
                author = command.change.account.author(&cluster.context).unwrap_or(author);
                match send_one(cluster, &author, &command.change.why()?, after, steps).await {
                    Ok(_) => output::print(&text.join("\n"))?,
                    // A concurrent change won. The next round plans again on top of it.
                    Err(failure) if failure.is("change_conflict") => {}
                    Err(failure) => tercet::tell!("{}", failure.message),
                }
                obstacles
            }
            Err(failure) => vec![failure.message],
        };
        for why in told.iter().filter(|why| !said.contains(*why)) {
            tercet::tell!("{why}");
        }
        said = told;
        tokio::time::sleep(LOOK).await;
    }
}

async fn look(cluster: &Cluster<'_>, command: &Place, declared: &mut Declared) -> Result<Decided, Failure> {
    // Reload the objects only when the register has grown, because there may be many devices and they rarely change.
    if cluster.height().await? != declared.height {
        *declared = Declared::of(cluster).await?;
    }
    decide(cluster, command, declared).await
}

async fn decide(cluster: &Cluster<'_>, command: &Place, declared: &Declared) -> Result<Decided, Failure> {
    let mut availability = Availability::new(fleet::without(&declared.fleet, &command.without)?, BTreeSet::new());
    let reports = Reports::of(cluster, &declared.fleet).await;
    availability.unusable.extend(reports.dead(&declared.fleet).union(&declared.silent).cloned());
    // Only the chosen devices are asked about, because each takes a request.
    let mut asked = BTreeSet::new();
    loop {
        let decided = choose(cluster, command, declared, &reports, &availability)?;
        let known = availability.without_engine.len();
        for device in &decided.arrivals {
            let read = |cloud: OneCloud| async move {
                Ok(cloud.device_details(device).await?.map(|it| it.engine_error.is_some()))
            };
            if asked.insert(device.clone()) && *cluster.client.quorum(&format!("the engine of {device}"), read).await? {
                availability.without_engine.insert(device.clone());
            }
        }
        if availability.without_engine.len() == known {
            return Ok(decided);
        }
    }
}

fn choose(
    cluster: &Cluster<'_>,
    command: &Place,
    Declared { fleet, placements: there, height, .. }: &Declared,
    reports: &Reports,
    availability: &Availability,
) -> Result<Decided, Failure> {
    let dead = reports.dead(fleet);
    let wanted = command.service.as_deref().map(|name| cluster.id(SERVICE, Some(name))).transpose()?;
    if let Some(wanted) = wanted.as_ref().filter(|wanted| !fleet.services.contains_key(&wanted.name)) {
        return Err(Failure::new(REFUSED, format!("{wanted} is not declared; see `tercet get services`")));
    }
    let is_wanted = |name: &str| wanted.as_ref().is_none_or(|wanted| wanted.name == name);
    let (mut steps, mut unchanged, mut obstacles) = (Vec::new(), 0, Vec::new());
    let (mut planner, mut arrivals) = (Planner::new(fleet, availability), BTreeSet::new());
    for (name, service) in fleet.services.iter().filter(|(name, _)| is_wanted(name)) {
        let running = fleet.placements.get(name).cloned().unwrap_or_default();
        // A service's tier cannot be deleted, so a missing one is hidden from this account.
        let Ok(requirements) = fleet.requirements_of(name) else {
            obstacles.push(format!("{name}: this account cannot read the tier {}", service.tier));
            continue;
        };
        let Some(best) = planner.best(name, &Observed::default()) else { continue };
        match best {
            Ok(chosen) => {
                let mut devices: BTreeSet<DeviceId> = chosen.devices.into_iter().collect();
                if command.watch {
                    let alive = running.difference(&dead).cloned().collect();
                    let runs = |device: &DeviceId| service.image.is_none() || reports.runs(fleet, device, name);
                    devices = gently(&running, &alive, devices, runs, |devices| {
                        requirements.are_met_by(&fleet.named(devices))
                    });
                }
                // A replica that is pinned to an excluded device is an obstacle. Otherwise the service would count as
                // unchanged.
                let excluded = fleet::without(fleet, &command.without)?;
                let pinned = fleet.pinned(name);
                if let Some(device) = pinned.iter().find(|it| !devices.contains(*it) || excluded.contains(*it)) {
                    let drain =
                        Command::new("tercet device drain").arg(device).joined_option("--abandon-volumes", name);
                    obstacles.push(format!(
                        "{name} stays on {device}, which holds its volumes; to give up that data, run `{drain}`"
                    ));
                    continue;
                }
                if devices == running {
                    unchanged += 1;
                    continue;
                }
                planner.reassign(name, &devices);
                let has_container = |device: &&DeviceId| service.image.is_some() && fleet.agents.contains_key(*device);
                arrivals.extend(devices.difference(&running).filter(has_container).cloned());
                let spec = json!({ "devices": devices }).as_object().cloned();
                steps.extend(step(name, there.get(name), spec));
            }
            Err(why) => obstacles.push(format!("{name}: {}", picture::of_none(&why))),
        }
    }
    // The placement of a deleted service is deleted too.
    let gone = fleet.placements.keys().filter(|name| !fleet.services.contains_key(*name) && is_wanted(name));
    steps.extend(gone.filter_map(|name| step(name, there.get(name), None)));
    Ok(Decided { plan: Plan { steps, unchanged, after: *height, ..Plan::default() }, obstacles, arrivals })
}

/// Returns the next placement on the way to the chosen devices. New replicas first start beside the old ones, which
/// stop once all new ones run. If old and new together would fail `keeps`, the switch is one step.
fn gently(
    running: &BTreeSet<DeviceId>,
    alive: &BTreeSet<DeviceId>,
    chosen: BTreeSet<DeviceId>,
    runs: impl Fn(&DeviceId) -> bool,
    keeps: impl Fn(&BTreeSet<DeviceId>) -> bool,
) -> BTreeSet<DeviceId> {
    if alive.is_subset(&chosen) {
        return chosen;
    }
    let both: BTreeSet<DeviceId> = alive.union(&chosen).cloned().collect();
    if !chosen.is_subset(running) {
        return if keeps(&both) { both } else { chosen };
    }
    // The previous step started the chosen replicas. The old ones stop only once all of those run.
    if chosen.iter().all(runs) { chosen } else { running.clone() }
}

fn step(name: &str, there: Option<&Agreed<Object>>, after: Option<Spec>) -> Option<Step> {
    match there {
        Some(there) => Step::to(there.clone(), after),
        None => Some(Edit::new(ObjectId::new(PLACEMENT, name), None, after).into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn devices(names: &str) -> BTreeSet<DeviceId> {
        names.split_whitespace().map(|name| DeviceId::new(name).expect("a name")).collect()
    }

    #[test]
    fn a_service_starts_at_its_new_place_before_it_stops_at_the_old_one() {
        let move_on = |running, alive, runs: bool, fits: bool| {
            gently(&devices(running), &devices(alive), devices("a b d"), |_| runs, |_| fits)
        };
        assert_eq!(move_on("a b c", "a b c", true, true), devices("a b c d"));
        assert_eq!(move_on("a b c d", "a b c d", false, true), devices("a b c d"));
        assert_eq!(move_on("a b c d", "a b c d", true, true), devices("a b d"));
        // Nothing is gained by waiting for what is dead, or would break the rule.
        assert_eq!(move_on("a b c", "a b", false, true), devices("a b d"));
        assert_eq!(move_on("a b c", "a b c", false, false), devices("a b d"));
    }
}
