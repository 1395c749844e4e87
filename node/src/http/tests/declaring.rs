//! For tests of what is declared: an administrator who changes one object at a time.

use super::fixture::{CLOUDS, Clouds};
use super::rights::{make, name_administrator, put, signed};
use serde_json::{Value, json};
use std::time::Duration;
use tercet_core::ids::NodeId;
use tercet_core::time::WallMillis;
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
