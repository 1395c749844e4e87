//! Runs everything that writes against a cloud that lies: `relay.py` has that cloud's certificate, and changes, replays, withholds or
//! delays its answers. Each step of `commands.script` must end as it does with honest clouds, or with an error that names the liar.
//! `RELAY_SEED` chooses other lies.

mod false_reads;
mod script;

use crate::ui::dashboard;
use script::Step;
use std::os::unix::net::UnixStream;
use std::process::Command;
use std::time::Duration;
use tercet::tenants::write_secret;
use tercet_core::signature::SigningKey;
use tercet_tests::cluster::read_context;
use tercet_tests::process::Process;
use tercet_tests::wait::check;
use tercet_tests::{CLOUDS, Cli, Cluster, Engine, eventually};

const LIMIT: Duration = Duration::from_secs(60);
/// An error that names a disagreement has one of these, and the liar's name.
const DISAGREEMENTS: [&str; 5] =
    ["disagree", "must agree", "no two clouds agree", "not done on", "may lack their keys"];

#[test]
fn nothing_that_aws_makes_up_is_signed_run_or_reported() {
    run("aws");
}

#[test]
fn nothing_that_azure_makes_up_is_signed_run_or_reported() {
    run("azure");
}

#[test]
fn nothing_that_gcp_makes_up_is_signed_run_or_reported() {
    run("gcp");
}

#[test]
fn the_script_runs_every_command_and_dashboard_action_or_says_why_not() {
    let steps = script::read(&[]);
    let covered: Vec<String> = steps.iter().flat_map(Step::covers).collect();
    let actions = include_str!("../../../client/ui/src/pages/mod.rs").split("pub async fn plan").nth(1).unwrap();
    let actions = actions.lines().take_while(|line| *line != "}").filter_map(|line| line.trim().strip_prefix('"'));
    let actions: Vec<String> = actions.map(|line| format!("action={}", line.split('"').next().unwrap())).collect();
    assert!(actions.len() >= 10, "{actions:?}");
    let is_covered = |name: &String| covered.iter().any(|it| format!("{it} ").starts_with(&format!("{name} ")));
    let missing: Vec<String> = commands(&[]).into_iter().chain(actions).filter(|name| !is_covered(name)).collect();
    assert!(missing.is_empty(), "add these to commands.script: {missing:?}");
}

/// The commands under this one, such as `token create`.
fn commands(above: &[&str]) -> Vec<String> {
    let help = Cli::offline().run(&[above, &["--help"]].concat()).ok().text();
    let listed = help.lines().skip_while(|line| *line != "Commands:").skip(1).take_while(|line| !line.is_empty());
    // The top-level help has a group of commands on each line, and a noun's help has one command.
    let names = listed.flat_map(|line| match above {
        [] => line.split_once(':').unwrap().1.trim().split(", ").collect(),
        _ => Vec::from_iter(line.strip_prefix("  ").and_then(|line| line.split(' ').next())),
    });
    let names: Vec<&str> = names.filter(|name| !["", "help"].contains(name)).collect();
    if names.is_empty() {
        return vec![above.join(" ")];
    }
    names.into_iter().flat_map(|name| commands(&[above, &[name]].concat())).collect()
}

struct Run {
    /// Ended before the cluster.
    background: Vec<Process>,
    dashboard: dashboard::Dashboard,
    relay: Process,
    liar: &'static str,
    honest: &'static str,
    deceived: Cli,
    cluster: Cluster,
}

fn run(liar: &'static str) {
    if tercet_needs::Need::Python.lacks("python3") || tercet_needs::Need::Curl.lacks("curl") {
        return;
    }
    let engine = Engine::some::<1>();
    let forged_key = SigningKey::from_seed(&[6; 32]).public().to_string();
    let mut run = Run::start(liar, &forged_key);
    let path = |path: std::path::PathBuf| path.display().to_string();
    let socket = engine.as_ref().map_or_else(String::new, |[engine]| path(engine.socket()));
    let (dir, data) = (path(run.cluster.scratch()), path(run.cluster.data_dir()));
    let variables = [("$LIAR", liar), ("$HONEST", run.honest), ("$DIR", &dir), ("$DATA", &data), ("$ENGINE", &socket)];
    let dns_port = tercet_tests::config::free_addresses([127, 0, 1, 1].into())[0].port().to_string();
    for step in script::read(&[&variables[..], &[("$DNS_PORT", dns_port.as_str())]].concat()) {
        if step == Step::NeedsEngine && engine.is_none() {
            break;
        }
        run.take(step);
    }
    let requests = run.relay.output();
    for lie in ["change", "swallow", "refuse", "replay", "withhold", "delay"] {
        assert!(requests.lines().any(|line| line.starts_with(lie)), "the relay never drew {lie}");
    }
    // Every change is an event of the tenant `system`, also one that was refused.
    let (cli, mut after) = (run.cluster.cli(), "0".to_owned());
    loop {
        let page = cli.json(&["event", "list", "--tenant", "system", "--cloud", run.honest, "--after", &after]);
        for event in page["events"].as_array().unwrap().iter().filter(|event| event["source"] == "/changes") {
            let id = event["id"].as_str().unwrap();
            let get = ["event", "get", id, "--source", "/changes", "--tenant", "system", "--cloud", run.honest];
            let change = cli.json(&get).to_string();
            assert!(change.contains("operations"), "the change is not shown: {change}");
            assert!(!change.contains("forged") && !change.contains(&forged_key), "this was signed: {change}");
        }
        let Some(next) = page["next"].as_u64() else { break };
        after = next.to_string();
    }
    if let Some([engine]) = &engine {
        let ran = engine.docker(&["events", "--since", "0", "--until", "0s"]).unwrap();
        assert!(ran.contains("container start") && !ran.contains("forged"), "{ran}");
    }
}

impl Run {
    fn start(liar: &'static str, forged_key: &str) -> Self {
        let (cluster, node) = (Cluster::small(), format!("{liar}-1"));
        let (real, seed) = (cluster.url(&node), std::env::var("RELAY_SEED").unwrap_or_else(|_| liar.to_owned()));
        let mut python = Command::new("python3");
        python.args(["-u", "relay.py"]).current_dir(script::FOLDER).arg(cluster.data_dir());
        python.args([&node, &real, &seed, forged_key]);
        let relay = Process::start(python);
        let url = eventually("the relay listens", LIMIT, || {
            relay
                .output()
                .lines()
                .find_map(|it| Some(it.strip_prefix("listening on ")?.to_owned()))
                .ok_or(relay.output())
        });
        // The liar comes first, so it is the cloud that a careless client asks.
        let mut context = read_context(&cluster.data_dir());
        context["clouds"].as_array_mut().unwrap().sort_by_key(|cloud| cloud["name"].as_str() != Some(liar));
        let path = cluster.data_dir().join("deceived.toml");
        std::fs::write(&path, context.to_string().replace(&real, &url)).unwrap();
        let (deceived, honest) = (Cli::with_context(path), CLOUDS.into_iter().find(|it| *it != liar).unwrap());
        let dashboard = dashboard::Dashboard::start(&deceived, &[]);
        Self { background: Vec::new(), dashboard, relay, liar, honest, deceived, cluster }
    }

    fn take(&mut self, step: Step) {
        eprintln!("{step:?}");
        match &step {
            Step::File(name, text) => write_secret(&self.cluster.scratch().join(name), text.as_bytes()).unwrap(),
            Step::Setup(command) => drop(self.cluster.cli().run(&words(command)).ok()),
            Step::Refused(command) => assert_ne!(self.deceived.run(&words(command)).code, 0, "{command}"),
            Step::Background(command) => self.background.push(self.deceived.start(&words(command))),
            Step::Command(command) => {
                let done = self.deceived.run(&words(command));
                if done.code != 0 {
                    self.expect_disagreement(&done.stderr);
                    // It may have taken effect. The next check decides.
                    self.cluster.cli().run(&words(command));
                }
            }
            Step::Action(query) => {
                let plan = eventually("the dashboard offers the plan", LIMIT, || {
                    let page = self.dashboard.get(&format!("plan?{query}"));
                    check(page.text.contains("name=\"plan\""), || page.text.clone()).map(|()| page)
                });
                assert!(!plan.text.contains("forged"), "{}", plan.text);
                assert_eq!(self.dashboard.post(&self.dashboard.origin, plan.plan(), "").status, 303);
            }
            Step::Request { method, path, body } => {
                let (mut curl, socket) = (Command::new("curl"), self.cluster.scratch().join("proxy.sock"));
                eventually("the proxy listens", LIMIT, || UnixStream::connect(&socket).map_err(|it| it.to_string()));
                curl.args(["-s", "--fail-with-body", "--retry", "5", "--unix-socket"]);
                curl.arg(socket).args(["-X", method, "-d", body]);
                let done = curl.arg(format!("http://proxy/v1/{path}")).output().unwrap();
                assert!(done.status.success(), "{}", String::from_utf8_lossy(&done.stdout));
            }
            Step::Check { command, text, is_wanted } => eventually(command, LIMIT, || {
                let done =
                    self.cluster.cli().run(&[&["--cloud", self.honest, "-o", "json"], &words(command)[..]].concat());
                let said: String = (done.text() + &done.stderr).split_whitespace().collect();
                let is_met = if *is_wanted { said.contains(text) } else { done.code == 0 && !said.contains(text) };
                let logs = || self.background.iter().map(Process::output).collect::<Vec<_>>().join("\n");
                check(is_met, || format!("{said}\n{}", logs()))
            }),
            Step::Exempt(_) | Step::NeedsEngine => {}
        }
    }

    fn expect_disagreement(&self, error: &str) {
        eprintln!("  {error}");
        let is_named = error.contains(self.liar) && DISAGREEMENTS.iter().any(|words| error.contains(words));
        assert!(is_named, "the error does not name a disagreement with {}: {error}", self.liar);
    }
}

fn words(command: &str) -> Vec<&str> {
    command.split_whitespace().collect()
}
