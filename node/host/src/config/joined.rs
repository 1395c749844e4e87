//! The files that record membership changes, beside a cluster.toml that no program edits: `join.json` in the directory of a node that joined
//! later, and the member lists in `members.json`.

use super::{Address, ClusterFile, ConfigError, NodeEntry, NodeSection, read_json};
use crate::keys::KeyError;
use crate::members::entry_of;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use tercet_api::members::{LISTS_FILE, MemberLists};
use tercet_core::genesis::Genesis;
use tercet_core::ids::{CloudId, NodeId};
use tercet_core::members::{MemberList, owner_of_name};
use tercet_core::roots::Roots;
use toml::Spanned;

#[doc(hidden)]
pub const JOIN_FILE: &str = "join.json";

/// The settings of a node that cluster.toml does not name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
#[doc(hidden)]
pub struct Joined {
    pub cloud: CloudId,
    pub peer_addr: Address,
    pub client_addr: Address,
    pub listen: Option<IpAddr>,
}

impl Joined {
    pub fn read(data_dir: &Path) -> Result<Option<Self>, ConfigError> {
        read_if_present(&data_dir.join(JOIN_FILE), "the settings of a joined node")
    }
}

/// The default directory of a node.
#[doc(hidden)]
pub fn node_dir(root: &Path, node: &NodeId) -> PathBuf {
    root.join("nodes").join(node.as_str())
}

/// The lists that a node or a client stored in this directory. They are not verified yet.
#[doc(hidden)]
pub fn read_lists(dir: &Path) -> Result<MemberLists, ConfigError> {
    Ok(read_if_present(&dir.join(LISTS_FILE), "member lists")?.unwrap_or_default())
}

fn read_if_present<T: DeserializeOwned>(path: &Path, what: &'static str) -> Result<Option<T>, ConfigError> {
    match read_json(path, what) {
        Err(ConfigError::Keys(KeyError::Missing { .. })) => Ok(None),
        read => read.map(Some),
    }
}

impl ClusterFile {
    /// Reads the file, adds the nodes that have joined, and leaves out those that were removed.
    pub fn read_current(path: &Path) -> Result<Self, ConfigError> {
        let mut file = Self::read(path)?;
        for list in file.member_lists()?.lists {
            for entry in list.members().filter_map(entry_of) {
                // An earlier release may have stored a list that takes another cloud's name.
                if file.owner_of(&entry.node) != Some(&list.cloud) {
                    continue;
                }
                let listen = Joined::read(&node_dir(file.root(), &entry.node))?.and_then(|joined| joined.listen);
                file.add(&list.cloud, entry, listen);
            }
            for cloud in file.clouds.iter_mut().filter(|cloud| cloud.name == list.cloud) {
                cloud.nodes.retain(|node| list.is_member(node.id.get_ref()));
            }
        }
        Ok(file)
    }

    /// The only cloud whose member list may name this node.
    #[doc(hidden)]
    pub fn owner_of(&self, node: &NodeId) -> Option<&CloudId> {
        let named = self.find(node).ok().map(|(cloud, _)| &cloud.name);
        named.or_else(|| owner_of_name(node, self.clouds.iter().map(|cloud| &cloud.name)))
    }

    /// The root keys in force, after the root updates that are stored below this file's directory.
    #[doc(hidden)]
    pub fn roots(&self) -> Result<Roots, ConfigError> {
        let mut roots = Roots::new(&read_json(&self.root().join(&self.federation.genesis), "the genesis")?);
        roots.follow(self.member_lists()?.root_updates);
        Ok(roots)
    }

    /// The root updates, and the latest member lists and client authorities, that any node or client has stored below this file's directory.
    #[doc(hidden)]
    pub fn member_lists(&self) -> Result<MemberLists, ConfigError> {
        let named = self.clouds.iter().flat_map(|cloud| &cloud.nodes).map(|node| self.data_dir(node));
        let present = std::fs::read_dir(self.root().join("nodes")).into_iter().flatten().flatten().map(|it| it.path());
        // A damaged copy is reported by the node that owns it.
        let stored_in = |dir: &Path| read_lists(dir).unwrap_or_default();
        // The list of a renewal counts once its nodes have started. A client then stores it beside cluster.toml.
        let is_pending = |list: &MemberList| {
            super::renewals::epochs(self.root(), &list.cloud)
                .unwrap_or_default()
                .iter()
                .any(|it| it.number == list.epoch)
        };
        let (mut found, mut updates, mut authorities) = (Vec::new(), Vec::new(), Vec::new());
        for stored in named.chain(present).filter(|dir| dir.is_dir()).map(|dir| stored_in(&dir)) {
            found.extend(stored.lists.into_iter().filter(|list| !is_pending(list)));
            updates.extend(stored.root_updates);
            authorities.extend(stored.client_authorities);
        }
        let beside = stored_in(self.root());
        found.extend(beside.lists);
        updates.extend(beside.root_updates);
        authorities.extend(beside.client_authorities);
        let mut latest = MemberLists::default();
        if !found.is_empty() || !updates.is_empty() || !authorities.is_empty() {
            let genesis: Genesis = read_json(&self.root().join(&self.federation.genesis), "the genesis")?;
            let mut roots = Roots::new(&genesis);
            latest.adopt(&mut roots, updates, found);
            for stored in authorities {
                latest.adopt_authorities(Some(stored), |it| it.was_signed(&roots));
            }
        }
        Ok(latest)
    }

    /// Adds a node that the file does not name, from its own directory.
    pub(super) fn add_joined(&mut self, node: &NodeId) -> Result<(), ConfigError> {
        let dir = node_dir(self.root(), node);
        if let Some(Joined { cloud, peer_addr, client_addr, listen }) = Joined::read(&dir)? {
            self.add(&cloud, NodeEntry { node: node.clone(), peer_addr, client_addr }, listen);
        }
        Ok(())
    }

    /// Adds a node to a cloud, unless the file already names it.
    fn add(&mut self, cloud: &CloudId, entry: NodeEntry, listen: Option<IpAddr>) {
        if self.find(&entry.node).is_ok() {
            return;
        }
        let Some(cloud) = self.clouds.iter_mut().find(|section| section.name == *cloud) else { return };
        let [peer_addr, client_addr] = [entry.peer_addr, entry.client_addr].map(|address| Spanned::new(0..0, address));
        cloud.nodes.push(NodeSection {
            id: Spanned::new(0..0, entry.node),
            peer_addr,
            client_addr,
            listen,
            data_dir: None,
        });
        cloud.nodes.sort_by(|a, b| a.id.get_ref().cmp(b.id.get_ref()));
    }
}
