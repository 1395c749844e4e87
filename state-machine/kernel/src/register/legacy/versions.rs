//! Chooses the version of the rules that a block names.

use super::apply::{Register, content};
use super::change::{self, Change};
use super::objects::LINKS;
use super::rules::{LEAST, learnt};
use super::{CHANGES, Kinds, MAX_JUMP, SYSTEM, VALIDATED_SINCE, motion};
use crate::base::content::Content;
use crate::base::declared::ObjectId;
use crate::base::ids::Hash;
use crate::base::records::{Fatal, Records};
use crate::base::rules::LAST_AUTOMATIC;
use crate::finality::ledger::Tx;

/// The highest version of the register rules that a cloud may use without first recording its adoption in the Raft log
/// (a `Learn` entry). A change that needs a later version is accepted only after that entry. Otherwise a node that is
/// not upgraded could put the change into a block of older rules, which would refuse it.
const UNASKED: u32 = motion::SINCE;

/// The version of the register rules for a new block with these changes, whose parent has the version `parent`.
pub(super) fn needed(tx: &Tx<'_>, kinds: &dyn Kinds, parent: u32, changes: &[Hash]) -> Result<u32, Fatal> {
    let known = learnt(tx.records)?;
    if known >= VALIDATED_SINCE { Ok(known) } else { needed_before_rules_5(tx, kinds, known, parent, changes) }
}

/// Before rules 5, a block names the lowest version that its parent and its changes need.
fn needed_before_rules_5(
    tx: &Tx<'_>,
    kinds: &dyn Kinds,
    known: u32,
    parent: u32,
    changes: &[Hash],
) -> Result<u32, Fatal> {
    let mut rules = parent.clamp(LEAST, known);
    for hash in changes {
        // An entry that is not a change is a proposal.
        let Some((content, _)) = content(tx, SYSTEM, &change::key(CHANGES, hash), None)? else {
            rules = rules.max(motion::SINCE);
            continue;
        };
        rules = of_change(kinds, &content).filter(|needed| *needed <= known.max(UNASKED)).fold(rules, u32::max);
    }
    Ok(rules)
}

/// The version of the register rules that each operation of a change needs.
fn of_change(kinds: &dyn Kinds, content: &Content) -> impl Iterator<Item = u32> {
    let operations = serde_json::from_slice::<Change>(&content.payload).into_iter().flat_map(|it| it.operations);
    operations.filter_map(|operation| of_spec(kinds, &operation.id(), operation.spec.as_ref()?.get().as_bytes()))
}

fn of_spec(kinds: &dyn Kinds, id: &ObjectId, spec: &[u8]) -> Option<u32> {
    Some(kinds.needs(id, spec).ok()?.since.max(kinds.since(&id.kind).unwrap_or(0)))
}

impl Register {
    /// Whether a waiting block names a version up to [`LAST_AUTOMATIC`] that this cloud has not adopted. That sets the
    /// register's stored timer, so old entries need the same answer when they are applied again.
    pub(super) fn has_to_learn(&self, records: &dyn Records) -> Result<bool, Fatal> {
        let unlearnt = learnt(records)? + 1..=LAST_AUTOMATIC;
        if unlearnt.is_empty() {
            return Ok(false);
        }

        // Read enough stored blocks to cover one per cloud for each of the next `MAX_JUMP` block numbers.
        let next =
            LINKS.starting(records, &[], Some(&self.head().place.number.to_be_bytes()), 3 * MAX_JUMP as usize)?;
        Ok(next.iter().any(|(_, written)| unlearnt.contains(&written.link.rules)))
    }
}
