//! A test fixture: three in-memory clouds of one node each, exchanging the same messages as a real federation (chunks
//! under signed notes, bodies, evidence). A twin is a second copy of a cloud with the same keys, used to simulate
//! equivocation.

pub mod ordering;
mod register;
mod replacement;

use std::collections::BTreeMap;
use tercet_core::certificate::TrustBundle;
use tercet_core::command::{Command, Entry, Reply};
use tercet_core::content::{Content, TenantSecret};
use tercet_core::epochs::{self, Opening, SignerSet};
use tercet_core::events::{self, Receipt, Submission};
use tercet_core::evidence::{self, Evidence, Statement};
use tercet_core::fact::Fact;
use tercet_core::genesis::{Genesis, Voter};
use tercet_core::ids::{CloudId, EpochId, EventKey, FedId, NodeId, Tag, TenantId};
use tercet_core::mirrors::{self, ChunkOutcome};
use tercet_core::records::MemoryRecords;
use tercet_core::register::Command::Learn;
use tercet_core::register::RULES;
use tercet_core::rejection::Rejection;
use tercet_core::roots::Roots;
use tercet_core::signature::{Signature, SigningKey};
use tercet_core::state::{Applied, MAX_TESTIMONY, State};
use tercet_core::tenants::{self, Confirm, Tenant, TenantSignature};
use tercet_core::time::{Millis, WallMillis};
use tercet_core::transparency::{Leaf, SignedNote, Verdict};

pub const NAMES: [&str; 3] = ["aws", "azure", "gcp"];
/// The rules of a cloud whose Raft log has adopted none.
pub const FIRST_RULES: u32 = 2;

#[derive(Clone)]
pub struct Cloud {
    pub id: CloudId,
    pub key: SigningKey,
    pub records: MemoryRecords,
    pub index: u64,
    region: String,
}

impl Cloud {
    fn empty(genesis: &Genesis, label: &str, key: SigningKey, region: String) -> (Self, State) {
        let state = State::new(genesis.clone(), id(label), region.clone());
        (Self { id: id(label), key, records: MemoryRecords::default(), index: 0, region }, state)
    }

    fn apply_both_ways(&mut self, state: &mut State, entry: &Entry) -> Applied {
        let whole = |state: &State, mut records: MemoryRecords| {
            records.0.extend(state.hot_rows());
            records
        };
        let mut rows = whole(state, self.records.clone());
        let mut loaded = State::load(state.genesis().clone(), self.id.clone(), self.region.clone(), &rows).unwrap();
        let expected = loaded.apply(self.index, entry, &mut rows).unwrap();
        assert_eq!(state.apply_buffered(self.index, entry, &mut self.records).unwrap(), expected);
        if self.index.is_multiple_of(5) {
            state.write_buffered(&mut self.records);
        }
        assert!(whole(state, self.records.clone()).0 == whole(&loaded, rows).0, "the rows differ after {entry:?}");
        expected
    }
}

/// A cloud's rows, and the note that it signed for them.
#[derive(Clone)]
pub struct Backup {
    pub records: MemoryRecords,
    pub note: SignedNote,
    index: u64,
}

pub struct Clouds {
    pub genesis: Genesis,
    pub fed: FedId,
    /// The root keys in force.
    pub roots: BTreeMap<CloudId, SigningKey>,
    /// The root updates that have been signed.
    pub chain: Roots,
    pub tenant_key: SigningKey,
    pub openings: Vec<Opening>,
    pub signer_sets: Vec<SignerSet>,
    /// The rules that a new, renewed or restored cloud adopts with its first entry.
    rules: u32,
    /// How many openings were lost: another epoch of the same number has other keys.
    forgotten: u8,
    /// Milliseconds that passed beside one for each entry.
    pub passed: u64,
    /// An event whose body no cloud gets from another.
    pub withheld: Option<Tag>,
    /// Whether each cloud loads its state from its rows after every command.
    pub restarts: bool,
    /// Whether each cloud keeps its events in flight in memory, as a node does. Every command is then also applied to a
    /// state that was just loaded, and so has none in flight. Both must give the same reply, facts and rows.
    pub buffers: bool,
    /// By label: the cloud's name, or the name of a twin.
    pub clouds: BTreeMap<String, (Cloud, State)>,
}

pub fn id(name: &str) -> CloudId {
    CloudId::new(name.trim_end_matches("-twin")).expect("a cloud name")
}

fn key(seed: u8) -> SigningKey {
    SigningKey::from_seed(&[seed; 32])
}

pub fn opening(fed: &FedId, root: &SigningKey, cloud: &CloudId, number: u32, node: &SigningKey) -> Opening {
    let node_id = NodeId::new(format!("{cloud}-1")).unwrap();
    let keys = vec![(node_id, node.public())];
    let unsigned = Signature([0; 64]);
    let mut opening = Opening { cloud: cloud.clone(), number, keys, threshold: 1, root_signature: unsigned };
    opening.root_signature = root.sign(&opening.bytes(fed));
    opening
}

impl Default for Clouds {
    fn default() -> Self {
        Self::new([1, 1, 1], 2)
    }
}

impl Clouds {
    /// A new cluster under today's rules.
    pub fn new(weights: [u32; 3], quorum: u32) -> Self {
        Self::create(RULES, weights, quorum)
    }

    /// A cluster as an earlier release ran it, for tests of replay. Its genesis names rules only if they are today's.
    pub fn under_rules(rules: u32) -> Self {
        Self::create(rules, [1, 1, 1], 2)
    }

    fn create(rules: u32, weights: [u32; 3], quorum: u32) -> Self {
        let roots: BTreeMap<CloudId, SigningKey> =
            NAMES.iter().enumerate().map(|(at, name)| (id(name), key(10 + at as u8))).collect();
        let voter = |(at, (cloud, root)): (usize, (&CloudId, &SigningKey))| Voter {
            cloud: cloud.clone(),
            weight: weights[at],
            root_key: root.public(),
        };
        let voters = roots.iter().enumerate().map(voter).collect();
        let genesis = Genesis { voters, quorum, nonce: [7; 32] };
        let genesis = if rules == RULES { genesis.starting_with(RULES) } else { genesis };
        genesis.check().expect("a sound genesis");

        let fed = genesis.fed_id();
        let mut this = Self {
            fed,
            roots,
            chain: Roots::new(&genesis),
            tenant_key: key(99),
            openings: Vec::new(),
            signer_sets: Vec::new(),
            rules,
            forgotten: 0,
            passed: 0,
            withheld: None,
            restarts: false,
            buffers: false,
            clouds: BTreeMap::new(),
            genesis,
        };
        for (at, name) in NAMES.iter().enumerate() {
            let node = key(20 + at as u8);
            this.openings.push(opening(&fed, &this.roots[&id(name)], &id(name), 0, &node));
            this.clouds.insert((*name).to_string(), Cloud::empty(&this.genesis, name, node, format!("{name}-region")));
            this.start_rules(name);
        }

        for (at, name) in NAMES.iter().enumerate() {
            this.must(name, Command::Epochs(epochs::Command::Open(this.openings[at].clone())));
            for opening in this.openings.clone().iter().filter(|opening| opening.cloud != id(name)) {
                this.must(name, Command::Mirrors(mirrors::Command::Introduce(opening.clone())));
            }
        }
        this.put_tenant("shop", Confirm::Auto);
        this.put_tenant("bank", Confirm::Manual);
        this
    }

    /// Clouds under these rules that keep their events in flight in memory.
    pub fn buffering(rules: u32) -> Self {
        let mut clouds = Self { buffers: true, ..Self::under_rules(rules) };
        // The hash is among the rows, which must not depend on what is in memory.
        for name in NAMES {
            clouds.must(name, Command::Replicas(tercet_core::replicas::Command::StartHash));
        }
        clouds
    }

    /// All three clouds adopt newer rules, as does each that is renewed or restored later.
    pub fn adopt(&mut self, rules: u32) {
        self.rules = rules;
        NAMES.iter().for_each(|label| self.start_rules(label));
    }

    fn start_rules(&mut self, label: &str) {
        if self.rules > FIRST_RULES {
            self.must(label, Command::Register(Learn { rules: self.rules }));
        }
    }

    pub fn tenant(&self, name: &str, confirm: Confirm) -> Tenant {
        Tenant {
            id: TenantId::new(name).unwrap(),
            secret: TenantSecret([3; 32]),
            confirm,
            keys: vec![self.tenant_key.public()],
            unsigned: false,
            max_pending: 1000,
        }
    }

    fn put_tenant(&mut self, name: &str, confirm: Confirm) {
        for cloud in NAMES {
            self.must(cloud, Command::Tenants(tenants::Command::Put(self.tenant(name, confirm))));
        }
    }

    pub fn apply(&mut self, label: &str, command: Command) -> (Result<Reply, Rejection>, Vec<Fact>) {
        let (cloud, state) = self.clouds.get_mut(label).unwrap_or_else(|| panic!("no cloud {label}"));
        cloud.index += 1;
        let entry = Entry { at: Millis(cloud.index + self.passed), request_id: None, command };
        let applied = match self.buffers {
            true => cloud.apply_both_ways(state, &entry),
            false => state.apply(cloud.index, &entry, &mut cloud.records).expect("apply does not break"),
        };
        if self.restarts {
            cloud.records.0.extend(state.hot_rows());
            *state = State::load(self.genesis.clone(), cloud.id.clone(), cloud.region.clone(), &cloud.records).unwrap();
        }
        (applied.reply, applied.facts)
    }

    pub fn must(&mut self, label: &str, command: Command) -> Reply {
        self.apply(label, command).0.expect("accepted")
    }

    /// A second copy of a cloud with its keys, under the name and -twin.
    pub fn twin(&mut self, label: &str) {
        let (cloud, state) = &self.clouds[label];
        let mut cloud = Cloud { region: "twin".into(), ..cloud.clone() };
        cloud.records.0.extend(state.hot_rows());
        let state = State::load(self.genesis.clone(), cloud.id.clone(), cloud.region.clone(), &cloud.records).unwrap();
        self.clouds.insert(format!("{label}-twin"), (cloud, state));
    }

    /// Its next epoch, and the fresh key of that.
    fn renewal(&self, label: &str) -> (Opening, SigningKey) {
        let earlier = self.openings.iter().filter(|opening| opening.cloud == id(label));
        let number = earlier.map(|opening| opening.number + 1).fold(self.chain.first_epoch(&id(label)), u32::max);
        let node = key(50 + number as u8 + 10 * self.forgotten);
        (opening(&self.fed, &self.roots[&id(label)], &id(label), number, &node), node)
    }

    /// Whoever renews the cloud does not know of its latest epoch.
    pub fn forget(&mut self, label: &str) {
        let latest = self.openings.iter().rposition(|opening| opening.cloud == id(label)).expect("it has one");
        self.openings.remove(latest);
        self.forgotten += 1;
    }

    /// The cloud loses everything, and comes back with a fresh key, its new epoch not open yet.
    pub fn lose(&mut self, label: &str) {
        let (renewed, node) = self.renewal(label);
        self.clouds.insert(label.to_string(), Cloud::empty(&self.genesis, label, node, "restored".into()));
        self.start_rules(label);
        self.commit_updates(label);
        self.introduce_all(label);
        for (name, confirm) in [("shop", Confirm::Auto), ("bank", Confirm::Manual)] {
            self.must(label, Command::Tenants(tenants::Command::Put(self.tenant(name, confirm))));
        }
        self.openings.push(renewed);
    }

    pub fn back_up(&self, label: &str) -> Backup {
        let (cloud, state) = &self.clouds[label];
        let mut records = cloud.records.clone();
        records.0.extend(state.hot_rows());
        Backup { records, note: self.note(label).expect("its epoch is open"), index: cloud.index }
    }

    /// The backup's cloud loses everything, and begins its next epoch from the backup.
    pub fn restore(&mut self, backup: &Backup) {
        let Backup { mut records, note, index } = backup.clone();
        let id = note.body.origin.cloud.clone();
        let (label, (renewed, key)) = (id.to_string(), self.renewal(id.as_str()));
        let region = "restored".to_owned();
        let mut state = State::load(self.genesis.clone(), id.clone(), region.clone(), &records).unwrap();
        let restored = state.restore_under(&mut records, &note, self.chain.updates(), &renewed);
        restored.unwrap().expect("the note is of this state");
        self.clouds.insert(label.clone(), (Cloud { id, key, records, index, region }, state));
        self.openings.push(renewed);
        self.start_rules(&label);
        self.reopen(&label);
    }

    /// All three lose everything. One is restored and the others are renewed, but nothing is sent yet.
    pub fn restore_all(&mut self, backup: &Backup) {
        for label in NAMES.into_iter().filter(|label| id(label) != backup.note.body.origin.cloud) {
            self.lose(label);
            self.reopen(label);
        }
        self.restore(backup);
        NAMES.iter().for_each(|label| self.introduce_all(label));
    }

    /// The lost cloud opens its new epoch.
    pub fn reopen(&mut self, label: &str) {
        let renewed = self.openings.iter().rev().find(|opening| opening.cloud == id(label)).expect("it was lost");
        self.must(label, Command::Epochs(epochs::Command::Open(renewed.clone())));
        for opening in self.openings.clone() {
            self.must(label, Command::Mirrors(mirrors::Command::Introduce(opening)));
        }
    }

    /// The cloud opens a new epoch with a fresh key and loses nothing.
    pub fn rotate(&mut self, label: &str) {
        let (renewed, node) = self.renewal(label);
        self.openings.push(renewed);
        self.clouds.get_mut(label).expect("a cloud").0.key = node;
        self.reopen(label);
    }

    /// The cloud commits a signer set with a fresh key, or with the one that it has. A twin keeps the old key.
    pub fn rekey(&mut self, label: &str, is_fresh: bool) -> Result<Reply, Rejection> {
        let (cloud, state) = &self.clouds[label];
        let current = state.signer_set().expect("it has an epoch");
        let node = if is_fresh { key(150 + self.signer_sets.len() as u8) } else { cloud.key.clone() };
        let keys = vec![(current.keys[0].0.clone(), node.public())];
        let set = SignerSet::unsigned(id(label), current.epoch, current.serial + 1, keys);
        let set = set.signed_by(&self.fed, &self.roots[&id(label)]);
        let reply = self.apply(label, Command::Epochs(epochs::Command::CommitSigners(set.clone()))).0?;
        self.clouds.get_mut(label).expect("a cloud").0.key = node;
        self.signer_sets.push(set);
        Ok(reply)
    }

    /// The cloud learns every signer set that it may.
    pub fn learn_signers(&mut self, label: &str) {
        for set in self.signer_sets.clone() {
            let may_learn = self.clouds[label].1.may_learn(&set) || self.clouds[label].1.signer_sets().contains(&set);
            assert_eq!(self.apply(label, Command::Epochs(epochs::Command::LearnSigners(set))).0.is_ok(), may_learn);
        }
    }

    pub fn introduce_all(&mut self, label: &str) {
        for opening in self.openings.clone().into_iter().filter(|opening| opening.cloud != id(label)) {
            // Whoever knows another epoch of that number takes no second one.
            let outcome = self.apply(label, Command::Mirrors(mirrors::Command::Introduce(opening))).0;
            assert!(matches!(outcome, Ok(_) | Err(Rejection::BadEpoch(_))), "{outcome:?}");
        }
    }

    pub fn content(&self, tenant: &str, event: &str, payload: &str) -> Content {
        Content {
            tenant: TenantId::new(tenant).unwrap(),
            key: EventKey::new("", event).unwrap(),
            attributes: Vec::new(),
            content_type: "application/json".into(),
            payload: payload.as_bytes().to_vec(),
            supersedes: None,
        }
    }

    pub fn submit(&mut self, label: &str, tenant: &str, event: &str, payload: &str) -> Result<Receipt, Rejection> {
        let content = self.content(tenant, event, payload);
        let signature = Some(TenantSignature::sign(&self.fed, &content.hash(), &self.tenant_key));
        let items = vec![Submission { content, signature }];
        let submit = Command::Events(events::Command::Submit { created_at: WallMillis(1_000), items });
        match self.apply(label, submit).0? {
            Reply::Submitted(mut receipts) => receipts.remove(0),
            other => panic!("unexpected {other:?}"),
        }
    }

    pub fn decide(&mut self, label: &str, event: &str, payload: &str, verdict: Verdict) -> Result<Reply, Rejection> {
        let (tenant, key) = (TenantId::new("bank").unwrap(), EventKey::new("", event).unwrap());
        let content = self.content("bank", event, payload).hash();
        self.apply(label, Command::Events(events::Command::Decide { tenant, key, content, verdict })).0
    }

    /// The cloud's current note under its node's signature.
    pub fn note(&self, label: &str) -> Option<SignedNote> {
        let (cloud, state) = &self.clouds[label];
        let body = state.note_body()?;
        let node = NodeId::new(format!("{}-1", cloud.id)).unwrap();
        let signatures = vec![body.sign(&node, &cloud.key)];
        Some(SignedNote { body, signatures })
    }

    /// Sends a log from where the receiver's mirror ends. `via` serves it: its own log, or its mirror.
    pub fn send_log(&mut self, log: &CloudId, via: &str, to: &str) -> Option<ChunkOutcome> {
        let (from, serving) = (&self.clouds[via], &self.clouds[to].1);
        let note = if from.0.id == *log { self.note(via) } else { from.1.note(log).cloned() }?;
        let epoch = note.body.origin.epoch;
        let have = serving.log_size(log, &epoch).unwrap_or(0);
        let chunk = from.1.log_chunk(&from.0.records, log, have.min(note.body.size), &note).unwrap()?;
        let tail = from
            .1
            .mirror_chunk(&from.0.records, log, &epoch, have)
            .unwrap()
            .filter(|it| it.note != note && !it.leaves.is_empty());
        self.ingest(to, tail.unwrap_or(chunk))
    }

    pub fn ingest(&mut self, to: &str, mut chunk: mirrors::LogChunk) -> Option<ChunkOutcome> {
        // The other bodies then come when they are asked for.
        chunk.bodies.retain(|_| self.withheld.is_none());
        let ingest = mirrors::Command::Ingest { chunks: vec![chunk], bodies: Vec::new() };
        match self.apply(to, Command::Mirrors(ingest)).0 {
            Ok(Reply::Ingested(mut outcomes)) => outcomes.pop(),
            other => panic!("unexpected {other:?}"),
        }
    }

    /// Sends bodies that the receiver misses, and evidence that it does not have.
    pub fn send_rest(&mut self, via: &str, to: &str) -> bool {
        let wanted = |clouds: &Self| clouds.clouds[to].1.missing_bodies(usize::MAX);
        let (missing, size) = (wanted(self), self.clouds[to].1.own_size());
        let (from, state) = &self.clouds[via];
        let sent = Vec::from_iter(missing.iter().copied().filter(|tag| Some(*tag) != self.withheld));
        let mut bodies = state.bodies(&from.records, &sent).unwrap();
        bodies.truncate(1000);
        let proofs = state.evidence(&from.records).unwrap();
        self.must(to, Command::Mirrors(mirrors::Command::Ingest { chunks: Vec::new(), bodies }));
        let mut news = wanted(self) != missing || self.clouds[to].1.own_size() != size;
        for proof in proofs {
            if !self.clouds[to].1.has_evidence(&proof.id()) {
                news = true;
                self.must(to, Command::Evidence(evidence::Command::Accuse(Box::new(proof))));
            }
        }
        news
    }

    /// Everything that `from` has, for `to`: its own log, its mirrors, bodies, evidence, and its message about the register.
    pub fn send(&mut self, from: &str, to: &str) -> bool {
        let mut news = false;
        for log in NAMES.map(id) {
            if log == self.clouds[to].0.id && !self.clouds[to].1.is_recovering() {
                continue;
            }
            // A convicted cloud's log is taken by detour only by who is behind: its own connection may
            // well be up, and bring a history that fits.
            let size = |label: &str| self.clouds[label].1.head(&log).map_or(0, |head| head.size);
            let detour = !self.clouds[to].1.is_flagged(&log) || size(to) < size(from);
            if log != self.clouds[from].0.id && !detour {
                continue;
            }
            let outcome = self.send_log(&log, from, to);
            news |= matches!(outcome, Some(ChunkOutcome::Extended { .. }));
        }
        news |= self.investigate(from, to);
        news |= self.send_past(from, to);
        news |= self.send_retired(from, to);
        for chunk in self.clouds[from].1.stray_notes() {
            let before = self.clouds[to].1.stray_notes();
            self.ingest(to, chunk);
            news |= self.clouds[to].1.stray_notes() != before;
        }
        news |= self.send_testimony(from, to);
        news |= self.send_rest(from, to);
        self.send_message(from, to) || news
    }

    /// Two clouds compare what a third one showed each of them, and prove a fork where they differ.
    pub fn investigate(&mut self, from: &str, to: &str) -> bool {
        let mut proofs = Vec::new();
        for log in NAMES.map(id) {
            let longest = |label: &str| self.clouds[label].1.longest_note(&self.clouds[label].0.records, &log).unwrap();
            let [Some(a), Some(b)] = &[from, to].map(longest) else { continue };
            // Equal roots mean equal leaves.
            let is_comparable = a.body.origin == b.body.origin && a.body.root != b.body.root;
            let held = [from, to].map(|label| self.clouds[label].1.head(&log).unwrap().size);
            let common = if is_comparable { held.into_iter().fold(a.body.size.min(b.body.size), u64::min) } else { 0 };
            let leaf = |label: &str, index| self.leaf(label, &log, index);
            let fork = (0..common).find(|index| leaf(from, *index) != leaf(to, *index));
            let statement = |label: &str, note: &SignedNote, index| {
                let (cloud, state) = &self.clouds[label];
                let proof = state.proof(&cloud.records, &log, index, note.body.size).unwrap().expect("below the note");
                Statement { note: note.clone(), index, leaf: leaf(label, index), proof }
            };
            proofs.extend(fork.map(|at| Evidence::fork_at_index(statement(from, a, at), statement(to, b, at))));
        }
        proofs.retain(|proof| !self.clouds[to].1.has_evidence(&proof.id()));
        for proof in &proofs {
            self.must(to, Command::Evidence(evidence::Command::Accuse(Box::new(proof.clone()))));
        }
        !proofs.is_empty()
    }

    pub fn leaf(&self, label: &str, log: &CloudId, index: u64) -> Leaf {
        let (cloud, state) = &self.clouds[label];
        state.leaf(&cloud.records, log, index).unwrap().expect("below the note")
    }

    /// Logs of closed epochs, for a cloud that must learn its own past again, or what others adopted.
    fn send_past(&mut self, from: &str, to: &str) -> bool {
        let mut news = false;
        for (log, epoch, _, _) in self.clouds[from].1.logs() {
            news |= self.send_closed(&log, &epoch, from, to);
        }
        news
    }

    /// Sends one chunk of a log, if that is a past epoch of another cloud, or one that the receiver has lost.
    pub fn send_closed(&mut self, log: &CloudId, epoch: &EpochId, from: &str, to: &str) -> bool {
        let ((sender, state), (cloud, receiver)) = (&self.clouds[from], &self.clouds[to]);
        let Some(have) = receiver.log_size(log, epoch) else { return false };
        let current = receiver.opening(log).map(|opening| opening.id(&self.fed));
        let lost = *log == cloud.id && receiver.is_recovering();
        let past = *log != cloud.id && current != Some(*epoch);
        if !(lost || past) {
            return false;
        }

        let Some(chunk) = state.mirror_chunk(&sender.records, log, epoch, have).unwrap() else { return false };
        matches!(self.ingest(to, chunk), Some(ChunkOutcome::Extended { .. }))
    }

    pub fn send_testimony(&mut self, from: &str, to: &str) -> bool {
        let knows = |(_, state): &(Cloud, State)| (state.evidence_ids().len(), state.wanted_testimony(MAX_TESTIMONY));
        let (sender, state) = &self.clouds[from];
        let statements = state.testimony(&sender.records, &knows(&self.clouds[to]).1).unwrap();
        let mut news = false;
        for statement in statements {
            let testify = evidence::Command::Testify(Box::new(statement));
            let before = knows(&self.clouds[to]);
            let _ = self.apply(to, Command::Evidence(testify));
            news |= before != knows(&self.clouds[to]);
        }
        news
    }

    /// Lets these talk until nobody has news.
    pub fn exchange(&mut self, labels: &[&str]) {
        for _ in 0..100 {
            let mut news = false;
            for from in labels {
                for to in labels.iter().filter(|to| id(to) != id(from)) {
                    news |= self.send(from, to);
                }
            }
            if !news {
                return;
            }
        }
        panic!("the clouds never fall silent");
    }

    pub fn trust(&self) -> TrustBundle {
        let sets = self.signer_sets.iter().cloned().map(Opening::from);
        TrustBundle::new(
            self.genesis.clone(),
            self.openings.iter().cloned().chain(sets).chain(self.chain.openings()).collect(),
        )
    }

    /// Level, marks and votes of an event as one cloud sees it.
    pub fn show(&self, label: &str, tenant: &str, event: &str) -> String {
        let (cloud, state) = &self.clouds[label];
        let (tenant, key) = (TenantId::new(tenant).unwrap(), EventKey::new("", event).unwrap());
        let Some(view) = state.event(&cloud.records, &tenant, &key).unwrap() else { return "unknown".into() };
        let record = view.record;
        let mut out = format!("{:?}", record.level).to_uppercase();
        let marks = record.marks;
        for (set, name) in [
            (marks.review, "REVIEW"),
            (marks.conflict, "CONFLICT"),
            (marks.dissent, "dissent"),
            (marks.actionable, "actionable"),
        ] {
            if set {
                out += &format!(" {name}");
            }
        }
        let mut votes: Vec<String> = record
            .votes
            .iter()
            .map(|vote| {
                let by: Vec<String> = state.genesis().names(state.audited_by(vote)).map(ToString::to_string).collect();
                let content = view
                    .bodies
                    .iter()
                    .find(|body| {
                        state.tenant(&tenant).unwrap().secret.salted_content(&body.content.hash()) == vote.vote.content
                    })
                    .map_or("?".into(), |body| String::from_utf8_lossy(&body.content.payload).into_owned());
                let verdict = if vote.verdict() == Verdict::Confirm { "confirms" } else { "rejects" };
                format!(
                    "{} {verdict} {content} (audited by {})",
                    vote.cloud,
                    if by.is_empty() { "nobody".into() } else { by.join(", ") }
                )
            })
            .collect();
        votes.sort();
        for vote in votes {
            out += &format!("\n    {vote}");
        }
        out
    }
}
