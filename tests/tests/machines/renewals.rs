//! Renewals in which the operator forgets a machine, or comes back to the cluster folder later.

use crate::machines::{LIMIT, Machines, run, shell};
use serde_json::json;
use tercet_tests::config::address;
use tercet_tests::markdown;
use tercet_tests::wait::check;
use tercet_tests::{Api, CLOUDS, Cli, eventually};

fn seal(cli: &Cli, id: &str) {
    eventually(&format!("{id} is SEALED"), 3 * LIMIT, || {
        let done = cli.run(&["event", "submit", "--id", id, "--payload", "1", "--wait", "sealed", "--timeout", "4s"]);
        check(done.code == 0, || done.stderr + &cli.run(&["status"]).text())
    });
}

#[test]
fn a_node_that_missed_its_clouds_renewal_is_named_and_does_no_harm() {
    let mut machines = Machines::with_aws_of(3, |_| {});
    let root = machines.root.path().to_owned();
    let tercetd = |words: &str| shell(&root, &format!("tercetd {words} --config made/cluster.toml"));
    let send = |node: &str, folder: &str| {
        let accept = format!("tercetd join accept --replace-state --data-dir {folder}");
        shell(&root, &format!("tercetd join export --config made/cluster.toml --node {node} | {accept}")).unwrap();
        run(&root.join(folder), node)
    };
    let mut others = [send("aws-2", "second"), send("aws-3", "third")];
    let cli = machines.administer();
    seal(&cli, "before");
    for node in others.iter_mut().chain(&mut machines.nodes[..1]) {
        node.stop();
    }
    tercetd("renew --cloud aws").unwrap();
    (machines.nodes[0], others[0]) = (send("aws-1", "aws"), send("aws-2", "second"));
    others[1] = run(&root.join("third"), "aws-3");

    eventually("the doctor names the node with the old state", LIMIT, || {
        let report = cli.run(&["doctor"]).text();
        check(report.contains("epoch 1 is not installed on aws-3") && report.contains("join export"), || report)
    });
    assert!(tercetd("renew --cloud aws --cancel").unwrap_err().contains("is running without state"));
    others[1].stop();
    others[1] = send("aws-3", "third");
    seal(&cli, "after");
    cli.run(&["event", "get", "before", "--cloud", "aws", "--wait", "sealed"]).ok();
    for cloud in CLOUDS {
        assert_eq!(cli.json(&["evidence", "list", "--cloud", cloud])["evidence"], json!([]), "{cloud}");
    }
}

#[test]
fn a_restored_state_is_sent_until_its_epoch_has_started_and_never_afterwards() {
    let mut machines = Machines::start(|_| {});
    let (cli, root) = (machines.administer(), machines.root.path().to_owned());
    seal(&cli, "before");
    shell(&root, "tercetd pack recovery --passphrase-file made/admin.token --config made/cluster.toml").unwrap();
    shell(&root, "tercet --context made/context.toml backup create aws.backup --cloud aws --plain").unwrap();
    machines.nodes[0].stop();
    let send = "tercetd join export --config made/cluster.toml --node aws-1 | tercetd join accept --data-dir aws";
    let lost = shell(&root, &format!("rm -r aws/nodes; {send}; rm -r aws/nodes")).unwrap();
    assert!(lost.contains("run `tercetd renew --config made/cluster.toml --cloud aws` first"), "{lost}");
    shell(&root, "tercetd renew --config made/cluster.toml --cloud aws --from-backup aws.backup").unwrap();
    shell(&root, send).unwrap();
    machines.nodes[0] = run(&machines.folder("aws"), "aws-1");
    seal(&cli, "after");
    let refusal = shell(&root, send).unwrap_err();
    assert!(refusal.contains("has state of an epoch that has started"), "{refusal}");
}

#[test]
fn a_renewed_cloud_that_knows_no_accounts_yet_sends_clients_to_another_cloud() {
    let mut machines = Machines::start(|_| {});
    let (cli, root) = (machines.administer(), machines.root.path().to_owned());
    seal(&cli, "before");
    // It waits for gcp, which stays down.
    machines.nodes[2].stop();
    machines.nodes[0].stop();
    let renew = "rm -r aws/nodes; tercetd renew --config made/cluster.toml --cloud aws";
    let send = "tercetd join export --config made/cluster.toml --node aws-1 | tercetd join accept --data-dir aws";
    shell(&root, &format!("{renew}; {send}")).unwrap();
    machines.nodes[0] = run(&machines.folder("aws"), "aws-1");
    let api = Api::new(&machines.dir);
    let ask = |node| {
        let url = format!("https://{}/v1/backups", address(&machines.config, node, "client_addr"));
        api.get(&url).token("of-an-account").try_send()
    };
    eventually("aws asks for a retry", LIMIT, || {
        let reply = ask("aws-1")?;
        check(reply.text().contains("was renewed") && reply.json()["retryable"] == true, || reply.text())
    });
    ask("azure-1").unwrap().problem(401, "unauthenticated");
    for path in ["queues/default/orders", "tenants/default/roles/primary", "tenants/shop/events/first"] {
        let url = |node| format!("https://{}/v1/{path}", address(&machines.config, node, "client_addr"));
        let reply = api.get(&url("aws-1")).send();
        assert!(reply.status == 503 && reply.json()["retryable"] == true, "{path}: {}", reply.text());
        assert_eq!(api.get(&url("azure-1")).send().status, 404, "{path}");
    }
}

#[test]
fn the_manual_restores_empty_machines_from_one_backup_and_the_recovery_file() {
    let example = |heading: &str| {
        let section = include_str!("../../../docs/operate/backup.md").split_once(&format!("## {heading}")).unwrap().1;
        markdown::blocks(section, "sh")[0]
    };
    let mut machines = Machines::start(|_| {});
    let (cli, root) = (machines.administer(), machines.root.path().to_owned());
    let sh = |script: &str| shell(&root, &format!("unset TERCET_CONTEXT\n{script}"));
    let refuses = |script: &str, why: &str| {
        let text = sh(script).unwrap_err();
        assert!(text.contains(why), "{text}");
    };
    seal(&cli, "before");
    sh(&["mv made .tercet", example("What to keep")].join("\n")).unwrap();
    for (command, outdates) in [
        ("tercet account list", false),
        ("tercet account create ben", true),
        ("tercetd rotate root --cloud gcp --yes", true),
    ] {
        assert_eq!(sh(command).unwrap().contains("recovery file is out of date"), outdates, "{command}");
    }
    refuses(example("Take a backup"), "the backup is stored, but restores nothing");
    refuses(example("Verify a backup"), "lacks the current roots/gcp.key");
    refuses("tercetd pack aws.backup --passphrase-file backup.passphrase", "is not replaced");
    refuses("tercetd unpack cluster.recovery --passphrase-file .tercet/admin.token", "the passphrase is wrong");
    // Repeating the example must keep the passphrase of the earlier backup.
    sh(example("What to keep")).unwrap();
    refuses("tercet backup create cluster.recovery --passphrase-file backup.passphrase", "cluster.recovery");
    refuses("tercet backup verify cluster.recovery --passphrase-file backup.passphrase", "it is a recovery file");

    for node in &mut machines.nodes {
        node.stop();
    }
    sh(&["rm -r .tercet aws azure gcp", example("Verify a backup"), example("Restore after a total loss")].join("\n"))
        .unwrap();
    for cloud in CLOUDS {
        sh(&format!("tercetd join export --node {cloud}-1 | tercetd join accept --data-dir {cloud}")).unwrap();
    }
    machines.nodes = CLOUDS.map(|cloud| run(&root.join(cloud), &format!("{cloud}-1")));
    eventually("gcp has the backup's event", LIMIT, || sh("tercet --cloud gcp event get before"));
    seal(&Cli::new(&root.join(".tercet")), "after");
    sh("tercet get account ben; test -s .tercet/accounts/ben.key; tercet account create cyd").unwrap();
}
