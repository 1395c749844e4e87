//! Roles with the real command line: one holder at a time, whatever is killed.

mod jobs;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::{Duration, Instant};
use tercet_tests::cluster::CLOUDS;
use tercet_tests::process::{self, Process};
use tercet_tests::proxy::Proxy;
use tercet_tests::wait::check;
use tercet_tests::{Cli, Cluster, eventually};

const LIMIT: Duration = Duration::from_secs(60);
/// Longer than a machine may stand still without anybody losing the role.
const LEASE: &str = "10s";

fn show(cluster: &Cluster) -> Value {
    cluster.cli().role("primary")
}

fn wait_for_holder(cluster: &Cluster, holder: &str) -> Value {
    let mut shown = Value::Null;
    eventually(&format!("{holder} holds the role"), LIMIT, || {
        shown = show(cluster);
        check(shown["holderIdentity"] == holder, || shown.to_string())
    });
    shown
}

fn tokens(cluster: &Cluster) -> Vec<u64> {
    let history = cluster.cli().json(&["role", "history", "primary", "--limit", "1000"]);
    let changes = history["changes"].as_array().expect("a list").iter().rev();
    assert!(!history.to_string().contains("split-brain"), "{history}");
    changes.filter_map(|change| change["what"]["acquired"]["token"].as_u64()).collect()
}

#[test]
fn the_history_names_who_asked_when_and_why() {
    let cluster = Cluster::small();
    let cli = cluster.cli();
    cli.json(&["role", "create", "primary", "--why", "the shop opens"]);
    let bob = cluster.scratch().join("bob.toml");
    cli.json(&["account", "create", "bob", "--right", "default=tenant-admin", "--context-out", bob.to_str().unwrap()]);
    // Whoever has an account is called by its name, whatever they say.
    Cli::with_context(bob).json(&["role", "freeze", "primary", "--by", "alice", "--why", "database upgrade"]);
    cli.json(&["role", "thaw", "primary"]);
    cli.run(&["role", "run", "primary", "--candidate", "ada", "--", "true"]).ok();
    for cloud in ["aws", "azure", "gcp"] {
        let history = cli.json(&["role", "history", "primary", "--cloud", cloud]);
        let changes = history["changes"].as_array().expect("a list");
        let told: Vec<_> = changes.iter().rev().map(|change| (&change["by"], &change["why"])).collect();
        assert_eq!(told[0], (&"admin".into(), &"the shop opens".into()));
        assert_eq!(told[1], (&"bob".into(), &"database upgrade".into()));
        assert_eq!(told[2], (&"admin".into(), &Value::Null));
        assert!(told[3..].iter().all(|(by, _)| **by == "ada"), "{history}");
        let times: Vec<u64> = changes.iter().map(|change| change["time"].as_u64().expect("milliseconds")).collect();
        assert!(
            times.is_sorted_by(|later, earlier| later >= earlier) && times.iter().all(|time| *time > 0),
            "{history}"
        );
    }
    let text = cli.run(&["role", "history", "primary"]).text();
    assert!(text.contains("bob") && text.contains("database upgrade"), "{text}");
    let refused = cli.run(&["role", "freeze", "primary", "--why", "two\nlines"]).expect(2);
    assert!(refused.stderr.contains("without control characters"), "{}", refused.stderr);
}

#[test]
fn a_killed_holder_is_replaced_and_its_command_ends_with_it() {
    let cluster = Cluster::small();
    let cli = cluster.cli();
    cli.json(&["role", "create", "primary", "--scope", "global", "--lease", "6s"]);
    let pids = cluster.scratch().join("pids");
    // The command leaves a child behind in a session of its own, and does not heed SIGTERM.
    let script = format!(
        "trap '' TERM; setsid sleep 600 & echo $TERCET_HOLDER $$ $TERCET_FENCING_TOKEN $! >> {}; sleep 600; exec sleep 600",
        pids.display()
    );
    let run = |who: &str| cli.start(&["role", "run", "primary", "--candidate", who, "--", "sh", "-c", &script]);
    let first = run("ada");
    wait_for_holder(&cluster, "ada");
    let mut second = run("bob");
    let refused = cli.run(&["guard", "primary", "--candidate", "bob", "--", "true"]);
    assert_eq!(refused.code, 5, "{}", refused.stderr);
    assert!(refused.stderr.contains("not-leader: ada holds primary"), "{}", refused.stderr);
    cli.run(&["guard", "primary", "--candidate", "ada", "--", "true"]).ok();
    eventually("the first command has started", LIMIT, || {
        check(std::fs::read_to_string(&pids).is_ok_and(|line| line.starts_with("ada ")), String::new)
    });

    let killed = Instant::now();
    kill(Pid::from_raw(first.pid()), Signal::SIGKILL).unwrap();
    wait_for_holder(&cluster, "bob");
    eprintln!("taken over {:.2} s after the kill, with a lease of 6 s", killed.elapsed().as_secs_f64());
    eventually("a cloud was shown who holds the role now", LIMIT, || {
        let shown = show(&cluster);
        check(shown["leaseTransitions"] == 1, || shown.to_string())
    });
    let lines = eventually("both commands have started", LIMIT, || {
        let lines = std::fs::read_to_string(&pids).map_err(|error| error.to_string())?;
        check(lines.lines().count() == 2, || lines.clone()).map(|()| lines)
    });
    let started: Vec<Vec<&str>> = lines.lines().map(|line| line.split(' ').collect()).collect();
    assert_eq!(started.iter().map(|line| line[0]).collect::<Vec<_>>(), ["ada", "bob"]);
    let runs = |line: &[&str]| [1, 3].map(|at| process::is_alive(line[at].parse().unwrap()));
    assert_eq!(runs(&started[0]), [false, false], "the command of the killed holder still runs");
    assert_eq!(runs(&started[1]), [true, true]);
    assert!(started[1][2].parse::<u64>().unwrap() > started[0][2].parse::<u64>().unwrap());

    // The command ends in time also if the one that watches the role is only stopped.
    let third = run("eve");
    kill(Pid::from_raw(second.pid()), Signal::SIGSTOP).unwrap();
    wait_for_holder(&cluster, "eve");
    assert_eq!(runs(&started[1]), [false, false], "the command of the stopped holder still runs");
    kill(Pid::from_raw(second.pid()), Signal::SIGCONT).unwrap();
    eventually("the stopped one knows that it lost the role", LIMIT, || {
        check(second.output().contains("is lost"), || second.output())
    });
    assert_eq!(second.stop().code(), Some(143), "{}", second.output());

    // So it does if the process that keeps it is killed.
    let line = eventually("the third command has started", LIMIT, || {
        let lines = std::fs::read_to_string(&pids).map_err(|error| error.to_string())?;
        lines.lines().nth(2).map(str::to_owned).ok_or(lines)
    });
    let line: Vec<&str> = line.split(' ').collect();
    let stat = std::fs::read_to_string(format!("/proc/{}/stat", line[1])).unwrap();
    let keeper = stat.rsplit_once(')').unwrap().1.split_ascii_whitespace().nth(1).unwrap();
    kill(Pid::from_raw(keeper.parse().unwrap()), Signal::SIGKILL).unwrap();
    eventually("the role is free again", LIMIT, || check(third.output().contains("is released"), || third.output()));
    assert_eq!(runs(&line), [false, false], "the command without a keeper still runs");
    let tokens = tokens(&cluster);
    assert!(tokens.len() == 3 && tokens.windows(2).all(|pair| pair[0] < pair[1]), "{tokens:?}");
}

/// The process that started this one.
fn parent(pid: i32) -> i32 {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).expect("it runs");
    let fields = stat.rsplit_once(')').expect("its name").1;
    fields.split_ascii_whitespace().nth(1).and_then(|pid| pid.parse().ok()).expect("a number")
}

#[test]
fn what_changed_its_user_ends_whichever_two_of_its_watchers_are_killed() {
    if !nix::unistd::getuid().is_root() {
        return tercet_needs::Need::Root.skip("only root can change its user");
    }
    let cluster = Cluster::small();
    let cli = cluster.cli();
    let other = "setpriv --reuid=65534 --regid=65534 --clear-groups sleep 600";
    for spared in 0..3 {
        let role = format!("role-{spared}");
        cli.json(&["role", "create", &role, "--lease", "6s"]);
        let pids = cluster.scratch().join(&role);
        let script = format!("setsid {other} & echo $$ $! > {0}.new; mv {0}.new {0}; exec {other}", pids.display());
        let run = cli.start(&["role", "run", &role, "--candidate", "ada", "--", "sh", "-c", &script]);
        let started = eventually("the command has started", LIMIT, || {
            let text = std::fs::read_to_string(&pids).map_err(|error| error.to_string())?;
            let pids: Vec<i32> = text.split_whitespace().filter_map(|pid| pid.parse().ok()).collect();
            // Both are other users' by now.
            let is_other = |pid: &i32| {
                std::fs::read_to_string(format!("/proc/{pid}/status"))
                    .is_ok_and(|status| status.contains("Uid:\t65534"))
            };
            check(pids.len() == 2 && pids.iter().all(is_other), || text).map(|()| pids)
        });
        let second = parent(started[0]);
        let first = parent(second);
        let mut watchers = vec![run.pid(), first, second];
        assert_eq!(parent(first), run.pid(), "there are two keepers");
        watchers.remove(spared);
        watchers.iter().for_each(|watcher| process::signal(*watcher, Signal::SIGKILL));
        eventually("nothing of the command is left", LIMIT, || {
            let left: Vec<&i32> = started.iter().filter(|pid| process::is_alive(**pid)).collect();
            check(left.is_empty(), || format!("{left:?} of {started:?} run on; watcher {spared} was spared"))
        });
    }
}

/// An agent that runs these for its one role; each also tells about itself in the file `told`.
struct Hooked {
    cluster: Cluster,
    told: PathBuf,
    config: String,
}

impl Hooked {
    fn new(on_promote: &str, on_demote: &str) -> Self {
        let cluster = Cluster::small();
        cluster.cli().json(&["role", "create", "primary", "--scope", "global", "--lease", LEASE]);
        cluster.cli().json(&["agent", "create", "ada"]);
        let (config, told) = (cluster.scratch().join("agent.toml"), cluster.scratch().join("told"));
        let hook = |script: &str| format!("[\"sh\", \"-c\", \"exec >> {}; {script}\"]", told.display());
        let role = format!("on_promote = {}\non_demote = {}\n", hook(on_promote), hook(on_demote));
        std::fs::write(&config, format!("id = \"ada\"\n[[role]]\nname = \"primary\"\n{role}")).unwrap();
        Self { cluster, told, config: config.to_str().unwrap().to_owned() }
    }

    fn start(&self) -> Process {
        self.cluster.cli().start(&["agent", "run", &self.config])
    }

    /// Until nothing is left of a tenure.
    fn until_demoted(&self) {
        let promoted = self.cluster.scratch().join("agent-state/primary/promoted");
        eventually("the role is demoted", LIMIT, || {
            let left = std::fs::read_to_string(&promoted).map_err(|error| error.to_string())?;
            check(left.is_empty(), || left)
        });
    }

    /// What was told, once there are so many lines.
    fn lines(&self, count: usize) -> Vec<String> {
        eventually(&format!("{count} lines are told"), LIMIT, || {
            let told = std::fs::read_to_string(&self.told).map_err(|error| error.to_string())?;
            check(told.lines().count() >= count, || told.clone())?;
            Ok(told.lines().map(ToOwned::to_owned).collect())
        })
    }
}

#[test]
fn what_hooks_started_ends_with_a_killed_agent() {
    let hooked = Hooked::new("echo up $TERCET_ROLE", "echo down $TERCET_ROLE");
    let agent = hooked.start();
    assert_eq!(hooked.lines(1), ["up primary"]);
    let token = hooked.cluster.scratch().join("agent-state/primary/token");
    assert!(token.exists());
    let second = hooked.cluster.cli().run(&["agent", "run", &hooked.config]).expect(2);
    assert!(second.stderr.contains("another agent runs with state_dir"), "{}", second.stderr);
    assert!(token.exists() && hooked.lines(1).len() == 1, "the second agent ended what the first one leads");
    kill(Pid::from_raw(agent.pid()), Signal::SIGKILL).unwrap();
    assert_eq!(hooked.lines(2), ["up primary", "down primary"]);
    assert!(!token.exists(), "a container would still see the role");
}

#[test]
fn an_agent_that_stood_still_does_not_demote_what_its_watchdog_has() {
    let hooked = Hooked::new("echo up", "echo down");
    let agent = hooked.start();
    assert_eq!(hooked.lines(1), ["up"]);
    kill(Pid::from_raw(agent.pid()), Signal::SIGSTOP).unwrap();
    assert_eq!(hooked.lines(2), ["up", "down"]);
    hooked.until_demoted();
    kill(Pid::from_raw(agent.pid()), Signal::SIGCONT).unwrap();
    assert_eq!(hooked.lines(3), ["up", "down", "up"]);
}

#[test]
fn a_hook_that_promotes_does_not_outlive_its_agent() {
    let hooked = Hooked::new("echo $$; sleep 600; echo up", "echo down");
    let agent = hooked.start();
    let promoting = hooked.lines(1)[0].parse().unwrap();
    assert!(process::is_alive(promoting), "it still promotes");
    kill(Pid::from_raw(agent.pid()), Signal::SIGKILL).unwrap();
    assert_eq!(hooked.lines(2)[1..], ["down"]);
    assert!(!process::is_alive(promoting), "it goes on beside the one that demotes");
}

#[test]
fn a_role_is_not_released_while_its_demotion_fails() {
    let hooked = Hooked::new("echo up", "echo down; test -e $TERCET_STATE/demotable");
    let mut agent = hooked.start();
    assert_eq!(hooked.lines(1), ["up"]);
    assert!(agent.stop().success(), "{}", agent.output());
    // It is repeated until it succeeds, though the agent has ended.
    hooked.lines(4);
    let history = hooked.cluster.cli().json(&["role", "history", "primary"]);
    assert!(history.to_string().contains("acquired") && !history.to_string().contains("released"), "{history}");
    std::fs::write(hooked.cluster.scratch().join("agent-state/primary/demotable"), "").unwrap();
    hooked.until_demoted();
}

#[test]
fn a_grant_is_verified_offline_and_a_changed_one_is_not() {
    let cluster = Cluster::small();
    let cli = cluster.cli();
    cli.json(&["role", "create", "primary", "--lease", "2s"]);
    let ran = cli.run(&["role", "run", "primary", "--candidate", "ada", "--", "sh", "-c", "echo $TERCET_GRANT"]).ok();
    let grant = String::from_utf8(ran.stdout).unwrap().trim().to_owned();
    let trust = cluster.data_dir().join("trust.json");
    let offline = tercet_tests::Cli::offline();
    let verify =
        |grant: &str| offline.run(&["role", "verify", grant, "--trust", trust.to_str().unwrap(), "-o", "json"]);
    let said = verify(&grant).ok().json();
    assert_eq!((&said["holder"], &said["role"]), (&"ada".into(), &"primary".into()));
    assert!(said["clouds"].as_array().unwrap().len() >= 2, "{said}");
    let swapped = grant.replacen(&grant[40..41], if &grant[40..41] == "A" { "B" } else { "A" }, 1);
    let refused = verify(&swapped);
    assert_eq!(refused.code, 3, "{}", refused.stderr);
    assert!(refused.stderr.contains("REFUSED"), "{}", refused.stderr);
}

/// Nobody else gets the role while a majority of the clouds renews it three times.
fn stays(cluster: &Cluster, before: &Value) {
    let renewals = |shown: &Value| -> BTreeMap<String, u64> {
        let clouds = shown["clouds"].as_array().into_iter().flatten();
        let vote = |cloud: &Value| Some((cloud["cloud"].as_str()?.to_owned(), cloud["vote"]["renewal"].as_u64()?));
        clouds.filter_map(vote).collect()
    };
    // Each cloud counts from when it first shows a vote: one may elect a leader just now, and another not have voted yet.
    let mut first = BTreeMap::new();
    eventually("the role was renewed three times", LIMIT, || {
        let shown = show(cluster);
        let held = !shown["holderIdentity"].is_null();
        assert!(!held || shown["fencingToken"] == before["fencingToken"], "{shown}");
        let now = renewals(&shown);
        let renewed = now.into_iter().filter(|(cloud, now)| *now >= *first.entry(cloud.clone()).or_insert(*now) + 3);
        check(renewed.count() >= 2, || shown.to_string())
    });
}

#[test]
fn a_role_is_kept_while_a_cloud_and_leaders_are_killed() {
    let mut cluster = Cluster::large();
    let cli = cluster.cli();
    cli.json(&["role", "create", "primary", "--scope", "global", "--lease", LEASE]);
    let holder = cli.start(&["role", "run", "primary", "--candidate", "ada", "--once", "--", "sleep", "600"]);
    let before = wait_for_holder(&cluster, "ada");
    // One after the other: without two of three clouds that vote there is no lease.
    let leader = cluster.leader("aws");
    cluster.kill(&leader);
    stays(&cluster, &before);
    assert_ne!(cluster.leader("aws"), leader);
    cluster.kill_cloud("azure");
    stays(&cluster, &before);
    wait_for_holder(&cluster, "ada");
    assert_eq!(tokens(&cluster).len(), 1, "{}", holder.output());
}

#[test]
fn a_role_is_kept_when_all_open_connections_fall_silent() {
    let cluster = Cluster::small();
    cluster.cli().json(&["role", "create", "primary", "--lease", LEASE]);
    let mut context = std::fs::read_to_string(cluster.data_dir().join("context.toml")).unwrap();
    let links = CLOUDS.map(|cloud| {
        let url = cluster.leader_url(cloud);
        let link = Proxy::start(url.strip_prefix("https://").unwrap().parse().unwrap(), false);
        context = context.replace(&url, &format!("https://{}", link.address));
        link
    });
    let path = cluster.data_dir().join("context-nat.toml");
    std::fs::write(&path, context).unwrap();
    let holder = Cli::with_context(path).start(&["role", "run", "primary", "--candidate", "ada", "--", "sleep", "600"]);
    let before = wait_for_holder(&cluster, "ada");
    for _ in 0..2 {
        links.iter().for_each(Proxy::forget);
        stays(&cluster, &before);
    }
    assert!(!holder.output().contains("is lost"), "{}", holder.output());
}

#[test]
fn a_successor_that_cannot_promote_takes_the_role_once() {
    let cluster = Cluster::small();
    let cli = cluster.cli();
    cli.json(&["role", "create", "primary", "--lease", LEASE]);
    let start = |who: &str, on_promote: &str| {
        cli.json(&["agent", "create", who]);
        let config = cluster.scratch().join(format!("{who}.toml"));
        let role = format!("[[role]]\nname = \"primary\"\non_promote = [{on_promote:?}]\n");
        std::fs::write(&config, format!("id = {who:?}\nstate_dir = {who:?}\n{role}")).unwrap();
        cli.start(&["agent", "run", config.to_str().unwrap()])
    };
    let mut first = start("web-1", "true");
    wait_for_holder(&cluster, "web-1");
    let _second = start("web-2", "false");
    eventually("the successor is ready", LIMIT, || {
        let listed = cli.json(&["agent", "list"]);
        check(listed["agents"][1]["standing"][0]["ready"] == true, || listed.to_string())
    });
    cli.json(&["role", "prefer", "primary", "web-2"]);
    eventually("the role is back", LIMIT, || check(tokens(&cluster).len() == 3, || first.output()));
    let back = wait_for_holder(&cluster, "web-1");
    // It is ready again after five seconds.
    stays(&cluster, &back);
    assert!(first.output().contains("did not keep it"), "{}", first.output());
    assert!(first.stop().success());
}

#[test]
fn a_handover_to_an_agent_that_died_leaves_the_role_where_it_is() {
    let cluster = Cluster::small();
    let cli = cluster.cli();
    cli.json(&["role", "create", "primary", "--lease", LEASE]);
    let start = |who: &str| {
        cli.json(&["agent", "create", who]);
        let config = cluster.scratch().join(format!("{who}.toml"));
        // Whoever leads beside another one fails.
        let leads = cluster.scratch().join("leads");
        let text = format!(
            "id = {who:?}\nstate_dir = \"{who}\"\nreport_every = \"500ms\"\n[[role]]\nname = \"primary\"\n\
             on_promote = [\"mkdir\", {leads:?}]\non_demote = [\"sh\", \"-c\", \"sleep 0.3; rm -rf $0\", {leads:?}]\n"
        );
        std::fs::write(&config, text).unwrap();
        cli.start(&["agent", "run", config.to_str().unwrap()])
    };
    let ready = || {
        eventually("the successor is ready", LIMIT, || {
            let listed = cli.json(&["agent", "list"]);
            let heard = listed["agents"][1]["heardMsAgo"].as_u64().is_some_and(|ago| ago < 1_000);
            check(heard && listed["agents"][1]["standing"][0]["ready"] == true, || listed.to_string())
        });
    };
    let first = start("web-1");
    wait_for_holder(&cluster, "web-1");
    let second = start("web-2");
    ready();
    kill(Pid::from_raw(second.pid()), Signal::SIGKILL).unwrap();
    drop(second);
    // What it said last is that it is ready.
    let planned = cli.run(&["role", "handover", "primary", "--to", "web-2", "--timeout", "5s"]);
    assert_eq!(planned.code, 6, "{}", planned.stderr);
    assert!(planned.stderr.contains("the handover is cancelled"), "{}", planned.stderr);
    assert_eq!(show(&cluster)["preferredHolder"], Value::Null);
    wait_for_holder(&cluster, "web-1");
    assert_eq!(tokens(&cluster).len(), 1, "the role was given up for nobody");
    let second = start("web-2");
    ready();
    cli.json(&["role", "handover", "primary", "--to", "web-2"]);
    wait_for_holder(&cluster, "web-2");
    assert_eq!(tokens(&cluster).len(), 2, "it was won before the other one had given it up");

    // Also if it dies as the preferred one, while it leads.
    cli.json(&["role", "prefer", "primary", "web-2"]);
    kill(Pid::from_raw(second.pid()), Signal::SIGKILL).unwrap();
    let taken = wait_for_holder(&cluster, "web-1");
    stays(&cluster, &taken);
    assert_eq!(tokens(&cluster).len(), 3, "the role was given up for nobody");

    // What a watchdog writes that was told too late for how long its agent holds the role.
    std::fs::write(cluster.scratch().join("web-1/primary/promoted"), "ending").unwrap();
    eventually("the agent gives it up", LIMIT, || check(first.output().contains("was paused"), || first.output()));
}
