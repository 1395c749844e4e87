//! How fast pages load over a large cluster, and what open tabs cost the nodes. Run it with
//! `cargo test --release -p tercet-tests --test ui -- --ignored --nocapture benchmark`. `SERVICES` and `EVENTS` set the size.

use crate::cluster::PAGES;
use crate::dashboard::Dashboard;
use serde_json::json;
use std::time::{Duration, Instant};
use tercet_tests::{CLOUDS, Cluster};

const PAGE_LIMIT: Duration = Duration::from_millis(500);
/// How many times each tab refreshes, once a second.
const ROUNDS: u32 = 15;

#[test]
#[ignore = "a benchmark"]
fn pages_load_fast_and_tabs_add_no_load() {
    let size = |name: &str, usual: usize| std::env::var(name).map_or(usual, |size| size.parse().unwrap());
    let cluster = Cluster::small();
    fill(&cluster, size("SERVICES", 10_000), size("EVENTS", 1_000_000));
    let ui = Dashboard::start(&cluster.cli(), &[]);
    ui.shows("", "id=\"health\"");
    let mut slow = Vec::new();
    for page in PAGES.into_iter().chain(["events?level=PENDING", "changes?by=clouds", "alerts?tab=history"]) {
        let [first, again] = [(); 2].map(|()| {
            let begun = Instant::now();
            assert_eq!(ui.get(page).status, 200, "{page}");
            begun.elapsed()
        });
        println!("{page:<22} first {:>5} ms, again {:>5} ms", first.as_millis(), again.as_millis());
        slow.extend((first.max(again) > PAGE_LIMIT).then_some(page));
    }
    // The first run lets the sources of the pages above go idle.
    let [_, one, hundred] = [1, 1, 100].map(|tabs| requests_per_second(&cluster, &ui, tabs));
    println!("requests to the nodes per second: {one:.1} with one tab, {hundred:.1} with 100");
    assert!(slow.is_empty(), "slower than {PAGE_LIMIT:?}: {slow:?}");
    assert!(hundred <= one * 1.1);
}

fn fill(cluster: &Cluster, services: usize, count: usize) {
    let [declared, lines] = ["services.toml", "events.jsonl"].map(|name| cluster.scratch().join(name));
    let service =
        |number| format!("[[service]]\nname = \"default/s{number}\"\ntier = \"bronze\"\nimage = \"shop:1\"\n");
    let device = |cloud| format!("[[device]]\nname = \"in-{cloud}\"\ncloud = \"{cloud}\"\n");
    std::fs::write(&declared, CLOUDS.map(device).into_iter().chain((0..services).map(service)).collect::<String>())
        .unwrap();
    let event = |id: usize| {
        format!("{}\n", json!({ "specversion": "1.0", "id": id.to_string(), "source": "/bench", "type": "order" }))
    };
    std::fs::write(&lines, (0..count).map(event).collect::<String>()).unwrap();
    cluster.cli().json(&["event", "import", lines.to_str().unwrap(), "--wait", "sealed"]);
    cluster.cli().json(&["apply", "-f", declared.to_str().unwrap(), "--timeout", "10m"]);
}

fn requests_per_second(cluster: &Cluster, ui: &Dashboard, tabs: u32) -> f64 {
    let served = || -> f64 {
        let metrics =
            CLOUDS.map(|cloud| cluster.api().get(&format!("{}/metrics", cluster.leader_url(cloud))).send().text());
        let counters =
            metrics.iter().flat_map(|text| text.lines()).filter(|line| line.starts_with("tercet_http_requests_total"));
        counters.map(|line| line.rsplit(' ').next().unwrap().parse::<f64>().unwrap()).sum()
    };
    let (before, begun) = (served(), Instant::now());
    for request in 0..ROUNDS * tabs {
        assert_eq!(ui.get("services").status, 200);
        std::thread::sleep(
            (begun + Duration::from_secs(1) * (request + 1) / tabs).saturating_duration_since(Instant::now()),
        );
    }
    let rate = (served() - before) / begun.elapsed().as_secs_f64();
    assert!(rate > 0.0, "the nodes count no requests");
    rate
}
