//! The Raft log on disk: entries, vote and commit pointer in one write-ahead log (the `raft-log` crate), with group
//! commit: one fdatasync covers all pending writes. It deals in positions and bytes and contains no Raft logic.
//! [`MemoryLog`] replaces it in simulations.
//!
//! A failed write or sync is fatal: every waiter gets the error, and nothing is retried.

mod durable;
mod encoding;
pub(super) mod end;
mod late;
mod memory;
mod metadata;
mod older;
mod repair;

pub use late::LateLog;
pub use memory::MemoryLog;

use bytes::Bytes;
use durable::Durable;
use encoding::{LogTypes, Payload};
use end::KnownEnd;
use older::Older;
use raft_log::api::raft_log_writer::RaftLogWriter;
use raft_log::chunked_wal::Config as WalConfig;
use raft_log::codeq::Span;
use raft_log::types::Segment;
use raft_log::{Config, RaftLog};
use repair::{check_files, cut_torn_tail, keep_open_entries};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError, RwLock};
use std::time::Duration;
use tercetd_host::mutex::lock;
use tokio::sync::watch;

/// A file of the log is closed beyond this size, in bytes. Entries of the open file stay in memory.
const CHUNK_BYTES: usize = 16 << 20;
/// Entries in one file of the log.
const CHUNK_RECORDS: usize = 64 << 10;
/// A smaller file is not worth rotating, in bytes.
const ROTATE_BYTES: u64 = 256 << 10;
/// Records that a rotation writes between two checks whether the file is closed.
const ROTATE_RECORDS: usize = 256;
/// The number of complete files that stay open. Older ones are closed once there are twice as many.
const OPEN_FILES: usize = 16;
/// Limits of the entry cache, which serves replication and applying: a count, and bytes.
const CACHE_ENTRIES: usize = 16 << 10;
const CACHE_BYTES: usize = 24 << 20;
/// How long the writer waits for more entries before it syncs. The default of 1 ms triples latency.
const BATCH_WAIT: Duration = Duration::from_micros(10);
/// Maximum bytes that are queued for the writer.
const QUEUE_BYTES: usize = 64 << 20;
/// Buffer for replaying a file, in bytes.
const REPLAY_BUFFER_BYTES: usize = 4 << 20;
/// The extension that is added to the log's folder name for the folder of older files.
const OLDER: &str = "older";

/// Identifies a log entry by the term and node of the leader that proposed it, and by its index.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    pub term: u64,
    pub node: u64,
    pub index: u64,
}

/// A stored Raft vote. `committed` means that a quorum granted it, so that its node became leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct SavedVote {
    pub term: u64,
    pub node: u64,
    pub committed: bool,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LogState {
    pub vote: Option<SavedVote>,
    pub last: Option<Position>,
    pub committed: Option<Position>,
    pub purged: Option<Position>,
    /// A position that the log stores for its owner. Raft uses it to mark a node that must catch up before it votes.
    pub mark: Option<Position>,
}

pub type Record = (Position, Bytes);

/// A callback that is called once, when a write has become durable or has failed.
pub struct Done(Option<Box<dyn FnOnce(io::Result<()>) + Send>>);

impl Done {
    pub fn new(tell: impl FnOnce(io::Result<()>) + Send + 'static) -> Self {
        Self(Some(Box::new(tell)))
    }

    /// Reports the write's result. `Ok` means that it and all earlier writes are durable.
    pub fn tell(mut self, result: io::Result<()>) {
        if let Some(tell) = self.0.take() {
            tell(result);
        }
    }
}

/// Reports an error if the callback is dropped uncalled, as the writer does after an I/O error. Otherwise the caller
/// would wait forever.
impl Drop for Done {
    fn drop(&mut self) {
        if let Some(tell) = self.0.take() {
            tell(Err(io::Error::other("the log stopped before this was durable")));
        }
    }
}

impl raft_log::Callback for Done {
    fn send(self, result: io::Result<()>) {
        self.tell(result);
    }
}

/// An ordered log of entries with a vote and a committed pointer.
pub trait Log: Send + Sync + 'static {
    fn state(&self) -> LogState;
    /// Entries with `from <= index < to`, as many as fit `max_bytes`, but at least one.
    fn read(&self, from: u64, to: u64, max_bytes: usize) -> io::Result<Vec<Record>>;
    /// Appends entries. They are readable when this returns, and durable when `done` reports success.
    fn append(&self, records: Vec<Record>, done: Done) -> io::Result<()>;
    fn save_vote(&self, vote: SavedVote, done: Done) -> io::Result<()>;
    fn save_mark(&self, mark: Option<Position>, done: Done) -> io::Result<()>;
    /// Stores the commit pointer. It becomes durable with the next sync.
    fn save_committed(&self, position: Position) -> io::Result<()>;
    fn truncate_after(&self, last: Option<Position>) -> io::Result<()>;
    fn purge(&self, upto: Position) -> io::Result<()>;
    /// Returns the index of the last entry before the newest `bytes` bytes, or `None` if the log is not that long.
    fn before_newest(&self, bytes: u64) -> Option<u64>;
    /// Whether the log is larger than `bytes`.
    fn is_longer_than(&self, bytes: u64) -> bool {
        self.before_newest(bytes).is_some()
    }
    /// Starts a new file, so that a purge can remove the current one. This is slow, and a small file is left open.
    fn rotate(&self) -> io::Result<()> {
        Ok(())
    }
    /// Starts a new file, however small the current one is. Returns a mark for [`Self::has_files_before`].
    fn close_file(&self) -> io::Result<u64> {
        Ok(0)
    }
    /// Whether any file from before a mark is left. A purge removes files a moment after it returns.
    fn has_files_before(&self, _mark: u64) -> io::Result<bool> {
        Ok(false)
    }
    /// The index after the last durable entry.
    fn durable(&self) -> watch::Receiver<u64>;
    fn blocks(&self) -> bool;
    /// Closes files that are rarely read. Call it periodically for a log that was never purged.
    fn close_older(&self) -> io::Result<()> {
        Ok(())
    }
    /// A few bytes that the log stores for its owner. They last as long as the log does. The default stores none.
    fn metadata(&self) -> io::Result<Option<Vec<u8>>> {
        Ok(None)
    }
    /// Replaces [`Self::metadata`] atomically. It is durable when this returns.
    fn save_metadata(&self, _bytes: &[u8]) -> io::Result<()> {
        Ok(())
    }
}

fn invalid(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what)
}

/// Whether an error of [`Wal::open`] is about the contents of the log. Any other is an I/O error (permissions, a full or
/// failing disk), after which the same log may open again.
pub fn is_damage(error: &io::Error) -> bool {
    use io::ErrorKind::{InvalidData, InvalidInput, UnexpectedEof};
    error.raw_os_error().is_none() && matches!(error.kind(), InvalidData | InvalidInput | UnexpectedEof)
}

/// raft-log 0.4.6 reports records that contradict each other as `Other`, a kind that no system call returns.
fn replay(config: Arc<Config>) -> io::Result<RaftLog<LogTypes>> {
    RaftLog::open(config).map_err(|error| match error.kind() {
        io::ErrorKind::Other => invalid(&error.to_string()),
        _ => error,
    })
}

fn next_index(position: Option<Position>) -> u64 {
    position.map_or(0, |position| position.index + 1)
}

pub struct Wal {
    log: RwLock<RaftLog<LogTypes>>,
    /// Lock order: take this lock before `log`.
    older: Mutex<Older>,
    /// Whether no entry was ever purged. Entries that `log` reports as purged are then in the older files.
    is_whole: AtomicBool,
    open_files: usize,
    durable: Durable,
    known_end: Arc<KnownEnd>,
    metadata: PathBuf,
}

impl Wal {
    /// Opens or creates the log, and truncates a tail that a crash tore. It fails on any other damage, and if the log
    /// is shorter than its recorded length.
    pub fn open(dir: &Path) -> io::Result<Self> {
        Self::open_with(dir, CHUNK_RECORDS)
    }

    /// Like `open`, with `chunk_records` records per file, for tests that need several files.
    pub fn open_with(dir: &Path, chunk_records: usize) -> io::Result<Self> {
        Self::open_few(dir, chunk_records, OPEN_FILES)
    }

    /// Like `open_with`, and keeps `open_files` complete files open.
    pub(super) fn open_few(dir: &Path, chunk_records: usize, open_files: usize) -> io::Result<Self> {
        fs::create_dir_all(dir)?;
        check_files(dir)?;
        let config = Arc::new(config(dir, chunk_records)?);
        let mut log = match replay(config.clone()) {
            Ok(log) => log,
            Err(error) => {
                if !cut_torn_tail(config.clone())? {
                    return Err(error);
                }
                replay(config)?
            }
        };
        // The previous process may have been killed before its last sync, and everything in the log now counts as
        // durable.
        for file in fs::read_dir(dir)? {
            fs::File::open(file?.path())?.sync_data()?;
        }
        super::folder::sync_dir(dir)?;
        if let Some(parent) = dir.parent() {
            super::folder::sync_dir(parent)?;
        }
        let beside = dir.with_extension("end");
        let (known_end, known) = KnownEnd::open(&beside)?;
        let end = log.stat().open_chunk.global_end;
        if end < known {
            return Err(invalid(&format!(
                "the log lost acknowledged entries or votes: {} of its bytes are missing. If it was restored from a \
                 copy that was made while this node was running, remove {}, and the node continues with what the \
                 copy holds",
                known - end,
                beside.display()
            )));
        }
        let older = Older::open(dir.with_extension(OLDER))?;
        let is_whole = older.is_some() || log.log_state().purged().is_none();
        if let Some(older) = &older {
            purge_older_entries(older, &mut log)?;
        }
        let state = log.log_state();
        let first = next_index(state.purged().copied());
        if state.last() > state.purged() && log.read(first, first + 1).next().is_none() {
            return Err(invalid(&format!("the log lost its beginning: entry {first} is missing")));
        }
        keep_open_entries(&mut log)?;
        let durable = Durable::new(next_index(log.log_state().last().copied()));
        Ok(Self {
            log: RwLock::new(log),
            older: Mutex::new(older.unwrap_or_default()),
            is_whole: AtomicBool::new(is_whole),
            open_files,
            durable,
            known_end: Arc::new(known_end),
            metadata: dir.with_extension("meta"),
        })
    }

    /// Wraps `done`, so that the log's synced length is recorded before `done` is called.
    fn recording_end(&self, last: Segment, done: Done) -> Done {
        let known_end = self.known_end.clone();
        let folder = self.metadata.with_extension("");
        Done::new(move |mut result| {
            // Deleted files still take writes and syncs, but nothing of them is there after a restart.
            if known_end.is_unlinked() && !folder.exists() {
                result = Err(io::Error::other(format!("{} was deleted while the node ran", folder.display())));
            }

            if result.is_ok() {
                known_end.write(last.end().0);
            }
            done.tell(result);
        })
    }

    fn write(&self) -> std::sync::RwLockWriteGuard<'_, RaftLog<LogTypes>> {
        self.log.write().unwrap_or_else(PoisonError::into_inner)
    }

    fn is_whole(&self) -> bool {
        self.is_whole.load(Ordering::SeqCst)
    }
}

impl Log for Wal {
    fn metadata(&self) -> io::Result<Option<Vec<u8>>> {
        metadata::read(&self.metadata)
    }

    fn save_metadata(&self, bytes: &[u8]) -> io::Result<()> {
        metadata::write(&self.metadata, bytes)
    }

    fn state(&self) -> LogState {
        let log = self.log.read().unwrap_or_else(PoisonError::into_inner);
        let state = log.log_state();
        LogState {
            vote: state.vote().copied(),
            last: state.last().copied(),
            committed: state.committed().copied(),
            purged: state.purged().copied().filter(|_| !self.is_whole()),
            mark: state.user_data,
        }
    }

    fn read(&self, from: u64, to: u64, max_bytes: usize) -> io::Result<Vec<Record>> {
        if from >= to {
            return Ok(Vec::new());
        }
        let log = self.log.read().unwrap_or_else(PoisonError::into_inner);
        let begin = next_index(log.log_state().purged().copied());
        if from >= begin || !self.is_whole() {
            let entries = log.read(from, to).map(|entry| entry.map(|(position, payload)| (position, payload.0)));
            return take_bytes(entries, max_bytes);
        }
        // Release the lock, so that appends do not wait while older files are read.
        drop(log);
        let mut records = take_bytes(lock(&self.older).entries(from, to.min(begin)), max_bytes)?;
        let room = max_bytes.saturating_sub(records.iter().map(|(_, payload)| payload.len()).sum());
        if from + records.len() as u64 == begin && room > 0 {
            let more = self.read(begin, to, room)?;
            records.extend(more.into_iter().take_while(|(_, payload)| payload.len() <= room));
        }
        Ok(records)
    }

    fn append(&self, records: Vec<Record>, done: Done) -> io::Result<()> {
        let Some((last, _)) = records.last() else {
            done.tell(Ok(()));
            return Ok(());
        };
        let done = self.durable.when_done(last.index + 1, done);
        let mut log = self.write();
        let last = log.append(records.into_iter().map(|(position, bytes)| (position, Payload(bytes))))?;
        log.flush(true, Some(self.recording_end(last, done)))
    }

    fn save_vote(&self, vote: SavedVote, done: Done) -> io::Result<()> {
        let mut log = self.write();
        let last = log.save_vote(vote)?;
        log.flush(true, Some(self.recording_end(last, done)))
    }

    fn save_mark(&self, mark: Option<Position>, done: Done) -> io::Result<()> {
        let mut log = self.write();
        let last = log.save_user_data(mark)?;
        log.flush(true, Some(self.recording_end(last, done)))
    }

    fn save_committed(&self, position: Position) -> io::Result<()> {
        let mut log = self.write();
        let state = log.log_state();
        // After a snapshot, the commit pointer may be ahead of the log. It is not stored then, because the applied
        // state covers it.
        if Some(&position) <= state.committed() || Some(&position) > state.last() {
            return Ok(());
        }
        log.commit(position)?;
        log.flush(false, None)
    }

    fn truncate_after(&self, last: Option<Position>) -> io::Result<()> {
        let mut log = self.write();
        if last.as_ref() >= log.log_state().last() {
            return Ok(());
        }
        self.durable.truncate(next_index(last));
        log.truncate(next_index(last))?;
        log.flush(true, None)?;
        keep_open_entries(&mut log)
    }

    fn purge(&self, upto: Position) -> io::Result<()> {
        let mut older = lock(&self.older);
        let mut log = self.write();
        if older.end() > 0 {
            if Some(upto) <= older.last {
                // The older files can only be removed all at once.
                return Ok(());
            }
            older.remove()?;
        }
        self.is_whole.store(false, Ordering::SeqCst);
        // An uncommitted tail within the purged range may have a later term than `upto`. Truncate it, or the log would
        // still report it as its last entry.
        let state = log.log_state();
        let kept = next_index(state.committed().max(state.purged()).copied());
        if state.last().is_some_and(|last| last.index <= upto.index && *last > upto) {
            log.truncate(kept)?;
        }
        log.purge(upto)?;
        log.flush(true, None)?;
        self.durable.raise(upto.index + 1);
        Ok(())
    }

    /// The result is rounded to whole files.
    fn before_newest(&self, bytes: u64) -> Option<u64> {
        let stat = self.log.read().unwrap_or_else(PoisonError::into_inner).stat();
        let from = stat.open_chunk.global_end.checked_sub(bytes)?;
        match stat.closed_chunks.iter().rev().find(|file| file.global_end <= from) {
            Some(file) => file.log_state.last().map(|last| last.index),
            None => lock(&self.older).before(from),
        }
    }

    fn is_longer_than(&self, bytes: u64) -> bool {
        let has_older = lock(&self.older).end() > 0;
        let stat = self.log.read().unwrap_or_else(PoisonError::into_inner).stat();
        let begin = if has_older { 0 } else { stat.closed_chunks.first().unwrap_or(&stat.open_chunk).global_start };
        stat.open_chunk.global_end - begin > bytes
    }

    fn rotate(&self) -> io::Result<()> {
        let is_small = self.write().stat().open_chunk.size < ROTATE_BYTES;
        if is_small { Ok(()) } else { self.close_file().map(drop) }
    }

    fn has_files_before(&self, mark: u64) -> io::Result<bool> {
        let dir = PathBuf::from(&self.write().config().wal.dir);
        let first = files(&dir)?.first().map(|path| older::begin(path)).transpose()?;
        let has_older = lock(&self.older).end() > 0;
        super::folder::sync_dir(&dir)?;
        Ok(has_older || first.is_some_and(|first| first < mark))
    }

    /// raft-log 0.4.6 closes only a full file, so this fills it with records that change nothing. Appends can run in
    /// between.
    fn close_file(&self) -> io::Result<u64> {
        let file = self.write().stat().open_chunk;
        loop {
            let mut log = self.write();
            if log.stat().open_chunk.chunk_id != file.chunk_id {
                return log.flush(true, None).map(|()| file.global_start + 1);
            }
            let next = next_index(log.log_state().last().copied());
            (0..ROTATE_RECORDS).try_for_each(|_| log.truncate(next).map(drop))?;
        }
    }

    fn durable(&self) -> watch::Receiver<u64> {
        self.durable.subscribe()
    }

    fn blocks(&self) -> bool {
        true
    }

    fn close_older(&self) -> io::Result<()> {
        let (stat, committed, dir) = {
            let log = self.log.read().unwrap_or_else(PoisonError::into_inner);
            (log.stat(), log.log_state().committed().copied(), PathBuf::from(&log.config().wal.dir))
        };
        if !self.is_whole() || stat.closed_chunks.len() < 2 * self.open_files {
            return Ok(());
        }
        let durable = *self.durable().borrow();
        let surplus = stat.closed_chunks.iter().take(stat.closed_chunks.len() - self.open_files);
        let done = surplus.take_while(|file| {
            let last = file.log_state.last().copied();
            last <= committed && next_index(last) <= durable
        });
        let paths: Vec<_> = done.map(|file| dir.join(WalConfig::chunk_file_name(file.chunk_id))).collect();
        let mut older = lock(&self.older);
        older.take(dir.with_extension(OLDER), &paths)?;
        purge_older_entries(&older, &mut self.write())
    }
}

/// Purges from `log` the entries that the older files hold. It fails if there is a gap between the two.
fn purge_older_entries(older: &Older, log: &mut RaftLog<LogTypes>) -> io::Result<()> {
    let stat = log.stat();
    let begin = stat.closed_chunks.first().unwrap_or(&stat.open_chunk).global_start;
    if older.end() < begin {
        return Err(invalid(&format!("the log has a gap: {} of its bytes are missing", begin - older.end())));
    }
    if let Some(last) = older.last.filter(|last| Some(last) > log.log_state().purged()) {
        log.purge(last)?;
        log.flush(true, None)?;
    }
    Ok(())
}

/// The files of the log in their order.
fn files(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let paths = fs::read_dir(dir)?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
    let mut files: Vec<_> = paths.into_iter().filter(|path| path.extension().is_some_and(|end| end == "wal")).collect();
    files.sort();
    Ok(files)
}

/// Takes as many entries as fit into `max_bytes`, but at least one.
pub fn take_bytes(entries: impl Iterator<Item = io::Result<Record>>, max_bytes: usize) -> io::Result<Vec<Record>> {
    let (mut out, mut bytes) = (Vec::new(), 0);
    for entry in entries {
        let entry = entry?;
        bytes += entry.1.len();
        if bytes > max_bytes && !out.is_empty() {
            break;
        }
        out.push(entry);
    }
    Ok(out)
}

/// Implements [`Log::before_newest`] for a list of entries, newest first.
pub fn before_newest<'r>(mut entries: impl Iterator<Item = &'r Record>, bytes: u64) -> Option<u64> {
    let mut newer = 0;
    let older = entries.find(|(_, payload)| {
        let is_older = newer >= bytes;
        newer += payload.len() as u64;
        is_older
    });
    older.map(|(position, _)| position.index)
}

fn config(dir: &Path, chunk_records: usize) -> io::Result<Config> {
    let path = dir.to_str().ok_or_else(|| {
        io::Error::new(io::ErrorKind::InvalidFilename, "the path is not UTF-8; choose another data directory")
    })?;
    let mut config = Config::new(path);
    config.log_cache_max_items = Some(CACHE_ENTRIES);
    config.log_cache_capacity = Some(CACHE_BYTES);
    config.wal.read_buffer_size = Some(REPLAY_BUFFER_BYTES);
    config.wal.chunk_max_records = Some(chunk_records);
    config.wal.chunk_max_size = Some(CHUNK_BYTES);
    config.wal.truncate_incomplete_record = Some(true);
    config.wal.flush_batch_wait = Some(BATCH_WAIT);
    config.wal.flush_queue_max_bytes = Some(QUEUE_BYTES);
    Ok(config)
}

#[cfg(test)]
mod tests;
