//! Snapshots, bundles and full verification, as an administrator and an outside auditor use them.

use serde_json::{Value, json};
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;
use tercet_tests::stand_in::StandIn;
use tercet_tests::{CLOUDS, Cli, Cluster, eventually, programs};

const LIMIT: Duration = Duration::from_secs(20);
const GOPATH: &str = "/usr/share/gocode";
const SECRET: &str = "correct horse battery staple";

fn scratch(cluster: &Cluster, name: &str) -> String {
    cluster.scratch().join(name).to_str().unwrap().to_owned()
}

fn trust(cluster: &Cluster) -> String {
    cluster.data_dir().join("trust.json").to_str().unwrap().to_owned()
}

fn source(name: &str) -> String {
    format!("{}/{name}", env!("CARGO_MANIFEST_DIR"))
}

fn submit(cli: &Cli, id: &str, wait: &str) {
    cli.run(&["event", "submit", "--id", id, "--payload", r#"{"amount":5}"#, "--wait", wait]).ok();
}

#[track_caller]
fn assert_refused(cli: &Cli, arguments: &[&str], why: &str) {
    let refused = cli.run(arguments).expect(3);
    assert!(refused.stdout.is_empty() && refused.stderr.contains(why), "{refused:?}");
}

/// What the command line says of a bundle, offline. The Python verifier must agree.
fn verified(file: &str, trust: &str) -> Value {
    let verified = Cli::offline().json(&["audit", "verify", file, "--trust", trust]);
    if !tercet_needs::Need::Python.lacks("python3") {
        let run =
            Command::new("python3").arg(source("../docs/vectors/check.py")).args(["bundle", file, trust]).output();
        let run = run.unwrap();
        let python: Value = serde_json::from_slice(&run.stdout).unwrap_or_else(|_| panic!("{run:?}"));
        for field in ["kind", "digest", "contentHash", "position", "cuts"] {
            assert_eq!(python[field], verified[field], "{field}");
        }
    }
    verified
}

/// A context that differs from the cluster's in one text.
fn context_with(cluster: &Cluster, name: &str, from: &str, to: &str) -> Cli {
    let text = fs::read_to_string(cluster.data_dir().join("context.toml")).unwrap();
    let context = cluster.data_dir().join(name);
    fs::write(&context, text.replace(from, to)).unwrap();
    Cli::with_context(context)
}

#[test]
fn snapshots_chain_and_prove_events_to_an_outsider() {
    let mut cluster = Cluster::small();
    let (cli, trust, bundle) = (cluster.cli(), trust(&cluster), scratch(&cluster, "order.bundle"));
    let export = |id| ["audit", "export", "--event", id, "--out", &bundle];
    submit(&cli, "order-1", "final");
    fs::write(scratch(&cluster, "secret"), SECRET).unwrap();
    cli.run(&["tenant", "create", "shop"]).ok();
    cli.run(&["secret", "set", "shop/db", "--file", &scratch(&cluster, "secret")]).ok();

    let first = cli.json(&["audit", "snapshot"]);
    cli.run(&export("order-1")).ok();
    let shown = verified(&bundle, &trust);
    assert_eq!([&shown["kind"], &shown["id"]], ["event", "order-1"]);
    let digests =
        |list: Value| Vec::from_iter(list["snapshots"].as_array().unwrap().iter().map(|it| it["digest"].clone()));
    let known = digests(cli.json(&["audit", "list"]));
    assert!(known.contains(&shown["digest"]) && known.contains(&first["digest"]), "{known:?}");
    damage_is_told(&bundle, &trust);
    let kept = scratch(&cluster, "kept.bundle");
    fs::copy(&bundle, &kept).unwrap();

    submit(&cli, "order-2", "final");
    others_get_only_their_part(&cluster, &bundle);
    assert!(cli.run(&export("order-2")).ok().stderr.contains("requesting one"));
    let second = verified(&bundle, &trust);
    assert_eq!(second["snapshot"]["previous"], first["digest"]);

    for cloud in CLOUDS {
        assert_eq!(digests(cli.json(&["audit", "list", "--cloud", cloud])).last(), Some(&second["digest"]));
        let full = cli.json(&["audit", "verify", "--full", "--cloud", cloud]);
        assert_eq!((&full["cloud"], &full["events"]), (&json!(cloud), &second["snapshot"]["logSize"]));
    }
    the_log_extends_a_kept_bundle(&cluster, &kept, &bundle);
    no_secret_is_exported(&cluster, &second["snapshot"]["number"]);
    go_reproduces_the_root(&cluster, &second["snapshot"]);
    a_lying_cloud_is_found_out(&cluster);
    one_cloud_decides_no_result(&cluster);
    one_cloud_changes_no_export(&cluster);

    cluster.kill_cloud("gcp");
    submit(&cli, "order-3", "final");
    assert_eq!(cli.json(&["audit", "snapshot"])["provisional"], true);
    cli.run(&export("order-3")).ok();
    assert_eq!(verified(&bundle, &trust)["voters"], json!(["aws", "azure"]));
}

/// `newer` is of the latest snapshot.
fn the_log_extends_a_kept_bundle(cluster: &Cluster, kept: &str, newer: &str) {
    let (cli, trust, proof) = (cluster.cli(), trust(cluster), scratch(cluster, "today.proof"));
    let latest = &verified(newer, &trust)["digest"];
    let extended = |words: &[&str]| cli.json(&[&["audit", "verify"], words].concat())["consistency"]["digest"].clone();
    assert_eq!(extended(&["--since", kept, "--save-proof", &proof]), *latest);
    for words in [&[newer, "--since", kept][..], &[kept, "--since", newer], &["--since", &proof], &["--full", kept]] {
        assert_eq!(extended(words), *latest, "{words:?}");
    }
    let offline = |since| ["audit", "verify", "--since", since, "--proof", &proof, "--trust", &trust];
    assert_eq!(Cli::offline().json(&offline(kept))["consistency"]["digest"], *latest);
    assert_refused(&Cli::offline(), &offline(newer), "made for another file");
    assert_refused(&cli, &["audit", "verify", "--since", &trust], "not a bundle");
    cli.run(&["audit", "verify", "--since", kept, "--save-proof", kept]).expect(2);
    for demand in [["--require-anchor", "any"], ["--anchored-by", "2100-01-01"]] {
        assert_refused(&cli, &[&["audit", "verify", kept], &demand[..]].concat(), "the bundle has no anchor");
    }

    let Some(liar) = StandIn::start(cluster, "gcp-1") else { return };
    liar.tell("first");
    assert_refused(&liar.cli, &["audit", "verify", "--since", kept, "--cloud", "gcp"], "its proof is false");
    assert_eq!(liar.cli.json(&["audit", "verify", "--since", kept])["consistency"]["clouds"], json!(["aws", "azure"]));
    liar.tell("latest");
    assert_refused(&liar.cli, &["audit", "verify", "--since", newer, "--cloud", "gcp"], "lags or was restored");
}

fn damage_is_told(bundle: &str, trust: &str) {
    let (bytes, changed) = (fs::read(bundle).unwrap(), format!("{bundle}.changed"));
    let mut flipped = bytes.clone();
    flipped[bytes.len() / 2] ^= 1;
    let as_text = String::from_utf8_lossy(&bytes).into_owned().into_bytes();
    for (bytes, why) in
        [(&flipped[..], "damaged"), (&bytes[..900], "damaged"), (&as_text, "damaged"), (b"", "not a bundle")]
    {
        fs::write(&changed, bytes).unwrap();
        assert_refused(&Cli::offline(), &["audit", "verify", &changed, "--trust", trust], why);
    }
    let foreign = source("../docs/vectors/trust.json");
    assert_refused(&Cli::offline(), &["audit", "verify", bundle, "--trust", &foreign], "the bundle is of federation");
}

/// `order-1` is in a snapshot, and `order-2` is newer.
fn others_get_only_their_part(cluster: &Cluster, bundle: &str) {
    for (name, right) in [("ann", "default=viewer"), ("bob", "shop=tenant-admin")] {
        cluster.cli().run(&["account", "create", name, "--right", right]).ok();
        let token = cluster.cli().json(&["token", "create", "test", "--account", name]);
        let file = format!("{name}.token");
        tercet::tenants::write_secret(&cluster.data_dir().join(&file), token["token"].as_str().unwrap().as_bytes())
            .unwrap();
        let cli = context_with(cluster, &format!("{name}.toml"), "admin.token", &file);
        let key = cluster.data_dir().join(format!("accounts/{name}.key"));
        let key = key.to_str().unwrap();
        let export = |id| ["audit", "export", "--event", id, "--out", bundle, "--account-key", key];
        if name == "ann" {
            cli.run(&export("order-1")).ok();
            assert_refused(&cli, &export("order-2"), "The next one is due at");
        } else {
            assert_refused(&cli, &export("order-1"), "lacks the viewer right");
        }
        cli.run(&["audit", "list"]).ok();
        cli.run(&["audit", "verify", "--since", bundle]).ok();
        assert_refused(&cli, &["audit", "snapshot", "--account-key", key], "a cluster administrator");
        assert_refused(&cli, &["audit", "verify", "--full"], "only a cluster administrator");
        assert_refused(&cli, &["audit", "export", "--entries", "--out", bundle], "only a cluster administrator");
    }
}

fn no_secret_is_exported(cluster: &Cluster, snapshot: &Value) {
    let url = format!("{}/v1/audit/snapshots/{snapshot}/rows?bodies=true", cluster.url("aws-1"));
    let page = cluster.api().get(&url).send().ok();
    let events = page["rows"].as_array().unwrap().iter().map(|row| &row["event"]);
    let secrets: Vec<&Value> =
        events.filter(|it| it["key"]["source"].as_str().unwrap().starts_with("/secret")).collect();
    assert!(secrets.iter().any(|event| event["key"]["source"] == "/secret-values/shop/db"), "{secrets:?}");
    assert!(secrets.iter().any(|event| event["key"]["source"] == "/secrets"), "{secrets:?}");
    for event in secrets {
        assert_eq!(event["body"], "secret");
        let [id, source] = ["id", "source"].map(|field| event["key"][field].as_str().unwrap());
        let export = ["audit", "export", "--tenant", "system", "--event", id, "--source", source];
        assert_refused(&cluster.cli(), &export, "no route returns them");
    }
}

fn go_reproduces_the_root(cluster: &Cluster, snapshot: &Value) {
    let entries = scratch(cluster, "entries.txt");
    cluster.cli().run(&["audit", "export", "--entries", "--out", &entries]).ok();
    if tercet_needs::Need::Go.lacks("go") {
        return;
    }
    if !Path::new(GOPATH).join("src/golang.org/x/mod").exists() {
        return tercet_needs::Need::Go.skip("sumdb/tlog is not installed");
    }
    let mut go = Command::new("go");
    go.args(["run", &source("stock/tlog_root.go")]).stdin(fs::File::open(&entries).unwrap());
    go.env("GO111MODULE", "off").env("GOPATH", GOPATH).env("GOCACHE", scratch(cluster, "go"));
    let run = go.output().unwrap();
    let expected = format!("{} {}\n", snapshot["logSize"], snapshot["logRoot"].as_str().unwrap());
    assert_eq!(String::from_utf8_lossy(&run.stdout), expected, "{run:?}");
}

fn a_lying_cloud_is_found_out(cluster: &Cluster) {
    let Some(liar) = StandIn::start(cluster, "gcp-1") else { return };
    let (cli, full) = (&liar.cli, ["audit", "verify", "--full", "--cloud", "gcp"]);
    cli.run(&full).ok();
    for (lie, why) in [
        ("payload", "order-2 of tenant default): its stored content does not have the hash"),
        ("entry", "order-2 of tenant default) is not the entry"),
        ("secret", "order-2 of tenant default): the cloud withheld its body"),
        ("latest", "gcp lacks snapshot 2"),
        ("first", "snapshot 1 on gcp is not the one"),
    ] {
        liar.tell(lie);
        assert_refused(cli, &full, why);
    }
}

/// aws is asked first.
fn one_cloud_decides_no_result(cluster: &Cluster) {
    let Some(liar) = StandIn::start(cluster, "aws-1") else { return };
    liar.tell("entry");
    assert!(liar.cli.run(&["audit", "verify", "--full"]).expect(3).stderr.contains("aws"));
    let full = liar.cli.json(&["audit", "verify", "--full", "--cloud", "azure"]);
    let [honest, other] = ["honest.txt", "other.txt"].map(|name| scratch(cluster, name));
    let number = full["snapshot"].to_string();
    for (cli, out) in [(&cluster.cli(), &honest), (&liar.cli, &other)] {
        cli.run(&["audit", "export", "--entries", "--snapshot", &number, "--out", out]).ok();
    }
    assert_eq!(fs::read(honest).unwrap(), fs::read(other).unwrap());

    let receipt = json!({ "method": "rfc3161", "snapshot": 1, "digest": "00".repeat(32), "time": 1 });
    let status = json!({ "method": "rfc3161", "sends": false, "receipt": receipt, "attempts": [] });
    liar.replace(r#""anchors":\[\],"errors""#, &format!(r#""anchors":[{status}],"errors""#));
    let is_anchored = |flags: &[&str]| {
        liar.cli.run(&[&["audit", "anchor", "--status"], flags].concat()).ok().text().contains("anchored")
    };
    assert_eq!([is_anchored(&["--cloud", "aws"]), is_anchored(&[])], [true, false]);
}

fn one_cloud_changes_no_export(cluster: &Cluster) {
    let Some(liar) = StandIn::start(cluster, "aws-1") else { return };
    liar.replace("order-1", "order-2");
    let lists = |flags: &[&str]| liar.cli.run(&[&["audit", "log"], flags].concat()).ok().text().contains("order-1");
    assert_eq!([lists(&["--cloud", "aws"]), lists(&[])], [false, true]);
    let export = ["audit", "export", "--event", "order-1", "--cloud", "aws"];
    assert_refused(&liar.cli, &export, "proves something other than what was asked for");
    let bundle = scratch(cluster, "confirmed.bundle");
    liar.cli.run(&["audit", "export", "--event", "order-1", "--out", &bundle]).ok();
    assert_eq!(verified(&bundle, &trust(cluster))["id"], "order-1");
}

#[test]
fn an_event_that_all_clouds_dropped_yields_proofs_of_omission_and_of_a_rewrite() {
    let mut cluster = Cluster::small();
    let (cli, trust) = (cluster.cli(), trust(&cluster));
    let [backup, certificate, bundle] = ["backup", "lost.cert", "lost.bundle"].map(|name| scratch(&cluster, name));
    let nodes = cluster.data_dir().join("nodes");
    cluster.stop();
    assert!(Command::new("cp").arg("-a").arg(&nodes).arg(&backup).status().unwrap().success());
    cluster.start();
    submit(&cli, "lost", "sealed");
    cli.run(&["event", "certificate", "lost", "--text", "--out", &certificate]).ok();
    let [old, proof] = ["old.bundle", "rewrite.proof"].map(|name| scratch(&cluster, name));
    cli.run(&["audit", "snapshot"]).ok();
    cli.run(&["audit", "export", "--event", "lost", "--out", &old]).ok();

    cluster.stop();
    fs::remove_dir_all(&nodes).unwrap();
    fs::rename(&backup, &nodes).unwrap();
    cluster.start();
    assert_refused(&cli, &["audit", "verify", "--since", &old], "lags or was restored");
    submit(&cli, "kept", "sealed");
    cli.run(&["audit", "snapshot"]).ok();
    let exported = cli.json(&["audit", "export", "--certificate", &certificate, "--out", &bundle]);
    assert_eq!(exported["omission"], true);
    let shown = cli.run(&["audit", "verify", &bundle, "-o", "json"]).expect(3).json();
    assert_eq!([&shown["kind"], &shown["id"]], ["omission", "lost"]);

    cli.run(&["event", "certificate", "kept", "--out", &certificate]).ok();
    cli.run(&["audit", "export", "--certificate", &certificate, "--out", &bundle]).ok();
    assert_eq!(verified(&bundle, &trust)["kind"], "event");

    for words in [&["--since", &old, "--save-proof", &proof][..], &["--full", &old], &[&old, "--since", &bundle]] {
        assert_refused(&cli, &[&["audit", "verify"], words].concat(), "REWRITTEN");
    }
    let offline = ["audit", "verify", "--since", &old, "--proof", &proof, "--trust", &trust];
    assert_refused(&Cli::offline(), &offline, "REWRITTEN");
}

#[test]
fn exports_go_on_while_the_first_cloud_is_down_and_tell_of_its_renewal() {
    let mut cluster = Cluster::small();
    let (cli, trust, bundle) = (cluster.cli(), trust(&cluster), scratch(&cluster, "order.bundle"));
    fs::copy(&trust, cluster.data_dir().join("old-trust.json")).unwrap();
    submit(&cli, "old", "sealed");
    cli.run(&["audit", "snapshot"]).ok();
    let piped = cli.run(&["audit", "export", "--event", "old", "--out", "-"]).ok();
    assert!(!piped.stderr.contains("renewed"), "{piped:?}");
    fs::write(&bundle, &piped.stdout).unwrap();
    assert_eq!(verified(&bundle, &trust)["id"], "old");

    cluster.kill_cloud("aws");
    let full = eventually("another cloud is verified", LIMIT, || {
        let run = cli.run(&["audit", "verify", "--full", "--cloud", "gcp", "-o", "json"]);
        if run.code == 0 { Ok(run.json()) } else { Err(run.stderr) }
    });
    assert_eq!(full["clouds"], json!(["gcp"]));
    assert!(cli.run(&["audit", "verify", "--full"]).expect(4).stderr.contains("cloud gcp: verified"));
    assert_eq!(cli.json(&["audit", "verify", "--since", &bundle])["consistency"]["clouds"], json!(["azure", "gcp"]));
    let read = cli.run(&["audit", "log"]).ok().stderr;
    let cursor = read.split_whitespace().last().unwrap();

    let node = cluster.data_dir().join("nodes/aws-1");
    ["raft", "state"].iter().for_each(|lost| fs::remove_dir_all(node.join(lost)).unwrap());
    let mut renew = Command::new(programs::tercetd());
    renew.args(["renew", "--cloud", "aws", "--config"]).arg(cluster.data_dir().join("cluster.toml"));
    let renewed = renew.output().unwrap();
    assert!(renewed.status.success(), "{renewed:?}");
    cluster.run("aws-1");
    cluster.submit("gcp", "new", &json!({}));
    cluster.wait_level("gcp", "new", "SEALED", LIMIT);
    cli.run(&["audit", "snapshot"]).ok();
    assert!(cli.run(&["audit", "log", "--from", cursor]).ok().text().contains("new"), "a renewal voids no cursor");
    let outdated = context_with(&cluster, "outdated.toml", "trust.json", "old-trust.json");
    let exported = outdated.run(&["audit", "export", "--event", "new", "--cloud", "gcp", "--out", &bundle]).ok();
    assert!(exported.stderr.contains("a cloud was renewed after your trust.json"), "{exported:?}");
    assert_eq!(verified(&bundle, &trust)["id"], "new");
    cli.run(&["audit", "export", "--event", "old", "--cloud", "gcp", "--out", &bundle]).ok();
    assert_eq!(verified(&bundle, &trust)["id"], "old");
}
