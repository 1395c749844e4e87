//! The leader's tasks for erasure and retention: erasing due events, adopting the other clouds' erasure markers, and
//! forgetting the message ids of queues. Each node then scrubs its own files (`raft/src/scrub.rs`). An idle task has no
//! timer.

pub mod retention;

use crate::peers::Shared;
use crate::peers::replication::admission::Refused;
use crate::peers::requests::CloudRequest;
use futures::future::{join_all, try_join_all};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tercet_core::alerts::Severity;
use tercet_core::codec::{encode, list};
use tercet_core::command::Command;
use tercet_core::erasure::{self, ExpiredEvents, Holding, MAX_PAGE};
use tercet_core::ids::{CloudId, Tag, TenantId};
use tercet_core::queues::QueueName;
use tercet_core::queues::forget::{self, Sweep};
use tercet_core::records::Fatal;
use tercetd_raft::View;
use tokio::sync::watch;
use tokio::task::yield_now;
use tokio::time::{Instant, sleep, timeout_at};

/// The minimum time between two passes that find nothing to do.
const PAUSE: Duration = Duration::from_millis(250);
/// The pause after a page of waiting events of which none is due.
const PAGE_PAUSE: Duration = Duration::from_millis(20);
/// The pause before other clouds are asked about missing bodies, which usually arrive within it. It doubles while they have no marker.
const ASK_AFTER: Duration = Duration::from_secs(1);
const MAX_ASK_AFTER: Duration = Duration::from_secs(16);
const ASK_TIMEOUT: Duration = Duration::from_secs(5);
/// Retention pauses for this long after markers were adopted. Otherwise a renewed cloud would put every event whose marker it still
/// lacks on the waiting list, which is slow to work off. Each event gets one marker, so the pause ends.
const EXPIRY_PAUSE: Duration = Duration::from_secs(3);
/// The commands that expire events or adopt markers, and are proposed together. With one at a time, erasure falls behind busy clients.
const AT_ONCE: usize = 4;
/// How often a queue's ids are swept within the time for which it remembers them.
const SWEEPS: u64 = 4;
/// The largest marker that is adopted. A page of them fits into one answer.
const MAX_MARKER_BYTES: usize = (11 << 20) / MAX_PAGE;
/// How long proposals may fail before that raises an alert.
const BLOCKED_AFTER: Duration = Duration::from_secs(30);

/// Asks another cloud whether it holds each of these events, or has erased it.
#[derive(Serialize, Deserialize)]
pub(crate) struct AskHoldings(#[serde(deserialize_with = "list::<MAX_PAGE, _, _>")] Vec<Tag>);

#[derive(Serialize, Deserialize)]
pub(crate) struct Holdings(#[serde(deserialize_with = "list::<MAX_PAGE, _, _>")] Vec<Holding>);

impl CloudRequest for AskHoldings {
    const TOPIC: &'static str = "erasure/holdings";
    type Answer = Option<Holdings>;

    /// Decoding has bounded the list.
    fn admit(&mut self) -> Result<(), Refused> {
        Ok(())
    }

    /// An oversized marker counts as a body, so that no marker is adopted for its event.
    fn admit_answer(answer: &mut Self::Answer) -> Result<(), Refused> {
        let holdings = answer.iter_mut().flat_map(|holdings| &mut holdings.0);
        holdings.filter(|it| encode(&**it).len() > MAX_MARKER_BYTES).for_each(|it| *it = Holding::Body);
        Ok(())
    }

    async fn answer(self, shared: &Shared, _: &CloudId) -> Option<Holdings> {
        let read = |view: View<'_>| self.0.iter().map(|tag| erasure::holding(view.state, view.records, tag)).collect();
        shared.replica.read(read).ok().map(Holdings)
    }
}

pub(crate) async fn lead(shared: Arc<Shared>) {
    let expire_from = watch::Sender::new(Instant::now());
    // These tasks end only when the replica stops, and the replica reports the reason.
    let _ = tokio::join!(
        erase(&shared, expire_from.subscribe()),
        adopt_markers(&shared, &expire_from),
        forget_ids(&shared)
    );
}

/// Returns whether the command was committed.
async fn propose(shared: &Shared, command: erasure::Command) -> bool {
    let failure = shared.replica.propose(None, Command::Erasure(command)).await.err();
    let message = failure.as_ref().map(|why| format!("this cloud cannot erase events or forget ids: {why}"));
    let alerts = shared.replica.local_alerts().while_leading().after(BLOCKED_AFTER);
    alerts.set("erasure", "blocked", Severity::High, message);
    failure.is_none()
}

async fn erase(shared: &Shared, expire_from: watch::Receiver<Instant>) -> Result<(), Fatal> {
    let replica = &shared.replica;
    let (mut agreed, mut applied) = (replica.agreed(), replica.applied());
    while !replica.read(|view| Ok(view.state.erasure().is_used()))? {
        if agreed.changed().await.is_err() {
            return Ok(());
        }
    }
    let (mut cursor, mut has_failed, mut ahead) = (None, false, BTreeMap::<TenantId, Ahead>::new());
    loop {
        if cursor.is_none() {
            applied.mark_unchanged();
        }
        for rejection in replica.read(|view| erasure::rejections(view.state, view.records, cursor.as_deref()))? {
            has_failed |= replica.propose(None, Command::Events(rejection)).await.is_err();
        }
        let due = replica.read(|view| erasure::due((view.state, view.state.queues()), view.records, &mut cursor))?;
        let mut has_advanced = false;
        let is_paused = Instant::now() < *expire_from.borrow();
        let expiring = if is_paused { Vec::new() } else { replica.read(|view| erasure::expiring(view.records))? };
        for command in due.into_iter().chain(expiring) {
            let mut commands = match &command {
                erasure::Command::Expire { tenant } => {
                    ahead.entry(tenant.clone()).or_default().next(shared, tenant).await?
                }
                _ => Vec::new(),
            };
            commands.extend(commands.is_empty().then_some(command));
            for is_committed in join_all(commands.into_iter().map(|command| propose(shared, command))).await {
                (has_advanced, has_failed) = (has_advanced || is_committed, has_failed || !is_committed);
            }
        }
        if has_advanced {
            continue;
        }
        sleep(if cursor.is_some() { PAGE_PAUSE } else { PAUSE }).await;
        if cursor.is_none() && !is_paused && !std::mem::take(&mut has_failed) && applied.changed().await.is_err() {
            return Ok(());
        }
    }
}

/// The commands for a tenant's next expired events: those that erase them in the order in which they are stored, and then
/// the `Expire` commands that pass over them. Any of them may be lost, because a later `Expire` erases whatever is left.
#[derive(Default)]
struct Ahead {
    commands: std::vec::IntoIter<erasure::Command>,
    /// The position in the audit log below which the events have been sorted.
    end: u64,
}

impl Ahead {
    async fn next(&mut self, shared: &Shared, tenant: &TenantId) -> Result<Vec<erasure::Command>, Fatal> {
        if self.commands.len() == 0
            && let Some(mut events) =
                shared.replica.read(|view| ExpiredEvents::after(view.records, tenant, self.end))?
        {
            let mut pages = 1;
            while !shared.replica.read(|view| events.step(view.state, view.records))? {
                pages += 1;
                yield_now().await;
            }
            let (end, mut commands) = (events.end(), events.commands());
            commands.resize(commands.len() + pages, erasure::Command::Expire { tenant: tenant.clone() });
            *self = Self { end, commands: commands.into_iter() };
        }
        Ok(self.commands.by_ref().take(AT_ONCE).collect())
    }
}

/// Adopts the other clouds' erasure markers for events whose bodies are missing here. It runs even if this cloud knows
/// no erasure order, because a renewed cloud may not have the register yet.
async fn adopt_markers(shared: &Shared, expire_from: &watch::Sender<Instant>) -> Result<(), Fatal> {
    let (mut applied, mut pause) = (shared.replica.applied(), ASK_AFTER);
    loop {
        applied.mark_unchanged();
        if shared.replica.read(|view| Ok(view.state.missing_bodies(1).is_empty()))? {
            if applied.changed().await.is_err() {
                return Ok(());
            }
            pause = ASK_AFTER;
        }
        sleep(pause).await;
        let (mut cursor, mut has_adopted) = (None, false);
        loop {
            let mut pages = Vec::new();
            while pages.len() < AT_ONCE && (pages.is_empty() || cursor.is_some()) {
                pages.push(shared.replica.read(|view| erasure::unexplained(view.state, view.records, &mut cursor))?);
            }
            let adopted =
                try_join_all(pages.iter().filter(|tags| !tags.is_empty()).map(|tags| adopt(shared, tags))).await?;
            if adopted.contains(&Some(true)) {
                has_adopted = true;
                expire_from.send_replace(Instant::now() + EXPIRY_PAUSE);
            }
            if cursor.is_none() || adopted.contains(&None) {
                break;
            }
            yield_now().await;
        }
        pause = if has_adopted { PAUSE } else { MAX_ASK_AFTER.min(2 * pause) };
    }
}

/// Adopts the markers on which the other clouds agree, and returns whether any was stored. `None` unless each cloud answered.
async fn adopt(shared: &Shared, tags: &[Tag]) -> Result<Option<bool>, Fatal> {
    let others = shared.unconvicted_clouds();
    let asked = others.iter().map(|cloud| shared.request(cloud, AskHoldings(tags.to_vec()), ASK_TIMEOUT));
    let complete = |answer: Option<Option<Holdings>>| answer.flatten().filter(|it| it.0.len() == tags.len());
    let Some(answers) = join_all(asked).await.into_iter().map(complete).collect::<Option<Vec<_>>>() else {
        return Ok(None);
    };
    let agreed = |(at, tag): (usize, &Tag)| {
        erasure::agreed_marker(answers.iter().map(|answer| &answer.0[at])).map(|marker| (*tag, marker.clone()))
    };
    let markers: Vec<_> = tags.iter().enumerate().filter_map(agreed).collect();
    if markers.is_empty() || !propose(shared, erasure::Command::Adopt { markers }).await {
        return Ok(Some(false));
    }
    // The state machine may refuse a lying cloud's marker, which must not pause retention again and again.
    shared.replica.read(|view| {
        let stored = tags.iter().find_map(|tag| erasure::marker(view.records, tag).transpose());
        Ok(Some(stored.transpose()?.is_some()))
    })
}

async fn forget_ids(shared: &Shared) -> Result<(), Fatal> {
    let (mut agreed, mut swept) = (shared.replica.agreed(), BTreeMap::<QueueName, Instant>::new());
    loop {
        agreed.mark_unchanged();
        let declared = shared.replica.read(|view| match view.state.erasure().is_used() {
            true => forget::declared(view.records),
            false => Ok(Vec::new()),
        })?;
        let (before, mut next) = (std::mem::take(&mut swept), None::<Instant>);
        for (queue, ids_ms) in declared {
            let interval = Duration::from_millis(ids_ms / SWEEPS);
            let last = match before.get(&queue).filter(|last| last.elapsed() < interval) {
                Some(last) => *last,
                None => sweep(shared, &queue).await.map(|()| Instant::now())?,
            };
            next = Some(next.map_or(last + interval, |next| next.min(last + interval)));
            swept.insert(queue, last);
        }
        let changed = match next {
            Some(next) => timeout_at(next, agreed.changed()).await.unwrap_or(Ok(())),
            None => agreed.changed().await,
        };
        if changed.is_err() {
            return Ok(());
        }
        sleep(PAUSE).await;
    }
}

async fn sweep(shared: &Shared, queue: &QueueName) -> Result<(), Fatal> {
    let mut after = None;
    loop {
        let page = shared.replica.read(|view| Sweep::page(view.records, queue, after, view.now))?;
        if page.has_work() {
            // The next sweep repeats a page that fails.
            propose(shared, erasure::Command::ForgetIds { queue: queue.clone(), after }).await;
        }
        after = page.next();
        if after.is_none() {
            return Ok(());
        }
        sleep(PAGE_PAUSE).await;
    }
}
