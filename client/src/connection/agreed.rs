//! Quorum reads. One cloud may lie, so anything that is signed, started or reported as done must rest on an [`Agreed`]
//! value: one that a quorum of clouds returned. A refusal needs a quorum too, so one cloud cannot make up "not found"
//! or "forbidden".

use crate::connection::client::{Client, Patience, Route};
use crate::connection::error::{Error, Outcome};
use crate::connection::one_cloud::{OneCloud, Reply, ReplyError};
use futures::future::join_all;
use futures::stream::{FuturesUnordered, StreamExt};
use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;
use tercet_api::unverified::{self, Unverified};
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
        let answers = answers.into_iter().map(|(cloud, value)| Unverified::new(cloud, value));
        unverified::agreed(Some(genesis), answers).map(Self)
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

/// The latest reply of each cloud, when no quorum agreed in time. It is `None` for a cloud that hangs.
pub(crate) struct Undecided<T>(pub Vec<(CloudId, Option<Reply<T>>)>);

/// What a quorum agreed on, with the whole answer of the cloud that completed the quorum.
pub(crate) type Decided<K, T> = Result<(Agreed<K>, Unverified<T>), Error>;

impl Client {
    /// Calls `read` for each cloud until a quorum returns the same value, or refuses with the same code. If that does not happen within
    /// this client's timeout, the error names the value as `what`.
    pub async fn quorum<T, F>(&self, what: &str, read: impl Fn(OneCloud) -> F) -> Result<Agreed<T>, Error>
    where
        T: PartialEq + Clone,
        F: Future<Output = Reply<T>>,
    {
        Ok(self.quorum_by(what, read, |value| Some(value.clone())).await?.0)
    }

    /// Like [`Client::quorum`], for an answer of which only a part is the same in all honest clouds. `part` takes that part, or gives
    /// `None` to ask again. The second result is the whole answer of one cloud of the quorum.
    pub async fn quorum_by<T, K, F>(
        &self,
        what: &str,
        read: impl Fn(OneCloud) -> F,
        part: impl Fn(&T) -> Option<K>,
    ) -> Result<(Agreed<K>, Unverified<T>), Error>
    where
        K: PartialEq,
        F: Future<Output = Reply<T>>,
    {
        let unconfirmed = |_: &T| "no other cloud confirms its answer";
        self.poll_clouds(self.patience(), read, part).await.unwrap_or_else(|it| Err(it.error(what, unconfirmed)))
    }

    /// Like [`Client::quorum`], but a [`Route::Only`] gets the answer of its cloud. That is for a user who asks for one cloud's view, and
    /// never for a value that is signed.
    pub async fn quorum_unless_only<T, F>(
        &self,
        route: &Route,
        what: &str,
        read: impl Fn(OneCloud) -> F,
    ) -> Result<T, Error>
    where
        T: PartialEq + Clone,
        F: Future<Output = Reply<T>>,
    {
        match route {
            Route::Only(cloud) => {
                Ok(read(self.only(cloud)).await?.believe("the user asked for the view of this cloud"))
            }
            _ => Ok(self.quorum(what, read).await?.into_inner()),
        }
    }

    /// Calls `read` once for each cloud, all at the same time. It waits for the slowest, so give it a client with a short timeout.
    pub async fn each_cloud<T, F>(&self, read: impl Fn(OneCloud) -> F) -> Vec<(CloudId, Reply<T>)>
    where
        F: Future<Output = Reply<T>>,
    {
        let clouds = Vec::from_iter(self.clouds().iter().map(|cloud| cloud.name.clone()));
        let replies = join_all(Vec::from_iter(clouds.iter().map(|cloud| read(self.only(cloud))))).await;
        clouds.into_iter().zip(replies).collect()
    }

    /// Calls `read` once for each cloud, and leaves out a cloud that has not answered within `grace` after a quorum has.
    pub async fn each_cloud_within<T, F>(&self, grace: Duration, read: impl Fn(OneCloud) -> F) -> Vec<Reply<T>>
    where
        F: Future<Output = Reply<T>>,
    {
        let mut replies = Vec::new();
        let take = |_, reply: Reply<T>| {
            replies.push(reply);
            self.is_quorum(replies.iter().flatten().map(Unverified::cloud)).then_some(grace)
        };
        self.gather_for(|cloud| read(self.only(&cloud)), take).await;
        replies
    }

    /// Asks all clouds concurrently, and passes each answer to `take`. The first duration that `take` returns is the grace period
    /// of the remaining clouds. Returns the clouds that have not answered within it.
    #[doc(hidden)]
    pub async fn gather_for<F: Future>(
        &self,
        ask: impl Fn(CloudId) -> F,
        mut take: impl FnMut(CloudId, F::Output) -> Option<Duration>,
    ) -> BTreeSet<CloudId> {
        let (mut asked, mut late, mut until) = (FuturesUnordered::new(), BTreeSet::new(), None);
        for cloud in self.clouds() {
            let (name, answer) = (cloud.name.clone(), ask(cloud.name.clone()));
            late.insert(name.clone());
            asked.push(async move { (name, answer.await) });
        }
        loop {
            let next = match until {
                Some(until) => timeout_at(until, asked.next()).await.ok().flatten(),
                None => asked.next().await,
            };
            let Some((cloud, answer)) = next else { return late };
            late.remove(&cloud);
            until = until.or(take(cloud, answer).map(|grace| Instant::now() + grace));
        }
    }

    /// The value that a quorum of clouds gave among these answers.
    pub fn agreed_among<T: PartialEq>(&self, answers: impl IntoIterator<Item = Unverified<T>>) -> Option<Agreed<T>> {
        unverified::agreed(self.addresses.genesis(), answers).map(Agreed)
    }

    /// The highest value that a quorum of clouds reach or exceed among these answers.
    pub fn reached_among<T: Ord>(&self, answers: impl IntoIterator<Item = Unverified<T>>) -> Option<Agreed<T>> {
        unverified::reached(self.addresses.genesis(), answers).map(Agreed)
    }

    /// The refusal whose code a quorum of clouds gave among these errors. It prefers a text that two of them share.
    pub(crate) fn refusal_among(&self, errors: &[ReplyError]) -> Option<Error> {
        let code = |error: &ReplyError| error.refusal().map(|problem| problem.code.clone());
        let codes = errors.iter().filter_map(|error| Some(Unverified::new(error.cloud()?, code(error)?)));
        let agreed = self.agreed_among(codes)?.into_inner();
        let support = |error: &&ReplyError| errors.iter().filter(|other| other.refusal() == error.refusal()).count();
        let error = errors.iter().filter(|error| code(error).as_ref() == Some(&agreed)).max_by_key(support)?;
        Some(error.clone().confirmed(errors.iter().filter(|other| other.cloud() != error.cloud())).into())
    }

    /// Whether these clouds form a quorum.
    pub fn is_quorum<'a>(&self, clouds: impl IntoIterator<Item = &'a CloudId>) -> bool {
        unverified::is_quorum(self.addresses.genesis(), clouds)
    }

    pub(crate) async fn poll_clouds<T, K, F>(
        &self,
        patience: Patience,
        read: impl Fn(OneCloud) -> F,
        part: impl Fn(&T) -> Option<K>,
    ) -> Result<Decided<K, T>, Undecided<T>>
    where
        K: PartialEq,
        F: Future<Output = Reply<T>>,
    {
        let deadline = patience.total.map(|total| Instant::now() + total);
        let clouds: Vec<CloudId> = self.clouds().iter().map(|cloud| cloud.name.clone()).collect();
        let ask = |at: usize, pause: Duration| {
            let reply = read(self.only(&clouds[at]).with_patience(patience));
            async move {
                if !pause.is_zero() {
                    sleep(pause).await;
                }
                (at, pause, reply.await)
            }
        };
        let mut asked: FuturesUnordered<_> = (0..clouds.len()).map(|at| ask(at, Duration::ZERO)).collect();
        let mut said: Vec<VecDeque<Result<K, String>>> = clouds.iter().map(|_| VecDeque::new()).collect();
        let mut latest: Vec<Option<Reply<T>>> = clouds.iter().map(|_| None).collect();
        loop {
            let next = match deadline {
                Some(deadline) => timeout_at(deadline + GRACE, asked.next()).await.ok().flatten(),
                None => asked.next().await,
            };
            let Some((at, pause, reply)) = next else { break };
            let opinion = match &reply {
                Ok(value) => part(value.as_ref().believe("it is compared with the other clouds' answers")).map(Ok),
                Err(error) => match error.certain() {
                    // The caller's input is wrong, so asking another cloud would not help.
                    Some(error @ (Error::Invalid(_) | Error::Context(_))) => return Ok(Err(error.clone())),
                    _ => error.refusal().map(|it| Err(it.code.clone())),
                },
            };
            if let Some(opinion) = opinion {
                let alike = (0..clouds.len()).filter(|other| *other == at || said[*other].contains(&opinion));
                if self.is_quorum(alike.map(|other| &clouds[other])) {
                    latest[at] = None;
                    return Ok(match reply {
                        Ok(whole) => Ok((Agreed(opinion.expect("it is the value's part")), whole)),
                        Err(error) => {
                            Err(error.confirmed(latest.iter().filter_map(|it| it.as_ref()?.as_ref().err())).into())
                        }
                    });
                }
                if !said[at].contains(&opinion) {
                    said[at].truncate(MAX_KEPT - 1);
                    said[at].push_front(opinion);
                }
            }
            // A later failure to answer does not replace the cloud's earlier answer.
            if has_answered(&reply) || !latest[at].as_ref().is_some_and(has_answered) {
                latest[at] = Some(reply);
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
}

/// Whether the reply is a value or a final refusal.
pub(crate) fn has_answered<T>(reply: &Reply<T>) -> bool {
    reply.as_ref().err().is_none_or(|error| error.refusal().is_some())
}

impl<T> Undecided<T> {
    /// Describes each cloud's latest reply, one per line.
    pub fn describe(&self, value: impl Fn(&T) -> &'static str) -> String {
        let each = self.0.iter().map(|(cloud, latest)| match latest {
            Some(Ok(answer)) => {
                format!(
                    "\n  {cloud}: {}",
                    value(answer.as_ref().believe("it chooses a fixed text under the cloud's name"))
                )
            }
            Some(Err(error)) => format!("\n  {cloud}: {}", error.unnamed()),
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
        let mut errors = Vec::from_iter(self.0.into_iter().filter_map(|(cloud, latest)| Some((cloud, latest?.err()?))));
        // The last of equal errors is chosen, and a certificate that cannot be used explains more than a cloud that is down.
        errors.sort_by_key(|(_, error)| error.is_untrusted);
        let errors = errors.into_iter().map(|(cloud, error)| (cloud, Error::from(error)));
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
        let read = |cloud: OneCloud| async move {
            let answer = match answers[position(&cloud)] {
                "hangs" => std::future::pending().await,
                "dead" => Err(Error::NoQuorum("it is dead".into())),
                word => word
                    .parse::<u32>()
                    .map_err(|_| Error::Refused(serde_json::from_value(serde_json::json!({ "code": word })).unwrap())),
            };
            Ok(Unverified::new(cloud.first(), answer?))
        };
        client().quorum("the number", read).await.map(Agreed::into_inner)
    }

    fn position(cloud: &OneCloud) -> usize {
        ["aws", "azure", "gcp"].iter().position(|it| *it == cloud.first().as_str()).unwrap()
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
        let read = |cloud: OneCloud| {
            let at = position(&cloud);
            let value = asked[at].fetch_add(1, Relaxed);
            async move { Ok(Unverified::new(cloud.first(), if at == 0 { value + 4 } else { value })) }
        };
        assert_eq!(*client().quorum("the height", read).await.unwrap(), 5);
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
