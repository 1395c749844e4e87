//! Receiving. One cloud delivers, and may lie: so its deliveries are checked, and now and then another cloud is asked.

use super::verify::forged;
use super::{Guarantee, MAX_BATCH, Message, Queue, Settle, millis, payload, receipts, with_option};
use crate::connection::client::{Patience, Route};
use crate::connection::error::Error;
use crate::connection::http::{ATTEMPT_TIMEOUT, Answer, Call};
use crate::connection::one_cloud::OneCloud;
use crate::lock;
use serde::Deserialize;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tercet_api::queues::{Receive, WHOLE_GROUPS};
use tercet_api::unverified::Unverified;
use tercet_core::cloudevents::is_json;
use tercet_core::ids::CloudId;
use tercet_core::wire::sha256;
use tokio::time::Instant;

const MAX_WAIT: Duration = Duration::from_secs(60);
/// An idle consumer asks a second cloud after its first empty answer, and then after this many, with at least this pause.
const EMPTY_ANSWERS: u32 = 4;
const IDLE_PAUSE: Duration = Duration::from_secs(1);
/// How often a busy consumer asks a second cloud, because the first could repeat old messages without end.
const BUSY_PAUSE: Duration = Duration::from_secs(10);
/// How long a second cloud is asked first, after it delivered where the first had nothing, and after the first sent a forgery.
const AFTER_NOTHING: Duration = Duration::from_secs(10);
const AFTER_FORGERY: Duration = Duration::from_secs(60);
/// How long a second cloud may take, beyond the wait for a message.
const SECOND_TIMEOUT: Duration = Duration::from_secs(3);
/// How long the clouds may take to confirm a new fencing token.
const FENCING_TIMEOUT: Duration = Duration::from_secs(5);

/// The result of [`Queue::fetch`].
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Received {
    /// The deliveries, as [`Queue::receive`] returns them.
    pub messages: Vec<Message>,
    /// The cloud that delivered them.
    pub cloud: CloudId,
    /// The deliveries that failed a check, each with the reason. They may be forged, so they must not be processed.
    pub withheld: Vec<(Unverified<Message>, Error)>,
    /// Whether the home reached no other cloud. Its successor may then deliver the same messages.
    pub alone: bool,
}

/// The options of [`Queue::fetch_with`].
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Receiving {
    /// A call with the same attempt ID gets the same deliveries while they are in flight, also from a new home. Default: random.
    pub attempt: Option<String>,
    /// Whether consecutive messages of a group may come together. The group then waits until none is in flight.
    pub whole_groups: bool,
}

/// What all requests of one call ask for.
struct Asked {
    max: usize,
    lease: Duration,
    attempt: String,
    whole_groups: bool,
}

/// `Extended<Messages>`, whose flattened payloads serde cannot read.
#[derive(Deserialize)]
struct Delivered {
    messages: Vec<Message>,
    #[serde(default)]
    alone: bool,
}

/// Which cloud a consumer asks, and when it asks a second one.
#[derive(Debug)]
pub(super) struct Turns {
    /// The cloud that is asked in place of the preferred one, and until when.
    instead: Option<(CloudId, Instant)>,
    empty_answers: u32,
    idle_due: Instant,
    busy_due: Instant,
}

impl Default for Turns {
    fn default() -> Self {
        let now = Instant::now();
        Self { instead: None, empty_answers: EMPTY_ANSWERS, idle_due: now, busy_due: now + BUSY_PAUSE }
    }
}

impl Turns {
    pub fn instead(&self) -> Option<&CloudId> {
        self.instead.as_ref().filter(|(_, until)| Instant::now() < *until).map(|(cloud, _)| cloud)
    }

    fn is_due_while_busy(&mut self) -> bool {
        let is_due = Instant::now() >= self.busy_due;
        if is_due {
            self.busy_due = Instant::now() + BUSY_PAUSE;
        }
        is_due
    }

    fn is_due_after_nothing(&mut self) -> bool {
        let now = Instant::now();
        (self.empty_answers, self.busy_due) = (self.empty_answers.saturating_add(1), now + BUSY_PAUSE);
        let is_due = self.empty_answers >= EMPTY_ANSWERS && now >= self.idle_due;
        if is_due {
            (self.empty_answers, self.idle_due) = (0, now + IDLE_PAUSE);
        }
        is_due
    }

    fn change_to(&mut self, cloud: &CloudId, time: Duration) {
        (self.instead, self.empty_answers) = (Some((cloud.clone(), Instant::now() + time)), EMPTY_ANSWERS);
    }
}

impl Queue {
    /// Receives up to `max` messages. Returns none if none arrives within `wait`, which is capped at a minute.
    ///
    /// No cloud can forge a fencing token, or the id, attributes, content type or payload of a global-quorum message. The messages of
    /// other queues rest on the word of the cloud that delivers them.
    pub async fn receive(&self, max: usize, wait: Duration) -> Result<Vec<Message>, Error> {
        // One shared request fetches the ready messages for all concurrent callers. A caller that gets none then
        // long-polls alone.
        let queue = self.clone();
        let fetch = |shares: Vec<usize>| async move {
            let all = MAX_BATCH.min(shares.iter().sum());
            let mut messages = queue.receive_for(all, Duration::ZERO, queue.lease()).await?.into_iter();
            Ok(shares.into_iter().map(|share| Ok(messages.by_ref().take(share).collect())).collect())
        };
        match self.2.receiving.call(max.min(MAX_BATCH), fetch).await? {
            none if none.is_empty() => self.receive_for(max, wait, self.lease()).await,
            messages => Ok(messages),
        }
    }

    /// Like `receive`, with the given lease (visibility timeout) and without batching.
    pub async fn receive_for(&self, max: usize, wait: Duration, lease: Duration) -> Result<Vec<Message>, Error> {
        Ok(self.fetch(max, wait, lease).await?.messages)
    }

    /// Like `receive_for`, and tells which cloud delivered, and what was withheld.
    pub async fn fetch(&self, max: usize, wait: Duration, lease: Duration) -> Result<Received, Error> {
        self.fetch_with(max, wait, lease, &Receiving::default()).await
    }

    /// Like `fetch`, with options.
    pub async fn fetch_with(
        &self,
        max: usize,
        wait: Duration,
        lease: Duration,
        how: &Receiving,
    ) -> Result<Received, Error> {
        let attempt = hex::encode(how.attempt.as_ref().map_or_else(crate::random, |it| sha256(it.as_bytes()).0));
        let asked = &Asked { max, lease, attempt, whole_groups: how.whole_groups };
        let (first, wait) = (self.consuming(), wait.min(MAX_WAIT));
        let deadline = Instant::now() + wait;
        let is_due = lock(&self.1.turns).is_due_while_busy();
        if is_due
            && let Some(second) = self.second_cloud(first.first())
            && let Some(received) = self.fetch_second(&second, asked, Duration::ZERO).await
        {
            return Ok(received);
        }
        let mut received = self.fetch_at(&first, Call::avoiding_cut_off, asked, deadline - Instant::now()).await?;
        let is_forged = !received.withheld.is_empty();
        let is_due = is_forged || (received.messages.is_empty() && lock(&self.1.turns).is_due_after_nothing());
        let Some(second) = is_due.then(|| self.second_cloud(&received.cloud)).flatten() else { return Ok(received) };
        if is_forged {
            self.avoid(&received, &second).await;
        }
        if received.messages.is_empty()
            && let Some(other) = self.fetch_second(&second, asked, deadline - Instant::now()).await
        {
            if !is_forged {
                lock(&self.1.turns).change_to(&other.cloud, AFTER_NOTHING);
            }
            (received.messages, received.cloud, received.alone) = (other.messages, other.cloud, other.alone);
            received.withheld.extend(other.withheld);
        }
        Ok(received)
    }

    /// Turns to `second`, and gives back what was withheld, because an altered message may be leased. If the consumer has changed its
    /// cloud already, the leases run out instead, so that a lasting fault does not use up a message's deliveries quickly.
    async fn avoid(&self, received: &Received, second: &OneCloud) {
        let had_changed = lock(&self.1.turns).instead().is_some();
        lock(&self.1.turns).change_to(second.first(), AFTER_FORGERY);
        if !had_changed {
            let withheld = received.withheld.iter().map(|(message, _)| message.as_ref());
            let withheld = withheld.map(|it| it.believe("a false receipt is refused, or causes another delivery"));
            let asked = Settle { delay_ms: Some(0), ..receipts(withheld) };
            let _ = second.send(&self.post("messages:give-back", &asked)).await;
        }
    }

    /// The next cloud after `first`, for one short attempt. A queue with targets is consumed at one cloud only.
    pub(super) fn second_cloud(&self, first: &CloudId) -> Option<OneCloud> {
        let client = &self.0.client;
        let witness = lock(&self.1.witness).clone().unwrap_or_else(|| first.clone());
        let second = client.order(&Route::Prefer(witness)).ok()?.into_iter().find(|it| it.name != *first)?;
        (!self.fans_out()).then(|| client.only(&second.name).with_patience(Patience::once(SECOND_TIMEOUT)))
    }

    /// What a second cloud delivers, if anything. Its failure does not matter, because another cloud answers.
    async fn fetch_second(&self, cloud: &OneCloud, asked: &Asked, wait: Duration) -> Option<Received> {
        // A home that is cut off would deliver again what its successor delivers.
        let received = Box::pin(self.fetch_at(cloud, Call::never_cut_off, asked, wait)).await.ok()?;
        if received.withheld.is_empty() {
            *lock(&self.1.witness) = Some(received.cloud.clone());
        }
        Some(received).filter(|received| !received.messages.is_empty())
    }

    async fn fetch_at(
        &self,
        cloud: &OneCloud,
        if_cut_off: fn(Call) -> Call,
        &Asked { max, lease, ref attempt, whole_groups }: &Asked,
        wait: Duration,
    ) -> Result<Received, Error> {
        let asked = Receive { max: Some(max), lease_ms: Some(millis(lease)), wait_ms: Some(millis(wait)) };
        let call = self.post_with("messages:receive", &asked, if_cut_off).attempt_timeout(ATTEMPT_TIMEOUT + wait);
        let mut call = with_option(call, WHOLE_GROUPS, whole_groups);
        call.headers.push(("idempotency-key", attempt.clone()));
        // Add twice the wait to the timeout, because one attempt gets only half of the remaining time.
        let patience = cloud.client().patience();
        let patience = Patience { total: patience.total.map(|total| total + 2 * wait), ..patience };
        let parse = move |answer: Answer| match answer.json::<Delivered>()? {
            it if it.messages.len() > max => Err(Error::protocol(answer.node, "it delivered too many messages")),
            it if it.messages.iter().any(is_malformed) => Err(Error::protocol(answer.node, "a message is malformed")),
            it => Ok(it),
        };
        let delivered = cloud.with_patience(patience).parsed(&call, parse).await?;
        let cloud = delivered.cloud().clone();
        let Delivered { messages: delivered, alone } =
            delivered.believe("`check` follows, and only a global-quorum queue promises that no cloud adds messages");
        let mut received = Received { messages: Vec::new(), cloud, withheld: Vec::new(), alone };
        let checked = Box::pin(self.check(&received.cloud, &delivered)).await;
        for (message, checked) in delivered.into_iter().zip(checked) {
            match checked {
                Ok(()) => received.messages.push(message),
                Err(why) => received.withheld.push((Unverified::new(&received.cloud, message), why)),
            }
        }
        Ok(received)
    }

    /// One result for each message that `cloud` has delivered.
    async fn check(&self, cloud: &CloudId, messages: &[Message]) -> Vec<Result<(), Error>> {
        let mut results = vec![Ok(()); messages.len()];
        if self.guarantee() == Guarantee::GlobalQuorum {
            let events = Vec::from_iter(messages.iter().map(|message| self.event_of(message)));
            let valid = Vec::from_iter(events.iter().flatten().cloned());
            let mut verified = self.verify(cloud, &valid, false).await.into_iter();
            let invalid = || Err(forged(cloud, "it is not a valid message"));
            results = events.into_iter().map(|it| it.and_then(|_| verified.next()).unwrap_or_else(invalid)).collect();
        }
        let highest =
            messages.iter().zip(&results).filter_map(|(it, result)| it.fencing.filter(|_| result.is_ok())).max();
        let confirmed = self.confirm_fencing(cloud, highest.unwrap_or(0)).await;
        for (message, result) in messages.iter().zip(&mut results) {
            if result.is_ok() && message.fencing > Some(confirmed) {
                *result = Err(forged(cloud, "no other cloud confirms its fencing token"));
            }
        }
        results
    }

    /// The highest fencing token that a quorum is known to have reached. The clouds are asked only if `cloud` claims a higher one, which
    /// would lock every true consumer out of a guarded resource if it were false.
    async fn confirm_fencing(&self, cloud: &CloudId, claimed: u64) -> u64 {
        if claimed > self.0.fencing.load(Relaxed) {
            let read = |other: OneCloud| async move {
                match other.first() == cloud {
                    true => Ok(Unverified::new(cloud, claimed)),
                    false => Ok(other.queue_stats(self.name()).await?.map(|stats| stats.fencing)),
                }
            };
            let client = self.0.client.with_patience(Patience::through_outages(Some(FENCING_TIMEOUT)));
            if client.quorum_by("the fencing token", read, |it| (*it >= claimed).then_some(())).await.is_ok() {
                self.0.fencing.fetch_max(claimed, Relaxed);
            }
        }
        self.0.fencing.load(Relaxed)
    }
}

/// Whether a consumer could not read or settle this delivery.
fn is_malformed(message: &Message) -> bool {
    // A JSON payload was checked when the answer was parsed.
    let is_checked = message.payload.is_some() && message.payload_base64.is_none() && is_json(&message.content_type);
    message.receipt.is_empty() || (!is_checked && payload(message).is_err())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::connection::client::tests::client_of_played;
    use crate::queues::NewMessage;
    use axum::http::{HeaderMap, StatusCode, Uri};
    use serde_json::{Value, json};
    use std::sync::{Arc, Mutex};

    /// The only FINAL message of `shop/pay`.
    fn real() -> Value {
        json!({ "id": "real", "stage": "in-flight", "deliveries": 1, "receipt": "r", "fencing": 7,
            "contentType": "application/json", "payload": 5 })
    }

    /// The messages that are FINAL events, by queue.
    fn level(question: &Value) -> Value {
        let is_event =
            |(queue, id): &(&str, &str)| question["source"] == format!("/queues/{queue}") && question["id"] == *id;
        let Some((queue, id)) = [("pay", "real"), ("other", "foreign")].into_iter().find(is_event) else {
            return Value::Null;
        };
        let name: crate::queues::QueueName = format!("shop/{queue}").parse().unwrap();
        let text = json!({ "id": id, "payload": 5 }).to_string();
        let content = name.read(tercet_core::canonical::parse(text.as_bytes()).unwrap(), String::new).unwrap();
        json!(if question["contentHash"] == json!(content.hash()) { "FINAL" } else { "QUARANTINED" })
    }

    /// Opens `shop/pay` at played clouds. gcp is asked first, calls the queue an ordinary one, and delivers `lie`; the others deliver
    /// `truth`. All accept every message. The second result lists the paths of the requests.
    async fn opened(lie: Value, truth: Value) -> (Queue, Arc<Mutex<Vec<String>>>) {
        opened_with(lie, truth, false).await
    }

    /// Like `opened`, and aws may be cut off.
    async fn opened_with(lie: Value, truth: Value, cuts_aws_off: bool) -> (Queue, Arc<Mutex<Vec<String>>>) {
        let (mut ports, log) = (Vec::new(), Arc::new(Mutex::new(Vec::new())));
        for (guarantee, messages) in [("global-quorum", &truth), ("global-quorum", &truth), ("at-least-once", &lie)] {
            let (messages, log) = (messages.clone(), log.clone());
            let is_cut_off = cuts_aws_off && ports.is_empty();
            let answer = move |uri: Uri, headers: HeaderMap, body: String| async move {
                if is_cut_off && headers.contains_key(tercet_api::health::UNLESS_CUT_OFF_HEADER) {
                    let refusal = json!({ "code": "home_unreachable", "retryable": true, "stale": "cut-off" });
                    return (StatusCode::SERVICE_UNAVAILABLE, refusal.to_string());
                }
                lock(&log).push(uri.path().to_owned());
                let body: Value = serde_json::from_str(&body).unwrap_or_default();
                let answer = match uri.path().rsplit('/').next().unwrap() {
                    "pay" => json!({ "name": "shop/pay", "guarantee": guarantee, "home": "aws", "declaredHome": "aws",
                        "fencing": 7, "leaseMs": 30_000, "countedAt": "aws", "messages": {}, "bytes": 0 }),
                    "levels" => {
                        json!({ "levels": Vec::from_iter(body["events"].as_array().unwrap().iter().map(level)) })
                    }
                    "messages" => json!({ "results": [{ "id": "any", "new": true }], "path": [], "heldBy": [] }),
                    _ => json!({ "messages": messages, "refused": {} }),
                };
                (StatusCode::OK, answer.to_string())
            };
            let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
            ports.push([listener.local_addr().unwrap().port()]);
            tokio::spawn(axum::serve(listener, axum::Router::new().fallback(answer)).into_future());
        }
        let client = client_of_played([&ports[0], &ports[1], &ports[2]]).with_patience(Patience::once(FENCING_TIMEOUT));
        let fed = crate::connection::agreed::tests::genesis().fed_id();
        let signer = crate::finality::sign::Signer::new(fed, "shop".parse().unwrap(), None);
        (client.queue_with("shop/pay".parse().unwrap(), Ok(signer)).await.unwrap(), log)
    }

    #[tokio::test]
    async fn one_cloud_forges_no_global_quorum_message_for_a_consumer_and_does_not_block_it() {
        let forgeries = [
            ("id", json!("made-up")),
            ("id", json!("foreign")),
            ("payload", json!(9000)),
            ("payloadBase64", json!("OQ==")),
            ("contentType", json!("text/json")),
            ("attributes", json!({ "group": "other" })),
            ("fencing", json!(1_u64 << 62)),
        ];
        futures::future::join_all(forgeries.map(|(field, value)| async move {
            let mut lie = real();
            lie[field] = value;
            let (queue, _) = opened(json!([lie]), json!([real()])).await;
            let received = queue.fetch(1, Duration::ZERO, queue.lease()).await.unwrap();
            assert_eq!((json!(received.messages), received.withheld.len()), (json!([real()]), 1), "{field}");
            assert_ne!(queue.consuming().first().as_str(), "gcp");
        }))
        .await;
    }

    #[tokio::test]
    async fn a_batch_is_verified_by_one_request_and_a_forgery_withholds_only_itself() {
        let (queue, log) = opened(json!(vec![real(); 100]), json!([])).await;
        assert_eq!(queue.receive_for(100, Duration::ZERO, queue.lease()).await.unwrap().len(), 100);
        // The third cloud is asked too if the second is slow.
        assert!((1..=2).contains(&lock(&log).iter().filter(|path| path.ends_with("levels")).count()));
        let mut lie = real();
        lie["payload"] = json!(9000);
        let (queue, _) = opened(json!([lie, real()]), json!([])).await;
        assert_eq!(json!(queue.receive_for(2, Duration::ZERO, queue.lease()).await.unwrap()), json!([real()]));
    }

    #[tokio::test]
    async fn another_cloud_is_asked_when_one_has_nothing_but_not_each_time() {
        let (queue, _) = opened(json!([]), json!([real()])).await;
        assert_eq!(queue.receive_for(1, Duration::ZERO, queue.lease()).await.unwrap().len(), 1);
        let (queue, log) = opened(json!([]), json!([])).await;
        for _ in 0..12 {
            queue.receive_for(1, Duration::ZERO, queue.lease()).await.unwrap();
        }
        assert!((13..=15).contains(&lock(&log).iter().filter(|path| path.ends_with("receive")).count()));
    }

    #[tokio::test]
    async fn a_second_cloud_that_is_cut_off_delivers_nothing() {
        let (queue, _) = opened_with(json!([]), json!([real()]), true).await;
        assert!(queue.receive_for(1, Duration::ZERO, queue.lease()).await.unwrap().is_empty());
    }

    #[tokio::test]
    async fn a_global_quorum_message_is_not_accepted_without_its_quorum() {
        let (queue, _) = opened(json!([]), json!([])).await;
        for (payload, is_final) in [("5", true), ("6", false)] {
            let payload = Some(serde_json::from_str(payload).unwrap());
            let message = NewMessage { id: Some("real".into()), payload, ..NewMessage::default() };
            let accepted = queue.publish_all(&[queue.prepare(&message).unwrap()], Default::default()).await.unwrap();
            assert_eq!(accepted[0].is_ok(), is_final);
        }
    }
}
