//! The nodes of a successor. They have new names, because a certificate names only its node: the member list that removes the old
//! names is what makes the other clouds refuse the old certificates.

use super::draft::Draft;
use super::kept::{self, Kept};
use crate::certificates::{Authorities, expect_own_host};
use crate::create::{sign_opening, write_json};
use crate::machines::{exporting, is_local, is_running};
use crate::{context, pending, renew, sealing};
use anyhow::{Context, Result, ensure};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::Path;
use std::str::FromStr;
use tercet_api::members::LISTS_FILE;
use tercet_core::epochs::{MAX_NODES_PER_CLOUD, Opening};
use tercet_core::ids::NodeId;
use tercet_core::members::{ListedNode, MAX_LISTED_NODES, MemberList, owner_of_name};
use tercet_core::signature::SigningKey;
use tercetd_host::config::{
    Address, CloudSection, ClusterFile, Host, IDENTITY_FILE, Identity, JOIN_FILE, Joined, node_dir,
};
use tercetd_host::env::Os;
use tercetd_host::keys::{
    self, load_signing_key, make_private_dir, make_signing_key, write_private, write_signing_key,
};

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct NewNode {
    pub node: NodeId,
    pub peer_addr: Address,
    pub client_addr: Address,
    /// The local address to listen on, if the machine does not own the other two.
    pub listen: Option<IpAddr>,
}

impl FromStr for NewNode {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let form = "write NAME=PEER_ADDR,CLIENT_ADDR, such as gcp-4=10.4.0.1:7100,10.4.0.1:7200";
        let parse = || -> Result<Self> {
            let (node, addresses) = text.split_once('=').context(form)?;
            let parts = Vec::from_iter(addresses.splitn(3, ','));
            ensure!(parts.len() >= 2, form);
            let listen =
                parts.get(2).map(|ip| ip.parse()).transpose().context("the address to listen on is no IP address")?;
            Ok(Self { node: node.parse()?, peer_addr: parts[0].parse()?, client_addr: parts[1].parse()?, listen })
        };
        parse().map_err(|error| error.to_string())
    }
}

impl std::fmt::Display for NewNode {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}={},{}", self.node, self.peer_addr, self.client_addr)?;
        self.listen.iter().try_for_each(|ip| write!(f, ",{ip}"))
    }
}

impl NewNode {
    fn listed(&self) -> ListedNode {
        ListedNode::new(self.node.clone(), &self.peer_addr, &self.client_addr)
    }

    pub(super) fn expect_free_addresses(&self) -> Result<()> {
        for address in [&self.peer_addr, &self.client_addr] {
            ensure!(
                !is_running(address),
                "{address}, which {} needs, is still in use. Nothing was changed; check --cloud, and stop the old nodes or give the \
                 successor other addresses with --node",
                self.node
            );
        }
        Ok(())
    }
}

/// Whether both have the same names and addresses.
pub(super) fn are_same(some: &[NewNode], others: &[NewNode]) -> bool {
    some.len() == others.len() && others.iter().all(|it| some.iter().any(|other| other.listed() == it.listed()))
}

pub(super) fn current_nodes(section: &CloudSection) -> Vec<NewNode> {
    let nodes = section.nodes.iter().map(|it| NewNode {
        node: it.id.get_ref().clone(),
        peer_addr: it.peer_addr.get_ref().clone(),
        client_addr: it.client_addr.get_ref().clone(),
        listen: it.listen,
    });
    nodes.collect()
}

/// Checks the wanted nodes and sorts them. Without any, it takes the current addresses and the next free names.
pub(super) fn choose_nodes(
    file: &ClusterFile,
    section: &CloudSection,
    wanted: &[NewNode],
    kept: &Kept<'_>,
) -> Result<Vec<NewNode>> {
    let (cloud, written, lists) = (&section.name, file.as_written()?, file.member_lists()?);
    let is_used = |node: &NodeId| {
        written.find(node).is_ok()
            || lists.of(cloud).is_some_and(|list| list.get(node).is_some())
            || kept.keys.iter().any(|keys| keys.key(node).is_some())
            || node_dir(file.root(), node).exists()
    };
    let mut nodes = wanted.to_vec();
    if nodes.is_empty() {
        let names = (1..u32::MAX).map_while(|number| NodeId::new(format!("{cloud}-{number}")).ok());
        let renamed = current_nodes(section).into_iter().zip(names.filter(|name| !is_used(name)));
        nodes = renamed.map(|(old, node)| NewNode { node, ..old }).collect();
    }
    // Whoever needed `listen = "0.0.0.0"` for the old machines, as behind NAT, most likely needs it for the new ones.
    let inherited = section.nodes.iter().find_map(|it| it.listen.filter(IpAddr::is_unspecified));
    for node in nodes.iter_mut().filter(|it| !wanted.is_empty() && it.peer_addr.port() != it.client_addr.port()) {
        let fits = |ip: &IpAddr| !matches!(node.peer_addr.host(), Host::Ip(own) if own.is_ipv4() != ip.is_ipv4());
        node.listen = node.listen.or(inherited.filter(fits));
    }
    nodes.sort_by(|a, b| a.node.cmp(&b.node));
    ensure!((1..=MAX_NODES_PER_CLOUD).contains(&nodes.len()), "a cloud has 1 to {MAX_NODES_PER_CLOUD} nodes");
    let others = file.clouds.iter().filter(|other| other.name != *cloud).flat_map(current_nodes);
    let mut addresses = BTreeSet::from_iter(others.flat_map(|it| [it.peer_addr, it.client_addr]));
    let mut names = BTreeSet::new();
    for NewNode { node, peer_addr, client_addr, listen } in &nodes {
        let owner = owner_of_name(node, file.clouds.iter().map(|it| &it.name));
        ensure!(owner == Some(cloud), "a new node's name must begin with {cloud}-, and {node} does not");
        ensure!(
            !is_used(node) && names.insert(node),
            "the name {node} is or was in use; a successor's nodes need new names"
        );
        for address in [peer_addr, client_addr] {
            ensure!(address.is_connectable(), "{address} is not an address that others can connect to");
            ensure!(addresses.insert(address.clone()), "{address} is the address of another node, or is given twice");
        }
        ensure!(listen.is_none() || peer_addr.port() != client_addr.port(), "{node} needs two different ports");
        expect_own_host(file, cloud, node, client_addr)?;
    }
    // Without the authorities' keys, the update would shut the cloud out and give it no nodes.
    Authorities::open(file, Some(cloud))?;
    Ok(nodes)
}

/// The successor's unsigned member list. Its nodes come first, because their positions are their Raft ids.
pub(super) fn member_list(
    file: &ClusterFile,
    section: &CloudSection,
    nodes: &[NewNode],
    epoch: u32,
) -> Result<MemberList> {
    let (cloud, written, lists) = (&section.name, file.as_written()?, file.member_lists()?);
    let first = written.clouds.iter().filter(|it| it.name == *cloud).flat_map(current_nodes);
    let old = current_nodes(section).into_iter().chain(first).map(|it| it.listed());
    let mut listed = Vec::from_iter(nodes.iter().map(NewNode::listed));
    for mut node in old.chain(lists.of(cloud).into_iter().flat_map(|list| list.nodes.clone())) {
        node.removed = true;
        // The old root key may have filled its list. A node that no list names is refused too.
        let is_own = written.owner_of(&node.node) == Some(cloud);
        if is_own && listed.len() < MAX_LISTED_NODES && listed.iter().all(|it| it.node != node.node) {
            listed.push(node);
        }
    }
    let list = MemberList::unsigned(cloud.clone(), epoch, 0, listed);
    list.check_form().map_err(anyhow::Error::msg).map(|()| list)
}

/// Writes the successor's node directories and epoch, once members.json has the update. A repetition keeps the nodes' keys.
pub(super) fn install(config: &Path, draft: &Draft, epoch: u32, root_key: &SigningKey, kept: &[Opening]) -> Result<()> {
    let (file, cloud) = (ClusterFile::read_current(config)?, &draft.update.cloud);
    let (root, roots, mut epochs) = (file.root(), file.roots()?, kept::epochs(&file)?);
    let fed = *roots.fed_id();
    for old in kept.iter().filter(|it| it.is_epoch()) {
        if !epochs.contains(old) {
            epochs.push(old.clone());
        }
    }
    epochs.retain(|it| it.check_under(&roots).is_ok());
    if !epochs.iter().any(|it| it.cloud == *cloud && it.number == epoch) {
        let (authorities, lists) = (Authorities::renew(root, fed)?, file.member_lists()?);
        let mut node_keys = Vec::new();
        for NewNode { node, .. } in &draft.nodes {
            let path = node_dir(root, node).join(keys::SIGNING_KEY);
            if !path.exists() {
                make_private_dir(&node_dir(root, node))?;
                write_signing_key(&path, &make_signing_key(&Os))?;
            }
            node_keys.push((node.clone(), load_signing_key(&path)?.public()));
        }
        let opening = sign_opening(&fed, cloud, epoch, node_keys, draft.nodes.len() as u32 / 2 + 1, root_key);
        // The predecessor's renewals can no longer be cancelled.
        pending::started(root, &opening)?;
        epochs.push(opening);
        for NewNode { node, peer_addr, client_addr, listen } in draft.nodes.clone() {
            let dir = node_dir(root, &node);
            sealing::for_node(root, &roots, cloud, root_key, false)?.write(&dir)?;
            authorities.certify(&dir, &node, client_addr.host())?;
            write_private(&dir.join(LISTS_FILE), &lists.to_file())?;
            write_json(&dir.join(JOIN_FILE), &Joined { cloud: cloud.clone(), peer_addr, client_addr, listen })?;
            write_json(&dir.join(IDENTITY_FILE), &Identity { fed_id: fed, node })?;
        }
    }
    renew::write_trust(&file, &roots, &epochs, kept.to_vec())?;
    write_json(&root.join(&file.federation.openings), &epochs)?;
    context::write_again(&file)
}

/// Gives the installed nodes the addresses to listen on that `wanted` names. Returns a sentence for each node that this changes.
/// No signature covers those addresses, so they need no root update.
pub(super) fn correct_listening(root: &Path, wanted: &[NewNode], is_plan: bool) -> Result<String> {
    let (mut changes, mut files) = (String::new(), Vec::new());
    for NewNode { node, peer_addr, client_addr, listen } in wanted {
        let (Some(ip), Some(joined)) = (listen, Joined::read(&node_dir(root, node))?) else { continue };
        if joined.listen != *listen {
            ensure!(peer_addr.port() != client_addr.port(), "{node} needs two different ports");
            changes += &format!(" {node} {} on {ip}.", if is_plan { "would listen" } else { "now listens" });
            files.push((node_dir(root, node).join(JOIN_FILE), Joined { listen: *listen, ..joined }));
        }
    }
    files.iter().filter(|_| !is_plan).try_for_each(|(path, joined)| write_json(path, joined))?;
    Ok(changes)
}

/// Returns instructions for starting the successor.
pub(super) fn starting(config: &Path, file: &ClusterFile, section: &CloudSection) -> String {
    let names = Vec::from_iter(section.nodes.iter().map(|node| node.id.get_ref().as_str())).join(", ");
    let how = match section.nodes.iter().all(is_local) {
        true => renew::starting(config, file, section),
        false => format!(
            "Send each its files, on a machine that you trust, and start it (`systemctl enable --now tercetd@NODE`):\n\n{}",
            Vec::from_iter(section.nodes.iter().map(|node| exporting(config, node))).join("\n")
        ),
    };
    format!("The successor's nodes ({names}) fetch the history from the other clouds, and then vote. {how}")
}
