//! The status that devices report about their replicas.

use super::fixture::{CLOUDS, Clouds, json_request};
use serde_json::{Value, json};
use std::time::Duration;
use tercet_api::rollouts::RolloutState;
use tercet_api::services::ServiceList;
use tercet_api::tolerant;
use tercet_core::agents::{AgentSecret, Report, Standing};
use tercet_core::ids::Hash;
use tercet_core::register::change::secret_content;
use tercet_core::wire::sha256;

const SECRET: [u8; 32] = [3; 32];
const STATUS: &str = "/v1/devices/a/status";
const SERVICE: &str = "/v1/tenants/shop/services/web";

impl Clouds {
    /// Sends a `DeviceStatus` to one cloud, as a device does whose heartbeats have `boot` 1. Time must pass between two calls.
    pub async fn report_status(&self, cloud: &str, device: &str, status: &Value) {
        let body = json!({ "boot": 1, "sequence": self.now().0, "status": status });
        self.post(&format!("{cloud}-1"), &format!("/v1/devices/{device}/status"), &body).await.expect(200);
    }
}

/// The service shop/web on the device a, whose heartbeat says that it runs.
async fn placed() -> Clouds {
    let clouds = Clouds::administered().await;
    let secret = secret_content(&SECRET).key.id().to_owned();
    let tenant = json!({ "confirm": "auto", "keys": [], "maxPending": 9, "secret": secret, "unsigned": true });
    clouds.declare_with("tenant", "shop", tenant, &[SECRET]).await;
    clouds.declare("agent", "shop/a", json!({ "secret": secret })).await;
    clouds.declare("device", "a", json!({ "cloud": "aws", "agent": "shop/a" })).await;
    clouds.declare("service", "shop/web", json!({ "tier": "bronze", "image": "web:1" })).await;
    clouds.declare("placement", "shop/web", json!({ "devices": ["a"] })).await;
    heartbeat(&clouds, 1, "shop-web").await;
    clouds
}

async fn heartbeat(clouds: &Clouds, boot: u64, lease: &str) {
    let (tenant, agent, sent_at) = ("shop".parse().unwrap(), "a".parse().unwrap(), clouds.now());
    let standing = vec![Standing { lease: lease.parse().unwrap(), epoch: 0, ready: true, owns: None }];
    let report = Report { tenant, agent, boot, sequence: 1, sent_at, standing, mac: Hash([0; 32]) };
    let report = report.sign(&clouds.directory.genesis.fed_id(), &AgentSecret(SECRET));
    for cloud in CLOUDS {
        clouds.post(&format!("{cloud}-1"), "/federation/consensus", &json!(report)).await.expect(200);
    }
}

fn failing(error: &str) -> Value {
    json!({ "replicas": { "shop/web": { "phase": "failed", "error": error } } })
}

async fn state(clouds: &Clouds) -> Value {
    clouds.get("aws-1", SERVICE).await.expect(200).json()["devices"][0]["state"].take()
}

#[tokio::test(start_paused = true)]
async fn a_status_counts_until_another_run_of_the_agent_sends_a_heartbeat() {
    let clouds = placed().await;
    assert_eq!(state(&clouds).await, "runs");
    let error = format!("cannot pull web:1: {}manifest unknown", "because ".repeat(100));
    clouds.report_status("aws", "a", &failing(&error)).await;
    assert_eq!(state(&clouds).await, format!("does not run: {error}"));
    let service = clouds.get("aws-1", SERVICE).await.expect(200).json();
    assert_eq!((&service["replicas"]["a"]["error"], &service["definition"]["image"]), (&json!(error), &json!("web:1")));
    heartbeat(&clouds, 2, "shop-web").await;
    assert_eq!(state(&clouds).await, "runs", "the status is that of an earlier run");
}

#[tokio::test(start_paused = true)]
async fn a_repeated_or_late_status_writes_no_raft_entry() {
    let clouds = placed().await;
    let send = async |boot: u64, sequence: u64, error: &str| {
        let body = json!({ "boot": boot, "sequence": sequence, "status": failing(error) });
        clouds.post("aws-1", STATUS, &body).await.expect(200).json()["boot"].take()
    };
    send(5, 2, "latest").await;
    tokio::time::sleep(Duration::from_secs(60)).await;
    let applied = clouds.nodes["aws-1"].api.replica.applied();
    let before = *applied.borrow();
    assert_eq!([send(5, 2, "latest").await, send(5, 1, "late").await, send(4, 9, "earlier run").await], [5, 5, 5]);
    assert_eq!(*applied.borrow(), before);
    assert_eq!(state(&clouds).await, "does not run: latest");
}

#[tokio::test(start_paused = true)]
async fn only_a_devices_own_account_reports_its_status() {
    let clouds = placed().await;
    for (account, rights) in
        [("own", json!({})), ("viewer", json!({ "shop": "viewer" })), ("admin", json!({ "shop": "tenant-admin" }))]
    {
        let tokens = json!({ "t": { "hash": sha256(account.as_bytes()) } });
        clouds.declare("account", account, json!({ "tokens": tokens, "rights": rights })).await;
    }
    clouds.declare("device", "b", json!({ "cloud": "aws" })).await;
    clouds.declare("enrolment", "a", json!({ "account": "own" })).await;
    let body = json!({ "boot": 1, "sequence": 1, "status": {} });
    for (account, device, status) in [("viewer", "a", 404), ("admin", "a", 404), ("own", "b", 404), ("own", "a", 200)] {
        let mut request = json_request("POST", &format!("/v1/devices/{device}/status"), &body);
        request.headers_mut().insert("authorization", format!("Bearer {account}").parse().unwrap());
        clouds.call("aws-1", request).await.expect(status);
    }
    clouds.post("aws-1", "/v1/devices/unknown/status", &body).await.expect(404);
    let unnamed = json!({ "boot": 1, "sequence": 2, "status": { "replicas": { "web": {} } } });
    clouds.post("aws-1", STATUS, &unnamed).await.expect(400);
}

#[tokio::test(start_paused = true)]
async fn a_device_whose_agent_only_runs_roles_cannot_run_containers() {
    let clouds = placed().await;
    for role in ["shop/shop-web", "shop/db"] {
        clouds.declare("role", role, json!({ "scope": "global", "leaseMs": 3_000 })).await;
    }
    assert_eq!(state(&clouds).await, "runs", "the service's key is also the name of a role");
    heartbeat(&clouds, 2, "db").await;
    assert!(state(&clouds).await.as_str().unwrap().contains("run `tercet device run` instead"));
}

#[tokio::test(start_paused = true)]
async fn a_client_reads_answers_with_unknown_fields_and_lists_with_an_unreadable_item() {
    let list = placed().await.get("aws-1", "/v1/services").await.expect(200).json();
    let (known, mut newer) = (serde_json::from_value::<ServiceList>(list.clone()).unwrap(), list);
    for part in ["", "/definition", "/guarantees", "/devices/0/facts"] {
        newer["services"][0].pointer_mut(part).unwrap()["later"] = json!({ "a": [1] });
    }
    assert_eq!(tolerant::from_value::<ServiceList>(&newer).unwrap(), known);
    let mut unreadable = newer["services"][0].clone();
    unreadable["replicas"] = json!({ "a": { "phase": "hibernating" } });
    newer["services"].as_array_mut().unwrap().insert(0, unreadable);
    assert!(tolerant::from_value::<ServiceList>(&newer).is_err());
    assert_eq!(tolerant::page(newer.to_string().as_bytes()).unwrap(), (known, 1));
    assert_eq!(tolerant::from_value::<RolloutState>(&json!("paused")).unwrap().as_str(), "unknown");
}
