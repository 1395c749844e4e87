//! A cache of decoded pages. It keeps the pages that were used in the current or the previous generation, which is
//! close to evicting the least recently used ones.

use crate::layout::PageId;
use crate::page::Page;
use std::collections::HashMap;
use std::sync::Arc;
use tercet_core::records::TagHashes;

/// A generation ends at this size. One holds the events of a busy cut, which metering and retention read in the order
/// of their tags.
const GENERATION_BYTES: usize = 24 << 20;
/// The memory that an entry takes beside its page.
const ENTRY_BYTES: usize = 64;

#[derive(Default)]
pub struct Cache {
    current: HashMap<PageId, Arc<Page>, TagHashes>,
    current_bytes: usize,
    previous: HashMap<PageId, Arc<Page>, TagHashes>,
}

impl Cache {
    pub fn get(&mut self, id: PageId) -> Option<Arc<Page>> {
        if let Some(page) = self.current.get(&id) {
            return Some(page.clone());
        }
        let page = self.previous.remove(&id)?;
        self.insert(id, page.clone());
        Some(page)
    }

    pub fn insert(&mut self, id: PageId, page: Arc<Page>) {
        if self.current_bytes >= GENERATION_BYTES {
            (self.previous, self.current_bytes) = (std::mem::take(&mut self.current), 0);
        }
        self.current_bytes += ENTRY_BYTES + page.size();
        self.current.insert(id, page);
    }

    pub fn forget(&mut self, ids: &[PageId]) {
        for id in ids {
            self.current_bytes -= self.current.remove(id).map_or(0, |page| ENTRY_BYTES + page.size());
            self.previous.remove(id);
        }
    }
}
