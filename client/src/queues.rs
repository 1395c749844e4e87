//! Queue client: publish, receive and acknowledge, as `examples/jobs.rs` shows. Every call is safe to repeat, and fails over to another
//! cloud if one does not answer.

mod counted;
mod publish;

pub use publish::{Accepted, Outgoing, Publishing};
pub use tercet_api::queues::{Guarantee, Message, NewMessage, QueueStats, Stage};
pub use tercet_core::queues::{MAX_BATCH, QueueName};

use crate::base::batcher::{Batcher, Limits};
use crate::connection::client::{Client, Patience, Route};
use crate::connection::context::Context;
use crate::connection::error::{Error, Problem};
use crate::connection::http::{ATTEMPT_TIMEOUT, Call};
use crate::finality::sign::Signer;
use base64::prelude::{BASE64_STANDARD, Engine};
use reqwest::Method;
use serde::Serialize;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tercet_api::queues::{Messages, Moved, Purge, Queues, Receive, Redrive, Settle, Settled};
use tercet_core::cloudevents::is_json;

const BATCHES: Limits = Limits { items: MAX_BATCH, bytes: usize::MAX, wait: Duration::MAX };

type Batched<Item, Done> = Arc<Batcher<Item, Result<Done, Error>>>;

/// A handle to one queue. It is cheap to clone. Concurrent publishes, receives and acknowledgements of its clones are
/// batched.
#[derive(Debug, Clone)]
pub struct Queue(Arc<Opened>);

#[derive(Debug)]
struct Opened {
    client: Client,
    name: QueueName,
    guarantee: Guarantee,
    lease: Duration,
    /// The route for consumer calls. Each target cloud delivers its own copy, so consumers of a queue with targets do
    /// not fail over.
    consuming: Route,
    /// The tenant's signer. An error here is reported only on publishing, because consumers need no key.
    signer: Result<Signer, Error>,
    publishing: Batched<Outgoing, Accepted>,
    receiving: Batched<usize, Vec<Message>>,
    acknowledging: Batched<String, ()>,
}

impl Client {
    /// Lists all queues, each with its home cloud.
    pub async fn queues(&self, route: &Route) -> Result<Vec<QueueStats>, Error> {
        self.pages(route, &["v1", "queues"], |page: Queues| (page.queues, page.next)).await
    }

    /// Opens `TENANT/QUEUE`, with the tenant's key if the context has it. A queue with targets is consumed at this client's preferred cloud.
    pub async fn queue(&self, context: &Context, name: &str) -> Result<Queue, Error> {
        let name: QueueName = name.parse().map_err(Error::Invalid)?;
        let (tenant, (key_file, _)) = (name.tenant.clone(), context.tenant_files(&name.tenant));
        let signer = context.signing_key(&tenant).and_then(|key| {
            Ok(Signer::new(context.trust_bundle()?.genesis.fed_id(), tenant, key).with_key_file(key_file))
        });
        self.queue_with(name, signer.map_err(Error::from)).await
    }

    /// Like `queue`, with a signer from the caller. Only publishing to a global-quorum queue needs one.
    pub async fn queue_with(&self, name: QueueName, signer: Result<Signer, Error>) -> Result<Queue, Error> {
        let QueueStats { guarantee, lease_ms, behind, .. } = self.queue_stats(&Route::Any, &name).await?;
        let consuming = if behind.is_empty() { Route::Any } else { Route::Only(self.preferred().clone()) };
        let (client, lease) = (self.clone(), Duration::from_millis(lease_ms));
        let (publishing, receiving, acknowledging) =
            (Batcher::new(BATCHES), Batcher::new(BATCHES), Batcher::new(BATCHES));
        Ok(Queue(Arc::new(Opened {
            client,
            name,
            guarantee,
            lease,
            consuming,
            signer,
            publishing,
            receiving,
            acknowledging,
        })))
    }

    /// Reads a queue's settings and message counts.
    pub async fn queue_stats(&self, route: &Route, name: &QueueName) -> Result<QueueStats, Error> {
        self.send(route, &call(Method::GET, name, &[])).await?.json()
    }
}

fn call(method: Method, name: &QueueName, end: &[&str]) -> Call {
    Call::new(method, &[&["v1", "queues", name.tenant.as_str(), name.queue.as_str()], end].concat())
}

fn millis(time: Duration) -> u64 {
    time.as_millis().try_into().unwrap_or(u64::MAX)
}

/// The bytes that a message was published with.
pub fn payload(message: &Message) -> Result<Vec<u8>, Error> {
    let bytes = match (&message.payload, &message.payload_base64) {
        (Some(json), _) if is_json(&message.content_type) => Some(json.get().into()),
        (Some(text), _) => serde_json::from_str(text.get()).ok().map(String::into_bytes),
        (None, bytes) => BASE64_STANDARD.decode(bytes.as_deref().unwrap_or_default()).ok(),
    };
    bytes.ok_or_else(|| Error::Invalid(format!("the payload of message {} cannot be read", message.id)))
}

impl Queue {
    /// The queue's tenant and name.
    pub fn name(&self) -> &QueueName {
        &self.0.name
    }

    /// The guarantee that the queue had when it was opened.
    pub fn guarantee(&self) -> Guarantee {
        self.0.guarantee
    }

    /// Whether each target cloud delivers every message, as the queue was declared when it was opened.
    pub fn fans_out(&self) -> bool {
        matches!(self.0.consuming, Route::Only(_))
    }

    /// The visibility timeout of a delivery, as the queue was declared when it was opened.
    pub fn lease(&self) -> Duration {
        self.0.lease
    }

    /// Receives up to `max` messages. Returns none if none arrives within `wait`, which is capped at a minute.
    pub async fn receive(&self, max: usize, wait: Duration) -> Result<Vec<Message>, Error> {
        // One shared request fetches the ready messages for all concurrent callers. A caller that gets none then
        // long-polls alone.
        let queue = self.clone();
        let fetch = |shares: Vec<usize>| async move {
            let all = MAX_BATCH.min(shares.iter().sum());
            let mut messages = queue.receive_for(all, Duration::ZERO, queue.lease()).await?.into_iter();
            Ok(shares.into_iter().map(|share| Ok(messages.by_ref().take(share).collect())).collect())
        };
        match self.0.receiving.call(max.min(MAX_BATCH), fetch).await? {
            none if none.is_empty() => self.receive_for(max, wait, self.lease()).await,
            messages => Ok(messages),
        }
    }

    /// Like `receive`, with the given lease (visibility timeout) and without batching.
    pub async fn receive_for(&self, max: usize, wait: Duration, lease: Duration) -> Result<Vec<Message>, Error> {
        let (client, wait) = (&self.0.client, wait.min(Duration::from_secs(60)));
        let asked = Receive { max: Some(max), lease_ms: Some(millis(lease)), wait_ms: Some(millis(wait)) };
        let call = self.post("messages:receive", &asked).attempt_timeout(ATTEMPT_TIMEOUT + wait);
        // Add twice the wait to the timeout, because one attempt gets only half of the remaining time.
        let patience = Patience { total: client.patience().total.map(|total| total + 2 * wait), ..client.patience() };
        Ok(client.send_for(&self.0.consuming, &call, patience).await?.json::<Messages>()?.messages)
    }

    /// Acknowledges a message. Fails with `stale_receipt` if the delivery has ended, so that the message is or was
    /// delivered again.
    pub async fn acknowledge(&self, message: &Message) -> Result<(), Error> {
        let queue = self.clone();
        let send = |receipts: Vec<String>| async move {
            let refused = queue
                .settle("messages:acknowledge", Settle { receipts: receipts.clone(), ..Settle::default() })
                .await?;
            Ok(receipts.iter().map(|receipt| taken(refused.get(receipt))).collect())
        };
        self.0.acknowledging.call(message.receipt.clone(), send).await
    }

    /// Acknowledges up to 1,024 messages at once. Returns the receipts that were refused, each with the reason.
    pub async fn acknowledge_all(&self, messages: &[Message]) -> Result<BTreeMap<String, Problem>, Error> {
        self.settle("messages:acknowledge", receipts(messages)).await
    }

    /// Returns a message to the queue. It is delivered again after `delay`, or becomes a dead letter.
    pub async fn give_back(&self, message: &Message, delay: Duration) -> Result<(), Error> {
        let asked = Settle { delay_ms: Some(millis(delay)), ..receipts([message]) };
        taken(self.settle("messages:give-back", asked).await?.values().next())
    }

    /// Extends a message's lease to `lease` from now.
    pub async fn extend(&self, message: &Message, lease: Duration) -> Result<(), Error> {
        let asked = Settle { lease_ms: Some(millis(lease)), ..receipts([message]) };
        taken(self.settle("messages:extend", asked).await?.values().next())
    }

    /// Lists messages whose `seq` is above `after`, without receiving them: those of one stage, or all but the dead
    /// letters. An empty page is the end of the list.
    pub async fn peek(&self, stage: Option<Stage>, after: u64, limit: usize) -> Result<Vec<Message>, Error> {
        let call = call(Method::GET, self.name(), &["messages"]).query("after", after).query("limit", limit);
        let call = call.query_unless_empty("stage", stage.map_or("", Stage::as_str));
        Ok(self.0.client.send(&self.0.consuming, &call).await?.json::<Messages>()?.messages)
    }

    /// Reads a message and its current stage by id.
    pub async fn message(&self, id: &str) -> Result<Message, Error> {
        self.0.client.send(&Route::Any, &call(Method::GET, self.name(), &["messages", id])).await?.json()
    }

    /// Requeues the dead letters with these ids, or all of them. Returns how many were requeued.
    pub async fn redrive(&self, ids: Option<Vec<String>>) -> Result<u64, Error> {
        self.move_all(ids.is_none(), &self.post("messages:redrive", &Redrive { ids })).await
    }

    /// Purges all dead letters if `dead` is set, and otherwise all other messages. Returns how many were purged.
    pub async fn purge(&self, dead: bool) -> Result<u64, Error> {
        self.move_all(true, &self.post("messages:purge", &Purge { dead })).await
    }

    /// Sends a redrive or purge, repeatedly if asked, and returns the number of messages moved. It stops at the
    /// smallest total that the node reported, so it ends even if new messages keep arriving.
    async fn move_all(&self, goes_on: bool, call: &Call) -> Result<u64, Error> {
        let (mut moved, mut all) = (0, u64::MAX);
        loop {
            let Moved { count, left } = self.0.client.send(&self.0.consuming, call).await?.json()?;
            moved += count;
            all = all.min(moved + left);
            if !goes_on || moved >= all {
                return Ok(moved);
            }
        }
    }

    fn post(&self, end: &str, body: &impl Serialize) -> Call {
        call(Method::POST, self.name(), &[end]).json(body).avoiding_cut_off()
    }

    async fn settle(&self, end: &str, mut asked: Settle) -> Result<BTreeMap<String, Problem>, Error> {
        match self.0.client.send(&Route::Any, &self.post(end, &asked)).await {
            Err(Error::Refused(problem)) if problem.code == "stale_receipt" => {
                Ok(BTreeMap::from_iter(asked.receipts.pop().zip(Some(*problem))))
            }
            answer => Ok(answer?.json::<Settled>()?.refused),
        }
    }
}

fn receipts<'a>(messages: impl IntoIterator<Item = &'a Message>) -> Settle {
    Settle { receipts: messages.into_iter().map(|message| message.receipt.clone()).collect(), ..Settle::default() }
}

fn taken(refused: Option<&Problem>) -> Result<(), Error> {
    refused.map_or(Ok(()), |problem| Err(Error::Refused(Box::new(problem.clone()))))
}
