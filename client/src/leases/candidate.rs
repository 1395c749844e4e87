//! Leader election from the candidate's side: acquires a lease and renews it. The pure `Campaign` makes the decisions; this module adds
//! the clock, the requests and the waiting. An unresponsive cloud never delays a quorum of the others.

use super::boottime;
use crate::client::{Client, Patience, Route};
use crate::error::Error;
use crate::lock;
use futures::stream::{FuturesUnordered, StreamExt};
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tercet_core::certificate::TrustBundle;
use tercet_core::ids::{CloudId, HolderId, LeaseId, TenantId};
use tercet_core::leases::{Campaign, Grant, Look, Plan, Release, Scope, SignedVote, Spec, Unusable};
use tercet_core::signature::SigningKey;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout, timeout_at};

/// How long a candidate waits at most until it looks again: a holder may release.
const LOOK_AGAIN: Duration = Duration::from_millis(250);
/// How long a look at the clouds may take, and how long it waits for the others once enough have answered.
const LOOK_TIMEOUT: Duration = Duration::from_secs(2);
const LOOK_GRACE: Duration = Duration::from_millis(50);
/// Pause after too few clouds answered, and the least one after a split vote.
const UNREACHABLE_PAUSE: Duration = Duration::from_millis(500);
const SPLIT_PAUSE: Duration = Duration::from_millis(50);
/// How long clouds are told of a grant or a release.
const TELL_TIMEOUT: Duration = Duration::from_secs(10);
/// How long who releases waits for clouds that are still shown the grant. A tenure that one never sees is not in its history.
const SHOW_GRACE: Duration = Duration::from_millis(500);
/// How long who stops to wait is held up by taking votes back.
const WITHDRAW: Duration = Duration::from_secs(2);
/// How often a holder looks at its clock at least. A timer stands still while the machine sleeps, this clock does not.
const CLOCK_LOOK: Duration = Duration::from_millis(100);

/// Somebody who wants a lease.
pub struct Candidate {
    shared: Arc<Shared>,
    waiting: watch::Sender<Waiting>,
    holder: HolderId,
    tenant: TenantId,
    lease: LeaseId,
    is_strict: bool,
}

/// Why a candidate does not hold the lease yet.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Waiting {
    /// Somebody else holds it, or better candidates are given their turn.
    #[default]
    Turn,
    /// Too few clouds answer, or may vote: the last one's reason.
    Clouds(String),
    /// Nobody new gets a vote.
    Frozen,
}

struct Shared {
    client: Arc<Client>,
    trust: TrustBundle,
    /// `trust`, and the keys that the clouds have added since.
    learned: Mutex<TrustBundle>,
    campaign: Mutex<Campaign>,
    voters: Vec<CloudId>,
    duration: Duration,
    /// Clouds that have to be shown the grant again.
    unaware: Mutex<BTreeSet<CloudId>>,
    /// Has a receiver for each that is being shown it.
    showing: watch::Sender<()>,
    /// Why a cloud last refused a vote for lack of a right. A viewer may look at a lease, so nothing else reveals that.
    forbidden: Mutex<Option<String>>,
    /// What was given back last.
    released: Mutex<Option<Arc<Release>>>,
    renewed: watch::Sender<()>,
}

/// The lease is over; nothing may be done in its name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the lease is lost: it could not be renewed in time")]
pub struct Lost;

/// A lease that is held and renewed in the background, until this is released or dropped.
pub struct Held {
    shared: Arc<Shared>,
    renewing: JoinHandle<()>,
}

impl Drop for Held {
    fn drop(&mut self) {
        self.renewing.abort();
    }
}

impl Candidate {
    /// Learns from the clouds what lease that is. `trust` is what votes are verified with.
    pub async fn new(
        client: Arc<Client>,
        trust: TrustBundle,
        tenant: TenantId,
        lease: LeaseId,
        holder: HolderId,
    ) -> Result<Self, Error> {
        let spec = spec(&client, &trust, &tenant, &lease).await?;
        let mut seed = [0; 32];
        getrandom::fill(&mut seed).expect("the operating system has random bytes");
        let duration = Duration::from_millis(u64::from(spec.duration_ms));
        let (genesis, openings) = (trust.genesis.clone(), trust.openings.clone());
        let is_strict = spec.scope == tercet_core::leases::Scope::Strict;
        let campaign = Campaign::new(genesis, openings, spec, holder.clone(), SigningKey::from_seed(&seed));
        let shared = Shared {
            client,
            learned: Mutex::new(trust.clone()),
            trust,
            voters: campaign.voters(),
            campaign: Mutex::new(campaign),
            duration,
            unaware: Mutex::default(),
            showing: watch::Sender::new(()),
            forbidden: Mutex::default(),
            released: Mutex::default(),
            renewed: watch::Sender::new(()),
        };
        Ok(Self { shared: Arc::new(shared), waiting: watch::Sender::default(), holder, tenant, lease, is_strict })
    }

    /// What `acquire` waits for, while it does.
    pub fn waiting(&self) -> watch::Receiver<Waiting> {
        self.waiting.subscribe()
    }

    /// Takes votes back that were too few, for whoever stops to wait.
    pub async fn withdraw(&self) {
        // Clouds that do not hear of it in time are told on.
        let _ = timeout(WITHDRAW, self.shared.give_back(None, false)).await;
    }

    /// Waits until it is this candidate's turn, and wins the lease. Gives up after `patience`, if there is one, and says what
    /// was in the way. What is returned renews itself.
    pub async fn acquire(&self, patience: Option<Duration>) -> Result<Held, Error> {
        let mut found = None;
        match patience {
            None => self.win(&mut found).await,
            Some(patience) => {
                if self.is_strict
                    && let Some(down) = self.shared.client.down().await
                {
                    return Err(self.not_won(Some(Waiting::Clouds(format!("its scope is strict, and {down} is down")))));
                }
                if timeout(patience, self.win(&mut found)).await.is_err() {
                    self.withdraw().await;
                    return Err(self.not_won(found));
                }
            }
        }
        // What was in the way is news again in the next wait.
        self.wait_for(Waiting::Turn);
        lock(&self.shared.unaware).extend(self.shared.voters.iter().cloned());
        self.shared.tell();
        let renewing = tokio::spawn(renew(self.shared.clone()));
        Ok(Held { shared: self.shared.clone(), renewing })
    }

    /// Returns once enough clouds have voted for this candidate. `found` is what was in the way at the last look.
    async fn win(&self, found: &mut Option<Waiting>) {
        loop {
            let (plan, waiting) = self.look().await;
            *found = Some(waiting.clone());
            let pause = match plan {
                Plan::Ask if self.shared.round().await => return,
                Plan::Ask => {
                    if let Some(why) = lock(&self.shared.forbidden).take() {
                        self.wait_for(Waiting::Clouds(why));
                    }
                    self.shared.give_back(None, false).await;
                    random(SPLIT_PAUSE.max(self.shared.duration / 2))
                }
                Plan::Wait(wait) => {
                    self.wait_for(waiting);
                    wait.min(LOOK_AGAIN)
                }
                Plan::Unreachable => {
                    self.wait_for(waiting);
                    random(UNREACHABLE_PAUSE)
                }
            };
            tokio::time::sleep(pause).await;
        }
    }

    /// What was in the way for as long as this candidate waited.
    fn not_won(&self, found: Option<Waiting>) -> Error {
        let lease = &self.lease;
        Error::NoQuorum(match found {
            None => format!("the clouds did not say in time whether lease {lease} is free"),
            Some(Waiting::Turn) => format!("lease {lease} was not free in time"),
            Some(Waiting::Frozen) => format!("lease {lease} is frozen"),
            Some(Waiting::Clouds(why)) => format!("too few clouds vote on lease {lease}: {why}"),
        })
    }

    fn wait_for(&self, what: Waiting) {
        self.waiting.send_if_modified(|waiting| {
            let news = std::mem::discriminant(waiting) != std::mem::discriminant(&what);
            *waiting = what;
            news
        });
    }

    /// Asks all voters how the lease stands, and stops to wait as soon as enough are free, or soon after enough have
    /// said that they are not.
    async fn look(&self) -> (Plan, Waiting) {
        let patience = Patience::once(LOOK_TIMEOUT.min(self.shared.duration));
        let ask = |cloud| self.shared.client.lease(cloud, &self.tenant, &self.lease, Some(&self.holder), patience);
        let mut asked: FuturesUnordered<_> = self.shared.voters.iter().map(ask).collect();
        let (mut looks, mut frozen, mut why): (Vec<Look>, _, _) = (Vec::new(), false, None);
        let mut until = Instant::now() + LOOK_TIMEOUT;
        let mut plan = Plan::Unreachable;
        loop {
            let answer = match timeout_at(until, asked.next()).await {
                Ok(Some(answer)) => answer,
                Ok(None) => break,
                Err(_) => {
                    why = why.or_else(|| Some(Error::NoQuorum("a cloud has not answered in time".into())));
                    break;
                }
            };
            match answer {
                Ok(view) => {
                    frozen |= view.frozen;
                    looks.push(view.look());
                }
                Err(error) => why = Some(error),
            }
            plan = self.shared.campaign().plan(&looks);
            match plan {
                Plan::Ask => break,
                Plan::Wait(_) => until = until.min(Instant::now() + LOOK_GRACE),
                Plan::Unreachable => {}
            }
        }
        let waiting = match (&plan, why) {
            (Plan::Ask | Plan::Wait(_), _) => Waiting::Turn,
            (Plan::Unreachable, None) if frozen => Waiting::Frozen,
            (Plan::Unreachable, why) => {
                Waiting::Clouds(why.map_or_else(|| "too few may vote now".to_owned(), |why| why.to_string()))
            }
        };
        (plan, waiting)
    }
}

/// What the lease is like, as a quorum of clouds says: one that lies could name itself as its only voter.
async fn spec(client: &Client, trust: &TrustBundle, tenant: &TenantId, lease: &LeaseId) -> Result<Spec, Error> {
    let patience = client.patience();
    let ask = |cloud| client.lease(cloud, tenant, lease, None, patience);
    let mut asked: FuturesUnordered<_> = client.clouds().iter().map(|cloud| ask(&cloud.name)).collect();
    let mut said: Vec<(CloudId, Spec)> = Vec::new();
    let mut why = Error::NoQuorum("too few clouds agree on the scope and duration of this lease".into());
    while let Some(answer) = asked.next().await {
        match answer {
            Ok(view) => {
                let spec = view.spec();
                said.push((view.cloud, spec.clone()));
                let alike = said
                    .iter()
                    .filter(|(_, other)| (&other.scope, other.duration_ms) == (&spec.scope, spec.duration_ms));
                let clouds: BTreeSet<&CloudId> = alike.map(|(cloud, _)| cloud).collect();
                if Scope::Global.is_met(&trust.genesis, &clouds) {
                    return Ok(spec);
                }
            }
            // A cloud that refuses tells more than one that does not answer.
            Err(error) if !matches!(why, Error::Refused(_)) => why = error,
            Err(_) => {}
        }
    }
    Err(why)
}

impl Shared {
    fn campaign(&self) -> MutexGuard<'_, Campaign> {
        lock(&self.campaign)
    }

    /// Sends one claim to all voters, and returns as soon as enough have voted, all have answered, or it is time for
    /// another claim. Late votes are still heard until there is one.
    async fn round(self: &Arc<Self>) -> bool {
        let until = Instant::now() + self.duration / Campaign::RENEWALS;
        let signed = Arc::new(self.campaign().ask(boottime()));
        let (answered, mut answers) = mpsc::unbounded_channel();
        for cloud in self.voters.clone() {
            let (shared, signed, answered) = (self.clone(), signed.clone(), answered.clone());
            tokio::spawn(async move {
                let vote = shared.client.vote_on_lease(&cloud, &signed, shared.duration).await;
                match vote {
                    Ok(vote) => {
                        let heard = shared.campaign().hear(vote.clone());
                        if let Err(Unusable::NotVoted(_)) = heard {
                            shared.learn(&cloud).await;
                            // With the keys of a new epoch or signer set it may verify.
                            if let Err(Unusable::NotVoted(error)) = shared.campaign().hear(vote) {
                                tracing::warn!(%cloud, "a vote does not verify; check that the context is of this cluster: {error}");
                            }
                        } else if let Some(release) = shared.released_meanwhile(&vote) {
                            // The release may have overtaken the claim.
                            let _ = shared.client.release_lease(&cloud, &release, TELL_TIMEOUT).await;
                        }
                    }
                    Err(error) => {
                        tracing::debug!(%cloud, %error, "no vote");
                        if error.code() == Some("stale_token") {
                            lock(&shared.unaware).insert(cloud);
                        } else if error.code() == Some("forbidden") {
                            *lock(&shared.forbidden) = Some(error.to_string());
                        }
                    }
                }
                // Nobody listens any more once enough have voted.
                let _ = answered.send(());
            });
        }
        drop(answered);
        while let Ok(Some(())) = timeout_at(until, answers.recv()).await {
            if self.campaign().is_granted() {
                return true;
            }
        }
        self.campaign().is_granted()
    }

    /// Takes over the epochs and signer sets that a cloud knows. It is asked itself, because the others may not know its newest yet.
    async fn learn(&self, cloud: &CloudId) {
        let mut trust = lock(&self.learned).clone();
        if let Err(error) = self.client.refresh_trust(&Route::Prefer(cloud.clone()), &mut trust).await {
            return tracing::debug!(%cloud, %error, "no trust bundle");
        }
        // Another cloud may have been asked meanwhile.
        let mut learned = lock(&self.learned);
        learned.merge(trust.openings);
        self.campaign().learn(learned.openings.clone());
    }

    /// The release of this vote's tenure, if it was given back.
    fn released_meanwhile(&self, vote: &SignedVote) -> Option<Arc<Release>> {
        lock(&self.released).clone().filter(|release| release.token == vote.vote.claim.token)
    }

    /// Shows the grant to every cloud that may not know it.
    fn tell(self: &Arc<Self>) {
        let grant = self.campaign().holds(boottime()).cloned();
        let Some(grant) = grant.map(Arc::new) else { return };
        for cloud in std::mem::take(&mut *lock(&self.unaware)) {
            let (shared, grant, showing) = (self.clone(), grant.clone(), self.showing.subscribe());
            tokio::spawn(async move {
                if let Err(error) = shared.client.show_grant(&cloud, &grant, TELL_TIMEOUT).await {
                    tracing::debug!(%cloud, %error, "the grant was not shown");
                }
                drop(showing);
            });
        }
    }

    /// Gives back what was gained. Returns once enough clouds know it for a successor to be granted the lease, or
    /// when the time for telling is over.
    async fn give_back(self: &Arc<Self>, to: Option<HolderId>, is_abandoned: bool) {
        let Some(release) = self.campaign().release(to) else { return };
        let release: Arc<Release> = Arc::new(release);
        *lock(&self.released) = Some(release.clone());
        let (told, mut tellings) = mpsc::unbounded_channel();
        for cloud in self.voters.clone() {
            let (shared, release, told) = (self.clone(), release.clone(), told.clone());
            tokio::spawn(async move {
                match shared.client.send_release(&cloud, &release, is_abandoned, TELL_TIMEOUT).await {
                    Ok(()) => {
                        let _ = told.send(cloud);
                    }
                    Err(error) => tracing::debug!(%cloud, %error, "not released"),
                }
            });
        }
        drop(told);
        let mut know = BTreeSet::new();
        while let Some(cloud) = tellings.recv().await {
            know.insert(cloud);
            if self.campaign().spec().scope.is_met(&self.trust.genesis, &know.iter().collect()) {
                return;
            }
        }
    }
}

/// Renews until the time is over.
async fn renew(shared: Arc<Shared>) {
    loop {
        let pause = shared.campaign().renews_in(boottime());
        tokio::time::sleep(pause).await;
        if shared.campaign().holds(boottime()).is_none() {
            return;
        }
        if shared.round().await {
            shared.renewed.send_replace(());
        }
        shared.tell();
    }
}

impl Held {
    /// The grant, if this holder may still act. To be asked before each act.
    pub fn check(&self) -> Result<Grant, Lost> {
        self.shared.campaign().holds(boottime()).cloned().ok_or(Lost)
    }

    /// How long the lease lasts from one renewal.
    pub fn duration(&self) -> Duration {
        self.shared.duration
    }

    /// How long this holder may still act, if nothing is renewed.
    pub fn left(&self) -> Duration {
        self.shared.campaign().until().unwrap_or_default().saturating_sub(boottime())
    }

    /// Returns once less than `margin` is left: renewals have failed for a while.
    pub async fn ends_within(&self, margin: Duration) {
        let mut renewed = self.shared.renewed.subscribe();
        loop {
            let left = self.left();
            if left <= margin {
                return;
            }
            tokio::select! {
                () = tokio::time::sleep(CLOCK_LOOK.min(left - margin)) => {}
                _ = renewed.changed() => {}
            }
        }
    }

    /// Returns once the time is over.
    pub async fn lost(&self) {
        self.ends_within(Duration::ZERO).await;
    }

    /// Gives the lease back: to whoever comes, or to `to` alone. Who calls this has stopped to act.
    pub async fn release(self, to: Option<HolderId>) {
        self.end(to, false).await;
    }

    /// Releases the lease for a program that has died. Unlike after [`Self::release`], an alert is raised if nobody succeeds it.
    pub async fn abandon(self) {
        self.end(None, true).await;
    }

    async fn end(self, to: Option<HolderId>, is_abandoned: bool) {
        self.renewing.abort();
        self.shared.give_back(to, is_abandoned).await;
        let _ = timeout(SHOW_GRACE, self.shared.showing.closed()).await;
    }
}

fn random(most: Duration) -> Duration {
    let mut bytes = [0; 4];
    // Without random bytes the pause is only less spread.
    let _ = getrandom::fill(&mut bytes);
    SPLIT_PAUSE + most.saturating_sub(SPLIT_PAUSE).mul_f64(f64::from(u32::from_le_bytes(bytes)) / f64::from(u32::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::tests::client_of_played;
    use axum::extract::RawQuery;
    use axum::{Json, Router};
    use serde_json::json;

    /// A cloud that tells what the lease is like, and never whether it is free for somebody.
    async fn cloud(name: &'static str) -> u16 {
        let answer = move |RawQuery(candidate): RawQuery| async move {
            if candidate.is_some() {
                std::future::pending::<()>().await;
            }
            Json(json!({ "lease": { "tenant": "shop", "name": "primary", "cloud": name, "scope": "global",
                "leaseDurationMs": 3000, "leaseTransitions": 0, "leastToken": 1, "frozen": false } }))
        };
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        tokio::spawn(axum::serve(listener, Router::new().fallback(answer)).into_future());
        port
    }

    #[tokio::test]
    async fn who_waits_gives_up_in_time_though_no_cloud_answers() {
        let [aws, azure, gcp] = [cloud("aws").await, cloud("azure").await, cloud("gcp").await];
        let client = Arc::new(client_of_played([&[aws], &[azure], &[gcp]]));
        let trust = serde_json::from_str(include_str!("../../../docs/vectors/trust.json")).unwrap();
        let (tenant, lease) = (TenantId::new("shop").unwrap(), LeaseId::new("primary").unwrap());
        let candidate = Candidate::new(client, trust, tenant, lease, HolderId::new("ada").unwrap()).await;
        let candidate = candidate.unwrap_or_else(|error| panic!("{error}"));
        // From here on nothing happens but that time goes by, and it does so at once.
        tokio::time::pause();
        let (begun, patience) = (Instant::now(), Duration::from_secs(3));
        let error = candidate.acquire(Some(patience)).await.err().expect("nobody voted");
        assert_eq!(begun.elapsed().as_secs(), patience.as_secs());
        assert!(error.to_string().contains("too few clouds vote on lease primary"), "{error}");
    }
}
