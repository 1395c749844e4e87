//! Flushes applied changes from memory to the storage engine in the background. The changed records, the rows of the
//! in-memory state (hot rows) and the applied index are written in one atomic commit. An idle node writes nothing.
//!
//! A flush never runs ahead of the Raft log: an entry is durable in the log before its effects are flushed. Running
//! snapshot transfers are told which keys a flush changes.

use super::apply::Store;
use super::machine::{Machine, Rows};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;
use tercet_core::mutant;
use tercet_core::records::{Fatal, Row};
use tercetd_storage::refs;
use tokio::sync::{Mutex, Notify, OwnedMutexGuard, watch};
use tokio::time::Instant;

/// Maximum time that an applied write stays in memory before it is flushed to the storage engine, if the disk keeps up.
const FLUSH_AFTER: Duration = Duration::from_secs(1);
/// A flush to the storage engine starts at once when this many bytes of records are unflushed. Until then, waiting
/// saves writes: many rows change several times, and a flush writes only the latest value.
const FLUSH_BYTES: usize = 16 << 20;
/// The node stops applying Raft entries while this many bytes of writes are unflushed.
const MAX_UNFLUSHED_BYTES: usize = 64 << 20;

pub struct FlushControl {
    /// The index after the last Raft entry whose writes are in the storage engine.
    pub flushed: watch::Sender<u64>,
    /// Total bytes of records flushed to the storage engine. The counter wraps around.
    pub flushed_bytes: AtomicUsize,
    /// The time of the oldest unflushed write, and the number of unflushed bytes.
    pending: watch::Sender<Option<(Instant, usize)>>,
    forced: AtomicBool,
    wake: Notify,
    /// The lock for writing to the storage engine, and for reading rows that must be consistent with each other.
    exclusive: Arc<Mutex<()>>,
}

impl FlushControl {
    pub fn new(flushed: u64) -> Self {
        Self {
            flushed: watch::Sender::new(flushed),
            flushed_bytes: AtomicUsize::new(0),
            pending: watch::Sender::new(None),
            forced: AtomicBool::new(false),
            wake: Notify::new(),
            exclusive: Arc::default(),
        }
    }

    /// Records the age and size of the unflushed writes. Wakes the flush task only if the next flush becomes due
    /// earlier.
    pub fn changed(&self, since: Instant, bytes: usize) {
        self.pending.send_if_modified(|pending| {
            let is_due_earlier = pending.is_none_or(|(_, before)| before < FLUSH_BYTES && bytes >= FLUSH_BYTES);
            *pending = Some((since, bytes));
            is_due_earlier
        });
    }

    /// Takes the exclusive lock on the storage engine, which blocks flushes. Callers get the lock in FIFO order.
    pub async fn exclude(&self) -> OwnedMutexGuard<()> {
        self.exclusive.clone().lock_owned().await
    }

    /// Flushes everything applied so far to the storage engine, and waits for the flush. Returns early if the replica
    /// failed.
    pub async fn flush_now(&self, store: &Store) {
        let target = store.read().next_index();
        let mut flushed = self.flushed.subscribe();
        let mut failed = store.failed.subscribe();
        self.forced.store(true, Ordering::Relaxed);
        self.wake.notify_one();
        tokio::select! {
            _ = flushed.wait_for(|next| *next >= target) => {}
            _ = failed.wait_for(Option::is_some) => {}
        }
    }

    /// Applies backpressure: waits for a flush if the unflushed writes have reached `MAX_UNFLUSHED_BYTES`.
    pub async fn wait_for_room(&self, store: &Store) {
        if store.read().overlay.active_bytes() < MAX_UNFLUSHED_BYTES {
            return;
        }
        tercetd_host::warn!(
            "applying is paused because {MAX_UNFLUSHED_BYTES} bytes are waiting to be flushed; check the speed of \
             the disk"
        );
        self.flush_now(store).await;
    }

    /// Waits until a flush to the storage engine is due.
    async fn due(&self) {
        let mut pending = self.pending.subscribe();
        loop {
            if self.forced.swap(false, Ordering::Relaxed) {
                return;
            }
            let now = *pending.borrow_and_update();
            let deadline = match now {
                Some((_, bytes)) if bytes >= FLUSH_BYTES => return,
                Some((since, _)) => since + FLUSH_AFTER,
                None => {
                    tokio::select! {
                        _ = pending.changed() => {}
                        _ = self.wake.notified() => {}
                    }
                    continue;
                }
            };
            tokio::select! {
                _ = tokio::time::sleep_until(deadline) => return,
                _ = pending.changed() => {}
                _ = self.wake.notified() => {}
            }
        }
    }
}

/// Runs each flush to the storage engine when the flush is due, until the replica fails or stops.
pub async fn run(store: Arc<Store>) {
    loop {
        store.flush.due().await;
        if let Err(broken) = once(&store).await {
            store.fail(format!("applied state cannot be written: {broken}"));
            return;
        }
    }
}

/// Flushes the writes of all applied Raft entries to the storage engine.
pub async fn once(store: &Arc<Store>) -> Result<(), Fatal> {
    let _exclusive = store.flush.exclude().await;
    let (frozen, rows, stored, may_pack) = {
        let mut machine = store.write();
        machine.check()?;
        store.flush.pending.send_replace(None);
        if machine.dirty_since.take().is_none() {
            let flushed = machine.next_index();
            drop(machine);
            store.flush.flushed.send_replace(flushed);
            return Ok(());
        }
        let Machine { state, overlay, .. } = &mut *machine;
        state.write_buffered(overlay);
        store.flush.flushed_bytes.fetch_add(machine.overlay.active_bytes(), Ordering::Relaxed);
        // Until the rules start, the release that wrote this state must be able to open it again.
        let may_pack = machine.has_started()?;
        let frozen = machine.overlay.freeze();
        let stored = machine.stored();
        // A flush commits the rows of the in-memory state together with the changed records in `frozen`. The two must
        // share no key: if one commit has two values for a key, the storage engine may keep either.
        let mut rows = machine.state.hot_rows();
        rows.extend([if mutant!(FlushedWithoutLastApplied) { store.stored().row() } else { stored.row() }]);
        (frozen, rows, stored, may_pack)
    };
    let next = stored.applied.as_ref().map_or(0, |id| id.index + 1);
    // The flushed state must not get ahead of the durable Raft log. The wait fails only if the log was dropped, which
    // happens only at shutdown.
    let _ = store.log.durable().wait_for(|durable| *durable >= next).await;
    // After a failed write, the engine may hold rows without their log position, so the state becomes unusable.
    write(store, frozen, rows, may_pack)
        .await
        .inspect_err(|broken| store.write().unusable = Some(broken.to_string()))?;
    store.set_stored(stored);
    let flushed = store.write().overlay.thaw();
    drop(flushed);
    store.flush.flushed.send_replace(next);
    Ok(())
}

/// Writes rows to the storage engine in one atomic commit, on a blocking thread if the engine may wait for a disk.
async fn write(store: &Arc<Store>, frozen: Arc<Rows>, more: Vec<Row>, may_pack: bool) -> Result<(), Fatal> {
    let work = move |store: &Store| {
        let mut rows = refs(&more);
        rows.extend(frozen.all());
        store.pages()?.commit(&rows, may_pack, &mut |rows| store.commit(rows))
    };
    blocking(store, work).await
}

/// Runs `work` on a blocking thread if the storage engine may wait for a disk, and otherwise in place.
pub async fn blocking<T: Send + 'static>(
    store: &Arc<Store>,
    work: impl FnOnce(&Store) -> Result<T, Fatal> + Send + 'static,
) -> Result<T, Fatal> {
    if !store.engine.blocks() {
        if let Some(hang) = store.engine.hang() {
            hang.await;
        }
        return work(store);
    }
    let store = store.clone();
    let done =
        tokio::task::spawn_blocking(move || work(&store).inspect_err(|broken| store.fail_if_damaged(broken))).await;
    done.map_err(|error| Fatal(format!("the storage engine panicked: {error}")))?
}
