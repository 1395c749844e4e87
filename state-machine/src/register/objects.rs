//! The register's tables: objects and their versions, the outcome of each change, and the links.

use super::accounts::AccountId;
use super::apply::Head;
use super::link::{Link, Place};
use crate::base::declared::ObjectId;
use crate::base::ids::{CloudId, Hash};
use crate::base::records::{Broken, Records, Row};
use crate::base::rejection::Rejection;
use crate::base::table::{Record, Table};
use crate::base::time::{Millis, WallMillis};
use crate::base::wire::{Writer, domain};
use serde::{Deserialize, Serialize};

/// Objects as they stand, deleted ones too: their numbers go on.
pub(super) const OBJECTS: Table<Object> = Table::new(b'o');
/// Versions that were replaced.
pub(super) const VERSIONS: Table<Object> = Table::new(b'p');
/// What needs an object, behind what it needs.
pub(super) const NEEDED: Table<ObjectId> = Table::new(b'd');
/// What became of changes, by their hashes.
pub(super) const OUTCOMES: Table<Outcome> = Table::new(b'c');
/// Links, by number and hash.
pub(super) const LINKS: Table<Written> = Table::new(b'r');
/// What executing a link wrote over, by its height: a lying cloud can make another one count. Gone once no cloud can.
pub(super) const UNDO: Table<Undo> = Table::new(b'z');

/// A version of an object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Object {
    /// 1 for the first one.
    pub version: u64,
    /// As canonical JSON; `None` where it was deleted.
    pub spec: Option<Vec<u8>>,
    /// The change that brought it.
    pub change: Hash,
    /// The link that put the change into force.
    pub height: u64,
    pub time: WallMillis,
    /// `None` for root keys.
    pub by: Option<AccountId>,
}

impl Object {
    /// The hash of the link that put this version into force.
    pub(crate) fn link(&self, records: &dyn Records) -> Result<Hash, Broken> {
        let outcome = OUTCOMES.get(records, &self.change.0)?;
        outcome.map(|it| it.place.link).ok_or_else(|| Broken(format!("the outcome of change {} is gone", self.change)))
    }

    /// What a change names that replaces this version.
    pub fn hash(&self, id: &ObjectId) -> Hash {
        version_hash(id, self.version, self.spec.as_deref())
    }
}

/// The hash of a version of an object. `spec` is canonical JSON, or `None` for a deletion.
pub fn version_hash(id: &ObjectId, version: u64, spec: Option<&[u8]>) -> Hash {
    let out = Writer::new(domain::OBJECT).lp(id.kind.as_bytes()).lp(id.name.as_bytes()).u64(version);
    match spec {
        None => out.u8(0),
        Some(spec) => out.u8(1).lp(spec),
    }
    .hash()
}

/// What became of a change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outcome {
    pub place: Place,
    pub height: u64,
    pub time: WallMillis,
    /// The objects that it changed, or why it was refused.
    pub result: Result<Vec<ObjectId>, Rejection>,
}

/// A link, and who wrote it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Written {
    pub link: Link,
    pub by: CloudId,
    /// Since when it is here.
    pub since: Millis,
}

/// How it was before a link.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Undo {
    pub before: Head,
    /// Rows that it wrote over, the first one first.
    pub rows: Vec<Row>,
    pub changes: Vec<Hash>,
}

impl Record for Object {}
impl Record for ObjectId {}
impl Record for Outcome {}
impl Record for Written {}
impl Record for Undo {}

/// The key of an object; those of one kind stand together.
pub(super) fn key(id: &ObjectId) -> Vec<u8> {
    [id.kind.as_bytes(), &[0], id.name.as_bytes(), &[0]].concat()
}

pub(super) fn key_of_need(needed: &ObjectId, by: Option<&ObjectId>) -> Vec<u8> {
    [key(needed), by.map_or_else(Vec::new, key)].concat()
}

pub(super) fn key_of_link(place: &Place) -> Vec<u8> {
    [&place.number.to_be_bytes()[..], &place.link.0].concat()
}
