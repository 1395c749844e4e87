//! The rules of the domains that concern more than one kind of object. The register runs them through [`Hooks`], and so
//! imports no domain. A check of a single kind belongs in that kind's `Declared` instead.

pub(crate) mod secret_values;
pub(crate) mod tiers;
pub mod value_index;

use crate::base::declared::{Edit, ObjectId, Objects, parse_spec};
use crate::base::ids::{EventKey, TenantId};
use crate::base::records::{Fatal, Records, RecordsMut};
use crate::base::rejection::Answer;
use crate::confirmers;
use crate::domains::agents::AGENT;
use crate::domains::secrets::SECRET;
use crate::domains::services::ServiceDefinition;
use crate::domains::services::kind::{ATTESTATION, DEVICE, ENROLMENT, SERVICE};
use crate::domains::traffic::{CHALLENGE, ROUTE, grants};
use crate::register::accounts::AccountId;
use crate::register::change::Change;
use crate::register::objects::Object;
use crate::register::{self, Deployment, Hooks};
use std::collections::BTreeSet;

const DEPLOYED_FIELDS: &str = "image, command, env, release and restart";

pub(crate) struct DomainHooks;

impl Hooks for DomainHooks {
    fn secret_values(&self, change: &Change) -> Vec<EventKey> {
        secret_values::named_by(change)
    }

    /// A DNS zone can be shared with tenants from rules 6 on. They may then write routes in it.
    fn grantees(&self, records: &dyn Records, id: &ObjectId) -> Result<BTreeSet<TenantId>, Fatal> {
        if id.kind != ROUTE {
            return Ok(BTreeSet::new());
        }
        grants::grantees(&id.name, |zone| stored_spec(records, zone))
    }

    fn authorize_grantee(&self, edit: &Edit<'_, &[u8]>, tenants: &BTreeSet<TenantId>) -> Answer {
        grants::authorize(edit, tenants)
    }

    /// A service can list `deployers` from rules 9 on.
    fn deployment(
        &self,
        records: &dyn Records,
        id: &ObjectId,
        account: &AccountId,
        spec: Option<&[u8]>,
    ) -> Result<Option<Deployment>, Fatal> {
        if id.kind != SERVICE {
            return Ok(None);
        }

        let parse = |spec: &[u8]| parse_spec::<ServiceDefinition>(spec).ok();
        let stored = stored_spec(records, id)?.as_deref().and_then(parse);
        let Some(stored) = stored.filter(|service| service.deployers.contains(account.as_str())) else {
            return Ok(None);
        };

        let is_allowed = spec.and_then(parse).is_some_and(|next| stored.deployer_may_apply(&next));
        Ok(Some(if is_allowed { Deployment::Allowed } else { Deployment::Exceeds { fields: DEPLOYED_FIELDS } }))
    }

    /// An enrolment lets its account register one device, and attest it.
    fn delegating_object(&self, id: &ObjectId) -> Option<ObjectId> {
        [DEVICE, ATTESTATION].contains(&id.kind.as_str()).then(|| ObjectId::new(ENROLMENT, &id.name))
    }

    /// The clouds may delete an abandoned ACME DNS challenge (for a TLS certificate), but never create one.
    fn may_clouds_delete(&self, id: &ObjectId) -> bool {
        id.kind == CHALLENGE
    }

    /// A device runs the services of all tenants, and authenticates with the secret of its agent object. So a tenant's
    /// administrator must not change an agent that a device uses. Only devices refer to agents.
    fn reserved_use(&self, records: &dyn Records, id: &ObjectId) -> Result<Option<&'static str>, Fatal> {
        let has_device = id.kind == AGENT && !register::needing(records, id, 1)?.is_empty();
        Ok(has_device.then_some("reports for a device"))
    }

    fn is_hidden(
        &self,
        records: &dyn Records,
        needed: &ObjectId,
        tenant: Option<&TenantId>,
        rules: u32,
    ) -> Result<bool, Fatal> {
        tiers::is_hidden(records, needed, tenant, rules)
    }

    fn advice_for_missing(&self, needed: &ObjectId) -> Option<String> {
        (needed.kind == SECRET).then(|| format!("set it first with `{}`", secret_values::set_command(needed)))
    }

    fn check_history(&self, records: &dyn Records, id: &ObjectId, spec: &[u8], rules: u32) -> Answer {
        secret_values::check_not_deleted(records, id, spec, rules)
    }

    fn validate_delegated(&self, edits: &[Edit<'_, &[u8]>], objects: &dyn Objects) -> Answer {
        if objects.rules() >= grants::SINCE { grants::validate(edits, objects) } else { Ok(()) }
    }

    fn validate_related(&self, kind: &str, edits: &[Edit<'_, &[u8]>], objects: &dyn Objects) -> Answer {
        confirmers::validate(kind, edits, objects)
    }

    fn object_written(
        &self,
        records: &mut dyn RecordsMut,
        id: &ObjectId,
        new: &Object,
        rules: u32,
    ) -> Result<(), Fatal> {
        value_index::note(records, id, new, rules)
    }
}

/// An object's current spec, or `None` if the object does not exist.
fn stored_spec(records: &dyn Records, id: &ObjectId) -> Result<Option<Vec<u8>>, Fatal> {
    Ok(register::object(records, id)?.and_then(|object| object.spec))
}
