//! A link (block) as the register executes and stores it. Before rules 13, it was also the payload of an event.

use super::{LINKS, MAX_CHANGES};
use crate::base::canonical;
use crate::base::content::Content;
use crate::base::ids::{Hash, TenantId};
use crate::base::time::WallMillis;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

pub use crate::finality::replacement::void_votes::block_key as key;
pub use crate::ordering::Results;

/// Identifies a block by its number and content hash. The default value is the parent of the first block.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Place {
    pub number: u64,
    pub link: Hash,
}

impl Default for Place {
    fn default() -> Self {
        Self { number: 0, link: Hash([0; 32]) }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Block {
    /// The ids of the block's changes, in execution order. The list may be empty.
    pub changes: Vec<Hash>,
    /// The block's position in the register, starting at 1. Heights have no gaps, unlike block numbers.
    pub height: u64,
    pub parent: Place,
    /// The hash of the outcomes of all changes up to an earlier block. A cloud that computed another hash stops
    /// executing blocks.
    pub results: Results,
    /// The version of the register rules under which the block is executed.
    pub rules: u32,
    /// The height up to which the cloud that wrote the block knew the register to be sealed.
    pub sealed: u64,
    /// The wall-clock time of the cloud that wrote the block, but never earlier than the parent block's time. Execution
    /// uses it as the current time.
    pub time: WallMillis,
}

impl Block {
    pub fn content(&self, number: u64) -> Content {
        self.encode(number).expect("numbers stay below 2^53")
    }

    /// The block's event, or `None` if canonical JSON cannot hold one of its numbers.
    pub(super) fn encode(&self, number: u64) -> Option<Content> {
        let payload = canonical::canonicalise(&serde_json::to_vec(self).ok()?).ok()?;
        Some(Content::json(TenantId::new(LINKS).expect("a sound name"), key(number), payload))
    }

    /// Parses an event as a block, and returns its number too. Returns `None` if it is malformed or not canonical.
    pub fn read(content: &Content) -> Option<(u64, Self)> {
        let number = content.key.id().parse().ok()?;
        let link: Self = serde_json::from_slice(&content.payload).ok()?;
        let all: BTreeSet<&Hash> = link.changes.iter().collect();
        let sound = all.len() <= MAX_CHANGES && all.len() == link.changes.len();
        (sound && link.rules > 0 && link.parent.number < number && link.encode(number)? == *content)
            .then_some((number, link))
    }
}
