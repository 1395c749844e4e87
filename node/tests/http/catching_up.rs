//! A cloud that lacks what a quorum has confirmed is not called healthy.

use super::fixture::{Clouds, open_tenant};
use serde_json::json;
use std::time::Duration;
use tercet_api::verdict::CATCHING_UP;
use tokio::time::sleep;

/// Restarts gcp, which lacks the tenant of an event that these clouds have voted on.
async fn restarted_without_a_body(voters: &[&str]) -> Clouds {
    let mut clouds = Clouds::three(1).await;
    clouds.get("gcp-1", "/health?strict").await.expect(200);
    for node in voters {
        clouds.put_tenant(node, &open_tenant("late", "auto")).await;
    }
    let answer = clouds.post("aws-1", "/v1/tenants/late/events", &json!({ "id": "one", "payload": {} })).await;
    assert!(answer.status.is_success(), "{answer:?}");
    sleep(Duration::from_secs(3)).await;
    clouds.get("gcp-1", "/health?strict").await.expect(200);
    clouds.restore("gcp-1", clouds.nodes["gcp-1"].log.clone()).await;
    sleep(Duration::from_secs(10)).await;
    clouds
}

#[tokio::test(start_paused = true)]
async fn a_cloud_is_healthy_only_with_the_events_from_before_its_start() {
    let clouds = restarted_without_a_body(&["aws-1", "azure-1"]).await;
    let health = clouds.get("gcp-1", "/health?strict").await.expect(503).json();
    assert_eq!(health["why"], "cloud gcp is catching up: step 3 of 4, 0 % of the events");
    let summary = clouds.get("gcp-1", "/v1/dashboard").await.json();
    assert_eq!(summary["system_health"]["reasons"], json!(["cloud gcp is catching up"]));
    clouds.put_tenant("gcp-1", &open_tenant("late", "auto")).await;
    clouds.until("gcp-1", "GET", "/health?strict", |answer| answer.status == 200).await;
    assert!(!clouds.alerts("gcp-1").await.contains(&CATCHING_UP.into()));
}

#[tokio::test(start_paused = true)]
async fn an_event_that_only_one_cloud_voted_on_does_not_count() {
    restarted_without_a_body(&["aws-1"]).await.get("gcp-1", "/health?strict").await.expect(200);
}
