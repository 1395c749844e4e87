//! The planner's guards and losses, which the command line, the proxy and the dashboard share.

use super::*;
use crate::ui::dashboard::Dashboard;
use std::process::Command;
use tercet_tests::programs;

const BEFORE: &str = r#"
meter = [{ name = "calls", tenant = "default", type = "call" }]
customer = [{ name = "acme", charges = [{ month = "2999-01", text = "setup", amount = 500 }] }]
queue = [{ name = "default/full", home = "aws" }, { name = "default/empty", home = "aws" }]
pricing = { auto_pricing = true }
"#;
const RETENTION: &str = r#"retention = [{ name = "default/events", keep = "1d" }]"#;
const CHARGE: &str =
    r#"customer = [{ name = "acme", charges = [{ month = "2999-01", text = "support", amount = 20 }] }]"#;

/// Runs a shell command at a terminal, at which a person types `answer`.
const AT_A_TERMINAL: &str = "import os, pty, sys
pid, terminal = pty.fork()
if pid == 0:
    os.execvp('sh', ['sh', '-c', sys.argv[1]])
os.write(terminal, sys.argv[2].encode())
try:
    while os.read(terminal, 4096):
        pass
except OSError:
    pass
sys.exit(os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]))";

#[test]
fn a_stop_of_pricing_that_a_file_had_turned_off_outlasts_a_rollback() {
    let cluster = Cluster::small();
    let cli = cluster.cli();
    let file = cluster.scratch().join("file.toml");
    std::fs::write(&file, "pricing = { auto_pricing = false }").unwrap();
    cli.run(&["pricing", "start"]).ok();
    cli.run(&["apply", "-f", file.to_str().unwrap()]).ok();

    for _ in 0..2 {
        cli.run(&["pricing", "stop"]).ok();
    }
    assert!(cli.run(&["rollback", "pricing", "cluster", "--to", "1"]).ok().stderr.contains("stays off"));
    let policy = cli.json(&["get", "pricing", "cluster"]);
    assert!(policy["spec"]["autoPricing"] != true && policy["version"] == 3, "{policy}");
}

#[test]
fn deleting_an_object_that_the_account_may_not_see_is_no_success() {
    let cluster = Cluster::small();
    let (cli, file) = (cluster.cli(), cluster.scratch().join("other.toml"));
    std::fs::write(&file, "tenant = [{ name = 'shop' }]\nqueue = [{ name = 'shop/jobs', home = 'aws' }]").unwrap();
    cli.run(&["apply", "-f", file.to_str().unwrap()]).ok();
    std::fs::remove_file(&file).unwrap();
    cli.run(&[
        "account",
        "create",
        "other",
        "--right",
        "default=tenant-admin",
        "--context-out",
        file.to_str().unwrap(),
    ])
    .ok();

    let proxy = Sidecar::on(&Cli::with_context(file), &cluster.scratch().join("proxy.sock"), &[]);
    let delete = |name: &str| proxy.call("DELETE", &format!("objects/queue/{name}"), "").status;
    assert_eq!(["shop/jobs", "shop/none", "default/none"].map(delete), [403, 403, 200]);
}

#[test]
fn nothing_is_lost_unasked_and_nothing_undoes_a_stop_of_pricing() {
    let cluster = Cluster::small();
    let cli = cluster.cli();
    let file = cluster.scratch().join("file.toml");
    let apply = |text: &str, flags: &[&str]| {
        std::fs::write(&file, text).unwrap();
        cli.run(&[&["apply", "-f", file.to_str().unwrap()], flags].concat())
    };
    apply(BEFORE, &["--refuse-loss"]).ok();
    cli.run(&["queue", "publish", "default/full", "1"]).ok();
    cli.run(&["pricing", "stop"]).ok();

    for (text, loss) in [(RETENTION, "older than 1d"), (CHARGE, "the charge \"setup\" of 500 for 2999-01 is dropped")] {
        for flags in [&[][..], &["--refuse-loss"], &["--refuse-loss", "--plan"]] {
            let refused = apply(text, flags).expect(3);
            assert!(refused.stderr.contains(loss) && refused.text().contains("  ! so "), "{refused:?}");
        }
    }
    cli.run(&["delete", "customer", "acme"]).expect(3);
    cli.run(&["delete", "queue", "default/full"]).expect(3);
    cli.run(&["delete", "queue", "default/empty", "--refuse-loss"]).ok();

    let proxy = Sidecar::on(&cli, &cluster.scratch().join("proxy.sock"), &[]);
    let refused = proxy.call("DELETE", "objects/queue/default/full", "");
    assert!(refused.status == 400 && refused.body.contains("no longer delivered: 1"), "{refused:?}");
    let kept = proxy.call("PUT", "objects/pricing/cluster", json!({ "auto_pricing": true, "max_step": "4%" }));
    assert!(kept.status == 200 && kept.body.contains("stays off"), "{kept:?}");
    assert_ne!(cli.json(&["get", "pricing", "cluster"])["spec"]["autoPricing"], true);

    assert_eq!(proxy.call("DELETE", "objects/queue/default/full?acceptLoss=true", "").status, 200);
    apply(CHARGE, &["--yes"]).ok();

    let ui = Dashboard::start(&cli, &[]);
    let page = |query: &str| ui.get(&format!("plan?action=roll-back&{query}&to=1")).text;
    assert!(page("kind=customer&name=acme").contains("This loses data or money"));
    assert!(page("kind=pricing&name=cluster").contains("stays off"));

    if tercet_needs::Need::Python.lacks("python3") {
        return;
    }
    for (answer, code) in [("\n", 3), ("y\n", 0)] {
        cli.run(&["get", "retention", "default/events"]).expect(3);
        let script = format!("echo '{RETENTION}' | '{}' apply -f -", programs::tercet().display());
        let mut python = Command::new("python3");
        python.args(["-c", AT_A_TERMINAL, &script, answer]).env_remove("CI");
        python.env("TERCET_CONTEXT", cluster.data_dir().join("context.toml"));
        assert_eq!(python.status().unwrap().code(), Some(code), "{answer:?}");
    }
    cli.run(&["get", "retention", "default/events"]).ok();
}
