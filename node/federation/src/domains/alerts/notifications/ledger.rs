//! What one webhook was last told about each alert. Clouds merge their ledgers: for each alert the later entry wins, so they converge
//! in any order.

use super::{Key, Notice};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use tercet_core::alerts::Severity;
use tercet_core::codec;
use tercet_core::declared::MAX_NAME_BYTES;
use tercet_core::ids::Hash;
use tercet_core::time::{DAY_MS, WallMillis};
use tercet_core::wire::sha256;
use tokio::time::Instant;

/// The most alerts that one webhook has been told are firing. The ledgers of all receivers must fit in one answer between clouds.
pub const MAX_FIRING: usize = 1_000;
/// Beyond this, the oldest resolved entries are forgotten.
const MAX_ENTRIES: usize = 2_500;
/// An entry from further in the future is ignored, because nothing could replace it until then.
const MAX_CLOCK_LEAD_MS: u64 = DAY_MS;

/// The derived order, by `at` first, decides which of two entries wins.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Entry {
    /// When it was delivered, but always later than the entry that it replaces.
    at: WallMillis,
    pub is_firing: bool,
    pub severity: Severity,
    pub since: WallMillis,
}

pub(super) type Entries = Vec<(Key, Entry)>;

#[derive(Default)]
pub struct Ledger {
    entries: BTreeMap<Key, Entry>,
    digest: Option<Hash>,
    /// When another cloud last reported the delivery of an agreed alert, or an open post.
    pub progressed: Option<Instant>,
}

impl Ledger {
    pub(super) fn firing(&self) -> impl Iterator<Item = (&Key, &Entry)> {
        self.entries.iter().filter(|(_, entry)| entry.is_firing)
    }

    pub(super) fn entries(&self) -> Entries {
        self.entries.clone().into_iter().collect()
    }

    pub fn digest(&mut self) -> Hash {
        *self.digest.get_or_insert_with(|| sha256(&codec::encode(&self.entries)))
    }

    /// Records this cloud's delivery, and returns the new entries.
    pub(super) fn record(&mut self, notices: &[Notice], now: WallMillis) -> Entries {
        let entry = |Notice { key, severity, since, is_firing, .. }: &Notice| {
            let at = self.entries.get(key).map_or(now, |before| now.max(WallMillis(before.at.0 + 1)));
            (key.clone(), Entry { at, is_firing: *is_firing, severity: *severity, since: *since })
        };
        let new: Entries = notices.iter().map(entry).collect();
        self.entries.extend(new.clone());
        self.changed();
        new
    }

    /// Takes in another cloud's entries, which are untrusted.
    pub(super) fn merge(&mut self, entries: Entries, now: WallMillis) {
        let latest = WallMillis(now.0 + MAX_CLOCK_LEAD_MS);
        for (key, entry) in entries.into_iter().take(MAX_ENTRIES) {
            let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-./".contains(&byte);
            let is_name = key.name.len() <= MAX_NAME_BYTES && key.name.bytes().all(is_plain);
            if is_name && entry.at.max(entry.since) <= latest && self.entries.get(&key).is_none_or(|it| *it < entry) {
                self.progressed = key.cloud.is_none().then(Instant::now).or(self.progressed);
                self.entries.insert(key, entry);
            }
        }
        self.changed();
    }

    /// Every cloud drops the same entries, so that their digests agree.
    fn changed(&mut self) {
        self.digest = None;
        let excess = self.entries.len().saturating_sub(MAX_ENTRIES);
        if excess > 0 {
            let mut oldest: Vec<_> = self.entries.iter().map(|(key, it)| (it.is_firing, it.at, key.clone())).collect();
            oldest.sort();
            for (_, _, key) in oldest.into_iter().take(excess) {
                self.entries.remove(&key);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn notice(name: &str, is_firing: bool) -> Notice {
        let key = Key { name: name.into(), cloud: None };
        Notice { key, severity: Severity::High, since: WallMillis(1), is_firing, message: String::new() }
    }

    #[test]
    fn the_later_delivery_wins_in_any_order_even_if_its_clock_is_behind() {
        let (mut ahead, mut behind, mut third) = <(Ledger, Ledger, Ledger)>::default();
        let fired = ahead.record(&[notice("a.down", true)], WallMillis(9_000));
        behind.merge(fired.clone(), WallMillis(1_000));
        let resolved = behind.record(&[notice("a.down", false)], WallMillis(2_000));
        ahead.merge(resolved.clone(), WallMillis(9_500));
        third.merge([resolved, fired].concat(), WallMillis(5_000));
        assert_eq!((third.firing().count(), third.digest(), ahead.digest()), (0, behind.digest(), behind.digest()));
    }

    #[test]
    fn another_cloud_cannot_plant_text_or_an_entry_that_never_gives_way() {
        let mut ledger = Ledger::default();
        ledger.merge(Ledger::default().record(&[notice("<!channel>", true)], WallMillis(1)), WallMillis(1));
        ledger.merge(Ledger::default().record(&[notice("a.down", true)], WallMillis(u64::MAX)), WallMillis(1));
        assert!(ledger.entries().is_empty());
    }

    #[test]
    fn resolved_entries_make_room_before_firing_ones() {
        let mut ledger = Ledger::default();
        ledger.record(&[notice("a.down", true)], WallMillis(1));
        let many: Vec<_> = (0..MAX_ENTRIES).map(|number| notice(&format!("s{number}.replicas"), false)).collect();
        ledger.record(&many, WallMillis(2));
        assert_eq!((ledger.entries().len(), ledger.firing().count()), (MAX_ENTRIES, 1));
    }
}
