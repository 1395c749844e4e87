//! The region, which `apply` puts into each event's envelope.

use super::Group;
use super::group::{memory, until};
use tercet_core::command::Command;
use tercet_core::replicas;

/// Submits an event, and returns the region that each node has stored it with.
async fn regions_of_new(group: &Group, id: &str) -> Vec<String> {
    group.submit(id).await;
    regions_of(group, id).await
}

async fn regions_of(group: &Group, id: &str) -> Vec<String> {
    until("every node has the event", || (0..3).all(|node| group.region_of(node, id).is_some())).await;
    (0..3).filter_map(|node| group.region_of(node, id)).collect()
}

#[tokio::test(start_paused = true)]
async fn a_new_cloud_whose_nodes_disagree_takes_the_region_of_the_first() {
    let mut group = Group::new(3, memory(3));
    group.regions = ["north", "south", "west"].map(String::from).into();
    group.start_all().await;
    group.open_for_events().await;
    assert_eq!(regions_of_new(&group, "first").await, ["north"; 3]);

    // Its file has not changed, so the node is not refused.
    group.kill(2).await;
    group.start(2).await;
    assert_eq!(regions_of_new(&group, "second").await, ["north"; 3]);
}

#[tokio::test(start_paused = true)]
async fn a_region_counts_only_if_most_nodes_run_with_it() {
    let mut group = Group::new(3, memory(3));
    group.regions = ["north", "north", "nroth"].map(String::from).into();
    group.start_all().await;
    group.open_for_events().await;
    assert!(group.replica(0).majority_has_region().await);
    assert!(!group.replica(2).majority_has_region().await);

    group.kill(1).await;
    assert!(!group.replica(0).majority_has_region().await);
}

#[tokio::test(start_paused = true)]
async fn an_edited_region_changes_no_event_and_an_emptied_node_takes_that_of_the_members() {
    let mut group = Group::started(3, memory(3)).await;
    group.open_for_events().await;
    group.submit("before").await;
    group.kill(0).await;
    group.regions[0] = "europe-2".into();
    group.start(0).await;
    assert_eq!(regions_of_new(&group, "after").await, ["europe"; 3]);

    group.kill(0).await;
    group.wipe(0);
    group.start(0).await;
    assert_eq!(regions_of(&group, "before").await, ["europe"; 3]);
}

#[tokio::test(start_paused = true)]
async fn a_raft_entry_changes_the_region_and_a_replay_keeps_the_earlier_one() {
    let mut group = Group::started(3, memory(3)).await;
    group.open_for_events().await;
    group.submit("before").await;
    group.commit(Command::Replicas(replicas::Command::SetRegion("asia".into()))).await;
    assert_eq!(regions_of_new(&group, "after").await, ["asia"; 3]);

    // The first node loads its state, and the second replays the whole log.
    for node in 0..2 {
        group.stop(node).await;
        group.regions[node] = "asia".into();
        if node == 1 {
            group.wipe(node);
        }
        group.start(node).await;
        until("it takes part", || group.takes_part(node)).await;
    }
    assert_eq!(regions_of(&group, "before").await, ["europe"; 3]);
    assert_eq!(regions_of(&group, "after").await, ["asia"; 3]);
    assert_eq!(regions_of_new(&group, "later").await, ["asia"; 3]);
}
