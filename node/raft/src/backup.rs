//! The replica's part in backups: reading the state as a Raft snapshot transfer does (`sessions.rs`), and creating the
//! first state and log of a new Raft group from a backup.
//!
//! Every member of that group starts with the same state, as if it had installed a snapshot at index 1. No log entries
//! produce that state, so a member that lacks it must fetch it from the others instead of replaying an empty history.

use super::Replica;
use super::apply::Store;
use super::boot::durably;
use super::log_store::off_worker;
use super::machine::{NODE_PREFIX, Overlay, Stored};
use super::reverted::ASKS;
use super::sessions;
use super::snapshot::{replace, with_rows};
use super::types::{StoredMembership, log_id};
use anyhow::{Context, anyhow};
use openraft::Membership;
use std::collections::BTreeMap;
use std::io::{self, Read};
use std::sync::Arc;
use tercet_backup::Reader;
use tercet_core::epochs::Opening;
use tercet_core::records::{Fatal, Records};
use tercet_core::roots::RootUpdate;
use tercet_core::state::State;
use tercetd_storage::wal::{Log, Position, SavedVote};
use tercetd_storage::{Engine, RowRef, refs};

/// The Raft log position that a state restored from a backup has in its new Raft group.
const RESTORED: Position = Position { term: 1, node: 1, index: 1 };

pub type Inspect<'a> = &'a mut (dyn FnMut(&State, &dyn Records) -> anyhow::Result<()> + Send);

/// Reads the applied state for a backup, while the state keeps changing.
pub struct StateReader {
    store: Arc<Store>,
    session: u64,
    piece: u64,
}

impl Replica {
    /// Begins to read the state for a backup, which will include every Raft entry applied so far.
    pub async fn read_state(&self) -> io::Result<StateReader> {
        let store = self.inner.shared.store.clone();
        store.flush.flush_now(&store).await;
        let session = store.sessions.open(None)?;
        Ok(StateReader { store, session, piece: 0 })
    }
}

impl StateReader {
    /// Passes the next batch of the state's rows to `take`. After the last batch, returns the Raft log index that the
    /// backup reflects; before that, `None`.
    pub async fn next(&mut self, take: impl FnOnce(&[RowRef<'_>]) -> io::Result<()>) -> io::Result<Option<u64>> {
        let (piece, end) = sessions::read(&self.store, self.session, self.piece).await?;
        self.piece += 1;
        off_worker(self.store.engine.blocks(), || with_rows(&piece, take))??;
        Ok(end.map(|meta| meta.last_log_id.map_or(0, |id| id.index)))
    }
}

impl Drop for StateReader {
    fn drop(&mut self) {
        self.store.sessions.close(self.session);
    }
}

/// Restores a backup into the empty storage engine and Raft log of one node. `opening` is the epoch certificate for the
/// new epoch of the backup's cloud. After an error, both the engine and the log must be discarded.
pub async fn restore(
    backup: Reader<impl Read>,
    opening: &Opening,
    engine: Arc<dyn Engine>,
    log: &dyn Log,
) -> anyhow::Result<()> {
    restore_under(backup, &[], opening, engine, log, &mut |_, _| Ok(())).await
}

/// Like [`restore`], after these root updates of the cluster. The backup may be older than any of them. `inspect` sees the restored
/// state, and can refuse it.
pub async fn restore_under(
    mut backup: Reader<impl Read>,
    updates: &[RootUpdate],
    opening: &Opening,
    engine: Arc<dyn Engine>,
    log: &dyn Log,
    inspect: Inspect<'_>,
) -> anyhow::Result<()> {
    replace(&*engine, &Stored::default(), &mut |take| {
        while let Some(rows) = backup.next_rows().map_err(|error| Fatal(error.to_string()))? {
            if rows.iter().any(|(key, _)| key.first().is_none_or(|table| *table == NODE_PREFIX)) {
                return Err(Fatal("it has rows that do not belong to the state".into()));
            }
            take(&rows)?;
        }
        Ok(())
    })?;
    let summary = backup.finish()?;
    let mut overlay = Overlay::open(&engine)?;
    let mut state = State::load(summary.trailer.trust.genesis, summary.header.cloud, String::new(), &overlay)?;
    state.restore_under(&mut overlay, &summary.note, updates, opening)?.map_err(|refusal| anyhow!("{refusal}"))?;
    inspect(&state, &overlay)?;

    let members: BTreeMap<u64, String> = (1..).zip(opening.keys.iter().map(|(node, _)| node.to_string())).collect();
    let is_alone = members.len() == 1;
    let membership = Membership::new(vec![members.keys().copied().collect()], members)?;
    let at = Some(log_id(RESTORED));
    let stored =
        Stored { complete: true, applied: at, membership: StoredMembership::new(at, membership), installed: at };
    let (changed, mut more) = (overlay.freeze(), state.hot_rows());
    more.push(stored.row());
    overlay.pages.commit(&[refs(&more), changed.all()].concat(), false, &mut |rows| engine.commit(rows))?;

    let begin_log = async {
        log.purge(RESTORED)?;
        // A node that has lost its disk and its Raft votes may be started from the restored files again. The `ASKS`
        // marker, saved with the Raft log, makes that node ask the other members for their log positions before it
        // votes.
        durably(|done| log.save_mark((!is_alone).then_some(ASKS), done)).await?;
        let vote = SavedVote { term: RESTORED.term, node: RESTORED.node, committed: false };
        durably(|done| log.save_vote(vote, done)).await
    };
    begin_log.await.context("cannot write the Raft log")
}
