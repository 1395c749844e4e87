//! `tercet bench peers`: compares Tercet with etcd and NATS under the same load, on the same machine, in the same run.
//! Rely on the ratios; absolute figures vary with the machine. `--write` saves the table and the plots to a docs
//! directory.

mod disk;
mod etcd;
mod events;
mod feed;
mod grow;
mod latency;
mod nats;
mod nine;
mod pauses;
mod queues;
mod rejoin;
mod report;
mod scale;
mod stretch;
mod table;
mod tercet;

use anyhow::{Context, Result, anyhow, ensure};
use clap::{Parser, ValueEnum};
use report::Report;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;
use tercet_tests::{programs, slots};
use tokio::runtime::Runtime;

/// Puts of etcd and clients of Tercet at full load.
const CLIENTS: u32 = 256;
/// Clients that send batches, and events in each.
const BATCHES: (u32, u32) = (16, 256);
const SHORTEST: Duration = Duration::from_secs(4);
/// How often the start of a cluster is tried.
const STARTS: usize = 3;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
enum Output {
    #[default]
    Table,
    Json,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Part {
    /// Throughput against etcd, with three and nine nodes (1 minute)
    Events,
    /// Queues against NATS JetStream (1.5 minutes)
    Queues,
    /// 10,000 idle services, and the statistics of 10,000 queues (2 minutes)
    Scale,
    /// Throughput with far too many clients (40 s)
    Overload,
    /// Latency by load against etcd, certificates, the loss of a cloud (1 minute)
    Latency,
    /// Latency between distant clouds, against etcd (40 s)
    Wan,
    /// The time from a second confirmation to the consumer, against an etcd watch (2 minutes)
    Feed,
    /// Nine nodes: idle, a lost disk, and 40 killed leaders (8 minutes)
    Failover,
    /// The longest pause when a cloud is killed, hangs, is cut off or has a hung disk, against etcd and NATS (3 minutes)
    Pauses,
    /// Bytes of state per event, live and erased (9 minutes)
    Disk,
}

#[derive(Debug, Parser)]
#[command(
    name = "tercet bench peers",
    bin_name = "tercet bench peers",
    version,
    args_override_self = true,
    about,
    after_help = "Examples:
  tercet bench peers
  tercet bench peers --part events --duration 20s -o json | jq .rows
  tercet bench peers --all --grow 1000000 --write docs/reference
  tercet bench peers --part disk --grow 1000000 --keep 30s
  tercet bench peers --rejoin 10000000

Each cluster runs alone on the machine, and is removed afterwards. Results are printed as they are known. A part that fails \
is reported, and the others still run. Comparisons need `etcd` and `etcdctl`, or `nats-server`, on the PATH."
)]
struct Cli {
    /// The parts to run, separated by commas [default: events, and queues if nats-server is there]
    #[arg(long, value_enum, value_delimiter = ',', ignore_case = true, conflicts_with_all = ["all", "queues", "rejoin"])]
    part: Vec<Part>,
    /// Run every part
    #[arg(long, conflicts_with_all = ["queues", "rejoin"])]
    all: bool,
    /// Duration of each full-load run, at least 4s
    #[arg(long, value_name = "DURATION", default_value = "8s", value_parser = duration)]
    duration: Duration,
    /// Size in bytes of each payload, and of etcd's values
    #[arg(long, value_name = "N", default_value_t = 256, value_parser = payload_bytes)]
    payload_bytes: usize,
    /// Output format
    #[arg(short, long, value_enum, default_value = "table")]
    output: Output,
    /// Also fill a ledger with N events, and measure how throughput, memory and disk use change
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    grow: Option<u64>,
    /// With --grow: declare a retention, which erases each event this long after it was audited
    #[arg(long, value_name = "DURATION", requires = "grow", value_parser = duration)]
    keep: Option<Duration>,
    /// Only measure how a member that lost its disk rejoins a five-node ledger of N events
    /// (ten million take an hour and 100 GB)
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..), conflicts_with = "grow")]
    rejoin: Option<u64>,
    /// Like `--part queues`, but the JSON has only the rows
    #[arg(long, conflicts_with_all = ["grow", "rejoin"])]
    queues: bool,
    /// Replace the table in this directory's performance.md with the measured rows, and write the measured plots next to it
    #[arg(long, value_name = "DIR")]
    write: Option<PathBuf>,
}

/// Shorter ones measure how programs warm up.
fn duration(text: &str) -> Result<Duration, String> {
    ::tercet::duration::parse_at_least(text, SHORTEST)
}

/// What `tercet bench events` takes.
fn payload_bytes(text: &str) -> Result<usize, String> {
    let bytes = text.parse().map_err(|_| "a number of bytes".to_owned())?;
    if (2..=131_072).contains(&bytes) { Ok(bytes) } else { Err("2 to 131072 bytes".to_owned()) }
}

fn main() -> ExitCode {
    match run(&Cli::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("tercet bench peers: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn progress(what: &str) {
    eprintln!("measuring: {what}");
}

/// A point of a plot: work per second, and the median latency in milliseconds.
type Point = (f64, f64);

impl Cli {
    fn parts(&self) -> Vec<Part> {
        match self {
            Self { rejoin: Some(_), .. } => Vec::new(),
            Self { queues: true, .. } => vec![Part::Queues],
            Self { all: true, .. } => Part::value_variants().to_vec(),
            Self { part, .. } if !part.is_empty() => part.clone(),
            _ => {
                let nats = nats::version().inspect_err(|error| eprintln!("queues are not measured: {error}"));
                [Part::Events].into_iter().chain(nats.ok().map(|_| Part::Queues)).collect()
            }
        }
    }
}

impl Part {
    fn measure(self, cli: &Cli, runtime: &Runtime, report: &mut Report) -> Result<()> {
        match self {
            Self::Events => events::measure(cli, runtime, report),
            Self::Queues => queues::measure(cli, runtime, report),
            Self::Scale => scale::measure(cli, report),
            Self::Overload => events::overload(cli, report),
            Self::Latency => latency::measure(cli, runtime, report),
            Self::Wan => stretch::measure(cli, runtime).map(|rows| report.extend(rows)),
            Self::Feed => feed::measure(cli, runtime, report),
            Self::Failover => nine::measure(cli, report),
            Self::Pauses => pauses::measure(cli, runtime, report),
            Self::Disk => disk::measure(cli, report),
        }
    }
}

fn run(cli: &Cli) -> Result<()> {
    let parts = cli.parts();
    let mut peers = Vec::new();
    if parts.iter().any(|part| [Part::Events, Part::Latency, Part::Wan, Part::Feed, Part::Pauses].contains(part)) {
        peers.push(format!("etcd {}", etcd::version()?));
    }
    if parts.contains(&Part::Queues) || parts.contains(&Part::Pauses) {
        peers.push(nats::version()?);
    }
    if parts.contains(&Part::Pauses) {
        pauses::check_tools()?;
    }
    programs::folder();
    if let Some(folder) = &cli.write {
        ensure!(!folder.is_file(), "--write takes the directory that holds {}, not a file", report::DOCUMENT);
        table::check(&folder.join(report::DOCUMENT))?;
    }
    let _alone =
        slots::measuring().context("another `tercet bench peers` is running on this machine; wait for it to finish")?;
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    progress("starting, once no test cluster runs on this machine");
    drop(slots::large());

    let load = format!("Full load lasts {} s, with payloads of {} bytes.", cli.duration.as_secs(), cli.payload_bytes);
    let mut report = Report::begin(cli.output, format!("{} {load}", table::machine(&peers)));
    let mut failed = Vec::new();
    let mut attempt = |name: String, measure: &dyn Fn(&mut Report) -> Result<()>| {
        if let Err(error) = caught(|| measure(&mut report)).and_then(|result| result) {
            eprintln!("{name} failed: {error:#}");
            failed.push(name);
        }
    };
    for part in parts {
        attempt(format!("--part {part:?}").to_lowercase(), &|report| part.measure(cli, &runtime, report));
    }
    if let Some(events) = cli.grow {
        attempt("--grow".into(), &|report| grow::measure(cli, events, report));
    }
    if let Some(events) = cli.rejoin {
        attempt("--rejoin".into(), &|report| rejoin::large(events, report));
    }
    if cli.output == Output::Json {
        let mut json = report.json();
        json["failed"] = failed.clone().into();
        let shown = if cli.queues || cli.rejoin.is_some() { &json["rows"] } else { &json };
        println!("{}", serde_json::to_string_pretty(shown)?);
    }
    let unwritten = if cli.write.is_some() { "; nothing was written" } else { "" };
    ensure!(failed.is_empty(), "not measured completely: {}{unwritten}", failed.join(", "));
    cli.write.as_ref().map_or(Ok(()), |folder| report.write(folder))
}

/// The test clusters report failures by panicking, which also prints the cause.
fn caught<T>(work: impl FnOnce() -> T) -> Result<T> {
    catch_unwind(AssertUnwindSafe(work)).map_err(|_| anyhow!("see the message above"))
}

/// Starts a cluster, and tries again if that fails, as it does when another program takes one of its ports.
fn started<T>(what: &str, start: impl Fn() -> T) -> Result<T> {
    let attempt =
        |number| caught(&start).inspect_err(|_| eprintln!("{what} did not start (attempt {number} of {STARTS})")).ok();
    (1..=STARTS).find_map(attempt).with_context(|| format!("{what} does not start"))
}
