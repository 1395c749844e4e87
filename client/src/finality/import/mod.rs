//! Imports a file of events in signed batches, several at a time, retrying through outages and across clouds. An import can be stopped
//! and rerun at any time, because events are deduplicated by key. It keeps no state on disk.
//!
//! When waiting for FINAL, the importer keeps each event until two clouds report it FINAL. If the cloud that accepted it does not
//! pass it on, the event is submitted to another cloud. A line fails only if two clouds refuse it.

mod chunks;
mod lines;
mod seen;
mod texts;
mod tracker;

pub use lines::{BadLine, Lines, MAX_LINE_BYTES, MAX_SKIPPED_BYTES, Prepared};
pub use seen::SeenIds;

use crate::connection::client::{Client, Patience, Route};
use crate::connection::error::{Error, Problem};
use crate::connection::one_cloud::{Reply, ReplyError};
use crate::finality::events::{Accepted, MAX_BATCH_BYTES, MAX_BATCH_EVENTS, MAX_LEVELS, Until, Wait};
use crate::finality::sign::Signer;
use crate::lock;
use chunks::Chunks;
use futures::future::join_all;
use lines::Chunk;
use serde::Serialize;
use std::collections::BTreeSet;
use std::io::{BufReader, Read};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tercet_api::events::LevelsAnswer;
use tercet_api::reason::Reason;
use tercet_core::events::Level;
use tercet_core::ids::{CloudId, EventKey, Hash, TenantId};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tracker::{Tracked, Tracker};

/// The default number of events in a batch.
pub const DEFAULT_BATCH: usize = 256;
/// The maximum number of batches in flight.
const MAX_IN_FLIGHT: usize = 4;
/// Reading pauses while this many events, or this many bytes of them, are held in memory waiting for FINAL.
const MAX_UNSETTLED: usize = 50_000;
const MAX_UNSETTLED_BYTES: usize = 256 << 20;
/// The maximum size of the events in one batch: half of the server's limit, which leaves room for the JSON around them.
const BATCH_BYTES: usize = MAX_BATCH_BYTES / 2;
/// The interval at which the import checks for due resends and polls.
const TICK: Duration = Duration::from_millis(50);
/// How long a node holds a poll until its events have their level.
const POLL_WAIT: Duration = Duration::from_secs(1);
/// The shortest and the longest time between two polls that settle few events, as during an outage.
const POLL_PAUSE_MIN: Duration = Duration::from_millis(100);
const POLL_PAUSE_MAX: Duration = Duration::from_secs(2);
/// The maximum number of polls in flight.
const MAX_POLLS: usize = 8;
/// The timeout of one level request, beyond its wait.
const POLL_TIMEOUT: Duration = Duration::from_secs(3);
/// How many events in conflict are read from a cloud at the same time.
const CONFLICTS_AT_ONCE: usize = 16;
/// The default pause before events are sent again after a retryable refusal.
const RESEND_PAUSE: Duration = Duration::from_millis(500);
/// The longest pause before a resend that a cloud may ask for.
const RESEND_PAUSE_MAX: Duration = Duration::from_secs(30);
/// How long an import that ends early waits for requests in flight. Without a limit they could last as long as an
/// outage.
const COLLECT: Duration = Duration::from_secs(5);

/// The settings of an import.
pub struct Options {
    /// The number of events per request. It is clamped to the range that the server accepts.
    pub batch: usize,
    /// How far each event must get.
    pub until: Until,
    /// The timeout of the whole import; `None` waits through any outage.
    pub timeout: Option<Duration>,
    /// The cloud that is asked first for every batch. Without it, batches are spread over the clouds.
    pub prefer: Option<CloudId>,
}

impl Options {
    fn batch_size(&self) -> usize {
        self.batch.clamp(1, MAX_BATCH_EVENTS)
    }
}

/// The import's live counters, for a progress display.
#[derive(Debug, Default)]
pub struct Progress {
    /// The input bytes read so far. Only [`import`] counts them.
    pub bytes: AtomicU64,
    /// The events read so far, including invalid ones.
    pub total: AtomicU64,
    /// The accepted events that the answering cloud did not have yet.
    pub new: AtomicU64,
    /// The events that the answering cloud had already.
    pub existing: AtomicU64,
    /// The events that are known to be FINAL or SEALED.
    pub finals: AtomicU64,
    /// The events that are known to be SEALED.
    pub sealed: AtomicU64,
    /// The events that were invalid, or were refused for good.
    pub failed: AtomicU64,
    /// The number of resends. An event counts each time that it is sent again.
    pub again: AtomicU64,
    /// The events that lost their key to another content, or can reach no quorum.
    pub quarantined: AtomicU64,
    /// The latest retryable error that postponed events.
    pub refusal: Mutex<Option<String>>,
}

impl Progress {
    /// The refusal that the import has recorded, if any.
    pub fn refusal(&self) -> Option<String> {
        lock(&self.refusal).clone()
    }

    fn record_refusal(&self, why: String) {
        *lock(&self.refusal) = Some(why);
    }
}

/// The final counts of an import.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Summary {
    /// The number of events read, including invalid ones.
    pub total: u64,
    /// The number of accepted events that the answering cloud did not have yet.
    pub new: u64,
    /// The number of events that the answering cloud had already, as after an interrupted import.
    pub existing: u64,
    /// The number of events that were FINAL or SEALED at the end.
    #[serde(rename = "final")]
    pub finals: u64,
    /// The number of events that were SEALED at the end. They also count in `finals`.
    pub sealed: u64,
    /// The number of events that were invalid, or were refused for good.
    pub failed: u64,
}

/// The result of an import: its summary, and the reason if it ended early.
#[derive(Debug)]
pub struct Ended {
    /// The counts, which cover only a part of the input if the import ended early.
    pub summary: Summary,
    /// The number of events that were found QUARANTINED. Each was passed to `report`.
    pub quarantined: u64,
    /// Whether [`Options::timeout`] expired before every event was done.
    pub timed_out: bool,
    /// The latest retryable error that postponed events, if any.
    pub refusal: Option<String>,
    /// The error that ended the import early, such as an unreadable file or a refused signature.
    pub stopped: Option<Error>,
}

type Report = dyn Fn(&BadLine) + Send + Sync;
type ReportWithConflict = dyn Fn(&BadLine, Option<IdConflict>) + Send + Sync;

/// Why a line fails with `id_reuse`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum IdConflict {
    /// Its id names another content.
    OtherContent,
    /// Its id named an event that was erased.
    Erased,
}

/// The result of a background task: a submitted batch, or a poll of levels.
enum Done {
    Batch { events: Vec<Tracked>, first: bool, result: Result<Vec<Result<Accepted, ReplyError>>, ReplyError> },
    Poll { begun: Instant, asked: Vec<Tracked>, answers: Vec<(CloudId, Vec<Option<Level>>)> },
}

/// Imports all events in `input`. `report` is called for each line that fails.
pub async fn import(
    client: Arc<Client>,
    signer: Signer,
    input: Box<dyn Read + Send>,
    options: Options,
    progress: Arc<Progress>,
    report: Box<Report>,
) -> Ended {
    import_naming_clouds(client, signer, input, options, progress, report).await.0
}

/// Like [`import`], and also returns the clouds on whose word events count as new or existing.
pub async fn import_naming_clouds(
    client: Arc<Client>,
    signer: Signer,
    input: Box<dyn Read + Send>,
    options: Options,
    progress: Arc<Progress>,
    report: Box<Report>,
) -> (Ended, BTreeSet<CloudId>) {
    let mut lines = Lines::new(BufReader::with_capacity(1 << 16, input), signer.tenant().clone());
    let chunks = chunks::read_stream(move || lines.chunk(1, BATCH_BYTES), options.batch_size());
    import_chunks(client, signer, chunks, Reuse::Fails, options, progress, Box::new(move |bad, _| report(bad))).await
}

/// How to treat an event whose ID already names another content.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Reuse {
    /// The event fails. If the input has both contents, only the first is sent.
    Fails,
    /// The event counts as existing: its ID is derived from its meaning, so the other content is another spelling of
    /// it. The input should not repeat an ID.
    Exists,
}

/// Like [`import`], for events that the caller reads from another format. `events` runs on a thread of its own, and may block.
/// `report` also learns whether a line failed because of its id.
pub async fn import_events_with_conflicts(
    client: Arc<Client>,
    signer: Signer,
    mut events: impl Iterator<Item = std::io::Result<Result<Prepared, BadLine>>> + Send + 'static,
    reuse: Reuse,
    options: Options,
    progress: Arc<Progress>,
    report: Box<ReportWithConflict>,
) -> Ended {
    let batch = options.batch_size();
    let chunks = chunks::read(move || Chunk::of(&mut events, batch, BATCH_BYTES), MAX_IN_FLIGHT);
    import_chunks(client, signer, chunks, reuse, options, progress, report).await.0
}

async fn import_chunks(
    client: Arc<Client>,
    signer: Signer,
    chunks: Chunks,
    reuse: Reuse,
    options: Options,
    progress: Arc<Progress>,
    report: Box<ReportWithConflict>,
) -> (Ended, BTreeSet<CloudId>) {
    let deadline = options.timeout.map(|timeout| Instant::now() + timeout);
    let mut run = Run {
        reuse,
        seen: SeenIds::default(),
        answered_by: BTreeSet::new(),
        tracker: Tracker::new(options.until),
        tasks: JoinSet::new(),
        turn: 0,
        polling: 0,
        poll_pause: POLL_PAUSE_MIN,
        poll_at: Instant::now(),
        in_flight: 0,
        reading: true,
        client,
        signer,
        options,
        deadline,
        progress,
        report,
    };
    let stopped = run.drive(chunks).await.err();
    let timed_out = stopped.is_none() && !run.is_complete();
    let _ = tokio::time::timeout(COLLECT, run.collect()).await;
    run.count_levels().await;
    let quarantined = run.progress.quarantined.load(Relaxed);
    let (summary, refusal) = (run.progress.summary(), run.progress.refusal());
    (Ended { summary, quarantined, timed_out, refusal, stopped }, run.answered_by)
}

struct Run {
    reuse: Reuse,
    seen: SeenIds,
    answered_by: BTreeSet<CloudId>,
    tracker: Tracker,
    tasks: JoinSet<Done>,
    /// The round-robin counter for batches. Polls must not advance it, or every resend could go to the same cloud.
    turn: usize,
    polling: usize,
    poll_pause: Duration,
    poll_at: Instant,
    in_flight: usize,
    reading: bool,
    client: Arc<Client>,
    signer: Signer,
    options: Options,
    deadline: Option<Instant>,
    progress: Arc<Progress>,
    report: Box<ReportWithConflict>,
}

impl Run {
    fn is_complete(&self) -> bool {
        !self.reading && self.in_flight == 0 && self.tracker.is_done()
    }

    /// Reads, submits and polls until every event has reached the wanted level, or the deadline passes.
    async fn drive(&mut self, mut chunks: Chunks) -> Result<(), Error> {
        let (deadline, limited) = (self.deadline.unwrap_or_else(Instant::now), self.deadline.is_some());
        let mut tick = tokio::time::interval(TICK);
        tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        while !self.is_complete() {
            let has_room = self.tracker.unsettled() < MAX_UNSETTLED && self.tracker.bytes() < MAX_UNSETTLED_BYTES;
            let may_read = self.reading && self.in_flight < MAX_IN_FLIGHT && has_room;
            tokio::select! {
                chunk = chunks.recv(), if may_read => match chunk {
                    None => self.reading = false,
                    Some(Err(error)) => return Err(Error::Invalid(format!("cannot read the file: {error}"))),
                    Some(Ok(chunk)) => self.accept(chunk),
                },
                Some(done) = self.tasks.join_next() => {
                    let done = done.map_err(|error| Error::Invalid(format!("a task of the import died: {error}")))?;
                    self.finish(done)?;
                    // While more events follow, only the tick starts a poll that is not full.
                    self.poll(if self.reading || self.in_flight > 0 { MAX_LEVELS } else { 1 });
                }
                () = tokio::time::sleep_until(deadline), if limited => return Ok(()),
                _ = tick.tick() => {
                    self.send_again();
                    self.poll(1);
                }
            }
        }
        Ok(())
    }

    /// Processes the results of the tasks that are still running when the import ends early.
    async fn collect(&mut self) {
        while let Some(done) = self.tasks.join_next().await {
            if let Ok(done) = done {
                // Further errors are ignored: the import already has a reason for ending.
                let _ = self.finish(done);
            }
        }
    }

    fn accept(&mut self, mut chunk: Chunk) {
        self.progress.bytes.fetch_add(chunk.bytes, Relaxed);
        let bad = chunk.bad.len() as u64 + chunk.unreadable;
        self.progress.total.fetch_add(chunk.events.len() as u64 + bad, Relaxed);
        self.progress.failed.fetch_add(chunk.unreadable, Relaxed);
        for bad in &chunk.bad {
            self.fail(bad, None);
        }
        if self.reuse == Reuse::Fails {
            chunk.events.retain(|event| {
                let Some(first) = self.seen.conflict(event) else { return true };
                let why = format!("id_reuse: line {first} already uses id {} for different content", event.key);
                self.fail(&BadLine { line: event.line, why }, Some(IdConflict::OtherContent));
                false
            });
        }
        let events: Vec<Tracked> = chunk.events.into_iter().map(Tracked::new).collect();
        let route = self.next_route();
        self.submit(events, route, true);
    }

    fn fail(&self, bad: &BadLine, conflict: Option<IdConflict>) {
        self.progress.failed.fetch_add(1, Relaxed);
        (self.report)(bad, conflict);
    }

    fn next_cloud(&mut self) -> CloudId {
        self.turn += 1;
        let clouds = self.client.clouds();
        clouds[self.turn % clouds.len()].name.clone()
    }

    fn next_route(&mut self) -> Route {
        Route::Prefer(self.options.prefer.clone().unwrap_or_else(|| self.next_cloud()))
    }

    fn submit(&mut self, events: Vec<Tracked>, route: Route, first: bool) {
        if events.is_empty() {
            return;
        }
        let (client, signer) = (self.client.clone(), self.signer.clone());
        let patience =
            Patience::through_outages(self.deadline.map(|deadline| deadline.saturating_duration_since(Instant::now())));
        self.in_flight += 1;
        self.tasks.spawn(async move {
            let items = Vec::from_iter(events.iter().filter_map(|event| Some((&event.key, event.item.as_ref()?))));
            let result = client.one_cloud(&route).with_patience(patience).submit_each(&signer, &items, None).await;
            Done::Batch { events, first, result }
        });
    }

    /// Resubmits the events that are due: those with a retryable refusal, and those that a polled cloud does not know.
    fn send_again(&mut self) {
        while self.in_flight < MAX_IN_FLIGHT {
            let Some((cloud, first, events)) = self.tracker.due(self.options.batch_size()) else {
                return;
            };
            self.progress.again.fetch_add(events.len() as u64, Relaxed);
            let route = cloud.map_or_else(|| self.next_route(), Route::Prefer);
            self.submit(events, route, first);
        }
    }

    /// Has two clouds wait for the levels of the oldest open events, in polls of at least `least` events.
    fn poll(&mut self, least: usize) {
        while self.polling < MAX_POLLS && self.tracker.open() >= least && Instant::now() >= self.poll_at {
            // The clouds take turns, so that a liar is not in every pair. One that has just failed comes last.
            let clouds = self.client.clouds();
            let route = Route::Prefer(clouds[self.tracker.start_poll(clouds.len())].name.clone());
            let pair =
                Vec::from_iter(self.client.order(&route).unwrap_or_default().iter().take(2).map(|it| it.name.clone()));

            let mut asked = self.tracker.take_open(MAX_LEVELS);
            let (client, tenant) = (self.client.clone(), self.signer.tenant().clone());
            let wait = match self.options.until {
                Until::Level(wait) => Some((wait, POLL_WAIT)),
                Until::Accepted | Until::Stored => None,
            };
            self.polling += 1;
            self.tasks.spawn(async move {
                let begun = Instant::now();
                let events: Vec<_> = asked.iter().map(|event| (&event.key, &event.content)).collect();
                let replies =
                    join_all(pair.iter().map(|cloud| poll_levels(&client, cloud, &tenant, &events, wait))).await;
                let mut answers = Vec::new();
                for (cloud, answer) in pair.into_iter().zip(replies).filter_map(|(cloud, it)| Some((cloud, it?))) {
                    for at in answer.erased {
                        asked.get_mut(at).map(|event| event.erased_at.insert(cloud.clone()));
                    }
                    answers.push((cloud, answer.known.levels));
                }
                Done::Poll { begun, asked, answers }
            });
        }
    }

    fn finish(&mut self, done: Done) -> Result<(), Error> {
        match done {
            Done::Poll { begun, asked, answers } => {
                self.polling -= 1;
                let count = asked.len();
                if self.tracker.learn(asked, &answers, &self.progress) * 4 < count {
                    self.poll_at = self.poll_at.max(begun + self.poll_pause);
                    self.poll_pause = (self.poll_pause * 2).min(POLL_PAUSE_MAX);
                } else {
                    self.poll_at = begun;
                    self.poll_pause = POLL_PAUSE_MIN;
                }
            }
            Done::Batch { events, first, result } => {
                self.in_flight -= 1;
                match result {
                    Ok(results) => {
                        for (event, result) in events.into_iter().zip(results) {
                            self.settle(event, first, result)?;
                        }
                    }
                    Err(error) => match error.certain() {
                        Some(error) if !error.is_retryable() => return Err(error.clone()),
                        _ => self.postpone(events, first, error),
                    },
                }
            }
        }
        for line in std::mem::take(&mut self.tracker.quarantined) {
            self.report_quarantined(line);
        }
        std::mem::take(&mut self.tracker.erased).iter().for_each(|event| self.report_erased(event));
        Ok(())
    }

    /// The counter that includes an accepted event.
    fn counter(&self, event: &Tracked) -> &AtomicU64 {
        if event.is_new { &self.progress.new } else { &self.progress.existing }
    }

    /// Counts an accepted event as if its cloud had refused it at once.
    fn report_erased(&self, event: &Tracked) {
        self.counter(event).fetch_sub(1, Relaxed);
        if self.reuse == Reuse::Exists {
            self.progress.existing.fetch_add(1, Relaxed);
        } else {
            self.fail_as_erased(event);
        }
    }

    /// Leaves out the server's advice to use a new id, because the erased event may have come from this same line.
    fn fail_as_erased(&self, event: &Tracked) {
        let advice = "if this import or an earlier one stored it, a new id would duplicate it";
        let why = format!("id_reuse: event {} was erased, and its id cannot be used again; {advice}", event.key);
        self.fail(&BadLine { line: event.line, why }, Some(IdConflict::Erased));
    }

    fn report_quarantined(&self, line: u64) {
        self.progress.quarantined.fetch_add(1, Relaxed);
        let why =
            "QUARANTINED: the clouds rejected it or voted for other contents under this id, so it can reach no quorum"
                .to_owned();
        (self.report)(&BadLine { line, why }, None);
    }

    /// Sends events again later. The refusal is temporary, as when too many events await FINAL, or no second cloud confirms it.
    fn postpone(&mut self, events: Vec<Tracked>, first: bool, error: ReplyError) {
        self.progress.record_refusal(error.to_string());
        let pause = match error.believe("it only chooses a pause, which is bounded") {
            Error::Refused(problem) => pause_after(&problem),
            _ => RESEND_PAUSE,
        };
        self.tracker.later(events, first, pause);
    }

    fn settle(&mut self, mut event: Tracked, first: bool, result: Result<Accepted, ReplyError>) -> Result<(), Error> {
        let error = match result {
            Err(error) => error,
            Ok(Accepted { content, receipt }) => {
                let home = receipt.cloud().clone();
                let says_new = receipt.believe("it only counts an event as new or existing, which decides nothing").new;
                // If an existing event is new to the next cloud, the first one did not have it.
                if !first {
                    self.counter(&event).fetch_sub(1, Relaxed);
                }
                event.is_new = event.is_new || (says_new && self.seen.count_as_new(&event.key));
                self.counter(&event).fetch_add(1, Relaxed);
                event.content = content;
                self.answered_by.insert(home.clone());
                self.tracker.accepted(event, home, &self.progress);
                return Ok(());
            }
        };
        match error.certain() {
            Some(Error::Refused(problem)) if !problem.retryable => return self.refused(event, first, problem.clone()),
            _ => self.postpone(vec![event], first, error),
        }
        Ok(())
    }

    /// Handles an event that a quorum of clouds refuses for good.
    fn refused(&mut self, mut event: Tracked, first: bool, problem: Box<Problem>) -> Result<(), Error> {
        match problem {
            // These errors would hit every event, so stop the import.
            problem if matches!(problem.code.as_str(), "unknown_tenant" | "bad_signature" | "forbidden") => {
                return Err(Error::Refused(problem));
            }
            problem if event.was_sent_as_typed(&problem) => self.tracker.later(vec![event], first, Duration::ZERO),
            problem if first && problem.code == "id_reuse" && self.reuse == Reuse::Exists => {
                self.progress.existing.fetch_add(1, Relaxed);
            }
            problem if first && problem.code == "id_reuse" && problem.reason() == Some(Reason::Erased) => {
                self.fail_as_erased(&event);
            }
            problem if first => {
                let conflict = (problem.code == "id_reuse").then_some(IdConflict::OtherContent);
                self.fail(&BadLine { line: event.line, why: problem.to_string() }, conflict);
            }
            // The event was accepted once and is refused now: another content won the race for its key.
            problem if problem.code == "id_reuse" => self.tracker.accepted_elsewhere(event, &problem),
            // The cloud that accepted it may have dropped it.
            problem => {
                self.counter(&event).fetch_sub(1, Relaxed);
                self.fail(&BadLine { line: event.line, why: problem.to_string() }, None);
            }
        }
        Ok(())
    }

    /// Reads the levels of all events that were not seen SEALED once more, for the summary. The third cloud is asked only if the first
    /// two differ, and a cloud that fails is not asked again.
    async fn count_levels(&mut self) {
        let open = self.tracker.drain();
        let (client, tenant) = (&*self.client, self.signer.tenant());
        let mut clouds = Vec::from_iter(client.order(&Route::Any).unwrap_or_default().iter().map(|it| it.name.clone()));
        for chunk in open.chunks(MAX_LEVELS) {
            let events = &Vec::from_iter(chunk.iter().map(|rest| (&rest.key, &rest.content)));
            let ask = |cloud: CloudId| async move {
                poll_levels(client, &cloud, tenant, events, None).await.map(|answer| (cloud, answer.known.levels))
            };
            let (first, rest) = clouds.split_at(clouds.len().min(2));
            let mut answers = Vec::from_iter(join_all(first.iter().cloned().map(ask)).await.into_iter().flatten());
            if !matches!(&answers[..], [one, other] if one.1 == other.1) {
                answers.extend(join_all(rest.iter().cloned().map(ask)).await.into_iter().flatten());
                clouds = answers.iter().map(|(cloud, _)| cloud.clone()).collect();
            }
            if answers.len() < 2 {
                return;
            }
            for (at, rest) in chunk.iter().enumerate() {
                let level = tracker::confirmed(answers.iter().filter_map(|(_, levels)| levels[at]));
                tracker::count(rest.counted, level, &self.progress);
                if let Some(line) = rest.line.filter(|_| level == Level::Quarantined) {
                    self.report_quarantined(line);
                }
            }
        }
    }
}

impl Progress {
    /// The counts so far.
    pub fn summary(&self) -> Summary {
        Summary {
            total: self.total.load(Relaxed),
            new: self.new.load(Relaxed),
            existing: self.existing.load(Relaxed),
            finals: self.finals.load(Relaxed),
            sealed: self.sealed.load(Relaxed),
            failed: self.failed.load(Relaxed),
        }
    }
}

/// One cloud's report on these events, with one level for each; `None` if it does not answer.
async fn poll_levels(
    client: &Client,
    cloud: &CloudId,
    tenant: &TenantId,
    events: &[(&EventKey, &Hash)],
    wait: Option<(Wait, Duration)>,
) -> Option<LevelsAnswer> {
    let total = POLL_TIMEOUT + wait.map_or(Duration::ZERO, |(_, time)| time);
    let patience = Patience { nobody_listens: Some(Duration::ZERO), ..Patience::interactive(total) };
    let cloud = &client.only(cloud).with_patience(patience);
    let mut answer = reported(cloud.wait_for_levels(tenant, events, wait).await)?;
    let levels = &mut answer.known.levels;
    let finals = Vec::from_iter((0..levels.len()).filter(|at| levels[*at] == Some(Level::Final)));
    if finals.is_empty() {
        return Some(answer);
    }
    // An event in conflict is FINAL for any content, even for the one that `known_keys` asks about.
    let keys = Vec::from_iter(finals.iter().map(|at| events[*at].0));
    let others = reported(cloud.known_keys(tenant, &keys).await)?.known.levels;
    let mut conflicts = Vec::new();
    for (at, other) in finals.into_iter().zip(others) {
        if other == Some(Level::Final) {
            levels[at] = Some(Level::Pending);
            conflicts.push(at);
        }
    }
    let deadline = Instant::now() + POLL_TIMEOUT;
    for chunk in conflicts.chunks(CONFLICTS_AT_ONCE) {
        let asked = Vec::from_iter(chunk.iter().map(|at| cloud.contents(tenant, events[*at].0)));
        let Ok(replies) = tokio::time::timeout_at(deadline, join_all(asked)).await else { break };
        for (at, reply) in chunk.iter().zip(replies) {
            if let Some(contents) = reported(reply) {
                levels[*at] = Some(contents.level_in_conflict(client, events[*at].1));
            }
        }
    }
    Some(answer)
}

fn reported<T>(reply: Reply<T>) -> Option<T> {
    let answer = reply.ok()?;
    Some(
        answer
            .believe("a level or an erasure counts once two clouds report it, and an unknown event is only sent again"),
    )
}

/// The pause before a resend after a retryable refusal: the one that the cloud asked for, or else the default.
fn pause_after(problem: &Problem) -> Duration {
    let named = problem.extra.get("retryAfterS").and_then(serde_json::Value::as_u64);
    named.map_or(RESEND_PAUSE, |seconds| Duration::from_secs(seconds).min(RESEND_PAUSE_MAX))
}

#[cfg(test)]
mod tests {
    use super::*;
    use tercet_core::ids::{FedId, TenantId};

    #[test]
    fn what_is_refused_for_now_comes_back_when_the_cloud_said() {
        let refused = |json: &str| pause_after(&serde_json::from_str(json).unwrap());
        assert_eq!(refused(r#"{"retryAfterS":3}"#), Duration::from_secs(3));
        assert_eq!(refused(r#"{"retryAfterS":86400}"#), RESEND_PAUSE_MAX);
        assert_eq!(refused("{}"), RESEND_PAUSE);
    }

    #[tokio::test]
    async fn a_conflict_between_other_contents_makes_no_line_final() {
        let client = crate::finality::events::tests::clouds_in_conflict().await;
        let (tenant, key) = (TenantId::new("t").unwrap(), EventKey::new("", "e").unwrap());
        for (byte, level) in [(2, Level::Final), (3, Level::Quarantined)] {
            let answer = poll_levels(&client, client.preferred(), &tenant, &[(&key, &Hash([byte; 32]))], None).await;
            assert_eq!(answer.unwrap().known.levels, [Some(level)]);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_import_that_fails_does_not_wait_for_the_end_of_an_outage() {
        let client = Arc::new(crate::connection::client::tests::client());
        let signer = Signer::new(FedId([0; 32]), TenantId::new("t").unwrap(), None);
        // The second line cannot be read, since a folder has none; the first is under way for ever.
        let line = "{\"specversion\":\"1.0\",\"id\":\"a\",\"source\":\"/s\",\"type\":\"t\"}\n";
        let input = Box::new(line.as_bytes().chain(std::fs::File::open("/").unwrap()));
        let options = Options { batch: 1, until: Until::Accepted, timeout: None, prefer: None };
        let ended = import(client, signer, input, options, Arc::default(), Box::new(|_| {}));
        let ended = tokio::time::timeout(Duration::from_secs(600), ended).await.expect("it ends");
        assert!(ended.stopped.is_some());
        assert_eq!((ended.summary.total, ended.summary.failed), (1, 0));
    }
}
