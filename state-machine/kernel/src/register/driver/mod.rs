//! Runs [`crate::ordering`] on the register's tables, and tells the node what to sign, send and fetch.
//!
//! | file | job |
//! |---|---|
//! | `step.rs` | Gives the protocol a command's input, the era and the time |
//! | `chain.rs` | Is the protocol's view of the register |
//! | `blocks.rs` | Stores blocks, and knows which descend from which |
//! | `items.rs` | Says which changes and proposals a block may list |
//! | `votes.rs` | Counts and proves the votes for a proposal |
//! | `fetch.rs` | Gets missing blocks and bodies from a peer |
//! | `reports.rs` | Admits a peer's statements, and chooses this cloud's |

mod blocks;
mod chain;
mod fetch;
mod items;
mod reports;
mod step;
pub(super) mod votes;

pub(super) use blocks::seal_at;
pub use blocks::{AnyBlock, ancestors};
pub use fetch::{MAX_SENT_BLOCKS, Wants};
pub use reports::{Admission, Message};
pub use votes::{MAX_PROVEN_VOTES, ProvenVote, VerifiedVote, prove_votes};

use super::apply::Register;
use crate::base::genesis::{CLOUDS, CloudSet};
use crate::base::ids::Hash;
use crate::base::records::{Fatal, Records};
use crate::base::table::{Prefix, Record, Table};
use crate::finality::events::PackedBody;
use crate::finality::ledger::Ledger;
use crate::ordering::{BlockId, Era, Orderer, Report, Signed};
use fetch::Fetch;
use reports::SignedRanks;
use serde::{Deserialize, Serialize};
use step::Circumstances;

const DRIVER: Table<Driver> = Table::new(Prefix::Ordering);

/// A cloud that lacks more blocks than this is far behind.
const FAR_BEHIND_BLOCKS: u64 = 1_024;

/// What the Raft leader gives the protocol.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Input {
    /// The leader's view of its connections has changed.
    Links(Links),
    /// This cloud's nodes have signed some of [`Register::statements_to_sign`].
    Signed(Vec<Signed>),
    /// A peer's report, which has passed [`Admission::admit`].
    Report { peer: usize, report: Report },
    /// A peer's answer to [`Wants::block`]. Every replica checks the hashes.
    Blocks { peer: usize, blocks: Vec<AnyBlock> },
    /// Bodies among [`Wants::listed`], whose form and signatures the leader has checked.
    Listed(Vec<PackedBody>),
    /// [`Wants::items`], with the votes for proposals that the peer has proven.
    Items { ids: Vec<Hash>, votes: Vec<VerifiedVote> },
}

/// The Raft leader's view of the other clouds. Only timers depend on it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Links {
    /// The round trip to the nearer peer, including Raft commits.
    pub round_trip_ms: u64,
    /// The peers that are disconnected or silent.
    pub suspects: CloudSet,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Driver {
    /// It is `None` while the register is unused.
    pub(super) orderer: Option<Orderer>,
    steps: u64,
    links: Links,
    circumstances: Circumstances,
    signed: SignedRanks,
    /// By peer.
    fetches: [Fetch; CLOUDS],
    /// The greatest height among the certified blocks that the cloud holds or fetches.
    certified_height: u64,
    /// The era in which the cloud last recovered, until it has executed a block of that or a later one.
    recovered_in: Option<Era>,
}

impl Record for Driver {}

impl Driver {
    pub fn load(records: &dyn Records) -> Result<Self, Fatal> {
        Ok(DRIVER.get(records, &[])?.unwrap_or_default())
    }
}

impl Register {
    /// The number of steps that the protocol has taken. What the node is to sign, send or fetch changes only with it.
    pub fn steps(&self) -> u64 {
        self.driver.steps
    }

    /// The view of the other clouds that the protocol has, unless the register is unused.
    pub fn links(&self) -> Option<Links> {
        self.driver.orderer.as_ref().map(|_| self.driver.links)
    }

    pub(super) fn is_fetching(&self) -> bool {
        self.driver.fetches.iter().any(|fetch| fetch.target().is_some())
    }

    /// The id of the last executed block.
    pub fn executed_id(&self, records: &dyn Records) -> Result<BlockId, Fatal> {
        blocks::id_at(records, self.head().place)
    }

    /// Whether so many blocks remain to be executed that this cloud's objects may be of any age.
    pub fn is_far_behind(&self) -> bool {
        let was_far_behind = self.replay.pages > 0 || self.head().place.number < self.replay.window_start;
        was_far_behind || self.driver.certified_height > self.head().results.height + FAR_BEHIND_BLOCKS
    }

    /// Whether this cloud has executed no block yet, or may not have executed the highest.
    pub fn may_be_behind(&self) -> bool {
        self.recent.is_empty() || self.is_behind()
    }

    pub(super) fn is_behind(&self) -> bool {
        self.driver.recovered_in.is_some() || self.driver.certified_height > self.head().results.height
    }

    /// A height that some correct cloud has executed. A block is certified only after one has executed its parent.
    pub fn agreed_height(&self) -> u64 {
        self.head().results.height.max(self.driver.certified_height.saturating_sub(1))
    }

    /// Whether this cloud may have executed more blocks before it was renewed than it has now (ordering.md, "Reads of
    /// values").
    pub fn may_have_forgotten(&self, ledger: &Ledger) -> bool {
        let era = era(ledger);
        let known_epoch = self.driver.orderer.as_ref().map_or(0, |orderer| orderer.term().era.epochs[me(ledger)]);
        !ledger.may_vote() || era.epochs[me(ledger)] != known_epoch || self.driver.recovered_in.is_some()
    }
}

/// The era that a cloud's root updates and epochs give. A successor's number counts from its root update on.
fn era(ledger: &Ledger) -> Era {
    let mut era = Era { root_serial: ledger.roots.updates().len() as u32, ..Era::default() };
    for (number, cloud) in era.epochs.iter_mut().zip(ledger.genesis.clouds()) {
        let current = ledger.memory.current.get(cloud).filter(|epoch| !ledger.is_retired(epoch));
        let opening = current.and_then(|epoch| ledger.opening_of(epoch));
        *number = opening.map_or(0, |opening| opening.number).max(ledger.roots.first_epoch(cloud));
    }
    era
}

/// This cloud's index in the genesis.
fn me(ledger: &Ledger) -> usize {
    ledger.genesis.position(&ledger.me).unwrap_or(0)
}
