//! Another `--zone` can give a row the time, the values and therefore the ID of a different row, such as the first of the next file.
//! This file tells the two apart by their written times, so that both count.

use super::events::Source;
use super::overlap::{SECOND, Usage, attribute, each_row, hash, nanos};
use super::reversal::{Reversed, successor};
use super::rows::{WRITTEN_TIME, has_only_date, is_derived};
use crate::exit::Failure;
use crate::sheet::times::Zone;
use std::collections::{HashMap, HashSet};
use tercet_core::billing::MeterSpec;
use tercet_core::content::Content;
use tercet_core::ids::{EventKey, TenantId};

/// A row that has a time of day and no ID.
pub(super) struct TimedRow {
    key: EventKey,
    /// The hash of its customer and type.
    origin: u64,
    time: u128,
    written: Option<u128>,
    /// The hash of what the meters read.
    values: u64,
}

impl TimedRow {
    pub fn of(content: &Content, meters: &[MeterSpec], was: Option<Zone>) -> Option<Self> {
        if !is_derived(content.key.id()) || has_only_date(content) {
            return None;
        }
        let Usage { key, kind, time, readings, .. } = Usage::of(content, meters)?;
        let written = attribute(content, WRITTEN_TIME).and_then(|it| nanos(&format!("{it}Z")));
        let written = written.or(was.map(|zone| local(time, zone)));
        Some(Self { key, origin: kind, time, written, values: hash(&readings) })
    }

    fn place(&self) -> (u64, u128, Option<u128>) {
        (self.origin, self.time, self.written)
    }
}

/// The time that the clocks of `zone` show.
pub(super) fn local(time: u128, zone: Zone) -> u128 {
    time.saturating_add_signed(i128::from(zone.east_at((time / SECOND) as i64)) * SECOND as i128)
}

/// Returns the keys of the `earlier` rows that no row of the file repeats, even if it is equal. `earlier` includes the reversed rows, so
/// that an interrupted import can continue.
pub(super) fn other_rows<'a>(
    earlier: &'a [TimedRow],
    reversed: &Reversed,
    source: Source,
    tenant: &TenantId,
    meters: &[MeterSpec],
) -> Result<Vec<&'a EventKey>, Failure> {
    if !matches!(source, Source::Csv(_)) {
        return Ok(Vec::new());
    }
    let counted = Vec::from_iter(earlier.iter().filter(|it| !reversed.contains(it.key.source(), it.key.id())));
    let zoned = || counted.iter().filter(|it| it.written.is_some());
    let unmoved: HashSet<_> = zoned().map(|it| it.place()).collect();
    let in_utc: HashSet<_> = zoned().map(|it| (it.origin, it.time, it.values)).collect();
    let as_written: HashSet<_> = zoned().map(|it| (it.origin, it.written, it.values)).collect();
    let written: HashSet<_> = earlier.iter().map(|it| (it.origin, it.written)).collect();
    let (mut places, mut equal_in_utc, mut equal_as_written, mut known_times) = (HashSet::new(), 0, 0, 0);
    each_row(source, tenant, |_, _, content| {
        let Some(row) = TimedRow::of(content, meters, None) else { return };
        places.insert(row.place());
        if !unmoved.contains(&row.place()) {
            equal_in_utc += u64::from(in_utc.contains(&(row.origin, row.time, row.values)));
            equal_as_written += u64::from(as_written.contains(&(row.origin, row.written, row.values)));
            known_times += u64::from(written.contains(&(row.origin, row.written)));
        }
    })?;
    // A file that was saved with the times of another zone fits better in UTC. A written time with other values is half a match.
    let is_reread = equal_in_utc + equal_as_written > 0 && equal_as_written + known_times >= 2 * equal_in_utc;
    let by_key: HashMap<_, _> = counted.iter().map(|it| (hash(&(it.key.source(), it.key.id())), *it)).collect();
    let next = |row: &&TimedRow| {
        let source = row.key.source();
        by_key.get(&hash(&(source, reversed.current_id(source, successor(row.key.id()))))).copied()
    };
    let is_in_file = |row: &TimedRow| places.contains(&row.place());
    // If a row of the file has a later ID, an earlier import has already told the two apart.
    let is_other = |row: &'a TimedRow| {
        is_reread && row.written.is_some() || std::iter::successors(Some(row), next).any(is_in_file)
    };
    Ok(counted.iter().copied().filter(|row| !is_in_file(row) && is_other(row)).map(|row| &row.key).collect())
}
