//! Checks a requested membership change, and finds its next step. It is a pure function of the current state, so a dry run gives the verdict
//! of the real run, and an interrupted command resumes when it is repeated.

use super::joined;
use crate::config::{Address, NodeEntry};
use std::collections::{BTreeMap, BTreeSet};
use tercet_api::members::{MemberChange, MemberHealth, MemberPlan, MemberStep};
use tercet_core::epochs::MAX_NODES_PER_CLOUD;
use tercet_core::ids::{CloudId, NodeId};
use tercet_core::members::{ListedNode, MemberList, owner_of_name};

/// A cloud's membership, as its leader sees it.
pub struct Situation {
    /// The list in use. Before the first change, it is an unsigned list of the Raft group.
    pub list: MemberList,
    pub next_serial: u32,
    /// The nodes of the committed signer set.
    pub voters: BTreeSet<NodeId>,
    pub health: BTreeMap<NodeId, MemberHealth>,
    /// Whether the Raft group has yet to follow a committed list or signer set.
    pub is_reconciling: bool,
    pub clouds: Vec<CloudId>,
    /// The members of the other clouds.
    pub elsewhere: Vec<NodeEntry>,
}

/// The plan, or the reason why the change is refused.
pub fn plan(now: &Situation, change: &MemberChange) -> Result<MemberPlan, String> {
    let add = change.add.as_ref().map(|new| now.check_new(new, &change.remove)).transpose()?;
    now.check_removals(change)?;
    let staying: BTreeSet<_> = now.voters.iter().filter(|node| !change.remove.contains(node)).cloned().collect();
    let after = change.voters_after(&now.voters);
    let plan = MemberPlan::new(now.voters.iter().cloned().collect(), after.iter().cloned().collect());
    if now.is_reconciling {
        return Ok(plan.with_step(
            MemberStep::Wait,
            "waiting for the Raft group to adopt the new members".into(),
            None,
        ));
    }
    if after != now.voters {
        now.check_quorum(&staying, &after)?;
    }
    let (step, nodes) = MemberChange::new(add, change.remove.clone()).next_step(&now.list, &now.voters);
    let detail = match step {
        MemberStep::Done => return Ok(plan),
        MemberStep::SignList if after == now.voters => {
            format!("removing the learner {}", joined(change.remove.iter().filter(|node| now.list.is_member(node))))
        }
        MemberStep::SignList => format!("adding {} as a learner", joined(after.difference(&now.voters))),
        _ => match after.iter().find_map(|node| now.wait_for(node)) {
            Some(detail) => return Ok(plan.with_step(MemberStep::Wait, detail, None)),
            None => format!("making {} the voters, with new signing keys", joined(&after)),
        },
    };
    let list = MemberList::unsigned(now.list.cloud.clone(), now.list.epoch, now.next_serial, nodes);
    list.check_form()?;
    Ok(plan.with_step(step, detail, Some(list)))
}

impl Situation {
    /// Returns the new node with its addresses in their usual spelling.
    fn check_new(&self, new: &ListedNode, leaving: &[NodeId]) -> Result<ListedNode, String> {
        let (node, cloud) = (&new.node, &self.list.cloud);
        let wanted = ListedNode::new(node.clone(), parse(&new.peer_addr)?, parse(&new.client_addr)?);
        if self.list.is_removed(node) {
            return Err(format!("{node} was removed, and a name is never used again; join with a new name"));
        }
        if let Some(voter) = self.list.get(node).filter(|_| self.voters.contains(node)) {
            if *voter != wanted {
                return Err(format!("{node} is already a member, at {} and {}", voter.peer_addr, voter.client_addr));
            }
            return Ok(wanted);
        }
        if owner_of_name(node, &self.clouds) != Some(cloud) || self.elsewhere.iter().any(|it| it.node == *node) {
            return Err(format!(
                "a new node of {cloud} needs an unused name that begins with \"{cloud}-\", not {node}"
            ));
        }
        if let Some(learner) = self.list.members().find(|it| it.node != *node && !self.voters.contains(&it.node)) {
            let learner = &learner.node;
            return Err(format!("{learner} is still a learner; repeat the command that added it, or remove it first"));
        }
        if wanted.peer_addr == wanted.client_addr {
            return Err(format!("{node} needs different ports for its peer address and its client address"));
        }
        // A dead node's replacement may take over its machine.
        let is_vacated = |node: &NodeId| leaving.contains(node) && self.health_of(node) != MemberHealth::Healthy;
        let here = self.list.members().filter(|it| it.node != *node && !is_vacated(&it.node)).cloned();
        let elsewhere =
            self.elsewhere.iter().map(|it| ListedNode::new(it.node.clone(), &it.peer_addr, &it.client_addr));
        for other in here.chain(elsewhere) {
            let is_wanted = |address: &&String| **address == wanted.peer_addr || **address == wanted.client_addr;
            if let Some(address) = [&other.peer_addr, &other.client_addr].into_iter().find(is_wanted) {
                return Err(format!("{address} is an address of {}; give {node} its own", other.node));
            }
        }
        Ok(wanted)
    }

    fn check_removals(&self, change: &MemberChange) -> Result<(), String> {
        if let Some(unknown) = change.remove.iter().find(|node| self.list.get(node).is_none()) {
            let members = joined(self.list.members().map(|it| &it.node));
            return Err(format!("{unknown} is not a member of {}; its members are {members}", self.list.cloud));
        }
        match &change.add {
            Some(new) if change.remove.contains(&new.node) => {
                Err(format!("{} cannot replace itself; join with a new name", new.node))
            }
            None if change.remove.is_empty() => Err("name a node to add or to remove".into()),
            _ => Ok(()),
        }
    }

    /// A new node counts as reachable here, because the change waits until it has caught up.
    fn check_quorum(&self, staying: &BTreeSet<NodeId>, after: &BTreeSet<NodeId>) -> Result<(), String> {
        let (cloud, count) = (&self.list.cloud, after.len());
        if count == 0 {
            return Err(format!("{cloud} would have no nodes left; use `tercet member replace` instead"));
        }
        if count > MAX_NODES_PER_CLOUD {
            return Err(format!("a cloud has at most {MAX_NODES_PER_CLOUD} nodes; remove or replace one instead"));
        }
        let down: Vec<_> = staying.iter().filter(|node| self.health_of(node) == MemberHealth::Unreachable).collect();
        let (up, needed, names) = (count - down.len(), count / 2 + 1, joined(down.iter().copied()));
        let advice = format!("start {names}, or remove or replace {names} first");
        if up < needed {
            return Err(format!(
                "{cloud} would lose its quorum: it would need {needed} of {count} nodes, and could reach {up}; {advice}"
            ));
        }
        if !down.is_empty() {
            return Err(format!("every node that stays must generate a new signing key, so all must be up; {advice}"));
        }
        Ok(())
    }

    fn wait_for(&self, node: &NodeId) -> Option<String> {
        match self.health_of(node) {
            MemberHealth::Healthy => None,
            MemberHealth::CatchingUp => Some(format!("waiting for {node} to catch up")),
            _ => {
                let address = self.list.get(node).map_or("", |it| &it.peer_addr);
                Some(format!("waiting for {node} to answer at {address}"))
            }
        }
    }

    fn health_of(&self, node: &NodeId) -> MemberHealth {
        self.health.get(node).copied().unwrap_or(MemberHealth::Unreachable)
    }
}

fn parse(text: &str) -> Result<Address, String> {
    let address = text.parse::<Address>().map_err(|error| error.to_string())?;
    if !address.is_connectable() {
        return Err(format!("{address} is not an address that others can connect to"));
    }
    Ok(address)
}
