//! A correct cloud of one node: its state, its clocks, and what its Raft leader proposes of another cloud's input.

use crate::liar::Seen;
use crate::ordering;
use crate::requests::Requests;
use std::collections::BTreeSet;
use tercet_core::command::{Command, Entry, Reply};
use tercet_core::epochs::{self, Offer, Opening, RenewalApproval, SignerSet};
use tercet_core::events::{Body, PackedBody};
use tercet_core::genesis::Genesis;
use tercet_core::ids::{CloudId, Hash, NodeId};
use tercet_core::mirrors::{self, Checked, ChunkOutcome, LogChunk, PeerLimits};
use tercet_core::records::{Fatal, MemoryRecords};
use tercet_core::register::driver::{Input, Message};
use tercet_core::register::link::Block;
use tercet_core::register::{self, motion::DesiredState, motion::Motion};
use tercet_core::rules::{APPROVED_RENEWALS_SINCE, TERMS_SINCE};
use tercet_core::signature::SigningKey;
use tercet_core::state::{Applied, State};
use tercet_core::time::{Millis, WallMillis};
use tercet_core::transparency::{Leaf, NoteBody, SignedNote};
use tercet_core::{codec, wire::sha256};

/// Before rules 12, nodes introduced every epoch below this number without an approval.
const FIRST_RESERVED_EPOCH: u32 = 50;

/// More steps than a cloud takes without a message or the passing of time.
const MAX_STEPS: usize = 100;

/// The wall clock at the start.
const START_MS: u64 = 1_800_000_000_000;

/// Limits that a few steps reach. The jump must leave the legacy protocol room before a handover.
fn limits() -> PeerLimits {
    let mut limits = PeerLimits::default();
    (limits.chunk_leaves, limits.missing_bodies, limits.jump, limits.signer_sets) = (2, 2, 16, 4);
    limits.unbacked_leaves = 256;
    limits
}

#[derive(Clone)]
pub struct Cloud {
    pub state: State,
    pub records: MemoryRecords,
    pub signer: (NodeId, SigningKey),
    pub approval: Option<RenewalApproval>,
    /// The number of applied commands.
    pub index: u64,
    /// The true time, and by how much the Raft log's clock and the wall clock are ahead of it.
    pub now: u64,
    pub log_ahead: i64,
    pub wall_ahead: i64,
    pub requests: Requests,
    /// After a restart, a replica that was not restarted. Both must stay the same.
    replica: Option<Box<(State, MemoryRecords)>>,
    note: Option<SignedNote>,
    /// The hashes of the commands that were offered since the last one that had an effect.
    offered: BTreeSet<Hash>,
    /// The hashes of the valid checkpoints, each with the keys that verified it.
    verified: BTreeSet<Hash>,
}

impl Cloud {
    pub fn new(genesis: &Genesis, id: &CloudId, key: SigningKey, now: u64) -> Self {
        let mut state = State::new(genesis.clone(), id.clone(), "r".into());
        state.set_limits(limits());
        let signer = (NodeId::new(format!("{id}-1")).expect("a valid name"), key);
        Self {
            state,
            records: MemoryRecords::default(),
            signer,
            approval: None,
            index: 0,
            now,
            log_ahead: 0,
            wall_ahead: 0,
            requests: Requests::default(),
            replica: None,
            note: None,
            offered: BTreeSet::new(),
            verified: BTreeSet::new(),
        }
    }

    pub fn id(&self) -> &CloudId {
        self.state.me()
    }

    pub fn clock(&self) -> Millis {
        Millis(self.now.saturating_add_signed(self.log_ahead))
    }

    pub fn wall(&self) -> WallMillis {
        WallMillis((START_MS + self.now).saturating_add_signed(self.wall_ahead))
    }

    pub fn seen(&self) -> Seen<'_> {
        Seen { state: &self.state, records: &self.records, wall: self.wall() }
    }

    pub fn rules(&self) -> Result<u32, Fatal> {
        register::learnt_rules(&self.records)
    }

    pub fn sign(&self, body: NoteBody) -> SignedNote {
        SignedNote { signatures: vec![body.sign(&self.signer.0, &self.signer.1)], body }
    }

    /// The latest checkpoint.
    pub fn note(&mut self) -> Option<SignedNote> {
        let body = self.state.note_body()?;
        if self.note.as_ref().is_none_or(|note| note.body != body) {
            self.note = Some(self.sign(body));
        }
        self.note.clone()
    }

    pub fn restart(&mut self) -> Result<(), Fatal> {
        self.records.0.extend(self.state.hot_rows());
        self.replica = Some(Box::new((self.state.clone(), self.records.clone())));
        let limits = self.state.limits();
        self.state = State::load(self.state.genesis().clone(), self.id().clone(), "r".into(), &self.records)?;
        self.state.set_limits(limits);
        self.requests = Requests::default();
        Ok(())
    }

    pub fn apply(&mut self, command: Command) -> Result<Applied, Fatal> {
        self.index += 1;
        let entry = Entry { at: self.clock(), request_id: None, command };
        let applied = self.state.apply(self.index, &entry, &mut self.records)?;
        if let Some((state, records)) = self.replica.as_deref_mut() {
            let is_same =
                state.apply(self.index, &entry, records)? == applied && state.hot_rows() == self.state.hot_rows();
            if !is_same || records.0 != self.records.0 {
                return Err(Fatal(format!("the replicas of {} differ after one has restarted", self.state.me())));
            }
        }

        let is_silent =
            matches!(entry.command, Command::Register(register::Command::Learn { .. }) | Command::Epochs(_));
        if !applied.facts.is_empty() || (is_silent && applied.reply.is_ok()) {
            self.offered.clear();
        }
        Ok(applied)
    }

    /// Applies another cloud's input, unless it was applied before and nothing has changed since.
    pub fn offer(&mut self, command: Command) -> Result<Option<Reply>, Fatal> {
        let hash = sha256(&codec::encode(&command));
        if self.offered.contains(&hash) {
            return Ok(None);
        }
        let reply = self.apply(command)?.reply;
        self.offered.insert(hash);
        Ok(reply.ok())
    }

    pub fn propose(&mut self, wish: &DesiredState) -> Result<(), Fatal> {
        self.apply(Command::Register(register::Command::Move { at: self.wall(), wishes: vec![wish.clone()] })).map(drop)
    }

    pub fn order(&self, input: Input) -> Command {
        Command::Register(register::Command::Order { at: self.wall(), input: Box::new(input) })
    }

    /// Takes the steps of the ordering protocol that are due, and signs what they decide.
    pub fn work(&mut self) -> Result<(), Fatal> {
        for _ in 0..MAX_STEPS {
            let is_due =
                self.rules()? >= TERMS_SINCE && self.state.register().due().is_some_and(|it| it <= self.clock());
            match ordering::signatures(&self.state, std::slice::from_ref(&self.signer)) {
                Some(signed) => self.apply(self.order(signed))?,
                None if is_due => self.apply(Command::Register(register::Command::Go { at: self.wall() }))?,
                None => return Ok(()),
            };
        }
        Err(Fatal(format!("{} never stops taking steps", self.id())))
    }

    pub fn take_message(&mut self, from: &CloudId, message: &Message) -> Result<(), Fatal> {
        if self.rules()? >= TERMS_SINCE
            && let Some(report) = ordering::report(&self.state, from, message)
        {
            self.apply(self.order(report))?;
        }
        self.work()
    }

    /// Takes root updates, epoch certificates and signer sets that the cloud `by` shows.
    pub fn take_keys(
        &mut self,
        by: &CloudId,
        mut keys: Vec<Opening>,
        approval: Option<&RenewalApproval>,
    ) -> Result<(), Fatal> {
        let known = self.state.trusted_keys();
        keys.retain(|it| !known.contains(it));
        keys.sort_by_key(|it| (!it.is_root_update(), !it.is_epoch(), it.number));
        for keys in keys {
            let set = SignerSet::from(&keys);
            let offer = Offer { by, approval, is_configured: keys.number == 0 };
            let is_unchecked = self.rules()? < APPROVED_RENEWALS_SINCE && keys.number < FIRST_RESERVED_EPOCH;

            let command = match keys.root_update() {
                Some(update) => Command::Epochs(epochs::Command::UpdateRoots(Box::new(update))),
                None if keys.is_epoch() && (is_unchecked || self.state.takes_epoch(&keys, offer)) => {
                    Command::Mirrors(mirrors::Command::Introduce(keys))
                }
                None if !keys.is_epoch() && self.state.takes_signer_set(&set, by) => {
                    Command::Epochs(epochs::Command::LearnSigners(set))
                }
                None => continue,
            };
            self.offer(command)?;
        }
        Ok(())
    }

    /// Whether a signer set that this cloud knows has signed a checkpoint.
    pub fn verifies(&mut self, note: &SignedNote) -> bool {
        let keys = self.state.keys_of(note);
        let hash = sha256(&codec::encode(&(note, &keys)));
        let is_valid = self.verified.contains(&hash) || note.verify_trusted(self.state.roots().fed_id(), &keys).is_ok();
        self.verified.extend(is_valid.then_some(hash));
        is_valid
    }

    /// Takes a chunk, and returns whether it fits the mirror.
    pub fn take_chunk(&mut self, from: &CloudId, chunk: LogChunk) -> Result<bool, Fatal> {
        if self.state.keys_for(&chunk).is_err() || !self.verifies(&chunk.note) {
            return Ok(true);
        }
        match self.state.check_chunk(&self.records, from, chunk)? {
            Checked::Good(mut chunk) => {
                self.requests.note_holder(&chunk.cloud, chunk.leaves.iter().filter_map(Leaf::tag));
                chunk.bodies = self.admitted(from, std::mem::take(&mut chunk.bodies))?;
                let bodies = if chunk.leaves.is_empty() { std::mem::take(&mut chunk.bodies) } else { Vec::new() };
                let reply = self.offer(ingest(vec![*chunk], bodies))?;
                Ok(reply != Some(Reply::Ingested(vec![ChunkOutcome::Mismatch])))
            }
            Checked::Contradiction(note) => self.take_note(*note).map(|()| false),
            _ => Ok(true),
        }
    }

    /// Takes a checkpoint that came without leaves.
    pub fn take_note(&mut self, note: SignedNote) -> Result<(), Fatal> {
        let is_held = self.state.stray_notes().iter().any(|chunk| chunk.note.body == note.body);
        if !is_held && self.verifies(&note) {
            self.offer(ingest(vec![LogChunk::of_note(note)], Vec::new()))?;
        }
        Ok(())
    }

    pub fn take_bodies(&mut self, from: &CloudId, bodies: Vec<PackedBody>) -> Result<(), Fatal> {
        let bodies = self.admitted(from, bodies)?;
        if !bodies.is_empty() {
            self.offer(ingest(Vec::new(), bodies))?;
        }
        Ok(())
    }

    fn admitted(&self, from: &CloudId, bodies: Vec<PackedBody>) -> Result<Vec<PackedBody>, Fatal> {
        let mut admitted = Vec::new();
        for packed in bodies {
            if self.admits(from, &packed.unpack()?)? {
                admitted.push(packed);
            }
        }
        Ok(admitted)
    }

    /// The liar forges no user's signature, so only the checks of the register's events remain.
    fn admits(&self, from: &CloudId, Body { content, signature, .. }: &Body) -> Result<bool, Fatal> {
        let (state, records) = (&self.state, &self.records);
        let Some(tenant) = state.tenant(&content.tenant).filter(|it| it.id.is_reserved()) else { return Ok(true) };
        if let Some(signature) = signature {
            let is_known = register::admits(records, state.genesis(), content, signature.key())?.is_ok();
            return Ok(is_known || state.quorum_voted_on(records, content)?);
        }
        // A convicted cloud has no budget for bodies that no other cloud voted for.
        if state.is_frozen(from) {
            let salted = tenant.secret.salted_content(&content.hash());
            let record = state.tag(&tenant.id, &content.key).map_or(Ok(None), |tag| state.record_of(records, &tag))?;
            if !record.iter().flat_map(|it| &it.votes).any(|it| it.cloud != *from && it.vote.content == salted) {
                return Ok(false);
            }
        }
        Ok(Motion::read(content).is_some() || Block::read(content).is_some())
    }
}

pub fn ingest(chunks: Vec<LogChunk>, bodies: Vec<PackedBody>) -> Command {
    Command::Mirrors(mirrors::Command::Ingest { chunks, bodies })
}
