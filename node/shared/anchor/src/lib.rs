//! Anchors the audit snapshots of Tercet in public places, and verifies the proofs.
//!
//! [`Config`] reads `anchors.toml`. Each [`Anchor`] in it works in two steps, so that the caller can store the result of the first before
//! any money is spent: [`Anchor::prepare`] has a transaction signed, and [`Anchor::advance`] broadcasts and follows it. This crate holds
//! no chain keys and no state, and has no default endpoints. [`verify`] checks a proof without the network.
//!
//! Only [`verify`], with [`Authorities`] and [`Claim`], is meant for users. The other items serve Tercet's own programs.

mod bitcoin;
mod calendars;
mod config;
mod der;
mod ethereum;
mod ots;
mod rfc3161;
mod signature;
mod x509;

pub use config::{Config, FILE};
pub use rfc3161::Authorities;

use serde::Serialize;
use tercet_core::audit::anchors::{MAX_PROOF_BYTES, Method, Observation, Schedule};
use tercet_core::ids::Hash;
use tercet_core::time::WallMillis;

/// How far an authority's clock may be from the node's.
const MAX_CLOCK_MINUTES: u64 = 60;
/// Ends the message about a transaction that another one has displaced.
const START_AGAIN: &str = "to send a new one, run `tercet audit snapshot` and then `tercet audit anchor`";

/// One table of `anchors.toml`. Its errors never contain a URL or a credential.
#[non_exhaustive]
pub struct Anchor {
    pub method: Method,
    pub schedule: Schedule,
    service: Service,
}

enum Service {
    Rfc3161(rfc3161::Authority),
    OpenTimestamps(calendars::Calendars),
    Bitcoin(bitcoin::Wallet),
    Ethereum(ethereum::Ethereum),
}

impl Anchor {
    /// False if it is configured only to verify the proofs of other clouds.
    pub fn sends(&self) -> bool {
        match &self.service {
            Service::Rfc3161(authority) => authority.endpoint.is_some(),
            Service::OpenTimestamps(calendars) => !calendars.endpoints.is_empty(),
            Service::Bitcoin(wallet) => wallet.max_fee_sat.is_some(),
            Service::Ethereum(ethereum) => ethereum.sender.is_some(),
        }
    }

    /// Returns the bytes to store before [`advance`](Self::advance): a signed transaction, a token, or the calendars' promises. It spends
    /// nothing, so a result that was lost can be prepared again. `nonce` is random.
    pub async fn prepare(&self, digest: &Hash, nonce: u64) -> Result<Vec<u8>, String> {
        bounded(match &self.service {
            Service::Rfc3161(authority) => authority.stamp(digest, nonce).await?,
            Service::OpenTimestamps(calendars) => calendars.submit(digest).await?,
            Service::Bitcoin(wallet) => wallet.sign(digest).await?,
            Service::Ethereum(ethereum) => ethereum.sign(digest).await?,
        })
    }

    /// Refuses a token that was just prepared and states a time far from `now`, because a receipt can never be corrected. The other
    /// methods take their time from a block.
    pub fn check_clock(&self, digest: &Hash, prepared: &[u8], now: WallMillis) -> Result<(), String> {
        let Service::Rfc3161(authority) = &self.service else { return Ok(()) };
        let time = rfc3161::verify(prepared, digest, &authority.trusted)?.time;
        if time.0.abs_diff(now.0) <= MAX_CLOCK_MINUTES * 60_000 {
            return Ok(());
        }
        // The message holds no time, because every change of it is committed through Raft.
        let side = if time.0 > now.0 { "ahead of" } else { "behind" };
        Err(format!(
            "the time-stamping authority's clock is more than {MAX_CLOCK_MINUTES} minutes {side} this node's; check both"
        ))
    }

    /// Finds out how far the prepared bytes have come, and broadcasts them if they are in no block. It can be repeated at no cost.
    pub async fn advance(&self, digest: &Hash, prepared: &[u8]) -> Observation {
        let observed = match &self.service {
            Service::Rfc3161(_) => (self.check(digest, prepared).await).map(|time| Observation::Confirmed {
                block: None,
                proof: prepared.to_vec(),
                time,
            }),
            Service::OpenTimestamps(calendars) => calendars.upgrade(digest, prepared).await,
            Service::Bitcoin(wallet) => wallet.follow(digest, prepared).await,
            Service::Ethereum(ethereum) => ethereum.follow(prepared).await,
        };
        observed.unwrap_or_else(Observation::Failed)
    }

    /// Verifies a proof against this cloud's own trusted authorities or its own node. Returns the time that it proves.
    pub async fn check(&self, digest: &Hash, proof: &[u8]) -> Result<WallMillis, String> {
        match &self.service {
            Service::Rfc3161(authority) => Ok(rfc3161::verify(proof, digest, &authority.trusted)?.time),
            Service::OpenTimestamps(calendars) => {
                calendars.node.check(&ots::Path::of_file(proof, digest)?, digest).await
            }
            Service::Bitcoin(wallet) => wallet.node.check(&bitcoin::op_return(proof, digest)?.0, digest).await,
            Service::Ethereum(ethereum) => ethereum.check(digest, proof).await,
        }
    }
}

/// What a proof shows offline.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Claim {
    pub says: String,
    /// What the auditor must still compare with a source of their own. Until then, the claim proves nothing.
    pub unchecked: Option<String>,
    /// The time at which the digest existed, if nothing is unchecked.
    pub time: Option<WallMillis>,
}

/// Verifies a proof of `digest` as far as that is possible offline.
pub fn verify(method: &str, digest: &Hash, proof: &[u8], authorities: &Authorities) -> Result<Claim, String> {
    let in_block = |says: &str, path: &ots::Path| {
        let (height, root) = path.block(digest)?;
        let unchecked = format!("that Bitcoin block {height} has the Merkle root {}", bitcoin::reversed(root));
        Ok(Claim { says: format!("{says} in Bitcoin block {height}"), unchecked: Some(unchecked), time: None })
    };
    match method.parse()? {
        Method::Rfc3161 => {
            let token = rfc3161::verify(proof, digest, authorities)?;
            if let Some(defect) = token.defect {
                let unchecked = Some("that the snapshot existed at the time that this receipt states".into());
                return Ok(Claim { says: format!("DOES NOT VERIFY, because {defect}"), unchecked, time: None });
            }
            let unchecked =
                format!("that you trust the signer, whose certificate has the SHA-256 hash {}", token.signer);
            let says = format!("time-stamped at {}", token.time.to_rfc3339());
            let unchecked = authorities.is_empty().then_some(unchecked);
            Ok(Claim { says, time: unchecked.is_none().then_some(token.time), unchecked })
        }
        Method::OpenTimestamps => in_block("committed", &ots::Path::of_file(proof, digest)?),
        Method::Bitcoin => {
            let (path, id) = bitcoin::op_return(proof, digest)?;
            in_block(&format!("transaction {id}"), &path)
        }
        Method::Ethereum => {
            let (block, transaction) = ethereum::read_proof(proof, digest)?;
            let ethereum::Transaction { hash, chain_id, .. } = transaction;
            let says = format!("transaction 0x{hash} in block {} of Ethereum chain {chain_id}", block.height);
            Ok(Claim {
                says,
                unchecked: Some(format!("that this transaction is in the finalized block 0x{}", block.hash)),
                time: None,
            })
        }
    }
}

/// The suffix of a file with this method's proof, if stock tools read it: `openssl ts -verify` or `ots verify`.
pub fn stock_file_suffix(method: &str) -> Option<&'static str> {
    match method.parse().ok()? {
        Method::Rfc3161 => Some("tsr"),
        Method::OpenTimestamps => Some("ots"),
        Method::Bitcoin => Some("bitcoin.ots"),
        Method::Ethereum => None,
    }
}

/// The id of a prepared transaction, as block explorers show it.
pub fn transaction_id(method: Method, prepared: &[u8]) -> Option<String> {
    match method {
        Method::Bitcoin => Some(bitcoin::Transaction::parse(prepared)?.id().to_string()),
        Method::Ethereum => Some(format!("0x{}", ethereum::Transaction::parse(prepared)?.hash)),
        Method::Rfc3161 | Method::OpenTimestamps => None,
    }
}

fn bounded(bytes: Vec<u8>) -> Result<Vec<u8>, String> {
    match bytes.len() {
        ..=MAX_PROOF_BYTES => Ok(bytes),
        size => Err(format!("the proof has {size} bytes; the limit is {MAX_PROOF_BYTES}")),
    }
}

/// Removes and returns the first `count` bytes.
fn take<'a>(bytes: &mut &'a [u8], count: usize) -> Option<&'a [u8]> {
    bytes.split_off(..count)
}

/// A big-endian number that fits.
fn number(bytes: &[u8]) -> Option<u128> {
    bytes.iter().try_fold(0_u128, |sum, &byte| Some(sum.checked_mul(256)? + u128::from(byte)))
}
