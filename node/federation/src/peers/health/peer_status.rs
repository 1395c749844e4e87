//! Peer status: which connections to other clouds are up, what those clouds hold of this cloud's log, and whether their streams make
//! progress. It lives in memory and decides nothing by itself.

use super::stalls::Signs;
use crate::peers::frames::{Answer, Question};
use crate::peers::replication::budgets::Budgets;
use crate::peers::replication::missing::WantedBodies;
use crate::peers::{PeerCloud, Shared};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tercet_api::reason::Reason;
use tercet_core::epochs::{MAX_SIGNER_SETS, Opening};
use tercet_core::ids::{CloudId, EpochId, NodeId};
use tercet_core::mutant;
use tercet_core::ordering::Signed;
use tercet_core::records::Fatal;
use tercet_core::transparency::SignedNote;
use tercetd_host::mutex::lock;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// How long a question to another cloud may take.
const ASK_TIMEOUT: Duration = Duration::from_secs(10);

/// A request from one of the leader's tasks to the task that owns the connection to another cloud.
pub(in crate::peers) enum Signal {
    Ask {
        question: Question,
        answer: oneshot::Sender<Answer>,
    },
    /// A domain's request. The answer is `None` if the other cloud does not know it.
    Request {
        topic: &'static str,
        body: Bytes,
        answer: oneshot::Sender<Option<Bytes>>,
    },
    /// Fetch these bodies, verify and propose them. This replaces what is left of an earlier such wish.
    Bodies(WantedBodies),
    /// Subscribe to the third cloud's log on this connection too.
    Relay(CloudId),
    StopRelay(CloudId),
    /// An epoch has begun: resubscribe to each log in its current epoch.
    FollowEpochs,
    /// The reason why a chunk was refused may be gone: resume paused subscriptions.
    Resume,
    /// The connection delivers nothing although there is new data: dial again.
    Restart,
}

/// A connection to another cloud that is up.
#[derive(Clone)]
pub(in crate::peers) struct Link {
    pub cloud: CloudId,
    pub wishes: mpsc::Sender<Signal>,
}

impl Link {
    /// Asks the other cloud. Returns `None` if the connection ended or no answer came in time.
    pub async fn ask(&self, question: Question) -> Option<Answer> {
        let (answer, asked) = oneshot::channel();
        let exchange = async {
            self.wishes.send(Signal::Ask { question, answer }).await.ok()?;
            asked.await.ok()
        };
        tokio::time::timeout(ASK_TIMEOUT, exchange).await.ok().flatten()
    }

    /// Queues a request for the connection's task. Returns false if the queue is full; callers retry later.
    pub fn wish(&self, wish: Signal) -> bool {
        self.wishes.try_send(wish).is_ok()
    }
}

/// Epochs of this cloud that others know and this node does not.
#[derive(Clone)]
pub(in crate::peers) struct Rival {
    pub why: String,
    /// Whether the other clouds no longer accept the epoch that this node is configured with.
    pub replaced: bool,
}

/// Another cloud, as this leader sees it.
#[derive(Default)]
pub(in crate::peers) struct Peer {
    pub link: Option<Link>,
    pub via: Option<NodeId>,
    /// The node of this peer that last greeted this node. Only leaders greet, so it is the one to dial.
    pub greeted_by: Option<NodeId>,
    /// Whether this peer has shown what it holds of this cloud's log since this process started.
    pub answered: bool,
    /// Whether this peer's answer allows signing without an answer from the third cloud (`guard.rs`).
    pub vouches: bool,
    /// A valid note of this cloud's log that this peer showed, and that has not been found in the local log yet.
    pub shown: Option<SignedNote>,
    /// A valid statement of this cloud that this peer showed, and that the local state has not recorded yet.
    pub shown_statement: Option<Signed>,
    pub refusal: Option<String>,
    /// Why this cloud does not sign yet, if that depends on this peer (`restart.rs`, `restore.rs`).
    pub withheld: Option<(Reason, String)>,
    /// An epoch of this cloud that this peer knows and this node lacks. It stays set until the process ends.
    pub rival: Option<Rival>,
    /// When the direct stream of this peer's log last delivered a chunk that matched the mirror.
    pub progress: Option<Instant>,
    /// Whether the latest chunk of this peer's log was rejected, so that its subscription was paused.
    pub misfit: bool,
    /// When this peer last sent anything.
    pub heard: Option<Instant>,
    /// The time of the ping or dial that this peer has not answered yet.
    pub pinged: Option<Instant>,
    pub signs: Signs,
}

impl Peer {
    fn refusal_to_sign(&self) -> Option<(Reason, &String)> {
        match (&self.rival, &self.refusal, &self.withheld) {
            (Some(Rival { why, replaced: true }), ..) => Some((Reason::Superseded, why)),
            (Some(Rival { why, .. }), ..) | (_, Some(why), _) => Some((Reason::NeedsRenewal, why)),
            (None, None, withheld) => withheld.as_ref().map(|(reason, why)| (*reason, why)),
        }
    }

    /// Records this peer's greeting. `cloud` is the peer, and `notes` are those of the greeting. A peer that sends a
    /// note of its own log is signing, so its answer alone is enough.
    pub fn has_answered(&mut self, cloud: &CloudId, notes: &[SignedNote]) {
        self.answered = true;
        self.vouches |= notes.iter().any(|note| note.body.origin.cloud == *cloud);
    }
}

pub(in crate::peers) struct PeerStatus {
    peers: Mutex<BTreeMap<CloudId, Peer>>,
    changed: watch::Sender<u64>,
    /// Wakes when a peer answers a ping or a dial.
    pub answered: watch::Sender<()>,
    /// The clouds that are being investigated for a fork, each with the cloud that is asked.
    pub hunts: Mutex<BTreeSet<(EpochId, CloudId)>>,
    pub budgets: Budgets,
    /// Whether this process has waited for the others before its first signature.
    pub guarded: AtomicBool,
    /// Whether this cloud may have started from an old copy of its disks (`restart.rs`).
    pub may_be_copy: AtomicBool,
    /// Whether this process has started so recently that it reports no cloud as silent yet (`restart.rs`).
    pub is_starting: AtomicBool,
    /// Whether both peers have confirmed that the backup which this cloud started from may be used (`restore.rs`).
    pub backup_checked: AtomicBool,
    /// The connection that each node of another cloud opened last.
    pub streams: Mutex<BTreeMap<NodeId, CancellationToken>>,
    /// Signer sets of this cloud that other clouds showed and that its state lacked.
    own_sets: Mutex<Vec<Opening>>,
    pub stats: Stats,
}

/// Counters for the metrics.
#[derive(Debug, Default)]
pub struct Stats {
    pub rounds_signed: AtomicU64,
    pub rounds_failed: AtomicU64,
    pub signatures_refused: AtomicU64,
    pub chunks_sent: AtomicU64,
    pub chunks_received: AtomicU64,
    pub chunks_dropped: AtomicU64,
    pub bodies_dropped: AtomicU64,
    pub hunts: AtomicU64,
    pub convictions: AtomicU64,
    pub lease_votes: AtomicU64,
    pub lease_votes_refused: AtomicU64,
    pub errands_looped: AtomicU64,
    pub errands_without_hops: AtomicU64,
    pub errands_without_way: AtomicU64,
}

impl Stats {
    pub fn add(counter: &AtomicU64) {
        counter.fetch_add(1, Ordering::Relaxed);
    }

    /// The counters of the federation itself, by name.
    pub fn counts(&self) -> [(&'static str, u64); 11] {
        let of = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        [
            ("rounds_signed", of(&self.rounds_signed)),
            ("rounds_failed", of(&self.rounds_failed)),
            ("signatures_refused", of(&self.signatures_refused)),
            ("chunks_sent", of(&self.chunks_sent)),
            ("chunks_received", of(&self.chunks_received)),
            ("chunks_dropped", of(&self.chunks_dropped)),
            ("bodies_dropped", of(&self.bodies_dropped)),
            ("fork_hunts", of(&self.hunts)),
            ("convictions", of(&self.convictions)),
            ("lease_votes", of(&self.lease_votes)),
            ("lease_votes_refused", of(&self.lease_votes_refused)),
        ]
    }
}

impl PeerStatus {
    pub fn new(others: impl Iterator<Item = CloudId>) -> Self {
        Self {
            peers: Mutex::new(others.map(|cloud| (cloud, Peer::default())).collect()),
            changed: watch::Sender::new(0),
            answered: watch::Sender::new(()),
            hunts: Mutex::default(),
            budgets: Budgets::default(),
            guarded: AtomicBool::new(false),
            may_be_copy: AtomicBool::new(true),
            is_starting: AtomicBool::new(true),
            backup_checked: AtomicBool::new(false),
            streams: Mutex::default(),
            own_sets: Mutex::default(),
            stats: Stats::default(),
        }
    }

    /// Wakes when a connection changes, or a peer shows a note of this cloud's log.
    pub fn watch(&self) -> watch::Receiver<u64> {
        self.changed.subscribe()
    }

    pub fn clouds(&self) -> Vec<CloudId> {
        lock(&self.peers).keys().cloned().collect()
    }

    pub fn with<R>(&self, cloud: &CloudId, f: impl FnOnce(&mut Peer) -> R) -> Option<R> {
        lock(&self.peers).get_mut(cloud).map(f)
    }

    /// Like `with`, but also wakes the watchers.
    pub fn update<R>(&self, cloud: &CloudId, f: impl FnOnce(&mut Peer) -> R) -> Option<R> {
        let result = self.with(cloud, f);
        self.changed.send_modify(|version| *version += 1);
        result
    }

    /// Notes that a message from this cloud arrived.
    pub fn heard(&self, cloud: &CloudId) {
        let pinged = self.with(cloud, |peer| {
            peer.heard = Some(Instant::now());
            peer.pinged.take()
        });
        if pinged.flatten().is_some() {
            self.answered.send_replace(());
        }
    }

    pub fn link(&self, cloud: &CloudId) -> Option<Link> {
        self.with(cloud, |peer| peer.link.clone()).flatten()
    }

    /// Records a greeting from `node`, which therefore leads `cloud` now. A connection to another node of that cloud is
    /// restarted, because that node may hang with its sockets open.
    pub fn greeted(&self, cloud: &CloudId, node: &NodeId) {
        let elsewhere = self.update(cloud, |peer| {
            peer.greeted_by = Some(node.clone());
            peer.link.clone().filter(|_| peer.via.as_ref().is_some_and(|via| via != node))
        });
        if let Some(link) = elsewhere.flatten() {
            link.wish(Signal::Restart);
        }
    }

    /// Waits until a node of `cloud` has greeted this node since the last dial.
    pub async fn greeting(&self, cloud: &CloudId) {
        let greeted = |_: &u64| self.with(cloud, |peer| peer.greeted_by.is_some()).unwrap_or(false);
        // The sender outlives the wait, so there is no error.
        let _ = self.watch().wait_for(greeted).await;
    }

    /// Waits until another node of the same cloud as `node` has greeted this node since the last dial, and returns it.
    pub async fn greeting_beside(&self, cloud: &CloudId, node: &NodeId) -> NodeId {
        let mut changed = self.watch();
        loop {
            if let Some(other) = self.with(cloud, |peer| peer.greeted_by.clone()).flatten().filter(|by| by != node) {
                return other;
            }
            // The sender outlives the wait, so there is no error.
            let _ = changed.changed().await;
        }
    }

    /// Whether a newer epoch of this cloud is in use elsewhere, so that the others no longer accept the configured one.
    pub fn is_replaced(&self) -> bool {
        lock(&self.peers).values().any(|peer| peer.rival.as_ref().is_some_and(|rival| rival.replaced))
    }

    pub fn links(&self) -> Vec<Link> {
        lock(&self.peers).values().filter_map(|peer| peer.link.clone()).collect()
    }

    pub fn all_answered(&self) -> bool {
        lock(&self.peers).values().all(|peer| peer.answered)
    }

    /// Whether enough peers have shown what they hold of this cloud's log, since this process started, to detect an old
    /// state. After a restart of the whole cloud, `restart.rs` decides that first.
    pub fn is_vouched_for(&self) -> bool {
        !self.may_be_copy.load(Ordering::SeqCst)
            && (self.all_answered() || lock(&self.peers).values().any(|peer| peer.vouches))
    }

    /// Whether another cloud has shown a note or a statement that this cloud signed and that the local state lacks.
    pub fn is_outdated(&self, shared: &Shared) -> Result<bool, Fatal> {
        Ok(self.judged(shared)?.iter().any(|judged| judged.refusal.is_some()))
    }

    /// Resets the connections and refusals when this node stops leading. Only the leader decides whether the cloud may
    /// sign.
    pub fn disconnect(&self) {
        for peer in lock(&self.peers).values_mut() {
            (peer.link, peer.via, peer.progress, peer.misfit) = (None, None, None, false);
            (peer.refusal, peer.withheld, peer.heard, peer.pinged) = (None, None, None, None);
            peer.signs = Signs::default();
        }
        lock(&self.hunts).clear();
    }

    pub fn peers(&self) -> Vec<PeerCloud> {
        let row = |(cloud, peer): (&CloudId, &Peer)| PeerCloud {
            cloud: cloud.clone(),
            connected: peer.link.is_some(),
            via: peer.via.clone(),
            refusal: peer.refusal_to_sign().map(|(_, why)| why.clone()),
        };
        lock(&self.peers).iter().map(row).collect()
    }

    /// Each peer's cause for this cloud not to sign.
    pub fn refusals(&self) -> Vec<(Reason, String)> {
        lock(&self.peers)
            .values()
            .filter_map(Peer::refusal_to_sign)
            .map(|(reason, why)| (reason, why.clone()))
            .collect()
    }

    /// Records the note of this cloud's log among those that cloud `by` showed. The note counts only if this cloud's
    /// nodes signed it (PROTOCOL.md, "Checkpoints"); otherwise a peer could stop this cloud with an invented one. Returns
    /// false if no known signer set signed the note.
    pub fn shown(&self, shared: &Shared, by: &CloudId, notes: &[SignedNote]) -> bool {
        let Some(note) = notes.iter().find(|note| note.body.origin.cloud == shared.me) else { return true };
        let known = self.with(by, |peer| peer.shown.as_ref() == Some(note)).unwrap_or(true);
        let Some(opening) = shared.own_opening(&note.body.origin.epoch).filter(|_| !known) else { return true };
        let mut sets = shared.replica.read(|view| Ok(view.state.trusted_keys())).unwrap_or_default();
        sets.extend(lock(&self.own_sets).iter().filter(|_| !mutant!(NewerSignersIgnored)).cloned());
        sets.push(opening.clone());
        if note.verify_trusted(&shared.fed, &sets).is_err() {
            return false;
        }

        self.update(by, |peer| {
            let longer = peer.shown.as_ref().is_none_or(|shown| shown.body.size <= note.body.size);
            if longer {
                peer.shown = Some(note.clone());
            }
        });
        true
    }

    /// Records a statement about the register that this cloud has signed and forgotten, if `by` has shown one.
    pub fn shown_statements(&self, shared: &Shared, by: &CloudId, statements: &[Signed]) {
        let forgotten = shared.replica.read(|view| {
            let mut forgotten = statements.iter().filter(|it| view.state.register().has_forgotten(view.state, it));
            Ok(forgotten.find(|signed| signed.is_valid(view.state.roots())))
        });
        if let Ok(Some(signed)) = forgotten {
            self.update(by, |peer| peer.shown_statement = Some(signed.clone()));
        }
    }

    /// Remembers a valid signer set of this cloud. The set may never have been committed, so it proves nothing until a
    /// peer shows a note signed by it.
    pub fn remember_own_set(&self, set: Opening) {
        let mut sets = lock(&self.own_sets);
        if sets.len() < MAX_SIGNER_SETS as usize && !sets.contains(&set) {
            sets.push(set);
        }
    }

    /// Whether signing must wait, because a peer holds a longer or different version of this cloud's log. Signing would
    /// then fork the log and convict this cloud (PROTOCOL.md, "Evidence"). Shown notes that match the local log are
    /// forgotten.
    pub async fn refuses(&self, shared: &Shared) -> Result<bool, Fatal> {
        // A leader that was deposed during a partition lacks the notes that its cloud has signed since. That needs no
        // alarm, so a linearizable read first checks that this node still leads.
        if self.is_outdated(shared)? && shared.replica.linearize().await.is_err() {
            return Ok(true);
        }
        // If this epoch was replaced, no other cloud would count its votes.
        let mut refuses = self.is_replaced();
        for Judged { by, note, statement, refusal } in self.judged(shared)? {
            refuses |= refusal.is_some() && !mutant!(LongerHeadIgnored);
            self.with(&by, |peer| {
                if refusal.is_none() {
                    peer.shown.take_if(|shown| note.as_ref() == Some(shown));
                    peer.shown_statement.take_if(|shown| statement.as_ref() == Some(shown));
                }
                if let Some(text) = refusal.as_ref().filter(|_| peer.refusal.is_none()) {
                    tercetd_host::error!(cloud = %by, "refusing to sign: {text}");
                }
                peer.refusal = refusal;
            });
        }
        shared.replica.refuse_events(refuses);
        Ok(refuses)
    }

    /// Judges what each peer has shown of this cloud's signatures.
    fn judged(&self, shared: &Shared) -> Result<Vec<Judged>, Fatal> {
        let shown = |(by, peer): (&CloudId, &Peer)| {
            let (note, statement) = (peer.shown.clone(), peer.shown_statement.clone());
            (note.is_some() || statement.is_some()).then(|| Judged { by: by.clone(), note, statement, refusal: None })
        };
        let mut all = Vec::from_iter(lock(&self.peers).iter().filter_map(shown));

        for Judged { by, note, statement, refusal } in &mut all {
            if let Some(note) = note {
                *refusal = judge(shared, by, note)?;
            }
            if let (None, Some(signed)) = (&refusal, statement) {
                *refusal = judge_statement(shared, by, signed)?;
            }
        }
        Ok(all)
    }
}

/// What one peer has shown, with the reason to refuse signing, if there is one.
struct Judged {
    by: CloudId,
    note: Option<SignedNote>,
    statement: Option<Signed>,
    refusal: Option<String>,
}

/// Advice to the operator of a cloud whose state is older than its signed notes.
/// The cloud may not know that the others have convicted it.
const RENEW: &str = "stop its nodes and run `tercetd renew` to open a new epoch with new keys. If `tercet status` shows it as \
                     convicted, run `tercetd renew --replace` instead; see docs/operate/replacing.md";

fn judge_statement(shared: &Shared, by: &CloudId, signed: &Signed) -> Result<Option<String>, Fatal> {
    // A convicted cloud's statements count for nothing, so it has none to contradict.
    let is_forgotten = shared.replica.read(|view| {
        Ok(view.state.register().has_forgotten(view.state, signed) && !view.state.is_flagged(&shared.me))
    })?;
    Ok(is_forgotten.then(|| {
        format!("cloud {by} holds a later statement of ours about the register than we know: this cloud lost or restored old state; {RENEW}")
    }))
}

/// Compares a valid note of this cloud's log with the local log. Returns the reason to refuse signing, if there is one.
fn judge(shared: &Shared, by: &CloudId, note: &SignedNote) -> Result<Option<String>, Fatal> {
    let (size, epoch) = (note.body.size, note.body.origin.epoch);
    shared.replica.read(|view| {
        // Recovery deals with notes of epochs other than the configured one.
        let configured = shared.configured_epoch().map(|opening| opening.id(&shared.fed));
        if configured.is_some_and(|configured| configured != epoch) {
            return Ok(None);
        }
        let is_convicted = view.state.is_flagged(&shared.me) && !view.state.awaits_successor(&shared.me);
        let advice = if is_convicted { tercet_api::health::replace_advice(&shared.me) } else { RENEW.into() };
        let Some(head) = view.state.head(&shared.me) else {
            return Ok((size > 0).then(|| {
                format!("cloud {by} holds {size} leaves that this cloud signed in epoch {epoch}, and none are here: this cloud lost its state; {advice}")
            }));
        };
        if head.epoch != epoch {
            return Ok(None);
        }
        if view.state.serial_of(note).is_none() {
            return Ok(Some(format!(
                "cloud {by} holds a checkpoint of ours under newer node keys than we know: this cloud restored old state; {advice}"
            )));
        }
        if size > head.size {
            return Ok(Some(format!(
                "cloud {by} holds our log at size {size}, but the local copy has size {}: this cloud lost or restored old state; {advice}",
                head.size
            )));
        }
        let root = view.state.root_at(view.records, &shared.me, size)?;
        let fits = root == Some(note.body.root);
        // PROTOCOL.md, "Evidence": of two notes of one log, one must extend the other. If this cloud has forgotten
        // audits, its next note with a new leaf would diverge from the shown one and convict it.
        if fits && !view.state.note_body().is_some_and(|body| body.grew_from(&note.body)) {
            return Ok(Some(format!(
                "cloud {by} holds a checkpoint of ours that audits more of the other logs than we hold: this cloud lost or restored old state; {advice}"
            )));
        }
        Ok((!fits).then(|| format!("cloud {by} holds our log at size {size} with another root: this cloud's log was forked; {advice}")))
    })
}
