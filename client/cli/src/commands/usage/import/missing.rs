//! Finds the earlier rows that a file neither repeats nor restates, although they lie in its period. Those less than a day from a new row
//! stop the import whatever their quantities, dimensions and source, and the others get a warning. They may also belong to another
//! export, so `--replace` takes them back only once the user has named them.

use super::columns::{Columns, Role, parse_pair};
use super::entry::Entry;
use super::overlap::{DAY, SECOND, hash};
use super::restated::{Earlier, File};
use super::series::{Point, differ_by_zone, zone_name, zone_offsets};
use crate::exit::Failure;
use crate::sheet::fold;
use crate::sheet::times::Zone;
use clap::Args;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use tercet_core::quote::{shown, word};

/// The name under which `--was` takes a source.
pub(super) const SOURCE: &str = "source";

pub(super) const BY_ZEROS: &str = "to take back a customer's usage, give it rows of 0 at the period's first and last time, \
                                   and import them with its --source and --replace --drop-missing";

/// How the import that `--replace` replaces differed from this one.
#[derive(Debug, Args)]
pub struct Was {
    /// With --replace: the earlier rows had this value of a dimension, or this source (source= for the default); may be repeated
    #[arg(long = "was", value_name = "FIELD=VALUE", value_parser = parse_pair, requires = "replace")]
    values: Vec<(String, String)>,
    /// With --replace: an earlier release imported the rows with this --zone
    #[arg(id = "was_zone", long = "was-zone", value_name = "ZONE", value_parser = Zone::parse, allow_hyphen_values = true, requires = "replace")]
    pub zone: Option<Zone>,
    /// With --replace: also take back every earlier row of the file's source, customers, dimensions and period that it lacks
    #[arg(long, requires = "replace")]
    pub drop_missing: bool,
}

impl Was {
    /// Refuses a field that cannot name an earlier row. An account that may not read the meters does not know the dimensions.
    pub fn check(&self, columns: &Columns) -> Result<(), Failure> {
        let dimensions = columns.fields.iter().filter(|it| it.role == Role::Dimension || columns.meters.is_empty());
        let known: HashSet<_> = dimensions.map(|it| fold(&it.name)).chain([fold(SOURCE)]).collect();
        let Some((name, _)) = self.values.iter().find(|(name, _)| !known.contains(&fold(name))) else { return Ok(()) };
        Err(Failure::usage(format!(
            "--was takes a dimension or the source, and {} is neither\n{BY_ZEROS}",
            shown(name)
        )))
    }

    pub fn names(&self, name: &str, value: &str) -> bool {
        self.values.iter().any(|given| given.1 == value && fold(&given.0) == fold(name))
    }
}

/// The earlier rows that would stay counted, and cannot be told apart from the file.
#[derive(Default)]
pub struct Missing {
    /// The hashes of their keys.
    pub keys: Vec<u64>,
    pub examples: Vec<String>,
    /// The flags that name them.
    pub flags: BTreeSet<String>,
    /// Their sources, other than the file's.
    pub sources: BTreeSet<String>,
    /// An earlier release imported some of them.
    pub lacks_zone: bool,
    /// The other earlier rows in the file's period, which do not stop the import. Each index has the flags that name its row.
    pub kept: BTreeMap<usize, Vec<String>>,
}

/// Earlier rows by index, each with a line that overlaps it and whether that line is new.
pub(super) type Overlapped = BTreeMap<usize, (u64, bool)>;

pub(super) struct Search<'a> {
    pub earlier: &'a Earlier<'a>,
    pub file: &'a File,
    /// The earlier import read the same times in another zone, so only the written times are comparable.
    pub is_reread: bool,
    /// The earlier rows that seem to be corrections or another export. Only `--drop-missing` takes them back.
    pub apart: HashSet<usize>,
}

impl Search<'_> {
    /// Searches the earlier rows in `left`. Those that the user has named go to `restated`, and the others are returned.
    pub fn run(&self, mut left: BTreeSet<usize>, restated: &mut Overlapped) -> (Missing, Overlapped) {
        let Self { earlier: Earlier { events, names, how, .. }, file, .. } = self;
        left.retain(|at| !self.is_told_apart(&events[*at]));
        let own: HashSet<_> = file.series.values().flat_map(BTreeMap::keys).flatten().copied().collect();
        let own_names: HashSet<_> = own.iter().map(|field| field.0).collect();
        let (mut missing, mut found) = (Missing::default(), Overlapped::new());
        let is_apart = |at: usize| self.apart.contains(&at) || file.has_other_ids(&events[at]);
        for (at, (line, is_near)) in self.in_period(&left) {
            let event = &events[at];
            let others = event.dimensions.iter().filter(|it| own_names.contains(&it.0) && !own.contains(it));
            let others = Vec::from_iter(others.filter(|it| !event.former.contains(it)));
            let is_named = how.command.was.drop_missing || !event.former.is_empty() && !is_apart(at);
            if how.replaces && others.is_empty() && is_named {
                restated.insert(at, (line, true));
                left.remove(&at);
                continue;
            }
            let named = others.iter().map(|field| &names[*field]);
            let flags = named.map(|(name, value)| format!("--was {}", word(format!("{name}={value}"))));
            let is_kept = !is_near || is_apart(at);
            let flags = flags.chain((others.is_empty() || is_kept).then(|| "--drop-missing".to_owned()));
            if is_kept {
                missing.kept.insert(at, flags.collect());
                continue;
            }
            let source = &event.dimensions[0];
            missing.sources.extend(others.contains(&source).then(|| names[source].1.clone()));
            missing.flags.extend(flags);
            found.insert(at, (line, true));
        }
        left.retain(|at| !is_apart(*at));
        let zones = self.in_other_zones(&left);
        if let Some((east, moved)) = zones.iter().min_by_key(|(east, _)| east.abs()) {
            let zone = if zones.len() == 1 { zone_name(*east) } else { "ZONE".into() };
            missing.flags.insert(format!("--was-zone {zone}"));
            found.extend(moved);
        }
        missing.keys = found.keys().map(|at| events[*at].key).collect();
        missing.lacks_zone = found.keys().any(|at| events[*at].lacks_zone);
        (missing, found)
    }

    /// Whether an earlier row is cancelled, or has other meters, a separate source or, without `--replace`, other IDs.
    fn is_told_apart(&self, event: &Entry) -> bool {
        let (Self { earlier, file, .. }, source) = (self, &event.dimensions[0]);
        // A file that repeats rows of the other source may have been given the wrong one.
        let is_separate =
            earlier.separate_sources.contains(&earlier.names[source].1) && !file.repeated_sources.contains(source);
        file.has_other_ids(event) && !earlier.how.replaces
            || file.balances.is_cancelled(event)
            || !file.shares_meter(event)
            || is_separate && !event.former.contains(source) && !event.shares_unique_id
    }

    /// The earlier rows in the file's period, in UTC or as written. Each has a line, and whether a new row is less than a day from it.
    fn in_period(&self, left: &BTreeSet<usize>) -> Overlapped {
        let (Self { earlier: Earlier { events, how, .. }, file, .. }, mut found) = (self, Overlapped::new());
        if left.is_empty() {
            return found;
        }
        // A later version of an export has one period. In another file, each customer's day may begin at its own time.
        let is_later_version = file.rows().any(|(_, row)| !row.is_new);
        let scope = |origin: u64| (!is_later_version).then_some(origin);
        // A correction can only repeat an equal correction.
        let kind = |origin: u64, point: Point| (origin, point.is_negative.then_some(point.values));
        for is_written in [false, true].into_iter().skip(self.is_reread.into()) {
            let span = |point: Point| {
                let time = if is_written { point.written } else { point.time };
                (time, time + if point.is_date { DAY - 1 } else { 0 })
            };
            let (mut periods, mut lines, mut all) = (HashMap::new(), BTreeMap::new(), BTreeMap::new());
            for (origin, row) in file.rows() {
                let (start, end) = span(row.point);
                let period = periods.entry(scope(origin)).or_insert((start, end));
                *period = (start.min(period.0), end.max(period.1));
                all.extend((!row.point.is_negative).then_some(((origin, start), row.line)));
                if row.is_new || row.is_sent || how.command.was.drop_missing {
                    lines.insert((kind(origin, row.point), start), row);
                }
            }
            for (at, event) in left.iter().map(|at| (*at, &events[*at])) {
                let (kind, (start, end)) = (kind(event.origin, event.point), span(event.point));
                let (first, last) = periods[&scope(event.origin)];
                let after = lines.range((kind, start)..(kind, start + DAY)).next();
                let before = lines.range((kind, end.saturating_sub(DAY - 1))..=(kind, start)).next_back();
                let row = before.into_iter().chain(after).find(|((_, time), row)| {
                    // Of two versions in a race, the one that is counted last may have the shorter period.
                    let has_raced = row.is_sent && event.is_raced && how.has_other_version && time / DAY == start / DAY;
                    start <= last && end >= first || has_raced
                });
                found.extend(row.map(|(_, row)| (at, (row.line, true))));
                let previous = all.range((event.origin, 0)..=(event.origin, start)).next_back();
                let neighbour =
                    previous.or_else(|| all.range((event.origin, start)..=(event.origin, u128::MAX)).next());
                if let Some((_, line)) = neighbour.filter(|_| start <= last && end >= first) {
                    found.entry(at).or_insert((*line, false));
                }
            }
        }
        found
    }

    /// Earlier releases did not record their `--zone`. Returns each offset under which one may have imported the file or its beginning,
    /// with the earlier rows that would stay counted.
    fn in_other_zones(&self, left: &BTreeSet<usize>) -> Vec<(i32, Overlapped)> {
        let Self { earlier: Earlier { events, has_known_zone, .. }, file, .. } = self;
        let old = left.iter().filter(|at| events[**at].lacks_zone);
        let old: HashMap<_, _> = old.map(|at| ((events[*at].origin, events[*at].point.time), *at)).collect();
        if old.is_empty() || *has_known_zone || !file.rows().any(|(_, row)| row.is_new) {
            return Vec::new();
        }
        let newer = BTreeSet::from_iter(events.iter().filter(|it| !it.lacks_zone).map(|it| (it.origin, it.point.time)));
        let repeated = file.rows().filter(|(_, row)| !row.is_new).map(|(origin, row)| (origin, row.point));
        let mut counted = HashMap::<u64, BTreeMap<u128, HashSet<u64>>>::new();
        for (origin, point) in events.iter().filter(|it| it.lacks_zone).map(|it| (it.origin, it.point)).chain(repeated)
        {
            counted.entry(origin).or_default().entry(point.time).or_default().insert(point.values);
        }
        let fit = |east: i32| {
            let (mut found, mut has_grown, mut shares_time) = (Overlapped::new(), false, false);
            for (origin, row) in file.rows().filter(|(_, row)| !row.point.is_date) {
                let Some(times) = counted.get(&origin) else { continue };
                let now = row.point.time;
                let then = row.point.written.saturating_add_signed(-i128::from(east) * SECOND as i128);
                shares_time |= times.contains_key(&now);
                if times.range(then..).next().is_none() {
                    has_grown = true;
                    continue;
                }
                times.get(&then).filter(|values| row.is_new || values.contains(&row.point.values))?;
                // If a newer import lies between the two times, the file continues that one.
                let mut between = newer.range((origin, now.min(then))..=(origin, now.max(then)));
                if differ_by_zone(now, then) && between.next().is_none() {
                    found.extend(old.get(&(origin, then)).map(|at| (*at, (row.line, true))));
                }
            }
            // The beginning of the next day's file also fits the end of the last one.
            let is_next_file = has_grown && !shares_time && found.len() < old.len();
            (!found.is_empty() && !is_next_file).then_some((east, found))
        };
        zone_offsets().filter_map(fit).collect()
    }
}

/// The net quantity of each series and meter, by time and by day. It shows the rows that corrections have cancelled.
#[derive(Default)]
pub(super) struct Balances(HashMap<u64, i128>);

impl Balances {
    const STEPS: [u128; 2] = [1, DAY];

    pub fn add(&mut self, entry: &Entry) {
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
