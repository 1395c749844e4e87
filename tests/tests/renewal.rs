//! Certificate renewal in a running cluster, and after an address change.

use nix::sys::signal::Signal;
use serde_json::json;
use std::process::Command;
use std::time::Duration;
use tercet_tests::config::{address, free_addresses, set};
use tercet_tests::wait::check;
use tercet_tests::{CLOUDS, Cluster, eventually, process, programs};

const LIMIT: Duration = Duration::from_secs(30);

fn renew(cluster: &Cluster) -> String {
    let mut command = Command::new(programs::tercetd());
    command.args(["certificates", "renew", "--config"]).arg(cluster.data_dir().join("cluster.toml"));
    let done = command.output().unwrap();
    assert!(done.status.success(), "{}", String::from_utf8_lossy(&done.stderr));
    String::from_utf8(done.stdout).unwrap()
}

fn log(cluster: &Cluster, node: &str) -> String {
    std::fs::read_to_string(cluster.data_dir().join("nodes").join(node).join("log.txt")).unwrap()
}

#[test]
fn nodes_take_up_new_certificates_without_a_restart() {
    let mut cluster = Cluster::small();
    let pids = CLOUDS.map(|cloud| cluster.pid(&format!("{cloud}-1")));
    assert!(renew(&cluster).contains("3 nodes have new certificates"));
    for (cloud, pid) in CLOUDS.iter().zip(pids) {
        process::signal(pid, Signal::SIGHUP);
        let node = format!("{cloud}-1");
        eventually(&format!("{node} uses its new certificates"), LIMIT, || {
            let log = log(&cluster, &node);
            check(log.contains("new certificates are in use"), || log.clone())
        });
    }
    assert_eq!(CLOUDS.map(|cloud| cluster.pid(&format!("{cloud}-1"))), pids, "the same processes");
    // One that starts now knows the others only by their new ones.
    cluster.kill("gcp-1");
    cluster.run("gcp-1");
    cluster.submit("gcp", "renewed", &json!({})).ok();
    cluster.wait_level("aws", "renewed", "SEALED", LIMIT);
}

#[test]
fn a_node_with_another_address_is_ready_again_after_new_certificates() {
    let mut cluster = Cluster::small();
    assert!(cluster.stop().success());
    let file = cluster.data_dir().join("cluster.toml");
    let mut config: toml::Table = std::fs::read_to_string(&file).unwrap().parse().unwrap();
    // `tercetd up` draws ports for each address separately, so another node may have the same ones. On 0.0.0.0 they would collide.
    let [peer, client] = free_addresses(address(&config, "gcp-1", "peer_addr").ip());
    let port = client.port();
    set(&mut config, "gcp-1", "peer_addr", &peer.to_string());
    // A name, as people have them.
    set(&mut config, "gcp-1", "client_addr", &format!("localhost:{port}"));
    set(&mut config, "gcp-1", "listen", "0.0.0.0");
    std::fs::write(&file, config.to_string()).unwrap();
    renew(&cluster);
    cluster.start();
    assert_eq!(cluster.url("gcp-1"), format!("https://localhost:{port}"));
    let status = cluster.cli().json(&["status"]);
    assert!(status["clouds"].as_array().unwrap().iter().all(|cloud| cloud["ready"] == true), "{status}");
}
