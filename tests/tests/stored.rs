//! Data stored by earlier releases opens without loss. `tests/stored` holds a sample of each format, written by the
//! release that used it (`tests/stored/make`). Each starts today's rules by itself, and then renews a cloud.

use crate::billing::invoices::restore;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use tercet_core::rules::RULES;
use tercet_tests::config::{address, free_addresses, set};
use tercet_tests::wait::check;
use tercet_tests::{CLOUDS, Cli, Cluster, eventually, programs, slots};

const LIMIT: Duration = Duration::from_secs(30);

#[test]
fn what_each_earlier_format_stored_opens_whole_with_either_engine() {
    for example in examples("") {
        opens_whole(&example);
    }
}

#[test]
fn a_cluster_that_was_killed_under_load_loses_nothing_that_it_acknowledged() {
    for example in examples("killed") {
        let mut cluster = unpacked(&example);
        start_upgraded(&mut cluster);
        let (cli, dir) = (cluster.cli(), cluster.data_dir());

        for cloud in CLOUDS {
            eventually("a cloud has every event and change", LIMIT, || {
                let events = cli.json(&["--cloud", cloud, "event", "list", "--all", "--level", "sealed"]);
                lacks_none(&dir.join("events"), events["events"].as_array().unwrap(), "id")?;
                let roles = cli.json(&["--cloud", cloud, "get", "role"]);
                lacks_none(&dir.join("roles"), roles["objects"].as_array().unwrap(), "name")
            });
        }
        let consumed = cli.run(&["queue", "consume", "shop/jobs", "--idle", "3s", "-o", "json"]).ok().text();
        let messages = Vec::from_iter(consumed.lines().map(|line| serde_json::from_str(line).unwrap()));
        lacks_none(&dir.join("messages"), &messages, "id").unwrap();

        renews_a_cloud_to_the_same_state(&mut cluster);
    }
}

#[test]
fn a_backup_of_each_earlier_release_restores() {
    let mut restored = 0;
    for example in examples("").into_iter().filter(|path| path.to_string_lossy().contains("fjall")) {
        let mut cluster = unpacked(&example);
        let backup = cluster.data_dir().join("example.backup");
        if !backup.exists() {
            continue;
        }

        let verified = cluster.cli().json(&["backup", "verify", &backup.display().to_string()]);
        for cloud in CLOUDS {
            renew(&cluster, cloud, (verified["cloud"] == cloud).then_some(&backup));
        }
        start_upgraded(&mut cluster);
        eventually("every cloud has the backup's events", LIMIT, || has_listed_events(&cluster));
        cluster.cli().run(&["account", "create", "ben"]).ok();
        restored += 1;
    }
    assert!(restored >= 5, "each of the rules 8 to 12 has a backup");
}

#[test]
fn a_cursor_an_access_file_and_a_recovery_file_of_the_last_release_still_work() {
    let mut cluster = unpacked(&stored("2-rules-12-released-fjall.tar.xz"));
    start_upgraded(&mut cluster);
    let (cli, dir) = (cluster.cli(), cluster.data_dir());
    let file = |name: &str| dir.join(name).display().to_string();

    // A reader that stopped after the fifth event gets the sixth and all that follow it.
    let read = std::fs::read_to_string(file("feed.ndjson")).unwrap();
    let read: Vec<Value> = read.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let resumed = cli.run(&["event", "feed", "--from", read[4]["cursor"].as_str().unwrap(), "-o", "json"]).ok().text();
    let resumed = resumed.lines().map(|line| serde_json::from_str::<Value>(line).unwrap()["position"].take());
    let expected = Vec::from_iter(read[5..].iter().map(|item| item["position"].clone()));
    assert_eq!(Vec::from_iter(resumed.take(expected.len())), expected);

    let program = Cli::with_context(dir.join("access.toml"));
    program.run(&["role", "run", "leader", "--candidate", "ben", "--", "true"]).ok();

    let mut unpack = Command::new(programs::tercetd());
    unpack.args(["unpack", &file("example.recovery"), "--passphrase-file", &file("example.passphrase")]);
    let unpacked = unpack.args(["--config", &file("recovered/cluster.toml")]).output().unwrap();
    assert!(unpacked.status.success(), "{unpacked:?}");
    assert_eq!(std::fs::read(file("recovered/roots/aws.key")).unwrap(), std::fs::read(file("roots/aws.key")).unwrap());
}

/// `tests/stored/make-invoices` made the example. Its second invoice has a credit that rules 9 would work out differently.
#[test]
fn the_first_new_tenant_after_an_upgrade_creates_the_seed_and_waits_for_all_clouds() {
    let mut cluster = unpacked(&stored("2-rules-12-released-fjall.tar.xz"));
    start_upgraded(&mut cluster);
    let (cli, file) = (cluster.cli(), cluster.scratch().join("new.toml").display().to_string());
    std::fs::write(&file, "[[tenant]]\nname = 'new'").unwrap();
    let planned = cli.json(&["apply", "-f", &file, "--plan"]);
    assert_eq!([0, 1].map(|at| &planned["objects"][at]["kind"]), ["seed", "tenant"]);

    // The first attempt leaves a seed that is not sealed, and a plan then says what a second attempt would.
    cluster.kill_cloud("gcp");
    for more in [&["--timeout", "5s"][..], &["--plan"], &[]] {
        let refused = cli.run(&[&["apply", "-f", &file], more].concat()).expect(3);
        assert!(refused.stderr.contains("once every cloud has seen it"), "{}", refused.stderr);
    }

    cluster.run_cloud("gcp");
    eventually("the seed is sealed", LIMIT, || {
        let applied = cli.run(&["apply", "-f", &file]);
        check(applied.code == 0, || applied.stderr.clone())
    });
    cli.run(&["event", "submit", "--tenant", "new", "--id", "first", "--payload", "1", "--wait", "sealed"]).ok();
}

#[test]
fn invoices_that_rules_8_closed_keep_their_bytes_also_at_a_renewed_cloud() {
    keeps_invoices("2-rules-8", ["6", "-750"]);
}

#[test]
fn invoices_that_rules_9_closed_keep_their_bytes_also_at_a_renewed_cloud() {
    keeps_invoices("2-rules-9", ["30", "-30"]);
}

/// The backup is from September 2026.
#[test]
fn the_open_month_in_a_backup_of_rules_9_is_held() {
    let mut cluster = unpacked(&stored("invoices/2-rules-9-fjall.tar.xz"));
    restore(&cluster, &cluster.data_dir().join("aws.backup").display().to_string());
    cluster.reconnect();
    CLOUDS.iter().for_each(|cloud| cluster.run(&format!("{cloud}-1")));
    let cli = cluster.cli();
    eventually("the release finds the hold", 4 * LIMIT, || {
        let plan = cli.run(&["invoice", "release", "--plan"]);
        assert!(!plan.stderr.contains("no month is held"), "{plan:?}");
        check(plan.code == 0 && plan.text().contains("from 2026-09 on are held"), || format!("{plan:?}"))
    });
}

#[test]
fn reissued_invoices_with_periods_keep_their_bytes_also_at_a_renewed_cloud() {
    keeps_invoices("2-rules-10", ["30", "-10"]);
}

#[test]
fn an_upgraded_cloud_adopts_nothing_until_a_second_one_runs_and_the_third_follows() {
    let mut cluster = unpacked(&stored("2-rules-10-fjall.tar.xz"));
    let cli = cluster.cli();
    cluster.reconnect();
    cluster.run("aws-1");
    eventually("it says whom it waits for", LIMIT, || {
        let status = status_of(&cluster, "aws");
        let names_them = status["waitsFor"].as_str().is_some_and(|why| why.contains("waits until azure or gcp runs"));
        check(names_them && status["reason"] == "upgrading", || status.to_string())
    });
    let refused = cluster.api().get(&format!("{}/v1/tenants/default/events", cluster.url("aws-1"))).send();
    assert_eq!((refused.status, &refused.json()["reason"]), (503, &json!("upgrading")));
    assert_eq!(status_of(&cluster, "aws")["adoptedRules"], 10);

    cluster.run("azure-1");
    for cloud in ["aws", "azure"] {
        until_started(&cluster, cloud);
        // No cloud has kept running, so each signs only once it has heard from both others, or from the operator.
        cli.run(&["--cloud", cloud, "backup", "not-a-copy"]).ok();
    }
    cli.run(&["account", "create", "ben"]).ok();

    cluster.run("gcp-1");
    eventually("gcp executes the change", LIMIT, || {
        let found = cli.run(&["--cloud", "gcp", "get", "account", "ben"]);
        check(found.code == 0, || found.stderr)
    });
}

fn keeps_invoices(example: &str, totals: [&str; 2]) {
    let mut cluster = unpacked(&stored(&format!("invoices/{example}-fjall.tar.xz")));
    let (cli, dir) = (cluster.cli(), cluster.data_dir());
    let file = |name: &str| dir.join(name).display().to_string();
    start_upgraded(&mut cluster);
    std::fs::write(file("seller.toml"), "billing = { seller = { company = 'Seller' } }").unwrap();
    cli.run(&["apply", "-f", &file("seller.toml")]).ok();
    renews_a_cloud_to_the_same_state(&mut cluster);
    for (month, total) in ["2026-09", "2026-10"].into_iter().zip(totals) {
        let before: Value = serde_json::from_slice(&std::fs::read(file(&format!("{month}.json"))).unwrap()).unwrap();
        assert_eq!(before["total"], total);
        for cloud in CLOUDS {
            eventually("a cloud has the same invoice", LIMIT, || {
                let now = cli.run(&["--cloud", cloud, "invoice", "show", "ant", "--month", month, "-o", "json"]);
                check(now.code == 0 && now.json() == before, || format!("{cloud}: {now:?}"))
            });
        }
        // The renewed cloud's row must lead to the root that was certified then.
        let [kept, new] = [file(&format!("{month}.bundle")), file("new.bundle")];
        eventually("the renewed cloud proves the invoice", LIMIT, || {
            let exported = cli.run(&["--cloud", "gcp", "invoice", "export", "ant", "--month", month, "--out", &new]);
            check(exported.code == 0, || exported.stderr)
        });
        let [kept, new] = [kept, new].map(|bundle| cli.json(&["audit", "verify", &bundle]));
        assert_eq!((&kept["invoice"], &kept["digest"]), (&new["invoice"], &new["digest"]));
    }
    cli.run(&["audit", "snapshot"]).ok();
    cli.run(&["audit", "verify", "--full", &file("2026-10.bundle"), "--cloud", "gcp"]).ok();
}

fn stored(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("stored").join(name)
}

fn examples(folder: &str) -> BTreeSet<PathBuf> {
    let entries = std::fs::read_dir(stored(folder)).unwrap().map(|entry| entry.unwrap().path());
    let examples = BTreeSet::from_iter(entries.filter(|path| path.extension().is_some_and(|ending| ending == "xz")));
    assert!(examples.len() >= 2, "{examples:?}");
    examples
}

fn status_of(cluster: &Cluster, cloud: &str) -> Value {
    cluster.api().get(&format!("{}/v1/status", cluster.url(&format!("{cloud}-1")))).send().json()
}

fn until_started(cluster: &Cluster, cloud: &str) {
    eventually("a cloud starts today's rules", LIMIT, || {
        let status = status_of(cluster, cloud);
        check(status["adoptedRules"] == RULES, || status.to_string())
    });
}

fn start_upgraded(cluster: &mut Cluster) {
    cluster.start();
    CLOUDS.iter().for_each(|cloud| until_started(cluster, cloud));
}

/// Fails unless each line of the file is the `field` of one of the items.
fn lacks_none(file: &Path, items: &[Value], field: &str) -> Result<(), String> {
    let acknowledged = std::fs::read_to_string(file).unwrap();
    assert!(acknowledged.lines().count() > 10, "{}", file.display());
    let lost = Vec::from_iter(acknowledged.lines().filter(|line| !items.iter().any(|item| item[field] == *line)));
    check(lost.is_empty(), || format!("{lost:?} are lost"))
}

/// Discards the state of a stopped cloud, and gives it a new epoch.
fn renew(cluster: &Cluster, cloud: &str, backup: Option<&PathBuf>) {
    let dir = cluster.data_dir();
    for lost in ["raft", "state"] {
        std::fs::remove_dir_all(dir.join(format!("nodes/{cloud}-1/{lost}"))).unwrap();
    }

    let mut renew = Command::new(programs::tercetd());
    renew.args(["renew", "--cloud", cloud, "--config"]).arg(dir.join("cluster.toml"));
    let renewed = renew.args(backup.map(|file| format!("--from-backup={}", file.display()))).output().unwrap();
    assert!(renewed.status.success(), "{renewed:?}");
}

/// The renewed cloud takes the old leaves under today's rules, and executes the old blocks under theirs.
fn renews_a_cloud_to_the_same_state(cluster: &mut Cluster) {
    cluster.stop();
    renew(cluster, "gcp", None);
    start_upgraded(cluster);

    let cli = cluster.cli();
    let levels = |cloud, tenant| {
        let listed = cli.run(&["--cloud", cloud, "event", "list", "--tenant", tenant, "--all", "-o", "json"]);
        let events = (listed.code == 0).then(|| listed.json()["events"].as_array().unwrap().clone());
        let level = |event: Value| format!("{} {} {}", event["id"], event["contentHash"], event["level"]);
        BTreeSet::from_iter(events.into_iter().flatten().map(level))
    };
    eventually("the renewed cloud has the same objects and levels", LIMIT, || {
        let [kept, renewed] = ["aws", "gcp"].map(|cloud| cli.json(&["--cloud", cloud, "get"])["objects"].take());
        check(kept == renewed, || format!("aws has {kept}, and gcp {renewed}"))?;
        for tenant in ["default", "shop"] {
            let [kept, renewed] = ["aws", "gcp"].map(|cloud| levels(cloud, tenant));
            check(kept == renewed, || format!("{:?} differ", kept.symmetric_difference(&renewed)))?;
        }
        Ok(())
    });
    assert!(!levels("gcp", "default").is_empty());

    for cloud in CLOUDS {
        assert_eq!(cli.json(&["--cloud", cloud, "evidence", "list"])["evidence"], json!([]), "{cloud}");
    }
}

/// Fails unless every cloud has the events that the example's writer listed, with the same contents and levels.
fn has_listed_events(cluster: &Cluster) -> Result<(), String> {
    let cli = cluster.cli();
    for cloud in CLOUDS {
        for (file, tenant) in [("events.json", "default"), ("events-of-shop.json", "shop")] {
            let now = cli.json(&["--cloud", cloud, "event", "list", "--tenant", tenant, "--all"]);
            let listed: Value = serde_json::from_slice(&std::fs::read(cluster.data_dir().join(file)).unwrap()).unwrap();
            for before in listed["events"].as_array().unwrap() {
                let is_same =
                    |it: &Value| ["id", "source", "contentHash", "level"].iter().all(|part| it[part] == before[part]);
                check(now["events"].as_array().unwrap().iter().any(is_same), || {
                    format!("{cloud} lost {before}: {now}")
                })?;
            }
        }
    }
    Ok(())
}

fn unpacked(example: &Path) -> Cluster {
    println!("{}", example.display());
    let cluster = Cluster::prepared(slots::small(), &[]);
    let dir = cluster.data_dir();
    std::fs::create_dir(&dir).unwrap();

    // A killed example has its cluster in a folder of its own.
    let mut tar = Command::new("tar");
    tar.arg("-xJf").arg(example).arg("-C").arg(&dir).arg(r"--transform=s|^\.tercet/||");
    assert!(tar.status().unwrap().success());
    move_to_free_ports(&dir);
    cluster
}

fn opens_whole(example: &Path) {
    let mut cluster = unpacked(example);
    let dir = cluster.data_dir();
    // This node rebuilds its state from the old Raft log, and must reach the same result as the others.
    std::fs::remove_dir_all(dir.join("nodes/gcp-1/state")).unwrap();
    let said = |name: &str| serde_json::from_slice::<Value>(&std::fs::read(dir.join(name)).unwrap()).unwrap();
    let is_in_pages = dir.join("nodes/aws-1/state/history").exists();

    start_upgraded(&mut cluster);
    let cli = cluster.cli();
    has_listed_events(&cluster).unwrap();
    let now = cli.json(&["role", "history", "primary"]);
    for before in said("history.json")["changes"].as_array().unwrap() {
        assert!(now["changes"].as_array().unwrap().contains(before), "the history lost {before}: {now}");
    }
    if dir.join("objects.json").exists() {
        for cloud in CLOUDS {
            keeps_objects(&cluster, cloud, &said("objects.json"));
        }
        if dir.join("usage.json").exists() {
            goes_on_auditing_and_billing(&cluster, &said("usage.json"));
        }
        if said("objects.json").to_string().contains("shop/web") {
            assert!(cli.json(&["--cloud", "aws", "service", "compliance", "shop/web"])["guarantees"].is_object());
        }
        if said("objects.json").to_string().contains("shop/jobs") {
            for (id, stage) in [("done", "acknowledged"), ("dead", "dead"), ("waits", "waiting")] {
                assert_eq!(cli.json(&["queue", "peek", "shop/jobs", id])["stage"], stage);
            }
            assert_eq!(cli.json(&["queue", "consume", "shop/jobs", "--count", "1"])["payload"], 7);
        }
        if said("objects.json").to_string().contains("default/salted") {
            assert_eq!(cli.json(&["queue", "consume", "default/salted", "--count", "1"])["payload"], 1);
        }
        if said("objects.json").to_string().contains("shop/pg/sync") {
            for cloud in CLOUDS {
                let url = format!("{}/v1/tenants/shop/roles/leader/statuses", cluster.url(&format!("{cloud}-1")));
                eventually("the last holder's status is kept", LIMIT, || {
                    let listed = cluster.api().get(&url).send().json();
                    check(listed["entries"][0]["update"]["status"] == "4711", || format!("{cloud}: {listed}"))
                });
            }
        }
        if dir.join("example.backup").exists() {
            cli.run(&["backup", "verify", &dir.join("example.backup").display().to_string()]).ok();
            for cloud in CLOUDS {
                let again = cli.run(&["--cloud", cloud, "event", "submit", "--id", "erased", "--payload", "1"]);
                assert!(again.expect(3).stderr.contains("was erased"), "{cloud}");
            }
        }
        // The account's key is the same one, and its history goes on.
        cli.run(&["account", "create", "ben"]).ok();
        // A node converts its events to pages once today's rules have started.
        for cloud in CLOUDS.into_iter().filter(|_| !is_in_pages) {
            eventually("the stored events are converted", LIMIT, || {
                let log = std::fs::read_to_string(dir.join(format!("nodes/{cloud}-1/log.txt"))).unwrap();
                check(log.contains("all stored events are in pages"), || log)
            });
        }
    }
    let [certificate, trust] = ["order-1.cert", "trust.json"].map(|name| dir.join(name).display().to_string());
    let (before, again) = (cli.json(&["verify", &certificate, "--trust", &trust]), format!("{certificate}.again"));
    assert_eq!(before["level"], "SEALED");
    for cloud in CLOUDS {
        cli.run(&["--cloud", cloud, "event", "certificate", "order-1", "--out", &again]).ok();
        let now = cli.json(&["verify", &again]);
        for part in ["level", "hash", "contentHash", "createdAt", "originCloud"] {
            assert_eq!(now[part], before[part], "{cloud}: {part}");
        }
    }

    // It goes on from there: with its keys, its roles and what waits for an operator.
    cluster.submit("azure", "after", &json!({ "n": 1 })).ok();
    for cloud in CLOUDS {
        cluster.wait_level(cloud, "after", "SEALED", LIMIT);
        cli.run(&["--cloud", cloud, "event", "confirm", "held", "--tenant", "shop"]).ok();
    }
    cli.run(&["role", "run", "primary", "--candidate", "cyd", "--", "true"]).ok();

    // A cluster from before the register has no administrator, and a renewed cloud recovers only declared objects.
    if !dir.join("objects.json").exists() {
        let [aws, gcp] = ["aws", "gcp"].map(|cloud| dir.join(format!("roots/{cloud}.key")).display().to_string());
        cli.run(&["account", "recover", "admin", "--root-key", &aws, "--root-key", &gcp]).ok();
        cli.run(&["adopt"]).ok();
    }
    renews_a_cloud_to_the_same_state(&mut cluster);
}

/// Each stored object is unchanged, and no person's object is new. The clouds go on deciding, for example cuts and alerts,
/// so one of their objects may have a later version beside the stored one.
fn keeps_objects(cluster: &Cluster, cloud: &str, listing: &Value) {
    let cli = cluster.cli();
    let now = cli.json(&["--cloud", cloud, "get"]);
    let [now, before] = [&now, listing].map(|it| it["objects"].as_array().unwrap());
    for new in now.iter().filter(|object| !before.contains(object)) {
        assert_eq!(new["by"], "the-clouds", "{cloud} has {new}");
    }

    for old in before.iter().filter(|object| !now.contains(object)) {
        assert_eq!(old["by"], "the-clouds", "{cloud} lost {old}");
        let [kind, name] = ["kind", "name"].map(|part| old[part].as_str().unwrap());
        let versions = cli.json(&["--cloud", cloud, "history", kind, name]);
        assert!(versions["objects"].as_array().unwrap().contains(old), "{cloud} lost {old}");
    }
}

fn goes_on_auditing_and_billing(cluster: &Cluster, usage: &Value) {
    let (cli, file) = (cluster.cli(), |name: &str| cluster.data_dir().join(name).display().to_string());
    cli.run(&["audit", "verify", &file("order-1.bundle"), "--trust", &file("trust.json")]).ok();
    // These rows were counted before.
    cli.run(&["usage", "import", &file("usage.csv"), "--customer", "ant", "--type", "request", "--time", "time"]).ok();
    cli.run(&["audit", "snapshot"]).ok();
    for cloud in CLOUDS {
        let now = cli.json(&["--cloud", cloud, "usage", "show", "ant", "--month", "2023-11"]);
        assert_eq!((&now["lines"], &now["revenue"]), (&usage["lines"], &json!("49.93")), "{cloud}");
    }
    cli.run(&["audit", "verify", "--full"]).ok();
}

/// The ports of then may be taken by now.
fn move_to_free_ports(dir: &Path) {
    let file = dir.join("cluster.toml");
    let mut config: toml::Table = std::fs::read_to_string(&file).unwrap().parse().unwrap();
    let mut moves = Vec::new();
    for cloud in CLOUDS {
        let node = format!("{cloud}-1");
        let before = address(&config, &node, "client_addr");
        let [peer, client] = free_addresses(before.ip());
        set(&mut config, &node, "peer_addr", &peer.to_string());
        set(&mut config, &node, "client_addr", &client.to_string());
        moves.push((before.to_string(), client.to_string()));
    }
    std::fs::write(&file, config.to_string()).unwrap();

    for context in ["context.toml", "access.toml"].map(|name| dir.join(name)).iter().filter(|file| file.exists()) {
        let known = std::fs::read_to_string(context).unwrap();
        std::fs::write(context, moves.iter().fold(known, |known, (from, to)| known.replace(from, to))).unwrap();
    }
}
