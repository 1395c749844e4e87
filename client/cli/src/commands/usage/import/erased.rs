//! Finds the rows of a file that repeat erased usage. Only its tag, its customer, its day and what the meters read are left to compare.

use super::events::Source;
use super::overlap::{MAX_EXAMPLES, Match, Overlap, compared_meters, each_row, hash, is_beyond_chance};
use super::rows::Rows;
use crate::declared::Cluster;
use crate::exit::{Failure, REFUSED};
use crate::sheet::names;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use tercet_api::metering::UsageEvents;
use tercet_core::billing::{Day, Dimensions, MeterSpec, Quantity, Usage};
use tercet_core::content::Content;
use tercet_core::ids::{EventKey, Tag, TenantId};

/// The index of each meter that reads an event, in ascending order, with the hash of what it reads.
type Readings = Vec<(usize, u64)>;

#[derive(Clone, Default)]
pub(super) struct Erased {
    /// Every meter that the tenant ever had, oldest first.
    meters: Vec<MeterSpec>,
    events: BTreeMap<Tag, Event>,
}

#[derive(Clone)]
struct Event {
    /// How many of the meters were declared before its erasure.
    meters: usize,
    readings: Readings,
    /// The quantity that it added to each [`counter`].
    counted: Vec<(u64, i128)>,
}

/// A row that has the customer, the day and a meter of an erased event.
struct Candidate {
    number: u64,
    line: u64,
    key: EventKey,
    readings: Readings,
}

fn reading(customer: &str, day: Day, dimensions: &Dimensions, quantity: Quantity) -> u64 {
    hash(&(customer, day.0, dimensions, quantity.0))
}

/// Dimensions are left out, because they may have changed since.
fn counter(meter: usize, customer: &str, day: Day) -> u64 {
    hash(&(meter, customer, day.0))
}

fn values(readings: &Readings, meters: &[usize]) -> u64 {
    hash(&(meters, Vec::from_iter(readings.iter().filter(|(meter, _)| meters.contains(meter)))))
}

impl Erased {
    /// Adds a page's erased usage, if the file has rows of its customer around its day.
    pub fn add(&mut self, days: &BTreeMap<String, (Day, Day)>, page: &UsageEvents) {
        self.meters.extend(page.all_meters.iter().skip(self.meters.len()).cloned());
        for usage in &page.erased_usage {
            if days.get(&usage.customer).is_some_and(|(first, last)| (*first..=*last).contains(&usage.day)) {
                let read = usage.readings.iter();
                let mut readings = Vec::from_iter(
                    read.map(|it| (it.meter, reading(&usage.customer, usage.day, &it.dimensions, it.quantity))),
                );
                readings.sort_unstable();
                let counted =
                    (usage.readings.iter()).map(|it| (counter(it.meter, &usage.customer, usage.day), it.quantity.0));
                self.events.insert(usage.tag, Event { meters: usage.meters, readings, counted: counted.collect() });
            }
        }
    }

    /// Adds the rows that repeat erased usage to the certain ones, or under a new ID to the likely ones.
    pub async fn compare(
        mut self,
        cluster: &Cluster<'_>,
        tenant: &TenantId,
        open: impl Fn() -> Result<Source, Failure>,
        replaces: bool,
        overlap: &mut Overlap,
    ) -> Result<(), Failure> {
        if self.events.is_empty() {
            return Ok(());
        }
        let erased: HashSet<_> = self.events.values().flat_map(|event| &event.counted).map(|it| it.0).collect();
        let (mut candidates, mut matches) = (Vec::new(), BTreeMap::new());
        each_row(open()?, tenant, |number, line, row, _| {
            let is_counted = overlap.certain.contains(&number) || overlap.likely.contains(&number);
            matches.insert(number, if is_counted { Match::Key } else { Match::None });
            if !is_counted && self.usage(row).any(|(at, it)| erased.contains(&counter(at, &it.customer, it.day))) {
                overlap.zeros.extend(self.usage(row).all(|(_, it)| it.quantity.0 == 0).then_some(number));
                candidates.push(Candidate { number, line, key: row.key.clone(), readings: self.read(row) });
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
            matches.insert(row.number, Match::Key);
            if let Some(event) = tag.and_then(|tag| self.events.get(&tag))
                && row.readings.iter().filter(|(meter, _)| *meter < event.meters).eq(&event.readings)
            {
                overlap.certain.insert(row.number);
            }
        }
        // An event whose ID is in the file matches no other row.
        for tag in taken.iter().filter_map(|(_, tag)| *tag) {
            self.events.remove(&tag);
        }
        let new: HashSet<_> = new_rows.iter().map(|row| row.number).collect();
        let likely = self.match_by_values(new_rows);
        matches.extend(likely.iter().map(|row| (row.number, Match::Values)));
        let mut repeated = HashSet::new();
        if !replaces && is_beyond_chance(&Vec::from_iter(matches.into_values())) {
            let example = |row: &Candidate| {
                format!("line {}: erased usage of that day had these quantities; its time is unknown", row.line)
            };
            repeated.extend(likely.iter().map(|row| row.number));
            overlap.likely.extend(&repeated);
            let used = likely.iter().filter(|row| !overlap.zeros.contains(&row.number));
            overlap.examples.extend(used.take(MAX_EXAMPLES - overlap.examples.len()).map(example));
        }
        // A new ID does not tell a row apart, because the erased row may have had none.
        overlap.on_erased_days = self.lines_on_erased_days(open()?, tenant, &repeated, &new)?;
        Ok(())
    }

    /// The lines of the `new` rows whose day has more erased usage than the `repeated` rows account for.
    fn lines_on_erased_days(
        &self,
        source: Source,
        tenant: &TenantId,
        repeated: &HashSet<u64>,
        new: &HashSet<u64>,
    ) -> Result<Vec<u64>, Failure> {
        let (mut sums, mut lines) = (HashMap::<u64, i128>::new(), Vec::new());
        for (counter, quantity) in self.events.values().flat_map(|event| &event.counted) {
            *sums.entry(*counter).or_default() += quantity;
        }
        each_row(source, tenant, |number, line, row, _| {
            for (at, usage) in self.usage(row) {
                let counter = counter(at, &usage.customer, usage.day);
                match sums.get_mut(&counter) {
                    Some(sum) if repeated.contains(&number) => *sum -= usage.quantity.0,
                    Some(_) if usage.quantity.0 > 0 && new.contains(&number) => lines.push((line, counter)),
                    _ => {}
                }
            }
        })?;
        let mut lines = Vec::from_iter(lines.into_iter().filter(|(_, counter)| sums[counter] > 0).map(|it| it.0));
        lines.dedup();
        Ok(lines)
    }

    fn usage(&self, row: &Content) -> impl Iterator<Item = (usize, Usage)> {
        self.meters.iter().enumerate().filter_map(|(at, meter)| Some((at, meter.read(row).ok()??)))
    }

    fn read(&self, row: &Content) -> Readings {
        self.usage(row).map(|(at, it)| (at, reading(&it.customer, it.day, &it.dimensions, it.quantity))).collect()
    }

    /// Returns the rows that have the values of an event. Each event matches one key.
    fn match_by_values(&self, mut rows: Vec<Candidate>) -> Vec<Candidate> {
        // The file may lack the column of a deleted meter.
        let readable: HashSet<_> = rows.iter().flat_map(|row| &row.readings).map(|(meter, _)| *meter).collect();
        let (mut compared, mut unmatched) = (BTreeSet::new(), HashMap::<u64, u64>::new());
        for event in self.events.values() {
            let read = event.readings.iter().map(|(meter, _)| *meter).filter(|meter| readable.contains(meter));
            let meters = compared_meters(&self.meters, read);
            if !meters.is_empty() {
                *unmatched.entry(values(&event.readings, &meters)).or_default() += 1;
                compared.insert(meters);
            }
        }
        let mut take_match = |values: u64| {
            let Some(left @ 1..) = unmatched.get_mut(&values) else { return false };
            *left -= 1;
            true
        };
        let mut keys = HashSet::new();
        for row in &rows {
            // In reverse, a set of meters comes before the same set without its latest ones, so the closest match is taken.
            if !keys.contains(&row.key) && compared.iter().rev().any(|meters| take_match(values(&row.readings, meters)))
            {
                keys.insert(row.key.clone());
            }
        }
        rows.retain(|row| keys.contains(&row.key));
        rows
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
pub(super) async fn check_other_zones(
    cluster: &Cluster<'_>,
    tenant: &TenantId,
    rows: &Rows,
    overlap: &Overlap,
) -> Result<(), Failure> {
    if !overlap.certain.is_empty() || !overlap.likely.is_empty() {
        return Ok(());
    }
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
