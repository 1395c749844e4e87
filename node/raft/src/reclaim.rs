//! Decides when the storage engine frees the space of deleted rows: after much has changed, once the load has dropped.
//! A node whose state does not change has no timer for this task.

use super::apply::Store;
use super::flush::blocking;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tercet_core::alerts::Severity;
use tercetd_host::local_alerts::LocalAlerts;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

/// A node is quiet enough to reclaim disk space if it flushes less than `QUIET_BYTES` in this time.
const QUIET: Duration = Duration::from_secs(30);
const QUIET_BYTES: usize = 1 << 20;
/// A node whose write load never drops reclaims the disk space of deleted rows after this time anyway.
const MAX_DELAY: Duration = Duration::from_secs(60 * 60);
/// Minimum time between two runs that reclaim the disk space of deleted rows.
const PAUSE: Duration = Duration::from_secs(2 * 60);

pub async fn run(store: Arc<Store>, alerts: LocalAlerts) {
    // Aborting this task does not stop its blocking thread, so this token tells the storage engine to stop reclaiming.
    let stopped = CancellationToken::new();
    let _stop = stopped.clone().drop_guard();
    let mut flushed = store.flush.flushed.subscribe();
    loop {
        while !store.engine.wants_reclaim() {
            if flushed.changed().await.is_err() {
                return;
            }
        }
        until_quiet(&store).await;
        let stopped = stopped.clone();
        let done = blocking(&store, move |store| store.engine.reclaim(&|| stopped.is_cancelled())).await;
        let failure = done.err().map(|error| format!("the disk space of deleted records cannot be freed: {error}"));
        alerts.set("node.state", "reclaim-fails", Severity::Medium, failure);
        sleep(PAUSE).await;
    }
}

async fn until_quiet(store: &Store) {
    let (begun, flushed) = (Instant::now(), || store.flush.flushed_bytes.load(Ordering::Relaxed));
    while begun.elapsed() < MAX_DELAY {
        let before = flushed();
        sleep(QUIET).await;
        if flushed().wrapping_sub(before) < QUIET_BYTES {
            return;
        }
    }
}
