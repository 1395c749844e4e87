//! Changes are judged before they are stored, also by a cloud that lags, and an account's waiting changes are bounded.

use super::access::{account, as_user};
use super::fixture::{Answer, CLOUDS, Clouds, json_request, key_of};
use super::rights::{put, signed};
use serde_json::{Value, json};
use std::time::Duration;
use tercet_core::content::Content;
use tercet_core::ids::RequestId;
use tercet_core::register::change::{Change, Operation, secret_content};
use tercet_core::register::values;
use tercet_core::tenants::TenantSignature;
use tercetd_http::internal::MAX_WAITING_OF_ACCOUNT;

impl Clouds {
    /// Gives the account `user` these rights, and the key that [`by_user`] signs with.
    pub async fn grant(&self, rights: Value) {
        self.declare("account", "user", user(rights)).await;
    }

    pub async fn submit_as_user(&self, node: &str, body: &Value) -> Answer {
        self.call(node, as_user(json_request("POST", "/v1/objects", body))).await
    }

    /// The number of events that each cloud stores.
    fn stored(&self) -> [u64; 3] {
        CLOUDS.map(|at| self.nodes[&format!("{at}-1")].api.replica.read(|view| Ok(view.state.last_seq())).unwrap())
    }
}

fn user(rights: Value) -> Value {
    let mut user = account(rights, 0);
    user["keys"] = json!([key_of("user").public()]);
    user
}

pub fn by_user(clouds: &Clouds, operations: Vec<Operation>, secrets: &[[u8; 32]]) -> Value {
    let (key, fed) = (key_of("user"), clouds.directory.genesis.fed_id());
    let (nonce, roots, why) = (RequestId([0; 16]), Vec::new(), String::new());
    let change = Change { after: 0, key: key.public(), nonce, operations, roots, why };
    let sign = |content: Content| TenantSignature::sign(&fed, &content.hash(), &key);
    let secrets = secrets.iter().map(|it| json!({ "secret": hex::encode(it), "signature": sign(secret_content(it)) }));
    json!({ "change": change, "signature": sign(change.content()), "secrets": secrets.collect::<Vec<_>>() })
}

fn agent(name: &str, secret: u8) -> Operation {
    put("agent", name, &json!({ "secret": secret_content(&[secret; 32]).key.id() }))
}

fn set(name: &str) -> Operation {
    put("set", name, &json!({ "members": {} }))
}

async fn with_user(rights: Value) -> Clouds {
    let clouds = Clouds::administered().await;
    clouds.declare_two_tenants().await;
    clouds.grant(rights).await;
    clouds
}

#[tokio::test(start_paused = true)]
async fn a_refused_change_and_its_secrets_are_not_stored_and_get_the_verdict_of_a_dry_run() {
    let clouds = with_user(json!({ "left": "viewer" })).await;
    clouds.declare("agent", "right/there", json!({ "secret": secret_content(&[2; 32]).key.id() })).await;
    let (before, large) = (clouds.stored(), json!({ "text": "x".repeat(200_000) }));
    let mut details = Vec::new();
    for (operations, code) in [
        (vec![agent("right/there", 5)], "forbidden"),
        (vec![agent("right/never", 5)], "forbidden"),
        (vec![agent("left/a", 6)], "forbidden"),
        (vec![put("tier", "x", &large)], "forbidden"),
        // Every account may change itself, so this one fails before the rights of the second operation are checked.
        (vec![put("account", "user", &user(json!({ "left": "viewer" }))), put("tier", "x", &large)], "change_conflict"),
    ] {
        let dry = as_user(json_request("POST", "/v1/dry-runs", &json!({ "changes": [operations] })));
        let dry = clouds.call("aws-1", dry).await.expect(200).json();
        let real = clouds.submit_as_user("aws-1", &by_user(&clouds, operations, &[[5; 32]])).await.json();
        assert_eq!((&real["code"], &real), (&json!(code), &dry["refusals"][0]["problem"]));
        details.push(real["detail"].to_string());
    }
    assert_eq!(details[0].replace("there", "never"), details[1]);
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert_eq!(clouds.stored(), before);
}

#[tokio::test(start_paused = true)]
async fn a_change_needs_the_secrets_that_it_names_and_brings_no_others() {
    let clouds = with_user(json!({ "left": "tenant-admin" })).await;
    let before = clouds.stored();
    let of_administrator = signed(&clouds, 7, vec![agent("left/a", 5)], false, &[]);
    assert_eq!(clouds.post("aws-1", "/v1/objects", &of_administrator).await.json()["code"], "missing_reference");
    let lacking = by_user(&clouds, vec![agent("left/a", 5)], &[[6; 32]]);
    assert_eq!(clouds.submit_as_user("aws-1", &lacking).await.json()["code"], "missing_reference");
    assert_eq!(clouds.stored(), before);

    let whole = by_user(&clouds, vec![agent("left/a", 5)], &[[5; 32], [6; 32]]);
    // The same change again is no conflict, at any cloud.
    for node in ["aws-1", "aws-1", "gcp-1"] {
        clouds.submit_as_user(node, &whole).await.expect(200);
    }
    let is_held = |secret| {
        let named = secret_content(&[secret; 32]).key.id().parse().unwrap();
        let replica = &clouds.nodes["aws-1"].api.replica;
        replica.read(|view| values::declared_key(view.state, view.records, &named)).unwrap().is_some()
    };
    assert_eq!([5, 6].map(is_held), [true, false]);
}

#[tokio::test(start_paused = true)]
async fn a_cloud_that_lags_behind_a_grant_catches_up_or_sends_the_client_on() {
    let clouds = with_user(json!({})).await;
    clouds.isolate("gcp");
    let mut grant = put("account", "user", &user(json!({ "left": "tenant-admin" })));
    let there = clouds.get("aws-1", "/v1/objects/account/user").await.json();
    grant.replaces = Some(there["hash"].as_str().unwrap().parse().unwrap());
    clouds.post("aws-1", "/v1/objects", &signed(&clouds, 7, vec![grant], false, &[])).await.expect(200);

    let change = by_user(&clouds, vec![set("left/prod")], &[]);
    let early = clouds.submit_as_user("gcp-1", &change).await.expect(503).json();
    assert_eq!((&early["retryable"], &early["outcome"]), (&json!(true), &json!("none")));
    // Two clouds suffice for a refusal.
    clouds.submit_as_user("aws-1", &by_user(&clouds, vec![set("right/prod")], &[])).await.expect(403);

    clouds.network.set_latency(Duration::from_millis(100));
    clouds.network.heal_all();
    for _ in 0..10_000 {
        let answer = clouds.submit_as_user("gcp-1", &change).await;
        if answer.status != 503 {
            return drop(answer.expect(200));
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    panic!("gcp does not catch up");
}

#[tokio::test(start_paused = true)]
async fn a_follower_refuses_as_its_leader_does() {
    let clouds = Clouds::three(3).await;
    super::rights::name_administrator(&clouds).await;
    clouds.grant(json!({})).await;
    for node in ["aws-1", "aws-2", "aws-3"] {
        let body = by_user(&clouds, vec![set("prod")], &[]);
        clouds.post(node, "/v1/objects", &body).await.expect(403);
    }
}

#[tokio::test(start_paused = true)]
async fn an_account_has_a_bounded_number_of_waiting_changes() {
    let clouds = with_user(json!({ "left": "tenant-admin" })).await;
    clouds.isolate("aws");
    let send = async |at: usize| {
        let body = by_user(&clouds, vec![set(&format!("left/s{at}"))], &[]);
        clouds.call("aws-1", as_user(json_request("POST", "/v1/objects?timeoutMs=0", &body))).await
    };
    for at in 0..MAX_WAITING_OF_ACCOUNT {
        send(at).await.expect(202);
    }
    let refused = send(MAX_WAITING_OF_ACCOUNT).await.expect(429).json();
    assert!(refused["detail"].to_string().contains("at most 128 changes"), "{refused}");
    send(0).await.expect(202);
    let of_administrator = signed(&clouds, 7, vec![set("prod")], false, &[]);
    clouds.post("aws-1", "/v1/objects?timeoutMs=0", &of_administrator).await.expect(202);

    clouds.network.heal_all();
    clouds.until("aws-1", "GET", "/metrics", |it| it.text().contains("tercet_register_waiting 0\n")).await;
    send(MAX_WAITING_OF_ACCOUNT).await.expect(202);
}
