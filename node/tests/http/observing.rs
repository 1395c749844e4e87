//! What a cloud reports about itself: local alerts, health, and stale reads.

use super::access::get;
use super::fixture::{Clouds, open_tenant};
use serde_json::json;
use std::time::Duration;
use tercet_core::alerts::Severity;
use tercet_core::ids::NodeId;
use tercet_core::register::change::secret_content;
use tokio::time::{Instant, sleep};

impl Clouds {
    fn nodes_where(&self, wanted: impl Fn(&str) -> bool) -> Vec<NodeId> {
        self.nodes.iter().filter(|(name, _)| wanted(name)).map(|(_, node)| node.api.node.clone()).collect()
    }

    /// The status in `/health`, and the mark on a read.
    async fn freshness(&self, node: &str) -> (String, String) {
        let health = self.get(node, "/health").await.json();
        let read = self.get(node, "/v1/routes").await.expect(200);
        (health["status"].as_str().unwrap().to_owned(), read.header("tercet-stale").to_owned())
    }
}

#[tokio::test(start_paused = true)]
async fn every_node_of_a_cut_off_cloud_says_so_within_down_after_without_a_zone() {
    let clouds = Clouds::three(3).await;
    let (fresh, stale) = (("healthy".to_owned(), String::new()), ("degraded".to_owned(), "cut-off".to_owned()));
    // Idle clouds exchange nothing, which must not look like a partition.
    sleep(Duration::from_secs(60)).await;
    for node in clouds.nodes.keys() {
        assert_eq!(clouds.freshness(node).await, fresh, "{node}");
    }
    let [gcp, aws, azure] = ["gcp", "aws", "azure"].map(|cloud| clouds.nodes_where(|node| node.starts_with(cloud)));
    clouds.network.partition(&gcp, &aws);
    sleep(Duration::from_secs(10)).await;
    assert_eq!(clouds.freshness("gcp-1").await, fresh, "one peer is enough");

    clouds.network.partition(&gcp, &azure);
    sleep(Duration::from_secs(3)).await;
    for node in &gcp {
        let begun = Instant::now();
        assert_eq!(clouds.freshness(node.as_str()).await, stale, "{node}");
        assert!(begun.elapsed() < Duration::from_millis(1_100), "{:?}", begun.elapsed());
    }
    assert_eq!(clouds.get("gcp-2", "/v1/objects/zone/none").await.expect(404).header("tercet-stale"), "cut-off");
    assert_eq!(clouds.freshness("aws-2").await, fresh);
    clouds.get("gcp-2", "/readyz").await.expect(200);
    for (node, query, status) in [("gcp-2", "strict", 503), ("gcp-2", "", 503), ("aws-2", "strict", 200)] {
        clouds.get(node, &format!("/health?{query}")).await.expect(status);
    }
    sleep(Duration::from_secs(15)).await;
    assert_eq!(clouds.alerts("gcp-2").await, ["aws.unreachable", "azure.unreachable"]);

    clouds.network.heal_all();
    sleep(Duration::from_secs(10)).await;
    assert_eq!((clouds.freshness("gcp-3").await, clouds.alerts("gcp-3").await), (fresh, vec![]));
}

#[tokio::test(start_paused = true)]
async fn an_open_watch_ends_when_its_cloud_is_cut_off_and_the_next_one_is_marked_as_stale() {
    use tower::ServiceExt;
    let clouds = Clouds::three(1).await;
    let watch = async || {
        let call = super::fixture::request("GET", "/v1/watch").body(axum::body::Body::empty()).unwrap();
        let answer = clouds.nodes["gcp-1"].router.clone().oneshot(call).await.unwrap();
        let is_stale = answer.headers().contains_key("tercet-stale");
        (is_stale, tokio::spawn(axum::body::to_bytes(answer.into_body(), usize::MAX)))
    };
    let (is_stale, first) = watch().await;
    sleep(Duration::from_secs(60)).await;
    assert!(!is_stale && !first.is_finished(), "an idle cluster is not cut off");
    let (gcp, others) = (clouds.nodes_where(|it| it == "gcp-1"), clouds.nodes_where(|it| it != "gcp-1"));
    clouds.network.partition(&gcp, &others);
    sleep(Duration::from_secs(5)).await;
    assert!(first.is_finished());
    let (is_stale, second) = watch().await;
    sleep(Duration::from_secs(10)).await;
    assert!(is_stale && !second.is_finished());
}

#[tokio::test(start_paused = true)]
async fn every_node_shows_its_leaders_alerts_and_none_of_a_former_leader() {
    let clouds = Clouds::three(3).await;
    let leader = clouds.leader("gcp").await;
    let alerts = clouds.nodes[&leader].api.replica.local_alerts().while_leading();
    alerts.raise("shop.example", "unpublished", Severity::High, "the name server refuses");
    let followers = clouds.nodes_where(|node| node.starts_with("gcp") && node != leader);
    for node in followers.iter().map(NodeId::as_str).chain([leader.as_str()]) {
        let listed = clouds.get(node, "/v1/alerts").await.expect(200).json();
        let shown = ["name", "cloud", "node"].map(|field| listed["alerts"][0][field].clone());
        assert_eq!(shown, [json!("shop.example.unpublished"), json!("gcp"), json!(leader)], "{node}");
        let metrics = clouds.get(node, "/metrics").await.text();
        for line in ["tercet_alerts{severity=\"high\"} 1", "tercet_local_alerts{cloud=\"gcp\",severity=\"high\"} 1"] {
            assert!(metrics.contains(line), "{metrics}");
        }
    }
    assert_eq!(clouds.alerts("aws-1").await, [""; 0]);

    clouds.network.partition(&clouds.nodes_where(|node| node == leader), &followers);
    sleep(Duration::from_secs(8)).await;
    assert_eq!(clouds.get(&leader, "/v1/routes").await.header("tercet-stale"), "no-leader");
    clouds.network.heal_all();
    sleep(Duration::from_secs(20)).await;
    for node in ["gcp-1", "gcp-2", "gcp-3"] {
        assert_eq!(clouds.alerts(node).await, [""; 0], "{node}");
    }
}

#[tokio::test(start_paused = true)]
async fn local_alerts_are_shown_to_their_tenant_and_can_be_acknowledged_and_silenced() {
    let clouds = Clouds::administered().await;
    clouds.declare_two_tenants().await;
    let alerts = clouds.nodes["gcp-1"].api.replica.local_alerts();
    for subject in ["left/web", "right/web", "shop.example"] {
        alerts.raise(subject, "failing", Severity::Low, "it fails");
    }
    let own = clouds.call("gcp-1", get("/v1/alerts")).await.expect(200).json();
    assert_eq!((own["alerts"].as_array().unwrap().len(), &own["alerts"][0]["name"]), (1, &json!("left/web.failing")));
    let metrics = clouds.call("gcp-1", get("/metrics")).await.text();
    assert!(metrics.contains("left/web") && !metrics.contains("right/web") && !metrics.contains("shop.example"));

    let acknowledgement = json!({ "alertVersion": own["alerts"][0]["version"] });
    clouds.declare("acknowledgement", "left/web.failing", acknowledgement).await;
    clouds.declare("silence", "shop.example", json!({ "until": clouds.now().0 + 60_000 })).await;
    let counts = async |count: u32| {
        clouds.get("gcp-1", "/metrics").await.text().contains(&format!("tercet_alerts{{severity=\"low\"}} {count}"))
    };
    assert!(counts(1).await);
    alerts.clear("left/web", "failing");
    alerts.raise("left/web", "failing", Severity::Low, "it fails again");
    assert!(counts(2).await, "an acknowledgement does not cover a recurrence");
}

#[tokio::test(start_paused = true)]
async fn an_object_that_one_cloud_cannot_put_into_force_raises_an_alert_there() {
    let clouds = Clouds::administered().await;
    clouds.put_tenant("gcp-1", &open_tenant("shop", "auto")).await;
    let secret = secret_content(&[3; 32]).key.id().to_owned();
    let tenant = json!({ "confirm": "auto", "keys": [], "maxPending": 9, "secret": secret, "unsigned": true });
    clouds.declare_with("tenant", "shop", tenant, &[[3; 32]]).await;
    assert_eq!(clouds.alerts("gcp-1").await, ["shop.tenant.not-in-force"]);
    assert_eq!(clouds.alerts("aws-1").await, [""; 0]);
}
