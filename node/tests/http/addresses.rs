//! An address gives verified facts only if an administrator declared it, or two clouds see the device's heartbeats come from it.

use super::admitting::by_user;
use super::fixture::{CLOUDS, Clouds, json_request};
use super::rights::put;
use serde_json::{Value, json};
use std::time::Duration;
use tercet_core::agents::{AgentSecret, Report};
use tercet_core::ids::Hash;
use tercet_core::register::change::secret_content;
use tercetd_http::internal::Source;

const VAULT: &str = "192.0.2.7";
const OUTSIDE: &str = "198.51.100.7";

/// The account `user` is enrolled for the device `rack`, and claims an address in the network `vault`.
async fn claiming(nodes_per_cloud: usize) -> Clouds {
    let clouds = Clouds::three(nodes_per_cloud).await;
    super::rights::name_administrator(&clouds).await;
    clouds.declare_two_tenants().await;
    clouds.grant(json!({})).await;
    clouds.declare("agent", "left/rack", json!({ "secret": secret_content(&[1; 32]).key.id() })).await;
    clouds.declare("device", "rack", device(None)).await;
    clouds.declare("enrolment", "rack", json!({ "account": "user" })).await;
    clouds.declare("network", "vault", json!({ "range": "192.0.2.0/24", "asn": 64_501 })).await;
    change_itself(&clouds, &device(Some(VAULT))).await;
    clouds
}

fn device(address: Option<&str>) -> Value {
    json!({ "cloud": "aws", "agent": "left/rack", "address": address })
}

async fn change_itself(clouds: &Clouds, spec: &Value) {
    let mut operation = put("device", "rack", spec);
    let there = clouds.get("aws-1", "/v1/objects/device/rack").await.json();
    operation.replaces = Some(there["hash"].as_str().unwrap().parse().unwrap());
    clouds.submit_as_user("aws-1", &by_user(clouds, vec![operation], &[])).await.expect(200);
}

/// For so many seconds each cloud gets heartbeats from its address, if it has one. Returns what is then known of the network.
async fn network_after(clouds: &Clouds, seconds: u64, sources: [Option<&str>; 3]) -> Value {
    for _ in 0..seconds {
        for (cloud, source) in CLOUDS.iter().zip(sources) {
            let Some(source) = source else { continue };
            let (tenant, agent, sent_at) = ("left".parse().unwrap(), "rack".parse().unwrap(), clouds.now());
            let (standing, mac) = (Vec::new(), Hash([0; 32]));
            let report = Report { tenant, agent, boot: 1, sequence: sent_at.0, sent_at, standing, mac };
            let report = report.sign(&clouds.directory.genesis.fed_id(), &AgentSecret([1; 32]));
            let mut request = json_request("POST", "/federation/consensus", &json!(report));
            request.extensions_mut().insert(Source(source.parse().unwrap()));
            let leader = clouds.leader(cloud).await;
            let follower = clouds.nodes.keys().find(|node| node.starts_with(cloud) && **node != leader);
            clouds.call(follower.unwrap_or(&leader), request).await.expect(200);
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    clouds.get("gcp-1", "/v1/devices/rack").await.expect(200).json()["reasons"][0].clone()
}

fn is_verified(network: &Value) -> bool {
    network["known"]["evidence"] == "verified"
}

#[tokio::test(start_paused = true)]
async fn a_claimed_address_counts_only_while_two_clouds_see_heartbeats_from_it() {
    let clouds = claiming(3).await;
    assert!(!is_verified(&network_after(&clouds, 10, [None; 3]).await));
    let unseen = network_after(&clouds, 10, [Some(VAULT), Some(OUTSIDE), Some(OUTSIDE)]).await;
    assert!(!is_verified(&unseen) && unseen["why"].to_string().contains("claims 192.0.2.7"), "{unseen}");
    let seen = network_after(&clouds, 10, [Some(VAULT), Some("::ffff:192.0.2.7"), Some(OUTSIDE)]).await;
    assert!(is_verified(&seen) && seen["why"] == "192.0.2.7 found in network vault", "{seen}");
    assert!(is_verified(&network_after(&clouds, 70, [None; 3]).await), "silence refutes nothing");
    assert!(!is_verified(&network_after(&clouds, 10, [Some(OUTSIDE); 3]).await));
}

#[tokio::test(start_paused = true)]
async fn an_administrator_vouches_for_an_address_only_by_setting_it() {
    let clouds = claiming(1).await;
    let counts = async || is_verified(&network_after(&clouds, 10, [Some(OUTSIDE); 3]).await);
    let mut costed = device(Some(VAULT));
    costed["costMilli"] = 5.into();
    clouds.declare("device", "rack", costed).await;
    assert!(!counts().await);

    clouds.declare("device", "rack", device(None)).await;
    clouds.declare("device", "rack", device(Some(VAULT))).await;
    let mut measured = device(Some(VAULT));
    measured["cpuMilli"] = 4_000.into();
    change_itself(&clouds, &measured).await;
    assert!(counts().await);

    change_itself(&clouds, &device(Some("192.0.2.8"))).await;
    assert!(!counts().await);
}
