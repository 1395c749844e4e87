//! The record of `role run --once-per`: a value that lists the latest periods, and the result of each.
//!
//! A holder writes it before and after its command. The first write proves that it may make the second, and rules out a late write of
//! an earlier holder. Periods are compared for equality, so a machine whose clock is ahead does not cancel the periods in between.
//! A full record forgets its oldest period, and no period that is older than all of its own may begin. So none that is done runs again.

use crate::client::Patience;
use crate::error::OperationError;
use crate::objects::Author;
use crate::values::Write;
use crate::{Client, Error};
use std::ffi::OsString;
use std::time::Duration;
use tercet_api::jobs::{PERIODS, Run, last_success};
use tercet_core::ids::{HolderId, LeaseId, TenantId};
use tercet_core::rejection::Code;
use tercet_core::time::WallMillis;
use tercet_core::wire::sha256;
use tokio::time::{Instant, sleep};

/// The most periods in the record.
const MAX_PERIODS: usize = 16;
/// The most of them that have not begun by this machine's clock. A clock that was ahead must not fill the record for good.
const MAX_FUTURE_PERIODS: usize = MAX_PERIODS / 2;
/// How long a write is repeated at least, how long one attempt takes, and the pause between two.
const WRITE_TIMEOUT: Duration = Duration::from_secs(60);
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(15);
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// Returns the start and the end of the period that contains a time.
pub type Schedule = Box<dyn Fn(WallMillis) -> [WallMillis; 2] + Send + Sync>;

/// The period in which this process started.
pub struct Period {
    client: Client,
    author: Author,
    tenant: TenantId,
    value: String,
    entry: Entry,
}

/// This process's part of the record.
struct Entry {
    run: Run,
    schedule: Schedule,
    alert_after: Option<Duration>,
}

/// What a holder records.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Step {
    Begun,
    Succeeded,
    /// The command's exit code.
    Failed(i32),
}

/// Repeats a call while it fails for a temporary reason, such as a lost quorum, until `patience` has passed.
pub async fn persist<T>(patience: Duration, mut call: impl AsyncFnMut() -> Result<T, Error>) -> Result<T, Error> {
    let (begun, mut is_told) = (Instant::now(), false);
    loop {
        match call().await {
            Err(error) if begun.elapsed() + RETRY_PAUSE < patience => {
                let is_conflict = error.code() == Some(Code::ChangeConflict.as_str());
                if !is_conflict && !error.is_retryable() {
                    return Err(error);
                }
                if !is_conflict && !std::mem::replace(&mut is_told, true) {
                    crate::tell!("trying again: {error}");
                }
                sleep(RETRY_PAUSE).await;
            }
            result => return result,
        }
    }
}

impl Period {
    pub fn current(
        client: &Client,
        author: Author,
        (tenant, role): (&TenantId, &LeaseId),
        (holder, command): (&HolderId, &[OsString]),
        schedule: Schedule,
        alert_after: Option<Duration>,
    ) -> Self {
        let mut entry = Entry::new(holder, schedule, alert_after, crate::clock::now());
        // Viewers can read the record, so the hash is too short to confirm a guess of a long secret among the arguments.
        let words = Vec::from_iter(command.iter().map(|word| word.as_encoded_bytes())).join(&0);
        entry.run.command = Some(format!("{:.8}", sha256(&words).to_string()));

        Self {
            client: client.with_patience(Patience::interactive(ATTEMPT_TIMEOUT)),
            author,
            tenant: tenant.clone(),
            value: format!("{PERIODS}{role}"),
            entry,
        }
    }

    /// The period's start.
    pub fn name(&self) -> &str {
        &self.entry.run.from
    }

    /// Whether the period is done, which it then says.
    pub async fn is_done(&self, patience: Duration) -> Result<bool, OperationError> {
        let (version, runs) = persist(patience, async || self.read().await).await?;
        self.expect_own(&runs)?;
        Ok(self.stop_if_done(version, runs).await)
    }

    /// Fails if another job or another schedule has done the current period. This job would otherwise never run, or run twice.
    fn expect_own(&self, runs: &[Run]) -> Result<(), OperationError> {
        let Some(why) = self.entry.conflict(runs, crate::clock::now()) else { return Ok(()) };
        let value = format!("{}/{}", self.tenant, self.value);
        Err(OperationError::Refused(format!(
            "{why}. If you have changed the job, wait for its next period, or delete the value {value}"
        )))
    }

    /// Records a step of this holder. Returns false if the period was done already.
    pub async fn record(&self, step: Step, patience: Duration) -> Result<bool, OperationError> {
        let patience = if let Step::Failed(_) = step { ATTEMPT_TIMEOUT } else { patience.max(WRITE_TIMEOUT) };
        persist(patience, async || self.try_to_record(step).await).await?
    }

    /// The outer error may be temporary.
    async fn try_to_record(&self, step: Step) -> Result<Result<bool, OperationError>, Error> {
        let (version, runs) = self.read().await?;
        if step == Step::Begun
            && let Err(refusal) = self.expect_own(&runs)
        {
            return Ok(Err(refusal));
        }
        if self.stop_if_done(version, runs.clone()).await {
            return Ok(Ok(false));
        }
        let earlier = runs.iter().find(|it| self.entry.is(it));
        match (step, earlier) {
            (Step::Begun, Some(it)) => crate::tell!("{} began period {}, but recorded no success", it.holder, it.from),
            (Step::Begun, None) if self.entry.is_forgotten(&runs) => {
                let (Self { tenant, value, .. }, from) = (self, self.name());
                let why = format!(
                    "period {from} is older than all in value {tenant}/{value}, so it may be done and does not run; \
                     unless this process has waited that long, check the machines' clocks, or delete the value"
                );
                return Ok(Err(OperationError::Refused(why)));
            }
            // It cannot run again, and adding it would make the periods that were dropped after it look new.
            (Step::Succeeded, None) if self.entry.is_forgotten(&runs) => return Ok(Ok(true)),
            // Another holder has taken over, or the job was retired meanwhile.
            (Step::Failed(_), _) if earlier.is_none_or(|it| it.holder != self.entry.run.holder) => return Ok(Ok(true)),
            _ => {}
        }
        self.write(version, &self.entry.added_to(runs, step, crate::clock::now())).await?;
        Ok(Ok(true))
    }

    /// Says so if the period is done. A wish for an alert is then still recorded, because the holder may have had none.
    async fn stop_if_done(&self, version: u64, mut runs: Vec<Run>) -> bool {
        let Some(done) = runs.iter().find(|it| it.done && self.entry.is(it)) else { return false };
        crate::tell!("period {} is done: {} ran the command", done.from, done.holder);
        let alert_at = self.entry.alert_at(&runs, crate::clock::now());
        if alert_at.is_some() && runs[0].alert_at != alert_at {
            runs[0].alert_at = alert_at;
            match self.write(version, &runs).await {
                Err(error) if error.code() != Some(Code::ChangeConflict.as_str()) => {
                    crate::tell!("warning: --alert-after may not be recorded until the next run: {error}");
                }
                _ => {}
            }
        }
        true
    }

    async fn write(&self, version: u64, runs: &[Run]) -> Result<(), Error> {
        let text = serde_json::to_string(runs).expect("the record has only texts, numbers and flags");
        let write = Write::put(&self.tenant, &self.value, text).at_version(version).forced();
        self.client.write_value(&self.author, &write).await.map(drop)
    }

    /// The value's version, and its runs with the one that was written last in front.
    async fn read(&self) -> Result<(u64, Vec<Run>), Error> {
        let Self { client, tenant, value, .. } = self;
        let Some(stored) = client.value(tenant, value).await? else { return Ok((0, Vec::new())) };
        let runs = serde_json::from_str(&stored.text).map_err(|error| {
            Error::Invalid(format!("value {tenant}/{value} is not a record of periods: {error}; correct or delete it"))
        })?;
        Ok((stored.version, runs))
    }
}

impl Entry {
    fn new(holder: &HolderId, schedule: Schedule, alert_after: Option<Duration>, now: WallMillis) -> Self {
        let [from, to] = schedule(now).map(WallMillis::to_rfc3339);
        let (command, done, at, exit_code, last_success, alert_at) = Default::default();
        let run = Run { from, to, holder: holder.clone(), command, done, at, exit_code, last_success, alert_at };
        Self { run, schedule, alert_after }
    }

    fn is(&self, run: &Run) -> bool {
        (&run.from, &run.to) == (&self.run.from, &self.run.to)
    }

    fn conflict(&self, runs: &[Run], now: WallMillis) -> Option<String> {
        let now = now.to_rfc3339();
        runs.iter().filter(|run| run.done).find_map(|run @ Run { from, to, holder, command, .. }| {
            if self.is(run) && command.is_some() && *command != self.run.command {
                return Some(format!("{holder} has done period {from} with another command; give each job its own role"));
            }
            (self.end_of(run).is_none() && (from..to).contains(&&now)).then(|| {
                format!("{holder} has done another period, from {from} to {to}; give every machine the same --once-per and --zone")
            })
        })
    }

    /// The end of a run's period, if that is one of this schedule.
    fn end_of(&self, run: &Run) -> Option<WallMillis> {
        let [from, to] = (self.schedule)(WallMillis::from_rfc3339(&run.from)?);
        (from.to_rfc3339() == run.from && to.to_rfc3339() == run.to).then_some(to)
    }

    fn is_forgotten(&self, runs: &[Run]) -> bool {
        runs.len() >= MAX_PERIODS && runs.iter().all(|it| it.to > self.run.to)
    }

    /// The record after a step.
    fn added_to(&self, mut runs: Vec<Run>, step: Step, now: WallMillis) -> Vec<Run> {
        let done = step == Step::Succeeded;
        let exit_code = if let Step::Failed(code) = step { Some(code) } else { None };
        let last_success = last_success(&runs).filter(|_| !done);
        runs.retain(|it| !self.is(it));
        runs.iter_mut().for_each(|it| (it.last_success, it.alert_at) = (None, None));
        runs.insert(0, Run { done, at: Some(now), exit_code, last_success, ..self.run.clone() });
        runs[0].alert_at = self.alert_at(&runs, now);
        let now = now.to_rfc3339();
        while runs.len() > MAX_PERIODS {
            let dropped = match runs.iter().filter(|it| it.from > now).count() > MAX_FUTURE_PERIODS {
                true => (1..runs.len()).max_by_key(|at| &runs[*at].to),
                false => (1..runs.len()).min_by_key(|at| &runs[*at].to),
            };
            runs.remove(dropped.expect("the record is full"));
        }
        runs
    }

    /// The time by which the period after the latest success must succeed. Without a success, the time counts from now.
    fn alert_at(&self, runs: &[Run], now: WallMillis) -> Option<WallMillis> {
        let after = u64::try_from(self.alert_after?.as_millis()).unwrap_or(u64::MAX);
        let has_begun = |it: &&Run| self.is(it) || it.from <= now.to_rfc3339();
        let due = runs.iter().filter(|it| it.done).filter(has_begun).filter_map(|it| self.end_of(it)).max();
        Some(WallMillis(due.unwrap_or(now).0.saturating_add(after)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);

    fn at(minute: u64) -> WallMillis {
        WallMillis(minute * 60_000)
    }

    fn entry(minute: u64) -> Entry {
        let minutes = |time: WallMillis| [0, 1].map(|later| at(time.0 / 60_000 + later));
        Entry::new(&"a".parse().unwrap(), Box::new(minutes), Some(2 * MINUTE), at(minute))
    }

    /// Runs the line that started in `minute`, if it is due at `now`.
    fn ran(runs: &mut Vec<Run>, minute: u64, now: u64, end: Step) -> bool {
        let entry = entry(minute);
        let is_due = !runs.iter().any(|it| it.done && entry.is(it)) && !entry.is_forgotten(runs);
        for step in [Step::Begun, end].into_iter().filter(|_| is_due) {
            *runs = entry.added_to(std::mem::take(runs), step, at(now));
        }
        is_due
    }

    #[test]
    fn no_period_runs_twice_in_whatever_order_the_waiting_lines_win() {
        for stride in [1, 7, 11, 17, 39] {
            let mut runs = Vec::new();
            let mut minutes = Vec::from_iter((0..120).map(|line| line * stride % 40));
            minutes.retain(|minute| ran(&mut runs, *minute, 40, Step::Succeeded));
            let distinct = std::collections::BTreeSet::from_iter(&minutes);
            assert!(distinct.len() == minutes.len() && (24..40).all(|it| minutes.contains(&it)), "{minutes:?}");
            assert_eq!(runs.len(), MAX_PERIODS);
        }
    }

    #[test]
    fn a_machine_whose_clock_is_ahead_neither_stops_the_others_nor_delays_their_alert() {
        let mut runs = Vec::new();
        for minute in 0..40 {
            ran(&mut runs, 9_000 + minute, 9_000 + minute, Step::Succeeded);
            assert!(ran(&mut runs, minute, minute, Step::Succeeded), "{minute}: {runs:?}");
            assert_eq!(runs[0].alert_at, Some(at(minute + 3)));
        }
    }

    #[test]
    fn the_last_success_outlives_its_period_and_a_failure_does_not_delay_the_alert() {
        let mut runs = Vec::new();
        ran(&mut runs, 5, 5, Step::Succeeded);
        ran(&mut runs, 6, 6, Step::Failed(9));
        assert_eq!((runs[0].exit_code, runs[0].alert_at), (Some(9), Some(at(8))));
        (7..40).for_each(|minute| assert!(ran(&mut runs, minute, minute, Step::Failed(9))));
        assert_eq!(last_success(&runs), Some(at(5)));
    }

    #[test]
    fn a_period_that_another_command_or_schedule_has_done_is_refused_while_it_lasts() {
        let with = |command: &str, mut entry: Entry| {
            entry.run.command = Some(command.into());
            entry
        };
        let runs = with("backup", entry(5)).added_to(Vec::new(), Step::Succeeded, at(5));
        assert_eq!(with("backup", entry(5)).conflict(&runs, at(5)), None);
        assert!(with("report", entry(5)).conflict(&runs, at(5)).unwrap().contains("another command"));
        assert_eq!(with("report", entry(6)).conflict(&runs, at(6)), None);

        let hourly = with("backup", Entry { schedule: Box::new(|_| [at(0), at(60)]), ..entry(0) });
        assert!(hourly.conflict(&runs, at(5)).unwrap().contains("another period"));
        assert_eq!(hourly.conflict(&runs, at(6)), None);
    }

    #[test]
    fn the_record_is_shared_with_earlier_releases() {
        let old = r#"{"from":"1970-01-01T00:05:00.000Z","to":"1970-01-01T00:06:00.000Z","holder":"b","done":true}"#;
        let mut runs = vec![serde_json::from_str(old).unwrap()];
        assert!(!ran(&mut runs, 5, 5, Step::Succeeded) && ran(&mut runs, 6, 6, Step::Failed(1)));
        let new = r#"{"from":"1970-01-01T00:06:00.000Z","to":"1970-01-01T00:07:00.000Z","holder":"a","done":false,"#;
        let added = r#""at":360000,"exitCode":1,"lastSuccess":300000,"alertAt":480000}"#;
        assert_eq!(serde_json::to_string(&runs).unwrap(), format!("[{new}{added},{old}]"));
    }
}
