//! The rows about events as typed values, for a store that keeps them compactly (`tercet-pages`). That store needs to
//! know no layout of a row. Every value writes exactly the bytes from which it was read.

use crate::base::ids::{Hash, Tag};
use crate::base::records::{BODIES, Prefix};
use crate::base::transparency::{Leaf, Verdict, Vote};
pub use crate::finality::events::stored::{RecordParts, VoteHashes};
use crate::finality::logs::{self, LISTED_BYTES, TILE};
use std::sync::LazyLock;

const HASH_BYTES: usize = size_of::<Hash>();
/// A stored leaf follows its length.
const LENGTH_BYTES: usize = size_of::<u32>();
/// The keys of the audit log's entries, which are level 0 of its tree, start with these bytes.
const ENTRIES: &[u8] = &[Prefix::AuditEntries as u8, 0];
/// A tile of the audit log starts with its format and its number of hashes. Each hash follows its length.
const ENTRIES_HEAD_BYTES: usize = 2;
const HASH_LENGTH: &[u8] = &[HASH_BYTES as u8];
const ENTRY_BYTES: usize = 2 * (HASH_LENGTH.len() + HASH_BYTES);

/// The kinds of rows that hold up to 16 items.
#[derive(Debug, Clone, Copy)]
pub enum Tile {
    Leaves,
    /// A part of a tenant's list of events, from this position on.
    List(u64),
    /// Entries of the audit log.
    Entries,
    /// Inner nodes of a Merkle tree, which name no event.
    Nodes,
}

/// A part of a [`Tile`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Item<'a> {
    /// The leaf of a confirming vote of configuration 0.
    Confirmation { tag: Tag, vote: VoteHashes },
    /// An event and its position in this cloud's list.
    Listed { tag: Tag, seq: u64 },
    /// An entry of the audit log.
    Entry { tag: Tag, content: Hash },
    /// Anything else. A rejecting vote has a tag.
    Other { tag: Option<Tag>, bytes: &'a [u8] },
}

/// The key of a body: the event's position in this cloud's list, and the index among the event's contents.
#[derive(Debug, Clone, Copy)]
pub struct BodyKey {
    pub seq: u64,
    pub content: u8,
}

impl Tile {
    /// The kind of the tile under this key.
    pub fn of(key: &[u8]) -> Self {
        let is_in = |table: Prefix| key.first() == Some(&(table as u8));
        match key.last_chunk() {
            _ if is_in(Prefix::Leaves) => Self::Leaves,
            Some(tile) if is_in(Prefix::EventLists) => Self::List(u64::from_be_bytes(*tile).wrapping_mul(TILE)),
            _ if key.starts_with(ENTRIES) => Self::Entries,
            _ => Self::Nodes,
        }
    }

    /// The number of the tile under this key, if it holds entries of the audit log.
    pub fn number_in_audit_log(key: &[u8]) -> Option<u64> {
        key.strip_prefix(ENTRIES)?.try_into().ok().map(u64::from_be_bytes)
    }

    /// Splits a row into items. Together they are the whole row, whatever it contains.
    #[inline]
    pub fn items(self, row: &[u8]) -> impl Iterator<Item = Item<'_>> {
        let mut rest = row;
        std::iter::from_fn(move || {
            let length = match self {
                Self::Leaves => {
                    LENGTH_BYTES.saturating_add(rest.first_chunk().map_or(0, |it| u32::from_be_bytes(*it) as usize))
                }
                Self::List(_) => LISTED_BYTES,
                Self::Entries if rest.len() == row.len() => ENTRIES_HEAD_BYTES,
                Self::Entries => ENTRY_BYTES,
                Self::Nodes => rest.len(),
            };
            let bytes = rest.split_off(..length.min(rest.len())).filter(|bytes| !bytes.is_empty())?;
            Some(self.item(bytes).unwrap_or(Item::Other { tag: None, bytes }))
        })
    }

    #[inline]
    fn item(self, bytes: &[u8]) -> Option<Item<'_>> {
        match self {
            Self::Leaves => {
                let (tag, rest) = bytes.strip_prefix(CONFIRMATION.head.as_slice())?.split_first_chunk()?;
                Some(match rest.strip_prefix(&[CONFIRMATION.verdict]).map(<[u8]>::as_chunks) {
                    Some((&[content, envelope], [])) => {
                        let vote = VoteHashes { content: Hash(content), envelope: Hash(envelope) };
                        Item::Confirmation { tag: Tag(*tag), vote }
                    }
                    _ => Item::Other { tag: Some(Tag(*tag)), bytes },
                })
            }
            Self::List(_) => {
                let (seq, tag) = logs::decode_listed(bytes.try_into().ok()?);
                Some(Item::Listed { tag, seq })
            }
            Self::Entries => {
                let (tag, rest) = bytes.strip_prefix(HASH_LENGTH)?.split_first_chunk()?;
                Some(Item::Entry { tag: Tag(*tag), content: Hash(rest.strip_prefix(HASH_LENGTH)?.try_into().ok()?) })
            }
            Self::Nodes => None,
        }
    }
}

impl Item<'_> {
    /// The tag of the event that the item is about.
    #[inline]
    pub fn tag(&self) -> Option<&Tag> {
        match self {
            Self::Confirmation { tag, .. } | Self::Listed { tag, .. } | Self::Entry { tag, .. } => Some(tag),
            Self::Other { tag, .. } => tag.as_ref(),
        }
    }

    /// Appends the item to its tile's row.
    pub fn write(&self, row: &mut Vec<u8>) {
        let mut put = |parts: &[&[u8]]| parts.iter().for_each(|part| row.extend_from_slice(part));
        match self {
            Self::Confirmation { tag, vote } => {
                put(&[&CONFIRMATION.head, &tag.0, &[CONFIRMATION.verdict], &vote.content.0, &vote.envelope.0]);
            }
            Self::Listed { tag, seq } => put(&[&logs::encode_listed(*seq, tag)]),
            Self::Entry { tag, content } => put(&[HASH_LENGTH, &tag.0, HASH_LENGTH, &content.0]),
            Self::Other { bytes, .. } => put(&[bytes]),
        }
    }
}

impl BodyKey {
    #[inline]
    pub fn decode(key: &[u8]) -> Option<Self> {
        let [BODIES, seq @ .., content] = key else { return None };
        Some(Self { seq: u64::from_be_bytes(seq.try_into().ok()?), content: *content })
    }

    pub fn encode(self) -> Vec<u8> {
        logs::keys::body(self.seq, self.content.into())
    }
}

/// The stored leaf of a confirming vote is `head`, the tag, `verdict`, and the hashes of content and envelope.
struct Confirmation {
    head: Vec<u8>,
    verdict: u8,
}

static CONFIRMATION: LazyLock<Confirmation> = LazyLock::new(|| {
    let (tag, hash) = (Tag([0; HASH_BYTES]), Hash([0; HASH_BYTES]));
    let leaf = Leaf::Vote(Vote { config: 0, tag, verdict: Verdict::Confirm, content: hash, envelope: hash }).bytes();
    let verdict_at = leaf.len() - 2 * HASH_BYTES - 1;
    let head = [&(leaf.len() as u32).to_be_bytes(), &leaf[..verdict_at - HASH_BYTES]].concat();
    Confirmation { head, verdict: leaf[verdict_at] }
});
