//! Placement by ports, capacity and clouds, decided by three clouds.

use super::fixture::{Clouds, json_request};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;
use tercet_core::register::change::secret_content;
use tercet_core::wire::sha256;

const SECRET: [u8; 32] = [3; 32];
const MIB: u64 = 1 << 20;

/// Devices without agents, each dearer than the one before, and each with 1 GiB.
async fn with_devices(devices: &[(&str, &str)]) -> Clouds {
    let clouds = Clouds::administered().await;
    let secret = secret_content(&SECRET).key.id().to_owned();
    let tenant = json!({ "confirm": "auto", "keys": [], "maxPending": 9, "secret": secret, "unsigned": true });
    clouds.declare_with("tenant", "shop", tenant, &[SECRET]).await;
    for (cost, (name, cloud)) in devices.iter().enumerate() {
        clouds.declare("device", name, json!({ "cloud": cloud, "costMilli": cost, "memoryBytes": 1024 * MIB })).await;
    }
    clouds
}

async fn service(clouds: &Clouds, name: &str) -> Value {
    clouds.get("gcp-1", &format!("/v1/tenants/shop/services/{name}")).await.expect(200).json()
}

async fn provision(clouds: &Clouds, name: &str) -> Value {
    let path = format!("/v1/tenants/shop/services/{name}/provision?timeoutMs=10000");
    clouds.post("aws-1", &path, &json!({})).await.expect(200).json()
}

#[tokio::test(start_paused = true)]
async fn services_that_wait_together_get_one_device_each_for_their_port() {
    let clouds = with_devices(&[]).await;
    for name in ["one", "two", "web"] {
        clouds.declare("service", &format!("shop/{name}"), json!({ "tier": "bronze", "ports": ["80"] })).await;
    }
    for device in ["a", "b"] {
        clouds.declare("device", device, json!({ "cloud": "aws" })).await;
    }
    tokio::time::sleep(Duration::from_secs(15)).await;
    let placed = [provision(&clouds, "one").await, provision(&clouds, "two").await];
    assert_eq!(placed.map(|it| it["allocated_devices"].clone()), [json!(["a"]), json!(["b"])]);
    let refused = provision(&clouds, "web").await;
    assert!(refused["reason"].as_str().unwrap().ends_with("port 80 is taken on 2 devices"), "{refused}");
    assert_eq!(clouds.alerts("gcp-1").await, ["shop/web.no-place"]);

    clouds.declare("service", "shop/two", Value::Null).await;
    assert_eq!(provision(&clouds, "web").await["allocated_devices"], json!(["b"]));
}

#[tokio::test(start_paused = true)]
async fn services_are_spread_until_the_memory_is_used_up() {
    let clouds = with_devices(&[("a", "aws"), ("b", "aws"), ("c", "aws")]).await;
    for at in 0..7 {
        clouds.declare("service", &format!("shop/s{at}"), json!({ "tier": "bronze", "memoryBytes": 400 * MIB })).await;
    }
    tokio::time::sleep(Duration::from_secs(15)).await;
    let mut hosted = BTreeMap::new();
    for at in 0..7 {
        let device = service(&clouds, &format!("s{at}")).await["devices"][0]["device"].clone();
        *hosted.entry(device.as_str().unwrap_or("none").to_owned()).or_insert(0) += 1;
    }
    assert_eq!(json!(hosted), json!({ "a": 2, "b": 2, "c": 2, "none": 1 }));
}

#[tokio::test(start_paused = true)]
async fn the_api_shows_what_each_cloud_takes_with_it_and_what_a_tier_requires() {
    let clouds = with_devices(&[("a", "aws"), ("b", "aws"), ("c", "aws"), ("d", "gcp")]).await;
    clouds.declare("tier", "own", json!({ "like": "bronze", "replicas": 3 })).await;
    clouds.declare("service", "shop/web", json!({ "tier": "own" })).await;
    let losses = json!([{ "cloud": "aws", "remaining": 1 }, { "cloud": "gcp", "remaining": 2 }]);
    assert_eq!(provision(&clouds, "web").await["cloud_losses"], losses);

    clouds.declare("tier", "own", json!({ "like": "bronze", "replicas": 3, "minClouds": 3 })).await;
    let refused = provision(&clouds, "web").await;
    assert!(
        refused["success"] == false && refused["reason"].to_string().contains("not in cloud aws or gcp"),
        "{refused}"
    );
    assert_eq!(clouds.alerts("gcp-1").await, ["shop/web.diversity", "shop/web.no-place"]);
    assert_eq!(service(&clouds, "web/compliance").await["compliant"], false);

    for (account, rights) in [("viewer", json!({ "shop": "viewer" })), ("outsider", json!({}))] {
        let tokens = json!({ "t": { "hash": sha256(account.as_bytes()) } });
        clouds.declare("account", account, json!({ "tokens": tokens, "rights": rights })).await;
    }
    let get = async |token: &str, path: &str| {
        let mut request = json_request("GET", path, &json!({}));
        request.headers_mut().insert("authorization", format!("Bearer {token}").parse().unwrap());
        clouds.call("aws-1", request).await
    };
    let shown = get("viewer", "/v1/tenants/shop/services/web").await.expect(200).json();
    assert_eq!(shown["cloudLosses"], losses);
    assert_eq!(shown["unmet"], json!(["the devices span only 2 of the 3 required clouds"]));
    get("outsider", "/v1/tenants/shop/services/web").await.expect(403);
    let tiers = get("viewer", "/v1/tiers").await.expect(200).json();
    assert_eq!(
        json!([tiers["tiers"]["own"]["replicas"], tiers["constraints"]["own"]["cloud"]]),
        json!([3, { "minDistinct": 3 }])
    );

    clouds.declare("device", "e", json!({ "cloud": "azure", "costMilli": 9 })).await;
    assert_eq!(provision(&clouds, "web").await["allocated_devices"], json!(["a", "d", "e"]));
}
