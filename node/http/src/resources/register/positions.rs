//! The offline proof of a change's position in the register.

use crate::Context;
use crate::error::Problem;
use crate::request::Params;
use crate::rights::Caller;
use crate::routes::{Routes, routes};
use axum::extract::State;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use std::sync::Arc;
use tercet_api::schemas::{Bytes, HashHex};
use tercet_core::ids::Hash;
use tercet_core::register::position::{MAX_BLOCKS, MEDIA_TYPE, Proof, Unavailable};
use tercet_core::rejection::Code;

pub fn routes() -> Routes {
    routes![get(Account): [CertificateGone, Forbidden, NotFinal, NotFound]]
}

/// Returns the proof of a sealed change's position, which verifies offline. Only administrators get it, because it holds the whole change.
#[utoipa::path(
    get, path = "/v1/changes/{id}/position", tag = "changes", params(("id" = HashHex, Path)),
    responses((status = 200, content_type = "application/vnd.tercet.position", body = Bytes)),
)]
pub async fn get(
    State(context): State<Arc<Context>>,
    caller: Caller,
    Params(id): Params<Hash>,
) -> Result<Response, Problem> {
    // A change may concern any tenant.
    caller.expect_administrator("get the proof of a change's position")?;

    let replica = &context.api.replica;
    if replica.read(|view| view.state.register().progress(view.records, &id))?.is_none() {
        return Err(Problem::new(
            Code::NotFound,
            format!("this cloud knows no change {id}; `tercet history` lists them"),
        ));
    }

    // The seal can be many blocks later, so they are read in parts.
    let refuse = |why| unavailable(&id, why);
    let (mut proof, height) = replica.read(|view| Proof::begin(view.state, view.records, &id))?.map_err(refuse)?;
    while !replica.read(|view| proof.extend(view.records, height))?.map_err(refuse)? {
        tokio::task::yield_now().await;
    }
    Ok(([(header::CONTENT_TYPE, MEDIA_TYPE)], proof.bytes()).into_response())
}

fn unavailable(id: &Hash, why: Unavailable) -> Problem {
    let (code, detail) = match why {
        Unavailable::NotSealed => (Code::NotFinal, "is not sealed here yet; retry when all three clouds are up".into()),
        Unavailable::Legacy => (
            Code::CertificateGone,
            "was ordered before release 0.6.0, so its position has no proof; `--certificate` proves the change".into(),
        ),
        Unavailable::TooFar => (
            Code::CertificateGone,
            format!("is more than {MAX_BLOCKS} blocks before the first seal that this cloud holds; ask another cloud"),
        ),
    };
    Problem::new(code, format!("change {id} {detail}"))
}
