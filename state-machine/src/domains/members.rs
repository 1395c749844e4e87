//! A cloud's nodes and their addresses. The cloud's root key signs each version of the list, so nodes and clients can
//! accept it from any source.
//!
//! This domain stores the latest change that an administrator requested of this cloud. The cloud's Raft leader carries
//! it out; nothing here changes a Raft group or a signer set.

use crate::base::genesis::Genesis;
use crate::base::ids::{CloudId, FedId, NodeId, TenantId};
use crate::base::opening::MAX_NODES_PER_CLOUD;
use crate::base::records::{Fatal, Records};
use crate::base::rejection::{Answer, Code, refuse};
use crate::base::roots::Roots;
use crate::base::signature::{Signature, SigningKey};
use crate::base::signer_set::SignerSet;
use crate::base::table::{Prefix, Record, Table};
use crate::base::wire::{Writer, domain};
use crate::domains::view::DomainView;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The maximum number of nodes in a cloud's member list, including removed nodes.
#[doc(hidden)]
pub const MAX_LISTED_NODES: usize = 500;
/// The maximum number of changes to a cloud's member list within one epoch.
#[doc(hidden)]
pub const MAX_SERIAL: u32 = 2_000;
/// The maximum length of an address: a host name, a colon and a port.
const MAX_ADDRESS_BYTES: usize = 260;

const CHANGE: Table<Change> = Table::new(Prefix::MembershipChange);

/// One node of a [`MemberList`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[non_exhaustive]
pub struct ListedNode {
    pub node: NodeId,
    /// The `HOST:PORT` at which other nodes reach this node.
    pub peer_addr: String,
    /// The `HOST:PORT` at which clients reach this node.
    pub client_addr: String,
    /// A removed node stays in the list, so that its name and its Raft id are never used again.
    #[serde(default)]
    pub removed: bool,
}

impl ListedNode {
    pub fn new(node: NodeId, peer_addr: impl ToString, client_addr: impl ToString) -> Self {
        Self { node, peer_addr: peer_addr.to_string(), client_addr: client_addr.to_string(), removed: false }
    }
}

/// A cloud's member list: every node that the cloud has had. Within an epoch, nodes are only appended, and a node's
/// position, counted from 1, is its Raft id.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[non_exhaustive]
pub struct MemberList {
    pub cloud: CloudId,
    /// The epoch's number.
    pub epoch: u32,
    /// The member list's version within its epoch: 0 for the initial nodes, and higher after each membership change.
    pub serial: u32,
    pub nodes: Vec<ListedNode>,
    pub root_signature: Signature,
}

impl MemberList {
    pub fn unsigned(cloud: CloudId, epoch: u32, serial: u32, nodes: Vec<ListedNode>) -> Self {
        Self { cloud, epoch, serial, nodes, root_signature: Signature([0; 64]) }
    }

    #[must_use]
    pub fn signed_by(mut self, fed: &FedId, root_key: &SigningKey) -> Self {
        self.root_signature = root_key.sign(&self.bytes(fed));
        self
    }

    /// The bytes of the member list that the cloud's root key signs.
    pub fn bytes(&self, fed: &FedId) -> Vec<u8> {
        let head = Writer::new(domain::MEMBERS).raw(&fed.0).lp(self.cloud.as_str().as_bytes());
        let head = head.u32(self.epoch).u32(self.serial);
        let node = |out: Writer, it: &ListedNode| {
            let out = out.lp(it.node.as_str().as_bytes()).lp(it.peer_addr.as_bytes());
            out.lp(it.client_addr.as_bytes()).u8(it.removed.into())
        };
        head.list(&self.nodes, node).finish()
    }

    /// The member list's version: its epoch, then its serial number. Of a cloud's member lists, the one with the
    /// greatest version is current.
    pub fn version(&self) -> (u32, u32) {
        (self.epoch, self.serial)
    }

    /// The cloud's current members: the listed nodes that were not removed.
    pub fn members(&self) -> impl Iterator<Item = &ListedNode> {
        self.nodes.iter().filter(|it| !it.removed)
    }

    pub fn get(&self, node: &NodeId) -> Option<&ListedNode> {
        self.nodes.iter().find(|it| it.node == *node)
    }

    pub fn is_member(&self, node: &NodeId) -> bool {
        self.get(node).is_some_and(|it| !it.removed)
    }

    pub fn is_removed(&self, node: &NodeId) -> bool {
        self.get(node).is_some_and(|it| it.removed)
    }

    pub fn raft_id(&self, node: &NodeId) -> Option<u64> {
        (1..).zip(&self.nodes).find(|(_, it)| it.node == *node).map(|(id, _)| id)
    }

    /// Checks that the member list is well-formed, and signed by its cloud's root key in the genesis. That key may have
    /// been replaced, so prefer [`Self::check_under`].
    pub fn check(&self, genesis: &Genesis) -> Result<(), String> {
        self.check_under(&Roots::new(genesis))
    }

    /// Like [`Self::check`], under the root keys in force.
    pub fn check_under(&self, roots: &Roots) -> Result<(), String> {
        self.check_form()?;
        roots.genesis().voter(&self.cloud).ok_or_else(|| format!("this cluster has no cloud {}", self.cloud))?;
        match roots.certifies(&self.cloud, &self.bytes(roots.fed_id()), &self.root_signature) {
            true => Ok(()),
            false => Err(format!("the member list is not signed by the root key of cloud {}", self.cloud)),
        }
    }

    /// Checks that the member list is well-formed and within its size limits. It does not verify the signature.
    pub fn check_form(&self) -> Result<(), String> {
        if self.nodes.len() > MAX_LISTED_NODES || self.serial > MAX_SERIAL {
            return Err(format!(
                "a cloud can have {MAX_LISTED_NODES} nodes in its lifetime, and {MAX_SERIAL} member lists in one epoch"
            ));
        }
        // Allow one node more than a cloud's maximum, for the Raft learner that replaces a node of a full cloud.
        if !(1..=MAX_NODES_PER_CLOUD + 1).contains(&self.members().count()) {
            return Err(format!("a cloud has 1 to {MAX_NODES_PER_CLOUD} nodes"));
        }
        if self.nodes.iter().map(|it| &it.node).collect::<BTreeSet<_>>().len() != self.nodes.len() {
            return Err("the member list names a node twice".into());
        }
        let is_plain = |address: &String| {
            let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b".:-_[]".contains(&byte);
            address.len() <= MAX_ADDRESS_BYTES && address.bytes().all(is_allowed)
        };
        match self.nodes.iter().find(|it| !is_plain(&it.peer_addr) || !is_plain(&it.client_addr)) {
            Some(bad) => Err(format!("an address of {} is not of the form HOST:PORT", bad.node)),
            None => Ok(()),
        }
    }
}

/// The cloud that may give this name to a new node. The name must begin with the cloud's name and a hyphen, and the
/// longest match wins (PROTOCOL.md section 23). Certificates name only the node, so without this rule a Byzantine cloud
/// could claim another cloud's next node.
#[doc(hidden)]
pub fn owner_of_name<'a>(node: &NodeId, clouds: impl IntoIterator<Item = &'a CloudId>) -> Option<&'a CloudId> {
    let begins =
        |cloud: &&CloudId| node.as_str().strip_prefix(cloud.as_str()).is_some_and(|rest| rest.starts_with('-'));
    clouds.into_iter().filter(begins).max_by_key(|cloud| cloud.as_str().len())
}

/// A change of a cloud's nodes that an administrator requested.
#[doc(hidden)]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Change {
    pub list: MemberList,
    /// The cloud's new signer set, if the membership change alters which nodes are Raft voters.
    pub signers: Option<SignerSet>,
}

impl Change {
    pub fn new(list: MemberList, signers: Option<SignerSet>) -> Self {
        Self { list, signers }
    }
}

impl Record for Change {}

#[doc(hidden)]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Command {
    /// Stores a requested membership change in place of the previous one. The receiving node has verified its
    /// signatures.
    Request(Change),
}

/// Membership changes emit no facts, so watchers are not notified of them.
#[doc(hidden)]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Fact {}

impl Fact {
    pub fn tenant(&self) -> Option<&TenantId> {
        match *self {}
    }
}

pub(crate) fn apply(view: DomainView<'_, Fact>, Command::Request(change): &Command) -> Answer {
    let is_newer = |stored: &Change| stored == change || stored.list.version() < change.list.version();
    if change.list.cloud != *view.cloud.id || !requested(view.records)?.as_ref().is_none_or(is_newer) {
        let detail = "the membership was changed concurrently; run the command again".into();
        return refuse(Code::ChangeConflict, detail);
    }
    CHANGE.put(view.records, &[], change);
    Ok(())
}

/// The latest requested membership change, whether or not it has finished. After a restore from a backup it may belong
/// to an earlier epoch.
#[doc(hidden)]
pub fn requested(records: &dyn Records) -> Result<Option<Change>, Fatal> {
    CHANGE.get(records, &[])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::genesis::Voter;

    fn cloud(name: &str) -> CloudId {
        CloudId::new(name).unwrap()
    }

    fn node(name: &str) -> NodeId {
        NodeId::new(name).unwrap()
    }

    #[test]
    fn the_signature_covers_every_field_of_a_list() {
        let root = |seed| SigningKey::from_seed(&[seed; 32]);
        let voter = |(seed, name)| Voter { cloud: cloud(name), weight: 1, root_key: root(seed).public() };
        let voters = [(1, "aws"), (2, "azure"), (3, "gcp")].map(voter).into();
        let genesis = Genesis { voters, quorum: 2, nonce: [0; 32] };
        let nodes = ["aws-1", "aws-2"].map(|name| ListedNode::new(node(name), "10.0.0.1:1", "[::1]:2"));
        let unsigned = MemberList::unsigned(cloud("aws"), 0, 1, nodes.into());
        assert!(unsigned.clone().signed_by(&genesis.fed_id(), &root(2)).check(&genesis).is_err());
        let list = unsigned.signed_by(&genesis.fed_id(), &root(1));
        assert_eq!(list.check(&genesis), Ok(()));
        let edits: [fn(&mut MemberList); 7] = [
            |list| list.epoch += 1,
            |list| list.serial += 1,
            |list| list.nodes.reverse(),
            |list| list.nodes[0].removed = true,
            |list| list.nodes[0].node = node("aws-3"),
            |list| list.nodes[0].peer_addr.push('0'),
            |list| list.nodes[0].client_addr.push('0'),
        ];
        for edit in edits {
            let mut edited = list.clone();
            edit(&mut edited);
            assert!(edited.check(&genesis).is_err(), "{edited:?}");
        }
    }

    #[test]
    fn an_address_cannot_carry_a_path_or_a_user() {
        for address in ["a:1/path", "user@host:1", "a:1\n"] {
            let list = MemberList::unsigned(cloud("aws"), 0, 1, vec![ListedNode::new(node("aws-1"), "a:1", address)]);
            assert!(list.check_form().is_err(), "{address:?}");
        }
    }

    #[test]
    fn a_new_name_belongs_to_the_longest_cloud_name_that_begins_it() {
        let clouds = [cloud("eu"), cloud("eu-west")];
        let owner = |name| owner_of_name(&node(name), &clouds).map(CloudId::as_str);
        assert_eq!(["eu-4", "eu-west-4", "europe-4"].map(owner), [Some("eu"), Some("eu-west"), None]);
    }
}
