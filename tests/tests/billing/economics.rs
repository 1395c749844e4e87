//! `tercet economics simulate`: the examples of its guide, and the same questions on a cluster.

use crate::billing::{billing_cluster, shared_usage};
use serde_json::{Value, json};
use std::net::TcpListener;
use std::path::Path;
use std::process::Command;
use std::time::Duration;
use tercet_tests::markdown;
use tercet_tests::wait::check;
use tercet_tests::{Cli, Cluster, eventually, programs};

const LIMIT: Duration = Duration::from_secs(60);
const BOTH: [&str; 4] = ["--provider-cost", "openai=+30%", "--penalty", "10%"];

fn project(path: &str) -> String {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(path).to_str().unwrap().into()
}

fn write(folder: &Path, name: &str, text: &str) -> String {
    std::fs::write(folder.join(name), text).unwrap();
    folder.join(name).to_str().unwrap().into()
}

fn simulate(cli: &Cli, arguments: &[&[&str]]) -> Value {
    cli.json(&[&["economics", "simulate"][..], &arguments.concat()].concat())
}

#[test]
fn the_guide_runs_as_typed_and_shows_its_real_output() {
    let (page, folder) =
        (std::fs::read_to_string(project("docs/records/what-if.md")).unwrap(), tempfile::tempdir().unwrap());
    std::os::unix::fs::symlink(project("docs"), folder.path().join("docs")).unwrap();
    let done = Command::new("bash")
        .args(["-euc", &markdown::blocks(&page, "sh").concat()])
        .current_dir(&folder)
        .env("PATH", format!("{}:{}", programs::folder().display(), std::env::var("PATH").unwrap()))
        .env_remove("TERCET_CONTEXT")
        .output()
        .unwrap();
    let output = String::from_utf8_lossy(&done.stdout);
    assert!(done.status.success(), "{}", String::from_utf8_lossy(&done.stderr));
    let mut rest = output.as_ref();
    // Suggested prices start next month.
    let shown = markdown::blocks(&page, "text")
        .into_iter()
        .flat_map(str::lines)
        .filter(|line| *line != "...")
        .filter_map(|line| line.split(" on 20").next());
    for line in shown {
        rest = rest.split_once(line).unwrap_or_else(|| panic!("{line:?} is missing or out of order:\n{output}")).1;
    }
    let report = std::fs::read_to_string(folder.path().join("openai.html")).unwrap();
    assert_eq!(report.matches("<svg").count(), 4);
}

#[test]
fn four_numbers_need_no_cluster_and_no_file() {
    let numbers = |revenue| ["--unit-cost", "0.0025", "--volume", "1e6", "--unit-revenue", revenue, "--penalty", "5%"];
    let total = |revenue| simulate(&Cli::offline(), &[&numbers(revenue)])["total"]["scenario"].clone();
    let expected = json!({ "revenue": "4000", "cost": "2500", "penalty": "200", "profit": "1300", "margin": "0.325", "marginPpm": 325_000 });
    assert_eq!(total("0.004"), expected);
    assert_eq!([&total("0")["profit"], &total("0")["margin"]], [&json!("-2500"), &Value::Null]);
    let lacking = Cli::offline().run(&["economics", "simulate", "--volume", "5"]).expect(2);
    assert!(lacking.stderr.contains("--unit-cost"), "{}", lacking.stderr);
}

#[test]
fn usage_without_a_price_or_a_cost_is_listed_and_mistakes_name_their_line() {
    let (folder, billing) = (tempfile::tempdir().unwrap(), project("docs/what-if/billing.toml"));
    let run = |lines: &str, options: &[&str]| {
        let price = "[[price]]\nname = 'own'\nmeter = 'input-tokens'\nmatch = { model = 'own' }\nprice = 1\nfrom = '2023-11-01'";
        let usage =
            write(folder.path(), "usage.toml", &format!("[[usage]]\nname = 'lumen'\nlines = [{lines}]\n{price}"));
        Cli::offline().run(&[&["economics", "simulate", "-f", &billing, &usage], options].concat())
    };
    let text = run("{ model = 'o9', input-tokens = 7 }, { model = 'own', input-tokens = 2 }", &[]).ok().text();
    assert!(text.contains("lumen: 7 input-tokens (model=o9) are unpriced"), "{text}");
    assert!(text.contains("lumen: no cost is declared for some input-tokens (model=own)"), "{text}");
    for (lines, options, says) in [
        ("{ input-tokns = 7 }", &[][..], "usage.toml:3: usage lumen: \"input-tokns\" is neither a meter"),
        ("{ model = 'gpt-4o', input-tokens = 7 }", &["--provider-cost", "OpnAI=+30%"], "did you mean `openai`?"),
        ("{ model = 'o9', input-tokens = 7 }", &BOTH, "are unpriced"),
        ("{ model = 'gpt-4o', input-tokens = 7 }", &["--penalty", "0.1"], "such as 10%"),
    ] {
        let error = run(lines, options).expect(2).stderr;
        assert!(error.contains(says), "{error}");
    }
}

#[test]
fn a_cluster_gives_the_same_answer_as_files_and_takes_the_suggested_changes() {
    let mut cluster = Cluster::small();
    let (cli, scratch, example) = (cluster.cli(), cluster.scratch(), project("docs/what-if"));
    // The clouds probe the endpoints, so these get addresses of the test.
    let gateways = [("192.0.2.1", "127.0.0.21"), ("192.0.2.2", "127.0.0.22")]
        .map(|(example, own)| (example, TcpListener::bind((own, 0)).unwrap()));
    let routing = gateways.iter().fold(
        std::fs::read_to_string(format!("{example}/routing.toml")).unwrap(),
        |text, (example, own)| {
            let own = own.local_addr().unwrap();
            text.replace(example, &own.ip().to_string()).replacen(":8080/", &format!(":{}/", own.port()), 1)
        },
    );
    cli.run(&["apply", "-f", &format!("{example}/billing.toml"), &write(&scratch, "routing.toml", &routing)]).ok();
    let usage: toml::Table = std::fs::read_to_string(format!("{example}/usage.toml")).unwrap().parse().unwrap();
    let (mut events, mut stated) = (String::new(), Vec::new());
    for customer in json!(usage)["usage"].as_array().unwrap() {
        stated.push(format!("--p95={}={}", customer["name"].as_str().unwrap(), customer["p95"].as_str().unwrap()));
        for line in customer["lines"].as_array().unwrap() {
            let data =
                json!({ "model": line["model"], "input": line["input-tokens"], "output": line["output-tokens"] });
            let event = json!({ "specversion": "1.0", "id": events.len().to_string(), "source": "test", "type": "llm.request",
                "subject": customer["name"], "time": "2023-11-16T12:00:00Z", "data": data });
            events += &format!("{event}\n");
        }
    }
    cli.run(&["usage", "import", "--yes", &write(&scratch, "usage.ndjson", &events)]).ok();

    let changes = scratch.join("changes.toml").to_str().unwrap().to_owned();
    let mut question = vec!["--month", "2023-11", "--scenario", "bad-quarter"];
    question.extend(stated.iter().map(String::as_str));
    let from_files = simulate(&Cli::offline(), &[&question, &["-f", &example]]);
    eventually("every cloud has counted the usage", LIMIT, || {
        let answers =
            ["aws", "azure", "gcp"].map(|cloud| simulate(&cli, &[&question[..2], &["--cloud", cloud, "--draws", "0"]]));
        check(answers.iter().all(|it| it["total"]["baseline"] == from_files["total"]["baseline"]), || {
            format!("{answers:?}")
        })
    });
    assert_eq!(simulate(&cli, &[&question, &["--changes", &changes]]), from_files);

    a_traffic_shift_is_approved_and_taken_back(&cli);

    let applied = cli.run(&["apply", "-f", &changes]).ok().text();
    for object in ["+ price gpt-4o-input-", "~ endpoint llm-openai", "route llm.ai.example"] {
        assert!(applied.contains(object), "{applied}");
    }
    eventually("the new prices are known", LIMIT, || {
        let again = simulate(&cli, &[&question])["changes"].clone();
        check(again["file"].is_null() && again["after"] == from_files["changes"]["after"], || again.to_string())
    });

    let typo = write(&scratch, "typo.toml", "[[scenario]]\nname = 'typo'\nprovider_cost = { opnai = '+30%' }");
    let refused = cli.run(&["apply", "-f", &typo]);
    assert!(refused.code != 0 && refused.stderr.contains("no price has the provider \"opnai\""), "{}", refused.stderr);

    cli.run(&["account", "create", "ann", "--right", "*=viewer"]).ok();
    let token = cli.run(&["token", "create", "laptop", "--account", "ann"]).ok().stdout;
    tercet::tenants::write_secret(&cluster.data_dir().join("ann.token"), &token).unwrap();
    let context = std::fs::read_to_string(cluster.data_dir().join("context.toml")).unwrap();
    let ann =
        Cli::with_context(write(&cluster.data_dir(), "ann.toml", &context.replace("admin.token", "ann.token")).into());
    eventually("the viewer's token is known", LIMIT, || {
        check(ann.run(&["get", "account", "ann"]).code == 0, String::new)
    });
    assert_eq!(ann.run(&["economics", "simulate", "--month", "2023-11"]).expect(3).text(), "");
    assert!(!ann.run(&["get", "scenario", "bad-quarter"]).text().contains("30%"));

    ["azure", "gcp"].iter().for_each(|cloud| cluster.kill_cloud(cloud));
    assert_eq!(
        cli.json(&["pricing", "history"])["entries"].as_array().unwrap().len(),
        2,
        "one cloud shows the history"
    );
}

fn a_traffic_shift_is_approved_and_taken_back(cli: &Cli) {
    cli.run(&["audit", "snapshot"]).ok();
    let proposed = || cli.json(&["pricing", "proposals"])["traffic"].clone();
    let weight = || cli.json(&["get", "endpoint", "llm-openai"])["spec"]["weight"].clone();
    let proposal = proposed()[0].clone();
    assert_eq!(proposal["shifts"][1], json!({ "set": "weight", "endpoint": "llm-openai", "weight": 45 }));
    assert!(cli.run(&["pricing", "approve", "bad-quarter.traffic.000000"]).expect(3).stderr.contains("has changed"));
    cli.run(&["pricing", "approve", proposal["id"].as_str().unwrap()]).ok();
    assert_eq!((weight(), proposed()), (json!(45), json!([])));
    cli.run(&["pricing", "approve", "bad-quarter.traffic"]).expect(3);
    cli.run(&["pricing", "rollback", "bad-quarter.traffic"]).ok();
    assert_eq!(weight(), 90);
    assert!(cli.run(&["pricing", "rollback", "bad-quarter.traffic"]).expect(3).stderr.contains("already taken back"));
    assert_eq!(cli.json(&["pricing", "history", "bad-quarter.traffic"])["entries"].as_array().unwrap().len(), 2);
}

#[test]
fn real_traces_give_the_expected_figures_under_every_scenario() {
    let Some(folder) = shared_usage() else { return };
    let expected: Value = serde_json::from_slice(&std::fs::read(folder.join("expected.json")).unwrap()).unwrap();
    let cluster = billing_cluster();
    let cli = cluster.cli();
    for (customer, model) in [("code", "model=gpt-4o"), ("conv", "model=gpt-4o-mini")] {
        let file = folder.join(format!("usage-{customer}.csv"));
        let import = ["usage", "import", "--yes", file.to_str().unwrap(), "--customer", customer];
        cli.run(&[&import[..], &["--type", "llm.request", "--time", "TIMESTAMP", "--set", model]].concat()).ok();
    }
    for (scenario, options) in
        [("base", &[][..]), ("openai-cost+30%", &BOTH[..2]), ("penalty-10%", &BOTH[2..]), ("both", &BOTH)]
    {
        let answer = simulate(&cli, &[&["--month", "2023-11"], options]);
        assert_eq!((answer["customers"].as_array().unwrap().len(), &answer["notIncluded"]), (2, &json!([])));
        for row in answer["customers"].as_array().unwrap() {
            let (expected, found) = (&expected["customers"][row["customer"].as_str().unwrap()], &row["scenario"]);
            let figures =
                json!({ "cost": found["cost"], "penalty": found["penalty"], "marginPpm": found["marginPpm"] });
            assert_eq!(
                (&figures, &found["revenue"]),
                (&expected["scenarios"][scenario], &expected["revenue"]),
                "{scenario}"
            );
        }
    }
}
