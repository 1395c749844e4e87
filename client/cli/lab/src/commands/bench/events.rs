//! `tercet bench events`: throughput and latency of events up to a given level.

use clap::Args;
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use serde_json::json;
use serde_json::value::RawValue;
use std::io::IsTerminal;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tercet::Client;
use tercet::client::{Patience, Route};
use tercet::events::{BatchItem, Draft, ItemResult, MAX_BATCH_BYTES, Payload, Wait};
use tercet::sign::Signer;
use tercet::status::ClusterStatus;
use tercet::terminal::grouped;
use tercet_bench::load::{self, Answered, Load, Measured, Progress};
use tercet_bench::usage::Usage;
use tercet_cli_kit::exit::{Failure, NO_QUORUM};
use tercet_cli_kit::output;
use tercet_cli_kit::session::{Globals, SignArgs};
use tercet_cli_kit::wait::WaitArg;
use tercet_core::events::Level;
use tercet_core::ids::{CloudId, EventKey};

/// How long a request may take, unless `--timeout` says otherwise.
const REQUEST: Duration = Duration::from_secs(15);
/// How many clients share a connection to each node, and the most connections.
const CLIENTS_PER_CONNECTION: u32 = 64;
const MAX_CONNECTIONS: u32 = 16;
/// The pause before retrying a request that no cloud could accept.
const RETRY: Duration = Duration::from_millis(200);
/// The maximum size of an event in a batch without its payload, in bytes.
const MEMBERS_BYTES: u64 = 256;
/// The exit code that shells report for a program ended by Ctrl-C.
const INTERRUPTED: i32 = 130;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet bench events
  tercet bench events --clients 64 --batch 1 --duration 30s -o json
  tercet bench events --clients 8 --batch 256 --payload-bytes 1024
  tercet bench events --rate 500 --wait sealed

Without --rate, each client sends its next request after the previous response (closed loop). With --rate, latency is \
measured from the time a request was due, so a stall also counts against the requests it delayed. A request that is \
refused because of overload is counted and retried after the delay the cluster asks for; its latency is measured from \
the retry. CPU and memory are shown for nodes on this machine. Ctrl-C stops early and prints the results so far.

The events are stored permanently, so use a test cluster or a test tenant.")]
pub struct Events {
    /// How long to generate load
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = parse_time)]
    duration: Duration,
    /// Number of concurrent clients, spread over the clouds
    #[arg(long, value_name = "N", default_value_t = 16, value_parser = clap::value_parser!(u32).range(1..=4096))]
    clients: u32,
    /// Number of events per request, under one signature
    #[arg(long, value_name = "N", default_value_t = 32, value_parser = clap::value_parser!(u32).range(1..=1024))]
    batch: u32,
    /// Size of each payload in bytes
    #[arg(long, value_name = "N", default_value_t = 256, value_parser = clap::value_parser!(u32).range(2..=131_072))]
    payload_bytes: u32,
    /// Measure until an event reaches this level
    #[arg(long, value_enum, value_name = "LEVEL", default_value = "final")]
    wait: WaitArg,
    /// Events per second over all clients [default: as many as possible]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    rate: Option<u64>,
    #[command(flatten)]
    sign: SignArgs,
}

fn parse_time(text: &str) -> Result<Duration, String> {
    tercet::duration::parse_at_least(text, load::SLOT)
}

/// The state that all benchmark clients share.
struct Shared {
    /// Several connections, because a server limits the concurrent requests on each.
    connections: Vec<Arc<Client>>,
    signer: Signer,
    /// A random name that makes this run's event ids unique.
    run: String,
    wait: Wait,
    /// How long a request may take.
    limit: Duration,
    batch: u32,
    payload_bytes: usize,
    /// The only cloud that is asked, if one was named.
    cloud: Option<CloudId>,
    /// Each client's current batch. It is cached for retries, since building it again would cost as much as sending
    /// it.
    made: Vec<Mutex<Option<Numbered>>>,
}

/// A batch with its number in its client's order.
type Numbered = (u32, Arc<[BatchItem]>);

async fn connect(globals: &Globals, command: &Events) -> Result<Arc<Shared>, Failure> {
    let most = MAX_BATCH_BYTES as u64 / (u64::from(command.payload_bytes) + MEMBERS_BYTES);
    if u64::from(command.batch) > most {
        let (batch, bytes) = (command.batch, command.payload_bytes);
        let why = format!("{batch} events of {bytes} bytes do not fit into one request of {MAX_BATCH_BYTES} bytes");
        return Err(Failure::usage(format!("{why}; use --batch {most} at most, or a smaller --payload-bytes")));
    }
    let context = globals.context()?;
    let signer = command.sign.signer(&context)?;
    let count = match command.batch {
        // Single events share one client, which batches concurrent submissions by itself.
        1 => 1,
        _ => command.clients.div_ceil(CLIENTS_PER_CONNECTION).min(MAX_CONNECTIONS),
    };
    let limit = globals.timeout.unwrap_or(REQUEST);
    // The client library must not retry: the benchmark counts each refusal, and retries after the delay that the server
    // names.
    let connect = |_| globals.client(&context, Patience::once(limit));
    let connections = (0..count).map(connect).collect::<Result<Vec<_>, Failure>>()?;
    // This request does retry, so that nodes that are still starting do not fail the run.
    let cloud = connections[0].one_cloud(&Route::Any).with_patience(Patience::interactive(limit));
    drop(cloud.send(&tercet::http::Call::get(&["v1", "status"])).await?);
    Ok(Arc::new(Shared {
        connections,
        signer,
        run: super::run_name()?,
        wait: command.wait.into(),
        limit,
        batch: command.batch,
        payload_bytes: command.payload_bytes as usize,
        cloud: globals.cloud.clone(),
        made: (0..command.clients).map(|_| Mutex::default()).collect(),
    }))
}

/// Sends at least `count` events with this command's default load, for other benchmarks. `progress` counts those that are FINAL.
pub(super) async fn send_count(
    globals: &Globals,
    sign: &SignArgs,
    count: u64,
    progress: &Arc<Progress>,
) -> Result<Measured, Failure> {
    let (clients, batch, duration, sign) = (16, 32, Duration::from_secs(3_600), sign.clone());
    let command = Events { duration, clients, batch, payload_bytes: 256, wait: WaitArg::Final, rate: None, sign };
    let (shared, counted) = (connect(globals, &command).await?, progress.clone());
    let request = move |client, round| {
        let (shared, progress) = (shared.clone(), counted.clone());
        async move {
            let answered = shared.one_request(client, round).await;
            let is_last = answered == Ok(Answered::Done) && progress.done.load(Relaxed) + u64::from(batch) >= count;
            if is_last || answered.is_err() {
                progress.stop();
            }
            answered
        }
    };
    let measured = load::run_refusable(Load { clients, weight: batch, duration, rate: None }, progress, request).await;
    match &measured.last_error {
        Some(why) => Err(Failure::new(NO_QUORUM, format!("an event did not become FINAL: {why}"))),
        None => Ok(measured),
    }
}

pub async fn run(globals: &Globals, command: Events) -> Result<(), Failure> {
    let shared = connect(globals, &command).await?;
    let load = Load {
        clients: command.clients,
        weight: command.batch,
        duration: command.duration,
        rate: command.rate.map(|rate| rate as f64),
    };
    let progress = Arc::new(Progress::default());
    let before = shared.connections[0].cluster_status().await;
    let used = Used::start(&before);
    let drawing = tokio::spawn(draw(progress.clone(), command.duration, shared.wait));
    let asking = shared.clone();
    let request = move |client, round| {
        let shared = asking.clone();
        async move { shared.one_request(client, round).await }
    };
    let interrupts = tokio::spawn(stop_on_interrupt(progress.clone()));
    let measured = load::run_refusable(load, &progress, request).await;
    interrupts.abort();
    drawing.abort();
    report(globals, &command, &shared, (&measured, progress.refused.load(Relaxed)), &used.end())
}

/// Handles Ctrl-C: the first stops the load and waits for outstanding responses, and the second exits at once.
async fn stop_on_interrupt(progress: Arc<Progress>) {
    if tokio::signal::ctrl_c().await.is_ok() {
        tercet::tell!("stopping: waiting for outstanding responses; press Ctrl-C again to exit immediately");
        progress.stop();
        let _ = tokio::signal::ctrl_c().await;
        std::process::exit(INTERRUPTED);
    }
}

/// The resource usage of each node on this machine during a run.
struct Used {
    begun: Instant,
    nodes: Vec<(String, u32, Usage)>,
}

/// A node's name, its CPU time in milliseconds and its final memory usage. The figures are `None` if the process has
/// exited.
type NodeUsed<'a> = (&'a str, Option<(u64, Usage)>);

impl Used {
    fn start(status: &ClusterStatus) -> Self {
        let nodes = status.clouds.iter().flat_map(|cloud| &cloud.nodes);
        let known = nodes.filter_map(|node| Some((node.id.to_string(), node.pid?, Usage::of(node.pid?)?)));
        Self { begun: Instant::now(), nodes: known.collect() }
    }

    /// Returns the elapsed time and each node's usage up to the last response, which arrives after the load has ended.
    fn end(&self) -> (Duration, Vec<NodeUsed<'_>>) {
        let used = |pid, before: &Usage| {
            let now = Usage::of(pid)?;
            Some((now.cpu_ms.saturating_sub(before.cpu_ms), now))
        };
        let nodes = self.nodes.iter().map(|(name, pid, before)| (name.as_str(), used(*pid, before))).collect();
        (self.begun.elapsed(), nodes)
    }
}

impl Shared {
    /// Sends one request and returns once all of its events have their level, or it is refused for now.
    async fn one_request(&self, number: u32, round: u32) -> Result<Answered, String> {
        let begun = Instant::now();
        let clouds = self.connections[0].clouds();
        let home = self.cloud.clone().unwrap_or_else(|| clouds[number as usize % clouds.len()].name.clone());
        // An overloaded cloud causes no failover. Every cloud processes every event, so the others are as busy.
        let mut route = Route::Only(home.clone());
        loop {
            let error = match self.send(&route, number, round).await {
                Ok(levels) => {
                    return levels.into_iter().try_for_each(|level| self.reached(level?)).map(|()| Answered::Done);
                }
                Err(error) => error,
            };
            if let Some(pause) = pause_of(&error) {
                return Ok(Answered::Refused(pause));
            }
            // Other retryable errors, such as a leader election, are retried until the time limit.
            if !error.is_retryable() || begun.elapsed() + RETRY >= self.limit {
                return Err(error.to_string());
            }
            tokio::time::sleep(RETRY).await;
            if self.cloud.is_none() {
                route = Route::Prefer(home.clone());
            }
        }
    }

    async fn send(&self, route: &Route, number: u32, round: u32) -> Result<Vec<Result<Level, String>>, tercet::Error> {
        let client = &self.connections[number as usize % self.connections.len()];
        let (cloud, wait) = (client.one_cloud(route), (self.wait, self.limit));
        if self.batch == 1 {
            let draft = self.draft(number, round, 0).map_err(tercet::Error::Invalid)?;
            let receipt = super::measured(cloud.submit_and_wait(&self.signer, &draft, wait).await)?;
            return Ok(vec![Ok(receipt.level)]);
        }
        let reservation = cloud.reserve_batch(Some(wait)).await?;
        let items = self.make(number, round)?;
        let results = super::measured(reservation.submit(&self.signer, &items).await)?;
        let level = |result: ItemResult| result.map(|receipt| receipt.level).map_err(|why| why.to_string());
        Ok(results.into_iter().map(level).collect())
    }

    fn make(&self, number: u32, round: u32) -> Result<Arc<[BatchItem]>, tercet::Error> {
        let mut latest = tercet::lock(&self.made[number as usize]);
        if let Some((_, made)) = latest.as_ref().filter(|(of, _)| *of == round) {
            return Ok(made.clone());
        }
        let item = |at| self.draft(number, round, at).map_err(tercet::Error::Invalid)?.item(self.signer.tenant());
        let made = (0..self.batch).map(item).collect::<Result<Arc<[_]>, _>>()?;
        *latest = Some((round, made.clone()));
        Ok(made)
    }

    fn reached(&self, level: Level) -> Result<(), String> {
        if self.wait.is_met_by(level) { Ok(()) } else { Err(format!("still {level:?} after the wait")) }
    }

    fn draft(&self, number: u32, round: u32, at: u32) -> Result<Draft, String> {
        let id = format!("bench-{}-{number}-{round}-{at}", self.run);
        let key = EventKey::new("", id).map_err(|error| error.to_string())?;
        let payload = RawValue::from_string(payload(self.payload_bytes, (number, round, at)));
        let payload = Payload::Json(payload.map_err(|error| error.to_string())?);
        Ok(Draft { key, content_type: "application/json".to_owned(), payload, supersedes: None })
    }
}

/// Returns the retry delay if the error is `overloaded`.
fn pause_of(error: &tercet::Error) -> Option<Duration> {
    let tercet::Error::Refused(problem) = error else { return None };
    let named = problem.extra.get("retryAfterS").and_then(serde_json::Value::as_u64);
    (problem.code == "overloaded").then(|| Duration::from_secs(named.unwrap_or(1)))
}

/// Returns an incompressible JSON string of `bytes` bytes: base64 digits from a generator with the given seed.
fn payload(bytes: usize, (number, round, at): (u32, u32, u32)) -> String {
    let mut state = u64::from(number) << 40 ^ u64::from(round) << 12 ^ u64::from(at);
    let digits = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
    let mut text = String::with_capacity(bytes);
    text.push('"');
    while text.len() < bytes.saturating_sub(1) {
        // SplitMix64 (Steele, Lea, Flood 2014).
        state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut word = (state ^ (state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        word = (word ^ (word >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        let wanted = (bytes - 1 - text.len()).min(10);
        text.extend((0..wanted).map(|digit| char::from(digits[(word >> (6 * digit)) as usize % 64])));
    }
    text.push('"');
    text
}

fn report(
    globals: &Globals,
    command: &Events,
    shared: &Shared,
    (total, refused): (&Measured, u64),
    (took, used): &(Duration, Vec<NodeUsed<'_>>),
) -> Result<(), Failure> {
    let (latency, level) = (total.latency_ms(), shared.wait.as_str().to_uppercase());
    // CPU usage as a share of one core.
    let share = |cpu_ms: u64| cpu_ms as f64 / 1000.0 / took.as_secs_f64();
    if globals.is_json() {
        let nodes = used.iter().map(|(node, used)| match used {
            Some((cpu_ms, usage)) => json!({ "node": node, "cpuMs": cpu_ms, "cores": share(*cpu_ms),
                "rssBytes": usage.rss_bytes, "peakRssBytes": usage.peak_rss_bytes }),
            None => json!({ "node": node, "ended": true }),
        });
        output::json(&json!({
            "seconds": total.seconds,
            "clients": command.clients,
            "batch": command.batch,
            "payloadBytes": command.payload_bytes,
            "wait": shared.wait.as_str(),
            "rate": command.rate,
            "events": total.done,
            "failed": total.failed,
            "refused": refused,
            "unsent": total.unsent,
            "finalPerSecond": (total.per_second() * 10.0).round() / 10.0,
            "latencyMs": (!total.latencies.is_empty()).then_some(latency),
            "slotMs": load::SLOT.as_millis(),
            "course": total.course,
            "nodes": nodes.collect::<Vec<_>>(),
        }))?;
    } else {
        let each = if command.batch == 1 { "1 event".into() } else { format!("{} events", command.batch) };
        let ms = |value: f64| if total.latencies.is_empty() { "-".to_owned() } else { format!("{value:.1} ms") };
        let mut fields = vec![
            (
                "load",
                format!("{} clients, {each} per request, {} bytes per payload", command.clients, command.payload_bytes),
            ),
            ("time", format!("{:.1} s", total.seconds)),
            (
                level.as_str(),
                format!(
                    "{} events, {} per second; {} more after that time",
                    grouped(total.in_time),
                    grouped(total.per_second() as u64),
                    grouped(total.done - total.in_time)
                ),
            ),
            ("latency p50", ms(latency.p50)),
            ("latency p90", ms(latency.p90)),
            ("latency p99", ms(latency.p99)),
            ("latency p99.9", ms(latency.p999)),
            ("latency max", ms(latency.max)),
            ("failed", grouped(total.failed)),
            ("refused", format!("{} because of overload, each retried after the requested delay", grouped(refused))),
        ];
        if let Some(rate) = command.rate {
            fields.insert(1, ("rate", format!("{} events per second requested", grouped(rate))));
            fields.push(("not sent", grouped(total.unsent)));
        }
        let usage = |used: &Option<(u64, Usage)>| match used {
            Some((cpu_ms, usage)) => {
                format!("{:.0} % of a core, {} MiB", share(*cpu_ms) * 100.0, usage.rss_bytes >> 20)
            }
            None => "its process exited during the run".to_owned(),
        };
        fields.extend(used.iter().map(|(node, used)| (*node, usage(used))));
        output::print(&output::fields(&fields))?;
    }
    if let Some(why) = &total.last_error {
        tercet::tell!("last failure: {why}");
    }
    if total.unsent > 0 {
        tercet::tell!(
            "{} events were due but not sent, because all clients were waiting for responses; the time they waited \
             counts as their latency. The cluster stalled or cannot sustain --rate, or there are too few --clients.",
            grouped(total.unsent)
        );
    }
    if total.done == 0 {
        Err(Failure::new(NO_QUORUM, format!("no event became {level}; see `tercet status`")))
    } else {
        Ok(())
    }
}

async fn draw(progress: Arc<Progress>, duration: Duration, wait: Wait) {
    if !std::io::stderr().is_terminal() {
        return;
    }
    let seconds = duration.as_secs().max(1);
    let bar = ProgressBar::with_draw_target(Some(seconds), ProgressDrawTarget::stderr());
    if let Ok(style) = ProgressStyle::with_template("{wide_bar} {pos}/{len} s\n{msg}") {
        bar.set_style(style);
    }
    let mut before = 0;
    loop {
        tokio::time::sleep(Duration::from_secs(1)).await;
        let reached = progress.done.load(Relaxed);
        bar.set_position((bar.position() + 1).min(seconds));
        let level = wait.as_str().to_uppercase();
        bar.set_message(format!("{level} {}  now {}/s", grouped(reached), grouped(reached - before)));
        before = reached;
    }
}
