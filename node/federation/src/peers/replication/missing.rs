//! Decides which missing bodies to ask for next. A renewed cloud cannot accept a tenant's bodies until it has those of the changes that
//! declared the tenant. It cannot tell the two apart by their tags, so every listed body must get its turn.
//!
//! A liar can announce a body long before anybody has it, so that the pauses have grown by then. A cloud that later
//! votes on it is therefore asked at once, on a schedule of its own, which no other cloud can influence.

use crate::peers::frames::MAX_ASKED_TAGS;
use std::collections::BTreeMap;
use std::time::Duration;
use tercet_core::ids::{CloudId, Tag};
use tercet_core::mutant;
use tokio::sync::oneshot;
use tokio::time::Instant;

/// How long a body may be missing before it is requested. The retry delay then doubles, up to `MAX_PAUSE`.
const FIRST_PAUSE: Duration = Duration::from_millis(300);
const MAX_PAUSE: Duration = Duration::from_secs(60);
/// The most tags that a connection is given at once. It asks for the next of them as soon as an answer arrives.
const MAX_WANTED: usize = 16 * MAX_ASKED_TAGS;
/// A body that was asked for this often goes behind the others, even after a retry. It may be a liar's invention.
const FAIR_TRIES: usize = 4;

#[derive(Default)]
pub(in crate::peers) struct MissingBodies {
    tags: BTreeMap<Tag, Missing>,
    /// For each cloud, the other end of its latest [`WantedBodies`], and the time at which they count as unanswered.
    fetching: BTreeMap<CloudId, (oneshot::Sender<()>, Instant)>,
}

/// The bodies that a connection has yet to ask for. Dropping them shows that it can take more.
pub(in crate::peers) struct WantedBodies {
    tags: Vec<Tag>,
    _unasked: oneshot::Receiver<()>,
}

impl WantedBodies {
    /// Returns the tags for one question, and the rest.
    pub fn split_question(mut self) -> (Vec<Tag>, Option<Self>) {
        let first = self.tags.drain(..self.tags.len().min(MAX_ASKED_TAGS)).collect();
        (first, (!self.tags.is_empty()).then_some(self))
    }
}

struct Missing {
    since: Instant,
    /// The requests that go to the clouds in turn.
    in_turn: Schedule,
    asked: usize,
    /// The requests to each cloud whose log has named this body since the first request.
    holders: BTreeMap<CloudId, Schedule>,
}

struct Schedule {
    due: Instant,
    pause: Duration,
}

impl Schedule {
    fn starting_at(due: Instant) -> Self {
        Self { due, pause: FIRST_PAUSE }
    }

    fn back_off(&mut self, asked_at: Instant) {
        self.due = asked_at + self.pause;
        self.pause = (self.pause * 2).min(MAX_PAUSE);
    }
}

impl Missing {
    /// The place of this body among those to ask `cloud` for now, lowest first. Returns `None` if it is not due there.
    fn priority(&self, cloud: &CloudId, has_turn: bool, now: Instant) -> Option<(bool, Duration, Instant)> {
        match self.holders.get(cloud).filter(|holder| holder.due <= now) {
            Some(holder) => Some((holder.pause > FIRST_PAUSE, holder.pause, self.since)),
            None if has_turn && self.in_turn.due <= now => {
                Some((self.asked >= FAIR_TRIES, self.in_turn.pause, self.since))
            }
            None => None,
        }
    }

    /// Records a request that was handed to `cloud` now, and that its connection sends at `sent_at`.
    fn note_request(&mut self, cloud: &CloudId, now: Instant, sent_at: Instant) {
        match self.holders.get_mut(cloud).filter(|holder| holder.due <= now) {
            Some(holder) => holder.back_off(sent_at),
            None => {
                self.in_turn.back_off(sent_at);
                self.asked += 1;
            }
        }
    }
}

impl MissingBodies {
    /// Sets the missing bodies. `tags` must be in ascending order.
    pub fn update(&mut self, tags: &[Tag], now: Instant) {
        self.tags.retain(|tag, _| tags.binary_search(tag).is_ok());
        for tag in tags {
            let in_turn = Schedule::starting_at(now + FIRST_PAUSE);
            self.tags.entry(*tag).or_insert(Missing { since: now, in_turn, asked: 0, holders: BTreeMap::new() });
        }
    }

    /// Records that new leaves in the log of `cloud` name these tags. A correct cloud then has their bodies.
    pub fn note_holder(&mut self, cloud: &CloudId, tags: impl Iterator<Item = Tag>, now: Instant) {
        for tag in tags.filter(|_| !mutant!(NewVoterNotAsked)) {
            // A body that was not asked for yet is usually on its way.
            if let Some(entry) = self.tags.get_mut(&tag).filter(|entry| entry.asked > 0) {
                entry.holders.insert(cloud.clone(), Schedule::starting_at(now));
            }
        }
    }

    /// Returns the number of bodies whose retry delay has reached its maximum.
    pub fn stuck(&self) -> usize {
        self.tags.values().filter(|entry| entry.in_turn.pause == MAX_PAUSE).count()
    }

    /// Resets the backoff of all bodies that were requested before, so that they are due now.
    pub fn retry(&mut self, now: Instant) {
        for entry in self.tags.values_mut().filter(|entry| entry.asked > 0) {
            entry.in_turn = Schedule::starting_at(now);
        }
    }

    /// Hands the due bodies to the clouds that have asked for all earlier ones, through `send` with the cloud's index.
    /// Successive requests for a body go to the clouds in turn. Bodies with the shortest retry delay come first, and
    /// among them the oldest.
    pub fn ask(&mut self, clouds: &[&CloudId], now: Instant, mut send: impl FnMut(usize, WantedBodies) -> bool) {
        for (at, cloud) in clouds.iter().enumerate() {
            if self.fetching.get(cloud).is_some_and(|(unasked, until)| !unasked.is_closed() && now < *until) {
                continue;
            }

            let mut due = Vec::from_iter(self.tags.iter_mut().filter_map(|(tag, entry)| {
                let priority = entry.priority(cloud, entry.asked % clouds.len() == at, now)?;
                Some((priority, *tag, entry))
            }));
            due.sort_by_key(|(priority, ..)| *priority);
            due.truncate(MAX_WANTED);
            let tags = Vec::from_iter(due.iter().map(|(_, tag, _)| *tag));
            let (unasked, _unasked) = oneshot::channel();
            if tags.is_empty() || !send(at, WantedBodies { tags, _unasked }) {
                continue;
            }

            // Each question has `FIRST_PAUSE` for its answer, and the later ones wait for the earlier ones.
            let mut turn = now;
            for question in due.chunks_mut(MAX_ASKED_TAGS) {
                for (_, _, entry) in question {
                    entry.note_request(cloud, now, turn);
                }
                turn += FIRST_PAUSE;
            }
            self.fetching.insert((*cloud).clone(), (unasked, turn));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    fn tag(number: usize) -> Tag {
        let mut bytes = [0; 32];
        bytes[..8].copy_from_slice(&(number as u64).to_be_bytes());
        Tag(bytes)
    }

    /// What each of the first `count` clouds is handed now.
    fn ask(missing: &mut MissingBodies, count: usize, now: Instant) -> Vec<Option<WantedBodies>> {
        let clouds = ["aws", "gcp"].map(|name| CloudId::new(name).unwrap());
        let mut handed = Vec::from_iter((0..count).map(|_| None));
        missing.ask(&Vec::from_iter(&clouds[..count]), now, |at, wanted| handed[at].replace(wanted).is_none());
        handed
    }

    #[test]
    fn bodies_that_never_arrive_hold_up_no_other_and_the_oldest_is_retried_first() {
        const ROUNDS: usize = 4;
        let (mut missing, mut now) = (MissingBodies::default(), Instant::now());
        let tags = Vec::from_iter((0..ROUNDS * MAX_WANTED).map(tag));
        let oldest = tags[tags.len() - 1];
        missing.update(&[oldest], now);
        now += FIRST_PAUSE;
        missing.update(&tags, now);
        let mut asked = BTreeSet::new();
        for _ in 0..ROUNDS {
            now += MAX_PAUSE;
            asked.extend(ask(&mut missing, 1, now).remove(0).unwrap().tags);
        }
        assert_eq!(asked.len(), tags.len(), "each is asked for once before any is repeated");

        missing.retry(now);
        let [None, Some(second)] = &ask(&mut missing, 2, now)[..] else { panic!("it is the other cloud's turn") };
        assert_eq!(second.tags[0], oldest);
        missing.update(&[], now);
        assert!(ask(&mut missing, 2, now + MAX_PAUSE).iter().all(Option::is_none));
    }

    #[test]
    fn a_cloud_that_votes_on_a_long_missing_body_is_asked_at_once_whatever_the_other_announces() {
        let (mut missing, mut now) = (MissingBodies::default(), Instant::now());
        missing.update(&[tag(0)], now);
        while missing.stuck() == 0 {
            now += MAX_PAUSE;
            ask(&mut missing, 2, now);
        }
        now += FIRST_PAUSE;
        assert!(ask(&mut missing, 2, now).iter().all(Option::is_none));

        let [aws, gcp] = ["aws", "gcp"].map(|name| CloudId::new(name).unwrap());
        missing.note_holder(&aws, [tag(0)].into_iter(), now);
        for _ in 0..2 {
            missing.note_holder(&gcp, [tag(0)].into_iter(), now);
            assert_eq!(ask(&mut missing, 2, now).remove(0).expect("aws is asked").tags, [tag(0)]);
            now += FIRST_PAUSE;
        }
        assert!(ask(&mut missing, 2, now).remove(0).is_none(), "the pauses at aws double");
    }

    #[test]
    fn a_cloud_is_handed_more_once_it_has_asked_for_all_or_has_taken_too_long() {
        let (mut missing, mut now) = (MissingBodies::default(), Instant::now());
        missing.update(&Vec::from_iter((0..3 * MAX_WANTED).map(tag)), now);
        now += FIRST_PAUSE;
        let (mut wanted, mut asked) = (ask(&mut missing, 2, now).remove(0), Vec::new());
        while let Some(left) = wanted {
            assert!(ask(&mut missing, 2, now).iter().all(Option::is_none));
            let (question, rest) = left.split_question();
            assert_eq!(question.len(), MAX_ASKED_TAGS);
            asked.extend(question);
            wanted = rest;
        }
        assert_eq!(asked, Vec::from_iter((0..MAX_WANTED).map(tag)));
        missing.update(&Vec::from_iter((MAX_WANTED..3 * MAX_WANTED).map(tag)), now);

        let unanswered = ask(&mut missing, 2, now).remove(0).expect("no time has to pass");
        let [None, Some(retried)] = &ask(&mut missing, 2, now + FIRST_PAUSE)[..] else { panic!("aws is still busy") };
        assert_eq!(retried.tags, unanswered.tags[..MAX_ASKED_TAGS], "only the first answer is overdue");
        let next = ask(&mut missing, 2, now + MAX_PAUSE).remove(0).expect("a silent cloud keeps no body back");
        assert_eq!(next.tags[0], tag(2 * MAX_WANTED));
    }
}
