//! Publishes, receives and settles messages. A message of a global-quorum queue is an event, so the library verifies its certificate in
//! both directions. The other queues carry no signatures.

use crate::cluster::{Cluster, Proof, answered};
use crate::error::Failure;
use crate::events::{has_member, respond};
use crate::lock;
use crate::request::{Body, Nothing, Params, Search};
use axum::Router;
use axum::extract::{MatchedPath, State};
use axum::http::Method;
use axum::response::Response;
use axum::routing::post;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tercet::Unverified;
use tercet::client::Route;
use tercet::http::Call;
use tercet::queues::{Guarantee, MAX_BATCH, Message, Outgoing, Publishing, Queue, QueueName};
use tercet_api::queues::{Receive, Settle};
use tercet_core::canonical;
use tokio::time::Instant;

/// How long an opened queue is reused. Opening asks all clouds.
const REOPEN_AFTER: Duration = Duration::from_secs(10);
/// The most queues that are kept open.
const MAX_OPEN: usize = 1024;

struct Queues {
    cluster: Arc<Cluster>,
    open: Mutex<BTreeMap<QueueName, (Instant, Queue)>>,
}

pub fn routes(cluster: &Arc<Cluster>) -> Router<Arc<Cluster>> {
    Router::new()
        .route("/v1/queues/{tenant}/{queue}/messages", post(publish))
        .route("/v1/queues/{tenant}/{queue}/messages:receive", post(receive))
        .route("/v1/queues/{tenant}/{queue}/messages:acknowledge", post(settle))
        .route("/v1/queues/{tenant}/{queue}/messages:give-back", post(settle))
        .route("/v1/queues/{tenant}/{queue}/messages:extend", post(settle))
        .with_state(Arc::new(Queues { cluster: cluster.clone(), open: Mutex::default() }))
}

impl Queues {
    async fn open(&self, name: &QueueName) -> Result<Queue, Failure> {
        let known = lock(&self.open).get(name).cloned();
        if let Some((_, queue)) = known.as_ref().filter(|(since, _)| since.elapsed() < REOPEN_AFTER) {
            return Ok(queue.clone());
        }
        let queue = match (self.cluster.client.queue(&self.cluster.context, &name.to_string()).await, known) {
            (Ok(queue), Some((_, known))) => queue.succeeding(&known),
            // A guarantee cannot be changed, so the one that a quorum gave earlier serves while only one cloud answers.
            (Err(error), Some((_, known))) if error.is_retryable() => known,
            (opened, _) => opened?.with_certificates(),
        };
        let mut open = lock(&self.open);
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

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct PublishSearch {
    #[serde(default)]
    copied: bool,
}

async fn publish(
    State(queues): State<Arc<Queues>>,
    Params(name): Params<QueueName>,
    Search(PublishSearch { copied }): Search<PublishSearch>,
    body: Body,
) -> Result<Response, Failure> {
    let (batch, queue) = (body.batch("messages", MAX_BATCH)?, queues.open(&name).await?);
    let is_batch = batch.is_some();
    let (mut valid, mut invalid) = (Vec::new(), Vec::new());
    for text in batch.unwrap_or_else(|| vec![&body.0]) {
        invalid.push(parse(&queue, text).map(|message| valid.push(message)).err());
    }
    let results = queue.publish_each(&valid, Publishing { copied, ..Publishing::default() }).await?;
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

#[derive(Debug, Serialize)]
struct Received {
    messages: Vec<Message>,
    /// Messages that could not be verified, by id. Those that the queue really holds are delivered again.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    withheld: BTreeMap<String, Failure>,
}

async fn receive(
    State(queues): State<Arc<Queues>>,
    Params(name): Params<QueueName>,
    _: Search<Nothing>,
    body: Body,
) -> Result<Response, Failure> {
    let Receive { max, lease_ms, wait_ms } = body.parse()?;
    let queue = queues.open(&name).await?;
    let (wait, lease) =
        (Duration::from_millis(wait_ms.unwrap_or(0)), lease_ms.map_or(queue.lease(), Duration::from_millis));
    let tercet::queues::Received { messages, cloud, withheld, .. } = queue.fetch(max.unwrap_or(1), wait, lease).await?;
    let id = |message: Unverified<Message>| message.believe("it only labels an error that names the cloud").id;
    let withheld = withheld.into_iter().map(|(message, why)| (id(message), why.into())).collect();
    Ok(answered(Unverified::new(&cloud, proof(&queue).json(Received { messages, withheld }))))
}

async fn settle(
    State(queues): State<Arc<Queues>>,
    route: MatchedPath,
    Params(name): Params<QueueName>,
    _: Search<Nothing>,
    body: Body,
) -> Result<Response, Failure> {
    let verb = route.as_str().rsplit('/').next().unwrap_or_default();
    let call = Call::new(Method::POST, &["v1", "queues", name.tenant.as_str(), name.queue.as_str(), verb]);
    let call = call.json(&body.parse::<Settle>()?).avoiding_cut_off();
    let cloud = lock(&queues.open).get(&name).map(|(_, queue)| queue.settling());
    let cloud = cloud.unwrap_or_else(|| queues.cluster.client.one_cloud(&Route::Any));
    Ok(Proof::No.relay(cloud.send(&call).await.map_err(tercet::Error::from)?))
}
