//! A month's end with real processes, whose clocks libfaketime moves.

use crate::billing::{billing_cluster, write};
use serde_json::{Value, json};
use std::process::Command;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tercet_core::billing::Month;
use tercet_core::time::WallMillis;
use tercet_tests::process::faketime;
use tercet_tests::stand_in::StandIn;
use tercet_tests::wait::check;
use tercet_tests::{CLOUDS, Cli, Cluster, eventually, programs};

const LIMIT: Duration = Duration::from_secs(120);

fn import(cluster: &Cluster, customer: &str, model: &str, row: &str) {
    let file = write(cluster, "usage.csv", format!("TIMESTAMP,ContextTokens,GeneratedTokens\n{row}\n"));
    let (file, model) = (["usage", "import", "--yes", &file, "--customer", customer], format!("model={model}"));
    cluster.cli().run(&[&file[..], &["--type", "llm.request", "--time", "TIMESTAMP", "--set", &model]].concat()).ok();
}

fn wait_for_alert(cluster: &Cluster, name: &str, is_raised: bool) {
    eventually(&format!("the alert {name} follows its cause"), LIMIT, || {
        let alerts = cluster.cli().run(&["alert", "list"]).text();
        check(alerts.contains(name) == is_raised, || alerts)
    });
}

/// The token of a new account that views one tenant.
fn viewer(cluster: &Cluster, tenant: &str) -> String {
    let token = format!("the-token-of-a-viewer-of-{tenant}");
    let hash = tercet_core::wire::sha256(token.as_bytes());
    let account = json!({ "account": [{ "name": format!("{tenant}-viewer"), "rights": { tenant: "viewer" }, "tokens": { "test": { "hash": hash } } }] });
    cluster.cli().run(&["apply", "-f", &write(cluster, "account.json", account.to_string())]).ok();
    token
}

#[test]
fn a_month_closes_and_its_customer_verifies_the_invoice_offline_without_seeing_a_cost() {
    let Some(library) = faketime() else { return tercet_needs::Need::Faketime.skip("libfaketime is not installed") };
    let mut cluster = billing_cluster();
    let cli = cluster.cli();
    for tenant in ["shop", "bank"] {
        cli.run(&["tenant", "create", tenant]).ok();
    }
    let customer = "billing = { seller = { company = 'Seller', tax_id = 'DE1' }, number_prefix = 'INV-' }
        customer = [{ name = 'acme', tier = 'silver', tenant = 'shop', tax = '20%', buyer = { company = 'Acme Ltd' } }]";
    cli.run(&["apply", "-f", &write(&cluster, "acme.toml", customer)]).ok();
    let (own, other) = (viewer(&cluster, "shop"), viewer(&cluster, "bank"));
    import(&cluster, "acme", "gpt-4o", "2023-11-16 18:00:00,1000000,0");
    import(&cluster, "acme", "unlisted", "2023-11-16 18:01:01,2000,0");
    import(&cluster, "code", "gpt-4o", "2023-11-16 18:00:02,5000,0");
    wait_for_alert(&cluster, "usage.unpriced", true);
    let draft = cli.json(&["invoice", "show", "acme"]);
    assert_eq!((&draft["status"], &draft["total"]), (&json!("draft"), &json!("3.25")));
    let month: Month = draft["month"].as_str().unwrap().parse().unwrap();
    let (month_text, bundle) = (month.to_string(), cluster.scratch().join("acme.bundle").display().to_string());
    let export = ["invoice", "export", "acme", "--month", &month_text, "--format", "bundle", "--out", &bundle];
    assert!(cli.run(&export).expect(3).stderr.contains("is a draft"));

    let backup = cluster.scratch().join("aws.backup").display().to_string();
    cluster.pack();
    cli.run(&["backup", "create", &backup, "--cloud", "aws", "--plain"]).ok();

    // Two clouds close the month alone.
    cluster.stop();
    let now = WallMillis(SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as u64);
    let ahead = format!("+{}", (month.closes_at().0 - now.0) / 1000 + 3600);
    let env = [("LD_PRELOAD", library.display().to_string()), ("FAKETIME", ahead), ("DONT_FAKE_MONOTONIC", "1".into())];
    cluster.env = env.into();
    for node in ["aws-1", "azure-1"] {
        cluster.run(node);
        cluster.declare_not_a_copy(&cluster.url(node));
    }
    let has_status = |cloud: &str, status: &str| {
        let shown = cli.run(&["--cloud", cloud, "invoice", "show", "acme", "--month", &month_text, "-o", "json"]);
        check(shown.code == 0 && shown.json()["status"] == status, || shown.text() + &shown.stderr)?;
        Ok(shown.json())
    };
    let provisional = eventually("two clouds close the month", LIMIT, || has_status("aws", "provisional"));
    assert!(!provisional.to_string().contains("INV-"), "{provisional}");
    cluster.run("gcp-1");
    let closed = CLOUDS.map(|cloud| eventually("the invoice is final", LIMIT, || has_status(cloud, "final")));
    assert!(
        closed[0]["number"].as_str().unwrap().starts_with("INV-000001-") && closed[0]["gross"] == "3.9",
        "{closed:?}"
    );
    assert!(closed.iter().all(|invoice| *invoice == closed[0] && invoice["lines"] == draft["lines"]), "{closed:?}");

    let prices = ["input", "output"].map(|it| {
        format!("[[price]]\nname = \"unlisted-{it}\"\nmeter = \"{it}-tokens\"\nmatch = {{ model = \"unlisted\" }}\nprice = \"0.01\"\nfrom = \"2023-11-01\"\n")
    });
    cli.run(&["apply", "-f", &write(&cluster, "late.toml", prices.concat())]).ok();
    eventually("the next invoice takes what was unpriced", LIMIT, || {
        let listed = cli.json(&["invoice", "list", "acme"]);
        let totals = listed["invoices"].as_array().unwrap().iter().map(|it| it["total"].as_str().unwrap());
        check(totals.eq(["3.25", "50"]), || listed.to_string())
    });
    wait_for_alert(&cluster, "usage.unpriced", false);

    cli.run(&["audit", "snapshot"]).ok();
    eventually("a snapshot covers the invoice", LIMIT, || {
        let exported = cli.run(&export);
        check(exported.code == 0, || exported.stderr)
    });
    let trust = cluster.data_dir().join("trust.json").display().to_string();
    let verified = Cli::offline().run(&["audit", "verify", &bundle, "--trust", &trust]).ok().text();
    assert!(verified.contains("acme") && verified.contains("3.90 USD"), "{verified}");
    python_verifies(&cluster, &bundle, r#""gross": "3.9""#);
    let table = cli.run(&["invoice", "export", "--all", "--month", &month_text, "--format", "csv"]).ok().text();
    assert!([",acme,tax,Tax 20 % on 3.25,", ",code,usage,"].iter().all(|it| table.contains(it)), "{table}");
    one_cloud_changes_no_closed_invoice(&cluster, &month_text);
    a_wrong_invoice_is_reissued(&cluster, &month_text);

    let url = cluster.leader_url("aws");
    let get = |token: &str, path: &str| cluster.api().get(&format!("{url}/v1/{path}")).token(token).send();
    let of_acme = [
        "usage?month=2023-11",
        "invoices/current",
        &format!("invoices/{month}"),
        &format!("invoices/{month}?revision=1"),
        &format!("invoices/{month}/bundle"),
    ]
    .map(|path| format!("customers/acme/{path}"));
    let lists = ["usage?month=2023-11", "invoices", "invoices?customer=acme"].map(String::from);
    for path in of_acme.iter().chain(&lists) {
        let text = get(&own, path).text();
        assert!(text.contains(r#""customer":"acme""#) && !text.contains(r#""customer":"code""#), "{path}: {text}");
        let secrets = ["\"cost\"", "isCostMissing", "margin", "provider", "openai"];
        assert!(!secrets.iter().any(|secret| text.contains(secret)), "{path}: {text}");
    }
    for path in of_acme.iter().chain(&lists[2..]) {
        get(&other, path).problem(404, "not_found");
        get(&own, &path.replace("acme", "code")).problem(404, "not_found");
    }
    assert_eq!(
        [&get(&other, &lists[0]).ok()["reports"], &get(&other, &lists[1]).ok()["invoices"]],
        [&Value::Array(Vec::new()); 2]
    );
    a_restored_month_waits_for_its_release(&mut cluster, &backup, &month_text);
}

#[test]
fn a_hidden_object_and_a_deleted_customer_are_not_called_undeclared() {
    let cluster = billing_cluster();
    let cli = cluster.cli();
    let described = "meter-description = [{ name = 'input-tokens', text = 'Input' }]";
    cli.run(&["apply", "-f", &write(&cluster, "described.toml", described)]).ok();
    let context = cluster.scratch().join("viewer.toml");
    cli.run(&["account", "create", "eve", "--right=*=viewer", "--context-out", context.to_str().unwrap()]).ok();
    let viewer = Cli::with_context(context);
    for words in [&["get", "meter-description"][..], &["get", "meter-description", "input-tokens"]] {
        let said = viewer.run(words).stderr;
        assert!(said.contains("or you may not see it"), "{said}");
    }

    cli.run(&["delete", "customer", "code"]).ok();
    let rows = ["code", "typo"].map(|name| format!("2023-11-16,{name},gpt-4o,1000000,0\n")).concat();
    let file = write(&cluster, "usage.csv", format!("date,customer,model,ContextTokens,GeneratedTokens\n{rows}"));
    let expected = [
        "a deleted customer is charged only up to its last day: code",
        "usage stays unpriced until its customer is declared: typo",
    ];
    assert_eq!(cli.json(&["usage", "import", "--yes", &file])["warnings"], json!(expected));
    assert_eq!(cli.json(&["invoice", "show", "code"])["total"], "3.25");
}

#[test]
fn a_customer_has_no_new_field_unless_a_file_sets_it() {
    let kind = tercet_api::kinds::known("customer").unwrap();
    let merge =
        |stored, given: Value| kind.merge_at(WallMillis(0), stored, given.as_object().cloned().unwrap()).unwrap().spec;
    let first = merge(None, json!({ "tier": "gold", "termsFrom": "2027-04-01" }));
    let second = merge(Some(first), json!({ "tier": "silver", "termsFrom": "2027-05-01" }));
    assert_eq!(json!(second), json!({ "tier": "silver", "termsFrom": "2027-05-01" }));
    let listed = merge(Some(second.clone()), json!({ "terms": [{ "from": "2027-06-01", "tier": "gold" }] }));
    assert_eq!(merge(Some(listed), json!({ "terms": [] })), second);
}

fn python_verifies(cluster: &Cluster, bundle: &str, expected: &str) {
    let (script, trust) =
        (concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/vectors/check.py"), cluster.data_dir().join("trust.json"));
    match Command::new("python3").args([script, "invoice", bundle]).arg(trust).output() {
        Ok(checked) => assert!(String::from_utf8_lossy(&checked.stdout).contains(expected), "{checked:?}"),
        Err(_) => tercet_needs::Need::Python.skip("the independent verifier cannot run"),
    }
}

fn a_wrong_invoice_is_reissued(cluster: &Cluster, month: &str) {
    let run = |words: &[&str]| cluster.cli().run(&[&["invoice"], words, &["acme", "--month", month]].concat());
    let wrong = format!("cancellation = [{{ name = '1', customer = 'acme', month = '{month}', invoice = 'INV-1' }}]");
    let apply = ["apply", "-f", &write(cluster, "cancellation.toml", wrong)];
    assert!(cluster.cli().run(&apply).expect(3).stderr.contains("not the invoice in force"));
    if let Some(liar) = StandIn::start(cluster, "aws-1") {
        liar.cli.run(&apply).expect(3);
        assert_eq!(liar.changes(), 0, "a lying cloud could put a signed cancellation in force");
    }
    run(&["reissue", "--tax", "7%", "--plan"]).ok();
    let reissue = || run(&["reissue", "--tax-note", "Reverse charge", "-o", "json"]);
    let first = reissue();
    assert!([0, 7].contains(&first.code), "{first:?}");
    let new = eventually("repeating the command finds the final replacement", LIMIT, || {
        let again = reissue();
        check(again.code == 0, || again.stderr.clone()).map(|()| again.json()["invoices"][0].clone())
    });
    assert_eq!(new["earlier"].as_array().unwrap().len(), 2, "{new}");
    let [old, note, new] = [&new["earlier"][0], &new["earlier"][1], &new].map(|it| it["number"].as_str().unwrap());
    let bundle = cluster.scratch().join("revision.bundle").display().to_string();
    for (number, printed, proven) in [
        (old, format!("Cancelled by credit note {note}, and replaced by invoice {new}"), r#""gross": "3.9""#),
        (note, format!("Cancels invoice {old}"), r#""gross": "-3.9""#),
        (new, format!("Replaces invoice {old}"), r#""taxNote": "Reverse charge""#),
    ] {
        let page = run(&["export", "--number", number]).ok().text();
        assert!(page.contains(&printed) && page.contains("<dt>Due") == (number == new), "{page}");
        run(&["export", "--number", number, "--out", &bundle]).ok();
        python_verifies(cluster, &bundle, proven);
    }
}

/// Restores a stopped cluster from a backup of `aws`.
pub fn restore(cluster: &Cluster, backup: &str) {
    let dir = cluster.data_dir();
    for cloud in CLOUDS {
        for lost in ["raft", "state"] {
            std::fs::remove_dir_all(dir.join(format!("nodes/{cloud}-1/{lost}"))).unwrap();
        }
        let mut renew = Command::new(programs::tercetd());
        renew.args(["renew", "--cloud", cloud, "--config"]).arg(dir.join("cluster.toml"));
        let renewed = renew.args((cloud == "aws").then(|| format!("--from-backup={backup}"))).output().unwrap();
        assert!(renewed.status.success(), "{renewed:?}");
    }
}

fn a_restored_month_waits_for_its_release(cluster: &mut Cluster, backup: &str, month: &str) {
    CLOUDS.iter().for_each(|cloud| cluster.kill_cloud(cloud));
    restore(cluster, backup);
    cluster.start();
    let cli = cluster.cli();
    wait_for_alert(cluster, "invoices.held", true);
    import(cluster, "acme", "gpt-4o", "2023-11-17 18:00:00,2000000,0");
    let show = || cli.json(&["invoice", "show", "acme", "--month", month]);
    assert!(cli.run(&["invoice", "release", "--plan"]).ok().text().contains("the customer's `charges`"));
    assert_eq!(show()["isHeld"], true, "the cut that a plan makes closes no held month");
    assert_eq!(cli.json(&["invoice", "release"])["closed"], json!([month]));
    let closed = show();
    assert!(closed["total"] == "9.75" && closed["status"] != "draft", "{closed}");
    wait_for_alert(cluster, "invoices.held", false);
}

fn one_cloud_changes_no_closed_invoice(cluster: &Cluster, month: &str) {
    let Some(liar) = StandIn::start(cluster, "aws-1") else { return };
    liar.replace(r"3\.25", "9.75");
    let run = |words: &[&str]| liar.cli.run(&[&["invoice"], words, &["acme", "--month", month]].concat());
    assert!(run(&["show", "--cloud", "aws"]).ok().text().contains("9.75"));
    for words in [&["show"][..], &["export"], &["export", "--cloud", "aws"]] {
        let text = run(words).ok().text();
        assert!(text.contains("3.25") && !text.contains("9.75"), "{words:?}: {text}");
    }
    assert!(run(&["export", "--format", "bundle", "--cloud", "aws"]).expect(3).stderr.contains("does not verify"));
    assert!(run(&["export", "--format", "bundle"]).ok().text().contains("3.25"));
}
