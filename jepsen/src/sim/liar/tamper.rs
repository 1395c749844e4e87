//! Intercepts every federation message of the Byzantine cloud and lets one kind of lie modify it. Modifications are
//! counted, because a lie that changed no message proves nothing.

use super::super::cluster::{Cluster, node_key};
use super::super::lane::{Lane, Tamper};
use crate::lock;
use crate::random::Random;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tercet_core::codec;
use tercet_core::epochs::Opening;
use tercet_core::ids::{CloudId, FedId, NodeId};
use tercet_core::signature::SigningKey;
use tercet_core::transparency::{NoteBody, SignedNote};
use tercetd::federation::frames::{Extension, Reply, Request};

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Message {
    Request(Request),
    Reply(Reply),
    Extension(Extension),
}

impl Message {
    /// `None` for what is no message of this direction.
    pub fn decode(lane: &Lane, frame: &Bytes) -> Option<Self> {
        if let Some(extension) = Extension::decode(frame) {
            return Some(Self::Extension(extension));
        }
        match lane.dialled {
            true => codec::decode(frame).ok().map(Self::Request),
            false => codec::decode(frame).ok().map(Self::Reply),
        }
    }

    pub fn encode(&self) -> Bytes {
        Bytes::from(match self {
            Self::Request(request) => codec::encode(request),
            Self::Reply(reply) => codec::encode(reply),
            Self::Extension(extension) => return extension.encode(),
        })
    }

    /// The notes in a greeting.
    pub fn greeting(&mut self) -> Option<&mut Vec<SignedNote>> {
        match self {
            Self::Request(Request::Hello { notes, .. }) | Self::Reply(Reply::Welcome { notes, .. }) => Some(notes),
            _ => None,
        }
    }
}

/// What was done, by kind.
pub type Done = Arc<Mutex<BTreeMap<&'static str, u64>>>;

/// What every kind of lie works with.
pub struct Hands {
    pub cluster: Cluster,
    pub cloud: CloudId,
    pub fed: FedId,
    pub random: Random,
    done: Done,
    opening: Opening,
}

impl Hands {
    /// With the keys of the cloud's current epoch.
    pub fn new(cluster: &Cluster, cloud: &str, done: &Done) -> Self {
        let latest = cluster.directory().openings.iter().rfind(|it| it.cloud.as_str() == cloud).cloned();
        Self { opening: latest.expect("each has one"), ..Self::of_first_epoch(cluster, cloud, done) }
    }

    pub fn of_first_epoch(cluster: &Cluster, cloud: &str, done: &Done) -> Self {
        let (fed, random) = (cluster.fed(), Random::new(cluster.seed, 4));
        let cloud = CloudId::new(cloud).expect("a cloud's name");
        let opening = cluster.directory().openings.iter().find(|it| it.cloud == cloud).expect("each has one").clone();
        Self { cluster: cluster.clone(), cloud, fed, random, done: done.clone(), opening }
    }

    pub fn did(&self, what: &'static str) {
        *lock(&self.done).entry(what).or_default() += 1;
    }

    pub fn once_in(&mut self, times: usize) -> bool {
        self.random.below(times) == 0
    }

    /// The liar's epoch.
    pub fn opening(&self) -> &Opening {
        &self.opening
    }

    /// The key with which one of its nodes began that epoch.
    pub fn key(&self, node: &NodeId) -> SigningKey {
        node_key(node, self.opening.number)
    }

    /// The liar's nodes that sign its notes: as many as the threshold asks for.
    pub fn signers(&self) -> Vec<NodeId> {
        let opening = self.opening();
        opening.keys.iter().map(|(node, _)| node.clone()).take(opening.threshold as usize).collect()
    }

    /// Signs whatever the liar wants to have said, with its own nodes' keys.
    pub fn sign(&self, body: NoteBody) -> SignedNote {
        let signatures = self.signers().iter().map(|node| body.sign(node, &self.key(node))).collect();
        SignedNote { body, signatures }
    }
}

/// One kind of lie.
pub trait Lying: Send {
    /// What goes out in place of a message, each so much later than usual.
    fn sends(&mut self, hands: &mut Hands, lane: &Lane, message: Message) -> Vec<(Duration, Message)>;
    /// What the liar's own node is let hear.
    fn hears(&mut self, _hands: &mut Hands, _lane: &Lane, message: Message) -> Message {
        message
    }
}

pub fn now(message: Message) -> (Duration, Message) {
    (Duration::ZERO, message)
}

pub struct Tamperer {
    pub hands: Hands,
    pub lying: Box<dyn Lying>,
}

impl Tamper for Tamperer {
    fn sends(&mut self, lane: &Lane, frame: Bytes) -> Vec<(Duration, Bytes)> {
        let Some(mut message) = Message::decode(lane, &frame) else { return vec![(Duration::ZERO, frame)] };
        super::confirmers::forge(&self.hands, &mut message);
        let sent = self.lying.sends(&mut self.hands, lane, message);
        sent.into_iter().map(|(later, message)| (later, message.encode())).collect()
    }

    fn hears(&mut self, lane: &Lane, frame: Bytes) -> Bytes {
        match Message::decode(lane, &frame) {
            Some(message) => self.lying.hears(&mut self.hands, lane, message).encode(),
            None => frame,
        }
    }
}
