//! Stores and serves the logs of retired epochs. Their leaves are proven against a head, and not against a checkpoint,
//! because the old keys can still sign any checkpoint. Nothing here audits a leaf.

use super::BranchLog;
use crate::base::ids::{CloudId, EpochId, Hash};
use crate::base::records::{Fatal, Records};
use crate::base::rejection::{Answer, Rejection};
use crate::base::transparency::{Leaf, Predecessor, SignedNote, consistency_proof, verify_consistency};
use crate::base::wire::sha256_of;
use crate::finality::events::{Branch, EventRecord, RecordedVote};
use crate::finality::ledger::{Ledger, Tx};
use crate::finality::logs::{Log, Run, StoredNodes};
use crate::finality::mirrors::{self, MAX_CHUNK_LEAVES};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Consecutive leaves of a retired log, with the proof that they lie under one of its heads.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[doc(hidden)]
pub struct RetiredChunk {
    pub head: Predecessor,
    pub first_index: u64,
    #[serde(deserialize_with = "crate::base::codec::list::<MAX_CHUNK_LEAVES, _, _>")]
    pub leaves: Vec<Leaf>,
    /// The Merkle consistency proof from the end of these leaves to the head.
    pub consistency: Vec<Hash>,
}

/// The id under which the branch with this head is stored, if this cloud's mirror lies on another one.
fn branch_id(head: &Predecessor) -> EpochId {
    let hash = sha256_of(&[&head.epoch.0, &head.size.to_be_bytes(), &head.root.0]);
    EpochId(hash.0[..16].try_into().expect("16 of 32 bytes"))
}

impl Ledger {
    /// The ids under which an epoch's leaves are stored: its own, then those of its further branches.
    pub(crate) fn stores_of(&self, epoch: EpochId) -> impl Iterator<Item = EpochId> {
        let branches = self.replaced.branches.iter().filter(move |(_, branch)| branch.head.epoch == epoch);
        [epoch].into_iter().chain(branches.map(|(id, _)| *id))
    }

    /// The epoch whose leaves are stored under this id.
    pub(crate) fn epoch_in(&self, store: &EpochId) -> EpochId {
        self.replaced.branches.get(store).map_or(*store, |branch| branch.head.epoch)
    }

    /// Whether the leaves stored under the id `store` begin with those of `head`.
    pub(super) fn holds_in(&self, records: &dyn Records, store: &EpochId, head: &Predecessor) -> Result<bool, Fatal> {
        let Some(cloud) = self.opening_of(&head.epoch).map(|opening| &opening.cloud) else { return Ok(false) };
        let Some(log) = self.memory.logs.get(&(cloud.clone(), *store)).filter(|log| head.size <= log.size()) else {
            return Ok(false);
        };
        Ok((StoredNodes { records, cloud, epoch: store }).root(&log.frontier, head.size)? == head.root)
    }

    /// The id under which this cloud stores all leaves of `head`, if it has them.
    pub(super) fn store_with(&self, records: &dyn Records, head: &Predecessor) -> Result<Option<EpochId>, Fatal> {
        for store in self.stores_of(head.epoch) {
            if self.holds_in(records, &store, head)? {
                return Ok(Some(store));
            }
        }
        Ok(None)
    }

    /// The heads of retired logs whose leaves this cloud must still fetch, longest first. A shorter head on the same
    /// branch then needs no transfer.
    pub fn lacking_heads(&self, records: &dyn Records) -> Result<Vec<Predecessor>, Fatal> {
        let mut lacking = Vec::new();
        for head in self.replaced.announced.values().flatten().copied().chain(self.heads_of_peers()) {
            if self.is_retired(&head.epoch) && !lacking.contains(&head) && self.store_with(records, &head)?.is_none() {
                lacking.push(head);
            }
        }
        lacking.sort_by_key(|head| std::cmp::Reverse(head.size));
        Ok(lacking)
    }

    /// The indexes from which to ask for the leaves of a lacking head, in the order in which to try them: the end of
    /// the mirror if the head may extend it, and the end of the head's own branch.
    pub fn cursors_of(&self, head: &Predecessor) -> Vec<u64> {
        let Some(cloud) = self.opening_of(&head.epoch).map(|opening| &opening.cloud) else { return Vec::new() };
        let branch = self.log_size(cloud, &branch_id(head));
        let mirror = self.log_size(cloud, &head.epoch).filter(|size| *size < head.size && branch.is_none());
        let mut cursors = Vec::from_iter(mirror.into_iter().chain([branch.unwrap_or(0)]));
        cursors.dedup();
        cursors
    }

    /// The leaves under a head of a retired log from index `from` on, or `None` if this cloud lacks that head.
    pub fn retired_chunk(
        &self,
        records: &dyn Records,
        head: &Predecessor,
        from: u64,
    ) -> Result<Option<RetiredChunk>, Fatal> {
        let (Some(opening), Some(store)) = (self.opening_of(&head.epoch), self.store_with(records, head)?) else {
            return Ok(None);
        };
        if from >= head.size {
            return Ok(None);
        }

        let nodes = StoredNodes { records, cloud: &opening.cloud, epoch: &store };
        let end = head.size.min(from + MAX_CHUNK_LEAVES as u64);
        let leaves = nodes.leaves(from, end)?;
        let consistency = consistency_proof(&nodes, end, head.size)?;
        Ok(Some(RetiredChunk { head: *head, first_index: from, leaves, consistency }))
    }
}

/// Appends leaves of a lacking head to the mirror of its log, or else to a branch of their own.
pub(crate) fn take_retired_chunk(tx: &mut Tx<'_>, chunk: &RetiredChunk) -> Answer {
    let head = &chunk.head;
    let leaves = chunk.leaves.as_slice();
    let refuse = |why: &str| Err(Rejection::BadEpoch(format!("leaves of retired epoch {}: {why}", head.epoch)).into());

    // Only a head that this cloud lacks is fetched. The old keys could otherwise add leaves that no cloud has named.
    let cloud = tx.ledger.opening_of(&head.epoch).map(|opening| opening.cloud.clone());
    let is_lacking = tx.ledger.lacking_heads(tx.records)?.contains(head);
    let Some(cloud) = cloud.filter(|_| is_lacking) else {
        return refuse("this cloud does not need them");
    };

    // The leaves must continue a stored log, and lead to the head's root. Try the mirror first, and then the head's own
    // branch.
    let mut fitting = |store: EpochId| {
        let log = tx.ledger.memory.logs.get(&(cloud.clone(), store));
        let frontier = log.map(|log| log.frontier.clone()).unwrap_or_default();
        let run =
            (frontier.size() == chunk.first_index).then(|| Run::new(frontier, leaves, &mut tx.ledger.leaf_hashes))?;
        let size = run.frontier().size();
        let root = run.frontier().root();
        verify_consistency(size, head.size, &root, &head.root, &chunk.consistency).then_some((store, run))
    };
    let found = fitting(head.epoch).or_else(|| fitting(branch_id(head))).filter(|_| !leaves.is_empty());
    let Some((store, run)) = found else { return refuse("they do not lead to the head") };

    // The retired log may itself be a successor's.
    if chunk.first_index == 0 && !super::take_first_leaves(tx, &(cloud.clone(), head.epoch), leaves)?.may_be_stored() {
        return refuse("they name heads that this cloud lacks");
    }

    let at = (cloud, store);
    if store == head.epoch {
        mirrors::take_leaves(tx, &at, leaves, run)?;
    } else {
        take_branch_leaves(tx, &at, chunk, run)?;
    }

    Ok(mirrors::check_claims(tx, &at)?)
}

/// Stores leaves of a further branch, and records those of their votes that lie after the fork.
fn take_branch_leaves(tx: &mut Tx<'_>, at: &(CloudId, EpochId), chunk: &RetiredChunk, run: Run) -> Result<(), Fatal> {
    let cloud = &at.0;
    let head = chunk.head;
    let first = chunk.first_index;

    // The audits that contradict the mirror may fit this branch.
    let claims = tx.ledger.memory.logs[&(cloud.clone(), head.epoch)].claims.clone();
    let log = tx.ledger.memory.logs.entry(at.clone()).or_insert(Log { claims, closed: true, ..Log::default() });
    log.frontier = run.store(tx.records, cloud, &at.1)?;

    // The leaves that the branch shares with the mirror are recorded already.
    let mirror = StoredNodes { records: tx.records, cloud, epoch: &head.epoch }.leaves(first, log.size())?;
    let branch = tx.ledger.replaced.branches.entry(at.1).or_insert(BranchLog { head, shared: 0 });
    if branch.shared == first {
        branch.shared += mirror.iter().zip(&chunk.leaves).take_while(|(one, other)| one == other).count() as u64;
    }

    let shared = branch.shared;
    let branch = Branch { size: head.size, root: head.root, audited_by: BTreeSet::new() };
    for (leaf, index) in chunk.leaves.iter().zip(first..).filter(|(_, index)| *index >= shared) {
        let Leaf::Vote(vote) = leaf else { continue };
        let mut record = tx.record(&vote.tag)?.unwrap_or_else(|| EventRecord::new(vote.tag));

        // Only the first vote on a tag in a branch can have been audited.
        let is_here =
            |it: &RecordedVote| it.branch.as_ref().is_some_and(|it| (it.size, it.root) == (head.size, head.root));
        if !record.votes.iter().any(is_here) && !mutant!(SuccessorIgnoresABranch) {
            let cloud = cloud.clone();
            let vote = vote.clone();
            let branch = Some(branch.clone());
            record.votes.push(RecordedVote { cloud, epoch: head.epoch, index, vote, branch });
        }

        if tx.ledger.lacks_body(tx.records, &mut record)? {
            tx.ledger.miss(vote.tag, at, index);
        }
        tx.touched.push(vote.tag);
        tx.put_record(record);
    }

    Ok(())
}

/// Keeps a checkpoint of a retired log for certificates, and counts those of its audits that fit the logs stored here.
pub(crate) fn take_retired_note(tx: &mut Tx<'_>, note: &SignedNote, fits: bool) -> Result<(), Fatal> {
    let origin = &note.body.origin;
    let log = tx.ledger.memory.logs.get_mut(&(origin.cloud.clone(), origin.epoch)).expect("the caller found it");
    if fits && log.note.is_none() {
        log.note = Some(note.clone());
    }

    for audit in &note.body.audits {
        for at in Vec::from_iter(tx.ledger.stores_of(audit.epoch).map(|store| (audit.cloud.clone(), store))) {
            if tx.ledger.memory.logs.contains_key(&at) {
                mirrors::check_claims(tx, &at)?;
            }
        }
    }
    Ok(())
}
