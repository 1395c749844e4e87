//! Agents and devices with keys: a cloud that knows their HMAC secret, and every request that they sent to it, cannot speak for them.

use super::fixture::{Answer, CLOUDS, Clouds, json_request};
use serde_json::{Value, json};
use std::time::Duration;
use tercet_core::agents::{AgentSecret, Deployment, DeploymentSignature, Report, Request, RequestSignature};
use tercet_core::ids::Hash;
use tercet_core::register::change::secret_content;
use tercet_core::signature::SigningKey;

const SECRET: [u8; 32] = [3; 32];
const REPORT: &str = "/federation/consensus";
const STATUS: &str = "/v1/devices/a/status";
const FAR_AHEAD: u64 = (1 << 53) - 1;

fn key() -> SigningKey {
    SigningKey::from_seed(&[4; 32])
}

/// The agent shop/a, with or without its key.
async fn declare_agent(clouds: &Clouds, has_key: bool) {
    let mut spec = json!({ "secret": secret_content(&SECRET).key.id() });
    if has_key {
        spec["key"] = json!(key().public());
    }
    clouds.declare("agent", "shop/a", spec).await;
}

async fn with_agent(has_key: bool) -> Clouds {
    let clouds = Clouds::administered().await;
    let secret = secret_content(&SECRET).key.id().to_owned();
    let tenant = json!({ "confirm": "auto", "keys": [], "maxPending": 9, "secret": secret, "unsigned": true });
    clouds.declare_with("tenant", "shop", tenant, &[SECRET]).await;
    declare_agent(&clouds, has_key).await;
    clouds
}

fn report(clouds: &Clouds, boot: u64, sequence: u64) -> Value {
    let (tenant, agent, sent_at) = ("shop".parse().unwrap(), "a".parse().unwrap(), clouds.now());
    let report = Report { tenant, agent, boot, sequence, sent_at, standing: vec![], mac: Hash([0; 32]) };
    json!(report.sign(&clouds.directory.genesis.fed_id(), &AgentSecret(SECRET)))
}

/// Sends a request that was signed for one cloud to the cloud `to`.
async fn send(clouds: &Clouds, signed_for: &str, to: &str, path: &str, body: &Value) -> Answer {
    let (fed, cloud, text) = (clouds.directory.genesis.fed_id(), signed_for.parse().unwrap(), body.to_string());
    let signature = Request { fed: &fed, cloud: &cloud, path, body: text.as_bytes() }.sign(&key(), clouds.now());
    let mut request = json_request("POST", path, body);
    request.headers_mut().insert(RequestSignature::HEADER, signature.to_string().parse().unwrap());
    clouds.call(&format!("{to}-1"), request).await
}

#[tokio::test(start_paused = true)]
async fn no_cloud_speaks_for_a_device_with_a_key_and_earlier_forgeries_do_not_lock_it_out() {
    let clouds = with_agent(false).await;
    clouds.declare("device", "a", json!({ "cloud": "aws", "agent": "shop/a" })).await;
    let bodies =
        |boot| [(REPORT, report(&clouds, boot, 1)), (STATUS, json!({ "boot": boot, "sequence": 1, "status": {} }))];
    for (path, forged) in bodies(FAR_AHEAD - 1) {
        clouds.post("gcp-1", path, &forged).await.expect(200);
    }
    declare_agent(&clouds, true).await;
    for (path, forged) in bodies(FAR_AHEAD) {
        assert_eq!(clouds.post("gcp-1", path, &forged).await.json()["code"], "bad_signature");
        assert_eq!(send(&clouds, "aws", "gcp", path, &forged).await.json()["code"], "bad_signature");
    }
    let [(_, heartbeat), (_, status)] = bodies(1);
    assert_eq!(send(&clouds, "gcp", "gcp", STATUS, &status).await.expect(200).json()["boot"], 1);
    assert_eq!(send(&clouds, "gcp", "gcp", REPORT, &heartbeat).await.expect(200).json()["agent"]["boot"], 1);
    assert_eq!(send(&clouds, "gcp", "gcp", REPORT, &heartbeat).await.json()["code"], "replayed_report");
}

#[tokio::test(start_paused = true)]
async fn the_hmac_of_an_agent_ends_when_two_clouds_have_seen_it_sign() {
    let clouds = with_agent(true).await;
    for (sequence, cloud, status) in [(1, "aws", 200), (2, "azure", 403)] {
        send(&clouds, cloud, cloud, REPORT, &report(&clouds, 1, sequence)).await.expect(200);
        tokio::time::sleep(Duration::from_secs(20)).await;
        clouds.post("gcp-1", REPORT, &report(&clouds, 1, sequence)).await.expect(status);
    }
    declare_agent(&clouds, false).await;
    clouds.post("gcp-1", REPORT, &report(&clouds, 1, 3)).await.expect(200);
    tokio::time::sleep(Duration::from_secs(20)).await;
    assert_eq!(clouds.get("gcp-1", "/v1/objects?kind=signing").await.expect(200).json()["objects"], json!([]));
}

#[tokio::test(start_paused = true)]
async fn a_deployment_is_stored_with_its_signature() {
    let (clouds, path) = (with_agent(true).await, "/v1/tenants/shop/roles/db/deployment");
    clouds.declare("role", "shop/db", json!({ "scope": "global", "leaseMs": 3_000 })).await;
    let (fed, tenant, role) = (clouds.directory.genesis.fed_id(), "shop".parse().unwrap(), "db".parse().unwrap());
    let deployment = Deployment::new(1, 1, "db:1".into(), "db:0".into());
    let mac = deployment.mac(&fed, &tenant, &role, &AgentSecret(SECRET));
    for (key, status) in [(SigningKey::from_seed(&[9; 32]), 403), (key(), 200)] {
        let mut request = json_request("POST", path, &json!({ "mac": mac, "agent": "a", "deployment": deployment }));
        let signature = hex::encode(deployment.sign(&fed, &tenant, &role, &key).0);
        request.headers_mut().insert(DeploymentSignature::HEADER, signature.parse().unwrap());
        clouds.call("aws-1", request).await.expect(status);
    }
    let signed = json!({ "agent": "a", "signature": deployment.sign(&fed, &tenant, &role, &key()) });
    assert_eq!(clouds.get("aws-1", path).await.expect(200).json()["signed"], signed);
}

#[tokio::test(start_paused = true)]
async fn all_clouds_name_the_same_height_for_an_assignment_and_a_higher_one_for_its_removal() {
    let clouds = with_agent(true).await;
    clouds.declare("device", "a", json!({ "cloud": "aws" })).await;
    clouds.declare("service", "shop/web", json!({ "tier": "bronze" })).await;
    clouds.declare("placement", "shop/web", json!({ "devices": ["a"] })).await;
    let changed = async || {
        tokio::time::sleep(Duration::from_secs(20)).await;
        let mut all = Vec::new();
        for cloud in CLOUDS {
            let details = clouds.get(&format!("{cloud}-1"), "/v1/devices/a?removed=shop/web").await.expect(200).json();
            all.push((
                details["changed"]["shop/web"].as_u64().unwrap(),
                details["assignments"]["shop/web"].is_object(),
            ));
        }
        assert_eq!(all, [all[0]; 3]);
        all[0]
    };
    let (placed, is_assigned) = changed().await;
    clouds.declare("device", "b", json!({ "cloud": "aws" })).await;
    assert_eq!((changed().await, is_assigned), ((placed, true), true));
    clouds.declare("placement", "shop/web", json!({ "devices": ["b"] })).await;
    let (removed, is_assigned) = changed().await;
    assert!(removed > placed && !is_assigned);
    clouds.get("aws-1", "/v1/devices/a?removed=web").await.expect(400);
}
