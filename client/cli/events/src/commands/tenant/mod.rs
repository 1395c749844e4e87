//! `tercet tenant`.

mod create;
mod declare;
mod list;

use clap::Subcommand;
use tercet_cli_kit::exit::Failure;
use tercet_cli_kit::session::Globals;

/// Create and list tenants
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Create a tenant on every cloud, with a new key
    Create(create::Create),
    /// List the tenants and the clouds that know them
    List(list::List),
}

pub async fn run(globals: &Globals, command: Command) -> Result<(), Failure> {
    match command {
        Command::Create(command) => create::run(globals, command).await,
        Command::List(_) => list::run(globals).await,
    }
}
