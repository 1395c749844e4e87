//! Leader election from the candidate's side: acquires a lease and renews it. The pure `Campaign` makes the decisions; this module adds
//! the clock, the requests and the waiting. An unresponsive cloud never delays a quorum of the others.

mod session;
mod session_file;

pub use session::{Session, SessionError};

use super::{LeaseView, boottime};
use crate::connection::client::{Client, Patience, Route};
use crate::connection::error::Error;
use crate::connection::one_cloud::{OneCloud, ReplyError};
use crate::lock;
use futures::future::FutureExt;
use futures::stream::{FuturesUnordered, StreamExt};
use session_file::SessionFile;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tercet_core::certificate::TrustBundle;
use tercet_core::ids::{CloudId, HolderId, LeaseId, TenantId};
use tercet_core::leases::{Campaign, Grant, Look, Plan, Release, SignedVote, Spec, TOKEN_SPREAD, Unusable};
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
/// After a cloud has refused a first claim, the others get this long plus a round trip, because a silent one would settle nothing.
const SPLIT_GRACE: Duration = Duration::from_millis(200);
/// The longest pause after a split vote, in round trips. It and the grace double with each split in a row, up to this many times.
const SPLIT_ROUND_TRIPS: u32 = 4;
const MAX_SPLIT_DOUBLINGS: u32 = 8;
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
/// The largest difference between two clouds' lowest fencing tokens that a candidate accepts without waiting for the third cloud.
const CLOSE_TOKENS: u64 = 1 << 10;

/// A process that tries to acquire a lease.
pub struct Candidate {
    shared: Arc<Shared>,
    waiting: watch::Sender<Waiting>,
    holder: HolderId,
    tenant: TenantId,
    lease: LeaseId,
    is_strict: bool,
    is_forbidden: AtomicBool,
    /// Since when only clouds whose fencing tokens are far apart have been ready to vote.
    apart_since: Mutex<Option<Instant>>,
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
    /// The duration that claims ask for. Only a [`Session`] sets it below the lease.
    wanted_ms: AtomicU32,
    file: Option<SessionFile>,
    /// The clouds that still have to be shown the grant.
    unaware: Mutex<BTreeSet<CloudId>>,
    /// The fencing token of the grant that was shown last.
    shown: AtomicU64,
    /// Each request that is showing the grant holds a receiver, so that a release can wait for those requests.
    showing: watch::Sender<()>,
    /// The errors of the latest vote requests. A read-only token can poll a lease, so only a vote request reveals the
    /// missing permission.
    refusals: Mutex<BTreeMap<CloudId, ReplyError>>,
    /// The latest release that this candidate sent.
    released: Mutex<Option<Arc<Release>>>,
    renewed: watch::Sender<()>,
}

/// The lease has expired, and its former holder must stop acting.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the lease is lost: it could not be renewed in time")]
pub struct Lost;

/// A held lease. It is renewed in the background until this value is released or dropped. Its fencing token rises after a cloud is renewed.
pub struct Held {
    /// The fencing token with which the lease was acquired.
    pub(crate) first_token: u64,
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
        let spec = spec(&client, &tenant, &lease).await?;
        Ok(Self::of(client, trust, spec, holder, None))
    }

    fn of(client: Arc<Client>, trust: TrustBundle, spec: Spec, holder: HolderId, file: Option<SessionFile>) -> Self {
        let seed: [u8; 32] = file.as_ref().map_or_else(crate::random, |file| file.seed);
        let (tenant, lease, wanted_ms) = (spec.tenant.clone(), spec.lease.clone(), spec.duration_ms.into());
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
            wanted_ms,
            file,
            unaware: Mutex::default(),
            shown: AtomicU64::default(),
            showing: watch::Sender::new(()),
            refusals: Mutex::default(),
            released: Mutex::default(),
            renewed: watch::Sender::new(()),
        };
        let (waiting, is_forbidden, apart_since) = Default::default();
        Self { shared: Arc::new(shared), waiting, holder, tenant, lease, is_strict, is_forbidden, apart_since }
    }

    /// Subscribes to the reason for which `acquire` is currently waiting.
    pub fn waiting(&self) -> watch::Receiver<Waiting> {
        self.waiting.subscribe()
    }

    /// Whether the error in the latest [`Waiting::Clouds`] is the refusal `forbidden`, from so many clouds that the rest cannot grant the lease.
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
        let first_token = self.shared.campaign().last_token().unwrap_or_default();
        let renewing = tokio::spawn(renew(self.shared.clone()));
        Ok(Held { first_token, shared: self.shared.clone(), renewing })
    }

    /// Returns once enough clouds have voted for this candidate. Each poll stores its reason for waiting in `found`.
    async fn win(&self, found: &mut Option<Waiting>) {
        let (mut grace, mut splits, mut split_at) = (POLL_GRACE, 0, Instant::now());
        loop {
            let (plan, waiting, ready) = self.poll_voters(&mut grace).await;
            *found = Some(match plan {
                Plan::Ask => Waiting::Clouds("their votes have not arrived in time".into()),
                _ => waiting.clone(),
            });
            if split_at.elapsed() > 2 * self.shared.duration {
                splits = 0;
            }
            let backoff = 1_u32 << MAX_SPLIT_DOUBLINGS.min(splits);
            let pause = match plan {
                Plan::Ask if self.shared.round(&ready, SPLIT_GRACE * backoff).await => break,
                Plan::Ask => {
                    let refusals = std::mem::take(&mut *lock(&self.shared.refusals));
                    if let Some(why) = self.shared.forbidden(&refusals) {
                        self.is_forbidden.store(true, Relaxed);
                        self.set_waiting(Waiting::Clouds(why));
                    }
                    if refusals.values().any(|error| has_code(error, "lease_held") || has_code(error, "stale_token")) {
                        *found = Some(Waiting::Turn);
                    } else if let Some(error) = refusals.values().next() {
                        *found = Some(Waiting::Clouds(error.to_string()));
                    }
                    split_at = Instant::now();
                    self.shared.send_release(None, false).await;
                    splits += 1;
                    random(
                        (split_at.elapsed().max(SPLIT_PAUSE) * SPLIT_ROUND_TRIPS * backoff)
                            .min(self.shared.duration / 2),
                    )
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
        // Reset the reason for waiting, so that subscribers are notified if it recurs in the next `acquire`.
        self.set_waiting(Waiting::Turn);
        self.shared.announce_grant();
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

    /// Polls all voters for the lease's state. Returns as soon as enough are ready to vote, or `grace` after enough
    /// have answered that the candidate must wait. The last result has the clouds that are ready.
    async fn poll_voters(&self, grace: &mut Duration) -> (Plan, Waiting, Vec<CloudId>) {
        let Self { shared, tenant, lease, holder, .. } = self;
        let patience = Patience::once(POLL_TIMEOUT.min(shared.duration));
        let ask = |cloud| async move { shared.client.only(cloud).lease(tenant, lease, Some(holder), patience).await };
        let mut asked: FuturesUnordered<_> =
            shared.voters.iter().map(|it| ask(it).map(move |view| (it, view))).collect();
        let (mut looks, mut frozen, mut errors, mut why) = (Vec::new(), BTreeSet::new(), BTreeMap::new(), None);
        let mut until = Instant::now() + POLL_TIMEOUT;
        let mut plan = Plan::Unreachable;
        while let Ok(Some((cloud, answer))) = timeout_at(until, asked.next()).await {
            match answer {
                Ok(view) => {
                    let view =
                        view.believe("a candidate acts only on what enough voters say, and verifies their votes");
                    frozen.extend(view.frozen.then_some(cloud));
                    looks.push(view.look());
                }
                Err(error) => {
                    why = Some(error.to_string());
                    errors.insert(cloud.clone(), error);
                }
            }
            plan = self.plan(&looks);
            match plan {
                Plan::Ask => break,
                Plan::Wait(_) => until = until.min(Instant::now() + *grace),
                Plan::Unreachable => {}
            }
        }
        // A cloud that quickly and falsely says "wait" must not keep the candidate from ever hearing a distant cloud.
        let is_cut_short = !asked.is_empty() && plan != Plan::Ask && looks.iter().any(|it| it.free_in_ms == Some(0));
        *grace = if is_cut_short { POLL_TIMEOUT.min(*grace * 2) } else { POLL_GRACE };
        let waiting = match plan {
            Plan::Ask | Plan::Wait(_) => Waiting::Turn,
            Plan::Unreachable if shared.needs_one_of(&frozen) => Waiting::Frozen,
            Plan::Unreachable => {
                let forbidden = shared.forbidden(&errors);
                self.is_forbidden.store(forbidden.is_some(), Relaxed);
                let otherwise =
                    if asked.is_empty() { "too few may vote now" } else { "a cloud has not answered in time" };
                Waiting::Clouds(forbidden.or(why).unwrap_or_else(|| otherwise.to_owned()))
            }
        };
        (plan, waiting, looks.into_iter().filter(|it| it.free_in_ms == Some(0)).map(|it| it.cloud).collect())
    }

    /// Plans with clouds whose fencing tokens are close. A claim with a Byzantine cloud's far higher token would raise the minimum of
    /// one honest cloud beyond what the other accepts. So that token is claimed only after the other has had time to become free.
    fn plan(&self, looks: &[Look]) -> Plan {
        let (close, near) = (without_outliers(looks, CLOSE_TOKENS), without_outliers(looks, 2 * TOKEN_SPREAD));
        let (mut campaign, mut since) = (self.shared.campaign(), lock(&self.apart_since));
        let mut plan = campaign.plan(&close);
        if plan != Plan::Ask && close.len() < near.len() {
            plan = campaign.clone().plan(&near);
            if plan == Plan::Ask {
                let has_waited =
                    since.get_or_insert_with(Instant::now).elapsed() >= 2 * self.shared.duration + POLL_TIMEOUT;
                plan = if has_waited { campaign.plan(&near) } else { Plan::Wait(POLL_INTERVAL) };
            }
        }
        if plan == Plan::Ask || looks.iter().filter(|look| look.free_in_ms != Some(0)).count() > 1 {
            *since = None;
        }
        plan
    }
}

/// Leaves out each cloud whose lowest fencing token is more than `spread` from those of all others. A candidate never lowers its token,
/// so after one claim with a token that a Byzantine cloud demanded, the other clouds could refuse it for good.
fn without_outliers(looks: &[Look], spread: u64) -> Vec<Look> {
    let is_near = |a: &Look, b: &Look| a.cloud != b.cloud && a.least_token.abs_diff(b.least_token) <= spread;
    looks.iter().filter(|look| looks.len() == 1 || looks.iter().any(|other| is_near(look, other))).cloned().collect()
}

/// Reads the lease's scope and duration, on which a quorum of clouds must agree. Otherwise one Byzantine cloud could
/// name itself as the only voter (compare PROTOCOL.md section 14, "Fencing").
async fn spec(client: &Client, tenant: &TenantId, lease: &LeaseId) -> Result<Spec, Error> {
    let patience = client.patience();
    let read = |cloud: OneCloud| async move { cloud.lease(tenant, lease, None, patience).await };
    let fixed = |view: &LeaseView| Some(Spec { preferred: None, frozen: false, ..view.spec() });
    // The scope and the duration never change, so a cloud that has answered is not asked again.
    match client.poll_clouds(Patience { again: false, ..patience }, read, fixed).await {
        Ok(decided) => Ok(decided?.0.into_inner()),
        Err(undecided) => Err(undecided.error(&format!("the scope and lease of role {lease}"), |_| "it has the role")),
    }
}

/// Whether a voter refused with this code.
fn has_code(error: &ReplyError, code: &str) -> bool {
    error.clone().believe("it counts only with enough voters, or has the grant shown to that voter").code()
        == Some(code)
}

impl Shared {
    fn campaign(&self) -> MutexGuard<'_, Campaign> {
        lock(&self.campaign)
    }

    /// Whether the other voters are too few for a grant.
    fn needs_one_of(&self, clouds: &BTreeSet<&CloudId>) -> bool {
        let others = self.voters.iter().filter(|voter| !clouds.contains(voter)).collect();
        !self.campaign().spec().scope.is_met(&self.trust.genesis, &others)
    }

    /// The message of the refusal `forbidden`, if so many voters gave it that there can be no grant.
    fn forbidden(&self, errors: &BTreeMap<CloudId, ReplyError>) -> Option<String> {
        let forbidding = BTreeSet::from_iter(errors.keys().filter(|cloud| has_code(&errors[*cloud], "forbidden")));
        forbidding.last().filter(|_| self.needs_one_of(&forbidding)).map(|cloud| errors[*cloud].to_string())
    }

    /// Sends one claim to all voters, and returns whether it was granted. Returns once enough have voted, all have
    /// answered, or the next claim is due. Late votes still count until the next claim is sent.
    ///
    /// `ready` has the clouds that offered their votes for a first claim. If one of them gives none, the rest get only `grace`.
    async fn round(self: &Arc<Self>, ready: &[CloudId], grace: Duration) -> bool {
        let (begun, now) = (Instant::now(), boottime());
        let signed = Arc::new(self.campaign().ask_for(now, self.wanted_ms.load(Relaxed)));
        let duration = Duration::from_millis(signed.claim.duration_ms.into());
        if self.file.as_ref().is_some_and(|file| !file.reserve(signed.claim.ballot(), now + duration)) {
            return false;
        }
        lock(&self.refusals).clear();
        let mut until = begun + duration / Campaign::RENEWALS;
        let (answered, mut answers) = mpsc::unbounded_channel();
        for cloud in self.voters.clone() {
            let (shared, signed, answered) = (self.clone(), signed.clone(), answered.clone());
            tokio::spawn(async move {
                let voter = shared.client.only(&cloud);
                let answer = voter.vote_on_lease(&signed, shared.duration).await;
                let failed = answer.as_ref().is_err_and(|error| !has_code(error, "forbidden")).then(|| cloud.clone());
                match answer {
                    Ok(vote) => {
                        let vote = vote.believe("`Campaign::hear` counts a vote only if its signatures verify");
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
                            let _ = voter.send_release(&release, false, SEND_TIMEOUT).await;
                        }
                    }
                    Err(error) => {
                        tracing::debug!(%cloud, %error, "no vote");
                        if has_code(&error, "stale_token") {
                            lock(&shared.unaware).insert(cloud.clone());
                            tokio::spawn(shared.clone().move_token());
                        }
                        lock(&shared.refusals).insert(cloud, error);
                    }
                }
                // The send fails harmlessly if the round has already ended.
                let _ = answered.send(failed);
            });
        }
        drop(answered);
        while let Ok(Some(failed)) = timeout_at(until, answers.recv()).await {
            if self.campaign().is_granted() {
                return true;
            }
            if failed.is_some_and(|cloud| ready.contains(&cloud)) {
                until = until.min(Instant::now() + begun.elapsed() + grace);
            }
        }
        self.campaign().is_granted()
    }

    /// Sends one renewal, and returns whether it was granted.
    async fn renew(self: &Arc<Self>) -> bool {
        let is_granted = self.round(&[], Duration::ZERO).await;
        self.announce_grant();
        is_granted
    }

    /// Moves a holder's next renewal to a new fencing token if a cloud was renewed, because that cloud cannot vote for the old one.
    async fn move_token(self: Arc<Self>) {
        let Some(claim) = self.campaign().holds(boottime()).map(|grant| grant.claim.clone()) else { return };
        let (client, claim, mut looks) = (&self.client, &claim, Vec::new());
        let mut asked = FuturesUnordered::new();
        for cloud in &self.voters {
            asked.push(async move { client.only(cloud).lease_for(claim, Patience::once(POLL_TIMEOUT)).await });
        }
        while let Some(answer) = asked.next().await {
            let Ok(view) = answer else { continue };
            looks.push(view.believe("a holder moves only to a token on which enough voters agree").look());
            if self.campaign().move_token(&looks) {
                return;
            }
        }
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
        if self.shown.swap(grant.claim.token, Relaxed) != grant.claim.token {
            lock(&self.unaware).extend(self.voters.iter().cloned());
        }
        for cloud in std::mem::take(&mut *lock(&self.unaware)) {
            let (shared, grant, showing) = (self.clone(), grant.clone(), self.showing.subscribe());
            tokio::spawn(async move {
                if let Err(error) = shared.client.only(&cloud).show_grant(&grant, SEND_TIMEOUT).await {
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
        // A restarted process must not resume a tenure whose release may still be on its way.
        if self.file.as_ref().is_some_and(|file| !file.clear()) {
            return;
        }
        let release: Arc<Release> = Arc::new(release);
        *lock(&self.released) = Some(release.clone());
        let (confirm, mut confirmations) = mpsc::unbounded_channel();
        for cloud in self.voters.clone() {
            let (shared, release, confirm) = (self.clone(), release.clone(), confirm.clone());
            tokio::spawn(async move {
                match shared.client.only(&cloud).send_release(&release, is_abandoned, SEND_TIMEOUT).await {
                    Ok(_) => {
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
        if shared.renew().await {
            shared.renewed.send_replace(());
        }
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
    use crate::Unverified;
    use crate::connection::client::tests::client_of_played;
    use axum::extract::RawQuery;
    use axum::{Json, Router};
    use serde_json::{Value, json};
    use tercet_core::rejection::Code;

    /// A cloud that tells what the lease is like, with these fields changed. It tells a candidate only after `delay`.
    async fn cloud(name: &'static str, delay: Duration, changed: Value) -> u16 {
        let mut lease = json!({ "tenant": "shop", "name": "primary", "cloud": name, "scope": "global", "freeInMs": 0,
            "leaseDurationMs": 3000, "leaseTransitions": 0, "leastToken": 1, "frozen": false });
        lease.as_object_mut().unwrap().extend(changed.as_object().cloned().unwrap_or_default());
        let answer = move |RawQuery(candidate): RawQuery| async move {
            tokio::time::sleep(if candidate.is_some() { delay } else { Duration::ZERO }).await;
            Json(json!({ "lease": lease }))
        };
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        tokio::spawn(axum::serve(listener, Router::new().fallback(answer)).into_future());
        port
    }

    /// A candidate to which aws lies, and which hears from aws, azure and gcp after these delays.
    async fn candidate(lie: Value, delays_ms: [u64; 3]) -> Candidate {
        let [first, second, third] = delays_ms.map(Duration::from_millis);
        let (aws, azure) = (cloud("aws", first, lie).await, cloud("azure", second, Value::Null).await);
        let client = Arc::new(client_of_played([&[aws], &[azure], &[cloud("gcp", third, Value::Null).await]]));
        let trust = serde_json::from_str(include_str!("../../../../docs/vectors/trust.json")).unwrap();
        let (tenant, lease) = (TenantId::new("shop").unwrap(), LeaseId::new("primary").unwrap());
        let candidate = Candidate::new(client, trust, tenant, lease, HolderId::new("ada").unwrap()).await;
        candidate.unwrap_or_else(|error| panic!("{error}"))
    }

    #[tokio::test]
    async fn one_cloud_neither_stalls_a_candidate_nor_chooses_its_claim() {
        for lie in [
            json!({ "freeInMs": u64::MAX }),
            json!({ "leastToken": 1_u64 << 31 }),
            json!({ "name": "other" }),
            json!({ "leaseDurationMs": 600_000 }),
        ] {
            let (candidate, mut grace) = (candidate(lie.clone(), [0, 0, 120]).await, POLL_GRACE);
            let polls = async { while candidate.poll_voters(&mut grace).await.0 != Plan::Ask {} };
            timeout(Duration::from_secs(20), polls).await.unwrap_or_else(|_| panic!("{lie}"));
            let claim = candidate.shared.campaign().ask(boottime()).claim;
            assert_eq!((claim.lease.as_str(), claim.token, claim.duration_ms), ("primary", 1, 3000), "{lie}");
        }
    }

    #[tokio::test]
    async fn a_far_higher_token_is_claimed_only_after_the_third_cloud_has_had_time() {
        let candidate = candidate(Value::Null, [0; 3]).await;
        tokio::time::pause();
        let look =
            |cloud: &str, least_token, ms| Look { cloud: cloud.parse().unwrap(), least_token, free_in_ms: Some(ms) };
        let looks = |ms| [look("aws", 2 * TOKEN_SPREAD, 0), look("azure", 1, 0), look("gcp", 1, ms)];
        assert!(matches!(candidate.plan(&looks(500)), Plan::Wait(_)));
        assert_eq!(candidate.plan(&looks(0)), Plan::Ask);
        assert_eq!(candidate.shared.campaign().ask(boottime()).claim.token, 1);
        assert!(matches!(candidate.plan(&looks(0)[..2]), Plan::Wait(_)));
        tokio::time::advance(Duration::from_secs(9)).await;
        assert_eq!(candidate.plan(&looks(0)[..2]), Plan::Ask);
    }

    #[tokio::test]
    async fn one_cloud_makes_no_role_look_forbidden() {
        let candidate = candidate(Value::Null, [0; 3]).await;
        let forbids = |cloud: &str| {
            let (cloud, problem) = (cloud.parse().unwrap(), crate::error::problem(Code::Forbidden, String::new()));
            (CloudId::clone(&cloud), ReplyError::from(Unverified::new(&cloud, Error::Refused(problem))))
        };
        assert!(candidate.shared.forbidden(&[forbids("aws")].into()).is_none());
        assert!(candidate.shared.forbidden(&[forbids("aws"), forbids("gcp")].into()).is_some());
    }

    #[tokio::test]
    async fn who_waits_gives_up_in_time_though_no_cloud_answers() {
        let candidate = candidate(Value::Null, [3_600_000; 3]).await;
        // From here on nothing happens but that time goes by, and it does so at once.
        tokio::time::pause();
        let (begun, patience) = (Instant::now(), Duration::from_secs(3));
        let error = candidate.acquire(Some(patience)).await.err().expect("nobody voted");
        assert_eq!(begun.elapsed().as_secs(), patience.as_secs());
        assert!(error.to_string().contains("too few clouds vote on role primary"), "{error}");
    }
}
