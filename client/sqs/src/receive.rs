//! Receives and deletes messages, and changes their visibility. A receipt handle is Tercet's receipt, so it works at any proxy.

use crate::batch::{self, MAX_ENTRIES};
use crate::error::{Error, Kind, invalid, required, within};
use crate::message::{Attribute, DEDUPLICATION_ID, MessageAttributes, SENT, TRACE, UNORDERED_GROUP, md5_hex};
use crate::name::Name;
use crate::settings::Opened;
use crate::{Answer, Call};
use base64::prelude::{BASE64_STANDARD, Engine};
use futures::future::join_all;
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use tercet::lock;
use tercet::queues::{Message, Queue, Receiving, Stage, payload};
use tercet_core::queues::message::{DEAD_DELIVERIES, DEAD_ID, DEAD_SOURCE, GROUP};
use tercet_core::queues::{MAX_LEASE_MS, QueueId, Receipt};
use tercet_proxy::adapter::delivery_key;

pub const MAX_VISIBILITY_SECONDS: u64 = MAX_LEASE_MS / 1000;
pub const MAX_WAIT_SECONDS: u64 = 20;
/// Tercet's shortest lease, which stands for a visibility timeout of 0.
const MIN_LEASE: Duration = Duration::from_millis(100);
/// How long after such a delivery a short poll waits for the message, which SQS would not have hidden at all.
const RETURN_TIME: Duration = Duration::from_millis(500);
/// The message attribute that marks a body as encoded, because its payload is not text.
const ENCODING: &str = "tercet.encoding";

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Receive {
    max_number_of_messages: Option<i64>,
    visibility_timeout: Option<i64>,
    wait_time_seconds: Option<i64>,
    receive_request_attempt_id: Option<String>,
    attribute_names: Option<Vec<String>>,
    message_system_attribute_names: Option<Vec<String>>,
    message_attribute_names: Option<Vec<String>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Entry {
    receipt_handle: Option<String>,
    visibility_timeout: Option<i64>,
}

impl Call<'_> {
    pub(crate) async fn receive(&self) -> Answer {
        let asked: Receive = self.parse()?;
        let max = within("MaxNumberOfMessages", asked.max_number_of_messages, 1..=MAX_ENTRIES as u64)?.unwrap_or(1);
        let visibility = within("VisibilityTimeout", asked.visibility_timeout, 0..=MAX_VISIBILITY_SECONDS)?;
        let wait = within("WaitTimeSeconds", asked.wait_time_seconds, 0..=MAX_WAIT_SECONDS)?;
        let opened = self.sqs.open(self.queue_name()?).await?;
        let wait = Duration::from_secs(wait.unwrap_or(opened.configured.settings.wait_seconds.min(MAX_WAIT_SECONDS)));
        let peeked_at = *lock(&opened.configured.peeked_at);
        let wait = peeked_at.map_or(wait, |at| wait.max(RETURN_TIME.saturating_sub(at.elapsed())));
        let lease = visibility.map_or(opened.queue.lease(), lease);
        let chosen = asked.receive_request_attempt_id.as_deref().filter(|_| opened.name.is_fifo());
        let mut how = Receiving::default();
        how.attempt = chosen.into_iter().chain([self.invocation]).find(|it| !it.is_empty()).map(str::to_owned);
        how.whole_groups = opened.name.is_fifo();
        let messages = self.sqs.cluster.receive_with(&opened.queue, max as usize, wait, lease, &how).await?.messages;
        if messages.is_empty() {
            // An empty answer from a dead-letter queue would say that there are no dead letters.
            for (_, source) in self.sqs.keeping_sources(&opened).await? {
                self.sqs.expect_no_dead_letters(&source, false).await?;
            }
            return Ok(json!({}));
        }
        if lease == MIN_LEASE {
            *lock(&opened.configured.peeked_at) = Some(Instant::now());
        }
        let messages = messages.into_iter().map(|message| asked.show(self, &opened, message));
        Ok(Value::from_iter([("Messages", messages.collect::<Answer>()?)]))
    }

    pub(crate) async fn delete(&self) -> Answer {
        self.delete_all(&[self.parse()?]).await?.remove(0)
    }

    pub(crate) async fn delete_batch(&self) -> Answer {
        let (ids, entries) = self.entries()?;
        batch::results(ids, self.delete_all(&entries).await?)
    }

    pub(crate) async fn change_visibility(&self) -> Answer {
        self.change_one(&self.sqs.queue(&self.queue_name()?).await?, &self.parse()?).await
    }

    pub(crate) async fn change_visibility_batch(&self) -> Answer {
        let (ids, entries) = self.entries()?;
        let queue = self.sqs.queue(&self.queue_name()?).await?;
        let changes = Vec::from_iter(entries.iter().map(|entry| self.change_one(&queue, entry)));
        batch::results(ids, join_all(changes).await)
    }

    async fn delete_all(&self, entries: &[Entry]) -> Result<Vec<Answer>, Error> {
        let name = self.queue_name()?;
        let queue = self.sqs.queue(&name).await?;
        let deliveries = Vec::from_iter(entries.iter().map(Entry::delivery));
        let valid = Vec::from_iter(deliveries.iter().flatten().cloned());
        let refused = match &valid[..] {
            [] => BTreeMap::new(),
            valid if name.is_fifo() => queue.acknowledge_all(valid).await?,
            valid => queue.delete_all(valid).await?,
        };
        let answer = |delivery: Result<Message, Error>| {
            let receipt = delivery?.receipt;
            self.sqs.cluster.drain.finish(&delivery_key(queue.name(), &receipt));
            match refused.get(&receipt).map(|it| Error::from(tercet::Error::Refused(Box::new(it.clone())))) {
                Some(error) if error.kind != Kind::ReceiptHandleIsInvalid => Err(error),
                Some(error) if name.is_fifo() => {
                    Err(invalid(format!("the receipt handle has expired: {}", error.message)))
                }
                // A standard queue of SQS accepts an old receipt even if the message stays, and some workers stop at an error.
                _ => Ok(json!({})),
            }
        };
        Ok(deliveries.into_iter().map(answer).collect())
    }

    async fn change_one(&self, queue: &Queue, entry: &Entry) -> Answer {
        let seconds = within("VisibilityTimeout", entry.visibility_timeout, 0..=MAX_VISIBILITY_SECONDS)?;
        let (seconds, delivery) = (required("VisibilityTimeout", seconds)?, entry.delivery()?);
        let (drain, key) = (&self.sqs.cluster.drain, delivery_key(queue.name(), &delivery.receipt));
        let changed = match seconds {
            0 => queue.give_back(&delivery, Duration::ZERO).await.map(|()| drain.finish(&key)),
            _ => queue.extend(&delivery, lease(seconds)).await.map(|()| drain.track(&key, lease(seconds))),
        };
        match changed.map_err(Error::from) {
            Err(error) if error.kind == Kind::ReceiptHandleIsInvalid => {
                drain.finish(&key);
                Err(Kind::MessageNotInflight.because(error.message))
            }
            changed => changed.map(|()| json!({})),
        }
    }
}

impl Receive {
    /// A delivery with the attributes that the request asks for.
    fn show(&self, call: &Call<'_>, opened: &Opened, message: Message) -> Answer {
        let mut attributes = MessageAttributes::read(&message.attributes);
        attributes.0.retain(|name, _| self.message_attribute_names.iter().flatten().any(|it| selects(it, name)));
        let body = String::from_utf8(payload(&message)?).unwrap_or_else(|binary| {
            let mark =
                Attribute { data_type: "String".into(), string_value: Some("base64".into()), binary_value: None };
            attributes.0.insert(ENCODING.into(), mark);
            BASE64_STANDARD.encode(binary.as_bytes())
        });
        let system = self.system_attributes(call, opened, &message);
        let mut shown = Value::from_iter([
            ("MessageId", message.attributes.get(DEAD_ID).cloned().unwrap_or(message.id)),
            ("ReceiptHandle", message.receipt),
            ("MD5OfBody", md5_hex(body.as_bytes())),
            ("Body", body),
        ]);
        if !system.is_empty() {
            shown["Attributes"] = Value::from_iter(system);
        }
        if let Some(md5) = attributes.md5() {
            shown["MD5OfMessageAttributes"] = md5.into();
            shown["MessageAttributes"] = json!(attributes);
        }
        Ok(shown)
    }

    fn system_attributes(&self, call: &Call<'_>, opened: &Opened, message: &Message) -> Vec<(&'static str, String)> {
        let stored = |name: &str| message.attributes.get(name).cloned();
        let sent_us = stored(SENT).and_then(|it| it.parse::<u64>().ok());
        let earlier = stored(DEAD_DELIVERIES).and_then(|it| it.parse().ok()).unwrap_or(0);
        let deliveries = message.deliveries.saturating_add(earlier);
        // The time of the first delivery is not stored, so later ones give its lower bound.
        let first_ms = if deliveries == 1 { Some(tercet::clock::now().0) } else { sent_us.map(|us| us / 1000) };
        let unlisted = || Some(Name::of(&QueueId::new(stored(DEAD_SOURCE)?).ok()?));
        let source = opened.source_of(message).cloned().or_else(unlisted);
        let all = [
            ("AWSTraceHeader", stored(TRACE)),
            ("ApproximateFirstReceiveTimestamp", first_ms.map(|ms| ms.to_string())),
            ("ApproximateReceiveCount", Some(deliveries.to_string())),
            ("DeadLetterQueueSourceArn", source.map(|it| call.arn(&it))),
            ("MessageDeduplicationId", stored(DEDUPLICATION_ID)),
            ("MessageGroupId", stored(GROUP).or_else(|| stored(UNORDERED_GROUP))),
            ("SenderId", Some(opened.queue.name().tenant.to_string())),
            ("SentTimestamp", sent_us.map(|us| (us / 1000).to_string())),
            ("SequenceNumber", sent_us.filter(|_| opened.name.is_fifo()).map(|us| us.to_string())),
        ];
        let asked = self.attribute_names.iter().chain(&self.message_system_attribute_names).flatten();
        let all = all.into_iter().filter(|(name, _)| asked.clone().any(|it| it == name || it == "All"));
        all.filter_map(|(name, value)| Some((name, value?))).collect()
    }
}

impl Entry {
    /// The delivery that the receipt handle names. The library needs only its receipt.
    fn delivery(&self) -> Result<Message, Error> {
        let receipt = required("ReceiptHandle", self.receipt_handle.as_ref())?.parse::<Receipt>();
        let receipt = receipt.map_err(|why| Kind::ReceiptHandleIsInvalid.because(why))?;
        let message = json!({ "id": "", "stage": Stage::InFlight, "deliveries": 0, "receipt": receipt.to_string() });
        Ok(serde_json::from_value(message)?)
    }
}

/// The lease for a visibility timeout.
pub fn lease(seconds: u64) -> Duration {
    Duration::from_secs(seconds).max(MIN_LEASE)
}

/// Whether an item of `MessageAttributeNames` asks for this attribute.
fn selects(pattern: &str, name: &str) -> bool {
    [name, "All", "*"].contains(&pattern) || pattern.strip_suffix(".*").is_some_and(|prefix| name.starts_with(prefix))
}
