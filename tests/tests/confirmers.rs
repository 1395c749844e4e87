//! Tenants with confirmers, from the command line.

use serde_json::{Value, json};
use std::process::Command;
use std::time::Duration;
use tercet_tests::cli::Cli;
use tercet_tests::process::Process;
use tercet_tests::stand_in::StandIn;
use tercet_tests::wait::check;
use tercet_tests::{CLOUDS, Cluster, eventually, programs};

const LIMIT: Duration = Duration::from_secs(60);

/// Tenant `pay`: the access of its submitter, and of each cloud's confirmer, who is named `at-CLOUD`.
pub fn declare(cluster: &Cluster) -> (Cli, [Cli; 3]) {
    cluster.cli().run(&["tenant", "create", "pay", "--confirmers"]).ok();
    let account = |name: &str, option: &str, value: &str| {
        let file = cluster.scratch().join(format!("{name}.toml"));
        cluster.cli().run(&["account", "create", name, option, value, "--context-out", file.to_str().unwrap()]).ok();
        Cli::with_context(file)
    };
    let confirmers = CLOUDS.map(|cloud| account(&format!("at-{cloud}"), "--confirms", &format!("pay/{cloud}")));
    (account("shop", "--right", "pay=operator"), confirmers)
}

fn decision_at_aws(reader: &Cli, id: &str) -> Value {
    reader.json(&["event", "get", id, "--cloud", "aws"])["confirmation"]["decisions"][0]["decision"].clone()
}

#[test]
fn two_parties_decide_and_an_outsider_checks_who() {
    let mut cluster = Cluster::small();
    let (shop, confirmers) = declare(&cluster);
    let answer =
        |by: &Cli, verb: &str, id: &str, cloud: &str| by.run(&["event", verb, id, "--tenant", "pay", "--cloud", cloud]);
    let submit =
        |id: &str, more: &[&str]| shop.run(&[&["event", "submit", "--id", id, "--payload", "null"], more].concat());
    assert!(submit("yes", &[]).ok().text().contains("PENDING"));
    let waited = submit("no", &["--wait", "final", "--timeout", "2s"]).expect(6).stderr;
    assert!(waited.contains("two of aws (at-aws), azure (at-azure), gcp (at-gcp)"), "{waited}");
    for by in [&shop, &cluster.cli(), &confirmers[1]] {
        assert!(answer(by, "confirm", "yes", "aws").expect(3).stderr.contains("ask at-aws"));
    }

    // An event waits through a rotation of the key that signed it, and two confirmers do without the third cloud.
    for step in [&[][..], &["--finish"]] {
        cluster.cli().run(&[&["rotate", "tenant-key", "--tenant", "pay"], step].concat()).ok();
    }
    let first = answer(&confirmers[0], "confirm", "yes", "aws").ok().stderr;
    assert!(first.contains("a confirmation at azure (at-azure) or gcp (at-gcp)"), "{first}");
    cluster.kill_cloud("azure");
    let level = |decided: tercet_tests::cli::Output| {
        decided
            .ok()
            .text()
            .lines()
            .find_map(|line| Some(line.strip_prefix("level")?.split_whitespace().next()?.to_owned()))
    };
    assert_eq!(level(answer(&confirmers[2], "confirm", "yes", "gcp")).as_deref(), Some("FINAL"));
    assert_eq!(level(answer(&confirmers[0], "reject", "no", "aws")).as_deref(), Some("PENDING"));
    assert_eq!(level(answer(&confirmers[2], "reject", "no", "gcp")).as_deref(), Some("rejected"));

    let (file, trust) = (cluster.scratch().join("export"), cluster.data_dir().join("trust.json"));
    let (file, trust) = (file.to_str().unwrap(), trust.to_str().unwrap());
    let keys = [0, 2].map(|at| format!("{}={}", CLOUDS[at], confirmers[at].json(&["whoami"])["key"].as_str().unwrap()));
    let verify =
        |more: &[&str]| Cli::offline().run(&[&["verify", file, "--trust", trust, "-o", "json"], more].concat());
    for (id, kind, other) in [("yes", "confirmed", "rejected"), ("no", "rejected", "confirmed")] {
        confirmers[0].run(&["event", "certificate", id, "--decisions", "--out", file]).ok();
        let both = ["--confirmer", &keys[0], "--confirmer", &keys[1]];
        verify(&both).expect(if kind == "rejected" { 3 } else { 0 });
        let verified = verify(&[&both[..], &["--expect", kind]].concat()).ok().json();
        assert_eq!(
            (&verified["kind"], &verified["decisions"][1]["decision"]["account"]),
            (&json!(kind), &json!("at-gcp"))
        );
        assert_eq!((verified.get("payload"), &verified["attributes"]), (Some(&Value::Null), &json!({})));
        verify(&[&both[..], &["--expect", other]].concat()).expect(3);
        verify(&both[..2]).expect(3);
        verify(&[]).expect(2);
    }
    confirmers[0].run(&["event", "certificate", "yes", "--out", file]).ok();
    cluster.cli().run(&["delete", "account", "at-aws"]).ok();
    assert_eq!(cluster.cli().json(&["get", "confirmers", "pay/aws"])["spec"]["accounts"], json!([]));
    verify(&["--confirmer", &keys[0], "--confirmer", &keys[1]]).expect(3);
}

#[test]
fn a_program_decides_each_event_and_its_failures_decide_and_block_nothing() {
    let cluster = Cluster::small();
    let (shop, confirmers) = declare(&cluster);
    for id in ["hangs", "crashes", "fails", "good", "bad"] {
        shop.run(&["event", "submit", "--id", id, "--payload", &format!("\"is-{id}\""), "--at", "aws"]).ok();
    }
    let mended = cluster.scratch().join("mended");
    let program = format!(
        "read -r event; [ -e {} ] || case $event in *is-hangs*) sleep 1000;; *is-crashes*) kill -SEGV $$;; *is-fails*) exit 1;; \
         *is-good*) setsid sleep 5 2>&- & sleep 0.2;; *is-bad*) printf 'too \\033[1mmuch\\nmore'; exit 113;; esac",
        mended.display()
    );
    let review = |more: &[&'static str]| {
        [&["event", "review", "--cloud", "aws", "--time-limit", "2s"], more, &["--", "sh", "-c", &program]].concat()
    };
    let decision = |id: &str| decision_at_aws(&shop, id);
    assert!(shop.run(&review(&["--once"])).expect(3).stderr.contains("does not confirm"));
    let once = confirmers[0].run(&review(&["--once"])).expect(7);
    assert!(once.stderr.contains("3 events stayed undecided") && !once.text().contains('\x1b'), "{}", once.stderr);
    let verdicts = || json!(["hangs", "crashes", "fails", "good", "bad"].map(|id| decision(id)["verdict"].clone()));
    assert_eq!(verdicts(), json!([null, null, null, "confirm", "reject"]));
    assert_eq!(decision("bad")["reason"], "too \x1b[1mmuch");

    let mut copies = [(); 2].map(|()| confirmers[0].start(&review(&[])));
    eventually("both have failed", LIMIT, || {
        check(copies.iter().all(|it| it.output().contains("not decided")), String::new)
    });
    std::fs::write(&mended, "").unwrap();
    let all: Value = json!(["confirm", "confirm", "confirm", "confirm", "reject"]);
    eventually("they try again", LIMIT, || check(verdicts() == all, || verdicts().to_string()));
    assert!(copies[0].stop().success(), "{}", copies[0].output());

    cluster.cli().run(&["delete", "confirmers", "pay/aws"]).ok();
    eventually("aws has the removal", LIMIT, || check(confirmers[0].run(&review(&["--once"])).code == 3, String::new));
    shop.run(&["event", "submit", "--id", "late", "--payload", "1", "--at", "aws"]).ok();
    assert_eq!(copies[1].wait(LIMIT).code(), Some(3), "{}", copies[1].output());
    assert_eq!(decision("late"), Value::Null);
}

#[test]
fn a_confirmer_sees_the_other_decisions_and_the_corrections_that_are_signed_and_not_rejected() {
    let cluster = Cluster::small();
    let (shop, [aws, azure, gcp]) = declare(&cluster);
    let submit = |id: &str, more: &[&str]| {
        let stderr = shop.run(&[&["event", "submit", "--id", id, "--payload", "900"], more].concat()).ok().stderr;
        for cloud in CLOUDS {
            let arrived = || check(shop.run(&["event", "get", id, "--cloud", cloud]).code == 0, String::new);
            eventually("each cloud has it", LIMIT, arrived);
        }
        stderr
    };
    submit("wrong", &[]);
    assert!(shop.run(&["event", "confirm", "wrong"]).expect(2).stderr.contains("--cloud"));
    assert!(submit("bad-fix", &["--supersedes", "wrong"]).contains("wrong is still PENDING"));
    for by in [&azure, &gcp] {
        by.run(&["event", "reject", "bad-fix", "--reason", "typo"]).ok();
    }
    azure.run(&["event", "reject", "wrong", "--reason", "stolen card"]).ok();
    let second = azure.run(&["event", "confirm", "wrong"]).expect(3).stderr;
    assert!(second.contains("at-azure rejected it at azure: stolen card"), "{second}");
    let told = shop.run(&[
        "event",
        "submit",
        "--id",
        "bad-fix",
        "--payload",
        "900",
        "--supersedes",
        "wrong",
        "--wait",
        "final",
    ]);
    let told = told.expect(3).stderr;
    assert!(told.contains("at-gcp rejected it at gcp: typo") && told.contains("retrying is useless"), "{told}");

    // The program decides nothing, and keeps what it got. A rejected correction supersedes nothing.
    let seen = cluster.scratch().join("seen");
    let program =
        format!("read -r e; case $e in *'\"supersedes\":null'*) printf %s \"$e\" > {};; esac; exit 1", seen.display());
    let shown = |by: &Cli| {
        by.run(&["event", "review", "--once", "--", "sh", "-c", &program]).expect(7);
        let event: Value = serde_json::from_slice(&std::fs::read(&seen).unwrap()).unwrap();
        let each =
            |list: &str, name: &str| Vec::from_iter(event[list].as_array().unwrap().iter().map(|it| it[name].clone()));
        json!([each("supersededBy", "id"), each("decisions", "reason")])
    };
    eventually("aws shows the decision", LIMIT, || {
        let shown = shown(&aws);
        check(shown == json!([[], ["stolen card"]]), || shown.to_string())
    });

    // A cloud that forges the correction gets no rejection from its confirmer.
    submit("fix", &["--supersedes", "wrong"]);
    if let Some(liar) = StandIn::start(&cluster, "aws-1") {
        let file = cluster.scratch().join("deceived.toml");
        // The copy keeps the access file's mode.
        std::fs::copy(cluster.scratch().join("at-aws.toml"), &file).unwrap();
        let real = std::fs::read_to_string(&file).unwrap();
        std::fs::write(&file, real.replace(&cluster.url("aws-1"), &liar.url)).unwrap();
        liar.replace(r#"(stolen|"eventId":"fi)"#, r"\1z");
        assert_eq!(shown(&Cli::with_context(file)), json!([[], []]));
    }

    let refused = gcp.run(&["event", "confirm", "wrong"]).expect(3).stderr;
    assert!(refused.contains("superseded by fix, so it can only be rejected"), "{refused}");
    for by in [&gcp, &aws] {
        by.run(&["event", "review", "--once", "--", "true"]).ok();
    }
    assert!(shop.run(&["event", "get", "wrong", "--wait", "final"]).expect(3).stderr.contains("superseded by fix"));
    shop.run(&["event", "get", "fix", "--wait", "final"]).ok();
}

#[test]
fn undecided_events_that_fill_the_quota_raise_an_alert_until_one_is_decided() {
    let cluster = Cluster::small();
    let (shop, confirmers) = declare(&cluster);
    let file = cluster.scratch().join("quota.toml");
    std::fs::write(&file, "[[tenant]]\nname = \"pay\"\nmax_pending = 1\n").unwrap();
    cluster.cli().run(&["apply", "-f", file.to_str().unwrap()]).ok();
    let alert_is = |raised: bool| {
        eventually("the alert follows the quota", LIMIT, || {
            let list = shop.run(&["alert", "list"]).text();
            check(list.contains("pay/events.quota-full") == raised, || list.clone())
        });
    };
    shop.run(&["event", "submit", "--id", "one", "--payload", "1"]).ok();
    alert_is(true);
    for by in &confirmers[..2] {
        by.run(&["event", "confirm", "one"]).ok();
    }
    alert_is(false);
}

#[test]
fn at_the_terminal_a_line_that_was_typed_ahead_decides_no_later_event() {
    if tercet_needs::Need::Python.lacks("python3") {
        return;
    }
    let cluster = Cluster::small();
    let (shop, _) = declare(&cluster);
    for (id, more) in [("first", &[][..]), ("second", &[]), ("third", &["--supersedes", "second"])] {
        let submit = ["event", "submit", "--id", id, "--payload", id, "--content-type", "text/plain", "--at", "aws"];
        shop.run(&[&submit, more].concat()).ok();
    }
    let person = r#"
import os, pty, sys
pid, terminal = pty.fork()
if pid == 0:
    os.execv(sys.argv[1], sys.argv[1:])
for shown, prompt, typed in [
    (b"first", b"may follow", b"c fine\nc\n"),
    (b"superseded by third", b"may follow", b"r unknown payee\n"),
    (b"no event left", b"", b""),
]:
    seen = b""
    while shown not in seen or prompt not in seen.split(shown)[-1]:
        seen += os.read(terminal, 4096)
    os.write(terminal, typed)
"#;
    let mut python = Command::new("python3");
    python.args(["-c", person]).arg(programs::tercet()).args(["event", "review", "--cloud", "aws", "--context"]);
    python.arg(cluster.scratch().join("at-aws.toml"));
    let mut python = Process::start(python);
    assert!(python.wait(LIMIT).success(), "{}", python.output());
    for (id, said) in [
        ("first", ["confirm", "fine"]),
        ("second", ["reject", "superseded by third"]),
        ("third", ["reject", "unknown payee"]),
    ] {
        let decision = decision_at_aws(&shop, id);
        assert_eq!([&decision["verdict"], &decision["reason"]], said);
    }
}
