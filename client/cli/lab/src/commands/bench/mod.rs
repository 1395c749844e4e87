//! `tercet bench`.

mod audit;
mod backup;
mod economics;
mod events;
mod objects;
mod peers;
mod placement;
mod routing;
mod traffic;
mod ui;
mod usage;

use clap::Subcommand;
use std::path::Path;
use tercet::Reply;
use tercet_cli_kit::exit::{Failure, OTHER};
use tercet_cli_kit::output;
use tercet_cli_kit::session::Globals;

/// Run benchmarks
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Measure offline how long a what-if simulation takes for many customers and draws
    Economics(economics::Economics),
    /// Measure how snapshots scale with the audit log
    Audit(audit::Audit),
    /// Measure the time and memory of a backup and of a restore, on a temporary cluster
    Backup(backup::Backup),
    /// Measure event throughput and latency up to FINAL or SEALED
    Events(events::Events),
    /// Measure the throughput and latency of changes to declared objects
    Objects(objects::Objects),
    /// Compare Tercet with etcd under the same load on the same machine
    Peers(peers::Peers),
    /// Measure offline how long it takes to choose a service's devices from up to a million
    Placement(placement::Placement),
    /// Simulate offline how each routing policy spreads requests, including when an endpoint slows down
    Routing(routing::Routing),
    /// Measure how fast the dashboard's pages load on a large cluster, and what open tabs cost the nodes
    Ui(ui::Ui),
    /// Measure how fast usage is metered, beside the rate of plain events
    Usage(usage::Args),
}

/// One cloud's answer to a benchmark.
fn measured<T>(reply: Reply<T>) -> Result<T, tercet::Error> {
    Ok(reply?.believe("a benchmark runs on a test cluster, and a lie only spoils its figures"))
}

/// Returns a random name that makes one run's ids unique.
fn run_name() -> Result<String, Failure> {
    let mut run = [0; 6];
    getrandom::fill(&mut run)
        .map_err(|error| Failure::new(OTHER, format!("cannot get random bytes from the system: {error}")))?;
    Ok(hex::encode(run))
}

pub async fn run(globals: &Globals, command: Command, tree: fn() -> clap::Command) -> Result<(), Failure> {
    match command {
        Command::Economics(command) => economics::run(globals, &command),
        Command::Audit(command) => audit::run(globals, &command).await,
        Command::Backup(command) => backup::run(globals, &command).await,
        Command::Events(command) => events::run(globals, command).await,
        Command::Objects(command) => objects::run(globals, command).await,
        Command::Peers(command) => peers::run(globals, command, tree),
        Command::Placement(command) => placement::run(globals, &command),
        Command::Routing(command) => routing::run(globals, &command),
        Command::Ui(command) => ui::run(globals, &command).await,
        Command::Usage(args) => usage::run(globals, args).await,
    }
}

fn write_plot(path: Option<&Path>, svg: &str) -> Result<(), Failure> {
    let Some(path) = path else { return Ok(()) };
    output::file(path, svg.as_bytes())?;
    tercet::tell!("wrote {}", path.display());
    Ok(())
}

/// Rounds to two decimals.
fn rounded(value: f64) -> f64 {
    (value * 100.0).round() / 100.0
}
