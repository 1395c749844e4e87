//! What receivers get while clouds fail, in simulated time. tests/tests/operations/notifications.rs has the real Alertmanager.

use super::fixture::{Clouds, request};
use axum::body::Body;
use futures::future::BoxFuture;
use serde_json::{Value, json};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tercet_api::notifications::ReceiverType::{self, Alertmanager, Webhook};
use tercet_core::alerts::Severity;
use tercet_core::ids::NodeId;
use tercet_core::time::WallMillis;
use tercet_core::wire::sha256;
use tercet_outbound::PostError;
use tercetd_federation::domains::alerts::notifications::{Config, Receiver, Sink, configure};
use tercetd_host::mutex::lock;
use tokio::time::sleep;

const NOTHING: [&str; 0] = [];

#[derive(Default)]
struct Inbox {
    bodies: Mutex<Vec<Value>>,
    is_down: AtomicBool,
    /// The pause that it asks for while it is down.
    retry_after: Option<Duration>,
    /// While it is down, it answers 410.
    is_gone: bool,
    /// How long it takes to answer.
    delay: Duration,
    /// What it lists as an Alertmanager.
    listed: Mutex<Option<Value>>,
}

impl Sink for Inbox {
    fn post(&self, body: Value, _: WallMillis) -> BoxFuture<'_, Result<(), PostError>> {
        let mut down = PostError::new("it is down".into(), self.retry_after);
        down.is_gone = self.is_gone;
        let result = if self.is_down.load(Relaxed) { Err(down) } else { Ok(body) };
        let result = result.map(|body| lock(&self.bodies).push(body));
        Box::pin(async move {
            sleep(self.delay).await;
            result
        })
    }

    fn list(&self) -> BoxFuture<'_, Option<Value>> {
        Box::pin(std::future::ready(lock(&self.listed).clone()))
    }
}

impl Inbox {
    /// The alerts that arrive until so many seconds from now, sorted.
    async fn within(&self, seconds: u64) -> Vec<String> {
        sleep(Duration::from_secs(seconds)).await;
        let line = |alert: &Value| {
            let is_resolved = alert["status"] == "resolved" || alert["endsAt"].is_string();
            let name = alert["name"].as_str().or(alert["labels"]["alert"].as_str()).unwrap();
            format!("{name} {}", if is_resolved { "resolved" } else { "firing" })
        };
        let bodies = std::mem::take(&mut *lock(&self.bodies));
        let alerts = bodies.iter().flat_map(|body| body.get("alerts").unwrap_or(body).as_array().unwrap());
        let mut lines: Vec<String> = alerts.map(line).collect();
        lines.sort();
        lines
    }
}

fn receive(clouds: &Clouds, node: &str, kind: ReceiverType, inbox: &Arc<Inbox>) {
    let mut config = Config::default();
    config.receivers.push(Receiver { name: "team".into(), kind, min_severity: Severity::High, sink: inbox.clone() });
    configure(&clouds.nodes[node].api.federation.shared, config);
}

async fn with_receiver(clouds: &Clouds, kind: ReceiverType) -> Arc<Inbox> {
    let inbox = Arc::default();
    clouds.nodes.keys().for_each(|node| receive(clouds, node, kind, &inbox));
    assert_eq!(inbox.within(10).await, NOTHING);
    inbox
}

async fn kill(clouds: &mut Clouds, node: &str) {
    let api = clouds.nodes.remove(node).unwrap().api;
    clouds.network.crash(&api.node);
    api.federation.stop().await;
    api.replica.stop().await;
}

/// A service without devices raises `shop/web.no-place`.
async fn raise_agreed_alert(clouds: &Clouds) {
    let secret = tercet_core::register::change::secret_content(&[1; 32]).key.id().to_owned();
    let tenant = json!({ "confirm": "auto", "keys": [], "maxPending": 100, "secret": secret, "unsigned": true });
    clouds.declare_with("tenant", "shop", tenant, &[[1; 32]]).await;
    clouds.declare("service", "shop/web", json!({ "tier": "bronze" })).await;
}

#[tokio::test(start_paused = true)]
async fn a_dead_cloud_gives_a_webhook_one_notification_within_ten_seconds_and_one_when_it_is_back() {
    for (dead, has_zone) in [("aws", false), ("aws", true), ("gcp", false)] {
        let (mut clouds, node) = (Clouds::administered().await, format!("{dead}-1"));
        if has_zone {
            clouds.declare("zone", "shop.example", json!({})).await;
        }
        let (inbox, disk) = (with_receiver(&clouds, Webhook).await, clouds.nodes[&node].log.clone());
        let api = clouds.nodes[&node].api.clone();
        clouds.network.crash(&api.node);
        api.federation.stop().await;
        assert_eq!(inbox.within(10).await, [format!("{dead}.down firing")], "zone: {has_zone}");
        assert_eq!(inbox.within(25).await, NOTHING);
        clouds.restore(&node, disk).await;
        receive(&clouds, &node, Webhook, &inbox);
        assert_eq!(inbox.within(40).await, [format!("{dead}.down resolved")], "zone: {has_zone}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_cloud_that_is_cut_off_alerts_about_itself() {
    let clouds = Clouds::administered().await;
    let inbox = with_receiver(&clouds, Webhook).await;
    clouds.isolate("azure");
    assert_eq!(inbox.within(30).await, ["azure.cut-off firing", "azure.down firing"]);
    clouds.network.heal_all();
    assert_eq!(inbox.within(30).await, ["azure.cut-off resolved", "azure.down resolved"]);
}

#[tokio::test(start_paused = true)]
async fn a_new_leader_repeats_nothing_and_resolves_what_its_predecessor_sent() {
    let mut clouds = Clouds::three(3).await;
    let inbox = with_receiver(&clouds, Webhook).await;
    let leader = clouds.leader("aws").await;
    let follower = if leader == "aws-1" { "aws-2" } else { "aws-1" };
    let alerts = clouds.nodes[follower].api.replica.local_alerts();
    alerts.raise("dns.toml", "invalid", Severity::High, "line 1");
    for node in ["gcp-1", "gcp-2", "gcp-3"] {
        kill(&mut clouds, node).await;
    }
    assert_eq!(inbox.within(30).await, ["dns.toml.invalid firing", "gcp.down firing"]);
    kill(&mut clouds, &leader).await;
    assert_eq!(inbox.within(160).await, NOTHING);
    alerts.clear("dns.toml", "invalid");
    assert_eq!(inbox.within(10).await, ["dns.toml.invalid resolved"]);
}

#[tokio::test(start_paused = true)]
async fn the_next_cloud_repeats_nothing_when_the_sender_dies() {
    let mut clouds = Clouds::administered().await;
    let inbox = with_receiver(&clouds, Webhook).await;
    raise_agreed_alert(&clouds).await;
    assert_eq!(inbox.within(60).await, ["shop/web.no-place firing"]);
    kill(&mut clouds, "aws-1").await;
    assert_eq!(inbox.within(35).await, ["aws.down firing"]);
}

#[tokio::test(start_paused = true)]
async fn two_clouds_take_turns_although_the_link_between_them_is_broken() {
    let clouds = Clouds::administered().await;
    let inbox = with_receiver(&clouds, Webhook).await;
    clouds.network.cut(&NodeId::new("aws-1").unwrap(), &NodeId::new("azure-1").unwrap());
    assert_eq!(inbox.within(30).await, ["aws.unreachable firing", "azure.unreachable firing"]);
    raise_agreed_alert(&clouds).await;
    assert_eq!(inbox.within(60).await, ["shop/web.no-place firing"]);
}

#[tokio::test(start_paused = true)]
async fn another_cloud_delivers_if_the_first_cannot_and_a_receiver_that_keeps_failing_raises_an_alert() {
    let mut clouds = Clouds::administered().await;
    let (inbox, from_aws) = (with_receiver(&clouds, Webhook).await, Arc::<Inbox>::default());
    from_aws.is_down.store(true, Relaxed);
    receive(&clouds, "aws-1", Webhook, &from_aws);
    kill(&mut clouds, "gcp-1").await;
    assert_eq!(inbox.within(60).await, ["gcp.down firing"]);
    // A second alert, which is only aws's to send.
    clouds.nodes["aws-1"].api.replica.local_alerts().raise("dns.toml", "invalid", Severity::High, "line 1");
    assert_eq!(inbox.within(60).await, NOTHING);
    assert_eq!(clouds.alerts("aws-1").await, ["gcp.down", "dns.toml.invalid", "notifications.team.failing"]);
    from_aws.is_down.store(false, Relaxed);
    let late = ["dns.toml.invalid firing", "notifications.team.failing firing", "notifications.team.failing resolved"];
    assert_eq!(from_aws.within(60).await, late);
}

#[tokio::test(start_paused = true)]
async fn a_receiver_gets_the_pause_that_it_asks_for_up_to_five_minutes() {
    for (asked, pause) in [(20, 20), (u64::MAX, 300)] {
        let clouds = Clouds::administered().await;
        with_receiver(&clouds, Webhook).await;
        let inbox = Arc::new(Inbox { retry_after: Some(Duration::from_secs(asked)), ..Inbox::default() });
        inbox.is_down.store(true, Relaxed);
        receive(&clouds, "aws-1", Webhook, &inbox);
        clouds.nodes["aws-1"].api.replica.local_alerts().raise("dns.toml", "invalid", Severity::High, "line 1");
        assert_eq!(inbox.within(5).await, NOTHING);
        assert_eq!(clouds.alerts("aws-1").await.iter().any(|name| name == "notifications.team.failing"), pause > 30);
        inbox.is_down.store(false, Relaxed);
        assert_eq!(inbox.within(pause - 6).await, NOTHING);
        assert!(inbox.within(10).await.contains(&"dns.toml.invalid firing".to_owned()));
    }
}

#[tokio::test(start_paused = true)]
async fn a_silenced_or_mild_alert_is_not_sent_and_a_silence_resolves_nothing() {
    let clouds = Clouds::administered().await;
    let (inbox, alerts) = (with_receiver(&clouds, Webhook).await, clouds.nodes["gcp-1"].api.replica.local_alerts());
    alerts.raise("geo.databases", "unreadable", Severity::Medium, "below min_severity");
    alerts.raise("dns.toml", "invalid", Severity::High, "line 1");
    assert_eq!(inbox.within(5).await, ["dns.toml.invalid firing"]);
    clouds.declare("silence", "gcp", json!({ "until": clouds.now().0 + 60_000 })).await;
    alerts.raise("anchors.toml", "invalid", Severity::High, "line 1");
    assert_eq!(inbox.within(50).await, NOTHING);
    assert_eq!(inbox.within(20).await, ["anchors.toml.invalid firing"]);
}

#[tokio::test(start_paused = true)]
async fn every_leader_posts_to_alertmanager_again_before_an_alert_expires() {
    let clouds = Clouds::administered().await;
    let inbox = with_receiver(&clouds, Alertmanager).await;
    clouds.isolate("azure");
    assert_eq!(inbox.within(20).await, ["azure.cut-off firing", "azure.down firing", "azure.down firing"]);
    assert_eq!(inbox.within(30).await, ["azure.cut-off firing", "azure.down firing", "azure.down firing"]);
    clouds.network.heal_all();
    assert!(inbox.within(20).await.contains(&"azure.down resolved".to_owned()));
    assert_eq!(inbox.within(35).await, NOTHING);
}

#[tokio::test(start_paused = true)]
async fn a_change_of_the_file_forgets_nothing_that_alertmanager_was_told() {
    let clouds = Clouds::administered().await;
    let inbox = with_receiver(&clouds, Alertmanager).await;
    let alerts = clouds.nodes["gcp-1"].api.replica.local_alerts();
    ["anchors.toml", "dns.toml"].into_iter().for_each(|file| alerts.raise(file, "invalid", Severity::High, "line 1"));
    assert_eq!(inbox.within(5).await, ["anchors.toml.invalid firing", "dns.toml.invalid firing"]);
    clouds.declare("silence", "gcp", json!({ "until": clouds.now().0 + 600_000 })).await;
    sleep(Duration::from_secs(2)).await;
    alerts.clear("anchors.toml", "invalid");
    receive(&clouds, "gcp-1", Alertmanager, &inbox);
    let posts = inbox.within(5).await;
    for post in ["anchors.toml.invalid resolved", "dns.toml.invalid firing"] {
        assert!(posts.iter().any(|it| it == post), "{posts:?}");
    }
    assert_eq!(inbox.within(30).await, ["dns.toml.invalid firing"], "a silenced alert must not expire");
}

#[tokio::test(start_paused = true)]
async fn only_administrators_list_and_test_receivers() {
    let clouds = Clouds::administered().await;
    let inbox = with_receiver(&clouds, Webhook).await;
    let account = json!({ "tokens": { "t": { "hash": sha256(b"ann") } }, "rights": { "*": "tenant-admin" } });
    clouds.declare("account", "ann", account).await;
    for (method, path) in [("GET", "/v1/receivers"), ("POST", "/v1/receivers/team/test")] {
        let call = || request(method, path).body(Body::empty()).unwrap();
        let mut of_ann = call();
        of_ann.headers_mut().insert("authorization", "Bearer ann".parse().unwrap());
        clouds.call("gcp-1", of_ann).await.expect(403);
        clouds.call("gcp-1", call()).await.expect(200);
    }
    assert_eq!(inbox.within(1).await, ["notifications.test firing"]);
}

#[tokio::test(start_paused = true)]
async fn a_slow_webhook_gets_an_alert_once() {
    let (clouds, inbox) =
        (Clouds::administered().await, Arc::new(Inbox { delay: Duration::from_secs(18), ..Inbox::default() }));
    clouds.nodes.keys().for_each(|node| receive(&clouds, node, Webhook, &inbox));
    raise_agreed_alert(&clouds).await;
    assert_eq!(inbox.within(120).await, ["shop/web.no-place firing"]);
}

#[tokio::test(start_paused = true)]
async fn a_webhook_that_is_gone_raises_an_alert_at_once_and_gets_nothing_more() {
    let (clouds, inbox) = (Clouds::administered().await, Arc::new(Inbox { is_gone: true, ..Inbox::default() }));
    with_receiver(&clouds, Webhook).await;
    inbox.is_down.store(true, Relaxed);
    receive(&clouds, "aws-1", Webhook, &inbox);
    clouds.nodes["aws-1"].api.replica.local_alerts().raise("dns.toml", "invalid", Severity::High, "line 1");
    sleep(Duration::from_secs(5)).await;
    assert_eq!(clouds.alerts("aws-1").await, ["dns.toml.invalid", "notifications.team.failing"]);
    inbox.is_down.store(false, Relaxed);
    assert_eq!(inbox.within(60).await, NOTHING);
}

#[tokio::test(start_paused = true)]
async fn after_a_restart_a_silenced_alert_is_posted_only_if_alertmanager_holds_it() {
    for holds in [true, false] {
        let mut clouds = Clouds::administered().await;
        let inbox = with_receiver(&clouds, Alertmanager).await;
        raise_agreed_alert(&clouds).await;
        sleep(Duration::from_secs(60)).await;
        let posted = lock(&inbox.bodies).last().cloned().unwrap();
        assert_eq!(posted[0]["labels"]["alert"], "shop/web.no-place");
        clouds.declare("silence", "shop/web", json!({ "until": clouds.now().0 + 3_600_000 })).await;
        let restarted =
            Arc::new(Inbox { listed: Mutex::new(Some(if holds { posted } else { json!([]) })), ..Inbox::default() });
        clouds.restore("aws-1", clouds.nodes["aws-1"].log.copied()).await;
        receive(&clouds, "aws-1", Alertmanager, &restarted);
        let mut posts = restarted.within(50).await;
        posts.retain(|post| post.starts_with("shop/"));
        posts.dedup();
        assert_eq!(posts, Vec::from_iter(holds.then_some("shop/web.no-place firing")));
    }
}

#[tokio::test(start_paused = true)]
async fn the_alert_of_a_node_that_stops_answering_is_not_resolved() {
    let mut clouds = Clouds::three(3).await;
    let inbox = with_receiver(&clouds, Webhook).await;
    let follower = if clouds.leader("aws").await == "aws-1" { "aws-2" } else { "aws-1" };
    clouds.nodes[follower].api.replica.local_alerts().raise("dns.toml", "invalid", Severity::High, "line 1");
    assert_eq!(inbox.within(5).await, ["dns.toml.invalid firing"]);
    kill(&mut clouds, follower).await;
    assert_eq!(inbox.within(30).await, NOTHING);
}
