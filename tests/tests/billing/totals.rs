//! Real request traces and cloud bills give the totals that were computed independently, to the last digit and on every cloud.

use crate::billing::{billing_cluster, shared_usage};
use serde_json::Value;
use std::path::Path;
use std::process::Command;
use std::time::Duration;
use tercet_tests::wait::check;
use tercet_tests::{CLOUDS, Cluster, eventually, programs};

const LIMIT: Duration = Duration::from_secs(180);

fn import(cluster: &Cluster, folder: &Path, customer: &str, model: &str) -> Value {
    let (file, model) = (folder.join(format!("usage-{customer}.csv")), format!("model={model}"));
    let file = ["usage", "import", "--yes", file.to_str().unwrap(), "--customer", customer];
    cluster.cli().json(&[&file[..], &["--type", "llm.request", "--time", "TIMESTAMP", "--set", &model]].concat())
}

/// The month's report of one cloud, in the shape of `expected`.
fn has_totals(cluster: &Cluster, cloud: &str, customer: &str, expected: &Value) -> Result<(), String> {
    let shown = cluster.cli().run(&["--cloud", cloud, "usage", "show", customer, "--month", "2023-11", "-o", "json"]);
    check(shown.code == 0, || shown.stderr.clone())?;
    let (report, expected) = (shown.json(), &expected["customers"][customer]);
    let base = &expected["scenarios"]["base"];
    let mut pairs = vec![
        (report["revenue"].clone(), expected["revenue"].clone()),
        (report["cost"].clone(), base["cost"].clone()),
        (report["marginPpm"].clone(), base["marginPpm"].clone()),
        (report["lines"].as_array().map(Vec::len).into(), 2.into()),
    ];
    for line in report["lines"].as_array().unwrap() {
        let wanted = &expected["lines"][line["meter"].as_str().unwrap()];
        pairs.push((line["events"].clone(), expected["events"].clone()));
        pairs.push((line["quantity"].clone(), wanted["quantity"].to_string().into()));
        let amounts = [("exact", "exact"), ("amount", "billed"), ("cost", "cost")];
        pairs.extend(amounts.map(|(ours, theirs)| (line[ours].clone(), wanted[theirs].clone())));
    }
    check(pairs.iter().all(|(found, wanted)| found == wanted), || format!("{cloud}, {customer}: {pairs:?}"))
}

#[test]
fn all_clouds_have_the_totals_although_one_was_down_during_an_import_and_then_renewed() {
    let Some(folder) = shared_usage() else { return };
    let expected: Value = serde_json::from_slice(&std::fs::read(folder.join("expected.json")).unwrap()).unwrap();
    let mut cluster = billing_cluster();
    assert_eq!(import(&cluster, &folder, "code", "gpt-4o")["new"], 5100);
    for cloud in CLOUDS {
        eventually("a cloud has counted the file", LIMIT, || has_totals(&cluster, cloud, "code", &expected));
    }

    cluster.kill_cloud("gcp");
    assert_eq!(import(&cluster, &folder, "conv", "gpt-4o-mini")["new"], 9754);
    cluster.cli().run(&["cost", "import", folder.join("focus.csv").to_str().unwrap()]).ok();
    for cloud in ["aws", "azure"] {
        eventually("two clouds count alone", LIMIT, || has_totals(&cluster, cloud, "conv", &expected));
    }

    let node = cluster.data_dir().join("nodes/gcp-1");
    ["raft", "state"].iter().for_each(|lost| std::fs::remove_dir_all(node.join(lost)).unwrap());
    let mut renew = Command::new(programs::tercetd());
    renew.args(["renew", "--cloud", "gcp", "--config"]).arg(cluster.data_dir().join("cluster.toml"));
    let renewed = renew.output().unwrap();
    assert!(renewed.status.success(), "{}", String::from_utf8_lossy(&renewed.stderr));
    cluster.run("gcp-1");
    eventually("the renewed cloud has counted again", LIMIT, || has_totals(&cluster, "gcp", "conv", &expected));

    // Neither the renewed cloud's votes nor a second import add anything.
    let again = import(&cluster, &folder, "code", "gpt-4o");
    assert_eq!((&again["new"], &again["existing"]), (&0.into(), &5100.into()));
    for cloud in CLOUDS {
        for customer in ["code", "conv"] {
            has_totals(&cluster, cloud, customer, &expected).unwrap();
        }
        let bills = &cluster.cli().json(&["--cloud", cloud, "cost", "show"])["totals"]["USD"];
        for total in ["rows", "billedCost", "byProvider"] {
            assert_eq!(bills[total], expected["focus"][total], "{cloud}: {total}");
        }
    }
}
