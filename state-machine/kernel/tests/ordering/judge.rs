//! The safety invariants. They count every statement that the liar could sign as signed.

use super::keys::{NAMES, Signer};
use super::world::{Fault, World};
use tercet_kernel::base::genesis::CloudSet;
use tercet_kernel::ordering::{BlockId, MAX_STATEMENTS, Statement};

impl World {
    /// The invariants of the whole cluster, whatever any cloud knows so far.
    pub fn check(&self) -> Result<(), Fault> {
        let genesis = self.roots.genesis();
        let in_force = Vec::from_iter(self.blocks.0.keys().copied().filter(|it| genesis.is_quorum(self.accepts(*it))));

        for lower in &in_force {
            let is_sealed = self.accepts(*lower) == genesis.everybody();
            for higher in in_force.iter().filter(|it| it.rank >= lower.rank && !self.blocks.descends(**it, *lower)) {
                if is_sealed {
                    return Err("a block in force displaces a sealed one".into());
                }
                if self.liar_in(*lower).is_none() && self.liar_in(*higher).is_none() {
                    return Err("two blocks in force conflict, although no cloud lies in their eras".into());
                }
            }
        }

        let largest = self.clouds.iter().flatten().map(|cloud| cloud.orderer.report().statements.len()).max();
        if largest > Some(MAX_STATEMENTS) {
            return Err("a correct cloud's report is too large for its peers".into());
        }
        Ok(())
    }

    /// The invariants of what one cloud has stored, executed and sealed.
    pub fn check_cloud(&self, at: usize) -> Result<(), Fault> {
        let (genesis, chain) = (self.roots.genesis(), &self.cloud(at).chain);
        let is_none = |block| block == BlockId::default();
        let fault = if self.invalid.iter().any(|block| chain.blocks.0.contains_key(block)) {
            "stores an invalid block"
        } else if !is_none(chain.executed) && !genesis.is_quorum(self.accepts(chain.executed)) {
            "executes a block that is not in force"
        } else if !is_none(chain.sealed) && self.accepts(chain.sealed) != genesis.everybody() {
            "seals a block that a correct cloud has not accepted"
        } else if !is_none(chain.sealed) && !self.correct_in(chain.sealed).all(|it| chain.sealed_by.contains(it)) {
            "has no proof of its seal"
        } else {
            return Ok(());
        };
        Err(format!("{} {fault}", NAMES[at]))
    }

    /// The invariants of a statement that a correct cloud is about to sign.
    pub fn check_statement(&self, signer: Signer, statement: &Statement) -> Result<(), Fault> {
        let contradicts = |earlier: &Statement| match (earlier, statement) {
            (Statement::Offer(one), Statement::Offer(other)) | (Statement::Accept(one), Statement::Accept(other)) => {
                one.rank == other.rank && one != other
            }
            _ => false,
        };
        if self.signed.iter().any(|((earlier, _), by)| *by == signer && contradicts(earlier)) {
            return Err(format!("{} signs evidence against itself", NAMES[signer.cloud]));
        }

        let Statement::Enter { term, .. } = statement else { return Ok(()) };
        let has_complaint =
            self.signed.keys().any(|(it, _)| matches!(it, Statement::Complain(ended) if ended.next() == *term));
        match term.number == 0 || has_complaint {
            true => Ok(()),
            false => Err(format!("{} leaves a term about which no correct cloud has complained", NAMES[signer.cloud])),
        }
    }

    /// The correct clouds that have accepted a block or voted for it, and the liar.
    fn accepts(&self, block: BlockId) -> CloudSet {
        let voters = self.legacy_votes.get(&block).copied().unwrap_or_default();
        let has_accepted = |cloud: &usize| self.signed.contains_key(&(Statement::Accept(block), *cloud));
        voters.union(self.correct_in(block).filter(has_accepted).chain(self.liar_in(block)).collect())
    }

    /// The liar, unless it was replaced before this block's era.
    fn liar_in(&self, block: BlockId) -> Option<usize> {
        self.setup.liar.filter(|liar| block.term().is_none_or(|term| term.era.epochs[*liar] == 0))
    }

    fn correct_in(&self, block: BlockId) -> impl Iterator<Item = usize> {
        (0..NAMES.len()).filter(move |cloud| Some(*cloud) != self.liar_in(block))
    }
}
