//! Runs `tests/sqs`, which calls the proxy's SQS API with stock clients.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use tercet_needs::Need;
use tercet_tests::process::{Process, faketime};
use tercet_tests::wait::check;
use tercet_tests::{Cluster, eventually, programs};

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
fn outage_of_each_cloud_loses_no_job_of_celery() {
    work_through_outages("celery");
}

#[test]
fn outage_of_each_cloud_loses_no_job_of_sqs_consumer() {
    work_through_outages("sqs-consumer");
}

/// Kills each cloud while jobs are sent and done. It returns only after every job so far is done without it.
fn work_through_outages(worker: &str) {
    if lacks(Need::SqsClients, "sqs/bin/celery") || Need::SqsClients.lacks("node") {
        return;
    }
    let mut cluster = Cluster::small();
    let folder = cluster.scratch();
    let allow = |count: usize| std::fs::write(folder.join("allowed"), count.to_string()).unwrap();
    let done = || std::fs::read_to_string(folder.join("done")).unwrap_or_default();
    allow(0);
    let mut jobs = command(&cluster, "sqs/bin/python3", "jobs.py");
    jobs.arg(worker).arg(tool("sqs/node_modules"));
    let mut jobs = Process::start(jobs);
    let mut await_first = |count: usize| {
        eventually("the jobs are done", LIMIT, || {
            assert!(jobs.has_ended().is_none(), "{}", jobs.output());
            let done: BTreeSet<usize> = done().lines().filter_map(|line| line.parse().ok()).collect();
            let missing = Vec::from_iter((0..count).filter(|job| !done.contains(job)));
            check(missing.is_empty(), || format!("missing: {missing:?}\n{}", jobs.output()))
        });
    };
    for (cloud, first) in [("aws", 0), ("azure", 300), ("gcp", 600)] {
        allow(first + 200);
        await_first(first + 50);
        cluster.kill_cloud(cloud);
        allow(first + 300);
        await_first(first + 300);
        cluster.run_cloud(cloud);
        cluster.equal_heads(LIMIT);
    }
    allow(JOBS);
    await_first(JOBS);
    println!("{worker} did {JOBS} jobs in {} runs\n{}", done().lines().count(), jobs.output());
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
    let mut command = Command::new(tool(program));
    command
        .arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("sqs").join(script))
        .current_dir(cluster.scratch())
        .env("PATH", format!("{}:{}", programs::folder().display(), std::env::var("PATH").unwrap()))
        .env("PYTHONDONTWRITEBYTECODE", "1")
        .env("TERCET_CONTEXT", cluster.data_dir().join("context.toml"))
        .env_remove("TERCET_ACCOUNT_KEY");
    command
}

fn succeed(command: Command) {
    let mut process = Process::start(command);
    let status = process.wait(LIMIT);
    assert!(status.success(), "{}", process.output());
}
