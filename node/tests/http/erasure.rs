//! Erasure with real leaders: what the routes say before and after, and to whom.

use super::fixture::{Answer, CLOUDS, Clouds, json_request, request};
use super::rights::{declare, make, put};
use axum::body::Body;
use axum::http::Request;
use serde_json::json;

const EVENT: &str = "/v1/tenants/left/events/jane";
/// Accounts of `rights::declare`.
const VIEWER: &str = "a-1-0";
const OTHER_TENANT: &str = "a-0-3";

async fn get_as(clouds: &Clouds, token: &str, path: &str) -> Answer {
    call_as(clouds, token, request("GET", path).body(Body::empty()).unwrap()).await
}

async fn call_as(clouds: &Clouds, token: &str, mut call: Request<Body>) -> Answer {
    call.headers_mut().insert("authorization", format!("Bearer {token}").parse().unwrap());
    clouds.call("gcp-2", call).await
}

#[tokio::test(start_paused = true)]
async fn a_viewer_sees_what_is_left_of_an_erased_event_and_another_tenant_nothing() {
    let clouds = Clouds::three(3).await;
    declare(&clouds).await;
    let (event, status) = (json!({ "id": "jane", "payload": "Jane Doe" }), format!("{EVENT}/erasure"));
    clouds.post("aws-1", "/v1/tenants/left/events?wait=sealed", &event).await.expect(201);
    let before = clouds.until("gcp-2", "GET", &status, |it| it.json()["level"] == "SEALED").await.json();
    assert_eq!([&before["erased"], &before["payloadBytes"]], [&json!(false), &json!(10)]);
    let mistyped = get_as(&clouds, VIEWER, "/v1/tenants/left/events/nobody/erasure").await.expect(404).text();
    assert!(mistyped.contains("check the id") && !mistyped.contains("submit"), "{mistyped}");

    let order = put("erasure", &format!("left/{}", before["tag"].as_str().unwrap()), &json!({}));
    make(&clouds, 3, vec![order, put("snapshot-request", "cluster", &json!({ "serial": 1 }))], false, &[]).await;
    let is_gone =
        |it: &Answer| it.json()["nodes"].as_array().unwrap().iter().filter(|node| node["stage"] == "gone").count() == 3;
    for cloud in CLOUDS {
        clouds.until(&format!("{cloud}-1"), "GET", &status, is_gone).await;
    }
    let after = get_as(&clouds, VIEWER, &status).await.expect(200).json();
    assert_eq!((&after["order"]["cause"], after["payloadBytes"].is_null()), (&json!("request"), true));
    assert_eq!(after["votes"].as_array().unwrap().len(), 3);
    assert_eq!(get_as(&clouds, VIEWER, "/v1/tenants/left/erasure").await.expect(200).json()["erased"], 1);
    for query in ["", "?level=SEALED"] {
        let listed = get_as(&clouds, VIEWER, &format!("/v1/tenants/left/events{query}")).await.expect(200).json();
        assert_eq!(listed["events"], json!([]));
    }
    for rest in ["", "/contents", "/certificate"] {
        let refusal = get_as(&clouds, VIEWER, &format!("{EVENT}{rest}")).await;
        assert!(refusal.status.is_client_error() && refusal.text().contains("was erased on request"), "{refusal:?}");
        assert_eq!(refusal.json()["reason"], "erased");
    }
    let again = clouds.post("azure-3", "/v1/tenants/left/events", &event).await.expect(409).json();
    assert!(again["reason"] == "erased" && again.to_string().contains("was erased"), "{again}");
    let log =
        clouds.until("gcp-2", "GET", "/v1/tenants/left/audit/log", |it| it.json()["erased"].is_array()).await.json();
    assert_eq!(
        (&log["erased"][0]["tag"], &log["entries"], &log["blocked"]),
        (&before["tag"], &json!([]), &json!(false))
    );

    let levels = async |token, tenant: &str| {
        let asked = json!({ "events": [{ "source": "", "id": "nobody" }, { "source": "", "id": "jane" }] });
        call_as(&clouds, token, json_request("POST", &format!("/v1/tenants/{tenant}/events/levels"), &asked)).await
    };
    assert_eq!(
        levels(VIEWER, "left").await.expect(200).json(),
        json!({ "levels": [null, null], "erased": [1], "erasedTags": [before["tag"]] })
    );
    assert_eq!(levels(OTHER_TENANT, "right").await.expect(200).json(), json!({ "levels": [null, null] }));
    levels(OTHER_TENANT, "left").await.expect(403);
    let usage = "/v1/tenants/left/usage/events?from=0&to=100";
    get_as(&clouds, VIEWER, usage).await.expect(403);

    for path in [&status, "/v1/tenants/left/erasure", usage] {
        get_as(&clouds, OTHER_TENANT, path).await.expect(403);
    }
    for path in ["/v1/tenants/right/audit/log", "/v1/tenants/right/erasure", "/v1/objects"] {
        let seen = get_as(&clouds, OTHER_TENANT, path).await.expect(200).text();
        assert!(!seen.contains(before["tag"].as_str().unwrap()) && !seen.contains("\"erased\":1"), "{path}: {seen}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_undecided_event_is_rejected_and_erased_and_only_a_contested_one_raises_an_alert() {
    let clouds = Clouds::administered().await;
    let secret = tercet_core::register::change::secret_content(&[1; 32]).key.id().to_owned();
    let tenant = json!({ "confirm": "manual", "keys": [], "maxPending": 100, "secret": secret, "unsigned": true });
    clouds.declare_with("tenant", "left", tenant, &[[1; 32]]).await;
    let status = format!("{EVENT}/erasure");
    clouds.post("aws-1", "/v1/tenants/left/events", &json!({ "id": "jane", "payload": "Jane Doe" })).await.expect(201);
    let tag = clouds.until("gcp-1", "GET", &status, |it| it.json()["level"] == "PENDING").await.json()["tag"].take();
    clouds.declare("erasure", &format!("left/{}", tag.as_str().unwrap()), json!({})).await;
    for cloud in CLOUDS {
        clouds.until(&format!("{cloud}-1"), "GET", &status, |it| it.json()["erased"] == true).await;
        assert!(!clouds.get(&format!("{cloud}-1"), &format!("{EVENT}/contents")).await.text().contains("Jane"));
    }

    let event = clouds.post("aws-1", "/v1/tenants/left/events", &json!({ "id": "bob", "payload": 1 })).await.json();
    let rejection = json!({ "contentHash": event["contentHash"], "verdict": "reject" });
    for node in CLOUDS.map(|cloud| format!("{cloud}-1")) {
        clouds.until(&node, "GET", "/v1/tenants/left/events/bob", |it| it.status.is_success()).await;
        clouds.post(&node, "/v1/tenants/left/events/bob/decision", &rejection).await.expect(200);
    }
    let later_alerts = async || {
        tokio::time::sleep(std::time::Duration::from_secs(140)).await;
        clouds.get("aws-1", "/v1/alerts").await.text()
    };
    assert!(!later_alerts().await.contains("events.quarantined"));

    // Each cloud votes for a content of its own.
    CLOUDS.into_iter().for_each(|cloud| clouds.isolate(cloud));
    for cloud in CLOUDS {
        let (node, event) = (format!("{cloud}-1"), json!({ "id": "eve", "payload": cloud }));
        let hash = clouds.post(&node, "/v1/tenants/left/events", &event).await.json()["contentHash"].take();
        let confirmation = json!({ "contentHash": hash, "verdict": "confirm" });
        clouds.post(&node, "/v1/tenants/left/events/eve/decision", &confirmation).await.expect(200);
    }
    clouds.network.heal_all();
    let alerts = later_alerts().await;
    assert!(alerts.contains("events.quarantined") && alerts.contains("1 event is QUARANTINED"), "{alerts}");
}
