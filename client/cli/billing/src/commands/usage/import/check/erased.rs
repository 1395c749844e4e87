//! Finds the rows of a file that repeat erased usage. Only its tag, its customer, its day and what the meters read are left to compare.

use super::super::ids::hash;
use super::super::options::MAX_NAMED;
use super::super::rows::Rows;
use super::entry::compared_meters;
use super::file::File;
use super::findings::Findings;
use crate::commands::usage::counted::Days;
use crate::sheet::names;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use tercet_api::metering::{ErasedUsage, UsageEvents};
use tercet_cli_apply::declared::Cluster;
use tercet_cli_kit::exit::{Failure, REFUSED};
use tercet_core::billing::{Day, Dimensions, MeterSpec, Quantity};
use tercet_core::content::Content;
use tercet_core::ids::{EventKey, Tag, TenantId};

/// What one meter reads from a row or an event.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Reading {
    meter: usize,
    /// The hash of the meter, the customer and the day. Dimensions are left out, because they may have changed since.
    counter: u64,
    dimensions: u64,
    quantity: i128,
}

#[derive(Clone, Default)]
pub(super) struct Erased {
    /// Some event that was read is erased, whatever its customer and day.
    pub exists: bool,
    /// Every meter that the tenant ever had, oldest first.
    meters: Vec<MeterSpec>,
    /// Each event's readings in the order of the meters, and how many of those were declared before its erasure.
    events: BTreeMap<Tag, (Vec<Reading>, usize)>,
}

/// A row that has the customer, the day and a meter of an erased event.
struct Candidate {
    line: u64,
    key: EventKey,
    readings: Vec<Reading>,
}

impl Reading {
    fn new(meter: usize, customer: &str, day: Day, dimensions: &Dimensions, Quantity(quantity): Quantity) -> Self {
        Self { meter, counter: hash(&(meter, customer, day.0)), dimensions: hash(dimensions), quantity }
    }
}

fn values(readings: &[Reading], meters: &[usize]) -> u64 {
    hash(&(meters, Vec::from_iter(readings.iter().filter(|it| meters.contains(&it.meter)))))
}

impl Erased {
    /// Adds a page's erased usage, if the file has rows of its customer around its day.
    pub fn add(&mut self, days: &Days, page: &UsageEvents) {
        self.exists |= page.erased > 0;
        self.meters.extend(page.all_meters.iter().skip(self.meters.len()).cloned());
        for ErasedUsage { tag, customer, day, meters, readings, .. } in &page.erased_usage {
            if days.get(customer).is_some_and(|(first, last)| (first..=last).contains(&day)) {
                let read =
                    readings.iter().map(|it| Reading::new(it.meter, customer, *day, &it.dimensions, it.quantity));
                self.events.insert(*tag, (Vec::from_iter(BTreeSet::from_iter(read)), *meters));
            }
        }
    }

    /// Adds the rows that repeat erased usage to the counted ones, or under a new ID to the equal ones.
    pub async fn compare(
        mut self,
        cluster: &Cluster<'_>,
        file: File<'_>,
        replaces: bool,
        found: &mut Findings,
    ) -> Result<(), Failure> {
        if self.events.is_empty() {
            return Ok(());
        }
        let erased: HashSet<_> = self.events.values().flat_map(|event| &event.0).map(|it| it.counter).collect();
        let (tenant, mut candidates, mut met) = (file.tenant, Vec::new(), HashSet::new());
        file.each_row(&found.reversed, |_, line, content, row| {
            let key = hash(&row.key);
            let is_known = found.counted.contains(&key) || found.equal.contains(&key) || !met.insert(key);
            let readings = if is_known { Vec::new() } else { self.read(content) };
            if readings.iter().any(|it| erased.contains(&it.counter)) {
                candidates.push(Candidate { line, key: row.key, readings });
            }
        })?;

        let keys = Vec::from_iter(candidates.iter().map(|row| &row.key));
        let taken = cluster.client.taken_keys_with_erased(tenant, &keys).await?;
        let mut new_rows = Vec::new();
        for (row, (is_taken, tag)) in candidates.into_iter().zip(&taken) {
            if !is_taken {
                new_rows.push(row);
                continue;
            }
            if let Some((readings, meters)) = tag.and_then(|tag| self.events.get(&tag))
                && row.readings.iter().filter(|it| it.meter < *meters).eq(readings)
            {
                found.counted.insert(hash(&row.key));
            }
        }
        // An event whose ID is in the file matches no other row.
        taken.iter().filter_map(|(_, tag)| *tag).for_each(|tag| _ = self.events.remove(&tag));
        let keys = self.match_by_values(&new_rows);
        let (repeated, others): (Vec<_>, Vec<_>) =
            new_rows.iter().partition(|row| !replaces && keys.contains(&row.key));
        found.equal.extend(repeated.iter().map(|row| hash(&row.key)));

        let used = Vec::from_iter(repeated.iter().filter(|row| row.readings.iter().any(|it| it.quantity != 0)));
        let example = |line| format!("line {line}: erased usage of that day had these quantities; its time is unknown");
        found.repeats.count += used.len();
        found.repeats.examples.extend(used.iter().take(MAX_NAMED).map(|row| example(row.line)));

        // A new ID does not tell a row apart, because the erased row may have had none. So any other row may restate the erased usage
        // that the repeated rows do not account for.
        let mut left = HashMap::<u64, i128>::new();
        self.events.values().flat_map(|it| &it.0).for_each(|it| *left.entry(it.counter).or_default() += it.quantity);
        for it in repeated.iter().flat_map(|row| &row.readings) {
            left.entry(it.counter).and_modify(|sum| *sum -= it.quantity);
        }
        let may_restate = |it: &Reading| it.quantity > 0 && left.get(&it.counter).is_some_and(|sum| *sum > 0);
        found.on_erased_days.extend(others.iter().filter(|row| row.readings.iter().any(may_restate)).map(|it| it.line));
        Ok(())
    }

    fn read(&self, row: &Content) -> Vec<Reading> {
        let read = self.meters.iter().enumerate().filter_map(|(at, meter)| Some((at, meter.read(row).ok()??)));
        read.map(|(at, it)| Reading::new(at, &it.customer, it.day, &it.dimensions, it.quantity)).collect()
    }

    /// Returns the keys of the rows that have the values of an event. Each event matches one key.
    fn match_by_values<'a>(&self, rows: &'a [Candidate]) -> HashSet<&'a EventKey> {
        // The file may lack the column of a deleted meter.
        let readable: HashSet<_> = rows.iter().flat_map(|row| &row.readings).map(|it| it.meter).collect();
        let (mut compared, mut unmatched, mut keys) = (BTreeSet::new(), HashMap::<u64, u64>::new(), HashSet::new());
        for (readings, _) in self.events.values() {
            let read = readings.iter().map(|it| it.meter).filter(|meter| readable.contains(meter));
            let meters = compared_meters(&self.meters, read);
            if !meters.is_empty() {
                *unmatched.entry(values(readings, &meters)).or_default() += 1;
                compared.insert(meters);
            }
        }
        let mut take_match = |values: u64| {
            let Some(left @ 1..) = unmatched.get_mut(&values) else { return false };
            *left -= 1;
            true
        };
        for Candidate { key, readings, .. } in rows {
            // In reverse, a set of meters comes before the same set without its latest ones, so the closest match is taken.
            if compared.iter().rev().any(|meters| take_match(values(readings, meters))) {
                keys.insert(key);
            }
        }
        keys
    }
}

/// Refuses a file that was imported before and has since gained a column. It looks up the keys that the rows had then,
/// which works even for erased events.
pub(super) async fn check_added_fields(cluster: &Cluster<'_>, tenant: &TenantId, rows: &Rows) -> Result<(), Failure> {
    let keys = rows.earlier_keys();
    let taken = cluster.client.taken_keys(tenant, &Vec::from_iter(keys.iter().map(|(key, _)| key))).await?;
    let Some(((_, added), _)) = keys.iter().zip(taken).find(|(_, is_taken)| *is_taken) else { return Ok(()) };
    let names = names(&added.iter().map(|field| field.name.clone()).collect::<Vec<_>>());
    let advice = "leave that out (--ignore COLUMN), or pass --count-again if this is other usage";
    let why = format!("rows of this file were imported before without {names}, and would count twice; {advice}");
    Err(Failure::new(REFUSED, why))
}

/// Refuses a file whose rows were imported under another `--zone` and then erased. That zone may have put them all on another day.
pub(super) async fn check_other_zones(cluster: &Cluster<'_>, tenant: &TenantId, rows: &Rows) -> Result<(), Failure> {
    let zones = rows.keys_in_other_zones();
    let keys = Vec::from_iter(zones.iter().flat_map(|(_, keys)| keys));
    let taken = cluster.client.taken_keys_with_erased(tenant, &keys).await?;
    let erased: HashSet<_> = keys.iter().zip(taken).filter_map(|(key, (_, tag))| tag.map(|_| *key)).collect();
    let is_erased = |keys: &[EventKey]| !keys.is_empty() && keys.iter().all(|key| erased.contains(key));
    let Some((east, _)) = zones.iter().find(|(_, keys)| is_erased(keys)) else { return Ok(()) };
    let zone = format!("{}{:02}:{:02}", if *east < 0 { '-' } else { '+' }, east.abs() / 3600, east.abs() / 60 % 60);
    let advice = "pass that zone, or --count-again if this is other usage";
    let why = format!("with --zone {zone} these rows repeat erased usage, so they would count twice; {advice}");
    Err(Failure::new(REFUSED, why))
}
