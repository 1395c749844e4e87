//! The members of the Raft group: their ids, and the changes that a leader makes to them. `members/change.rs` decides what to change.
//!
//! A node keeps one Raft id for life. The nodes that a group begins with are numbered by name, and later ones by their
//! position in the cloud's member list, which only grows.

use super::network::call;
use super::snapshot::{MemberAnswer, MemberRequest};
use super::types::{Raft, StoredMembership, log_id, vote};
use super::{Replica, Shared, View};
use openraft::async_runtime::WatchReceiver;
use openraft::{ChangeMembers, Precondition};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::time::Duration;
use tercet_api::members::MemberHealth;
use tercet_core::ids::NodeId;
use tercet_core::records::Fatal;
use tercet_core::{members, mutant};
use tercetd_host::members::Members;
use tercetd_host::peer::Method;
use tokio::sync::watch;
use tokio::time::timeout;

/// Time that a member gets to apply the leader's entries and still count as caught up.
const CATCH_UP: Duration = Duration::from_secs(1);
/// Timeout for asking a member whether it has caught up.
const PROBE_TIMEOUT: Duration = Duration::from_millis(1500);

/// The Raft group as of one log entry.
pub struct Group {
    /// The Raft id of each voter and learner.
    pub ids: BTreeMap<NodeId, u64>,
    /// The Raft voters. During a joint configuration, the set includes both the old and the new ones.
    pub voters: BTreeSet<NodeId>,
    pub is_joint: bool,
    stored: StoredMembership,
}

impl Group {
    pub(super) fn of(stored: &StoredMembership) -> Self {
        let named = stored.nodes().filter_map(|(id, name)| Some((NodeId::new(name).ok()?, *id)));
        let ids: BTreeMap<NodeId, u64> = named.collect();
        let votes = |id: &u64| stored.voter_ids().any(|voter| voter == *id);
        let voters = ids.iter().filter(|(_, id)| votes(id)).map(|(node, _)| node.clone()).collect();
        Self { ids, voters, is_joint: stored.get_joint_config().len() > 1, stored: stored.clone() }
    }

    /// Returns the latest membership in this node's Raft log, committed or not.
    pub(super) fn latest(raft: &Raft) -> Self {
        Self::of(&raft.server_metrics().borrow_watched().membership_config)
    }

    fn id(&self, node: &NodeId) -> Result<u64, String> {
        self.ids.get(node).copied().ok_or_else(|| format!("{node} is not in the Raft group"))
    }
}

/// What this node knows about the members of its Raft group from sources other than the Raft log, which may be lost.
pub(super) struct Known {
    pub node: NodeId,
    /// The cloud's nodes according to the configuration file, sorted.
    pub configured: Vec<NodeId>,
    pub members: Option<Members>,
}

impl Known {
    pub fn others(&self) -> Vec<NodeId> {
        let all = self.members.as_ref().map_or_else(|| self.configured.clone(), Members::own_nodes);
        all.into_iter().filter(|node| *node != self.node).collect()
    }

    pub fn is_alone(&self) -> bool {
        self.others().is_empty() && !self.has_joined()
    }

    pub fn has_joined(&self) -> bool {
        self.members.as_ref().is_some_and(Members::has_joined)
    }

    /// Returns the initial members by Raft id, if this node may initialise the group. Returns `None` after any
    /// membership change, because the group then exists already.
    pub fn founders(&self) -> Option<BTreeMap<u64, String>> {
        let nodes = match self.members.as_ref().and_then(Members::own_list) {
            _ if self.has_joined() => return None,
            Some(list) if list.serial > 0 => return None,
            Some(list) => list.members().map(|it| it.node.clone()).collect(),
            None => self.configured.clone(),
        };
        Some((1..).zip(nodes.iter().map(NodeId::to_string)).collect())
    }

    /// Returns this node's Raft id. A joining node has none until a member list names it.
    pub fn id(&self, stored: &StoredMembership) -> Option<u64> {
        let list = self.members.as_ref().and_then(Members::own_list);
        if let Some(list) = list.as_ref().filter(|list| mutant!(RaftIdByPosition) && list.is_member(&self.node)) {
            return (1..).zip(list.members()).find(|(_, it)| it.node == self.node).map(|(id, _)| id);
        }
        let founding = || self.founders()?.into_iter().find(|(_, name)| name == self.node.as_str()).map(|(id, _)| id);
        Group::of(stored).ids.get(&self.node).copied().or_else(|| list?.raft_id(&self.node)).or_else(founding)
    }

    /// Resolves when the cloud's member list changes after this call.
    pub fn changed(&self) -> impl Future<Output = ()> + use<> {
        let changed = self.members.as_ref().map(Members::changed);
        async move {
            match changed {
                Some(changed) => changed.await,
                None => std::future::pending().await,
            }
        }
    }
}

impl Replica {
    /// Like [`Replica::read`], but also returns the Raft membership as of the same applied entry.
    pub fn read_with_group<R>(&self, f: impl Fn(View<'_>) -> Result<R, Fatal>) -> Result<(R, Group), Fatal> {
        let stored = || self.inner.shared.store.read().membership.clone();
        loop {
            let (before, read) = (stored(), self.read(&f)?);
            if before == stored() {
                return Ok((read, Group::of(&before)));
            }
        }
    }

    /// Returns the Raft voters according to this node's applied state.
    pub fn voters(&self) -> BTreeSet<NodeId> {
        Group::of(&self.inner.shared.store.read().membership).voters
    }

    /// Whether this node has no leader, or leads without hearing from a majority of the voters. Learners are not
    /// counted.
    pub fn is_leaderless(&self) -> bool {
        let Some(raft) = self.inner.shared.raft.get().filter(|_| self.leader().is_some()) else { return true };
        let mut heard = self.heard();
        if !heard.is_empty() {
            let voters = Group::latest(raft).voters;
            heard.retain(|(node, _)| voters.contains(node));
        }
        let silent = heard.iter().filter(|(_, ago)| ago.is_none_or(|ago| ago > self.patience())).count();
        2 * silent > heard.len()
    }

    /// Returns a receiver that wakes when the Raft group, the requested membership or the signer set may have changed.
    pub fn regrouped(&self) -> watch::Receiver<()> {
        self.inner.shared.store.regrouped.subscribe()
    }

    /// Whether this node joined a running cloud and does not have the cloud's state yet.
    pub fn is_joining(&self) -> bool {
        !self.takes_part() && self.inner.shared.known.has_joined()
    }

    pub async fn add_learner(&self, group: &Group, id: u64, node: &NodeId) -> Result<(), String> {
        tercetd_host::info!(%node, id, "adding a learner");
        self.change(group, ChangeMembers::AddNodes([(id, node.to_string())].into())).await
    }

    pub async fn remove_learner(&self, group: &Group, node: &NodeId) -> Result<(), String> {
        tercetd_host::info!(%node, "removing a node from the Raft group");
        self.change(group, ChangeMembers::RemoveNodes([group.id(node)?].into())).await
    }

    /// Takes one step towards making `voters` the Raft group's voters. A former voter becomes a learner. A leader that
    /// is not in `voters` transfers its leadership instead, so that the cloud is never without a leader.
    pub async fn set_voters(&self, group: &Group, voters: &BTreeSet<NodeId>) -> Result<(), String> {
        let ids = voters.iter().map(|node| group.id(node)).collect::<Result<BTreeSet<u64>, _>>()?;
        if group.is_joint {
            return self.change(group, ChangeMembers::AddVoterIds(BTreeSet::new())).await;
        }
        if voters.contains(&self.inner.shared.known.node) {
            tercetd_host::info!(?voters, "changing the voters");
            return self.change(group, ChangeMembers::ReplaceAllVoters(ids)).await;
        }
        match self.successor(|node| voters.contains(node)) {
            Some(next) => {
                self.transfer_to(next).await.map(drop).ok_or_else(|| "no other node took over leadership".into())
            }
            None if voters.is_subset(&group.voters) => Err("none of the new voters answers".into()),
            None => self.change(group, ChangeMembers::AddVoterIds(ids)).await,
        }
    }

    /// Changes the Raft membership. Fails if the current membership is no longer `group`.
    async fn change(&self, group: &Group, change: ChangeMembers<u64, String>) -> Result<(), String> {
        let unchanged = Precondition::LastMembershipLogId { last_membership_log_id: *group.stored.log_id() };
        let changed = super::serve::raft(self)?.change_membership_if(change, true, [unchanged]).await;
        changed.map(drop).map_err(|error| error.to_string())
    }

    /// Asks a member whether it has applied all entries that this node has applied.
    pub async fn health_of(&self, node: &NodeId) -> MemberHealth {
        let shared = &self.inner.shared;
        if *node == shared.known.node {
            return MemberHealth::Healthy;
        }
        let request = MemberRequest::CaughtUp { index: *shared.store.applied.borrow() };
        let answer = call(&shared.peers, node, Method::RaftSnapshot, &request, PROBE_TIMEOUT).await;
        let is_heard = self.heard().iter().any(|(it, ago)| it == node && ago.is_some_and(|ago| ago <= self.patience()));
        match answer {
            Ok(MemberAnswer::CaughtUp(true)) => MemberHealth::Healthy,
            Ok(_) => MemberHealth::CatchingUp,
            Err(error) if is_heard && error.kind() == std::io::ErrorKind::TimedOut => MemberHealth::CatchingUp,
            Err(_) => MemberHealth::Unreachable,
        }
    }
}

pub(super) async fn answer_caught_up(shared: &Shared, index: u64) -> MemberAnswer {
    let mut applied = shared.store.applied.subscribe();
    let has_applied = matches!(timeout(CATCH_UP, applied.wait_for(|applied| *applied >= index)).await, Ok(Ok(_)));
    MemberAnswer::CaughtUp(has_applied && shared.raft.get().is_some() && shared.may_vote.load(Ordering::SeqCst))
}

/// Tells a node with an empty Raft log where the leader's log ends, if that node is a learner. A learner never counted
/// towards a Raft majority, so it may start on this answer alone, whereas a voter that lost its log must hear from all
/// other members (`boot.rs`). That matters when the learner replaces a dead member.
pub(super) async fn answer_learner(replica: &Replica, from: &NodeId) -> Result<MemberAnswer, String> {
    replica.linearize().await.map_err(|error| error.to_string())?;
    let read = replica.read_with_group(|view| Ok(view.state.signer_set().is_some_and(|set| set.key(from).is_some())));
    let (signs, applied) = read.map_err(|broken| broken.to_string())?;
    let latest = Group::latest(super::serve::raft(replica)?);
    if signs || !applied.ids.contains_key(from) || applied.voters.contains(from) || latest.voters.contains(from) {
        return Err(format!("{from} is not a learner"));
    }
    let state = replica.inner.shared.store.log.state();
    Ok(MemberAnswer::Status { vote: state.vote.map(vote), last: state.last.map(log_id) })
}

/// Stops this node if it leads a one-node Raft group, yet receives entries from an unknown leader. This node's disk is
/// then a copy from before its cloud got more nodes, and its Raft log may hold other entries than that leader's under
/// the same log ids.
pub(super) fn check_sole_voter(replica: &Replica, from: &NodeId) -> Result<(), String> {
    let shared = &replica.inner.shared;
    if !shared.leadership.borrow().is_leader
        || !Group::latest(super::serve::raft(replica)?).ids.keys().eq([&shared.known.node])
    {
        return Ok(());
    }
    // The node that sent these Raft entries may be a former leader that does not know yet that it was removed from the
    // group. That is no reason to stop this node.
    let requested = replica.read(|view| members::requested(view.records)).map_err(|broken| broken.to_string())?;
    if requested.is_some_and(|change| change.list.get(from).is_some()) {
        return Ok(());
    }
    let why = format!(
        "{from} leads this cloud, but this node's log names no other voter: its disk is a copy from before the cloud grew. Replace \
         this node with `tercet member replace`"
    );
    shared.store.fail(&why);
    Err(why)
}
