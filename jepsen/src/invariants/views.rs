//! The summary of each cloud's state that invariants evaluate.

use std::collections::{BTreeMap, BTreeSet};
use tercet_core::events::{EventRecord, Level, Marks, RecordedVote};
use tercet_core::evidence::Lie;
use tercet_core::genesis::Genesis;
use tercet_core::ids::{CloudId, EpochId, EventKey, Hash, TenantId};
use tercet_core::records::{Fatal, Records};
use tercet_core::state::State;
use tercet_core::tenants::Confirm;
use tercet_core::transparency::Verdict;

/// All clouds at one moment. A lying cloud may be here more than once, or not at all.
pub struct Views<'a> {
    pub genesis: &'a Genesis,
    /// The clouds that may lie now.
    pub liars: &'a BTreeSet<CloudId>,
    /// The epochs of replaced clouds, and whether the cloud may have lied in each.
    pub retired: &'a BTreeMap<EpochId, bool>,
    pub clouds: &'a [&'a CloudView],
}

/// What one cloud holds.
#[derive(Debug, Clone)]
pub struct CloudView {
    pub cloud: CloudId,
    pub events: BTreeMap<(TenantId, EventKey), EventView>,
    pub logs: BTreeMap<(CloudId, EpochId), LogView>,
    pub flagged: BTreeSet<CloudId>,
    /// The replaced clouds whose successors it has admitted.
    pub admitted: BTreeSet<CloudId>,
    pub evidence: BTreeMap<Hash, Proof>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EventView {
    pub level: Level,
    pub marks: Marks,
    /// The content that the level is about, salted as the leaves hold it.
    pub settled: Option<Hash>,
    pub votes: Vec<VoteView>,
    /// Whether its tenant lets operators answer: they may take any time.
    pub by_hand: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VoteView {
    pub cloud: CloudId,
    pub epoch: EpochId,
    pub verdict: Verdict,
    pub content: Hash,
    /// Whether its cloud has been replaced since, and some cloud has audited it.
    pub is_inherited: bool,
}

/// One epoch of one cloud's log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogView {
    pub size: u64,
    /// `None` for an epoch that is not the current one any more.
    pub root: Option<Hash>,
    /// How far each other cloud audited it, as confirmed here; empty for a past epoch.
    pub audits: BTreeMap<CloudId, u64>,
}

/// A proof that a cloud lied.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Proof {
    pub cloud: CloudId,
    /// The epochs of its two statements.
    pub epochs: [EpochId; 2],
    /// What a stranger with public keys only makes of its bytes.
    pub verified: Result<(), String>,
}

impl CloudView {
    /// Reads these events, the logs and what is proven. `before` is an earlier view of the same cloud:
    /// proofs that it knows are not verified again.
    pub fn read(
        state: &State,
        records: &dyn Records,
        events: &[(TenantId, EventKey)],
        before: Option<&CloudView>,
    ) -> Result<Self, Fatal> {
        let mut view = Self::without_events(state, records, before)?;
        for (tenant, key) in events {
            if let Some(event) = state.event(records, tenant, key)? {
                view.events.insert((tenant.clone(), key.clone()), EventView::of(state, tenant, &event.record));
            }
        }
        Ok(view)
    }

    /// The same of every event that the cloud lists, of all tenants but those whose events are erased.
    pub fn read_all(state: &State, records: &dyn Records, before: Option<&CloudView>) -> Result<Self, Fatal> {
        let mut view = Self::without_events(state, records, before)?;
        let erasing = [crate::workload::erasure::TENANT, crate::workload::confirmers::TENANT];
        for tenant in state.tenants().into_iter().filter(|tenant| !erasing.contains(&tenant.id.as_str())) {
            for (_, record) in state.events(records, &tenant.id, 0, usize::MAX)? {
                let event = EventView::of(state, &tenant.id, &record);
                view.events.extend(record.key.map(|key| (key, event)));
            }
        }
        Ok(view)
    }

    fn without_events(state: &State, records: &dyn Records, before: Option<&CloudView>) -> Result<Self, Fatal> {
        let is_admitted = |cloud: &&CloudId| state.roots().first_epoch(cloud) > 0 && !state.awaits_successor(cloud);
        Ok(Self {
            cloud: state.me().clone(),
            events: BTreeMap::new(),
            logs: logs(state),
            flagged: state.genesis().clouds().filter(|cloud| state.is_flagged(cloud)).cloned().collect(),
            admitted: state.genesis().clouds().filter(is_admitted).cloned().collect(),
            evidence: proofs(state, records, before)?,
        })
    }
}

impl EventView {
    fn of(state: &State, tenant: &TenantId, record: &EventRecord) -> Self {
        let vote = |vote: &RecordedVote| VoteView {
            cloud: vote.cloud.clone(),
            epoch: vote.epoch,
            verdict: vote.verdict(),
            content: vote.vote.content,
            is_inherited: state.is_retired(&vote.epoch) && !state.audited_by(vote).is_empty(),
        };
        let votes = record.votes.iter().map(vote).collect();
        let by_hand = state.tenant(tenant).is_some_and(|tenant| tenant.confirm == Confirm::Manual);
        Self { level: record.level, marks: record.marks, settled: record.settled, votes, by_hand }
    }

    pub fn is_final(&self) -> bool {
        self.level >= Level::Final
    }

    pub fn is_sealed(&self) -> bool {
        self.level == Level::Sealed
    }
}

impl VoteView {
    pub fn confirms(&self, content: Hash) -> bool {
        self.verdict == Verdict::Confirm && self.content == content
    }
}

impl Views<'_> {
    pub fn is_honest(&self, cloud: &CloudId) -> bool {
        !self.liars.contains(cloud)
    }

    /// Whether this is the epoch of a lying cloud that has been replaced.
    pub fn is_of_replaced_liar(&self, epoch: &EpochId) -> bool {
        self.retired.get(epoch) == Some(&true)
    }

    pub fn is_honest_vote(&self, vote: &VoteView) -> bool {
        self.is_honest(&vote.cloud) && !self.is_of_replaced_liar(&vote.epoch)
    }

    /// Whether a lying predecessor signed both statements of this proof.
    pub fn is_against_replaced_liar(&self, proof: &Proof) -> bool {
        proof.epochs.iter().all(|epoch| self.is_of_replaced_liar(epoch))
    }

    /// Whether a cloud holds a valid proof against the lying predecessor of `cloud`.
    pub fn has_convicted_predecessor(&self, view: &CloudView, cloud: &CloudId) -> bool {
        view.evidence.values().any(|it| it.cloud == *cloud && it.verified.is_ok() && self.is_against_replaced_liar(it))
    }

    /// What every cloud here holds of every event.
    pub fn events(&self) -> impl Iterator<Item = (&CloudView, &(TenantId, EventKey), &EventView)> {
        self.clouds.iter().flat_map(|view| view.events.iter().map(|(key, event)| (*view, key, event)))
    }
}

fn logs(state: &State) -> BTreeMap<(CloudId, EpochId), LogView> {
    let mut logs = BTreeMap::new();
    for (cloud, epoch, size, _) in state.logs() {
        let head = state.head(&cloud).filter(|head| head.epoch == epoch);
        let audits = match &head {
            None => BTreeMap::new(),
            Some(_) => state.genesis().clouds().map(|by| (by.clone(), state.audited(&cloud, by))).collect(),
        };
        logs.insert((cloud, epoch), LogView { size, root: head.map(|head| head.root), audits });
    }
    logs
}

fn epochs(lie: &Lie) -> [EpochId; 2] {
    match lie {
        Lie::DoubleVote(a, b) | Lie::ForkAtIndex(a, b) => [a, b].map(|it| it.note.body.origin.epoch),
        Lie::ForkAtSize(a, b) | Lie::DivergingNotes(a, b) => [a, b].map(|it| it.body.origin.epoch),
        Lie::DoubleLeaseVote(a, b) => [a, b].map(|it| it.vote.epoch),
        Lie::DoubleBlock(a, b) => [a, b].map(|it| it.epoch),
    }
}

fn proofs(state: &State, records: &dyn Records, before: Option<&CloudView>) -> Result<BTreeMap<Hash, Proof>, Fatal> {
    let known = before.map(|view| view.evidence.clone()).unwrap_or_default();
    if state.evidence_ids().iter().all(|id| known.contains_key(id)) {
        return Ok(known.into_iter().filter(|(id, _)| state.has_evidence(id)).collect());
    }
    let openings = state.trusted_keys();
    let mut proofs = BTreeMap::new();
    for evidence in state.evidence(records)? {
        let id = evidence.id();
        let proof = known.get(&id).cloned().unwrap_or_else(|| {
            let verified = evidence.verify(state.genesis(), &openings).map_err(|error| error.to_string());
            Proof { cloud: evidence.cloud.clone(), epochs: epochs(&evidence.lie), verified }
        });
        proofs.insert(id, proof);
    }
    Ok(proofs)
}
