//! Usage files go in, and invoices come out as files.

use crate::billing::{billing_cluster, write};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use tercet_tests::wait::check;
use tercet_tests::{CLOUDS, Cluster, Output, eventually, programs};

const USAGE: &str = "TIMESTAMP,ContextTokens,GeneratedTokens\r
2023-11-16 18:17:03.9799600,400000,10\r
2023-11-16 18:17:03.9799600,400000,10\r
2023-11-17 09:00:00.0000000,200000,9980\r
";
/// The same rows, sorted and saved by a German spreadsheet, with a new row and a bad one.
const RESAVED: &str = "\u{feff}Verbrauch November;;
;;
generated tokens;Timestamp;context_tokens
9.980;17.11.2023 10:00;200.000
10;16.11.2023 19:17:03,97996;400.000
viele;18.11.2023 10:00;5
0;18.11.2023 10:00;1.000.000
10;16.11.2023 19:17:03,97996;400.000
10.000;Summe;2.000.005
";

fn import(cluster: &Cluster, contents: &str, flags: &[&str]) -> Output {
    let file = write(cluster, "usage.csv", contents);
    let usual = ["usage", "import", "--yes", &file, "--customer", "code", "--set", "model=gpt-4o", "-o", "json"];
    cluster.cli().run(&[&usual[..], flags].concat())
}

fn counts(output: &Output) -> Value {
    let report = output.json();
    json!([report["new"], report["existing"], report["failed"]])
}

fn open_month(cluster: &Cluster) -> String {
    cluster.cli().json(&["invoice", "show", "code"])["month"].as_str().unwrap().into()
}

fn revenue(cluster: &Cluster) -> Value {
    cluster.cli().json(&["usage", "show", "code", "--month", "2023-11"])["revenue"].clone()
}

#[test]
fn each_row_counts_once_however_often_and_in_whatever_spelling_it_is_imported() {
    let cluster = billing_cluster();
    assert_eq!(counts(&import(&cluster, USAGE, &["--dry-run"]).ok()), json!([3, 0, 0]));
    assert_eq!(counts(&import(&cluster, USAGE, &[]).ok()), json!([3, 0, 0]));
    assert_eq!(revenue(&cluster), "3.38", "the rows are counted when the import returns");

    for flags in [&["--zone", "Europe/Berlin", "--dry-run"][..], &["--zone", "Europe/Berlin"]] {
        let imported = import(&cluster, RESAVED, flags).expect(3);
        assert_eq!(counts(&imported), json!([1, 3, 1]));
        assert!(imported.stderr.contains("line 6: GeneratedTokens \"viele\" is not a number"), "{}", imported.stderr);
    }
    let widened = USAGE.replace('\r', ",checked,5");
    let refused = import(&cluster, &widened.replacen("checked,5", "Note,Share", 1), &[]).expect(3);
    assert!(refused.stderr.contains("would count twice"), "{}", refused.stderr);
    let skipped = import(&cluster, &widened.replacen("checked,5", "Note,Share", 1), &["--skip-counted"]).ok();
    assert_eq!((counts(&skipped), revenue(&cluster)), (json!([0, 3, 0]), json!("6.63")));

    let ambiguous = import(&cluster, "time,ContextTokens,GeneratedTokens\n03/11/2023,1,1\n", &[]).expect(2);
    assert!(ambiguous.stderr.contains("--date-order dmy if it means 2023-11-03"), "{}", ambiguous.stderr);

    let event = |id: &str, subject: Value| {
        json!({ "specversion": "1.0", "id": id, "source": "/gateway", "type": "llm.request", "subject": subject,
                "time": "2023-11-20T00:00:00Z", "data": { "model": "gpt-4o", "ContextTokens": 1_000_000, "GeneratedTokens": 0 } })
    };
    let batch =
        write(&cluster, "batch.json", format!("{:#}", json!([event("a", "code".into()), event("b", Value::Null)])));
    let imported = cluster.cli().run(&["usage", "import", "--yes", &batch, "-o", "json"]).expect(3);
    assert!(counts(&imported) == json!([1, 0, 1]) && imported.stderr.contains("no subject"), "{}", imported.stderr);
    let lines =
        write(&cluster, "lines.json", format!("{}\n{}\n", event("a", "code".into()), event("b", "code".into())));
    assert_eq!(counts(&cluster.cli().run(&["usage", "import", "--yes", &lines, "-o", "json"]).ok()), json!([1, 1, 0]));
    let filling_a_gap = "request_id,time,ContextTokens,GeneratedTokens\na,2023-11-20 00:00,1000000,0\n";
    assert_eq!(counts(&import(&cluster, filling_a_gap, &[]).ok()), json!([0, 1, 0]));
    assert_eq!(revenue(&cluster), "13.13");

    let typo = write(&cluster, "typo.toml", "price = [{ name = 'gpt-4o-input', per = 1 }]");
    let plan = cluster.cli().run(&["apply", "-f", &typo, "--plan"]).ok().text();
    assert!(plan.contains("code, draft: 13.13 -> 13,000.13 USD"), "{plan}");
    let recount = "meter = [{ name = 'again', tenant = 'default', type = 'llm.request', quantity = 'ContextTokens', recount = true }]";
    let plan = cluster.cli().run(&["apply", "-f", &write(&cluster, "recount.toml", recount), "--plan"]).ok().text();
    assert!(plan.contains("the earlier events that meter again counts") && !plan.contains("no draft"), "{plan}");

    let after = |terms: &str| {
        let file = write(&cluster, "terms.toml", format!("customer = [{{ name = 'code', {terms} }}]"));
        cluster.cli().run(&["apply", "-f", &file]).ok();
        eventually("every cloud has the terms", Duration::from_secs(30), || {
            let all = CLOUDS.map(|cloud| cluster.cli().json(&["--cloud", cloud, "get", "customer", "code"]));
            check(all[0] == all[1] && all[1] == all[2], String::new)
        });
        revenue(&cluster)
    };
    assert_eq!(after("tier = 'gold', terms_from = '2023-11-01'"), "26.26");
    assert_eq!(after("tier = 'bronze', terms_from = '2023-11-01'"), "5.25");
    assert_eq!(after("tier = 'silver'"), "5.25", "the day that was left in the object backdates nothing");

    assert_eq!(
        after("terms = [{ from = '2999-01-01', monthly_fee = 29 }, { from = '2023-11-01', tier = 'Gold' }]"),
        "26.26"
    );
    let later = write(&cluster, "later.toml", "customer = [{ name = 'code', tax = '19%', terms_from = '2998-01-01' }]");
    let plan = cluster.cli().run(&["apply", "-f", &later, "--plan"]).ok().text();
    let words = Vec::from_iter(plan.split_whitespace()).join(" ");
    assert!(words.contains("2998-01-01 silver 0.00 - - 19 % 2999-01-01 silver 29.00 - - 19 %"), "{plan}");
}

#[test]
fn an_import_advises_no_new_id_for_an_erased_event() {
    let cluster = billing_cluster();
    let cli = cluster.cli();
    let file = write(&cluster, "a.ndjson", r#"{"specversion": "1.0", "id": "a", "source": "/s", "type": "t"}"#);
    cli.run(&["event", "import", &file, "--wait", "sealed"]).ok();
    cli.run(&["event", "erase", "a", "--source", "/s"]).ok();
    for (command, advice) in [("event", "a new id would duplicate it"), ("usage", "a retention erased the row")] {
        let error = cli.run(&[command, "import", &file]).expect(3).stderr;
        assert!(error.contains(advice) && !error.contains("the others"), "{error}");
    }
}

#[test]
fn rows_that_repeat_erased_usage_are_recognised_with_the_same_ids_and_with_others() {
    let cluster = billing_cluster();
    let keep =
        write(&cluster, "keep.toml", "retention = [{ name = 'default/events', keep = '1s', allow_short = true }]");
    cluster.cli().run(&["apply", "-f", &keep, "--yes"]).ok();
    import(&cluster, USAGE, &[]).ok();
    for cloud in CLOUDS {
        eventually("the rows are erased", Duration::from_secs(60), || {
            let listed = cluster.cli().json(&["--cloud", cloud, "event", "list"])["events"].to_string();
            check(!listed.contains("/usage/"), || listed)
        });
    }
    // The new row has the day and the quantities of an erased one.
    let extended = format!("{USAGE}2023-11-17 10:00:00,200000,9980\n");
    assert_eq!(counts(&import(&cluster, &extended, &["--dry-run"]).ok()), json!([1, 3, 0]));
    let widened = USAGE.replace('\r', ",a").replacen(",a", ",Note", 1);
    let refused = import(&cluster, &widened, &[]).expect(3);
    assert!(refused.stderr.contains("would count twice"), "{}", refused.stderr);
    let coarse = USAGE.replace(".9799600", "").replace(" 09:00:00.0000000", " 09:01");
    let refused = import(&cluster, &coarse, &[]).expect(3);
    assert!(refused.stderr.contains("line 2: erased usage"), "{}", refused.stderr);
    let skipped = import(&cluster, &coarse, &["--skip-counted"]).ok();
    assert_eq!((counts(&skipped), revenue(&cluster)), (json!([0, 3, 0]), json!("3.38")));
}

#[test]
fn changed_and_repeated_ids_get_the_same_result_before_and_after_an_erasure() {
    let cluster = billing_cluster();
    let file = |rows: &str| {
        let rows = rows.split(' ').map(|row| format!("2023-11-16 18:00:00,{row}\n"));
        format!("time,id,ContextTokens,GeneratedTokens\n{}", String::from_iter(rows))
    };
    import(&cluster, &file("a,100000,1 b,200000,2 c,200000,2"), &[]).ok();
    let billed = revenue(&cluster);
    let event = |tokens: u64| {
        json!({ "specversion": "1.0", "id": "a", "source": "/gateway", "type": "llm.request", "subject": "code",
                "time": "2023-11-16T18:00:00Z", "data": { "model": "gpt-4o", "ContextTokens": tokens, "GeneratedTokens": 1 } })
    };
    let events = write(&cluster, "events.json", format!("{}\n{}\n", event(100_000), event(700_000)));
    let check_all = || {
        for (rows, existing, rejected_lines) in [
            ("a,100000,1 a,100000,1 b,200000,2", 3, &[][..]),
            // The second meter's quantity has changed.
            ("a,100000,9 b,200000,2", 1, &[2]),
            // A row now has the values of another row.
            ("a,200000,2 b,200000,2 c,200000,2", 2, &[2]),
            ("a,200000,2 b,100000,1", 0, &[2, 3]),
            // The same usage has other IDs, which repeat.
            ("x,100000,1 x,100000,1 y,200000,2 y,200000,2 z,200000,2", 5, &[]),
        ] {
            let output = import(&cluster, &file(rows), &["--skip-counted", "--count-again"])
                .expect(if rejected_lines.is_empty() { 0 } else { 3 });
            assert_eq!(counts(&output), json!([0, existing, rejected_lines.len()]), "{rows}");
            for line in rejected_lines {
                assert!(output.stderr.contains(&format!("line {line}: its ID")), "{rows}: {}", output.stderr);
            }
        }
        let output = cluster
            .cli()
            .run(&["usage", "import", "--yes", &events, "--skip-counted", "--count-again", "-o", "json"])
            .expect(3);
        assert!(output.stderr.contains("line 2: its ID is in an earlier event"), "{}", output.stderr);
        assert_eq!((counts(&output), &revenue(&cluster)), (json!([0, 1, 1]), &billed));
    };
    check_all();
    for id in ["a", "b", "c"] {
        cluster.cli().run(&["event", "erase", id, "--source", "/usage/llm.request/code"]).ok();
    }
    check_all();
}

#[test]
fn erased_usage_is_compared_by_all_the_meters_of_its_time() {
    let cluster = Cluster::small();
    let cli = cluster.cli();
    let declare =
        |meters: &str| cli.run(&["apply", "-f", &write(&cluster, "meters.toml", format!("meter = [{meters}]"))]).ok();
    let run = |row: &str, flags: &[&str]| {
        let file = format!("time,id,in,out,cached\n2023-11-16,{row}\n");
        import(&cluster, &file, &[&["--type", "u", "--skip-counted"], flags].concat())
    };
    declare(
        "{ name = 'in', tenant = 'default', type = 'u', quantity = 'in' }, { name = 'out', tenant = 'default', type = 'u', quantity = 'out' },
         { name = 'cached', tenant = 'default', type = 'u', quantity = 'cached', optional = true }",
    );
    assert_eq!(counts(&run("a,100,10,", &[])), json!([1, 0, 0]));
    cli.run(&["event", "erase", "a", "--source", "/usage/u/code"]).ok();
    for old in ["in", "out"] {
        declare(&format!(
            "{{ name = '{old}2', tenant = 'default', type = 'u', quantity = '{old}', replaces = '{old}' }}"
        ));
        cli.run(&["delete", "meter", old]).ok();
    }
    for (row, expected) in
        [("a,100,10,", [0, 1, 0]), ("a,100,10,7", [0, 0, 1]), ("a,999,10,", [0, 0, 1]), ("x,100,10,", [0, 1, 0])]
    {
        assert_eq!(counts(&run(row, &[])), json!(expected), "{row}");
    }
    assert!(run("y,100,11,", &[]).expect(3).stderr.contains("may overlap erased usage"));
    assert_eq!(counts(&run("y,100,11,", &["--count-again"])), json!([1, 0, 0]));
}

#[test]
fn a_misspelled_model_is_named_by_the_import_and_leaves_no_trace_once_it_is_cancelled() {
    let cluster = billing_cluster();
    let cli = cluster.cli();
    assert_eq!(import(&cluster, USAGE, &[]).ok().json()["warnings"], json!([]));
    let misspelled = |tokens: i64, flags: &[&str]| {
        let rows = format!("date,customer,model,ContextTokens,GeneratedTokens\n2023-11-16,code,gpt4o,{tokens},0\n");
        cli.json(&[&["usage", "import", "--yes", &write(&cluster, "typo.csv", rows)][..], flags].concat())["warnings"]
            .clone()
    };
    for flags in [&["--count-again", "--dry-run"][..], &["--count-again"]] {
        let warnings = misspelled(700, flags).to_string();
        assert!(warnings.contains("no price matches input-tokens model=gpt4o on 2023-11-16;"), "{warnings}");
    }
    let month = open_month(&cluster);
    let commands = [
        "invoice show code",
        &format!("invoice export code --month {month}"),
        &format!("invoice export code --month {month} --format csv"),
        "usage show code --month 2023-11",
        "economics simulate --month 2023-11 --penalty 5% --draws 0",
    ];
    let wait_until_shown = |is_shown: bool| {
        // Any cloud may answer, and one may count later than the import's.
        eventually("the reports follow the unpriced usage", Duration::from_secs(60), || {
            for command in commands {
                let text = cli.run(&Vec::from_iter(command.split(' '))).ok().text();
                check(text.contains("gpt4o") == is_shown, || format!("{command}: {text}"))?;
            }
            let listed = cli.json(&["invoice", "list", "code"]);
            check(listed["invoices"][0]["hasUnpriced"] == is_shown, || listed.to_string())
        });
    };
    wait_until_shown(true);
    assert_eq!(misspelled(-700, &[]), json!([]));
    wait_until_shown(false);

    let empty = cli.run(&["cost", "show", "--month", "2023-10"]).ok();
    assert!(empty.stderr.contains("no costs in 2023-10"), "{}", empty.stderr);
}

#[test]
fn an_invoice_is_exported_as_a_page_as_csv_and_as_valid_focus() {
    let cluster = billing_cluster();
    import(&cluster, USAGE, &[]).ok();
    let (month, previous) = (open_month(&cluster), cluster.cli().run(&["invoice", "export", "code"]));
    assert!(previous.code != 0 && previous.stdout.is_empty(), "no month has closed: {previous:?}");

    let export = |flags: &[&str]| {
        cluster.cli().run(&[&["invoice", "export", "code", "--month", &month, "--issuer", "Acme & Co"], flags].concat())
    };
    let page = export(&[]).ok().text();
    assert!(["Draft invoice", "Acme &amp; Co", "1,000,000", "3.38 USD"].iter().all(|it| page.contains(it)), "{page}");
    let csv = export(&["--format", "csv"]).ok().text();
    assert!(csv.contains(",3,1000000,0,0.00325,1000,3.25,USD\n") && !csv.contains("openai"), "{csv}");
    let draft = export(&["--out", cluster.scratch().join("draft.bundle").to_str().unwrap()]);
    assert!(draft.code != 0 && !cluster.scratch().join("draft.bundle").exists(), "{}", draft.stderr);

    let focus = cluster.scratch().join("focus.csv");
    export(&["--format", "focus", "--out", focus.to_str().unwrap()]).ok();
    // Tercet reads what it writes.
    let bill = cluster.cli().run(&["cost", "import", focus.to_str().unwrap(), "--plan"]).ok().text();
    assert!(bill.contains("2 rows, billed cost 3.38 USD"), "{bill}");
    validate(&focus);
}

/// Runs the FinOps Foundation's validator, from where `tests/focus/setup` installs it or from `$TERCET_FOCUS`.
fn validate(file: &Path) {
    let beside = || programs::folder().with_file_name("focus");
    let folder = std::env::var_os("TERCET_FOCUS").map_or_else(beside, PathBuf::from);
    if !folder.join("bin/focus-validator").exists() {
        return tercet_needs::Need::Focus.skip("the FOCUS validator is not installed");
    }
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("focus/validate.py");
    let done = Command::new(folder.join("bin/python3")).arg(script).arg(file).output().unwrap();
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    assert!(done.status.success(), "{}{}", text(&done.stdout), text(&done.stderr));
}
