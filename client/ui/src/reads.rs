//! The three clouds' answers to one read, and the choice of the one that a page shows. That is for observations, which differ
//! between honest clouds, and the page names the cloud. Objects are read with `View::agreed`.

use crate::health::Trust;
use crate::lock;
use crate::page::Failure;
use crate::sources::{Slot, is_refusal};
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use tercet::{Error, Unverified};
use tercet_api::reason::Reason;
use tercet_core::ids::CloudId;
use tokio::time::Instant;

/// The clouds whose word alone a page shows.
pub type Observers = Arc<Mutex<BTreeSet<CloudId>>>;

pub struct Reads<T> {
    answers: Vec<Answer<T>>,
    observers: Observers,
}

struct Answer<T> {
    cloud: CloudId,
    trust: Trust,
    value: Option<Unverified<Arc<T>>>,
    error: Option<Error>,
    is_current: bool,
    at: Option<Instant>,
}

impl<T> Answer<T> {
    /// The value, with the cloud that gave it.
    fn said(&self) -> Option<(&CloudId, &Arc<T>)> {
        let value = self.value.as_ref()?;
        Some((
            value.cloud(),
            value.as_ref().believe("pages compare it with other clouds', or show it and name its cloud"),
        ))
    }
}

impl<T: Send + Sync + 'static> Reads<T> {
    pub fn new(slots: impl Iterator<Item = (CloudId, Trust, Slot)>, observers: Observers) -> Self {
        let answer = |(cloud, trust, slot): (CloudId, Trust, Slot)| Answer {
            cloud,
            trust,
            is_current: slot.is_current(),
            value: slot.value.and_then(|value| value.downcast_ref().cloned()),
            error: slot.error,
            at: slot.answered,
        };
        Self { answers: slots.map(answer).collect(), observers }
    }
}

impl<T> Reads<T> {
    /// The current answer of a healthy cloud, or else of any cloud, or else the last one known.
    pub fn best(&self) -> Result<Arc<T>, Failure> {
        self.best_by(|_| ())
    }

    /// The same, and of equally trusted answers the one with the largest key. The key must not be a height or a count that a cloud
    /// reports, because a liar would always win.
    pub fn best_by<K: Ord>(&self, key: impl Fn(&T) -> K) -> Result<Arc<T>, Failure> {
        let (cloud, value) = self.choose(key)?;
        lock(&self.observers).insert(cloud.clone());
        Ok(value)
    }

    /// How many credible clouds give an answer with the same `part` as this one.
    pub fn support<K: PartialEq>(&self, answer: &T, part: impl Fn(&T) -> K) -> usize {
        self.credible().filter(|other| part(other) == part(answer)).count()
    }

    /// The answer of this cloud, for a cursor that only it understands. Without a cloud, the best answer and who gave it.
    pub fn of_or_best(&self, cloud: Option<&CloudId>) -> Result<(&CloudId, Arc<T>), Failure> {
        let best = self.choose(|_| ())?;
        let Some(own) = self.answers.iter().find(|it| Some(&it.cloud) == cloud) else { return Ok(best) };
        let silent = || Failure::unavailable(format!("This list continues at {}, which does not answer.", own.cloud));
        Ok((&own.cloud, own.said().ok_or_else(silent)?.1.clone()))
    }

    /// Each cloud's current answer.
    pub fn each(&self) -> impl Iterator<Item = (&CloudId, Option<&T>)> {
        self.answers.iter().map(|it| (&it.cloud, it.said().filter(|_| it.is_current).map(|(_, value)| &**value)))
    }

    /// Names the clouds whose answers the page shows. An answer may itself name any cloud as its source.
    pub fn name_sources(&self, is_shown: impl Fn(&T) -> bool) {
        let shown = self.answers.iter().filter_map(Answer::said).filter(|(_, value)| is_shown(value));
        lock(&self.observers).extend(shown.map(|(cloud, _)| cloud.clone()));
    }

    /// The current answers of the clouds that are not proven to lie. A page that shows one must [name](Self::name_sources) it.
    pub fn credible(&self) -> impl Iterator<Item = &T> {
        self.credible_by_cloud().map(|(_, value)| value)
    }

    pub fn credible_by_cloud(&self) -> impl Iterator<Item = (&CloudId, &T)> {
        let credible = self.answers.iter().filter(|it| it.is_current && it.trust > Trust::Convicted);
        credible.filter_map(Answer::said).map(|(cloud, value)| (cloud, &**value))
    }

    /// Whether [`best`](Self::best) fails because most clouds refuse with this code.
    pub fn is_refused(&self, code: &str) -> bool {
        let refusing = self.answers.iter().filter(|it| it.error.as_ref().and_then(Error::code) == Some(code));
        self.choose(|_| ()).is_err() && refusing.count() * 2 > self.answers.len()
    }

    /// The reason of the refusal that `best` returns if it has no answer.
    pub fn refusal_reason(&self) -> Option<Reason> {
        match self.preferred().filter_map(|it| it.error.as_ref()).find(|error| is_refusal(error))? {
            Error::Refused(problem) => problem.reason(),
            _ => None,
        }
    }

    /// Whether every current answer arrived after this time.
    pub fn are_newer_than(&self, time: Instant) -> bool {
        self.answers.iter().filter(|it| it.is_current).all(|it| it.at > Some(time))
    }

    /// The code with which a cloud refuses now.
    pub fn refusal_of(&self, cloud: &CloudId) -> Option<&str> {
        self.answers.iter().find(|it| it.cloud == *cloud && it.is_current)?.error.as_ref()?.code()
    }

    /// The current answers of the most trusted clouds that have one, or else the latest answer.
    fn preferred(&self) -> impl DoubleEndedIterator<Item = &Answer<T>> {
        let rank = |it: &Answer<T>| {
            let is_credible = it.at.is_some() && it.trust > Trust::Convicted;
            (is_credible, it.is_current.then_some(it.trust), it.at.filter(|_| !it.is_current))
        };
        let best = self.answers.iter().map(rank).max();
        self.answers.iter().filter(move |it| Some(rank(it)) == best)
    }

    fn choose<K: Ord>(&self, key: impl Fn(&T) -> K) -> Result<(&CloudId, Arc<T>), Failure> {
        // Of equals the first cloud wins, so that a page does not alternate between clouds.
        let values = self.preferred().rev().filter_map(Answer::said).map(|(cloud, value)| (cloud, value.clone()));
        values.max_by_key(|(_, value)| key(value)).ok_or_else(|| {
            let errors = self.preferred().filter_map(|it| it.error.clone());
            match errors.min_by_key(|error| !is_refusal(error)) {
                Some(error) if is_refusal(&error) => error.into(),
                Some(Error::NoQuorum(_) | Error::OutcomeUnknown(_)) => {
                    Failure::unavailable("No cloud answers. The Overview shows the state of each node.")
                }
                Some(error) => Failure::unavailable(error),
                None => Failure::unavailable("No cloud has answered yet."),
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reads(answers: [(Trust, bool, Option<u32>); 3]) -> Reads<u32> {
        let forbidden = || Error::Refused(serde_json::from_str(r#"{"status":403,"code":"forbidden"}"#).unwrap());
        let answer = |(name, (trust, is_current, value)): (&str, (Trust, bool, Option<u32>))| Answer {
            cloud: CloudId::new(name).unwrap(),
            trust,
            value: value.map(|value| Unverified::new(&CloudId::new(name).unwrap(), Arc::new(value))),
            error: value.is_none().then(forbidden),
            is_current,
            at: Some(Instant::now()),
        };
        Reads {
            answers: ["aws", "azure", "gcp"].into_iter().zip(answers).map(answer).collect(),
            observers: Observers::default(),
        }
    }

    #[test]
    fn a_healthy_cloud_is_preferred_to_one_that_is_cut_off_or_silent() {
        let reads = reads([
            (Trust::Doubtful, true, Some(9)),
            (Trust::Healthy, false, Some(8)),
            (Trust::Healthy, true, Some(1)),
        ]);
        assert_eq!(*reads.best_by(|value| *value).unwrap(), 1);
    }

    #[test]
    fn the_answer_of_two_clouds_is_preferred_to_a_higher_one_and_its_cloud_is_named() {
        let reads = reads([9, 1, 1].map(|value| (Trust::Healthy, true, Some(value))));
        assert_eq!(*reads.best_by(|value| reads.support(value, |it| *it)).unwrap(), 1);
        assert_eq!(*lock(&reads.observers), [CloudId::new("azure").unwrap()].into());
    }

    #[test]
    fn an_old_answer_is_preferred_to_that_of_a_convicted_cloud() {
        let reads = reads([
            (Trust::Convicted, true, Some(9)),
            (Trust::Doubtful, false, Some(1)),
            (Trust::Doubtful, false, Some(1)),
        ]);
        assert_eq!(*reads.best().unwrap(), 1);
    }

    #[test]
    fn one_clouds_refusal_is_not_that_of_the_clouds() {
        let reads =
            reads([(Trust::Healthy, true, None), (Trust::Doubtful, true, Some(1)), (Trust::Doubtful, true, Some(1))]);
        assert!(!reads.is_refused("forbidden"));
    }

    #[test]
    fn a_refusal_by_the_healthy_clouds_hides_what_a_cloud_that_is_cut_off_still_shows() {
        let reads =
            reads([(Trust::Doubtful, true, Some(9)), (Trust::Healthy, true, None), (Trust::Healthy, true, None)]);
        assert!(reads.best().is_err() && reads.is_refused("forbidden"));
    }
}
