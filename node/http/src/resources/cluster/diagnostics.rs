//! A node's figures for `tercet doctor`, and the history of its disk. The history is in memory, and an idle node takes no samples.

use crate::Context;
use crate::error::Problem;
use crate::rights::Caller;
use crate::routes::{Routes, routes};
use axum::Json;
use axum::extract::State;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use tercet_api::diagnostics::{Diagnostics, Growth};
use tercet_core::register::RULES;
use tercet_core::rejection::Code;
use tercetd_raft::Replica;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tokio_util::task::AbortOnDropHandle;

/// The least time between two samples.
const INTERVAL: Duration = Duration::from_secs(10 * 60);
/// The number of samples that covers one day.
const MAX_SAMPLES: usize = 145;
const WINDOWS: [Duration; 2] = [Duration::from_secs(60 * 60), Duration::from_secs(24 * 60 * 60)];

pub fn routes() -> Routes {
    routes![diagnostics(Account, LocalState): [Forbidden]]
}

/// Returns this node's uptime, rules, disk growth, and the peer addresses that it cannot reach. It is for administrators.
#[utoipa::path(get, path = "/v1/diagnostics", tag = "status", responses((status = 200, body = Diagnostics)))]
pub async fn diagnostics(State(context): State<Arc<Context>>, caller: Caller) -> Result<Json<Diagnostics>, Problem> {
    if !matches!(caller, Caller::Administrator(_)) {
        return Err(Problem::new(Code::Forbidden, "only a cluster administrator may read a node's diagnostics"));
    }
    let (replica, history) = (&context.api.replica, &context.disk_history);
    let link = replica.read(|view| view.state.register().last_link(view.records))?;
    let mut answer = Diagnostics::default();
    answer.uptime_ms = history.started.elapsed().as_millis() as u64;
    (answer.known_rules, answer.rules_in_force) = (RULES, link.map_or(0, |link| link.rules));
    answer.unreached_peers = Some(context.api.federation.unreached_peers().await);
    if let Some(now) = Sample::take(replica).await {
        answer.state_bytes = now.state_bytes;
        answer.growth = growth(&history.samples.borrow(), &now);
    }
    Ok(Json(answer))
}

pub struct DiskHistory {
    started: Instant,
    /// The samples of disk usage, oldest first.
    samples: watch::Receiver<VecDeque<Sample>>,
    _sampling: AbortOnDropHandle<()>,
}

#[derive(Debug, Clone, Copy)]
struct Sample {
    at: Instant,
    used_bytes: u64,
    state_bytes: u64,
}

impl DiskHistory {
    pub fn start(replica: &Replica) -> Self {
        let ((history, samples), replica) = (watch::channel(VecDeque::new()), replica.clone());
        let sampling = tokio::spawn(async move {
            let mut applied = replica.applied();
            while let Some(sample) = Sample::take(&replica).await {
                history.send_modify(|samples| {
                    samples.drain(..samples.len().saturating_sub(MAX_SAMPLES - 1));
                    samples.push_back(sample);
                });
                if applied.changed().await.is_err() {
                    return;
                }
                sleep(INTERVAL).await;
                applied.mark_unchanged();
            }
        });
        Self { started: Instant::now(), samples, _sampling: AbortOnDropHandle::new(sampling) }
    }
}

impl Sample {
    /// Samples the disk usage. Returns `None` if the state is kept in memory.
    async fn take(replica: &Replica) -> Option<Self> {
        let (disk, replica) = (replica.disk()?, replica.clone());
        let state_bytes = tokio::task::spawn_blocking(move || replica.state_bytes()).await.ok()?;
        Some(Self { at: Instant::now(), used_bytes: disk.total.saturating_sub(disk.free), state_bytes })
    }
}

/// Returns the growth of disk usage in each window, measured from the newest sample that is at least that old, or else
/// from the oldest one.
fn growth(samples: &VecDeque<Sample>, now: &Sample) -> Vec<Growth> {
    let since = |window: Duration| samples.iter().rfind(|sample| now.at - sample.at >= window).or(samples.front());
    let change = |then: &Sample| {
        let (used, state) =
            (now.used_bytes as i64 - then.used_bytes as i64, now.state_bytes as i64 - then.state_bytes as i64);
        Growth::new((now.at - then.at).as_millis() as u64, used, state)
    };
    let mut all: Vec<Growth> = WINDOWS.into_iter().filter_map(since).map(change).collect();
    all.dedup();
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn growth_covers_the_last_hour_and_as_much_of_the_day_as_is_known() {
        let begun = Instant::now();
        let sample = |minute: u64| Sample {
            at: begun + Duration::from_secs(minute * 60),
            used_bytes: minute * 7,
            state_bytes: 500 - minute,
        };
        let samples: VecDeque<Sample> = (0..=30).map(|step| sample(step * 10)).collect();
        assert_eq!(
            growth(&samples, &sample(305)),
            [Growth::new(65 * 60_000, 65 * 7, -65), Growth::new(305 * 60_000, 305 * 7, -305)]
        );
        assert_eq!(growth(&[sample(0)].into(), &sample(5)), [Growth::new(5 * 60_000, 35, -5)]);
    }
}
