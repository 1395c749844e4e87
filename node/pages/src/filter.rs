//! An in-memory Bloom filter over stored events. Most incoming events are new, and the filter shows that without an
//! engine lookup. Lookups cost CPU time, and some block while the engine syncs its file list.
//!
//! All probes for one key fall in one cache line. There are no false negatives, and about 1% false positives (Bloom,
//! Space/Time Trade-offs in Hash Coding, CACM 1970).

use crate::layout::{INDEX, PREFIX_BYTES, RECORDS, prefix_number};

/// Capacity, in keys, of the first part of the Bloom filter over stored events. The filter grows by adding parts, each
/// twice as large as the one before. Ten million events take 20 MB.
const FIRST_KEYS: usize = 1 << 20;
/// With more events, the filter is dropped and every lookup goes to the store. That bounds its memory to 80 MB, and the
/// time that it takes to fill.
const MAX_KEYS: u64 = 63 * FIRST_KEYS as u64;
const BITS_PER_KEY: usize = 10;
const PROBES: u32 = 5;
/// Bits in a cache line.
const LINE_BITS: usize = 512;
const LINE_SHIFT: u32 = LINE_BITS.trailing_zeros();
/// Number of event keys read from the storage engine at once to fill the Bloom filter.
pub const READ_KEYS: usize = 4096;

type Line = [u64; LINE_BITS / u64::BITS as usize];

struct Part {
    lines: Vec<Line>,
    /// The number of keys that this part of the Bloom filter can still take.
    room: usize,
}

impl Part {
    fn new(keys: usize) -> Self {
        Self { lines: vec![Line::default(); keys * BITS_PER_KEY / LINE_BITS], room: keys }
    }

    fn line(&self, place: u64) -> usize {
        (place % self.lines.len() as u64) as usize
    }

    fn holds(&self, (place, bits): (u64, u64)) -> bool {
        let line = &self.lines[self.line(place)];
        probes(bits).all(|(word, bit)| line[word] & bit != 0)
    }

    fn insert(&mut self, (place, bits): (u64, u64)) {
        let at = self.line(place);
        for (word, bit) in probes(bits) {
            self.lines[at][word] |= bit;
        }
        self.room -= 1;
    }
}

fn probes(bits: u64) -> impl Iterator<Item = (usize, u64)> {
    (0..PROBES).map(move |probe| {
        let bit = (bits >> (probe * LINE_SHIFT)) as usize % LINE_BITS;
        (bit / u64::BITS as usize, 1 << (bit % u64::BITS as usize))
    })
}

type Key = [u8; PREFIX_BYTES];

/// Derives a line and its bits from the prefix of a tag, which is already a salted hash.
fn hash(key: Key) -> (u64, u64) {
    let number = prefix_number(key);
    (number, number.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 16)
}

/// A Bloom filter of the tags that have a plain record or a number.
pub struct Filter {
    /// Empty if there are too many events.
    parts: Vec<Part>,
    keys: u64,
    /// The store's key at which loading continues: among the plain records, and then in the index.
    unread: Option<Vec<u8>>,
}

impl Filter {
    /// An empty filter for a store with at least this many events.
    pub fn new(events: u64) -> Self {
        match events < MAX_KEYS {
            true => Self { parts: vec![Part::new(FIRST_KEYS)], keys: 0, unread: Some(vec![RECORDS]) },
            false => Self { parts: Vec::new(), keys: events, unread: None },
        }
    }

    /// Whether it is certain that no stored event's tag has this prefix.
    pub fn lacks(&self, key: Key) -> bool {
        self.unread.is_none() && !self.may_hold(hash(key))
    }

    fn may_hold(&self, hash: (u64, u64)) -> bool {
        self.parts.is_empty() || self.parts.iter().any(|part| part.holds(hash))
    }

    pub fn extend(&mut self, keys: impl IntoIterator<Item = Key>) {
        for hash in keys.into_iter().map(hash) {
            if self.may_hold(hash) {
                continue;
            }
            if self.keys == MAX_KEYS {
                return *self = Self::new(MAX_KEYS);
            }
            if self.parts.last().is_some_and(|part| part.room == 0) {
                self.parts.push(Part::new(FIRST_KEYS << self.parts.len()));
            }
            self.parts.last_mut().expect("a filter without parts holds every key").insert(hash);
            self.keys += 1;
        }
    }

    /// The range of the store's keys to pass to [`Self::read`] next.
    pub fn unread(&self) -> Option<(Vec<u8>, [u8; 1])> {
        self.unread.as_ref().map(|from| (from.clone(), [from[0] + 1]))
    }

    /// Adds the first [`READ_KEYS`] keys of the unread range.
    pub fn read(&mut self, keys: &[Vec<u8>]) {
        self.unread = match keys.last() {
            Some(last) if keys.len() == READ_KEYS => Some([last.as_slice(), &[0]].concat()),
            _ => self.unread.as_ref().filter(|from| from[0] == RECORDS).map(|_| vec![INDEX]),
        };
        self.extend(keys.iter().filter_map(|key| key[1..].first_chunk().copied()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(n: u32) -> Key {
        *fastrand::Rng::with_seed(n.into()).u64(..).to_be_bytes().first_chunk().unwrap()
    }

    fn loaded(events: u64, stored: &[Vec<u8>]) -> Filter {
        let mut filter = Filter::new(events);
        while let Some((from, to)) = filter.unread() {
            assert!(!filter.lacks(key(u32::MAX)), "nothing is new before every stored key was read");
            let unread = stored.iter().filter(|key| **key >= from && key.as_slice() < to.as_slice());
            filter.read(&Vec::from_iter(unread.take(READ_KEYS).cloned()));
        }
        filter
    }

    #[test]
    fn plain_and_packed_events_are_known_after_they_were_read_in_pieces() {
        let all = 0..5 * READ_KEYS as u32;
        let mut stored =
            Vec::from_iter(all.clone().map(|n| [&[[RECORDS, INDEX][n as usize % 2]][..], &key(n)].concat()));
        stored.sort();
        let filter = loaded(0, &stored);
        assert!(all.into_iter().all(|n| !filter.lacks(key(n))));
        assert!(filter.lacks(key(u32::MAX)));
    }

    #[test]
    fn however_many_there_are_known_keys_stay_known_and_most_new_ones_are_called_new() {
        let (mut filter, many) = (loaded(0, &[]), FIRST_KEYS as u32 + FIRST_KEYS as u32 / 4);
        filter.extend((0..many).map(key));
        assert_eq!(filter.parts.len(), 2);
        assert!((0..many).all(|n| !filter.lacks(key(n))));
        let called_known = (many..many + 20_000).filter(|n| !filter.lacks(key(*n))).count();
        assert!(called_known < 20_000 / 30, "{called_known} of 20,000");
    }

    #[test]
    fn beyond_its_limit_the_filter_takes_no_memory_and_calls_nothing_new() {
        let mut grown = Filter { keys: MAX_KEYS - 1, ..loaded(0, &[]) };
        grown.extend((0..3).map(key));
        for filter in [grown, loaded(MAX_KEYS, &[])] {
            assert!(filter.parts.is_empty() && (0..9).all(|n| !filter.lacks(key(n))));
        }
    }
}
