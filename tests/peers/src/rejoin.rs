//! A member that lost its disk rejoins under full client load.

use crate::report::Report;
use crate::table::Row;
use crate::tercet::{self, Events};
use crate::{BATCHES, grow, progress, started};
use anyhow::{Result, ensure};
use std::time::{Duration, Instant};
use tercet_tests::Cluster;

/// The load goes on in stretches of so many seconds until the member has caught up.
const STRETCH_S: u64 = 20;
const LIMIT: Duration = Duration::from_secs(3600);
/// Events are this small while a large ledger is filled, in bytes: how many they are counts, and the disk has to hold five copies.
const SMALL_PAYLOAD_BYTES: usize = 32;
/// Of aws, azure and gcp, whose member is lost.
const FIVE_NODES: [usize; 3] = [1, 1, 3];

/// A ledger of so many events in five nodes: how it grows, how a member comes back to it that lost its disk, and how all start.
pub fn large(events: u64, report: &mut Report) -> Result<()> {
    let mut cluster = started("Tercet", || Cluster::with_nodes(FIVE_NODES))?;
    let load = Events {
        clients: BATCHES.0,
        batch: BATCHES.1,
        payload_bytes: SMALL_PAYLOAD_BYTES,
        seconds: STRETCH_S,
        rate: None,
        sealed: false,
    };
    report.extend(grow::fill(&cluster, load, events)?.rows());
    report.add(measure(&mut cluster, load)?);
    report.add(grow::restart(&mut cluster));
    Ok(())
}

/// Full load while a member of three that lost its disk comes back, against the load just before.
pub fn measure(cluster: &mut Cluster, load: Events) -> Result<Row> {
    let load = Events { seconds: STRETCH_S, ..load };
    progress("Tercet, full load before a member loses its disk");
    let whole = Duration::from_secs(STRETCH_S);
    let before = tercet::bench(cluster, load, None)?.mean(Duration::ZERO, whole);
    let node = cluster.wipe_follower("gcp");
    let leader = cluster.leader("gcp");
    let begun = Instant::now();
    cluster.run(&node);
    let (mut took, mut weighted, mut time) = (None, 0.0, 0.0);
    while took.is_none() {
        ensure!(begun.elapsed() < LIMIT, "{node} is not back after an hour");
        progress(&format!("Tercet, {node} has lost its disk and is back since {:.0} s", begun.elapsed().as_secs_f64()));
        let stretch = Instant::now();
        let measured = tercet::bench_while(cluster, load, None, Duration::ZERO, |cluster| {
            while took.is_none() && stretch.elapsed().as_secs() < STRETCH_S {
                took = cluster.has_caught_up(&node, &leader).then(|| begun.elapsed());
                std::thread::sleep(Duration::from_millis(200));
            }
        })?;
        // Once the member is back the cluster is whole again.
        let away = took.map_or(whole, |took| begun + took - stretch).min(whole);
        let rate = measured.mean(Duration::ZERO, away) / before;
        progress(&format!("Tercet, {rate:.2} of the throughput before"));
        (weighted, time) = (weighted + rate * away.as_secs_f64(), time + away.as_secs_f64());
    }
    let ratio = weighted / time;
    let seconds = took.map_or(0.0, |took| took.as_secs_f64());
    let snapshots = cluster.output_of(&node).matches("fetching a snapshot").count();
    let measured = format!("{ratio:.2}, back after {seconds:.0} s and {snapshots} snapshots");
    let what = "full load while a member that lost its disk comes back, against before";
    Ok(Row {
        key: Some("throughput_while_a_member_rejoins"),
        ratio: Some(ratio),
        ..Row::plain(what, measured, "at least 0.8").judged(ratio >= 0.8)
    })
}
