//! All three clouds are replaced in turn under load, each in another way. One cluster serves all checks.

use crate::replacement::load::{Acknowledged, Load, copy_context};
use crate::replacement::page::blocks;
use crate::replacement::{LIMIT, changes_nothing, fails, is_healthy, nobody_is_convicted, old_keys};
use crate::replacement::{root_key, seals, start, succeeds};
use serde_json::json;
use std::collections::BTreeSet;
use tercet_tests::config::free_addresses;
use tercet_tests::wait::check;
use tercet_tests::{CLOUDS, Cli, Cluster, eventually};

const BEFORE: &str = r#"
echo 'queue = [{ name = "default/jobs", home = "aws", guarantee = "at-least-once" }]' | tercet apply -f -
echo hunter2 | tercet secret set default/db --file -
tercet event submit --id before --payload '{}' --wait sealed
tercet event certificate before --out before.cert
tercet audit snapshot
tercet audit export --event before --out before.bundle
"#;

#[test]
fn all_three_clouds_are_replaced_under_load_and_an_earlier_backup_still_restores() {
    let mut cluster = Cluster::small();
    succeeds(&cluster, BEFORE);
    let (mut load, idle) = (Load::start(&cluster), Cli::with_context(copy_context(&cluster, "idle")));
    load.goes_on();
    cluster.pack();
    succeeds(&cluster, "tercet backup create aws.backup --cloud aws --plain");

    for (cloud, replace) in CLOUDS.into_iter().zip([in_place, in_steps, elsewhere]) {
        succeeds(&cluster, &format!("tercet queue publish default/jobs '{{}}' --id job-{cloud} --copied"));
        let old_key = root_key(&cluster, cloud);
        replace(&mut cluster, &load);
        seals(&cluster, cloud, &format!("after-{cloud}"));
        load.follows(cloud);
        fails(&cluster, "echo hunter3 | tercet secret set default/next --file -", "secret reshare");
        succeeds(&cluster, "tercet secret reshare; echo hunter3 | tercet secret set default/next --file -");
        old_keys::root_key_is_refused(&cluster, cloud, &old_key);
        old_keys::bearer_values_are_refused(&cluster, cloud);
        let consumed =
            succeeds(&cluster, "tercet queue consume default/jobs --count 1 -- sh -c 'echo $TERCET_MESSAGE_ID'");
        assert!(consumed.contains(&format!("job-{cloud}")), "{consumed}");
        load.goes_on();
    }

    let acknowledged = load.stop();
    nothing_is_lost(&cluster, &acknowledged);
    proofs_verify(&cluster, &acknowledged);
    // This client has missed all three replacements.
    idle.run(&["event", "submit", "--id", "idle", "--payload", "{}", "--wait", "sealed", "--cloud", "gcp"]).ok();
    nobody_is_convicted(&cluster);
    is_healthy(&cluster);
    the_backup_restores(&mut cluster, &acknowledged);
}

/// Replaces aws at its addresses, among the mistakes that an operator may make.
fn in_place(cluster: &mut Cluster, load: &Load) {
    let replace = "tercetd renew --cloud aws --replace";
    changes_nothing(cluster, "tercetd renew --cloud asw --replace --yes", "no cloud named asw");
    changes_nothing(cluster, &format!("{replace} --yes"), "still in use");
    eventually("the plan says that aws is healthy", LIMIT, || {
        let plan = succeeds(cluster, &format!("{replace} --node aws-2=127.0.1.2:1,127.0.1.2:2 --plan --force"));
        check(plan.contains("aws is healthy"), || plan.clone())
    });
    cluster.kill("aws-1");
    changes_nothing(cluster, replace, "--yes");
    succeeds(cluster, &format!("{replace} --yes"));
    fails(cluster, "tercetd run --node aws-1", "removed");

    let new_key = root_key(cluster, "aws").public();
    let again = succeeds(cluster, &format!("{replace} --yes"));
    assert!(again.contains("aws-2") && root_key(cluster, "aws").public() == new_key, "a second successor: {again}");
    let too_early = "tercetd renew --cloud azure --replace --node azure-2=127.0.2.2:1,127.0.2.2:2 --yes";
    changes_nothing(cluster, too_early, "the successor of aws does not vote yet");
    load.goes_on();
    cluster.reconnect();
    cluster.run("aws-2");
    seals(cluster, "aws", "admitted");
    changes_nothing(cluster, &format!("{replace} --yes"), "still in use");
    changes_nothing(cluster, too_early, "secrets were not reshared");
}

/// Replaces azure as the page replaces gcp, with no root key in the cluster folder.
fn in_steps(cluster: &mut Cluster, _: &Load) {
    let swap = |script: &str| script.replace("azure.key", "gcp.key").replace("--cloud gcp", "--cloud azure");
    let [draft, sign, finish] = blocks("With root keys held by different people").map(swap);
    cluster.kill("azure-1");
    succeeds(cluster, "mv .tercet/roots/{aws,gcp}.key .");
    fails(cluster, &draft, "root-update.json");
    let (first, second) = sign.split_once('\n').unwrap();
    succeeds(cluster, first);
    changes_nothing(cluster, &finish, "holders of the other root keys (gcp)");
    succeeds(cluster, &format!("{second}{finish}mv {{aws,gcp}}.key .tercet/roots"));
    cluster.reconnect();
    cluster.run("azure-2");
}

/// Replaces gcp on another machine, while the predecessor keeps running.
fn elsewhere(cluster: &mut Cluster, _: &Load) {
    let (predecessor, pid, old_api) = (cluster.url("gcp-1"), cluster.pid("gcp-1"), cluster.api().clone());
    let [peer, client] = free_addresses([127, 0, 4, 1].into()).map(|address| address.to_string());
    for name in ["watcher", "reader", "backups"] {
        copy_context(cluster, name);
    }
    let watch = start(cluster, "exec tercet --context watcher/context.toml watch --cloud gcp");
    let is_shown = |cluster: &Cluster, id: &str| {
        let mut ids = (0..).map(|number| format!("{id}-{number}"));
        eventually("the watch shows an event", LIMIT, || {
            cluster.submit("aws", &ids.next().unwrap(), &json!({}));
            check(watch.output().contains(id), || watch.output())
        });
    };
    is_shown(cluster, "watched-before");
    let [script] = blocks("At another provider");
    let script = script.replace("10.4.0.1:7100", &peer).replace("10.4.0.1:7200", &client);
    succeeds(cluster, &format!("ssh() {{ tercetd join accept --data-dir machine; }}\n{script}"));
    cluster.reconnect();
    cluster.run_with("gcp-4", &cluster.data_dir().with_file_name("machine").join("cluster.toml"));
    seals(cluster, "gcp", "moved");

    let event = cluster.author().plain("at-the-predecessor", &json!({}));
    let refused = old_api.post(&format!("{predecessor}/v1/tenants/default/events")).json(&event).send();
    assert!(refused.status >= 400, "{}", refused.text());
    let batch = old_api.post(&format!("{predecessor}/v1/tenants/default/events/batch"));
    batch.json(&json!({ "events": [event] })).send().problem(503, "epoch_not_open");
    is_shown(cluster, "watched-after");
    let status = old_api.get(&format!("{predecessor}/v1/status")).send().text();
    assert!(status.contains("was replaced"), "{status}");

    // These clients ask only for the replaced cloud, of which they know no running node.
    succeeds(cluster, &format!("kill -9 {pid}"));
    cluster.pack();
    succeeds(
        cluster,
        "tercet --context reader/context.toml event get moved --cloud gcp
         tercet --context backups/context.toml backup create gcp.backup --cloud gcp --plain",
    );
}

fn nothing_is_lost(cluster: &Cluster, Acknowledged { events, fencing_tokens, accounts }: &Acknowledged) {
    assert!(fencing_tokens.is_sorted_by(|a, b| a < b), "{fencing_tokens:?}");
    for cloud in CLOUDS {
        let url = cluster.leader_url(cloud);
        let get = |path: String| cluster.api().get(&format!("{url}/v1/{path}")).try_send();
        for (id, content) in events {
            eventually(&format!("{cloud} has {id}"), LIMIT, || {
                let event = get(format!("tenants/default/events/{id}"))?.json();
                let is_final = event["level"] == "FINAL" || event["level"] == "SEALED";
                check(is_final && event["contentHash"] == *content, || event.to_string())
            });
        }
        eventually(&format!("{cloud} has every account"), LIMIT, || {
            let listed = get("objects?kind=account".into())?.text();
            check(accounts.iter().all(|name| listed.contains(&format!("\"{name}\""))), || listed)
        });
    }
}

fn proofs_verify(cluster: &Cluster, acknowledged: &Acknowledged) {
    succeeds(cluster, "tercet verify before.cert; tercet audit verify before.bundle --trust .tercet/trust.json");
    let spread = acknowledged.events.iter().step_by(acknowledged.events.len().div_ceil(6));
    for id in spread.map(|(id, _)| id.as_str()).chain(["before"]) {
        let issue = |cloud| format!("tercet event certificate {id} --cloud {cloud} --out e.cert; tercet verify e.cert");
        succeeds(cluster, &CLOUDS.map(issue).join("\n"));
    }
    succeeds(
        cluster,
        "tercet audit snapshot
         tercet audit export --event after-gcp --out after.bundle
         tercet audit verify after.bundle --since before.bundle
         tercet audit verify --full --since before.bundle",
    );
    let log = cluster.cli().run(&["audit", "log", "--cut"]).ok().text();
    let logged = Vec::from_iter(log.lines().filter_map(|row| row.split_whitespace().nth(1)));
    let once = BTreeSet::from_iter(logged.iter().copied());
    assert_eq!(once.len(), logged.len(), "an event is in the audit log twice");
    let missing = Vec::from_iter(acknowledged.events.iter().filter(|(id, _)| !once.contains(id.as_str())));
    assert!(missing.is_empty(), "not in the audit log: {missing:?}");
}

/// All three successors lose their disks. The backup is of a predecessor, and older than every root update.
fn the_backup_restores(cluster: &mut Cluster, acknowledged: &Acknowledged) {
    cluster.stop();
    succeeds(
        cluster,
        "rm -r .tercet/nodes machine
         tercetd renew --cloud aws --from-backup aws.backup
         tercetd renew --cloud azure
         tercetd renew --cloud gcp",
    );
    cluster.start();
    for cloud in CLOUDS {
        cluster.wait_level(cloud, "before", "SEALED", LIMIT);
        assert!(cluster.event(cloud, "after-aws").is_err());
    }
    seals(cluster, "aws", "restored");
    succeeds(cluster, "tercet verify before.cert; tercet secret reshare; tercet tenant create later");
    let token = cluster.cli().run(&["role", "run", "primary", "--", "sh", "-c", "echo $TERCET_FENCING_TOKEN"]).ok();
    assert!(token.text().trim().parse::<u64>().ok() > acknowledged.fencing_tokens.last().copied(), "{token:?}");
    nobody_is_convicted(cluster);
}
