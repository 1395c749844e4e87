//! An abstract model of a queue whose home moves twice (`state-machine/src/queues/fence.rs`). A producer sends two messages of one
//! group, and consumers receive and acknowledge them. Each retries at any cloud that takes itself for the home. One cloud may lose
//! its state. Each [`Flaw`] removes one rule.
//!
//! The model runs none of the product's code. No cloud lies or serves alone, no lease runs out, and a parcel carries its sender's
//! whole state at once.

use super::clouds::Clouds;
use super::federation::NAMES;
use super::run::{Bounds, Explored, INVARIANTS, Limits, Outcome, Progress, explore};
use stateright::{Model, Property};
use std::sync::Arc;

/// The most requests of a run, including retries.
const REQUESTS: u8 = 4;
const LOST: &str = "the home lacks a confirmed change";
const TWICE: &str = "two consumers hold one message";
const REORDERED: &str = "a message overtakes another";
const SURVIVES: &str = "a lease is acknowledged two homes later";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Flaw {
    NoPromise,
    NoRecovery,
    NoPlacing,
}

#[derive(Debug, Clone, Copy)]
pub struct Config {
    pub name: &'static str,
    pub about: &'static str,
    pub flaw: Option<Flaw>,
    reaches: &'static str,
}

pub const CONFIGS: [Config; 4] = [
    Config {
        name: "queue",
        about: "a queue's home moves twice, and a cloud is renewed",
        flaw: None,
        reaches: SURVIVES,
    },
    Config {
        name: "queue-no-promise",
        about: "a cloud confirms a former home",
        flaw: Some(Flaw::NoPromise),
        reaches: TWICE,
    },
    Config {
        name: "queue-no-recovery",
        about: "a renewed cloud counts at once",
        flaw: Some(Flaw::NoRecovery),
        reaches: LOST,
    },
    Config {
        name: "queue-no-placing",
        about: "a former home's late message keeps its place",
        flaw: Some(Flaw::NoPlacing),
        reaches: REORDERED,
    },
];

/// A token, an epoch and a position.
type Stamp = (u8, u8, u8);

/// A merge keeps the greater of two.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Message {
    has_ended: bool,
    changed: Stamp,
    placed: Stamp,
    follows: Stamp,
    attempt: Option<u8>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Request {
    Publish { id: u8 },
    Receive { id: u8, attempt: u8 },
    Acknowledge { id: u8 },
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
struct Cloud {
    token: u8,
    epoch: u8,
    has_merged: bool,
    lacks_tokens: bool,
    lacks_copies: bool,
    messages: [Option<Message>; 2],
    /// The request that waits for a second cloud.
    waiting: Option<Request>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct World {
    /// By token.
    homes: [u8; 3],
    clouds: [Cloud; 3],
    requests: u8,
    /// What the clients were told: how many messages are published, and for each the attempt and the token of its delivery.
    published: u8,
    delivered: [Option<(u8, u8)>; 2],
    acknowledged: [bool; 2],
    shows: Option<&'static str>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    ExecuteMove,
    Serve(Request),
    StoreParcelOf(usize),
    MergeJournalOf(usize),
    LoseState,
    Recover,
}

pub fn run(config: Config, limits: Limits, progress: impl FnMut(Progress) + Send) -> Outcome {
    let mut outcome = explore(config, limits, progress);
    outcome.complete &= config.flaw.is_none();
    outcome
}

impl Cloud {
    fn held(&self, id: usize) -> Option<Message> {
        self.messages[id].filter(|it| !it.has_ended)
    }

    fn after(&self, stamp: Stamp) -> Stamp {
        (self.token, self.epoch, if (stamp.0, stamp.1) == (self.token, self.epoch) { stamp.2 + 1 } else { 1 })
    }

    /// Stamps a held message, or appends an unknown one.
    fn stamp(&mut self, id: usize) {
        let last = self.held(1 - id).unwrap_or_default();
        let placed = self.after(last.placed);
        let new =
            Message { placed, follows: if placed.2 > 1 { last.follows } else { last.placed }, ..Message::default() };
        let message = self.messages[id].unwrap_or(new);
        if !message.has_ended {
            self.messages[id] = Some(Message { changed: self.after(message.changed), ..message });
        }
    }

    fn in_order(&self) -> Vec<(usize, Message)> {
        let mut held = Vec::from_iter((0..2).filter_map(|id| Some((id, self.held(id)?))));
        held.sort_by_key(|(_, it)| it.placed);
        held
    }

    fn store(&mut self, from: &Self) {
        for id in 0..2 {
            match from.messages[id] {
                theirs if theirs <= self.messages[id] => {}
                Some(theirs) if self.has_merged && !theirs.has_ended => self.stamp(id),
                theirs => self.messages[id] = theirs,
            }
        }
    }

    fn place_late_message(&mut self) {
        if let [(id, first), (_, last)] = self.in_order()[..]
            && (first.changed.0, first.changed.1) < (last.placed.0, last.placed.1)
            && first.placed > last.follows
        {
            self.messages[id] = None;
            self.stamp(id);
            self.messages[id] = self.messages[id].map(|it| Message { attempt: first.attempt, ..it });
        }
    }
}

impl World {
    fn is_home(&self, at: usize) -> bool {
        usize::from(self.homes[usize::from(self.clouds[at].token)]) == at
    }

    fn requests_at(&self, cloud: &Cloud) -> Vec<Request> {
        let (attempt, held) = (self.delivered.iter().flatten().count() as u8, cloud.in_order());
        let is_free = held.iter().all(|(_, it)| it.attempt.is_none());
        let next = held.first().filter(|(_, it)| is_free || it.attempt == Some(attempt));
        let open = (0..2).filter(|id| self.delivered[*id].is_some() && !self.acknowledged[*id]);
        let mut all = Vec::from_iter(open.map(|id| Request::Acknowledge { id: id as u8 }));
        all.extend((self.published < 2).then_some(Request::Publish { id: self.published }));
        all.extend(next.map(|(id, _)| Request::Receive { id: *id as u8, attempt }));
        all
    }

    fn answer(&mut self, request: Request, token: u8) {
        match request {
            Request::Publish { id } => self.published = self.published.max(id + 1),
            Request::Receive { id, attempt } => {
                if self.delivered[usize::from(id)].get_or_insert((attempt, token)).0 != attempt {
                    self.shows = Some(TWICE);
                } else if self.delivered[0].is_none() {
                    self.shows = Some(REORDERED);
                }
            }
            Request::Acknowledge { id } => {
                self.acknowledged[usize::from(id)] = true;
                self.shows = self.delivered[usize::from(id)].filter(|(_, then)| token == then + 2).map(|_| SURVIVES);
            }
        }
    }

    fn is_lost(&self) -> bool {
        let latest = self.clouds.iter().map(|it| it.token).max();
        let mut homes = self.clouds.iter().filter(|it| it.has_merged && Some(it.token) == latest);
        homes.any(|home| {
            (0..2).any(|id| match (home.messages[id], self.delivered[id]) {
                (None, delivered) => id < self.published.into() || delivered.is_some(),
                (Some(it), Some((attempt, _))) => {
                    !it.has_ended && (self.acknowledged[id] || it.attempt != Some(attempt))
                }
                (Some(_), None) => false,
            })
        })
    }

    fn reaches(&self, what: &str) -> bool {
        self.shows == Some(what) || (what == LOST && self.is_lost())
    }
}

impl Model for Config {
    type State = World;
    type Action = (usize, Action);

    fn init_states(&self) -> Vec<World> {
        [[0, 1, 0], [0, 1, 2]].map(|homes| World { homes, ..World::default() }).into()
    }

    fn actions(&self, world: &World, actions: &mut Vec<(usize, Action)>) {
        for (at, cloud) in world.clouds.iter().enumerate() {
            let mut add = |action, is_possible: bool| actions.extend(is_possible.then_some((at, action)));
            add(Action::ExecuteMove, cloud.token < 2);
            let may_lose = matches!(self.flaw, None | Some(Flaw::NoRecovery));
            add(Action::LoseState, may_lose && world.clouds.iter().all(|it| it.epoch == 0));
            let is_current = world.clouds.iter().all(|it| it.token <= cloud.token);
            add(Action::Recover, cloud.lacks_copies && is_current);
            if cloud.has_merged && cloud.waiting.is_none() && world.requests < REQUESTS {
                world.requests_at(cloud).into_iter().for_each(|request| add(Action::Serve(request), true));
            }
            for (from, other) in world.clouds.iter().enumerate().filter(|(from, _)| *from != at) {
                let is_former = world.is_home(from) && other.token < cloud.token && self.flaw != Some(Flaw::NoPromise);
                let stamps = other.messages.iter().flatten().map(|it| it.changed.0);
                let is_known = stamps.chain(world.is_home(from).then_some(other.token)).all(|it| it <= cloud.token);
                add(Action::StoreParcelOf(from), is_known && !is_former && !cloud.lacks_tokens);
                let promises = other.token >= cloud.token && !other.lacks_copies && !cloud.lacks_copies;
                add(Action::MergeJournalOf(from), is_known && promises && world.is_home(at) && !cloud.has_merged);
            }
        }
    }

    fn next_state(&self, before: &World, (at, action): (usize, Action)) -> Option<World> {
        let mut world = World { shows: None, ..*before };
        let cloud = &mut world.clouds[at];
        match action {
            Action::ExecuteMove => (cloud.token, cloud.has_merged, cloud.waiting) = (cloud.token + 1, false, None),
            Action::Serve(request) => {
                let (Request::Publish { id } | Request::Receive { id, .. } | Request::Acknowledge { id }) = request;
                cloud.stamp(id.into());
                let message = cloud.messages[usize::from(id)].as_mut()?;
                match request {
                    Request::Publish { .. } => {}
                    Request::Receive { attempt, .. } => message.attempt = Some(attempt),
                    Request::Acknowledge { .. } => *message = Message { has_ended: true, ..Message::default() },
                }
                cloud.waiting = Some(request);
                world.requests += 1;
            }
            Action::StoreParcelOf(from) => {
                cloud.store(&before.clouds[from]);
                if let Some(request) = world.clouds[from].waiting.take() {
                    world.answer(request, before.clouds[from].token);
                }
            }
            Action::MergeJournalOf(from) => {
                cloud.store(&before.clouds[from]);
                cloud.has_merged = true;
                if self.flaw != Some(Flaw::NoPlacing) {
                    cloud.place_late_message();
                }
            }
            Action::LoseState => {
                let lacks = self.flaw != Some(Flaw::NoRecovery);
                *cloud = Cloud { epoch: 1, lacks_tokens: lacks, lacks_copies: lacks, ..Cloud::default() };
            }
            Action::Recover if cloud.lacks_tokens => cloud.lacks_tokens = false,
            Action::Recover => {
                before.clouds.iter().for_each(|other| cloud.store(other));
                cloud.lacks_copies = false;
            }
        }
        (world != *before).then_some(world)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        match self.flaw {
            Some(_) => {
                vec![Property::always(self.reaches, |model: &Self, world: &World| !world.reaches(model.reaches))]
            }
            None => vec![
                Property::sometimes(self.reaches, |model: &Self, world: &World| world.reaches(model.reaches)),
                Property::always(INVARIANTS, |model: &Self, world: &World| model.broken(world).is_none()),
            ],
        }
    }
}

impl Explored for Config {
    fn bounds(&self) -> Bounds {
        // No run is this long, so the search is exhaustive.
        let (depth, floor) = (100, if self.flaw.is_some() { 1 } else { 10_000 });
        Bounds { name: self.name, about: self.about, depth, floor, reaches: vec![self.reaches] }
    }

    fn expected(&self) -> &'static str {
        self.flaw.map_or("", |_| self.reaches)
    }

    fn clouds(&self) -> Option<&Arc<Clouds>> {
        None
    }

    fn broken(&self, world: &World) -> Option<String> {
        [LOST, TWICE, REORDERED].into_iter().find(|what| world.reaches(what)).map(Into::into)
    }

    fn render(&self, steps: &[(World, Option<(usize, Action)>)]) -> String {
        let homes = steps.first().map(|(world, _)| world.homes.map(|it| NAMES[usize::from(it)]).join(", "));
        let actions = steps.iter().filter_map(|(_, action)| *action).zip(1..);
        let lines = actions.map(|((at, action), number)| format!("{number:>3}. {}: {action:?}\n", NAMES[at]));
        format!("     the homes are {}\n{}", homes.unwrap_or_default(), String::from_iter(lines))
    }
}
