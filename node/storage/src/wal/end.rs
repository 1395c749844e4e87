//! Records the length of a file or log at its last sync, in a small file next to it. Without this record, a file that
//! lost data would look the same as one that was torn by a crash.
//!
//! The record is written after each sync, and is itself synced only when the length shrank. After a power failure it
//! may therefore be too small, but never too large.

use std::fs::File;
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;

const CHECKSUM_BYTES: usize = 4;

pub struct KnownEnd(File);

impl KnownEnd {
    /// Opens the file, and returns it with the recorded length. The length is 0 if it is missing or unreadable.
    pub fn open(path: &Path) -> io::Result<(Self, u64)> {
        let file = File::options().read(true).write(true).create(true).truncate(false).open(path)?;
        let mut bytes = [0; 8 + CHECKSUM_BYTES];
        let known = match file.read_exact_at(&mut bytes, 0) {
            Ok(()) => {
                let (end, sum) = bytes.split_first_chunk().expect("it is longer");
                (*sum == checksum(end)).then(|| u64::from_le_bytes(*end))
            }
            Err(_) => None,
        };
        Ok((Self(file), known.unwrap_or(0)))
    }

    pub fn write(&self, end: u64) {
        let end = end.to_le_bytes();
        let mut bytes = [0; 8 + CHECKSUM_BYTES];
        bytes[..8].copy_from_slice(&end);
        bytes[8..].copy_from_slice(&checksum(&end));
        // An error is ignored. It does not harm the log, although a later loss of its tail may go unnoticed.
        let _ = self.0.write_all_at(&bytes, 0);
    }

    /// Whether this file has been deleted since it was opened.
    pub fn is_unlinked(&self) -> bool {
        self.0.metadata().is_ok_and(|it| it.nlink() == 0)
    }

    pub fn sync(&self) {
        let _ = self.0.sync_data();
    }
}

fn checksum(end: &[u8; 8]) -> [u8; CHECKSUM_BYTES] {
    crc32fast::hash(end).to_le_bytes()
}
