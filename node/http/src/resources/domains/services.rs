//! The services API: the current placement, the replica states that this cloud has received, and SLA measurements.

use super::alerts;
use crate::error::Problem;
use crate::request::{Params, Search, read_json};
use crate::resources::finality::events::MAX_SUBMIT_BODY_BYTES;
use crate::resources::register::objects::{self, AfterSearch, TimeSearch, unknown};
use crate::rights::Caller;
use crate::routes::{Routes, routes};
use crate::{Context, Stopping};
use axum::Json;
use axum::body::Body;
use axum::extract::State;
use axum::http::HeaderMap;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tercet_api::objects::Standing;
use tercet_api::schemas::Name;
use tercet_api::services::{
    Compliance, ComplianceWindow, DiversityScore, ProvisionDetails, ProvisionRequest, Provisioned, Service,
    ServiceDetails, ServiceList, ServiceReplica, TierList, Tiers,
};
use tercet_core::accounts::Right;
use tercet_core::agents::Status;
use tercet_core::declared::ObjectId;
use tercet_core::ids::{HolderId, TenantId};
use tercet_core::records::Fatal;
use tercet_core::register::TierUsers;
use tercet_core::rejection::Code;
use tercet_core::services::kind::{SERVICE, TIER};
use tercet_core::services::measured::{Course, Sum};
use tercet_core::services::{CloudLoss, Constraints, Device, DeviceId, DeviceNote, LAG_MS, Standard, TierDefinition};
use tercet_core::time::DAY_MS;
use tercet_core::time::WallMillis;
use tercetd_federation::controllers::reports::{ReplicaState, Reports};
use tercetd_federation::domains::services::fleet::{around_service, spec};
use tercetd_federation::domains::services::primary::{holder, role_of};
use tokio::time::timeout_at;

const ONE: &str = "/v1/tenants/{tenant}/services/{name}";

pub fn routes() -> Routes {
    let below = |end: &str| format!("{ONE}/{end}");
    routes![
        list(Account),
        get(Viewer): [NotFound],
        compliance(Viewer): [NotFound],
        provision(Operator): [ChangeConflict, Forbidden, NotFound],
        tiers(Account),
    ]
    .alias(ONE, &below("get_quorum_status"), get)
    .alias(&below("compliance"), &below("validate_sla_compliance"), compliance)
    .alias(&below("provision"), &below("provision_sla_service"), provision)
}

/// Lists the services that the caller may read.
#[utoipa::path(get, path = "/v1/services", tag = "services", params(AfterSearch), responses((status = 200, body = ServiceList)))]
pub async fn list(
    State(context): State<Arc<Context>>,
    caller: Caller,
    Search(search): Search<AfterSearch>,
) -> Result<Json<ServiceList>, Problem> {
    let (names, next) = search.page(&context, SERVICE, |id| caller.sees(id))?;
    let shown = names.iter().filter_map(|name| view(&context, &caller, name).transpose());
    let services = shown.collect::<Result<_, _>>()?;
    Ok(Json(ServiceList::new(services, next)))
}

/// Returns a service's replicas, whether a majority of them runs, and which failures it survives.
#[utoipa::path(
    get, path = "/v1/tenants/{tenant}/services/{name}", tag = "services",
    params(("tenant" = Name, Path), ("name" = Name, Path)),
    responses((status = 200, body = ServiceDetails)),
)]
pub async fn get(
    State(context): State<Arc<Context>>,
    caller: Caller,
    Params(named): Params<(TenantId, HolderId)>,
) -> Result<Json<ServiceDetails>, Problem> {
    known(&context, &caller, &named).map(Json)
}

/// Returns a service's latency, uptime, error rate and diversity, compared with its tier.
#[utoipa::path(
    get, path = "/v1/tenants/{tenant}/services/{name}/compliance", tag = "services",
    params(("tenant" = Name, Path), ("name" = Name, Path)),
    responses((status = 200, body = Compliance)),
)]
pub async fn compliance(
    State(context): State<Arc<Context>>,
    caller: Caller,
    Params(named): Params<(TenantId, HolderId)>,
) -> Result<Json<Compliance>, Problem> {
    let ServiceDetails { summary, definition, unmet, .. } = known(&context, &caller, &named)?;
    let Service { name, guarantees, judgement, devices, .. } = summary;
    let end = WallMillis(context.api.env.wall.now().0.saturating_sub(LAG_MS));
    let month_ago = WallMillis(end.0.saturating_sub(30 * DAY_MS));
    let window = |window: &str, sum: Sum| ComplianceWindow {
        window: window.into(),
        probes: sum.counts.total,
        good: sum.counts.good,
        p95_ms: sum.p95_ms(),
        uptime_ppm: sum.uptime_ppm(),
        errors_ppm: sum.errors_ppm(),
        broken: sum.broken(&guarantees),
    };
    let replica = &context.api.replica;
    let course = replica.read(|view| Course::of(view.records, &name))?;
    let mut windows = Vec::new();
    for (name, minutes) in [("5m", 5), ("1h", 60), ("6h", 360)] {
        windows.push(window(name, replica.read(|view| course.minutes(view.records, minutes, end))?));
    }
    let month = window("30d", replica.read(|view| course.days(view.records, month_ago, end))?);
    // Devices report their probes once a minute.
    let runs = devices.iter().any(|replica| replica.state == ReplicaState::Runs.to_string());
    let has_run = definition.image.is_none() || course.since.is_some() || runs;
    let compliant = has_run && month.broken.is_empty() && unmet.is_empty();
    windows.push(month);
    let then = course.scores.iter().rfind(|(since, _)| *since <= month_ago).or(course.scores.first());
    let trend = then.map_or(0, |(_, then)| i64::from(judgement.score.total) - i64::from(*then));
    let diversity = course.scores.into_iter().map(|(since, score)| DiversityScore { since, score }).collect();
    let test_root = devices.iter().any(|replica| replica.test_root);
    Ok(Json(Compliance { name, compliant, guarantees, windows, judgement, test_root, diversity, trend }))
}

/// Waits until the clouds have placed a service. On a timeout it stays declared, and is placed once suitable devices exist.
#[utoipa::path(
    post, path = "/v1/tenants/{tenant}/services/{name}/provision", tag = "services",
    params(("tenant" = Name, Path), ("name" = Name, Path), TimeSearch),
    request_body = ProvisionRequest,
    responses((status = 200, body = ProvisionDetails)),
)]
pub async fn provision(
    State(context): State<Arc<Context>>,
    caller: Caller,
    stopping: Stopping,
    Params(named): Params<(TenantId, HolderId)>,
    Search(search): Search<TimeSearch>,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<ProvisionDetails>, Problem> {
    let (deadline, mut agreed) = (search.deadline(), context.api.replica.agreed());
    if let ProvisionRequest { declare: Some(change) } = read_json(&headers, body, MAX_SUBMIT_BODY_BYTES).await? {
        let id = objects::submit(&context, change).await?;
        if objects::wait(&context, &stopping, id, deadline).await?.1.standing == Standing::Waiting {
            return Err(Problem::new(
                Code::OutcomeUnknown,
                format!("change {id} waits for another cloud; send it again"),
            ));
        }
    }
    loop {
        let answer = provisioned(known(&context, &caller, &named)?);
        let has_news = !answer.summary.success
            && tokio::select! {
                changed = timeout_at(deadline, agreed.changed()) => matches!(changed, Ok(Ok(()))),
                () = stopping.wait() => false,
            };
        if !has_news {
            return Ok(Json(answer));
        }
    }
}

/// Lists the SLA targets of the three built-in tiers and of custom tiers. An account gets only the custom tiers that its
/// tenants' services or customers use.
#[utoipa::path(get, path = "/v1/tiers", tag = "services", params(AfterSearch), responses((status = 200, body = TierList)))]
pub async fn tiers(
    State(context): State<Arc<Context>>,
    caller: Caller,
    Search(search): Search<AfterSearch>,
) -> Result<Json<TierList>, Problem> {
    let is_used = |tier: &ObjectId| {
        let users = context.api.replica.read(|view| TierUsers::of(view.records, tier));
        users.is_ok_and(|users| users.tenants.iter().any(|tenant| caller.may(tenant, Right::Viewer)))
    };
    let (own, next) = search.page(&context, TIER, |tier| caller.sees(tier) || is_used(tier))?;
    let (mut tiers, mut constraints) = (BTreeMap::new(), BTreeMap::new());
    for name in ["bronze", "silver", "gold"].map(String::from).into_iter().chain(own) {
        let own = context.api.replica.read(|view| spec::<TierDefinition>(view.records, &ObjectId::new(TIER, &name)))?;
        let (tier, added) = own.and_then(|own| own.resolve().ok()).unzip();
        constraints.extend(added.filter(|added| *added != Constraints::default()).map(|added| (name.clone(), added)));
        let tier = tier.or(Standard::named(&name).map(Standard::tier));
        tiers.extend(tier.map(|tier| (name, tier)));
    }
    Ok(Json(TierList::new(Tiers { tiers, next }, constraints)))
}

fn provisioned(ServiceDetails { summary, cloud_losses, unmet, .. }: ServiceDetails) -> ProvisionDetails {
    let Service { guarantees, devices, judgement, alerts, .. } = summary;
    let success = unmet.is_empty();
    let obstacle = alerts.into_iter().find(|alert| alert.name.ends_with(".no-place"));
    let summary = Provisioned {
        success,
        test_root: devices.iter().any(|replica| replica.test_root),
        allocated_devices: devices.into_iter().map(|replica| replica.device).collect(),
        diversity_score: f64::from(judgement.score.total) / 1000.0,
        pricing_multiplier: f64::from(guarantees.price_milli) / 1000.0,
        guarantees,
        rests_on: judgement.rests_on,
        reason: (!success).then(|| obstacle.map_or("two clouds have not placed it yet".into(), |alert| alert.says)),
    };
    ProvisionDetails::new(summary, cloud_losses)
}

fn known(context: &Context, caller: &Caller, (tenant, name): &(TenantId, HolderId)) -> Result<ServiceDetails, Problem> {
    let id = ObjectId::new(SERVICE, format!("{tenant}/{name}"));
    view(context, caller, &id.name)?.ok_or_else(|| unknown(&id))
}

fn view(context: &Context, caller: &Caller, name: &str) -> Result<Option<ServiceDetails>, Fatal> {
    let fleet = context.api.replica.read(|view| around_service(view.records, name))?;
    let Some((service, definition)) = fleet.services.get(name).zip(fleet.definitions.get(name)) else {
        return Ok(None);
    };
    let reports = Reports::of(&context.api.replica, &fleet)?;
    let replica = |device: &Device| ServiceReplica {
        device: device.id.clone(),
        state: reports.state(&device.id, name, service).to_string(),
        facts: caller.device_facts(device),
        test_root: fleet.has_test_root(&device.id),
    };
    let replicas = |devices: &BTreeSet<DeviceId>| fleet.named(devices).into_iter().map(replica).collect();
    let [placed, target] = [&fleet.placements, &fleet.moves].map(|all| all.get(name).cloned().unwrap_or_default());
    let running = placed.iter().filter(|device| reports.state(device, name, service) == ReplicaState::Runs);
    let (requirements, devices) = (fleet.requirements_of(name).map_err(Fatal)?, fleet.named(&placed));
    let summary = Service {
        name: name.into(),
        guarantees: fleet.tier_of(name).map_err(Fatal)?,
        devices: replicas(&placed),
        joining: replicas(&(&target - &placed)),
        has_quorum: 2 * running.count() > placed.len(),
        judgement: requirements.judge(&devices),
        alerts: alerts::about(context, name)?,
    };
    let mut details = ServiceDetails::new(summary, definition.clone());
    details.unmet = requirements.unmet(&devices);

    // A replica that is down survives no further failure, and adds no diversity.
    let live = fleet.named(details.summary.devices.iter().filter(|it| !it.is_down()).map(|it| &it.device));
    details.cloud_losses = CloudLoss::of(&live);
    if live.len() < devices.len() {
        details.summary.judgement.losses = requirements.judge(&live).losses;
        details.unmet_now = requirements.unmet(&live);
        details.unmet_now.retain(|it| !details.unmet.contains(it));
    }

    let holder =
        context.api.replica.read(|view| Ok(role_of(&view, name, definition)?.and_then(|it| holder(it, view.now))))?;
    details.primary =
        holder.and_then(|holder| placed.union(&target).find(|it| definition.is_holder(&holder, it)).cloned());

    let statuses = placed.iter().filter_map(|device| reports.device(device));
    let paths = BTreeSet::from_iter(statuses.flat_map(|status| DeviceNote::AnonymousVolumes(name).lines(status)));
    details.anonymous_volumes = paths.into_iter().map(str::to_owned).collect();
    let alive = placed.union(&target).filter(|device| reports.status(device) == Some(Status::Alive));
    details.replicas =
        alive.filter_map(|device| Some((device.clone(), reports.replica(device, name)?.clone()))).collect();
    Ok(Some(details))
}
