//! One established connection to another cloud's leader: subscriptions, acknowledgements, requests, and the handling of chunks that do
//! not match the mirror.

use super::Welcome;
use super::waiters::{Waiter, Waiters};
use crate::peers::frames::{
    Answer, Extension, Frame, MAX_ASKED_EVIDENCE, Outbox, Question, Receiver, Reply, Request, Sender,
};
use crate::peers::health::peer_status::{Link, Signal, Stats};
use crate::peers::recovery::{epochs, renewals, replacement};
use crate::peers::replication::admission::Admitted;
use crate::peers::replication::ingest::{self, MAX_QUEUED, MAX_RESULTS, Piece, Settled};
use crate::peers::replication::missing::WantedBodies;
use crate::peers::replication::verify::{Checked, Verifier};
use crate::peers::replication::{investigate, testimony};
use crate::peers::requests::MAX_REQUESTS;
use crate::peers::{LOG_REJECTED, Shared, rotation};
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tercet_core::alerts::Severity;
use tercet_core::epochs::Opening;
use tercet_core::ids::{CloudId, EpochId, Hash, NodeId};
use tercet_core::mirrors::{ChunkOutcome, LogChunk};
use tercet_core::transparency::{Leaf, SignedNote};
use tercetd_host::mutex::lock;
use tercetd_raft::Waits;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::Instant;

/// Maximum queued requests to this connection's task.
const MAX_WISHES: usize = 16;
/// How long a subscription pauses after a rejected chunk. The pause doubles each time, up to `MAX_BACKOFF`.
const BACKOFF: Duration = Duration::from_millis(500);
const MAX_BACKOFF: Duration = Duration::from_secs(30);

/// A subscription to one log on this connection.
struct Subscription {
    serial: u64,
    epoch: Option<EpochId>,
    /// While the subscription is paused, the time at which it resumes.
    paused_until: Option<Instant>,
    backoff: Duration,
}

struct Session<'a> {
    shared: &'a Arc<Shared>,
    /// The cloud at the other end.
    cloud: CloudId,
    link: Link,
    sender: Outbox,
    subscriptions: BTreeMap<CloudId, Subscription>,
    serials: u64,
    asked: Waiters,
    wanted_evidence: VecDeque<Hash>,
    wanted_bodies: Option<WantedBodies>,
    verifier: Verifier,
    complained: bool,
    /// The number of known signer sets when paused subscriptions were last resumed because of a new set.
    signer_sets: usize,
    /// The greeting's notes, if the one of this cloud's log names an unknown signer set. The greeting does not count as
    /// an answer until the peer's sets have arrived.
    unverified: Option<Vec<SignedNote>>,
}

pub(super) async fn run(
    shared: &Arc<Shared>,
    cloud: &CloudId,
    node: &NodeId,
    welcome: Welcome,
    sender: Sender,
    receiver: Receiver<Reply>,
) -> io::Result<()> {
    let (wishes, wished) = mpsc::channel(MAX_WISHES);
    let link = Link { cloud: cloud.clone(), wishes };
    shared.peer_status.heard(cloud);
    shared.peer_status.shown_statements(shared, cloud, &welcome.statements);
    let is_verified = shared.peer_status.shown(shared, cloud, &welcome.notes);
    shared.peer_status.update(cloud, |peer| {
        if is_verified {
            peer.has_answered(cloud, &welcome.notes);
        }
        let own = welcome.notes.iter().find(|note| note.body.origin.cloud == *cloud);
        peer.signs.announced = own.map(|note| (note.body.origin.epoch, note.body.size));
        (peer.link, peer.via) = (Some(link.clone()), Some(node.clone()));
    });
    let mut session = Session {
        shared,
        cloud: cloud.clone(),
        link,
        sender: Outbox::new(sender, 2 * MAX_REQUESTS),
        subscriptions: BTreeMap::new(),
        serials: 0,
        asked: Waiters::default(),
        wanted_evidence: VecDeque::new(),
        wanted_bodies: None,
        verifier: Verifier::new(cloud.clone()),
        complained: false,
        signer_sets: 0,
        unverified: (!is_verified).then(|| welcome.notes.clone()),
    };
    session.begin(welcome).await?;
    session.serve(receiver, wished).await
}

impl Session<'_> {
    async fn begin(&mut self, welcome: Welcome) -> io::Result<()> {
        self.handle_news(&welcome.openings, &welcome.evidence).await?;
        for note in &welcome.notes {
            self.examine(note).map_err(io::Error::other)?;
        }
        self.subscribe(self.cloud.clone()).await
    }

    async fn serve(&mut self, mut receiver: Receiver<Reply>, mut wished: mpsc::Receiver<Signal>) -> io::Result<()> {
        let (queue, queued) = mpsc::channel(MAX_QUEUED);
        let (results, mut outcomes) = mpsc::channel(MAX_RESULTS);
        // Dropping the set aborts the ingest task when the session ends.
        let mut ingesting = JoinSet::new();
        ingesting.spawn(ingest::run(self.shared.clone(), queued, results));
        let mut room = None;
        loop {
            let next_resume = self.subscriptions.values().filter_map(|subscription| subscription.paused_until).min();
            tokio::select! {
                biased;
                outcome = outcomes.recv() => match outcome {
                    Some(outcome) => self.settle(outcome).await?,
                    None => return Err(io::Error::other("proposing ended")),
                },
                error = self.sender.failed() => return Err(error),
                wish = wished.recv() => match wish {
                    Some(Signal::Restart) => return Err(io::Error::other("nothing arrives")),
                    Some(wish) => self.grant(wish).await?,
                    None => return Ok(()),
                },
                // Backpressure: read a message only after reserving room for it in the ingest queue.
                permit = queue.clone().reserve_owned(), if room.is_none() => {
                    room = Some(permit.map_err(|_| io::Error::other("proposing ended"))?);
                }
                reply = receiver.recv(), if room.is_some() => match reply {
                    None => return Ok(()),
                    Some(reply) => {
                        if let Some(piece) = self.handle(reply?).await?
                            && let Some(permit) = room.take()
                        {
                            permit.send(piece);
                        }
                    }
                },
                () = tokio::time::sleep_until(next_resume.unwrap_or_else(Instant::now)), if next_resume.is_some() => {
                    self.resume_paused().await?;
                }
            }
        }
    }

    async fn handle(&mut self, frame: Admitted<Frame<Reply>>) -> io::Result<Option<Piece>> {
        self.shared.peer_status.heard(&self.cloud);
        let reply = match frame.into_inner() {
            Frame::Message(reply) => reply,
            Frame::Extension(extension) => return self.handle_extension(extension).map(|()| None),
        };
        match reply {
            Reply::Welcome { .. } => Err(io::Error::other("a second greeting")),
            Reply::Redirect { .. } => Err(io::Error::other("this node no longer leads its cloud")),
            Reply::News { openings, evidence } => self.handle_news(&openings, &evidence).await.map(|()| None),
            Reply::Chunk { serial, chunk } => self.chunk(serial, *chunk).await,
            Reply::Answer { id, answer } => self.answered(id, answer).await,
            Reply::Register(message) => {
                self.shared.message_of(&self.cloud).send_replace(Some(message.into()));
                Ok(None)
            }
        }
    }

    fn handle_extension(&mut self, extension: Extension) -> io::Result<()> {
        match extension {
            Extension::Response { id, body } => match self.asked.remove(id) {
                // The caller may have stopped waiting.
                Some(Waiter::Request(_, waiting)) => drop(waiting.send(body)),
                Some(_) => return Err(io::Error::other("an answer to another question")),
                None => {}
            },
            Extension::Waits { disk_ms, commit_ms, is_slow } => {
                let [disk, commit] = [disk_ms, commit_ms].map(|ms| Duration::from_millis(ms.into()));
                let report = Some((Waits { disk, commit, is_slow, slow_at: None }, Instant::now()));
                self.shared.peer_status.update(&self.cloud, |peer| peer.signs.reported = report);
            }
            Extension::Request { .. } => {}
        }
        Ok(())
    }

    // ---- subscriptions ----

    /// Subscribes to a log from the end of its mirror.
    async fn subscribe(&mut self, cloud: CloudId) -> io::Result<()> {
        let epoch = self.epoch_to_pull(&cloud)?;
        let size = |epoch| self.shared.replica.read(|view| Ok(view.state.log_size(&cloud, &epoch).unwrap_or(0)));
        let from = epoch.map_or(Ok(0), size).map_err(io::Error::other)?;
        self.serials += 1;
        let serial = self.serials;
        let backoff = self.subscriptions.get(&cloud).map_or(BACKOFF, |subscription| subscription.backoff);
        // If no epoch is known, ask for the openings, and subscribe again after a pause.
        let paused_until = epoch.is_none().then(|| Instant::now() + backoff);
        self.subscriptions.insert(cloud.clone(), Subscription { serial, epoch, paused_until, backoff });
        match epoch {
            Some(epoch) => self.sender.send(Request::Subscribe { cloud, epoch, from, serial }).await,
            None => self.ask(Question::Openings, Waiter::Openings).await,
        }
    }

    /// Returns the epoch to subscribe to: another cloud's current one, or this cloud's lost one while it recovers.
    fn epoch_to_pull(&self, cloud: &CloudId) -> io::Result<Option<EpochId>> {
        if self.shared.replica.read(|view| Ok(self.shared.is_unchecked_backup(view.state))).map_err(io::Error::other)? {
            return Ok(None);
        }
        if *cloud == self.shared.me {
            return Ok(self.shared.lost_epoch());
        }
        let epoch = self.shared.replica.read(|view| view.state.epoch_to_pull(view.records, cloud, &self.cloud));
        epoch.map_err(io::Error::other)
    }

    /// Pauses a subscription whose chunk was rejected, with exponential backoff.
    async fn pause(&mut self, cloud: &CloudId) -> io::Result<()> {
        let Some(subscription) = self.subscriptions.get_mut(cloud) else { return Ok(()) };
        subscription.paused_until = Some(Instant::now() + subscription.backoff);
        subscription.backoff = (subscription.backoff * 2).min(MAX_BACKOFF);
        self.serials += 1;
        subscription.serial = self.serials;
        if *cloud == self.cloud {
            self.shared.peer_status.update(cloud, |peer| peer.misfit = true);
        }
        self.sender.send(Request::Unsubscribe { cloud: cloud.clone() }).await
    }

    async fn resume_paused(&mut self) -> io::Result<()> {
        let now = Instant::now();
        let due = |s: &Subscription| s.paused_until.is_some_and(|until| until <= now);
        let clouds: Vec<CloudId> = self.subscriptions.iter().filter(|(_, s)| due(s)).map(|(c, _)| c.clone()).collect();
        for cloud in clouds {
            self.subscribe(cloud).await?;
        }
        Ok(())
    }

    async fn chunk(&mut self, serial: u64, chunk: LogChunk) -> io::Result<Option<Piece>> {
        let cloud = chunk.cloud.clone();
        let current = |s: &Subscription| s.serial == serial && s.epoch == Some(chunk.epoch) && s.paused_until.is_none();
        if !self.subscriptions.get(&cloud).is_some_and(current) {
            return Ok(None);
        }
        Stats::add(&self.shared.peer_status.stats.chunks_received);
        match self.verifier.chunk(self.shared, chunk).await.map_err(io::Error::other)? {
            Checked::Good(chunk) => {
                let tags = chunk.leaves.iter().filter_map(Leaf::tag);
                lock(&self.shared.missing_bodies).note_holder(&cloud, tags, Instant::now());
                return Ok(Some(Piece::Chunk { chunk, serial }));
            }
            Checked::Known => {
                self.note_signing(&cloud);
                self.fits(&cloud, serial).await?;
            }
            Checked::UnknownEpoch => {
                self.ask(Question::Openings, Waiter::Openings).await?;
                self.dropped(&cloud, "its epoch is unknown here").await?;
            }
            Checked::UnknownSigners(reason) => {
                self.ask(Question::Openings, Waiter::Openings).await?;
                // The first note of a new signer set usually overtakes the set.
                if self.subscriptions.get(&cloud).is_some_and(|subscription| subscription.backoff == BACKOFF) {
                    Stats::add(&self.shared.peer_status.stats.chunks_dropped);
                    self.pause(&cloud).await?;
                } else {
                    self.dropped(&cloud, &reason).await?;
                }
            }
            Checked::Contradiction(note) => {
                let (shared, stray) = (self.shared.clone(), SignedNote::clone(&note));
                self.shared.tasks.spawn(async move { testimony::keep(&shared, stray).await });
                investigate::start(self.shared, *note, self.link.clone());
                self.dropped(&cloud, "it is signed, and contradicts what is held here").await?;
            }
            Checked::Bad(reason) => self.dropped(&cloud, &reason).await?,
        }
        Ok(None)
    }

    async fn dropped(&mut self, cloud: &CloudId, reason: &str) -> io::Result<()> {
        Stats::add(&self.shared.peer_status.stats.chunks_dropped);
        if !std::mem::replace(&mut self.complained, true) {
            tercetd_host::warn!(node = %self.shared.node, log = %cloud, from = %self.cloud, "a chunk was dropped: {reason}");
        }
        if *cloud == self.cloud {
            let alerts = self.shared.replica.local_alerts().while_leading().after(MAX_BACKOFF);
            let message = format!("the log of cloud {cloud} keeps being rejected: {reason}; see `tercet status`");
            alerts.raise(cloud.as_str(), LOG_REJECTED, Severity::High, message);
        }
        self.pause(cloud).await
    }

    async fn settle(&mut self, outcome: Settled) -> io::Result<()> {
        let (cloud, serial, outcome, note) = match outcome {
            Settled::Chunk { cloud, serial, outcome, note } => (cloud, serial, outcome, note),
            Settled::Lost(reason) => return Err(io::Error::other(reason)),
        };
        if self.subscriptions.get(&cloud).is_none_or(|subscription| subscription.serial != serial) {
            return Ok(());
        }
        if matches!(outcome, ChunkOutcome::Extended { size } if size < note.body.size) {
            self.shared.peer_status.with(&cloud, |peer| peer.signs.catches_up = true);
        } else if matches!(outcome, ChunkOutcome::Extended { .. } | ChunkOutcome::Known) {
            self.note_signing(&cloud);
        }
        match outcome {
            ChunkOutcome::Extended { .. } | ChunkOutcome::Known => self.fits(&cloud, serial).await,
            ChunkOutcome::Gap { .. } => self.subscribe(cloud).await,
            ChunkOutcome::Mismatch => {
                investigate::start(self.shared, *note, self.link.clone());
                self.dropped(&cloud, "its leaves do not lead to its checkpoint").await
            }
            ChunkOutcome::WrongEpoch => {
                self.ask(Question::Openings, Waiter::Openings).await?;
                self.dropped(&cloud, "its epoch is closed or unknown here").await
            }
        }
    }

    /// Records that the mirror of `cloud` has reached the checkpoint of a chunk. A relayed one may be of any age.
    fn note_signing(&self, cloud: &CloudId) {
        if *cloud == self.cloud {
            self.shared.heard_signing.note(cloud);
        }
    }

    /// Acknowledges a chunk that was applied or already known, and resets the subscription's backoff.
    async fn fits(&mut self, cloud: &CloudId, serial: u64) -> io::Result<()> {
        if let Some(subscription) = self.subscriptions.get_mut(cloud) {
            subscription.backoff = BACKOFF;
        }
        if *cloud == self.cloud {
            let now = Some(Instant::now());
            self.shared.peer_status.with(cloud, |peer| (peer.progress, peer.misfit) = (now, false));
            self.shared.replica.local_alerts().clear(cloud.as_str(), LOG_REJECTED);
        }
        self.sender.send(Request::Ack { cloud: cloud.clone(), serial }).await
    }

    // ---- wishes, questions and news ----

    async fn grant(&mut self, wish: Signal) -> io::Result<()> {
        match wish {
            Signal::Request { topic, body, answer } => {
                let Some(id) = self.asked.admit(Waiter::Request(topic, answer)) else { return Ok(()) };
                self.sender.send_frame(Frame::Extension(Extension::Request { id, topic: topic.into(), body })).await
            }
            Signal::Ask { question, answer } => self.ask(question, Waiter::Link(answer)).await,
            Signal::Bodies(wanted) => self.fetch_bodies(wanted).await,
            Signal::Relay(cloud) if !self.subscriptions.contains_key(&cloud) => {
                tercetd_host::info!(log = %cloud, via = %self.cloud, "taking a detour");
                self.subscribe(cloud).await
            }
            Signal::StopRelay(cloud) if self.subscriptions.remove(&cloud).is_some() => {
                tercetd_host::info!(log = %cloud, via = %self.cloud, "the detour ends");
                self.sender.send(Request::Unsubscribe { cloud }).await
            }
            Signal::FollowEpochs => self.follow_epochs().await,
            Signal::Resume => {
                self.end_pauses();
                Ok(())
            }
            Signal::Relay(_) | Signal::StopRelay(_) | Signal::Restart => Ok(()),
        }
    }

    async fn ask(&mut self, question: Question, waiter: Waiter) -> io::Result<()> {
        let Some(id) = self.asked.admit(waiter) else { return Ok(()) };
        self.sender.send(Request::Ask { id, question }).await
    }

    async fn answered(&mut self, id: u64, answer: Answer) -> io::Result<Option<Piece>> {
        match (self.asked.remove(id), answer) {
            (None, _) if !self.asked.was_asked(id) => return Err(io::Error::other("an answer to no question")),
            // The question was dropped, because its caller stopped waiting.
            (None, _) => {}
            (Some(Waiter::Link(waiting)), answer) => {
                // The caller may have stopped waiting.
                let _ = waiting.send(answer);
            }
            (Some(Waiter::Bodies), Answer::Bodies(bodies)) => {
                if let Some(wanted) = self.wanted_bodies.take() {
                    self.fetch_bodies(wanted).await?;
                }
                let admitted = self.verifier.bodies(self.shared, bodies).await.map_err(io::Error::other)?;
                return Ok((!admitted.is_empty()).then_some(Piece::Bodies(admitted)));
            }
            (Some(Waiter::Evidence), Answer::Evidence(found)) => {
                for evidence in found {
                    investigate::accuse(self.shared, evidence).await;
                }
                self.fetch_evidence().await?;
            }
            (Some(Waiter::Openings), Answer::Openings(found)) => {
                let (updates, keys): (Vec<_>, Vec<_>) = found.into_iter().partition(Opening::is_root_update);
                replacement::learn_updates(self.shared, updates.iter().filter_map(Opening::root_update).collect())
                    .await;
                let (found, sets): (Vec<_>, Vec<_>) = keys.into_iter().partition(Opening::is_epoch);
                if let Some(rival) = epochs::rival(self.shared, &found) {
                    tercetd_host::error!(cloud = %self.cloud, "{}", rival.why);
                    let replaced = rival.replaced;
                    self.shared.peer_status.update(&self.cloud, |peer| peer.rival = Some(rival));
                    if replaced {
                        return Err(io::Error::other("this cloud was renewed elsewhere"));
                    }
                }
                renewals::take(self.shared, &self.cloud, found).await;
                rotation::learn(self.shared, &self.cloud, sets).await;
                if let Some(notes) = self.unverified.take() {
                    self.shared.peer_status.shown(self.shared, &self.cloud, &notes);
                    self.shared.peer_status.update(&self.cloud, |peer| peer.has_answered(&self.cloud, &notes));
                }
                self.follow_epochs().await?;
                self.follow_signers().await?;
            }
            (Some(_), _) => return Err(io::Error::other("an answer to another question")),
        }
        Ok(None)
    }

    async fn handle_news(&mut self, openings: &[EpochId], evidence: &[Hash]) -> io::Result<()> {
        let known = epochs::known(self.shared);
        if self.unverified.is_some() || openings.iter().any(|epoch| !known.contains(epoch)) {
            self.ask(Question::Openings, Waiter::Openings).await?;
        }
        let new = self.shared.replica.read(|view| {
            Ok(evidence.iter().filter(|id| !view.state.has_evidence(id)).copied().collect::<VecDeque<_>>())
        });
        let fetching = !self.wanted_evidence.is_empty();
        self.wanted_evidence = new.map_err(io::Error::other)?;
        if fetching { Ok(()) } else { self.fetch_evidence().await }
    }

    async fn fetch_evidence(&mut self) -> io::Result<()> {
        let count = self.wanted_evidence.len().min(MAX_ASKED_EVIDENCE);
        let ids: Vec<Hash> = self.wanted_evidence.drain(..count).collect();
        if ids.is_empty() { Ok(()) } else { self.ask(Question::Evidence(ids), Waiter::Evidence).await }
    }

    /// Asks for the first of these bodies, and keeps the rest until the answer arrives.
    async fn fetch_bodies(&mut self, wanted: WantedBodies) -> io::Result<()> {
        let (tags, rest) = wanted.split_question();
        self.wanted_bodies = rest;
        self.ask(Question::Bodies(tags), Waiter::Bodies).await
    }

    /// Resubscribes to each log whose epoch has changed.
    async fn follow_epochs(&mut self) -> io::Result<()> {
        let clouds: Vec<CloudId> = self.subscriptions.keys().cloned().collect();
        for cloud in clouds {
            let current = self.epoch_to_pull(&cloud)?;
            if self.subscriptions.get(&cloud).is_some_and(|subscription| subscription.epoch != current) {
                self.subscribe(cloud).await?;
            }
        }
        Ok(())
    }

    /// Resumes paused subscriptions after a new signer set has arrived, because they may have been waiting for it.
    async fn follow_signers(&mut self) -> io::Result<()> {
        let known = self.shared.replica.read(|view| Ok(view.state.signer_sets().len())).map_err(io::Error::other)?;
        if std::mem::replace(&mut self.signer_sets, known) != known {
            self.end_pauses();
        }
        Ok(())
    }

    fn end_pauses(&mut self) {
        let paused = self.subscriptions.values_mut().filter_map(|subscription| subscription.paused_until.as_mut());
        paused.for_each(|until| *until = Instant::now());
    }

    /// Checks a note of the server's greeting against the mirror. A contradiction starts a fork investigation.
    fn examine(&self, note: &SignedNote) -> Result<(), tercet_core::records::Fatal> {
        let origin = &note.body.origin;
        if origin.cloud == self.shared.me {
            return Ok(());
        }
        if self.shared.replica.read(|view| view.state.is_contradicted_by(view.records, note))? {
            investigate::start(self.shared, note.clone(), self.link.clone());
        }
        let diverges = self.shared.replica.read(|view| {
            let known = view.state.note_in(&origin.cloud, &origin.epoch);
            Ok(known.is_some_and(|known| known.body.diverges_from(&note.body)))
        })?;
        if diverges {
            let (shared, note) = (self.shared.clone(), note.clone());
            self.shared.tasks.spawn(async move { testimony::keep(&shared, note).await });
        }
        Ok(())
    }
}
