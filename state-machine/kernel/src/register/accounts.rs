//! Accounts: the people and programs that may change objects, with their keys, tokens and rights. Accounts exist only
//! in the register, so all clouds have the same ones, and a grant or revocation takes effect at its position in the
//! log.

use super::tokens::{self, PublicToken};
use crate::base::declared::{MAX_NAME_BYTES, Needs, ObjectId};
use crate::base::ids::{Hash, LeaseId, TenantId};
use crate::base::records::{Fatal, Records, RecordsMut};
use crate::base::rules::{OBJECT_RIGHTS_SINCE, QUEUE_RIGHTS_SINCE};
use crate::base::signature::PublicKey;
use crate::base::table::{Prefix, Record, Table};
use crate::base::time::WallMillis;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The maximum number of keys, and of tokens, in one account.
#[doc(hidden)]
pub const MAX_CREDENTIALS: usize = 64;
/// The maximum number of tenants that one account's rights may name.
#[doc(hidden)]
pub const MAX_RIGHTS: usize = 1_000;
/// The maximum number of cluster administrators.
#[doc(hidden)]
pub const MAX_ADMINISTRATORS: usize = 64;
/// The name prefix of an entry in [`Account::tokens`] that holds the public key of a token (newer tokens are signing
/// keys). The rest of the name is the token's hash.
#[doc(hidden)]
pub const KEY_OF: &str = "key-of-";
/// The name of an access file's token in its account.
#[doc(hidden)]
pub const ACCESS_FILE_TOKEN: &str = "access-file";
/// The wildcard that grants a right in all tenants.
#[doc(hidden)]
pub const ALL_TENANTS: &str = "*";
const QUEUE: &str = "queue";
const ROLE: &str = "role";
const VALUE: &str = "value";

/// The object kind of accounts.
#[doc(hidden)]
pub const ACCOUNT: &str = "account";
/// The kind of the single object that lists the cluster administrators.
#[doc(hidden)]
pub const ADMINISTRATORS: &str = "administrators";
/// The name of an object that exists once per cluster, such as the list of administrators.
#[doc(hidden)]
pub const CLUSTER: &str = "cluster";

/// The current accounts, by name.
const ACCOUNTS: Table<Account> = Table::new(Prefix::Accounts);
/// The current or last owner of each public key and token hash. A credential is valid only while its owner lists it.
pub(super) const CREDENTIALS: Table<AccountId> = Table::new(Prefix::Credentials);
const ADMINISTRATORS_ROW: Table<Administrators> = Table::new(Prefix::Administrators);

impl Record for Account {}
impl Record for AccountId {}
impl Record for Administrators {}

name_id!(
    /// The name of an account, which identifies a person or a program.
    AccountId,
    "account",
    64
);

/// An account's right in a tenant. Each right includes the lower ones: viewer, then operator, then tenant
/// administrator.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Right {
    /// The account may read the tenant's data.
    Viewer,
    /// The account may read the tenant's data, submit, confirm and reject events, and change which candidate holds a
    /// role.
    Operator,
    /// The account has an operator's rights, and may also change the tenant's objects.
    TenantAdmin,
}

/// A bearer token as an account stores it: only its hash and its expiry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Token {
    /// SHA-256 of the token.
    pub hash: Hash,
    /// The token's expiry, as Unix time in milliseconds; 0 if the token stays valid until it is revoked.
    #[serde(default)]
    pub expires: WallMillis,
}

/// The spec of an account: its keys, rights and tokens.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct Account {
    /// The keys that may sign the account's changes. A key belongs to only one account.
    pub keys: BTreeSet<PublicKey>,
    /// The account's rights, by tenant name, [`ALL_TENANTS`], `queue:TENANT/NAME`, `role:TENANT/NAME` or
    /// `value:TENANT/PREFIX*`.
    pub rights: BTreeMap<String, Right>,
    /// The account's tokens, by name. A token that is a signing key has a second entry, named [`KEY_OF`] plus the
    /// token's hash, whose `hash` field holds the public key. That entry counts only while the token exists. A separate
    /// field would make older programs refuse the account.
    pub tokens: BTreeMap<String, Token>,
}

/// The spec that lists the cluster administrators. It is a single object, so that two administrators cannot remove each
/// other concurrently.
#[doc(hidden)]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Named {
    /// The administrators' accounts: at least one, and at most `MAX_ADMINISTRATORS`.
    pub accounts: BTreeSet<AccountId>,
}

/// The cluster administrators, with the state needed to delay the rights of new ones.
#[doc(hidden)]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Administrators {
    named: BTreeSet<AccountId>,
    /// The position in the register of the block that last changed the list of administrators. Accounts that it added
    /// get their rights only once that block is sealed, so that it cannot be rolled back.
    pub(super) height: u64,
    /// The accounts that were administrators before the latest change to the list. While that change can still be
    /// rolled back, only accounts that are in both the old and the new list have an administrator's rights.
    before: BTreeSet<AccountId>,
}

impl Administrators {
    /// The accounts that have an administrator's rights, given that the first `sealed` blocks of the register can no
    /// longer be rolled back. A removal from the list of administrators applies at once. An addition applies only once
    /// its block is sealed, or an account could use rights that a
    /// rollback then takes away.
    pub fn at(&self, sealed: u64) -> BTreeSet<AccountId> {
        let is_seen = sealed >= self.height;
        self.named.iter().filter(|account| is_seen || self.before.contains(*account)).cloned().collect()
    }
}

impl Account {
    /// The account's right in a tenant. It does not reflect whether the account is a cluster administrator.
    pub fn right(&self, tenant: &TenantId) -> Option<Right> {
        self.rights.get(tenant.as_str()).max(self.rights.get(ALL_TENANTS)).copied()
    }

    /// The account's right on an object of a tenant: the higher of its right in that tenant, and one that names the
    /// object.
    pub fn right_on(&self, id: &ObjectId) -> Option<Right> {
        let in_tenant = self.right(&id.in_tenant().ok()?.0);
        if ![QUEUE, ROLE, VALUE].contains(&id.kind.as_str()) {
            return in_tenant;
        }
        let matches = |(kind, name): (&str, &str)| {
            kind == id.kind && name.strip_suffix('*').map_or(name == id.name, |prefix| id.name.starts_with(prefix))
        };
        let named = self.rights.iter().filter(|(target, _)| target.split_once(':').is_some_and(matches));
        named.map(|(_, right)| *right).max().max(in_tenant)
    }

    /// The queues that the account's rights name, each with its right.
    pub fn queues(&self) -> impl Iterator<Item = (ObjectId, Right)> {
        self.rights.iter().filter_map(|(target, right)| match target.split_once(':') {
            Some((QUEUE, name)) => Some((ObjectId::new(QUEUE, name), *right)),
            _ => None,
        })
    }

    /// Whether the account is at least an operator of one whole tenant.
    pub fn operates_a_tenant(&self) -> bool {
        self.rights.iter().any(|(target, right)| !target.contains(':') && *right >= Right::Operator)
    }

    /// The account's tokens by name, without the extra entries of `tokens` that store tokens' public keys.
    pub fn named_tokens(&self) -> impl Iterator<Item = (&String, &Token)> {
        self.tokens.iter().filter(|(name, _)| token_of_key_entry(name).is_none())
    }

    /// When the last token expires, if the account has an access file and every token has an expiry.
    pub(super) fn access_ends(&self) -> Option<WallMillis> {
        let expiries = || self.named_tokens().map(|(_, token)| token.expires);
        let ends = self.tokens.contains_key(ACCESS_FILE_TOKEN) && expiries().all(|expires| expires.0 != 0);
        expiries().max().filter(|_| ends)
    }

    /// Whether the account stores this token's public key. Only then can a cloud verify the token's bound values, which
    /// are signatures by the token.
    pub fn has_key_of(&self, token: &Token) -> bool {
        self.tokens.contains_key(&key_entry(&token.hash))
    }

    /// The hash of the account's token that signs its bound values with this key.
    pub fn token_with_key(&self, key: &[u8; 32]) -> Option<Hash> {
        let mut hashes = self
            .tokens
            .iter()
            .filter(|(_, entry)| entry.hash.0 == *key)
            .filter_map(|(name, _)| token_of_key_entry(name));
        hashes.find(|hash| self.named_tokens().any(|(_, token)| token.hash == *hash))
    }

    /// Adds a token, in place of any with the same name.
    pub fn add_token(&mut self, name: &str, token: &PublicToken, expires: WallMillis) {
        self.remove_token(name);
        self.tokens.insert(name.to_owned(), Token { hash: token.hash, expires });
        if let Some(key) = token.key {
            self.tokens.insert(key_entry(&token.hash), Token { hash: Hash(key.to_bytes()), expires: WallMillis(0) });
        }
    }

    /// Removes a token, and every entry that stores the public key of a token that is gone. Returns whether the token
    /// existed.
    pub fn remove_token(&mut self, name: &str) -> bool {
        let existed = self.tokens.remove(name).is_some();
        let left: BTreeSet<Hash> = self.named_tokens().map(|(_, token)| token.hash).collect();
        self.tokens.retain(|name, _| token_of_key_entry(name).is_none_or(|hash| left.contains(&hash)));
        existed
    }

    /// Removes the tokens that have expired by `now`, so that they do not count towards [`MAX_CREDENTIALS`].
    pub fn remove_expired_tokens(&mut self, now: WallMillis) {
        let expired = self.named_tokens().filter(|(_, token)| (1..now.0).contains(&token.expires.0));
        for name in Vec::from_iter(expired.map(|(name, _)| name.clone())) {
            self.remove_token(&name);
        }
    }

    pub(super) fn needs(&self, rules: u32) -> Result<Needs, String> {
        let named = self.named_tokens().count();
        if self.keys.len().max(named).max(self.tokens.len() - named) > MAX_CREDENTIALS {
            return Err(format!(
                "an account may have at most {MAX_CREDENTIALS} keys and {MAX_CREDENTIALS} tokens; remove some"
            ));
        }
        if self.rights.len() > MAX_RIGHTS {
            return Err(format!("an account may have rights in at most {MAX_RIGHTS} named tenants; use `*` for all"));
        }

        // The target of each right must exist.
        let needed = |(target, right): (&String, &Right)| match target.split_once(':') {
            Some((kind, name)) if rules >= OBJECT_RIGHTS_SINCE => {
                needed_by_right(ObjectId::new(kind, name), *right, rules)
                    .map_err(|why| format!("rights: {target:?}: {why}"))
            }
            // Older programs take any text for the name of a tenant, and refuse it as missing.
            _ => Ok(ObjectId::new("tenant", target)),
        };
        let named = self.rights.iter().filter(|(target, _)| *target != ALL_TENANTS);
        let objects = named.map(needed).collect::<Result<_, String>>()?;

        // A token can take two entries: one for its hash and one for its public key. Older versions of Tercet count
        // both against the limit of tokens, so an account whose entries exceed that limit needs newer register rules.
        let since = if self.tokens.len() > MAX_CREDENTIALS { tokens::SINCE } else { 0 };
        Ok(Needs { objects, since, ..Needs::default() })
    }
}

/// Checks a right on a queue, a role or values, and returns the object that must exist for it.
fn needed_by_right(target: ObjectId, right: Right, rules: u32) -> Result<ObjectId, String> {
    // A refusal is part of a block's results, so older rules keep their wording.
    let has_queues = rules >= QUEUE_RIGHTS_SINCE;
    let (on_queue, queue_form) = if has_queues { ("on a queue, ", "`queue:TENANT/NAME`, ") } else { ("", "") };

    if right > Right::Operator {
        return Err(format!("the right {on_queue}on a role or on values must be viewer or operator"));
    }

    let (tenant, name) = target.in_tenant()?;
    let is_prefix = |text: &str| {
        target.name.len() <= MAX_NAME_BYTES + 1
            && !text.starts_with('/')
            && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-/".contains(&byte))
    };
    match target.kind.as_str() {
        QUEUE if has_queues && is_prefix(name) => Ok(target),
        ROLE if LeaseId::new(name).is_ok() => Ok(target),
        VALUE if name.strip_suffix('*').is_some_and(is_prefix) => Ok(ObjectId::new("tenant", tenant.as_str())),
        _ => Err(format!(
            "write {queue_form}`role:TENANT/NAME`, or `value:TENANT/PREFIX*` with the beginning of a value's name"
        )),
    }
}

fn key_entry(token: &Hash) -> String {
    format!("{KEY_OF}{token}")
}

/// Parses the name of an entry of `Account::tokens`. Returns the token's hash if the entry stores a token's public key,
/// and `None` if the entry is itself a token.
#[doc(hidden)]
pub fn token_of_key_entry(name: &str) -> Option<Hash> {
    name.strip_prefix(KEY_OF)?.parse().ok()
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

/// Stores a new list of administrators, set by the block at position `height` in the register. `sealed` is the number
/// of blocks that can no longer be rolled back, as that block states it.
pub(super) fn name(records: &mut dyn RecordsMut, named: Named, height: u64, sealed: u64) -> Result<(), Fatal> {
    let before = administrators(records)?.at(sealed);
    ADMINISTRATORS_ROW.put(records, &[], &Administrators { named: named.accounts, height, before });
    Ok(())
}

#[doc(hidden)]
pub fn administrators(records: &dyn Records) -> Result<Administrators, Fatal> {
    Ok(ADMINISTRATORS_ROW.get(records, &[])?.unwrap_or_default())
}

#[doc(hidden)]
pub fn find(records: &dyn Records, id: &AccountId) -> Result<Option<Account>, Fatal> {
    ACCOUNTS.get(records, id.as_str().as_bytes())
}

/// The account that signs with this key.
#[doc(hidden)]
pub fn by_key(records: &dyn Records, key: &PublicKey) -> Result<Option<(AccountId, Account)>, Fatal> {
    Ok(owner(records, &key.to_bytes())?.filter(|(_, account)| account.keys.contains(key)))
}

/// The account that has a token with this hash.
#[doc(hidden)]
pub fn by_token(records: &dyn Records, hash: &Hash) -> Result<Option<(AccountId, Account)>, Fatal> {
    let has = |account: &Account| account.tokens.values().any(|token| token.hash == *hash);
    Ok(owner(records, &hash.0)?.filter(|(_, account)| has(account)))
}

/// Finds the token that signs its bound values with this key. Returns the token's hash and its account.
#[doc(hidden)]
pub fn by_token_key(records: &dyn Records, key: &[u8; 32]) -> Result<Option<(Hash, AccountId, Account)>, Fatal> {
    Ok(owner(records, key)?.and_then(|(id, account)| Some((account.token_with_key(key)?, id, account))))
}

/// Whether a key belongs or once belonged to an account. Changes that the key signed before its removal may still be in
/// transit.
#[doc(hidden)]
pub fn is_known_key(records: &dyn Records, key: &PublicKey) -> Result<bool, Fatal> {
    Ok(last_owner(records, key)?.is_some())
}

/// The account that has this key, or had it last.
#[doc(hidden)]
pub fn last_owner(records: &dyn Records, key: &PublicKey) -> Result<Option<AccountId>, Fatal> {
    CREDENTIALS.get(records, &key.to_bytes())
}

/// The account that has or had a token, by the token's hash or public key. It is for records of access, and
/// authenticates nobody.
#[doc(hidden)]
pub fn last_owner_of_token(records: &dyn Records, hash_or_key: &[u8; 32]) -> Result<Option<AccountId>, Fatal> {
    CREDENTIALS.get(records, hash_or_key)
}

fn owner(records: &dyn Records, shown: &[u8]) -> Result<Option<(AccountId, Account)>, Fatal> {
    let Some(id) = CREDENTIALS.get(records, shown)? else { return Ok(None) };
    Ok(find(records, &id)?.map(|account| (id, account)))
}
