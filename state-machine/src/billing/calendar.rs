//! Days and months in UTC, from 1970 to 9999.

use crate::base::quote::shown;
use crate::base::time::{self, DAY_MS, WallMillis};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use std::fmt;
use std::str::FromStr;

/// The grace period after a month's end, during which late usage still goes on that month's invoice.
pub const GRACE_MS: u64 = 4 * DAY_MS;

/// A UTC calendar day, stored as the number of days since 1970-01-01, and written as `2023-11-01`.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Day(pub u32);

/// A UTC calendar month, stored as the number of months since January 1970, and written as `2023-11`.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Month(pub u32);

impl Day {
    /// The last supported day, 9999-12-31.
    const LAST: Self = Self(2_932_896);

    /// The day with this date, or `None` if the date does not exist or is outside the years 1970 to 9999.
    pub fn new(year: u32, month: u32, day: u32) -> Option<Self> {
        let is_month = (1970..=9999).contains(&year) && (1..=12).contains(&month);
        let month = is_month.then(|| Month((year - 1970) * 12 + month - 1))?;
        (1..=month.days()).contains(&day).then(|| Self(month.first_day().0 + day - 1))
    }

    /// The UTC day that contains this time.
    pub fn of(time: WallMillis) -> Self {
        Self((time.0 / DAY_MS).min(Self::LAST.0.into()) as u32)
    }

    /// The day's first millisecond, at midnight UTC.
    pub fn start(self) -> WallMillis {
        WallMillis(u64::from(self.0) * DAY_MS)
    }

    /// The following day.
    pub fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }

    /// The month that contains this day.
    pub fn month(self) -> Month {
        let (year, month, _) = time::date(i64::from(self.0) + time::days_before(1970, 1, 1));
        Month(((year - 1970) * 12 + month - 1) as u32)
    }
}

impl Month {
    /// The UTC month that contains this time.
    pub fn of(time: WallMillis) -> Self {
        Day::of(time).month()
    }

    /// The earliest month that is still open for billing at this time, because its grace period for late usage has not
    /// ended.
    pub fn open_at(time: WallMillis) -> Self {
        Self::of(WallMillis(time.0.saturating_sub(GRACE_MS)))
    }

    /// The day with which the month begins.
    pub fn first_day(self) -> Day {
        let (year, month) = self.parts();
        Day((time::days_before(year, month, 1) - time::days_before(1970, 1, 1)) as u32)
    }

    /// The day with which the month ends.
    pub fn last_day(self) -> Day {
        Day(self.next().first_day().0 - 1)
    }

    /// The month's length in days, from 28 to 31.
    pub fn days(self) -> u32 {
        let (year, month) = self.parts();
        time::days_of(year, month) as u32
    }

    /// The month's first millisecond, at midnight UTC.
    pub fn start(self) -> WallMillis {
        self.first_day().start()
    }

    /// The exclusive end of this month, which is the start of the next.
    pub fn end(self) -> WallMillis {
        self.next().start()
    }

    /// The end of this month's grace period for late usage. The first cut of the audit log at or after this time closes
    /// the month's invoices.
    pub fn closes_at(self) -> WallMillis {
        WallMillis(self.end().0 + GRACE_MS)
    }

    /// The following month.
    pub fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }

    /// The month before this one. It saturates at January 1970.
    pub fn previous(self) -> Self {
        Self(self.0.saturating_sub(1))
    }

    fn parts(self) -> (i64, i64) {
        (1970 + i64::from(self.0 / 12), i64::from(self.0 % 12) + 1)
    }
}

/// Splits a date's text into its numbers, which callers read as year, month and day. Dates in other orders are not
/// supported, because they would be ambiguous.
fn numbers<const N: usize>(text: &str) -> Option<[u32; N]> {
    let numbers: Option<Vec<u32>> = text.trim().split(['-', '/', '.']).map(|part| part.parse().ok()).collect();
    numbers?.try_into().ok()
}

impl FromStr for Day {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let day = numbers(text).and_then(|[year, month, day]| Self::new(year, month, day));
        let midnight = || WallMillis::from_rfc3339(text.trim()).filter(|time| time.0 % DAY_MS == 0).map(Self::of);
        day.or_else(midnight)
            .ok_or_else(|| format!("{} is not a day; write it as YYYY-MM-DD, such as 2026-11-01", shown(text)))
    }
}

impl FromStr for Month {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let month = numbers(text).and_then(|[year, month]| Day::new(year, month, 1)).map(Day::month);
        month.ok_or_else(|| format!("{} is not a month; write it as YYYY-MM, such as 2026-11", shown(text)))
    }
}

impl fmt::Display for Day {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let month = self.month();
        f.pad(&format!("{month}-{:02}", self.0 - month.first_day().0 + 1))
    }
}

impl fmt::Display for Month {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (year, month) = self.parts();
        f.pad(&format!("{year}-{month:02}"))
    }
}

macro_rules! as_text {
    ($($name:ident),*) => {$(
        debug_as_display!($name);

        impl Serialize for $name {
            fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
                if to.is_human_readable() { to.collect_str(self) } else { to.serialize_u32(self.0) }
            }
        }

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
                match from.is_human_readable() {
                    true => String::deserialize(from)?.parse().map_err(de::Error::custom),
                    false => u32::deserialize(from).map(Self),
                }
            }
        }
    )*};
}

as_text!(Day, Month);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn days_and_months_agree_with_timestamps() {
        for day in (0..40_000).chain([Day::LAST.0]).map(Day) {
            let time = day.start().to_rfc3339();
            assert_eq!((day.to_string(), day.month().to_string()), (time[..10].into(), time[..7].into()));
            assert_eq!((time[..10].parse(), time[..7].parse(), time.parse()), (Ok(day), Ok(day.month()), Ok(day)));
        }
        for wrong in ["2023-02-29", "01/11/2023", "1969-12-31", "2023-11", "2023-11-01T08:00:00Z"] {
            assert!(wrong.parse::<Day>().is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_month_stays_open_for_four_days_after_its_end() {
        let month: Month = "2024-02".parse().unwrap();
        assert_eq!(month.closes_at().to_rfc3339(), "2024-03-05T00:00:00.000Z");
        assert_eq!(Month::open_at(WallMillis(month.closes_at().0 - 1)), month);
        assert_eq!(Month::open_at(month.closes_at()), month.next());
    }
}
