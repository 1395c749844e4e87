//! Places that join a cloud or leave it, and the member lists on their disks.

use super::{Cluster, Place, lock, place};
use crate::sim::disk::Disk;
use crate::sim::lane::Seat;
use futures::future::BoxFuture;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use tercet_api::members::MemberLists;
use tercet_core::epochs::RenewalApproval;
use tercet_core::ids::{CloudId, NodeId};
use tercet_core::members::{ListedNode, MemberList};
use tercet_core::mirrors::PeerLimits;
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
    /// It belongs to a lying cloud that was replaced. It stores no root update, because it would then stop.
    is_predecessor: Arc<AtomicBool>,
}

impl Membership {
    /// The member lists of a twin.
    pub fn copy(&self) -> Self {
        Self { lists: Arc::new(Mutex::new(lock(&self.lists).clone())), ..Self::default() }
    }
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

    /// The members of several clouds, cloud by cloud.
    pub fn seats_of_all(&self, clouds: &[impl AsRef<str>]) -> Vec<Seat> {
        clouds.iter().flat_map(|cloud| self.seats_of(cloud.as_ref())).collect()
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

    /// Lets the present nodes of a lying cloud, and their twins, go on as if the cloud were never replaced.
    pub fn ignore_root_updates(&self, cloud: &str) {
        for place in lock(&self.places).values().filter(|place| place.cloud.as_str() == cloud) {
            place.membership.is_predecessor.store(true, Ordering::Relaxed);
        }
    }

    /// Whether this seat belongs to a lying cloud that was replaced.
    pub fn is_predecessor(&self, seat: &str) -> bool {
        self.with(seat, |place| place.membership.is_predecessor.load(Ordering::Relaxed))
    }

    pub fn discard_predecessors(&self) {
        self.seats().iter().filter(|seat| self.is_predecessor(seat)).for_each(|seat| self.discard(seat));
    }

    /// A cloud with its current nodes, sorted.
    pub(super) fn current_entry(&self, cloud: &str, directory: &Directory) -> CloudEntry {
        let entry = directory.clouds.iter().find(|entry| entry.cloud.as_str() == cloud).expect("a cloud of this run");
        let own = |seat: &Seat| self.with(seat, |place| place.directory.node(&place.node).cloned());
        CloudEntry { nodes: self.seats_of(cloud).iter().filter_map(own).collect(), ..entry.clone() }
    }

    /// As `tercetd renew` does: a cloud whose members have changed gets a list for its new epoch. A successor's list removes its predecessor's nodes.
    pub(super) fn renew_members(&self, entry: &CloudEntry, epoch: u32, directory: &Directory) {
        let mut lists = self.latest_lists();
        let first = directory.clouds.iter().filter(|it| it.cloud == entry.cloud).flat_map(|it| &it.nodes);
        let mut removed = lists.of(&entry.cloud).map_or_else(|| first.map(listed).collect(), |it| it.nodes.clone());
        removed.retain(|it| entry.nodes.iter().all(|member| member.node != it.node));
        removed.iter_mut().for_each(|it| it.removed = true);
        if lists.of(&entry.cloud).is_some() || !removed.is_empty() {
            let nodes = entry.nodes.iter().map(listed).chain(removed);
            let list = MemberList::unsigned(entry.cloud.clone(), epoch, 0, nodes.collect());
            lists.insert(list.signed_by(&directory.genesis.fed_id(), &self.root_key(entry.cloud.as_str())));
        }

        let (fed, roots) = (directory.genesis.fed_id(), self.roots());
        let mut approval = RenewalApproval::unsigned(&fed, &entry.cloud, &directory.openings);
        roots.genesis().clouds().for_each(|by| approval.sign(&fed, by, &self.root_key(by.as_str())));
        lists.adopt_renewal(&roots, approval);

        for seat in self.seats_of(entry.cloud.as_str()) {
            self.with(&seat, |place| *lock(&place.membership.lists) = lists.clone());
        }
    }

    /// The operator's members.json.
    pub fn latest_lists(&self) -> MemberLists {
        let mut latest = MemberLists::default();
        latest.root_updates = self.roots().updates().to_vec();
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
    ListedNode::new(entry.node.clone(), &entry.peer_addr, &entry.client_addr)
}

/// The network of a starting process, with the member lists that its disk holds.
pub(super) fn network(place: &Place, network: Arc<dyn PeerNetwork>, limits: PeerLimits) -> Arc<dyn PeerNetwork> {
    let (file, is_predecessor) = (place.membership.lists.clone(), place.membership.is_predecessor.clone());
    let saved = lock(&file).clone();
    let save = move |lists: &MemberLists| {
        if is_predecessor.load(Ordering::Relaxed) && !lists.root_updates.is_empty() {
            return Err(io::Error::other("this node ignores its replacement"));
        }
        *lock(&file) = lists.clone();
        Ok(())
    };
    Arc::new(WithMembers {
        network,
        limits,
        members: Members::new(place.directory.clone(), place.node.clone(), saved, Box::new(save)),
    })
}

struct WithMembers {
    network: Arc<dyn PeerNetwork>,
    members: Members,
    limits: PeerLimits,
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

    fn limits(&self) -> PeerLimits {
        self.limits
    }

    fn members(&self) -> Option<Members> {
        Some(self.members.clone())
    }
}
