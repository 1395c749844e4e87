//! Proposals as only the old protocol knew them: answers to a proposal with a distant date, and the turn of a failover.

use super::apply::{has_seal_rules, own};
use super::change::key;
use super::motion::{DesiredState, LIFE_MS, MAX_WISHES, Motion, held, note_written, write};
use super::{LINKS, MOTIONS};
use crate::base::genesis::CloudSet;
use crate::base::ids::Hash;
use crate::base::records::Fatal;
use crate::base::time::WallMillis;
use crate::finality::ledger::Tx;

/// The kind of objects that two clouds write only while they do not reach the third.
const FAILOVER: &str = "home";

/// Agrees to other clouds' proposals without voting on them, because their timestamps are too far from this cloud's
/// clock. For each one, writes a proposal with the same object change and the same timestamp, which the other cloud can
/// vote for.
pub(super) fn answer(tx: &mut Tx<'_>, at: WallMillis, wishes: &[(WallMillis, DesiredState)]) -> Result<(), Fatal> {
    if !tx.ledger.may_vote() {
        return Ok(());
    }
    for (date, wish) in wishes.iter().take(MAX_WISHES) {
        // A proposal's id is the hash of its content. This proposal repeats another cloud's object change and
        // timestamp, so its reason must differ to give it an id of its own.
        let why = format!("{} agrees: {}", tx.ledger.me, wish.why);
        let answer = DesiredState { why, ..wish.clone() };

        // A Byzantine cloud could keep a vote under a later date, and complete its quorum on that day. So this cloud
        // answers under its own date, which a correct cloud then answers in turn.
        let is_ahead = date.0 > at.0.saturating_add(LIFE_MS);
        if is_ahead && has_seal_rules(tx.records)? {
            write(tx, &answer, at, at)?;
            note_written(tx, &answer, *date)?;
        } else {
            write(tx, &answer, *date, at)?;
        }
    }
    Ok(())
}

/// The clouds that have voted for a proposal, if it is a failover.
pub(super) fn failover_voters(tx: &Tx<'_>, id: &Hash) -> Result<Option<CloudSet>, Fatal> {
    let is_failover = |motion: Motion| motion.operation.kind == FAILOVER && motion.operation.spec.is_some();
    if !held(tx, id)?.is_some_and(is_failover) {
        return Ok(None);
    }

    let Some(tag) = tx.ledger.tag(&own(LINKS), &key(MOTIONS, id)) else { return Ok(None) };
    Ok(tx.record(&tag)?.map(|record| tx.ledger.genesis.set(record.votes.iter().map(|vote| &vote.cloud))))
}
