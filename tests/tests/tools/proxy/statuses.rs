//! The statuses of a role's candidates, through the proxy of an account that is limited to that role.

use super::{LIMIT, Reply, Sidecar};
use futures::FutureExt;
use serde_json::{Value, json};
use std::process::Command;
use tercet_core::signature::{Signature, SigningKey};
use tercet_core::statuses::{Entry, Update};
use tercet_tests::stand_in::StandIn;
use tercet_tests::wait::check;
use tercet_tests::{Cluster, eventually, process, programs};

const STATUSES: &str = "tenants/default/roles/pg/statuses";
const HOUR_MS: u32 = 3_600_000;

#[test]
fn statuses_outlast_a_lying_a_renewed_and_a_silent_cloud() {
    let mut cluster = Cluster::small();
    let (cli, context) = (cluster.cli(), cluster.scratch().join("pg.toml"));
    cli.run(&["role", "create", "pg", "--lease", "3s"]).ok();
    cli.run(&["account", "create", "pg", "--role", "default/pg", "--context-out", context.to_str().unwrap()]).ok();
    let mut command = Command::new(programs::tercet());
    command.env("TERCET_STATE_DIR", cluster.scratch()).env("TERCET_CONTEXT", context).args(["proxy", "-o", "json"]);
    let proxy = Sidecar::listening(process::Process::start(command));
    let tenure = proxy.post("tenants/default/roles/pg/acquire", json!({ "candidate": "a", "waitMs": 60_000 }));
    let token = tenure.ok("quorum")["fencingToken"].take();
    put(&proxy, "pg_1", json!({ "status": "primary", "ttlMs": 1_000, "fencingToken": token })).ok("quorum");
    put(&proxy, "db2.example.com", json!({ "status": "standby", "ttlMs": HOUR_MS })).ok("quorum");
    let expected = json!([["standby"], "primary"]);
    eventually("the holder's status expires", LIMIT, || check(read(&proxy) == expected, || read(&proxy).to_string()));

    put(&proxy, "a", json!({ "status": "x".repeat(17_000), "ttlMs": HOUR_MS })).refused("too_large", "16384");
    put(&proxy, "a", json!({ "status": 1, "ttlMs": 1 })).refused("invalid_request", "1000 to 3600000");
    let unknown_token = json!({ "status": 1, "ttlMs": HOUR_MS, "fencingToken": 1_u64 << 50 });
    put(&proxy, "a", unknown_token).refused("invalid_request", "has not granted");
    a_flood_is_refused_before_it_is_sent(&cluster);
    proxy.get("tenants/default/roles/other/statuses").refused("forbidden", "");

    if let Some(liar) = StandIn::start(&cluster, "aws-1") {
        let deceived = Sidecar::on(&liar.cli, &cluster.scratch().join("deceived.sock"), &[]);
        let forged = json!(from_the_future(&cluster, &SigningKey::from_seed(&[6; 32])));
        for (truth, lie) in [
            ("standby", "forged"),
            (r#""expired":false"#, r#""expired":true"#),
            (r#""entries":\[.*\]"#, r#""entries":[]"#),
            (r#""entries":\["#, format!(r#""entries":[{forged},"#).as_str()),
        ] {
            liar.replace(truth, lie);
            eventually("the lie changes nothing", LIMIT, || {
                let listed = read(&deceived);
                assert!(listed[0][0] == "standby" && listed[1] == "primary", "{lie}: {listed}");
                check(listed == expected, || listed.to_string())
            });
        }
    }

    renew_gcp(&mut cluster);
    let at = |cloud: &str| format!("{}/v1/{STATUSES}", cluster.url(&format!("{cloud}-1")));
    eventually("a read repairs gcp", LIMIT, || {
        let (listed, stored) = (read(&proxy), cluster.api().get(&at("gcp")).send().json());
        check(listed == expected && stored["entries"][1].is_object(), || format!("{listed} {stored}"))
    });

    let key = tercet::context::read_signing_key(&cluster.data_dir().join("account.key")).unwrap();
    let ahead = json!(from_the_future(&cluster, &key));
    eventually("azure stores a status from a clock that is ahead", LIMIT, || {
        let answer = cluster.api().post(&at("azure")).json(&ahead).send().json();
        check(answer["entries"].is_array(), || answer.to_string())
    });
    let paused = cluster.pause("aws-1");
    put(&proxy, "db2.example.com", json!({ "status": "moved", "ttlMs": HOUR_MS })).ok("quorum");
    assert_eq!(read(&proxy)[0][0], "moved");
    for candidate in ["pg_1", "db2.example.com"] {
        proxy.call("DELETE", &format!("{STATUSES}/{candidate}"), "").ok("quorum");
    }
    assert_eq!(read(&proxy), json!([[], "primary"]));
    proxy.call("DELETE", STATUSES, "").ok("quorum");
    assert_eq!(read(&proxy), json!([[], null]));
    process::signal(paused, nix::sys::signal::SIGKILL);
    cluster.kill("azure-1");
    proxy.get(&format!("{STATUSES}?timeoutMs=1000")).refused("no_leader", "");
}

fn a_flood_is_refused_before_it_is_sent(cluster: &Cluster) {
    // This runtime never runs, so no request leaves it.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let _entered = runtime.enter();
    let context = context(cluster);
    let client = tercet::Client::new(&context, None, tercet::client::Patience::once(LIMIT)).unwrap();
    let statuses = tercet::statuses::Statuses::new(client, context.trust_bundle().unwrap().genesis.fed_id());
    let author = tercet::objects::Author::of(&context, None).unwrap();
    let role = ("default".parse().unwrap(), "pg".parse().unwrap());
    let refusal = (0..1_000).find_map(|_| statuses.withdraw(&author, &role, "a").now_or_never()).unwrap().unwrap_err();
    assert!(refusal.code() == Some("too_frequent") && refusal.to_string().contains("5 times a second"), "{refusal}");
}

fn context(cluster: &Cluster) -> tercet::Context {
    tercet::Context::read(&cluster.data_dir().join("context.toml")).unwrap()
}

fn put(proxy: &Sidecar, candidate: &str, body: Value) -> Reply {
    proxy.call("PUT", &format!("{STATUSES}/{candidate}"), body)
}

/// The live statuses, and the last holder's.
fn read(proxy: &Sidecar) -> Value {
    let listed = proxy.get(&format!("{STATUSES}?timeoutMs=60000")).ok("quorum");
    let live = Vec::from_iter(listed["statuses"].as_array().unwrap().iter().map(|it| &it["status"]));
    json!([live, listed["lastHolder"]["status"]])
}

/// A correctly signed status whose version is far above any clock's.
fn from_the_future(cluster: &Cluster, key: &SigningKey) -> Entry {
    let fed = context(cluster).trust_bundle().unwrap().genesis.fed_id();
    let mut update = Update {
        candidate: Some("db2.example.com".into()),
        version: 1 << 50,
        status: Some("7".into()),
        ttl_ms: HOUR_MS,
        fencing_token: None,
        key: key.public(),
        signature: Signature([0; 64]),
    };
    update.signature = key.sign(&update.message(&fed, &"default".parse().unwrap(), &"pg".parse().unwrap()));
    Entry { update, expired: false }
}

/// Restarts all nodes, and gcp's without its data.
fn renew_gcp(cluster: &mut Cluster) {
    assert!(cluster.stop().success());
    for lost in ["raft", "state"] {
        std::fs::remove_dir_all(cluster.data_dir().join("nodes/gcp-1").join(lost)).unwrap();
    }
    let mut renew = Command::new(programs::tercetd());
    renew.args(["renew", "--cloud", "gcp", "--config"]).arg(cluster.data_dir().join("cluster.toml"));
    let renewed = renew.output().unwrap();
    assert!(renewed.status.success(), "{renewed:?}");
    cluster.start();
}
