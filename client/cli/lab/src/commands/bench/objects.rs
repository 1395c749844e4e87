//! `tercet bench objects`: throughput and latency of changes to declared objects.

use clap::Args;
use serde_json::json;
use serde_json::value::RawValue;
use std::sync::Arc;
use std::time::Duration;
use tercet::Client;
use tercet::client::Route;
use tercet::objects::{Author, Draft};
use tercet::terminal::grouped;
use tercet_api::objects::Standing;
use tercet_bench::load::{self, Load, Measured, Progress};
use tercet_cli_apply::declared::AccountArgs;
use tercet_cli_kit::exit::{Failure, NO_QUORUM};
use tercet_cli_kit::output;
use tercet_cli_kit::session::Globals;
use tercet_core::accounts::ACCOUNT;
use tercet_core::register::MAX_OPERATIONS;
use tercet_core::register::change::Operation;

/// How long a change may take, unless `--timeout` says otherwise.
const CHANGE: Duration = Duration::from_secs(15);

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet bench objects
  tercet bench objects --clients 1 --batch 1          # latency of a single change
  tercet bench objects --clients 16 --batch 256 -o json

Each change declares new accounts without keys or rights. They are not removed afterwards, so use a test cluster.")]
pub struct Objects {
    /// How long to generate load
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = tercet::duration::parse)]
    duration: Duration,
    /// Number of concurrent clients, spread over the clouds
    #[arg(long, value_name = "N", default_value_t = 16, value_parser = clap::value_parser!(u32).range(1..=1024))]
    clients: u32,
    /// Number of objects per change
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=MAX_OPERATIONS as i64))]
    batch: u32,
    #[command(flatten)]
    account: AccountArgs,
}

pub async fn run(globals: &Globals, command: Objects) -> Result<(), Failure> {
    let context = globals.context()?;
    let author = command.account.author(&context)?;
    let client = globals.interactive(&context, CHANGE)?;
    let height = *client.agreed_height().await?;
    let shared = Arc::new(Shared { client, author, run: super::run_name()?, height, batch: command.batch });
    let load = Load { clients: command.clients, weight: command.batch, duration: command.duration, rate: None };
    let request = move |client, round| {
        let shared = shared.clone();
        async move { shared.change(client, round).await }
    };
    report(globals, &command, &load::run(load, &Arc::new(Progress::default()), request).await)
}

struct Shared {
    client: Arc<Client>,
    author: Author,
    /// A random name that makes this run's object names unique.
    run: String,
    height: u64,
    batch: u32,
}

impl Shared {
    async fn change(&self, client: u32, round: u32) -> Result<(), String> {
        let operation = |at| Operation {
            kind: ACCOUNT.into(),
            name: format!("bench-{}-{client}-{round}-{at}", self.run),
            replaces: None,
            spec: Some(RawValue::from_string("{}".into()).expect("it is JSON")),
        };
        let operations = (0..self.batch).map(operation).collect();
        let draft = Draft { after: self.height, operations, secrets: Vec::new(), why: "bench".into() };
        let clouds = self.client.clouds();
        let route = Route::Prefer(clouds[client as usize % clouds.len()].name.clone());
        let answer = self.client.change(&route, &self.author, draft).await.map_err(|error| error.to_string())?;
        if answer.standing == Standing::InForce {
            Ok(())
        } else {
            Err("the change was not in force before the timeout".into())
        }
    }
}

fn report(globals: &Globals, command: &Objects, measured: &Measured) -> Result<(), Failure> {
    let latency = measured.latency_ms();
    if globals.is_json() {
        output::json(&json!({
            "seconds": measured.seconds,
            "clients": command.clients,
            "batch": command.batch,
            "objects": measured.done,
            "failed": measured.failed,
            "inForcePerSecond": (measured.per_second() * 10.0).round() / 10.0,
            "latencyMs": (measured.done > 0).then_some(latency),
        }))?;
    } else if measured.done > 0 {
        output::print(&output::fields(&[
            ("load", format!("{} clients, {} objects per change", command.clients, command.batch)),
            ("in force", format!("{} objects, {:.0} per second", grouped(measured.done), measured.per_second())),
            ("latency p50", format!("{:.1} ms", latency.p50)),
            ("latency p99", format!("{:.1} ms", latency.p99)),
            ("failed", grouped(measured.failed)),
        ]))?;
    }
    if let Some(why) = &measured.last_error {
        tercet::tell!("last failure: {why}");
    }
    if measured.done > 0 {
        Ok(())
    } else {
        Err(Failure::new(NO_QUORUM, "no change came into force; see `tercet status`"))
    }
}
