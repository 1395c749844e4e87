//! Roles as declared objects. A freeze and a preferred holder are an object of their own, so that applying a file changes neither.

use super::{Asked, Command, MAX_DURATION_MS, MIN_DURATION_MS, Scope};
use crate::base::declared::{Declared, Declarer, Materialized, Needs, ObjectId};
use crate::base::ids::{HolderId, LeaseId, TenantId};
use crate::base::rules::SAFE_ROLES_SINCE;
use serde::{Deserialize, Serialize};

/// A role in the register.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct RoleSpec {
    /// How long a holder may act without renewing.
    pub lease_ms: u32,
    /// The tenant in which each change of the role's holder becomes an event.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ledger: Option<TenantId>,
    /// The clouds whose votes a holder needs.
    pub scope: Scope,
}

impl Declared for RoleSpec {
    const KIND: &'static str = "role";

    fn needs(&self, id: &ObjectId) -> Result<Needs, String> {
        let (tenant, name) = id.in_tenant()?;
        LeaseId::new(name).map_err(|error| error.to_string())?;
        if !(MIN_DURATION_MS..=MAX_DURATION_MS).contains(&self.lease_ms) {
            return Err(format!("a lease must last {MIN_DURATION_MS} to {MAX_DURATION_MS} ms, not {}", self.lease_ms));
        }
        let ledgers: Vec<TenantId> = self.ledger.iter().cloned().collect();
        let tenants = ledgers.iter().filter(|ledger| **ledger != tenant).chain([&tenant]);
        let objects = tenants.map(|tenant| ObjectId::new("tenant", tenant.as_str())).collect();
        Ok(Needs { tenant: Some(tenant), objects, ledgers, ..Needs::default() })
    }

    fn may_become(&self, new: Option<&Self>) -> Result<(), String> {
        match new {
            Some(new) if (&new.scope, new.lease_ms) != (&self.scope, self.lease_ms) => {
                Err("the scope and lease duration of a role cannot be changed; create another role".into())
            }
            _ => Ok(()),
        }
    }
}

impl Materialized for RoleSpec {
    type Command = Box<Command>;

    fn put(self, id: &ObjectId, secrets: &[[u8; 32]]) -> Self::Command {
        self.put_by(id, secrets, &Declarer::default())
    }

    fn put_by(self, id: &ObjectId, _: &[[u8; 32]], by: &Declarer) -> Self::Command {
        let (tenant, name) = id.in_tenant().expect("it was checked");
        let lease = LeaseId::new(name).expect("it was checked");
        let Self { lease_ms: duration_ms, ledger, scope } = self;
        Box::new(Command::Declare { tenant, lease, scope, duration_ms, ledger, asked: asked(by) })
    }

    fn remove(id: &ObjectId) -> Option<Self::Command> {
        let (tenant, name) = id.in_tenant().ok()?;
        Some(Box::new(Command::Remove { tenant, lease: LeaseId::new(name).ok()? }))
    }
}

/// The reason for a change may be too long for the role's history, or otherwise invalid there. It is then left out of that history; the
/// register still has it.
fn asked(by: &Declarer) -> Asked {
    let asked = Asked { by: by.account.clone(), why: Some(by.why.clone()), at: by.at };
    if asked.check().is_ok() { asked } else { Asked { why: None, ..asked } }
}

/// The freeze and the preferred holder of the role with the same name. A cloud that was away or was renewed gets them from the register.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ControlSpec {
    /// While a role is frozen, only its last holder gets a vote.
    #[serde(default)]
    pub frozen: bool,
    /// The candidate that gets the first chance at a free role.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub preferred: Option<HolderId>,
}

impl Declared for ControlSpec {
    const KIND: &'static str = "role-control";
    const SINCE: u32 = SAFE_ROLES_SINCE;

    /// It does not need its role, which an administrator could otherwise not delete alone.
    fn needs(&self, id: &ObjectId) -> Result<Needs, String> {
        let (tenant, name) = id.in_tenant()?;
        LeaseId::new(name).map_err(|error| error.to_string())?;
        Ok(Needs { tenant: Some(tenant), ..Needs::default() })
    }
}

impl Materialized for ControlSpec {
    type Command = Box<Command>;

    fn put(self, id: &ObjectId, secrets: &[[u8; 32]]) -> Self::Command {
        self.put_by(id, secrets, &Declarer::default())
    }

    fn put_by(self, id: &ObjectId, _: &[[u8; 32]], by: &Declarer) -> Self::Command {
        let (tenant, name) = id.in_tenant().expect("it was checked");
        let lease = LeaseId::new(name).expect("it was checked");
        Box::new(Command::Control { tenant, lease, frozen: self.frozen, preferred: self.preferred, asked: asked(by) })
    }

    fn remove(id: &ObjectId) -> Option<Self::Command> {
        Some(Self::default().put(id, &[]))
    }
}
