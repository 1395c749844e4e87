//! `tercet alert`: what two clouds find wrong.

mod answer;
pub mod list;

use crate::exit::Failure;
use crate::session::Globals;
use clap::Subcommand;

/// What is wrong
#[derive(Debug, Subcommand)]
pub enum Command {
    /// List the alerts that stand, the worst first
    List(list::List),
    /// Say that you see to an alert
    #[command(alias = "ack")]
    Acknowledge(answer::Acknowledge),
    /// Keep alerts from calling anybody for a while
    Silence(answer::Silence),
}

pub async fn run(globals: &Globals, command: Command) -> Result<(), Failure> {
    match command {
        Command::List(command) => list::run(globals, &command).await,
        Command::Acknowledge(command) => answer::acknowledge(globals, &command).await,
        Command::Silence(command) => answer::silence(globals, &command).await,
    }
}
