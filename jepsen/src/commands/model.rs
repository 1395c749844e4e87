//! `jepsen model`: explores every interleaving of finality, of votes on a lease, of replacing a cloud, and of moving
//! a queue, within bounds. `jepsen model search` searches the register.

use super::{Output, not_shown};
use anyhow::{Result, bail};
use comfy_table::{Table, presets};
use jepsen::model::{self, CONFIGS, Config, Limits, Outcome, Progress, leases, queues, register, replacement};
use serde_json::json;
use std::io::{IsTerminal as _, Write as _};

#[derive(Debug, clap::Args)]
#[command(
    args_conflicts_with_subcommands = true,
    after_help = "Examples:
  jepsen model                                     every configuration, to its own depth
  jepsen model --list
  jepsen model --config lost-state --depth 6
  jepsen model --config one-liar --trace           # how a Byzantine cloud causes a conflict
  jepsen model search --seconds 600"
)]
pub struct Args {
    #[command(subcommand)]
    search: Option<Search>,
    /// Which configuration: `all`, or a name that `--list` shows
    #[arg(long, default_value = "all", value_name = "NAME")]
    config: String,
    /// List the configurations
    #[arg(long)]
    list: bool,
    /// Search depth [default: the configuration's own]
    #[arg(long, value_name = "N")]
    depth: Option<usize>,
    /// Threads that explore; with more than one, states near the depth bound may be missed
    #[arg(long, value_name = "N", default_value = "1", value_parser = super::count::<usize>)]
    threads: usize,
    /// Events that clients may submit
    #[arg(long, value_name = "N")]
    events: Option<usize>,
    /// Contents that clients may submit for each event
    #[arg(long, value_name = "N")]
    contents: Option<usize>,
    /// Number of submissions
    #[arg(long, value_name = "N")]
    submits: Option<u8>,
    /// How often a cloud loses its state
    #[arg(long, value_name = "N")]
    losses: Option<u8>,
    /// How often a cloud renews its epoch without a loss
    #[arg(long, value_name = "N")]
    rotations: Option<u8>,
    /// Number of messages that may be delayed
    #[arg(long, value_name = "N")]
    late: Option<u8>,
    /// Print the expected counterexamples too
    #[arg(long)]
    trace: bool,
    /// Stop at the first configuration that fails
    #[arg(long)]
    fail_fast: bool,
    #[command(flatten)]
    output: Output,
}

#[derive(Debug, clap::Subcommand)]
enum Search {
    /// Search the real state machine for what one lying cloud can break
    Search(Box<jepsen_search::Args>),
}

pub fn run(args: &Args) -> Result<()> {
    if let Some(Search::Search(search)) = &args.search {
        return if search.run() { Ok(()) } else { not_shown("an invariant is broken") };
    }
    if args.list {
        return list(args);
    }
    let wanted = |name: &str| args.config == "all" || args.config == name;
    let finality = CONFIGS.into_iter().filter(|config| wanted(config.name));
    let finality = finality.map(|config| Chosen::Finality(Box::new(args.bound(config))));
    let leases = leases::CONFIGS.into_iter().filter(|config| wanted(config.name));
    let leases = leases.map(|config| Chosen::Lease(leases::Config { floor: args.floor(config.floor), ..config }));
    let register = register::CONFIGS.into_iter().filter(|config| wanted(config.name)).map(Chosen::Register);
    let replacement = replacement::CONFIGS.into_iter().filter(|config| wanted(config.name));
    let replacement = replacement.map(|config| {
        let (losses, floor) = (args.losses.unwrap_or(config.losses), args.floor(config.floor));
        Chosen::Replacement(replacement::Config { losses, floor, ..config })
    });
    let queues = queues::CONFIGS.into_iter().filter(|config| wanted(config.name)).map(Chosen::Queues);
    let chosen: Vec<Chosen> = finality.chain(leases).chain(register).chain(replacement).chain(queues).collect();
    if chosen.is_empty() {
        bail!("there is no configuration {:?}; `jepsen model --list` shows all", args.config);
    }
    let limits = Limits { threads: args.threads, depth: args.depth };
    let mut outcomes = Vec::new();
    for config in chosen {
        let outcome = match config {
            Chosen::Finality(config) => model::run(*config, limits, |progress| show(config.name, progress)),
            Chosen::Lease(config) => leases::run(config, limits, |progress| show(config.name, progress)),
            Chosen::Register(config) => register::run(config),
            Chosen::Queues(config) => queues::run(config, limits, |progress| show(config.name, progress)),
            Chosen::Replacement(config) => replacement::run(config, limits, |progress| show(config.name, progress)),
        };
        clear();
        explain(args, &outcome);
        let stop = args.fail_fast && !outcome.is_green();
        outcomes.push(outcome);
        if stop {
            break;
        }
    }
    if args.output.json() {
        println!("{}", serde_json::to_string_pretty(&outcomes)?);
    } else {
        println!("{}", table(&outcomes));
    }
    let red: Vec<&str> = outcomes.iter().filter(|outcome| !outcome.is_green()).map(|outcome| outcome.config).collect();
    if red.is_empty() { Ok(()) } else { not_shown(format!("not green: {}", red.join(", "))) }
}

fn list(args: &Args) -> Result<()> {
    if args.output.json() {
        let told: Vec<_> = all().map(|(name, about)| json!({ "name": name, "about": about })).collect();
        println!("{}", serde_json::to_string_pretty(&told)?);
        return Ok(());
    }
    for (name, about) in all() {
        println!("{name:<16} {about}");
    }
    Ok(())
}

fn all() -> impl Iterator<Item = (&'static str, &'static str)> {
    let finality = CONFIGS.into_iter().map(|config| (config.name, config.about));
    let leases = leases::CONFIGS.into_iter().map(|config| (config.name, config.about));
    let register = register::CONFIGS.into_iter().map(|config| (config.name, config.about));
    let replacement = replacement::CONFIGS.into_iter().map(|config| (config.name, config.about));
    let queues = queues::CONFIGS.into_iter().map(|config| (config.name, config.about));
    finality.chain(leases).chain(register).chain(replacement).chain(queues)
}

enum Chosen {
    Finality(Box<Config>),
    Lease(leases::Config),
    Register(register::Config),
    Replacement(replacement::Config),
    Queues(queues::Config),
}

impl Args {
    fn bound(&self, config: Config) -> Config {
        Config {
            events: self.events.unwrap_or(config.events).max(1),
            contents: self.contents.unwrap_or(config.contents).max(1),
            submits: self.submits.unwrap_or(config.submits),
            losses: self.losses.unwrap_or(config.losses),
            rotations: self.rotations.unwrap_or(config.rotations),
            late: self.late.unwrap_or(config.late),
            floor: self.floor(config.floor),
            ..config
        }
    }

    /// How many states a run has to explore: it is known of the bounds of a configuration alone. What has to be reached
    /// tells of any others whether they are too narrow.
    fn floor(&self, usual: usize) -> usize {
        let numbers = [self.submits, self.losses, self.rotations, self.late].iter().any(Option::is_some);
        let own = numbers || [self.depth, self.events, self.contents].iter().any(Option::is_some);
        if own { 1 } else { usual }
    }
}

/// Counterexamples go to stderr, so that stdout stays data.
fn explain(args: &Args, outcome: &Outcome) {
    for (what, trace) in outcome.expected.iter().filter(|_| args.trace) {
        eprintln!("{}: expected: {what}\n{trace}", outcome.config);
    }
    for failure in &outcome.failures {
        eprintln!("{}: {failure}", outcome.config);
    }
    if let Some(trace) = &outcome.counterexample {
        eprintln!("{trace}");
    }
}

fn show(name: &str, progress: Progress) {
    if std::io::stderr().is_terminal() {
        let Progress { states, unique, depth } = progress;
        eprint!("\r\x1b[K{name}: {states} states, {unique} different, {depth} steps deep");
        let _ = std::io::stderr().flush();
    }
}

fn clear() {
    if std::io::stderr().is_terminal() {
        eprint!("\r\x1b[K");
    }
}

fn table(outcomes: &[Outcome]) -> Table {
    let mut table = Table::new();
    table.load_style(presets::NOTHING);
    table.set_header(["config", "states", "unique", "cloud states", "depth", "all", "restarts", "seconds", "outcome"]);
    for outcome in outcomes {
        let reached: Vec<String> = outcome.reached.iter().map(|(name, steps)| format!("{name} in {steps}")).collect();
        let has_flaw = replacement::CONFIGS.iter().any(|config| config.name == outcome.config && config.flaw.is_some())
            || queues::CONFIGS.iter().any(|config| config.name == outcome.config && config.flaw.is_some());
        let verdict = match &outcome.counterexample {
            _ if outcome.is_green() && has_flaw => format!("fails as expected; {}", reached.join(", ")),
            _ if outcome.is_green() => format!("holds; {}", reached.join(", ")),
            None if outcome.unique > 0 => "REJECTED: it did too little".into(),
            _ => "BROKEN".into(),
        };
        table.add_row([
            outcome.config.to_string(),
            outcome.states.to_string(),
            outcome.unique.to_string(),
            outcome.clouds.to_string(),
            outcome.depth.to_string(),
            if outcome.complete { "yes" } else { "no" }.to_string(),
            outcome.restarts.to_string(),
            format!("{:.1}", outcome.seconds),
            verdict,
        ]);
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        args: Args,
    }

    #[test]
    fn bounds_of_ones_own_need_no_number_of_states() {
        let floor = |line: &[&str]| Line::parse_from([&["model"], line].concat()).args.bound(CONFIGS[0]).floor;
        assert_eq!(floor(&["--threads", "2"]), CONFIGS[0].floor);
        for bound in ["--depth", "--events", "--contents", "--submits", "--losses", "--rotations", "--late"] {
            assert_eq!(floor(&[bound, "2"]), 1, "{bound}");
        }
    }
}
