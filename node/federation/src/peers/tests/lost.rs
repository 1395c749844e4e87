//! Clouds that lost their state while another one had lost its own.

use super::sim::{CLOUDS, Sim};
use std::time::Duration;
use tercet_core::events::Level;
use tokio::time::{Instant, sleep};

/// Nobody is accused, and what was SEALED before stays so everywhere.
async fn is_whole(sim: &Sim, before: &[String]) {
    for (at, name) in CLOUDS.into_iter().zip(["after-aws", "after-azure", "after-gcp"]) {
        sim.submit(at, name).await;
        sim.until_level(&CLOUDS, name, Level::Sealed).await;
    }
    for name in before {
        sim.until_level(&CLOUDS, name, Level::Sealed).await;
    }
    sim.until_heads_agree().await;
    for at in CLOUDS {
        assert!(CLOUDS.iter().all(|of| !sim.flagged(at, of)), "an honest cloud is accused at {at}");
    }
}

#[tokio::test(start_paused = true)]
async fn two_clouds_that_lost_their_state_come_back_with_what_the_third_holds() {
    let mut sim = Sim::start(1).await;
    let before: Vec<String> = (0..20).map(|n| format!("before-{n}")).collect();
    for (n, name) in before.iter().enumerate() {
        sim.submit(CLOUDS[n % 3], name).await;
    }
    sim.until_heads_agree().await;
    for name in ["aws", "azure"] {
        sim.lose_state(name).await;
    }
    for name in ["aws", "azure"] {
        sim.recover(name).await;
        sim.put_tenant(name).await;
    }
    is_whole(&sim, &before).await;
    sim.stop().await;
}

/// Starts azure and gcp from old copies, with these of them cut off from aws for so long. gcp would fork its log.
async fn old_copies_fork_nothing(is_azure_older: bool, cut: &[&str], seconds: u64) {
    let mut sim = Sim::start(1).await;
    sim.until_heads_agree().await;
    let azure = sim.log("azure").await.copied();
    if is_azure_older {
        sim.submit("azure", "between").await;
        sim.until_heads_agree().await;
    }
    let gcp = sim.log("gcp").await.copied();
    sim.submit("gcp", "forgotten").await;
    sim.until_heads_agree().await;
    cut.iter().for_each(|name| sim.cut(name, "aws"));
    sim.restore([("azure", azure), ("gcp", gcp)]).await;
    sim.submit("gcp", "in-its-place").await;
    sleep(Duration::from_secs(seconds)).await;
    sim.heal();
    sleep(Duration::from_secs(20)).await;
    assert!(CLOUDS.iter().all(|at| sim.evidence(at) == 0), "an honest cloud is convicted");
    // azure may sign again, if it came to the very votes that it had forgotten.
    assert!(sim.signed("gcp").await.is_none());
    sim.stop().await;
}

#[tokio::test(start_paused = true)]
async fn two_old_copies_fork_nothing_if_one_of_them_reaches_the_third_cloud() {
    old_copies_fork_nothing(false, &["gcp"], 60).await;
}

#[tokio::test(start_paused = true)]
async fn two_old_copies_of_different_age_fork_nothing_without_the_third_cloud() {
    old_copies_fork_nothing(true, &["azure", "gcp"], 60).await;
}

#[tokio::test(start_paused = true)]
async fn two_old_copies_wait_for_a_third_cloud_that_is_late() {
    old_copies_fork_nothing(false, &["azure", "gcp"], 60).await;
}

#[tokio::test(start_paused = true)]
async fn two_clouds_restart_one_after_the_other_while_the_third_is_down() {
    for nodes in [1, 3] {
        let mut sim = Sim::start(nodes).await;
        sleep(Duration::from_secs(2)).await;
        sim.isolate("aws");
        for (name, event) in [("gcp", "first"), ("azure", "second"), ("gcp", "third")] {
            sim.restart(sim.logs_of(name)).await;
            sim.submit(name, event).await;
            let begun = Instant::now();
            sim.until_level(&["azure", "gcp"], event, Level::Final).await;
            assert!(begun.elapsed() < Duration::from_secs(5), "{:?}", begun.elapsed());
        }
        sim.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_leader_of_the_running_cloud_still_vouches_for_a_restarted_one() {
    let mut sim = Sim::start(3).await;
    sleep(Duration::from_secs(2)).await;
    sim.isolate("aws");
    let copies = sim.logs_of("gcp");
    let leader = sim.leader("azure").await;
    sim.cut("azure", "gcp");
    sim.kill(&leader).await;
    sim.restart(copies).await;
    sim.heal();
    sim.isolate("aws");
    sim.submit("gcp", "after").await;
    sim.until_level(&["azure", "gcp"], "after", Level::Final).await;
    sim.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_new_leader_takes_the_word_of_one_cloud_that_signs() {
    let mut sim = Sim::start(3).await;
    sim.isolate("aws");
    sim.kill(&sim.leader("gcp").await).await;
    sim.submit("gcp", "after").await;
    let begun = Instant::now();
    sim.until_level(&["azure", "gcp"], "after", Level::Final).await;
    assert!(begun.elapsed() < Duration::from_millis(1_500), "{:?}", begun.elapsed());
    sim.stop().await;
}

#[tokio::test(start_paused = true)]
async fn an_old_copy_waits_for_the_only_cloud_that_knows_it_is_old() {
    let mut sim = Sim::start(1).await;
    sim.until_heads_agree().await;
    let copy = sim.logs_of("gcp").into_iter().map(|(node, log)| (node, log.copied())).collect();
    sim.isolate("azure");
    sim.submit("gcp", "forgotten").await;
    sim.until_level(&["aws", "gcp"], "forgotten", Level::Final).await;
    sim.restart([copy, sim.logs_of("azure")].concat()).await;
    sim.heal();
    sim.isolate("aws");
    sim.submit("gcp", "in-its-place").await;
    sleep(Duration::from_secs(60)).await;
    assert!(sim.signed("gcp").await.is_none());
    let refusal = sim.peers("gcp").await.into_iter().find_map(|peer| peer.refusal).unwrap();
    assert!(refusal.contains("start aws") && refusal.contains("not-a-copy --cloud gcp"), "{refusal}");
    sim.heal();
    sleep(Duration::from_secs(20)).await;
    assert!(CLOUDS.iter().all(|at| sim.evidence(at) == 0), "an honest cloud is convicted");
    assert!(sim.signed("gcp").await.is_none());
    sim.stop().await;
}

#[tokio::test(start_paused = true)]
async fn two_clouds_that_restart_together_sign_once_the_third_has_answered_or_the_operator_has_spoken() {
    for is_declared in [false, true] {
        let mut sim = Sim::start(3).await;
        sim.isolate("aws");
        sim.restart([sim.logs_of("azure"), sim.logs_of("gcp")].concat()).await;
        sim.submit("gcp", "after").await;

        // At no moment does it seem to sign.
        for _ in 0..300 {
            let gcp = sim.federation("gcp").await;
            assert!(gcp.waits_after_restart().is_some() || !gcp.refusals().is_empty());
            sleep(Duration::from_millis(100)).await;
        }
        assert_eq!(sim.level("gcp", "after"), Some(Level::Pending));

        if is_declared {
            for name in ["azure", "gcp"] {
                assert!(sim.federation(name).await.declare_not_a_copy());
            }
        } else {
            sim.heal();
        }
        sim.until_level(&["azure", "gcp"], "after", Level::Final).await;
        // The followers have learned of it.
        sleep(Duration::from_secs(2)).await;
        sim.isolate("aws");
        sim.kill(&sim.leader("gcp").await).await;
        sim.submit("gcp", "next").await;
        sim.until_level(&["azure", "gcp"], "next", Level::Final).await;
        sim.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_conversion_to_pages_waits_for_room_while_the_node_serves() {
    let mut sim = Sim::start(1).await;
    let (engine, replica) = sim.restart_on_full_disk("gcp").await;
    let is_paused = || replica.local_alerts().list().iter().any(|alert| alert.name == "node.state.convert-paused");
    sim.until(is_paused, "the conversion is paused").await;
    sim.submit("gcp", "meanwhile").await;
    sim.until_level(&CLOUDS, "meanwhile", Level::Sealed).await;
    assert!(is_paused());
    engine.set_disk(tercetd_storage::Disk { free: 1 << 39, total: 1 << 40 });
    sim.until(|| !is_paused(), "the conversion continues").await;
    sim.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_restart_of_some_nodes_does_not_hold_up_their_cloud() {
    let mut sim = Sim::start(3).await;
    sim.isolate("aws");
    let leader = sim.leader("gcp").await;
    sim.restart(sim.logs_of("gcp").into_iter().filter(|(node, _)| *node != leader).collect()).await;
    sleep(Duration::from_secs(10)).await;
    sim.kill(&sim.leader("gcp").await).await;
    sim.submit("gcp", "after").await;
    sim.until_level(&["azure", "gcp"], "after", Level::Final).await;
    sim.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_renewed_cloud_asks_for_more_bodies_as_soon_as_an_answer_arrives() {
    const EVENTS: usize = 4_096;
    let mut sim = Sim::start(1).await;
    for ids in Vec::from_iter((0..EVENTS).map(|n| format!("before-{n}"))).chunks(256) {
        sim.submit_all("aws", ids, 7).await;
    }
    sim.until_heads_agree().await;
    sim.lose_state("gcp").await;
    sim.recover("gcp").await;
    // Without the tenant, it drops the bodies that come with the leaves.
    let missing = || sim.read("gcp", |view| view.state.missing_bodies(EVENTS).len());
    sim.until(|| missing() == EVENTS, "gcp knows what it lacks").await;
    sim.put_tenant("gcp").await;
    sim.until(|| missing() < EVENTS, "the first answer arrives").await;
    let begun = Instant::now();
    sim.until(|| missing() == 0, "all answers arrive").await;
    // In simulated time. With one question for each check of the missing bodies, the other seven take 1.4 s.
    assert!(begun.elapsed() < Duration::from_millis(500), "{:?}", begun.elapsed());
    sim.stop().await;
}
