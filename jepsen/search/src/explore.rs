//! Chooses the steps: all placements of a few lies in a fair schedule, or random walks. Shrinks what it finds.

use crate::exceptions::Violation;
use crate::judge::{Ending, Fault, Invariant};
use crate::steps::{self, Act, Contest, How, Kind, Side, Span, Step, Subject, To};
use crate::world::{BOUND_MS, Setup, World};
use fastrand::Rng;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Instant;

/// The steps between which the enumeration places its lies.
const SCHEDULE: [Step; 6] = [
    Step::Event(Side::A, Contest::Contested),
    Step::Propose(Side::A, Subject::Peer),
    Step::Change(Side::B, Contest::Contested),
    Step::Wait(Span::Second),
    Step::Switch(Side::A),
    Step::Wait(Span::Overdue),
];
/// How the steps about events begin: the correct clouds hold different contents of an event, and know that or not.
const OPENINGS: [[Step; 2]; 2] = [
    [Step::Event(Side::A, Contest::Contested), Step::Wait(Span::Moment)],
    [Step::Cut, Step::Event(Side::A, Contest::Contested)],
];
/// The lengths of walks.
const LENGTHS: [usize; 5] = [5, 8, 12, 18, 28];
/// The most steps of a trace that walks go on from. Their number is bounded by the ways in which clouds can differ.
const MAX_STEPS: usize = 40;

#[derive(Debug, Clone)]
pub struct Search {
    pub setups: Vec<Setup>,
    /// The invariants that are not checked.
    pub skipped: BTreeSet<Invariant>,
    /// Whether a lie under older rules excuses nothing.
    pub is_strict: bool,
    /// The kinds of steps that it takes.
    pub kinds: Vec<Kind>,
    /// The number of findings after which it stops.
    pub most: usize,
}

/// A broken invariant, and a trace from which no step can be removed.
#[derive(Debug, Clone, Serialize)]
pub struct Finding {
    pub setup: Setup,
    pub invariant: Invariant,
    pub why: String,
    #[serde(serialize_with = "codes")]
    pub steps: Vec<Step>,
}

fn codes<S: serde::Serializer>(steps: &[Step], to: S) -> Result<S::Ok, S::Error> {
    to.collect_seq(steps.iter().map(|step| step.code()))
}

#[derive(Debug, Default, Serialize)]
pub struct Report {
    /// The invariants are checked throughout each step, and progress at the end of each trace.
    pub steps: u64,
    pub traces: u64,
    /// The longest time that the correct clouds needed for their changes.
    pub slowest_ms: u64,
    /// The traces after which progress was not checked: the correct clouds were no quorum, or an ignored fault came
    /// first.
    pub unchecked: u64,
    /// The traces after which changes went on only once the liar was replaced, as the manual allows.
    pub after_replacement: u64,
    /// The number of lies up to which the enumeration was complete.
    pub lies: Option<usize>,
    /// The number of steps about events up to which every situation was tried.
    pub depth: Option<usize>,
    /// How often each invariant was broken, also by traces like those of earlier findings.
    pub broken: BTreeMap<Invariant, u64>,
    pub findings: Vec<Finding>,
}

impl Report {
    /// Counts the end of a trace without a finding.
    fn count(&mut self, ending: Ending) {
        match ending {
            Ending::Progress(ms) => self.slowest_ms = self.slowest_ms.max(ms),
            Ending::AfterReplacement => self.after_replacement += 1,
            Ending::Unchecked => self.unchecked += 1,
        }
    }
}

/// A panic would stop a node too.
fn guarded<T>(run: impl FnOnce() -> Result<T, Fault>) -> Result<T, Fault> {
    catch_unwind(AssertUnwindSafe(run)).unwrap_or_else(|_| Err(Invariant::Running.broken("a state machine panics")))
}

fn take(world: &mut World, step: Step) -> Result<(), Fault> {
    guarded(|| world.step(step).and_then(|()| world.check_certificates(false)))
}

impl Search {
    fn start(&self, setup: Setup) -> World {
        let mut world = World::new(setup).unwrap_or_else(|fault| panic!("{setup:?}: {}", fault.why));
        world.memory.skipped = self.skipped.clone();
        world.memory.is_strict = self.is_strict;
        world
    }

    /// Takes these steps, and then tests progress. `observe` gets a line about the clouds after each step.
    pub fn replay(&self, setup: Setup, steps: &[Step], mut observe: impl FnMut(Step, String)) -> Report {
        let mut report = Report { traces: 1, steps: steps.len() as u64, ..Report::default() };
        match self.follow(self.start(setup), steps, |step, world| observe(step, world.summary())) {
            Ok(ending) => report.count(ending),
            Err((Fault { invariant, why }, taken)) => {
                report.broken.insert(invariant, 1);
                report.findings.push(Finding { setup, invariant, why, steps: steps[..taken].to_vec() });
            }
        }
        report
    }

    /// How the trace ends, or its first fault and the number of steps before that.
    fn follow(
        &self,
        mut world: World,
        steps: &[Step],
        mut observe: impl FnMut(Step, &World),
    ) -> Result<Ending, (Fault, usize)> {
        let mut taken = 0;
        let ended = steps.iter().try_for_each(|step| {
            taken += 1;
            take(&mut world, *step).map(|()| observe(*step, &world))
        });
        let ended = ended.and_then(|()| guarded(|| world.check_progress()));
        let is_ignored =
            |it: &Fault| self.skipped.contains(&it.invariant) || world.excuses(Violation::Of(it.invariant));
        ended.or_else(|fault| if is_ignored(&fault) { Ok(Ending::Unchecked) } else { Err((fault, taken)) })
    }

    /// Removes steps, and makes others more usual, for as long as the same invariant breaks.
    fn shrink(&self, start: &World, mut steps: Vec<Step>, mut fault: Fault) -> Finding {
        let first = steps.clone();
        let mut attempt = |steps: &mut Vec<Step>, mut shorter: Vec<Step>| {
            let found =
                self.follow(start.clone(), &shorter, |_, _| ()).err().filter(|(it, _)| it.invariant == fault.invariant);
            let Some((found, taken)) = found else { return false };
            shorter.truncate(taken);
            (*steps, fault) = (shorter, found);
            true
        };
        let mut width = steps.len().div_ceil(3);
        while width > 0 {
            let (before, mut at) = (steps.len(), 0);
            while at < steps.len() {
                let shorter = [&steps[..at], &steps[steps.len().min(at + width)..]].concat();
                at += if attempt(&mut steps, shorter) { 0 } else { width };
            }
            width = if width == 1 && steps.len() < before { 1 } else { width / 2 };
        }
        for at in 0..steps.len() {
            let Some(step) = steps.get(at).copied() else { break };
            for simpler in step.simpler() {
                let mut changed = steps.clone();
                changed[at] = simpler;
                if attempt(&mut steps, changed) {
                    break;
                }
            }
        }

        // A more usual step may make another one needless.
        if steps != first {
            return self.shrink(start, steps, fault);
        }
        Finding { setup: start.setup, invariant: fault.invariant, why: fault.why, steps }
    }

    /// Follows one trace. Returns how the clouds differed after each step, the last time with how long progress took.
    fn try_trace(
        &self,
        start: &World,
        steps: &[Step],
        report: &mut Report,
        found: &mut dyn FnMut(&Finding),
    ) -> Option<Vec<Vec<u8>>> {
        let mut differences = Vec::new();
        let ended = self.follow(start.clone(), steps, |_, world| differences.push(world.differences()));
        report.steps += differences.len() as u64;
        report.traces += 1;
        let (fault, taken) = match ended {
            Ok(ending) => {
                report.count(ending);
                let ms = match ending {
                    Ending::Progress(ms) => ms,
                    Ending::AfterReplacement => BOUND_MS,
                    Ending::Unchecked => 0,
                };
                differences.last_mut()?.extend(u8::try_from(ms / 5_000).ok().filter(|slow| *slow > 0));
                return Some(differences);
            }
            Err(fault) => fault,
        };

        // A fault is only counted if its trace has steps like all those of an earlier finding.
        *report.broken.entry(fault.invariant).or_default() += 1;
        let is_known = |steps: &[Step], invariant| {
            let has = |known: &Step| steps.iter().any(|step| step.is_like(*known));
            report.findings.iter().any(|it| it.invariant == invariant && it.steps.iter().all(has))
        };
        if is_known(&steps[..taken], fault.invariant) {
            return None;
        }
        let finding = self.shrink(start, steps[..taken].to_vec(), fault);
        found(&finding);
        report.findings.push(finding);
        None
    }

    fn is_over(&self, report: &Report, until: Instant) -> bool {
        report.findings.len() >= self.most || Instant::now() >= until
    }

    /// Places one lie, and then up to `most`, in every way in the fair schedule, with and without a partition. A lie has
    /// at most one unusual option.
    pub fn enumerate(&self, most: usize, until: Instant, report: &mut Report, found: &mut dyn FnMut(&Finding)) {
        let is_taken = |kind: &str| self.kinds.iter().any(|(name, _)| *name == kind);
        let lies = steps::ALL
            .iter()
            .filter(|(step, kind, unusual)| matches!(step, Step::Lie(..)) && is_taken(kind) && *unusual <= 1);
        let placed = Vec::from_iter(lies.flat_map(|(lie, ..)| [3, SCHEDULE.len()].map(|at| (at, *lie))));
        let starts = Vec::from_iter(self.setups.iter().map(|setup| self.start(*setup)));
        for count in 1..=most {
            for index in 0..placed.len().saturating_pow(count as u32) {
                let chosen = Vec::from_iter(
                    (0..count).map(|digit| placed[index / placed.len().pow(digit as u32) % placed.len()]),
                );
                if !chosen.is_sorted_by_key(|(at, _)| *at) {
                    continue;
                }
                let mut steps = SCHEDULE.to_vec();
                chosen.into_iter().rev().for_each(|(at, lie)| steps.insert(at, lie));
                for steps in [steps.clone(), [&[Step::Cut], &steps[..]].concat()] {
                    for start in &starts {
                        if self.is_over(report, until) {
                            return;
                        }
                        self.try_trace(start, &steps, report, found);
                    }
                }
            }
            report.lies = Some(count);
        }
    }

    /// Tries every step about events, breadth first, up to `depth` of them. It goes on only from the first trace that
    /// brings a cloud into each situation, and tests progress only after those.
    pub fn deepen(&self, depth: usize, until: Instant, report: &mut Report, found: &mut dyn FnMut(&Finding)) {
        // The situations do not tell the correct clouds apart, so one of them is enough as a lone receiver.
        let mut moves = self.steps_about_events();
        moves.retain(|step| !matches!(step, Step::Lie(_, To::B, _) | Step::Replace(Side::B, _)));
        moves.sort_by_key(|step| !matches!(step, Step::Lie(_, To::Both, _)));

        for start in self.setups.iter().filter(|_| depth > 0).map(|setup| self.start(*setup)) {
            let mut known = BTreeSet::new();
            let mut traces = Vec::from_iter(OPENINGS.map(Vec::from));
            for _ in 0..depth {
                for trace in std::mem::take(&mut traces) {
                    let mut world = start.clone();
                    if trace.iter().try_for_each(|step| take(&mut world, *step)).is_err() {
                        continue;
                    }

                    for step in &moves {
                        if self.is_over(report, until) {
                            return;
                        }
                        let more = [*step, Step::Wait(Span::Moment)];
                        let mut next = world.clone();
                        let has_fault = more.iter().try_for_each(|step| take(&mut next, *step)).is_err();
                        report.steps += more.len() as u64;

                        let count = known.len();
                        known.extend(next.situations().into_iter().filter(|_| !has_fault));
                        let longer = [&trace[..], &more].concat();
                        if (has_fault || known.len() > count)
                            && self.try_trace(&start, &longer, report, found).is_some()
                        {
                            traces.push(longer);
                        }
                    }
                }
            }
        }
        report.depth = (depth > 0).then_some(depth);
    }

    fn steps_about_events(&self) -> Vec<Step> {
        let is_taken = |kind: &str| self.kinds.iter().any(|(name, _)| *name == kind);
        steps::ALL.iter().filter(|(step, kind, _)| step.is_about_events() && is_taken(kind)).map(|it| it.0).collect()
    }

    /// Takes so many walks. Most go on from the shortest trace that has left the clouds different in some way.
    pub fn walk(
        &self,
        (seed, count): (u64, u64),
        until: Instant,
        report: &mut Report,
        found: &mut dyn FnMut(&Finding),
    ) {
        let starts = Vec::from_iter(self.setups.iter().map(|setup| self.start(*setup)));
        let mut random = Rng::with_seed(seed);
        let mut kept: Vec<(usize, Vec<Step>)> = Vec::new();
        let mut places = BTreeMap::new();
        // The kept traces after which the liar has yet to help one cloud to seal, by their length.
        let mut unsealed = BTreeSet::<(usize, usize, bool)>::new();
        let about_events = self.steps_about_events();
        let bridges = self.kinds.iter().any(|(name, _)| *name == "bridge");

        for walk in 0..count {
            if self.is_over(report, until) {
                return;
            }
            let (start, steps) = match (walk % 4 == 0).then(|| unsealed.pop_first()).flatten() {
                Some((_, at, is_first)) => {
                    let bridge = Step::Lie(Act::Bridge, if is_first { To::A } else { To::B }, How::Whole);
                    (kept[at].0, [&kept[at].1[..], &[bridge]].concat())
                }
                None if walk % 4 == 1 && !about_events.is_empty() => self.draw_about_events(&mut random, &about_events),
                None => self.draw(&mut random, &kept),
            };

            let endings = self.try_trace(&starts[start], &steps, report, found).unwrap_or_default();
            for (length, ending) in (1..=MAX_STEPS).zip(endings) {
                let at = *places.entry(ending).or_insert(kept.len());
                let trace = (start, steps[..length].to_vec());
                match kept.get_mut(at) {
                    Some(known) if known.1.len() < length || *known == trace => continue,
                    Some(known) => *known = trace,
                    None => kept.push(trace),
                }
                if bridges && !matches!(steps[length - 1], Step::Lie(Act::Bridge, ..)) {
                    unsealed.extend([(length, at, true), (length, at, false)].into_iter().filter(|_| length > 2));
                }
            }
        }
    }

    /// A new trace, of which most steps are among `moves`. It comes with the index of its setup.
    fn draw_about_events(&self, random: &mut Rng, moves: &[Step]) -> (usize, Vec<Step>) {
        let mut steps = OPENINGS[random.usize(..OPENINGS.len())].to_vec();
        for _ in 0..LENGTHS[random.usize(..3)] {
            match random.u8(..6) {
                0 => steps.extend(steps::draw(random, &self.kinds, 1)),
                1 => steps.push(Step::Wait(Span::Moment)),
                _ => steps.push(moves[random.usize(..moves.len())]),
            }
        }
        (random.usize(..self.setups.len()), steps)
    }

    /// A new trace, or a variation of a short one among those that are kept. It comes with the index of its setup.
    fn draw(&self, random: &mut Rng, kept: &[(usize, Vec<Step>)]) -> (usize, Vec<Step>) {
        if kept.is_empty() || random.bool() {
            let count = LENGTHS[random.usize(..LENGTHS.len())];
            return (random.usize(..self.setups.len()), steps::draw(random, &self.kinds, count));
        }

        let candidates = (0..random.usize(1..8)).map(|_| &kept[random.usize(..kept.len())]);
        let (start, mut steps) = candidates.min_by_key(|(_, steps)| steps.len()).expect("there is one").clone();
        steps.retain(|_| random.u8(..12) > 0);
        let count = random.usize(1..4);
        for step in steps::draw(random, &self.kinds, count) {
            steps.insert(if random.bool() { steps.len() } else { random.usize(..=steps.len()) }, step);
        }
        (start, steps)
    }
}
