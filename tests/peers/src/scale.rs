//! The cost of many objects: services that never change, and the statistics of many queues. Three clouds of one node.

use crate::report::Report;
use crate::table::Row;
use crate::tercet::{self, Events};
use crate::{BATCHES, Cli, progress, started};
use anyhow::{Result, ensure};
use std::time::{Duration, Instant};
use tercet_tests::{CLOUDS, Cluster, eventually};

const COUNT: usize = 10_000;
const DEVICES: usize = 150;
const PLACING: Duration = Duration::from_secs(600);
/// Controllers have work that recurs every 10 s, so idle CPU is measured over two such periods, after one.
const PERIOD: Duration = Duration::from_secs(10);

pub fn measure(cli: &Cli, report: &mut Report) -> Result<()> {
    report.add(idle_services()?);
    report.add(queue_stats(cli)?);
    Ok(())
}

fn apply(cluster: &Cluster, text: &str) -> Result<()> {
    let file = cluster.scratch().join("bench.toml");
    std::fs::write(&file, text)?;
    cluster.cli().run(&["apply", "-f", &file.to_string_lossy()]).ok();
    Ok(())
}

/// Each service has three replicas. The devices have no agents, so the figure is the controllers' own.
fn idle_services() -> Result<Row> {
    progress(&format!("Tercet, placing {COUNT} services"));
    let cluster = started("Tercet", Cluster::small)?;
    let device = |at: usize| {
        let (cloud, asn) = (CLOUDS[at % 3], 64_512 + at);
        let (tee, state) = [("amd-sev-snp", "NY"), ("intel-tdx", "TX"), ("arm-cca", "WA")][at % 3];
        let declared = format!("{{ asn = {asn}, tee = '{tee}', country = 'US', state = '{state}' }}");
        format!("[[device]]\nname = 'd{at}'\ncloud = '{cloud}'\ndeclared = {declared}\n")
    };
    let tier = "[[tier]]\nname = 'bench'\nlike = 'gold'\nevidence = 'declared'\n".to_owned();
    apply(&cluster, &(0..DEVICES).map(device).chain([tier]).collect::<String>())?;
    let service = |at| format!("[[service]]\nname = 'default/s{at}'\ntier = 'bench'\n");
    apply(&cluster, &(0..COUNT).map(service).collect::<String>())?;
    eventually("all services are placed", PLACING, || {
        std::thread::sleep(Duration::from_secs(2));
        let placed = cluster.cli().json(&["get", "placement"])["objects"].as_array().map_or(0, Vec::len);
        if placed == COUNT { Ok(()) } else { Err(format!("{placed} are")) }
    });
    progress("Tercet, idle");
    std::thread::sleep(PERIOD);
    let percent = 100.0 * tercet::cores_used(&cluster, 2 * PERIOD);
    let what = format!("{COUNT} placed services that never change: CPU of three nodes");
    Ok(Row::plain(&what, format!("{percent:.1} % of a core"), "at most 5 %").judged(percent <= 5.0))
}

/// Their homes are spread over the clouds, and events keep the machine busy.
fn queue_stats(cli: &Cli) -> Result<Row> {
    progress(&format!("Tercet, statistics of {COUNT} queues"));
    let mut cluster = started("Tercet", Cluster::small)?;
    let queue = |at: usize| format!("[[queue]]\nname = 'default/q{at}'\nhome = '{}'\n", CLOUDS[at % 3]);
    apply(&cluster, &(0..COUNT).map(queue).collect::<String>())?;
    let (mut listed, mut seconds) = (0, 0.0);
    let load = Events { seconds: 15, ..Events::full(cli, BATCHES) };
    tercet::bench_while(&mut cluster, load, None, Duration::from_secs(1), |cluster| {
        let begun = Instant::now();
        let output = cluster.cli().run(&["queue", "stats", "-o", "json"]);
        seconds = begun.elapsed().as_secs_f64();
        listed = output.ok().json()["queues"].as_array().map_or(0, Vec::len);
    })?;
    ensure!(listed == COUNT, "`tercet queue stats` lists {listed} of {COUNT} queues");
    let what = format!("`tercet queue stats` over {COUNT} queues, under full load of events");
    Ok(Row::plain(&what, format!("{seconds:.1} s"), "at most 1 s").judged(seconds <= 1.0))
}
