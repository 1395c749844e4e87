//! The domains, under the names that they have in the state machine: their controllers, leader tasks and requests between clouds.
//! `controllers/` and `peers/` import none of them: `node.rs` passes the lists in this file to both.

pub mod agents;
pub mod alerts;
pub mod audit;
pub mod backups;
pub mod billing;
pub mod erasure;
mod index;
pub mod queues;
pub mod register_heights;
pub mod root_updates;
pub mod services;
pub mod traffic;
pub mod values;

use crate::controllers::{Controller, Controllers, Factory, Wakeup};
use crate::peers::health::stuck;
use crate::peers::hooks::Hooks;
use crate::peers::queues::ForwardedRequest;
use crate::peers::recovery::{renewals, replacement, restart, restore};
use crate::peers::register::{fetch, links};
use crate::peers::requests::{Topic, topic};
use crate::peers::{Federation, Shared};
use alerts::{agreed, attention, lies, notifications, silent_clouds};
use billing::{future_usage, held, malformed_usage, pricing, unpriced};
use futures::future::BoxFuture;
use services::{compliance, disks, placement, rollouts, survey, volumes};
use std::any::Any;
use std::collections::BTreeMap;
use std::sync::Arc;
use tercet_core::ids::CloudId;
use tercet_core::ids::NodeId;
use tercet_core::signature::SigningKey;
use tercetd_host::config::Directory;
use tercetd_host::env::Env;
use tercetd_host::keys::SigningKeys;
use tercetd_host::peer::PeerClient;
use tercetd_host::peer::{Handler, Method};
use tercetd_raft::Replica;
use tercetd_raft::leader;
use tokio::sync::watch;
use tokio::task::JoinSet;
use traffic::dns::Published;
use traffic::{challenges, failover, name_servers, weights};

impl Federation {
    /// Starts federation with all domains, and with a key that is kept in memory only.
    pub fn start(
        directory: Arc<Directory>,
        node: NodeId,
        key: SigningKey,
        replica: Replica,
        env: Env,
        peers: PeerClient,
    ) -> Arc<Self> {
        let (keys, hooks) = (SigningKeys::in_memory(key), Box::<Domains>::default());
        Self::start_with_keys(directory, node, keys, replica, env, peers, hooks)
    }
}

/// Each domain's in-memory state on this node.
#[derive(Default)]
pub struct Domains {
    pub addresses: services::device_addresses::Observations,
    pub anchors: audit::anchors::Folder,
    pub notifications: notifications::Notifications,
    pub other_heights: services::downtime::OtherHeights,
    pub queues: queues::WhileLeading,
    pub cuts: audit::Cuts,
    pub zones: traffic::dns::confirm::Served,
}

impl Shared {
    pub fn domains(&self) -> &Domains {
        let hooks: &dyn Any = &*self.hooks;
        hooks.downcast_ref().expect("every federation is started with `Domains` as its hooks")
    }
}

// The requests that this cloud's leader answers for other clouds.
crate::topics::topics![
    topic::<ForwardedRequest>(),
    topic::<notifications::Exchange>(),
    topic::<queues::Copies>(),
    topic::<queues::NextCopies>(),
    topic::<queues::Promise>(),
    topic::<queues::PurgeRedriven>(),
    topic::<queues::ReadClock>(),
    topic::<queues::Updates>(),
    topic::<audit::FetchPage>(),
    topic::<erasure::AskHoldings>(),
    topic::<traffic::dns::confirm::AskSerial>(),
    topic::<restore::Continuations>(),
    topic::<restore::ClosedChunk>(),
    topic::<backups::AskLatest>(),
    topic::<replacement::FetchRetired>(),
    topic::<stuck::AskPosition>(),
    topic::<fetch::AskBlocks>(),
    topic::<fetch::AskVotes>(),
    topic::<links::AskTime>(),
    topic::<renewals::AskApproval>(),
    topic::<restart::AskHeardSigning>(),
];

impl Hooks for Domains {
    fn topics(&self) -> &'static [Topic] {
        TOPICS
    }

    fn methods(&self, shared: &Arc<Shared>) -> Vec<(Method, Handler)> {
        vec![
            leader::method::<queues::ToLeader>(shared.clone()),
            leader::method::<register_heights::AskHeights>(shared.clone()),
            leader::method::<services::device_addresses::Observe>(shared.clone()),
            leader::method::<values::AskReadIndex>(shared.clone()),
        ]
    }

    fn lead(&self, shared: &Arc<Shared>, tasks: &mut JoinSet<()>) {
        tasks.spawn(shared.supervised("metering", billing::metering::lead));
        tasks.spawn(shared.supervised("erasure", erasure::lead));
        tasks.spawn(shared.supervised("notifications", notifications::lead));
        tasks.spawn(shared.supervised("queues", queues::lead));
        tasks.spawn(shared.supervised("audit", audit::lead));
        tasks.spawn(shared.supervised("index", index::lead));
        tasks.spawn(shared.supervised("backups", backups::lead));
    }
}

/// The controllers in the order in which they run. `Alerts` is last, because it reconciles the alerts of the others.
pub fn controllers(published: Published) -> Factory {
    Box::new(move |dependencies: &Controllers| {
        let controllers: Vec<Box<dyn Controller>> = vec![
            Box::new(survey::Survey::new(dependencies.databases.clone())),
            Box::new(rollouts::Rollouts::new(published.clone())),
            Box::new(placement::Placement::default()),
            Box::new(volumes::Volumes::default()),
            Box::new(disks::Disks),
            Box::new(failover::Failover::default()),
            Box::new(name_servers::NameServers),
            Box::new(silent_clouds::SilentClouds),
            Box::new(weights::Weights::default()),
            Box::new(challenges::Challenges),
            Box::new(compliance::Compliance::default()),
            Box::new(queues::homes::QueueHomes::default()),
            Box::new(audit::snapshots::Snapshots),
            Box::new(erasure::retention::Retention),
            Box::new(pricing::Pricing::default()),
            Box::new(agents::Signing::default()),
            Box::new(root_updates::RootUpdates),
            Box::new(lies::Lies),
            Box::new(unpriced::Unpriced::default()),
            Box::new(held::Held),
            Box::new(malformed_usage::MalformedUsage),
            Box::new(future_usage::FutureUsage::default()),
            Box::new(attention::Attention::default()),
            Box::new(agreed::Alerts),
        ];
        let federation = dependencies.federation.clone();
        let contacts = federation.shared.domains().notifications.contacts();
        (controllers, Box::new(OtherChanges { federation, contacts, counts: (0, 0) }))
    })
}

/// Wakes the controllers when the contact with another cloud or the member lists change, an event is QUARANTINED, or a quota fills.
struct OtherChanges {
    federation: Arc<Federation>,
    contacts: watch::Receiver<BTreeMap<CloudId, notifications::Contact>>,
    counts: (u64, usize),
}

impl Wakeup for OtherChanges {
    fn next(&mut self) -> BoxFuture<'_, ()> {
        // Subscribe now, so that an update during the round is not missed.
        let root_update = self.federation.members().changed();
        Box::pin(async move {
            tokio::select! {
                biased;
                // This cannot fail, because `federation` holds the sender.
                _ = self.contacts.changed() => {}
                () = root_update => {}
                () = attention::changed_counts(&self.federation.shared.replica, &mut self.counts) => {}
            }
        })
    }
}
