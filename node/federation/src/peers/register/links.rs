//! Tells the protocol how long a round trip takes, and which peers are gone. Only its timers depend on that. Also raises
//! the alert for clocks that are too far apart, because a proposal then gets no second vote, and nothing is seen to wait.

use super::changed;
use crate::peers::Shared;
use crate::peers::health::peer_status::Link;
use crate::peers::replication::admission::Refused;
use crate::peers::requests::CloudRequest;
use futures::future::join_all;
use serde::{Deserialize, Serialize};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tercet_core::alerts::Severity;
use tercet_core::genesis::CLOUDS;
use tercet_core::ids::CloudId;
use tercet_core::ordering::MAX_SKEW_MS;
use tercet_core::records::Fatal;
use tercet_core::register::driver::{Input, Links};
use tercet_core::time::WallMillis;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

/// A peer is suspected after so long without a connection, or without an answer.
const UNCONNECTED: Duration = Duration::from_millis(300);
const SILENT: Duration = Duration::from_secs(1);
const PING_TIMEOUT: Duration = Duration::from_secs(10);
/// The interval between pings while the register is busy.
const PING_EVERY: Duration = Duration::from_secs(1);
/// Each cloud commits once when it receives a statement, and once when it has signed its own.
const COMMITS_PER_ROUND_TRIP: u64 = 4;
/// A shorter round trip would not shorten the timeout.
const MIN_ROUND_TRIP_MS: u64 = 50;

/// This leader's contact with each cloud, in the order of the genesis.
type Contacts = watch::Sender<[Contact; CLOUDS]>;

#[derive(Clone, Copy, Default)]
struct Contact {
    /// The time that the last ping took, unless the peer is suspected since.
    ping: Option<Duration>,
    is_suspect: bool,
    /// Whether its clock was then too far from this node's.
    is_skewed: bool,
}

/// A ping, which waits in the same queues as the protocol's messages.
#[derive(Serialize, Deserialize)]
pub(crate) struct AskTime;

impl CloudRequest for AskTime {
    const TOPIC: &'static str = "register/time";
    type Answer = WallMillis;

    fn admit(&mut self) -> Result<(), Refused> {
        Ok(())
    }

    /// The time is only compared, for an alert.
    fn admit_answer(_: &mut Self::Answer) -> Result<(), Refused> {
        Ok(())
    }

    async fn answer(self, shared: &Shared, _: &CloudId) -> Self::Answer {
        shared.env.wall.now()
    }
}

pub(super) async fn run(shared: Arc<Shared>) -> Result<(), Fatal> {
    // An unused register has no timers.
    let mut steps = shared.replica.register_steps();
    while shared.replica.read(|view| Ok(view.state.register().links()))?.is_none() {
        changed(&mut steps).await;
    }

    let contacts = Contacts::default();
    let clouds = shared.other_clouds();
    tokio::select! {
        biased;
        _ = join_all(clouds.iter().map(|cloud| watch_peer(&shared, cloud, &contacts))) => Ok(()),
        stopped = report(&shared, contacts.subscribe()) => stopped,
    }
}

/// Proposes the contacts whenever they differ enough from what the protocol knows.
async fn report(shared: &Shared, mut watched: watch::Receiver<[Contact; CLOUDS]>) -> Result<(), Fatal> {
    loop {
        changed(&mut watched).await;
        let contacts = *watched.borrow_and_update();
        alert(shared, &contacts);
        let known = shared.replica.read(|view| Ok(view.state.register().links()))?.unwrap_or_default();

        // The nearer peer counts, so that a faulty one cannot lengthen the timeout.
        let commits_ms = COMMITS_PER_ROUND_TRIP * shared.register.commit_ms.load(Ordering::Relaxed);
        let nearest = contacts.iter().filter_map(|contact| contact.ping).min();
        let measured = nearest.map(|ping| (ping.as_millis() as u64 + commits_ms).max(MIN_ROUND_TRIP_MS));

        // Every measurement differs a little, and each proposal is a step.
        let differs = |ms: &u64| !(known.round_trip_ms / 2..=known.round_trip_ms * 5 / 4).contains(ms);
        let links = Links {
            round_trip_ms: measured.filter(differs).unwrap_or(known.round_trip_ms),
            suspects: (0..CLOUDS).filter(|cloud| contacts[*cloud].is_suspect).collect(),
        };
        if links != known && !shared.order(Input::Links(links)).await {
            watched.mark_changed();
        }
    }
}

/// Raises the alert if a peer answers, and none that does has a clock near this node's.
fn alert(shared: &Shared, contacts: &[Contact; CLOUDS]) {
    let answering = Vec::from_iter(contacts.iter().filter(|contact| contact.ping.is_some()));
    let message = (!answering.is_empty() && answering.iter().all(|contact| contact.is_skewed)).then(|| {
        format!(
            "the clock of cloud {} is more than five minutes from that of each cloud that answers, so it takes no part in \
             changes and failovers; correct the clocks that `tercet status` names",
            shared.me
        )
    });
    shared.replica.local_alerts().while_leading().set("register", "clocks", Severity::High, message);
}

async fn watch_peer(shared: &Shared, cloud: &CloudId, contacts: &Contacts) {
    let set = |contact| contacts.send_modify(|all| all[shared.position_of(cloud)] = contact);
    let suspect = || set(Contact { is_suspect: true, ..Contact::default() });

    let mut steps = shared.replica.register_steps();
    loop {
        let link = if_late(UNCONNECTED, connection(shared, cloud), suspect).await;

        let asked = Instant::now();
        let Some(time) = if_late(SILENT, shared.request(cloud, AskTime, PING_TIMEOUT), suspect).await else {
            // A lost connection ends the pause, because the peer is suspected only some time after that.
            let _ = timeout(PING_EVERY, link.wishes.closed()).await;
            continue;
        };
        let is_skewed = time.0.abs_diff(shared.env.wall.now().0) > MAX_SKEW_MS;
        set(Contact { ping: Some(asked.elapsed()), is_suspect: false, is_skewed });

        // A corrected clock must end the alert, even if nothing else happens.
        let busy = async {
            sleep(PING_EVERY).await;
            steps.mark_unchanged();
            if !is_skewed {
                changed(&mut steps).await;
            }
        };
        tokio::select! {
            biased;
            () = link.wishes.closed() => {}
            () = busy => {}
        }
    }
}

async fn connection(shared: &Shared, cloud: &CloudId) -> Link {
    let mut connections = shared.watch_connections();
    loop {
        if let Some(link) = shared.peer_status.link(cloud).filter(|link| !link.wishes.is_closed()) {
            return link;
        }
        changed(&mut connections).await;
    }
}

/// Awaits `work`, and calls `late` meanwhile if that takes longer than `limit`.
async fn if_late<T>(limit: Duration, work: impl Future<Output = T>, late: impl FnOnce()) -> T {
    let mut work = pin!(work);
    if let Ok(done) = timeout(limit, &mut work).await {
        return done;
    }

    late();
    work.await
}
