//! Bundles: self-contained proofs about one snapshot, which anyone can verify offline with only the trust bundle.

mod build;
mod bytes;
mod omission;

pub use build::{Unproven, prove};
pub use bytes::MAX_BUNDLE_BYTES;
pub use omission::{Gap, MAX_CUTS, Neighbour, Omission, ProvenCut};

use super::Entry;
use super::snapshot::{SNAPSHOT, Snapshot};
use crate::base::ids::{CloudId, FedId, Hash};
use crate::base::transparency::{leaf_hash, node_hash, root_from_inclusion};
use crate::base::wire::{Writer, domain};
use crate::finality::certificate::{self, Certificate, TrustBundle};
use crate::register::motion::Motion;

/// The HTTP media type of a bundle.
pub const MEDIA_TYPE: &str = "application/vnd.tercet.bundle";
/// The maximum number of later snapshots that a bundle may include to link its snapshot to an anchored one.
pub const MAX_LATER: usize = 8_192;
/// The maximum number of anchors' proofs in one bundle.
pub const MAX_RECEIPTS: usize = 16;

/// An offline proof that a snapshot contains an event or an invoice, or wrongly omits an event.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Bundle {
    /// The federation whose trust bundle verifies this bundle.
    pub federation: FedId,
    /// The certificate of the proposal that created the bundle's snapshot. The certified payload contains the snapshot.
    pub certificate: Vec<u8>,
    /// What the bundle proves about its snapshot (an included event or invoice, or an omitted event), with the proof.
    pub subject: Subject,
    /// The chain of snapshots after the bundle's own, up to the last one that `receipts` anchors.
    pub later: Vec<Snapshot>,
    /// The anchors' proofs, sorted by snapshot number and kind.
    pub receipts: Vec<Receipt>,
}

/// The statement that a bundle proves about its snapshot.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Subject {
    /// An event is in the audit log. The proof is its certificate, and the Merkle path from its entry to the log's
    /// root.
    Event {
        /// The event's encoded certificate.
        certificate: Vec<u8>,
        /// The index of the event's entry in the audit log, from 0.
        position: u64,
        /// The Merkle path from the entry to the snapshot's `log_root`.
        path: Vec<Hash>,
    },
    /// An invoice is in the ledger of closed invoices.
    LedgerRow(LedgerRow),
    /// A confirmed event is missing from the audit log.
    Omission(Omission),
}

/// A row of the ledger of closed invoices, with its Merkle path to the root that a snapshot states.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LedgerRow {
    /// The invoice's JSON, exactly as it was hashed.
    pub row: Vec<u8>,
    /// The salt that is hashed with the invoice, so that nobody can guess an invoice from its hash.
    pub salt: Hash,
    /// The Merkle path from the invoice to the snapshot's `ledger_root`.
    pub path: Vec<Step>,
}

/// One sibling hash on the Merkle path from a ledger row to the root. A snapshot does not state the ledger's size, so
/// each step says on which side the sibling is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// The sibling on this step of the Merkle path is the left child.
    Left(Hash),
    /// The sibling on this step of the Merkle path is the right child.
    Right(Hash),
}

/// An anchor's proof that a snapshot's digest existed. `tercet-anchor` verifies it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Receipt {
    /// The number of the anchored snapshot.
    pub snapshot: u64,
    /// The name of the anchoring method, such as `rfc3161`.
    pub kind: String,
    /// The anchor's proof, in the format of its anchoring method.
    pub bytes: Vec<u8>,
}

/// The facts that a verified bundle proves.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Verified {
    /// The statement that the bundle proves about `snapshot`.
    pub subject: Proven,
    /// The snapshot that the bundle's certificate certifies.
    pub snapshot: Snapshot,
    /// The clouds whose votes certify the snapshot.
    pub voters: Vec<CloudId>,
    /// Each anchor receipt with the snapshot that it claims to anchor: the bundle's own, or a later one in its chain.
    /// The caller must still verify the receipts themselves.
    pub receipts: Vec<(Snapshot, Receipt)>,
}

/// What a verified bundle proves: that its snapshot includes an event or an invoice, or wrongly omits an event.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Proven {
    /// The audit log contains the event.
    Event {
        /// The event, from its verified certificate.
        event: Box<certificate::Verified>,
        /// The index of the event's entry in the audit log, from 0.
        position: u64,
    },
    /// The ledger contains this row, which is an invoice's JSON.
    LedgerRow(Vec<u8>),
    /// The event is missing from all cuts numbered `cuts[0]` to `cuts[1]`, although one of them had to list it.
    Omission {
        /// The event, from its verified certificate.
        event: Box<certificate::Verified>,
        /// The numbers of the first and the last cut that could have listed the event.
        cuts: [u64; 2],
    },
}

/// The reason why a bundle fails verification.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum BundleError {
    /// The file does not begin like a bundle.
    #[error("this is not a bundle; pass what `tercet audit export` wrote for one event, or try `tercet verify`")]
    Unknown,
    /// The bundle's checksum does not match, so the file was changed or cut short.
    #[error("the bundle is damaged: it was changed in transit or cut short; copy it again, as a binary file")]
    Damaged,
    /// The bundle is of another federation than the trust bundle.
    #[error(
        "the bundle is of federation {found}, but the trust bundle is of {expected}; use that cluster's trust.json"
    )]
    Foreign { found: FedId, expected: FedId },
    /// The bundle is malformed or a proof fails. The text says which.
    #[error("{0}")]
    Invalid(String),
}

fn require(holds: bool, otherwise: &str) -> Result<(), BundleError> {
    if holds { Ok(()) } else { Err(BundleError::Invalid(otherwise.to_owned())) }
}

impl Bundle {
    /// Decodes a bundle and verifies it by PROTOCOL.md section 22, steps 1 to 6. The caller must verify the anchors'
    /// receipts (step 7).
    pub fn verify(bytes: &[u8], trust: &TrustBundle) -> Result<Verified, BundleError> {
        let Self { federation, certificate, subject, later, receipts } = Self::decode(bytes)?;
        let expected = trust.genesis.fed_id();
        if federation != expected {
            return Err(BundleError::Foreign { found: federation, expected });
        }
        let (snapshot, voters) = certified_snapshot(&certificate, trust)?;
        let subject = match subject {
            Subject::Event { certificate, position, path } => {
                let (event, certificate) = certified_event(&certificate, trust)?;
                let is_listed =
                    is_in_log(&snapshot, position, &entry_of(&certificate), &path) || mutant!(BundlePathNotChecked);
                require(is_listed, "the event is not at that position of the snapshot's log")?;
                Proven::Event { event: Box::new(event), position }
            }
            Subject::LedgerRow(row) => {
                require(row.root() == snapshot.ledger_root, "the row is not in the snapshot's ledger")?;
                Proven::LedgerRow(row.row)
            }
            Subject::Omission(omission) => {
                let (event, certificate) = certified_event(&omission.certificate, trust)?;
                let cuts = omission.check(&snapshot, &certificate.votes, &entry_of(&certificate))?;
                Proven::Omission { event: Box::new(event), cuts }
            }
        };
        let receipts = chained(&snapshot, &later, receipts)?;
        Ok(Verified { subject, snapshot, voters, receipts })
    }
}

/// Verifies the certificate of the proposal that created a snapshot, and returns the snapshot and the clouds that voted
/// for it (PROTOCOL.md section 22, step 3). Any other certified event is refused, so it cannot pose as a snapshot.
pub fn certified_snapshot(certificate: &[u8], trust: &TrustBundle) -> Result<(Snapshot, Vec<CloudId>), BundleError> {
    let verified = Certificate::verify(certificate, trust)
        .map_err(|why| BundleError::Invalid(format!("the snapshot's certificate: {}", why.0)))?;
    let operation = Motion::read(&verified.content).map(|motion| motion.operation);
    let snapshot = operation.filter(|operation| operation.kind == SNAPSHOT).and_then(|operation| {
        let snapshot: Snapshot = serde_json::from_str(operation.spec?.get()).ok()?;
        let is_sound = operation.name == snapshot.number.to_string() && snapshot.federation == trust.genesis.fed_id();
        is_sound.then_some(snapshot)
    });
    let snapshot = snapshot.ok_or_else(|| BundleError::Invalid("the certificate is not that of a snapshot".into()))?;
    Ok((snapshot, verified.voters))
}

/// Verifies an event's certificate, and returns both the proven facts and the decoded certificate.
pub fn certified_event(bytes: &[u8], trust: &TrustBundle) -> Result<(certificate::Verified, Certificate), BundleError> {
    let invalid = |why: String| BundleError::Invalid(format!("the event's certificate: {why}"));
    let event = Certificate::verify(bytes, trust).map_err(|why| invalid(why.0))?;
    Ok((event, Certificate::decode(bytes).map_err(|why| invalid(why.0))?))
}

/// The entry that the audit log must contain for a certified event.
fn entry_of(certificate: &Certificate) -> Entry {
    let vote = &certificate.votes.first().expect("a verified certificate has votes").vote;
    Entry { tag: vote.tag, content: vote.content }
}

fn is_in_log(snapshot: &Snapshot, position: u64, entry: &Entry, path: &[Hash]) -> bool {
    root_from_inclusion(entry.leaf_hash(), position, snapshot.log_size, path) == Some(snapshot.log_root)
}

/// Checks that a bundle's later snapshots form a chain from its own, and pairs each anchor receipt with its snapshot
/// (PROTOCOL.md section 22, steps 5 and 6). The last of the later snapshots needs a receipt, since nothing else
/// authenticates its bytes.
fn chained(
    own: &Snapshot,
    later: &[Snapshot],
    receipts: Vec<Receipt>,
) -> Result<Vec<(Snapshot, Receipt)>, BundleError> {
    let chain: Vec<&Snapshot> = std::iter::once(own).chain(later).collect();
    require(chain.is_sorted_by(|before, next| next.succeeds(before)), "the later snapshots do not form a chain")?;
    let is_sorted = receipts.is_sorted_by(|a, b| (a.snapshot, &a.kind, &a.bytes) < (b.snapshot, &b.kind, &b.bytes));
    require(is_sorted, "the receipts are not in order")?;
    let last = receipts.last().map_or(own.number, |receipt| receipt.snapshot);
    require(last == chain[later.len()].number, "the chain of snapshots does not end at the last receipt")?;
    let pair = |receipt: Receipt| {
        let snapshot = chain.iter().find(|snapshot| snapshot.number == receipt.snapshot);
        let snapshot = snapshot.ok_or_else(|| BundleError::Invalid("a receipt is of an earlier snapshot".into()))?;
        Ok(((*snapshot).clone(), receipt))
    };
    receipts.into_iter().map(pair).collect()
}

/// The salted leaf hash of a row of the invoice ledger.
pub fn ledger_leaf(row: &[u8], salt: &Hash) -> Hash {
    leaf_hash(&Writer::new(domain::LEDGER_ROW).raw(&salt.0).lp(row).finish())
}

impl LedgerRow {
    /// Computes the Merkle root of the invoice ledger from this invoice, its salt and its path.
    pub fn root(&self) -> Hash {
        self.path.iter().fold(ledger_leaf(&self.row, &self.salt), |hash, step| match step {
            Step::Left(sibling) => node_hash(sibling, &hash),
            Step::Right(sibling) => node_hash(&hash, sibling),
        })
    }
}

/// Converts an RFC 6962 inclusion proof to steps that say on which side each sibling is.
pub fn steps(index: u64, size: u64, path: &[Hash]) -> Vec<Step> {
    // Below the level at which the leaf's path meets the tree's right edge, each bit of the index gives the sibling's
    // side. Above that level, all siblings are on the left.
    let inner = u64::BITS - (index ^ size.saturating_sub(1)).leading_zeros();
    let step = |(level, hash): (u32, &Hash)| match level < inner && index >> level & 1 == 0 {
        true => Step::Right(*hash),
        false => Step::Left(*hash),
    };
    (0..).zip(path).map(step).collect()
}
