//! Quorum reads. One cloud may lie, so anything that is signed, started or reported as done must rest on an [`Agreed`]
//! value: one that a quorum of clouds returned. A refusal needs a quorum too, so one cloud cannot make up "not found"
//! or "forbidden".

use crate::connection::client::{Client, Patience, Route};
use crate::connection::error::{Error, Outcome};
use futures::stream::{FuturesUnordered, StreamExt};
use std::collections::VecDeque;
use std::time::Duration;
use tercet_core::genesis::Genesis;
use tercet_core::ids::CloudId;
use tokio::time::{Instant, sleep, timeout_at};

/// The first and the longest pause before a cloud is asked again.
const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_millis(500);
/// How long past the deadline the client waits for answers that are still in flight.
pub(crate) const GRACE: Duration = Duration::from_secs(2);
/// How many answers of one cloud are compared. Clouds apply a change at different times, so the latest ones alone may never match.
const MAX_KEPT: usize = 4;
/// The quorum of a context without a trust bundle, which does not know the weights.
const MAJORITY: usize = 2;

/// A value that a quorum of clouds gave. Only this module creates one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize)]
#[serde(transparent)]
pub struct Agreed<T>(T);

impl<T> Agreed<T> {
    /// The value that a quorum of these clouds gave, for a caller that polls the clouds itself.
    pub fn among<'a>(genesis: &Genesis, answers: impl IntoIterator<Item = (&'a CloudId, T)>) -> Option<Self>
    where
        T: PartialEq,
    {
        let mut answers: Vec<_> = answers.into_iter().collect();
        let has_quorum = |(_, value): &(_, T)| {
            genesis.is_quorum(genesis.set(answers.iter().filter(|(_, other)| other == value).map(|(cloud, _)| *cloud)))
        };
        let found = answers.iter().position(has_quorum)?;
        Some(Self(answers.swap_remove(found).1))
    }

    /// Returns the value that the clouds agreed on.
    pub fn into_inner(self) -> T {
        self.0
    }

    /// Derives another agreed value. `derive` must depend on nothing but this value.
    pub fn map<U>(self, derive: impl FnOnce(T) -> U) -> Agreed<U> {
        Agreed(derive(self.0))
    }

    /// The items of an agreed collection or option.
    pub fn each(self) -> impl Iterator<Item = Agreed<T::Item>>
    where
        T: IntoIterator,
    {
        self.0.into_iter().map(Agreed)
    }
}

impl<T> std::ops::Deref for Agreed<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

/// The latest result of each cloud, when no quorum agreed in time. It is `None` for a cloud that hangs.
pub(crate) struct Undecided<T>(pub Vec<(CloudId, Option<Result<T, Error>>)>);

impl Client {
    /// Calls `read` for each cloud until a quorum returns the same value, or refuses with the same code. If that does
    /// not happen within this client's timeout, the error names the value as `what`. `read` gets a [`Route::Only`], and
    /// should pass it unchanged to one of the client's reads.
    pub async fn agreed<T, F>(&self, what: &str, read: impl Fn(Route) -> F) -> Result<Agreed<T>, Error>
    where
        T: PartialEq + Clone,
        F: Future<Output = Result<T, Error>>,
    {
        Ok(self.agreed_by(what, read, |value| Some(value.clone())).await?.0)
    }

    /// Like [`Client::agreed`], for an answer of which only a part is the same in all honest clouds. `part` takes that part, or gives
    /// `None` to ask again. The second result is one cloud's whole answer: show it, but do not act on it.
    pub async fn agreed_by<T, K, F>(
        &self,
        what: &str,
        read: impl Fn(Route) -> F,
        part: impl Fn(&T) -> Option<K>,
    ) -> Result<(Agreed<K>, T), Error>
    where
        K: PartialEq,
        F: Future<Output = Result<T, Error>>,
    {
        let unconfirmed = |_: &T| "no other cloud confirms its answer";
        self.poll_clouds(self.patience(), read, part).await.unwrap_or_else(|it| Err(it.error(what, unconfirmed)))
    }

    pub(crate) async fn poll_clouds<T, K, F>(
        &self,
        patience: Patience,
        read: impl Fn(Route) -> F,
        part: impl Fn(&T) -> Option<K>,
    ) -> Result<Result<(Agreed<K>, T), Error>, Undecided<T>>
    where
        K: PartialEq,
        F: Future<Output = Result<T, Error>>,
    {
        let deadline = patience.total.map(|total| Instant::now() + total);
        let clouds: Vec<CloudId> = self.clouds().iter().map(|cloud| cloud.name.clone()).collect();
        let ask = |at: usize, pause: Duration| {
            let answer = read(Route::Only(clouds[at].clone()));
            async move {
                if !pause.is_zero() {
                    sleep(pause).await;
                }
                (at, pause, answer.await)
            }
        };
        let mut asked: FuturesUnordered<_> = (0..clouds.len()).map(|at| ask(at, Duration::ZERO)).collect();
        let mut said: Vec<VecDeque<Result<K, String>>> = clouds.iter().map(|_| VecDeque::new()).collect();
        let mut latest: Vec<Option<Result<T, Error>>> = clouds.iter().map(|_| None).collect();
        loop {
            let next = match deadline {
                Some(deadline) => timeout_at(deadline + GRACE, asked.next()).await.ok().flatten(),
                None => asked.next().await,
            };
            let Some((at, pause, answer)) = next else { break };
            let opinion = match &answer {
                Ok(value) => part(value).map(Ok),
                // The caller's input is wrong, so asking another cloud would not help.
                Err(error @ (Error::Invalid(_) | Error::Context(_))) => return Ok(Err(error.clone())),
                Err(error) => refusal(error).map(|code| Err(code.to_owned())),
            };
            if let Some(opinion) = opinion {
                let alike = (0..clouds.len()).filter(|other| *other == at || said[*other].contains(&opinion));
                if self.is_quorum(alike.map(|other| &clouds[other])) {
                    return Ok(answer.map(|value| (Agreed(opinion.expect("it is the value's part")), value)));
                }
                if !said[at].contains(&opinion) {
                    said[at].truncate(MAX_KEPT - 1);
                    said[at].push_front(opinion);
                }
            }
            // A later failure to answer does not replace the cloud's earlier answer.
            if has_answered(&answer) || !latest[at].as_ref().is_some_and(has_answered) {
                latest[at] = Some(answer);
            }
            // No cloud has answered, and each read has already used up the client's retries.
            if latest.iter().all(|it| it.as_ref().is_some_and(|it| !has_answered(it))) {
                break;
            }
            let pause = (pause * 2).clamp(PAUSE_MIN, PAUSE_MAX);
            if patience.again && deadline.is_none_or(|deadline| Instant::now() + pause < deadline) {
                asked.push(ask(at, pause));
            }
        }
        drop(asked);
        Err(Undecided(clouds.into_iter().zip(latest).collect()))
    }

    /// Whether these clouds form a quorum.
    pub fn is_quorum<'a>(&self, clouds: impl IntoIterator<Item = &'a CloudId>) -> bool {
        match self.addresses.genesis() {
            Some(genesis) => genesis.is_quorum(genesis.set(clouds)),
            None => clouds.into_iter().collect::<std::collections::BTreeSet<_>>().len() >= MAJORITY,
        }
    }
}

/// The error's code if it is a final refusal: one that had no effect and that a retry would not change.
fn refusal(error: &Error) -> Option<&str> {
    match error {
        Error::Refused(problem) if !problem.retryable && problem.outcome == Outcome::None => Some(&problem.code),
        _ => None,
    }
}

pub(crate) fn has_answered<T>(result: &Result<T, Error>) -> bool {
    result.as_ref().err().is_none_or(|error| refusal(error).is_some())
}

impl<T> Undecided<T> {
    /// Describes each cloud's latest result, one per line.
    pub fn describe(&self, value: impl Fn(&T) -> &'static str) -> String {
        let each = self.0.iter().map(|(cloud, latest)| match latest {
            Some(Ok(answer)) => format!("\n  {cloud}: {}", value(answer)),
            Some(Err(error)) => format!("\n  {cloud}: {error}"),
            None => format!("\n  {cloud}: no answer"),
        });
        each.collect()
    }

    pub fn error(self, what: &str, value: impl Fn(&T) -> &'static str) -> Error {
        let answered = self.0.iter().filter(|(_, it)| it.as_ref().is_some_and(has_answered));
        let names: Vec<&str> = answered.map(|(cloud, _)| cloud.as_str()).collect();
        let head = match names[..] {
            [] => return self.silence(),
            [only] => format!("only {only} answers, and two clouds must agree on {what}"),
            _ => format!("the clouds disagree on {what}, so one lags or lies"),
        };
        Error::NoQuorum(format!("{head}; see `tercet status`{}", self.describe(value)))
    }

    /// The most informative error, for the case that no cloud has answered.
    pub fn silence(self) -> Error {
        let errors = self.0.into_iter().filter_map(|(cloud, latest)| Some((cloud, latest?.err()?)));
        match errors.max_by_key(|(_, error)| (error.outcome() == Outcome::Unknown, error.code().is_some())) {
            Some((cloud, Error::NoQuorum(why))) => {
                Error::NoQuorum(why.replacen(&format!("no node of cloud {cloud}"), "no node of any cloud", 1))
            }
            Some((_, error)) => error,
            None => Error::NoQuorum("no cloud answers; see `tercet status`".into()),
        }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::connection::client::tests::client;
    use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
    use tercet_core::certificate::TrustBundle;

    pub(crate) fn genesis() -> Genesis {
        serde_json::from_str::<TrustBundle>(include_str!("../../../docs/vectors/trust.json")).unwrap().genesis
    }

    /// A number is a value, `hangs` and `dead` are no answer, and any other word is the code of a refusal.
    async fn agreed(answers: [&str; 3]) -> Result<u32, Error> {
        let read = |route| async move {
            let at = ["aws", "azure", "gcp"].iter().position(|it| route == Route::Only(it.parse().unwrap()));
            match answers[at.unwrap()] {
                "hangs" => std::future::pending().await,
                "dead" => Err(Error::NoQuorum("it is dead".into())),
                word => word
                    .parse::<u32>()
                    .map_err(|_| Error::Refused(serde_json::from_value(serde_json::json!({ "code": word })).unwrap())),
            }
        };
        client().agreed("the number", read).await.map(Agreed::into_inner)
    }

    #[tokio::test(start_paused = true)]
    async fn two_clouds_decide_at_once_whatever_the_third_does() {
        for third in ["1", "2", "hangs", "dead", "not_found"] {
            for at in 0..3 {
                let begun = Instant::now();
                let (mut values, mut refusals) = (["1"; 3], ["forbidden"; 3]);
                (values[at], refusals[at]) = (third, third);
                assert_eq!(agreed(values).await.unwrap(), 1);
                assert_eq!(agreed(refusals).await.unwrap_err().code(), Some("forbidden"));
                assert_eq!(begun.elapsed(), Duration::ZERO);
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn one_cloud_decides_nothing_and_the_error_says_who_answered() {
        for (answers, expected) in [
            (["1", "dead", "hangs"], "only aws answers, and two clouds must agree on the number"),
            (["dead", "not_found", "dead"], "only azure answers"),
            (["1", "2", "dead"], "the clouds disagree on the number"),
            (["1", "not_found", "hangs"], "azure: not_found"),
            (["hangs"; 3], "no cloud answers"),
        ] {
            let error = agreed(answers).await.unwrap_err();
            assert!(matches!(&error, Error::NoQuorum(why) if why.contains(expected)), "{error}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_cloud_that_is_always_one_step_behind_still_agrees() {
        let asked = [0, 5, 100].map(AtomicU32::new);
        let read = |route| {
            let at = ["aws", "azure", "gcp"].iter().position(|it| route == Route::Only(it.parse().unwrap())).unwrap();
            let value = asked[at].fetch_add(1, Relaxed);
            async move { Ok(if at == 0 { value + 4 } else { value }) }
        };
        assert_eq!(*client().agreed("the height", read).await.unwrap(), 5);
    }

    #[test]
    fn a_cloud_counts_once_and_with_its_weight() {
        let mut genesis = genesis();
        let [a, b, c] = [0, 1, 2].map(|at| genesis.voters[at].cloud.clone());
        genesis.voters.iter_mut().for_each(|voter| voter.weight = 1);
        genesis.quorum = 2;
        assert_eq!(Agreed::among(&genesis, [(&a, 1), (&a, 1), (&b, 2)]), None);
        assert_eq!(Agreed::among(&genesis, [(&a, 1), (&b, 2), (&c, 2)]), Some(Agreed(2)));
        (genesis.voters[0].weight, genesis.quorum) = (2, 3);
        assert_eq!(Agreed::among(&genesis, [(&a, 1), (&b, 2), (&c, 2)]), None);
    }
}
