//! Keeps large batches of events away from a cloud that has just refused one as overloaded. Signing, sending and reading a batch only to refuse it
//! takes CPU time from the batches that were accepted.

use crate::connection::error::Problem;
use crate::connection::http::{Answer, Call, Failure, Missed};
use crate::finality::window::Window;
use crate::lock;
use std::sync::Mutex;
use std::time::Duration;
use tokio::time::Instant;

/// Smaller batches cost little to refuse, and are never held back.
pub(crate) const LARGE_BYTES: usize = 16 << 10;
/// How long an `overloaded` refusal holds batches back: the shortest `Retry-After` of an overloaded node.
const REMEMBERED: Duration = Duration::from_secs(1);

/// One client's large batches to one cloud.
#[derive(Debug, Default)]
pub(crate) struct Backpressure {
    requests: Mutex<Requests>,
    /// The window of the batches that only this cloud may take.
    pub as_only: Window,
    /// The window of the batches that go to this cloud first. It is separate, so that one cloud cannot narrow it.
    pub as_first: Window,
}

#[derive(Debug, Default)]
struct Requests {
    in_flight: usize,
    refused: Option<Refused>,
}

#[derive(Debug)]
struct Refused {
    at: Instant,
    /// The number of other requests that were in flight at the refusal, but at least one. That many may still be in
    /// flight at once.
    limit: usize,
    problem: Box<Problem>,
    retry_after: Option<Duration>,
}

/// A guard that counts a request as in flight until it is answered or cancelled.
struct InFlight<'a>(&'a Backpressure);

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        lock(&self.0.requests).in_flight -= 1;
    }
}

impl Backpressure {
    /// The cloud's recent refusal and its `Retry-After`, if another large batch would most likely get the same.
    pub fn refusal(&self) -> Option<(Box<Problem>, Option<Duration>)> {
        let requests = lock(&self.requests);
        let refused = requests.refused.as_ref()?;
        let applies = refused.at.elapsed() < REMEMBERED && requests.in_flight >= refused.limit;
        applies.then(|| (refused.problem.clone(), refused.retry_after))
    }

    /// Runs `attempt`, which sends `call`, or repeats the recent refusal in its place.
    pub async fn send<Sent>(&self, call: &Call, attempt: impl FnOnce() -> Sent) -> Result<Answer, Missed>
    where
        Sent: Future<Output = Result<Answer, Missed>>,
    {
        // Admission control covers only events. Holding back other calls does harm: a delayed acknowledgement lets its
        // message's lease expire.
        let is_batch = matches!(&call.path[..], [.., events, batch] if events == "events" && batch == "batch");
        if !is_batch || call.body.as_ref().is_none_or(|(_, body)| body.len() < LARGE_BYTES) {
            return attempt().await;
        }
        if let Some((problem, retry_after)) = self.refusal() {
            return Err(Failure::Refused { problem, retry_after }.into());
        }
        lock(&self.requests).in_flight += 1;
        let in_flight = InFlight(self);
        let answer = attempt().await;
        drop(in_flight);
        if let Err(Missed { failure: Failure::Refused { problem, retry_after }, .. }) = &answer
            && problem.code == "overloaded"
        {
            let mut requests = lock(&self.requests);
            let (at, limit) = (Instant::now(), requests.in_flight.max(1));
            requests.refused = Some(Refused { at, limit, problem: problem.clone(), retry_after: *retry_after });
        }
        answer
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;
    use reqwest::Method;
    use serde_json::json;
    use std::future::{pending, ready};

    fn call(bytes: usize) -> Call {
        Call::new(Method::POST, &["v1", "tenants", "t", "events", "batch"]).json(&"x".repeat(bytes))
    }

    fn refuse(pressure: &Backpressure, code: &str) {
        let problem = json!({ "code": code, "detail": "no", "retryable": true, "outcome": "none" });
        let failure = Failure::Refused { problem: serde_json::from_value(problem).unwrap(), retry_after: None };
        let refused = ready(Err(Missed::from(failure)));
        assert!(pressure.send(&call(LARGE_BYTES), || refused).now_or_never().unwrap().is_err());
    }

    /// A request that is sent gets no answer here, and is cancelled.
    fn is_sent(pressure: &Backpressure, bytes: usize) -> bool {
        pressure.send(&call(bytes), pending).now_or_never().is_none()
    }

    #[tokio::test(start_paused = true)]
    async fn after_an_overload_no_more_large_batches_are_sent_than_were_in_flight() {
        let (pressure, large) = (Backpressure::default(), call(LARGE_BYTES));
        let mut waiting = Box::pin(pressure.send(&large, pending));
        assert!(waiting.as_mut().now_or_never().is_none());
        refuse(&pressure, "quota_exceeded");
        assert!(is_sent(&pressure, LARGE_BYTES), "other refusals are about one request or tenant");

        refuse(&pressure, "overloaded");
        assert!(!is_sent(&pressure, LARGE_BYTES));
        assert!(is_sent(&pressure, 100));
        let acknowledge = Call { path: vec!["messages:acknowledge".into()], ..call(LARGE_BYTES) };
        assert!(pressure.send(&acknowledge, pending).now_or_never().is_none(), "only events are held back");
        tokio::time::advance(REMEMBERED).await;
        assert!(is_sent(&pressure, LARGE_BYTES));

        refuse(&pressure, "overloaded");
        drop(waiting);
        assert!(is_sent(&pressure, LARGE_BYTES), "one request may always be in flight");
    }
}
