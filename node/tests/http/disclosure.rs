//! What answers leave out: costs and other customers' tiers for a customer, and most of a large input in a refusal.

use super::access::{as_user, get};
use super::admitting::by_user;
use super::fixture::{Clouds, json_request};
use super::rights::{put, signed};
use serde_json::json;
use tercet_core::quote::MAX_REFUSAL_BYTES;
use tercetd_http::internal::document;

const COST: &str = "987654321";

/// Every path that the API reads, once for each name. Streams have no end.
fn paths() -> Vec<String> {
    let document = serde_json::to_value(document()).unwrap();
    let readable = document["paths"].as_object().unwrap().iter().filter(|(_, item)| item["get"].is_object());
    let patterns = readable.map(|(path, _)| path).filter(|path| *path != "/v1/watch");
    let names = [
        ("service", "left%2Fweb"),
        ("placement", "left%2Fweb"),
        ("device", "web"),
        ("tier", "rival-deal"),
        ("customer", "rival"),
        ("customer", "acme"),
    ];
    let filled = |path: &String| {
        names.map(|(kind, name)| path.replace("{tenant}", "left").replace("{kind}", kind).replace("{name}", name))
    };
    patterns.flat_map(filled).map(|path| path.replace(['{', '}'], "")).collect()
}

#[tokio::test(start_paused = true)]
async fn a_customer_reads_no_device_cost_and_no_tier_of_another_customer() {
    let clouds = Clouds::administered().await;
    clouds.declare_two_tenants().await;
    clouds.grant(json!({ "left": "tenant-admin" })).await;
    clouds.declare("device", "web", json!({ "cloud": "aws", "costMilli": COST.parse::<u64>().unwrap() })).await;
    for tier in ["single", "agreed", "rival-deal", "rival-jobs"] {
        clouds.declare("tier", tier, json!({ "like": "bronze", "replicas": 1, "level": "NONE" })).await;
    }
    clouds.declare("customer", "acme", json!({ "tenant": "left", "tier": "agreed" })).await;
    clouds.declare("customer", "rival", json!({ "tenant": "right", "tier": "rival-deal" })).await;
    clouds.declare("service", "right/jobs", json!({ "tier": "rival-jobs" })).await;
    clouds.declare("service", "left/web", json!({ "tier": "single" })).await;
    for path in ["/v1/tenants/left/services/web", "/v1/services", "/v1/dashboard/devices"] {
        clouds.until("aws-1", "GET", path, |answer| answer.text().contains(COST)).await;
        assert!(clouds.call("aws-1", get(path)).await.expect(200).text().contains("\"costMilli\":0"), "{path}");
    }
    for path in paths() {
        let answer = clouds.call("aws-1", get(&path)).await.text();
        assert!(!answer.contains(COST) && (path.contains("rival") || !answer.contains("rival")), "{path}: {answer}");
        assert!(!path.contains("rival") || !answer.contains("priceMilli"), "{path}: {answer}");
    }
    let listed = clouds.call("aws-1", get("/v1/tiers")).await.expect(200).json();
    let names = Vec::from_iter(listed["tiers"].as_object().unwrap().keys().map(String::as_str));
    assert_eq!(names, ["agreed", "bronze", "gold", "silver", "single"]);
    assert!(clouds.get("aws-1", "/v1/tiers").await.text().contains("rival-deal"));

    let guess = async |tier: &str| {
        let operations = vec![put("service", "left/spy", &json!({ "tier": tier }))];
        let dry = as_user(json_request("POST", "/v1/dry-runs", &json!({ "changes": [operations] })));
        let real = clouds.submit_as_user("aws-1", &by_user(&clouds, operations, &[])).await.expect(422);
        [clouds.call("aws-1", dry).await, real].map(|answer| answer.text().replace(tier, ""))
    };
    assert_eq!(guess("rival-deal").await, guess("no-such-tier").await);
}

#[tokio::test(start_paused = true)]
async fn a_refusal_quotes_little_of_a_large_input() {
    let clouds = Clouds::administered().await;
    clouds.declare_two_tenants().await;
    clouds.declare("queue", "left/jobs", json!({ "home": "aws", "guarantee": "at-least-once" })).await;
    let large = "x".repeat(100_000);
    let operation = put("queue", "left/other", &json!({ &large: 1 }));
    for (path, body) in [
        ("/v1/objects", json!({ &large: 1 })),
        ("/v1/objects", signed(&clouds, 7, vec![operation.clone()], false, &[])),
        ("/v1/objects", signed(&clouds, 8, vec![put(&large, "a", &json!({}))], false, &[])),
        ("/v1/dry-runs", json!({ "changes": [[operation]] })),
        ("/v1/tenants/left/events", json!({ "id": "a", &large: 1 })),
        ("/v1/tenants/left/events/batch", json!({ "events": [{ "id": large }] })),
        ("/v1/queues/left/jobs/messages", json!({ "messages": [{ "id": large }] })),
    ] {
        let answer = clouds.post("aws-1", path, &body).await.text();
        assert!(answer.contains("invalid_request"), "{path}: {answer:.500}");
        assert!(answer.len() < 2 * MAX_REFUSAL_BYTES + 500, "{path}: {} bytes", answer.len());
    }
}
