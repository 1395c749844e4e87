//! Tenants: namespaces with a confirmation policy, a quota, and the keys that may sign their events.

mod declared;
mod seed;

pub use crate::base::consent::TenantSignature;
#[doc(hidden)]
pub use crate::base::consent::{BatchTree, MAX_BATCH, batch_message, single_message};
#[doc(hidden)]
pub use crate::base::limits::{MAX_KEYS, MAX_TENANTS};

#[doc(hidden)]
pub use declared::TenantSpec;
#[doc(hidden)]
pub use seed::{SEED, SeedSpec};

use crate::base::content::TenantSecret;
use crate::base::ids::TenantId;
use crate::base::records::{Fatal, Records};
use crate::base::rejection::{Answer, Code, Rejection, refuse};
use crate::base::signature::PublicKey;
use crate::base::table::{Prefix, Record, Table};
use crate::domains::view::DomainView;
use serde::{Deserialize, Serialize};

const TENANTS: Table<Tenant> = Table::new(Prefix::Tenants);

/// Whether a cloud votes on a tenant's events automatically, or waits for its operator.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Confirm {
    /// Each cloud votes for an event as soon as it has stored it, with the tenant's signature if one is required.
    Auto,
    /// A cloud votes on an event only when its operator says so.
    Manual,
}

/// A tenant's settings, which every cloud needs to vote on its events. The secret and the id never change; keys can be
/// added.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Tenant {
    /// The tenant's name.
    pub id: TenantId,
    /// The key from which the salts of the tenant's tags and hashes are derived.
    pub secret: TenantSecret,
    /// Whether the clouds vote on an event at once, or wait for an operator.
    pub confirm: Confirm,
    /// The keys that may sign the tenant's events, which clouds vote on only if signed. Empty only if `unsigned` is
    /// set.
    pub keys: Vec<PublicKey>,
    /// Whether the tenant's events need no signature. This must be asked for explicitly, because any one cloud can then
    /// take or block the tenant's event ids.
    pub unsigned: bool,
    /// The most events of this tenant that may wait for FINAL in one cloud.
    pub max_pending: u64,
}

impl Tenant {
    /// Whether this is a reserved tenant whose events, such as the register's blocks, only the clouds write. The
    /// register decides when a cloud votes on each.
    #[doc(hidden)]
    pub fn is_written_by_clouds(&self) -> bool {
        self.id.is_reserved() && self.unsigned
    }
}

#[doc(hidden)]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Creates a tenant, or changes its voting policy, quota and keys.
    Put(Tenant),
}

#[doc(hidden)]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "fact", rename_all = "kebab-case")]
pub enum Fact {
    TenantPut { tenant: TenantId },
}

impl Fact {
    /// The tenant that this fact concerns.
    pub fn tenant(&self) -> Option<&TenantId> {
        let Self::TenantPut { tenant } = self;
        Some(tenant)
    }
}

impl Record for Tenant {}

#[doc(hidden)]
pub fn apply(mut view: DomainView<'_, Fact>, command: &Command) -> Answer {
    let Command::Put(tenant) = command;

    // A tenant has keys exactly if its events must be signed.
    if tenant.keys.len() > MAX_KEYS || tenant.keys.is_empty() != tenant.unsigned {
        return Err(Rejection::BadTenantKeys.into());
    }

    // The secret salts the tenant's tags, so another secret would give its stored events other tags.
    match find(view.records, &tenant.id)? {
        Some(known) if known.secret != tenant.secret || known.unsigned != tenant.unsigned => {
            return Err(Rejection::TenantFixed(tenant.id.clone()).into());
        }
        None if tenant.id.is_reserved() => {
            let detail = format!("the name {} is reserved; choose another", tenant.id);
            return refuse(Code::InvalidRequest, detail);
        }
        None if view.rights.tenants() >= MAX_TENANTS => return Err(Rejection::TooManyTenants.into()),
        _ => {}
    }

    TENANTS.put(view.records, tenant.id.as_str().as_bytes(), tenant);
    view.tell(Fact::TenantPut { tenant: tenant.id.clone() });
    Ok(())
}

#[doc(hidden)]
pub fn find(records: &dyn Records, tenant: &TenantId) -> Result<Option<Tenant>, Fatal> {
    TENANTS.get(records, tenant.as_str().as_bytes())
}

pub(crate) fn all(records: &dyn Records) -> Result<Vec<Tenant>, Fatal> {
    TENANTS.all(records, MAX_TENANTS)
}
