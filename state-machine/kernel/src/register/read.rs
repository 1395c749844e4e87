//! Read-only queries of the register.

use super::apply::own;
use super::change::{self, Change};
use super::link::{Block, Place};
use super::motion::Motion;
use super::objects::{
    LINKS, NEEDED, OBJECTS, OUTCOMES, Object, Outcome, UNDO, VERSIONS, key, key_of_link, key_of_need,
};
use super::{CHANGES, MOTIONS, Register, SECRETS, SYSTEM, accounts, rights};
use crate::base::content::Content;
use crate::base::declared::ObjectId;
use crate::base::genesis::Genesis;
use crate::base::ids::Hash;
use crate::base::records::{Fatal, Records};
use crate::base::rejection::{Code, Rejection};
use crate::base::signature::PublicKey;
use crate::base::time::{Millis, WallMillis};
use crate::finality::ledger::Ledger;

/// The status of a change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Progress {
    /// The change has not been executed yet.
    Waiting,
    /// The change was executed or refused.
    Done(Box<Outcome>),
}

impl Register {
    /// The status of a change, or `None` if this cloud does not hold it.
    pub fn progress(&self, records: &dyn Records, change: &Hash) -> Result<Option<Progress>, Fatal> {
        if self.waits(records, change)? {
            return Ok(Some(Progress::Waiting));
        }
        Ok(OUTCOMES.get(records, &change.0)?.map(|outcome| Progress::Done(outcome.into())))
    }

    /// The objects that changed after the block `since`. Returns `None` if finding them takes more than about `most`
    /// reads or results, or if the last executed block does not descend from that block.
    pub fn changed_since(
        &self,
        records: &dyn Records,
        since: Place,
        most: usize,
    ) -> Result<Option<Vec<ObjectId>>, Fatal> {
        let mut place = self.head().place;
        let mut changed = Vec::new();
        let mut read = 0;
        while place.number > since.number && changed.len().max(read) <= most {
            let Some(written) = LINKS.get(records, &key_of_link(&place))? else { break };
            for change in &written.link.changes {
                changed.extend(OUTCOMES.get(records, &change.0)?.and_then(|it| it.result.ok()).unwrap_or_default());
            }
            place = written.link.parent;
            read += 1 + written.link.changes.len();
        }

        Ok((place == since).then_some(changed))
    }

    /// The last executed block.
    pub fn last_link(&self, records: &dyn Records) -> Result<Option<Block>, Fatal> {
        link_at(records, &self.head().place)
    }
}

/// Loads a block. Returns `None` if this cloud does not hold it.
pub fn link_at(records: &dyn Records, place: &Place) -> Result<Option<Block>, Fatal> {
    Ok(LINKS.get(records, &key_of_link(place))?.map(|written| written.link))
}

/// Loads a change by its id. Returns `None` if this cloud does not hold it.
pub fn written(ledger: &Ledger, records: &dyn Records, change: &Hash) -> Result<Option<Change>, Fatal> {
    let event = ledger.event(records, &own(SYSTEM), &change::key(CHANGES, change))?;
    Ok(event.and_then(|event| event.bodies.first().and_then(|body| Change::read(&body.content).ok())))
}

/// Looks up the author's free-text reason (`why`) for the change with this id, as an object's history shows it. The id
/// may name an account's signed change or a proposal of the clouds. Returns `None` if this cloud holds neither.
pub fn why(ledger: &Ledger, records: &dyn Records, change: &Hash) -> Result<Option<String>, Fatal> {
    if let Some(change) = written(ledger, records, change)? {
        return Ok(Some(change.why));
    }
    let event = ledger.event(records, &own(super::LINKS), &change::key(MOTIONS, change))?;
    Ok(event.and_then(|event| Motion::read(&event.bodies.first()?.content)).map(|motion| motion.why))
}

/// Up to `limit` objects that depend on the object `id`.
pub fn needing(records: &dyn Records, id: &ObjectId, limit: usize) -> Result<Vec<ObjectId>, Fatal> {
    Ok(NEEDED.starting(records, &key_of_need(id, None), None, limit)?.into_iter().map(|(_, id)| id).collect())
}

/// Admission check for an event of the tenant `system`, which carries a change or a secret: the event must be well
/// formed, and its signing key `key` must belong or have belonged to an account, unless root keys signed the change.
/// The caller verifies the signature by `key`.
pub fn admits(
    records: &dyn Records,
    genesis: &Genesis,
    content: &Content,
    key: &PublicKey,
) -> Result<Result<(), Rejection>, Fatal> {
    let refuse = |code, detail| Ok(Err(Rejection::Refused { code, detail }));

    // The event must be well formed. `Ok(true)` means that root keys signed it, so that it needs no account.
    let is_wanted = match content.key.source() {
        SECRETS => change::read_secret(content).map(|_| false),
        _ if super::secret_values::is_value(&content.key) => super::secret_values::read(content).map(|_| false),
        _ => match Change::read(content) {
            Ok(change) if change.key == *key => Ok(rights::is_signed_by_roots(records, &change, genesis)?),
            Ok(_) => Err("the change is not signed with the key that it names; sign it with that key".into()),
            Err(why) => Err(why),
        },
    };

    match is_wanted {
        Err(why) => refuse(Code::InvalidRequest, why),
        Ok(true) => Ok(Ok(())),
        Ok(false) if accounts::is_known_key(records, key)? => Ok(Ok(())),
        Ok(false) => {
            let detail =
                format!("key {key} belongs to no account; an administrator can add one with `tercet account create`");
            refuse(Code::Forbidden, detail)
        }
    }
}

/// Whether the executed block at this height is sealed, so that it is never rolled back.
#[doc(hidden)]
pub fn is_sealed(records: &dyn Records, height: u64) -> Result<bool, Fatal> {
    Ok(UNDO.get(records, &height.to_be_bytes())?.is_none())
}

/// The time, by the Raft log's clock, at which this cloud received the block that executed a change.
#[doc(hidden)]
pub fn held_since(records: &dyn Records, change: &Hash) -> Result<Option<Millis>, Fatal> {
    let Some(outcome) = OUTCOMES.get(records, &change.0)? else { return Ok(None) };
    Ok(LINKS.get(records, &key_of_link(&outcome.place))?.map(|written| written.since))
}

/// The latest version of an object, which may be its deletion.
pub fn object(records: &dyn Records, id: &ObjectId) -> Result<Option<Object>, Fatal> {
    OBJECTS.get(records, &key(id))
}

/// Reads and decodes an object's spec. Returns `None` if the object does not exist or cannot be decoded.
pub fn spec<T: serde::de::DeserializeOwned>(records: &dyn Records, id: &ObjectId) -> Result<Option<T>, Fatal> {
    Ok(object(records, id)?.and_then(|object| serde_json::from_slice(&object.spec?).ok()))
}

/// Lists up to `limit` objects after `after`, sorted by kind and name, optionally of one kind. Includes deleted
/// objects.
pub fn objects(
    records: &dyn Records,
    kind: Option<&str>,
    after: Option<&ObjectId>,
    limit: usize,
) -> Result<Vec<(ObjectId, Object)>, Fatal> {
    let prefix = kind.map_or_else(Vec::new, |kind| [kind.as_bytes(), &[0]].concat());
    scan(records, &prefix, after, limit)
}

/// The objects that changed in the block of `last`, and in its ancestors above the height `after`.
pub fn changed_up_to(records: &dyn Records, after: u64, last: &Object) -> Result<Vec<ObjectId>, Fatal> {
    let mut changed = Vec::new();
    let mut place = OUTCOMES.get(records, &last.change.0)?.map(|it| it.place);
    for _ in after..last.height {
        let Some(link) = place.map(|place| link_at(records, &place)).transpose()?.flatten() else { break };
        for change in &link.changes {
            changed.extend(OUTCOMES.get(records, &change.0)?.and_then(|it| it.result.ok()).unwrap_or_default());
        }
        place = Some(link.parent);
    }
    Ok(changed)
}

/// Like [`objects()`], for the objects of one kind whose names begin with `prefix.name`.
pub fn objects_under(
    records: &dyn Records,
    prefix: &ObjectId,
    after: Option<&ObjectId>,
    limit: usize,
) -> Result<Vec<(ObjectId, Object)>, Fatal> {
    scan(records, &[prefix.kind.as_bytes(), &[0], prefix.name.as_bytes()].concat(), after, limit)
}

fn scan(
    records: &dyn Records,
    prefix: &[u8],
    after: Option<&ObjectId>,
    limit: usize,
) -> Result<Vec<(ObjectId, Object)>, Fatal> {
    let found = OBJECTS.starting(records, prefix, after.map(key).as_deref(), limit)?;
    let named = |(key, object): (Vec<u8>, Object)| {
        let text = String::from_utf8(key).map_err(|_| Fatal("the key of an object is no text".into()))?;
        let mut parts = text.split('\0');
        let (kind, name) = parts.next().zip(parts.next()).ok_or_else(|| Fatal("the key of an object is cut".into()))?;
        Ok((ObjectId::new(kind, name), object))
    };
    found.into_iter().map(named).collect()
}

/// One version of an object, which may be its deletion.
pub fn version(records: &dyn Records, id: &ObjectId, number: u64) -> Result<Option<Object>, Fatal> {
    match object(records, id)? {
        Some(newest) if newest.version == number => Ok(Some(newest)),
        _ => VERSIONS.get(records, &[key(id), number.to_be_bytes().to_vec()].concat()),
    }
}

/// The version of an object that was current at this height of the register, which may be its deletion.
pub fn object_at(records: &dyn Records, id: &ObjectId, height: u64) -> Result<Option<Object>, Fatal> {
    let Some(newest) = object(records, id)? else { return Ok(None) };
    if newest.height <= height {
        return Ok(Some(newest));
    }

    // An object's later versions never have a lower block height, so a binary search finds the last one at or below
    // `height`.
    let mut found = None;
    let mut low = 1;
    let mut high = newest.version;
    while low < high {
        let middle = low + (high - low) / 2;
        let version = VERSIONS.get(records, &[key(id), middle.to_be_bytes().to_vec()].concat())?;
        let version = version.ok_or_else(|| Fatal(format!("version {middle} of {id} is gone")))?;
        match version.height <= height {
            true => (found, low) = (Some(version), middle + 1),
            false => high = middle,
        }
    }
    Ok(found)
}

/// The versions of an object, the newest first, at most `limit`.
pub fn history(records: &dyn Records, id: &ObjectId, limit: usize) -> Result<Vec<Object>, Fatal> {
    history_before(records, id, u64::MAX, limit)
}

/// Like [`history`], for the versions below `before`.
pub fn history_before(records: &dyn Records, id: &ObjectId, before: u64, limit: usize) -> Result<Vec<Object>, Fatal> {
    let first = match object(records, id)? {
        Some(newest) if newest.version >= before => version(records, id, before.saturating_sub(1))?,
        newest => newest,
    };
    let Some(first) = first else { return Ok(Vec::new()) };
    let mut versions = vec![first];
    while versions.len() < limit && versions[versions.len() - 1].version > 1 {
        let version = versions[versions.len() - 1].version - 1;
        let before = VERSIONS.get(records, &[key(id), version.to_be_bytes().to_vec()].concat())?;
        versions.push(before.ok_or_else(|| Fatal(format!("version {version} of {id} is gone")))?);
    }
    Ok(versions)
}

/// When an object was last created. `None` if it does not exist.
#[doc(hidden)]
pub fn created_at(records: &dyn Records, id: &ObjectId) -> Result<Option<WallMillis>, Fatal> {
    let versions = history(records, id, usize::MAX)?.into_iter();
    Ok(versions.take_while(|object| object.spec.is_some()).last().map(|object| object.time))
}

/// The version of the register rules under which the last block was executed, or 0 if that version is below 5.
#[doc(hidden)]
pub fn latest_rules(records: &dyn Records) -> Result<u32, Fatal> {
    super::rules::of_link(records, 0)
}

/// The version of the register rules named by the block that executed a change. A change in a dry run has no block, and
/// gets the latest version.
pub fn rules_of(records: &dyn Records, change: &Hash) -> Result<u32, Fatal> {
    Ok(block_and_rules(records, change)?.1)
}

/// The number of the block that executed a change, if one has, and the result of [`rules_of`].
#[doc(hidden)]
pub fn block_and_rules(records: &dyn Records, change: &Hash) -> Result<(Option<u64>, u32), Fatal> {
    // The rest of an outcome can list hundreds of objects.
    let Some(place) = OUTCOMES.first_field::<Place>(records, &change.0)? else {
        return Ok((None, latest_rules(records)?));
    };
    let link = link_at(records, &place)?.ok_or_else(|| Fatal(format!("the link of change {change} is gone")))?;
    Ok((Some(place.number), link.rules))
}
