//! Decides from a container's probes and exits whether the replica is healthy, and when to restart it. This module does
//! no I/O. Any failed check takes a replica out of DNS, but only an exit or a failed liveness check restarts the
//! container.

use super::probe::Failure;
use std::time::Duration;
use tercet_core::services::{Phase, ReplicaStatus};
use tokio::time::Instant;

/// A healthy replica becomes unhealthy after this many failed probes in a row.
const TRIES: u32 = 3;
/// The default for `start_grace`, the time that a new container gets to pass its first probe. The time doubles with
/// each restart in a row, so that a slow service still comes up.
pub const START_GRACE: Duration = Duration::from_secs(60);
const MAX_START_GRACE: Duration = Duration::from_secs(960);
/// How long an unhealthy container that still runs may take to recover before it is restarted, on top of the restart
/// backoff.
const RECOVERY: Duration = Duration::from_secs(5);
const FIRST_BACKOFF: Duration = Duration::from_secs(1);
const MAX_BACKOFF: Duration = Duration::from_secs(60);
/// The delay before a restart (the backoff) is reset once a replica has been healthy for this long.
const STABLE: Duration = Duration::from_secs(60);

/// The health of one service's replica, at one revision, on this device.
#[derive(Default)]
pub struct Health {
    status: ReplicaStatus,
    /// When the container started; `None` while it does not run.
    started: Option<Instant>,
    /// When the container first passed its probe after its latest start.
    passed: Option<Instant>,
    failed_probes: u32,
    /// The number of start attempts since the replica last stayed healthy for `STABLE`. Each attempt doubles the delay
    /// before a restart.
    attempts: u32,
    retry_at: Option<Instant>,
    /// The reason for the container's latest restart.
    last_failure: Option<String>,
    /// How many `sync_probe`s in a row have failed. `None` until one has passed since the container's start.
    failed_sync_probes: Option<u32>,
    /// Why the replica is not in sync.
    out_of_sync: Option<String>,
}

impl Health {
    pub fn status(&self) -> &ReplicaStatus {
        &self.status
    }

    pub fn is_running(&self) -> bool {
        self.started.is_some()
    }

    /// Whether the replica has failed and must still wait before its restart.
    pub fn is_backing_off(&self) -> bool {
        self.retry_at.is_some_and(|at| Instant::now() < at)
    }

    pub fn is_restart_due(&self) -> bool {
        self.retry_at.is_some() && !self.is_backing_off()
    }

    /// Records a start of the container. A restarted replica stays unhealthy until it passes its probe.
    pub fn started(&mut self) {
        if self.status.phase == Phase::Unhealthy {
            self.status.restarts = self.status.restarts.saturating_add(1);
            self.attempts = self.attempts.saturating_add(1);
            self.last_failure.clone_from(&self.status.error);
            if self.is_running() {
                (self.status.exit_code, self.status.oom_killed) = (None, false);
            }
        } else {
            (self.status.phase, self.status.error) = (Phase::Starting, None);
        }
        (self.started, self.passed, self.failed_probes, self.retry_at) = (Some(Instant::now()), None, 0, None);
        self.failed_sync_probes = None;
    }

    /// Records the result of the `sync_probe`, which neither makes a replica unhealthy nor restarts it.
    pub fn sync_probed(&mut self, failure: Option<String>) {
        self.failed_sync_probes = match failure {
            Some(_) => self.failed_sync_probes.map(|failed| failed.saturating_add(1)),
            None => Some(0),
        };
        self.out_of_sync = failure.filter(|_| self.failed_sync_probes.is_none_or(|failed| failed >= TRIES));
    }

    pub fn out_of_sync(&self) -> Option<&str> {
        self.out_of_sync.as_deref()
    }

    pub fn passed(&mut self) {
        (self.status.phase, self.status.error) = (Phase::Healthy, self.last_failure.clone());
        (self.failed_probes, self.retry_at) = (0, None);
        if self.passed.get_or_insert_with(Instant::now).elapsed() >= STABLE {
            self.attempts = 0;
        }
    }

    pub fn probe_failed(&mut self, Failure { why, is_fatal }: Failure, start_grace: Option<Duration>) {
        let grace = start_grace.unwrap_or_else(|| self.doubled(START_GRACE).min(MAX_START_GRACE));
        self.failed_probes = self.failed_probes.saturating_add(1);
        let is_tolerated = match self.passed {
            Some(_) => self.failed_probes < TRIES,
            None => self.started.is_some_and(|started| started.elapsed() < grace),
        };
        if !is_tolerated {
            (self.status.phase, self.status.error) = (Phase::Unhealthy, Some(why));
            self.retry_at = self.retry_at.or(Some(self.after_backoff() + RECOVERY)).filter(|_| is_fatal);
        } else if self.status.phase == Phase::Starting {
            self.status.error = Some(why);
        }
    }

    /// Records that a starting replica is waiting for its image's health check to pass.
    pub fn waits(&mut self, why: &str) {
        if self.status.phase == Phase::Starting {
            self.status.error = Some(why.into());
        }
    }

    /// Records that the container is not running, and schedules its restart. Without an exit code, the container was
    /// removed.
    pub fn exited(&mut self, code: Option<i64>, oom_killed: bool) {
        if !self.is_running() && self.retry_at.is_some() {
            return;
        }
        let why = match code {
            Some(code) if oom_killed => format!("its container has exited with code {code}: it ran out of memory"),
            Some(code) => format!("its container has exited with code {code}"),
            None => "its container was removed".into(),
        };
        (self.status.phase, self.status.error) = (Phase::Unhealthy, Some(why));
        (self.status.exit_code, self.status.oom_killed) = (code, oom_killed);
        (self.started, self.retry_at) = (None, Some(self.after_backoff()));
    }

    pub fn cannot_start(&mut self, why: String) {
        (self.status.phase, self.status.error) = (Phase::Failed, Some(why));
        (self.started, self.retry_at) = (None, Some(self.after_backoff()));
        self.attempts = self.attempts.saturating_add(1);
    }

    fn after_backoff(&self) -> Instant {
        Instant::now() + self.doubled(FIRST_BACKOFF).min(MAX_BACKOFF)
    }

    fn doubled(&self, first: Duration) -> Duration {
        first.saturating_mul(2u32.saturating_pow(self.attempts))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::advance;

    const SECOND: Duration = Duration::from_secs(1);

    fn started() -> Health {
        let mut health = Health::default();
        health.started();
        health
    }

    /// Repeats an observation each second until a restart is due, restarts, and returns the seconds that it took.
    async fn restart_after(health: &mut Health, observe: impl Fn(&mut Health)) -> u32 {
        let mut seconds = 0;
        observe(health);
        while !health.is_restart_due() {
            advance(SECOND).await;
            observe(health);
            seconds += 1;
        }
        health.started();
        seconds
    }

    #[tokio::test(start_paused = true)]
    async fn the_backoff_doubles_up_to_a_minute_and_starts_over_after_a_stable_run() {
        let (mut health, mut waits) = (started(), Vec::new());
        for _ in 0..8 {
            waits.push(restart_after(&mut health, |health| health.exited(Some(137), true)).await);
        }
        assert_eq!(waits, [1, 2, 4, 8, 16, 32, 60, 60]);
        let ReplicaStatus { phase, restarts, exit_code, oom_killed, .. } = *health.status();
        assert_eq!((phase, restarts, exit_code, oom_killed), (Phase::Unhealthy, 8, Some(137), true));
        health.passed();
        advance(STABLE).await;
        health.passed();
        assert!(health.status().error.as_ref().unwrap().contains("out of memory"), "the last cause stays visible");
        assert_eq!(restart_after(&mut health, |health| health.exited(Some(1), false)).await, 1);
    }

    #[tokio::test(start_paused = true)]
    async fn three_failed_probes_make_a_replica_unhealthy_and_one_that_recovers_is_not_restarted() {
        let mut health = started();
        health.passed();
        let phases = [(); 3].map(|()| {
            health.probe_failed(Failure::fatal("timed out"), None);
            health.status().phase
        });
        assert_eq!(phases, [Phase::Healthy, Phase::Healthy, Phase::Unhealthy]);
        health.passed();
        advance(STABLE).await;
        assert!(!health.is_restart_due() && health.status().error.is_none());
        assert_eq!(
            restart_after(&mut health, |health| health.probe_failed(Failure::fatal("timed out"), None)).await,
            2 + 5 + 1
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_replica_that_is_alive_but_not_ready_is_never_restarted() {
        let mut health = started();
        health.passed();
        for _ in 0..600 {
            health.probe_failed(Failure::not_ready("503"), None);
            advance(SECOND).await;
            assert!(!health.is_restart_due());
        }
        assert_eq!(health.status().phase, Phase::Unhealthy);
        health.passed();
        assert_eq!((health.status().phase, health.status().restarts), (Phase::Healthy, 0));
    }

    #[test]
    fn a_replica_is_in_sync_from_its_first_passed_sync_probe_until_three_fail_or_it_restarts() {
        let mut health = started();
        health.passed();
        let seen = [false, true, false, false, false, true].map(|passes| {
            health.sync_probed((!passes).then(|| "503".into()));
            health.out_of_sync().is_none()
        });
        assert_eq!(seen, [false, true, true, true, false, true]);
        assert!(health.status().phase == Phase::Healthy && !health.is_restart_due());
        health.started();
        health.sync_probed(Some("503".into()));
        assert_eq!(health.out_of_sync(), Some("503"));
    }

    #[tokio::test(start_paused = true)]
    async fn failed_probes_count_only_after_the_start_grace() {
        for (grace, expected) in [(Some(10 * SECOND), [10 + 6, 10 + 7]), (None, [60 + 6, 120 + 7])] {
            let mut health = started();
            health.probe_failed(Failure::fatal("refused"), grace);
            assert_eq!(health.status().phase, Phase::Starting);
            for seconds in expected {
                assert_eq!(
                    restart_after(&mut health, |health| health.probe_failed(Failure::fatal("refused"), grace)).await,
                    seconds
                );
            }
        }
    }
}
