//! The register as the ordering protocol sees it.

use super::blocks::{self, AnyBlock, Point};
use super::items;
use crate::base::ids::Hash;
use crate::base::records::Fatal;
use crate::base::time::Millis;
use crate::base::transparency::Verdict;
use crate::domains::view::Facts;
use crate::finality::events::RecordedVote;
use crate::finality::ledger::Tx;
use crate::ordering::{Block, BlockId, Chain, Executed, Header, Rank, Signed, Standing};
use crate::register::apply::own;
use crate::register::{Changed, Fact, Kinds, LINKS, Register, link};

/// The most blocks that are executed at once, so that no Raft command takes long.
const EXECUTED_AT_ONCE: u64 = 256;

pub(super) struct Host<'a, 't> {
    pub register: &'a mut Register,
    pub tx: &'a mut Tx<'t>,
    pub kinds: &'a dyn Kinds,
    facts: &'a mut dyn Facts<Fact>,
    changed: &'a mut Changed,
    executed: BlockId,
    sealed: BlockId,
}

impl<'a, 't> Host<'a, 't> {
    pub fn new(
        register: &'a mut Register,
        tx: &'a mut Tx<'t>,
        kinds: &'a dyn Kinds,
        facts: &'a mut dyn Facts<Fact>,
        changed: &'a mut Changed,
    ) -> Result<Self, Fatal> {
        let (executed, sealed) = Default::default();
        let mut host = Self { register, tx, kinds, facts, changed, executed, sealed };
        host.read_ends()?;
        Ok(host)
    }

    /// Looks up the ids of the last executed and the last sealed block.
    fn read_ends(&mut self) -> Result<(), Fatal> {
        let records = &*self.tx.records;
        self.executed = self.register.executed_id(records)?;
        self.sealed = blocks::id_at(records, self.register.executed_at(records, self.register.sealed)?)?;
        Ok(())
    }

    fn point(&self, block: &BlockId) -> Result<Point, Fatal> {
        self.register.held(self.tx.records, block)?.ok_or_else(|| Fatal(format!("block {} is not held", block.hash)))
    }
}

impl Chain for Host<'_, '_> {
    fn standing(&self, block: &BlockId) -> Result<Standing, Fatal> {
        Ok(match self.register.held(self.tx.records, block)? {
            Some(point) if self.register.extends_seal(self.tx.records, point)? => Standing::Held,
            None if block.rank > self.sealed.rank => Standing::Missing,
            _ => Standing::Obsolete,
        })
    }

    fn header(&self, block: &BlockId) -> Result<Header, Fatal> {
        match blocks::load(self.tx.records, block)? {
            Some(block) => Ok(block.header()),
            None if *block == BlockId::default() => Ok(Header::default()),
            None => Err(Fatal(format!("block {} is gone", block.hash))),
        }
    }

    fn is_agreed(&self, block: &BlockId) -> Result<bool, Fatal> {
        let ledger = &*self.tx.ledger;
        let Rank::Legacy { number } = block.rank else { return Ok(false) };
        if *block == BlockId::default() {
            return Ok(true);
        }

        let Some(tenant) = ledger.tenant(&own(LINKS)) else { return Ok(false) };
        let tag = tenant.secret.tag(&ledger.fed, &tenant.id, &link::key(number));
        let Some(record) = self.tx.record(&tag)? else { return Ok(false) };

        // A predecessor's votes on its successor's numbers are void.
        let salted = tenant.secret.salted_content(&block.hash);
        let counts = |vote: &&RecordedVote| {
            vote.verdict() == Verdict::Confirm && vote.vote.content == salted && ledger.counts_for_block(vote, number)
        };
        Ok(ledger.genesis.is_quorum(ledger.genesis.set(record.votes.iter().filter(counts).map(|vote| &vote.cloud))))
    }

    fn is_convicted(&self, cloud: usize, epoch: u32) -> bool {
        let ledger = &*self.tx.ledger;
        let cloud = &ledger.genesis.voters[cloud].cloud;

        // A conviction covers all epochs from one replacement to the next.
        let replacements = ledger.roots.replacements(cloud, epoch);
        ledger.memory.frozen.iter().any(|(of, lied)| of == cloud && ledger.replacements_before(lied) == replacements)
    }

    fn executed(&self) -> Executed {
        Executed { block: self.executed, results: self.register.head().results }
    }

    fn sealed(&self) -> BlockId {
        self.sealed
    }

    fn waiting_items(&self) -> Result<Vec<Hash>, Fatal> {
        self.register.next_items(self.tx, self.kinds)
    }

    fn waiting_since(&self) -> Result<Option<Millis>, Fatal> {
        self.register.first_arrival(self.tx, self.kinds)
    }

    fn admits(&self, listed: &[Hash]) -> Result<bool, Fatal> {
        items::admits(self.register, self.tx, self.kinds, listed)
    }

    fn store(&mut self, block: &Block) -> Result<(), Fatal> {
        let block = AnyBlock::Offered(block.clone());
        let id = block.id().expect("an offered block has an id");
        blocks::store(self.tx, &id, &block);

        // A first lock may lack an ancestor. A block on it is then held once it has been fetched.
        match self.register.held(self.tx.records, &block.parent())? {
            Some(parent) => blocks::hold(self.tx, &id, &block, parent).map(drop),
            None => Ok(()),
        }
    }

    fn execute(&mut self, block: &BlockId) -> Result<(), Fatal> {
        let before = self.register.head();
        let target = self.point(block)?;
        let next = blocks::ancestor(self.tx.records, target, before.results.height + EXECUTED_AT_ONCE)?;
        self.register.go_to(self.tx, next.place, self.kinds, self.facts, self.changed)?;

        // A correct cloud has seen the seal that a certified block names. Waiting for the latest seal would keep an
        // undo record of every block.
        let sealed = self.register.last_link(self.tx.records)?.map_or(0, |link| link.sealed.min(link.height));
        self.register.seal(self.tx, sealed);

        // A cloud that has stopped must not try again without a pause.
        let head = self.register.head();
        self.register.work.is_behind |= head != before && head.place != target.place;
        self.read_ends()
    }

    fn seal(&mut self, block: &BlockId, accepts: &[Signed]) -> Result<(), Fatal> {
        let height = self.point(block)?.height;
        self.register.seal(self.tx, height);
        blocks::keep_seal(self.tx.records, height, accepts);
        self.sealed = *block;
        Ok(())
    }
}
