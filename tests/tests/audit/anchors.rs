//! Anchors against real components, with reorganisations, outages and crashes. Stock tools verify the exports.

use super::outside::{ACCOUNT, API_KEY, Outside, PASSWORD};
use serde_json::{Value, json};
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;
use tercet_core::audit::bundle::Bundle;
use tercet_tests::wait::check;
use tercet_tests::{CLOUDS, Cli, Cluster, eventually};

const LIMIT: Duration = Duration::from_secs(60);
const METHODS: [&str; 4] = ["rfc3161", "opentimestamps", "bitcoin", "ethereum"];
const CHAINS: [&str; 2] = ["bitcoin", "ethereum"];

fn configure(folder: &Path, text: &str) {
    fs::write(folder.join("anchors.new"), format!("poll_every = '300ms'\n{text}")).unwrap();
    fs::rename(folder.join("anchors.new"), folder.join("anchors.toml")).unwrap();
}

/// Waits until the last row of a method at one cloud passes a test.
fn until(cluster: &Cluster, cloud: &str, method: &str, test: impl Fn(&Value) -> bool) -> Value {
    eventually(&format!("the state of {method} at {cloud}"), LIMIT, || {
        let status = cluster.cli().json(&["audit", "anchor", "--status", "--to", method, "--cloud", cloud]);
        let row = status["anchors"].as_array().unwrap().last().cloned().unwrap_or_default();
        check(test(&row), || status.to_string()).map(|()| row)
    })
}

fn is(state: &str) -> impl Fn(&Value) -> bool {
    move |row| row["state"] == state
}

fn has_problem(words: &str) -> impl Fn(&Value) -> bool {
    move |row| row["state"] == "pending" && row["attempt"]["problem"].as_str().is_some_and(|it| it.contains(words))
}

fn until_alerts(cluster: &Cluster, raised: &[&str], resolved: &[&str]) -> String {
    eventually("the alerts", LIMIT, || {
        let alerts = cluster.cli().run(&["alert", "list"]).text();
        let is_right = raised.iter().all(|it| alerts.contains(it)) && !resolved.iter().any(|it| alerts.contains(it));
        check(is_right, || alerts.clone()).map(|()| alerts.clone())
    })
}

fn submit(cli: &Cli, id: &str) {
    cli.run(&["event", "submit", "--id", id, "--payload", "{}", "--wait", "sealed"]).ok();
}

fn is_anchored(cli: &Cli, id: &str) -> bool {
    cli.run(&["event", "get", id]).ok().text().contains("ANCHORED")
}

#[test]
fn all_four_methods_survive_a_reorganisation_and_stock_tools_accept_their_proofs() {
    let Some(outside) = Outside::start() else { return };
    let cluster = Cluster::small();
    let cli = cluster.cli();
    assert!(cli.run(&["audit", "anchor"]).expect(3).stderr.contains("anchors.toml"));
    configure(&cluster.data_dir(), &METHODS.map(|method| outside.table(method, "request")).concat());
    assert!(cli.run(&["audit", "anchor"]).expect(3).stderr.contains("no snapshot yet"));
    submit(&cli, "order-1");
    cli.json(&["audit", "snapshot"]);
    // The event is in the first snapshot, and the anchors of the second one cover it.
    let snapshot = cli.json(&["audit", "snapshot"]);
    let (number, digest) = (&snapshot["number"], snapshot["digest"].as_str().unwrap());
    assert_eq!(outside.control(json!({}))["signed"], json!([]));
    assert!(!is_anchored(&cli, "order-1"));

    let sent = cli.json(&["audit", "anchor"]);
    let states = Vec::from_iter(sent["anchors"].as_array().unwrap().iter().map(|row| row["state"].as_str().unwrap()));
    assert_eq!(states, ["anchored", "submitted", "submitted", "submitted"], "{sent}");
    assert_eq!(cli.json(&["event", "get", "order-1"])["anchors"].as_array().unwrap().len(), 1);

    outside.mine(3);
    let [block, _] = CHAINS.map(|chain| until(&cluster, "aws", chain, |row| row["attempt"]["block"].is_u64()));
    let block = outside.rpc("bitcoin", "getblockhash", json!([block["attempt"]["block"]]));
    outside.rpc("bitcoin", "invalidateblock", json!([block]));
    outside.rpc("ethereum", "anvil_reorg", json!([3, []]));
    for chain in CHAINS {
        let attempt = &until(&cluster, "aws", chain, is("reorganised"))["attempt"];
        assert_eq!(
            (&attempt["reorganisations"], &attempt["block"], &attempt["problem"]),
            (&json!(1), &json!(null), &json!(null))
        );
    }
    cli.run(&["audit", "anchor"]).ok();
    outside.publish_calendar();
    outside.rpc("bitcoin", "generate", json!([5]));
    let waiting = until(&cluster, "aws", "bitcoin", |row| row["attempt"]["block"].is_u64());
    assert_eq!(waiting["state"], "submitted", "five confirmations are not enough");
    outside.rpc("bitcoin", "generate", json!([1]));
    outside.rpc("ethereum", "anvil_mine", json!([8]));
    for (cloud, method) in CLOUDS.into_iter().flat_map(|cloud| METHODS.map(|method| (cloud, method))) {
        assert_eq!(until(&cluster, cloud, method, is("anchored"))["snapshot"], *number);
    }
    cli.run(&["audit", "anchor", "--wait"]).ok();
    assert_eq!(outside.control(json!({}))["signed"].as_array().unwrap().len(), 2, "one fee for each chain");
    submit(&cli, "order-2");
    assert!(is_anchored(&cli, "order-1") && !is_anchored(&cli, "order-2"));

    let [bundle, other] = ["order-1.bundle", "other"].map(|name| cluster.scratch().join(name).display().to_string());
    cli.run(&["audit", "export", "--event", "order-1", "--out", &bundle]).ok();
    fs::write(&other, "another snapshot").unwrap();
    let device = cluster.scratch().join("device");
    std::os::unix::fs::symlink("/dev/null", &device).unwrap();
    let discarded = cli.json(&["audit", "export", "--event", "order-1", "--out", device.to_str().unwrap()]);
    assert_eq!(discarded["receiptFiles"], json!([]), "nothing is written beside a device");
    let (stamped, root) = (format!("{bundle}.snapshot-{number}"), outside.root_certificate());
    for (file, is_valid) in [(&stamped, true), (&other, false)] {
        let arguments = ["ts", "-verify", "-data", file, "-in", &format!("{stamped}.tsr"), "-CAfile", &root];
        let openssl = Command::new("openssl").args(arguments).output().unwrap();
        assert_eq!(openssl.status.success(), is_valid, "{openssl:?}");
        for suffix in ["ots", "bitcoin.ots"] {
            let (is_accepted, says) = outside.ots_verify(&format!("{stamped}.{suffix}"), file);
            assert_eq!((is_accepted, says.contains("Success! Bitcoin block")), (is_valid, is_valid), "{says}");
        }
    }
    let trust = cluster.data_dir().join("trust.json").display().to_string();
    let verified = Cli::offline().json(&["audit", "verify", &bundle, "--trust", &trust, "--tsa-ca", &root]);
    let claim = |kind: &str| verified["anchors"].as_array().unwrap().iter().find(|it| it["kind"] == kind).unwrap();
    assert!(claim("rfc3161")["unchecked"].is_null());
    let header = outside.rpc("bitcoin", "getblockhash", json!([waiting["attempt"]["block"]]));
    let header = outside.rpc("bitcoin", "getblockheader", json!([header]));
    assert!(claim("bitcoin")["unchecked"].as_str().unwrap().ends_with(header["merkleroot"].as_str().unwrap()));
    let hash = claim("ethereum")["says"].as_str().unwrap().split(' ').nth(1).unwrap();
    let transaction = outside.rpc("ethereum", "eth_getTransactionByHash", json!([hash]));
    assert_eq!(transaction["input"], format!("0x{digest}"));
    assert!(claim("ethereum")["unchecked"].as_str().unwrap().ends_with(transaction["blockHash"].as_str().unwrap()));
    only_verified_anchors_meet_a_demand(&cluster, &bundle, &root);
}

/// The bundle has a receipt of each method.
fn only_verified_anchors_meet_a_demand(cluster: &Cluster, bundle: &str, root: &str) {
    let [trust, own] = ["trust.json", "anchors.toml"].map(|name| cluster.data_dir().join(name).display().to_string());
    let stripped = cluster.scratch().join("stripped.bundle").display().to_string();
    let whole = Bundle::decode(&fs::read(bundle).unwrap()).unwrap();
    fs::write(&stripped, Bundle { later: Vec::new(), receipts: Vec::new(), ..whole }.bytes()).unwrap();
    let all = METHODS.join(",");
    for (words, refusal) in [
        (&[bundle, "--anchors", &own, "--require-anchor", &all, "--anchored-by", "2100-01-01"][..], ""),
        (&[bundle, "--tsa-ca", root, "--require-anchor", "any"], ""),
        (&[bundle, "--tsa-ca", root, "--anchored-by", "2020-01-01"], "after 2020-01-01T00:00:00.000Z"),
        (&[bundle, "--tsa-ca", root, "--require-anchor", "bitcoin"], "bitcoin anchor is not verified"),
        (&[bundle, "--require-anchor", "rfc3161"], "--tsa-ca"),
        (&[stripped.as_str(), "--tsa-ca", root], "has no rfc3161 anchor"),
        (&[stripped.as_str(), "--anchors", &own], "has no anchor"),
    ] {
        let run = Cli::offline().run(&[&["audit", "verify", "--trust", &trust], words].concat());
        assert!(
            run.code == if refusal.is_empty() { 0 } else { 3 } && run.stderr.contains(refusal),
            "{words:?}: {run:?}"
        );
    }
}

#[test]
fn a_crash_between_signing_and_broadcasting_and_one_after_it_pay_once() {
    let Some(outside) = Outside::start() else { return };
    let mut cluster = Cluster::small();
    let tables = CHAINS.map(|chain| outside.table(chain, "month")).concat();
    configure(&cluster.data_dir(), &tables.replace("20_000", "100").replace("1_000_000", "100"));
    cluster.cli().json(&["audit", "snapshot"]);
    for chain in CHAINS {
        until(&cluster, "aws", chain, has_problem("is 100; wait, or raise the limit"));
    }
    assert_eq!(outside.control(json!({ "hold": "before" }))["signed"], json!([]), "nothing is signed above the limit");

    configure(&cluster.data_dir(), &tables);
    let held = |what: &str| {
        eventually(what, LIMIT, || {
            let seen = outside.control(json!({}));
            check(seen["held"] == 2, || seen.to_string()).map(|()| seen)
        })
    };
    let first = held("both broadcasts have begun");
    for chain in CHAINS {
        assert!(until(&cluster, "aws", chain, is("pending"))["attempt"]["transaction"].is_string());
    }
    cluster.kill_cloud("aws");
    assert_eq!(outside.rpc("bitcoin", "getrawmempool", json!([])), json!([]));
    outside.control(json!({ "hold": "after" }));
    cluster.run_cloud("aws");
    held("both chains have the transaction, and the node does not know it");
    cluster.kill_cloud("aws");
    outside.control(json!({ "hold": null }));
    cluster.run_cloud("aws");
    for chain in CHAINS {
        assert!(until(&cluster, "aws", chain, is("submitted"))["attempt"]["problem"].is_null());
    }
    outside.mine(8);
    for chain in CHAINS {
        until(&cluster, "gcp", chain, is("anchored"));
    }
    // The next snapshot is of the same month.
    cluster.cli().json(&["audit", "snapshot"]);
    assert_eq!(cluster.cli().json(&["audit", "anchor", "--status"])["anchors"].as_array().unwrap().len(), 2);
    let last = outside.control(json!({}));
    assert_eq!((&last["signed"], &last["broadcast"]), (&first["signed"], &first["broadcast"]));
    assert_eq!(last["signed"].as_array().unwrap().len(), 2);
    assert_eq!(outside.rpc("ethereum", "eth_getTransactionCount", json!([ACCOUNT, "pending"])), "0x1");
}

#[test]
fn an_authority_that_is_down_raises_alerts_and_blocks_nothing_and_the_next_cloud_takes_over() {
    let Some(outside) = Outside::start() else { return };
    let mut cluster = Cluster::small();
    let cli = cluster.cli();
    outside.control(json!({ "down": ["tsa", "bitcoin"] }));
    let tables = outside.table("rfc3161", "snapshot") + &outside.table("bitcoin", "month");
    configure(&cluster.data_dir(), &format!("overdue_after = '1s'\n{tables}[ethereum]\nnode = '{API_KEY}'"));
    submit(&cli, "order-1");
    cli.json(&["audit", "snapshot"]);
    let failed = cli.run(&["audit", "anchor", "--to", "rfc3161", "--cloud", "aws"]).expect(1);
    assert!(failed.text().contains("the time-stamping authority answered with the HTTP status 503"), "{failed:?}");
    let alerts =
        until_alerts(&cluster, &["anchor.rfc3161.failing", "anchor.rfc3161.overdue", "anchors.toml.invalid"], &[]);
    let second = cli.json(&["audit", "snapshot"]);
    until(&cluster, "aws", "rfc3161", |row| row["snapshot"] == second["number"] && has_problem("503")(row));
    assert!(!is_anchored(&cli, "order-1"));
    let status = cli.json(&["audit", "anchor", "--status"]);
    assert_eq!(status["anchors"].as_array().unwrap().len(), 2, "only the first cloud's turn has come: {status}");
    let logs =
        CLOUDS.map(|cloud| fs::read_to_string(cluster.data_dir().join(format!("nodes/{cloud}-1/log.txt"))).unwrap());
    assert!(logs[0].contains("503"));
    let shown = format!("{failed:?}{alerts}{status}{}", logs.concat());
    assert!(!shown.contains(API_KEY) && !shown.contains(PASSWORD), "{shown}");

    outside.control(json!({ "down": [] }));
    assert_eq!(until(&cluster, "aws", "rfc3161", is("anchored"))["snapshot"], second["number"]);
    assert!(is_anchored(&cli, "order-1"));
    configure(&cluster.data_dir(), &format!("takeover_after = '1s'\n{}", outside.table("rfc3161", "snapshot")));
    until_alerts(&cluster, &[], &["anchor.", "anchors.toml"]);

    cluster.kill_cloud("aws");
    let third = cli.json(&["audit", "snapshot", "--cloud", "azure"]);
    until(&cluster, "gcp", "rfc3161", |row| row["snapshot"] == third["number"] && row["state"] == "anchored");
}

#[test]
fn a_proof_is_only_confirmed_until_a_second_cloud_verifies_it() {
    let Some(outside) = Outside::start() else { return };
    let mut cluster = Cluster::small();
    let cli = cluster.cli();
    // aws gets a folder of its own, in which only anchors.toml differs.
    let own = cluster.scratch();
    for entry in fs::read_dir(cluster.data_dir()).unwrap().map(Result::unwrap) {
        match entry.file_name() == "cluster.toml" {
            true => fs::copy(entry.path(), own.join("cluster.toml")).map(drop).unwrap(),
            false => std::os::unix::fs::symlink(entry.path(), own.join(entry.file_name())).unwrap(),
        }
    }
    configure(&own, &outside.table("rfc3161", "day"));
    configure(&cluster.data_dir(), "[rfc3161]\nca_file = 'ca/client.pem'");
    cluster.kill_cloud("aws");
    cluster.run_with("aws-1", &own.join("cluster.toml"));
    submit(&cli, "order-1");
    cli.json(&["audit", "snapshot"]);
    let alerts = until_alerts(&cluster, &["anchor.rfc3161.unverified"], &[]);
    assert!(alerts.contains("no trusted authority"), "{alerts}");
    until(&cluster, "aws", "rfc3161", is("confirmed"));
    assert!(!is_anchored(&cli, "order-1"));
    let other = cli.run(&["audit", "anchor", "--status", "--to", "bitcoin"]).ok().text();
    assert!(other.contains("no bitcoin anchors are configured"), "{other}");
    assert!(cli.run(&["audit", "anchor", "--cloud", "gcp"]).expect(3).stderr.contains("no cloud that answers sends"));

    configure(&cluster.data_dir(), &format!("[rfc3161]\nca_file = '{}'", outside.root_certificate()));
    until(&cluster, "aws", "rfc3161", is("anchored"));
    assert!(is_anchored(&cli, "order-1"));
}
