//! The signer sets of this cloud: the current one, and the two steps of a key rotation.

use crate::Context;
use crate::error::Problem;
use crate::request::read_json;
use crate::rights::Caller;
use crate::routes::{Routes, routes};
use axum::Json;
use axum::body::Body;
use axum::extract::State;
use axum::http::HeaderMap;
use std::sync::Arc;
use std::time::Duration;
use tercet_api::schemas;
use tercet_api::signers::{KeysRequest, Signers};
use tercet_core::epochs::SignerSet;
use tercet_core::rejection::{Code, Rejection};
use tercetd_federation::peers::SignersError;

/// The largest body: nine keys take about 1 KiB.
const MAX_BODY_BYTES: usize = 16 << 10;
/// How long the answer to a commit waits for this node's own state to show it.
const APPLY_WAIT: Duration = Duration::from_secs(2);

/// The action that the refusal names when the caller is not an administrator.
const ADMINISTRATION: &str = "see or rotate the cluster's keys";

pub fn routes() -> Routes {
    routes![
        get(Account, LocalState): [EpochNotOpen, Forbidden],
        prepare(Account): [BadEpoch, EpochNotOpen, Forbidden],
        commit(Account): [BadEpoch, EpochNotOpen, Forbidden],
    ]
}

/// Returns this cloud's signer set, and the sets that it has seen the other clouds use. For administrators.
#[utoipa::path(get, path = "/v1/signers", tag = "signers", responses((status = 200, body = Signers)))]
pub async fn get(State(context): State<Arc<Context>>, caller: Caller) -> Result<Json<Signers>, Problem> {
    caller.expect_administrator(ADMINISTRATION)?;
    signers(&context).map(Json)
}

/// Lets each node generate its next signing key, and returns the next signer set for the root key to sign. For administrators.
#[utoipa::path(
    post, path = "/v1/signers/keys", tag = "signers", request_body = KeysRequest,
    responses((status = 200, description = "the set, with a root signature of zeros", body = schemas::SignerSet)),
)]
pub async fn prepare(
    State(context): State<Arc<Context>>,
    caller: Caller,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<SignerSet>, Problem> {
    let request: KeysRequest = read_json(&headers, body, MAX_BODY_BYTES).await?;
    caller.expect_administrator(ADMINISTRATION)?;
    let nodes = match request.nodes {
        Some(nodes) => nodes,
        None => signers(&context)?.current.nodes().cloned().collect(),
    };
    Ok(Json(context.api.federation.prepare_signers(nodes).await?))
}

/// Switches this cloud to a prepared signer set of the same nodes, signed by its root key. For administrators.
#[utoipa::path(
    put, path = "/v1/signers", tag = "signers", request_body = schemas::SignerSet,
    responses((status = 200, body = Signers)),
)]
pub async fn commit(
    State(context): State<Arc<Context>>,
    caller: Caller,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<Signers>, Problem> {
    let set: SignerSet = read_json(&headers, body, MAX_BODY_BYTES).await?;
    caller.expect_administrator(ADMINISTRATION)?;
    if !set.nodes().eq(signers(&context)?.current.nodes()) {
        return Err(Problem::new(
            Code::BadEpoch,
            "the signer set names other nodes than the current one; a rotation changes only keys",
        ));
    }
    context.api.federation.commit_signers(set.clone()).await?;
    let is_applied = |_: &u64| signers(&context).is_ok_and(|signers| signers.current.serial >= set.serial);
    let mut applied = context.api.replica.applied();
    drop(tokio::time::timeout(APPLY_WAIT, applied.wait_for(is_applied)).await);
    signers(&context).map(Json)
}

fn signers(context: &Context) -> Result<Signers, Problem> {
    let signers = context.api.replica.read(|view| {
        let state = view.state;
        let in_use = state.genesis().clouds().filter_map(|cloud| Some((cloud.clone(), state.serial_in_use(cloud)?)));
        let in_use = in_use.filter(|(cloud, _)| *cloud != context.cloud).collect();
        Ok(state.signer_set().map(|current| Signers::new(current, in_use)))
    })?;
    Ok(signers.ok_or(Rejection::EpochNotOpen)?)
}

impl From<SignersError> for Problem {
    fn from(error: SignersError) -> Self {
        match error {
            SignersError::Refused(rejection) => rejection.into(),
            SignersError::Propose(error) => error.into(),
            SignersError::Broken(error) => error.into(),
            SignersError::NoKey { .. } => Self::new(Code::BadEpoch, error.to_string()),
        }
    }
}
