//! Sends the agent's heartbeat reports, periodically and after each change, and on a device the status of its replicas.
//! Each cloud has its own loops, so a cloud that hangs delays no other.

use super::config::MOST_OFTEN;
use super::{Shared, try_once};
use crate::base::clock;
use crate::connection::http::Call;
use crate::connection::one_cloud::ReplyError;
use futures::future::join_all;
use reqwest::Method;
use std::sync::Arc;
use std::time::Duration;
use tercet_api::agents::AgentAnswer;
use tercet_api::authorities::KEPT_HEADER;
use tercet_api::device_status::{DeviceStatusAnswer, DeviceStatusRequest};
use tercet_core::agents::Report;
use tercet_core::ids::{CloudId, Hash};
use tercet_core::services::status::{DeviceStatus, MAX_REPORTED_REPLICAS};
use tercet_core::services::{DeviceId, volume_service};
use tokio::sync::{Notify, watch};
use tokio::time::timeout;

/// The minimum number of heartbeat reports that an agent sends within the time after which a cloud considers the agent
/// stale.
const REPORTS: u32 = 4;
/// How often a device's unchanged status is sent again, for a cloud that has lost its state.
const RESEND: Duration = Duration::from_secs(10);
/// The pause before a device's status is sent again after a failure, and the longest that the first heartbeat waits for
/// the status to be sent.
const RETRY: Duration = Duration::from_secs(1);

pub async fn run(shared: Arc<Shared>) {
    let shared = &shared;
    join_all(shared.client.clouds().iter().map(|cloud| async move { report_to(shared, &cloud.name, &boot()).await }))
        .await;
}

/// Like [`run`], and also sends the device's status whenever it changes.
pub async fn run_on_device(shared: Arc<Shared>, device: DeviceId, status: watch::Receiver<DeviceStatus>) {
    let (shared, device, status) = (&shared, &device, &status);
    join_all(shared.client.clouds().iter().map(|cloud| async move {
        let (boot, sent) = (boot(), Notify::new());
        let heartbeats = async {
            // Send the device's status before the first heartbeat. A heartbeat of a new run of the agent makes a cloud
            // disregard the status from the run before.
            let _ = timeout(RETRY, sent.notified()).await;
            report_to(shared, &cloud.name, &boot).await;
        };
        tokio::join!(heartbeats, send_status(shared, &cloud.name, device, status.clone(), &boot, &sent));
    }))
    .await;
}

/// Returns the initial boot number, which identifies this run of the agent: the current time. A cloud rejects reports
/// whose (boot, sequence) does not increase (PROTOCOL.md, "Agents' reports"). If the clock was set back, the number is
/// later raised above the one that the cloud knows.
fn boot() -> watch::Sender<u64> {
    watch::Sender::new(clock::now().0)
}

async fn send_status(
    shared: &Shared,
    cloud: &CloudId,
    device: &DeviceId,
    mut latest: watch::Receiver<DeviceStatus>,
    boot: &watch::Sender<u64>,
    sent: &Notify,
) {
    let (mut boots, mut complained) = (boot.subscribe(), false);
    let mut request = DeviceStatusRequest::new(0, 0, DeviceStatus::default());
    let mut secret = shared.secret.clone();
    loop {
        let mut status = latest.borrow_and_update().clone();
        // Reports about volumes get the room that the replicas leave.
        let (replicas, volumes): (Vec<_>, Vec<_>) =
            status.replicas.into_iter().partition(|(key, _)| volume_service(key).is_none());
        status.replicas = replicas.into_iter().chain(volumes).take(MAX_REPORTED_REPLICAS).collect();
        status.shorten();
        let sequence = request.sequence + u64::from(status != request.status);
        request = DeviceStatusRequest::new(*boots.borrow_and_update(), sequence, status);
        let call = Call::new(Method::POST, &["v1", "devices", device.as_str(), "status"]).json(&request);
        let call = secret.sign(&shared.fed, cloud, call);
        let pause = match shared.client.only(cloud).with_patience(try_once()).json::<DeviceStatusAnswer>(&call).await {
            Ok(answer) => {
                let answer = answer.believe("it sets the boot number of the reports to that cloud alone");
                if answer.boot > request.boot {
                    boot.send_modify(|boot| *boot = answer.boot.saturating_add(1).max(*boot));
                    // Pause, or two processes that report for one device would raise each other's boot number (which
                    // orders the runs of an agent) in a busy loop.
                    tokio::time::sleep(RETRY).await;
                }
                complained = false;
                RESEND
            }
            Err(error) if has_code(&error, "bad_signature") && secret.reload() => continue,
            Err(error) => {
                if !std::mem::replace(&mut complained, true) {
                    crate::tell!("cannot send the status of the replicas to cloud {cloud}: {error}; retrying");
                }
                RETRY
            }
        };
        sent.notify_one();
        tokio::select! {
            () = tokio::time::sleep(pause) => {}
            Ok(()) = latest.changed() => {}
            Ok(()) = boots.changed() => {}
        }
    }
}

async fn report_to(shared: &Shared, cloud: &CloudId, boots: &watch::Sender<u64>) {
    let mut report_now = shared.report_now.subscribe();
    let (mut complained, mut is_known) = (false, false);
    // `contested`: another process reports under this agent's name. `overtaken`: that process has reported since this
    // agent's last accepted report.
    let (mut contested, mut overtaken) = (false, false);
    let mut pause = shared.report_every;
    // The reporting loop for each cloud has its own copy of the agent's secret, because clouds learn of a rotated
    // secret at different times.
    let mut secret = shared.secret.clone();
    for sequence in 1.. {
        report_now.mark_unchanged();
        let (standing, boot) = (shared.report(), *boots.borrow());
        let report = Report {
            tenant: shared.tenant.clone(),
            agent: shared.id.clone(),
            boot,
            sequence,
            sent_at: clock::now(),
            standing,
            mac: Hash([0; 32]),
        };
        let report = report.sign(&shared.fed, &secret.key.secret);
        secret.find_signing_key();
        let mut call = Call::new(Method::POST, &["federation", "consensus"]).json(&report);
        call.headers.extend(shared.client.kept_authority().map(|authority| (KEPT_HEADER, authority)));
        let call = secret.sign(&shared.fed, cloud, call);
        match shared.client.only(cloud).with_patience(try_once()).send(&call).await {
            Ok(answer) => {
                // Report several times within the period after which the cloud considers a silent agent stale, or the
                // agent would be stale between reports.
                let answer = answer.believe("it sets the pause between the reports to that cloud alone, within bounds");
                let stale = answer.json::<AgentAnswer>().map(|taken| Duration::from_millis(taken.agent.stale_ms));
                pause =
                    stale.map_or(shared.report_every, |stale| shared.report_every.min(stale / REPORTS).max(MOST_OFTEN));
                if std::mem::take(&mut complained) {
                    crate::tell!("cloud {cloud} accepts reports again");
                }
                is_known = true;
                contested &= std::mem::take(&mut overtaken);
            }
            Err(error) if has_code(&error, "replayed_report") => {
                // The cloud rejected the report as a replay. Raise the boot number, which orders the runs of an agent,
                // only if the cloud knows a higher one. Otherwise this report merely arrived twice.
                if let Some(later) = latest_boot(shared, cloud).await.filter(|latest| *latest > boot) {
                    boots.send_modify(|boot| *boot = later.saturating_add(1).max(*boot));
                    // Warn of a second process only after the cloud has accepted a report from this one. Until then,
                    // the higher boot number may come from an earlier run of this agent.
                    if is_known && !std::mem::replace(&mut contested, true) {
                        crate::tell!("another process reports to {cloud} as {}; only one may run", shared.id);
                    }
                    overtaken = true;
                    // Pause, so that a cloud that always answers `replayed_report` cannot cause a busy loop.
                    tokio::time::sleep(MOST_OFTEN).await;
                    continue;
                }
            }
            Err(error) if has_code(&error, "bad_signature") && secret.reload() => continue,
            Err(error) => {
                if !std::mem::replace(&mut complained, true) {
                    crate::tell!("cloud {cloud} did not accept the report: {error}");
                }
            }
        }
        tokio::select! {
            () = tokio::time::sleep(pause) => {}
            _ = report_now.changed() => {}
        }
    }
}

/// The highest boot number (which identifies one run of an agent) that the cloud has seen from this agent.
async fn latest_boot(shared: &Shared, cloud: &CloudId) -> Option<u64> {
    let agents = shared.client.only(cloud).agents(&shared.tenant).await.ok()?;
    let boot = agents.map(|agents| agents.into_iter().find(|agent| agent.agent == shared.id)?.boot);
    boot.believe("it sets the boot number of the reports to that cloud alone")
}

/// Whether a cloud refused one of the agent's requests with this code.
pub(super) fn has_code(error: &ReplyError, code: &str) -> bool {
    error.clone().believe("it decides only when the agent sends the request to that cloud again").code() == Some(code)
}
