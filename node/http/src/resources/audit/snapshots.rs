//! Snapshots of the audit log, their certificates, their consistency proofs, and the rows that they cover.

use crate::error::Problem;
use crate::request::{Params, Search};
use crate::resources::finality::certificates::{self, CERTIFICATE_TYPE};
use crate::resources::finality::erasure::erased_entry;
use crate::resources::finality::listing::READ_RUN;
use crate::rights::Caller;
use crate::routes::{Routes, routes};
use crate::{Context, Stopping};
use axum::Json;
use axum::extract::State;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use serde::Deserialize;
use std::sync::Arc;
use tercet_api::erasure::RowListing;
use tercet_api::schemas::Bytes;
use tercet_api::snapshots::{LogPrefix, MAX_ROWS, MAX_SNAPSHOTS, RowPage, SnapshotList, SnapshotView};
use tercet_core::audit::rehash::Row;
use tercet_core::audit::snapshot::{self, Snapshot};
use tercet_core::audit::{self, anchors, schedule};
use tercet_core::certificate::Certificate;
use tercet_core::ids::TenantId;
use tercet_core::records::{Fatal, Records};
use tercet_core::register::{self, LINKS, MOTIONS, change};
use tercet_core::rejection::Code;
use utoipa::IntoParams;

const DEFAULT_PAGE: usize = 100;
/// A page of rows ends once its bodies have so many bytes.
const MAX_PAGE_BYTES: usize = 2 << 20;

pub fn routes() -> Routes {
    routes![
        list(Account),
        certificate(Account): [CertificateGone, NotFinal, NotFound, NotLeader],
        consistency(Account): [NotFinal, NotFound],
        rows(Account): [Forbidden, NotFinal, NotFound]
    ]
}

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct ListSearch {
    /// Continue after this number. Without it, the page has the latest snapshots.
    after: Option<u64>,
    /// At most 1000; 100 if absent.
    #[param(minimum = 1, maximum = 1000)]
    limit: Option<usize>,
}

/// Lists snapshots of the audit log, with their anchors.
#[utoipa::path(
    get, path = "/v1/audit/snapshots", tag = "snapshots", params(ListSearch),
    responses((status = 200, body = SnapshotList)),
)]
pub async fn list(
    State(context): State<Arc<Context>>,
    Search(search): Search<ListSearch>,
) -> Result<Json<SnapshotList>, Problem> {
    let limit = page_size(search.limit.unwrap_or(DEFAULT_PAGE), MAX_SNAPSHOTS)? as u64;
    let mut list = context.api.replica.read(|view| {
        let latest = snapshot::latest(view.records)?;
        let answered = latest.as_ref().map(|it| schedule::answered_request(view.state, view.records, it));
        Ok(SnapshotList {
            latest: latest.map_or(0, |latest| latest.number),
            answered_request: answered.transpose()?.unwrap_or(0),
            snapshots: Vec::new(),
        })
    })?;
    let after = search.after.unwrap_or(list.latest.saturating_sub(limit)).min(list.latest);
    for number in after + 1..=list.latest.min(after + limit) {
        let found = context.api.replica.read(|view| describe(view.records, view.state.register().sealed(), number))?;
        list.snapshots.extend(found);
        tokio::task::yield_now().await;
    }
    Ok(Json(list))
}

fn describe(records: &dyn Records, sealed: u64, number: u64) -> Result<Option<SnapshotView>, Fatal> {
    let object = register::object(records, &snapshot::id_of(number))?;
    let Some((object, snapshot)) = object.zip(snapshot::get(records, number)?) else { return Ok(None) };
    let receipts = anchors::covering(records, number)?;
    let own = receipts.iter().filter(|receipt| receipt.snapshot == number);
    Ok(Some(SnapshotView {
        number,
        digest: snapshot.digest(),
        snapshot,
        provisional: object.height > sealed,
        anchors: own.map(|receipt| receipt.method.to_string()).collect(),
        anchored_by: receipts.iter().map(|receipt| receipt.snapshot).min(),
    }))
}

fn page_size(asked: usize, most: usize) -> Result<usize, Problem> {
    match (1..=most).contains(&asked) {
        true => Ok(asked),
        false => Err(Problem::new(Code::InvalidRequest, format!("limit must be from 1 to {most}"))),
    }
}

/// Returns the certificate of the proposal that made a snapshot. Only the leader answers.
#[utoipa::path(
    get, path = "/v1/audit/snapshots/{number}/certificate", tag = "snapshots", params(("number" = u64, Path)),
    responses((status = 200, content_type = "application/vnd.tercet.certificate", body = Bytes)),
)]
pub async fn certificate(
    State(context): State<Arc<Context>>,
    stopping: Stopping,
    Params(number): Params<u64>,
) -> Result<Response, Problem> {
    let certificate = certify(&context, &stopping, number).await?;
    Ok(([(header::CONTENT_TYPE, CERTIFICATE_TYPE)], certificate.bytes()).into_response())
}

pub async fn certify(context: &Context, stopping: &Stopping, number: u64) -> Result<Certificate, Problem> {
    let object = context.api.replica.read(|view| register::object(view.records, &snapshot::id_of(number)))?;
    let key = change::key(MOTIONS, &object.ok_or_else(|| unknown(number))?.change);
    certificates::issue(context, stopping, &TenantId::new(LINKS)?, &key).await
}

pub fn known(context: &Context, number: u64) -> Result<Snapshot, Problem> {
    context.api.replica.read(|view| snapshot::get(view.records, number))?.ok_or_else(|| unknown(number))
}

fn unknown(number: u64) -> Problem {
    Problem::new(Code::NotFound, format!("this cloud has no snapshot {number}; `tercet audit list` shows those it has"))
}

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct PrefixSearch {
    /// The `logSize` of an earlier snapshot; 0 if absent.
    #[serde(default)]
    size: u64,
}

/// Returns the root of the log's first entries, with the consistency proof that leads from there to a snapshot.
#[utoipa::path(
    get, path = "/v1/audit/snapshots/{number}/consistency", tag = "snapshots",
    params(("number" = u64, Path), PrefixSearch), responses((status = 200, body = LogPrefix)),
)]
pub async fn consistency(
    State(context): State<Arc<Context>>,
    Params(number): Params<u64>,
    Search(PrefixSearch { size }): Search<PrefixSearch>,
) -> Result<Json<LogPrefix>, Problem> {
    let whole = known(&context, number)?.log_size;
    if size > whole {
        return Err(Problem::invalid(format!("size must be at most {whole}, the size of snapshot {number}")));
    }
    let prefix = context.api.replica.read(|view| {
        if audit::listed(view.records)?.size < whole {
            return Ok(None);
        }
        let proof = audit::consistency_proof(view.records, size, whole)?;
        Ok(Some(LogPrefix::new(size, audit::root(view.records, size)?, proof)))
    })?;
    prefix.map(Json).ok_or_else(|| unlisted(number))
}

fn unlisted(number: u64) -> Problem {
    Problem::new(Code::NotFinal, format!("this cloud has not listed all of snapshot {number} yet"))
}

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct RowSearch {
    /// The position of the first row; 0 if absent.
    #[serde(default)]
    from: u64,
    /// At most 1000, which is the default. A page with large bodies is shorter.
    #[param(minimum = 1, maximum = 1000)]
    limit: Option<usize>,
    /// Whether to include the stored bodies, except those of secrets.
    #[serde(default)]
    bodies: bool,
}

/// Returns the entries that a snapshot covers, of all tenants, with a proof. Only for cluster administrators.
#[utoipa::path(
    get, path = "/v1/audit/snapshots/{number}/rows", tag = "snapshots", params(("number" = u64, Path), RowSearch),
    responses((status = 200, body = RowListing)),
)]
pub async fn rows(
    State(context): State<Arc<Context>>,
    caller: Caller,
    Params(number): Params<u64>,
    Search(search): Search<RowSearch>,
) -> Result<Json<RowListing>, Problem> {
    if !matches!(caller, Caller::Administrator(_)) {
        let detail = "the whole audit log has the events of all tenants, so only a cluster administrator may read it";
        return Err(Problem::new(Code::Forbidden, detail));
    }
    let limit = page_size(search.limit.unwrap_or(MAX_ROWS), MAX_ROWS)? as u64;
    let snapshot = known(&context, number)?;
    let is_listed = |records: &dyn Records| audit::listed(records).map(|listed| listed.size >= snapshot.log_size);
    let behind = || unlisted(number);
    let mut position = search.from.min(snapshot.log_size);
    let (end, mut rows, mut bytes) = (snapshot.log_size.min(position + limit), Vec::new(), 0);
    let mut erased = Vec::new();
    while position < end && bytes < MAX_PAGE_BYTES {
        let run = READ_RUN.min((end - position) as usize);
        let entries = context.api.replica.read(|view| audit::entries(view.records, position, run))?;
        if entries.is_empty() {
            return Err(behind());
        }
        for entry in entries {
            let row = context.api.replica.read(|view| {
                let row =
                    if search.bodies { Row::stored(view.state, view.records, &entry)? } else { Row::bare(&entry) };
                if row.event.is_none() {
                    erased.extend(erased_entry(&view, position, &entry.tag)?);
                }
                Ok(row)
            })?;
            (position, bytes) = (position + 1, bytes + row.size());
            rows.push(row);
            if bytes >= MAX_PAGE_BYTES {
                break;
            }
        }
        tokio::task::yield_now().await;
    }
    let proof = context.api.replica.read(|view| {
        is_listed(view.records)?
            .then(|| audit::consistency_proof(view.records, position, snapshot.log_size))
            .transpose()
    })?;
    Ok(Json(RowListing::new(RowPage { rows, proof: proof.ok_or_else(behind)? }, erased)))
}
