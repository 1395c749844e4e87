//! The older files of a log that was never purged. raft-log 0.4.6 keeps all its files open, and the log of a one-node
//! cloud grows until its first checkpoint. So all but the newest files are hard-linked into a separate directory, purged from raft-log,
//! and opened only when they are read.
//!
//! After a crash between those two steps a file is in both places, never in neither.

use super::encoding::{LogTypes, Payload};
use super::{Position, Record, files, invalid, next_index};
use crate::folder::sync_dir;
use raft_log::codeq::Decode;
use raft_log::{RaftLogAction, RaftLogRecord, WALRecord, chunked_wal};
use std::fs;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};

/// The folder of older files is renamed with this extension before its removal, because a partly removed folder would
/// look like damage.
const PURGED: &str = "purged";

#[derive(Default)]
pub struct Older {
    dir: PathBuf,
    files: Vec<OldFile>,
    /// The last entry in the older files.
    pub last: Option<Position>,
    /// A cache of the file that was read last, because reads are mostly sequential.
    read: Vec<Record>,
}

struct OldFile {
    path: PathBuf,
    /// The byte offset in the log at which this file ends.
    end: u64,
    entries: Range<u64>,
}

struct Content {
    bytes: u64,
    entries: Vec<Record>,
    last: Option<Position>,
}

impl Older {
    /// Reads and verifies all older files, and fails on damage. Returns `None` if the log has none.
    pub fn open(dir: PathBuf) -> io::Result<Option<Self>> {
        // Finish a removal that a crash interrupted.
        let _ = fs::remove_dir_all(dir.with_extension(PURGED));
        if !dir.exists() {
            return Ok(None);
        }
        let paths = files(&dir)?;
        let mut older = Self { dir, ..Self::default() };
        paths.into_iter().try_for_each(|path| older.add(path))?;
        Ok(Some(older))
    }

    /// Returns the byte offset in the log at which the older files end.
    pub fn end(&self) -> u64 {
        self.files.last().map_or(0, |file| file.end)
    }

    /// Hard-links the log's next files into `dir`. They must be complete and committed. Once this returns, raft-log may
    /// remove them.
    pub fn take(&mut self, dir: PathBuf, paths: &[PathBuf]) -> io::Result<()> {
        if paths.is_empty() {
            return Ok(());
        }
        fs::create_dir_all(&dir)?;
        self.dir = dir;
        for path in paths {
            // Skip a file that was linked earlier and that raft-log has not removed yet.
            if begin(path)? < self.end() {
                continue;
            }
            let link = self.dir.join(path.file_name().unwrap_or_default());
            match fs::hard_link(path, &link) {
                Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
                _ => self.add(link)?,
            }
        }
        sync_dir(&self.dir)?;
        self.dir.parent().map_or(Ok(()), sync_dir)
    }

    fn add(&mut self, path: PathBuf) -> io::Result<()> {
        let begin = begin(&path)?;
        if begin != self.end() {
            return Err(invalid(&format!("part of the log is missing before {}", path.display())));
        }
        let Content { bytes, entries, last } = read(&path)?;
        // A new leader may have replaced the last entries of an earlier file.
        let from = entries.first().map_or(next_index(last), |(first, _)| first.index);
        self.files.iter_mut().for_each(|file| file.entries.end = file.entries.end.min(from));
        self.files.push(OldFile { path, end: begin + bytes, entries: from..next_index(last) });
        self.last = last;
        self.read = Vec::new();
        Ok(())
    }

    /// Returns entries like [`super::Log::read`].
    pub fn entries(&mut self, from: u64, to: u64) -> impl Iterator<Item = io::Result<Record>> {
        (from..to).map(move |index| self.entry(index))
    }

    fn entry(&mut self, index: u64) -> io::Result<Record> {
        let file = self.files.iter().rev().find(|file| file.entries.contains(&index));
        let file = file.ok_or_else(|| invalid(&format!("entry {index} is missing from the log")))?;
        let is_read = self.read.first().is_some_and(|(first, _)| first.index == file.entries.start);
        if !is_read {
            self.read = read(&file.path)?.entries;
        }
        let entry = self.read.get((index - file.entries.start) as usize);
        entry.cloned().ok_or_else(|| invalid(&format!("{} has changed", file.path.display())))
    }

    /// Returns the index of the last entry in the files that end at or before byte offset `end`.
    pub fn before(&self, end: u64) -> Option<u64> {
        self.files.iter().rev().find(|file| file.end <= end)?.entries.end.checked_sub(1)
    }

    /// Removes all older files. The folder is renamed first, so that a crash cannot leave only some of them.
    pub fn remove(&mut self) -> io::Result<()> {
        let purged = self.dir.with_extension(PURGED);
        fs::rename(&self.dir, &purged)?;
        *self = Self::default();
        fs::remove_dir_all(purged)
    }
}

/// Returns the byte offset in the log at which a file begins, which is encoded in its name.
pub fn begin(path: &Path) -> io::Result<u64> {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    chunked_wal::Config::parse_chunk_file_name(&name).map_err(|error| invalid(&error.to_string()))
}

fn read(path: &Path) -> io::Result<Content> {
    let bytes = fs::read(path)?;
    let (mut rest, mut entries, mut last) = (bytes.as_slice(), Vec::<Record>::new(), None);
    while !rest.is_empty() {
        let record = RaftLogRecord::<LogTypes>::decode(&mut rest);
        match record.map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", path.display())))? {
            WALRecord::Checkpoint(state) => last = state.last().copied(),
            WALRecord::Action(RaftLogAction::Append(position, Payload(bytes))) => {
                last = Some(position);
                entries.push((position, bytes));
            }
            WALRecord::Action(RaftLogAction::TruncateAfter(kept)) => {
                last = last.min(kept);
                entries.retain(|(position, _)| position.index < next_index(kept));
            }
            WALRecord::Action(_) => {}
        }
    }
    Ok(Content { bytes: bytes.len() as u64, entries, last })
}
