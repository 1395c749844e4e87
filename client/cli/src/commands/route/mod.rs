//! `tercet route`: where people are sent.

mod look;
mod steer;

use crate::exit::Failure;
use crate::session::Globals;
use clap::Subcommand;

/// Where people are sent
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Show the endpoints of each host, and their shares
    Show(look::Show),
    /// Show where clients of some network are sent, and why not elsewhere
    Explain(look::Explain),
    /// Show where people would be sent if something failed
    Plan(look::Plan),
    /// Send a part of all people to one cloud
    Shift(steer::Shift),
    /// Send everybody to one cloud, whatever happens
    Pin(steer::Pin),
    /// Keep the answers as they are, whatever fails or returns
    Freeze(steer::Freeze),
    /// End a shift, a pin and a freeze
    #[command(alias = "unpin", alias = "unfreeze")]
    Release(steer::Release),
}

pub async fn run(globals: &Globals, command: Command) -> Result<(), Failure> {
    match command {
        Command::Show(command) => look::show(globals, command.host.as_deref(), None).await,
        Command::Explain(command) => look::show(globals, command.host.as_deref(), command.from).await,
        Command::Plan(command) => look::plan(globals, &command).await,
        Command::Shift(command) => command.run(globals).await,
        Command::Pin(command) => command.run(globals).await,
        Command::Freeze(command) => command.run(globals).await,
        Command::Release(command) => command.run(globals).await,
    }
}
