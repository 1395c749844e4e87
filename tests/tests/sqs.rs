//! Runs `tests/sqs`, which calls the proxy's SQS API with stock clients.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use tercet_needs::Need;
use tercet_tests::lab::Lab;
use tercet_tests::process::{Process, faketime};
use tercet_tests::proxy::Proxy;
use tercet_tests::wait::check;
use tercet_tests::{CLOUDS, Cluster, config, eventually, programs};

const LIMIT: Duration = Duration::from_secs(300);
const JOBS: usize = 1000;

#[test]
fn boto3_gets_the_answers_of_moto_and_the_guarantees_of_tercet() {
    if lacks(Need::Moto, "python/bin/moto_server") || lacks(Need::PythonTools, "python/bin/pytest") {
        return;
    }
    let cluster = Cluster::small();
    let mut pytest = command(&cluster, "python/bin/pytest", "");
    pytest.args(["-p", "no:cacheprovider"]).envs(faketime().map(|library| ("SQS_FAKETIME", library)));
    if faketime().is_none() {
        Need::Faketime.skip("the end of the deduplication interval is not tried");
    }
    succeed(pytest);
}

#[test]
fn outage_of_one_cloud_allows_a_send_and_of_two_fails_it() {
    if lacks(Need::Moto, "python/bin/moto_server") {
        return;
    }
    let cluster = Cluster::small();
    let mut copies = command(&cluster, "python/bin/python3", "copies.py");
    copies.args(["azure-1", "gcp-1"].map(|node| cluster.pid(node).to_string()));
    succeed(copies);
}

#[test]
fn opentofu_creates_queues_plans_no_change_and_destroys_them() {
    if lacks(Need::SqsClients, "sqs/tofu/bin/tofu") || Lab::enter_needing(&["ip"]).is_none() {
        return;
    }
    let cluster = Cluster::small();
    let mut tofu = command(&cluster, "sqs/bin/python3", "tofu.py");
    tofu.arg(tool("sqs/tofu"));
    succeed(tofu);
}

#[test]
fn outage_of_the_home_loses_and_repeats_no_job_of_celery() {
    work_through_outages("celery", "jobs");
}

#[test]
fn outage_of_the_home_loses_and_repeats_no_job_of_dramatiq() {
    work_through_outages("dramatiq", "jobs");
}

#[test]
fn outage_of_the_home_loses_and_repeats_no_job_of_sqs_consumer() {
    work_through_outages("sqs-consumer", "jobs");
}

#[test]
fn outage_of_the_home_reorders_no_fifo_group() {
    work_through_outages("sqs-consumer", "jobs.fifo");
}

enum Fault {
    Move,
    /// Clients still reach the home.
    CutOff,
    Kill,
}

/// Harms the queue's current home while jobs are sent and done. A fault ends only after every job so far is done.
fn work_through_outages(worker: &str, queue: &str) {
    if lacks(Need::SqsClients, "sqs/bin/dramatiq")
        || Need::SqsClients.lacks("node")
        || Lab::enter_needing(&["ip"]).is_none()
    {
        return;
    }
    let mut cluster = Cluster::small();
    let (links, folder, cli) = (link(&mut cluster), cluster.scratch(), cluster.cli());
    let allow = |count: usize| std::fs::write(folder.join("allowed"), count.to_string()).unwrap();
    allow(0);
    let mut jobs = command(&cluster, "sqs/bin/python3", "jobs.py");
    jobs.args([worker, queue, &JOBS.to_string()]).env("NODE_PATH", tool("sqs/node_modules"));
    let mut jobs = Process::start(jobs);
    let mut await_first = |count: usize| {
        eventually("the jobs are done", LIMIT, || {
            assert!(jobs.has_ended().is_none(), "{}", jobs.output());
            let done = std::fs::read_to_string(folder.join("done")).unwrap_or_default();
            let done: BTreeSet<usize> = done.lines().filter_map(|line| line.parse().ok()).collect();
            let missing = Vec::from_iter((0..count).filter(|job| !done.contains(job)));
            check(missing.is_empty(), || format!("missing: {missing:?}\n{}", jobs.output()))
        });
    };
    let name = format!("default/{}", queue.replace('.', "--"));
    let home_at = |cluster: &Cluster, cloud: &str| {
        let url = format!("{}/v1/queues/{name}", cluster.url(&format!("{cloud}-1")));
        cluster.api().get(&url).send().ok()["home"].as_str().unwrap().to_owned()
    };
    let mut home = "aws".to_owned();
    for (fault, first) in [(Fault::Move, 0), (Fault::CutOff, 225), (Fault::Kill, 450), (Fault::Kill, 675)] {
        let own_links = || links.iter().filter(|(ends, _)| ends.contains(&home.as_str())).map(|(_, link)| link);
        let other = CLOUDS.into_iter().find(|it| *it != home).unwrap();
        allow(first + 175);
        await_first(first + 50);
        match fault {
            Fault::Move => {
                let file = folder.join("move.toml");
                std::fs::write(&file, format!("[[queue]]\nname = '{name}'\nhome = '{other}'")).unwrap();
                cli.run(&["apply", "-f", file.to_str().unwrap()]).ok();
            }
            Fault::CutOff => own_links().for_each(Proxy::silence),
            Fault::Kill => cluster.kill_cloud(&home),
        }
        allow(first + 225);
        await_first(first + 225);
        let next = home_at(&cluster, other);
        assert_ne!(next, home);
        match fault {
            Fault::Move => {}
            Fault::CutOff => own_links().for_each(Proxy::heal),
            Fault::Kill => cluster.run_with(&format!("{home}-1"), &linked_config(&cluster, &home)),
        }
        cluster.equal_heads(LIMIT);
        home = next;
    }
    allow(JOBS);
    assert!(jobs.wait(LIMIT).success(), "{}", jobs.output());
    println!("{}", jobs.output());
}

/// Restarts the clouds with a link from each to each other one.
fn link(cluster: &mut Cluster) -> Vec<([&'static str; 2], Proxy)> {
    cluster.stop();
    let (text, mut links) = (std::fs::read_to_string(cluster.data_dir().join("cluster.toml")).unwrap(), Vec::new());
    for from in CLOUDS {
        let mut table: toml::Table = text.parse().unwrap();
        for to in CLOUDS.into_iter().filter(|to| *to != from) {
            let link = Proxy::start(config::address(&table, &format!("{to}-1"), "peer_addr"), false);
            config::set(&mut table, &format!("{to}-1"), "peer_addr", &link.address.to_string());
            links.push(([from, to], link));
        }
        std::fs::write(linked_config(cluster, from), table.to_string()).unwrap();
        cluster.run_with(&format!("{from}-1"), &linked_config(cluster, from));
    }
    cluster.cli().run(&["event", "submit", "--id", "linked", "--payload", "{}", "--wait", "sealed"]).ok();
    links
}

fn linked_config(cluster: &Cluster, cloud: &str) -> PathBuf {
    cluster.data_dir().join(format!("{cloud}-linked.toml"))
}

/// Calls an action with curl, at the proxy that wrote `sqs.json` and `sqs.secret` in this folder.
pub fn call(folder: &Path, target: &str, body: &str) -> Result<String, String> {
    let read = |file: &str| std::fs::read_to_string(folder.join(file)).unwrap_or_default();
    let listens: serde_json::Value =
        eventually("the proxy listens", LIMIT, || serde_json::from_str(&read("sqs.json")).map_err(|it| it.to_string()));
    let mut curl = Command::new("curl");
    curl.args(["-s", "--noproxy", "*", "--fail-with-body", "--retry", "5", "--aws-sigv4", "aws:amz:us-east-1:sqs"]);
    curl.args(["--user", &format!("tercet:{}", read("sqs.secret")), "-H", &format!("X-Amz-Target: {target}")]);
    let done = curl.args(["-d", body, listens["sqs"]["url"].as_str().unwrap()]).output().unwrap();
    let said = String::from_utf8_lossy(&done.stdout).into_owned();
    if done.status.success() { Ok(said) } else { Err(said) }
}

fn tool(path: &str) -> PathBuf {
    programs::folder().with_file_name(path)
}

fn lacks(need: Need, program: &str) -> bool {
    need.lacks(tool(program).to_str().unwrap())
}

fn command(cluster: &Cluster, program: &str, script: &str) -> Command {
    let (mut command, scripts) = (Command::new(tool(program)), Path::new(env!("CARGO_MANIFEST_DIR")).join("sqs"));
    command
        .arg(scripts.join(script))
        .env("PYTHONPATH", scripts)
        .current_dir(cluster.scratch())
        .env("PATH", format!("{}:{}", programs::folder().display(), std::env::var("PATH").unwrap()))
        .env("PYTHONDONTWRITEBYTECODE", "1")
        .env("TERCET_CONTEXT", cluster.data_dir().join("context.toml"))
        .env("XDG_STATE_HOME", cluster.scratch())
        .env_remove("TERCET_ACCOUNT_KEY");
    command
}

fn succeed(command: Command) {
    let mut process = Process::start(command);
    let status = process.wait(2 * LIMIT);
    assert!(status.success(), "{}", process.output());
}
