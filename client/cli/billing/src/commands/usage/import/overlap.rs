//! Finds the rows of a file that are counted already, whichever way they came in and whatever other columns they had. A row is compared
//! with the counted events by its customer, type and time, and by what the meters read from it.

use super::entry::Entry;
use super::events::Source;
use super::history::Event;
use super::labels::SideBySide;
use super::missing::Missing;
use super::restated::Restated;
use super::reversal::Reversed;
use crate::commands::usage::counted::{Days, attribute};
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use tercet_cli_kit::exit::Failure;
use tercet_core::billing::{Day, MeterSpec};
use tercet_core::cloudevents;
use tercet_core::content::Content;
use tercet_core::ids::TenantId;
use tercet_core::quote::shown;
use tercet_core::time::WallMillis;

const MILLISECOND: u128 = 1_000_000;
pub(super) const SECOND: u128 = 1_000 * MILLISECOND;
pub(super) const MINUTE: u128 = 60 * SECOND;
pub const DAY: u128 = 1_440 * MINUTE;
/// Time zones differ by a multiple of `ZONE_STEP`, and by at most `MAX_ZONE_SHIFT`.
pub(super) const ZONE_STEP: u128 = 15 * MINUTE;
pub(super) const MAX_ZONE_SHIFT: u128 = 26 * 60 * MINUTE;
/// The precisions in which exports write times, in nanoseconds.
const PRECISIONS: [u128; 5] = [1, MILLISECOND, SECOND, MINUTE, DAY];
/// This many consecutive matching rows are not a coincidence. Exports overlap at their ends, so fewer suffice there.
const RUN: usize = 10;
const END_RUN: usize = 3;
pub(super) const MAX_EXAMPLES: usize = 5;

/// The rows of a file that are counted already. Rows are numbered from 0 in file order, including bad ones.
#[derive(Default)]
pub struct Overlap {
    /// The rows that are counted under the same ID, with the same values.
    pub certain: HashSet<u64>,
    /// The rows that match a counted event with a different ID.
    pub likely: HashSet<u64>,
    /// The rows that match an event, but add nothing to any meter and so cannot count twice.
    pub zeros: HashSet<u64>,
    /// Descriptions of some of the `likely` rows, for the user.
    pub examples: Vec<String>,
    /// Some counted events could not be compared in full, because they are erased.
    pub is_incomplete: bool,
    /// The hash of the key of the event that a row matches, unless both have the same key and values.
    pub pairs: HashMap<u64, u64>,
    /// The new rows that collide with an earlier row which has their quantities, as under another `--zone`.
    pub moved: Vec<u64>,
    /// The other new rows that collide with one.
    pub changed: Vec<u64>,
    /// The lines that may restate erased usage.
    pub on_erased_days: Vec<u64>,
    pub restated: Restated,
    /// With `--replace`, descriptions of the rows that would each take back several which differ in another column.
    pub merging: Vec<String>,
    /// The earlier rows that the file lacks: those that stop the import, and the others.
    pub missing: Missing,
    pub kept: Missing,
    /// The number of earlier rows with IDs at the start of one of the file's days. A release before 0.4.0 may have imported them as dates.
    pub at_midnight: u64,
    pub reversed: Reversed,
    /// The lines that equal an earlier row with another written time, and may or may not be that row.
    pub undecided: Vec<u64>,
    /// An earlier import read the file's times in another zone, so only the written times are comparable.
    pub is_reread: bool,
    /// Some of the overlap differs in a text column or the source, and so may be another export.
    pub has_other_labels: bool,
    /// The counted usage could be read.
    pub is_compared: bool,
    /// The hashes of the keys of the file's rows that were counted in a race. They are compared as if they were new.
    pub sent: HashSet<u64>,
    /// Those rows, if they also repeat another counted event.
    pub doubled: Vec<u64>,
}

impl Overlap {
    /// Whether no counted event has the row's key or its values.
    pub fn is_new(&self, row: u64) -> bool {
        !self.pairs.contains_key(&row) && !self.certain.contains(&row) && !self.likely.contains(&row)
    }
}

/// How a file is compared with the counted usage.
#[derive(Clone, Copy)]
pub struct Comparison<'a> {
    pub replaces: bool,
    /// After the rows were sent, the hashes of the keys that were counted before. The other events were counted in a race.
    pub before: Option<&'a HashSet<u64>>,
    /// The other rows of a race may come from a version of this file.
    pub has_other_version: bool,
}

/// How a row matches a counted event: by key, by values, or not at all.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Match {
    Key,
    Values,
    None,
}

/// The summary that a first pass over the file collects.
#[derive(Default)]
pub struct Survey {
    /// Each customer's first and last time, in UTC or as written.
    pub periods: BTreeMap<String, (u128, u128)>,
    pub is_csv: bool,
    pub has_dates: bool,
    pub has_ids: bool,
    /// Hashes that select the counted events worth comparing: each row's customer and type with its minute or day, its slots, its ID,
    /// its key, and if it has an ID, its version and its key with its time.
    pub marks: HashSet<u64>,
    /// The hash of the file's keys, in any order.
    pub file: u64,
    /// The finest precision of the file's times, as an index of [`PRECISIONS`].
    pub precision: Option<usize>,
}

/// The counted events that a row of the file could repeat.
#[derive(Default)]
pub(super) struct Counted {
    pub meters: Vec<MeterSpec>,
    /// The hash of the time and the readings of the events whose key is in the file, by the key's hash.
    same_key: HashMap<u64, u64>,
    /// The counted events whose key is not in the file. Each is removed when a row matches it, so that it matches only
    /// one row.
    events: Vec<Option<Entry>>,
    by_id: HashMap<u64, usize>,
    by_values: HashMap<u64, Vec<usize>>,
    /// How many events each series has at each midnight.
    at_midnight: HashMap<(u64, u128), u64>,
    pub side_by_side: SideBySide,
    /// The sets of meters by which the events are compared.
    compared: BTreeSet<Vec<usize>>,
}

/// Calls `visit` with the number, the line, the event and the entry of each good row.
pub fn each_row(
    mut source: Source,
    tenant: &TenantId,
    mut visit: impl FnMut(u64, u64, &Content, Entry),
) -> Result<(), Failure> {
    for number in 0.. {
        let next = source.next().map_err(|error| Failure::usage(format!("cannot read the file: {error}")))?;
        let Some(next) = next else { break };
        if let Ok((line, text)) = next
            && let Ok(content) = cloudevents::from_structured(tenant, text.as_bytes())
            && let Some(mut row) = Entry::of(&content)
        {
            // The event of a row with an ID does not record that it had only a date.
            row.is_date |= matches!(&source, Source::Csv(rows) if rows.is_date);
            visit(number, line, &content, row);
        }
    }
    Ok(())
}

impl Survey {
    pub fn of(source: Source, tenant: &TenantId) -> Result<Self, Failure> {
        let mut survey = Self { is_csv: matches!(source, Source::Csv(_)), ..Self::default() };
        each_row(source, tenant, |_, _, content, row| {
            let key = hash(&row.key);
            survey.file = survey.file.wrapping_add(key);
            survey.has_dates |= row.is_date;
            survey.marks.extend(row.coarsened(MINUTE).map(|time| row.minute(time)));
            survey.marks.extend([row.minute(row.time / DAY * DAY), key].into_iter().chain(row.slots(true)));
            if row.has_id {
                survey.has_ids = true;
                survey.marks.extend([row.id(), row.version(content), hash(&(key, row.time))]);
            }
            let precision =
                PRECISIONS.iter().rposition(|step| row.time.is_multiple_of(*step) && (*step < DAY || row.is_date));
            survey.precision = survey.precision.into_iter().chain(precision).min();
            let (first, last) = survey.periods.entry(row.customer.clone()).or_insert((row.time, row.time));
            (*first, *last) = (row.time.min(row.local()).min(*first), row.time.max(row.local()).max(*last));
        })?;
        Ok(survey)
    }

    pub fn days(&self, margin: u128) -> Days {
        let days =
            |&(first, last): &(u128, u128)| [first.saturating_sub(margin), last + margin].map(|it| Day::of(millis(it)));
        self.periods.iter().map(|(customer, period)| (customer.clone(), days(period).into())).collect()
    }

    pub fn is_near(&self, event: &Entry, margin: u128) -> bool {
        let days = |&(first, last): &(u128, u128)| first.saturating_sub(margin) / DAY..=(last + margin) / DAY;
        self.periods.get(&event.customer).is_some_and(|period| days(period).contains(&(event.time / DAY)))
    }

    pub fn has_id(&self, event: &Entry) -> bool {
        event.has_id && (self.marks.contains(&event.id()) || self.marks.contains(&hash(&event.key)))
    }

    pub fn has_row(&self, Event { key, entry, content, .. }: &Event) -> bool {
        self.marks.contains(key) && (!entry.has_id || self.marks.contains(&entry.version(content)))
    }

    pub fn has_slot(&self, event: &Entry) -> bool {
        event.slots(false).any(|slot| self.marks.contains(&slot))
    }

    pub fn may_repeat(&self, Event { key, entry, .. }: &Event) -> bool {
        let has_minute = |time: &u128| self.marks.contains(&entry.minute(*time));
        self.marks.contains(key) || self.has_id(entry) || self.times(entry).iter().any(has_minute)
    }

    /// The times that an event would have in this file.
    fn times(&self, event: &Entry) -> [u128; 2] {
        event.coarsened(PRECISIONS[self.precision.unwrap_or(0)])
    }
}

impl Counted {
    pub fn is_empty(&self) -> bool {
        self.same_key.is_empty() && self.events.is_empty()
    }

    pub fn add(&mut self, survey: &Survey, event: Entry) {
        if event.time.is_multiple_of(DAY) {
            *self.at_midnight.entry((event.series(), event.time)).or_default() += 1;
        }
        if survey.marks.contains(&hash(&event.key)) {
            self.same_key.insert(hash(&event.key), hash(&(event.kind, event.time, &event.readings)));
            return;
        }
        let read = (0..self.meters.len()).filter(|at| event.readings[*at].is_some());
        let meters = compared_meters(&self.meters, read);
        if meters.is_empty() {
            return;
        }
        let (at, times) = (self.events.len(), BTreeSet::from(survey.times(&event)));
        self.by_id.extend(event.has_id.then(|| (event.id(), at)));
        times.into_iter().for_each(|time| self.by_values.entry(event.values(time, &meters)).or_default().push(at));
        self.compared.insert(meters);
        self.events.push(Some(event));
    }

    /// Matches the file's rows against the counted events. Two busy servers produce some equal rows by chance, so a
    /// doubtful match counts only if half of the rows match, or a consecutive run does, as when two exports overlap.
    pub fn compare(mut self, source: Source, tenant: &TenantId, overlap: &mut Overlap) -> Result<(), Failure> {
        let (mut doubtful, mut matches, mut first_rows) = (Overlap::default(), Vec::new(), HashMap::new());
        each_row(source, tenant, |number, line, content, row| {
            let row = row.read(content, &self.meters);
            let values = hash(&(row.kind, row.time, &row.readings));
            if let Some(counted) = self.same_key.get(&hash(&row.key)) {
                matches.push(Match::Key);
                overlap.pairs.extend((*counted != values).then(|| (number, hash(&row.key))));
                return overlap.certain.extend((*counted == values).then_some(number));
            }
            // A second row with the same key is the same event, so it is classified like the first.
            if let Some(first) = first_rows.get(&hash(&row.key)) {
                for rows in [&mut overlap.certain, &mut overlap.likely, &mut overlap.zeros, &mut doubtful.likely] {
                    if rows.contains(first) {
                        rows.insert(number);
                    }
                }
                return;
            }
            let event = self.take_match(&row);
            matches.push(if event.is_some() { Match::Values } else { Match::None });
            let Some(event) = event else { return };
            first_rows.insert(hash(&row.key), number);
            let is_zero = row.is_zero();
            overlap.zeros.extend(is_zero.then_some(number));
            let has_ids = row.has_id && event.has_id;
            let has_same_id = has_ids && row.key.id() == event.key.id();
            let differs = row.time != event.time || row.has_other_fields(&event);
            if has_same_id && !differs && row.readings == event.readings {
                overlap.pairs.insert(number, hash(&event.key));
                return overlap.certain.extend([number]);
            }
            // Two systems' exports share small counts by chance. An event with an ID may be the row's request, sent directly.
            let is_other_system = !row.has_id && !event.has_id && row.dimensions[0] != event.dimensions[0];
            let is_doubtful = !has_same_id && (differs || has_ids || is_other_system);
            let found = if is_doubtful { &mut doubtful } else { &mut *overlap };
            found.has_other_labels |= row.source() != event.source();
            found.likely.insert(number);
            found.pairs.insert(number, hash(&event.key));
            if !is_zero && found.examples.len() < MAX_EXAMPLES {
                let (time, id, source) =
                    (millis(event.time).to_rfc3339(), shown(event.key.id()), shown(event.key.source()));
                found.examples.push(format!("line {line}: {} at {time}, counted as {id} from {source}", row.customer));
            }
        })?;
        if is_beyond_chance(&matches) {
            overlap.has_other_labels |= doubtful.has_other_labels;
            overlap.likely.extend(doubtful.likely);
            overlap.pairs.extend(doubtful.pairs);
            overlap.examples.extend(doubtful.examples);
            overlap.examples.truncate(MAX_EXAMPLES);
        }
        Ok(())
    }

    fn take_match(&mut self, row: &Entry) -> Option<Entry> {
        let shares_values = |event: &mut Entry| {
            let mut both = row.readings.iter().zip(&event.readings).filter(|(one, other)| one.and(**other).is_some());
            both.all(|(one, other)| one == other)
        };
        if let Some(event) = self.by_id.get(&row.id()).and_then(|at| self.events[*at].take_if(shares_values)) {
            return Some(event);
        }
        // Where the spelling is not recorded, midnight may have been a date. A single row with another ID is an hour's usage.
        let is_hour = |it: &Entry| it.has_id && row.has_id && self.at_midnight.get(&(it.series(), it.time)) == Some(&1);
        for (step, time) in PRECISIONS.into_iter().flat_map(|step| row.coarsened(step).map(|time| (step, time))) {
            let fits = |event: &Entry| {
                (step < DAY || event.is_date || !event.is_recorded && !is_hour(event))
                    && !(self.same_key.is_empty() && self.side_by_side.separates(row, event))
                    && !self.side_by_side.separates_sources(row, event)
            };
            for meters in &self.compared {
                let Some(candidates) = self.by_values.get_mut(&row.values(time, meters)) else { continue };
                while let Some(at) = candidates.iter().rposition(|at| self.events[*at].as_ref().is_none_or(fits)) {
                    if let Some(event) = self.events[candidates.remove(at)].take() {
                        return Some(event);
                    }
                }
            }
        }
        None
    }
}

/// Chooses among the meters that `read` an event: the required ones if there are any, because every valid row has their quantities.
pub(super) fn compared_meters(meters: &[MeterSpec], read: impl Iterator<Item = usize>) -> Vec<usize> {
    let (optional, required): (Vec<_>, Vec<_>) = read.partition(|at| meters[*at].optional);
    if required.is_empty() { optional } else { required }
}

/// Whether the rows that match counted events are too many, or too close together, to be a coincidence.
pub(super) fn is_beyond_chance(rows: &[Match]) -> bool {
    let runs = Vec::from_iter(rows.split(|row| *row == Match::None));
    let is_long = |(at, run): (usize, &&[Match])| {
        run.contains(&Match::Values) && run.len() >= if at == 0 || at + 1 == runs.len() { END_RUN } else { RUN }
    };
    let count = |kind| rows.iter().filter(|row| **row == kind).count();
    runs.iter().enumerate().any(is_long) || count(Match::Values) >= count(Match::None)
}

impl Entry {
    /// Returns this time truncated and rounded to `step`, since a spreadsheet may do either. A date is only ever
    /// truncated.
    fn coarsened(&self, step: u128) -> [u128; 2] {
        [self.time, self.time + step % DAY / 2].map(|time| time / step * step)
    }

    fn minute(&self, time: u128) -> u64 {
        hash(&(self.kind, time / MINUTE))
    }

    fn values(&self, time: u128, meters: &[usize]) -> u64 {
        hash(&(self.kind, time, Vec::from_iter(meters.iter().map(|at| (at, self.readings[*at])))))
    }
}

/// The event's source, or nothing if that is the importer's default, which differs by customer.
pub(super) fn source(event: &Content) -> &str {
    let [event_type, customer] = ["type", "subject"].map(|name| attribute(event, name).unwrap_or_default());
    Some(event.key.source()).filter(|it| *it != tercet::import_source(event_type, customer)).unwrap_or_default()
}

/// Reads an RFC 3339 time as nanoseconds since 1970.
pub(super) fn nanos(time: &str) -> Option<u128> {
    let fraction = time.split_once('.').map_or("", |it| it.1).chars().take_while(char::is_ascii_digit);
    let nanos: u128 = format!("{:0<6}", String::from_iter(fraction.skip(3).take(6))).parse().ok()?;
    Some(u128::from(WallMillis::from_rfc3339(time)?.0) * MILLISECOND + nanos)
}

pub(super) fn millis(nanos: u128) -> WallMillis {
    WallMillis((nanos / MILLISECOND) as u64)
}

pub(super) fn hash(value: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}
