//! The command line of the search.

use crate::explore::{Finding, Report, Search};
use crate::judge::Invariant;
use crate::steps::{LIES, OTHERS, Step};
use crate::world::{NAMES, Setup};
use clap::ValueEnum as _;
use clap::builder::PossibleValuesParser;
use std::time::{Duration, Instant};
use tercet_core::register::RULES;

/// Search the real state machine for what one lying cloud can break
#[derive(Debug, Clone, clap::Parser)]
#[command(after_help = "Examples:
  jepsen model search                                  a minute of random walks under the newest rules
  jepsen model search --lies 1 --seconds 600           every placement of one lie, and then walks
  jepsen model search --depth 4 --seconds 600          votes, checkpoints and keys around one event, and then walks
  jepsen model search --rules 11 --findings 10         what a cluster lacks until the switch
  jepsen model search --rules 11 --only certificates
  jepsen model search --rules 11 --liar gcp --replay event-a-alone,serve-a,audit-huge-both-a")]
pub struct Args {
    /// The rules, or `OLD-NEW` for a switch during the run
    #[arg(long, value_name = "N", default_value_t = RULES.to_string(), value_parser = |text: &str| rules(text).map(|_| text.to_owned()))]
    rules: String,
    /// The cloud that lies [default: each]
    #[arg(long, value_name = "CLOUD", value_parser = NAMES)]
    liar: Option<String>,
    /// The clouds' weights [default: both; with --liar, 1/1/1]
    #[arg(long, value_parser = ["1/1/1", "2/1/1"])]
    weights: Option<String>,
    /// First enumerate up to so many lies around a fair schedule
    #[arg(long, value_name = "N", default_value = "0", value_parser = clap::value_parser!(u8).range(..=4))]
    lies: u8,
    /// Then try up to so many steps about one event, breadth first
    #[arg(long, value_name = "N", default_value = "0")]
    depth: u8,
    /// The time limit
    #[arg(long, value_name = "N", default_value = "60")]
    seconds: u32,
    /// The seed of the walks
    #[arg(long, value_name = "N", default_value = "0")]
    seed: u64,
    /// The most walks [default: as many as the time allows]
    #[arg(long, value_name = "N")]
    walks: Option<u64>,
    /// Stop after so many different findings
    #[arg(long, value_name = "N", default_value = "1")]
    findings: std::num::NonZeroUsize,
    /// Check only these invariants
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    only: Vec<Invariant>,
    /// Go on past violations of these invariants
    #[arg(long, value_name = "NAMES", value_delimiter = ',', hide_possible_values = true)]
    skip: Vec<Invariant>,
    /// Also report what a lie from before the switch breaks after it
    #[arg(long)]
    strict: bool,
    /// Take no steps of these kinds
    #[arg(long, value_name = "KINDS", value_delimiter = ',', value_parser = kinds())]
    without: Vec<String>,
    /// Take exactly these steps, and show the clouds after each
    #[arg(long, value_name = "STEPS", value_delimiter = ',', requires = "liar")]
    replay: Option<Vec<Step>>,
    /// `table` for people, `json` for programs
    #[arg(short = 'o', long = "output", default_value = "table", value_parser = ["table", "json"])]
    output: String,
}

/// The kinds that can be left out. Some step must remain.
fn kinds() -> PossibleValuesParser {
    PossibleValuesParser::new(LIES.iter().chain(&OTHERS).map(|(name, _)| *name).filter(|name| *name != "wait"))
}

fn rules(text: &str) -> Result<(u32, u32), String> {
    let (old, new) = text.split_once('-').unwrap_or((text, text));
    let both = old.parse().ok().zip(new.parse().ok()).filter(|(old, new)| 10 <= *old && old <= new && *new <= RULES);
    both.ok_or_else(|| format!("give rules from 10 to {RULES}, or a switch such as 11-{RULES}"))
}

fn words(setup: &Setup, step: Step) -> String {
    let [a, b, liar] = setup.names();
    step.to_string().replace("{A}", a).replace("{B}", b).replace("{L}", liar)
}

fn name(invariant: Invariant) -> String {
    invariant.to_possible_value().map_or(String::new(), |it| it.get_name().to_owned())
}

/// What a run says about progress.
fn progress(report: &Report) -> String {
    let mut parts = Vec::new();
    if report.unchecked + report.after_replacement + report.broken.values().sum::<u64>() < report.traces {
        parts.push(format!("changes took up to {} s", report.slowest_ms / 1_000));
    }
    if report.after_replacement > 0 {
        parts.push(format!("changes waited for the replacement after {} traces", report.after_replacement));
    }
    match report.unchecked {
        0 => {}
        all if all == report.traces => parts.push("progress was NOT checked".into()),
        some => parts.push(format!("progress was not checked after {some} traces")),
    }
    String::from_iter(parts.iter().map(|part| format!("{part}; ")))
}

impl Args {
    pub fn search(&self) -> Search {
        let mut setups = Vec::new();
        let rules = rules(&self.rules).expect("it was parsed before");
        let weights = self.weights.as_deref().or(self.liar.as_ref().map(|_| "1/1/1"));
        for (is_weighted, _) in
            [(false, "1/1/1"), (true, "2/1/1")].into_iter().filter(|it| weights.is_none_or(|wanted| wanted == it.1))
        {
            let liars = (0..NAMES.len()).filter(|liar| self.liar.as_ref().is_none_or(|it| it == NAMES[*liar]));
            setups.extend(liars.map(|liar| Setup { rules, liar, is_weighted }));
        }
        let is_skipped = |it: &&Invariant| self.skip.contains(it) || !(self.only.is_empty() || self.only.contains(it));
        let skipped = Invariant::value_variants().iter().filter(is_skipped).copied().collect();
        let is_taken =
            |name: &str| !self.without.iter().any(|it| it == name) && (name != "switch" || rules.0 < rules.1);
        let kinds = LIES.into_iter().chain(OTHERS).filter(|(name, _)| is_taken(name)).collect();
        Search { setups, skipped, is_strict: self.strict, kinds, most: self.findings.get() }
    }

    /// Searches, and prints each finding to stderr at once.
    pub fn report(&self) -> Report {
        let (search, mut report) = (self.search(), Report::default());
        let until = Instant::now() + Duration::from_secs(self.seconds.into());
        let mut found = |finding: &Finding| eprintln!("{}", self.trace(finding));
        if let Some(steps) = &self.replay {
            let setup = search.setups[0];
            let report = search.replay(setup, steps, |step, clouds| eprintln!("{}\n    {clouds}", words(&setup, step)));
            report.findings.iter().for_each(found);
            return report;
        }
        search.enumerate(self.lies.into(), until, &mut report, &mut found);
        search.deepen(self.depth.into(), until, &mut report, &mut found);
        search.walk((self.seed, self.walks.unwrap_or(u64::MAX)), until, &mut report, &mut found);
        report
    }

    /// Prints the report, and returns whether every invariant held.
    pub fn run(&self) -> bool {
        let (begun, report) = (Instant::now(), self.report());
        if self.output == "json" {
            println!("{}", serde_json::to_string_pretty(&report).expect("it has no map with other keys than names"));
        } else {
            let lies = report.lies.map_or(String::new(), |lies| format!(", all placements of up to {lies} lies"));
            let depth = report.depth.map_or(String::new(), |depth| format!(", an event's situations to depth {depth}"));
            let broken = Vec::from_iter(report.findings.iter().map(|it| name(it.invariant))).join(", ");
            let outcome = if broken.is_empty() { "every invariant holds".into() } else { format!("BROKEN: {broken}") };
            let (traces, states, seconds) = (report.traces, report.steps, begun.elapsed().as_secs());
            let progress = progress(&report);
            println!(
                "rules {}: {traces} traces, {states} steps{lies}{depth}, in {seconds} s; {progress}{outcome}",
                self.rules
            );
        }
        report.findings.is_empty()
    }

    fn trace(&self, Finding { setup, invariant, why, steps }: &Finding) -> String {
        let mut text = format!("{}: {why}\n", name(*invariant));
        for (number, step) in (1..).zip(steps) {
            text += &format!("{number:>4}. {}\n", words(setup, *step));
        }
        let weights = if setup.is_weighted { " --weights 2/1/1" } else { "" };
        let list =
            |flag, all: &[Invariant]| all.iter().map(|it| format!(" --{flag} {}", name(*it))).collect::<String>();
        let (only, skip) = (list("only", &self.only), list("skip", &self.skip));
        let strict = if self.strict { " --strict" } else { "" };
        let steps = Vec::from_iter(steps.iter().map(|step| step.code())).join(",");
        let (liar, steps) = (NAMES[setup.liar], if steps.is_empty() { "heal" } else { &steps });
        text + &format!(
            "  jepsen model search --rules {} --liar {liar}{weights}{only}{skip}{strict} --replay {steps}\n",
            self.rules
        )
    }
}
