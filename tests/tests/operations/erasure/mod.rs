//! After an erasure no node's files contain the payload, with either storage engine, and the proofs about the event still verify.

mod search;

use base64::Engine as _;
use search::{Hit, search};
use serde_json::{Value, json};
use std::process::Command;
use std::time::Duration;
use tempfile::TempDir;
use tercet_tests::wait::check;
use tercet_tests::{CLOUDS, Cluster, eventually, programs, slots};

const LIMIT: Duration = Duration::from_secs(60);
/// The exit codes of `tercet`.
const REFUSED: i32 = 3;
const WAITING: i32 = 7;

/// A text that is specific to an event. It repeats itself, so that compression hides it from a plain search.
fn trace(id: &str) -> String {
    format!("<{id}-7f3a9c>").repeat(4)
}

/// So many nodes in aws, and one in each other cloud. The folder has the configuration that each start reads.
fn start(engine: &str, in_aws: usize) -> (Cluster, TempDir) {
    let mut config: toml::Table =
        include_str!("../../../../cluster.toml").replace("= \"fjall\"", &format!("= {engine:?}")).parse().unwrap();
    for (cloud, count) in config["clouds"].as_array_mut().unwrap().iter_mut().zip([in_aws, 1, 1]) {
        cloud["nodes"].as_array_mut().unwrap().truncate(count);
    }
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("cluster.toml");
    std::fs::write(&file, config.to_string()).unwrap();
    let slot = if in_aws > 1 { slots::large() } else { slots::small() };
    let mut cluster = Cluster::prepared(slot, &["--config", file.to_str().unwrap()]);
    cluster.start();
    assert!(
        std::fs::read_to_string(cluster.data_dir().join("cluster.toml")).unwrap().contains(&format!("= {engine:?}"))
    );
    (cluster, folder)
}

/// An entry of the Raft log is compressed from 8 KiB on.
fn submit(cluster: &Cluster, id: &str, padding: usize) {
    cluster.submit("aws", id, &json!({ "name": trace(id), "notes": "x".repeat(padding) })).ok();
    CLOUDS.iter().for_each(|cloud| drop(cluster.wait_level(cloud, id, "SEALED", LIMIT)));
}

fn found<const N: usize>(cluster: &Cluster, ids: [&str; N]) -> [Vec<Hit>; N] {
    let traces = ids.map(trace);
    search(&cluster.data_dir().join("nodes"), traces.each_ref().map(String::as_str))
}

fn is_in(hits: &[Hit], prefix: &str) -> bool {
    hits.iter().any(|hit| hit.file.starts_with(prefix))
}

fn is_on_every_node(cluster: &Cluster, hits: &[Hit]) -> bool {
    CLOUDS.iter().flat_map(|cloud| cluster.nodes(cloud)).all(|node| is_in(hits, &node))
}

fn stages(status: &Value) -> Vec<&str> {
    let nodes = status["clouds"].as_array().unwrap().iter().flat_map(|cloud| cloud["nodes"].as_array().unwrap());
    nodes.map(|node| node["stage"].as_str().unwrap()).collect()
}

fn renew_azure(cluster: &mut Cluster) {
    assert!(cluster.stop().success());
    for lost in ["raft", "state"] {
        std::fs::remove_dir_all(cluster.data_dir().join("nodes/azure-1").join(lost)).unwrap();
    }
    let mut renew = Command::new(programs::tercetd());
    let renewed = renew.args(["renew", "--cloud", "azure", "--config"]).arg(cluster.data_dir().join("cluster.toml"));
    assert!(renewed.output().unwrap().status.success());
    cluster.start();
}

fn erases_without_a_trace(cluster: &mut Cluster) {
    let (cli, file) = (cluster.cli(), |name: &str| cluster.scratch().join(name).display().to_string());
    let (certificate, bundle) = (file("jane.cert"), file("jane.bundle"));
    ["first", "jane", "kept"].iter().for_each(|id| submit(cluster, id, 0));
    // This erasure makes each node write the others into its store's tables and, in a cloud of one node, into a checkpoint.
    assert_eq!(cli.json(&["event", "erase", "first"])["gone"], true);
    submit(cluster, "john", 20_000);
    cli.run(&["event", "certificate", "jane", "--out", &certificate]).ok();
    cli.run(&["audit", "snapshot"]).ok();
    cli.run(&["audit", "export", "--event", "jane", "--out", &bundle]).ok();
    cluster.kill("gcp-1");
    std::fs::write(cluster.data_dir().join("nodes/gcp-1/state/condemned"), "a test says so").unwrap();
    cluster.run("gcp-1");
    cluster.wait_level("gcp", "john", "SEALED", LIMIT);
    let interrupted_restore = cluster.data_dir().join("nodes/azure-1/restoring");
    std::fs::create_dir(&interrupted_restore).unwrap();
    std::fs::write(interrupted_restore.join("rows"), trace("jane")).unwrap();

    let plan = cli.run(&["event", "erase", "jane", "--plan"]).ok().text();
    assert!(plan.contains("its payload (") && plan.contains("cannot be undone"), "{plan}");
    assert!(stages(&cli.json(&["event", "erasure", "jane"])).iter().all(|stage| *stage == "not-ordered"));
    let [first, jane, john] = found(cluster, ["first", "jane", "john"]);
    assert_eq!(first, []);
    assert!(is_on_every_node(cluster, &jane) && is_on_every_node(cluster, &john), "{jane:?} {john:?}");
    for place in ["gcp-1/raft/checkpoint", "gcp-1/state.broken-", "azure-1/state/"] {
        assert!(is_in(&jane, place), "{place}: {jane:?}");
    }
    assert!(john.iter().any(|hit| hit.is_compressed && hit.file.starts_with("aws-1/raft/")), "{john:?}");

    // While a cloud is down, nothing is erased and the status says so.
    cluster.kill("azure-1");
    let waiting = cli.run(&["event", "erase", "jane", "--timeout", "3s", "-o", "json"]).expect(WAITING);
    assert!(!waiting.text().contains("\"gone\": true"), "{}", waiting.text());
    let status = cli.json(&["event", "erasure", "jane"]);
    assert!(stages(&status).contains(&"unknown") && !stages(&status).contains(&"gone"), "{status}");
    cluster.run("azure-1");
    for id in ["john", "jane"] {
        assert_eq!(cli.json(&["event", "erase", id])["gone"], true);
    }
    assert!(!interrupted_restore.exists());
    let assert_erased = |cluster: &Cluster| {
        for cloud in CLOUDS {
            let again = cluster.submit(cloud, "jane", &json!({ "name": trace("jane"), "notes": "" }));
            assert!(again.problem(409, "id_reuse").to_string().contains("was erased"), "{cloud}");
            assert!(cluster.event(cloud, "jane").unwrap_err().contains("was erased on request"), "{cloud}");
            let verified = eventually("the log is verified", LIMIT, || {
                let output = cli.run(&["audit", "verify", "--full", "--cloud", cloud, "-o", "json"]);
                serde_json::from_str::<Value>(&output.text())
                    .ok()
                    .filter(|it| it["kind"] == "full")
                    .ok_or(format!("{output:?}"))
            });
            assert_eq!(verified["erased"], 3, "{cloud}");
        }
        let [jane, john, kept] = found(cluster, ["jane", "john", "kept"]);
        assert_eq!((jane, john), (vec![], vec![]));
        assert!(is_on_every_node(cluster, &kept), "{kept:?}");
        cli.run(&["verify", &certificate]).ok();
        cli.run(&["audit", "verify", &bundle]).ok();
    };
    assert_erased(cluster);
    assert_eq!(cli.run(&["audit", "log"]).ok().text().matches("erased").count(), 3);
    cli.run(&["event", "certificate", "jane", "--out", &certificate]).expect(REFUSED);

    renew_azure(cluster);
    cluster.wait_level("azure", "kept", "SEALED", LIMIT);
    for id in ["first", "jane", "john"] {
        assert_eq!(cli.json(&["event", "erasure", id, "--wait"])["gone"], true);
    }
    assert_erased(cluster);
    CLOUDS
        .iter()
        .for_each(|cloud| assert_eq!(cli.json(&["--cloud", cloud, "evidence", "list"])["evidence"], json!([])));
}

#[test]
fn an_erased_payload_is_in_no_file_with_fjall_also_after_a_renewal() {
    erases_without_a_trace(&mut start("fjall", 3).0);
}

#[test]
fn an_erased_payload_is_in_no_file_with_sled_also_after_a_renewal() {
    erases_without_a_trace(&mut start("sled", 1).0);
}

#[test]
fn a_renewed_cloud_resumes_its_retention_once_it_has_adopted_the_markers() {
    let mut cluster = Cluster::small();
    let (cli, file) = (cluster.cli(), cluster.scratch().join("keep.toml"));
    std::fs::write(&file, "retention = [{ name = 'default/events', keep = '1s', allow_short = true }]").unwrap();
    cli.run(&["apply", "-f", file.to_str().unwrap(), "--yes"]).ok();
    let wait_until_expired = |cluster: &Cluster, id: &str| {
        for cloud in CLOUDS {
            eventually("the event has expired", LIMIT, || {
                let refusal = cluster.event(cloud, id).err().unwrap_or_default();
                check(refusal.contains("erased by its tenant's retention"), || format!("{cloud}: {refusal}"))
            });
        }
    };
    let submit_and_expire = |cluster: &Cluster, id: &str| {
        cli.run(&[
            "event",
            "submit",
            "--cloud",
            "azure",
            "--id",
            id,
            "--payload",
            &json!(trace(id)).to_string(),
            "--wait",
            "sealed",
        ])
        .ok();
        cli.run(&["audit", "log", "--cut"]).ok();
        wait_until_expired(cluster, id);
    };
    submit_and_expire(&cluster, "before");
    renew_azure(&mut cluster);
    wait_until_expired(&cluster, "before");
    submit_and_expire(&cluster, "after");
    assert_eq!(cli.json(&["event", "erasure", "--wait"])["gone"], true);
    assert_eq!(found(&cluster, ["before", "after"]), [[], []]);
}

#[test]
fn expired_events_and_the_values_of_deleted_secrets_are_in_no_file() {
    let cluster = Cluster::small();
    let (cli, nodes) = (cluster.cli(), cluster.data_dir().join("nodes"));
    let write = |name: &str, text: &str| {
        let path = cluster.scratch().join(name);
        std::fs::write(&path, text).unwrap();
        path.display().to_string()
    };
    // A whole value is stored in Base64, behind a salt of 32 bytes. An encrypted one is erased in the same way, but cannot be searched for.
    let password = format!("!{}", trace("password"));
    let stored = base64::engine::general_purpose::STANDARD.encode(&password[1..49]);
    cli.run(&["secret", "set", "default/db", "--whole", "--file", &write("password", &password)]).ok();
    submit(&cluster, "old", 0);
    let traces = || search(&nodes, [&stored, &trace("old")]);
    assert!(traces().iter().all(|hits| is_on_every_node(&cluster, hits)), "{:?}", traces());

    cli.run(&["secret", "delete", "default/db"]).ok();
    cli.run(&[
        "apply",
        "--yes",
        "-f",
        &write("keep.toml", "[[retention]]\nname = \"default/events\"\nkeep = \"1s\"\nallow_short = true\n"),
    ])
    .ok();
    cli.run(&["audit", "log", "--cut"]).ok();
    eventually("the event has expired", LIMIT, || {
        let refusal = cluster.event("gcp", "old").err().unwrap_or_default();
        check(refusal.contains("erased by its tenant's retention"), || refusal)
    });
    assert_eq!(cli.json(&["event", "erasure", "--wait"])["gone"], true);
    assert_eq!(traces(), [[], []]);

    // A request for a mistyped tag cannot be withdrawn, so it must not keep the tenant waiting.
    let mistyped = "ab".repeat(32);
    cli.run(&["apply", "-f", &write("typo.toml", &format!("erasure = [{{ name = 'default/{mistyped}' }}]"))]).ok();
    eventually("the status names the tag", LIMIT, || {
        let status = cli.run(&["event", "erasure", "--wait"]).ok().text();
        check(status.contains(&format!("no event has the tag {mistyped}")), || status)
    });
}
