//! What becomes of a payment: corrections, withdrawals and deadlines, and how consumers, support and auditors learn of it.

use crate::confirmers::declare;
use serde_json::{Value, json};
use std::process::Command;
use std::time::Duration;
use tercet_core::audit::period::Period;
use tercet_tests::cli::{Cli, Output};
use tercet_tests::wait::check;
use tercet_tests::{CLOUDS, Cluster, eventually};

const LIMIT: Duration = Duration::from_secs(60);

fn try_pay(shop: &Cli, id: &str, subject: &str, more: &[&str]) -> Output {
    let payload = format!("\"for {id}\"");
    let event = ["--id", id, "--source", "/shop", "--type", "pay", "--subject", subject, "--payload", &payload];
    shop.run(&[&["event", "submit"], &event[..], more].concat())
}

/// Submits a payment, and waits until every cloud has it.
fn pay(shop: &Cli, id: &str, subject: &str, more: &[&str]) {
    try_pay(shop, id, subject, more).ok();
    for cloud in CLOUDS {
        eventually("each cloud has it", LIMIT, || {
            check(on(shop, "get", id, &["--cloud", cloud]).code == 0, String::new)
        });
    }
}

fn on(by: &Cli, verb: &str, id: &str, more: &[&str]) -> Output {
    by.run(&[&["event", verb, id, "--source", "/shop"], more].concat())
}

fn decide(confirmers: &[Cli], verb: &str, id: &str) {
    confirmers.iter().for_each(|by| _ = on(by, verb, id, &[]).ok());
}

fn says(output: Output, code: i32, text: &str) {
    let stderr = output.expect(code).stderr;
    assert!(stderr.contains(text), "{text:?} is not in {stderr}");
}

fn feed(reader: &Cli, more: &[&str]) -> Vec<Value> {
    let text = reader.run(&[&["event", "feed", "--cut", "-o", "json"], more].concat()).ok().text();
    text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

fn outcomes(events: &[Value]) -> Vec<String> {
    let mut all = Vec::from_iter(events.iter().map(|it| format!("{} {}", it["id"], it["outcome"]).replace('"', "")));
    all.sort();
    all
}

#[test]
fn a_withdrawn_or_overdue_event_can_only_be_rejected() {
    let cluster = Cluster::small();
    let (shop, confirmers) = declare(&cluster);
    let [aws, azure, gcp] = &confirmers;
    pay(&shop, "withdrawn", "ann", &[]);
    pay(&shop, "overdue", "ann", &["--expires", "2026-01-01T00:00:00Z"]);
    pay(&shop, "in-time", "ann", &["--expires", "2099-01-01T00:00:00Z"]);
    says(try_pay(&shop, "vague", "ann", &["--expires", "tomorrow"]), 3, "expirytime");
    let misspelt =
        json!({ "specversion": "1.0", "source": "/shop", "type": "pay", "id": "m", "expires": "2026-01-01T00:00:00Z" });
    let file = cluster.scratch().join("misspelt.json");
    std::fs::write(&file, misspelt.to_string()).unwrap();
    says(shop.run(&["event", "import", file.to_str().unwrap()]), 3, "sets no deadline");

    // One confirmation was there first, and can be repeated.
    on(aws, "confirm", "withdrawn", &[]).ok();
    says(on(&shop, "withdraw", "withdrawn", &["--timeout", "1s"]), 7, "may still become FINAL");
    on(aws, "confirm", "withdrawn", &[]).ok();
    for (by, cloud) in [(azure, "azure"), (gcp, "gcp")] {
        let is_known = || on(&shop, "get", "withdrawn", &["--cloud", cloud, "-o", "json"]).json()["withdrawn"] == true;
        eventually("the withdrawal arrives", LIMIT, || check(is_known(), String::new));
        says(on(by, "confirm", "withdrawn", &[]), 3, "withdrawn by its submitter, so it can only be rejected");
        says(on(by, "confirm", "overdue", &[]), 3, "past its deadline of 2026-01-01");
        by.run(&["event", "review", "--once", "--", "true"]).ok();
    }
    on(&shop, "withdraw", "withdrawn", &[]).ok();
    says(on(&shop, "get", "overdue", &["--wait", "final"]), 3, "past its deadline");
    on(&shop, "get", "in-time", &["--wait", "final"]).ok();
    says(on(&shop, "withdraw", "in-time", &[]), 3, "is FINAL, so it counts");
    says(on(aws, "reject", "in-time", &[]), 0, "you were outvoted");

    // A confirmer cannot withdraw, and a payload does not pass as a withdrawal.
    pay(&shop, "kept", "ann", &[]);
    assert_ne!(on(aws, "withdraw", "kept", &["--timeout", "1s"]).code, 0);
    let tag = on(&shop, "get", "kept", &["-o", "json"]).json()["tag"].as_str().unwrap().to_owned();
    let disguised = ["event", "submit", "--source", "tercet:withdrawal", "--id", &tag, "--payload", "900"];
    shop.run(&[&disguised[..], &["--wait", "final", "--timeout", "1s"]].concat()).expect(6);
    on(aws, "confirm", "kept", &[]).ok();

    let list = shop.run(&["event", "list"]).ok().text();
    assert!(list.contains("rejected") && list.contains("ann") && !list.contains("tercet:confirmer"), "{list}");
    assert!(shop.run(&["event", "list", "--decisions"]).ok().text().contains("tercet:confirmer"));
    assert_eq!(outcomes(&feed(&shop, &[])), ["in-time null"]);
}

#[test]
fn a_waiting_reviewer_rejects_an_event_that_it_has_put_off_once_that_is_withdrawn() {
    let cluster = Cluster::small();
    let (shop, confirmers) = declare(&cluster);
    let reviewers = [0, 2].map(|at| confirmers[at].start(&["event", "review", "--", "false"]));
    pay(&shop, "p", "ann", &[]);
    let has_failed = || reviewers.iter().all(|it| it.output().contains("not decided"));
    eventually("both have put it off", LIMIT, || check(has_failed(), String::new));

    assert_eq!(on(&shop, "withdraw", "p", &["-o", "json"]).ok().json()["outcome"], "rejected");
}

#[test]
fn an_event_has_one_correction_and_that_needs_its_original() {
    let cluster = Cluster::small();
    let (shop, confirmers) = declare(&cluster);
    let correct = |id: &str, original: &str| try_pay(&shop, id, "ann", &["--supersedes", original, "-o", "json"]);
    pay(&shop, "p", "ann", &[]);
    decide(&confirmers[..2], "confirm", "p");
    says(correct("typo", "q"), 3, "there is no event");

    assert_eq!(correct("fix-1", "p").ok().json()["originalLevel"], "FINAL");
    pay(&shop, "fix-1", "ann", &["--supersedes", "p"]);
    says(correct("fix-2", "p"), 3, "fix-1");
    says(correct("fix-2", "fix-1"), 3, "is itself a correction");
    assert_eq!(
        on(&shop, "get", "p", &["-o", "json"]).json()["correctedBy"],
        json!([{ "source": "/shop", "id": "fix-1" }])
    );

    decide(&confirmers, "reject", "fix-1");
    says(correct("fix-2", "fix-1"), 3, "is itself a correction");
    pay(&shop, "fix-2", "ann", &["--supersedes", "p"]);
    decide(&confirmers, "confirm", "fix-2");
    correct("fix-3", "fix-2").ok();

    // In a file, an earlier line counts as known, and as a correction.
    let line = |id, of: Option<&str>| json!({ "specversion": "1.0", "id": id, "source": "/s", "type": "t", "supersedesid": of });
    let file = cluster.scratch().join("events.jsonl");
    std::fs::write(&file, format!("{}\n{}\n{}\n", line("a", None), line("b", Some("a")), line("c", Some("a"))))
        .unwrap();
    let imported = cluster.cli().run(&["event", "import", file.to_str().unwrap()]);
    assert!(imported.code != 0 && imported.stderr.contains("already corrected"), "{}", imported.stderr);
    assert_eq!(["b", "c"].map(|id| cluster.cli().run(&["event", "get", id, "--source", "/s"]).code), [0, 3]);
}

#[test]
fn support_lists_a_subject_and_an_erasure_of_it_reaches_the_consumer() {
    let mut cluster = Cluster::small();
    let (shop, confirmers) = declare(&cluster);
    for (id, subject, day) in [("yes", "ann", 3), ("no", "ann", 1), ("open", "ann", 2), ("other", "bob", 2)] {
        pay(&shop, id, subject, &["--time", &format!("2027-01-0{day}T10:00:00Z")]);
    }
    on(&confirmers[0], "reject", "yes", &["--reason", "looks odd"]).ok();
    decide(&confirmers[1..], "confirm", "yes");
    decide(&confirmers, "reject", "no");
    decide(&confirmers, "confirm", "other");

    let list = |subject: &str, more: &[&str]| {
        let page = confirmers[0].json(&[&["event", "list", "--subject", subject], more].concat());
        Vec::from_iter(page["events"].as_array().unwrap().iter().map(|it| json!([it["id"], it["outcome"]])))
    };
    assert_eq!(json!(list("ann", &[])), json!([["no", "rejected"], ["open", "waiting"], ["yes", "confirmed"]]));
    assert_eq!(json!(list("ann", &["--since", "2027-01-02", "--before", "2027-01-03"])), json!([["open", "waiting"]]));
    assert_eq!((list("ann", &["--limit", "2"]).len(), list("Ann", &[]).len()), (2, 0));
    says(shop.run(&["event", "list", "--subject", "ann", "--tenant", "default"]), 3, "lacks the viewer right");

    // Only a reader that asks gets a rejection, and gets it once although all three have rejected.
    assert_eq!(outcomes(&feed(&shop, &[])), ["other null", "yes null"]);
    let read = feed(&shop, &["--outcomes", "--decisions"]);
    assert_eq!(outcomes(&read), ["no rejected", "other confirmed", "yes confirmed"]);
    let of = |id: &str| read.iter().find(|it| it["id"] == id).unwrap();
    assert_eq!((&of("yes")["decisions"][0]["reason"], &of("no")["payload"]), (&json!("looks odd"), &json!("for no")));

    let admin = cluster.cli();
    let erase = |more: &[&str]| admin.run(&[&["event", "erase", "--tenant", "pay", "--subject", "ann"], more].concat());
    says(erase(&[]), 3, "open");
    decide(&confirmers, "reject", "open");
    eventually("all can be erased", LIMIT, || {
        let plan = erase(&["--plan"]);
        check(plan.code == 0 && plan.text().contains("has not read them yet"), || plan.stderr.clone())
    });
    assert_eq!(list("ann", &[]).len(), 3);
    erase(&[]).ok();

    let cursor = read.last().unwrap()["cursor"].as_str().unwrap();
    let later = feed(&shop, &["--outcomes", "--from", cursor]);
    let is_told = |id| later.iter().any(|it| it["outcome"] == "erased" && it["position"] == of(id)["position"]);
    assert_eq!(["yes", "no", "other"].map(is_told), [true, true, false], "{later:?}");

    cluster.kill_cloud("aws");
    assert_eq!((list("ann", &[]).len(), list("bob", &[]).len()), (0, 1));
}

#[test]
fn a_tenant_that_turns_its_index_on_finds_its_earlier_events() {
    let cluster = Cluster::small();
    let (cli, file) = (cluster.cli(), cluster.scratch().join("events.jsonl"));
    let line = |n| json!({ "specversion": "1.0", "id": format!("e-{n}"), "source": "/s", "type": "t", "subject": format!("c-{}", n % 2) });
    std::fs::write(&file, String::from_iter((0..2_400).map(|n| format!("{}\n", line(n))))).unwrap();
    cli.run(&["event", "import", file.to_str().unwrap()]).ok();
    says(cli.run(&["event", "list", "--subject", "c-1"]), 3, r#"index = [{ name = "default/subject" }]"#);

    let index = cluster.scratch().join("index.toml");
    std::fs::write(&index, r#"index = [{ name = "default/subject" }]"#).unwrap();
    cli.run(&["apply", "-f", index.to_str().unwrap()]).ok();
    try_pay(&cli, "later", "c-1", &["--wait", "final"]).ok();
    let all = cli.json(&["event", "list", "--subject", "c-1", "--all"]);
    let ids =
        std::collections::BTreeSet::from_iter(all["events"].as_array().unwrap().iter().map(|it| it["id"].to_string()));
    assert_eq!(ids.len(), 1_201);

    // Events without a time are told apart within their minute.
    ["first", "second", "third"].iter().for_each(|id| _ = try_pay(&cli, id, "eve", &["--wait", "sealed"]).ok());
    let list = |more: &[&str]| cli.json(&[&["event", "list", "--subject", "eve"], more].concat())["events"].take();
    let ids = |more: &[&str]| json!(Vec::from_iter(list(more).as_array().unwrap().iter().map(|it| it["id"].clone())));
    let second = list(&[])[1]["createdAt"].as_str().unwrap().to_owned();
    assert_eq!([ids(&["--limit", "1"]), ids(&["--before", &second])], [json!(["first"]), json!(["first"])]);
    assert_eq!(ids(&["--since", &second]), json!(["second", "third"]));

    // An original never looks current again.
    try_pay(&cli, "fix", "eve", &["--supersedes", "first", "--wait", "sealed"]).ok();
    on(&cli, "erase", "fix", &[]).ok();
    assert_eq!(list(&[])[0]["hasErasedCorrection"], true);
}

#[test]
fn a_viewer_exports_a_period_and_no_changed_file_verifies() {
    let mut cluster = Cluster::small();
    let (shop, confirmers) = declare(&cluster);
    let admin = cluster.cli();
    let snapshot = || {
        admin.run(&["audit", "snapshot"]).ok();
        let list = admin.json(&["audit", "list"]);
        let time = list["snapshots"].as_array().unwrap().last().unwrap()["snapshot"]["time"].as_u64().unwrap();
        tercet_core::time::WallMillis(time).to_rfc3339()
    };
    snapshot();
    pay(&shop, "earlier", "ann", &[]);
    decide(&confirmers, "confirm", "earlier");
    let since = snapshot();
    for (id, verb) in [("yes", "confirm"), ("no", "reject")] {
        pay(&shop, id, "ann", &[]);
        decide(&confirmers, verb, id);
    }
    pay(&shop, "open", "ann", &[]);
    admin.run(&["event", "submit", "--id", "foreign", "--wait", "final", "--payload", "1"]).ok();
    snapshot();

    cluster.kill_cloud("aws");
    let (file, trust) = (cluster.scratch().join("pay.period"), cluster.data_dir().join("trust.json"));
    let (file, trust) = (file.to_str().unwrap(), trust.to_str().unwrap());
    let export = |more: &[&str]| confirmers[1].run(&[&["audit", "export", "--out", file], more].concat());
    let verify =
        |more: &[&str]| Cli::offline().run(&[&["verify", file, "--trust", trust, "-o", "json"], more].concat());
    let listed = || outcomes(verify(&["--expect", "period"]).ok().json()["events"].as_array().unwrap());
    export(&["--since", "2026-01", "--tenant", "default"]).expect(3);
    admin.run(&["audit", "export", "--out", file, "--since", "2026-01", "--tenant", "system"]).expect(3);
    export(&["--month", "2020-01"]).expect(3);
    export(&["--since", "2026-01", "--before", &since]).ok();
    assert_eq!(listed(), ["earlier confirmed"]);
    export(&["--since", &since]).ok();
    assert_eq!(listed(), ["no rejected", "yes confirmed"]);

    let keys = [1, 2]
        .map(|at| format!("--confirmer={}={}", CLOUDS[at], confirmers[at].json(&["whoami"])["key"].as_str().unwrap()));
    verify(&[&keys[0], &keys[1]]).ok();
    verify(&[&keys[0]]).expect(3);

    let python_accepts = || {
        let script = "import sys; from tercet import verify\n\
                      try: assert len(verify.period(open(sys.argv[1], 'rb').read(), verify.load_trust(sys.argv[2])).events) == 2\n\
                      except verify.Refused: sys.exit(3)";
        let mut python = Command::new("python3");
        python
            .args(["-c", script, file, trust])
            .env("PYTHONPATH", concat!(env!("CARGO_MANIFEST_DIR"), "/../client/python/src"));
        python.status().unwrap().code()
    };
    let has_python = !tercet_needs::Need::Python.lacks("python3");
    assert!(!has_python || python_accepts() == Some(0));

    let whole = std::fs::read(file).unwrap();
    let edited = |edit: fn(&mut Period)| {
        let mut period = Period::decode(&whole).unwrap();
        edit(&mut period);
        period.bytes()
    };
    let mut altered = whole.clone();
    altered[whole.windows(7).position(|it| it == b"for yes").unwrap()] = b'F';
    for forged in [
        altered,
        edited(|it| it.parts.clear()),
        edited(|it| it.first = None),
        edited(|it| it.tenant = "default".parse().unwrap()),
        edited(|it| it.parts[0].signatures[1] = it.parts[0].signatures[0].clone()),
        edited(|it| {
            let (from, to) = (it.parts[0].part.from, it.parts[0].part.to);
            it.parts[0].part = tercet_core::audit::period::Part::starting(from);
            it.parts[0].part.to = to;
        }),
    ] {
        std::fs::write(file, forged).unwrap();
        verify(&[]).expect(3);
        assert!(!has_python || python_accepts() == Some(3));
    }
}
