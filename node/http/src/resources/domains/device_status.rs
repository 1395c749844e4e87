//! The route on which a device reports the status of its replicas. Only a changed status is written to the Raft log.

use crate::Context;
use crate::error::Problem;
use crate::request::Params;
use crate::resources::register::objects::{expect_seen, unknown};
use crate::rights::Caller;
use crate::routes::{Routes, routes};
use crate::signed::read_from_device;
use axum::Json;
use axum::body::Body;
use axum::extract::State;
use axum::http::HeaderMap;
use std::sync::Arc;
use tercet_api::device_status::{DeviceStatusAnswer, DeviceStatusRequest};
use tercet_api::schemas::Name;
use tercet_core::command::Command;
use tercet_core::declared::ObjectId;
use tercet_core::register;
use tercet_core::services::kind::DEVICE;
use tercet_core::services::status::{MAX_REPORTED_REPLICAS, StatusReport};
use tercet_core::services::{self, DeviceId};
use tercetd_federation::domains::services::assignments::is_key;

const MAX_STATUS_BYTES: usize = 256 << 10;

pub fn routes() -> Routes {
    routes![status(Account): [BadSignature, NotFound, StaleReport]]
}

/// Records the status of a device's replicas. The device sends it to each cloud separately, whenever it changes. A device with a key
/// must sign it.
#[utoipa::path(
    post, path = "/v1/devices/{name}/status", tag = "devices",
    params(("name" = Name, Path)),
    request_body = DeviceStatusRequest,
    responses((status = 200, body = DeviceStatusAnswer)),
)]
pub async fn status(
    State(context): State<Arc<Context>>,
    caller: Caller,
    Params(device): Params<DeviceId>,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<DeviceStatusAnswer>, Problem> {
    let replica = &context.api.replica;
    let id = expect_seen(&context, &caller, ObjectId::new(DEVICE, device.as_str()))?;
    let (request, key) = read_from_device(&context, (&device, "status"), &headers, body, MAX_STATUS_BYTES).await?;
    let DeviceStatusRequest { boot, sequence, mut status, .. } = request;
    replica.read(|view| register::object(view.records, &id))?.and_then(|it| it.spec).ok_or_else(|| unknown(&id))?;
    if status.replicas.len() > MAX_REPORTED_REPLICAS {
        return Err(Problem::invalid(format!("a status may list at most {MAX_REPORTED_REPLICAS} replicas")));
    }
    if !status.replicas.keys().all(|name| is_key(name)) {
        return Err(Problem::invalid("each key of `replicas` must name a service, as TENANT/NAME"));
    }

    status.shorten();
    let report = StatusReport::new(boot, sequence, status);
    let mark = || replica.read(|view| StatusReport::mark(view.records, &device, key.as_ref()));
    if mark()? < Some((boot, sequence)) {
        let command = Command::Services(match key {
            Some(key) => services::Command::SignedStatus { device: device.clone(), report, key },
            None => services::Command::Status { device: device.clone(), report },
        });
        context.commit(None, command).await?;
    }
    Ok(Json(DeviceStatusAnswer::new(mark()?.map_or(boot, |(stored, _)| stored.max(boot)))))
}
