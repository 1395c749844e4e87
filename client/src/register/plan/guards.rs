//! The guards of the planner. They keep a file, a request or a rollback from undoing what somebody did on purpose: a stop of
//! automatic pricing, or the removal of a credential. The clouds refuse a revoked token themselves. They accept the rest, because
//! only the author knows whether it is intended.

use super::{Edit, credentials, keep_credentials, removed_credential, spec_of};
use crate::connection::client::Client;
use crate::connection::error::Error;
use crate::register::objects::parse_spec;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use tercet_api::kinds::Spec;
use tercet_api::objects::{MAX_OBJECTS, Object};
use tercet_core::accounts::{ACCOUNT, Account, Token, token_of_key_entry};
use tercet_core::billing::pricing::PolicySpec;
use tercet_core::declared::ObjectId;
use tercet_core::signature::PublicKey;

/// The end of the reason by which a change of the pricing policy is recorded as a stop.
pub const PRICING_STOPPED: &str = "(pricing stop)";
/// The field of the pricing policy that turns automatic pricing on.
pub const PRICING_SWITCH: &str = "autoPricing";

/// The guards' verdict on an edit.
#[derive(Debug, Clone, PartialEq, Eq)]
#[must_use]
pub enum Guarded {
    /// The edit may be applied, as amended. It may then change nothing. The user should see the warning, if there is one.
    Allowed(Option<String>),
    /// The edit must not be applied, for this reason.
    Refused(String),
}

fn is_on(policy: &Spec) -> bool {
    policy.get(PRICING_SWITCH) == Some(&Value::Bool(true))
}

#[doc(hidden)]
impl Client {
    /// Runs every guard on an edit, and may amend its new spec. `may_restore_keys` lets it bring back a key that was removed.
    pub async fn guard_edit(&self, edit: &mut Edit, may_restore_keys: bool) -> Result<Guarded, Error> {
        let refusal = match edit.id.kind.as_str() {
            _ if edit.before.is_none() => None,
            ACCOUNT => self.restored_in_account(edit, may_restore_keys).await?,
            _ if may_restore_keys => None,
            _ => self.restored_key(edit).await?,
        };

        match refusal {
            Some(why) => Ok(Guarded::Refused(format!("{}: {why}", edit.id))),
            None if edit.id.kind == ACCOUNT => Ok(Guarded::Allowed(self.key_of_deleted_account(edit).await?)),
            None => Ok(Guarded::Allowed(self.amend_edit(edit).await?)),
        }
    }

    /// All keys that an account has ever had.
    pub async fn former_keys(&self, id: &ObjectId) -> Result<BTreeSet<PublicKey>, Error> {
        let mut keys = BTreeSet::new();
        for version in self.agreed_history(id, MAX_OBJECTS).await?.iter().filter(|version| version.spec.is_some()) {
            keys.extend(parse_spec::<Account>(version)?.keys);
        }
        Ok(keys)
    }

    /// Warns if this edit creates a deleted account again, with a key that it had.
    async fn key_of_deleted_account(&self, edit: &Edit) -> Result<Option<String>, Error> {
        let is_deleted = edit.before.is_some() && edit.held().is_none();
        let after = serde_json::from_value::<Account>(edit.after.clone().map_or(Value::Null, Value::Object));
        let Some(after) = after.ok().filter(|_| is_deleted) else { return Ok(None) };

        let former = self.former_keys(&edit.id).await?;
        let key = after.keys.intersection(&former).next();
        Ok(key.map(|key| format!("{} was deleted, and gets its old key {key} back", edit.id)))
    }

    /// The part of [`Client::guard_edit`] that amends an edit, for a comparison that applies nothing. It keeps automatic pricing
    /// off if a stop turned it off, and then returns a warning.
    pub async fn amend_edit(&self, edit: &mut Edit) -> Result<Option<String>, Error> {
        if edit.id != PolicySpec::id() || edit.before.is_none() {
            return Ok(None);
        }
        let was_on = edit.held().as_ref().is_some_and(is_on);
        let Some(after) = edit.after.as_mut().filter(|after| is_on(after) && !was_on) else { return Ok(None) };

        if !self.is_pricing_stopped().await? {
            return Ok(None);
        }

        after.insert(PRICING_SWITCH.into(), false.into());
        Ok(Some("automatic pricing was stopped, and stays off until `tercet pricing start`".into()))
    }

    /// Whether a stop of automatic pricing is recorded. It lasts until pricing is on again, also through a deletion of the policy.
    #[doc(hidden)]
    pub async fn is_pricing_stopped(&self) -> Result<bool, Error> {
        let versions = self.agreed_history(&PolicySpec::id(), usize::MAX).await?;
        let mut off = versions.iter().take_while(|it| !it.spec.as_ref().and_then(Value::as_object).is_some_and(is_on));
        Ok(off.any(|it| it.why.as_ref().is_some_and(|why| why.ends_with(PRICING_STOPPED))))
    }

    /// Names a token or a key that an earlier version of this account had, and that is no longer valid.
    async fn restored_in_account(&self, edit: &Edit, may_restore_keys: bool) -> Result<Option<String>, Error> {
        let after = serde_json::from_value::<Account>(edit.after.clone().map_or(Value::Null, Value::Object));
        let Ok(after) = after else { return Ok(None) };

        // Most edits add no credential, and need no history.
        let current = still_valid(edit.before.as_deref().map_or(&[], std::slice::from_ref))?;
        if after.keys.is_subset(&current.keys) && after.tokens.values().all(|token| has(&current, token)) {
            return Ok(None);
        }

        let versions = self.agreed_history(&edit.id, MAX_OBJECTS).await?;
        let valid = still_valid(&versions)?;
        for version in versions.iter().filter(|version| version.spec.is_some()) {
            let then: Account = parse_spec(version)?;
            if let Some((name, _)) = after.named_tokens().find(|(_, token)| has(&then, token) && !has(&valid, token)) {
                return Ok(Some(format!("token {name:?} was revoked; remove it from the file")));
            }

            let removed = after.keys.intersection(&then.keys).find(|key| !valid.keys.contains(*key));
            if let Some(key) = removed.filter(|_| !may_restore_keys) {
                return Ok(Some(was_removed(key)));
            }
        }
        Ok(None)
    }

    /// Names a credential that this edit would give back to an agent or a tenant.
    async fn restored_key(&self, edit: &Edit) -> Result<Option<String>, Error> {
        let current = credentials(&edit.id.kind, &edit.held().unwrap_or_default());
        let adds = |after: &&Spec| credentials(&edit.id.kind, after).iter().any(|it| !current.contains(it));
        let Some(after) = edit.after.as_ref().filter(adds) else { return Ok(None) };

        let versions = self.agreed_history(&edit.id, MAX_OBJECTS).await?;
        Ok(removed_credential(after, &versions).as_ref().map(was_removed))
    }
}

/// The spec that rolls an object back to the version `wanted`, without the credentials that were taken away since, and a note about
/// each. `versions` begins with the latest one.
pub fn rolled_back(wanted: &Object, versions: &[Object]) -> Result<(Option<Spec>, Vec<String>), Error> {
    let Some(mut spec) = spec_of(Some(wanted)) else { return Ok((None, Vec::new())) };
    let keys_stay = format!("version {} has a key that was removed since, so the current keys stay", wanted.version);
    if wanted.kind != ACCOUNT {
        let notes = Vec::from_iter(keep_credentials(&mut spec, versions).then_some(keys_stay));
        return Ok((Some(spec), notes));
    }

    let mut account: Account = parse_spec(wanted)?;
    let valid = still_valid(versions)?;
    let mut notes = Vec::new();
    for (name, token) in std::mem::take(&mut account.tokens) {
        // A token that is still valid keeps its current entry, and so its current expiry.
        match valid.tokens.iter().find(|(_, valid)| valid.hash == token.hash) {
            Some((name, token)) => drop(account.tokens.insert(name.clone(), token.clone())),
            None if token_of_key_entry(&name).is_some() => {}
            None => notes.push(format!("token {name:?} was revoked and stays revoked")),
        }
    }

    // Keep the current keys. After a key rotation, merely dropping the old key would leave the account without any.
    if !account.keys.is_subset(&valid.keys) {
        notes.push(keys_stay);
        account.keys = valid.keys;
    }
    Ok((json!(account).as_object().cloned(), notes))
}

fn was_removed(key: &impl std::fmt::Display) -> String {
    format!("key {key} was removed; remove it from the file, or pass --restore-keys")
}

/// The credentials that the account may have again: its current ones, or the last keys of a deleted account.
fn still_valid(versions: &[Object]) -> Result<Account, Error> {
    let Some(at) = versions.iter().position(|version| version.spec.is_some()) else { return Ok(Account::default()) };
    let mut account: Account = parse_spec(&versions[at])?;
    if at > 0 {
        account.tokens.clear();
    }
    Ok(account)
}

fn has(account: &Account, token: &Token) -> bool {
    account.tokens.values().any(|held| held.hash == token.hash)
}
