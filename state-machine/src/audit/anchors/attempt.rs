//! This cloud's attempts to anchor snapshots. A leader commits a signed transaction here before it broadcasts it, and the first one
//! for a snapshot stays. Every retry and every later leader sends those bytes again, so the cloud pays at most once.

use super::{Fact, MAX_PROOF_BYTES, Method, Receipt, first_receipt};
use crate::audit::snapshot;
use crate::base::ids::Hash;
use crate::base::records::{Broken, Records};
use crate::base::rejection::{Answer, Code, Rejection};
use crate::base::table::{Record, Table};
use crate::base::time::WallMillis;
use crate::domains::scope::Scope;
use serde::{Deserialize, Serialize};

/// The most attempts of one method that are followed: the latest ones. A receipt for any of them covers the earlier ones.
pub const MAX_OPEN: usize = 16;

/// By method and snapshot, the latest first.
const ATTEMPTS: Table<Attempt> = Table::new(b'A');

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Attempt {
    pub method: Method,
    pub snapshot: u64,
    pub digest: Hash,
    /// When it began, or the earlier attempt that it replaced.
    pub since: WallMillis,
    /// How often it was requested again. Each request makes the leader try at once.
    pub requests: u32,
    /// The signed transaction, the authority's token or the calendars' promises. It is set once.
    pub committed: Option<Vec<u8>>,
    pub stage: Stage,
    pub block: Option<Block>,
    /// How often its block has left the chain.
    pub reorganisations: u32,
    /// The proof and the time that it states, while the stage is `Confirmed`.
    pub proof: Option<(Vec<u8>, WallMillis)>,
    /// Why the last step failed.
    pub problem: Option<String>,
}

impl Record for Attempt {}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Stage {
    /// No outside service is known to have accepted it.
    Pending,
    /// A service has accepted it, and the proof is not complete.
    Submitted,
    /// Its block has left the chain, and it is in no other block yet.
    Reorganised,
    /// This cloud holds a complete proof.
    Confirmed,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Block {
    pub height: u64,
    pub hash: Hash,
}

/// What the leader found when it asked the outside service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Observation {
    /// Nothing is known, because the request failed.
    Failed(String),
    /// It is in no block, and the broadcast failed.
    Refused(String),
    /// It is in no block, and the service has it.
    Accepted,
    /// It is in a block that is not deep enough yet.
    Included(Block),
    Confirmed {
        block: Option<Block>,
        proof: Vec<u8>,
        time: WallMillis,
    },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Command {
    pub method: Method,
    pub snapshot: u64,
    pub digest: Hash,
    pub step: Step,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Step {
    /// Starts an attempt unless a receipt covers the snapshot, or has the existing attempt retried.
    Begin(WallMillis),
    /// Stores the bytes to send, unless the attempt has some.
    Commit(Vec<u8>),
    Observe(Observation),
}

impl Attempt {
    pub fn new(method: Method, snapshot: u64, digest: Hash, since: WallMillis) -> Self {
        let (stage, (requests, committed, block, reorganisations, proof, problem)) =
            (Stage::Pending, Default::default());
        Self { method, snapshot, digest, since, requests, committed, stage, block, reorganisations, proof, problem }
    }

    /// The attempt after an observation.
    pub fn after(&self, observation: &Observation) -> Self {
        let (stage, block, proof, problem) = match observation.clone() {
            Observation::Failed(why) => return Self { problem: Some(why), ..self.clone() },
            Observation::Refused(why) => (Stage::Pending, None, None, Some(why)),
            Observation::Accepted => (Stage::Submitted, None, None, None),
            Observation::Included(block) => (Stage::Submitted, Some(block), None, None),
            Observation::Confirmed { block, proof, time } => (Stage::Confirmed, block, Some((proof, time)), None),
        };
        let has_left = self.block.is_some() && self.block != block;
        let is_outside = block.is_none() && (has_left || self.stage == Stage::Reorganised);
        let stage = if is_outside { Stage::Reorganised } else { stage };
        let reorganisations = self.reorganisations.saturating_add(has_left.into());
        Self { stage, block, reorganisations, proof, problem, ..self.clone() }
    }

    /// The receipt to propose, once the proof is complete.
    pub fn receipt(&self) -> Option<Receipt> {
        let (proof, time) = self.proof.clone()?;
        Some(Receipt::new(self.method, self.snapshot, self.digest, time, proof))
    }

    pub fn command(&self, step: Step) -> Command {
        Command { method: self.method, snapshot: self.snapshot, digest: self.digest, step }
    }
}

pub(crate) fn apply(scope: Scope<'_, Fact>, command: &Command) -> Answer {
    let &Command { method, snapshot, digest, ref step } = command;
    let records = scope.records;
    if !is_current(records, snapshot, &digest)? {
        let detail = format!("this cloud has no snapshot {snapshot} with the digest {digest}");
        return Err(Rejection::Refused { code: Code::NotFound, detail }.into());
    }
    let stored = attempt(records, method, snapshot)?.filter(|it| it.digest == digest);
    let new = match (step, stored) {
        (&Step::Begin(mut since), None) if first_receipt(records, method, snapshot)?.is_none() => {
            // After an outage, one anchor of the latest snapshot is enough.
            for earlier in open_attempts(records, method)? {
                if earlier.snapshot < snapshot && earlier.committed.is_none() {
                    since = since.min(earlier.since);
                    ATTEMPTS.remove(records, &key(method, earlier.snapshot));
                }
            }
            Attempt::new(method, snapshot, digest, since)
        }
        (Step::Begin(_), Some(stored)) => {
            Attempt { requests: stored.requests.wrapping_add(1), problem: None, ..stored }
        }
        (Step::Commit(bytes) | Step::Observe(Observation::Confirmed { proof: bytes, .. }), _)
            if bytes.len() > MAX_PROOF_BYTES =>
        {
            return Err(Rejection::TooLarge(format!("an anchor has at most {MAX_PROOF_BYTES} bytes")).into());
        }
        (Step::Commit(bytes), Some(stored)) if stored.committed.is_none() || mutant!(AnchorSignedTwice) => {
            // A calendar's promise shows that it has accepted the digest.
            let stage = if method == Method::OpenTimestamps { Stage::Submitted } else { stored.stage };
            Attempt { committed: Some(bytes.clone()), stage, problem: None, ..stored }
        }
        (Step::Observe(observation), Some(stored)) => stored.after(observation),
        _ => return Ok(()),
    };
    ATTEMPTS.put(records, &key(method, snapshot), &new);
    Ok(())
}

pub fn attempt(records: &dyn Records, method: Method, snapshot: u64) -> Result<Option<Attempt>, Broken> {
    ATTEMPTS.get(records, &key(method, snapshot))
}

/// The attempts that no receipt covers yet, the oldest first.
pub fn open_attempts(records: &dyn Records, method: Method) -> Result<Vec<Attempt>, Broken> {
    let mut open = Vec::new();
    for (_, attempt) in ATTEMPTS.starting(records, &[method as u8], None, MAX_OPEN)? {
        if first_receipt(records, method, attempt.snapshot)?.is_some() {
            break;
        }
        if is_current(records, attempt.snapshot, &attempt.digest)? {
            open.insert(0, attempt);
        }
    }
    Ok(open)
}

/// False after a rollback of the register has removed or replaced the snapshot.
fn is_current(records: &dyn Records, number: u64, digest: &Hash) -> Result<bool, Broken> {
    Ok(snapshot::get(records, number)?.is_some_and(|snapshot| snapshot.digest() == *digest))
}

fn key(method: Method, snapshot: u64) -> Vec<u8> {
    [&[method as u8][..], &(u64::MAX >> 1).saturating_sub(snapshot).to_be_bytes()].concat()
}
