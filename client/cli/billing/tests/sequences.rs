//! Sequences of imports into a log in memory. This is a test program of its own, because tests/tiers cannot make a
//! library's unit test slow.

use clap::{Args, FromArgMatches};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tercet_cli_billing::commands::usage::import::check::rule::{Moment, compare};
use tercet_cli_billing::commands::usage::import::check::{decision, entry, file::File, history::History};
use tercet_cli_billing::commands::usage::import::{Import, ids, open};
use tercet_cli_billing::sheet::Input;
use tercet_cli_kit::zone::Zone;
use tercet_core::billing::{Day, MeterSpec, Quantity};
use tercet_core::content::Content;
use tercet_core::ids::EventKey;
use tercet_core::time::WallMillis;

const HEADER: &str = "customer,time,region,n";

/// Each event with its day and quantity, and the fingerprints of the files that were imported.
#[derive(Default, Clone)]
struct Log(BTreeMap<EventKey, (Day, Quantity, Content)>, BTreeSet<u128>);

fn command(flags: &str) -> Import {
    let words = ["import", "f.csv"].into_iter().chain(flags.split_whitespace());
    Import::from_arg_matches(&Import::augment_args(clap::Command::new("import")).get_matches_from(words)).unwrap()
}

impl Log {
    /// Imports lines that are separated by spaces, and returns the log's total.
    fn import(&mut self, lines: &str, command: &Import) -> Result<i128, String> {
        let meter = serde_json::json!({ "type": "call", "quantity": "n", "by": ["region"] });
        let meters = [("calls".to_owned(), serde_json::from_value::<MeterSpec>(meter).unwrap())];
        let (tenant, input) = (&meters[0].1.tenant, Input::of(&command.file, lines.replace(' ', "\n").as_bytes()));
        let open = || open(command, &input, tenant, &meters, &Arc::default());
        let mut history = History::new(command, File { tenant, open: &open }).unwrap();
        history.meters.push(meters[0].1.clone());
        // The adjacent days are where a wrong guess would take usage back.
        let days = history.survey.days(entry::DAY);
        let near = self.0.values().filter(|(day, ..)| days.values().any(|(first, last)| (first..=last).contains(&day)));
        near.for_each(|(.., event)| history.add(event.clone()));

        let moment = Moment::Before { is_known: self.1.contains(&history.survey.fingerprint) };
        let mut found = compare(&history, moment).unwrap();
        if found.has_other_labels {
            history.events.clear();
            self.0.values().for_each(|(.., event)| history.add(event.clone()));
            history.find_side_by_side();
            found = compare(&history, moment).unwrap();
        }
        let left_out = decision::left_out(command, &found, true).map_err(|failure| failure.message)?;

        let mut sent = Vec::new();
        for (_, reversal) in &found.reversals {
            found.reversed.add(&reversal.key);
            sent.push(reversal.clone());
        }
        let send =
            |_, _, row: &Content, _| sent.extend((!left_out.contains(&ids::hash(&row.key))).then(|| row.clone()));
        history.file.each_row(&found.reversed, send).unwrap();
        self.1.insert(history.survey.fingerprint);
        for event in sent {
            let usage = meters[0].1.read(&event).unwrap().unwrap();
            self.0.entry(event.key.clone()).or_insert((usage.day, usage.quantity, event));
        }
        Ok(self.0.values().map(|(_, quantity, _)| quantity.0).sum::<i128>() / Quantity::ONE.0)
    }
}

#[derive(Clone)]
struct Row {
    customer: &'static str,
    time: String,
    region: &'static str,
    count: i128,
}

/// The hours of a month in which Berlin changes its clocks, with their offsets.
fn month(random: &mut fastrand::Rng, month: u32) -> Vec<Row> {
    let (start, berlin) = (Day::new(2026, month, 1).unwrap().start().0 / 1000, Zone::parse("Europe/Berlin").unwrap());
    let mut rows = Vec::new();
    for utc in (start..).step_by(3600).take(31 * 24) {
        let east = berlin.east_at(utc as i64) as u64;
        let time = format!("{}+{:02}:00", &WallMillis((utc + east) * 1000).to_rfc3339()[..19], east / 3600);
        for (customer, region, most) in [("a", "eu", 1), ("a", "us", 2), ("b", "eu", 3), ("b", "us", 9)] {
            rows.push(Row { customer, time: time.clone(), region, count: random.i128(1..=most) });
        }
    }
    rows
}

fn file(rows: &[Row]) -> String {
    rows.iter()
        .fold(HEADER.into(), |file, it| file + &format!(" {},{},{},{}", it.customer, it.time, it.region, it.count))
}

fn sum(rows: &[Row]) -> i128 {
    rows.iter().map(|row| row.count).sum()
}

#[test]
fn a_month_that_is_cut_into_hours_and_days_is_never_refused_and_adds_up() {
    let first = std::env::var("PROPTEST_RNG_SEED").map_or(0, |seed| seed.parse::<u64>().unwrap());
    for (seed, (number, flags)) in (first..).zip([(3, ""), (3, "--replace"), (10, ""), (10, "--replace")]) {
        let (mut random, mut files) = (fastrand::Rng::with_seed(seed), Vec::<Vec<Row>>::new());
        for day in month(&mut random, number).chunk_by(|one, next| one.time[..10] == next.time[..10]) {
            let by_customer = random.bool();
            let by_hour = seed.is_multiple_of(2) || random.u8(..4) == 0;
            let mut parts = BTreeMap::<_, Vec<_>>::new();
            for row in day {
                parts
                    .entry((by_hour.then_some(&row.time), by_customer.then_some(row.customer)))
                    .or_default()
                    .push(row.clone());
            }
            files.extend(parts.into_values());
        }
        let (mut log, mut total, command) = (Log::default(), 0, command(flags));
        for (at, rows) in files.iter().enumerate() {
            total += sum(rows);
            let repeated = (random.u8(..5) == 0).then(|| &files[random.usize(..=at)]);
            for file in [rows].into_iter().chain(repeated).map(|rows| file(rows)) {
                assert_eq!(log.import(&file, &command), Ok(total), "seed {seed} {flags}: {file}");
            }
        }
    }
}

#[test]
fn an_export_of_the_day_so_far_adds_up_with_replace() {
    let (mut random, mut log, mut earlier) = (fastrand::Rng::with_seed(1), Log::default(), 0);
    for day in month(&mut random, 10).chunk_by(|one, next| one.time[..10] == next.time[..10]) {
        let mut partial = day[..random.usize(1..=day.len())].to_vec();
        partial.iter_mut().rev().take(4).for_each(|row| row.count = random.i128(0..=row.count));
        for rows in [&partial, day, day] {
            assert_eq!(log.import(&file(rows), &command("--replace")), Ok(earlier + sum(rows)), "{}", file(rows));
        }
        earlier += sum(day);
    }
}

#[test]
fn rows_collide_only_on_exact_evidence() {
    // Two rows of one day, the second one's flags, and the total without and with --replace.
    for (header, one, other, flags, totals) in [
        ("n", "T10:00Z,5", "T10:00Z,7", "", [None, Some(7)]),
        ("n", "T10:00:07Z,5", "T10:00:07Z,7", "", [None; 2]),
        ("n", "T10:00:07Z,5", "T10:00:07Z,7", "--count-again", [Some(12); 2]),
        ("n", "T10:00:07Z,5", "T10:00:08Z,7", "", [Some(12); 2]),
        ("n", "T10:00:07Z,5", "T10:00:07Z,-2", "", [Some(3); 2]),
        ("n", "T10:00:07Z,5", "T10:00:07Z,0", "", [None; 2]),
        ("n", ",-10", ",-15", "", [Some(-25), None]),
        ("n,id", "T10:00:07Z,5,p", "T10:00:07Z,7,q", "", [None; 2]),
        ("n,status", "T23:59:59Z,5,draft", "T23:59:59Z,7,final", "", [None; 2]),
        ("n", "T10:00Z,5", "T10:00Z,-2", "", [Some(3); 2]),
        ("n", "T10:00Z,5", "T10:00Z,7", "--source /other", [Some(12); 2]),
        ("n", ",5", "T10:00:07Z,7", "", [None, Some(7)]),
        ("n", "T10:00:07Z,5", ",7", "", [None, Some(7)]),
        ("n", "T00:00Z,5", "T01:00Z,5", "", [Some(10); 2]),
        ("n", "T01:00Z,5", "T00:00Z,5", "", [Some(10); 2]),
        ("n", "T10:00,5", "T10:00,7", "--zone CET", [None, Some(7)]),
        ("n", "T10:00Z,5", "T10:00,7", "--zone CET", [Some(12); 2]),
        ("n,id", "T10:00Z,5,p", "T10:00Z,7,q", "", [None; 2]),
        ("n,id", "T10:00Z,5,p", "T10:00Z,7,q", "--count-again", [Some(12); 2]),
        ("n", "T10:00:59Z,5", "T10:00Z,7", "", [None; 2]),
        ("n", "T10:01:00Z,5", "T10:00Z,7", "", [Some(12); 2]),
        ("n,id", "T10:00:07Z,5,p", "T10:00:07Z,5,q", "", [None; 2]),
        ("n,id", "T10:00:07Z,5,p", "T10:00:07Z,5,q", "--count-again", [Some(10); 2]),
        ("n,note", ",-5,outage", ",-5,goodwill", "", [None; 2]),
        ("n,note", ",-5,outage", ",-5,goodwill", "--count-again", [Some(-10); 2]),
        ("n,id", "T00:00Z,5,p", "T01:00Z,5,q", "", [Some(10); 2]),
    ] {
        let file = |row| format!("customer,region,time,{header} a,eu,2026-03-10{row}");
        let found = ["", "--replace"].map(|replace| {
            let mut log = Log::default();
            log.import(&file(one), &command("")).unwrap();
            log.import(&file(other), &command(&format!("{flags} {replace}"))).ok()
        });
        assert_eq!(found, totals, "{one}, then {other} {flags}");
    }
}

#[test]
fn another_source_stops_an_import_only_with_an_equal_row() {
    let file = |counts: [u8; 3]| {
        (10..).zip(counts).fold(HEADER.to_owned(), |file, (hour, n)| format!("{file} a,2026-03-10T{hour}:00Z,eu,{n}"))
    };
    for (counts, flags, total) in [
        ([2, 3, 5], "", Some(17)),
        ([2, 3, 5], "--replace", Some(17)),
        ([1, 3, 5], "", None),
        ([1, 3, 5], "--replace", None),
        ([1, 3, 5], "--count-again", Some(16)),
        ([1, 3, 5], "--replace --was source=/a", Some(9)),
        ([1, 2, 5], "", None),
    ] {
        let (mut log, second) = (Log::default(), command(&format!("--source /b {flags}")));
        log.import(&file([1, 2, 4]), &command("--source /a")).unwrap();
        for _ in 0..2 {
            assert_eq!(log.import(&file(counts), &second).ok(), total, "{counts:?} {flags}");
        }
    }
}

#[test]
fn newer_zone_rules_neither_count_a_file_again_nor_move_the_next_one_onto_it() {
    let file = |hours: [u8; 2]| HEADER.to_owned() + &hours.map(|hour| format!(" a,2025-07-01T{hour}:00,eu,5")).concat();
    for flags in ["", "--replace"] {
        let (mut log, now) = (Log::default(), command(&format!("--zone America/Asuncion {flags}")));
        // The rules of February 2024 had this offset.
        log.import(&file([10, 11]), &command("--zone -04:00")).unwrap();
        assert_eq!(
            [[10, 11], [12, 13], [10, 11]].map(|hours| log.import(&file(hours), &now)),
            [Ok(10), Ok(20), Ok(20)]
        );
    }
}

#[test]
fn servers_that_are_counted_side_by_side_do_not_replace_each_other() {
    let file = |rows: &str| format!("customer,region,time,server,n{}", rows.replace(' ', " a,eu,2026-03-"));
    let mut log = Log::default();
    log.import(&file(" 01T10:00:07Z,one,1 01T10:00:07Z,two,2 09T10:00:07Z,one,4"), &command("")).unwrap();

    for row in [" 09T10:00:07Z,two,4", " 09T10:00:07Z,two,8"] {
        assert!(log.import(&file(row), &command("--replace")).is_err(), "{row}");
    }
    assert_eq!(log.import(&file(" 09T10:00:07Z,two,8"), &command("--replace --count-again")), Ok(15));
    assert!(log.import(&file(" 09T10:00:07Z,one,5"), &command("--replace")).is_err());
}

#[test]
fn one_row_replaces_several_of_another_column_only_with_a_flag() {
    let file = |rows: &str| format!("customer,region,time,project,n{}", rows.replace(' ', " a,eu,2026-03-10,"));
    for (first, second, flags, total) in [
        (" 101,100 102,300", " 101,120", "", None),
        (" 101,100 102,300", " 101,100", "", None),
        (" 101,100 102,300", " 101,120", "--count-again", Some(420)),
        (" 101,100 102,300", " 101,120", "--drop-missing", Some(120)),
        (" 101,100 102,300", " 101,120 102,300", "", Some(420)),
        (" 101,100 102,300", " 101,120 102,310", "", Some(430)),
        (" 101,100 102,300 103,5", " 101,120 102,300", "", None),
        (" 101,100 101,300", " 101,120", "", Some(120)),
        (" web,100 app,300", " web,120", "", None),
        (" web,100 app,300", " web,120", "--count-again", Some(420)),
    ] {
        let mut log = Log::default();
        log.import(&file(first), &command("")).unwrap();
        let found = log.import(&file(second), &command(&format!("--replace {flags}")));
        assert_eq!(found.ok(), total, "{first}, then{second} {flags}");
    }
}

/// Two systems export a total for each day and project, and refunds. A day is exported again with corrections, whole or as one row.
#[test]
fn corrected_exports_of_two_sources_add_up_or_stop_for_a_flag() {
    let first = std::env::var("PROPTEST_RNG_SEED").map_or(0, |seed| seed.parse::<u64>().unwrap());
    for (seed, time) in (first..).zip(["", "T23:00Z", "T23:59:59Z"].repeat(4)) {
        let mut random = fastrand::Rng::with_seed(seed);
        let mut log = Log::default();
        let mut total = 0;
        for (day, source) in (1..=8).flat_map(|day| [(day, "web"), (day, "app")]) {
            let mut import = |rows: &[(usize, i128)], flags: &str| {
                let rows = rows.iter().map(|(project, n)| format!(" a,eu,2026-03-0{day}{time},10{project},{n}"));
                let file = format!("customer,region,time,project,n{}", String::from_iter(rows));
                log.import(&file, &command(&format!("--source /{source} {flags}")))
            };
            let case = format!("seed {seed}, day {day} of {source}");

            // A row that equals one of the other source would stop the import.
            let least = if source == "app" { 50 } else { 1 };
            let mut rows =
                Vec::from_iter((0..random.usize(1..=3)).map(|project| (project, random.i128(least..least + 3))));
            rows.extend(random.bool().then(|| (9, -random.i128(100..110) * if source == "app" { 9 } else { 1 })));
            total += rows.iter().map(|(_, n)| n).sum::<i128>();
            assert_eq!(import(&rows, ["", "--replace"][random.usize(..2)]), Ok(total), "{case}");

            let at = random.usize(..rows.len());
            let is_refund = rows[at].1 < 0;
            let difference = if is_refund { -20 } else { 10 };
            rows[at].1 += difference;
            total += difference;

            // Only a row off the whole minute, or a refund, is too uncertain to replace another without a flag.
            let needs_flag = is_refund || time.ends_with(":59Z");
            let usage_rows = rows.iter().filter(|(_, n)| *n > 0).count();
            if needs_flag || usage_rows > 1 {
                assert!(import(&rows[at..=at], "--replace").is_err(), "{case}");
            }
            let whole = import(&rows, "--replace");
            assert!(whole == Ok(total) || needs_flag && whole.is_err(), "{case}: {whole:?}");

            let flags = if needs_flag { "--replace --drop-missing" } else { "--replace" };
            for flags in [flags, "--replace", ""] {
                assert_eq!(import(&rows, flags), Ok(total), "{case} {flags}");
            }
        }
    }
}

#[test]
fn counted_usage_is_recognised_in_any_shape_and_under_any_source() {
    let file = |header: &str, rows: [&str; 2]| {
        format!("customer,region,time,{header}") + &rows.map(|row| format!(" a,eu,2024-05-05{row}")).concat()
    };
    let shapes = [
        file("n", ["T09:00:01.25,60", "T09:10:02.75,40"]),
        file("n,id", ["T09:00:01.25,60,a", "T09:10:02.75,40,b"]),
        file("n,id", ["T09:00:01.25,60,1", "T09:10:02.75,40,2"]),
        file("n,remark", ["T09:00:01.25,60,x", "T09:10:02.75,40,y"]),
        file("n", ["T09:00:01,60", "T09:10:03,40"]),
        file("n", ["T09:00,60", "T09:10,40"]),
        file("n", [",60", ",40"]),
    ];
    for (first, second) in shapes.iter().flat_map(|first| shapes.iter().map(move |second| (first, second))) {
        let mut log = Log::default();
        log.import(first, &command("")).unwrap();

        for source in ["", "--source /other"] {
            let total = |flags: &str| log.clone().import(second, &command(&format!("{source} {flags}"))).ok();
            let is_same = first == second && (source.is_empty() || first.contains(",id"));
            assert_eq!(
                [total(""), total("--skip-counted")],
                [is_same.then_some(100), Some(100)],
                "{first}, then {second} {source}"
            );
        }
    }
}

#[test]
fn one_repeated_row_among_many_stops_an_import() {
    let file = |ids: &str, minutes: std::ops::Range<u32>| {
        let rows = minutes.map(|at| format!(" a,2024-05-05T10:{at:02}:07.5,eu,{},{ids}{at}", 1000 + at));
        format!("{HEADER},id{}", String::from_iter(rows))
    };
    let mut log = Log::default();
    log.import(&file("old", 20..21), &command("")).unwrap();

    let said = log.import(&file("new", 0..50), &command("")).unwrap_err();
    assert!(said.contains("line 22") && said.contains("old20") && said.contains("--skip-counted"), "{said}");
}

#[test]
fn a_file_may_be_repeated_after_other_usage_was_added_to_its_period() {
    let file = |rows: &str| HEADER.to_owned() + &rows.replace(' ', " a,2024-05-05,");
    let mut log = Log::default();
    log.import(&file(" eu,1 eu,2"), &command("")).unwrap();
    log.import(&file(" us,4"), &command("--count-again")).unwrap();

    for rows in [" eu,2 eu,1", " us,4"] {
        assert_eq!(log.import(&file(rows), &command("")), Ok(7));
    }
    assert!(log.import(&file(" eu,1"), &command("")).is_err());
}

/// Each version of an export is edited at random, and keeps its period. The import counts that version, or stops and names flags with which it does.
#[test]
fn no_version_of_an_export_gives_a_wrong_total() {
    let first = std::env::var("PROPTEST_RNG_SEED").map_or(0, |seed| seed.parse::<u64>().unwrap());
    for seed in first..first + 300 {
        let mut random = fastrand::Rng::with_seed(seed);
        let (spelling, has_ids) = (random.usize(..3), random.bool());
        let time =
            |at: u8| [format!("{at:02}"), format!("05T{at:02}:00"), format!("05T10:{at:02}:07.5")][spelling].clone();
        let row = |random: &mut fastrand::Rng| {
            (random.u8(2..9), ["eu", "us"][random.usize(..2)], random.i128(1..5), random.u64(..))
        };
        let (mut log, mut rows) = (Log::default(), Vec::from_iter((0..5).map(|_| row(&mut random))));

        for version in 0..5 {
            let (at, other) = (random.usize(..rows.len()), row(&mut random));
            match random.u8(..6) {
                0 => rows.push(other),
                1 => _ = rows.swap_remove(at),
                2 => rows[at] = (other.0, rows[at].1, rows[at].2, other.3),
                3 => rows[at] = (rows[at].0, other.1, rows[at].2, other.3),
                4 => rows[at] = (rows[at].0, rows[at].1, other.2, other.3),
                _ => rows.iter_mut().for_each(|it| it.3 = random.u64(..)),
            }
            random.shuffle(&mut rows);

            // The first row makes each version another file than all earlier ones.
            let ends = [(1, "eu", 10 + version, version as u64), (9, "us", 1, 9)];
            let lines = ends
                .iter()
                .chain(&rows)
                .map(|(at, region, n, id)| format!(" a,2024-05-{},{region},{n},{id}", time(*at)));
            let (file, ids) =
                (format!("{HEADER},id{}", String::from_iter(lines)), if has_ids { "" } else { "--ignore id" });
            let total = ends.iter().chain(&rows).map(|it| it.2).sum::<i128>();

            let mut import = |flags: &str| log.import(&file, &command(&format!("{ids} {flags}")));
            let counted = import("").or_else(|_| import("--replace")).or_else(|_| import("--replace --drop-missing"));
            assert_eq!(counted, Ok(total), "seed {seed}, version {version}: {file}");
            assert_eq!(import(""), Ok(total), "seed {seed}, version {version} again: {file}");
        }
    }
}
