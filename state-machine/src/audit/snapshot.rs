//! Snapshots: immutable objects that record the Merkle roots of the audit log, its cuts, usage and the invoice ledger.
//! Each includes the previous snapshot's digest (PROTOCOL.md section 21).

use super::StoredCut;
use super::{Cut, SINCE, cut};
use crate::base::declared::{
    Declared, Edit, Needs, ObjectId, Objects, Others, Writers, has_any_field, other_spec, singleton,
};
use crate::base::ids::{FedId, Hash};
use crate::base::records::{Fatal, Records};
use crate::base::rejection::{Answer, Code, refuse};
use crate::base::rules::{CHECKED_SNAPSHOTS_SINCE, CUT_INTERVAL_SINCE};
use crate::base::time::{DAY_MS, WallMillis};
use crate::base::wire::{Reader, WireError, Writer, domain, sha256};
use crate::register::{self, objects::Object};
use serde::{Deserialize, Serialize};

/// The object kind of the audit log's settings.
#[doc(hidden)]
pub const AUDIT: &str = "audit";
/// The object kind of a request for a snapshot.
#[doc(hidden)]
pub const SNAPSHOT_REQUEST: &str = "snapshot-request";
/// The object kind of snapshots.
#[doc(hidden)]
pub const SNAPSHOT: &str = "snapshot";
/// The name of the one `audit` object and of the one `snapshot-request` object.
#[doc(hidden)]
pub const SINGLETON: &str = "cluster";
/// The shortest interval of scheduled snapshots.
const MIN_INTERVAL_MS: u64 = 600_000;
/// The shortest interval of cuts.
const MIN_CUT_INTERVAL_MS: u64 = 5_000;
/// The interval of cuts, unless a reader waits or the `audit` object declares one.
#[doc(hidden)]
pub const CUT_INTERVAL_MS: u64 = 60_000;
/// The value of `previous` in the first snapshot, which has no predecessor.
#[doc(hidden)]
pub const NO_PREVIOUS: Hash = Hash([0; 32]);

/// The state of the audit log and of billing at one cut. The object's name is its number.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Snapshot {
    /// The federation whose audit log this is.
    pub federation: FedId,
    /// The snapshot's sequence number, starting at 1.
    pub number: u64,
    /// The digest of the previous snapshot.
    pub previous: Hash,
    /// The number of the last cut that this snapshot covers, which is also the size of the tree of cuts.
    pub cut: u64,
    /// The time of the register block that executed the snapshot's cut.
    pub time: WallMillis,
    /// The Merkle root over the cuts numbered 1 to `cut`.
    pub cuts_root: Hash,
    /// The number of entries in the audit log at `cut`.
    pub log_size: u64,
    /// The Merkle root over the first `log_size` entries.
    pub log_root: Hash,
    /// The Merkle root over the usage that was counted up to `cut`.
    pub usage_root: Hash,
    /// The Merkle root over the invoices that were closed up to `cut`.
    pub ledger_root: Hash,
}

impl Snapshot {
    /// Encodes the snapshot. Its digest is the hash of these bytes.
    pub fn bytes(&self) -> Vec<u8> {
        let out = Writer::new(domain::SNAPSHOT).raw(&self.federation.0).u64(self.number).raw(&self.previous.0);
        let out = out.u64(self.cut).u64(self.time.0).raw(&self.cuts_root.0);
        out.u64(self.log_size).raw(&self.log_root.0).raw(&self.usage_root.0).raw(&self.ledger_root.0).finish()
    }

    /// Decodes a snapshot without verifying it.
    pub fn decode(bytes: &[u8]) -> Result<Self, WireError> {
        let mut reader = Reader::new(bytes, domain::SNAPSHOT)?;
        let snapshot = Self {
            federation: FedId(reader.array()?),
            number: reader.u64()?,
            previous: Hash(reader.array()?),
            cut: reader.u64()?,
            time: WallMillis(reader.u64()?),
            cuts_root: Hash(reader.array()?),
            log_size: reader.u64()?,
            log_root: Hash(reader.array()?),
            usage_root: Hash(reader.array()?),
            ledger_root: Hash(reader.array()?),
        };
        reader.finish()?;
        Ok(snapshot)
    }

    /// The SHA-256 of the snapshot. The next snapshot includes it, and anchors timestamp it.
    pub fn digest(&self) -> Hash {
        sha256(&self.bytes())
    }

    /// Whether this snapshot directly follows `before` in the chain (PROTOCOL.md section 21). Without the chain, an
    /// anchor of one snapshot would prove nothing about earlier ones.
    pub fn succeeds(&self, before: &Self) -> bool {
        before.number.checked_add(1) == Some(self.number)
            && (self.federation, self.previous) == (before.federation, before.digest())
            && self.cut > before.cut
            && self.log_size >= before.log_size
    }
}

impl Declared for Snapshot {
    const KIND: &'static str = SNAPSHOT;
    const SINCE: u32 = SINCE;

    fn needs(&self, id: &ObjectId) -> Result<Needs, String> {
        if self.number == 0 || id.name != self.number.to_string() {
            return Err("a snapshot is named by its number, from 1".into());
        }
        Ok(Needs { writers: Writers::Clouds, ..Needs::default() })
    }

    fn may_become(&self, _: Option<&Self>) -> Result<(), String> {
        Err("a snapshot cannot be changed or deleted".into())
    }

    fn follows(&self, id: &ObjectId, others: Others<'_>) -> Answer {
        let before = other_spec(others, &id_of(self.number - 1))?;
        let is_chained = match before {
            Some(before) => self.succeeds(&before),
            None => self.number == 1 && self.previous == NO_PREVIOUS,
        };
        if is_chained || mutant!(SnapshotNotChained) {
            return Ok(());
        }
        let detail = format!("{id} does not continue the chain of snapshots");
        refuse(Code::InvalidRequest, detail)
    }

    /// A proposal outlives a rollback, so it may be about a cut that another has replaced. No cloud could prove anything under
    /// such a snapshot, and it would stay in the chain for ever.
    fn validate(edits: &[Edit<'_, Self>], objects: &dyn Objects) -> Answer {
        if objects.rules() < CHECKED_SNAPSHOTS_SINCE || mutant!(SnapshotOfRolledBackCut) {
            return Ok(());
        }

        for snapshot in edits.iter().filter_map(|edit| edit.after.as_ref()) {
            let spec = objects.version(&cut::id(), snapshot.cut)?;
            let cut = spec.and_then(|spec| serde_json::from_slice::<Cut>(&spec).ok());
            if cut.is_none_or(|cut| (cut.size, cut.root) != (snapshot.log_size, snapshot.log_root)) {
                let detail = format!("snapshot {} is not of this register's cut {}", snapshot.number, snapshot.cut);
                return refuse(Code::InvalidRequest, detail);
            }
        }
        Ok(())
    }
}

/// The spec of the `audit` object, which sets the intervals of snapshots and cuts. Declaring that object starts auditing.
#[doc(hidden)]
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[non_exhaustive]
pub struct AuditSpec {
    /// The interval in milliseconds. It is at least 10 minutes, and divides a day evenly.
    pub snapshot_every_ms: u64,
    /// The interval of cuts in milliseconds, from 5 seconds to a minute, which is the default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cut_every_ms: Option<u64>,
}

impl Declared for AuditSpec {
    const KIND: &'static str = AUDIT;
    const SINCE: u32 = SINCE;

    fn since(spec: &[u8]) -> u32 {
        if has_any_field(spec, &["cutEveryMs"]) { CUT_INTERVAL_SINCE } else { 0 }
    }

    fn needs(&self, id: &ObjectId) -> Result<Needs, String> {
        if self.cut_every_ms.is_some_and(|every| !(MIN_CUT_INTERVAL_MS..=CUT_INTERVAL_MS).contains(&every)) {
            return Err("cut_every must be from 5s to 1m".into());
        }
        if self.snapshot_every_ms < MIN_INTERVAL_MS || !DAY_MS.is_multiple_of(self.snapshot_every_ms) {
            return Err("snapshotEveryMs must be at least 10m and divide a day evenly, such as 1h, 6h or 1d".into());
        }
        singleton(id, SINGLETON)
    }
}

/// The spec of the `snapshot-request` object. Each new version requests a snapshot, and the first one starts auditing.
#[doc(hidden)]
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[non_exhaustive]
pub struct RequestSpec {
    /// A number that differs from the previous snapshot request's, so that the `snapshot-request` object gets a new
    /// version.
    pub serial: u64,
}

impl Declared for RequestSpec {
    const KIND: &'static str = SNAPSHOT_REQUEST;
    const SINCE: u32 = SINCE;

    fn needs(&self, id: &ObjectId) -> Result<Needs, String> {
        singleton(id, SINGLETON)
    }
}

/// The id of the object that holds the snapshot with this number.
#[doc(hidden)]
pub fn id_of(number: u64) -> ObjectId {
    ObjectId::new(SNAPSHOT, number.to_string())
}

#[doc(hidden)]
pub fn get(records: &dyn Records, number: u64) -> Result<Option<Snapshot>, Fatal> {
    let spec = register::object(records, &id_of(number))?.and_then(|object| object.spec);
    let read = spec.map(|spec| serde_json::from_slice(&spec)).transpose();
    read.map_err(|error| Fatal(format!("snapshot {number} cannot be read: {error}")))
}

/// The number of the latest snapshot, or 0. Numbers have no gaps, so this takes a logarithmic number of reads.
#[doc(hidden)]
pub fn count(records: &dyn Records) -> Result<u64, Fatal> {
    let is_missing = |number| Ok(register::object(records, &id_of(number))?.is_none());
    let mut beyond = 1;
    while !is_missing(beyond)? {
        beyond *= 2;
    }
    Ok(search(beyond / 2 + 1, beyond, is_missing)?.unwrap_or(beyond) - 1)
}

#[doc(hidden)]
pub fn latest(records: &dyn Records) -> Result<Option<Snapshot>, Fatal> {
    get(records, count(records)?)
}

/// Binary search for the first snapshot that satisfies `wanted`. Once a snapshot does, all later ones must too.
#[doc(hidden)]
pub fn first(records: &dyn Records, wanted: impl Fn(&Snapshot) -> bool) -> Result<Option<Snapshot>, Fatal> {
    let found = search(1, count(records)?, |number| Ok(get(records, number)?.is_some_and(|it| wanted(&it))))?;
    found.map_or(Ok(None), |number| get(records, number))
}

/// Binary search for the least number from `from` to `to` that satisfies a monotonic condition.
pub(super) fn search(from: u64, to: u64, holds: impl Fn(u64) -> Result<bool, Fatal>) -> Result<Option<u64>, Fatal> {
    let (mut low, mut high) = (from, to + 1);
    while low < high {
        let middle = low + (high - low) / 2;
        if holds(middle)? { high = middle } else { low = middle + 1 }
    }
    Ok((low <= to).then_some(low))
}

/// The interval of snapshots under this version of the `audit` object.
pub(super) fn interval_ms(schedule: Option<&Object>) -> u64 {
    let spec = schedule.and_then(|object| serde_json::from_slice::<AuditSpec>(object.spec.as_ref()?).ok());
    spec.map_or(DAY_MS, |spec| spec.snapshot_every_ms)
}

/// The interval of cuts, if an administrator has declared one.
#[doc(hidden)]
pub fn declared_cut_interval_ms(records: &dyn Records) -> Result<Option<u64>, Fatal> {
    let schedule = register::spec::<AuditSpec>(records, &ObjectId::new(AUDIT, SINGLETON))?;
    Ok(schedule.and_then(|spec| spec.cut_every_ms))
}

/// Whether the next snapshot needs a new cut: a new interval has begun since the last cut, or the schedule or the
/// snapshot request has changed. Every interval divides a day, so each day has a cut.
#[doc(hidden)]
pub fn wants_cut(records: &dyn Records, last_cut: &StoredCut, now: WallMillis) -> Result<bool, Fatal> {
    let StoredCut { height, time, .. } = *last_cut;
    let schedule = register::object(records, &ObjectId::new(AUDIT, SINGLETON))?;
    let request = register::object(records, &ObjectId::new(SNAPSHOT_REQUEST, SINGLETON))?;
    let interval = interval_ms(schedule.as_ref());
    Ok(now.0 / interval > time.0 / interval || schedule.iter().chain(&request).any(|object| object.height > height))
}
