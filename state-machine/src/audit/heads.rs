//! Chooses the heads of the vote logs that this cloud proposes for the next cut of the audit log, and checks the heads
//! that another cloud proposes.

use super::cut::{Cut, Head, MAX_ADVANCE};
use crate::base::ids::{CloudId, EpochId};
use crate::base::records::{Fatal, Records};
use crate::finality::epochs;
use crate::finality::ledger::Ledger;

/// Drafts the cut that follows `before` from the vote logs stored here, adding at most `limit` leaves per cloud. The
/// draft keeps the audit log size and root of `before` until its entries are derived.
pub fn draft(ledger: &Ledger, records: &dyn Records, before: &Cut, limit: u64) -> Result<Cut, Fatal> {
    let frozen = ledger.memory().frozen.iter().map(|(_, epoch)| *epoch).filter(|_| !mutant!(ConvictedVotesListed));
    let mut convicted: Vec<EpochId> = frozen.chain(before.convicted.iter().copied()).collect();
    convicted.sort_unstable();
    convicted.dedup();
    draft_without(ledger, records, before, limit, convicted)
}

fn draft_without(
    ledger: &Ledger,
    records: &dyn Records,
    before: &Cut,
    limit: u64,
    convicted: Vec<EpochId>,
) -> Result<Cut, Fatal> {
    let mut heads: Vec<Head> = before.heads.iter().filter(|head| !convicted.contains(&head.epoch)).cloned().collect();
    for cloud in ledger.genesis().clouds() {
        let mut room = limit;
        for epoch in epochs_of(ledger, cloud).into_iter().filter(|epoch| !convicted.contains(epoch)) {
            let (old, end) = (before.size_of(&epoch), end(ledger, records, cloud, &epoch)?);
            let held = match before.head(&epoch) {
                // This cloud's copy of the vote log is shorter than the prefix that the last cut covers, or is another
                // branch of a fork, so this cloud cannot propose a longer prefix.
                Some(head) if !holds(ledger, records, head)? => 0,
                _ if end.is_some() || cloud == ledger.me() || mutant!(TailDropped) => {
                    ledger.log_size(cloud, &epoch).unwrap_or(0)
                }
                // The third cloud fetches only audited leaves, so it might never be able to check a longer prefix.
                _ => audited_size(ledger, cloud, &epoch),
            };
            let size = held.min(end.unwrap_or(u64::MAX)).min(old.saturating_add(room)).max(old);
            if size > old
                && let Some(root) = ledger.root_in(records, (cloud, &epoch), size)?
            {
                heads.retain(|head| head.epoch != epoch);
                heads.push(Head { cloud: cloud.clone(), epoch, size, root });
                room -= size - old;
            }
            // Finish an epoch before starting the next. Only a cloud's first vote on a tag counts (PROTOCOL.md section
            // 20), so its votes must enter the cuts in order.
            if end.is_none_or(|end| size < end) {
                break;
            }
        }
    }
    heads.sort_unstable_by(|one, other| (&one.cloud, one.epoch).cmp(&(&other.cloud, other.epoch)));
    Ok(Cut { number: before.number + 1, previous: before.hash(), heads, convicted, ..*before })
}

/// Checks the heads of a cut that another cloud proposed against the logs and convictions known here, and returns the
/// reason to refuse it, if any. Otherwise one cloud could invent or hide votes (PROTOCOL.md section 20). The age of the
/// heads and the cut's size and root are checked separately.
pub fn objection(ledger: &Ledger, records: &dyn Records, before: &Cut, cut: &Cut) -> Result<Option<String>, Fatal> {
    if let Err(why) = cut.may_follow(before) {
        return Ok(Some(why));
    }
    let is_proven =
        |epoch: &EpochId| ledger.opening_of(epoch).is_some_and(|it| ledger.is_convicted_in(&it.cloud, epoch));
    if !cut.convicted.iter().all(|epoch| before.convicted.contains(epoch) || is_proven(epoch)) {
        return Ok(Some("it leaves out a cloud that is not convicted here".into()));
    }
    if !draft(ledger, records, before, 0)?.convicted.iter().all(|epoch| cut.convicted.contains(epoch)) {
        return Ok(Some("it counts the votes of a convicted epoch".into()));
    }
    let own = draft_without(ledger, records, before, u64::MAX, cut.convicted.clone())?;
    for head in cut.heads.iter().filter(|head| before.head(&head.epoch) != Some(head)) {
        if head.size > own.size_of(&head.epoch) || !holds(ledger, records, head)? {
            return Ok(Some(format!("this cloud does not hold its head of cloud {}", head.cloud)));
        }
        let mut earlier = epochs_of(ledger, &head.cloud).into_iter().take_while(|epoch| *epoch != head.epoch);
        if earlier.any(|epoch| cut.size_of(&epoch) < own.size_of(&epoch)) {
            return Ok(Some(format!("it skips the end of an earlier epoch of cloud {}", head.cloud)));
        }
    }
    Ok(None)
}

/// The clouds for whose vote logs a proposed `cut` is stale: it covers fewer leaves than `view`, a cut that this cloud
/// drafted earlier with [`draft`], although the limit on new leaves per cut left room for more.
pub fn stale_clouds(before: &Cut, cut: &Cut, view: &Cut) -> Vec<CloudId> {
    let is_stale = |seen: &&Head| {
        cut.size_of(&seen.epoch) < seen.size
            && !cut.convicted.contains(&seen.epoch)
            && cut.advance(before, &seen.cloud) < MAX_ADVANCE
            && !mutant!(StaleCutAdopted)
    };
    let mut clouds: Vec<CloudId> = view.heads.iter().filter(is_stale).map(|head| head.cloud.clone()).collect();
    clouds.dedup();
    clouds
}

/// The number of a mirror's leaves that this cloud or the third has audited.
fn audited_size(ledger: &Ledger, cloud: &CloudId, epoch: &EpochId) -> u64 {
    let audits = ledger.memory().logs.get(&(cloud.clone(), *epoch)).into_iter().flat_map(|log| log.audits.values());
    audits.map(|(size, _)| *size).max().unwrap_or(0)
}

/// The known epochs of a cloud, the oldest first.
pub(super) fn epochs_of(ledger: &Ledger, cloud: &CloudId) -> Vec<EpochId> {
    let known = ledger.memory().openings.iter().zip(ledger.epochs()).filter(|(opening, _)| opening.cloud == *cloud);
    let mut numbered: Vec<(u32, EpochId)> = known.map(|(opening, (_, epoch))| (opening.number, *epoch)).collect();
    numbered.sort_unstable();
    numbered.into_iter().map(|(_, epoch)| epoch).collect()
}

/// The final size of a closed epoch's log, or `None` until a later epoch states it. Leaves beyond that size are void
/// (PROTOCOL.md section 7).
fn end(ledger: &Ledger, records: &dyn Records, cloud: &CloudId, epoch: &EpochId) -> Result<Option<u64>, Fatal> {
    if ledger.is_retired(epoch) {
        return Ok(ledger.retired_size(epoch));
    }
    if epochs::stands(ledger, records, (cloud, epoch), 0)? == Some(false) {
        return Ok(Some(0));
    }
    Ok(epochs::adopted(ledger, records, cloud, epoch)?.map(|head| head.size))
}

pub(super) fn holds(ledger: &Ledger, records: &dyn Records, head: &Head) -> Result<bool, Fatal> {
    Ok(ledger.root_in(records, (&head.cloud, &head.epoch), head.size)? == Some(head.root))
}
