//! The votes for a proposal. They are votes on its event, so they reach a cloud in the voters' logs. A faulty cloud can
//! show its vote to the leader alone, and the leader then proves it to the follower.

use crate::base::ids::{CloudId, EpochId, Hash};
use crate::base::opening::Opening;
use crate::base::records::{Fatal, Records};
use crate::base::signer_set::SignerSet;
use crate::base::transparency::{Origin, Verdict, Vote};
use crate::finality::events::{EventRecord, RecordedVote};
use crate::finality::evidence::Statement;
use crate::finality::ledger::{self, Ledger, Tx};
use crate::register::apply::own;
use crate::register::{LINKS, MOTIONS, Register, change, motion};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The most proofs in one answer.
pub const MAX_PROVEN_VOTES: usize = 128;

/// A vote under its cloud's checkpoint, with the keys that signed that.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProvenVote {
    pub vote: Statement,
    pub signers: SignerSet,
}

/// A vote whose proof the Raft leader has verified.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VerifiedVote {
    cloud: CloudId,
    epoch: EpochId,
    vote: Vote,
}

impl ProvenVote {
    /// Verifies the proof that the peer `from` has sent of the third cloud's vote.
    pub fn verify(&self, ledger: &Ledger, from: &CloudId) -> Option<VerifiedVote> {
        let Self { vote, signers } = self;
        let Origin { cloud, epoch, .. } = &vote.note.body.origin;

        // A proof is not stored, so this cloud cannot pass it on. If a faulty peer could prove its own vote, the other
        // peer would never learn of that, and would refuse every block of this cloud that lists the proposal.
        if (cloud == from && !mutant!(PeerProvesOwnVote)) || *cloud == ledger.me {
            return None;
        }

        signers.check_under(&ledger.roots).ok()?;
        vote.note.verify_trusted(&ledger.fed, &[ledger.opening_of(epoch)?.clone(), signers.clone().into()]).ok()?;
        Some(VerifiedVote {
            cloud: cloud.clone(),
            epoch: *epoch,
            vote: vote.vote().filter(|_| vote.is_proven())?.clone(),
        })
    }
}

/// Only the votes of a cloud's current epoch count, so that a predecessor's keys never count beside its successor's.
fn is_current(ledger: &Ledger, cloud: &CloudId, epoch: &EpochId) -> bool {
    ledger.memory.current.get(cloud) == Some(epoch) && !ledger.is_retired(epoch)
}

/// Whether this cloud can prove a vote to a peer, or has cast it.
fn is_provable(ledger: &Ledger, vote: &RecordedVote) -> bool {
    let is_covered = || ledger.note_in(&vote.cloud, &vote.epoch).is_some_and(|note| vote.index < note.body.size);
    is_current(ledger, &vote.cloud, &vote.epoch) && vote.branch.is_none() && (vote.cloud == ledger.me || is_covered())
}

/// Whether a quorum has voted for a proposal that this cloud holds. `proven` has further votes.
pub(in crate::register) fn has_quorum(tx: &Tx<'_>, id: &Hash, proven: &[VerifiedVote]) -> Result<bool, Fatal> {
    let ledger = &*tx.ledger;
    let Some(tenant) = ledger.tenant(&own(LINKS)) else { return Ok(false) };
    let tag = tenant.secret.tag(&ledger.fed, &tenant.id, &change::key(MOTIONS, id));
    let Some(record) = tx.record(&tag)? else { return Ok(false) };
    let Some(content) = record.contents.first().map(|it| tenant.secret.salted_content(it)) else { return Ok(false) };

    let mirrored = record.votes.iter().filter(|it| is_provable(ledger, it)).map(|it| (&it.cloud, &it.vote));
    let proven = proven.iter().filter(|it| is_current(ledger, &it.cloud, &it.epoch));
    let votes = mirrored.chain(proven.map(|it| (&it.cloud, &it.vote)));
    let agreeing = votes.filter(|(_, vote)| (vote.tag, vote.verdict, vote.content) == (tag, Verdict::Confirm, content));
    Ok(ledger.genesis.is_quorum(ledger.genesis.set(agreeing.map(|(cloud, _)| cloud))) || mutant!(MotionOfOneCloud))
}

/// The proofs of a third cloud's votes on these proposals, for the peer `to`. That peer has its own votes, and gets
/// this cloud's with its log.
pub fn prove_votes(
    ledger: &Ledger,
    records: &dyn Records,
    to: &CloudId,
    ids: &[Hash],
) -> Result<Vec<ProvenVote>, Fatal> {
    let mut proofs = Vec::new();
    for tag in ids.iter().filter_map(|id| ledger.tag(&own(LINKS), &change::key(MOTIONS, id))) {
        let Some(record) = ledger.seen(records, &tag)? else { continue };
        let is_wanted = |vote: &&RecordedVote| {
            ![to, &ledger.me].contains(&&vote.cloud) && is_provable(ledger, vote) && agrees(ledger, &record, vote)
        };
        let Some(vote) = record.votes.iter().find(is_wanted) else { continue };
        let Some(vote) = ledger.statement(records, vote)? else { continue };

        // Several sets can have the same key ids, and the peer may know none of them.
        let Some(epoch) = ledger.opening_of(&vote.note.body.origin.epoch) else { continue };
        let has_signed =
            |set: &&Opening| vote.note.verify_trusted(&ledger.fed, &[epoch.clone(), (*set).clone()]).is_ok();
        let signers = ledger.keys_of(&vote.note).iter().find(has_signed).map(SignerSet::from);
        proofs.extend(signers.map(|signers| ProvenVote { vote, signers }));

        if proofs.len() == MAX_PROVEN_VOTES {
            break;
        }
    }
    Ok(proofs)
}

fn agrees(ledger: &Ledger, record: &EventRecord, vote: &RecordedVote) -> bool {
    let salted =
        ledger.tenant(&own(LINKS)).zip(record.contents.first()).map(|(it, hash)| it.secret.salted_content(hash));
    vote.verdict() == Verdict::Confirm && salted == Some(vote.vote.content)
}

impl Register {
    /// Follows this command's votes on proposals, and queues those that now have a quorum.
    pub(in crate::register) fn take_votes(&mut self, tx: &mut Tx<'_>) -> Result<(), Fatal> {
        // A vote that was mirrored before its checkpoint changes no record when that arrives, but perhaps a level.
        let voted = tx.changed.values().filter_map(|record| record.key.as_ref()).map(|(tenant, key)| (tenant, key));
        let raised = tx.facts.iter().filter_map(|fact| match fact {
            ledger::Fact::LevelChanged { tenant, key, .. } => Some((tenant, key)),
            _ => None,
        });
        let keys = voted.chain(raised).filter(|(tenant, key)| tenant.as_str() == LINKS && key.source() == MOTIONS);
        let ids = BTreeSet::<Hash>::from_iter(keys.filter_map(|(_, key)| key.id().parse().ok()));
        if ids.is_empty() {
            return Ok(());
        }

        motion::index_voters(tx, self.is_far_behind())?;
        let waiting = self.waiting();
        ids.into_iter().try_for_each(|id| self.take_motion(tx, id))?;
        self.work.is_due |= self.waiting() > waiting;
        Ok(())
    }
}
