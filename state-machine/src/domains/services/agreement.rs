//! The rule by which a device decides what to run from the answers of the clouds. The real device and the simulated one share it.
//!
//! Each service is decided alone, and only if a quorum gives the same assignment, or the same removal, with the same height of its last
//! change. The device remembers that height, and ignores every cloud whose register is below it. So a Byzantine cloud can neither invent
//! an assignment, nor bring back an earlier one with the help of a cloud that lags, nor raise the height beyond an honest cloud's.

use super::revision::Assignment;
use crate::base::genesis::Genesis;
use crate::base::ids::CloudId;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The maximum number of removed services for which a device remembers the register height of the removal. The earliest
/// removal is forgotten first.
const MAX_REMOVED: usize = 4_096;

/// One cloud's answer to a device that asks which services it should run.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Offer {
    /// The height of the answering cloud's register.
    pub height: u64,
    pub address: Option<String>,
    pub assignments: BTreeMap<String, Assignment>,
    /// By service, the register height at which its assignment to the device last changed. It includes the removed
    /// services that the device asked about.
    pub changed: BTreeMap<String, u64>,
}

/// What a device is told to run for one service, as a quorum of clouds agreed on it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Assigned {
    pub assignment: Assignment,
    /// The device's declared address, or the former one while the replica must keep that.
    pub address: Option<String>,
}

/// What a device concludes from the clouds' answers about which services it should run.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Agreement {
    /// For each service on which a quorum of clouds agrees, what the device must run; `None` if it must stop the
    /// service.
    pub decided: BTreeMap<String, Option<Assigned>>,
    /// The services that the device leaves as they are, because no quorum of clouds agrees on what it should run for
    /// them.
    pub disputed: BTreeSet<String>,
}

/// For each service, the register height at which it was last assigned to the device or removed from it, as the device
/// accepted it. The device ignores a cloud whose register is below that height.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Heights {
    assigned: BTreeMap<String, u64>,
    removed: BTreeMap<String, u64>,
}

/// One cloud's answer to a device about whether and how to run one service.
struct Claim<'a> {
    cloud: &'a CloudId,
    height: u64,
    /// The register height at which the service's assignment to the device last changed.
    changed: u64,
    value: Option<Assigned>,
}

impl Heights {
    /// The services that the device must run, according to the latest agreement of a quorum of clouds on each.
    pub fn assigned(&self) -> impl Iterator<Item = &String> {
        self.assigned.keys()
    }

    /// Decides from the clouds' answers what the device runs for each service that a cloud assigns to it or that it
    /// already has (`held`). Remembers the register height of each decision, so that outdated answers are ignored
    /// later.
    pub fn agree(&mut self, genesis: &Genesis, offers: &[(CloudId, Offer)], held: &BTreeSet<String>) -> Agreement {
        let offered = offers.iter().flat_map(|(_, offer)| offer.assignments.keys());
        let mut agreement = Agreement::default();
        for service in offered.chain(held).collect::<BTreeSet<_>>() {
            let without = offers.iter().filter(|(_, offer)| !offer.assignments.contains_key(service));
            if !held.contains(service) && is_quorum(genesis, without.map(|(cloud, _)| cloud)) {
                continue;
            }

            let known = self.assigned.get(service).or(self.removed.get(service)).copied().unwrap_or(0);
            let known = if mutant!(DeviceForgetsHeight) { 0 } else { known };
            let claims = offers.iter().filter_map(|(cloud, offer)| Claim::of(cloud, offer, service));

            // Ignore a cloud whose register is below the height that the device last accepted for this service. Do not
            // test the height at which the cloud says the assignment changed: after a rollback of the register, honest
            // clouds report a lower one.
            let claims: Vec<Claim<'_>> = claims.filter(|claim| claim.height >= known).collect();

            match claims.iter().filter(|claim| claim.has_quorum(genesis, &claims)).max_by_key(|claim| claim.changed) {
                Some(Claim { changed, value, .. }) => {
                    self.remember(service, known.max(*changed), value.is_some());
                    agreement.decided.insert(service.clone(), value.clone());
                }
                None => drop(agreement.disputed.insert(service.clone())),
            }
        }
        agreement
    }

    fn remember(&mut self, service: &str, height: u64, is_assigned: bool) {
        let Self { assigned, removed } = self;
        let (now, before) = if is_assigned { (assigned, removed) } else { (removed, assigned) };
        before.remove(service);
        now.insert(service.to_owned(), height);
        if self.removed.len() > MAX_REMOVED {
            let earliest = self.removed.iter().min_by_key(|(_, height)| **height).map(|(name, _)| name.clone());
            self.removed.remove(&earliest.unwrap_or_default());
        }
    }
}

impl<'a> Claim<'a> {
    /// Extracts what a cloud's answer to a device says about one service. Returns `None` if it says nothing: it names
    /// no height at which the service's assignment changed.
    fn of(cloud: &'a CloudId, offer: &Offer, service: &str) -> Option<Self> {
        let changed = *offer.changed.get(service)?;

        let assigned = |it: &Assignment| {
            let address = match &it.former_address {
                Some(former) => Some(former.clone()).filter(|former| !former.is_empty()),
                None => offer.address.clone(),
            };
            Assigned { assignment: it.clone(), address }
        };
        let value = offer.assignments.get(service).map(assigned);
        Some(Self { cloud, height: offer.height, changed, value })
    }

    /// Whether a quorum of clouds gives this answer about the service.
    fn has_quorum(&self, genesis: &Genesis, claims: &[Self]) -> bool {
        let same = claims.iter().filter(|other| (other.changed, &other.value) == (self.changed, &self.value));
        is_quorum(genesis, same.map(|claim| claim.cloud))
    }
}

fn is_quorum<'a>(genesis: &Genesis, clouds: impl Iterator<Item = &'a CloudId>) -> bool {
    let clouds = genesis.set(clouds);
    genesis.is_quorum(clouds) || mutant!(DeviceBelievesOneCloud) && !clouds.is_empty()
}

#[cfg(test)]
mod tests;
