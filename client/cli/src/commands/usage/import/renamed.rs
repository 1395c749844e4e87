//! Finds earlier rows that a file may repeat under another source or other dimensions, or that an earlier release read in another zone.
//! They may also belong to another export, so they only stop the import. `--replace` takes them back once the user has named them.

use super::columns::parse_pair;
use super::events::Source;
use super::overlap::{DAY, Overlap, SECOND, each_row, hash};
use super::restated::{Earlier, Entry, Field, File, Series};
use super::series::{HOUR, MAX_EAST, MAX_WEST, Point, differ_by_zone, zone_name};
use crate::exit::Failure;
use crate::sheet::fold;
use crate::sheet::times::Zone;
use clap::Args;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use tercet_core::billing::MeterSpec;
use tercet_core::ids::TenantId;
use tercet_core::quote::word;

/// The name under which `--was` takes a source.
pub(super) const SOURCE: &str = "source";

/// How the import that `--replace` replaces differed from this one.
#[derive(Debug, Args)]
pub struct Was {
    /// With --replace: the earlier rows had this value of a dimension, or this source (source= for the default); may be repeated
    #[arg(long = "was", value_name = "FIELD=VALUE", value_parser = parse_pair, requires = "replace")]
    values: Vec<(String, String)>,
    /// With --replace: an earlier release imported the rows with this --zone
    #[arg(id = "was_zone", long = "was-zone", value_name = "ZONE", value_parser = Zone::parse, allow_hyphen_values = true, requires = "replace")]
    pub zone: Option<Zone>,
}

impl Was {
    pub fn names(&self, name: &str, value: &str) -> bool {
        self.values.iter().any(|given| given.1 == value && fold(&given.0) == fold(name))
    }
}

#[derive(Default)]
pub struct Renamed {
    /// The lines that cannot be told apart from such earlier rows.
    pub lines: BTreeSet<u64>,
    pub examples: Vec<String>,
    /// The flags that name those earlier rows.
    pub flags: BTreeSet<String>,
    /// The flags that name earlier rows with the file's times and other quantities.
    pub unlikely: BTreeSet<String>,
}

pub(super) struct Search<'a> {
    pub earlier: &'a Earlier<'a>,
    pub file: &'a File,
    /// The earlier rows that are known to be restated, by index.
    pub restated: &'a BTreeMap<usize, (u64, bool)>,
    pub tenant: &'a TenantId,
    pub meters: &'a [MeterSpec],
}

/// The earlier rows in the file's period that differ from it in one way. It spans all customers, because some of many customers have
/// equal quantities by chance.
#[derive(Default)]
struct Group {
    size: usize,
    /// How many of them have the time and the quantities of a row.
    equal: usize,
    /// Those that a new row overlaps, by index, with its line.
    overlapped: BTreeMap<usize, u64>,
    /// The file is a later version of an export, with a new row in the place of each.
    is_dropped: bool,
    flags: BTreeSet<String>,
}

/// The earlier rows and the new rows of one customer, type, time and sign.
#[derive(Default)]
struct Slot {
    events: Vec<usize>,
    /// Each row with its line.
    rows: Vec<(u64, Entry)>,
}

impl Search<'_> {
    pub fn run(&self, open: impl Fn() -> Result<Source, Failure>, overlap: &Overlap) -> Result<Renamed, Failure> {
        let rows: usize = self.series().map(|series| series.rows.len()).sum();
        let (mut found, mut shown) = (Renamed::default(), BTreeMap::new());
        let groups = self.by_dimensions(&self.slots(&open, overlap)?, !overlap.certain.is_empty());
        for group in groups.into_iter().chain(self.by_zone()).filter(|group| !group.overlapped.is_empty()) {
            let half = group.size.min(rows).div_ceil(2);
            if group.equal >= half || group.is_dropped {
                found.lines.extend(group.overlapped.values());
                found.flags.extend(group.flags);
                shown.extend(group.overlapped.into_iter().map(|(at, line)| (at, (line, true))));
            } else if group.overlapped.len() >= half {
                found.unlikely.extend(group.flags);
            }
        }
        if !shown.is_empty() {
            found.examples = self.earlier.examples(&shown, open()?, self.tenant, self.meters)?;
        }
        Ok(found)
    }

    fn series(&self) -> impl Iterator<Item = &Series> {
        self.file.series.values().flat_map(BTreeMap::values)
    }

    /// Sorts the earlier rows that would stay counted in the file's period by time, and adds the new rows of each time.
    fn slots(&self, open: impl Fn() -> Result<Source, Failure>, overlap: &Overlap) -> Result<Vec<Slot>, Failure> {
        let Self { earlier: Earlier { events, .. }, file, .. } = self;
        let points = || {
            let series = file.series.iter().flat_map(|(origin, all)| all.values().map(move |series| (*origin, series)));
            series.flat_map(|(origin, series)| series.rows.iter().map(move |row| (origin, row.point)))
        };
        let all = points().chain(events.iter().map(|event| (event.origin, event.point)));
        let has_dates: HashSet<_> = all.filter(|(_, point)| point.is_date).map(|(origin, _)| origin).collect();
        let times = |origin: u64, point: Point| match has_dates.contains(&origin) {
            true => [point.written / DAY; 2],
            false => [point.written, point.time],
        };
        let mut periods = HashMap::new();
        for (origin, time) in points().flat_map(|(origin, point)| times(origin, point).map(|time| (origin, time))) {
            let (first, last) = periods.entry(origin).or_insert((time, time));
            (*first, *last) = (time.min(*first), time.max(*last));
        }
        // The written time of a row with an ID, or of an earlier release, is its time in UTC.
        let (mut slots, mut balances) = (HashMap::<_, Slot>::new(), Balances::default());
        for (at, event) in events.iter().enumerate().filter(|(at, _)| !self.restated.contains_key(at)) {
            let [time, _] = times(event.origin, event.point);
            let is_left = !file.repeated.contains(&at) && !file.has_other_ids(event);
            if !file.repeated.contains(&at) {
                balances.add(event);
            }
            if (is_left || file.from_other_source.contains(&at))
                && (event.is_counted || event.meters().next().is_some())
                && periods.get(&event.origin).is_some_and(|(first, last)| (*first..=*last).contains(&time))
            {
                slots.entry((event.origin, event.point.is_negative, time)).or_default().events.push(at);
            }
        }
        let source = (!slots.is_empty()).then(open).transpose()?;
        let Some(source @ Source::Csv(_)) = source else { return Ok(Vec::new()) };
        each_row(source, self.tenant, |number, line, content| {
            let Some(row) = Entry::of(content, self.meters) else { return };
            if row.point.is_negative {
                balances.add(&row);
            }
            for time in BTreeSet::from(times(row.origin, row.point)).into_iter().filter(|_| overlap.is_new(number)) {
                if let Some(slot) = slots.get_mut(&(row.origin, row.point.is_negative, time)) {
                    slot.rows.push((line, row.clone()));
                }
            }
        })?;
        slots.values_mut().for_each(|slot| slot.events.retain(|at| !balances.is_cancelled(&events[*at])));
        Ok(slots.into_values().collect())
    }

    /// Groups the earlier rows by those of their values that the file does not have.
    fn by_dimensions(&self, slots: &[Slot], is_later_version: bool) -> Vec<Group> {
        let Self { earlier: Earlier { events, names, how, .. }, file, .. } = self;
        let own: HashSet<_> = file.series.values().flat_map(BTreeMap::keys).flatten().collect();
        let mut groups = BTreeMap::<Vec<Field>, Group>::new();
        for slot in slots {
            let (mut by_values, mut by_id, mut by_meter) = (HashMap::new(), HashMap::new(), HashMap::new());
            for row in &slot.rows {
                // A quantity that many rows have, such as 1, is evidence only through the total.
                by_values.entry(row.1.point.values).and_modify(|it| *it = None).or_insert(Some(row));
                by_id.extend(row.1.unique_id.map(|id| (id, row)));
                by_meter.extend(readers(&row.1).map(|meter| (meter, row)));
            }
            // Equal totals also show rows that were split or merged.
            let has_same_total =
                total(slot.rows.iter().map(|it| &it.1)) == total(slot.events.iter().map(|at| &events[*at]));
            for (at, event) in slot.events.iter().map(|at| (*at, &events[*at])) {
                let is_foreign = |field: &Field| !own.contains(field) && !event.former.contains(field);
                let foreign = Vec::from_iter(event.dimensions.iter().copied().filter(is_foreign));
                let group = groups.entry(foreign.clone()).or_default();
                group.size += 1;
                if file.from_other_source.contains(&at) {
                    group.equal += 1;
                    continue;
                }
                let same_id = event.unique_id.and_then(|id| by_id.get(&id).copied());
                let equal = same_id.or_else(|| *by_values.get(&event.point.values)?);
                let any = || readers(event).find_map(|meter| by_meter.get(&meter).copied());
                let Some((line, row)) = equal.or_else(any) else { continue };
                let differences = Vec::from_iter(event.differences(&row.dimensions));
                if !differences.is_empty() {
                    group.equal += usize::from(equal.is_some() || has_same_total);
                    group.overlapped.insert(at, *line);
                    let named = if foreign.is_empty() { &differences } else { &foreign }.iter().map(|it| &names[it]);
                    group.flags.extend(named.map(|(name, value)| format!("--was {}", word(format!("{name}={value}")))));
                }
            }
        }
        // A value from a flag is the same in all rows, so it cannot have changed in only some.
        let is_flag = |name: &str| name == SOURCE || how.command.mapping.set.iter().any(|it| fold(&it.0) == fold(name));
        for (foreign, group) in &mut groups {
            group.is_dropped = is_later_version
                && group.overlapped.len() == group.size
                && !foreign.iter().any(|it| is_flag(&names[it].0));
        }
        groups.into_values().collect()
    }

    /// Groups the rows of earlier releases by the offset that turns them into the file's first rows.
    fn by_zone(&self) -> Vec<Group> {
        let (events, mut groups, mut size) = (&self.earlier.events, BTreeMap::<i128, Group>::new(), 0);
        for series in self.series().filter(|series| series.events.iter().any(|at| events[*at].lacks_zone)) {
            let rows = BTreeMap::from_iter(series.rows.iter().map(|row| ((row.point.written, row.point.values), row)));
            let Some((first, last)) = rows.values().next().zip(rows.values().next_back()) else { continue };
            let window = first.point.written.saturating_sub(MAX_EAST)..=last.point.written + MAX_WEST;
            let times = || series.events.iter().map(|at| events[*at].point.time);
            let Some(start) = times().filter(|time| window.contains(time)).min() else { continue };
            // Usage that leads up to these rows is compared too. It has no place in the next file of a steady series.
            let window = start.saturating_sub(MAX_EAST)..=*window.end();
            let near = Vec::from_iter(series.events.iter().filter(|at| window.contains(&events[**at].point.time)));
            size += near.len();
            let east = first.point.written as i128 - start as i128;
            let row_of = |at: &&usize| {
                let event = Some(&events[**at]).filter(|event| event.lacks_zone)?.point;
                let written = event.time.saturating_add_signed(east);
                // Daylight saving time may begin or end within the file.
                let (_, row) =
                    [written, written + HOUR, written.saturating_sub(HOUR)].into_iter().find_map(|time| {
                        rows.get_key_value(&(time, event.values))
                            .or_else(|| rows.range((time, 0)..(time + 1, 0)).next())
                    })?;
                Some((**at, row.line, row.point.values == event.values))
            };
            if differ_by_zone(first.point.time, start)
                && (-(MAX_WEST as i128)..=MAX_EAST as i128).contains(&east)
                && near.len() <= series.rows.len()
                && series.rows.iter().any(|row| row.is_new)
                && let Some(moved) = near.iter().map(row_of).collect::<Option<Vec<_>>>()
            {
                let group = groups.entry(east).or_default();
                group.equal += moved.iter().filter(|(.., is_equal)| *is_equal).count();
                group
                    .overlapped
                    .extend(moved.iter().filter(|it| !self.restated.contains_key(&it.0)).map(|it| (it.0, it.1)));
                group.flags.insert(format!("--was-zone {}", zone_name((east / SECOND as i128) as i32)));
            }
        }
        groups.into_values().map(|group| Group { size, ..group }).collect()
    }
}

/// The net quantity of each series and meter, by time and by day. It shows the rows that corrections have cancelled.
#[derive(Default)]
struct Balances(HashMap<u64, i128>);

impl Balances {
    const STEPS: [u128; 2] = [1, DAY];

    fn add(&mut self, entry: &Entry) {
        for (meter, step) in entry.meters().flat_map(|meter| Self::STEPS.map(|step| (meter, step))) {
            let sum = self.0.entry(Self::key(entry, meter, step)).or_default();
            *sum = sum.saturating_add(entry.quantities[meter]);
        }
    }

    fn is_cancelled(&self, entry: &Entry) -> bool {
        let is_zero = |step| entry.meters().all(|meter| self.0.get(&Self::key(entry, meter, step)) == Some(&0));
        entry.meters().next().is_some() && Self::STEPS.into_iter().any(is_zero)
    }

    fn key(entry: &Entry, meter: usize, step: u128) -> u64 {
        hash(&(entry.origin, &entry.dimensions, meter, step, entry.point.time / step))
    }
}

/// The meters that get a quantity from a row. `None` stands for those that count events.
fn readers(entry: &Entry) -> impl Iterator<Item = Option<usize>> {
    entry.meters().map(Some).chain(entry.is_counted.then_some(None))
}

fn total<'a>(entries: impl Iterator<Item = &'a Entry>) -> BTreeMap<Option<usize>, i128> {
    let mut sums = BTreeMap::<_, i128>::new();
    for (entry, meter) in entries.flat_map(|entry| readers(entry).map(move |meter| (entry, meter))) {
        let sum = sums.entry(meter).or_default();
        *sum = sum.saturating_add(meter.map_or(1, |at| entry.quantities[at]));
    }
    sums
}
