//! The usage that a file speaks for: that of its sources, customers, types and meters, between its first and last time.

use super::entry::{DAY, Entry, Field};
use std::collections::{BTreeSet, HashMap, HashSet};

/// A source and dimensions, each with its name.
pub(super) type Series = Vec<(String, String)>;

#[derive(Default)]
pub(super) struct Scope {
    /// The file's series, by [`Entry::kind`].
    pub series: HashMap<u64, BTreeSet<Series>>,
    /// Each source and each value of a dimension in the file, by its name.
    pub values: HashMap<String, HashSet<String>>,
    /// The values of each text column.
    pub labels: HashMap<u64, HashSet<u64>>,
    /// Some row is not a correction.
    pub has_usage: bool,
    /// From the start of the first row to the end of the last, in UTC and as written.
    periods: Option<[(u128, u128); 2]>,
    /// The kinds with the meters for which a row has a quantity, and those for which one is not 0.
    columns: HashSet<(u64, usize)>,
    used: HashSet<(u64, usize)>,
    /// The net quantities of the file's new corrections and of the events that it lacks, by series, meter, and time or day.
    balances: HashMap<(u64, usize, u128, u128), i128>,
}

impl Scope {
    pub fn add(&mut self, row: &Entry, labels: Vec<Field>) {
        let periods = self.periods.get_or_insert([(u128::MAX, 0); 2]);
        for ((start, end), time) in periods.iter_mut().zip([row.time, row.local()]) {
            (*start, *end) = (time.min(*start), (time + row.length()).max(*end));
        }

        self.has_usage |= !row.is_negative();
        self.columns
            .extend((0..row.quantities.len()).filter(|at| row.quantities[*at].is_some()).map(|at| (row.kind, at)));
        self.used.extend(row.meters().map(|at| (row.kind, at)));
        labels.into_iter().for_each(|(name, value)| _ = self.labels.entry(name).or_default().insert(value));

        if self.series.entry(row.kind).or_default().insert(row.dimensions.clone()) {
            for (name, value) in row.dimensions.iter().cloned() {
                self.values.entry(name).or_default().insert(value);
            }
        }
    }

    /// Ends the reading of rows. Zeros restate usage, unless they only fill a column that this export does not use.
    pub fn finish(&mut self) {
        let (kinds, meters): (HashSet<_>, HashSet<_>) = self.used.iter().copied().unzip();
        self.columns.retain(|(kind, meter)| meters.contains(meter) || !kinds.contains(kind));
    }

    pub fn extend_to_whole_days(&mut self) {
        for (start, end) in self.periods.iter_mut().flatten() {
            (*start, *end) = (*start / DAY * DAY, end.next_multiple_of(DAY));
        }
    }

    /// Whether the event adds to a meter that the file has a column for, for the event's customer and type.
    pub fn has_meter_of(&self, event: &Entry) -> bool {
        event.meters().any(|at| self.columns.contains(&(event.kind, at)))
    }

    pub fn overlaps(&self, event: &Entry, length: u128, as_written: bool) -> bool {
        let time = if as_written { event.local() } else { event.time };
        self.periods
            .map(|it| it[usize::from(as_written)])
            .is_some_and(|(start, end)| time < end && time + length > start)
    }

    /// The event's source and dimensions that no row has. One that only another meter reads does not count.
    pub fn lacked_values<'a>(&'a self, event: &'a Entry) -> impl Iterator<Item = &'a (String, String)> {
        event.dimensions.iter().filter(|(name, value)| self.values.get(name).is_some_and(|own| !own.contains(value)))
    }

    /// The event's values of the file's text columns that no row has.
    pub fn lacked_labels<'a>(&'a self, event: &'a Entry) -> impl Iterator<Item = &'a Field> {
        event.fields.iter().filter(|(name, value)| self.labels.get(name).is_some_and(|own| !own.contains(value)))
    }

    pub fn add_to_balances(&mut self, entry: &Entry) {
        for (at, step) in entry.meters().flat_map(|at| [(at, 1), (at, DAY)]) {
            let sum = self.balances.entry((entry.series(), at, step, entry.time / step)).or_default();
            *sum = sum.saturating_add(entry.quantities[at].unwrap_or(0));
        }
    }

    /// Whether corrections have brought the event's time or day to zero, for each of the meters that `sums`.
    pub fn is_cancelled(&self, event: &Entry, sums: impl Fn(usize) -> bool) -> bool {
        let summed = Vec::from_iter(event.meters().filter(|at| sums(*at)));
        let is_zero =
            |at: &usize, step: u128| self.balances.get(&(event.series(), *at, step, event.time / step)) == Some(&0);
        !summed.is_empty() && [1, DAY].into_iter().any(|step| summed.iter().all(|at| is_zero(at, step)))
    }
}
