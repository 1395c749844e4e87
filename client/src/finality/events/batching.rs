//! Batches concurrent submissions automatically. Events submitted while requests are in flight share the next request and one
//! signature. There is no timer, so a single event is never delayed. Each event keeps its own result, timeout and retries.

use super::{BatchItem, Draft, MAX_BATCH_BYTES, MAX_BATCH_EVENTS, Receipt, Wait, submit_call, waiting};
use crate::base::batcher::{Batcher, Limits};
use crate::connection::client::{Client, Patience, Route};
use crate::connection::error::{Error, Outcome};
use crate::finality::sign::Signer;
use crate::lock;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tercet_core::events::Level;
use tokio::time::Instant;

/// How long a shared request waits for its events' level. An event that takes longer continues to wait on its own.
const WAIT_TOGETHER: Duration = Duration::from_secs(2);
/// The limits of a batch. Half of the server's byte limit leaves room for the JSON around the events. A batch waits
/// only briefly for a free slot, because the requests in flight may be stuck at a node that hangs.
const LIMITS: Limits = Limits { items: MAX_BATCH_EVENTS, bytes: MAX_BATCH_BYTES / 2, wait: Duration::from_millis(250) };

/// The parameters that submissions must share to be batched together.
#[derive(Debug, Clone)]
pub(super) struct Kind {
    pub route: Route,
    pub signer: Signer,
    pub wait: Option<(Wait, Duration)>,
}

/// One batcher for each combination of route, signer and wait that is in use.
#[derive(Debug, Default)]
pub(crate) struct Lanes(Mutex<Vec<Arc<Lane>>>);

#[derive(Debug)]
struct Lane {
    kind: Kind,
    /// Each event with the time at which it was queued.
    batcher: Arc<Batcher<(Instant, BatchItem), Batched>>,
}

/// The outcome of a shared request for one of its submissions.
#[derive(Debug)]
enum Batched {
    Answer(Result<Receipt, Error>),
    /// The shared request did not settle this submission, so it is sent again alone. With `unknown`, it may have been
    /// accepted already.
    Alone {
        unknown: bool,
    },
}

impl Lanes {
    fn of(&self, kind: &Kind) -> Arc<Lane> {
        let mut lanes = lock(&self.0);
        // Drop unused lanes: every submission in progress holds a reference to its lane.
        lanes.retain(|lane| Arc::strong_count(lane) > 1);
        if let Some(lane) = lanes.iter().find(|lane| lane.kind.is_same(kind)) {
            return lane.clone();
        }
        let lane = Arc::new(Lane { kind: kind.clone(), batcher: Batcher::new(LIMITS) });
        lanes.push(lane.clone());
        lane
    }
}

impl Kind {
    fn is_same(&self, other: &Self) -> bool {
        (&self.route, self.wait) == (&other.route, other.wait) && self.signer.is_same(&other.signer)
    }

    /// These parameters with `elapsed` subtracted from the wait.
    fn after(&self, elapsed: Duration) -> Self {
        let wait = self.wait.map(|(wait, limit)| (wait, limit.saturating_sub(elapsed)));
        Self { wait, ..self.clone() }
    }
}

impl Client {
    pub(super) async fn submit_with_others(&self, kind: Kind, draft: &Draft) -> Result<Receipt, Error> {
        let begun = Instant::now();
        let lane = self.lanes.of(&kind);
        if let Some(_slot) = lane.batcher.try_slot() {
            return self.submit_alone(&kind, draft, self.patience()).await;
        }
        let item = draft.item(kind.signer.tenant())?;
        let (bytes, client, shared) = (item.json.get().len(), self.clone(), lane.clone());
        let batched = lane.batcher.join((Instant::now(), item), bytes, |waiting| exchange(client, shared, waiting));
        // There is no answer if the sending task was dropped, as when the runtime shuts down.
        match batched.await.unwrap_or(Batched::Alone { unknown: true }) {
            Batched::Answer(Ok(receipt)) => Ok(self.wait_on(&kind.after(begun.elapsed()), draft, receipt).await),
            Batched::Answer(Err(error)) => Err(error),
            Batched::Alone { unknown } => {
                let elapsed = begun.elapsed();
                let answer = self.submit_alone(&kind.after(elapsed), draft, self.patience().after(elapsed)).await;
                answer.map_err(|error| if unknown { error.after_a_lost_attempt() } else { error })
            }
        }
    }

    async fn submit_alone(&self, kind: &Kind, draft: &Draft, patience: Patience) -> Result<Receipt, Error> {
        let call = || submit_call(&kind.signer, draft).map(|call| kind.wait.into_iter().fold(call, waiting));
        let (begun, key) = (Instant::now(), kind.signer.public());
        match self.send_for(&kind.route, &call()?, patience).await {
            Err(error) if kind.signer.reloads_after(error.code(), key) => {
                self.send_for(&kind.route, &call()?, patience.after(begun.elapsed())).await?.json()
            }
            answer => answer?.json(),
        }
    }

    /// Continues the wait for an event that did not reach its level during the shared request.
    async fn wait_on(&self, kind: &Kind, draft: &Draft, mut receipt: Receipt) -> Receipt {
        let Some((wait, left)) = kind.wait else { return receipt };
        if wait.is_met_by(receipt.level) || receipt.level == Level::Quarantined || left.is_zero() {
            return receipt;
        }
        // Ask the origin cloud first, because other clouds may not know the event yet.
        let near = Route::Prefer(receipt.origin_cloud.clone());
        if let Ok(view) = self.wait_for(&near, kind.signer.tenant(), &draft.key, wait, Some(left)).await {
            receipt.learn(&view);
        }
        receipt
    }
}

/// Submits the queued events in one request, and returns the outcome for each.
async fn exchange(client: Client, lane: Arc<Lane>, waiting: Vec<(Instant, BatchItem)>) -> Vec<Batched> {
    let Kind { route, signer, wait } = &lane.kind;
    let wait = wait.map(|(wait, limit)| (wait, limit.min(WAIT_TOGETHER)));
    let waited = waiting.first().map_or(Duration::ZERO, |(since, _)| since.elapsed());
    let items: Vec<BatchItem> = waiting.into_iter().map(|(_, item)| item).collect();
    let sent = client.submit_batch(route, signer, &items, wait, client.patience().after(waited)).await;
    match sent {
        Ok(results) => results.into_iter().map(Batched::from).collect(),
        // A retryable error means that the retries have used up the timeout, so every submission gets that error.
        Err(error) if error.is_retryable() => items.iter().map(|_| Batched::Answer(Err(error.clone()))).collect(),
        // A single event may have caused the error, so each is sent again alone.
        Err(error) => items.iter().map(|_| Batched::Alone { unknown: error.outcome() == Outcome::Unknown }).collect(),
    }
}

impl From<super::ItemResult> for Batched {
    fn from(result: super::ItemResult) -> Self {
        match result {
            Ok(receipt) => Self::Answer(Ok(receipt)),
            Err(problem) if problem.retryable => Self::Alone { unknown: problem.outcome == Outcome::Unknown },
            Err(problem) => Self::Answer(Err(Error::Refused(problem))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::connection::client::tests::client_of_played;
    use crate::finality::events::Payload;
    use axum::extract::{Request, State};
    use axum::http::StatusCode;
    use axum::response::{IntoResponse, Response};
    use axum::{Json, Router};
    use futures::future::join_all;
    use serde_json::{Value, json};
    use tercet_core::ids::{EventKey, FedId, TenantId};
    use tercet_core::signature::SigningKey;
    use tokio::sync::watch;

    /// A cloud that answers nothing before a batch has come, and remembers how many events each request had.
    struct Played {
        requests: Mutex<Vec<usize>>,
        batches: watch::Sender<usize>,
        refuses_batches: bool,
    }

    fn receipt(event: &Value) -> Value {
        let hash = "0".repeat(64);
        json!({ "id": event["id"], "source": "", "tenant": "t", "new": true, "contentHash": hash, "hash": hash, "tag": "",
            "originCloud": "gcp", "level": "FINAL" })
    }

    fn problem(code: &str, retryable: bool) -> Value {
        json!({ "code": code, "detail": "no", "retryable": retryable, "outcome": "none" })
    }

    async fn answer(State(played): State<Arc<Played>>, request: Request) -> Response {
        let body = axum::body::to_bytes(request.into_body(), usize::MAX).await.unwrap();
        let body: Value = serde_json::from_slice(&body).unwrap();
        let Some(events) = body["events"].as_array() else {
            lock(&played.requests).push(1);
            played.batches.subscribe().wait_for(|batches| *batches > 0).await.unwrap();
            return Json(receipt(&body)).into_response();
        };
        assert!(body["batchSignature"].is_object(), "{body}");
        lock(&played.requests).push(events.len());
        played.batches.send_modify(|batches| *batches += 1);
        if played.refuses_batches {
            let refusal = [("content-type", "application/problem+json")];
            return (StatusCode::BAD_REQUEST, refusal, problem("invalid_request", false).to_string()).into_response();
        }
        let result = |event: &Value| match event["id"].as_str() {
            Some("taken") => json!({ "error": problem("id_reuse", false) }),
            Some("later") => json!({ "error": problem("quota_exceeded", true) }),
            _ => json!({ "ok": receipt(event) }),
        };
        Json(json!({ "results": events.iter().map(result).collect::<Vec<_>>() })).into_response()
    }

    /// What becomes of events with these ids that are submitted at the same time, and of how many events each request was.
    async fn submit(ids: &[&str], refuses_batches: bool) -> (Vec<Result<Receipt, Error>>, Vec<usize>) {
        let (requests, batches) = (Mutex::default(), watch::Sender::new(0));
        let played = Arc::new(Played { requests, batches, refuses_batches });
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        tokio::spawn(axum::serve(listener, Router::new().fallback(answer).with_state(played.clone())).into_future());
        let client = client_of_played([&[1], &[1], &[port]]);
        let signer = Signer::new(FedId([3; 32]), TenantId::new("t").unwrap(), Some(SigningKey::from_seed(&[7; 32])));
        let submit = async |id: &&str| {
            let key = EventKey::new("", *id).unwrap();
            let draft = Draft { key, content_type: "text/plain".into(), payload: Payload::None, supersedes: None };
            client.submit(&Route::Any, &signer, &draft).await
        };
        let answers = join_all(ids.iter().map(submit)).await;
        let requests = lock(&played.requests).clone();
        (answers, requests)
    }

    #[tokio::test]
    async fn what_comes_meanwhile_goes_together_and_each_has_its_own_answer() {
        let (answers, mut requests) = submit(&["a", "b", "c", "d", "e", "taken", "later", "f"], false).await;
        let ids = ["a", "b", "c", "d", "e", "", "later", "f"];
        for (id, answer) in ids.iter().zip(&answers) {
            match answer {
                Ok(receipt) => assert_eq!(receipt.id, *id),
                Err(error) => assert_eq!((*id, error.code()), ("", Some("id_reuse")), "{error}"),
            }
        }
        requests.sort();
        // Four that found nobody before them, and one that was to come again.
        assert_eq!(requests, [1, 1, 1, 1, 1, 4]);
    }

    #[tokio::test]
    async fn a_refusal_of_the_whole_is_nobodys_own() {
        let (answers, mut requests) = submit(&["a", "b", "c", "d", "e", "f"], true).await;
        assert!(answers.iter().all(Result::is_ok), "{answers:?}");
        requests.sort();
        assert_eq!(requests, [1, 1, 1, 1, 1, 1, 2]);
    }
}
