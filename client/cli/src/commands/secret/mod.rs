//! `tercet secret`.

mod delete;
mod env;
mod list;
mod reshare;
mod set;
mod stale;

pub use env::warn_about_env;
pub use list::users;

use crate::exit::Failure;
use crate::session::Globals;
use clap::Subcommand;

/// Manage the passwords, keys and registry credentials of services
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Set a secret's value from a file or stdin
    Set(set::Set),
    /// List secrets and the services that use them, without values
    List(list::List),
    /// Delete a secret that no service uses
    Delete(delete::Delete),
    /// Install or rotate the clouds' sealing keys, and seal the shares of secrets to them
    Reshare(reshare::Reshare),
}

pub async fn run(globals: &Globals, command: Command) -> Result<(), Failure> {
    match command {
        Command::Set(command) => set::run(globals, &command).await,
        Command::List(command) => list::run(globals, &command).await,
        Command::Reshare(command) => reshare::run(globals, &command).await,
        Command::Delete(command) => delete::run(globals, &command).await,
    }
}
