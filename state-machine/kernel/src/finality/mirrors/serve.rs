//! Reads logs for other clouds and external auditors: chunks, bodies, leaves, roots and proofs.

use super::{LogChunk, MAX_BODIES, MAX_CHUNK_BYTES, MAX_CHUNK_LEAVES};
use crate::base::ids::{CloudId, EpochId, Hash, Tag};
use crate::base::records::{Fatal, Records};
use crate::base::transparency::{Leaf, SignedNote, inclusion_proof};
use crate::finality::events::{MAX_CONTENTS, PackedBody, RecordedVote};
use crate::finality::evidence::Statement;
use crate::finality::ledger::Ledger;
use crate::finality::logs::{Log, StoredNodes};

/// The approximate size of a vote's leaf on the wire.
const LEAF_BYTES: usize = 160;

/// The vote log of one epoch of a cloud.
pub type LogId<'a> = (&'a CloudId, &'a EpochId);

/// A size and root of `cloud`'s log that cloud `by` reports to have audited, but that contradicts the leaves stored
/// here.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Dispute {
    pub cloud: CloudId,
    pub epoch: EpochId,
    pub by: CloudId,
    pub size: u64,
    pub root: Hash,
}

impl Ledger {
    /// Builds a chunk of a log's leaves for another cloud, starting at index `from`. `note` authenticates the chunk: it
    /// is this cloud's latest signed checkpoint for its own log, or the received checkpoint for a mirror. Returns
    /// `None` if this cloud cannot prove the first `from` leaves under that checkpoint.
    pub fn log_chunk(
        &self,
        records: &dyn Records,
        cloud: &CloudId,
        from: u64,
        note: &SignedNote,
    ) -> Result<Option<LogChunk>, Fatal> {
        let epoch = note.body.origin.epoch;
        let size = note.body.size;
        let nodes = StoredNodes { records, cloud, epoch: &epoch };

        // The leaves that open a successor's log must arrive together.
        let is_opening = from == 0 && self.replacements_before(&epoch) > 0;
        let most = if is_opening { MAX_CHUNK_LEAVES } else { self.limits.chunk_leaves } as u64;

        self.with_tree(&nodes, size, |tree, held| {
            if note.body.origin.cloud != *cloud || from > held {
                return Ok(None);
            }

            let (leaves, bodies) = self.leaves_and_bodies(&nodes, from, held.min(from + most))?;
            let cloud = cloud.clone();
            let consistency = tree.consistency_proof(from + leaves.len() as u64)?;
            Ok(Some(LogChunk { cloud, epoch, first_index: from, leaves, note: note.clone(), consistency, bodies }))
        })
    }

    /// As many of the leaves `from..to` as fit into a chunk, with their bodies.
    fn leaves_and_bodies(
        &self,
        nodes: &StoredNodes<'_>,
        from: u64,
        to: u64,
    ) -> Result<(Vec<Leaf>, Vec<PackedBody>), Fatal> {
        let StoredNodes { records, cloud, epoch } = *nodes;
        let mut run = nodes.leaves(from, to)?.into_iter();
        let mut leaves = Vec::with_capacity(run.len());
        let mut bodies = Vec::new();
        let mut bytes = 0;

        while from + (leaves.len() as u64) < to && bodies.len() + MAX_CONTENTS <= MAX_BODIES && bytes < MAX_CHUNK_BYTES
        {
            let index = from + leaves.len() as u64;
            let leaf = run.next().ok_or_else(|| Fatal(format!("log {cloud}/{epoch} lacks leaf {index}")))?;

            // Only an event's origin sends its body unasked. Further contents of a block are fetched by name.
            if let Some(tag) = leaf.tag().filter(|_| !self.follows_a_vote((cloud, epoch), index)) {
                for body in self.held(records, &tag)?.into_iter().take(MAX_CONTENTS) {
                    if body.origin()? == *cloud {
                        bytes += body.size();
                        bodies.push(body);
                    }
                }
            }

            bytes += LEAF_BYTES;
            leaves.push(leaf);
        }

        Ok((leaves, bodies))
    }

    /// The next chunk of a mirror from index `from` on, under the audited checkpoint or else under that of its tail.
    pub fn mirror_chunk(
        &self,
        records: &dyn Records,
        cloud: &CloudId,
        epoch: &EpochId,
        from: u64,
    ) -> Result<Option<LogChunk>, Fatal> {
        let audited = self.note_in(cloud, epoch);
        let tail = self.tail_note(records, cloud, epoch)?;
        let note = audited.filter(|note| from < note.body.size).or(tail.as_ref()).or(audited);
        note.map_or(Ok(None), |note| self.log_chunk(records, cloud, from, note))
    }

    /// Lists every stored log as (cloud, epoch, size, whether the epoch is closed).
    pub fn logs(&self) -> Vec<(CloudId, EpochId, u64, bool)> {
        let row = |((cloud, epoch), log): (&(CloudId, EpochId), &Log)| (cloud.clone(), *epoch, log.size(), log.closed);
        self.memory.logs.iter().filter(|((_, id), _)| !self.is_branch(id)).map(row).collect()
    }

    /// Finds a closed epoch of another cloud whose mirror is incomplete: a later epoch continues from more leaves than
    /// are stored here.
    pub fn unfinished_past(&self, records: &dyn Records, cloud: &CloudId) -> Result<Option<EpochId>, Fatal> {
        let past = self.memory.logs.iter().filter(|((of, _), log)| of == cloud && log.closed);
        for ((_, epoch), log) in past.filter(|_| *cloud != self.me) {
            let adopted = crate::finality::epochs::adopted(self, records, cloud, epoch)?;
            if adopted.is_some_and(|head| head.size > log.size()) {
                return Ok(Some(*epoch));
            }
        }
        Ok(None)
    }

    /// The latest signed checkpoint of one epoch's log for which all leaves are mirrored here.
    pub fn note_in(&self, cloud: &CloudId, epoch: &EpochId) -> Option<&SignedNote> {
        self.memory.logs.get(&(cloud.clone(), *epoch))?.note.as_ref()
    }

    /// All stored checkpoints of retired epochs and of those in which a cloud equivocated, even if they do not match
    /// the mirror, and the kept checkpoints of a cloud whose latest audits may be false. They are returned as chunks
    /// without leaves, so that another honest cloud can ingest them.
    pub fn stray_notes(&self) -> Vec<LogChunk> {
        let convicted =
            self.memory.logs.iter().filter(|(at, _)| self.memory.frozen.contains(at) || self.is_retired(&at.1));
        let strays = convicted.flat_map(|(_, log)| log.strays.iter().chain(&log.note));
        let kept = self.kept_notes().filter(|note| self.has_unverified_audit(&note.body.origin.cloud));
        strays.chain(kept).cloned().map(LogChunk::of_note).collect()
    }

    /// The tags of at most `limit` events for which this cloud should ask the others how a convicted cloud voted. Until
    /// the honest clouds exchange those votes, they may compute different levels.
    pub fn wanted_testimony(&self, limit: usize) -> Vec<Tag> {
        self.memory.testimony.iter().take(limit).copied().collect()
    }

    /// Convicted clouds' votes on the events with these tags, with inclusion proofs. Only mirrored votes from the
    /// epochs in which those clouds equivocated are returned, and a renewed cloud's votes on the register's events.
    pub fn testimony(&self, records: &dyn Records, tags: &[Tag]) -> Result<Vec<Statement>, Fatal> {
        let mut statements = Vec::new();
        for tag in tags {
            let Some(record) = self.record(records, tag)? else { continue };
            let is_of_register = record.key.as_ref().is_some_and(|(tenant, _)| tenant.is_reserved());
            for vote in record.votes.iter().filter(|vote| vote.branch.is_none()) {
                let has_lied = self.memory.frozen.contains(&(vote.cloud.clone(), vote.epoch));
                if has_lied || (is_of_register && self.may_be_unreadable(records, &vote.cloud, &vote.epoch)?) {
                    statements.extend(self.statement(records, vote)?);
                }
            }
        }
        Ok(statements)
    }

    /// All known votes of convicted clouds on the event with this tag, each proven under every checkpoint that covers
    /// it. A certificate needs a proof for each log size and root that its checkpoints name. This cloud has not audited
    /// all of these votes, so they must not be sent as its testimony.
    pub fn full_testimony(&self, records: &dyn Records, tag: &Tag) -> Result<Vec<Statement>, Fatal> {
        let mut statements = self.testimony(records, std::slice::from_ref(tag))?;

        // A convicted cloud's other checkpoints may cover the vote too.
        let record = self.record(records, tag)?;
        for vote in record.iter().flat_map(|record| &record.votes).filter(|vote| vote.branch.is_none()) {
            let at = (vote.cloud.clone(), vote.epoch);
            let Some(log) = self.memory.logs.get(&at).filter(|_| self.memory.frozen.contains(&at)) else { continue };
            let nodes = StoredNodes { records, cloud: &vote.cloud, epoch: &vote.epoch };
            for note in log.strays.iter().filter(|note| note.body.size > vote.index) {
                if log.fits(&nodes, note)? {
                    statements.push(nodes.statement(vote, note)?);
                }
            }
        }

        statements.extend(self.shown(records, tag)?);
        Ok(statements)
    }

    /// The number of stored leaves of one epoch's log, or `None` if that epoch is unknown.
    pub fn log_size(&self, cloud: &CloudId, epoch: &EpochId) -> Option<u64> {
        self.memory.logs.get(&(cloud.clone(), *epoch)).map(Log::size)
    }

    /// The tags of at most `limit` events that a cloud voted on, but whose body this cloud still has to fetch.
    pub fn missing_bodies(&self, limit: usize) -> Vec<Tag> {
        self.memory.missing.iter().take(limit).copied().collect()
    }

    /// All stored bodies of the events with these tags. Unknown tags are skipped.
    pub fn bodies(&self, records: &dyn Records, tags: &[Tag]) -> Result<Vec<PackedBody>, Fatal> {
        let mut bodies = Vec::new();
        for tag in tags {
            bodies.extend(self.held(records, tag)?);
        }
        Ok(bodies)
    }

    fn held(&self, records: &dyn Records, tag: &Tag) -> Result<Vec<PackedBody>, Fatal> {
        if let Some(slot) = self.in_flight.get(tag) {
            return Ok(vec![self.packed(records, (tag, Some(slot.seq)), 0)?]);
        }
        let Some(record) = self.seen(records, tag)? else { return Ok(Vec::new()) };
        (0..record.contents.len()).map(|at| self.packed(records, (tag, record.seq), at)).collect()
    }

    /// The audits reported by other clouds that contradict the logs stored here. In each case, either the auditor or
    /// the log's cloud is Byzantine.
    pub fn disputes(&self) -> Vec<Dispute> {
        let mut disputes = Vec::new();
        for ((cloud, epoch), log) in self.memory.logs.iter().filter(|(at, _)| !self.is_retired(&self.epoch_in(&at.1))) {
            for (by, &(size, root)) in log.claims.iter().filter(|(_, (size, _))| *size <= log.size()) {
                disputes.push(Dispute { cloud: cloud.clone(), epoch: *epoch, by: by.clone(), size, root });
            }
        }
        disputes
    }

    /// The root that a cloud's current log had at `size` leaves, or `None` if fewer leaves are stored.
    pub fn root_at(&self, records: &dyn Records, cloud: &CloudId, size: u64) -> Result<Option<Hash>, Fatal> {
        self.memory.current.get(cloud).map_or(Ok(None), |epoch| self.root_in(records, (cloud, epoch), size))
    }

    /// Like [`Self::root_at`], for any epoch.
    pub fn root_in(&self, records: &dyn Records, (cloud, epoch): LogId<'_>, size: u64) -> Result<Option<Hash>, Fatal> {
        let log = self.memory.logs.get(&(cloud.clone(), *epoch)).filter(|log| size <= log.size());
        log.map(|log| StoredNodes { records, cloud, epoch }.root(&log.frontier, size)).transpose()
    }

    pub fn leaf(&self, records: &dyn Records, cloud: &CloudId, index: u64) -> Result<Option<Leaf>, Fatal> {
        let Some((epoch, _)) = self.current_log(cloud).filter(|(_, log)| index < log.size()) else { return Ok(None) };
        StoredNodes { records, cloud, epoch: &epoch }.leaf(index)
    }

    /// The Merkle inclusion proof of leaf `index` in the first `size` leaves of a cloud's current log. Returns `None`
    /// unless that leaf is stored and below `size`, which may exceed the mirror only as the size of its tail's
    /// checkpoint.
    pub fn proof(
        &self,
        records: &dyn Records,
        cloud: &CloudId,
        index: u64,
        size: u64,
    ) -> Result<Option<Vec<Hash>>, Fatal> {
        let Some((epoch, _)) = self.current_log(cloud) else { return Ok(None) };
        Ok(self.proven_leaf(records, (cloud, &epoch), index, size)?.map(|(_, proof)| proof))
    }

    /// A leaf of any epoch, with its [proof](Self::proof).
    pub fn proven_leaf(
        &self,
        records: &dyn Records,
        (cloud, epoch): LogId<'_>,
        index: u64,
        size: u64,
    ) -> Result<Option<(Leaf, Vec<Hash>)>, Fatal> {
        let nodes = StoredNodes { records, cloud, epoch };
        self.with_tree(&nodes, size, |tree, held| {
            if index >= held {
                return Ok(None);
            }
            Ok(nodes.leaf(index)?.zip(Some(tree.inclusion_proof(index)?)))
        })
    }

    /// Proves that a vote is in its cloud's log, against the mirror's latest checkpoint. Returns `None` if that
    /// checkpoint does not cover the vote yet.
    pub(crate) fn statement(&self, records: &dyn Records, vote: &RecordedVote) -> Result<Option<Statement>, Fatal> {
        let note = self.note_in(&vote.cloud, &vote.epoch).filter(|note| note.body.size > vote.index);
        let nodes = StoredNodes { records, cloud: &vote.cloud, epoch: &vote.epoch };
        note.map(|note| nodes.statement(vote, note)).transpose()
    }

    fn current_log(&self, cloud: &CloudId) -> Option<(EpochId, &Log)> {
        Some((*self.memory.current.get(cloud)?, self.log(cloud)?))
    }
}

impl StoredNodes<'_> {
    /// Builds the inclusion proof of a vote in this log, against a checkpoint that covers the vote.
    fn statement(&self, vote: &RecordedVote, note: &SignedNote) -> Result<Statement, Fatal> {
        let proof = inclusion_proof(self, vote.index, note.body.size)?;
        Ok(Statement { note: note.clone(), index: vote.index, leaf: Leaf::Vote(vote.vote.clone()), proof })
    }
}
