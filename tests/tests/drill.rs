//! `tercet drill` as people run it. What flows between its parts is tested in `client/drill`.

use nix::sys::signal::Signal;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::path::Path;
use std::time::Duration;
use tercet_tests::process::{Process, is_alive, signal};
use tercet_tests::wait::check;
use tercet_tests::{Cli, Cluster, eventually};

const LIMIT: Duration = Duration::from_secs(30);

#[test]
fn the_same_seed_gives_the_same_counts_wherever_the_failover_is() {
    let (folder, cli) = (tempfile::tempdir().unwrap(), Cli::offline());
    let page = folder.path().join("drill.html");
    let run = |more: &[&str]| cli.json(&drill(folder.path(), "100", more));
    let first = run(&["--report", page.to_str().unwrap()]);
    assert_eq!(first["plan"], json!({ "requests": 100, "failoverAt": 50, "seed": 1337, "quorum": 2 }));
    assert_eq!(first["counts"]["total"], 100);
    assert_eq!(first["lies"], 100 - first["liar"]["from"].as_u64().unwrap());
    assert_eq!((&first["overturned"], &first["verdict"]["passed"]), (&json!(0), &json!(true)));
    for at in ["0", "100"] {
        assert_eq!(run(&["--failover-at", at])["counts"], first["counts"]);
    }
    let other = cli.run(&drill(folder.path(), "100", &["--seed", "7", "--quorum", "3", "-o", "json"])).expect(1).json();
    assert_ne!(other["counts"]["initiations"], first["counts"]["initiations"]);
    assert_ne!(other["overturned"], 0, "where all must agree, a liar has a veto");
    assert_eq!(other["verdict"]["passed"], false);
    cli.run(&drill(folder.path(), "100", &["--failover-at", "101"])).expect(2);

    let page = std::fs::read_to_string(page).unwrap();
    assert!(page.contains("<svg") && page.contains("at request 50") && !page.contains("//"), "{page}");
    let listed = cli.json(&["drill", "list", "--history", folder.path().to_str().unwrap()]);
    assert_eq!([&listed["drills"][0]["id"], &listed["drills"][3]["id"]], [&other["id"], &first["id"]]);
    assert!(listed["drills"][0]["verdict"] == other["verdict"] && page.contains("PASS: "), "{listed}");

    let checked = cli.run(&drill(folder.path(), "100", &["--seed", "7", "--quorum", "3"])).expect(1);
    assert!(checked.text().contains("FAIL: "), "{}", checked.text());
}

#[test]
fn relays_are_given_addresses_alone_and_no_part_outlives_a_killed_drill() {
    let folder = tempfile::tempdir().unwrap();
    let (drill, parts) = past_its_failover(folder.path());
    for (name, pid) in &parts {
        assert_eq!(is_alive(*pid), !name.ends_with('A'), "{name}");
    }
    for relay in ["front B", "hub B"] {
        let given = |what: &str| std::fs::read_to_string(format!("/proc/{}/{what}", parts[relay])).unwrap();
        assert_eq!(given("environ"), "");
        for word in given("cmdline").split_terminator('\0').skip(3) {
            let known = ["--hub", "--provider", "--listen", "--in-drill", "-o", "json"];
            assert!(word.starts_with("127.0.0.1:") || known.contains(&word), "{relay} is given {word}");
        }
    }
    signal(drill.pid(), Signal::SIGKILL);
    eventually("all parts end", LIMIT, || check(!parts.values().copied().any(is_alive), || format!("{parts:?}")));
}

#[test]
fn a_part_that_dies_is_named_and_ends_the_drill() {
    let folder = tempfile::tempdir().unwrap();
    let (mut drill, parts) = past_its_failover(folder.path());
    signal(parts["auditor"], Signal::SIGKILL);
    assert_eq!(drill.wait(LIMIT).code(), Some(1));
    assert!(drill.output().contains("INCOMPLETE: auditor has ended"), "{}", drill.output());
    assert!(!parts.into_values().any(is_alive));
}

#[test]
fn recorded_findings_become_final_events() {
    let mut cluster = Cluster::small();
    let (cli, folder) = (cluster.cli(), cluster.scratch());
    let report = cli.json(&drill(&folder, "40", &["--record"]));
    are_final(&cli, report["recordedAs"].as_str().unwrap(), 40);
    let key = cluster.data_dir().join("tenants/default.key");
    cli.run(&drill(&folder, "40", &["--record", "--tenant", "nobody", "--tenant-key", key.to_str().unwrap()]))
        .expect(3);

    // The same with parts that are started one by one.
    let (mut auditor, address) = part(&cli, &["auditor", "--record"]);
    let (_provider, address) = part(&cli, &["provider", "1", "--auditor", &address]);
    let (_hub, address) = part(&cli, &["hub", "--provider", &address]);
    let (_front, address) = part(&cli, &["front", "--hub", &address]);
    let mut front = std::net::TcpStream::connect(address).unwrap();
    front.write_all(b"POST / HTTP/1.1\r\nConnection: close\r\n\r\n").unwrap();
    front.read_to_end(&mut Vec::new()).unwrap();
    said_after(&auditor, "failure");
    assert!(auditor.stop().success(), "{}", auditor.output());
    are_final(&cli, &said_after(&auditor, "with the source "), 1);

    // One cloud makes nothing FINAL, and the report does not say otherwise.
    cluster.kill_cloud("azure");
    cluster.kill_cloud("gcp");
    let late =
        cli.run(&drill(&folder, "5", &["--record", "--cloud", "aws", "--timeout", "2s", "-o", "json"])).expect(6);
    assert_eq!(late.json()["recordedAs"], Value::Null);
}

fn are_final(cli: &Cli, source: &str, count: usize) {
    eventually("the findings are listed", LIMIT, || {
        let listed = cli.json(&["event", "list", "--all"]);
        let counts =
            |event: &&Value| event["source"] == source && (event["level"] == "FINAL" || event["level"] == "SEALED");
        check(listed["events"].as_array().unwrap().iter().filter(counts).count() == count, || listed.to_string())
    });
}

fn drill<'a>(history: &'a Path, requests: &'a str, more: &[&'a str]) -> Vec<&'a str> {
    let history = history.to_str().unwrap();
    [&["drill", "region-failover", "--ports", "free", "--history", history, "--requests", requests], more].concat()
}

/// A drill that is far from its end, and the processes that it has started.
fn past_its_failover(history: &Path) -> (Process, BTreeMap<String, i32>) {
    let drill = Cli::offline().start(&drill(history, "1000000", &["--failover-at", "5"]));
    said_after(&drill, "region A is killed");
    let named = |line: &str| {
        let (name, rest) = line.split_once("127.0.0.1:")?;
        Some((name.trim().to_owned(), rest.split_once("process ")?.1.parse().ok()?))
    };
    let parts: BTreeMap<String, i32> = drill.output().lines().filter_map(named).collect();
    assert_eq!(parts.len(), 8, "{}", drill.output());
    (drill, parts)
}

fn part(cli: &Cli, words: &[&str]) -> (Process, String) {
    let process = cli.start(&[&["drill"], words, &["--listen", "127.0.0.1:0"]].concat());
    let address = said_after(&process, "listening on ");
    (process, address)
}

fn said_after(process: &Process, words: &str) -> String {
    eventually(words, LIMIT, || {
        let said = process.output();
        said.lines().find_map(|line| Some(line.split_once(words)?.1.to_owned())).ok_or(said)
    })
}
