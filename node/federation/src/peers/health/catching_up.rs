//! The one meaning of "caught up" (docs/operate/troubleshoot.md). `/health` asks here, and the verdict reads the alert that is set here.
//!
//! Only the word of two clouds counts. Once the logs and blocks are nearly here, the goal is fixed, so that neither new work nor a
//! cloud that withholds bodies keeps this one from reaching it. No timer runs while it is caught up and nothing is committed.

use crate::peers::Shared;
use std::collections::BTreeMap;
use std::time::Duration;
use tercet_core::alerts::Severity;
use tercet_core::audit;
use tercet_core::ids::{EpochId, Tag};
use tercet_core::records::Fatal;
use tercetd_host::mutex::lock;
use tercetd_raft::View;
use tokio::time::{Instant, sleep};

const TICK: Duration = Duration::from_secs(1);
/// The leaves of each log, and the blocks, by which a cloud may lag under load.
const LEAVES_IN_FLIGHT: u64 = 65_536;
const BLOCKS_IN_FLIGHT: u64 = 256;
/// Events and cuts that make no progress for this long may be lost for good. `events.missing-bodies` and `audit.stalled`
/// report them by then.
const STALLED_AFTER: Duration = Duration::from_secs(120);
/// A step gets an estimate once it has been observed for this long.
const ESTIMATE_AFTER: Duration = Duration::from_secs(3);

#[derive(Default)]
pub(in crate::peers) struct CatchingUp {
    goal: Goal,
    observed: Option<Observed>,
}

#[derive(Default)]
enum Goal {
    #[default]
    Unknown,
    Fixed {
        height: u64,
        sizes: BTreeMap<EpochId, u64>,
        cursor: Tag,
    },
    Reached,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Step {
    Logs,
    Blocks,
    Events,
    Cuts,
}

struct Lag {
    step: Step,
    done: u64,
    left: u64,
}

/// The most and the least that was left of a step, and when.
struct Observed {
    step: Step,
    most: (u64, Instant),
    least: (u64, Instant),
}

impl Shared {
    /// How far this cloud has come, unless it has caught up.
    pub fn catching_up(&self) -> Result<Option<String>, Fatal> {
        let mut state = lock(&self.catching_up);
        let lag = self.replica.read(|view| state.goal.lag(&view))?;
        let progress = state.describe(lag, Instant::now());
        let message = progress.map(|progress| format!("cloud {} is catching up: {progress}", self.me));
        let alert = message.as_ref().filter(|_| self.replica.leadership().borrow().is_leader);
        self.replica.local_alerts().while_leading().set("cloud", "catching-up", Severity::Medium, alert);
        Ok(message)
    }
}

/// Notices that this cloud has fallen behind, even if nobody asks meanwhile.
pub(in crate::peers) async fn watch(shared: &Shared) {
    let mut applied = shared.replica.applied();
    while shared.catching_up().is_ok() {
        sleep(TICK).await;
        if applied.changed().await.is_err() {
            return;
        }
    }
}

impl Goal {
    fn lag(&mut self, view: &View<'_>) -> Result<Option<Lag>, Fatal> {
        let View { state, records, .. } = *view;
        let (done, agreed) = (state.register().head().results.height, state.register().agreed_height());
        let blocks = Lag { step: Step::Blocks, done, left: agreed.saturating_sub(done) };
        let (logs, is_behind) =
            (unread_logs(view)?, state.register().is_far_behind() || blocks.left > BLOCKS_IN_FLIGHT);
        if logs.is_some() || is_behind || !state.may_vote() {
            *self = Self::Unknown;
            return Ok(logs.or(is_behind.then_some(blocks)));
        }
        if matches!(self, Self::Unknown) {
            // A closed log does not grow, but more of it may be on the way.
            let sizes =
                state.logs().into_iter().map(|(_, id, size, closed)| (id, if closed { u64::MAX } else { size }));
            *self = Self::Fixed { height: agreed, sizes: sizes.collect(), cursor: Tag([0; 32]) };
        }
        let Self::Fixed { height, sizes, cursor } = self else { return Ok(None) };
        if done < agreed.min(*height) {
            return Ok(Some(blocks));
        }
        let unchecked = state.unchecked_leaves(sizes);
        if unchecked > 0 || state.misses_confirmed_body(records, sizes, cursor)? {
            return Ok(Some(Lag { step: Step::Events, done: 0, left: unchecked + state.missing_body_count() as u64 }));
        }
        let (done, cuts) = (audit::listed(records)?.cut, audit::latest_cut(records)?.map_or(0, |cut| cut.number));
        if done + 1 < cuts {
            return Ok(Some(Lag { step: Step::Cuts, done, left: cuts - done }));
        }
        if !state.lacks_history(records)? {
            *self = Self::Reached;
        }
        Ok(None)
    }
}

/// How much of the other clouds' logs is on the way, if both are far ahead. A recovering cloud waits for each anyway.
fn unread_logs(View { state, records, .. }: &View<'_>) -> Result<Option<Lag>, Fatal> {
    let (mut lag, mut are_ahead) = (Lag { step: Step::Logs, done: 0, left: 0 }, true);
    for cloud in state.genesis().clouds().filter(|cloud| *cloud != state.me()) {
        let held = state.head(cloud).map_or(0, |head| head.size);
        let left = state.longest_note(*records, cloud)?.map_or(0, |note| note.body.size.saturating_sub(held));
        are_ahead &= left > LEAVES_IN_FLIGHT;
        (lag.done, lag.left) = (lag.done + held, lag.left.saturating_add(left));
    }
    Ok((are_ahead || (state.is_recovering() && lag.left > 0)).then_some(lag))
}

impl CatchingUp {
    fn describe(&mut self, lag: Option<Lag>, now: Instant) -> Option<String> {
        let (before, Lag { step, done, left }) = (self.observed.take(), lag?);
        let new = Observed { step, most: (left, now), least: (left, now) };
        let Observed { most, least, .. } = self.observed.insert(before.filter(|it| it.step == step).unwrap_or(new));
        if left >= most.0 {
            *most = (left, now);
        } else if left < least.0 {
            *least = (left, now);
        }
        let (all, gained, took) = (done.saturating_add(left), most.0 - left, now - most.1);
        let progress = match step {
            Step::Events | Step::Cuts if now - least.1 >= STALLED_AFTER => return None,
            Step::Logs => format!("step 1 of 4, vote {done} of {all}"),
            Step::Blocks if left == 0 => format!("step 2 of 4, block {done}"),
            Step::Blocks => format!("step 2 of 4, block {done} of {all}"),
            Step::Events => format!("step 3 of 4, {} % of the events", 100 * gained / most.0.max(1)),
            Step::Cuts => format!("step 4 of 4, cut {done} of {all}"),
        };
        if gained == 0 || took < ESTIMATE_AFTER {
            return Some(progress);
        }
        let minutes = (took.as_secs().saturating_mul(left) / gained).div_ceil(60).max(1);
        Some(format!("{progress}, about {minutes} min left in this step"))
    }
}

#[cfg(test)]
#[test]
fn a_step_is_estimated_by_its_own_rate_and_lost_events_do_not_count_for_ever() {
    let (mut state, start) = (CatchingUp::default(), Instant::now());
    let mut at = |seconds, step, done, left| {
        state.describe(Some(Lag { step, done, left }), start + Duration::from_secs(seconds)).unwrap_or_default()
    };
    assert_eq!(at(0, Step::Blocks, 0, 9_000), "step 2 of 4, block 0 of 9000");
    assert_eq!(at(600, Step::Blocks, 3_000, 6_000), "step 2 of 4, block 3000 of 9000, about 20 min left in this step");
    assert_eq!(at(700, Step::Events, 0, 8), "step 3 of 4, 0 % of the events");
    assert_eq!(at(820, Step::Events, 0, 8), "");
    assert!(at(821, Step::Events, 0, 2).contains("75 %"));
}
