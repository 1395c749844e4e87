//! Publishing. Every message gets its id before it is sent, so a retry at any cloud is idempotent.

use super::verify::Event;
use super::{Guarantee, MAX_BATCH, NewMessage, Queue, millis, refusal_of};
use crate::connection::client::{Patience, Route};
use crate::connection::error::{self, Error};
use crate::connection::http::{ATTEMPT_TIMEOUT, Answer};
use crate::connection::one_cloud::OneCloud;
use crate::finality::sign::SaltedSignature;
use base64::prelude::{BASE64_STANDARD, Engine};
use serde::Serialize;
use serde_json::value::{RawValue, to_raw_value};
use std::time::Duration;
use tercet_api::queues::Published;
use tercet_api::unverified::Unverified;
use tercet_core::canonical::{self, Json};
use tercet_core::ids::{CloudId, Hash};
use tercet_core::queues::{MAX_BATCH_BYTES, QueueSpec};
use tokio::time::{Instant, sleep};

/// The pause before publishing to a full queue is retried.
const PAUSE: Duration = Duration::from_millis(250);

/// A validated message with its id, ready to publish.
#[derive(Debug, Clone)]
pub struct Outgoing {
    /// The id by which the queue deduplicates the message. It is random if the message had none.
    pub id: String,
    json: Box<RawValue>,
    /// The event that a message of a global-quorum queue becomes.
    event: Option<Event>,
}

/// The body that publishes a batch: `NewMessages`, with a signature that may have a salt.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Body<'a> {
    messages: Vec<&'a RawValue>,
    #[serde(skip_serializing_if = "Option::is_none")]
    batch_signature: Option<SaltedSignature>,
}

/// What became of one message. The details of its receipt are the word of the cloud that accepted it.
type Outcome = Result<Unverified<Accepted>, Error>;

/// The options for publishing messages.
#[derive(Debug, Clone, Copy, Default)]
pub struct Publishing {
    /// Whether a message counts as accepted only once a second cloud holds it. Otherwise a home that reaches no other cloud
    /// accepts it too, which `Accepted::held_by` shows.
    pub copied: bool,
    /// How many times a message may be forwarded from cloud to cloud.
    pub hops: Option<u8>,
    /// How long to wait for a message's quorum.
    pub quorum_timeout: Option<Duration>,
}

/// The receipt for a published message.
#[derive(Debug, Clone, Serialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[cfg_attr(feature = "schemas", schema(as = AcceptedMessage))]
#[serde(rename_all = "camelCase")]
pub struct Accepted {
    /// The message's id, which [`OneCloud::message`](crate::OneCloud::message) takes.
    pub id: String,
    /// False if the queue already had the message, possibly from an attempt whose answer was lost.
    pub new: bool,
    /// The clouds that the message passed through; the last one is the queue's home.
    #[cfg_attr(feature = "schemas", schema(value_type = Vec<tercet_api::schemas::Name>))]
    pub path: Vec<CloudId>,
    /// The clouds that are known to hold the message.
    #[cfg_attr(feature = "schemas", schema(value_type = Vec<tercet_api::schemas::Name>))]
    pub held_by: Vec<CloudId>,
    /// The targets of a broadcast that do not hold the message yet.
    #[cfg_attr(feature = "schemas", schema(value_type = Vec<tercet_api::schemas::Name>))]
    pub missing: Vec<CloudId>,
}

impl Queue {
    /// Publishes anything as JSON.
    pub async fn send(&self, payload: &impl Serialize) -> Result<Accepted, Error> {
        self.publish(&NewMessage { payload: Some(to_raw_value(payload).map_err(invalid)?), ..NewMessage::default() })
            .await
    }

    /// Publishes one message. Concurrent calls share a request.
    pub async fn publish(&self, message: &NewMessage) -> Result<Accepted, Error> {
        let queue = self.clone();
        let send = |all: Vec<Outgoing>| async move { queue.publish_all(&all, Publishing::default()).await };
        self.2.publishing.call(self.prepare(message)?, send).await
    }

    /// Checks a message and prepares it for [`Queue::publish_all`].
    pub fn prepare(&self, message: &NewMessage) -> Result<Outgoing, Error> {
        self.read(&serde_json::to_string(message).map_err(invalid)?)
    }

    /// Like `prepare`, with these bytes as the payload.
    pub fn prepare_bytes(&self, message: NewMessage, bytes: &[u8]) -> Result<Outgoing, Error> {
        self.prepare(&NewMessage { payload_base64: Some(BASE64_STANDARD.encode(bytes)), ..message })
    }

    /// Like `prepare`, from a message's JSON text: the plain form, or a CloudEvent.
    pub fn read(&self, text: &str) -> Result<Outgoing, Error> {
        let mut json = canonical::parse(text.as_bytes()).map_err(invalid)?;
        if let Json::Object(members) = &mut json
            && !members.iter().any(|(name, _)| name == "id" || name == "specversion")
        {
            members.push(("id".into(), Json::String(hex::encode(crate::random::<16>()).into())));
        }
        let text = serde_json::from_slice(&json.canonical()).map_err(invalid)?;
        let content = self.name().read(json, String::new).map_err(Error::Invalid)?;
        let hash = (self.guarantee() == Guarantee::GlobalQuorum).then(|| content.hash());
        Ok(Outgoing { id: content.key.id().to_owned(), json: text, event: Some(content.key).zip(hash) })
    }

    /// Publishes any number of messages in order, and returns one result for each. While the queue is full, it retries
    /// until the client's timeout. A global-quorum message counts as accepted only once its quorum is verified.
    pub async fn publish_all(
        &self,
        messages: &[Outgoing],
        how: Publishing,
    ) -> Result<Vec<Result<Accepted, Error>>, Error> {
        let plain =
            |it: Unverified<Accepted>| it.believe("the id is the publisher's own, and the rest is for information");
        Ok(self.publish_each(messages, how).await?.into_iter().map(|outcome| outcome.map(plain)).collect())
    }

    /// Like `publish_all`, and each receipt names the cloud that gave it.
    pub async fn publish_each(&self, messages: &[Outgoing], how: Publishing) -> Result<Vec<Outcome>, Error> {
        let mut outcomes = Vec::with_capacity(messages.len());
        while outcomes.len() < messages.len() {
            let mut bytes = 0;
            let fitting = messages[outcomes.len()..].iter().take(MAX_BATCH).take_while(|message| {
                let has_room = bytes < MAX_BATCH_BYTES / 4;
                bytes += message.json.get().len();
                has_room
            });
            let batch = &messages[outcomes.len()..][..fitting.count()];
            match Box::pin(self.publish_batch(batch, how)).await {
                Ok(results) => outcomes.extend(results),
                Err(error) if outcomes.is_empty() => return Err(error),
                Err(error) => outcomes.resize(messages.len(), Err(error)),
            }
        }
        Ok(outcomes)
    }

    async fn publish_batch(&self, batch: &[Outgoing], how: Publishing) -> Result<Vec<Outcome>, Error> {
        let (begun, patience) = (Instant::now(), self.0.client.patience());
        let signer = self.0.signer.as_ref().ok().map(|signer| (signer, signer.public()));
        let mut outcomes = match self.ask(batch.iter().collect(), how).await {
            Err(error) if signer.is_some_and(|(signer, key)| signer.reloads_after(error.code(), key)) => {
                self.ask(batch.iter().collect(), how).await?
            }
            outcomes => outcomes?,
        };
        while patience.again && patience.total.is_none_or(|total| begun.elapsed() + PAUSE < total) {
            let open = batch.iter().zip(&mut outcomes).filter(|(_, it)| it.as_ref().is_err_and(Error::is_retryable));
            let (messages, places): (Vec<_>, Vec<_>) = open.unzip();
            if messages.is_empty() {
                break;
            }
            sleep(PAUSE).await;
            let again = self.ask(messages, how).await.unwrap_or_else(|error| vec![Err(error); places.len()]);
            for (place, result) in places.into_iter().zip(again) {
                // A refusal or a timeout speaks only for its own attempt, and an earlier one may have reached another home.
                let may_be_accepted = place.as_ref().is_err_and(|it| it.outcome() == error::Outcome::Unknown);
                *place = if may_be_accepted { result.map_err(Error::after_a_lost_attempt) } else { result };
            }
        }
        Ok(outcomes)
    }

    /// Sends the batch through one cloud, and through the others what that cloud refuses or cannot prove. They all pass it on to the
    /// queue's home, so it takes two clouds to refuse a message, and two to contradict a refusal.
    async fn ask(&self, batch: Vec<&Outgoing>, how: Publishing) -> Result<Vec<Outcome>, Error> {
        let client = &self.0.client;
        let (first, mut outcomes) = self.ask_at(&client.one_cloud(&Route::Any), &batch, how).await?;
        // The messages that are not decided, each with the answers so far.
        let mut open = Vec::new();
        for (at, outcome) in outcomes.iter().enumerate().filter(|(_, outcome)| outcome.is_err()) {
            open.push((at, vec![outcome.clone()]));
        }
        for other in client.order(&Route::Any)? {
            if open.is_empty() || other.name == first {
                continue;
            }
            let cloud = client.only(&other.name).with_patience(Patience::once(ATTEMPT_TIMEOUT));
            let messages = Vec::from_iter(open.iter().map(|(at, _)| batch[*at]));
            let Ok((_, again)) = self.ask_at(&cloud, &messages, how).await else { continue };
            for ((at, mut earlier), next) in std::mem::take(&mut open).into_iter().zip(again) {
                let is_alike =
                    |it: &&Outcome| it.as_ref().err().map(Error::code) == next.as_ref().err().map(Error::code);
                match earlier.iter().find(is_alike) {
                    Some(alike) => outcomes[at] = alike.clone(),
                    None if next.is_ok() && self.guarantee() == Guarantee::GlobalQuorum => outcomes[at] = next,
                    None => {
                        outcomes[at] = next.clone();
                        earlier.push(next);
                        open.push((at, earlier));
                    }
                }
            }
        }
        Ok(outcomes)
    }

    /// Returns the cloud that answered, and one outcome for each message.
    async fn ask_at(
        &self,
        cloud: &OneCloud,
        batch: &[&Outgoing],
        how: Publishing,
    ) -> Result<(CloudId, Vec<Outcome>), Error> {
        let (mut batch_signature, mut limit) = (None, ATTEMPT_TIMEOUT);
        let needs_quorum = self.guarantee() == Guarantee::GlobalQuorum;
        let mut events = Vec::new();
        if needs_quorum {
            for message in batch {
                // A message lacks its event if it was prepared before the queue was declared again with this guarantee.
                events.extend(if message.event.is_some() {
                    message.event.clone()
                } else {
                    self.read(message.json.get())?.event
                });
            }
            let contents: Vec<Hash> = events.iter().map(|(_, hash)| *hash).collect();
            let signer = self.0.signer.as_ref().map_err(Clone::clone)?;
            batch_signature = signer.checked(|signer| signer.sign_salted(&contents)).map_err(Error::from)?;
            limit += Duration::from_millis(QueueSpec::MAX_TIMEOUT_MS);
        }
        let messages = batch.iter().map(|message| &*message.json).collect();
        let call = self.post("messages", &Body { messages, batch_signature }).attempt_timeout(limit);
        let call = call.query_if("copied", how.copied.then_some(true).or(self.2.copied)).query_if("hops", how.hops);
        let call = call.query_if("timeoutMs", how.quorum_timeout.map(millis));
        let count = batch.len();
        let parse = move |answer: Answer| match answer.json::<Published>()? {
            published if published.results.len() == count => Ok(published),
            _ => Err(Error::protocol(answer.node, "the response does not have one result per message")),
        };
        let published = cloud.parsed(&call, parse).await?;
        let cloud = published.cloud().clone();
        let Published { results, path, held_by, missing } =
            published.believe("other clouds check each refusal and each quorum, and the receipts are unverified again");
        let claimed = events.into_iter().zip(&results).filter(|(_, result)| result.error.is_none());
        let claimed = Vec::from_iter(claimed.map(|(event, _)| event));
        let mut verified = self.verify(&cloud, &claimed, true).await.into_iter();
        let outcomes = batch.iter().zip(results).map(|(message, result)| match result.error {
            Some(problem) => Err(refusal_of(&cloud, problem)),
            None => verified.next().unwrap_or(Ok(())).map(|()| {
                let (path, held_by, missing) = (path.clone(), held_by.clone(), missing.clone());
                Unverified::new(&cloud, Accepted { id: message.id.clone(), new: result.new, path, held_by, missing })
            }),
        });
        let outcomes = outcomes.collect();
        Ok((cloud, outcomes))
    }
}

fn invalid(error: impl ToString) -> Error {
    Error::Invalid(error.to_string())
}
