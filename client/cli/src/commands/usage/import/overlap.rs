//! Finds the rows of a file that are counted already, whichever way they came in and whatever other columns they had. A row is compared
//! with the counted events by its customer, type and time, and by what the meters read from it.

use super::Import;
use super::events::Source;
use super::missing::Missing;
use super::restated::Restated;
use super::reversal::Reversed;
use super::rows::{WRITTEN_TIME, has_only_date, is_derived};
use super::series::MAX_ZONE_SHIFT;
use crate::exit::Failure;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use tercet_core::billing::{Day, MeterSpec, customer_name};
use tercet_core::canonical::{self, Json};
use tercet_core::cloudevents;
use tercet_core::content::Content;
use tercet_core::ids::{EventKey, TenantId};
use tercet_core::quote::shown;
use tercet_core::time::WallMillis;

const MILLISECOND: u128 = 1_000_000;
pub(super) const SECOND: u128 = 1_000 * MILLISECOND;
pub(super) const MINUTE: u128 = 60 * SECOND;
pub(super) const DAY: u128 = 1_440 * MINUTE;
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
    /// Some counted events could not be compared in full, because they are erased or the nodes are too old.
    pub is_incomplete: bool,
    /// The hash of the key of the event that a row matches, unless both have the same key and values.
    pub pairs: HashMap<u64, u64>,
    /// The rows that repeat an earlier import in another time zone.
    pub moved: Vec<u64>,
    /// The rows that overlap an earlier import, with other quantities.
    pub changed: Vec<u64>,
    /// The lines that may restate erased usage.
    pub on_erased_days: Vec<u64>,
    pub restated: Restated,
    pub missing: Missing,
    pub reversed: Reversed,
    /// The lines that equal an earlier row with another written time, and may or may not be that row.
    pub colliding: Vec<u64>,
    /// The lines whose changed time makes them equal to a row of another import.
    pub merging: Vec<u64>,
    /// The hash of the file's keys, in any order.
    pub file: u64,
    /// The counted usage could be read.
    pub is_compared: bool,
    /// The counted events around the file's rows, by the hashes of their keys.
    pub compared: HashMap<u64, Compared>,
    /// The hashes of the keys of the file's rows that were counted in a race. They are compared as if they were new.
    pub sent: HashSet<u64>,
    /// Those rows, if they also repeat another counted event.
    pub doubled: Vec<u64>,
}

pub struct Compared {
    pub key: EventKey,
    pub customer: String,
    pub time: u128,
    /// It was counted while two imports ran, and no flag has decided about it.
    pub is_raced: bool,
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
    pub command: &'a Import,
    pub replaces: bool,
    /// After the rows were sent, the hashes of the keys that were counted before. The other events were counted in a race.
    pub before: Option<&'a HashSet<u64>>,
    /// The other rows of a race may come from a version of this file.
    pub has_other_version: bool,
    /// An earlier import is known to have read the same times in another zone.
    pub is_reread: bool,
}

impl<'a> Comparison<'a> {
    pub fn of(command: &'a Import) -> Self {
        Self {
            command,
            replaces: command.replace,
            before: None,
            has_other_version: true,
            is_reread: command.was.zone.is_some(),
        }
    }
}

/// The values by which a row and a counted event are compared.
pub(super) struct Usage {
    pub key: EventKey,
    pub customer: String,
    /// The hash of the usage's customer and event type.
    pub kind: u64,
    /// The usage's time, in nanoseconds since 1970.
    pub time: u128,
    /// For each meter, the hash of the values that it reads from the event.
    pub readings: Vec<Option<u64>>,
    /// The hashes of the name and value of each field in the event's data.
    fields: Vec<(u64, u64)>,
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
pub(super) struct Survey {
    pub days: BTreeMap<String, (Day, Day)>,
    /// Each customer's days, with those to which another time zone could have moved a row.
    pub near_days: BTreeMap<String, (Day, Day)>,
    /// Hashes that select the counted events worth comparing: each row's customer and type with its minute or day, the
    /// same with its ID, its key, and its version if it has an ID.
    pub marks: HashSet<u64>,
    /// The hash of the file's keys, in any order.
    pub file: u64,
    /// The finest precision of the file's times, as an index of [`PRECISIONS`].
    precision: Option<usize>,
}

/// The counted events that a row of the file could repeat.
#[derive(Default)]
pub(super) struct Counted {
    pub meters: Vec<MeterSpec>,
    /// The hash of the time and the readings of the events whose key is in the file, by the key's hash.
    same_key: HashMap<u64, u64>,
    /// The counted events whose key is not in the file. Each is removed when a row matches it, so that it matches only
    /// one row.
    events: Vec<Option<Usage>>,
    by_id: HashMap<u64, usize>,
    by_values: HashMap<u64, Vec<usize>>,
    /// The kind and time of the imported rows that are known to have had a time of day.
    timed: BTreeSet<(u64, u128)>,
    /// The sets of meters by which the events are compared.
    compared: BTreeSet<Vec<usize>>,
}

/// Calls `visit` with the number, the line and the event of each good row.
pub(super) fn each_row(
    mut source: Source,
    tenant: &TenantId,
    mut visit: impl FnMut(u64, u64, &Content),
) -> Result<(), Failure> {
    for number in 0.. {
        let next = source.next().map_err(|error| Failure::usage(format!("cannot read the file: {error}")))?;
        let Some(next) = next else { break };
        if let Ok((line, text)) = next
            && let Ok(content) = cloudevents::from_structured(tenant, text.as_bytes())
        {
            visit(number, line, &content);
        }
    }
    Ok(())
}

impl Survey {
    pub(super) fn of(source: Source, tenant: &TenantId) -> Result<Self, Failure> {
        let mut survey = Self::default();
        let shift = if matches!(source, Source::Csv(_)) { MAX_ZONE_SHIFT } else { 0 };
        each_row(source, tenant, |_, _, content| {
            let Some(row) = Usage::of(content, &[]) else { return };
            survey.file = survey.file.wrapping_add(hash(&row.key));
            survey.marks.extend(row.coarsened(MINUTE).map(|time| row.minute(time)));
            survey.marks.extend([row.minute(row.time / DAY * DAY), row.id(), hash(&row.key)]);
            survey.marks.extend((!is_derived(row.key.id())).then(|| row.version(content)));
            let precision = PRECISIONS.iter().rposition(|step| row.time.is_multiple_of(*step));
            survey.precision = survey.precision.into_iter().chain(precision).min();
            for (days, shift) in [(&mut survey.days, 0), (&mut survey.near_days, shift)] {
                let [first, last] = [row.time.saturating_sub(shift), row.time + shift].map(|it| Day::of(millis(it)));
                let days = days.entry(row.customer.clone()).or_insert((first, last));
                *days = (days.0.min(first), days.1.max(last));
            }
        })?;
        Ok(survey)
    }

    pub fn has_key(&self, key: &EventKey) -> bool {
        self.marks.contains(&hash(key))
    }

    pub fn is_near(&self, customer: &str, time: u128) -> bool {
        self.near_days.get(customer).is_some_and(|(first, last)| (*first..=*last).contains(&Day::of(millis(time))))
    }
}

impl Counted {
    pub fn is_empty(&self) -> bool {
        self.same_key.is_empty() && self.events.is_empty()
    }

    pub(super) fn add(&mut self, survey: &Survey, content: &Content) {
        let Some(event) = Usage::of(content, &self.meters) else { return };
        if attribute(content, WRITTEN_TIME).is_some() && !has_only_date(content) {
            self.timed.insert((event.kind, event.time));
        }
        if survey.has_key(&event.key) {
            self.same_key.insert(hash(&event.key), hash(&(event.kind, event.time, &event.readings)));
            return;
        }
        let times = BTreeSet::from(event.coarsened(PRECISIONS[survey.precision.unwrap_or(0)]));
        let has_id = !is_derived(event.key.id()) && survey.marks.contains(&event.id());
        let read = (0..self.meters.len()).filter(|at| event.readings[*at].is_some());
        let meters = compared_meters(&self.meters, read);
        if meters.is_empty() || !(has_id || times.iter().any(|time| survey.marks.contains(&event.minute(*time)))) {
            return;
        }
        let at = self.events.len();
        self.by_id.extend(has_id.then(|| (event.id(), at)));
        times.into_iter().for_each(|time| self.by_values.entry(event.values(time, &meters)).or_default().push(at));
        self.compared.insert(meters);
        self.events.push(Some(event));
    }

    /// Matches the file's rows against the counted events. Two busy servers produce some equal rows by chance, so a
    /// doubtful match counts only if half of the rows match, or a consecutive run does, as when two exports overlap.
    pub(super) fn compare(mut self, source: Source, tenant: &TenantId) -> Result<Overlap, Failure> {
        let (mut overlap, mut doubtful, mut matches) = (Overlap::default(), Overlap::default(), Vec::new());
        let mut first_rows = HashMap::new();
        each_row(source, tenant, |number, line, content| {
            let Some(row) = Usage::of(content, &self.meters) else { return };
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
            let is_zero = is_zero(content, &self.meters);
            overlap.zeros.extend(is_zero.then_some(number));
            let has_ids = !is_derived(row.key.id()) && !is_derived(event.key.id());
            let has_same_id = has_ids && row.key.id() == event.key.id();
            let fields: HashMap<_, _> = event.fields.iter().copied().collect();
            let is_other = |(name, value): &(u64, u64)| fields.get(name).is_some_and(|other| other != value);
            let differs = row.time != event.time || row.fields.iter().any(is_other);
            if has_same_id && !differs && row.readings == event.readings {
                overlap.pairs.insert(number, hash(&event.key));
                return overlap.certain.extend([number]);
            }
            let is_doubtful = !has_same_id && (differs || has_ids);
            let found = if is_doubtful { &mut doubtful } else { &mut overlap };
            found.likely.insert(number);
            found.pairs.insert(number, hash(&event.key));
            if !is_zero && found.examples.len() < MAX_EXAMPLES {
                let (time, id, source) =
                    (millis(event.time).to_rfc3339(), shown(event.key.id()), shown(event.key.source()));
                found.examples.push(format!("line {line}: {} at {time}, counted as {id} from {source}", row.customer));
            }
        })?;
        if is_beyond_chance(&matches) {
            overlap.likely.extend(doubtful.likely);
            overlap.pairs.extend(doubtful.pairs);
            overlap.examples.extend(doubtful.examples);
            overlap.examples.truncate(MAX_EXAMPLES);
        }
        Ok(overlap)
    }

    fn take_match(&mut self, row: &Usage) -> Option<Usage> {
        let shares_values = |event: &mut Usage| {
            let mut both = row.readings.iter().zip(&event.readings).filter(|(one, other)| one.and(**other).is_some());
            both.all(|(one, other)| one == other)
        };
        if let Some(event) = self.by_id.get(&row.id()).and_then(|at| self.events[*at].take_if(shares_values)) {
            return Some(event);
        }
        // A row at midnight may be a date, and stand for its whole day. It does not if later rows follow it before this one.
        let midnight = (row.kind, row.time / DAY * DAY);
        let mut before = self.timed.range(midnight..(row.kind, row.time));
        let is_timed = before.next() == Some(&midnight) && before.next().is_some();
        for time in PRECISIONS.into_iter().filter(|step| *step < DAY || !is_timed).flat_map(|step| row.coarsened(step))
        {
            for meters in &self.compared {
                let Some(candidates) = self.by_values.get_mut(&row.values(time, meters)) else { continue };
                while let Some(at) = candidates.pop() {
                    if let Some(event) = self.events[at].take() {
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

impl Usage {
    /// Extracts the values to compare. Returns `None` for an event without a customer or a time, which no meter counts.
    pub fn of(content: &Content, meters: &[MeterSpec]) -> Option<Self> {
        let customer = customer_name(attribute(content, "subject")?).ok()?;
        let reading = |meter: &MeterSpec| meter.read(content).ok()?.map(|it| hash(&(it.quantity.0, it.dimensions)));
        let mut fields = Vec::new();
        if !meters.is_empty()
            && let Ok(Json::Object(members)) = canonical::parse(&content.payload)
        {
            for (name, value) in &members {
                if let Json::Number(text) | Json::String(text) = value {
                    fields.push((hash(&name.to_lowercase()), hash(&text.to_lowercase())));
                }
            }
        }
        Some(Self {
            key: content.key.clone(),
            kind: hash(&(&customer, attribute(content, "type"))),
            customer,
            time: nanos(attribute(content, "time")?)?,
            readings: meters.iter().map(reading).collect(),
            fields,
        })
    }

    /// Returns this time truncated and rounded to `step`, since a spreadsheet may do either. A date is only ever
    /// truncated.
    fn coarsened(&self, step: u128) -> [u128; 2] {
        [self.time, self.time + step % DAY / 2].map(|time| time / step * step)
    }

    fn minute(&self, time: u128) -> u64 {
        hash(&(self.kind, time / MINUTE))
    }

    pub fn id(&self) -> u64 {
        hash(&(self.kind, self.key.id()))
    }

    pub fn version(&self, content: &Content) -> u64 {
        hash(&(&self.key, self.time, &content.payload))
    }

    fn values(&self, time: u128, meters: &[usize]) -> u64 {
        hash(&(self.kind, time, Vec::from_iter(meters.iter().map(|at| (at, self.readings[*at])))))
    }
}

/// Whether an event adds nothing to any meter.
pub(super) fn is_zero(event: &Content, meters: &[MeterSpec]) -> bool {
    meters.iter().filter_map(|it| it.read(event).ok()?).all(|it| it.quantity.0 == 0)
}

pub(super) fn attribute<'a>(content: &'a Content, name: &str) -> Option<&'a str> {
    content.attributes.iter().find(|it| it.0 == name).map(|it| it.1.as_str())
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
