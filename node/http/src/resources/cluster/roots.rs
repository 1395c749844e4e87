//! The routes through which `tercetd renew --replace` and `tercetd rotate root` prepare and publish a root update, and the one from
//! which a client learns of a TLS rotation that it has missed.

use crate::Context;
use crate::error::Problem;
use crate::request::read_json;
use crate::rights::Caller;
use crate::routes::{Routes, routes};
use axum::Json;
use axum::body::Body;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use std::collections::BTreeSet;
use std::sync::Arc;
use tercet_api::members::MemberLists;
use tercet_api::roots::RootStatus;
use tercet_core::declared::ObjectId;
use tercet_core::genesis::CLOUDS;
use tercet_core::ids::CloudId;
use tercet_core::records::Fatal;
use tercet_core::register::{self, roots::in_force};
use tercet_core::rejection::Code;
use tercet_core::roots::{RootUpdateError, Roots};
use tercet_core::secrets::{RESHARE, ReshareSpec, SEALING_KEY, SECRET, SealingKey, SecretSpec};
use tercetd_federation::domains::services::fleet::spec;
use tercetd_raft::View;

/// The largest request: three full member lists, and root updates that keep all signer sets.
const MAX_BODY_BYTES: usize = 2 << 20;
/// How many secrets are read under one lock of the applied state.
const SECRETS_AT_ONCE: usize = 256;

/// The action that the refusal names when the caller is not an administrator.
const ADMINISTRATION: &str = "see or replace the root keys";

pub fn routes() -> Routes {
    routes![get(Account, LocalState): [Forbidden], put(Account): [BadEpoch, BadSignature, ChangeConflict, Forbidden], authorities(Public, LocalState)]
}

/// Returns the root updates and the signed client authorities, without member lists. It needs no token, because a client that missed a
/// TLS rotation cannot verify this node, and so must not send one.
#[utoipa::path(
    get, path = "/trust/authorities", tag = "roots", security(()),
    responses((status = 200, body = MemberLists)),
)]
pub async fn authorities(State(context): State<Arc<Context>>) -> Json<MemberLists> {
    let mut public = context.api.federation.members().lists();
    public.lists.clear();
    public.renewals.clear();
    Json(public)
}

/// Returns this node's root updates, and whether its cloud is ready for the next one. For administrators.
#[utoipa::path(get, path = "/v1/trust/roots", tag = "roots", responses((status = 200, body = RootStatus)))]
pub async fn get(State(context): State<Arc<Context>>, caller: Caller) -> Result<Json<RootStatus>, Problem> {
    caller.expect_administrator(ADMINISTRATION)?;

    let federation = &context.api.federation;
    let (mut status, roots) = context.api.replica.read(|view| Ok((status(&view)?, view.state.roots().clone())))?;
    status.is_leader = context.must_lead().is_ok();
    status.is_recovering |= !context.api.replica.has_started();
    status.connected = federation.peers().into_iter().filter(|peer| peer.connected).map(|peer| peer.cloud).collect();
    for cloud in BTreeSet::from_iter(roots.updates().iter().map(|update| &update.cloud)) {
        status.awaits_reshare.extend(awaits_reshare(&context, &roots, cloud)?.then(|| cloud.clone()));
    }
    Ok(Json(status))
}

/// Stores signed root updates, and member lists that verify under them. The node passes them on to all others. It also stores signed
/// client authorities, for its own clients, and the approvals of renewals. For administrators.
#[utoipa::path(
    put, path = "/v1/trust/roots", tag = "roots", request_body = MemberLists,
    responses((status = 202, description = "they are on this node's disk, and its cloud commits the updates")),
)]
pub async fn put(
    State(context): State<Arc<Context>>,
    caller: Caller,
    headers: HeaderMap,
    body: Body,
) -> Result<StatusCode, Problem> {
    caller.expect_administrator(ADMINISTRATION)?;
    let offered: MemberLists = read_json(&headers, body, MAX_BODY_BYTES).await?;
    let members = context.api.federation.members().clone();
    check(&members.roots(), &offered)?;

    let stored = members.adopt(offered.root_updates.clone(), offered.lists.clone());
    stored.map_err(|error| Problem::new(Code::Internal, format!("cannot store the root updates: {error}")))?;
    if let Some(authorities) = &offered.client_authorities {
        if !authorities.is_signed(&members.roots()) {
            let detail = "the client authorities need the signatures of a quorum of the root keys in force";
            return Err(Problem::new(Code::BadSignature, detail));
        }
        let stored = members.adopt_authorities(authorities.clone());
        stored.map_err(|error| Problem::new(Code::Internal, format!("cannot store the authorities: {error}")))?;
    }
    for approval in &offered.renewals {
        if !approval.is_signed(&members.roots()) {
            let detail = "the approval of a renewal needs the signatures of a quorum of the root keys in force";
            return Err(Problem::new(Code::BadSignature, detail));
        }
        let stored = members.adopt_renewal(approval.clone());
        stored.map_err(|error| Problem::new(Code::Internal, format!("cannot store the approval: {error}")))?;
    }
    // A rival update may have arrived meanwhile.
    check(&members.roots(), &offered).map(|()| StatusCode::ACCEPTED)
}

/// Refuses what `Members::adopt` would ignore silently.
fn check(known: &Roots, offered: &MemberLists) -> Result<(), Problem> {
    let (mut roots, fed) = (known.clone(), known.fed_id());
    for update in &offered.root_updates {
        let held = roots.updates().iter().find(|held| held.serial == update.serial);
        if held.is_none_or(|held| held.hash(fed) != update.hash(fed)) {
            roots.push(update.clone()).map_err(|error| match error {
                RootUpdateError::NotNext { .. } => Problem::new(Code::ChangeConflict, error.to_string()),
                RootUpdateError::TooFew => Problem::new(Code::BadSignature, error.to_string()),
                _ => Problem::invalid(error.to_string()),
            })?;
        }
    }
    if offered.lists.len().max(offered.renewals.len()) > CLOUDS {
        return Err(Problem::invalid(format!("a request has at most {CLOUDS} member lists, and as many renewals")));
    }
    offered.lists.iter().try_for_each(|list| list.check_under(&roots)).map_err(Problem::invalid)
}

fn status(View { state, records, .. }: &View<'_>) -> Result<RootStatus, Fatal> {
    let (mut status, clouds) = (RootStatus::default(), || state.genesis().clouds());
    status.updates = state.roots().updates().to_vec();
    status.registered = in_force(*records, state.genesis())?.updates().len() as u32;
    status.accepted_keys = state.accepted_keys();
    status.convicted = clouds().filter(|cloud| state.is_flagged(cloud)).cloned().collect();
    status.awaited = clouds().filter(|cloud| state.awaits_successor(cloud)).cloned().collect();
    status.is_recovering = !state.may_vote();
    status.lacks_history_of = state.lacks_history_of(*records)?;
    status.lacks_bodies_of = state.lacks_bodies_of(*records)?;
    Ok(status)
}

/// Whether a secret's share for this cloud is sealed to another key than the newest that its root key in force certifies.
fn awaits_reshare(context: &Context, roots: &Roots, cloud: &CloudId) -> Result<bool, Fatal> {
    let id = ObjectId::new(SEALING_KEY, cloud.as_str());
    let declared = context.api.replica.read(|view| spec::<SealingKey>(view.records, &id))?;
    let newest = declared.filter(|key| key.verifies(roots)).map(|key| key.serial());
    let mut after = None;
    loop {
        let (is_found, last) = context.api.replica.read(|view| {
            let mut page = register::objects(view.records, Some(SECRET), after.as_ref(), SECRETS_AT_ONCE)?;
            for (id, _) in &page {
                let Some(secret) = spec::<SecretSpec>(view.records, id)? else { continue };
                let reshare = spec::<ReshareSpec>(view.records, &ObjectId::new(RESHARE, &id.name))?;
                let share = secret.shares_in_use(reshare.as_ref()).get(cloud);
                if share.is_some_and(|share| newest.is_none_or(|newest| share.serial < newest)) {
                    return Ok((true, None));
                }
            }
            Ok((false, page.pop().map(|(id, _)| id)))
        })?;
        if last.is_none() {
            return Ok(is_found);
        }
        after = last;
    }
}
