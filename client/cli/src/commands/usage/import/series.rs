//! Decides which rows of earlier imports a file restates, within one series: the usage of one source, customer and type with the same
//! dimensions. `restated.rs` sorts the rows into series. Here an *event* is a row of an earlier import that the file does not repeat.

use super::overlap::{Comparison, DAY, MINUTE, SECOND};
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

/// Time zones differ by a multiple of `ZONE_STEP`, and by at most `MAX_ZONE_SHIFT`. Both are in nanoseconds.
const ZONE_STEP: u128 = 15 * MINUTE;
pub(super) const MAX_ZONE_SHIFT: u128 = MAX_EAST + MAX_WEST;
const HOUR: u128 = 60 * MINUTE;
/// The largest distances of a zone from UTC.
const MAX_EAST: u128 = 14 * HOUR;
const MAX_WEST: u128 = 12 * HOUR;

/// The parts of a row or an event that are compared. Times are in nanoseconds since 1970.
#[derive(Clone, Copy)]
pub(super) struct Point {
    pub time: u128,
    /// The time as its file had it, before `--zone` moved it.
    pub written: u128,
    /// Its file had a date without a time.
    pub is_date: bool,
    pub is_negative: bool,
    /// It adds nothing to any meter.
    pub is_zero: bool,
    /// The hash of its quantities.
    pub values: u64,
}

pub(super) struct Row {
    pub number: u64,
    pub line: u64,
    /// No counted event has its key or its values.
    pub is_new: bool,
    /// It was counted in a race, and is compared as if it were not.
    pub is_sent: bool,
    pub point: Point,
}

/// A row overlaps an event if they share a slot and a sign.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Slot {
    Time(u128),
    Written(u128),
    TimeAndWritten(u128, u128),
    /// The day of a row that has only a date.
    RowDate(u128),
    /// The day of an event that had only a date.
    EventDate(u128),
    /// The day of a new row in a later version of an export, which may have moved the time of a growing row.
    ChangedDay(u128),
}

/// How the file's times relate to those of the earlier import.
enum Zones {
    Same,
    /// The same times were read in another zone.
    Reread,
    /// The times were written in another zone. The shift of some events, by index, differs because of daylight saving time.
    Shifted {
        usual: i128,
        known: HashMap<usize, i128>,
    },
}

#[derive(Default)]
pub(super) struct Found<'a> {
    /// The index of each restated event, with a row that overlaps it.
    pub events: Vec<(usize, &'a Row)>,
    /// The numbers of the new rows that repeat a restated event in another zone.
    pub moved: Vec<u64>,
    /// The numbers of the other new rows that overlap one.
    pub changed: Vec<u64>,
    /// The lines that a shift has made equal to an earlier row which the file does not shift.
    pub merging: Vec<u64>,
    /// The earlier import read the same times in another zone.
    pub is_reread: bool,
}

pub(super) fn compare<'a>(rows: &'a [Row], events: &[Point], how: Comparison<'_>) -> Found<'a> {
    let zones = if how.is_reread { Zones::Reread } else { Zones::of(rows, events) };
    let is_moved = !matches!(zones, Zones::Same);
    let mut found = Found { is_reread: matches!(zones, Zones::Reread), ..Found::default() };
    // A file of corrections adds to earlier corrections.
    if !is_moved && !how.replaces && rows.iter().all(|row| row.point.is_negative) {
        return found;
    }
    let is_later_version = rows.iter().any(|row| !row.is_new);
    let (period, mut slots) = (period(rows), HashMap::new());
    for row in rows.iter().filter(|row| row.is_new).chain(rows.iter().filter(|row| !row.is_new)) {
        for slot in zones.of_row(row) {
            slots.entry((slot, row.point.is_negative)).or_insert(row);
        }
    }
    let (mut shared, mut values) = (HashSet::new(), HashMap::<u64, u64>::new());
    for (at, event) in events.iter().enumerate() {
        let own = zones.of_event(at, event, is_later_version && period.contains(&event.time));
        let mut own = own.into_iter().map(|slot| (slot, event.is_negative));
        if let Some((slot, row)) = own.find_map(|slot| slots.get_key_value(&slot)) {
            shared.extend([*slot, (Slot::Time(event.time), event.is_negative)]);
            found.events.push((at, *row));
            *values.entry(event.values).or_default() += 1;
        }
    }
    for row in rows.iter().filter(|row| row.is_new) {
        let mut own = zones.of_row(row).into_iter().chain([Slot::Time(row.point.time)]);
        if let Some(left @ 1..) = values.get_mut(&row.point.values).filter(|_| is_moved) {
            *left -= 1;
            found.moved.push(row.number);
        } else if own.any(|slot| shared.contains(&(slot, row.point.is_negative))) {
            found.changed.push(row.number);
        }
    }
    if let Zones::Shifted { usual, .. } = zones {
        found.merging = merging(rows, events, usual);
    }
    found
}

/// A row that is counted stands for an earlier row at its time, which the file must also have after the `shift`. In a run of equal rows,
/// that holds for all but the last.
fn merging(rows: &[Row], events: &[Point], shift: i128) -> Vec<u64> {
    let later = |point: &Point| (point.time.saturating_add_signed(shift), point.values);
    let mut counted: HashMap<_, _> = rows.iter().map(|row| ((row.point.time, row.point.values), row)).collect();
    for row in rows.iter().filter(|row| row.is_new || row.point.is_zero) {
        counted.remove(&(row.point.time, row.point.values));
    }
    let times: HashSet<_> = rows.iter().map(|row| row.point.time).collect();
    let ends = events.iter().filter_map(|event| {
        std::iter::successors(counted.remove(&later(event)), |row| counted.remove(&later(&row.point))).last()
    });
    ends.filter(|row| !times.contains(&later(&row.point).0)).map(|row| row.line).collect()
}

/// The time from the first row to the last.
pub(super) fn period(rows: &[Row]) -> std::ops::RangeInclusive<u128> {
    let times = || rows.iter().map(|row| row.point.time);
    times().min().unwrap_or_default()..=times().max().unwrap_or_default()
}

/// Whether two times could be one local time in two zones. A whole day is far more likely to be the next day's usage.
pub(super) fn differ_by_zone(one: u128, other: u128) -> bool {
    let shift = one.abs_diff(other);
    shift <= MAX_ZONE_SHIFT && shift.is_multiple_of(ZONE_STEP) && !shift.is_multiple_of(DAY)
}

/// Every offset that a zone can have, in seconds east of UTC.
pub(super) fn zone_offsets() -> impl Iterator<Item = i32> {
    (-((MAX_WEST / SECOND) as i32)..=(MAX_EAST / SECOND) as i32).step_by((ZONE_STEP / SECOND) as usize)
}

/// Writes an offset as `--zone` takes it.
pub(super) fn zone_name(east: i32) -> String {
    format!("{}{:02}:{:02}", if east < 0 { '-' } else { '+' }, east.abs() / 3600, east.abs() / 60 % 60)
}

impl Zones {
    fn of(rows: &[Row], events: &[Point]) -> Self {
        let times: HashMap<_, _> = events.iter().map(|it| ((it.written, it.values), it.time)).collect();
        let is_reread = |row: &Point| times.get(&(row.written, row.values)).is_some_and(|time| *time != row.time);
        match rows.iter().any(|row| is_reread(&row.point)) {
            true => Self::Reread,
            false => Self::shifted(rows, events).unwrap_or(Self::Same),
        }
    }

    /// Looks for one shift that turns at least half of the events into new rows, or the reverse. Only values that occur once are evidence,
    /// because steady usage repeats itself every hour.
    fn shifted(rows: &[Row], events: &[Point]) -> Option<Self> {
        let rows = Vec::from_iter(rows.iter().filter(|row| row.is_new).map(|row| row.point));
        let [of_rows, of_events] = [&rows[..], events].map(|points| {
            let mut unique = HashMap::new();
            for (at, point) in points.iter().enumerate().filter(|(_, point)| !point.is_date) {
                unique.entry((point.values, point.time % ZONE_STEP)).and_modify(|it| *it = None).or_insert(Some(at));
            }
            unique
        });
        let mut shifts = BTreeMap::<i128, Vec<usize>>::new();
        for (at, row) in of_events.iter().filter_map(|(key, at)| at.zip(*of_rows.get(key)?)) {
            if differ_by_zone(rows[row].time, events[at].time) {
                shifts.entry(rows[row].time as i128 - events[at].time as i128).or_default().push(at);
            }
        }
        let (&usual, evidence) = shifts.iter().max_by_key(|(_, events)| events.len())?;
        let (times, values): (BTreeSet<_>, BTreeSet<_>) =
            evidence.iter().map(|at| (events[*at].time, events[*at].values)).unzip();
        let is_distinctive = times.len().min(values.len()) > 1 || times.iter().any(|it| !it.is_multiple_of(SECOND));
        let near = shifts.iter().filter(|(shift, events)| shift.abs_diff(usual) == HOUR && events.len() > 1);
        let known = HashMap::from_iter(near.flat_map(|(shift, events)| events.iter().map(|at| (*at, *shift))));
        let zones = Self::Shifted { usual, known };
        let wanted: HashSet<_> = rows.iter().map(|row| (Slot::Time(row.time), row.values)).collect();
        let is_row = |(at, event): &(usize, &Point)| {
            zones.of_event(*at, event, false).into_iter().any(|slot| wanted.contains(&(slot, event.values)))
        };
        let matches = events.iter().enumerate().filter(is_row).count();
        (is_distinctive && 2 * matches >= rows.len().min(events.len())).then_some(zones)
    }

    fn of_row(&self, row: &Row) -> Vec<Slot> {
        let Point { time, written, is_date, .. } = row.point;
        let day = written / DAY;
        match self {
            Self::Reread => vec![Slot::Written(written)],
            Self::Shifted { .. } => vec![Slot::Time(time)],
            Self::Same => {
                let mut slots = vec![Slot::TimeAndWritten(time, written), Slot::EventDate(day)];
                slots.extend(is_date.then_some(Slot::RowDate(day)));
                if row.is_new {
                    slots.extend([Slot::Time(time), Slot::Written(written), Slot::ChangedDay(day)]);
                }
                slots
            }
        }
    }

    /// An event's slots, the narrowest first. `is_dropped` says that it lies within a later version of an export.
    fn of_event(&self, at: usize, event: &Point, is_dropped: bool) -> Vec<Slot> {
        let Point { time, written, is_date, .. } = *event;
        let day = written / DAY;
        match self {
            Self::Reread => vec![Slot::Written(written)],
            Self::Shifted { usual, known } => {
                vec![Slot::Time(time.saturating_add_signed(*known.get(&at).unwrap_or(usual)))]
            }
            Self::Same if is_date => vec![Slot::EventDate(day)],
            Self::Same => {
                let mut slots = vec![Slot::Time(time), Slot::TimeAndWritten(time, written), Slot::Written(written)];
                slots.push(Slot::RowDate(day));
                slots.extend(is_dropped.then_some(Slot::ChangedDay(day)));
                slots
            }
        }
    }
}
