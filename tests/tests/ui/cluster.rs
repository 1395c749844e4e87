//! An operator's day on one small cluster, in Chromium and by keyboard alone.

use crate::ui::browser::{Browser, ENTER};
use crate::ui::dashboard::{Dashboard, query};
use crate::ui::{LIMIT, access};
use nix::sys::signal::Signal;
use serde_json::json;
use std::time::Duration;
use tercet_tests::process::signal;
use tercet_tests::{CLOUDS, Cluster};

pub const PAGES: [&str; 10] =
    ["", "alerts", "events", "changes", "leaders", "services", "traffic", "queues", "billing", "audit"];
/// The promise: a lost cloud shows within this time.
const NOTICED: Duration = Duration::from_secs(5);

#[test]
fn an_operator_works_through_an_outage_by_keyboard() {
    let Some(browser) = Browser::start() else { return };
    let mut cluster = Cluster::small();
    let mut ui = Dashboard::start(&cluster.cli(), &[]);
    browser.open(&ui.second_link());
    browser.sees("#health", "All three clouds are healthy", LIMIT);

    an_event_is_watched_until_it_is_sealed(&cluster, &ui, &browser);
    updates_keep_scroll_position_focus_and_input(&cluster, &ui, &browser);
    users_text_stays_text(&cluster, &ui, &browser);
    a_change_is_rolled_back(&cluster, &ui, &browser);
    access::a_page_of_another_origin_can_neither_read_nor_act(&cluster, &ui, &browser);
    access::a_shared_screen_works_under_the_prefix_of_a_proxy(&cluster, &browser);

    browser.open(&ui.home);
    let paused = cluster.pause("aws-1");
    browser.sees("#cloud-aws", "not answering", NOTICED);
    every_page_works_without(&ui, "aws is not answering");
    signal(paused, Signal::SIGCONT);
    browser.sees("#cloud-aws", "healthy", LIMIT);

    cluster.kill_cloud("aws");
    browser.sees("#health", "Cloud aws is down", NOTICED);
    browser.sees(".ages", "aws down", NOTICED);
    every_page_works_without(&ui, "aws is down");
    the_outage_is_acknowledged(&cluster, &browser);

    ui.shows("events", "filler-");
    cluster.kill_cloud("azure");
    cluster.kill_cloud("gcp");
    assert!(ui.shows("events", "No cloud is ready").contains("filler-"), "the last data stays");
    browser.open(&ui.home);
    browser.sees("#health", "No cloud is ready", LIMIT);
    assert!(ui.process.stop().success());
    browser.sees("#offline:not([hidden])", "no longer updated", LIMIT);
}

fn an_event_is_watched_until_it_is_sealed(cluster: &Cluster, ui: &Dashboard, browser: &Browser) {
    let cli = cluster.cli();
    cli.json(&["tenant", "create", "bank", "--manual"]);
    browser.open(&format!("{}events?tenant=bank", ui.home));
    browser.tab_to("id");
    browser.press(format!("pay-1{ENTER}"));
    browser.sees("#page", "No cloud has an event with this id", LIMIT);
    browser.run("window.isSamePage = true", &[]);
    cli.json(&["event", "submit", "--tenant", "bank", "--id", "pay-1", "--payload", r#"{"cents": 500}"#]);
    browser.sees("#level", "PENDING", LIMIT);
    for cloud in &CLOUDS[..2] {
        tercet_tests::eventually("the cloud confirms the event", LIMIT, || {
            let output = cli.run(&["event", "confirm", "pay-1", "--tenant", "bank", "--cloud", cloud]);
            if output.code == 0 { Ok(()) } else { Err(output.stderr) }
        });
    }
    browser.sees("#level", "SEALED", LIMIT);
    assert_eq!(browser.run("return window.isSamePage", &[]), true);

    let file = cluster.scratch().join("pay-1.cert");
    let certificate = ui.get("events?tenant=bank&id=pay-1&download=certificate");
    assert_eq!(
        certificate.header("content-disposition"),
        "attachment; filename=\"pay-1.cert\"",
        "{}",
        certificate.text
    );
    std::fs::write(&file, certificate.bytes).unwrap();
    cli.run(&["verify", file.to_str().unwrap(), "--trust", cluster.data_dir().join("trust.json").to_str().unwrap()])
        .ok();
}

fn updates_keep_scroll_position_focus_and_input(cluster: &Cluster, ui: &Dashboard, browser: &Browser) {
    for number in 0..60 {
        cluster.submit("aws", &format!("filler-{number}"), &json!(number)).ok();
    }
    browser.open(&format!("{}events", ui.home));
    browser.sees("tbody tr", "filler-59", LIMIT);
    browser.tab_to("id");
    browser.press("half typed");
    browser.tab_to("filler-35");
    let state = "const it = document.activeElement;
        return [it.textContent, Math.round(it.getBoundingClientRect().top), scrollY > 0, document.querySelector('[name=id]').value]";
    let before = browser.run(state, &[]);
    assert_eq!((&before[2], &before[3]), (&json!(true), &json!("half typed")));
    cluster.submit("aws", "newest", &json!(1)).ok();
    browser.sees("tbody tr", "newest", LIMIT);
    assert_eq!(browser.run(state, &[]), before);
    browser.activate("Older");
    browser.sees("tbody", "filler-0", LIMIT);
}

fn users_text_stays_text(cluster: &Cluster, ui: &Dashboard, browser: &Browser) {
    let markup = "<script>window.ran=1</script>\"'><img src=x>&amp;";
    let text = format!("{markup}\u{202e}שלום\u{200f}{}", "W".repeat(188));
    cluster.submit("aws", &text, &json!({ &text: text })).ok();
    cluster.cli().json(&["tenant", "create", "odd"]);
    let file = cluster.scratch().join("odd.toml");
    std::fs::write(&file, "[[tenant]]\nname = \"odd\"\nmax_pending = 7\n").unwrap();
    cluster.cli().json(&["apply", "-f", file.to_str().unwrap(), "--why", &text]);
    let pages = [
        "events".to_owned(),
        format!("events?{}", query(&[("id", &text)])),
        "changes".to_owned(),
        "changes?kind=tenant&name=odd".to_owned(),
        format!("alerts?{}", query(&[("name", &text)])),
    ];
    for page in pages {
        browser.open(&format!("{}{page}", ui.home));
        browser.sees("main", &format!("{markup}\\u202eשלום"), LIMIT);
        assert_eq!(browser.run("return window.ran ?? 0", &[]), 0);
        browser.expect_no_faults();
    }
}

fn a_change_is_rolled_back(cluster: &Cluster, ui: &Dashboard, browser: &Browser) {
    let latest = || cluster.cli().json(&["history", "tenant", "odd"])["objects"][0].clone();
    let overtaken = ui.get("plan?action=roll-back&kind=tenant&name=odd&to=1");
    browser.open(&format!("{}changes", ui.home));
    browser.activate("odd");
    browser.sees("h1", "tenant odd", LIMIT);
    browser.activate("Roll back to version 1");
    browser.sees(".difference del", "max_pending = 7", LIMIT);
    assert_eq!(latest()["version"], 2, "a plan changes nothing");
    browser.tab_to("why");
    browser.press(format!("too low{ENTER}"));
    browser.sees("#notices", "the change is in force", LIMIT);
    browser.sees("#page h2", "Version 3", LIMIT);
    let now = latest();
    assert_eq!(
        (&now["by"], &now["why"], &now["spec"]["maxPending"]),
        (&json!("admin"), &json!("too low"), &json!(100_000))
    );

    let back = ui.post(&ui.origin, overtaken.plan(), "");
    assert!(ui.get(back.header("location")).text.contains("change_conflict"));
}

fn every_page_works_without(ui: &Dashboard, notice: &str) {
    for page in PAGES {
        let reply = ui.get(page);
        assert!(reply.status == 200 && reply.text.contains(notice), "{page}: {}: {}", reply.status, reply.text);
    }
}

fn the_outage_is_acknowledged(cluster: &Cluster, browser: &Browser) {
    // Each of the other two clouds raises it, and an acknowledgement covers those that it has seen.
    browser.activate("Alerts");
    browser.sees("#page", "Observed by azure", LIMIT);
    browser.sees("#page", "Observed by gcp", LIMIT);
    browser.tab_to("aws.unreachable");
    browser.activate("Acknowledge");
    browser.sees("h1", "Acknowledge aws.unreachable", LIMIT);
    browser.activate("Acknowledge");
    browser.sees("tbody", "acknowledged by admin", LIMIT);
    let listed = cluster.cli().json(&["alert", "list"]);
    assert!(listed["alerts"].as_array().unwrap().iter().any(|alert| alert["acknowledgedBy"] == "admin"), "{listed}");
    browser.expect_no_faults();
}
