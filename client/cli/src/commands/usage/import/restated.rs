//! Finds the rows of earlier CSV imports that a file restates: it has their customer and time, with other quantities or in another zone.
//! This file sorts both into series and sets aside the usage that can be told apart. `series.rs` compares the times.

use super::events::Source;
use super::overlap::{Comparison, MAX_EXAMPLES, MINUTE, Overlap, SECOND, attribute, each_row, hash, millis, nanos};
use super::renamed::{SOURCE, Search};
use super::reversal::reversal;
use super::rows::{WRITTEN_TIME, has_only_date, is_derived};
use super::series::{self, Point, Row, differ_by_zone};
use crate::exit::Failure;
use crate::sheet::{numbers, times};
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use tercet::import::Prepared;
use tercet_core::billing::{MeterSpec, Quantity};
use tercet_core::canonical::{self, Json};
use tercet_core::content::Content;
use tercet_core::ids::TenantId;
use tercet_core::quote::escape;

/// The hashes of a field's name and value.
pub(super) type Field = (u64, u64);

/// The rows of earlier imports that a file restates.
#[derive(Default)]
pub struct Restated {
    pub count: u64,
    /// Their total quantities, in words.
    pub total: String,
    pub examples: Vec<String>,
    /// With `--replace`, the events that take them back. A row that cannot be taken back has none.
    pub reversals: Vec<Prepared>,
    /// How many other imported rows lie between the file's rows, and are not in it.
    pub kept: u64,
}

/// The rows of earlier imports around the file's times.
pub(super) struct Earlier<'a> {
    pub how: Comparison<'a>,
    pub events: Vec<Entry>,
    /// The text of the dimensions of the `events`.
    pub names: HashMap<Field, (String, String)>,
    /// The keys of the file's rows that are counted, and are compared as if they were new.
    pub sent: HashSet<u64>,
    /// With `--replace`, the content of each of the `events`.
    contents: Vec<Content>,
}

/// How a counted event relates to the file.
pub(super) struct Place {
    /// The file has its source and ID.
    pub has_key: bool,
    /// The file has its ID.
    pub has_id: bool,
    /// It was counted after [`Comparison::since`].
    pub is_recent: bool,
}

/// A row of the file or of an earlier import.
#[derive(Clone)]
pub(super) struct Entry {
    key: u64,
    has_id: bool,
    /// It is an earlier row whose ID is not in the file.
    has_other_id: bool,
    /// The hash of its ID, unless that may only number the rows.
    pub unique_id: Option<u64>,
    /// An earlier release imported it, and may have applied a `--zone`.
    pub lacks_zone: bool,
    /// The hash of its customer and type.
    pub origin: u64,
    /// Its source, and then its dimensions.
    pub dimensions: Vec<Field>,
    /// The `dimensions` that `--was` names. They do not tell it apart from the file.
    pub former: Vec<Field>,
    /// Its fields that are neither numbers nor times.
    labels: Vec<Field>,
    /// The quantity for each meter. It is 0 for a meter that counts events.
    pub quantities: Vec<i128>,
    /// A meter counts it as one event.
    pub is_counted: bool,
    pub point: Point,
}

#[derive(Default)]
pub(super) struct Series {
    pub rows: Vec<Row>,
    /// The meters for which some row has a quantity.
    meters: BTreeSet<usize>,
    /// The new rows with negative quantities.
    corrections: Vec<Entry>,
    /// The indexes of the earlier rows that the file does not repeat.
    pub events: Vec<usize>,
    /// With `--replace`, the rows that were matched with an earlier version of themselves.
    pairs: Vec<Pair>,
}

struct Pair {
    number: u64,
    line: u64,
    event: usize,
    is_revised: bool,
}

#[derive(Default)]
pub(super) struct File {
    /// The series by origin and dimensions.
    pub series: HashMap<u64, BTreeMap<Vec<Field>, Series>>,
    /// The earlier rows that a row of the file stands for.
    pub repeated: HashSet<usize>,
    /// Those of them that have another source than that row.
    pub from_other_source: HashSet<usize>,
    /// The labels of earlier rows that the file does not have.
    foreign: HashSet<Field>,
    /// Its IDs do not identify usage: it has none, or repeats earlier rows under other IDs.
    lacks_ids: bool,
}

impl File {
    /// Whether IDs tell an earlier row apart from the file.
    pub fn has_other_ids(&self, event: &Entry) -> bool {
        event.has_other_id && !self.lacks_ids
    }
}

impl<'a> Earlier<'a> {
    pub fn new(how: Comparison<'a>) -> Self {
        Self { how, events: Vec::new(), names: HashMap::new(), sent: HashSet::new(), contents: Vec::new() }
    }

    pub fn add(&mut self, place: Place, meters: &[MeterSpec], content: Content) {
        let (was, source, has_id) = (&self.how.command.was, source(&content), !is_derived(content.key.id()));
        let is_imported = !has_id || source.is_empty() || place.has_id || was.names(SOURCE, source);
        if !is_imported || place.has_key && !(has_id && self.how.replaces) {
            return;
        }
        let Some((mut event, names)) = Entry::with_names(&content, meters) else { return };
        for (field, (name, value)) in event.dimensions.iter().zip(names) {
            if was.names(&name, &value) {
                event.former.push(*field);
                event.labels.retain(|label| label.0 != hash(&name.to_lowercase()));
            }
            self.names.insert(*field, (name, value));
        }
        if let Some(zone) = was.zone.filter(|_| event.lacks_zone) {
            let east = i128::from(zone.east_at((event.point.time / SECOND) as i64)) * SECOND as i128;
            (event.point.written, event.lacks_zone) = (event.point.time.saturating_add_signed(east), false);
        }
        event.has_other_id = has_id && !place.has_id;
        event.point.is_concurrent = place.is_recent && self.how.has_other_version;
        self.events.push(event);
        self.contents.extend(self.how.replaces.then_some(content));
    }

    pub fn compare(
        &self,
        open: impl Fn() -> Result<Source, Failure>,
        tenant: &TenantId,
        meters: &[MeterSpec],
        overlap: &mut Overlap,
    ) -> Result<(), Failure> {
        if self.events.is_empty() {
            return Ok(());
        }
        let file = self.read(open()?, tenant, meters, overlap)?;
        // `restated` maps an earlier row's index to the line that restates it, and to whether that line is new.
        let (mut restated, mut between) = (BTreeMap::new(), HashSet::new());
        for series in file.series.values().flat_map(BTreeMap::values) {
            let others = self.labels_of_other_exports(&file, series);
            let is_own = |at: &usize| !self.events[*at].labels.iter().any(|label| others.contains(label));
            for pair in series.pairs.iter().filter(|pair| is_own(&pair.event)) {
                let was_likely = overlap.likely.remove(&pair.number);
                if pair.is_revised {
                    overlap.certain.remove(&pair.number);
                    restated.insert(pair.event, (pair.line, true));
                } else if was_likely {
                    overlap.certain.insert(pair.number);
                }
            }
            let events = Vec::from_iter(self.candidates(&file, series, meters).into_iter().filter(is_own));
            if events.is_empty() {
                continue;
            }
            let points = Vec::from_iter(events.iter().map(|at| self.events[*at].point));
            let found = series::compare(&series.rows, &points, self.how.replaces);
            let mut corrected = HashMap::new();
            for (at, row) in found.events {
                restated.insert(events[at], (row.line, row.is_new));
                corrected.insert(points[at].time, (row.line, false));
            }
            let period = series::period(&series.rows);
            for (at, point) in events.into_iter().zip(points) {
                // A correction is taken back with the row that it corrects.
                if let Some(row) = corrected.get(&point.time).filter(|_| point.is_negative) {
                    restated.entry(at).or_insert(*row);
                }
                between.extend(period.contains(&point.time).then_some(at));
            }
            overlap.moved.extend(found.moved);
            overlap.changed.extend(found.changed);
        }
        overlap.renamed =
            Search { earlier: self, file: &file, restated: &restated, tenant, meters }.run(&open, overlap)?;
        if self.how.replaces || !restated.is_empty() {
            let reverse = |(at, (line, _)): (&usize, &(u64, bool))| reversal(self.contents.get(*at)?, *line, meters);
            overlap.restated = Restated {
                count: restated.len() as u64,
                total: describe(&sum(restated.keys().map(|at| &self.events[*at]), meters), meters),
                examples: self.examples(&restated, open()?, tenant, meters)?,
                reversals: restated.iter().filter_map(reverse).collect(),
                kept: between.iter().filter(|at| !restated.contains_key(at)).count() as u64,
            };
        }
        Ok(())
    }

    /// Sorts the rows of the file, and the earlier rows that it does not repeat, into series.
    fn read(
        &self,
        source: Source,
        tenant: &TenantId,
        meters: &[MeterSpec],
        overlap: &Overlap,
    ) -> Result<File, Failure> {
        let by_key: HashMap<_, _> = self.events.iter().enumerate().map(|(at, event)| (event.key, at)).collect();
        let foreign = self.events.iter().flat_map(|event| &event.labels).copied().collect();
        let (mut file, mut names) = (File { foreign, ..File::default() }, HashSet::new());
        each_row(source, tenant, |number, line, content| {
            let Some(row) = Entry::of(content, meters) else { return };
            let (paired, is_new) = (overlap.pairs.get(&number), overlap.is_new(number));
            let earlier = by_key.get(paired.unwrap_or(&row.key)).map(|at| (*at, &self.events[*at]));
            let series = file.series.entry(row.origin).or_default().entry(row.dimensions.clone()).or_default();
            if let Some((at, event)) = earlier {
                file.repeated.insert(at);
                file.lacks_ids |= event.has_other_id;
                file.from_other_source.extend((!event.has_source_of(&row)).then_some(at));
                // If both are counted, one must be taken back even if they are equal.
                let is_sent = self.sent.contains(&row.key);
                if self.how.replaces && (is_sent || row.is_version_of(event)) {
                    series.pairs.push(Pair { number, line, event: at, is_revised: is_sent || row.revises(event) });
                }
            }
            file.lacks_ids |= !row.has_id;
            names.extend(row.labels.iter().map(|(name, _)| *name));
            for label in &row.labels {
                file.foreign.remove(label);
            }
            series.rows.push(Row { number, line, is_new, point: row.point });
            series.meters.extend(row.meters());
            series.corrections.extend((is_new && row.point.is_negative && !self.how.replaces).then_some(row));
        })?;
        file.foreign.retain(|(name, _)| names.contains(name));
        for (at, event) in self.events.iter().enumerate().filter(|(at, _)| !file.repeated.contains(at)) {
            let Some(all) = file.series.get_mut(&event.origin) else { continue };
            if let Some(series) = all.get_mut(&event.dimensions).filter(|_| event.former.is_empty()) {
                series.events.push(at);
                continue;
            }
            let alike = all.iter_mut().filter(|(own, _)| event.differences(own).next().is_none());
            alike.for_each(|(_, series)| series.events.push(at));
        }
        Ok(file)
    }

    /// A label such as `server=b` names another export if it was counted beside the file's own rows. A label such as `status=partial`
    /// occurs only where the file has changed.
    fn labels_of_other_exports(&self, file: &File, series: &Series) -> HashSet<Field> {
        let events = || series.events.iter().map(|at| &self.events[*at]);
        let times = |is_new| series.rows.iter().filter(move |row| row.is_new == is_new).map(|row| row.point.time);
        let (repeated_until, changed) = (times(false).max(), times(true).collect::<HashSet<_>>());
        let is_foreign = |label: &Field| file.foreign.contains(label);
        let own = events().filter(|it| !it.labels.is_empty() && !it.labels.iter().any(is_foreign));
        let own: HashSet<_> = own.map(|it| it.point.time).collect();
        let is_beside = |time| own.contains(&time) || Some(time) <= repeated_until && !changed.contains(&time);
        events().filter(|it| is_beside(it.point.time)).flat_map(|it| &it.labels).copied().filter(is_foreign).collect()
    }

    /// The earlier rows of a series that still count, and that neither IDs nor meters tell apart from the file.
    fn candidates(&self, file: &File, series: &Series, meters: &[MeterSpec]) -> Vec<usize> {
        let events = || series.events.iter().map(|at| &self.events[*at]);
        let mut by_time = HashMap::<u128, Vec<&Entry>>::new();
        events().chain(&series.corrections).for_each(|it| by_time.entry(it.point.time).or_default().push(it));
        let counts_events = meters.iter().any(|meter| meter.quantity.is_none());
        by_time.retain(|_, entries| {
            sum(entries.iter().copied(), meters).iter().any(|sum| *sum != 0)
                || counts_events && entries.iter().all(|it| !it.point.is_negative)
        });
        let is_candidate = |event: &Entry| {
            let own = BTreeSet::from_iter(event.meters());
            by_time.contains_key(&event.point.time)
                && !file.has_other_ids(event)
                && (own.is_empty() || series.meters.is_empty() || !own.is_disjoint(&series.meters))
        };
        series.events.iter().copied().filter(|at| is_candidate(&self.events[*at])).collect()
    }

    /// Describes some earlier rows, each beside the line that overlaps it.
    pub fn examples(
        &self,
        restated: &BTreeMap<usize, (u64, bool)>,
        source: Source,
        tenant: &TenantId,
        meters: &[MeterSpec],
    ) -> Result<Vec<String>, Failure> {
        let mut shown = Vec::from_iter(restated.iter().map(|(at, (line, is_new))| (!is_new, *line, *at)));
        shown.sort_unstable();
        shown.truncate(MAX_EXAMPLES);
        let mut examples = Vec::new();
        each_row(source, tenant, |_, line, content| {
            for (.., at) in shown.iter().filter(|it| it.1 == line) {
                let Some(row) = Entry::of(content, meters) else { continue };
                let (customer, event) = (attribute(content, "subject").unwrap_or_default(), &self.events[*at]);
                let others = event.dimensions.iter().filter(|field| !row.dimensions.contains(field));
                let others = String::from_iter(others.map(|field| match &self.names[field] {
                    (name, value) if name == SOURCE && value.is_empty() => ", without --source".to_owned(),
                    (name, value) => format!(", with {}={}", escape(name), escape(value)),
                }));
                let (row, earlier) = (row.text(meters), event.text(meters) + &others);
                examples.push(format!("line {line}: {customer} has {row}; imported before: {earlier}"));
            }
        })?;
        Ok(examples)
    }
}

impl Entry {
    /// `None` if no meter reads the event.
    pub fn of(content: &Content, meters: &[MeterSpec]) -> Option<Self> {
        Self::with_names(content, meters).map(|(entry, _)| entry)
    }

    /// Also returns the text of its `dimensions`.
    fn with_names(content: &Content, meters: &[MeterSpec]) -> Option<(Self, Vec<(String, String)>)> {
        let read = Vec::from_iter(meters.iter().map(|meter| meter.read(content).ok().flatten()));
        let customer = &read.iter().flatten().next()?.customer;
        let dimensions = BTreeSet::from_iter(read.iter().flatten().flat_map(|it| it.dimensions.clone()));
        let names = Vec::from_iter([(SOURCE.to_owned(), source(content).to_owned())].into_iter().chain(dimensions));
        // A dimension may be called like the source.
        let field = |(at, (name, value)): (usize, &(String, String))| (hash(&(at == 0, name)), hash(value));
        let summed = read.iter().zip(meters).map(|(usage, meter)| meter.quantity.as_ref().and(usage.as_ref()));
        let quantities = Vec::from_iter(summed.map(|usage| usage.map_or(0, |it| it.quantity.0)));
        let mut labels = Vec::new();
        if let Ok(Json::Object(members)) = canonical::parse(&content.payload) {
            for (name, value) in &members {
                if let Json::String(text) = value
                    && numbers::read(text).is_none()
                    && times::read(text).is_err()
                {
                    labels.push((hash(name), hash(&text.to_lowercase())));
                }
            }
        }
        let time = nanos(attribute(content, "time")?)?;
        let (id, has_id) = (content.key.id(), !is_derived(content.key.id()));
        let entry = Self {
            key: hash(&content.key),
            has_id,
            has_other_id: false,
            unique_id: (has_id && id.parse::<u32>().is_err()).then(|| hash(&id)),
            lacks_zone: !has_id && attribute(content, WRITTEN_TIME).is_none(),
            origin: hash(&(customer, attribute(content, "type"))),
            dimensions: names.iter().enumerate().map(field).collect(),
            former: Vec::new(),
            is_counted: read.iter().zip(meters).any(|(usage, meter)| usage.is_some() && meter.quantity.is_none()),
            labels,
            point: Point {
                time,
                written: attribute(content, WRITTEN_TIME).and_then(|it| nanos(&format!("{it}Z"))).unwrap_or(time),
                is_date: has_only_date(content),
                is_negative: quantities.iter().any(|quantity| *quantity < 0),
                is_concurrent: false,
                values: hash(&quantities),
            },
            quantities,
        };
        Some((entry, names))
    }

    /// The dimensions that tell this earlier row apart from a row of the file. One that only one of the two has does not.
    pub fn differences(&self, row: &[Field]) -> impl Iterator<Item = Field> {
        let differs = |own: &Field| row.iter().any(|other| other.0 == own.0 && other.1 != own.1);
        self.dimensions.iter().copied().filter(differs).filter(|own| !self.former.contains(own))
    }

    fn has_source_of(&self, row: &Self) -> bool {
        self.differences(&row.dimensions[..1]).next().is_none()
    }

    fn text(&self, meters: &[MeterSpec]) -> String {
        let time = millis(self.point.time).to_rfc3339();
        let time = if self.point.is_date { format!("on {}", &time[..10]) } else { format!("at {time}") };
        format!("{} {time}", describe(&self.quantities, meters))
    }

    /// Whether `--replace` may take this row for the earlier row that it was matched with. A row at midnight also matches equal rows at
    /// any time of its day, and the user decides about those.
    fn is_version_of(&self, earlier: &Self) -> bool {
        let (own, other) = (self.point, earlier.point);
        let has_time = own.time.abs_diff(other.time) < MINUTE || own.written == other.written;
        self.origin == earlier.origin
            && earlier.has_source_of(self)
            && (self.key == earlier.key || has_time || own.is_date || other.is_date)
    }

    /// Whether this row is a changed version of the earlier row that it was matched with. IDs may only number a file's rows, so the
    /// same ID is not enough.
    fn revises(&self, earlier: &Self) -> bool {
        let is_changed = (&self.quantities, &self.dimensions) != (&earlier.quantities, &earlier.dimensions);
        match self.key == earlier.key && self.point.time != earlier.point.time {
            true => !is_changed && differ_by_zone(self.point.time, earlier.point.time),
            false => is_changed,
        }
    }

    pub fn meters(&self) -> impl Iterator<Item = usize> {
        (0..self.quantities.len()).filter(|at| self.quantities[*at] != 0)
    }
}

/// The event's source, or nothing if that is the importer's default, which differs by customer.
fn source(event: &Content) -> &str {
    let [event_type, customer] = ["type", "subject"].map(|name| attribute(event, name).unwrap_or_default());
    Some(event.key.source()).filter(|it| *it != tercet::import_source(event_type, customer)).unwrap_or_default()
}

fn sum<'a>(entries: impl Iterator<Item = &'a Entry>, meters: &[MeterSpec]) -> Vec<i128> {
    let mut sums = vec![0_i128; meters.len()];
    for entry in entries {
        sums.iter_mut().zip(&entry.quantities).for_each(|(sum, quantity)| *sum = sum.saturating_add(*quantity));
    }
    sums
}

fn describe(quantities: &[i128], meters: &[MeterSpec]) -> String {
    let used = meters.iter().zip(quantities).filter(|(_, quantity)| **quantity != 0);
    let named = used.filter_map(|(meter, it)| Some(format!("{}={}", escape(meter.quantity.as_ref()?), Quantity(*it))));
    let named = Vec::from_iter(BTreeSet::from_iter(named));
    if named.is_empty() { "no quantity".into() } else { named.join(" ") }
}
