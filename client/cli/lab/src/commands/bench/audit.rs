//! `tercet bench audit`: whether the cost of a snapshot grows with the audit log.

use super::events::send_count;
use super::rounded;
use clap::Args;
use serde::Serialize;
use serde_json::json;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};
use tercet::terminal::grouped;
use tercet_bench::load::Progress;
use tercet_bench::usage::Usage;
use tercet_cli_apply::declared::{AccountArgs, Cluster, snapshot};
use tercet_cli_kit::exit::Failure;
use tercet_cli_kit::output;
use tercet_cli_kit::progress::bar;
use tercet_cli_kit::session::{Globals, SignArgs};
use tokio::time::sleep;

/// How many snapshots are taken at each log length. The median time is reported.
const SNAPSHOTS: usize = 3;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet bench audit
  tercet bench audit --small 10000 --large 100000 -o json

It sends --small events and takes snapshots, fills the audit log to --large, and takes snapshots again. The load is that of \
`tercet bench events`. CPU and memory are shown for nodes on this machine.

Use a new test cluster: the events are stored permanently.")]
pub struct Audit {
    /// The length of the log at the first snapshots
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
    let status = cluster.client.cluster_status().await;
    let pids = status.clouds.iter().flat_map(|cloud| &cloud.nodes).filter_map(|node| node.pid).collect();
    let bench = Bench { cluster, command, pids };

    bench.fill(command.small).await?;
    let small = bench.snapshots().await?;
    bench.fill(command.large.saturating_sub(small.log_size).max(1)).await?;
    report(globals, [small, bench.snapshots().await?])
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

    /// Sends events, and takes a first snapshot, which has to list them.
    async fn fill(&self, count: u64) -> Result<(), Failure> {
        let progress = Arc::new(Progress::default());
        let bar = bar(Some(count)).with_message("filling the log");
        let draw = async {
            loop {
                bar.set_position(progress.done.load(Relaxed));
                sleep(Duration::from_millis(200)).await;
            }
        };
        let sent = tokio::select! {
            sent = send_count(self.cluster.globals, &self.command.sign, count, &progress) => sent,
            never = draw => never,
        };
        bar.finish_and_clear();

        sent?;
        snapshot::take(&self.cluster, &self.command.account).await.map(drop)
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

fn report(globals: &Globals, snapshots: [Snapshots; 2]) -> Result<(), Failure> {
    if globals.is_json() {
        return output::json(&json!({ "snapshots": snapshots }));
    }
    let known = |text: Option<String>| text.unwrap_or_else(|| "-".into());
    let snapshots = snapshots.iter().map(|it| {
        let [before, after] =
            [it.rss_bytes_before, it.rss_bytes_after].map(|bytes| known(bytes.map(|it| format!("{} MiB", it >> 20))));
        let cpu = known(it.cpu_ms.map(|ms| format!("{ms} ms")));
        vec![grouped(it.log_size), format!("{:.2} s", it.seconds), cpu, before, after]
    });
    output::print(&output::table(&["log length", "snapshot time", "cpu", "memory before", "memory after"], snapshots))
}
