//! Publishing. Every message gets its id before it is sent, so a retry at any cloud is idempotent.

use super::{Guarantee, MAX_BATCH, NewMessage, Queue, millis};
use crate::connection::client::Route;
use crate::connection::error::Error;
use crate::connection::http::ATTEMPT_TIMEOUT;
use base64::prelude::{BASE64_STANDARD, Engine};
use serde::Serialize;
use serde_json::value::{RawValue, to_raw_value};
use std::time::Duration;
use tercet_api::queues::{NewMessages, Published};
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
    content: Hash,
}

/// The options for publishing messages.
#[derive(Debug, Clone, Copy, Default)]
pub struct Publishing {
    /// Whether a message counts as accepted only once a second cloud holds it.
    pub copied: bool,
    /// How many times a message may be forwarded from cloud to cloud.
    pub hops: Option<u8>,
    /// How long to wait for a message's quorum.
    pub quorum_timeout: Option<Duration>,
}

/// The receipt for a published message.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Accepted {
    /// The message's id, which [`Queue::message`] takes.
    pub id: String,
    /// False if the queue already had the message, possibly from an attempt whose answer was lost.
    pub new: bool,
    /// The clouds that the message passed through; the last one is the queue's home.
    pub path: Vec<CloudId>,
    /// The clouds that are known to hold the message.
    pub held_by: Vec<CloudId>,
    /// The targets of a broadcast that do not hold the message yet.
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
        self.0.publishing.call(self.prepare(message)?, send).await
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
        Ok(Outgoing { id: content.key.id().to_owned(), json: text, content: content.hash() })
    }

    /// Publishes any number of messages in order, and returns one result for each. While the queue is full, it retries
    /// until the client's timeout.
    pub async fn publish_all(
        &self,
        messages: &[Outgoing],
        how: Publishing,
    ) -> Result<Vec<Result<Accepted, Error>>, Error> {
        let mut outcomes = Vec::with_capacity(messages.len());
        while outcomes.len() < messages.len() {
            let mut bytes = 0;
            let fitting = messages[outcomes.len()..].iter().take(MAX_BATCH).take_while(|message| {
                let has_room = bytes < MAX_BATCH_BYTES / 4;
                bytes += message.json.get().len();
                has_room
            });
            let batch = &messages[outcomes.len()..][..fitting.count()];
            match self.publish_batch(batch, how).await {
                Ok(results) => outcomes.extend(results),
                Err(error) if outcomes.is_empty() => return Err(error),
                Err(error) => outcomes.resize(messages.len(), Err(error)),
            }
        }
        Ok(outcomes)
    }

    async fn publish_batch(&self, batch: &[Outgoing], how: Publishing) -> Result<Vec<Result<Accepted, Error>>, Error> {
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
            places.into_iter().zip(again).for_each(|(place, result)| *place = result);
        }
        Ok(outcomes)
    }

    async fn ask(&self, batch: Vec<&Outgoing>, how: Publishing) -> Result<Vec<Result<Accepted, Error>>, Error> {
        let (mut batch_signature, mut limit) = (None, ATTEMPT_TIMEOUT);
        if self.guarantee() == Guarantee::GlobalQuorum {
            let contents: Vec<Hash> = batch.iter().map(|message| message.content).collect();
            batch_signature = self.0.signer.as_ref().map_err(Clone::clone)?.sign_batch(&contents);
            limit += Duration::from_millis(QueueSpec::MAX_TIMEOUT_MS);
        }
        let messages = batch.iter().map(|message| message.json.clone()).collect();
        let call = self.post("messages", &NewMessages { messages, batch_signature }).attempt_timeout(limit);
        let call = call.query_if("copied", how.copied.then_some(true)).query_if("hops", how.hops);
        let call = call.query_if("timeoutMs", how.quorum_timeout.map(millis));
        let answer = self.0.client.send(&Route::Any, &call).await?;
        let Published { results, path, held_by, missing } = answer.json()?;
        if results.len() != batch.len() {
            return Err(Error::protocol(answer.node, "the response does not have one result per message"));
        }
        let outcomes = results.into_iter().map(|it| match it.error {
            Some(problem) => Err(Error::Refused(problem)),
            None => Ok(Accepted {
                id: it.id,
                new: it.new,
                path: path.clone(),
                held_by: held_by.clone(),
                missing: missing.clone(),
            }),
        });
        Ok(outcomes.collect())
    }
}

fn invalid(error: impl ToString) -> Error {
    Error::Invalid(error.to_string())
}
