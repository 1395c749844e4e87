//! Detects members whose disk was restored from an older copy. Such a member has unknowingly lost entries that it
//! acknowledged. Raft relies on acknowledgements, so the member must not vote until it has caught up, just like one
//! that lost its disk (`boot.rs`).
//!
//! The leader remembers what each member acknowledged, and a starting member asks for that position. If nobody answers
//! then, the leader notices the gap during replication and tells the member. Without a leader,
//! `starting.rs` protects the entries. If they were lost all the same, a node that still has them stops for good.

use super::Shared;
use super::group::Group;
use super::network::call;
use super::snapshot::{MemberAnswer, MemberRequest};
use super::types::{LogId, TypeConfig, Vote, log_id, saved_vote};
use futures::future;
use openraft::raft::AppendEntriesRequest;
use std::collections::BTreeMap;
use std::io;
use std::sync::Mutex;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tercet_core::ids::NodeId;
use tercetd_host::mutex::lock;
use tercetd_host::peer::Method;
use tercetd_storage::wal::Position;

/// Timeout for calls to other members about acknowledged entries.
const ASK_TIMEOUT: Duration = Duration::from_millis(500);

/// A special log position, saved with the Raft log of a node that lost entries. It makes the node ask all other members
/// for their log positions before it votes. No real log reaches this position.
pub const ASKS: Position = Position { term: 0, node: 0, index: u64::MAX };

/// The mark of a log whose committed entries a leader has contradicted. No node ever catches up to it.
pub const CONTRADICTED: Position = Position { term: u64::MAX, node: 0, index: u64::MAX };

pub const CONTRADICTION: &str = "this node has committed entries that its cloud's leader lacks, so it stops for good: another \
    node's disk was put back from a copy, and the cloud lost acknowledged writes. Keep a copy of this node's raft and state \
    directories, which may hold the only record of them. Then move both away and start the node, and submit the latest events again. \
    If `tercet status` says that the cloud must be renewed, do that instead";

/// The log position that each member acknowledged to this node, in the last term that this node led.
#[derive(Default)]
pub struct Acknowledged(Mutex<BTreeMap<u64, Upto>>);

#[derive(Default, Clone, Copy)]
struct Upto {
    term: u64,
    /// The Raft index after the last entry that the member acknowledged.
    next: u64,
}

impl Acknowledged {
    /// Records that a member has the entries up to `upto`, from the leader with this vote.
    pub fn note_upto(&self, member: u64, leader: &Vote, upto: Option<LogId>) {
        let (term, next) = (leader.leader_id.term, upto.map_or(0, |id| id.index + 1));
        let mut all = lock(&self.0);
        let known = all.entry(member).or_default();
        if (term, next) > (known.term, known.next) {
            *known = Upto { term, next };
        }
    }

    /// Returns the index after the last entry that `member` acknowledged in `term`, or 0.
    fn next(&self, member: u64, term: u64) -> u64 {
        let known = lock(&self.0).get(&member).copied().unwrap_or_default();
        if known.term == term { known.next } else { 0 }
    }
}

/// Whether this node has acknowledged more entries to the current leader than it now holds.
pub async fn is_reverted(shared: &Shared) -> bool {
    // A crash just after a snapshot was installed may leave the log behind it.
    let installed = shared.store.stored().installed.map(|id| id.index);
    let next = shared.store.log.state().last.map(|last| last.index).max(installed).map_or(0, |last| last + 1);
    let others = shared.known.others();
    let ask = |member| call(&shared.peers, member, Method::RaftSnapshot, &MemberRequest::Acknowledged, ASK_TIMEOUT);
    let answers = future::join_all(others.iter().map(ask)).await;
    answers.into_iter().any(|answer| matches!(answer, Ok(MemberAnswer::Acknowledged { next: known }) if known > next))
}

/// Answers how much of the Raft log `member` has acknowledged to this node. The answer is 0 unless this node leads.
pub fn acknowledged(shared: &Shared, member: &NodeId) -> MemberAnswer {
    let leadership = shared.leadership.borrow().clone();
    let id = shared.raft.get().and_then(|raft| Group::latest(raft).ids.get(member).copied());
    let next = id.filter(|_| leadership.is_leader).map_or(0, |id| shared.acknowledged.next(id, leadership.term));
    MemberAnswer::Acknowledged { next }
}

/// Handles a member's refusal of entries whose predecessor it lacks. If the member had acknowledged that predecessor,
/// it has lost data. Raft then sees the refusal only after the member has stopped voting; otherwise the member could
/// help to elect a leader that lacks committed entries.
pub async fn check_refusal(
    shared: &Shared,
    member: u64,
    to: &NodeId,
    request: &AppendEntriesRequest<TypeConfig>,
) -> io::Result<()> {
    let term = request.vote.leader_id.term;
    let lost = request.prev_log_id.filter(|previous| previous.index < shared.acknowledged.next(member, term));
    let Some(LogId { index, .. }) = lost else { return Ok(()) };
    match call(&shared.peers, to, Method::RaftSnapshot, &MemberRequest::Lacks { index }, ASK_TIMEOUT).await? {
        MemberAnswer::Rejoining => {}
        MemberAnswer::Applied => return Err(io::Error::other(format!("{to} has caught up since its refusal"))),
        _ => {
            return Err(io::Error::other(format!("{to} has lost entries that it acknowledged, and must be restarted")));
        }
    }
    tercetd_host::warn!(member = %to, "a member lost its log and is catching up");
    let raft = shared.raft.get().ok_or_else(|| io::Error::other("this node is starting"))?;
    let allowed = raft.trigger().allow_next_revert(&member, true).await.map_err(io::Error::other)?;
    allowed.map_err(io::Error::other)?;
    lock(&shared.acknowledged.0).insert(member, Upto { term, next: 0 });
    Ok(())
}

/// Whether this node has applied the entry at `index`. On a slow link, it can catch up before the leader's report of its
/// loss arrives.
pub fn has_applied(shared: &Shared, index: u64) -> bool {
    shared.store.read().applied.is_some_and(|applied| applied.index >= index)
}

/// Handles the leader's report that this node has lost Raft entries that it acknowledged. The node records the loss
/// with its Raft log (`ASKS`) and stops, so that after a restart it catches up before it votes.
pub async fn rejoin(shared: &Shared) -> io::Result<MemberAnswer> {
    if shared.store.log.state().mark.is_some() {
        return Ok(MemberAnswer::Rejoining);
    }
    shared.may_vote.store(false, Ordering::SeqCst);
    super::boot::durably(|done| shared.store.log.save_mark(Some(ASKS), done)).await?;
    shared.store.fail(
        "this node lacks entries that it acknowledged: its disk was restored from an older copy, or lost data. Start \
         it again: it fetches the entries from the other nodes of its cloud, and votes once it has them",
    );
    Ok(MemberAnswer::Working)
}

/// Stops this node for good if the log of the leader with this vote, which has these entries, lacks one that this node has committed.
/// Raft takes committed entries to be equal without looking, and would continue this node's state with another history.
pub async fn check_history(shared: &Shared, leader: &Vote, entries: &[Option<LogId>]) -> Result<(), String> {
    let stored = shared.store.stored();
    let log = shared.store.log.state();
    if log.mark == Some(CONTRADICTED) {
        return Err(CONTRADICTION.to_owned());
    }

    // A deposed leader may lack committed entries, and Raft refuses it by its vote. A snapshot can be newer than this node's vote.
    let committed = log.committed.map(log_id).max(stored.applied.filter(|_| stored.applied != stored.installed));
    let Some(committed) = committed.filter(|_| Some(saved_vote(leader)) >= log.vote) else { return Ok(()) };
    if leader.leader_id < committed.leader_id || !entries.iter().flatten().any(|entry| excludes(entry, &committed)) {
        return Ok(());
    }

    shared.may_vote.store(false, Ordering::SeqCst);
    if let Err(error) = super::boot::durably(|done| shared.store.log.save_mark(Some(CONTRADICTED), done)).await {
        tercetd_host::error!("the Raft log cannot be written: {error}");
    }
    shared.store.fail(CONTRADICTION);
    Err(CONTRADICTION.to_owned())
}

/// Whether no log can hold both entries. Along a log, the leader never becomes an earlier one.
fn excludes(one: &LogId, other: &LogId) -> bool {
    let earlier = one.min(other);
    let later = one.max(other);
    earlier.leader_id != later.leader_id && later.index <= earlier.index
}
