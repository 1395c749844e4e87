//! The clouds' logs for external auditors: checkpoints in the standard C2SP format, leaves, and inclusion proofs. Another cloud's log
//! is served from this cloud's mirror.

use crate::Context;
use crate::error::Problem;
use crate::request::{Params, Search};
use crate::resources::metrics::{CloudLabels, Measure, Number};
use crate::routes::{Routes, routes};
use axum::Json;
use axum::extract::State;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;
use serde::Deserialize;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tercet_api::clouds::{LeafProof, Leaves, MAX_LEAVES};
use tercet_api::schemas::Name;
use tercet_core::ids::CloudId;
use tercet_core::rejection::Code;
use tercet_core::transparency::{SignedNote, leaf_hash};
use utoipa::IntoParams;

pub fn routes() -> Routes {
    routes![
        checkpoint(Account): [NotFound, NotLeader],
        leaves(Account): [NotFound],
        proof(Account): [NotFound],
    ]
    .measure(measure)
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct AuditLabels {
    cloud: String,
    by: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct KindLabels {
    kind: &'static str,
}

fn measure(registry: &mut Registry) -> Measure {
    let [size, convicted, connected, refused] = [(); 4].map(|()| Family::<CloudLabels, Number>::default());
    let (audited, done) = (Family::<AuditLabels, Number>::default(), Family::<KindLabels, Counter>::default());
    let signed = Number::default();
    registry.register("log_size", "Leaves of each cloud's log as held here", size.clone());
    registry.register("audited_size", "How far a log is audited by another cloud", audited.clone());
    registry.register("cloud_convicted", "1 if the cloud is convicted", convicted.clone());
    registry.register("cloud_connected", "1 while a stream from the cloud is up", connected.clone());
    let why = "1 while this cloud refuses to sign because of the other cloud";
    registry.register("signing_refused", why, refused.clone());
    registry.register("signed_size", "Size in this cloud's latest checkpoint", signed.clone());
    registry.register("federation", "Signing rounds, chunks, bodies, fork hunts and convictions", done.clone());
    Box::new(move |context| {
        let federation = &context.api.federation;
        signed.set(federation.signed_note().borrow().as_ref().map_or(0, |note| note.body.size));
        for (kind, count) in federation.stats().counts() {
            done.get_or_create(&KindLabels { kind }).inner().store(count, Ordering::Relaxed);
        }
        for peer in federation.peers() {
            let labels = CloudLabels { cloud: peer.cloud.to_string() };
            connected.get_or_create(&labels).set(peer.connected.into());
            refused.get_or_create(&labels).set(peer.refusal.is_some().into());
        }
        context.api.replica.read(|view| {
            let genesis = view.state.genesis();
            for cloud in genesis.clouds() {
                let labels = CloudLabels { cloud: cloud.to_string() };
                size.get_or_create(&labels).set(view.state.head(cloud).map_or(0, |head| head.size));
                convicted.get_or_create(&labels).set(view.state.is_flagged(cloud).into());
                for by in genesis.clouds().filter(|by| *by != cloud) {
                    let labels = AuditLabels { cloud: cloud.to_string(), by: by.to_string() };
                    audited.get_or_create(&labels).set(view.state.audited(cloud, by));
                }
            }
            Ok(())
        })?;
        Ok(())
    })
}

/// Returns a cloud's latest signed checkpoint. For this cloud's own, only its leader answers.
#[utoipa::path(
    get, path = "/v1/clouds/{cloud}/checkpoint", tag = "clouds",
    params(("cloud" = Name, Path)),
    responses(
        (status = 200, content_type = "text/plain", body = String, description = "a C2SP signed note"),
    ),
)]
pub async fn checkpoint(
    State(context): State<Arc<Context>>,
    Params(cloud): Params<CloudId>,
) -> Result<Response, Problem> {
    context.known_cloud(&cloud)?;
    let text = if cloud == context.cloud {
        context.must_lead()?;
        context.api.federation.signed_note().borrow().as_ref().map(|note| note.text())
    } else {
        context.api.replica.read(|view| Ok(view.state.note(&cloud).map(SignedNote::text)))?
    };
    let none =
        || Problem::new(Code::NotFound, format!("no signed checkpoint of {cloud} has arrived yet; retry shortly"));
    let text = text.ok_or_else(none)?;
    Ok(([(header::CONTENT_TYPE, "text/plain; charset=utf-8")], text).into_response())
}

/// `?from=&limit=`.
#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct LeavesSearch {
    /// Index of the first leaf.
    #[serde(default)]
    from: u64,
    /// At most 1000, which is also the default.
    limit: Option<u64>,
}

/// Lists leaves of a cloud's current log.
#[utoipa::path(
    get, path = "/v1/clouds/{cloud}/leaves", tag = "clouds",
    params(("cloud" = Name, Path), LeavesSearch),
    responses(
        (status = 200, body = Leaves),
    ),
)]
pub async fn leaves(
    State(context): State<Arc<Context>>,
    Params(cloud): Params<CloudId>,
    Search(search): Search<LeavesSearch>,
) -> Result<Json<Leaves>, Problem> {
    context.known_cloud(&cloud)?;
    let limit = search.limit.unwrap_or(MAX_LEAVES);
    if limit == 0 || limit > MAX_LEAVES {
        return Err(Problem::invalid(format!("limit must be 1 to {MAX_LEAVES}")));
    }
    let (leaves, size) = context.api.replica.read(|view| {
        let size = view.state.head(&cloud).map_or(0, |head| head.size);
        let mut leaves = Vec::new();
        for index in search.from..search.from.saturating_add(limit).min(size) {
            let Some(leaf) = view.state.leaf(view.records, &cloud, index)? else { break };
            leaves.push(hex::encode(leaf.bytes()));
        }
        Ok((leaves, size))
    })?;
    Ok(Json(Leaves { leaves, size }))
}

/// `?index=&size=`.
#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct ProofSearch {
    index: u64,
    /// The size of the tree; the whole log as held here if absent.
    size: Option<u64>,
}

/// Returns an inclusion proof for a leaf of a cloud's current log.
#[utoipa::path(
    get, path = "/v1/clouds/{cloud}/proof", tag = "clouds",
    params(("cloud" = Name, Path), ProofSearch),
    responses(
        (status = 200, body = LeafProof),
    ),
)]
pub async fn proof(
    State(context): State<Arc<Context>>,
    Params(cloud): Params<CloudId>,
    Search(search): Search<ProofSearch>,
) -> Result<Json<LeafProof>, Problem> {
    context.known_cloud(&cloud)?;
    let index = search.index;
    let (proof, held) = context.api.replica.read(|view| {
        let held = view.state.head(&cloud).map_or(0, |head| head.size);
        let size = search.size.unwrap_or(held);
        let path = view.state.proof(view.records, &cloud, index, size)?;
        let root = view.state.root_at(view.records, &cloud, size)?;
        let leaf = view.state.leaf(view.records, &cloud, index)?;
        let (Some(path), Some(root), Some(leaf)) = (path, root, leaf) else { return Ok((None, held)) };
        Ok((Some(LeafProof { index, size, root, leaf_hash: leaf_hash(&leaf.bytes()), path }), held))
    })?;
    let outside = || {
        Problem::invalid(format!(
            "the parameters must satisfy index < size <= {held}, because this cloud holds {held} leaves of that log"
        ))
    };
    proof.map(Json).ok_or_else(outside)
}
