//! Commands say so when an amount is not what their user may expect.

use super::restated::{import, start, start_with, used};
use super::write;
use serde_json::json;
use tercet_tests::{Cli, Cluster};

#[test]
fn rows_that_were_taken_back_are_listed_and_their_file_restores_them() {
    let cluster = start();
    let file = "customer,date,n a,2024-03-01,1 a,2024-03-02,20 a,2024-03-03,3";
    import(&cluster, file, "").ok();
    import(&cluster, &file.replace("a,2024-03-02,20", ""), "--replace --drop-missing").ok();
    for (has_replacement, total) in [(false, 4), (true, 24)] {
        let listed = cluster.cli().json(&["usage", "corrections", "--month", "2024-03"]);
        let rows =
            listed["takenBack"].as_array().unwrap().iter().map(|it| [&it["quantities"]["n"], &it["hasReplacement"]]);
        assert_eq!(json!(Vec::from_iter(rows)), json!([["20", has_replacement]]));
        assert_eq!(used(&cluster, "a", "2024-03"), total);
        import(&cluster, file, "").ok();
    }
}

#[test]
fn corrections_of_an_unknown_customer_fail() {
    let cluster = start();
    import(&cluster, "customer,date,n undeclared,2024-03-01,1", "").ok();
    let list = |customer| cluster.cli().run(&["usage", "corrections", customer, "--month", "2024-03"]);
    assert!(list("typo").expect(3).stderr.contains("there is no customer typo"));
    for customer in ["a", "undeclared"] {
        assert!(list(customer).ok().text().contains("has taken back no row"), "{customer}");
    }
}

#[test]
fn usage_that_supersedes_counted_usage_is_refused_unless_it_is_negative() {
    let cluster = start();
    let cli = cluster.cli();
    import(&cluster, "customer,id,date,n a,wrong,2024-03-01,100", "").ok();
    let correction = |n: i32| {
        let event = json!({ "specversion": "1.0", "id": "right", "supersedesid": "wrong", "source": "/usage/u/a", "type": "u",
                            "subject": "a", "time": "2024-03-02T00:00:00Z", "data": { "n": n } });
        write(&cluster, "right.json", event.to_string())
    };
    for command in [&["usage", "import", "--yes"][..], &["event", "import"]] {
        let said = cli.run(&[command, &[&correction(10)]].concat()).expect(3).stderr;
        assert!(said.contains("send the difference"), "{said}");
    }

    cli.run(&["usage", "import", &correction(-90)]).ok();
    assert_eq!(cli.json(&["invoice", "show", "a"])["total"], "10");
}

#[test]
fn nothing_is_billed_unasked_and_nothing_is_accepted_that_is_never_billed() {
    let cluster = start();
    let (cli, context) = (cluster.cli(), cluster.data_dir().join("gateway.toml"));
    cli.run(&["account", "create", "gateway", "--right=default=operator", "--context-out", context.to_str().unwrap()])
        .ok();

    let history = write(&cluster, "old.csv", "customer,date,n\na,2024-03-01,5000");
    let misnamed =
        write(&cluster, "misnamed.csv", format!("customer,time,count\na,{},1", tercet::clock::now().to_rfc3339()));
    for cli in [cluster.cli(), Cli::with_context(context.clone())] {
        let import = |file| cli.run(&["usage", "import", file, "--type", "u"]);
        assert!(import(&history).expect(3).stderr.contains("before the first invoiced month"));
        assert!(import(&misnamed).expect(2).stderr.contains("--rename"));
    }
    assert_eq!(cli.json(&["invoice", "show", "a"])["total"], "0");
    let today = write(&cluster, "today.csv", format!("customer,time,n\na,{},1", tercet::clock::now().to_rfc3339()));
    assert_eq!(Cli::with_context(context).json(&["usage", "import", &today, "--type", "u"])["warnings"], json!([]));

    for (text, code, said) in [
        ("meter = [{ name = 'new', type = 'v' }]", 2, "missing field `tenant`"),
        ("meter = [{ name = 'n', type = 'u' }]", 0, ""),
        (
            "customer = [{ name = 'a', included = { n = 9 }, terms = [{ from = '2999-01-01', monthly_fee = 199 }] }]",
            0,
            "",
        ),
        ("customer = [{ name = 'a', terms = [{ from = '2999-02-01', monthly_fee = 199 }] }]", 0, ""),
        (
            "customer = [{ name = 'a', terms = [{ from = '2999-03-01', tax = '19%' }] }]",
            3,
            "2999-02-01 loses its monthly_fee",
        ),
        (
            "customer = [{ name = 'a', included = { n = 1 }, terms_from = '2024-01-01' }]",
            3,
            "was included when it was made",
        ),
    ] {
        let output = cli.run(&["apply", "-f", &write(&cluster, "file.toml", text)]).expect(code);
        assert!(output.stderr.contains(said), "{text}: {output:?}");
    }
}

#[test]
fn an_import_of_closed_months_says_what_it_adds_to_which_invoice() {
    let cluster = start_with(
        "meter = [{ name = 'n', tenant = 'default', type = 'u', quantity = 'n' }]
         price = [{ name = 'n', meter = 'n', price = 2, from = '2024-01-01' }]
         customer = [{ name = 'a', tier = 'silver', included = { n = 10 } }]",
    );
    for (n, added, total) in [(30, ["30", "100"], "100"), (34, ["4", "20"], "120")] {
        let file = format!("customer,date,n a,2024-03-01,{n}");
        let [planned, done, repeated] = ["--replace --dry-run", "--replace", ""]
            .map(|flags| import(&cluster, &file, flags).ok().json()["late"].take());
        assert!(planned == done && repeated.is_null(), "{planned} {done} {repeated}");
        assert_eq!([&done["quantities"]["n"], &done["amounts"]["a"]], added);
        let month = done["invoiceMonth"].as_str().unwrap();
        assert_eq!(cluster.cli().json(&["invoice", "show", "a", "--month", month])["total"], total);
    }
}

#[test]
fn a_rejected_row_is_not_in_the_estimate_for_a_closed_month() {
    let cluster = start();
    import(&cluster, "customer,id,time,n a,1,2024-01-10T10:00Z,100", "").ok();
    for flags in ["--dry-run", ""] {
        let file = "customer,id,time,n a,1,2024-03-10T10:00Z,50 a,2,2024-03-10T11:00Z,7";
        let report = import(&cluster, file, flags).expect(3).json();
        assert_eq!([&report["late"]["quantities"]["n"], &report["late"]["amounts"]["a"]], ["7", "7"], "{flags}");
    }
}

#[test]
fn pricing_start_shows_no_plan_to_an_account_that_is_no_administrator() {
    let cluster = Cluster::small();
    let context = cluster.data_dir().join("eve.toml");
    cluster
        .cli()
        .run(&["account", "create", "eve", "--right=*=viewer", "--context-out", context.to_str().unwrap()])
        .ok();
    let refused = Cli::with_context(context).run(&["pricing", "start"]).expect(3);
    assert!(refused.stdout.is_empty() && refused.stderr.contains("only a cluster administrator"), "{refused:?}");
}

#[test]
fn no_file_undoes_a_stop_of_automatic_pricing() {
    let cluster = Cluster::small();
    let cli = cluster.cli();
    let is_on_after = |fields: &str| {
        let file = write(&cluster, "policy.toml", format!("pricing = {{ {fields} }}"));
        cli.run(&["apply", "-f", &file]).ok();
        cli.run(&["diff", "-f", &file]).ok();
        cli.json(&["get", "pricing"]).to_string().contains(r#""autoPricing":true"#)
    };
    let (on, off, edited) = ("auto_pricing = true", "auto_pricing = false", "auto_pricing = true, days_apart = 9");
    assert_eq!([on, off, on].map(is_on_after), [true, false, true]);
    cli.run(&["pricing", "stop", "--why", &"x".repeat(256)]).ok();
    assert_eq!([on, edited, edited].map(is_on_after), [false; 3]);
    cli.run(&["rollback", "pricing", "--to", "1"]).ok();
    assert!(!cli.json(&["get", "pricing"]).to_string().contains(r#""autoPricing":true"#));
    cli.run(&["delete", "pricing", "cluster"]).ok();
    assert!(!is_on_after(on));
    cli.run(&["pricing", "start"]).ok();
    assert_eq!([on, off, on].map(is_on_after), [true, false, true]);
}
