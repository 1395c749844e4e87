//! Named sessions, and the quorum read of a role.

use super::*;
use std::process::Command;
use tercet_tests::programs;

const ROLE: &str = "tenants/default/roles/db";
const HOST: &str = "DB_1.example.com";

fn call(proxy: &Sidecar, candidate: &str, verb: &str) -> Reply {
    proxy.post(&format!("{ROLE}/sessions/{candidate}/{verb}"), json!({ "waitMs": 60_000 }))
}

#[test]
fn a_named_session_keeps_its_role_through_a_restart_a_renewed_cloud_and_a_lost_one() {
    let mut cluster = Cluster::small();
    let (cli, socket) = (cluster.cli(), cluster.scratch().join("proxy.sock"));
    let mut proxy = Sidecar::on(&cli, &socket, &[]);
    proxy.call("PUT", "objects/role/default/db", json!({ "lease": "15s" })).ok("quorum");
    let state = |proxy: &Sidecar| proxy.get(&format!("{ROLE}/watch")).ok("quorum");
    assert_eq!(state(&proxy)["state"], "starting");
    let path = |verb: &str| format!("{ROLE}/sessions/{HOST}/{verb}");
    proxy.post(&path("acquire"), json!({ "durationMs": 15_001 })).refused("invalid_request", "15000 ms");
    call(&proxy, HOST, "renew").refused("stale_token", "");
    let first = proxy.post(&path("acquire"), json!({ "durationMs": 14_000, "waitMs": 60_000 })).ok("quorum");
    assert_eq!(first["validForMs"], 14_000);
    call(&proxy, "pg_2", "acquire").refused("lease_held", "");
    call(&Sidecar::on(&cli, &cluster.scratch().join("twin.sock"), &[]), HOST, "renew")
        .refused("internal", "another process");
    assert_eq!(call(&proxy, HOST, "acquire").ok("quorum")["fencingToken"], first["fencingToken"]);

    proxy.process.stop();
    let proxy = Sidecar::on(&cli, &socket, &[]);
    let renew = || call(&proxy, HOST, "renew").ok("quorum");
    assert_eq!(renew()["fencingToken"], first["fencingToken"]);
    assert_eq!(proxy.post(&path("release"), json!({ "grant": first["grant"] })).ok("no")["released"], false);

    cluster.kill_cloud("gcp");
    let node = cluster.data_dir().join("nodes/gcp-1");
    ["raft", "state"].iter().for_each(|lost| std::fs::remove_dir_all(node.join(lost)).unwrap());
    let mut command = Command::new(programs::tercetd());
    command.args(["renew", "--cloud", "gcp", "--config"]).arg(cluster.data_dir().join("cluster.toml"));
    std::thread::scope(|scope| {
        let (_running, stopped) = std::sync::mpsc::channel::<()>();
        scope.spawn(move || {
            while stopped.recv_timeout(Duration::from_secs(1)) == Err(std::sync::mpsc::RecvTimeoutError::Timeout) {
                renew();
            }
        });
        let renewed = command.output().unwrap();
        assert!(renewed.status.success(), "{renewed:?}");
        cluster.run("gcp-1");
        eventually("gcp votes for the holder", 4 * LIMIT, || {
            let view = cluster.api().get(&format!("{}/v1/{ROLE}", cluster.url("gcp-1"))).send().json();
            check(view["lease"]["holderIdentity"] == HOST, || view.to_string())
        });
        cluster.kill_cloud("aws");
    });
    let last = renew();
    assert!(last["fencingToken"].as_u64() > Some(1 << 32));
    assert_eq!(state(&proxy)["leader"], HOST);
    assert_eq!(proxy.post(&path("release"), json!({ "grant": last["grant"] })).ok("no")["released"], true);
    assert!(call(&proxy, "pg_2", "acquire").ok("quorum")["fencingToken"].as_u64() > last["fencingToken"].as_u64());
}
