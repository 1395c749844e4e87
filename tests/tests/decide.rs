//! `tercet event contents` and `decide`: how an operator inspects and resolves an event with two contents.

use serde_json::{Value, json};
use std::process::Command;
use std::time::Duration;
use tercet_tests::wait::check;
use tercet_tests::{CLOUDS, Cluster, eventually, programs};

const LIMIT: Duration = Duration::from_secs(30);

#[test]
fn an_operator_sees_who_votes_for_what_and_records_which_content_holds() {
    let mut cluster = Cluster::small();
    let cli = cluster.cli();
    let submit = |at: &str, payload: &str, more: &[&str]| {
        let submit = ["event", "submit", "--id", "two $5", "--payload", payload, "--at", at, "--timeout", "30s"];
        cli.json(&[&submit, more].concat())["contentHash"].as_str().unwrap().to_owned()
    };
    // One cloud hears of one content while the others are down, and they of another one while it is.
    ["azure-1", "gcp-1"].iter().for_each(|node| cluster.kill(node));
    let lonely = submit("aws", "2", &["--wait", "none"]);
    what_makes_a_repetition_safe_can_be_pasted(&cluster, &lonely);
    cluster.kill("aws-1");
    for node in ["azure-1", "gcp-1"] {
        cluster.run(node);
        cluster.declare_not_a_copy(&cluster.url(node));
    }
    let settled = submit("gcp", "1", &["--wait", "final"]);
    cluster.run("aws-1");

    let contents = |cloud: &str| cli.json(&["event", "contents", "two $5", "--cloud", cloud]);
    for cloud in CLOUDS {
        let seen = eventually(&format!("{cloud} knows both contents and all votes"), LIMIT, || {
            let seen = contents(cloud);
            let votes = |content: &Value| content["votes"].as_array().map_or(0, Vec::len);
            let known: usize = seen["contents"].as_array().unwrap().iter().map(votes).sum();
            let bodies = seen["contents"].as_array().unwrap().iter().filter(|content| !content["envelope"].is_null());
            check(known == 3 && bodies.count() == 2, || seen.to_string())?;
            Ok(seen)
        });
        let of = |hash: &str| {
            let found = seen["contents"].as_array().unwrap().iter().find(|content| content["contentHash"] == hash);
            found.unwrap_or_else(|| panic!("{hash} is not in {seen}")).clone()
        };
        assert_eq!((&of(&settled)["settled"], &of(&lonely)["settled"]), (&json!(true), &json!(false)), "{seen}");
        assert_eq!(of(&lonely)["votes"][0]["cloud"], "aws", "{seen}");
    }

    let again = ["event", "submit", "--id", "two $5", "--payload", "2", "--at", "aws", "--wait", "final"];
    let refused = cli.run(&again).expect(3);
    assert!(refused.stderr.contains("QUARANTINED"), "{}", refused.stderr);
    let see = refused.stderr.split('`').nth(1).expect("it says where to look");
    assert!(pasted(see).contains("two $5"), "{see}");

    let decide = |content: &str| cli.run(&["event", "decide", "two $5", "--content", content, "--why", "it was paid"]);
    let unknown = decide(&"0".repeat(64)).expect(3);
    assert!(unknown.stderr.contains("tercet event contents 'two $5'"), "{}", unknown.stderr);
    decide(&lonely).ok();
    decide(&lonely).ok();
    let other = decide(&settled).expect(3);
    assert!(other.stderr.contains(&format!("already decided for {lonely} (it was paid)")), "{}", other.stderr);
    for cloud in CLOUDS {
        eventually(&format!("{cloud} shows the decision"), LIMIT, || {
            let seen = contents(cloud);
            let decision = &seen["decision"];
            check(decision["contentHash"] == lonely && decision["level"] != "PENDING", || seen.to_string())
        });
    }
    let shown = cli.run(&["event", "contents", "two $5"]).ok().text();
    assert!(shown.contains(&lonely) && shown.contains("it was paid"), "{shown}");

    cli.run(&["event", "submit", "--id", "one", "--payload", "1", "--wait", "final"]).ok();
    let hash = cli.json(&["event", "get", "one"])["contentHash"].as_str().unwrap().to_owned();
    let nothing = cli.run(&["event", "decide", "one", "--content", &hash, "--why", "x"]).expect(3);
    assert!(nothing.stderr.contains("nothing to decide"), "{}", nothing.stderr);
}

/// Runs a command of ours as somebody pastes it into a shell.
fn pasted(command: &str) -> String {
    let path = format!("{}:{}", programs::folder().display(), std::env::var("PATH").unwrap_or_default());
    let done = Command::new("sh").args(["-c", command]).env("PATH", path).current_dir("/").output().unwrap();
    assert!(done.status.success(), "{command}: {}", String::from_utf8_lossy(&done.stderr));
    String::from_utf8(done.stdout).unwrap()
}

/// Nobody else is there, so the event stays PENDING and the wait ends with an unknown outcome.
fn what_makes_a_repetition_safe_can_be_pasted(cluster: &Cluster, content: &str) {
    let submit = ["event", "submit", "--id", "two $5", "--payload", "2", "--at", "aws", "--wait", "final"];
    let missed = cluster.cli().run(&[&submit[..], &["--timeout", "300ms"]].concat()).expect(6);
    let (_, key) = missed.stderr.split_once("the key to retry with: ").expect("it names the key");
    let (key, _) = key.split_once(" (").unwrap();
    let context = tercet_core::quote::word(cluster.data_dir().join("context.toml"));
    let again = pasted(&format!("tercet --context {context} event submit {key} --payload 2 --at aws --wait none"));
    assert!(again.contains("it already existed") && again.contains(content), "{again}");
}
