//! Dry runs: what they judge, for whom, and that they leave no trace.

use super::access::{account, as_user};
use super::fixture::{Answer, Clouds, json_request};
use super::rights::{put, signed};
use serde_json::{Value, json};
use tercet_api::dry_runs::MAX_CHANGES;
use tercet_core::register::change::Operation;
use tercet_core::signature::SigningKey;

const PATH: &str = "/v1/dry-runs";

fn codes(answer: Answer) -> Vec<String> {
    let refusals = answer.expect(200).json()["refusals"].as_array().unwrap().clone();
    refusals.iter().map(|it| format!("{} {}", it["change"], it["problem"]["code"].as_str().unwrap())).collect()
}

fn queue(name: &str) -> Operation {
    put("queue", name, &json!({ "home": "aws" }))
}

#[tokio::test(start_paused = true)]
async fn each_change_sees_the_accepted_ones_before_it_and_nothing_is_written() {
    let clouds = Clouds::administered().await;
    let zone = put("zone", "shop.test", &json!({ "port": 0 }));
    let endpoint =
        |name| put("endpoint", name, &json!({ "host": "www.shop.test", "cloud": "aws", "address": "192.0.2.1" }));
    let changes = json!([[endpoint("early")], [zone], [endpoint("late")], [put("tennant", "a", &json!({}))], [zone]]);
    let before = clouds.get("aws-1", "/v1/objects?deleted=true").await.json();
    let answer = clouds.post("aws-1", PATH, &json!({ "changes": changes })).await;
    assert_eq!(codes(answer), ["0 missing_reference", "3 invalid_request", "4 change_conflict"]);
    assert_eq!(clouds.get("aws-1", "/v1/objects?deleted=true").await.json(), before);

    for (changes, code) in [(json!([[]]), "invalid_request"), (json!(vec![[&zone]; MAX_CHANGES + 1]), "too_large")] {
        assert_eq!(clouds.post("aws-1", PATH, &json!({ "changes": changes })).await.json()["code"], code);
    }
}

#[tokio::test(start_paused = true)]
async fn an_account_is_judged_by_its_own_rights_and_learns_nothing_of_other_tenants() {
    let clouds = Clouds::administered().await;
    clouds.declare_two_tenants().await;
    clouds.declare("queue", "right/hidden", json!({ "home": "aws" })).await;
    let key = |seed| SigningKey::from_seed(&[seed; 32]).public();
    let ask = async |body: Value| clouds.call("aws-1", as_user(json_request("POST", PATH, &body))).await;
    let set = |name| put("set", name, &json!({ "members": {} }));
    let own = json!({ "changes": [[queue("left/jobs")], [set("left/prod")], [set("right/prod")], [set("prod")]] });
    ask(own.clone()).await.expect(403);

    for (right, refused) in [("viewer", 0..4), ("tenant-admin", 2..4)] {
        let mut user = account(json!({ "left": right }), 0);
        user["keys"] = json!([key(3)]);
        clouds.declare("account", "user", user).await;
        assert_eq!(codes(ask(own.clone()).await), refused.map(|at| format!("{at} forbidden")).collect::<Vec<_>>());
    }
    let foreign = async |name| ask(json!({ "changes": [[queue(name)]] })).await.expect(200).text().replace(name, "");
    assert_eq!(foreign("right/hidden").await, foreign("right/absent").await);

    // Seed 8 is the administrator's key, and seed 9 is nobody's.
    let with_key = async |seed| {
        let answer = ask(json!({ "key": key(seed), "changes": [[queue("right/new")]] })).await;
        answer.expect(403).text().replace(&key(seed).to_string(), "")
    };
    assert_eq!(with_key(8).await, with_key(9).await);
    let as_named = clouds.post("aws-1", PATH, &json!({ "key": key(3), "changes": [[queue("right/new")]] })).await;
    assert_eq!(codes(as_named), ["0 forbidden"]);
}

#[tokio::test(start_paused = true)]
async fn a_mistyped_address_or_variable_is_refused_alike_by_a_dry_run_and_the_register() {
    let clouds = Clouds::administered().await;
    clouds.declare_two_tenants().await;
    let device = put("device", "a", &json!({ "cloud": "aws", "address": "10.1.0.777" }));
    let service = put("service", "left/a", &json!({ "tier": "bronze", "env": ["PORT: 80"] }));
    for operation in [device, service] {
        let dry = clouds.post("aws-1", PATH, &json!({ "changes": [[operation]] })).await.expect(200).json();
        let real = clouds.post("aws-1", "/v1/objects", &signed(&clouds, 7, vec![operation], false, &[])).await;
        assert_eq!(dry["refusals"][0]["problem"], real.expect(400).json());
    }
}

#[tokio::test(start_paused = true)]
async fn the_api_description_has_a_schema_for_each_kind() {
    let document = Clouds::one().await.get("gcp-1", "/openapi.json").await.expect(200).json();
    let schemas = &document["components"]["schemas"];
    assert_eq!(schemas["spec.queue"]["properties"]["leaseMs"]["type"], "integer");
    assert!(tercet_api::kinds::all().all(|kind| schemas[format!("spec.{}", kind.name)].is_object()));
}
