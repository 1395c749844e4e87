//! A cloud that answers but makes no progress is down, and so is one whose disk stays slow.

use super::fixture::{CLOUDS, Clouds};
use super::queues::{MESSAGES, QUEUE, declared};
use serde_json::{Value, json};
use std::time::Duration;
use tercet_core::wire::sha256;
use tokio::time::{Instant, sleep, sleep_until, timeout};

const EVENTS: &str = "/v1/tenants/post/events";

impl Clouds {
    async fn says(&self, node: &str, alert: &str) -> String {
        let listed = self.get(node, "/v1/alerts").await.expect(200).json();
        let found = listed["alerts"].as_array().unwrap().iter().find(|it| it["name"] == alert);
        found.unwrap_or_else(|| panic!("{node} has no alert {alert}: {listed}"))["says"].to_string()
    }

    async fn home(&self) -> Value {
        self.get("aws-1", QUEUE).await.json()["home"].clone()
    }

    /// Lets these nodes complete their syncs only every two seconds, and leaves their disks held. With a prefix for their ids, events are
    /// submitted there meanwhile.
    async fn sync_slowly(&self, nodes: &[&str], syncs: u32, prefix: Option<&str>) {
        nodes.iter().for_each(|node| self.nodes[*node].disk.hold());
        for sync in 0..syncs {
            let end = Instant::now() + Duration::from_secs(2);
            if let Some(prefix) = prefix {
                for node in nodes {
                    let event = json!({ "id": format!("{prefix}-{node}-{sync}"), "payload": 1 });
                    let _ = timeout(Duration::from_millis(100), self.post(node, EVENTS, &event)).await;
                }
            }
            sleep_until(end).await;
            for node in nodes {
                self.nodes[*node].disk.end_syncs(Ok(()));
                self.nodes[*node].disk.hold();
            }
        }
    }

    async fn until_all_are_well(&self) {
        for node in CLOUDS.map(|cloud| format!("{cloud}-1")) {
            self.until(&node, "GET", "/v1/alerts", |answer| answer.json()["alerts"] == json!([])).await;
            self.until(&node, "GET", "/health?strict", |answer| answer.status.is_success()).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_queue_leaves_a_home_whose_disk_hangs_and_every_report_names_the_disk() {
    let clouds = declared("at-least-once").await;
    clouds.nodes["gcp-1"].disk.hold();
    let begun = Instant::now();
    while !clouds.post("aws-1", MESSAGES, &json!({ "id": "a" })).await.status.is_success() {
        assert!(begun.elapsed() < Duration::from_secs(60), "the queue did not move");
        sleep(Duration::from_millis(50)).await;
    }
    assert!(begun.elapsed() <= Duration::from_secs(5), "`down_after` plus 2 s: {:?}", begun.elapsed());

    sleep(Duration::from_secs(30)).await;
    assert_eq!(clouds.home().await, "aws");
    assert!(clouds.alerts("azure-1").await.contains(&"gcp.down".into()));
    assert!(clouds.says("aws-1", "gcp.stalled").await.contains("disk"));
    assert!(clouds.says("gcp-1", "node.disk.stalled").await.contains("disk"));
    assert!(clouds.get("gcp-1", "/readyz").await.expect(503).text().contains("disk"));
    assert!(clouds.get("gcp-1", "/health?strict").await.expect(503).text().contains("disk"));
    assert_eq!(clouds.get("gcp-1", "/v1/status").await.json()["reason"], "stalled");
    assert_eq!(clouds.get("aws-1", "/health?strict&verbose").await.expect(200).json()["verdict"], "degraded");

    clouds.nodes["gcp-1"].disk.end_syncs(Ok(()));
    clouds.until_all_are_well().await;
}

#[tokio::test(start_paused = true)]
async fn a_cloud_behind_a_link_that_drops_large_packets_is_down() {
    let clouds = declared("at-least-once").await;
    clouds.network.limit_frames(Some(("gcp-1".parse().unwrap(), 4_096)));
    let large = String::from_iter((0..=u8::MAX).map(|n| sha256(&[n]).to_string()));
    for node in ["gcp-1", "aws-1"] {
        let answer = clouds.post(node, EVENTS, &json!({ "id": node, "payload": large })).await;
        assert!(answer.status.is_success(), "{answer:?}");
    }
    sleep(Duration::from_secs(15)).await;
    for _ in 0..10 {
        assert_eq!(clouds.home().await, "aws");
        assert!(clouds.says("aws-1", "gcp.stalled").await.contains("large packets"));
        clouds.get("gcp-1", "/health?strict").await.expect(503);
        clouds.get("azure-1", "/health?strict").await.expect(200);
        sleep(Duration::from_secs(3)).await;
    }
    clouds.network.limit_frames(None);
    clouds.until_all_are_well().await;
}

#[tokio::test(start_paused = true)]
async fn a_cloud_whose_syncs_take_two_seconds_is_down_until_they_are_fast() {
    let clouds = declared("at-least-once").await;
    clouds.sync_slowly(&["gcp-1"], 7, Some("e")).await;
    // Nothing is submitted any more.
    for round in 0..30 {
        assert_eq!(clouds.home().await, "aws", "round {round}");
        assert!(clouds.alerts("azure-1").await.contains(&"gcp.down".into()), "round {round}");
        assert!(clouds.says("aws-1", "gcp.stalled").await.contains("too slow"), "round {round}");
        clouds.sync_slowly(&["gcp-1"], 1, None).await;
    }
    clouds.get("gcp-1", "/readyz").await.expect(200);
    clouds.nodes["gcp-1"].disk.end_syncs(Ok(()));
    clouds.until_all_are_well().await;
}

#[tokio::test(start_paused = true)]
async fn a_few_slow_syncs_leave_a_cloud_up() {
    let clouds = declared("at-least-once").await;
    for round in 0..5 {
        clouds.sync_slowly(&["gcp-1"], 3, Some(&format!("e{round}"))).await;
        clouds.nodes["gcp-1"].disk.end_syncs(Ok(()));
        sleep(Duration::from_secs(3)).await;
        assert_eq!((clouds.home().await, clouds.alerts("aws-1").await), (json!("gcp"), Vec::new()));
    }
}

#[tokio::test(start_paused = true)]
async fn clouds_that_share_a_slow_disk_blame_nobody() {
    let clouds = declared("at-least-once").await;
    clouds.sync_slowly(&["aws-1", "azure-1", "gcp-1"], 8, Some("e")).await;
    clouds.nodes.values().for_each(|node| node.disk.end_syncs(Ok(())));
    sleep(Duration::from_secs(15)).await;
    assert_eq!((clouds.home().await, clouds.alerts("aws-1").await), (json!("gcp"), Vec::new()));
}

#[tokio::test(start_paused = true)]
async fn clouds_whose_disks_hang_together_blame_nobody() {
    let clouds = declared("at-least-once").await;
    clouds.nodes.values().for_each(|node| node.disk.hold());
    for node in clouds.nodes.keys() {
        let event = json!({ "id": node, "payload": 1 });
        assert!(timeout(Duration::from_millis(100), clouds.post(node, EVENTS, &event)).await.is_err());
    }
    sleep(Duration::from_secs(20)).await;
    assert_eq!(clouds.alerts("aws-1").await, ["node.disk.stalled"]);
    clouds.nodes.values().for_each(|node| node.disk.end_syncs(Ok(())));
    sleep(Duration::from_secs(5)).await;
    assert_eq!((clouds.home().await, clouds.alerts("aws-1").await), (json!("gcp"), Vec::new()));
}

#[tokio::test(start_paused = true)]
async fn a_leader_whose_disk_hangs_gives_way_and_its_cloud_goes_on() {
    let clouds = Clouds::three(3).await;
    let sick = clouds.leader("gcp").await;
    let seal = async |id: &str| {
        let event = clouds.signed(json!({ "id": id, "payload": 1 }));
        clouds.post("aws-1", "/v1/tenants/default/events?wait=sealed", &event).await.json()["level"].clone()
    };
    assert_eq!(seal("before").await, "SEALED");
    clouds.nodes[&sick].disk.hold();
    seal("during").await;
    sleep(Duration::from_secs(10)).await;
    let leads = |node: &str| clouds.nodes[node].api.replica.leadership().borrow().is_leader;
    assert!(!leads(&sick) && ["gcp-1", "gcp-2", "gcp-3"].into_iter().any(leads));
    assert_eq!(seal("after").await, "SEALED");
    assert!(clouds.get(&sick, "/readyz").await.expect(503).text().contains("disk"));
    clouds.get("aws-1", "/health?strict").await.expect(200);

    clouds.nodes[&sick].disk.end_syncs(Ok(()));
    clouds.until(&sick, "GET", "/readyz", |answer| answer.status.is_success()).await;
}
