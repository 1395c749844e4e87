//! A cloud's membership. A change is a series of steps: [`Client::plan_members`] names the next one, and [`Client::take_member_step`] signs it.

use crate::connection::client::{Client, Route};
use crate::connection::error::Error;
use crate::connection::http::Call;
use reqwest::Method;
use std::collections::BTreeSet;
use std::time::Duration;
use tercet_api::members::{CloudLeader, MemberChange, MemberPlan, MemberStep, Membership, SignedMemberStep};
use tercet_core::ids::{CloudId, FedId, NodeId};
use tercet_core::members::MemberList;
use tercet_core::signature::SigningKey;

/// How long a leader may take for a step, which includes two rounds over its members.
const STEP_TIMEOUT: Duration = Duration::from_secs(30);

impl Client {
    /// A cloud's nodes, as its leader sees them. Only for administrators, like the other calls here.
    pub async fn membership(&self, cloud: &CloudId) -> Result<Membership, Error> {
        self.send(&Route::Only(cloud.clone()), &Call::get(&["v1", "members"])).await?.json()
    }

    /// Checks a change and returns its next step, without changing anything.
    pub async fn plan_members(&self, cloud: &CloudId, change: &MemberChange) -> Result<MemberPlan, Error> {
        let call = Call::new(Method::POST, &["v1", "members", "plan"]).json(change);
        let answer = self.send(&Route::Only(cloud.clone()), &call).await?;
        let plan: MemberPlan = answer.json()?;
        if plan.list.as_ref().is_some_and(|list| !is_requested(cloud, change, &plan, list)) {
            return Err(Error::protocol(answer.node, "its plan differs from the requested change"));
        }
        Ok(plan)
    }

    /// Signs the plan's step with the cloud's root key and sends it. It does nothing for a step that needs no signature. After the error
    /// `change_conflict`, plan again.
    pub async fn take_member_step(
        &self,
        change: &MemberChange,
        plan: &MemberPlan,
        fed: &FedId,
        root_key: &SigningKey,
    ) -> Result<(), Error> {
        let Some(list) = plan.list.clone() else { return Ok(()) };
        let route = Route::Only(list.cloud.clone());
        let signers = match plan.step {
            MemberStep::SignListAndSigners => Some(self.prepare_signers(&route, Some(&plan.voters_after)).await?),
            _ => None,
        };
        if signers.as_ref().is_some_and(|set| set.cloud != list.cloud || !set.nodes().eq(&plan.voters_after)) {
            return Err(Error::protocol(&list.cloud, "its signer set differs from the plan"));
        }
        let signers = signers.map(|set| set.signed_by(fed, root_key));
        let step = SignedMemberStep::new(change.clone(), list.signed_by(fed, root_key), signers);
        let call = Call::new(Method::PUT, &["v1", "members"]).json(&step).attempt_timeout(STEP_TIMEOUT);
        self.send(&route, &call).await.map(drop)
    }

    /// Transfers a cloud's Raft leadership to this node, or to any healthy follower, and returns the new leader.
    pub async fn transfer_leader(&self, cloud: &CloudId, to: Option<&NodeId>) -> Result<NodeId, Error> {
        let call = Call::new(Method::POST, &["v1", "members", "leader"]).json(&CloudLeader::new(to.cloned()));
        let answer = self.send(&Route::Only(cloud.clone()), &call).await?;
        let leader = answer.json::<CloudLeader>()?.node;
        leader.ok_or_else(|| Error::protocol(answer.node, "it named no leader"))
    }
}

/// Whether the node's plan and member list match the requested change. The root key signs the list (PROTOCOL.md,
/// "Member lists"), so without this check a faulty node could have a different set of voters signed.
fn is_requested(cloud: &CloudId, change: &MemberChange, plan: &MemberPlan, list: &MemberList) -> bool {
    let staying = plan.voters_now.iter().filter(|node| !change.remove.contains(node));
    let after: BTreeSet<_> = staying.chain(change.add.as_ref().map(|new| &new.node)).collect();
    list.cloud == *cloud
        && plan.voters_after.iter().eq(after.iter().copied())
        && after.iter().all(|node| list.is_member(node))
}
