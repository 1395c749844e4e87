//! The applied state of one replica: the core state, the records changed since the last flush, and the storage engine.
//! Reads check the newest writes (active), then those being flushed (frozen), then the engine. A deleted row is a
//! tombstone (an empty value) among those writes, until a flush deletes it in the engine.
//!
//! Unflushed writes are never the only copy: their entries are still in the Raft log.

use super::divergence::Hashes;
use super::types::{LogId, SnapshotMeta, StoredMembership};
use indexmap::IndexMap;
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;
use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::{Arc, Mutex};
use tercet_core::codec;
use tercet_core::records::{BODIES, EVENTS, Fatal, Prefix, Records, RecordsMut, Row, TagHashes};
use tercet_core::state::State;
use tercet_core::time::Millis;
use tercet_pages::Pages;
use tercetd_host::mutex::lock;
use tercetd_storage::{Engine, RowRef};
use tokio::time::Instant;

/// First byte of the storage keys that are local to this node and not replicated. All keys of the state machine sort
/// before this byte.
pub const NODE_PREFIX: u8 = 0xff;
const APPLIED_KEY: &[u8] = b"\xffapplied";
/// The maximum number of rows in one page of a range scan. A scan that meets tombstones (deleted rows) reads further
/// pages, each twice as large as the one before.
const MAX_PAGE_ROWS: usize = 4096;
/// The memory that an unflushed row takes beside its key and value, also while it is packed. Without it, a flush could
/// gather a million deletions.
const ROW_BYTES: usize = 128;

/// Metadata of the state in the storage engine, stored in the same engine.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stored {
    /// False while a Raft snapshot is being installed, when the storage engine holds neither the old state nor the new
    /// one.
    pub complete: bool,
    pub applied: Option<LogId>,
    pub membership: StoredMembership,
    /// The log position of the last installed Raft snapshot. The log may lack entries up to this position.
    pub installed: Option<LogId>,
}

impl Stored {
    pub fn read(engine: &dyn Engine) -> Result<Option<Self>, Fatal> {
        let Some(bytes) = engine.get(APPLIED_KEY)? else { return Ok(None) };
        Ok(Some(codec::decode(&bytes)?))
    }

    /// Returns the metadata of a complete state at the log position of a Raft snapshot.
    pub fn of(meta: &SnapshotMeta) -> Self {
        Self { complete: true, applied: meta.last_log_id, membership: meta.last_membership.clone(), installed: None }
    }

    /// Returns this state's log position and membership as Raft snapshot metadata.
    pub fn meta(&self) -> SnapshotMeta {
        SnapshotMeta { last_log_id: self.applied, last_membership: self.membership.clone() }
    }

    pub fn row(&self) -> Row {
        (APPLIED_KEY.to_vec(), codec::encode(self))
    }
}

/// A row's key. Keys of the usual length are stored inline, so comparing them in a map follows no pointer.
type Key = SmallVec<u8, 40>;

/// The tables with a row for each event. They are packed fastest in the order of their writes.
const UNSORTED: [u8; 3] = [EVENTS, BODIES, Prefix::AuditPositions as u8];

/// Rows written since a flush to the storage engine, by the first byte of their keys.
#[derive(Default)]
pub struct Rows(BTreeMap<u8, Table>);

/// One table's unflushed rows. Most busy tables are read only by key, so keys are sorted only when a scan needs them.
#[derive(Default)]
struct Table {
    /// A row keeps its position here, and is never removed.
    rows: IndexMap<Key, Vec<u8>, TagHashes>,
    /// The positions of the rows that existed at the latest scan.
    sorted: Mutex<BTreeMap<Key, usize>>,
}

impl Rows {
    fn is_empty(&self) -> bool {
        self.0.values().all(|table| table.rows.is_empty())
    }

    /// Returns empty tables with room for slightly more rows than these have.
    fn with_same_room(&self) -> Self {
        let used = self.0.iter().map(|(byte, table)| (*byte, table.rows.len())).filter(|(_, count)| *count > 0);
        let rows = |count: usize| IndexMap::with_capacity_and_hasher(count + count / 8, TagHashes::default());
        Self(used.map(|(byte, count)| (byte, Table { rows: rows(count), sorted: Mutex::default() })).collect())
    }

    fn get(&self, key: &[u8]) -> Option<&Vec<u8>> {
        self.0.get(&table_of(key))?.rows.get(key)
    }

    fn get_mut(&mut self, key: &[u8]) -> Option<&mut Vec<u8>> {
        self.0.get_mut(&table_of(key))?.rows.get_mut(key)
    }

    /// Returns the value that was replaced.
    fn insert(&mut self, key: Vec<u8>, value: Vec<u8>) -> Option<Vec<u8>> {
        let mut key = Key::from_vec(key);
        // A short key moves inline.
        key.shrink_to_fit();
        self.0.entry(table_of(&key)).or_default().rows.insert(key, value)
    }

    /// Returns every row, in key order except within the tables that have a row for each event.
    pub fn all(&self) -> Vec<RowRef<'_>> {
        let mut all: Vec<RowRef<'_>> = Vec::with_capacity(self.0.values().map(|table| table.rows.len()).sum());
        for (byte, table) in &self.0 {
            let first = all.len();
            all.extend(table.rows.iter().map(|(key, value)| (key.as_slice(), value.as_slice())));
            if !UNSORTED.contains(byte) {
                all[first..].sort_by_key(|(key, _)| *key);
            }
        }
        all
    }

    /// Returns at most `limit` rows of a key range that is not empty, sorted by key.
    fn range(&self, from: &[u8], to: &[u8], limit: usize) -> Vec<Row> {
        let mut found = Vec::new();
        for (_, table) in self.0.range(table_of(from)..).take_while(|(byte, _)| &[**byte][..] < to) {
            let mut sorted = lock(&table.sorted);
            let known = sorted.len();
            sorted.extend(table.rows[known..].keys().cloned().zip(known..));
            let rows = sorted.range::<[u8], _>((Bound::Included(from), Bound::Excluded(to))).take(limit - found.len());
            found.extend(rows.map(|(key, at)| (key.to_vec(), table.rows[*at].clone())));
        }
        found
    }
}

fn table_of(key: &[u8]) -> u8 {
    key.first().copied().unwrap_or(0)
}

/// Unflushed writes, held in memory on top of the storage engine.
pub struct Overlay {
    active: Rows,
    active_bytes: usize,
    frozen: Arc<Rows>,
    /// The flushed rows.
    pub pages: Arc<Pages>,
}

impl Overlay {
    pub fn open(engine: &Arc<dyn Engine>) -> Result<Self, Fatal> {
        let pages = super::pages::open(engine)?;
        Ok(Self { active: Rows::default(), active_bytes: 0, frozen: Arc::default(), pages })
    }

    pub fn active_bytes(&self) -> usize {
        self.active_bytes
    }

    /// Sets the unflushed writes aside for a flush; they stay readable until [`Self::thaw`].
    pub fn freeze(&mut self) -> Arc<Rows> {
        assert!(self.frozen.is_empty(), "one flush at a time");
        let next = self.active.with_same_room();
        self.frozen = Arc::new(std::mem::replace(&mut self.active, next));
        self.active_bytes = 0;
        self.frozen.clone()
    }

    /// Removes the writes that `freeze` set aside, once they are in the storage engine. They are returned, so that the
    /// caller can free them outside the state lock.
    pub fn thaw(&mut self) -> Arc<Rows> {
        std::mem::take(&mut self.frozen)
    }

    fn scan_with_tombstones(&self, from: &[u8], to: &[u8], limit: usize) -> Result<Vec<Row>, Fatal> {
        let stored = self.pages.scan(from, to, limit)?;
        let (frozen, active) = (self.frozen.range(from, to, limit), self.active.range(from, to, limit));
        if frozen.is_empty() && active.is_empty() {
            return Ok(stored);
        }
        // Tombstones (deleted rows) count towards `limit` here, so the first `limit` rows of the merged scan are among
        // the first `limit` of each source: the storage engine, the writes being flushed, and the newer writes.
        let mut merged: BTreeMap<_, _> = stored.into_iter().collect();
        merged.extend(frozen);
        merged.extend(active);
        Ok(merged.into_iter().take(limit).collect())
    }
}

impl Records for Overlay {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, Fatal> {
        let found = match self.active.get(key).or_else(|| self.frozen.get(key)) {
            Some(value) => Some(value.clone()),
            None => self.pages.get(key)?,
        };
        Ok(found.filter(|value| !value.is_empty()))
    }

    fn scan(&self, from: &[u8], to: &[u8], limit: usize) -> Result<Vec<Row>, Fatal> {
        let (mut found, mut from, mut page) = (Vec::new(), from.to_vec(), limit);
        while found.len() < limit && from.as_slice() < to {
            let rows = self.scan_with_tombstones(&from, to, page)?;
            let next = rows.last().filter(|_| rows.len() == page).map(|(last, _)| [last.as_slice(), &[0]].concat());
            let room = limit - found.len();
            found.extend(rows.into_iter().filter(|(_, value)| !value.is_empty()).take(room));
            let Some(next) = next else { break };
            (from, page) = (next, page.saturating_mul(2).min(MAX_PAGE_ROWS));
        }
        Ok(found)
    }
}

impl RecordsMut for Overlay {
    fn put(&mut self, key: Vec<u8>, value: Vec<u8>) {
        assert!(key.first() != Some(&NODE_PREFIX), "keys from 0xff on belong to the node");
        let beside_value = ROW_BYTES + key.len();
        self.active_bytes += beside_value + value.len();
        self.active_bytes -= self.active.insert(key, value).map_or(0, |replaced| beside_value + replaced.len());
    }

    fn append(&mut self, key: Vec<u8>, more: &[u8]) -> Result<(), Fatal> {
        if let Some(value) = self.active.get_mut(&key) {
            self.active_bytes += more.len();
            value.extend_from_slice(more);
            return Ok(());
        }
        let mut value = self.get(&key)?.unwrap_or_default();
        value.extend_from_slice(more);
        self.put(key, value);
        Ok(())
    }
}

/// The applied state: everything that the state lock protects.
pub struct Machine {
    pub state: State,
    pub overlay: Overlay,
    pub applied: Option<LogId>,
    pub membership: StoredMembership,
    pub installed: Option<LogId>,
    pub hashes: Hashes,
    /// The time of the oldest write that is not yet flushed to the storage engine.
    pub dirty_since: Option<Instant>,
    /// When the latest Raft entry was applied on this node.
    pub applied_at: Instant,
    /// If set, the reason why this state must not be read, changed or flushed any more.
    pub unusable: Option<String>,
    /// Whether the reason is a Raft entry that only a newer program can apply.
    pub needs_upgrade: bool,
}

impl Machine {
    pub fn check(&self) -> Result<(), Fatal> {
        match &self.unusable {
            Some(why) => Err(Fatal(why.clone())),
            None => Ok(()),
        }
    }

    /// Returns the current time by the Raft log's clock: the timestamp of the latest applied Raft entry, plus the time
    /// since that entry was applied.
    pub fn now(&self) -> Millis {
        Millis(self.state.now().0 + self.applied_at.elapsed().as_millis() as u64)
    }

    /// Whether the state has the rules of this program.
    pub fn has_started(&self) -> Result<bool, Fatal> {
        self.state.register().has_started(&self.overlay)
    }

    pub fn applied_index(&self) -> u64 {
        self.applied.as_ref().map_or(0, |id| id.index)
    }

    /// The index of the Raft entry to apply next.
    pub fn next_index(&self) -> u64 {
        self.applied.as_ref().map_or(0, |id| id.index + 1)
    }

    pub fn stored(&self) -> Stored {
        Stored { complete: true, applied: self.applied, membership: self.membership.clone(), installed: self.installed }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tercet_core::records::MemoryRecords;
    use tercetd_storage::{MemoryEngine, refs};

    #[test]
    fn an_overlay_reads_like_one_store_at_every_stage_of_a_flush() {
        for (is_filter_filled, may_pack) in [(false, false), (true, false), (false, true), (true, true)] {
            reads_like_one_store(is_filter_filled, may_pack);
        }
    }

    #[test]
    fn deleted_rows_are_absent_at_every_stage_of_a_flush() {
        let engine: Arc<dyn Engine> = Arc::new(MemoryEngine::new());
        // An older program stored tombstones.
        engine.write(&refs(&Vec::from_iter((0..40).map(|key| (vec![key], Vec::new()))))).unwrap();
        let (mut overlay, mut model) = (Overlay::open(&engine).unwrap(), MemoryRecords::default());
        let (mut random, mut frozen) = (fastrand::Rng::with_seed(1), None);
        for step in 0..2000 {
            let (from, to, limit) = (vec![random.u8(..40)], [random.u8(..41)], random.usize(..9));
            match random.u8(..10) {
                0 => assert_eq!(overlay.delete_range(&from, &to, limit), model.delete_range(&from, &to, limit)),
                1 | 2 => {
                    overlay.delete(from.clone());
                    model.delete(from.clone());
                }
                3 if frozen.is_none() => frozen = Some(overlay.freeze()),
                4 => {
                    frozen.iter().for_each(|rows| engine.commit(&rows.all()).unwrap());
                    if random.bool() && frozen.take().is_some() {
                        overlay.thaw();
                    }
                }
                _ => {
                    overlay.append(from.clone(), &[step as u8]).unwrap();
                    model.append(from.clone(), &[step as u8]).unwrap();
                }
            }
            let rows = overlay.active.all().into_iter();
            assert_eq!(
                overlay.active_bytes(),
                rows.map(|(key, value)| ROW_BYTES + key.len() + value.len()).sum::<usize>()
            );
            assert_eq!(overlay.get(&from), model.get(&from));
            assert_eq!(overlay.scan(&from, &to, limit), model.scan(&from, &to, limit));
            assert_eq!(overlay.scan(&[], &[99], usize::MAX), model.scan(&[], &[99], usize::MAX));
        }
    }

    #[test]
    fn a_scan_sees_the_rows_that_were_written_since_the_last_scan() {
        let (mut rows, mut model, mut random) =
            (Rows::default(), MemoryRecords::default(), fastrand::Rng::with_seed(1));
        for step in 0..1000 {
            let [key, from, to] = [(); 3].map(|()| Vec::from_iter((0..random.usize(1..6)).map(|_| random.u8(..4))));
            assert_eq!(rows.insert(key.clone(), vec![step as u8]), model.0.insert(key, vec![step as u8]));
            if from < to {
                let limit = random.usize(..200);
                assert_eq!(rows.range(&from, &to, limit), model.scan(&from, &to, limit).unwrap());
            }
        }
        assert_eq!(rows.all(), refs(&Vec::from_iter(model.0)));
    }

    /// The key and value of an event without votes, whose level is `value`.
    fn event(n: u8, value: u8) -> Row {
        ([&[EVENTS][..], &[n; 32]].concat(), vec![4, value & 3, 0, 0, 0])
    }

    fn reads_like_one_store(is_filter_filled: bool, may_pack: bool) {
        let engine: Arc<dyn Engine> = Arc::new(MemoryEngine::new());
        let mut model = MemoryRecords::default();
        let stored = event(8, 1);
        engine.write(&refs(std::slice::from_ref(&stored))).unwrap();
        let mut overlay = Overlay::open(&engine).unwrap();
        while is_filter_filled && overlay.pages.fill_filter().unwrap() {}
        model.0.extend([stored]);
        let put = |overlay: &mut Overlay, model: &mut MemoryRecords, n: u8, value: u8| {
            // Every second one is an event's.
            let (key, value) = if n.is_multiple_of(2) { (vec![n], vec![value]) } else { event(n, value) };
            overlay.put(key.clone(), value.clone());
            model.put(key, value);
        };
        let same = |overlay: &Overlay, model: &MemoryRecords| {
            for limit in [0, 1, 3, 99] {
                let all = [0].as_slice()..&[0xff];
                let bounds = [all, &[2]..&[5], &[5]..&[2], &[2]..&[EVENTS, 4], &[EVENTS, 2]..&[EVENTS, 7]];
                for range in bounds {
                    assert_eq!(overlay.scan(range.start, range.end, limit), model.scan(range.start, range.end, limit));
                }
            }
            for key in 0..9 {
                assert_eq!(overlay.get(&[key]), model.get(&[key]));
                assert_eq!(overlay.get(&event(key, 0).0), model.get(&event(key, 0).0));
            }
        };
        for (round, keys) in [[1, 3, 5], [3, 4, 7], [0, 3, 8]].into_iter().enumerate() {
            for key in keys {
                put(&mut overlay, &mut model, key, round as u8);
            }
            same(&overlay, &model);
            let frozen = overlay.freeze();
            put(&mut overlay, &mut model, 3, 100);
            same(&overlay, &model);
            overlay.pages.commit(&frozen.all(), may_pack, &mut |rows| engine.commit(rows)).unwrap();
            same(&overlay, &model);
            overlay.thaw();
            same(&overlay, &model);
        }
    }
}
