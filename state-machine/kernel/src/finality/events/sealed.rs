//! Keeps a SEALED content in place, from rules 13 on. No second content can be SEALED while this cloud obeys
//! `mirrors/double_votes.rs`, so this is a second line of defence: against a lie under older rules, a broken assumption,
//! or a bug. The event is recorded, and the node raises a critical alert.

use super::{EventRecord, Judgement, Level, Marks, PerVote, VoteFact, judge};
use crate::base::genesis::CloudSet;
use crate::base::ids::Tag;
use crate::base::learnt::learnt;
use crate::base::records::{Fatal, Records};
use crate::base::rules::PERMANENT_SEALS_SINCE;
use crate::base::table::{Prefix, Record, Table};
use crate::base::transparency::Verdict;
use crate::finality::ledger::{Ledger, Tx};
use serde::{Deserialize, Serialize};

/// The events whose SEALED content was contradicted, by tag.
const CONTRADICTED: Table<ContradictedSeal> = Table::new(Prefix::ContradictedSeals);

#[derive(Serialize, Deserialize)]
struct ContradictedSeal(Tag);

impl Record for ContradictedSeal {}

impl Tx<'_> {
    /// Corrects a judgement that would lower a SEALED event, or give it another content.
    pub(crate) fn keep_sealed_content(
        &mut self,
        record: &EventRecord,
        judged: Judgement,
        flagged: CloudSet,
    ) -> Result<Judgement, Fatal> {
        let sealed = match (record.level, judged.level) {
            (Level::Sealed, _) => record.settled,
            (_, Level::Sealed) => judged.settled,
            _ => None,
        };
        let would_move = (judged.level, judged.settled) != (Level::Sealed, sealed);
        let Some(sealed) = sealed.filter(|_| would_move || judged.marks.conflict) else { return Ok(judged) };

        // A block number on which a successor voted beside its predecessor may have two (PROTOCOL.md section 24).
        let ledger = &*self.ledger;
        let is_exempt = record.votes.iter().any(|vote| ledger.states_block_number(&vote.vote));
        if is_exempt || learnt(self.records)? < PERMANENT_SEALS_SINCE {
            return Ok(judged);
        }

        // A second SEALED content is as grave if it loses the tie, because another cloud may have sealed it first.
        let votes = || record.votes.iter().filter_map(|vote| ledger.vote_fact(vote));
        let rivals: PerVote<VoteFact> = votes().filter(|vote| vote.content != sealed).collect();
        if would_move || judge(&ledger.genesis, &rivals, flagged).level == Level::Sealed {
            CONTRADICTED.put(self.records, &record.tag.0, &ContradictedSeal(record.tag));
        }

        // The marks must describe the content that stays, for which any other vote is a rejection.
        let verdict = |vote: &VoteFact| if vote.content == sealed { vote.verdict } else { Verdict::RejectOperator };
        let for_sealed: PerVote<VoteFact> = votes().map(|vote| VoteFact { verdict: verdict(&vote), ..vote }).collect();
        let Marks { review, dissent, .. } = judge(&ledger.genesis, &for_sealed, flagged).marks;
        let marks = Marks { review, dissent, conflict: judged.marks.conflict, actionable: false };
        Ok(Judgement { level: Level::Sealed, marks, settled: Some(sealed) })
    }
}

impl Ledger {
    /// The tags of at most `limit` SEALED events that would have lost their content, or that have a second SEALED one.
    pub fn contradicted_seals(&self, records: &dyn Records, limit: usize) -> Result<Vec<Tag>, Fatal> {
        Ok(CONTRADICTED.all(records, limit)?.into_iter().map(|seal| seal.0).collect())
    }
}
