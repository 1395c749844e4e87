//! Tests of the manual: its examples run as typed, and the pages, headings and source files that it names exist.

mod reference;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use tercet_tests::markdown;
use tercet_tests::process::Process;
use tercet_tests::{Cluster, programs};

/// Guides whose examples run in this order on one cluster.
const GUIDES: [&str; 13] = [
    "docs/use/events.md",
    "docs/use/roles.md",
    "docs/operate/access.md",
    "docs/use/objects.md",
    "docs/services/placement.md",
    "docs/services/secrets.md",
    "docs/services/devices.md",
    "docs/alerts.md",
    "docs/services/traffic.md",
    "docs/use/queues.md",
    "docs/records/audit.md",
    "docs/records/erasure.md",
    "docs/use/values.md",
];
/// Commands that build, install or start a cluster. The test has done that already.
const SKIPPED: [&str; 5] = ["cargo ", "packaging/", "pip ", "sudo ", "tercetd up"];
/// Time limit of one script. Some examples poll, and would otherwise never end.
const LIMIT: Duration = Duration::from_secs(300);

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap()
}

fn read(page: impl AsRef<Path>) -> String {
    let page = root().join(page);
    std::fs::read_to_string(&page).unwrap_or_else(|error| panic!("{}: {error}", page.display()))
}

/// The commands in the `sh` blocks of these pages.
fn script(pages: &[&str]) -> String {
    let pages: Vec<String> = pages.iter().map(read).collect();
    let blocks = pages.iter().flat_map(|page| markdown::blocks(page, "sh"));
    // This example needs a container engine and a downloaded image; services.rs tests its file.
    let blocks = blocks.filter(|block| !block.contains("docs/examples/placement.toml"));
    let commands = blocks.flat_map(str::lines).filter(|line| !SKIPPED.iter().any(|start| line.starts_with(start)));
    commands.collect::<Vec<_>>().join("\n")
}

/// The README's commands that decide, consume and prove a payment.
fn readmes_payment() -> String {
    let script = script(&["README.md"]);
    let is_payment =
        |line: &&str| !["tests/run", "jepsen ", "tercet drill", "tercet demo"].iter().any(|it| line.starts_with(it));
    Vec::from_iter(script.lines().filter(is_payment)).join("\n")
}

/// Runs a script in the folder of a new cluster. Every command must succeed, and the output must contain the expected texts in order.
fn run(script: &str, expected: &[&str]) {
    let cluster = Cluster::small();
    let folder = cluster.data_dir().parent().unwrap().to_owned();
    let mut bash = Command::new("bash");
    bash.args(["-c", &format!("exec 2>&1\nset -euo pipefail\n{script}\n")])
        .current_dir(&folder)
        .env("PATH", format!("{}:{}", programs::folder().display(), std::env::var("PATH").unwrap()))
        .env("PYTHONPATH", root().join("client/python/src"))
        .env("no_proxy", "127.0.0.1")
        .env_remove("TERCET_CONTEXT")
        .env_remove("TERCET_ACCOUNT_KEY");
    // Dropping it kills the script's background jobs.
    let mut bash = Process::start(bash);
    let (status, output) = (bash.wait(LIMIT), bash.output());
    assert!(status.success(), "{script}\nended with {status}:\n{output}");
    let mut rest = output.as_str();
    for text in expected {
        rest = rest.split_once(text).unwrap_or_else(|| panic!("{text:?} is missing or out of order:\n{output}")).1;
    }
}

#[test]
fn the_examples_of_the_guides_run_as_typed() {
    let expected = [
        "VERIFIED",
        "web-2 cleans with token 1",
        "backing up",
        "access-file of account dana",
        "refused: Bob was first",
        "shop/checkout (trusting)",
        "pay-17: {\"pay\":17}\nship-17: {\"ship\":17}",
    ];
    run(&script(&GUIDES), &expected);
}

#[test]
fn the_readme_submits_confirms_and_verifies_an_event_and_injects_the_faults_that_the_tests_do() {
    let readme = read("README.md");
    run(
        &readmes_payment(),
        &["waits for a confirmation", "cloud gcp confirms", r#"{"amount":900}"#, "resume with", "VERIFIED"],
    );

    let blocks = markdown::blocks(&readme, "sh");
    let arguments = blocks.iter().find_map(|block| block.trim_end().strip_prefix("jepsen ")).unwrap();
    assert!(
        read("tests/run").contains(&format!("\"$jepsen\" {arguments} ||")),
        "tests/run must run `jepsen {arguments}`"
    );
}

#[test]
fn the_guide_to_confirmers_runs_as_typed() {
    if tercet_needs::Need::Python.lacks("python3") {
        return;
    }
    let expected = [
        "waits for a confirmation",
        "matches invoice 17",
        "pay-9 is rejected",
        "not below 1,000",
        "VERIFIED",
        "olga",
        "piet",
    ];
    run(&script(&["docs/use/confirmers.md"]), &expected);
}

#[test]
fn the_guide_to_the_feed_runs_as_typed() {
    let expected = ["PAYLOAD", r#"{"cents":900}"#, "resume with --from", r#""id":"pay-8""#, "proof of omission"];
    run(&script(&["docs/use/feed.md"]), &expected);
}

#[test]
fn the_ledger_guide_runs_as_typed() {
    if tercet_needs::Need::Python.lacks("python3") {
        return;
    }
    let expected = [
        "pay-1 is confirmed\npay-2 was rejected: not an amount up to 1,000.00\nrefund-1 is confirmed",
        "pay-1 balance 9000\nrefund-1 balance 7500",
        "pay-1b balance 6500",
        "confirmed pay-1 {\"cents\":9000}\nconfirmed pay-1b {\"cents\":8000}\nrejected pay-2 {\"cents\":500000}\nconfirmed refund-1",
    ];
    run(&script(&["docs/use/ledger.md"]), &expected);
}

#[test]
fn the_payout_service_in_node_runs_as_typed() {
    if tercet_needs::Need::Node.lacks("npm") {
        return;
    }
    let expected = [
        "p-1 is confirmed\np-2 was rejected: not within 0 to 1,000.00\np-3 was rejected: past its deadline",
        "p-1b is confirmed, and its original is FINAL",
        "p-1 9000 confirmed, corrected by p-1b\np-3 700 rejected\np-1b 8000 confirmed",
        "pay p-1 9000\n",
        "pay p-1b -1000",
        "2 confirmed, 2 rejected, 0 erased",
        "the given keys have decided every event",
    ];
    run(&script(&["docs/use/node.md"]), &expected);
}

#[test]
fn the_billing_guides_run_as_typed() {
    let expected = [
        "7,988",
        "counted up to cut",
        "code, draft: 0.03 -> 25.96 USD",
        "may go on",
        "3 of 8",
        "margin   33.4 %",
        "draft",
        "total 0.03 USD",
        "invoice.html: invoice code-",
        ", 0.03 USD",
        "tax 19 % on 15.0",
        "billed cost 11.6819307578 USD",
        "0.015976 USD",
    ];
    run(&script(&["docs/records/usage.md", "docs/records/invoices.md"]), &expected);
}

#[test]
fn the_tutorial_runs_as_typed_through_the_loss_of_a_cloud() {
    let expected = [
        "All clouds are up",
        "starts with token",
        "is done",
        "starts with token",
        "is done",
        "exit code 5",
        "sending {\"to\": \"ann\"}",
        "SEALED",
        "VERIFIED",
        "waits for a confirmation",
        "confirm   tom",
        "default/web (demo)",
        "azure.down",
        "order-2",
        "FINAL",
        "elected without azure",
        "sending {\"to\": \"bob\"}",
        "SEALED",
    ];
    // The tutorial leaves no key or token where git would stage it.
    let staged = r#"
        git init -q . && git add -A
        if git grep --cached -lE 'account_key|PRIVATE KEY|^[0-9a-f]{64}$'; then exit 1; fi"#;
    run(&(script(&["docs/start/tutorial.md"]) + staged), &expected);
}

#[test]
fn after_the_readme_the_tutorial_runs_twice_on_the_same_cluster() {
    let tutorial = script(&["docs/start/tutorial.md"]);
    let expected = [r#"sending {"to": "ann"}"#, "confirm   tom", "azure.down", r#"sending {"to": "bob"}"#];
    run(&[readmes_payment(), tutorial.clone(), tutorial].join("\n"), &[expected, expected].concat());
}

#[test]
fn the_examples_of_the_audit_log_run_as_typed() {
    // order-1 and order-2 may fall into one cut, whose events are sorted by their random tags.
    let expected = ["POSITION", "order-", "order-", "resume with --from", "\"id\":\"order-3\""];
    run(&script(&["docs/records/audit.md"]), &expected);
}

#[test]
fn the_python_recipes_fail_over_and_fence_off_the_former_leader() {
    if tercet_needs::Need::Python.lacks("python3") {
        return;
    }
    let expected = [
        "{'amount': 19.99}",
        "sending to ann@example.com",
        "version=2, text='Sale'",
        "proven: default order-1",
        "pay-1 reject",
        "host-c leads with token",
        "host-d leads with token",
        "stop acting",
        "billing with token",
        "billing with token",
        "token 1 is fenced off",
    ];
    run(&script(&["docs/use/python.md"]), &expected);
}

#[test]
fn the_curl_examples_of_the_proxy_run_as_typed() {
    let expected = [
        r#""fencingToken":"#,
        r#""released":true"#,
        r#""payload":{"resize":"cat.png"}"#,
        r#""payload":{"amount":19.99}"#,
        r#""planned":true"#,
        r#""standing":"in-force""#,
        r#""id":"request-81""#,
        r#""allowed":true"#,
        r#""rests_on":"declared""#,
        r#""success":true"#,
        r#""id":"order-1""#,
    ];
    run(&script(&["docs/use/proxy.md"]), &expected);
}

#[test]
fn each_example_of_the_proxy_is_under_its_own_heading() {
    let page = read("docs/use/proxy.md");
    for (heading, call) in [
        ("Statuses", "roles/cleaner/statuses"),
        ("Queues", "api queues/default/jobs/messages -d"),
        ("Events", "api tenants/default/events"),
        ("Objects", "api 'objects"),
        ("Usage", "api tenants/default/usage"),
    ] {
        let section = page.split_once(&format!("## {heading}\n")).unwrap().1;
        assert!(section.split("```").nth(1).unwrap().contains(call), "{heading}");
    }
}

#[test]
fn the_pricing_guide_runs_as_typed_and_an_automatic_step_is_certified_and_taken_back() {
    let automatic = r#"
        tercet pricing proposals chat
        printf '[[customer]]\nname = "new.com"\ntier = "silver"\n' | tercet apply -f - policy.toml
        printf 'time,tokens\n%s,1000000\n' "$(date -u +%F)" > today.csv
        tercet usage import today.csv --customer new.com --type llm.answer --time time
        tercet audit snapshot
        until [[ $(tercet pricing history new.com) == *automatic* ]]; do sleep 0.2; done
        tercet pricing history new.com --certificate step.cert
        tercet verify step.cert
        tercet pricing approve new.com.price.000000 || echo "exit code $?"
        tercet pricing approve new.com.price
        tercet pricing rollback new.com
        tercet pricing rollback new.com || echo "exit code $?"
        tercet pricing history new.com
    "#;
    let expected = [
        "margin 0.2 is below 0.35",
        "undo tier silver -> gold",
        "VERIFIED",
        "chat (silver)",
        "tier: rolled-back on",
        "price +5% (factor 1 -> 1.05)",
        "VERIFIED",
        "the proposal has changed",
        "exit code 3",
        "already taken back",
        "exit code 3",
        "(factor 1.334 -> 1.05)",
    ];
    run(&(script(&["docs/records/pricing.md"]) + automatic), &expected);
}

/// All files of the project but symbolic links, by their path in it.
fn files() -> Vec<String> {
    let listed = Command::new("git").args(["ls-files"]).current_dir(root()).output().unwrap();
    let listed = String::from_utf8(listed.stdout).unwrap();
    listed.lines().filter(|file| !root().join(file).is_symlink()).map(str::to_owned).collect()
}

/// A page without its code blocks.
fn prose(page: &str) -> String {
    page.split("```").step_by(2).collect()
}

/// The anchor that GitHub gives a heading.
fn anchor(heading: &str) -> String {
    let heading = heading.trim_start_matches('#').trim().to_lowercase();
    let kept = heading.chars().filter(|c| c.is_alphanumeric() || matches!(c, ' ' | '-' | '_'));
    kept.map(|c| if c == ' ' { '-' } else { c }).collect()
}

#[test]
fn every_link_and_anchor_exists() {
    let mut wrong = Vec::new();
    for page in files().into_iter().filter(|file| file.ends_with(".md")) {
        for link in prose(&read(&page)).split("](").skip(1).filter_map(|rest| rest.split(')').next()) {
            let (file, heading) = link.split_once('#').unwrap_or((link, ""));
            if file.contains("://") {
                continue;
            }
            let named = match file {
                "" => PathBuf::from(&page),
                file => Path::new(&page).parent().unwrap().join(file),
            };
            let has_heading =
                || prose(&read(&named)).lines().any(|line| line.starts_with('#') && anchor(line) == heading);
            if !root().join(&named).exists() || !(heading.is_empty() || has_heading()) {
                wrong.push(format!("{page}: {link}"));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn the_source_files_that_the_manual_names_exist() {
    let files = files();
    let mut missing = BTreeSet::new();
    let internals = files.iter().map(String::as_str).filter(|file| file.starts_with("docs/internals/"));
    for page in ["ARCHITECTURE.md", "jepsen/README.md"].into_iter().chain(internals) {
        let page = prose(&read(page));
        let quoted = page.split('`').skip(1).step_by(2).map(|name| name.trim_start_matches(['·', ' ']));
        let sources = quoted.filter(|name| name.ends_with(".rs") && !name.contains("WORD"));
        missing.extend(
            sources
                .filter(|name| !files.iter().any(|file| format!("/{file}").ends_with(&format!("/{name}"))))
                .map(str::to_owned),
        );
    }
    assert!(missing.is_empty(), "renamed or moved? {missing:?}");
}

/// The pages of the manual, by their path in docs/.
fn manual() -> Vec<String> {
    let pages = files().into_iter().filter(|file| file.ends_with(".md"));
    pages.filter_map(|page| Some(page.strip_prefix("docs/")?.to_owned())).filter(|page| page != "README.md").collect()
}

#[test]
fn the_manual_has_every_page_in_its_index_and_its_site() {
    let (index, site) = (read("docs/README.md"), read("packaging/site/src/SUMMARY.md"));
    let is_listed = |page: &String| index.contains(&format!("]({page})")) && site.contains(&format!("](docs/{page})"));
    let (listed, missing): (Vec<_>, Vec<_>) = manual().into_iter().partition(is_listed);
    assert!(listed.len() > 50 && missing.is_empty(), "add to docs/README.md and SUMMARY.md: {missing:?}");
}

#[test]
fn the_manual_keeps_the_paths_that_released_programs_print() {
    let printed = "PROTOCOL alerts anchors attestation backup doctor errors from-compose https operating patroni proxy \
                   replacing services traffic";
    // The dashboard turns each link of its copy of alerts.md into a path, and compose.yaml names its page.
    let linked = "api audit audit-log billing compliance compose containers devices erasure guarantees invoices members \
                  name-servers notifications objects queues replicated rollouts rotation secrets";
    let packaged = tempfile::tempdir().unwrap();
    std::fs::copy(root().join("docs/alerts.md"), packaged.path().join("alerts.md")).unwrap();
    let written = Command::new(root().join("packaging/site/redirects")).arg("pages").arg(packaged.path()).status();
    assert!(written.unwrap().success());

    for page in printed.split(' ').chain(linked.split(' ')) {
        let text = read(packaged.path().join(format!("{page}.md")));
        let link = text.split("](").nth(1).and_then(|rest| rest.split([')', '#']).next());
        assert!(link.is_some_and(|link| root().join("docs").join(link).exists()), "{page}");
    }
    for page in [packaged.path().join("replacing.md"), root().join("docs/operate/replacing.md")] {
        assert!(read(page).contains("## With one intact cloud"));
    }
}

#[test]
fn the_manual_names_rules_only_where_it_explains_upgrades() {
    let names_rules = |page: &String| {
        let text = read(format!("docs/{page}")).to_lowercase();
        text.split("rules ").skip(1).any(|rest| rest.starts_with(|it: char| it.is_ascii_digit()))
    };
    let pages = manual().into_iter().filter(|page| !page.starts_with("internals/")).filter(names_rules);
    assert_eq!(Vec::from_iter(pages), ["operate/upgrade.md"]);
}

#[test]
fn a_scheduled_backup_is_read_by_age_and_restored_from_a_pipe() {
    if tercet_needs::Need::Age.lacks("age") {
        return;
    }
    let page = read("docs/operate/backup.md");
    let example = markdown::blocks(page.split_once("## Schedule backups").unwrap().1, "sh")[0];
    // The event makes the file longer than a chunk of age.
    let script = format!(
        r#"tercet event submit --id big --payload "\"$(head -c 45000 /dev/urandom | base64 -w0)\"" --wait sealed
        tercetd pack cluster.recovery --passphrase-file .tercet/admin.token
        {example}
        mkdir timer; cp -r .tercet/{{context.toml,trust.json,ca}} timer; cp backup.token timer/admin.token
        tercet --context timer/context.toml backup create timer.age --policy nightly --cloud gcp
        tercet --context timer/context.toml backup create plain.backup --plain || true
        tercet backup verify timer.age || true
        kill $(tercet status -o json | grep -o '"pid": *[0-9]*' | tail -1 | grep -o '[0-9]*$')
        until tercet status | grep 'gcp.*DOWN'; do sleep 0.1; done
        rm -r .tercet/nodes/gcp-1/{{raft,state}}
        age -d -i backup.key timer.age | tercetd renew --cloud gcp --from-backup -
        tercetd join export --node gcp-1 | tercetd join accept --data-dir machine"#
    );
    run(
        &script,
        &[
            "encrypted with age",
            "signed by",
            "encrypted with age",
            "forbidden",
            "age -d",
            "Restored the backup",
            "Installed gcp-1",
        ],
    );
}
