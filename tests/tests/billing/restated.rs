//! A file that restates an earlier import stops, and a flag adds or replaces.

use crate::billing::write;
use serde_json::json;
use std::collections::BTreeMap;
use tercet_tests::{Cluster, Output};

const METERS: &str = "meter = [{ name = 'n', tenant = 'default', type = 'u', quantity = 'n' }, { name = 'calls', tenant = 'default', type = 'call' }]
price = [{ name = 'n', meter = 'n', price = 1, from = '2024-01-01' }]
customer = [{ name = 'a' }, { name = 'b' }, { name = 'c' }]";

pub(super) fn start() -> Cluster {
    start_with(METERS)
}

fn start_with_models() -> Cluster {
    start_with(&METERS.replace("quantity = 'n'", "quantity = 'n', by = ['model']"))
}

pub(super) fn start_with(meters: &str) -> Cluster {
    let cluster = Cluster::small();
    cluster.cli().run(&["apply", "-f", &write(&cluster, "meters.toml", meters)]).ok();
    cluster
}

/// Imports a file whose `lines` are separated by white space.
pub(super) fn import(cluster: &Cluster, lines: &str, flags: &str) -> Output {
    let file =
        write(cluster, &format!("{}.csv", fastrand::u64(..)), Vec::from_iter(lines.split_whitespace()).join("\n"));
    let usual = ["usage", "import", "--yes", &file, "--type", "u", "-o", "json"];
    cluster.cli().run(&Vec::from_iter(usual.into_iter().chain(flags.split_whitespace())))
}

pub(super) fn refusal(cluster: &Cluster, lines: &str, flags: &str) -> String {
    import(cluster, lines, flags).expect(3).stderr
}

/// The flags with which a refusal advises to take the earlier rows back.
pub(super) fn advised(said: &str) -> String {
    let (before, _) = said.split_once(" to take back the earlier rows").unwrap_or_else(|| panic!("{said}"));
    before[before.rfind("--replace").unwrap()..].replace('\'', "")
}

fn warnings(cluster: &Cluster, lines: &str, flags: &str) -> String {
    import(cluster, lines, flags).ok().json()["warnings"].to_string()
}

pub(super) fn used(cluster: &Cluster, customer: &str, month: &str) -> u64 {
    let report = cluster.cli().json(&["usage", "show", customer, "--month", month]);
    report["revenue"].as_str().unwrap().parse().unwrap()
}

/// A row with n=5, as an earlier release imported it.
fn old_row(customer: &str, time: &str) -> serde_json::Value {
    let hash = tercet_core::wire::sha256(json!(["u", customer, time, [["n", "5"]]]).to_string().as_bytes());
    let id = format!("{:032x}-1", u128::from_be_bytes(*hash.0.first_chunk().unwrap()));
    json!({ "specversion": "1.0", "id": id, "source": format!("/usage/u/{customer}"), "type": "u",
            "subject": customer, "time": time, "data": { "n": 5 } })
}

#[test]
fn a_grown_row_stops_the_import_until_a_flag_replaces_or_adds() {
    let cluster = start();
    let noon = "customer,date,n,status a,2024-03-09,80,final a,2024-03-10,39.5,partial";
    let later = "customer,date,n,status a,2024-03-09,80,final a,2024-03-10,100,final a,2024-03-11,5,final";
    import(&cluster, noon, "").ok();
    for flags in ["", "--dry-run --skip-counted"] {
        let said = refusal(&cluster, later, flags);
        assert!(said.contains("line 3: a has n=100 on 2024-03-10; imported before: n=39.5 on 2024-03-10"), "{said}");
    }
    assert!(refusal(&cluster, &format!("{later} a,2024-03-12,x,final"), "--replace").contains("nothing was replaced"));
    for (flags, expected) in [("--replace --dry-run", [2, 1]), ("--replace", [2, 1]), ("--replace", [0, 0])] {
        let report = import(&cluster, later, flags).ok().json();
        assert_eq!([&report["new"], &report["replaced"]], expected, "{flags}");
    }
    assert_eq!(used(&cluster, "a", "2024-03"), 185);
    assert!(refusal(&cluster, noon, "").contains("imported before: n=100"));

    let servers = ["x,7", "y,8", "x,9"].map(|row| format!("customer,date,server,n b,2024-03-10,{row}"));
    for (file, flags) in servers.iter().zip(["", "--count-again", "--replace --count-again"]) {
        import(&cluster, file, flags).ok();
    }
    assert_eq!(used(&cluster, "b", "2024-03"), 17, "the other server's row stays");
}

#[test]
fn another_zone_stops_the_import_and_replacing_moves_the_usage_to_its_month() {
    let cluster = start();
    // Moved by an hour, one row of b becomes the other.
    let file = "customer,time,n a,2024-03-01T00:30,7 a,2024-03-31T12:00,9 b,2024-03-01T00:00,5 b,2024-03-01T01:00,5";
    import(&cluster, &format!("{file} c,2024-03-05T10:01,1 c,2024-03-05T10:02,2"), "").ok();
    assert!(refusal(&cluster, file, "--zone Europe/Berlin").contains("4 of the rows look like"));
    assert_eq!(import(&cluster, file, "--zone Europe/Berlin --skip-counted --dry-run").ok().json()["new"], 0);
    import(&cluster, file, "--zone Europe/Berlin --replace").ok();
    let months = |customer| ["2024-02", "2024-03"].map(|month| used(&cluster, customer, month));
    assert_eq!([months("a"), months("b")], [[7, 9], [5, 5]]);
    let grown = file.replace("01:00,5", "01:00,8");
    assert!(refusal(&cluster, &grown, "--zone Europe/Berlin").contains("1 of the earlier rows (n=5)"));

    for (rows, new) in [("c,2024-03-05T15:31,1 c,2024-03-05T15:32,2", 2), ("b,2024-03-01T09:00,5", 1)] {
        let report = import(&cluster, &format!("customer,time,n {rows}"), "--replace --dry-run").ok().json();
        assert_eq!([&report["new"], &report["replaced"]], [new, 0], "equal quantities at other times are other usage");
    }
    let next_hour = "customer,time,n a,2024-03-31T13:00,9";
    assert_eq!(import(&cluster, next_hour, "--zone Europe/Berlin --dry-run").ok().json()["new"], 1);
}

#[test]
fn adjacent_files_keep_their_total_while_each_moves_to_another_zone() {
    let cluster = start_with_models();
    let times = ["01T22", "01T23", "02T00", "02T01", "02T02", "02T03"];
    for (customer, quantities) in [("a", &[1, 5, 5, 2][..]), ("b", &[5; 6]), ("c", &[1, 2, 3, 4])] {
        let rows =
            Vec::from_iter(times.iter().zip(quantities).map(|(at, n)| format!("{customer},2024-03-{at}:00,x,{n}")));
        let files = Vec::from_iter(rows.chunks(2).map(|rows| format!("customer,time,model,n {}", rows.join(" "))));
        import(&cluster, &format!("customer,time,model,n {}", rows.join(" ")), "").ok();
        assert!(refusal(&cluster, &files[0], "--zone=-01:00").contains("2 of the rows look like"));
        // The first two rounds move each file onto the next one, and the third moves it away.
        for (zone, order) in [("-01:00", [0, 1, 2]), ("+01:00", [2, 1, 0]), ("UTC", [2, 1, 0])] {
            for file in order.into_iter().filter_map(|at| files.get(at)) {
                for (flag, rows) in [("", 2), ("--dry-run", 0)] {
                    let report = import(&cluster, file, &format!("--zone={zone} --replace {flag}")).ok().json();
                    assert_eq!([&report["new"], &report["replaced"]], [rows; 2], "{zone} {file}");
                }
            }
            assert_eq!(used(&cluster, customer, "2024-03"), quantities.iter().sum::<u64>());
        }
    }
    let in_local_time = "customer,time,model,n a,2024-03-01T23:00,x,1 a,2024-03-02T00:00,x,5";
    assert_eq!(import(&cluster, in_local_time, "--zone=+01:00").ok().json()["new"], 0);
}

#[test]
fn adjacent_files_of_an_earlier_release_move_only_once_their_zone_is_named() {
    let cluster = start();
    let events = json!([10, 11, 12, 13].map(|hour| old_row("a", &format!("2024-03-01T{hour}:00:00Z"))));
    cluster.cli().run(&["usage", "import", "--yes", &write(&cluster, "old.json", events.to_string())]).ok();
    for hour in [10, 12] {
        let file = format!("customer,time,n a,2024-03-01T{hour}:00,5 a,2024-03-01T{}:00,5", hour + 1);
        for (flag, rows) in [("--was-zone UTC", 2), ("", 0)] {
            let report = import(&cluster, &file, &format!("--zone=-01:00 --replace {flag}")).ok().json();
            assert_eq!([&report["new"], &report["replaced"]], [rows; 2]);
            assert_eq!(used(&cluster, "a", "2024-03"), 20);
        }
    }
}

#[test]
fn removed_rows_stop_the_import_and_its_flags_take_them_back() {
    let cluster = start_with_models();
    for (customer, column) in [("a", "note"), ("b", "id")] {
        let rows =
            ["01,x,10,p", "09,x,1,q", "05,x,4,r", "06,x,-1,s", "05,y,3,t"].map(|it| format!("{customer},2024-03-{it}"));
        let file = |count: usize| format!("customer,date,model,n,{column} {}", rows[..count].join(" "));
        import(&cluster, &file(5), "").ok();
        for (count, flag, total) in [(4, "--was 'model=y'", 14), (2, "--drop-missing", 11)] {
            let said = refusal(&cluster, &file(count), "--replace");
            assert!(said.contains(flag), "{said}");
            import(&cluster, &file(count), &advised(&said)).ok();
            assert_eq!(used(&cluster, customer, "2024-03"), total);
        }
    }
}

#[test]
fn a_repeat_passes_and_names_the_other_usage_of_its_period() {
    let cluster = start_with_models();
    for (customer, other) in [("a", "10:00,x,9"), ("b", "11:00,x,9"), ("c", "10:00,y,3")] {
        let (file, flag) = ("time,model,n 2024-03-10T10:00,x,3 2024-03-10T12:00,x,4", format!("--customer {customer}"));
        import(&cluster, file, &flag).ok();
        import(&cluster, &format!("time,model,n 2024-03-10T{other}"), &format!("{flag} --count-again")).ok();
        for skip in ["", "--skip-counted"] {
            let report = import(&cluster, file, &format!("{flag} {skip}")).ok().json();
            assert!(report["warnings"].to_string().contains("takes them back"), "{report}");
        }
    }
}

#[test]
fn hours_after_a_date_with_an_id_collide_with_it() {
    let cluster = start();
    for (customer, source) in [("a", "--customer a"), ("b", "--customer b --source /export")] {
        let (date, hours) = ("id,date,n d1,2024-03-10,24", "time,n 2024-03-10T10:00Z,10 2024-03-10T11:00Z,15");
        for new in [1, 0] {
            assert_eq!(import(&cluster, date, source).ok().json()["new"], new);
        }
        // The date gets another ID when it is imported after it was taken back.
        for (file, earlier, total) in [(hours, 24, 25), (date, 25, 24), (hours, 24, 25)] {
            let said = refusal(&cluster, file, source);
            assert!(said.contains(&format!("of the earlier rows (n={earlier})")), "{said}");
            assert_eq!(warnings(&cluster, file, &format!("{source} --replace")), "[]");
            assert_eq!(used(&cluster, customer, "2024-03"), total);
        }
    }
}

#[test]
fn midnight_with_an_id_is_not_made_a_date_by_a_dry_run_or_a_rejected_row() {
    let cluster = start();
    import(&cluster, "customer,id,date,n a,h0,2024-03-10,3", "--dry-run").ok();
    import(&cluster, "customer,id,time,n a,h0,2024-03-10T00:00Z,3", "").ok();
    import(&cluster, "customer,id,date,n a,h0,2024-03-10,24", "").expect(3);
    import(&cluster, "customer,time,n a,2024-03-10T10:00Z,10", "--replace --count-again").ok();
    assert_eq!(used(&cluster, "a", "2024-03"), 13);
}

#[test]
fn hours_after_an_earlier_releases_date_with_an_id_stop_and_the_advice_corrects_the_total() {
    let (cluster, hours) = (start(), "customer,time,n a,2024-03-10T10:00Z,10 a,2024-03-10T11:00Z,14");
    let mut date = old_row("a", "2024-03-10T00:00:00Z");
    date["id"] = json!("d1");
    cluster.cli().run(&["usage", "import", "--yes", &write(&cluster, "old.json", date.to_string())]).ok();
    assert_eq!(import(&cluster, "customer,id,date,n a,d1,2024-03-10,5", "").ok().json()["new"], 0);
    import(&cluster, hours, &advised(&refusal(&cluster, hours, ""))).ok();
    assert_eq!(used(&cluster, "a", "2024-03"), 24);
}

#[test]
fn after_any_versions_of_an_export_the_last_one_is_counted() {
    let (cluster, mut random) = (start(), fastrand::Rng::with_seed(1));
    for (customer, ids) in [("a", "--ignore id"), ("b", "")] {
        let mut rows = BTreeMap::new();
        for version in 0..4 {
            // With so few quantities, rows often return to an earlier value.
            rows.extend((1..20 + version).map(|day| (day, random.u64(..3))));
            let lines = rows.iter().map(|(day, n)| format!(" {customer},{day},2024-03-{day:02},{n}"));
            let file = format!("customer,id,date,n{}", String::from_iter(lines));
            import(&cluster, &file, &format!("--replace {ids}")).ok();
            assert_eq!(used(&cluster, customer, "2024-03"), rows.values().sum::<u64>(), "version {version}: {file}");
        }
    }
}

#[test]
fn erased_rows_and_counted_events_are_not_replaced() {
    let cluster = start();
    import(&cluster, "customer,id,date,n a,1,2024-03-10,40", "").ok();
    cluster.cli().run(&["event", "erase", "1", "--source", "/usage/u/a"]).ok();
    for flags in ["", "--replace"] {
        assert!(refusal(&cluster, "customer,date,n a,2024-03-10,100", flags).contains("may overlap erased usage"));
    }
    let calls = [
        "usage",
        "import",
        "--yes",
        &write(&cluster, "calls.csv", "customer,time\nb,2024-03-10 10:00"),
        "--type",
        "call",
    ];
    cluster.cli().run(&calls).ok();
    cluster.cli().run(&[&calls[..], &["--source", "/other"]].concat()).expect(3);
    let refused = cluster.cli().run(&[&calls[..], &["--zone", "CET", "--replace"]].concat()).expect(3);
    assert!(refused.stderr.contains("a meter counts events"), "{refused:?}");
}

#[test]
fn a_changed_dimension_stops_the_import_and_only_the_named_rows_are_replaced() {
    let cluster = start_with_models();
    let file = "customer,date,n a,2024-03-09,80 a,2024-03-10,40";
    import(&cluster, file, "--set model=old").ok();
    let other = "customer,date,n a,2024-03-09,1 a,2024-03-10,2";
    assert!(refusal(&cluster, other, "--set model=other").contains("--was 'model=old' to take"));
    for (file, flags) in
        [(other, "--set model=other --count-again"), (other, "--set model=other"), (file, "--set model=old")]
    {
        import(&cluster, file, flags).ok();
    }
    let grown = file.replace(",40", ",100");
    for flags in ["", "--replace", "--skip-counted", "--replace --was model=typo"] {
        let said = refusal(&cluster, &grown, &format!("--set model=new --dry-run {flags}"));
        assert!(said.contains("--was 'model=old' --was 'model=other' to take"), "{said}");
    }
    assert_eq!(import(&cluster, &grown, "--set model=new --count-again --dry-run").ok().json()["new"], 2);
    for replaced in [2, 0] {
        assert_eq!(
            import(&cluster, &grown, "--set model=new --replace --was model=old --count-again").ok().json()["replaced"],
            replaced
        );
    }
    assert_eq!(used(&cluster, "a", "2024-03"), 183);

    let file = |rows| format!("customer,date,model,n {rows}");
    import(&cluster, &file("b,2024-03-09,x,5 b,2024-03-10,all,10"), "").ok();
    let (split, regrouped) = ("b,2024-03-10,x,6 b,2024-03-10,y,4", "b,2024-03-09,x,5 b,2024-03-10,x,30");
    for rows in [split, regrouped] {
        assert!(refusal(&cluster, &file(rows), "--dry-run").contains("--was 'model=all'"));
    }
    import(&cluster, &file("b,2024-03-10,all,-10 b,2024-03-10,x,10"), "").ok();
    assert_eq!(used(&cluster, "b", "2024-03"), 15, "a correction needs no flag");
}

#[test]
fn a_changed_source_stops_the_import_only_if_rows_repeat_with_and_without_ids() {
    let cluster = start();
    for (customer, first, ids, was) in [("a", "", "--ignore id", "source="), ("b", "--source /old", "", "source=/old")]
    {
        let file = |n| format!("customer,id,date,n {customer},1,2024-03-09,80 {customer},2,2024-03-10,{n}");
        import(&cluster, &file(40), &format!("{ids} {first}")).ok();
        let said = refusal(&cluster, &file(100), &format!("{ids} --source /new --skip-counted"));
        assert!(said.contains(&format!("--replace --was '{was}'")), "{said}");
        import(&cluster, &file(100), &format!("{ids} --source /new --replace --was {was}")).ok();
        let (other, second) = (file(1).replace(",80", ",2"), format!("{ids} --source /second-{customer}"));
        import(&cluster, &other, &second).ok();
        assert_eq!(used(&cluster, customer, "2024-03"), 183);
    }
    for (n, source) in [(7, "/second-a"), (10, "/new")] {
        import(&cluster, &format!("customer,date,n a,2024-03-20,{n}"), &format!("--source {source}")).ok();
    }
    assert_eq!(used(&cluster, "a", "2024-03"), 200, "two sources need no flag");
    // An equal count stops another source, unless it is 0.
    for (row, source, code) in [("21,0", "/third", 0), ("22,1", "/third", 3), ("23,1", "/second-a", 3)] {
        let file = format!("customer,date,n a,2024-03-{row}");
        import(&cluster, &file, "--source /new").ok();
        import(&cluster, &file, &format!("--source {source}")).expect(code);
    }
}

#[test]
fn a_later_version_that_lacks_rows_stops_the_import_and_other_usage_does_not() {
    let cluster = start_with(&METERS.replace(
        "quantity = 'n' }",
        "quantity = 'n', optional = true }, { name = 'm', tenant = 'default', type = 'u', quantity = 'm', optional = true }",
    ));
    let first = "customer,time,n a,2024-03-10T10:00,3 a,2024-03-10T12:00,4 b,2024-03-10T12:00,5";
    import(&cluster, first, "").ok();
    import(&cluster, "customer,id,time,n c,p,2024-03-10T10:00,1", "").ok();
    for file in [
        &format!("{first} a,2024-03-10T11:00,8 b,2024-03-10T13:00,9"),
        "customer,time,n a,2024-03-10T13:00,6 a,2024-03-10T14:00,7",
        "customer,time,n a,2024-03-11T10:00,3 a,2024-03-11T12:00,4",
        "customer,time,m a,2024-03-10T10:00,6 a,2024-03-10T12:00,7",
        "customer,id,time,n c,q,2024-03-10T11:00,6 c,r,2024-03-10T12:00,7",
    ] {
        assert_eq!(import(&cluster, file, "--dry-run").ok().json()["new"], 2, "{file}");
    }
    let moved = "customer,time,n a,2024-03-10T09:10,30 a,2024-03-10T12:10,40";
    for flags in ["", "--replace"] {
        assert!(refusal(&cluster, &first.replace("12:00,5", "23:00,9"), flags).contains("--replace --drop-missing to"));
        assert!(refusal(&cluster, moved, flags).contains("2 of the earlier rows (n=7)"));
    }
    import(&cluster, moved, "--replace --drop-missing").ok();
    assert_eq!(["a", "b"].map(|customer| used(&cluster, customer, "2024-03")), [70, 5]);
}

#[test]
fn steady_usage_that_an_earlier_release_read_in_another_zone_moves_once_that_is_named() {
    let cluster = start();
    let file = |customer: &str, day: u8, n: u8| {
        let rows = (0..24).map(|hour| format!(" {customer},2024-03-{day:02}T{hour:02}:00,{n}"));
        format!("customer,time,n{}", String::from_iter(rows))
    };
    // The files of the 8th and the 9th, as imported with --zone +02:00.
    let events = ["a", "b"].into_iter().flat_map(|customer| {
        (22..70).map(move |hour| old_row(customer, &format!("2024-03-{:02}T{:02}:00:00Z", 7 + hour / 24, hour % 24)))
    });
    cluster
        .cli()
        .run(&["usage", "import", "--yes", &write(&cluster, "old.json", json!(Vec::from_iter(events)).to_string())])
        .ok();
    for (day, new) in [(9, 0), (10, 24)] {
        assert_eq!(import(&cluster, &file("a", day, 5), "--zone +02:00 --dry-run").ok().json()["new"], new);
    }
    assert!(refusal(&cluster, &file("b", 9, 6), "").contains("22 of the earlier rows"));
    for (customer, n, total) in [("a", 5, 240), ("b", 6, 264)] {
        for flags in ["--replace --was-zone +02:00", ""] {
            import(&cluster, &file(customer, 9, n), flags).ok();
        }
        assert_eq!(used(&cluster, customer, "2024-03"), total);
    }
}

#[test]
fn rows_that_an_earlier_release_read_in_another_zone_move_once_that_is_named() {
    let cluster = start();
    let rows = [("a", 9), ("b", 8), ("b", 9)].into_iter().chain((0..24).map(|hour| ("c", hour)));
    let events = rows.map(|(customer, hour)| {
        json!({ "specversion": "1.0", "id": format!("{hour:032}-1"), "source": format!("/usage/u/{customer}"), "type": "u",
                "subject": customer, "time": format!("2024-03-09T{hour:02}:00:00Z"), "data": { "n": 5 } })
    });
    cluster
        .cli()
        .run(&["usage", "import", "--yes", &write(&cluster, "old.json", json!(Vec::from_iter(events)).to_string())])
        .ok();
    let file = "customer,time,n a,2024-03-09T04:00,5 b,2024-03-09T03:00,5 b,2024-03-09T04:00,8";
    assert_eq!(import(&cluster, file, "--replace --dry-run").ok().json()["replaced"], 0, "no zone is inferred");
    import(&cluster, file, "--replace --was-zone America/New_York").ok();
    assert_eq!(["a", "b"].map(|customer| used(&cluster, customer, "2024-03")), [5, 13]);
    let next_day = String::from_iter((1..24).map(|hour| format!(" c,2024-03-10T{hour:02}:00,5")));
    for rows in [&next_day, "a,2024-03-09T05:00,5"] {
        assert_eq!(
            import(&cluster, &format!("customer,time,n {rows}"), "--dry-run").ok().json()["warnings"],
            json!([])
        );
    }
}

#[test]
fn a_changed_version_of_an_erased_row_stops_the_import() {
    let cluster = start_with_models();
    let file = "customer,time,model,n a,2024-03-10T00:30,x,40";
    import(&cluster, file, "--zone +01:00").ok();
    let listed = cluster.cli().json(&["event", "list", "--all"]);
    let row = listed["events"].as_array().unwrap().iter().find(|event| event["source"] == "/usage/u/a").unwrap();
    cluster.cli().run(&["event", "erase", row["id"].as_str().unwrap(), "--source", "/usage/u/a"]).ok();
    for changed in [file.replace(",40", ",100"), file.replace(",x", ",y")] {
        assert!(refusal(&cluster, &changed, "--zone +01:00").contains("may overlap erased usage"));
    }
    assert!(refusal(&cluster, file, "").contains("with --zone +01:00"));
    let next_day = file.replace("03-10", "03-11");
    for (file, flags, new) in [(file, "--zone +01:00", 0), (&next_day, "--zone +01:00", 1), (file, "--count-again", 1)]
    {
        assert_eq!(import(&cluster, file, &format!("{flags} --dry-run")).ok().json()["new"], new);
    }
}

#[test]
fn an_equal_row_beside_a_file_with_a_wrong_zone_needs_a_flag() {
    let cluster = start();
    let first = "time,n 2024-03-01T22:00,1 2024-03-01T23:00,5";
    let second = "time,n 2024-03-02T00:00,5 2024-03-02T01:00,2";
    import(&cluster, first, "--customer a --zone=-01:00").ok();
    for flags in ["--customer a", "--customer a --replace"] {
        assert!(
            refusal(&cluster, second, flags).contains("1 of the rows equal rows that were imported in another zone")
        );
    }
    assert_eq!(import(&cluster, second, "--customer a --skip-counted --dry-run").ok().json()["new"], 1);
    for (file, flag) in [(second, "--count-again"), (second, "--replace"), (first, "--replace"), (second, "")] {
        import(&cluster, file, &format!("--customer a {flag}")).ok();
        assert_eq!(used(&cluster, "a", "2024-03"), 13, "{file} {flag}");
    }
}

#[test]
fn times_that_were_corrected_in_the_file_replace_only_the_rows_that_they_collide_with() {
    let cluster = start();
    let file = |first: u8, quantities: &[u8]| {
        let rows = (first..).zip(quantities).map(|(hour, n)| format!(" a,2024-03-01T{hour}:00,{n}"));
        format!("customer,time,n{}", String::from_iter(rows))
    };
    let (one, next) = ([1, 2, 5, 5], [5, 3, 4]);
    import(&cluster, &file(10, &[&one[..], &next].concat()), "").ok();
    assert!(refusal(&cluster, &file(11, &one), "").contains("2 of the earlier rows"));
    assert_eq!(import(&cluster, &file(11, &one), "--replace --dry-run").ok().json()["replaced"], 2);
    // A row of 0 takes back the hour that is now empty.
    import(&cluster, &file(10, &[&[0][..], &one, &next].concat()), "--replace").ok();
    assert_eq!(used(&cluster, "a", "2024-03"), 25);
}

#[test]
fn servers_that_are_counted_side_by_side_do_not_replace_each_other_on_later_days() {
    let cluster = start();
    for (row, flags) in [
        ("01,x,1", ""),
        ("01,y,2", "--count-again"),
        ("08,x,4", ""),
        ("08,y,4", "--replace --count-again"),
        ("20,x,8", ""),
        ("20,y,9", "--replace --count-again"),
    ] {
        import(&cluster, &format!("customer,date,server,n a,2024-03-{row}"), flags).ok();
    }
    assert_eq!(used(&cluster, "a", "2024-03"), 28);
}

#[test]
fn a_grown_file_under_the_wrong_one_of_two_sources_stops() {
    let cluster = start();
    import(&cluster, "customer,date,n c,2024-03-01,1", "--source /x").ok();
    import(&cluster, "customer,date,n c,2024-03-01,2", "--source /y --count-again").ok();
    for (customer, flags) in [("a", "--ignore id --skip-counted"), ("b", "")] {
        let file = |n| format!("customer,id,date,n {customer},1,2024-03-09,80 {customer},2,2024-03-10,{n}");
        import(&cluster, &file(40), &format!("{flags} --source /x")).ok();
        assert!(refusal(&cluster, &file(100), &format!("{flags} --source /y")).contains("with source=/x"));
    }
    // Without an equal row it is other usage, until it is moved.
    let grown = "customer,date,n a,2024-03-10,100";
    for (flags, total) in [("--source /y", 220), ("--source /x --replace --was source=/y", 180)] {
        import(&cluster, grown, flags).ok();
        assert_eq!(used(&cluster, "a", "2024-03"), total);
    }
}

#[test]
fn a_customer_that_the_file_lacks_is_named_and_rows_of_zero_take_its_usage_back() {
    let cluster = start();
    let (file, flags) = ("customer,date,n a,2024-03-01,1 a,2024-03-09,2", "--replace --drop-missing");
    import(&cluster, &format!("{file} b,2024-03-05,4 b,2024-03-10,8 c,2024-03-20,1"), "").ok();
    import(&cluster, "customer,date,n c,2024-03-05,1", "--source /other").ok();
    assert!(import(&cluster, file, "--replace --was customer=b").expect(2).stderr.contains("rows of 0"));
    let report = import(&cluster, file, flags).ok().json();
    assert!(report["warnings"][0].as_str().unwrap().contains("keep their usage: b;"), "{report}");
    import(&cluster, "customer,date,n b,2024-03-01,0 b,2024-03-09,0", flags).ok();
    assert_eq!(import(&cluster, file, flags).ok().json()["warnings"], json!([]));
    assert_eq!(["a", "b"].map(|customer| used(&cluster, customer, "2024-03")), [3, 8]);
}

#[test]
fn a_report_says_that_a_month_before_the_customer_has_no_fee() {
    let cluster = start_with(&METERS.replace("name = 'a'", "name = 'a', monthly_fee = 99"));
    import(&cluster, "customer,date,n a,2024-03-01,1", "").ok();
    let has_note = |flags: &[&str]| {
        cluster.cli().run(&[&["usage", "show", "a"], flags].concat()).ok().text().contains("has no fee")
    };
    assert!(has_note(&["--month", "2024-03"]) && !has_note(&[]));
}

#[test]
fn a_bill_in_another_currency_replaces_the_stored_one_or_stands_beside_it() {
    let cluster = Cluster::small();
    let header = "BilledCost,BillingCurrency,BillingAccountId,BillingPeriodStart,ProviderName";
    let bill = |cost| write(&cluster, cost, format!("{header}\n{cost},42,2024-03-01,AWS"));
    let [dollars, resaved, euros, more_euros] = ["10,USD", "10.00,USD", "9,EUR", "11,EUR"].map(bill);
    for (arguments, code, totals) in [
        (&[&*dollars][..], 0, json!(["10", null])),
        (&[&euros], 3, json!(["10", null])),
        (&[&dollars, &euros, "--replace"], 3, json!(["10", null])),
        (&[&dollars, &resaved, "--replace"], 3, json!(["10", null])),
        (&[&euros, "--replace"], 0, json!([null, "9"])),
        (&[&dollars, "--count-again"], 0, json!(["10", "9"])),
        (&[&more_euros, "--replace", "--count-again"], 0, json!(["10", "11"])),
    ] {
        cluster.cli().run(&[&["cost", "import"], arguments].concat()).expect(code);
        let shown = cluster.cli().json(&["cost", "show"]);
        assert_eq!(json!(["USD", "EUR"].map(|it| &shown["totals"][it]["billedCost"])), totals, "{arguments:?}");
    }
}
