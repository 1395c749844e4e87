//! Throughput against etcd, like for like: batches against transactions of as many puts, and single events against single puts.

use crate::etcd::Etcd;
use crate::report::Report;
use crate::table::Row;
use crate::tercet::{self, Events};
use crate::{BATCHES, CLIENTS, Cli, progress, started};
use anyhow::Result;
use std::time::Duration;
use tercet_bench::load::Load;
use tercet_tests::Cluster;
use tokio::runtime::Runtime;

/// etcd is measured before and after Tercet. If its rate changes by more than this, the machine was busy with other work.
const QUIET: f64 = 0.15;
/// Clients that overload the cluster, and for how many seconds.
const OVERLOAD: (u32, u64) = (768, 12);
/// The steady rate leaves out the first of this many parts of a run. In it, every client builds its first batch, and
/// the queues fill.
const PARTS: u32 = 3;

/// Puts per second.
struct Peer {
    single: f64,
    batched: f64,
    rss_mib: f64,
}

pub fn measure(cli: &Cli, runtime: &Runtime, report: &mut Report) -> Result<()> {
    let peer = runtime.block_on(etcd(cli))?;
    report.etcd.extend([
        ("putsPerSecond", peer.single),
        ("putsPerSecondInTransactions", peer.batched),
        ("rssMib", peer.rss_mib),
    ]);
    for is_small in [true, false] {
        clouds(cli, &peer, is_small, report)?;
    }
    progress("etcd, single puts again");
    let again = runtime.block_on(async {
        let etcd = Etcd::start(None).await?;
        etcd.puts(load(cli, (CLIENTS, 1)), cli.payload_bytes, "again").await
    })?;
    let (again, first) = (again.per_second(), peer.single);
    let is_quiet = (again / first - 1.0).abs() <= QUIET;
    if !is_quiet {
        eprintln!(
            "warning: etcd's rate has changed during the run; if the machine is busy with other work, measure again"
        );
    }
    let what = "etcd's single puts after these runs, against before";
    let row = Row::plain(what, format!("{again:.0} against {first:.0} /s"), &format!("within {QUIET} of 1"));
    report.add(Row { ratio: Some(again / first), ..row }.judged(is_quiet));
    Ok(())
}

fn load(cli: &Cli, (clients, weight): (u32, u32)) -> Load {
    Load { clients, weight, duration: cli.duration, rate: None }
}

async fn etcd(cli: &Cli) -> Result<Peer> {
    let etcd = Etcd::start(None).await?;
    progress("etcd, single puts");
    let single = etcd.puts(load(cli, (CLIENTS, 1)), cli.payload_bytes, "single").await?.per_second();
    progress("etcd, transactions");
    let batched = etcd.puts(load(cli, BATCHES), cli.payload_bytes, "batched").await?.per_second();
    let rss_mib = etcd.usage().iter().map(|usage| usage.rss_bytes).max().unwrap_or(0) as f64 / 1024.0 / 1024.0;
    Ok(Peer { single, batched, rss_mib })
}

/// Three nodes compare with etcd's three. Nine do all the work three times.
fn clouds(cli: &Cli, peer: &Peer, is_small: bool, report: &mut Report) -> Result<()> {
    let (nodes, start): (u32, fn() -> Cluster) = if is_small { (3, Cluster::small) } else { (9, Cluster::large) };
    let pick = |small: &'static str, large: &'static str| if is_small { small } else { large };
    let judged = |row: Row| if is_small { row } else { Row { goal: "-".into(), met: None, ..row } };
    let cluster = started("Tercet", start)?;

    progress(&format!("Tercet, {nodes} nodes, single events"));
    let single = tercet::bench(&cluster, Events::full(cli, (CLIENTS, 1)), None)?;
    report.add(judged(Row::ratio(
        pick("final_events_per_s_single", "final_events_per_s_single_nine_nodes"),
        format!("{nodes} nodes: {CLIENTS} callers with one event at a time, against puts"),
        (single.per_second(), peer.single, "/s"),
        1.2,
    )));

    progress(&format!("Tercet, {nodes} nodes, batches"));
    let batched = tercet::bench(&cluster, Events::full(cli, BATCHES), None)?;
    report.add(Row::ratio(
        pick("batches_to_transactions", "batches_to_transactions_nine_nodes"),
        format!("{nodes} nodes: batches of {0}, against transactions of {0} puts", BATCHES.1),
        (batched.per_second(), peer.batched, "/s"),
        if is_small { 0.55 } else { 0.2 },
    ));
    // Scripts read this ratio. It compares batches with single puts, so the table leaves it out.
    let key = pick("final_events_per_s_batched", "final_events_per_s_batched_nine_nodes");
    report.ratios.insert(key, batched.per_second() / peer.single);

    let what = format!("{nodes} nodes: CPU per event in batches, all nodes together");
    report.add(Row::plain(&what, format!("{:.0} µs", batched.cpu_us()), "-"));
    let (what, mib) = (format!("{nodes} nodes: memory of the largest"), batched.rss_mib().max(single.rss_mib()));
    let measured = format!("{mib:.0} MiB (etcd: {:.0} MiB)", peer.rss_mib);
    report.add(Row::plain(&what, measured, "at most 512 MiB").judged(mib <= 512.0));
    report.raw.extend([(pick("single", "singleNine"), single.0), (pick("batched", "batchedNine"), batched.0)]);
    Ok(())
}

/// Far more clients than three nodes can serve, against two usual runs around them. The store grows meanwhile,
/// so the steady rate is compared with their mean.
pub fn overload(cli: &Cli, report: &mut Report) -> Result<()> {
    let cluster = started("Tercet", Cluster::small)?;
    let rate = |clients, seconds| {
        progress(&format!("Tercet, {clients} clients with batches"));
        let events = Events { seconds, ..Events::full(cli, (clients, BATCHES.1)) };
        let end = Duration::from_secs(seconds);
        tercet::bench(&cluster, events, None).map(|it| (it.per_second(), it.per_second_between(end / PARTS, end)))
    };
    let usual = || rate(BATCHES.0, cli.duration.as_secs());
    let (before, overloaded, after) = (usual()?, rate(OVERLOAD.0, OVERLOAD.1)?, usual()?);
    let what = format!("Overload: {} clients with batches for {} s, against {}", OVERLOAD.0, OVERLOAD.1, BATCHES.0);
    report.add(Row::ratio("throughput_under_overload", what, (overloaded.0, before.0.max(after.0), "/s"), 0.8));
    let what = "Overload: the same without the first third of each run, against the mean of both usual runs".to_owned();
    let steady = (overloaded.1, before.1.midpoint(after.1), "/s");
    report.add(Row::ratio("steady_throughput_under_overload", what, steady, 0.9));
    Ok(())
}
