//! Queues across clouds, over HTTP.

use super::fixture::{Answer, Clouds, json_request, request, tenant_key};
use axum::body::Body;
use futures::StreamExt;
use serde_json::{Value, json};
use std::time::Duration;
use tercet_core::canonical;
use tercet_core::content::Content;
use tercet_core::ids::{EventKey, Hash};
use tercet_core::queues::route::{HOPS, Route};
use tercet_core::queues::{MAX_BATCH, QueueName, Request};
use tercet_core::register::change::secret_content;
use tercet_core::tenants::{BatchTree, TenantSignature};
use tercetd_federation::domains::queues::quorum::{check_accepted, keep_confirmed, published};
use tercetd_federation::peers::queues::{ForwardedRequest, Found, Published, Task, Waiting};
use tokio::time::{Instant, sleep, timeout};
use tower::ServiceExt;

pub const QUEUE: &str = "/v1/queues/post/jobs";
pub const MESSAGES: &str = "/v1/queues/post/jobs/messages";

pub async fn declared(guarantee: &str) -> Clouds {
    let clouds = Clouds::administered().await;
    let secret = secret_content(&[7; 32]).key.id().to_owned();
    let tenant = json!({ "confirm": "auto", "keys": [], "maxPending": 100, "unsigned": true, "secret": secret });
    clouds.declare_with("tenant", "post", tenant, &[[7; 32]]).await;
    clouds.declare("queue", "post/jobs", json!({ "home": "gcp", "guarantee": guarantee })).await;
    sleep(Duration::from_secs(1)).await;
    clouds
}

pub async fn serving_alone() -> Clouds {
    let clouds = declared("at-least-once").await;
    clouds.declare("queue-policy", "post/jobs", json!({ "serveAlone": true })).await;
    clouds
}

impl Clouds {
    pub async fn messages(&self, node: &str, end: &str, body: Value) -> Answer {
        self.post(node, &format!("{MESSAGES}{end}"), &body).await
    }

    /// The ids of what comes within a while, which is acknowledged.
    async fn consume(&self, node: &str) -> Value {
        let got = self.messages(node, ":receive", json!({ "max": 10, "waitMs": 20_000 })).await.expect(200).json();
        let all =
            |field: &str| Value::from_iter(got["messages"].as_array().unwrap().iter().map(|it| it[field].clone()));
        self.messages(node, ":acknowledge", json!({ "receipts": all("receipt") })).await.expect(200);
        all("id")
    }
}

#[tokio::test(start_paused = true)]
async fn a_queue_moves_under_a_new_token_says_what_waits_and_returns() {
    let clouds = serving_alone().await;
    let before = clouds.get("aws-1", QUEUE).await.json();
    clouds.messages("azure-1", "?copied=true", json!({ "id": "copied" })).await.expect(200);
    clouds.isolate("gcp");
    assert_eq!(clouds.messages("gcp-1", "", json!({ "id": "alone" })).await.json()["heldBy"], json!(["gcp"]));
    clouds.messages("gcp-1", "?copied=true", json!({ "id": "alone" })).await.expect(504);
    sleep(Duration::from_secs(5)).await;
    let mut avoiding = json_request("POST", MESSAGES, &json!({ "id": "elsewhere" }));
    avoiding.headers_mut().insert(tercet_api::health::UNLESS_CUT_OFF_HEADER, "true".parse().unwrap());
    assert_eq!(clouds.call("gcp-1", avoiding).await.json()["stale"], "cut-off");
    let moved = clouds.get("azure-1", QUEUE).await.json();
    assert_eq!((&moved["home"], &moved["waitsFor"]), (&json!("aws"), &json!(["gcp"])));
    assert!(moved["fencing"].as_u64() > before["fencing"].as_u64());
    assert_eq!(clouds.alerts("aws-1").await, ["gcp.down", "post/jobs.away"]);
    assert_eq!(clouds.consume("azure-1").await, json!(["copied"]));
    clouds.network.heal_all();
    assert_eq!(clouds.consume("azure-1").await, json!(["alone"]));
    sleep(Duration::from_secs(330)).await;
    let back = clouds.get("azure-1", QUEUE).await.json();
    assert_eq!((&back["home"], &back["messages"]["acknowledged"]), (&json!("gcp"), &json!(2)));
    assert!(back["fencing"].as_u64() > moved["fencing"].as_u64());
}

#[tokio::test(start_paused = true)]
async fn a_purge_outlives_a_home_that_fails_right_after_it() {
    for guarantee in ["at-least-once", "broadcast", "global-quorum"] {
        let clouds = declared(guarantee).await;
        clouds.messages("gcp-1", "?copied=true", json!({ "id": "a" })).await.expect(200);
        assert_eq!(clouds.messages("gcp-1", ":purge", json!({})).await.expect(200).json()["count"], 1);
        clouds.isolate("gcp");
        sleep(Duration::from_secs(5)).await;
        assert_eq!(clouds.consume("azure-1").await, json!([]), "{guarantee}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_purge_at_any_cloud_keeps_a_targets_dead_letter_until_it_is_redriven() {
    let clouds = declared("broadcast").await;
    let spec = json!({ "home": "gcp", "guarantee": "broadcast", "targets": ["aws", "gcp"], "maxDeliveries": 1 });
    clouds.declare("queue", "post/jobs", spec).await;
    sleep(Duration::from_secs(1)).await;
    let count = async |node, end| clouds.messages(node, end, json!({})).await.expect(200).json()["count"].take();
    for (node, purges_twice) in [("aws-1", true), ("azure-1", true), ("gcp-1", true), ("gcp-1", false)] {
        clouds.messages(node, "", json!({ "id": format!("{node}-{purges_twice}") })).await.expect(200);
        clouds.messages("aws-1", ":receive", json!({ "leaseMs": 1_000 })).await.expect(200);
        sleep(Duration::from_secs(2)).await;
        if purges_twice {
            assert_eq!(count(node, ":purge").await, 1, "{node}");
            assert_eq!(clouds.consume("gcp-1").await, json!([]), "{node}");
        }
        assert_eq!(count("aws-1", ":redrive").await, 1, "{node}");
        assert_eq!(count(node, ":purge").await, 1, "{node}");
        assert_eq!(clouds.consume("aws-1").await, json!([]), "{node}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_redrive_outlives_a_home_that_fails_right_after_it() {
    let clouds = declared("at-least-once").await;
    clouds.declare("queue", "post/jobs", json!({ "home": "gcp", "maxDeliveries": 1 })).await;
    sleep(Duration::from_secs(1)).await;
    clouds.messages("gcp-1", "", json!({ "id": "a" })).await.expect(200);
    clouds.messages("gcp-1", ":receive", json!({ "leaseMs": 1_000 })).await.expect(200);
    sleep(Duration::from_secs(5)).await;
    assert_eq!(clouds.messages("gcp-1", ":redrive", json!({})).await.expect(200).json()["count"], 1);
    clouds.isolate("gcp");
    sleep(Duration::from_secs(5)).await;
    assert_eq!(clouds.consume("azure-1").await, json!(["a"]));
}

#[tokio::test(start_paused = true)]
async fn a_home_that_is_cut_off_purges_everything_but_reports_no_success() {
    let clouds = serving_alone().await;
    for id in 0..=MAX_BATCH {
        clouds.messages("gcp-1", "", json!({ "id": id.to_string() })).await.expect(200);
    }
    sleep(Duration::from_secs(1)).await;
    clouds.isolate("gcp");
    let purge = |node| clouds.messages(node, ":purge", json!({}));
    assert_eq!(purge("gcp-1").await.expect(200).json()["left"], 1);
    for attempt in 1..=2 {
        assert_eq!(purge("gcp-1").await.expect(504).json()["code"], "outcome_unknown", "attempt {attempt}");
    }
    assert_eq!(clouds.consume("gcp-1").await, json!([]));
    for left in [1, 0] {
        assert_eq!(purge("azure-1").await.expect(200).json()["left"], left, "two clouds are enough");
    }
}

#[tokio::test(start_paused = true)]
async fn the_alert_of_a_queue_ends_with_the_outage_of_its_home_however_often_that_recurs() {
    let clouds = declared("at-least-once").await;
    for outage in 1..=3 {
        clouds.isolate("gcp");
        sleep(Duration::from_secs(10)).await;
        assert_eq!(clouds.alerts("aws-1").await, ["gcp.down", "post/jobs.away"], "outage {outage}");
        clouds.network.heal_all();
        sleep(Duration::from_secs(30)).await;
        assert_eq!(clouds.alerts("aws-1").await, [""; 0], "outage {outage}");
    }
}

#[tokio::test(start_paused = true)]
async fn requests_and_copies_go_round_a_cut_link_as_far_as_hops_last() {
    let clouds = declared("broadcast").await;
    clouds.network.cut(&"aws-1".parse().unwrap(), &"gcp-1".parse().unwrap());
    sleep(Duration::from_secs(5)).await;
    let told = clouds.messages("aws-1", "", json!({ "id": "a" })).await.expect(200).json();
    assert_eq!((&told["path"], &told["missing"]), (&json!(["aws", "azure", "gcp"]), &json!(["aws"])));
    assert_eq!(clouds.consume("aws-1").await, json!(["a"]));
    assert_eq!(clouds.get("aws-1", QUEUE).await.json()["behind"], json!({ "aws": 0, "azure": 1, "gcp": 1 }));
    assert_eq!(clouds.messages("aws-1", "?hops=1", json!({})).await.json()["code"], "no_hops_left");
    assert!(clouds.get("azure-1", "/metrics").await.text().contains("queue_requests_stopped{code=\"no_hops_left\"} 1"));
}

#[tokio::test(start_paused = true)]
async fn a_request_that_comes_back_is_refused_and_counted() {
    use tercetd_federation::peers::queues::{ForwardedRequest, Task};
    let clouds = declared("at-least-once").await;
    let route = Route { hops: 4, path: vec!["gcp".parse().unwrap()] };
    let errand = ForwardedRequest { queue: "post/jobs".parse().unwrap(), route, task: Task::Stats };
    let refused = clouds.nodes["aws-1"].api.federation.run(errand).await.unwrap_err();
    assert!(refused.to_string().contains("gcp > aws > gcp"), "{refused}");
    assert!(clouds.get("gcp-1", "/metrics").await.text().contains("queue_requests_stopped{code=\"loop_detected\"} 1"));
}

#[tokio::test(start_paused = true)]
async fn what_had_its_quorum_outlives_the_home_and_what_timed_out_never_comes() {
    let clouds = declared("global-quorum").await;
    clouds.messages("gcp-1", "", json!({ "id": "a" })).await.expect(200);
    clouds.isolate("gcp");
    let late = clouds.messages("gcp-1", "", json!({ "id": "late" })).await.expect(409).json();
    assert_eq!(
        (&late["code"], &late["voted"], &late["missing"]),
        (&json!("timeout_exceeded"), &json!(["gcp"]), &json!(["aws", "azure"]))
    );
    sleep(Duration::from_secs(5)).await;
    assert_eq!(clouds.consume("azure-1").await, json!(["a"]));
    clouds.network.heal_all();
    assert_eq!(clouds.consume("azure-1").await, json!([]));
    assert_eq!(clouds.get("aws-1", "/v1/tenants/post/events/late?source=/queues/jobs").await.json()["level"], "SEALED");
    assert_eq!(clouds.get("aws-1", &format!("{MESSAGES}/late")).await.json()["stage"], "timeout-exceeded");
}

#[tokio::test(start_paused = true)]
async fn a_cloud_passes_on_only_messages_whose_quorum_it_has_seen() {
    let clouds = declared("global-quorum").await;
    clouds.declare("queue", "post/other", json!({ "home": "gcp", "guarantee": "global-quorum" })).await;
    sleep(Duration::from_secs(1)).await;
    let federation = &clouds.nodes["aws-1"].api.federation;
    let mut received = Vec::new();
    for name in ["post/jobs", "post/other"] {
        let path = format!("/v1/queues/{name}/messages");
        assert!(clouds.post("aws-1", &path, &json!({ "id": "real", "payload": 1 })).await.status.is_success());
        let task = Task::Change(Request::Receive { max: 1, lease_ms: None }, Waiting::default(), Default::default());
        let request = ForwardedRequest { queue: name.parse().unwrap(), route: Route::new(HOPS), task };
        let Found::Received { messages, .. } = federation.run(request).await.unwrap().found else { panic!("{name}") };
        received.extend(messages);
    }
    let [real, of_other_queue] = received.try_into().unwrap();
    let changed = |change: fn(&mut Content)| {
        let mut message = real.clone();
        change(&mut message.1.message.as_mut().unwrap().1);
        message
    };
    let lies = [
        of_other_queue,
        changed(|it| it.payload = b"2".into()),
        changed(|it| it.key = EventKey::new(it.key.source(), "invented").unwrap()),
    ];
    let jobs = "post/jobs".parse().unwrap();
    let mut answer = [&lies[..], std::slice::from_ref(&real)].concat();
    keep_confirmed(&federation.shared, &jobs, &mut answer).await.unwrap();
    assert_eq!(answer, [real]);
    let refusal = keep_confirmed(&federation.shared, &jobs, &mut lies.into()).await.unwrap_err();
    assert!(refusal.to_string().contains("sees no quorum"), "{refusal}");
}

#[tokio::test(start_paused = true)]
async fn a_cloud_reports_a_message_as_accepted_only_if_it_has_seen_its_quorum() {
    let clouds = declared("global-quorum").await;
    let (shared, jobs) = (&clouds.nodes["aws-1"].api.federation.shared, "post/jobs".parse::<QueueName>().unwrap());
    let sent = [("late", 1), ("real", 2), ("real", 1), ("dropped", 1)].map(|(id, n)| json!({ "id": id, "payload": n }));
    assert!(clouds.post("aws-1", MESSAGES, &sent[2]).await.status.is_success());
    let messages = sent.map(|it| jobs.read(canonical::parse(it.to_string().as_bytes()).unwrap(), String::new).unwrap());
    let publish = Request::Publish { messages: messages.into(), signature: None, timeout_ms: None };
    let request = ForwardedRequest {
        queue: jobs.clone(),
        route: Route::new(HOPS),
        task: Task::Change(publish, Waiting::default(), Default::default()),
    };

    let timed_out = Published::TimedOut { voted: Default::default(), missing: Default::default() };
    let accepted = Published::Accepted { new: true };
    let mut answer = [&timed_out, &accepted, &accepted, &accepted].map(|it| Ok(it.clone()));
    check_accepted(shared, &jobs, published(shared, &request).unwrap(), &mut answer).await.unwrap();
    let told = answer.map(|result| result.map_err(|refusal| refusal.code().as_str()));
    assert_eq!(told, [Ok(timed_out), Err("outcome_unknown"), Ok(accepted), Err("outcome_unknown")]);
}

#[tokio::test(start_paused = true)]
async fn a_home_that_is_put_back_from_a_backup_does_not_revive_what_timed_out() {
    let mut clouds = declared("global-quorum").await;
    clouds.isolate("gcp");
    let backup = async {
        sleep(Duration::from_millis(50)).await;
        clouds.nodes["gcp-1"].log.copied()
    };
    let (told, backup) = tokio::join!(clouds.messages("gcp-1", "", json!({ "id": "late" })), backup);
    assert_eq!(told.json()["code"], "timeout_exceeded");
    clouds.network.heal_all();
    sleep(Duration::from_secs(5)).await;
    clouds.post("gcp-1", "/v1/tenants/post/events", &json!({ "id": "forgotten", "payload": 1 })).await.expect(201);
    clouds.until("gcp-1", "GET", "/v1/tenants/post/events/forgotten", |it| it.json()["level"] == "SEALED").await;
    clouds.restore("gcp-1", backup).await;
    for node in ["gcp-1", "aws-1", "azure-1"].repeat(3) {
        let told = clouds.messages(node, ":receive", json!({ "waitMs": 2_000 })).await.json();
        assert!(told["messages"][0].is_null(), "{node}: {told}");
        sleep(Duration::from_secs(1)).await;
    }
    assert_eq!(clouds.get("aws-1", &format!("{MESSAGES}/late")).await.json()["stage"], "timeout-exceeded");
}

#[tokio::test(start_paused = true)]
async fn a_long_poll_ends_with_the_first_message_and_one_that_was_given_up_takes_none() {
    let clouds = declared("at-least-once").await;
    assert!(timeout(Duration::from_secs(1), clouds.consume("azure-1")).await.is_err());
    let begun = Instant::now();
    clouds.messages("gcp-1", "", json!({ "id": "a", "delayMs": 2_000 })).await.expect(200);
    assert_eq!(clouds.consume("aws-1").await, json!(["a"]));
    assert!((2_000..2_200).contains(&begun.elapsed().as_millis()), "{:?}", begun.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_stream_sends_the_next_message_when_one_is_settled() {
    let clouds = declared("at-least-once").await;
    clouds.messages("gcp-1", "", json!({ "messages": [{ "id": "a" }, { "id": "b" }] })).await.expect(200);
    let asked = json_request("POST", &format!("{MESSAGES}:stream"), &json!({ "max": 1 }));
    let mut stream = clouds.nodes["aws-1"].router.clone().oneshot(asked).await.unwrap().into_body().into_data_stream();
    let mut next = async || loop {
        let text = String::from_utf8(stream.next().await.unwrap().unwrap().into()).unwrap();
        if let Some(data) = text.lines().find_map(|line| line.strip_prefix("data: ")) {
            return serde_json::from_str::<Value>(data).unwrap();
        }
    };
    let first = next().await;
    assert!(timeout(Duration::from_secs(10), next()).await.is_err());
    clouds.messages("azure-1", ":acknowledge", json!({ "receipts": [first["receipt"]] })).await.expect(200);
    assert_eq!((&first["id"], &next().await["id"]), (&json!("a"), &json!("b")));
}

#[tokio::test(start_paused = true)]
async fn a_message_is_the_same_in_every_form_and_under_its_idempotency_key() {
    let clouds = declared("at-least-once").await;
    let event = json!({ "specversion": "1.0", "id": "e", "source": "/s", "type": "t", "data": { "n": 1 } });
    let post = |kind| request("POST", MESSAGES).header("content-type", kind);
    let binary = post("application/json")
        .header("ce-specversion", "1.0")
        .header("ce-id", "e")
        .header("ce-source", "/s")
        .header("ce-type", "t");
    let keyed = || post("application/json").header("idempotency-key", "k");
    for (head, body, new) in [
        (post("application/cloudevents+json"), event.clone(), json!(true)),
        (post("application/cloudevents-batch+json"), json!([event]), json!(false)),
        (binary, json!({ "n": 1 }), json!(false)),
        (keyed(), json!({ "payload": 1 }), json!(true)),
        (keyed(), json!({ "payload": 1 }), json!(false)),
        (keyed(), json!({ "payload": 2 }), Value::Null),
    ] {
        let told = clouds.call("aws-1", head.body(Body::from(body.to_string())).unwrap()).await.json();
        assert_eq!(told["results"][0]["new"], new, "{body}: {told}");
    }
    let first = &clouds.get("azure-1", MESSAGES).await.json()["messages"][0];
    assert_eq!(
        (&first["payload"], &first["attributes"]),
        (&json!({ "n": 1 }), &json!({ "originsource": "/s", "type": "t" }))
    );
    clouds.messages("aws-1", ":purge?dead=true", json!({})).await.expect(400);
}

#[tokio::test(start_paused = true)]
async fn in_a_full_queue_no_smaller_message_overtakes_one_of_its_group() {
    let clouds = declared("at-least-once").await;
    clouds.declare("queue", "post/jobs", json!({ "home": "aws", "maxBytes": 1_024 })).await;
    let large = json!({ "group": "g", "payload": "x".repeat(600) });
    let told = clouds.messages("aws-1", "", json!([large, large, { "group": "g" }, {}])).await.expect(409).json();
    let codes = Value::from_iter(told["results"].as_array().unwrap().iter().map(|it| it["error"]["code"].clone()));
    assert_eq!(codes, json!([null, "queue_full", "queue_full", null]));
}

impl Clouds {
    pub async fn stage(&self, node: &str, id: &str) -> Value {
        self.get(node, &format!("{MESSAGES}/{id}")).await.json()["stage"].clone()
    }

    /// Restarts gcp as if all clouds had been down for so long.
    async fn restart_home_after(&mut self, downtime_ms: i64, agreeing: &[&str]) {
        let (before, begun) = (self.nodes["gcp-1"].api.env.wall.now().0, Instant::now());
        self.restore("gcp-1", self.nodes["gcp-1"].log.copied()).await;
        // The simulated random numbers and wall clock of a restarted node begin anew. A real one draws a different session.
        let env = &self.nodes["gcp-1"].api.env;
        env.entropy.fill(&mut [0; 64]);
        let behind = (before + begun.elapsed().as_millis() as u64 - env.wall.now().0) as i64;
        self.nodes["gcp-1"].wall.set_off(behind + downtime_ms);
        agreeing.iter().for_each(|node| self.nodes[*node].wall.set_off(downtime_ms));
        self.until("gcp-1", "GET", "/readyz", |answer| answer.status.is_success()).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_restarted_home_counts_downtime_before_it_delivers_if_other_clocks_agree() {
    for (agreeing, delivered) in [(&["aws-1", "azure-1"][..], "reminder"), (&[], "code")] {
        let mut clouds = declared("at-least-once").await;
        let messages = json!([{ "id": "code", "ttlMs": 60_000 }, { "id": "reminder", "delayMs": 60_000 }]);
        clouds.messages("gcp-1", "?copied=true", messages).await.expect(200);
        clouds.restart_home_after(90_000, agreeing).await;
        assert_eq!(clouds.consume("gcp-1").await, json!([delivered]), "{agreeing:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_election_does_not_lengthen_a_delay() {
    let mut clouds = declared("at-least-once").await;
    let begun = Instant::now();
    clouds.messages("gcp-1", "", json!({ "id": "a", "delayMs": 25_000 })).await.expect(200);
    // Logged time would resume at the last entry, which is several seconds old by now.
    sleep(Duration::from_secs(8)).await;
    clouds.restart_home_after(0, &[]).await;
    assert_eq!(clouds.consume("gcp-1").await, json!(["a"]));
    assert!((25_000..25_500).contains(&begun.elapsed().as_millis()), "{:?}", begun.elapsed());
}

#[tokio::test(start_paused = true)]
async fn each_target_delivers_a_quorum_message_and_a_removed_one_frees_the_queue() {
    let clouds = declared("global-quorum").await;
    let spec = |targets| json!({ "home": "gcp", "guarantee": "global-quorum", "maxMessages": 1, "targets": targets });
    clouds.declare("queue", "post/jobs", spec(json!(["aws", "azure", "gcp"]))).await;
    sleep(Duration::from_secs(1)).await;
    clouds.messages("aws-1", "", json!({ "id": "a" })).await.expect(200);
    assert_eq!([clouds.consume("aws-1").await, clouds.consume("gcp-1").await], [json!(["a"]), json!(["a"])]);
    clouds.messages("aws-1", "", json!({ "id": "b" })).await.expect(429);
    clouds.declare("queue", "post/jobs", spec(json!(["aws", "gcp"]))).await;
    sleep(Duration::from_secs(5)).await;
    assert_eq!(clouds.stage("gcp-1", "a").await, "acknowledged");
    clouds.messages("aws-1", "", json!({ "id": "b" })).await.expect(200);
}

#[tokio::test(start_paused = true)]
async fn one_bad_message_or_receipt_does_not_block_its_batch() {
    let clouds = declared("at-least-once").await;
    clouds.declare("queue", "post/jobs", json!({ "home": "aws", "maxBytes": 2_048 })).await;
    let large = json!({ "id": "large", "group": "g", "payload": "x".repeat(3_000) });
    let body = format!(
        r#"{{"messages": [{large}, {{"id": "typo", "paylod": 1}}, {{"id": "x", "id": "y"}}, {{"id": "ok", "group": "g"}}]}}"#
    );
    let asked = request("POST", MESSAGES).header("content-type", "application/json").body(Body::from(body));
    let told = clouds.call("aws-1", asked.unwrap()).await.expect(409).json();
    let results = told["results"].as_array().unwrap().iter().map(|it| json!([it["id"], it["error"]["code"]]));
    assert_eq!(
        Value::from_iter(results),
        json!([["large", "too_large"], ["typo", "invalid_request"], ["", "invalid_request"], ["ok", null]])
    );
    clouds.messages("aws-1", "", json!({ "paylod": 1 })).await.expect(400);
    let receipt = clouds.messages("aws-1", ":receive", json!({})).await.json()["messages"][0]["receipt"].clone();
    clouds.messages("aws-1", ":acknowledge", json!({ "receipts": ["torn"] })).await.expect(400);
    let settled = clouds.messages("aws-1", ":acknowledge", json!({ "receipts": ["torn", receipt] })).await.expect(200);
    assert_eq!(settled.json()["refused"]["torn"]["code"], "invalid_request");
    assert_eq!(clouds.stage("aws-1", "ok").await, "acknowledged");
}

#[tokio::test(start_paused = true)]
async fn dead_letters_raise_an_alert() {
    let clouds = declared("at-least-once").await;
    clouds
        .declare("queue", "post/jobs", json!({ "home": "gcp", "guarantee": "at-least-once", "maxDeliveries": 1 }))
        .await;
    clouds.messages("gcp-1", "", json!({ "id": "poison" })).await.expect(200);
    clouds.messages("gcp-1", ":receive", json!({ "leaseMs": 1_000, "waitMs": 5_000 })).await.expect(200);
    sleep(Duration::from_secs(150)).await;
    assert_eq!(clouds.alerts("aws-1").await, ["post/jobs.dead-letters"]);
}

#[tokio::test(start_paused = true)]
async fn a_message_that_expires_before_one_target_has_delivered_it_raises_an_alert() {
    let clouds = declared("broadcast").await;
    for (id, consumers, alerts) in
        [("seen", &["aws-1", "azure-1", "gcp-1"][..], &[][..]), ("missed", &["aws-1", "gcp-1"], &["post/jobs.expired"])]
    {
        clouds.messages("gcp-1", "", json!({ "id": id, "ttlMs": 20_000 })).await.expect(200);
        for node in consumers {
            assert_eq!(clouds.consume(node).await, json!([id]));
        }
        sleep(Duration::from_secs(40)).await;
        assert_eq!(clouds.alerts("aws-1").await, alerts);
    }
}

#[tokio::test(start_paused = true)]
async fn a_targets_backlog_raises_an_alert_before_the_queue_is_full() {
    let clouds = declared("broadcast").await;
    clouds.declare("queue", "post/jobs", json!({ "home": "gcp", "guarantee": "broadcast", "maxMessages": 2 })).await;
    for (id, alerts) in [("first", &[][..]), ("second", &["post/jobs.backlog"])] {
        clouds.messages("gcp-1", "", json!({ "id": id })).await.expect(200);
        sleep(Duration::from_secs(40)).await;
        assert_eq!(clouds.alerts("aws-1").await, alerts);
    }
}

#[tokio::test(start_paused = true)]
async fn json_that_comes_as_bytes_keeps_them() {
    let clouds = declared("at-least-once").await;
    let (body, base64) = ("{\"n\": 1.50}\n", "eyJuIjogMS41MH0K");
    let mut binary = request("POST", MESSAGES).header("content-type", "application/json");
    for (name, value) in [("ce-specversion", "1.0"), ("ce-id", "binary"), ("ce-source", "/s"), ("ce-type", "t")] {
        binary = binary.header(name, value);
    }
    clouds.call("aws-1", binary.body(Body::from(body)).unwrap()).await.expect(200);
    clouds.messages("aws-1", "", json!({ "payloadBase64": base64 })).await.expect(200);

    let held = clouds.get("azure-1", MESSAGES).await.json();
    for at in [0, 1] {
        assert_eq!(
            [&held["messages"][at]["payload"], &held["messages"][at]["payloadBase64"]],
            [&json!({ "n": 1.5 }), &json!(base64)]
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_salted_batch_reaches_its_home_and_leaves_signatures_that_expose_no_message() {
    let (clouds, key) = (Clouds::administered().await, tenant_key());
    let secret = secret_content(&[7; 32]).key.id().to_owned();
    let tenant =
        json!({ "confirm": "auto", "keys": [key.public()], "maxPending": 100, "unsigned": false, "secret": secret });
    clouds.declare_with("tenant", "post", tenant, &[[7; 32]]).await;
    clouds.declare("queue", "post/jobs", json!({ "home": "gcp", "guarantee": "global-quorum" })).await;
    sleep(Duration::from_secs(1)).await;
    let (jobs, ids, salt) = ("post/jobs".parse::<QueueName>().unwrap(), ["a", "b", "c"], Hash([5; 32]));
    let messages = ids.map(|id| json!({ "id": id }));
    let read =
        |it: &Value| jobs.read(canonical::parse(it.to_string().as_bytes()).unwrap(), String::new).unwrap().hash();
    let tree = BatchTree::new(&messages.each_ref().map(read), Some(&salt));
    let signature = key.sign(&tree.message(&clouds.directory.genesis.fed_id()));
    let batch = |salt: Hash| json!({ "messages": messages, "batchSignature": { "key": key.public(), "signature": signature, "salt": salt } });
    assert_eq!(clouds.messages("aws-1", "", batch(Hash([6; 32]))).await.json()["code"], "bad_signature");
    clouds.messages("aws-1", "", batch(salt)).await.expect(200);
    assert_eq!(clouds.consume("azure-1").await, json!(ids));
    sleep(Duration::from_secs(1)).await;
    for (id, expected) in ids.into_iter().zip(tree.signatures(key.public(), signature)) {
        let path = format!("/v1/tenants/post/events/{id}/contents?source={}", jobs.source());
        let shown = clouds.get("azure-1", &path).await.expect(200).json();
        let stored: TenantSignature =
            serde_json::from_value(shown["contents"][0]["envelope"]["signature"].clone()).unwrap();
        assert!(stored == expected && !stored.exposes_content(), "{shown}");
    }
}

#[tokio::test(start_paused = true)]
async fn copies_of_an_unknown_queue_are_dropped_once_their_sender_is_known_not_to_be_ahead() {
    use tercet_core::codec::{decode, encode};
    use tercet_core::queues::{Stage, message::Key};
    use tercetd_federation::domains::queues::Copies;
    use tercetd_federation::peers::requests::CloudRequest;
    let clouds = declared("at-least-once").await;
    let (aws, gcp) = (&clouds.nodes["aws-1"].api.federation.shared, "gcp".parse().unwrap());
    let names: [QueueName; 2] = ["post/invented", "post/jobs"].map(|name| name.parse().unwrap());
    let session = Copies(None).answer(aws, &gcp).await.unwrap().session;
    let copies = |id: &str| {
        let tombstone = (1_u32, Key::of(id), Stage::Purged, Hash([0; 32]), [0_u8; 3]);
        let queues = Vec::from_iter(names.iter().map(|name| (name, vec![tombstone])));
        Copies(Some(decode(&encode(&(session, [0_u64; 6], queues))).unwrap()))
    };
    let purged = |name: &QueueName| {
        aws.replica.read(|view| Ok(view.state.queues().stats(name, view.now).totals.purged)).unwrap()
    };
    copies("a").answer(aws, &gcp).await.unwrap();
    assert_eq!(names.each_ref().map(purged), [0, 1]);
    clouds.network.crash(&"gcp-1".parse().unwrap());
    copies("b").answer(aws, &gcp).await.unwrap_err();
    assert_eq!(names.each_ref().map(purged), [0, 1]);
}

#[tokio::test(start_paused = true)]
async fn copies_wait_while_the_disk_is_nearly_full_and_an_alert_says_so() {
    let clouds = declared("broadcast").await;
    let aws = &clouds.nodes["aws-1"];
    let is_raised = || aws.api.replica.local_alerts().list().iter().any(|it| it.name == "gcp.copies-refused");
    aws.engine.set_disk(tercetd_storage::Disk { free: 1 << 29, total: 1 << 40 });
    let told = clouds.messages("gcp-1", "", json!({ "id": "a" })).await.expect(200).json();
    assert_eq!(told["missing"], json!(["aws"]));
    sleep(Duration::from_secs(31)).await;
    assert!(is_raised());
    aws.engine.set_disk(tercetd_storage::Disk { free: 1 << 39, total: 1 << 40 });
    assert_eq!(clouds.consume("aws-1").await, json!(["a"]));
    sleep(Duration::from_secs(2)).await;
    assert!(!is_raised());
}
