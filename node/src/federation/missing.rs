//! Decides which missing bodies to ask for next. A renewed cloud cannot accept a tenant's bodies until it has those of the changes that
//! declared the tenant. It cannot tell the two apart by their tags, so every listed body must get its turn.

use super::frames::MAX_ASKED_TAGS;
use std::collections::BTreeMap;
use std::time::Duration;
use tercet_core::ids::Tag;
use tokio::time::Instant;

/// How long a body may be missing before it is requested. The retry delay then doubles, up to `MAX_PAUSE`.
const FIRST_PAUSE: Duration = Duration::from_millis(300);
const MAX_PAUSE: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(super) struct MissingBodies(BTreeMap<Tag, Missing>);

struct Missing {
    since: Instant,
    due: Instant,
    pause: Duration,
    asked: usize,
}

impl MissingBodies {
    /// Sets the missing bodies. `tags` must be in ascending order.
    pub fn update(&mut self, tags: &[Tag], now: Instant) {
        self.0.retain(|tag, _| tags.binary_search(tag).is_ok());
        for tag in tags {
            self.0.entry(*tag).or_insert(Missing { since: now, due: now + FIRST_PAUSE, pause: FIRST_PAUSE, asked: 0 });
        }
    }

    /// Returns the number of bodies whose retry delay has reached its maximum.
    pub fn stuck(&self) -> usize {
        self.0.values().filter(|entry| entry.pause == MAX_PAUSE).count()
    }

    /// Resets the backoff of all bodies that were requested before, so that they are due now.
    pub fn retry(&mut self, now: Instant) {
        for entry in self.0.values_mut().filter(|entry| entry.asked > 0) {
            (entry.due, entry.pause) = (now, FIRST_PAUSE);
        }
    }

    /// Returns the tags to request from each of `clouds` clouds. Successive requests for a body go to the clouds in
    /// turn. Bodies with the shortest retry delay come first, and among them the oldest.
    pub fn questions(&self, clouds: usize, now: Instant) -> Vec<Vec<Tag>> {
        let mut due = Vec::from_iter(self.0.iter().filter(|(_, entry)| entry.due <= now));
        due.sort_by_key(|(_, entry)| (entry.pause, entry.since));
        let of = |cloud| due.iter().filter(move |(_, entry)| entry.asked % clouds == cloud).map(|(tag, _)| **tag);
        (0..clouds).map(|cloud| of(cloud).take(MAX_ASKED_TAGS).collect()).collect()
    }

    pub fn note_asked(&mut self, tags: &[Tag], now: Instant) {
        for tag in tags {
            let Some(entry) = self.0.get_mut(tag) else { continue };
            entry.due = now + entry.pause;
            entry.pause = (entry.pause * 2).min(MAX_PAUSE);
            entry.asked += 1;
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

    #[test]
    fn bodies_that_never_arrive_hold_up_no_other_and_the_oldest_is_retried_first() {
        const QUESTIONS: usize = 8;
        let (mut missing, mut now) = (MissingBodies::default(), Instant::now());
        let tags = Vec::from_iter((0..QUESTIONS * MAX_ASKED_TAGS).map(tag));
        let oldest = tags[tags.len() - 1];
        missing.update(&[oldest], now);
        now += FIRST_PAUSE;
        missing.update(&tags, now);
        let mut asked = BTreeSet::new();
        for _ in 0..QUESTIONS {
            now += MAX_PAUSE;
            let question = missing.questions(1, now).remove(0);
            missing.note_asked(&question, now);
            asked.extend(question);
        }
        assert_eq!(asked.len(), tags.len(), "each is asked for once before any is repeated");

        missing.retry(now);
        let questions = missing.questions(2, now);
        assert_eq!((questions[0].len(), questions[1][0]), (0, oldest), "it is the other cloud's turn");
        missing.update(&[], now);
        assert!(missing.questions(2, now).concat().is_empty());
    }
}
