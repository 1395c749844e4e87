//! Stored blocks and seals. A block is *held* once its ancestors are here, and the bodies that executing them needs. It
//! then has a number, and a row among the links that the register executes.

use crate::base::ids::Hash;
use crate::base::records::{Fatal, Records, RecordsMut};
use crate::base::table::{Prefix, Record, Table};
use crate::finality::ledger::Tx;
use crate::ordering::{Block, BlockId, Header, Rank, Signed};
use crate::register::apply::Head;
use crate::register::link::{self, Place};
use crate::register::objects::{LINKS, UNDO, Written, key_of_link};
use crate::register::{Register, link_at};
use serde::{Deserialize, Serialize};

const OFFERED: Table<Block> = Table::new(Prefix::OfferedBlocks);
/// By hash. A legacy block that this cloud has executed under older rules has no row.
const HELD: Table<Held> = Table::new(Prefix::HeldBlocks);
/// The latest seal within each range of heights, by the number of that range.
const SEALS: Table<Seal> = Table::new(Prefix::Seals);

/// A seal is several times as large as a block, and also proves the block's ancestors. So one is kept in so many.
const BLOCKS_PER_SEAL: u64 = 64;

/// A block of either protocol.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AnyBlock {
    Legacy { number: u64, link: link::Block },
    Offered(Block),
}

/// Names a held block.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Point {
    pub place: Place,
    pub height: u64,
}

#[derive(Serialize, Deserialize)]
struct Held {
    at: Point,
    /// An ancestor. The distances follow the skew-binary numbers, so any ancestor is a logarithmic number of jumps away.
    jump: Point,
}

#[derive(Serialize, Deserialize)]
struct Seal {
    height: u64,
    accepts: Vec<Signed>,
}

impl Record for Block {}
impl Record for Held {}
impl Record for Seal {}

impl AnyBlock {
    /// Returns `None` for a legacy block that no event could carry.
    pub fn id(&self) -> Option<BlockId> {
        match self {
            Self::Legacy { number, link } => {
                Some(legacy_id(Place { number: *number, link: link.encode(*number)?.hash() }))
            }
            Self::Offered(block) => Some(block.id()),
        }
    }

    pub fn parent(&self) -> BlockId {
        match self {
            Self::Legacy { link, .. } => legacy_id(link.parent),
            Self::Offered(block) => block.parent,
        }
    }

    pub fn header(&self) -> Header {
        match self {
            Self::Legacy { link, .. } => {
                Header { height: link.height, time: link.time, results: link.results, sealed: link.sealed }
            }
            Self::Offered(block) => block.header,
        }
    }

    pub fn items(&self) -> &[Hash] {
        match self {
            Self::Legacy { link, .. } => &link.changes,
            Self::Offered(block) => &block.items,
        }
    }

    pub(super) fn rules(&self) -> u32 {
        match self {
            Self::Legacy { link, .. } => link.rules,
            Self::Offered(block) => block.rules,
        }
    }
}

pub(super) fn legacy_id(place: Place) -> BlockId {
    BlockId { rank: Rank::Legacy { number: place.number }, hash: place.link }
}

/// The id of a held block.
pub(super) fn id_at(records: &dyn Records, place: Place) -> Result<BlockId, Fatal> {
    let offered = OFFERED.get(records, &place.link.0)?;
    Ok(offered.map_or(legacy_id(place), |block| BlockId { rank: block.rank(), hash: place.link }))
}

pub(super) fn load(records: &dyn Records, id: &BlockId) -> Result<Option<AnyBlock>, Fatal> {
    Ok(match id.rank {
        Rank::Legacy { number } => {
            link_at(records, &Place { number, link: id.hash })?.map(|link| AnyBlock::Legacy { number, link })
        }
        Rank::Term { .. } => OFFERED.get(records, &id.hash.0)?.map(AnyBlock::Offered),
    })
}

/// A stored block and its ancestors above the height `above`, the highest first. The list ends early at a missing
/// block, or once it has `most` blocks and items together.
pub fn ancestors(records: &dyn Records, from: &BlockId, above: u64, most: usize) -> Result<Vec<AnyBlock>, Fatal> {
    let mut blocks = Vec::new();
    let mut size = 0;
    let mut next = *from;
    while size < most
        && let Some(block) = load(records, &next)?.filter(|block| block.header().height > above)
    {
        size += 1 + block.items().len();
        next = block.parent();
        blocks.push(block);
    }
    Ok(blocks)
}

/// Stores a block that need not be held yet.
pub(super) fn store(tx: &mut Tx<'_>, id: &BlockId, block: &AnyBlock) {
    match block {
        AnyBlock::Legacy { number, link } => {
            let written = Written { link: link.clone(), by: tx.ledger.me.clone(), since: tx.ledger.now() };
            LINKS.put(tx.records, &key_of_link(&Place { number: *number, link: id.hash }), &written);
        }
        AnyBlock::Offered(block) => OFFERED.put(tx.records, &id.hash.0, block),
    }
}

/// Records that a stored block is held. The caller has checked its bodies.
pub(super) fn hold(tx: &mut Tx<'_>, id: &BlockId, block: &AnyBlock, parent: Point) -> Result<Point, Fatal> {
    let place = match block {
        AnyBlock::Legacy { number, .. } => Place { number: *number, link: id.hash },
        AnyBlock::Offered(block) => write_link(tx, id, block, parent.place),
    };

    // Two jumps of equal length merge into one.
    let first = jump(tx.records, parent)?;
    let second = jump(tx.records, first)?;
    let jump = if parent.height - first.height == first.height - second.height { second } else { parent };

    let at = Point { place, height: parent.height + 1 };
    HELD.put(tx.records, &id.hash.0, &Held { at, jump });
    Ok(at)
}

/// Stores an offered block in the form in which the register executes it. Its number also counts the renewals, so that
/// a restore shows in it.
fn write_link(tx: &mut Tx<'_>, id: &BlockId, block: &Block, parent: Place) -> Place {
    let renewals: u64 = block.term.era.epochs.into_iter().map(u64::from).sum();
    let place = Place { number: parent.number.max(renewals << u32::BITS) + 1, link: id.hash };

    let Header { height, time, results, sealed } = block.header;
    let link = link::Block { changes: block.items.clone(), height, parent, results, rules: block.rules, sealed, time };
    let by = tx.ledger.genesis.voters[block.term.leader()].cloud.clone();
    LINKS.put(tx.records, &key_of_link(&place), &Written { link, by, since: tx.ledger.now() });
    place
}

/// The block to which a held one jumps, or else that block itself.
fn jump(records: &dyn Records, from: Point) -> Result<Point, Fatal> {
    Ok(HELD.get(records, &from.place.link.0)?.map_or(from, |held| held.jump))
}

fn parent(records: &dyn Records, of: Point) -> Result<Point, Fatal> {
    let link = link_at(records, &of.place)?.ok_or_else(|| Fatal(format!("held block {} is gone", of.place.link)))?;
    Ok(Point { place: link.parent, height: of.height - 1 })
}

/// A held block's ancestor at this height, or the block itself if it is no higher.
pub(super) fn ancestor(records: &dyn Records, mut at: Point, height: u64) -> Result<Point, Fatal> {
    while at.height > height {
        let further = jump(records, at)?;
        at = if (height..at.height).contains(&further.height) { further } else { parent(records, at)? };
    }
    Ok(at)
}

pub(super) fn keep_seal(records: &mut dyn RecordsMut, height: u64, accepts: &[Signed]) {
    SEALS.put(records, &(height / BLOCKS_PER_SEAL).to_be_bytes(), &Seal { height, accepts: accepts.to_vec() });
}

/// The accepts of the first kept seal at or above this height.
pub(in crate::register) fn seal_at(records: &dyn Records, height: u64) -> Result<Option<Vec<Signed>>, Fatal> {
    let seals = SEALS.range(records, &(height / BLOCKS_PER_SEAL).to_be_bytes(), &[u8::MAX], 2)?;
    Ok(seals.into_iter().find(|(_, seal)| seal.height >= height).map(|(_, seal)| seal.accepts))
}

impl Register {
    /// The block with this id, if it is held. It may still conflict with the sealed one.
    pub(super) fn held(&self, records: &dyn Records, id: &BlockId) -> Result<Option<Point>, Fatal> {
        if *id == BlockId::default() {
            return Ok(Some(Point::default()));
        }
        if let Some(held) = HELD.get(records, &id.hash.0)? {
            return Ok(Some(held.at));
        }

        // Older rules marked no block, but an executed one is held. Below the seal, no body is needed any more.
        let Rank::Legacy { number } = id.rank else { return Ok(None) };
        let place = Place { number, link: id.hash };
        let Some(link) = link_at(records, &place)? else { return Ok(None) };
        let height = link.height;
        let is_held = height < self.sealed
            || (height <= self.head().results.height && self.executed_at(records, height)? == place);
        Ok(is_held.then_some(Point { place, height }))
    }

    /// The executed block at a height from the sealed one to the last.
    pub(super) fn executed_at(&self, records: &dyn Records, height: u64) -> Result<Place, Fatal> {
        if height == self.head().results.height {
            return Ok(self.head().place);
        }

        let before = UNDO.first_field::<Head>(records, &(height + 1).to_be_bytes())?;
        before.map(|head| head.place).ok_or_else(|| Fatal(format!("the undo record of block {} is gone", height + 1)))
    }

    /// Whether a held block is the sealed one, or descends from it.
    pub(super) fn extends_seal(&self, records: &dyn Records, block: Point) -> Result<bool, Fatal> {
        let mut at = ancestor(records, block, self.head().results.height)?;
        while at.height >= self.sealed {
            if self.executed_at(records, at.height)? == at.place {
                return Ok(true);
            }
            if at.height == self.sealed {
                break;
            }
            at = parent(records, at)?;
        }
        Ok(false)
    }
}
