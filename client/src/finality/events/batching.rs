//! Batches concurrent submissions automatically. Events submitted while requests are in flight share the next request and one
//! signature. There is no timer, so a single event is never delayed. Each event keeps its own result, timeout and retries.

use super::{Accepted, BatchItem, Draft, EventView, MAX_BATCH_BYTES, MAX_BATCH_EVENTS, Receipt, Wait, waiting};
use crate::base::batcher::{Batcher, Limits};
use crate::connection::client::{Client, Route};
use crate::connection::error::{Error, Outcome};
use crate::connection::http::Call;
use crate::connection::one_cloud::{OneCloud, Reply, ReplyError};
use crate::finality::sign::Signer;
use crate::lock;
use reqwest::Method;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tercet_api::unverified::Unverified;
use tercet_core::events::Level;
use tercet_core::ids::EventKey;
use tokio::time::Instant;

/// How long a shared request waits for its events' level. An event that takes longer continues to wait on its own.
const WAIT_TOGETHER: Duration = Duration::from_secs(2);
/// The limits of a batch. Half of the server's byte limit leaves room for the JSON around the events. A batch waits
/// only briefly for a free slot, because the requests in flight may be stuck at a node that hangs.
const LIMITS: Limits = Limits { items: MAX_BATCH_EVENTS, bytes: MAX_BATCH_BYTES / 2, wait: Duration::from_millis(250) };

/// The parameters that submissions must share to be batched together.
#[derive(Debug, Clone)]
struct Kind {
    route: Route,
    signer: Signer,
    wait: Option<(Wait, Duration)>,
}

/// One batcher for each combination of route, signer and wait that is in use.
#[derive(Debug, Default)]
pub(crate) struct Lanes(Mutex<Vec<Arc<Lane>>>);

#[derive(Debug)]
struct Lane {
    kind: Kind,
    batcher: Arc<Batcher<Queued, Batched>>,
}

/// An event with the time at which it was queued.
type Queued = (Instant, EventKey, BatchItem);

/// The outcome of a shared request for one of its submissions.
#[derive(Debug)]
enum Batched {
    Answer(Reply<Receipt>),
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

impl OneCloud {
    pub(super) async fn submit_with_others(
        &self,
        signer: &Signer,
        draft: &Draft,
        wait: Option<(Wait, Duration)>,
    ) -> Reply<Receipt> {
        let (begun, kind) = (Instant::now(), Kind { route: self.route().clone(), signer: signer.clone(), wait });
        let (lane, item) = (self.client().lanes.of(&kind), draft.item(signer.tenant())?);
        if let Some(_slot) = lane.batcher.own_slot().await {
            // The boxes keep this future small, which is moved several times for each event.
            return Box::pin(self.submit_alone(&kind, draft, &item)).await;
        }
        let (bytes, client, shared) = (item.json.get().len(), self.client().clone(), lane.clone());
        let queued = (Instant::now(), draft.key.clone(), item);
        let batched = lane.batcher.join(queued, bytes, |waiting| exchange(client, shared, waiting));
        // There is no answer if the sending task was dropped, as when the runtime shuts down.
        match batched.await.unwrap_or(Batched::Alone { unknown: true }) {
            Batched::Answer(receipt) => Ok(self.wait_on(&kind.after(begun.elapsed()), draft, receipt?).await),
            Batched::Alone { unknown } => {
                let (kind, item) = (kind.after(begun.elapsed()), draft.item(signer.tenant())?);
                let answer = Box::pin(self.since(begun).submit_alone(&kind, draft, &item)).await;
                answer.map_err(|error| if unknown { error.after_a_lost_attempt() } else { error })
            }
        }
    }

    async fn submit_alone(&self, kind: &Kind, draft: &Draft, item: &BatchItem) -> Reply<Receipt> {
        let Kind { signer, wait, .. } = kind;
        let call = || {
            let call = Call::new(Method::POST, &["v1", "tenants", signer.tenant().as_str(), "events"]);
            let signature = signer.checked(|signer| signer.sign(&item.content))?;
            Ok::<_, Error>(wait.iter().copied().fold(call.json(&draft.json(signature)), waiting))
        };
        let (begun, key) = (Instant::now(), signer.public());
        let mut reply = self.json::<Receipt>(&call()?).await;
        if reply.as_ref().is_err_and(|error| signer.reloads_after(seen(error).code(), key)) {
            reply = self.since(begun).json(&call()?).await;
        }
        let first = match reply {
            Ok(receipt) => receipt.map(|receipt| vec![Ok(receipt)]),
            Err(error) if error.certain().is_some() => return Err(error),
            // Any other refusal was offered to the other clouds already.
            Err(error) => error.recover(|it| (it.code == "id_reuse").then(|| vec![Err(Box::new(it.clone()))]))?,
        };
        let asked = first.cloud().clone();
        let receipt = self.confirm(signer, &[(&draft.key, item)], first).await.remove(0)?.receipt;
        if *receipt.cloud() == asked {
            return Ok(receipt);
        }
        Ok(self.wait_on(&kind.after(begun.elapsed()), draft, receipt).await)
    }

    /// Continues the wait for an event that did not reach its level during its request.
    async fn wait_on(&self, kind: &Kind, draft: &Draft, receipt: Unverified<Receipt>) -> Unverified<Receipt> {
        let Some((wait, left)) = kind.wait else { return receipt };
        let level = receipt.as_ref().believe("it only ends the wait, and is returned as that cloud's answer").level;
        if wait.is_met_by(level) || level == Level::Quarantined || left.is_zero() {
            return receipt;
        }
        // Ask the same cloud first, because others may not know the event yet.
        let near = self.client().one_cloud(&Route::Prefer(receipt.cloud().clone()));
        let Ok(view) = Box::pin(near.wait_for(kind.signer.tenant(), &draft.key, wait, Some(left))).await else {
            return receipt;
        };
        let learned = |(mut receipt, view): (Receipt, EventView)| {
            receipt.learn(&view);
            receipt
        };
        if view.cloud() == receipt.cloud() {
            return receipt.zip(view).map(learned);
        }
        // A receipt is one cloud's word, so the cloud that has taken over gives its own.
        let Ok(item) = draft.item(kind.signer.tenant()) else { return receipt };
        let again = Box::pin(self.only(view.cloud()).submit_each(&kind.signer, &[(&draft.key, &item)], None)).await;
        again.and_then(|mut outcomes| outcomes.remove(0)).map_or(receipt, |accepted| accepted.receipt)
    }
}

/// The error, to choose how an event is sent again.
fn seen(error: &ReplyError) -> Error {
    error.clone().believe("it only decides whether, and with which of the signer's keys, an event is sent again")
}

/// Submits the queued events in one request, and returns the outcome for each.
async fn exchange(client: Client, lane: Arc<Lane>, waiting: Vec<Queued>) -> Vec<Batched> {
    let Kind { route, signer, wait } = &lane.kind;
    let wait = wait.map(|(wait, limit)| (wait, limit.min(WAIT_TOGETHER)));
    let cloud = client.one_cloud(route).since(waiting.first().map_or_else(Instant::now, |(since, ..)| *since));
    let events = Vec::from_iter(waiting.iter().map(|(_, key, item)| (key, item)));
    let alone = |error: &ReplyError| Batched::Alone { unknown: seen(error).outcome() == Outcome::Unknown };
    let each = |outcome: Result<Accepted, ReplyError>| match outcome {
        Err(error) if seen(&error).is_retryable() => alone(&error),
        outcome => Batched::Answer(outcome.map(|accepted| accepted.receipt)),
    };
    match cloud.submit_each(signer, &events, wait).await {
        Ok(outcomes) => outcomes.into_iter().map(each).collect(),
        // A retryable error means that the retries have used up the timeout, so every submission gets that error.
        Err(error) if seen(&error).is_retryable() => {
            events.iter().map(|_| Batched::Answer(Err(error.clone()))).collect()
        }
        // A single event may have caused the error, so each is sent again alone.
        Err(error) => events.iter().map(|_| alone(&error)).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::connection::client::tests::{believed, client_of_played};
    use crate::finality::events::Payload;
    use axum::extract::{Request, State};
    use axum::http::StatusCode;
    use axum::response::{IntoResponse, Response};
    use axum::{Json, Router};
    use futures::future::join_all;
    use serde_json::{Value, json};
    use tercet_core::ids::{FedId, TenantId};
    use tercet_core::signature::SigningKey;
    use tokio::sync::watch;

    /// A cloud that answers nothing before a batch has come, and remembers how many events each request had.
    struct Played {
        requests: Mutex<Vec<usize>>,
        batches: watch::Sender<usize>,
        refuses_batches: bool,
    }

    fn receipt(event: &Value) -> Value {
        let tenant = TenantId::new("t").unwrap();
        let hash = tercet_core::cloudevents::from_plain(&tenant, event.to_string().as_bytes()).unwrap().0.hash();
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
        let refusal = [("content-type", "application/problem+json")];
        let refusal = (StatusCode::BAD_REQUEST, refusal, problem("invalid_request", false).to_string());
        assert!(body["batchSignature"]["salt"].is_string(), "{body}");
        lock(&played.requests).push(events.len());
        played.batches.send_modify(|batches| *batches += 1);
        if played.refuses_batches {
            return refusal.into_response();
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
            believed(client.one_cloud(&Route::Any).submit(&signer, &draft).await)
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
        // The first event is sent alone, and so is the one that is retried.
        assert_eq!(requests, [1, 1, 7]);
    }

    #[tokio::test]
    async fn a_refusal_of_the_whole_is_nobodys_own() {
        let (answers, mut requests) = submit(&["a", "b", "c", "d", "e", "f"], true).await;
        assert!(answers.iter().all(Result::is_ok), "{answers:?}");
        requests.sort();
        assert_eq!(requests, [1, 1, 1, 1, 1, 1, 5]);
    }
}
