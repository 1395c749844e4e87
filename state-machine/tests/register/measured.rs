//! Devices' probe counts, compared with a tier's SLA.

use crate::clouds::Clouds;
use std::ops::Range;
use tercet_core::alerts::Severity;
use tercet_core::command::Command;
use tercet_core::rejection::Code;
use tercet_core::services::measured::reported::{MAX_SOURCES, Requests};
use tercet_core::services::measured::{self, Course, MINUTE_MS, Minute, Sum};
use tercet_core::services::{Month, Promise, Standard};
use tercet_core::time::DAY_MS;
use tercet_core::time::WallMillis;

const SERVICE: &str = "shop/web";

/// In each of these minutes a device was up, with so many good and bad probes.
fn tell(clouds: &mut Clouds, device: &str, minutes: Range<u64>, good: u16, bad: u16) {
    for minute in minutes {
        let mut told = Minute { service: SERVICE.into(), minute, up: 0xfff, ..Minute::default() };
        (1..=good + bad).for_each(|probe| told.counts.probed((probe <= good).then_some(probe)));
        let count = measured::Command::Count { device: device.parse().unwrap(), boot: 1, minutes: vec![told] };
        clouds.must("aws", Command::Services(count));
    }
}

/// The hour and the days up to a minute, and what burns then.
fn at(clouds: &Clouds, minute: u64) -> (Sum, Sum, Vec<(Promise, Severity)>) {
    let (records, end) = (&clouds.clouds["aws"].0.records, WallMillis(minute * MINUTE_MS));
    let course = Course::of(records, SERVICE).unwrap();
    let burning = course.burning(records, &Standard::Gold.tier(), end).unwrap();
    let burning = burning.into_iter().map(|(promise, burn)| (promise, burn.severity)).collect();
    (course.minutes(records, 60, end).unwrap(), course.days(records, WallMillis(0), end).unwrap(), burning)
}

#[test]
fn each_probe_is_counted_once_however_it_is_told() {
    let mut clouds = Clouds::default();
    for (device, good) in [("a", 50), ("a", 100), ("a", 100), ("a", 70), ("b", 100)] {
        tell(&mut clouds, device, 1_439..1_441, good, 0);
    }
    let (hour, days, _) = at(&clouds, 1_441);
    assert_eq!((hour.counts.total, hour.p95_ms(), hour.uptime_ppm()), (400, Some(95), Some(1_000_000)));
    assert_eq!(hour, days, "also over midnight");
    clouds.must("aws", Command::Services(measured::Command::Forget { service: SERVICE.into() }));
    assert_eq!(at(&clouds, 1_441).1, Sum::default());
}

#[test]
fn silence_is_downtime_once_a_service_has_answered() {
    let mut clouds = Clouds::default();
    tell(&mut clouds, "a", 100..109, 60, 0);
    let (hour, _, burning) = at(&clouds, 110);
    assert_eq!((hour.uptime_ppm(), burning), (Some(900_000), vec![(Promise::Uptime, Severity::Critical)]));
}

#[test]
fn an_alert_needs_enough_events_and_ends_with_its_short_window() {
    let mut clouds = Clouds::default();
    tell(&mut clouds, "a", 0..1, 5, 1);
    assert_eq!(at(&clouds, 1).2, []);
    tell(&mut clouds, "a", 1..3, 10, 50);
    assert_eq!(at(&clouds, 3).2, [(Promise::Errors, Severity::Critical)]);
    tell(&mut clouds, "a", 3..40, 60, 0);
    assert_eq!([at(&clouds, 10).2, at(&clouds, 40).2], [vec![(Promise::Errors, Severity::High)], vec![]]);
}

#[test]
fn a_credit_grows_with_how_far_a_promise_was_missed() {
    let owed =
        |down: u64| Sum { slots: 100_000, up: 100_000 - down, ..Sum::default() }.credit_percent(&Standard::Gold.tier());
    assert_eq!([100, 101, 1_001, 5_001].map(owed), [None, Some(10), Some(25), Some(100)]);
    let month = Month::before(WallMillis::from_rfc3339("2028-03-01T00:00:00Z").unwrap()).unwrap();
    assert_eq!((month.name.as_str(), (month.end.0 - month.begin.0) / DAY_MS), ("2028-02", 29));
}

fn report(source: &str, minute: u32, requests: Requests) -> Command {
    let (service, source) = (SERVICE.into(), source.parse().unwrap());
    Command::Services(measured::Command::Report { service, source, minute, requests })
}

/// The reported requests of the hour and of the days up to a minute.
fn reported(clouds: &Clouds, minute: u64) -> [Requests; 2] {
    let (records, end) = (&clouds.clouds["aws"].0.records, WallMillis(minute * MINUTE_MS));
    [Requests::of_minutes(records, SERVICE, 60, end).unwrap(), Requests::of_days(records, SERVICE, 30, end).unwrap()]
}

#[test]
fn a_reported_request_is_counted_once_however_often_and_late_it_is_sent() {
    let mut clouds = Clouds::default();
    for (source, total, bound) in [("a", 50, 10), ("a", 100, 20), ("a", 100, 20), ("a", 70, 30), ("b", 100, 2_001)] {
        for minute in [1_439, 1_440] {
            clouds.must("aws", report(source, minute, Requests::new(total, total / 50, [(bound, total)])));
        }
    }
    let sum = Requests::new(400, 8, [(20, 200), (2_002, 200)]);
    assert_eq!((sum.p95_ms(), sum.errors_ppm()), (Some(2_002), Some(20_000)));
    assert_eq!(reported(&clouds, 1_441), [sum.clone(), sum], "also over midnight");
    assert_eq!(Course::page(&clouds.clouds["aws"].0.records, None, 9).unwrap().len(), 1, "the controller finds it");
    clouds.must("aws", Command::Services(measured::Command::Forget { service: SERVICE.into() }));
    assert_eq!(reported(&clouds, 1_441), [Requests::default(), Requests::default()]);
}

#[test]
fn impossible_reports_and_too_many_sources_are_refused_and_change_nothing() {
    let mut clouds = Clouds::default();
    for source in 0..MAX_SOURCES {
        clouds.must("aws", report(&format!("s{source}"), 1, Requests::new(1, 0, [])));
    }
    for (source, requests, code) in [
        ("s0", Requests::new(5, 6, []), Code::InvalidRequest),
        ("s0", Requests::new(5, 0, [(1, u64::MAX), (2, 2)]), Code::InvalidRequest),
        ("s0", Requests::new(u64::MAX, 0, []), Code::InvalidRequest),
        ("s0", Requests::new(100, 0, (1..=65).map(|bound| (bound, 1))), Code::InvalidRequest),
        ("one-more", Requests::new(1, 0, []), Code::TooLarge),
    ] {
        assert_eq!(clouds.apply("aws", report(source, 1, requests)).0.unwrap_err().code(), code);
    }
    assert_eq!(reported(&clouds, 1).map(|sum| sum.total), [MAX_SOURCES as u64; 2]);
}

#[test]
fn reported_requests_burn_budgets_but_earn_no_credit() {
    let (mut clouds, tier) = (Clouds::default(), Standard::Gold.tier());
    tell(&mut clouds, "a", 0..3, 20, 0);
    clouds.must("aws", report("a", 2, Requests::new(1_000, 900, [(5_000, 1_000)])));
    let burning = |minute: u64| {
        let burning =
            Requests::burning(&clouds.clouds["aws"].0.records, SERVICE, &tier, WallMillis(minute * MINUTE_MS));
        Vec::from_iter(burning.unwrap().into_keys())
    };
    assert_eq!([burning(3), burning(40)], [vec![Promise::Latency, Promise::Errors], vec![]]);
    let (_, days, of_probes) = at(&clouds, 3);
    assert_eq!((days.credit_percent(&tier), of_probes), (None, vec![]));
}
