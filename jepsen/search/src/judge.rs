//! The invariants, which hold in every state, and progress, which is a predicate of a state.

use crate::auditor::{Auditor, Obtained};
use crate::cloud::Cloud;
use crate::exceptions::Violation;
use crate::liar::event_key;
use crate::steps::{Contest, Side};
use crate::world::{BOUND_MS, World, tenant};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use tercet_core::content::TenantSecret;
use tercet_core::declared::ObjectId;
use tercet_core::events::{EventRecord, Level, RecordedVote};
use tercet_core::genesis::CLOUDS;
use tercet_core::ids::{CloudId, Hash, Tag, TenantId};
use tercet_core::records::Fatal;
use tercet_core::register::{self, Progress, link::Place, waits::Position};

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
    /// No correct cloud audits two contradictory votes of the liar
    Audits,
    /// A double vote that both correct clouds hold, or that changes a level, convicts the liar
    Conviction,
    /// Only a double vote can end a quarantine
    Quarantine,
    /// A certificate verifies, and stays obtainable at its level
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
    /// Whether a lie under older rules excuses nothing.
    pub is_strict: bool,
    /// Whether the liar has lied before both correct clouds had switched.
    pub has_lied_before_switch: bool,
    /// Whether the liar had voted twice on an event by then.
    pub has_contradicted_before_switch: bool,
    /// Whether one correct cloud had sealed more than the other at the switch.
    pub has_sealed_alone: bool,
    /// The changes that a correct cloud has voted to execute before it got the switch.
    pub voted_before_switch: BTreeSet<Hash>,
    /// The changes that a correct cloud had voted to execute before a day passed, while an outage was still wanted.
    pub voted_in_time: BTreeSet<Hash>,
    pub has_lost: bool,
    /// Whether the liar has sent a burst of checkpoints that contradict each other.
    pub has_many_checkpoints: bool,
    pub auditor: Auditor,
    pub clouds: [Reported; CLOUDS],
    outages: BTreeSet<CloudId>,
    sealed_blocks: BTreeMap<u64, Place>,
    secrets: BTreeMap<TenantId, TenantSecret>,
    events: BTreeMap<u64, History>,
}

/// What one correct cloud has reported.
#[derive(Clone, Default)]
pub struct Reported {
    /// The number of commands that the cloud had applied at its last check.
    index: u64,
    sealed: u64,
    levels: BTreeMap<u64, Level>,
    pub certificates: BTreeMap<u64, Obtained>,
}

/// What any correct cloud has reported about one event.
#[derive(Clone, Default)]
struct History {
    /// The contents that were FINAL or SEALED, and `None` if the event was QUARANTINED.
    outcomes: BTreeSet<Option<Hash>>,
    sealed: Option<Hash>,
    liar_votes: Vec<RecordedVote>,
}

/// The first two of these votes that contradict each other.
fn contradiction<'a>(votes: impl IntoIterator<Item = &'a RecordedVote>) -> Option<[&'a RecordedVote; 2]> {
    let mut votes = votes.into_iter();
    let first = votes.next()?;
    Some([first, votes.find(|other| !other.says_the_same(first))?])
}

impl Memory {
    /// Forgets what a cloud reported before it lost its state.
    pub fn forget(&mut self, cloud: usize) {
        self.clouds[cloud] = Reported::default();
    }

    fn ensure(&self, invariant: Invariant, holds: bool, why: impl FnOnce() -> String) -> Result<(), Fault> {
        if holds || self.skipped.contains(&invariant) { Ok(()) } else { Err(invariant.broken(why())) }
    }

    fn check_register(&mut self, at: usize, cloud: &Cloud) -> Result<(), Fault> {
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
        self.ensure(Invariant::Running, stopped.is_none(), || format!("{me} stops: {}", stopped.unwrap_or_default()))
    }

    /// Under two secrets an id has two tags, and each can have its own SEALED content.
    fn check_tenants(&mut self, cloud: &Cloud) -> Result<(), Fault> {
        for tenant in cloud.state.tenants() {
            let agrees = *self.secrets.entry(tenant.id.clone()).or_insert(tenant.secret.clone()) == tenant.secret;
            let why = || format!("{} has a second secret of tenant {}", cloud.id(), tenant.id);
            self.ensure(Invariant::Levels, agrees, why)?;
        }
        Ok(())
    }

    fn check_levels(&mut self, at: usize, me: &CloudId, event: u64, record: &EventRecord) -> Result<(), Fault> {
        let level = record.level;
        let before = self.clouds[at].levels.insert(event, level).unwrap_or(Level::Pending);
        let why = || format!("event {event} was {before:?} at {me}, and is now {level:?}");
        self.ensure(Invariant::Levels, before < Level::Final || level >= before, why)?;
        self.ensure(Invariant::Quarantine, before != Level::Quarantined || level != Level::Pending, why)?;

        let history = self.events.entry(event).or_default();
        history.outcomes.extend((level != Level::Pending).then_some(record.settled));
        history.sealed = history.sealed.or(record.settled.filter(|_| level == Level::Sealed));

        let history = &self.events[&event];
        let why = || format!("{me} has a second SEALED content of event {event}");
        self.ensure(Invariant::Levels, level != Level::Sealed || history.sealed == record.settled, why)
    }
}

impl World {
    /// Checks the invariants at each cloud that has changed.
    pub fn check(&mut self) -> Result<(), Fault> {
        for at in 0..self.clouds.len() {
            let (memory, cloud) = (&mut self.memory, &self.clouds[at]);
            if std::mem::replace(&mut memory.clouds[at].index, cloud.index) == cloud.index {
                continue;
            }
            if cloud.rules()? < self.setup.rules.1
                && let Some(voted) = cloud.seen().voted()
                && let Some(block) = register::link_at(&cloud.records, &voted)?
            {
                memory.voted_before_switch.extend(block.changes);
            }

            memory.check_register(at, cloud)?;
            memory.check_tenants(cloud)?;
            self.check_outages(at)?;
            self.check_events(at)?;
            self.check_cloud(&self.clouds[at])?;
        }

        if !self.has_switched() {
            self.memory.has_sealed_alone =
                self.clouds[0].state.register().sealed() != self.clouds[1].state.register().sealed();
            self.memory.has_contradicted_before_switch =
                self.memory.events.values().any(|event| contradiction(&event.liar_votes).is_some());
        }
        Ok(())
    }

    fn check_outages(&mut self, at: usize) -> Result<(), Fault> {
        let Cloud { state, records, .. } = &self.clouds[at];
        for about in state.genesis().clouds() {
            let Some(outage) = register::object(records, &ObjectId::new("outage", about.as_str()))? else { continue };
            if !self.memory.outages.insert(about.clone()) {
                continue;
            }

            let is_allowed = self.memory.wanted.get(about).is_some_and(|&wanted| {
                self.is_recent(wanted) || self.excuses(Violation::OldProposal { change: outage.change })
            });
            let why =
                || format!("{} records that {about} is down, which no correct cloud has wanted lately", state.me());
            self.memory.ensure(Invariant::Proposals, is_allowed, why)?;
        }
        Ok(())
    }

    fn is_recent(&self, wanted: u64) -> bool {
        self.now - wanted <= MAX_PROPOSAL_AGE_MS
    }

    /// Remembers the changes that the correct clouds have voted to execute, if they are no quorum and an outage is still
    /// wanted.
    pub fn note_votes_in_time(&mut self) {
        if !self.are_quorum() && self.memory.wanted.values().any(|wanted| self.is_recent(*wanted)) {
            self.memory.voted_in_time.extend(self.clouds.iter().flat_map(|cloud| cloud.seen().voted_changes()));
        }
    }

    fn check_events(&mut self, at: usize) -> Result<(), Fault> {
        let Cloud { state, records, .. } = &self.clouds[at];
        let me = state.me();
        let successor = self.clouds.get(2).and_then(|it| it.state.head(&self.third)).map(|head| head.epoch);

        for event in 0..self.events {
            let Some(tag) = state.tag(&tenant(), &event_key(event)) else { continue };
            let Some(record) = state.record_of(records, &tag)? else { continue };
            let lies = || record.votes.iter().filter(|it| it.cloud == self.third && Some(it.epoch) != successor);

            let known = &mut self.memory.events.entry(event).or_default().liar_votes;
            for vote in lies() {
                if !known.iter().any(|it| it.epoch == vote.epoch && it.says_the_same(vote)) {
                    known.push(vote.clone());
                }
            }
            if record.key.is_some() {
                self.memory.check_levels(at, me, event, &record)?;
            }

            let History { outcomes, liar_votes, .. } = &self.memory.events[&event];
            let is_revived = outcomes.contains(&None) && outcomes.len() > 1 && contradiction(liar_votes).is_none();
            let why = || format!("event {event} was both QUARANTINED and FINAL, although no cloud has voted twice");
            self.memory.ensure(Invariant::Quarantine, !is_revived || self.excuses(Violation::Revived), why)?;

            // With this cloud's audits of both votes, the liar and the other correct cloud could seal two contents.
            let audited = lies().filter(|vote| state.audited_by(vote).holds_all(state.genesis().set([me])));
            let why = || format!("{me} has audited two contradictory votes of {} on event {event}", self.third);
            self.memory.ensure(Invariant::Audits, contradiction(audited).is_none(), why)?;
        }

        let why = || format!("{me} has kept a SEALED content only by its last check, and raises the alert");
        self.memory.ensure(Invariant::Levels, state.contradicted_seals(records, 1)?.is_empty(), why)
    }

    fn check_cloud(&self, Cloud { state, .. }: &Cloud) -> Result<(), Fault> {
        let me = state.me();
        for (other, opening) in self.clouds.iter().map(|it| (it.id(), it.state.opening(it.id()))) {
            let is_convicted = state.is_frozen(other) && state.opening(other) == opening;
            self.memory.ensure(Invariant::Innocent, !is_convicted, || format!("{me} has convicted {other}"))?;
        }

        let logs = state.openings().len();
        let fits = state.missing_body_count() <= state.limits().missing_bodies * (1 + logs)
            && state.signer_sets().len() <= 2 * state.limits().signer_sets * (1 + state.roots().updates().len());
        self.memory.ensure(Invariant::Storage, fits, || format!("{me} lists too many missing bodies or signer sets"))
    }

    /// The liar's double votes that both correct clouds mirror, also those on blocks and on invented events.
    fn double_votes(&self) -> Result<Vec<[RecordedVote; 2]>, Fault> {
        let faces = self.liar.iter().flat_map(|liar| &liar.faces);
        let held = |cloud: &Cloud, tag: &Tag| {
            let record = cloud.state.record_of(&cloud.records, tag)?;
            let votes = record.iter().flat_map(|record| record.mirrored_votes_of(&self.third));
            let votes = votes.filter(|vote| !cloud.state.is_retired(&vote.epoch));
            Ok::<_, Fault>(contradiction(votes).map(|votes| votes.map(Clone::clone)))
        };

        let mut found = Vec::new();
        for tag in BTreeSet::from_iter(faces.flat_map(|face| &face.branch.voted)) {
            if held(&self.clouds[0], tag)?.is_some() {
                found.extend(held(&self.clouds[1], tag)?);
            }
        }
        Ok(found)
    }

    /// Checks that both correct clouds have convicted the liar, if both hold a double vote of it, or if one has given an
    /// event two outcomes. They must have exchanged what they hold.
    fn check_convictions(&self) -> Result<(), Fault> {
        let held = self.double_votes()?;
        let held = held.iter().map(|votes| (votes.each_ref(), "that both correct clouds hold"));
        let split = self.memory.events.values().filter(|event| event.outcomes.len() > 1);
        let split = split.filter_map(|event| contradiction(&event.liar_votes));

        for (votes, which) in held.chain(split.map(|votes| (votes, "that gave an event two outcomes"))) {
            for cloud @ Cloud { state, .. } in &self.clouds[..2] {
                // The evidence against a replaced cloud stays, but its successor is not convicted.
                let is_replaced = votes.iter().all(|vote| state.is_retired(&vote.epoch));
                let is_convicted = state.is_flagged(&self.third) || (is_replaced && !state.evidence_ids().is_empty());
                let why = || format!("{} has not convicted {} for a double vote {which}", state.me(), self.third);
                let holds = is_convicted || self.excuses(Violation::Unconvicted(cloud, votes));
                self.memory.ensure(Invariant::Conviction, holds, why)?;
            }
        }
        Ok(())
    }

    /// The cloud that refuses the others' blocks, because it alone has sealed one.
    fn misled_cloud(&self) -> Option<Side> {
        let register = |at: usize| self.clouds[at].state.register();
        let refuses = |at: usize| register(at).sealed() > register(1 - at).sealed();
        [Side::A, Side::B].into_iter().find(|at| refuses(*at as usize))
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
            false => Err(invariant.broken(format!("75 s are not enough until {what}: {}", self.summary()))),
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
        if self.excuses(Violation::Clocks) {
            self.clouds.iter_mut().for_each(|cloud| cloud.wall_ahead = 0);
        }
        self.switch(0)?;
        self.exchange(true)?;
        if !self.are_quorum() {
            self.wait(10_000)?;
            self.check_convictions()?;
            return self.check_certificates(true).map(|()| Ending::Unchecked);
        }

        let is_excused = self.excuses(Violation::Stop);
        let ending = match self.check_changes() {
            Ok(()) => Ending::Progress(self.now - begun),
            Err(fault) if self.memory.skipped.contains(&fault.invariant) => Ending::Unchecked,
            Err(fault) if is_excused && fault.invariant == Invariant::Progress => Ending::AfterReplacement,
            Err(fault) => return Err(fault),
        };
        self.outage = None;
        self.exchange(true)?;
        self.check_convictions()?;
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
        let is_excused = fault.invariant == Invariant::Successor && self.excuses(Violation::RefusedBlocks);
        let Some(misled) = self.misled_cloud().filter(|_| is_excused) else { return Err(fault) };
        let shared = self.clouds[1 - misled as usize].state.register().sealed();
        self.memory.sealed_blocks.retain(|height, _| *height <= shared);
        self.renew(misled as usize)?;
        self.check_successor().map(|()| Ending::AfterReplacement)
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

    /// One line about each correct cloud's register.
    pub fn summary(&self) -> String {
        let line = |cloud @ Cloud { state, records, .. }: &Cloud| {
            let register = state.register();
            let Position { height, term, .. } = register.position();
            let convicted =
                if state.is_flagged(&self.third) { format!(", does not count {}", self.third) } else { String::new() };
            let wait =
                register.wait(state, records, cloud.wall()).map_or_else(|fatal| fatal.0, |wait| wait.to_string());
            format!(
                "{} is at height {height} in term {} of epochs {:?}, sealed {}, waiting {}, missing {}{convicted}: {wait}",
                state.me(),
                term.number,
                term.era.epochs,
                register.sealed(),
                register.waiting(),
                state.missing_body_count(),
            )
        };
        Vec::from_iter(self.clouds.iter().map(line)).join("; ")
    }
}
