//! The probe counts that devices report for their services, as received by this cloud. They change too often for the
//! register. A device resends each minute's full counts, so duplicate, late and reordered reports are counted once.
//! Rows are reused in a ring, so storage is bounded.

pub mod reported;

use super::declared::MAX_DEVICES;
use super::device::DeviceId;
use super::status::StatusReport;
use crate::base::ids::{HolderId, TenantId};
use crate::base::records::{Fatal, Records, RecordsMut};
use crate::base::rejection::{Answer, Code, refuse};
use crate::base::signature::PublicKey;
use crate::base::table::{Prefix, Record, Table};
use crate::base::time::WallMillis;
use crate::domains::view::DomainView;
use reported::Requests;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::Range;

use crate::base::time::DAY_MS;

/// The length of an uptime slot, in milliseconds. A service counts as up in a slot if any replica answered a probe in
/// it.
pub const SLOT_MS: u64 = 5_000;
pub const MINUTE_MS: u64 = 60_000;
/// How many minutes late a device's probe counts may arrive. A device keeps them this long for an unreachable cloud.
pub const MAX_LATE_MINUTES: u64 = 360;
/// The maximum number of per-minute probe results in one report from a device.
pub const MAX_MINUTES: usize = 128;
/// The maximum number of probes of one replica in a minute.
const MAX_PROBES: u64 = 600;
/// The maximum number of probe counters stored for one minute of a service. Each run of each device's agent has its
/// own.
const MAX_COUNTERS: usize = 4 * MAX_DEVICES;
const KEPT_MINUTES: u64 = 400;
const KEPT_DAYS: u64 = 100;
const KEPT_SCORES: usize = 100;
const MINUTE_SLOTS: u64 = MINUTE_MS / SLOT_MS;
const DAY_SLOTS: u64 = DAY_MS / SLOT_MS;

const MINUTES: Table<MinuteRow> = Table::new(Prefix::ProbeMinutes);
const DAYS: Table<DayRow> = Table::new(Prefix::ProbeDays);
const COURSES: Table<Course> = Table::new(Prefix::ServiceHistory);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Records a device's probe counts. `boot` identifies one run of its agent, because each run counts from zero.
    Count { device: DeviceId, boot: u64, minutes: Vec<Minute> },
    /// Records a service's new diversity score, in permille.
    Score { service: String, at: WallMillis, score: u32 },
    /// Deletes the measurements of a service that was deleted or no longer runs containers.
    Forget { service: String },
    /// Records a device's report of the changed status of its replicas.
    Status { device: DeviceId, report: StatusReport },
    /// Records the requests that one source of a service served in one minute, counted from the Unix epoch.
    Report { service: String, source: HolderId, minute: u32, requests: Requests },
    /// Records a device's report of its replicas' status. The receiving node has verified the report's signature by
    /// `key`.
    SignedStatus { device: DeviceId, report: StatusReport, key: PublicKey },
}

/// Service measurements emit no facts. Controllers read the stored measurements and raise alerts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Fact {}

impl Fact {
    pub fn tenant(&self) -> Option<&TenantId> {
        match *self {}
    }
}

/// The summed results of health probes: how many were sent, how many succeeded, and their latencies.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Counts {
    pub good: u64,
    pub total: u64,
    /// The latencies of the successful probes, as an HDR histogram with three significant digits. Each key is a
    /// bucket's upper bound.
    pub latency_ms: BTreeMap<u16, u64>,
}

/// The probe results of one replica in one minute.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Minute {
    pub service: String,
    /// Minutes since the Unix epoch, by the device's clock.
    pub minute: u64,
    /// One bit for each 5-second slot of the minute in which the replica answered a probe.
    pub up: u16,
    pub counts: Counts,
}

/// The probe results and uptime slots of all replicas of a service, summed over a time window.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Sum {
    pub counts: Counts,
    pub slots: u64,
    pub up: u64,
}

/// The history of a service: when it first answered, and how its diversity score has changed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Course {
    pub service: String,
    /// The 5-second uptime slot in which the service first answered a probe. Its SLA does not cover the time before.
    pub since: Option<u64>,
    /// Each change of the service's diversity score, oldest first.
    pub scores: Vec<(WallMillis, u32)>,
}

#[derive(Default, Serialize, Deserialize)]
struct MinuteRow {
    minute: u64,
    up: u16,
    counters: BTreeMap<(DeviceId, u64), Counts>,
}

#[derive(Default, Serialize, Deserialize)]
struct DayRow {
    day: u64,
    up: u64,
    counts: Counts,
}

impl Record for MinuteRow {}
impl Record for DayRow {}
impl Record for Course {}

pub(crate) fn apply(view: DomainView<'_, Fact>, command: &Command) -> Answer {
    let records = view.records;
    match command {
        Command::Count { device, boot, minutes } => {
            if minutes.len() > MAX_MINUTES || !minutes.iter().all(Minute::is_sound) {
                let detail = format!(
                    "a report may have up to {MAX_MINUTES} minutes, each with up to {MAX_PROBES} probes and \
                         consistent counts"
                );
                return refuse(Code::InvalidRequest, detail);
            }
            minutes.iter().try_for_each(|minute| count(records, (device.clone(), *boot), minute))?;
        }
        Command::Score { service, at, score } => {
            let mut course = Course::of(records, service)?;
            course.scores.push((*at, *score));
            course.scores.drain(..course.scores.len().saturating_sub(KEPT_SCORES));
            COURSES.put(records, service.as_bytes(), &course);
        }
        Command::Forget { service } => {
            COURSES.remove(records, service.as_bytes());
            forget(&MINUTES, records, service)?;
            forget(&DAYS, records, service)?;
            reported::forget(records, service)?;
        }
        Command::Status { device, report } => report.store(records, device, None)?,
        Command::SignedStatus { device, report, key } => report.store(records, device, Some(key))?,
        Command::Report { service, source, minute, requests } => {
            reported::store(records, service, source, *minute, requests)?;
            // Store the service's history record (`Course`) even if it is empty: the controller lists these records to
            // find the measurements of deleted services.
            let course = Course::of(records, service)?;
            COURSES.put(records, service.as_bytes(), &course);
        }
    }
    Ok(())
}

fn count(records: &mut dyn RecordsMut, counter: (DeviceId, u64), told: &Minute) -> Result<(), Fatal> {
    let Minute { service, minute, up, counts } = told;
    let (minute, day) = (*minute, minute * MINUTE_MS / DAY_MS);
    let (of_minute, of_day) = (key(service, minute % KEPT_MINUTES), key(service, day % KEPT_DAYS));
    let row = MINUTES.get(records, &of_minute)?.filter(|row| row.minute >= minute);
    let mut row = row.unwrap_or(MinuteRow { minute, ..MinuteRow::default() });
    if row.minute > minute || (row.counters.len() >= MAX_COUNTERS && !row.counters.contains_key(&counter)) {
        return Ok(());
    }
    let mut sum =
        DAYS.get(records, &of_day)?.filter(|sum| sum.day == day).unwrap_or(DayRow { day, ..DayRow::default() });
    let known = row.counters.entry(counter).or_default();
    if let Some(more) = if mutant!(CountedTwice) { Some(counts.clone()) } else { counts.beyond(known) } {
        known.add(&more);
        sum.counts.add(&more);
    }
    sum.up += u64::from((up & !row.up).count_ones());
    row.up |= up;
    MINUTES.put(records, &of_minute, &row);
    DAYS.put(records, &of_day, &sum);

    let (course, first) = (Course::of(records, service)?, minute * MINUTE_SLOTS + u64::from(up.trailing_zeros()));
    if *up != 0 && course.since.is_none_or(|since| first < since) {
        COURSES.put(records, service.as_bytes(), &Course { since: Some(first), ..course });
    }
    Ok(())
}

fn forget<R: Record>(table: &Table<R>, records: &mut dyn RecordsMut, service: &str) -> Result<(), Fatal> {
    for (key, _) in table.starting(records, &[service.as_bytes(), &[0]].concat(), None, KEPT_MINUTES as usize)? {
        table.remove(records, &key);
    }
    Ok(())
}

fn key(service: &str, place: u64) -> Vec<u8> {
    [service.as_bytes(), &[0], &place.to_be_bytes()].concat()
}

/// The upper bound of the histogram bucket that holds this latency.
fn bucket(took_ms: u16) -> u16 {
    let width = 1 << (u16::BITS - took_ms.leading_zeros()).saturating_sub(10);
    took_ms.checked_next_multiple_of(width).unwrap_or(u16::MAX)
}

impl Counts {
    /// Counts one probe. `took_ms` is its latency, or `None` if it failed.
    pub fn probed(&mut self, took_ms: Option<u16>) {
        self.total += 1;
        let Some(took) = took_ms else { return };
        *self.latency_ms.entry(bucket(took)).or_default() += 1;
        self.good += 1;
    }

    fn add(&mut self, more: &Self) {
        self.good += more.good;
        self.total += more.total;
        more.latency_ms.iter().for_each(|(took, count)| *self.latency_ms.entry(*took).or_default() += count);
    }

    /// Returns the probe counts that were added since the earlier reading `before`, or `None` if these counts cannot
    /// have grown from that reading.
    fn beyond(&self, before: &Self) -> Option<Self> {
        let (good, total) = (self.good.checked_sub(before.good)?, self.total.checked_sub(before.total)?);
        let mut latency_ms = self.latency_ms.clone();
        for (took, count) in &before.latency_ms {
            let left = latency_ms.get_mut(took)?;
            *left = left.checked_sub(*count)?;
        }
        (good <= total).then_some(Self { good, total, latency_ms })
    }
}

impl Minute {
    /// Marks the replica as up in the 5-second slot that contains `at`, which must lie in this minute.
    pub fn answered(&mut self, at: WallMillis) {
        self.up |= 1 << (at.0 % MINUTE_MS / SLOT_MS);
    }

    /// Marks the replica as down in each slot that lies wholly within this span of Unix time, in milliseconds.
    pub fn discount(&mut self, span: &Range<u64>) {
        for slot in 0..MINUTE_SLOTS {
            let begin = self.minute * MINUTE_MS + slot * SLOT_MS;
            if span.start <= begin && begin + SLOT_MS <= span.end {
                self.up &= !(1 << slot);
            }
        }
    }

    fn is_sound(&self) -> bool {
        let Counts { good, total, latency_ms } = &self.counts;
        let is_bounded = *total <= MAX_PROBES && latency_ms.values().all(|count| (1..=*total).contains(count));
        let is_a_time = self.minute <= u64::from(u32::MAX) && self.up >> MINUTE_SLOTS == 0;
        is_bounded && is_a_time && good <= total && latency_ms.values().sum::<u64>() == *good
    }
}

impl Course {
    pub fn of(records: &dyn Records, service: &str) -> Result<Self, Fatal> {
        Ok(COURSES.get(records, service.as_bytes())?.unwrap_or(Self { service: service.into(), ..Self::default() }))
    }

    /// Lists up to `limit` services in the order of their names, starting after `after`.
    pub fn page(records: &dyn Records, after: Option<&str>, limit: usize) -> Result<Vec<Self>, Fatal> {
        Ok(COURSES.starting(records, &[], after.map(str::as_bytes), limit)?.into_iter().map(|(_, it)| it).collect())
    }

    /// Sums the service's probe results and uptime over the minute that contains `end`, up to `end`, and the `minutes`
    /// minutes before it.
    pub fn minutes(&self, records: &dyn Records, minutes: u64, end: WallMillis) -> Result<Sum, Fatal> {
        self.slots(records, (end.0 / MINUTE_MS).saturating_sub(minutes) * MINUTE_SLOTS..end.0 / SLOT_MS)
    }

    /// Sums the service's probe results and uptime from the start of the day that contains `begin` up to `end`, which
    /// must be a midnight or a recent time.
    pub fn days(&self, records: &dyn Records, begin: WallMillis, end: WallMillis) -> Result<Sum, Fatal> {
        let slots = self.promised(begin.0 / DAY_MS * DAY_SLOTS..end.0 / SLOT_MS);
        let mut sum = Sum { slots: slots.end - slots.start, ..Sum::default() };
        for day in slots.start / DAY_SLOTS..slots.end.div_ceil(DAY_SLOTS) {
            if let Some(row) = DAYS.get(records, &key(&self.service, day % KEPT_DAYS))?.filter(|row| row.day == day) {
                sum.counts.add(&row.counts);
                sum.up += row.up;
            }
        }
        // The stored total of the last day also includes uptime after the window's `end`, so subtract that uptime.
        let since = slots.end..slots.end.next_multiple_of(DAY_SLOTS).min(slots.end + 10 * MINUTE_SLOTS);
        sum.up = sum.up.saturating_sub(self.slots(records, since)?.up).min(sum.slots);
        Ok(sum)
    }

    fn slots(&self, records: &dyn Records, slots: Range<u64>) -> Result<Sum, Fatal> {
        let slots = self.promised(slots);
        let mut sum = Sum { slots: slots.end - slots.start, ..Sum::default() };
        for minute in slots.start / MINUTE_SLOTS..slots.end.div_ceil(MINUTE_SLOTS) {
            let row = MINUTES.get(records, &key(&self.service, minute % KEPT_MINUTES))?;
            let silent =
                || MinuteRow { up: if mutant!(SilenceIsUptime) { u16::MAX } else { 0 }, ..MinuteRow::default() };
            let row = row.filter(|row| row.minute == minute).unwrap_or_else(silent);
            row.counters.values().for_each(|counts| sum.counts.add(counts));
            let is_up = |slot: &u64| row.up >> slot & 1 == 1 && slots.contains(&(minute * MINUTE_SLOTS + slot));
            sum.up += (0..MINUTE_SLOTS).filter(is_up).count() as u64;
        }
        Ok(sum)
    }

    fn promised(&self, slots: Range<u64>) -> Range<u64> {
        self.since.map_or(slots.end, |since| since.max(slots.start).min(slots.end))..slots.end
    }
}
