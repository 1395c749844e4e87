//! Finds the rows of earlier CSV imports that a file restates: it has their customer and time, with other quantities or in another zone.
//! This file sorts both into series and sets aside the usage that can be told apart. `series.rs` compares the times.

use super::entry::{Entry, Field, describe, sum};
use super::events::Source;
use super::missing::{Balances, Overlapped, SOURCE, Search};
use super::overlap::{Comparison, MAX_EXAMPLES, Overlap, attribute, each_row, hash, source};
use super::reversal::reversal;
use super::rezoned::local;
use super::rows::{WRITTEN_TIME, is_derived};
use super::series::{self, Row};
use crate::exit::Failure;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use tercet::import::Prepared;
use tercet_core::billing::MeterSpec;
use tercet_core::content::Content;
use tercet_core::ids::TenantId;
use tercet_core::quote::escape;

/// The rows of earlier imports that a file restates.
#[derive(Default)]
pub struct Restated {
    pub count: u64,
    /// The hashes of the keys of those that a new row overlaps.
    pub keys: Vec<u64>,
    /// Their total quantities, in words.
    pub total: String,
    pub examples: Vec<String>,
    /// With `--replace`, the events that take them back. A row that cannot be taken back has none.
    pub reversals: Vec<Prepared>,
    /// Some overlap the file only if an earlier release imported them without `--zone`.
    pub assumes_utc: bool,
}

/// The rows of earlier imports around the file's times.
pub(super) struct Earlier<'a> {
    pub how: Comparison<'a>,
    pub events: Vec<Entry>,
    /// The text of the dimensions of the `events`.
    pub names: HashMap<Field, (String, String)>,
    /// The keys of the file's rows that are counted, and are compared as if they were new.
    pub sent: HashSet<u64>,
    /// The sources that are known to report other usage than the file's.
    pub separate_sources: HashSet<String>,
    /// The file repeats a row whose zone is recorded.
    pub has_known_zone: bool,
    /// With `--replace`, the content of each of the `events`.
    contents: Vec<Content>,
}

/// How a counted event relates to the file.
pub(super) struct Place {
    /// The file has its source and ID.
    pub has_key: bool,
    /// The file has its ID.
    pub has_id: bool,
    /// It was counted while two imports ran.
    pub is_raced: bool,
}

#[derive(Default)]
pub(super) struct Series {
    rows: Vec<Row>,
    /// The meters for which some row has a quantity.
    meters: BTreeSet<usize>,
    /// The new rows with negative quantities.
    corrections: Vec<Entry>,
    /// The indexes of the earlier rows that the file does not repeat.
    events: Vec<usize>,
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
    repeated: HashSet<usize>,
    /// The origin of each row, with each of its [`Entry::readers`].
    readers: HashSet<(u64, Option<usize>)>,
    /// The sources of the earlier rows that it repeats, unless those add no usage.
    pub repeated_sources: HashSet<Field>,
    pub balances: Balances,
    /// The labels of earlier rows that the file does not have.
    foreign: HashSet<Field>,
    /// Its IDs do not identify usage: it has none, or repeats earlier rows under other IDs.
    lacks_ids: bool,
}

impl File {
    /// Each row with its origin.
    pub fn rows(&self) -> impl Iterator<Item = (u64, &Row)> {
        self.series.iter().flat_map(|(origin, all)| all.values().flat_map(|it| &it.rows).map(move |row| (*origin, row)))
    }

    pub fn shares_meter(&self, event: &Entry) -> bool {
        event.readers().any(|reader| self.readers.contains(&(event.origin, reader)))
    }

    /// Whether IDs tell an earlier row apart from the file.
    pub fn has_other_ids(&self, event: &Entry) -> bool {
        event.has_other_id && !self.lacks_ids
    }
}

impl<'a> Earlier<'a> {
    pub fn new(how: Comparison<'a>) -> Self {
        Self {
            how,
            events: Vec::new(),
            names: HashMap::new(),
            sent: HashSet::new(),
            separate_sources: HashSet::new(),
            has_known_zone: false,
            contents: Vec::new(),
        }
    }

    pub fn sources(&self) -> BTreeSet<&str> {
        self.events.iter().map(|event| self.names[&event.dimensions[0]].1.as_str()).collect()
    }

    pub fn add(&mut self, place: Place, meters: &[MeterSpec], content: Content) {
        let (was, source, has_id) = (&self.how.command.was, source(&content), !is_derived(content.key.id()));
        let is_own = source.is_empty() || was.drop_missing && source == self.how.command.source();
        let is_imported = !has_id || is_own || place.has_id || was.names(SOURCE, source);
        self.has_known_zone |= place.has_key && attribute(&content, WRITTEN_TIME).is_some();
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
            (event.point.written, event.lacks_zone) = (local(event.point.time, zone), false);
        }
        event.has_other_id = has_id && !place.has_id;
        event.shares_unique_id = has_id && place.has_id && content.key.id().parse::<u32>().is_err();
        event.is_raced = place.is_raced;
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
        let source = open()?;
        let is_csv = matches!(source, Source::Csv(_));
        let file = self.read(source, tenant, meters, overlap)?;
        let (mut restated, mut between, mut is_reread) = (Overlapped::new(), HashSet::new(), false);
        let (mut apart, mut assumes_utc) = (HashSet::new(), false);
        let mut left = BTreeSet::from_iter((0..self.events.len()).filter(|at| is_csv && !file.repeated.contains(at)));
        for series in file.series.values().flat_map(BTreeMap::values) {
            let others = self.labels_of_other_exports(&file, series);
            let is_own = |at: &usize| !self.events[*at].labels.iter().any(|label| others.contains(label));
            apart.extend(series.events.iter().copied().filter(|at| !is_own(at)));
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
            let found = series::compare(&series.rows, &points, self.how);
            restated.extend(found.events.iter().map(|(at, row)| (events[*at], (row.line, row.is_new))));
            let mut old = found.events.iter().filter(|(at, _)| self.events[events[*at]].lacks_zone);
            assumes_utc |=
                old.any(|(at, row)| points[*at].time == row.point.written && points[*at].time != row.point.time);
            let period = series::period(&series.rows);
            between.extend(events.into_iter().filter(|at| period.contains(&self.events[*at].point.time)));
            is_reread |= found.is_reread;
            overlap.merging.extend(found.merging);
            overlap.moved.extend(found.moved);
            overlap.changed.extend(found.changed);
        }
        left.retain(|at| !restated.contains_key(at));
        let corrections =
            Vec::from_iter(left.iter().copied().filter(|at| self.events[*at].point.is_negative && !apart.contains(at)));
        // A correction adds to the earlier corrections of its own series.
        apart.extend(corrections.iter().copied().filter(|at| between.contains(at)));
        let (mut missing, found) = Search { earlier: self, file: &file, is_reread, apart }.run(left, &mut restated);
        if !found.is_empty() {
            missing.examples = self.examples(&found, open()?, tenant, meters)?;
        }
        // A correction is taken back with the row that it corrects.
        let place = |at: usize| (self.events[at].origin, &self.events[at].dimensions, self.events[at].point.time);
        let dropped = restated.iter().filter(|(at, _)| !file.repeated.contains(at));
        let lines: HashMap<_, _> = dropped.map(|(at, (line, _))| (place(*at), *line)).collect();
        let corrections = corrections.into_iter().filter(|at| !file.has_other_ids(&self.events[*at]));
        let corrections = corrections.filter(|at| file.shares_meter(&self.events[*at]) || between.contains(at));
        restated.extend(corrections.filter_map(|at| Some((at, (*lines.get(&place(at))?, false)))));
        missing.kept.retain(|at, _| !restated.contains_key(at));
        overlap.missing = missing;
        if !restated.is_empty() {
            let reverse = |(at, (line, _)): (&usize, &(u64, bool))| reversal(self.contents.get(*at)?, *line, meters);
            overlap.restated = Restated {
                count: restated.len() as u64,
                keys: restated.iter().filter(|(_, (_, is_new))| *is_new).map(|(at, _)| self.events[*at].key).collect(),
                total: describe(&sum(restated.keys().map(|at| &self.events[*at]), meters), meters),
                examples: self.examples(&restated, open()?, tenant, meters)?,
                reversals: restated.iter().filter_map(reverse).collect(),
                assumes_utc,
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
        let mut columns = HashSet::new();
        each_row(source, tenant, |number, line, content| {
            let Some(row) = Entry::of(content, meters) else { return };
            let (paired, is_new) = (overlap.pairs.get(&number), overlap.is_new(number));
            let earlier = by_key.get(paired.unwrap_or(&row.key)).map(|at| (*at, &self.events[*at]));
            let series = file.series.entry(row.origin).or_default().entry(row.dimensions.clone()).or_default();
            let is_sent = self.sent.contains(&row.key);
            if let Some((at, event)) = earlier {
                // If both are counted, one must be taken back even if they are equal. That of another source must be named.
                let is_own = !is_sent || event.has_source_of(&row);
                file.repeated.extend(is_own.then_some(at));
                file.repeated_sources.extend((!event.point.is_zero).then_some(event.dimensions[0]));
                file.lacks_ids |= event.has_other_id;
                if self.how.replaces && is_own && (is_sent || row.is_version_of(event)) {
                    series.pairs.push(Pair { number, line, event: at, is_revised: is_sent || row.revises(event) });
                }
            }
            file.lacks_ids |= !row.has_id;
            names.extend(row.labels.iter().map(|(name, _)| *name));
            for label in &row.labels {
                file.foreign.remove(label);
            }
            series.rows.push(Row { number, line, is_new, is_sent, point: row.point });
            file.readers.extend(row.readers().map(|reader| (row.origin, reader)));
            if self.how.replaces {
                let read = (0..meters.len()).filter(|at| matches!(meters[*at].read(content), Ok(Some(_))));
                columns.extend(read.map(|at| (row.origin, Some(at))));
            }
            if row.point.is_negative {
                file.balances.add(&row);
            }
            series.meters.extend(row.meters());
            series.corrections.extend((is_new && row.point.is_negative && !self.how.replaces).then_some(row));
        })?;
        // Zeros restate usage, unless they only fill a column that this export does not use.
        let (origins, used): (HashSet<_>, HashSet<_>) = file.readers.iter().copied().unzip();
        columns.retain(|(origin, meter)| used.contains(meter) || !origins.contains(origin));
        file.readers.extend(columns);
        file.foreign.retain(|(name, _)| names.contains(name));
        for (at, event) in self.events.iter().enumerate().filter(|(at, _)| !file.repeated.contains(at)) {
            file.balances.add(event);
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
        events()
            .filter(|it| !it.is_raced && is_beside(it.point.time))
            .flat_map(|it| &it.labels)
            .copied()
            .filter(is_foreign)
            .collect()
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
    fn examples(
        &self,
        restated: &Overlapped,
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
