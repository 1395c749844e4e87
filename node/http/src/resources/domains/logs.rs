//! The routes of container logs. Reading needs the operator right, because a log may hold whatever the service handles. A node stores
//! no line: `peers/logs.rs` passes each page from the device to its reader.

use super::secrets::expect_agent;
use crate::error::Problem;
use crate::request::{Params, read_json};
use crate::resources::register::objects::{expect_seen, unknown};
use crate::rights::Caller;
use crate::routes::{Routes, routes};
use crate::signed::read_from_device;
use crate::{Context, Stopping};
use axum::Json;
use axum::body::Body;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use std::collections::BTreeSet;
use std::sync::Arc;
use tercet_api::logs::{LogDevices, LogPage, LogQuery, LogUpload, MAX_LINES, MAX_PAGE_BYTES};
use tercet_api::schemas::Name;
use tercet_core::agents::Status;
use tercet_core::declared::ObjectId;
use tercet_core::ids::{HolderId, TenantId};
use tercet_core::register;
use tercet_core::rejection::Code;
use tercet_core::secrets::Purpose;
use tercet_core::services::kind::{DEVICE, MOVE, PLACEMENT, SERVICE};
use tercet_core::services::{DeviceId, PlacementSpec};
use tercetd_federation::controllers::reports::Reports;
use tercetd_federation::domains::services::fleet::around_device;
use tercetd_federation::peers::{MAX_LOG_REQUESTS_PER_TENANT, NoLogs};

const MAX_QUERY_BYTES: usize = 1 << 10;
/// The largest upload of a log page. JSON needs six bytes to escape a control character.
const MAX_UPLOAD_BYTES: usize = 8 * MAX_PAGE_BYTES;
/// A device can be asked for a day after the service left it, within this many versions of the placement.
const FORMER_MS: u64 = 24 * 3_600_000;
const FORMER_VERSIONS: usize = 16;

pub fn routes() -> Routes {
    routes![
        devices(Viewer): [NotFound],
        read(Operator): [NotFound],
        upload(Account): [BadSignature, NotFound, StaleReport],
    ]
}

/// Lists the devices that may have logs of a service.
#[utoipa::path(
    get, path = "/v1/tenants/{tenant}/services/{name}/logs/devices", tag = "logs",
    params(("tenant" = Name, Path), ("name" = Name, Path)),
    responses((status = 200, body = LogDevices)),
)]
pub async fn devices(
    State(context): State<Arc<Context>>,
    Params((tenant, name)): Params<(TenantId, HolderId)>,
) -> Result<Json<LogDevices>, Problem> {
    devices_of(&context, &format!("{tenant}/{name}")).map(Json)
}

/// Fetches the latest lines of a service from one device. Answers `outcome_unknown` if the device is dead, or silent for 8 s.
#[utoipa::path(
    post, path = "/v1/tenants/{tenant}/services/{name}/logs", tag = "logs",
    params(("tenant" = Name, Path), ("name" = Name, Path)),
    request_body = LogQuery,
    responses((status = 200, body = LogPage)),
)]
pub async fn read(
    State(context): State<Arc<Context>>,
    stopping: Stopping,
    Params((tenant, name)): Params<(TenantId, HolderId)>,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<LogPage>, Problem> {
    let query: LogQuery = read_json(&headers, body, MAX_QUERY_BYTES).await?;
    if !(1..=MAX_LINES).contains(&query.tail) {
        return Err(Problem::invalid(format!("tail must be 1 to {MAX_LINES}")));
    }
    let (service, device) = (format!("{tenant}/{name}"), &query.device);
    let known = devices_of(&context, &service)?;
    if !known.current.contains(device) && !known.former.contains(device) {
        let detail = format!("service {service} is not on device {device}, and was not there within the last day");
        return Err(Problem::new(Code::NotFound, detail));
    }
    // A stale device fails at once. Logs are read most when a device has died, and it must not delay the other devices'
    // logs.
    let fleet = context.api.replica.read(|view| around_device(view.records, device))?;
    if matches!(Reports::of(&context.api.replica, &fleet)?.status(device), None | Some(Status::Stale)) {
        return Err(no_answer(&context, device));
    }
    let page = tokio::select! {
        page = context.api.federation.read_logs(&service, &query) => page,
        () = stopping.wait() => return Err(Problem::new(Code::NoLeader, "this node is stopping; ask another one")),
    };
    let mut page = page.map_err(|error| match error {
        NoLogs::TooManyRequests => Problem::overloaded("log requests of this tenant", MAX_LOG_REQUESTS_PER_TENANT),
        NoLogs::NoAnswer => no_answer(&context, device),
    })?;
    page.trim(query.tail);
    Ok(Json(page))
}

/// Answers one of the `logRequests` of `GET /v1/devices/{name}`. Only the device's agent may call it.
#[utoipa::path(
    post, path = "/v1/devices/{name}/logs", tag = "logs",
    params(("name" = Name, Path)),
    request_body = LogUpload,
    responses((status = 204, description = "passed to the reader")),
)]
pub async fn upload(
    State(context): State<Arc<Context>>,
    caller: Caller,
    Params(device): Params<DeviceId>,
    headers: HeaderMap,
    body: Body,
) -> Result<StatusCode, Problem> {
    expect_seen(&context, &caller, ObjectId::new(DEVICE, device.as_str()))?;
    let (upload, key) =
        read_from_device::<LogUpload>(&context, (&device, "logs"), &headers, body, MAX_UPLOAD_BYTES).await?;
    if key.is_none() {
        expect_agent(&context, &device, Purpose::Logs(&upload.id), &upload.proof)?;
    }
    match context.api.federation.answer_logs(device, upload.id, upload.page).await {
        true => Ok(StatusCode::NO_CONTENT),
        false => Err(Problem::new(Code::NotFound, "no log request with this id waits for this device")),
    }
}

fn no_answer(context: &Context, device: &DeviceId) -> Problem {
    let advice = "check that `tercet device run` is running there and is up to date";
    Problem::new(Code::OutcomeUnknown, format!("device {device} did not answer cloud {}; {advice}", context.cloud))
}

fn devices_of(context: &Context, service: &str) -> Result<LogDevices, Problem> {
    let (id, now) = (ObjectId::new(SERVICE, service), context.api.env.wall.now().0);
    let (mut current, mut recent) = (BTreeSet::new(), BTreeSet::new());
    let is_known = context.api.replica.read(|view| {
        for kind in [PLACEMENT, MOVE] {
            let mut replaced: Option<u64> = None;
            for version in register::history(view.records, &ObjectId::new(kind, service), FORMER_VERSIONS)? {
                let spec = version.spec.and_then(|spec| serde_json::from_slice::<PlacementSpec>(&spec).ok());
                let devices = spec.into_iter().flat_map(|spec| spec.devices);
                match replaced.replace(version.time.0) {
                    None => current.extend(devices),
                    Some(at) if now.saturating_sub(at) <= FORMER_MS => recent.extend(devices),
                    Some(_) => break,
                }
            }
        }
        Ok(register::object(view.records, &id)?.is_some())
    })?;
    let mut devices = LogDevices::default();
    devices.former = recent.difference(&current).cloned().collect();
    devices.current = current.into_iter().collect();
    if is_known { Ok(devices) } else { Err(unknown(&id)) }
}
