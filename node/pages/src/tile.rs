//! Packs a tile of leaves, of listed events or of audit log entries. An item that can be rebuilt from an event's hashes
//! becomes a reference to that event, mostly of one byte. Any other item is stored as it is.
//!
//! Each item starts with a varint. An odd one is twice the length of the bytes that follow, plus one. An even one is
//! twice the zigzag-encoded distance from the event of the reference before it.

use crate::bytes::{damaged, put_number, take, take_number};
use crate::layout::{AUDIT_LOG, LEAVES, LISTS, Tag};
use std::sync::LazyLock;
use tercet_core::ids::{self, Hash};
use tercet_core::records::Broken;
use tercet_core::transparency::{Leaf, Verdict, Vote};

/// The size of an item of a list: a position and a tag.
const LISTED_BYTES: usize = 40;
/// A tile of the audit log starts with its format and its number of hashes. Each hash follows its length.
const AUDIT_HEAD_BYTES: usize = 2;
const ENTRY_BYTES: usize = 66;
/// The items in a full tile.
const TILE: u64 = 16;

/// The stored leaf of a confirming vote is `head`, the tag, `verdict`, and the hashes of content and envelope.
struct Confirmation {
    head: Vec<u8>,
    verdict: u8,
}

static CONFIRMATION: LazyLock<Confirmation> = LazyLock::new(|| {
    let (tag, hash) = (ids::Tag([0; 32]), Hash([0; 32]));
    let leaf = Leaf::Vote(Vote { config: 0, tag, verdict: Verdict::Confirm, content: hash, envelope: hash }).bytes();
    let (head, rest) = leaf.split_at(leaf.len() - 97);
    Confirmation { head: [&(leaf.len() as u32).to_be_bytes(), head].concat(), verdict: rest[32] }
});

#[derive(Clone, Copy)]
pub enum Shape {
    Leaves,
    /// A part of a tenant's list of events, from this position on.
    List(u64),
    Entries,
    /// Inner nodes of a Merkle tree, which repeat nothing.
    Opaque,
}

/// The event that an item is about.
pub struct Subject<'a> {
    pub tag: &'a Tag,
    /// The hashes of content and envelope, if the item is a confirming vote.
    pub answer: Option<&'a [u8]>,
}

impl Shape {
    pub fn of(key: &[u8]) -> Self {
        match (key, key.last_chunk()) {
            ([LEAVES, ..], _) => Self::Leaves,
            ([LISTS, ..], Some(tile)) => Self::List(u64::from_be_bytes(*tile).wrapping_mul(TILE)),
            ([AUDIT_LOG, 0, ..], _) => Self::Entries,
            _ => Self::Opaque,
        }
    }

    /// Splits a row into items. Together they are the whole row, whatever it contains.
    pub fn items(self, row: &[u8]) -> impl Iterator<Item = &[u8]> {
        let mut rest = row;
        std::iter::from_fn(move || {
            let length = match self {
                Self::Leaves => rest.first_chunk().map_or(4, |it| (u32::from_be_bytes(*it) as usize).saturating_add(4)),
                Self::List(_) => LISTED_BYTES,
                Self::Entries if rest.len() == row.len() => AUDIT_HEAD_BYTES,
                Self::Entries => ENTRY_BYTES,
                Self::Opaque => rest.len(),
            };
            rest.split_off(..length.min(rest.len())).filter(|item| !item.is_empty())
        })
    }

    pub fn subject(self, item: &[u8]) -> Option<Subject<'_>> {
        match self {
            Self::Leaves => {
                let (tag, rest) = item.strip_prefix(CONFIRMATION.head.as_slice())?.split_first_chunk()?;
                let answer = rest.strip_prefix(&[CONFIRMATION.verdict]).filter(|answer| answer.len() == 64);
                Some(Subject { tag, answer })
            }
            Self::List(_) => Some(Subject { tag: item.get(8..)?.first_chunk()?, answer: None }),
            Self::Entries => Some(Subject { tag: item.get(1..)?.first_chunk()?, answer: None }),
            Self::Opaque => None,
        }
    }

    /// The bytes of an item that follow a reference: for a list, the end of the event's position.
    fn extra(self) -> std::ops::Range<usize> {
        if matches!(self, Self::List(_)) { 7..8 } else { 0..0 }
    }

    /// Appends the item that an event with this cell of hashes has, if there is one.
    fn rebuild(self, hashes: &[u8], extra: &[u8], out: &mut Vec<u8>) -> Option<()> {
        let (tag, answer) = hashes.split_at_checked(32)?;
        let mut put = |parts: &[&[u8]]| parts.iter().for_each(|part| out.extend_from_slice(part));
        match self {
            Self::Leaves => put(&[&CONFIRMATION.head, tag, &[CONFIRMATION.verdict], answer.get(..64)?]),
            Self::List(first) => put(&[&first.to_be_bytes()[..7], extra, tag]),
            Self::Entries => put(&[&[32], tag, &[32], answer.get(..32)?]),
            Self::Opaque => return None,
        }
        Some(())
    }
}

/// Builds a packed tile, item by item.
pub struct Packer {
    shape: Shape,
    last: u64,
    rebuilt: Vec<u8>,
    pub packed: Vec<u8>,
}

impl Packer {
    pub fn new(shape: Shape) -> Self {
        Self { shape, last: 0, rebuilt: Vec::new(), packed: Vec::new() }
    }

    /// Adds an item. `event` is the number and the cell of hashes of its subject, if that is known.
    pub fn push(&mut self, item: &[u8], event: Option<(u64, &[u8])>) {
        self.rebuilt.clear();
        if let Some(((number, hashes), extra)) = event.zip(item.get(self.shape.extra()))
            && self.shape.rebuild(hashes, extra, &mut self.rebuilt).is_some()
            && self.rebuilt == item
        {
            let distance = number.wrapping_sub(std::mem::replace(&mut self.last, number)) as i64;
            put_number(&mut self.packed, ((distance << 1 ^ distance >> 63) as u64) << 1);
            self.packed.extend_from_slice(extra);
        } else {
            put_number(&mut self.packed, (item.len() as u64) << 1 | 1);
            self.packed.extend_from_slice(item);
        }
    }
}

/// The cells of hashes to which a tile refers.
pub trait Hashes {
    fn of(&mut self, event: u64) -> Result<&[u8], Broken>;
}

pub fn unpack(shape: Shape, mut packed: &[u8], hashes: &mut impl Hashes) -> Result<Vec<u8>, Broken> {
    let (mut row, mut last) = (Vec::with_capacity(2 << 10), 0_u64);
    while !packed.is_empty() {
        let start = take_number(&mut packed)?;
        if start & 1 == 1 {
            row.extend_from_slice(take(&mut packed, start >> 1)?);
            continue;
        }
        let zigzag = start >> 1;
        last = last.wrapping_add(zigzag >> 1 ^ (zigzag & 1).wrapping_neg());
        let extra = take(&mut packed, shape.extra().len() as u64)?;
        shape.rebuild(hashes.of(last)?, extra, &mut row).ok_or_else(|| damaged("a tile names an unknown event"))?;
    }
    Ok(row)
}
