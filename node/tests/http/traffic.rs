//! Answers follow what two clouds saw.

use super::fixture::{CLOUDS, Clouds};
use serde_json::json;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const ALL: &str = "aws azure gcp";

async fn served() -> Clouds {
    let clouds = Clouds::administered().await;
    clouds.declare("zone", "shop.example", json!({})).await;
    for cloud in CLOUDS {
        clouds
            .declare("endpoint", cloud, json!({ "host": "www.shop.example", "cloud": cloud, "address": "127.0.0.1" }))
            .await;
    }
    clouds
}

/// Whom this cloud answers after so many seconds.
async fn after(clouds: &Clouds, seconds: u64, node: &str) -> String {
    sleep(Duration::from_secs(seconds)).await;
    clouds.answered(node, "cloud").await
}

#[tokio::test(start_paused = true)]
async fn two_clouds_leave_the_third_out_and_it_keeps_the_last_answer() {
    let clouds = served().await;
    clouds.isolate("azure");
    assert_eq!(after(&clouds, 6, "gcp-1").await, "aws gcp");
    assert_eq!(after(&clouds, 60, "azure-1").await, ALL);
    assert_eq!(clouds.alerts("aws-1").await, ["azure.down"]);
    assert!(clouds.get("aws-1", "/metrics").await.text().contains("cloud_down{cloud=\"azure\"} 1"));

    let (begun, event) = (Instant::now(), clouds.signed(json!({ "id": "a", "payload": 1 })));
    let answer = clouds.post("aws-1", "/v1/tenants/default/events?wait=sealed", &event).await;
    assert_eq!((answer.header("tercet-degraded"), &answer.json()["level"]), ("azure", &json!("FINAL")));
    assert!(begun.elapsed() < Duration::from_secs(1), "nobody waits for what cannot come");

    clouds.network.heal_all();
    assert_eq!(after(&clouds, 20, "azure-1").await, "aws gcp");
    assert_eq!(clouds.get("aws-1", "/health").await.header("tercet-degraded"), "");
    assert_eq!(clouds.alerts("aws-1").await, [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn two_clouds_agree_if_their_clocks_are_four_minutes_apart_and_raise_an_alert_at_an_hour() {
    for off_ms in [240_000, -240_000, 3_600_000, -3_600_000_i64] {
        let clouds = served().await;
        clouds.nodes["aws-1"].wall.set_off(off_ms);
        // A cloud whose clock is behind repeats the last block's time, which the others accept for five minutes.
        sleep(Duration::from_secs(301)).await;
        clouds.isolate("azure");

        let is_far = off_ms.abs() > 300_000;
        assert_eq!(after(&clouds, 20, "gcp-1").await, if is_far { ALL } else { "aws gcp" }, "{off_ms}");
        assert_eq!(clouds.alerts("gcp-1").await.contains(&"register.clocks".into()), is_far, "{off_ms}");

        clouds.nodes["aws-1"].wall.set_off(0);
        assert_eq!(after(&clouds, 40, "gcp-1").await, "aws gcp", "{off_ms}");
        assert!(!clouds.alerts("gcp-1").await.contains(&"register.clocks".into()), "{off_ms}");
    }
}

#[tokio::test(start_paused = true)]
async fn links_that_are_cut_one_after_the_other_are_no_outage() {
    let clouds = served().await;
    for other in ["aws-1", "gcp-1"] {
        clouds.network.cut(&"azure-1".parse().unwrap(), &other.parse().unwrap());
        assert_eq!(after(&clouds, 20, "gcp-1").await, ALL);
        clouds.network.heal_all();
        assert_eq!(after(&clouds, 10, "gcp-1").await, ALL);
    }
}

#[tokio::test(start_paused = true)]
async fn what_flaps_returns_after_five_good_minutes_and_later_the_next_time() {
    let clouds = served().await;
    for (good_seconds, answered) in [(30, "aws gcp"), (290, "aws gcp"), (330, ALL), (590, "aws gcp")] {
        clouds.isolate("azure");
        assert_eq!(after(&clouds, 7, "gcp-1").await, "aws gcp", "leaving never waits");
        clouds.network.heal_all();
        assert_eq!(after(&clouds, good_seconds, "gcp-1").await, answered, "after {good_seconds} s");
    }
    assert_eq!(after(&clouds, 40, "gcp-1").await, ALL);
}
