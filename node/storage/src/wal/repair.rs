//! Checks and repairs that run before a log is used: torn writes, damaged files, and workarounds for raft-log itself.

use super::encoding::LogTypes;
use super::{files, invalid, next_index};
use raft_log::api::raft_log_writer::RaftLogWriter;
use raft_log::codeq::Span;
use raft_log::{Config, Dump, DumpApi, RaftLog};
use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The bytes at the end of a record that hold its checksum.
const CHECKSUM_BYTES: u64 = 4;
/// Size of a disk sector, which is written atomically, in bytes.
const SECTOR_BYTES: u64 = 512;

/// Refuses a log with an empty file that is not the last one. raft-log 0.4.6 would panic on it.
pub fn check_files(dir: &Path) -> io::Result<()> {
    let files = files(dir)?;
    for path in files.iter().rev().skip(1) {
        if fs::metadata(path)?.len() == 0 {
            return Err(invalid(&format!("{} is empty: part of the log is lost", path.display())));
        }
    }
    Ok(())
}

/// Works around a cache eviction bug in raft-log 0.4.6. It reads the open file's entries only from memory, but evicts
/// all entries up to the last position of the closed files. If that entry was truncated, the open file may hold entries
/// of earlier terms, which would be evicted too. In that case the open file is closed, by filling it with records that
/// change nothing.
pub fn keep_open_entries(log: &mut RaftLog<LogTypes>) -> io::Result<()> {
    let stat = log.stat();
    let Some(end) = stat.closed_chunks.last().and_then(|file| file.log_state.last().copied()) else { return Ok(()) };
    let is_there = match log.read(end.index, end.index + 1).next() {
        Some(entry) => entry.is_ok_and(|(position, _)| position == end),
        None => log.log_state().purged().is_some_and(|purged| end.index <= purged.index),
    };
    if is_there {
        return Ok(());
    }
    let next = next_index(log.log_state().last().copied());
    for _ in stat.open_chunk.records_count..log.config().wal.chunk_max_records() as u64 {
        log.truncate(next)?;
    }
    log.flush(true, None)?;
    log.wait_worker_idle()
}

/// Truncates a last record that a crash left half written, with zeros up to the end of the file. Returns false if the
/// damage is of another kind.
///
/// A record ends with its checksum, so one that ends in zeros was never acknowledged. The only exception is a damaged
/// record whose checksum is zero, one in four billion. If the last sector holds only part of the checksum, zeros in
/// that whole sector show that it was never written.
pub fn cut_torn_tail(config: Arc<Config>) -> io::Result<bool> {
    let (mut good_end, mut last_chunk, mut bad) = (0, 0, None);
    Dump::<LogTypes>::new(config.clone())?.write_with(|chunk, _, record| {
        if bad.is_some() {
            return Ok(());
        }
        if *chunk != last_chunk {
            (last_chunk, good_end) = (*chunk, 0);
        }
        match record {
            Ok((segment, _)) => good_end = good_end.max(segment.end().0),
            Err(_) => bad = Some((chunk, good_end)),
        }
        Ok(())
    })?;
    let Some((chunk, good_end)) = bad else { return Ok(false) };
    let path = PathBuf::from(config.wal.chunk_path(chunk));
    if files(Path::new(&config.wal.dir))?.last().and_then(|path| path.file_name()) != path.file_name() {
        return Ok(false);
    }
    let mut file = File::options().read(true).write(true).open(&path)?;
    let mut tail = Vec::new();
    file.seek(SeekFrom::Start(good_end))?;
    file.read_to_end(&mut tail)?;
    let zeros = tail.iter().rev().take_while(|byte| **byte == 0).count() as u64;
    let in_last_sector = (good_end + tail.len() as u64) % SECTOR_BYTES;
    let last_sector_unwritten = in_last_sector > 0 && zeros >= in_last_sector;
    if zeros < CHECKSUM_BYTES && !last_sector_unwritten {
        return Ok(false);
    }
    tercetd_host::warn!(file = %path.display(), at = good_end, bytes = tail.len(), "truncating a record that a crash left partly written");
    file.set_len(good_end)?;
    file.sync_all()?;
    Ok(true)
}
