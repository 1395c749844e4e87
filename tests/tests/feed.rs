//! The feed on a real cluster: its order, resuming, and what one cloud cannot do to it.

use serde_json::{Value, json};
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;
use tercet::client::Patience;
use tercet::confirmers::{MAX_WAITING_PAGE, Reviewer, Verdict};
use tercet::objects::Author;
use tercet::{Client, Context};
use tercet_tests::process::Process;
use tercet_tests::stand_in::StandIn;
use tercet_tests::wait::check;
use tercet_tests::{CLOUDS, Cli, Cluster, eventually, programs};

const LIMIT: Duration = Duration::from_secs(180);

fn feed(cli: &Cli, options: &[&str]) -> Vec<Value> {
    let lines = cli.run(&[&["event", "feed", "-o", "json"], options].concat()).ok().text();
    lines.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

fn ids(events: &[Value]) -> Vec<&str> {
    events.iter().map(|event| event["id"].as_str().unwrap_or("erased")).collect()
}

fn cursor(event: &Value) -> &str {
    event["cursor"].as_str().unwrap()
}

/// Imports CloudEvents that have these members, besides the required ones.
fn import(cluster: &Cluster, tenant: &str, events: impl IntoIterator<Item = Value>) {
    import_with(cluster, &["--tenant", tenant, "--wait", "final"], events);
}

fn import_with(cluster: &Cluster, options: &[&str], events: impl IntoIterator<Item = Value>) {
    let line = |members: Value| {
        let mut event = json!({ "specversion": "1.0", "source": "/shop", "type": "payment" });
        event.as_object_mut().unwrap().extend(members.as_object().unwrap().clone());
        format!("{event}\n")
    };
    let file = cluster.scratch().join("events.ndjson");
    std::fs::write(&file, String::from_iter(events.into_iter().map(line))).unwrap();
    cluster.cli().run(&[&["event", "import", file.to_str().unwrap()], options].concat()).ok();
}

#[test]
fn a_cut_comes_by_time_with_corrections_after_their_events_and_resumes_anywhere() {
    let cluster = Cluster::small();
    let cli = cluster.cli();
    cli.run(&["tenant", "create", "pay"]).ok();
    let at = |minute: u32| format!("2027-01-04T09:{minute:02}:00Z");

    // No reader waits, so the first cut has the whole import.
    let events = [
        json!({ "id": "untimed", "data": "\u{202e}\u{7f}" }),
        json!({ "id": "refund", "type": "refund", "subject": "ann", "time": at(3), "data": null }),
        json!({ "id": "fix", "supersedesid": "pay", "time": at(0), "data": 90 }),
        json!({ "id": "pay", "subject": "ann", "time": at(2), "data": 900 }),
        json!({ "id": "scan", "time": at(1), "datacontenttype": "image/png", "data_base64": "/wA=" }),
    ];
    import(&cluster, "pay", events);
    cli.run(&["event", "get", "scan", "--source", "/shop", "--tenant", "pay", "--wait", "sealed"]).ok();
    cli.run(&["audit", "snapshot"]).ok();
    let read = |options: &[&str]| feed(&cli, &[&["--tenant", "pay"], options].concat());
    let all = read(&[]);
    assert_eq!(ids(&all), ["scan", "pay", "fix", "refund", "untimed"]);
    assert_eq!([&all[0]["payloadBase64"], &all[4]["payload"]], ["/wA=", "\u{202e}\u{7f}"]);
    assert_eq!(ids(&read(&["--subject", "ann"])), ["pay", "refund"]);
    assert_eq!(ids(&read(&["--subject", "ann", "--type", "refund"])), ["refund"]);
    for (at, cloud) in (0..all.len()).zip(CLOUDS.iter().cycle()) {
        assert_eq!(ids(&read(&["--from", cursor(&all[at]), "--cloud", cloud])), ids(&all[at + 1..]));
    }

    // The correction was waiting for the payment, and would now belong before the cursor.
    cli.run(&["event", "erase", "pay", "--source", "/shop", "--tenant", "pay", "--keep-corrections"]).ok();
    assert_eq!(ids(&read(&["--from", cursor(&all[2])])), ["refund", "untimed", "erased"]);
    let back = cli.run(&["event", "feed", "--tenant", "pay", "--from", cursor(&all[1]), "-o", "json"]).expect(3);
    let back: Value = serde_json::from_str(&back.stderr).unwrap();
    let resume = back["error"]["resumeFrom"].as_str().unwrap();
    assert_eq!(ids(&read(&["--from", resume])), ["fix", "scan", "refund", "untimed", "erased"]);
}

#[test]
fn the_table_marks_a_correction_and_no_source_hides_a_users_event() {
    let cluster = Cluster::small();
    let cli = cluster.cli();
    cli.run(&["audit", "snapshot"]).ok();
    let submit = |options: &[&str]| {
        cli.run(&[&["event", "submit", "--payload", "1", "--wait", "sealed"], options].concat()).ok()
    };
    submit(&["--id", "pay-1"]);
    submit(&["--id", "pay-2", "--supersedes", "pay-1"]);
    submit(&["--id", "pay-3", "--source", "tercet:decision"]);

    let table = cli.run(&["event", "feed", "--cut"]).ok().text();
    assert!(table.contains("1 (supersedes pay-1)") && table.contains("pay-3"), "{table}");
}

#[test]
fn a_reader_from_now_gets_later_events_without_set_up_while_a_cloud_lies_and_then_hangs() {
    let cluster = Cluster::small();
    let Some(liar) = StandIn::start(&cluster, "aws-1") else { return };
    let cli = cluster.cli();
    let pay = |id: &str| {
        cli.run(&["event", "submit", "--id", id, "--payload", "1", "--wait", "final", "--cloud", "gcp"]).ok()
    };
    pay("early");
    assert!(ids(&feed(&cli, &["--cut"])).contains(&"early"));

    let now = cli.run(&["event", "feed", "--from", "Now"]).ok().stderr;
    let now = now.rsplit_once("--from ").unwrap().1.trim();
    liar.replace(r#"\{"position":[^}]*\}"#, " ");
    let reader = liar.cli.start(&["event", "feed", "--from", now, "--follow", "-o", "json"]);

    // Without a reader, the next cut would take a minute.
    let arrives = |id: &str| {
        pay(id);
        eventually(id, Duration::from_secs(30), || check(reader.output().contains(id), || reader.output()));
    };
    arrives("while-lying");
    cluster.pause("aws-1");
    arrives("while-hanging");
    assert!(!reader.output().contains("early"), "{}", reader.output());
}

#[test]
fn one_cloud_that_omits_changes_hangs_or_dies_does_not_change_the_feed() {
    let mut cluster = Cluster::small();
    let Some(liar) = StandIn::start(&cluster, "aws-1") else { return };
    // Together the payloads exceed one answer of a node.
    import(&cluster, "default", (0..12).map(|n| json!({ "id": format!("pay-{n}"), "data": "x".repeat(250_000) })));
    cluster.cli().run(&["audit", "snapshot"]).ok();
    let read = |cli: &Cli| {
        let events = feed(cli, &["--type", "payment", "--cloud", "aws"]).into_iter();
        Vec::from_iter(events.map(|event| (event["id"].clone(), event["payload"].clone())))
    };
    let honest = read(&cluster.cli());
    assert_eq!(honest.len(), 12);

    let lies = [
        (r#"\{"position":[^}]*\},"#, " "),
        ("xxx\"", "xxy\""),
        (r#""hasMore":false"#, r#""hasMore":true"#),
        (r#""contents":\[.*\]"#, r#""contents":[]"#),
    ];
    for (pattern, replacement) in lies {
        liar.replace(pattern, replacement);
        assert!(read(&liar.cli) == honest, "{pattern}");
    }
    cluster.pause("aws-1");
    assert!(read(&cluster.cli()) == honest);
    cluster.kill_cloud("aws");

    import(&cluster, "default", [json!({ "id": "late", "type": "late" })]);
    assert_eq!(feed(&cluster.cli(), &["--type", "late", "--cut"])[0]["provisional"], true);
    assert!(feed(&cluster.cli(), &["--type", "late", "--settled"]).is_empty());
    cluster.kill_cloud("gcp");
    cluster.cli().run(&["event", "feed", "--timeout", "2s"]).expect(4);
}

#[test]
fn every_proof_shows_its_event_and_refuses_another_payload() {
    let cluster = Cluster::small();
    let cli = cluster.cli();
    let path = |name: &str| cluster.scratch().join(name).to_str().unwrap().to_owned();
    let event =
        ["--id", "p1", "--source", "/shop", "--type", "refund", "--subject", "ann", "--payload", r#"{"b":1,"a":2}"#];
    for time in ["2027-01-04T10:00:00+01:00", "2027-01-04T09:00:00.000Z"] {
        cli.run(&[&["event", "submit", "--wait", "sealed", "--time", time][..], &event].concat()).ok();
    }
    cli.run(&[&["event", "submit", "--time", "yesterday"][..], &event].concat()).expect(2);
    cli.run(&["audit", "snapshot"]).ok();
    cli.run(&["event", "certificate", "p1", "--source", "/shop", "--out", &path("cert")]).ok();
    cli.run(&["audit", "export", "--event", "p1", "--source", "/shop", "--out", &path("bundle")]).ok();
    std::fs::write(path("same"), "\u{feff}{\r\n  \"a\": 2.0, \"b\": 1\r\n}\r\n").unwrap();
    std::fs::write(path("other"), r#"{"a":2,"b":10}"#).unwrap();

    let shows = |text: String| {
        assert!(["refund", "ann", "09:00:00Z", r#"{"a":2,"b":1}"#].iter().all(|it| text.contains(it)), "{text}")
    };
    shows(cli.run(&["event", "get", "p1", "--source", "/shop"]).ok().text());
    for verify in [&["verify", &path("cert")][..], &["verify", &path("bundle")], &["audit", "verify", &path("bundle")]]
    {
        shows(cli.run(&[verify, &["--payload-file", &path("same")]].concat()).ok().text());
        let shown = cli.json(verify);
        assert_eq!((&shown["payload"], &shown["attributes"]["type"]), (&json!({ "a": 2, "b": 1 }), &json!("refund")));
        assert!(cli.run(&[verify, &["--payload-file", &path("other")]].concat()).expect(3).text().is_empty());
    }
}

/// Runs Python in the cluster's scratch folder, with the package.
fn python(cluster: &Cluster, program: &str) -> Process {
    let mut python = Command::new("python3");
    python.args(["-B", "-c", program]).current_dir(cluster.scratch());
    python.env("PYTHONPATH", concat!(env!("CARGO_MANIFEST_DIR"), "/../client/python/src"));
    Process::start(python)
}

/// The ids that the consumer has booked, in order.
fn booked(cluster: &Cluster) -> Vec<String> {
    let query = "import sqlite3\nfor (id,) in sqlite3.connect('ledger.db').execute('SELECT id FROM entries ORDER BY rowid'): print(id)";
    let mut query = python(cluster, query);
    query.wait(LIMIT);
    query.output().lines().filter(|line| line.starts_with("pay-")).map(str::to_owned).collect()
}

#[test]
fn the_guides_consumer_books_each_event_once_through_kills_a_restart_a_renewal_and_lies() {
    const PARTS: usize = 5;
    let part_size = std::env::var("FEED_EVENTS").map_or(5_000, |text| text.parse().unwrap()) / PARTS;
    let mut cluster = Cluster::small();
    let Some(liar) = StandIn::start(&cluster, "aws-1") else { return };
    let guide = std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/use/ledger.md")).unwrap();
    let consumer = guide.split_once("consumer.py <<'END'\n").unwrap().1.split_once("\nEND\n").unwrap().0;
    assert!(consumer.lines().count() <= 30);
    // A repeated event must fail here, and not be skipped.
    let consumer = consumer.replace("OR IGNORE INTO entries", "INTO entries");

    cluster.cli().run(&["tenant", "create", "pay"]).ok();
    let socket = cluster.scratch().join("books.sock");
    for part in 0..PARTS {
        let _proxy = liar.cli.start(&["proxy", "--socket", socket.to_str().unwrap(), "--cloud", CLOUDS[part % 3]]);
        let running = python(&cluster, &consumer);
        let before = booked(&cluster).len();
        let event = |n: usize| json!({ "id": format!("pay-{n}"), "time": format!("2027-01-04T09:{:02}:00Z", n % 60), "data": { "cents": n } });
        import(&cluster, "pay", (part * part_size..(part + 1) * part_size).map(event));
        match part {
            0 => liar.replace(r#"\{"position":[^}]*\},"#, " "),
            1 => {
                liar.tell("");
                cluster.kill("azure-1");
                cluster.run("azure-1");
            }
            2 => renew(&mut cluster, "gcp"),
            3 => liar.replace(r#""cents":"#, r#""cents":1"#),
            _ => {}
        }

        // Dropping the consumer and its proxy kills them, usually inside a cut.
        let wanted = if part + 1 == PARTS { PARTS * part_size } else { before + 1 };
        eventually("the consumer books", LIMIT, || check(booked(&cluster).len() >= wanted, || running.output()));
        assert!(
            !running.output().contains("Traceback") && !running.output().contains("gone back"),
            "{}",
            running.output()
        );
    }

    let booked = booked(&cluster);
    assert_eq!(booked.len(), PARTS * part_size);
    for cloud in CLOUDS {
        cluster.kill_cloud(cloud);
        assert!(ids(&feed(&cluster.cli(), &["--tenant", "pay", "--timeout", "2m"])) == booked, "without {cloud}");
        cluster.run_cloud(cloud);
    }
}

/// Every fifth payment is rejected.
fn is_rejected(id: &str) -> bool {
    id.ends_with(['0', '5'])
}

/// The confirmer of `cloud` decides on the payments with these ids.
async fn decide(cluster: &Cluster, cloud: &str, ids: &[String]) {
    let context = Context::read(&cluster.scratch().join(format!("at-{cloud}.toml"))).unwrap();
    let client = Client::new(&context, None, Patience::interactive(LIMIT)).unwrap();
    let (fed, author) = (context.trust_bundle().unwrap().genesis.fed_id(), Author::of(&context, None).map(Arc::new));
    let reviewer = Reviewer::new(&client, fed, "pay".parse().unwrap(), &cloud.parse().unwrap(), author);

    let (mut choices, mut after) = (Vec::new(), 0);
    while choices.len() < ids.len() {
        let page = reviewer.waiting_within(after, MAX_WAITING_PAGE, LIMIT).await.unwrap();
        assert!(page.next > after, "{cloud} has only {} of the payments", choices.len());
        for event in &page.events {
            let id = event.choice(Verdict::Confirm, "").event.id().to_owned();
            let verdict = if is_rejected(&id) { Verdict::Reject } else { Verdict::Confirm };
            choices.extend(ids.contains(&id).then(|| event.choice(verdict, "checked")));
        }
        after = page.next;
    }
    for decided in reviewer.decide(&choices).await.unwrap() {
        decided.unwrap();
    }
}

#[test]
fn a_reader_of_outcomes_gets_each_confirmation_and_rejection_once_through_kills_a_renewal_and_lies() {
    const PARTS: usize = 5;
    const PART_SIZE: usize = 1_000;
    let mut cluster = Cluster::small();
    let Some(liar) = StandIn::start(&cluster, "aws-1") else { return };
    let runtime = tokio::runtime::Runtime::new().unwrap();
    crate::confirmers::declare(&cluster);

    let mut read: Vec<Value> = Vec::new();
    for part in 0..PARTS {
        let mut arguments = vec!["event", "feed", "--tenant", "pay", "--outcomes", "--follow", "-o", "json"];
        arguments.extend(["--cloud", CLOUDS[part % 3]]);
        arguments.extend(read.last().into_iter().flat_map(|last| ["--from", cursor(last)]));
        let reader = liar.cli.start(&arguments);
        let items = || Vec::<Value>::from_iter(reader.output().lines().filter_map(|it| serde_json::from_str(it).ok()));
        let wait_for = |count: usize| {
            eventually("the outcomes", LIMIT, || check(items().len() >= count, || format!("{} items", items().len())))
        };

        let ids = Vec::from_iter((part * PART_SIZE..(part + 1) * PART_SIZE).map(|n| format!("pay-{n}")));
        import_with(&cluster, &["--tenant", "pay"], ids.iter().map(|id| json!({ "id": id, "data": { "cents": 1 } })));
        for cloud in ["azure", "gcp"] {
            runtime.block_on(decide(&cluster, cloud, &ids));
        }
        match part {
            0 => liar.replace(r#"\{"position":[^}]*\},"#, " "),
            1 => liar.replace(r#""reject""#, r#""confirm""#),
            2 => {
                // A decision that only gcp holds would be lost with its disks.
                wait_for((part + 1) * PART_SIZE - read.len());
                liar.tell("");
                renew(&mut cluster, "gcp");
            }
            3 => liar.replace(r#""cents":"#, r#""cents":1"#),
            _ => {}
        }

        // The reader is killed inside a cut: its consumer has processed only some of what it has printed.
        let wanted = if part + 1 == PARTS { PARTS * PART_SIZE } else { (part + 1) * PART_SIZE - 333 };
        let missing = wanted - read.len();
        wait_for(missing);
        read.extend(items().into_iter().take(missing));
    }

    let mut ids = ids(&read);
    for (id, item) in ids.iter().zip(&read) {
        assert_eq!(item["outcome"], if is_rejected(id) { "rejected" } else { "confirmed" }, "{id}");
        assert_eq!(item["payload"], json!({ "cents": 1 }), "{id}");
    }
    ids.sort_unstable();
    ids.dedup();
    assert_eq!(ids.len(), PARTS * PART_SIZE);
    let rest = ["--tenant", "pay", "--outcomes", "--cut", "--from", cursor(read.last().unwrap())];
    assert_eq!(feed(&cluster.cli(), &rest), [] as [Value; 0]);
}

fn renew(cluster: &mut Cluster, cloud: &str) {
    cluster.kill_cloud(cloud);
    for folder in ["raft", "state"] {
        std::fs::remove_dir_all(cluster.data_dir().join(format!("nodes/{cloud}-1/{folder}"))).unwrap();
    }
    let mut renew = Command::new(programs::tercetd());
    renew.args(["renew", "--cloud", cloud, "--config"]).arg(cluster.data_dir().join("cluster.toml"));
    let mut renew = Process::start(renew);
    assert!(renew.wait(LIMIT).success(), "{}", renew.output());
    cluster.run_cloud(cloud);
}
