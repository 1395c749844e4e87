//! The audit log with real leaders: when cuts are made, and what the routes show to whom.

use super::fixture::{Answer, CLOUDS, Clouds, request};
use super::rights::{make, name_administrator, put};
use axum::body::Body;
use futures::future::join_all;
use serde_json::{Value, json};
use std::time::Duration;
use tercet_core::audit::{self, Page};
use tercet_core::ids::NodeId;
use tercet_core::register::change::secret_content;
use tercet_core::time::DAY_MS;
use tercet_core::wire::sha256;
use tercetd_federation::domains::audit::FetchPage;
use tokio::time::{Instant, sleep};

const LOG: &str = "/v1/tenants/shop/audit/log";
const INDEX: &str = "/v1/tenants/shop/audit/index";
const CUTS: &str = "/v1/audit/cuts";

/// The tenants shop and bank, a viewer and an operator of shop, and an event that no cut lists yet.
async fn declared(nodes_per_cloud: usize) -> Clouds {
    let clouds = Clouds::three(nodes_per_cloud).await;
    name_administrator(&clouds).await;
    let secret = secret_content(&[1; 32]).key.id().to_owned();
    let tenant = json!({ "confirm": "auto", "keys": [], "maxPending": 100, "secret": secret, "unsigned": true });
    let mut operations = vec![put("tenant", "shop", &tenant), put("tenant", "bank", &tenant)];
    for right in ["viewer", "operator"] {
        let account = json!({ "tokens": { "t": { "hash": sha256(right.as_bytes()) } }, "rights": { "shop": right } });
        operations.push(put("account", right, &account));
    }
    make(&clouds, 2, operations, false, &[[1; 32]]).await;
    submit(&clouds, "gcp-1", "shop", "old").await;
    clouds
}

async fn start(clouds: &Clouds) {
    make(clouds, 3, vec![put("snapshot-request", "cluster", &json!({ "serial": 1 }))], false, &[]).await;
    clouds.until("gcp-1", "GET", LOG, |page| ids(page) == ["old"]).await;
}

async fn submit(clouds: &Clouds, node: &str, tenant: &str, id: &str) -> Value {
    let path = format!("/v1/tenants/{tenant}/events?wait=final");
    clouds.post(node, &path, &json!({ "id": id, "payload": 1 })).await.expect(201).json()
}

fn ids(page: &Answer) -> Vec<String> {
    let entries = page.json()["entries"].as_array().cloned().unwrap_or_default();
    entries.iter().map(|entry| entry["id"].as_str().unwrap().to_owned()).collect()
}

fn cuts(clouds: &Clouds, node: &str) -> u64 {
    clouds.nodes[node].api.replica.read(|view| audit::listed(view.records)).unwrap().cut
}

async fn call_as(clouds: &Clouds, token: &str, method: &str, path: &str) -> Answer {
    let mut call = request(method, path).body(Body::empty()).unwrap();
    call.headers_mut().insert("authorization", format!("Bearer {token}").parse().unwrap());
    clouds.call("gcp-1", call).await
}

fn isolate(clouds: &Clouds, cloud: &str) {
    let nodes = clouds.nodes.values().map(|node| node.api.node.clone());
    let (inside, outside): (Vec<NodeId>, _) = nodes.partition(|node| node.as_str().starts_with(cloud));
    clouds.network.partition(&inside, &outside);
}

#[tokio::test(start_paused = true)]
async fn a_consumer_resumes_at_any_node_of_any_cloud() {
    let clouds = declared(3).await;
    start(&clouds).await;
    let mut receipts = Vec::new();
    for (n, cloud) in (0..9).zip(CLOUDS.iter().cycle()) {
        receipts.push(submit(&clouds, &format!("{cloud}-2"), "shop", &format!("order-{n}")).await);
        submit(&clouds, &format!("{cloud}-3"), "bank", &format!("loan-{n}")).await;
    }
    let made = clouds.post(&clouds.leader("gcp").await, CUTS, &json!({})).await.expect(200).json();
    sleep(Duration::from_secs(5)).await;
    let whole = clouds.get("aws-1", LOG).await.expect(200).json();
    assert_eq!((&whole["next"], &whole["size"]), (&made["size"], &made["size"]));
    let entries = whole["entries"].as_array().unwrap();
    assert_eq!(entries.len(), 10);
    for receipt in receipts {
        let entry = entries.iter().find(|entry| entry["id"] == receipt["id"]).unwrap();
        assert_eq!((&entry["contentHash"], &entry["provisional"]), (&receipt["contentHash"], &false.into()));
    }
    let (mut from, mut resumed) = (json!(0), Vec::new());
    for node in clouds.nodes.keys() {
        let page = clouds.get(node, &format!("{LOG}?from={from}&limit=2")).await.expect(200).json();
        resumed.extend(page["entries"].as_array().unwrap().clone());
        from = page["next"].clone();
    }
    assert_eq!((&resumed, &from), (entries, &made["size"]));
    let cursors = Vec::from_iter(whole["cursors"].as_array().unwrap().iter().map(|it| it.as_str().unwrap()));
    for (at, node) in clouds.nodes.keys().enumerate() {
        let rest = clouds.get(node, &format!("{LOG}?after={}", cursors[at])).await.expect(200).json();
        assert_eq!((&rest["entries"], &rest["cursor"]), (&json!(entries[at + 1..]), &whole["cursor"]));
    }
    let of_another_log = clouds.get("aws-1", &format!("{LOG}?after=3-0000000000000000")).await.expect(409).json();
    assert_eq!((&of_another_log["code"], &of_another_log["resumeFrom"]), (&json!("stale_token"), &json!("0")));
    let ahead = clouds.get("aws-1", &format!("{LOG}?after=999-0000000000000000")).await.expect(200).json();
    assert_eq!((&ahead["entries"], &ahead["cursor"]), (&json!([]), &json!("999-0000000000000000")));
    let beyond = clouds.get("aws-1", &format!("{LOG}?from={}", u64::MAX)).await.expect(200).json();
    assert_eq!((&beyond["entries"], &beyond["next"]), (&json!([]), &json!(u64::MAX)));
}

#[tokio::test(start_paused = true)]
async fn each_account_sees_its_tenants_part_and_nobody_a_secret() {
    let clouds = declared(1).await;
    submit(&clouds, "aws-1", "bank", "loan").await;
    start(&clouds).await;
    assert_eq!(ids(&call_as(&clouds, "viewer", "GET", LOG).await.expect(200)), ["old"]);
    for tenant in ["bank", "system", "system-links"] {
        call_as(&clouds, "operator", "GET", &LOG.replace("shop", tenant)).await.expect(403);
    }
    call_as(&clouds, "viewer", "GET", "/v1/objects/cut/log").await.expect(404);
    call_as(&clouds, "viewer", "POST", CUTS).await.expect(403);
    call_as(&clouds, "operator", "POST", CUTS).await.expect(200);
    let system = clouds.get("gcp-1", &LOG.replace("shop", "system")).await.expect(200);
    assert!(ids(&system).len() == 3 && !system.text().contains("/secrets"), "{}", system.text());
    for query in ["limit=0", "limit=1001", "from=-1", "after=1"] {
        clouds.get("gcp-1", &format!("{LOG}?{query}")).await.expect(400);
    }
}

#[tokio::test(start_paused = true)]
async fn the_log_and_its_first_snapshot_need_no_set_up() {
    let clouds = declared(1).await;
    assert!(ids(&call_as(&clouds, "viewer", "GET", LOG).await.expect(200)).is_empty());

    sleep(Duration::from_secs(70)).await;
    assert_eq!(ids(&call_as(&clouds, "viewer", "GET", LOG).await), ["old"]);
    assert_eq!(clouds.get("aws-1", "/v1/audit/snapshots").await.json()["latest"], 1);
}

#[tokio::test(start_paused = true)]
async fn cuts_come_each_minute_with_events_and_each_day_without() {
    let clouds = declared(1).await;
    start(&clouds).await;
    sleep(Duration::from_secs(5)).await;
    let started = cuts(&clouds, "aws-1");
    sleep(Duration::from_secs(200)).await;
    assert_eq!(cuts(&clouds, "aws-1"), started, "an idle cluster rests");
    for n in 0..10 {
        submit(&clouds, "azure-1", "shop", &n.to_string()).await;
        sleep(Duration::from_secs(10)).await;
    }
    sleep(Duration::from_secs(40)).await;
    assert_eq!((cuts(&clouds, "aws-1"), ids(&clouds.get("gcp-1", LOG).await).len()), (started + 3, 11));
    clouds.nodes.values().for_each(|node| node.wall.set_off(DAY_MS as i64));
    sleep(Duration::from_secs(90)).await;
    assert_eq!(cuts(&clouds, "aws-1"), started + 4);
}

/// The cursor at the end of the log.
async fn end(clouds: &Clouds, node: &str) -> String {
    let page = clouds.get(node, &format!("{INDEX}?end=true")).await.expect(200).json();
    assert_eq!((&page["entries"], &page["hasMore"]), (&json!([]), &json!(false)));
    page["cursor"].as_str().unwrap().to_owned()
}

/// Submits an event while a reader waits at these nodes. Returns how long after FINAL each of them has it.
async fn lag(clouds: &Clouds, nodes: &[&str], id: &str) -> Duration {
    let path = format!("{INDEX}?after={}&timeoutMs=60000", end(clouds, "gcp-1").await);
    let submitting = async {
        sleep(Duration::from_secs(3)).await;
        submit(clouds, "gcp-1", "shop", id).await;
        Instant::now()
    };

    let (pages, final_at) = tokio::join!(join_all(nodes.iter().map(|node| clouds.get(node, &path))), submitting);
    for page in pages {
        assert_eq!(page.expect(200).json()["entries"].as_array().unwrap().len(), 1);
    }
    final_at.elapsed()
}

#[tokio::test(start_paused = true)]
async fn a_waiting_reader_gets_an_event_within_a_second_also_without_a_cloud() {
    let clouds = declared(1).await;
    start(&clouds).await;
    sleep(Duration::from_secs(5)).await;
    assert!(lag(&clouds, &["aws-1", "azure-1", "gcp-1"], "a").await < Duration::from_millis(100));

    // The cloud whose turn is first knows of no reader.
    assert!(lag(&clouds, &["azure-1", "gcp-1"], "b").await < Duration::from_secs(1));

    isolate(&clouds, "aws");
    sleep(Duration::from_secs(5)).await;
    assert!(lag(&clouds, &["azure-1", "gcp-1"], "c").await < Duration::from_millis(100));
}

#[tokio::test(start_paused = true)]
async fn a_viewer_who_waits_causes_no_cut_without_events_and_at_most_two_a_second() {
    let clouds = declared(1).await;
    start(&clouds).await;
    sleep(Duration::from_secs(5)).await;
    let before = cuts(&clouds, "gcp-1");
    let wait = async || {
        let path = format!("{INDEX}?after={}&timeoutMs=30000", end(&clouds, "gcp-1").await);
        tokio::join!(call_as(&clouds, "viewer", "GET", &path), clouds.get("aws-1", &path)).0.expect(200);
    };

    let begun = Instant::now();
    wait().await;
    assert_eq!((begun.elapsed().as_secs(), cuts(&clouds, "gcp-1")), (30, before));
    call_as(&clouds, "viewer", "GET", "/v1/tenants/bank/audit/index?timeoutMs=30000").await.expect(403);

    let submitting = async {
        for number in 0..200 {
            submit(&clouds, "azure-1", "shop", &number.to_string()).await;
            sleep(Duration::from_millis(50)).await;
        }
    };
    let begun = Instant::now();
    tokio::select! {
        () = submitting => {}
        () = async { loop { wait().await } } => {}
    }
    let (made, seconds) = (cuts(&clouds, "gcp-1") - before, begun.elapsed().as_secs());
    assert!((seconds..=2 * seconds + 2).contains(&made), "{made} cuts in {seconds} s");
}

#[tokio::test(start_paused = true)]
async fn a_follower_sends_a_waiting_reader_to_its_leader() {
    let clouds = declared(3).await;
    start(&clouds).await;
    sleep(Duration::from_secs(5)).await;
    let leader = clouds.leader("gcp").await;
    let follower = ["gcp-1", "gcp-2"].into_iter().find(|node| *node != leader).unwrap();

    clouds.get(follower, &format!("{INDEX}?timeoutMs=1000")).await.expect(200);
    let path = format!("{INDEX}?after={}&timeoutMs=1000", end(&clouds, follower).await);
    assert_eq!(clouds.get(follower, &path).await.json()["code"], "not_leader");
}

#[tokio::test(start_paused = true)]
async fn a_shorter_interval_lists_events_sooner_and_an_idle_cluster_still_makes_no_cut() {
    let clouds = declared(1).await;
    start(&clouds).await;
    let schedule = json!({ "snapshotEveryMs": DAY_MS, "cutEveryMs": 5_000 });
    make(&clouds, 4, vec![put("audit", "cluster", &schedule)], false, &[]).await;
    sleep(Duration::from_secs(30)).await;
    for id in ["a", "b", "c"] {
        submit(&clouds, "gcp-1", "shop", id).await;
        sleep(Duration::from_secs(7)).await;
        assert!(ids(&call_as(&clouds, "viewer", "GET", LOG).await).contains(&id.to_owned()), "{id}");
    }
    let before = cuts(&clouds, "gcp-1");
    sleep(Duration::from_secs(120)).await;
    assert_eq!(cuts(&clouds, "gcp-1"), before);
}

#[tokio::test(start_paused = true)]
async fn the_reads_of_the_feed_give_nothing_of_another_tenant_and_no_secret() {
    let clouds = declared(1).await;
    submit(&clouds, "gcp-1", "bank", "loan").await;
    start(&clouds).await;
    assert_eq!(call_as(&clouds, "viewer", "GET", "/v1/tenants/bank/audit/index").await.status, 403);
    let index = call_as(&clouds, "viewer", "GET", "/v1/tenants/shop/audit/index").await.expect(200).json();
    assert_eq!(index["entries"].as_array().unwrap().len(), 1, "{index}");

    let size = clouds.nodes["gcp-1"].api.replica.read(|view| audit::listed(view.records)).unwrap().size;
    let secret = secret_content(&[1; 32]);
    let mut found = Vec::new();
    for position in (0..=size).chain([(1 << 53) - 1]) {
        for tenant in ["shop", secret.tenant.as_str()] {
            let path = format!("/v1/tenants/{tenant}/audit/contents");
            let answer = clouds.post("gcp-1", &path, &json!({ "positions": [position] })).await.expect(200).json();
            found.extend(answer["contents"].as_array().unwrap().iter().map(|content| content["id"].clone()));
        }
    }
    assert!(found.contains(&json!("old")) && !found.contains(&json!("loan")), "{found:?}");
    assert!(!found.contains(&json!(secret.key.id())), "{found:?}");
}

#[tokio::test(start_paused = true)]
async fn two_clouds_go_on_and_one_alone_raises_an_alert() {
    let clouds = declared(1).await;
    start(&clouds).await;
    isolate(&clouds, "aws");
    submit(&clouds, "gcp-1", "shop", "meanwhile").await;
    let page = clouds.until("azure-1", "GET", LOG, |page| ids(page).len() == 2).await.json();
    assert_eq!(page["entries"][1]["provisional"], true);

    submit(&clouds, "gcp-1", "shop", "stuck").await;
    isolate(&clouds, "azure");
    let stalled =
        || clouds.nodes["gcp-1"].api.replica.local_alerts().list().iter().any(|it| it.name == "audit.stalled");
    assert!(clouds.post("gcp-1", CUTS, &json!({})).await.expect(504).text().contains("no second cloud"));
    assert!(!stalled());
    sleep(Duration::from_secs(160)).await;
    assert!(stalled());

    clouds.network.heal_all();
    let is_settled = |page: &Answer| ids(page) == ["old", "meanwhile", "stuck"] && !page.text().contains("true");
    let page = clouds.until("aws-1", "GET", LOG, is_settled).await.json();
    assert_eq!(clouds.until("gcp-1", "GET", LOG, is_settled).await.json()["entries"], page["entries"]);
    assert!(!stalled());
}

#[tokio::test(start_paused = true)]
async fn a_cloud_serves_the_pages_of_listed_cuts_to_its_peers() {
    let clouds = declared(1).await;
    start(&clouds).await;
    let (api, gcp) = (&clouds.nodes["aws-1"].api, "gcp".parse().unwrap());
    let fetch =
        async |cut, first| api.federation.shared.request(&gcp, FetchPage { cut, first }, Duration::from_secs(5)).await;
    let stored = clouds.nodes["gcp-1"].api.replica.read(|view| Page::stored(view.records, 1, 0)).unwrap();
    assert!(stored.as_ref().is_some_and(|page| !page.entries.is_empty()));
    assert_eq!(fetch(1, 0).await, Some(stored));
    for (cut, first) in [(0, 0), (99, 0), (1, u64::MAX), (u64::MAX, 0)] {
        assert_eq!(fetch(cut, first).await, Some(None));
    }
}
