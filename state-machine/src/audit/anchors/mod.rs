//! Anchors: proofs from outside the cluster that a snapshot's digest existed at some time.
//!
//! A [`Receipt`] is a register object with a proof that two clouds have verified. Until then, the progress is an
//! [`Attempt`], which only the anchoring cloud stores. This module parses no proofs and contacts no services;
//! `tercet-anchor` does both.

mod attempt;
mod receipt;
mod schedule;

pub(crate) use attempt::apply;
pub use attempt::{Attempt, Block, Stage};
#[doc(hidden)]
pub use attempt::{Command, MAX_OPEN, Observation, Step, attempt, open_attempts};
pub use receipt::Receipt;
#[doc(hidden)]
pub use receipt::{RECEIPT, covering, first_receipt, latest_receipt, receipts_of};
#[doc(hidden)]
pub use schedule::Schedule;

use crate::base::ids::TenantId;
use serde::{Deserialize, Serialize};

/// The maximum size in bytes of an anchor's proof, and of a transaction that a cloud stores for broadcast.
#[doc(hidden)]
pub const MAX_PROOF_BYTES: usize = 32 << 10;

/// A way to anchor a digest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Method {
    /// A signed token from a timestamp authority.
    Rfc3161,
    /// A proof from OpenTimestamps calendars, which ends in a Bitcoin block.
    OpenTimestamps,
    /// A Bitcoin transaction that holds the digest.
    Bitcoin,
    /// An Ethereum transaction that holds the digest.
    Ethereum,
}

impl Method {
    /// Every anchoring method.
    pub const ALL: [Self; 4] = [Self::Rfc3161, Self::OpenTimestamps, Self::Bitcoin, Self::Ethereum];

    /// The anchoring method's name, as it appears in the names of receipt objects.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Rfc3161 => "rfc3161",
            Self::OpenTimestamps => "opentimestamps",
            Self::Bitcoin => "bitcoin",
            Self::Ethereum => "ethereum",
        }
    }

    /// Whether each anchor pays a transaction fee.
    pub fn costs_money(self) -> bool {
        matches!(self, Self::Bitcoin | Self::Ethereum)
    }
}

format_as_str!(Display for Method, write_str);

impl std::str::FromStr for Method {
    type Err = String;

    /// Parses the name of an anchoring method, ignoring case.
    fn from_str(name: &str) -> Result<Self, String> {
        let found = Self::ALL.into_iter().find(|method| method.as_str().eq_ignore_ascii_case(name));
        found.ok_or_else(|| format!("{name:?} is not an anchor; use rfc3161, opentimestamps, bitcoin or ethereum"))
    }
}

/// Anchors emit no facts of their own. Attempts are not reported to watchers, and a receipt is reported like any
/// object.
#[doc(hidden)]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Fact {}

impl Fact {
    pub fn tenant(&self) -> Option<&TenantId> {
        match *self {}
    }
}
