//! `role run` in scripts: its graceful stop, its exit codes, and `--once-per`.

use super::*;
use std::process::Command;
use tercet_tests::programs;

/// The test never runs at the boundary of a period this long.
const ONCE_PER: &str = "--once-per 36500d";

fn start(cli: &Cli, options: &str, script: &str) -> Process {
    cli.start(&Vec::from_iter(["role", "run"].into_iter().chain(options.split(' ')).chain(["--", "sh", "-c", script])))
}

fn says(process: &Process, text: &str) {
    eventually(text, LIMIT, || check(process.output().contains(text), || process.output()));
}

#[track_caller]
fn exits(mut process: Process, code: i32, text: &str) {
    assert_eq!(process.wait(LIMIT).code(), Some(code), "{}", process.output());
    assert!(process.output().contains(text), "{}", process.output());
}

/// Waits until the holder has renewed for longer than a lease.
fn outlasts_a_lease(cli: &Cli, role: &str) {
    let renewal = || cli.role(role)["clouds"][0]["vote"]["renewal"].as_u64().unwrap_or(0);
    let enough = renewal() + u64::from(tercet_core::leases::Campaign::RENEWALS) + 2;
    eventually("the role is renewed", LIMIT, || check(renewal() >= enough, || cli.role(role).to_string()));
}

#[test]
fn a_job_may_finish_runs_once_per_period_and_has_a_true_exit_code() {
    let mut cluster = Cluster::small();
    let cli = cluster.cli();
    for role in ["batch", "nightly", "late", "last"] {
        cli.json(&["role", "create", role, "--lease", "6s"]);
    }
    let stubborn = "trap '' TERM; echo begun; exec sleep 600";
    let last = std::thread::scope(|scope| {
        scope.spawn(|| a_stopped_command_keeps_the_role_until_it_exits(&cluster));
        scope.spawn(|| a_period_is_repeated_until_it_succeeds(&cluster));
        scope.spawn(|| a_supervisor_that_misses_renewals_causes_a_new_campaign(&cli));
        cli.json(&["role", "create", "new", "--lease", "10m"]);
        exits(start(&cli, "new --timeout 5s", "true"), 7, "waits one lease, which is 600s");
        let slow = start(&cli, "last --grace 200ms", stubborn);
        says(&slow, "begun");
        process::signal(slow.pid(), Signal::SIGTERM);
        exits(slow, 143, "the grace period is over");
        start(&cli, "last --grace 10m", stubborn)
    });
    says(&last, "begun");
    process::signal(last.pid(), Signal::SIGTERM);
    says(&last, "stopping");
    cluster.kill_cloud("aws");
    cluster.kill_cloud("gcp");
    exits(start(&cli, "last --timeout 1s", "true"), 4, "error");
    exits(last, 143, "could not be renewed");
}

#[test]
fn a_job_outlasts_a_lost_quorum_and_shows_its_result() {
    let mut cluster = Cluster::small();
    let (cli, runs) = (cluster.cli(), cluster.scratch().join("runs"));
    cli.json(&["role", "create", "nightly", "--lease", "6s"]);
    assert_eq!(cli.role("nightly")["job"], Value::Null);
    let options = format!("nightly {ONCE_PER} --zone Europe/Berlin --alert-after 1h --timeout 5m --candidate web-1");
    let missing = Vec::from_iter(["role", "run"].into_iter().chain(options.split(' ')).chain(["--", "./no-such-job"]));
    exits(cli.start(&missing), 2, "cannot run");
    assert_eq!(cli.role("nightly")["job"]["result"], "failed");
    exits(start(&cli, &options, "exit 9"), 9, "warning: the lease of nightly is 6s");
    let shown = cli.run(&["role", "show", "nightly"]).text();
    assert!(shown.contains("failed with exit code 9 on web-1") && shown.contains("none recorded"), "{shown}");

    // The first run hangs, and the second succeeds.
    let script = format!("[ -e {0} ] && exit; touch {0}; echo begun; exec sleep 600", runs.display());
    let running = start(&cli, &options, &script);
    says(&running, "begun");
    assert_eq!(cli.role("nightly")["job"]["result"], "running");
    cluster.kill_cloud("aws");
    cluster.kill_cloud("gcp");
    let late = start(&cli, &options, &script);
    exits(running, 1, "nightly is lost");
    says(&late, "trying again");
    cluster.run_cloud("aws");
    exits(late, 0, "nightly is released");
    let job = &cli.role("nightly")["job"];
    assert_eq!((&job["result"], &job["lastSuccess"]), (&"succeeded".into(), &job["time"]), "{job}");
    assert!(job["successDue"].is_string() && job["missed"] == false, "{job}");
}

fn a_stopped_command_keeps_the_role_until_it_exits(cluster: &Cluster) {
    let (cli, file) = (cluster.cli(), cluster.scratch().join("finish"));
    let script =
        format!("trap 'echo asked' TERM; echo begun; until [ -e {} ]; do sleep 0.2; done; exit 9", file.display());
    let mut nohup = Command::new("nohup");
    nohup.arg(programs::tercet()).env("TERCET_CONTEXT", cluster.data_dir().join("context.toml"));
    nohup.args(["role", "run", "batch", "--candidate", "db1-example", "--grace", "10m", "--", "sh", "-c", &script]);
    let leader = Process::start(nohup);
    says(&leader, "begun");
    process::signal(leader.pid(), Signal::SIGHUP);
    cli.run(&["guard", "batch", "--candidate", "DB1.example", "--", "true"]).ok();
    let waiting = start(&cli, "batch --once", "true");
    says(&waiting, "waits for");
    process::signal(waiting.pid(), Signal::SIGTERM);
    exits(waiting, 143, "before the command ran");
    assert!(!leader.output().contains("stopping"), "{}", leader.output());

    process::signal(leader.pid(), Signal::SIGTERM);
    says(&leader, "asked");
    let rival = start(&cli, "batch --timeout 5s", "true");
    outlasts_a_lease(&cli, "batch");
    exits(rival, 5, "is held by db1-example");
    std::fs::write(file, "").unwrap();
    exits(leader, 143, "batch is released");

    // The outer shell dies of the signal at once.
    let job = r#"sh -c 'trap "sleep 1; echo finished; exit" TERM; echo begun; while :; do sleep 0.2; done'; true"#;
    let wrapped = start(&cli, "batch --once", job);
    says(&wrapped, "begun");
    process::signal(wrapped.pid(), Signal::SIGTERM);
    exits(wrapped, 143, "finished");
}

fn a_period_is_repeated_until_it_succeeds(cluster: &Cluster) {
    let (cli, runs) = (cluster.cli(), cluster.scratch().join("runs"));
    let job = |cli: &Cli, who: &str, end: &str| {
        let script = format!("echo $TERCET_HOLDER $TERCET_PERIOD >> {}; echo begun; {end}", runs.display());
        start(cli, &format!("nightly {ONCE_PER} --candidate {who}"), &script)
    };
    let account = |name: &str, values: &str| {
        let file = cluster.scratch().join(format!("{name}.toml"));
        let path = file.to_str().unwrap();
        cli.run(&["account", "create", name, "--role", "default/nightly", "--values", values, "--context-out", path])
            .ok();
        Cli::with_context(file)
    };
    exits(job(&account("other", "default/other/"), "refused", "true"), 3, "error");
    exits(job(&account("cron", "default/periods/nightly"), "fails", "exit 9"), 9, "begun");
    let limited = Cli::with_context(cluster.scratch().join("cron.toml"));
    exits(start(&limited, &format!("batch {ONCE_PER}"), "true"), 3, "error");
    let stopped = job(&cli, "stopped", "trap 'exit 0' TERM; echo ready; sleep 600 & wait");
    says(&stopped, "ready");
    process::signal(stopped.pid(), Signal::SIGTERM);
    exits(stopped, 143, "does not count as done");
    let dying = job(&cli, "dies", "exec sleep 600");
    says(&dying, "begun");
    let standbys = [(); 2].map(|()| job(&cli, "succeeds", "true"));
    standbys.iter().for_each(|it| says(it, "waits for"));
    process::signal(dying.pid(), Signal::SIGKILL);
    standbys.into_iter().for_each(|it| exits(it, 0, "is released"));
    exits(start(&cli, "nightly --once-per 1m", "echo begun"), 3, "error");
    exits(job(&cli, "late", "true"), 0, "is done: succeeds ran the command");
    let expected = ["fails", "stopped", "dies", "succeeds"].map(|who| format!("{who} 1970-01-01T00:00:00.000Z\n"));
    assert_eq!(std::fs::read_to_string(&runs).unwrap(), expected.concat());
}

/// On a loaded machine, a supervisor's deadline can pass although the role is renewed.
fn a_supervisor_that_misses_renewals_causes_a_new_campaign(cli: &Cli) {
    let leader = start(cli, "late", "echo supervisor $PPID; exec sleep 600");
    let supervisor = |nth: usize| {
        eventually("the command starts", LIMIT, || {
            let output = leader.output();
            let pid = output.lines().filter_map(|line| line.strip_prefix("supervisor ")?.parse::<i32>().ok()).nth(nth);
            pid.ok_or(output)
        })
    };
    let inner = supervisor(0);
    let outer = parent(inner);
    process::signal(outer, Signal::SIGSTOP);
    eventually("the deadline passes", LIMIT, || check(!process::is_alive(inner), String::new));
    process::signal(outer, Signal::SIGCONT);
    supervisor(1);
    says(&leader, "late is lost");
}
