//! Queues, with real processes and the command line.

use nix::sys::signal::Signal;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::time::Duration;
use tercet_tests::process::{is_alive, signal};
use tercet_tests::wait::check;
use tercet_tests::{Cluster, eventually};

const CLOUDS: [&str; 3] = ["aws", "azure", "gcp"];

fn declared(fields: &str) -> Cluster {
    let cluster = Cluster::small();
    let text = format!("[[tenant]]\nname = \"shop\"\n[[queue]]\nname = \"shop/jobs\"\nhome = \"GCP\"\n{fields}\n");
    cluster.cli().run(&["apply", "-f", &written(&cluster, "shop.toml", &text)]).ok();
    cluster
}

fn written(cluster: &Cluster, name: &str, text: &str) -> String {
    let file = cluster.scratch().join(name);
    fs::write(&file, text).unwrap();
    file.to_str().unwrap().to_owned()
}

#[test]
fn what_gcp_took_is_consumed_at_aws_after_gcp_died_and_has_its_certificate() {
    let mut cluster = declared("guarantee = 'global-quorum'\ntimeout = '20s'");
    let cli = cluster.cli();
    cli.run(&["queue", "publish", "shop/jobs", r#"{"n": 1}"#, "--id", "a", "--cloud", "gcp"]).ok();
    cluster.kill_cloud("gcp");
    assert_eq!(
        cli.run(&["queue", "consume", "shop/jobs", "--count", "1", "--cloud", "aws"]).ok().text().trim(),
        "a\t{\"n\":1}"
    );

    // The queue moves before the outage is recorded.
    eventually("the statistics name the outage", Duration::from_secs(30), || {
        let stats = cli.run(&["queue", "stats"]).ok().text();
        check(stats.contains("gcp is down; messages that no other cloud holds wait"), || stats.clone())
    });

    cli.run(&["queue", "publish", "shop/jobs", "two clouds are enough"]).ok();
    let certificate = written(&cluster, "a.cert", "");
    cli.run(&["event", "certificate", "a", "--tenant", "shop", "--source", "/queues/jobs", "--out", &certificate]).ok();
    cli.run(&["verify", &certificate]).ok();
    let foreign = cluster.data_dir().join("tenants/default.key");
    cli.run(&["queue", "publish", "shop/jobs", "forged", "--tenant-key", foreign.to_str().unwrap()]).expect(3);

    cluster.kill_cloud("azure");
    cli.run(&["queue", "publish", "shop/jobs", "alone", "--id", "b", "--quorum-timeout", "200ms"]).expect(4);
    assert_eq!(cli.json(&["queue", "peek", "shop/jobs", "b"])["missing"], json!(["azure", "gcp"]));

    // Every line that needs a new id is named.
    let lines = String::from_iter((1..=30).map(|n| format!("{}\n", json!({ "id": n.to_string(), "payload": n }))));
    let file = written(&cluster, "late.ndjson", &lines);
    let late = cli.run(&["queue", "publish", "shop/jobs", "--messages", &file, "--quorum-timeout", "200ms"]).expect(3);
    assert_eq!(late.stderr.matches("with a new id").count(), 30, "{}", late.stderr);
}

#[test]
fn a_plan_counts_the_backlog_of_a_removed_target() {
    let cluster = declared("guarantee = 'broadcast'");
    let cli = cluster.cli();
    cli.run(&["queue", "publish", "shop/jobs", "1"]).ok();
    let causes = |verb: &str, targets: &str| {
        let file = written(&cluster, "next.toml", &format!("[[queue]]\nname = 'shop/jobs'\ntargets = {targets}"));
        let consent: &[&str] = if verb == "apply" { &["--yes"] } else { &[] };
        cli.run(&[&[verb, "-f", &file, "-o", "json", "--cloud", "gcp"], consent].concat()).json()["objects"][0]["causes"].take()
    };
    let loses = |cloud: &str| format!("{cloud} loses its unacknowledged messages: 1, according to gcp");
    assert_eq!(causes("apply", "['aws', 'gcp']"), json!(["the backlog of any other cloud is dropped", loses("azure")]));
    assert_eq!(causes("diff", "['gcp']"), json!(["the backlog of aws is dropped", loses("aws")]));
    for more in ["[]", "['aws', 'azure', 'gcp']"] {
        assert_eq!(causes("diff", more), json!([]));
    }
}

#[test]
fn a_command_that_fails_sends_its_message_to_the_dead_letters_and_a_slow_one_keeps_it() {
    let cluster = declared("max_deliveries = 2");
    let cli = cluster.cli();
    cli.run(&["queue", "publish", "shop/jobs", "it's $(text)", "--id", "a b"]).ok();
    cli.run(&["queue", "consume", "shop/jobs", "--count", "2", "--retry-after", "0s", "--", "false"]).ok();
    assert_eq!(cli.json(&["queue", "dead", "shop/jobs"])["messages"][0]["id"], "a b");
    cli.run(&["queue", "purge", "shop/jobs", "--dead"]).expect(2);
    assert_eq!(cli.json(&["queue", "redrive", "shop/jobs"])["count"], 1);
    let slow = "echo $TERCET_MESSAGE_ID $TERCET_DELIVERY; cat; sleep 5";
    let ran = cli.run(&["queue", "consume", "shop/jobs", "--count", "1", "--lease", "4s", "--", "sh", "-c", slow]).ok();
    assert_eq!(ran.text(), "a b 3\nit's $(text)");
    assert_eq!(cli.json(&["queue", "peek", "shop/jobs", "a b"])["stage"], "acknowledged");
}

#[test]
fn the_commands_for_dead_letters_name_the_queue_to_which_they_move() {
    let cluster = declared(
        "[[queue]]\nname = 'shop/failed'\nhome = 'gcp'\n[[queue-policy]]\nname = 'shop/jobs'\ndead_letter_queue = 'failed'",
    );
    for words in [&["dead"][..], &["redrive"], &["purge", "--dead", "--yes"]] {
        let said = |queue| cluster.cli().run(&[&["queue"], words, &[queue]].concat()).ok().stderr;
        assert!(said("shop/jobs").contains("move to queue shop/failed"), "{words:?}");
        assert!(!said("shop/failed").contains("move to queue"), "{words:?}");
    }
}

#[test]
fn the_child_processes_of_a_job_end_with_its_consumer_or_its_lease() {
    const LIMIT: Duration = Duration::from_secs(30);
    let cluster = declared("");
    let cli = cluster.cli();
    for (how, lease) in [("killed", "10m"), ("stopped", "6s"), ("purged", "6s")] {
        cli.run(&["queue", "publish", "shop/jobs", "x", "--id", how]).ok();
        let file = written(&cluster, how, "");
        let job = format!("setsid sleep 600 & echo $! > {file}; wait");
        let consumer =
            cli.start(&["queue", "consume", "shop/jobs", "-n", "1", "--lease", lease, "--", "sh", "-c", &job]);
        let child: i32 = eventually("the job has started its child", LIMIT, || {
            fs::read_to_string(&file).unwrap().trim().parse().map_err(|_| consumer.output())
        });
        let purge = || drop(cli.run(&["queue", "purge", "shop/jobs", "--yes"]).ok());
        match how {
            "killed" => signal(consumer.pid(), Signal::SIGKILL),
            "stopped" => signal(consumer.pid(), Signal::SIGSTOP),
            _ => purge(),
        }
        eventually(how, LIMIT, || check(!is_alive(child), || format!("process {child} still runs")));
        signal(consumer.pid(), Signal::SIGKILL);
        purge();
    }
}

#[test]
fn a_file_goes_on_past_a_message_that_cannot_fit_and_bytes_arrive_exactly() {
    let cluster = declared("max_bytes = 200000");
    let cli = cluster.cli();
    let lines = format!("{}\n{}\n", json!({ "payload": "x".repeat(200_001) }), json!({ "id": "b", "payload": 1 }));
    let told = cli.run(&["queue", "publish", "shop/jobs", "--messages", &written(&cluster, "lines", &lines)]).expect(3);
    assert!(told.stderr.contains("line 1: ") && told.stderr.contains("cannot fit"), "{}", told.stderr);
    assert_eq!(cli.run(&["queue", "consume", "shop/jobs", "-n", "1"]).ok().text().trim(), "b\t1");

    let log = cli.run(&["queue", "publish", "shop/jobs", "--file", &written(&cluster, "log", "[info] up")]).expect(2);
    assert!(log.stderr.contains("--content-type text/plain"), "{}", log.stderr);

    // Larger than a pipe's buffer.
    let signed = format!("{{\"z\": 1.50, \"a\": \"{}\"}}\r\n", "x".repeat(100_000));
    let file = written(&cluster, "signed.json", &signed);
    cli.run(&["queue", "publish", "shop/jobs", "--file", &file, "--content-type", "application/octet-stream"]).ok();
    let copy = written(&cluster, "copy", "");
    cli.run(&["queue", "consume", "shop/jobs", "-n", "1", "--", "sh", "-c", &format!("cat > {copy}")]).ok();
    assert!(fs::read_to_string(copy).unwrap() == signed);
}

#[test]
fn a_consumer_whose_reader_is_gone_takes_nothing() {
    let cluster = declared("");
    let cli = cluster.cli();
    cli.run(&["queue", "publish", "shop/jobs", "x", "--id", "a"]).ok();
    let mut consumer = std::process::Command::new(tercet_tests::programs::tercet());
    consumer.arg("--context").arg(cluster.data_dir().join("context.toml"));
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    consumer.args(["queue", "consume", "shop/jobs", "--count", "1", "--", "cat"]).stdout(writer).status().unwrap();
    assert_eq!(cli.json(&["queue", "peek", "shop/jobs", "a"])["deliveries"], 0);
}

#[test]
fn tasks_that_share_a_queue_of_the_library_each_get_a_message_of_their_own() {
    let cluster = declared("guarantee = 'global-quorum'\ntimeout = '20s'");
    let context = tercet::Context::read(&cluster.data_dir().join("context.toml")).unwrap();
    let wait = Duration::from_secs(60);
    let got = tokio::runtime::Runtime::new().unwrap().block_on(async {
        let client = tercet::Client::new(&context, None, tercet::client::Patience::interactive(wait)).unwrap();
        let jobs = client.queue(&context, "shop/jobs").await.unwrap();
        let tasks = (0..50).map(|number| (number, jobs.clone())).map(|(number, jobs)| async move {
            jobs.send(&number).await.unwrap();
            let job = jobs.receive(1, wait).await.unwrap().remove(0);
            jobs.acknowledge(&job).await.unwrap();
            assert_eq!(jobs.extend(&job, wait).await.unwrap_err().code(), Some("stale_receipt"));
            tercet::queues::payload(&job).unwrap()
        });
        tokio::task::JoinSet::from_iter(tasks).join_all().await
    });
    assert_eq!(BTreeSet::from_iter(got).len(), 50);
}

#[test]
fn a_plan_refuses_another_guarantee_as_the_clouds_would() {
    let cluster = declared("");
    let file = written(&cluster, "other.toml", "[[queue]]\nname = 'shop/jobs'\nguarantee = 'broadcast'");
    cluster.cli().run(&["apply", "--plan", "-f", &file]).expect(3);
    cluster.cli().run(&["apply", "-f", &file]).expect(3);
}

#[test]
fn commits_that_three_clouds_publish_reach_every_consumer_parents_first() {
    let Some(data) = tercet_needs::shared("events/etcd-commits.ndjson") else { return };
    let text = fs::read_to_string(data).unwrap();
    let mut commits: Vec<Value> = text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    // The file is a part of a history, and nobody publishes the rest.
    let all: BTreeSet<String> = commits.iter().map(|commit| commit["id"].as_str().unwrap().to_owned()).collect();
    let parents_of = |commit: &Value| -> Vec<String> {
        commit["data"]["parents"].as_array().unwrap().iter().filter_map(|id| all.get(id.as_str()?).cloned()).collect()
    };
    commits.iter_mut().for_each(|commit| commit["after"] = json!(parents_of(commit).join(" ")));
    let parents: BTreeMap<&str, Vec<String>> =
        commits.iter().map(|it| (it["id"].as_str().unwrap(), parents_of(it))).collect();
    assert_eq!(parents.len(), 12_000);

    let cluster = declared("guarantee = \"broadcast\"");
    std::thread::scope(|scope| {
        for (at, cloud) in CLOUDS.into_iter().enumerate() {
            // Each has a third, the newest first.
            let third: String =
                commits.iter().rev().skip(at).step_by(3).map(|commit| commit.to_string() + "\n").collect();
            let (file, cli, parents) = (written(&cluster, cloud, &third), cluster.cli(), &parents);
            scope.spawn(move || {
                assert_eq!(
                    cli.json(&["queue", "publish", "shop/jobs", "--messages", &file, "--cloud", cloud])["new"],
                    4_000
                );
                let mut seen = BTreeSet::new();
                let consume = [
                    "queue",
                    "consume",
                    "shop/jobs",
                    "--count",
                    "12000",
                    "--idle",
                    "60s",
                    "--batch",
                    "256",
                    "--cloud",
                    cloud,
                ];
                for (id, _) in cli.run(&consume).ok().text().lines().filter_map(|line| line.split_once('\t')) {
                    assert!(parents[id].iter().all(|parent| seen.contains(parent)), "{id} came early at {cloud}");
                    seen.insert(id.to_owned());
                }
                assert_eq!(seen.len(), parents.len());
            });
        }
    });
}
