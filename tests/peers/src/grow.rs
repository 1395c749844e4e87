//! Ledger growth: submits batches at full load until the ledger holds a given number of events, then restarts it and
//! renews a cloud.

use crate::report::Report;
use crate::table::Row;
use crate::tercet::{self, Events};
use crate::{BATCHES, Cli, Point, disk, started};
use anyhow::{Context, Result, ensure};
use std::process::Command;
use std::time::Instant;
use tercet_tests::{Cluster, programs};

/// How long one stretch of load lasts.
const STRETCH_S: u64 = 10;

/// How a ledger grew.
pub struct Grown {
    /// Events held, and FINAL events per second there.
    pub course: Vec<Point>,
    rss_mib: f64,
    /// The events that became FINAL, whether or not a retention has erased them since.
    pub sent: u64,
    stretch_s: u64,
}

pub fn measure(cli: &Cli, events: u64, report: &mut Report) -> Result<()> {
    let mut cluster = started("Tercet", Cluster::small)?;
    let load = Events { seconds: STRETCH_S, ..Events::full(cli, BATCHES) };
    if let Some(keep) = cli.keep {
        disk::retain(&cluster, keep)?;
    }
    let grown = fill(&cluster, load, events)?;
    report.extend(grown.rows());
    if cli.keep.is_some() {
        let begun = Instant::now();
        disk::wait_erased(&cluster, grown.sent)?;
        let seconds = format!("{:.0} s", begun.elapsed().as_secs_f64());
        report.add(Row::plain("from the end of that load until all its events are erased", seconds, "-"));
    }
    let [all, log] = ["", "raft"].map(|folder| disk::largest(&cluster, folder) as f64 / grown.sent as f64);
    let measured = format!("{:.0} bytes, and {log:.0} in the Raft log and the checkpoint file", all - log);
    report.add(Row::plain("state of a node for each event, before it frees disk space", measured, "-"));
    report.add(restart(&mut cluster));
    let begun = renew(&mut cluster)?;
    match cli.keep {
        Some(_) => disk::wait_erased(&cluster, grown.sent)?,
        None => report.add(fetch_payloads(&cluster, &grown)?),
    }
    let seconds = begun.elapsed().as_secs_f64();
    let measured = format!("{seconds:.0} s, {:.0} events/s", grown.sent as f64 / seconds);
    report.add(Row::plain("renewing a cloud with it", measured, "-"));
    report.growth = grown.course;
    Ok(())
}

/// Deletes the state of a cloud and renews it. Returns the time at which the cluster was started again.
fn renew(cluster: &mut Cluster) -> Result<Instant> {
    cluster.stop();
    for lost in ["raft", "state"] {
        std::fs::remove_dir_all(cluster.data_dir().join("nodes/gcp-1").join(lost))?;
    }
    let mut command = Command::new(programs::tercetd());
    command.args(["renew", "--cloud", "gcp", "--config"]).arg(cluster.data_dir().join("cluster.toml"));
    let renewed = command.output()?;
    ensure!(renewed.status.success(), "{}", String::from_utf8_lossy(&renewed.stderr));
    let begun = Instant::now();
    cluster.start_until("gcp-1");
    Ok(begun)
}

/// Waits until the renewed cloud has every event. The rate leaves out the first tenth, which waits for the logs.
fn fetch_payloads(cluster: &Cluster, grown: &Grown) -> Result<Row> {
    let wait_for = |events| {
        disk::until("events are SEALED at the renewed cloud", grown.sent, || {
            let sealed = cluster.status("gcp-1").ok().and_then(|it| it["counts"]["sealed"].as_u64()).unwrap_or(0);
            (sealed, sealed >= events)
        })
    };
    let (first, begun) = (wait_for(grown.sent / 10)?, Instant::now());
    let fetched = (wait_for(grown.sent)? - first) as f64 / begun.elapsed().as_secs_f64();
    let accepted = grown.course.iter().map(|(_, rate)| rate).sum::<f64>() / grown.course.len() as f64;
    let what = "A renewed cloud fetches payloads, against the rate at which the cluster accepted them";
    Ok(Row::ratio("payloads_of_a_renewed_cloud", what.into(), (fetched, accepted, "/s"), 1.0))
}

/// Full load until the ledger holds so many events.
pub fn fill(cluster: &Cluster, load: Events, events: u64) -> Result<Grown> {
    let mut grown = Grown { course: Vec::new(), rss_mib: 0.0, sent: 0, stretch_s: load.seconds };
    while grown.sent < events {
        let measured = tercet::bench(cluster, load, None)?;
        let (before, rate, rss_mib) = (grown.sent, measured.per_second(), measured.rss_mib());
        grown.sent += measured.0["events"].as_u64().context("a count")?;
        grown.rss_mib = grown.rss_mib.max(rss_mib);
        grown.course.push(((before + grown.sent) as f64 / 2.0, rate));
        crate::progress(&format!("a growing ledger: {} events, {rate:.0} a second, {rss_mib:.0} MiB", grown.sent));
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

impl Grown {
    pub fn rows(&self) -> Vec<Row> {
        let (Some((_, first)), Some((_, last))) = (self.course.first(), self.course.last()) else { return Vec::new() };
        let Self { sent, stretch_s, rss_mib, .. } = self;
        let what =
            format!("FINAL events/s with {sent} events in the ledger, against the empty one ({stretch_s} s each)");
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
