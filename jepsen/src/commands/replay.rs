//! `jepsen replay`: runs one seed, optionally with a trace.

use super::verdict::{self, Outcome, line};
use super::{Output, duration, not_shown};
use anyhow::{Context as _, Result, ensure};
use clap::builder::{PossibleValuesParser, TypedValueParser as _};
use jepsen::history::{self, Invocation};
use jepsen::report::{self, Meta};
use jepsen::sim::run::{self, Options, Report};
use jepsen::sim::summary::Summary;
use jepsen::sim::swarm::{Fault, Lie};
use std::io::{BufWriter, IsTerminal as _, Write};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::time::Instant;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::format::Writer as Line;
use tracing_subscriber::fmt::time::FormatTime;

/// A run has hung if its simulated time stands still for this many real seconds.
const MAX_STANDSTILL_S: u32 = 300;

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  jepsen replay --seed 17 --sim-time 10m --trace | less
  jepsen replay --seed 17 --sim-time 10m --trace --messages | grep 'gcp-1 ->'
  jepsen replay --seed 17 --liar equivocate --trace | grep ' lies'
  jepsen replay --seed 17 --log openraft=debug 2>&1 | less
  jepsen replay --seed 17 --log tercetd::federation::verify=debug   # why a node refused a block or a body
  jepsen replay --seed 17 --out target/jepsen/17     # history.jsonl, history.edn, report.html")]
pub struct Args {
    #[arg(long)]
    seed: u64,
    /// Simulated time until the last fault; the same seed gives another run for another time
    #[arg(long, default_value = "10m", value_parser = duration::parse)]
    sim_time: Duration,
    /// Print the trace on standard output
    #[arg(long, conflicts_with = "output")]
    trace: bool,
    /// With --trace: every message, too
    #[arg(long, requires = "trace")]
    messages: bool,
    /// Print the nodes' logs on standard error, for example `warn,tercetd=debug`
    #[arg(long, value_name = "FILTER")]
    log: Option<String>,
    #[command(flatten)]
    choice: Choice,
    /// Where the history and the report go
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// With --out: only if an invariant does not hold
    #[arg(long, requires = "out")]
    only_failed: bool,
    /// For `jepsen sim`, which leaves no seed running when it is killed
    #[arg(long, hide = true)]
    end_with_parent: bool,
    #[command(flatten)]
    output: Output,
}

/// What the user can choose in place of the seed.
#[derive(Debug, clap::Args)]
pub struct Choice {
    /// Make one cloud Byzantine in this way [default: the seed decides]
    #[arg(long, value_name = "KIND")]
    pub liar: Option<Lie>,
    /// Inject these faults in turn, separated by commas [default: the seed decides]
    #[arg(long, value_name = "NAMES", value_delimiter = ',', value_parser = PossibleValuesParser::new(Fault::ALL.map(Fault::name))
        .map(|name| Fault::named(&name).expect("it is one of the names")))]
    pub faults: Vec<Fault>,
}

impl Choice {
    pub fn validate(&self) -> Result<()> {
        ensure!(
            self.faults.is_empty() || self.liar != Some(Lie::Mutate),
            "--liar mutate injects no other faults; leave out --faults"
        );
        ensure!(
            self.liar.is_none() || !self.faults.iter().any(|fault| fault.ends_an_epoch()),
            "Tercet promises nothing if one cloud loses its state while another lies; leave out --liar or the lost-state faults"
        );
        Ok(())
    }

    pub fn is_left_to_seed(&self) -> bool {
        self.liar.is_none() && self.faults.is_empty()
    }

    /// Names the first chosen fault that never took effect.
    pub fn without_effect(&self, took_effect: impl Fn(&str) -> bool) -> Option<String> {
        let missed = self.faults.iter().find(|fault| !took_effect(fault.name()))?;
        Some(format!("{} never took effect", missed.name()))
    }

    /// The arguments that repeat a seed.
    pub fn replay(&self, seed: u64, sim_time: Duration) -> Vec<String> {
        let mut words = format!("replay --seed {seed} --sim-time {}s", sim_time.as_secs());
        if let Some(lie) = self.liar {
            words += &format!(" --liar {}", lie.name());
        }
        if !self.faults.is_empty() {
            words += &format!(" --faults {}", Vec::from_iter(self.faults.iter().map(|it| it.name())).join(","));
        }
        words.split(' ').map(str::to_owned).collect()
    }
}

/// The words before a command that enable the same planted bug as in this process, if there is one.
pub fn planted_bug() -> Vec<String> {
    #[cfg(feature = "mutants")]
    {
        use tercet_core::mutants::VARIABLE;
        if let Some(name) = std::env::var(VARIABLE).ok().filter(|name| !name.is_empty()) {
            return vec!["env".into(), format!("{VARIABLE}={name}")];
        }
    }
    Vec::new()
}

pub fn run(args: &Args) -> Result<()> {
    args.choice.validate()?;
    if let Some(folder) = args.out.as_ref().filter(|_| !args.only_failed) {
        super::make_writable(folder)?;
    }
    if let Some(folder) = &args.out {
        clear(folder).with_context(|| format!("cannot write into {}", folder.display()))?;
    }
    if args.end_with_parent {
        nix::sys::prctl::set_pdeathsig(nix::sys::signal::Signal::SIGKILL)?;
    }

    run::watch_panics();
    let clock = Simulated::default();
    if let Some(filter) = &args.log {
        let filter = EnvFilter::try_new(filter).context("--log is not a filter; write for example --log debug")?;
        let lines = tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr);
        lines.with_ansi(std::io::stderr().is_terminal()).with_timer(clock.clone()).init();
    }
    let out = || Box::new(BufWriter::new(std::io::stdout())) as Box<dyn Write + Send>;
    let trace = args.trace.then(out);
    let options = Options {
        seed: args.seed,
        sim_time: args.sim_time,
        trace,
        frames: args.messages,
        liar: args.choice.liar,
        prepare: Some(Box::new(move |_| _ = clock.0.get_or_init(Instant::now))),
    };

    // A trace stands still while nobody reads it.
    if !args.trace && args.log.is_none() {
        std::thread::spawn(abort_if_hung);
    }
    // The hook keeps the panics of a run for its history, and a run that panics itself leaves none.
    let report =
        catch_unwind(AssertUnwindSafe(|| run::run_with(options, &args.choice.faults))).unwrap_or_else(|panic| {
            eprintln!("{}", run::last_panic().unwrap_or_default());
            resume_unwind(panic)
        });

    let summary = Summary::of(&report);
    let unmet = args.choice.without_effect(|name| summary.faults.contains_key(name));
    let folder = args.out.as_deref().filter(|_| !args.only_failed || !summary.failures.is_empty());
    if let Some(folder) = folder {
        keep(&report, args, unmet.clone(), folder)
            .with_context(|| format!("cannot write into {}", folder.display()))?;
    }
    if args.output.json() {
        println!("{}", serde_json::to_string(&summary)?);
    } else {
        tell(&summary, folder);
    }

    let quiet = summary.quiet.clone().or(unmet);
    let outcome = match (summary.failures.len(), quiet) {
        (0, None) => Outcome::Passed("no invariant was violated".into()),
        (0, Some(why)) => Outcome::Quiet(why),
        (count, _) => Outcome::Failed(format!("{} did not hold", verdict::counted(count, "invariant"))),
    };
    match outcome {
        // Standard output belongs to the trace, and its reader may have left.
        Outcome::Failed(why) if args.trace => not_shown(why),
        Outcome::Quiet(why) if args.trace => not_shown(format!("the run proves nothing: {why}")),
        Outcome::Passed(_) if args.trace => Ok(()),
        outcome => outcome.conclude(&args.output),
    }
}

/// Ends the process if a task never yields, so that a campaign names the seed and goes on. It counts its own sleeps, because a suspended
/// machine is no hung run.
fn abort_if_hung() {
    let mut last = 0;
    let mut still_s = 0;
    while still_s < MAX_STANDSTILL_S {
        std::thread::sleep(Duration::from_secs(1));
        let now = run::LOOKS.load(Ordering::Relaxed);
        still_s = if now == last { still_s + 1 } else { 0 };
        last = now;
    }
    eprintln!("simulated time has stood still for {MAX_STANDSTILL_S} s: a task loops or is deadlocked");
    std::process::abort();
}

/// The clock of the simulation, from the start of the run on, as in the trace and the history.
#[derive(Clone, Default)]
struct Simulated(Arc<OnceLock<Instant>>);

impl FormatTime for Simulated {
    fn format_time(&self, line: &mut Line<'_>) -> std::fmt::Result {
        let now = Instant::now();
        write!(line, "{:>12.6}", (now - *self.0.get_or_init(|| now)).as_secs_f64())
    }
}

fn tell(summary: &Summary, folder: Option<&Path>) {
    if let Some(cause) = &summary.first_cause {
        eprintln!("{}", verdict::cause(cause));
        for (at, text) in cause.state.iter().flat_map(|state| &state.lines).enumerate() {
            eprintln!("{}", line(if at == 0 { "state" } else { "" }, text));
        }
    }
    for failure in &summary.failures {
        eprintln!("{}", line("failed", &format!("{}: {}", failure.invariant, failure.why)));
    }
    eprintln!(
        "seed {}: digest {}, {:.0} s simulated in {:.1} s, {} frames, {} acknowledged, liar {}",
        summary.seed,
        summary.digest,
        summary.simulated_s,
        summary.real_s,
        summary.frames,
        summary.acknowledged,
        summary.liar.as_deref().unwrap_or("none")
    );
    if let Some(folder) = folder {
        eprintln!("{}", line("report", &folder.join("report.html").display().to_string()));
    }
}

/// The history in every form, and its report.
fn keep(report: &Report, args: &Args, unmet: Option<String>, folder: &Path) -> Result<()> {
    let bug = planted_bug();
    let build = if bug.is_empty() { "--release" } else { "--profile mutants --features mutants" };
    let cargo = format!("cargo run {build} -p jepsen --").split(' ').map(str::to_owned).collect();
    let command = [bug, cargo, args.choice.replay(args.seed, args.sim_time)].concat();
    let history = Invocation { command: command.clone(), unmet }.after(&report.history);

    std::fs::create_dir_all(folder)?;
    history::save(&history, &folder.join("history.jsonl"))?;
    report::write(folder, &history, &jepsen::checker::judge(&history), &Meta::here(command))?;
    Ok(())
}

/// Removes what an earlier run has left in the folder. Its report would mislead if this run writes none.
fn clear(folder: &Path) -> std::io::Result<()> {
    let files = ["history.jsonl", "history.edn", "report.html", "repro.sh"].map(|name| folder.join(name));
    files.iter().filter(|file| file.exists()).try_for_each(std::fs::remove_file)
}
