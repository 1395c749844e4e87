//! Hands a role to another agent. The successor becomes the preferred holder, the holder releases the role to it, and the earlier
//! preference is restored.

use super::{AgentView, LeaderView, Views};
use crate::connection::client::{Client, Patience};
use crate::connection::error::Error;
use crate::connection::error::OperationError::{self, Failed, Refused, TimedOut};
use crate::connection::one_cloud::{OneCloud, Reply};
use futures::future::join_all;
use std::collections::BTreeSet;
use std::time::Duration;
use tercet_api::services::ServiceDetails;
use tercet_core::ids::{CloudId, HolderId, LeaseId, TenantId};
use tercet_core::leases::{Asked, Scope, Spec};
use tercet_core::quote::Command;
use tokio::time::Instant;

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long a successor may take to reach the highest epoch. Epochs have no common unit, so "far behind" is measured in time.
const CATCH_UP: Duration = Duration::from_secs(5);

/// A planned handover of a role, whose preconditions held when it was planned.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Handover {
    /// The role's settings.
    pub role: Spec,
    /// The holder when the handover was planned, if there was one.
    pub from: Option<HolderId>,
    /// The agent that takes the role over.
    pub to: HolderId,
}

/// How a handover ended.
#[derive(Debug)]
#[non_exhaustive]
pub struct HandoverReport {
    /// The successor's fencing token, and the time until the successor became leader.
    pub result: Result<(u64, Duration), OperationError>,
    /// The preferred holder after the handover. If the role had one and the handover succeeded, this is the successor,
    /// because the former one would take the role back.
    pub preferred: Option<HolderId>,
    /// The clouds that did not receive the handover request.
    pub missed: Vec<(CloudId, Error)>,
    /// The clouds that may still prefer another holder than `preferred`, each with that holder.
    pub not_restored: Vec<(CloudId, HolderId, Error)>,
}

impl Handover {
    /// The default timeout of a handover.
    pub const TIMEOUT: Duration = Duration::from_secs(60);

    /// Checks that `to` is a ready agent and, unless `force` is set, that it has caught up. Nothing is changed.
    pub async fn plan(
        client: &Client,
        tenant: &TenantId,
        name: &LeaseId,
        to: &HolderId,
        force: bool,
    ) -> Result<Self, OperationError> {
        let views = Views::ask(client, tenant, name).await?;
        views.expect_two()?;
        let holder = views.holder(client.clouds().len()).map(|(holder, _)| holder.clone());
        let before = views.changed(|_| {})?;
        if holder.as_ref() == Some(to) {
            return Err(Refused(format!("{to} already holds role {name}; there is nothing to hand over")));
        }
        if before.frozen {
            let thaw = Command::new("tercet role thaw").arg(name).option("--tenant", tenant);
            return Err(Refused(format!("role {name} is frozen, so it cannot change hands; run `{thaw}` first")));
        }
        let from = holder.as_ref();
        let read = |cloud: OneCloud| async move {
            let known = cloud.leader(tenant, name).await?.zip(cloud.agents(tenant).await?);
            Ok(known.map(|(election, agents)| obstacle(&election, &agents, name, from, to)))
        };
        expect_none(client, &format!("whether {to} is ready"), read).await?;
        if !force {
            expect_caught_up(client, tenant, name, to).await?;
        }
        Ok(Self { role: before, from: holder, to: to.clone() })
    }

    /// The role's settings during the handover.
    pub fn wanted(&self) -> Spec {
        Spec { preferred: Some(self.to.clone()), ..self.role.clone() }
    }

    /// Runs the handover until the successor leads, `timeout` passes or `interrupt` completes. Do not drop this future,
    /// because its last step restores the preferred holder.
    pub async fn run(
        &self,
        client: &Client,
        asked: &Asked,
        timeout: Duration,
        interrupt: impl Future<Output = ()>,
    ) -> HandoverReport {
        let (to, begun, mut missed) = (&self.to, Instant::now(), Vec::new());
        let moving = async {
            // The holder acts on the preference of two clouds, so a Byzantine cloud's refusal must not end the handover.
            let is_only_voter = |cloud: &CloudId| matches!(&self.role.scope, Scope::Cloud(only) if only == cloud);
            missed = client.put_lease_at_all(&self.wanted(), asked, |cloud, _| is_only_voter(cloud)).await?;
            Ok::<_, OperationError>((self.wait(client, timeout).await?, begun.elapsed()))
        };
        let result = tokio::select! {
            moved = moving => moved,
            () = interrupt => Err(Failed("interrupted; the handover is cancelled".into())),
        };
        let (now, then) = match &self.role.preferred {
            Some(was) if result.is_ok() && was != to => (was, Some(to)),
            was => (to, was.as_ref()),
        };
        let over = &Asked { why: Some(format!("the handover to {to} is over")), ..asked.clone() };
        let mut restoring = Vec::new();
        for cloud in client.clouds() {
            restoring.push(async move {
                let error = self.prefer_instead(client, &cloud.name, (now, then), over).await.err()?;
                Some((cloud.name.clone(), now.clone(), error))
            });
        }
        let not_restored = join_all(restoring).await.into_iter().flatten().collect();
        HandoverReport { result, preferred: then.cloned(), missed, not_restored }
    }

    /// Returns the successor's fencing token once it leads.
    async fn wait(&self, client: &Client, timeout: Duration) -> Result<u64, OperationError> {
        let Self { role: Spec { tenant, lease: name, scope, .. }, from, to } = self;
        let (begun, mut won, mut voters) = (Instant::now(), false, BTreeSet::new());
        loop {
            let views = Views::ask(client, tenant, name).await?;
            let token = views.holder(client.clouds().len()).and_then(|(holder, token)| (holder == to).then_some(token));
            if let Some(token) = token
                && leads(client, tenant, name, to, token).await?
            {
                return Ok(token);
            }
            // Too few answers do not show that the successor has lost the role, and nor does one voter that denies its vote.
            let (voting, others): (Vec<_>, Vec<_>) =
                views.views.iter().partition(|it| it.holder_identity.as_ref() == Some(to));
            voters.extend(voting.into_iter().map(|view| view.cloud.clone()));
            let is_known = match scope {
                Scope::Global => {
                    client.is_quorum(others.into_iter().map(|it| &it.cloud).filter(|it| voters.contains(*it)))
                }
                _ => views.unknown(client.clouds().len()).is_none(),
            };
            if won && token.is_none() && is_known {
                let why = format!("{to} acquired {name} but released it again; see that agent's output for the reason");
                return Err(Failed(format!("{why}; the handover is cancelled")));
            }
            won |= token.is_some();
            if begun.elapsed() >= timeout {
                let from = from.as_ref().map_or("nobody", HolderId::as_str);
                let why = match won {
                    true => format!("{to} holds {name} and was not promoted within {timeout:?}"),
                    false => format!("{from} did not hand {name} over to {to} within {timeout:?}"),
                };
                return Err(TimedOut(format!("{why}; the handover is cancelled")));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Changes the preferred holder to `then` if it is still `now`. The other settings are read again and kept, because
    /// they may have changed meanwhile.
    async fn prefer_instead(
        &self,
        client: &Client,
        cloud: &CloudId,
        (now, then): (&HolderId, Option<&HolderId>),
        asked: &Asked,
    ) -> Result<(), Error> {
        let cloud = client.only(cloud);
        let view = cloud.lease(&self.role.tenant, &self.role.lease, None, client.patience()).await?;
        let view = view.believe("its settings are written back to that cloud alone");
        if view.preferred_holder.as_ref() == Some(now) {
            let _ = cloud.put_lease(&Spec { preferred: then.cloned(), ..view.spec() }, asked).await?;
        }
        Ok(())
    }
}

/// Refuses an agent that does not reach, within 5 s, the highest epoch that any candidate has now. The target is fixed at the
/// start, because a replica of a busy leader always trails it a little. Also refuses a replica that fails its `sync_probe`.
pub async fn expect_caught_up(
    client: &Client,
    tenant: &TenantId,
    name: &LeaseId,
    to: &HolderId,
) -> Result<(), OperationError> {
    // The list of services may be long, so it is read only for a name that `replica_holder` could have made.
    if to.as_str().starts_with("on-") {
        let read = |cloud: OneCloud| async move {
            Ok(cloud
                .all_service_details()
                .await?
                .map(|all| all.iter().find_map(|it| out_of_sync(it, tenant, name, to))))
        };
        expect_none(client, &format!("whether {to} is in sync"), read).await?;
    }

    let patience = client.patience();
    let waiting = client.with_patience(Patience { total: patience.total.map(|total| total + CATCH_UP), ..patience });
    expect_none(&waiting, &format!("whether {to} has caught up"), |cloud| lag(cloud, tenant, name, to)).await
}

/// Succeeds if a quorum of clouds sees no reason to refuse.
async fn expect_none<F>(client: &Client, what: &str, reason: impl Fn(OneCloud) -> F) -> Result<(), OperationError>
where
    F: Future<Output = Reply<Option<String>>>,
{
    let (is_refused, reason) = client.quorum_by(what, reason, |reason| Some(reason.is_some())).await?;
    if *is_refused { Err(Refused(reason.map(Option::unwrap_or_default).to_string())) } else { Ok(()) }
}

/// The reason, according to one cloud, why `from` cannot hand the role to `to`; `None` if it can.
fn obstacle(
    LeaderView { candidates, .. }: &LeaderView,
    agents: &[AgentView],
    name: &LeaseId,
    from: Option<&HolderId>,
    to: &HolderId,
) -> Option<String> {
    // A service's replica is a candidate, but no agent of the tenant.
    let handing_over = || agents.iter().map(|agent| &agent.agent).chain(candidates.iter().map(|it| &it.agent));
    let keeps = |holder: &&HolderId| handing_over().all(|agent| agent != *holder);
    let kept = from.filter(keeps).map(|holder| {
        format!("{holder} holds {name} but is not an agent, and tercet role run cannot hand over; stop it so that the next candidate takes over")
    });
    match candidates.iter().find(|candidate| candidate.agent == *to).map(|candidate| candidate.ready) {
        Some(true) => kept,
        Some(false) => {
            let why = agents.iter().find(|agent| agent.agent == *to).and_then(|agent| agent.unready.get(name));
            let why = why.map_or_else(|| " yet".to_owned(), |why| format!(": {why}"));
            Some(format!("agent {to} is not ready to take over role {name}{why}; see `tercet agent list`"))
        }
        None => {
            let known: Vec<String> = candidates.iter().map(|candidate| candidate.agent.to_string()).collect();
            let known = if known.is_empty() { "none".to_owned() } else { known.join(", ") };
            let kept = kept.map_or_else(String::new, |kept| format!("; {kept}"));
            Some(format!("{to} is not a live agent of role {name} (live agents: {known}){kept}"))
        }
    }
}

/// The reason for refusal if `to` is a replica of this service that is not in sync.
fn out_of_sync(service: &ServiceDetails, tenant: &TenantId, name: &LeaseId, to: &HolderId) -> Option<String> {
    service.summary.name.strip_prefix(&format!("{tenant}/"))?;
    let definition = &service.definition;
    let has_role = definition.lease(tenant.as_str()).ok()?.as_ref() == Some(name);
    let (_, status) = service.replicas.iter().find(|(device, _)| has_role && definition.is_holder(to, device))?;

    status.is_out_of_sync().then(|| {
        format!(
            "{to} is not in sync, so it may not lead role {name}; wait until it passes its `sync_probe`, or pass --force to \
             accept the loss of what it lacks"
        )
    })
}

/// Waits for agent `to` to catch up, according to one cloud. Returns the reason for refusal if it is still behind after
/// `CATCH_UP`.
async fn lag(cloud: OneCloud, tenant: &TenantId, name: &LeaseId, to: &HolderId) -> Reply<Option<String>> {
    let (begun, mut election) = (Instant::now(), cloud.leader(tenant, name).await?);
    let ahead = election.as_ref().map(|it| it.candidates.iter().max_by_key(|candidate| candidate.epoch).cloned());
    loop {
        let why = election.zip(ahead.as_ref()).map(|(election, ahead)| {
            let ahead = ahead.as_ref()?;
            let epoch = election.candidates.iter().find(|it| it.agent == *to && it.epoch < ahead.epoch)?.epoch;
            Some(format!(
                "agent {to} is too far behind to lead role {name}: its epoch is {epoch}, and it did not reach the epoch of {} ({}) \
                 within {CATCH_UP:?}; wait until it has caught up, or pass --force to accept the loss of what it lacks",
                ahead.agent, ahead.epoch
            ))
        });
        let is_behind =
            why.as_ref().map(Option::is_some).believe("it only has that cloud asked again, for a few seconds");
        if !is_behind || begun.elapsed() >= CATCH_UP {
            return Ok(why);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        election = cloud.leader(tenant, name).await?;
    }
}

/// Whether an agent reports that it leads with this token, which means that its promotion has finished. A service's
/// replica is no agent of the tenant and reports nothing, so it leads as soon as it holds the role.
async fn leads(
    client: &Client,
    tenant: &TenantId,
    name: &LeaseId,
    agent: &HolderId,
    token: u64,
) -> Result<bool, Error> {
    let read = |cloud: OneCloud| async move { cloud.agents(tenant).await };
    let owns = |agents: &Vec<AgentView>| {
        let Some(view) = agents.iter().find(|view| view.agent == *agent) else { return Some(true) };
        let mut owned = view.standing.iter().filter(|it| it.lease == *name).filter_map(|it| it.owns.as_ref());
        Some(owned.any(|owned| owned.token == token))
    };
    Ok(*client.quorum_by(&format!("whether {agent} leads"), read, owns).await?.0)
}
