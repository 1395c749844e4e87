//! Sends messages. A send succeeds only once two clouds hold the message.
//!
//! SQS drops a FIFO message whose deduplication id it saw in the last five minutes, but Tercet remembers a message id for ever. So the
//! message id is a hash of the deduplication id and the current minute, unless the queue has that of one of the five minutes before.
//! A purged message is no original, so the hash of its id takes the place of that id.
//!
//! A send that is still on its way is not found, and may even arrive after its retry. So a message also names the ids of the minutes
//! around it as its aliases, which the queue's home checks as it accepts the message.

use crate::error::{Error, Kind, invalid, required, within};
use crate::message::{DEDUPLICATION_ID, MessageAttributes, SENT, TRACE, UNORDERED_GROUP, check_characters, md5_hex};
use crate::settings::Opened;
use crate::{Answer, Call, Sqs, batch, uuid};
use futures::future::try_join_all;
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use tercet::queues::{Guarantee, Message, Outgoing, Publishing, Queue, Stage, payload};
use tercet::{OneCloud, clock, lock, loopback};
use tercet_core::content::MAX_PAYLOAD_BYTES;
use tercet_core::queues::message::{ALIASES, DELAY, GROUP, PLAIN};
use tercet_core::rejection::Code;
use tercet_outbound::sigv4::digest;

pub const MAX_MESSAGE_BYTES: u64 = MAX_PAYLOAD_BYTES as u64;
pub const MAX_DELAY_SECONDS: u64 = 900;
const MAX_BATCH_BYTES: usize = 1 << 20;
/// The longest group id or deduplication id.
const MAX_ID_BYTES: usize = 128;
const DEDUPLICATION_MINUTES: u64 = 5;
/// After so many purges of one deduplication id within a minute, a message gets a random id: a duplicate is better than a loss.
const MAX_PURGED_DUPLICATES: usize = 32;
pub const COPIED: Publishing = Publishing { copied: true, hops: None, quorum_timeout: None };

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Entry {
    message_body: String,
    delay_seconds: Option<i64>,
    message_attributes: MessageAttributes,
    message_system_attributes: MessageAttributes,
    message_deduplication_id: Option<String>,
    message_group_id: Option<String>,
}

/// The CloudEvents attributes of a message.
type Stored = BTreeMap<String, String>;

impl Call<'_> {
    pub(crate) async fn send(&self) -> Answer {
        self.send_all(&[self.parse()?]).await?.remove(0)
    }

    pub(crate) async fn send_batch(&self) -> Answer {
        let (ids, entries) = self.entries()?;
        let bytes: usize = entries.iter().map(Entry::size).sum();
        if bytes > MAX_BATCH_BYTES {
            let why = format!("the messages have {bytes} bytes, and the limit is {MAX_BATCH_BYTES}; split the batch");
            return Err(Kind::BatchRequestTooLong.because(why));
        }
        batch::results(ids, self.send_all(&entries).await?)
    }

    async fn send_all(&self, entries: &[Entry]) -> Result<Vec<Answer>, Error> {
        let opened = self.sqs.open(self.queue_name()?).await?;
        let (queue, now_ms) = (&opened.queue, clock::now().0);
        let stored =
            Vec::from_iter(entries.iter().map(|entry| entry.attributes(&opened, self.sqs.next_time_us(now_ms))));
        // A failed lookup fails the whole batch, so that no message overtakes another of its group.
        let ids = Vec::from_iter(stored.iter().flatten().map(|stored| message_id(self.sqs, &opened, stored, now_ms)));
        let mut ids = try_join_all(ids).await?.into_iter();
        let (mut answers, mut valid, mut all_aliases) = (Vec::new(), Vec::new(), Vec::new());
        for (entry, stored) in entries.iter().zip(stored) {
            answers.push(stored.and_then(|mut stored| {
                let Ids { id, aliases } = ids.next().expect("each valid entry has an id");
                stored.extend((!aliases.is_empty()).then(|| (ALIASES.into(), aliases.join(" "))));
                valid.push(outgoing(queue, &id, &stored, text(&entry.message_body))?);
                all_aliases.push(aliases);
                Ok(entry.answer(id, stored.get(SENT).filter(|_| opened.name.is_fifo())))
            }));
        }
        let results = queue.publish_all(&valid, COPIED).await?;
        let open = Vec::from_iter(answers.iter_mut().filter(|it| it.is_ok()));
        for ((answer, (message, aliases)), result) in open.into_iter().zip(valid.iter().zip(all_aliases)).zip(results) {
            let held = match result {
                Err(error) if opened.name.is_fifo() && error.code() == Some(Code::IdReuse.as_str()) => {
                    Box::pin(self.sqs.confirm_original(&opened, &message.id, aliases)).await
                }
                result => result.map(drop).map_err(Error::from),
            };
            if let Err(error) = held {
                *answer = Err(error);
            }
        }
        Ok(answers)
    }
}

impl Sqs {
    /// The current time, raised so that it increases with each message.
    fn next_time_us(&self, now_ms: u64) -> u64 {
        let mut last = lock(&self.last_sent_us);
        *last = (*last + 1).max(now_ms * 1000);
        *last
    }

    /// A duplicate may be the retry of a send that failed for lack of a copy. So it succeeds only if the original has ended, or if two
    /// clouds hold it.
    async fn confirm_original(&self, opened: &Opened, id: &str, aliases: Vec<String>) -> Result<(), Error> {
        // With cached settings, the original may belong to a queue that another proxy has deleted since.
        let Opened { queue, configured, .. } = &self.open_current(opened.name.clone()).await?;
        if configured.settings.generation != opened.configured.settings.generation {
            return Err(Kind::ServiceUnavailable.because("the queue was just created again; repeat the send"));
        }

        let id = &self.first_accepted(opened, id, aliases).await?;
        let read = |cloud: OneCloud| async move { cloud.message(queue.name(), id).await };
        let content = |it: &Message| match it.stage {
            Stage::Voting => None,
            stage if Stage::HELD.contains(&stage) => {
                Some(Ok((it.attributes.clone(), String::from_utf8(payload(it).ok()?).ok()?)))
            }
            ended => Some(Err(ended)),
        };
        match self.cluster.client.quorum_by("the original of a duplicate", read, content).await?.0.into_inner() {
            Err(Stage::TimeoutExceeded) => {
                let why = "a message with this deduplication id missed its quorum; send it again in a minute";
                Err(Kind::ServiceUnavailable.because(why))
            }
            // Publishing it again waits for the copy. A global-quorum message is FINAL by now, and the proxy must not sign a content
            // that only the home vouches for.
            Ok((stored, body)) if queue.guarantee() != Guarantee::GlobalQuorum => {
                queue.publish_all(&[outgoing(queue, id, &stored, text(&body))?], COPIED).await?.remove(0)?;
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// The id under which the queue has the original of a message that it has refused as a duplicate.
    async fn first_accepted(&self, opened: &Opened, id: &str, aliases: Vec<String>) -> Result<String, Error> {
        for candidate in std::iter::once(id.to_owned()).chain(aliases) {
            if let (original, true) = skip_purged(self, opened, candidate).await? {
                return Ok(original);
            }
        }
        Ok(id.to_owned())
    }
}

impl Entry {
    /// Checks the message, and returns the attributes to store with its body.
    fn attributes(&self, opened: &Opened, sent_us: u64) -> Result<Stored, Error> {
        let settings = &opened.configured.settings;
        self.check(settings.max_message_bytes.unwrap_or(MAX_MESSAGE_BYTES))?;
        let mut delay = within("DelaySeconds", self.delay_seconds, 0..=MAX_DELAY_SECONDS)?;
        let mut stored = Stored::from([(SENT.into(), sent_us.to_string())]);
        if opened.name.is_fifo() {
            if delay.take().is_some_and(|seconds| seconds > 0) {
                return Err(invalid("a message of a FIFO queue takes no DelaySeconds; set that on the queue"));
            }
            stored.insert(GROUP.into(), required("MessageGroupId", self.message_group_id.clone())?);
            let by_content = || settings.deduplicates_by_content.then(|| digest(&self.message_body));
            let id = self.message_deduplication_id.clone().or_else(by_content);
            let why = "send a MessageDeduplicationId, or set ContentBasedDeduplication on the queue";
            stored.insert(DEDUPLICATION_ID.into(), id.ok_or_else(|| invalid(why))?);
        } else if self.message_deduplication_id.is_some() {
            return Err(invalid("only a FIFO queue takes a MessageDeduplicationId"));
        } else {
            stored.extend(self.message_group_id.clone().map(|group| (UNORDERED_GROUP.into(), group)));
        }
        if let seconds @ 1.. = delay.unwrap_or(settings.delay_seconds) {
            stored.insert(DELAY.into(), seconds.saturating_mul(1000).to_string());
        }
        for (name, attribute) in &self.message_system_attributes.0 {
            let trace = attribute.string_value.clone().filter(|_| name == "AWSTraceHeader");
            let why = "the only message system attribute is the string AWSTraceHeader";
            stored.insert(TRACE.into(), trace.ok_or_else(|| invalid(why))?);
        }
        self.message_attributes.write(&mut stored)?;
        Ok(stored)
    }

    fn check(&self, max_bytes: u64) -> Result<(), Error> {
        let bytes = self.size();
        if bytes as u64 > max_bytes {
            return Err(invalid(format!(
                "the message has {bytes} bytes, and the limit is {max_bytes}; store the data elsewhere and send its address"
            )));
        }
        check_characters(required("MessageBody", Some(&self.message_body).filter(|it| !it.is_empty()))?)?;
        let is_id = |id: &String| (1..=MAX_ID_BYTES).contains(&id.len()) && id.bytes().all(|it| it.is_ascii_graphic());
        for (name, id) in
            [("MessageGroupId", &self.message_group_id), ("MessageDeduplicationId", &self.message_deduplication_id)]
        {
            if !id.iter().all(is_id) {
                return Err(invalid(format!(
                    "{name} must be 1 to {MAX_ID_BYTES} ASCII letters, digits or punctuation marks"
                )));
            }
        }
        self.message_attributes.check()
    }

    fn size(&self) -> usize {
        self.message_body.len() + self.message_attributes.size()
    }

    fn answer(&self, id: String, sequence_number: Option<&String>) -> Value {
        let members = [
            ("MessageId", Some(id)),
            ("MD5OfMessageBody", Some(md5_hex(self.message_body.as_bytes()))),
            ("MD5OfMessageAttributes", self.message_attributes.md5()),
            ("MD5OfMessageSystemAttributes", self.message_system_attributes.md5()),
            ("SequenceNumber", sequence_number.cloned()),
        ];
        members.into_iter().filter_map(|(name, value)| Some((name, value?))).collect()
    }
}

/// The id of a message, and the others that its duplicates can have.
struct Ids {
    id: String,
    aliases: Vec<String>,
}

async fn message_id(sqs: &Sqs, opened: &Opened, stored: &Stored, now_ms: u64) -> Result<Ids, Error> {
    let Some(key) = stored.get(DEDUPLICATION_ID) else {
        return Ok(Ids { id: uuid(&loopback::token()), aliases: Vec::new() });
    };
    let settings = &opened.configured.settings;
    let group = stored.get(GROUP).filter(|_| settings.deduplicates_per_group);
    let id_in = |minute: u64| uuid(&digest(&json!([opened.name, settings.generation, group, key, minute]).to_string()));
    let (now, first) = (now_ms / 60_000, (now_ms / 60_000).saturating_sub(DEDUPLICATION_MINUTES));

    let look_ups = (first..=now).rev().map(|minute| skip_purged(sqs, opened, id_in(minute)));
    let mut ids = try_join_all(Vec::from_iter(look_ups)).await?;
    let earlier = ids.iter().rposition(|(_, is_accepted)| *is_accepted);

    let aliases = (first..=now + DEDUPLICATION_MINUTES).filter(|minute| *minute != now).map(id_in).collect();
    Ok(Ids { id: ids.swap_remove(earlier.unwrap_or(0)).0, aliases })
}

/// Returns `id`, or its first successor whose message was not purged, and whether the queue has accepted a message under it.
async fn skip_purged(sqs: &Sqs, Opened { name, queue, .. }: &Opened, mut id: String) -> Result<(String, bool), Error> {
    for _ in 0..MAX_PURGED_DUPLICATES {
        let found = queue.settling().message(queue.name(), &id).await;
        let found = found.map(|it| it.map(|it| Some((it.stage, it.deliveries))));
        let found = found.or_else(|error| error.recover(|it| (it.code == Code::NotFound.as_str()).then_some(None)))?;
        let found =
            found.believe("the message is published under some id in any case, so a lie causes at most a duplicate");
        let Some((stage, deliveries)) = found else { return Ok((id, false)) };
        // A message that has moved to the dead-letter queue also ends as purged, but only after its last delivery.
        if stage != Stage::Purged || deliveries >= Box::pin(sqs.stored(name)).await?.existing()?.spec.max_deliveries {
            return Ok((id, stage != Stage::TimeoutExceeded));
        }
        id = uuid(&digest(&id));
    }
    Ok((uuid(&loopback::token()), false))
}

/// The members of a CloudEvent that hold an SQS message's body.
fn text(body: &str) -> [(&str, &str); 2] {
    [("datacontenttype", "text/plain"), ("data", body)]
}

pub fn outgoing(queue: &Queue, id: &str, stored: &Stored, data: [(&str, &str); 2]) -> Result<Outgoing, Error> {
    let source = queue.name().source();
    let mut event = BTreeMap::from([("type", PLAIN)]);
    event.extend(stored.iter().map(|(name, value)| (name.as_str(), value.as_str())));
    event.extend([("specversion", "1.0"), ("id", id), ("source", &source)]);
    event.extend(data.into_iter().filter(|(_, value)| !value.is_empty()));
    Ok(queue.read(&serde_json::to_string(&event)?)?)
}
