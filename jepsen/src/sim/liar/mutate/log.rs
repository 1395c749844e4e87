//! The log that the liar shows to a receiver: its node's leaves, some of them changed, with invented ones in between. Votes match their
//! changed bodies, and checkpoints match the leaves, so the receiver accepts and audits it.

use super::fields::numbered;
use super::forger::Forger;
use super::formats::{from_json, to_json};
use crate::random::Random;
use jepsen_search::forger::{Branch, vote_for};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use tercet_core::canonical::canonicalise;
use tercet_core::content::Content;
use tercet_core::events::{Body, PackedBody};
use tercet_core::ids::{CloudId, EventKey, Tag};
use tercet_core::mirrors::LogChunk;
use tercet_core::records::Fatal;
use tercet_core::register::link::{self, Block};
use tercet_core::register::{CHANGES, MAX_JUMP, MOTIONS, REGISTER};
use tercet_core::tenants::TenantSignature;
use tercet_core::transparency::{Leaf, NoteBody, SignedNote};
use tercet_core::wire::sha256;
use tercetd::raft::View;

/// The lengths of a series of invented events, and of one of leaves without a body.
const EVENT_SERIES: [u64; 5] = [1, 4, 6, 12, 12];
const LEAF_SERIES: [usize; 6] = [1, 9, 40, 40, 140, 2_000];
/// The liar invents nothing beyond these sizes, which exceed the budgets of every seed.
const MAX_LEAVES: u64 = 4_000;
const MAX_BYTES: usize = 8 << 20;
/// The most lines of a changed checkpoint that later ones build on. Longer ones appear in single messages.
const MAX_KEPT_LINES: usize = 16;

pub struct ForgedLog {
    pub branch: Branch,
    pub note: SignedNote,
    /// The cloud whose name the changes use.
    receiver: String,
    /// How many of the node's leaves it has taken, and how many of those are unchanged because other clouds may have them.
    followed: u64,
    fork_at: u64,
    bodies: BTreeMap<Tag, Vec<(Body, Delivery)>>,
    bytes: usize,
    /// The latest body of each source, from which others are invented.
    samples: BTreeMap<String, Body>,
}

/// How the bodies of one series differ between receivers, which no signature reveals.
#[derive(Clone, Default)]
struct Delivery {
    envelope: Option<Random>,
    /// Whether each receiver finds its own name in place of the liar's.
    names_receiver: bool,
    withheld_from: Option<String>,
}

impl Delivery {
    fn draw(forger: &mut Forger, is_invented: bool) -> Self {
        let wants = |kind| if is_invented { forger.hands.once_in(2) } else { forger.wants(kind) };
        let [has_envelope, names_receiver, is_withheld] = ["envelope", "origin", "withheld body"].map(wants);
        let withheld_from = is_withheld.then(|| (*forger.hands.random.choose(&super::CLOUDS)).to_owned());
        Self { envelope: has_envelope.then(|| forger.stream()), names_receiver, withheld_from }
    }
}

impl ForgedLog {
    pub fn new(note: SignedNote, receiver: &str) -> Self {
        let (branch, followed, bodies, bytes, samples) = Default::default();
        Self { branch, fork_at: note.body.size, note, receiver: receiver.into(), followed, bodies, bytes, samples }
    }

    /// Takes the node's leaves up to its checkpoint `real`, and that checkpoint's audits.
    pub fn follow(&mut self, forger: &mut Forger, view: &View<'_>, real: &NoteBody) -> Result<(), Fatal> {
        while self.followed < real.size {
            let Some(leaf) = view.state.leaf(view.records, &real.origin.cloud, self.followed)? else { break };
            self.followed += 1;
            let held = view.state.bodies(view.records, leaf.tag().as_slice())?;
            let body = held.first().and_then(|body| body.unpack().ok());
            self.samples.extend(body.clone().map(|body| (body.content.key.source().to_owned(), body)));
            let own = body.filter(|body| body.envelope.origin_cloud == real.origin.cloud);
            match own {
                _ if self.followed <= self.fork_at => self.push(forger, leaf, own.map(|it| (it, Delivery::default()))),
                Some(body) if forger.wants(type_of(&body)) => self.push_series(forger, view, body, 1),
                _ if forger.wants("omitted leaf") => {}
                _ => {
                    let leaf = forger.maybe_change("leaf", leaf, &self.receiver);
                    let own = own.map(|body| (body, Delivery::draw(forger, false)));
                    self.push(forger, leaf, own);
                }
            }
        }
        let mut next = self.note.body.clone();
        next.audits.extend(real.audits.iter().cloned());
        next.audits.sort_by(|a, b| (&a.cloud, a.epoch, b.size).cmp(&(&b.cloud, b.epoch, a.size)));
        next.audits.dedup_by_key(|audit| (audit.cloud.clone(), audit.epoch));
        self.sign(forger, next);
        Ok(())
    }

    /// Appends a series of legacy blocks on the latest block in `view`, of other events, or of leaves.
    pub fn invent(&mut self, forger: &mut Forger, view: &View<'_>) -> Option<()> {
        if self.branch.size() > MAX_LEAVES || self.bytes > MAX_BYTES {
            return None;
        }
        let random = &mut forger.hands.random;
        let count = *random.choose(&EVENT_SERIES);
        if let Some(source) = [REGISTER, MOTIONS, MOTIONS, CHANGES].get(random.below(6)) {
            // No cloud writes legacy blocks any more. They belong to the tenant of the proposals.
            let mut body = self.samples.get(if *source == REGISTER { MOTIONS } else { source })?.clone();
            body.envelope.origin_cloud = forger.hands.cloud.clone();
            if *source == REGISTER {
                body.content = self.next_block(view, &body.content)?;
            }
            self.push_series(forger, view, body, count);
        } else {
            let (last, from) = (to_json(self.branch.leaf(self.branch.size() - 1)?)?, random.below(1 << 30));
            for by in from..from + random.choose(&LEAF_SERIES) {
                self.push(forger, from_json(&numbered(&last, by))?, None);
            }
            forger.count("leaf");
        }
        self.sign(forger, self.note.body.clone());
        Some(())
    }

    /// A valid child of the last executed block, under the first number that this log has no vote on.
    fn next_block(&self, view: &View<'_>, sample: &Content) -> Option<Content> {
        let (parent, last) = (view.state.register().head().place, view.state.register().last_link(view.records).ok()??);
        let tag = |number: u64| view.state.tag(&sample.tenant, &link::key(number));
        let number =
            (parent.number + 1..).find(|number| tag(*number).is_none_or(|tag| !self.branch.voted.contains(&tag)))?;
        Some(Block { changes: Vec::new(), height: last.height + 1, parent, ..last }.content(number))
    }

    /// Usually changes a body, and votes for `count` numbered versions of it.
    fn push_series(&mut self, forger: &mut Forger, view: &View<'_>, mut body: Body, count: u64) {
        let (kind, delivery) = (type_of(&body), Delivery::draw(forger, true));
        let mut payload = serde_json::from_slice::<Value>(&body.content.payload).ok().filter(|_| kind != "body");
        match (&payload, forger.hands.random.below(8)) {
            (None, _) | (_, 0) => body = forger.change("body", &body, &self.receiver).unwrap_or(body),
            (_, 1 | 2) => {}
            (Some(json), _) => payload = forger.change(kind, json, &self.receiver),
        }
        let Some(secret) = view.state.tenant(&body.content.tenant).map(|tenant| &tenant.secret) else { return };
        let step = *forger.hands.random.choose(&[0, 1, 1, 1, 1, MAX_JUMP / 2 - 1, MAX_JUMP - 1]);
        for place in 0..count {
            let mut body = body.clone();
            if let Some(payload) = &payload {
                rewrite(&mut body.content, payload.clone(), place, step);
            }
            let (fed, hash) = (forger.hands.fed, body.content.hash());
            if kind == "change" {
                // The liar has no administrator's key.
                body.signature =
                    Some(TenantSignature::sign(&fed, &hash, &forger.hands.key(&forger.hands.signers()[0])));
            }
            let vote = vote_for(&fed, secret, &body);
            self.push(forger, Leaf::Vote(vote), Some((body, delivery.clone())));
        }
    }

    fn push(&mut self, forger: &mut Forger, leaf: Leaf, body: Option<(Body, Delivery)>) {
        if let Some((tag, body)) = leaf.tag().zip(body) {
            self.bytes += body.0.content.payload.len();
            self.bodies.entry(tag).or_default().push(body);
        }
        let is_second = matches!(&leaf, Leaf::Vote(vote) if self.branch.voted.contains(&vote.tag));
        if !is_second || (!forger.is_careful && forger.wants("double vote")) {
            self.branch.push(leaf);
        }
    }

    fn sign(&mut self, forger: &mut Forger, mut body: NoteBody) {
        (body.size, body.root) = (self.branch.size(), self.branch.root(self.branch.size()).expect("its own size"));
        if body == self.note.body {
            return;
        }
        if forger.wants("checkpoint") {
            let (random, hands) = (forger.stream(), &forger.hands);
            let continues = |json: &Value| {
                let changed: NoteBody = from_json(json)?;
                let fits = (changed.size, changed.root) == (body.size, body.root)
                    && changed.audits.len() + changed.closings.len() <= MAX_KEPT_LINES
                    && changed.grew_from(&self.note.body);
                fits.then(|| hands.sign(changed)).filter(|note| note.verify(&hands.fed, hands.opening()).is_ok())
            };
            if let Some(note) = to_json(&body).and_then(|it| forger.change_json(&it, random, &self.receiver, continues))
            {
                self.note = note;
                return forger.count("checkpoint");
            }
        }
        self.note = forger.hands.sign(body);
    }

    /// The leaves from `from` on, and not beyond `end`, under the latest checkpoint.
    pub fn chunk(&self, forger: &mut Forger, from: u64, end: u64, to: &str) -> Option<LogChunk> {
        self.branch.chunk(self.note.clone(), (from, end), |tag| self.bodies(forger, tag, to).unwrap_or_default())
    }

    /// The bodies of one of the liar's events, as the cloud `to` gets them.
    pub fn bodies(&self, forger: &mut Forger, tag: &Tag, to: &str) -> Option<Vec<PackedBody>> {
        let sent = self.bodies.get(tag)?.iter().filter(|(_, delivery)| delivery.withheld_from.as_deref() != Some(to));
        let pack = |(body, delivery): &(Body, Delivery)| {
            let change = |random| forger.change_json(&to_json(&body.envelope)?, random, to, from_json);
            let mut envelope = delivery.envelope.clone().and_then(change).unwrap_or_else(|| body.envelope.clone());
            if delivery.names_receiver {
                envelope.origin_cloud = CloudId::new(to).expect("a cloud's name");
            }
            if envelope != body.envelope {
                forger.count("envelope");
            }
            PackedBody::of(&Body { envelope, ..body.clone() })
        };
        Some(sent.map(pack).collect())
    }
}

fn type_of(body: &Body) -> &'static str {
    match body.content.key.source() {
        REGISTER => "block",
        MOTIONS => "proposal",
        CHANGES => "change",
        _ => "body",
    }
}

/// Makes the version of a payload for this place in a series, and gives it the id that receivers expect: a number or its hash.
fn rewrite(content: &mut Content, mut payload: Value, place: u64, step: u64) {
    for field in ["time", "at"] {
        if let Some(time) = payload[field].as_u64() {
            payload[field] = json!(time.wrapping_add(place));
        }
    }
    let text = payload.to_string().into_bytes();
    content.payload = canonicalise(&text).unwrap_or(text);
    let id = match content.key.id().parse::<u64>() {
        Ok(number) => number.wrapping_add(place * step).to_string(),
        Err(_) => sha256(&content.payload).to_string(),
    };
    content.key = EventKey::new(content.key.source(), id).expect("digits are an id");
}
