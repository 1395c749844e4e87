//! Applies committed entries in order, under one lock. Replies, facts and the applied index are published only after
//! the lock is released, so anyone who learns of an entry can read its effects.

use super::Agreed;
use super::flush::FlushControl;
use super::log_store::{IN_PLACE_BYTES, off_worker};
use super::machine::{Machine, Overlay, Stored};
use super::proposed::Proposed;
use super::sessions::Sessions;
use super::snapshot::{self, Builder, Snapshot, SnapshotData};
use super::types::{Applied, LogId, Proposal, SnapshotMeta, StoredMembership, TypeConfig};
use super::{FactBatch, Steps};
use futures::{Stream, StreamExt};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, Membership};
use std::collections::VecDeque;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Mutex, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};
use tercet_core::codec::CodecError;
use tercet_core::command;
use tercet_core::fact::Fact;
use tercet_core::genesis::Genesis;
use tercet_core::ids::CloudId;
use tercet_core::records::{Fatal, Records, Row};
use tercet_core::register::{self, RULES};
use tercet_core::state::State;
use tercetd_host::mutex::lock;
use tercetd_storage::Engine;
use tercetd_storage::wal::Log;
use tokio::sync::{Notify, broadcast, watch};
use tokio::time::Instant;

/// Advice for a node that meets the state or a Raft entry of a newer program.
const NEWER: &str =
    "A newer version of Tercet wrote it, and nothing is damaged: leave this node's files in place, and upgrade it";

/// Maximum Raft entries, and approximate bytes, applied in one hold of the state lock. These limits bound how long
/// reads of the state wait.
const BATCH_ENTRIES: usize = 256;
const BATCH_BYTES: usize = 128 << 10;
/// Capacity of the facts channel, in Raft entries. A receiver that falls further behind gets a `Lagged` error.
const FACT_QUEUE_BATCHES: usize = 128;
/// Number of recent facts kept in memory for subscribers that reconnect.
const RECENT_FACTS: usize = 65_536;
/// Number of facts in one page of `recent_facts`. A page never splits the facts of one Raft entry, so it may be larger.
const PIECE_FACTS: usize = 1024;

/// A buffer of recent facts for subscribers that reconnect. It holds the facts of all applied Raft entries with an
/// index above `after`.
#[derive(Default)]
struct Recent {
    after: u64,
    batches: VecDeque<Arc<FactBatch>>,
    facts: usize,
}

impl Recent {
    fn push(&mut self, batch: Arc<FactBatch>) {
        self.facts += batch.facts.len();
        self.batches.push_back(batch);
        while self.facts > RECENT_FACTS {
            let Some(oldest) = self.batches.pop_front() else { break };
            self.facts -= oldest.facts.len();
            self.after = oldest.index;
        }
    }
}

/// The applied state, its storage engine and the Raft log. The tasks that apply entries, flush, transfer snapshots and
/// serve reads all share this store.
pub struct Store {
    genesis: Genesis,
    pub cloud: CloudId,
    /// The region with which a loaded state applies entries, unless the Raft log has set one.
    pub region: Mutex<String>,
    /// Whether the planted bugs that make one replica diverge affect this one.
    #[cfg(feature = "mutants")]
    pub is_faulty: std::sync::atomic::AtomicBool,
    pub engine: Arc<dyn Engine>,
    pub log: Arc<dyn Log>,
    machine: RwLock<Machine>,
    /// The Raft log position and membership of the state in the storage engine.
    stored: Mutex<Stored>,
    pub applied: watch::Sender<u64>,
    pub register_steps: watch::Sender<Steps>,
    pub agreed: watch::Sender<Agreed>,
    /// Whether the applied state has the rules of this program.
    pub started: watch::Sender<bool>,
    pub facts: broadcast::Sender<Arc<FactBatch>>,
    recent: Mutex<Recent>,
    pub failed: watch::Sender<Option<String>>,
    pub flush: FlushControl,
    pub sessions: Sessions,
    pub(super) proposed: Proposed,
    pub(super) scrub: super::scrub::Control,
    pub(super) checkpoint_parts: super::checkpoint::Parts,
    /// Notified when a Raft snapshot has replaced the state in the storage engine.
    pub reloaded: Notify,
    /// Notified when the Raft group, the requested membership or the signer set may have changed.
    pub regrouped: watch::Sender<()>,
}

impl Store {
    /// Loads the state from the storage engine. A partly installed Raft snapshot is cleared, so the store then has no
    /// applied entry.
    pub fn open(
        genesis: Genesis,
        cloud: CloudId,
        region: String,
        engine: Arc<dyn Engine>,
        log: Arc<dyn Log>,
        sessions: Sessions,
    ) -> Result<Self, Fatal> {
        let stored = match Stored::read(&*engine)? {
            Some(stored) if stored.complete => stored,
            found => {
                if found.is_some() {
                    tercetd_host::warn!(
                        "the stored state is an incomplete snapshot; discarding it and fetching it again"
                    );
                }
                snapshot::clear(&*engine)?;
                Stored { complete: true, ..Stored::default() }
            }
        };
        let machine = load(&genesis, &cloud, &region, &engine, &stored)?;
        let (applied, next) = (machine.applied_index(), machine.next_index());
        let (steps, agreed) = (Steps::of(&machine.state), Agreed::of(&machine.state));
        let started = machine.has_started()?;
        Ok(Self {
            genesis,
            cloud,
            region: Mutex::new(region),
            #[cfg(feature = "mutants")]
            is_faulty: false.into(),
            engine,
            log,
            machine: RwLock::new(machine),
            stored: Mutex::new(stored),
            applied: watch::Sender::new(applied),
            register_steps: watch::Sender::new(steps),
            agreed: watch::Sender::new(agreed),
            started: watch::Sender::new(started),
            facts: broadcast::Sender::new(FACT_QUEUE_BATCHES),
            recent: Mutex::new(Recent { after: applied, ..Recent::default() }),
            failed: watch::Sender::new(None),
            flush: FlushControl::new(next),
            sessions,
            proposed: Proposed::default(),
            scrub: Default::default(),
            checkpoint_parts: Default::default(),
            reloaded: Notify::new(),
            regrouped: watch::Sender::new(()),
        })
    }

    pub fn read(&self) -> RwLockReadGuard<'_, Machine> {
        self.machine.read().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn write(&self) -> RwLockWriteGuard<'_, Machine> {
        self.machine.write().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the Raft log position and membership of the state in the storage engine.
    pub fn stored(&self) -> Stored {
        lock(&self.stored).clone()
    }

    pub fn set_stored(&self, stored: Stored) {
        *lock(&self.stored) = stored;
    }

    /// Marks this replica as failed. Only the first reason is kept.
    pub fn fail(&self, why: impl std::fmt::Display) {
        self.failed.send_if_modified(|reason| {
            let first = reason.is_none();
            if first {
                tercetd_host::error!("the replica cannot go on: {why}");
                *reason = Some(why.to_string());
            }
            first
        });
    }

    /// Marks this replica as failed if background work has met damage in the store, so that the next start rebuilds it.
    pub fn fail_if_damaged(&self, error: impl std::fmt::Display) {
        if self.engine.is_damaged() {
            self.fail(format!("applied state cannot be read: {error}"));
        }
    }

    pub fn recent_facts(&self, after: u64) -> Option<Vec<Arc<FactBatch>>> {
        let recent = lock(&self.recent);
        if after < recent.after {
            return None;
        }
        let from = recent.batches.partition_point(|batch| batch.index <= after);
        let mut facts = 0;
        let piece = recent.batches.range(from..).take_while(|batch| {
            let has_room = facts < PIECE_FACTS;
            facts += batch.facts.len();
            has_room
        });
        Some(piece.cloned().collect())
    }

    /// Replaces the in-memory state with the state that the storage engine now holds.
    pub fn reload(&self, stored: Stored) -> Result<(), Fatal> {
        let region = lock(&self.region).clone();
        let mut loaded = load(&self.genesis, &self.cloud, &region, &self.engine, &stored)?;
        loaded.state.set_limits(self.read().state.limits());
        let (applied, next) = (loaded.applied_index(), loaded.next_index());
        let (steps, agreed) = (Steps::of(&loaded.state), Agreed::of(&loaded.state));
        let started = loaded.has_started()?;
        *self.write() = loaded;
        self.started.send_replace(started);
        self.checkpoint_parts.forget();
        self.tell(steps, agreed);
        self.set_stored(stored);
        // Empty the buffer of recent facts: this node never saw the facts of the entries that the Raft snapshot
        // skipped.
        *lock(&self.recent) = Recent { after: applied, ..Recent::default() };
        self.flush.flushed.send_replace(next);
        self.applied.send_replace(applied);
        let _ = self.facts.send(Arc::new(FactBatch { index: applied, facts: Vec::new() }));
        self.reloaded.notify_one();
        self.regrouped.send_replace(());
        Ok(())
    }

    fn tell(&self, steps: Steps, agreed: Agreed) {
        self.agreed.send_if_modified(|known| std::mem::replace(known, agreed) != agreed);
        self.register_steps.send_if_modified(|known| std::mem::replace(known, steps) != steps);
    }

    fn publish(&self, applied: u64, batches: Vec<Arc<FactBatch>>) {
        let mut recent = lock(&self.recent);
        for batch in &batches {
            recent.push(batch.clone());
        }
        drop(recent);
        self.applied.send_replace(applied);
        for batch in batches {
            // Sending the facts fails only if there is no receiver, which is harmless.
            let _ = self.facts.send(batch);
        }
    }

    /// Applies consecutive Raft entries under one lock. After an error the state is unusable, and the replica has
    /// failed.
    fn apply(&self, entries: Vec<EntryResponder<TypeConfig>>) -> Result<(), Fatal> {
        let mut answers = Vec::new();
        let mut batches = Vec::new();
        // Reads of the state wait while the write lock is held, so entries are decoded before the lock is taken and
        // dropped after its release.
        let mut decoded = Vec::with_capacity(entries.len());
        for (entry, responder) in entries {
            decoded.push((entry.log_id, Decoded::new(entry.payload, &self.proposed)));
            answers.push((responder, Applied(None)));
        }
        #[cfg(feature = "mutants")]
        for (_, payload) in decoded.iter_mut().filter(|_| self.is_faulty.load(std::sync::atomic::Ordering::Relaxed)) {
            if matches!(payload, Decoded::Command(Ok(entry)) if super::divergence::is_skipped(&entry.command)) {
                *payload = Decoded::Blank;
            }
        }
        let mut machine = self.write();
        machine.check()?;
        for ((id, payload), (_, answer)) in decoded.iter().zip(&mut answers) {
            let applied = catch_unwind(AssertUnwindSafe(|| apply_one(&mut machine, *id, payload)));
            let applied = applied.unwrap_or_else(|_| Err(Fatal("applying panicked".into())));
            let facts = match applied {
                Ok((outcome, facts)) => {
                    *answer = outcome;
                    facts
                }
                Err(broken) => {
                    let why = format!("entry {} cannot be applied: {broken}", id.index);
                    machine.needs_upgrade = payload.is_newer();
                    let why = if machine.needs_upgrade { format!("{why}. {NEWER}") } else { why };
                    machine.unusable = Some(why.clone());
                    self.fail(&why);
                    return Err(Fatal(why));
                }
            };
            if !facts.is_empty() {
                batches.push(Arc::new(FactBatch { index: id.index, facts }));
            }
        }
        machine.applied_at = Instant::now();
        let applied = machine.applied_index();
        let since = *machine.dirty_since.get_or_insert_with(Instant::now);
        let bytes = machine.overlay.active_bytes();
        let (steps, agreed) = (Steps::of(&machine.state), Agreed::of(&machine.state));
        let starts = !*self.started.borrow() && machine.has_started().inspect_err(|broken| self.fail(broken))?;
        drop(machine);
        if starts {
            self.started.send_replace(true);
        }
        self.tell(steps, agreed);
        self.flush.changed(since, bytes);
        self.publish(applied, batches);
        if decoded.iter().any(|(_, payload)| payload.concerns_members()) {
            self.regrouped.send_replace(());
        }
        for (responder, outcome) in answers {
            // Only the leader that proposed an entry has a responder, which returns the outcome to the waiting caller.
            if let Some(responder) = responder {
                responder.send(outcome);
            }
        }
        Ok(())
    }
}

/// Refuses a state that a newer program wrote. Such a state is not damaged, although this program may be unable to read it.
pub(super) fn expect_known_rules(engine: &dyn Engine) -> Result<(), Fatal> {
    match register::learnt_rules(&Plain(engine)) {
        Ok(rules) if rules > RULES => {
            Err(Fatal(format!("the stored state has rules {rules}, but this program knows only {RULES}. {NEWER}")))
        }
        // An unreadable row is reported when the state is loaded.
        _ => Ok(()),
    }
}

/// The rows that are never packed into pages, whose format may be a newer one too.
struct Plain<'a>(&'a dyn Engine);

impl Records for Plain<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, Fatal> {
        self.0.get(key)
    }

    fn scan(&self, from: &[u8], to: &[u8], limit: usize) -> Result<Vec<Row>, Fatal> {
        self.0.scan(from, to, limit)
    }
}

fn load(
    genesis: &Genesis,
    cloud: &CloudId,
    region: &str,
    engine: &Arc<dyn Engine>,
    stored: &Stored,
) -> Result<Machine, Fatal> {
    expect_known_rules(&**engine)?;
    let overlay = Overlay::open(engine)?;
    let state = State::load(genesis.clone(), cloud.clone(), region.to_owned(), &overlay)?;
    let mut machine = Machine {
        state,
        overlay,
        applied: stored.applied,
        membership: stored.membership.clone(),
        installed: stored.installed,
        dirty_since: None,
        applied_at: Instant::now(),
        unusable: None,
        needs_upgrade: false,
        hashes: Default::default(),
    };
    machine.note_hash();
    Ok(machine)
}

/// A decoded Raft log entry, ready to be applied to the state machine.
enum Decoded {
    Blank,
    Command(Result<command::Entry, CodecError>),
    Membership(Membership<u64, String>),
}

impl Decoded {
    /// Whether a newer program wrote this entry. The Raft log has checksums, so one that cannot be decoded is not damaged.
    fn is_newer(&self) -> bool {
        use command::Command::Register;
        match self {
            Self::Command(Ok(command::Entry { command: Register(register::Command::Learn { rules }), .. })) => {
                *rules > RULES
            }
            Self::Command(entry) => entry.is_err(),
            Self::Blank | Self::Membership(_) => false,
        }
    }

    fn concerns_members(&self) -> bool {
        use command::Command::{Epochs, Members};
        matches!(self, Self::Membership(_) | Self::Command(Ok(command::Entry { command: Members(_) | Epochs(_), .. })))
    }

    fn new(payload: EntryPayload<Proposal, Membership<u64, String>>, proposed: &Proposed) -> Self {
        match payload {
            EntryPayload::Blank => Self::Blank,
            EntryPayload::Normal(proposal) => Self::Command(proposed.take_or_decode(&proposal)),
            EntryPayload::Membership(membership) => Self::Membership(membership),
        }
    }
}

fn apply_one(machine: &mut Machine, id: LogId, payload: &Decoded) -> Result<(Applied, Vec<Fact>), Fatal> {
    let mut result = (Applied(None), Vec::new());
    match payload {
        Decoded::Blank => {}
        Decoded::Command(entry) => {
            let entry = entry.as_ref().map_err(Clone::clone)?;
            let applied = machine.state.apply_buffered(id.index, entry, &mut machine.overlay)?;
            result = (Applied(Some(applied.reply)), applied.facts);
        }
        Decoded::Membership(membership) => {
            machine.membership = StoredMembership::new(Some(id), membership.clone());
        }
    }
    machine.applied = Some(id);
    machine.note_hash();
    Ok(result)
}

fn bytes((entry, _): &EntryResponder<TypeConfig>) -> usize {
    match &entry.payload {
        EntryPayload::Normal(proposal) => proposal.body.len(),
        EntryPayload::Blank | EntryPayload::Membership(_) => 0,
    }
}

/// Splits a batch of Raft entries into runs of about `BATCH_BYTES`, so that reads can take the state lock between runs.
fn runs(batch: Vec<EntryResponder<TypeConfig>>) -> Vec<Vec<EntryResponder<TypeConfig>>> {
    let (mut runs, mut run, mut size) = (Vec::new(), Vec::new(), 0);
    for entry in batch {
        size += bytes(&entry);
        run.push(entry);
        if size >= BATCH_BYTES {
            runs.push(std::mem::take(&mut run));
            size = 0;
        }
    }
    runs.push(run);
    runs
}

/// openraft's view of the state machine.
#[derive(Clone)]
pub struct Applier {
    pub store: Arc<Store>,
}

impl RaftStateMachine<TypeConfig> for Applier {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        let machine = self.store.read();
        Ok((machine.applied, machine.membership.clone()))
    }

    async fn apply<S>(&mut self, entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + Send,
    {
        let mut entries = entries.ready_chunks(BATCH_ENTRIES);
        while let Some(batch) = entries.next().await {
            self.store.flush.wait_for_room(&self.store).await;
            let batch: Vec<_> = batch.into_iter().collect::<io::Result<_>>()?;
            let is_long =
                batch.iter().map(bytes).sum::<usize>() > IN_PLACE_BYTES || self.store.read().state.has_backlog();
            let blocks = self.store.engine.blocks() && is_long;
            off_worker(blocks, || runs(batch).into_iter().try_for_each(|run| self.store.apply(run)))
                .map_err(io::Error::other)?;
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        Builder::new(self.store.clone())
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, snapshot: SnapshotData) -> io::Result<()> {
        super::snapshot::install(&self.store, meta, snapshot).await.map_err(|broken| {
            self.store.fail(&broken);
            io::Error::other(broken)
        })
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        Ok(super::snapshot::current(&self.store))
    }
}
