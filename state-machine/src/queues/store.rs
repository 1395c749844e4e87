//! All queues of one cloud. Dispatches commands, event levels and register changes to the queue that they concern.

use super::admission::COPIES_FACTOR;
use super::clock::{CLOCK, Clock, MAX_POSTPONED, Readings};
use super::copies::{Carries, CopyBatch, JOURNAL, Journal, Mark};
use super::declared::{Declaration, HOME, QUEUE};
use super::erased::{ERASED, ErasedMessage};
use super::fence::{FENCE, Fence, read_token};
use super::forget::{QUEUE_RETENTION, has_ever_forgotten};
use super::index::{QueueIndex, Stage};
use super::message::{Key, QueueName};
use super::policy::{QUEUE_POLICY, QueuePolicySpec};
use super::recent::Recent;
use super::request::{Done, Options, Request};
use super::stamps::Stamp;
use super::tables::{CONTENTS, HELD, LINES, StoredQueue};
use super::work::Work;
use super::{Command, Fact, MAX_BATCH, MAX_HELD, MAX_QUEUES, Step, refusal};
use crate::base::declared::{ObjectId, read_spec, set};
use crate::base::ids::{CloudId, Tag};
use crate::base::learnt::learnt;
use crate::base::records::{Fatal, Records, RecordsMut};
use crate::base::rejection::{Answer, Code, Rejection, refuse, reply};
use crate::base::rules::{EXACT_QUEUES_SINCE, PEERS_SINCE, SAFE_QUEUES_SINCE};
use crate::base::time::{Millis, WallMillis};
use crate::domains::view::Facts;
use crate::finality::ledger::{self, Tx};
use crate::register::{object, objects};
use std::collections::{BTreeMap, BTreeSet};

/// The maximum number of queues whose timers one `Tick` command processes.
const MAX_TICKED: usize = 16;

/// The in-memory index of all queues in one cloud. Only the latest payloads are in memory too.
#[derive(Debug, Clone, Default)]
pub struct Queues {
    pub(super) declared: BTreeMap<QueueName, Declaration>,
    pub(super) policies: BTreeMap<QueueName, QueuePolicySpec>,
    /// The token of each queue that was ever declared (`fence.rs`).
    pub(super) tokens: BTreeMap<QueueName, u64>,
    pub(super) fence: Option<Fence>,
    /// The index of each queue that ever had a message.
    pub(super) lines: BTreeMap<QueueName, QueueIndex>,
    pub(super) journal: Journal,
    pub(super) recent: Recent,
    /// The clock for messages' deadlines: Raft log time plus confirmed downtime. It is `None` until [`Step::Upgrade`]
    /// has been applied.
    pub(super) clock: Option<Clock>,
    /// The queues that may have forgotten the ids of ended messages, because they have or had a `queue-retention`
    /// object.
    pub(super) forgetting: BTreeSet<QueueName>,
    /// The held messages whose event is erased, each with the event's tag.
    pub(super) erased: BTreeMap<(QueueName, Key), Tag>,
    /// The queues in `lines` that the register has never had. Versions before 0.4.0 stored copies under any name.
    undeclared: BTreeSet<QueueName>,
    /// The number of messages held in all queues.
    held: usize,
    /// The rules under which the command that is being applied comes.
    rules: u32,
}

pub(super) fn has_rules_12(records: &dyn Records) -> Result<bool, Fatal> {
    Ok(learnt(records)? >= EXACT_QUEUES_SINCE)
}

/// The transaction of the queue command that is being applied, and the sink for the facts that the command emits.
type Applying<'a, 't> = (&'a mut Tx<'t>, &'a mut dyn Facts<Fact>);

impl Queues {
    pub(super) fn rebuild(records: &dyn Records) -> Result<Self, Fatal> {
        let (journal, clock) = (Journal::load(records)?, CLOCK.get(records, &[])?);
        let erased = ERASED.all(records, usize::MAX)?.into_iter().map(|ErasedMessage(held, tag)| (held, tag)).collect();
        let mut queues = Self { journal, clock, erased, fence: FENCE.get(records, &[])?, ..Self::default() };
        for kind in [QUEUE, QUEUE_RETENTION, QUEUE_POLICY] {
            for (id, _) in objects(records, Some(kind), None, usize::MAX)? {
                queues.declare(records, &id)?;
            }
        }
        for StoredQueue(name, counters) in LINES.all(records, usize::MAX)? {
            let mut line = QueueIndex::default();
            line.counters = counters;
            for (_, held) in HELD.starting(records, &name.row(&[]), None, usize::MAX)? {
                line.insert(Box::new(held));
            }
            queues.held += line.held.len();
            queues.lines.insert(name.clone(), line);
            queues.note_undeclared(records, &name)?;
        }
        Ok(queues)
    }

    /// Reloads a queue's declaration after one of its register objects changed. Deleting a queue keeps its messages,
    /// because a cloud that executes an old deletion late must not drop messages that were published after it.
    pub(crate) fn declare(&mut self, records: &dyn Records, id: &ObjectId) -> Result<(), Fatal> {
        if [QUEUE, HOME].contains(&id.kind.as_str())
            && let Ok(name) = id.name.parse()
        {
            let declaration = Declaration::read(records, &name)?;
            set(&mut self.declared, name.clone(), declaration);
            set(&mut self.tokens, name.clone(), read_token(records, &name)?);
            self.note_undeclared(records, &name)?;
        }
        if id.kind == QUEUE_POLICY
            && let Ok(name) = id.name.parse()
        {
            let spec = object(records, id)?.and_then(|it| it.spec);
            set(&mut self.policies, name, read_spec(spec.as_deref()).map_err(Fatal)?);
        }
        if id.kind == QUEUE_RETENTION
            && let Ok(name) = id.name.parse()
        {
            self.recent.drop_tombstones(u64::MAX);
            match has_ever_forgotten(records, &name)? {
                true => self.forgetting.insert(name),
                false => self.forgetting.remove(&name),
            };
        }
        Ok(())
    }

    /// Whether the queue is declared, or was until it was deleted.
    pub(super) fn was_declared(&self, records: &dyn Records, name: &QueueName) -> Result<bool, Fatal> {
        Ok(self.declared.contains_key(name) || object(records, &ObjectId::new(QUEUE, name.to_string()))?.is_some())
    }

    fn note_undeclared(&mut self, records: &dyn Records, name: &QueueName) -> Result<(), Fatal> {
        match self.lines.contains_key(name) && !self.was_declared(records, name)? {
            true => self.undeclared.insert(name.clone()),
            false => self.undeclared.remove(name),
        };
        Ok(())
    }

    /// The numbers of queues and messages to compare with the cluster's limits. Queues that another cloud invented must not
    /// use those up, because no user can purge them.
    pub(super) fn counted(&self, records: &dyn Records) -> Result<(usize, usize), Fatal> {
        if self.undeclared.is_empty() || learnt(records)? < PEERS_SINCE {
            return Ok((self.lines.len(), self.held));
        }
        // Below the lowest limit, the sum would change no comparison.
        let invented = self.undeclared.iter().take_while(|_| self.held >= MAX_HELD as usize);
        let messages: usize = invented.map(|name| self.lines[name].held.len()).sum();
        Ok((self.lines.len() - self.undeclared.len(), self.held - messages))
    }

    /// Applies a command, and returns one result for each client request in it.
    pub(crate) fn take(
        &mut self,
        (tx, facts): Applying<'_, '_>,
        command: &Command,
    ) -> Answer<Vec<Result<Done, Rejection>>> {
        if let Some(clock) = self.clock.as_mut().filter(|_| self.journal.session != command.session) {
            clock.note_new_leader(tx.ledger.now());
            CLOCK.put(tx.records, &[], clock);
        }
        self.rules = learnt(tx.records)?;
        self.journal.session = command.session;
        JOURNAL.put(tx.records, &[], &self.journal);
        let mut answers = Vec::new();
        match &command.step {
            Step::Requests { at, requests } => {
                for (name, request) in requests {
                    answers.push(reply(self.serve((tx, facts), name, *at, request, &Options::default()))?);
                }
            }
            Step::Serve { at, requests } => {
                if self.fence.is_none() {
                    FENCE.put(tx.records, &[], self.fence.insert(Fence::default()));
                }
                for (name, request, options) in requests {
                    answers.push(reply(self.serve((tx, facts), name, *at, request, options))?);
                }
            }
            Step::Merged { token } => {
                let is_meant = |name: &&QueueName| self.token(name) <= *token && self.lines.contains_key(*name);
                let names = Vec::from_iter(self.unmerged(tx.ledger.me()).filter(is_meant).cloned());
                let fence = self.fence.get_or_insert_default();
                fence.merged = fence.merged.max(Some(*token));
                if self.rules >= EXACT_QUEUES_SINCE {
                    fence.renewals = tx.ledger.cloud().renewals_floor();
                }
                FENCE.put_extended(tx.records, &[], fence, Some(fence.renewals).filter(|renewals| *renewals > 0));
                for name in names {
                    self.work((tx, facts), &name, None, |work| {
                        work.take_over(work.line.late_messages(work.has_rules_12))
                    })?;
                }
            }
            Step::Moved { queue, seqs } => self.work((tx, facts), queue, None, |work| work.remove_moved(seqs)),
            Step::Copy { from, parcel } if from == tx.ledger.me() => {
                self.journal.trim(tx.records, parcel.upto)?;
                self.recent.drop_tombstones(self.journal.trimmed.page);
            }
            Step::Copy { from, parcel } => self.unpack((tx, facts), from, parcel)?,
            Step::Tick => {
                let now = self.time(tx.ledger.now());
                let is_due = |(name, line): &(&QueueName, &QueueIndex)| {
                    let expires_all = self.expires_all(name, tx.ledger.me(), self.rules >= EXACT_QUEUES_SINCE);
                    line.next_timer(expires_all).is_some_and(|(due, _)| due <= now)
                };
                let due = self.lines.iter().filter(is_due).map(|(name, _)| name.clone());
                for name in due.take(MAX_TICKED).collect::<Vec<_>>() {
                    self.work((tx, facts), &name, None, |work| work.pass_time(MAX_BATCH))?;
                }
            }
            Step::Upgrade => CLOCK.put(tx.records, &[], self.clock.get_or_insert_default()),
            Step::Clocks { asked, readings } => self.compare_clocks((tx, facts), *asked, readings),
            Step::Retarget { queue, fencing, seqs } => {
                if let Some(declared) = self.declared.get(queue).filter(|it| it.fencing == *fencing) {
                    let targets = declared.spec.targets_in(tx.ledger.genesis());
                    self.work((tx, facts), queue, None, |work| {
                        seqs.iter().for_each(|seq| work.retarget(*seq, targets))
                    });
                }
            }
            Step::Purge { queue, seqs } => {
                answers.push(Ok(self.work((tx, facts), queue, None, |work| work.purge_listed(seqs))));
            }
        }
        Ok(answers)
    }

    /// Drops, from state that is restored from a backup, the messages that still await their quorum. The cloud accepted
    /// them or timed them out after the backup, and may have reported a timeout, so it must not decide again. A message
    /// that it accepted returns as a copy from another cloud.
    pub(crate) fn drop_undecided(&mut self, records: &mut dyn RecordsMut) {
        for (name, line) in self.lines.iter_mut().filter(|_| !mutant!(QueueRestoreDecidesAgain)) {
            for seq in Vec::from_iter(line.at(Stage::Voting).iter().copied()) {
                let held = line.remove(seq);
                let row = name.row(&held.slot.to_be_bytes());
                self.recent.remove(held.recent);
                HELD.remove(records, &row);
                CONTENTS.remove(records, &row);
                self.held -= 1;
            }
        }
    }

    /// Whether this cloud holds a message with this id that has not ended.
    pub(crate) fn holds_id(&self, queue: &QueueName, id: &str) -> bool {
        self.lines.get(queue).is_some_and(|line| line.find(Key::of(id)).is_some())
    }

    /// Whether the cloud `me` also expires the queue's messages that have no targets. Any cloud but a merged home may have missed
    /// an extension, and the messages of a deleted queue have no home.
    pub(super) fn expires_all(&self, name: &QueueName, me: &CloudId, has_rules_12: bool) -> bool {
        let Some(declared) = self.declared.get(name).filter(|_| has_rules_12 && !mutant!(QueueCopyExpires)) else {
            return true;
        };

        declared.home == *me && (self.fence.is_none() || self.has_merged(self.token(name)))
    }

    /// Converts Raft log time to the time of messages' deadlines, by adding this cloud's confirmed downtime.
    pub(super) fn time(&self, logged: Millis) -> Millis {
        self.clock.map_or(logged, |clock| clock.time(logged))
    }

    fn compare_clocks(&mut self, (tx, facts): Applying<'_, '_>, asked: Millis, readings: &Readings) {
        let (Some(mut clock), now) = (self.clock, tx.ledger.now()) else { return };
        let (gap, gap_at) = (clock.confirmed_gap(readings, now), clock.gap_at);
        if let Some(gap_ms) = gap.filter(|gap_ms| *gap_ms > 0)
            && let Some(exempt) = self.exempt_from(gap_at)
        {
            for (name, seqs) in exempt {
                self.work((tx, facts), &name, None, |work| {
                    seqs.into_iter().for_each(|seq| work.postpone(seq, gap_at, gap_ms));
                });
            }
            clock.downtime_ms = clock.downtime_ms.saturating_add(gap_ms);
        }
        clock.record(readings, (asked, now), gap.is_some());
        CLOCK.put(tx.records, &[], &clock);
        self.clock = Some(clock);
    }

    /// The messages whose deadlines must not come closer when this cloud's downtime at `gap_at` is added to the queues'
    /// clock; `None` if there are too many to postpone in one command.
    fn exempt_from(&self, gap_at: Millis) -> Option<Vec<(QueueName, Vec<u64>)>> {
        let (mut all, mut room) = (Vec::new(), MAX_POSTPONED);
        for (name, line) in &self.lines {
            let exempt = line.held.values().filter(|held| held.is_exempt_from(gap_at));
            let seqs: Vec<u64> = exempt.map(|held| held.seq).take(room + 1).collect();
            room = room.checked_sub(seqs.len())?;
            all.extend((!seqs.is_empty()).then(|| (name.clone(), seqs)));
        }
        Some(all)
    }

    /// Accepts the messages of `global-quorum` queues whose events became FINAL in the current command.
    pub(crate) fn settle(&mut self, (tx, facts): Applying<'_, '_>) -> Result<(), Fatal> {
        let mut voted = BTreeMap::<QueueName, Vec<(Key, Tag)>>::new();
        for fact in &tx.facts {
            if let ledger::Fact::LevelChanged { tenant, key, tag, .. } = fact
                && let Some(name) = QueueName::of_event(tenant, key)
                && self.lines.get(&name).is_some_and(|line| !line.at(Stage::Voting).is_empty())
            {
                voted.entry(name).or_default().push((Key::of(key.id()), *tag));
            }
        }
        if !voted.is_empty() {
            self.rules = learnt(tx.records)?;
        }
        voted.iter().try_for_each(|(name, voted)| self.work((tx, facts), name, None, |work| work.conclude(voted)))
    }

    fn serve(
        &mut self,
        (tx, facts): Applying<'_, '_>,
        name: &QueueName,
        at: WallMillis,
        request: &Request,
        options: &Options,
    ) -> Answer<Done> {
        let goal = self.goal(tx.ledger, name, Some(request))?;
        if goal != tx.ledger.me() || (options.never_alone && !self.has_merged(self.token(name))) {
            return refuse(Code::HomeUnreachable, format!("queue {name} has just moved to {goal}; try again"));
        }
        if request.messages().is_some() || !self.lines.contains_key(name) {
            self.expect_room(self.counted(tx.records)?, name, 1)?;
        }
        self.work((tx, facts), name, None, |work| {
            work.serve(work.declared.expect("it has a goal"), at, request, options)
        })
    }

    fn unpack(&mut self, (tx, facts): Applying<'_, '_>, from: &CloudId, parcel: &CopyBatch) -> Answer {
        let Some(from) = tx.ledger.genesis().position(from) else { return Ok(()) };
        self.expect_current(parcel)?;
        let counted = self.counted(tx.records)?;
        parcel.queues.iter().try_for_each(|of| self.expect_room(counted, &of.queue, COPIES_FACTOR))?;
        for of in &parcel.queues {
            self.work((tx, facts), &of.queue, Some(parcel.end), |work| {
                of.copies.iter().try_for_each(|it| work.merge(it))
            })?;
            self.note_undeclared(tx.records, &of.queue)?;
        }
        self.journal.read[from] = parcel.upto;
        JOURNAL.put(tx.records, &[], &self.journal);
        Ok(())
    }

    fn expect_room(&self, (queues, held): (usize, usize), name: &QueueName, times: usize) -> Result<(), Rejection> {
        let is_gone = |(name, line): &(&QueueName, &QueueIndex)| {
            line.held.is_empty() && !self.declared.contains_key(*name) && !self.undeclared.contains(*name)
        };
        let has_line = queues < times * MAX_QUEUES
            || self.lines.contains_key(name)
            || (self.fence.is_some() && queues < times * MAX_QUEUES + self.lines.iter().filter(is_gone).count());
        if has_line && held < times * MAX_HELD as usize {
            return Ok(());
        }
        let advice = match queues == self.lines.len() && !self.undeclared.is_empty() {
            true => "copies of undeclared queues count until the upgrade to rules 11 is finished; see `tercet status`",
            false => "consume or purge messages",
        };
        Err(refusal(
            Code::QueueFull,
            format!(
                "queue {name} cannot take more: the cluster is at its limit of {MAX_HELD} messages or {MAX_QUEUES} queues; {advice}"
            ),
        ))
    }

    fn work<T>(
        &mut self,
        (tx, facts): Applying<'_, '_>,
        name: &QueueName,
        known_by: Option<Mark>,
        job: impl FnOnce(&mut Work<'_, '_>) -> T,
    ) -> T {
        let (now, is_upgraded) = (self.time(tx.ledger.now()), self.is_upgraded());
        let stamp = self.position(tx.ledger, name).map(|at| Stamp { position: self.journal.end.page + 1, ..at });
        let has_merged = stamp.is_some_and(|stamp| self.has_merged(stamp.token));
        let expires_all = self.expires_all(name, tx.ledger.me(), self.rules >= EXACT_QUEUES_SINCE);
        let (line, declared) = (self.lines.entry(name.clone()).or_default(), self.declared.get(name));
        let me = tx.ledger.genesis().position(tx.ledger.me()).expect("a cloud is in its genesis");
        let (forgets_ids, recent) = (self.forgetting.contains(name), &mut self.recent);
        self.held -= line.held.len();
        // What another cloud has sent is rarely passed on.
        let (news, tombstones) = (Vec::new(), (known_by.is_none() && !forgets_ids).then(Vec::new));
        let mut work = Work {
            tx,
            facts,
            name,
            declared,
            line,
            recent,
            now,
            is_upgraded,
            forgets_ids,
            me,
            news,
            states: Vec::new(),
            needs_page: false,
            stamp,
            has_merged,
            fence: self.fence,
            has_rules_12: self.rules >= EXACT_QUEUES_SINCE,
            has_rules_13: self.rules >= SAFE_QUEUES_SINCE,
            expires_all,
            gap_at: self.clock.map(|clock| clock.gap_at),
            dropped: BTreeMap::new(),
            tombstones,
            unblocking: None,
        };
        let done = job(&mut work);
        let Work { news, states, needs_page, dropped, tombstones, .. } = work;
        self.held += line.held.len();
        LINES.put(tx.records, &name.row(&[]), &StoredQueue(name.clone(), line.counters));
        let end = self.journal.end;
        if !news.is_empty() {
            self.journal.write(tx.records, (name, line), (&news, Carries::Messages), known_by, tx.ledger.now());
        }
        if !states.is_empty() || (needs_page && news.is_empty()) {
            let known_by = known_by.filter(|_| !needs_page);
            self.journal.write(tx.records, (name, line), (&states, Carries::States), known_by, tx.ledger.now());
        }
        for (token, keys) in &dropped {
            // No cloud may skip this page. One that has read of the drop may have got the message from this cloud afterwards.
            self.journal.write(tx.records, (name, line), (keys, Carries::Dropped(*token)), None, tx.ledger.now());
        }
        if self.journal.end != end {
            JOURNAL.put(tx.records, &[], &self.journal);
        }
        if let Some(tombstones) = tombstones.filter(|it| !it.is_empty()) {
            self.recent.insert_tombstones(name, self.journal.end.page, tombstones);
        }
        self.release_erased(tx, name, &news);
        done
    }
}
