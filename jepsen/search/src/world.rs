//! The two correct clouds, the liar or its successor, and the steps of the environment.

use crate::cloud::Cloud;
use crate::judge::{Fault, Invariant, Memory};
use crate::liar::{self, Liar, Roots};
use crate::steps::{
    Act, Burst, Claim, Clock, Contest, How, Prefix, Renewal, Side, Step, Subject, Successor, To, Whose,
};
use serde::Serialize;
use tercet_core::change::{Change, Operation, secret_content};
use tercet_core::command::Command;
use tercet_core::content::{Content, TenantSecret};
use tercet_core::declared::ObjectId;
use tercet_core::epochs::{self, MAX_EPOCHS, Opening};
use tercet_core::events::{self, Submission};
use tercet_core::genesis::{CLOUDS, Genesis, Voter};
use tercet_core::ids::{CloudId, EventKey, Hash, RequestId, TenantId};
use tercet_core::mirrors::LogChunk;
use tercet_core::register::{self, motion::DesiredState};
use tercet_core::roots::RootSignature;
use tercet_core::rules::{LATE_SUCCESSORS_SINCE, PEERS_SINCE, SEED_SINCE};
use tercet_core::tenants::{self, Confirm, SEED, Tenant, TenantSignature};
use tercet_core::time::DAY_MS;

pub const NAMES: [&str; CLOUDS] = ["aws", "azure", "gcp"];
/// The interval of timers and of messages between connected clouds.
const TICK_MS: u64 = 250;
/// The interval at which clouds relay and ask for what they lack.
pub const REPAIR_MS: u64 = 1_000;
/// How long anything may take that two correct clouds have to do.
pub const BOUND_MS: u64 = 75_000;
/// Rounds of messages after which clouds that still have news for each other never fall silent.
const MAX_ROUNDS: usize = 2_000;
const MAX_HABITS: usize = 3;

/// What a trace starts from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct Setup {
    /// The rules at the start, and those of the switch.
    pub rules: (u32, u32),
    /// The liar's index in the genesis.
    pub liar: usize,
    /// Whether the weights are 2/1/1, with a quorum of 3.
    pub is_weighted: bool,
}

#[derive(Clone)]
pub struct World {
    pub setup: Setup,
    /// The two correct clouds, and then the liar's successor while that is correct.
    pub clouds: Vec<Cloud>,
    pub third: CloudId,
    pub liar: Option<Liar>,
    pub memory: Memory,
    pub now: u64,
    pub is_cut: bool,
    /// A cloud that has been stopped.
    pub stopped: Option<usize>,
    /// The time from which each correct cloud next proposes the liar's outage, and its pause after that.
    pub outage: Option<[(u64, u64); 2]>,
    /// The number of events and of changes so far.
    pub events: u64,
    changes: u8,
    /// The account of the latest change.
    account: String,
    roots: Roots,
    /// The last lie, and those that the liar repeats.
    last_lie: Option<(Act, To, How)>,
    habits: Vec<(Act, To, How)>,
}

pub fn tenant() -> TenantId {
    TenantId::new("shop").expect("a valid name")
}

fn account_of(name: &str) -> String {
    serde_json::json!({ "keys": [liar::key(name).public()] }).to_string()
}

impl Setup {
    /// The correct clouds, and then the liar.
    pub fn names(&self) -> [&'static str; CLOUDS] {
        let mut names = NAMES;
        names[self.liar..].rotate_left(1);
        names
    }
}

impl World {
    /// Three clouds that have sealed their first administrator. One of them then becomes the liar.
    pub fn new(setup: Setup) -> Result<Self, Fault> {
        let id = |name: &str| CloudId::new(name).expect("a valid name");
        let roots = Roots::from(NAMES.map(|name| (id(name), liar::key(name))));
        let weight = |name| 1 + u32::from(setup.is_weighted && name == NAMES[0]);
        let voters =
            NAMES.map(|name| Voter { cloud: id(name), weight: weight(name), root_key: roots[&id(name)].public() });
        let genesis = Genesis { voters: voters.into(), quorum: 2 + u32::from(setup.is_weighted), nonce: [7; 32] };
        let genesis = if setup.rules.0 >= PEERS_SINCE { genesis.starting_with(setup.rules.0) } else { genesis };
        let (clouds, liar, memory, is_cut, stopped, outage, events, changes, account, last_lie, habits) =
            Default::default();
        let (third, now) = (id(NAMES[setup.liar]), 60_000);
        let mut world = Self {
            setup,
            clouds,
            third,
            liar,
            memory,
            now,
            is_cut,
            stopped,
            outage,
            events,
            changes,
            account,
            roots,
            last_lie,
            habits,
        };
        for name in setup.names() {
            let cloud = world.start(&genesis, &id(name), 0, Vec::new())?;
            world.clouds.push(cloud);
        }
        world.exchange(true)?;

        let administrators = ("administrators", "cluster", r#"{"accounts":["ann"]}"#);
        world.seal_change(&[("account", "ann", &account_of("ann")), administrators])?;
        if world.has_seed() {
            let seed = secret_content(&[5; 32]);
            let spec = serde_json::json!({ "secret": seed.key.id() }).to_string();
            world.submit(0, "ann", seed)?;
            world.seal_change(&[(SEED, "cluster", &spec)])?;
        }
        world.corrupt();
        Ok(world)
    }

    fn seal_change(&mut self, puts: &[(&str, &str, &str)]) -> Result<(), Fault> {
        let before = self.clouds[0].state.register().sealed();
        self.submit_change(0, "ann", puts)?;

        let is_sealed = |world: &Self| Ok(world.clouds.iter().all(|it| it.state.register().sealed() > before));
        match self.run(BOUND_MS, is_sealed)? {
            true => Ok(()),
            false => Err(Invariant::Progress.broken("three correct clouds do not seal their first blocks")),
        }
    }

    /// A cloud without state, which opens the epoch with this number. The operator has given it the `known` keys.
    fn start(&self, genesis: &Genesis, id: &CloudId, number: u32, mut known: Vec<Opening>) -> Result<Cloud, Fault> {
        let fed = genesis.fed_id();
        let mut cloud = Cloud::new(genesis, id, liar::key(&format!("{id} {number}")), self.now);
        self.clouds.iter().take(1).for_each(|first| cloud.state.set_limits(first.state.limits()));
        let rules =
            self.clouds.iter().map(Cloud::rules).try_fold(self.setup.rules.0, |most, it| it.map(|it| it.max(most)))?;
        cloud.apply(Command::Register(register::Command::Learn { rules }))?;
        let keys = vec![liar::key("ann").public()];
        let secret = TenantSecret([3; 32]);
        let tenant = Tenant { id: tenant(), secret, confirm: Confirm::Auto, keys, unsigned: false, max_pending: 1_000 };
        cloud.apply(Command::Tenants(tenants::Command::Put(tenant)))?;

        let opening = liar::certify(&fed, &self.roots[id], (id, number), (&cloud.signer.0, &cloud.signer.1));
        cloud.take_keys(id, known.iter().filter(|it| it.is_root_update()).cloned().collect(), None)?;
        cloud.apply(Command::Epochs(epochs::Command::Open(opening.clone())))?;
        known.push(opening);
        cloud.approval = Some(liar::approve(&fed, &self.roots, id, &known));
        Ok(cloud)
    }

    /// Hands the third cloud's keys to the liar.
    fn corrupt(&mut self) {
        let third = self.clouds.pop().expect("the third cloud runs");
        self.liar = Liar::new(third.seen(), vec![third.signer.clone()], self.roots.clone());
        self.memory.forget(2);
    }

    pub fn step(&mut self, step: Step) -> Result<(), Fault> {
        match step {
            Step::Lie(act, to, how) => {
                self.last_lie = Some((act, to, how));
                self.memory.has_lied_before_switch |= !self.has_switched();
                self.memory.has_many_checkpoints |= act == Act::Burst(Burst::Checkpoints);
                self.lie(act, to, how)?;
            }
            Step::Repeat => self.habits.extend(self.last_lie.take().filter(|_| self.habits.len() < MAX_HABITS)),
            Step::Change(at, contest) => {
                let name = format!("c{}", self.changes);
                self.change(at as usize, &name)?;
                if contest == Contest::Contested {
                    self.change(1 - at as usize, &name)?;
                }
            }
            Step::Delegate(at) => {
                let by = self.account.clone();
                self.submit_change(at as usize, &by, &[("account", "other", "{}")])?;
            }
            Step::Event(at, contest) => _ = self.event(at as usize, contest)?,
            Step::Propose(at, subject) => {
                let about = if subject == Subject::Liar { &self.third } else { self.clouds[1 - at as usize].id() };
                let wish = self.wish(at as usize, &about.clone())?;
                self.clouds[at as usize].propose(&wish)?;
            }
            Step::Send(_) if self.is_cut => {}
            Step::Send(from) => {
                let [from, to] = self.pair(from as usize, 1 - from as usize);
                to.read(from)?;
            }
            Step::Wait(span) => self.wait([500, 2_000, 7_000, 25_000, 70_000][span as usize])?,
            Step::Cut | Step::Heal => self.is_cut = step == Step::Cut,
            Step::Skew(at, Clock::Term) => self.clouds[at as usize].log_ahead += 8_000,
            Step::Skew(at, clock) => {
                self.clouds.iter_mut().for_each(|cloud| cloud.wall_ahead = 0);
                self.clouds[at as usize].wall_ahead = [-600_000, 600_000, 240_000][clock as usize];
            }
            Step::Day => {
                self.settle()?;
                self.pass_a_day()?;
            }
            Step::Stop(at) => self.stop_for_a_day(at as usize)?,
            Step::Restart(at) => self.clouds[at as usize].restart()?,
            Step::Lose(at, claim) => self.lose(at, claim)?,
            Step::Replace(at, successor) if self.may_replace() && self.has_switched() => {
                self.replace(at as usize)?;
                if successor != Successor::Starts {
                    self.admit_successor()?;
                }
                if successor == Successor::Lies {
                    self.corrupt();
                }
            }
            Step::Replace(..) => {}
            Step::Switch(at) => self.switch(at as usize)?,
        }
        self.check()
    }

    fn pair(&mut self, one: usize, other: usize) -> [&mut Cloud; 2] {
        self.clouds.get_disjoint_mut([one, other]).expect("two clouds")
    }

    // ---- the liar ----

    fn lie(&mut self, act: Act, to: To, how: How) -> Result<(), Fault> {
        // The operator approves no renewal of a cloud that is being replaced.
        let is_void = self.clouds.len() == CLOUDS && matches!(act, Act::Renew(Renewal::Approved, _));
        let Some(mut liar) = self.liar.clone().filter(|_| !is_void) else { return Ok(()) };
        // A receiver answers with votes of its own, which a correct cloud would audit in turn.
        for _ in 0..1 + usize::from(act == Act::Serve) + 2 * usize::from(act == Act::Bridge) {
            if act == Act::Bridge {
                self.relay(Prefix::All, To::Both, how)?;
            }
            liar.act(act, to, how, [self.clouds[0].seen(), self.clouds[1].seen()]);
            for side in to.sides().filter(|_| how != How::Later) {
                self.deliver(&liar, side, act, how)?;
            }
        }
        if let Act::Relay(prefix) = act {
            self.relay(prefix, to, how)?;
        }

        // Keys that nobody takes would only silence the liar.
        let is_taken = |side: usize| self.clouds[side].state.serial_of(&liar.faces[side].note()).is_some();
        if !matches!(act, Act::Renew(..) | Act::Signers(_)) || how == How::Later || to.sides().any(is_taken) {
            self.liar = Some(liar);
        }
        Ok(())
    }

    fn deliver(&mut self, liar: &Liar, side: usize, act: Act, how: How) -> Result<(), Fault> {
        let (cloud, face, from) = (&mut self.clouds[side], &liar.faces[side], &self.third);
        if matches!(act, Act::Relay(_))
            || self.stopped == Some(side)
            || cloud.state.roots().first_epoch(from) > face.epoch
        {
            return Ok(());
        }
        cloud.take_keys(from, face.keys.clone(), face.approval.as_ref())?;
        let epoch = face.origin().epoch;
        if !matches!(act, Act::Recall(_)) && cloud.state.epoch_to_pull(&cloud.records, from, from)? == Some(epoch) {
            let chunk = face.chunk(cloud.state.log_size(from, &epoch).unwrap_or(0), how);
            chunk.map_or(Ok(true), |chunk| cloud.take_chunk(from, chunk))?;
        }
        for note in &face.earlier {
            cloud.take_chunk(from, LogChunk::of_note(note.clone()))?;
        }
        let was_asked = !cloud.state.is_flagged(from);
        for (evidence, body) in &face.evidence {
            cloud.accuse(Some(evidence.clone()))?;
            cloud.take_bodies(from, Vec::from_iter(body.clone()))?;
        }
        if let Some(statement) = face.testimony.clone().filter(|_| was_asked) {
            cloud.take_testimony(from, statement)?;
        }
        if let Some(message) = &face.orders.message {
            cloud.take_message(from, message)?;
        }
        if act == Act::Supply {
            let missing = cloud.state.missing_bodies(usize::MAX);
            let mut bodies = Vec::from_iter(missing.iter().flat_map(|tag| face.bodies(tag)));
            let [cloud, peer] = self.clouds.get_disjoint_mut([side, 1 - side]).expect("two clouds");
            bodies.extend(peer.state.bodies(&peer.records, &missing)?);
            cloud.take_bodies(from, bodies)?;
        }
        Ok(())
    }

    fn relay(&mut self, prefix: Prefix, to: To, how: How) -> Result<(), Fault> {
        let liar = self.third.clone();
        if self.clouds.len() == CLOUDS || self.stopped.is_some() {
            return Ok(());
        }
        for side in to.sides() {
            let [cloud, peer] = self.pair(side, 1 - side);
            let Some(mut note) = peer.note() else { continue };
            let Some(have) = cloud.state.log_size(peer.id(), &note.body.origin.epoch) else { continue };
            if prefix == Prefix::Checkpoint {
                let known = cloud.state.note(peer.id()).map(|it| &it.body);
                let mut bodies = (0..peer.index).filter_map(|index| peer.state.note_body_at(index));
                let next = bodies.find(|it| it.size >= have && known.is_none_or(|known| !known.grew_from(it)));
                note = next.map_or(note, |body| peer.sign(body.clone()));
            }
            let mut limits = peer.state.limits();
            limits.chunk_leaves = if prefix == Prefix::Leaf || how == How::Cut { 1 } else { 64 };
            let mut sender = peer.state.clone();
            sender.set_limits(limits);
            if let Some(mut chunk) = sender.log_chunk(&peer.records, peer.id(), have, &note)? {
                chunk.bodies.retain(|_| how != How::Bare);
                cloud.take_chunk(&liar, chunk)?;
            }
        }
        Ok(())
    }

    // ---- users and operators ----

    fn submit(&mut self, at: usize, by: &str, content: Content) -> Result<(), Fault> {
        let cloud = &mut self.clouds[at];
        let signature = Some(TenantSignature::sign(cloud.state.roots().fed_id(), &content.hash(), &liar::key(by)));
        let items = vec![Submission { content, signature }];
        cloud.apply(Command::Events(events::Command::Submit { created_at: cloud.wall(), items }))?;
        Ok(())
    }

    fn submit_change(&mut self, at: usize, by: &str, puts: &[(&str, &str, &str)]) -> Result<Hash, Fault> {
        let put = |(kind, name, spec): &(&str, &str, &str)| Operation {
            kind: (*kind).into(),
            name: (*name).into(),
            replaces: None,
            spec: serde_json::from_str(spec).ok(),
        };
        let (key, nonce, operations) =
            (liar::key(by).public(), RequestId([self.changes; 16]), puts.iter().map(put).collect());
        let mut change = Change { after: 0, key, nonce, operations, roots: Vec::new(), why: String::new() };
        if self.changes == 0 {
            let message = change.root_message(self.clouds[at].state.roots().fed_id());
            change.roots.extend(
                self.roots.iter().map(|(by, root)| RootSignature { cloud: by.clone(), signature: root.sign(&message) }),
            );
        }
        self.changes += 1;
        let content = change.content();
        let id = content.key.id().parse().expect("a change's id is a hash");
        let cloud = &self.clouds[at];
        if by == "ann" || register::admits(&cloud.records, cloud.state.genesis(), &content, &key)?.is_ok() {
            self.submit(at, by, content)?;
        }
        Ok(id)
    }

    fn has_seed(&self) -> bool {
        self.setup.rules.0 >= SEED_SINCE
    }

    /// Submits a change that creates the account with this name, and a tenant if the cluster has a seed.
    pub fn change(&mut self, at: usize, name: &str) -> Result<Hash, Fault> {
        self.account = name.into();
        let (account, tenant) = (account_of(name), format!("tenant-{name}"));
        let mut puts = vec![("account", name, account.as_str())];
        if self.has_seed() {
            puts.push(("tenant", &tenant, r#"{"confirm":"auto","keys":[],"maxPending":1,"unsigned":true}"#));
        }
        self.submit_change(at, "ann", &puts)
    }

    pub fn event(&mut self, at: usize, contest: Contest) -> Result<EventKey, Fault> {
        let key = liar::event_key(self.events);
        self.events += 1;
        for at in [at, 1 - at].into_iter().take(1 + contest as usize) {
            let (content_type, payload) = ("application/json".into(), at.to_string().into_bytes());
            let (attributes, supersedes) = Default::default();
            self.submit(
                at,
                "ann",
                Content { tenant: tenant(), key: key.clone(), attributes, content_type, payload, supersedes },
            )?;
        }
        Ok(key)
    }

    /// A cloud's wish that another is recorded as down.
    fn wish(&mut self, at: usize, about: &CloudId) -> Result<DesiredState, Fault> {
        self.memory.wanted.insert(about.clone(), self.now);
        let (id, why) = (ObjectId::new("outage", about.as_str()), self.clouds[at].id().to_string());
        Ok(DesiredState { id, replaces: None, spec: Some(br#"{"health":"down"}"#.to_vec()), why, fresh_ms: 5_000 })
    }

    pub fn has_switched(&self) -> bool {
        self.clouds.iter().all(|cloud| cloud.rules() == Ok(self.setup.rules.1))
    }

    pub fn switch(&mut self, at: usize) -> Result<(), Fault> {
        if self.clouds[at].rules()? < self.setup.rules.1 {
            self.clouds[at].apply(Command::Register(register::Command::Learn { rules: self.setup.rules.1 }))?;
        }
        Ok(())
    }

    /// Renews a correct cloud once the other has all of its log. Otherwise the loss and the liar would be two faults.
    fn lose(&mut self, at: Side, claim: Claim) -> Result<(), Fault> {
        if self.memory.has_lost || self.clouds.iter().any(|it| !it.state.may_vote()) {
            return Ok(());
        }
        self.settle()?;
        self.memory.has_lost = true;
        self.renew(at as usize)?;
        self.lie(Act::Close(claim), To::Both, How::Whole)?;
        self.lie(Act::Audit(Claim::True, Whose::Both), To::Both, How::Whole)?;
        self.exchange(true)?;
        self.lie(Act::Accept(Whose::Own), To::Both, How::Whole)
    }

    /// Starts a correct cloud again without its state, in its next epoch.
    pub fn renew(&mut self, at: usize) -> Result<(), Fault> {
        let state = &self.clouds[at].state;
        let number = state.opening(state.me()).map_or(0, |it| it.number + 1);
        self.clouds[at] = self.start(state.genesis(), state.me(), number, state.trusted_keys())?;
        self.memory.forget(at);
        self.exchange(true)
    }

    /// Whether the two correct clouds vote, and form a quorum.
    pub fn are_quorum(&self) -> bool {
        let genesis = self.clouds[0].state.genesis();
        genesis.is_quorum(genesis.set(self.clouds[..2].iter().filter(|it| it.state.may_vote()).map(Cloud::id)))
    }

    fn may_replace(&self) -> bool {
        self.clouds.len() < CLOUDS && self.are_quorum() && self.clouds[0].state.roots().updates().len() < 2
    }

    /// The first reason why `tercetd renew --replace` would need `--force`.
    pub fn objection(&self) -> Result<Option<String>, Fault> {
        for Cloud { state, records, .. } in &self.clouds {
            let mut lacking = state.lacks_bodies_of(records)?.into_iter().chain(state.lacks_history_of(records)?);
            if let Some(of) = lacking.find(|of| *of != self.third) {
                return Ok(Some(format!("{} says that it lacks data of {of}", state.me())));
            }
        }
        Ok(None)
    }

    /// Commits the liar's replacement at one cloud, and starts the successor.
    pub fn replace(&mut self, at: usize) -> Result<(), Fault> {
        self.is_cut = false;
        self.habits.clear();
        let is_allowed = |world: &Self| Ok(world.objection()?.is_none());
        if !self.run(10 * REPAIR_MS, is_allowed)? {
            // The operator corrects the clocks, and waits until they reach the register's time.
            self.clouds.iter_mut().for_each(|cloud| cloud.wall_ahead = 0);
            self.pass(600_000);
        }
        if !self.run(BOUND_MS, is_allowed)? {
            let why = self.objection()?.unwrap_or_default();
            return Err(Invariant::Replacement.broken(format!("the replacement needs --force: {why}")));
        }

        let (third, mut roots) = (self.third.clone(), self.clouds[at].state.roots().clone());
        let accepted = self.clouds.iter().flat_map(|it| it.state.accepted_keys()).filter(|it| it.cloud == third);
        // The operator's folder has every epoch that it has approved.
        let approved = self.liar.iter().flat_map(|liar| &liar.faces).flat_map(|face| {
            face.keys.iter().filter(|keys| face.approval.as_ref().is_some_and(|it| it.approves(&roots, keys))).cloned()
        });
        let kept = epochs::kept_by_replacement(&Vec::from_iter(accepted.chain(approved)));
        let (number, fed) = (epochs::successor_epoch(&roots, &third, &kept), *roots.fed_id());
        let root = liar::key(&format!("root {number}"));
        let mut update = roots.draft(&third, root.public(), kept.iter().map(|it| it.bytes(&fed)), Some(number));
        self.roots.iter().filter(|(by, _)| **by != third).for_each(|(by, root)| update.sign(&fed, by, root));
        self.roots.insert(third.clone(), root);

        let refused = |why: String| Invariant::Replacement.broken(format!("the root update is refused: {why}"));
        if number >= MAX_EPOCHS && self.clouds[at].rules()? < LATE_SUCCESSORS_SINCE {
            return Err(refused(format!("{third} has used all its epoch numbers")));
        }
        roots.push(update.clone()).map_err(|error| refused(error.to_string()))?;
        let command = Command::Epochs(epochs::Command::UpdateRoots(Box::new(update)));
        self.clouds[at].apply(command)?.reply.map_err(|error| refused(error.to_string()))?;
        let successor = self.start(roots.genesis(), &third, number, roots.openings().collect())?;
        self.clouds.push(successor);
        Ok(())
    }

    pub fn admit_successor(&mut self) -> Result<(), Fault> {
        let counts =
            |world: &Self| Ok(world.clouds.iter().all(|it| it.state.may_vote() && !it.state.is_flagged(&world.third)));
        self.require(Invariant::Replacement, "the successor's votes count", counts)
    }

    // ---- time and messages ----

    fn pass(&mut self, ms: u64) {
        self.now += ms;
        self.clouds.iter_mut().for_each(|cloud| cloud.now = self.now);
    }

    fn pass_a_day(&mut self) -> Result<(), Fault> {
        self.note_votes_in_time();
        self.pass(DAY_MS);
        self.wait(TICK_MS)
    }

    /// Stops a cloud, whatever it is doing. The clock of its Raft log stands still meanwhile.
    fn stop_for_a_day(&mut self, at: usize) -> Result<(), Fault> {
        let since = self.now;
        self.stopped = Some(at);
        self.wait(REPAIR_MS)?;
        self.pass_a_day()?;

        self.stopped = None;
        self.clouds[at].log_ahead -= (self.now - since).cast_signed();
        Ok(self.clouds[at].restart()?)
    }

    pub fn wait(&mut self, ms: u64) -> Result<(), Fault> {
        self.run(ms, |_| Ok(false)).map(drop)
    }

    /// Connects the correct clouds until neither has a change waiting, or for as long as that may take.
    fn settle(&mut self) -> Result<(), Fault> {
        self.is_cut = false;
        self.wait(REPAIR_MS)?;
        self.run(BOUND_MS, |world| Ok(world.clouds.iter().all(|it| it.state.register().waiting() == 0)))?;
        self.exchange(true)
    }

    /// The number of commands that the clouds have applied.
    pub fn applied(&self) -> u64 {
        self.clouds.iter().map(|cloud| cloud.index).sum()
    }

    /// Alternates messages and due timers, for at most `ms`. Returns whether `is_done` came true.
    pub fn run(&mut self, ms: u64, is_done: impl Fn(&Self) -> Result<bool, Fault>) -> Result<bool, Fault> {
        let (end, mut quiet_at) = (self.now + ms, None);
        loop {
            let repairs = self.now.is_multiple_of(REPAIR_MS);
            if repairs || quiet_at != Some(self.applied()) {
                for (act, to, how) in self.habits.clone() {
                    self.lie(act, to, how)?;
                }
                self.exchange(repairs)?;
                if is_done(self)? {
                    return Ok(true);
                }
                quiet_at = Some(self.applied());
            }
            if self.now >= end {
                return Ok(false);
            }

            self.pass(TICK_MS);
            for at in (0..self.clouds.len()).filter(|at| self.stopped != Some(*at)).collect::<Vec<_>>() {
                self.propose_outage(at)?;
                let cloud = &mut self.clouds[at];
                if cloud.state.register().due().is_some_and(|due| due <= cloud.clock()) {
                    cloud.apply(Command::Register(register::Command::Go { at: cloud.wall() }))?;
                }
            }
        }
    }

    /// Does what a node's controller does while it sees the liar down.
    fn propose_outage(&mut self, at: usize) -> Result<(), Fault> {
        let Some(&(due, pause)) = self.outage.as_ref().and_then(|it| it.get(at)) else { return Ok(()) };
        let wish = self.wish(at, &self.third.clone())?;
        let cloud = &mut self.clouds[at];
        let (state, records, wall) = (&cloud.state, &cloud.records, cloud.wall());
        if register::object(records, &wish.id)?.is_some() {
            return Ok(());
        }
        if due <= self.now
            || wish.is_shared(state, records, cloud.clock(), state.register().proposal_time(records, wall)?)?
        {
            self.outage.iter_mut().for_each(|it| it[at] = (self.now + pause, DAY_MS.min(2 * pause)));
            cloud.propose(&wish)?;
        }
        Ok(())
    }

    /// Lets connected clouds talk until none has news. With `repairs`, they also ask for what they lack.
    pub fn exchange(&mut self, repairs: bool) -> Result<(), Fault> {
        let running = Vec::from_iter((0..self.clouds.len()).filter(|at| self.stopped != Some(*at)));
        let mut links = Vec::from_iter(running.iter().flat_map(|to| running.iter().map(move |from| (*to, *from))));
        links.retain(|(to, from)| to != from && !(self.is_cut && to + from == 1));
        for _ in 0..MAX_ROUNDS {
            let before = self.applied();
            for &(to, from) in &links {
                let [to, from] = self.pair(to, from);
                to.read(from)?;
            }
            if repairs && self.applied() == before {
                running.iter().try_for_each(|to| self.repair(*to, &links))?;
            }
            self.check()?;
            if self.applied() == before {
                return Ok(());
            }
        }
        Err(Invariant::Storage.broken("the correct clouds never fall silent"))
    }

    /// Lets a cloud ask the others for what it lacks. The liar has its turns, and answers only by `Act::Supply`.
    fn repair(&mut self, to: usize, links: &[(usize, usize)]) -> Result<(), Fault> {
        let peers = Vec::from_iter(links.iter().filter(|link| link.0 == to).map(|link| link.1));
        let mut connected = Vec::from_iter(peers.iter().map(|from| self.clouds[*from].id().clone()));
        connected.extend((self.clouds.len() < CLOUDS).then(|| self.third.clone()));
        connected.sort();
        let mut due = self.clouds[to].due_bodies(&connected)?;

        for from in peers {
            let third = self.clouds.get(CLOUDS - to - from).map_or(&self.third, Cloud::id).clone();
            let [to, from] = self.pair(to, from);
            let turn = connected.binary_search(from.id()).expect("it is connected");
            to.repair(from, &third, &Vec::from_iter(std::mem::take(&mut due[turn])))?;
        }
        Ok(())
    }
}
