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
    old_copies_fork_nothing(false, &["azure", "gcp"], 2).await;
}

#[tokio::test(start_paused = true)]
async fn two_clouds_that_start_together_go_on_without_the_third() {
    let mut sim = Sim::start(1).await;
    sim.isolate("aws");
    sim.restore([("azure", sim.log("azure").await), ("gcp", sim.log("gcp").await)]).await;
    sim.submit("gcp", "after").await;
    let begun = Instant::now();
    sim.until_level(&["azure", "gcp"], "after", Level::Final).await;
    assert!(begun.elapsed() < Duration::from_secs(5), "{:?}", begun.elapsed());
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
