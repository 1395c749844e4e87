//! The graceful stop. It counts the open requests and the work that programs have: deliveries and tenures. A stopping proxy hands out no
//! new work, and serves all other requests until that work is finished or the grace period is over.

use crate::error::Failure;
use crate::lock;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, RandomState};
use std::sync::Mutex;
use std::time::Duration;
use tercet_core::rejection::Code;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

/// The most deliveries and tenures that are tracked one by one. Further ones count as unfinished until their time is over.
const MAX_TRACKED: usize = 1 << 16;
/// The longest grace period, and the longest time for which work is tracked.
pub const MAX_GRACE: Duration = Duration::from_secs(24 * 3600);
/// How often a stopping proxy checks whether the work is finished.
const CHECK_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Default)]
pub struct Drain {
    /// The end of the grace period, once it has begun.
    deadline: watch::Sender<Option<Instant>>,
    is_over: watch::Sender<bool>,
    work: Mutex<Work>,
    hasher: RandomState,
}

#[derive(Default)]
struct Work {
    requests: usize,
    /// By the hash of the key, so that each entry has a fixed size.
    ends: BTreeMap<u64, Instant>,
    by_end: BTreeSet<(Instant, u64)>,
    untracked_end: Option<Instant>,
}

/// A request that counts as open until this is dropped.
pub(crate) struct OpenRequest<'a>(&'a Drain);

impl Drain {
    pub fn is_stopping(&self) -> bool {
        self.deadline.borrow().is_some()
    }

    /// Returns once the grace period has begun.
    pub async fn stopping(&self) {
        let _ = self.deadline.subscribe().wait_for(Option::is_some).await;
    }

    /// Refuses new work while the proxy stops.
    pub fn admit(&self) -> Result<(), Failure> {
        if !self.is_stopping() {
            return Ok(());
        }
        let detail = "the proxy is stopping, and takes no new work; ask again once it has restarted";
        Err(Failure::new(Code::NoLeader, detail).titled("The proxy is stopping").with("stopping", true))
    }

    /// Records that a program has this work for at most `time` from now.
    pub fn track(&self, key: &str, time: Duration) {
        let (key, now, mut work) = (self.hasher.hash_one(key), Instant::now(), lock(&self.work));
        work.remove(key);
        while let Some(&(_, expired)) = work.by_end.first().filter(|(end, _)| *end <= now) {
            work.remove(expired);
        }
        let end = now + time.min(MAX_GRACE);
        if work.ends.len() < MAX_TRACKED {
            work.ends.insert(key, end);
            work.by_end.insert((end, key));
        } else {
            work.untracked_end = work.untracked_end.max(Some(end));
        }
    }

    pub fn finish(&self, key: &str) {
        lock(&self.work).remove(self.hasher.hash_one(key));
    }

    /// What remains of the grace period, once it has begun.
    pub(crate) fn left(&self) -> Option<Duration> {
        self.deadline.borrow().map(|deadline| deadline - Instant::now())
    }

    /// Counts a request. Once a stopping proxy has no work to wait for, it refuses, so that a stream of requests cannot delay it.
    pub(crate) fn request(&self) -> Result<OpenRequest<'_>, Failure> {
        let mut work = lock(&self.work);
        if work.is_finished() || *self.is_over.borrow() {
            self.admit()?;
        }
        work.requests += 1;
        Ok(OpenRequest(self))
    }

    /// Returns once the proxy waits no longer.
    pub(crate) async fn over(&self) {
        let _ = self.is_over.subscribe().wait_for(|is_over| *is_over).await;
    }

    /// Begins the grace period, and waits for the requests and the work.
    pub(crate) async fn stop(&self, grace: Duration) {
        let deadline = Instant::now() + grace.min(MAX_GRACE);
        self.deadline.send_replace(Some(deadline));
        if !self.is_idle() {
            tercet::tell!("stopping: waiting up to {grace:?} for open requests, received messages and held roles");
        }
        while !self.is_idle() {
            if Instant::now() >= deadline {
                tercet::tell!("the grace period is over, and work is unfinished; --grace sets a longer one");
                break;
            }
            sleep(CHECK_INTERVAL).await;
        }
        self.is_over.send_replace(true);
    }

    fn is_idle(&self) -> bool {
        let work = lock(&self.work);
        work.requests == 0 && work.is_finished()
    }
}

impl Work {
    fn remove(&mut self, key: u64) {
        if let Some(end) = self.ends.remove(&key) {
            self.by_end.remove(&(end, key));
        }
    }

    fn is_finished(&self) -> bool {
        self.by_end.last().map(|(end, _)| *end).max(self.untracked_end).is_none_or(|end| end <= Instant::now())
    }
}

impl Drop for OpenRequest<'_> {
    fn drop(&mut self) {
        lock(&self.0.work).requests -= 1;
    }
}
