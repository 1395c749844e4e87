//! Long polls for an event's level. Waiters are indexed by the event's tag and woken when its level changes, so applying an entry costs
//! nothing for unrelated waiters.

use super::error::Problem;
use super::{Context, Stopping};
use crate::resources::finality::listing::{OWN_SOURCES, READ_RUN};
use serde::Deserialize;
use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;
use tercet_core::events::Level;
use tercet_core::fact::{Fact, LedgerFact};
use tercet_core::ids::{Hash, Tag, TenantId};
use tercet_core::records::TagHashes;
use tercetd_host::mutex::lock;
use tercetd_raft::Replica;
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout_at};
use utoipa::{IntoParams, ToSchema};

/// The most requests that wait for a level at once.
pub const MAX_WAITERS: usize = 10_000;
const DEFAULT_WAIT: Duration = Duration::from_secs(10);
/// The longest wait; clients ask again.
pub const MAX_WAIT: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum WaitFor {
    Final,
    Sealed,
}

/// `?wait=final|sealed&timeoutMs=`.
#[derive(Debug, Clone, Copy, Default, Deserialize, IntoParams)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct WaitSearch {
    /// Succeed only once the event has this level. The wait ends early if it is QUARANTINED, or FINAL in degraded mode.
    #[param(inline)]
    pub wait: Option<WaitFor>,
    /// How long to wait at most, in milliseconds: 10000 if absent, at most 60000.
    pub timeout_ms: Option<u64>,
}

impl WaitSearch {
    fn limit(self) -> Duration {
        self.timeout_ms.map_or(DEFAULT_WAIT, Duration::from_millis).min(MAX_WAIT)
    }
}

impl WaitFor {
    /// Whether an event at this level ends the wait. QUARANTINED ends it too, because such an event rarely changes
    /// again.
    fn is_met(self, level: Level) -> bool {
        match self {
            Self::Final => matches!(level, Level::Final | Level::Sealed | Level::Quarantined),
            Self::Sealed => matches!(level, Level::Sealed | Level::Quarantined),
        }
    }
}

#[derive(Default)]
pub struct Waiters(Mutex<Table>);

#[derive(Default)]
struct Table {
    count: usize,
    by_tag: HashMap<Tag, (Arc<Notify>, usize), TagHashes>,
    /// The manual tenants for which somebody has waited, or read the metrics.
    by_tenant: BTreeMap<TenantId, Review>,
}

struct Review {
    /// Changes when the tenant gets an event.
    news: watch::Sender<()>,
    /// When this cloud last voted on one of its waiting events, or else when this node began to watch.
    decided_at: Instant,
}

impl Table {
    fn review(&mut self, tenant: &TenantId) -> &Review {
        let new = || Review { news: watch::Sender::default(), decided_at: Instant::now() };
        self.by_tenant.entry(tenant.clone()).or_insert_with(new)
    }
}

/// One waiting request. Dropping it frees its slot.
struct Waiter<'a> {
    waiters: &'a Waiters,
    tag: Tag,
    changed: Arc<Notify>,
}

impl Waiters {
    /// Begins to listen to facts. The task ends with the replica or with the last handler.
    pub fn start(replica: &Replica) -> Arc<Self> {
        let waiters = Arc::new(Self::default());
        tokio::spawn(wake(replica.facts(), Arc::downgrade(&waiters)));
        waiters
    }

    pub fn count(&self) -> usize {
        lock(&self.0).count
    }

    fn enter(&self, tag: Tag) -> Result<Waiter<'_>, Problem> {
        let mut table = lock(&self.0);
        if table.count >= MAX_WAITERS {
            return Err(Problem::overloaded("waiting requests", MAX_WAITERS));
        }
        table.count += 1;
        let (changed, users) = table.by_tag.entry(tag).or_default();
        *users += 1;
        Ok(Waiter { waiters: self, tag, changed: changed.clone() })
    }

    /// Sees a change whenever the tenant gets an event. It is `None` if too many wait for that.
    pub fn news_of(&self, tenant: &TenantId) -> Option<watch::Receiver<()>> {
        let mut table = lock(&self.0);
        let news = &table.review(tenant).news;
        (news.receiver_count() < MAX_WAITERS).then(|| news.subscribe())
    }

    /// How long this node has seen no decision of this cloud in the tenant.
    pub fn silence_of(&self, tenant: &TenantId) -> Duration {
        lock(&self.0).review(tenant).decided_at.elapsed()
    }

    fn wake(&self, facts: &[Fact]) {
        let mut table = lock(&self.0);
        for fact in facts {
            match fact {
                Fact::Ledger(LedgerFact::LevelChanged { tag, .. }) => {
                    table.by_tag.get(tag).into_iter().for_each(|(changed, _)| changed.notify_waiters());
                }
                Fact::Ledger(LedgerFact::EventAccepted { tenant, .. }) => {
                    table.by_tenant.get(tenant).into_iter().for_each(|it| it.news.send_replace(()));
                }
                Fact::Ledger(LedgerFact::Voted { tenant, key, .. }) if !OWN_SOURCES.contains(&key.source()) => {
                    table.by_tenant.get_mut(tenant).into_iter().for_each(|it| it.decided_at = Instant::now());
                }
                _ => {}
            }
        }
    }

    fn wake_all(&self) {
        let table = lock(&self.0);
        table.by_tag.values().for_each(|(changed, _)| changed.notify_waiters());
        table.by_tenant.values().for_each(|it| it.news.send_replace(()));
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        let mut table = lock(&self.waiters.0);
        table.count -= 1;
        if let Some((_, users)) = table.by_tag.get_mut(&self.tag) {
            *users -= 1;
            if *users == 0 {
                table.by_tag.remove(&self.tag);
            }
        }
    }
}

async fn wake(mut facts: tokio::sync::broadcast::Receiver<Arc<tercetd_raft::FactBatch>>, waiters: Weak<Waiters>) {
    loop {
        let batch = facts.recv().await;
        let Some(waiters) = waiters.upgrade() else { return };
        match batch {
            Ok(batch) if !batch.facts.is_empty() => waiters.wake(&batch.facts),
            // Facts may have been missed, so every waiter must read its level again.
            Ok(_) | Err(RecvError::Lagged(_)) => waiters.wake_all(),
            Err(RecvError::Closed) => return,
        }
    }
}

/// An event, or one content under its key.
pub type Subject = (Tag, Option<Hash>);

/// Waits until all events of a batch have the requested level, and updates their levels.
pub async fn wait_for_levels(
    context: &Context,
    stopping: &Stopping,
    events: Vec<(Subject, &mut Level)>,
    search: WaitSearch,
) -> Result<(), Problem> {
    let mut levels = Vec::from_iter(events.iter().map(|(_, level)| Some(**level)));
    let subjects = events.iter().map(|(subject, _)| *subject);
    wait_for_known_levels(context, stopping, subjects.zip(&mut levels).collect(), search).await?;
    events.into_iter().zip(levels).for_each(|((_, level), reached)| *level = reached.unwrap_or(*level));
    Ok(())
}

/// The same for events that may not have reached this cloud yet. Logs are ordered, so it waits for the last event first; the others
/// then rarely need a wait.
pub async fn wait_for_known_levels(
    context: &Context,
    stopping: &Stopping,
    mut events: Vec<(Subject, &mut Option<Level>)>,
    search: WaitSearch,
) -> Result<(), Problem> {
    let Some(wanted) = search.wait else { return Ok(()) };
    let deadline = Instant::now() + search.limit();
    let is_open = |level: &Option<Level>| !level.is_some_and(|level| wanted.is_met(level));
    events.retain(|(_, level)| is_open(level));

    if let Some((subject, level)) = events.pop() {
        *level = wait_for(context, stopping, subject, wanted, deadline).await?.or(*level);
    }
    for run in events.chunks_mut(READ_RUN) {
        context.api.replica.read(|view| {
            for ((tag, content), level) in run {
                **level = view.state.level_of(view.records, tag, content.as_ref())?.or(**level);
            }
            Ok(())
        })?;
        tokio::task::yield_now().await;
    }
    for (subject, level) in events.into_iter().filter(|(_, level)| is_open(level)) {
        *level = wait_for(context, stopping, subject, wanted, deadline).await?.or(*level);
    }
    Ok(())
}

/// Waits as the query asks, and returns the level then; `None` if it asks for nothing, or while the event is unknown here.
pub async fn wait_for_level(
    context: &Context,
    stopping: &Stopping,
    subject: Subject,
    search: WaitSearch,
) -> Result<Option<Level>, Problem> {
    match search.wait {
        Some(wanted) => wait_for(context, stopping, subject, wanted, Instant::now() + search.limit()).await,
        None => Ok(None),
    }
}

async fn wait_for(
    context: &Context,
    stopping: &Stopping,
    (tag, content): Subject,
    wanted: WaitFor,
    deadline: Instant,
) -> Result<Option<Level>, Problem> {
    let waiter = context.waiters.enter(tag)?;
    loop {
        // Listening begins before the level is read, so no change falls in between.
        let mut changed = std::pin::pin!(waiter.changed.notified());
        changed.as_mut().enable();
        let level = context.api.replica.read(|view| view.state.level_of(view.records, &tag, content.as_ref()))?;
        // While a cloud is down no event can become SEALED, so requests waiting for SEALED return at FINAL.
        if level.is_some_and(|level| wanted.is_met(level) || (level == Level::Final && !context.down().is_empty())) {
            return Ok(level);
        }
        let over = tokio::select! {
            woken = timeout_at(deadline, changed) => woken.is_err(),
            () = stopping.wait() => true,
        };
        if over {
            return Ok(level);
        }
    }
}
