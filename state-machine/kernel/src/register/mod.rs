//! The register: a replicated configuration log. All clouds execute the same changes in the same order.
//!
//! A **change** is an event of the tenant `system`, signed by an account. A **motion** (`motion.rs`) is a proposal by the
//! clouds themselves; it counts as a change once a quorum has voted for it. A **link** (block) lists changes, and names
//! its parent.
//!
//! [`crate::ordering`] decides which blocks are in force and which are sealed, and `driver/` runs it on the register's
//! tables. Only a block in force is executed (`advance.rs`, `execute.rs`). The changes of an abandoned block go into a
//! later one. `legacy/` only replays Raft entries from before rules 13.
//!
//! docs/internals/ordering.md has the protocol, and PROTOCOL.md section 18 the formats.

pub mod accounts;
mod advance;
mod apply;
pub mod change;
mod change_age;
mod credentials;
pub mod driver;
mod dry_run;
mod execute;
mod expiry;
mod hooks;
mod legacy;
mod limits;
pub mod link;
pub mod motion;
pub mod objects;
pub mod position;
mod proposal_age;
mod read;
#[doc(hidden)]
pub mod restore;
mod rights;
pub mod roots;
pub(crate) mod rules;
pub mod secret_values;
mod settle;
mod stateful;
pub mod tokens;
mod waiting;
pub mod waits;

pub use crate::base::learnt::learnt as learnt_rules;
pub use crate::base::rules::RULES;
pub use apply::Register;
pub use dry_run::DryRun;
#[doc(hidden)]
pub use hooks::{Deployment, Hooks};
#[doc(hidden)]
pub use legacy::Switch;
#[doc(hidden)]
pub use limits::Limit;
pub use read::{Progress, admits, history, link_at, needing, object, objects, spec, version, why, written};
#[doc(hidden)]
pub use read::{block_and_rules, changed_up_to, created_at, held_since, is_sealed, latest_rules};
pub use read::{history_before, object_at, objects_under, rules_of};
pub use rights::{delegates, is_signed_by_roots};
#[doc(hidden)]
pub use settle::settle;
#[doc(hidden)]
pub use stateful::Stateful;

use crate::base::content::TenantSecret;
use crate::base::declared::{Declarer, Edit, Needs, ObjectId, Objects, Others};
use crate::base::ids::{FedId, Hash, TenantId};
use crate::base::rejection::Answer;
use crate::base::rules::VALIDATED_SINCE;
use crate::base::time::WallMillis;
use crate::base::wire::{Writer, domain};
use crate::domains::tenants::{Confirm, Tenant};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The reserved tenant whose events carry changes and secrets. `CHANGES` and `SECRETS` are the sources of those events.
pub const SYSTEM: &str = "system";
pub const CHANGES: &str = "/changes";
pub const SECRETS: &str = "/secrets";
pub use crate::finality::replacement::void_votes::{LINKS, REGISTER};
/// The source of the events of the tenant `LINKS` that carry proposals.
pub const MOTIONS: &str = "/motions";

/// The maximum number of changes in one block. `MAX_LINK_BYTES` limits their total size, unless there is only one.
pub const MAX_CHANGES: usize = 1_024;
pub const MAX_LINK_BYTES: usize = 1 << 20;
/// The maximum number of operations in one change.
pub const MAX_OPERATIONS: usize = 1_024;
/// A change records how many blocks had been executed when its author read the register. The change expires if more
/// than this many further blocks are executed before it, and seven days have passed (`change_age.rs`).
pub const MAX_AGE: u64 = 10_000;
pub use crate::finality::mirrors::MAX_JUMP;
/// The maximum number of changes that may be pending in one cloud.
pub const MAX_WAITING: u64 = 4_096;
/// The longest time that a change waits for the secrets and secret values that it names to reach this cloud.
pub const MAX_WAIT_MS: u64 = 600_000;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// A timer tick of the register. `at` is the Raft leader's wall clock.
    Go { at: WallMillis },
    /// Adopts a version of the register rules: from this Raft entry on, this cloud votes on blocks of that version and
    /// executes them.
    Learn { rules: u32 },
    /// Writes a proposal for each of these object changes, or votes for another cloud's proposal of the same change.
    Move { at: WallMillis, wishes: Vec<motion::DesiredState> },
    /// Agrees with proposals whose dates are too far from this cloud's clock. Only the Raft logs of releases before
    /// 0.6.0 hold this command.
    Answer { at: WallMillis, wishes: Vec<(WallMillis, motion::DesiredState)> },
    /// Stores an administrator's switch. Only the Raft logs of releases before 0.6.0 hold this command.
    KeepSwitch(Box<Switch>),
    /// Gives the ordering protocol an input that the Raft leader has admitted.
    Order { at: WallMillis, input: Box<driver::Input> },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "fact", rename_all = "kebab-case")]
pub enum Fact {
    /// A change was executed or refused in the block at `height`.
    ChangeDone { change: Hash, height: u64, refused: bool },
    /// An object was created, updated, deleted or rolled back.
    ObjectChanged {
        #[serde(skip_serializing_if = "Option::is_none")]
        tenant: Option<TenantId>,
        kind: String,
        name: String,
    },
    /// A declared object could not take effect in this cloud, because it conflicts with state that was created directly
    /// in this cloud, outside the register.
    ObjectNotHere { kind: String, name: String, why: String },
    /// A Byzantine cloud brought two conflicting blocks into force, and this cloud rolled the register back to
    /// `height`.
    ListTurned { height: u64 },
}

impl Fact {
    /// The tenant that the fact concerns, if any.
    pub fn tenant(&self) -> Option<&TenantId> {
        match self {
            Self::ObjectChanged { tenant, .. } => tenant.as_ref(),
            Self::ChangeDone { .. } | Self::ObjectNotHere { .. } | Self::ListTurned { .. } => None,
        }
    }
}

/// Validation of the object kinds that other domains, such as queues and services, define. The register itself defines
/// only accounts and administrators.
#[doc(hidden)]
pub trait Kinds {
    /// The version of the register rules that introduced this kind of object, or `None` if the kind is unknown.
    fn since(&self, kind: &str) -> Option<u32>;

    /// The oldest version of the register rules under which this object's spec (its JSON definition) can be parsed. A
    /// spec that uses a field which was added later needs the version that added the field.
    fn parsed_since(&self, id: &ObjectId, spec: &[u8]) -> u32;

    /// Checks an object's spec (its JSON definition) on its own. Returns the object's tenant, the objects and secrets
    /// that it refers to and who may write it, or the reason why the spec is invalid.
    fn needs(&self, id: &ObjectId, spec: &[u8]) -> Result<Needs, String>;

    /// Whether the object is a tenant that accepts events without a tenant signature.
    fn is_unsigned(&self, id: &ObjectId, spec: &[u8]) -> bool;

    /// Refuses an update of an immutable field, or the deletion of an object that must stay.
    fn may_become(&self, id: &ObjectId, before: &[u8], new: Option<&[u8]>) -> Result<(), String>;

    /// Refuses an object's new definition if it is inconsistent with other objects, such as a placement whose devices
    /// do not meet the service's tier.
    fn follows(&self, id: &ObjectId, spec: &[u8], others: Others<'_>) -> Answer;

    /// Validates together all objects of one kind that a change puts or deletes.
    fn validate(&self, kind: &str, edits: &[Edit<'_, &[u8]>], objects: &dyn Objects) -> Answer;

    /// Refuses an edit of an object if only a cluster administrator may make that edit.
    fn check_delegated(&self, id: &ObjectId, before: Option<&[u8]>, after: Option<&[u8]>) -> Result<(), String>;

    /// The object kinds that have a maximum number of objects, with those limits.
    fn limits(&self) -> &'static [Limit];

    /// The rules that concern more than one kind.
    fn hooks(&self) -> &dyn Hooks;
}

/// A created, updated or deleted object, to be handed to the domain (such as queues or roles) that owns its kind.
#[doc(hidden)]
pub struct Effect {
    pub id: ObjectId,
    pub spec: Option<Vec<u8>>,
    pub secrets: Vec<[u8; 32]>,
    pub by: Declarer,
}

/// The objects that changed, each with the reason (`why`) given in its latest change.
pub(crate) type Changed = BTreeMap<ObjectId, Arc<str>>;

/// The two built-in tenants whose events carry the register's changes and blocks. The secrets that salt their tags
/// derive from the federation id, so a cloud that lost its data can still read the register (PROTOCOL.md section 18).
/// As a result, anyone who has a log's leaf can test a guess of a change's content against it. Tenants' and agents'
/// secrets stay safe, because they are random and cannot be guessed.
#[doc(hidden)]
pub fn own_tenants(fed: &FedId) -> [Tenant; 2] {
    let tenant = |name: &str, confirm, unsigned, max_pending| Tenant {
        id: TenantId::new(name).expect("a sound name"),
        secret: TenantSecret(Writer::new(domain::OWN_TENANT).raw(&fed.0).lp(name.as_bytes()).hash().0),
        confirm,
        keys: Vec::new(),
        unsigned,
        max_pending,
    };

    // This cloud does not vote automatically on events of the tenant that carries proposals: it votes only on the
    // proposals that it wants.
    [tenant(SYSTEM, Confirm::Auto, false, MAX_WAITING), tenant(LINKS, Confirm::Manual, true, u64::MAX)]
}
