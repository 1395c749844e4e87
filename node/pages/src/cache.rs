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

/// A generation ends at this size. Auditing, metering and retention each read a cut in the order of its tags, so one
/// generation must hold all pages of a full cut, and the hashes of the next.
const GENERATION_BYTES: usize = 56 << 20;
/// Bodies have generations of their own. They are the largest pages, and would evict the others as they are erased.
const BODIES_GENERATION_BYTES: usize = 16 << 20;
/// The memory that an entry takes beside its page.
const ENTRY_BYTES: usize = 64;
/// The slots for events' numbers, of 8 bytes each: eight times the events of a full cut. A tag can be in any slot of one set.
const SLOTS: usize = 1 << 20;
const SET_SLOTS: usize = 8;
/// A slot holds a number in this many bits, and bits of the tag in the others.
const NUMBER_BITS: u32 = 40;

#[derive(Default)]
pub struct Cache {
    bodies: Generations,
    others: Generations,
    numbers: Vec<u64>,
}

/// The first slot of a tag's set, and the bits that tell it from most other tags of that set.
fn slot(tag: &Tag) -> (usize, u64) {
    let bits = u64::from_le_bytes(*tag.last_chunk().expect("a tag has 32 bytes"));
    (bits as usize % (SLOTS / SET_SLOTS) * SET_SLOTS, bits >> NUMBER_BITS)
}

impl Cache {
    fn of(&mut self, id: PageId) -> &mut Generations {
        if id.0 == Kind::Bodies { &mut self.bodies } else { &mut self.others }
    }

    pub fn get(&mut self, id: PageId) -> Option<Arc<Page>> {
        self.of(id).get(id)
    }

    pub fn insert(&mut self, id: PageId, page: Arc<Page>) {
        for at in (0..EVENTS_PER_PAGE).filter(|_| id.0 == Kind::Hashes) {
            if let Some(tag) = page.cell(at as usize).first_chunk() {
                self.remember(tag, id.1 * EVENTS_PER_PAGE + at);
            }
        }
        self.of(id).keep(id, page);
    }

    pub fn remember(&mut self, tag: &Tag, event: u64) {
        if self.numbers.is_empty() {
            self.numbers = vec![0; SLOTS];
        }
        let (first, bits) = slot(tag);
        let set = &mut self.numbers[first..][..SET_SLOTS];
        let replaced = set.iter().position(|slot| slot >> NUMBER_BITS == bits).unwrap_or(SET_SLOTS - 1);
        set.copy_within(..replaced, 1);
        set[0] = bits << NUMBER_BITS | event;
    }

    /// The number that an event probably has. The caller must check it against the page of hashes.
    pub fn guess(&self, tag: &Tag) -> Option<u64> {
        let (first, bits) = slot(tag);
        let found = self.numbers.get(first..first + SET_SLOTS)?.iter().find(|slot| *slot >> NUMBER_BITS == bits)?;
        Some(found ^ bits << NUMBER_BITS)
    }

    pub fn forget(&mut self, ids: &[PageId]) {
        ids.iter().for_each(|id| self.of(*id).forget(id));
    }
}

#[derive(Default)]
struct Generations {
    current: HashMap<PageId, Arc<Page>, TagHashes>,
    current_bytes: usize,
    previous: HashMap<PageId, Arc<Page>, TagHashes>,
}

impl Generations {
    fn get(&mut self, id: PageId) -> Option<Arc<Page>> {
        if let Some(page) = self.current.get(&id) {
            return Some(page.clone());
        }
        let page = self.previous.remove(&id)?;
        self.keep(id, page.clone());
        Some(page)
    }

    fn keep(&mut self, id: PageId, page: Arc<Page>) {
        let limit = if id.0 == Kind::Bodies { BODIES_GENERATION_BYTES } else { GENERATION_BYTES };
        if self.current_bytes >= limit {
            (self.previous, self.current_bytes) = (std::mem::take(&mut self.current), 0);
        }
        self.current_bytes += ENTRY_BYTES + page.size();
        self.current.insert(id, page);
    }

    fn forget(&mut self, id: &PageId) {
        self.current_bytes -= self.current.remove(id).map_or(0, |page| ENTRY_BYTES + page.size());
        self.previous.remove(id);
    }
}
