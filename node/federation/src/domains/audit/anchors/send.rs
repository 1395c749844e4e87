//! Begins the anchors of one method when they are due, follows each to its proof, and proposes the receipt. Only bytes that were read
//! back from the replicated state are broadcast, so a crash or a second leader never leads to a second payment.

use super::Task;
use std::collections::BTreeMap;
use std::time::Duration;
use tercet_anchor::{Anchor, Config};
use tercet_core::alerts::Severity;
use tercet_core::audit::anchors::{self, Attempt, Observation, Step};
use tercet_core::audit::snapshot;
use tercet_core::command::Command;
use tercet_core::records::Fatal;
use tokio::time::Instant;

const FAILING: &str = "failing";
const OVERDUE: &str = "overdue";
/// A receipt that no other cloud has adopted is proposed again after this pause, which doubles. Each proposal is an event.
const FIRST_PAUSE: Duration = Duration::from_secs(10);
const MAX_PAUSE: Duration = Duration::from_secs(3_600);

pub(super) async fn run(task: Task<'_>) -> Result<(), Fatal> {
    let mut sender = Sender { task, due: None, polled: BTreeMap::new(), proposed: None };
    loop {
        let config = sender.task.next_round(&[FAILING, OVERDUE]).await?;
        let anchor = config.anchor(sender.task.method).expect("the round waited for it");
        sender.begin_if_due(&config, anchor).await?;
        let open = sender.open()?;
        sender.polled.retain(|snapshot, _| open.iter().any(|attempt| attempt.snapshot == *snapshot));
        for attempt in open {
            let polled = sender.polled.get(&attempt.snapshot);
            if polled.is_none_or(|(requests, at)| *requests != attempt.requests || at.elapsed() >= config.poll_every) {
                sender.advance(anchor, &attempt).await?;
                sender.polled.insert(attempt.snapshot, (attempt.requests, Instant::now()));
            }
        }
        sender.propose_receipt().await?;
        sender.report(&config, anchor)?;
    }
}

struct Sender<'a> {
    task: Task<'a>,
    /// The first snapshot of the period that is due, and since when this leader has known that.
    due: Option<(u64, Instant)>,
    /// By snapshot: the attempt's count of requests when its service was last asked, and that time.
    polled: BTreeMap<u64, (u32, Instant)>,
    /// The attempt whose receipt was last proposed, that time, and the pause before the next proposal.
    proposed: Option<(Attempt, Instant, Duration)>,
}

impl Sender<'_> {
    /// The clouds take turns in genesis order. The timer is local, so a new leader can only wait longer.
    async fn begin_if_due(&mut self, config: &Config, anchor: &Anchor) -> Result<(), Fatal> {
        let (shared, method) = (self.task.shared, self.task.method);
        let begun = self.open()?.last().map_or(0, |attempt| attempt.snapshot);
        let (due, latest) = shared.replica.read(|view| {
            let anchored = anchors::latest_receipt(view.records, method)?.map_or(0, |receipt| receipt.snapshot);
            Ok((anchor.schedule.due(view.records, anchored.max(begun))?, snapshot::latest(view.records)?))
        })?;
        let known = |number| self.due.filter(|(known, _)| *known == number).unwrap_or((number, Instant::now()));
        self.due = due.filter(|_| anchor.sends()).map(|first| known(first.number));
        let turn = shared.position_of(&shared.me);
        if let (Some((_, since)), Some(latest)) = (self.due, latest)
            && since.elapsed() >= config.takeover_after.saturating_mul(turn as u32)
        {
            let attempt = Attempt::new(method, latest.number, latest.digest(), shared.env.wall.now());
            self.propose(&attempt, Step::Begin(attempt.since)).await;
        }
        Ok(())
    }

    async fn advance(&self, anchor: &Anchor, attempt: &Attempt) -> Result<(), Fatal> {
        let shared = self.task.shared;
        let mut failure = None;
        if attempt.committed.is_none() {
            let mut nonce = [0; 8];
            shared.env.entropy.fill(&mut nonce);
            let prepared = anchor.prepare(&attempt.digest, u64::from_be_bytes(nonce)).await;
            let now = shared.env.wall.now();
            match prepared.and_then(|bytes| anchor.check_clock(&attempt.digest, &bytes, now).map(|()| bytes)) {
                Ok(bytes) => self.propose(attempt, Step::Commit(bytes)).await,
                Err(why) => failure = Some(why),
            }
        }
        let stored = shared.replica.read(|view| anchors::attempt(view.records, attempt.method, attempt.snapshot))?;
        let Some(stored) = stored else { return Ok(()) };
        let observation = match (&stored.committed, failure) {
            (Some(bytes), _) => anchor.advance(&stored.digest, bytes).await,
            (None, Some(why)) => Observation::Failed(why),
            (None, None) => return Ok(()),
        };
        if stored.after(&observation) != stored {
            self.propose(&stored, Step::Observe(observation)).await;
        }
        Ok(())
    }

    /// Only the latest complete proof is proposed, because its receipt covers the earlier snapshots.
    async fn propose_receipt(&mut self) -> Result<(), Fatal> {
        let confirmed = self.open()?.into_iter().rev().find_map(|attempt| Some((attempt.receipt()?, attempt)));
        let Some((receipt, attempt)) = confirmed else { return Ok(()) };
        let pause = match self
            .proposed
            .as_ref()
            .filter(|(last, ..)| (last.requests, &last.proof) == (attempt.requests, &attempt.proof))
        {
            Some((_, at, pause)) if at.elapsed() < *pause => return Ok(()),
            Some((.., pause)) => MAX_PAUSE.min(*pause * 2),
            None => FIRST_PAUSE,
        };
        if self.task.vote_for(&receipt).await? {
            self.proposed = Some((attempt, Instant::now(), pause));
        }
        Ok(())
    }

    fn report(&self, config: &Config, anchor: &Anchor) -> Result<(), Fatal> {
        let (shared, method, open) = (self.task.shared, self.task.method, self.open()?);
        let failing = open
            .last()
            .and_then(|it| Some(format!("anchoring snapshot {} fails: {}", it.snapshot, it.problem.as_ref()?)));
        self.task.alert(FAILING, Severity::Medium, config.poll_every, failing);
        let scheduled = shared.replica.read(|view| {
            let anchored = anchors::latest_receipt(view.records, method)?.map_or(0, |receipt| receipt.snapshot);
            anchor.schedule.due(view.records, anchored)
        })?;
        let waiting =
            scheduled.map(|it| (it.time, it.number)).into_iter().chain(open.iter().map(|it| (it.since, it.snapshot)));
        let age = |since: u64| Duration::from_millis(shared.env.wall.now().0.saturating_sub(since));
        let overdue = waiting.min().filter(|(since, _)| age(since.0) > config.overdue_after).map(|(since, snapshot)| {
            format!(
                "snapshot {snapshot} has waited for its {method} anchor since {}; `tercet audit anchor --status` shows why",
                since.to_rfc3339()
            )
        });
        self.task.alert(OVERDUE, Severity::High, Duration::ZERO, overdue);
        Ok(())
    }

    fn open(&self) -> Result<Vec<Attempt>, Fatal> {
        self.task.shared.replica.read(|view| anchors::open_attempts(view.records, self.task.method))
    }

    /// The outcome is read from the state, and a step that is missing there is taken again.
    async fn propose(&self, attempt: &Attempt, step: Step) {
        let command = Command::Anchors(attempt.command(step).into());
        if let Err(error) = self.task.shared.replica.propose(None, &command).await {
            tercetd_host::debug!(method = %attempt.method, %error, "a step of an anchor was not committed");
        }
    }
}
