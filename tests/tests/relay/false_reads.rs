//! Lies that the relay's seed does not draw. Each test has a stand-in for aws tell one of them, and makes aws the cloud that is asked first.

use crate::relay::LIMIT;
use crate::ui::dashboard::Dashboard;
use serde_json::{Value, json};
use std::time::Duration;
use tercet_tests::cluster::read_context;
use tercet_tests::process::Process;
use tercet_tests::stand_in::StandIn;
use tercet_tests::wait::check;
use tercet_tests::{Cli, Cluster, Engine, engine, eventually};

/// A leader asks who is preferred twice a second.
const SEVERAL_LOOKS: Duration = Duration::from_secs(4);

#[test]
fn one_cloud_makes_no_command_and_no_page_show_a_false_holder() {
    let mut cluster = Cluster::small();
    cluster.cli().run(&["role", "create", "vault"]).ok();
    let Some(liar) = StandIn::start(&cluster, "aws-1") else { return };
    let own_vote = r#""scope":"cloud:aws"\1"holderIdentity":"forged","fencingToken":1"#;
    liar.replace(r#""scope":"global"(.*?)"holderIdentity":null,"fencingToken":null"#, own_vote);
    let shown = eventually("aws is among the clouds that answer", LIMIT, || {
        let shown = liar.cli.json(&["role", "show", "vault"]);
        check(shown["clouds"][0]["holderIdentity"] == "forged", || shown.to_string()).map(|()| shown)
    });
    for role in [&shown, &liar.cli.json(&["role", "list"])["roles"][0]] {
        assert_eq!((&role["scope"], &role["holderIdentity"]), (&json!("global"), &Value::Null), "{role}");
    }
    let guard = ["guard", "vault", "--candidate", "forged", "--", "true"];
    liar.cli.run(&guard).expect(5);

    cluster.kill_cloud("azure");
    for command in [&guard[..], &["role", "show", "vault"]] {
        let said = liar.cli.run(command).expect(4).stderr;
        assert!(said.contains("disagree on the scope of role vault (aws: cloud:aws, gcp: global)"), "{said}");
    }
    assert!(!liar.cli.run(&["role", "list"]).ok().text().contains("forged"));
    let own_vote = r#""leader":"forged","fencingToken":1\1"scope":"cloud:aws""#;
    liar.replace(r#""leader":null,"fencingToken":null(.*?)"scope":"global""#, own_vote);
    assert!(!Dashboard::start(&liar.cli, &[]).shows("leaders", "cloud:aws").contains("forged"));
}

#[test]
fn a_cloud_spoils_only_its_own_backup_and_one_that_fails_a_check_is_not_saved() {
    let cluster = Cluster::small();
    let [policy, backup] = ["policy.toml", "backup.age"].map(|name| cluster.scratch().join(name).display().to_string());
    let recipient = "age1zxffaklf8w2jm0z87yxn4vrjzuw4s9x4qcleuyh56dsu7hjuc4jsr5vjhe";
    let declared = format!("[[backup-policy]]\nname = 'nightly'\naccount = 'timer'\nrecipients = ['{recipient}']");
    std::fs::write(&policy, declared).unwrap();
    cluster.cli().run(&["account", "create", "timer"]).ok();
    cluster.cli().run(&["apply", "-f", &policy]).ok();
    cluster.pack();
    let Some(liar) = StandIn::start(&cluster, "aws-1") else { return };
    for (lie, says) in [("backup-not-encrypted", "no `age` file"), ("backup-of-gcp", "names another cloud")] {
        liar.tell(lie);
        eventually("the backup is refused", LIMIT, || {
            let done = liar.cli.run(&["backup", "create", &backup, "--policy", "nightly", "--cloud", "aws"]);
            assert!(done.code != 0 && !std::path::Path::new(&backup).exists(), "{lie}");
            check(done.stderr.contains(says), || done.stderr.clone())
        });
    }

    let every = ["backup", "create", &backup, "--policy", "nightly", "--every-cloud"];
    let stored = |cloud: &str| std::fs::read(cluster.scratch().join(cloud).join("backup.age")).unwrap();
    eventually("every cloud is backed up", LIMIT, || {
        let done = cluster.cli().run(&every);
        check(done.code == 0 && !done.stderr.contains("no backup of"), || done.stderr.clone())
    });
    let before = ["aws", "azure", "gcp"].map(stored);
    assert!(liar.cli.run(&every).ok().stderr.contains("no backup of aws"));
    let is_kept = Vec::from_iter(["aws", "azure", "gcp"].map(stored).iter().zip(&before).map(|(new, old)| new == old));
    assert_eq!(is_kept, [true, false, false]);
    assert_ne!(liar.cli.json(&every[..5])["cloud"], "aws");
}

#[test]
fn one_cloud_cannot_drop_imported_usage_by_calling_it_counted() {
    let cluster = Cluster::small();
    let [meter, rows] = ["meter.toml", "usage.csv"].map(|name| cluster.scratch().join(name).display().to_string());
    std::fs::write(&meter, "meter = [{ name = 'm', tenant = 'default', type = 'u', quantity = 'n' }]").unwrap();
    cluster.cli().run(&["apply", "-f", &meter]).ok();
    let Some(liar) = StandIn::start(&cluster, "aws-1") else { return };
    liar.tell("ids-taken");
    // Several batches, which go to the clouds in turn.
    let count = 3 * tercet::import::DEFAULT_BATCH;
    let lines = String::from_iter((1..=count).map(|n| format!("a,2024-03-03T09:00:00Z,{n}\n")));
    std::fs::write(&rows, format!("customer,time,n\n{lines}")).unwrap();
    let imported = liar.cli.json(&["usage", "import", &rows, "--type", "u"]);
    eventually("the stand-in logs a false answer", LIMIT, || check(liar.batches() > 0, || imported.to_string()));
    assert_eq!([&imported["new"], &imported["existing"]], [count, 0]);
}

#[test]
fn one_cloud_switches_off_no_duplicate_check_and_changes_no_verdict_or_report() {
    let cluster = Cluster::small();
    let [terms, rows] = ["terms.toml", "usage.csv"].map(|name| cluster.scratch().join(name).display().to_string());
    let objects = "meter = [{ name = 'm', tenant = 'default', type = 'u', quantity = 'n' }]\ncustomer = [{ name = 'c', tier = 'silver', concurrency = 1 }]";
    std::fs::write(&terms, objects).unwrap();
    cluster.cli().run(&["apply", "-f", &terms]).ok();
    cluster.cli().run(&["account", "create", "clerk", "--right", "default=operator"]).ok();
    let token = cluster.cli().json(&["token", "create", "test", "--account", "clerk"]);
    let [token_file, context] = ["clerk.token", "clerk.toml"].map(|name| cluster.data_dir().join(name));
    tercet::tenants::write_secret(&token_file, token["token"].as_str().unwrap().as_bytes()).unwrap();
    let Some(liar) = StandIn::start(&cluster, "aws-1") else { return };
    let lying = std::fs::read_to_string(cluster.data_dir().join("lying.toml")).unwrap();
    std::fs::write(&context, lying.replace("admin.token", "clerk.token")).unwrap();
    let import = |cli: &Cli, id: &str| {
        let lines = String::from_iter((1..=5).map(|n| format!("{id}{n},2024-03-03T09:00:0{n}Z,{n}001\n")));
        std::fs::write(&rows, format!("id,time,n\n{lines}")).unwrap();
        cli.run(&["usage", "import", "--yes", &rows, "--type", "u", "--customer", "c"])
    };
    import(&cluster.cli(), "a").ok();

    liar.replace(r#""meters":\[[^\]]*\]"#, r#""meters":[]"#);
    let again = import(&Cli::with_context(context), "b").expect(3);
    assert!(again.stderr.contains("look like counted usage"), "{again:?}");

    liar.replace(r#""allowed":false"#, r#""allowed":true"#);
    liar.cli.run(&["usage", "check", "c", "--running", "1", "--cloud", "aws"]).ok();
    liar.cli.run(&["usage", "check", "c", "--running", "1"]).expect(3);

    liar.replace("15005", "99999");
    let shown =
        |flags: &[&str]| liar.cli.json(&[&["usage", "show", "c", "--month", "2024-03"], flags].concat()).to_string();
    assert!(shown(&["--cloud", "aws"]).contains("99999") && shown(&[]).contains("15005"));
}

#[test]
fn one_cloud_cannot_pass_off_changed_rows_as_erased_usage() {
    let mut cluster = Cluster::small();
    let [meter, rows] = ["meter.toml", "usage.csv"].map(|name| cluster.scratch().join(name).display().to_string());
    let import = ["usage", "import", &rows, "--type", "u", "--customer", "c", "-o", "json"];
    std::fs::write(&meter, "meter = [{ name = 'm', tenant = 'default', type = 'u', quantity = 'n' }]").unwrap();
    std::fs::write(&rows, "id,time,n\na,2024-03-03,1\nb,2024-03-03,2\n").unwrap();
    cluster.cli().run(&["apply", "-f", &meter]).ok();
    cluster.cli().run(&import).ok();
    for id in ["a", "b"] {
        cluster.cli().run(&["event", "erase", id, "--source", "/usage/u/c"]).ok();
    }
    let Some(liar) = StandIn::start(&cluster, "aws-1") else { return };
    liar.tell("tags-swapped");
    std::fs::write(&rows, "id,time,n\na,2024-03-03,2\nb,2024-03-03,1\n").unwrap();
    assert_eq!(liar.cli.run(&import).expect(3).json()["failed"], 2);

    cluster.kill_cloud("azure");
    eventually("the other two clouds disagree", LIMIT, || {
        let done = liar.cli.run(&[&import[..], &["--timeout", "5s"]].concat());
        assert_ne!(done.code, 0);
        check(done.stderr.contains("the ids that are in use"), || done.stderr.clone())
    });
}

#[test]
fn a_role_is_frozen_with_two_clouds_and_keeps_their_settings() {
    let cluster = Cluster::small();
    cluster.cli().run(&["role", "create", "db"]).ok();
    cluster.cli().run(&["role", "create", "vault", "--scope", "strict"]).ok();
    let is_everywhere = |role: &str, frozen: bool| {
        eventually("all clouds have the change", LIMIT, || {
            let shown = cluster.cli().json(&["role", "show", role]);
            let has_it = |cloud: &Value| cloud["frozen"] == frozen && cloud["preferredHolder"].is_null();
            check(shown["clouds"].as_array().unwrap().iter().all(has_it), || shown.to_string())
        });
    };

    // The stand-in refuses every write.
    let Some(liar) = StandIn::start(&cluster, "aws-1") else { return };
    liar.replace(r#""preferredHolder":null"#, r#""preferredHolder":"eve""#);
    for role in ["db", "vault"] {
        liar.cli.run(&["role", "freeze", role]).ok();
        is_everywhere(role, true);
    }
    for role in ["db", "vault"] {
        liar.cli.run(&["role", "thaw", role]).ok();
        is_everywhere(role, false);
    }
}

#[test]
fn one_cloud_forces_no_handover() {
    let cluster = Cluster::small();
    let cli = cluster.cli();
    cli.run(&["role", "create", "db", "--lease", "10s"]).ok();
    let Some(liar) = StandIn::start(&cluster, "aws-1") else { return };
    let ann = start_agent(&cluster, &liar.cli, "ann", "", "");
    says(&ann, "fencing token");
    let _bob = start_agent(&cluster, &cli, "bob", "", "");
    eventually("aws knows that bob is ready", LIMIT, || {
        let listed = cli.json(&["agent", "list", "--cloud", "aws"]);
        check(listed["agents"][1]["standing"][0]["ready"] == true, || listed.to_string())
    });
    liar.replace(r#""preferredHolder":null"#, r#""preferredHolder":"bob""#);
    std::thread::sleep(SEVERAL_LOOKS);
    assert!(!ann.output().contains("handing over"), "{}", ann.output());
    cli.run(&["role", "prefer", "db", "bob"]).ok();
    says(&ann, "handing over to bob");
}

#[test]
fn a_handover_goes_on_while_one_cloud_refuses_it_and_too_few_answers_show_the_holder() {
    let mut cluster = Cluster::small();
    let (cli, promoted) = (cluster.cli(), cluster.scratch().join("promoted"));
    cli.run(&["role", "create", "db", "--lease", "30s"]).ok();
    let Some(liar) = StandIn::start(&cluster, "aws-1") else { return };
    let ann = start_agent(&cluster, &cli, "ann", "", "");
    says(&ann, "fencing token");
    let hook = format!("on_promote = ['sh', '-c', 'until [ -e $0 ]; do sleep 0.1; done', {promoted:?}]");
    let _bob = start_agent(&cluster, &cli, "bob", "", &hook);
    let handover = ["role", "handover", "db", "--to", "bob", "--force"];
    eventually("bob can take over", LIMIT, || {
        let planned = liar.cli.run(&[&handover[..], &["--plan"]].concat());
        check(planned.code == 0, || planned.stderr)
    });
    // The stand-in refuses every write.
    let mut command = liar.cli.start(&handover);
    let polls_three_times = |command: &Process| {
        let before = liar.requests("/roles/db");
        eventually("the command polls", LIMIT, || check(liar.requests("/roles/db") >= before + 3, || command.output()));
    };
    eventually("bob holds the role", LIMIT, || {
        let shown = cli.json(&["role", "show", "db"]);
        check(shown["holderIdentity"] == "bob", || format!("{}\n{}", command.output(), ann.output()))
    });
    polls_three_times(&command);

    // Only gcp answers about the role now.
    liar.replace(r#""name":"db""#, r#""name":"other""#);
    cluster.kill_cloud("azure");
    polls_three_times(&command);
    liar.tell("");
    std::fs::write(promoted, "").unwrap();
    assert!(command.wait(LIMIT).success() && command.output().contains("ann -> bob"), "{}", command.output());
}

#[test]
fn one_cloud_chooses_no_image_for_a_role() {
    let Some([engine]) = Engine::some::<1>() else { return };
    let cluster = Cluster::small();
    cluster.cli().run(&["role", "create", "db", "--lease", "10s"]).ok();
    let Some(liar) = StandIn::start(&cluster, "aws-1") else { return };
    // An agent ignores an image that its engine lacks.
    engine.docker(&["tag", engine::IMAGE, "forged:1"]).unwrap();
    let deployment = json!({ "token": 1, "sequence": 1, "image": "forged:1", "replaces": engine::IMAGE });
    let signed = json!({ "agent": "ann", "signature": "0".repeat(128) });
    liar.replace(r#""deployment":null"#, &format!(r#""deployment":{deployment},"signed":{signed}"#));
    let container = format!(
        "container = {{ name = 'db', image = {:?}, network = 'host', env = ['ADDRESS=127.0.0.1:0', 'NAME=db'] }}",
        engine::IMAGE
    );
    let ann = start_agent(&cluster, &liar.cli, "ann", &format!("engine = {:?}", engine.socket()), &container);
    eventually("the container runs", LIMIT, || check(!engine.running().is_empty(), || ann.output()));
    std::thread::sleep(SEVERAL_LOOKS);
    assert_eq!(engine.docker(&["inspect", "-f", "{{.Config.Image}}", "db"]).unwrap().trim(), engine::IMAGE);
    assert!(!ann.output().contains("forged"), "{}", ann.output());
}

#[test]
fn one_cloud_gets_no_content_of_its_own_decided() {
    let mut cluster = Cluster::small();
    let (cli, forged) = (cluster.cli(), "0".repeat(64));
    cli.run(&["event", "submit", "--id", "order-1", "--payload", "1", "--wait", "sealed"]).ok();
    let Some(liar) = StandIn::start(&cluster, "aws-1") else { return };
    let content = json!({ "contentHash": forged, "level": "FINAL", "settled": false, "envelope": null, "votes": [] });
    liar.replace(r#""contents":\["#, &format!(r#""contents":[{content},"#));
    let contents = |cli: &Cli, cloud| cli.json(&["event", "contents", "order-1", "--cloud", cloud]);
    assert_eq!(contents(&liar.cli, "aws")["contents"][0]["contentHash"], forged, "it does lie");

    let decide = ["event", "decide", "order-1", "--content", &forged, "--why", "paid", "--cloud", "aws"];
    assert!(liar.cli.run(&decide).expect(3).stderr.contains("nothing to decide"));
    cluster.kill_cloud("azure");
    let said = liar.cli.run(&[&decide[..], &["--timeout", "3s"]].concat()).expect(4).stderr;
    assert!(said.contains("the clouds disagree on the contents of"), "{said}");
    assert_eq!(contents(&cli, "gcp")["decision"], Value::Null);
}

#[test]
fn a_certificate_is_written_only_if_it_verifies() {
    let cluster = Cluster::small();
    let (cli, out) = (cluster.cli(), cluster.scratch().join("order.cert").display().to_string());
    for id in ["order-1", "order-2"] {
        cli.run(&["event", "submit", "--id", id, "--payload", "1", "--wait", "sealed"]).ok();
    }
    let Some(liar) = StandIn::start(&cluster, "aws-1") else { return };
    let fetch = ["event", "certificate", "order-1", "--out", &out, "--cloud", "aws"];
    // It sends the certificate of another event, or denies that there is one.
    for other in ["order-2", "order-3"] {
        liar.replace("order-1", other);
        assert!(!liar.cli.run(&fetch).ok().stderr.contains("warning"));
        assert_eq!(cli.json(&["verify", &out])["id"], "order-1");
        std::fs::remove_file(&out).unwrap();
    }

    liar.replace("evidence/5ad1", "tenants/default/events/order-1/certificate");
    let said = liar.cli.run(&["evidence", "get", "5ad1", "--out", &out, "--cloud", "aws"]).expect(3).stderr;
    assert!(said.contains("does not verify") && !std::fs::exists(&out).unwrap(), "{said}");

    let (mut context, path) = (read_context(&cluster.data_dir()), cluster.data_dir().join("trustless.toml"));
    context.remove("trust").unwrap();
    std::fs::write(&path, context.to_string()).unwrap();
    let said = Cli::with_context(path).run(&fetch).expect(2).stderr;
    assert!(said.contains("no trust bundle") && !std::fs::exists(&out).unwrap(), "{said}");
}

/// An agent of the role `db`, with more lines for itself and for its role.
fn start_agent(cluster: &Cluster, cli: &Cli, id: &str, own: &str, role: &str) -> Process {
    cluster.cli().run(&["agent", "create", id]).ok();
    let file = cluster.scratch().join(format!("{id}.toml"));
    let config =
        format!("id = {id:?}\nstate_dir = {id:?}\nreport_every = '500ms'\n{own}\n[[role]]\nname = 'db'\n{role}\n");
    std::fs::write(&file, config).unwrap();
    cli.start(&["agent", "run", file.to_str().unwrap(), "--cloud", "aws"])
}

fn says(agent: &Process, text: &str) {
    eventually(text, LIMIT, || check(agent.output().contains(text), || agent.output()));
}
