//! A cloud's blocks and items in memory. Executing a block only hashes it.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use tercet_kernel::base::genesis::CloudSet;
use tercet_kernel::base::ids::Hash;
use tercet_kernel::base::records::Fatal;
use tercet_kernel::base::time::Millis;
use tercet_kernel::base::wire::sha256_of;
use tercet_kernel::ordering::{Block, BlockId, Chain, Executed, Header, Results, Signed, Standing};

/// The most items in a block.
const MAX_ITEMS: usize = 32;
/// An item that no cloud admits.
pub const FORBIDDEN: &str = "forbidden";

/// A block of a term, or a legacy block.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Stored {
    pub parent: BlockId,
    pub header: Header,
    pub items: Vec<Hash>,
}

#[derive(Debug, Clone, Default)]
pub struct Blocks(pub BTreeMap<BlockId, Rc<Stored>>);

#[derive(Clone, Default)]
pub struct MemoryChain {
    /// Each block comes with its ancestors and their items.
    pub blocks: Blocks,
    /// The arrival of each item.
    pub items: BTreeMap<Hash, Millis>,
    pub executed: BlockId,
    pub sealed: BlockId,
    /// The clouds whose accepts came with the last seal.
    pub sealed_by: CloudSet,
    /// The legacy blocks for which the mirrors hold a quorum's votes.
    pub agreed: BTreeSet<BlockId>,
    /// The cloud whose first epoch is convicted.
    pub convicted: Option<usize>,
}

/// An item's id is its name, so that traces can show it.
pub fn item(name: &str) -> Hash {
    let mut id = [0; 32];
    id[..name.len()].copy_from_slice(name.as_bytes());
    Hash(id)
}

pub fn item_name(item: &Hash) -> &str {
    str::from_utf8(&item.0).unwrap().trim_end_matches('\0')
}

impl From<&Block> for Stored {
    fn from(block: &Block) -> Self {
        Self { parent: block.parent, header: block.header, items: block.items.clone() }
    }
}

impl Blocks {
    /// A block and its ancestors, the highest first.
    pub fn ancestry(&self, block: BlockId) -> impl Iterator<Item = (&BlockId, &Rc<Stored>)> {
        std::iter::successors(self.0.get_key_value(&block), |(_, stored)| self.0.get_key_value(&stored.parent))
    }

    pub fn descends(&self, block: BlockId, from: BlockId) -> bool {
        from == BlockId::default() || self.ancestry(block).any(|(id, _)| *id == from)
    }

    pub fn header(&self, block: BlockId) -> Header {
        self.0.get(&block).map_or_else(Header::default, |stored| stored.header)
    }

    pub fn results(&self, block: BlockId) -> Results {
        Results { hash: sha256_of(&[b"results", &block.hash.0]), height: self.header(block).height }
    }
}

impl MemoryChain {
    pub fn add_item(&mut self, item: Hash, now: Millis) {
        self.items.entry(item).or_insert(now);
    }

    /// Copies a block with its ancestors and their items, if the source has it.
    pub fn fetch(&mut self, source: &Blocks, block: BlockId, now: Millis) {
        for (id, stored) in source.ancestry(block) {
            if self.blocks.0.insert(*id, stored.clone()).is_some() {
                break;
            }
            stored.items.iter().for_each(|item| self.add_item(*item, now));
        }
    }

    pub fn has_executed(&self, item: &Hash) -> bool {
        self.blocks.ancestry(self.executed).any(|(_, stored)| stored.items.contains(item))
    }

    /// The admissible items with their arrival, the oldest first.
    fn waiting(&self) -> Vec<(Millis, Hash)> {
        let executed = BTreeSet::from_iter(self.blocks.ancestry(self.executed).flat_map(|(_, stored)| &stored.items));
        let admissible = self.items.iter().filter(|(id, _)| **id != item(FORBIDDEN) && !executed.contains(id));
        let mut waiting = Vec::from_iter(admissible.map(|(id, since)| (*since, *id)));
        waiting.sort_unstable();
        waiting
    }

    fn holds(&self, block: &BlockId) -> bool {
        *block == BlockId::default() || self.blocks.0.contains_key(block)
    }
}

impl Chain for MemoryChain {
    fn standing(&self, block: &BlockId) -> Result<Standing, Fatal> {
        Ok(match self.holds(block) {
            false => Standing::Missing,
            true if self.blocks.descends(*block, self.sealed) => Standing::Held,
            true => Standing::Obsolete,
        })
    }

    fn header(&self, block: &BlockId) -> Result<Header, Fatal> {
        self.holds(block).then(|| self.blocks.header(*block)).ok_or(Fatal("it builds on a block that it lacks".into()))
    }

    fn is_agreed(&self, block: &BlockId) -> Result<bool, Fatal> {
        Ok(*block == BlockId::default() || self.agreed.contains(block))
    }

    fn is_convicted(&self, cloud: usize, epoch: u32) -> bool {
        self.convicted == Some(cloud) && epoch == 0
    }

    fn executed(&self) -> Executed {
        Executed { block: self.executed, results: self.blocks.results(self.executed) }
    }

    fn sealed(&self) -> BlockId {
        self.sealed
    }

    fn waiting_items(&self) -> Result<Vec<Hash>, Fatal> {
        Ok(self.waiting().into_iter().take(MAX_ITEMS).map(|(_, item)| item).collect())
    }

    fn waiting_since(&self) -> Result<Option<Millis>, Fatal> {
        Ok(self.waiting().first().map(|(since, _)| *since))
    }

    fn admits(&self, items: &[Hash]) -> Result<bool, Fatal> {
        let admissible = self.waiting().iter().filter(|(_, item)| items.contains(item)).count();
        Ok(admissible == items.len() && items.len() <= MAX_ITEMS)
    }

    fn store(&mut self, block: &Block) -> Result<(), Fatal> {
        self.blocks.0.insert(block.id(), Rc::new(block.into()));
        Ok(())
    }

    fn execute(&mut self, block: &BlockId) -> Result<(), Fatal> {
        if self.standing(block)? != Standing::Held {
            return Err(Fatal("it executes a block that it lacks, or rolls back a sealed one".into()));
        }
        self.executed = *block;
        Ok(())
    }

    fn seal(&mut self, block: &BlockId, accepts: &[Signed]) -> Result<(), Fatal> {
        if !self.blocks.descends(self.executed, *block) || !self.blocks.descends(*block, self.sealed) {
            return Err(Fatal("it seals a block that it has not executed, or one beside its last seal".into()));
        }
        self.sealed = *block;
        self.sealed_by = accepts.iter().map(|signed| signed.cloud).collect();
        Ok(())
    }
}
