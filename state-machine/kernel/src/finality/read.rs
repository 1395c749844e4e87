//! Read-only queries on a cloud's events and logs, for the API and for building certificates.

use crate::base::content::Content;
use crate::base::genesis::{CloudSet, Genesis};
use crate::base::ids::{CloudId, EpochId, EventKey, Hash, Tag, TenantId};
use crate::base::records::{Fatal, Records};
use crate::base::roots::Roots;
use crate::base::time::Millis;
use crate::base::transparency::SignedNote;
use crate::domains::tenants::Tenant;
use crate::finality::epochs::Opening;
use crate::finality::events::{self, Body, Counts, EventRecord, Level, PackedBody, RecordedVote, VoteFact};
use crate::finality::evidence::{EVIDENCE, Evidence};
use crate::finality::ledger::Ledger;
use crate::finality::logs::{self, keys};
use std::borrow::Cow;

/// Returns the position in the event list up to which all of a tenant's events after position `after` are SEALED. Scans
/// at most `limit` events. A stale view of the store is safe here, because SEALED is permanent.
pub fn sealed_upto(records: &dyn Records, tenant: &TenantId, after: u64, limit: usize) -> Result<u64, Fatal> {
    let mut upto = after;
    for (seq, tag) in logs::listed(records, tenant, after.saturating_add(1), limit)? {
        let record = records.get(&keys::event(&tag))?;
        if record.map(|bytes| events::level_in(&bytes)).transpose()? != Some(Level::Sealed) {
            break;
        }
        upto = seq;
    }
    Ok(upto)
}

/// The size and Merkle root of one cloud's log, as stored at this cloud.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Head {
    pub cloud: CloudId,
    pub epoch: EpochId,
    pub size: u64,
    pub root: Hash,
}

/// An event with its bodies, for display.
#[derive(Debug, Clone)]
pub struct EventView {
    pub record: EventRecord,
    /// The event's bodies, in the order of `record.contents`.
    pub bodies: Vec<Body>,
}

impl Ledger {
    pub fn genesis(&self) -> &Genesis {
        &self.genesis
    }

    /// The root keys in force, after the root updates that this cloud has committed.
    pub fn roots(&self) -> &Roots {
        &self.roots
    }

    pub fn me(&self) -> &CloudId {
        &self.me
    }

    /// The state machine's current time: the latest timestamp that it has applied from the Raft log.
    pub fn now(&self) -> Millis {
        self.memory.now
    }

    /// The epoch certificates of all known epochs, of this cloud and of the others.
    pub fn openings(&self) -> Vec<Opening> {
        self.memory.openings.clone()
    }

    /// The epoch certificate of a cloud's current epoch.
    pub fn opening(&self, cloud: &CloudId) -> Option<&Opening> {
        let epoch = self.memory.current.get(cloud)?;
        self.opening_of(epoch)
    }

    /// The epoch certificate of the epoch with this id, whether that epoch is current or closed.
    pub fn opening_of(&self, epoch: &EpochId) -> Option<&Opening> {
        let at = self.epochs.iter().position(|(_, known)| known == epoch)?;
        self.memory.openings.get(at)
    }

    /// Whether this cloud was renewed and cannot vote yet, because it still needs its old logs or the other clouds'
    /// closings of its lost epoch.
    pub fn is_recovering(&self) -> bool {
        self.memory.recovery.is_some()
    }

    /// The size and root of a cloud's current log. For another cloud, they describe the mirror stored here.
    pub fn head(&self, cloud: &CloudId) -> Option<Head> {
        let epoch = *self.memory.current.get(cloud)?;
        let log = self.log(cloud)?;
        Some(Head { cloud: cloud.clone(), epoch, size: log.size(), root: log.frontier.root() })
    }

    /// Another cloud's latest signed checkpoint for which this cloud has mirrored all leaves.
    pub fn note(&self, cloud: &CloudId) -> Option<&SignedNote> {
        self.log(cloud)?.note.as_ref()
    }

    /// The number of leaves of `cloud`'s current log that cloud `by` has audited. Only audits that match the leaves
    /// stored here count.
    pub fn audited(&self, cloud: &CloudId, by: &CloudId) -> u64 {
        self.log(cloud).map_or(0, |log| log.audited(by))
    }

    pub fn is_flagged(&self, cloud: &CloudId) -> bool {
        self.memory.flagged.contains(cloud)
    }

    pub fn has_evidence(&self, id: &Hash) -> bool {
        self.memory.evidence.contains(id)
    }

    /// The ids of all stored evidence against Byzantine clouds, oldest first.
    pub fn evidence_ids(&self) -> &[Hash] {
        &self.memory.evidence
    }

    pub fn find_evidence(&self, records: &dyn Records, id: &Hash) -> Result<Option<Evidence>, Fatal> {
        EVIDENCE.get(records, &id.0)
    }

    /// All stored evidence against Byzantine clouds, oldest first.
    pub fn evidence(&self, records: &dyn Records) -> Result<Vec<Evidence>, Fatal> {
        let mut held = Vec::new();
        for id in &self.memory.evidence {
            held.extend(EVIDENCE.get(records, &id.0)?);
        }
        Ok(held)
    }

    pub fn tenant(&self, tenant: &TenantId) -> Option<&Tenant> {
        self.tenants.get(tenant).map(|tenant| &**tenant)
    }

    /// The tenants that users created, without the reserved ones.
    pub fn tenants(&self) -> Vec<&Tenant> {
        self.tenants.values().map(|tenant| &**tenant).filter(|tenant| !tenant.id.is_reserved()).collect()
    }

    /// Event counts by level. The register's PENDING blocks and proposals are excluded, because abandoned ones stay
    /// PENDING forever.
    pub fn counts(&self) -> Counts {
        let is_own = |tenant: &TenantId| self.tenants.get(tenant).is_some_and(|tenant| tenant.is_written_by_clouds());
        let own: u64 =
            self.memory.pending.iter().filter(|(tenant, _)| is_own(tenant)).map(|(_, pending)| pending).sum();
        let Counts { events, pending, .. } = self.memory.counts;
        Counts { events: events.saturating_sub(own), pending: pending.saturating_sub(own), ..self.memory.counts }
    }

    /// The position of the latest event in this cloud's list of events, which is in order of arrival.
    pub fn last_seq(&self) -> u64 {
        self.memory.next_seq
    }

    /// The votes and level of an event, even if its body has not arrived at this cloud.
    pub fn record_of(&self, records: &dyn Records, tag: &Tag) -> Result<Option<EventRecord>, Fatal> {
        self.record(records, tag)
    }

    /// The tag (salted hash) that identifies an event key in the logs, or `None` if this cloud does not know the
    /// tenant.
    pub fn tag(&self, tenant: &TenantId, key: &EventKey) -> Option<Tag> {
        Some(self.tenants.get(tenant)?.secret.tag(&self.fed, tenant, key))
    }

    /// Reads the encoded body at index `at` of the `contents` of the record with this tag and `seq`.
    pub(crate) fn packed(
        &self,
        records: &dyn Records,
        (tag, seq): (&Tag, Option<u64>),
        at: usize,
    ) -> Result<PackedBody, Fatal> {
        let bytes = seq.map_or(Ok(None), |seq| records.get(&keys::body(seq, at)))?;
        bytes.map(PackedBody::stored).ok_or_else(|| Fatal(format!("event {tag} lists a body that is not stored")))
    }

    #[doc(hidden)]
    pub fn body(&self, records: &dyn Records, record: &EventRecord, at: usize) -> Result<Body, Fatal> {
        Ok(self.packed(records, (&record.tag, record.seq), at)?.unpack()?)
    }

    /// Looks up an event by its key. Returns `None` unless this cloud stores a body of it.
    pub fn event(&self, records: &dyn Records, tenant: &TenantId, key: &EventKey) -> Result<Option<EventView>, Fatal> {
        let Some(tag) = self.tag(tenant, key) else { return Ok(None) };
        let Some(record) = self.record(records, &tag)?.filter(|record| record.key.is_some()) else { return Ok(None) };
        let bodies = (0..record.contents.len()).map(|at| self.body(records, &record, at)).collect::<Result<_, _>>()?;
        Ok(Some(EventView { record, bodies }))
    }

    /// Whether a quorum of clouds has voted on exactly this content, to confirm or to reject it. The content's body
    /// need not be stored here.
    pub fn quorum_voted_on(&self, records: &dyn Records, content: &Content) -> Result<bool, Fatal> {
        let Some(tenant) = self.tenants.get(&content.tenant) else { return Ok(false) };
        let tag = tenant.secret.tag(&self.fed, &tenant.id, &content.key);
        let Some(record) = self.seen(records, &tag)? else { return Ok(false) };
        let salted = tenant.secret.salted_content(&content.hash());
        let voters = record.votes.iter().filter(|vote| vote.vote.content == salted).map(|vote| &vote.cloud);
        Ok(self.genesis.is_quorum(self.genesis.set(voters)))
    }

    /// Looks up an event's level without reading its bodies, which makes polling many events cheap.
    pub fn level(&self, records: &dyn Records, tenant: &TenantId, key: &EventKey) -> Result<Option<Level>, Fatal> {
        self.tag(tenant, key).map_or(Ok(None), |tag| self.level_of(records, &tag, None))
    }

    /// Looks up an event's level by its tag. If `content` is given, returns the level of that content, which is
    /// QUARANTINED if a different content became FINAL or SEALED.
    pub fn level_of(&self, records: &dyn Records, tag: &Tag, content: Option<&Hash>) -> Result<Option<Level>, Fatal> {
        Ok(self.levels_of(records, tag)?(content))
    }

    /// Reads an event once, and returns a function that answers like `level_of` for any number of contents.
    pub fn levels_of<'a>(
        &'a self,
        records: &dyn Records,
        tag: &Tag,
    ) -> Result<impl FnMut(Option<&Hash>) -> Option<Level> + use<'a>, Fatal> {
        let slot = self.in_flight.get(tag);
        let mut record = if slot.is_some() { None } else { self.seen(records, tag)? };
        Ok(move |content: Option<&Hash>| {
            let Some(record) = &mut record else { return slot.map(|slot| slot.level_of(content)) };
            let tenant = self.tenants.get(&record.key.as_ref()?.0).filter(|_| record.settled.is_some());
            let Some((content, tenant)) = content.zip(tenant) else { return Some(record.level) };
            if let Cow::Owned(record) = record {
                record.salted_contents(&tenant.secret);
            }
            Some(record.level_of(content, &tenant.secret))
        })
    }

    /// Lists at most `limit` of a tenant's events after position `after`, in the order in which this cloud accepted
    /// them. Pass the last row's position as `after` to get the next page. An erased event keeps its row, without a
    /// key.
    pub fn events(
        &self,
        records: &dyn Records,
        tenant: &TenantId,
        after: u64,
        limit: usize,
    ) -> Result<Vec<(u64, EventRecord)>, Fatal> {
        let record = |(seq, tag)| {
            let record = self.record(records, &tag)?;
            Ok((seq, record.ok_or_else(|| Fatal(format!("event {tag} is listed and not stored")))?))
        };
        logs::listed(records, tenant, after.saturating_add(1), limit)?.into_iter().map(record).collect()
    }

    /// Lists a tenant's events at one level from the in-memory cache of event records. Returns `None` unless the cache
    /// holds all events at that level.
    pub fn events_at(
        &self,
        tenant: &TenantId,
        level: Level,
        after: u64,
        limit: usize,
    ) -> Option<Vec<(u64, EventRecord)>> {
        let Counts { pending, quarantined, r#final, sealed, .. } = self.memory.counts;
        let all = match level {
            Level::Pending => pending,
            Level::Quarantined => quarantined,
            Level::Final => r#final,
            Level::Sealed => sealed,
        };

        let cached = self.recent.values().filter(|record| record.level == level);
        let cached = cached.filter_map(|record| Some((record.seq?, record.tag, &record.key.as_ref()?.0)));
        let in_flight = self.in_flight.slots().filter(|slot| slot.level == level && level != Level::Sealed);
        let mut found = Vec::from_iter(cached.chain(in_flight.map(|slot| (slot.seq, slot.tag(), &slot.key.0))));
        // The counts show whether memory holds all of them.
        if found.len() as u64 != all {
            return None;
        }

        found.retain(|(seq, _, of)| *of == tenant && *seq > after);
        found.sort_unstable_by_key(|(seq, ..)| *seq);
        found.into_iter().take(limit).map(|(seq, tag, _)| Some((seq, self.in_memory(&tag)?.into_owned()))).collect()
    }

    /// The clouds that audited a checkpoint containing this vote, as verified here.
    pub fn audited_by(&self, vote: &RecordedVote) -> CloudSet {
        let elsewhere = self.audited_in_branches(vote);
        if let Some(branch) = &vote.branch {
            return self.genesis.set(&branch.audited_by).union(elsewhere);
        }
        let log = self.memory.logs.get(&(vote.cloud.clone(), vote.epoch));
        let audits = log.into_iter().flat_map(|log| &log.audits);
        self.genesis.set(audits.filter(|(_, (size, _))| *size > vote.index).map(|(by, _)| by)).union(elsewhere)
    }

    /// Converts a vote to the input for computing an event's level. Returns `None` if the voting cloud is not in the
    /// genesis, or has been replaced and no cloud audited the vote.
    pub(crate) fn vote_fact(&self, vote: &RecordedVote) -> Option<VoteFact> {
        let cloud = self.genesis.position(&vote.cloud)?;
        let audited_by = self.audited_by(vote);
        let counts = !audited_by.is_empty() || !self.is_retired(&vote.epoch);
        counts.then_some(VoteFact { cloud, verdict: vote.verdict(), content: vote.vote.content, audited_by })
    }
}
