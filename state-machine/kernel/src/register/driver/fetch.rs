//! Rule 1: fetches a certified block with its ancestors, and the bodies that executing them needs.
//!
//! Only a child's hash vouches for a block, so the blocks are fetched backwards, and their bodies forwards. A stack of
//! pages remembers the way, so that time is linear and memory is bounded. Each peer has its own stack, and so cannot
//! hold up what the other one serves.

use super::blocks::{self, AnyBlock, Point};
use super::chain::Host;
use super::items::{is_executed, missing_body, missing_values};
use super::me;
use crate::base::genesis::CLOUDS;
use crate::base::ids::{Hash, Tag};
use crate::base::records::{Fatal, Records, RecordsMut};
use crate::base::table::{Prefix, Record, Table};
use crate::finality::ledger::{Ledger, Tx};
use crate::ordering::{BlockId, Orderer};
use crate::register::{Kinds, MAX_CHANGES, RULES, Register};
use serde::{Deserialize, Serialize};

/// The most blocks and items together that a peer sends at once. The last block's items may exceed it.
pub const MAX_SENT_BLOCKS: usize = 4_096;
/// A page ends once it has so many blocks and items together.
const PAGE_SIZE: usize = 512;
/// The most pages that one step reads for each peer.
const PAGES_AT_ONCE: usize = 8;

/// The last block of each page, by peer and position. The target is at position 1, and each later one is an ancestor.
const PAGES: Table<BlockId> = Table::new(Prefix::FetchedPages);

impl Record for BlockId {}

#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub(super) struct Fetch {
    target: BlockId,
    /// The height of the stack. It is 0 while nothing is fetched.
    pages: u64,
}

/// What precedes the blocks of a page that are not held yet.
enum Page {
    /// A block that is not stored.
    Lacks(BlockId),
    /// The last block of an earlier page.
    Follows(BlockId),
    /// A held block. The others come with it, the lowest first.
    Extends(Point, Vec<(BlockId, AnyBlock)>),
}

/// What to ask one peer for.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Wants {
    /// A block, with its ancestors.
    pub block: Option<BlockId>,
    /// The bodies that a certified block or a stored change names. Their hashes vouch for them, whoever signed them.
    pub listed: Vec<Tag>,
    /// The bodies of the items that the peer waits for. They are admitted like any event's.
    pub announced: Vec<Tag>,
    /// The stored items that the peer waits for, and this cloud does not.
    pub items: Vec<Hash>,
}

impl Fetch {
    pub fn target(&self) -> Option<BlockId> {
        (self.pages > 0).then_some(self.target)
    }

    fn push(&mut self, records: &mut dyn RecordsMut, peer: usize, last: &BlockId) {
        self.pages += 1;
        PAGES.put(records, &self.key(peer), last);
    }

    fn pop(&mut self, records: &mut dyn RecordsMut, peer: usize) {
        PAGES.remove(records, &self.key(peer));
        self.pages -= 1;
    }

    fn key(&self, peer: usize) -> Vec<u8> {
        [&[peer as u8][..], &self.pages.to_be_bytes()].concat()
    }
}

impl Register {
    /// What this cloud lacks of the blocks that a peer has named, and of the items that it waits for.
    #[doc(hidden)]
    pub fn wants(
        &self,
        (ledger, records): (&Ledger, &dyn Records),
        kinds: &dyn Kinds,
        peer: usize,
        announced: &[Hash],
    ) -> Result<Wants, Fatal> {
        let mut wants = Wants::default();
        match self.lowest_page(records, peer)? {
            Some(Page::Lacks(block)) => wants.block = Some(block),
            Some(Page::Extends(_, blocks)) => {
                for (_, block) in &blocks {
                    wants.listed.extend(self.missing_bodies((ledger, records), kinds, block)?);
                }
            }
            Some(Page::Follows(_)) | None => {}
        }

        // A cloud that is far behind would refuse the keys of recent accounts, and can accept no offer anyway.
        for id in announced.iter().filter(|_| !self.is_far_behind()).take(2 * MAX_CHANGES) {
            // Under load, most of them wait here too.
            if !self.is_waiting(id) {
                if is_executed(records, id)? {
                    continue;
                }
                if let Some(tags) = missing_body(ledger, records, id)? {
                    wants.announced.extend(tags);
                    continue;
                }
            }

            let mut secrets = self.missing_secrets((ledger, records), kinds, id, RULES)?;
            secrets.extend(missing_values(ledger, records, id)?);
            if secrets.is_empty() && !self.waits(records, id)? {
                wants.items.push(*id);
            }
            wants.listed.extend(secrets);
        }
        Ok(wants)
    }

    /// The missing bodies that executing a block needs. A change's secrets show only once the change is here.
    fn missing_bodies(
        &self,
        (ledger, records): (&Ledger, &dyn Records),
        kinds: &dyn Kinds,
        block: &AnyBlock,
    ) -> Result<Vec<Tag>, Fatal> {
        let mut missing = Vec::new();
        for id in block.items() {
            match missing_body(ledger, records, id)? {
                Some(tags) => missing.extend(tags),
                None => missing.extend(self.missing_secrets((ledger, records), kinds, id, block.rules())?),
            }
        }
        Ok(missing)
    }

    /// The lowest page on a peer's stack.
    fn lowest_page(&self, records: &dyn Records, peer: usize) -> Result<Option<Page>, Fatal> {
        let fetch = &self.driver.fetches[peer];
        if fetch.pages == 0 {
            return Ok(None);
        }
        let mut at = PAGES.get(records, &fetch.key(peer))?.ok_or_else(|| Fatal("a page of blocks is gone".into()))?;

        let mut blocks = Vec::new();
        let mut size = 0;
        loop {
            if let Some(held) = self.held(records, &at)? {
                blocks.reverse();
                return Ok(Some(Page::Extends(held, blocks)));
            }
            if size >= PAGE_SIZE {
                return Ok(Some(Page::Follows(at)));
            }

            let Some(block) = blocks::load(records, &at)? else { return Ok(Some(Page::Lacks(at))) };
            size += 1 + block.items().len();
            let id = std::mem::replace(&mut at, block.parent());
            blocks.push((id, block));
        }
    }

    /// Stores a peer's blocks, as far as they are the missing one and its ancestors.
    pub(super) fn store_fetched(&self, tx: &mut Tx<'_>, peer: usize, fetched: &[AnyBlock]) -> Result<(), Fatal> {
        let Some(Page::Lacks(mut wanted)) = self.lowest_page(tx.records, peer)? else { return Ok(()) };

        for block in fetched {
            if block.id() != Some(wanted) || self.held(tx.records, &wanted)?.is_some() {
                break;
            }
            blocks::store(tx, &wanted, block);
            wanted = block.parent();
        }
        Ok(())
    }
}

impl Host<'_, '_> {
    /// Goes on with the blocks that each peer has named. Returns whether a further one is held now.
    pub(super) fn fetch(&mut self, orderer: &Orderer) -> Result<bool, Fatal> {
        let me = me(self.tx.ledger);
        let mut has_more = false;
        for peer in (0..CLOUDS).filter(|peer| *peer != me) {
            has_more |= self.fetch_from(orderer, peer)?;
        }
        Ok(has_more)
    }

    fn fetch_from(&mut self, orderer: &Orderer, peer: usize) -> Result<bool, Fatal> {
        let mut has_more = false;
        for _ in 0..PAGES_AT_ONCE {
            // The lowest block comes first, because the peer's later reports do not displace it.
            let wanted = orderer.wanted(peer, self)?.blocks;
            let fetch = &mut self.register.driver.fetches[peer];
            if fetch.target().is_none_or(|target| !wanted.contains(&target)) {
                while fetch.pages > 0 {
                    fetch.pop(self.tx.records, peer);
                }
                let Some(lowest) = wanted.first() else { return Ok(has_more) };
                fetch.target = *lowest;
                fetch.push(self.tx.records, peer, lowest);
            }

            match self.register.lowest_page(self.tx.records, peer)? {
                Some(Page::Lacks(_)) | None => return Ok(has_more),
                Some(Page::Follows(earlier)) => {
                    self.register.driver.fetches[peer].push(self.tx.records, peer, &earlier)
                }
                Some(Page::Extends(parent, blocks)) => {
                    let count = self.hold_complete(parent, &blocks)?;
                    has_more |= count > 0;
                    if count < blocks.len() {
                        return Ok(has_more);
                    }
                    self.register.driver.fetches[peer].pop(self.tx.records, peer);
                }
            }
        }

        self.register.work.is_behind = true;
        Ok(has_more)
    }

    /// Holds these descendants of `parent`, up to the first that lacks a body. Returns their number.
    fn hold_complete(&mut self, mut parent: Point, blocks: &[(BlockId, AnyBlock)]) -> Result<usize, Fatal> {
        for (count, (id, block)) in blocks.iter().enumerate() {
            if !self.register.missing_bodies((self.tx.ledger, self.tx.records), self.kinds, block)?.is_empty() {
                return Ok(count);
            }
            parent = blocks::hold(self.tx, id, block, parent)?;
        }
        Ok(blocks.len())
    }
}
