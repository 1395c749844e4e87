//! Stores a session's key and latest claim, so that a restarted process can continue its tenure.
//!
//! A repeated renewal number gets the old vote without restarting the cloud's timer, which would allow two holders. So each claim is
//! recorded before it is sent, and the file is locked. It is valid only in the same boot, so it needs no sync, and a copy is not valid.

use crate::domains::leases::boottime;
use crate::lock;
use serde::{Deserialize, Serialize};
use std::fs::{File, TryLockError};
use std::io::{self, Read};
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::Path;
use std::sync::Mutex;
use std::time::Duration;
use tercet_core::ids::Hash;
use tercet_core::leases::Ballot;
use tercet_core::wire::sha256;

const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";
/// Every write has this size, so it replaces the whole record and needs no more disk space.
const RECORD_BYTES: usize = 512;

pub(super) struct SessionFile {
    file: File,
    binding: Hash,
    pub seed: [u8; 32],
    /// The highest ballot and the deadline that the previous process may have claimed.
    pub inherited: Option<(Ballot, Duration)>,
    /// Why the latest write failed.
    pub failure: Mutex<Option<io::Error>>,
}

#[derive(Serialize, Deserialize)]
struct Record {
    /// The hash of the boot id, the file's inode and the session's name.
    binding: Hash,
    seed: [u8; 32],
    last: Ballot,
    deadline: Duration,
}

impl SessionFile {
    /// Opens and locks the file. Unless it has a valid record for `name`, a new session begins.
    pub fn open(path: &Path, name: &str) -> io::Result<Self> {
        path.parent().map_or(Ok(()), std::fs::create_dir_all)?;
        let file = File::options().read(true).write(true).create(true).truncate(false).mode(0o600).open(path)?;
        file.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => io::Error::other("another process uses it; stop that one, or use another name"),
            TryLockError::Error(error) => error,
        })?;
        // Without a boot id, no record is ever valid.
        let boot = std::fs::read_to_string(BOOT_ID).unwrap_or_else(|_| Hash(crate::random()).to_string());
        let binding = sha256(format!("{boot} {} {name}", file.metadata()?.ino()).as_bytes());
        let mut bytes = Vec::new();
        (&file).take(RECORD_BYTES as u64).read_to_end(&mut bytes)?;
        let record = serde_json::from_slice::<Record>(&bytes).ok().filter(|record| record.binding == binding);
        let seed = record.as_ref().map_or_else(crate::random, |record| record.seed);
        // Renewal numbers skip ahead with the clock, in case an older record was put back.
        let skip = |last: Ballot| Ballot { renewal: last.renewal.max(boottime().as_millis() as u64), ..last };
        let inherited = record.map(|record| (skip(record.last), record.deadline));
        Ok(Self { file, binding, seed, inherited, failure: Mutex::default() })
    }

    /// Records a claim, and returns whether it may be sent.
    pub fn reserve(&self, last: Ballot, deadline: Duration) -> bool {
        let record = Record { binding: self.binding, seed: self.seed, last, deadline };
        self.write(&serde_json::to_string(&record).expect("it is plain data"))
    }

    /// Forgets the session, and returns whether its release may be sent.
    pub fn clear(&self) -> bool {
        self.write("")
    }

    fn write(&self, text: &str) -> bool {
        let mut failure = lock(&self.failure);
        *failure = self.file.write_all_at(format!("{text:RECORD_BYTES$}").as_bytes(), 0).err();
        failure.is_none()
    }
}
