//! The load on Tercet: `tercetd up` in a temporary directory, and `tercet bench events` against it.

use crate::Cli;
use anyhow::{Context, Result, ensure};
use serde_json::Value;
use std::process::{Child, Command, Stdio};
use std::time::Duration;
use tercet_tests::{Cluster, programs};

/// One load of `tercet bench events`.
#[derive(Debug, Clone, Copy)]
pub struct Events {
    pub clients: u32,
    pub batch: u32,
    pub payload_bytes: usize,
    pub seconds: u64,
    pub rate: Option<u64>,
    pub sealed: bool,
}

impl Events {
    /// So many clients with so many events per request, as fast as they can, until FINAL.
    pub fn full(cli: &Cli, (clients, batch): (u32, u32)) -> Self {
        let (payload_bytes, seconds) = (cli.payload_bytes, cli.duration.as_secs());
        Self { clients, batch, payload_bytes, seconds, rate: None, sealed: false }
    }
}

/// What it measured.
#[derive(Debug, Clone)]
pub struct Bench(pub Value);

impl Bench {
    pub fn per_second(&self) -> f64 {
        self.0["finalPerSecond"].as_f64().unwrap_or(0.0)
    }

    /// A percentile in milliseconds, such as `p50`.
    pub fn latency(&self, percentile: &str) -> f64 {
        self.0["latencyMs"][percentile].as_f64().unwrap_or(f64::NAN)
    }

    /// CPU that all nodes used together for an event, in microseconds.
    pub fn cpu_us(&self) -> f64 {
        let cpu_ms: f64 = self.nodes().map(|node| node["cpuMs"].as_f64().unwrap_or(0.0)).sum();
        cpu_ms * 1000.0 / self.0["events"].as_f64().unwrap_or(f64::NAN)
    }

    /// The largest resident set of a node, in MiB.
    pub fn rss_mib(&self) -> f64 {
        self.nodes().map(|node| node["rssBytes"].as_f64().unwrap_or(0.0)).fold(0.0, f64::max) / 1024.0 / 1024.0
    }

    fn nodes(&self) -> impl Iterator<Item = &Value> {
        self.0["nodes"].as_array().into_iter().flatten()
    }

    /// Events in a slot of the run on average, between two points of it.
    pub fn mean(&self, from: Duration, to: Duration) -> f64 {
        let slots = self.slots(from, to);
        slots.iter().sum::<u64>() as f64 / slots.len().max(1) as f64
    }

    /// Events per second between two points of the run.
    pub fn per_second_between(&self, from: Duration, to: Duration) -> f64 {
        let ms = (to.as_millis() / self.slot_ms() - from.as_millis() / self.slot_ms()) * self.slot_ms();
        self.slots(from, to).iter().sum::<u64>() as f64 * 1000.0 / ms as f64
    }

    fn slots(&self, from: Duration, to: Duration) -> Vec<u64> {
        let course = self.0["course"].as_array().into_iter().flatten().filter_map(Value::as_u64);
        let at = |time: Duration| (time.as_millis() / self.slot_ms()) as usize;
        course.take(at(to)).skip(at(from)).collect()
    }

    fn slot_ms(&self) -> u128 {
        self.0["slotMs"].as_u64().unwrap_or(100).into()
    }
}

fn command(cluster: &Cluster, events: Events, cloud: Option<&str>) -> Command {
    let mut command = Command::new(programs::tercet());
    command.arg("--context").arg(cluster.data_dir().join("context.toml"));
    if let Some(cloud) = cloud {
        command.args(["--cloud", cloud]);
    }
    let Events { clients, batch, payload_bytes, seconds, rate, sealed } = events;
    command.args(["bench", "events", "-o", "json"]);
    command.args(["--clients", &clients.to_string(), "--batch", &batch.to_string()]);
    command.args(["--payload-bytes", &payload_bytes.to_string(), "--duration", &format!("{seconds}s")]);
    if let Some(rate) = rate {
        command.args(["--rate", &rate.to_string()]);
    }
    if sealed {
        command.args(["--wait", "sealed"]);
    }
    command
}

pub fn bench(cluster: &Cluster, events: Events, cloud: Option<&str>) -> Result<Bench> {
    finish(start(cluster, events, cloud)?)
}

/// The same, with something done to the cluster after a while.
pub fn bench_while(
    cluster: &mut Cluster,
    events: Events,
    cloud: Option<&str>,
    after: Duration,
    harm: impl FnOnce(&mut Cluster),
) -> Result<Bench> {
    let running = start(cluster, events, cloud)?;
    std::thread::sleep(after);
    harm(cluster);
    finish(running)
}

fn start(cluster: &Cluster, events: Events, cloud: Option<&str>) -> Result<Child> {
    let mut command = command(cluster, events, cloud);
    command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().context("`tercet` does not start")
}

fn finish(running: Child) -> Result<Bench> {
    let output = running.wait_with_output()?;
    let error = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "`tercet bench events` ended with {}: {error}", output.status);
    Ok(Bench(serde_json::from_slice(&output.stdout)?))
}

/// Cores that all nodes of the cluster use over this time.
pub fn cores_used(cluster: &Cluster, time: Duration) -> f64 {
    let clouds = tercet_tests::CLOUDS.into_iter();
    let pids: Vec<u32> = clouds.flat_map(|cloud| cluster.nodes(cloud)).map(|node| cluster.pid(&node) as u32).collect();
    let total =
        || pids.iter().filter_map(|pid| tercet_bench::usage::Usage::of(*pid)).map(|usage| usage.cpu_ms).sum::<u64>();
    let before = total();
    std::thread::sleep(time);
    (total() - before) as f64 / 1000.0 / time.as_secs_f64()
}
