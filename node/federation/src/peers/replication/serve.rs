//! Serves logs to another cloud: this cloud's log under its latest signed note, or the mirror of a third cloud under the note that came
//! with it. Each subscription has its own cursor and a small window of unacknowledged chunks, so a slow receiver slows only itself. An
//! idle stream sends nothing.

use super::admission::{self, Admitted, MAX_STRAYS};
use crate::peers::Shared;
use crate::peers::frames::{
    Answer, Extension, Frame, MAX_ANNOUNCED, MAX_TRUSTED_KEYS, Question, Receiver, Reply, Request, Sender,
    WINDOW_CHUNKS, split,
};
use crate::peers::health::peer_status::Stats;
use crate::peers::recovery::epochs;
use crate::peers::requests::{MAX_REQUESTS, respond};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tercet_core::codec;
use tercet_core::events::PackedBody;
use tercet_core::fact::{Fact, LedgerFact};
use tercet_core::ids::{CloudId, EpochId, Hash, NodeId, Tag};
use tercet_core::mirrors::LogChunk;
use tercet_core::mutant;
use tercet_core::records::Fatal;
use tercet_core::transparency::SignedNote;
use tercetd_host::env::Connection;
use tercetd_host::mutex::lock;
use tercetd_raft::{Leadership, Waits};
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// How long a new connection may take to send its greeting.
const HELLO_TIMEOUT: Duration = Duration::from_secs(5);
/// A connection is closed if its subscriber acknowledges no outstanding chunk for this long.
const ACK_TIMEOUT: Duration = Duration::from_secs(30);
/// The most bytes of domains' requests, and of their unsent answers, that one connection holds. Further ones are dropped.
const MAX_HELD_BYTES: usize = 256 << 20;

/// Takes over a connection that a node of another cloud opened.
pub(in crate::peers) async fn serve(shared: Arc<Shared>, connection: Connection) {
    let peer = connection.peer.clone();
    let Some(cloud) = shared.other_cloud_of(&peer) else {
        tercetd_host::warn!(%peer, "a federation connection from a node of no other cloud was closed");
        return;
    };
    // Each node needs only one connection, so a new one means that the previous one is dead.
    let replaced = CancellationToken::new();
    if let Some(before) = lock(&shared.peer_status.streams).insert(peer.clone(), replaced.clone()) {
        before.cancel();
    }
    let (sender, receiver) = split(connection);
    let (subscriptions, answers) = Default::default();
    let room = Arc::new(Semaphore::new(MAX_HELD_BYTES));
    let mut stream = Stream { shared: &shared, cloud, sender, subscriptions, unanswered: None, answers, room };
    let ended = tokio::select! {
        biased;
        () = replaced.cancelled() => Err(io::Error::other("the peer opened another connection")),
        ended = stream.run(&peer, receiver) => ended,
    };
    shared.fitness.note_end(&stream.cloud, &ended);
    if !replaced.is_cancelled() {
        lock(&shared.peer_status.streams).remove(&peer);
    }
    match ended {
        Ok(()) => tercetd_host::debug!(%peer, "federation stream closed"),
        Err(error) => tercetd_host::debug!(%peer, "federation stream ended: {error}"),
    }
}

pub(in crate::peers) struct Subscription {
    epoch: EpochId,
    next: u64,
    serial: u64,
    unacknowledged: usize,
    /// The note that the stream is catching up to. Later notes wait until it is reached, because the receiver audits
    /// only when a chunk ends at its note. Otherwise a log that grows faster than it is read would never be audited.
    towards: Option<SignedNote>,
    /// The note last sent.
    sent: Option<SignedNote>,
}

impl Subscription {
    pub fn new(epoch: EpochId, from: u64, serial: u64) -> Self {
        Self { epoch, next: from, serial, unacknowledged: 0, towards: None, sent: None }
    }

    pub fn sends(&mut self, chunk: &LogChunk) {
        self.next = chunk.first_index + chunk.leaves.len() as u64;
        let arrived = self.next == chunk.note.body.size;
        self.sent = Some(chunk.note.clone());
        self.towards = (!arrived).then(|| chunk.note.clone());
        self.unacknowledged += 1;
    }
}

struct Stream<'a> {
    shared: &'a Arc<Shared>,
    cloud: CloudId,
    sender: Sender,
    subscriptions: BTreeMap<CloudId, Subscription>,
    /// The start of the current wait for an acknowledgement; `None` while no chunk is outstanding.
    unanswered: Option<Instant>,
    /// Requests that domains are answering.
    answers: JoinSet<Option<(Bytes, OwnedSemaphorePermit)>>,
    /// What is left of [`MAX_HELD_BYTES`].
    room: Arc<Semaphore>,
}

impl Stream<'_> {
    async fn run(&mut self, peer: &NodeId, mut requests: Receiver<Request>) -> io::Result<()> {
        let shared = self.shared;
        // Subscribe before reading any state, so that no change is missed.
        let mut facts = shared.replica.facts();
        let mut signed = shared.signed.subscribe();
        let mut leadership = shared.replica.leadership();
        let (mut own_waits, mut has_reported) = (shared.replica.waits(), false);
        let first = async { Some(requests.recv().await?.map(Admitted::into_inner)) };
        match tokio::time::timeout(HELLO_TIMEOUT, first).await {
            Ok(Some(Ok(Frame::Message(Request::Hello { fed, cloud, node, notes }))))
                if fed == shared.fed && cloud == self.cloud && node == *peer =>
            {
                shared.peer_status.shown(shared, &cloud, &notes);
                shared.peer_status.greeted(&cloud, &node);
                shared.fitness.note_greeting(&cloud);
            }
            Ok(Some(Ok(_))) => return Err(io::Error::other("not a greeting of this federation")),
            Ok(Some(Err(error))) => return Err(error),
            Ok(None) => return Ok(()),
            Err(_) => return Err(io::Error::other("no greeting in time")),
        }
        let now = leadership.borrow_and_update().clone();
        if self.redirected(now).await? {
            return Ok(());
        }
        self.welcome().await?;
        let mut message = shared.message_of(&shared.me).subscribe();
        message.mark_changed();
        loop {
            self.pump(&mut signed).await?;
            let waits = self.subscriptions.values().any(|subscription| subscription.unacknowledged > 0);
            self.unanswered = self.unanswered.or_else(|| Some(Instant::now())).filter(|_| waits);
            let given_up = self.unanswered.unwrap_or_else(Instant::now) + ACK_TIMEOUT;
            tokio::select! {
                biased;
                changed = leadership.changed() => {
                    let now = leadership.borrow_and_update().clone();
                    if changed.is_err() || self.redirected(now).await? {
                        return Ok(());
                    }
                }
                Ok(()) = own_waits.changed() => {
                    let now = *own_waits.borrow_and_update();
                    let is_waiting = !now.commit.is_zero() || now.is_slow;
                    if std::mem::replace(&mut has_reported, is_waiting) || is_waiting {
                        self.report(now).await?;
                    }
                }
                Ok(()) = message.changed() => {
                    let latest = message.borrow_and_update().as_deref().cloned();
                    if let Some(latest) = latest {
                        self.sender.send(&Reply::Register(Box::new(latest))).await?;
                    }
                }
                request = requests.recv() => match request {
                    None => return Ok(()),
                    Some(frame) => match frame?.into_inner() {
                        Frame::Message(request) => self.handle(request).await?,
                        Frame::Extension(extension) => self.handle_extension(extension),
                    },
                },
                () = tokio::time::sleep_until(given_up), if waits => {
                    return Err(io::Error::new(io::ErrorKind::TimedOut, "chunks are not acknowledged"));
                }
                changed = signed.changed() => if changed.is_err() { return Ok(()) },
                batch = facts.recv() => match batch {
                    Ok(batch) => self.announce(&batch.facts).await?,
                    Err(RecvError::Lagged(_)) => self.announce_all().await?,
                    Err(RecvError::Closed) => return Ok(()),
                },
                Some(answered) = self.answers.join_next() => {
                    if let Some((frame, _held)) = answered? {
                        self.sender.send_bytes(frame).await?;
                    }
                }
            }
        }
    }

    async fn redirected(&mut self, leadership: Leadership) -> io::Result<bool> {
        if !leadership.is_leader {
            self.sender.send(&Reply::Redirect { leader: leadership.leader }).await?;
        }
        Ok(!leadership.is_leader)
    }

    /// Tells the other cloud how long this leader has waited, so that it need not find out from the logs (`stalls.rs`).
    async fn report(&mut self, waits: Waits) -> io::Result<()> {
        let [disk_ms, commit_ms] = [waits.disk, waits.commit].map(|it| it.as_millis().try_into().unwrap_or(u32::MAX));
        let report = Extension::Waits { disk_ms, commit_ms, is_slow: waits.is_slow };
        self.sender.send_frame::<Reply>(&Frame::Extension(report)).await
    }

    async fn welcome(&mut self) -> io::Result<()> {
        let (openings, evidence) = (epochs::known(self.shared), self.evidence_ids()?);
        let statements =
            self.shared.replica.read(|view| Ok(view.state.register().statements_of(view.state, &self.cloud)));
        let statements = statements.map_err(io::Error::other)?;
        self.sender.send(&Reply::Welcome { notes: self.shared.notes(), openings, evidence, statements }).await
    }

    async fn announce(&mut self, facts: &[Fact]) -> io::Result<()> {
        let is_announced = |fact: &Fact| {
            matches!(
                fact,
                Fact::Ledger(
                    LedgerFact::Convicted { .. }
                        | LedgerFact::EpochIntroduced { .. }
                        | LedgerFact::SignersChanged { .. }
                )
            )
        };
        if facts.iter().any(is_announced) { self.announce_all().await } else { Ok(()) }
    }

    async fn announce_all(&mut self) -> io::Result<()> {
        let (openings, evidence) = (epochs::known(self.shared), self.evidence_ids()?);
        self.sender.send(&Reply::News { openings, evidence }).await
    }

    fn evidence_ids(&self) -> io::Result<Vec<Hash>> {
        if mutant!(EvidenceNotSentOn) {
            return Ok(Vec::new());
        }
        let latest = |ids: &[Hash]| ids.iter().rev().take(MAX_ANNOUNCED).copied().collect();
        self.shared.replica.read(|view| Ok(latest(view.state.evidence_ids()))).map_err(io::Error::other)
    }

    async fn handle(&mut self, request: Request) -> io::Result<()> {
        match request {
            Request::Hello { .. } => return Err(io::Error::other("a second greeting")),
            Request::Subscribe { cloud, epoch, from, serial } => {
                if self.shared.directory.cloud(&cloud).is_none() {
                    return Err(io::Error::other(format!("no cloud is called {cloud}")));
                }
                self.subscriptions.insert(cloud, Subscription::new(epoch, from, serial));
            }
            Request::Unsubscribe { cloud } => {
                self.subscriptions.remove(&cloud);
            }
            Request::Ack { cloud, serial } => {
                self.unanswered = None;
                if let Some(subscription) = self.subscriptions.get_mut(&cloud).filter(|s| s.serial == serial) {
                    if subscription.towards.is_some() && subscription.unacknowledged > 0 {
                        self.shared.peer_status.with(&self.cloud, |peer| peer.signs.catches_up = true);
                    }
                    subscription.unacknowledged = subscription.unacknowledged.saturating_sub(1);
                }
            }
            Request::Ask { id, question } => {
                let answer = answer(self.shared, &self.cloud, question).map_err(io::Error::other)?;
                self.sender.send(&Reply::Answer { id, answer }).await?;
            }
        }
        Ok(())
    }

    fn handle_extension(&mut self, extension: Extension) {
        if let Extension::Request { id, topic, body } = extension {
            let (shared, from) = (self.shared.clone(), self.cloud.clone());
            self.answer_later(body.len(), async move { respond(&shared, &from, id, &topic, body).await.encode() });
        }
    }

    fn answer_later(&mut self, bytes: usize, answer: impl Future<Output = Bytes> + Send + 'static) {
        let room = self.room.clone();
        let hold = move |bytes: usize| room.clone().try_acquire_many_owned(bytes.try_into().ok()?).ok();
        // The limit is twice what a cloud may have in flight, because it may have abandoned some requests. Further
        // requests get no answer.
        if self.answers.len() < 2 * MAX_REQUESTS
            && let Some(request) = hold(bytes)
        {
            self.answers.spawn(async move {
                let frame = answer.await;
                drop(request);
                hold(frame.len()).map(|held| (frame, held))
            });
        }
    }

    /// Sends new chunks to each subscription, as far as its window allows.
    async fn pump(&mut self, signed: &mut tokio::sync::watch::Receiver<Option<Arc<SignedNote>>>) -> io::Result<()> {
        let own = signed.borrow_and_update().clone();
        let clouds: Vec<CloudId> = self.subscriptions.keys().cloned().collect();
        for cloud in clouds {
            while let Some(subscription) = self.subscriptions.get_mut(&cloud) {
                if subscription.unacknowledged >= WINDOW_CHUNKS {
                    break;
                }
                let next = next_chunk(self.shared, &cloud, subscription, own.as_deref()).map_err(io::Error::other)?;
                let Some(chunk) = next else { break };
                subscription.sends(&chunk);
                let serial = subscription.serial;
                Stats::add(&self.shared.peer_status.stats.chunks_sent);
                self.sender.send(&Reply::Chunk { serial, chunk: Box::new(chunk) }).await?;
            }
        }
        Ok(())
    }
}

/// Returns the next chunk of a subscription, or `None` if there is nothing new.
pub(in crate::peers) fn next_chunk(
    shared: &Shared,
    cloud: &CloudId,
    subscription: &Subscription,
    own: Option<&SignedNote>,
) -> Result<Option<LogChunk>, Fatal> {
    shared.replica.read(|view| {
        if shared.is_unchecked_backup(view.state) {
            return Ok(None);
        }
        let Subscription { epoch, next, towards, sent, .. } = subscription;
        let (latest, tail) = match *cloud == shared.me {
            true => (own, None),
            false => (view.state.note_in(cloud, epoch), view.state.tail_note(view.records, cloud, epoch)?),
        };
        for note in [towards.as_ref(), latest, tail.as_ref()].into_iter().flatten() {
            let is_sent = sent.as_ref() == Some(note);
            if note.body.origin.epoch != *epoch || (is_sent && note.body.size == *next) || !admission::note_fits(note) {
                continue;
            }
            // A tail's checkpoint goes without leaves to a subscriber whose tail is as long, because the two may differ.
            let is_news = !is_sent && (note.body.size == *next || latest.is_none_or(|it| it.body.size < *next));
            let chunk = view.state.log_chunk(view.records, cloud, *next, note)?;
            if let Some(chunk) = chunk.filter(|chunk| is_news || !chunk.leaves.is_empty()) {
                return Ok(Some(chunk));
            }
        }
        Ok(None)
    })
}

fn answer(shared: &Shared, from: &CloudId, question: Question) -> Result<Answer, Fatal> {
    let (replica, most) = (&shared.replica, shared.env.network.limits().answer_bytes);
    Ok(match question {
        Question::Bodies(ref tags) => {
            let held = |tag| replica.read(|view| view.state.bodies(view.records, std::slice::from_ref(tag)));
            let mut bodies = fitting(tags, most, held, PackedBody::size)?;
            bodies.truncate(tercet_core::mirrors::MAX_BODIES);
            Answer::Bodies(bodies)
        }
        Question::Evidence(ids) => {
            let mut found = Vec::new();
            for id in &ids {
                found.extend(
                    replica.read(|view| view.state.find_evidence(view.records, id))?.filter(admission::evidence_fits),
                );
            }
            Answer::Evidence(found)
        }
        Question::Openings => {
            let known = replica.read(|view| Ok(view.state.trusted_keys()))?;
            let sent = known.into_iter().filter(|keys| keys.is_epoch() || !mutant!(SignerSetsNotSentOn));
            Answer::Openings(sent.take(MAX_TRUSTED_KEYS).collect())
        }
        Question::Note(cloud, None) if cloud == *from && shared.peer_status.is_outdated(shared)? => Answer::Outdated,
        Question::Note(ref cloud, None) => Answer::Note(match *cloud == shared.me {
            true => shared.signed.borrow().as_ref().map(|note| Box::new(SignedNote::clone(note))),
            false if cloud == from => replica.read(|view| view.state.longest_note(view.records, cloud))?.map(Box::new),
            false => replica
                .read(|view| Ok(view.state.note(cloud).filter(|it| admission::note_fits(it)).cloned().map(Box::new)))?,
        }),
        Question::Note(ref cloud, Some(ref epoch)) => {
            let note = replica.read(|view| view.state.longest_note_in(view.records, (cloud, epoch)))?;
            Answer::Note(note.filter(admission::note_fits).map(Box::new))
        }
        Question::Root { ref cloud, ref epoch, size } => {
            Answer::Root(replica.read(|view| view.state.root_in(view.records, (cloud, epoch), size))?)
        }
        Question::Leaf { ref cloud, ref epoch, index, size } => {
            Answer::Leaf(replica.read(|view| view.state.proven_leaf(view.records, (cloud, epoch), index, size))?)
        }
        Question::Testimony(ref tags) => replica.read(|view| {
            let held = |tag| {
                let mut statements = view.state.testimony(view.records, std::slice::from_ref(tag))?;
                admission::keep(&mut statements, MAX_STRAYS, admission::statement_fits);
                Ok(statements)
            };
            let statements = fitting(tags, most, held, |statement| codec::encode(statement).len())?;
            let mut strays = view.state.stray_notes().into_iter().map(|chunk| chunk.note).collect();
            admission::keep(&mut strays, MAX_STRAYS, admission::note_fits);
            Ok(Answer::Testimony { statements, strays })
        })?,
        Question::Proofs(ref tag) => {
            let mut statements = replica.read(|view| view.state.full_testimony(view.records, tag))?;
            admission::keep(&mut statements, MAX_STRAYS, admission::statement_fits);
            Answer::Testimony { statements, strays: Vec::new() }
        }
    })
}

/// Collects the items for these tags until the answer is full. The peer asks again for the rest.
fn fitting<'t, T>(
    tags: &'t [Tag],
    most_bytes: usize,
    held: impl Fn(&'t Tag) -> Result<Vec<T>, Fatal>,
    size: impl Fn(&T) -> usize,
) -> Result<Vec<T>, Fatal> {
    let (mut found, mut bytes) = (Vec::new(), 0);
    for tag in tags {
        let held = held(tag)?;
        bytes += held.iter().map(&size).sum::<usize>();
        found.extend(held);
        if bytes >= most_bytes {
            break;
        }
    }
    Ok(found)
}
