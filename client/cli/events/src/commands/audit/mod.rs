//! `tercet audit`: the audit log, its snapshots and their proofs.

mod anchor;
mod consistency;
mod export;
mod full;
mod list;
mod log;
pub mod period;
mod receipts;
mod snapshot;
pub mod verify;

use clap::Subcommand;
use tercet_cli_kit::exit::Failure;
use tercet_cli_kit::session::Globals;

/// Snapshot and anchor the audit log, and export and verify proofs
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Have the clouds agree on a snapshot now
    Snapshot(snapshot::Snapshot),
    /// Send the latest snapshot to the anchors in anchors.toml, or show their states
    Anchor(anchor::Anchor),
    /// List snapshots and their anchors
    List(list::List),
    /// List a tenant's events in the order that all clouds agree on
    Log(log::Log),
    /// Write a self-contained proof that an event is in the audit log
    Export(export::Export),
    /// Verify a bundle offline, that the log was not rewritten since, or everything that a cloud stores
    Verify(verify::Verify),
}

pub async fn run(globals: &Globals, command: Command) -> Result<(), Failure> {
    match command {
        Command::Snapshot(command) => snapshot::run(globals, &command).await,
        Command::Anchor(command) => anchor::run(globals, &command).await,
        Command::Log(command) => log::run(globals, &command).await,
        Command::List(command) => list::run(globals, &command).await,
        Command::Export(command) => export::run(globals, &command).await,
        Command::Verify(command) => verify::run(globals, &command).await,
    }
}
