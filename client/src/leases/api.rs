//! The lease and agent API calls. Each call addresses one cloud, because each cloud votes independently.

use crate::client::{Client, Patience, Route};
use crate::clock;
use crate::error::Error;
use crate::http::{Answer, Call};
use reqwest::Method;
use serde::Deserialize;
use std::time::Duration;
pub use tercet_api::agents::Agent as AgentView;
use tercet_api::agents::{AgentRequest, Agents, Leader, Leaders, ListedLeader};
use tercet_api::leases::{
    ClaimRequest, GrantRequest, LeaseAnswer, LeaseHistory, LeaseRequest, Leases, ReleaseRequest, VoteAnswer,
};
pub use tercet_api::leases::{Lease as LeaseView, LeaseVote as VoteView};
use tercet_core::agents::{Agent, AgentSecret, Candidate, Report, Standing};
use tercet_core::certificate::TrustBundle;
use tercet_core::ids::{CloudId, FedId, Hash, HolderId, LeaseId, TenantId};
use tercet_core::leases::{Asked, Change, Grant, Release, SignedClaim, SignedVote, Spec};

/// After such a part of its time a call is sent once more. Renewals begin when a third of a lease is over, and what runs
/// under it is ended when three quarters are.
const SILENT: u32 = 8;

/// Who holds a lease, and who stands for it, as one cloud knows it. Not [`Leader`] itself: that has more fields, and programs
/// that take this one apart would have to name them.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LeaderView {
    pub leader: Option<HolderId>,
    pub fencing_token: Option<u64>,
    pub frozen: bool,
    pub preferred_holder: Option<HolderId>,
    pub elected: Option<HolderId>,
    /// The best one first.
    pub candidates: Vec<Candidate>,
}

impl From<Leader> for LeaderView {
    fn from(leader: Leader) -> Self {
        let Leader { leader, fencing_token, frozen, preferred_holder, elected, candidates, .. } = leader;
        Self { leader, fencing_token, frozen, preferred_holder, elected, candidates }
    }
}

fn call(method: Method, tenant: &TenantId, more: &[&str]) -> Call {
    Call::new(method, &[&["v1", "tenants", tenant.as_str(), "leases"], more].concat())
}

impl Client {
    /// Creates the lease on one cloud, or changes who is preferred and whether it is frozen. The history shows `asked`,
    /// with the time at which the cloud took it.
    pub async fn put_lease(&self, cloud: &CloudId, spec: &Spec, asked: &Asked) -> Result<LeaseView, Error> {
        let call = call(Method::PUT, &spec.tenant, &[spec.lease.as_str()]);
        let call = call.json(&LeaseRequest::new(spec, asked)).once();
        Ok(self.send(&Route::Only(cloud.clone()), &call).await?.json::<LeaseAnswer>()?.lease)
    }

    /// A tenant's leases on one cloud.
    pub async fn leases(&self, cloud: &CloudId, tenant: &TenantId) -> Result<Vec<LeaseView>, Error> {
        let answer = self.send(&Route::Only(cloud.clone()), &call(Method::GET, tenant, &[])).await?;
        Ok(answer.json::<Leases>()?.leases)
    }

    /// One lease on one cloud, as its leader knows it, and when `candidate` may have it.
    pub async fn lease(
        &self,
        cloud: &CloudId,
        tenant: &TenantId,
        lease: &LeaseId,
        candidate: Option<&HolderId>,
        patience: Patience,
    ) -> Result<LeaseView, Error> {
        let mut call = call(Method::GET, tenant, &[lease.as_str()]);
        if let Some(candidate) = candidate {
            call = call.query("candidate", candidate);
        }
        let answer = self.send_soon(cloud, call, patience).await?;
        let view = answer.json::<LeaseAnswer>()?.lease;
        if view.cloud != *cloud {
            let why = format!("it answers for cloud {}, but the context lists it under {cloud}", view.cloud);
            return Err(Error::Protocol { node: answer.node, why });
        }
        Ok(view)
    }

    /// The latest changes of a lease on one cloud, the newest first.
    pub async fn lease_history(
        &self,
        route: &Route,
        tenant: &TenantId,
        lease: &LeaseId,
        limit: u64,
    ) -> Result<Vec<Change>, Error> {
        let call = call(Method::GET, tenant, &[lease.as_str(), "history"]).query("limit", limit);
        Ok(self.send(route, &call).await?.json::<LeaseHistory>()?.changes)
    }

    /// Asks one cloud for its vote. Whether it verifies is for the campaign to say.
    pub async fn vote_on_lease(
        &self,
        cloud: &CloudId,
        signed: &SignedClaim,
        within: Duration,
    ) -> Result<SignedVote, Error> {
        let claim = &signed.claim;
        let call = call(Method::POST, &claim.tenant, &[claim.lease.as_str(), "votes"]);
        let call = call.json(&ClaimRequest::from(signed));
        let answer = self.send_soon(cloud, call, Patience::once(within)).await?;
        Ok(answer.json::<VoteAnswer>()?.vote(claim.clone()))
    }

    /// Gives the lease back at one cloud.
    pub async fn release_lease(&self, cloud: &CloudId, release: &Release, within: Duration) -> Result<(), Error> {
        self.send_release(cloud, release, false, within).await
    }

    pub(super) async fn send_release(
        &self,
        cloud: &CloudId,
        release: &Release,
        is_abandoned: bool,
        within: Duration,
    ) -> Result<(), Error> {
        let mut call = call(Method::POST, &release.tenant, &[release.lease.as_str(), "release"]);
        call.query.extend(is_abandoned.then(|| ("abandoned", true.to_string())));
        let call = call.json(&ReleaseRequest::from(release));
        self.send_soon(cloud, call, Patience::through_outages(Some(within))).await.map(drop)
    }

    /// Shows one cloud who holds the lease.
    pub async fn show_grant(&self, cloud: &CloudId, grant: &Grant, within: Duration) -> Result<(), Error> {
        let claim = &grant.claim;
        let call = call(Method::PUT, &claim.tenant, &[claim.lease.as_str(), "grant"]);
        let call = call.json(&GrantRequest::from(grant));
        self.send_soon(cloud, call, Patience::through_outages(Some(within))).await.map(drop)
    }

    /// A lease is lost while a holder waits for an answer over a connection that a NAT has forgotten.
    async fn send_soon(&self, cloud: &CloudId, call: Call, patience: Patience) -> Result<Answer, Error> {
        let (route, call) = (Route::Only(cloud.clone()), bounded(call, patience));
        let silence = patience.total.map_or(call.attempt_timeout, |total| total / SILENT);
        self.send_in_time(&route, &call, patience, silence).await
    }

    /// Who stands for a lease, as the first cloud that answers knows it.
    pub async fn leader(&self, tenant: &TenantId, lease: &LeaseId) -> Result<LeaderView, Error> {
        self.leader_within(tenant, lease, self.patience()).await
    }

    /// The holder and the candidates of every lease that the token may see, as one cloud knows them.
    pub async fn leaders(&self, route: &Route) -> Result<Vec<ListedLeader>, Error> {
        self.pages_at(route, &["federation", "leader"], |page: Leaders| (page.leaders, page.next)).await
    }

    pub async fn leader_within(
        &self,
        tenant: &TenantId,
        lease: &LeaseId,
        patience: Patience,
    ) -> Result<LeaderView, Error> {
        self.leader_at(&Route::Any, tenant, lease, patience).await
    }

    pub(crate) async fn leader_at(
        &self,
        route: &Route,
        tenant: &TenantId,
        lease: &LeaseId,
        patience: Patience,
    ) -> Result<LeaderView, Error> {
        let call = Call::get(&["federation", "leader"]).query("tenant", tenant).query("lease", lease);
        let answer = self.send_for(route, &bounded(call, patience), patience).await?;
        Ok(answer.json::<Leader>()?.into())
    }

    /// Registers an agent on one cloud, or changes it.
    pub async fn put_agent(&self, cloud: &CloudId, agent: &Agent) -> Result<(), Error> {
        let path = ["v1", "tenants", agent.tenant.as_str(), "agents", agent.agent.as_str()];
        let call = Call::new(Method::PUT, &path).json(&AgentRequest::from(agent)).once();
        self.send(&Route::Only(cloud.clone()), &call).await.map(drop)
    }

    /// Whether a cloud knows an agent by this secret, which no cloud shows: a report that is older than all others is refused as that only
    /// if its signature is right.
    pub async fn is_key_of(
        &self,
        cloud: &CloudId,
        tenant: &TenantId,
        agent: &HolderId,
        fed: &FedId,
        secret: &AgentSecret,
    ) -> Result<bool, Error> {
        let (tenant, agent, standing, mac) = (tenant.clone(), agent.clone(), Vec::new(), Hash([0; 32]));
        let sent_at = clock::now();
        let report = Report { tenant, agent, boot: 0, sequence: 0, sent_at, standing, mac }.sign(fed, secret);
        let call = Call::new(Method::POST, &["federation", "consensus"]).json(&report);
        match self.send(&Route::Only(cloud.clone()), &call).await {
            Err(error) if error.code() == Some("replayed_report") => Ok(true),
            Err(error) if error.code() == Some("bad_signature") => Ok(false),
            answer => answer.map(|_| true),
        }
    }

    /// A tenant's agents as one cloud knows them.
    pub async fn agents(&self, route: &Route, tenant: &TenantId) -> Result<Vec<AgentView>, Error> {
        let answer = self.send(route, &Call::get(&["v1", "tenants", tenant.as_str(), "agents"])).await?;
        let mut agents = answer.json::<Agents>()?.agents;
        for agent in &mut agents {
            // An older node shows them as they were sent.
            agent.unready.append(&mut Standing::take_reasons(&mut agent.standing));
        }
        Ok(agents)
    }

    /// The federation's public keys as the clouds know them now. Whoever uses them has to check that they are of the
    /// federation that it trusts.
    pub async fn trust(&self) -> Result<TrustBundle, Error> {
        self.send(&Route::Any, &Call::get(&["v1", "trust"])).await?.json()
    }
}

/// One node may take half of the time, so that another one of its cloud can still be asked.
fn bounded(call: Call, patience: Patience) -> Call {
    let most = call.attempt_timeout;
    call.attempt_timeout(patience.total.map_or(most, |total| most.min(total / 2)))
}
