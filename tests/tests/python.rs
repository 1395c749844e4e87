//! Runs the Python package in `client/python` on a real cluster: its own tests, and checkers that use it.

use serde_json::json;
use std::process::Command;
use std::time::Duration;
use tercet_tests::process::Process;
use tercet_tests::wait::check;
use tercet_tests::{CLOUDS, Cli, Cluster, eventually, programs};

const PACKAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../client/python");
const LIMIT: Duration = Duration::from_secs(300);

#[test]
fn the_python_package_passes_its_tests() {
    let program = programs::folder().with_file_name("python").join("bin/pytest");
    if tercet_needs::Need::PythonTools.lacks(program.to_str().unwrap()) {
        return;
    }
    let cluster = Cluster::small();
    let mut pytest = Command::new(program);
    pytest
        .current_dir(PACKAGE)
        .env("PATH", format!("{}:{}", programs::folder().display(), std::env::var("PATH").unwrap()))
        .env("TERCET_CONTEXT", cluster.data_dir().join("context.toml"))
        .env("TERCET_STATE_DIR", cluster.scratch())
        .env_remove("TERCET_ACCOUNT_KEY");
    let mut pytest = Process::start(pytest);
    let status = pytest.wait(LIMIT);
    assert!(status.success(), "{}", pytest.output());
}

/// What the checkers of aws, azure and gcp look at. Each confirms an event if that member of its payload is below the limit.
const RULES: [(&str, u32); 3] = [("amount", 600), ("risk", 500), ("items", 400)];
/// Each checker is killed twice.
const KILLS: usize = 6;

/// Starts a cloud's checker, which is the first of the processes: `event review` with a script at aws, and else Python with a proxy.
fn start_checker(cluster: &Cluster, access: &Cli, at: usize, first_inverted: usize) -> Vec<Process> {
    let (cloud, (member, limit)) = (CLOUDS[at], RULES[at]);
    if cloud == "aws" {
        let script = format!(
            r#"read -r event || exit 1; n=${{event#*\"n\":}}; value=${{event#*\"{member}\":}}
            [ $((${{value%%[!0-9]*}} < {limit})) != $((${{n%%[!0-9]*}} >= {first_inverted})) ] || exit 113"#
        );
        return vec![access.start(&["event", "review", "--cloud", cloud, "--", "sh", "-c", &script])];
    }
    let (socket, mut python) = (cluster.scratch().join(format!("{cloud}.sock")), Command::new("python3"));
    python
        .arg("-B")
        .arg(format!("{PACKAGE}/tests/checker.py"))
        .arg(&socket)
        .env("PYTHONPATH", format!("{PACKAGE}/src"));
    python.args([cloud, member, &limit.to_string(), &first_inverted.to_string()]);
    vec![Process::start(python), access.start(&["proxy", "--socket", socket.to_str().unwrap()])]
}

/// `CHECKER_EVENTS` lowers the number of events, down to 240, and `CHECKER_SEED` chooses other ones.
#[test]
fn three_checkers_that_are_killed_in_turn_decide_each_event_by_two_of_three() {
    if tercet_needs::Need::Python.lacks("python3") {
        return;
    }
    let setting = |name, default: usize| std::env::var(name).map_or(default, |text| text.parse().unwrap());
    let (count, seed) = (setting("CHECKER_EVENTS", 5000).max(240), setting("CHECKER_SEED", 1));
    let mut random = fastrand::Rng::with_seed(seed as u64);
    let values = Vec::from_iter((0..count).map(|_| RULES.map(|_| random.u32(..1000))));
    let mut first_inverted = [count; 3];
    first_inverted[random.usize(..3)] = random.usize(count / 4..count * 3 / 4);
    let confirms = |n: usize, at: usize| (values[n][at] < RULES[at].1) != (n >= first_inverted[at]);

    let cluster = Cluster::small();
    cluster.cli().run(&["tenant", "create", "pay", "--confirmers"]).ok();
    let account = |name: &str, option: &str, value: &str| {
        let file = cluster.scratch().join(format!("{name}.toml"));
        cluster.cli().run(&["account", "create", name, option, value, "--context-out", file.to_str().unwrap()]).ok();
        Cli::with_context(file)
    };
    let accesses = CLOUDS.map(|cloud| account(&format!("at-{cloud}"), "--confirms", &format!("pay/{cloud}")));
    let shop = account("shop", "--right", "pay=operator");
    let start = |at: usize| start_checker(&cluster, &accesses[at], at, first_inverted[at]);
    let mut checkers = [0, 1, 2].map(start);
    let submit = |part: usize| {
        let line = |n: usize| {
            let data = json!({ "n": n, "amount": values[n][0], "risk": values[n][1], "items": values[n][2] });
            json!({ "specversion": "1.0", "id": n.to_string(), "source": "/shop", "type": "pay", "data": data })
                .to_string()
        };
        let (file, [first, end]) =
            (cluster.scratch().join("events"), [part, part + 1].map(|it| it * count / KILLS / 2));
        std::fs::write(&file, Vec::from_iter((first..end).map(line)).join("\n")).unwrap();
        shop.run(&["event", "import", file.to_str().unwrap()]).ok();
    };
    for kill in 0..KILLS {
        let at = kill % 3;
        let printed = |checker: &Process| {
            checker.output().lines().filter(|it| it.starts_with("confirmed") || it.starts_with("rejected")).count()
        };
        let before = printed(&checkers[at][0]);
        submit(2 * kill);
        eventually("the checker is at work", LIMIT, || {
            check(printed(&checkers[at][0]) > before, || checkers[at][0].output())
        });
        // Dropping a process kills it. Events arrive while it is down.
        checkers[at].clear();
        submit(2 * kill + 1);
        checkers[at] = start(at);
    }

    // An event on which two checkers disagree stays PENDING if the third misses it.
    let expected = Vec::from_iter((0..count).map(|n| (n, (0..3).filter(|at| confirms(n, *at)).count() >= 2)));
    for cloud in CLOUDS {
        let waiting = format!("{}/v1/tenants/pay/waiting?limit=1", cluster.leader_url(cloud));
        eventually("no event waits", LIMIT, || {
            let page = cluster.api().get(&waiting).send().ok();
            let said = || Vec::from_iter(checkers.iter().flatten().map(Process::output)).join("\n");
            check(page["events"] == json!([]) && page["hasMore"] == false, || format!("{page}\n{}", said()))
        });
    }
    for cloud in CLOUDS {
        let mut found = eventually("every event is decided", LIMIT, || {
            let list = shop.json(&["event", "list", "--all", "--cloud", cloud]);
            let events = list["events"].as_array().unwrap().iter().filter(|it| it["source"] == "/shop");
            let decided = events.filter(|it| it["level"] != "PENDING");
            let outcome =
                |it: &serde_json::Value| (it["id"].as_str().unwrap().parse().unwrap(), it["level"] != "QUARANTINED");
            let found: Vec<(usize, bool)> = decided.map(outcome).collect();
            check(found.len() == count, || format!("{cloud} has {} of {count}", found.len())).map(|()| found)
        });
        found.sort_unstable();
        let wrong = Vec::from_iter(found.iter().zip(&expected).filter(|(found, expected)| found != expected));
        assert!(wrong.is_empty(), "{cloud}, seed {seed}, inverted from {first_inverted:?}: {wrong:?}");
    }
}
