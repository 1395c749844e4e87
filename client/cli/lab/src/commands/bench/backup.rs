//! `tercet bench backup`: the time and memory of a backup, and of restoring a cluster that lost all three clouds. It destroys state, so
//! it runs its own temporary cluster.

use super::events::send_count;
use super::rounded;
use clap::Args;
use indicatif::HumanBytes;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde::Serialize;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tercet::status::ClusterStatus;
use tercet::terminal::grouped;
use tercet_bench::usage::Usage;
use tercet_cli_kit::exit::{Failure, OTHER};
use tercet_cli_kit::output;
use tercet_cli_kit::session::{Globals, SignArgs, TenantArgs};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, Command};
use tokio::time::sleep;

const CLOUDS: [&str; 3] = ["aws", "azure", "gcp"];
/// How often memory is sampled, and how often the cluster is asked.
const SAMPLE: Duration = Duration::from_millis(10);
const POLL: Duration = Duration::from_millis(250);
/// The benchmark fails if the cluster's event counts do not change for this long.
const STALLED: Duration = Duration::from_secs(300);

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet bench backup
  tercet bench backup --events 10000,100000 --dir /mnt/scratch -o json

For each size, it starts a temporary cluster with one node per cloud, sends the load of `tercet bench events`, takes and verifies a
backup, deletes the state of all three clouds, and restores them. It needs tercetd next to this program, and about 4 KiB of disk per
event. It never touches the cluster of your context.")]
pub struct Backup {
    /// The numbers of events, separated by commas
    #[arg(long, value_name = "N", value_delimiter = ',', default_value = "100000,1000000")]
    #[arg(value_parser = clap::value_parser!(u64).range(1..))]
    events: Vec<u64>,
    /// Where to put the temporary cluster [default: the system's temporary directory]
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Run {
    events: u64,
    backup_bytes: u64,
    steps: Vec<Step>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Step {
    step: &'static str,
    seconds: f64,
    /// The peak resident memory of the measured command.
    peak_rss_bytes: Option<u64>,
    /// The growth in memory of the node that sent the backup.
    node_growth_bytes: Option<u64>,
}

pub async fn run(globals: &Globals, command: &Backup) -> Result<(), Failure> {
    let mut runs = Vec::new();
    for events in &command.events {
        let dir = tempfile::tempdir_in(command.dir.clone().unwrap_or_else(std::env::temp_dir)).map_err(failed)?;
        let mut globals = globals.clone();
        (globals.context, globals.cloud) = (Some(dir.path().join(".tercet/context.toml")), None);
        let bench = Bench { globals, dir: dir.path(), tercet: std::env::current_exe().map_err(failed)? };
        runs.push(tokio::select! {
            run = bench.measure(*events) => run?,
            _ = tokio::signal::ctrl_c() => return Err(failed("interrupted")),
        });
    }
    if globals.is_json() {
        return output::json(&runs);
    }
    let bytes = |bytes: Option<u64>| bytes.map_or("-".into(), |bytes| HumanBytes(bytes).to_string());
    let rows = runs.iter().flat_map(|run| {
        run.steps.iter().map(move |step| {
            let (seconds, each) = (step.seconds.to_string(), format!("{:.1}", step.seconds * 1e6 / run.events as f64));
            let memory = [step.peak_rss_bytes, step.node_growth_bytes].map(bytes);
            [
                [grouped(run.events), bytes(Some(run.backup_bytes)), step.step.into(), seconds, each].to_vec(),
                memory.into(),
            ]
            .concat()
        })
    });
    let header = ["events", "backup", "step", "seconds", "microseconds per event", "peak memory", "node grew by"];
    output::print(&output::table(&header, rows))
}

fn failed(why: impl std::fmt::Display) -> Failure {
    Failure::new(OTHER, format!("the benchmark failed: {why}"))
}

struct Bench<'a> {
    globals: Globals,
    dir: &'a Path,
    tercet: PathBuf,
}

impl Bench<'_> {
    async fn measure(&self, count: u64) -> Result<Run, Failure> {
        let tercetd = self.tercet.with_file_name("tercetd");
        self.globals.tell(&format!("sending {} events", grouped(count)));
        let mut cluster = self.start(&tercetd, &["up", "--nodes-per-cloud", "1"], Stdio::piped())?;
        let mut lines = BufReader::new(cluster.stdout.take().expect("it is piped")).lines();
        while !lines.next_line().await.map_err(failed)?.ok_or_else(|| failed("tercetd up ended"))?.contains("SEALED in")
        {
        }
        let sign = SignArgs { tenant: TenantArgs { tenant: None }, tenant_key: None };
        let sent = send_count(&self.globals, &sign, count, &Arc::default()).await?.done;
        let (events, status) = self.until_sealed(sent).await?;

        // The cluster is thrown away, so any private file will do as the passphrase.
        self.time("pack", &tercetd, &["pack", "recovery", "--passphrase-file", ".tercet/admin.token"], None).await?;

        let node = status.clouds[0].nodes[0].pid;
        let create =
            ["backup", "create", "backup", "--plain", "--cloud", CLOUDS[0], "--context", ".tercet/context.toml"];
        let mut steps = vec![self.time("create", &self.tercet, &create, node).await?];
        steps.push(self.time("verify", &self.tercet, &["backup", "verify", "backup"], None).await?);
        stop(cluster).await?;
        for (cloud, name) in CLOUDS.iter().flat_map(|cloud| [(cloud, "raft"), (cloud, "state")]) {
            std::fs::remove_dir_all(self.dir.join(format!(".tercet/nodes/{cloud}-1/{name}"))).map_err(failed)?;
        }
        steps.push(
            self.time("restore", &tercetd, &["renew", "--cloud", CLOUDS[0], "--from-backup", "backup"], None).await?,
        );
        for cloud in &CLOUDS[1..] {
            self.time("renew", &tercetd, &["renew", "--cloud", cloud], None).await?;
        }
        self.globals.tell("waiting for the other two clouds to fetch everything");
        let (begun, cluster) = (Instant::now(), self.start(&tercetd, &["up"], Stdio::null())?);
        self.until_sealed(events).await?;
        let seconds = rounded(begun.elapsed().as_secs_f64());
        steps.push(Step { step: "refill the other clouds", seconds, peak_rss_bytes: None, node_growth_bytes: None });
        stop(cluster).await?;
        Ok(Run { events, backup_bytes: std::fs::metadata(self.dir.join("backup")).map_err(failed)?.len(), steps })
    }

    fn start(&self, program: &Path, words: &[&str], stdout: Stdio) -> Result<Child, Failure> {
        let mut command = Command::new(program);
        let started = command.args(words).current_dir(self.dir).stdout(stdout).kill_on_drop(true).spawn();
        started.map_err(|error| failed(format!("cannot start {}: {error}", program.display())))
    }

    /// Runs a command to its end, and samples its memory and that of `node`.
    async fn time(
        &self,
        step: &'static str,
        program: &Path,
        words: &[&str],
        node: Option<u32>,
    ) -> Result<Step, Failure> {
        self.globals.tell(step);
        let node_rss = || Some(Usage::of(node?)?.rss_bytes);
        let (begun, before, mut child) = (Instant::now(), node_rss(), self.start(program, words, Stdio::null())?);
        let (mut peak_rss_bytes, mut node_peak) = (None, before);
        let status = loop {
            peak_rss_bytes = peak_rss_bytes.max(child.id().and_then(Usage::of).map(|usage| usage.peak_rss_bytes));
            node_peak = node_peak.max(node_rss());
            if let Ok(status) = tokio::time::timeout(SAMPLE, child.wait()).await {
                break status.map_err(failed)?;
            }
        };
        if !status.success() {
            return Err(failed(format!("the step {step} ended with {status}")));
        }
        let node_growth_bytes = node_peak.zip(before).map(|(peak, before)| peak - before);
        Ok(Step { step, seconds: rounded(begun.elapsed().as_secs_f64()), peak_rss_bytes, node_growth_bytes })
    }

    /// Waits until every cloud is ready and has at least `count` SEALED events. Returns the count of the cloud that is
    /// furthest behind.
    async fn until_sealed(&self, count: u64) -> Result<(u64, ClusterStatus), Failure> {
        let (_, client) = self.globals.asking()?;
        let (mut seen, mut since) = (0, Instant::now());
        loop {
            let status = client.cluster_status().await;
            let sealed = status.clouds.iter().map(|cloud| cloud.counts.get("sealed").copied().filter(|_| cloud.ready));
            let sealed = sealed.min().flatten().unwrap_or(0);
            if sealed >= count {
                return Ok((sealed, status));
            }
            let progress: u64 = status.clouds.iter().flat_map(|cloud| cloud.counts.values()).sum();
            if std::mem::replace(&mut seen, progress) != progress {
                since = Instant::now();
            } else if since.elapsed() > STALLED {
                return Err(failed(format!("only {sealed} of {count} events became SEALED in every cloud")));
            }
            sleep(POLL).await;
        }
    }
}

async fn stop(mut cluster: Child) -> Result<(), Failure> {
    if let Some(pid) = cluster.id() {
        kill(Pid::from_raw(pid as i32), Signal::SIGTERM).map_err(failed)?;
    }
    cluster.wait().await.map(drop).map_err(failed)
}
