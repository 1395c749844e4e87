//! `tercet invoice`: closed invoices, and the drafts of open months.

mod export;
pub mod lines;
mod list;
mod show;

use crate::exit::Failure;
use crate::session::Globals;
use clap::Subcommand;

/// List, show and export invoices
#[derive(Debug, Subcommand)]
pub enum Command {
    /// List closed invoices and drafts
    List(list::List),
    /// Show an invoice, or the draft of the open month
    Show(show::Show),
    /// Write an invoice as a printable page, CSV, FOCUS or an audit bundle
    Export(export::Export),
}

pub async fn run(globals: &Globals, command: Command) -> Result<(), Failure> {
    match command {
        Command::Export(command) => export::run(globals, &command).await,
        Command::List(command) => list::run(globals, command).await,
        Command::Show(command) => show::run(globals, command).await,
    }
}
