//! Dry runs of changes. A caller is judged only as an account that it may act for, so it learns nothing that submitting the changes
//! would not tell it. The state lock is taken for one read at a time, so a dry run does not hold up `apply`.

use crate::Context;
use crate::error::Problem;
use crate::request::{expect_type, from_json};
use crate::resources::billing::invoices::effects;
use crate::rights::Caller;
use crate::routes::{Routes, routes};
use axum::Json;
use axum::body::Body;
use axum::extract::State;
use axum::http::HeaderMap;
use std::sync::Arc;
use tercet_api::dry_runs::{BILLING_KINDS, DryRunAnswer, DryRunRequest, MAX_CHANGES, RefusedChange};
use tercet_core::accounts;
use tercet_core::billing::invoices::check_cancellations;
use tercet_core::content::{Content, MAX_PAYLOAD_BYTES};
use tercet_core::ids::RequestId;
use tercet_core::records::{Fatal, Records, Row};
use tercet_core::register::change::{Change, Operation};
use tercet_core::rejection::{Code, Rejection};
use tercet_core::rules::RULES;
use tercet_core::signature::PublicKey;
use tercet_core::time::WallMillis;
use tercetd_raft::{Replica, View};
use tokio::task::spawn_blocking;

/// The most dry runs that execute at once. Others wait.
pub const MAX_RUNNING: usize = 2;
const MAX_BODY_BYTES: usize = MAX_CHANGES * MAX_PAYLOAD_BYTES;
/// The most rows that are read under one lock.
const SCAN_ROWS: usize = 256;
/// A dry run that fails while the register moves may have read two states, so it is repeated.
const ATTEMPTS: usize = 3;

pub fn routes() -> Routes {
    routes![dry_run(Account): [Forbidden, TooLarge]]
}

/// Judges unsigned changes in order, as the register would now, including rights and references. It writes nothing.
#[utoipa::path(
    post, path = "/v1/dry-runs", tag = "objects",
    request_body = DryRunRequest,
    responses((status = 200, body = DryRunAnswer)),
)]
pub async fn dry_run(
    State(context): State<Arc<Context>>,
    caller: Caller,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<DryRunAnswer>, Problem> {
    expect_type(&headers, "application/json")?;
    let (bytes, _room) = context.read_large(&headers, body, MAX_BODY_BYTES).await?;
    let turn = context.dry_runs.clone().acquire_owned().await.map_err(failed)?;
    // The permit moves into the closure, because the dry run continues if the client disconnects.
    let shared = context.clone();
    let work = move || {
        let _turn = turn;
        judge(&shared, &caller, from_json(&bytes)?)
    };
    spawn_blocking(work).await.map_err(failed)?.map(Json)
}

/// Executes a dry run.
fn judge(context: &Context, caller: &Caller, request: DryRunRequest) -> Result<DryRunAnswer, Problem> {
    if request.changes.len() > MAX_CHANGES {
        return Err(Problem::new(
            Code::TooLarge,
            format!("a dry run may have at most {MAX_CHANGES} changes; send fewer"),
        ));
    }

    let (replica, key) = (&context.api.replica, author(context, caller, request.key)?);
    let after = replica.read(|view| Ok(view.state.register().head().results.height))?;
    let mut changes = Vec::new();
    for operations in request.changes {
        let content = event(key, after, operations)?;
        // Parsing the encoded change makes each spec canonical, as the register sees it.
        changes.push(Change::read(&content).map_err(Problem::invalid)?);
    }

    let now = context.api.env.wall.now();
    let refusals = execute(replica, &changes, now)?;
    let refused =
        |(at, refusal): (usize, Option<Rejection>)| Some(RefusedChange::new(at, Problem::from(refusal?).into()));
    let mut answer = DryRunAnswer::new(refusals.into_iter().enumerate().filter_map(refused).collect());

    let changed = changes.iter().flat_map(|change| &change.operations).map(Operation::id);
    let changed = Vec::from_iter(changed.filter(|id| BILLING_KINDS.contains(&id.kind.as_str())));
    if matches!(caller, Caller::Administrator(_)) && answer.refusals.is_empty() && !changed.is_empty() {
        let (dry_run, before) = (replica.read(|view| Ok(view.state.dry_run(RULES, now)))?, ShortReads(replica));
        let (_, after) = dry_run.execute(&before, &changes)?;
        answer.billing = effects::of([&before, &after], &changed, now)?;
    }
    Ok(answer)
}

/// Returns the public key that the dry run treats as the author of the changes.
fn author(context: &Context, caller: &Caller, named: Option<PublicKey>) -> Result<PublicKey, Problem> {
    let forbidden = |detail: String| Problem::new(Code::Forbidden, detail);
    match (caller, named) {
        // The answer is the same whether the key is another account's or nobody's.
        (Caller::Account(known), Some(key)) if !known.1.keys.contains(&key) => Err(forbidden(format!(
            "key {key} is not a key of account {}, whose token this is; a dry run needs the token and the key of one account",
            known.0
        ))),
        (_, Some(key)) => Ok(key),
        (_, None) => {
            let own = caller.account(context)?;
            let key = context.api.replica.read(|view| {
                // The cluster's token belongs to no account, and is judged as an administrator.
                let administrators = accounts::administrators(view.records)?.at(view.state.register().sealed());
                let mut keys = Vec::new();
                for name in own.map_or(administrators, |own| [own].into()) {
                    keys.extend(accounts::find(view.records, &name)?.and_then(|it| it.keys.first().copied()));
                }
                Ok(keys.first().copied())
            })?;
            key.ok_or_else(|| forbidden("this token has no account with a key, so it cannot make changes".into()))
        }
    }
}

/// Builds the event that would carry a change, and checks its size.
fn event(key: PublicKey, after: u64, operations: Vec<Operation>) -> Result<Content, Problem> {
    let (nonce, roots, why) = (RequestId([0; 16]), Vec::new(), String::new());
    let content = Change { after, key, nonce, operations, roots, why }.content();
    if content.payload.len() > MAX_PAYLOAD_BYTES {
        return Err(Problem::new(
            Code::TooLarge,
            format!("a change may have at most {MAX_PAYLOAD_BYTES} bytes; split it"),
        ));
    }
    Ok(content)
}

/// Executes changes on a scratch copy of this node's state. Returns each one's rejection, or `None` if it would be
/// accepted.
pub(super) fn execute(replica: &Replica, changes: &[Change], now: WallMillis) -> Result<Vec<Option<Rejection>>, Fatal> {
    let head = |view: &View<'_>| view.state.register().head();
    let mut attempt = 1;
    loop {
        let (dry_run, before) = replica.read(|view| Ok((view.state.dry_run(RULES, now), head(&view))))?;
        let refusals = dry_run.refusals(&ShortReads(replica), changes).and_then(|refusals| {
            let by_ledger = check_cancellations(&ShortReads(replica), changes)?;
            Ok(Vec::from_iter(refusals.into_iter().zip(by_ledger).map(|(first, second)| first.or(second))))
        });
        let is_accepted = refusals.as_ref().is_ok_and(|refusals| refusals.iter().all(Option::is_none));
        if is_accepted || attempt == ATTEMPTS || replica.read(|view| Ok(head(&view)))? == before {
            return refusals;
        }
        attempt += 1;
    }
}

/// The applied records, with the lock released between reads.
struct ShortReads<'a>(&'a Replica);

impl Records for ShortReads<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, Fatal> {
        self.0.read(|view| view.records.get(key))
    }

    fn scan(&self, from: &[u8], to: &[u8], limit: usize) -> Result<Vec<Row>, Fatal> {
        let (mut rows, mut from) = (Vec::new(), from.to_vec());
        loop {
            let wanted = SCAN_ROWS.min(limit - rows.len());
            let page = self.0.read(|view| view.records.scan(&from, to, wanted))?;
            let is_last = page.len() < wanted;
            if let Some((last, _)) = page.last() {
                from = [last.as_slice(), &[0]].concat();
            }
            rows.extend(page);
            if is_last || rows.len() == limit {
                return Ok(rows);
            }
        }
    }
}

fn failed(error: impl std::fmt::Display) -> Problem {
    Problem::new(Code::Internal, format!("the dry run did not finish: {error}"))
}
