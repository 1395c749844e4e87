//! Metering through the API: limits, malformed usage, and who may read a cost or change a price.

use super::fixture::{Answer, CLOUDS, Clouds, request};
use super::rights::{make, name_administrator, put};
use axum::body::Body;
use futures::StreamExt;
use serde_json::{Value, json};
use std::time::Duration;
use tercet_core::cloudevents::from_structured;
use tercet_core::command::Command;
use tercet_core::declared::ObjectId;
use tercet_core::events::{self, Level, Submission};
use tercet_core::ids::{RequestId, TenantId};
use tercet_core::register::{self, change::Change, change::secret_content};
use tercet_core::signature::SigningKey;
use tercet_core::tenants::TenantSignature;
use tercet_core::wire::sha256;
use tercetd_http::internal::document;
use tower::ServiceExt;

/// Digits that appear in the price's cost, in the cost of a million tokens, and nowhere else.
const COST: &str = "7319467";
const PROVIDER: &str = "hidden-provider";

fn key(account: &str) -> SigningKey {
    SigningKey::from_seed(&sha256(account.as_bytes()).0)
}

/// Usage goes to the tenant `ops`, and the customer acme has the tenant `acme`. Each account's token is its name.
async fn declared() -> Clouds {
    let clouds = Clouds::three(1).await;
    name_administrator(&clouds).await;
    let named = secret_content(&[1; 32]).key.id().to_owned();
    let tenant = json!({ "confirm": "auto", "keys": [], "maxPending": 100, "secret": named, "unsigned": true });
    let account = |name: &str, rights: Value| {
        let tokens = json!({ "now": { "hash": sha256(name.as_bytes()) } });
        put("account", name, &json!({ "keys": [key(name).public()], "tokens": tokens, "rights": rights }))
    };
    let price = json!({ "meter": "tokens", "per": "1000000", "price": "2", "cost": format!("0.{COST}"),
        "provider": PROVIDER, "from": "1970-01-01" });
    let customer = json!({ "tier": "silver", "tenant": "acme", "budget": "10", "caps": { "tokens": "3000000" },
        "concurrency": 2 });
    let operations = vec![
        put("tenant", "ops", &tenant),
        put("tenant", "acme", &tenant),
        account("gateway", json!({ "ops": "operator" })),
        account("auditor", json!({ "ops": "viewer" })),
        account("buyer", json!({ "acme": "tenant-admin" })),
        account("everywhere", json!({ "*": "tenant-admin" })),
        put("meter", "tokens", &json!({ "tenant": "ops", "type": "llm", "quantity": "tokens" })),
        put("price", "tokens", &price),
        put("customer", "acme", &customer),
    ];
    make(&clouds, 2, operations, false, &[[1; 32]]).await;
    clouds
}

fn by(account: &str, method: &str, path: &str, body: Body) -> axum::http::Request<Body> {
    let mut call = request(method, path).header("content-type", "application/json").body(body).unwrap();
    call.headers_mut().insert("authorization", format!("Bearer {account}").parse().unwrap());
    call
}

async fn get(clouds: &Clouds, account: &str, path: &str) -> Answer {
    clouds.call("gcp-1", by(account, "GET", path, Body::empty())).await
}

/// Reports usage, and waits for the regular cut that counts it everywhere.
async fn report(clouds: &Clouds, id: u64, tokens: Value) {
    report_at(clouds, id, tokens, &clouds.nodes["aws-1"].api.env.wall.now().to_rfc3339()).await;
}

async fn report_at(clouds: &Clouds, id: u64, tokens: Value, time: &str) {
    let event = json!({ "specversion": "1.0", "source": "/gateway", "id": id.to_string(), "type": "llm",
        "subject": "Acme", "time": time, "data": { "Tokens": tokens } });
    let call = request("POST", "/v1/tenants/ops/events").header("content-type", "application/cloudevents+json");
    assert!(clouds.call("aws-1", call.body(Body::from(event.to_string())).unwrap()).await.status.is_success());
    let seen = |meter: &Value| meter["events"].as_u64().unwrap() + meter["malformed"].as_u64().unwrap();
    for cloud in CLOUDS {
        let is_counted = |answer: &Answer| seen(&answer.json()["meters"][0]) == id;
        clouds.until(&format!("{cloud}-1"), "GET", "/v1/metering", is_counted).await;
    }
}

#[tokio::test(start_paused = true)]
async fn usage_under_load_is_counted_without_waiting_for_the_regular_cut() {
    let clouds = declared().await;
    report(&clouds, 1, json!(1)).await;
    let (api, begun) = (&clouds.nodes["aws-1"].api, tokio::time::Instant::now());
    let (ops, now) = (TenantId::new("ops").unwrap(), api.env.wall.now());
    let item = |id: u64| {
        let event = json!({ "specversion": "1.0", "source": "/load", "id": id.to_string(), "type": "llm",
            "subject": "acme", "time": now.to_rfc3339(), "data": { "tokens": 1 } });
        Submission { content: from_structured(&ops, event.to_string().as_bytes()).unwrap(), signature: None }
    };
    let mut applied = api.replica.applied();
    for first in (0..33_000).step_by(100) {
        let submit = events::Command::Submit { created_at: now, items: (first..first + 100).map(item).collect() };
        api.replica.propose(None, Command::Events(submit)).await.unwrap().reply.unwrap();
        // The tenant's quota of PENDING events is one batch.
        let last = item(first + 99).content.key;
        let level = || api.replica.read(|view| view.state.level(view.records, &ops, &last)).unwrap();
        while level().expect("it was accepted") < Level::Final {
            applied.changed().await.unwrap();
        }
    }
    let is_counted = |answer: &Answer| answer.json()["meters"][0]["events"].as_u64().unwrap() > 32_000;
    let answer = clouds.until("gcp-1", "GET", "/v1/metering", is_counted).await.json();
    assert!(begun.elapsed() < Duration::from_secs(50), "{:?}", begun.elapsed());
    assert_eq!(answer["isBacklogged"], false, "{answer}");
}

#[tokio::test(start_paused = true)]
async fn a_customer_may_go_on_until_it_reaches_a_limit() {
    let clouds = declared().await;
    let ask = async |query: &str| {
        get(&clouds, "gateway", &format!("/v1/customers/acme/allowance{query}")).await.expect(200).json()
    };
    report(&clouds, 1, json!(1_000_000)).await;
    let answer = ask("?running=1").await;
    assert_eq!((&answer["allowed"], &answer["budget"]["used"]), (&json!(true), &json!("5")));
    assert_eq!(answer["caps"], json!([{ "meter": "tokens", "limit": "3000000", "used": "1000000" }]));
    assert!((60_000..70_000).contains(&answer["lag"]["maxMs"].as_u64().unwrap()), "{answer}");
    assert_eq!(ask("?running=2").await["reasons"], json!(["its concurrency limit is reached"]));
    report(&clouds, 2, json!("2000000")).await;
    let answer = ask("").await;
    assert_eq!(answer["reasons"], json!(["its budget is used up", "its cap on tokens is reached"]));
    assert_eq!(answer["allowed"], false);
    report(&clouds, 3, json!(-1_500_000)).await;
    assert_eq!(ask("").await["allowed"], true, "a correction counts");

    get(&clouds, "gateway", "/v1/customers/nobody/allowance").await.expect(404);
    for path in
        ["/v1/customers/acme/allowance", "/v1/customers/nobody/allowance", "/v1/metering", "/v1/metering/malformed"]
    {
        for account in ["auditor", "buyer"] {
            get(&clouds, account, path).await.expect(403);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn malformed_usage_is_listed_and_raises_an_alert() {
    let clouds = declared().await;
    report(&clouds, 1, json!("many")).await;
    let listed = get(&clouds, "gateway", "/v1/metering/malformed").await.expect(200).json();
    let event = &listed["events"][0];
    assert_eq!((&event["id"], &event["customer"], &listed["next"]), (&json!("1"), &json!("acme"), &Value::Null));
    assert!(event["why"].as_str().unwrap().contains("\"many\" is not a decimal number"), "{event}");
    clouds.until("azure-1", "GET", "/v1/alerts", |answer| answer.text().contains("meter.tokens.malformed")).await;
}

#[tokio::test(start_paused = true)]
async fn usage_of_a_future_month_raises_an_alert_until_it_is_cancelled() {
    let clouds = declared().await;
    report_at(&clouds, 1, json!(5), "2962-12-20T10:00:00Z").await;
    clouds.until("azure-1", "GET", "/v1/alerts", |answer| answer.text().contains("dated 2962-12")).await;
    report_at(&clouds, 2, json!(-5), "2962-12-20T10:00:00Z").await;
    let alert = ObjectId::new("alert", "usage.future");
    let is_resolved = |_: &Answer| {
        let stored = clouds.nodes["azure-1"].api.replica.read(|view| register::object(view.records, &alert));
        stored.unwrap().expect("it was raised").spec.is_none()
    };
    clouds.until("azure-1", "GET", "/v1/alerts", is_resolved).await;
}

/// What a route sends within a second. A watch never ends.
async fn beginning(clouds: &Clouds, call: axum::http::Request<Body>) -> String {
    let answer = clouds.nodes["gcp-1"].router.clone().oneshot(call).await.unwrap();
    let chunks = answer.into_body().into_data_stream().take_until(tokio::time::sleep(Duration::from_secs(1)));
    chunks.map(|chunk| String::from_utf8_lossy(&chunk.unwrap()).into_owned()).collect().await
}

#[tokio::test(start_paused = true)]
async fn no_route_shows_a_cost_to_anyone_but_an_administrator() {
    let clouds = declared().await;
    report(&clouds, 1, json!(1_000_000)).await;
    let price = clouds.nodes["gcp-1"]
        .api
        .replica
        .read(|view| register::object(view.records, &ObjectId::new("price", "tokens")));
    let (change, document) = (price.unwrap().unwrap().change, serde_json::to_value(document()).unwrap());
    let readable = document["paths"].as_object().unwrap().iter().filter(|(_, item)| item.get("get").is_some());
    let mut paths = std::collections::BTreeSet::new();
    for (path, _) in readable {
        for tenant in ["ops", "acme", "system", "system-links"] {
            for (kind, name) in [("price", "tokens"), ("customer", "acme")] {
                let path = path.replace("{tenant}", tenant).replace("{kind}", kind).replace("{name}", name);
                let path = path.replace("{id}", &change.to_string()).replace("{month}", "current");
                let queries = ["", "?source=/changes", "?kind=price", &format!("?tenant={tenant}")];
                paths.extend(queries.map(|query| path.replace(['{', '}'], "") + query));
            }
        }
    }
    let shows_cost = |text: &str| [COST, PROVIDER, "\"margin\":\""].iter().any(|secret| text.contains(secret));
    let mut for_administrators = 0;
    for path in &paths {
        for account in ["buyer", "everywhere"] {
            let text = beginning(&clouds, by(account, "GET", path, Body::empty())).await;
            assert!(!shows_cost(&text), "{account} reads {path}: {text}");
        }
        let text = beginning(&clouds, request("GET", path).body(Body::empty()).unwrap()).await;
        for_administrators += usize::from(shows_cost(&text));
    }
    assert!(for_administrators >= 5, "the requests miss the routes that show costs: {for_administrators}");
}

#[tokio::test(start_paused = true)]
async fn only_an_administrator_changes_what_customers_pay() {
    let clouds = declared().await;
    let price = json!({ "meter": "tokens", "price": "0", "from": "9000-01-01" });
    let edits = [
        ("price", "tokens", price.clone()),
        ("price", "free", price.clone()),
        ("price", "acme/free", price),
        ("customer", "acme", json!({ "tenant": "acme" })),
        ("meter", "other", json!({ "tenant": "acme", "type": "llm" })),
        ("billing", "cluster", json!({ "tiers": { "silver": 0 } })),
    ];
    let (fed, key) = (clouds.directory.genesis.fed_id(), key("everywhere"));
    for (nonce, (kind, name, spec)) in (0..).zip(edits) {
        let (id, mut operation) = (ObjectId::new(kind, name), put(kind, name, &spec));
        let stored = || clouds.nodes["gcp-1"].api.replica.read(|view| register::object(view.records, &id)).unwrap();
        let before = stored();
        operation.replaces = before.as_ref().map(|object| object.hash(&id));
        let (operations, nonce) = (vec![operation], RequestId([nonce; 16]));
        let change = Change { after: 0, key: key.public(), nonce, operations, roots: Vec::new(), why: String::new() };
        let signature = TenantSignature::sign(&fed, &change.content().hash(), &key);
        let dry = ("/v1/dry-runs", json!({ "changes": [change.operations] }));
        for (path, body) in [dry, ("/v1/objects", json!({ "change": change, "signature": signature }))] {
            let text = clouds.call("gcp-1", by("everywhere", "POST", path, Body::from(body.to_string()))).await.text();
            let refusal = if name.contains('/') { "in its name" } else { "everywhere may not change" };
            assert!(text.contains(refusal) && !text.contains(COST), "{path} {id}: {text}");
        }
        assert_eq!(stored(), before, "{id}");
    }
}

#[tokio::test(start_paused = true)]
async fn no_cut_closes_a_month_while_the_registers_time_is_ahead() {
    use tercet_core::{audit, time::DAY_MS};
    let clouds = declared().await;
    let set_clocks = |days: u64| clouds.nodes.values().for_each(|node| node.wall.set_off((days * DAY_MS) as i64));
    let last_cut =
        || clouds.nodes["aws-1"].api.replica.read(|view| audit::last_cut(view.records)).unwrap().unwrap().time;
    // Scheduled cuts are 10 s apart, so none is made while the clocks are wrong.
    while clouds.nodes["aws-1"].api.replica.read(|view| audit::last_cut(view.records)).unwrap().is_none() {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    set_clocks(40);
    clouds.declare("account", "ahead", json!({})).await;
    set_clocks(0);
    clouds.declare("meter", "later", json!({ "tenant": "ops", "type": "other", "quantity": "tokens" })).await;
    tokio::time::sleep(Duration::from_secs(150)).await;
    let alerts = clouds.alerts("aws-1").await;
    assert!(alerts.contains(&"register.time-ahead".into()) && last_cut() < clouds.now(), "{alerts:?}");
    let today = clouds.now();
    set_clocks(40);
    tokio::time::sleep(Duration::from_secs(30)).await;
    assert!(last_cut() > today && !clouds.alerts("aws-1").await.contains(&"register.time-ahead".into()));
}
