//! Adds up the seeds of a campaign, prints the result in its three forms, and decides whether the campaign has passed.

use super::Args;
use crate::commands::verdict::{Outcome, counted, line, list};
use jepsen::sim::peers::{UNASKED, message_types};
use jepsen::sim::summary::{REPLACE_CONVICTED, REPLACE_DISTRUSTED, REPLACE_HONEST, REPLACE_ROOT_KEY, Summary};
use jepsen::sim::swarm::{Fault, Lie};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;

/// One seed, or one in so many, may prove little, since chance chose faults that met nothing. If more do, the harness is broken.
const MOST_QUIET: usize = 10;
/// Every invariant must be exercised by one seed in this many. The rarest, a detectable lie, occurs in a few of 100.
const SEEDS_PER_EXERCISE: usize = 100;
/// More faults than this are counted by kind, unless `--verbose` lists them.
const MAX_NAMED: usize = 10;
const REPLACEMENTS: [&str; 3] = [REPLACE_CONVICTED, REPLACE_DISTRUSTED, REPLACE_HONEST];

pub struct Totals<'a> {
    args: &'a Args,
    /// At least one, sorted by seed.
    all: &'a [Summary],
    real_s: f64,
    failed: Vec<&'a Summary>,
    quiet: Vec<&'a Summary>,
    /// How often each fault took effect. With `--liar mutate`, how often each type of message was changed.
    faults: BTreeMap<&'a str, usize>,
    /// In how many seeds each invariant was exercised and held.
    exercised: Vec<(&'static str, usize)>,
}

/// Of no seeds 0, where `sum` gives -0.
pub fn simulated_s(all: &[Summary]) -> f64 {
    all.iter().fold(0.0, |sum, summary| sum + summary.simulated_s)
}

impl<'a> Totals<'a> {
    pub fn of(all: &'a [Summary], real: Duration, args: &'a Args) -> Self {
        let mut faults = BTreeMap::new();
        for (fault, times) in all.iter().flat_map(|summary| &summary.faults) {
            *faults.entry(fault.as_str()).or_default() += times;
        }
        let seeds_of = |(name, _): (&'static str, _)| (name, all.iter().filter(|it| it.held.contains(name)).count());
        Self {
            args,
            all,
            real_s: real.as_secs_f64(),
            failed: all.iter().filter(|summary| !summary.failures.is_empty()).collect(),
            quiet: all.iter().filter(|summary| summary.quiet.is_some()).collect(),
            faults,
            exercised: jepsen::checker::invariants().into_iter().map(seeds_of).collect(),
        }
    }

    pub fn outcome(&self) -> Outcome {
        let seeds = self.all.len();
        if !self.failed.is_empty() {
            let numbers = Vec::from_iter(self.failed.iter().map(|summary| summary.seed));
            return Outcome::Failed(format!("{} of {seeds} failed: {numbers:?}", counted(self.failed.len(), "seed")));
        }
        if let Some(why) = self.gap() {
            return Outcome::Failed(why);
        }
        if let Some(why) = self.quiet.first().filter(|_| self.quiet.len() == seeds).and_then(|it| it.quiet.clone()) {
            return Outcome::Quiet(why);
        }

        let passed = format!("no invariant was violated in {}", counted(seeds, "seed"));
        let skipped = self.args.seeds.end - self.args.seeds.start - seeds as u64;
        match self.args.choice.without_effect(|name| self.faults.contains_key(name)) {
            Some(why) => Outcome::Quiet(why),
            None if skipped == 0 => Outcome::Passed(passed),
            None => Outcome::Passed(format!("{passed}; --within left no time for {skipped} more")),
        }
    }

    /// What a campaign without a violation has covered too seldom.
    fn gap(&self) -> Option<String> {
        let seeds = self.all.len();
        if self.is_mutating() {
            let times = |kind: &str| self.faults.get(kind).copied().unwrap_or(0);
            let least = self.args.min_exercised.unwrap_or(1);
            let is_rare = |kind: &String| times(kind) + times(&format!("{kind}{UNASKED}")) < least;
            let rare = Vec::from_iter(message_types().into_iter().filter(is_rare)).join(", ");
            return (!rare.is_empty())
                .then(|| format!("run more seeds; these message types were changed too seldom: {rare}"));
        }

        // A liar in every seed, or a few chosen faults, leave some invariants unexercised by design.
        let usual = if self.args.choice.is_left_to_seed() { seeds / SEEDS_PER_EXERCISE } else { 0 };
        let least = self.args.min_exercised.unwrap_or(usual);
        if let Some((invariant, seeds)) = self.exercised.iter().find(|(_, seeds)| *seeds < least) {
            return Some(format!("{seeds} seeds exercised \"{invariant}\", and {least} must; run more seeds"));
        }
        let redone = self.sum(|it| it.commits.redone as usize);
        if self.args.choice.faults.is_empty() && redone < seeds / SEEDS_PER_EXERCISE {
            return Some(format!("only {redone} writes were completed after a crash between two stores"));
        }
        let quiet = self.quiet.len();
        (quiet > (seeds / MOST_QUIET).max(1)).then(|| {
            format!("{quiet} of {seeds} seeds prove nothing, for lack of faults or work; give a longer --sim-time")
        })
    }

    pub fn print(&self) {
        if self.args.verbose {
            self.print_details();
        }

        let first = self.all[0].seed;
        let seeds = match self.all {
            [_, .., last] => format!("seeds {first} to {}", last.seed),
            _ => format!("seed {first}"),
        };
        let replicated = self.all.iter().filter(|summary| summary.nodes_per_cloud > 1).count();
        let nodes = match replicated {
            0 => "3 nodes".to_owned(),
            all if all == self.all.len() => "9 nodes".to_owned(),
            some => format!("3 nodes, or 9 in {some} of them"),
        };
        let time = format!("{:.0} s simulated in {:.0} s", simulated_s(self.all), self.real_s);
        println!("{}", line("ran", &format!("{seeds} on {nodes}: {time}")));

        if self.is_mutating() {
            let changed: usize = self.faults.values().sum();
            println!("{}", line("faults", &format!("{changed} messages were changed or invented")));
        } else {
            let faults = if self.faults.len() <= MAX_NAMED { self.faults.clone() } else { self.kinds() };
            println!("{}", list("faults", faults.iter().map(|(name, times)| format!("{name} {times}"))));
        }
        if self.liars() > 0 {
            let convicted = self.all.iter().filter(|summary| summary.convictions > 0).count();
            let liars = counted(self.liars(), "seed");
            println!("{}", line("lies", &format!("a cloud lied in {liars}, and was convicted in {convicted}")));
        }
        if self.is_mutating() {
            println!("{}", line("checked", "whether two healthy clouds make progress, keep their budgets, and agree"));
        } else {
            self.print_work_and_checks();
        }

        if self.args.report && self.failed.is_empty() {
            let more = if self.all.len() > 1 { ", and beside it one for each other seed" } else { "" };
            println!("{}", line("report", &format!("{}{more}", self.args.report_of(first).display())));
        }
    }

    fn print_work_and_checks(&self) {
        let work = [
            counted(self.sum(|it| it.acknowledged), "event"),
            counted(self.sum(|it| it.changes), "configuration change"),
            counted(self.sum(|it| it.tenures), "role grant"),
            counted(self.sum(|it| it.deliveries), "queue message"),
        ];
        println!("{}", list("work", work));

        let held = self.exercised.iter().filter(|(_, seeds)| *seeds > 0).count();
        let mut checked = format!("{held} of {} invariants were exercised and held", self.exercised.len());
        if self.all.len() > 1 {
            checked += " in at least one seed";
        }
        if !self.args.verbose {
            checked += "; --verbose lists them";
        }
        println!("{}", line("checked", &checked));
        if !self.quiet.is_empty() {
            println!(
                "{}",
                line("quiet", &format!("{} had too few faults or too little work", counted(self.quiet.len(), "seed")))
            );
        }
    }

    /// The faults by kind. The others are an operator's work.
    fn kinds(&self) -> BTreeMap<&'static str, usize> {
        let mut kinds = BTreeMap::new();
        for (name, times) in &self.faults {
            let other = if REPLACEMENTS.contains(name) { "replaced clouds" } else { "changes of members or keys" };
            *kinds.entry(Fault::named(name).map_or(other, Fault::kind)).or_default() += times;
        }
        kinds
    }

    fn print_details(&self) {
        if self.is_mutating() {
            println!("messages that were changed or invented:");
            return self.faults.iter().for_each(|(kind, times)| println!("{times:>6}  {kind}"));
        }

        println!("faults that took effect; {} more had none:", self.sum(|it| it.missed));
        self.faults.iter().for_each(|(fault, times)| println!("{times:>6}  {fault}"));
        println!("seeds in which each invariant was exercised and held:");
        self.exercised.iter().for_each(|(invariant, seeds)| println!("{seeds:>6}  {invariant}"));
        println!("other counts:");
        for (times, what) in [
            (self.sum(|it| it.invariant_checks.all() as usize), "evaluations of the invariants of states"),
            (self.sum(|it| it.convictions), "convictions"),
            (self.sum(|it| it.conflicts), "events with two FINAL contents"),
            (self.sum(|it| it.refused_writes), "late writes that a guarded resource refused"),
            (self.sum(|it| it.rebalances), "moves of a service"),
            (self.sum(|it| it.outages), "agreed outages"),
            (self.sum(|it| it.commits.begun as usize), "writes to two stores"),
            (self.sum(|it| it.commits.redone as usize), "of them completed after a crash between the two"),
        ] {
            println!("{times:>6}  {what}");
        }
    }

    pub fn json(&self) -> Value {
        let simulated = simulated_s(self.all);
        // Nothing, if every process died; that is a speed of 0.
        let on_threads = self.all.iter().map(|summary| summary.real_s).sum::<f64>().max(f64::MIN_POSITIVE);
        let has_report = |it: &&Summary| !it.digest.is_empty() && (self.args.report || !it.failures.is_empty());
        let reports = self.all.iter().filter(has_report).map(|it| self.args.report_of(it.seed).display().to_string());
        json!({
            "seeds": self.all.len(),
            "failed": self.failed,
            "quiet": self.quiet,
            "exercised": self.exercised.iter().copied().collect::<BTreeMap<_, _>>(),
            "simulatedHours": simulated / 3600.0,
            "realSeconds": self.real_s,
            "speed": simulated / self.real_s,
            "speedOfOneThread": simulated / on_threads,
            "byzantineScenariosPerDay": self.liars() as f64 / self.real_s * 86_400.0,
            "acknowledged": self.sum(|it| it.acknowledged),
            "tenures": self.sum(|it| it.tenures),
            "refusedWrites": self.sum(|it| it.refused_writes),
            "changes": self.sum(|it| it.changes),
            "rebalances": self.sum(|it| it.rebalances),
            "outages": self.sum(|it| it.outages),
            "deliveries": self.sum(|it| it.deliveries),
            "convictions": self.sum(|it| it.convictions),
            "conflictingFinals": self.sum(|it| it.conflicts),
            "seedsWithReplacement": self.seeds_with(&REPLACEMENTS),
            "seedsWithReplacementAfterConviction": self.seeds_with(&[REPLACE_CONVICTED]),
            "seedsWithNewRootKey": self.seeds_with(&[REPLACE_ROOT_KEY]),
            "commitsAcrossStores": self.sum(|it| it.commits.begun as usize),
            "commitsCompletedAfterCrash": self.sum(|it| it.commits.redone as usize),
            "faults": self.faults,
            "faultsThatMetNothing": self.sum(|it| it.missed),
            "invariantChecks": self.sum(|it| it.invariant_checks.all() as usize),
            "digests": self.all.iter().map(|it| (it.seed.to_string(), &it.digest)).collect::<BTreeMap<_, _>>(),
            "reports": Vec::from_iter(reports),
        })
    }

    fn is_mutating(&self) -> bool {
        self.args.choice.liar == Some(Lie::Mutate)
    }

    fn liars(&self) -> usize {
        self.all.iter().filter(|summary| summary.liar.is_some()).count()
    }

    fn sum(&self, of: fn(&Summary) -> usize) -> usize {
        self.all.iter().map(of).sum()
    }

    fn seeds_with(&self, faults: &[&str]) -> usize {
        self.all.iter().filter(|it| faults.iter().any(|name| it.faults.contains_key(*name))).count()
    }
}
