//! Secrets and logs: who may set, fetch and read them, and that no other answer holds a value.

use super::fixture::{Answer, CLOUDS, Clouds, TOKEN, json_request, request};
use super::rights::{make, name_administrator, put, signed};
use axum::body::Body;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use futures::StreamExt;
use serde_json::{Value, json};
use std::time::Duration;
use tercet_core::register::change::secret_content;
use tercet_core::register::values;
use tercet_core::secrets::{Proof, Purpose, SaltedValue};
use tercet_core::signature::SigningKey;
use tercet_core::tenants::TenantSignature;
use tercet_core::time::WallMillis;
use tercet_core::wire::sha256;
use tokio::time::{sleep, timeout};
use tower::ServiceExt;

const PASSWORD: &str = "correct-horse-battery-staple";
const SALT: [u8; 32] = [77; 32];
/// The keys of the agents of devices a and b.
const KEY_A: [u8; 32] = [10; 32];
const KEY_B: [u8; 32] = [11; 32];
const LOGS: &str = "/v1/tenants/shop/services/web/logs";

/// The service shop/web is on device a and uses the secret shop/db. Both devices declare a capacity. Each account's token is its name.
async fn shop(nodes_per_cloud: usize) -> Clouds {
    let clouds = Clouds::three(nodes_per_cloud).await;
    name_administrator(&clouds).await;
    let id = |key| secret_content(key).key.id().to_owned();
    let account = |name: &str, rights| {
        put("account", name, &json!({ "tokens": { "t": { "hash": sha256(name.as_bytes()) } }, "rights": rights }))
    };
    let tenant = json!({ "confirm": "auto", "keys": [], "maxPending": 9, "secret": id(&[1; 32]), "unsigned": true });
    let mut all = vec![put("tenant", "shop", &tenant), put("tenant", "bank", &tenant)];
    all.extend(["viewer", "operator", "tenant-admin"].map(|right| account(right, json!({ "shop": right }))));
    all.push(account("banker", json!({ "bank": "tenant-admin" })));
    for (name, key) in [("a", &KEY_A), ("b", &KEY_B)] {
        let (agent, enrolled) = (format!("shop/{name}"), format!("device-{name}"));
        all.extend([
            put("agent", &agent, &json!({ "secret": id(key) })),
            put("device", name, &json!({ "cloud": "aws", "agent": agent, "memoryBytes": 1 << 30, "cpuMilli": 2000 })),
            account(&enrolled, json!({})),
            put("enrolment", name, &json!({ "account": enrolled })),
        ]);
    }
    make(&clouds, 2, all, false, &[[1; 32], KEY_A, KEY_B]).await;
    for secret in ["shop/db", "shop/unused", "bank/db"] {
        set(&clouds, TOKEN, secret, PASSWORD).await.expect(200);
    }
    let service = json!({ "tier": "bronze", "image": "web:1", "secrets": { "DB_PASSWORD": "db" } });
    let placed = [put("service", "shop/web", &service), put("placement", "shop/web", &json!({ "devices": ["a"] }))];
    make(&clouds, 3, placed.into(), false, &[]).await;
    clouds.until("gcp-1", "GET", "/v1/devices/a", |it| it.json()["assignments"]["shop/web"].is_object()).await;
    sleep(Duration::from_secs(1)).await;
    clouds
}

async fn call(clouds: &Clouds, node: &str, token: &str, method: &str, path: &str, body: &Value) -> Answer {
    let mut request = json_request(method, path, body);
    request.headers_mut().insert("authorization", format!("Bearer {token}").parse().unwrap());
    clouds.call(node, request).await
}

async fn set_request(clouds: &Clouds, secret: &str, value: &str) -> Value {
    request_for(clouds, secret, SaltedValue::new(SALT, value.as_bytes()).unwrap()).await
}

async fn request_for(clouds: &Clouds, secret: &str, value: SaltedValue) -> Value {
    let (event, spec) = values::event(secret, &value).unwrap();
    let there = clouds.get("aws-1", &format!("/v1/objects/secret/{}", secret.replace('/', "%2F"))).await.json();
    let mut operation = put("secret", secret, &json!(spec));
    operation.replaces = there["hash"].as_str().and_then(|hash| hash.parse().ok());
    let change = signed(clouds, 0, vec![operation], false, &[]);
    let key = SigningKey::from_seed(&[8; 32]);
    let signature = TenantSignature::sign(&clouds.directory.genesis.fed_id(), &event.hash(), &key);
    json!({ "change": change["change"], "signature": change["signature"], "value": value, "valueSignature": signature })
}

pub async fn set(clouds: &Clouds, token: &str, secret: &str, value: &str) -> Answer {
    let path = format!("/v1/tenants/{}", secret.replace('/', "/secrets/"));
    call(clouds, "aws-1", token, "PUT", &path, &set_request(clouds, secret, value).await).await
}

fn proof(clouds: &Clouds, device: &str, purpose: Purpose<'_>, key: &[u8; 32]) -> Proof {
    Proof::new(&clouds.directory.genesis.fed_id(), device, purpose, clouds.now(), key)
}

async fn fetch(clouds: &Clouds, token: &str, device: &str, key: &[u8; 32], versions: Value) -> Answer {
    let proof = proof(clouds, device, Purpose::Secrets("shop/web"), key);
    let body = json!({ "service": "shop/web", "versions": versions, "proof": proof });
    call(clouds, "gcp-1", token, "POST", &format!("/v1/devices/{device}/secrets"), &body).await
}

fn fetched(answer: Answer) -> String {
    let value: SaltedValue = serde_json::from_value(answer.expect(200).json()["values"]["db"].clone()).unwrap();
    String::from_utf8(value.value().to_vec()).unwrap()
}

#[tokio::test(start_paused = true)]
async fn only_the_agent_of_a_device_that_runs_the_service_gets_a_value() {
    let clouds = shop(1).await;
    let db = || json!({ "db": 1 });
    for token in ["device-a", TOKEN] {
        assert_eq!(fetched(fetch(&clouds, token, "a", &KEY_A, db()).await), PASSWORD);
        fetch(&clouds, token, "a", &KEY_B, db()).await.expect(403);
    }
    for token in ["viewer", "operator", "tenant-admin", "banker", "device-b"] {
        fetch(&clouds, token, "a", &KEY_A, db()).await.expect(404);
    }
    assert_eq!(fetch(&clouds, "device-b", "b", &KEY_B, db()).await.expect(403).json()["code"], "forbidden");
    for other in
        [json!({ "unused": 1 }), json!({ "db": 2 }), json!({ "../bank/db": 1 }), json!({ "db": 1, "unused": 1 })]
    {
        fetch(&clouds, "device-a", "a", &KEY_A, other).await.expect(403);
    }

    let fed = clouds.directory.genesis.fed_id();
    let old = Proof::new(&fed, "a", Purpose::Secrets("shop/web"), WallMillis(clouds.now().0 - 400_000), &KEY_A);
    for (proof, code) in
        [(old, "stale_report"), (proof(&clouds, "a", Purpose::Logs("shop/web"), &KEY_A), "bad_signature")]
    {
        let body = json!({ "service": "shop/web", "versions": db(), "proof": proof });
        assert_eq!(clouds.post("gcp-1", "/v1/devices/a/secrets", &body).await.json()["code"], code);
    }

    // An administrator's token can give the agent another key on one cloud.
    let rekey = json!({ "secret": hex::encode([12; 32]) });
    call(&clouds, "gcp-1", TOKEN, "PUT", "/v1/tenants/shop/agents/a", &rekey).await;
    fetch(&clouds, TOKEN, "a", &[12; 32], db()).await.expect(403);
}

#[tokio::test(start_paused = true)]
async fn no_share_is_opened_for_a_mac_which_every_cloud_can_make() {
    let clouds = shop(1).await;
    let request = request_for(&clouds, "shop/db", SaltedValue::encrypted([1; 16], b"ciphertext").unwrap()).await;
    call(&clouds, "aws-1", TOKEN, "PUT", "/v1/tenants/shop/secrets/db", &request).await.expect(200);
    clouds.until("gcp-1", "GET", "/v1/devices/a", |it| it.json().to_string().contains(r#""db":2"#)).await;
    let refusal = fetch(&clouds, "device-a", "a", &KEY_A, json!({ "db": 2 })).await.expect(403).json();
    assert!(refusal["detail"].as_str().unwrap().contains("no signing key"), "{refusal}");
}

#[tokio::test(start_paused = true)]
async fn a_device_gets_the_versions_of_its_assignment_and_none_once_the_service_is_gone() {
    let clouds = shop(1).await;
    set(&clouds, TOKEN, "shop/db", "second").await.expect(200);
    set(&clouds, TOKEN, "shop/db", "third").await.expect(200);
    sleep(Duration::from_secs(5)).await;
    let assignment = clouds.get("gcp-1", "/v1/devices/a").await.json()["assignments"]["shop/web"].clone();
    let assigned = ["run", "prepare"].map(|revision| assignment[revision]["secrets"]["db"].as_u64());
    assert!(assigned[0].is_some(), "{assignment}");
    for (version, value) in [(1, PASSWORD), (2, "second"), (3, "third")] {
        let answer = fetch(&clouds, "device-a", "a", &KEY_A, json!({ "db": version })).await;
        match assigned.contains(&Some(version)) {
            true => assert_eq!(fetched(answer), value),
            false => drop(answer.expect(403)),
        }
    }
    clouds.declare("service", "shop/web", json!({ "tier": "bronze" })).await;
    clouds.declare("placement", "shop/web", json!({ "devices": ["b"] })).await;
    clouds.until("gcp-1", "GET", "/v1/devices/a", |it| it.json()["assignments"] == json!({})).await;
    for version in 1..=3 {
        fetch(&clouds, "device-a", "a", &KEY_A, json!({ "db": version })).await.expect(403);
    }
}

#[tokio::test(start_paused = true)]
async fn a_secret_is_set_by_its_tenants_administrator_with_its_own_value() {
    let clouds = shop(1).await;
    for token in ["viewer", "operator", "banker", "device-a"] {
        set(&clouds, token, "shop/new", "value").await.expect(403);
    }
    set(&clouds, "tenant-admin", "shop/new", "value").await.expect(200);
    let elsewhere = set_request(&clouds, "bank/new", "value").await;
    call(&clouds, "aws-1", "tenant-admin", "PUT", "/v1/tenants/shop/secrets/new", &elsewhere).await.expect(400);

    let theirs = clouds.get("aws-1", "/v1/objects/secret/shop%2Fdb").await.json()["spec"].clone();
    let copy = signed(&clouds, 9, vec![put("secret", "bank/copy", &theirs)], false, &[]);
    assert_eq!(clouds.post("aws-1", "/v1/objects", &copy).await.json()["code"], "missing_reference");
    call(&clouds, "aws-1", "banker", "GET", "/v1/objects/secret/shop%2Fdb", &Value::Null).await.expect(404);
}

#[tokio::test(start_paused = true)]
async fn a_value_set_while_a_cloud_is_away_reaches_it_after_the_first_cloud_is_lost() {
    let clouds = shop(1).await;
    clouds.isolate("gcp");
    let request = set_request(&clouds, "shop/unused", "later").await;
    call(&clouds, "aws-1", TOKEN, "PUT", "/v1/tenants/shop/secrets/unused?timeoutMs=60000", &request).await.expect(200);
    clouds.network.heal_all();
    clouds.isolate("aws");
    let replica = &clouds.nodes["gcp-1"].api.replica;
    let held = || replica.read(|view| values::value(view.state, view.records, "shop/unused", 2)).unwrap();
    let arrives = async {
        while held().is_none() {
            sleep(Duration::from_millis(100)).await;
        }
    };
    timeout(Duration::from_secs(120), arrives).await.expect("azure passes it on");
    assert_eq!(held().unwrap().value(), b"later");
}

/// The value and the agent's key as they are, in hex and in base64 at each alignment, and the value's plain hash.
fn traces() -> Vec<String> {
    let salted = String::from(SaltedValue::new(SALT, PASSWORD.as_bytes()).unwrap());
    let mut traces = vec![PASSWORD.to_owned(), hex::encode(KEY_A), sha256(PASSWORD.as_bytes()).to_string()];
    for bytes in [PASSWORD.as_bytes(), salted.as_bytes()] {
        traces.push(hex::encode(bytes));
        traces.extend((0..3).map(|skip| STANDARD_NO_PAD.encode(&bytes[skip..][..(bytes.len() - skip) / 3 * 3])));
    }
    traces
}

#[tokio::test(start_paused = true)]
async fn no_answer_to_a_cluster_administrator_holds_a_value_or_its_plain_hash() {
    let clouds = shop(1).await;
    let watch = clouds.nodes["gcp-1"].router.clone().oneshot(request("GET", "/v1/watch").body(Body::empty()).unwrap());
    let mut watch = watch.await.unwrap().into_body().into_data_stream();
    set(&clouds, TOKEN, "shop/watched", PASSWORD).await.expect(200);
    let mut seen = String::new();
    while let Ok(Some(chunk)) = timeout(Duration::from_secs(2), watch.next()).await {
        seen += &String::from_utf8_lossy(&chunk.unwrap());
    }
    assert!(seen.contains("shop/watched"), "{seen}");

    let events = clouds.get("gcp-1", "/v1/tenants/system/events?limit=1000").await.expect(200).json();
    let mut paths = Vec::new();
    for (_, route) in super::listed().into_iter().filter(|(method, route)| method == "GET" && route != "/v1/watch") {
        let route = route.replace("{kind}", "secret").replace("{cloud}", "aws").replace("{agent}", "a");
        for (tenant, name) in [("shop", "web"), ("shop", "a"), ("system", "shop%2Fdb")] {
            paths.push(route.replace("{tenant}", tenant).replace("{name}", name));
        }
        for event in events["events"].as_array().unwrap().iter().filter(|_| route.contains("{id}")) {
            let route = route.replace("{tenant}", "system").replace("{id}", event["id"].as_str().unwrap());
            paths.push(format!("{route}?source={}", event["source"].as_str().unwrap()));
        }
    }
    let (mut refused, mut certificates) = (0, 0);
    for path in paths.iter().filter(|path| !path.contains('{')) {
        for accept in ["*/*", "application/cloudevents+json", "application/cloudevents-batch+json"] {
            let asked = request("GET", path).header("accept", accept).body(Body::empty()).unwrap();
            let answer = clouds.call("gcp-1", asked).await;
            refused += usize::from(answer.status == 403 && path.contains("/secret-values/"));
            certificates += usize::from(answer.status == 200 && path.contains("/certificate"));
            seen += &format!("\n{path} {:?} {}", answer.headers, answer.text().replace('\n', " "));
        }
    }
    assert!(refused >= 4 * 3 && certificates >= 7, "{refused} refusals, {certificates} certificates");
    for trace in traces() {
        assert_eq!(seen.lines().find(|line| line.contains(&trace)), None, "{trace}");
    }
}

/// Polls one node as device a would, and returns the first log request.
async fn poll(clouds: &Clouds, node: &str) -> Value {
    let has_request = |answer: &Answer| answer.json()["logRequests"][0].is_object();
    clouds.until(node, "GET", "/v1/devices/a", has_request).await.json()["logRequests"][0].clone()
}

async fn upload(clouds: &Clouds, node: &str, device: &str, key: &[u8; 32], request: &Value, text: &str) -> Answer {
    let id = request["id"].as_str().unwrap();
    let line = json!({ "time": "2026-01-31T09:30:00Z", "version": 1, "stream": "stderr", "text": text });
    let body = json!({ "id": id, "page": { "lines": [line] }, "proof": proof(clouds, device, Purpose::Logs(id), key) });
    call(clouds, node, &format!("device-{device}"), "POST", &format!("/v1/devices/{device}/logs"), &body).await
}

#[tokio::test(start_paused = true)]
async fn logs_pass_between_any_two_nodes_of_a_cloud_and_only_from_the_asked_device() {
    let clouds = shop(3).await;
    let query = json!({ "device": "a", "tail": 5 });
    for (reader, polled, posted) in [("gcp-1", "gcp-1", "gcp-1"), ("gcp-2", "gcp-3", "gcp-1")] {
        let device = async {
            let request = poll(&clouds, polled).await;
            assert_eq!((&request["service"], &request["tail"]), (&json!("shop/web"), &json!(5)));
            assert_eq!(clouds.get(polled, "/v1/devices/b").await.json()["logRequests"], Value::Null);
            sleep(Duration::from_millis(100)).await;
            upload(&clouds, posted, "b", &KEY_B, &request, "forged").await.expect(404);
            upload(&clouds, posted, "a", &KEY_B, &request, "forged").await.expect(403);
            upload(&clouds, posted, "a", &KEY_A, &request, "FATAL: DB_URL is not set").await.expect(204);
        };
        let (page, ()) = tokio::join!(call(&clouds, reader, "operator", "POST", LOGS, &query), device);
        assert_eq!(page.expect(200).json()["lines"][0]["text"], "FATAL: DB_URL is not set");
        sleep(Duration::from_millis(100)).await;
        for node in ["gcp-1", "gcp-2", "gcp-3"] {
            assert_eq!(clouds.get(node, "/v1/devices/a").await.json()["logRequests"], Value::Null, "{node}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn logs_need_the_operator_right_and_a_device_of_the_service() {
    let clouds = shop(1).await;
    let read = async |token: &str, query: Value| call(&clouds, "gcp-1", token, "POST", LOGS, &query).await;
    for token in ["viewer", "banker", "device-a"] {
        read(token, json!({ "device": "a" })).await.expect(403);
    }
    read("operator", json!({ "device": "b" })).await.expect(404);
    read("operator", json!({ "device": "a", "tail": 1001 })).await.expect(400);
    let silent = read("operator", json!({ "device": "a" })).await.expect(504);
    assert!(silent.text().contains("device a did not answer"), "{}", silent.text());

    clouds.declare("placement", "shop/web", json!({ "devices": ["b"] })).await;
    for cloud in CLOUDS {
        let devices =
            call(&clouds, &format!("{cloud}-1"), "viewer", "GET", &format!("{LOGS}/devices"), &Value::Null).await;
        assert_eq!(devices.expect(200).json(), json!({ "current": ["b"], "former": ["a"] }));
    }
}
