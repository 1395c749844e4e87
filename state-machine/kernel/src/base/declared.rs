//! The traits that define a kind of declared object. A domain states the kind's format, its dependencies and its
//! checks, and, if the domain keeps its own state for the kind, the command that applies an object. The register calls
//! these traits for every kind.

use crate::base::ids::{CloudId, Hash, TenantId};
use crate::base::records::{Fatal, Records};
use crate::base::rejection::Answer;
use crate::base::time::WallMillis;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;

/// The longest name of an object, in bytes: a tenant, a slash and a name within that tenant.
#[doc(hidden)]
pub const MAX_NAME_BYTES: usize = 129;

/// Names an object: its kind, and its name, which begins with its tenant if it has one (`shop/primary`).
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ObjectId {
    /// The object's kind, such as `role` or `service`.
    pub kind: String,
    /// The object's name, which is unique within its kind.
    pub name: String,
}

impl ObjectId {
    /// Names an object, without validating the kind or the name.
    pub fn new(kind: impl Into<String>, name: impl Into<String>) -> Self {
        Self { kind: kind.into(), name: name.into() }
    }

    /// Splits the name of a tenant's object into the tenant and the name within that tenant.
    pub fn in_tenant(&self) -> Result<(TenantId, &str), String> {
        let (tenant, name) = self.name.split_once('/').ok_or_else(|| {
            format!("a {kind} belongs to a tenant; name it `TENANT/{name}`", kind = self.kind, name = self.name)
        })?;
        Ok((TenantId::new(tenant).map_err(|error| error.to_string())?, name))
    }
}

impl fmt::Display for ObjectId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.kind, self.name)
    }
}

/// An object's owner, dependencies and permitted writers, as derived from its spec.
#[doc(hidden)]
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Needs {
    /// The owning tenant, whose administrators may change the object. `None` means that the cluster owns it.
    pub tenant: Option<TenantId>,
    /// The objects that must exist as long as this object does.
    pub objects: Vec<ObjectId>,
    /// The cloud in which the object is located.
    pub cloud: Option<CloudId>,
    /// The other clouds that the object refers to.
    pub other_clouds: Vec<CloudId>,
    /// The hashes of the secret values that the object's spec refers to.
    pub secrets: Vec<Hash>,
    /// The tenants in which the clouds record events on behalf of this object, such as a role's holders. Each must also
    /// be listed among the object's dependencies, in `objects`.
    pub ledgers: Vec<TenantId>,
    /// The principals that may change the object.
    pub writers: Writers,
    /// The minimum version of the register's rules that the object needs, if the spec uses a field that is newer than
    /// its kind.
    pub since: u32,
}

/// The principals that may change an object.
#[doc(hidden)]
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Writers {
    /// Administrators of the cluster or of the object's tenant may change the object.
    #[default]
    Administrators,
    /// Administrators, and operators of the object's tenant, may change the object.
    Operators,
    /// Administrators may change the object, and so may the account that the given other object names in its `account`
    /// field.
    Delegate(ObjectId),
    /// Administrators may change the object, and so may a quorum of clouds.
    AdministratorsOrClouds,
    /// Only a quorum of clouds may change the object, never an account, because the object records the clouds' own
    /// findings.
    Clouds,
}

/// The author, time and reason of the change that declared an object, for modules that keep a history of their objects.
#[doc(hidden)]
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Declarer {
    /// The author's account, or `None` if root keys signed the change.
    pub account: Option<String>,
    /// The time of the register block that executed the change.
    pub at: WallMillis,
    /// The reason for the change, or empty if none was given.
    pub why: String,
}

/// A view of the other objects, as they are at the point where a change is executed.
#[doc(hidden)]
pub type Others<'a> = &'a dyn Objects;

/// One object that a change puts or deletes, with its spec before and after the change. A spec is `None` if the object
/// does not exist at that point.
#[doc(hidden)]
pub struct Edit<'a, T> {
    pub id: &'a ObjectId,
    pub before: Option<T>,
    pub after: Option<T>,
}

/// A view of all objects as they would be after the register change that is being validated.
#[doc(hidden)]
pub trait Objects {
    /// The spec of one object.
    fn get(&self, id: &ObjectId) -> Result<Option<Vec<u8>>, Fatal>;

    /// Whether an object existed before the register change that is being validated.
    fn existed(&self, id: &ObjectId) -> Result<bool, Fatal> {
        Ok(self.get(id)?.is_some())
    }

    /// Whether an object's latest version can no longer be rolled back, as the block of the change says.
    fn is_sealed(&self, id: &ObjectId) -> Result<bool, Fatal>;

    /// The specs of all objects of a kind, by name. This scans all objects of the kind, so call it only once per
    /// change.
    fn all(&self, kind: &str) -> Result<BTreeMap<String, Vec<u8>>, Fatal>;

    /// The objects that refer to the object `id`, in no particular order.
    fn needing(&self, id: &ObjectId) -> Result<Vec<ObjectId>, Fatal>;

    /// The spec of an earlier version of an object.
    fn version(&self, id: &ObjectId, number: u64) -> Result<Option<Vec<u8>>, Fatal>;

    /// The number of an object's latest stored version, which may be its deletion, or 0 if it never existed.
    fn latest_version(&self, id: &ObjectId) -> Result<u64, Fatal>;

    /// The time of the block that wrote a stored version of an object.
    fn written_at(&self, id: &ObjectId, number: u64) -> Result<Option<WallMillis>, Fatal>;

    /// The state machine's key-value store as it was before the register change that is being validated, for a check
    /// that needs an object's history.
    fn stored(&self) -> &dyn Records;

    /// The version of the register's rules under which the change is executed. A check that later rules introduced must
    /// not run, or replaying a stored change could give another result.
    fn rules(&self) -> u32;

    /// The time of the register block that contains the change. It is the same on every cloud, and never goes
    /// backwards.
    fn time(&self) -> WallMillis;

    /// Whether the change being validated is a proposal by the clouds' controllers, and not a change by an account.
    fn is_motion(&self) -> bool;
}

/// A kind of declared object, implemented by the type of its spec.
#[doc(hidden)]
pub trait Declared: DeserializeOwned {
    const KIND: &'static str;
    /// The version of the register's rules that introduced this kind.
    const SINCE: u32 = 1;

    /// The minimum version of the register rules that this JSON spec needs. A field that was added after its object
    /// kind needs the later rules even if it is empty, because older programs refuse the unknown field.
    fn since(_spec: &[u8]) -> u32 {
        0
    }

    /// Validates the spec on its own, without other objects, and returns its dependencies.
    fn needs(&self, id: &ObjectId) -> Result<Needs, String>;

    /// Whether the object is a tenant whose events need no tenant signature, because only the clouds write them.
    fn is_unsigned(&self) -> bool {
        false
    }

    /// Validates an update of an object to the given spec, or its deletion if the argument is `None`. It refuses to
    /// change an immutable field or to delete a permanent object.
    fn may_become(&self, _: Option<&Self>) -> Result<(), String> {
        Ok(())
    }

    /// Refuses an object, such as a controller's decision, that is inconsistent with the other objects.
    fn follows(&self, _: &ObjectId, _: Others<'_>) -> Answer {
        Ok(())
    }

    /// Checks all objects of this kind that one change puts or deletes. The check runs only from register rules 5 on,
    /// so older blocks execute as they did, and a stored object that the check would refuse can still be corrected or
    /// deleted.
    fn validate(_: &[Edit<'_, Self>], _: &dyn Objects) -> Answer {
        Ok(())
    }

    /// Refuses an edit by a tenant administrator or delegate that only a cluster administrator may make. The error
    /// completes the sentence "only a cluster administrator may ...". The check runs only from register rules 5 on.
    fn check_delegated(_before: Option<&Self>, _after: Option<&Self>) -> Result<(), String> {
        Ok(())
    }
}

/// An object kind whose objects are also copied, by a command, from the register into the tables of the module that
/// implements the kind.
#[doc(hidden)]
pub trait Materialized: Declared {
    type Command;

    /// Returns the command that copies a validated object into the tables of the module that implements its kind, given
    /// the secrets that the object names.
    fn put(self, id: &ObjectId, secrets: &[[u8; 32]]) -> Self::Command;

    /// Like `put`, returns the command that copies an object into its module's tables, but is also given the author of
    /// the change, for a module that records it.
    fn put_by(self, id: &ObjectId, secrets: &[[u8; 32]], _: &Declarer) -> Self::Command {
        self.put(id, secrets)
    }

    /// Returns the command that removes a deleted object from the tables of the module that implements its kind, or
    /// `None` if no command is needed.
    fn remove(id: &ObjectId) -> Option<Self::Command>;
}

/// The version of the register rules that a spec needs: 0 if `Older`, the spec type of older programs, can parse the
/// spec, and otherwise `since`.
#[doc(hidden)]
pub fn since_unless<Older: DeserializeOwned>(spec: &[u8], since: u32) -> u32 {
    if serde_json::from_slice::<Older>(spec).is_ok() { 0 } else { since }
}

/// Whether a spec has one of these fields, even an empty one.
#[doc(hidden)]
pub fn has_any_field(spec: &[u8], fields: &[&str]) -> bool {
    let members = serde_json::from_slice::<BTreeMap<String, serde::de::IgnoredAny>>(spec);
    members.is_ok_and(|members| fields.iter().any(|field| members.contains_key(*field)))
}

/// Checks the name of an object whose kind allows only one object, with a fixed name. It has no dependencies.
#[doc(hidden)]
pub fn singleton(id: &ObjectId, name: &str) -> Result<Needs, String> {
    match id.name == name {
        true => Ok(Needs::default()),
        false => Err(format!("there is only one {} object; name it {name}", id.kind)),
    }
}

/// Parses a JSON spec.
#[doc(hidden)]
pub fn parse_spec<T: DeserializeOwned>(spec: &[u8]) -> Result<T, String> {
    serde_json::from_slice(spec).map_err(|error| error.to_string())
}

/// The spec of another object, or `None` if the object does not exist or its spec is not a `T`.
#[doc(hidden)]
pub fn other_spec<T: DeserializeOwned>(others: Others<'_>, id: &ObjectId) -> Result<Option<T>, Fatal> {
    Ok(others.get(id)?.and_then(|spec| serde_json::from_slice(&spec).ok()))
}

/// Parses a JSON spec. A deleted object has no spec, and gives `None`.
#[doc(hidden)]
pub fn read_spec<T: DeserializeOwned>(spec: Option<&[u8]>) -> Result<Option<T>, String> {
    spec.map(parse_spec).transpose()
}

/// Inserts `value` into the map, or removes the key if `value` is `None`.
#[doc(hidden)]
pub fn set<K: Ord, V>(map: &mut BTreeMap<K, V>, key: K, value: Option<V>) {
    match value {
        Some(value) => map.insert(key, value),
        None => map.remove(&key),
    };
}
