//! A domain's only interface while it applies a command: it can read and write its tables, and emit facts.

use crate::base::genesis::Genesis;
use crate::base::ids::{CloudId, EpochId, FedId, HolderId, TenantId};
use crate::base::opening::Opening;
use crate::base::records::{Broken, Records, RecordsMut};
use crate::base::rejection::{Answer, Rejection};
use crate::base::time::Millis;
use std::collections::BTreeMap;

pub(crate) struct Scope<'a, F> {
    /// The time of this command, in the cloud's log.
    pub now: Millis,
    pub cloud: Cloud<'a>,
    pub records: &'a mut dyn RecordsMut,
    pub rights: &'a dyn Rights,
    pub facts: &'a mut dyn Facts<F>,
}

/// This cloud among the others.
#[derive(Clone, Copy)]
pub struct Cloud<'a> {
    pub id: &'a CloudId,
    pub fed: &'a FedId,
    pub genesis: &'a Genesis,
    /// Whether it may answer anybody: its epoch is open, and it does not wait for closing statements.
    pub may_vote: bool,
    /// Every epoch known.
    pub openings: &'a [Opening],
    /// Their names, in the same order.
    pub(crate) epochs: &'a [(CloudId, EpochId)],
    /// The later signer sets of those epochs.
    pub(crate) signer_sets: &'a [Opening],
    /// The epoch in which each cloud speaks now.
    pub(crate) current: &'a BTreeMap<CloudId, EpochId>,
}

/// Who may what.
pub(crate) trait Rights {
    /// How many tenants there are.
    fn tenants(&self) -> usize;

    fn is_tenant(&self, tenant: &TenantId) -> bool;

    /// Whether this one only watches, and never holds anything.
    fn is_witness(&self, records: &dyn Records, tenant: &TenantId, holder: &HolderId) -> Result<bool, Broken>;
}

/// Where a domain's facts go.
pub(crate) trait Facts<F> {
    fn tell(&mut self, fact: F);
}

impl<F> Scope<'_, F> {
    pub fn tell(&mut self, fact: F) {
        self.facts.tell(fact);
    }

    /// Refuses what is for a tenant that was never created here.
    pub fn expect_tenant(&self, tenant: &TenantId) -> Answer {
        if self.rights.is_tenant(tenant) { Ok(()) } else { Err(Rejection::UnknownTenant(tenant.clone()).into()) }
    }
}

impl<'a> Cloud<'a> {
    /// Numbers beyond it were never used, whatever a cloud forgot that was renewed.
    pub(crate) fn renewals_floor(&self) -> u64 {
        let renewals = self.genesis.clouds().filter_map(|cloud| self.opening(cloud)).map(|opening| opening.number);
        renewals.map(u64::from).sum::<u64>() << 32
    }

    /// The current epoch of a cloud.
    pub fn opening(&self, cloud: &CloudId) -> Option<&'a Opening> {
        self.opening_of(self.current.get(cloud)?)
    }

    /// Any epoch known, by its name.
    pub fn opening_of(&self, epoch: &EpochId) -> Option<&'a Opening> {
        let at = self.epochs.iter().position(|(_, known)| known == epoch)?;
        self.openings.get(at)
    }
}
