//! Brings one server in line with a zone, whatever its protocol.
//!
//! Record sets that changed since the last call go first, so failover never waits for the rest of the zone to be compared. All
//! differences are sent as one update. If that is too large or refused, it is split, steered hosts first, until only the sets that fail
//! on their own are left out. The marker says `partial` until everything is published, so any publisher can resume the work.

use super::Failure;
use super::plan::{Key, Marker, Plan};
use crate::Zone;
use crate::content::plain;
use hickory_proto::rr::{Name, RecordType};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::time::Instant;

/// How often a publish is attempted. The publishers of the two other clouds may each win the race a few times.
const MAX_TRIES: usize = 8;
/// The maximum number of published record sets, so that the marker stays within BIND's 100 records per set.
const MAX_SETS: usize = 1_150;
/// An error names at most this many reasons, and this many sets for each.
const MAX_NAMED: usize = 5;
const CONFLICT: &str = "records that are not Tercet's are in the way; remove them at the server";

/// The requests of one protocol.
pub(super) trait Session {
    /// The size limit of the marker. An update carries the marker twice, and must still have room for a failover.
    const MAX_MARKER_BYTES: usize;

    /// Reads the marker from the server. Each attempt starts with this call.
    async fn read_marker(&mut self, plan: &Plan) -> Result<Marker, Failure>;

    async fn compare(&mut self, plan: &Plan, marker: &Marker, keys: Vec<Key>) -> Result<Compared, Failure>;

    /// Atomically writes those sets that the plan has, deletes the others, and replaces the marker.
    async fn update(&mut self, plan: &Plan, keys: &[Key], old: &Marker, new: &Marker) -> Result<(), Failure>;

    /// Changes the server's SOA if it lets resolvers cache a negative answer for longer than the plan's TTL. They use the lesser of
    /// the SOA's own TTL and its minimum (RFC 2308).
    async fn lower_negative_ttl(&mut self, plan: &Plan) -> Result<(), Failure>;
}

#[derive(Default)]
pub struct Compared {
    /// The sets that may differ at the server.
    pub outdated: Vec<Key>,
    /// The sets that are known to conflict with foreign records.
    pub conflicting: Vec<Key>,
}

/// The state that a publisher keeps between calls. Without it, the whole zone is compared.
pub struct Reconciler {
    pub zone: String,
    pub interval: Duration,
    memory: Mutex<Memory>,
}

#[derive(Clone, Default)]
struct Memory {
    serial_found: Option<u64>,
    left_out: Option<Vec<String>>,
    /// The last plan that was carried out, and when the whole zone was last compared.
    published: Option<(Arc<Plan>, Instant)>,
}

impl Reconciler {
    pub fn new(zone: String, interval: Duration) -> Self {
        Self { zone, interval, memory: Mutex::default() }
    }

    pub fn serial_found(&self) -> Option<u64> {
        self.memory().serial_found
    }

    pub fn left_out(&self) -> Option<Vec<String>> {
        self.memory().left_out.clone()
    }

    /// Publishes a zone, and retries after a lost race. It changes nothing if the server's serial is higher than both
    /// the zone's and `over`.
    pub async fn publish(&self, mut session: impl Session, zone: &Zone, over: u64) -> Result<(), String> {
        self.memory().left_out = None;
        if zone.name != self.zone {
            return Err(format!("this publisher is for zone {}, not {}", self.zone, zone.name));
        }
        let plan = Arc::new(Plan::of(zone)?);
        for _ in 0..MAX_TRIES {
            match self.attempt(&mut session, &plan, over).await {
                Ok(left_out) => return report(&left_out),
                Err(Failure::Overtaken) => {}
                Err(Failure::Conflict) => return Err(format!("{}: {CONFLICT}", plain(&plan.marker_name))),
                Err(Failure::TooLarge(why) | Failure::Refused(why) | Failure::Other(why)) => return Err(why),
            }
        }
        let marker = plain(&plan.marker_name);
        Err(format!("{marker} keeps changing, or has a record that is not Tercet's; check it at the server"))
    }

    /// Makes one attempt to publish a plan. Returns the record sets that were left out, each with the reason.
    async fn attempt<S: Session>(
        &self,
        session: &mut S,
        plan: &Arc<Plan>,
        over: u64,
    ) -> Result<BTreeMap<Key, String>, Failure> {
        let marker = session.read_marker(plan).await?;
        self.memory().serial_found = marker.serial;
        if marker.serial > Some(plan.serial.max(over)) {
            return Ok(BTreeMap::new());
        }
        let published = self.memory().published.clone();
        let (changed, mut rest) = partition(plan, &marker, published.as_ref().map(|(last, _)| &**last));
        // If the server is known to have the last plan or this one, only their differences matter until the next reconciliation.
        let compared_at = published.and_then(|(last, at)| {
            let is_known = !marker.partial && [Some(last.serial), Some(plan.serial)].contains(&marker.serial);
            (is_known && last.serial < plan.serial && at.elapsed() < self.interval).then_some(at)
        });
        if compared_at.is_some() {
            rest.clear();
        }
        let mut attempt = Attempt { session, plan, marker, left_out: BTreeMap::new() };
        attempt.write(changed, !rest.is_empty()).await?;
        attempt.write(rest, false).await?;
        attempt.write_marker().await?;
        self.memory().published = Some((Arc::clone(plan), compared_at.unwrap_or_else(Instant::now)));
        self.memory().left_out = Some(
            attempt
                .left_out
                .keys()
                .filter(|key| plan.is_steered(key) || !plan.sets.contains_key(key))
                .map(|(name, _)| plain(name))
                .collect(),
        );
        if plan.limits_negative_ttl {
            match attempt.session.lower_negative_ttl(plan).await {
                Err(Failure::Refused(why)) => {
                    let why = format!("{why}; or lower its TTL to {} s by hand, for the route to a primary", plan.ttl);
                    attempt.left_out.insert((plan.apex.clone(), RecordType::SOA), why);
                }
                lowered => lowered?,
            }
        }
        Ok(attempt.left_out)
    }

    fn memory(&self) -> MutexGuard<'_, Memory> {
        self.memory.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Splits the record sets to compare into those of names that changed since the last plan, and the rest.
fn partition(plan: &Plan, marker: &Marker, last: Option<&Plan>) -> (Vec<Key>, Vec<Key>) {
    let planned = BTreeSet::from_iter(plan.sets.keys().cloned());
    // A serial that is completely published is only repaired, so that two versions of Tercet never undo each other's work.
    let is_complete = marker.serial == Some(plan.serial) && !marker.partial;
    let keys = if is_complete { &planned & &marker.owned } else { &planned | &marker.owned };
    let differs =
        |key: &&Key| last.is_some_and(|last| last.ttl != plan.ttl || last.sets.get(key) != plan.sets.get(key));
    let changed = BTreeSet::from_iter(keys.iter().filter(differs).map(|(name, _)| name.clone()));
    keys.into_iter().partition(|(name, _)| changed.contains(name))
}

struct Attempt<'a, S> {
    session: &'a mut S,
    plan: &'a Plan,
    /// The marker that the server currently has.
    marker: Marker,
    left_out: BTreeMap<Key, String>,
}

/// The order in which names are sent.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Priority {
    /// A published host changes its answers, or a set is deleted.
    Failover,
    NewHost,
    Record,
}

impl<S: Session> Attempt<'_, S> {
    async fn write(&mut self, keys: Vec<Key>, more_follows: bool) -> Result<(), Failure> {
        let Compared { mut outdated, conflicting } = self.session.compare(self.plan, &self.marker, keys).await?;
        // A name keeps its old answers until the CNAME that replaces them can be written.
        let blocked = BTreeSet::from_iter(conflicting.iter().filter(|key| self.is_new_alias(key)).map(|key| &key.0));
        outdated.retain(|(name, _)| !blocked.contains(name));
        self.left_out.extend(conflicting.into_iter().map(|key| (key, CONFLICT.to_owned())));
        let mut batches = vec![self.in_order(outdated)];
        while let Some(mut batch) = batches.pop().filter(|batch| !batch.is_empty()) {
            let keys = Vec::from_iter(batch.iter().map(|(_, key)| key.clone()));
            let partial = more_follows || !batches.is_empty() || !self.left_out.is_empty();
            let next = self.plan.marker_after(&self.marker, &keys, partial);
            let (why, was_refused) = match self.session.update(self.plan, &keys, &self.marker, &next).await {
                Ok(()) => {
                    self.marker = next;
                    continue;
                }
                Err(Failure::Conflict) => (CONFLICT.to_owned(), false),
                Err(Failure::TooLarge(why)) => (why, false),
                Err(Failure::Refused(why)) => (why, true),
                Err(failure) => return Err(failure),
            };
            let alias = keys.iter().find(|key| self.is_new_alias(key) && keys.iter().all(|other| other.0 == key.0));
            if let Some(key) = alias.or(keys.first().filter(|_| keys.len() == 1)) {
                self.left_out.insert(key.clone(), why);
                // A server that refuses even the marker refuses everything, and trying each set is pointless.
                if was_refused {
                    self.write_marker().await?;
                }
            } else {
                let second = batch.split_off(split_point(&batch));
                batches.extend([second, batch]);
            }
        }
        Ok(())
    }

    fn is_new_alias(&self, key: &Key) -> bool {
        key.1 == RecordType::CNAME && self.plan.sets.contains_key(key)
    }

    async fn write_marker(&mut self) -> Result<(), Failure> {
        let next = self.plan.marker_after(&self.marker, &[], !self.left_out.is_empty());
        if next != self.marker {
            self.session.update(self.plan, &[], &self.marker, &next).await?;
            self.marker = next;
        }
        Ok(())
    }

    /// Sorts by priority and name, with a name's deletions first. Leaves out new sets for which the marker has no room.
    fn in_order(&mut self, keys: Vec<Key>) -> Vec<(Priority, Key)> {
        let (plan, owned) = (self.plan, &self.marker.owned);
        let mut priorities = BTreeMap::<Name, Priority>::new();
        for key in &keys {
            let priority = match (plan.is_steered(key), plan.sets.contains_key(key)) {
                (true, _) if !owned.contains(key) => Priority::NewHost,
                (true, _) | (_, false) => Priority::Failover,
                (false, true) => Priority::Record,
            };
            priorities.entry(key.0.clone()).and_modify(|least| *least = priority.min(*least)).or_insert(priority);
        }
        let mut ordered = Vec::from_iter(keys.into_iter().map(|key| (priorities[&key.0], key)));
        ordered.sort_by_cached_key(|(priority, key)| (*priority, key.0.clone(), plan.sets.contains_key(key)));
        let staying = Vec::from_iter(owned.iter().filter(|key| plan.sets.contains_key(key)));
        let (mut sets, mut bytes) = (staying.len(), staying.iter().map(|key| plan.word(key).len() + 1).sum::<usize>());
        ordered.retain(|(_, key)| {
            if owned.contains(key) {
                return true;
            }
            (sets, bytes) = (sets + 1, bytes + plan.word(key).len() + 1);
            let most_bytes = S::MAX_MARKER_BYTES;
            let fits = sets <= MAX_SETS && bytes <= most_bytes;
            if !fits {
                let why =
                    format!("the marker lists at most {MAX_SETS} record sets in {most_bytes} bytes; split the zone");
                self.left_out.insert(key.clone(), why);
            }
            fits
        });
        ordered
    }
}

/// Splits between priorities if there are several. Otherwise it splits near the middle, keeping a name's sets together where it can,
/// since a CNAME must replace addresses in one update.
fn split_point(batch: &[(Priority, Key)]) -> usize {
    let middle = batch.len() / 2;
    let between_names = (1..batch.len()).filter(|&at| batch[at - 1].1.0 != batch[at].1.0);
    let between_priorities = batch.iter().position(|(priority, _)| *priority != batch[0].0);
    between_priorities.or_else(|| between_names.min_by_key(|at| at.abs_diff(middle))).unwrap_or(middle)
}

fn report(left_out: &BTreeMap<Key, String>) -> Result<(), String> {
    let mut by_reason = BTreeMap::<&str, Vec<String>>::new();
    for ((owner, kind), why) in left_out {
        by_reason.entry(why).or_default().push(format!("{} {kind}", plain(owner)));
    }
    let groups = Vec::from_iter(by_reason.into_iter().map(|(why, sets)| format!("{}: {why}", some_of(&sets, ", "))));
    if groups.is_empty() { Ok(()) } else { Err(format!("published all but {}", some_of(&groups, ". Also "))) }
}

fn some_of(items: &[String], separator: &str) -> String {
    match items.len().saturating_sub(MAX_NAMED) {
        0 => items.join(separator),
        more => format!("{} and {more} more", items[..MAX_NAMED].join(separator)),
    }
}
