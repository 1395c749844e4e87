//! The leader's work on the audit log: it derives the next cut or verifies another cloud's (`next.rs`), votes for it
//! (`vote.rs`), and stores the entries of agreed cuts (`list.rs`). That is no controller, because deriving can take longer
//! than a controller's round, and a waiting reader cannot wait for one.

pub mod anchors;
pub mod cursors;
mod list;
mod next;
pub mod snapshots;
mod vote;

pub use list::FetchPage;

use crate::peers::Shared;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tercet_core::alerts::Severity;
use tercet_core::audit::{self, Cut, Derivation};
use tercet_core::records::{Fatal, Records};
use tercetd_host::mutex::lock;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout};

/// How often the leader looks whether a cut is due, without and with a waiting reader, and while nothing happens.
const POLL: Duration = Duration::from_millis(200);
const POLL_FOR_READER: Duration = Duration::from_millis(25);
const REST: Duration = Duration::from_secs(5);
/// The least time between two rounds, whatever wakes the task.
const GAP: Duration = Duration::from_millis(5);
/// How long the log may wait for a cut or its entries before that raises an alert.
const STALLED_AFTER: Duration = Duration::from_secs(120);
/// How long a request for a cut is pursued.
pub const REQUEST_LIFE: Duration = Duration::from_secs(30);

/// The state that the leader's audit task shares with the API.
#[derive(Default)]
pub struct Cuts {
    /// The heads that the latest request wants in a cut, and when it came.
    requested: Mutex<Option<(Cut, Instant)>>,
    /// The last listed cut and the sealed height. Each waiting reader holds one receiver.
    progress: watch::Sender<(u64, u64)>,
    /// Tells the task of a request or a reader.
    asked: Notify,
}

impl Cuts {
    /// Has this cloud ask for a cut whenever there are new events, for as long as the receiver lives. The receiver sees a
    /// change when the log grows, or more of it is sealed. Only a leader acts on it.
    pub fn wait_as_reader(&self) -> watch::Receiver<(u64, u64)> {
        let reader = self.progress.subscribe();
        self.asked.notify_one();
        reader
    }

    pub fn readers(&self) -> usize {
        self.progress.receiver_count()
    }
}

/// Asks for cuts until one contains the votes that this cloud holds now, and returns those heads. Only a leader acts on it.
pub fn request_cut(shared: &Shared) -> Result<Cut, Fatal> {
    let heads = shared.replica.read(|view| audit::draft(view.state, view.records, &last(view.records)?, u64::MAX))?;
    *lock(&shared.domains().cuts.requested) = Some((heads.clone(), Instant::now()));
    shared.domains().cuts.asked.notify_one();
    Ok(heads)
}

/// Whether a cut contains requested heads. The last leaves of an absent cloud may be known here alone, so they are not waited for.
pub fn contains(shared: &Shared, cut: &Cut, heads: &Cut) -> bool {
    let connected = shared.connected_clouds();
    audit::stale_clouds(cut, cut, heads).iter().all(|cloud| *cloud != shared.me && !connected.contains(cloud))
}

fn last(records: &dyn Records) -> Result<Cut, Fatal> {
    Ok(audit::last_cut(records)?.map(|it| it.cut).unwrap_or_default())
}

/// The outcome of one round of the leader's audit task.
enum Round {
    Listed,
    /// Every event is listed, and no proposal is open.
    Resting,
    /// No cut is due yet.
    Idle,
    /// Likewise, but a reader waits, and one will be due within a second.
    Soon,
    /// The audit log cannot advance, for the given reason.
    Waiting(String),
    /// No cut is agreed for the given reason, although two working clouds are connected.
    Disagreeing(String),
}

pub(crate) async fn lead(shared: Arc<Shared>) {
    // `run` fails only when the replica has stopped, and the replica reports the cause.
    let _ = run(&shared).await;
}

async fn run(shared: &Shared) -> Result<(), Fatal> {
    shared.replica.until_started().await;

    let alerts = shared.replica.local_alerts().while_leading().after(STALLED_AFTER);
    let (mut next, mut lister) = (next::NextCut::new(), list::Lister::default());
    let mut disagrees_since = None;
    let cuts = &shared.domains().cuts;
    let (mut applied, mut steps) = (shared.replica.applied(), shared.replica.register_steps());
    loop {
        shared.replica.until_replayed().await;
        applied.mark_unchanged();
        steps.mark_unchanged();

        let progress =
            shared.replica.read(|view| Ok((audit::listed(view.records)?.cut, view.state.register().sealed())))?;
        cuts.progress.send_if_modified(|known| std::mem::replace(known, progress) != progress);

        let round = match shared.replica.read(|view| audit::unlisted(view.records))? {
            Some(unlisted) => {
                let derived = next.take(&unlisted.cut);
                lister.list(shared, unlisted, derived).await?
            }
            None => next.round(shared).await?,
        };

        disagrees_since = matches!(round, Round::Disagreeing(_)).then(|| disagrees_since.unwrap_or_else(Instant::now));
        match &round {
            Round::Disagreeing(why) if disagrees_since.is_some_and(|since| since.elapsed() >= STALLED_AFTER) => {
                let absent = shared.other_clouds().into_iter().find(|cloud| !shared.connected_clouds().contains(cloud));
                let message = format!("{why}. To go on, {}", shared.way_out(absent.as_ref()));
                alerts.raise("audit", "stalled", Severity::Critical, message);
            }
            Round::Waiting(why) | Round::Disagreeing(why) => alerts.raise("audit", "stalled", Severity::High, why),
            Round::Listed | Round::Resting | Round::Idle | Round::Soon => alerts.clear("audit", "stalled"),
        }
        if matches!(round, Round::Listed) {
            continue;
        }

        // Another cloud's proposal, and its execution, each come with a step of the register.
        let earliest = sleep(GAP);
        let has_leaves = async {
            match round {
                Round::Resting if cuts.readers() > 0 => _ = timeout(REST, applied.changed()).await,
                Round::Resting => _ = tokio::join!(timeout(REST, applied.changed()), sleep(POLL)),
                Round::Soon => sleep(POLL_FOR_READER).await,
                _ => sleep(POLL).await,
            }
        };
        tokio::select! {
            biased;
            Ok(()) = steps.changed() => {}
            () = cuts.asked.notified() => {}
            () = has_leaves => {}
        }
        earliest.await;
    }
}

/// Derives the entries of `cut`, taking the state lock for one step at a time. `None` if this cloud lacks leaves, or the log has
/// moved from `before` meanwhile.
async fn derive(shared: &Shared, before: &Cut, cut: &Cut) -> Result<Option<Derivation>, Fatal> {
    let started = on(shared, before, |state, records| Derivation::new(state, records, before, cut))?;
    let Some(mut derivation) = started.flatten() else { return Ok(None) };
    while let Some(is_done) = on(shared, before, |state, records| derivation.step(state, records))? {
        if is_done {
            return Ok(Some(derivation));
        }
        tokio::task::yield_now().await;
    }
    Ok(None)
}

/// Reads the state, unless its last listed cut is no longer `before`.
fn on<R>(
    shared: &Shared,
    before: &Cut,
    read: impl FnOnce(&tercet_core::state::State, &dyn Records) -> Result<R, Fatal>,
) -> Result<Option<R>, Fatal> {
    shared.replica.read(|view| (last(view.records)? == *before).then(|| read(view.state, view.records)).transpose())
}
