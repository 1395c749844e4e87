//! A liar that changes any field of any message, and then signs it. Its node runs the product, and supplies well-formed messages.
//! The liar changes, delays, repeats and drops them, invents others, and streams a forged log in place of the node's own.

mod aimed;
mod fields;
mod forger;
mod formats;
mod invent;
mod log;

pub use formats::message_types;

use super::tamper::{Done, Hands, Message};
use crate::lock;
use crate::random::Random;
use crate::sim::cluster::{CLOUDS, Cluster, Running};
use crate::sim::lane::{Lane, Tamper};
use bytes::Bytes;
use forger::{Forger, notes};
use formats::{Format, Topics, from_json, to_json, type_of};
use invent::Inventor;
use log::ForgedLog;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tercet_core::codec;
use tercet_core::evidence::Evidence;
use tercet_core::ids::EpochId;
use tercet_core::transparency::{NoteBody, SignedNote};
use tercet_core::wire::sha256;
use tercetd::federation::frames::{Answer, Extension, Question, Reply, Request};

/// Marks the count of answers that no question waited for. The receiver drops them, so they test less than the others.
pub const UNASKED: &str = " (unasked)";
/// How often [`Mutator::act`] is to be called.
pub const TICK: Duration = Duration::from_millis(100);
/// The most leaves in one of the liar's valid chunks.
pub const MAX_CHUNK_LEAVES: u64 = 32;
/// The ids of invented questions begin here, far above the node's.
const INVENTED_IDS: u64 = 1 << 40;
const CHUNKS_PER_TICK: usize = 8;
const LAST_SERIES: usize = 3;
const FLOOD_MESSAGES: usize = 16;
/// The changed versions of a checkpoint, of which the longest valid one becomes its rival.
const VERSIONS: usize = 128;
const MAX_DELAY: Duration = Duration::from_secs(2);

pub struct Mutator {
    forger: Forger,
    aimed: Option<aimed::Aimed>,
    topics: Topics,
    receivers: [&'static str; 2],
    /// One log for both receivers, or one for each.
    logs: Vec<ForgedLog>,
    /// The latest connections, by receiver and by whether the liar dialled.
    lanes: BTreeMap<(usize, bool), Lane>,
    streams: [Option<Stream>; 2],
    /// The open questions, by connection and id.
    questions: BTreeMap<(u64, u64), Question>,
    requests: BTreeMap<(u64, u64), String>,
    /// A checkpoint of the liar, and a valid one that contradicts it; `None` if the liar is careful.
    fork: Option<(SignedNote, SignedNote)>,
    /// The kinds of items that were flooded, by receiver; `None` in a run without floods.
    flooded: Option<BTreeSet<(usize, String)>>,
    /// On average so many ticks pass between two invented series, and between two steps of each receiver's stream.
    invention_ticks: usize,
    stream_ticks: [usize; 2],
}

/// A receiver's subscription to the liar's log.
struct Stream {
    connection: u64,
    serial: u64,
    epoch: EpochId,
    next: u64,
    sent: Option<NoteBody>,
}

impl Mutator {
    /// Takes over the connections of a cloud that has signed a checkpoint.
    pub fn start(
        cluster: &Cluster,
        cloud: &str,
        receivers: [&'static str; 2],
        floods: bool,
    ) -> Option<Arc<Mutex<Self>>> {
        let mut forger = Forger::new(Hands::new(cluster, cloud, &Done::default()));
        let note = cluster.leading(cloud)?.core.federation.signed_note().borrow().clone()?;
        let count = if forger.is_careful { 1 } else { 1 + forger.hands.random.below(2) };
        let logs = receivers[..count].iter().map(|to| ForgedLog::new((*note).clone(), to)).collect();
        cluster.trace.note(|| format!("{cloud} begins its lies: {count} logs, careful: {}", forger.is_careful));
        let mut mutator = Self {
            fork: (!forger.is_careful).then(|| ((*note).clone(), rival(&mut forger, &note.body, receivers[0]))),
            invention_ticks: *forger.hands.random.choose(&[10, 40, 160]),
            stream_ticks: receivers.map(|_| *forger.hands.random.choose(&[1, 1, 4, 12])),
            forger,
            aimed: None,
            topics: Topics::all(),
            receivers,
            logs,
            lanes: BTreeMap::new(),
            streams: [None, None],
            questions: BTreeMap::new(),
            requests: BTreeMap::new(),
            flooded: floods.then(BTreeSet::new),
        };
        mutator.follow();
        let mutator = Arc::new(Mutex::new(mutator));
        cluster.seats_of(cloud).iter().for_each(|seat| cluster.network.tamper(seat, mutator.clone()));
        (0..receivers.len()).for_each(|to| lock(&mutator).hang_up(to));
        Some(mutator)
    }

    /// How many messages of each type were changed or invented.
    pub fn changed(&self) -> &BTreeMap<String, usize> {
        &self.forger.changed
    }

    /// Does what no message of the node prompts.
    pub fn act(&mut self) {
        if self.aimed.is_some() {
            return self.act_aimed();
        }
        if !self.forger.wants("late votes") {
            self.follow();
        }
        if self.forger.hands.once_in(self.invention_ticks) {
            self.invent_leaves();
        }
        for to in 0..self.receivers.len() {
            if self.forger.hands.once_in(self.stream_ticks[to]) {
                self.stream(to);
            }
            if self.forger.hands.once_in(4) {
                self.invent_message(to);
            }
            if self.forger.hands.once_in(20) && self.forger.wants("hang-up") {
                self.hang_up(to);
            }
        }
    }

    /// Sends its last invented series, which no later leaf can repair.
    pub fn act_last(&mut self) {
        if self.aimed.is_some() {
            return self.act_aimed();
        }
        self.follow();
        (0..LAST_SERIES).for_each(|_| self.invent_leaves());
        (0..self.receivers.len()).for_each(|to| self.stream(to));
    }

    fn cluster(&self) -> &Cluster {
        &self.forger.hands.cluster
    }

    fn node(&self) -> Option<Arc<Running>> {
        self.cluster().leading(self.forger.hands.cloud.as_str())
    }

    fn receiver(&self, seat: &str) -> usize {
        usize::from(seat.starts_with(self.receivers[1]))
    }

    fn hang_up(&self, to: usize) {
        for own in self.cluster().seats_of(self.forger.hands.cloud.as_str()) {
            for other in self.cluster().seats_of(self.receivers[to]) {
                self.cluster().network.reset(&own, &other);
            }
        }
    }

    fn follow(&mut self) {
        let Some(node) = self.node() else { return };
        let Some(real) = node.core.federation.signed_note().borrow().clone() else { return };
        for log in &mut self.logs {
            // The monitor reports a replica that has stopped.
            let _ = node.core.replica.read(|view| log.follow(&mut self.forger, &view, &real.body));
        }
    }

    /// The liar builds on the receiver's latest block, because its own node does not know the forged votes.
    fn invent_leaves(&mut self) {
        for (log, to) in self.logs.iter_mut().zip(self.receivers) {
            if let Some(node) = self.forger.hands.cluster.leading(to) {
                let _ = node.core.replica.read(|view| Ok(log.invent(&mut self.forger, &view)));
            }
        }
    }

    /// Sends the next chunks of the forged log, without waiting for acknowledgements.
    fn stream(&mut self, to: usize) {
        for _ in 0..CHUNKS_PER_TICK {
            let (Some(stream), Some(lane)) = (&mut self.streams[to], self.lanes.get(&(to, false))) else { return };
            let (log, lane) = (&self.logs[to % self.logs.len()], lane.clone());
            let has_room = self.forger.hands.cluster.network.has_room(&lane);
            if !has_room || lane.connection != stream.connection || stream.sent.as_ref() == Some(&log.note.body) {
                return;
            }
            let mut count = log.note.body.size.saturating_sub(stream.next).min(MAX_CHUNK_LEAVES);
            let stops = count > 1 && self.forger.wants("unfinished chunk");
            if stops {
                count = 1 + self.forger.hands.random.below(count as usize - 1) as u64;
                self.forger.count("unfinished chunk");
            }
            let chunk = log.chunk(&mut self.forger, stream.next, stream.next + count, self.receivers[to]);
            let Some(chunk) = chunk.map(Box::new) else { return };
            stream.next += chunk.leaves.len() as u64;
            stream.sent = (stops || stream.next == log.note.body.size).then(|| log.note.body.clone());
            let frame = Message::Reply(Reply::Chunk { serial: stream.serial, chunk }).encode();
            for (later, frame) in self.sends(&lane, frame) {
                self.cluster().network.inject(&lane, later, frame);
            }
        }
    }

    fn invent(&mut self, format: Format, to: usize) -> Option<Value> {
        let log = &self.logs[to % self.logs.len()];
        let (own, last) = (&log.note.body, log.branch.leaf(log.branch.size() - 1)?);
        let heads = own.audits.iter().map(|it| (it.epoch, it.root)).chain([(own.origin.epoch, own.root)]);
        let ids = heads.flat_map(|(epoch, root)| [epoch.0.to_vec(), root.0.to_vec()]);
        let ids = Vec::from_iter(ids.chain(last.tag().map(|tag| tag.0.to_vec())));
        let mut message = (format.invent)(&mut Inventor { random: &mut self.forger.hands.random, ids: &ids })?;
        self.replace_notes(&mut message, to);
        Some(message)
    }

    /// Sends a message of any type, unprompted.
    fn invent_message(&mut self, to: usize) -> Option<()> {
        let random = &mut self.forger.hands.random;
        let (dialled, id) = (random.below(2) == 0, INVENTED_IDS + random.below(1 << 20) as u64);
        let (topic, (request, answer)) = self.topics.0.iter().nth(random.below(self.topics.0.len()))?;
        let (topic, request, answer, choice) = ((*topic).to_owned(), *request, *answer, random.below(8));
        let lane = self.lanes.get(&(to, dialled)).filter(|lane| self.cluster().network.has_room(lane))?.clone();
        let (kind, frame) = match (choice, dialled) {
            (0..3, true) => {
                let body = self.invent(request, to).and_then(|it| self.changed_or_same(request, &it, to))?;
                (format!("Ask {topic}"), Extension::Request { id, topic, body }.encode())
            }
            (0..2, false) => {
                let body = self.invent(answer, to).and_then(|it| self.changed_or_same(answer, &it, to))?;
                (format!("Answer {topic}{UNASKED}"), Extension::Response { id, body: Some(body) }.encode())
            }
            (2, false) if self.forger.wants("Waits") => {
                let (disk_ms, commit_ms, is_slow) = self.forger.change("Waits", &(0, 0, false), self.receivers[to])?;
                let frame = Extension::Waits { disk_ms, commit_ms, is_slow }.encode();
                return self.cluster().network.inject(&lane, Duration::ZERO, frame);
            }
            _ => {
                let format = Format::of_frames(dialled);
                let mut message = self.invent(format, to)?;
                let mut kind = type_of(&message);
                if let Some(asked) = message.pointer_mut("/Ask/id") {
                    *asked = id.into();
                } else if message.get("Answer").is_some() {
                    kind += UNASKED;
                } else if !self.forger.wants(&kind) {
                    // Most of the others end the connection or its stream.
                    return None;
                }
                (kind, self.changed_or_same(format, &message, to)?)
            }
        };
        self.forger.count(&kind);
        self.cluster().network.inject(&lane, Duration::ZERO, frame)
    }

    fn changed_or_same(&mut self, format: Format, message: &Value, to: usize) -> Option<Bytes> {
        let random = self.forger.hands.once_in(2).then(|| self.forger.stream());
        let changed = random.and_then(|it| self.forger.change_json(message, it, self.receivers[to], format.write));
        changed.or_else(|| (format.write)(message)).map(Bytes::from)
    }

    /// Puts the checkpoint of the forged log, or the rival, in place of the node's. Returns whether there was one.
    fn replace_notes(&mut self, message: &mut Value, to: usize) -> bool {
        let mut found = notes(message, self.forger.hands.cloud.as_str());
        for note in &mut found {
            let fork = self.fork.as_ref().filter(|_| self.forger.wants("rival checkpoint"));
            let rival = fork.map(|(_, rival)| rival).inspect(|_| self.forger.count("rival checkpoint"));
            **note = to_json(rival.unwrap_or(&self.logs[to % self.logs.len()].note)).unwrap_or_default();
        }
        !found.is_empty()
    }

    /// What is sent in place of a frame, or of the body of a topic's request or answer; `None` if it stays as it is.
    fn rewrite(&mut self, topic: Option<String>, format: Format, bytes: &[u8], to: usize) -> Option<Bytes> {
        let mut message = (format.read)(bytes)?;
        let has_notes = self.replace_notes(&mut message, to);
        let kind = topic.clone().unwrap_or_else(|| type_of(&message));
        if !self.forger.wants(&kind) {
            return has_notes.then(|| (format.write)(&message))?.map(Bytes::from);
        }
        // Changing fields never yields another variant.
        if self.forger.hands.once_in(4) {
            match (message.pointer_mut("/Answer/answer"), topic) {
                (Some(answer), _) => *answer = self.invent(Format::of::<Answer>(), to).unwrap_or(answer.clone()),
                (_, Some(_)) => message = self.invent(format, to).unwrap_or(message),
                _ => {}
            }
        }
        let random = self.forger.stream();
        let changed = self.forger.change_json(&message, random, self.receivers[to], format.write);
        changed.inspect(|_| self.forger.count(&kind)).or_else(|| (format.write)(&message)).map(Bytes::from)
    }

    /// Many full requests in addition to this one, once for each topic, variant of its items and receiver.
    fn flood(&mut self, topic: &str, format: Format, body: &[u8], to: usize) -> Option<Vec<Bytes>> {
        self.flooded.as_ref()?;
        let (message, mut random) = ((format.read)(body)?, self.forger.stream());
        let (path, item) = fields::longest_item(&message, &mut random)?;
        let kind = format!("flood of {topic} {}", type_of(item));
        self.flooded.as_mut()?.insert((to, kind.clone())).then_some(())?;
        let page = |page| {
            let body = (format.write)(&fields::flood(&message, (&path, item), random.clone(), page))?.into();
            Some(Extension::Request { id: INVENTED_IDS, topic: topic.to_owned(), body }.encode())
        };
        let frames = (0..FLOOD_MESSAGES).map(page).collect::<Option<_>>()?;
        self.forger.count(&kind);
        Some(frames)
    }

    /// The answer that agrees with the forged log.
    fn answer(&mut self, question: Option<Question>, real: Answer, to: usize) -> Answer {
        let (log, own) = (&self.logs[to % self.logs.len()], self.forger.hands.cloud.clone());
        match (question, real) {
            (Some(Question::Root { cloud, size, .. }), _) if cloud == own => Answer::Root(log.branch.root(size)),
            (Some(Question::Leaf { cloud, index, size, .. }), _) if cloud == own && index < size => {
                Answer::Leaf(log.branch.leaf(index).cloned().zip(log.branch.proof(index, size)))
            }
            (Some(Question::Bodies(tags)), Answer::Bodies(mut bodies)) => {
                bodies.retain(|body| body.unpack().is_ok_and(|body| body.envelope.origin_cloud != own));
                let forged = tags.iter().filter_map(|tag| log.bodies(&mut self.forger, tag, self.receivers[to]));
                Answer::Bodies(bodies.into_iter().chain(forged.flatten()).collect())
            }
            (_, real) => real,
        }
    }

    /// The frames that are sent in place of one; `None` if it stays as it is.
    fn replace(&mut self, lane: &Lane, frame: &Bytes, to: usize) -> Option<Vec<Bytes>> {
        let frames = Format::of_frames(lane.dialled);
        let frame = match Message::decode(lane, frame)? {
            Message::Extension(Extension::Request { id, topic, body }) => {
                let format = self.topics.0.get(topic.as_str())?.0;
                let flood = self.flood(&topic, format, &body, to).unwrap_or_default();
                let body = self.rewrite(Some(format!("Ask {topic}")), format, &body, to).unwrap_or(body);
                return Some([flood, vec![Extension::Request { id, topic, body }.encode()]].concat());
            }
            Message::Extension(Extension::Response { id, body }) => {
                let topic = self.requests.remove(&(lane.connection, id))?;
                let format = self.topics.0.get(topic.as_str())?.1;
                let body = self.rewrite(Some(format!("Answer {topic}")), format, &body?, to)?;
                Extension::Response { id, body: (!self.forger.wants("unknown topic")).then_some(body) }.encode()
            }
            Message::Extension(_) => return None,
            // The only valid evidence that the liar can make is against itself.
            Message::Reply(Reply::Answer { id, answer: Answer::Evidence(_) }) if !self.forger.is_careful => {
                let evidence = self.fork.clone().map(|(note, rival)| Evidence::fork_at_size(note, rival))?;
                self.forger.count("Answer Evidence");
                codec::encode(&Reply::Answer { id, answer: Answer::Evidence(vec![evidence]) }).into()
            }
            Message::Reply(Reply::Answer { id, answer }) => {
                let question = self.questions.remove(&(lane.connection, id));
                let frame = codec::encode(&Reply::Answer { id, answer: self.answer(question, answer, to) });
                self.rewrite(None, frames, &frame, to).unwrap_or(frame.into())
            }
            // Each rejected chunk pauses the stream, and with it the forged log.
            Message::Reply(Reply::Chunk { .. }) if !self.forger.hands.once_in(4) => return None,
            _ => self.rewrite(None, frames, frame, to)?,
        };
        Some(vec![frame])
    }
}

impl Tamper for Mutator {
    fn sends(&mut self, lane: &Lane, frame: Bytes) -> Vec<(Duration, Bytes)> {
        let to = self.receiver(&lane.to);
        self.lanes.insert((to, lane.dialled), lane.clone());
        if self.aimed.is_some() {
            return vec![(Duration::ZERO, self.agreeing(lane, &frame, to).unwrap_or(frame))];
        }
        let (mut frames, mut later) = (self.replace(lane, &frame, to).unwrap_or(vec![frame]), Duration::ZERO);
        match self.forger.hands.random.below(16) {
            0 if self.forger.wants("delay") => later = self.forger.hands.random.between(TICK, MAX_DELAY),
            1 if self.forger.wants("repetition") => frames.extend(frames.last().cloned()),
            2 if self.forger.wants("omission") => drop(frames.pop()),
            _ => {}
        }
        frames.into_iter().map(|frame| (later, frame)).collect()
    }

    /// The node must not learn of the forged log, of forged statements or of a conviction, because it would stop signing.
    fn hears(&mut self, lane: &Lane, frame: Bytes) -> Bytes {
        let Some(mut message) = Message::decode(lane, &frame) else { return frame };
        let (from, own, connection) = (self.receiver(&lane.from), &self.forger.hands.cloud, lane.connection);
        // No request has this id, so the node ignores the response.
        let ignored = Extension::Response { id: 0, body: None }.encode();
        if let Some(notes) = message.greeting() {
            notes.retain(|note| note.body.origin.cloud != *own);
        }
        match &mut message {
            Message::Request(Request::Subscribe { cloud, epoch, from: next, serial }) if cloud == own => {
                self.streams[from] =
                    Some(Stream { connection, serial: *serial, epoch: *epoch, next: *next, sent: None });
                return ignored;
            }
            Message::Request(Request::Ask { id, question }) => {
                self.questions.insert((connection, *id), question.clone());
            }
            Message::Extension(Extension::Request { id, topic, .. }) => {
                self.requests.insert((connection, *id), topic.clone());
            }
            Message::Reply(Reply::Answer { id: INVENTED_IDS.., .. }) => return ignored,
            Message::Reply(Reply::Answer { answer: Answer::Note(note), .. }) => {
                note.take_if(|note| note.body.origin.cloud == *own);
            }
            Message::Reply(Reply::Answer { answer: Answer::Openings(keys), .. }) if self.aimed.is_some() => {
                keys.retain(|keys| keys.cloud != *own);
            }
            Message::Reply(Reply::Welcome { evidence, statements, .. }) => {
                (*evidence, *statements) = Default::default()
            }
            Message::Reply(Reply::News { evidence, .. }) => evidence.clear(),
            Message::Reply(Reply::Register(orders)) => {
                let Some(node) = self.node() else { return frame };
                let _ = node.core.replica.read(|view| {
                    orders.report.statements.retain(|it| !view.state.register().has_forgotten(view.state, it));
                    Ok(())
                });
            }
            Message::Request(Request::Hello { .. }) => {}
            _ => return frame,
        }
        message.encode()
    }
}

/// A valid checkpoint with another root. Most changes make a checkpoint invalid, so a single change rarely yields a long one.
fn rival(forger: &mut Forger, note: &NoteBody, to: &str) -> SignedNote {
    let other = NoteBody { root: sha256(&note.root.0), ..note.clone() };
    let (json, mut random, hands) = (to_json(&other).unwrap_or_default(), forger.stream(), &forger.hands);
    let versions = (0..VERSIONS)
        .filter_map(|_| forger.change_json(&json, Random::new(random.number(), 0), to, from_json::<NoteBody>));
    let forks = versions.filter(|it| it.size == note.size).map(|it| hands.sign(it));
    let valid = forks.filter(|it| it.verify(&hands.fed, hands.opening()).is_ok());
    valid.max_by_key(|it| it.text().len()).unwrap_or_else(|| hands.sign(other))
}
