//! A test administrator who changes one object at a time, and tests of such changes.

use super::fixture::{Answer, CLOUDS, Clouds, json_request};
use super::rights::{make, name_administrator, put, signed};
use serde_json::{Value, json};
use std::time::Duration;
use tercet_core::ids::NodeId;
use tercet_core::register::RULES;
use tercet_core::register::change::{Change, secret_content};
use tercet_core::time::WallMillis;
use tercet_core::wire::sha256;
use tokio::time::Instant;

impl Clouds {
    pub async fn administered() -> Self {
        let clouds = Self::three(1).await;
        name_administrator(&clouds).await;
        clouds
    }

    /// `null` deletes it.
    pub async fn declare(&self, kind: &str, name: &str, spec: Value) {
        self.declare_with(kind, name, spec, &[]).await;
    }

    pub async fn declare_with(&self, kind: &str, name: &str, spec: Value, secrets: &[[u8; 32]]) {
        let there = self.get("aws-1", &format!("/v1/objects/{kind}/{}", name.replace('/', "%2F"))).await.json();
        let mut operation = put(kind, name, &spec);
        operation.replaces = there["hash"].as_str().and_then(|hash| hash.parse().ok());
        operation.spec.take_if(|_| spec.is_null());
        make(self, 0, vec![operation], false, secrets).await;
    }

    pub fn now(&self) -> WallMillis {
        self.nodes["aws-1"].api.env.wall.now()
    }

    pub fn isolate(&self, cloud: &str) {
        let nodes = CLOUDS.map(|cloud| NodeId::new(format!("{cloud}-1")).unwrap());
        let (one, others): (Vec<_>, Vec<_>) = nodes.into_iter().partition(|node| node.as_str().starts_with(cloud));
        self.network.partition(&one, &others);
    }

    pub async fn alerts(&self, node: &str) -> Vec<String> {
        let listed = self.get(node, "/v1/alerts").await.expect(200).json();
        listed["alerts"].as_array().unwrap().iter().map(|alert| alert["name"].as_str().unwrap().into()).collect()
    }

    /// One field of each endpoint that gets people.
    pub async fn answered(&self, node: &str, field: &str) -> String {
        let routes = self.get(node, "/v1/routes").await.expect(200).json();
        let shares = routes["hosts"][0]["shares"].as_array().unwrap().iter().filter(|share| share["permille"] != 0);
        shares.map(|share| share[field].as_str().unwrap()).collect::<Vec<_>>().join(" ")
    }
}

#[tokio::test(start_paused = true)]
async fn a_change_is_in_force_within_two_round_trips_at_whichever_cloud() {
    const ONE_WAY: Duration = Duration::from_millis(50);
    let clouds = Clouds::administered().await;
    clouds.network.set_latency(ONE_WAY);
    for cloud in CLOUDS {
        tokio::time::sleep(20 * ONE_WAY).await;
        let (body, begun) = (signed(&clouds, 0, vec![put("account", cloud, &json!({}))], false, &[]), Instant::now());
        clouds.post(&format!("{cloud}-1"), "/v1/objects", &body).await.expect(200);
        eprintln!("{cloud}: {:?}", begun.elapsed());
        assert!(begun.elapsed() <= 4 * ONE_WAY + Duration::from_millis(20), "{cloud}: {:?}", begun.elapsed());
    }
}

#[tokio::test(start_paused = true)]
async fn changes_go_on_after_clocks_that_were_ahead_are_set_right() {
    let clouds = Clouds::administered().await;
    for (name, off_ms) in [("early", 3_600_000), ("late", 0)] {
        clouds.nodes.values().for_each(|node| node.wall.set_off(off_ms));
        clouds.declare("account", name, json!({})).await;
    }
}

#[tokio::test(start_paused = true)]
async fn one_clock_does_not_take_the_list_into_the_future() {
    let clouds = Clouds::administered().await;
    clouds.nodes["aws-1"].wall.set_off(3_600_000);
    clouds.declare("account", "eve", json!({})).await;
    let api = &clouds.nodes["gcp-1"].api;
    let link = api.replica.read(|view| view.state.register().last_link(view.records)).unwrap().unwrap();
    assert!(link.time.0 < api.env.wall.now().0 + 60_000);
}

async fn get_as(clouds: &Clouds, token: &str, path: &str) -> (u16, Value) {
    let mut request = json_request("GET", path, &Value::Null);
    request.headers_mut().insert("authorization", format!("Bearer {token}").parse().unwrap());
    let answer = clouds.call("aws-1", request).await;
    (answer.status.as_u16(), answer.json())
}

#[tokio::test(start_paused = true)]
async fn the_first_change_of_a_cluster_is_executed_under_the_newest_rules() {
    let clouds = Clouds::three(3).await;
    let learnt = || {
        let nodes = clouds.nodes.values().map(|node| &node.api.replica);
        nodes.map(|it| it.read(|view| view.state.register().learnt_rules(view.records)).unwrap()).collect::<Vec<_>>()
    };
    assert_eq!(learnt(), [RULES; 9]);
    name_administrator(&clouds).await;
    let link = clouds.nodes["gcp-1"].api.replica.read(|view| view.state.register().last_link(view.records));
    assert_eq!(
        link.unwrap().map(|link| (link.height, link.rules)),
        Some((2, RULES)),
        "it follows the term's empty block"
    );
}

#[tokio::test(start_paused = true)]
async fn an_account_learns_nothing_of_the_changes_and_objects_of_others() {
    let clouds = Clouds::administered().await;
    clouds.declare("account", "eve", json!({ "tokens": { "t": { "hash": sha256(b"eve") } } })).await;
    clouds.declare("account", "hidden", json!({})).await;
    clouds.declare("zone", "hidden.example", json!({})).await;
    let refused = signed(&clouds, 9, vec![put("account", "hidden", &json!({}))], false, &[]);
    clouds.post("aws-1", "/v1/objects", &refused).await.expect(409);
    let refused = serde_json::from_value::<Change>(refused["change"].clone()).unwrap().content();
    let change = async |name: &str| {
        let object = clouds.get("aws-1", &format!("/v1/objects/account/{name}")).await.json();
        object["change"].as_str().unwrap().to_owned()
    };
    for (id, status) in [(change("eve").await, 200), (change("hidden").await, 404), (refused.key.id().into(), 404)] {
        assert_eq!(get_as(&clouds, "eve", &format!("/v1/changes/{id}?timeoutMs=0")).await.0, status);
    }
    clouds.get("aws-1", &format!("/v1/changes/{}", refused.key.id())).await.expect(409);
    let (_, page) = get_as(&clouds, "eve", "/v1/objects?limit=2").await;
    assert_eq!((page["objects"].as_array().unwrap().len(), &page["next"]), (2, &Value::Null), "{page}");
}

#[tokio::test(start_paused = true)]
async fn only_an_administrator_gets_the_position_of_a_change_and_only_once_it_is_sealed() {
    let clouds = Clouds::administered().await;
    clouds.isolate("gcp");
    let eve = put("account", "eve", &json!({ "tokens": { "t": { "hash": sha256(b"eve") } } }));
    let change = clouds.post("aws-1", "/v1/objects", &signed(&clouds, 0, vec![eve], false, &[])).await.expect(200);
    let path = format!("/v1/changes/{}/position", change.json()["id"].as_str().unwrap());
    assert_eq!(clouds.get("aws-1", &path).await.json()["code"], "not_final");

    clouds.network.heal_all();
    clouds.until("aws-1", "GET", &path, |answer| answer.status == 200).await;
    assert_eq!(get_as(&clouds, "eve", &path).await.0, 403);
    clouds.get("aws-1", &format!("/v1/changes/{}/position", "0".repeat(64))).await.expect(404);
}

#[tokio::test(start_paused = true)]
async fn a_change_that_two_connected_clouds_cannot_order_raises_an_alert_until_they_can() {
    let clouds = Clouds::administered().await;
    let is_stuck = |answer: &Answer| answer.text().contains("register.stuck");
    clouds.isolate("gcp");
    clouds.nodes["azure-1"].wall.set_off(600_000);

    let change = signed(&clouds, 0, vec![put("account", "eve", &json!({}))], false, &[]);
    clouds.post("aws-1", "/v1/objects?timeoutMs=0", &change).await;
    tokio::time::sleep(Duration::from_secs(30)).await;
    clouds.until("aws-1", "GET", "/v1/alerts", is_stuck).await;

    clouds.nodes["azure-1"].wall.set_off(0);
    clouds.until("aws-1", "GET", "/v1/objects/account/eve", |answer| answer.status == 200).await;
    clouds.until("aws-1", "GET", "/v1/alerts", |answer| !is_stuck(answer)).await;
}

#[tokio::test(start_paused = true)]
async fn pages_that_skip_deleted_objects_lose_none_of_the_others() {
    let clouds = Clouds::administered().await;
    let names = ["a", "b", "c", "d"];
    make(&clouds, 0, names.map(|name| put("account", name, &json!({}))).into(), false, &[]).await;
    clouds.declare("account", "a", Value::Null).await;
    let page = clouds.get("aws-1", "/v1/objects?kind=account&limit=3").await.json();
    assert_eq!(page["next"], "account/d");
    let page = clouds.get("aws-1", "/v1/objects?kind=account&limit=3&after=account/d").await.json();
    assert_eq!((&page["objects"][0]["name"], &page["next"]), (&json!("root"), &Value::Null));
}

#[tokio::test(start_paused = true)]
async fn a_tenant_administrator_cannot_replace_the_agent_of_a_device_on_one_cloud() {
    let clouds = Clouds::administered().await;
    let secret = secret_content(&[9; 32]).key.id().to_owned();
    let account = json!({ "tokens": { "t": { "hash": sha256(b"eve") } }, "rights": { "shop": "tenant-admin" } });
    let tenant = json!({ "confirm": "auto", "keys": [], "maxPending": 9, "secret": secret, "unsigned": true });
    let all = [
        put("tenant", "shop", &tenant),
        put("account", "eve", &account),
        put("agent", "shop/rack", &json!({ "secret": secret })),
        put("device", "rack", &json!({ "cloud": "aws", "agent": "shop/rack" })),
    ];
    make(&clouds, 0, all.into(), false, &[[9; 32]]).await;
    for (agent, status) in [("rack", 403), ("other", 200)] {
        let body = json!({ "secret": hex::encode([7; 32]) });
        let mut request = json_request("PUT", &format!("/v1/tenants/shop/agents/{agent}"), &body);
        request.headers_mut().insert("authorization", "Bearer eve".parse().unwrap());
        clouds.call("aws-1", request).await.expect(status);
    }
}
