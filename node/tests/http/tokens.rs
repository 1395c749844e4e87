//! Tokens and passes that work at one cloud, and the routes that write to one cloud.

use super::fixture::{CLOUDS, Clouds, json_request, key_of};
use super::rights::{make, put};
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;
use tercet_core::accounts::Account;
use tercet_core::ids::CloudId;
use tercet_core::register::change::secret_content;
use tercet_core::register::roots::Pass;
use tercet_core::register::tokens::{PublicToken, SecretToken};
use tercet_core::roots::{RootUpdate, Roots};
use tercet_core::signature::SigningKey;
use tercet_core::time::WallMillis;
use tercet_core::wire::sha256;

fn cloud(name: &str) -> CloudId {
    CloudId::new(name).unwrap()
}

async fn get_as(clouds: &Clouds, at: &str, bearer: &str, path: &str) -> (u16, Value) {
    let mut request = json_request("GET", path, &Value::Null);
    request.headers_mut().insert("authorization", format!("Bearer {bearer}").parse().unwrap());
    let answer = clouds.call(&format!("{at}-1"), request).await;
    (answer.status.as_u16(), answer.json())
}

/// The clouds that accept this bearer value.
async fn opened(clouds: &Clouds, bearer: &str) -> Vec<&'static str> {
    let mut opened = Vec::new();
    for at in CLOUDS {
        let (status, _) = get_as(clouds, at, bearer, "/v1/tenants").await;
        assert!(status == 200 || status == 401, "{status}");
        opened.extend((status == 200).then_some(at));
    }
    opened
}

/// Gives the account ann a token that expires then.
async fn ann(clouds: &Clouds, expires: WallMillis) -> (SecretToken, Account) {
    let (token, mut account) = (SecretToken::new(clouds.directory.genesis.fed_id(), &[5; 32]), Account::default());
    account.add_token("laptop", &PublicToken::of(&token.to_text()), expires);
    clouds.declare("account", "ann", json!(account)).await;
    (token, account)
}

fn roots() -> [(CloudId, SigningKey); 2] {
    ["aws", "gcp"].map(|name| (cloud(name), SigningKey::from_seed(&sha256(format!("root {name}").as_bytes()).0)))
}

#[tokio::test(start_paused = true)]
async fn a_bound_value_opens_one_cloud_until_its_token_is_revoked() {
    let clouds = Clouds::administered().await;
    let (token, mut account) = ann(&clouds, WallMillis(0)).await;
    let value = token.bind(&cloud("aws"), 0).to_text();
    assert_eq!(opened(&clouds, &value).await, ["aws"]);
    assert!(opened(&clouds, &value.replace(".aws.", ".gcp.")).await.is_empty());
    let (_, refusal) = get_as(&clouds, "gcp", &value, "/v1/tenants").await;
    assert!(refusal["detail"].as_str().unwrap().contains("token show --cloud gcp"), "{refusal}");
    for entry in account.tokens.values() {
        assert!(opened(&clouds, &entry.hash.to_string()).await.is_empty(), "what the clouds store is no token");
    }
    assert_eq!(get_as(&clouds, "aws", &value, "/v1/credentials").await, (200, json!({ "refusesUnbound": false })));
    assert!(clouds.alerts("aws-1").await.is_empty());

    // An older program leaves the public key behind, and may use the name again.
    account.tokens.get_mut("laptop").unwrap().hash = sha256(b"another");
    clouds.declare("account", "ann", json!(account)).await;
    assert!(opened(&clouds, &value).await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_bound_value_expires_with_its_token() {
    let clouds = Clouds::administered().await;
    let (token, _) = ann(&clouds, WallMillis(clouds.now().0 + 60_000)).await;
    let value = token.bind(&cloud("gcp"), 0).to_text();
    assert_eq!(opened(&clouds, &value).await, ["gcp"]);
    clouds.nodes["gcp-1"].wall.set_off(60_000);
    assert!(opened(&clouds, &value).await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn an_account_gains_nothing_by_pairing_its_key_with_the_cluster_tokens_hash() {
    let clouds = Clouds::administered().await;
    let token = SecretToken::new(clouds.directory.genesis.fed_id(), &[5; 32]);
    let (mut public, mut account) = (PublicToken::of(&token.to_text()), Account::default());
    public.hash = sha256(super::fixture::TOKEN.as_bytes());
    account.add_token("stolen", &public, WallMillis(0));
    clouds.declare("account", "eve", json!(account)).await;
    assert_eq!(get_as(&clouds, "aws", &token.bind(&cloud("aws"), 0).to_text(), "/v1/diagnostics").await.0, 403);
}

#[tokio::test(start_paused = true)]
async fn a_token_that_is_sent_itself_works_only_by_a_setting_and_raises_an_alert_until_it_is_revoked() {
    let clouds = Clouds::administered().await;
    let (token, _) = ann(&clouds, WallMillis(0)).await;
    assert!(opened(&clouds, &token.to_text()).await.is_empty());
    clouds.declare("authentication", "cluster", json!({ "refuseUnboundTokens": false })).await;
    assert_eq!(opened(&clouds, &token.to_text()).await, CLOUDS);
    tokio::time::sleep(Duration::from_secs(10)).await;
    assert_eq!(clouds.alerts("gcp-1").await, ["token.ann.laptop.exposed"]);
    clouds.declare("account", "ann", json!({})).await;
    clouds.until("gcp-1", "GET", "/v1/alerts", |answer| !answer.text().contains("exposed")).await;
}

#[tokio::test(start_paused = true)]
async fn a_root_pass_opens_only_the_cloud_that_it_names() {
    let clouds = Clouds::three(1).await;
    let pass = Pass::sign_for(&clouds.directory.genesis.fed_id(), &cloud("azure"), 0, clouds.now(), &roots());
    assert_eq!(opened(&clouds, &pass.to_text()).await, ["azure"]);
}

/// Gives gcp the root key `root new`, and keeps its epoch.
fn root_update(clouds: &Clouds, successor: Option<u32>) -> RootUpdate {
    let roots = Roots::new(&clouds.directory.genesis);
    let kept = clouds.directory.openings[2].bytes(roots.fed_id());
    let mut update = roots.draft(&cloud("gcp"), key_of("root new").public(), [kept], successor);
    for by in ["aws", "azure"] {
        update.sign(roots.fed_id(), &cloud(by), &key_of(&format!("root {by}")));
    }
    update
}

fn new_roots() -> [(CloudId, SigningKey); 2] {
    [(cloud("aws"), key_of("root aws")), (cloud("gcp"), key_of("root new"))]
}

#[tokio::test(start_paused = true)]
async fn a_replaced_root_key_signs_no_pass_and_bound_values_stay() {
    let clouds = Clouds::administered().await;
    let (fed, (token, _)) = (clouds.directory.genesis.fed_id(), ann(&clouds, WallMillis(0)).await);
    for node in clouds.nodes.values() {
        node.api.federation.members().adopt(vec![root_update(&clouds, None)], Vec::new()).unwrap();
    }
    for (keys, is_valid) in [(roots(), false), (new_roots(), true)] {
        let pass = Pass::sign_for(&fed, &cloud("gcp"), 0, clouds.now(), &keys);
        assert_eq!(opened(&clouds, &pass.to_text()).await.contains(&"gcp"), is_valid);
    }
    assert_eq!(opened(&clouds, &token.bind(&cloud("gcp"), 0).to_text()).await, ["gcp"]);
}

#[tokio::test(start_paused = true)]
async fn a_successor_shows_its_predecessors_values_only_how_it_was_replaced() {
    let mut clouds = Clouds::administered().await;
    let (fed, (token, _)) = (clouds.directory.genesis.fed_id(), ann(&clouds, WallMillis(0)).await);
    // The node starts again with the files of the successor's epoch. It keeps its log, and so knows the account.
    let (gcp, mut opening) = (cloud("gcp"), clouds.directory.openings[2].clone());
    opening.number = 1;
    opening.root_signature = key_of("root new").sign(&opening.bytes(&fed));
    Arc::make_mut(&mut clouds.directory).openings.push(opening);
    clouds.restore("gcp-1", clouds.nodes["gcp-1"].log.clone()).await;
    clouds.until("gcp-1", "GET", "/v1/objects/account/ann", |answer| answer.status == 200).await;
    // The epoch is not opened, because a cloud that fetches its history asks clients with unknown tokens to retry.
    let federation = &clouds.nodes["gcp-1"].api.federation;
    federation.stop().await;
    federation.members().adopt(vec![root_update(&clouds, Some(1))], Vec::new()).unwrap();

    let pass = |replacements, keys: &[_; 2]| Pass::sign_for(&fed, &gcp, replacements, clouds.now(), keys).to_text();
    for (bearer, expected) in [
        (token.bind(&gcp, 1).to_text(), [200, 200, 200]),
        (pass(1, &new_roots()), [200, 200, 200]),
        (token.bind(&gcp, 0).to_text(), [401, 200, 200]),
        (pass(0, &new_roots()), [401, 200, 200]),
        (token.bind(&gcp, 2).to_text(), [401, 401, 401]),
        (pass(1, &roots()), [401, 401, 401]),
    ] {
        for (path, status) in ["/v1/tenants", "/v1/members/lists", "/v1/trust"].into_iter().zip(expected) {
            let (found, answer) = get_as(&clouds, "gcp", &bearer, path).await;
            assert_eq!(found, status, "{bearer} {path}: {answer}");
            assert_eq!(answer["replaced"] == "gcp", status == 401 && expected[1] == 200, "{answer}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_setting_refuses_every_unbound_token_and_pass() {
    let clouds = Clouds::administered().await;
    let (fed, (token, _)) = (clouds.directory.genesis.fed_id(), ann(&clouds, WallMillis(0)).await);
    let unbound = [token.to_text(), super::fixture::TOKEN.into()];
    assert_eq!(opened(&clouds, super::fixture::TOKEN).await, CLOUDS);
    let setting = put("authentication", "cluster", &json!({ "refuseUnboundTokens": true }));
    clouds
        .post("aws-1", "/v1/objects", &super::rights::signed(&clouds, 9, vec![setting], false, &[]))
        .await
        .expect(200);
    for at in CLOUDS {
        clouds.until(&format!("{at}-1"), "GET", "/v1/tenants", |answer| answer.status == 401).await;
    }
    for bearer in &unbound {
        assert!(opened(&clouds, bearer).await.is_empty(), "{bearer}");
    }
    let aws = cloud("aws");
    for bearer in [token.bind(&aws, 0).to_text(), Pass::sign_for(&fed, &aws, 0, clouds.now(), &roots()).to_text()] {
        assert_eq!(opened(&clouds, &bearer).await, ["aws"]);
    }
}

#[tokio::test(start_paused = true)]
async fn no_token_replaces_the_keys_of_a_declared_tenant_or_agent_at_one_cloud() {
    let clouds = Clouds::administered().await;
    let [own, other] = [1, 2].map(|seed| SigningKey::from_seed(&[seed; 32]).public());
    let secret = secret_content(&[9; 32]).key.id().to_owned();
    let tenant = json!({ "confirm": "auto", "keys": [own], "maxPending": 9, "secret": secret, "unsigned": false });
    let all = [put("tenant", "shop", &tenant), put("agent", "shop/web", &json!({ "secret": secret }))];
    make(&clouds, 0, all.into(), false, &[[9; 32]]).await;
    for (keys, status) in [(json!([other]), 403), (json!([own, other]), 403), (json!([own]), 200)] {
        let body = json!({ "id": "shop", "confirm": "auto", "keys": keys, "unsigned": false, "max_pending": 7 });
        clouds.call("gcp-1", json_request("PUT", "/v1/tenants/shop", &body)).await.expect(status);
        assert_eq!(clouds.get("gcp-1", "/v1/tenants/shop").await.json()["tenant"]["keys"], json!([own]));
    }
    for (agent, secret, status) in [("web", 7, 403), ("web", 9, 200), ("undeclared", 7, 200)] {
        let body = json!({ "secret": hex::encode([secret; 32]) });
        clouds
            .call("gcp-1", json_request("PUT", &format!("/v1/tenants/shop/agents/{agent}"), &body))
            .await
            .expect(status);
    }
}
