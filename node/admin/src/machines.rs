//! `tercetd create`: creates a cluster whose nodes run on separate machines, and prints what to copy to each machine.

use super::create::{Addresses, Template, create_with};
use anyhow::{Result, bail};
use std::net::{TcpStream, ToSocketAddrs};
use std::path::Path;
use std::time::Duration;
use tercet_core::ids::NodeId;
use tercet_core::quote::{Command, word};
use tercetd_host::config::{Address, ClusterFile, Host, NodeSection, node_dir};
use tercetd_host::env::Entropy;
use tercetd_host::keys::{CLIENT_CA, CLIENT_CERT, CLIENT_KEY, PEER_CA, PEER_CERT, PEER_KEY, admin_tokens};

/// How long a node that runs may take to accept a connection.
const ANSWER: Duration = Duration::from_secs(1);
const ACCEPT: &str = "tercetd join accept";

/// Creates a cluster in `dir` for the addresses in `config`, and returns instructions for copying it to the machines.
pub fn create_for_machines(config: &Path, dir: &Path, entropy: &dyn Entropy) -> Result<String> {
    let file = ClusterFile::read(config)?;
    let made = dir.join("cluster.toml");
    if made.exists() {
        bail!("{}: a cluster already exists here, so nothing was changed; choose another --data-dir", made.display());
    }
    let addresses = file.clouds.iter().flat_map(|cloud| &cloud.nodes).map(|node| {
        let (peer, client) = (node.peer_addr.get_ref().clone(), node.client_addr.get_ref().clone());
        (node.id.get_ref().clone(), Addresses { peer, client, listen: node.listen })
    });
    let addresses = addresses.collect();
    create_with(dir, &Template::from_file(&file, None)?, &addresses, file.api, entropy)?;
    let first = &file.clouds[0].nodes[0];
    let (node, context) = (first.id.get_ref(), super::context::selecting(&dir.join("context.toml")));
    let send = piped(export(&made, first), ssh(first).arg(format!("{ACCEPT} && {}", enabling(node))));
    let recover = file.clouds.iter().take(2).fold(Command::new("tercet account recover admin"), |command, cloud| {
        command.path_option("--root-key", super::root_keys::path(dir, &cloud.name))
    });
    let dir = word(dir);
    Ok(format!(
        "Created a cluster of {count} nodes in {dir}. Each machine needs one file. For {node}:

{send}

Once the nodes are running, run this here:

  {context}
  {recover}
  tercet tenant create default
  tercet event submit --id hello --payload '{{}}' --wait sealed

Back up {dir} and keep it secret: anyone with its root keys and CA keys (roots, ca/*.key) can create nodes, \
and `tercetd renew` needs them. Copy admin.token to no node: it opens every cloud.",
        count = addresses.len(),
    ))
}

/// The command that starts a node's service.
pub(super) fn enabling(node: &NodeId) -> Command {
    Command::new("systemctl enable --now").arg(format!("tercetd@{node}"))
}

/// The command that sends a node's archive to its machine.
pub(super) fn exporting(config: &Path, node: &NodeSection) -> String {
    piped(export(config, node), ssh(node).words(ACCEPT))
}

/// The command that brings a renewed node's files, or only its certificates, to its machine. `tercetd join accept` decides where they go.
pub(super) fn copying(dir: &Path, node: &NodeSection, is_renewed: bool) -> String {
    let (id, tar) = (node.id.get_ref(), with_all(tar(dir), ["genesis.json", PEER_CA, CLIENT_CA]));
    let tar = if is_renewed {
        tar.words("cluster.toml").arg(admin_tokens::file_for_nodes(dir)).arg(format!("nodes/{id}"))
    } else {
        // The keys of a node that joined are on its machine.
        let names = if !node_dir(dir, id).join(PEER_KEY).exists() {
            &[PEER_CERT, CLIENT_CERT][..]
        } else {
            &[PEER_CERT, PEER_KEY, CLIENT_CERT, CLIENT_KEY]
        };
        with_all(tar, names.iter().map(|file| format!("nodes/{id}/{file}")))
    };
    piped(tar, ssh(node).words(ACCEPT))
}

/// Returns the command that copies shared files to a node's machine, gives them to the node's user, and deletes those that are `gone`.
pub(super) fn copying_files(dir: &Path, node: &NodeSection, files: &[&str], gone: &[&str]) -> String {
    let unpack = Command::new("cd /etc/tercet && tar --no-same-owner -xp && chown --reference=.");
    let unpack = with_all(unpack, files);
    let remote = if gone.is_empty() { unpack } else { with_all(unpack.words("&& rm -f"), gone) };
    piped(with_all(tar(dir), files), ssh(node).arg(remote))
}

fn export(config: &Path, node: &NodeSection) -> Command {
    Command::new("tercetd join export").path_option("--config", config).option("--node", node.id.get_ref())
}

fn tar(dir: &Path) -> Command {
    Command::new("tar").path_option("-C", dir).words("-c")
}

fn ssh(node: &NodeSection) -> Command {
    Command::new("ssh").arg(node.peer_addr.get_ref().host())
}

fn with_all(command: Command, arguments: impl IntoIterator<Item = impl std::fmt::Display>) -> Command {
    arguments.into_iter().fold(command, Command::arg)
}

fn piped(from: Command, to: Command) -> String {
    format!("  {from} | \\\n    {to}")
}

/// Whether a node's peer address accepts connections.
pub(super) fn is_running(peer_addr: &Address) -> bool {
    let addresses = peer_addr.to_socket_addrs().into_iter().flatten();
    addresses.into_iter().any(|address| TcpStream::connect_timeout(&address, ANSWER).is_ok())
}

/// Whether only this machine can reach the node.
pub(super) fn is_local(node: &NodeSection) -> bool {
    match node.peer_addr.get_ref().host() {
        Host::Ip(ip) => ip.is_loopback(),
        Host::Name(name) => name == "localhost",
    }
}
