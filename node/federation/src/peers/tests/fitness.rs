//! One faulty node in a cloud of three.

use super::sim::{CLOUDS, Sim};
use std::time::Duration;
use tercet_core::events::Level;
use tercet_core::ids::NodeId;
use tokio::time::{Instant, sleep};

const LONG: Duration = Duration::from_secs(120);

fn outside_aws(sim: &Sim) -> Vec<NodeId> {
    [sim.nodes_of("azure"), sim.nodes_of("gcp")].concat()
}

async fn followers(sim: &Sim) -> Vec<NodeId> {
    let leader = sim.leader("aws").await;
    sim.nodes_of("aws").into_iter().filter(|node| *node != leader).collect()
}

async fn time_to_seal(sim: &Sim, id: &str) -> Duration {
    let begun = Instant::now();
    sim.submit("aws", id).await;
    sim.until_level(&CLOUDS, id, Level::Sealed).await;
    begun.elapsed()
}

async fn assert_no_leader_changes(sim: &Sim) {
    let before = sim.terms();
    sleep(LONG).await;
    assert_eq!(sim.terms(), before);
}

#[tokio::test(start_paused = true)]
async fn a_leader_without_a_route_hands_over_to_the_follower_that_has_one() {
    let sim = Sim::start(3).await;
    let followers = followers(&sim).await;
    sim.network.partition(&[sim.leader("aws").await, followers[0].clone()], &outside_aws(&sim));
    let took = time_to_seal(&sim, "order").await;
    assert!((10..20).contains(&took.as_secs()), "{took:?}");
    assert_eq!(sim.leader("aws").await, followers[1]);
    assert_no_leader_changes(&sim).await;
    sim.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_leader_with_a_closed_port_hands_over_and_a_full_disk_does_not_bring_it_back() {
    let sim = Sim::start(3).await;
    let closed = sim.leader("aws").await;
    followers(&sim).await.iter().for_each(|follower| sim.fill_disk(follower));
    sim.close_port(&closed, &outside_aws(&sim));
    let took = time_to_seal(&sim, "order").await;
    assert!((10..20).contains(&took.as_secs()), "{took:?}");
    assert_ne!(sim.leader("aws").await, closed);
    assert_no_leader_changes(&sim).await;
    sim.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_leader_does_not_hand_over_to_a_follower_that_cannot_win_an_election() {
    let mut sim = Sim::start(3).await;
    let (closed, followers) = (sim.leader("aws").await, followers(&sim).await);
    sim.kill(&followers[0]).await;
    sim.close_port(&closed, &[outside_aws(&sim), followers[1..].to_vec()].concat());
    sleep(Duration::from_secs(5)).await;
    assert_no_leader_changes(&sim).await;
    sim.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_leader_whose_disk_is_nearly_full_hands_over_to_a_follower_with_room_and_a_route() {
    let sim = Sim::start(3).await;
    let followers = followers(&sim).await;
    sim.network.partition(&followers[1..], &outside_aws(&sim));
    sim.fill_disk(&sim.leader("aws").await);
    sleep(Duration::from_secs(20)).await;
    assert_eq!(sim.leader("aws").await, followers[0]);

    sim.fill_disk(&followers[0]);
    assert_no_leader_changes(&sim).await;
    sim.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_cloud_that_is_cut_off_as_a_whole_keeps_its_leader_and_so_do_the_others() {
    for is_only_inbound in [false, true] {
        let sim = Sim::start(3).await;
        match is_only_inbound {
            true => sim.nodes_of("aws").iter().for_each(|node| sim.close_port(node, &outside_aws(&sim))),
            false => sim.isolate("aws"),
        }
        assert_no_leader_changes(&sim).await;
        sim.heal();
        assert_no_leader_changes(&sim).await;
        sim.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_cloud_that_shuts_out_each_leader_in_turn_moves_leadership_ever_more_rarely() {
    let sim = Sim::start(3).await;
    let begun = Instant::now();
    let mut handovers = 0;
    while begun.elapsed() < 5 * LONG {
        let leader = sim.leader("aws").await;
        sim.heal();
        sim.close_port(&leader, &sim.nodes_of("gcp"));
        while sim.leader("aws").await == leader && begun.elapsed() < 5 * LONG {
            sleep(Duration::from_secs(1)).await;
        }
        handovers += 1;
    }
    // At the usual patience there would be about fifty.
    assert!((2..18).contains(&handovers), "{handovers}");
    sim.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_hung_follower_delays_no_signature() {
    let sim = Sim::start(3).await;
    let leader = sim.leader("aws").await;
    time_to_seal(&sim, "first").await;
    let usual = time_to_seal(&sim, "usual").await;
    for follower in followers(&sim).await {
        sim.stall_between(&follower, &leader);
        let took = time_to_seal(&sim, follower.as_str()).await;
        assert!(took < usual * 3 / 2, "{took:?} instead of {usual:?}");
        sim.heal();
        sleep(Duration::from_secs(1)).await;
    }
    sim.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_node_names_the_peer_addresses_that_it_cannot_reach() {
    let sim = Sim::start(3).await;
    let followers = followers(&sim).await;
    followers.iter().for_each(|follower| sim.close_port(follower, &outside_aws(&sim)));
    assert_eq!(sim.federation("gcp").await.unreached_peers().await, followers);
    assert_eq!(sim.federation("aws").await.unreached_peers().await, []);
    sim.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_cloud_logs_its_region_and_starts_its_hash() {
    let sim = Sim::start(3).await;
    time_to_seal(&sim, "order").await;
    sleep(Duration::from_secs(1)).await;
    let logged = sim.read("aws", |view| view.state.replicas().clone());
    assert!(logged.region().is_some() && logged.hash().is_some());
    sim.stop().await;
}
