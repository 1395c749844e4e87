//! What a queue keeps when its home moves, and what a home does while it is alone.

use super::fixture::{Answer, Clouds, json_request};
use super::queues::{MESSAGES, QUEUE, declared};
use serde_json::{Value, json};
use std::time::Duration;
use tercet_api::queues::OPTIONS_HEADER;
use tokio::time::{Instant, sleep};

const FAILOVER: Duration = Duration::from_secs(6);

impl Clouds {
    async fn with_header(&self, node: &str, end: &str, (name, value): (&'static str, &str), body: Value) -> Answer {
        let mut request = json_request("POST", &format!("{MESSAGES}{end}"), &body);
        request.headers_mut().insert(name, value.parse().unwrap());
        self.call(node, request).await
    }

    async fn take(&self, node: &str) -> Value {
        self.messages(node, ":receive", json!({ "max": 10 })).await.expect(200).json()
    }
}

fn each(answer: &Value, field: &str) -> Value {
    answer["messages"].as_array().unwrap().iter().map(|it| it[field].clone()).collect()
}

#[tokio::test(start_paused = true)]
async fn leases_receipts_counts_and_attempts_outlive_a_failover_and_a_move() {
    let clouds = declared("at-least-once").await;
    clouds.messages("gcp-1", "", json!([{ "id": "a" }, { "id": "b" }])).await.expect(200);
    let attempt = |node| clouds.with_header(node, ":receive", ("idempotency-key", "first"), json!({ "max": 2 }));
    let receipts = each(&attempt("gcp-1").await.expect(200).json(), "receipt");
    clouds.isolate("gcp");
    sleep(FAILOVER).await;
    assert_eq!(clouds.take("azure-1").await, json!({ "messages": [] }));
    assert_eq!(each(&attempt("azure-1").await.expect(200).json(), "receipt"), receipts);
    clouds.network.heal_all();
    sleep(FAILOVER).await;
    clouds.declare("queue", "post/jobs", json!({ "home": "azure" })).await;
    sleep(FAILOVER).await;
    clouds.messages("gcp-1", ":acknowledge", json!({ "receipts": [receipts[0]] })).await.expect(200);
    sleep(Duration::from_secs(30)).await;
    let again = clouds.take("aws-1").await;
    assert_eq!([each(&again, "id"), each(&again, "deliveries")], [json!(["b"]), json!([2])]);
}

#[tokio::test(start_paused = true)]
async fn a_home_that_serves_alone_says_so_and_keeps_only_its_publishes_and_acknowledgements() {
    let clouds = super::queues::serving_alone().await;
    let told = clouds.messages("gcp-1", "", json!([{ "id": "done" }, { "id": "held" }])).await.expect(200).json();
    assert!(told["heldBy"].as_array().unwrap().len() > 1, "{told}");
    clouds.isolate("gcp");
    let got = clouds.messages("gcp-1", ":receive", json!({ "max": 2, "leaseMs": 3_600_000 })).await.json();
    let (begun, receipts) = (Instant::now(), json!({ "receipts": [got["messages"][0]["receipt"]] }));
    let settled = clouds.messages("gcp-1", ":acknowledge", receipts).await.json();
    assert_eq!([&got["alone"], &settled["alone"]], [true; 2]);
    assert_eq!(clouds.messages("gcp-1", "", json!({ "id": "new" })).await.json()["heldBy"], json!(["gcp"]));
    assert!(begun.elapsed() < Duration::from_secs(1), "only the first request waits");
    clouds.with_header("gcp-1", ":receive", (OPTIONS_HEADER, "never-alone"), json!({})).await.expect(503);
    sleep(FAILOVER).await;
    clouds.network.heal_all();
    sleep(Duration::from_secs(330)).await;
    let back = clouds.take("gcp-1").await;
    assert_eq!((each(&back, "id"), &back["alone"]), (json!(["held", "new"]), &Value::Null));
}

#[tokio::test(start_paused = true)]
async fn a_former_homes_late_message_does_not_overtake_its_group_when_that_home_takes_over_again() {
    let clouds = declared("at-least-once").await;
    sleep(Duration::from_secs(1)).await;
    clouds.isolate("gcp");
    sleep(FAILOVER).await;
    clouds.messages("aws-1", "", json!({ "id": "first", "group": "g" })).await.expect(200);
    clouds.messages("gcp-1", "", json!({ "id": "second", "group": "g" })).await.expect(504);
    clouds.messages("gcp-1", ":receive", json!({})).await.expect(503);
    clouds.network.heal_all();
    clouds.isolate("aws");
    sleep(5 * FAILOVER).await;
    let got =
        clouds.with_header("gcp-1", ":receive", (OPTIONS_HEADER, "whole-groups"), json!({ "max": 10 })).await.json();
    assert_eq!(each(&got, "id"), json!(["first", "second"]));
    clouds.messages("gcp-1", ":give-back", json!({ "receipts": [got["messages"][0]["receipt"]] })).await.expect(200);
    assert_eq!(each(&clouds.take("gcp-1").await, "id"), json!([]), "the second is still in flight");
}

#[tokio::test(start_paused = true)]
async fn an_old_receipt_deletes_a_message_only_if_the_consumer_asks_for_that() {
    let clouds = declared("at-least-once").await;
    clouds.messages("gcp-1", "", json!({ "id": "slow" })).await.expect(200);
    let old = json!({ "receipts": each(&clouds.take("aws-1").await, "receipt") });
    sleep(Duration::from_secs(31)).await;
    let new = json!({ "receipts": each(&clouds.take("aws-1").await, "receipt") });
    assert_eq!(clouds.messages("aws-1", ":acknowledge", old.clone()).await.json()["code"], "stale_receipt");
    clouds.with_header("aws-1", ":acknowledge", (OPTIONS_HEADER, "any-recipe"), old.clone()).await.expect(400);
    for receipts in [old, new] {
        clouds.with_header("aws-1", ":acknowledge", (OPTIONS_HEADER, "any-receipt"), receipts).await.expect(200);
        assert_eq!(clouds.stage("aws-1", "slow").await, "acknowledged");
    }
}

#[tokio::test(start_paused = true)]
async fn a_purge_that_is_retried_at_a_new_home_spares_newer_messages_and_names_a_missed_target() {
    for (guarantee, missing) in [("at-least-once", Value::Null), ("broadcast", json!(["gcp"]))] {
        let clouds = declared(guarantee).await;
        clouds.messages("gcp-1", "", json!({ "id": "old" })).await.expect(200);
        let counted = clouds.messages("aws-1", ":purge", json!({ "dryRun": true })).await.expect(200).json();
        assert_eq!([&counted["count"], &counted["left"]], [0, 1]);
        clouds.messages("gcp-1", "", json!({ "id": "newer" })).await.expect(200);
        clouds.isolate("gcp");
        sleep(FAILOVER).await;
        clouds.messages("aws-1", "", json!({ "id": "newest" })).await.expect(200);
        for count in [1, 0] {
            let told = clouds.messages("aws-1", ":purge", json!({ "upto": counted["upto"] })).await.expect(200).json();
            assert_eq!([&told["count"], &told["left"], &told["missing"]], [&json!(count), &json!(0), &missing]);
        }
        assert_eq!(each(&clouds.take("azure-1").await, "id"), json!(["newer", "newest"]));
    }
}

#[tokio::test(start_paused = true)]
async fn a_dead_letter_stays_until_its_dead_letter_queue_has_room_and_then_moves_once() {
    let clouds = declared("at-least-once").await;
    clouds.declare("queue", "post/jobs", json!({ "home": "gcp", "maxDeliveries": 1 })).await;
    clouds.declare("queue", "post/failed", json!({ "home": "azure", "maxMessages": 1 })).await;
    clouds.declare("queue-policy", "post/jobs", json!({ "deadLetterQueue": "failed" })).await;
    sleep(Duration::from_secs(1)).await;
    clouds.messages("gcp-1", "", json!([{ "id": "a", "ttlMs": 60_000 }, { "id": "b" }])).await.expect(200);
    clouds.take("aws-1").await;
    clouds.isolate("gcp");
    sleep(Duration::from_secs(90)).await;
    assert_eq!([clouds.stage("aws-1", "a").await, clouds.stage("aws-1", "b").await], ["purged", "dead"]);
    clouds.network.heal_all();
    let moved = |id| json!([{ "deadsource": "jobs", "deadid": id, "deaddeliveries": "1" }]);
    for expected in [moved("a"), moved("b"), json!([])] {
        let got =
            clouds.post("aws-1", "/v1/queues/post/failed/messages:receive", &json!({ "waitMs": 20_000 })).await.json();
        assert_eq!(each(&got, "attributes"), expected);
        let receipts = json!({ "receipts": each(&got, "receipt") });
        clouds.post("aws-1", "/v1/queues/post/failed/messages:acknowledge", &receipts).await.expect(200);
    }
}

#[tokio::test(start_paused = true)]
async fn an_edit_that_keeps_the_home_fails_no_request() {
    let clouds = declared("at-least-once").await;
    let edits = async {
        for lease in 1..=5 {
            clouds.declare("queue", "post/jobs", json!({ "home": "gcp", "leaseMs": lease * 1_000 })).await;
        }
    };
    let publishes = async {
        loop {
            clouds.messages("gcp-1", "?copied=true", json!({})).await.expect(200);
            sleep(Duration::from_millis(1)).await;
        }
    };
    tokio::select! { () = edits => {}, () = publishes => {} }
    assert_eq!(clouds.messages("gcp-1", "?copied=false", json!({})).await.json()["heldBy"], json!(["gcp"]));
}

#[tokio::test(start_paused = true)]
async fn overlapping_requests_each_wait_for_one_round_trip() {
    let clouds = declared("at-least-once").await;
    clouds.network.set_latency(Duration::from_millis(40));
    // A new connection measures its round trip anew.
    clouds.isolate("gcp");
    sleep(Duration::from_millis(100)).await;
    clouds.network.heal_all();
    sleep(FAILOVER).await;
    let clouds = &clouds;
    let publish = |n: u64| async move {
        sleep(Duration::from_millis(7 * n)).await;
        let begun = Instant::now();
        clouds.messages("gcp-1", "", json!({})).await.expect(200);
        begun.elapsed().as_millis()
    };
    let waits = futures::future::join_all((0..40).map(publish)).await;
    assert!(waits.iter().all(|ms| (80..=100).contains(ms)), "{waits:?}");
}

#[tokio::test(start_paused = true)]
async fn a_former_home_that_never_serves_alone_does_not_purge_what_its_successor_has_redriven() {
    let clouds = declared("at-least-once").await;
    clouds.declare("queue", "post/jobs", json!({ "home": "gcp", "maxDeliveries": 1, "leaseMs": 1_000 })).await;
    sleep(Duration::from_secs(1)).await;
    clouds.messages("gcp-1", "", json!({ "id": "a" })).await.expect(200);
    clouds.take("gcp-1").await;
    clouds.isolate("gcp");
    sleep(FAILOVER).await;
    assert_eq!(clouds.stage("aws-1", "a").await, "dead", "its last lease ended during the failover");
    clouds.messages("aws-1", ":redrive", json!({})).await.expect(200);
    clouds.messages("gcp-1", ":purge", json!({ "dead": true })).await.expect(504);
    clouds.network.heal_all();
    sleep(FAILOVER).await;
    assert_eq!(each(&clouds.take("azure-1").await, "id"), json!(["a"]));
}

/// A queue with the default policy, under which a home never serves alone.
async fn never_alone() -> Clouds {
    let clouds = declared("at-least-once").await;
    sleep(Duration::from_secs(1)).await;
    clouds
}

fn set_free_space(clouds: &Clouds, free: u64) {
    clouds.nodes.values().for_each(|node| node.engine.set_disk(tercetd_storage::Disk { free, total: 1 << 40 }));
}

#[tokio::test(start_paused = true)]
async fn nearly_full_disks_refuse_sends_but_no_lease_takeover_or_purge() {
    let clouds = never_alone().await;
    clouds.messages("gcp-1", "", json!([{ "id": "a" }, { "id": "b" }, { "id": "c" }])).await.expect(200);
    sleep(Duration::from_secs(1)).await;

    // The first send is in the journal before all that follows, and must not count as copied.
    set_free_space(&clouds, 1 << 29);
    clouds.messages("gcp-1", "", json!({ "id": "refused" })).await.expect(504);
    assert_eq!(clouds.messages("gcp-1", "", json!({ "id": "next" })).await.json()["code"], "queue_full");

    let begun = Instant::now();
    let got = clouds.messages("aws-1", ":receive", json!({ "max": 2 })).await.expect(200).json();
    let receipts = json!({ "receipts": [got["messages"][0]["receipt"]] });
    clouds.messages("aws-1", ":acknowledge", receipts).await.expect(200);
    assert!(begun.elapsed() < Duration::from_secs(1));
    clouds.messages("gcp-1", "", json!({ "id": "refused" })).await.expect(429);

    clouds.isolate("gcp");
    sleep(FAILOVER).await;
    assert_eq!(each(&clouds.take("azure-1").await, "id"), json!(["c"]), "a has ended, and b is still leased");
    assert_eq!(clouds.messages("azure-1", ":purge", json!({})).await.expect(200).json()["count"], 2);

    set_free_space(&clouds, 1 << 39);
    clouds.messages("azure-1", "", json!({ "id": "later" })).await.expect(200);
}

#[tokio::test(start_paused = true)]
async fn a_failed_send_does_not_follow_its_retry_when_the_former_home_returns() {
    let clouds = never_alone().await;
    clouds.isolate("gcp");
    clouds.messages("gcp-1", "", json!({ "id": "first try", "group": "g" })).await.expect(504);
    sleep(FAILOVER).await;
    clouds.messages("aws-1", "", json!({ "id": "retry", "group": "g" })).await.expect(200);

    // By then the queue is back at gcp, which must have dropped its own copy.
    clouds.network.heal_all();
    sleep(Duration::from_secs(330)).await;
    let got =
        clouds.with_header("gcp-1", ":receive", (OPTIONS_HEADER, "whole-groups"), json!({ "max": 10 })).await.json();
    assert_eq!(each(&got, "id"), json!(["retry"]));
    assert_eq!(clouds.get("gcp-1", QUEUE).await.json()["home"], "gcp");
}

#[tokio::test(start_paused = true)]
async fn a_silent_link_is_bypassed_and_only_an_idempotent_request_is_sent_again() {
    let clouds = never_alone().await;
    clouds.messages("aws-1", "", json!({ "id": "held" })).await.expect(200);
    let receipts = json!({ "receipts": each(&clouds.take("aws-1").await, "receipt") });

    // On a quiet link, a ping goes first.
    clouds.network.silence(&"aws-1".parse().unwrap(), &"gcp-1".parse().unwrap());
    sleep(Duration::from_millis(300)).await;
    clouds.messages("aws-1", ":extend", receipts.clone()).await.expect(200);
    clouds.network.heal_all();
    sleep(Duration::from_secs(1)).await;
    clouds.messages("aws-1", ":extend", receipts.clone()).await.expect(200);

    clouds.network.silence(&"aws-1".parse().unwrap(), &"gcp-1".parse().unwrap());
    let begun = Instant::now();
    let (published, extended) = tokio::join!(
        clouds.messages("aws-1", "", json!({ "id": "new" })),
        clouds.messages("aws-1", ":extend", receipts.clone())
    );
    assert_eq!(published.expect(200).json()["path"], json!(["aws", "azure", "gcp"]));
    assert_eq!(extended.json()["code"], "outcome_unknown");
    clouds.messages("aws-1", ":extend", receipts).await.expect(200);
    assert!(begun.elapsed() < Duration::from_secs(1), "{:?}", begun.elapsed());

    clouds.network.heal_all();
    sleep(Duration::from_secs(1)).await;
    assert_eq!(clouds.messages("aws-1", "", json!({ "id": "last" })).await.json()["path"], json!(["aws", "gcp"]));
    assert_eq!(each(&clouds.take("aws-1").await, "id"), json!(["new", "last"]));
}

impl Clouds {
    /// Asks a node for the queue's home, without a request to that home.
    fn home_at(&self, node: &str) -> String {
        let read = self.nodes[node]
            .api
            .replica
            .read(|view| Ok(view.state.queues().declaration(&"post/jobs".parse().unwrap()).unwrap().home.to_string()));
        read.unwrap()
    }

    fn silence_gcp(&self) {
        ["aws-1", "azure-1"]
            .iter()
            .for_each(|it| self.network.silence(&it.parse().unwrap(), &"gcp-1".parse().unwrap()));
    }
}

#[tokio::test(start_paused = true)]
async fn a_request_pauses_under_a_second_if_the_homes_streams_close_and_under_two_if_they_are_silent() {
    for (is_closed, limit_ms) in [(true, 600), (false, 1_900)] {
        for node in ["aws-1", "azure-1"] {
            let clouds = never_alone().await;
            clouds.messages(node, "", json!({ "id": "before" })).await.expect(200);

            if is_closed {
                clouds.isolate("gcp")
            } else {
                clouds.silence_gcp()
            }
            let begun = Instant::now();
            let (published, received) = tokio::join!(
                clouds.messages(node, "", json!({ "id": "during" })),
                clouds.with_header(node, ":receive", ("idempotency-key", "a"), json!({}))
            );

            published.expect(200);
            assert_eq!(each(&received.expect(200).json(), "id"), json!(["before"]));
            assert!(begun.elapsed().as_millis() < limit_ms, "{:?} at {node}", begun.elapsed());
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_queue_stays_if_no_request_waits_or_one_link_fails_or_down_after_is_long() {
    let clouds = never_alone().await;
    clouds.isolate("gcp");
    sleep(Duration::from_secs(2)).await;
    assert_eq!(clouds.home_at("aws-1"), "gcp");

    let clouds = never_alone().await;
    clouds.network.silence(&"aws-1".parse().unwrap(), &"gcp-1".parse().unwrap());
    for _ in 0..20 {
        clouds.messages("aws-1", "", json!({})).await.expect(200);
        sleep(Duration::from_millis(300)).await;
    }
    assert_eq!(clouds.home_at("aws-1"), "gcp");

    let clouds = never_alone().await;
    clouds.declare("zone", "post.example", json!({ "downAfterMs": 10_000 })).await;
    sleep(Duration::from_secs(1)).await;
    clouds.isolate("gcp");
    for _ in 0..20 {
        sleep(Duration::from_millis(300)).await;
        clouds.messages("aws-1", "", json!({})).await.expect(503);
    }
    assert_eq!(clouds.home_at("aws-1"), "gcp");
}

#[tokio::test(start_paused = true)]
async fn a_home_that_fails_every_five_seconds_gets_its_queue_back_ever_later() {
    let clouds = never_alone().await;
    let begun = Instant::now();
    let mut returns = Vec::new();

    while begun.elapsed() < Duration::from_secs(220) {
        clouds.isolate("gcp");
        clouds.messages("azure-1", "", json!({})).await.expect(200);
        assert_eq!(clouds.home_at("azure-1"), "aws");

        clouds.network.heal_all();
        sleep(Duration::from_secs(5)).await;
        if clouds.home_at("azure-1") == "gcp" {
            returns.push(begun.elapsed().as_secs());
        }
    }

    assert!(matches!(returns[..], [first, second] if first >= 60 && second - first >= 120), "{returns:?}");
}
