//! Raft snapshots. A snapshot is not a file: it is the storage engine's contents after a flush, read while the node
//! keeps running (`sessions.rs`). The receiver fetches it in chunks, queues them in temporary files, and replaces its
//! state only once it has them all.
//!
//! The installed state is newer than the snapshot that was offered, because it includes changes made during the
//! transfer. The log is retained from the offer onwards, since Raft resumes from there.
//!
//! A crash during installation leaves the state marked incomplete. That state is discarded at the next start and
//! fetched again.

use super::apply::Store;
use super::flush;
use super::log_store::off_worker;
use super::machine::{NODE_PREFIX, Stored};
use super::network::call;
use super::packed::{decompress, unpack};
use super::sessions::{Idle, PIECES_AHEAD, READER_IDLE, Reader, Sessions};
use super::spool::Spool;
use super::types::{LogId, SnapshotMeta, TypeConfig, Vote};
use bytes::Bytes;
use futures::stream::{self, StreamExt};
use openraft::RaftSnapshotBuilder;
use openraft::alias::SnapshotOf;
use openraft::raft::SnapshotResponse;
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tercet_core::ids::NodeId;
use tercet_core::members::MemberList;
use tercet_core::mutant;
use tercet_core::records::Fatal;
use tercetd_host::peer::{Method, PeerClient};
use tercetd_storage::{Engine, GiveRows, RowRef, TakeRows, refs};
use tokio::time::Instant;

/// Interval at which the leader polls a member that is fetching a Raft snapshot.
const POLL: Duration = Duration::from_millis(100);
const CALL_TIMEOUT: Duration = Duration::from_secs(5);

/// The contents of a Raft snapshot, in the form that openraft passes around.
pub enum SnapshotData {
    /// This node's own state, which is read only when a member fetches the snapshot.
    Own(Arc<Store>),
    /// Another member's state, fetched completely.
    Fetched(Spool),
}

pub type Snapshot = SnapshotOf<TypeConfig, SnapshotData>;

/// Requests between members over the peer RPC `Method::RaftSnapshot`: snapshot transfers, and queries for recovery and
/// membership changes.
#[derive(Serialize, Deserialize)]
pub enum MemberRequest {
    /// The leader offers a Raft snapshot, and repeats the offer until the member has installed the snapshot.
    Offer { vote: Vote, session: u64 },
    /// A member that lost its state asks for a Raft snapshot.
    Open,
    /// Fetches one chunk of a Raft snapshot. Chunks are numbered from 0.
    Fetch { session: u64, piece: u64 },
    /// A member with an empty Raft log asks for the others' votes and log positions before it takes part in elections.
    Status,
    /// A starting member asks how much of the Raft log it has acknowledged, to detect lost entries.
    Acknowledged,
    /// A member with an empty Raft log asks whether the leader knows it as a learner.
    Learner,
    /// A member with an empty Raft log asks another member for its member lists, because its own may be outdated.
    Lists,
    /// The leader asks whether a member has applied the Raft entry at `index` and may vote in elections.
    CaughtUp { index: u64 },
    /// The leader tells a member that the member has lost the Raft entry at `index`, which it acknowledged.
    Lacks { index: u64 },
    /// A starting member asks how far another's log goes, and how much of it is committed.
    Progress,
    /// A member asks for the cloud's initial region at its first start.
    Region,
    /// A member asks for the running hash after this entry, to compare it with its own.
    Hash { entry: LogId },
    /// The leader asks for the region in a member's cluster.toml, before it changes the cloud's.
    ConfiguredRegion,
}

#[derive(Serialize, Deserialize)]
pub enum MemberAnswer {
    /// The offered Raft snapshot is being fetched or installed.
    Working,
    /// The offered Raft snapshot is installed.
    Installed(SnapshotResponse<TypeConfig>),
    Opened {
        session: u64,
        /// The last Raft entry that the snapshot is certain to include. It may include later ones.
        applied: Option<LogId>,
    },
    /// One chunk of a Raft snapshot: keys and values, encoded by `pack`.
    Rows {
        rows: Bytes,
        /// The Raft snapshot's log position and membership, sent only with the last chunk.
        end: Option<SnapshotMeta>,
    },
    Status {
        vote: Option<Vote>,
        last: Option<LogId>,
    },
    Acknowledged {
        /// The index after the last entry that the member has acknowledged to this node; 0 unless this node leads.
        next: u64,
    },
    /// The member knows that it has lost Raft entries, and does not vote until it has caught up.
    Rejoining,
    Lists(Vec<MemberList>),
    CaughtUp(bool),
    /// The member has applied the Raft entry that the leader reported as lost, so the report is outdated.
    Applied,
    Progress {
        last: Option<LogId>,
        committed: Option<LogId>,
    },
    /// The initial region that the member has recorded, or else the one in its configuration.
    Region {
        region: String,
        is_recorded: bool,
    },
    /// `None` if the member has not applied that entry, or no longer remembers its hash.
    Hash(Option<u64>),
}

/// Returns the storage engine's state as a Raft snapshot, or `None` if no entry has been flushed yet.
pub fn current(store: &Arc<Store>) -> Option<Snapshot> {
    Some(own(store)).filter(|snapshot| snapshot.meta.last_log_id.is_some())
}

fn own(store: &Arc<Store>) -> Snapshot {
    Snapshot { meta: store.stored().meta(), snapshot: SnapshotData::Own(store.clone()) }
}

/// Begins a Raft snapshot transfer for a member that lost its state and asks for one.
pub fn open(store: &Arc<Store>) -> io::Result<MemberAnswer> {
    let Some(snapshot) = current(store) else {
        return Err(io::Error::other("this node has no applied state either"));
    };
    let session = store.sessions.open(None)?;
    Ok(MemberAnswer::Opened { session, applied: snapshot.meta.last_log_id })
}

/// Builds Raft snapshots for openraft. A snapshot is the storage engine's contents, so building one only flushes.
pub struct Builder {
    store: Arc<Store>,
}

impl Builder {
    pub fn new(store: Arc<Store>) -> Self {
        Self { store }
    }
}

impl RaftSnapshotBuilder<TypeConfig> for Builder {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        if mutant!(PurgedBeforeDurable) {
            let mut snapshot = own(&self.store);
            snapshot.meta.last_log_id = self.store.read().applied;
            return Ok(snapshot);
        }
        self.store.flush.flush_now(&self.store).await;
        Ok(own(&self.store))
    }
}

/// Offers this node's state as a Raft snapshot to a member, which then continues with the log after `log_after`. The
/// member fetches the snapshot itself; this function polls until the snapshot is installed, or until the member stops
/// making progress.
pub async fn offer(
    peers: &PeerClient,
    sessions: &Sessions,
    to: &NodeId,
    vote: Vote,
    log_after: u64,
    idle_timeout: Duration,
) -> io::Result<SnapshotResponse<TypeConfig>> {
    let session = sessions.open(Some(log_after))?;
    let mut close = CloseOnDrop { sessions, session, armed: true };
    let request = MemberRequest::Offer { vote, session };
    loop {
        match call(peers, to, Method::RaftSnapshot, &request, CALL_TIMEOUT).await {
            Ok(MemberAnswer::Installed(response)) => {
                sessions.installed(session);
                close.armed = false;
                return Ok(response);
            }
            Ok(MemberAnswer::Working) => sessions.still_installing(session),
            // Abandon the snapshot offer only if the member reported a failure. After a network error, the member's
            // partial transfer may still finish.
            Err(error) if matches!(error.kind(), io::ErrorKind::Other | io::ErrorKind::InvalidData) => {
                return Err(error);
            }
            Err(_) => {}
            Ok(_) => return Err(io::Error::new(io::ErrorKind::InvalidData, "unexpected response to a snapshot offer")),
        }
        match sessions.idle(session) {
            None => return Err(io::Error::other("the snapshot was closed before the member had fetched it")),
            Some(Idle { since, reading: true }) if since > idle_timeout => {
                let text = format!("{to} stopped reading the snapshot {since:?} ago");
                return Err(io::Error::new(io::ErrorKind::TimedOut, text));
            }
            Some(_) => {}
        }
        tokio::time::sleep(POLL).await;
    }
}

struct CloseOnDrop<'a> {
    sessions: &'a Sessions,
    session: u64,
    armed: bool,
}

impl Drop for CloseOnDrop<'_> {
    fn drop(&mut self) {
        if self.armed {
            self.sessions.close(self.session);
        }
    }
}

/// Fetches all rows of a Raft snapshot from another member into temporary storage, without changing the applied state.
pub async fn fetch(peers: &PeerClient, store: &Store, from: &NodeId, session: u64) -> io::Result<Snapshot> {
    let mut spool = Spool::create(store.sessions.spool_dir.as_deref(), &format!("rows-{session}"))?;
    let requests = (0..).map(|piece| MemberRequest::Fetch { session, piece });
    let answers = stream::iter(requests).map(|request| fetch_piece(peers, from, request)).buffered(PIECES_AHEAD);
    let mut answers = pin!(answers);
    while let Some(answer) = answers.next().await {
        let invalid = |what: &str| io::Error::new(io::ErrorKind::InvalidData, what.to_owned());
        let MemberAnswer::Rows { rows, end } = answer? else {
            return Err(invalid("unexpected response to a snapshot fetch"));
        };
        off_worker(!spool.in_memory(), || {
            let of_the_state = |rows: &[RowRef<'_>]| rows.iter().all(|(key, _)| key.first() != Some(&NODE_PREFIX));
            match with_rows(&rows, of_the_state)? {
                true => spool.push(rows),
                false => Err(invalid("the snapshot contains rows that do not belong to the state")),
            }
        })?;
        if let Some(meta) = end {
            return Ok(Snapshot { meta, snapshot: SnapshotData::Fetched(spool) });
        }
    }
    unreachable!("pieces are counted in 64 bits")
}

/// Fetches one chunk of a Raft snapshot, and retries while the sender may only be stalled. The sender keeps recent
/// chunks, and restarting a long transfer is expensive.
async fn fetch_piece(peers: &PeerClient, from: &NodeId, request: MemberRequest) -> io::Result<MemberAnswer> {
    let begun = Instant::now();
    loop {
        match call(peers, from, Method::RaftSnapshot, &request, READER_IDLE).await {
            // `ErrorKind::Other` means that the sender refused: the snapshot transfer is closed, or the sender's
            // storage engine has failed.
            Err(error) if error.kind() == io::ErrorKind::Other || begun.elapsed() > READER_IDLE => return Err(error),
            Err(_) => tokio::time::sleep(POLL).await,
            Ok(answer) => return Ok(answer),
        }
    }
}

/// Replaces the applied state with a Raft snapshot.
pub async fn install(store: &Arc<Store>, meta: &SnapshotMeta, mut snapshot: SnapshotData) -> Result<(), Fatal> {
    // At a restart, openraft installs a node's own Raft snapshot only if it is newer than the applied state. That
    // cannot happen, because a node's own snapshot is just a reference to its applied state.
    if matches!(&snapshot, SnapshotData::Own(own) if Arc::ptr_eq(own, store)) {
        return Err(Fatal("this node's own state was offered to it as a snapshot".into()));
    }
    let _exclusive = store.flush.exclude().await;
    store.sessions.close_all();
    tercetd_host::info!(upto = ?meta.last_log_id.map(|id| id.index), "installing a snapshot");
    store.write().unusable = Some("a snapshot is being installed; retry in a moment".into());
    let stored = Stored { installed: meta.last_log_id, ..Stored::of(meta) };
    flush::blocking(store, move |store| {
        replace(&*store.engine, &stored, &mut |take| copy(&mut snapshot, take))?;
        // Close any outgoing snapshot transfer that began while this snapshot was being installed.
        store.sessions.close_all();
        store.reload(stored)
    })
    .await
}

/// Replaces all rows of a storage engine. A crash midway leaves the stored state marked incomplete.
pub fn replace(engine: &dyn Engine, stored: &Stored, rows: &mut GiveRows<'_>) -> Result<(), Fatal> {
    engine.write(&refs(&[Stored { complete: false, ..Stored::default() }.row()]))?;
    clear(engine)?;
    engine.write(&refs(&[Stored { complete: false, ..Stored::default() }.row()]))?;
    engine.fill(rows)?;
    engine.write(&refs(&[stored.row()]))
}

/// Drops all applied state. An empty storage engine is left alone, because an engine that was never cleared installs a
/// snapshot several times as fast.
pub fn clear(engine: &dyn Engine) -> Result<(), Fatal> {
    if engine.keys(&[], &[NODE_PREFIX], 1)?.is_empty() { Ok(()) } else { engine.clear() }
}

/// Passes every row of a Raft snapshot to `take`, one chunk at a time. If a key appears twice, the later value wins.
fn copy(snapshot: &mut SnapshotData, take: &mut TakeRows<'_>) -> Result<(), Fatal> {
    match snapshot {
        SnapshotData::Fetched(spool) => {
            let damaged = |error: io::Error| Fatal(format!("cannot read the fetched snapshot: {error}"));
            while let Some(piece) = spool.pop().map_err(damaged)? {
                with_rows(&piece, |rows| take(rows)).map_err(damaged)??;
            }
        }
        // The snapshot of another store in the same process, as in openraft's test suite.
        SnapshotData::Own(other) => {
            let mut reader = Reader::new(Spool::Memory(VecDeque::new()));
            let mut end = false;
            while !end {
                let rows;
                (rows, end) = reader.read(&*other.engine).map_err(|error| Fatal(error.to_string()))?;
                take(&refs(&rows))?;
            }
        }
    }
    Ok(())
}

/// Decodes one chunk of a Raft snapshot, and passes its rows to `take`.
pub fn with_rows<T>(piece: &[u8], take: impl FnOnce(&[RowRef<'_>]) -> T) -> io::Result<T> {
    let damaged = |what: String| io::Error::new(io::ErrorKind::InvalidData, what);
    let plain = decompress(piece).map_err(|error| damaged(error.to_string()))?;
    let strings = unpack(&plain).map_err(|error| damaged(error.to_string()))?;
    let (rows, []) = strings.as_chunks() else { return Err(damaged("a key without a value".into())) };
    let rows: Vec<RowRef<'_>> = rows.iter().map(|[key, value]| (*key, *value)).collect();
    Ok(take(&rows))
}
