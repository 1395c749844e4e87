//! Keeps a starting node from electing a leader that lacks committed entries. Its disk may be an older copy, and only a running
//! leader remembers what it acknowledged (`reverted.rs`). So until it hears a leader, the node keeps asking the members how far
//! their logs go, and neither votes for a shorter log nor campaigns with one.
//!
//! A reported commit holds for good: Raft never needs a leader that lacks it. A member's last entry may be committed without that
//! member knowing, but may also never be, so it holds only for [`LAST_ENTRY_WAIT`].

use super::Shared;
use super::network::call;
use super::snapshot::{MemberAnswer, MemberRequest};
use super::types::{LogId, log_id, position};
use futures::future::join_all;
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tercet_core::alerts::Severity;
use tercet_core::ids::NodeId;
use tercet_core::mutant;
use tercetd_host::mutex::lock;
use tercetd_host::peer::Method;
use tokio::time::{Instant, sleep};

/// How long a member with a longer log has to win an election, from its first answer.
const LAST_ENTRY_WAIT: Duration = Duration::from_secs(10);
/// A member that has been silent for this long no longer counts as answering.
const SILENT_AFTER: Duration = Duration::from_secs(2);
const ASK_TIMEOUT: Duration = Duration::from_millis(500);
const PAUSE: Duration = Duration::from_millis(200);

/// What the other members have told this node about their logs.
#[derive(Default)]
pub struct Reports {
    reported: Mutex<Reported>,
    /// Held from deciding whether to campaign until Raft has been told, so that an older decision cannot win.
    deciding: Mutex<()>,
}

#[derive(Default)]
struct Reported {
    /// The highest commit, and the member that reported it.
    committed: Option<(LogId, NodeId)>,
    ends: BTreeMap<NodeId, End>,
}

/// The end of one member's log.
struct End {
    last: Option<LogId>,
    first_answer: Instant,
    latest_answer: Instant,
}

impl Reports {
    /// Whether a log that ends here may become the leader's.
    pub fn admit(&self, last: Option<LogId>) -> bool {
        let reported = lock(&self.reported);
        let holds =
            |end: &&End| end.first_answer.elapsed() < LAST_ENTRY_WAIT && end.latest_answer.elapsed() < SILENT_AFTER;
        let longest = reported.ends.values().filter(holds).filter_map(|end| end.last).max();
        let committed = reported.committed.as_ref().map(|(id, _)| *id);
        last >= longest.max(committed) || mutant!(StartingNodeAsksNobody)
    }

    pub fn note_commit(&self, member: &NodeId, committed: Option<LogId>) {
        let mut reported = lock(&self.reported);
        let named = committed.map(|id| (id, member.clone()));
        reported.committed = reported.committed.take().max(named);
    }

    fn note_end(&self, member: &NodeId, last: Option<LogId>) {
        let now = Instant::now();
        let mut reported = lock(&self.reported);
        let first_answer = reported.ends.get(member).map_or(now, |end| end.first_answer);
        reported.ends.insert(member.clone(), End { last, first_answer, latest_answer: now });
    }
}

/// Answers how far this node's log goes, and how much of it is known to be committed.
pub fn answer(shared: &Shared) -> MemberAnswer {
    // After a power failure, the stored state may be ahead of the log's commit pointer.
    let committed = shared.store.log.state().committed.map(log_id).max(shared.store.stored().applied);
    MemberAnswer::Progress { last: own_last(shared), committed }
}

/// The end of this node's log, or of the snapshot that has superseded it.
fn own_last(shared: &Shared) -> Option<LogId> {
    let installed = shared.store.stored().installed.as_ref().map(position);
    shared.store.log.state().last.max(installed).map(log_id)
}

pub fn may_campaign(shared: &Shared) -> bool {
    shared.may_vote.load(Ordering::SeqCst) && shared.reports.admit(own_last(shared))
}

/// Tells Raft whether this node may campaign now.
pub fn update_campaigning(shared: &Shared) {
    if let Some(raft) = shared.raft.get() {
        let _deciding = lock(&shared.reports.deciding);
        raft.runtime_config().elect(may_campaign(shared));
    }
}

/// Asks every other member once.
pub async fn ask_members(shared: &Shared) {
    join_all(shared.known.others().iter().map(|member| ask(shared, member))).await;
}

async fn ask(shared: &Shared, member: &NodeId) {
    let answer = call(&shared.peers, member, Method::RaftSnapshot, &MemberRequest::Progress, ASK_TIMEOUT).await;
    if let Ok(MemberAnswer::Progress { last, committed }) = answer {
        shared.reports.note_commit(member, committed);
        shared.reports.note_end(member, last);
    }
    update_campaigning(shared);
}

/// Keeps asking until this node leads or hears a leader. Ends once its log has the highest reported commit.
pub async fn run(shared: &Shared) {
    let alerts = shared.alerts.after(LAST_ENTRY_WAIT);
    while !shared.is_alone() && shared.heard_leader.borrow().is_none() && !shared.leadership.borrow().is_leader {
        ask_members(shared).await;

        let last = own_last(shared);
        let lacking = lock(&shared.reports.reported).committed.clone().filter(|(committed, _)| Some(*committed) > last);
        let message = lacking.map(|(_, member)| {
            format!(
                "this node lacks entries that {member} has committed, and votes only for a node that has them; check that {member} \
                 runs and reaches the other nodes of its cloud"
            )
        });
        alerts.set("node.raft-log", "behind", Severity::High, message);
        sleep(PAUSE).await;
    }
    alerts.clear("node.raft-log", "behind");

    // The leader's log decides from now on, but that leader may fail before this node has its committed entries.
    lock(&shared.reports.reported).ends.clear();
    while !shared.reports.admit(own_last(shared)) {
        update_campaigning(shared);
        sleep(PAUSE).await;
    }
    update_campaigning(shared);
}
