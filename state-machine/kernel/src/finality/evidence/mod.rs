//! Evidence: a self-contained proof that a cloud equivocated. Anyone can verify it with only the federation's public
//! keys. It never expires, and relies only on what the cloud signed.

mod apply;
mod bytes;
mod unreadable;

#[doc(hidden)]
pub use apply::{apply, compare};
pub(crate) use apply::{convict, touch_all_below_final, touch_below_final, touch_unsettled};

use crate::base::genesis::Genesis;
use crate::base::ids::{CloudId, Hash};
use crate::base::roots::Roots;
use crate::base::table::{Prefix, Record, Table};
use crate::base::transparency::{Leaf, SignedNote, Vote, leaf_hash, root_from_inclusion};
use crate::domains::leases::SignedVote;
use crate::finality::epochs::Opening;
use crate::finality::events::{Branch, RecordedVote};
use crate::ordering::Signed;
use serde::{Deserialize, Serialize};

pub(crate) const EVIDENCE: Table<Evidence> = Table::new(Prefix::Evidence);

impl Record for Evidence {}

/// Proofs of votes from unmirrored branches of forked logs, keyed by the event's tag.
const SHOWN: Table<Shown> = Table::new(Prefix::ShownVotes);

/// Proofs of convicted clouds' votes from branches of forked logs that this cloud does not mirror. They are stored
/// because no mirror can rebuild them.
#[derive(Default, Serialize, Deserialize)]
struct Shown(Vec<Statement>);

impl Record for Shown {}

/// The HTTP media type of evidence.
pub const MEDIA_TYPE: &str = "application/vnd.tercet.evidence";

/// A proof that a leaf is at a given index of a cloud's log: the cloud's signed checkpoint, and a Merkle inclusion
/// proof against the checkpoint's root.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Statement {
    /// The checkpoint in which the cloud signed the log's size and root.
    pub note: SignedNote,
    /// The leaf's index in the log, from 0.
    pub index: u64,
    /// The leaf that is proven to be at `index`.
    pub leaf: Leaf,
    /// The sibling hashes from the leaf up to the root.
    pub proof: Vec<Hash>,
}

/// Two contradictory statements signed by one cloud (PROTOCOL.md section 12). They are sorted by their bytes, so that
/// each contradiction has one encoding.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Lie {
    /// Two votes on one event with different verdicts or contents, at different log indexes or in different epochs.
    DoubleVote(Box<Statement>, Box<Statement>),
    /// Two checkpoints of one epoch with the same size and different roots.
    ForkAtSize(Box<SignedNote>, Box<SignedNote>),
    /// Two different leaves at the same index of one epoch's log.
    ForkAtIndex(Box<Statement>, Box<Statement>),
    /// Two checkpoints of one epoch, neither of which extends the other. An honest cloud's log, audits and closings
    /// only grow, so one of its checkpoints always extends the other.
    DivergingNotes(Box<SignedNote>, Box<SignedNote>),
    /// Two votes for different claims on one role, with the same fencing token and renewal number.
    DoubleLeaseVote(Box<SignedVote>, Box<SignedVote>),
    /// Two offers, or two accepts, of different blocks of one rank in one epoch.
    DoubleBlock(Box<Signed>, Box<Signed>),
}

/// An offline proof that a cloud signed two contradictory statements.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Evidence {
    /// The accused cloud, which signed both statements.
    pub cloud: CloudId,
    /// The two statements, and the way in which they contradict each other.
    pub lie: Lie,
}

/// The reason why evidence fails verification.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("this evidence does not prove that a cloud lied: {0}")]
pub struct NotEvidence(pub String);

impl Evidence {
    /// Builds evidence from two contradictory votes of one cloud on one event. If both are at the same index of one
    /// log, the result is a fork at that index, so that each contradiction has one encoding.
    pub fn double_vote(a: Statement, b: Statement) -> Self {
        if a.place() == b.place() {
            return Self::fork_at_index(a, b);
        }
        Self { cloud: a.note.body.origin.cloud.clone(), lie: ordered(Lie::DoubleVote, a, b, Statement::bytes) }
    }

    /// Builds evidence from two checkpoints of one log with the same size and different roots.
    pub fn fork_at_size(a: SignedNote, b: SignedNote) -> Self {
        Self {
            cloud: a.body.origin.cloud.clone(),
            lie: ordered(Lie::ForkAtSize, a, b, |note| note.text().into_bytes()),
        }
    }

    /// Builds evidence from two checkpoints of one log, neither of which extends the other.
    pub fn diverging_notes(a: SignedNote, b: SignedNote) -> Self {
        Self {
            cloud: a.body.origin.cloud.clone(),
            lie: ordered(Lie::DivergingNotes, a, b, |note| note.text().into_bytes()),
        }
    }

    /// Builds evidence from two contradictory votes of one cloud on a role.
    pub fn double_lease_vote(a: SignedVote, b: SignedVote) -> Self {
        Self { cloud: a.vote.cloud.clone(), lie: ordered(Lie::DoubleLeaseVote, a, b, SignedVote::bytes) }
    }

    /// Builds evidence from two votes on a role, if they contradict each other.
    pub(crate) fn of_lease_votes(a: &SignedVote, b: &SignedVote) -> Option<Self> {
        let lies = a.vote.cloud == b.vote.cloud && contradict(a, b).is_ok();
        lies.then(|| Self::double_lease_vote(a.clone(), b.clone()))
    }

    /// Builds evidence from two statements about blocks, if they contradict each other.
    pub fn of_blocks(a: &Signed, b: &Signed) -> Option<Self> {
        let lie = a.contradicts(b).then(|| ordered(Lie::DoubleBlock, a.clone(), b.clone(), Signed::bytes))?;
        Some(Self { cloud: a.signers.cloud.clone(), lie })
    }

    /// The evidence from two checkpoints of one epoch, if they contradict each other.
    pub(crate) fn of_notes(a: &SignedNote, b: &SignedNote) -> Option<Self> {
        let forks = a.body.origin == b.body.origin && a.body.size == b.body.size && a.body.root != b.body.root;
        let first = a.clone();
        let second = b.clone();
        if forks {
            return Some(Self::fork_at_size(first, second));
        }
        a.body.diverges_from(&b.body).then(|| Self::diverging_notes(first, second))
    }

    /// Builds evidence from two different leaves at the same index of one log.
    pub fn fork_at_index(a: Statement, b: Statement) -> Self {
        Self { cloud: a.note.body.origin.cloud.clone(), lie: ordered(Lie::ForkAtIndex, a, b, Statement::bytes) }
    }

    /// The id of the evidence: the SHA-256 of its encoding.
    pub fn id(&self) -> Hash {
        crate::base::wire::sha256(&self.bytes())
    }

    /// Verifies the signatures, the inclusion proofs and the contradiction itself (PROTOCOL.md section 12). Without
    /// these checks an honest cloud could be convicted. The caller must have checked `openings` against the genesis.
    pub fn verify(&self, genesis: &Genesis, openings: &[Opening]) -> Result<(), NotEvidence> {
        self.verify_parts(genesis, openings)?;

        // A predecessor's keys can sign anything, and must not convict its successor (PROTOCOL.md section 24).
        let roots = Roots::among(genesis, openings);
        let replacements =
            Vec::from_iter(self.signed_in(&roots, openings).map(|it| roots.replacements(&it.cloud, it.number)));
        if replacements.first() != replacements.last() {
            return refuse(format!(
                "{} was replaced between its two statements, and only a cloud can tell whether the old keys forged theirs",
                self.cloud
            ));
        }
        Ok(())
    }

    /// Whether the accused cloud has been replaced since, so that the evidence says nothing about its successor.
    pub fn is_against_predecessor(&self, genesis: &Genesis, openings: &[Opening]) -> bool {
        let roots = Roots::among(genesis, openings);
        self.signed_in(&roots, openings).filter(|opening| roots.is_retired(opening)).count() == 2
    }

    /// The certificate of the epoch of each of the two statements, as far as they are among `openings`.
    fn signed_in<'a>(&self, roots: &'a Roots, openings: &'a [Opening]) -> impl Iterator<Item = &'a Opening> + use<'a> {
        let find = move |epoch| openings.iter().find(|it| it.is_epoch() && it.id(roots.fed_id()) == epoch);
        self.epochs().into_iter().filter_map(find)
    }

    /// Like [`Self::verify`], but also accepts statements of a cloud and of its successor. The state machine then
    /// checks that the successor named the earlier one.
    #[doc(hidden)]
    pub fn verify_parts(&self, genesis: &Genesis, openings: &[Opening]) -> Result<(), NotEvidence> {
        // The accused cloud must have signed both statements. Otherwise another cloud could frame it.
        for note in self.notes() {
            note.verify_among(genesis, openings).map_err(|error| NotEvidence(error.to_string()))?;
            if note.body.origin.cloud != self.cloud {
                return refuse(format!("a checkpoint is from {}, not from {}", note.body.origin.cloud, self.cloud));
            }
        }
        for signed in self.lease_votes() {
            signed.verify(genesis, openings).map_err(|error| NotEvidence(error.to_string()))?;
            if signed.vote.cloud != self.cloud {
                return refuse(format!("a vote is from {}, not from {}", signed.vote.cloud, self.cloud));
            }
        }
        for signed in self.block_statements() {
            if signed.signers.cloud != self.cloud || !signed.is_attributable(&Roots::among(genesis, openings), openings)
            {
                return refuse(format!("a statement about a block is not signed by known keys of {}", self.cloud));
            }
        }

        if !self.is_ordered() {
            return refuse("its two parts are not in order".into());
        }

        match &self.lie {
            Lie::DoubleVote(a, b) => verify_double_vote(a, b),
            Lie::ForkAtSize(a, b) => verify_fork_at_size(a, b),
            Lie::ForkAtIndex(a, b) => verify_fork_at_index(a, b),
            Lie::DivergingNotes(a, b) => verify_diverging_notes(a, b),
            Lie::DoubleLeaseVote(a, b) => contradict(a, b),
            Lie::DoubleBlock(a, b) if a.contradicts(b) => Ok(()),
            Lie::DoubleBlock(..) => refuse("the statements about blocks do not contradict each other".into()),
        }
    }

    /// The name of this kind of evidence, as listings show it.
    pub fn kind(&self) -> &'static str {
        match self.lie {
            Lie::DoubleVote(..) => "double-vote",
            Lie::ForkAtSize(..) => "fork-at-size",
            Lie::ForkAtIndex(..) => "fork-at-index",
            Lie::DivergingNotes(..) => "diverging-notes",
            Lie::DoubleLeaseVote(..) => "double-lease-vote",
            Lie::DoubleBlock(..) => "double-block",
        }
    }

    pub(crate) fn notes(&self) -> Vec<&SignedNote> {
        match &self.lie {
            Lie::DoubleVote(a, b) | Lie::ForkAtIndex(a, b) => vec![&a.note, &b.note],
            Lie::ForkAtSize(a, b) | Lie::DivergingNotes(a, b) => vec![a, b],
            Lie::DoubleLeaseVote(..) | Lie::DoubleBlock(..) => Vec::new(),
        }
    }

    pub(crate) fn lease_votes(&self) -> Vec<&SignedVote> {
        match &self.lie {
            Lie::DoubleLeaseVote(a, b) => vec![a, b],
            _ => Vec::new(),
        }
    }

    pub(crate) fn block_statements(&self) -> Vec<&Signed> {
        match &self.lie {
            Lie::DoubleBlock(a, b) => vec![a, b],
            _ => Vec::new(),
        }
    }

    fn is_ordered(&self) -> bool {
        match &self.lie {
            Lie::DoubleVote(a, b) | Lie::ForkAtIndex(a, b) => a.bytes() < b.bytes(),
            Lie::ForkAtSize(a, b) | Lie::DivergingNotes(a, b) => a.text() < b.text(),
            Lie::DoubleLeaseVote(a, b) => a.bytes() < b.bytes(),
            Lie::DoubleBlock(a, b) => a.bytes() < b.bytes(),
        }
    }
}

impl Statement {
    /// The log and index of the leaf that this statement proves. An honest cloud signs only one leaf for each such
    /// position.
    fn place(&self) -> (&crate::base::transparency::Origin, u64) {
        (&self.note.body.origin, self.index)
    }

    /// Whether the inclusion proof leads from the leaf and its index to the checkpoint's root.
    pub(crate) fn is_proven(&self) -> bool {
        let leaf = leaf_hash(&self.leaf.bytes());
        root_from_inclusion(leaf, self.index, self.note.body.size, &self.proof) == Some(self.note.body.root)
    }

    /// Verifies the checkpoint's signatures and the leaf's inclusion proof.
    pub fn verify(&self, genesis: &Genesis, openings: &[Opening]) -> Result<(), NotEvidence> {
        self.note.verify_among(genesis, openings).map_err(|error| NotEvidence(error.to_string()))?;
        if self.is_proven() { Ok(()) } else { refuse("the leaf is not in the log that its checkpoint signs".into()) }
    }

    /// Whether this inclusion proof is for a given vote from a branch of a forked log, and leads to exactly the size
    /// and root of that branch as recorded with the vote.
    fn proves(&self, vote: &RecordedVote) -> bool {
        let body = &self.note.body;
        let head = |branch: &Branch| (branch.size, branch.root) == (body.size, body.root);
        (&body.origin.cloud, body.origin.epoch, self.index) == (&vote.cloud, vote.epoch, vote.index)
            && vote.branch.as_ref().is_some_and(head)
    }

    pub(crate) fn vote(&self) -> Option<&Vote> {
        match &self.leaf {
            Leaf::Vote(vote) => Some(vote),
            Leaf::Open(_) | Leaf::Held { .. } => None,
        }
    }
}

fn verify_double_vote(a: &Statement, b: &Statement) -> Result<(), NotEvidence> {
    let (Some(first), Some(second)) = (a.vote(), b.vote()) else {
        return refuse("a leaf is not a vote".into());
    };
    if first.tag != second.tag {
        return refuse("the votes are for different tags".into());
    }

    // Honest clouds may see different envelopes, so only the verdict and the content can make two votes contradictory
    // (PROTOCOL.md section 12, kind 1).
    if first.verdict == second.verdict && first.content == second.content {
        return refuse("the votes do not contradict each other".into());
    }

    // Each contradiction has one encoding.
    if a.place() == b.place() {
        return refuse("both votes are at the same index of one log, which is a fork at an index".into());
    }

    verify_proofs(a, b)
}

/// Checks that two checkpoints of one log have the same size and different roots (PROTOCOL.md section 12, kind 2).
/// Signers and audits are not compared, because they may differ between an honest cloud's checkpoints.
fn verify_fork_at_size(a: &SignedNote, b: &SignedNote) -> Result<(), NotEvidence> {
    if a.body.origin != b.body.origin {
        return refuse("the checkpoints are from different epochs".into());
    }
    if a.body.size != b.body.size {
        return refuse("the checkpoints have different sizes".into());
    }
    if a.body.root == b.body.root {
        return refuse("the checkpoints have the same root".into());
    }
    Ok(())
}

/// Checks that neither of two checkpoints of one log extends the other (PROTOCOL.md section 12, kind 4). Otherwise an
/// honest cloud's earlier and later checkpoint could convict it.
fn verify_diverging_notes(a: &SignedNote, b: &SignedNote) -> Result<(), NotEvidence> {
    if a.body.origin != b.body.origin {
        return refuse("the checkpoints are from different epochs".into());
    }
    if a.body.size == b.body.size && a.body.root != b.body.root {
        return refuse("the checkpoints have the same size and different roots, which is a fork at a size".into());
    }
    if !a.body.diverges_from(&b.body) {
        return refuse("one of the checkpoints extends the other".into());
    }
    Ok(())
}

/// Checks that one log has two different, proven leaves at the same index (PROTOCOL.md section 12, kind 3).
fn verify_fork_at_index(a: &Statement, b: &Statement) -> Result<(), NotEvidence> {
    if a.note.body.origin != b.note.body.origin {
        return refuse("the leaves are from different epochs".into());
    }
    if a.index != b.index {
        return refuse("the leaves are at different indexes".into());
    }
    if a.leaf == b.leaf {
        return refuse("the leaves are the same".into());
    }
    verify_proofs(a, b)
}

/// Checks that two votes have the same role, fencing token and renewal number, but different claims or scopes
/// (PROTOCOL.md section 12, kind 5).
fn contradict(a: &SignedVote, b: &SignedVote) -> Result<(), NotEvidence> {
    let key = |signed: &SignedVote| {
        let claim = &signed.vote.claim;
        (claim.tenant.clone(), claim.lease.clone(), claim.ballot())
    };

    if key(a) != key(b) {
        return refuse("the votes have different keys".into());
    }
    if (&a.vote.claim, &a.vote.scope) == (&b.vote.claim, &b.vote.scope) {
        return refuse("the votes do not contradict each other".into());
    }
    Ok(())
}

fn verify_proofs(a: &Statement, b: &Statement) -> Result<(), NotEvidence> {
    match [a, b].into_iter().find(|statement| !statement.is_proven()) {
        None => Ok(()),
        Some(Statement { note, index, .. }) => {
            refuse(format!("leaf {index} is not in the log of {} leaves that its checkpoint signs", note.body.size))
        }
    }
}

fn refuse(why: String) -> Result<(), NotEvidence> {
    Err(NotEvidence(why))
}

fn ordered<T>(lie: fn(Box<T>, Box<T>) -> Lie, a: T, b: T, bytes: impl Fn(&T) -> Vec<u8>) -> Lie {
    let (a, b) = if bytes(&b) < bytes(&a) { (b, a) } else { (a, b) };
    lie(Box::new(a), Box::new(b))
}

#[doc(hidden)]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Convicts a cloud with evidence that it signed contradictory statements.
    Accuse(Box<Evidence>),
    /// Records a convicted cloud's vote from a branch of its log that this cloud does not mirror.
    Testify(Box<Statement>),
}
