//! Authorization on every route in the OpenAPI document.

use super::fixture::{CLOUDS, Clouds, json_request, request};
use axum::body::Body;
use axum::http::{HeaderName, HeaderValue, StatusCode};
use serde_json::{Value, json, value::to_raw_value};
use std::collections::BTreeMap;
use std::time::Duration;
use tercet_api::backups::{BackupRequest, REQUEST_HEADER};
use tercet_core::ids::{CloudId, Hash, RequestId};
use tercet_core::register::change::{Change, Operation, secret_content};
use tercet_core::roots::RootSignature;
use tercet_core::signature::SigningKey;
use tercet_core::tenants::TenantSignature;
use tercet_core::time::WallMillis;
use tercet_core::wire::sha256;
use tercetd_http::internal::document;
use tower::ServiceExt;

const TENANTS: [&str; 2] = ["left", "right"];
const RIGHTS: [&str; 4] = ["none", "viewer", "operator", "tenant-admin"];
/// How many pairs of an account and a request are tried.
const PAIRS: usize = 10_000;

/// An account with one right for each tenant. Its token is its name.
fn name(rights: [usize; 2]) -> String {
    format!("a-{}-{}", rights[0], rights[1])
}

pub fn put(kind: &str, name: &str, spec: &Value) -> Operation {
    Operation { kind: kind.into(), name: name.into(), replaces: None, spec: Some(to_raw_value(spec).unwrap()) }
}

pub fn signed(clouds: &Clouds, nonce: u8, operations: Vec<Operation>, with_roots: bool, secrets: &[[u8; 32]]) -> Value {
    let (key, fed) = (SigningKey::from_seed(&[8; 32]), clouds.directory.genesis.fed_id());
    let (after, nonce, why) = (0, RequestId([nonce; 16]), String::new());
    let mut change = Change { after, key: key.public(), nonce, operations, roots: Vec::new(), why };
    if with_roots {
        let message = change.root_message(&fed);
        let sign = |cloud: &str| {
            let root = SigningKey::from_seed(&sha256(format!("root {cloud}").as_bytes()).0);
            RootSignature { cloud: CloudId::new(cloud).unwrap(), signature: root.sign(&message) }
        };
        change.roots = vec![sign("aws"), sign("gcp")];
    }
    let sign = |content: Hash| TenantSignature::sign(&fed, &content, &key);
    let secrets = secrets
        .iter()
        .map(|secret| json!({ "secret": hex::encode(secret), "signature": sign(secret_content(secret).hash()) }));
    json!({
        "change": serde_json::to_value(&change).unwrap(), "signature": sign(change.content().hash()),
        "secrets": secrets.collect::<Vec<_>>(),
    })
}

/// Makes a change, and waits until every cloud has seen it.
pub async fn make(clouds: &Clouds, nonce: u8, operations: Vec<Operation>, with_roots: bool, secrets: &[[u8; 32]]) {
    let body = signed(clouds, nonce, operations, with_roots, secrets);
    let answer = clouds.post("aws-1", "/v1/objects", &body).await.expect(200).json();
    assert_eq!(answer["standing"], "in-force");
    let path = format!("/v1/changes/{}", answer["id"].as_str().unwrap());
    for cloud in CLOUDS {
        clouds.until(&format!("{cloud}-1"), "GET", &path, |seen| seen.json()["sealed"] == true).await;
    }
}

pub async fn name_administrator(clouds: &Clouds) {
    let key = SigningKey::from_seed(&[8; 32]).public();
    let first = [
        put("account", "root", &json!({ "keys": [key] })),
        put("administrators", "cluster", &json!({ "accounts": ["root"] })),
    ];
    make(clouds, 1, first.into(), true, &[]).await;
}

/// Two tenants, and an account for each pair of rights to them.
pub async fn declare(clouds: &Clouds) {
    name_administrator(clouds).await;
    let mut operations: Vec<Operation> = Vec::new();
    for (tenant, secret) in TENANTS.iter().zip([[1; 32], [2; 32]]) {
        let named = secret_content(&secret).key.id().to_owned();
        let spec = json!({ "confirm": "auto", "keys": [], "maxPending": 100, "secret": named, "unsigned": true });
        operations.push(put("tenant", tenant, &spec));
    }
    for (left, right) in (0..4).flat_map(|left| (0..4).map(move |right| (left, right))) {
        let name = name([left, right]);
        let [token, old] = [name.clone(), format!("{name}-old")].map(|token| sha256(token.as_bytes()));
        let rights = TENANTS.iter().zip([left, right]).filter(|(_, right)| *right > 0);
        let rights: BTreeMap<_, _> = rights.map(|(tenant, right)| (*tenant, RIGHTS[right])).collect();
        let spec =
            json!({ "tokens": { "now": { "hash": token }, "old": { "hash": old, "expires": 1 } }, "rights": rights });
        operations.push(put("account", &name, &spec));
    }
    make(clouds, 2, operations, false, &[[1; 32], [2; 32]]).await;
}

/// Every operation that the API describes under `/v1`, and its path.
fn operations() -> Vec<(String, String)> {
    let document = serde_json::to_value(document()).unwrap();
    let paths = document["paths"].as_object().unwrap();
    let operations = paths.iter().filter(|(path, _)| path.starts_with("/v1/")).flat_map(|(path, item)| {
        let methods =
            item.as_object().unwrap().keys().filter(|key| ["get", "put", "post", "delete"].contains(&key.as_str()));
        methods.map(|method| (method.to_uppercase(), path.clone()))
    });
    operations.collect()
}

#[tokio::test(start_paused = true)]
async fn nobody_reads_or_changes_what_they_may_not() {
    let clouds = Clouds::three(1).await;
    declare(&clouds).await;
    let operations = operations();
    assert!(operations.len() > 25, "{operations:?}");
    let mut random = fastrand::Rng::with_seed(1);
    let (mut refused, mut let_in) = (0, 0);
    for _ in 0..PAIRS {
        let rights = [random.usize(0..4), random.usize(0..4)];
        let (method, path) = &operations[random.usize(0..operations.len())];
        let of_tenant = path.contains("{tenant}");
        let tenant = ["left", "right", "l%65ft", "system", "unknown"][random.usize(0..5)];
        let right = match tenant {
            "left" | "l%65ft" => rights[0],
            "right" => rights[1],
            _ => 0,
        };
        let named = path.replace("{tenant}", tenant).replace("{cloud}", "gcp").replace("{kind}", "account");
        let named = named.replace("{id}", &"0".repeat(64)).replace("{name}", "a-1-1").replace("{agent}", "x");
        let call = request(method, &named).header("content-type", "application/json").body(Body::from("{}")).unwrap();
        let (mut parts, body) = call.into_parts();
        parts.headers.insert("authorization", format!("Bearer {}", name(rights)).parse().unwrap());
        let call = axum::http::Request::from_parts(parts, body);
        // A stream has no end, so only its status is looked at.
        let answer = clouds.nodes["gcp-1"].router.clone().oneshot(call);
        let answer = tokio::time::timeout(Duration::from_secs(100), answer).await.expect("it is answered").unwrap();
        let status = answer.status();
        assert_ne!(status, StatusCode::UNAUTHORIZED, "{method} {named}");
        // These two serve imports, and show the meters.
        let imports = path.contains("/usage/");
        // A confirmer is a viewer. `confirmers.rs` tests that only its signature gets a vote.
        let reads = (method == "GET" && !imports)
            || ["/levels", "/validate_sla_compliance", "/bundles", "/decisions", "/audit/contents"]
                .iter()
                .any(|end| path.ends_with(end));
        let administers = method == "PUT"
            && ["{tenant}", "/roles/{name}", "/agents/{agent}", "/secrets/{name}"]
                .iter()
                .any(|end| path.ends_with(end));
        let needed = if reads {
            1
        } else if administers {
            3
        } else {
            2
        };
        if of_tenant {
            let allowed = right >= needed;
            assert_eq!(
                status != StatusCode::FORBIDDEN,
                allowed,
                "{} with {right}: {method} {named}: {status}",
                name(rights)
            );
            if allowed { let_in += 1 } else { refused += 1 }
        }
    }
    assert!(refused > 1_000 && let_in > 500, "{refused} refused, {let_in} let in");
}

#[tokio::test(start_paused = true)]
async fn a_right_on_a_queue_opens_only_that_queue() {
    let clouds = Clouds::three(1).await;
    declare(&clouds).await;
    let queues = [("left", "jobs"), ("left", "jobs2"), ("right", "jobs")];
    let mut objects = Vec::new();
    for (tenant, queue) in queues {
        objects.push(put("queue", &format!("{tenant}/{queue}"), &json!({ "home": "gcp" })));
        objects.push(put("value", &format!("{tenant}/sqs/{queue}"), &json!({ "text": "{}" })));
    }
    for right in ["viewer", "operator"] {
        let tokens = json!({ "now": { "hash": sha256(right.as_bytes()) } });
        objects.push(put("account", right, &json!({ "tokens": tokens, "rights": { "queue:left/jobs": right } })));
    }
    make(&clouds, 3, objects, false, &[]).await;
    let is_open = async |right: &str, method: &str, path: &str| {
        let mut call = json_request(method, path, &json!({}));
        call.headers_mut().insert("authorization", format!("Bearer {right}").parse().unwrap());
        clouds.nodes["gcp-1"].router.clone().oneshot(call).await.unwrap().status() != StatusCode::FORBIDDEN
    };
    let mut routes = operations();
    routes.retain(|(_, path)| path.contains("{tenant}"));
    routes.push(("GET".into(), "/v1/tenants/{tenant}/events/x/certificate?source=/queues/{queue}".into()));
    routes.push(("GET".into(), "/v1/objects/value/{tenant}%2Fsqs%2F{queue}".into()));
    for right in ["viewer", "operator"] {
        for ((method, path), (tenant, queue)) in routes.iter().flat_map(|route| queues.map(|queue| (route, queue))) {
            let named = path.replace("{tenant}", tenant).replace("{queue}", queue).replace("{name}", queue);
            let is_own = path.contains("{queue}") && (tenant, queue) == queues[0];
            let is_allowed = is_own && (method == "GET" || right == "operator");
            assert_eq!(is_open(right, method, &named).await, is_allowed, "{right}: {method} {named}");
        }
        assert!(!is_open(right, "GET", "/v1/tenants/left/values?prefix=sqs/jobs").await);
    }
}

#[tokio::test(start_paused = true)]
async fn only_health_metrics_the_api_description_and_signed_statements_need_no_token() {
    let clouds = Clouds::three(1).await;
    let document = serde_json::to_value(document()).unwrap();
    let mut open = std::collections::BTreeSet::new();
    for (path, item) in document["paths"].as_object().unwrap() {
        let methods = item.as_object().unwrap().keys().map(|method| method.to_uppercase());
        for method in methods.chain(item.get("get").map(|_| "HEAD".into())) {
            let call = axum::http::Request::builder().method(method.as_str()).uri(path.replace(['{', '}'], ""));
            let answer = clouds.nodes["gcp-1"].router.clone().oneshot(call.body(Body::empty()).unwrap()).await.unwrap();
            open.extend((answer.status() != StatusCode::UNAUTHORIZED).then_some(path.as_str()));
        }
    }
    assert_eq!(
        open,
        ["/federation/consensus", "/health", "/livez", "/metrics", "/openapi.json", "/readyz", "/trust/authorities"]
            .into()
    );
}

#[tokio::test(start_paused = true)]
async fn only_administrators_see_and_send_anchors() {
    let clouds = Clouds::three(1).await;
    declare(&clouds).await;
    for (method, path, status) in
        [("GET", "/v1/audit/anchors", 200), ("PUT", "/v1/audit/snapshots/1/anchors/bitcoin", 404)]
    {
        let call = || request(method, path).body(Body::empty()).unwrap();
        clouds.call("gcp-1", call()).await.expect(status);
        let mut of_tenant_admin = call();
        of_tenant_admin.headers_mut().insert("authorization", "Bearer a-3-3".parse().unwrap());
        clouds.call("gcp-1", of_tenant_admin).await.expect(403);
    }
}

#[tokio::test(start_paused = true)]
async fn only_administrators_take_and_record_backups() {
    let clouds = Clouds::three(1).await;
    declare(&clouds).await;
    let (fed, status) = (clouds.directory.genesis.fed_id(), clouds.get("gcp-1", "/v1/status").await.json());
    let now = WallMillis::from_rfc3339(status["now"].as_str().unwrap()).unwrap();
    let signed_request = |seed: u8, at: WallMillis| {
        let request =
            BackupRequest::new(at, |hash| TenantSignature::sign(&fed, hash, &SigningKey::from_seed(&[seed; 32])));
        HeaderValue::from_str(&serde_json::to_string(&request).unwrap()).unwrap()
    };
    // The cluster's token with no signature, another key's, an old one, and one whose time was changed.
    let (old, fresh) = (WallMillis(now.0 - 600_000), signed_request(8, now));
    let redated = signed_request(8, old).to_str().unwrap().replace(&old.0.to_string(), &now.0.to_string());
    for header in [None, Some(signed_request(9, now)), Some(signed_request(8, old)), redated.parse().ok()] {
        let mut call = request("GET", "/v1/backups/stream").body(Body::empty()).unwrap();
        assert_ne!(header.as_ref(), Some(&fresh));
        call.headers_mut().extend(header.map(|header| (HeaderName::from_static(REQUEST_HEADER), header)));
        clouds.call("gcp-1", call).await.expect(403);
    }
    let record = json!({ "takenAt": 5, "bytes": 6, "events": 7 });
    let call = async |token: Option<&str>, method: &str, path: &str| {
        let mut call = json_request(method, path, &record);
        call.headers_mut().insert(REQUEST_HEADER, signed_request(8, now));
        if let Some(token) = token {
            call.headers_mut().insert("authorization", format!("Bearer {token}").parse().unwrap());
        }
        clouds.call("gcp-1", call).await
    };
    let routes = [
        ("GET", "/v1/backups/stream"),
        ("PUT", "/v1/backups/latest"),
        ("POST", "/v1/backups/not-a-copy"),
        ("POST", "/v1/backups/recovery-file"),
    ];
    for (method, path) in routes {
        for token in ["a-0-0", "a-1-1", "a-3-3"] {
            call(Some(token), method, path).await.expect(403);
        }
    }
    assert_eq!(call(Some("a-1-0"), "GET", "/v1/backups").await.expect(200).json()["latest"], Value::Null);
    for (method, path) in routes {
        call(None, method, path).await.expect(200);
    }
    assert_eq!(call(Some("a-1-0"), "GET", "/v1/backups").await.expect(200).json()["latest"], record);
}

#[tokio::test(start_paused = true)]
async fn a_policy_gives_one_account_only_encrypted_and_current_backups_and_is_told_when_they_stop() {
    let clouds = Clouds::three(1).await;
    declare(&clouds).await;
    let recipient = "age1zxffaklf8w2jm0z87yxn4vrjzuw4s9x4qcleuyh56dsu7hjuc4jsr5vjhe";
    let policy = json!({ "account": "a-0-0", "recipients": [recipient], "maxAgeMs": 60_000 });
    make(&clouds, 3, vec![put("backup-policy", "nightly", &policy)], false, &[]).await;
    let call = async |token: &str, mut call: axum::http::Request<Body>| {
        call.headers_mut().insert("authorization", format!("Bearer {token}").parse().unwrap());
        clouds.call("gcp-1", call).await
    };
    let take = async |token: &str, query: &str| {
        call(token, request("GET", &format!("/v1/backups/stream?{query}")).body(Body::empty()).unwrap()).await
    };
    let backup = take("a-0-0", "policy=nightly").await.expect(200).text();
    assert!(backup.contains("age-encryption.org/v1") && !backup.contains("left"));
    for (token, query, status) in [
        ("a-0-0", "", 403),
        ("a-0-0", "policy=other", 404),
        ("a-1-1", "policy=nightly", 403),
        ("a-3-3", "policy=nightly", 403),
    ] {
        take(token, query).await.expect(status);
    }

    tokio::time::sleep(Duration::from_secs(90)).await;
    assert_eq!(clouds.alerts("aws-1").await, ["backup.overdue"]);
    let record = json!({ "takenAt": clouds.now(), "bytes": 6, "events": 7 });
    let recorded =
        async |token, query| call(token, json_request("PUT", &format!("/v1/backups/latest{query}"), &record)).await;
    let other = json!({ "account": "a-1-1", "recipients": [recipient], "maxAgeMs": 600_000 });
    make(&clouds, 4, vec![put("backup-policy", "weekly", &other)], false, &[]).await;
    recorded("a-1-1", "?policy=nightly").await.expect(404);
    recorded("a-1-1", "?policy=weekly").await.expect(200);
    recorded("a-0-0", "").await.expect(200);
    tokio::time::sleep(Duration::from_secs(25)).await;
    assert_eq!(clouds.alerts("aws-1").await, ["backup.overdue"], "other backups do not count for this policy");
    recorded("a-0-0", "?policy=nightly").await.expect(200);
    tokio::time::sleep(Duration::from_secs(25)).await;
    assert_eq!(clouds.alerts("aws-1").await, ["backup.overdue"], "one cloud could have spoilt its backup");
    for node in ["azure-1", "gcp-1"] {
        let record = json!({ "takenAt": clouds.now(), "bytes": 6, "events": 7 });
        let mut call = json_request("PUT", "/v1/backups/latest?policy=nightly", &record);
        call.headers_mut().insert("authorization", "Bearer a-0-0".parse().unwrap());
        clouds.call(node, call).await.expect(200);
    }
    tokio::time::sleep(Duration::from_secs(25)).await;
    assert_eq!(clouds.alerts("aws-1").await, [""; 0], "backups of any two clouds count");

    clouds.isolate("gcp");
    tokio::time::sleep(Duration::from_secs(10)).await;
    assert!(take("a-0-0", "policy=nightly").await.expect(503).text().contains("cut off"));
    take("a-0-0", "policy=nightly&allowStale=true").await.expect(200);
}

#[tokio::test(start_paused = true)]
async fn only_administrators_see_and_change_members_and_only_with_the_root_key() {
    let clouds = Clouds::three(1).await;
    declare(&clouds).await;
    let change = json!({ "add": { "node": "gcp-2", "peerAddr": "127.0.3.1:7002", "clientAddr": "127.0.3.1:8002" } });
    let unsigned = clouds.post("gcp-1", "/v1/members/plan", &change).await.expect(200).json()["list"].clone();
    let as_account = async |token: &str, mut call: axum::http::Request<Body>| {
        call.headers_mut().insert("authorization", format!("Bearer {token}").parse().unwrap());
        clouds.call("gcp-1", call).await
    };
    for (method, path, body, status) in [
        ("GET", "/v1/members", json!({}), 200),
        ("POST", "/v1/members/plan", change.clone(), 200),
        ("POST", "/v1/members/leader", json!({ "node": "gcp-1" }), 200),
        ("PUT", "/v1/members", json!({ "change": change, "list": unsigned }), 400),
    ] {
        clouds.call("gcp-1", json_request(method, path, &body)).await.expect(status);
        for token in ["a-1-0", "a-3-3"] {
            as_account(token, json_request(method, path, &body)).await.expect(403);
        }
    }
    let lists = as_account("a-0-0", request("GET", "/v1/members/lists").body(Body::empty()).unwrap()).await.expect(200);
    assert_eq!((lists.json(), lists.header("tercet-members")), (json!({ "lists": [] }), ""));
}

#[tokio::test(start_paused = true)]
async fn only_administrators_see_and_rotate_keys() {
    let clouds = Clouds::three(1).await;
    declare(&clouds).await;
    let unsigned = clouds.post("gcp-1", "/v1/signers/keys", &json!({})).await.expect(200).json();
    let set = serde_json::from_value::<tercet_core::epochs::SignerSet>(unsigned.clone()).unwrap();
    let set = json!(set.signed_by(&clouds.directory.genesis.fed_id(), &super::fixture::key_of("root gcp")));
    for (method, path, body, status) in [
        ("GET", "/v1/signers", json!({}), 200),
        ("POST", "/v1/signers/keys", json!({ "nodes": [] }), 422),
        ("PUT", "/v1/signers", unsigned, 422),
        ("PUT", "/v1/signers", set.clone(), 200),
        ("PUT", "/v1/signers", set, 200),
        // This node runs without files.
        ("POST", "/v1/credentials/reload", json!({}), 404),
        ("POST", "/v1/credentials/keys", json!({}), 404),
        ("PUT", "/v1/credentials", json!({}), 404),
        ("POST", "/v1/credentials/export", json!({}), 404),
    ] {
        for account in ["a-1-0", "a-3-3"] {
            let mut call = json_request(method, path, &body);
            call.headers_mut().insert("authorization", format!("Bearer {account}").parse().unwrap());
            clouds.call("gcp-1", call).await.expect(403);
        }
        clouds.call("gcp-1", json_request(method, path, &body)).await.expect(status);
    }
    let trust = clouds.get("gcp-1", "/v1/trust").await.expect(200).json();
    assert_eq!((&trust["version"], &trust["signer_sets"][0]["serial"]), (&json!(2), &json!(1)));
}

#[tokio::test(start_paused = true)]
async fn lists_show_each_account_its_own() {
    let clouds = Clouds::three(1).await;
    declare(&clouds).await;
    let get = async |token: &str, path: &str| {
        let call = request("GET", path).body(Body::empty()).unwrap();
        let (mut parts, body) = call.into_parts();
        parts.headers.insert("authorization", format!("Bearer {token}").parse().unwrap());
        clouds.call("gcp-1", axum::http::Request::from_parts(parts, body)).await
    };
    let names = |answer: Value, list: &str, name: &str| {
        let all = answer[list].as_array().unwrap().iter().map(|it| it[name].as_str().unwrap().to_owned());
        all.collect::<Vec<_>>()
    };
    assert_eq!(names(get("a-1-1", "/v1/tenants").await.expect(200).json(), "tenants", "id"), ["left", "right"]);
    assert_eq!(names(get("a-0-2", "/v1/tenants").await.expect(200).json(), "tenants", "id"), ["right"]);
    assert!(names(get("a-0-0", "/v1/tenants").await.expect(200).json(), "tenants", "id").is_empty());
    assert_eq!(names(get("a-0-0", "/v1/objects").await.expect(200).json(), "objects", "name"), ["a-0-0", "cluster"]);
    get("a-0-0", "/v1/objects/account/a-1-1").await.expect(404);
    get("a-0-0-old", "/v1/objects").await.expect(401);
    get("a-1-1", "/v1/watch").await.expect(403);
    // A handover needs this route. The role does not exist.
    get("a-1-0", "/federation/leader?tenant=left&lease=db").await.expect(404);
    for query in ["tenant=right", "tenant=left&tenant=right", "tenant=system", ""] {
        get("a-1-0", &format!("/federation/leader?lease=db&{query}")).await.expect(403);
    }
    // A token that is nobody's opens nothing.
    let body = json_request("POST", "/v1/objects", &json!({}));
    assert_eq!(clouds.call("gcp-1", body).await.status, StatusCode::BAD_REQUEST);
}
