//! Leadership transfer on graceful shutdown.

use super::Group;
use super::group::memory;
use std::time::Duration;
use tokio::time::Instant;

#[tokio::test(start_paused = true)]
async fn a_leader_that_stops_leaves_its_cloud_no_time_without_one() {
    let group = Group::started(3, memory(3)).await;
    for round in 0..4 {
        let leader = group.leader().await;
        group.put(leader, &format!("before-{round}")).await;
        let begun = Instant::now();
        group.replica(leader).hand_over().await;
        let next = group.leader().await;
        assert_ne!(next, leader);
        group.put(leader, &format!("after-{round}")).await;
        // Simulated time: an election would take more than a second.
        assert!(begun.elapsed() < Duration::from_millis(500), "{:?}", begun.elapsed());
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_whom_nobody_can_follow_stops_all_the_same() {
    let mut group = Group::started(3, memory(3)).await;
    let leader = group.leader().await;
    for other in (0..3).filter(|node| *node != leader) {
        group.kill(other).await;
    }
    group.replica(leader).hand_over().await;
    let alone = Group::started(1, memory(1)).await;
    alone.replica(0).hand_over().await;
    assert!(alone.replica(0).leadership().borrow().is_leader);
}

#[tokio::test(start_paused = true)]
async fn a_handover_to_a_node_that_has_just_died_ends_although_reads_go_on() {
    let mut group = Group::started(3, memory(3)).await;
    let leader = group.leader().await;
    let dead = (leader + 1) % 3;
    group.kill(dead).await;

    let begun = Instant::now();
    let replica = group.replica(leader);
    let reading = async {
        loop {
            let _ = replica.linearize().await;
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    let writing = async {
        replica.transfer_to(dead as u64 + 1).await;
        while group.try_put(leader, "after").await.is_err() {
            assert!(begun.elapsed() < Duration::from_secs(10), "the cloud takes no writes");
        }
    };
    tokio::select! {
        () = reading => {}
        () = writing => {}
    }

    // The interrupted handover does not keep that node from leading later.
    group.start(dead).await;
    group.until_known(dead, "after").await;
    for (next, tenant) in [(dead, "next"), (leader, "later")] {
        // A node that hands over to itself only starts an election.
        let current = group.leader().await;
        if current != next {
            group.replica(current).transfer_to(next as u64 + 1).await;
        }
        assert_eq!(group.leader().await, next);
        group.put(next, tenant).await;
    }
}
