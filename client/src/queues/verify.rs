//! Verifies that messages of a global-quorum queue are FINAL events of that queue, with exactly their content. For a whole batch, one
//! request to another cloud completes a quorum. A message that no other cloud confirms needs its certificate.

use super::{Message, Queue, payload};
use crate::connection::client::{Patience, Route};
use crate::connection::error::{Error, problem};
use crate::connection::one_cloud::{OneCloud, Reply};
use crate::finality::events::{MAX_LEVELS, is_final};
use crate::finality::exports::Proof;
use crate::lock;
use futures::future::join_all;
use futures::stream::{StreamExt, iter};
use std::time::Duration;
use tercet_api::events::LevelsAnswer;
use tercet_api::unverified::Unverified;
use tercet_core::certificate::TrustBundle;
use tercet_core::content::Content;
use tercet_core::events::Level;
use tercet_core::ids::{CloudId, EventKey, Hash};
use tercet_core::queues::message::PLAIN;
use tercet_core::rejection::Code;
use tokio::time::Instant;

/// How long another cloud may lag in seeing an event become FINAL.
const MAX_LAG: Duration = Duration::from_secs(2);
/// How long the cloud that confirmed the last batch has, before the third is asked as well: twice as long as the last batch took, within
/// these bounds. Otherwise clouds that are busy would get every question twice.
const MIN_HEAD_START: Duration = Duration::from_millis(100);
const MAX_HEAD_START: Duration = Duration::from_millis(750);
const CERTIFICATE_TIMEOUT: Duration = Duration::from_secs(10);
const CERTIFICATES_AT_ONCE: usize = 16;
/// The hash of no content. An event in conflict is FINAL for every hash, so its level proves nothing about a content.
const NO_CONTENT: Hash = Hash([0; 32]);

/// The key and the content hash of a message's event.
pub(super) type Event = (EventKey, Hash);

impl Queue {
    /// The event that a delivery claims to be. It covers the queue, the id, the attributes, the content type and the payload.
    pub(super) fn event_of(&self, message: &Message) -> Option<Event> {
        if message.payload.is_some() && message.payload_base64.is_some() {
            return None;
        }
        let mut attributes = message.attributes.clone();
        attributes.entry("type".into()).or_insert_with(|| PLAIN.into());
        let content = Content {
            tenant: self.name().tenant.clone(),
            key: EventKey::new(self.name().source(), message.id.as_str()).ok()?,
            attributes: attributes.into_iter().collect(),
            content_type: message.content_type.clone(),
            payload: payload(message).ok()?,
            supersedes: None,
        };
        content.check().ok()?;
        let hash = content.hash();
        Some((content.key, hash))
    }

    /// Checks `cloud`'s claim that these events are FINAL, and returns one result for each. With `accepts_erased`, an erased event
    /// passes, although its content cannot be compared.
    pub(super) async fn verify(
        &self,
        cloud: &CloudId,
        events: &[Event],
        accepts_erased: bool,
    ) -> Vec<Result<(), Error>> {
        let mut is_confirmed = vec![false; events.len()];
        if !self.1.needs_certificates {
            let parts = Vec::from_iter(events.chunks(MAX_LEVELS / 2).map(|it| self.confirm(cloud, it, accepts_erased)));
            is_confirmed = join_all(parts).await.concat();
        }
        if !is_confirmed.contains(&false) {
            return vec![Ok(()); events.len()];
        }
        let trust = self.0.client.addresses.trust_bundle();
        let mut checks = Vec::new();
        for (event, is_confirmed) in events.iter().zip(is_confirmed) {
            let certified = self.certify(cloud, event, trust.as_ref());
            checks.push(async move { if is_confirmed { Ok(()) } else { Box::pin(certified).await } });
        }
        iter(checks).buffered(CERTIFICATES_AT_ONCE).collect().await
    }

    /// For each event, whether `cloud` and the other clouds that see it as FINAL form a quorum.
    async fn confirm(&self, cloud: &CloudId, events: &[Event], accepts_erased: bool) -> Vec<bool> {
        let client = &self.0.client;
        let witness = lock(&self.1.witness).clone().filter(|witness| witness != cloud);
        let witness = witness.as_ref().or(client.clouds().iter().map(|it| &it.name).find(|it| *it != cloud));
        let head_start = (2 * *lock(&self.1.confirmed_in)).clamp(MIN_HEAD_START, MAX_HEAD_START);
        let begun = Instant::now();
        let read = |other: OneCloud| async move {
            if other.first() == cloud {
                return Ok(Unverified::new(cloud, vec![Some(true); events.len()]));
            }
            if Some(other.first()) != witness {
                tokio::time::sleep(head_start).await;
            }
            self.are_final(&other, events, accepts_erased).await
        };
        let decided = |all: &Vec<Option<bool>>| all.iter().copied().collect::<Option<Vec<bool>>>();
        let replies = match client.poll_clouds(Patience::through_outages(Some(MAX_LAG)), read, decided).await {
            Ok(Ok((agreed, last))) => {
                *lock(&self.1.witness) = Some(last.cloud().clone());
                *lock(&self.1.confirmed_in) = begun.elapsed();
                return agreed.into_inner();
            }
            Ok(Err(_)) => Vec::new(),
            Err(undecided) => undecided.0,
        };
        let answers = Vec::from_iter(replies.into_iter().filter_map(|(_, reply)| reply?.ok()));
        let about = |at| answers.iter().map(move |answer| answer.as_ref().map(|all| all.get(at) == Some(&Some(true))));
        (0..events.len()).map(|at: usize| client.agreed_among(about(at)).is_some_and(|it| *it)).collect()
    }

    /// For each event, whether it is FINAL at this cloud with this content; `None` if it may still become so.
    async fn are_final(&self, cloud: &OneCloud, events: &[Event], accepts_erased: bool) -> Reply<Vec<Option<bool>>> {
        let asked = Vec::from_iter(events.iter().flat_map(|(key, hash)| [(key, hash), (key, &NO_CONTENT)]));
        let answer = cloud.levels_with_erased(&self.name().tenant, &asked, cloud.client().patience()).await?;
        Ok(answer.map(|answer: LevelsAnswer| {
            let verdict = |(at, levels): (usize, &[Option<Level>])| match *levels {
                _ if answer.erased.binary_search(&(2 * at)).is_ok() => Some(accepts_erased),
                [Some(level), Some(other)] if level != Level::Pending => Some(is_final(level) && !is_final(other)),
                _ => None,
            };
            answer.known.levels.chunks(2).enumerate().map(verdict).collect()
        }))
    }

    async fn certify(&self, cloud: &CloudId, (key, hash): &Event, trust: Option<&TrustBundle>) -> Result<(), Error> {
        let unproven = |why: String| {
            let detail = format!("cloud {cloud} reports a quorum for the message, but it is not proven: {why}");
            Error::Refused(problem(Code::OutcomeUnknown, detail))
        };
        let trust = trust.ok_or_else(|| unproven("the context has no trust bundle".into()))?;
        let client = self.0.client.with_patience(Patience::once(CERTIFICATE_TIMEOUT));
        let proof =
            client.proof(&Route::Prefer(cloud.clone()), trust, Proof::Certificate(&self.name().tenant, key)).await;
        let event = proof.map_err(|error| unproven(error.to_string()))?.event.expect("a certificate proves an event");
        // A delivery does not show what its event supersedes.
        let is_same = event.content_hash == *hash || Content { supersedes: None, ..event.content }.hash() == *hash;
        if is_same { Ok(()) } else { Err(forged(cloud, "the clouds confirmed another message with this id")) }
    }
}

pub(super) fn forged(cloud: &CloudId, why: &str) -> Error {
    Error::Refused(problem(Code::BadSignature, format!("the answer of cloud {cloud} does not verify: {why}")))
}
