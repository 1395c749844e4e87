//! A cloud lies, and the dashboard leads to the proof.

use crate::ui::LIMIT;
use crate::ui::browser::Browser;
use crate::ui::dashboard::Dashboard;
use serde_json::json;
use tercet_tests::liar::Deceived;

#[test]
fn the_evidence_against_a_liar_is_found_from_the_overview() {
    let Some(browser) = Browser::start() else { return };
    let lie = Deceived::start();
    let ui = Dashboard::start(&lie.cluster.cli(), &[]);
    lie.cluster.submit("gcp", "order-1", &json!("A")).ok();
    lie.submit_to_twin("order-1", &json!("B"));
    let contents =
        ["aws", "azure"].map(|cloud| lie.cluster.wait_level(cloud, "order-1", "FINAL", LIMIT)["contentHash"].clone());
    let page = ui.shows("events?id=order-1", "The clouds disagree about");
    assert!(
        contents.iter().all(|hash| page.contains(&format!("with content {:.12}", hash.as_str().unwrap()))),
        "{page}"
    );

    lie.heal();
    browser.open(&ui.second_link());
    browser.sees("#health", "gcp is convicted of lying", LIMIT);
    browser.activate("See the evidence");
    browser.sees("tbody .badge", "gcp", LIMIT);
    browser.expect_no_faults();

    let link = browser.run("return document.querySelector('tbody a').getAttribute('href')", &[]);
    let (file, trust) = (lie.cluster.scratch().join("lie.evidence"), lie.cluster.data_dir().join("trust.json"));
    std::fs::write(&file, ui.get(link.as_str().unwrap()).bytes).unwrap();
    let verified = lie.cluster.cli().json(&[
        "verify",
        file.to_str().unwrap(),
        "--trust",
        trust.to_str().unwrap(),
        "--expect",
        "evidence",
    ]);
    assert_eq!((&verified["kind"], &verified["cloud"]), (&json!("evidence"), &json!("gcp")));
}
