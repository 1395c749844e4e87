//! `tercet doctor` on a real cluster: its findings, their commands, and its bundle.

use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use tercet_tests::process::Process;
use tercet_tests::wait::check;
use tercet_tests::{CLOUDS, Cli, Cluster, eventually, programs};

const LIMIT: Duration = Duration::from_secs(30);
/// Values that only this test knows: of a secret, a variable, a payload, a token, and in anchors.toml.
const PLANTED: [&str; 6] = ["hunter-two", "open-sesame", "card-number", "viewer-token", "tsa-password", "tsa-api-key"];

fn doctor(cli: &Cli) -> (i32, Value) {
    let output = cli.run(&["doctor", "-o", "json"]);
    (output.code, output.json())
}

fn findings<'a>(report: &'a Value, check: &'a str) -> impl Iterator<Item = &'a Value> {
    report["findings"].as_array().unwrap().iter().filter(move |finding| finding["check"] == check)
}

/// Waits until a check's first finding has this status, and returns the report.
fn until(cli: &Cli, name: &str, status: &str) -> Value {
    eventually(&format!("{name} is {status}"), LIMIT, || {
        let (_, report) = doctor(cli);
        let is_it = findings(&report, name).next().is_some_and(|finding| finding["status"] == status);
        check(is_it, || format!("{report:#}")).map(|()| report)
    })
}

fn effects(report: &Value, of: &str) -> String {
    report["failures"].as_array().unwrap().iter().find(|it| it["of"] == of).unwrap()["effects"].to_string()
}

/// Starts the command of a check's first finding, as it is printed.
fn fix(cluster: &Cluster, report: &Value, name: &str) -> Process {
    let command = findings(report, name).next().unwrap()["fix"]["command"].as_str().unwrap();
    let mut shell = Command::new("sh");
    shell.args(["-c", &format!("exec {command}")]).current_dir(cluster.scratch());
    shell.env("PATH", format!("{}:{}", programs::folder().display(), std::env::var("PATH").unwrap()));
    Process::start(shell)
}

#[test]
fn the_doctor_finds_faults_during_an_outage_and_its_commands_fix_them() {
    let mut cluster = Cluster::small();
    let cli = cluster.cli();
    declare(&cluster);
    let report = until(&cli, "nodes", "ok");
    for name in ["certificates", "versions", "dns", "anchors"] {
        assert_eq!(findings(&report, name).next().unwrap()["status"], "ok", "{report:#}");
    }
    assert_eq!(findings(&report, "disk growth").next().unwrap()["status"], "unknown", "a new node has no history");
    assert_eq!(findings(&report, "replacement").chain(findings(&report, "events")).count(), 0, "{report:#}");
    let of_aws = effects(&report, "cloud aws");
    for effect in ["holder: default/strict", "home: default/jobs", "every replica: default/web"] {
        assert!(of_aws.contains(effect), "{of_aws}");
    }
    assert!(
        !effects(&report, "cloud gcp").contains("default/web")
            && effects(&report, "node aws-1").contains("cloud aws fails")
    );

    let report = until(&cli, "backups", "warning");
    tercet::tenants::write_secret(&cluster.scratch().join("backup.passphrase"), b"correct horse battery staple")
        .unwrap();
    cluster.pack();
    let mut backup = fix(&cluster, &report, "backups");
    assert!(backup.wait(LIMIT).success(), "{}", backup.output());
    until(&cli, "backups", "ok");

    a_viewer_gets_no_pass_for_what_it_cannot_see(&cluster);
    the_bundle_holds_no_secret(&cluster);

    cluster.kill_cloud("azure");
    let (code, report) = doctor(&cli);
    assert_eq!(code, 3, "{report:#}");
    for name in ["clocks", "disks", "certificates", "versions", "lag", "alerts"] {
        assert_eq!(findings(&report, name).next().unwrap()["status"], "unknown", "{name}: {report:#}");
    }
    assert!(effects(&report, "cloud gcp").contains("events stay PENDING"));
    let node = fix(&cluster, &report, "nodes");
    until(&cli, "nodes", "ok");

    drop(node);
    cluster.stop();
    let (code, report) = doctor(&cli);
    assert!(code == 4 && report["findings"].as_array().unwrap().iter().all(|it| it["status"] != "ok"), "{report:#}");
}

fn declare(cluster: &Cluster) {
    let (cli, file) = (cluster.cli(), cluster.scratch().join("objects.json"));
    let [secret, variable, payload, token, ..] = PLANTED;
    std::fs::write(&file, secret).unwrap();
    cli.run(&["secret", "set", "default/db", "--file", file.to_str().unwrap()]).ok();
    let objects = json!({
        "account": { "name": "vic", "rights": { "default": "viewer" }, "tokens": { "t": { "hash": tercet_core::wire::sha256(token.as_bytes()) } } },
        "agent": { "name": "default/a" },
        "role": { "name": "default/strict", "scope": "strict" },
        "queue": { "name": "default/jobs", "home": "aws" },
        "device": { "name": "rack", "cloud": "aws" },
        "service": { "name": "default/web", "tier": "bronze", "image": "web:1", "env": { "WORD": variable } },
        "placement": { "name": "default/web", "devices": ["rack"] },
    });
    std::fs::write(&file, objects.to_string()).unwrap();
    cli.run(&["apply", "-f", file.to_str().unwrap()]).ok();
    cli.run(&["event", "submit", "--id", "order", "--payload", &json!(payload).to_string(), "--wait", "sealed"]).ok();
}

fn a_viewer_gets_no_pass_for_what_it_cannot_see(cluster: &Cluster) {
    let (_, report) = doctor(&crate::tools::context_with(cluster, "token_file", PLANTED[3]));
    for name in ["disk growth", "dns", "anchors", "alerts"] {
        let finding = findings(&report, name).next().unwrap();
        assert!(
            finding["status"] == "unknown" && finding["summary"].to_string().contains("administrator"),
            "{finding}"
        );
    }
    for cloud in CLOUDS {
        let url = format!("{}/v1/diagnostics", cluster.leader_url(cloud));
        cluster.api().get(&url).token(PLANTED[3]).send().problem(403, "forbidden");
    }
}

fn the_bundle_holds_no_secret(cluster: &Cluster) {
    let (cli, data) = (cluster.cli(), cluster.data_dir());
    let [.., password, api_key] = PLANTED;
    let url = format!("https://user:{password}@tsa.invalid/{api_key}");
    std::fs::write(data.join("anchors.toml"), format!("[rfc3161]\nurl = \"{url}\"\nevery = \"{url}\"\n")).unwrap();
    std::fs::set_permissions(data.join("anchors.toml"), std::fs::Permissions::from_mode(0o600)).unwrap();
    until(&cli, "anchors", "problem");

    let mut secrets = BTreeMap::from(PLANTED.map(|secret| (secret.to_owned(), PathBuf::new())));
    collect_secrets(&data, &mut secrets);
    assert!(secrets.len() > 25, "{:?}", secrets.values());
    // Even if a node logs them.
    let keys =
        secrets.keys().filter(|secret| secret.len() >= 64 && secret.bytes().all(|byte| byte.is_ascii_hexdigit()));
    let logged: String = keys.map(|key| format!("oops: {key}\n")).collect();
    let mut log = std::fs::File::options().append(true).open(data.join("nodes/gcp-1/log.txt")).unwrap();
    std::io::Write::write_all(&mut log, logged.as_bytes()).unwrap();

    let path = cluster.scratch().join("bundle.json");
    cli.run(&["doctor", "--bundle", path.to_str().unwrap()]).expect(3);
    let bundle = std::fs::read_to_string(&path).unwrap();
    for (secret, file) in &secrets {
        assert!(!bundle.contains(secret), "{} {secret}", file.display());
    }
    for part in ["oops: [redacted", "tercet_raft_term", "stateBytes", "anchors.toml of aws"] {
        assert!(bundle.contains(part), "{part} is missing");
    }
    assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
    cli.run(&["doctor", "--bundle", path.to_str().unwrap()]).expect(2);
    std::fs::remove_file(data.join("anchors.toml")).unwrap();
}

/// Every line of every key and token file, and the secrets of tenants and agents.
fn collect_secrets(folder: &Path, found: &mut BTreeMap<String, PathBuf>) {
    for path in folder.read_dir().unwrap().map(|entry| entry.unwrap().path()) {
        let text = || std::fs::read_to_string(&path).unwrap();
        let secrets: Vec<String> = match path.extension().and_then(|it| it.to_str()) {
            _ if path.ends_with("state") || path.ends_with("raft") => Vec::new(),
            _ if path.is_dir() => {
                collect_secrets(&path, found);
                Vec::new()
            }
            Some("key" | "token") => {
                text().lines().filter(|line| line.len() > 16 && !line.starts_with("-----")).map(Into::into).collect()
            }
            Some("json") => {
                serde_json::from_str::<Value>(&text()).unwrap()["secret"].as_str().map(Into::into).into_iter().collect()
            }
            _ => Vec::new(),
        };
        found.extend(secrets.into_iter().map(|secret| (secret, path.clone())));
    }
}
