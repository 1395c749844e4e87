//! Relaying and repair. When the connection to a cloud is down or lags, that cloud's log is fetched from the third cloud. Bodies that
//! did not arrive with their leaves are requested from any connected cloud. The task checks local state a few times a second while
//! something is changing or missing, and is idle otherwise.

use super::missing::MissingBodies;
use super::{investigate, withheld};
use crate::peers::Shared;
use crate::peers::health::peer_status::Signal;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tercet_core::alerts::Severity;
use tercet_core::command::Command;
use tercet_core::ids::{CloudId, EpochId, Tag};
use tercet_core::mirrors;
use tercet_core::records::Fatal;
use tercetd_host::mutex::lock;
use tercetd_raft::View;
use tokio::task::JoinHandle;
use tokio::time::Instant;

/// Minimum interval between two checks.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// How long the direct connection to a cloud may be down or behind before its log is fetched from the third cloud.
const RELAY_AFTER: Duration = Duration::from_millis(500);
/// A connection is dialled again if it delivers nothing for this long although its log has grown.
const RESTART_AFTER: Duration = Duration::from_secs(5);
/// Delay between two investigations of the same dispute. It doubles up to `MAX_DISPUTE_PAUSE`, because an audit that
/// cannot be disproven stays disputed forever.
const DISPUTE_PAUSE: Duration = Duration::from_secs(1);
const MAX_DISPUTE_PAUSE: Duration = Duration::from_secs(60);
/// The number of events that are looked up for an alert.
const SAMPLED_TAGS: usize = 64;
/// How long a register that is far behind may stand still before the missing bodies are asked for anyway.
const REPLAY_FIRST: Duration = Duration::from_secs(10);

#[derive(Default)]
struct Watch {
    behind_since: Option<Instant>,
    /// While this log is relayed: when relaying began, and through which cloud.
    detour: Option<(Instant, CloudId)>,
    restarted: Option<Instant>,
    /// Whether leaves of a closed epoch are being taken from the third cloud.
    past: bool,
}

#[derive(Default)]
struct Relay {
    watches: BTreeMap<CloudId, Watch>,
    /// The running proposal that works off the state machine's backlog.
    backlog_task: Option<JoinHandle<()>>,
    /// While the register is far behind: its height, and since when it has that.
    replay: Option<(u64, Instant)>,
    tenants: usize,
    epochs: usize,
    /// The lost epoch of this cloud that is being fetched from the others.
    lost: Option<EpochId>,
    disputed: BTreeMap<EpochId, (Instant, Duration)>,
    /// Whether the last check found work that may become due by time alone, so that the task must keep polling.
    pending: bool,
}

pub(in crate::peers) async fn run(shared: Arc<Shared>) {
    let [one, other] = &shared.other_clouds()[..] else { return };
    let all = futures::future::try_join3(
        repair(&shared),
        withheld::fetch(&shared, one, other),
        withheld::fetch(&shared, other, one),
    );
    if let Err(error) = all.await {
        tercetd_host::error!("relaying stopped: {error}");
    }
}

async fn repair(shared: &Arc<Shared>) -> Result<(), Fatal> {
    let mut relay = Relay::default();
    *lock(&shared.missing_bodies) = MissingBodies::default();
    let (mut applied, mut peer_status) = (shared.replica.applied(), shared.peer_status.watch());
    loop {
        applied.mark_unchanged();
        peer_status.mark_unchanged();
        relay.check(shared)?;
        tokio::time::sleep(CHECK_INTERVAL).await;
        if !relay.pending {
            tokio::select! {
                changed = applied.changed() => if changed.is_err() { return Ok(()) },
                _ = peer_status.changed() => {}
            }
        }
    }
}

/// Proposes an empty `Ingest`, so that the state machine continues a backlog of events that was too large for one
/// command.
async fn work_off_backlog(shared: Arc<Shared>) {
    let ingest = Command::Mirrors(mirrors::Command::Ingest { chunks: Vec::new(), bodies: Vec::new() });
    tokio::select! {
        // An error is ignored: the next check proposes again if there is still a backlog.
        _ = shared.replica.propose(None, ingest) => {}
        () = shared.stop.cancelled() => {}
    }
}

/// The text of the alert about `stuck` bodies. It names a cloud if the first of the `missing` events have only its votes.
fn missing_advice(shared: &Shared, missing: &[Tag], stuck: usize) -> Result<String, Fatal> {
    let mut voters = BTreeSet::new();
    for tag in missing.iter().take(SAMPLED_TAGS) {
        let record = shared.replica.read(|view| view.state.record_of(view.records, tag))?;
        voters.extend(record.into_iter().flat_map(|record| record.votes).map(|vote| vote.cloud));
    }
    let suspect = voters.first().filter(|cloud| voters.len() == 1 && **cloud != shared.me);
    let advice = suspect.map(|cloud| format!(". If they do, and cloud {cloud} is running, it votes alone on events that it does not supply; see docs/operate/replacing.md"));
    Ok(format!(
        "other clouds voted on {stuck} events whose bodies this cloud cannot get or accept; check that every cloud has the \
         same tenants and tenant keys{}",
        advice.unwrap_or_default()
    ))
}

/// Raises a critical alert if a SEALED content was contradicted. Only a broken assumption or a bug can cause that.
fn report_contradicted_seals(shared: &Shared) -> Result<(), Fatal> {
    let tags = shared.replica.read(|view| view.state.contradicted_seals(view.records, SAMPLED_TAGS))?;
    let message = tags.first().map(|tag| {
        format!(
            "the SEALED content of at least {} events was contradicted, such as that with the tag {tag}; cloud {} keeps \
             the first content, but another cloud may show a second",
            tags.len(),
            shared.me
        )
    });
    shared.replica.local_alerts().while_leading().set("events", "sealed-twice", Severity::Critical, message);
    Ok(())
}

impl Relay {
    fn check(&mut self, shared: &Arc<Shared>) -> Result<(), Fatal> {
        self.pending = false;
        for cloud in shared.peer_status.clouds() {
            self.check_log(shared, &cloud)?;
        }
        self.check_epochs(shared)?;
        self.check_closed_epochs(shared)?;
        self.request_missing_bodies(shared)?;
        report_contradicted_seals(shared)?;
        self.check_disputes(shared)
    }

    /// Starts or stops relaying a cloud's log through the third cloud, and restarts a stalled direct connection.
    fn check_log(&mut self, shared: &Shared, cloud: &CloudId) -> Result<(), Fatal> {
        let now = Instant::now();
        let thirds: Vec<CloudId> = shared.peer_status.clouds().into_iter().filter(|other| other != cloud).collect();
        let behind = shared.replica.read(|view| Ok(thirds.iter().any(|third| view.state.is_behind(cloud, third))))?;
        let direct = shared.peer_status.with(cloud, |peer| (peer.link.clone(), peer.progress, peer.misfit));
        let (link, progress, misfit) = direct.unwrap_or_default();
        let watch = self.watches.entry(cloud.clone()).or_default();
        let is_degraded = link.is_none() || misfit || behind;
        self.pending |= is_degraded || watch.detour.is_some();
        watch.behind_since = if is_degraded { watch.behind_since.or(Some(now)) } else { None };
        let waited = watch.behind_since.map_or(Duration::ZERO, |since| now - since);

        if let Some((since, via)) = &watch.detour {
            let recovered = progress.is_some_and(|at| at > *since) && !is_degraded;
            let via_link = shared.peer_status.link(via);
            if recovered || via_link.is_none() {
                if let Some(link) = via_link {
                    link.wish(Signal::StopRelay(cloud.clone()));
                }
                watch.detour = None;
            } else if let Some(link) = via_link {
                // The connection may be new, so request relaying again. On the same connection, this has no effect.
                link.wish(Signal::Relay(cloud.clone()));
            }
        } else if waited >= RELAY_AFTER
            && let Some(link) = thirds.iter().find_map(|third| shared.peer_status.link(third))
            && link.wish(Signal::Relay(cloud.clone()))
        {
            watch.detour = Some((now, link.cloud));
        }

        // The third cloud's audit may be a lie, so the pause between restarts grows.
        let quiet = waited >= RESTART_AFTER
            && progress.is_none_or(|at| now - at >= RESTART_AFTER)
            && watch.restarted.is_none_or(|at| now - at >= RESTART_AFTER.max(waited / 2));
        if let Some(link) = link.filter(|_| quiet && behind && !misfit) {
            watch.restarted = Some(now);
            link.wish(Signal::Restart);
        }
        Ok(())
    }

    /// Makes all connections resubscribe when an epoch begins. A recovering cloud also subscribes to its own lost log
    /// at every peer.
    fn check_epochs(&mut self, shared: &Shared) -> Result<(), Fatal> {
        let (epochs, lost) =
            shared.replica.read(|view| Ok((view.state.openings().len(), view.state.lost_epoch(view.records)?)))?;
        self.pending |= lost.is_some();
        let before = std::mem::replace(&mut self.lost, lost);
        let has_changed = std::mem::replace(&mut self.epochs, epochs) != epochs || before != lost;
        for link in shared.peer_status.links() {
            let _ = lost.is_some() && link.wish(Signal::Relay(shared.me.clone()));
            let _ = has_changed && link.wish(Signal::FollowEpochs);
            let _ = before.is_some() && lost.is_none() && link.wish(Signal::StopRelay(shared.me.clone()));
        }
        Ok(())
    }

    /// Fetches from the third cloud the missing leaves of a closed epoch, up to the head that the next epoch continues
    /// from.
    fn check_closed_epochs(&mut self, shared: &Shared) -> Result<(), Fatal> {
        for cloud in shared.peer_status.clouds() {
            let past = shared.replica.read(|view| view.state.unfinished_past(view.records, &cloud))?.is_some();
            self.pending |= past;
            let watch = self.watches.entry(cloud.clone()).or_default();
            let ended = std::mem::replace(&mut watch.past, past) && !past;
            for link in shared.peer_status.links().into_iter().filter(|link| link.cloud != cloud) {
                let _ = past && link.wish(Signal::Relay(cloud.clone())) && link.wish(Signal::FollowEpochs);
                let _ = ended && link.wish(Signal::StopRelay(cloud.clone()));
            }
        }
        Ok(())
    }

    /// The missing bodies to ask for, in ascending order. While the register is far behind, most would be dropped,
    /// because their tenants are not declared yet.
    fn wanted_bodies(&mut self, view: &View<'_>, now: Instant) -> Vec<Tag> {
        let register = view.state.register();
        let height = register.is_far_behind().then(|| register.head().results.height);
        self.replay = height.map(|height| self.replay.filter(|it| it.0 == height).unwrap_or((height, now)));

        let waits = self.replay.is_some_and(|(_, since)| now - since < REPLAY_FIRST || view.state.is_recovering());
        if waits { Vec::new() } else { view.state.missing_bodies(usize::MAX) }
    }

    /// Requests bodies that have been missing for a while, from the connected clouds in turn.
    fn request_missing_bodies(&mut self, shared: &Arc<Shared>) -> Result<(), Fatal> {
        let now = Instant::now();
        let (missing, has_backlog) =
            shared.replica.read(|view| Ok((self.wanted_bodies(&view, now), view.state.has_backlog())))?;
        if has_backlog && self.backlog_task.as_ref().is_none_or(JoinHandle::is_finished) {
            self.backlog_task = Some(shared.tasks.spawn(work_off_backlog(shared.clone())));
        }
        self.pending |= has_backlog || !missing.is_empty() || self.replay.is_some();
        let mut schedule = lock(&shared.missing_bodies);
        schedule.update(&missing, now);
        let stuck = schedule.stuck();
        let message = (stuck > 0).then(|| missing_advice(shared, &missing, stuck)).transpose()?;
        shared.replica.local_alerts().while_leading().set("events", "missing-bodies", Severity::Medium, message);
        if missing.is_empty() {
            return Ok(());
        }
        let tenants = shared.replica.read(|view| {
            let links = view.state.register().head().results.height;
            Ok(view.state.tenants().len() + links as usize)
        })?;
        // A body may have been dropped because its tenant or account was unknown, so retry after each new tenant or
        // link.
        if std::mem::replace(&mut self.tenants, tenants) != tenants {
            schedule.retry(now);
        }
        let links = shared.peer_status.links();
        let clouds = Vec::from_iter(links.iter().map(|link| &link.cloud));
        schedule.ask(&clouds, now, |at, wanted| links[at].wish(Signal::Bodies(wanted)));
        Ok(())
    }

    /// Investigates each audit by another cloud that contradicts a local mirror. Either the auditor or the audited
    /// cloud has lied.
    fn check_disputes(&mut self, shared: &Arc<Shared>) -> Result<(), Fatal> {
        let now = Instant::now();
        let disputes = shared.replica.read(|view| Ok(view.state.disputes()))?;
        self.pending |= !disputes.is_empty();
        for dispute in disputes {
            let (due, pause) = self.disputed.get(&dispute.epoch).copied().unwrap_or((now, DISPUTE_PAUSE));
            if now < due {
                continue;
            }
            if let Some(link) = shared.peer_status.link(&dispute.by) {
                let next = (now + pause, (pause * 2).min(MAX_DISPUTE_PAUSE));
                self.disputed.insert(dispute.epoch, next);
                investigate::start_with_latest(shared, dispute.cloud, dispute.epoch, link);
            }
        }
        Ok(())
    }
}
