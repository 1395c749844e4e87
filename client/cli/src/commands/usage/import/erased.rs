//! Finds the rows of a file that repeat erased usage. Only its customer, its day and what a meter read are left to compare.

use super::events::Source;
use super::overlap::{MAX_EXAMPLES, Match, Overlap, each_row, hash, is_beyond_chance};
use crate::declared::Cluster;
use crate::exit::Failure;
use std::collections::{BTreeMap, HashMap};
use tercet_api::metering::ErasedUsage;
use tercet_core::billing::{Day, MeterSpec};
use tercet_core::content::Content;
use tercet_core::ids::{EventKey, TenantId};

/// The number of erased events for each hash of a meter's reading.
#[derive(Default)]
pub(super) struct Erased(HashMap<u64, u64>);

/// A row with the reading of an erased event.
struct Candidate {
    number: u64,
    line: u64,
    key: EventKey,
    reading: u64,
}

fn reading(ErasedUsage { meter, customer, day, dimensions, quantity, .. }: &ErasedUsage) -> u64 {
    hash(&(meter, customer, day.0, dimensions, quantity.0))
}

impl Erased {
    /// Adds usage, if the file has rows of its customer around its day.
    pub fn add(&mut self, days: &BTreeMap<String, (Day, Day)>, usage: &ErasedUsage) {
        if days.get(&usage.customer).is_some_and(|(first, last)| (*first..=*last).contains(&usage.day)) {
            *self.0.entry(reading(usage)).or_default() += 1;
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
        if self.0.is_empty() {
            return Ok(());
        }
        let (mut candidates, mut matches) = (Vec::new(), BTreeMap::new());
        each_row(open()?, tenant, |number, line, row| {
            let is_counted = overlap.certain.contains(&number) || overlap.likely.contains(&number);
            matches.insert(number, if is_counted { Match::Key } else { Match::None });
            let found = self.find(meters, row).filter(|_| !is_counted);
            candidates.extend(found.map(|reading| Candidate { number, line, key: row.key.clone(), reading }));
        })?;
        // A row whose ID is taken is the erased event itself, and counts nothing. Those rows claim their readings first.
        let taken = cluster.client.taken_keys(tenant, &Vec::from_iter(candidates.iter().map(|row| &row.key))).await?;
        let mut rows = Vec::from_iter(taken.into_iter().zip(candidates));
        rows.sort_by_key(|(is_known, _)| !is_known);
        let mut likely = Vec::new();
        for (is_known, row) in rows {
            let left = self.0.entry(row.reading).or_default();
            if is_known {
                matches.insert(row.number, Match::Key);
                overlap.certain.extend((*left > 0).then_some(row.number));
            } else if *left > 0 {
                matches.insert(row.number, Match::Values);
                likely.push(row);
            }
            *left = left.saturating_sub(1);
        }
        if is_beyond_chance(&Vec::from_iter(matches.into_values())) {
            let example = |row: &Candidate| format!("line {}: erased usage of that day had these quantities", row.line);
            overlap.likely.extend(likely.iter().map(|row| row.number));
            overlap.examples.extend(likely.iter().take(MAX_EXAMPLES - overlap.examples.len()).map(example));
        }
        Ok(())
    }

    fn find(&self, meters: &[MeterSpec], row: &Content) -> Option<u64> {
        let read = |(at, meter): (usize, &MeterSpec)| Some(reading(&ErasedUsage::new(at, meter.read(row).ok()??)));
        meters.iter().enumerate().filter_map(read).find(|reading| self.0.contains_key(reading))
    }
}
