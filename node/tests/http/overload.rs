//! More events than the clouds make FINAL in time.

use super::fixture::{Answer, Clouds, open_tenant};
use futures::future::join_all;
use serde_json::{Value, json};
use std::time::Duration;
use tokio::time::{Instant, sleep};

const EVENTS: &str = "/v1/tenants/open/events";

fn large(id: String) -> Value {
    json!({ "id": id, "payload": "x".repeat(100_000) })
}

/// Twenty clients at one cloud, each with a request at a time, for so long.
async fn crowd(clouds: &Clouds, name: &str, time: Duration) -> Vec<Answer> {
    let end = Instant::now() + time;
    let client = async |client: usize| {
        let mut answers = Vec::new();
        while Instant::now() < end {
            let answer = clouds.post("gcp-1", EVENTS, &large(format!("{name}-{client}-{}", answers.len()))).await;
            sleep(Duration::from_millis(if answer.status == 201 { 1 } else { 1_000 })).await;
            answers.push(answer);
        }
        answers
    };
    join_all((0..20).map(client)).await.into_iter().flatten().collect()
}

#[tokio::test(start_paused = true)]
async fn what_would_wait_too_long_for_final_is_refused_with_a_time_to_come_back() {
    let clouds = Clouds::three(1).await;
    for node in ["aws-1", "azure-1", "gcp-1"] {
        let mut tenant = open_tenant("open", "auto");
        tenant["max_pending"] = 100_000.into();
        clouds.put_tenant(node, &tenant).await;
    }
    clouds.post("gcp-1", &format!("{EVENTS}?wait=final"), &large("first".into())).await.expect(201);
    clouds.network.set_latency(Duration::from_secs(1));
    let answers = crowd(&clouds, "slow", Duration::from_secs(60)).await;
    let (taken, refused): (Vec<_>, Vec<_>) = answers.into_iter().partition(|answer| answer.status == 201);
    assert!(!taken.is_empty() && refused.len() > taken.len(), "{} taken, {} refused", taken.len(), refused.len());
    for answer in refused {
        let problem = answer.json();
        assert_eq!((answer.status.as_u16(), problem["code"].as_str()), (429, Some("overloaded")), "{problem}");
        let named: u64 = answer.header("retry-after").parse().unwrap();
        assert!((1..=10).contains(&named) && problem["retryAfterS"] == named, "{problem}");
    }
    clouds.network.set_latency(Duration::from_millis(5));
    sleep(Duration::from_secs(5)).await;
    let after = clouds.post("gcp-1", &format!("{EVENTS}?wait=final"), &large("after".into())).await.expect(201);
    assert!(after.json()["level"] != "PENDING", "{after:?}");
}

#[tokio::test(start_paused = true)]
async fn while_no_other_cloud_is_there_all_events_are_taken() {
    let clouds = Clouds::one().await;
    clouds.put_tenant("gcp-1", &open_tenant("open", "auto")).await;
    let submit = async |n: usize| clouds.post("gcp-1", EVENTS, &large(format!("alone-{n}"))).await.status.as_u16();
    assert_eq!(join_all((0..100).map(submit)).await, [201; 100]);
}

#[tokio::test(start_paused = true)]
async fn a_refusal_for_a_quota_takes_no_place_in_the_log() {
    let clouds = Clouds::one().await;
    let mut tenant = open_tenant("open", "auto");
    tenant["max_pending"] = 1.into();
    clouds.put_tenant("gcp-1", &tenant).await;
    clouds.post("gcp-1", EVENTS, &json!({ "id": "first" })).await.expect(201);
    let applied = || *clouds.nodes["gcp-1"].api.replica.applied().borrow();
    let before = applied();
    clouds.post("gcp-1", EVENTS, &json!({ "id": "second" })).await.expect(429);
    let batch = json!({ "events": [{ "id": "second" }, { "id": "third" }] });
    let results = clouds.post("gcp-1", &format!("{EVENTS}/batch"), &batch).await.expect(409).json();
    assert_eq!(results["results"][1]["error"]["code"], "quota_exceeded", "{results}");
    assert_eq!(applied(), before);
    // What is there already is answered all the same.
    clouds.post("gcp-1", EVENTS, &json!({ "id": "first" })).await.expect(200);
}
