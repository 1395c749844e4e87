//! The storage checkpoint, or checkpoint file: a snapshot of a one-node cloud's state, beside its Raft log. It is unrelated to the signed
//! checkpoints that clouds exchange. The only node of a cloud has no peer to fetch a snapshot from, so it purges its log only up to
//! the checkpoint file, and rebuilds a damaged state from the two.
//!
//! The file is a sequence of chunks, each behind its length and checksum (`spool.rs`): the format's name, the snapshot's pieces, an
//! empty chunk, and the number of pieces with the snapshot's position in the log. It replaces the previous checkpoint file only after it
//! was synced and read back.

use super::apply::Store;
use super::boot::DAMAGED_LOG;
use super::log_store::off_worker;
use super::machine::Stored;
use super::snapshot::{replace, with_rows};
use super::types::{SnapshotMeta, position};
use super::{sessions, spool};
use crate::storage::Engine;
use crate::storage::wal::{Log, is_damage};
use anyhow::{Context, anyhow, ensure};
use bytes::Bytes;
use nix::fcntl::{PosixFadviseAdvice, posix_fadvise};
use std::fs::{self, File};
use std::io::{self, BufReader, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tercet_core::codec;
use tercet_core::records::Broken;

const NAME: &str = "checkpoint";
/// File name of a checkpoint file that is still being written. The `spool-` prefix marks it as temporary, so the next start
/// removes it after a crash.
const DRAFT: &str = "spool-checkpoint";
const FORMAT: &[u8] = b"tercet checkpoint 1";
/// Free disk space that writing a checkpoint file must leave for the Raft log and the state, in bytes.
const RESERVE_BYTES: u64 = 64 << 20;

/// A checkpoint file (a one-node cloud's copy of its state) whose checksums were all verified.
#[derive(Clone, Copy)]
pub struct Verified {
    /// The index of the last Raft log entry that the checkpoint file includes.
    pub index: u64,
    pub bytes: u64,
}

pub fn exists(dir: &Path) -> bool {
    dir.join(NAME).exists()
}

/// Deletes the checkpoint file, and any partly written one.
pub fn remove(dir: &Path) -> io::Result<()> {
    [NAME, DRAFT].iter().map(|name| dir.join(name)).filter(|path| path.exists()).try_for_each(fs::remove_file)
}

/// Reads the whole checkpoint file, and checks every checksum.
pub async fn verify(dir: &Path) -> io::Result<Verified> {
    verify_file(dir.join(NAME)).await
}

async fn verify_file(path: PathBuf) -> io::Result<Verified> {
    let mut reader = Reader::open(&path)?;
    while let Some(piece) = off_worker(true, || reader.next_piece())? {
        off_worker(true, || with_rows(&piece, |_| ()))?;
        // Yield, so that shutdown can cancel the verification of a large checkpoint file.
        tokio::task::yield_now().await;
    }
    let index = reader.end()?.last_log_id.map_or(0, |id| id.index);
    Ok(Verified { index, bytes: fs::metadata(path)?.len() })
}

/// Writes the state applied so far to a new checkpoint file. If writing fails, the previous checkpoint file stays.
pub async fn write(store: &Arc<Store>, dir: &Path) -> io::Result<Verified> {
    store.flush.flush_now(store).await;
    let (session, draft) = (store.sessions.open(None)?, dir.join(DRAFT));
    let written = write_pieces(store, session, &draft).await;
    store.sessions.close(session);
    let named = async {
        written?;
        let verified = verify_file(draft.clone()).await?;
        fs::rename(&draft, dir.join(NAME))?;
        off_worker(true, || File::open(dir)?.sync_all())?;
        Ok(verified)
    };
    named.await.inspect_err(|_| drop(fs::remove_file(&draft)))
}

async fn write_pieces(store: &Arc<Store>, session: u64, path: &Path) -> io::Result<()> {
    let mut file = File::create(path)?;
    spool::write(&mut file, FORMAT)?;
    let mut pieces = 0_u64;
    let meta = loop {
        if store.engine.disk().is_some_and(|disk| disk.free < RESERVE_BYTES) {
            return Err(io::Error::new(ErrorKind::StorageFull, "the disk has no room for another copy of the state"));
        }
        let (rows, end) = sessions::read(store, session, pieces).await?;
        off_worker(true, || spool::write(&mut file, &rows))?;
        pieces += 1;
        if let Some(meta) = end {
            break meta;
        }
    };
    spool::write(&mut file, &[])?;
    spool::write(&mut file, &codec::encode(&(pieces, meta)))?;
    off_worker(true, || file.sync_all())?;
    // Drop the checkpoint file from the page cache, so that verification reads the disk. The call is only a hint, so an
    // error is ignored.
    let _ = posix_fadvise(&file, 0, 0, PosixFadviseAdvice::POSIX_FADV_DONTNEED);
    Ok(())
}

/// Loads the checkpoint file into the storage engine, if the Raft log no longer reaches back to the engine's state.
pub fn restore_if_needed(dir: &Path, engine: &dyn Engine, log: &dyn Log) -> anyhow::Result<()> {
    // An unreadable state is not reported here, but later by `Store::open`.
    let (Some(purged), Ok(stored)) = (log.state().purged, Stored::read(engine)) else { return Ok(()) };
    let applied = stored.filter(|stored| stored.complete).and_then(|stored| stored.applied);
    if applied.as_ref().map(position) >= Some(purged) {
        return Ok(());
    }
    let path = dir.join(NAME);
    let lost = format!("the applied state is lost, and cannot be rebuilt from {}", path.display());
    let meta = Reader::open(&path).and_then(Reader::end).map_err(|error| {
        let is_lost = is_damage(&error) || error.kind() == ErrorKind::NotFound;
        let advice = if is_lost { DAMAGED_LOG } else { "Fix the disk or the permissions, and start the node again" };
        anyhow!("{lost}: {error}. {advice}")
    })?;
    ensure!(meta.last_log_id.as_ref().map(position) >= Some(purged), "{lost}: it is older than the log. {DAMAGED_LOG}");
    tracing::warn!(upto = meta.last_log_id.map(|id| id.index), "rebuilding the applied state from the checkpoint");
    let unreadable = |error: io::Error| Broken(error.to_string());
    replace(engine, &Stored::of(&meta), &mut |take| {
        let mut reader = Reader::open(&path).map_err(unreadable)?;
        while let Some(piece) = reader.next_piece().map_err(unreadable)? {
            with_rows(&piece, |rows| take(rows)).map_err(unreadable)??;
        }
        Ok(())
    })
    .with_context(|| {
        format!(
            "the state in {} cannot be stored. Fix the disk or free space, for example by deleting state.broken-*, and start \
             the node again",
            path.display()
        )
    })
}

struct Reader {
    file: BufReader<File>,
    pieces: u64,
    is_at_end: bool,
}

impl Reader {
    fn open(path: &Path) -> io::Result<Self> {
        let mut file = BufReader::new(File::open(path)?);
        if spool::read(&mut file)? != FORMAT {
            return Err(io::Error::new(ErrorKind::InvalidData, "its format is unknown to this program"));
        }
        Ok(Self { file, pieces: 0, is_at_end: false })
    }

    fn next_piece(&mut self) -> io::Result<Option<Bytes>> {
        let piece = Some(spool::read(&mut self.file)?).filter(|piece| !piece.is_empty());
        self.pieces += u64::from(piece.is_some());
        self.is_at_end = piece.is_none();
        Ok(piece)
    }

    /// Reads the rest of the checkpoint file, and returns the Raft log position that is stored at its end.
    fn end(mut self) -> io::Result<SnapshotMeta> {
        while !self.is_at_end {
            self.next_piece()?;
        }
        match codec::decode::<(u64, SnapshotMeta)>(&spool::read(&mut self.file)?) {
            Ok((pieces, meta)) if pieces == self.pieces => Ok(meta),
            _ => Err(io::Error::new(ErrorKind::InvalidData, "some of its pieces are missing")),
        }
    }
}
