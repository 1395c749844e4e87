//! A cache of decoded pages. It keeps the pages that were used in the current or the previous generation, which is
//! close to evicting the least recently used ones.
//!
//! It also remembers the numbers of the events in the pages of hashes that it has seen. An event is mostly looked up
//! soon after its leaf or its entry in the audit log was read, and then needs no lookup in the index.

use crate::layout::{EVENTS_PER_PAGE, Kind, PageId, Tag};
use crate::page::Page;
use std::collections::HashMap;
use std::sync::Arc;
use tercet_core::records::TagHashes;

/// A generation ends at this size. One holds the events of a busy cut, which metering and retention read in the order
/// of their tags.
const GENERATION_BYTES: usize = 24 << 20;
/// The memory that an entry takes beside its page.
const ENTRY_BYTES: usize = 64;
/// The slots for events' numbers, of 8 bytes each: four times the events of a full cut.
const SLOTS: usize = 1 << 19;
/// A slot holds a number in this many bits, and bits of the tag in the others.
const NUMBER_BITS: u32 = 40;

#[derive(Default)]
pub struct Cache {
    current: HashMap<PageId, Arc<Page>, TagHashes>,
    current_bytes: usize,
    previous: HashMap<PageId, Arc<Page>, TagHashes>,
    numbers: Vec<u64>,
}

/// A tag's slot, and the bits that tell it from most other tags of that slot.
fn slot(tag: &Tag) -> (usize, u64) {
    let bits = u64::from_le_bytes(*tag.last_chunk().expect("a tag has 32 bytes"));
    (bits as usize % SLOTS, bits >> NUMBER_BITS << NUMBER_BITS)
}

impl Cache {
    pub fn get(&mut self, id: PageId) -> Option<Arc<Page>> {
        if let Some(page) = self.current.get(&id) {
            return Some(page.clone());
        }
        let page = self.previous.remove(&id)?;
        self.keep(id, page.clone());
        Some(page)
    }

    pub fn insert(&mut self, id: PageId, page: Arc<Page>) {
        for at in (0..EVENTS_PER_PAGE).filter(|_| id.0 == Kind::Hashes) {
            if let Some(tag) = page.cell(at as usize).first_chunk() {
                self.remember(tag, id.1 * EVENTS_PER_PAGE + at);
            }
        }
        self.keep(id, page);
    }

    pub fn remember(&mut self, tag: &Tag, event: u64) {
        if self.numbers.is_empty() {
            self.numbers = vec![0; SLOTS];
        }
        let (slot, bits) = slot(tag);
        self.numbers[slot] = bits | event;
    }

    /// The number that an event probably has. The caller must check it against the page of hashes.
    pub fn guess(&self, tag: &Tag) -> Option<u64> {
        let (slot, bits) = slot(tag);
        Some(self.numbers.get(slot)? ^ bits).filter(|event| event >> NUMBER_BITS == 0)
    }

    fn keep(&mut self, id: PageId, page: Arc<Page>) {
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
