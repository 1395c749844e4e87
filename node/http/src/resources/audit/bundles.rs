//! Bundles: self-contained proofs that an event is in the audit log, or that it was omitted.

use super::snapshots;
use crate::error::Problem;
use crate::request::{Params, Search, expect_type, read_body};
use crate::resources::finality::certificates::{self, CERTIFICATE_TYPE};
use crate::routes::{Routes, routes};
use crate::{Context, Stopping};
use axum::body::Body;
use axum::extract::State;
use axum::http::{HeaderMap, header};
use axum::response::{IntoResponse, Response};
use serde::Deserialize;
use std::sync::Arc;
use tercet_api::schemas::{Bytes, EventId, Name};
use tercet_core::audit::bundle::{self, Bundle, MAX_LATER, MEDIA_TYPE, Receipt, Subject, Unproven};
use tercet_core::audit::snapshot::{self, Snapshot};
use tercet_core::audit::{anchors, schedule};
use tercet_core::certificate::{Certificate, TrustBundle};
use tercet_core::ids::{EventKey, TenantId};
use tercet_core::rejection::Code;
use utoipa::IntoParams;

const MAX_CERTIFICATE_BYTES: usize = 1 << 20;

pub fn routes() -> Routes {
    routes![
        get(Viewer): [CertificateGone, Forbidden, MissingReference, NotFinal, NotFound, NotLeader, TooLarge, UnknownEvent],
        prove(Viewer): [CertificateGone, Forbidden, MissingReference, NotFinal, NotFound, NotLeader, TooLarge]
    ]
}

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct EventSearch {
    /// The event's CloudEvents source; empty if absent.
    #[serde(default)]
    source: String,
    /// The snapshot to prove it under; if absent, the first one that covers it.
    snapshot: Option<u64>,
}

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct SnapshotSearch {
    /// The snapshot to prove it under; if absent, the first one that covers it.
    snapshot: Option<u64>,
}

/// Returns the bundle of a FINAL or SEALED event; `missing_reference` if no snapshot covers it yet. Only the leader answers.
#[utoipa::path(
    get, path = "/v1/tenants/{tenant}/events/{id}/bundle", tag = "bundles",
    params(("tenant" = Name, Path), ("id" = EventId, Path), EventSearch),
    responses((status = 200, content_type = "application/vnd.tercet.bundle", body = Bytes)),
)]
pub async fn get(
    State(context): State<Arc<Context>>,
    stopping: Stopping,
    Params((tenant, id)): Params<(TenantId, String)>,
    Search(search): Search<EventSearch>,
) -> Result<Response, Problem> {
    let certificate = certificates::issue(&context, &stopping, &tenant, &EventKey::new(search.source, id)?).await?;
    answer(&context, &stopping, &certificate, search.snapshot).await
}

/// Returns the bundle for a certificate that the caller holds: a proof that its event is in the audit log, or a proof of omission.
#[utoipa::path(
    post, path = "/v1/tenants/{tenant}/audit/bundles", tag = "bundles",
    params(("tenant" = Name, Path), SnapshotSearch),
    request_body(content = Bytes, content_type = "application/vnd.tercet.certificate"),
    responses((status = 200, content_type = "application/vnd.tercet.bundle", body = Bytes)),
)]
pub async fn prove(
    State(context): State<Arc<Context>>,
    stopping: Stopping,
    Params(tenant): Params<TenantId>,
    Search(search): Search<SnapshotSearch>,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, Problem> {
    expect_type(&headers, CERTIFICATE_TYPE)?;
    let bytes = read_body(&headers, body, MAX_CERTIFICATE_BYTES).await?;
    let openings = context.api.replica.read(|view| Ok(view.state.trusted_keys()))?;
    let trust = TrustBundle::new(context.api.directory.genesis.clone(), openings);
    let invalid = |why: String| Problem::new(Code::InvalidRequest, why);
    let (event, certificate) = bundle::certified_event(&bytes, &trust).map_err(|why| invalid(why.to_string()))?;
    if event.content.tenant != tenant {
        return Err(invalid(format!("the certificate is of tenant {}; send it to that one", event.content.tenant)));
    }
    Context::may_show(&tenant, &event.content.key)?;
    answer(&context, &stopping, &certificate, search.snapshot).await
}

async fn answer(
    context: &Context,
    stopping: &Stopping,
    certificate: &Certificate,
    number: Option<u64>,
) -> Result<Response, Problem> {
    let under = number.map(|number| snapshots::known(context, number)).transpose()?;
    let key = &certificate.content.key;
    let why = match context.api.replica.read(|view| bundle::prove(view.records, certificate, under))? {
        Ok((snapshot, subject)) => return assemble(context, stopping, subject, &snapshot).await,
        Err(why) => why,
    };
    let code = match why {
        Unproven::TooNew => return Err(Problem::new(Code::MissingReference, too_new(context, key, number)?)),
        Unproven::Behind => Code::NotFinal,
        Unproven::TooManyCuts => Code::TooLarge,
        _ => Code::NotFound,
    };
    Err(Problem::new(code, format!("{key} has no bundle: {why}")))
}

fn too_new(context: &Context, key: &EventKey, number: Option<u64>) -> Result<String, Problem> {
    const ASK: &str = "a cluster administrator can run `tercet audit snapshot`";
    if let Some(number) = number {
        return Ok(format!("{key} is newer than snapshot {number}; name a later one, or none"));
    }
    let now = context.api.env.wall.now();
    let next = context.api.replica.read(|view| schedule::next_interval(view.records, now))?;
    Ok(format!("no snapshot covers {key} yet. The next one is due at {}, or {ASK}", next.to_rfc3339()))
}

/// Builds a bundle from its subject, the snapshot's certificate, the anchor receipts, and the snapshots that lead to
/// those receipts.
pub async fn assemble(
    context: &Context,
    stopping: &Stopping,
    subject: Subject,
    snapshot: &Snapshot,
) -> Result<Response, Problem> {
    let certificate = snapshots::certify(context, stopping, snapshot.number).await?.bytes();
    let found = context.api.replica.read(|view| anchors::covering(view.records, snapshot.number))?;
    let near = found.into_iter().filter(|receipt| receipt.snapshot <= snapshot.number + MAX_LATER as u64);
    let mut receipts: Vec<Receipt> =
        near.map(|it| Receipt { snapshot: it.snapshot, kind: it.method.to_string(), bytes: it.proof }).collect();
    receipts.sort_by(|a, b| (a.snapshot, &a.kind).cmp(&(b.snapshot, &b.kind)));
    let mut later = Vec::new();
    for number in snapshot.number + 1..=receipts.last().map_or(0, |receipt| receipt.snapshot) {
        later.extend(context.api.replica.read(|view| snapshot::get(view.records, number))?);
        tokio::task::yield_now().await;
    }
    let bundle = Bundle { federation: snapshot.federation, certificate, subject, later, receipts };
    Ok(([(header::CONTENT_TYPE, MEDIA_TYPE)], bundle.bytes()).into_response())
}
