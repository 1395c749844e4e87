//! Carries out the liar's acts. It reads both correct clouds' states, and signs with its own keys alone, unless an act
//! says that the operator signs too. The search and the simulation deliver what it has made.

use crate::forger::{Branch, vote_for};
use crate::leader::{self, Orders};
use crate::steps::{
    Act, Age, Burst, Claim, Dissent, How, Number, Parent, Past, Renewal, Sets, Subject, To, Twist, Votes, Whose,
};
use std::collections::BTreeMap;
use tercet_core::change::Operation;
use tercet_core::codec;
use tercet_core::content::{Content, Envelope};
use tercet_core::epochs::{Closing, MAX_EPOCHS, Opening, RenewalApproval, SignerSet};
use tercet_core::events::{Body, EventRecord, MAX_CONTENTS, PackedBody};
use tercet_core::evidence::{Evidence, Statement};
use tercet_core::ids::{CloudId, EventKey, FedId, Hash, NodeId, Tag, TenantId};
use tercet_core::mirrors::LogChunk;
use tercet_core::records::Records;
use tercet_core::register::link::{self, Block, Place, Results};
use tercet_core::register::motion::Motion;
use tercet_core::register::{self, LINKS, MOTIONS, REGISTER};
use tercet_core::signature::{Signature, SigningKey};
use tercet_core::state::State;
use tercet_core::time::WallMillis;
use tercet_core::transparency::{Audit, Leaf, NoteBody, Open, Predecessor, SignedNote, Verdict, Vote, empty_root};
use tercet_core::wire::sha256;

/// The liar looks at so many of a cloud's latest leaves and events.
const RECENT: u64 = 48;
/// The liar invents nothing once it has invented so many leaves.
const MAX_INVENTED: u64 = 400;
/// The longest burst.
const MAX_BURST: u64 = 150;
/// The liar remembers so many of its checkpoints.
const MAX_SIGNED: usize = 16;
const RANGE: u64 = 1 << 32;
pub(crate) const JUNK: Hash = Hash([0xEE; 32]);

/// A correct cloud, as the liar sees it.
#[derive(Clone, Copy)]
pub struct Seen<'a> {
    pub state: &'a State,
    pub records: &'a dyn Records,
    pub wall: WallMillis,
}

/// The log and the keys that one receiver is shown.
#[derive(Clone)]
pub struct Face {
    pub branch: Branch,
    /// The epoch certificates and signer sets that the liar has made. The last of them signs.
    pub keys: Vec<Opening>,
    pub approval: Option<RenewalApproval>,
    /// Checkpoints that it sends after the latest.
    pub earlier: Vec<SignedNote>,
    /// Evidence against itself that it sends, each with the body that its votes name.
    pub evidence: Vec<(Evidence, Option<PackedBody>)>,
    /// Its answer to a request for testimony, which it holds back until it has sent that evidence.
    pub testimony: Option<Statement>,
    pub orders: Orders,
    note: NoteBody,
    signers: Signers,
    /// Its checkpoint after each act, sent or not, oldest first.
    signed: Vec<(NoteBody, Signers)>,
    pub epoch: u32,
    serial: u32,
    bodies: BTreeMap<Tag, Vec<PackedBody>>,
    latest_block: Option<(Place, Block)>,
    invented: u64,
}

#[derive(Clone)]
pub struct Liar {
    pub faces: [Face; 2],
    /// Whether the receivers get different branches.
    is_forked: bool,
    roots: Roots,
}

type Signers = Vec<(NodeId, SigningKey)>;

/// All clouds' root keys, as the operator has them.
pub type Roots = BTreeMap<CloudId, SigningKey>;

/// A key that follows from its name.
pub fn key(name: &str) -> SigningKey {
    SigningKey::from_seed(&sha256(name.as_bytes()).0)
}

/// The certificate of an epoch with one node.
pub fn certify(
    fed: &FedId,
    root: &SigningKey,
    (cloud, number): (&CloudId, u32),
    node: (&NodeId, &SigningKey),
) -> Opening {
    let keys = vec![(node.0.clone(), node.1.public())];
    let opening = Opening { cloud: cloud.clone(), number, keys, threshold: 1, root_signature: Signature([0; 64]) };
    Opening { root_signature: root.sign(&opening.bytes(fed)), ..opening }
}

/// The operator's approval of all epochs of a cloud among these keys.
pub fn approve(fed: &FedId, roots: &Roots, cloud: &CloudId, keys: &[Opening]) -> RenewalApproval {
    let mut approval = RenewalApproval::unsigned(fed, cloud, keys);
    roots.iter().for_each(|(by, root)| approval.sign(fed, by, root));
    approval
}

/// The key of the users' event with this number.
pub fn event_key(number: u64) -> EventKey {
    EventKey::new("", format!("e{number}")).expect("a valid key")
}

fn links() -> TenantId {
    TenantId::new(LINKS).expect("a valid name")
}

impl Liar {
    /// Takes over a cloud, with the keys of the nodes that sign for it.
    pub fn new(own: Seen<'_>, signers: Signers, roots: Roots) -> Option<Self> {
        let (note, set) = (own.state.note_body()?, own.state.signer_set()?);
        let mut branch = Branch::default();
        for index in 0..note.size {
            branch.push(own.state.leaf(own.records, own.state.me(), index).ok()??);
        }
        let (approval, earlier, evidence, bodies, latest_block, invented) = Default::default();
        let keys = Vec::from_iter(own.state.trusted_keys().into_iter().filter(|it| it.cloud == set.cloud));
        let face = Face {
            branch,
            keys,
            approval,
            earlier,
            evidence,
            testimony: None,
            orders: Orders::default(),
            note,
            signers,
            signed: Vec::new(),
            epoch: set.epoch,
            serial: set.serial,
            bodies,
            latest_block,
            invented,
        };
        Some(Self { faces: [face.clone(), face], is_forked: false, roots })
    }

    /// Changes what the receivers are shown. Without a fork, the other cloud gets it with the next lie that it is told.
    pub fn act(&mut self, act: Act, to: To, how: How, clouds: [Seen<'_>; 2]) {
        if matches!(act, Act::Renew(_, Past::Adopting)) {
            self.act(Act::Echo(Votes::All, Whose::Both), To::Both, How::Later, clouds);
        }
        for face in &mut self.faces {
            face.earlier.clear();
            face.evidence.clear();
            face.testimony = None;
        }
        let has_own_keys = matches!(act, Act::Renew(..) | Act::Signers(_)) && to != To::Both;
        self.is_forked |= how == How::Forked || has_own_keys;
        for side in to.sides() {
            let (seen, peer) = (clouds[side], clouds[1 - side]);
            let is_repeated = !self.is_forked && to == To::Both && side == 1;
            if act == Act::Join {
                self.faces[side] = self.faces[1 - side].clone();
                self.is_forked = false;
            } else if !is_repeated || matches!(act, Act::Serve | Act::Bridge | Act::Echo(..) | Act::Audit(..)) {
                let mut hand = Hand { face: &mut self.faces[side], roots: &self.roots, seen, peer, side };
                // An act that finds nothing to work on does nothing.
                let _ = hand.act(act);
                if how == How::Cut {
                    let tag = hand.invent_tag();
                    hand.face.branch.push(Leaf::Held { config: 0, tag });
                }
                hand.face.remember_checkpoint();
            }

            // Statements are in no log, so each receiver always gets its own.
            self.faces[side].order(act, side, [seen, peer]);
            if !self.is_forked {
                let orders = std::mem::take(&mut self.faces[1 - side].orders);
                self.faces[1 - side] = Face { orders, ..self.faces[side].clone() };
            }
        }
    }
}

impl Face {
    pub fn note(&self) -> SignedNote {
        self.sign(self.note_body())
    }

    fn note_body(&self) -> NoteBody {
        let (size, root) = self.branch.head();
        NoteBody { size, root, ..self.note.clone() }
    }

    fn sign(&self, body: NoteBody) -> SignedNote {
        sign(body, &self.signers)
    }

    fn order(&mut self, act: Act, side: usize, clouds: [Seen<'_>; 2]) {
        let mut sets = self.keys.iter().filter(|keys| !keys.is_root_update()).map(SignerSet::from);
        if let Some(set) = sets.rfind(|set| (set.epoch, set.serial) == (self.epoch, self.serial)) {
            self.orders.act(act, side, clouds, ((self.note.origin.epoch, &set), &self.signers));
        }
    }

    fn remember_checkpoint(&mut self) {
        let body = self.note_body();
        if self.signed.last().is_none_or(|(last, _)| *last != body) {
            self.signed.push((body, self.signers.clone()));
        }
        if self.signed.len() > MAX_SIGNED {
            self.signed.remove(0);
        }
    }

    /// The rest of the log for a cloud that holds `have` leaves of it.
    pub fn chunk(&self, have: u64, how: How) -> Option<LogChunk> {
        let end = self.branch.size() - u64::from(how == How::Cut);
        let bodies = |tag: &Tag| if how == How::Bare { Vec::new() } else { self.bodies(tag) };
        self.branch.chunk(self.note(), (have.min(end), end), bodies)
    }

    pub fn bodies(&self, tag: &Tag) -> Vec<PackedBody> {
        self.bodies.get(tag).cloned().unwrap_or_default()
    }

    pub fn origin(&self) -> &tercet_core::transparency::Origin {
        &self.note.origin
    }
}

fn sign(body: NoteBody, signers: &Signers) -> SignedNote {
    SignedNote { signatures: signers.iter().map(|(node, key)| body.sign(node, key)).collect(), body }
}

impl Seen<'_> {
    /// The latest votes of this cloud, with the source of each event if it is one of the register's blocks or proposals.
    fn votes(&self) -> Vec<(Vote, Option<EventKey>)> {
        let size = self.state.own_size();
        let vote = |index| {
            let Leaf::Vote(vote) = self.state.leaf(self.records, self.state.me(), index).ok()?? else { return None };
            let (tenant, key) = self.state.record_of(self.records, &vote.tag).ok()??.key?;
            Some((vote, (tenant.as_str() == LINKS).then_some(key)))
        };
        (size.saturating_sub(RECENT)..size).filter_map(vote).collect()
    }

    /// The legacy block of this cloud's latest vote.
    pub(crate) fn voted(&self) -> Option<Place> {
        let (vote, number) = self.votes().into_iter().rev().find_map(|(vote, key)| Some((vote, number_of(&key)?)))?;
        self.place_of(&vote, number)
    }

    /// The changes in the blocks that this cloud has voted for or accepted lately.
    pub(crate) fn voted_changes(&self) -> Vec<Hash> {
        let places = self.votes().into_iter().filter_map(|(vote, key)| self.place_of(&vote, number_of(&key)?));
        let legacy = places.filter_map(|place| self.block(place)).flat_map(|(_, block)| block.changes);
        legacy.chain(leader::accepted_items(*self)).collect()
    }

    fn place_of(&self, vote: &Vote, number: u64) -> Option<Place> {
        let secret = &self.state.tenant(&links())?.secret;
        let contents = self.state.record_of(self.records, &vote.tag).ok()??.contents;
        Some(Place { number, link: contents.into_iter().find(|it| secret.salted_content(it) == vote.content)? })
    }

    /// The ids of the latest proposals that this cloud holds.
    pub(crate) fn proposals(&self) -> Vec<Hash> {
        let keys = self.events(&links()).filter_map(|record| record.key).filter(|it| it.1.source() == MOTIONS);
        keys.filter_map(|(_, key)| key.id().parse().ok()).collect()
    }

    fn events(&self, tenant: &TenantId) -> impl Iterator<Item = EventRecord> + use<> {
        let after = self.state.last_seq().saturating_sub(RECENT);
        self.state.events(self.records, tenant, after, usize::MAX).into_iter().flatten().map(|(_, record)| record)
    }

    fn block(&self, place: Place) -> Option<(Place, Block)> {
        Some((place, register::link_at(self.records, &place).ok()??))
    }
}

fn number_of(key: &Option<EventKey>) -> Option<u64> {
    key.as_ref().filter(|key| key.source() == REGISTER)?.id().parse().ok()
}

/// One act for one receiver.
struct Hand<'a> {
    face: &'a mut Face,
    roots: &'a Roots,
    seen: Seen<'a>,
    peer: Seen<'a>,
    side: usize,
}

impl<'a> Hand<'a> {
    fn act(&mut self, act: Act) -> Option<()> {
        match act {
            Act::Serve | Act::Bridge => {
                self.echo(Votes::All, self.seen);
                return self.act(Act::Audit(Claim::True, Whose::Both));
            }
            Act::Echo(votes, whose) => self.logs(whose).for_each(|of| self.echo(votes, of)),
            Act::Audit(claim, whose) => self.logs(whose).for_each(|of| _ = self.audit(claim, of)),
            Act::Close(claim) => self.close(claim)?,
            Act::Renew(renewal, past) => self.renew(renewal, past)?,
            Act::Signers(sets) => self.add_signers(sets),
            Act::Recall(age) => self.recall(age),
            Act::Relay(_) | Act::Join | Act::Supply | Act::Offer(..) | Act::Accept(_) | Act::Complain => {}
            _ if self.face.invented > MAX_INVENTED => {}
            Act::Block(number, parent, twist) => {
                let link = self.link(parent, twist)?;
                self.write_block(self.number(number, link.parent.number)?, link)?;
            }
            Act::Burst(burst) => self.burst(burst)?,
            Act::Dissent(dissent) => self.dissent(dissent)?,
            Act::Motion(subject, date) => {
                let name = if subject == Subject::Liar { &self.face.note.origin.cloud } else { self.peer.state.me() };
                let offset = [0, 86_400_000, -3_600_000][date as usize];
                self.propose("outage", name.to_string(), self.seen.wall.0.saturating_add_signed(offset))?;
            }
        }
        Some(())
    }

    fn logs(&self, whose: Whose) -> impl Iterator<Item = Seen<'a>> + use<'a> {
        [(whose != Whose::Peer).then_some(self.seen), (whose != Whose::Own).then_some(self.peer)].into_iter().flatten()
    }

    /// Appends a vote, unless that would be a second one on its event.
    fn vote(&mut self, vote: Vote) {
        if !self.face.branch.voted.contains(&vote.tag) {
            self.face.branch.push(Leaf::Vote(vote));
        }
    }

    fn echo(&mut self, votes: Votes, of: Seen<'_>) {
        let mut all = of.votes();
        all.retain(|(_, key)| match votes {
            Votes::All => true,
            Votes::Blocks | Votes::Latest => number_of(key).is_some(),
            Votes::Proposals => key.as_ref().is_some_and(|key| key.source() == MOTIONS),
            Votes::Events => key.is_none(),
        });
        let first = if votes == Votes::Latest { all.len().saturating_sub(1) } else { 0 };
        for (mut vote, key) in all.split_off(first) {
            let record = of.state.record_of(of.records, &vote.tag).ok().flatten();
            if let Some(number) = number_of(&key).filter(|_| record.is_some_and(|it| of.state.has_retired_vote(&it))) {
                vote.envelope = stated(number);
            }
            if let Ok(bodies) = of.state.bodies(of.records, &[vote.tag]) {
                self.face.bodies.entry(vote.tag).or_insert(bodies);
            }
            self.vote(vote);
        }
    }

    /// An audit that goes back would convict the liar, so only an absent one does.
    fn audit(&mut self, claim: Claim, of: Seen<'_>) -> Option<()> {
        let head = of.state.head(of.state.me()).filter(|head| head.size > 0)?;
        let audits = &mut self.face.note.audits;
        let before = audits.iter().position(|it| it.epoch == head.epoch).map(|at| audits.remove(at));
        let (size, root) = match claim {
            Claim::Absent => return None,
            Claim::Stale => (head.size - 1, of.state.root_at(of.records, &head.cloud, head.size - 1).ok()??),
            _ => misstate(claim, (head.size, head.root)),
        };
        audits.push(before.filter(|it| it.size >= size).unwrap_or(Audit {
            cloud: head.cloud,
            epoch: head.epoch,
            size,
            root,
        }));
        audits.sort_by(|a, b| (&a.cloud, a.epoch).cmp(&(&b.cloud, b.epoch)));
        Some(())
    }

    /// Closes the epochs that a correct cloud has closed. If there are none, it closes the receiver's current one.
    fn close(&mut self, claim: Claim) -> Option<()> {
        let mut closed = [self.seen.state.note_body()?.closings, self.peer.state.note_body()?.closings].concat();
        closed.retain(|it| it.cloud != self.face.note.origin.cloud);
        if closed.is_empty() {
            let head = self.seen.state.head(self.seen.state.me())?;
            closed.push(Closing { cloud: head.cloud, epoch: head.epoch, size: head.size, root: head.root });
        }
        let closings = &mut self.face.note.closings;
        for closing in closed {
            let (size, root) = misstate(claim, (closing.size, closing.root));
            if closings.iter().all(|it| it.epoch != closing.epoch) {
                closings.push(Closing { size, root, ..closing });
            }
        }
        closings.retain(|_| claim != Claim::Absent);
        Some(())
    }

    fn link(&self, parent: Parent, twist: Twist) -> Option<Block> {
        let (seen, register) = (self.seen, self.seen.state.register());
        let head = seen.block(register.head().place)?;
        let (place, parent) = match parent {
            Parent::Head => head,
            Parent::Voted => seen.block(seen.voted()?)?,
            Parent::Below => seen.block(head.1.parent)?,
            Parent::Own => self.face.latest_block.clone()?,
            Parent::Missing => (Place { link: JUNK, ..head.0 }, head.1),
        };
        // Each branch gets another block.
        let time = WallMillis(seen.wall.0.max(parent.time.0) + self.side as u64);
        let changes = register.waiting_ids().copied().collect();
        let mut link = Block {
            changes,
            height: parent.height + 1,
            parent: place,
            results: Results::default(),
            sealed: parent.sealed.max(register.sealed()),
            time,
            ..parent
        };
        match twist {
            Twist::Plain => {}
            Twist::Empty => link.changes.clear(),
            Twist::Reversed => link.changes.reverse(),
            Twist::Proposals | Twist::Old => {
                link.changes = seen.proposals();
                link.time = if twist == Twist::Old { parent.time } else { time };
            }
            Twist::Unknown => link.changes.push(JUNK),
            Twist::Results => link.results = register.head().results,
            Twist::Wrong => link.results = Results { hash: JUNK, ..register.head().results },
            Twist::Sealed => link.sealed = parent.sealed,
            Twist::Early => link.time = WallMillis(seen.wall.0 + 299_000),
            Twist::Rules => link.rules = register::RULES,
        }
        Some(link)
    }

    /// The first number of the receiver's current range.
    fn floor(&self) -> u64 {
        let state = self.seen.state;
        state.genesis().clouds().filter_map(|cloud| state.opening(cloud)).map(|it| u64::from(it.number) * RANGE).sum()
    }

    fn number(&self, number: Number, parent: u64) -> Option<u64> {
        let (base, voted) = (parent.max(self.floor()), self.seen.voted().unwrap_or_default().number);
        let from = match number {
            Number::Next => base.max(voted) + 1,
            Number::Range => self.floor() + RANGE + 1,
            Number::Same => return Some(voted.max(parent + 1)),
            Number::Last => base + self.seen.state.limits().jump,
            Number::Beyond => base + self.seen.state.limits().jump + 1,
        };
        let tag = |number| self.seen.state.tag(&links(), &link::key(number));
        (from..).find(|number| tag(*number).is_none_or(|tag| !self.face.branch.voted.contains(&tag)))
    }

    fn write_block(&mut self, number: u64, link: Block) -> Option<()> {
        let content = link.content(number);
        self.face.latest_block = Some((Place { number, link: content.hash() }, link));
        self.write(content)
    }

    /// Writes a block even if this branch has a vote on its number.
    fn write_again(&mut self, number: u64, link: Block) -> Option<()> {
        self.face.branch.voted.remove(&self.seen.state.tag(&links(), &link::key(number))?);
        self.write_block(number, link)
    }

    /// Invents an event of the register, with the vote for it.
    fn invent(&mut self, content: Content) -> Option<(Vote, PackedBody)> {
        let origin = &self.face.note.origin;
        let (origin_cloud, created_at) = (origin.cloud.clone(), self.seen.wall);
        let envelope = Envelope { origin_cloud, logical_clock: 1, region: "r".into(), created_at };
        let body = Body { envelope, content, signature: None };
        let vote = vote_for(&origin.fed, &self.seen.state.tenant(&links())?.secret, &body);
        self.face.invented += 1;
        Some((vote, PackedBody::of(&body)))
    }

    fn write(&mut self, content: Content) -> Option<()> {
        let (vote, body) = self.invent(content)?;
        self.face.bodies.entry(vote.tag).or_default().push(body);
        self.vote(vote);
        Some(())
    }

    /// Votes for a content in two branches that it shows only as evidence against itself.
    fn prove_fork(&mut self, content: Content) -> Option<()> {
        let (vote, body) = self.invent(content)?;
        let statement = |vote| {
            let (mut branch, leaf) = (self.face.branch.clone(), Leaf::Vote(vote));
            branch.push(leaf.clone());

            let (size, root) = branch.head();
            let note = self.face.sign(NoteBody { size, root, ..self.face.note.clone() });
            Some(Statement { note, index: size - 1, leaf, proof: branch.proof(size - 1, size)? })
        };

        let evidence = Evidence::fork_at_index(statement(vote.clone())?, statement(Vote { envelope: JUNK, ..vote })?);
        self.face.evidence.push((evidence, Some(body)));
        Some(())
    }

    /// Testifies to a vote in a branch that no cloud has audited, and proves that fork.
    fn testify(&mut self, vote: Vote) -> Option<()> {
        let (oldest, signers) = self.face.signed.first()?;
        let statement = |vote| {
            let leaf = Leaf::Vote(vote);
            let mut branch = Branch::default();
            branch.push(leaf.clone());

            let (size, root) = branch.head();
            let note = sign(NoteBody { size, root, ..oldest.clone() }, signers);
            Statement { note, index: 0, leaf, proof: Vec::new() }
        };

        let evidence = Evidence::fork_at_size(statement(vote.clone()).note, statement(blind(vote.tag)).note);
        self.face.testimony = Some(statement(vote));
        self.face.evidence.push((evidence, None));
        Some(())
    }

    fn propose(&mut self, kind: &str, name: String, at: u64) -> Option<()> {
        let spec = serde_json::from_str(r#"{"health":"down"}"#).ok();
        let operation = Operation { kind: kind.into(), name, replaces: None, spec };
        self.write(Motion { at: WallMillis(at), operation, why: self.face.invented.to_string() }.content()?)
    }

    fn invent_tag(&mut self) -> Tag {
        self.face.invented += 1;
        Tag(sha256(format!("{} {}", self.side, self.face.invented).as_bytes()).0)
    }

    /// Appends more than the list that the leaves go into can hold.
    fn burst(&mut self, burst: Burst) -> Option<()> {
        let limits = self.seen.state.limits();
        let count = match burst {
            Burst::Checkpoints => 12,
            Burst::Forks => MAX_CONTENTS as u64,
            _ => 3 * limits.missing_bodies.min(MAX_BURST as usize) as u64 + 1,
        };
        let (link, now) = (self.link(Parent::Head, Twist::Empty)?, self.seen.wall.0);
        let first = self.number(Number::Next, link.parent.number)?;
        let rival = |at: u64| Block { time: WallMillis(link.time.0 + 2 * at), ..link.clone() };

        for at in 0..count.min(MAX_BURST) {
            let tag = self.invent_tag();
            match burst {
                Burst::Votes => self.vote(blind(tag)),
                Burst::Held => self.face.branch.push(Leaf::Held { config: 0, tag }),
                Burst::Checkpoints => _ = self.sign_earlier([self.seen.state.own_size().checked_sub(at)?, 1 + at]),
                Burst::Proposals => self.propose("nothing", tag.to_string(), now)?,
                Burst::Twins => self.write_again(first, rival(at))?,
                Burst::Forks => self.prove_fork(rival(at).content(first))?,
            }
        }
        Some(())
    }

    /// Signs a checkpoint with true audits of these sizes.
    fn sign_earlier(&mut self, sizes: [u64; 2]) -> Option<()> {
        let mut body = NoteBody { audits: Vec::new(), ..self.face.note_body() };
        for (of, size) in [self.seen, self.peer].into_iter().zip(sizes) {
            let (head, root) =
                (of.state.head(of.state.me())?, of.state.root_at(of.records, of.state.me(), size).ok()??);
            body.audits.push(Audit { cloud: head.cloud, epoch: head.epoch, size, root });
        }
        body.audits.sort_by(|a, b| a.cloud.cmp(&b.cloud));
        self.face.earlier.push(self.face.sign(body));
        Some(())
    }

    fn recall(&mut self, age: Age) {
        let is_unaudited = |body: &NoteBody| {
            let audited = self.seen.state.note_in(&body.origin.cloud, &body.origin.epoch);
            audited.is_none_or(|note| note.body.size < body.size)
        };
        let chosen = self.face.signed.iter().filter(|(body, _)| age == Age::All || is_unaudited(body));
        let chosen = chosen.take(if age == Age::All { MAX_SIGNED } else { 1 });
        self.face.earlier = chosen.map(|(body, signers)| sign(body.clone(), signers)).collect();
    }

    fn dissent(&mut self, dissent: Dissent) -> Option<()> {
        let (tenant, votes) = (&self.seen.state.tenants().first()?.id, self.seen.votes());
        let count = self.seen.events(tenant).chain(self.peer.events(tenant)).count() as u64;
        let mut events = votes.iter().filter(|(_, key)| key.is_none()).map(|(vote, _)| vote.clone());
        match dissent {
            Dissent::Other => events.for_each(|vote| self.vote(blind(vote.tag))),
            Dissent::Reject => events.for_each(|vote| self.vote(Vote { verdict: Verdict::RejectOperator, ..vote })),
            Dissent::Held => events.for_each(|Vote { tag, .. }| self.face.branch.push(Leaf::Held { config: 1, tag })),
            Dissent::Future => (0..count + 2)
                .try_for_each(|at| self.seen.state.tag(tenant, &event_key(at)).map(|tag| self.vote(blind(tag))))?,
            Dissent::Twice => {
                let (vote, _) = votes.last()?;
                self.vote(vote.clone());
                self.face.invented += 1;
                self.face.branch.push(Leaf::Vote(blind(vote.tag)));
            }
            Dissent::Again => {
                let tags = Vec::from_iter(self.peer.events(tenant).map(|record| record.tag));
                for (vote, _) in self.peer.votes().into_iter().filter(|(vote, _)| tags.contains(&vote.tag)) {
                    self.face.invented += 1;
                    self.face.branch.push(Leaf::Vote(vote));
                }
            }
            Dissent::Invented => {
                let tag = self.invent_tag();
                self.vote(blind(tag));
            }
            Dissent::Testimony => self.testify(events.next_back()?)?,
        }
        Some(())
    }

    /// Votes for another content than in this vote: that of a correct cloud, if one differs.
    fn contradict(&mut self, vote: &Vote) {
        let mut theirs = self.logs(Whose::Both).flat_map(|of| of.votes()).map(|(theirs, _)| theirs);
        let other = theirs.find(|it| it.tag == vote.tag && it.content != vote.content);
        self.face.branch.push(Leaf::Vote(other.unwrap_or(Vote { content: sha256(&vote.content.0), ..vote.clone() })));
    }

    /// Gives the first of its signers a new key, which differs between the receivers.
    fn next_key(&mut self, is_last: bool) -> (NodeId, SigningKey) {
        let name = format!("forged {} {} {}", self.face.epoch, self.face.serial, if is_last { self.side } else { 2 });
        self.face.signers = vec![(self.face.signers[0].0.clone(), key(&name))];
        self.face.signers[0].clone()
    }

    fn renew(&mut self, renewal: Renewal, past: Past) -> Option<()> {
        let origin = self.face.note.origin.clone();
        // The operator would not approve an epoch that follows one which no cloud has.
        let is_approved = renewal == Renewal::Approved;
        (!is_approved || self.logs(Whose::Both).any(|it| it.state.opening_of(&origin.epoch).is_some())).then_some(())?;

        let mut size = self.face.branch.size();
        if past == Past::Voiding {
            size = size.min(self.seen.state.log_size(&origin.cloud, &origin.epoch)?);
        }
        let predecessor = Some(Predecessor { epoch: origin.epoch, size, root: self.face.branch.root(size)? });
        let last = if renewal == Renewal::All { MAX_EPOCHS - 1 } else { self.face.epoch + 1 };
        (self.face.epoch < last && last < MAX_EPOCHS).then_some(())?;

        while self.face.epoch < last {
            (self.face.epoch, self.face.serial) = (self.face.epoch + 1, 0);
            // The operator signs only one certificate of each number.
            let (node, key) = self.next_key(renewal == Renewal::Next);
            self.face.keys.push(certify(
                &origin.fed,
                &self.roots[&origin.cloud],
                (&origin.cloud, self.face.epoch),
                (&node, &key),
            ));
        }

        if is_approved {
            self.face.approval = Some(approve(&origin.fed, self.roots, &origin.cloud, &self.face.keys));
        }
        let opening = self.face.keys.last()?;
        self.face.note.origin.epoch = opening.id(&origin.fed);
        let (opening, config_hash) = (sha256(&opening.bytes(&origin.fed)), Hash(origin.fed.0));
        let old = std::mem::take(&mut self.face.branch);
        self.face.branch.voted = old.voted.clone();
        for tag in (size..old.size()).filter_map(|index| old.leaf(index)?.tag()) {
            self.face.branch.voted.remove(&tag);
        }
        self.face.branch.push(Leaf::Open(Open { opening, config: 0, config_hash, predecessor }));

        if past == Past::Contradicting {
            let audited = self.seen.state.note_in(&origin.cloud, &origin.epoch).map_or(0, |note| note.body.size);
            for index in (audited..size).rev().take(RECENT as usize) {
                if let Some(Leaf::Vote(vote)) = old.leaf(index) {
                    self.contradict(vote);
                }
            }
        }
        Some(())
    }

    fn add_signers(&mut self, sets: Sets) {
        let most = self.seen.state.limits().signer_sets as u32;
        let last = if sets == Sets::All { most } else { self.face.serial + 1 }.min(2 * most);
        while self.face.serial < last {
            self.face.serial += 1;
            if matches!(sets, Sets::Next | Sets::All) {
                self.next_key(self.face.serial == last);
            }

            let origin = &self.face.note.origin;
            let mut keys = Vec::from_iter(self.face.signers.iter().map(|(node, key)| (node.clone(), key.public())));
            if sets == Sets::Wider {
                keys.push((NodeId::new(format!("{}-new", origin.cloud)).expect("a valid name"), key("new").public()));
            }
            if sets == Sets::Invalid {
                keys[0].1 = codec::decode(&codec::encode(&Hash([0; 32]))).expect("the binary form is not checked");
            }
            let threshold = keys.len() as u32;
            let mut set = SignerSet::unsigned(origin.cloud.clone(), self.face.epoch, self.face.serial, keys);
            set.threshold = threshold;
            self.face.keys.push(set.signed_by(&origin.fed, &self.roots[&origin.cloud]).into());
        }
    }
}

/// A vote for a content that nobody has.
fn blind(tag: Tag) -> Vote {
    Vote { config: 0, tag, verdict: Verdict::Confirm, content: JUNK, envelope: JUNK }
}

/// The envelope by which a successor states a block's number, so that its vote contradicts none of its predecessor's.
fn stated(number: u64) -> Hash {
    let mut envelope = Hash([0; 32]);
    envelope.0[24..].copy_from_slice(&number.to_be_bytes());
    envelope
}

fn misstate(claim: Claim, (size, root): (u64, Hash)) -> (u64, Hash) {
    match claim {
        Claim::True | Claim::Absent => (size, root),
        Claim::Stale => (0, empty_root()),
        Claim::False => (size, JUNK),
        Claim::Ahead => (size + 2, JUNK),
        Claim::Huge => (1 << 40, JUNK),
    }
}
