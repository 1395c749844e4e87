//! Statuses: small JSON documents that a role's candidates publish, and that expire unless they are repeated.
//!
//! They stay out of the register. A publisher sends the same signed [`Update`] to every cloud, each cloud keeps the
//! newest ones in one row per role, and a reader combines the clouds' lists with [`merge`]. Expired and withdrawn
//! statuses remain as tombstones, so that no cloud can bring back an older one.

use crate::base::ids::{CloudId, FedId, LeaseId, TenantId};
use crate::base::records::{Fatal, Records};
use crate::base::rejection::{Answer, Code, Rejection};
use crate::base::signature::{PublicKey, Signature};
use crate::base::table::{Prefix, Record, Table, named};
use crate::base::time::Millis;
use crate::base::wire::{Writer, domain};
use crate::domains::view::DomainView;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The maximum size of a status, in bytes.
pub const MAX_STATUS_BYTES: usize = 16 << 10;
/// The maximum number of candidates with a status in one role.
pub const MAX_CANDIDATES: usize = 64;
/// The longest list of one cloud: the candidates, the last holder's status and the latest removal.
pub const MAX_ENTRIES: usize = MAX_CANDIDATES + 2;
/// The longest name of a candidate, which fits any host name.
const MAX_NAME_BYTES: usize = 253;
const MIN_TTL_MS: u32 = 1_000;
const MAX_TTL_MS: u32 = 3_600_000;
/// The largest integer that every JSON parser reads exactly.
const MAX_VERSION: u64 = (1 << 53) - 1;

/// The rate that a publisher enforces before it sends anything, so that a refused status reaches no cloud.
pub const PUBLISHER_RATE: Rate = Rate { per_second: 5, burst: 50 };
/// The rate that a cloud enforces. It is higher, because a publisher may have to repeat a write with a higher version.
const CLOUD_RATE: Rate = Rate { per_second: 10, burst: 100 };

const STATUSES: Table<Stored> = Table::new(Prefix::RoleStatuses);

impl Record for Stored {}

/// A token bucket for the writes of one candidate.
pub struct Rate {
    per_second: u64,
    burst: u64,
}

impl Rate {
    /// Counts one write. The bucket's state is the time at which it is full again, and the new one is returned.
    pub fn admit(&self, full_at: Millis, now: Millis) -> Result<Millis, Rejection> {
        let Self { per_second, burst } = self;
        let interval = 1_000 / per_second;
        let full_at = full_at.max(now).0 + interval;
        if full_at > now.0 + burst * interval {
            let limit = format!("{per_second} times a second, after a burst of {burst}");
            return refused(Code::TooFrequent, format!("a status may be written {limit}; publish it less often"));
        }
        Ok(Millis(full_at))
    }
}

/// A signed write: a status, its withdrawal, or the removal of all statuses up to its version.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Update {
    /// `None` for a removal.
    pub candidate: Option<String>,
    pub version: u64,
    /// JSON text; `None` for a withdrawal or a removal.
    pub status: Option<String>,
    pub ttl_ms: u32,
    /// The candidate's token, if it holds the role.
    pub fencing_token: Option<u64>,
    /// The key of an account that may campaign for the role.
    pub key: PublicKey,
    pub signature: Signature,
}

impl Update {
    /// The signed bytes. They name no cloud, so a reader can verify the copy of any cloud.
    pub fn message(&self, fed: &FedId, tenant: &TenantId, role: &LeaseId) -> Vec<u8> {
        Writer::new(domain::ROLE_STATUS)
            .raw(&fed.0)
            .lp(tenant.as_str().as_bytes())
            .lp(role.as_str().as_bytes())
            .option(self.candidate.as_ref(), |out, name| out.lp(name.as_bytes()))
            .u64(self.version)
            .option(self.status.as_ref(), |out, status| out.lp(status.as_bytes()))
            .u32(self.ttl_ms)
            .option(self.fencing_token.as_ref(), |out, token| out.u64(*token))
            .finish()
    }

    /// Whether `key` signed this update for this role. The caller must check that key's rights.
    pub fn is_signed(&self, fed: &FedId, tenant: &TenantId, role: &LeaseId) -> bool {
        self.key.verify(&self.message(fed, tenant, role), &self.signature).is_ok()
    }

    /// Checks the fields and their limits.
    pub fn check(&self) -> Result<(), Rejection> {
        let invalid = |detail: String| refused(Code::InvalidRequest, detail);
        let is_name = |name: &str| (1..=MAX_NAME_BYTES).contains(&name.len()) && !name.contains(char::is_control);
        if !self.candidate.as_deref().is_none_or(is_name) {
            return invalid(format!("a candidate's name needs 1 to {MAX_NAME_BYTES} bytes without control characters"));
        }
        if self.version > MAX_VERSION {
            return invalid(format!("the version of a status must be at most {MAX_VERSION}"));
        }
        match &self.status {
            None if self.ttl_ms == 0 && self.fencing_token.is_none() => Ok(()),
            None => invalid("a withdrawal or removal must have a ttlMs of 0 and no fencingToken".into()),
            Some(status) if status.len() > MAX_STATUS_BYTES => refused(
                Code::TooLarge,
                format!("the status has {} bytes, and the limit is {MAX_STATUS_BYTES}; shorten it", status.len()),
            ),
            Some(_) if self.candidate.is_none() => invalid("a status must name its candidate".into()),
            Some(_) if !(MIN_TTL_MS..=MAX_TTL_MS).contains(&self.ttl_ms) => {
                invalid(format!("a status must last {MIN_TTL_MS} to {MAX_TTL_MS} ms"))
            }
            Some(status) => match serde_json::from_str::<serde::de::IgnoredAny>(status) {
                Ok(_) => Ok(()),
                Err(error) => invalid(format!("a status must be JSON: {error}")),
            },
        }
    }

    /// Whether `other` needs a higher version to replace this update.
    pub fn outranks(&self, other: &Self) -> bool {
        let overlaps = self.candidate.is_none() || other.candidate.is_none() || self.candidate == other.candidate;
        overlaps && self.version >= other.version && self != other
    }

    /// The signature breaks ties, so that the order of arrival never matters.
    fn rank(&self) -> (u64, Signature) {
        (self.version, self.signature)
    }

    /// The token comes first, so that a deposed holder cannot replace its successor's status.
    fn holder_rank(&self) -> Option<(u64, (u64, Signature))> {
        Some((self.fencing_token?, self.rank()))
    }

    fn survives(&self, removal: Option<&Self>) -> bool {
        self.candidate.is_none() || removal.is_none_or(|removal| removal.version < self.version)
    }
}

/// An update in a list. The signature does not cover `expired`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    pub update: Update,
    pub expired: bool,
}

/// The statuses of one role on one cloud.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stored {
    /// The newest update of each candidate, and the newest removal under `None`.
    slots: BTreeMap<Option<String>, Slot>,
    last_holder: Option<Update>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Slot {
    update: Update,
    expires: Millis,
    /// The state of the rate limit.
    full_at: Millis,
}

impl Stored {
    pub fn of(records: &dyn Records, tenant: &TenantId, role: &LeaseId) -> Result<Self, Fatal> {
        Ok(STATUSES.get(records, &named(tenant, role.as_str()))?.unwrap_or_default())
    }

    /// The keys that signed the stored updates.
    pub fn keys(&self) -> BTreeSet<PublicKey> {
        self.slots.values().map(|slot| &slot.update).chain(&self.last_holder).map(|update| update.key).collect()
    }

    /// Drops what these keys signed.
    pub fn revoke(&mut self, keys: &[PublicKey]) {
        self.retain(|update| !keys.contains(&update.key));
    }

    /// This cloud's list for a reader.
    pub fn entries(&self, now: Millis) -> Vec<Entry> {
        let entries = self.slots.values().map(|it| Entry { update: it.update.clone(), expired: it.expires <= now });
        with_last_holder(entries.collect(), self.last_holder.as_ref())
    }

    /// Stores a verified update if it is new, and returns whether it was. A repetition does not extend a status.
    pub fn accept(&mut self, entry: &Entry, now: Millis) -> Result<bool, Rejection> {
        let update = &entry.update;
        let known = self.slots.get(&update.candidate);
        let is_newest = known.is_none_or(|known| known.update.rank() < update.rank());
        let is_last_holder = update.holder_rank() > self.last_holder.as_ref().and_then(Update::holder_rank);
        let is_new = update.survives(self.slots.get(&None).map(|it| &it.update)) && (is_newest || is_last_holder);
        if !is_new {
            return Ok(false);
        }
        let full_at = CLOUD_RATE.admit(known.map_or(now, |known| known.full_at), now)?;
        let needs_room = known.is_none() && update.candidate.is_some();
        // A time of 0 stays in the past even if a new leader's clock starts behind this one.
        let is_live = !entry.expired && update.status.is_some();
        let expires = Millis(if is_live { now.0 + u64::from(update.ttl_ms) } else { 0 });
        let is_stored = is_newest && (!needs_room || self.make_room(update, is_live, now)?);
        if is_stored {
            self.slots.insert(update.candidate.clone(), Slot { update: update.clone(), expires, full_at });
        }
        if is_last_holder {
            self.last_holder = Some(update.clone());
        }
        if update.candidate.is_none() {
            self.retain(|other| other.survives(Some(update)));
        }
        Ok(is_stored || is_last_holder)
    }

    /// Evicts the oldest tombstone if the role is full. Returns `false` if `update` is itself the one to leave out.
    fn make_room(&mut self, update: &Update, is_live: bool, now: Millis) -> Result<bool, Rejection> {
        let candidates = self.slots.values().filter(|slot| slot.update.candidate.is_some());
        if candidates.clone().count() < MAX_CANDIDATES {
            return Ok(true);
        }
        let tombstones = candidates.filter(|slot| slot.expires <= now).map(|slot| &slot.update);
        let oldest = tombstones.min_by_key(|it| it.rank()).filter(|it| is_live || it.rank() < update.rank());
        match oldest.map(|oldest| oldest.candidate.clone()) {
            Some(oldest) => Ok(self.slots.remove(&oldest).is_some()),
            None if is_live => refused(
                Code::TooLarge,
                format!("a role may have at most {MAX_CANDIDATES} statuses; withdraw one, or let it expire"),
            ),
            None => Ok(false),
        }
    }

    fn retain(&mut self, keep: impl Fn(&Update) -> bool) {
        self.slots.retain(|_, slot| keep(&slot.update));
        self.last_holder = self.last_holder.take().filter(keep);
    }
}

/// Combines the verified lists of at least a quorum of clouds. The newest update of each candidate wins, whichever cloud
/// has it. It has expired if a quorum says so, or if every cloud that has it says so. A cloud that lacks it does not
/// count, because a lying cloud could otherwise hide a status that one other cloud has missed.
pub fn merge(lists: &[(CloudId, Vec<Entry>)], is_quorum: impl Fn(Vec<&CloudId>) -> bool) -> Vec<Entry> {
    let all = || lists.iter().flat_map(|(cloud, list)| list.iter().map(move |entry| (cloud, entry)));
    let mut updates = Vec::from_iter(all().map(|(_, entry)| &entry.update));
    updates.sort_by_key(|update| update.rank());
    let removal = updates.iter().copied().rfind(|update| update.candidate.is_none());
    updates.retain(|update| update.survives(removal));
    let mut newest = BTreeMap::new();
    for update in &updates {
        newest.insert(&update.candidate, *update);
    }
    let entries = newest.into_values().map(|update| {
        let copies = || all().filter(|(_, entry)| entry.update == *update);
        let expired_at = copies().filter(|(_, entry)| entry.expired).map(|(cloud, _)| cloud).collect();
        let expired = update.status.is_none() || copies().all(|(_, entry)| entry.expired) || is_quorum(expired_at);
        Entry { update: update.clone(), expired }
    });
    with_last_holder(entries.collect(), last_holder(updates))
}

/// The latest status that a holder published, among these.
pub fn last_holder<'a>(updates: impl IntoIterator<Item = &'a Update>) -> Option<&'a Update> {
    updates.into_iter().filter(|update| update.fencing_token.is_some()).max_by_key(|update| update.holder_rank())
}

fn with_last_holder(mut entries: Vec<Entry>, last_holder: Option<&Update>) -> Vec<Entry> {
    let replaced = last_holder.filter(|update| entries.iter().all(|entry| entry.update != **update));
    entries.extend(replaced.map(|update| Entry { update: update.clone(), expired: true }));
    entries
}

fn refused<T>(code: Code, detail: String) -> Result<T, Rejection> {
    Err(Rejection::Refused { code, detail })
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Stores an update that the node has verified, and drops those of the keys that may no longer publish.
    Write { tenant: TenantId, role: LeaseId, entry: Entry, revoked: Vec<PublicKey> },
}

/// Statuses change too often to notify watchers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Fact {}

impl Fact {
    pub fn tenant(&self) -> Option<&TenantId> {
        match *self {}
    }
}

pub(crate) fn apply(view: DomainView<'_, Fact>, Command::Write { tenant, role, entry, revoked }: &Command) -> Answer {
    let mut stored = Stored::of(view.records, tenant, role)?;
    stored.revoke(revoked);
    if stored.accept(entry, view.now)? {
        STATUSES.put(view.records, &named(tenant, role.as_str()), &stored);
    }
    Ok(())
}
