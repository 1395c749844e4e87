//! `tercet usage`: what customers used.

mod show;

use crate::exit::Failure;
use crate::session::Globals;
use clap::Subcommand;

/// Import and show customers' usage
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Show a month's usage with its revenue, cost and margin
    Show(show::Show),
}

pub async fn run(globals: &Globals, command: Command) -> Result<(), Failure> {
    match command {
        Command::Show(command) => show::run(globals, command).await,
    }
}
