//! Publishes, receives and settles messages. A message of a global-quorum queue is an event, so the library verifies its certificate in
//! both directions. The other queues carry no signatures.

use crate::batch::{OneOrMany, Results, respond};
use crate::cluster::{Cluster, Proof, answered};
use crate::error::Failure;
use crate::events::has_member;
use crate::lock;
use crate::request::{Body, EventBody, MAX_WAIT, Nothing, Params, Search};
use axum::Router;
use axum::extract::State;
use axum::http::{HeaderMap, Method};
use axum::response::Response;
use axum::routing::post;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tercet::Unverified;
use tercet::client::Route;
use tercet::http::Call;
use tercet::queues::{
    Accepted, Guarantee, MAX_BATCH, Message, Outgoing, Publishing, Purged, Queue, QueueName, Receiving, ShownMessage,
};
use tercet_api::queues::{NewMessage, Receive, Redrive, Settle, Settled};
use tercet_core::canonical;
use tercet_core::rejection::Code;
use tokio::time::Instant;
use utoipa::{IntoParams, OpenApi, ToSchema};

/// How long an opened queue is reused. Opening asks all clouds.
const REOPEN_AFTER: Duration = Duration::from_secs(10);
/// The most queues that are kept open.
const MAX_OPEN: usize = 1024;
/// A long poll is sent in parts of this length, so that it can end when the proxy stops. Cancelling it could waste a delivery.
const POLL_PART: Duration = Duration::from_secs(3);

/// Each open queue, with the time at which it was opened.
pub type OpenQueues = Mutex<BTreeMap<QueueName, (Instant, Queue)>>;

#[derive(OpenApi)]
#[openapi(paths(publish, receive, acknowledge, give_back, extend, redrive, purge))]
pub struct Described;

pub fn routes() -> Router<Arc<Cluster>> {
    Router::new()
        .route("/v1/queues/{tenant}/{queue}/messages", post(publish))
        .route("/v1/queues/{tenant}/{queue}/messages:receive", post(receive))
        .route("/v1/queues/{tenant}/{queue}/messages:acknowledge", post(acknowledge))
        .route("/v1/queues/{tenant}/{queue}/messages:give-back", post(give_back))
        .route("/v1/queues/{tenant}/{queue}/messages:extend", post(extend))
        .route("/v1/queues/{tenant}/{queue}/messages:redrive", post(redrive))
        .route("/v1/queues/{tenant}/{queue}/messages:purge", post(purge))
}

/// The key under which a stopping proxy waits for a delivery.
pub fn delivery_key(queue: &QueueName, receipt: &str) -> String {
    format!("{queue} {receipt}")
}

impl Cluster {
    /// Receives messages, unless the proxy is stopping, and tracks their deliveries.
    pub async fn receive(
        &self,
        queue: &Queue,
        max: usize,
        wait: Duration,
        lease: Duration,
    ) -> Result<tercet::queues::Received, Failure> {
        self.receive_with(queue, max, wait, lease, &Receiving::default()).await
    }

    /// Like `receive`, with options.
    pub async fn receive_with(
        &self,
        queue: &Queue,
        max: usize,
        wait: Duration,
        lease: Duration,
        how: &Receiving,
    ) -> Result<tercet::queues::Received, Failure> {
        self.drain.admit()?;
        let mut left = wait.min(MAX_WAIT);
        loop {
            let begun = Instant::now();
            let received = queue.fetch_with(max, left.min(POLL_PART), lease, how).await?;
            for message in &received.messages {
                self.drain.track(&delivery_key(queue.name(), &message.receipt), lease);
            }
            left = left.saturating_sub(begun.elapsed().max(POLL_PART));
            let is_empty = received.messages.is_empty() && received.withheld.is_empty();
            if !is_empty || left.is_zero() || self.drain.is_stopping() {
                return Ok(received);
            }
        }
    }

    /// Makes the next request read the queue's settings again.
    pub fn forget_queue(&self, name: &QueueName) {
        lock(&self.queues).remove(name);
    }

    /// Opens a queue, or reuses one that was opened recently.
    pub async fn queue(&self, name: &QueueName) -> Result<Queue, Failure> {
        let known = lock(&self.queues).get(name).cloned();
        if let Some((_, queue)) = known.as_ref().filter(|(since, _)| since.elapsed() < REOPEN_AFTER) {
            return Ok(queue.clone());
        }
        let queue = match (self.client.queue(&self.context, &name.to_string()).await, known) {
            (Ok(queue), Some((_, known))) => queue.succeeding(&known),
            // A guarantee cannot be changed, so the one that a quorum gave earlier serves while only one cloud answers.
            (Err(error), Some((_, known))) if error.is_retryable() => known,
            (opened, _) => opened?.with_certificates(),
        };
        let mut open = lock(&self.queues);
        if open.len() >= MAX_OPEN {
            open.retain(|_, (since, _)| since.elapsed() < REOPEN_AFTER);
        }
        if open.len() < MAX_OPEN {
            open.insert(name.clone(), (Instant::now(), queue.clone()));
        }
        Ok(queue)
    }
}

fn proof(queue: &Queue) -> Proof {
    if queue.guarantee() == Guarantee::GlobalQuorum { Proof::Certificate } else { Proof::No }
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct PublishSearch {
    copied: Option<bool>,
}

/// Publishes a message, or an array of them. Each needs an `id`.
#[utoipa::path(
    post, path = "/v1/queues/{tenant}/{queue}/messages",
    params(PublishSearch),
    request_body = OneOrMany<NewMessage>,
    responses((status = 200, body = Results<Accepted>)),
)]
async fn publish(
    State(cluster): State<Arc<Cluster>>,
    Params(name): Params<QueueName>,
    Search(PublishSearch { copied }): Search<PublishSearch>,
    EventBody(body): EventBody,
) -> Result<Response, Failure> {
    let (batch, queue) = (body.batch("messages", MAX_BATCH)?, cluster.queue(&name).await?);
    let is_batch = batch.is_some();
    let (mut valid, mut invalid) = (Vec::new(), Vec::new());
    for text in batch.unwrap_or_else(|| vec![&body.0]) {
        invalid.push(parse(&queue, text).map(|message| valid.push(message)).err());
    }
    let queue = if copied == Some(false) { queue.without_waiting() } else { queue };
    let results =
        queue.publish_each(&valid, Publishing { copied: copied == Some(true), ..Publishing::default() }).await?;
    let cloud = results.iter().flatten().next().map(|accepted| accepted.cloud().clone());
    let plain = |it: Unverified<_>| it.believe("the response names the cloud, and the library has verified any quorum");
    let results = results.into_iter().map(|result| Ok(result.map(plain)?));
    let response = respond(proof(&queue), is_batch, invalid, results.collect())?;
    Ok(match cloud {
        Some(cloud) => answered(Unverified::new(&cloud, response)),
        None => response,
    })
}

fn parse(queue: &Queue, text: &str) -> Result<Outgoing, Failure> {
    let json = canonical::parse(text.as_bytes()).map_err(Failure::invalid)?;
    if !has_member(&json, "id") {
        let detail =
            "a message must be a JSON object with an \"id\", such as a UUID, so that a retry does not publish it twice";
        return Err(Failure::invalid(detail));
    }
    Ok(queue.read(text)?)
}

#[derive(Debug, Serialize, ToSchema)]
#[schema(as = ReceivedMessages)]
struct Received {
    messages: Vec<Message>,
    /// Messages that could not be verified, by id. Those that the queue really holds are delivered again.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    withheld: BTreeMap<String, Failure>,
    /// Whether the home served the request without a second cloud.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    alone: bool,
}

/// Receives messages.
#[utoipa::path(
    post, path = "/v1/queues/{tenant}/{queue}/messages:receive",
    request_body = Receive,
    responses((status = 200, body = Received)),
)]
async fn receive(
    State(cluster): State<Arc<Cluster>>,
    Params(name): Params<QueueName>,
    _: Search<Nothing>,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, Failure> {
    let mut how = Receiving::default();
    how.attempt = headers.get("idempotency-key").map(|key| String::from_utf8_lossy(key.as_bytes()).into());
    let Receive { max, lease_ms, wait_ms } = body.parse()?;
    let queue = cluster.queue(&name).await?;
    let (wait, lease) =
        (Duration::from_millis(wait_ms.unwrap_or(0)), lease_ms.map_or(queue.lease(), Duration::from_millis));
    let tercet::queues::Received { messages, cloud, withheld, alone, .. } =
        cluster.receive_with(&queue, max.unwrap_or(1), wait, lease, &how).await?;
    let id = |message: Unverified<Message>| message.believe("it only labels an error that names the cloud").id;
    let withheld = withheld.into_iter().map(|(message, why)| (id(message), why.into())).collect();
    Ok(answered(Unverified::new(&cloud, proof(&queue).json(Received { messages, withheld, alone }))))
}

/// Ends messages.
#[utoipa::path(
    post, path = "/v1/queues/{tenant}/{queue}/messages:acknowledge",
    request_body = Settle,
    responses((status = 200, body = Settled)),
)]
async fn acknowledge(
    State(cluster): State<Arc<Cluster>>,
    Params(name): Params<QueueName>,
    _: Search<Nothing>,
    body: Body,
) -> Result<Response, Failure> {
    settle(&cluster, name, "messages:acknowledge", &body).await
}

/// Returns messages to their queue.
#[utoipa::path(
    post, path = "/v1/queues/{tenant}/{queue}/messages:give-back",
    request_body = Settle,
    responses((status = 200, body = Settled)),
)]
async fn give_back(
    State(cluster): State<Arc<Cluster>>,
    Params(name): Params<QueueName>,
    _: Search<Nothing>,
    body: Body,
) -> Result<Response, Failure> {
    settle(&cluster, name, "messages:give-back", &body).await
}

/// Extends the visibility timeout of messages.
#[utoipa::path(
    post, path = "/v1/queues/{tenant}/{queue}/messages:extend",
    request_body = Settle,
    responses((status = 200, body = Settled)),
)]
async fn extend(
    State(cluster): State<Arc<Cluster>>,
    Params(name): Params<QueueName>,
    _: Search<Nothing>,
    body: Body,
) -> Result<Response, Failure> {
    settle(&cluster, name, "messages:extend", &body).await
}

async fn settle(cluster: &Cluster, name: QueueName, verb: &str, body: &Body) -> Result<Response, Failure> {
    let call = Call::new(Method::POST, &["v1", "queues", name.tenant.as_str(), name.queue.as_str(), verb]);
    let (asked, queue) = (body.parse::<Settle>()?, lock(&cluster.queues).get(&name).map(|(_, queue)| queue.clone()));
    let cloud = queue.as_ref().map_or_else(|| cluster.client.one_cloud(&Route::Any), Queue::settling);
    let answer = cloud.send(&call.json(&asked).avoiding_cut_off()).await;
    let answer = answer.map_err(|error| Failure::from(tercet::Error::from(error)));
    let lease = asked.lease_ms.map(Duration::from_millis).or(queue.as_ref().map(Queue::lease));
    for key in asked.receipts.iter().map(|receipt| delivery_key(&name, receipt)) {
        match &answer {
            Ok(_) if verb == "messages:extend" => cluster.drain.track(&key, lease.unwrap_or(MAX_WAIT)),
            Err(failure) if !failure.is(Code::StaleReceipt) => {}
            _ => cluster.drain.finish(&key),
        }
    }
    Ok(Proof::No.relay(answer?))
}

#[derive(Serialize, ToSchema)]
struct Requeued {
    count: u64,
}

/// Requeues dead letters.
#[utoipa::path(
    post, path = "/v1/queues/{tenant}/{queue}/messages:redrive",
    request_body = Redrive,
    responses((status = 200, body = Requeued)),
)]
async fn redrive(
    State(cluster): State<Arc<Cluster>>,
    Params(name): Params<QueueName>,
    _: Search<Nothing>,
    body: Body,
) -> Result<Response, Failure> {
    let Redrive { ids } = body.parse()?;
    let count = cluster.queue(&name).await?.requeue(ids).await?;
    Ok(answered(count.map(|count| Proof::No.json(Requeued { count }))))
}

#[derive(Debug, Default, Deserialize, ToSchema)]
#[schema(as = PurgeRequest)]
#[serde(default, deny_unknown_fields)]
struct Purge {
    dead: bool,
    confirm: bool,
}

/// Discards the dead letters, or all other messages.
#[utoipa::path(
    post, path = "/v1/queues/{tenant}/{queue}/messages:purge",
    request_body = Purge,
    responses((status = 200, body = Purged)),
)]
async fn purge(
    State(cluster): State<Arc<Cluster>>,
    Params(name): Params<QueueName>,
    _: Search<Nothing>,
    body: Body,
) -> Result<Response, Failure> {
    let Purge { dead, confirm } = body.parse()?;
    if !confirm {
        let what = if dead { "the dead letters" } else { "all messages except the dead letters" };
        return Err(Failure::invalid(format!(
            "this permanently discards {what} of queue {name}; add \"confirm\": true"
        )));
    }
    Ok(answered(cluster.queue(&name).await?.discard_all(dead).await?.map(|purged| Proof::No.json(purged))))
}

/// Adds `reason` to a node's JSON of a dead letter. Returns `None` for other JSON.
pub fn with_reason(json: &[u8]) -> Option<Vec<u8>> {
    serde_json::to_vec(&ShownMessage::from(serde_json::from_slice::<Message>(json).ok()?)).ok()
}
