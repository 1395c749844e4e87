//! The applied state on a simulated disk.

use super::{Disk, Inner, Mount};
use std::sync::MutexGuard;
use tercet_core::records::{Broken, Records, RecordsMut, Row};
use tercetd::storage::{Engine, GiveRows, RowRef};

impl Disk {
    /// Snapshots of this disk's state are sent in pieces of this size.
    pub fn set_piece_bytes(&self, bytes: usize) {
        self.lock().piece_bytes = bytes;
    }

    /// Whether these bytes are in the stored state, or in the log as the running process reads it.
    pub fn contains(&self, bytes: &[u8]) -> bool {
        let inner = self.lock();
        let entries = inner.written.entries.values().map(|(_, entry)| &entry[..]);
        let mut all = entries.chain(inner.state.0.values().map(Vec::as_slice));
        let finder = memchr::memmem::Finder::new(bytes);
        all.any(|stored| finder.find(stored).is_some())
    }

    /// How many rows this disk received in a snapshot that later deleted them.
    pub fn deleted_in_snapshots(&self) -> u64 {
        self.lock().deleted_in_snapshots
    }
}

impl Mount {
    fn writable(&self) -> Result<MutexGuard<'_, Inner>, Broken> {
        let mut inner = self.held().map_err(|error| Broken(error.to_string()))?;
        let trouble = inner.trouble();
        if trouble.full || trouble.sync_fails {
            inner.losses.refused_writes += u64::from(trouble.full);
            inner.losses.failed_syncs += u64::from(!trouble.full);
            return Err(Broken("the disk of the applied state fails".into()));
        }
        Ok(inner)
    }
}

impl Engine for Mount {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, Broken> {
        self.disk.lock().state.get(key)
    }

    fn scan(&self, from: &[u8], to: &[u8], limit: usize) -> Result<Vec<Row>, Broken> {
        self.disk.lock().state.scan(from, to, limit)
    }

    fn write(&self, rows: &[RowRef<'_>]) -> Result<(), Broken> {
        self.writable()?.state.0.extend(rows.iter().map(|(key, value)| (key.to_vec(), value.to_vec())));
        Ok(())
    }

    fn commit(&self, changes: &[RowRef<'_>]) -> Result<(), Broken> {
        let mut inner = self.writable()?;
        for (key, value) in changes {
            if value.is_empty() {
                inner.state.delete(key.to_vec())
            } else {
                inner.state.put(key.to_vec(), value.to_vec())
            }
        }
        Ok(())
    }

    fn fill(&self, rows: &mut GiveRows<'_>) -> Result<(), Broken> {
        rows(&mut |rows| {
            let mut inner = self.disk.lock();
            let deleted =
                rows.iter().filter(|(key, value)| value.is_empty() && inner.state.0.contains_key(*key)).count();
            inner.deleted_in_snapshots += deleted as u64;
            drop(inner);
            self.commit(rows)
        })
    }

    fn clear(&self) -> Result<(), Broken> {
        self.held().map_err(|error| Broken(error.to_string()))?.state.0.clear();
        Ok(())
    }

    fn piece_bytes(&self) -> usize {
        self.disk.lock().piece_bytes
    }

    fn size_bytes(&self) -> u64 {
        self.disk.lock().state.0.iter().map(|(key, value)| (key.len() + value.len()) as u64).sum()
    }

    fn blocks(&self) -> bool {
        false
    }
}
