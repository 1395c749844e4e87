//! The invariants, which hold in every state, and progress, which is a predicate of a state.

use crate::cloud::Cloud;
use crate::liar::event_key;
use crate::steps::{Contest, Side};
use crate::world::{BOUND_MS, World, tenant};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use tercet_core::declared::ObjectId;
use tercet_core::events::{EventRecord, Level};
use tercet_core::genesis::CLOUDS;
use tercet_core::ids::{CloudId, Hash};
use tercet_core::records::Fatal;
use tercet_core::register::{self, Progress, link::Place};

/// How long after a correct cloud last wanted it a proposal may be executed, with a clock that is ten minutes off.
const MAX_PROPOSAL_AGE_MS: u64 = 30 * 60_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, clap::ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum Invariant {
    /// Sealed blocks agree
    Sealed,
    /// No register and no state machine stops
    Running,
    /// No correct cloud is convicted
    Innocent,
    /// FINAL and SEALED are permanent, and one content is SEALED
    Levels,
    /// Only the liar's vote can end a quarantine
    Quarantine,
    /// A certificate stays obtainable at its level
    Certificates,
    /// An executed proposal was recently wanted by a correct cloud
    Proposals,
    /// Lists and logs stay within their budgets
    Storage,
    /// The correct clouds execute changes and an outage, and confirm an event
    Progress,
    /// The liar can be replaced without --force
    Replacement,
    /// Its successor helps to seal, and can stand in for either other cloud
    Successor,
}

#[derive(Debug, Clone)]
pub struct Fault {
    pub invariant: Invariant,
    pub why: String,
}

impl Invariant {
    pub fn broken(self, why: impl Into<String>) -> Fault {
        Fault { invariant: self, why: why.into() }
    }
}

impl From<Fatal> for Fault {
    fn from(broken: Fatal) -> Self {
        Invariant::Running.broken(format!("a state machine stops: {broken}"))
    }
}

/// How the correct clouds went on at the end of a trace.
#[derive(Debug, Clone, Copy)]
pub enum Ending {
    /// They executed their changes in so many milliseconds.
    Progress(u64),
    /// They stopped where the manual allows it, and went on after the liar's replacement. If the liar had misled a
    /// cloud, that one was renewed too.
    AfterReplacement,
    /// They were no quorum, or an ignored fault came first.
    Unchecked,
}

/// What the correct clouds have reported so far.
#[derive(Clone, Default)]
pub struct Memory {
    /// The invariants that are not checked.
    pub skipped: BTreeSet<Invariant>,
    /// When a correct cloud last wanted each cloud's outage.
    pub wanted: BTreeMap<CloudId, u64>,
    /// Whether a lie under older rules excuses nothing after the switch.
    pub is_strict: bool,
    /// Whether the liar has lied before both correct clouds had switched.
    pub has_lied_before_switch: bool,
    /// Whether one correct cloud had sealed more than the other at the switch.
    pub has_sealed_alone: bool,
    /// The changes that a correct cloud has voted to execute before it got the switch.
    voted_before_switch: BTreeSet<Hash>,
    pub has_lost: bool,
    /// Whether that loss took the only mirror of some of the liar's leaves.
    pub has_lost_leaves: bool,
    /// Whether the liar has sent a burst of checkpoints that contradict each other.
    pub has_many_checkpoints: bool,
    outages: BTreeSet<CloudId>,
    sealed_blocks: BTreeMap<u64, Place>,
    sealed_events: BTreeMap<u64, Option<Hash>>,
    quarantined: BTreeSet<u64>,
    clouds: [Reported; CLOUDS],
}

#[derive(Clone, Default)]
struct Reported {
    /// The number of commands that the cloud had applied at its last check.
    index: u64,
    sealed: u64,
    levels: BTreeMap<u64, Level>,
    certificates: BTreeMap<u64, Level>,
}

impl Memory {
    /// Forgets what a cloud reported before it lost its state.
    pub fn forget(&mut self, cloud: usize) {
        self.clouds[cloud] = Reported::default();
    }

    fn ensure(&self, invariant: Invariant, holds: bool, why: impl FnOnce() -> String) -> Result<(), Fault> {
        if holds || self.skipped.contains(&invariant) { Ok(()) } else { Err(invariant.broken(why())) }
    }

    fn check_register(&mut self, at: usize, cloud: &Cloud, now: u64) -> Result<(), Fault> {
        let (me, register, before) = (cloud.id(), cloud.state.register(), self.clouds[at].sealed);
        self.ensure(Invariant::Sealed, register.sealed() >= before, || format!("{me} has unsealed a block"))?;
        let mut place = register.head().place;
        while let Some(link) = register::link_at(&cloud.records, &place)?.filter(|it| it.height >= before) {
            if link.height <= register.sealed() {
                let agrees = *self.sealed_blocks.entry(link.height).or_insert(place) == place;
                self.ensure(Invariant::Sealed, agrees, || {
                    format!("{me} has sealed a second block of height {}", link.height)
                })?;
            }
            place = link.parent;
        }
        self.clouds[at].sealed = register.sealed();
        let stopped = register.stopped();
        self.ensure(Invariant::Running, stopped.is_none(), || format!("{me} stops: {}", stopped.unwrap_or_default()))?;

        for about in cloud.state.genesis().clouds() {
            let outage = register::object(&cloud.records, &ObjectId::new("outage", about.as_str()))?;
            if let Some(outage) = outage
                && self.outages.insert(about.clone())
            {
                // Freshness counts until a correct cloud "voted to execute it" (guarantees.md). Older rules do not check
                // it, and the switch takes no vote back.
                let has_old_vote = !self.is_strict && self.voted_before_switch.contains(&outage.change);
                let is_recent = |wanted: &u64| has_old_vote || now - wanted <= MAX_PROPOSAL_AGE_MS;
                let why = || format!("{me} records that {about} is down, which no correct cloud has wanted lately");
                self.ensure(Invariant::Proposals, self.wanted.get(about).is_some_and(is_recent), why)?;
            }
        }
        Ok(())
    }

    fn check_event(
        &mut self,
        at: usize,
        cloud: &Cloud,
        (event, record): (u64, &EventRecord),
        liar: Option<&CloudId>,
    ) -> Result<(), Fault> {
        let (me, level) = (cloud.id(), record.level);
        let before = self.clouds[at].levels.insert(event, level).unwrap_or(Level::Pending);
        let why = || format!("event {event} was {before:?} at {me}, and is now {level:?}");
        self.ensure(Invariant::Levels, before < Level::Final || level >= before, why)?;
        self.ensure(Invariant::Quarantine, before != Level::Quarantined || level != Level::Pending, why)?;
        if level == Level::Sealed {
            let agrees = *self.sealed_events.entry(event).or_insert(record.settled) == record.settled;
            self.ensure(Invariant::Levels, agrees, || format!("{me} has a second SEALED content of event {event}"))?;
        }

        if level == Level::Quarantined {
            self.quarantined.insert(event);
        }
        let state = &cloud.state;
        let is_correct = |of, epoch| Some(of) != liar && !state.is_retired(epoch);
        let votes = record
            .votes
            .iter()
            .filter(|it| Some(it.vote.content) == record.settled && is_correct(&it.cloud, &it.epoch));
        let is_revived = self.quarantined.contains(&event)
            && state.genesis().is_quorum(state.genesis().set(votes.map(|it| &it.cloud)));
        // The liar can vote twice, or make a cloud that has not voted yet vote differently from what it showed.
        let is_forked = record.votes.iter().any(|it| Some(&it.cloud) == liar || state.is_retired(&it.epoch));
        let why = || format!("event {event} was QUARANTINED, and correct clouds have made it {level:?} at {me}");
        self.ensure(Invariant::Quarantine, !is_revived || is_forked, why)
    }
}

impl World {
    /// Checks the invariants at each cloud that has changed.
    pub fn check(&mut self) -> Result<(), Fault> {
        if !self.has_switched() {
            self.memory.has_sealed_alone =
                self.clouds[0].state.register().sealed() != self.clouds[1].state.register().sealed();
        }

        let replacements = |cloud: &Cloud| cloud.state.roots().updates().len();
        let latest = self.clouds.iter().map(replacements).max();
        for (at, cloud) in self.clouds.iter().enumerate() {
            // A cloud that has not heard of the replacement still has the liar's votes as current ones.
            let liar = (self.clouds.len() < CLOUDS || Some(replacements(cloud)) < latest).then_some(&self.third);
            let (memory, state, me) = (&mut self.memory, &cloud.state, cloud.id());
            if std::mem::replace(&mut memory.clouds[at].index, cloud.index) == cloud.index {
                continue;
            }
            if cloud.rules()? < self.setup.rules.1
                && let Some(voted) = cloud.seen().voted()
                && let Some(block) = register::link_at(&cloud.records, &voted)?
            {
                memory.voted_before_switch.extend(block.changes);
            }
            memory.check_register(at, cloud, self.now)?;
            for event in 0..self.events {
                let Some(tag) = state.tag(&tenant(), &event_key(event)) else { continue };
                if let Some(record) = state.record_of(&cloud.records, &tag)?.filter(|it| it.key.is_some()) {
                    memory.check_event(at, cloud, (event, &record), liar)?;
                }
            }

            for (other, opening) in self.clouds.iter().map(|it| (it.id(), it.state.opening(it.id()))) {
                let is_convicted = state.is_frozen(other) && state.opening(other) == opening;
                memory.ensure(Invariant::Innocent, !is_convicted, || format!("{me} has convicted {other}"))?;
            }
            let logs = state.openings().len();
            let fits = state.missing_body_count() <= state.limits().missing_bodies * (1 + logs)
                && state.signer_sets().len() <= 2 * state.limits().signer_sets * (1 + state.roots().updates().len());
            memory.ensure(Invariant::Storage, fits, || format!("{me} lists too many missing bodies or signer sets"))?;
        }
        Ok(())
    }

    /// Whether a fault is one of the older rules: it comes before the switch, or it may contradict a block that the liar
    /// had one cloud seal before it. "The switch does not undo what it did before" (guarantees.md).
    pub fn is_of_older_rules(&self, fault: &Fault) -> bool {
        !self.has_switched()
            || (self.may_be_misled() && matches!(fault.invariant, Invariant::Sealed | Invariant::Running))
    }

    fn may_be_misled(&self) -> bool {
        self.memory.has_lied_before_switch && self.memory.has_sealed_alone && !self.memory.is_strict
    }

    /// The cloud that refuses the others' blocks, because it alone has sealed one before the switch.
    fn misled_cloud(&self) -> Option<Side> {
        let register = |at: usize| self.clouds[at].state.register();
        let refuses =
            |at: usize| register(at).sealed() > register(1 - at).sealed() && !register(at).objections().is_empty();
        [Side::A, Side::B].into_iter().find(|at| self.may_be_misled() && refuses(*at as usize))
    }

    /// Builds each event's certificate as a node does, with what the other correct clouds hold. A checkpoint can
    /// overtake the leaves that it audits, so a certificate counts as lost only if the clouds `are_quiet`.
    pub fn check_certificates(&mut self, are_quiet: bool) -> Result<(), Fault> {
        let is_checked = self.has_switched() && !self.memory.skipped.contains(&Invariant::Certificates);
        for at in (0..self.clouds.len()).filter(|_| is_checked) {
            let Some(note) = self.clouds[at].note() else { continue };
            let Cloud { state, records, .. } = &self.clouds[at];
            for (event, key) in (0..self.events).map(|event| (event, event_key(event))) {
                let Some(view) = state.event(records, &tenant(), &key)? else { continue };
                let (tag, mut bodies, mut testimony) = (view.record.tag, Vec::new(), Vec::new());
                for other in self.clouds.iter().filter(|it| it.id() != state.me()) {
                    bodies.extend(other.state.bodies(&other.records, &[tag])?);
                    testimony.extend(other.state.full_testimony(&other.records, &tag)?);
                }
                let level =
                    state.certificate_from(records, &note, &tenant(), &key, &bodies, &testimony)?.map(|it| it.level);
                let before = self.memory.clouds[at].certificates.get(&event).copied();
                // The guarantees exempt these.
                if are_quiet
                    && level < before
                    && !view.record.marks.review
                    && !state.certificate_is_gone(records, &tenant(), &key)?
                {
                    let [before, level] = [before, level].map(|it| it.map_or("nothing".into(), |it| format!("{it:?}")));
                    let why =
                        format!("the certificate of event {event} at {} proved {before}, and now {level}", state.me());
                    return Err(Invariant::Certificates.broken(why));
                }

                // Of the checkpoints that arrive after a conviction, "only twelve are kept" (guarantees.md).
                let level = if self.memory.has_many_checkpoints { level.min(Some(Level::Final)) } else { level };
                self.memory.clouds[at].certificates.extend(level.max(before).map(|level| (event, level)));
            }
        }
        Ok(())
    }

    /// Runs until `holds`, which the correct clouds must reach in time.
    pub fn require(
        &mut self,
        invariant: Invariant,
        what: &str,
        holds: impl Fn(&Self) -> Result<bool, Fault>,
    ) -> Result<(), Fault> {
        let is_checked = !self.memory.skipped.contains(&invariant);
        match self.run(if is_checked { BOUND_MS } else { BOUND_MS / 6 }, holds)? {
            true => Ok(()),
            false => Err(invariant.broken(format!("90 s are not enough until {what}: {}", self.summary()))),
        }
    }

    fn have_executed(&self, change: &Hash) -> Result<bool, Fault> {
        for (_, Cloud { state, records, .. }) in
            self.clouds.iter().enumerate().filter(|(at, _)| self.stopped != Some(*at))
        {
            if !matches!(state.register().progress(records, change)?, Some(Progress::Done(_))) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Whether the correct clouds go on from here, and can replace the liar. It is silent, but for what it repeats.
    pub fn check_progress(&mut self) -> Result<Ending, Fault> {
        let begun = self.now;
        self.is_cut = false;
        self.switch(0)?;
        self.exchange(true)?;
        if !self.are_quorum() {
            return self.wait(10_000).map(|()| Ending::Unchecked);
        }

        let is_excused = self.may_need_replacement()?;
        let ending = match self.check_changes() {
            Ok(()) => Ending::Progress(self.now - begun),
            Err(fault) if self.memory.skipped.contains(&fault.invariant) => Ending::Unchecked,
            Err(fault) if is_excused && fault.invariant == Invariant::Progress => Ending::AfterReplacement,
            Err(fault) => return Err(fault),
        };
        self.outage = None;
        self.exchange(true)?;
        self.check_certificates(true)?;
        if self
            .memory
            .skipped
            .is_superset(&[Invariant::Quarantine, Invariant::Replacement, Invariant::Successor].into())
        {
            return Ok(ending);
        }

        if self.clouds.len() < CLOUDS {
            self.replace(0)?;
        }
        self.admit_successor()?;
        let Err(fault) = self.check_successor() else { return Ok(ending) };

        // The manual's last step is to renew a misled cloud (troubleshoot.md). What it alone had sealed is then gone.
        let Some(misled) = self.misled_cloud().filter(|_| fault.invariant == Invariant::Successor) else {
            return Err(fault);
        };
        let shared = self.clouds[1 - misled as usize].state.register().sealed();
        self.memory.sealed_blocks.retain(|height, _| *height <= shared);
        self.renew(misled as usize)?;
        self.check_successor().map(|()| Ending::AfterReplacement)
    }

    /// Whether the manual promises progress from this state only after the liar's replacement.
    fn may_need_replacement(&self) -> Result<bool, Fault> {
        // "A stop that a lie under older rules has caused may outlast the switch" (upgrade.md).
        if self.memory.has_lied_before_switch && !self.memory.is_strict {
            return Ok(true);
        }

        // The guarantees assume that "no cloud is Byzantine while another loses its state". The other cloud may be
        // locked by a vote that the renewed one never gets back.
        if self.memory.has_lost_leaves {
            return Ok(true);
        }

        // Likewise, a renewed cloud writes no block until it has the liar's history, so it cannot lead.
        for Cloud { state, records, .. } in &self.clouds {
            if state.lacks_history(records)? && state.lacks_history_of(records)? == [self.third.clone()] {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn check_changes(&mut self) -> Result<(), Fault> {
        let changes = [self.change(0, "first")?, self.change(1, "second")?];
        let event = self.event(1, Contest::Alone)?;
        self.outage = Some([(0, 10_000), (self.now + 500, 10_000)]);
        let outage = ObjectId::new("outage", self.third.as_str());
        self.require(Invariant::Progress, "two changes and an outage are executed, and an event is FINAL", |world| {
            let mut is_done = world.have_executed(&changes[0])? && world.have_executed(&changes[1])?;
            for Cloud { state, records, .. } in &world.clouds {
                is_done &= register::object(records, &outage)?.is_some();
                is_done &= state.level(records, &tenant(), &event)? >= Some(Level::Final);
            }
            Ok(is_done)
        })
    }

    fn check_successor(&mut self) -> Result<(), Fault> {
        let change = self.change(0, "third")?;
        self.require(Invariant::Successor, "a change is sealed after the replacement", |world| {
            let is_sealed = |it: &Cloud| it.state.register().sealed() == it.state.register().head().results.height;
            Ok(world.have_executed(&change)? && world.clouds.iter().all(is_sealed))
        })?;
        self.exchange(true)?;
        self.check_certificates(true)?;

        for stopped in 0..2 {
            let genesis = self.clouds[0].state.genesis();
            if genesis.is_quorum(genesis.set([self.clouds[1 - stopped].id(), &self.third])) {
                let mut world = self.clone();
                world.stopped = Some(stopped);
                let change = world.change(2, "fourth")?;
                let what = format!("a change is executed without {}", self.clouds[stopped].id());
                world.require(Invariant::Successor, &what, |world| world.have_executed(&change))?;
            }
        }
        Ok(())
    }

    /// In which respects the two correct clouds differ. Walks go on from states that are new in this.
    pub fn differences(&self) -> Vec<u8> {
        let facts = |cloud @ Cloud { state, .. }: &Cloud| {
            let voted = cloud.seen().voted().unwrap_or_default().number;
            let (register, liar) = (state.register(), state.opening(&self.third).map_or(0, |it| it.number));
            let counts = [
                register.waiting(),
                state.missing_body_count(),
                state.evidence_ids().len(),
                state.signer_sets().len(),
                state.lacks_history_of(&cloud.records).map_or(0, |it| it.len()),
            ];
            [register.head().place.number, register.sealed(), liar.into(), voted, voted >> 32, cloud.wall().0]
                .into_iter()
                .chain(counts.map(|it| it as u64))
        };
        let compared = facts(&self.clouds[0]).zip(facts(&self.clouds[1])).map(|(one, other)| one.cmp(&other) as u8);
        compared
            .chain([self.clouds[0].state.is_flagged(&self.third), self.clouds.len() == CLOUDS].map(u8::from))
            .collect()
    }

    /// One line about each correct cloud's register.
    pub fn summary(&self) -> String {
        let line = |Cloud { state, .. }: &Cloud| {
            let (register, head) = (state.register(), state.register().head());
            let (range, number) = (head.place.number >> 32, head.place.number as u32);
            let convicted =
                if state.is_flagged(&self.third) { format!(", does not count {}", self.third) } else { String::new() };
            let refusal = |(block, why): &(Place, _)| format!(", refuses block {} because {why}", block.number as u32);
            let refused = String::from_iter(register.objections().iter().take(1).map(refusal));
            format!(
                "{} is at height {} (number {range}.{number}), sealed {}, waiting {}, missing {}{convicted}{refused}",
                state.me(),
                head.results.height,
                register.sealed(),
                register.waiting(),
                state.missing_body_count(),
            )
        };
        Vec::from_iter(self.clouds.iter().map(line)).join("; ")
    }
}
