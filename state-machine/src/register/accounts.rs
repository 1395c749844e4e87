//! Accounts: the people and programs that may change objects, with their keys, tokens and rights. Accounts exist only in the register, so
//! all clouds have the same ones, and a grant or revocation takes effect at its position in the log.

use crate::base::declared::{Needs, ObjectId};
use crate::base::ids::{Hash, TenantId};
use crate::base::records::{Broken, Records, RecordsMut};
use crate::base::signature::PublicKey;
use crate::base::table::{Record, Table};
use crate::base::time::WallMillis;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The most keys, and the most tokens, of one account.
pub const MAX_CREDENTIALS: usize = 64;
/// The most tenants that one account has rights for by name.
pub const MAX_RIGHTS: usize = 1_000;
/// The most administrators.
pub const MAX_ADMINISTRATORS: usize = 64;
/// In place of a tenant: all of them.
pub const ALL_TENANTS: &str = "*";

/// The kind of an account, and of the one object that names who administrates.
pub const ACCOUNT: &str = "account";
pub const ADMINISTRATORS: &str = "administrators";
/// The name of that object.
pub const CLUSTER: &str = "cluster";

/// Accounts by name, as they stand.
const ACCOUNTS: Table<Account> = Table::new(b'u');
/// Whose a key or a token is, or was: by its bytes or its hash. The account says whether it still is.
pub(super) const CREDENTIALS: Table<AccountId> = Table::new(b'y');
const ADMINISTRATORS_ROW: Table<Administrators> = Table::new(b'm');

impl Record for Account {}
impl Record for AccountId {}
impl Record for Administrators {}

name_id!(
    /// Somebody who changes things: a person or a program.
    AccountId, "account", 64
);

/// What somebody may do for a tenant. Each may all that the ones before may.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Right {
    /// Reads.
    Viewer,
    /// Submits and decides events, and moves roles.
    Operator,
    /// Changes what belongs to the tenant.
    TenantAdmin,
}

/// A bearer token, by its hash.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Token {
    /// SHA-256 of the token.
    pub hash: Hash,
    /// Unix time in milliseconds; 0 for a token that stays valid until it is revoked.
    #[serde(default)]
    pub expires: WallMillis,
}

/// An account as the register has it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct Account {
    pub keys: BTreeSet<PublicKey>,
    /// By tenant, or [`ALL_TENANTS`].
    pub rights: BTreeMap<String, Right>,
    /// By the name that their owner gave them.
    pub tokens: BTreeMap<String, Token>,
}

/// The object that names who may change everything. It is one, so that two administrators cannot remove each other at once.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Named {
    pub accounts: BTreeSet<AccountId>,
}

/// Who administrates, and since when.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Administrators {
    named: BTreeSet<AccountId>,
    /// The link that named them. Who is new counts once every cloud has seen it.
    pub(super) height: u64,
    /// Who counted until then.
    before: BTreeSet<AccountId>,
}

impl Administrators {
    /// Those who count where every cloud has seen the list up to `sealed`. Who is removed is so at once.
    pub fn at(&self, sealed: u64) -> BTreeSet<AccountId> {
        let is_seen = sealed >= self.height;
        self.named.iter().filter(|account| is_seen || self.before.contains(*account)).cloned().collect()
    }
}

impl Account {
    /// What it may do for a tenant, beside what administrators may.
    pub fn right(&self, tenant: &TenantId) -> Option<Right> {
        self.rights.get(tenant.as_str()).max(self.rights.get(ALL_TENANTS)).copied()
    }

    pub(super) fn needs(&self) -> Result<Needs, String> {
        if self.keys.len().max(self.tokens.len()) > MAX_CREDENTIALS {
            return Err(format!(
                "an account may have at most {MAX_CREDENTIALS} keys and {MAX_CREDENTIALS} tokens; remove some"
            ));
        }
        if self.rights.len() > MAX_RIGHTS {
            return Err(format!("an account may have rights in at most {MAX_RIGHTS} named tenants; use `*` for all"));
        }
        let tenants = self.rights.keys().filter(|tenant| *tenant != ALL_TENANTS);
        let objects = tenants.map(|tenant| ObjectId::new("tenant", tenant)).collect();
        Ok(Needs { objects, ..Needs::default() })
    }
}

impl Named {
    pub(super) fn needs(&self) -> Result<Needs, String> {
        if self.accounts.is_empty() || self.accounts.len() > MAX_ADMINISTRATORS {
            return Err(format!("a cluster must have 1 to {MAX_ADMINISTRATORS} administrators"));
        }
        let objects = self.accounts.iter().map(|account| ObjectId::new(ACCOUNT, account.as_str())).collect();
        Ok(Needs { objects, ..Needs::default() })
    }
}

pub(super) fn put(records: &mut dyn RecordsMut, id: &AccountId, account: &Account) {
    ACCOUNTS.put(records, id.as_str().as_bytes(), account);
}

pub(super) fn remove(records: &mut dyn RecordsMut, id: &AccountId) {
    ACCOUNTS.remove(records, id.as_str().as_bytes());
}

/// Names the administrators, in a link at `height` by whose place every cloud had seen the list up to `sealed`.
pub(super) fn name(records: &mut dyn RecordsMut, named: Named, height: u64, sealed: u64) -> Result<(), Broken> {
    let before = administrators(records)?.at(sealed);
    ADMINISTRATORS_ROW.put(records, &[], &Administrators { named: named.accounts, height, before });
    Ok(())
}

pub fn administrators(records: &dyn Records) -> Result<Administrators, Broken> {
    Ok(ADMINISTRATORS_ROW.get(records, &[])?.unwrap_or_default())
}

pub fn find(records: &dyn Records, id: &AccountId) -> Result<Option<Account>, Broken> {
    ACCOUNTS.get(records, id.as_str().as_bytes())
}

/// The account that signs with this key.
pub fn by_key(records: &dyn Records, key: &PublicKey) -> Result<Option<(AccountId, Account)>, Broken> {
    Ok(owner(records, &key.to_bytes())?.filter(|(_, account)| account.keys.contains(key)))
}

/// The account that has a token with this hash.
pub fn by_token(records: &dyn Records, hash: &Hash) -> Result<Option<(AccountId, Account)>, Broken> {
    let has = |account: &Account| account.tokens.values().any(|token| token.hash == *hash);
    Ok(owner(records, &hash.0)?.filter(|(_, account)| has(account)))
}

/// Whether a key is an account's, or was: what it signed then may still be on its way.
pub fn is_known_key(records: &dyn Records, key: &PublicKey) -> Result<bool, Broken> {
    Ok(CREDENTIALS.get(records, &key.to_bytes())?.is_some())
}

fn owner(records: &dyn Records, shown: &[u8]) -> Result<Option<(AccountId, Account)>, Broken> {
    let Some(id) = CREDENTIALS.get(records, shown)? else { return Ok(None) };
    Ok(find(records, &id)?.map(|account| (id, account)))
}
