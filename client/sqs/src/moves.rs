//! `StartMessageMoveTask`, which returns once the move is complete. Each message is published under a derived id before it is deleted,
//! so an interrupted move loses nothing, and its repetition adds no duplicate.

use crate::error::{Error, Kind, invalid, required};
use crate::name::Name;
use crate::send::{COPIED, outgoing};
use crate::settings::Opened;
use crate::{Answer, Call, Sqs, uuid};
use base64::prelude::{BASE64_STANDARD, Engine};
use futures::future::join_all;
use serde::Deserialize;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tercet::queues::{Guarantee, MAX_BATCH, Message, Outgoing, Queue, Receiving, Stage, payload};
use tercet::{OneCloud, loopback};
use tercet_core::queues::MAX_HELD;
use tercet_core::queues::message::{AFTER, ALIASES, DEAD_DELIVERIES, DEAD_ID, DEAD_SOURCE, DELAY, Key, TTL};
use tercet_outbound::sigv4::digest;

/// How many messages are moved at a time, and how long they stay hidden if the move is interrupted.
const STEP: usize = 100;
const LEASE: Duration = Duration::from_secs(60);
/// A move gives up after it has passed over this many messages.
const MAX_LEFT: usize = MAX_BATCH;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Parameters {
    source_arn: Option<String>,
    destination_arn: Option<String>,
    max_number_of_messages_per_second: Option<i64>,
}

/// A move out of a dead-letter queue that holds the messages itself.
struct Move<'a> {
    sqs: &'a Sqs,
    from: &'a Opened,
    /// Without it, each message returns to its source.
    destination: Option<&'a Name>,
    /// The new ids. A message that fails again during the move must not go round for ever.
    published: BTreeSet<Key>,
    /// The messages that stay. They remain leased until the end, so that the move gets past them.
    left: Vec<Message>,
    failure: Option<Error>,
}

impl Call<'_> {
    /// Redrives the dead letters of a dead-letter queue's sources, or those of any other queue itself.
    pub(crate) async fn redrive(&self) -> Answer {
        let Parameters { source_arn, destination_arn, max_number_of_messages_per_second } = self.parse()?;
        if max_number_of_messages_per_second.is_some() {
            let why = "dead letters return all at once; leave out MaxNumberOfMessagesPerSecond";
            return Err(Kind::UnsupportedOperation.because(why));
        }
        let from = self.open_arn(&required("SourceArn", source_arn)?).await?;
        let destination = match destination_arn.filter(|it| !it.is_empty()) {
            Some(arn) => Some(self.open_arn(&arn).await?),
            None => None,
        };
        let (mut keeping, holds) = (self.sqs.keeping_sources(&from).await?, self.holds_dead_letters(&from).await?);
        if let Some(to) = &destination {
            check_destination(&from, holds, &keeping, to)?;
        }
        if keeping.is_empty() && !holds {
            keeping.push((from.name.clone(), from.queue.clone()));
        }
        for (_, queue) in keeping {
            let _ = queue.requeue(None).await?;
        }
        if holds {
            let (destination, published) = (destination.as_ref().map(|it| &it.name), BTreeSet::new());
            Move { sqs: self.sqs, from: &from, destination, published, left: Vec::new(), failure: None }.run().await?;
        }
        Ok(json!({ "TaskHandle": uuid(&loopback::token()) }))
    }

    /// Whether dead letters move to this queue, or did until their source was deleted.
    async fn holds_dead_letters(&self, opened: &Opened) -> Result<bool, Error> {
        let has_some = |messages: Vec<Message>| messages.iter().any(|it| it.attributes.contains_key(DEAD_SOURCE));
        let read =
            |cloud: OneCloud| async move { Ok(cloud.peek(opened.queue.name(), None, 0, STEP).await?.map(has_some)) };
        Ok(!opened.configured.moving_sources.is_empty()
            || *self.sqs.cluster.client.quorum("the dead letters", read).await?)
    }

    async fn open_arn(&self, arn: &str) -> Result<Opened, Error> {
        let not_found = |error: Error| match error.kind {
            Kind::QueueDoesNotExist => Kind::ResourceNotFoundException.because(error.message),
            _ => error,
        };
        self.sqs.open_current(self.name_in_arn(arn).map_err(not_found)?).await.map_err(not_found)
    }
}

fn check_destination(from: &Opened, holds: bool, keeping: &[(Name, Queue)], to: &Opened) -> Result<(), Error> {
    // The proxy must not sign a content that only one cloud vouches for.
    let is_signed = to.queue.guarantee() == Guarantee::GlobalQuorum;
    if keeping.iter().any(|(name, _)| *name != to.name) {
        let why = "these dead letters can return only to their own queue; leave out DestinationArn";
        Err(Kind::UnsupportedOperation.because(why))
    } else if !holds && keeping.is_empty() && from.name != to.name {
        Err(invalid("SourceArn must be the dead-letter queue of a RedrivePolicy"))
    } else if holds && (from.name == to.name || from.name.is_fifo() != to.name.is_fifo() || is_signed) {
        Err(invalid("the destination must be another queue of the same type, standard or FIFO, and not global-quorum"))
    } else {
        Ok(())
    }
}

impl Move<'_> {
    async fn run(mut self) -> Result<(), Error> {
        let moved = self.move_all().await;
        for messages in self.left.chunks(STEP) {
            // If this fails, the leases run out.
            join_all(Vec::from_iter(messages.iter().map(|it| self.from.queue.give_back(it, Duration::ZERO)))).await;
        }
        self.failure.map_or(moved, Err)?;
        if self.sqs.has_messages(&self.from.queue, Stage::InFlight).await? {
            let why =
                "some messages stay, because a receiver or another move holds them; start the move again in a minute";
            return Err(Kind::ServiceUnavailable.because(why));
        }
        Ok(())
    }

    async fn move_all(&mut self) -> Result<(), Error> {
        let (from, mut how, mut seen) = (self.from, Receiving::default(), 0);
        how.whole_groups = true;
        while seen <= MAX_HELD && self.left.len() < MAX_LEFT {
            self.sqs.cluster.drain.admit()?;
            let messages = from.queue.fetch_with(STEP, Duration::ZERO, LEASE, &how).await?.messages;
            let has_returned =
                |it: &Message| it.attributes.get(DEAD_ID).is_some_and(|id| self.published.contains(&Key::of(id)));
            let (returned, messages): (Vec<_>, Vec<_>) = messages.into_iter().partition(has_returned);
            self.left.extend(returned);
            if messages.is_empty() {
                return Ok(());
            }
            seen += messages.len() as u64;
            let mut by_queue = BTreeMap::<_, Vec<_>>::new();
            for message in messages {
                by_queue.entry(self.destination.or(from.source_of(&message))).or_default().push(message);
            }
            for (to, messages) in by_queue {
                if let Err(error) = self.move_some(to, &messages).await {
                    self.left.extend(messages);
                    self.failure = Some(error);
                }
            }
        }
        Err(Kind::ServiceUnavailable.because("messages keep arriving in the dead-letter queue; start the move again"))
    }

    async fn move_some(&mut self, to: Option<&Name>, messages: &[Message]) -> Result<(), Error> {
        let why = "some messages stay, because they come from no source of this queue; move them with DestinationArn";
        let to = self.sqs.queue(to.ok_or_else(|| invalid(why))?).await?;
        let copies = messages.iter().map(|it| self.copy(&to, it)).collect::<Result<Vec<_>, _>>()?;
        let mut moved = Vec::new();
        for (message, result) in messages.iter().zip(to.publish_all(&copies, COPIED).await?) {
            match result {
                Ok(accepted) => {
                    self.published.insert(Key::of(&accepted.id));
                    moved.push(message.clone());
                }
                Err(error) => {
                    self.left.push(message.clone());
                    self.failure = Some(error.into());
                }
            }
        }
        let refused = if moved.is_empty() { None } else { self.from.queue.delete_all(&moved).await?.pop_first() };
        refused.map_or(Ok(()), |(_, problem)| Err(tercet::Error::Refused(Box::new(problem)).into()))
    }

    fn copy(&self, to: &Queue, message: &Message) -> Result<Outgoing, Error> {
        let mut attributes = message.attributes.clone();
        attributes
            .retain(|name, _| ![AFTER, ALIASES, DELAY, TTL, DEAD_DELIVERIES, DEAD_ID, DEAD_SOURCE].contains(&&**name));
        let id = uuid(&digest(&json!([self.from.name.id(), message.id]).to_string()));
        let data = BASE64_STANDARD.encode(payload(message)?);
        outgoing(to, &id, &attributes, [("datacontenttype", &message.content_type), ("data_base64", &data)])
    }
}

impl Opened {
    /// The source that a dead letter names. A publisher can forge that attribute, so only this queue's sources count.
    pub(crate) fn source_of(&self, message: &Message) -> Option<&Name> {
        let named = message.attributes.get(DEAD_SOURCE)?;
        self.configured.moving_sources.iter().find(|it| it.id().as_str() == named)
    }
}
