//! Read-only queries for the status, and for the alerts about a register that makes no progress or whose time is ahead.
//! No decision depends on them.

use super::Register;
use crate::base::ids::Hash;
use crate::base::records::{Fatal, Records};
use crate::base::time::{Millis, WallMillis};
use crate::finality::ledger::Ledger;
use crate::ordering::{MAX_SKEW_MS, Orderer, Stage, Term};
use serde::{Deserialize, Serialize};
use std::fmt;

/// How far the register's time may be ahead of a clock before it counts as wrong. One cloud can advance it by five
/// minutes.
pub const MAX_TIME_AHEAD_MS: u64 = 3_600_000;

/// How far the register has come in one cloud.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    /// The number of executed blocks.
    pub height: u64,
    /// The hash of the last one, which tells the branches of a fork apart.
    pub hash: Hash,
    pub term: Term,
    /// Whether the cloud knows of a later block, or recovers and cannot tell yet.
    pub is_behind: bool,
}

/// Why a cloud has not executed its next block.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Wait {
    Recovery,
    Signatures,
    Blocks,
    Secrets,
    Offer,
    Clock,
    Check,
    Accepts,
}

impl fmt::Display for Wait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Recovery => "this cloud has lost its state, and needs the latest blocks of both other clouds",
            Self::Signatures => "this cloud has not signed its part",
            Self::Blocks => "this cloud is fetching earlier blocks",
            Self::Secrets => "a secret that the change names has not reached this cloud, or its key no longer counts",
            Self::Offer => "the leader has offered no block",
            Self::Clock => "the leader's block is dated more than five minutes from this cloud's clock",
            Self::Check => "this cloud lacks a part of the leader's block, or finds it invalid",
            Self::Accepts => "no quorum has accepted the leader's block",
        })
    }
}

impl Register {
    /// This cloud's term, unless the register is unused.
    pub fn term(&self) -> Option<Term> {
        self.driver.orderer.as_ref().map(Orderer::term)
    }

    pub fn position(&self) -> Position {
        let head = self.head();
        Position {
            height: head.results.height,
            hash: head.place.link,
            term: self.term().unwrap_or_default(),
            is_behind: self.is_behind(),
        }
    }

    /// The time at which the oldest waiting change or proposal arrived.
    pub fn waiting_since(&self) -> Option<Millis> {
        self.waiting.values().map(|waiting| waiting.since).min()
    }

    /// Why a change that waits now is not executed yet. `now` is the node's wall clock.
    pub fn wait(&self, ledger: &Ledger, records: &dyn Records, now: WallMillis) -> Result<Wait, Fatal> {
        let Some(orderer) = &self.driver.orderer else { return Ok(Wait::Offer) };
        let time = self.last_link(records)?.map(|link| link.time);

        Ok(match orderer.stage(self.executed_id(records)?) {
            Stage::Signing => Wait::Signatures,
            _ if self.is_fetching() => Wait::Blocks,
            Stage::Recovering => Wait::Recovery,
            Stage::Offering if !self.waiting.is_empty() && self.oldest_item(ledger, records)?.is_none() => {
                Wait::Secrets
            }
            Stage::Offering => Wait::Offer,
            Stage::Checking(offer) => {
                let is_far = offer.header.time.0.abs_diff(now.0) > MAX_SKEW_MS;
                let may_repeat = Some(offer.header.time) == time && offer.header.time > now;
                if is_far && !may_repeat && !offer.items.is_empty() { Wait::Clock } else { Wait::Check }
            }
            Stage::Accepting => Wait::Accepts,
        })
    }

    /// The register's time, if it is more than [`MAX_TIME_AHEAD_MS`] after `now`. No later block can have an earlier
    /// one.
    pub fn time_ahead(&self, records: &dyn Records, now: WallMillis) -> Result<Option<WallMillis>, Fatal> {
        let time = self.last_link(records)?.map(|link| link.time);
        Ok(time.filter(|time| time.0.saturating_sub(now.0) > MAX_TIME_AHEAD_MS))
    }
}
