//! What a token opens and for how long, and what the open routes show without one.

use super::fixture::{Answer, Clouds, json_request, key_of, request};
use super::rights::{put, signed};
use axum::body::Body;
use axum::http::Request;
use futures::StreamExt;
use serde_json::{Value, json};
use std::time::Duration;
use tercet_core::evidence::Evidence;
use tercet_core::leases::{Claim, SignedVote, Vote};
use tercet_core::register::change::secret_content;
use tercet_core::signature::SigningKey;
use tercet_core::wire::sha256;
use tercetd_http::internal::EVIDENCE_TYPE;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};
use tower::ServiceExt;

/// The token of the account `user`.
pub const USER: &str = "the-users-token";

pub fn as_user(mut request: Request<Body>) -> Request<Body> {
    request.headers_mut().insert("authorization", format!("Bearer {USER}").parse().unwrap());
    request
}

pub fn get(path: &str) -> Request<Body> {
    as_user(request("GET", path).body(Body::empty()).unwrap())
}

pub fn account(rights: Value, expires: u64) -> Value {
    json!({ "rights": rights, "tokens": { "t": { "hash": sha256(USER.as_bytes()), "expires": expires } } })
}

impl Clouds {
    /// The unsigned tenants `left` and `right`, and the account `user`, which operates `left`.
    pub async fn declare_two_tenants(&self) {
        for (tenant, secret) in [("left", [1; 32]), ("right", [2; 32])] {
            let named = secret_content(&secret).key.id().to_owned();
            let spec = json!({ "confirm": "auto", "keys": [], "maxPending": 100, "secret": named, "unsigned": true });
            self.declare_with("tenant", tenant, spec, &[secret]).await;
        }
        self.declare("account", "user", account(json!({ "left": "operator" }), 0)).await;
    }

    /// Sends a request to gcp, and reads its answer to the end in the background.
    fn open(&self, request: Request<Body>) -> JoinHandle<Answer> {
        let router = self.nodes["gcp-1"].router.clone();
        tokio::spawn(async move {
            let (parts, body) = router.oneshot(request).await.unwrap().into_parts();
            let body = axum::body::to_bytes(body, usize::MAX).await.unwrap();
            Answer { status: parts.status, headers: parts.headers, body }
        })
    }
}

#[tokio::test(start_paused = true)]
async fn every_open_request_ends_with_its_token_or_right_and_delivers_nothing_later() {
    for (how, status) in [("revoked", 401), ("expired", 401), ("deleted", 401), ("demoted", 403)] {
        let clouds = Clouds::administered().await;
        clouds.declare_two_tenants().await;
        clouds.declare("queue", "left/jobs", json!({ "home": "gcp", "guarantee": "at-least-once" })).await;
        let expires = if how == "expired" { clouds.now().0 + 10_000 } else { 0 };
        clouds.declare("account", "user", account(json!({ "left": "operator", "right": "viewer" }), expires)).await;
        let post = |path: &str, body: Value| clouds.open(as_user(json_request("POST", path, &body)));
        let messages = "/v1/queues/left/jobs/messages";
        let streams = [clouds.open(get("/v1/watch?tenant=left")), post(&format!("{messages}:stream"), json!({}))];
        let poll = post(&format!("{messages}:receive"), json!({ "waitMs": 40_000 }));
        sleep(Duration::from_secs(2)).await;
        assert!(!poll.is_finished() && streams.iter().all(|stream| !stream.is_finished()), "{how}");

        match how {
            "revoked" => clouds.declare("account", "user", json!({ "rights": { "left": "operator" } })).await,
            "deleted" => clouds.declare("account", "user", Value::Null).await,
            "demoted" => clouds.declare("account", "user", account(json!({ "right": "viewer" }), 0)).await,
            _ => sleep(Duration::from_millis(expires - clouds.now().0)).await,
        }
        clouds.post("gcp-1", messages, &json!({ "id": "secret" })).await.expect(200);
        clouds.post("gcp-1", "/v1/tenants/left/events", &json!({ "id": "secret" })).await.expect(201);
        let ended = async |open: JoinHandle<Answer>| timeout(Duration::from_secs(2), open).await.expect(how).unwrap();
        assert_eq!(ended(poll).await.expect(status).json()["outcome"], "unknown", "{how}");
        for stream in streams {
            let text = ended(stream).await.expect(200).text();
            assert!(!text.is_empty() && !text.contains("secret"), "{how}: {text}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_watch_of_all_tenants_ends_when_its_account_stops_being_an_administrator() {
    let clouds = Clouds::administered().await;
    clouds.declare_two_tenants().await;
    clouds.declare("administrators", "cluster", json!({ "accounts": ["root", "user"] })).await;
    let (all, own) = (clouds.open(get("/v1/watch")), clouds.nodes["gcp-1"].router.clone());
    let mut own = own.oneshot(get("/v1/watch?tenant=left")).await.unwrap().into_body().into_data_stream();
    sleep(Duration::from_secs(1)).await;
    clouds.declare("administrators", "cluster", json!({ "accounts": ["root"] })).await;
    timeout(Duration::from_secs(2), all).await.expect("it ends").unwrap().expect(200);

    // The watch that its remaining right covers goes on.
    clouds.post("gcp-1", "/v1/tenants/left/events", &json!({ "id": "still-seen" })).await.expect(201);
    let seen = async { while !String::from_utf8_lossy(&own.next().await.unwrap().unwrap()).contains("still-seen") {} };
    timeout(Duration::from_secs(2), seen).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_wait_for_an_event_ends_when_its_token_expires() {
    let clouds = Clouds::administered().await;
    clouds.declare_two_tenants().await;
    clouds.declare("account", "user", account(json!({ "left": "operator" }), clouds.now().0 + 5_000)).await;
    clouds.isolate("gcp");
    clouds.post("gcp-1", "/v1/tenants/left/events", &json!({ "id": "a" })).await;
    let waiting = clouds.open(get("/v1/tenants/left/events/a?wait=final&timeoutMs=60000"));
    sleep(Duration::from_secs(2)).await;
    assert!(!waiting.is_finished());
    timeout(Duration::from_secs(5), waiting).await.expect("it ends").unwrap().expect(401);
}

#[tokio::test(start_paused = true)]
async fn a_change_that_revokes_its_own_token_is_still_answered() {
    let clouds = Clouds::administered().await;
    clouds.declare_two_tenants().await;
    let mut revoke = put("account", "user", &json!({}));
    let current = clouds.get("aws-1", "/v1/objects/account/user").await.json();
    revoke.replaces = current["hash"].as_str().and_then(|hash| hash.parse().ok());
    let change = json_request("POST", "/v1/objects", &signed(&clouds, 9, vec![revoke], false, &[]));
    assert_eq!(clouds.call("aws-1", as_user(change)).await.expect(200).json()["standing"], "in-force");
    clouds.call("aws-1", get("/v1/objects")).await.expect(401);
}

#[tokio::test(start_paused = true)]
async fn open_routes_name_a_tenant_only_to_a_token_that_may_read_it() {
    let clouds = Clouds::administered().await;
    clouds.declare_two_tenants().await;
    for role in ["left/hidden", "right/hidden"] {
        clouds.declare("role", role, json!({ "scope": "global", "leaseMs": 3_000 })).await;
    }
    let tenants = |answer: Answer| {
        let text = answer.expect(200).text();
        ["\"left\"", "\"right\""].map(|tenant| text.contains(tenant))
    };
    assert_eq!(tenants(clouds.get("gcp-1", "/metrics").await), [true, true]);
    assert_eq!(tenants(clouds.call("gcp-1", get("/metrics")).await), [true, false]);
    for path in ["/metrics", "/health", "/readyz?verbose", "/livez"] {
        for token in ["", "Bearer wrong"] {
            let open = Request::get(path).header("authorization", token).body(Body::empty()).unwrap();
            let text = clouds.call("gcp-1", open).await.expect(200).text();
            assert!(!text.contains("hidden") && !text.contains("tenant=\""), "{path}: {text}");
            assert!(path != "/metrics" || text.contains("tercet_is_leader 1"), "{text}");
        }
    }
    clouds.declare("role", "left/hidden", Value::Null).await;
    assert_eq!(tenants(clouds.get("gcp-1", "/metrics").await), [false, true], "a deleted role has no series");
}

#[tokio::test(start_paused = true)]
async fn evidence_that_names_a_role_is_shown_only_to_readers_of_its_tenant() {
    for (tenant, status) in [("left", 200), ("right", 403)] {
        let clouds = Clouds::administered().await;
        clouds.declare_two_tenants().await;
        let fed = clouds.directory.genesis.fed_id();
        let azure = clouds.directory.openings.iter().find(|opening| opening.cloud.as_str() == "azure").unwrap();
        let vote = |holder: &str| {
            let claim = Claim {
                tenant: tenant.parse().unwrap(),
                lease: "db".parse().unwrap(),
                token: 1,
                renewal: 0,
                holder: holder.parse().unwrap(),
                session: key_of(holder).public(),
                duration_ms: 3_000,
            };
            let (cloud, scope) = (azure.cloud.clone(), "global".parse().unwrap());
            let vote = Vote { cloud, epoch: azure.id(&fed), claim, scope, voted_at: clouds.now() };
            let signature = key_of("azure-1").sign(&vote.message(&fed));
            SignedVote { vote, signatures: vec![("azure-1".parse().unwrap(), signature)] }
        };
        let evidence = Evidence::double_lease_vote(vote("ann"), vote("bob"));
        let accuse = request("POST", "/v1/evidence").header("content-type", EVIDENCE_TYPE);
        clouds.call("gcp-1", accuse.body(Body::from(evidence.bytes())).unwrap()).await.expect(200);
        let path = format!("/v1/evidence/{}", evidence.id());
        clouds.get("gcp-1", &path).await.expect(200);
        clouds.call("gcp-1", get(&path)).await.expect(status);
    }
}

#[tokio::test(start_paused = true)]
async fn a_refusal_is_the_same_whether_or_not_another_tenants_things_exist() {
    let clouds = Clouds::administered().await;
    clouds.declare_two_tenants().await;
    clouds.declare("role", "right/there", json!({ "scope": "global", "leaseMs": 3_000 })).await;
    clouds.declare("queue", "right/there", json!({ "home": "gcp", "guarantee": "at-least-once" })).await;
    clouds.declare("device", "there", json!({ "cloud": "aws" })).await;
    let mut compared = 0;
    for (method, path) in super::listed() {
        if !(path.contains("{tenant}") || path.starts_with("/v1/devices/")) {
            continue;
        }
        let mut answers = Vec::new();
        for (tenant, name) in [("right", "there"), ("right", "absent"), ("nobody", "absent")] {
            let named =
                ["{name}", "{queue}", "{agent}", "{id}"].iter().fold(path.clone(), |path, it| path.replace(it, name));
            let call = json_request(method.as_str(), &named.replace("{tenant}", tenant), &json!({}));
            let answer = clouds.call("gcp-1", as_user(call)).await;
            assert!(answer.status.is_client_error(), "{method} {named}: {answer:?}");
            answers.push((answer.status, answer.text().replace("device there", "device absent")));
        }
        assert!(answers.iter().all(|answer| *answer == answers[0]), "{method} {path}: {answers:?}");
        compared += 1;
    }
    assert!(compared > 30, "{compared}");
}

#[tokio::test(start_paused = true)]
async fn a_cloud_that_was_away_executes_changes_of_an_account_whose_key_was_removed_meanwhile() {
    let clouds = Clouds::administered().await;
    clouds.isolate("gcp");
    let mut rekey = put("account", "root", &json!({ "keys": [SigningKey::from_seed(&[9; 32]).public()] }));
    let current = clouds.get("aws-1", "/v1/objects/account/root").await.json();
    rekey.replaces = current["hash"].as_str().and_then(|hash| hash.parse().ok());
    for operation in [put("account", "made-before", &json!({})), rekey] {
        let change = signed(&clouds, 9, vec![operation], false, &[]);
        clouds.post("aws-1", "/v1/objects?timeoutMs=60000", &change).await.expect(200);
    }
    clouds.network.heal_all();
    clouds.until("gcp-1", "GET", "/v1/objects/account/root", |answer| answer.json()["version"] == 2).await;
    clouds.get("gcp-1", "/v1/objects/account/made-before").await.expect(200);
}
