//! A cloud's membership. A change is a series of steps: [`Client::next_member_step`] builds the next one, and
//! [`OneCloud::sign_member_step`] signs it.

use crate::connection::client::Client;
use crate::connection::error::Error;
use crate::connection::http::Call;
use crate::connection::one_cloud::{OneCloud, Reply};
use reqwest::Method;
use std::collections::BTreeSet;
use std::time::Duration;
use tercet_api::members::{
    CloudLeader, Configured, MemberChange, MemberLists, MemberPlan, MemberStep, Membership, SignedMemberStep,
};
use tercet_api::unverified::Unverified;
use tercet_core::certificate::TrustBundle;
use tercet_core::epochs::{Opening, SignerSet};
use tercet_core::ids::{CloudId, FedId, NodeId};
use tercet_core::members::{ListedNode, MemberList};
use tercet_core::signature::SigningKey;

/// How long a leader may take for a step, which includes two rounds over its members.
const STEP_TIMEOUT: Duration = Duration::from_secs(30);
/// How often a plan is fetched if it does not fit the signed state, which may come from a follower that lags, and the pause in between.
const PLAN_ATTEMPTS: u32 = 8;
const PLAN_PAUSE: Duration = Duration::from_millis(250);
/// How far a list's serial may be ahead of the list in use. A step that was stored and never completed has used up its serial.
const MAX_SERIAL_STEP: u32 = 10;

/// The next step of a membership change, as this client has built it from the change and from what the cloud's root key has signed.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct NextStep {
    /// The step, with its unsigned list. Its `detail` is the cloud's text, escaped and named.
    pub plan: MemberPlan,
    /// The signer set in force.
    pub signers: SignerSet,
}

#[doc(hidden)]
impl OneCloud {
    /// A cloud's nodes, as its leader sees them. Only for administrators, like the other calls here.
    pub async fn membership(&self) -> Reply<Membership> {
        self.json(&Call::get(&["v1", "members"])).await
    }

    /// Asks the cloud to check a change and to name its next step, without changing anything.
    pub async fn plan_members(&self, change: &MemberChange) -> Reply<MemberPlan> {
        self.json(&Call::new(Method::POST, &["v1", "members", "plan"]).json(change)).await
    }

    /// Transfers a cloud's Raft leadership to this node, or to any healthy follower, and returns the new leader.
    pub async fn transfer_leader(&self, to: Option<&NodeId>) -> Reply<NodeId> {
        let call = Call::new(Method::POST, &["v1", "members", "leader"]).json(&CloudLeader::new(to.cloned()));
        self.parsed(&call, |answer| {
            let leader = answer.json::<CloudLeader>()?.node.filter(|leader| to.is_none_or(|to| to == leader));
            leader.ok_or_else(|| Error::protocol(answer.node, "it named no leader, or another one"))
        })
        .await
    }

    /// Signs a step with the cloud's root key and sends it. After the error `change_conflict`, plan again.
    pub async fn sign_member_step(
        &self,
        change: &MemberChange,
        (list, signers): (MemberList, Option<SignerSet>),
        fed: &FedId,
        root_key: &SigningKey,
    ) -> Reply<()> {
        let signed = root_key.checked(|key| {
            let signers = signers.map(|set| set.signed_by(fed, key));
            SignedMemberStep::new(change.clone(), list.signed_by(fed, key), signers)
        });
        let step = signed.map_err(Error::from)?;
        let call = Call::new(Method::PUT, &["v1", "members"]).json(&step).attempt_timeout(STEP_TIMEOUT);
        Ok(self.send(&call).await?.map(drop))
    }
}

#[doc(hidden)]
impl Client {
    /// Builds the next step of a change, without changing anything. The cloud decides only whether to wait or to refuse. For its first
    /// list, it also supplies its nodes' addresses, unless cluster.toml is beside the context.
    pub async fn next_member_step(
        &self,
        cloud: &CloudId,
        change: &MemberChange,
        trust: &TrustBundle,
    ) -> Result<NextStep, Error> {
        let mut attempts = 1..PLAN_ATTEMPTS;
        loop {
            let said = self.only(cloud).plan_members(change).await?;
            let built = self.signers_in_force(cloud, trust).await.and_then(|(signers, epoch)| {
                let (lists, configured) = self.addresses.members_for_signing(cloud);
                let plan = build(said, change, (&signers, &epoch), &lists, &configured);
                Ok(NextStep { plan: plan.map_err(|why| Error::protocol(cloud, why))?, signers })
            });
            match built {
                Err(Error::Protocol { .. }) if attempts.next().is_some() => tokio::time::sleep(PLAN_PAUSE).await,
                built => return built,
            }
        }
    }
}

pub(crate) const DIFFERS: &str = "its plan differs from the requested change";

/// Builds a step from the cloud's signed state, and fails if the cloud has planned another.
fn build(
    said: Unverified<MemberPlan>,
    change: &MemberChange,
    (signers, epoch): (&SignerSet, &Opening),
    lists: &MemberLists,
    configured: &Configured,
) -> Result<MemberPlan, String> {
    let (cloud, detail) = (&signers.cloud, said.as_ref().map(|it| &it.detail).to_string());
    let said = said.believe("a cloud can delay a change of its own nodes; what is signed is built here, and compared");
    let voters = BTreeSet::from_iter(signers.nodes().cloned());
    let plan = MemberPlan::new(Vec::from_iter(voters.clone()), Vec::from_iter(change.voters_after(&voters)));
    if said.step == MemberStep::Wait {
        return Ok(plan.with_step(MemberStep::Wait, detail, None));
    }
    let founder = |(node, _): &(NodeId, _)| {
        let own = configured.iter().find(|(of, it)| of == cloud && it.node == *node).map(|(_, it)| it);
        let known = own.or_else(|| said.list.as_ref()?.get(node));
        let [peer, client] = known.map_or(["", ""], |it| [&it.peer_addr, &it.client_addr]);
        ListedNode::new(node.clone(), peer, client)
    };
    let first = || MemberList::unsigned(cloud.clone(), signers.epoch, 0, epoch.keys.iter().map(founder).collect());
    let signed = lists.of(cloud).filter(|list| list.epoch >= signers.epoch);
    let current = signed.cloned().unwrap_or_else(first);
    let (step, nodes) = change.next_step(&current, &voters);
    let is_readded = change.add.as_ref().is_some_and(|new| current.is_removed(&new.node));
    if step != said.step || current.epoch != signers.epoch || is_readded {
        return Err(DIFFERS.into());
    }
    if step == MemberStep::Done {
        return Ok(plan);
    }
    let theirs = said.list.as_ref().ok_or(DIFFERS)?;
    let list = MemberList::unsigned(cloud.clone(), signers.epoch, theirs.serial, nodes);
    let is_next = (current.serial + 1..=current.serial + MAX_SERIAL_STEP).contains(&list.serial);
    if !is_next || !list.members().map(|it| &it.node).eq(theirs.members().map(|it| &it.node)) {
        return Err(DIFFERS.into());
    }
    list.check_form()?;
    lists.check_claims(&list, configured)?;
    Ok(plan.with_step(step, detail, Some(list)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::connection::addresses::tests::{cloud, root};

    fn listed(name: &str, host: &str) -> ListedNode {
        ListedNode::new(name.parse().unwrap(), format!("{host}:1"), format!("{host}:2"))
    }

    /// The list that is signed to add aws-2, after aws has edited its plan.
    fn built(has_cluster_toml: bool, lie: fn(&mut MemberPlan, &mut MemberList)) -> Result<MemberList, String> {
        let (old, new) = (listed("aws-1", "a"), listed("aws-2", "b"));
        let signers = SignerSet::unsigned(cloud("aws"), 0, 0, vec![(old.node.clone(), root("node").public())]);
        let mut list = MemberList::unsigned(cloud("aws"), 0, 1, vec![old.clone(), new.clone()]);
        let mut plan = MemberPlan::new(Vec::new(), Vec::new()).with_step(MemberStep::SignList, String::new(), None);
        lie(&mut plan, &mut list);
        plan.list = Some(list);
        let mut configured = vec![(cloud("gcp"), listed("gcp-1", "g"))];
        configured.extend(has_cluster_toml.then(|| (cloud("aws"), old)));
        let (said, change) = (Unverified::new(&cloud("aws"), plan), MemberChange::new(Some(new), Vec::new()));
        let plan = build(said, &change, (&signers, &signers.clone().into()), &MemberLists::default(), &configured)?;
        Ok(plan.list.unwrap())
    }

    #[test]
    fn a_root_key_signs_only_the_member_list_that_the_client_built() {
        let honest = built(true, |_, _| ()).unwrap();
        assert_eq!(honest.nodes, [listed("aws-1", "a"), listed("aws-2", "b")]);
        assert_eq!(built(false, |_, _| ()).unwrap(), honest);
        assert_eq!(built(true, |_, list| list.epoch = 59).unwrap(), honest);
        assert_eq!(
            built(true, |_, list| list.nodes = vec![listed("aws-1", "x"), listed("aws-2", "x")]).unwrap(),
            honest
        );
        let lies: [fn(&mut MemberPlan, &mut MemberList); 5] = [
            |_, list| list.nodes.push(listed("gcp-2", "x")),
            |_, list| list.nodes[0].removed = true,
            |_, list| list.nodes[0].client_addr = "G.:2".into(),
            |_, list| list.serial = 1_000,
            |plan, _| plan.step = MemberStep::Done,
        ];
        for (at, lie) in lies.into_iter().enumerate() {
            assert!(built(false, lie).is_err(), "{at}");
        }
    }
}
