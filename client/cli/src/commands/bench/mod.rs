//! `tercet bench`.

mod events;
mod objects;
mod peers;
mod placement;
mod routing;
mod traffic;

use crate::exit::{Failure, OTHER};
use crate::output;
use crate::session::Globals;
use clap::Subcommand;
use std::path::Path;

/// Measure the cluster
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Measure events: how many a second become FINAL, and how long one takes
    Events(events::Events),
    /// Measure declared objects: how many a second come into force, and how long a change takes
    Objects(objects::Objects),
    /// Measure Tercet beside etcd: the same load on the same machine, as ratios
    Peers(peers::Peers),
    /// Measure placement, offline: how long it takes to choose a service's devices out of a million
    Placement(placement::Placement),
    /// Measure routing, offline: how each policy spreads requests, also when a place slows down
    Routing(routing::Routing),
}

/// Makes the names of one run new.
fn run_name() -> Result<String, Failure> {
    let mut run = [0; 6];
    getrandom::fill(&mut run).map_err(|error| Failure::new(OTHER, format!("no random bytes: {error}")))?;
    Ok(hex::encode(run))
}

pub async fn run(globals: &Globals, command: Command) -> Result<(), Failure> {
    match command {
        Command::Events(command) => events::run(globals, command).await,
        Command::Objects(command) => objects::run(globals, command).await,
        Command::Peers(command) => peers::run(command),
        Command::Placement(command) => placement::run(globals, &command),
        Command::Routing(command) => routing::run(globals, &command),
    }
}

fn write_plot(path: Option<&Path>, svg: &str) -> Result<(), Failure> {
    let Some(path) = path else { return Ok(()) };
    output::file(path, svg.as_bytes())?;
    tercet::tell!("wrote {}", path.display());
    Ok(())
}

/// To hundredths.
fn rounded(value: f64) -> f64 {
    (value * 100.0).round() / 100.0
}
