//! A cloud's membership, and the steps that change it.

use crate::authorities::ClientAuthorities;
#[cfg(feature = "schemas")]
use crate::schemas::Name;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use tercet_core::epochs::{RenewalApproval, SignerSet};
use tercet_core::ids::{CloudId, NodeId};
use tercet_core::members::{ListedNode, MemberList, owner_of_name};
use tercet_core::roots::{RootUpdate, Roots};

/// Names the versions of the member lists that a node holds, its number of root updates and the serial of its client authorities, as in
/// `aws=0.3, gcp=1.0, root-updates:1, client-authorities:2`. It is absent until one of those changes.
#[doc(hidden)]
pub const VERSIONS_HEADER: &str = "tercet-members";
/// The detail with which a node refuses requests until it has been added and has caught up. The refusal names the node in `node`.
#[doc(hidden)]
pub const JOINING: &str =
    "this node is joining its cloud and has not caught up yet; add it with `tercet member add`, or ask another node";
/// Begins the reason of a node that is not ready because the members of its cloud have the files of different epochs.
#[doc(hidden)]
pub const MISSED_RENEWAL: &str = "a node missed a renewal of this cloud";
/// The file in which nodes and clients keep the [`MemberLists`].
#[doc(hidden)]
pub const LISTS_FILE: &str = "members.json";

const ROOT_UPDATES: &str = "root-updates:";
const CLIENT_AUTHORITIES: &str = "client-authorities:";

/// The versions of the lists in a [`VERSIONS_HEADER`].
#[doc(hidden)]
pub fn versions(lists: &[MemberList]) -> String {
    let each = lists.iter().map(|list| format!("{}={}.{}", list.cloud, list.epoch, list.serial));
    each.collect::<Vec<_>>().join(", ")
}

/// The clouds and versions in a [`VERSIONS_HEADER`]. Malformed items are skipped.
#[doc(hidden)]
pub fn parse_versions(header: &str) -> impl Iterator<Item = (&str, (u32, u32))> {
    header.split(',').filter_map(|item| {
        let (cloud, version) = item.trim().split_once('=')?;
        let (epoch, serial) = version.split_once('.')?;
        Some((cloud, (epoch.parse().ok()?, serial.parse().ok()?)))
    })
}

/// The number of root updates in a [`VERSIONS_HEADER`].
#[doc(hidden)]
pub fn parse_root_updates(header: &str) -> usize {
    parse_number(header, ROOT_UPDATES)
}

/// The serial of the client authorities in a [`VERSIONS_HEADER`], or 0.
#[doc(hidden)]
pub fn parse_client_authorities(header: &str) -> u32 {
    parse_number(header, CLIENT_AUTHORITIES)
}

fn parse_number<T: std::str::FromStr + Default>(header: &str, name: &str) -> T {
    header.split(',').find_map(|item| item.trim().strip_prefix(name)?.parse().ok()).unwrap_or_default()
}

/// The nodes that a reader's own files name, each with its cloud. An address that the reader does not know is empty.
#[doc(hidden)]
pub type Configured = [(CloudId, ListedNode)];

/// An address as nodes write it: a host name is in lower case, and has no final dot.
#[doc(hidden)]
pub fn usual_spelling(address: &str) -> String {
    let named = || {
        let (host, port) = address.rsplit_once(':')?;
        Some(format!("{}:{}", host.strip_suffix('.').unwrap_or(host).to_ascii_lowercase(), port.parse::<u16>().ok()?))
    };
    let numeric = address.parse::<std::net::SocketAddr>().ok().map(|it| it.to_string());
    numeric.or_else(named).unwrap_or_else(|| address.to_owned())
}

/// The latest signed member list of each cloud whose membership has changed, and the root updates that verify them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct MemberLists {
    #[cfg_attr(feature = "schemas", schema(value_type = Vec<Object>))]
    pub lists: Vec<MemberList>,
    /// All root updates, oldest first.
    #[serde(default, rename = "rootUpdates", skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(feature = "schemas", schema(value_type = Vec<Object>))]
    pub root_updates: Vec<RootUpdate>,
    /// The authorities that certify the nodes' API, once they have been rotated.
    #[serde(default, rename = "clientAuthorities", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schemas", schema(value_type = Option<Object>))]
    pub client_authorities: Option<ClientAuthorities>,
    /// The approval of each renewed cloud's epochs by a quorum of root keys. Only nodes use them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(feature = "schemas", schema(value_type = Vec<Object>))]
    pub renewals: Vec<RenewalApproval>,
}

impl MemberLists {
    pub fn new(lists: Vec<MemberList>) -> Self {
        Self { lists, ..Self::default() }
    }

    /// The value of [`VERSIONS_HEADER`], or `None` if there is nothing to announce.
    pub fn header(&self) -> Option<String> {
        let updates = (!self.root_updates.is_empty()).then(|| format!("{ROOT_UPDATES}{}", self.root_updates.len()));
        let authorities = self.client_authorities.as_ref().map(|it| format!("{CLIENT_AUTHORITIES}{}", it.serial));
        let lists = (!self.lists.is_empty()).then(|| versions(&self.lists));
        let items = Vec::from_iter([lists, updates, authorities].into_iter().flatten());
        (!items.is_empty()).then(|| items.join(", "))
    }

    /// The serial of the client authorities, or 0.
    pub fn authorities_serial(&self) -> u32 {
        self.client_authorities.as_ref().map_or(0, |it| it.serial)
    }

    /// Adopts client authorities if they are newer and `is_signed` accepts them, and returns whether it did.
    pub fn adopt_authorities(
        &mut self,
        offered: Option<ClientAuthorities>,
        is_signed: impl FnOnce(&ClientAuthorities) -> bool,
    ) -> bool {
        let Some(newer) = offered.filter(|it| it.serial > self.authorities_serial() && is_signed(it)) else {
            return false;
        };
        self.client_authorities = Some(newer);
        true
    }

    /// The approval of a cloud's latest renewal.
    pub fn renewal_of(&self, cloud: &CloudId) -> Option<&RenewalApproval> {
        self.renewals.iter().find(|approval| approval.cloud == *cloud)
    }

    /// Adopts the approval of a renewal if it is signed and no older than its cloud's, and returns whether that changed.
    pub fn adopt_renewal(&mut self, roots: &Roots, offered: RenewalApproval) -> bool {
        let is_new = self.renewal_of(&offered.cloud).is_none_or(|it| it.number <= offered.number && *it != offered);
        if !is_new || roots.genesis().voter(&offered.cloud).is_none() || !offered.is_signed(roots) {
            return false;
        }
        self.renewals.retain(|known| known.cloud != offered.cloud);
        self.renewals.push(offered);
        true
    }

    /// Adopts the root updates that extend `roots`, and then the newer lists that verify under them. Drops a list that
    /// no longer does. Returns whether anything changed.
    pub fn adopt(
        &mut self,
        roots: &mut Roots,
        updates: Vec<RootUpdate>,
        lists: impl IntoIterator<Item = MemberList>,
    ) -> bool {
        roots.follow(updates);
        let mut is_changed = self.root_updates != roots.updates();
        if is_changed {
            self.root_updates = roots.updates().to_vec();
            self.lists.retain(|list| list.check_under(roots).is_ok());
        }
        for list in lists {
            is_changed |= self.lacks(&list) && list.check_under(roots).is_ok() && self.insert(list);
        }
        is_changed
    }

    /// Like [`Self::adopt`], but refuses a list that takes another cloud's node name or address.
    pub fn adopt_checked(
        &mut self,
        roots: &mut Roots,
        updates: Vec<RootUpdate>,
        mut lists: Vec<MemberList>,
        configured: &Configured,
    ) -> bool {
        // One of these lists may remove the node whose address another one reuses.
        let mut all = self.clone();
        if !all.adopt(roots, updates, lists.clone()) {
            return false;
        }
        lists.retain(|list| all.check_claims(list, configured).is_ok());
        self.adopt(roots, Vec::new(), lists)
    }

    /// Fails if a member of `list` has another cloud's node name, or the address of another cloud's configured node that these lists
    /// have not removed. Addresses that only lists name do not count, or a cloud could block another's list by naming them first.
    pub fn check_claims(&self, list: &MemberList, configured: &Configured) -> Result<(), String> {
        for ListedNode { node, peer_addr, client_addr, .. } in list.members() {
            let known = configured.iter().find(|(_, it)| it.node == *node).map(|(cloud, _)| cloud);
            let clouds = configured.iter().map(|(cloud, _)| cloud).chain([&list.cloud]);
            if let Some(owner) = known.or_else(|| owner_of_name(node, clouds)).filter(|it| **it != list.cloud) {
                return Err(format!("the name {node} belongs to {owner}"));
            }
            let wanted = [peer_addr, client_addr].map(|it| usual_spelling(it));
            let holds = |(cloud, other): &&(CloudId, ListedNode)| {
                *cloud != list.cloud
                    && !self.of(cloud).is_some_and(|theirs| theirs.is_removed(&other.node))
                    && [&other.peer_addr, &other.client_addr].iter().any(|it| wanted.contains(&usual_spelling(it)))
            };
            // A configured address overrides the list's.
            if let Some((_, other)) = configured.iter().find(holds).filter(|_| known.is_none()) {
                return Err(format!("{node} has an address of {}", other.node));
            }
        }
        Ok(())
    }

    pub fn of(&self, cloud: &CloudId) -> Option<&MemberList> {
        self.lists.iter().find(|list| list.cloud == *cloud)
    }

    pub fn lacks(&self, list: &MemberList) -> bool {
        self.of(&list.cloud).is_none_or(|known| known.version() < list.version())
    }

    /// Keeps a list if it is newer than its cloud's, and returns whether it was. The caller has verified it.
    pub fn insert(&mut self, list: MemberList) -> bool {
        let is_newer = self.lacks(&list);
        if is_newer {
            self.lists.retain(|known| known.cloud != list.cloud);
            self.lists.push(list);
            self.lists.sort_by(|a, b| a.cloud.cmp(&b.cloud));
        }
        is_newer
    }

    /// The contents of a [`LISTS_FILE`].
    pub fn to_file(&self) -> Vec<u8> {
        let mut bytes = serde_json::to_vec_pretty(self).expect("lists are plain JSON");
        bytes.push(b'\n');
        bytes
    }
}

/// A cloud's nodes, as its leader sees them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Membership {
    #[cfg_attr(feature = "schemas", schema(value_type = Name))]
    pub cloud: CloudId,
    pub nodes: Vec<MemberStatus>,
    /// Whether the leader is still carrying out a change.
    pub changing: bool,
}

impl Membership {
    pub fn new(cloud: CloudId, nodes: Vec<MemberStatus>, changing: bool) -> Self {
        Self { cloud, nodes, changing }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct MemberStatus {
    #[cfg_attr(feature = "schemas", schema(value_type = Name))]
    pub node: NodeId,
    pub peer_addr: String,
    pub client_addr: String,
    pub role: MemberRole,
    pub health: MemberHealth,
}

impl MemberStatus {
    pub fn new(
        ListedNode { node, peer_addr, client_addr, .. }: ListedNode,
        role: MemberRole,
        health: MemberHealth,
    ) -> Self {
        Self { node, peer_addr, client_addr, role, health }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum MemberRole {
    Leader,
    Follower,
    /// It receives the Raft log, but neither votes nor signs.
    Learner,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum MemberHealth {
    /// It has applied everything that the leader had applied when it asked.
    Healthy,
    CatchingUp,
    Unreachable,
    /// How a client reads a state of a later version. No node sends it.
    #[serde(other)]
    Unknown,
}

/// The wanted change. With both fields, it replaces nodes in one step.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[non_exhaustive]
pub struct MemberChange {
    /// `node`, `peerAddr` and `clientAddr` of a node that has run `tercetd join`.
    #[serde(default)]
    #[cfg_attr(feature = "schemas", schema(value_type = Option<Object>))]
    pub add: Option<ListedNode>,
    #[serde(default)]
    #[cfg_attr(feature = "schemas", schema(value_type = Vec<Name>))]
    pub remove: Vec<NodeId>,
}

impl MemberChange {
    pub fn new(add: Option<ListedNode>, remove: Vec<NodeId>) -> Self {
        Self { add, remove }
    }

    /// The voters once this change is complete.
    pub fn voters_after(&self, voters: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
        let staying = voters.iter().filter(|node| !self.remove.contains(node));
        staying.chain(self.add.as_ref().map(|new| &new.node)).cloned().collect()
    }

    /// The next step that needs a signature, or `Done`, with the nodes of its list. The leader and the client each compute it.
    pub fn next_step(&self, list: &MemberList, voters: &BTreeSet<NodeId>) -> (MemberStep, Vec<ListedNode>) {
        let mut nodes = list.nodes.clone();
        let spelled = |it: &ListedNode| {
            ListedNode::new(it.node.clone(), usual_spelling(&it.peer_addr), usual_spelling(&it.client_addr))
        };
        let add = self.add.as_ref().map(spelled);
        if let Some(new) = add.filter(|new| !voters.contains(&new.node) && list.get(&new.node) != Some(new)) {
            match nodes.iter_mut().find(|it| it.node == new.node) {
                Some(learner) => *learner = new,
                None => nodes.push(new),
            }
            return (MemberStep::SignList, nodes);
        }
        nodes.iter_mut().for_each(|it| it.removed |= self.remove.contains(&it.node));
        let step = match self.voters_after(voters) == *voters {
            true if nodes == list.nodes => MemberStep::Done,
            true => MemberStep::SignList,
            false => MemberStep::SignListAndSigners,
        };
        (step, nodes)
    }
}

/// The effect of a change, and its next step. A client takes that step and asks again, until the step is `done`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct MemberPlan {
    #[cfg_attr(feature = "schemas", schema(value_type = Vec<Name>))]
    pub voters_now: Vec<NodeId>,
    #[cfg_attr(feature = "schemas", schema(value_type = Vec<Name>))]
    pub voters_after: Vec<NodeId>,
    pub step: MemberStep,
    /// The step, for people.
    pub detail: String,
    /// The unsigned list of a step that needs one.
    #[cfg_attr(feature = "schemas", schema(value_type = Option<Object>))]
    pub list: Option<MemberList>,
}

impl MemberPlan {
    /// A plan whose step is `done`.
    pub fn new(voters_now: Vec<NodeId>, voters_after: Vec<NodeId>) -> Self {
        Self { voters_now, voters_after, step: MemberStep::Done, detail: "the change is complete".into(), list: None }
    }

    #[must_use]
    pub fn with_step(self, step: MemberStep, detail: String, list: Option<MemberList>) -> Self {
        Self { step, detail, list, ..self }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum MemberStep {
    /// Sign the list and send it.
    SignList,
    /// Get new keys of `votersAfter` from `/v1/signers/keys`, sign that set and the list, and send both.
    SignListAndSigners,
    Wait,
    Done,
}

/// A step of a plan, signed by the cloud's root key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[non_exhaustive]
pub struct SignedMemberStep {
    pub change: MemberChange,
    #[cfg_attr(feature = "schemas", schema(value_type = Object))]
    pub list: MemberList,
    #[serde(default)]
    #[cfg_attr(feature = "schemas", schema(value_type = Option<Object>))]
    pub signers: Option<SignerSet>,
}

impl SignedMemberStep {
    pub fn new(change: MemberChange, list: MemberList, signers: Option<SignerSet>) -> Self {
        Self { change, list, signers }
    }
}

/// The node that is to lead its cloud, or that leads it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct CloudLeader {
    /// In a request, omit it to choose the follower with the longest log.
    #[serde(default)]
    #[cfg_attr(feature = "schemas", schema(value_type = Option<Name>))]
    pub node: Option<NodeId>,
}

impl CloudLeader {
    pub fn new(node: Option<NodeId>) -> Self {
        Self { node }
    }
}
