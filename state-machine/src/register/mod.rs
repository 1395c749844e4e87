//! The register: a replicated configuration log. All clouds execute the same changes in the same order.
//!
//! A **change** is an event of the tenant `system`, signed by an account. A **link** (block) is an event that a cloud writes; it names
//! its parent link and an ordered list of changes. Clouds vote on links as on any other event, under these rules:
//!
//! - A cloud votes once per link number, in ascending order, and only for a child of the highest link for which it knows a quorum of
//!   matching votes. If those votes or a content are missing, it waits. It never rejects a link.
//! - A cloud *passes over* a link when it votes for a higher link that does not descend from it. A link is in force (committed), with all
//!   its ancestors, once a quorum that did not pass it over has voted for it and audited those votes (`order.rs`).
//! - Only then is the link executed (`execute.rs`) and success reported. Changes that were left out go into the next link.
//!
//! A **motion** (`motion.rs`) is a proposal by the clouds themselves; it counts as a change once it is FINAL. The choice of the next
//! writer (`turn.rs`) affects only latency, never safety. docs/PROTOCOL.md has a worked example and the safety argument.

pub mod accounts;
mod advance;
mod apply;
pub mod change;
mod credentials;
mod dry_run;
mod execute;
mod expiry;
mod limits;
pub mod link;
pub mod motion;
pub mod objects;
pub mod order;
mod read;
mod rights;
pub mod roots;
mod round;
pub(crate) mod rules;
mod stateful;
mod tiers;
pub mod tokens;
mod turn;
pub mod values;

pub use apply::Register;
pub use dry_run::DryRun;
pub(crate) use limits::Limit;
pub use read::object_at;
pub use read::{
    Progress, admits, history, inherits_time, is_agreed, link_at, link_time, needing, object, objects, version, why,
    written,
};
pub(crate) use read::{created_at, held_since, is_sealed, latest_rules, rules_of};
pub use rights::{delegates, has_root_quorum};
pub(crate) use round::Round;
pub(crate) use rules::unlearnt;
pub(crate) use stateful::Stateful;
pub use tiers::TierUsers;

use crate::base::content::TenantSecret;
use crate::base::declared::{Declarer, Edit, Needs, ObjectId, Objects, Others};
use crate::base::ids::{FedId, Hash, TenantId};
use crate::base::rejection::Answer;
use crate::base::time::WallMillis;
use crate::base::wire::{Writer, domain};
use crate::domains::tenants::{Confirm, Tenant};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The tenant of changes, and the sources of its events.
pub const SYSTEM: &str = "system";
pub const CHANGES: &str = "/changes";
pub const SECRETS: &str = "/secrets";
/// The tenant of what clouds write, and the sources of links and motions.
pub const LINKS: &str = "system-links";
pub const REGISTER: &str = "/register";
pub const MOTIONS: &str = "/motions";

/// The highest rules that this program knows. Whatever a later program would execute to another result needs a higher number: links keep
/// theirs, and programs that know only lower ones stop before them.
/// 2: devices, tiers, services and placements.
/// 3: motions, and what clouds find out and decide of services and traffic.
/// 4: queues and their homes.
/// 5: stricter validation of credentials, delegated rights, limits and DNS names; targets of global-quorum queues.
/// 6: rollouts, secrets, ports and resource limits of services; constraints of tiers; routing policies.
/// 7: the audit log, snapshots and anchors; billing and pricing.
/// 8: signer sets, membership changes, erasure and retention.
/// 9: refusing unbound tokens, agents that sign, secrets in shares, and bounds on what waits; release commands and further DNS records;
///    corrections of invoices, tax and fees.
pub const RULES: u32 = 9;
/// The first rules under which a change is validated (`Declared::validate`).
pub(crate) const VALIDATED_SINCE: u32 = 5;
/// The most changes of a link, and the most bytes of them unless it is a single one.
pub const MAX_CHANGES: usize = 1_024;
pub const MAX_LINK_BYTES: usize = 1 << 20;
/// The most operations of a change.
pub const MAX_OPERATIONS: usize = 1_024;
/// A change that was not executed within so many links is void.
pub const MAX_AGE: u64 = 10_000;
/// How far a link's number may lie beyond its parent's: what others voted for cannot hide behind a higher one.
pub const MAX_JUMP: u64 = 256;
/// The most changes that may wait in one cloud.
pub const MAX_WAITING: u64 = 4_096;
/// The longest time that a change waits for a secret or a value that it names.
pub const MAX_WAIT_MS: u64 = 600_000;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Time has passed: a link may be due, or a vote that was held back. By the leader's wall clock.
    Go { at: WallMillis },
    /// From here on this cloud votes on links of these rules, and executes them.
    Learn { rules: u32 },
    /// This cloud wants these changes.
    Move { at: WallMillis, wishes: Vec<motion::Wish> },
    /// It wants what others moved under these dates, and cannot tell how long ago that was.
    Answer { at: WallMillis, wishes: Vec<(WallMillis, motion::Wish)> },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "fact", rename_all = "kebab-case")]
pub enum Fact {
    /// A change was executed, or refused at its place.
    ChangeDone { change: Hash, height: u64, refused: bool },
    /// An object has another version, or none any more.
    ObjectChanged {
        #[serde(skip_serializing_if = "Option::is_none")]
        tenant: Option<TenantId>,
        kind: String,
        name: String,
    },
    /// This cloud keeps something that was put on it alone, and that the object contradicts.
    ObjectNotHere { kind: String, name: String, why: String },
    /// A lying cloud made two links count, and the list went on from another one.
    ListTurned { height: u64 },
}

impl Fact {
    /// Whose it is.
    pub fn tenant(&self) -> Option<&TenantId> {
        match self {
            Self::ObjectChanged { tenant, .. } => tenant.as_ref(),
            Self::ChangeDone { .. } | Self::ObjectNotHere { .. } | Self::ListTurned { .. } => None,
        }
    }
}

/// Kinds of objects that are not the register's own.
pub(crate) trait Kinds {
    /// Since which version of the rules there are such objects.
    fn since(&self, kind: &str) -> Option<u32>;

    /// The first rules whose programs can parse this spec.
    fn parsed_since(&self, id: &ObjectId, spec: &[u8]) -> u32;

    /// What an object rests on; the error says what is wrong with it.
    fn needs(&self, id: &ObjectId, spec: &[u8]) -> Result<Needs, String>;

    /// Whether it takes events that nobody signs but the clouds.
    fn is_unsigned(&self, id: &ObjectId, spec: &[u8]) -> bool;

    /// Refuses to change what never changes, or to delete what stays.
    fn may_become(&self, id: &ObjectId, before: &[u8], new: Option<&[u8]>) -> Result<(), String>;

    /// Refuses a decision that does not follow from the other objects.
    fn follows(&self, id: &ObjectId, spec: &[u8], others: Others<'_>) -> Answer;

    /// Checks the objects of one kind that a change puts or deletes.
    fn validate(&self, kind: &str, edits: &[Edit<'_, &[u8]>], objects: &dyn Objects) -> Answer;

    /// Refuses an edit that only a cluster administrator may make.
    fn check_delegated(&self, id: &ObjectId, before: Option<&[u8]>, after: Option<&[u8]>) -> Result<(), String>;

    /// The kinds whose number is limited.
    fn limits(&self) -> &'static [Limit];
}

/// An object to be brought into force in its domain.
pub(crate) struct Effect {
    pub id: ObjectId,
    pub spec: Option<Vec<u8>>,
    pub secrets: Vec<[u8; 32]>,
    pub by: Declarer,
}

/// Objects that changed, each with what the author of its latest change said.
pub(crate) type Changed = BTreeMap<ObjectId, Arc<str>>;

/// The register's tenants. They are there from the beginning, so a renewed cloud can read the list. What salts their leaves can be
/// computed from the federation's id: whoever holds a leaf may test a guess at a change, but not at a secret, which is random.
pub(crate) fn own_tenants(fed: &FedId) -> [Tenant; 2] {
    let tenant = |name: &str, confirm, unsigned, max_pending| Tenant {
        id: TenantId::new(name).expect("a sound name"),
        secret: TenantSecret(Writer::new(domain::OWN_TENANT).raw(&fed.0).lp(name.as_bytes()).hash().0),
        confirm,
        keys: Vec::new(),
        unsigned,
        max_pending,
    };
    // A link waits for the register, as other events do for an operator.
    [tenant(SYSTEM, Confirm::Auto, false, MAX_WAITING), tenant(LINKS, Confirm::Manual, true, u64::MAX)]
}
