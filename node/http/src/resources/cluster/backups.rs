//! Backups of this cloud: taking one, and the record of the latest.

use crate::Context;
use crate::error::Problem;
use crate::request::{Search, expect_plain, from_json, read_json};
use crate::resources::metrics::{Measure, Seconds};
use crate::rights::Caller;
use crate::routes::{Routes, routes};
use axum::Json;
use axum::body::Body;
use axum::extract::State;
use axum::http::{HeaderMap, header};
use axum::response::{IntoResponse, Response};
use futures::StreamExt;
use prometheus_client::registry::Registry;
use std::convert::Infallible;
use std::sync::Arc;
use tercet_api::backups::{BackupRecord, BackupRequest, Backups, MEDIA_TYPE, NotACopy, REQUEST_HEADER};
use tercet_api::health::Stale;
use tercet_api::schemas::Bytes;
use tercet_core::accounts;
use tercet_core::backups::{self, Backup};
use tercet_core::command::Command;
use tercet_core::ids::Hash;
use tercet_core::quote::shown;
use tercet_core::rejection::Code;
use tercet_core::wire::sha256;
use tercetd_federation::domains::backups::{Policy, policies};
use tercetd_federation::peers::NoBackup;
use tercetd_host::keys::fingerprint;
use tercetd_raft::ProposeError;

const MAX_RECORD_BYTES: usize = 1 << 10;
/// How far a client's time may be from this node's clock, in milliseconds.
const MAX_SKEW_MS: u64 = 300_000;

/// The action that the refusal names when the caller is not an administrator.
const ADMINISTRATION: &str = "manage backups, which hold the data and secrets of all tenants";

pub fn routes() -> Routes {
    routes![
        get(Account, LocalState),
        record(Account, LocalState): [Forbidden, NotFound],
        record_recovery_file(Account, LocalState): [Forbidden],
        stream(Account, LocalState): [EpochNotOpen, Forbidden, NotFound, NotLeader],
        not_a_copy(Account, LocalState): [Forbidden]
    ]
    .measure(measure)
}

fn measure(registry: &mut Registry) -> Measure {
    let taken = Seconds::default();
    let help = "When this cloud's latest backup was taken, in Unix time; 0 if there is none";
    registry.register("backup_timestamp_seconds", help, taken.clone());
    Box::new(move |context| {
        let latest = context.api.replica.read(|view| backups::latest(view.records))?;
        taken.set(latest.map_or(0.0, |latest| latest.taken_at.0 as f64 / 1000.0));
        Ok(())
    })
}

/// Requires a signed request, because a backup contains secrets and a bearer token alone must not read them. A cluster
/// without administrators is exempt, since nobody could sign.
fn expect_signed(context: &Context, headers: &HeaderMap) -> Result<(), Problem> {
    let (replica, refuse) = (&context.api.replica, |detail: &str| Err(Problem::new(Code::Forbidden, detail)));
    let administrators = replica.read(|view| accounts::administrators(view.records))?;
    if administrators.at(u64::MAX).is_empty() {
        return Ok(());
    }
    let Some(header) = headers.get(REQUEST_HEADER) else {
        return refuse(
            "a backup holds all secrets, so the request must also be signed with an administrator's account key; pass yours to \
             `tercet backup create` with --account-key",
        );
    };
    let BackupRequest { signed_at, signature, .. } = from_json(header.as_bytes())?;
    let message = signature.message(&context.fed, &BackupRequest::hash(signed_at));
    let is_valid = message.is_some_and(|message| signature.key().verify(&message, signature.signature()).is_ok());
    let is_administrator = replica.read(|view| {
        let counting = administrators.at(view.state.register().sealed());
        Ok(accounts::by_key(view.records, signature.key())?.is_some_and(|(id, _)| counting.contains(&id)))
    })?;
    if !(is_valid && is_administrator) {
        return refuse("the request for a backup is not signed by an administrator's account key; check --account-key");
    }
    if signed_at.0.abs_diff(context.api.env.wall.now().0) > MAX_SKEW_MS {
        return refuse(
            "the request for a backup was signed more than five minutes from this node's time; check both clocks",
        );
    }
    Ok(())
}

#[derive(Debug, serde::Deserialize, utoipa::IntoParams)]
#[serde(rename_all = "camelCase")]
#[into_params(parameter_in = Query)]
pub struct StreamSearch {
    /// Encrypt the backup to the recipients of this `backup-policy`. The request then needs no signature, and the policy's account
    /// may make it.
    policy: Option<String>,
    /// Also back up a cloud that is cut off from the others, and so may lack recent events.
    #[serde(default)]
    allow_stale: bool,
}

#[derive(Debug, serde::Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Query)]
pub struct RecordSearch {
    /// The `backup-policy` under which it was taken.
    policy: Option<String>,
}

/// The policies under which the caller may take backups.
fn policies_of(context: &Context, caller: &Caller) -> Result<Vec<Policy>, Problem> {
    let mut policies = context.api.replica.read(|view| policies(view.records))?;
    if let Caller::Account(known) = caller {
        policies.retain(|policy| policy.spec.account == known.0.as_str());
    }
    if policies.is_empty() {
        caller.expect_administrator(ADMINISTRATION)?;
    }
    Ok(policies)
}

fn policy_named(policies: Vec<Policy>, name: &str) -> Result<Policy, Problem> {
    let names = Vec::from_iter(policies.iter().map(|it| it.name.as_str())).join(", ");
    policies.into_iter().find(|it| it.name.eq_ignore_ascii_case(name)).ok_or_else(|| {
        let names = if names.is_empty() { "none" } else { &names };
        Problem::new(
            Code::NotFound,
            format!("no backup-policy {} is declared for this account; it has {names}", shown(name)),
        )
    })
}

fn recipients(context: &Context, caller: &Caller, name: &str) -> Result<Vec<[u8; 32]>, Problem> {
    let policy = policy_named(policies_of(context, caller)?, name)?;
    policy.spec.recipients.iter().map(|text| backups::recipient(text).map_err(Problem::invalid)).collect()
}

/// Returns the time and size of this cloud's latest backup.
#[utoipa::path(get, path = "/v1/backups", tag = "backups", responses((status = 200, body = Backups)))]
pub async fn get(State(context): State<Arc<Context>>) -> Result<Json<Backups>, Problem> {
    let latest = context.api.replica.read(|view| backups::latest(view.records))?;
    let latest = latest.map(|it| BackupRecord::new(it.taken_at, it.bytes, it.events));

    let mut answer = Backups::new(context.cloud.clone(), latest, context.api.env.wall.now());
    let packed = context.api.replica.read(|view| backups::recovery_file(view.records))?;
    answer.has_recovery_file = packed == Some(keys_in_use(&context));
    Ok(Json(answer))
}

/// Identifies the keys without which no restore works: the root keys and the TLS authorities.
fn keys_in_use(context: &Context) -> Hash {
    let roots = context.api.federation.members().roots();
    let root_keys = Vec::from_iter(roots.genesis().clouds().map(|cloud| roots.key(cloud)));

    let planes = context.credentials.iter().flat_map(|it| [&it.certificates.peer, &it.certificates.client]);
    let authorities = Vec::from_iter(planes.map(|plane| Vec::from_iter(plane.authorities().iter().map(fingerprint))));
    sha256(serde_json::json!([root_keys, authorities]).to_string().as_bytes())
}

/// Records that a recovery file has the cluster's current keys. `tercetd pack` sends this. Only for cluster administrators.
#[utoipa::path(post, path = "/v1/backups/recovery-file", tag = "backups", responses((status = 200, body = Backups)))]
pub async fn record_recovery_file(
    State(context): State<Arc<Context>>,
    caller: Caller,
    headers: HeaderMap,
) -> Result<Json<Backups>, Problem> {
    caller.expect_administrator("record a recovery file")?;
    expect_plain(&headers)?;

    context.commit(None, Command::Backups(backups::Command::RecordRecoveryFile(keys_in_use(&context)))).await?;
    get(State(context)).await
}

/// Records that a backup of this cloud was stored and verified. For cluster administrators and the accounts of backup policies.
#[utoipa::path(
    put, path = "/v1/backups/latest", tag = "backups", params(RecordSearch), request_body = BackupRecord,
    responses((status = 200, body = Backups)),
)]
pub async fn record(
    State(context): State<Arc<Context>>,
    caller: Caller,
    Search(search): Search<RecordSearch>,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<Backups>, Problem> {
    let policies = policies_of(&context, &caller)?;
    let policy = search.policy.map(|name| policy_named(policies, &name)).transpose()?;
    let record: BackupRecord = read_json(&headers, body, MAX_RECORD_BYTES).await?;
    if record.taken_at.0 > context.api.env.wall.now().0 + MAX_SKEW_MS {
        return Err(Problem::invalid("takenAt lies in the future; send the time in the backup's header"));
    }

    let backup = Backup::new(record.taken_at, record.bytes, record.events);
    let command = Command::Backups(match policy {
        Some(policy) => backups::Command::RecordUnder(policy.name, backup),
        None => backups::Command::Record(backup),
    });
    context.commit(None, command).await?;
    get(State(context)).await
}

/// Streams a new backup of this cloud, with all secrets. Only the leader answers, and without `policy` only to cluster administrators.
///
/// The status is sent first, so a backup that fails midway has status 200 too. Check it with `tercet backup verify`. With
/// `policy`, the body is an envelope around the encrypted backup, which `tercet backup create` checks and removes.
#[utoipa::path(
    get, path = "/v1/backups/stream", tag = "backups",
    params(StreamSearch, (
        "tercet-backup-request" = Option<String>, Header,
        description = "The request, signed with an administrator's account key (docs/operate/backup.md). Required once the cluster has one.",
    )),
    responses((status = 200, content_type = "application/vnd.tercet.backup", body = Bytes)),
)]
pub async fn stream(
    State(context): State<Arc<Context>>,
    caller: Caller,
    headers: HeaderMap,
    Search(search): Search<StreamSearch>,
) -> Result<Response, Problem> {
    let recipients = search.policy.map(|name| recipients(&context, &caller, &name)).transpose()?;
    if recipients.is_none() {
        caller.expect_administrator(
            "take a backup without --policy, because it holds the data and secrets of all tenants",
        )?;
        expect_signed(&context, &headers)?;
    }

    if !search.allow_stale && context.staleness().await == Some(Stale::CutOff) {
        let detail = "this cloud is cut off from the others, so its backup would lack what they have confirmed since; back up \
                      another cloud, or pass --allow-stale if both others are down";
        return Err(Problem::new(Code::EpochNotOpen, detail));
    }
    let backup = context.api.federation.backup_with(recipients, context.credentials.as_deref()).await;
    let backup = backup.map_err(|refusal| match refusal {
        NoBackup::Raft(ProposeError::NotLeader { leader }) => {
            Problem::not_leader(leader, context.api.federation.members())
        }
        NoBackup::Raft(error) => error.into(),
        NoBackup::Broken(broken) => broken.into(),
        NoBackup::Busy => Problem::new(Code::Overloaded, refusal.to_string()),
        NoBackup::NotReady(_) => Problem::new(Code::EpochNotOpen, refusal.to_string()),
    })?;
    tercetd_host::info!(account = ?caller.account(&context)?.map(|id| id.to_string()), "sending a backup");
    let headers = [(header::CONTENT_TYPE, MEDIA_TYPE), (header::CACHE_CONTROL, "no-store")];
    Ok((headers, Body::from_stream(backup.map(Ok::<_, Infallible>))).into_response())
}

/// States that this cloud runs on its original disks, so that after a restart it need not wait for both other clouds. Only for
/// cluster administrators.
#[utoipa::path(post, path = "/v1/backups/not-a-copy", tag = "backups", responses((status = 200, body = NotACopy)))]
pub async fn not_a_copy(
    State(context): State<Arc<Context>>,
    caller: Caller,
    headers: HeaderMap,
) -> Result<Json<NotACopy>, Problem> {
    caller.expect_administrator("state that a cloud is not a copy")?;
    expect_plain(&headers)?;
    let was_waiting = context.api.federation.declare_not_a_copy();
    if was_waiting {
        tercetd_host::warn!("an administrator has stated that this cloud is not a copy");
    }
    Ok(Json(NotACopy::new(was_waiting)))
}
