//! `jepsen sim`: runs a campaign of seeds in parallel. Each seed has its own `jepsen replay` process, so it is
//! independent of earlier seeds and a crash affects no other.

mod totals;

use super::Output;
use super::duration::{self, parse_seeds};
use super::replay::{Choice, planted_bug};
use super::verdict::{self, Outcome, line, say};
use anyhow::{Context as _, Result, bail};
use indicatif::{ProgressBar, ProgressStyle};
use jepsen::checker::Cause;
use jepsen::sim::summary::{Failure, Summary};
use std::io::IsTerminal as _;
use std::ops::Range;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::Mutex;
use std::thread::ScopedJoinHandle;
use std::time::{Duration, Instant};
use totals::{Totals, simulated_s};

/// How often it is looked whether all is done.
const TICK: Duration = Duration::from_millis(100);
/// How often `--verbose` writes a line where there is no terminal.
const LOG_EVERY: Duration = Duration::from_secs(30);
/// What a seed breaks whose process dies before it could tell anything.
const COMES_TO_ITS_END: &str = "a run comes to its end";
/// The most failed seeds that are described without `--verbose`: the first in full, the others in a line each.
const MAX_DESCRIBED: usize = 5;
/// This program's own file, even if a build has replaced it since the campaign began.
const THIS_PROGRAM: &str = "/proc/self/exe";

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  jepsen sim --seeds 0..200 --sim-time 10m
  jepsen sim --seeds 4 --sim-time 30s --faults kill-leader,isolate-cloud,disk-full --report
  jepsen sim --seeds random:50 --sim-time 5m      # new seeds each time; they are printed
  jepsen sim --seeds random:100 --liar mutate     # two clouds go on, whatever the third sends
  jepsen replay --seed 17 --sim-time 10m --trace  # the trace of one seed")]
pub struct Args {
    /// Which seeds: A..B, one number, or random:N for N new ones
    #[arg(long, default_value = "0..20", value_parser = parse_seeds)]
    seeds: Range<u64>,
    /// Simulated time of each seed until the last fault (30s, 10m, 1h); --liar mutate draws its own
    #[arg(long, default_value = "10m", value_parser = duration::parse)]
    sim_time: Duration,
    /// Seeds to run in parallel
    #[arg(long, value_name = "N", default_value_t = cores(), value_parser = super::count::<usize>)]
    threads: usize,
    #[command(flatten)]
    choice: Choice,
    /// Start no more seeds after this much real time
    #[arg(long, value_parser = duration::parse)]
    within: Option<Duration>,
    /// Run every seed twice and demand the same digest
    #[arg(long)]
    twice: bool,
    /// Write a history and a report for every seed, and not only for those that fail
    #[arg(long)]
    report: bool,
    /// Where histories and reports go
    #[arg(long, value_name = "DIR", default_value = "target/jepsen")]
    out: PathBuf,
    /// Fail unless every invariant was exercised by at least N seeds [default: one seed in 100; 0 with --liar].
    /// With --liar mutate: unless every message type was changed N times [default: 1]
    #[arg(long, value_name = "N")]
    min_exercised: Option<usize>,
    /// Stop at the first seed that fails
    #[arg(long)]
    fail_fast: bool,
    /// Also print progress, every failure, and the counts of each fault and invariant
    #[arg(short, long)]
    verbose: bool,
    #[command(flatten)]
    output: Output,
}

fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

/// The seeds that are still to run, and what became of the others.
struct Batch<'a> {
    args: &'a Args,
    begun: Instant,
    next: Mutex<Range<u64>>,
    done: Mutex<Vec<Summary>>,
    bar: ProgressBar,
}

pub fn run(args: &Args) -> Result<()> {
    args.choice.validate()?;
    super::make_writable(&args.out)?;
    let bar = ProgressBar::new(args.seeds.end - args.seeds.start);
    bar.set_style(ProgressStyle::with_template("{pos}/{len} seeds {bar:30} {elapsed} {msg}")?);
    let next = Mutex::new(args.seeds.clone());
    let batch = Batch { args, begun: Instant::now(), next, done: Mutex::default(), bar };
    let outcomes: Vec<Result<()>> = std::thread::scope(|scope| {
        let threads: Vec<_> = (0..args.threads).map(|_| scope.spawn(|| batch.work())).collect();
        batch.watch(&threads);
        threads.into_iter().map(|thread| thread.join().expect("a worker does not panic")).collect()
    });
    outcomes.into_iter().collect::<Result<()>>()?;
    batch.bar.finish_and_clear();
    let mut all = batch.done.into_inner().expect("no panic while it was held");
    all.sort_by_key(|summary| summary.seed);
    if all.is_empty() {
        return Outcome::Failed("no seed was run; give more time with --within".into()).conclude(&args.output);
    }

    let totals = Totals::of(&all, batch.begun.elapsed(), args);
    if args.output.json() {
        println!("{}", totals.json());
    } else {
        totals.print();
    }
    totals.outcome().conclude(&args.output)
}

impl Batch<'_> {
    /// Until the workers are done. Off a terminal nobody sees the bar, so a line tells now and then.
    fn watch(&self, workers: &[ScopedJoinHandle<'_, Result<()>>]) {
        let terminal = std::io::stderr().is_terminal();
        let mut logged = Instant::now();
        while !workers.iter().all(ScopedJoinHandle::is_finished) {
            if self.args.verbose && !terminal && logged.elapsed() >= LOG_EVERY {
                let (of, after) = (self.args.seeds.end - self.args.seeds.start, self.begun.elapsed().as_secs());
                let done = self.done.lock().expect("no panic while it is held");
                eprintln!("sim: {after} s  {} of {of} seeds  {}", done.len(), self.speed(&done));
                logged = Instant::now();
            }
            std::thread::sleep(TICK);
        }
    }

    fn speed(&self, done: &[Summary]) -> String {
        format!("{:.0} x real time", simulated_s(done) / self.begun.elapsed().as_secs_f64())
    }

    fn work(&self) -> Result<()> {
        while let Some(seed) = self.take() {
            let mut summary = self.replay(seed)?;
            if self.args.twice {
                let again = self.replay(seed)?;
                if again.digest != summary.digest {
                    let why = format!("the first run gave {}, the second {}", summary.digest, again.digest);
                    let invariant = "the same seed gives the same run".to_owned();
                    summary.failures.push(Failure { invariant: invariant.clone(), why: why.clone() });
                    summary.first_cause.get_or_insert(Cause { invariant, why, time_ms: None, state: None });
                }
            }
            if self.args.fail_fast && !summary.failures.is_empty() {
                self.next.lock().expect("no panic while it is held").start = self.args.seeds.end;
            }

            let mut done = self.done.lock().expect("no panic while it is held");
            if let Some(text) = self.describe(&summary, &done) {
                self.bar.suspend(|| say(&self.args.output, &text));
            }
            self.bar.inc(1);
            done.push(summary);
            self.bar.set_message(self.speed(&done));
        }
        Ok(())
    }

    /// What to print at once about a seed that has ended after these.
    fn describe(&self, summary: &Summary, before: &[Summary]) -> Option<String> {
        let seed = summary.seed;
        let Some(failure) = summary.failures.first() else {
            let why = summary.quiet.as_ref().filter(|_| self.args.verbose)?;
            return Some(format!("seed {seed}: no violation, but the run proves little: {why}"));
        };

        let failed_before = before.iter().filter(|summary| !summary.failures.is_empty()).count();
        if failed_before == 0 || self.args.verbose {
            return Some(self.args.describe_failure(summary));
        }
        let invariant = summary.first_cause.as_ref().map_or(&failure.invariant, |cause| &cause.invariant);
        (failed_before < MAX_DESCRIBED).then(|| format!("seed {seed} failed: \"{invariant}\""))
    }

    fn take(&self) -> Option<u64> {
        if self.args.within.is_some_and(|within| self.begun.elapsed() > within) {
            return None;
        }
        self.next.lock().expect("no panic while it is held").next()
    }

    fn replay(&self, seed: u64) -> Result<Summary> {
        let output = Command::new(THIS_PROGRAM)
            .args(self.args.choice.replay(seed, self.args.sim_time))
            .args((!self.args.report).then_some("--only-failed"))
            .args(["--end-with-parent", "-o", "json", "--out"])
            .arg(self.args.out.join(format!("sim-{seed}")))
            .stderr(Stdio::piped())
            .output()
            .context("cannot run this program again")?;
        if let Ok(summary) = serde_json::from_slice(&output.stdout) {
            return Ok(summary);
        }
        let why = format!("seed {seed} ended with {}: {}", output.status, String::from_utf8_lossy(&output.stderr));
        // It told what it could not do, or it died of what it ran.
        if output.status.code() == Some(2) { bail!(why) } else { Ok(died(seed, why)) }
    }
}

/// The summary of a seed whose process ended without one.
fn died(seed: u64, why: String) -> Summary {
    let failure = Failure { invariant: COMES_TO_ITS_END.to_owned(), why: format!("BROKEN: {why}") };
    let cause = Cause { invariant: COMES_TO_ITS_END.to_owned(), why, time_ms: None, state: None };
    Summary { seed, failures: vec![failure], first_cause: Some(cause), ..Summary::default() }
}

impl Args {
    fn report_of(&self, seed: u64) -> PathBuf {
        self.out.join(format!("sim-{seed}")).join("report.html")
    }

    /// The lines about a failed seed.
    fn describe_failure(&self, summary: &Summary) -> String {
        let seed = summary.seed;
        let liar = summary.liar.as_ref().map_or(String::new(), |liar| format!(", with the lying cloud {liar}"));
        let mut lines = vec![format!("seed {seed} failed{liar}")];
        lines.extend(summary.first_cause.as_ref().map(verdict::cause));
        if self.verbose || summary.first_cause.is_none() {
            lines.extend(summary.failures.iter().map(|it| line("failed", &format!("{}: {}", it.invariant, it.why))));
        }

        // A seed that died wrote no report.
        if !summary.digest.is_empty() {
            lines.push(line("report", &self.report_of(seed).display().to_string()));
        }
        let words = [planted_bug(), vec!["jepsen".into()], self.choice.replay(seed, self.sim_time)].concat();
        lines.push(line("repeat", &words.join(" ")));
        lines.join("\n")
    }
}
