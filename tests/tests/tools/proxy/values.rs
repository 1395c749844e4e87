//! Values, through the proxy and the command line.

use super::{LIMIT, Reply, Sidecar};
use serde_json::{Value, json};
use tercet_core::values::MAX_TEXT_BYTES;
use tercet_tests::wait::check;
use tercet_tests::{Cluster, eventually};

const VALUES: &str = "tenants/default/values";

fn put(proxy: &Sidecar, name: &str, body: &Value) -> Reply {
    proxy.call("PUT", &format!("{VALUES}/{name}"), body)
}

#[test]
fn one_of_several_writers_wins_and_any_two_clouds_return_its_value() {
    let mut cluster = Cluster::small();
    let proxy = Sidecar::on(&cluster.cli(), &cluster.scratch().join("proxy.sock"), &["--timeout", "60s"]);
    let (sync, create) = (format!("{VALUES}/pg/sync"), json!({ "text": "", "version": 0 }));
    let mut replies = std::thread::scope(|scope| {
        [(); 3].map(|()| scope.spawn(|| put(&proxy, "pg/sync", &create))).map(|writer| writer.join().unwrap())
    });
    replies.sort_by_key(|reply| reply.status);
    assert_eq!(replies[0].ok("quorum"), json!({ "name": "pg/sync", "version": 1, "changed": true }));
    replies[1..].iter().for_each(|reply| reply.refused("change_conflict", r#""version":1"#));

    assert_eq!(put(&proxy, "pg/sync", &json!({ "text": "" })).ok("quorum")["changed"], false);
    assert_eq!(put(&proxy, "pg/sync", &json!({ "text": "", "force": true })).ok("quorum")["version"], 2);
    put(&proxy, "pg/sync", &json!({ "text": "x".repeat(MAX_TEXT_BYTES + 1) })).refused("too_large", "32768");
    proxy.call("DELETE", &sync, json!({ "version": 1 })).refused("invalid_request", "query");
    proxy.call("DELETE", &format!("{sync}?version=1"), "").refused("change_conflict", "");
    proxy.call("DELETE", &format!("{sync}?version=2"), "").ok("quorum");
    proxy.get(&sync).refused("not_found", "");
    put(&proxy, "pg2/sync", &create).ok("quorum");
    assert_eq!(proxy.get(&format!("{VALUES}?prefix=pg/")).ok("quorum")["values"], json!([]));

    // gcp misses a write, and is then needed for every read.
    let text = " \"ü\"\n\0";
    cluster.kill_cloud("gcp");
    put(&proxy, "pg/sync", &json!({ "text": text, "version": 0 })).ok("quorum");
    cluster.kill_cloud("aws");
    proxy.get(&format!("{sync}?timeoutMs=1000")).refused("no_leader", "");
    put(&proxy, "pg/sync?timeoutMs=1000", &json!({ "text": "never" })).refused("no_leader", "");
    cluster.run_cloud("gcp");
    let read = eventually("two clouds answer", LIMIT, || {
        let read = proxy.get(&format!("{VALUES}?prefix=pg/"));
        check(read.status == 200, || read.body.clone()).map(|()| read)
    });
    assert_eq!(read.ok("quorum")["values"], json!([{ "name": "pg/sync", "version": 4, "text": text }]));
    assert_eq!(cluster.cli().json(&["get", "value", "default/pg/sync"])["spec"]["text"], text);
}
