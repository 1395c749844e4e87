//! `tercet device`: machines that run services.

mod drain;
mod enrol;
mod explain;
mod hardware;
mod list;
mod run;

use crate::exit::Failure;
use crate::session::Globals;
use clap::Subcommand;

/// Machines that run services
#[derive(Debug, Subcommand)]
pub enum Command {
    /// List the devices, whether they live, and what is placed on them
    List(list::List),
    /// Run what is placed on a device, and report for it
    Run(run::Run),
    /// Show what is known of a device, how surely, and why
    Explain(explain::Explain),
    /// Give a machine keys that may register and run its own device, and nothing else
    #[command(alias = "enroll")]
    Enrol(enrol::Enrol),
    /// Move all services away from a device
    Drain(drain::Drain),
    /// Show the clouds what a device's trusted hardware signed
    Attest(hardware::Attest),
    /// Add a root that attestations are verified against
    Pin(hardware::Pin),
    /// Verify an attestation offline
    Verify(hardware::Verify),
}

pub async fn run(globals: &Globals, command: Command) -> Result<(), Failure> {
    match command {
        Command::List(command) => list::run(globals, &command).await,
        Command::Run(command) => run::run(globals, command).await,
        Command::Explain(command) => explain::run(globals, &command).await,
        Command::Enrol(command) => enrol::run(globals, &command).await,
        Command::Drain(command) => drain::run(globals, &command).await,
        Command::Attest(command) => hardware::attest(globals, &command).await,
        Command::Pin(command) => hardware::pin(globals, &command).await,
        Command::Verify(command) => hardware::verify(globals, &command),
    }
}
