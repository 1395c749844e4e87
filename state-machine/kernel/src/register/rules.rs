//! The rules version under which links are written and executed.
//!
//! A newer program replays old Raft entries and must produce the same links and votes, or its cloud would fork its own
//! log. So the version never depends on the running program: a cloud adopts (*learns*) a newer one only by a `Learn`
//! entry in its Raft log. Its leader proposes that entry for [`RULES`] before any other.
//!
//! From version 5 on, a link names the version that its writer has learnt, because each one adds checks. Before that it
//! names the lowest version that its changes need. Under an older version, a later kind or field must look as it does
//! to an older program ([`needs_under`]).

use super::apply::Register;
use super::change::Change;
use super::{Kinds, RULES, VALIDATED_SINCE, credentials, execute, limits};
use crate::base::declared::{Needs, ObjectId};
use crate::base::ids::Hash;
use crate::base::learnt::{LEARNT, Learnt};
use crate::base::records::{Fatal, Records, RecordsMut};

pub(crate) use crate::base::learnt::{LEAST, learnt};

/// The key of the row that holds the highest version of the register rules under which any block was executed. The row
/// exists from version 5 on.
const EXECUTED: &[u8] = b"executed";

pub(super) fn learn(records: &mut dyn RecordsMut, rules: u32) -> Result<(), Fatal> {
    if rules > RULES {
        return Err(Fatal(format!(
            "this cloud uses register rules {rules}, but this program knows only {RULES}: upgrade it"
        )));
    }

    let highest = Learnt(rules.max(learnt(records)?));
    LEARNT.put(records, &[], &highest);
    Ok(())
}

/// Runs any data migration that a block under version `named` of the register rules needs, and returns the version to
/// execute the block under. From version 5 on, the returned version never decreases (PROTOCOL.md section 18). Otherwise
/// a Byzantine cloud and one that is not upgraded could vote for a block that skips newer checks.
pub(super) fn enter(records: &mut dyn RecordsMut, kinds: &dyn Kinds, named: u32) -> Result<u32, Fatal> {
    let before = LEARNT.get(records, EXECUTED)?.map_or(0, |executed| executed.0);
    if named < VALIDATED_SINCE || named <= before {
        return Ok(named.max(before));
    }

    // The checks of rules 5 read two tables that older rules did not keep.
    if before < VALIDATED_SINCE {
        credentials::assign_owners(records)?;
        limits::count_all(records, kinds)?;
    }

    LEARNT.put(records, EXECUTED, &Learnt(named));
    Ok(named)
}

/// The version of the register rules under which a block that names version `named` would be executed next.
pub(super) fn of_link(records: &dyn Records, named: u32) -> Result<u32, Fatal> {
    Ok(LEARNT.get(records, EXECUTED)?.map_or(named, |executed| named.max(executed.0)))
}

/// Whether a release of Tercet that knows the register rules up to version `rules` can parse this object's JSON
/// definition. A version below 5 counts as 5, because releases up to that version parsed every field that they knew,
/// whatever version the block named.
pub(super) fn can_parse(kinds: &dyn Kinds, id: &ObjectId, spec: &[u8], rules: u32) -> bool {
    rules >= RULES || kinds.parsed_since(id, spec) <= rules.max(VALIDATED_SINCE)
}

/// An object's tenant, references and permitted writers, as a release of Tercet that knows the register rules up to
/// version `rules` determines them. Returns `None` if that release would consider the object invalid.
pub(super) fn needs_under(kinds: &dyn Kinds, id: &ObjectId, spec: &[u8], rules: u32) -> Option<Needs> {
    let needs = execute::needs(kinds, id, spec, rules).ok()?;
    (needs.since.max(kinds.since(&id.kind).unwrap_or(0)) <= rules.max(VALIDATED_SINCE)).then_some(needs)
}

/// The ids of the secrets that a change names under this version of the register rules.
pub(super) fn secrets_of(kinds: &dyn Kinds, change: &Change, rules: u32) -> Vec<Hash> {
    let needs = change
        .operations
        .iter()
        .filter_map(|operation| needs_under(kinds, &operation.id(), operation.spec.as_ref()?.get().as_bytes(), rules));
    needs.flat_map(|needs| needs.secrets).collect()
}

impl Register {
    /// The highest version of the register rules under which this cloud votes on blocks and executes them.
    pub fn learnt_rules(&self, records: &dyn Records) -> Result<u32, Fatal> {
        learnt(records)
    }

    /// Whether this cloud has adopted the rules of this program. Until then it only applies old Raft entries.
    pub fn has_started(&self, records: &dyn Records) -> Result<bool, Fatal> {
        Ok(learnt(records)? >= RULES)
    }
}
