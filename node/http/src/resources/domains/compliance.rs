//! Compliance from real traffic: the requests that services report, and the validation of figures that a caller supplies. Reports are
//! local to a cloud, so a service sends each one to all clouds.

use crate::Context;
use crate::error::Problem;
use crate::request::{Params, read_json};
use crate::resources::register::objects::unknown;
use crate::routes::{Routes, routes};
use axum::Json;
use axum::body::Body;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use std::sync::Arc;
use tercet_api::compliance::{ReportedRequests, ReportedWindow, RequestReport, SlaFigures, SlaVerdict};
use tercet_api::schemas::Name;
use tercet_core::command::Command;
use tercet_core::declared::ObjectId;
use tercet_core::ids::{HolderId, TenantId};
use tercet_core::records::Fatal;
use tercet_core::rejection::Code;
use tercet_core::services::Tier;
use tercet_core::services::kind::SERVICE;
use tercet_core::services::measured::reported::Requests;
use tercet_core::services::measured::{self, MAX_LATE_MINUTES, MINUTE_MS};
use tercetd_federation::domains::services::fleet::around_service;

const MAX_BODY_BYTES: usize = 16 << 10;
/// How far a reporter's clock may be ahead of this node's.
const MAX_EARLY_MINUTES: u64 = 2;

pub fn routes() -> Routes {
    routes![
        report(Operator): [NotFound, StaleReport, TooLarge],
        reported(Viewer): [NotFound],
        validate_figures(Viewer): [NotFound],
    ]
}

/// Records the requests that one source of a service served in one minute. Send it to every cloud; sending it again is safe.
#[utoipa::path(
    post, path = "/v1/tenants/{tenant}/services/{name}/requests", tag = "services",
    params(("tenant" = Name, Path), ("name" = Name, Path)),
    request_body = RequestReport,
    responses((status = 204, description = "recorded on this cloud")),
)]
pub async fn report(
    State(context): State<Arc<Context>>,
    Params(named): Params<(TenantId, HolderId)>,
    headers: HeaderMap,
    body: Body,
) -> Result<StatusCode, Problem> {
    let report: RequestReport = read_json(&headers, body, MAX_BODY_BYTES).await?;
    let (service, _) = known(&context, &named)?;
    let requests = Requests::new(report.requests, report.errors, report.latency_ms);
    requests.check().map_err(Problem::invalid)?;
    let (minute, now) = (report.at.0 / MINUTE_MS, context.api.env.wall.now().0 / MINUTE_MS);
    let is_current = (now.saturating_sub(MAX_LATE_MINUTES)..=now + MAX_EARLY_MINUTES).contains(&minute);
    let Some(minute) = u32::try_from(minute).ok().filter(|_| is_current) else {
        let detail = format!(
            "`at` must be Unix time in milliseconds, at most {MAX_LATE_MINUTES} minutes ago and not in the future; check the clock"
        );
        return Err(Problem::new(Code::StaleReport, detail));
    };

    let command = Command::Services(measured::Command::Report { service, source: report.source, minute, requests });
    context.submits.propose(None, command).await.map_err(|error| context.refused(error))?.reply?;
    Ok(StatusCode::NO_CONTENT)
}

/// Returns the latency and error rate of the requests that a service has reported, compared with its tier.
#[utoipa::path(
    get, path = "/v1/tenants/{tenant}/services/{name}/requests", tag = "services",
    params(("tenant" = Name, Path), ("name" = Name, Path)),
    responses((status = 200, body = ReportedRequests)),
)]
pub async fn reported(
    State(context): State<Arc<Context>>,
    Params(named): Params<(TenantId, HolderId)>,
) -> Result<Json<ReportedRequests>, Problem> {
    let (service, tier) = known(&context, &named)?;
    let (replica, now) = (&context.api.replica, context.api.env.wall.now());
    let mut answer = ReportedRequests::default();
    if replica.read(|view| Requests::exist(view.records, &service))? {
        for (window, minutes) in [("5m", 5), ("1h", 60), ("6h", 360)] {
            let sum = replica.read(|view| Requests::of_minutes(view.records, &service, minutes, now))?;
            answer.windows.push(ReportedWindow::of(window, &sum, &tier));
        }
        let month = replica.read(|view| Requests::of_days(view.records, &service, 30, now))?;
        answer.windows.push(ReportedWindow::of("30d", &month, &tier));
    }
    Ok(Json(answer))
}

/// Compares figures that the caller supplies with a service's tier. Nothing is stored.
#[utoipa::path(
    post, path = "/v1/tenants/{tenant}/services/{name}/validate_sla_compliance", tag = "services",
    params(("tenant" = Name, Path), ("name" = Name, Path)),
    request_body = SlaFigures,
    responses((status = 200, body = SlaVerdict)),
)]
pub async fn validate_figures(
    State(context): State<Arc<Context>>,
    Params(named): Params<(TenantId, HolderId)>,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<SlaVerdict>, Problem> {
    let figures: SlaFigures = read_json(&headers, body, MAX_BODY_BYTES).await?;
    let (_, tier) = known(&context, &named)?;
    figures.judge(tier).map(Json).map_err(Problem::invalid)
}

/// A declared service's full name and its tier.
fn known(context: &Context, (tenant, name): &(TenantId, HolderId)) -> Result<(String, Tier), Problem> {
    let id = ObjectId::new(SERVICE, format!("{tenant}/{name}"));
    let fleet = context.api.replica.read(|view| around_service(view.records, &id.name))?;
    let tier = fleet.tier(fleet.services.get(&id.name).ok_or_else(|| unknown(&id))?).map_err(Fatal)?;
    Ok((id.name, tier))
}
