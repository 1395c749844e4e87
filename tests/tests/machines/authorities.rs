//! New TLS authorities: clients follow them, and the root keys are enough to make them.

use super::{LIMIT, Machines, bash, run, shell};
use tercet_tests::config::address;
use tercet_tests::eventually;
use tercet_tests::process::Process;

const CONFIG: &str = "--config made/cluster.toml";

/// The command that a failed command advises.
fn advised(told: &str) -> &str {
    let command = told.lines().rfind(|line| line.starts_with("  tercetd rotate tls"));
    command.unwrap_or_else(|| panic!("no command leads out: {told}"))
}

#[test]
fn a_running_device_and_a_used_context_follow_and_an_absent_device_is_named() {
    let Some([engine]) = tercet_tests::Engine::some::<1>() else { return };
    let machines = Machines::start(|_| {});
    let (_cli, root) = (machines.administer(), machines.root.path());
    let sh = |script: &str| shell(root, script);
    sh("for it in near far; do tercet --context made/context.toml device enrol $it --in aws --out $it; done
        mkdir -p laptop/ca; cp -p made/{context.toml,trust.json,admin.token} laptop; cp made/ca/client.pem laptop/ca")
    .unwrap();
    let run_device =
        format!("exec tercet --context near/context.toml device run near --engine {}", engine.socket().display());
    let device = Process::start(bash(root, &run_device));
    let is_alive = "tercet --context made/context.toml device list > list; grep 'near.*alive' list";
    eventually("the device is alive", LIMIT, || sh(is_alive).map_err(|told| told + &device.output()));

    let told = sh(&format!("tercetd rotate tls --all --yes {CONFIG}")).unwrap_err();
    assert!(told.contains("the new authority: far (not running). "), "{told}");
    sh("tercet --context laptop/context.toml tenant list").unwrap();
    sh(advised(&told)).unwrap();

    // Each of these is a new program with an old CA file.
    sh("tercet --context laptop/context.toml tenant list; tercet --context near/context.toml get device near").unwrap();
    let far = "tercet --context far/context.toml get device far --timeout 4s";
    let told = sh(far).unwrap_err();
    assert!(told.contains("ca/client.pem") && told.contains("/far/ca.pem on this machine"), "{told}");
    let told = sh("tercet --context far/context.toml status").unwrap_err();
    assert!(told.contains("unknown: this context trusts no node's certificate"), "{told}");
    sh(&format!("cp made/ca/client.pem far/ca.pem; {far}")).unwrap();
}

#[test]
fn the_root_keys_renew_a_lost_cloud_although_the_authorities_keys_are_lost() {
    let mut machines = Machines::start(|_| {});
    let (cli, root) = (machines.administer(), machines.root.path().to_owned());
    let sh = |script: &str| shell(&root, script);
    machines.nodes[2].stop();
    sh("rm -r gcp made/ca/*.key").unwrap();
    for (command, skips) in [("certificates renew", false), ("renew --cloud gcp --replace --plan", true)] {
        let told = sh(&format!("tercetd {command} {CONFIG}")).unwrap_err();
        assert_eq!(advised(&told).ends_with("--skip gcp-1"), skips, "{told}");
    }
    let told = sh(&format!("tercetd rotate tls --all {CONFIG}")).unwrap_err();
    assert!(advised(&told).ends_with("--skip gcp-1"), "{told}");

    let renew = format!("tercetd renew --cloud gcp {CONFIG}");
    sh(&format!("{} --yes", advised(&sh(&renew).unwrap_err()))).unwrap();
    sh(&format!("{renew}; tercetd join export --node gcp-1 {CONFIG} | tercetd join accept --data-dir gcp")).unwrap();
    machines.nodes[2] = run(&machines.folder("gcp"), "gcp-1");
    eventually("an event is SEALED", LIMIT, || {
        let done = cli.run(&["event", "submit", "--id", "e", "--payload", "1", "--wait", "sealed", "--timeout", "4s"]);
        if done.code == 0 { Ok(()) } else { Err(done.stderr) }
    });
}

#[test]
fn a_client_and_a_node_that_missed_a_rotation_are_told_what_to_copy() {
    let mut machines = Machines::start(|_| {});
    let (_cli, root) = (machines.administer(), machines.root.path().to_owned());
    let sh = |script: &str| shell(&root, script);
    machines.nodes[2].stop();
    sh(&format!("cp -a made idle; tercetd rotate tls --all --yes --skip gcp-1 {CONFIG}")).unwrap();

    eventually("the error names the CA file although gcp is down", LIMIT, || {
        let told = sh("tercet --context idle/context.toml whoami").unwrap_err();
        if told.contains("idle/ca/client.pem on this machine") { Ok(()) } else { Err(told) }
    });

    // Only a node on another machine gets a command. Nothing connects to this address.
    let peer = address(&machines.config, "gcp-1", "peer_addr");
    sh(&format!("sed -i 's/{peer}/gcp.invalid:7100/' made/cluster.toml")).unwrap();
    let told = sh(&format!("tercetd rotate tls {CONFIG}")).unwrap();
    let pack = told.lines().find_map(|line| line.strip_suffix('\\')).unwrap_or_else(|| panic!("{told}"));
    sh(&format!("{pack} tercetd join accept --data-dir gcp")).unwrap();
    machines.nodes[2] = run(&machines.folder("gcp"), "gcp-1");
    eventually("gcp is trusted again", LIMIT, || sh("tercet --context made/context.toml whoami --cloud gcp"));
}

#[test]
fn an_old_archive_of_certificates_brings_back_no_ended_authority() {
    let machines = Machines::start(|_| {});
    let (cli, root) = (machines.administer(), machines.root.path());
    let sh = |script: &str| shell(root, script);
    let pack = |name: &str| {
        let files = "genesis.json ca/{peer,client}.pem nodes/gcp-1/{peer,client}.{pem,key}";
        sh(&format!("tar -C made -cf {name} {files}")).unwrap();
    };
    let accept = |name: &str| sh(&format!("tercetd join accept --data-dir gcp < {name}"));
    pack("first.tar");
    sh("date +%s > made-at").unwrap();
    eventually("a new certificate expires later", LIMIT, || sh("test $(date +%s) -gt $(cat made-at)"));
    sh(&format!("tercetd rotate tls --all --yes {CONFIG}; tercetd certificates renew {CONFIG}")).unwrap();
    pack("current.tar");
    sh("cp made/ca/peer.pem peer.pem; { tar -xOf first.tar ca/peer.pem; cat peer.pem; } > made/ca/peer.pem").unwrap();
    pack("both.tar");

    sh("cp -r gcp/ca trusted").unwrap();
    for (archive, why) in [("first.tar", "the archive is older"), ("both.tar", "no longer trusts")] {
        let told = accept(archive).unwrap_err();
        assert!(told.contains(why), "{told}");
        sh("diff -r trusted gcp/ca").unwrap();
    }
    cli.run(&["whoami", "--cloud", "gcp"]).ok();
    for _ in 0..2 {
        assert!(accept("current.tar").unwrap().contains("has new certificates"));
    }
    sh("rm gcp/nodes/gcp-1/{peer,client}.pem").unwrap();
    accept("first.tar").unwrap();
}
