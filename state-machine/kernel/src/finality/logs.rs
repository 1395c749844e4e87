//! Storage for the clouds' logs (leaves, Merkle nodes, audits), and the keys of all tables that grow with the number of
//! events. It does not interpret leaves; `events/` and `mirrors/` do.

use crate::base::ids::{CloudId, EpochId, Hash, Tag, TenantId};
use crate::base::prefix::Prefix;
use crate::base::records::{BODIES, EVENTS, Fatal, Records, RecordsMut};
use crate::base::transparency::{Audit, Frontier, Leaf, Nodes, SignedNote, leaf_hash, node_hash, root_at};
use crate::finality::leaf_hashes::LeafHashes;
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;
use std::collections::BTreeMap;

/// The maximum number of signed checkpoints kept per epoch that do not match this cloud's mirror of the epoch's log.
pub(crate) const MAX_STRAYS: usize = 4;

/// The state of one cloud's log in one epoch: either this cloud's own log, or its mirror of another cloud's.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[doc(hidden)]
pub struct Log {
    pub frontier: Frontier,
    /// The latest signed checkpoint of this log for which all leaves are mirrored here. A cloud does not use this field
    /// for its own current log.
    pub(crate) note: Option<SignedNote>,
    /// For each auditing cloud, the (size, root) up to which it audited this log. Each root matches the leaves stored
    /// here.
    pub audits: BTreeMap<CloudId, (u64, Hash)>,
    /// Audits of this log that other clouds reported, but that are ahead of the leaves stored here or contradict them.
    pub(crate) claims: BTreeMap<CloudId, (u64, Hash)>,
    /// Checkpoints that this log's cloud signed, but that do not match this mirror or arrived after a conviction ended
    /// the auditing of this epoch. The audits in them count once that cloud is convicted.
    pub(crate) strays: Vec<SignedNote>,
    /// Whether a later epoch has replaced this log's epoch. A closed log accepts no leaves beyond the point that the
    /// later epoch continues from.
    pub(crate) closed: bool,
}

impl Log {
    pub fn size(&self) -> u64 {
        self.frontier.size()
    }

    /// Whether the checkpoint's root equals the root of the leaves stored here, at the checkpoint's size.
    pub(crate) fn fits(&self, nodes: &StoredNodes<'_>, note: &SignedNote) -> Result<bool, Fatal> {
        let size = note.body.size;
        let root = note.body.root;
        Ok(size <= self.size() && nodes.root(&self.frontier, size)? == root)
    }

    /// Keeps a checkpoint that could not be audited, because it does not match the mirror or its cloud is convicted.
    /// The checkpoint is skipped if a kept one already covers as much of every log, and it replaces the kept
    /// checkpoints that it covers. Only the checkpoints that `alike` marks are compared with it, so that checkpoints
    /// from different branches of a forked log do not replace each other. Returns the skipped or replaced checkpoints.
    pub(crate) fn keep_stray(&mut self, note: &SignedNote, alike: &[bool]) -> Vec<SignedNote> {
        let says_all_of = |more: &SignedNote, less: &SignedNote| {
            let audits = less.body.audits.iter().all(|audit| {
                let same = |other: &&Audit| (&other.cloud, other.epoch) == (&audit.cloud, audit.epoch);
                more.body.audits.iter().find(same).is_some_and(|other| other.size >= audit.size)
            });
            audits && more.body.size >= less.body.size
        };

        let mut known = self.strays.iter().zip(alike);
        if known.any(|(kept, alike)| *alike && says_all_of(kept, note)) {
            return vec![note.clone()];
        }

        let mut alike = alike.iter();
        let is_replaced = |kept: &mut SignedNote| alike.next() == Some(&true) && says_all_of(note, kept);
        let mut dropped = Vec::from_iter(self.strays.extract_if(.., is_replaced));

        // The list is bounded, because a Byzantine cloud can sign any number of checkpoints. The oldest one makes room.
        if self.strays.len() == MAX_STRAYS {
            dropped.push(self.strays.remove(0));
        }
        self.strays.push(note.clone());
        dropped
    }

    pub(crate) fn audited(&self, by: &CloudId) -> u64 {
        self.audits.get(by).map_or(0, |(size, _)| *size)
    }
}

/// Leaves and Merkle hashes are stored in tiles of 2^4 = 16 per row, as C2SP's tlog-tiles does with 256. Only every
/// fourth level of the tree is stored, because each node in between can be computed from one tile.
const TILE_HEIGHT: u8 = 4;
#[doc(hidden)]
pub const TILE: u64 = 1 << TILE_HEIGHT;
/// The stored size of a vote's leaf, with its length.
const VOTE_BYTES: usize = 124;
/// A read reserves memory for at most this many leaves, because the log may end before its range does.
const MAX_RESERVED_LEAVES: u64 = 4096;

/// Appends the item at position `at` to the tile (a row of up to 16 items) stored under `key`. A tile's first item is a
/// plain put, which saves a lookup in the store, and has room for the other items.
fn extend(records: &mut dyn RecordsMut, key: Vec<u8>, at: u64, more: &[u8], item_bytes: usize) -> Result<(), Fatal> {
    if at.is_multiple_of(TILE) {
        let mut tile = Vec::with_capacity(TILE as usize * item_bytes);
        tile.extend_from_slice(more);
        records.put(key, tile);
        return Ok(());
    }
    records.append(key, more)
}

/// The stored leaves and Merkle nodes of one log.
#[doc(hidden)]
pub struct StoredNodes<'a> {
    pub records: &'a dyn Records,
    pub cloud: &'a CloudId,
    pub epoch: &'a EpochId,
}

impl Nodes for StoredNodes<'_> {
    fn node(&self, level: u8, index: u64) -> Result<Hash, Fatal> {
        let missing = || Fatal(format!("log {}/{} lacks node {index} of level {level}", self.cloud, self.epoch));
        // Only every fourth level of the Merkle tree is stored. A tree node is computed from 1, 2, 4 or 8 adjacent
        // hashes of the nearest stored level.
        let above = level % TILE_HEIGHT;
        let base = level - above;
        let first = index << above;
        let count = 1 << above;
        let tile = first / TILE;
        let from = (first % TILE) as usize;

        let mut hashes: Vec<Hash> = match base {
            0 => {
                let row = self.tile(tile)?;
                let leaves: Vec<&[u8]> = Self::split(tile, &row).collect::<Result<_, _>>()?;
                leaves.get(from..from + count).ok_or_else(missing)?.iter().map(|leaf| leaf_hash(leaf)).collect()
            }
            _ => {
                let row = self.records.get(&keys::hashes(self.cloud, self.epoch, base, tile))?.ok_or_else(missing)?;
                let (hashes, _) = row.as_chunks::<32>();
                hashes.get(from..from + count).ok_or_else(missing)?.iter().map(|hash| Hash(*hash)).collect()
            }
        };

        // Hash them in pairs, up to the requested level.
        while hashes.len() > 1 {
            hashes = hashes.chunks(2).map(|pair| node_hash(&pair[0], &pair[1])).collect();
        }
        Ok(hashes[0])
    }
}

impl StoredNodes<'_> {
    /// The root that the log had at `size` leaves. `frontier` is the log's current Merkle frontier.
    pub fn root(&self, frontier: &Frontier, size: u64) -> Result<Hash, Fatal> {
        if size == frontier.size() { Ok(frontier.root()) } else { root_at(self, size) }
    }

    pub(crate) fn leaf(&self, index: u64) -> Result<Option<Leaf>, Fatal> {
        Ok(self.leaves(index, index + 1)?.pop())
    }

    /// Reads the leaves with indexes in `from..to`. Returns fewer if the stored log ends earlier.
    pub fn leaves(&self, from: u64, to: u64) -> Result<Vec<Leaf>, Fatal> {
        let mut leaves = Vec::with_capacity(to.saturating_sub(from).min(MAX_RESERVED_LEAVES) as usize);
        for tile in from / TILE..to.div_ceil(TILE) {
            let row = self.tile(tile)?;
            for (index, bytes) in (tile * TILE..to).zip(Self::split(tile, &row)) {
                let bytes = bytes?;
                if index >= from {
                    leaves.push(Leaf::decode(bytes).map_err(|error| Fatal(error.to_string()))?);
                }
            }
        }
        Ok(leaves)
    }

    fn tile(&self, tile: u64) -> Result<Vec<u8>, Fatal> {
        Ok(self.records.get(&keys::leaves(self.cloud, self.epoch, tile))?.unwrap_or_default())
    }

    /// Splits a tile (a row of up to 16 leaves) into its leaves, each of which is stored after a 4-byte length.
    fn split<'r>(tile: u64, mut row: &'r [u8]) -> impl Iterator<Item = Result<&'r [u8], Fatal>> + use<'r> {
        std::iter::from_fn(move || {
            if row.is_empty() {
                return None;
            }
            let leaf = row.split_first_chunk().and_then(|(length, rest)| {
                let (leaf, rest) = rest.split_at_checked(u32::from_be_bytes(*length) as usize)?;
                row = rest;
                Some(leaf)
            });
            Some(leaf.ok_or_else(|| {
                row = &[];
                Fatal(format!("tile {tile} of a log's leaves is cut short"))
            }))
        })
    }
}

/// A batch of leaves to append to a log. They are hashed only once, both to verify the resulting root and to store
/// them.
pub(crate) struct Run {
    first: u64,
    /// The log's Merkle frontier after these leaves.
    frontier: Frontier,
    /// The leaves as they are stored: each after its length.
    bytes: Vec<u8>,
    /// Where in `bytes` the leaves of each tile begin.
    tiles: SmallVec<usize, 2>,
    /// The Merkle nodes that these leaves complete and that must be stored, as (level, index, hash).
    nodes: Vec<(u8, u64, Hash)>,
}

impl Run {
    pub fn new(mut frontier: Frontier, leaves: &[Leaf], hashes: &mut LeafHashes) -> Self {
        let first = frontier.size();
        let mut nodes = Vec::new();
        let mut bytes = Vec::with_capacity(leaves.len() * VOTE_BYTES);
        let mut tiles = SmallVec::new();

        for leaf in leaves {
            if tiles.is_empty() || frontier.size().is_multiple_of(TILE) {
                tiles.push(bytes.len());
            }
            let hash = leaf.written().read(|written| {
                bytes.extend_from_slice(&(written.len() as u32).to_be_bytes());
                bytes.extend_from_slice(written);
                hashes.of(leaf, written)
            });
            frontier.append_to(hash, |level, at, hash| {
                if level > 0 && level % TILE_HEIGHT == 0 {
                    nodes.push((level, at, hash));
                }
            });
        }

        Self { first, frontier, bytes, tiles, nodes }
    }

    pub fn frontier(&self) -> &Frontier {
        &self.frontier
    }

    /// Writes the leaves and their Merkle nodes in rows of up to 16, and returns the log's new frontier.
    pub fn store(self, records: &mut dyn RecordsMut, cloud: &CloudId, epoch: &EpochId) -> Result<Frontier, Fatal> {
        for (level, at, hash) in self.nodes {
            extend(records, keys::hashes(cloud, epoch, level, at / TILE), at, &hash.0, size_of::<Hash>())?;
        }

        let ends = self.tiles.iter().copied().skip(1).chain([self.bytes.len()]);
        for ((start, end), tile) in self.tiles.iter().zip(ends).zip(self.first / TILE..) {
            let at = self.first.max(tile * TILE);
            let leaves = &self.bytes[*start..end];
            extend(records, keys::leaves(cloud, epoch, tile), at, leaves, VOTE_BYTES)?;
        }
        Ok(self.frontier)
    }
}

/// Appends a leaf to a log, with the Merkle nodes that it completes. Returns the leaf's index.
pub(crate) fn append(
    records: &mut dyn RecordsMut,
    cloud: &CloudId,
    epoch: &EpochId,
    frontier: &mut Frontier,
    leaf: &Leaf,
    hashes: &mut LeafHashes,
) -> Result<u64, Fatal> {
    let index = frontier.size();
    *frontier = Run::new(std::mem::take(frontier), std::slice::from_ref(leaf), hashes).store(records, cloud, epoch)?;
    Ok(index)
}

/// The size of one entry in a tenant's event list: the event's position (8 bytes) and its tag (32 bytes).
#[doc(hidden)]
pub const LISTED_BYTES: usize = 40;

#[doc(hidden)]
pub fn encode_listed(seq: u64, tag: &Tag) -> [u8; LISTED_BYTES] {
    let mut listed = [0; LISTED_BYTES];
    listed[..8].copy_from_slice(&seq.to_be_bytes());
    listed[8..].copy_from_slice(&tag.0);
    listed
}

#[inline]
#[doc(hidden)]
pub fn decode_listed(listed: &[u8; LISTED_BYTES]) -> (u64, Tag) {
    let (seq, tag) = listed.split_first_chunk().expect("40 bytes");
    (u64::from_be_bytes(*seq), Tag(tag.try_into().expect("32 bytes are left")))
}

/// Appends an event to its tenant's event list. Positions are shared by all tenants, so a row of the list holds only
/// this tenant's events among 16 consecutive positions.
pub(crate) fn list(records: &mut dyn RecordsMut, tenant: &TenantId, seq: u64, tag: &Tag) -> Result<(), Fatal> {
    extend(records, keys::listed(tenant, seq), seq, &encode_listed(seq, tag), LISTED_BYTES)
}

/// Reads the positions and tags of at most `limit` of a tenant's events, starting at position `from`.
pub(crate) fn listed(
    records: &dyn Records,
    tenant: &TenantId,
    from: u64,
    limit: usize,
) -> Result<Vec<(u64, Tag)>, Fatal> {
    let mut found = Vec::new();
    let mut next = keys::listed(tenant, from);

    while found.len() < limit {
        // Scan enough rows of the event list for the remaining events if all rows are full, plus one for a partial
        // first row. Sparse rows take more iterations.
        let wanted = (limit - found.len()).div_ceil(TILE as usize) + 1;
        let tiles = records.scan(&next, &keys::listed(tenant, u64::MAX), wanted)?;
        let at_end = tiles.len() < wanted;

        for (key, tile) in tiles {
            let (events, rest) = tile.as_chunks::<LISTED_BYTES>();
            if !rest.is_empty() {
                return Err(Fatal(format!("a listing of tenant {tenant} is cut short")));
            }
            let room = limit - found.len();
            found.extend(events.iter().map(decode_listed).filter(|(seq, _)| *seq >= from).take(room));
            next = [key.as_slice(), &[0]].concat();
        }

        if at_end {
            break;
        }
    }

    Ok(found)
}

/// The storage keys of rows that are not in a `Table`. As with tables, the first byte identifies the kind of row.
#[doc(hidden)]
pub mod keys {
    use super::*;

    fn log(table: Prefix, cloud: &CloudId, epoch: &EpochId) -> Vec<u8> {
        let name = cloud.as_bytes();
        let mut key = Vec::with_capacity(name.len() + 28);
        key.push(table as u8);
        key.push(name.len() as u8);
        key.extend_from_slice(name);
        key.extend_from_slice(&epoch.0);
        key
    }

    /// The key of one tile (a row of up to 16) of a log's leaves. In the row, each leaf follows its 4-byte length.
    pub(crate) fn leaves(cloud: &CloudId, epoch: &EpochId, tile: u64) -> Vec<u8> {
        let mut key = log(Prefix::Leaves, cloud, epoch);
        key.extend_from_slice(&tile.to_be_bytes());
        key
    }

    /// The key of one tile (a row of up to 16 hashes) at one level of a log's Merkle tree.
    pub(crate) fn hashes(cloud: &CloudId, epoch: &EpochId, level: u8, tile: u64) -> Vec<u8> {
        let mut key = log(Prefix::MerkleNodes, cloud, epoch);
        key.push(level);
        key.extend_from_slice(&tile.to_be_bytes());
        key
    }

    pub(crate) fn event(tag: &Tag) -> Vec<u8> {
        let mut key = Vec::with_capacity(33);
        key.push(EVENTS);
        key.extend_from_slice(&tag.0);
        key
    }

    /// The key of an event's body: the event's position in this cloud's list, then the body's index among the event's
    /// contents. Bodies are thus written in ascending key order, which saves the storage engine from sorting them.
    pub fn body(seq: u64, at: usize) -> Vec<u8> {
        let mut key = Vec::with_capacity(10);
        key.push(BODIES);
        key.extend_from_slice(&seq.to_be_bytes());
        key.push(u8::try_from(at).expect("an event has few contents"));
        key
    }

    /// The key of the row of a tenant's event list that covers position `seq`. See [`list`].
    pub(crate) fn listed(tenant: &TenantId, seq: u64) -> Vec<u8> {
        let name = tenant.as_bytes();
        [&[Prefix::EventLists as u8, name.len() as u8], name, &(seq / TILE).to_be_bytes()].concat()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::records::MemoryRecords;

    #[test]
    fn a_listing_is_whole_however_tenants_share_its_positions() {
        let [often, seldom] = ["often", "seldom"].map(|name| TenantId::new(name).unwrap());
        let of = |seq: u64| if seq.is_multiple_of(23) { &seldom } else { &often };
        let mut records = MemoryRecords::default();
        for seq in 1..=1000 {
            list(&mut records, of(seq), seq, &Tag([seq as u8; 32])).unwrap();
        }
        for tenant in [&often, &seldom] {
            for (from, limit) in [(1, 2000), (5, 1), (17, 40), (990, 32), (2000, 9), (1, 0)] {
                let expected: Vec<u64> = (from..=1000).filter(|seq| of(*seq) == tenant).take(limit).collect();
                let found = listed(&records, tenant, from, limit).unwrap();
                assert!(found.iter().all(|(seq, tag)| tag.0[0] == *seq as u8));
                assert_eq!(
                    found.into_iter().map(|(seq, _)| seq).collect::<Vec<_>>(),
                    expected,
                    "{tenant} {from} {limit}"
                );
            }
        }
    }
}
