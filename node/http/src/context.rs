//! The state that all requests share, and the steps that many handlers take with it: looking up a tenant, reading a large body, and
//! committing a command.

use crate::access_log::{self, AccessLog};
use crate::error::Problem;
use crate::resources::billing::metering;
use crate::resources::cluster::{dashboard, diagnostics};
use crate::resources::finality::erasure::expect_not_erased;
use crate::resources::finality::{listing, watch};
use crate::resources::register::{dry_runs, objects};
use crate::resources::{metrics, queues};
use crate::{Api, MAX_WATCHERS, admission, freshness, request, rights, routes, submits, tokens, waits};
use axum::body::{Body, Bytes};
use axum::http::HeaderMap;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;
use tercet_core::command::{Command, Reply};
use tercet_core::erasure;
use tercet_core::ids::{CloudId, EventKey, FedId, Hash, RequestId, TenantId};
use tercet_core::quote::shown;
use tercet_core::register::values;
use tercet_core::rejection::{Code, Rejection};
use tercet_core::tenants::Tenant;
use tercetd_host::keys::{AdminTokens, Credentials, SealingKeys};
use tercetd_raft::ProposeError;
use tokio::sync::{Semaphore, SemaphorePermit, watch as signal};
use tokio::time::{Instant, timeout, timeout_at};

/// The maximum total size of the request bodies in memory, in KiB.
const MAX_BODIES_KIB: usize = 64 << 10;

/// If an event is not found, the sources of this many recent events are tried, to suggest the right one.
const LATEST_SOURCES: u64 = 256;

/// The number of events whose quota is checked under one lock. At the quota, each event needs a lookup.
const QUOTA_RUN: usize = 256;

/// How long an answer to a write may wait for this node's own state to show it.
const READ_YOUR_WRITES: Duration = Duration::from_secs(2);

/// The state that all requests of a running API share.
pub(crate) struct Context {
    pub api: Api,
    pub fed: FedId,
    pub cloud: CloudId,
    pub submits: submits::Submits,
    pub admission: Arc<admission::Admission>,
    pub waiters: Arc<waits::Waiters>,
    pub metrics: metrics::Metrics,
    pub watchers: Arc<Semaphore>,
    pub consumers: Arc<Semaphore>,
    pub dry_runs: Arc<Semaphore>,
    pub changes: objects::admit::Admissions,
    pub disk_history: diagnostics::DiskHistory,
    pub feed: Arc<watch::Feed>,
    pub walks: listing::Walks,
    pub prices: metering::Prices,
    pub dashboard: dashboard::Snapshots,
    pub committed: signal::Receiver<Arc<tercetd_federation::domains::traffic::Committed>>,
    pub freshness: freshness::Freshness,
    pub policy: rights::Policy,
    pub admin_tokens: AdminTokens,
    pub tokens: tokens::Tokens,
    pub credentials: Option<Arc<Credentials>>,
    pub sealing: Arc<SealingKeys>,
    /// Whether clients are refused after a restore (`restoring.rs`).
    pub is_restoring: AtomicBool,
    bodies_kib: Semaphore,
    pub access_log: Option<AccessLog>,
    pub identities: access_log::Identities,
}

impl Context {
    pub fn start(
        api: Api,
        credentials: Option<Arc<Credentials>>,
        sealing: SealingKeys,
        access_log: Option<AccessLog>,
        domains: &routes::Routes,
    ) -> Arc<Self> {
        let cloud = api.directory.cloud_of(&api.node).map(|entry| entry.cloud.clone());
        let cloud = cloud.expect("a node starts only if its configuration names it");
        Arc::new(Self {
            fed: api.directory.genesis.fed_id(),
            admin_tokens: credentials
                .as_ref()
                .map_or_else(|| AdminTokens::new(Hash(api.token_hash)), |it| it.tokens.clone()),
            tokens: tokens::Tokens::new(&api.replica),
            credentials,
            admission: admission::Admission::start(&api.replica, &cloud),
            cloud,
            submits: submits::Submits::start(api.replica.clone(), api.env.wall.clone()),
            waiters: waits::Waiters::start(&api.replica),
            metrics: metrics::Metrics::new(domains),
            watchers: Arc::new(Semaphore::new(MAX_WATCHERS)),
            consumers: Arc::new(Semaphore::new(queues::MAX_CONSUMERS)),
            dry_runs: Arc::new(Semaphore::new(dry_runs::MAX_RUNNING)),
            changes: objects::admit::Admissions::default(),
            disk_history: diagnostics::DiskHistory::start(&api.replica),
            feed: Arc::default(),
            walks: listing::Walks::default(),
            prices: metering::Prices::default(),
            dashboard: dashboard::Snapshots::default(),
            committed: tercetd_federation::domains::traffic::follow(&api.replica),
            freshness: freshness::Freshness::default(),
            policy: domains.policy.clone(),
            sealing: Arc::new(sealing),
            is_restoring: AtomicBool::new(false),
            bodies_kib: Semaphore::new(MAX_BODIES_KIB),
            access_log,
            identities: access_log::Identities::default(),
            api,
        })
    }

    /// Reads a body that may be large. Memory is reserved as the bytes arrive, so a client cannot block others by
    /// announcing a large body and sending nothing. Dropping the returned permit releases the memory.
    pub async fn read_large(
        &self,
        headers: &HeaderMap,
        body: Body,
        limit: usize,
    ) -> Result<(Bytes, SemaphorePermit<'_>), Problem> {
        let full = |_| Problem::overloaded("KiB of request bodies", MAX_BODIES_KIB);
        let mut room = self.bodies_kib.try_acquire_many(0).map_err(full)?;
        let bytes = request::read_growing(headers, body, limit, |bytes| {
            let more = bytes.div_ceil(1024).saturating_sub(room.num_permits());
            room.merge(self.bodies_kib.try_acquire_many(u32::try_from(more).unwrap_or(u32::MAX)).map_err(full)?);
            Ok(())
        });
        Ok((bytes.await?, room))
    }

    /// Looks up a tenant. A follower may lag behind the leader's last answer, so it waits briefly before it reports an
    /// unknown tenant. A cloud that lost its state reports that instead, so that the client asks another cloud.
    pub async fn tenant(&self, tenant: &TenantId) -> Result<Tenant, Problem> {
        let replica = &self.api.replica;
        let deadline = Instant::now() + READ_YOUR_WRITES;
        let mut applied = replica.applied();
        loop {
            applied.mark_unchanged();
            let (known, open) = replica.read(|view| Ok((view.state.tenant(tenant).cloned(), view.state.may_vote())))?;
            if let Some(known) = known.filter(|_| open) {
                return Ok(known);
            }
            let lags = !replica.leadership().borrow().is_leader;
            if !lags || !matches!(timeout_at(deadline, applied.changed()).await, Ok(Ok(()))) {
                return Err(
                    if open { Rejection::UnknownTenant(tenant.clone()) } else { Rejection::EpochNotOpen }.into()
                );
            }
        }
    }

    /// Predicts, without a Raft proposal, which of these events would be rejected as over the tenant's quota or as
    /// erased. It checks them in batches, because under load each read of the state waits for `apply`.
    pub fn over_quota(&self, tenant: &Tenant, keys: &[&EventKey]) -> Result<Vec<Option<Problem>>, Problem> {
        let mut refused = Vec::with_capacity(keys.len());
        for run in keys.chunks(QUOTA_RUN) {
            refused.extend(self.api.replica.read(|view| {
                let refused = run.iter().map(|key| {
                    match erasure::refusal((view.state, view.state.erasure()), view.records, &tenant.id, key)? {
                        None => view.state.exceeds_quota(view.records, &tenant.id, key),
                        erased => Ok(erased),
                    }
                });
                refused.collect::<Result<Vec<_>, _>>()
            })?);
        }

        Ok(refused.into_iter().map(|rejection| rejection.map(Problem::of_submission)).collect())
    }

    /// Builds the error for an event that is not found. Clients easily forget a CloudEvent's source, so the error
    /// suggests a recent source that has an event with this id.
    pub fn unknown_event(&self, tenant: &TenantId, key: &EventKey) -> Problem {
        self.unknown_event_or(tenant, key, || {
            Rejection::UnknownEvent { tenant: tenant.clone(), key: key.clone() }.into()
        })
    }

    /// Builds the error for an event that is not found, and falls back to `unknown` if the event was not erased and has
    /// no other source.
    pub fn unknown_event_or(&self, tenant: &TenantId, key: &EventKey, unknown: impl Fn() -> Problem) -> Problem {
        if let Err(erased) = expect_not_erased(self, tenant, key, Code::UnknownEvent) {
            return erased;
        }
        if !key.source().is_empty() {
            return unknown();
        }
        let found = self.api.replica.read(|view| {
            let after = view.state.last_seq().saturating_sub(LATEST_SOURCES);
            let latest = view.state.events(view.records, tenant, after, listing::READ_RUN)?;
            let sources: BTreeSet<&str> =
                latest.iter().filter_map(|(_, event)| Some(event.key.as_ref()?.1.source())).collect();
            let mut found = Vec::new();
            for other in sources.into_iter().filter_map(|source| EventKey::new(source, key.id()).ok()) {
                if other != *key && view.state.level(view.records, tenant, &other)?.is_some() {
                    found.push(shown(other.source()));
                }
            }
            Ok(found)
        });
        let Some(sources) = found.ok().filter(|sources| !sources.is_empty()) else { return unknown() };
        let detail = format!(
            "event {} has the source {}, which the request must name: add --source, or ?source= over HTTP",
            shown(key.id()),
            sources.join(" or ")
        );
        Problem::new(Code::UnknownEvent, detail)
    }

    /// Names events in the access log's line for the current request. Without that log, no tag is computed.
    pub fn log_events<'a>(&self, tenant: &Tenant, keys: impl IntoIterator<Item = &'a EventKey>) {
        access_log::note_events(keys.into_iter().map(|key| tenant.secret.tag(&self.fed, &tenant.id, key)));
    }

    /// Refuses to show an event that holds a secret, which only the clouds may exchange.
    pub fn may_show(tenant: &TenantId, key: &EventKey) -> Result<(), Problem> {
        if tenant.is_reserved() && values::is_confidential(key) {
            return Err(Problem::new(
                Code::Forbidden,
                "secrets are shared only between the clouds; no route returns them",
            ));
        }
        Ok(())
    }

    /// Refuses the request on a follower. Only the leader can give an answer that depends on the latest signed note.
    pub fn must_lead(&self) -> Result<(), Problem> {
        let leadership = self.api.replica.leadership().borrow().clone();
        if leadership.is_leader {
            Ok(())
        } else {
            Err(Problem::not_leader(leadership.leader, self.api.federation.members()))
        }
    }

    pub fn known_cloud(&self, cloud: &CloudId) -> Result<(), Problem> {
        if self.api.directory.genesis.voter(cloud).is_some() {
            return Ok(());
        }
        let detail = format!("this cluster has no cloud {cloud}; GET /v1/status lists its clouds");
        Err(Problem::new(Code::NotFound, detail))
    }

    /// Waits until this node has applied the entry at `index`, so that clients read their own writes. After
    /// [`READ_YOUR_WRITES`] it returns without an error, and reads may then be stale.
    pub async fn applied_up_to(&self, index: u64) {
        let mut applied = self.api.replica.applied();
        let _ = timeout(READ_YOUR_WRITES, applied.wait_for(|applied| *applied >= index)).await;
    }

    /// Proposes a command, and waits until this node has applied it, so that the client's next request here sees it.
    pub async fn commit(&self, request_id: Option<RequestId>, command: Command) -> Result<Reply, Problem> {
        let committed = self.submits.propose(request_id, command).await.map_err(|error| self.refused(error))?;
        let reply = committed.reply?;
        self.applied_up_to(committed.index).await;
        Ok(reply)
    }

    /// A failed proposal as an answer that names the leader's address.
    pub fn refused(&self, error: ProposeError) -> Problem {
        match error {
            ProposeError::NotLeader { leader } => Problem::not_leader(leader, self.api.federation.members()),
            error => error.into(),
        }
    }
}
