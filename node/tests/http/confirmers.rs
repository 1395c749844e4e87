//! Waiting events and signed decisions, through the API.

use super::fixture::{CLOUDS, Clouds, json_request, key_of, open_tenant, request, tenant_key};
use super::rights::{make, name_administrator, put};
use axum::body::Body;
use serde_json::{Value, json};
use tercet_core::confirmers::{Decision, Verdict};
use tercet_core::ids::{EventKey, TenantId};
use tercet_core::register::change::secret_content;
use tercet_core::time::WallMillis;
use tercet_core::wire::sha256;

const DECISIONS: &str = "/v1/tenants/pay/decisions";
const WAITING: &str = "/v1/tenants/pay/waiting";

fn pay() -> TenantId {
    TenantId::new("pay").unwrap()
}

/// Tenant `pay`, whose confirmers are named like their clouds, and a viewer. An account's token is its name.
async fn declared() -> Clouds {
    let clouds = Clouds::three(1).await;
    name_administrator(&clouds).await;
    let (secret, keys) = (secret_content(&[1; 32]).key.id().to_owned(), [tenant_key().public()]);
    let tenant = json!({ "confirm": "manual", "keys": keys, "maxPending": 5_000, "secret": secret, "unsigned": false });
    let mut operations = vec![put("tenant", "pay", &tenant)];
    for name in CLOUDS.into_iter().chain(["viewer"]) {
        let (keys, tokens) = ([key_of(name).public()], json!({ "only": { "hash": sha256(name.as_bytes()) } }));
        operations.push(put(
            "account",
            name,
            &json!({ "keys": keys, "tokens": tokens, "rights": { "pay": "viewer" } }),
        ));
    }
    operations.extend(CLOUDS.map(|cloud| put("confirmers", &format!("pay/{cloud}"), &json!({ "accounts": [cloud] }))));
    make(&clouds, 2, operations, false, &[[1; 32]]).await;
    clouds
}

/// Submits events to aws, and returns their receipts.
async fn submit(clouds: &Clouds, ids: impl Iterator<Item = usize>) -> Vec<Value> {
    let event = |id: usize| {
        let mut event = json!({ "id": format!("p{id}"), "payload": id });
        let (content, _) = tercet_core::cloudevents::from_plain(&pay(), event.to_string().as_bytes()).unwrap();
        event["signature"] = clouds.signature(&content);
        event
    };
    let batch = json!({ "events": Vec::from_iter(ids.map(event)) });
    let answer = clouds.post("aws-1", "/v1/tenants/pay/events/batch", &batch).await.expect(200).json();
    answer["results"].as_array().unwrap().iter().map(|result| result["ok"].clone()).collect()
}

fn signed(clouds: &Clouds, receipt: &Value, cloud: &str, by: &str) -> Value {
    let text = |name: &str| receipt[name].as_str().unwrap();
    let decision = Decision {
        event: EventKey::new("", text("id")).unwrap(),
        tag: text("tag").parse().unwrap(),
        content_hash: text("contentHash").parse().unwrap(),
        cloud: cloud.parse().unwrap(),
        verdict: Verdict::Confirm,
        reason: "checked".into(),
        account: by.into(),
        at: WallMillis(7),
    };
    json!(decision.sign(&clouds.directory.genesis.fed_id(), &pay(), &key_of(by)).unwrap())
}

/// Sends decisions with the viewer's token, and returns the code of each refusal.
async fn decide(clouds: &Clouds, node: &str, decisions: &[Value]) -> Vec<Value> {
    let mut call = json_request("POST", DECISIONS, &json!({ "decisions": decisions }));
    call.headers_mut().insert("authorization", "Bearer viewer".parse().unwrap());
    let answer = clouds.call(node, call).await;
    let codes = Vec::from_iter(answer.json()["refusals"].as_array().unwrap().iter().map(|it| it["code"].clone()));
    answer.expect(if codes.iter().all(Value::is_null) { 200 } else { 409 });
    codes
}

async fn waiting(clouds: &Clouds, node: &str) -> Vec<String> {
    let (mut ids, mut after) = (Vec::new(), 0);
    loop {
        let page = clouds.get(node, &format!("{WAITING}?after={after}&limit=7")).await.expect(200).json();
        ids.extend(page["events"].as_array().unwrap().iter().map(|event| event["id"].as_str().unwrap().to_owned()));
        after = page["next"].as_u64().unwrap();
        if page["hasMore"] == false {
            return ids;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_confirmers_signature_of_this_content_gets_a_vote_and_a_bad_decision_blocks_no_other() {
    let clouds = declared().await;
    let receipts = submit(&clouds, 0..2).await;
    let good = signed(&clouds, &receipts[0], "aws", "aws");
    let mut replayed = signed(&clouds, &receipts[1], "aws", "aws");
    replayed["signature"] = good["signature"].clone();
    let mut other_content = receipts[1].clone();
    other_content["contentHash"] = receipts[0]["contentHash"].clone();
    let mut padded = good.clone();
    padded["decision"]["reason"] = "x".repeat(2_000).into();
    let decisions = [
        replayed,
        signed(&clouds, &other_content, "aws", "aws"),
        signed(&clouds, &receipts[1], "aws", "viewer"),
        good.clone(),
        signed(&clouds, &receipts[1], "aws", "gcp"),
        signed(&clouds, &receipts[1], "gcp", "gcp"),
        padded,
    ];
    let codes =
        json!(["bad_signature", "unknown_content", "forbidden", null, "forbidden", "forbidden", "invalid_request"]);
    assert_eq!(json!(decide(&clouds, "aws-1", &decisions).await), codes);

    // The cluster's token is an administrator's.
    clouds.post("aws-1", "/v1/tenants/pay/events/p1/decision", &json!({ "verdict": "confirm" })).await.expect(403);
    let automatic =
        json!({ "id": "pay", "confirm": "auto", "keys": [tenant_key().public()], "unsigned": false, "max_pending": 9 });
    clouds.call("aws-1", json_request("PUT", "/v1/tenants/pay", &automatic)).await.expect(409);
    let shows = |event: &super::fixture::Answer| event.json()["confirmation"]["decisions"] == json!([good]);
    let event = clouds.until("gcp-1", "GET", "/v1/tenants/pay/events/p0", shows).await.json();
    assert_eq!((&event["level"], &event["confirmation"]["confirmers"]["gcp"]), (&json!("PENDING"), &json!(["gcp"])));
    assert_eq!(clouds.get("aws-1", "/v1/tenants/pay/events/p1").await.json()["votes"], json!([]));
}

#[tokio::test(start_paused = true)]
async fn the_waiting_list_has_exactly_the_undecided_events_without_this_clouds_vote() {
    let clouds = declared().await;
    let receipts = submit(&clouds, 0..100).await;
    clouds.until("gcp-1", "GET", "/v1/tenants/pay/events/p99", |seen| seen.status == 200).await;
    let ids = |keep: fn(&usize) -> bool| Vec::from_iter((0..100).filter(keep).map(|id| format!("p{id}")));
    assert_eq!(waiting(&clouds, "aws-1").await, ids(|_| true));
    for (cloud, step) in [("aws", 2), ("gcp", 3)] {
        let decisions = Vec::from_iter(receipts.iter().step_by(step).map(|it| signed(&clouds, it, cloud, cloud)));
        assert!(decide(&clouds, &format!("{cloud}-1"), &decisions).await.iter().all(Value::is_null));
    }
    clouds.until("azure-1", "GET", "/v1/tenants/pay/events/p96", |seen| seen.json()["level"] == "SEALED").await;
    // The second search skips what the first has found to be decided.
    for _ in 0..2 {
        assert_eq!(waiting(&clouds, "aws-1").await, ids(|id| id % 2 != 0));
        assert_eq!(waiting(&clouds, "azure-1").await, ids(|id| id % 6 != 0));
    }
    let refused = clouds.get("aws-1", "/v1/tenants/default/waiting").await.expect(409);
    assert_eq!(refused.json()["code"], "not_manual");
}

#[tokio::test(start_paused = true)]
async fn a_metric_gives_the_age_of_the_oldest_waiting_event_to_those_who_may_read_it() {
    let clouds = Clouds::one().await;
    clouds.put_tenant("gcp-1", &open_tenant("manual", "manual")).await;
    let age = async || {
        let text = clouds.get("gcp-1", "/metrics").await.text();
        let line =
            text.lines().find_map(|it| it.strip_prefix("tercet_oldest_waiting_event_seconds{tenant=\"manual\"} "));
        line.map(|seconds| seconds.parse::<f64>().unwrap() as u64)
    };
    assert_eq!(age().await, Some(0));
    for id in ["older", "newer"] {
        clouds.post("gcp-1", "/v1/tenants/manual/events", &json!({ "id": id })).await.expect(201);
        tokio::time::sleep(std::time::Duration::from_secs(30)).await;
    }
    assert_eq!(age().await, Some(60));
    clouds.post("gcp-1", "/v1/tenants/manual/events/older/decision", &json!({ "verdict": "reject" })).await.expect(200);
    assert_eq!(age().await, Some(30));
    let mut anonymous = request("GET", "/metrics").body(Body::empty()).unwrap();
    anonymous.headers_mut().remove("authorization");
    assert!(!clouds.call("gcp-1", anonymous).await.text().contains("manual"));
}
