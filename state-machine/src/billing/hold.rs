//! Holds the closing of months after a restore, until an administrator releases them with an `invoice-release`.
//!
//! A month that was open in a backup may have been invoiced since, with usage that the backup lacks. The hold is
//! derived from the cuts in the register, so it rests on no single cloud, and a cloud that counts later finds it too.

use super::calendar::Month;
use super::declared::{SETTINGS, invalid};
use super::objects::{NOW, parse};
use super::progress::first_height;
use crate::audit::{CUT, CUT_NAME, Cut};
use crate::base::declared::{Declared, Edit, Needs, ObjectId, Objects, singleton};
use crate::base::genesis::CLOUDS;
use crate::base::records::{Broken, Records};
use crate::base::rejection::Answer;
use crate::base::rules::REISSUES_SINCE;
use crate::base::time::WallMillis;
use crate::register::{self, objects::Object};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The kind of the object whose spec is a `ReleaseSpec`.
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
pub fn open_month(records: &dyn Records, height: u64, time: WallMillis) -> Result<Month, Broken> {
    Ok(at(records, height)?.map_or(Month::open_at(time), |hold| hold.month))
}

/// The hold that is in force at a register height.
pub fn at(records: &dyn Records, height: u64) -> Result<Option<Hold>, Broken> {
    let id = ObjectId::new(CUT, CUT_NAME);
    let cuts_at = |height| register::object_at(records, &id, height).map(|cut| cut.map_or(0, |cut| cut.version));
    let last = cuts_at(height)?;
    if last == 0 {
        return Ok(None);
    }
    let last = read(records, last)?;
    if epochs(&last.1) <= CLOUDS {
        return Ok(None);
    }
    let release = register::object_at(records, &ObjectId::new(RELEASE, SETTINGS), height)?;
    let first = release.map_or(Ok(1), |release| cuts_at(release.height))?;
    search(records, &read(records, first)?, &last)
}

/// Whether the cluster was restored between two consecutive cuts. A restore renews all clouds, but two are enough to
/// agree on the next cut. With one renewed cloud, nothing is lost.
pub fn is_restore(before: &Cut, cut: &Cut) -> bool {
    let new = cut.heads.iter().filter(|head| before.head(&head.epoch).is_none());
    before.number > 0 && BTreeSet::from_iter(new.map(|head| &head.cloud)).len() > 1
}

/// A cut, and the version of the `cut` object that holds it.
type Executed = (Object, Cut);

/// Finds the first cut after `before`, up to `last`, that starts a hold. The number of epochs in the cuts never falls,
/// so the search skips each range in which it grows by less than two.
fn search(records: &dyn Records, before: &Executed, last: &Executed) -> Result<Option<Hold>, Broken> {
    let month = Month::open_at(before.0.time);
    if epochs(&last.1) < epochs(&before.1) + 2 || last.0.time < month.closes_at() {
        return Ok(None);
    }
    if last.0.version > before.0.version + 1 {
        let middle = read(records, before.0.version.midpoint(last.0.version))?;
        return search(records, before, &middle)?.map_or_else(|| search(records, &middle, last), |it| Ok(Some(it)));
    }
    let is_held = is_restore(&before.1, &last.1)
        && register::rules_of(records, &last.0.change)? >= REISSUES_SINCE
        && first_height(records)?.is_some_and(|first| first <= before.0.height);
    Ok(is_held.then_some(Hold { month, cut: last.1.number, since: before.0.time }))
}

fn epochs(cut: &Cut) -> usize {
    cut.heads.len() + cut.convicted.len()
}

fn read(records: &dyn Records, number: u64) -> Result<Executed, Broken> {
    let id = ObjectId::new(CUT, CUT_NAME);
    let object = register::version(records, &id, number)?;
    let cut = parse(&id, object.as_ref())?;
    object.zip(cut).ok_or_else(|| Broken(format!("cut {number} is gone")))
}
