//! Reported requests, and figures that a caller supplies.

use super::fixture::{CLOUDS, Clouds};
use super::tenant_routes::{call_as, two_tenants};
use serde_json::{Value, json};
use std::time::Duration;
use tokio::time::sleep;

const REQUESTS: &str = "/v1/tenants/shop/services/web/requests";
const VALIDATE: &str = "/v1/tenants/shop/services/web/validate_sla_compliance";

async fn request_alerts(clouds: &Clouds) -> Vec<String> {
    sleep(Duration::from_secs(40)).await;
    clouds.alerts("gcp-1").await.into_iter().filter(|name| name.contains(".request-")).collect()
}

#[tokio::test(start_paused = true)]
async fn errors_that_two_clouds_were_told_raise_an_alert_and_are_deleted_with_the_service() {
    let clouds = two_tenants().await;
    let report =
        json!({ "source": "a", "at": clouds.now(), "requests": 200, "errors": 150, "latencyMs": { "25": 50 } });
    for (cloud, alerts) in CLOUDS.into_iter().zip([vec![], vec!["shop/web.request-errors"]]) {
        for _ in 0..2 {
            clouds.post(&format!("{cloud}-1"), REQUESTS, &report).await.expect(204);
        }
        assert_eq!(request_alerts(&clouds).await, alerts);
    }
    let hour = json!({ "window": "1h", "requests": 200, "errors": 150, "p95Ms": 25, "errorsPpm": 750_000, "broken": ["errors"] });
    assert_eq!(clouds.get("aws-1", REQUESTS).await.expect(200).json()["windows"][1], hour);
    let probed = clouds.get("aws-1", VALIDATE).await.expect(200).json();
    assert_eq!(probed["windows"][3]["broken"], json!([]), "reports do not count as probes");

    clouds.declare("service", "shop/web", Value::Null).await;
    clouds.post("aws-1", REQUESTS, &report).await.expect(404);
    assert_eq!(request_alerts(&clouds).await, [""; 0]);
    clouds.declare("service", "shop/web", json!({ "tier": "bronze" })).await;
    assert_eq!(clouds.get("aws-1", REQUESTS).await.json(), json!({ "windows": [] }));
}

#[tokio::test(start_paused = true)]
async fn only_operators_of_the_tenant_report_and_a_bad_report_says_what_is_wrong() {
    let clouds = two_tenants().await;
    let now = clouds.now().0;
    let report = json!({ "source": "a", "at": now, "requests": 10 });
    for (token, statuses) in [("operator", [204, 200, 200]), ("viewer", [403, 200, 200]), ("banker", [403; 3])] {
        let calls =
            [("POST", REQUESTS, &report), ("GET", REQUESTS, &Value::Null), ("POST", VALIDATE, &json!({ "p95Ms": 1 }))];
        for ((method, path, body), status) in calls.into_iter().zip(statuses) {
            call_as(&clouds, token, method, path, body).await.expect(status);
        }
    }
    for (field, value, advice) in [
        ("at", json!(now / 1_000), "Unix time in milliseconds"),
        ("at", json!(now + 600_000), "not in the future"),
        ("at", json!(now * 1_000), "Unix time in milliseconds"),
        ("errors", json!(11), "count errors as requests too"),
        ("latencyMs", json!({ "50": 8, "100": 10 }), "not cumulatively"),
    ] {
        let mut report = report.clone();
        report[field] = value;
        let answer = clouds.post("aws-1", REQUESTS, &report).await;
        assert!(answer.status.is_client_error() && answer.text().contains(advice), "{}", answer.text());
    }
}

#[tokio::test(start_paused = true)]
async fn supplied_figures_are_judged_by_the_tier_and_not_stored() {
    let clouds = two_tenants().await;
    let tier = clouds.get("aws-1", VALIDATE).await.json()["guarantees"].clone();
    let [p95, uptime, errors] = ["p95Ms", "uptimePpm", "errorsPpm"].map(|it| tier[it].as_u64().unwrap());
    for (figures, broken) in [
        (json!({ "p95Ms": p95, "uptimePpm": uptime, "errorsPpm": errors }), vec![]),
        (json!({ "p95Ms": p95 as f64 + 0.5 }), vec!["latency"]),
        (json!({ "uptimePpm": uptime - 1, "errorsPpm": errors + 1 }), vec!["uptime", "errors"]),
    ] {
        let verdict = clouds.post("aws-1", VALIDATE, &figures).await.expect(200).json();
        assert_eq!(verdict, json!({ "compliant": broken.is_empty(), "guarantees": tier, "broken": broken }));
    }
    for figures in [json!({}), json!({ "p95Ms": -1 }), json!({ "uptimePpm": 1_000_001 }), json!({ "uptime": 99.9 })] {
        clouds.post("aws-1", VALIDATE, &figures).await.expect(400);
    }
    assert_eq!(clouds.get("aws-1", REQUESTS).await.json(), json!({ "windows": [] }));
}
