//! Recognizes a resubmitted CloudEvent whose `time` is spelled differently, as when another library writes `.000Z` or `+01:00` for `Z`.
//! Clouds vote on the exact bytes, so the first spelling is kept, and a later one is treated as a duplicate of it.

use crate::Context;
use crate::error::Problem;
use tercet_core::content::Content;
use tercet_core::events::Receipt;
use tercet_core::ids::{EventKey, Hash, TenantId};
use tercet_core::rejection::Rejection;

/// The parts of a submitted content that are needed to recognize a resubmission with another spelling of `time`.
pub struct Spelled {
    tenant: TenantId,
    key: EventKey,
    /// The content's hash with `time` normalized, or `None` if the event has no `time`.
    settled: Option<Hash>,
}

impl Spelled {
    /// `hash` is the hash of the content as it was submitted.
    pub fn new(content: &Content, hash: Hash) -> Self {
        let has_time = content.attributes.iter().any(|(name, _)| name == "time");
        let settled = has_time.then(|| content.settled().map_or(hash, |settled| settled.hash()));
        Self { tenant: content.tenant.clone(), key: content.key.clone(), settled }
    }

    pub fn key(&self) -> &EventKey {
        &self.key
    }

    /// Returns the submission's result. An `IdReuse` rejection becomes a duplicate's receipt if the stored event
    /// differs only in the spelling of `time`.
    pub fn answer(&self, context: &Context, answer: Result<Receipt, Rejection>) -> Result<Receipt, Problem> {
        let (refusal, settled) = match (answer, self.settled) {
            (Err(refusal @ Rejection::IdReuse { .. }), Some(settled)) => (refusal, settled),
            (answer, _) => return answer.map_err(Problem::of_submission),
        };
        let known = context.api.replica.read(|view| {
            let Some(event) = view.state.event(view.records, &self.tenant, &self.key)? else { return Ok(None) };
            let Some(body) = event.bodies.iter().find(|body| body.content.settled_hash() == settled) else {
                return Ok(None);
            };
            let (tag, content_hash) = (event.record.tag, body.content.hash());
            let level = view.state.level_of(view.records, &tag, Some(&content_hash))?.unwrap_or(event.record.level);
            let (hash, origin_cloud) = (body.envelope.hash(&content_hash), body.envelope.origin_cloud.clone());
            Ok(Some(Receipt { tag, content_hash, new: false, origin_cloud, hash, level }))
        })?;
        // A lagging node does not have the stored event yet, so the rejection stands. A retry will find the event.
        known.ok_or_else(|| refusal.into())
    }
}
