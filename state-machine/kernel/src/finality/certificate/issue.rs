//! Selects the notes (signed checkpoints) and votes from which a cloud builds an event's certificate.
//! A closed epoch signs no new notes, and the log of a Byzantine cloud is no longer audited, but their
//! earlier notes still prove the entries that they cover.

use super::{Certificate, Disclosed, InclusionProof, ProvenVote};
use crate::base::ids::{CloudId, EventKey, Hash, TenantId};
use crate::base::records::{Fatal, Records};
use crate::base::transparency::{Leaf, SignedNote, Verdict, Vote, inclusion_proof};
use crate::finality::events::{Body, EventRecord, Level, PackedBody, RecordedVote};
use crate::finality::evidence::Statement;
use crate::finality::ledger::Ledger;
use crate::finality::logs::{Log, StoredNodes};
use std::collections::BTreeSet;

impl Ledger {
    /// Builds the certificate of a FINAL or SEALED event from `own`, this cloud's latest signed checkpoint, and the
    /// stored checkpoints of the other clouds. Returns `None` until all the checkpoints that it needs have arrived.
    pub fn certificate(
        &self,
        records: &dyn Records,
        own: &SignedNote,
        tenant: &TenantId,
        key: &EventKey,
    ) -> Result<Option<Certificate>, Fatal> {
        let Some(view) = self.event(records, tenant, key)? else { return Ok(None) };
        self.certify(records, own, tenant, &view.record, &view.bodies, &[])
    }

    /// Builds an event's certificate like `certificate`, but also tries bodies fetched from other clouds: a certificate
    /// needs an envelope that one of its votes names, and the one stored at this cloud may be another. It also uses
    /// convicted clouds' votes from [`Ledger::full_testimony`], whose checkpoints may extend beyond the leaves that
    /// this cloud holds. The caller must have verified those votes' checkpoints and inclusion proofs.
    pub fn certificate_from(
        &self,
        records: &dyn Records,
        own: &SignedNote,
        tenant: &TenantId,
        key: &EventKey,
        bodies: &[PackedBody],
        testimony: &[Statement],
    ) -> Result<Option<Certificate>, Fatal> {
        let Some(view) = self.event(records, tenant, key)? else { return Ok(None) };
        let theirs = bodies.iter().filter_map(|body| body.unpack().ok());
        for body in view.bodies.into_iter().chain(theirs) {
            if let Some(certificate) = self.certify(records, own, tenant, &view.record, &[body], testimony)? {
                return Ok(Some(certificate));
            }
        }
        Ok(None)
    }

    /// Builds the certificate from the first of these bodies that has the content that became FINAL or SEALED.
    fn certify(
        &self,
        records: &dyn Records,
        own: &SignedNote,
        tenant: &TenantId,
        record: &EventRecord,
        bodies: &[Body],
        testimony: &[Statement],
    ) -> Result<Option<Certificate>, Fatal> {
        let (Some(settled), Some(tenant)) = (record.settled, self.tenants.get(tenant)) else { return Ok(None) };
        let find = |body: &&Body| tenant.secret.salted_content(&body.content.hash()) == settled;
        let Some(body) = bodies.iter().find(find) else { return Ok(None) };

        let mut shown = self.shown(records, &record.tag)?;
        shown.extend_from_slice(testimony);
        shown
            .retain(|statement| statement.vote().is_some_and(|vote| vote.tag == record.tag && confirms(vote, settled)));

        let disclosed = Disclosed::new(body.content.clone(), body.envelope.clone(), &tenant.secret);
        let build = |notes: &[SignedNote]| {
            let mirrored = confirmations(record).filter(|vote| vote.branch.is_none() || self.is_retired(&vote.epoch));
            let mut votes = mirrored.map(|vote| self.proven(records, vote, notes)).collect::<Result<Vec<_>, _>>()?;
            shown.iter().for_each(|statement| add(&mut votes, statement.clone()));
            // Only the first few votes are tried, and a cloud that was often renewed may have repeated its own each
            // time.
            votes.sort_by_cached_key(|vote| {
                let repeats = confirmations(record).filter(|it| it.cloud == vote.cloud);
                repeats.skip_while(|it| it.epoch != vote.epoch).filter(|it| it.epoch != vote.epoch).count()
            });
            Ok(Certificate::build(&self.genesis, &disclosed, notes, &votes))
        };

        let mut notes = self.notes_about(own, confirmations(record), &shown);
        let from_latest = build(&notes)?;

        // A convicted cloud's audits can prove SEALED for an event that stays FINAL here. Its next checkpoint must not
        // take that certificate away.
        let has_convicted = !self.memory.frozen.is_empty() && !mutant!(CertificateStopsAtLevel);
        let wanted = if has_convicted { Level::Sealed } else { record.level };
        if from_latest.as_ref().is_some_and(|certificate| certificate.level >= wanted) {
            return Ok(from_latest);
        }

        // A cloud's latest audits may be false or ahead of the mirrors, and a renewed cloud need not have repeated its
        // audits.
        let strays = self.memory.logs.values().flat_map(|log| log.note.iter().chain(&log.strays));
        let earlier = Vec::from_iter(self.kept_notes().chain(strays).filter(|note| !notes.contains(note)).cloned());
        if earlier.is_empty() {
            return Ok(from_latest);
        }

        notes.extend(earlier);
        build(&notes)
    }

    /// Whether it is too late to collect the checkpoints for a FINAL event's certificate. A cloud signs checkpoints
    /// only for its current epoch, so this is the case once the voters that are still in the epoch of their vote form
    /// no quorum. A certificate can then be built only from checkpoints that are already stored.
    pub fn certificate_is_gone(&self, records: &dyn Records, tenant: &TenantId, key: &EventKey) -> Result<bool, Fatal> {
        let Some(tag) = self.tag(tenant, key) else { return Ok(false) };
        let Some(record) = self.record(records, &tag)?.filter(|record| record.level >= Level::Final) else {
            return Ok(false);
        };

        let is_current = |vote: &&RecordedVote| self.memory.current.get(&vote.cloud) == Some(&vote.epoch);
        let voters: BTreeSet<&CloudId> = confirmations(&record).filter(is_current).map(|vote| &vote.cloud).collect();
        let weight: u64 = voters.into_iter().map(|cloud| self.genesis.weight(cloud)).sum();
        Ok(weight < u64::from(self.genesis.quorum))
    }

    /// Collects the candidate checkpoints for a certificate, in order of preference: each cloud's latest checkpoint,
    /// the stored checkpoints of the logs that contain the votes, and the checkpoints that prove convicted clouds'
    /// votes (`shown`).
    fn notes_about<'v>(
        &self,
        own: &SignedNote,
        votes: impl Iterator<Item = &'v RecordedVote>,
        shown: &[Statement],
    ) -> Vec<SignedNote> {
        let latest = self.genesis.clouds().filter(|cloud| **cloud != self.me).filter_map(|cloud| self.note(cloud));
        let mut notes: Vec<SignedNote> = std::iter::once(own).chain(latest).cloned().collect();
        let logs = votes.filter_map(|vote| self.memory.logs.get(&(vote.cloud.clone(), vote.epoch)));
        let held = logs.flat_map(|log| log.note.iter().chain(log.strays.iter().rev()));
        for note in held.chain(shown.iter().map(|statement| &statement.note)) {
            if !notes.iter().any(|known| known.body == note.body) {
                notes.push(note.clone());
            }
        }
        notes
    }

    /// Attaches inclusion proofs to a vote, one for each size of the vote's log that the checkpoints name, as far as
    /// this cloud stores that many leaves.
    fn proven(&self, records: &dyn Records, vote: &RecordedVote, notes: &[SignedNote]) -> Result<ProvenVote, Fatal> {
        let mut sizes = BTreeSet::new();
        for SignedNote { body, .. } in notes {
            if (&body.origin.cloud, body.origin.epoch) == (&vote.cloud, vote.epoch) {
                sizes.insert(body.size);
            }
            let audits = body.audits.iter().filter(|audit| (&audit.cloud, audit.epoch) == (&vote.cloud, vote.epoch));
            sizes.extend(audits.map(|audit| audit.size));
        }

        let mut proofs = Vec::new();
        for store in self.stores_of(vote.epoch) {
            let held = self.memory.logs.get(&(vote.cloud.clone(), store)).map_or(0, Log::size);
            let nodes = StoredNodes { records, cloud: &vote.cloud, epoch: &store };
            // A proof from a branch without this vote leads to no root, and is not used.
            for &size in sizes.iter().filter(|size| **size > vote.index && **size <= held) {
                proofs.push(InclusionProof { size, path: inclusion_proof(&nodes, vote.index, size)? });
            }
        }

        let cloud = vote.cloud.clone();
        Ok(ProvenVote { cloud, epoch: vote.epoch, index: vote.index, vote: vote.vote.clone(), proofs })
    }
}

/// Adds the vote that `statement` proves to a certificate's candidate `votes`. If the vote is already listed, adds only
/// the statement's inclusion proof.
fn add(votes: &mut Vec<ProvenVote>, statement: Statement) {
    let Statement { note: SignedNote { body, .. }, index, leaf: Leaf::Vote(vote), proof: path } = statement else {
        return;
    };

    let proof = InclusionProof { size: body.size, path };
    let cloud = body.origin.cloud;
    let epoch = body.origin.epoch;
    let same = |of: &&mut ProvenVote| (&of.cloud, of.epoch, of.index, &of.vote) == (&cloud, epoch, index, &vote);
    match votes.iter_mut().find(same) {
        Some(known) => known.proofs.push(proof),
        None => votes.push(ProvenVote { cloud, epoch, index, vote, proofs: vec![proof] }),
    }
}

/// An event's votes that confirm the content which became FINAL or SEALED.
fn confirmations(record: &EventRecord) -> impl Iterator<Item = &RecordedVote> {
    record.votes.iter().filter(|vote| record.settled.is_some_and(|settled| confirms(&vote.vote, settled)))
}

fn confirms(vote: &Vote, settled: Hash) -> bool {
    vote.verdict == Verdict::Confirm && vote.content == settled
}
