//! A file that restates an earlier import stops, and a flag adds or replaces.

use crate::billing::write;
use serde_json::json;
use std::collections::BTreeMap;
use tercet_tests::{Cluster, Output};

const METERS: &str = "meter = [{ name = 'n', type = 'u', quantity = 'n' }, { name = 'calls', type = 'call' }]
price = [{ name = 'n', meter = 'n', price = 1, from = '2024-01-01' }]
customer = [{ name = 'a' }, { name = 'b' }, { name = 'c' }]";

fn start() -> Cluster {
    let cluster = Cluster::small();
    cluster.cli().run(&["apply", "-f", &write(&cluster, "meters.toml", METERS)]).ok();
    cluster
}

/// Imports a file whose `lines` are separated by white space.
fn import(cluster: &Cluster, lines: &str, flags: &str) -> Output {
    let file = write(cluster, "usage.csv", Vec::from_iter(lines.split_whitespace()).join("\n"));
    let usual = ["usage", "import", &file, "--type", "u", "-o", "json"];
    cluster.cli().run(&Vec::from_iter(usual.into_iter().chain(flags.split_whitespace())))
}

fn refusal(cluster: &Cluster, lines: &str, flags: &str) -> String {
    import(cluster, lines, flags).expect(3).stderr
}

fn used(cluster: &Cluster, customer: &str, month: &str) -> u64 {
    let report = cluster.cli().json(&["usage", "show", customer, "--month", month]);
    report["revenue"].as_str().unwrap().parse().unwrap()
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
    for (file, flags) in servers.iter().zip(["", "--count-again", "--replace"]) {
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
    assert!(refusal(&cluster, file, "--zone Europe/Berlin").contains("3 of the rows overlap"));
    assert_eq!(import(&cluster, file, "--zone Europe/Berlin --skip-counted --dry-run").ok().json()["new"], 0);
    import(&cluster, file, "--zone Europe/Berlin --replace").ok();
    let months = |customer| ["2024-02", "2024-03"].map(|month| used(&cluster, customer, month));
    assert_eq!([months("a"), months("b")], [[7, 9], [5, 5]]);
    let grown = file.replace("01:00,5", "01:00,8");
    assert!(refusal(&cluster, &grown, "--zone Europe/Berlin").contains("1 of the rows overlap"));

    let in_local_time = "customer,time,n c,2024-03-05T15:31,1 c,2024-03-05T15:32,2";
    assert!(refusal(&cluster, in_local_time, "").contains("2 of the rows overlap"));
    let like_midnight = refusal(&cluster, "customer,time,n b,2024-03-01T09:00,5", "--replace");
    assert!(like_midnight.contains("look like counted usage"), "{like_midnight}");
    let next_hour = "customer,time,n a,2024-03-31T13:00,9";
    assert_eq!(import(&cluster, next_hour, "--zone Europe/Berlin --dry-run").ok().json()["new"], 1);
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
    let calls =
        ["usage", "import", &write(&cluster, "calls.csv", "customer,time\nb,2024-03-10 10:00"), "--type", "call"];
    cluster.cli().run(&calls).ok();
    let refused = cluster.cli().run(&[&calls[..], &["--zone", "CET", "--replace"]].concat()).expect(3);
    assert!(refused.stderr.contains("a meter counts events"), "{refused:?}");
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
