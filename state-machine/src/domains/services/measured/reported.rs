//! The request counts that services report of their real traffic, as received by this cloud. They raise alerts, but never decide a
//! credit, because the tenant who would be paid supplies them. A report holds one source's totals for one minute and replaces a smaller
//! one, so duplicate and reordered reports are counted once. Rows are reused in a ring, so storage is bounded.

use super::{DAY_MS, KEPT_DAYS, KEPT_MINUTES, MINUTE_MS, key};
use crate::base::ids::HolderId;
use crate::base::records::{Fatal, Records, RecordsMut};
use crate::base::rejection::{Answer, Code, Rejection, refuse};
use crate::base::table::{Prefix, Record, Table};
use crate::base::time::WallMillis;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The maximum number of requests that one source may report for one minute of a service's traffic.
pub const MAX_REQUESTS: u64 = 1_000_000_000;
/// The maximum number of latency buckets in one report of a service's requests.
pub const MAX_BUCKETS: usize = 64;
/// The maximum number of sources that may report request counts for the same service and minute.
pub const MAX_SOURCES: usize = 64;

const MINUTES: Table<MinuteRow> = Table::new(Prefix::RequestMinutes);
const DAYS: Table<DayRow> = Table::new(Prefix::RequestDays);

/// Requests that a service has served.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Requests {
    pub total: u64,
    pub errors: u64,
    /// A latency histogram, keyed by each bucket's upper bound. It may cover only some of the requests.
    pub latency_ms: BTreeMap<u16, u64>,
}

#[derive(Default, Serialize, Deserialize)]
struct MinuteRow {
    minute: u64,
    sources: BTreeMap<HolderId, Requests>,
}

#[derive(Default, Serialize, Deserialize)]
struct DayRow {
    day: u64,
    requests: Requests,
}

impl Record for MinuteRow {}
impl Record for DayRow {}

impl Requests {
    /// Builds a service's request counts. Latency bucket bounds above one second are rounded up to ten significant
    /// bits, and capped at 65,535 ms.
    pub fn new(total: u64, errors: u64, latency_ms: impl IntoIterator<Item = (u32, u64)>) -> Self {
        let mut buckets = BTreeMap::<u16, u64>::new();
        for (bound, count) in latency_ms.into_iter().filter(|(_, count)| *count > 0) {
            let sum = buckets.entry(super::bucket(bound.try_into().unwrap_or(u16::MAX))).or_default();
            *sum = sum.saturating_add(count);
        }
        Self { total, errors, latency_ms: buckets }
    }

    /// Checks that the request, error and latency counts are consistent and within the limits of one report.
    pub fn check(&self) -> Result<(), String> {
        let timed = self.latency_ms.values().fold(0_u64, |sum, count| sum.saturating_add(*count));
        if self.total > MAX_REQUESTS || self.latency_ms.len() > MAX_BUCKETS {
            Err(format!("a report may have at most {MAX_REQUESTS} requests and {MAX_BUCKETS} latency buckets"))
        } else if self.errors > self.total {
            Err(format!("{} errors are more than {} requests; count errors as requests too", self.errors, self.total))
        } else if timed > self.total {
            let advice = "count each request in one bucket only, not cumulatively";
            Err(format!("the latency buckets hold {timed} requests, more than {}; {advice}", self.total))
        } else {
            Ok(())
        }
    }

    /// Whether the service has reported any request counts since it was declared.
    pub fn exist(records: &dyn Records, service: &str) -> Result<bool, Fatal> {
        Ok(!DAYS.starting(records, &[service.as_bytes(), &[0]].concat(), None, 1)?.is_empty())
    }

    /// Returns the first service after `after`, in the order of names, that has reported any request counts.
    pub fn next_service(records: &dyn Records, after: Option<&str>) -> Result<Option<String>, Fatal> {
        let after = after.map(|service| key(service, u64::MAX));
        let first = DAYS.starting(records, &[], after.as_deref(), 1)?.pop();
        Ok(first.and_then(|(key, _)| String::from_utf8(key.split(|byte| *byte == 0).next()?.to_vec()).ok()))
    }

    /// Sums a service's reported requests over the minute that contains `end` and the `minutes` minutes before it.
    pub fn of_minutes(records: &dyn Records, service: &str, minutes: u64, end: WallMillis) -> Result<Self, Fatal> {
        let (mut sum, last) = (Self::default(), end.0 / MINUTE_MS);
        for minute in last.saturating_sub(minutes.min(KEPT_MINUTES))..=last {
            let row = MINUTES.get(records, &key(service, minute % KEPT_MINUTES))?.filter(|row| row.minute == minute);
            row.iter().flat_map(|row| row.sources.values()).for_each(|requests| sum.add(requests));
        }
        Ok(sum)
    }

    /// Sums a service's reported requests over the UTC day that contains `end` and the `days` days before it.
    pub fn of_days(records: &dyn Records, service: &str, days: u64, end: WallMillis) -> Result<Self, Fatal> {
        let (mut sum, last) = (Self::default(), end.0 / DAY_MS);
        for day in last.saturating_sub(days.min(KEPT_DAYS))..=last {
            if let Some(row) = DAYS.get(records, &key(service, day % KEPT_DAYS))?.filter(|row| row.day == day) {
                sum.add(&row.requests);
            }
        }
        Ok(sum)
    }

    fn add(&mut self, more: &Self) {
        self.total += more.total;
        self.errors += more.errors;
        more.latency_ms.iter().for_each(|(bound, count)| *self.latency_ms.entry(*bound).or_default() += count);
    }

    fn subtract(&mut self, part: &Self) {
        self.total = self.total.saturating_sub(part.total);
        self.errors = self.errors.saturating_sub(part.errors);
        self.latency_ms.retain(|bound, count| {
            *count = count.saturating_sub(part.latency_ms.get(bound).copied().unwrap_or(0));
            *count > 0
        });
    }
}

pub(super) fn store(
    records: &mut dyn RecordsMut,
    service: &str,
    source: &HolderId,
    minute: u32,
    requests: &Requests,
) -> Answer {
    requests.check().map_err(|detail| Rejection::Refused { code: Code::InvalidRequest, detail })?;
    let (minute, day) = (u64::from(minute), u64::from(minute) * MINUTE_MS / DAY_MS);
    let (of_minute, of_day) = (key(service, minute % KEPT_MINUTES), key(service, day % KEPT_DAYS));
    // The node has already checked the report's time. So if this slot of the ring holds a later minute, that row was
    // written under a wrong clock, and is overwritten like an old one.
    let row = MINUTES.get(records, &of_minute)?.filter(|row| row.minute == minute);
    let mut row = row.unwrap_or(MinuteRow { minute, ..MinuteRow::default() });
    if row.sources.len() >= MAX_SOURCES && !row.sources.contains_key(source) {
        let detail = format!("at most {MAX_SOURCES} sources may report one minute of {service}; add their figures up");
        return refuse(Code::TooLarge, detail);
    }
    let known = row.sources.entry(source.clone()).or_default();
    if requests.total < known.total {
        return Ok(());
    }
    let sum = DAYS.get(records, &of_day)?.filter(|sum| sum.day == day);
    let mut sum = sum.unwrap_or(DayRow { day, ..DayRow::default() });
    sum.requests.subtract(&std::mem::replace(known, requests.clone()));
    sum.requests.add(requests);
    MINUTES.put(records, &of_minute, &row);
    DAYS.put(records, &of_day, &sum);
    Ok(())
}

pub(super) fn forget(records: &mut dyn RecordsMut, service: &str) -> Result<(), Fatal> {
    super::forget(&MINUTES, records, service)?;
    super::forget(&DAYS, records, service)
}
