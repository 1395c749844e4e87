//! The sending side of a Raft snapshot transfer: reads the applied state while it keeps changing. One transfer is a
//! session, and its data is sent in numbered chunks called pieces. Backups and storage checkpoints (`checkpoint.rs`) are read the same way.
//!
//! Rows are read once in key order, one chunk at a time. Keys that a flush changes behind the read cursor are recorded
//! and read again until none are left; the receiver then has the storage engine's exact contents between two flushes.
//! This is pre-copy, as in Clark et al., Live Migration of Virtual Machines, NSDI 2005. A key that is gone when it is
//! read again is sent as a tombstone (an empty value).
//!
//! Reading runs concurrently with flushes; only the last step, which must be atomic, blocks flushes.

use super::apply::Store;
use super::checkpoint;
use super::log_store::off_worker;
use super::machine::NODE_PREFIX;
use super::packed::{decompress, pack, unpack};
use super::spool::Spool;
use super::types::SnapshotMeta;
use bytes::Bytes;
use std::collections::{BTreeMap, HashMap, VecDeque};
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use std::vec;
use tercet_core::mutant;
use tercet_core::records::{Fatal, Row};
use tercetd_host::env::Entropy;
use tercetd_host::mutex::lock;
use tercetd_storage::{Engine, RowRef, range};
use tokio::sync::{Notify, OwnedMutexGuard};
use tokio::time::Instant;

/// Number of chunks of a Raft snapshot that are requested concurrently. A busy machine takes longer to transfer a chunk
/// than to read it.
pub const PIECES_AHEAD: usize = 4;
/// Number of rows that a snapshot transfer reads from the storage engine at once.
const READ_ROWS: usize = 256;
/// Maximum concurrent snapshot transfers from this node, including reads for backups and checkpoint files.
const MAX_SESSIONS: usize = 4;
/// A snapshot transfer is closed after its receiver has been silent for this long. A disk that writes back gigabytes
/// may stall for seconds.
pub const READER_IDLE: Duration = Duration::from_secs(30);
/// Interval between checks for idle snapshot transfers.
const SWEEP: Duration = Duration::from_secs(1);
/// Maximum time that a nearly finished snapshot transfer blocks flushes to the storage engine. Raft entries are still
/// applied meanwhile, up to the limit of unflushed bytes.
const HOLD_FLUSH: Duration = Duration::from_secs(5);
/// Maximum time for a member to install a fetched Raft snapshot.
const INSTALL_TIMEOUT: Duration = Duration::from_secs(600);
/// How long the log is kept for a member that has installed a Raft snapshot. By then Raft reports what that member needs.
const RESUME_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum total size of the keys that one snapshot transfer must read again because their rows changed: thirty million
/// keys of 33 bytes. The keys are queued in a temporary file.
const MAX_NOTED_BYTES: usize = 1 << 30;

/// One chunk of a Raft snapshot: encoded keys and values. The last chunk also carries the snapshot's metadata.
type Piece = (Bytes, Option<SnapshotMeta>);

/// A lock that blocks flushes to the storage engine, and the time when it was taken.
type FlushLock = (OwnedMutexGuard<()>, Instant);

/// The progress of a Raft snapshot transfer.
enum Stage {
    Reading,
    /// The receiving member has fetched the whole Raft snapshot, and is installing it.
    Read,
    /// The receiving member has installed the Raft snapshot, and log replication is about to resume.
    Installed,
}

struct Session {
    reader: Arc<Mutex<Reader>>,
    /// For a Raft snapshot that the leader offered, the index after which log replication resumes. The transfer stays
    /// open after its last chunk, so that the entries after this index are not purged.
    log_after: Option<u64>,
    /// The number of the next snapshot chunk to read.
    next: u64,
    /// The latest snapshot chunks, kept because the receiver asks again if an answer is late or lost.
    recent: VecDeque<Piece>,
    stage: Stage,
    last_used: Instant,
    /// A lock that is held while the next snapshot chunk is read, so that chunks are read one at a time.
    turn: Arc<tokio::sync::Mutex<()>>,
    /// Blocks flushes to the storage engine while the snapshot's last chunks are read.
    flush_lock: Option<FlushLock>,
}

/// How long the transfer of an offered Raft snapshot has been idle, and whether the receiver is still fetching it.
pub struct Idle {
    pub since: Duration,
    pub reading: bool,
}

/// The open snapshot transfers from this node, and the part of the Raft log that their receivers will need.
pub struct Sessions {
    open: Mutex<HashMap<u64, Session>>,
    /// Notified when a snapshot transfer begins.
    opened: Notify,
    pub spool_dir: Option<PathBuf>,
    entropy: Arc<dyn Entropy>,
}

impl Sessions {
    /// Each snapshot transfer queues the keys that it must read again in files under `spool_dir`, or in memory if that
    /// is `None`.
    pub fn new(spool_dir: Option<PathBuf>, entropy: Arc<dyn Entropy>) -> Self {
        Self { open: Mutex::default(), opened: Notify::new(), spool_dir, entropy }
    }

    /// Begins a snapshot transfer, and returns its id. The id is random, so that a receiver cannot continue a transfer
    /// from before this node restarted. If the leader offers the snapshot, `log_after` is the lowest Raft index that
    /// the snapshot can have.
    pub fn open(&self, log_after: Option<u64>) -> io::Result<u64> {
        self.open_with(log_after, Reader::new)
    }

    /// Begins a transfer of only the rows that change from now on, to complete the parts of a storage checkpoint.
    pub fn open_changes(&self) -> io::Result<u64> {
        self.open_with(None, |changed| Reader { from: None, is_wanted: checkpoint::is_kept, ..Reader::new(changed) })
    }

    fn open_with(&self, log_after: Option<u64>, reader: fn(Spool) -> Reader) -> io::Result<u64> {
        let mut id = [0; 8];
        self.entropy.fill(&mut id);
        let id = u64::from_le_bytes(id);
        let changed = Spool::create(self.spool_dir.as_deref(), &format!("changes-{id}"))?;
        let reader = Arc::new(Mutex::new(reader(changed)));
        let mut open = lock(&self.open);
        if open.len() >= MAX_SESSIONS {
            return Err(io::Error::other("too many snapshots are being read; retry later"));
        }
        let session = Session {
            reader,
            log_after,
            next: 0,
            recent: VecDeque::new(),
            stage: Stage::Reading,
            last_used: Instant::now(),
            turn: Arc::default(),
            flush_lock: None,
        };
        open.insert(id, session);
        self.opened.notify_one();
        Ok(id)
    }

    /// Keeps a transfer from being closed as idle. Fails if it is closed.
    pub fn keep_open(&self, id: u64) -> io::Result<()> {
        lock(&self.open).get_mut(&id).map(|session| session.last_used = Instant::now()).ok_or_else(closed)
    }

    pub fn close(&self, id: u64) {
        lock(&self.open).remove(&id);
    }

    pub fn close_all(&self) {
        lock(&self.open).clear();
    }

    /// Returns the lowest index after which the receiver of a snapshot will need the Raft log.
    pub fn log_after(&self) -> Option<u64> {
        lock(&self.open).values().filter_map(|session| session.log_after).min()
    }

    /// Returns how long a snapshot transfer has been idle, or `None` if the transfer is closed.
    pub fn idle(&self, id: u64) -> Option<Idle> {
        let open = lock(&self.open);
        let session = open.get(&id)?;
        Some(Idle { since: session.last_used.elapsed(), reading: matches!(session.stage, Stage::Reading) })
    }

    /// Records that the receiving member has installed the Raft snapshot, and continues with log replication.
    pub fn installed(&self, id: u64) {
        if let Some(session) = lock(&self.open).get_mut(&id) {
            session.stage = Stage::Installed;
            session.last_used = Instant::now();
        }
    }

    /// Closes idle snapshot transfers, and unblocks flushes that a transfer has blocked for too long.
    pub fn sweep(&self) {
        lock(&self.open).retain(|_, session| {
            session.flush_lock = session.flush_lock.take().filter(|(_, since)| since.elapsed() < HOLD_FLUSH);
            let idle_timeout = match session.stage {
                Stage::Reading => READER_IDLE,
                Stage::Installed => RESUME_TIMEOUT,
                Stage::Read => INSTALL_TIMEOUT,
            };
            session.last_used.elapsed() < idle_timeout
        });
    }

    /// Records the keys that a flush has changed. Call this after the write, so that snapshot transfers that saw the
    /// old values read those keys again.
    pub fn note(&self, rows: &[RowRef<'_>]) {
        let reading = |(id, session): (&u64, &Session)| {
            matches!(session.stage, Stage::Reading).then(|| (*id, session.reader.clone()))
        };
        // A snapshot transfer holds its cursor's lock while it reads a chunk, which is slow. So release the lock on the
        // map of transfers before waiting for any cursor.
        let readers: Vec<_> = lock(&self.open).iter().filter_map(reading).collect();
        for (id, reader) in readers {
            if let Err(error) = lock(&reader).note(rows) {
                tercetd_host::warn!(session = id, %error, "aborting a snapshot transfer");
                self.close(id);
            }
        }
    }

    /// Keeps a snapshot transfer open while the receiving member is still installing the snapshot.
    pub fn still_installing(&self, id: u64) {
        if let Some(session) = lock(&self.open).get_mut(&id).filter(|session| matches!(session.stage, Stage::Read)) {
            session.last_used = Instant::now();
        }
    }

    async fn read(&self, store: &Store, id: u64, piece: u64) -> io::Result<Piece> {
        let (reader, turn) = {
            let mut open = lock(&self.open);
            let session = open.get_mut(&id).ok_or_else(closed)?;
            session.last_used = Instant::now();
            (session.reader.clone(), session.turn.clone())
        };
        let _turn = turn.lock().await;
        loop {
            let flush_lock = {
                let mut open = lock(&self.open);
                let session = open.get_mut(&id).ok_or_else(closed)?;
                let first = session.next - session.recent.len() as u64;
                if let Some(again) = piece.checked_sub(first).and_then(|place| session.recent.get(place as usize)) {
                    return Ok(again.clone());
                }
                let ended = session.recent.back().is_some_and(|(_, end)| end.is_some());
                if piece < first || ended || piece >= session.next + PIECES_AHEAD as u64 {
                    return Err(io::Error::other("this snapshot has no such piece; start again"));
                }
                session.flush_lock.take()
            };
            // An error loses the rows that were just read, so the snapshot transfer cannot continue.
            let (read, flush_lock) = next_piece(store, &reader, flush_lock).await.inspect_err(|_| self.close(id))?;
            let mut open = lock(&self.open);
            let session = open.get_mut(&id).ok_or_else(closed)?;
            session.last_used = Instant::now();
            session.flush_lock = flush_lock;
            if read.1.is_some() && session.log_after.is_some() {
                session.stage = Stage::Read;
            }
            session.next += 1;
            session.recent.push_back(read);
            if session.recent.len() > PIECES_AHEAD {
                session.recent.pop_front();
            }
        }
    }
}

fn closed() -> io::Error {
    io::Error::other("this snapshot is closed; start again")
}

/// Closes idle snapshot transfers periodically. This task sets no timer while no transfer is open.
pub async fn sweep(store: Arc<Store>) {
    loop {
        store.sessions.opened.notified().await;
        while !lock(&store.sessions.open).is_empty() {
            tokio::time::sleep(SWEEP).await;
            store.sessions.sweep();
        }
    }
}

/// Returns chunk number `piece` of a snapshot transfer: an upcoming chunk, or a recent one again. The read runs in its
/// own task, so that cancelling the caller loses no rows.
pub async fn read(store: &Arc<Store>, id: u64, piece: u64) -> io::Result<Piece> {
    let store = store.clone();
    let reading = tokio::spawn(async move { store.sessions.read(&store, id, piece).await });
    reading.await.map_err(io::Error::other)?
}

async fn next_piece(
    store: &Store,
    reader: &Mutex<Reader>,
    mut flush_lock: Option<FlushLock>,
) -> io::Result<(Piece, Option<FlushLock>)> {
    let blocks = store.engine.blocks();
    let read =
        || off_worker(blocks, || lock(reader).read(&*store.engine)).inspect_err(|error| store.fail_if_damaged(error));
    let (mut rows, mut end) = read()?;
    // The last rows of a snapshot transfer must be consistent with one Raft log position. Under load every flush
    // changes more keys, so flushes are blocked until the remaining keys are read.
    if end && flush_lock.is_none() {
        flush_lock = Some((store.flush.exclude().await, Instant::now()));
        // The storage engine is inconsistent if this node has meanwhile failed to install another node's Raft snapshot.
        store.read().check().map_err(io::Error::other)?;
        let (more, nothing_left) = read()?;
        rows.extend(more);
        end = nothing_left;
    }
    // A key appears twice in this snapshot chunk if its row changed between two reads. The later value wins.
    let rows: BTreeMap<Vec<u8>, Vec<u8>> = rows.into_iter().collect();
    let strings = rows.iter().flat_map(|(key, value)| [key.as_slice(), value.as_slice()]);
    let piece = (off_worker(blocks, || pack(strings)), end.then(|| store.stored().meta()));
    Ok((piece, flush_lock.filter(|(_, since)| !end && since.elapsed() < HOLD_FLUSH)))
}

/// A snapshot transfer's cursor over the rows of a storage engine that keeps changing.
pub struct Reader {
    /// The first key that was not read yet; `None` once the first pass over the storage engine's rows is complete.
    from: Option<Vec<u8>>,
    /// Keys whose rows changed after the snapshot transfer read them, in one batch per flush. A key may appear more
    /// than once.
    changed: Spool,
    noted_bytes: usize,
    /// The batch of changed keys that the snapshot transfer is now reading again.
    again: vec::IntoIter<Vec<u8>>,
    /// Which of the changed keys are read again.
    is_wanted: fn(&[u8]) -> bool,
}

impl Reader {
    pub fn new(changed: Spool) -> Self {
        let is_wanted = |key: &[u8]| key.first() != Some(&NODE_PREFIX);
        Self { from: Some(Vec::new()), changed, noted_bytes: 0, again: Vec::new().into_iter(), is_wanted }
    }

    fn note(&mut self, rows: &[RowRef<'_>]) -> io::Result<()> {
        let was_read = |key: &[u8]| self.from.as_ref().is_none_or(|from| key < from.as_slice());
        let keys =
            Vec::from_iter(rows.iter().map(|(key, _)| *key).filter(|key| (self.is_wanted)(key) && was_read(key)));
        if keys.is_empty() {
            return Ok(());
        }
        self.noted_bytes += keys.iter().map(|key| key.len()).sum::<usize>();
        if self.noted_bytes > MAX_NOTED_BYTES {
            return Err(io::Error::other("the state changes faster than it is read"));
        }
        self.changed.push(pack(keys.into_iter()))
    }

    /// Returns the rows of the next snapshot chunk, and whether they are the last. A chunk holds at least one row,
    /// however large that row is.
    pub fn read(&mut self, engine: &dyn Engine) -> io::Result<(Vec<Row>, bool)> {
        let (mut read, piece_bytes) = (RowsRead::default(), engine.piece_bytes());
        let failed = |broken: Fatal| io::Error::other(broken);
        if let Some(from) = &self.from {
            self.from = read.scan(engine, from, &[NODE_PREFIX], piece_bytes).map_err(failed)?;
        }
        while read.bytes < piece_bytes {
            let Some(key) = self.again.next() else {
                match self.changed.pop()? {
                    Some(keys) => {
                        let plain = decompress(&keys).map_err(io::Error::other)?;
                        let keys = unpack(&plain).map_err(io::Error::other)?;
                        self.noted_bytes -= keys.iter().map(|key| key.len()).sum::<usize>();
                        self.again = keys.into_iter().map(<[u8]>::to_vec).collect::<Vec<_>>().into_iter();
                    }
                    None => return Ok((read.rows, true)),
                }
                continue;
            };
            let value = engine.get(&key).map_err(failed)?.unwrap_or_default();
            if !(value.is_empty() && mutant!(SnapshotOmitsDeletions)) {
                read.push((key, value));
            }
        }
        Ok((read.rows, false))
    }
}

/// The rows of a snapshot chunk or a checkpoint part, while they are read.
#[derive(Default)]
pub struct RowsRead {
    pub rows: Vec<Row>,
    bytes: usize,
}

impl RowsRead {
    fn push(&mut self, row: Row) {
        self.bytes += row.0.len() + row.1.len();
        self.rows.push(row);
    }

    /// Adds the rows of a range until it holds `limit` bytes, and returns the first key that is left.
    pub fn scan(
        &mut self,
        engine: &dyn Engine,
        from: &[u8],
        to: &[u8],
        limit: usize,
    ) -> Result<Option<Vec<u8>>, Fatal> {
        for row in range(engine, from, to, READ_ROWS) {
            let row = row?;
            if self.bytes >= limit {
                return Ok(Some(row.0));
            }
            self.push(row);
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use tercet_core::records::MemoryRecords;
    use tercetd_storage::{MemoryEngine, PIECE_BYTES, refs};

    /// Every row in the order of keys.
    fn all(engine: &dyn Engine) -> Vec<Row> {
        engine.scan(&[], &[NODE_PREFIX], usize::MAX).unwrap()
    }

    fn flush(engine: &MemoryEngine, reader: &mut Reader, keys: &[u16], value: u8) {
        // Large values: a piece holds a few of them.
        let row = |key: &u16| (key.to_be_bytes().to_vec(), vec![value; PIECE_BYTES / 8]);
        let mut rows: Vec<Row> = keys.iter().map(row).collect();
        rows.push((vec![NODE_PREFIX, 1], vec![value]));
        engine.write(&refs(&rows)).unwrap();
        reader.note(&refs(&rows)).unwrap();
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn whatever_changes_while_it_is_read_the_reader_ends_with_what_the_engine_holds(
            before in prop::collection::vec(0u16..600, 0..400),
            // What happens between two pieces.
            flushes in prop::collection::vec(prop::collection::vec(0u16..600, 0..12), 0..12),
            on_disk in any::<bool>(),
        ) {
            let engine = MemoryEngine::new();
            let small: Vec<Row> = before.iter().map(|key| (key.to_be_bytes().to_vec(), vec![0; 9000])).collect();
            engine.write(&refs(&small)).unwrap();
            let dir = tempfile::tempdir().unwrap();
            let mut reader = Reader::new(Spool::create(on_disk.then(|| dir.path()), "test").unwrap());
            let mut received = MemoryRecords::default();
            let mut flushes = flushes.into_iter().zip(1..);
            for piece in 0.. {
                let (rows, end) = reader.read(&engine).unwrap();
                received.0.extend(rows);
                if end {
                    break;
                }
                if let Some((keys, value)) = flushes.next() {
                    flush(&engine, &mut reader, &keys, value);
                }
                prop_assert!(piece < 1000, "it does not end");
            }
            prop_assert_eq!(received.0.into_iter().collect::<Vec<_>>(), all(&engine));
        }
    }

    #[test]
    fn a_row_deleted_behind_the_reader_is_deleted_at_a_new_receiver_and_absent_at_an_old_one() {
        let engine = MemoryEngine::new();
        let rows = Vec::from_iter((1..=4).map(|key| (vec![key], vec![key; PIECE_BYTES / 2])));
        engine.commit(&refs(&rows)).unwrap();
        let mut reader = Reader::new(Spool::create(None, "test").unwrap());
        let (mut sent, mut end) = reader.read(&engine).unwrap();
        assert_eq!(sent.len(), 2);
        let deleted = [(vec![1], Vec::new()), (vec![3], Vec::new())];
        engine.commit(&refs(&deleted)).unwrap();
        reader.note(&refs(&deleted)).unwrap();
        while !end {
            let more;
            (more, end) = reader.read(&engine).unwrap();
            sent.extend(more);
        }
        let new = MemoryEngine::new();
        new.fill(&mut |take| take(&refs(&sent))).unwrap();
        assert!(all(&new) == all(&engine));
    }

    #[test]
    fn changes_ahead_of_the_reader_are_read_once() {
        let engine = MemoryEngine::new();
        engine.write(&refs(&[(vec![1], vec![0; PIECE_BYTES])])).unwrap();
        let more: Vec<Row> =
            (0..600u16).map(|n| ([&[2], n.to_be_bytes().as_slice()].concat(), vec![0; 9000])).collect();
        engine.write(&refs(&more)).unwrap();
        let mut reader = Reader::new(Spool::create(None, "test").unwrap());
        let (first, end) = reader.read(&engine).unwrap();
        assert!(!end && first.len() < 600);
        let ahead = [(vec![3], vec![1])];
        reader.note(&refs(&ahead)).unwrap();
        assert!(reader.changed.pop().unwrap().is_none());
        reader.note(&refs(&[(vec![1], vec![1])])).unwrap();
        assert_eq!(reader.changed.pop().unwrap(), Some(pack([[1].as_slice()].into_iter())));
    }
}
