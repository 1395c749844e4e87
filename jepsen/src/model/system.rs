//! The global state of the finality model (each cloud, and each copy of a Byzantine one) and its transitions.

use super::clouds::{Cloud, Clouds, Id, Sharded};
use super::config::{Action, Config};
use super::deliver::What;
use super::federation::NAMES;
use super::run::Found;
use crate::invariants::{CloudView, Views};
use std::collections::BTreeSet;
use std::sync::Arc;
use tercet_core::command::Command;
use tercet_core::epochs;
use tercet_core::genesis::CLOUDS;
use tercet_core::ids::CloudId;
use tercet_core::mirrors;

/// Three clouds and at most two copies.
pub const MAX_COPIES: usize = 5;

pub const NOBODY: Id = Id::MAX;

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct System {
    /// By copy; unused places hold `NOBODY`.
    pub clouds: [Id; MAX_COPIES],
    /// A copy as it was when it sent something that has not arrived.
    pub late: Option<(u8, Id)>,
    pub submits: u8,
    pub losses: u8,
    pub rotations: u8,
    pub lates: u8,
    /// The latest epoch that each cloud's root key has signed.
    pub epochs: [u8; CLOUDS],
    /// A step that broke an invariant ends here.
    pub broken: Option<Arc<str>>,
}

/// By the honest clouds' states and the epochs that are announced: what is wrong, if anything is.
pub type Memo = Sharded<(Vec<Id>, [u8; CLOUDS]), Arc<[Wrong]>>;

/// An invariant that does not hold, and why.
#[derive(Debug, Clone)]
pub struct Wrong {
    pub invariant: &'static str,
    pub why: String,
}

pub struct FinalityModel {
    pub config: Config,
    pub clouds: Arc<Clouds>,
    pub liars: BTreeSet<CloudId>,
    /// Which cloud each copy is of.
    pub(super) copies: Vec<usize>,
    pub(super) init: System,
    pub(super) quiet: Memo,
    pub(super) found: Found,
}

impl FinalityModel {
    pub fn copies(&self) -> usize {
        self.copies.len()
    }

    pub fn cloud_of(&self, copy: u8) -> usize {
        self.copies[usize::from(copy)]
    }

    /// `gcp`, or `gcp'` for the other copy of a liar.
    pub fn label(&self, copy: u8) -> String {
        let twin = if usize::from(copy) >= CLOUDS { "'" } else { "" };
        format!("{}{twin}", NAMES[self.cloud_of(copy)])
    }

    pub fn is_liar(&self, copy: u8) -> bool {
        self.config.liars.contains(&self.cloud_of(copy))
    }

    pub fn honest(&self) -> Vec<u8> {
        (0..CLOUDS as u8).filter(|copy| !self.is_liar(*copy)).collect()
    }

    /// `None` if the step changes nothing.
    pub(super) fn after(&self, system: &System, action: Action) -> Option<System> {
        match action {
            Action::Submit { at, event, content } => self.submit(system, at, event, content),
            Action::Deliver { from, to, what } => self.deliver(system, from, to, what),
            Action::Delay { from } => {
                let mut next = system.clone();
                next.late = Some((from, system.clouds[usize::from(from)]));
                next.lates -= 1;
                Some(next)
            }
            Action::Arrive { to, what } => {
                let mut next = self.bring(system, system.late?.1, to, what)?;
                next.late = None;
                Some(next)
            }
            Action::Lose { at } => self.lose(system, at),
            Action::Rotate { at } => {
                let mut next = system.clone();
                next.rotations -= 1;
                next.epochs[self.cloud_of(at)] += 1;
                self.reopen(&next, at)
            }
            Action::Announce { cloud, to } => self.announce(system, cloud, to),
        }
    }

    fn deliver(&self, system: &System, from: u8, to: u8, what: What) -> Option<System> {
        let sender = system.clouds[usize::from(from)];
        self.bring(system, sender, to, what)
    }

    pub(super) fn bring(&self, system: &System, sender: Id, to: u8, what: What) -> Option<System> {
        self.step(system, to, (sender, what.code()), |receiver| {
            what.commands(&self.clouds, &self.clouds.get(sender), receiver)
        })
    }

    /// `None` if it changes nothing.
    fn step(
        &self,
        system: &System,
        at: u8,
        key: (Id, u16),
        make: impl FnOnce(&Cloud) -> Vec<Command>,
    ) -> Option<System> {
        let before = system.clouds[usize::from(at)];
        let mut next = system.clone();
        match self.clouds.step(before, key, make) {
            Ok(after) if after == before => return None,
            Ok(after) => next.clouds[usize::from(at)] = after,
            Err(broken) => next.broken = Some(broken),
        }
        Some(next)
    }

    fn submit(&self, system: &System, at: u8, event: u8, content: u8) -> Option<System> {
        let code = 0x200 | u16::from(event) << 4 | u16::from(content);
        let command = || self.clouds.federation.submit(event.into(), content.into());
        let mut next = self.step(system, at, (NOBODY, code), |_| vec![command()])?;
        next.submits -= 1;
        Some(next)
    }

    fn lose(&self, system: &System, at: u8) -> Option<System> {
        let cloud = self.cloud_of(at);
        let mut next = system.clone();
        next.losses -= 1;
        next.epochs[cloud] += 1;
        let federation = &self.clouds.federation;
        let mut commands = vec![federation.put_tenant()];
        for other in (0..CLOUDS).filter(|other| *other != cloud) {
            let known = federation.openings[other].iter().take(usize::from(system.epochs[other]) + 1).cloned();
            commands.extend(known.map(|opening| Command::Mirrors(mirrors::Command::Introduce(opening))));
        }
        match self.clouds.create(cloud, &commands) {
            Ok(empty) => next.clouds[usize::from(at)] = empty,
            Err(broken) => next.broken = Some(broken),
        }
        self.reopen(&next, at)
    }

    /// The cloud opens the latest epoch that its root key has signed, and hears of its older ones.
    fn reopen(&self, system: &System, at: u8) -> Option<System> {
        let cloud = self.cloud_of(at);
        let latest = usize::from(system.epochs[cloud]);
        let openings = &self.clouds.federation.openings[cloud][..=latest];
        self.step(system, at, (NOBODY, 0x300 | latest as u16), |_| {
            let open = Command::Epochs(epochs::Command::Open(openings[latest].clone()));
            let introduce = |opening: &_| Command::Mirrors(mirrors::Command::Introduce(Clone::clone(opening)));
            [open].into_iter().chain(openings.iter().map(introduce)).collect()
        })
    }

    /// A cloud hears of the epochs of another one.
    pub(super) fn announce(&self, system: &System, cloud: u8, to: u8) -> Option<System> {
        let latest = system.epochs[usize::from(cloud)];
        let openings = &self.clouds.federation.openings[usize::from(cloud)][..=usize::from(latest)];
        let code = 0x400 | u16::from(cloud) << 4 | u16::from(latest);
        self.step(system, to, (NOBODY, code), |_| {
            openings.iter().map(|opening| Command::Mirrors(mirrors::Command::Introduce(opening.clone()))).collect()
        })
    }

    pub fn with_views<T>(&self, clouds: &[Id], judge: impl FnOnce(&Views<'_>) -> T) -> T {
        let held: Vec<_> = clouds.iter().map(|id| self.clouds.get(*id)).collect();
        let views: Vec<&CloudView> = held.iter().map(|cloud| &cloud.view).collect();
        let (genesis, retired) = (&self.clouds.federation.genesis, &Default::default());
        judge(&Views { genesis, liars: &self.liars, retired, clouds: &views })
    }
}
