//! A cloud's finality state: its own log, its mirrors of the other logs, and all events. Small, frequently used state
//! is held in memory; anything that grows is in the key-value store. Commands change the state through `Tx`, and levels
//! are recomputed once, after all of a command's writes.

use crate::base::genesis::{CloudSet, Genesis};
use crate::base::ids::{CloudId, EpochId, EventKey, FedId, Hash, Tag, TenantId};
use crate::base::learnt::learnt;
use crate::base::opening::{Closing, Opening};
use crate::base::records::{ByTag, Fatal, Records, RecordsMut, Row};
use crate::base::roots::Roots;
use crate::base::rules::AUDITED_QUARANTINE_SINCE;
use crate::base::time::Millis;
use crate::base::transparency::{Audit, NoteBody, Origin, Verdict};
use crate::domains::tenants::{self, Tenant};
use crate::domains::view::Cloud;
use crate::finality::backlog::Backlog;
use crate::finality::epochs::{self, Recovery};
use crate::finality::events::{self, Counts, EventRecord, InFlight, Level, Marks, PerVote, Touched};
use crate::finality::leaf_hashes::LeafHashes;
use crate::finality::logs::{Log, keys};
use crate::finality::mirrors::{KeptCheckpoints, PeerLimits, Reserves};
use crate::finality::replacement::{self, REPLACED, Replaced};
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

/// The number of recent versions of this cloud's checkpoint that are kept, so that a Raft follower can still sign a
/// slightly older one.
pub const MAX_NOTES: usize = 4096;

/// The maximum number of decoded event records in the cache, about 1 KiB each. A full cache is cleared entirely.
const MAX_RECENT: usize = 16_384;

/// The maximum number of events for which this cloud asks the others at one time how a convicted cloud voted.
pub const MAX_TESTIMONY: usize = 1024;

#[derive(Clone)]
pub struct Ledger {
    pub(crate) genesis: Genesis,
    pub(crate) fed: FedId,
    pub(crate) me: CloudId,
    pub(crate) region: String,
    pub(crate) memory: InMemory,
    pub(crate) tenants: BTreeMap<TenantId, Arc<Tenant>>,
    /// The ids of all known epochs, in the order of their certificates in `memory.openings`. Stored event records name
    /// an epoch by its index here.
    pub(crate) epochs: Vec<(CloudId, EpochId)>,
    /// An in-memory copy of the table of signer sets: the node keys that each cloud certified after the start of an
    /// epoch.
    pub(crate) signer_sets: Vec<Opening>,
    /// The stored signer sets that an earlier root key certified, and that no root update keeps.
    pub(crate) refused_sets: Vec<Opening>,
    pub(crate) roots: Roots,
    pub(crate) replaced: Replaced,
    pub(crate) limits: PeerLimits,
    pub(crate) reserves: Reserves,
    pub(crate) kept: KeptCheckpoints,
    /// The latest regular events. Their stored records may be older.
    pub(crate) in_flight: InFlight,
    pub(super) leaf_hashes: LeafHashes,
    /// A cache of the decoded records of the other events that are not SEALED. Each such record is updated several times
    /// within a second.
    pub(crate) recent: ByTag<Box<EventRecord>>,
    /// This cloud's recent checkpoints, by the Raft index that produced them. They are not written to disk: a later
    /// checkpoint covers all earlier ones.
    notes: VecDeque<(u64, NoteBody)>,
}

/// The part of a cloud's event and log state that is kept in memory and written whole on each flush to disk. Its size
/// does not depend on the number of events.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[doc(hidden)]
pub struct InMemory {
    pub(crate) now: Millis,
    pub(crate) logical_clock: u64,
    pub(crate) next_seq: u64,
    pub counts: Counts,
    /// The number of PENDING events of each tenant.
    pub(crate) pending: BTreeMap<TenantId, u64>,
    pub openings: Vec<Opening>,
    /// The current epoch of each cloud.
    pub(crate) current: BTreeMap<CloudId, EpochId>,
    pub logs: BTreeMap<(CloudId, EpochId), Log>,
    /// This cloud's closings: its promises to accept no more of other clouds' old epochs.
    pub(crate) closings: Vec<Closing>,
    /// The progress of this cloud's recovery from lost data, if one is under way. It holds the other clouds' closings
    /// of the lost epoch.
    pub(crate) recovery: Option<Recovery>,
    /// The tags of events that a cloud voted on, but whose body this cloud still has to fetch.
    pub missing: BTreeSet<Tag>,
    /// The list of events whose bodies this cloud has to fetch is bounded. For each log whose events did not all fit,
    /// this is the leaf index from which to add more once the list has room.
    pub unlisted: BTreeMap<(CloudId, EpochId), u64>,
    /// Work on many events, such as recomputing their levels, that was too large for one command and that later
    /// commands must finish.
    pub(crate) backlog: Backlog,
    /// The convicted clouds. `frozen` holds the epochs in which they equivocated, which are never audited again.
    pub flagged: BTreeSet<CloudId>,
    pub frozen: BTreeSet<(CloudId, EpochId)>,
    pub(crate) evidence: Vec<Hash>,
    /// For a cloud and two of its logs, the event of the earliest vote in the first that contradicts a vote in the
    /// second (`mirrors/double_votes.rs`).
    pub(crate) suspected: BTreeMap<(CloudId, EpochId, EpochId), Tag>,
    /// Events whose level may depend on votes that a convicted cloud with a forked log showed only to other clouds.
    pub(crate) testimony: BTreeSet<Tag>,
    /// A copy of the table of the tenants with confirmers.
    #[serde(skip)]
    pub(crate) with_confirmers: BTreeSet<TenantId>,
}

impl InMemory {
    /// Counts an event at its new level, and returns the fact that reports it.
    pub(super) fn change_level(
        &mut self,
        (tenant, key): &(TenantId, EventKey),
        tag: Tag,
        before: Level,
        level: Level,
        marks: Marks,
    ) -> Fact {
        self.counts.moved(before, level);
        match (self.pending_of(tenant, key), before == Level::Pending, level == Level::Pending) {
            (Some(pending), true, false) => *pending = pending.saturating_sub(1),
            (Some(pending), false, true) => *pending += 1,
            _ => {}
        }
        Fact::LevelChanged { tenant: tenant.clone(), key: key.clone(), tag, level, marks }
    }
}

/// The context of one command: the cloud's event and log state, the key-value store, and the facts and pending writes
/// that the command has produced so far.
#[doc(hidden)]
pub struct Tx<'a> {
    pub ledger: &'a mut Ledger,
    pub records: &'a mut dyn RecordsMut,
    pub facts: Vec<Fact>,
    /// Events whose level must be recomputed at the end of the command. The list may contain duplicates.
    pub(crate) touched: Vec<Tag>,
    /// More such events, which were found in the table of events in flight. None of them belongs to the register.
    pub(crate) touched_in_flight: Vec<Touched>,
    /// The event records that this command modified, and has not written to the store yet.
    pub(crate) changed: ByTag<Box<EventRecord>>,
    /// Erased events whose payload this command contained again, so that the Raft log now holds a copy of that payload.
    pub erased_copies: Vec<Tag>,
    /// The events of which this command stored a content that supersedes another event.
    pub corrections: Vec<Tag>,
}

/// The facts (change notifications) that the state machine emits about events, logs, epochs and convictions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "fact", rename_all = "kebab-case")]
pub enum Fact {
    /// This cloud accepted an event's body, from a client or from another cloud.
    EventAccepted {
        tenant: TenantId,
        key: EventKey,
        content_hash: Hash,
        origin_cloud: CloudId,
    },
    /// This cloud voted on an event.
    Voted {
        tenant: TenantId,
        key: EventKey,
        verdict: Verdict,
    },
    LevelChanged {
        tenant: TenantId,
        key: EventKey,
        tag: Tag,
        level: Level,
        marks: Marks,
    },
    /// This cloud mirrored more leaves of another cloud's log, or accepted a newer checkpoint of that log.
    MirrorAdvanced {
        cloud: CloudId,
        size: u64,
        audited: u64,
    },
    /// This cloud's log, audits or closings changed, so its nodes must sign a new checkpoint.
    NoteDue,
    /// Evidence proved that a cloud signed contradictory statements.
    Convicted {
        cloud: CloudId,
        evidence: Hash,
    },
    /// This cloud learned of a new epoch, its own or another cloud's. Before this cloud votes in a new epoch of its
    /// own, it may have to recover its old logs.
    EpochIntroduced {
        cloud: CloudId,
        epoch: EpochId,
    },
    EpochClosed {
        cloud: CloudId,
        epoch: EpochId,
    },
    /// This cloud switched to a new signer set, or stored one that another cloud sent. `epoch` is the epoch's number.
    SignersChanged {
        cloud: CloudId,
        epoch: u32,
        serial: u32,
    },
}

impl Fact {
    /// The tenant that the fact concerns, or `None` if it concerns a whole cloud.
    pub fn tenant(&self) -> Option<&TenantId> {
        match self {
            Self::EventAccepted { tenant, .. } | Self::Voted { tenant, .. } | Self::LevelChanged { tenant, .. } => {
                Some(tenant)
            }
            Self::MirrorAdvanced { .. }
            | Self::NoteDue
            | Self::Convicted { .. }
            | Self::EpochIntroduced { .. }
            | Self::EpochClosed { .. }
            | Self::SignersChanged { .. } => None,
        }
    }
}

impl Ledger {
    /// Creates the event and log state of a cloud that has no epochs, logs or events yet.
    #[doc(hidden)]
    pub fn new(genesis: Genesis, me: CloudId, region: String) -> Self {
        Self {
            fed: genesis.fed_id(),
            roots: Roots::new(&genesis),
            genesis,
            me,
            region,
            memory: InMemory::default(),
            tenants: BTreeMap::new(),
            epochs: Vec::new(),
            signer_sets: Vec::new(),
            refused_sets: Vec::new(),
            replaced: Replaced::default(),
            limits: PeerLimits::default(),
            reserves: Reserves::default(),
            kept: KeptCheckpoints::default(),
            in_flight: InFlight::default(),
            leaf_hashes: LeafHashes::default(),
            recent: ByTag::default(),
            notes: VecDeque::new(),
        }
    }

    /// Installs the in-memory state that was loaded from the key-value store.
    #[doc(hidden)]
    pub fn restore(&mut self, memory: InMemory) {
        self.memory = memory;
        let name = |opening: &Opening| (opening.cloud.clone(), opening.id(&self.fed));
        self.epochs = self.memory.openings.iter().map(name).collect();
    }

    /// Loads the tables of which the ledger keeps a copy in memory. It must follow [`Self::restore`].
    #[doc(hidden)]
    pub fn load_tables(&mut self, records: &dyn Records) -> Result<(), Fatal> {
        self.roots = replacement::load_roots(&self.genesis, records)?;
        self.replaced = REPLACED.get(records, &[])?.unwrap_or_default();
        self.reserves = Reserves::load(records)?;
        self.kept = KeptCheckpoints::load(records)?;
        epochs::load_signer_sets(self, records)?;

        tenants::all(records)?.into_iter().for_each(|tenant| self.put_tenant(tenant));
        self.load_tenants_with_confirmers(records)
    }

    /// The rows besides [`InMemory`] that each flush to disk rewrites.
    #[doc(hidden)]
    pub fn flushed_rows(&self) -> impl Iterator<Item = Row> {
        let replaced = self.roots.updates().first().map(|_| REPLACED.row(&[], &self.replaced));
        replaced.into_iter().chain(self.reserves.flushed_row()).chain(self.kept.flushed_row())
    }

    /// Adds a tenant to the ledger's copy of the tenants, or replaces it there.
    #[doc(hidden)]
    pub fn put_tenant(&mut self, tenant: Tenant) {
        self.tenants.insert(tenant.id.clone(), Arc::new(tenant));
    }

    /// The number of tenants, including the register's own.
    #[doc(hidden)]
    pub fn tenant_count(&self) -> usize {
        self.tenants.len()
    }

    /// A tenant, for a caller that goes on to change the ledger.
    #[doc(hidden)]
    pub fn shared_tenant(&self, tenant: &TenantId) -> Option<Arc<Tenant>> {
        self.tenants.get(tenant).cloned()
    }

    /// Sets the time to that of the Raft entry `index`. Time never goes backwards, or an expiry could be undone.
    #[doc(hidden)]
    pub fn advance_time(&mut self, index: u64, at: Millis) -> Result<(), Fatal> {
        if at < self.memory.now {
            return Err(Fatal(format!("entry {index} is stamped before the entry before it")));
        }
        self.memory.now = at;
        Ok(())
    }

    #[doc(hidden)]
    pub fn replace_region(&mut self, region: String) {
        self.region = region;
    }

    #[doc(hidden)]
    pub fn replace_limits(&mut self, limits: PeerLimits) {
        self.limits = limits;
    }

    #[doc(hidden)]
    pub fn fed(&self) -> &FedId {
        &self.fed
    }

    /// The state that is kept in memory. Other crates can only read it.
    #[doc(hidden)]
    pub fn memory(&self) -> &InMemory {
        &self.memory
    }

    /// The cloud and id of each known epoch, in the order of their certificates.
    #[doc(hidden)]
    pub fn epochs(&self) -> &[(CloudId, EpochId)] {
        &self.epochs
    }

    /// A read-only view of this cloud's identity, epochs and keys, for the state machine's domains, such as roles and
    /// agents.
    pub fn cloud(&self) -> Cloud<'_> {
        Cloud {
            id: &self.me,
            fed: &self.fed,
            genesis: &self.genesis,
            may_vote: self.may_vote(),
            openings: &self.memory.openings,
            epochs: &self.epochs,
            signer_sets: &self.signer_sets,
            roots: &self.roots,
            current: &self.memory.current,
        }
    }

    /// A cheap fingerprint of this cloud's checkpoint, which changes when a new checkpoint must be signed. The
    /// fingerprint needs only sizes, since logs and audits only grow.
    #[doc(hidden)]
    pub fn note_signature(&self) -> (u64, u64, usize) {
        let own = self.own_log().map_or(0, Log::size);
        let audits = self.memory.logs.values().filter_map(|log| log.audits.get(&self.me)).map(|(size, _)| size).sum();
        (own, audits, self.memory.closings.len())
    }

    #[doc(hidden)]
    pub fn remember_note(&mut self, index: u64) {
        let Some(body) = self.note_body() else { return };
        if self.notes.len() == MAX_NOTES {
            self.notes.pop_front();
        }
        self.notes.push_back((index, body));
    }

    /// Caches an event's record, which must equal its stored form. The records of SEALED events are not cached.
    pub(super) fn remember(&mut self, record: Box<EventRecord>) {
        if self.in_flight.get(&record.tag).is_some() {
            return;
        }
        if self.recent.len() >= MAX_RECENT {
            self.recent.clear();
        }
        if record.level == Level::Sealed {
            self.recent.remove(&record.tag);
        } else {
            self.recent.insert(record.tag, record);
        }
    }

    pub(super) fn in_memory(&self, tag: &Tag) -> Option<Cow<'_, EventRecord>> {
        let in_flight = self.in_flight.get(tag).map(|slot| Cow::Owned(slot.record(&self.epochs)));
        in_flight.or_else(|| Some(Cow::Borrowed(&**self.recent.get(tag)?)))
    }

    /// The record of an event, borrowed from the cache if possible.
    #[doc(hidden)]
    pub fn seen(&self, records: &dyn Records, tag: &Tag) -> Result<Option<Cow<'_, EventRecord>>, Fatal> {
        if let Some(record) = self.in_memory(tag) {
            return Ok(Some(record));
        }
        let Some(bytes) = records.get(&keys::event(tag))? else { return Ok(None) };
        Ok(Some(Cow::Owned(events::decode(*tag, &bytes, &self.epochs)?)))
    }

    #[doc(hidden)]
    pub fn record(&self, records: &dyn Records, tag: &Tag) -> Result<Option<EventRecord>, Fatal> {
        Ok(self.seen(records, tag)?.map(Cow::into_owned))
    }

    pub(crate) fn own_log(&self) -> Option<&Log> {
        self.log(&self.me)
    }

    /// The log of a cloud's current epoch.
    pub(crate) fn log(&self, cloud: &CloudId) -> Option<&Log> {
        let epoch = self.memory.current.get(cloud)?;
        self.memory.logs.get(&(cloud.clone(), *epoch))
    }

    /// How many leaves this cloud's own log has.
    pub fn own_size(&self) -> u64 {
        self.own_log().map_or(0, Log::size)
    }

    /// Whether this cloud may vote: its epoch is open and it is not recovering from lost data.
    pub fn may_vote(&self) -> bool {
        self.memory.recovery.is_none() && self.own_log().is_some_and(|log| log.size() > 0 && !log.closed)
    }

    /// The checkpoint that this cloud's nodes would sign now, or `None` if it has no epoch yet.
    pub fn note_body(&self) -> Option<NoteBody> {
        let epoch = *self.memory.current.get(&self.me)?;
        let log = self.own_log()?;

        let mut audits: Vec<Audit> = Vec::new();
        for ((cloud, epoch), log) in &self.memory.logs {
            if let Some(&(size, root)) =
                log.audits.get(&self.me).filter(|_| *cloud != self.me && !self.is_branch(epoch))
            {
                audits.push(Audit { cloud: cloud.clone(), epoch: *epoch, size, root });
            }
        }

        Some(NoteBody {
            origin: Origin { fed: self.fed, cloud: self.me.clone(), epoch },
            size: log.size(),
            root: log.frontier.root(),
            audits,
            closings: self.memory.closings.clone(),
        })
    }

    /// This cloud's checkpoint as it was after the Raft entry `index` was applied. Only the last [`MAX_NOTES`] versions
    /// since this process started are available.
    pub fn note_body_at(&self, index: u64) -> Option<&NoteBody> {
        self.notes.iter().rev().find(|(at, _)| *at <= index).map(|(_, body)| body)
    }
}

impl<'a> Tx<'a> {
    pub fn new(ledger: &'a mut Ledger, records: &'a mut dyn RecordsMut) -> Self {
        Self {
            ledger,
            records,
            facts: Vec::new(),
            touched: Vec::new(),
            touched_in_flight: Vec::new(),
            changed: ByTag::default(),
            erased_copies: Vec::new(),
            corrections: Vec::new(),
        }
    }

    /// Makes room for the records of new events, and for their facts: accepted, voted on, and perhaps FINAL.
    pub(crate) fn reserve(&mut self, events: usize) {
        self.changed.reserve(events);
        self.facts.reserve(3 * events);
    }

    /// Recomputes the level of every event that this command touched, and emits a fact for each event whose level or
    /// marks changed, in the order of their tags.
    pub(crate) fn settle(&mut self) -> Result<(), Fatal> {
        let first_fact = self.facts.len();
        let mut touched = self.settle_in_flight();
        touched.sort_unstable();
        touched.dedup();

        let flagged = self.ledger.genesis.set(&self.ledger.memory.flagged);
        for tag in touched {
            let Some((mut record, changed)) = self.take_record(&tag)? else { continue };
            let heard = self.record_branch_audits(&mut record);

            let flagged = flagged.union(self.ledger.excluded_from(&record));
            let judged = self.judge(&record, flagged)?;
            let judged = self.make_quarantine_permanent(&record, judged)?;
            let judged = self.keep_sealed_content(&record, judged, flagged)?;
            self.want_testimony(&record, judged.level);

            // A record that did not change is not written again.
            if (judged.level, judged.marks, judged.settled) == (record.level, record.marks, record.settled) {
                if heard || changed {
                    self.put_settled(record)
                } else {
                    self.ledger.remember(record)
                }
                continue;
            }

            // An event without a body has no key, and is neither counted nor reported.
            if let Some(key) = &record.key {
                self.facts.push(self.ledger.memory.change_level(key, tag, record.level, judged.level, judged.marks));
            }
            record.level = judged.level;
            record.marks = judged.marks;
            record.settled = judged.settled;
            self.put_settled(record);
        }

        // The order of the facts must not depend on which events were in the table of events in flight.
        self.facts[first_fact..]
            .sort_by_cached_key(|fact| if let Fact::LevelChanged { tag, .. } = fact { Some(*tag) } else { None });
        Ok(())
    }

    /// Saves an event's record after its level was recomputed. A user's event is written at once, while it is in the
    /// CPU cache. An event of the register is written only at the end of the command. Until then the register must read
    /// the record as the previous command left it, as older versions of Tercet do, or a replay of old Raft entries
    /// would produce different blocks.
    fn put_settled(&mut self, record: Box<EventRecord>) {
        match &record.key {
            Some((tenant, _)) if !tenant.is_reserved() => self.write(record),
            _ => self.put_record(record),
        }
    }

    /// Computes an event's level by the rule in `events/level.rs`. A level rises only on votes that cannot be lost.
    fn judge(&self, record: &EventRecord, flagged: CloudSet) -> Result<events::Judgement, Fatal> {
        let genesis = &self.ledger.genesis;
        let mut votes = self.vote_facts(record);
        let mut judged = events::judge(genesis, &votes, flagged);
        if judged.level == Level::Pending && self.ledger.has_retired_vote(record) {
            votes = self.ledger.usable_votes(record, learnt(self.records)?);
            judged = events::judge(genesis, &votes, flagged);
        }
        if judged.level <= record.level {
            return Ok(judged);
        }

        let is_foreign = |vote: &events::VoteFact| Some(vote.cloud) != genesis.position(&self.ledger.me);
        if self.ledger.is_recovering() {
            // This cloud's old votes may still turn out void (PROTOCOL.md section 7). The event is judged again once
            // the new epoch is open.
            votes.retain(|vote| is_foreign(vote));
        } else if judged.level == Level::Quarantined && learnt(self.records)? >= AUDITED_QUARANTINE_SINCE {
            // This cloud may lose an unaudited vote, or run on an old copy of its disks. A different vote of it could
            // then make the event FINAL.
            votes.retain(|vote| is_foreign(vote) || !vote.audited_by.is_empty());
        } else {
            return Ok(judged);
        }

        // Without those votes the level may stay as it is, but it must not fall.
        let sure = events::judge(genesis, &votes, flagged);
        Ok(if sure.level == judged.level {
            judged
        } else if sure.level >= record.level {
            sure
        } else {
            events::Judgement { level: record.level, marks: record.marks, settled: record.settled }
        })
    }

    /// For each of an event's votes that lies in a branch of a forked log, records which clouds have audited that
    /// branch. The vote must remember them, because the log's state keeps only each cloud's latest audit. Returns
    /// whether an auditor was added.
    fn record_branch_audits(&self, record: &mut EventRecord) -> bool {
        let mut news = false;
        for vote in &mut record.votes {
            let Some(branch) = &mut vote.branch else { continue };
            let Some(log) = self.ledger.memory.logs.get(&(vote.cloud.clone(), vote.epoch)) else { continue };
            for (by, _) in log.claims.iter().filter(|(_, head)| **head == (branch.size, branch.root)) {
                news |= branch.audited_by.insert(by.clone());
            }
        }
        news
    }

    /// Keeps the list of events about which this cloud asks the others for testimony.
    fn want_testimony(&mut self, record: &EventRecord, level: Level) {
        if self.ledger.convicted_logs().next().is_none() {
            return;
        }
        if !self.ledger.lacks_testimony(record, level) {
            self.ledger.memory.testimony.remove(&record.tag);
        } else if self.ledger.memory.testimony.len() < MAX_TESTIMONY {
            self.ledger.memory.testimony.insert(record.tag);
        }
    }

    /// Converts an event's votes to the input for computing its level, each vote with the clouds known to have audited
    /// it.
    fn vote_facts(&self, record: &EventRecord) -> PerVote<events::VoteFact> {
        record.votes.iter().filter_map(|vote| self.ledger.vote_fact(vote)).collect()
    }

    pub fn record(&self, tag: &Tag) -> Result<Option<EventRecord>, Fatal> {
        match self.changed.get(tag) {
            Some(record) => Ok(Some(EventRecord::clone(record))),
            None => self.ledger.record(self.records, tag),
        }
    }

    /// Takes an event's record without a copy, and says whether this command modified the record. The caller must
    /// return the record with `give_back` or `put_record`.
    pub(crate) fn take_record(&mut self, tag: &Tag) -> Result<Option<(Box<EventRecord>, bool)>, Fatal> {
        if let Some(record) = self.changed.remove(tag) {
            return Ok(Some((record, true)));
        }
        let record = match self.ledger.recent.remove(tag) {
            Some(record) => Some(record),
            None => self.ledger.record(self.records, tag)?.map(Box::new),
        };
        Ok(record.map(|record| (record, false)))
    }

    pub(crate) fn give_back(&mut self, record: Box<EventRecord>, changed: bool) {
        if changed { self.put_record(record) } else { self.ledger.remember(record) }
    }

    pub(crate) fn put_record(&mut self, record: impl Into<Box<EventRecord>>) {
        let record = record.into();
        self.changed.insert(record.tag, record);
    }

    /// Writes the event records that this command modified to the store, or to the table of events in flight. Runs at the
    /// end of a command, and before lists of events are read.
    pub fn write_changed(&mut self) {
        let mut changed = Vec::from_iter(std::mem::take(&mut self.changed).into_values());
        // The order of writes decides how a node packs its pages, and a seed of the simulation must always do the same.
        changed.sort_unstable_by_key(|record| record.tag);
        changed.into_iter().for_each(|record| self.write(record));
    }

    fn write(&mut self, mut record: Box<EventRecord>) {
        if self.put_in_flight(&mut record) {
            return;
        }
        self.records.put(keys::event(&record.tag), events::encode(&record, &self.ledger.epochs));
        self.ledger.remember(record);
    }
}
