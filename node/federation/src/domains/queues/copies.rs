//! Replicates queue messages between clouds. It sends batches of copies (parcels) to another cloud, and receives them.

use super::intake::Extent;
use super::serve::until;
use super::{Failed, QueueLeader, admission, expect_honest, intake, takeover, upkeep};
use crate::peers::Shared;
use crate::peers::replication::admission::{Refused, require};
use crate::peers::requests::CloudRequest;
use futures::future::{Either, FutureExt};
use futures::stream::{FuturesOrdered, StreamExt};
use serde::{Deserialize, Serialize};
use std::time::Duration;
use tercet_core::genesis::CLOUDS;
use tercet_core::ids::CloudId;
use tercet_core::queues::copies::{CopyBatch, Has, Mark};
use tercet_core::records::Fatal;
use tercet_core::rejection::Code;
use tercet_core::time::Millis;
use tercetd_raft::ProposeError;
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};

/// While there is nothing to send, the other cloud is asked at this interval which copies it holds, because it may have
/// lost some.
const QUIET: Duration = Duration::from_secs(1);
/// New messages are batched for this long unless a publisher waits for their copies. A message that is acknowledged
/// meanwhile is sent without its content.
const GATHER: Duration = Duration::from_millis(50);
/// The first backoff after a parcel that got no answer. It doubles.
const PAUSE: Duration = Duration::from_millis(100);
const MAX_PAUSE: Duration = Duration::from_secs(10);
const TIMEOUT: Duration = Duration::from_secs(10);
/// How much longer the third cloud's updates wait to be relayed, while the receiver keeps getting parcels from that cloud. After a burst
/// it is seconds behind, and would get every message twice. The bound keeps a slow link or a faulty cloud from stopping the relay.
const CATCH_UP_MS: u64 = 10_000;

/// Over a long distance, this many parcels are in flight, evenly spaced, so that a request does not wait for an earlier parcel's
/// round trip as well as its own. Closer spacing would only make the parcels smaller.
const MAX_IN_FLIGHT: u32 = 8;
const MIN_SPACING: Duration = Duration::from_millis(4);

/// The receiver's position in the third cloud's journal, and when it last moved.
#[derive(Default)]
struct Progress {
    read: Option<Mark>,
    moved: Option<Instant>,
}

impl Progress {
    /// Notes the position in the receiver's latest answer, and returns whether it is still moving.
    fn observe(&mut self, read: Mark) -> bool {
        if self.read.replace(read).is_some_and(|before| before != read) {
            self.moved = Some(Instant::now());
        }
        self.moved.is_some_and(|at| at.elapsed() < QUIET)
    }
}

/// The sending of this cloud's journal to one other cloud.
struct Sender<'a> {
    shared: &'a Shared,
    leader: &'a QueueLeader,
    to: &'a CloudId,
    /// The positions of this cloud and of the receiver in the genesis.
    me: usize,
    there: usize,
    /// The shortest round trip since the receiver connected.
    round_trip: Option<Duration>,
    /// The receiver's latest answer.
    has: Option<Has>,
    /// The receiver's leadership, and the page up to which that has taken updates.
    updated: (u64, u64),
}

impl Sender<'_> {
    fn pack(&self, pages: u64, has: Has) -> Result<Option<Box<CopyBatch>>, Fatal> {
        self.shared.replica.read(|view| {
            let queues = view.state.queues();
            let has = if pages < queues.trimmed_pages() { has.only_of(self.me) } else { has };
            let relays_now = *self.leader.urgent.borrow() > pages.max(queues.own_pages());
            Ok(queues.parcel_from(&self.shared.me, view.records, (pages, &has), view.now, relays_now)?.map(Box::new))
        })
    }

    /// The parcel that follows one in flight. A scan of all messages has none.
    fn pack_after(&self, after: Mark) -> Result<Option<NextCopies>, Fatal> {
        let can_follow = self.shared.replica.read(|view| {
            let queues = view.state.queues();
            Ok(queues.pages_upto(view.records, &after)? == after.page && after.page >= queues.trimmed_pages())
        })?;
        match self.has {
            Some(has) if can_follow && !self.shared.is_outdated()? => {
                Ok(self.pack(after.page, has)?.map(|parcel| NextCopies { after, copies: Copies(Some(parcel)) }))
            }
            _ => Ok(None),
        }
    }

    /// Sends updates for one `QUIET` period to a cloud that has read `pages` pages, and lacks the space for more.
    async fn send_updates(&mut self, has: Has, pages: u64) -> Result<(), Fatal> {
        let end = Instant::now() + QUIET;
        let trimmed = self.shared.replica.read(|view| Ok(view.state.queues().trimmed_pages()))?;

        // The receiver's next leader may have started from a backup.
        let earlier = if self.updated.0 == has.session { self.updated.1 } else { 0 };
        let mut after = earlier.max(pages).max(trimmed);

        let mut urgent = self.leader.urgent.subscribe();
        while Instant::now() < end {
            let Some(parcel) = self.pack(after, has)?.filter(|parcel| parcel.upto.page > after) else {
                let _ = timeout_at(end, urgent.changed()).await;
                continue;
            };

            let upto = parcel.upto;
            if !matches!(self.shared.request(self.to, Updates(parcel), TIMEOUT).await, Some(Ok(()))) {
                sleep_until(end).await;
                break;
            }

            // The journal may have been trimmed meanwhile, and the position of a scan is no page.
            after = after.max(self.shared.replica.read(|view| view.state.queues().pages_upto(view.records, &upto))?);
            self.updated = (has.session, after);
            self.leader.updated.send_modify(|updated| updated[self.there] = after);
        }

        Ok(())
    }

    /// Sends a parcel, and further ones while it is in flight. Returns the last answer, with the number of pages that the receiver has.
    async fn exchange(&mut self, parcel: Option<Box<CopyBatch>>) -> Result<Option<Result<(Has, u64), Failed>>, Fatal> {
        let Self { shared, leader, to, me, there, .. } = *self;
        let (begun, round_trip) = (Instant::now(), self.round_trip.unwrap_or_default());
        let spacing = MIN_SPACING.max(round_trip / MAX_IN_FLIGHT);
        let with = |upto: Option<Mark>| move |answer| (upto, answer);
        let upto = parcel.as_ref().map(|parcel| parcel.upto);
        let first = Either::Left(shared.request(to, Copies(parcel), TIMEOUT));
        let mut flights = FuturesOrdered::from_iter([first.map(with(upto))]);
        let (mut last, mut due) = (upto.or(self.has.map(|has| has.read[me])), begun + spacing);
        loop {
            let after = last.filter(|_| spacing * flights.len() as u32 <= round_trip);
            let is_urgent = async move {
                let after = after?;
                sleep_until(due).await;
                leader.urgent.subscribe().wait_for(|page| *page > after.page).await.ok().map(|_| after)
            };
            let (sent, answer) = tokio::select! {
                biased;
                Some(answered) = flights.next() => answered,
                Some(after) = is_urgent => {
                    let next = self.pack_after(after)?;
                    (last, due) = (next.as_ref().and_then(|it| Some(it.copies.0.as_ref()?.upto)), Instant::now() + spacing);
                    flights.extend(next.map(|next| Either::Right(shared.request(to, next, TIMEOUT)).map(with(last))));
                    continue;
                }
            };
            self.has = None;
            let has: Has = match answer {
                Some(Ok(has)) => has,
                Some(Err(refused)) => return Ok(Some(Err(refused))),
                None => return Ok(None),
            };
            self.has = Some(has);
            self.round_trip = Some(begun.elapsed().min(self.round_trip.unwrap_or(Duration::MAX)));
            let pages = shared.replica.read(|view| view.state.queues().pages_upto(view.records, &has.read[me]))?;
            leader.copied.send_if_modified(|copied| std::mem::replace(&mut copied[there], pages) != pages);
            // Otherwise a cloud that ignores parcels would have the same one packed again and again, at full speed.
            let is_ignored = sent.is_some_and(|upto| upto != has.read[me] && pages <= upto.page);
            if is_ignored {
                sleep(PAUSE).await;
            }
            if is_ignored || flights.is_empty() {
                return Ok(Some(Ok((has, pages))));
            }
        }
    }
}

pub(super) async fn send(shared: &Shared, leader: &QueueLeader, to: CloudId) -> Result<(), Fatal> {
    let [me, there] = [&shared.me, &to].map(|it| shared.position_of(it));
    let (mut applied, mut urgent, mut connections) =
        (shared.replica.applied(), leader.urgent.subscribe(), shared.watch_connections());
    let third = (0..CLOUDS).find(|cloud| ![me, there].contains(cloud)).expect("there are three clouds");
    let (mut parcel, mut pause, mut progress) = (None::<Box<CopyBatch>>, PAUSE, Progress::default());
    let mut sender = Sender { shared, leader, to: &to, me, there, round_trip: None, has: None, updated: (0, 0) };
    let mut position = None;
    loop {
        if !shared.connected_clouds().contains(&to) {
            sender.round_trip = None;
            intake::clear_alert(shared, &to);
            let _ = connections.changed().await;
            continue;
        }
        // Send nothing while this cloud's state may be a restored backup. Signing notes has the same rule.
        if !shared.is_vouched_for() || shared.is_outdated()? {
            sleep(PAUSE).await;
            continue;
        }
        let (has, pages) = match sender.exchange(parcel.take()).await? {
            Some(Ok(answer)) => *position.insert(answer),
            Some(Err(Failed::Refused(refused))) if refused.code() == Code::QueueFull && position.is_some() => {
                if let Some((has, pages)) = position.take() {
                    sender.send_updates(has, pages).await?;
                }
                continue;
            }
            refused => {
                sleep(if refused.is_some() { pause.min(QUIET) } else { pause }).await;
                pause = MAX_PAUSE.min(2 * pause);
                continue;
            }
        };
        pause = PAUSE;
        let has_news = || shared.replica.read(|view| Ok(view.state.queues().own_pages() > pages)).unwrap_or(true);
        let may_wait = progress.observe(has.read[third]) && !has_news() && *urgent.borrow() <= pages;
        let due = |now: Millis| if may_wait { Millis(now.0.saturating_sub(CATCH_UP_MS)) } else { now };
        let is_behind =
            || shared.replica.read(|view| view.state.queues().is_overdue(view.records, pages, due(view.now)));
        let news = async {
            let gathered = async {
                while !has_news() && applied.changed().await.is_ok() {}
                sleep(GATHER).await;
            };
            tokio::select! {
                biased;
                _ = urgent.wait_for(|page| *page > pages) => {}
                () = gathered => {}
            }
        };
        // After an idle period, send no parcel but ask again first: the other cloud will already have most copies from
        // the third.
        if is_behind()? || timeout(QUIET, news).await.is_ok() {
            // A parcel carries the remaining delays and TTLs, so downtime should be counted first.
            upkeep::await_clocks(shared, leader, None).await?;
            parcel = sender.pack(pages, has)?;
        }
    }
}

/// Delivers a parcel, if there is one, and asks which copies the other cloud holds then.
#[derive(Serialize, Deserialize)]
pub struct Copies(pub Option<Box<CopyBatch>>);

impl CloudRequest for Copies {
    const TOPIC: &'static str = "queues/copies";
    type Answer = Result<Has, Failed>;

    /// An oversized parcel is ignored, and the answer shows that it was not read.
    fn admit(&mut self) -> Result<(), Refused> {
        self.0.take_if(|parcel| !parcel.admit());
        Ok(())
    }

    /// A position counts only if it names a page of this cloud's journal.
    fn admit_answer(answer: &mut Self::Answer) -> Result<(), Refused> {
        admission::answer(answer, |_| Ok(()))
    }

    async fn answer(self, shared: &Shared, from: &CloudId) -> Self::Answer {
        expect_honest(shared, from)?;
        let leader = super::leading(shared)?;
        // A parcel that was packed for another leadership may leave gaps.
        if let Some(parcel) = self.0.filter(|parcel| parcel.session == leader.session) {
            expect_storable(shared, &leader, &parcel)?;
            intake::store(shared, &leader, from, *parcel, Extent::Whole).await?;
        }
        Ok(shared.replica.read(|view| Ok(view.state.queues().has(leader.session)))?)
    }
}

/// Refuses a parcel that this cloud may not store yet.
fn expect_storable(shared: &Shared, leader: &QueueLeader, parcel: &CopyBatch) -> Result<(), Failed> {
    let may_store = !parcel.is_fenced() || takeover::may_confirm(shared, leader)?;
    if may_store { Ok(()) } else { Err(ProposeError::NoLeader.into()) }
}

/// A parcel for a cloud whose disk is nearly full, which stores only the changes of the messages that it holds.
#[derive(Serialize, Deserialize)]
pub(crate) struct Updates(Box<CopyBatch>);

impl CloudRequest for Updates {
    const TOPIC: &'static str = "queues/updates";
    type Answer = Result<(), Failed>;

    fn admit(&mut self) -> Result<(), Refused> {
        require(self.0.admit(), "a batch of copies is too large")
    }

    fn admit_answer(answer: &mut Self::Answer) -> Result<(), Refused> {
        admission::answer(answer, |()| Ok(()))
    }

    async fn answer(self, shared: &Shared, from: &CloudId) -> Self::Answer {
        expect_honest(shared, from)?;
        let leader = super::leading(shared)?;

        // A parcel that was packed for another leadership may leave gaps.
        if self.0.session != leader.session {
            return Err(ProposeError::NoLeader.into());
        }

        expect_storable(shared, &leader, &self.0)?;
        intake::store(shared, &leader, from, *self.0, Extent::HeldOnly).await
    }
}

/// A parcel that is stored only after the one that ends at `after`, which may still be on its way.
#[derive(Serialize, Deserialize)]
pub(crate) struct NextCopies {
    after: Mark,
    copies: Copies,
}

impl CloudRequest for NextCopies {
    const TOPIC: &'static str = "queues/next-copies";
    type Answer = Result<Has, Failed>;

    fn admit(&mut self) -> Result<(), Refused> {
        self.copies.admit()
    }

    fn admit_answer(answer: &mut Self::Answer) -> Result<(), Refused> {
        Copies::admit_answer(answer)
    }

    async fn answer(self, shared: &Shared, from: &CloudId) -> Self::Answer {
        expect_honest(shared, from)?;
        let sender = shared.position_of(from);
        let is_next = until(shared, |view| view.state.queues().has(0).read[sender] == self.after);
        timeout(intake::MAX_WAIT, is_next).await.map_err(|_| ProposeError::Overloaded)??;
        self.copies.answer(shared, from).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_relay_waits_only_while_the_receiver_gets_parcels_from_their_source() {
        let (mut progress, mut read) = (Progress::default(), Mark::default());
        assert!(!progress.observe(read));
        read.page += 1;
        assert!(progress.observe(read));
        sleep(QUIET / 2).await;
        assert!(progress.observe(read));
        sleep(QUIET / 2).await;
        assert!(!progress.observe(read));
    }
}
