//! Data must be durable before it is acknowledged, and before older data is discarded.

use super::Group;
use super::group::{genesis, memory, until};
use crate::Retention;
use crate::apply::Store;
use crate::log_store::LogStore;
use crate::machine::NODE_PREFIX;
use crate::packed::{decompress, unpack};
use crate::sessions::{Sessions, read};
use crate::snapshot::offer;
use crate::types::vote;
use futures::FutureExt;
use openraft::storage::RaftLogStorage;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tercet_core::ids::CloudId;
use tercetd_host::env::Os;
use tercetd_storage::wal::{LateLog, Log, SavedVote};

const VOTE: SavedVote = SavedVote { term: 3, node: 2, committed: false };

#[tokio::test]
async fn a_vote_is_answered_only_when_it_is_on_disk() {
    let disk = LateLog::default();
    disk.hold();
    let mut store = LogStore::new(Arc::new(disk.clone()));
    let vote = vote(VOTE);
    let mut saving = pin!(store.save_vote(&vote));
    assert!(saving.as_mut().now_or_never().is_none(), "answered before the sync");
    disk.end_syncs(Ok(()));
    saving.await.unwrap();
    assert_eq!(disk.state().vote, Some(VOTE));
}

#[tokio::test]
async fn a_vote_whose_sync_fails_is_not_given() {
    let disk = LateLog::default();
    disk.hold();
    let mut store = LogStore::new(Arc::new(disk.clone()));
    let vote = vote(VOTE);
    let mut saving = pin!(store.save_vote(&vote));
    assert!(saving.as_mut().now_or_never().is_none());
    disk.end_syncs(Err("EIO"));
    assert_eq!(saving.await.unwrap_err().to_string(), "EIO");
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_whose_entries_are_in_the_log_already_is_acknowledged_only_when_they_are_on_disk() {
    let mut group = Group::started(3, memory(3)).await;
    let leader = group.leader().await;
    let slow = (leader + 1) % 3;
    group.stop(slow).await;
    let disk = LateLog::from(group.log(slow));
    group.try_start_on(slow, Arc::new(disk.clone())).await.unwrap();
    group.put(leader, "synced").await;
    group.until_known(slow, "synced").await;
    disk.hold();
    let index = group.put(leader, "unsynced").await.index;
    group.until_known(slow, "unsynced").await;
    let shared = &group.replica(leader).inner.shared;
    shared.store.flush.flush_now(&shared.store).await;
    let (leads, limit) = (vote(shared.store.log.state().vote.unwrap()), Duration::from_secs(2));
    let mut offered = pin!(offer(&shared.peers, &shared.store.sessions, &group.members[slow], leads, index, limit));
    assert!(tokio::time::timeout(limit, offered.as_mut()).await.is_err(), "answered before the sync");
    disk.end_syncs(Ok(()));
    assert_eq!(offered.await.unwrap().vote, leads);
}

#[tokio::test(start_paused = true)]
async fn what_is_purged_from_the_log_is_in_the_engine() {
    let mut group = Group::started(3, memory(3)).await;
    group.put(0, "purged").await;
    group.purge_all("purged").await;
    group.kill_all().await;
    group.start_all().await;
    group.leader().await;
    until("all know it again", || (0..3).all(|node| group.knows(node, "purged"))).await;
}

#[tokio::test(start_paused = true)]
async fn the_log_is_kept_for_a_member_that_reads_a_snapshot() {
    let mut group = Group::new(3, memory(3));
    group.retention = Retention { snapshot_entries: 10, kept_entries: 2, ..Retention::default() };
    group.start_all().await;
    let leader = group.leader().await;
    let offered = group.put(leader, "offered").await.index;
    let store = group.replica(leader).inner.shared.store.clone();
    let session = store.sessions.open(Some(offered)).unwrap();
    for number in 0..50 {
        group.put(leader, &format!("tenant-{number}")).await;
    }
    let purged = || group.log(leader).state().purged.map_or(0, |purged| purged.index);
    until("the log is purged up to there", || purged() == offered).await;
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert_eq!(purged(), offered);
    store.flush.flush_now(&store).await;
    let (rows, end) = read(&store, session, 0).await.unwrap();
    assert!(!rows.is_empty() && end.is_some());
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert_eq!(purged(), offered, "the member still puts it in place");
    store.sessions.installed(session);
    until("the log may be purged again", || purged() > offered).await;
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_ends_while_every_moment_brings_something_new() {
    let group = Group::started(1, memory(1)).await;
    let store = group.replica(0).inner.shared.store.clone();
    let session = store.sessions.open(None).unwrap();
    for piece in 0..20 {
        group.put(0, &format!("tenant-{piece}")).await;
        let flush = tokio::spawn({
            let store = store.clone();
            async move { store.flush.flush_now(&store).await }
        });
        tokio::task::yield_now().await;
        let (_, end) = read(&store, session, piece).await.unwrap();
        assert_eq!(read(&store, session, piece).await.unwrap().1, end, "a late answer is asked for again");
        assert!(read(&store, session, piece + 10).await.is_err());
        if end.is_some() {
            return flush.await.unwrap();
        }
    }
    panic!("it does not end");
}

#[tokio::test(start_paused = true)]
async fn whoever_asks_again_after_a_broken_connection_gets_every_row() {
    let group = Group::started(1, memory(1)).await;
    group.put(0, "tenant").await;
    let store = group.replica(0).inner.shared.store.clone();
    store.flush.flush_now(&store).await;
    let session = store.sessions.open(None).unwrap();
    let flushing = store.flush.exclude().await;
    let asked = tokio::time::timeout(Duration::from_secs(1), read(&store, session, 0)).await;
    assert!(asked.is_err(), "it waits for the flush");
    drop(flushing);
    let (rows, end) = read(&store, session, 0).await.unwrap();
    let held = store.engine.scan(&[], &[NODE_PREFIX], usize::MAX).unwrap();
    assert_eq!(unpack(&decompress(&rows).unwrap()).unwrap().len(), 2 * held.len());
    assert!(end.is_some());
}

#[tokio::test(start_paused = true)]
async fn a_log_that_is_longer_than_the_state_is_kept_for_nobody() {
    let mut group = Group::new(3, memory(3));
    group.retention = Retention { max_bytes: 2_000, kept_bytes: 500, ..Retention::default() };
    group.start_all().await;
    let leader = group.leader().await;
    let offered = group.put(leader, "same").await.index;
    let sessions = &group.replica(leader).inner.shared.store.sessions;
    sessions.open(Some(offered)).unwrap();
    while group.log(leader).state().purged.is_none_or(|purged| purged.index <= offered) {
        group.put(leader, "same").await;
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    assert_eq!(sessions.log_after(), Some(offered), "the member went away before");
}

#[tokio::test(start_paused = true)]
async fn a_log_of_few_large_entries_is_purged_too() {
    let mut group = Group::new(3, memory(3));
    group.retention = Retention { max_bytes: 8_000, kept_bytes: 2_000, ..Retention::default() };
    group.start_all().await;
    let leader = group.leader().await;
    for number in 0..100 {
        group.put(leader, &format!("tenant-{number}")).await;
    }
    let short = |node| group.log(node).before_newest(8_000).is_none() && group.log(node).state().purged.is_some();
    until("every log is short", || (0..3).all(short)).await;
}

#[tokio::test(start_paused = true)]
async fn a_reader_that_went_away_keeps_the_log_for_a_moment_only() {
    let group = Group::started(3, memory(3)).await;
    let leader = group.leader().await;
    let sessions = &group.replica(leader).inner.shared.store.sessions;
    sessions.open(Some(1)).unwrap();
    until("it is swept away", || sessions.log_after().is_none()).await;
}

#[tokio::test(start_paused = true)]
async fn a_flush_tells_the_next_start_how_far_the_state_goes() {
    let group = Group::started(1, memory(1)).await;
    let index = group.put(0, "flushed").await.index;
    let store = group.replica(0).inner.shared.store.clone();
    store.flush.flush_now(&store).await;
    let (engine, log) = (group.engine(0).unwrap(), store.log.clone());
    let (cloud, sessions) = (CloudId::new("gcp").unwrap(), Sessions::new(None, Arc::new(Os)));
    let next_start = Store::open(genesis(), cloud, "europe".into(), engine, log, sessions).unwrap();
    assert_eq!(next_start.stored().applied.map(|id| id.index), Some(index));
}
