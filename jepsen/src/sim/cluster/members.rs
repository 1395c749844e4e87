//! Places that join a cloud or leave it, and the member lists on their disks.

use super::{Cluster, Place, key_of, lock, place};
use crate::sim::disk::Disk;
use crate::sim::lane::Seat;
use futures::future::BoxFuture;
use std::io;
use std::sync::{Arc, Mutex};
use tercet_api::members::MemberLists;
use tercet_core::genesis::Genesis;
use tercet_core::ids::{CloudId, NodeId};
use tercet_core::members::{ListedNode, MemberList};
use tercetd::config::{CloudEntry, Directory, NodeEntry};
use tercetd::env::{Connection, PeerNetwork};
use tercetd::members::Members;

#[derive(Default)]
pub(super) struct Membership {
    /// The node's members.json.
    lists: Arc<Mutex<MemberLists>>,
    /// Its cloud no longer counts it. It may not know that yet.
    has_left: bool,
    /// It never runs again: its machine died, or it learned that it was removed.
    is_discarded: bool,
}

impl Cluster {
    /// The seats of a cloud's current and joining nodes; a twin's are not among them.
    pub fn seats_of(&self, cloud: &str) -> Vec<Seat> {
        let is_member = |(seat, place): &(&Seat, &Place)| {
            let Membership { has_left, is_discarded, .. } = place.membership;
            place.cloud.as_str() == cloud && place.node.as_str() == *seat && !has_left && !is_discarded
        };
        lock(&self.places).iter().filter(is_member).map(|(seat, _)| seat.clone()).collect()
    }

    /// A new machine, as `tercetd join` leaves it. It has the original cluster.toml, and its operator's member lists.
    pub fn join(&self, cloud: &str) -> ListedNode {
        let number = self.seats().iter().filter(|seat| seat.starts_with(cloud) && !seat.ends_with("-twin")).count() + 1;
        let seat = format!("{cloud}-{number}");
        let (cloud, node) = (CloudId::new(cloud).expect("a cloud's name"), NodeId::new(&seat).expect("a node's name"));
        let directory = with_node(&self.directory(), &cloud, &node);
        let disk = Disk::new(&seat, self.seed, self.timers.sync, self.trace.clone());
        let place = place(&node, &cloud, disk, &directory, self.seed);
        *lock(&place.membership.lists) = self.latest_lists();
        lock(&self.places).insert(seat, place);
        listed(directory.node(&node).expect("it was added"))
    }

    /// Its cloud has removed this node. It runs until it learns of that.
    pub fn leave(&self, seat: &Seat) {
        self.with(seat, |place| place.membership.has_left = true);
    }

    /// Stops a node for good.
    pub fn discard(&self, seat: &Seat) {
        self.trace.note(|| format!("{seat} is discarded"));
        self.with(seat, |place| place.membership.is_discarded = true);
        self.end(seat);
    }

    pub fn is_discarded(&self, seat: &Seat) -> bool {
        self.with(seat, |place| place.membership.is_discarded)
    }

    /// A cloud with its current nodes, sorted.
    pub(super) fn current_entry(&self, cloud: &str, directory: &Directory) -> CloudEntry {
        let entry = directory.clouds.iter().find(|entry| entry.cloud.as_str() == cloud).expect("a cloud of this run");
        let own = |seat: &Seat| self.with(seat, |place| place.directory.node(&place.node).cloned());
        CloudEntry { nodes: self.seats_of(cloud).iter().filter_map(own).collect(), ..entry.clone() }
    }

    /// As `tercetd renew` does: a cloud whose members have changed gets a list for its new epoch.
    pub(super) fn renew_members(&self, entry: &CloudEntry, epoch: u32, genesis: &Genesis) {
        let mut lists = self.latest_lists();
        if let Some(before) = lists.of(&entry.cloud) {
            let nodes = entry.nodes.iter().map(listed).chain(before.nodes.iter().filter(|it| it.removed).cloned());
            let list = MemberList::unsigned(entry.cloud.clone(), epoch, 0, nodes.collect());
            lists.insert(list.signed_by(&genesis.fed_id(), &key_of(&format!("root {}", entry.cloud))));
        }
        for seat in self.seats_of(entry.cloud.as_str()) {
            self.with(&seat, |place| *lock(&place.membership.lists) = lists.clone());
        }
    }

    fn latest_lists(&self) -> MemberLists {
        let mut latest = MemberLists::default();
        for list in lock(&self.places).values().flat_map(|place| lock(&place.membership.lists).lists.clone()) {
            latest.insert(list);
        }
        latest
    }
}

/// The directory of a node that may have joined.
pub(super) fn with_node(directory: &Arc<Directory>, cloud: &CloudId, node: &NodeId) -> Arc<Directory> {
    if directory.node(node).is_some() {
        return directory.clone();
    }
    let mut own = Directory::clone(directory);
    let [peer_addr, client_addr] =
        [7100, 7200].map(|port| format!("{node}.example:{port}").parse().expect("an address"));
    let entry = own.clouds.iter_mut().find(|entry| entry.cloud == *cloud).expect("a cloud of this run");
    entry.nodes.push(NodeEntry { node: node.clone(), peer_addr, client_addr });
    Arc::new(own)
}

fn listed(entry: &NodeEntry) -> ListedNode {
    ListedNode::new(entry.node.clone(), entry.peer_addr, entry.client_addr)
}

/// The network of a starting process, with the member lists that its disk holds.
pub(super) fn network(place: &Place, network: Arc<dyn PeerNetwork>) -> Arc<dyn PeerNetwork> {
    let file = place.membership.lists.clone();
    let saved = lock(&file).clone();
    let save = move |lists: &MemberLists| {
        *lock(&file) = lists.clone();
        Ok(())
    };
    Arc::new(WithMembers {
        network,
        members: Members::new(place.directory.clone(), place.node.clone(), saved, Box::new(save)),
    })
}

struct WithMembers {
    network: Arc<dyn PeerNetwork>,
    members: Members,
}

impl PeerNetwork for WithMembers {
    /// Like the real network, it reaches only nodes whose address is known.
    fn dial(&self, to: NodeId) -> BoxFuture<'static, io::Result<Connection>> {
        match self.members.entry(&to) {
            Some(_) => self.network.dial(to),
            None => Box::pin(std::future::ready(Err(io::ErrorKind::PermissionDenied.into()))),
        }
    }

    fn accept(&self) -> BoxFuture<'_, io::Result<Connection>> {
        self.network.accept()
    }

    fn members(&self) -> Option<Members> {
        Some(self.members.clone())
    }
}
