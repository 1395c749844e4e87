//! `tercet service`: where services run.

mod compliance;
pub mod fleet;
mod picture;
mod place;
mod plan;
mod provision;
pub mod reports;
mod show;

use crate::exit::Failure;
use crate::session::Globals;
use clap::Subcommand;

/// Services on diverse devices
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Show on which devices of a file a service would run, and what it survives there
    Plan(plan::Plan),
    /// Move services to the best devices there are
    Place(place::Place),
    /// Show where services run, how they are, and what they survive
    Show(show::Show),
    /// Declare a service, and wait until it has its devices
    Provision(provision::Provision),
    /// Show latency, uptime, errors and diversity of a service, against its tier
    Compliance(compliance::Compliance),
}

pub async fn run(globals: &Globals, command: Command) -> Result<(), Failure> {
    match command {
        Command::Plan(command) => plan::run(globals, &command),
        Command::Place(command) => place::run(globals, &command).await,
        Command::Provision(command) => provision::run(globals, &command).await,
        Command::Compliance(command) => compliance::run(globals, &command).await,
        Command::Show(command) => show::run(globals, &command).await,
    }
}
