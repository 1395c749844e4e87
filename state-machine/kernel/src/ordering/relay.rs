//! What clouds tell each other, and what a cloud knows from that.
//!
//! There is one message, the [`Report`]. It holds all that a peer needs, so a lost report is made good by the next. A
//! cloud keeps its own report, and two of each peer. No peer can therefore displace what the other has sent.

use super::block::{Block, BlockId};
use super::host::{Chain, Standing};
use super::orderer::Orderer;
use super::statement::{Signed, Statement};
use crate::base::genesis::CloudSet;
use crate::base::ids::Hash;
use crate::base::records::Fatal;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The most statements in a report: an `Enter`, four complaints, and an offer and three accepts for each of six blocks.
pub const MAX_STATEMENTS: usize = 29;

/// A cloud sends its report to each peer whenever it changes, and on each new connection. One block's worth of its
/// waiting items goes with it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    pub statements: Vec<Signed>,
    /// The leader's latest offer. It is stored only once a cloud accepts it, so a leader alone cannot fill a disk.
    pub offer: Option<Block>,
}

/// What to fetch from a peer.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Wanted {
    /// Certified blocks, each with its ancestors and the bodies that executing them needs.
    pub blocks: Vec<BlockId>,
    /// The items of the leader's offer.
    pub items: Vec<Hash>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Inbox {
    pub(super) latest: Report,
    /// The statements of an earlier report, until its blocks have arrived. Under load, a cloud that fetches slowly
    /// would otherwise never hold a block of the report that it has.
    earlier: Vec<Signed>,
}

impl Inbox {
    pub(super) fn statements(&self) -> impl Iterator<Item = &Signed> {
        self.latest.statements.iter().chain(&self.earlier)
    }
}

impl Orderer {
    pub fn report(&self) -> Report {
        let offer = self.offered.as_ref().filter(|offer| self.is_offered(offer.id()));
        Report { statements: self.relayed.clone(), offer: offer.cloned() }
    }

    /// The missing blocks that a peer has named, and the items of its offer.
    pub fn wanted(&self, peer: usize, chain: &dyn Chain) -> Result<Wanted, Fatal> {
        let inbox = &self.inboxes[peer];
        let mut named = named_blocks(inbox.statements());
        named.extend(inbox.latest.offer.iter().map(|offer| offer.parent));
        let blocks = self.missing(named, chain)?;

        let items = match self.leaders_offer().filter(|_| peer == self.term.leader()) {
            Some(offer) if self.is_certified(&offer.parent, chain)? => offer.items.clone(),
            _ => Vec::new(),
        };
        Ok(Wanted { blocks, items })
    }

    pub(super) fn receive(&mut self, peer: usize, mut report: Report, chain: &dyn Chain) -> Result<(), Fatal> {
        if report.statements.len() > MAX_STATEMENTS {
            return Ok(());
        }

        // Rule 9: this cloud cannot tell whether the keys of an era that it does not know were approved.
        report.statements.retain(|it| it.statement.term().is_some_and(|term| self.term.era.includes(&term.era)));

        let is_fetching = !self.missing(named_blocks(&self.inboxes[peer].earlier), chain)?.is_empty();
        let inbox = &mut self.inboxes[peer];
        let replaced = std::mem::replace(&mut inbox.latest, report);
        if !is_fetching {
            inbox.earlier = replaced.statements;
        }
        Ok(())
    }

    /// Rule 8: chooses the statements for this cloud's report. It forgets all others once their reports are replaced.
    pub(super) fn relay(&mut self) {
        let mut blocks = BTreeSet::from([self.certified, self.sealed]);
        blocks.extend((!mutant!(OrderingInForceNotRelayed)).then_some(self.in_force));
        blocks.extend(self.accepted);
        blocks.extend(self.offered.iter().flat_map(|offer| [offer.id(), offer.parent]));

        let own = self.own_statements();
        let is_relayed = |signed: &&Signed| match signed.statement {
            statement if signed.cloud == self.me && own.contains(&statement) => true,
            // A faulty cloud can send its complaint to one peer only. The other one needs it to follow.
            Statement::Complain(term) => term.next() == self.term && !mutant!(OrderingComplaintsNotRelayed),
            Statement::Offer(block) | Statement::Accept(block) => blocks.contains(&block),
            Statement::Enter { .. } => false,
        };

        // The first copy of a statement stays, so a peer cannot change the report by signing again.
        let mut relayed = BTreeMap::new();
        for signed in self.known().filter(is_relayed) {
            relayed.entry((signed.statement, signed.cloud)).or_insert(signed);
        }
        self.relayed = relayed.into_values().cloned().collect();
    }

    /// All signed statements that this cloud has. Some occur more than once.
    pub fn known(&self) -> impl Iterator<Item = &Signed> {
        self.relayed.iter().chain(self.inboxes.iter().flat_map(Inbox::statements))
    }

    /// The statements of this cloud's own report.
    pub fn relayed(&self) -> &[Signed] {
        &self.relayed
    }

    /// The last report that this cloud has taken from a peer.
    pub fn report_of(&self, peer: usize) -> &Report {
        &self.inboxes[peer].latest
    }

    pub(super) fn signers(&self, statement: Statement) -> CloudSet {
        self.known().filter(|it| it.statement == statement).map(|it| it.cloud).collect()
    }

    /// The blocks that the known statements name, in ascending order.
    pub(super) fn known_blocks(&self) -> BTreeSet<BlockId> {
        let mut blocks = named_blocks(self.known());
        blocks.extend(self.leaders_offer().map(|offer| offer.parent));
        blocks
    }

    /// The leader's signed offer in this term, if it is above the lock.
    pub(super) fn leaders_offer(&self) -> Option<&Block> {
        let offer = self.inboxes[self.term.leader()].latest.offer.as_ref()?;
        let is_new = offer.term == self.term && offer.rank() > self.lock;
        (is_new && self.is_offered(offer.id())).then_some(offer)
    }

    /// Whether the block's leader has signed its offer. No other cloud's offer is valid.
    pub(super) fn is_offered(&self, block: BlockId) -> bool {
        !self.signers(Statement::Offer(block)).is_empty()
    }

    /// Only certified blocks are fetched, so a faulty cloud cannot make this one store blocks of its own invention.
    fn missing(&self, blocks: BTreeSet<BlockId>, chain: &dyn Chain) -> Result<Vec<BlockId>, Fatal> {
        let executed = chain.executed().block;
        let mut missing = Vec::new();
        for block in blocks.into_iter().filter(|block| block.rank >= executed.rank) {
            if self.is_certified(&block, chain)? && chain.standing(&block)? == Standing::Missing {
                missing.push(block);
            }
        }
        Ok(missing)
    }
}

fn named_blocks<'a>(statements: impl IntoIterator<Item = &'a Signed>) -> BTreeSet<BlockId> {
    let named = |signed: &Signed| match signed.statement {
        Statement::Enter { highest: block, .. } | Statement::Offer(block) | Statement::Accept(block) => Some(block),
        Statement::Complain(_) => None,
    };
    statements.into_iter().filter_map(named).collect()
}
