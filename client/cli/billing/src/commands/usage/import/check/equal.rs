//! Finds the counted event that a row equals, whichever way it came in and whatever other columns it had. The two are compared by
//! customer, type and time, and by what the meters read. A spreadsheet may have cut either time short.

use super::super::ids::hash;
use super::entry::{DAY, Entry, PRECISIONS, compared_meters};
use std::collections::{BTreeSet, HashMap};
use tercet_core::billing::MeterSpec;

/// The counted events that no row has matched yet, by their indices.
pub(super) struct Unmatched<'a> {
    events: &'a [Entry],
    is_matched: Vec<bool>,
    /// The events were read in another zone, so their written times are compared.
    is_reread: bool,
    by_id: HashMap<u64, usize>,
    by_values: HashMap<u64, Vec<usize>>,
    /// The sets of meters by which the events are compared.
    compared: BTreeSet<Vec<usize>>,
}

impl<'a> Unmatched<'a> {
    /// `precision` is the finest one of the file's times.
    pub fn new(events: &'a [Entry], meters: &[MeterSpec], precision: u128, is_reread: bool) -> Self {
        let (by_id, by_values, compared) = Default::default();
        let mut it = Self { events, is_matched: vec![false; events.len()], is_reread, by_id, by_values, compared };

        for (at, event) in events.iter().enumerate() {
            let meters = compared_meters(meters, (0..meters.len()).filter(|at| event.readings[*at].is_some()));
            let written = event.written.filter(|_| is_reread);
            for time in BTreeSet::from(coarsened(written.unwrap_or(event.time), precision)) {
                it.by_values.entry(values(event, (time, written.is_some()), &meters)).or_default().push(at);
            }
            it.by_id.extend(event.has_id.then(|| (event.id(), at)));
            it.compared.extend(Some(meters).filter(|meters| !meters.is_empty()));
        }
        it
    }

    /// Returns an event that the row equals. No other row can then match it.
    pub fn take(&mut self, row: &Entry) -> Option<usize> {
        let at = self.with_id(row).or_else(|| self.with_values(row))?;
        self.is_matched[at] = true;
        Some(at)
    }

    /// The event with the row's ID under another source, at whatever time.
    fn with_id(&self, row: &Entry) -> Option<usize> {
        let at = *self.by_id.get(&row.id()).filter(|at| !self.is_matched[**at])?;
        let mut both = row.readings.iter().zip(&self.events[at].readings);
        both.all(|(one, other)| one == other || one.and(*other).is_none()).then_some(at)
    }

    fn with_values(&mut self, row: &Entry) -> Option<usize> {
        let clocks = [row.written.filter(|_| self.is_reread).map(|time| (time, true)), Some((row.time, false))];
        for (step, (time, is_written)) in
            PRECISIONS.into_iter().flat_map(|step| clocks.iter().flatten().map(move |it| (step, *it)))
        {
            // Midnight stands for its day only if it was a date. Between two rows with IDs, it is more likely an hour.
            let fits = |event: &Entry| step < DAY || event.is_date || event.may_be_date() && !row.has_id;

            for (time, meters) in
                coarsened(time, step).into_iter().flat_map(|time| self.compared.iter().map(move |it| (time, it)))
            {
                let Some(candidates) = self.by_values.get_mut(&values(row, (time, is_written), meters)) else {
                    continue;
                };
                while let Some(last) = candidates.iter().rposition(|at| self.is_matched[*at] || fits(&self.events[*at]))
                {
                    let at = candidates.remove(last);
                    if !self.is_matched[at] {
                        return Some(at);
                    }
                }
            }
        }
        None
    }
}

/// A time truncated and rounded to `step`, since a spreadsheet may do either. A date is only ever truncated.
fn coarsened(time: u128, step: u128) -> [u128; 2] {
    [time, time + step % DAY / 2].map(|time| time / step * step)
}

fn values(entry: &Entry, time: (u128, bool), meters: &[usize]) -> u64 {
    hash(&(entry.kind, time, Vec::from_iter(meters.iter().map(|at| (at, entry.readings[*at])))))
}
