//! Leader election from the candidate's side: acquires a lease and renews it. The pure `Campaign` makes the decisions; this module adds
//! the clock, the requests and the waiting. An unresponsive cloud never delays a quorum of the others.

use super::boottime;
use crate::connection::client::{Client, Patience, Route};
use crate::connection::error::Error;
use crate::lock;
use futures::stream::{FuturesUnordered, StreamExt};
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tercet_core::certificate::TrustBundle;
use tercet_core::ids::{CloudId, HolderId, LeaseId, TenantId};
use tercet_core::leases::{Campaign, Grant, Look, Plan, Release, Scope, SignedVote, Spec, Unusable};
use tercet_core::signature::SigningKey;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout, timeout_at};

/// The maximum interval at which a waiting candidate polls the clouds, since the holder may release early.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The timeout of one poll of the clouds, and the extra wait for the remaining clouds once enough have answered.
const POLL_TIMEOUT: Duration = Duration::from_secs(2);
const POLL_GRACE: Duration = Duration::from_millis(50);
/// The maximum backoff after too few clouds answered, and the minimum backoff after a split vote.
const UNREACHABLE_PAUSE: Duration = Duration::from_millis(500);
const SPLIT_PAUSE: Duration = Duration::from_millis(50);
/// The timeout for sending a grant or a release to a cloud.
const SEND_TIMEOUT: Duration = Duration::from_secs(10);
/// The time that a release waits for requests that are still showing the grant to clouds. A cloud that never sees the
/// grant omits the tenure from its history.
const SHOW_GRACE: Duration = Duration::from_millis(500);
/// The maximum time that a candidate spends withdrawing its claim when it gives up.
const WITHDRAW_TIMEOUT: Duration = Duration::from_secs(2);
/// The maximum interval between a holder's reads of its clock. Timers stop while the machine is suspended, but that
/// clock does not.
const CLOCK_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// A process that tries to acquire a lease.
pub struct Candidate {
    shared: Arc<Shared>,
    waiting: watch::Sender<Waiting>,
    holder: HolderId,
    tenant: TenantId,
    lease: LeaseId,
    is_strict: bool,
    is_forbidden: AtomicBool,
}

/// Why a candidate does not hold the lease yet.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Waiting {
    /// Another candidate holds the lease, or higher-ranked candidates may claim it first.
    #[default]
    Turn,
    /// Too few clouds answer or may vote. The text is the latest error.
    Clouds(String),
    /// The lease is frozen, so no new holder gets a vote.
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
    /// The clouds that still have to be shown the grant.
    unaware: Mutex<BTreeSet<CloudId>>,
    /// Each request that is showing the grant holds a receiver, so that a release can wait for those requests.
    showing: watch::Sender<()>,
    /// The latest `forbidden` error from a vote request. A read-only token can poll a lease, so only a vote request
    /// reveals the missing permission.
    forbidden: Mutex<Option<String>>,
    /// The latest release that this candidate sent.
    released: Mutex<Option<Arc<Release>>>,
    renewed: watch::Sender<()>,
}

/// The lease has expired, and its former holder must stop acting.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the lease is lost: it could not be renewed in time")]
pub struct Lost;

/// A held lease. It is renewed in the background until this value is released or dropped.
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
    /// Creates a candidate, reading the lease's scope and duration from the clouds. Votes are verified against `trust`.
    pub async fn new(
        client: Arc<Client>,
        trust: TrustBundle,
        tenant: TenantId,
        lease: LeaseId,
        holder: HolderId,
    ) -> Result<Self, Error> {
        let spec = spec(&client, &trust, &tenant, &lease).await?;
        let seed: [u8; 32] = crate::random();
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
        let (waiting, is_forbidden) = Default::default();
        Ok(Self { shared: Arc::new(shared), waiting, holder, tenant, lease, is_strict, is_forbidden })
    }

    /// Subscribes to the reason for which `acquire` is currently waiting.
    pub fn waiting(&self) -> watch::Receiver<Waiting> {
        self.waiting.subscribe()
    }

    /// Whether the error in the latest [`Waiting::Clouds`] is a cloud's refusal with the code `forbidden`.
    pub fn is_forbidden(&self) -> bool {
        self.is_forbidden.load(Relaxed)
    }

    /// Withdraws a claim that got too few votes. Call this after cancelling `acquire`.
    pub async fn withdraw(&self) {
        // After the timeout, background tasks keep sending the release to the remaining clouds.
        let _ = timeout(WITHDRAW_TIMEOUT, self.shared.send_release(None, false)).await;
    }

    /// Waits until the lease is free, and acquires it. If `patience` is set, gives up after that time with an error
    /// that names the obstacle. The returned lease renews itself.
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
        // Reset the reason for waiting, so that subscribers are notified if it recurs in the next `acquire`.
        self.set_waiting(Waiting::Turn);
        lock(&self.shared.unaware).extend(self.shared.voters.iter().cloned());
        self.shared.announce_grant();
        let renewing = tokio::spawn(renew(self.shared.clone()));
        Ok(Held { shared: self.shared.clone(), renewing })
    }

    /// Returns once enough clouds have voted for this candidate. Each poll stores its reason for waiting in `found`.
    async fn win(&self, found: &mut Option<Waiting>) {
        loop {
            let (plan, waiting) = self.poll_voters().await;
            *found = Some(waiting.clone());
            let pause = match plan {
                Plan::Ask if self.shared.round().await => return,
                Plan::Ask => {
                    if let Some(why) = lock(&self.shared.forbidden).take() {
                        self.is_forbidden.store(true, Relaxed);
                        self.set_waiting(Waiting::Clouds(why));
                    }
                    self.shared.send_release(None, false).await;
                    random(SPLIT_PAUSE.max(self.shared.duration / 2))
                }
                Plan::Wait(wait) => {
                    self.set_waiting(waiting);
                    wait.min(POLL_INTERVAL)
                }
                Plan::Unreachable => {
                    self.set_waiting(waiting);
                    random(UNREACHABLE_PAUSE)
                }
            };
            tokio::time::sleep(pause).await;
        }
    }

    /// Builds the error for a failed `acquire` from the last reason for waiting.
    fn not_won(&self, found: Option<Waiting>) -> Error {
        let lease = &self.lease;
        Error::NoQuorum(match found {
            None => format!("the clouds did not say in time whether role {lease} is free"),
            Some(Waiting::Turn) => format!("role {lease} was not free in time"),
            Some(Waiting::Frozen) => format!("role {lease} is frozen"),
            Some(Waiting::Clouds(why)) => format!("too few clouds vote on role {lease}: {why}"),
        })
    }

    fn set_waiting(&self, what: Waiting) {
        self.waiting.send_if_modified(|waiting| {
            let has_changed = std::mem::discriminant(waiting) != std::mem::discriminant(&what);
            *waiting = what;
            has_changed
        });
    }

    /// Polls all voters for the lease's state. Returns as soon as enough are ready to vote, or shortly after enough
    /// have answered that the candidate must wait.
    async fn poll_voters(&self) -> (Plan, Waiting) {
        let patience = Patience::once(POLL_TIMEOUT.min(self.shared.duration));
        let ask = |cloud| self.shared.client.lease(cloud, &self.tenant, &self.lease, Some(&self.holder), patience);
        let mut asked: FuturesUnordered<_> = self.shared.voters.iter().map(ask).collect();
        let (mut looks, mut frozen, mut why): (Vec<Look>, _, _) = (Vec::new(), false, None);
        let mut until = Instant::now() + POLL_TIMEOUT;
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
                Plan::Wait(_) => until = until.min(Instant::now() + POLL_GRACE),
                Plan::Unreachable => {}
            }
        }
        let waiting = match (&plan, why) {
            (Plan::Ask | Plan::Wait(_), _) => Waiting::Turn,
            (Plan::Unreachable, None) if frozen => Waiting::Frozen,
            (Plan::Unreachable, why) => {
                self.is_forbidden.store(why.as_ref().and_then(Error::code) == Some("forbidden"), Relaxed);
                Waiting::Clouds(why.map_or_else(|| "too few may vote now".to_owned(), |why| why.to_string()))
            }
        };
        (plan, waiting)
    }
}

/// Reads the lease's scope and duration, on which a quorum of clouds must agree. Otherwise one Byzantine cloud could
/// name itself as the only voter (compare PROTOCOL.md section 14, "Fencing").
async fn spec(client: &Client, trust: &TrustBundle, tenant: &TenantId, lease: &LeaseId) -> Result<Spec, Error> {
    let patience = client.patience();
    let ask = |cloud| client.lease(cloud, tenant, lease, None, patience);
    let mut asked: FuturesUnordered<_> = client.clouds().iter().map(|cloud| ask(&cloud.name)).collect();
    let mut said: Vec<(CloudId, Spec)> = Vec::new();
    let mut why = Error::NoQuorum("too few clouds agree on the scope and lease of this role".into());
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
            // Keep a refusal in preference to other errors, because it is more informative than a timeout.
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

    /// Sends one claim to all voters, and returns whether it was granted. Returns once enough have voted, all have
    /// answered, or the next claim is due. Late votes still count until the next claim is sent.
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
                        shared.follow_root_updates();
                        let heard = shared.campaign().hear(vote.clone());
                        if let Err(Unusable::NotVoted(_)) = heard {
                            shared.learn(&cloud).await;
                            // Retry, because the vote may be signed with the keys of a new epoch or signer set.
                            if let Err(Unusable::NotVoted(error)) = shared.campaign().hear(vote) {
                                tracing::warn!(%cloud, "a vote does not verify; check that the context is of this cluster: {error}");
                            }
                        } else if let Some(release) = shared.released_meanwhile(&vote) {
                            // The release may have reached this cloud before the claim did, so send it again.
                            let _ = shared.client.release_lease(&cloud, &release, SEND_TIMEOUT).await;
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
                // The send fails harmlessly if the round has already ended.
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

    /// Fetches new epochs and signer sets. It prefers to ask `cloud` itself, because the other clouds may not know its
    /// newest keys yet.
    async fn learn(&self, cloud: &CloudId) {
        let mut trust = lock(&self.learned).clone();
        if let Err(error) = self.client.refresh_trust(&Route::Prefer(cloud.clone()), &mut trust).await {
            return tracing::debug!(%cloud, %error, "no trust bundle");
        }
        // Merge instead of replacing, because a concurrent call may have fetched other keys.
        let mut learned = lock(&self.learned);
        learned.merge(trust.openings);
        self.campaign().learn(learned.openings.clone());
    }

    /// Applies the root updates that any cloud has announced. A predecessor's votes would otherwise go on verifying.
    fn follow_root_updates(&self) {
        let mut learned = lock(&self.learned);
        if self.client.add_root_updates(&mut learned) {
            self.campaign().learn(learned.openings.clone());
        }
    }

    /// The release of this vote's tenure, if the candidate has already sent one.
    fn released_meanwhile(&self, vote: &SignedVote) -> Option<Arc<Release>> {
        lock(&self.released).clone().filter(|release| release.token == vote.vote.claim.token)
    }

    /// Shows the grant to every cloud that may not know it.
    fn announce_grant(self: &Arc<Self>) {
        let grant = self.campaign().holds(boottime()).cloned();
        let Some(grant) = grant.map(Arc::new) else { return };
        for cloud in std::mem::take(&mut *lock(&self.unaware)) {
            let (shared, grant, showing) = (self.clone(), grant.clone(), self.showing.subscribe());
            tokio::spawn(async move {
                if let Err(error) = shared.client.show_grant(&cloud, &grant, SEND_TIMEOUT).await {
                    tracing::debug!(%cloud, %error, "the grant was not shown");
                }
                drop(showing);
            });
        }
    }

    /// Releases the tenure, or the votes of a failed claim. Returns once enough clouds have the release for a successor
    /// to get a grant, or when all requests have ended or timed out.
    async fn send_release(self: &Arc<Self>, to: Option<HolderId>, is_abandoned: bool) {
        let Some(release) = self.campaign().release(to) else { return };
        let release: Arc<Release> = Arc::new(release);
        *lock(&self.released) = Some(release.clone());
        let (confirm, mut confirmations) = mpsc::unbounded_channel();
        for cloud in self.voters.clone() {
            let (shared, release, confirm) = (self.clone(), release.clone(), confirm.clone());
            tokio::spawn(async move {
                match shared.client.send_release(&cloud, &release, is_abandoned, SEND_TIMEOUT).await {
                    Ok(()) => {
                        let _ = confirm.send(cloud);
                    }
                    Err(error) => tracing::debug!(%cloud, %error, "not released"),
                }
            });
        }
        drop(confirm);
        let mut know = BTreeSet::new();
        while let Some(cloud) = confirmations.recv().await {
            know.insert(cloud);
            if self.campaign().spec().scope.is_met(&self.trust.genesis, &know.iter().collect()) {
                return;
            }
        }
    }
}

/// Renews the lease periodically, until it expires.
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
        shared.announce_grant();
    }
}

impl Held {
    /// Returns the grant if this holder may still act. Call this before each action.
    pub fn check(&self) -> Result<Grant, Lost> {
        self.shared.campaign().holds(boottime()).cloned().ok_or(Lost)
    }

    /// The lease's duration, which each renewal restarts.
    pub fn duration(&self) -> Duration {
        self.shared.duration
    }

    /// The time for which this holder may still act without another renewal.
    pub fn left(&self) -> Duration {
        self.shared.campaign().until().unwrap_or_default().saturating_sub(boottime())
    }

    /// Returns once at most `margin` of the lease is left, which means that renewals have been failing.
    pub async fn ends_within(&self, margin: Duration) {
        let mut renewed = self.shared.renewed.subscribe();
        loop {
            let left = self.left();
            if left <= margin {
                return;
            }
            tokio::select! {
                () = tokio::time::sleep(CLOCK_CHECK_INTERVAL.min(left - margin)) => {}
                _ = renewed.changed() => {}
            }
        }
    }

    /// Returns once the lease has expired.
    pub async fn lost(&self) {
        self.ends_within(Duration::ZERO).await;
    }

    /// Releases the lease to any candidate, or only to `to`. The caller must already have stopped acting.
    pub async fn release(self, to: Option<HolderId>) {
        self.end(to, false).await;
    }

    /// Releases the lease for a program that has died. Unlike after [`Self::release`], an alert is raised if nobody succeeds it.
    pub async fn abandon(self) {
        self.end(None, true).await;
    }

    async fn end(self, to: Option<HolderId>, is_abandoned: bool) {
        self.renewing.abort();
        self.shared.send_release(to, is_abandoned).await;
        let _ = timeout(SHOW_GRACE, self.shared.showing.closed()).await;
    }
}

fn random(most: Duration) -> Duration {
    let mut bytes = [0; 4];
    // If the random source fails, the backoff only loses its jitter.
    let _ = getrandom::fill(&mut bytes);
    SPLIT_PAUSE + most.saturating_sub(SPLIT_PAUSE).mul_f64(f64::from(u32::from_le_bytes(bytes)) / f64::from(u32::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::connection::client::tests::client_of_played;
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
        let trust = serde_json::from_str(include_str!("../../../../docs/vectors/trust.json")).unwrap();
        let (tenant, lease) = (TenantId::new("shop").unwrap(), LeaseId::new("primary").unwrap());
        let candidate = Candidate::new(client, trust, tenant, lease, HolderId::new("ada").unwrap()).await;
        let candidate = candidate.unwrap_or_else(|error| panic!("{error}"));
        // From here on nothing happens but that time goes by, and it does so at once.
        tokio::time::pause();
        let (begun, patience) = (Instant::now(), Duration::from_secs(3));
        let error = candidate.acquire(Some(patience)).await.err().expect("nobody voted");
        assert_eq!(begun.elapsed().as_secs(), patience.as_secs());
        assert!(error.to_string().contains("too few clouds vote on role primary"), "{error}");
    }
}
