//! Resource quotas. File descriptors are budgeted so that clients cannot starve storage or peers, and connections are
//! limited per address or node so that no single one can take every slot.

use nix::sys::resource::{Resource, getrlimit};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The maximum number of concurrent client connections.
const MAX_CLIENTS: u64 = 1024;
/// The maximum number of the store's table files that stay open.
const MAX_TABLES: u64 = 900;

/// The file descriptor budgets of client connections and of the store's tables. The rest is left for the Raft log,
/// peers and short-lived files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Files {
    pub clients: usize,
    pub tables: usize,
}

impl Files {
    /// Computes the budgets from the process's current limit of open files.
    pub fn allowed() -> Self {
        Self::of(getrlimit(Resource::RLIMIT_NOFILE).map_or(u64::MAX, |(now, _)| now))
    }

    fn of(limit: u64) -> Self {
        Self { clients: (limit / 8 * 3).min(MAX_CLIENTS) as usize, tables: (limit / 8).min(MAX_TABLES) as usize }
    }
}

/// Maps an address to the host that its quota is charged to. An IPv6 /64 counts as one host.
pub fn host(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => IpAddr::V6((address.to_bits() >> 64 << 64).into()),
        address => address,
    }
}

pub struct Shares<K> {
    each: usize,
    held: BTreeMap<K, Arc<Semaphore>>,
}

impl<K: Ord> Shares<K> {
    /// Creates a quota of `each` slots for every key.
    pub fn new(each: usize) -> Self {
        Self { each, held: BTreeMap::new() }
    }

    /// Takes a slot, which is released when it is dropped. Returns `None` if the key already holds all its slots.
    pub fn take(&mut self, who: K) -> Option<OwnedSemaphorePermit> {
        self.places(who).try_acquire_owned().ok()
    }

    /// Returns a key's semaphore, so that the caller can wait for a slot.
    pub fn places(&mut self, who: K) -> Arc<Semaphore> {
        // Forget the keys that neither hold a slot nor wait for one.
        self.held.retain(|_, places| Arc::strong_count(places) > 1);
        self.held.entry(who).or_insert_with(|| Arc::new(Semaphore::new(self.each))).clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_and_tables_leave_half_of_a_small_limit_to_what_must_go_on() {
        assert_eq!(Files::of(256), Files { clients: 96, tables: 32 });
        assert_eq!(Files::of(1 << 20), Files { clients: 1024, tables: 900 });
        assert_eq!(Files::of(u64::MAX), Files::of(1 << 20));
    }

    #[test]
    fn a_full_share_is_told_and_a_place_that_is_given_back_is_taken_again() {
        let mut shares = Shares::new(1);
        let held = shares.take("a");
        assert!(held.is_some() && shares.take("a").is_none() && shares.take("b").is_some());
        drop(held);
        assert!(shares.take("a").is_some());
    }
}
