//! Blocks, and the eras, terms and ranks that order them.

use crate::base::genesis::CLOUDS;
use crate::base::ids::Hash;
use crate::base::time::WallMillis;
use crate::base::wire::{Writer, domain};
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;

/// Says whose keys count. Renewals and root updates only raise its numbers, so all clouds meet in one era.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Era {
    /// The serial of the latest root update, or 0.
    pub root_serial: u32,
    /// Each cloud's latest epoch number, in the order of the genesis.
    pub epochs: [u32; CLOUDS],
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Term {
    pub era: Era,
    /// Starts at 0 in each era.
    pub number: u64,
}

/// A block's position among all blocks, also those of other branches.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Rank {
    /// A block that the clouds ordered as an event, with its number. It ranks below every block of a term.
    Legacy {
        number: u64,
    },
    Term {
        term: Term,
        height: u64,
    },
}

impl Rank {
    /// The height that the rank states. That of a legacy block states none.
    pub fn stated_height(self) -> u64 {
        match self {
            Self::Legacy { .. } => 0,
            Self::Term { height, .. } => height,
        }
    }
}

/// Names a block. The default value is the parent of a cluster's first block.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct BlockId {
    pub rank: Rank,
    pub hash: Hash,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Block {
    pub term: Term,
    pub parent: BlockId,
    /// The version of the register rules under which the block is executed.
    pub rules: u32,
    pub header: Header,
    /// The ids of changes and proposals, in execution order.
    pub items: Vec<Hash>,
}

/// The fields that a block continues from its parent. Legacy blocks have them too.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Header {
    /// The block's position in its chain, starting at 1.
    pub height: u64,
    /// The current time for the block's execution.
    pub time: WallMillis,
    pub results: Results,
    /// The height up to which the leader knew the chain to be sealed.
    pub sealed: u64,
}

/// A running hash of the outcomes of all changes up to a height (PROTOCOL.md section 18).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Results {
    pub hash: Hash,
    pub height: u64,
}

impl Era {
    /// Whether a cloud in this era knows every renewal and root update of the other era.
    pub fn includes(&self, other: &Self) -> bool {
        // A root update can make an epoch invalid that another cloud has known, so it overrides the earlier numbers.
        let knows_epochs = self.epochs.iter().zip(other.epochs).all(|(own, other)| *own >= other);
        self.root_serial > other.root_serial || (self.root_serial == other.root_serial && knows_epochs)
    }
}

impl Term {
    /// The leader's index in the genesis.
    pub fn leader(&self) -> usize {
        (self.number % CLOUDS as u64) as usize
    }

    /// A faulty cloud can name the last number, but cannot make a correct cloud reach it.
    #[must_use]
    pub fn next(self) -> Self {
        Self { era: self.era, number: self.number.saturating_add(1) }
    }
}

impl BlockId {
    /// The block's term, unless it is a legacy block.
    pub fn term(&self) -> Option<Term> {
        match self.rank {
            Rank::Legacy { .. } => None,
            Rank::Term { term, .. } => Some(term),
        }
    }

    /// The order in which clouds prefer blocks in force: the higher rank, and then the smaller hash.
    pub fn outranks(&self, other: &Self) -> bool {
        if mutant!(OrderingNoTieBreak) {
            return self.rank > other.rank;
        }
        (self.rank, Reverse(self.hash)) > (other.rank, Reverse(other.hash))
    }
}

impl Block {
    pub fn rank(&self) -> Rank {
        Rank::Term { term: self.term, height: self.header.height }
    }

    pub fn id(&self) -> BlockId {
        BlockId { rank: self.rank(), hash: self.write(Writer::new(domain::BLOCK)).hash() }
    }
}

impl Default for BlockId {
    fn default() -> Self {
        Self { rank: Rank::Legacy { number: 0 }, hash: Hash([0; 32]) }
    }
}

impl Default for Results {
    fn default() -> Self {
        Self { hash: Hash([0; 32]), height: 0 }
    }
}
