//! The `seed` kind: the cluster's one secret, from which the secrets of tenants derive.
//!
//! A Byzantine cloud can bring two creations of one tenant into force, one with each correct cloud. With two secrets,
//! those clouds would give an id two tags, see no double vote, and seal two contents. A secret that depends only on the
//! tenant's name and on a sealed seed is the same on every branch.

use crate::base::content::TenantSecret;
use crate::base::declared::{Declared, Needs, ObjectId, singleton};
use crate::base::ids::{Hash, TenantId};
use crate::base::rules::SEED_SINCE;
use crate::base::wire::{Writer, domain};
use serde::{Deserialize, Serialize};

/// The object kind of the cluster's seed.
pub const SEED: &str = "seed";
/// The name of its one object.
const NAME: &str = "cluster";

/// The cluster's seed in the register.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SeedSpec {
    /// The id of the event that carries the seed.
    pub secret: Hash,
}

impl SeedSpec {
    pub fn id() -> ObjectId {
        ObjectId::new(SEED, NAME)
    }
}

impl Declared for SeedSpec {
    const KIND: &'static str = SEED;
    const SINCE: u32 = SEED_SINCE;

    fn needs(&self, id: &ObjectId) -> Result<Needs, String> {
        Ok(Needs { secrets: vec![self.secret], ..singleton(id, NAME)? })
    }

    fn may_become(&self, _: Option<&Self>) -> Result<(), String> {
        Err("the seed never changes, because the secrets of tenants derive from it".into())
    }
}

/// The secret of a tenant that was declared without one (PROTOCOL.md section 18).
pub(super) fn derive(seed: &[u8; 32], tenant: &TenantId) -> TenantSecret {
    TenantSecret(Writer::new(domain::DERIVED_TENANT).raw(seed).lp(tenant.as_bytes()).hash().0)
}
