//! docs/operate/replacing.md, on a cloud that has really forked its log. `in_turn.rs` runs the page's two variants.

use crate::replacement::{LIMIT, is_healthy, start, succeeds};
use serde_json::json;
use tercet_tests::liar::Deceived;
use tercet_tests::markdown;
use tercet_tests::wait::check;
use tercet_tests::{CLOUDS, Cluster, eventually};

/// The scripts in the section with this heading.
pub fn blocks<const N: usize>(heading: &str) -> [&'static str; N] {
    let page = include_str!("../../../docs/operate/replacing.md");
    let section = page.split("\n## ").find(|section| section.starts_with(heading)).expect("the page has this section");
    markdown::blocks(section, "sh").try_into().expect("every script of the section is run")
}

#[test]
fn the_page_leads_from_a_conviction_to_a_healthy_cluster() {
    let mut lie = Deceived::start();
    lie.cluster.submit("gcp", "order-1", &json!("A")).ok();
    lie.submit_to_twin("order-1", &json!("B"));
    let [paid, _] = ["aws", "azure"].map(|cloud| lie.cluster.wait_level(cloud, "order-1", "FINAL", LIMIT));
    lie.heal();
    let cluster = &mut lie.cluster;
    for cloud in ["aws", "azure"] {
        eventually("the lie is an alert, and its event is in CONFLICT", LIMIT, || {
            let alerts = cluster.cli().json(&["--cloud", cloud, "alert", "list"]).to_string();
            let event = cluster.event(cloud, "order-1")?;
            check(alerts.contains("gcp.convicted") && event["marks"]["conflict"] == true, || format!("{alerts}{event}"))
        });
    }

    let proof = succeeds(cluster, blocks::<1>("1.")[0]);
    assert!(proof.contains("BYZANTINE"), "{proof}");
    // The twin is not found, and goes on.
    cluster.kill("gcp-1");
    let replaced = succeeds(cluster, blocks::<1>("2.")[0]);
    assert!(replaced.contains("tercetd up --data-dir .tercet --cloud gcp"), "{replaced}");
    let _successor = start(cluster, &format!("exec {}", blocks::<1>("3.")[0]));
    cluster.reconnect();
    eventually("gcp votes again", LIMIT, || {
        let status = cluster.cli().run(&["status"]).text();
        check(status.contains("All clouds are up"), || status)
    });

    let left = succeeds(cluster, blocks::<1>("4.")[0]);
    assert!(left.contains("order-1"), "the doctor does not list the conflict: {left}");
    follow_the_doctor(cluster, paid["contentHash"].as_str().unwrap());
    is_healthy(cluster);
    let end = succeeds(cluster, blocks::<1>("5.")[0]);
    assert!(end.contains("SEALED") && end.contains("verdict      healthy"), "{end}");

    for cloud in CLOUDS {
        cluster.wait_level(cloud, "replaced", "SEALED", LIMIT);
        let event = cluster.wait_level(cloud, "order-1", "FINAL", LIMIT);
        assert_eq!(event["marks"]["conflict"], true, "at {cloud}: {event}");
    }
    let proof = succeeds(cluster, "tercet verify gcp.evidence --expect evidence");
    assert!(proof.contains("predecessor"), "the proof must verify, and not accuse the successor: {proof}");
}

/// Runs the doctor's commands until it has nothing left to say about the predecessor. `content` is the one that counts.
fn follow_the_doctor(cluster: &mut Cluster, content: &str) {
    succeeds(cluster, &format!("tercet event decide order-1 --content {content} --why 'this one was paid'"));
    eventually("the doctor's list is empty", LIMIT, || {
        let report = cluster.cli().run(&["doctor", "-o", "json"]).json();
        let findings = report["findings"].as_array().unwrap().iter();
        let listed = Vec::from_iter(findings.filter(|it| it["check"] == "replacement" || it["check"] == "events"));
        assert!(listed.len() >= 2, "{report}");
        let Some(first) = listed.into_iter().find(|it| it["status"] != "ok") else { return Ok(()) };
        if let Some(command) = first["fix"]["command"].as_str().filter(|_| first["check"] == "replacement") {
            succeeds(cluster, command);
        }
        Err(first.to_string())
    });
    cluster.reconnect();
}
