//! The points at which the register runs a rule of another domain that concerns more than one kind of object.
//!
//! The register decides when each hook runs. That order is fixed, because it decides the code of a refusal, and the
//! code is hashed into later blocks. Every hook must be a pure function of its arguments.

use super::accounts::AccountId;
use super::change::Change;
use super::objects::Object;
use crate::base::declared::{Edit, ObjectId, Objects};
use crate::base::ids::{EventKey, TenantId};
use crate::base::records::{Fatal, Records, RecordsMut};
use crate::base::rejection::Answer;
use std::collections::BTreeSet;

/// The rules of other domains, in the order in which a change meets them.
#[doc(hidden)]
pub trait Hooks {
    // Admission (`secret_values.rs`).

    /// The keys of the events that carry the secret values which a change names.
    fn secret_values(&self, change: &Change) -> Vec<EventKey>;

    // Authorization (`rights.rs`).

    /// The tenants whose administrators may write this object, although it lies outside their tenants.
    fn grantees(&self, records: &dyn Records, id: &ObjectId) -> Result<BTreeSet<TenantId>, Fatal>;

    /// Authorizes an edit by an administrator of these [grantees](Self::grantees). No other authorization follows.
    fn authorize_grantee(&self, edit: &Edit<'_, &[u8]>, tenants: &BTreeSet<TenantId>) -> Answer;

    /// Whether the stored object names this account as a deployer, and if so, whether that account may write `spec`.
    fn deployment(
        &self,
        records: &dyn Records,
        id: &ObjectId,
        account: &AccountId,
        spec: Option<&[u8]>,
    ) -> Result<Option<Deployment>, Fatal>;

    /// The object whose `account` field may delegate this object to an account outside its tenant.
    fn delegating_object(&self, id: &ObjectId) -> Option<ObjectId>;

    /// Whether a quorum of clouds may delete this object, although only accounts may write it.
    fn may_clouds_delete(&self, id: &ObjectId) -> bool;

    /// The reason why only a cluster administrator may change this object at present. It follows the object's name.
    fn reserved_use(&self, records: &dyn Records, id: &ObjectId) -> Result<Option<&'static str>, Fatal>;

    // Execution (`execute.rs`).

    /// Whether an object of `tenant` must be told that `needed` does not exist, even if it does.
    fn is_hidden(
        &self,
        records: &dyn Records,
        needed: &ObjectId,
        tenant: Option<&TenantId>,
        rules: u32,
    ) -> Result<bool, Fatal>;

    /// How to create a missing object, if a user does not declare it in a file.
    fn advice_for_missing(&self, needed: &ObjectId) -> Option<String>;

    /// Refuses a spec that contradicts the object's earlier versions.
    fn check_history(&self, records: &dyn Records, id: &ObjectId, spec: &[u8], rules: u32) -> Answer;

    /// Validates together all edits of a change whose author is not a cluster administrator.
    fn validate_delegated(&self, edits: &[Edit<'_, &[u8]>], objects: &dyn Objects) -> Answer;

    /// Refuses the edits of one kind if they break a rule of another kind.
    fn validate_related(&self, kind: &str, edits: &[Edit<'_, &[u8]>], objects: &dyn Objects) -> Answer;

    /// Updates a domain's index after a version of an object was stored. A rollback undoes these writes too.
    fn object_written(
        &self,
        records: &mut dyn RecordsMut,
        id: &ObjectId,
        new: &Object,
        rules: u32,
    ) -> Result<(), Fatal>;
}

/// The verdict on an edit by a deployer: an account that an object allows to change some of its fields.
#[doc(hidden)]
pub enum Deployment {
    Allowed,
    /// The edit does more than change these fields.
    Exceeds {
        fields: &'static str,
    },
}
