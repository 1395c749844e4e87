//! The lease and agent API calls. Each call addresses one cloud, because each cloud votes independently.

use crate::base::clock;
use crate::connection::client::Patience;
use crate::connection::error::Error;
use crate::connection::http::{Answer, Call};
use crate::connection::one_cloud::{OneCloud, Reply};
use reqwest::Method;
use serde::Deserialize;
use std::time::Duration;
pub use tercet_api::agents::Agent as AgentView;
use tercet_api::agents::{Agents, Leader, Leaders, ListedLeader};
use tercet_api::leases::{
    ClaimRequest, GrantRequest, LeaseAnswer, LeaseHistory, LeaseRequest, Leases, ReleaseRequest, VoteAnswer,
};
pub use tercet_api::leases::{Lease as LeaseView, LeaseVote as VoteView};
use tercet_core::agents::{AgentSecret, Candidate, Report};
use tercet_core::certificate::TrustBundle;
use tercet_core::ids::{FedId, Hash, HolderId, LeaseId, TenantId};
use tercet_core::leases::{Asked, Change, Claim, Grant, Release, SignedClaim, SignedVote, Spec};

/// A call is resent if it has no answer after an eighth of its timeout. Time is short: renewal starts after a third of
/// the lease's duration, and the holder's workload is stopped after three quarters.
const RESEND_DIVISOR: u32 = 8;

/// A role's holder and candidates, as one cloud knows them. This is separate from [`Leader`], whose extra fields would
/// break programs that destructure this type.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LeaderView {
    /// The candidate that has this cloud's unexpired vote. Only a grant proves that it holds the role.
    pub leader: Option<HolderId>,
    /// The fencing token of `leader`.
    pub fencing_token: Option<u64>,
    /// Whether failover is suspended, so that no new holder gets a vote.
    pub frozen: bool,
    /// The candidate that gets the first chance when the role is free.
    pub preferred_holder: Option<HolderId>,
    /// The candidate that would be elected if the role were free now.
    pub elected: Option<HolderId>,
    /// The candidates, highest-ranked first.
    pub candidates: Vec<Candidate>,
}

impl From<Leader> for LeaderView {
    fn from(leader: Leader) -> Self {
        let Leader { leader, fencing_token, frozen, preferred_holder, elected, candidates, .. } = leader;
        Self { leader, fencing_token, frozen, preferred_holder, elected, candidates }
    }
}

fn call(method: Method, tenant: &TenantId, more: &[&str]) -> Call {
    Call::new(method, &[&["v1", "tenants", tenant.as_str(), "roles"], more].concat())
}

impl OneCloud {
    /// Creates the lease on one cloud, or changes its preferred holder and frozen flag. The history records `asked`,
    /// with the time at which the cloud received the request.
    pub async fn put_lease(&self, spec: &Spec, asked: &Asked) -> Reply<LeaseView> {
        let call = call(Method::PUT, &spec.tenant, &[spec.lease.as_str()]);
        let call = call.json(&LeaseRequest::new(spec, asked)).once();
        Ok(self.json(&call).await?.map(|answer: LeaseAnswer| answer.lease))
    }

    /// A tenant's leases on one cloud.
    pub async fn leases(&self, tenant: &TenantId) -> Reply<Vec<LeaseView>> {
        Ok(self.json_list(&call(Method::GET, tenant, &[])).await?.map(|answer: Leases| answer.leases))
    }

    /// Reads a lease from one cloud's Raft leader, including the time until `candidate` may claim it. The result names this role and
    /// the cloud that answered.
    pub async fn lease(
        &self,
        tenant: &TenantId,
        lease: &LeaseId,
        candidate: Option<&HolderId>,
        patience: Patience,
    ) -> Reply<LeaseView> {
        let call = call(Method::GET, tenant, &[lease.as_str()]).query_if("candidate", candidate);
        self.read_lease(call, tenant, lease, patience).await
    }

    /// Like [`OneCloud::lease`], but the lease is also free if the claim's session may move to a new fencing token.
    pub(super) async fn lease_for(&self, claim: &Claim, patience: Patience) -> Reply<LeaseView> {
        let call = call(Method::GET, &claim.tenant, &[claim.lease.as_str()]);
        let call = call.query("candidate", &claim.holder).query("session", claim.session);
        self.read_lease(call, &claim.tenant, &claim.lease, patience).await
    }

    async fn read_lease(&self, call: Call, tenant: &TenantId, lease: &LeaseId, patience: Patience) -> Reply<LeaseView> {
        let answer = self.send_soon(call, patience).await?;
        let cloud = answer.cloud().clone();
        Ok(answer.try_map(|answer| {
            let view = answer.json::<LeaseAnswer>()?.lease;
            if view.cloud != cloud {
                let why = format!("it answers for cloud {}, but the context lists it under {cloud}", view.cloud);
                return Err(Error::protocol(answer.node, why));
            }
            let is_this_role = (&view.tenant, &view.name) == (tenant, lease);
            if is_this_role { Ok(view) } else { Err(Error::protocol(answer.node, "it is about another role")) }
        })?)
    }

    /// The latest changes of a lease on one cloud, the newest first.
    pub async fn lease_history(&self, tenant: &TenantId, lease: &LeaseId, limit: u64) -> Reply<Vec<Change>> {
        let call = call(Method::GET, tenant, &[lease.as_str(), "history"]).query("limit", limit);
        Ok(self.json_list(&call).await?.map(|answer: LeaseHistory| answer.changes))
    }

    /// Asks one cloud for its vote. The vote is not verified here; `Campaign::hear` does that.
    pub async fn vote_on_lease(&self, signed: &SignedClaim, within: Duration) -> Reply<SignedVote> {
        let claim = &signed.claim;
        let call = call(Method::POST, &claim.tenant, &[claim.lease.as_str(), "votes"]);
        let answer = self.send_soon(call.json(&ClaimRequest::from(signed)), Patience::once(within)).await?;
        Ok(answer.try_map(|answer| answer.json::<VoteAnswer>())?.map(|answer| answer.vote(claim.clone())))
    }

    pub(crate) async fn send_release(&self, release: &Release, is_abandoned: bool, within: Duration) -> Reply<()> {
        let call = call(Method::POST, &release.tenant, &[release.lease.as_str(), "release"]);
        let call = call.query_if("abandoned", is_abandoned.then_some(true)).json(&ReleaseRequest::from(release));
        Ok(self.send_soon(call, Patience::through_outages(Some(within))).await?.map(drop))
    }

    /// Shows a grant to one cloud, so that it learns the current holder.
    pub async fn show_grant(&self, grant: &Grant, within: Duration) -> Reply<()> {
        let claim = &grant.claim;
        let call = call(Method::PUT, &claim.tenant, &[claim.lease.as_str(), "grant"]);
        let call = call.json(&GrantRequest::from(grant));
        Ok(self.send_soon(call, Patience::through_outages(Some(within))).await?.map(drop))
    }

    /// Sends a call, and resends it early if no answer comes. Otherwise a holder could lose its lease while it waits on
    /// a connection that a NAT has dropped.
    async fn send_soon(&self, call: Call, patience: Patience) -> Reply<Answer> {
        let call = bounded(call, patience);
        let silence = patience.total.map_or(call.attempt_timeout, |total| total / RESEND_DIVISOR);
        self.with_patience(patience).send_hedged(&call, silence).await
    }

    /// A lease's holder and candidates, as one cloud knows them.
    pub async fn leader(&self, tenant: &TenantId, lease: &LeaseId) -> Reply<LeaderView> {
        let call = Call::get(&["federation", "leader"]).query("tenant", tenant).query("lease", lease);
        Ok(self.json::<Leader>(&bounded(call, self.client().patience())).await?.map(LeaderView::from))
    }

    /// The holder and the candidates of every role that the token may see, as one cloud knows them.
    pub async fn leaders(&self) -> Reply<Vec<ListedLeader>> {
        self.list_all(&Call::get(&["federation", "leader"]), |page: Leaders| (page.leaders, page.next)).await
    }

    /// Whether a cloud has this secret for the agent. Clouds never reveal secrets, so this sends a deliberately old
    /// report: the cloud refuses it as a replay only if its MAC is correct.
    pub async fn is_key_of(
        &self,
        tenant: &TenantId,
        agent: &HolderId,
        fed: &FedId,
        secret: &AgentSecret,
    ) -> Reply<bool> {
        let (tenant, agent, standing, mac) = (tenant.clone(), agent.clone(), Vec::new(), Hash([0; 32]));
        let sent_at = clock::now();
        let report = Report { tenant, agent, boot: 0, sequence: 0, sent_at, standing, mac }.sign(fed, secret);
        let call = Call::new(Method::POST, &["federation", "consensus"]).json(&report);
        self.parsed(&call, |_| Ok(true)).await.or_else(|error| {
            error.recover(|problem| match problem.code.as_str() {
                "replayed_report" => Some(true),
                "bad_signature" => Some(false),
                _ => None,
            })
        })
    }

    /// A tenant's agents as one cloud knows them.
    pub async fn agents(&self, tenant: &TenantId) -> Reply<Vec<AgentView>> {
        let answer = self.json_list(&Call::get(&["v1", "tenants", tenant.as_str(), "agents"])).await?;
        Ok(answer.map(|Agents { agents, .. }| agents))
    }

    /// Fetches the current trust bundle. The caller must check that it belongs to the federation that the caller
    /// trusts.
    pub async fn trust(&self) -> Reply<TrustBundle> {
        self.json(&Call::get(&["v1", "trust"])).await
    }
}

/// Limits each attempt to half of the total timeout, so that another node of the same cloud can still be tried.
fn bounded(call: Call, patience: Patience) -> Call {
    let most = call.attempt_timeout;
    call.attempt_timeout(patience.total.map_or(most, |total| most.min(total / 2)))
}
