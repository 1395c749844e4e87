//! The older files of a log that was never purged. raft-log 0.4.6 keeps all its files open, and the log of a one-node
//! cloud grows until its first checkpoint. So all but the newest files are hard-linked into a separate directory, purged from raft-log,
//! and opened only when they are read.
//!
//! After a crash between those two steps a file is in both places, never in neither.

use super::encoding::{LogTypes, Payload};
use super::{Position, Record, files, invalid, next_index};
use crate::storage::folder::sync_dir;
use raft_log::codeq::Decode;
use raft_log::{RaftLogAction, RaftLogRecord, WALRecord, chunked_wal};
use std::fs;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};

/// Their folder is called so before it is removed, since a part of them would look like damage.
const PURGED: &str = "purged";

#[derive(Default)]
pub struct Older {
    dir: PathBuf,
    files: Vec<OldFile>,
    /// The last entry of all of them.
    pub last: Option<Position>,
    /// What was read last: mostly the entries after that are wanted next.
    read: Vec<Record>,
}

struct OldFile {
    path: PathBuf,
    /// Where it ends in the log, in bytes.
    end: u64,
    entries: Range<u64>,
}

struct Content {
    bytes: u64,
    entries: Vec<Record>,
    last: Option<Position>,
}

impl Older {
    /// Reads all of them, as raft-log reads its own: damage is refused. `None` if the log has none.
    pub fn open(dir: PathBuf) -> io::Result<Option<Self>> {
        // A crash may have left some that were to be removed.
        let _ = fs::remove_dir_all(dir.with_extension(PURGED));
        if !dir.exists() {
            return Ok(None);
        }
        let paths = files(&dir)?;
        let mut older = Self { dir, ..Self::default() };
        paths.into_iter().try_for_each(|path| older.add(path))?;
        Ok(Some(older))
    }

    /// Where they end in the log, in bytes.
    pub fn end(&self) -> u64 {
        self.files.last().map_or(0, |file| file.end)
    }

    /// Takes over the next files of the log, which are complete and committed. Once this returns they may be removed there.
    pub fn take(&mut self, dir: PathBuf, paths: &[PathBuf]) -> io::Result<()> {
        if paths.is_empty() {
            return Ok(());
        }
        fs::create_dir_all(&dir)?;
        self.dir = dir;
        for path in paths {
            // One that is here already was not removed there yet.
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
        // A new term may have replaced what an earlier file ends with.
        let from = entries.first().map_or(next_index(last), |(first, _)| first.index);
        self.files.iter_mut().for_each(|file| file.entries.end = file.entries.end.min(from));
        self.files.push(OldFile { path, end: begin + bytes, entries: from..next_index(last) });
        self.last = last;
        self.read = Vec::new();
        Ok(())
    }

    /// As [`super::Log::read`].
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

    /// The last entry that lies before this place in the log.
    pub fn before(&self, end: u64) -> Option<u64> {
        self.files.iter().rev().find(|file| file.end <= end)?.entries.end.checked_sub(1)
    }

    /// Removes all of them. Only what is gone as a whole was meant to go.
    pub fn remove(&mut self) -> io::Result<()> {
        let purged = self.dir.with_extension(PURGED);
        fs::rename(&self.dir, &purged)?;
        *self = Self::default();
        fs::remove_dir_all(purged)
    }
}

/// The place in the log where a file begins, which is its name.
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
