//! `tercet bench audit`: what auditing costs in event throughput, and whether snapshots grow with the log.

use super::events::send_count;
use super::rounded;
use clap::Args;
use serde::Serialize;
use serde_json::json;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};
use tercet::client::{Patience, Route};
use tercet::terminal::grouped;
use tercet_bench::load::Progress;
use tercet_bench::usage::Usage;
use tercet_cli_apply::declared::{AccountArgs, Cluster, snapshot};
use tercet_cli_kit::exit::Failure;
use tercet_cli_kit::output;
use tercet_cli_kit::progress::bar;
use tercet_cli_kit::session::{Globals, SignArgs};
use tokio::time::sleep;

/// The pause between cuts under load. A run is shorter than the usual minute between cuts, and must still include the
/// cost of auditing.
const CUT_PAUSE: Duration = Duration::from_secs(1);
const CUT_TIMEOUT: Duration = Duration::from_secs(120);
/// How long the third cloud and the stores get to finish a run's work.
const SETTLE: Duration = Duration::from_secs(1);
/// How many snapshots are taken at each log length. The median time is reported.
const SNAPSHOTS: usize = 3;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet bench audit
  tercet bench audit --small 10000 --large 100000 -o json

It sends --small events without auditing, starts auditing and takes snapshots, sends as many again with auditing, fills the \
log to --large, and takes snapshots again. The load is that of `tercet bench events`. CPU and memory are shown for nodes on \
this machine.

Use a new test cluster: the events are stored permanently, and auditing cannot be turned off again.")]
pub struct Audit {
    /// Events in each throughput run, and the length of the log at the first snapshots
    #[arg(long, value_name = "N", default_value_t = 100_000, value_parser = clap::value_parser!(u64).range(1..))]
    small: u64,
    /// The length of the log at the last snapshots; at least twice --small
    #[arg(long, value_name = "N", default_value_t = 1_000_000)]
    large: u64,
    #[command(flatten)]
    sign: SignArgs,
    #[command(flatten)]
    account: AccountArgs,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Throughput {
    events: u64,
    final_per_second: f64,
    /// The CPU time per event, summed over all nodes and including the last cut.
    cpu_us_per_event: Option<f64>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Snapshots {
    log_size: u64,
    seconds: f64,
    /// The CPU time of one snapshot, summed over all nodes.
    cpu_ms: Option<u64>,
    /// The resident memory of the largest node.
    rss_bytes_before: Option<u64>,
    rss_bytes_after: Option<u64>,
}

struct Bench<'a> {
    cluster: Cluster<'a>,
    command: &'a Audit,
    /// The process ids of the nodes on this machine.
    pids: Vec<u32>,
}

pub async fn run(globals: &Globals, command: &Audit) -> Result<(), Failure> {
    if command.large / 2 < command.small {
        return Err(Failure::usage("--large must be at least twice --small"));
    }
    let cluster = Cluster::of(globals)?;
    let tenant = command.sign.tenant.tenant(&cluster.context)?;
    match cluster.client.one_cloud(&Route::Any).audit_log_with_erased(&tenant, 0, 1).await.map_err(Failure::from) {
        Ok(_) => {
            return Err(Failure::usage("auditing is already on in this cluster; start a new one with `tercetd up`"));
        }
        Err(failure) if failure.is("not_found") => {}
        Err(failure) => return Err(failure),
    }
    let status = cluster.client.cluster_status().await;
    let pids = status.clouds.iter().flat_map(|cloud| &cloud.nodes).filter_map(|node| node.pid).collect();
    let bench = Bench { cluster, command, pids };

    let without = bench.send("without auditing", command.small, false).await?;
    let begun = Instant::now();
    snapshot::take(&bench.cluster, &command.account).await?;
    let first = begun.elapsed().as_secs_f64();
    let small = bench.snapshots().await?;
    let with = bench.send("with auditing", command.small, true).await?;
    let rest = command.large.saturating_sub(small.log_size + with.events);
    if rest > 0 {
        bench.send("filling the log", rest, true).await?;
    }
    report(globals, [without, with], first, [small, bench.snapshots().await?])
}

impl Bench<'_> {
    fn usages(&self) -> impl Iterator<Item = Usage> {
        self.pids.iter().filter_map(|pid| Usage::of(*pid))
    }

    fn cpu_ms(&self) -> Option<u64> {
        self.usages().map(|usage| usage.cpu_ms).reduce(|sum, more| sum + more)
    }

    fn cpu_ms_since(&self, before: Option<u64>) -> Option<u64> {
        Some(self.cpu_ms()?.saturating_sub(before?))
    }

    fn rss_bytes(&self) -> Option<u64> {
        self.usages().map(|usage| usage.rss_bytes).max()
    }

    async fn send(&self, what: &'static str, count: u64, is_audited: bool) -> Result<Throughput, Failure> {
        let (globals, progress, cpu) = (self.cluster.globals, Arc::new(Progress::default()), self.cpu_ms());
        let cloud = globals.client(&self.cluster.context, Patience::interactive(CUT_TIMEOUT))?.one_cloud(&Route::Any);
        let bar = bar(Some(count)).with_message(what);
        let draw = async {
            loop {
                bar.set_position(progress.done.load(Relaxed));
                sleep(Duration::from_millis(200)).await;
            }
        };
        let cut = async {
            loop {
                if let Err(error) = cloud.make_cut().await {
                    return Failure::from(error);
                }
                sleep(CUT_PAUSE).await;
            }
        };
        let measured = tokio::select! {
            measured = send_count(globals, &self.command.sign, count, &progress) => measured,
            failure = cut, if is_audited => Err(failure),
            never = draw => never,
        };
        bar.finish_and_clear();
        let measured = measured?;
        if is_audited {
            drop(cloud.make_cut().await?);
        }
        sleep(SETTLE).await;
        let cpu_us_per_event = self.cpu_ms_since(cpu).map(|ms| rounded(ms as f64 * 1e3 / measured.done as f64));
        Ok(Throughput { events: measured.done, final_per_second: rounded(measured.per_second()), cpu_us_per_event })
    }

    async fn snapshots(&self) -> Result<Snapshots, Failure> {
        let (cpu, rss_bytes_before, mut times, mut log_size) = (self.cpu_ms(), self.rss_bytes(), Vec::new(), 0);
        for _ in 0..SNAPSHOTS {
            let begun = Instant::now();
            log_size = snapshot::take(&self.cluster, &self.command.account).await?.snapshot.log_size;
            times.push(begun.elapsed());
        }
        times.sort_unstable();
        let seconds = rounded(times[SNAPSHOTS / 2].as_secs_f64());
        let cpu_ms = self.cpu_ms_since(cpu).map(|ms| ms / SNAPSHOTS as u64);
        Ok(Snapshots { log_size, seconds, cpu_ms, rss_bytes_before, rss_bytes_after: self.rss_bytes() })
    }
}

fn report(globals: &Globals, runs: [Throughput; 2], first: f64, snapshots: [Snapshots; 2]) -> Result<(), Failure> {
    let [without, with] = &runs;
    let cost = rounded(100.0 * (1.0 - with.final_per_second / without.final_per_second));
    if globals.is_json() {
        return output::json(&json!({
            "withoutAuditing": without, "withAuditing": with, "throughputCostPercent": cost,
            "firstSnapshotSeconds": rounded(first), "snapshots": snapshots,
        }));
    }
    let known = |text: Option<String>| text.unwrap_or_else(|| "-".into());
    let runs = ["off", "on"].into_iter().zip(&runs).map(|(name, run)| {
        let cpu = known(run.cpu_us_per_event.map(|us| format!("{us:.0} µs")));
        vec![name.to_owned(), grouped(run.events), grouped(run.final_per_second as u64), cpu]
    });
    let snapshots = snapshots.iter().map(|it| {
        let [before, after] =
            [it.rss_bytes_before, it.rss_bytes_after].map(|bytes| known(bytes.map(|it| format!("{} MiB", it >> 20))));
        let cpu = known(it.cpu_ms.map(|ms| format!("{ms} ms")));
        vec![grouped(it.log_size), format!("{:.2} s", it.seconds), cpu, before, after]
    });
    output::print(&format!(
        "{}\n\nAuditing costs {cost:.1} % of event throughput. The first snapshot, which listed the stored events, took {first:.1} s.\n\n{}",
        output::table(&["auditing", "events", "final per second", "cpu per event"], runs),
        output::table(&["log length", "snapshot time", "cpu", "memory before", "memory after"], snapshots),
    ))
}
