//! Repairs of single nodes, as docs/operate/troubleshoot.md describes them.

use crate::machines::{LIMIT, Machines, bash, run, shell};
use std::net::IpAddr;
use std::path::Path;
use tercet_tests::config::{address, free_addresses};
use tercet_tests::process::Process;
use tercet_tests::wait::check;
use tercet_tests::{Api, eventually};

#[test]
fn a_node_with_keys_from_before_a_rotation_is_not_ready_until_the_doctors_command_has_run() {
    let mut machines = Machines::start(|_| {});
    let cli = machines.administer();
    cli.run(&["rotate", "node-keys", "--cloud", "aws"]).ok();
    machines.nodes[0].stop();
    shell(machines.root.path(), "cp made/nodes/aws-1/signing.key aws/nodes/aws-1; rm aws/nodes/aws-1/signer-set.json")
        .unwrap();
    machines.nodes[0] = run(&machines.folder("aws"), "aws-1");
    let command = eventually("the doctor finds it", LIMIT, || {
        let report = cli.run(&["doctor", "-o", "json"]).json();
        let mut findings = report["findings"].as_array().unwrap().iter();
        let found = findings.find(|it| it["summary"].as_str().unwrap().starts_with("aws-1 cannot sign"));
        found.map(|it| it["fix"]["command"].as_str().unwrap().to_owned()).ok_or(report.to_string())
    });
    let url = format!("https://{}/readyz", address(&machines.config, "aws-1", "client_addr"));
    assert_eq!(Api::new(&machines.dir).get(&url).send().status, 503);
    assert!(!cli.run(&["status"]).text().contains("All clouds are up"));
    shell(machines.root.path(), &command).unwrap();
    cli.run(&["event", "submit", "--id", "signed", "--payload", "1", "--wait", "sealed"]).ok();
}

#[test]
fn an_added_node_changes_its_address() {
    let machines = Machines::start(|_| {});
    let (cli, sh) = (machines.administer(), |script: &str| shell(machines.root.path(), script).unwrap());
    let [[peer, client], [new_peer, new_client]] = [2, 3].map(|host| free_addresses(IpAddr::from([127, 0, 1, host])));
    let addresses = format!("--peer-addr {peer} --client-addr {client}");
    sh(&format!(
        "tercetd join request --node aws-2 {addresses} --data-dir added |
         tercetd join approve - --config made/cluster.toml | tercetd join accept --data-dir added"
    ));
    let mut node = run(&machines.folder("added"), "aws-2");
    sh(&format!("tercet --context made/context.toml member add aws-2 {addresses}"));
    node.stop();

    let entry: toml::Table =
        format!("id = 'aws-2'\npeer_addr = '{new_peer}'\nclient_addr = '{new_client}'").parse().unwrap();
    for file in ["made", "added", "aws", "azure", "gcp"].map(|folder| machines.folder(folder).join("cluster.toml")) {
        let mut config: toml::Table = std::fs::read_to_string(&file).unwrap().parse().unwrap();
        config["clouds"][0]["nodes"].as_array_mut().unwrap().push(entry.clone().into());
        std::fs::write(file, config.to_string()).unwrap();
    }
    sh("tercetd certificates renew --config made/cluster.toml
        tar -C made -c genesis.json ca/{peer,client}.pem nodes/aws-2/{peer,client}.pem | tercetd join accept --data-dir added");
    let node = run(&machines.folder("added"), "aws-2");
    machines.nodes.iter().for_each(|it| tercet_tests::process::signal(it.pid(), nix::sys::signal::Signal::SIGHUP));
    eventually("both nodes of aws are ready", LIMIT, || {
        let status = cli.run(&["status"]).text();
        check(status.contains("2/2 nodes") && status.contains(&new_client.to_string()), || status + &node.output())
    });
    cli.run(&["event", "submit", "--id", "moved", "--payload", "1", "--wait", "sealed"]).ok();
}

#[test]
fn a_disk_that_is_nearly_full_raises_an_alert() {
    if shell(Path::new("/"), "unshare --mount true").is_err() {
        return tercet_needs::Need::Namespaces.skip("this process cannot create a mount namespace");
    }
    let mut machines = Machines::start(|_| {});
    let cli = machines.administer();
    machines.nodes[0].stop();
    let script = "mount -t tmpfs -o size=500m,mode=700 none aws/nodes/aws-1/state && exec tercetd run --config aws/cluster.toml --node aws-1";
    machines.nodes[0] = Process::start(bash(machines.root.path(), &format!("exec unshare --mount sh -c '{script}'")));
    eventually("the alert is raised", LIMIT, || {
        let status = cli.run(&["status"]).text();
        check(status.contains("disk.low"), || status + &machines.nodes[0].output())
    });
}
