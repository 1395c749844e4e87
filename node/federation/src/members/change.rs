//! Carries out membership changes. A change is stored through Raft, and every leader reconciles the cloud with it, so it survives crashes and
//! elections:
//!
//! 1. A listed node that the Raft group lacks is added as a learner.
//! 2. The change's signer set is committed.
//! 3. The voters become the nodes of the committed signer set.
//! 4. Learners that the list has removed leave the group.
//!
//! Nodes use the new list once it removes no node of the Raft group, because the group may need such a node until it has left.

use crate::peers::{Federation, SignersError};
use futures::future::join_all;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tercet_api::members::{
    MemberChange, MemberPlan, MemberRole, MemberStatus, MemberStep, Membership, SignedMemberStep,
};
use tercet_core::alerts::Severity;
use tercet_core::command::Command;
use tercet_core::epochs::SignerSet;
use tercet_core::ids::NodeId;
use tercet_core::members::{self, Change, ListedNode, MemberList};
use tercet_core::mutant;
use tercet_core::records::Fatal;
use tercetd_host::members::Members;
use tercetd_host::members::plan::{Situation, plan};
use tercetd_raft::{Group, ProposeError, Replica};
use tokio::time::{sleep, timeout};

/// The pause before a failed step is tried again.
const RETRY: Duration = Duration::from_millis(500);
/// How long one step may take. Without a quorum it would wait for ever.
const STEP_TIMEOUT: Duration = Duration::from_secs(15);
/// How long steps may fail before that raises an alert.
const ALERT_AFTER: Duration = Duration::from_secs(30);

#[derive(Debug, thiserror::Error)]
pub enum ChangeError {
    #[error("{0}")]
    Refused(String),
    #[error("the membership has changed since this step was planned; plan it again")]
    Outdated,
    #[error(transparent)]
    Signers(#[from] SignersError),
    #[error(transparent)]
    Raft(#[from] ProposeError),
    #[error(transparent)]
    Broken(#[from] Fatal),
}

/// The applied state that concerns membership.
struct Applied {
    /// The latest change of this epoch.
    change: Option<Change>,
    signers: SignerSet,
    group: Group,
}

impl Applied {
    /// `None` until the cloud's epoch is open.
    fn read(replica: &Replica) -> Result<Option<Self>, Fatal> {
        let ((signers, change), group) =
            replica.read_with_group(|view| Ok((view.state.signer_set(), members::requested(view.records)?)))?;
        Ok(signers.map(|signers| Self { change: change.filter(|it| it.list.epoch == signers.epoch), signers, group }))
    }

    fn wanted_voters(&self) -> BTreeSet<NodeId> {
        self.signers.nodes().cloned().collect()
    }

    /// The change's list, if it may be used.
    fn ready_list(&self) -> Option<&MemberList> {
        let list = &self.change.as_ref()?.list;
        self.group.ids.keys().chain(self.signers.nodes()).all(|node| list.is_member(node)).then_some(list)
    }

    fn next_step(&self) -> Option<Step> {
        let (Change { list, signers, .. }, voters) = (self.change.as_ref()?, self.wanted_voters());
        if let Some(new) = list.members().find(|it| !self.group.ids.contains_key(&it.node)) {
            return Some(Step::AddLearner(list.raft_id(&new.node)?, new.node.clone()));
        }
        if self.group.is_joint || self.group.voters != voters {
            return Some(Step::SetVoters(voters));
        }
        if let Some(set) = signers.as_ref().filter(|set| set.serial == self.signers.serial + 1) {
            return Some(Step::CommitSigners(set.clone()));
        }
        let leaves = |node: &&NodeId| !list.is_member(node) && !voters.contains(*node);
        self.group.ids.keys().find(leaves).cloned().map(Step::RemoveLearner)
    }
}

#[derive(Debug)]
enum Step {
    AddLearner(u64, NodeId),
    CommitSigners(SignerSet),
    SetVoters(BTreeSet<NodeId>),
    RemoveLearner(NodeId),
}

/// Runs on every node: uses the cloud's list when it is ready, and reconciles while this node leads.
pub async fn run(federation: Arc<Federation>) {
    let replica = &federation.shared.replica;
    replica.until_started().await;

    let (mut regrouped, mut leadership) = (replica.regrouped(), replica.leadership());
    let alerts = replica.local_alerts().after(ALERT_AFTER);
    loop {
        regrouped.mark_unchanged();
        let is_leader = leadership.borrow_and_update().is_leader;
        let done = reconcile(&federation, is_leader).await;
        let failure =
            done.as_ref().err().map(|why| format!("a membership change is stalled: {why}; see `tercet member list`"));
        alerts.set("membership", "stalled", Severity::High, failure);
        match done {
            Ok(Progress::Acted) => {}
            Ok(Progress::Idle) => tokio::select! {
                biased;
                _ = regrouped.changed() => {}
                _ = leadership.changed() => {}
            },
            Err(why) => {
                tercetd_host::debug!("retrying a step of a membership change: {why}");
                sleep(RETRY).await;
            }
        }
    }
}

enum Progress {
    Acted,
    Idle,
}

async fn reconcile(federation: &Federation, is_leader: bool) -> Result<Progress, String> {
    let (replica, members) = (&federation.shared.replica, federation.members());
    let Some(applied) = Applied::read(replica).map_err(|broken| broken.to_string())? else { return Ok(Progress::Idle) };
    let ready = applied.ready_list().into_iter().cloned().collect();
    members.merge(ready).map_err(|error| format!("the member list cannot be stored: {error}"))?;
    if !is_leader || applied.next_step().is_none() {
        return Ok(Progress::Idle);
    }
    let _changing = members.lock_changes().await;
    timeout(STEP_TIMEOUT, take_next_step(federation)).await.map_err(|_| "the cloud has no quorum".to_owned())??;
    Ok(Progress::Acted)
}

async fn take_next_step(federation: &Federation) -> Result<(), String> {
    let replica = &federation.shared.replica;
    replica.linearize().await.map_err(|error| error.to_string())?;
    let Some(applied) = Applied::read(replica).map_err(|broken| broken.to_string())? else { return Ok(()) };
    match applied.next_step() {
        None => Ok(()),
        Some(Step::AddLearner(id, node)) => replica.add_learner(&applied.group, id, &node).await,
        Some(Step::CommitSigners(set)) => federation.commit_signers(set).await.map_err(|error| error.to_string()),
        Some(Step::SetVoters(_)) if mutant!(VotersNotReconciled) => Err("the voters stay as they are".into()),
        Some(Step::SetVoters(voters)) => replica.set_voters(&applied.group, &voters).await,
        Some(Step::RemoveLearner(node)) => replica.remove_learner(&applied.group, &node).await,
    }
}

/// What administrators ask of a cloud's leader. Each call fails on a follower.
impl Federation {
    pub async fn membership(&self) -> Result<Membership, ChangeError> {
        let (applied, now) = self.situation().await?;
        let status = |listed: &ListedNode| {
            let role = match &listed.node {
                node if node == self.members().node() => MemberRole::Leader,
                node if applied.group.voters.contains(node) => MemberRole::Follower,
                _ => MemberRole::Learner,
            };
            MemberStatus::new(listed.clone(), role, now.health[&listed.node])
        };
        let changing = now.is_reconciling || applied.next_step().is_some();
        Ok(Membership::new(now.list.cloud.clone(), now.list.members().map(status).collect(), changing))
    }

    pub async fn plan_members(&self, change: &MemberChange) -> Result<MemberPlan, ChangeError> {
        let (_, now) = self.situation().await?;
        plan(&now, change).map_err(ChangeError::Refused)
    }

    /// Stores a step if it is the one that the plan has now. The leader then completes it without the caller.
    pub async fn request_members(&self, step: SignedMemberStep) -> Result<(), ChangeError> {
        let (shared, SignedMemberStep { change, list, signers, .. }) = (&self.shared, step);
        let roots = &self.members().roots();
        list.check_under(roots).map_err(ChangeError::Refused)?;
        if let Some(set) = &signers {
            set.check_under(roots).map_err(|error| ChangeError::Refused(error.to_string()))?;
        }
        let _changing = self.members().lock_changes().await;
        let plan = self.plan_members(&change).await?;
        let current = shared.replica.read(|view| Ok(view.state.signer_set()))?.ok_or(ChangeError::Outdated)?;
        let is_next_set = |set: &SignerSet| {
            (&set.cloud, set.epoch, set.serial) == (&current.cloud, current.epoch, current.serial + 1)
                && set.nodes().eq(&plan.voters_after)
        };
        let has_its_signers = match plan.step {
            MemberStep::SignListAndSigners => signers.as_ref().is_some_and(is_next_set),
            _ => signers.is_none(),
        };
        // The client takes addresses from its own cluster.toml. This node's may have other routes, which override the list's.
        let compared = |mut list: MemberList| {
            for it in list.nodes.iter_mut().filter(|it| change.add.as_ref().is_none_or(|new| new.node != it.node)) {
                if self.members().is_configured(&it.node) {
                    (it.peer_addr, it.client_addr) = Default::default();
                }
            }
            list.bytes(&shared.fed)
        };
        if !has_its_signers || plan.list.map(compared) != Some(compared(list.clone())) {
            return Err(ChangeError::Outdated);
        }
        let request = members::Command::Request(Change::new(list, signers.clone()));
        shared
            .replica
            .propose(None, Command::Members(request.into()))
            .await?
            .reply
            .map_err(|_| ChangeError::Outdated)?;
        // Here, so that the caller's next plan does not offer this step again. After a failure, `run` keeps trying.
        if let Some(set) = signers {
            self.commit_signers(set).await.map_err(|_| ProposeError::OutcomeUnknown)?;
        }
        Ok(())
    }

    async fn situation(&self) -> Result<(Applied, Situation), ChangeError> {
        let (replica, members) = (&self.shared.replica, self.members());
        replica.linearize().await?;
        let not_open =
            || ChangeError::Refused(format!("cloud {} is starting or recovering; retry later", self.shared.me));
        let applied = Applied::read(replica)?.ok_or_else(not_open)?;
        let list = members.own_list().unwrap_or_else(|| founding_list(members, &applied));
        let is_unused = |ready: &MemberList| ready.version() > list.version();
        let is_reconciling = applied.ready_list().is_some_and(is_unused)
            || applied.next_step().is_some_and(|step| !matches!(step, Step::CommitSigners(_)));
        let probes = list.members().map(async |it| (it.node.clone(), replica.health_of(&it.node).await));
        let health = join_all(probes.collect::<Vec<_>>()).await.into_iter().collect();
        let now = Situation {
            next_serial: applied.change.as_ref().map_or(0, |it| it.list.serial).max(list.serial) + 1,
            voters: applied.wanted_voters(),
            health,
            is_reconciling,
            clouds: self.shared.directory.genesis.clouds().cloned().collect(),
            elsewhere: members
                .all()
                .into_iter()
                .filter(|it| members.cloud_of(&it.node).as_ref() != Some(&list.cloud))
                .collect(),
            list,
        };
        Ok((applied, now))
    }
}

/// The nodes that the Raft group began with, in the order of their ids.
fn founding_list(members: &Members, applied: &Applied) -> MemberList {
    // The first change may be removing some of them from the group.
    if let Some(Change { list, .. }) = &applied.change {
        let founders = list.nodes.iter().filter(|it| it.removed || applied.group.ids.contains_key(&it.node));
        let nodes = founders.map(|it| ListedNode::new(it.node.clone(), &it.peer_addr, &it.client_addr)).collect();
        return MemberList::unsigned(list.cloud.clone(), list.epoch, 0, nodes);
    }
    let mut ids: Vec<_> = applied.group.ids.iter().collect();
    ids.sort_by_key(|(_, id)| **id);
    let entries = ids.into_iter().filter_map(|(node, _)| members.entry(node));
    let nodes = entries.map(|entry| ListedNode::new(entry.node, entry.peer_addr, entry.client_addr)).collect();
    MemberList::unsigned(applied.signers.cloud.clone(), applied.signers.epoch, 0, nodes)
}
