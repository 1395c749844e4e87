//! Holds the closing of months after a restore, until an administrator releases them with an `invoice-release`.
//!
//! A month that was open in a backup may have been invoiced since, with usage that the backup lacks. The hold is
//! derived from the register, so a cloud that counts later finds it too: a block's number states how often clouds have
//! been renewed, and a restore renews them all.

use super::calendar::Month;
use super::declared::{SETTINGS, invalid};
use super::objects::NOW;
use super::progress::first_height;
use crate::audit::{CUT, CUT_NAME};
use crate::base::declared::{Declared, Edit, Needs, ObjectId, Objects, singleton};
use crate::base::records::{Fatal, Records};
use crate::base::rejection::Answer;
use crate::base::rules::REISSUES_SINCE;
use crate::base::time::WallMillis;
use crate::register::{self, objects::Object, restore};
use serde::{Deserialize, Serialize};

/// The kind of the object whose spec is a `ReleaseSpec`.
#[doc(hidden)]
pub const RELEASE: &str = "invoice-release";

/// The months that do not close until they are released.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Hold {
    /// The earliest month that was open in the backup. Later months wait for it.
    pub month: Month,
    /// The number of the first cut after the restore.
    pub cut: u64,
    /// The time of the backup's last cut. Usage that was reported later may be missing.
    pub since: WallMillis,
}

/// Ends a hold.
#[doc(hidden)]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct ReleaseSpec {
    /// The hold's [`Hold::cut`], so that an earlier release cannot end a later hold.
    pub cut: u64,
}

impl Declared for ReleaseSpec {
    const KIND: &'static str = RELEASE;
    const SINCE: u32 = REISSUES_SINCE;

    fn needs(&self, id: &ObjectId) -> Result<Needs, String> {
        singleton(id, SETTINGS)
    }

    fn may_become(&self, new: Option<&Self>) -> Result<(), String> {
        new.map(|_| ()).ok_or_else(|| "a release cannot be undone".into())
    }

    fn validate(edits: &[Edit<'_, Self>], objects: &dyn Objects) -> Answer {
        let held = at(objects.stored(), NOW)?.map(|hold| hold.cut);
        match edits.iter().filter_map(|edit| edit.after.as_ref()).find(|spec| Some(spec.cut) != held) {
            Some(Self { cut }) => invalid(format!("no month is held since cut {cut}; use `tercet invoice release`")),
            None => Ok(()),
        }
    }
}

/// The earliest month that is open for a block with this height and time, which may be a held one.
#[doc(hidden)]
pub fn open_month(records: &dyn Records, height: u64, time: WallMillis) -> Result<Month, Fatal> {
    Ok(at(records, height)?.map_or(Month::open_at(time), |hold| hold.month))
}

/// The hold that is in force at a register height.
#[doc(hidden)]
pub fn at(records: &dyn Records, height: u64) -> Result<Option<Hold>, Fatal> {
    let Some(last) = last_cut(records, height)? else { return Ok(None) };
    if !restore::lies_between(0, block(records, &last)?) {
        return Ok(None);
    }
    let release = register::object_at(records, &ObjectId::new(RELEASE, SETTINGS), height)?;
    let first = release.map_or(Ok(None), |release| last_cut(records, release.height))?;
    search(records, &first.map_or_else(|| cut(records, 1), Ok)?, &last)
}

/// The hold under which an object's version was written, even if that was before the first cut after the restore.
pub(super) fn of(records: &dyn Records, object: &Object) -> Result<Option<Hold>, Fatal> {
    match at(records, object.height)? {
        None if restore::lies_between(0, block(records, object)?) => {
            last_cut(records, object.height)?.map_or(Ok(None), |before| started(records, &before, object))
        }
        held => Ok(held),
    }
}

/// Finds the first cut after `before`, up to `last`, that starts a hold. Block numbers never fall, so the search skips
/// each range with too few renewals.
fn search(records: &dyn Records, before: &Object, last: &Object) -> Result<Option<Hold>, Fatal> {
    if last.version <= before.version + 1 || !is_due_after_renewals(records, before, last)? {
        return started(records, before, last);
    }
    let middle = cut(records, before.version.midpoint(last.version))?;
    search(records, before, &middle)?.map_or_else(|| search(records, &middle, last), |it| Ok(Some(it)))
}

/// The hold that starts between the cut `before` and the block that wrote `next`.
fn started(records: &dyn Records, before: &Object, next: &Object) -> Result<Option<Hold>, Fatal> {
    let is_held = is_due_after_renewals(records, before, next)?
        && register::rules_of(records, &next.change)?.max(register::rules_of(records, &before.change)?)
            >= REISSUES_SINCE
        && first_height(records)?.is_some_and(|first| first <= before.height);
    Ok(is_held.then_some(Hold { month: Month::open_at(before.time), cut: before.version + 1, since: before.time }))
}

fn is_due_after_renewals(records: &dyn Records, before: &Object, later: &Object) -> Result<bool, Fatal> {
    Ok(later.time >= Month::open_at(before.time).closes_at()
        && restore::lies_between(block(records, before)?, block(records, later)?))
}

fn block(records: &dyn Records, object: &Object) -> Result<u64, Fatal> {
    Ok(object.block_number(records)?.unwrap_or(0))
}

fn last_cut(records: &dyn Records, height: u64) -> Result<Option<Object>, Fatal> {
    register::object_at(records, &ObjectId::new(CUT, CUT_NAME), height)
}

fn cut(records: &dyn Records, number: u64) -> Result<Object, Fatal> {
    let object = register::version(records, &ObjectId::new(CUT, CUT_NAME), number)?;
    object.ok_or_else(|| Fatal(format!("cut {number} is gone")))
}
