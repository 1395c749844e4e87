//! `tercetd create`: creates a cluster whose nodes run on separate machines, and prints what to copy to each machine.

use super::create::{Addresses, Template, create_at};
use crate::config::{Address, ClusterFile, Host, NodeSection, node_dir};
use crate::env::Entropy;
use crate::keys::{CLIENT_CA, CLIENT_CERT, CLIENT_KEY, PEER_CA, PEER_CERT, PEER_KEY, admin_tokens};
use anyhow::{Result, bail};
use std::net::{TcpStream, ToSocketAddrs};
use std::path::Path;
use std::time::Duration;
use tercet_core::quote::word;

/// How long a node that runs may take to accept a connection.
const ANSWER: Duration = Duration::from_secs(1);

/// Creates a cluster in `dir` for the addresses in `config`, and returns instructions for copying it to the machines.
pub fn create_for_machines(config: &Path, dir: &Path, entropy: &dyn Entropy) -> Result<String> {
    let file = ClusterFile::read(config)?;
    let made = dir.join("cluster.toml");
    if made.exists() {
        bail!("{}: a cluster already exists here, so nothing was changed; choose another --data-dir", made.display());
    }
    let addresses = file.clouds.iter().flat_map(|cloud| &cloud.nodes).map(|node| {
        let (peer, client) = (*node.peer_addr.get_ref(), *node.client_addr.get_ref());
        (node.id.get_ref().clone(), Addresses { peer, client, listen: node.listen })
    });
    let addresses = addresses.collect();
    create_at(dir, &Template::from_file(&file, None)?, &addresses, entropy)?;
    let first = &file.clouds[0].nodes[0];
    let (node, host, config, dir) = (first.id.get_ref(), first.peer_addr.get_ref().host(), word(&made), word(dir));
    Ok(format!(
        "Created a cluster of {count} nodes in {dir}. Each machine needs one file. For {node}:

  tercetd join export --config {config} --node {node} | \\
    ssh {host} 'tercetd join accept && systemctl enable --now tercetd@{node}'

Once the nodes are running, run this here:

  export TERCET_CONTEXT={dir}/context.toml
  tercet account recover admin{roots}
  tercet tenant create default
  tercet event submit --id hello --payload '{{}}' --wait sealed

Back up {dir} and keep it secret: anyone with its root keys and CA keys (roots, ca/*.key) can create nodes, \
and `tercetd renew` needs them. Copy admin.token to no node: it opens every cloud.",
        count = addresses.len(),
        roots = file
            .clouds
            .iter()
            .take(2)
            .map(|cloud| format!(" --root-key {dir}/roots/{}.key", cloud.name))
            .collect::<String>(),
    ))
}

/// The command that sends a node's archive to its machine.
pub(super) fn exporting(config: &Path, node: &NodeSection) -> String {
    let (id, host) = (node.id.get_ref(), node.peer_addr.get_ref().host());
    format!("  tercetd join export --config {} --node {id} | \\\n    ssh {host} tercetd join accept", word(config))
}

/// The command that brings a renewed node's files, or only its certificates, to its machine. `tercetd join accept` decides where they go.
pub(super) fn copying(dir: &Path, node: &NodeSection, is_renewed: bool) -> String {
    let (id, host) = (node.id.get_ref(), node.peer_addr.get_ref().host());
    let own = node_dir(dir, id);
    let files = if is_renewed {
        format!("cluster.toml {} nodes/{id}", admin_tokens::file_for_nodes(dir))
    } else {
        // The keys of a node that joined are on its machine.
        let names = if !own.join(PEER_KEY).exists() {
            &[PEER_CERT, CLIENT_CERT][..]
        } else {
            &[PEER_CERT, PEER_KEY, CLIENT_CERT, CLIENT_KEY]
        };
        Vec::from_iter(names.iter().map(|file| format!("nodes/{id}/{file}"))).join(" ")
    };
    format!(
        "  tar -C {} -c genesis.json {PEER_CA} {CLIENT_CA} {files} | \\\n    ssh {host} tercetd join accept",
        word(dir)
    )
}

/// Returns the command that copies shared files to a node's machine and gives them to the node's user. `then` is
/// appended to the remote command.
pub(super) fn copying_files(dir: &Path, node: &NodeSection, files: &str, then: &str) -> String {
    let (dir, host) = (word(dir), node.peer_addr.get_ref().host());
    format!(
        "  tar -C {dir} -c {files} | \\\n    ssh {host} 'cd /etc/tercet && tar --no-same-owner -xp && chown --reference=. {files}{then}'"
    )
}

/// Whether a node's peer address accepts connections.
pub(super) fn is_running(peer_addr: Address) -> bool {
    let addresses = peer_addr.to_socket_addrs().into_iter().flatten();
    addresses.into_iter().any(|address| TcpStream::connect_timeout(&address, ANSWER).is_ok())
}

/// Whether only this machine can reach the node.
pub(super) fn is_local(node: &NodeSection) -> bool {
    match node.peer_addr.get_ref().host() {
        Host::Ip(ip) => ip.is_loopback(),
        Host::Name(name) => *name == "localhost",
    }
}
