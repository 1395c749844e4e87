//! Finds the earlier rows that `--replace` takes back without a further flag: those with the source, customer, type, dimensions and time
//! of a row of the file. Here an *event* is such an earlier row.

use super::super::ids::hash;
use super::super::options::Was;
use super::super::reversal::Reversed;
use super::entry::{DAY, Entry, MINUTE};
use super::history::History;
use super::scope::Scope;
use std::collections::{BTreeMap, HashMap, HashSet};
use tercet_cli_kit::exit::Failure;

/// A row of the file.
#[derive(Clone)]
pub(super) struct Row {
    pub line: u64,
    pub entry: Entry,
    /// No counted event has its key.
    pub is_new: bool,
}

/// The rows and the events that collide in one slot of a series.
#[derive(Default)]
struct Slot {
    /// The events that no row has collided with yet, and the others with that row's index.
    open: Vec<usize>,
    hit: Vec<(usize, usize)>,
    rows: Vec<Row>,
}

/// Returns those of the `candidates` among the `events` that a row collides with, each with that row. The rows in `matched` already
/// stand for an event.
pub(super) fn find(
    history: &History<'_>,
    (scope, is_reread, reversed): (&Scope, bool, &Reversed),
    (events, candidates): (&[Entry], &[usize]),
    matched: &HashSet<u64>,
) -> Result<BTreeMap<usize, Row>, Failure> {
    let mut slots = HashMap::<_, Slot>::new();
    for (at, event) in candidates.iter().map(|at| (*at, &events[*at])) {
        for own in scope.series[&event.kind].iter().filter(|own| fits(&history.command.was, event, own)) {
            event.slots(false).for_each(|slot| slots.entry((hash(own), slot)).or_default().open.push(at));
        }
    }
    if slots.is_empty() {
        return Ok(BTreeMap::new());
    }

    history.file.each_row(reversed, |number, line, content, entry| {
        let row = Row { line, entry: entry.read(content, &history.meters), is_new: !matched.contains(&number) };
        let collides = |at: &usize| {
            collides(&row, &events[*at], is_reread) && !history.side_by_side.separates(&row.entry, &events[*at])
        };
        for slot in row.entry.slots(true) {
            let Some(Slot { open, hit, rows }) = slots.get_mut(&(hash(&row.entry.dimensions), slot)) else { continue };
            hit.extend(open.extract_if(.., |at| collides(at)).map(|at| (at, rows.len())));
            rows.extend(hit.iter().rev().any(|(at, _)| collides(at)).then(|| row.clone()));
        }
    })?;

    let mut found = BTreeMap::new();
    let mut slots = Vec::from_iter(slots);
    slots.sort_unstable_by_key(|(key, _)| *key);
    slots.iter().for_each(|(_, slot)| found.extend(slot.certain(history, events)));
    Ok(found)
}

impl Slot {
    /// The events that the rows replace. A file with one project must not take back the others of that time. So if the events
    /// outnumber the new rows and differ in another column, a row replaces only those that have its other columns.
    fn certain(&self, history: &History<'_>, events: &[Entry]) -> Vec<(usize, Row)> {
        let quantities = history.meters.iter().filter_map(|meter| meter.quantity.as_ref());
        let quantities: HashSet<_> = quantities.map(|name| hash(&name.to_lowercase())).collect();
        let columns =
            |it: &Entry| Vec::from_iter(it.fields.iter().copied().filter(|(name, _)| !quantities.contains(name)));

        let (new, repeated): (Vec<_>, Vec<_>) = self.rows.iter().partition(|row| row.is_new);
        let earlier = self.hit.iter().map(|(at, _)| &events[*at]).chain(repeated.iter().map(|row| &row.entry));
        let mut values = HashMap::new();
        let differ = earlier.flat_map(columns).any(|(name, value)| *values.entry(name).or_insert(value) != value);
        if self.hit.len() <= new.len() || !differ {
            return self
                .hit
                .iter()
                .map(|(at, row)| (*at, new.first().map_or(&self.rows[*row], |it| *it).clone()))
                .collect();
        }

        let rows: HashMap<_, _> = self.rows.iter().map(|row| (columns(&row.entry), row)).collect();
        self.hit.iter().filter_map(|(at, _)| Some((*at, Row::clone(rows.get(&columns(&events[*at]))?)))).collect()
    }
}

/// Whether an event has the source and dimensions of a series, or those that `--was` names. One that only another meter reads does not count.
pub(super) fn fits(was: &Was, event: &Entry, series: &[(String, String)]) -> bool {
    let differs = |own: &&(String, String)| !series.contains(own) && series.iter().any(|other| other.0 == own.0);
    event.dimensions.iter().filter(differs).all(|(name, value)| was.names(name, value))
}

/// Whether a row collides with an event that has its series and one of its slots.
fn collides(Row { entry: row, is_new, .. }: &Row, event: &Entry, is_reread: bool) -> bool {
    let is_date = row.is_date || event.is_date;
    let has_time = match row.written.zip(event.written) {
        _ if is_date => row.local() / DAY == event.local() / DAY,
        Some((one, other)) if is_reread => one == other,
        _ => *is_new || (row.time, row.local()) == (event.time, event.local()),
    };

    let is_same_usage = match row.has_id && event.has_id {
        // Corrections add up.
        _ if row.is_negative() || event.is_negative() => false,
        true => row.id() == event.id(),
        // Two requests can share a second.
        false => row.quantities == event.quantities || is_date || row.time.is_multiple_of(MINUTE),
    };
    has_time && is_same_usage && event.meters().any(|at| row.quantities[at].is_some())
}
