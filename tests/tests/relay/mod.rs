//! Runs the commands of both programs, the dashboard, the proxy, agents and a device against a cloud that lies (`liar.rs`). Each step of the
//! scripts must end as it does with honest clouds. `RELAY_SEED` chooses other lies, and `RELAY_ROUNDS` repeats commands more often.

mod false_reads;
mod fields;
mod liar;
mod run;
mod script;
mod server;

use run::Run;
use script::Step;
use std::process::Command;
use std::time::Duration;
use tercet_tests::{Engine, programs};

const LIMIT: Duration = Duration::from_secs(60);
const SCRIPTS: [&str; 3] = ["commands", "device", "operations"];

/// This one also repeats commands until each field of their answers has had each kind of lie; see `Run::check_plans`.
#[test]
fn nothing_that_aws_makes_up_is_signed_run_or_reported() {
    run("aws", true);
}

#[test]
fn nothing_that_azure_makes_up_is_signed_run_or_reported() {
    run("azure", false);
}

#[test]
fn nothing_that_gcp_makes_up_is_signed_run_or_reported() {
    run("gcp", false);
}

#[test]
fn the_script_runs_every_command_and_dashboard_action_or_says_why_not() {
    let steps = SCRIPTS.into_iter().flat_map(|name| script::read(name, &[]));
    let covered: Vec<String> = steps.flat_map(|step| step.covers()).collect();
    let actions = include_str!("../../../client/ui/src/pages/mod.rs").split("pub async fn plan").nth(1).unwrap();
    let actions = actions.lines().take_while(|line| *line != "}").filter_map(|line| line.trim().strip_prefix('"'));
    let actions: Vec<String> = actions.map(|line| format!("action={}", line.split('"').next().unwrap())).collect();
    let (client, server) = (commands(&[]), commands(&["tercetd"]));
    assert!(actions.len() >= 10 && client.len() >= 100 && server.len() >= 10, "{actions:?} {client:?} {server:?}");
    let is_covered = |name: &String| covered.iter().any(|it| format!("{it} ").starts_with(&format!("{name} ")));
    let missing = Vec::from_iter([client, server, actions].concat().into_iter().filter(|name| !is_covered(name)));
    assert!(missing.is_empty(), "add these to a script: {missing:?}");
}

/// The commands under this one, such as `token create` or `tercetd join local`.
fn commands(above: &[&str]) -> Vec<String> {
    let (program, words) = match above {
        ["tercetd", words @ ..] => (programs::tercetd(), words),
        _ => (programs::tercet(), above),
    };
    let help = String::from_utf8(Command::new(program).args(words).arg("--help").output().unwrap().stdout).unwrap();
    let listed = help.lines().skip_while(|line| *line != "Commands:").skip(1).take_while(|line| !line.is_empty());
    // The top-level help of `tercet` has a group of commands on each line, and any other help has one command.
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

fn run(liar: &'static str, follows_plans: bool) {
    if tercet_needs::Need::Curl.lacks("curl") {
        return;
    }
    let engine = Engine::some::<1>();
    let mut run = Run::start(liar, follows_plans);
    let socket = engine.as_ref().map_or_else(String::new, |[engine]| engine.socket().display().to_string());
    let variables = [run.variables(), vec![("$ENGINE", socket)]].concat();
    let mut excused = Vec::new();
    for name in SCRIPTS.into_iter().filter(|name| *name != "device" || engine.is_some()) {
        if name == "operations" {
            run.check_changes();
            run.use_the_cluster_folder();
        }
        for step in script::read(name, &variables) {
            match step {
                Step::Unfinished(operations) => excused.extend(operations),
                step => run.take(&step),
            }
        }
    }
    run.check_files();
    if let Some([engine]) = &engine {
        let ran = engine.docker(&["events", "--since", "0", "--until", "0s"]).unwrap();
        assert!(ran.contains("container start") && !ran.contains(fields::WORD), "{ran}");
        if follows_plans {
            run.check_plans(&excused);
        }
    }
    run.end();
}
