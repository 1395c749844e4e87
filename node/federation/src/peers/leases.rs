//! This cloud's votes on leases. The leader decides by its monotonic clock when an earlier vote has expired, Raft commits the new vote,
//! and exactly `threshold` nodes sign what their own replicas hold. Followers forward requests to the leader.

use super::Shared;
use super::candidates::Ranking;
use super::rotation::own_key;
use crate::peers::health::peer_status::Stats;
use crate::peers::replication::signers::{follow, gather};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tercet_core::agents::Election;
use tercet_core::codec;
use tercet_core::command::{Command, Reply};
use tercet_core::ids::{HolderId, LeaseId, NodeId, TenantId};
use tercet_core::leases::{self, Claim, Lease, Look, SignedClaim, SignedVote, Vote, Waits};
use tercet_core::records::Fatal;
use tercet_core::rejection::Rejection;
use tercet_core::signature::{Signature, SigningKey};
use tercetd_host::mutex::lock;
use tercetd_host::peer::Method;
use tercetd_raft::leader::ForLeader;
use tercetd_raft::{ProposeError, View};
use tokio::time::Instant;

/// How long a follower waits for the leader's answer.
const ASK_TIMEOUT: Duration = Duration::from_secs(5);
/// Interval at which a new leader retries its first linearizable read.
const RETRY: Duration = Duration::from_millis(50);
/// How long a released role waits for a candidate with newer data.
const HEAD_START: Duration = Duration::from_secs(2);

/// Measures how long this leader has known each lease vote, on its monotonic clock.
pub(super) struct Clock {
    started: Instant,
    waits: Mutex<Waits>,
    /// Like `waits`, for the release of each vote.
    releases: Mutex<Waits>,
}

impl Default for Clock {
    fn default() -> Self {
        Self { started: Instant::now(), waits: Mutex::default(), releases: Mutex::default() }
    }
}

impl Clock {
    /// Returns how long this leader has known the latest vote on a lease. The first call for a vote starts its timer.
    fn known_for(&self, lease: &Lease) -> Duration {
        lock(&self.waits).known_for(lease, self.started.elapsed())
    }

    /// Returns how long this leader has known that the lease is released to anybody, if it is.
    fn released_for(&self, lease: &Lease) -> Option<Duration> {
        (lease.released == Some(None)).then(|| lock(&self.releases).known_for(lease, self.started.elapsed()))
    }
}

/// A lease request that only the leader can answer.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) enum LeaseQuestion {
    Look { tenant: TenantId, lease: LeaseId, candidate: Option<HolderId> },
    List { tenant: TenantId },
    Vote(Box<SignedClaim>),
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum LeaseAnswer {
    Status(Box<LeaseStatus>),
    List(Vec<LeaseStatus>),
    Voted(Box<SignedVote>),
    Refused(Rejection),
    /// The signature of a claim does not verify.
    BadSignature,
}

/// A lease as the leader of this cloud knows it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct LeaseStatus {
    pub lease: Lease,
    pub look: Look,
    pub election: Election,
    /// Whether the latest vote may still be valid: it is neither released nor expired.
    pub holds: bool,
}

#[derive(Debug, Serialize, Deserialize)]
struct AskVote {
    index: u64,
    claim: Claim,
}

impl LeaseQuestion {
    /// Returns the leader's answer, on any node of this cloud.
    pub async fn ask(self, shared: &Shared) -> Result<LeaseAnswer, ProposeError> {
        shared.replica.ask(self, shared, ASK_TIMEOUT).await
    }
}

impl ForLeader for LeaseQuestion {
    const METHOD: Method = Method::Lease;
    type Answer = LeaseAnswer;
    type Node = Shared;

    async fn answer(self, shared: &Shared) -> Result<LeaseAnswer, ProposeError> {
        match self {
            Self::Look { tenant, lease, candidate } => look(shared, tenant, lease, candidate).await,
            Self::List { tenant } => list(shared, &tenant).await,
            Self::Vote(claim) => vote(shared, *claim).await,
        }
    }
}

async fn list(shared: &Shared, tenant: &TenantId) -> Result<LeaseAnswer, ProposeError> {
    shared.replica.linearize().await?;
    let listed = shared.replica.read(|view| view.state.leases(view.records, tenant)).map_err(stopped)?;
    let listed = listed.into_iter().map(|lease| status(shared, lease, None));
    Ok(LeaseAnswer::List(listed.collect::<Result<_, _>>()?))
}

async fn look(
    shared: &Shared,
    tenant: TenantId,
    name: LeaseId,
    candidate: Option<HolderId>,
) -> Result<LeaseAnswer, ProposeError> {
    // A candidate may act on this answer, so it must not come from a deposed leader.
    shared.replica.linearize().await?;
    let Some(lease) = read(shared, &tenant, &name)? else {
        return Ok(LeaseAnswer::Refused(Rejection::UnknownLease { tenant, lease: name }));
    };
    Ok(LeaseAnswer::Status(Box::new(status(shared, lease, candidate)?)))
}

fn status(shared: &Shared, lease: Lease, candidate: Option<HolderId>) -> Result<LeaseStatus, ProposeError> {
    let known_for = shared.leases.known_for(&lease);
    let judge = |view: View<'_>| {
        let ranking = Ranking::of(&view, &lease)?;
        let judged = lease.for_candidate(view.records, candidate.as_ref())?;
        Ok((view.state.look(&judged, candidate.as_ref(), &ranking.election, known_for), ranking))
    };
    let (mut look, ranking) = shared.replica.read(judge).map_err(stopped)?;
    if let Some(released_for) = shared.leases.released_for(&lease)
        && !lease.spec.frozen
        && candidate.is_some_and(|candidate| ranking.is_behind(&lease, &candidate))
    {
        let left_ms = HEAD_START.saturating_sub(released_for).as_millis() as u64;
        look.free_in_ms = look.free_in_ms.map(|free_in_ms| free_in_ms.max(left_ms));
    }
    let holds = lease.vote.is_some() && lease.released.is_none() && !lease.left(known_for).is_zero();
    Ok(LeaseStatus { lease, look, election: ranking.election, holds })
}

async fn vote(shared: &Shared, signed: SignedClaim) -> Result<LeaseAnswer, ProposeError> {
    if signed.verify(&shared.fed).is_err() {
        return Ok(LeaseAnswer::BadSignature);
    }
    // PROTOCOL.md, "Roles", Voting: a cloud votes once per key. A state restored from an old copy has forgotten votes
    // and could vote twice, so no vote is cast until peers have shown what they hold of this cloud's log (`guard.rs`).
    if !shared.peer_status.is_vouched_for() {
        return Ok(LeaseAnswer::Refused(Rejection::NothingShown));
    }
    if shared.peer_status.is_outdated(shared).map_err(stopped)? {
        return Ok(LeaseAnswer::Refused(Rejection::EpochNotOpen));
    }
    let claim = signed.claim;
    let Some(lease) = read(shared, &claim.tenant, &claim.lease)? else {
        let Claim { tenant, lease, .. } = claim;
        return Ok(LeaseAnswer::Refused(Rejection::UnknownLease { tenant, lease }));
    };
    // PROTOCOL.md, "Roles", Time: another session gets a vote only after this leader has known the latest one for `W`.
    // Otherwise two holders could act at once.
    let known_for = shared.leases.known_for(&lease);
    let judge = |view: View<'_>| {
        let judged = lease.for_candidate(view.records, Some(&claim.holder))?;
        Ok(view.state.judge_claim(&judged, &claim, known_for))
    };
    let waited_out = match shared.replica.read(judge).map_err(stopped)? {
        Ok(waited_out) => waited_out,
        Err(rejection) => {
            Stats::add(&shared.peer_status.stats.lease_votes_refused);
            return Ok(LeaseAnswer::Refused(rejection));
        }
    };
    let (is_short, voted_at) = (claim.duration_ms < lease.spec.duration_ms, shared.env.wall.now());
    let is_new = is_short || lease.may_move(&claim.session, claim.token);
    let command = if is_new {
        leases::Command::Claim { claim: claim.clone(), waited_out, voted_at }
    } else {
        leases::Command::Vote { claim: claim.clone(), waited_out, voted_at }
    };
    let committed = shared.replica.propose(None, Command::Leases(Box::new(command))).await?;
    // Start the timer of the new vote.
    if let Some(lease) = read(shared, &claim.tenant, &claim.lease)? {
        shared.leases.known_for(&lease);
    }
    let vote = match committed.reply {
        Ok(Reply::LeaseVote(vote)) => *vote,
        Ok(_) => return Err(ProposeError::OutcomeUnknown),
        Err(rejection) => {
            Stats::add(&shared.peer_status.stats.lease_votes_refused);
            return Ok(LeaseAnswer::Refused(rejection));
        }
    };
    let Some(signatures) = sign_vote(shared, &vote, committed.index).await? else {
        return Ok(LeaseAnswer::Refused(Rejection::EpochNotOpen));
    };
    Stats::add(&shared.peer_status.stats.lease_votes);
    Ok(LeaseAnswer::Voted(Box::new(SignedVote { vote, signatures })))
}

/// The signatures of the current signer set on a vote that was committed at `index`; `None` if the vote's epoch has ended.
async fn sign_vote(shared: &Shared, vote: &Vote, index: u64) -> Result<Option<Vec<(NodeId, Signature)>>, ProposeError> {
    let current = || {
        shared.replica.read(|view| {
            let is_open = view.state.opening(&shared.me) == view.state.opening_of(&vote.epoch);
            Ok((view.state.signing_keys().filter(|_| is_open).cloned(), view.applied))
        })
    };
    let message = vote.message(&shared.fed);
    loop {
        let (Some(keys), applied) = current().map_err(stopped)? else { return Ok(None) };
        let valid = |node: &NodeId, signature: &Signature| {
            keys.key(node).is_some_and(|key| key.verify(&message, signature).is_ok())
        };
        // A follower must have applied the signer set too.
        let index = if keys.is_epoch() { index } else { index.max(applied) };
        let request = AskVote { index, claim: vote.claim.clone() };
        let own = |key: &SigningKey| key.sign(&message);
        match gather(shared, &keys, own, (Method::SignLease, &request), valid).await {
            Ok(signatures) => return Ok(Some(signatures)),
            Err(_) if current().map_err(stopped)?.0.as_ref() != Some(&keys) => {}
            Err(reason) => {
                tercetd_host::debug!("a vote on a role stays unsigned: {reason}");
                // The candidate asks again with the same claim, and gets the same vote.
                return Err(ProposeError::OutcomeUnknown);
            }
        }
    }
}

/// Handles `Method::SignLease` on a follower: signs the vote that its own replica holds.
pub(super) async fn sign(shared: Arc<Shared>, request: Bytes) -> Result<Bytes, String> {
    let AskVote { index, claim } = codec::decode(&request).map_err(|error| error.to_string())?;
    follow(&shared, index).await?;
    let lease = read(&shared, &claim.tenant, &claim.lease).map_err(|error| error.to_string())?;
    let vote = lease.and_then(|lease| lease.vote).filter(|vote| vote.claim == claim);
    let vote = vote.ok_or_else(|| format!("{} holds another vote on role {}", shared.node, claim.lease))?;
    Ok(codec::encode(&own_key(&shared).sign(&vote.message(&shared.fed))).into())
}

/// Starts a new leader's timers for all existing votes. PROTOCOL.md, "Roles", Time: a new leader waits a full `W`,
/// because it cannot know how old a vote is. Otherwise it could vote while the previous holder still acts.
pub(super) async fn lead(shared: Arc<Shared>) {
    *lock(&shared.leases.waits) = Waits::default();
    while shared.replica.linearize().await.is_err() {
        tokio::time::sleep(RETRY).await;
    }
    let all = shared.replica.read(|view| {
        let mut all = Vec::new();
        for tenant in view.state.tenants() {
            all.extend(view.state.leases(view.records, &tenant.id)?);
            if all.len() >= leases::MAX_WAITS {
                break;
            }
        }
        Ok(all)
    });
    for lease in all.unwrap_or_default() {
        shared.leases.known_for(&lease);
    }
}

fn read(shared: &Shared, tenant: &TenantId, lease: &LeaseId) -> Result<Option<Lease>, ProposeError> {
    shared.replica.read(|view| view.state.lease(view.records, tenant, lease)).map_err(stopped)
}

/// Maps an unreadable state to `Stopped`, because such a replica has failed.
fn stopped(_: Fatal) -> ProposeError {
    ProposeError::Stopped
}
