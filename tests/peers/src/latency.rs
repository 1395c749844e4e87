//! Latency from one client to full load, against etcd; certificates; and the loss of a cloud. Three clouds of one node.

use crate::etcd::Etcd;
use crate::report::Report;
use crate::table::Row;
use crate::tercet::{self, Events};
use crate::{BATCHES, CLIENTS, Cli, Point, progress, started};
use anyhow::{Context, Result};
use std::time::Duration;
use tercet_bench::load::Load;
use tercet_tests::Cluster;
use tokio::runtime::Runtime;

/// Loads along the plot.
const SWEEP: [u32; 5] = [1, 4, 16, 64, 256];
const SWEEP_BATCHES: [u32; 4] = [1, 2, 4, 16];
/// How often a certificate is verified.
const VERIFICATIONS: u32 = 200;
/// How long after a kill a cloud's loss may show.
const SETTLE: Duration = Duration::from_secs(1);
/// A run at half load counts if it reaches this share of the rate that was asked for.
const HALF_LOAD_REACHED: f64 = 0.95;

struct Peer {
    points: Vec<Point>,
    /// p99 against p50 at half load.
    spread: f64,
}

pub fn measure(cli: &Cli, runtime: &Runtime, report: &mut Report) -> Result<()> {
    let seconds = (cli.duration.as_secs() / 4).max(2);
    let peer = runtime.block_on(etcd(cli, Duration::from_secs(seconds)))?;
    let mut cluster = started("Tercet", Cluster::small)?;
    let events = |clients, batch| Events { seconds, ..Events::full(cli, (clients, batch)) };
    let sweep = |loads: &[u32], batch| {
        let point = |clients: &u32| {
            progress(&format!("Tercet, {clients} clients, {batch} events per request"));
            let measured = tercet::bench(&cluster, events(*clients, batch), None)?;
            Ok((measured.per_second(), measured.latency("p50")))
        };
        loads.iter().map(point).collect::<Result<Vec<Point>>>()
    };
    let singles = sweep(&SWEEP, 1)?;
    let (alone, full) = (singles[0].1, singles[SWEEP.len() - 1].0);
    let what = "One client, submit to FINAL, p50, against a put".into();
    report.add(Row::at_most("put_latency_p50", what, (alone, peer.points[0].1, "ms"), 3.0));
    report.etcd.insert("p50Ms", peer.points[0].1);
    let sealed = tercet::bench(&cluster, Events { sealed: true, ..events(1, 1) }, None)?;
    let behind = (sealed.latency("p50") - alone).max(0.0);
    report.add(Row::plain("FINAL to SEALED, p50", format!("{behind:.1} ms"), "-"));

    progress("Tercet, half load");
    let rate = ((full / 2.0) as u64).max(1);
    let half = tercet::bench(&cluster, Events { rate: Some(rate), ..events(CLIENTS, 1) }, None)?;
    let what = format!("p99 against p50 at half load (etcd: {:.1})", peer.spread);
    let mut steady =
        Row::at_most("p99_to_p50_at_half_load", what, (half.latency("p99"), half.latency("p50"), "ms"), 4.0);
    // A cluster that falls behind has a long median, and then the ratio says nothing.
    let reached = half.per_second() / rate as f64;
    if reached < HALF_LOAD_REACHED {
        steady.measured += &format!(", but only {:.0} % of that load", 100.0 * reached);
        steady = steady.judged(false);
    }
    report.add(steady);

    report.sweep = vec![
        ("etcd, 3 nodes: puts".into(), peer.points),
        ("Tercet, 3 clouds of 1 node: single events".into(), singles),
        (format!("Tercet, 3 clouds of 1 node: batches of {}", BATCHES.1), sweep(&SWEEP_BATCHES, BATCHES.1)?),
    ];
    report.extend(certificate(&cluster)?);
    without_one_cloud(cli, &mut cluster, report)
}

async fn etcd(cli: &Cli, duration: Duration) -> Result<Peer> {
    let etcd = Etcd::start(None).await?;
    let load = |clients, rate| Load { clients, weight: 1, duration, rate };
    let mut points = Vec::new();
    for (clients, run) in SWEEP.into_iter().zip(["s1", "s4", "s16", "s64", "s256"]) {
        progress(&format!("etcd, {clients} clients"));
        let measured = etcd.puts(load(clients, None), cli.payload_bytes, run).await?;
        points.push((measured.per_second(), measured.latency_ms().p50));
    }
    progress("etcd, half load");
    let rate = points[SWEEP.len() - 1].0 / 2.0;
    let half = etcd.puts(load(CLIENTS, Some(rate)), cli.payload_bytes, "half").await?.latency_ms();
    Ok(Peer { points, spread: half.p99 / half.p50 })
}

fn without_one_cloud(cli: &Cli, cluster: &mut Cluster, report: &mut Report) -> Result<()> {
    progress("Tercet, one cloud is killed");
    let kill = cli.duration / 2;
    let killed = tercet::bench_while(cluster, Events::full(cli, (CLIENTS, 1)), None, kill, |cluster| {
        cluster.kill_cloud("gcp");
    })?;
    // The program takes a moment to start, so the kill comes a little before its time.
    let begun = Duration::from_millis(500);
    let ratio = killed.mean(kill + SETTLE, cli.duration) / killed.mean(begun, kill.saturating_sub(begun));
    let what = "Throughput 1 s after one cloud is killed (which frees CPU), against before";
    let row = Row::plain(what, format!("{ratio:.2}"), "at least 0.9").judged(ratio >= 0.9);
    report.add(Row { key: Some("throughput_without_one_cloud"), ratio: Some(ratio), ..row });
    report.raw.insert("killed", killed.0);
    Ok(())
}

/// Size of a certificate, and how long its verification takes.
fn certificate(cluster: &Cluster) -> Result<[Row; 2]> {
    let (cli, file) = (cluster.cli(), cluster.scratch().join("bench.cert"));
    let path = file.to_str().context("a path that is text")?;
    cli.json(&["event", "submit", "--id", "bench-certificate", "--payload", "1", "--wait", "sealed"]);
    cli.run(&["event", "certificate", "bench-certificate", "--out", path]).ok();
    let bytes = std::fs::read(&file)?;
    let trust = std::fs::read(cluster.data_dir().join("trust.json"))?;
    let trust = ::tercet::verify::read_trust(&trust, None)?;
    let begun = std::time::Instant::now();
    for _ in 0..VERIFICATIONS {
        ::tercet::verify::verify(&bytes, &trust)?;
    }
    let ms = begun.elapsed().as_secs_f64() * 1000.0 / f64::from(VERIFICATIONS);
    Ok([
        Row::plain("Certificate size", format!("{} bytes", bytes.len()), "6144 bytes").judged(bytes.len() <= 6144),
        Row::plain("Certificate verification", format!("{ms:.2} ms"), "2 ms").judged(ms <= 2.0),
    ])
}
