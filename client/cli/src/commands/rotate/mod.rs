mod node_keys;
mod trust;

use crate::exit::Failure;
use crate::session::Globals;

/// Replace keys while the cluster runs
#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// Replace the keys with which the nodes sign for their clouds
    NodeKeys(node_keys::NodeKeys),
    /// Add the clouds' new public keys to this context's trust bundle
    Trust(trust::Trust),
}

pub async fn run(globals: &Globals, command: Command) -> Result<(), Failure> {
    match command {
        Command::NodeKeys(command) => node_keys::run(globals, &command).await,
        Command::Trust(_) => trust::run(globals).await,
    }
}
