//! `tercet service rollout`.

use crate::declared::Cluster;
use crate::exit::{Failure, REFUSED, WAITING};
use crate::output;
use crate::session::Globals;
use clap::Args;
use std::time::Duration;
use tercet_api::rollouts::{Rollout, RolloutReplica, RolloutState};
use tercet_core::services::kind::SERVICE;
use tokio::time::{Instant, sleep, timeout};

const POLL: Duration = Duration::from_millis(500);
/// How long one cloud may take to answer.
const ANSWER: Duration = Duration::from_secs(2);
/// The command gives up if no two clouds agree for this long.
const MAX_SILENCE: Duration = Duration::from_secs(30);

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet service rollout shop/web
  tercet service rollout shop/web --timeout 10m
  tercet service rollout shop/web --no-wait -o json

Exit code 0 means that every replica runs the declared version, 3 that the rollout failed, and 7 that it is still under way. The rollout \
continues if this command is interrupted.")]
pub struct Follow {
    /// The service, as TENANT/NAME
    #[arg(value_name = "SERVICE")]
    service: String,
    /// Show the current state and exit
    #[arg(long)]
    no_wait: bool,
}

pub async fn run(globals: &Globals, command: &Follow) -> Result<(), Failure> {
    let cluster = Cluster::of(globals)?;
    let name = cluster.id(SERVICE, Some(&command.service))?.name;
    let limit = if command.no_wait { Some(Duration::ZERO) } else { globals.timeout };
    let (begun, mut now) = (Instant::now(), read(&cluster, &name).await?);
    let (mut shown, mut answered) = (Vec::new(), begun);
    loop {
        let mut lines = lines(&now);
        if now.state == RolloutState::Pending && now.replicas.is_empty() {
            lines.extend(obstacle(&cluster, &name).await);
        }
        for line in lines.iter().filter(|line| !globals.is_json() && !shown.contains(*line)) {
            output::print(&format!("{:>4}s  {line}", begun.elapsed().as_secs()))?;
        }
        shown = lines;
        if is_over(&now) || limit.is_some_and(|limit| begun.elapsed() >= limit) {
            break;
        }
        sleep(POLL).await;
        match read(&cluster, &name).await {
            Ok(next) => (now, answered) = (next, Instant::now()),
            Err(failure) if failure.is("not_found") || answered.elapsed() >= MAX_SILENCE => return Err(failure),
            Err(_) => {}
        }
    }
    if globals.is_json() {
        output::json(&now)?;
    }
    match (&now.reason, now.state) {
        (Some(reason), _) => Err(Failure::new(
            REFUSED,
            format!(
                "the rollout of {name} failed: {reason}\nsee `tercet service logs {name}`, and apply a corrected version"
            ),
        )),
        (None, RolloutState::Complete) => Ok(()),
        _ => Err(Failure::new(WAITING, format!("the rollout of {name} is not complete yet, and continues"))),
    }
}

fn is_over(rollout: &Rollout) -> bool {
    matches!(rollout.state, RolloutState::Complete | RolloutState::Reverted | RolloutState::Failed)
}

/// The outcome and the replicas' stages need two clouds: one that lags, or lies, could call any rollout complete.
async fn read(cluster: &Cluster<'_>, name: &str) -> Result<Rollout, Failure> {
    let read = |route| async move { cluster.client.rollout(&route, name).await };
    let progress = |it: &Rollout| {
        let replicas: Vec<_> = it.replicas.iter().map(|it| (it.device.clone(), it.version, it.stage)).collect();
        Some((it.wanted_version, is_over(it).then_some(it.state), it.reason.is_some(), replicas))
    };
    Ok(cluster.client.agreed_by(&format!("the rollout of {name}"), read, progress).await?.1)
}

/// Why the clouds find no devices for a service.
async fn obstacle(cluster: &Cluster<'_>, name: &str) -> Option<String> {
    let details = timeout(ANSWER, cluster.client.service_details(&cluster.globals.reading(), name)).await.ok()?.ok()?;
    let alert = details.summary.alerts.into_iter().find(|alert| alert.name.ends_with(".no-place"))?;
    Some(format!("{name}: {}", alert.says))
}

/// A line for each replica, then the summary.
fn lines(rollout: &Rollout) -> Vec<String> {
    let replicas = rollout.replicas.iter().filter(|_| rollout.state != RolloutState::Pending).map(replica);
    replicas.chain([format!("{}: {}", rollout.name, rollout.summary())]).collect()
}

fn replica(replica: &RolloutReplica) -> String {
    format!("{}: version {}, {}", replica.device, replica.version, replica.activity())
}
