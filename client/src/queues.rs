//! Queue client: publish, receive and acknowledge, as `examples/jobs.rs` shows. Every call is safe to repeat, and fails over to another
//! cloud if one does not answer.

mod counted;
mod dead;
mod publish;
mod purge;
mod receive;
mod verify;

pub use dead::DeadReason;
#[doc(hidden)]
pub use dead::{ShownMessage, ShownMessages};
pub use publish::{Accepted, Outgoing, Publishing};
pub use purge::Purged;
pub use receive::{Received, Receiving};
pub use tercet_api::queues::{Guarantee, Message, NewMessage, QueueStats, Stage};
pub use tercet_core::queues::{MAX_BATCH, QueueName};

use crate::base::batcher::{Batcher, Limits};
use crate::connection::client::{Client, Patience, Route};
use crate::connection::context::Context;
use crate::connection::error::{Error, Problem};
use crate::connection::http::{Answer, Call};
use crate::connection::one_cloud::{OneCloud, Reply, ReplyError};
use crate::finality::sign::Signer;
use crate::lock;
use base64::prelude::{BASE64_STANDARD, Engine};
use reqwest::Method;
use serde::Serialize;
use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tercet_api::queues::{ANY_RECEIPT, Messages, NEVER_ALONE, OPTIONS_HEADER, Queues, Settle, Settled};
use tercet_api::unverified::Unverified;
use tercet_core::cloudevents::is_json;
use tercet_core::ids::CloudId;

const BATCHES: Limits = Limits { items: MAX_BATCH, bytes: usize::MAX, wait: Duration::MAX };
/// How long the clouds have for their first answer about a queue. Each waits up to 2 s for the counts of a home that is down.
const OPEN_TIMEOUT: Duration = Duration::from_secs(5);

type Batched<Item, Done> = Arc<Batcher<Item, Result<Done, Error>>>;

/// A handle to one queue. It is cheap to clone. Concurrent publishes, receives and acknowledgements of its clones are
/// batched.
#[derive(Debug, Clone)]
pub struct Queue(Arc<Opened>, Arc<Checks>, Arc<Mode>);

#[derive(Debug)]
struct Opened {
    client: Client,
    name: QueueName,
    guarantee: Guarantee,
    lease: Duration,
    fans_out: bool,
    /// The highest fencing token that a quorum has confirmed.
    fencing: AtomicU64,
    /// The tenant's signer. An error here is reported only on publishing, because consumers need no key.
    signer: Result<Signer, Error>,
}

/// What a handle waits for. Only calls that agree on that share a batch.
#[derive(Debug)]
struct Mode {
    /// Whether a change always or never waits for a second cloud. Otherwise it does if one is reachable.
    copied: Option<bool>,
    publishing: Batched<Outgoing, Accepted>,
    receiving: Batched<usize, Vec<Message>>,
    acknowledging: Batched<String, ()>,
}

impl Mode {
    fn new(copied: Option<bool>) -> Arc<Self> {
        let (publishing, receiving, acknowledging) =
            (Batcher::new(BATCHES), Batcher::new(BATCHES), Batcher::new(BATCHES));
        Arc::new(Self { copied, publishing, receiving, acknowledging })
    }
}

/// How a handle guards against a cloud that lies.
#[derive(Debug, Default)]
struct Checks {
    needs_certificates: bool,
    /// The cloud that last answered as the second one. It is asked again, because the third may hang.
    witness: Mutex<Option<CloudId>>,
    /// How long the latest confirmation of a quorum took.
    confirmed_in: Mutex<Duration>,
    turns: Mutex<receive::Turns>,
}

impl OneCloud {
    /// Lists all queues, each with its home cloud.
    pub async fn queues(&self) -> Reply<Vec<QueueStats>> {
        self.list_all(&Call::get(&["v1", "queues"]), |page: Queues| (page.queues, page.next)).await
    }

    /// Reads a queue's settings and message counts.
    pub async fn queue_stats(&self, name: &QueueName) -> Reply<QueueStats> {
        self.json(&call(Method::GET, name, &[])).await
    }

    /// Lists messages whose `seq` is above `after`, without receiving them: those of one stage, or all but the dead
    /// letters. An empty page is the end of the list.
    pub async fn peek(&self, name: &QueueName, stage: Option<Stage>, after: u64, limit: usize) -> Reply<Vec<Message>> {
        let call = call(Method::GET, name, &["messages"]).query("after", after).query("limit", limit);
        let call = call.query_unless_empty("stage", stage.map_or("", Stage::as_str));
        Ok(self.json(&call).await?.map(|page: Messages| page.messages))
    }

    /// Reads a message and its current stage by id.
    pub async fn message(&self, name: &QueueName, id: &str) -> Reply<Message> {
        self.json(&call(Method::GET, name, &["messages", id])).await
    }
}

impl Client {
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
        let (guarantee, lease_ms, fans_out, fencing) = Box::pin(self.queue_terms(&name)).await?;
        let opened = Opened {
            client: self.clone(),
            name,
            guarantee,
            lease: Duration::from_millis(lease_ms),
            fans_out,
            fencing: fencing.into(),
            signer,
        };
        Ok(Queue(Arc::new(opened), Arc::default(), Mode::new(None)))
    }

    /// A queue's guarantee, its lease, whether it has targets, and its fencing token, from a quorum.
    async fn queue_terms(&self, name: &QueueName) -> Result<(Guarantee, u64, bool, u64), Error> {
        let read = |cloud: OneCloud| async move {
            Ok(cloud.queue_stats(name).await?.map(|it| (it.guarantee, it.lease_ms, !it.behind.is_empty(), it.fencing)))
        };
        let briefly = Patience::once(self.patience().total.map_or(OPEN_TIMEOUT, |total| total.min(OPEN_TIMEOUT)));
        let mut answers = match self.poll_clouds(briefly, read, |terms| Some(*terms)).await {
            Ok(decided) => return Ok(decided?.0.into_inner()),
            Err(undecided) => Vec::from_iter(undecided.0.into_iter().filter_map(|(_, reply)| reply?.ok())),
        };
        if let (Some(only), []) = (answers.pop(), &answers[..])
            && let (Guarantee::GlobalQuorum, lease_ms, fans_out, _) = only
                .believe("it counts only if no other cloud answers, and only if it makes every message need a proof")
        {
            return Ok((Guarantee::GlobalQuorum, lease_ms, fans_out, 0));
        }
        Ok(self.quorum(&format!("the guarantee of queue {name}"), read).await?.into_inner())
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
        (Some(json), None) if is_json(&message.content_type) => Some(json.get().into()),
        (Some(text), None) => serde_json::from_str(text.get()).ok().map(String::into_bytes),
        (_, bytes) => BASE64_STANDARD.decode(bytes.as_deref().unwrap_or_default()).ok(),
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
        self.0.fans_out
    }

    /// The visibility timeout of a delivery, as the queue was declared when it was opened.
    pub fn lease(&self) -> Duration {
        self.0.lease
    }

    /// This handle, with each global-quorum message verified by its certificate. That costs one request per message.
    #[must_use]
    pub fn with_certificates(self) -> Self {
        Self(self.0, Arc::new(Checks { needs_certificates: true, ..Checks::default() }), self.2)
    }

    /// This handle as the successor of `earlier`: it verifies messages in the same way, and avoids the same cloud.
    #[must_use]
    pub fn succeeding(self, earlier: &Self) -> Self {
        Self(self.0, earlier.1.clone(), self.2)
    }

    /// This handle, with every call failing unless a second cloud has stored its change.
    #[must_use]
    pub fn never_alone(self) -> Self {
        Self(self.0, self.1, Mode::new(Some(true)))
    }

    /// This handle, with a message accepted once its home has it. If that cloud fails next, the message waits for its return.
    #[must_use]
    pub fn without_waiting(self) -> Self {
        Self(self.0, self.1, Mode::new(Some(false)))
    }

    /// The clouds that settle this handle's deliveries, starting with the one that it receives from.
    pub fn settling(&self) -> OneCloud {
        self.0.client.one_cloud(&lock(&self.1.turns).instead().cloned().map_or(Route::Any, Route::Prefer))
    }

    /// The clouds that deliver. Each target cloud delivers its own copy, so consumers of a queue with targets do not fail over.
    pub(crate) fn consuming(&self) -> OneCloud {
        if self.fans_out() { self.0.client.only(self.0.client.preferred()) } else { self.settling() }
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
        self.2.acknowledging.call(message.receipt.clone(), send).await
    }

    /// Acknowledges up to 1,024 messages at once. Returns the receipts that were refused, each with the reason.
    pub async fn acknowledge_all(&self, messages: &[Message]) -> Result<BTreeMap<String, Problem>, Error> {
        self.settle("messages:acknowledge", receipts(messages)).await
    }

    /// Like `acknowledge_all`, but a receipt also counts after its lease has ended, even if another consumer holds the message.
    pub async fn delete_all(&self, messages: &[Message]) -> Result<BTreeMap<String, Problem>, Error> {
        let asked = receipts(messages);
        self.settle_by(with_option(self.post("messages:acknowledge", &asked), ANY_RECEIPT, true), asked).await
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

    fn post(&self, end: &str, body: &impl Serialize) -> Call {
        self.post_with(end, body, Call::avoiding_cut_off)
    }

    fn post_with(&self, end: &str, body: &impl Serialize, if_cut_off: fn(Call) -> Call) -> Call {
        with_option(
            if_cut_off(call(Method::POST, self.name(), &[end]).json(body)),
            NEVER_ALONE,
            self.2.copied == Some(true),
        )
    }

    async fn settle(&self, end: &str, asked: Settle) -> Result<BTreeMap<String, Problem>, Error> {
        self.settle_by(self.post(end, &asked), asked).await
    }

    async fn settle_by(&self, call: Call, mut asked: Settle) -> Result<BTreeMap<String, Problem>, Error> {
        let is_single = asked.receipts.len() == 1;
        let parse = move |answer: Answer| match answer.json::<Settled>()?.refused {
            refused if is_single && !refused.is_empty() => Err(Error::protocol(answer.node, "it hides a refusal")),
            refused => Ok(refused),
        };
        let refused = match self.settling().parsed(&call, parse).await {
            Ok(refused) => refused,
            Err(error) => match error.certain() {
                Some(Error::Refused(problem)) if problem.code == "stale_receipt" => {
                    return Ok(BTreeMap::from_iter(asked.receipts.pop().zip(Some(*problem.clone()))));
                }
                _ => return Err(error.into()),
            },
        };
        let cloud = refused.cloud().clone();
        let mut refused =
            refused.believe("whether a cloud drops or denies an acknowledgement, the message only returns");
        let named = |receipt: String| match refusal_of(&cloud, Box::new(refused.remove(&receipt)?)) {
            Error::Refused(problem) => Some((receipt, *problem)),
            _ => None,
        };
        Ok(asked.receipts.into_iter().filter_map(named).collect())
    }
}

fn with_option(mut call: Call, option: &str, is_set: bool) -> Call {
    call.headers.extend(is_set.then(|| (OPTIONS_HEADER, option.into())));
    call
}

/// One cloud's refusal of an item of a batch, with the name of that cloud.
fn refusal_of(cloud: &CloudId, problem: Box<Problem>) -> Error {
    ReplyError::from(Unverified::new(cloud, Error::Refused(problem))).into()
}

fn receipts<'a>(messages: impl IntoIterator<Item = &'a Message>) -> Settle {
    Settle { receipts: messages.into_iter().map(|message| message.receipt.clone()).collect(), ..Settle::default() }
}

fn taken(refused: Option<&Problem>) -> Result<(), Error> {
    refused.map_or(Ok(()), |problem| Err(Error::Refused(Box::new(problem.clone()))))
}
