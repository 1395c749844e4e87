//! Finds the rows of a file that repeat erased usage. Only its tag, its customer, its day and what the meters read are left to compare.

use super::events::Source;
use super::overlap::{MAX_EXAMPLES, Match, Overlap, each_row, hash, is_beyond_chance};
use crate::declared::Cluster;
use crate::exit::Failure;
use std::collections::{BTreeMap, HashMap, HashSet};
use tercet_api::metering::ErasedUsage;
use tercet_core::billing::{Day, Dimensions, MeterSpec, Quantity};
use tercet_core::content::Content;
use tercet_core::ids::{EventKey, Tag, TenantId};

#[derive(Default)]
pub(super) struct Erased {
    /// The hashes of what the meters read from each event.
    readings: BTreeMap<Tag, Vec<u64>>,
    /// The number of events that no row has matched, by their first reading.
    unmatched: HashMap<u64, u64>,
}

/// A row with the first reading of an erased event.
struct Candidate {
    number: u64,
    line: u64,
    key: EventKey,
    readings: Vec<u64>,
}

fn reading(meter: usize, customer: &str, day: Day, dimensions: &Dimensions, quantity: Quantity) -> u64 {
    hash(&(meter, customer, day.0, dimensions, quantity.0))
}

fn readings(meters: &[MeterSpec], row: &Content) -> Vec<u64> {
    let read = meters.iter().enumerate().filter_map(|(at, meter)| Some((at, meter.read(row).ok()??)));
    read.map(|(at, it)| reading(at, &it.customer, it.day, &it.dimensions, it.quantity)).collect()
}

impl Erased {
    /// Adds usage, if the file has rows of its customer around its day.
    pub fn add(&mut self, days: &BTreeMap<String, (Day, Day)>, usage: &ErasedUsage) {
        if days.get(&usage.customer).is_some_and(|(first, last)| (*first..=*last).contains(&usage.day)) {
            let reading = reading(usage.meter, &usage.customer, usage.day, &usage.dimensions, usage.quantity);
            let readings = self.readings.entry(usage.tag).or_default();
            if readings.is_empty() {
                *self.unmatched.entry(reading).or_default() += 1;
            }
            readings.push(reading);
        }
    }

    /// Adds the rows that repeat erased usage to the certain ones, or under a new ID to the likely ones.
    pub async fn compare(
        mut self,
        cluster: &Cluster<'_>,
        tenant: &TenantId,
        meters: &[MeterSpec],
        open: impl Fn() -> Result<Source, Failure>,
        overlap: &mut Overlap,
    ) -> Result<(), Failure> {
        if self.readings.is_empty() {
            return Ok(());
        }
        let (mut candidates, mut matches) = (Vec::new(), BTreeMap::new());
        each_row(open()?, tenant, |number, line, row| {
            let is_counted = overlap.certain.contains(&number) || overlap.likely.contains(&number);
            matches.insert(number, if is_counted { Match::Key } else { Match::None });
            let readings = readings(meters, row);
            if !is_counted && readings.iter().any(|reading| self.unmatched.contains_key(reading)) {
                candidates.push(Candidate { number, line, key: row.key.clone(), readings });
            }
        })?;
        let keys = Vec::from_iter(candidates.iter().map(|row| &row.key));
        let taken = cluster.client.taken_keys_with_erased(tenant, &keys).await?;
        // A row whose ID is taken counts nothing. Those rows match their own events first.
        let (known, unknown): (Vec<_>, Vec<_>) = candidates.iter().zip(taken).partition(|(_, (is_taken, _))| *is_taken);
        let (mut matched_keys, mut likely) = (HashSet::new(), Vec::new());
        for (row, (_, tag)) in known {
            matches.insert(row.number, Match::Key);
            let Some(stored) = tag.and_then(|tag| self.readings.get(&tag)) else { continue };
            // The row may have more readings, from meters that were declared after the erasure.
            if stored.iter().all(|reading| row.readings.contains(reading)) {
                overlap.certain.insert(row.number);
            }
            if matched_keys.insert(&row.key) {
                self.take_match(stored[0]);
            }
        }
        for (row, _) in unknown {
            if matched_keys.contains(&row.key) || row.readings.iter().any(|reading| self.take_match(*reading)) {
                matched_keys.insert(&row.key);
                matches.insert(row.number, Match::Values);
                likely.push(row);
            }
        }
        if is_beyond_chance(&Vec::from_iter(matches.into_values())) {
            let example = |row: &Candidate| format!("line {}: erased usage of that day had these quantities", row.line);
            overlap.likely.extend(likely.iter().map(|row| row.number));
            overlap.examples.extend(likely.into_iter().take(MAX_EXAMPLES - overlap.examples.len()).map(example));
        }
        Ok(())
    }

    /// Marks one event with this first reading as matched. Returns false if none is left.
    fn take_match(&mut self, reading: u64) -> bool {
        let Some(left @ 1..) = self.unmatched.get_mut(&reading) else { return false };
        *left -= 1;
        true
    }
}
