//! Proposals from a snapshot, automatic steps by two clouds, and who may read about either.

use super::fixture::{Answer, CLOUDS, Clouds, request};
use super::tenant_routes::{call_as, two_tenants};
use axum::body::Body;
use serde_json::{Value, json};
use std::time::Duration;
use tercet_core::billing::Day;
use tercet_core::time::DAY_MS;
use tokio::time::sleep;

const PROPOSALS: &str = "/v1/pricing/proposals";
const HISTORY: &str = "/v1/pricing/history";
/// Digits of the cost. The margin is 0.0877.
const COST: &str = "9123";

/// Usage goes to the tenant shop. The customer acme has the tenant bank.
async fn declared() -> Clouds {
    let clouds = two_tenants().await;
    clouds.declare("meter", "tokens", json!({ "tenant": "shop", "type": "llm", "quantity": "tokens" })).await;
    let price = json!({ "meter": "tokens", "price": "1", "cost": format!("0.{COST}"), "from": "2020-01-01" });
    clouds.declare("price", "tokens", price).await;
    clouds.declare("customer", "acme", json!({ "tenant": "bank" })).await;
    clouds
}

/// Reports 10,000 tokens, and waits until they are counted.
async fn report(clouds: &Clouds, id: &str, time: &str) {
    let event = json!({ "specversion": "1.0", "source": "/gateway", "id": id, "type": "llm", "subject": "acme",
        "time": time, "data": { "tokens": 10_000 } });
    let call = request("POST", "/v1/tenants/shop/events").header("content-type", "application/cloudevents+json");
    assert!(clouds.call("aws-1", call.body(Body::from(event.to_string())).unwrap()).await.status.is_success());
    sleep(Duration::from_secs(80)).await;
}

async fn snapshot(clouds: &Clouds, serial: u64) {
    clouds.declare("snapshot-request", "cluster", json!({ "serial": serial })).await;
    sleep(Duration::from_secs(30)).await;
}

async fn acme(clouds: &Clouds, node: &str) -> Value {
    clouds.get(node, PROPOSALS).await.expect(200).json()["customers"][0].take()
}

/// The automatic steps, once all clocks are this many days ahead.
async fn steps_on(clouds: &Clouds, day: u64) -> Vec<String> {
    clouds.nodes.values().for_each(|node| node.wall.set_off((day * DAY_MS) as i64));
    sleep(Duration::from_secs(40)).await;
    let history = clouds.get("gcp-1", HISTORY).await.expect(200).json();
    let automatic = history["entries"].as_array().unwrap().iter().filter(|entry| entry["verdict"] == "automatic");
    automatic.rev().map(|entry| entry["change"].as_str().unwrap().to_owned()).collect()
}

#[tokio::test(start_paused = true)]
async fn an_old_month_gets_the_same_proposals_on_all_clouds_once_it_is_in_a_snapshot() {
    let unused = two_tenants().await.get("aws-1", PROPOSALS).await.expect(200).json();
    assert!(unused["unavailable"].as_str().unwrap().contains("`tercet audit snapshot`"), "{unused}");
    let clouds = declared().await;
    snapshot(&clouds, 1).await;
    report(&clouds, "1", "2021-03-04T05:06:07Z").await;
    assert!(acme(&clouds, "aws-1").await["notes"][0].as_str().unwrap().contains("has no usage"));
    snapshot(&clouds, 2).await;
    let assessed = acme(&clouds, "aws-1").await;
    assert_eq!(assessed["usage"]["outcome"]["margin"], "0.0877");
    assert_eq!(assessed["proposals"][0]["change"], "tier bronze -> silver");
    report(&clouds, "2", "2021-03-04T05:06:08Z").await;
    for cloud in CLOUDS {
        assert_eq!(acme(&clouds, &format!("{cloud}-1")).await, assessed, "later usage waits for the next snapshot");
    }

    clouds.declare("pricing", "cluster", json!({ "autoPricing": true })).await;
    assert_eq!(steps_on(&clouds, 0).await, [""; 0]);
    assert_eq!(acme(&clouds, "aws-1").await["notes"], json!(["no automatic step: its usage is more than 30 days old"]));
    clouds.declare("scenario", "strict", json!({ "penaltyPpm": 100_000 })).await;
    clouds.declare("pricing-decision", "acme.tier", json!({ "verdict": "rejected", "change": "tier" })).await;
    for (day, topics) in [(29, &["price", "scenario"][..]), (30, &["tier", "price", "scenario"])] {
        steps_on(&clouds, day).await;
        let assessed = acme(&clouds, "aws-1").await;
        let found = Vec::from_iter(assessed["proposals"].as_array().unwrap().iter().map(|it| it["topic"].clone()));
        assert_eq!(found, topics);
    }
    clouds.get("aws-1", &format!("{PROPOSALS}?customer=nobody")).await.expect(404);
}

#[tokio::test(start_paused = true)]
async fn two_clouds_step_towards_the_margin_while_it_is_on_and_invoices_follow() {
    let clouds = declared().await;
    let today = Day::of(clouds.now());
    report(&clouds, "1", &clouds.now().to_rfc3339()).await;
    snapshot(&clouds, 1).await;
    assert_eq!(steps_on(&clouds, 0).await, [""; 0], "it is off by default");
    clouds.declare("pricing", "cluster", json!({ "autoPricing": true })).await;
    let steps = ["price +5% (factor 1 -> 1.05)", "price +4.8% (factor 1.05 -> 1.1)"];
    assert_eq!(steps_on(&clouds, 0).await, steps[..1]);
    clouds.isolate("azure");
    for (day, count) in [(6, 1), (7, 2), (14, 2)] {
        assert_eq!(steps_on(&clouds, day).await, steps[..count], "day {day}");
    }
    clouds.network.heal_all();
    clouds.until("azure-1", "GET", HISTORY, |answer| answer.json()["entries"][1].is_object()).await;

    report(&clouds, "late", &today.next().start().to_rfc3339()).await;
    let usage = clouds.get("aws-1", &format!("/v1/customers/acme/usage?month={}", today.month())).await;
    assert_eq!(usage.expect(200).json()["revenue"].as_str().unwrap().parse::<f64>(), Ok(20_500.0));
    clouds.declare("pricing", "cluster", json!({ "autoPricing": false })).await;
    assert_eq!(steps_on(&clouds, 30).await, steps);
    clouds.declare("pricing", "cluster", json!({ "autoPricing": true })).await;
    assert_eq!(steps_on(&clouds, 30).await.len(), 3);
}

#[tokio::test(start_paused = true)]
async fn no_account_of_a_tenant_reads_a_proposal_a_cost_or_a_margin() {
    let clouds = declared().await;
    clouds.declare("pricing", "cluster", json!({ "autoPricing": true })).await;
    report(&clouds, "1", &clouds.now().to_rfc3339()).await;
    snapshot(&clouds, 1).await;
    let reason = acme(&clouds, "aws-1").await["proposals"][0]["reason"].take();
    assert!(reason.as_str().unwrap().contains(COST), "{reason}");
    clouds
        .declare("pricing-decision", "acme.tier", json!({ "verdict": "rejected", "change": "", "reason": reason }))
        .await;
    let entries = clouds.get("aws-1", HISTORY).await.json()["entries"].take();
    let (decision, step) = (entries[0]["id"].as_str().unwrap(), entries[1]["id"].as_str().unwrap());
    assert!(entries[1]["why"].as_str().unwrap().starts_with("automatic pricing, by snapshot "), "{entries}");
    for token in ["viewer", "operator", "banker"] {
        let get = async |path: &str| -> Answer { call_as(&clouds, token, "GET", path, &Value::Null).await };
        for path in [PROPOSALS, HISTORY] {
            for query in ["", "?customer=acme", "?customer=nobody"] {
                get(&format!("{path}{query}")).await.expect(403);
            }
        }
        for object in ["pricing/cluster", "adjustment/acme", "pricing-decision/acme.tier"] {
            get(&format!("/v1/objects/{object}")).await.expect(404);
            get(&format!("/v1/objects/{object}/history")).await.expect(404);
        }
        get(&format!("/v1/changes/{decision}")).await.expect(404);
        get(&format!("/v1/changes/{step}")).await.expect(404);
        get(&format!("/v1/tenants/system/events/{decision}?source=/changes")).await.expect(403);
        for path in ["/v1/objects?deleted=true", "/v1/alerts"] {
            let text = get(path).await.expect(200).text();
            assert!(!["margin", "cost", "acme", "pricing"].iter().any(|it| text.contains(it)), "{text}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn no_rise_is_proposed_on_top_of_a_scheduled_one_that_restores_the_margin() {
    let clouds = declared().await;
    report(&clouds, "1", "2021-03-04T05:06:07Z").await;
    snapshot(&clouds, 1).await;

    for (from, price, margin, proposes) in
        [("2997", "0.5", "0.0877", true), ("2998", "1.2", "0.2398", true), ("2999", "2", "0.5438", false)]
    {
        clouds
            .declare("price", from, json!({ "meter": "tokens", "price": price, "from": format!("{from}-01-01") }))
            .await;
        let assessed = acme(&clouds, "aws-1").await;
        assert_eq!(assessed["usage"]["outcome"]["margin"], margin);
        assert_eq!(assessed["proposals"][0].is_object(), proposes, "{assessed}");
    }
}
