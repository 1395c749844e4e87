//! The order of one cut in the feed, and resuming inside it. It does no I/O.
//!
//! Events are sorted by `time`, then those without one, then the erased ones. Ties go by position. A correction that would come before
//! the event that it supersedes follows that event instead. A cursor holds the last event's sort key, so it stays valid when an erasure
//! moves an event to the end. Where a change could move an event to before the cursor, the reader is sent back.

use super::cursor::{FeedCursor, Inside};
use tercet_api::erasure::{ErasedEntry, ErasureOrder};
use tercet_api::feed::{CutEnd, ErasureNotice, IndexEntry};
use tercet_core::attributes::settled_time;
use tercet_core::ids::Hash;
use tercet_core::wire::sha256;

/// The digits of a time that are compared: `YYYYMMDDhhmmss`, and nanoseconds.
const TIME_DIGITS: usize = 23;
/// These sort after every time.
const NO_TIME: u128 = 1 << 77;
const ERASED: u128 = NO_TIME + 1;
const NOTICE: u128 = NO_TIME + 2;
/// A notice is no entry of its cut, so it gets a place above every position.
const NOTICES_FROM: u64 = 1 << 62;

/// An entry of a cut's index.
#[derive(Debug, Clone)]
pub(super) struct Item {
    pub position: u64,
    time: u128,
    supersedes: Option<u64>,
    what: What,
    is_wanted: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum What {
    Live { hash: Hash, bytes: usize, is_rejected: bool },
    Erased(ErasureOrder),
    Notice(ErasureNotice),
}

/// An event that the reader is yet to get.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Planned {
    pub position: u64,
    pub what: What,
    pub provisional: bool,
    pub cursor: FeedCursor,
}

/// An event's place in its cut. A correction that follows its event has that event's `time` and `anchor`, and a greater `depth`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key {
    pub time: u128,
    pub anchor: u64,
    pub depth: u64,
    pub position: u64,
}

/// Identifies a cut's erased events: the time of the latest order, and a digest of their positions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Erasures {
    pub latest: u64,
    pub digest: u64,
}

/// A cursor no longer fits its cut.
#[derive(Debug)]
pub(super) struct GoneBack {
    pub resume: FeedCursor,
    pub why: &'static str,
}

impl Item {
    pub fn live(entry: &IndexEntry, is_wanted: bool) -> Self {
        let what = What::Live { hash: entry.content_hash, bytes: entry.bytes, is_rejected: entry.rejected };
        let time = entry.time.as_deref().and_then(sortable).unwrap_or(NO_TIME);
        Self { position: entry.position, time, supersedes: entry.supersedes, what, is_wanted }
    }

    pub fn erased(entry: &ErasedEntry) -> Self {
        let what = What::Erased(entry.erased);
        Self { position: entry.position, time: ERASED, supersedes: None, what, is_wanted: true }
    }

    pub fn notice(notice: &ErasureNotice) -> Self {
        let position = NOTICES_FROM + 2 * (notice.position % NOTICES_FROM) + u64::from(notice.and_earlier);
        Self { position, time: NOTICE, supersedes: None, what: What::Notice(*notice), is_wanted: true }
    }

    fn own_key(&self) -> Key {
        Key { time: self.time, anchor: self.position, depth: 0, position: self.position }
    }

    fn erased_at(&self) -> Option<u64> {
        match &self.what {
            What::Erased(order) => Some(order.time.0),
            What::Live { .. } | What::Notice(_) => None,
        }
    }
}

/// The digits of a time in UTC, as one number.
fn sortable(time: &str) -> Option<u128> {
    let utc = settled_time(time)?;
    let digits = utc.bytes().filter(u8::is_ascii_digit).chain(std::iter::repeat(b'0')).take(TIME_DIGITS);
    Some(digits.fold(0, |number, digit| number * 10 + u128::from(digit - b'0')))
}

/// Orders the wanted events of a cut that come after `from`. `items` is sorted by position, and begins at `from.start`.
pub(super) fn plan(items: &[Item], from: FeedCursor, end: &CutEnd) -> Result<Vec<Planned>, GoneBack> {
    let cut = u64::from_be_bytes(end.cursor.fingerprint.unwrap_or_default());
    let erasures = erasures(items, u64::MAX);
    let mut sorted = Vec::from_iter(keys(items).into_iter().zip(items));
    sorted.sort_unstable_by_key(|(key, _)| *key);

    // For each place, whether a later event's own key is not after it.
    let mut holds_back = vec![false; sorted.len()];
    let mut earliest_later: Option<Key> = None;
    for (at, (key, item)) in sorted.iter().enumerate().rev() {
        holds_back[at] = earliest_later.is_some_and(|later| later <= *key);
        earliest_later = Some(earliest_later.map_or(item.own_key(), |later| later.min(item.own_key())));
    }
    let cursor_after = |at: usize| {
        let inside = Inside { cut, key: sorted[at].0, erasures, holds_back: holds_back[at] };
        FeedCursor { start: from.start, inside: Some(inside) }
    };

    let mut first = 0;
    if let Some(inside) = from.inside {
        // Erasures are permanent, unless a restore undoes one. Its event may then belong before the cursor.
        if inside.cut != cut || inside.erasures != self::erasures(items, inside.erasures.latest) {
            return Err(GoneBack { resume: from.start.into(), why: "the cut that you were reading has changed" });
        }
        if let Some(released) = released(items, &inside) {
            let before = sorted.partition_point(|(key, _)| *key < released).checked_sub(1);
            let resume = before.map_or(from.start.into(), cursor_after);
            return Err(GoneBack { resume, why: "an event was erased while its correction was waiting for it" });
        }
        first = sorted.partition_point(|(key, _)| *key <= inside.key);
    }

    let wanted = sorted.iter().enumerate().skip(first).filter(|(_, (_, item))| item.is_wanted);
    let planned = wanted.map(|(at, (_, item))| Planned {
        position: item.position,
        what: item.what.clone(),
        provisional: end.provisional,
        cursor: if at + 1 == sorted.len() { end.cursor.into() } else { cursor_after(at) },
    });
    Ok(planned.collect())
}

/// The erasures that were ordered up to a time.
fn erasures(items: &[Item], upto: u64) -> Erasures {
    let mut erasures = Erasures { latest: 0, digest: 0 };
    for item in items {
        let Some(time) = item.erased_at().filter(|time| *time <= upto) else { continue };
        let hash = sha256(&item.position.to_be_bytes()).0;
        erasures.latest = erasures.latest.max(time);
        erasures.digest ^= u64::from_be_bytes(std::array::from_fn(|at| hash[at]));
    }
    erasures
}

/// The earliest key before the cursor to which a correction may have moved, because its event was erased since.
fn released(items: &[Item], cursor: &Inside) -> Option<Key> {
    let is_newly_erased = |at: usize| items[at].erased_at().is_some_and(|time| time > cursor.erasures.latest);
    let corrections = items.iter().filter(|item| superseded(items, item).is_some_and(is_newly_erased));
    corrections.map(Item::own_key).filter(|key| cursor.holds_back && *key <= cursor.key).min()
}

/// The index of the event that an item supersedes.
fn superseded(items: &[Item], item: &Item) -> Option<usize> {
    items.binary_search_by_key(&item.supersedes?, |other| other.position).ok()
}

/// Each item's key. A chain of corrections can be as long as the cut, so it is followed without recursion.
fn keys(items: &[Item]) -> Vec<Key> {
    let follows = |at: usize| superseded(items, &items[at]).filter(|other| items[*other].erased_at().is_none());
    let mut keys: Vec<Option<Key>> = vec![None; items.len()];
    let mut is_visited = vec![false; items.len()];
    let mut chain = Vec::new();
    for first in 0..items.len() {
        let mut next = Some(first);
        while let Some(at) = next.filter(|at| !is_visited[*at]) {
            is_visited[at] = true;
            chain.push(at);
            next = follows(at);
        }

        // The members of a cycle go by position, at the place of the latest one.
        if let Some(begin) = next.and_then(|next| chain.iter().position(|at| *at == next)) {
            let cycle = chain.split_off(begin);
            let latest = cycle.iter().map(|at| items[*at].own_key()).max().expect("a cycle has a member");
            cycle.into_iter().for_each(|at| keys[at] = Some(Key { depth: 1, position: items[at].position, ..latest }));
        }

        while let Some(at) = chain.pop() {
            let own = items[at].own_key();
            let later = follows(at).and_then(|other| keys[other]).filter(|other| *other > own);
            keys[at] = Some(later.map_or(own, |other| Key { depth: other.depth + 1, position: own.position, ..other }));
        }
    }
    keys.into_iter().flatten().collect()
}

#[cfg(test)]
mod tests;
