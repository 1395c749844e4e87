//! Another `--zone` can give a row the time, the values and therefore the ID of a different row, such as the first of the next file.
//! This file tells the two apart by their written times, so that both count. Where those do not decide, a flag must.

use super::Import;
use super::events::Source;
use super::overlap::{SECOND, Usage, attribute, each_row, hash, is_zero, nanos};
use super::reversal::{Reversed, successor};
use super::rows::{WRITTEN_TIME, has_only_date, is_derived};
use crate::exit::Failure;
use crate::sheet::times::Zone;
use std::collections::{HashMap, HashSet};
use tercet_core::billing::MeterSpec;
use tercet_core::content::Content;
use tercet_core::ids::{EventKey, TenantId};

/// Two files do not share this many different quantities by chance.
const MIN_DISTINCT: usize = 3;

#[derive(Default)]
pub(super) struct Collisions<'a> {
    /// The keys of the earlier rows that no row of the file repeats, even if it is equal.
    pub others: Vec<&'a EventKey>,
    /// The lines that may or may not be the earlier row which they equal.
    pub undecided: Vec<u64>,
}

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

/// `earlier` includes the reversed rows, so that an interrupted import can continue.
pub(super) fn collisions<'a>(
    command: &Import,
    earlier: &'a [TimedRow],
    reversed: &Reversed,
    open: impl Fn() -> Result<Source, Failure>,
    tenant: &TenantId,
    meters: &[MeterSpec],
) -> Result<Collisions<'a>, Failure> {
    let Some(source @ Source::Csv(_)) = (!earlier.is_empty()).then(open).transpose()? else {
        return Ok(Collisions::default());
    };
    let counted = Vec::from_iter(earlier.iter().filter(|it| !reversed.contains(it.key.source(), it.key.id())));
    let zoned = || counted.iter().filter(|it| it.written.is_some());
    let unmoved: HashSet<_> = zoned().map(|it| it.place()).collect();
    let in_utc: HashSet<_> = zoned().map(|it| (it.origin, it.time, it.values)).collect();
    let as_written: HashSet<_> = zoned().map(|it| (it.origin, it.written, it.values)).collect();
    let written: HashSet<_> = earlier.iter().map(|it| (it.origin, it.written)).collect();
    let (mut places, mut equal_as_written, mut known_times) = (HashSet::new(), 0, 0);
    let (mut equal, mut unequal, mut lines) = (Vec::new(), Vec::new(), Vec::new());
    each_row(source, tenant, |_, line, content| {
        let Some(row) = TimedRow::of(content, meters, None) else { return };
        places.insert(row.place());
        if !unmoved.contains(&row.place()) {
            equal_as_written += usize::from(as_written.contains(&(row.origin, row.written, row.values)));
            known_times += usize::from(written.contains(&(row.origin, row.written)));
            if in_utc.contains(&(row.origin, row.time, row.values)) {
                lines.extend((!is_zero(content, meters)).then_some(line));
                equal.push(row);
            } else {
                unequal.push(row.time);
            }
        }
    })?;
    // A file that was saved with the times of another zone fits better in UTC. A written time with other values is half a match.
    let is_reread = equal.len() + equal_as_written > 0 && equal_as_written + known_times >= 2 * equal.len();
    let is_open = !(is_reread || lines.is_empty() || command.skip_counted || is_same_usage(&equal, &unequal));
    let is_reread = is_reread || is_open && command.count_again;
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
    Ok(Collisions {
        others: counted.iter().copied().filter(|row| !is_in_file(row) && is_other(row)).map(|row| &row.key).collect(),
        undecided: if is_open && !is_reread { lines } else { Vec::new() },
    })
}

/// Whether the `equal` rows are the earlier ones, saved with the times of another zone. Steady usage also equals that of an adjacent file,
/// so a customer's quantities must vary. `unequal` has the times of the rows that equal none.
fn is_same_usage(equal: &[TimedRow], unequal: &[u128]) -> bool {
    let mut by_origin = HashMap::<u64, HashMap<u128, u64>>::new();
    for row in equal {
        let values = by_origin.entry(row.origin).or_default().entry(row.time).or_default();
        *values = values.wrapping_add(row.values);
    }
    let wanted = MIN_DISTINCT - usize::from(unequal.is_empty());
    let varies = by_origin.values().any(|by_time| by_time.values().collect::<HashSet<_>>().len() >= wanted);
    let times = || equal.iter().map(|row| row.time);
    let period = times().min()..=times().max();
    let differing = unequal.iter().filter(|time| period.contains(&Some(**time))).count();
    varies && differing < equal.len() || times().any(|time| !time.is_multiple_of(SECOND))
}
