//! By which rules links are written and executed. A later program applies old Raft entries again, and has to write the same links and
//! give the same votes as the one before: otherwise its cloud would fork its own log. So nothing here follows from which program runs.
//! A link names the least rules that its changes need, and a cloud goes by higher ones only once an entry of its log says so.

use super::apply::{Register, content};
use super::change::{self, Change};
use super::objects::LINKS;
use super::{CHANGES, Kinds, MAX_JUMP, RULES, SYSTEM, motion};
use crate::base::content::Content;
use crate::base::ids::Hash;
use crate::base::records::{Broken, Records, RecordsMut};
use crate::base::table::{Record, Table};
use crate::finality::ledger::Tx;
use serde::{Deserialize, Serialize};

/// What every cloud goes by without being told.
pub(super) const LEAST: u32 = 2;
/// A cloud names rules up to these in a link, and learns them then. Later ones it learns before it takes a change that needs them: an
/// older program may have put such a change into a link of its own rules, to be refused there.
const UNASKED: u32 = 3;

const LEARNT: Table<Learnt> = Table::new(b'G');

#[derive(Serialize, Deserialize)]
struct Learnt(u32);

impl Record for Learnt {}

pub(super) fn learnt(records: &dyn Records) -> Result<u32, Broken> {
    Ok(LEARNT.get(records, &[])?.map_or(LEAST, |learnt| learnt.0))
}

pub(super) fn learn(records: &mut dyn RecordsMut, rules: u32) -> Result<(), Broken> {
    if rules > RULES {
        return Err(Broken(format!("this cloud goes by rules {rules}, and this program knows {RULES}: upgrade it")));
    }
    let highest = Learnt(rules.max(learnt(records)?));
    LEARNT.put(records, &[], &highest);
    Ok(())
}

/// The rules of a link with these changes, behind one that has `parent`.
pub(super) fn needed(tx: &Tx<'_>, kinds: &dyn Kinds, parent: u32, changes: &[Hash]) -> Result<u32, Broken> {
    let known = learnt(tx.records)?;
    let mut rules = parent.clamp(LEAST, known);
    for hash in changes {
        if rules == RULES {
            break;
        }
        let Some((content, _)) = content(tx, SYSTEM, &change::key(CHANGES, hash), None)? else {
            rules = rules.max(motion::SINCE);
            continue;
        };
        rules = of_change(kinds, &content).filter(|needed| *needed <= known.max(UNASKED)).fold(rules, u32::max);
    }
    Ok(rules)
}

/// What each operation needs.
fn of_change(kinds: &dyn Kinds, content: &Content) -> impl Iterator<Item = u32> {
    let operations = serde_json::from_slice::<Change>(&content.payload).into_iter().flat_map(|it| it.operations);
    operations.filter_map(|operation| {
        let needs = kinds.needs(&operation.id(), operation.spec.as_ref()?.get().as_bytes()).ok()?;
        Some(needs.since.max(kinds.since(&operation.kind).unwrap_or(0)))
    })
}

pub(crate) fn is_unlearnt(records: &dyn Records, kinds: &dyn Kinds, change: &Content) -> Result<bool, Broken> {
    let known = learnt(records)?.max(UNASKED);
    Ok(known < RULES && of_change(kinds, change).any(|needed| needed > known))
}

impl Register {
    /// Whether a link waits for [`Command::Learn`](super::Command::Learn).
    pub fn has_to_learn(&self, records: &dyn Records) -> Result<bool, Broken> {
        let unlearnt = learnt(records)? + 1..=RULES;
        if unlearnt.is_empty() {
            return Ok(false);
        }
        // Each of three clouds may have written each of the next numbers.
        let next =
            LINKS.starting(records, &[], Some(&self.head().place.number.to_be_bytes()), 3 * MAX_JUMP as usize)?;
        Ok(next.iter().any(|(_, written)| unlearnt.contains(&written.link.rules)))
    }
}
