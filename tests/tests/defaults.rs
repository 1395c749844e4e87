//! Without any option, success means that the job is done and nothing is lost.

use serde_json::json;
use std::process::Command;
use tercet_tests::cli::{Cli, Output};
use tercet_tests::wait::check;
use tercet_tests::{Cluster, eventually, programs};

const LIMIT: std::time::Duration = std::time::Duration::from_secs(120);

fn apply(cluster: &Cluster, text: &str, flags: &[&str]) -> Output {
    let file = cluster.scratch().join("file.toml");
    std::fs::write(&file, text).unwrap();
    cluster.cli().run(&[&["apply", "-f", file.to_str().unwrap()], flags].concat())
}

fn says(output: Output, code: i32, text: &str) {
    let stderr = output.expect(code).stderr;
    assert!(stderr.contains(text), "{text:?} is not in {stderr}");
}

fn shell(cluster: &Cluster, script: &str) -> String {
    let mut command = Command::new("sh");
    command.args(["-ec", script]).current_dir(cluster.scratch());
    command.env("TERCET", programs::tercet()).env("TERCET_CONTEXT", cluster.data_dir().join("context.toml"));

    let done = command.output().unwrap();
    assert!(done.status.success(), "{}", String::from_utf8_lossy(&done.stderr));
    String::from_utf8(done.stdout).unwrap()
}

fn level_of_submitted(cli: &Cli, id: &str, more: &[&str]) -> serde_json::Value {
    cli.json(&[&["event", "submit", "--id", id, "--payload", "1"], more].concat())["level"].take()
}

#[test]
fn a_lone_cloud_neither_completes_a_submission_nor_calls_an_event_unknown() {
    let mut cluster = Cluster::small();
    let (cli, file) = (cluster.cli(), cluster.scratch().join("event.json"));
    std::fs::write(&file, json!({ "specversion": "1.0", "id": "i", "source": "/s", "type": "t" }).to_string()).unwrap();
    cli.run(&["tenant", "create", "notes", "--manual"]).ok();
    assert_eq!(level_of_submitted(&cli, "first", &[]), "FINAL");

    // People may take days, so two copies are enough.
    cluster.kill_cloud("aws");
    assert_eq!(level_of_submitted(&cli, "note", &["--tenant", "notes"]), "PENDING");
    cli.run(&["event", "import", file.to_str().unwrap(), "--tenant", "notes"]).ok();
    for cloud in ["azure", "gcp"] {
        cli.run(&["event", "get", "note", "--tenant", "notes", "--cloud", cloud]).ok();
        cli.run(&["event", "get", "i", "--source", "/s", "--tenant", "notes", "--cloud", cloud]).ok();
    }

    cluster.kill_cloud("azure");
    let briefly = |words: &[&str]| cli.run(&[words, &["--timeout", "2s"]].concat());
    briefly(&["event", "get", "missing"]).expect(4);
    for tenant in ["default", "notes"] {
        briefly(&["event", "submit", "--id", "alone", "--payload", "1", "--tenant", tenant]).expect(6);
    }
    briefly(&["event", "import", file.to_str().unwrap()]).expect(6);
    assert_eq!(level_of_submitted(&cli, "unsafe", &["--wait", "none"]), "PENDING");

    briefly(&["event", "submit", "--id", "fix", "--payload", "1", "--supersedes", "missing"]).expect(4);
    for words in [&["event", "get", "first"][..], &["event", "list"], &["get", "tenant", "default"]] {
        briefly(words).expect(4);
        says(briefly(&[words, &["--cloud", "gcp"]].concat()), 0, "may be stale");
    }
}

#[test]
fn a_message_keeps_its_bytes_and_stays_until_it_is_read() {
    let cluster = Cluster::small();
    let cli = cluster.cli();
    let queues = "queue = [{ name = 'default/jobs', home = 'aws' }, { name = 'default/votes', home = 'aws', guarantee = 'global-quorum' }]";
    apply(&cluster, queues, &[]).ok();

    let (body, file) = ("{\"z\": 1.50,\n \"a\": \"\\u00e9\"}\n", cluster.scratch().join("hook.json"));
    std::fs::write(&file, body).unwrap();
    cli.run(&["queue", "publish", "jobs", "--file", file.to_str().unwrap()]).ok();
    assert_eq!(shell(&cluster, "$TERCET queue consume jobs --count 1 -- cat"), body);
    says(cli.run(&["queue", "publish", "votes", "--file", file.to_str().unwrap()]), 2, "would rewrite");

    // The reader takes one line, and leaves while the next is in the pipe.
    let script = r#"seq 5 | sed 's/.*/{"id":"m&","payload":&}/' | $TERCET queue publish jobs --messages - > /dev/null
        $TERCET queue consume jobs | { read -r line; until $TERCET queue peek jobs | grep -q 'm2.*in-flight'; do sleep 0.1; done; }
        $TERCET queue consume jobs --count 4 --idle 10s | cut -f 1 | sort"#;
    assert_eq!(shell(&cluster, script), "m2\nm3\nm4\nm5\n");
}

#[test]
fn a_purged_id_is_refused_and_a_deleted_queues_jobs_do_not_return_unasked() {
    let cluster = Cluster::small();
    let (cli, queue) = (cluster.cli(), "queue = [{ name = 'default/jobs', home = 'aws' }]");
    apply(&cluster, queue, &[]).ok();
    let publish = |id| cli.run(&["queue", "publish", "jobs", "work", "--id", id]);

    publish("purged").ok();
    cli.run(&["queue", "purge", "jobs", "--yes"]).ok();
    says(publish("purged"), 3, "under a new id");
    cli.run(&["delete", "queue", "default/jobs"]).ok();
    apply(&cluster, queue, &[]).ok();

    publish("left").ok();
    cli.run(&["delete", "queue", "default/jobs", "--yes"]).ok();
    says(apply(&cluster, queue, &[]), 3, "messages of the deleted queue");
    apply(&cluster, queue, &["--yes"]).ok();
}

#[test]
fn no_password_key_or_payload_is_exposed_unasked() {
    let cluster = Cluster::small();
    let cli = cluster.cli();
    let service = |env| format!("service = [{{ name = 'default/web', tier = 'bronze', env = ['{env}'] }}]");
    says(apply(&cluster, &service("DB_PASSWORD=hunter2"), &[]), 3, "looks like a credential");
    apply(&cluster, &service("DB_PASSWORD=hunter2"), &["--yes"]).ok();
    apply(&cluster, &service("PORT=80"), &[]).ok();
    cli.run(&["rollback", "service", "default/web", "--to", "1"]).ok();

    let script = "mkdir work; cd work; git init -q; touch notes
        $TERCET account create shop --right default=operator --context-out shop.toml > /dev/null
        $TERCET key create own.key > /dev/null; git add -A; git ls-files";
    assert_eq!(shell(&cluster, script), "notes\n");

    says(cli.run(&["backup", "create", cluster.scratch().join("backup").to_str().unwrap()]), 2, "must be encrypted");
    let backup = cluster.scratch().join("backup").display().to_string();
    says(cli.run(&["backup", "create", &backup, "--plain"]), 7, "tercetd pack");
    cli.run(&["backup", "verify", &backup]).ok();
    cluster.pack();
    cli.run(&["backup", "create", &backup, "--plain"]).ok();

    let [key, away] = ["account.key", "away.key"].map(|name| cluster.data_dir().join(name));
    std::fs::rename(&key, &away).unwrap();
    for noun in ["tenant", "role", "agent"] {
        says(cli.run(&[noun, "create", "keyless"]), 2, "there is no account key");
    }
    std::fs::rename(&away, &key).unwrap();

    level_of_submitted(&cli, "ann@example.com", &["--wait", "sealed"]);
    level_of_submitted(&cli, "fix", &["--supersedes", "ann@example.com", "--wait", "sealed"]);
    says(cli.run(&["event", "erase", "ann@example.com"]), 3, "would go on naming the ID: fix");
    cli.run(&["event", "erase", "ann@example.com", "--keep-corrections", "--plan"]).ok();
}

#[test]
fn pruning_unsets_what_a_sets_files_no_longer_state_and_nothing_else() {
    let cluster = Cluster::small();
    let key = tercet_core::signature::SigningKey::from_seed(&[7; 32]).public();
    let (rights, keys) = (r#", rights = { default = "operator" }"#, format!(r#", keys = ["{key}"]"#));
    let people = |ann: &str, flags: &[&str]| {
        let text = format!(r#"account = [{{ name = "ann"{ann} }}, {{ name = "bob" }}]"#);
        apply(&cluster, &text, &[&["--set", "people"], flags].concat())
    };
    let spec = |name: &str| cluster.cli().json(&["get", "account", name])["spec"].take();
    people(&format!("{rights}{keys}"), &["--prune"]).ok();
    apply(&cluster, &format!(r#"account = [{{ name = "bob"{rights} }}]"#), &[]).ok();

    people(&keys, &[]).ok();
    assert_eq!(spec("ann")["rights"]["default"], "operator");
    people(&keys, &["--prune"]).ok();
    assert_eq!(
        [&spec("ann")["rights"]["default"], &spec("bob")["rights"]["default"]],
        [&json!(null), &json!("operator")]
    );

    says(people("", &["--prune"]), 3, "`keys` is unset");
    people("", &["--prune", "--yes"]).ok();
    assert_eq!(spec("ann")["keys"][0], json!(null));
    assert!(people("", &["--prune"]).ok().text().contains("nothing to change"));
}

#[test]
fn a_device_without_a_key_makes_no_secret_readable() {
    let cluster = Cluster::small();
    let (cli, value) = (cluster.cli(), cluster.scratch().join("value"));
    std::fs::write(&value, "hunter2").unwrap();
    let set = |name: &str| cli.run(&["secret", "set", name, "--file", value.to_str().unwrap(), "-o", "json"]);
    cli.run(&["agent", "create", "first"]).ok();
    let secret = cli.json(&["get", "agent", "default/first"])["spec"]["secret"].take();
    let device = r#"device = [{ name = "rack", cloud = "aws", agent = "default/rack" }]"#;
    apply(&cluster, &format!("agent = [{{ name = 'default/rack', secret = {secret} }}]\n{device}"), &[]).ok();
    assert_eq!(set("default/db").ok().json()["whole"], false);

    let service = r#"service = [{ name = "default/web", tier = "bronze", image = "web:1", secrets = { DB = "db" } }]
        placement = [{ name = "default/web", devices = ["rack"] }]"#;
    apply(&cluster, service, &[]).ok();
    says(set("default/db"), 2, "rack");
    set("default/other").ok();
}

#[test]
fn a_job_succeeds_only_if_it_has_run_to_its_end() {
    let cluster = Cluster::small();
    let cli = cluster.cli();
    cli.run(&["role", "create", "jobs", "--lease", "3s"]).ok();

    let run = |options: &str, script: &str| {
        cli.run(&Vec::from_iter(
            ["role", "run", "jobs"].into_iter().chain(options.split(' ')).chain(["--", "sh", "-c", script]),
        ))
    };
    let period = "--once-per 36500d --timeout 2m";
    run(period, "echo backup").ok();
    says(run(period, "echo backup"), 0, "is done");
    says(run(period, "echo report"), 3, "another command");
    run("--once-per 1d --zone Asia/Tokyo", "echo backup").expect(3);

    let mut stopped = cli.start(&[
        "role",
        "run",
        "jobs",
        "--once",
        "--",
        "sh",
        "-c",
        "trap 'exit 0' TERM; echo begun; sleep 600 & wait",
    ]);
    eventually("it runs", LIMIT, || check(stopped.output().contains("begun"), || stopped.output()));
    assert_eq!(stopped.stop().code(), Some(143));
}

#[test]
fn a_guarded_command_ends_when_another_candidate_leads_and_nobody_forges_a_holder() {
    let cluster = Cluster::small();
    let cli = cluster.cli();
    let objects = "tenant = [{ name = 'holders', unsigned = true }]\nrole = [{ name = 'default/db', lease = '3s', ledger = 'holders' }]";
    apply(&cluster, objects, &[]).ok();
    let forged =
        ["event", "submit", "--tenant", "holders", "--source", "/roles/default/db", "--id", "9", "--payload", "1"];
    says(cli.run(&forged), 3, "reserved for the holders of roles");

    let begin = |words: &[&str]| {
        let process = cli.start(&[words, &["--", "sh", "-c", "echo begun; exec sleep 600"]].concat());
        eventually("it runs", LIMIT, || check(process.output().contains("begun"), || process.output()));
        process
    };
    let mut leader = begin(&["role", "run", "db", "--candidate", "one"]);
    let mut guarded = begin(&["guard", "db", "--candidate", "one"]);
    leader.stop();

    let _successor = begin(&["role", "run", "db", "--candidate", "two"]);
    assert_eq!(guarded.wait(LIMIT).code(), Some(5), "{}", guarded.output());
}

#[test]
fn a_cloud_that_was_away_learns_of_a_freeze() {
    let mut cluster = Cluster::small();
    let cli = cluster.cli();
    cli.run(&["role", "create", "db"]).ok();

    says(apply(&cluster, "role-control = [{ name = 'default/typo', frozen = true }]", &[]), 3, "there is no role");

    cluster.kill_cloud("gcp");
    cli.run(&["role", "freeze", "db"]).ok();
    cluster.run_cloud("gcp");
    eventually("all clouds have the freeze", LIMIT, || {
        let shown = cli.role("db");
        check((0..3).all(|at| shown["clouds"][at]["frozen"] == true), || shown.to_string())
    });
}
