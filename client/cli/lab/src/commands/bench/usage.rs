//! `tercet bench usage`: the rate of metered events beside that of plain ones, the nodes' memory, and the time of a running total.

use super::rounded;
use futures::{StreamExt, stream};
use indicatif::{ProgressBar, ProgressStyle};
use serde_json::{Value, json, value::to_raw_value};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tercet::Client;
use tercet::client::Route;
use tercet::events::{BatchItem, Wait};
use tercet::objects::{Author, Draft};
use tercet::one_cloud::OneCloud;
use tercet::sign::Signer;
use tercet::terminal::grouped;
use tercet_api::objects::Standing;
use tercet_bench::usage::Usage;
use tercet_cli_apply::declared::AccountArgs;
use tercet_cli_kit::exit::{Failure, OTHER};
use tercet_cli_kit::output;
use tercet_cli_kit::session::{Globals, SignArgs};
use tercet_core::billing::{CUSTOMER, METER, PRICE};
use tercet_core::cloudevents::from_structured;
use tercet_core::register::change::Operation;

/// How long a request may take, with its retries.
const REQUEST: Duration = Duration::from_secs(60);
/// Events of one request, and objects of one change.
const BATCH: u64 = 256;
/// How often memory is sampled, and how many running totals are timed.
const MEMORY_SAMPLES: u64 = 10;
const TOTALS: u64 = 200;

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  tercet bench usage
  tercet bench usage --events 20000 --plain-events 20000 --customers 100 -o json

It first sends events that no meter counts, and measures their rate up to FINAL. Then it declares a meter, a price and \
the customers, sends usage events of the same size, and measures their rate until all are counted. Memory is shown for \
nodes on this machine.

The events and objects stay, and the audit log stays on, so use a new test cluster.")]
pub struct Args {
    /// Number of usage events
    #[arg(long, value_name = "N", default_value_t = 1_000_000, value_parser = clap::value_parser!(u64).range(1..))]
    events: u64,
    /// Number of plain events [default: as many, but at most 200000]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    plain_events: Option<u64>,
    /// Number of customers
    #[arg(long, value_name = "N", default_value_t = 10_000, value_parser = clap::value_parser!(u64).range(1..=100_000))]
    customers: u64,
    /// Number of concurrent requests, spread over the clouds
    #[arg(long, value_name = "N", default_value_t = 8, value_parser = clap::value_parser!(u16).range(1..=64))]
    clients: u16,
    #[command(flatten)]
    sign: SignArgs,
    #[command(flatten)]
    account: AccountArgs,
}

struct Bench {
    client: Arc<Client>,
    signer: Signer,
    /// The name of this run's meter, its price and its event type, and the start of its customers' names.
    name: String,
    time: String,
    customers: u64,
    clients: usize,
    pids: Vec<u32>,
}

pub async fn run(globals: &Globals, args: Args) -> Result<(), Failure> {
    let context = globals.context()?;
    let (signer, author) = (args.sign.signer(&context)?, args.account.author(&context)?);
    let client = globals.interactive(&context, REQUEST)?;
    let status = client.cluster_status().await;
    let pids = status.clouds.iter().flat_map(|cloud| &cloud.nodes).filter_map(|node| node.pid).collect();
    let time = tercet::clock::now().to_rfc3339();
    let (name, customers, clients) = (format!("bench-{}", super::run_name()?), args.customers, args.clients.into());
    let bench = Arc::new(Bench { client, signer, name, time, customers, clients, pids });

    let (plain_events, begun) = (args.plain_events.unwrap_or(args.events.min(200_000)), Instant::now());
    bench.send("plain", plain_events).await?;
    let plain_rate = plain_events as f64 / begun.elapsed().as_secs_f64();

    tercet::tell!("declaring {} customers, and adding the plain events to the audit log", grouped(customers));
    bench.declare(&author).await?;
    bench.client.count_usage().await?;

    let begun = Instant::now();
    let mut memory = bench.send("usage", args.events).await?;
    bench.client.count_usage().await?;
    let rate = args.events as f64 / begun.elapsed().as_secs_f64();
    memory.extend(bench.memory());
    let counted = bench.counted().await?;
    if counted != args.events {
        return Err(Failure::new(OTHER, format!("{} events were sent, but {counted} were counted", args.events)));
    }

    let totals = bench.time_totals().await?;
    let [p50, p99] = [50, 99].map(|percent| rounded(totals[totals.len() * percent / 100].as_secs_f64() * 1e3));
    if globals.is_json() {
        return output::json(&json!({
            "events": counted, "plainEvents": plain_events, "customers": customers,
            "plainPerSecond": plain_rate.round(), "meteredPerSecond": rate.round(), "ratio": rounded(rate / plain_rate),
            "rssBytes": memory, "runningTotalMs": { "p50": p50, "p99": p99 },
        }));
    }
    let mib: Vec<_> = memory.iter().map(|bytes| (bytes >> 20).to_string()).collect();
    let memory = format!("{} MiB in the largest node, from start to end", mib.join(" "));
    output::print(&output::fields(&[
        ("plain", format!("{} events, {} per second", grouped(plain_events), grouped(plain_rate as u64))),
        ("metered", format!("{} events, {} per second", grouped(counted), grouped(rate as u64))),
        ("ratio", format!("{:.2}", rate / plain_rate)),
        ("memory", if mib.is_empty() { "no node runs on this machine".into() } else { memory }),
        ("running total", format!("p50 {p50} ms, p99 {p99} ms, among {} customers", grouped(customers))),
    ]))
}

impl Bench {
    /// Sends events of the type `NAME.KIND` until all are FINAL, and returns samples of memory.
    async fn send(self: &Arc<Self>, kind: &'static str, events: u64) -> Result<Vec<u64>, Failure> {
        let bar = ProgressBar::new(events).with_message(kind);
        bar.set_style(ProgressStyle::with_template("{msg} {wide_bar} {human_pos}/{human_len}").expect("it is valid"));
        let spawn = |first: u64| {
            let bench = self.clone();
            tokio::spawn(async move { bench.send_batch(kind, first, events.min(first + BATCH)).await })
        };
        let mut batches = stream::iter((0..events).step_by(BATCH as usize)).map(spawn).buffer_unordered(self.clients);
        let mut memory = Vec::from_iter(self.memory());
        while let Some(sent) = batches.next().await {
            bar.inc(sent.map_err(|error| Failure::new(OTHER, error.to_string()))??);
            if bar.position() * MEMORY_SAMPLES >= events * memory.len() as u64 {
                memory.extend(self.memory());
            }
        }
        bar.finish_and_clear();
        Ok(memory)
    }

    async fn send_batch(&self, kind: &str, first: u64, end: u64) -> Result<u64, Failure> {
        let events: Vec<_> = (first..end).map(|number| self.event(kind, number)).collect();
        let clouds = self.client.clouds();
        let route = Route::Prefer(clouds[(first / BATCH) as usize % clouds.len()].name.clone());
        let wait = Some((Wait::Final, REQUEST));
        let results =
            self.client.one_cloud(&route).submit_batch(&self.signer, &events, wait, self.client.patience()).await;
        for result in super::measured(results)? {
            let level = result.map_err(tercet::Error::Refused)?.level;
            if !Wait::Final.is_met_by(level) {
                return Err(Failure::new(OTHER, format!("an event is still {level:?}; see `tercet status`")));
            }
        }
        Ok(end - first)
    }

    fn event(&self, kind: &str, number: u64) -> BatchItem {
        let event_type = format!("{}.{kind}", self.name);
        let event = json!({
            "specversion": "1.0", "source": format!("/{event_type}"), "id": number.to_string(), "type": event_type,
            "subject": self.customer(number), "time": self.time,
            "data": { "model": "large", "tokens": 1 + number % 4_000 },
        });
        let content = from_structured(self.signer.tenant(), event.to_string().as_bytes()).expect("it is a CloudEvent");
        BatchItem { json: to_raw_value(&json!({ "cloudEvent": event })).expect("it is JSON"), content: content.hash() }
    }

    fn customer(&self, number: u64) -> String {
        format!("{}-{}", self.name, number % self.customers)
    }

    async fn declare(&self, author: &Author) -> Result<(), Failure> {
        let name = &self.name;
        let put = |kind: &str, name: &str, spec: &Value| Operation {
            kind: kind.into(),
            name: name.into(),
            replaces: None,
            spec: to_raw_value(spec).ok(),
        };
        let tenant = self.signer.tenant();
        let meter = json!({ "tenant": tenant, "type": format!("{name}.usage"), "quantity": "tokens", "by": ["model"] });
        let price = json!({ "meter": name, "per": "1000", "price": "0.002", "from": "2020-01-01" });
        let customer = json!({ "budget": "1000", "caps": { name: "1000000000" } });
        let mut operations = vec![put(METER, name, &meter), put(PRICE, name, &price)];
        operations.extend((0..self.customers).map(|number| put(CUSTOMER, &self.customer(number), &customer)));
        let after = *self.client.agreed_height().await?;
        for operations in operations.chunks(BATCH as usize) {
            let draft = Draft { after, operations: operations.to_vec(), secrets: Vec::new(), why: "bench".into() };
            if self.client.change(&Route::Any, author, draft).await?.standing != Standing::InForce {
                return Err(Failure::new(OTHER, "the customers were not declared in time; see `tercet status`"));
            }
        }
        Ok(())
    }

    /// The number of events that this run's meter has counted.
    async fn counted(&self) -> Result<u64, Failure> {
        let read = |cloud: OneCloud| async move {
            let meters = cloud.metering().await?.map(|metering| metering.meters);
            Ok(meters.map(|meters| meters.iter().find(|meter| meter.name == self.name).map_or(0, |meter| meter.events)))
        };
        Ok(*self.client.quorum("the counted usage", read).await?)
    }

    /// The times of requests for a customer's quantity and charge so far, in order.
    async fn time_totals(&self) -> Result<Vec<Duration>, Failure> {
        let mut times = Vec::new();
        for number in 0..TOTALS {
            let (customer, begun) = (self.customer(number * self.customers / TOTALS), Instant::now());
            drop(self.client.one_cloud(&Route::Any).allowance(&customer, None).await?);
            times.push(begun.elapsed());
        }
        times.sort_unstable();
        Ok(times)
    }

    /// The resident memory of the largest node.
    fn memory(&self) -> Option<u64> {
        self.pids.iter().filter_map(|pid| Some(Usage::of(*pid)?.rss_bytes)).max()
    }
}
