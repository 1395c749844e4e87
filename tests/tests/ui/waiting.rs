//! Deciding waiting events in the dashboard.

use crate::ui::dashboard::{Dashboard, in_order};
use tercet_tests::stand_in::StandIn;
use tercet_tests::{Cli, Cluster};

const MARKUP: &str = "<img src=x>";
const ESCAPED: &str = "&lt;img src=x&gt;";
const WAITING: &str = "events?tenant=pay&tab=waiting";

/// The link of the first button with this verdict.
fn button(page: &str, verdict: &str) -> String {
    let mut links = page.split("href=\"").map(|rest| rest.split('"').next().unwrap().replace("&amp;", "&"));
    links.find(|link| link.ends_with(&format!("verdict={verdict}"))).unwrap_or_else(|| panic!("no button in {page}"))
}

#[test]
fn confirmers_sign_what_the_plan_shows_and_nobody_else_may() {
    let mut cluster = Cluster::small();
    let admin = cluster.cli();
    admin.run(&["tenant", "create", "pay", "--confirmers"]).ok();
    let [olga, piet] = [("olga", "pay/gcp"), ("piet", "pay/azure")].map(|(name, at)| {
        let file = cluster.scratch().join(format!("{name}.toml"));
        admin.run(&["account", "create", name, "--confirms", at, "--context-out", file.to_str().unwrap()]).ok();
        Cli::with_context(file)
    });
    // It is longer than any other page shows.
    let payload = format!(r#"["{MARKUP}","{}","pay-one"]"#, "x".repeat(70_000));
    admin.run(&["event", "submit", "--tenant", "pay", "--id", MARKUP, "--payload", &payload]).ok();

    let (ui, second) = (Dashboard::start(&olga, &[]), Dashboard::start(&piet, &[]));
    let list = ui.shows_in_order(&ui.landing, &["that wait at gcp", ESCAPED, "<time", ESCAPED, ">Confirm<"]);
    let confirm = button(&list, "confirm");
    let elsewhere = ui.shows(&format!("{WAITING}&cloud=azure"), ESCAPED);
    assert!(!elsewhere.contains("action=decide") && ui.get(&confirm.replace("=gcp", "=azure")).status == 403);
    for other in [Dashboard::start(&admin, &[]), Dashboard::start(&olga, &["--read-only"])] {
        assert!(!other.shows(&format!("{WAITING}&cloud=gcp"), ESCAPED).contains("action=decide"));
        assert_eq!(other.get(&confirm).status, 403);
    }

    let plan = ui.get(&confirm).text;
    in_order(&plan, &[ESCAPED, &"x".repeat(70_000), "pay-one", "name=\"why\""]).unwrap();
    let done = ui.confirm(&confirm, MARKUP);
    in_order(&done, &["It is PENDING, and waits for a confirmation at aws (which has no confirmer) or azure (piet)."])
        .unwrap();
    ui.shows(WAITING, "No event waits at gcp");
    let event = "events?tenant=pay&id=%3Cimg+src%3Dx%3E";
    let decided = ui.shows_in_order(event, &["Decisions", "piet", "confirmed</span></td>", "olga", "<time", ESCAPED]);
    assert!([list, plan, done, decided].iter().all(|page| !page.contains(MARKUP)));

    if let Some(liar) = StandIn::start(&cluster, "aws-1") {
        liar.replace("\"reason\":\"", "\"reason\":\"forged");
        let deceived = Dashboard::start(&liar.cli, &[]);
        assert!(!deceived.shows_in_order(event, &["Decisions", "confirmed</span></td>", "olga"]).contains("forged"));
        liar.replace("pay-one", "pay-two");
        let list = deceived.shows(&format!("{WAITING}&cloud=aws"), "1 event that the tenant did not submit");
        assert!(!list.contains(ESCAPED), "{list}");
        liar.replace(r#""decisions":\[.*\]"#, r#""decisions":[]"#);
        let paused = [cluster.pause("azure-1"), cluster.pause("gcp-1")];
        deceived.shows(event, "voted without a known decision");
        for node in paused {
            tercet_tests::process::signal(node, nix::sys::signal::Signal::SIGCONT);
        }
    }

    cluster.kill_cloud("aws");
    ui.shows(&format!("{WAITING}&cloud=aws"), "Cloud aws does not answer.");
    let list = second.shows_in_order(WAITING, &["aws is down", "olga confirmed it at gcp", ">Confirm<"]);
    in_order(&second.confirm(&button(&list, "confirm"), ""), &["It is FINAL."]).unwrap();
}

#[test]
fn an_operator_rejects_an_event_of_a_plain_manual_tenant() {
    let cluster = Cluster::small();
    let cli = cluster.cli();
    cli.run(&["tenant", "create", "pay", "--manual"]).ok();
    cli.run(&["event", "submit", "--tenant", "pay", "--id", "a", "--payload", "1"]).ok();
    cli.run(&[
        "event",
        "submit",
        "--id",
        "typed",
        "--source",
        "/s",
        "--type",
        "refund",
        "--time",
        "2020-02-03T04:05:06Z",
        "--payload",
        "1",
    ])
    .ok();
    let ui = Dashboard::start(&cli, &[]);
    ui.shows_in_order("events?tenant=default", &["Time", "Type", "typed", "2020-02-03", "refund"]);
    assert!(!ui.shows("events?tenant=default", "Latest").contains("tab=waiting"));
    let [aws, gcp] = ["aws", "gcp"].map(|at| button(&ui.shows(&format!("{WAITING}&cloud={at}"), ">Reject<"), "reject"));
    let other = aws.replace("content=", &format!("content={}&was=", "07".repeat(32)));
    assert!(ui.get(&other).text.contains("lacks that content"));
    assert!(!ui.get(&aws).text.contains("name=\"why\""), "no reason is stored");
    in_order(&ui.confirm(&aws, ""), &["has rejected", "waits for confirmations at two of azure, gcp."]).unwrap();
    in_order(&ui.confirm(&gcp, ""), &["It is rejected, and will never count."]).unwrap();
}
