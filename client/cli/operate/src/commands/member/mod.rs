//! `tercet member`.

mod change;
mod list;
mod transfer_leader;

use clap::Subcommand;
use tercet::Client;
use tercet_cli_kit::exit::Failure;
use tercet_cli_kit::session::Globals;
use tercet_core::ids::{CloudId, NodeId};
use tercet_core::members::owner_of_name;

/// List, add, remove and replace the nodes of a cloud
#[derive(Debug, Subcommand)]
pub enum Command {
    /// List each cloud's nodes, with their roles and health
    List(list::List),
    /// Add a node to its cloud
    Add(change::Add),
    /// Remove nodes from their cloud
    Remove(change::Remove),
    /// Replace a node, running or dead, with a new one
    Replace(change::Replace),
    /// Make another node the Raft leader of its cloud
    TransferLeader(transfer_leader::TransferLeader),
}

pub async fn run(globals: &Globals, command: Command) -> Result<(), Failure> {
    match command {
        Command::List(_) => list::run(globals).await,
        Command::Add(it) => change::run(globals, Some(it.new), Vec::new(), &it.options).await,
        Command::Remove(it) => change::run(globals, None, it.nodes, &it.options).await,
        Command::Replace(it) => change::run(globals, Some(it.new), vec![it.old], &it.options).await,
        Command::TransferLeader(command) => transfer_leader::run(globals, &command).await,
    }
}

/// The one cloud that these nodes belong to, by the client's addresses or else by their names.
fn cloud_of<'a>(
    globals: &Globals,
    client: &Client,
    nodes: impl IntoIterator<Item = &'a NodeId>,
) -> Result<CloudId, Failure> {
    let (clouds, mut found) = (client.clouds(), globals.cloud.clone());
    for node in nodes {
        let known = clouds.iter().find(|cloud| cloud.nodes.iter().any(|it| it.id == *node)).map(|cloud| &cloud.name);
        match (known.or_else(|| owner_of_name(node, clouds.iter().map(|cloud| &cloud.name))), &found) {
            (Some(cloud), Some(other)) if cloud != other => {
                return Err(Failure::usage(format!(
                    "{node} belongs to {cloud}, not to {other}; change one cloud at a time"
                )));
            }
            (cloud, _) => found = found.or(cloud.cloned()),
        }
    }
    found.ok_or_else(|| {
        Failure::usage("the cloud is unknown; name a node from `tercet member list`, begin a new node's name with its cloud's (aws-4), or pass --cloud")
    })
}
