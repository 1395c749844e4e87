//! The routes of one device, for administrators and for the account that is enrolled for the device.

use crate::Context;
use crate::error::Problem;
use crate::request::{Params, Search, read_json};
use crate::resources::register::objects::{expect_seen, height, unknown};
use crate::rights::Caller;
use crate::routes::{Routes, routes};
use axum::Json;
use axum::body::Body;
use axum::extract::State;
use axum::http::HeaderMap;
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tercet_api::devices::{CountsAnswer, CountsRequest, DeviceDetails, DeviceView, MAX_REMOVALS};
use tercet_api::schemas::Name;
use tercet_core::agents::REPORT_WINDOW_MS;
use tercet_core::command::Command;
use tercet_core::declared::ObjectId;
use tercet_core::records::{Fatal, Records};
use tercet_core::register;
use tercet_core::rejection::Code;
use tercet_core::services::kind::{ATTESTATION, DEVICE, MOVE, PLACEMENT};
use tercet_core::services::measured::{self, MAX_LATE_MINUTES, MAX_MINUTES, MINUTE_MS};
use tercet_core::services::volume_service;
use tercet_core::services::{Device, DeviceId, Field, Fleet, PlacementSpec, Reason, challenge};
use tercetd_federation::controllers::reports::Reports;
use tercetd_federation::domains::services::assignments::{assignments, changed, is_key};
use tercetd_federation::domains::services::fleet::around_device;
use tercetd_federation::domains::services::{device_addresses, downtime};
use utoipa::IntoParams;

const MAX_COUNTS_BYTES: usize = 256 << 10;
/// How many versions of a placement are searched to accept a device's late report on a service that has left it.
const VERSIONS: usize = 16;

pub fn routes() -> Routes {
    routes![get(Account): [NotFound], counts(Account): [NotFound, StaleReport]]
}

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct DeviceSearch {
    /// Up to 32 services, separated by commas, that `changed` should list even if the device no longer has them.
    removed: Option<String>,
}

/// Returns a device's facts, their sources, and the services placed on it.
#[utoipa::path(
    get, path = "/v1/devices/{name}", tag = "devices",
    params(("name" = Name, Path), DeviceSearch),
    responses((status = 200, body = DeviceDetails)),
)]
pub async fn get(
    State(context): State<Arc<Context>>,
    caller: Caller,
    Params(name): Params<DeviceId>,
    Search(search): Search<DeviceSearch>,
) -> Result<Json<DeviceDetails>, Problem> {
    let id = expect_seen(&context, &caller, ObjectId::new(DEVICE, name.as_str()))?;
    let removed: Vec<&str> = search.removed.iter().flat_map(|list| list.split(',')).collect();
    if removed.len() > MAX_REMOVALS || !removed.iter().all(|name| is_key(name)) {
        return Err(Problem::invalid(format!("`removed` takes at most {MAX_REMOVALS} services, each as TENANT/NAME")));
    }

    let (fleet, assignments, heights, attestation, height) = context.api.replica.read(|view| {
        let attestation = register::object(view.records, &ObjectId::new(ATTESTATION, name.as_str()))?;
        let assignments = assignments(view.records, &name)?;
        let mut heights = BTreeMap::new();
        for service in assignments.keys().map(String::as_str).chain(removed.iter().copied()) {
            heights.insert(service.to_owned(), changed(view.records, &name, service)?);
        }
        Ok((around_device(view.records, &name)?, assignments, heights, attestation, height(&view)))
    })?;
    let device = fleet.devices.get(&name).cloned().ok_or_else(|| unknown(&id))?;
    let reports = Reports::of(&context.api.replica, &fleet)?;

    let view = DeviceView {
        reasons: reasons(&context, &fleet, &device)?,
        test_root: fleet.has_test_root(&name),
        status: reports.status(&name),
        challenge: challenge(&context.fed, &name, attestation.map(|latest| latest.change)),
        device,
        height,
    };
    let mut details = DeviceDetails::new(view, assignments);
    details.changed = heights;
    details.address = fleet.declared.get(&name).and_then(|declared| declared.address.clone());
    details.log_requests = context.api.federation.log_requests(&name);
    details.engine_error = reports.cannot_run_containers(&name).map(str::to_owned);
    details.containers = reports
        .device(&name)
        .map(|status| status.replicas.keys().filter(|key| volume_service(key).is_none()).cloned().collect());
    Ok(Json(details))
}

/// Explains the value of each of a device's fields. A claimed address is not looked up until two clouds confirm it.
fn reasons(context: &Context, fleet: &Fleet, device: &Device) -> Result<Vec<Reason>, Fatal> {
    let mut reasons = fleet.reasons(device);
    let surveyed = fleet.surveys.get(&device.id).and_then(|survey| survey.address.as_ref()?.trim().parse().ok());
    let claimed = context.api.replica.read(|view| device_addresses::claimed(view.records, &device.id))?;
    if let Some(address) = claimed.filter(|claimed| Some(*claimed) != surveyed) {
        let is_derived = |field| matches!(field, Field::Vendor | Field::PowerRegion | Field::Interconnection);
        for reason in reasons.iter_mut().filter(|reason| !is_derived(reason.field)) {
            reason.why = format!("the device claims {address}; two clouds must see it there, and find that address");
        }
    }
    Ok(reasons)
}

/// Records a device's probe counts for its services. The device sends them to each cloud separately.
#[utoipa::path(
    post, path = "/v1/devices/{name}/counts", tag = "devices",
    params(("name" = Name, Path)),
    request_body = CountsRequest,
    responses((status = 200, body = CountsAnswer)),
)]
pub async fn counts(
    State(context): State<Arc<Context>>,
    caller: Caller,
    Params(device): Params<DeviceId>,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<CountsAnswer>, Problem> {
    expect_seen(&context, &caller, ObjectId::new(DEVICE, device.as_str()))?;
    let CountsRequest { boot, mut minutes } = read_json(&headers, body, MAX_COUNTS_BYTES).await?;
    if minutes.len() > MAX_MINUTES {
        return Err(Problem::invalid(format!("a report may cover at most {MAX_MINUTES} minutes; split it")));
    }
    let now = context.api.env.wall.now().0;
    if minutes.iter().any(|told| told.minute > (now + REPORT_WINDOW_MS) / MINUTE_MS) {
        return Err(Problem::new(
            Code::StaleReport,
            "the report covers minutes in the future; check the device's clock",
        ));
    }
    if !minutes.is_empty() && !downtime::is_history_current(&context.api.federation.shared).await? {
        return Err(Problem::new(Code::NoLeader, "this cloud is cut off or behind; send the counts again later"));
    }

    let committed = context.committed.borrow().clone();
    for service in minutes.iter().map(|told| told.service.clone()).collect::<BTreeSet<_>>() {
        let last = context.api.replica.read(|view| last_minute(view.records, &service, &device))?;
        minutes.retain(|told| told.service != service || Some(told.minute) <= last);

        // A replica answers its own device even while nobody else reaches it.
        let outages =
            context.api.replica.read(|view| downtime::of_replica(&view, &committed.traffic, &service, &device))?;
        for told in minutes.iter_mut().filter(|told| told.service == service) {
            outages.iter().for_each(|outage| told.discount(outage));
        }
    }

    minutes.retain(|told| told.minute + MAX_LATE_MINUTES >= now / MINUTE_MS);
    let taken = minutes.len();
    if taken > 0 {
        let command = Command::Services(measured::Command::Count { device, boot, minutes });
        context.submits.propose(None, command).await.map_err(|error| context.refused(error))?.reply?;
    }
    Ok(Json(CountsAnswer { taken }))
}

/// Returns the last minute in which a service was placed on a device: `u64::MAX` if it still is, and `None` if no
/// recent placement names the device.
fn last_minute(records: &dyn Records, service: &str, device: &DeviceId) -> Result<Option<u64>, Fatal> {
    let mut last = None;
    for kind in [PLACEMENT, MOVE] {
        let mut until = u64::MAX;
        for version in register::history(records, &ObjectId::new(kind, service), VERSIONS)? {
            let spec = version.spec.and_then(|spec| serde_json::from_slice::<PlacementSpec>(&spec).ok());
            last = last.max(spec.filter(|spec| spec.devices.contains(device)).map(|_| until));
            until = version.time.0 / MINUTE_MS;
        }
    }
    Ok(last)
}
