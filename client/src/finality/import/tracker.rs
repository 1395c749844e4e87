//! Tracks which imported events have not reached their level yet and which must be sent again, and counts the levels. It does no I/O.

use super::{BATCH_BYTES, Prepared, Progress};
use crate::connection::error::Problem;
use crate::finality::events::{BatchItem, Until, is_final};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tercet_core::events::Level;
use tercet_core::ids::{CloudId, EventKey, Hash};
use tokio::time::Instant;

/// How long after its acceptance an event is resubmitted to a cloud that does not know it. The short time applies if the accepting cloud
/// has passed on no event for as long, because it is down, cut off or lies. The long one applies while the others only lag behind it.
const LOST_AFTER: Duration = Duration::from_secs(5);
const LAGGING_LOST_AFTER: Duration = Duration::from_secs(120);

/// The highest level at which an event has been counted in the progress.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Counted {
    Nothing,
    Final,
    Sealed,
}

/// An event that the import is tracking.
#[derive(Debug, Clone)]
pub struct Tracked {
    pub line: u64,
    pub key: EventKey,
    pub content: Hash,
    /// The event as it is submitted, kept for resending until it is FINAL.
    pub item: Option<BatchItem>,
    /// The event with its time spelled as in the file, in case an earlier version already submitted it that way.
    pub as_typed: Option<BatchItem>,
    counted: Counted,
    /// The level that each cloud reported last.
    reported: BTreeMap<CloudId, Level>,
    /// The position of the cloud that was last asked about it.
    polled_at: Option<usize>,
    /// The clouds that report it as erased.
    pub erased_at: BTreeSet<CloudId>,
    /// Whether it was counted as new.
    pub is_new: bool,
    sent: Instant,
    /// The cloud that accepted the event.
    home: Option<CloudId>,
}

struct Later {
    at: Instant,
    /// The cloud that did not know the event, if that is why it is sent again.
    cloud: Option<CloudId>,
    first: bool,
    event: Tracked,
}

#[derive(Default)]
pub struct Tracker {
    until: Until,
    /// The accepted events below the wanted level, oldest first. Those in `open` are not FINAL and keep their JSON for
    /// resending; those in `open_final` do not.
    open: VecDeque<Tracked>,
    open_final: VecDeque<Tracked>,
    /// The number of events that polls in flight have taken out of the open queues.
    asked: usize,
    /// The position of the cloud that the latest poll asks.
    poll_cloud: usize,
    /// The events to send again, sorted by the time at which they are due.
    again: VecDeque<Later>,
    /// The total size of the JSON held for resending.
    bytes: usize,
    /// For each cloud, when another one last turned out to know an event that it had accepted.
    passed_on: BTreeMap<CloudId, Instant>,
    /// Events that need no more waiting but were not seen SEALED. Their levels are read once more at the end.
    rest: Vec<Rest>,
    /// The line numbers of events that were found QUARANTINED and are not reported yet.
    pub quarantined: Vec<u64>,
    /// Accepted events whose ids turned out to be erased, and that are not reported yet. A cloud that is catching up accepts those.
    pub erased: Vec<Tracked>,
}

/// An event that needs no more waiting, and is kept only to count its content's level in the summary.
pub struct Rest {
    /// The event's line number; `None` if it was already reported as QUARANTINED.
    pub line: Option<u64>,
    pub key: EventKey,
    pub content: Hash,
    pub counted: Counted,
}

impl Tracked {
    pub fn new(event: Prepared) -> Self {
        let Prepared { line, key, item, as_typed } = event;
        let content = item.content;
        Self {
            line,
            key,
            content,
            item: Some(item),
            as_typed,
            counted: Counted::Nothing,
            reported: BTreeMap::new(),
            polled_at: None,
            erased_at: BTreeSet::new(),
            is_new: false,
            sent: Instant::now(),
            home: None,
        }
    }

    fn bytes(&self) -> usize {
        [&self.item, &self.as_typed].into_iter().flatten().map(|item| item.json.get().len()).sum()
    }

    /// Switches to the event's original spelling if the `id_reuse` error shows that its id already names that content.
    /// Returns whether it did.
    pub fn was_sent_as_typed(&mut self, problem: &Problem) -> bool {
        let first = problem.text("firstContentHash").filter(|_| problem.code == "id_reuse");
        let Some(typed) = self.as_typed.take_if(|typed| first == Some(&typed.content.to_string())) else {
            return false;
        };
        self.content = typed.content;
        self.item = Some(typed);
        true
    }

    /// Records one cloud's report, and returns the level that two clouds have reported. A single Byzantine cloud could
    /// report FINAL for an event that it dropped.
    fn report(&mut self, cloud: &CloudId, level: Level) -> Level {
        self.reported.insert(cloud.clone(), level);
        confirmed(self.reported.values().copied())
    }

    fn rest(self) -> Rest {
        Rest { line: Some(self.line), key: self.key, content: self.content, counted: self.counted }
    }
}

/// The level that two of these reports confirm. Each is from another cloud.
pub fn confirmed(reports: impl Iterator<Item = Level> + Clone) -> Level {
    let is_confirmed = |has: &dyn Fn(Level) -> bool| reports.clone().filter(|it| has(*it)).count() >= 2;
    match [Level::Sealed, Level::Quarantined].into_iter().find(|level| is_confirmed(&|it| it == *level)) {
        Some(level) => level,
        None if is_confirmed(&is_final) => Level::Final,
        None => Level::Pending,
    }
}

/// Adds an event's newly reached level to the progress counters, and returns the level up to which it is now counted.
pub fn count(counted: Counted, level: Level, progress: &Progress) -> Counted {
    let reached = match level {
        Level::Sealed => Counted::Sealed,
        Level::Final => Counted::Final,
        Level::Pending | Level::Quarantined => Counted::Nothing,
    };
    if counted < Counted::Final && reached >= Counted::Final {
        progress.finals.fetch_add(1, Relaxed);
    }
    if counted < Counted::Sealed && reached == Counted::Sealed {
        progress.sealed.fetch_add(1, Relaxed);
    }
    counted.max(reached)
}

impl Tracker {
    pub fn new(until: Until) -> Self {
        Self { until, ..Self::default() }
    }

    pub fn is_done(&self) -> bool {
        self.open.is_empty() && self.open_final.is_empty() && self.asked == 0 && self.again.is_empty()
    }

    /// An upper bound on the number of events that are held in memory because they are not FINAL.
    pub fn unsettled(&self) -> usize {
        self.open.len() + self.asked + self.again.len()
    }

    /// The total size of the events held for resending.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Records that a cloud has accepted the event.
    pub fn accepted(&mut self, mut event: Tracked, home: CloudId, progress: &Progress) {
        event.sent = Instant::now();
        event.home = Some(home);
        event.as_typed = None;
        self.place(event, Level::Pending, progress);
    }

    /// Records that a resend of an accepted event was refused. It stays open until two clouds report what became of it.
    pub fn accepted_elsewhere(&mut self, mut event: Tracked, problem: &Problem) {
        tracing::debug!(line = event.line, %problem, "refused when sent again");
        event.sent = Instant::now();
        self.reopen(event);
    }

    /// Schedules these events to be sent again after a pause.
    pub fn later(&mut self, events: Vec<Tracked>, first: bool, pause: Duration) {
        let at = Instant::now() + pause;
        self.bytes += events.iter().map(Tracked::bytes).sum::<usize>();
        events.into_iter().for_each(|event| self.queue(Later { at, cloud: None, first, event }));
    }

    fn queue(&mut self, later: Later) {
        let place = self.again.partition_point(|other| other.at <= later.at);
        self.again.insert(place, later);
    }

    /// The next batch that is due to be sent again, all for one cloud and within what one request may hold.
    pub fn due(&mut self, max: usize) -> Option<(Option<CloudId>, bool, Vec<Tracked>)> {
        let now = Instant::now();
        let head = self.again.front().filter(|later| later.at <= now)?;
        let (cloud, first) = (head.cloud.clone(), head.first);
        let (mut events, mut bytes) = (Vec::new(), 0);
        while events.len() < max && bytes < BATCH_BYTES {
            match self.again.front() {
                Some(next) if next.at <= now && next.cloud == cloud && next.first == first => {
                    bytes += next.event.bytes();
                    events.extend(self.again.pop_front().map(|later| later.event));
                }
                _ => break,
            }
        }
        self.bytes -= bytes;
        Some((cloud, first, events))
    }

    /// Returns the position of the cloud to poll next. It skips the cloud that was last asked about the oldest event.
    /// Otherwise, if the open events fill exactly three polls, each would only ever get one cloud's report.
    pub fn start_poll(&mut self, clouds: usize) -> usize {
        let next = (self.poll_cloud + 1) % clouds;
        let oldest = self.open.front().or(self.open_final.front());
        let is_repeated = oldest.is_some_and(|event| event.polled_at == Some(next));
        self.poll_cloud = (next + usize::from(is_repeated)) % clouds;
        self.poll_cloud
    }

    /// Takes the oldest open events for a poll. The caller hands them back through `learn`.
    pub fn take_open(&mut self, max: usize) -> Vec<Tracked> {
        let count = max.min(self.open.len());
        let mut events: Vec<Tracked> = self.open.drain(..count).collect();
        let count = (max - count).min(self.open_final.len());
        events.extend(self.open_final.drain(..count));
        events.iter_mut().for_each(|event| event.polled_at = Some(self.poll_cloud));
        self.asked += events.len();
        events
    }

    /// Applies the answers to a poll of the events from `take_open`. Each has one level for each event. Returns how many events are
    /// no longer open.
    pub fn learn(
        &mut self,
        asked: Vec<Tracked>,
        answers: &[(CloudId, Vec<Option<Level>>)],
        progress: &Progress,
    ) -> usize {
        self.asked -= asked.len();
        self.bytes -= asked.iter().map(Tracked::bytes).sum::<usize>();
        let open_before = self.open();
        let count = asked.len();
        let now = Instant::now();
        for (at, mut event) in asked.into_iter().enumerate() {
            let mut level = None;
            let mut unknown_at = Vec::new();
            for (cloud, levels) in answers {
                let Some(reported) = levels[at] else {
                    unknown_at.push(cloud);
                    continue;
                };
                if let Some(home) = event.home.as_ref().filter(|it| *it != cloud && !event.reported.contains_key(cloud))
                {
                    self.passed_on.insert(home.clone(), now);
                }
                level = Some(event.report(cloud, reported));
            }

            let is_open = level.is_none_or(|level| level == Level::Pending);
            let lost_at =
                unknown_at.iter().find(|cloud| is_open && event.item.is_some() && self.is_lost(&event, cloud, now));
            match (level, lost_at) {
                // A FINAL event has been erased by a short retention, and needs no more waiting.
                _ if !unknown_at.is_empty() && event.erased_at.len() >= 2 => {
                    self.erased.extend(event.item.is_some().then_some(event));
                }
                (_, Some(cloud)) => {
                    self.bytes += event.bytes();
                    self.queue(Later { at: now, cloud: Some((*cloud).clone()), first: false, event });
                }
                (Some(level), None) => self.place(event, level, progress),
                (None, None) => self.reopen(event),
            }
        }
        count - (self.open() - open_before)
    }

    /// The number of events that a poll could take.
    pub fn open(&self) -> usize {
        self.open.len() + self.open_final.len()
    }

    /// Removes and returns all accepted events that were not seen SEALED.
    pub fn drain(&mut self) -> Vec<Rest> {
        let again = self.again.drain(..).filter(|later| !later.first).map(|later| later.event);
        let mut rest = std::mem::take(&mut self.rest);
        rest.extend(self.open.drain(..).chain(self.open_final.drain(..)).chain(again).map(Tracked::rest));
        rest
    }

    fn place(&mut self, mut event: Tracked, level: Level, progress: &Progress) {
        event.counted = count(event.counted, level, progress);
        if is_final(level) {
            event.item = None;
        }
        // A quarantined event is unlikely to change its level, so the import does not wait for it.
        let quarantined = level == Level::Quarantined;
        if quarantined {
            self.quarantined.push(event.line);
        }
        let met = match self.until {
            Until::Accepted => true,
            Until::Stored => event.reported.len() >= 2,
            Until::Level(wait) => wait.is_met_by(level),
        };
        match (met || quarantined, event.counted) {
            (_, Counted::Sealed) => {}
            (true, _) => self.rest.push(Rest { line: (!quarantined).then_some(event.line), ..event.rest() }),
            (false, _) => self.reopen(event),
        }
    }

    /// Whether to send the event to `cloud`, which does not know it. The accepting cloud gets no second turn, or it could keep the event.
    fn is_lost(&self, event: &Tracked, cloud: &CloudId, now: Instant) -> bool {
        let passed_on = event.home.as_ref().and_then(|home| self.passed_on.get(home));
        let limit = if passed_on.is_some_and(|at| now - *at < LOST_AFTER) { LAGGING_LOST_AFTER } else { LOST_AFTER };
        event.home.as_ref() != Some(cloud) && now - event.sent >= limit
    }

    fn reopen(&mut self, event: Tracked) {
        self.bytes += event.bytes();
        if event.item.is_some() { self.open.push_back(event) } else { self.open_final.push_back(event) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::finality::events::Wait;
    use serde_json::value::RawValue;

    fn event(id: &str) -> Tracked {
        let item = BatchItem { json: RawValue::from_string("{}".into()).unwrap(), content: Hash([0; 32]) };
        Tracked::new(Prepared { line: 1, key: EventKey::new("", id).unwrap(), item, as_typed: None })
    }

    fn gcp() -> CloudId {
        CloudId::new("gcp").unwrap()
    }

    fn report(tracker: &mut Tracker, clouds: &[&str], level: Level, progress: &Progress) {
        for cloud in clouds {
            let asked = tracker.take_open(10);
            tracker.learn(asked, &[(CloudId::new(*cloud).unwrap(), vec![Some(level)])], progress);
        }
    }

    #[tokio::test]
    async fn one_cloud_cannot_report_an_event_as_done() {
        let (mut tracker, progress) = (Tracker::new(Until::Level(Wait::Final)), Progress::default());
        tracker.accepted(event("a"), gcp(), &progress);
        report(&mut tracker, &["aws", "aws"], Level::Sealed, &progress);
        assert_eq!((tracker.unsettled(), progress.summary().finals), (1, 0));
        report(&mut tracker, &["azure"], Level::Final, &progress);
        assert_eq!((tracker.is_done(), progress.summary().finals, progress.summary().sealed), (true, 1, 0));
    }

    #[tokio::test]
    async fn an_event_is_stored_once_two_clouds_know_it() {
        let (mut tracker, progress) = (Tracker::new(Until::Stored), Progress::default());
        tracker.accepted(event("a"), gcp(), &progress);
        report(&mut tracker, &["gcp", "gcp"], Level::Pending, &progress);
        assert!(!tracker.is_done());
        report(&mut tracker, &["aws"], Level::Pending, &progress);
        assert!(tracker.is_done());
    }

    #[tokio::test]
    async fn any_number_of_events_is_confirmed_after_an_outage_even_if_one_cloud_stays_silent() {
        const PER_POLL: usize = 4;
        let clouds = ["aws", "azure", "gcp"].map(|name| CloudId::new(name).unwrap());
        for (count, silent) in (1..=100).flat_map(|count| [None, Some(0), Some(1), Some(2)].map(|at| (count, at))) {
            let (mut tracker, progress) = (Tracker::new(Until::Level(Wait::Final)), Progress::default());
            (0..count).for_each(|_| tracker.accepted(event("a"), gcp(), &progress));
            for level in [Level::Pending, Level::Final] {
                for _ in 0..3 * count {
                    let at = tracker.start_poll(clouds.len());
                    let asked = tracker.take_open(PER_POLL);
                    let answer = (silent != Some(at)).then(|| (clouds[at].clone(), vec![Some(level); asked.len()]));
                    tracker.learn(asked, answer.as_slice(), &progress);
                }
            }
            assert_eq!((progress.summary().finals, tracker.is_done()), (count, true), "silent: {silent:?}");
        }
    }

    #[tokio::test]
    async fn an_accepted_event_is_given_up_once_two_clouds_report_its_id_as_erased() {
        let (mut tracker, progress) = (Tracker::new(Until::Level(Wait::Final)), Progress::default());
        tracker.accepted(event("a"), gcp(), &progress);
        for (cloud, erased) in [("aws", 0), ("aws", 0), ("azure", 1)] {
            let (mut asked, cloud) = (tracker.take_open(10), CloudId::new(cloud).unwrap());
            asked[0].erased_at.insert(cloud.clone());
            tracker.learn(asked, &[(cloud, vec![None])], &progress);
            assert_eq!((tracker.erased.len(), tracker.is_done()), (erased, erased == 1));
        }
    }

    #[tokio::test]
    async fn an_event_whose_resend_meets_another_content_stays_open_until_it_is_decided() {
        let (mut tracker, progress) = (Tracker::new(Until::Level(Wait::Final)), Progress::default());
        tracker.accepted_elsewhere(event("a"), &serde_json::from_str(r#"{"code":"id_reuse"}"#).unwrap());
        report(&mut tracker, &["gcp", "aws"], Level::Pending, &progress);
        assert!(!tracker.is_done());
        report(&mut tracker, &["gcp", "aws"], Level::Quarantined, &progress);
        assert_eq!((tracker.is_done(), tracker.quarantined), (true, vec![1]));
    }

    #[tokio::test]
    async fn an_event_is_open_until_it_is_where_it_shall_be() {
        let (mut tracker, progress) = (Tracker::new(Until::Level(Wait::Sealed)), Progress::default());
        tracker.accepted(event("a"), gcp(), &progress);
        assert_eq!(tracker.unsettled(), 1);
        report(&mut tracker, &["gcp", "aws"], Level::Final, &progress);
        assert_eq!((tracker.unsettled(), tracker.is_done()), (0, false));
        report(&mut tracker, &["gcp", "aws"], Level::Sealed, &progress);
        assert!(tracker.is_done() && tracker.drain().is_empty());
        let summary = progress.summary();
        assert_eq!((summary.finals, summary.sealed), (1, 1));
    }

    /// Polls a cloud that knows none of the events.
    fn deny(tracker: &mut Tracker, cloud: &str, progress: &Progress) {
        let asked = tracker.take_open(10);
        let levels = vec![None; asked.len()];
        tracker.learn(asked, &[(CloudId::new(cloud).unwrap(), levels)], progress);
    }

    #[tokio::test(start_paused = true)]
    async fn an_event_goes_to_another_cloud_when_its_own_passes_nothing_on() {
        let (mut tracker, progress) = (Tracker::new(Until::Level(Wait::Final)), Progress::default());
        tracker.accepted(event("a"), gcp(), &progress);
        deny(&mut tracker, "aws", &progress);
        tokio::time::advance(LOST_AFTER).await;
        report(&mut tracker, &["gcp"], Level::Final, &progress);
        deny(&mut tracker, "gcp", &progress);
        assert!(tracker.due(10).is_none());
        deny(&mut tracker, "aws", &progress);
        let (cloud, first, events) = tracker.due(10).unwrap();
        assert_eq!((cloud, first, events.len()), (CloudId::new("aws").ok(), false, 1));
        assert!(tracker.is_done());
    }

    #[tokio::test(start_paused = true)]
    async fn an_event_waits_longer_while_its_cloud_passes_others_on() {
        for (waited, is_due) in [(LOST_AFTER, false), (LAGGING_LOST_AFTER, true)] {
            let (mut tracker, progress) = (Tracker::new(Until::Level(Wait::Final)), Progress::default());
            ["a", "b"].into_iter().for_each(|id| tracker.accepted(event(id), gcp(), &progress));
            tokio::time::advance(waited).await;
            let asked = tracker.take_open(10);
            tracker.learn(asked, &[(CloudId::new("aws").unwrap(), vec![Some(Level::Pending), None])], &progress);
            assert_eq!(tracker.due(10).is_some(), is_due);
        }
    }

    #[tokio::test]
    async fn large_events_are_sent_again_in_several_requests() {
        let (mut tracker, progress) = (Tracker::new(Until::Level(Wait::Final)), Progress::default());
        let large = |id| {
            let mut event = event(id);
            let json = RawValue::from_string(format!("\"{}\"", "x".repeat(BATCH_BYTES / 2))).unwrap();
            event.item = Some(BatchItem { json, content: Hash([0; 32]) });
            event
        };
        tracker.later(vec![large("a"), large("b"), large("c")], true, Duration::ZERO);
        assert!(tracker.bytes() > BATCH_BYTES);
        assert_eq!(tracker.due(256).unwrap().2.len(), 2);
        for event in tracker.due(256).unwrap().2 {
            tracker.accepted(event, gcp(), &progress);
        }
        assert!(tracker.bytes() > BATCH_BYTES / 2);
        report(&mut tracker, &["gcp", "aws"], Level::Final, &progress);
        assert_eq!(tracker.bytes(), 0);
    }

    #[tokio::test]
    async fn a_cloud_that_does_not_answer_changes_nothing() {
        let (mut tracker, progress) = (Tracker::new(Until::Level(Wait::Final)), Progress::default());
        tracker.accepted(event("a"), gcp(), &progress);
        let asked = tracker.take_open(10);
        tracker.learn(asked, &[], &progress);
        assert_eq!(tracker.unsettled(), 1);
    }

    #[tokio::test]
    async fn without_a_wait_levels_are_looked_at_in_the_end() {
        let (mut tracker, progress) = (Tracker::new(Until::Accepted), Progress::default());
        tracker.accepted(event("a"), gcp(), &progress);
        assert!(tracker.is_done());
        let rest = tracker.drain();
        assert_eq!(rest.len(), 1);
        count(rest[0].counted, Level::Final, &progress);
        assert_eq!((progress.summary().finals, progress.summary().sealed), (1, 0));
    }

    #[tokio::test(start_paused = true)]
    async fn what_was_refused_for_now_is_sent_again_after_the_pause() {
        let mut tracker = Tracker::new(Until::Accepted);
        tracker.later(vec![event("a"), event("b"), event("c")], true, Duration::from_secs(1));
        assert!(tracker.due(2).is_none());
        tokio::time::advance(Duration::from_secs(1)).await;
        assert_eq!(tracker.due(2).unwrap().2.len(), 2);
        assert_eq!(tracker.due(2).unwrap().2.len(), 1);
    }
}
