//! Calls that one cloud answers. Its value is [`Unverified`], and so is its refusal ([`ReplyError`]). Unless the route names one cloud, a
//! refusal or an unreadable answer does not end a call: the other clouds are asked, so that none can block it.

use crate::connection::client::{Client, Patience, Route};
use crate::connection::error::{Error, OperationError, Outcome, Problem};
use crate::connection::http::{Answer, Call};
pub use crate::connection::pages::Pager;
use futures::future::{FutureExt, select_ok};
use futures::stream::{FuturesUnordered, StreamExt};
use reqwest::Method;
use serde::de::DeserializeOwned;
use std::borrow::Cow;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use tercet_api::health::UNLESS_STALE_HEADER;
use tercet_api::unverified::{ANSWERED_BY, Unverified};
use tercet_core::ids::CloudId;
use tercet_core::quote::{abridge, inert};
use tokio::time::{Instant, timeout};

/// How long a second cloud may take before the third is asked as well.
const SECOND_CLOUD_DELAY: Duration = Duration::from_millis(500);

/// One cloud's answer to a call, or why there is none.
pub type Reply<T> = Result<Unverified<T>, ReplyError>;

/// Where a call changes something.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Effect {
    None,
    /// At a queue's home, whichever cloud gets the call.
    AtHome,
    AtThatCloud,
}

/// The calls that one cloud answers, on a route and with a retry policy. [`Client::one_cloud`] makes it.
#[derive(Debug, Clone)]
pub struct OneCloud {
    client: Client,
    route: Route,
    /// Whether another cloud has refused already, so that this one is not waited for if it is down.
    is_second: bool,
    /// Whether a read skips a cloud that may be behind.
    needs_fresh: bool,
    /// Counts the bytes of the answers, for a list.
    pub(super) received: Option<Arc<AtomicU64>>,
}

impl Client {
    /// The calls that one cloud of this route answers.
    pub fn one_cloud(&self, route: &Route) -> OneCloud {
        OneCloud { client: self.clone(), route: route.clone(), is_second: false, needs_fresh: false, received: None }
    }

    /// The calls that this cloud answers.
    pub fn only(&self, cloud: &CloudId) -> OneCloud {
        self.one_cloud(&Route::Only(cloud.clone()))
    }
}

impl OneCloud {
    /// The client, with this retry policy.
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// The clouds that may answer.
    pub fn route(&self) -> &Route {
        &self.route
    }

    /// The cloud that is asked first, unless it has just failed.
    pub fn first(&self) -> &CloudId {
        match &self.route {
            Route::Only(cloud) | Route::Prefer(cloud) => cloud,
            Route::Any => self.client.preferred(),
        }
    }

    /// These calls with another retry policy.
    #[must_use]
    pub fn with_patience(&self, patience: Patience) -> Self {
        Self { client: self.client.with_patience(patience), ..self.clone() }
    }

    /// These calls at one cloud, such as the one that gave an earlier answer.
    #[must_use]
    pub fn only(&self, cloud: &CloudId) -> Self {
        Self { route: Route::Only(cloud.clone()), ..self.clone() }
    }

    /// These calls without stale reads: a cloud that may be behind refuses them, and only a quorum can say that something is absent.
    #[must_use]
    pub fn fresh(self) -> Self {
        Self { needs_fresh: true, ..self }
    }

    /// Sends the call, and returns the body as it came.
    pub async fn send(&self, call: &Call) -> Reply<Answer> {
        self.parsed(call, Ok).await
    }

    /// Sends the call, and parses the answer as JSON.
    pub async fn json<T: DeserializeOwned>(&self, call: &Call) -> Reply<T> {
        self.parsed(call, |answer| answer.json()).await
    }

    /// Like [`OneCloud::json`], for a list. If no cloud's list can be read whole, its unreadable items are left out with a warning.
    pub(crate) async fn json_list<T: DeserializeOwned>(&self, call: &Call) -> Reply<T> {
        match self.json(call).await {
            Err(failed) if matches!(failed.error, Error::Protocol { .. }) => self.parsed(call, Answer::list).await,
            reply => reply,
        }
    }

    /// Like [`OneCloud::json`], but the refusal `not_found` becomes `None`.
    pub async fn find<T: DeserializeOwned>(&self, call: &Call) -> Reply<Option<T>> {
        let found = self.parsed(call, |answer| answer.json().map(Some)).await;
        found.or_else(|error| error.recover(|problem| (problem.code == "not_found").then_some(None)))
    }

    /// Sends the call, and reads the answer with `parse`. An answer that it refuses counts as that cloud's refusal.
    pub async fn parsed<T>(&self, call: &Call, parse: impl Fn(Answer) -> Result<T, Error> + Copy) -> Reply<T> {
        let ask = move |cloud: Self| async move { cloud.first_answer(call, parse).await };
        let effect = match call.path.get(1).map(String::as_str) {
            _ if call.method == Method::GET => Effect::None,
            Some("queues") => Effect::AtHome,
            _ => Effect::AtThatCloud,
        };
        self.ask_until_answered(effect, ask).await
    }

    /// Like [`OneCloud::parsed`], but the first refusal ends the call.
    pub(crate) async fn first_answer<T>(&self, call: &Call, parse: impl Fn(Answer) -> Result<T, Error>) -> Reply<T> {
        let mut call = Cow::Borrowed(call);
        if self.needs_fresh && call.method == Method::GET {
            call.to_mut().headers.push((UNLESS_STALE_HEADER, "true".into()));
        }

        let answer = self.client.send_boxed(&self.route, &call, self.is_second).await?;
        let count = |answer: &Answer| self.received.as_ref().map(|it| it.fetch_add(answer.body.len() as u64, Relaxed));
        Ok(answer.try_map(|answer| {
            count(&answer);
            parse(answer)
        })?)
    }

    /// A hedged [`OneCloud::send`], for calls that cannot wait for a dead connection to time out. If no answer arrives within `silence`,
    /// the call is sent a second time, without reusing connections that have been silent since the first. The first answer wins.
    pub async fn send_hedged(&self, call: &Call, silence: Duration) -> Reply<Answer> {
        // A refusal counts as an answer, so that it is returned without waiting for the other attempt.
        let is_answer = |reply: Reply<Answer>| match reply {
            Err(error) if !matches!(error.error, Error::Refused(_)) => Err(error),
            reply => Ok(reply),
        };
        let (begun, send) = (Instant::now(), || Box::pin(self.send(call).map(is_answer)));
        let mut first = send();
        if let Ok(reply) = timeout(silence, &mut first).await {
            return reply?;
        }
        self.client.transport().forget_silent(begun);
        select_ok([first, send()]).await?.0
    }

    /// Runs `read`, and runs it again at the other clouds of the route if one cloud makes it fail. That suits a read of several calls,
    /// and one that verifies its answer.
    pub async fn or_another<T, F>(&self, read: impl Fn(Self) -> F) -> Result<T, ReplyError>
    where
        F: Future<Output = Result<T, ReplyError>>,
    {
        self.ask_until_answered(Effect::None, read).await
    }

    pub(crate) async fn ask_until_answered<T, F>(
        &self,
        effect: Effect,
        ask: impl Fn(Self) -> F,
    ) -> Result<T, ReplyError>
    where
        F: Future<Output = Result<T, ReplyError>>,
    {
        let is_write = effect != Effect::None;
        let (mut others, mut errors) = match ask(self.clone()).await {
            Err(error) => (self.second_clouds(&error, effect), vec![error]),
            answer => return answer,
        };
        let mut asked = FuturesUnordered::new();
        while !self.has_quorum(&errors) {
            asked.extend(others.pop().map(&ask).map(Box::pin));
            match timeout(SECOND_CLOUD_DELAY, asked.next()).await {
                Ok(Some(Err(error))) => errors.push(error),
                Ok(Some(answer)) => return answer,
                Ok(None) => return Err(self.unless_absence(unconfirmed(errors, is_write))),
                Err(_) => {}
            }
        }
        let last = errors.pop().expect("a quorum has refused");
        // If a quorum holds another content under the id, it does not matter whether a lost attempt reached the third cloud.
        let is_lost =
            is_write && errors.first().is_some_and(ReplyError::was_lost) && last.final_code() != Some("id_reuse");
        let confirmed = last.confirmed(&errors);
        Err(if is_lost { confirmed.after_a_lost_attempt() } else { confirmed })
    }

    /// A lone cloud may lag before it notices that, so its word does not show that something is absent.
    fn unless_absence(&self, error: ReplyError) -> ReplyError {
        let may_ask_others = self.needs_fresh && !matches!(self.route, Route::Only(_));
        match (&error.cloud, error.refusal()) {
            (Some(cloud), Some(refusal)) if may_ask_others && refusal.status == 404 => Error::NoQuorum(format!(
                "{cloud} does not know it, but no second cloud confirms that; see `tercet status`"
            ))
            .into(),
            _ => error,
        }
    }

    /// The clouds to ask after this error, with the next one last.
    fn second_clouds(&self, error: &ReplyError, effect: Effect) -> Vec<Self> {
        // A retryable error ends a call only after every cloud was tried. And if this cloud truly holds another content under an event's
        // id, a cloud that has not heard of it would accept this one, and make a conflict.
        let stands =
            error.error.is_retryable() || (effect == Effect::AtThatCloud && error.error.code() == Some("id_reuse"));
        let Some(refuser) = error.cloud.as_ref().filter(|_| !stands && !error.is_certain) else { return Vec::new() };
        let others = self.client.order(&self.route).unwrap_or_default().into_iter().filter(|it| it.name != *refuser);
        others.rev().map(|cloud| Self { is_second: true, ..self.only(&cloud.name) }).collect()
    }

    /// Whether a quorum of clouds has refused with the code of the last error.
    fn has_quorum(&self, errors: &[ReplyError]) -> bool {
        let Some(code) = errors.last().and_then(ReplyError::final_code) else { return false };
        let alike = errors.iter().filter(|error| error.final_code() == Some(code));
        self.client.is_quorum(alike.filter_map(|error| error.cloud.as_ref()))
    }
}

/// The error to report if the clouds do not refuse alike: the first refusal, or else the first error.
fn unconfirmed(mut errors: Vec<ReplyError>, is_write: bool) -> ReplyError {
    let error = errors.remove(errors.iter().position(|error| error.final_code().is_some()).unwrap_or(0));
    let is_lost = is_write && errors.iter().any(|other| other.error.outcome() == Outcome::Unknown);
    if is_lost { error.after_a_lost_attempt() } else { error }
}

/// Why a call brought no value. It is certain if this client or a quorum of clouds caused it, and otherwise the word of one cloud. Turning
/// it into an [`Error`], as `?` does, is the way to show it: one cloud's text is escaped, and names that cloud.
#[derive(Debug, Clone)]
pub struct ReplyError {
    error: Error,
    /// The cloud that refused, or whose answer could not be used.
    cloud: Option<CloudId>,
    is_certain: bool,
    /// Whether a node showed a certificate that cannot be used.
    pub(super) is_untrusted: bool,
}

impl ReplyError {
    /// The error, if it does not rest on one cloud.
    pub fn certain(&self) -> Option<&Error> {
        self.is_certain.then_some(&self.error)
    }

    /// The cloud that refused, or whose answer could not be used; `None` if no cloud answered.
    pub fn cloud(&self) -> Option<&CloudId> {
        self.cloud.as_ref()
    }

    /// Returns the error without any check. `reason` says why a lie is harmless where it is used.
    pub fn believe(self, reason: &'static str) -> Error {
        let _ = reason;
        self.error
    }

    /// Turns a refusal into the value that `value` gives for it, which is that cloud's answer like any other.
    pub fn recover<T>(self, value: impl Fn(&Problem) -> Option<T>) -> Reply<T> {
        match (&self.error, &self.cloud) {
            (Error::Refused(problem), Some(cloud)) => value(problem).map(|it| Unverified::new(cloud, it)).ok_or(self),
            _ => Err(self),
        }
    }

    /// The escaped message, for a place that names the cloud itself.
    pub fn unnamed(&self) -> String {
        if self.is_certain { self.error.to_string() } else { inert(&abridge(self.error.to_string())) }
    }

    /// A final refusal: one that had no effect, and that a retry would not change.
    pub(crate) fn refusal(&self) -> Option<&Problem> {
        match &self.error {
            Error::Refused(problem) if !problem.retryable && problem.outcome == Outcome::None => Some(problem),
            _ => None,
        }
    }

    pub(crate) fn final_code(&self) -> Option<&str> {
        self.error.code().filter(|_| !self.error.is_retryable())
    }

    /// Whether this is a refusal for overload that had no effect.
    pub(crate) fn is_overload(&self) -> bool {
        self.error.code() == Some("overloaded") && !self.was_lost()
    }

    /// Whether this refusal says that the request may have taken effect.
    fn was_lost(&self) -> bool {
        matches!(&self.error, Error::Refused(problem) if problem.outcome == Outcome::Unknown)
    }

    pub(crate) fn after_a_lost_attempt(self) -> Self {
        if self.was_lost() { self } else { Self { error: self.error.after_a_lost_attempt(), ..self } }
    }

    /// This refusal, whose code a quorum has given. Its text is still one cloud's, unless one of the `others` has the same.
    pub(crate) fn confirmed<'a>(self, others: impl IntoIterator<Item = &'a Self>) -> Self {
        let is_same = others.into_iter().any(|other| other.refusal().is_some() && other.refusal() == self.refusal());
        let cloud = self.cloud.clone();
        Self { error: if is_same { self.error } else { self.into() }, cloud, is_certain: true, is_untrusted: false }
    }
}

impl From<Error> for ReplyError {
    fn from(error: Error) -> Self {
        Self { error, cloud: None, is_certain: true, is_untrusted: false }
    }
}

impl From<Unverified<Error>> for ReplyError {
    fn from(error: Unverified<Error>) -> Self {
        let cloud = Some(error.cloud().clone());
        let error = error.believe("a `ReplyError` keeps it as one cloud's word");
        Self { error, cloud, is_certain: false, is_untrusted: false }
    }
}

impl From<ReplyError> for Error {
    fn from(reply: ReplyError) -> Self {
        let Some(cloud) = reply.cloud.filter(|_| !reply.is_certain) else { return reply.error };
        let named = |text: String| Unverified::new(&cloud, abridge(text)).to_string();
        let named_problem = |mut problem: Box<Problem>| {
            let text = if problem.detail.is_empty() { &problem.title } else { &problem.detail };
            (problem.detail, problem.code) = (named(text.clone()), inert(&problem.code));
            problem.extra.insert(ANSWERED_BY.to_owned(), cloud.as_str().into());
            problem
        };
        match reply.error {
            Self::Refused(problem) => Self::Refused(named_problem(problem)),
            Self::NotLeader(problem) => Self::NotLeader(named_problem(problem)),
            Self::Invalid(why) => Self::Invalid(named(why)),
            Self::NoQuorum(why) => Self::NoQuorum(named(why)),
            Self::OutcomeUnknown(why) => Self::OutcomeUnknown(named(why)),
            Self::Protocol { node, why } => Self::Protocol { node, why: inert(&abridge(why)) },
            error @ Self::Context(_) => error,
        }
    }
}

impl From<ReplyError> for OperationError {
    fn from(error: ReplyError) -> Self {
        Self::Call(error.into())
    }
}

impl fmt::Display for ReplyError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Error::from(self.clone()).fmt(f)
    }
}

impl std::error::Error for ReplyError {}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::connection::client::tests::{client_of_played, node};

    /// Asks gcp first, then aws and azure. A number is an answer, and any other word is the code of a refusal.
    async fn reply(method: Method, [gcp, aws, azure]: [&str; 3]) -> Reply<u32> {
        let mut ports = Vec::new();
        for (word, cloud) in [(aws, "aws"), (azure, "azure"), (gcp, "gcp")] {
            let refusal = format!(r#"{{"code": "{word}", "detail": "run `{cloud} $(date)`"}}"#);
            ports.push([match word {
                "dead" => 1,
                "hangs" => node(Duration::from_secs(600), None).await,
                "garbled" => node(Duration::ZERO, Some((200, "{"))).await,
                _ if word.parse::<u32>().is_ok() => node(Duration::ZERO, Some((200, word))).await,
                _ => node(Duration::ZERO, Some((409, &refusal))).await,
            }]);
        }
        let client = client_of_played([&ports[0], &ports[1], &ports[2]]);
        let client = client.with_patience(Patience::through_outages(None));
        client.one_cloud(&Route::Any).json(&Call::new(method, &["v1"]).attempt_timeout(Duration::from_secs(600))).await
    }

    #[tokio::test]
    async fn one_cloud_blocks_no_call_by_a_refusal_or_an_unreadable_answer() {
        for first in ["forbidden", "garbled"] {
            for second in ["hangs", "dead", "not_found"] {
                let answer = reply(Method::GET, [first, second, "7"]).await.unwrap();
                assert_eq!(answer.to_string(), "7 (answered by azure)");
            }
        }
    }

    #[tokio::test]
    async fn a_refusal_is_certain_only_with_a_quorum_and_one_clouds_text_is_named() {
        let error = reply(Method::POST, ["forbidden", "hangs", "forbidden"]).await.unwrap_err();
        assert_eq!(error.certain().map(|it| (it.code(), it.outcome())), Some((Some("forbidden"), Outcome::None)));
        assert_eq!(error.to_string(), r#"forbidden: run "azure $(date)" (answered by azure)"#);
        let error = reply(Method::POST, ["forbidden", "dead", "dead"]).await.unwrap_err();
        assert!(error.certain().is_none() && error.to_string().ends_with("(answered by gcp)"), "{error}");
    }

    #[tokio::test]
    async fn an_id_that_one_cloud_holds_is_not_offered_to_another() {
        let error = reply(Method::POST, ["id_reuse", "7", "7"]).await.unwrap_err();
        assert!(error.certain().is_none());
    }
}
