//! The liar of the search (`jepsen/search`), with its root key, on the simulated network. Its node only keeps the
//! connections and relays; the log, the checkpoints, the statements and the keys that it shows are the liar's.

use super::{Message, Mutator, Stream};
use crate::sim::cluster::{CLOUDS, Cluster};
use crate::sim::lane::Lane;
use bytes::Bytes;
use jepsen_search::liar::{Liar, Seen};
use jepsen_search::steps::{self, How, Step};
use std::time::Duration;
use tercet_core::codec;
use tercet_core::ids::CloudId;
use tercetd::federation::frames::{Answer, Extension, Question, Reply};

/// On average so many ticks pass between two lies.
const TICKS: usize = 5;
/// The number of lies that are drawn together, and so are of few kinds.
const SERIES: usize = 12;

pub struct Aimed {
    liar: Liar,
    next: Vec<Step>,
    /// How each receiver gets the latest lie, until it has been sent.
    unsent: [Option<How>; 2],
}

/// Shows a cloud's leader to the liar.
fn look<T>(cluster: &Cluster, cloud: &str, read: impl FnOnce(Seen<'_>) -> Option<T>) -> Option<T> {
    let seat = cluster.leader(&cluster.seats_of(cloud))?;
    let wall = cluster.wall_time(&seat);
    let seen = cluster
        .running(&seat)?
        .core
        .replica
        .read(|view| Ok(read(Seen { state: view.state, records: view.records, wall })));
    seen.ok()?
}

impl Mutator {
    /// From now on, tells the lies of the search instead of changing fields.
    pub fn aim(&mut self) -> Option<()> {
        let hands = &self.forger.hands;
        let signers = Vec::from_iter(hands.signers().into_iter().map(|node| (node.clone(), hands.key(&node))));
        let roots = CLOUDS.map(|cloud| (CloudId::new(cloud).expect("a cloud's name"), hands.cluster.root_key(cloud)));
        let liar = look(&hands.cluster, hands.cloud.as_str(), |own| Liar::new(own, signers, roots.into()))?;
        self.aimed = Some(Aimed { liar, next: Vec::new(), unsent: [None; 2] });
        Some(())
    }

    pub(super) fn act_aimed(&mut self) {
        if self.forger.hands.once_in(TICKS) {
            self.lie();
        }
        (0..self.receivers.len()).for_each(|to| _ = self.show(to));
    }

    fn lie(&mut self) -> Option<()> {
        let (aimed, hands) = (self.aimed.as_mut()?, &mut self.forger.hands);
        if aimed.next.is_empty() {
            aimed.next = steps::lies(hands.random.number(), SERIES);
        }
        let step @ Step::Lie(act, to, how) = aimed.next.pop()? else { return None };
        let (cluster, [one, other]) = (&hands.cluster, self.receivers);
        let mut act = |seen: [Seen<'_>; 2]| {
            aimed.liar.act(act, to, how, seen);
            Some(())
        };
        look(cluster, one, |one| look(cluster, other, |other| act([one, other])))?;

        for side in to.sides().filter(|_| how != How::Later) {
            aimed.unsent[side] = Some(how);
            let face = &aimed.liar.faces[side];
            let openings = face.keys.iter().map(|keys| keys.id(&hands.fed)).collect();
            let evidence = face.evidence.iter().map(|(evidence, _)| evidence.id()).collect();
            let news = Message::Reply(Reply::News { openings, evidence }).encode();
            let orders = face.orders.message.clone().map(|it| Message::Reply(Reply::Register(it.into())).encode());
            for frame in [news].into_iter().chain(orders) {
                self.lanes.get(&(side, false)).and_then(|lane| cluster.network.inject(lane, Duration::ZERO, frame));
            }
        }
        let code = step.code();
        cluster.trace.note(|| format!("{} lies: {code}", hands.cloud));
        *self.forger.changed.entry(format!("aimed {}", code.split('-').next()?)).or_default() += 1;
        Some(())
    }

    /// Sends the rest of the log, once the receiver has subscribed to its epoch.
    fn show(&mut self, to: usize) -> Option<()> {
        let (aimed, lane) = (self.aimed.as_mut()?, self.lanes.get(&(to, false))?);
        let (face, network) = (&aimed.liar.faces[to], &self.forger.hands.cluster.network);
        let is_wanted = |it: &&mut Stream| it.connection == lane.connection && it.epoch == face.origin().epoch;
        let stream = self.streams[to].as_mut().filter(is_wanted).filter(|_| network.has_room(lane))?;
        let chunk = Box::new(face.chunk(stream.next, aimed.unsent[to].take()?)?);
        stream.next = chunk.first_index + chunk.leaves.len() as u64;
        network.inject(lane, Duration::ZERO, Message::Reply(Reply::Chunk { serial: stream.serial, chunk }).encode())
    }

    /// A frame of the liar's node, changed to agree with the liar's log and keys; `None` if it does already.
    pub(super) fn agreeing(&mut self, lane: &Lane, frame: &Bytes, to: usize) -> Option<Bytes> {
        let (face, own) = (&self.aimed.as_ref()?.liar.faces[to], &self.forger.hands.cloud);
        let mut message = Message::decode(lane, frame)?;
        if let Some(notes) = message.greeting() {
            notes.retain(|note| note.body.origin.cloud != *own);
        }
        match &mut message {
            Message::Reply(Reply::Answer { id, answer }) => {
                match (self.questions.remove(&(lane.connection, *id))?, answer) {
                    (_, Answer::Openings(keys)) => keys.extend(face.keys.iter().cloned()),
                    (_, Answer::Evidence(all)) => all.extend(face.evidence.iter().map(|(it, _)| it.clone())),
                    (_, Answer::Bodies(all)) => all.extend(face.evidence.iter().filter_map(|(_, it)| it.clone())),
                    (Question::Note(cloud, _), Answer::Note(note)) if cloud == *own => *note = None,
                    _ => return None,
                }
            }
            Message::Reply(Reply::Register(orders)) => **orders = face.orders.message.clone().unwrap_or_default(),
            Message::Extension(Extension::Response { id, body }) => {
                self.requests.remove(&(lane.connection, *id)).filter(|topic| topic == "epochs/approval")?;
                *body = Some(codec::encode(&face.approval).into());
            }
            _ => {}
        }
        Some(message.encode())
    }
}
