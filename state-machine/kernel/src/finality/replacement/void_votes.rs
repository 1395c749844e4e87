//! Lets a successor vote on the number of a legacy block that its predecessor voted on ahead of time (PROTOCOL.md
//! section 24). Those numbers were predictable, so a predecessor could otherwise keep its successor out of the
//! register. No cloud casts such a vote from rules 13 on, but the logs still hold them.
//!
//! A tag does not show whether it names a block. Such a vote therefore states the block's number in place of an
//! envelope, so that the vote alone proves that it contradicts nothing. A certificate takes its envelope from the other
//! vote.

use crate::base::ids::{EventKey, Hash, TenantId};
use crate::base::learnt::learnt;
use crate::base::records::{Fatal, Records};
use crate::base::rules::FINAL_SEALS_SINCE;
use crate::base::transparency::Vote;
use crate::finality::ledger::Ledger;

/// The reserved tenant whose events carry blocks and proposals.
pub const LINKS: &str = "system-links";
/// The source of the events that carry blocks.
pub const REGISTER: &str = "/register";

/// The event key of the block with this number.
pub fn block_key(number: u64) -> EventKey {
    EventKey::new(REGISTER, number.to_string()).expect("digits are an id")
}

/// The number of the block with this key, or `None` for any other event.
pub(crate) fn block_number(tenant: &TenantId, key: &EventKey) -> Option<u64> {
    (tenant.as_str() == LINKS && key.source() == REGISTER).then(|| key.id().parse().ok())?
}

/// The envelope field of a vote that states this block number: zeros, and then the number.
pub(crate) fn envelope(number: u64) -> Hash {
    let mut bytes = [0; 32];
    bytes[24..].copy_from_slice(&number.to_be_bytes());
    Hash(bytes)
}

impl Ledger {
    /// Whether a vote states a block number, and has that block's tag.
    pub(crate) fn states_block_number(&self, vote: &Vote) -> bool {
        let number = u64::from_be_bytes(*vote.envelope.0.last_chunk().expect("8 of 32 bytes"));
        vote.envelope == envelope(number)
            && TenantId::new(LINKS).is_ok_and(|links| self.tag(&links, &block_key(number)) == Some(vote.tag))
    }

    /// Whether a successor's vote may differ from its predecessor's.
    pub(crate) fn may_differ_from_predecessor(&self, records: &dyn Records, vote: &Vote) -> Result<bool, Fatal> {
        Ok(self.states_block_number(vote) && learnt(records)? >= FINAL_SEALS_SINCE)
    }
}
