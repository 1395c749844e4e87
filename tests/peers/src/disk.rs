//! The bytes of a node's state per event: with auditing, and after a retention has erased the events.

use crate::report::Report;
use crate::table::Row;
use crate::tercet::Events;
use crate::{BATCHES, Cli, grow, progress, started};
use anyhow::{Result, anyhow, ensure};
use serde_json::{Value, json};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::{Duration, Instant};
use tercet_tests::{CLOUDS, Cluster};

const EVENTS: u64 = 114_000;
/// A node frees disk space after at most a minute without load, but not within two minutes of the last time.
const REST: Duration = Duration::from_secs(190);
/// Waiting for the clouds fails once they have made no progress for this long.
const STALLED: Duration = Duration::from_secs(600);
/// The time added for each stored event. A renewed cloud fetches the logs before its count grows, and passes over the audit log afterwards.
const STALLED_US_PER_EVENT: u64 = 200;
const YEAR_S: u64 = 365 * 86_400;

pub fn measure(cli: &Cli, report: &mut Report) -> Result<()> {
    let plain =
        |cluster: &Cluster| Ok(grow::fill(cluster, Events { seconds: 2, ..Events::full(cli, BATCHES) }, EVENTS)?.sent);
    let usage = |cluster: &Cluster| {
        cluster.cli().run(&["bench", "usage", "--events", &EVENTS.to_string(), "--plain-events", "1"]).ok();
        Ok(EVENTS)
    };
    // Sizes do not depend on timing, and most of the time is spent waiting, so the two clusters run together.
    let (plain, usage) = std::thread::scope(|scope| {
        let usage = scope.spawn(|| live_and_erased(usage));
        (live_and_erased(plain), usage.join().unwrap_or_else(|_| Err(anyhow!("see the message above"))))
    });
    let ([live, erased], [live_usage, erased_usage]) = (plain?, usage?);
    let row = |what, bytes: u64, goal: Option<u64>| {
        let row = Row::plain(what, format!("{bytes} bytes"), &goal.map_or("-".into(), |it| format!("at most {it}")));
        Row { met: goal.map(|goal| bytes <= goal), ..row }
    };
    report.extend([
        row("State per live event, with auditing", live, Some(900)),
        row("State per event that a retention has erased", erased, Some(160)),
        row("State per live usage event of 10,000 customers, with their counters", live_usage, None),
        row("State per erased usage event, with those counters", erased_usage, None),
    ]);
    Ok(())
}

fn live_and_erased(send: impl FnOnce(&Cluster) -> Result<u64>) -> Result<[u64; 2]> {
    let cluster = started("Tercet", Cluster::small)?;
    retain(&cluster, Duration::from_secs(YEAR_S))?;
    let events = send(&cluster)?;
    cluster.cli().run(&["audit", "snapshot", "--timeout", "10m"]).ok();
    let live = state_at_rest(&cluster);
    retain(&cluster, Duration::from_secs(1))?;
    wait_erased(&cluster, events)?;
    Ok([live, state_at_rest(&cluster)].map(|bytes| bytes / events))
}

/// Declares how long the benchmark's events are kept.
pub fn retain(cluster: &Cluster, keep: Duration) -> Result<()> {
    let file = cluster.scratch().join("retention.json");
    let retention = json!({ "name": "default/events", "keep": format!("{}s", keep.as_secs()), "allow_short": true });
    std::fs::write(&file, json!({ "retention": [retention] }).to_string())?;
    cluster.cli().run(&["apply", "-f", &file.display().to_string(), "--yes"]).ok();
    Ok(())
}

/// Waits until every cloud has erased this many events, and they are in no file.
pub fn wait_erased(cluster: &Cluster, events: u64) -> Result<()> {
    until("events are erased", events, || {
        let output = cluster.cli().run(&["event", "erasure", "-o", "json"]);
        let status: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
        let erased =
            (0..CLOUDS.len()).map(|at| status["clouds"][at]["erased"].as_u64().unwrap_or(0)).min().unwrap_or(0);
        (erased, erased >= events && status["gone"] == true)
    })?;
    Ok(())
}

/// Polls a count that grows, until `look` says that it is done. Returns the last count.
pub fn until(what: &str, stored: u64, look: impl Fn() -> (u64, bool)) -> Result<u64> {
    let (mut last, mut since, mut told) = (0, Instant::now(), Instant::now());
    loop {
        let (count, is_done) = look();
        if is_done {
            return Ok(count);
        }
        if std::mem::replace(&mut last, count) != count {
            since = Instant::now();
        }
        let limit = STALLED + Duration::from_micros(stored * STALLED_US_PER_EVENT);
        ensure!(since.elapsed() < limit, "only {count} {what}, and no more for {} s", limit.as_secs());
        if told.elapsed().as_secs() >= 10 {
            progress(&format!("{count} {what}"));
            told = Instant::now();
        }
        std::thread::sleep(Duration::from_millis(500));
    }
}

fn state_at_rest(cluster: &Cluster) -> u64 {
    progress(&format!("waiting {} s for the nodes to free disk space", REST.as_secs()));
    std::thread::sleep(REST);
    largest(cluster, "state")
}

/// The allocated size of a folder of a node, at the cloud of one node where it is largest.
pub fn largest(cluster: &Cluster, folder: &str) -> u64 {
    let of = |cloud| size(&cluster.data_dir().join(format!("nodes/{cloud}-1/{folder}")));
    CLOUDS.into_iter().map(of).max().unwrap_or(0)
}

fn size(folder: &Path) -> u64 {
    let entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
    let of = |entry: std::fs::DirEntry| match entry.metadata() {
        Ok(metadata) if metadata.is_dir() => size(&entry.path()),
        Ok(metadata) => metadata.blocks() * 512,
        Err(_) => 0,
    };
    entries.map(of).sum()
}
