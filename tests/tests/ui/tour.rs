//! Every page with the sample shop of `tercet demo`, and the screenshots in the docs.

use crate::ui::LIMIT;
use crate::ui::browser::Browser;
use crate::ui::cluster::PAGES;
use crate::ui::dashboard::{Dashboard, printed};
use std::collections::{BTreeSet, VecDeque};
use std::path::Path;
use std::process::Command;
use std::time::Duration;
use tercet_tests::process::Reaper;
use tercet_tests::wait::check;
use tercet_tests::{Cli, eventually, slots};

/// Runs the demo, and calls `visit` with a browser that is signed in.
fn with_demo(visit: impl FnOnce(&Dashboard, &Browser, &Cli)) {
    let Some(browser) = Browser::start() else { return };
    let (_slot, folder) = (slots::small(), tercet_tests::folder::for_nodes());
    let (_reaper, data) = (Reaper::of(folder.path()), folder.path().join("demo"));
    let mut ui =
        Dashboard::of(Cli::offline().start(&["demo", "--no-open", "-o", "json", "--data-dir", data.to_str().unwrap()]));
    let cli = Cli::with_context(printed(&ui.process, "context", 1)[0].clone().into());
    browser.open(&ui.second_link());
    visit(&ui, &browser, &cli);
    ui.process.stop();
}

/// Parameters that select other data for the same kind of page, or its first tab.
const SAME_KIND: [&str; 14] = [
    "",
    "after",
    "before",
    "cloud",
    "device",
    "level",
    "month",
    "page",
    "q",
    "source",
    "tenant",
    "window",
    "tab=margins",
    "tab=replicas",
];

/// Links that differ only in the object that they name lead to the same kind of page.
fn kind_of(link: &str) -> String {
    let (path, query) = link.split_once('?').unwrap_or((link, ""));
    let selects_page = |pair: &str| pair.starts_with("tab=") || pair.starts_with("action=");
    let names =
        query.split('&').map(|pair| if selects_page(pair) { pair } else { pair.split('=').next().unwrap_or(pair) });
    let names = names.filter(|name| !SAME_KIND.contains(name));
    format!("{path} {:?}", names.collect::<BTreeSet<_>>())
}

#[test]
fn every_page_is_accessible_and_fits_its_window_and_a_role_is_handed_over() {
    with_demo(|ui, browser, cli| {
        let mut waiting = VecDeque::from(PAGES.map(str::to_owned));
        let (mut kinds, mut faults) = (waiting.iter().map(|page| kind_of(page)).collect::<BTreeSet<_>>(), Vec::new());
        while let Some(page) = waiting.pop_front() {
            let reply = ui.get(&page);
            if !reply.header("content-type").starts_with("text/html") || page.contains("download=") {
                continue;
            }
            faults.extend((reply.status != 200).then(|| format!("{page}: status {}", reply.status)));
            browser.open(&format!("{}{page}", ui.home));
            faults.extend(browser.faults());
            let links = browser
                .run("return [...document.querySelectorAll('main a')].map((it) => it.getAttribute('href'))", &[]);
            let links = links.as_array().unwrap().iter().map(|link| link.as_str().unwrap().trim_start_matches("./"));
            waiting
                .extend(links.filter(|link| !link.starts_with('#') && kinds.insert(kind_of(link))).map(str::to_owned));
        }
        assert!(faults.is_empty(), "{}", faults.join("\n"));
        assert!(kinds.len() >= 2 * PAGES.len(), "{kinds:?}");
        a_role_is_handed_over(ui, browser, cli);
    });
}

fn a_role_is_handed_over(ui: &Dashboard, browser: &Browser, cli: &Cli) {
    let holder = || cli.json(&["role", "show", "scheduler", "--tenant", "shop"])["holderIdentity"].clone();
    browser.open(&format!("{}leaders", ui.home));
    browser.activate("shop/scheduler");
    browser.sees("h1", "shop/scheduler", LIMIT);
    browser.sees("#page", "Hand over", LIMIT);
    let before = holder();
    browser.activate("Hand over");
    browser.sees("main", "Nothing has changed yet", LIMIT);
    browser.activate("Hand over");
    browser.sees("#notices .ok", "scheduler", LIMIT);
    let after = holder();
    assert!(after.is_string() && after != before, "{before} and then {after}");
    browser.sees(".stats", after.as_str().unwrap(), LIMIT);
}

#[test]
#[ignore = "writes docs/images; run it with `just screenshots`"]
fn screenshots() {
    with_demo(|ui, browser, _| {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/images");
        std::fs::create_dir_all(&folder).unwrap();
        let shoot = |name: &str, page: &str, scheme: &str| {
            let file = folder.join(format!("{name}.png"));
            browser.emulate(1360, scheme);
            browser.open(&format!("{}{page}", ui.home));
            browser.screenshot(&file, 1400);
            let shrunk =
                Command::new("pngquant").args(["--force", "--strip", "--nofs", "--ext", ".png"]).arg(&file).status();
            assert!(shrunk.expect("pngquant is installed").success());
        };
        // The chart needs some history, and the services time to start.
        eventually("the shop has run for a while", Duration::from_secs(300), || {
            let page = ui.get("").text;
            check(page.contains("<div class=\"axis\"><span>2 min ago"), || page)
        });
        shoot("overview", "", "light");
        shoot("service", "services?name=shop%2Fweb", "light");
        shoot("event", "events?tenant=shop&id=order-10", "light");
        ui.confirm("plan?action=control&cloud=azure&id=kill", "");
        ui.shows("", "azure.down");
        shoot("outage", "", "dark");
    });
}
