//! The nodes of all three clouds, and their addresses, as they change over time.
//!
//! cluster.toml names the nodes that a cluster began with. From a cloud's first membership change on, its signed member list decides who
//! belongs to it. [`Members`] holds the latest lists and stores them on disk, `exchange.rs` sends them, and `plan.rs` checks a requested
//! change, which `node/federation` carries out. An address in cluster.toml overrides a list's, so a machine can reach a node by another route.
//!
//! Root updates are stored and spread with the lists, which they verify. A successor's list removes its predecessor's nodes.
//! The signed client authorities are stored with them too, but not spread: `tercetd rotate tls` gives them to each node. The same holds
//! for the approvals of renewals, which `tercetd renew` writes.

pub mod exchange;
pub mod plan;
#[cfg(test)]
mod tests;

use crate::config::{CloudEntry, Directory, NodeEntry, latest_opening};
use crate::mutex::lock;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use tercet_api::authorities::ClientAuthorities;
use tercet_api::members::{MISSED_RENEWAL, MemberLists};
use tercet_api::program::Program;
use tercet_core::epochs::RenewalApproval;
use tercet_core::genesis::CLOUDS;
use tercet_core::ids::{CloudId, NodeId};
use tercet_core::members::{ListedNode, MemberList, owner_of_name};
use tercet_core::roots::{RootUpdate, Roots};
use tokio::sync::watch;

/// Writes the lists durably.
pub type Save = Box<dyn Fn(&MemberLists) -> io::Result<()> + Send + Sync>;

/// One node's view of who belongs to the cluster. Clones share it.
#[derive(Clone)]
pub struct Members(Arc<Inner>);

struct Inner {
    configured: Arc<Directory>,
    node: NodeId,
    cloud: CloudId,
    current: watch::Sender<Arc<Current>>,
    /// Held while lists are merged.
    save: Mutex<Save>,
    met_stranger: AtomicBool,
    /// The epoch that each member of this cloud named when it last connected.
    epochs: Mutex<BTreeMap<NodeId, u32>>,
    /// The nodes that ran another release when they last connected.
    other_releases: Mutex<BTreeSet<NodeId>>,
    changing: tokio::sync::Mutex<()>,
}

struct Current {
    roots: Arc<Roots>,
    lists: MemberLists,
    clouds: Vec<CloudEntry>,
    removed: Vec<NodeEntry>,
}

impl Members {
    /// The members that a node knows at its start. `configured` names the node, and `saved` is what `save` last wrote.
    pub fn new(configured: Arc<Directory>, node: NodeId, saved: MemberLists, save: Save) -> Self {
        let cloud = configured.cloud_of(&node).expect("the configuration names this node").cloud.clone();
        let (mut lists, mut roots) = (MemberLists::default(), Roots::new(&configured.genesis));
        let usable = saved.lists.into_iter().filter(|list| is_usable(&configured, &cloud, list));
        lists.adopt(&mut roots, saved.root_updates, usable);
        lists.adopt_authorities(saved.client_authorities, |it| it.is_signed(&roots));
        saved.renewals.into_iter().for_each(|approval| _ = lists.adopt_renewal(&roots, approval));
        let current = watch::Sender::new(Arc::new(Current::new(&configured, roots, lists)));
        let (save, met_stranger, changing) = (Mutex::new(save), AtomicBool::new(false), Default::default());
        Self(Arc::new(Inner {
            configured,
            node,
            cloud,
            current,
            save,
            met_stranger,
            epochs: Mutex::default(),
            other_releases: Mutex::default(),
            changing,
        }))
    }

    /// For a node without a disk. After a restart it learns the lists from the others again.
    pub fn in_memory(configured: Arc<Directory>, node: NodeId) -> Self {
        Self::new(configured, node, MemberLists::default(), Box::new(|_| Ok(())))
    }

    /// The node whose view this is.
    pub fn node(&self) -> &NodeId {
        &self.0.node
    }

    /// Whether cluster.toml names the node.
    pub fn is_configured(&self, node: &NodeId) -> bool {
        self.0.configured.node(node).is_some()
    }

    /// Whether a node that no list names has connected since the last call.
    pub fn take_met_stranger(&self) -> bool {
        self.0.met_stranger.swap(false, Ordering::Relaxed)
    }

    /// The leader holds this lock while it plans or carries out a step of a change.
    pub async fn lock_changes(&self) -> tokio::sync::MutexGuard<'_, ()> {
        self.0.changing.lock().await
    }

    /// The current members of a cloud, including learners.
    pub fn nodes_of(&self, cloud: &CloudId) -> Vec<NodeId> {
        let current = self.0.current.borrow();
        let entries = current.clouds.iter().filter(|entry| entry.cloud == *cloud).flat_map(|entry| &entry.nodes);
        entries.map(|entry| entry.node.clone()).collect()
    }

    /// The cloud of a current member.
    pub fn cloud_of(&self, node: &NodeId) -> Option<CloudId> {
        let current = self.0.current.borrow();
        current.clouds.iter().find(|entry| names(entry, node)).map(|entry| entry.cloud.clone())
    }

    /// The addresses of a current or removed member.
    pub fn entry(&self, node: &NodeId) -> Option<NodeEntry> {
        let current = self.0.current.borrow();
        current.entries().chain(&current.removed).find(|entry| entry.node == *node).cloned()
    }

    pub fn lists(&self) -> MemberLists {
        self.0.current.borrow().lists.clone()
    }

    /// The value of the header that tells clients which lists this node holds.
    pub fn versions(&self) -> Option<String> {
        self.0.current.borrow().lists.header()
    }

    /// The root keys in force, as far as this node has heard. Its cloud's state may not have committed them yet.
    pub fn roots(&self) -> Arc<Roots> {
        self.0.current.borrow().roots.clone()
    }

    /// How often this node's cloud had been replaced when the node's epoch began.
    pub fn replacements(&self) -> u32 {
        self.0.current.borrow().roots.replacements(&self.0.cloud, self.epoch())
    }

    /// The list of this node's cloud, if its membership has changed in this epoch or an earlier one.
    pub fn own_list(&self) -> Option<MemberList> {
        self.0.current.borrow().lists.of(&self.0.cloud).cloned()
    }

    /// The members of this node's cloud.
    pub fn own_nodes(&self) -> Vec<NodeId> {
        self.nodes_of(&self.0.cloud)
    }

    /// Whether this node joined a running cloud, and so is not among the nodes that its epoch began with.
    pub fn has_joined(&self) -> bool {
        latest_opening(&self.0.configured.openings, &self.0.cloud).is_some_and(|it| it.key(&self.0.node).is_none())
    }

    /// Whether a node that connects is a member of this cloud.
    pub fn admits_to_cloud(&self, peer: &NodeId) -> bool {
        self.admit(peer).is_some_and(|cloud| cloud == self.0.cloud)
    }

    /// The number of the epoch that this node's files are for.
    pub fn epoch(&self) -> u32 {
        latest_epoch(&self.0.configured, &self.0.cloud)
    }

    /// Records the epoch that a member of this cloud names when it connects, and returns whether it is this node's.
    pub(crate) fn admits_epoch(&self, peer: &NodeId, epoch: u32) -> bool {
        let before = lock(&self.0.epochs).insert(peer.clone(), epoch);
        if epoch != self.epoch() && before != Some(epoch) {
            crate::warn!(%peer, "refused: it has the files of epoch {epoch}, and this node those of epoch {}", self.epoch());
        }
        epoch == self.epoch()
    }

    /// The latest epoch among this cloud's members, and the members that lack its files, which may include this node.
    pub fn behind_latest_epoch(&self) -> (u32, Vec<NodeId>) {
        let (mut epochs, nodes) = (lock(&self.0.epochs).clone(), self.own_nodes());
        epochs.retain(|node, _| nodes.contains(node));
        epochs.insert(self.0.node.clone(), self.epoch());
        let latest = epochs.values().copied().max().unwrap_or_default();
        (latest, epochs.into_iter().filter(|(_, epoch)| *epoch < latest).map(|(node, _)| node).collect())
    }

    /// Names the members that missed a renewal of this cloud, and says what to do.
    pub fn missed_renewal(&self) -> Option<String> {
        let (latest, behind) = self.behind_latest_epoch();
        let behind = Vec::from_iter(behind.iter().map(NodeId::as_str));
        (!behind.is_empty()).then(|| {
            format!(
                "{MISSED_RENEWAL}: epoch {latest} is not installed on {}; stop each, install its files with `tercetd join accept \
                 --replace-state`, and start it",
                behind.join(" and ")
            )
        })
    }

    /// Records whether a node that connects runs a release with this program's rules.
    pub(crate) fn note_release(&self, peer: &NodeId, is_same: bool) {
        // Only members are remembered, which bounds the set.
        let is_member = self.cloud_of(peer).is_some();
        let mut others = lock(&self.0.other_releases);
        if is_same {
            others.remove(peer);
        } else if is_member && others.insert(peer.clone()) {
            let own = Program::own_version();
            crate::warn!(%peer, "refused: it runs another release than this node's {own}; give all nodes the same one");
        }
    }

    /// The members of a cloud that ran another release when they last connected.
    pub fn of_other_release(&self, cloud: &CloudId) -> Vec<NodeId> {
        let mut nodes = self.nodes_of(cloud);
        nodes.retain(|node| lock(&self.0.other_releases).contains(node));
        nodes
    }

    /// The cloud of a node that connects. An unknown node may have joined while this one was away, so it prompts a request for lists.
    pub fn admit(&self, peer: &NodeId) -> Option<CloudId> {
        let cloud = self.cloud_of(peer);
        if cloud.is_none() && !self.is_removed(peer) {
            self.0.met_stranger.store(true, Ordering::Relaxed);
        }
        cloud
    }

    pub fn is_removed(&self, node: &NodeId) -> bool {
        self.0.current.borrow().has_removed(node)
    }

    /// Resolves once a list has removed this node.
    pub async fn removal_of(&self, node: &NodeId) {
        // The sender lives as long as `self`.
        let _ = self.0.current.subscribe().wait_for(|current| current.has_removed(node)).await;
    }

    /// Resolves when a newer list or root update arrives after this call.
    pub fn changed(&self) -> impl Future<Output = ()> + use<> {
        let (mut current, alive) = (self.0.current.subscribe(), self.clone());
        async move {
            let _ = current.changed().await;
            drop(alive);
        }
    }

    /// Verifies lists from any source, and uses the newer ones once they are on disk. Invalid ones are ignored, and so are those that
    /// take another cloud's name or address.
    pub fn merge(&self, offered: Vec<MemberList>) -> io::Result<()> {
        self.adopt(Vec::new(), offered)
    }

    /// Like `merge`, after the root updates that extend this node's chain.
    pub fn adopt(&self, updates: Vec<RootUpdate>, offered: Vec<MemberList>) -> io::Result<()> {
        let Inner { configured, cloud, current, save, .. } = &*self.0;
        let save = lock(save);
        let (mut lists, mut roots) = (self.lists(), Roots::clone(&self.roots()));
        let usable = offered.into_iter().take(CLOUDS).filter(|list| is_usable(configured, cloud, list));
        // This cloud's leader has checked its own list, and the Raft group needs it.
        let (own, others): (Vec<_>, Vec<_>) = usable.partition(|list| list.cloud == *cloud);
        let has_new = lists.adopt(&mut roots, updates, own);
        if lists.adopt_checked(&mut roots, Vec::new(), others, &listed_nodes(&configured.clouds)) || has_new {
            // Clients would refuse them, and fetch them again after every request.
            lists.client_authorities.take_if(|it| !it.is_signed(&roots));
            save(&lists)?;
            crate::info!(versions = lists.header(), "new member list or root update");
            current.send_replace(Arc::new(Current::new(configured, roots, lists)));
        }
        Ok(())
    }

    /// Announces these client authorities once they are on disk, if they are signed and newer than this node's.
    pub fn adopt_authorities(&self, offered: ClientAuthorities) -> io::Result<()> {
        let save = lock(&self.0.save);
        let (mut lists, roots) = (self.lists(), Roots::clone(&self.roots()));
        if lists.adopt_authorities(Some(offered), |it| it.is_signed(&roots)) {
            save(&lists)?;
            self.0.current.send_replace(Arc::new(Current::new(&self.0.configured, roots, lists)));
        }
        Ok(())
    }

    /// Stores the approval of a renewal, if it is signed and no older than this node's.
    pub fn adopt_renewal(&self, offered: RenewalApproval) -> io::Result<()> {
        let save = lock(&self.0.save);
        let mut lists = self.lists();
        let roots = Roots::clone(&self.roots());
        if lists.adopt_renewal(&roots, offered) {
            save(&lists)?;
            self.0.current.send_replace(Arc::new(Current::new(&self.0.configured, roots, lists)));
        }
        Ok(())
    }

    /// The current members of all clouds.
    pub fn all(&self) -> Vec<NodeEntry> {
        self.0.current.borrow().entries().cloned().collect()
    }
}

/// A list of this node's own cloud must be of its epoch, because each epoch has its own Raft group and ids.
fn is_usable(configured: &Directory, own: &CloudId, list: &MemberList) -> bool {
    list.cloud != *own || list.epoch == latest_epoch(configured, own)
}

fn latest_epoch(configured: &Directory, cloud: &CloudId) -> u32 {
    latest_opening(&configured.openings, cloud).map_or(0, |opening| opening.number)
}

impl Current {
    fn new(configured: &Directory, roots: Roots, lists: MemberLists) -> Self {
        let (mut clouds, mut removed) = (configured.clouds.clone(), Vec::new());
        for cloud in &mut clouds {
            let Some(list) = lists.of(&cloud.cloud) else { continue };
            cloud.nodes.clear();
            for listed in list.nodes.iter().filter(|it| owner(configured, &it.node) == Some(&list.cloud)) {
                let entry = configured.node(&listed.node).cloned().or_else(|| entry_of(listed));
                if listed.removed { removed.extend(entry) } else { cloud.nodes.extend(entry) }
            }
        }
        Self { roots: Arc::new(roots), lists, clouds, removed }
    }

    fn entries(&self) -> impl Iterator<Item = &NodeEntry> {
        self.clouds.iter().flat_map(|cloud| &cloud.nodes)
    }

    fn has_removed(&self, node: &NodeId) -> bool {
        self.removed.iter().any(|entry| entry.node == *node)
    }
}

/// The only cloud whose list may name this node.
fn owner<'a>(configured: &'a Directory, node: &NodeId) -> Option<&'a CloudId> {
    let opened = || configured.openings.iter().find(|opening| opening.key(node).is_some()).map(|it| &it.cloud);
    let named = configured.cloud_of(node).map(|entry| &entry.cloud);
    named.or_else(opened).or_else(|| owner_of_name(node, configured.genesis.clouds()))
}

fn names(cloud: &CloudEntry, node: &NodeId) -> bool {
    cloud.nodes.iter().any(|entry| entry.node == *node)
}

/// `None` if an address is malformed.
pub(crate) fn entry_of(listed: &ListedNode) -> Option<NodeEntry> {
    let (peer_addr, client_addr) = (listed.peer_addr.parse().ok()?, listed.client_addr.parse().ok()?);
    Some(NodeEntry { node: listed.node.clone(), peer_addr, client_addr })
}

/// The nodes of a cluster.toml, to check member lists against.
pub fn listed_nodes(clouds: &[CloudEntry]) -> Vec<(CloudId, ListedNode)> {
    let listed = |it: &NodeEntry| ListedNode::new(it.node.clone(), &it.peer_addr, &it.client_addr);
    clouds.iter().flat_map(|cloud| cloud.nodes.iter().map(move |it| (cloud.cloud.clone(), listed(it)))).collect()
}

/// Node names for a message.
fn joined<'a>(nodes: impl IntoIterator<Item = &'a NodeId>) -> String {
    nodes.into_iter().map(NodeId::as_str).collect::<Vec<_>>().join(", ")
}
