//! The statements that clouds sign, their bytes, and their verification.

use super::block::{BlockId, Term};
use crate::base::ids::{CloudId, EpochId, FedId, NodeId};
use crate::base::opening::Opening;
use crate::base::roots::Roots;
use crate::base::signature::Signature;
use crate::base::signer_set::{SignerSet, signers_among};
use crate::base::wire::{Writer, domain};
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Statement {
    /// The cloud has entered this term, and accepts no block of an earlier one. Its lock is no higher than `highest`.
    Enter { term: Term, highest: BlockId },
    /// The cloud wants this term to end.
    Complain(Term),
    /// The leader of the block's term asks the followers to accept it.
    Offer(BlockId),
    /// The cloud holds this block, and has locked it.
    Accept(BlockId),
}

/// A statement with everything that is needed to verify it, given the root keys.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Signed {
    pub statement: Statement,
    /// The signing cloud's index in the genesis.
    pub cloud: usize,
    /// A repeated restore can reuse an epoch number. Only statements with the same epoch id contradict each other.
    pub epoch: EpochId,
    pub signers: SignerSet,
    /// The signatures of exactly the set's threshold of nodes, sorted by node.
    pub signatures: Vec<(NodeId, Signature)>,
}

impl Statement {
    /// The statement's term. One about a legacy block has none, and is never valid.
    pub fn term(&self) -> Option<Term> {
        match self {
            Self::Enter { term, .. } | Self::Complain(term) => Some(*term),
            Self::Offer(block) | Self::Accept(block) => block.term(),
        }
    }

    /// The block that is offered or accepted.
    pub fn block(&self) -> Option<BlockId> {
        match self {
            Self::Offer(block) | Self::Accept(block) => Some(*block),
            Self::Enter { .. } | Self::Complain(_) => None,
        }
    }

    /// The bytes that the nodes of a cloud sign.
    pub fn bytes(&self, fed: &FedId, cloud: &CloudId, epoch: &EpochId) -> Vec<u8> {
        self.write(Writer::new(domain::ORDERING).raw(&fed.0).lp(cloud.as_bytes()).raw(&epoch.0)).finish()
    }
}

impl Signed {
    /// Rule 9: whether the cloud signed this statement with keys that count in the statement's era.
    pub fn is_valid(&self, roots: &Roots) -> bool {
        let Some(term) = self.statement.term() else { return false };
        if roots.genesis().position(&self.signers.cloud) != Some(self.cloud) {
            return false;
        }

        // A follower could otherwise certify a block alone, with its own offer and its own accept.
        if matches!(self.statement, Statement::Offer(_)) && self.cloud != term.leader() {
            return false;
        }

        // A replaced cloud keeps its node keys and its root key. Neither may speak in its successor's era.
        let Some(roots) = roots.as_of(term.era.root_serial) else { return false };
        let signers = Opening::from(self.signers.clone());
        let is_of_era = self.signers.epoch == term.era.epochs[self.cloud] && signers.check_under(&roots).is_ok();
        if !is_of_era && !mutant!(OrderingAnyEpochSigns) {
            return false;
        }

        let message = self.statement.bytes(roots.fed_id(), &self.signers.cloud, &self.epoch);
        let signatures = Vec::from_iter(self.signatures.iter().map(|(node, signature)| (node, signature)));
        signers_among([&signers].into_iter(), &message, &signatures).next().is_some()
    }

    /// Whether an outsider who knows these epoch certificates can attribute the statement to its cloud.
    pub fn is_attributable(&self, roots: &Roots, openings: &[Opening]) -> bool {
        let is_its_epoch = |epoch: &Opening| {
            epoch.is_epoch()
                && (&epoch.cloud, epoch.number) == (&self.signers.cloud, self.signers.epoch)
                && epoch.id(roots.fed_id()) == self.epoch
        };

        // A root key that has been replaced since could otherwise forge statements of the eras before that.
        openings.iter().any(is_its_epoch) && self.signers.check_under(roots).is_ok() && self.is_valid(roots)
    }

    /// Whether one epoch of a cloud has offered, or has accepted, two different blocks of one rank.
    pub fn contradicts(&self, other: &Self) -> bool {
        use Statement::{Accept, Offer};
        let ((Offer(one), Offer(two)) | (Accept(one), Accept(two))) = (self.statement, other.statement) else {
            return false;
        };
        (self.cloud, self.epoch) == (other.cloud, other.epoch) && one.rank == two.rank && one.hash != two.hash
    }
}
