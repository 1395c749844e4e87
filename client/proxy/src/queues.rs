//! Publishes, receives and settles messages. A message of a global-quorum queue is an event, so it is verified by its certificate in both
//! directions. The other queues carry no signatures.

use crate::cluster::{AT_ONCE, Cluster, Proof};
use crate::error::Failure;
use crate::events::{has_member, respond};
use crate::lock;
use crate::request::{Body, Nothing, Params, Search};
use axum::Router;
use axum::extract::{MatchedPath, State};
use axum::http::Method;
use axum::response::Response;
use axum::routing::post;
use futures::stream::{StreamExt, iter};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tercet::Error;
use tercet::client::Route;
use tercet::http::Call;
use tercet::queues::{self, Accepted, Guarantee, MAX_BATCH, Message, Outgoing, Publishing, Queue, QueueName};
use tercet_api::queues::{Receive, Settle};
use tercet_core::canonical;
use tercet_core::content::Content;
use tercet_core::ids::EventKey;
use tercet_core::rejection::Code;
use tokio::time::Instant;

/// How long an opened queue is reused. Opening asks the queue's home, which may be another cloud.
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
        if let Some((_, queue)) = known.filter(|(since, _)| since.elapsed() < REOPEN_AFTER) {
            return Ok(queue);
        }
        let queue = self.cluster.client.queue(&self.cluster.context, &name.to_string()).await?;
        let mut open = lock(&self.open);
        open.retain(|_, (since, _)| since.elapsed() < REOPEN_AFTER);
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
    let (messages, contents): (Vec<Outgoing>, Vec<Content>) = valid.into_iter().unzip();
    let results = queue.publish_all(&messages, Publishing { copied, ..Publishing::default() }).await?;
    let mut checked = Vec::new();
    for (content, result) in contents.iter().zip(results) {
        checked.push(check_published(&queues.cluster, proof(&queue), content, result));
    }
    respond(proof(&queue), is_batch, invalid, iter(checked).buffered(AT_ONCE).collect().await)
}

fn parse(queue: &Queue, text: &str) -> Result<(Outgoing, Content), Failure> {
    let json = canonical::parse(text.as_bytes()).map_err(Failure::invalid)?;
    if !has_member(&json, "id") {
        let detail =
            "a message must be a JSON object with an \"id\", such as a UUID, so that a retry does not publish it twice";
        return Err(Failure::invalid(detail));
    }
    Ok((queue.read(text)?, queue.name().read(json, String::new).map_err(Failure::invalid)?))
}

async fn check_published(
    cluster: &Cluster,
    proof: Proof,
    sent: &Content,
    result: Result<Accepted, Error>,
) -> Result<Accepted, Failure> {
    let accepted = result?;
    if proof == Proof::No {
        return Ok(accepted);
    }
    match cluster.certificate(&sent.tenant, &sent.key).await {
        Ok((proven, _)) if proven.content.settled_hash() == sent.settled_hash() => Ok(accepted),
        Ok(_) => Err(Failure::new(Code::IdReuse, "the clouds confirmed another message with this id")),
        Err(failure) => {
            let detail =
                format!("the message was accepted, but its quorum is not proven: {}; send it again", failure.0);
            Err(Failure::new(Code::OutcomeUnknown, detail))
        }
    }
}

#[derive(Debug, Default, Serialize)]
struct Received {
    messages: Vec<Message>,
    /// Messages that could not be verified, by id. They return after their visibility timeout, and end as dead letters.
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
    let messages = queue.receive_for(max.unwrap_or(1), wait, lease).await?;
    if proof(&queue) == Proof::No {
        return Ok(Proof::No.json(Received { messages, ..Received::default() }));
    }
    let (mut checked, mut received) = (Vec::new(), Received::default());
    for message in &messages {
        checked.push(check_received(&queues.cluster, &name, message));
    }
    let results: Vec<Result<(), Failure>> = iter(checked).buffered(AT_ONCE).collect().await;
    for (message, result) in messages.iter().zip(results) {
        match result {
            Ok(()) => received.messages.push(message.clone()),
            Err(failure) => drop(received.withheld.insert(message.id.clone(), failure)),
        }
    }
    Ok(Proof::Certificate.json(received))
}

async fn check_received(cluster: &Cluster, name: &QueueName, message: &Message) -> Result<(), Failure> {
    let (proven, _) = cluster.certificate(&name.tenant, &EventKey::new(name.source(), message.id.as_str())?).await?;
    let Content { payload, content_type, attributes, .. } = proven.content;
    let has_its_attributes =
        message.attributes.iter().all(|(name, value)| attributes.contains(&(name.clone(), value.clone())));
    if payload == queues::payload(message)? && content_type == message.content_type && has_its_attributes {
        return Ok(());
    }
    Err(Failure::new(Code::BadSignature, "the delivered message differs from the one that the clouds confirmed"))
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
    Ok(Proof::No.relay(queues.cluster.client.send(&Route::Any, &call).await?))
}
