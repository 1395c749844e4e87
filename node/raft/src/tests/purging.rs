//! Purging the log by age, and behind the checkpoint of a one-node cloud.

use super::Group;
use super::group::{disk, memory, on_disk, until};
use crate::{Retention, checkpoint, pages};
use std::fs;
use std::time::Duration;
use tercet_core::records::EVENTS;
use tercetd_host::config::EngineKind;
use tercetd_storage::refs;
use tercetd_storage::wal::Log;
use tokio::time::sleep;

const MINUTE: Duration = Duration::from_secs(60);

fn purged(group: &Group, node: usize) -> u64 {
    group.replica(node).inner.shared.store.log.state().purged.map_or(0, |purged| purged.index)
}

#[tokio::test(start_paused = true)]
async fn an_idle_group_purges_old_entries_and_a_member_that_was_away_still_catches_up() {
    let mut group = Group::new(3, memory(3));
    group.retention = Retention { member_idle: MINUTE, ..Retention::default() };
    group.start_all().await;
    let leader = group.leader().await;
    until("all take part", || (0..3).all(|node| group.takes_part(node))).await;
    let away = (leader + 1) % 3;
    group.kill(away).await;
    let mut last = 0;
    for _ in 0..100 {
        last = group.put(leader, "same").await.index;
    }
    sleep(4 * MINUTE).await;
    assert_eq!(purged(&group, leader), 0);
    sleep(2 * MINUTE).await;
    assert!(group.running().into_iter().all(|node| purged(&group, node) == last));
    group.start(away).await;
    group.until_known(away, "same").await;
}

#[tokio::test(start_paused = true)]
async fn a_log_that_is_short_beside_the_state_is_kept_for_a_day() {
    let mut group = Group::new(2, memory(2));
    group.start_all().await;
    let leader = group.leader().await;
    let engine = group.engine(leader).unwrap();
    engine.write(&refs(&[(b"x".to_vec(), vec![1; 1 << 20])])).unwrap();
    let last = group.put(leader, "t").await.index;
    sleep(7 * MINUTE).await;
    assert_eq!(group.log(leader).state().purged, None);
    tokio::time::advance(24 * 60 * MINUTE).await;
    until("it is purged", || purged(&group, leader) >= last).await;
}

/// A stopped one-node cloud whose log was purged behind `early`, and holds `late`.
async fn checkpointed(place: super::Place) -> Group {
    let mut group = Group::new(1, place);
    group.retention = Retention { max_bytes: 1, ..Retention::default() };
    group.start(0).await;
    group.leader().await;
    group.put(0, "early").await;
    // The log has to outgrow the state.
    let mut large = super::group::put_tenant("large");
    if let tercet_core::command::Command::Tenants(tercet_core::tenants::Command::Put(tenant)) = &mut large {
        let key =
            |n: u32| tercet_core::signature::SigningKey::from_seed(&tercet_core::wire::sha256(&n.to_be_bytes()).0);
        tenant.keys = (0..2_000).map(|n| key(n).public()).collect();
    }
    for _ in 0..64 {
        group.replica(0).propose(None, &large).await.unwrap();
    }
    until("the log is purged", || purged(&group, 0) > 2).await;
    group.stop(0).await;
    group.retention = Retention::default();
    group.start(0).await;
    group.leader().await;
    group.put(0, "late").await;
    group.stop(0).await;
    group
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_node_rebuilds_a_damaged_state_from_its_checkpoint_and_the_rest_of_its_log() {
    on_disk(|place| async {
        let mut group = checkpointed(place).await;
        group.engine(0).unwrap().condemn("a bad record");
        group.start(0).await;
        assert!(group.folder(0).unwrap().join("state.broken-1").exists());
        assert!(group.knows(0, "early"));
        group.until_known(0, "late").await;
        group.leader().await;
        group.put(0, "after").await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_state_of_newer_rules_is_named_as_such_and_left_alone() {
    use tercet_core::{codec, register::RULES};
    let mut group = checkpointed(disk(EngineKind::Fjall)).await;
    let learn = |group: &Group, rules: u32| {
        group.engine(0).unwrap().commit(&refs(&[(b"G".to_vec(), codec::encode(&rules))])).unwrap();
    };
    learn(&group, RULES + 1);
    let error = format!("{:#}", group.try_start(0).await.unwrap_err());
    assert!(error.contains("A newer version of Tercet wrote it"), "{error}");
    learn(&group, RULES);
    group.start(0).await;
    assert!(!group.folder(0).unwrap().join("state.broken-1").exists());
    group.until_known(0, "late").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_checkpoint_is_written_again_and_never_loaded() {
    let mut group = checkpointed(disk(EngineKind::Fjall)).await;
    let folder = group.folder(0).unwrap();
    let (checkpoint, state, aside) = (folder.join("raft/checkpoint"), folder.join("state"), folder.join("aside"));
    let whole = fs::read(&checkpoint).unwrap();
    let mut flipped = whole.clone();
    flipped[whole.len() / 2] ^= 1;
    fs::rename(&state, &aside).unwrap();
    for damaged in [&whole[..whole.len() - 1], &flipped] {
        fs::write(&checkpoint, damaged).unwrap();
        let refused = format!("{:#}", group.try_start(0).await.unwrap_err());
        assert!(refused.contains("raft/checkpoint") && refused.contains("backup"), "{refused}");
    }
    // With a sound state, the node replaces the checkpoint by itself.
    fs::remove_dir_all(&state).unwrap();
    fs::rename(&aside, &state).unwrap();
    group.start(0).await;
    until("it is replaced", || fs::read(&checkpoint).unwrap() != flipped).await;
    group.stop(0).await;
    fs::remove_dir_all(&state).unwrap();
    group.start(0).await;
    assert!(group.knows(0, "early") && group.knows(0, "late"));
    group.stop(0).await;
    // A checkpoint without a log must not be taken for a new cloud.
    fs::remove_dir_all(&state).unwrap();
    fs::remove_dir_all(folder.join("raft/wal")).unwrap();
    fs::remove_file(folder.join("raft/wal.end")).unwrap();
    let refused = format!("{:#}", group.try_start(0).await.unwrap_err());
    assert!(refused.contains("the Raft log is missing"), "{refused}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_state_in_pages_is_rebuilt_from_the_parts_of_its_checkpoint_unless_they_are_missing() {
    let mut group = checkpointed(disk(EngineKind::Fjall)).await;
    let folder = group.folder(0).unwrap();
    let (parts, aside) = (folder.join("raft/checkpoint-parts"), folder.join("aside"));
    assert!(parts.exists(), "a state is in pages once its rules have started");
    let record = ([&[EVENTS][..], &[7; 32]].concat(), vec![4, 0, 0, 0, 0]);
    {
        let engine = group.engine(0).unwrap();
        let rows = [record.clone()];
        pages::open(&engine).unwrap().commit(&refs(&rows), true, &mut |rows| engine.commit(rows)).unwrap();
    }
    fs::remove_file(folder.join("raft/checkpoint")).unwrap();
    group.start(0).await;
    until("it is written again", || folder.join("raft/checkpoint").exists()).await;
    group.stop(0).await;
    fs::remove_dir_all(folder.join("state")).unwrap();
    fs::rename(&parts, &aside).unwrap();
    let refused = format!("{:#}", group.try_start(0).await.unwrap_err());
    assert!(refused.contains("raft/checkpoint-parts") && refused.contains("backup"), "{refused}");
    fs::rename(&aside, &parts).unwrap();
    let foreign = checkpoint::verify(&folder.join("raft"), &"aws-1".parse().unwrap()).await.map(drop);
    assert_eq!(foreign.unwrap_err().to_string(), "it belongs to node gcp-1");
    group.start(0).await;
    assert!(group.knows(0, "early"));
    group.until_known(0, "late").await;
    assert_eq!(group.replica(0).read(|view| view.records.get(&record.0)).unwrap(), Some(record.1));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_node_keeps_its_log_while_no_checkpoint_can_be_written() {
    let mut group = checkpointed(disk(EngineKind::Fjall)).await;
    let checkpoint = group.folder(0).unwrap().join("raft/checkpoint");
    fs::remove_file(&checkpoint).unwrap();
    fs::create_dir(&checkpoint).unwrap();
    group.start(0).await;
    let (before, alerts) = (purged(&group, 0), group.replica(0).local_alerts());
    until("it raises an alert", || format!("{:?}", alerts.list()).contains("checkpoint-fails")).await;
    assert_eq!(purged(&group, 0), before);
    group.put(0, "goes-on").await;
}

#[tokio::test(start_paused = true)]
async fn a_wiped_member_gets_new_entries_although_the_log_was_purged_during_the_leaders_backoff() {
    // The backoff lasts a second. The member returns at different points of it.
    for away_ms in (3_000..4_000).step_by(200) {
        let mut group = Group::started(3, memory(3)).await;
        let leader = group.leader().await;
        let wiped = (leader + 1) % 3;
        group.put(leader, "early").await;
        group.purge_all("early").await;
        group.kill(wiped).await;
        group.wipe(wiped);
        let mut last = 0;
        for _ in 0..away_ms / 100 {
            sleep(Duration::from_millis(100)).await;
            last = group.put(leader, "missed").await.index;
        }
        // Raft postpones this purge for as long as it replicates these entries to the member.
        let raft = group.replica(leader).inner.shared.raft.get().unwrap().clone();
        raft.trigger().snapshot().await.unwrap();
        raft.wait(Some(MINUTE)).metrics(|now| now.snapshot.is_some_and(|id| id.index >= last), "").await.unwrap();
        raft.trigger().purge_log(last).await.unwrap();
        group.start(wiped).await;
        for tenant in ["during", "after"] {
            group.put(leader, tenant).await;
            sleep(Duration::from_secs(2)).await;
        }
        group.until_known(wiped, "after").await;
        assert!(purged(&group, leader) >= last);
    }
}
