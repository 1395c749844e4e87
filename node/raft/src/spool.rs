//! A file-backed queue of chunks, for data that does not fit in memory and need not survive a restart.

use bytes::Bytes;
use std::collections::VecDeque;
use std::fs::{self, File};
use std::io::{self, BufReader, Read, Write};
use std::path::{Path, PathBuf};
use tercet_core::codec;

const PREFIX: &str = "spool-";
/// Size of a chunk's header: its length and checksum.
const HEAD_BYTES: usize = 8 + 4;
/// The queue starts a new temporary file at this size, and each file is removed once it has been read. Installing a
/// Raft snapshot therefore needs little more disk space than the snapshot itself.
const FILE_BYTES: u64 = 64 << 20;

/// A FIFO queue of chunks, in memory or in files.
pub enum Spool {
    Memory(VecDeque<Bytes>),
    Files(SpoolFiles),
}

pub struct SpoolFiles {
    /// The common prefix of the paths of the queue's files.
    path: PathBuf,
    /// The queue's files, oldest first. There is always at least one, and new chunks go to the last.
    parts: VecDeque<Part>,
    made: u64,
    end: File,
    begin: BufReader<File>,
}

struct Part {
    path: PathBuf,
    bytes: u64,
    /// The number of unread chunks in this file.
    pieces: u64,
}

impl Drop for Part {
    fn drop(&mut self) {
        // A failed removal is ignored, because the next start removes leftover temporary files.
        let _ = fs::remove_file(&self.path);
    }
}

impl Part {
    fn create(path: PathBuf) -> io::Result<(Self, File)> {
        let end = File::create(&path)?;
        Ok((Self { path, bytes: 0, pieces: 0 }, end))
    }
}

impl SpoolFiles {
    fn create(path: PathBuf) -> io::Result<Self> {
        let (part, end) = Part::create(path.with_extension("0"))?;
        let begin = BufReader::new(File::open(&part.path)?);
        Ok(Self { path, parts: VecDeque::from([part]), made: 1, end, begin })
    }

    fn push(&mut self, piece: &[u8]) -> io::Result<()> {
        if self.parts.back().is_some_and(|part| part.bytes >= FILE_BYTES) {
            let (part, end) = Part::create(self.path.with_extension(self.made.to_string()))?;
            self.parts.push_back(part);
            self.end = end;
            self.made += 1;
        }
        write(&mut self.end, piece)?;
        let part = self.parts.back_mut().expect("there is always one");
        part.bytes += (HEAD_BYTES + piece.len()) as u64;
        part.pieces += 1;
        Ok(())
    }

    fn pop(&mut self) -> io::Result<Option<Bytes>> {
        while self.parts[0].pieces == 0 {
            if self.parts.len() == 1 {
                return Ok(None);
            }
            self.parts.pop_front();
            self.begin = BufReader::new(File::open(&self.parts[0].path)?);
        }
        self.parts[0].pieces -= 1;
        read(&mut self.begin).map(Some)
    }
}

impl Spool {
    /// Creates an empty queue of chunks in `dir`, or in memory if `dir` is `None`. `name` must be unique in the
    /// directory.
    pub fn create(dir: Option<&Path>, name: &str) -> io::Result<Self> {
        match dir {
            Some(dir) => SpoolFiles::create(dir.join(format!("{PREFIX}{name}"))).map(Self::Files),
            None => Ok(Self::Memory(VecDeque::new())),
        }
    }

    pub fn push(&mut self, piece: Bytes) -> io::Result<()> {
        match self {
            Self::Memory(pieces) => pieces.push_back(piece),
            Self::Files(files) => files.push(&piece)?,
        }
        Ok(())
    }

    pub fn pop(&mut self) -> io::Result<Option<Bytes>> {
        match self {
            Self::Memory(pieces) => Ok(pieces.pop_front()),
            Self::Files(files) => files.pop(),
        }
    }

    pub fn in_memory(&self) -> bool {
        matches!(self, Self::Memory(_))
    }
}

/// Writes a chunk's length and checksum, and then the chunk.
pub fn write(file: &mut impl Write, piece: &[u8]) -> io::Result<()> {
    file.write_all(&(piece.len() as u64).to_le_bytes())?;
    file.write_all(&crc32fast::hash(piece).to_le_bytes())?;
    file.write_all(piece)
}

pub fn read(reader: &mut impl Read) -> io::Result<Bytes> {
    let (mut len, mut sum) = ([0; 8], [0; 4]);
    reader.read_exact(&mut len)?;
    reader.read_exact(&mut sum)?;
    let len = u64::from_le_bytes(len);
    let invalid = |what: &str| io::Error::new(io::ErrorKind::InvalidData, format!("a stored chunk is damaged: {what}"));
    if len > codec::MAX_BYTES as u64 {
        return Err(invalid("its length is too large"));
    }
    let mut bytes = vec![0; len as usize];
    reader.read_exact(&mut bytes)?;
    if crc32fast::hash(&bytes).to_le_bytes() != sum {
        return Err(invalid("its checksum does not match"));
    }
    Ok(bytes.into())
}

/// Lists the temporary files (`spool-*`) in a directory.
pub fn files(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        files.extend(entry.file_name().to_string_lossy().starts_with(PREFIX).then(|| entry.path()));
    }
    Ok(files)
}

/// Removes the temporary files (`spool-*`) that a crash left behind.
pub fn remove_leftovers(dir: &Path) -> io::Result<()> {
    files(dir)?.into_iter().try_for_each(fs::remove_file)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pieces_come_out_in_the_order_in_which_they_went_in() {
        let dir = tempfile::tempdir().unwrap();
        for dir in [None, Some(dir.path())] {
            let mut spool = Spool::create(dir, "test").unwrap();
            assert_eq!(spool.pop().unwrap(), None);
            for round in 0..3 {
                spool.push(vec![round; 10_000].into()).unwrap();
                spool.push(vec![round + 100].into()).unwrap();
                assert_eq!(spool.pop().unwrap(), Some(vec![round; 10_000].into()));
                assert_eq!(spool.pop().unwrap(), Some(vec![round + 100].into()));
                assert_eq!(spool.pop().unwrap(), None);
            }
        }
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0, "its file goes with it");
    }

    #[test]
    fn what_was_read_takes_no_room() {
        let dir = tempfile::tempdir().unwrap();
        let files = || fs::read_dir(dir.path()).unwrap().count();
        let mut spool = Spool::create(Some(dir.path()), "test").unwrap();
        let piece = |number| Bytes::from(vec![number; FILE_BYTES as usize / 2]);
        (0..6).for_each(|number| spool.push(piece(number)).unwrap());
        assert_eq!(files(), 3);
        for number in 0..6 {
            assert!(spool.pop().unwrap() == Some(piece(number)));
            assert_eq!(files(), 3 - usize::from(number) / 2);
        }
        assert_eq!(spool.pop().unwrap(), None);
    }

    #[test]
    fn a_piece_that_was_damaged_on_disk_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let mut spool = Spool::create(Some(dir.path()), "test").unwrap();
        spool.push(vec![7; 100].into()).unwrap();
        let path = dir.path().join("spool-test.0");
        let mut bytes = fs::read(&path).unwrap();
        bytes[50] ^= 1;
        fs::write(&path, bytes).unwrap();
        assert!(spool.pop().unwrap_err().to_string().contains("checksum"));
    }

    #[test]
    fn what_a_crash_left_behind_is_removed_and_nothing_else() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("spool-7"), "half").unwrap();
        fs::write(dir.path().join("wal"), "kept").unwrap();
        remove_leftovers(dir.path()).unwrap();
        assert!(!dir.path().join("spool-7").exists());
        assert!(dir.path().join("wal").exists());
    }
}
