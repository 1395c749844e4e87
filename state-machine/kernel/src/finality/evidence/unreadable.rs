//! The logs that only the third cloud can mirror, although no fork is proven. A Byzantine cloud that is renewed can
//! cause that: it goes on in its old epoch towards one cloud, and begins the new one towards the other, from an earlier
//! point. Each correct cloud can then be locked on a block whose quorum the other never sees. From rules 12 on, they
//! exchange those votes as testimony.

use super::Statement;
use crate::base::ids::{CloudId, EpochId};
use crate::base::learnt::learnt;
use crate::base::records::{Fatal, Records};
use crate::base::rules::{EXACT_WITNESS_SINCE, FINAL_SEALS_SINCE};
use crate::base::transparency::Audit;
use crate::finality::ledger::Ledger;

impl Ledger {
    /// The third cloud's audits that go beyond a log which this cloud has closed, or whose first leaf it has not
    /// accepted. Each comes with its auditor.
    pub(crate) fn unreadable_audits(&self, records: &dyn Records) -> Result<Vec<(&CloudId, &Audit)>, Fatal> {
        let is_unreadable = |(by, audit): &(&CloudId, &Audit)| {
            let Some(log) = self.memory.logs.get(&(audit.cloud.clone(), audit.epoch)) else { return false };
            let is_refused = log.size() == 0 && self.opening_of(&audit.epoch).is_some_and(|it| it.number > 0);
            (log.closed || is_refused)
                && log.audited(by) < audit.size
                && ![&self.me, *by].contains(&&audit.cloud)
                && !self.is_retired(&audit.epoch)
        };

        let witnesses = self.genesis.clouds().filter(|cloud| **cloud != self.me && !self.is_flagged(cloud));
        let notes = witnesses.filter_map(|by| Some((by, self.note(by)?)));
        let audits = notes.flat_map(|(by, note)| note.body.audits.iter().map(move |audit| (by, audit)));
        let unreadable = Vec::from_iter(audits.filter(is_unreadable));

        // A cloud that is recovering lacks many logs, and gets them all.
        let has_none = unreadable.is_empty() || !self.may_vote() || !exchanges_unreadable(records)?;
        Ok(if has_none { Vec::new() } else { unreadable })
    }

    /// The third cloud, if a statement lies in such a log, within that cloud's audit.
    pub(super) fn witness_of(&self, records: &dyn Records, statement: &Statement) -> Result<Option<CloudId>, Fatal> {
        let body = &statement.note.body;

        // Until a conviction, only the witness is heard, and it sends only votes that it has audited. After it, the
        // statement may be the liar's own, from any branch. A false audit of that could seal a second content.
        let has_lied = self.memory.frozen.contains(&(body.origin.cloud.clone(), body.origin.epoch));
        let needs_root = has_lied && learnt(records)? >= EXACT_WITNESS_SINCE;

        let covers = |audit: &Audit| {
            let is_same_head = (audit.size, audit.root) == (body.size, body.root);
            audit.epoch == body.origin.epoch && audit.size > statement.index && (is_same_head || !needs_root)
        };
        Ok(self.unreadable_audits(records)?.into_iter().find(|(_, audit)| covers(audit)).map(|(by, _)| by.clone()))
    }

    /// Whether the leader proposes a statement that the cloud `from` has sent as testimony. A cloud is no witness of
    /// its own log: it could show this cloud a vote that the third one never gets.
    pub fn takes_testimony(&self, records: &dyn Records, from: &CloudId, statement: &Statement) -> Result<bool, Fatal> {
        let origin = &statement.note.body.origin;
        Ok(self.memory.frozen.contains(&(origin.cloud.clone(), origin.epoch))
            || self.witness_of(records, statement)?.as_ref() == Some(from))
    }

    /// Whether the third cloud may be unable to mirror this log, because its cloud has been renewed.
    pub(crate) fn may_be_unreadable(
        &self,
        records: &dyn Records,
        cloud: &CloudId,
        epoch: &EpochId,
    ) -> Result<bool, Fatal> {
        let is_renewed = self.opening(cloud).is_some_and(|it| it.number > self.roots.first_epoch(cloud));
        Ok(is_renewed && *cloud != self.me && !self.is_retired(epoch) && exchanges_unreadable(records)?)
    }
}

fn exchanges_unreadable(records: &dyn Records) -> Result<bool, Fatal> {
    Ok(learnt(records)? >= FINAL_SEALS_SINCE && !mutant!(UnreadableVotesIgnored))
}
