//! Which renewals the other clouds follow.

use super::sim::{CLOUDS, Sim, cloud};
use crate::peers::recovery::epochs::introduce_shown;
use std::time::Duration;
use tercet_core::command::Command;
use tercet_core::events::Level;
use tercet_core::mirrors;
use tokio::time::sleep;

fn epoch_of_gcp(sim: &Sim, at: &str) -> Option<u32> {
    sim.read(at, |view| view.state.opening(&cloud("gcp")).map(|opening| opening.number))
}

async fn alert(sim: &Sim, at: &str, name: &str) -> Option<String> {
    let alerts = sim.federation(at).await.shared.replica.local_alerts().list();
    alerts.into_iter().find(|alert| alert.name == name).map(|alert| alert.message)
}

async fn assert_seals(sim: &Sim, renewed: &[&str]) {
    for name in renewed {
        sim.until(|| sim.read(name, |view| view.state.may_vote()), "the renewed cloud votes").await;
        sim.put_tenant(name).await;
    }
    sim.submit("aws", "after").await;
    sim.until_level(&CLOUDS, "after", Level::Sealed).await;
}

#[tokio::test(start_paused = true)]
async fn the_other_clouds_ignore_a_renewal_and_name_the_command_until_one_of_them_has_its_approval() {
    let mut sim = Sim::start(1).await;
    let approval = sim.renew_with_own_key("gcp").await;
    sleep(Duration::from_secs(30)).await;
    for at in ["aws", "azure"] {
        assert_eq!(epoch_of_gcp(&sim, at), Some(0));
        let says = alert(&sim, at, "gcp.renewal-unapproved").await.unwrap();
        assert!(says.contains("`tercetd renew --cloud gcp --approve`"), "{says}");
    }

    sim.federation("azure").await.members().adopt_renewal(approval).unwrap();
    assert_seals(&sim, &["gcp"]).await;
    sleep(Duration::from_secs(5)).await;
    for at in ["aws", "azure"] {
        assert_eq!(alert(&sim, at, "gcp.renewal-unapproved").await, None);
    }
    sim.stop().await;
}

#[tokio::test(start_paused = true)]
async fn two_clouds_that_lose_their_state_learn_the_thirds_unapproved_epoch_again() {
    let mut sim = Sim::start(1).await;
    let approval = sim.renew_with_own_key("gcp").await;
    sim.federation("aws").await.members().adopt_renewal(approval).unwrap();
    sim.until(|| sim.read("gcp", |view| view.state.may_vote()), "gcp votes").await;
    sim.put_tenant("gcp").await;
    sim.until_heads_agree().await;

    sim.isolate("aws");
    sim.isolate("azure");
    sim.recover("aws").await;
    sim.recover("azure").await;
    sim.heal();
    assert_seals(&sim, &["aws", "azure"]).await;
    sim.stop().await;
}

#[tokio::test(start_paused = true)]
async fn clouds_that_accepted_rival_certificates_advise_a_replacement() {
    let mut sim = Sim::start(1).await;
    let gcp = sim.leader("gcp").await;
    sim.kill(&gcp).await;
    sim.cut("aws", "azure");
    for (at, keys) in [("aws", 1), ("azure", 2)] {
        let introduce = Command::Mirrors(mirrors::Command::Introduce(sim.rival_epoch("gcp", keys)));
        sim.federation(at).await.shared.replica.propose(None, introduce).await.unwrap().reply.unwrap();
    }

    sim.heal();
    sleep(Duration::from_secs(30)).await;
    for at in ["aws", "azure"] {
        let says = alert(&sim, at, "gcp.rival-epochs").await.unwrap();
        assert!(says.contains("`tercetd renew --cloud gcp --replace`"), "{says}");
    }
    sim.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_fork_is_proven_although_its_cloud_has_renewed_since() {
    let mut sim = Sim::start(1).await;
    sim.until_heads_agree().await;
    sim.isolate("gcp");
    sim.cut("aws", "azure");
    sim.forge("gcp", "aws", &["one"]).await;
    sim.forge("gcp", "azure", &["another", "and-more"]).await;

    let approval = sim.renew_with_own_key("gcp").await;
    sim.isolate("gcp");
    for at in ["aws", "azure"] {
        let (shared, shown) = (&sim.federation(at).await.shared, vec![sim.rival_epoch("gcp", 1)]);
        introduce_shown(shared, &cloud("gcp"), shown, Some(&approval)).await;
        assert_eq!(epoch_of_gcp(&sim, at), Some(1));
    }

    sim.heal();
    sim.isolate("gcp");
    sim.until(|| sim.evidence("aws") > 0 && sim.evidence("azure") > 0, "the fork is proven").await;
    sim.stop().await;
}
