//! Authorization (RBAC) of changes: who the author is at the change's position in the register, and which objects it may write.
//!
//! From rules 5 on, [`Author::authorize`] runs before versions and references are looked at. Its refusal of an object outside the
//! author's tenants depends on the request alone, so it does not reveal whether that object exists.

use super::accounts::{self, ACCOUNT, Account, AccountId, Right};
use super::change::Change;
use super::execute::Context;
use super::objects::{OBJECTS, key};
use super::{motion, needing, roots, rules};
use crate::base::declared::{Declared, Edit, Needs, ObjectId, Writers, parse_spec};
use crate::base::genesis::{CLOUDS, Genesis};
use crate::base::ids::TenantId;
use crate::base::records::{Broken, Records};
use crate::base::rejection::{Answer, Code, refuse};
use crate::base::rules::BOUNDED_SINCE;
use crate::domains::agents::AGENT;
use crate::domains::services::ServiceDefinition;
use crate::domains::services::kind::{ATTESTATION, DEVICE, ENROLMENT, SERVICE};
use crate::domains::tenants::TenantSpec;
use crate::domains::traffic::{CHALLENGE, ROUTE, grants};
use std::collections::BTreeSet;

const ADMINISTRATOR: &str = "a cluster administrator";
const DEPLOYED_FIELDS: &str = "image, command, env, release and restart";
const MAX_WHY_BYTES: usize = 4_096;
const MAX_TOKEN_NAME_BYTES: usize = 255;

/// The author of a change or proposal.
#[derive(Default)]
pub(super) struct Author {
    account: Option<(AccountId, Account)>,
    pub administrates: bool,
    /// Whether the account was named an administrator in a block that not every cloud has audited yet. Its
    /// administrator rights begin only after that.
    is_new: bool,
    /// Whether the author is a quorum of clouds, as it is for a proposal.
    is_clouds: bool,
}

impl Author {
    pub fn of(records: &dyn Records, change: &Change, at: &Context<'_>) -> Answer<Self> {
        let account = accounts::by_key(records, &change.key)?;
        let all = accounts::administrators(records)?;
        let is_among = |named: &BTreeSet<AccountId>| account.as_ref().is_some_and(|(id, _)| named.contains(id));
        let (counts, is_named) = (is_among(&all.at(at.link.sealed)), is_among(&all.at(u64::MAX)));
        let administrates = counts || is_signed_by_roots(records, change, at.genesis)?;
        if account.is_none() && !administrates {
            let detail = format!("key {} belongs to no account, or was removed; sign with a current key", change.key);
            return refuse(Code::Forbidden, detail);
        }
        let is_padded = change.why.len() > MAX_WHY_BYTES || change.roots.len() > CLOUDS;
        if is_padded && !administrates && at.rules >= BOUNDED_SINCE {
            let most = format!("{MAX_WHY_BYTES} bytes of `why` and {CLOUDS} root signatures");
            return refuse(Code::TooLarge, format!("a change may have at most {most}; shorten it"));
        }
        Ok(Self { administrates, is_new: is_named && !counts, account, is_clouds: false })
    }

    pub fn clouds() -> Self {
        Self { is_clouds: true, ..Self::default() }
    }

    /// The author's name in an object's history, or `None` if the clouds' root keys authorized the change without an
    /// account.
    pub fn name(&self) -> Option<AccountId> {
        match &self.account {
            Some((name, _)) => Some(name.clone()),
            None => AccountId::new(motion::BY).ok().filter(|_| self.is_clouds),
        }
    }

    /// Whether the change's author may read this object, so that an error message may name it.
    pub fn sees(&self, id: &ObjectId) -> bool {
        self.administrates || self.is_clouds || self.covers(id, Right::Viewer)
    }

    /// Authorizes an edit of an object by an author who is not a cluster administrator, from version 5 of the register
    /// rules on. `edit.before` is the object's last spec, even if the object is deleted.
    pub fn authorize(&self, records: &dyn Records, edit: &Edit<'_, &[u8]>, at: &Context<'_>) -> Answer {
        if self.administrates || self.is_clouds || mutant!(RightsNotChecked) {
            return Ok(());
        }
        let id = edit.id;
        let granted = self.granted(records, id)?;
        if !granted.is_empty() {
            let after = edit.after.filter(|spec| rules::can_parse(at.kinds, id, spec, at.rules));
            return grants::authorize(&Edit { id, before: edit.before, after }, &granted);
        }
        let is_in_scope = self.covers(id, Right::Operator)
            || self.deployed(records, id)?.is_some()
            || [DEVICE, ATTESTATION].contains(&id.kind.as_str())
                && self.is_delegate(records, &ObjectId::new(ENROLMENT, &id.name))?;
        let judged = edit.after.or(edit.before.filter(|_| is_in_scope));
        if let Some(needs) = judged.and_then(|spec| rules::needs_under(at.kinds, id, spec, at.rules)) {
            if needs.writers == Writers::AdministratorsOrClouds {
                return self.forbid(id, ADMINISTRATOR);
            }
            self.check_rights(records, id, edit.after, &needs)?;
        }
        if !is_in_scope {
            return self.forbid(id, &holder_of(Right::TenantAdmin, tenant_of(id).as_ref()));
        }
        let is_known = |spec: &&[u8]| rules::can_parse(at.kinds, id, spec, at.rules);
        if edit.before.iter().chain(&edit.after).all(is_known)
            && let Err(what) = at.kinds.check_delegated(id, edit.before, edit.after)
        {
            return refuse(Code::Forbidden, format!("{id}: only {ADMINISTRATOR} may {what}; ask one to apply this"));
        }
        if let Some(own) = self.own_account(id).filter(|_| at.rules >= BOUNDED_SINCE)
            && let Some(new) = edit.after.and_then(|spec| parse_spec::<Account>(spec).ok())
            && new.tokens.keys().any(|name| name.len() > MAX_TOKEN_NAME_BYTES && !own.tokens.contains_key(name))
        {
            let detail = format!("{id}: a token's name may have at most {MAX_TOKEN_NAME_BYTES} bytes; shorten it");
            return refuse(Code::TooLarge, detail);
        }
        // A device runs the services of all tenants, and authenticates with the secret of its agent object. So a
        // tenant's administrator must not change an agent that a device uses. Only devices refer to agents, so any
        // reference to this agent shows that a device uses it.
        if id.kind == AGENT && !needing(records, id, 1)?.is_empty() {
            return refuse(
                Code::Forbidden,
                format!("{id} reports for a device, so only {ADMINISTRATOR} may change it"),
            );
        }
        Ok(())
    }

    /// Checks that the change's author may write an object, as every version of the register rules requires. `needs`
    /// holds the tenant and permitted writers of the new spec, or of the old spec for a deletion.
    pub fn check_rights(&self, records: &dyn Records, id: &ObjectId, spec: Option<&[u8]>, needs: &Needs) -> Answer {
        let right = if needs.writers == Writers::Operators { Right::Operator } else { Right::TenantAdmin };
        let may_write = match (&needs.writers, self.is_clouds) {
            (Writers::Clouds | Writers::AdministratorsOrClouds, true) => true,
            (Writers::Clouds, false) => {
                return refuse(Code::Forbidden, format!("{id} is maintained by the clouds; no account may change it"));
            }
            // The clouds may delete an abandoned ACME DNS challenge (for a TLS certificate), but never create one.
            (_, true) if id.kind == CHALLENGE && spec.is_none() => true,
            _ if self.administrates || mutant!(RightsNotChecked) => true,
            (Writers::Delegate(by), _) if self.is_delegate(records, by)? => true,
            // The change's author may write a `route` object in a DNS zone that is shared with the author's tenant.
            // `authorize` has checked who owns the route.
            _ if !self.granted(records, id)?.is_empty() => true,
            (Writers::Operators, _) if self.has_only_on(id, right) => true,
            _ => needs.tenant.as_ref().is_some_and(|tenant| self.has(tenant, right)) || self.keeps_own_rights(id, spec),
        };
        if !may_write {
            let (required, next) = (holder_of(right, needs.tenant.as_ref()), spec.map(parse_spec::<ServiceDefinition>));
            return match self.deployed(records, id)? {
                Some(stored) if next.is_some_and(|it| it.is_ok_and(|next| stored.deployer_may_apply(&next))) => Ok(()),
                Some(_) => self.forbid(id, &format!("{required}; a deployer may change only {DEPLOYED_FIELDS}")),
                None => self.forbid(id, &required),
            };
        }
        match needs.ledgers.iter().find(|ledger| !self.administrates && !self.has(ledger, Right::Operator)) {
            Some(ledger) => refuse(
                Code::Forbidden,
                format!("{id} would write events of tenant {ledger}; that requires the operator right in {ledger}"),
            ),
            None => Ok(()),
        }
    }

    /// If the object is a DNS `route`: the tenants that the change's author administers and with which the route's zone
    /// is shared. Zones can be shared from version 6 of the register rules on.
    pub fn granted(&self, records: &dyn Records, id: &ObjectId) -> Result<BTreeSet<TenantId>, Broken> {
        if id.kind != ROUTE {
            return Ok(BTreeSet::new());
        }
        let spec = |zone: &ObjectId| Ok(OBJECTS.get(records, &key(zone))?.and_then(|zone| zone.spec));
        Ok(grants::grantees(&id.name, spec)?.into_iter().filter(|it| self.has(it, Right::TenantAdmin)).collect())
    }

    /// The stored definition of the service `id`, if the change's author may read it and is listed in its `deployers`,
    /// the accounts that may deploy it. That field exists from version 9 of the register rules on.
    fn deployed(&self, records: &dyn Records, id: &ObjectId) -> Result<Option<ServiceDefinition>, Broken> {
        let Some((name, _)) = self.account.as_ref().filter(|_| id.kind == SERVICE && self.covers(id, Right::Viewer))
        else {
            return Ok(None);
        };
        let stored =
            OBJECTS.get(records, &key(id))?.and_then(|object| parse_spec::<ServiceDefinition>(&object.spec?).ok());
        Ok(stored.filter(|service| service.deployers.contains(name.as_str())))
    }

    fn has(&self, tenant: &TenantId, right: Right) -> bool {
        self.account.as_ref().is_some_and(|(_, account)| account.right(tenant) >= Some(right))
    }

    /// Whether the author has `right` on this queue, role or value, without having it in the whole tenant.
    fn has_only_on(&self, id: &ObjectId, right: Right) -> bool {
        self.account.as_ref().is_some_and(|(_, account)| account.right_on(id) >= Some(right))
            && tenant_of(id).is_some_and(|tenant| !self.has(&tenant, right))
    }

    /// Whether the object `id` is the account of the change's author, or the author has `right` on it or in its tenant.
    fn covers(&self, id: &ObjectId, right: Right) -> bool {
        self.own_account(id).is_some()
            || tenant_of(id).is_some_and(|tenant| self.has(&tenant, right))
            || self.has_only_on(id, right)
    }

    fn own_account(&self, id: &ObjectId) -> Option<&Account> {
        let (name, account) = self.account.as_ref()?;
        (id.kind == ACCOUNT && id.name == name.as_str()).then_some(account)
    }

    /// Whether the change's author edits its own account and leaves the account's rights unchanged. Every account may
    /// change its own keys and tokens.
    fn keeps_own_rights(&self, id: &ObjectId, spec: Option<&[u8]>) -> bool {
        let keeps =
            |(own, spec): (&Account, &[u8])| parse_spec::<Account>(spec).is_ok_and(|new| new.rights == own.rights);
        self.own_account(id).zip(spec).is_some_and(keeps)
    }

    fn is_delegate(&self, records: &dyn Records, by: &ObjectId) -> Result<bool, Broken> {
        self.account.as_ref().map_or(Ok(false), |(name, _)| delegates(records, by, name))
    }

    fn forbid(&self, id: &ObjectId, required: &str) -> Answer {
        let who = self.account.as_ref().map_or(motion::BY, |(name, _)| name.as_str());
        let why = match self.is_new {
            true => {
                "a new administrator takes effect once every cloud has seen it, so try again when all are up".into()
            }
            false => format!("that requires {required}"),
        };
        refuse(Code::Forbidden, format!("{who} may not change {id}; {why}"))
    }
}

/// Whether the spec of the object `by` names the account `to` in its `account` field, which delegates rights to that
/// account.
pub fn delegates(records: &dyn Records, by: &ObjectId, to: &AccountId) -> Result<bool, Broken> {
    let spec = OBJECTS.get(records, &key(by))?.and_then(|object| parse_spec::<serde_json::Value>(&object.spec?).ok());
    Ok(spec.is_some_and(|spec| spec["account"] == to.as_str()))
}

/// Whether a quorum of the root keys that are in force at the register's current height signed the change.
pub fn is_signed_by_roots(records: &dyn Records, change: &Change, genesis: &Genesis) -> Result<bool, Broken> {
    if change.roots.is_empty() {
        return Ok(false);
    }
    let roots = roots::in_force(records, genesis)?;
    Ok(roots.is_quorum(&change.roots, &change.root_message(roots.fed_id())))
}

/// The tenant that an object belongs to, derived from the object's name alone.
fn tenant_of(id: &ObjectId) -> Option<TenantId> {
    match id.kind == TenantSpec::KIND {
        true => TenantId::new(&id.name).ok(),
        false => id.in_tenant().ok().map(|(tenant, _)| tenant),
    }
}

fn holder_of(right: Right, tenant: Option<&TenantId>) -> String {
    let right = if right == Right::Operator { "operator" } else { "tenant-admin" };
    tenant.map_or_else(|| ADMINISTRATOR.into(), |tenant| format!("the {right} right in tenant {tenant}"))
}
