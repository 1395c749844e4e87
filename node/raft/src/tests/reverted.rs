//! Members whose disk was restored from an older copy.

use super::Group;
use super::group::{Place, memory, until};
use crate::reverted::check_refusal;
use crate::starting;
use crate::types::{TypeConfig, log_id, vote};
use openraft::raft::AppendEntriesRequest;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tercetd_storage::wal::MemoryLog;
use tercetd_storage::{Engine, MemoryEngine, refs};
use tokio::time::{Instant, sleep};

type Disk = (MemoryLog, Arc<MemoryEngine>);

fn disk_of(group: &mut Group, node: usize) -> &mut Disk {
    match &mut group.place {
        Place::Memory(disks) => &mut disks[node],
        Place::Disk(..) => unreachable!("these groups live in memory"),
    }
}

fn copy((log, engine): &Disk) -> Disk {
    let copied = MemoryEngine::new();
    copied.write(&refs(&engine.scan(&[], &[0xff; 9], usize::MAX).unwrap())).unwrap();
    (log.copied(), Arc::new(copied))
}

/// Two of three members have an entry that was acknowledged, and one of the two gets a disk from before it. Returns the leader,
/// the one with the older disk, which does not run yet, and the one that never had the entry, which does not either.
async fn put_back() -> (Group, [usize; 3]) {
    let mut group = Group::started(3, memory(3)).await;
    group.put(0, "early").await;
    let leader = group.leader().await;
    let (older, behind) = ((leader + 1) % 3, (leader + 2) % 3);
    group.until_known(older, "early").await;
    group.kill(older).await;
    let before = copy(disk_of(&mut group, older));
    group.start(older).await;
    group.until_known(older, "early").await;
    group.kill(behind).await;
    group.put(leader, "acknowledged").await;
    group.until_known(older, "acknowledged").await;
    group.kill(older).await;
    *disk_of(&mut group, older) = before;
    (group, [leader, older, behind])
}

#[tokio::test(start_paused = true)]
async fn a_member_with_an_older_disk_votes_only_when_it_has_caught_up() {
    let (mut group, [leader, older, behind]) = put_back().await;
    group.start(older).await;
    assert!(!group.takes_part(older), "it could elect somebody without the entry");
    group.start(behind).await;
    until("it has caught up", || group.takes_part(older)).await;
    assert!(group.knows(older, "acknowledged"));
    group.kill(leader).await;
    group.put(group.leader().await, "goes-on").await;
}

#[tokio::test(start_paused = true)]
async fn a_member_that_nobody_warned_at_its_start_is_told_by_its_leader() {
    let (mut group, [leader, older, behind]) = put_back().await;
    let [a, b] = [leader, older].map(|node| group.members[node].clone());
    group.network.cut(&a, &b);
    group.start(older).await;
    group.network.heal(&a, &b);
    let replica = group.replica(older).clone();
    let why = tokio::time::timeout(Duration::from_secs(60), replica.failed()).await.unwrap();
    assert!(why.contains("older copy") && why.contains("Start it again"), "{why}");
    drop(replica);
    group.kill(older).await;
    group.start(behind).await;
    group.start(older).await;
    until("it has caught up", || group.takes_part(older)).await;
    assert!(group.knows(older, "acknowledged"));
    assert!(group.replica(leader).leadership().borrow().is_leader, "its leader goes on");
}

#[tokio::test(start_paused = true)]
async fn a_member_can_be_put_back_from_the_same_copy_again_and_again() {
    let (mut group, [leader, older, behind]) = put_back().await;
    let before = copy(disk_of(&mut group, older));
    group.start(behind).await;
    for round in ["first", "second", "third"] {
        group.start(older).await;
        group.put(leader, round).await;
        group.until_known(older, round).await;
        until("it has caught up", || group.takes_part(older)).await;
        group.kill(older).await;
        *disk_of(&mut group, older) = copy(&before);
    }
}

/// Starts the former leader so that it answers the others, but cannot win an election.
async fn start_without_campaigning(group: &mut Group, node: usize) {
    group.start(node).await;
    group.replica(node).inner.shared.may_vote.store(false, Ordering::SeqCst);
    starting::update_campaigning(&group.replica(node).inner.shared);
}

fn has_leader(group: &Group) -> bool {
    group.running().into_iter().any(|node| group.replica(node).leadership().borrow().is_leader)
}

#[tokio::test(start_paused = true)]
async fn starting_members_elect_nobody_who_lacks_a_reported_commit() {
    let (mut group, [intact, older, behind]) = put_back().await;
    group.kill(intact).await;
    start_without_campaigning(&mut group, intact).await;
    group.start(older).await;
    group.start(behind).await;
    sleep(Duration::from_secs(30)).await;
    group.kill(intact).await;
    sleep(Duration::from_secs(30)).await;
    assert!(!has_leader(&group));
    assert_eq!(group.replica(older).local_alerts().list()[0].name, "node.raft-log.behind");

    group.start(intact).await;
    group.until_known(older, "acknowledged").await;
    group.until_known(behind, "acknowledged").await;
}

#[tokio::test(start_paused = true)]
async fn an_uncommitted_entry_of_an_answering_member_delays_an_election_for_ten_seconds() {
    let mut group = Group::started(3, memory(3)).await;
    let longest = group.leader().await;
    group.put(longest, "committed").await;
    let others = [1, 2].map(|after| (longest + after) % 3);
    for node in others {
        group.until_known(node, "committed").await;
        group.kill(node).await;
    }
    assert!(group.try_put(longest, "uncommitted").await.is_err());
    group.kill(longest).await;

    start_without_campaigning(&mut group, longest).await;
    let begun = Instant::now();
    for node in others {
        group.start(node).await;
    }
    until("a leader", || has_leader(&group)).await;
    assert!((10..13).contains(&begun.elapsed().as_secs()), "{:?}", begun.elapsed());
}

#[tokio::test(start_paused = true)]
async fn two_intact_members_elect_a_leader_at_once_although_one_is_behind_and_the_third_is_dead() {
    let (mut group, [intact, _, behind]) = put_back().await;
    group.kill(intact).await;
    let begun = Instant::now();
    group.start(behind).await;
    group.start(intact).await;
    group.until_known(behind, "acknowledged").await;
    assert!(begun.elapsed() < Duration::from_secs(3), "{:?}", begun.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_member_whose_committed_entries_are_contradicted_stops_for_good() {
    // The other history ends where the lost one does, or goes beyond it.
    for later in [0, 1, 5] {
        let (mut group, [intact, older, behind]) = put_back().await;
        group.kill(intact).await;
        group.start(older).await;
        group.start(behind).await;
        for number in 0..later {
            group.put(group.leader().await, &format!("other-{number}")).await;
        }
        group.leader().await;

        group.start(intact).await;
        let why = tokio::time::timeout(Duration::from_secs(60), group.replica(intact).failed()).await.unwrap();
        assert!(why.contains("stops for good") && !group.knows(intact, "other-0"), "{why}");
        group.kill(intact).await;
        assert_eq!(group.try_start(intact).await.unwrap_err().to_string(), why);

        group.wipe(intact);
        group.start(intact).await;
        group.until_known(intact, "early").await;
    }
}

/// A follower loses its disk. Returns the leader, that follower, which does not run, and a request that it would refuse.
async fn lose_disk() -> (Group, [usize; 2], AppendEntriesRequest<TypeConfig>) {
    let mut group = Group::started(3, memory(3)).await;
    let leader = group.leader().await;
    let wiped = (leader + 1) % 3;
    group.put(leader, "acknowledged").await;
    group.until_known(wiped, "acknowledged").await;
    let state = group.replica(leader).inner.shared.store.log.state();
    let (vote, prev_log_id) = (vote(state.vote.unwrap()), state.last.map(log_id));
    let refused = AppendEntriesRequest { vote, prev_log_id, entries: Vec::new(), leader_commit: None };
    group.kill(wiped).await;
    group.wipe(wiped);
    (group, [leader, wiped], refused)
}

#[tokio::test(start_paused = true)]
async fn a_member_that_has_caught_up_is_not_stopped_by_a_late_report_of_its_loss() {
    let (mut group, [leader, wiped], refused) = lose_disk().await;
    group.start(wiped).await;
    until("it has caught up", || group.takes_part(wiped)).await;
    group.put(leader, "later").await;
    group.until_known(wiped, "later").await;

    let shared = &group.replica(leader).inner.shared;
    let handled = check_refusal(shared, wiped as u64 + 1, &group.members[wiped], &refused).await;
    assert!(handled.unwrap_err().to_string().contains("has caught up"), "Raft must not see the refusal");
    assert!(group.takes_part(wiped));
    group.kill((leader + 2) % 3).await;
    group.put(leader, "needs-its-acknowledgement").await;
}
