//! When the clouds make snapshots of the audit log.

use super::fixture::{CLOUDS, Clouds};
use serde_json::{Value, json};
use std::time::Duration;
use tercet_core::audit::snapshot::Snapshot;
use tercet_core::time::DAY_MS;
use tokio::time::sleep;

const LIST: &str = "/v1/audit/snapshots";
const HOUR_MS: u64 = DAY_MS / 24;

/// The chain on a node, after everything that is due has happened.
async fn chain(clouds: &Clouds, node: &str) -> Vec<Snapshot> {
    sleep(Duration::from_secs(30)).await;
    let list = clouds.get(node, LIST).await.expect(200).json();
    let read = |view: &Value| serde_json::from_value(view["snapshot"].clone()).unwrap();
    let chain: Vec<Snapshot> = list["snapshots"].as_array().unwrap().iter().map(read).collect();
    assert!(chain.is_sorted_by(|before, next| next.succeeds(before)), "{chain:?}");
    chain
}

fn set_clocks(clouds: &Clouds, ahead_ms: u64) {
    clouds.nodes.values().for_each(|node| node.wall.set_off(ahead_ms as i64));
}

#[tokio::test(start_paused = true)]
async fn there_is_one_snapshot_a_day_and_one_for_a_request_also_while_a_cloud_is_away() {
    let clouds = Clouds::administered().await;
    assert_eq!(chain(&clouds, "aws-1").await, []);
    assert_eq!(clouds.get("aws-1", LIST).await.json()["latest"], 0);
    clouds.declare("snapshot-request", "cluster", json!({ "serial": 1 })).await;
    assert_eq!(chain(&clouds, "aws-1").await.len(), 1);
    clouds.post("aws-1", "/v1/audit/cuts", &json!({})).await.expect(200);
    assert_eq!(chain(&clouds, "aws-1").await.len(), 1, "a cut alone yields none");
    clouds.declare("snapshot-request", "cluster", json!({ "serial": 2 })).await;
    assert_eq!(chain(&clouds, "aws-1").await.len(), 2);
    assert_eq!(clouds.get("gcp-1", LIST).await.json()["answeredRequest"], 2);

    clouds.isolate("aws");
    for day in 1..=2 {
        set_clocks(&clouds, day * DAY_MS);
        let chain = chain(&clouds, "gcp-1").await;
        assert_eq!(chain.len() as u64, 2 + day);
        assert_eq!(chain[chain.len() - 1].time.0 / DAY_MS, chain[0].time.0 / DAY_MS + day);
    }
    let provisional =
        async || clouds.get("gcp-1", &format!("{LIST}?limit=1")).await.json()["snapshots"][0]["provisional"].take();
    assert_eq!(provisional().await, true);
    clouds.network.heal_all();
    let agreed = chain(&clouds, "gcp-1").await;
    for cloud in CLOUDS {
        assert_eq!(chain(&clouds, &format!("{cloud}-1")).await, agreed);
    }
    assert_eq!((agreed.len(), provisional().await), (4, json!(false)));
}

#[tokio::test(start_paused = true)]
async fn a_declared_schedule_sets_the_interval() {
    let clouds = Clouds::administered().await;
    clouds.declare("audit", "cluster", json!({ "snapshotEveryMs": HOUR_MS })).await;
    assert_eq!(chain(&clouds, "azure-1").await.len(), 1);
    set_clocks(&clouds, HOUR_MS);
    assert_eq!(chain(&clouds, "azure-1").await.len(), 2);
    clouds.declare("audit", "cluster", Value::Null).await;
    assert_eq!(chain(&clouds, "azure-1").await.len(), 3, "a change of the schedule takes one");
    set_clocks(&clouds, DAY_MS);
    assert_eq!(chain(&clouds, "azure-1").await.len(), 4);
    set_clocks(&clouds, DAY_MS + HOUR_MS);
    assert_eq!(chain(&clouds, "azure-1").await.len(), 4, "hours no longer count");
}
