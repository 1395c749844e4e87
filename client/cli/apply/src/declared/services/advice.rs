//! Advice on a plan that affects running services: warnings about requests that will fail, and the command that follows
//! the rollout. Objects that the caller may not read are ignored, because advice must never fail a command.

use crate::declared::plan::Step;
use crate::declared::services::fleet;
use crate::declared::services::reports::Reports;
use crate::declared::{Cluster, Plan};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use tercet::OneCloud;
use tercet_api::objects::Object;
use tercet_api::services::ServiceDetails;
use tercet_cli_kit::exit::Failure;
use tercet_core::declared::ObjectId;
use tercet_core::quote::{Command, shown};
use tercet_core::register::motion;
use tercet_core::secrets::SECRET;
use tercet_core::services::kind::{PLACEMENT, SERVICE};
use tercet_core::services::{Availability, DeviceId, Observed, PlacementSpec, Planner, ServiceDefinition};
use tercet_core::traffic::ROUTE;

/// The most services, and the most routes, of one plan that get advice.
const MAX_ADVISED: usize = 10;

#[derive(Default)]
pub struct Advice {
    warnings: Vec<String>,
    /// The services whose containers will be started or replaced.
    rollouts: Vec<String>,
}

impl Advice {
    pub async fn of(cluster: &Cluster<'_>, plan: &Plan) -> Self {
        let steps = |kind: &'static str| plan.steps.iter().filter(move |step| step.id.kind == kind);
        let (mut advice, mut routes) = (Self::default(), BTreeMap::new());
        for step in steps(SERVICE).take(MAX_ADVISED) {
            let Some(after) = after::<ServiceDefinition>(step).filter(|after| after.image.is_some()) else { continue };
            let before = step.before.as_ref().and_then(|before| read::<ServiceDefinition>(before.spec.clone()?));
            if !after.is_published() {
                let all = fleet::of_kind(cluster, ROUTE).await;
                let all = all.into_iter().flatten().filter_map(|it| Some((it.name, it.spec?)));
                routes.extend(all.filter(|(_, spec)| spec["service"] == step.id.name.as_str()));
            }
            if after.release_volumes && after.replicas != Some(1) {
                let service = &step.id.name;
                advice.warnings.push(format!(
                    "if {service} has several replicas, its release command migrates the volumes of only one"
                ));
            }
            if before.is_some_and(|before| before.image.is_some() && !before.has_container_of(&after)) {
                advice.warnings.extend(gap(cluster, &step.id.name, &after).await);
                advice.warnings.extend(undeclared_volumes(cluster, &step.id.name, &after).await);
            }
            advice.rollouts.push(step.id.name.clone());
        }
        let mut replaced = users_of(cluster, &Vec::from_iter(steps(SECRET).map(|step| step.id.name.as_str()))).await;
        replaced.extend(steps(PLACEMENT).filter(|step| leaves_a_device(step)).map(|step| step.id.name.clone()));
        advice.warnings.extend(Self::of_containers(cluster, &Vec::from_iter(replaced)).await.warnings);
        routes.extend(steps(ROUTE).map(|step| (step.id.name.clone(), json!(step.after))));
        let routed = routes.iter().filter_map(|(host, spec)| Some((host, spec["service"].as_str()?)));
        for (host, service) in routed.take(MAX_ADVISED) {
            let definition = match steps(SERVICE).find(|step| step.id.name == service) {
                Some(step) => after(step),
                None => definition(cluster, service).await,
            };
            advice.warnings.extend(definition.and_then(|definition| unpublished(host, service, &definition)));
        }
        advice
    }

    /// The advice on a new value of a secret.
    pub async fn of_secret(cluster: &Cluster<'_>, secret: &str) -> Self {
        Self::of_containers(cluster, &Vec::from_iter(users_of(cluster, &[secret]).await)).await
    }

    /// The advice on a change that replaces or moves the containers of these services, but leaves their definitions.
    pub async fn of_containers(cluster: &Cluster<'_>, services: &[String]) -> Self {
        let mut advice = Self::default();
        for service in services {
            let Some(declared) = definition(cluster, service).await else { continue };
            advice.warnings.extend(undeclared_volumes(cluster, service, &declared).await);
        }
        advice
    }

    /// Prints the advice, after the plan was shown or, if `is_applied`, carried out.
    pub fn tell(&self, is_applied: bool) {
        for warning in &self.warnings {
            tercet::tell!("warning: {warning}");
        }
        for service in self.rollouts.iter().filter(|_| is_applied) {
            let follow = Command::new("tercet service rollout").arg(service);
            tercet::tell!("next: `{follow}` follows the rollout, and reports a failure");
        }
    }
}

/// The services that use any of these secrets.
async fn users_of(cluster: &Cluster<'_>, secrets: &[&str]) -> BTreeSet<String> {
    if secrets.is_empty() {
        return BTreeSet::new();
    }
    let mut users =
        crate::declared::services::secrets::users(fleet::of_kind(cluster, SERVICE).await.unwrap_or_default());
    secrets.iter().filter_map(|secret| users.remove(*secret)).flatten().collect()
}

pub async fn definition(cluster: &Cluster<'_>, service: &str) -> Option<ServiceDefinition> {
    read(declared(cluster, service).await.ok()??.spec?)
}

/// The object that declares a service, for display only.
pub async fn declared(cluster: &Cluster<'_>, service: &str) -> Result<Option<Object>, Failure> {
    let id = &ObjectId::new(SERVICE, service);
    let read = |cloud: OneCloud| async move { cloud.object(id).await };
    Ok(cluster.client.quorum_unless_only(&cluster.globals.reading(), &id.to_string(), read).await?)
}

/// The warning for a route to a service that clients cannot reach.
pub fn unpublished(host: &str, service: &str, definition: &ServiceDefinition) -> Option<String> {
    (definition.image.is_some() && !definition.is_published()).then(|| {
        format!(
            "{host} is routed to {service}, which publishes no port, so every request is refused; add `ports = [\"80:8080\"]` \
             (device port, container port) to the service"
        )
    })
}

/// The warning for a running container with a `VOLUME` that its service does not declare. Only the devices know the image.
async fn undeclared_volumes(cluster: &Cluster<'_>, service: &str, definition: &ServiceDefinition) -> Option<String> {
    let read = |cloud: OneCloud| async move { cloud.service_details(service).await };
    let paths = |details: &ServiceDetails| Some(details.anonymous_volumes.clone());
    let paths = cluster.client.quorum_by(&format!("the volumes of {service}"), read, paths).await.ok()?.0.into_inner();
    let paths =
        paths.iter().filter(|path| !definition.keeps_data() && definition.volumes.iter().all(|it| it.path != **path));
    let paths = Vec::from_iter(paths.map(|path| shown(path))).join(", ");
    (!paths.is_empty()).then(|| {
        format!("the image of {service} keeps data in {paths}; until `volumes` has that path, a new version fails, and a move loses the data")
    })
}

/// The warning for a single replica that will be replaced in place.
async fn gap(cluster: &Cluster<'_>, service: &str, definition: &ServiceDefinition) -> Option<String> {
    let placement = cluster.object(&ObjectId::new(PLACEMENT, service)).await.ok()??.into_inner();
    let devices = read::<PlacementSpec>(placement.spec?)?.devices;
    let device = devices.first().filter(|_| devices.len() == 1)?;
    let (why, fix) = if definition.keeps_data() {
        ("its volumes do not move", "the application itself must replicate its data")
    } else if placement.by.as_ref().is_none_or(|by| by.as_str() != motion::BY) {
        ("it was placed by hand", "use a tier with more replicas")
    } else {
        match has_spare(cluster, service, device).await {
            Some(true) => return None,
            Some(false) => ("no spare device can take it", "add a device, or use a tier with more replicas"),
            None => {
                return Some(format!(
                    "{service} has a single replica, so there will be a gap unless a spare device can take it"
                ));
            }
        }
    };
    Some(format!(
        "there will be a gap: {service} has a single replica and {why}, so it restarts on {device}; to avoid that, {fix}"
    ))
}

/// Whether a spare device could take the service. Returns `None` if the caller may not read the devices.
async fn has_spare(cluster: &Cluster<'_>, service: &str, device: &DeviceId) -> Option<bool> {
    let fleet = fleet::of(fleet::objects(cluster).await.ok()?).ok().filter(|it| it.devices.contains_key(device))?;
    let mut unusable = &Reports::of(cluster, &fleet).await.dead(&fleet) | &fleet.drained;
    unusable.extend(fleet.devices.keys().filter(|it| !fleet.agents.contains_key(*it)).cloned());
    let availability = Availability::new(unusable, BTreeSet::new());
    Some(Planner::new(&fleet, &availability).spare(service, device, &Observed::default()).is_some())
}

fn leaves_a_device(step: &Step) -> bool {
    let before = step.before.as_ref().and_then(|before| read::<PlacementSpec>(before.spec.clone()?));
    before.zip(after::<PlacementSpec>(step)).is_some_and(|(old, new)| !old.devices.is_subset(&new.devices))
}

fn after<T: DeserializeOwned>(step: &Step) -> Option<T> {
    read(json!(step.after))
}

fn read<T: DeserializeOwned>(spec: Value) -> Option<T> {
    serde_json::from_value(spec).ok()
}
