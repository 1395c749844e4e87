//! Ledger growth: submits batches at full load until the ledger holds a given number of events, then restarts.

use crate::report::Report;
use crate::table::Row;
use crate::tercet::{self, Events};
use crate::{BATCHES, Cli, Point, started};
use anyhow::{Context, Result};
use std::path::Path;
use std::time::Instant;
use tercet_tests::Cluster;

/// How long one stretch of load lasts.
const STRETCH_S: u64 = 10;

/// How a ledger grew.
pub struct Grown {
    /// Events held, and FINAL events per second there.
    pub course: Vec<Point>,
    rss_mib: f64,
    held: u64,
    stretch_s: u64,
}

pub fn measure(cli: &Cli, events: u64, report: &mut Report) -> Result<()> {
    let mut cluster = started("Tercet", Cluster::small)?;
    let payload_bytes = cli.payload_bytes;
    let load = Events { seconds: STRETCH_S, ..Events::full(cli, BATCHES) };
    let grown = fill(&cluster, load, events)?;
    report.extend(grown.rows());
    let folders = ["aws-1", "azure-1", "gcp-1"].map(|node| cluster.data_dir().join("nodes").join(node));
    let fullest = folders.iter().max_by_key(|folder| size(folder)).expect("there are three");
    let [all, log] = [fullest.clone(), fullest.join("raft")]
        .map(|folder| size(&folder) as f64 / (grown.held * payload_bytes as u64) as f64);
    report.add(restart(&mut cluster));
    let measured = format!("{all:.1}, of it {log:.1} the Raft log");
    let disk = Row::plain("disk of a node for each byte of payload", measured, "3 after purging");
    report.add(disk.judged(all - log <= 3.0));
    report.growth = grown.course;
    Ok(())
}

/// Full load until the ledger holds so many events.
pub fn fill(cluster: &Cluster, load: Events, events: u64) -> Result<Grown> {
    let mut grown = Grown { course: Vec::new(), rss_mib: 0.0, held: 0, stretch_s: load.seconds };
    while grown.held < events {
        let measured = tercet::bench(cluster, load, None)?;
        let before = grown.held;
        let status = cluster.status("aws-1").map_err(anyhow::Error::msg)?;
        grown.held = status["counts"]["events"].as_u64().context("a count")?;
        grown.rss_mib = grown.rss_mib.max(measured.rss_mib());
        grown.course.push(((before + grown.held) as f64 / 2.0, measured.per_second()));
        crate::progress(&format!("a growing ledger: {} events, {:.0} a second", grown.held, measured.per_second()));
    }
    Ok(grown)
}

/// How long all clouds take from a stop to being ready.
pub fn restart(cluster: &mut Cluster) -> Row {
    cluster.stop();
    let begun = Instant::now();
    cluster.start_until("Ready after");
    let seconds = begun.elapsed().as_secs_f64();
    Row::plain("start to ready with it, all three clouds", format!("{seconds:.1} s"), "5 s").judged(seconds <= 5.0)
}

fn size(folder: &Path) -> u64 {
    let entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
    let of = |entry: std::fs::DirEntry| match entry.metadata() {
        Ok(metadata) if metadata.is_dir() => size(&entry.path()),
        Ok(metadata) => metadata.len(),
        Err(_) => 0,
    };
    entries.map(of).sum()
}

impl Grown {
    pub fn rows(&self) -> Vec<Row> {
        let (Some((_, first)), Some((_, last))) = (self.course.first(), self.course.last()) else { return Vec::new() };
        let Self { held, stretch_s, rss_mib, .. } = self;
        let what =
            format!("FINAL events/s with {held} events in the ledger, against the empty one ({stretch_s} s each)");
        vec![
            Row {
                key: Some("throughput_of_a_grown_ledger"),
                ratio: Some(last / first),
                ..Row::plain(&what, format!("{last:.0} against {first:.0} /s"), "at least 0.9")
                    .judged(last / first >= 0.9)
            },
            Row::plain("the largest memory of a node on the way", format!("{rss_mib:.0} MiB"), "512 MiB")
                .judged(*rss_mib <= 512.0),
        ]
    }
}
