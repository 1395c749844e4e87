//! The summary, the pages of services and devices, and the list of leaders, for administrators and for tenants.

use super::fixture::{Answer, Clouds, json_request, open_tenant, request};
use super::services::{placed, play};
use axum::body::Body;
use serde_json::{Value, json};
use tercet_core::register::change::secret_content;
use tercet_core::wire::sha256;

/// An account whose token is its name.
async fn declare_viewer(clouds: &Clouds, name: &str, tenant: &str) {
    let spec = json!({ "tokens": { "only": { "hash": sha256(name.as_bytes()) } }, "rights": { tenant: "viewer" } });
    clouds.declare("account", name, spec).await;
}

async fn declare_tenant(clouds: &Clouds, name: &str, secret: [u8; 32]) {
    let named = secret_content(&secret).key.id().to_owned();
    let tenant = json!({ "confirm": "auto", "keys": [], "maxPending": 9, "secret": named, "unsigned": true });
    clouds.declare_with("tenant", name, tenant, &[secret]).await;
}

async fn get_as(clouds: &Clouds, token: &str, path: &str) -> Answer {
    let mut call = request("GET", path).body(Body::empty()).unwrap();
    call.headers_mut().insert("authorization", format!("Bearer {token}").parse().unwrap());
    clouds.call("gcp-1", call).await
}

fn column(rows: &Value, pointer: &str) -> Vec<String> {
    rows.as_array().unwrap().iter().map(|row| row.pointer(pointer).unwrap().as_str().unwrap().to_owned()).collect()
}

#[tokio::test(start_paused = true)]
async fn the_summary_follows_a_device_that_dies_and_the_pages_put_it_first() {
    let clouds = placed().await;
    let get = async |path: &str| clouds.get("gcp-1", path).await.expect(200).json();
    let summary = get("/v1/dashboard").await;
    assert_eq!(summary["system_health"]["status"], "healthy", "{summary}");
    assert_eq!(summary["alert_summary"]["total_active"], 0);
    assert_eq!((&summary["services"]["healthy"], &summary["devices"]["alive"]), (&json!(1), &json!(4)));
    let score = get("/v1/tenants/shop/services/web").await["judgement"]["score"]["total"].as_f64().unwrap();
    let diversity = &summary["diversity_metrics"];
    assert!(score > 0.0 && diversity["diversity_score"] == score / 1000.0, "{diversity}");
    assert_eq!(diversity["vendor_distribution"], json!({ "amd": 1, "arm": 1, "intel": 2 }));
    assert_eq!(diversity["network_distribution"], json!({ "AS0": 1, "AS1": 1, "AS2": 1, "AS3": 1 }));
    assert_eq!(diversity["power_region_distribution"].as_object().unwrap().len(), 4);

    clouds.declare("service", "shop/api", json!({ "tier": "bronze" })).await;
    play(&clouds, 30, "acd", "ac").await;
    let summary = get("/v1/dashboard").await;
    assert_eq!(summary["system_health"]["status"], "degraded", "{summary}");
    assert_eq!(summary["system_health"]["reasons"][0], "1 device is dead");
    assert_eq!(summary["alert_summary"]["total_active"], clouds.alerts("gcp-1").await.len());
    let services = get("/v1/dashboard/services").await["services"].take();
    assert_eq!(column(&services, "/name"), ["shop/web", "shop/api"]);
    assert_eq!(column(&services, "/health"), ["degraded", "unmonitored"]);
    assert_eq!(services[0]["replicas"], json!({ "a": "runs", "b": "dead", "c": "runs" }));
    assert_eq!(column(&get("/v1/dashboard/devices").await["devices"], "/facts/id"), ["b", "a", "c", "d"]);

    let second = get("/v1/dashboard/services?offset=1&limit=1").await;
    assert_eq!((column(&second["services"], "/name"), &second["matching"]), (vec!["shop/api".into()], &json!(2)));
    assert_eq!(column(&get("/v1/dashboard/services?search=%20API").await["services"], "/name"), ["shop/api"]);
    assert_eq!(column(&get("/v1/dashboard/services?search=c").await["services"], "/name"), ["shop/web"]);
    clouds.get("gcp-1", "/v1/dashboard/devices?limit=501").await.expect(400);

    play(&clouds, 10, "", "").await;
    assert_eq!(get("/v1/dashboard").await["system_health"]["status"], "critical");
}

#[tokio::test(start_paused = true)]
async fn a_viewers_summary_has_nothing_of_other_tenants() {
    let clouds = placed().await;
    declare_tenant(&clouds, "other", [4; 32]).await;
    declare_viewer(&clouds, "ours", "shop").await;
    declare_viewer(&clouds, "theirs", "other").await;
    play(&clouds, 30, "acd", "ac").await;
    let get = async |token: &str, path: &str| get_as(&clouds, token, path).await.expect(200).json();

    let ours = get("ours", "/v1/dashboard").await;
    assert_eq!(ours["alert_summary"]["total_active"], 1, "the device's own alert is for administrators: {ours}");
    assert_eq!((&ours["services"]["degraded"], &ours["devices"]["total"]), (&json!(1), &json!(3)));
    let devices = get("ours", "/v1/dashboard/devices").await["devices"].take();
    assert_eq!(column(&devices, "/facts/id"), ["b", "a", "c"]);
    assert_eq!(devices[0]["heard_ms_ago"], Value::Null);

    let theirs = get("theirs", "/v1/dashboard").await;
    assert_eq!(theirs["system_health"]["status"], "healthy", "{theirs}");
    assert_eq!(theirs["alert_summary"]["total_active"], 0);
    assert_eq!(theirs["diversity_metrics"]["network_distribution"], json!({}));
    for list in ["services", "devices"] {
        assert_eq!(get("theirs", &format!("/v1/dashboard/{list}")).await, json!({ list: [], "matching": 0 }));
    }
}

#[tokio::test(start_paused = true)]
async fn a_lost_cloud_is_degraded_for_the_others_and_critical_for_itself() {
    let clouds = Clouds::administered().await;
    clouds.isolate("aws");
    let health = async |node: &str, status: &str| {
        let has_status = |answer: &Answer| answer.json()["system_health"]["status"] == status;
        clouds.until(node, "GET", "/v1/dashboard", has_status).await.json()["system_health"].take()
    };
    assert_eq!(
        health("gcp-1", "degraded").await["clouds"],
        json!({ "aws": "unreachable", "azure": "up", "gcp": "up" })
    );
    assert!(health("aws-1", "critical").await["reasons"][0].as_str().unwrap().contains("cut off"));
}

#[tokio::test(start_paused = true)]
async fn leaders_are_listed_in_pages_and_only_for_the_callers_tenants() {
    let clouds = Clouds::administered().await;
    declare_tenant(&clouds, "shop", [4; 32]).await;
    declare_viewer(&clouds, "ours", "shop").await;
    let others = Vec::from_iter((0..100).map(|at| format!("t-{at:03}")));
    for tenant in &others {
        clouds.put_tenant("gcp-1", &open_tenant(tenant, "auto")).await;
    }
    for tenant in others.iter().map(String::as_str).chain(["shop"]) {
        let lease = json!({ "scope": "global", "durationMs": 3000 });
        clouds.call("gcp-1", json_request("PUT", &format!("/v1/tenants/{tenant}/roles/db"), &lease)).await.expect(200);
    }
    let first = clouds.get("gcp-1", "/federation/leader").await.expect(200).json();
    assert_eq!((first["leaders"].as_array().unwrap().len(), &first["next"]), (100, &json!("t-098")));
    let last = clouds.get("gcp-1", "/federation/leader?after=t-098").await.expect(200).json();
    assert_eq!((column(&last["leaders"], "/tenant"), &last["next"]), (vec!["t-099".into()], &Value::Null));
    clouds.get("gcp-1", "/federation/leader?lease=db").await.expect(400);

    for query in ["", "?tenant=shop", "?after=a"] {
        let listed = get_as(&clouds, "ours", &format!("/federation/leader{query}")).await.expect(200).json();
        assert_eq!(column(&listed["leaders"], "/tenant"), ["shop"]);
        assert_eq!((&listed["leaders"][0]["lease"], &listed["leaders"][0]["scope"]), (&json!("db"), &json!("global")));
    }
    get_as(&clouds, "ours", "/federation/leader?tenant=t-000").await.expect(403);
}
