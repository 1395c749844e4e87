//! Derives the keys, the requests and the Byzantine provider from the seed. It uses no clock and no other randomness.

use crate::PROVIDERS;
use crate::provider::{Provider, PublicKey, THRESHOLDS};
use crate::relay::Notice;
use hmac::{Hmac, KeyInit, Mac};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

/// The most requests of one drill.
pub const MAX_REQUESTS: u64 = 100_000_000;
/// The prefix that precedes a request's index in its verification context.
const CONTEXT_PREFIX: &str = "request-";

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Plan {
    /// The number of requests, at least one. They are numbered from 0.
    pub requests: u64,
    /// The first request that goes to region B; `requests` if none does.
    pub failover_at: u64,
    pub seed: u64,
    pub quorum: usize,
}

/// Which provider flips its answers, and from which request on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Liar {
    pub provider: usize,
    pub from: u64,
}

impl Plan {
    /// Picks the Byzantine provider. It starts lying in the middle half of the run, so the report shows a period before
    /// and after.
    pub fn liar(&self) -> Liar {
        Liar {
            provider: 1 + below(derive(self.seed, "liar"), PROVIDERS as u64) as usize,
            from: self.requests / 4 + below(derive(self.seed, "turn"), self.requests.div_ceil(2)),
        }
    }

    /// Returns a request's payload, and the notice that a front must derive from it.
    pub fn request(&self, index: u64) -> (String, Notice) {
        let drawn = derive(self.seed, &format!("request {index}"));
        let payload = hex::encode(drawn);
        let notice = Notice {
            request_repr: Sha256::digest(&payload).into(),
            verification_context: format!("{CONTEXT_PREFIX}{index}"),
            domain: THRESHOLDS[below(drawn, THRESHOLDS.len() as u64) as usize].0.to_owned(),
        };
        (payload, notice)
    }
}

pub fn public_keys(seed: u64) -> [PublicKey; PROVIDERS] {
    std::array::from_fn(|at| Provider::new(seed, at + 1, None).public_key())
}

pub(crate) fn request_index(notice: &Notice) -> Option<u64> {
    notice.verification_context.strip_prefix(CONTEXT_PREFIX)?.parse().ok()
}

pub(crate) fn derive(seed: u64, purpose: &str) -> [u8; 32] {
    mac(&seed.to_be_bytes(), purpose.as_bytes())
}

pub(crate) fn mac(key: &[u8], message: &[u8]) -> [u8; 32] {
    let mut mac = Hmac::<Sha256>::new_from_slice(key).expect("HMAC takes a key of any length");
    mac.update(message);
    mac.finalize().into_bytes().into()
}

pub(crate) fn below(drawn: [u8; 32], bound: u64) -> u64 {
    u64::from_be_bytes(std::array::from_fn(|at| drawn[at])) % bound
}
