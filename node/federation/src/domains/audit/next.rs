//! Decides when the next cut is due and derives it, or verifies the one that another cloud proposes.

use super::{REQUEST_LIFE, Round, contains, derive, last, on, vote};
use crate::peers::Shared;
use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;
use tercet_core::audit::{self, CUT, CUT_NAME, Cut, Derivation, MAX_ADVANCE, Urgency, snapshot};
use tercet_core::billing::{self, Month};
use tercet_core::ids::Hash;
use tercet_core::records::Fatal;
use tercet_core::register::motion;
use tercetd_host::mutex::lock;
use tokio::time::Instant;

/// The most that a proposed head may lag behind this cloud's view, whatever the interval of cuts is.
const MAX_LAG: Duration = Duration::from_secs(60);
/// The number of uncut leaves in a vote log that makes a cut due at once. It is well below `MAX_ADVANCE`, because usage
/// counts as complete only after a cut that is not full, and under lasting load every cut would be.
const BUSY_LEAVES: u64 = MAX_ADVANCE / 4;
/// The least time between cuts that clients request.
const REQUEST_INTERVAL: Duration = Duration::from_secs(1);
/// The least time between cuts for a waiting reader, and between votes for other clouds' cuts. All are kept for ever.
const MIN_INTERVAL: Duration = Duration::from_millis(500);
/// The least time between scheduled cuts. A cloud whose clock is ahead wants one until the links' time has caught up.
const SCHEDULE_INTERVAL: Duration = Duration::from_secs(10);
/// How long a cloud delays proposing a due cut, for each connected cloud that precedes it in the genesis.
const TURN: Duration = Duration::from_secs(2);
const TURN_FOR_READER: Duration = Duration::from_millis(500);
/// How long this cloud votes for a candidate cut. For its own candidates, the time doubles after each failure.
const CANDIDATE_LIFE: Duration = Duration::from_secs(10);
const MAX_CANDIDATE_LIFE: Duration = Duration::from_secs(160);
/// The interval at which this cloud records the log heads that it holds.
const VIEW_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct NextCut {
    /// When this node began to lead.
    begun: Instant,
    /// The heads that this cloud held during the last minute, and the last ones before it.
    views: VecDeque<(Instant, Cut)>,
    /// When this leader last saw a cut come into force.
    last_cut_at: Option<Instant>,
    /// When it last voted for another cloud's cut.
    followed_at: Option<Instant>,
    attempt: Attempt,
}

/// The state of the attempt to agree on the next cut. It is reset after each cut.
#[derive(Default)]
struct Attempt {
    before: Cut,
    due_since: Option<Instant>,
    /// The last log heads that were found to contain nothing worth a cut.
    quiet: Option<Cut>,
    own: Option<Candidate>,
    failures: u32,
    adopted: Option<Candidate>,
    /// Proposals whose root is wrong. Only those that are still listed as proposals are kept.
    wrong: BTreeSet<Hash>,
    /// Why the last proposal was not adopted.
    objection: Option<String>,
}

struct Candidate {
    derivation: Derivation,
    until: Instant,
    has_vote: bool,
}

/// Why a cut is due.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Due {
    IfNews,
    Always,
    /// A client asked this cloud, so no other will propose it.
    Requested,
}

impl NextCut {
    pub fn new() -> Self {
        let (views, last_cut_at, followed_at, attempt) = Default::default();
        Self { begun: Instant::now(), views, last_cut_at, followed_at, attempt }
    }

    /// Ends the attempt, because `cut` has come into force. Returns its entries if they were derived already.
    pub fn take(&mut self, cut: &Cut) -> Option<Derivation> {
        self.last_cut_at = Some(Instant::now());
        let Attempt { own, adopted, .. } = std::mem::take(&mut self.attempt);
        [own, adopted].into_iter().flatten().map(|it| it.derivation).find(|derived| derived.cut() == cut)
    }

    pub async fn round(&mut self, shared: &Shared) -> Result<Round, Fatal> {
        let (before, view, may_vote) = shared.replica.read(|view| {
            let before = last(view.records)?;
            let held = audit::draft(view.state, view.records, &before, u64::MAX)?;
            Ok((before, held, view.state.may_vote()))
        })?;
        if self.attempt.before != before {
            self.attempt = Attempt { before, ..Attempt::default() };
        }
        self.remember(&view);
        if let Some(month) = closed_early(shared)? {
            return Ok(Round::Waiting(format!(
                "the audit log waits until {month} is due: the register's time is ahead, so a cut would close that month early; see \
                 the alert register.time-ahead"
            )));
        }
        let (now, due, attempt) = (Instant::now(), self.due(shared, &view)?, &mut self.attempt);
        attempt.failures += u32::from(attempt.own.take_if(|own| own.until <= now).is_some());
        attempt.adopted.take_if(|adopted| adopted.until <= now);
        attempt.due_since = due.map(|_| attempt.due_since.unwrap_or(now));

        // Each vote for another cloud's cut may be kept for ever, so no cloud gets them in quick succession.
        let may_follow = self.followed_at.is_none_or(|at| at.elapsed() >= MIN_INTERVAL);
        let connected = shared.connected_clouds();
        if may_vote && !connected.is_empty() {
            if may_follow {
                self.adopt(shared).await?;
            }

            let earlier = shared.directory.genesis.clouds().take_while(|cloud| **cloud != shared.me);
            let turns = earlier.filter(|cloud| connected.contains(cloud)).count() as u32;
            let wait = match (&self.attempt.adopted, due) {
                (Some(_), _) => CANDIDATE_LIFE,
                (None, Some(Due::Requested)) => Duration::ZERO,
                (None, _) if shared.domains().cuts.readers() > 0 => TURN_FOR_READER * turns,
                (None, _) => TURN * turns,
            };
            if self.attempt.own.is_none() && self.attempt.due_since.is_some_and(|since| since.elapsed() >= wait) {
                self.attempt.propose(shared, view.clone(), due == Some(Due::IfNews)).await?;
            }
            self.vote(shared, may_follow).await?;
        }

        let Attempt { before, own, adopted, due_since, quiet, objection, .. } = &self.attempt;
        let is_resting = may_follow && own.is_none() && adopted.is_none() && quiet.as_ref() == Some(&view);

        // A reader's cut is due half a second after the last one, and this cloud's turn comes at most a second later.
        let is_recent = |at: &Option<Instant>| at.is_some_and(|at| at.elapsed() <= MIN_INTERVAL + TURN_FOR_READER);
        let is_soon = shared.domains().cuts.readers() > 0 && (is_recent(&self.last_cut_at) || is_recent(due_since));

        let why = match objection {
            _ if due_since.is_none() && is_resting => return Ok(Round::Resting),
            _ if is_soon => return Ok(Round::Soon),
            _ if due_since.is_none() => return Ok(Round::Idle),
            _ if !may_vote => "this cloud may not vote".into(),
            _ if connected.is_empty() => "no other cloud is connected".into(),
            Some(why) => format!("another cloud's proposal was refused, because {why}"),
            None => "no other cloud adopts this cloud's proposal".into(),
        };
        let why = format!("the audit log waits for cut {}: {why}; see `tercet status`", before.number + 1);
        Ok(if may_vote && shared.has_partner() { Round::Disagreeing(why) } else { Round::Waiting(why) })
    }

    /// Votes once for each candidate, and again if another cloud proposes the same cut.
    async fn vote(&mut self, shared: &Shared, may_follow: bool) -> Result<(), Fatal> {
        for candidate in [&mut self.attempt.adopted, &mut self.attempt.own].into_iter().flatten() {
            let cut = candidate.derivation.cut();
            let follows = may_follow && vote::is_awaited(shared, cut)?;
            if follows {
                self.followed_at = Some(Instant::now());
            }
            if follows || !candidate.has_vote {
                candidate.has_vote = vote::cast(shared, cut).await?;
            }
        }
        Ok(())
    }

    fn remember(&mut self, view: &Cut) {
        if self.views.back().is_none_or(|(at, last)| at.elapsed() >= VIEW_INTERVAL && last.heads != view.heads) {
            self.views.push_back((Instant::now(), view.clone()));
        }
        while self.views.get(1).is_some_and(|(at, _)| at.elapsed() >= MAX_LAG) {
            self.views.pop_front();
        }
    }

    fn due(&self, shared: &Shared, held: &Cut) -> Result<Option<Due>, Fatal> {
        let now = shared.env.wall.now();
        let (urgency, is_scheduled) = shared.replica.read(|view| {
            // The schedule begins with the first cut, which waits for an event or a request.
            let is_scheduled = match audit::last_cut(view.records)? {
                Some(last) => snapshot::wants_cut(view.records, &last, now)?,
                None => false,
            };
            Ok((audit::urgency(view.state, view.records)?, is_scheduled))
        })?;
        let interval = match shared.replica.read(|view| snapshot::declared_cut_interval_ms(view.records))? {
            Some(declared) => Duration::from_millis(declared),
            None if shared.domains().cuts.readers() > 0 => MIN_INTERVAL,
            None => Duration::from_millis(snapshot::CUT_INTERVAL_MS),
        };
        let before = &self.attempt.before;
        let has_passed = |interval| self.last_cut_at.is_none_or(|at| at.elapsed() >= interval);

        // A new leader does not know when the last cut was made, and takes it for overdue, unless there is none.
        let is_time = has_passed(interval) && (before.number > 0 || self.begun.elapsed() >= interval);

        let requested = lock(&shared.domains().cuts.requested).clone();
        let is_requested =
            requested.is_some_and(|(heads, at)| at.elapsed() < REQUEST_LIFE && !contains(shared, before, &heads));
        let has_backlog = held.heads.iter().any(|head| held.advance(before, &head.cloud) >= BUSY_LEAVES);
        Ok(if is_requested && has_passed(REQUEST_INTERVAL) {
            Some(Due::Requested)
        } else if urgency == Urgency::Now || has_backlog || (is_scheduled && has_passed(SCHEDULE_INTERVAL)) {
            Some(Due::Always)
        } else if (urgency == Urgency::Soon || is_time) && self.attempt.quiet.as_ref() != Some(held) {
            Some(Due::IfNews)
        } else {
            None
        })
    }

    /// Verifies the cuts that other clouds propose, and adopts the first valid one.
    async fn adopt(&mut self, shared: &Shared) -> Result<(), Fatal> {
        let proposals = shared.replica.read(|view| motion::proposals(view.state, view.records, CUT, view.now))?;
        let specs = proposals.into_iter().filter(|it| it.name == CUT_NAME).filter_map(|it| it.spec);
        let mut cuts: Vec<Cut> = specs.filter_map(|spec| serde_json::from_str(spec.get()).ok()).collect();
        let before = self.attempt.before.clone();
        cuts.retain(|cut| cut.previous == before.hash());
        self.attempt.wrong.retain(|wrong| cuts.iter().any(|cut| cut.hash() == *wrong));
        // This cloud has yet to vote for the adopted one.
        if self.attempt.adopted.as_ref().is_some_and(|adopted| cuts.contains(adopted.derivation.cut())) {
            return Ok(());
        }
        for cut in cuts {
            let is_own = self.attempt.own.as_ref().is_some_and(|own| *own.derivation.cut() == cut);
            if is_own || self.attempt.wrong.contains(&cut.hash()) {
                continue;
            }
            let objection = shared.replica.read(|view| audit::objection(view.state, view.records, &before, &cut))?;
            if let Some(why) = objection.or_else(|| self.staleness(shared, &cut)) {
                self.attempt.objection = Some(why);
                continue;
            }
            match derive(shared, &before, &cut).await? {
                Some(derivation) if derivation.confirms(&cut) => {
                    let until = Instant::now() + CANDIDATE_LIFE;
                    self.attempt.adopted = Some(Candidate { derivation, until, has_vote: false });
                    self.followed_at = Some(Instant::now());
                    break;
                }
                Some(_) => {
                    self.attempt.wrong.insert(cut.hash());
                    self.attempt.objection = Some("this cloud derives another root from its heads".into());
                }
                None => break,
            }
        }
        Ok(())
    }

    /// Objects to heads that are older than this cloud's view a minute ago. The proposer may be unable to get one other cloud's
    /// latest leaves, so that head may lag if its cloud is absent, or if no better cut has come for a minute.
    fn staleness(&self, shared: &Shared, cut: &Cut) -> Option<String> {
        let (_, view) = self.views.front().filter(|(at, _)| at.elapsed() >= MAX_LAG)?;
        let is_overdue = self.attempt.due_since.is_some_and(|since| since.elapsed() >= MAX_LAG);
        match &audit::stale_clouds(&self.attempt.before, cut, view)[..] {
            [] => None,
            [one] if *one != shared.me && (is_overdue || !shared.connected_clouds().contains(one)) => None,
            [first, ..] => Some(format!("its head of cloud {first} is more than a minute old")),
        }
    }
}

/// The month that the next cut would close too early, because a cut takes the register's time. Pausing the metering instead would
/// not help: the cut would still close the month later, without the usage that came after it.
fn closed_early(shared: &Shared) -> Result<Option<Month>, Fatal> {
    let now = shared.env.wall.now();
    shared.replica.read(|view| {
        let Some(time) = view.state.register().time_ahead(view.records, now)? else { return Ok(None) };
        let Some(last) = audit::last_cut(view.records)? else { return Ok(None) };
        let open = Month::open_at(time);
        Ok((open > Month::open_at(now.max(last.time)) && billing::is_used(view.records)?).then(|| open.previous()))
    })
}

impl Attempt {
    async fn propose(&mut self, shared: &Shared, view: Cut, needs_news: bool) -> Result<(), Fatal> {
        let draft = shared.replica.read(|view| audit::draft(view.state, view.records, &self.before, MAX_ADVANCE))?;
        let Some(derivation) = derive(shared, &self.before, &draft).await? else { return Ok(()) };
        if needs_news && on(shared, &self.before, |state, records| derivation.has_news(state, records))? != Some(true) {
            (self.quiet, self.due_since) = (Some(view), None);
            return Ok(());
        }
        let life = MAX_CANDIDATE_LIFE.min(CANDIDATE_LIFE.saturating_mul(2_u32.saturating_pow(self.failures)));
        self.own = Some(Candidate { derivation, until: Instant::now() + life, has_vote: false });
        Ok(())
    }
}
