//! Automatic placement, moves and alerts, with simulated devices.

use super::fixture::{CLOUDS, Clouds, json_request};
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;
use tercet_api::agents::report_keys;
use tercet_core::agents::{AgentSecret, Report, Standing};
use tercet_core::command::Command;
use tercet_core::declared::ObjectId;
use tercet_core::ids::{Hash, LeaseId};
use tercet_core::register::change::secret_content;
use tercet_core::register::{self, motion::DesiredState};
use tercet_core::services::measured::{self, MINUTE_MS, Minute};
use tercet_core::services::{Assignment, Files};
use tercet_core::time::WallMillis;
use tercet_core::wire::sha256;
use tercet_survey::hardware::{Vendor, test_evidence, test_root};
use tercetd_federation::controllers::Controllers;
use tercetd_federation::domains;
use tercetd_host::env::{Env, WallClock};
use tercetd_http::Api;
use tercetd_raft::Committed;

const SERVICE: &str = "/v1/tenants/shop/services/web";
const SECRET: [u8; 32] = [3; 32];
const DEVICES: [(&str, &str, &str); 4] =
    [("a", "amd", "NY"), ("b", "intel", "MN"), ("c", "arm", "WA"), ("d", "intel", "TX")];

/// A Gold service on a, b and c, and a dearer device beside them.
pub async fn placed() -> Clouds {
    let clouds = Clouds::administered().await;
    let secret = secret_content(&SECRET).key.id().to_owned();
    let tenant = json!({ "confirm": "auto", "keys": [], "maxPending": 9, "secret": secret, "unsigned": true });
    clouds.declare_with("tenant", "shop", tenant, &[SECRET]).await;
    for (at, (name, tee, state)) in DEVICES.into_iter().enumerate() {
        let agent = format!("shop/{name}");
        clouds.declare("agent", &agent, json!({ "secret": secret, "staleMs": 5_000 })).await;
        let declared = json!({ "asn": at, "tee": tee, "country": "US", "state": state });
        let device = json!({ "cloud": "aws", "agent": agent, "costMilli": at, "declared": declared,
            "address": format!("127.0.9.{at}") });
        clouds.declare("device", name, device).await;
    }
    clouds.declare("tier", "trusting", json!({ "like": "gold", "evidence": "declared" })).await;
    clouds.declare("service", "shop/web", json!({ "tier": "trusting", "image": "web:1" })).await;
    play(&clouds, 5, "abcd", "abc").await;
    assert_eq!(devices(&clouds, "gcp-1").await, "abc+");
    clouds
}

/// For so many seconds these devices report to all clouds, and the service runs on those.
pub async fn play(clouds: &Clouds, seconds: u64, alive: &str, running: &str) {
    for _ in 0..seconds {
        for cloud in CLOUDS {
            report(clouds, cloud, alive, running).await;
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

/// Like [`play`], but each device also reports the status of the revision that it is assigned, as a rollout needs.
async fn follow(clouds: &Clouds, seconds: u64, alive: &str, running: &str) {
    for _ in 0..seconds {
        for name in alive.chars().map(String::from) {
            let mut details = clouds.get("aws-1", &format!("/v1/devices/{name}")).await.json();
            let assigned: Option<Assignment> =
                serde_json::from_value(details["assignments"]["shop/web"].take()).unwrap();
            let phase = if running.contains(&name) { "healthy" } else { "unhealthy" };
            let replica = assigned.map(|it| ("shop/web", json!({ "revision": it.run.id(), "phase": phase })));

            for cloud in CLOUDS {
                clouds.report_status(cloud, &name, &json!({ "replicas": Value::from_iter(replica.clone()) })).await;
            }
        }
        play(clouds, 1, alive, running).await;
    }
}

async fn report(clouds: &Clouds, cloud: &str, alive: &str, running: &str) {
    for name in alive.chars() {
        let standing =
            vec![Standing { lease: "shop-web".parse().unwrap(), epoch: 0, ready: running.contains(name), owns: None }];
        send(clouds, cloud, name, standing).await;
    }
}

async fn send(clouds: &Clouds, cloud: &str, name: char, standing: Vec<Standing>) {
    let (tenant, agent, sent_at) = ("shop".parse().unwrap(), name.to_string().parse().unwrap(), clouds.now());
    let report = Report { tenant, agent, boot: 1, sequence: sent_at.0, sent_at, standing, mac: Hash([0; 32]) };
    let report = report.sign(&clouds.directory.genesis.fed_id(), &AgentSecret(SECRET));
    clouds.post(&format!("{cloud}-1"), "/federation/consensus", &json!(report)).await.expect(200);
}

/// Its placement, and behind a plus where it moves to.
async fn devices(clouds: &Clouds, node: &str) -> String {
    let service = clouds.get(node, SERVICE).await.expect(200).json();
    let names =
        |list: &str| service[list].as_array().unwrap().iter().map(|it| it["device"].as_str().unwrap()).collect();
    let names: [String; 2] = ["devices", "joining"].map(names);
    names.join("+")
}

#[tokio::test(start_paused = true)]
async fn a_dead_device_is_replaced_once_the_new_one_runs_and_its_alerts_resolve_by_themselves() {
    let clouds = placed().await;
    let declared = json!({ "asn": 9, "tee": "intel", "country": "US", "state": "AK" });
    clouds.declare("device", "cheap-without-an-agent", json!({ "cloud": "aws", "declared": declared })).await;
    play(&clouds, 30, "acd", "ac").await;
    assert_eq!(devices(&clouds, "gcp-1").await, "abc+d");
    assert_eq!(clouds.alerts("gcp-1").await, ["b.silent", "shop/web.replicas"]);

    clouds.declare("acknowledgement", "b.silent", json!({ "alertVersion": 1 })).await;
    clouds.declare("silence", "shop/web", json!({ "until": clouds.now().0 + 2_000 })).await;
    let calling = async || {
        clouds
            .get("aws-1", "/metrics")
            .await
            .text()
            .lines()
            .filter(|it| it.contains("alerts{") && it.ends_with(" 1"))
            .count()
    };
    assert_eq!(calling().await, 0);
    play(&clouds, 3, "acd", "ac").await;
    assert_eq!(calling().await, 1, "the silence is over");

    play(&clouds, 3, "acd", "acd").await;
    play(&clouds, 10, "abcd", "acd").await;
    assert_eq!(devices(&clouds, "gcp-1").await, "acd+", "it does not move back for a lower cost");
    assert_eq!(clouds.alerts("gcp-1").await, [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_report_never_counts_for_another_tenants_service_with_a_similar_name() {
    const TWINS: [&str; 2] = ["shop/eu-web", "shop-eu/web"];
    let clouds = placed().await;
    let secret = secret_content(&SECRET).key.id().to_owned();
    let tenant = json!({ "confirm": "auto", "keys": [], "maxPending": 9, "secret": secret, "unsigned": true });
    clouds.declare("tenant", "shop-eu", tenant).await;
    let states = async |count: usize, keys: Vec<(LeaseId, &str)>| {
        let entry = |(lease, name)| Standing { lease, epoch: 0, ready: name == TWINS[0], owns: None };
        for cloud in CLOUDS {
            send(&clouds, cloud, 'a', keys.iter().cloned().map(entry).collect()).await;
        }
        let mut states = Vec::new();
        for (tenant, name) in TWINS[..count].iter().filter_map(|it| it.split_once('/')) {
            let service =
                clouds.get("aws-1", &format!("/v1/tenants/{tenant}/services/{name}")).await.expect(200).json();
            states.push(service["devices"][0]["state"] == "runs");
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
        states
    };
    for (at, expected) in [vec![true], vec![true, false]].into_iter().enumerate() {
        clouds.declare("service", TWINS[at], json!({ "tier": "bronze", "image": "web:1" })).await;
        clouds.declare("placement", TWINS[at], json!({ "devices": ["a"] })).await;
        assert_eq!(states(at + 1, report_keys(&TWINS[..1]).into_iter().collect()).await, expected);
    }
    assert_eq!(states(2, report_keys(&TWINS).into_iter().collect()).await, [true, false]);
}

#[tokio::test(start_paused = true)]
async fn what_one_cloud_alone_does_not_hear_moves_nothing() {
    let clouds = placed().await;
    for _ in 0..30 {
        for (cloud, alive) in [("aws", "acd"), ("azure", "abcd"), ("gcp", "abcd")] {
            report(&clouds, cloud, alive, "abc").await;
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    assert_eq!((devices(&clouds, "aws-1").await, clouds.alerts("aws-1").await), ("abc+".into(), vec![]));
}

#[tokio::test(start_paused = true)]
async fn a_partition_in_the_middle_of_a_move_leaves_one_placement_everywhere() {
    let clouds = placed().await;
    play(&clouds, 9, "acd", "ac").await;
    clouds.isolate("aws");
    play(&clouds, 10, "acd", "acd").await;
    assert_eq!([devices(&clouds, "aws-1").await, devices(&clouds, "gcp-1").await], ["abc+d", "acd+"]);
    clouds.network.heal_all();
    play(&clouds, 10, "acd", "acd").await;
    for cloud in CLOUDS {
        let placement = clouds.get(&format!("{cloud}-1"), "/v1/objects/placement/shop%2Fweb").await.json();
        assert_eq!((&placement["version"], &placement["spec"]["devices"]), (&json!(2), &json!(["a", "c", "d"])));
    }
}

#[tokio::test(start_paused = true)]
async fn a_placement_that_breaks_its_tier_is_never_in_force_however_many_clouds_want_it() {
    let clouds = placed().await;
    let there = clouds.get("aws-1", "/v1/objects/placement/shop%2Fweb").await.json();
    let (id, replaces) = (ObjectId::new("placement", "shop/web"), there["hash"].as_str().unwrap().parse().ok());
    let wish =
        DesiredState { id, replaces, spec: Some(br#"{"devices":["a"]}"#.into()), why: String::new(), fresh_ms: 60_000 };
    for liar in ["azure-1", "gcp-1"] {
        let command = Command::Register(register::Command::Move { at: clouds.now(), wishes: vec![wish.clone()] });
        let Committed { reply, .. } = clouds.nodes[liar].api.replica.propose(None, command).await.unwrap();
        reply.unwrap();
        play(&clouds, 4, "abcd", "abc").await;
        assert_eq!(clouds.get("aws-1", "/v1/objects/placement/shop%2Fweb").await.json(), there);
    }
}

#[tokio::test(start_paused = true)]
async fn errors_raise_an_alert_within_a_minute_and_show_under_the_known_names() {
    let clouds = placed().await;
    let provisioned =
        clouds.post("aws-1", &format!("{SERVICE}/provision_sla_service"), &json!({})).await.expect(200).json();
    let fields = ["success", "allocated_devices", "diversity_score", "pricing_multiplier"].map(|it| &provisioned[it]);
    assert_eq!(json!(fields), json!([true, ["a", "b", "c"], 0.9, 5.0]));
    assert_eq!(clouds.get("aws-1", &format!("{SERVICE}/get_quorum_status")).await.json()["hasQuorum"], true);

    let mut minute =
        Minute { service: "shop/web".into(), minute: clouds.now().0 / MINUTE_MS, up: 0xfff, ..Minute::default() };
    (0..50).for_each(|probe| minute.counts.probed((probe >= 10).then_some(probe)));
    let next = Minute { minute: minute.minute + 1, counts: Default::default(), ..minute.clone() };
    let counts = json!({ "boot": 1, "minutes": [minute, next] });
    for cloud in CLOUDS {
        for (device, taken) in [("a", 2), ("d", 0)] {
            let answer = clouds.post(&format!("{cloud}-1"), &format!("/v1/devices/{device}/counts"), &counts).await;
            assert_eq!(answer.expect(200).json()["taken"], taken);
        }
    }
    play(&clouds, 50, "abcd", "abc").await;
    assert_eq!(clouds.alerts("azure-1").await, ["shop/web.errors"]);
    let found = clouds.get("gcp-1", &format!("{SERVICE}/validate_sla_compliance")).await.expect(200).json();
    let hour = ["errorsPpm", "p95Ms", "uptimePpm", "broken"].map(|it| &found["windows"][1][it]);
    assert_eq!(
        json!([found["compliant"], hour, found["diversity"][0]["score"]]),
        json!([false, [200_000, 47, 1_000_000, ["errors"]], 900])
    );
}

#[tokio::test(start_paused = true)]
async fn an_attestation_counts_once_for_its_device_and_only_while_its_root_is_pinned() {
    let clouds = placed().await;
    clouds.declare("hardware-root", "lab", json!({ "files": Files(vec![test_root(&SECRET)]), "test": true })).await;
    let challenge: Hash =
        clouds.get("aws-1", "/v1/devices/d").await.json()["challenge"].as_str().unwrap().parse().unwrap();
    let attestation = json!({ "files": Files(vec![test_evidence(&SECRET, Vendor::Amd, "d", &challenge.0)]) });
    let vendor = async |device: &str| {
        play(&clouds, 3, "abcd", "abc").await;
        let found = clouds.get("gcp-1", &format!("/v1/devices/{device}")).await.json();
        json!([found["device"]["vendor"]["value"], found["device"]["vendor"]["confidence"], found["testRoot"]])
    };
    clouds.declare("attestation", "d", attestation.clone()).await;
    assert_eq!(vendor("d").await, json!(["amd", 1000, true]));
    clouds.declare("attestation", "c", attestation).await;
    assert_eq!(vendor("c").await, json!(["arm", 500, false]));
    assert_eq!(clouds.alerts("gcp-1").await, ["shop/web.diversity"]);
    clouds.declare("hardware-root", "lab", Value::Null).await;
    assert_eq!(vendor("d").await, json!(["intel", 500, false]));
}

#[tokio::test(start_paused = true)]
async fn the_endpoints_of_a_service_follow_its_replicas() {
    let clouds = placed().await;
    clouds.declare("zone", "shop.example", json!({})).await;
    clouds.declare("route", "shop.example", json!({ "service": "shop/web" })).await;
    follow(&clouds, 3, "abcd", "abc").await;
    assert_eq!(clouds.answered("gcp-1", "address").await, "127.0.9.0 127.0.9.1 127.0.9.2");
    follow(&clouds, 7, "abcd", "ac").await;
    assert_eq!(clouds.answered("gcp-1", "address").await, "127.0.9.0 127.0.9.2", "its cloud and its device live");
    follow(&clouds, 12, "acd", "acd").await;
    assert_eq!(clouds.answered("gcp-1", "address").await, "127.0.9.0 127.0.9.2 127.0.9.3");
}

#[tokio::test(start_paused = true)]
async fn an_enrolled_account_sees_its_own_device_and_nothing_of_any_tenant() {
    let clouds = placed().await;
    play(&clouds, 30, "abcd", "a").await;
    assert_eq!(clouds.alerts("aws-1").await, ["shop/web.replicas"]);
    clouds.declare("account", "own", json!({ "tokens": { "t": { "hash": sha256(b"own") } } })).await;
    clouds.declare("enrolment", "a", json!({ "account": "own" })).await;
    let call = async |method: &str, path: &str| {
        let mut request = json_request(method, path, &json!({ "boot": 1, "minutes": [] }));
        request.headers_mut().insert("authorization", "Bearer own".parse().unwrap());
        clouds.call("aws-1", request).await
    };
    for (device, status) in [("a", 200), ("b", 404)] {
        call("GET", &format!("/v1/devices/{device}")).await.expect(status);
        call("POST", &format!("/v1/devices/{device}/counts")).await.expect(status);
    }
    for list in ["services", "alerts"] {
        assert_eq!(call("GET", &format!("/v1/{list}")).await.expect(200).json()[list], json!([]));
    }
    call("GET", "/v1/routes").await.expect(403);
}

#[tokio::test(start_paused = true)]
async fn a_month_in_which_a_service_fell_silent_is_credited_after_its_end() {
    struct NewYear;
    impl WallClock for NewYear {
        fn now(&self) -> WallMillis {
            WallMillis::from_rfc3339("2040-01-01T07:00:00Z").unwrap()
        }
    }
    let clouds = placed().await;
    let yesterday =
        Minute { service: "shop/web".into(), minute: NewYear.now().0 / MINUTE_MS - 1_440, up: 1, ..Minute::default() };
    for node in clouds.nodes.values() {
        let Api { replica, federation, env, .. } = node.api.clone();
        let count =
            measured::Command::Count { device: "a".parse().unwrap(), boot: 1, minutes: vec![yesterday.clone()] };
        replica.propose(None, Command::Services(count)).await.unwrap().reply.unwrap();
        tokio::spawn(
            Controllers { replica, federation, env: Env { wall: Arc::new(NewYear), ..env }, databases: None }
                .run(domains::controllers(Default::default())),
        );
    }
    play(&clouds, 5, "abcd", "abc").await;
    let credit = clouds.get("gcp-1", "/v1/objects/credit/shop%2F2039-12").await.expect(200).json();
    assert_eq!(json!([credit["version"], credit["spec"]]), json!([1, { "percent": { "web": 100 } }]));
}
