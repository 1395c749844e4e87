//! Relaying and repair. When the connection to a cloud is down or lags, that cloud's log is fetched from the third cloud. Bodies that
//! did not arrive with their leaves are requested from any connected cloud. The task checks local state a few times a second while
//! something is changing or missing, and is idle otherwise.

use super::missing::MissingBodies;
use super::peer_status::Wish;
use super::{Shared, investigate};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tercet_core::alerts::Severity;
use tercet_core::command::Command;
use tercet_core::events::MAX_MISSING;
use tercet_core::ids::{CloudId, EpochId};
use tercet_core::mirrors;
use tercet_core::records::Broken;
use tercet_core::transparency::Audit;
use tokio::task::JoinHandle;
use tokio::time::Instant;

/// How often to look.
const LOOK: Duration = Duration::from_millis(200);
/// How long a cloud's own connection may be down or behind before a detour is taken.
const PATIENCE: Duration = Duration::from_millis(500);
/// A connection that brings nothing for so long, though there is news, is dialled again.
const RESTART_AFTER: Duration = Duration::from_secs(5);
/// Pause between two looks at the same dispute: doubled each time, up to the longest, since an audit
/// that nobody can prove wrong stays in dispute for ever.
const DISPUTE_PAUSE: Duration = Duration::from_secs(1);
const MAX_DISPUTE_PAUSE: Duration = Duration::from_secs(60);

#[derive(Default)]
struct Watch {
    behind_since: Option<Instant>,
    /// Since when, and through whom.
    detour: Option<(Instant, CloudId)>,
    restarted: Option<Instant>,
    /// Whether leaves of a closed epoch are being taken from the third cloud.
    past: bool,
}

#[derive(Default)]
struct Relay {
    watches: BTreeMap<CloudId, Watch>,
    missing: MissingBodies,
    /// Proposes commands until the backlog is done.
    going_on: Option<JoinHandle<()>>,
    tenants: usize,
    epochs: usize,
    /// The own epoch that is being taken back.
    lost: Option<EpochId>,
    disputed: BTreeMap<CloudId, (Instant, Duration)>,
    /// Whether the last look found anything that time alone may make due.
    pending: bool,
}

pub(super) async fn run(shared: Arc<Shared>) {
    let mut relay = Relay::default();
    let (mut applied, mut peer_status) = (shared.replica.applied(), shared.peer_status.watch());
    loop {
        applied.mark_unchanged();
        peer_status.mark_unchanged();
        if let Err(error) = relay.look(&shared) {
            tracing::error!("relaying stopped: {error}");
            return;
        }
        tokio::time::sleep(LOOK).await;
        if !relay.pending {
            tokio::select! {
                changed = applied.changed() => if changed.is_err() { return },
                _ = peer_status.changed() => {}
            }
        }
    }
}

/// What one command could not do with very many events at once, the next ones do.
async fn go_on(shared: Arc<Shared>) {
    let ingest = Command::Mirrors(mirrors::Command::Ingest { chunks: Vec::new(), bodies: Vec::new() });
    tokio::select! {
        // It is tried again while it is due.
        _ = shared.replica.propose(None, ingest) => {}
        () = shared.stop.cancelled() => {}
    }
}

impl Relay {
    fn look(&mut self, shared: &Arc<Shared>) -> Result<(), Broken> {
        self.pending = false;
        for cloud in shared.peer_status.clouds() {
            self.look_at(shared, &cloud)?;
        }
        self.look_at_epochs(shared)?;
        self.look_at_the_past(shared)?;
        self.look_for_bodies(shared)?;
        self.look_at_disputes(shared)
    }

    /// Decides whether a cloud's log needs a detour.
    fn look_at(&mut self, shared: &Shared, cloud: &CloudId) -> Result<(), Broken> {
        let now = Instant::now();
        let thirds: Vec<CloudId> = shared.peer_status.clouds().into_iter().filter(|other| other != cloud).collect();
        let behind = shared.replica.read(|view| {
            let head = view.state.head(cloud);
            let have = head.as_ref().map_or(0, |head| head.size);
            // Notes go on to name the logs of closed epochs, which are longer than a renewed cloud's at first.
            let current = |audit: &&Audit| head.as_ref().is_none_or(|head| head.epoch == audit.epoch);
            let told = |third: &CloudId| {
                let note = view.state.note(third)?;
                let audits = note.body.audits.iter().filter(|audit| audit.cloud == *cloud);
                audits.filter(current).map(|audit| audit.size).max()
            };
            Ok(thirds.iter().filter_map(told).any(|size| size > have))
        })?;
        let direct = shared.peer_status.with(cloud, |peer| (peer.link.clone(), peer.progress, peer.misfit));
        let (link, progress, misfit) = direct.unwrap_or_default();
        let watch = self.watches.entry(cloud.clone()).or_default();
        let poor = link.is_none() || misfit || behind;
        self.pending |= poor || watch.detour.is_some();
        watch.behind_since = if poor { watch.behind_since.or(Some(now)) } else { None };
        let waited = watch.behind_since.map_or(Duration::ZERO, |since| now - since);

        if let Some((since, via)) = &watch.detour {
            let recovered = progress.is_some_and(|at| at > *since) && !poor;
            let via_link = shared.peer_status.link(via);
            if recovered || via_link.is_none() {
                if let Some(link) = via_link {
                    link.wish(Wish::StopRelay(cloud.clone()));
                }
                watch.detour = None;
            } else if let Some(link) = via_link {
                // The connection may be a new one; asking again changes nothing on the same one.
                link.wish(Wish::Relay(cloud.clone()));
            }
        } else if waited >= PATIENCE
            && let Some(link) = thirds.iter().find_map(|third| shared.peer_status.link(third))
            && link.wish(Wish::Relay(cloud.clone()))
        {
            watch.detour = Some((now, link.cloud));
        }

        let quiet = waited >= RESTART_AFTER
            && progress.is_none_or(|at| now - at >= RESTART_AFTER)
            && watch.restarted.is_none_or(|at| now - at >= RESTART_AFTER);
        if let Some(link) = link.filter(|_| quiet && behind && !misfit) {
            watch.restarted = Some(now);
            link.wish(Wish::Restart);
        }
        Ok(())
    }

    /// Connections follow when an epoch begins. A recovering cloud takes its own lost log from
    /// everybody who holds it.
    fn look_at_epochs(&mut self, shared: &Shared) -> Result<(), Broken> {
        let (epochs, lost) =
            shared.replica.read(|view| Ok((view.state.openings().len(), view.state.lost_epoch(view.records)?)))?;
        self.pending |= lost.is_some();
        let before = std::mem::replace(&mut self.lost, lost);
        let news = std::mem::replace(&mut self.epochs, epochs) != epochs || before != lost;
        for link in shared.peer_status.links() {
            let _ = lost.is_some() && link.wish(Wish::Relay(shared.me.clone()));
            let _ = news && link.wish(Wish::FollowEpochs);
            let _ = before.is_some() && lost.is_none() && link.wish(Wish::StopRelay(shared.me.clone()));
        }
        Ok(())
    }

    /// What a cloud's new epoch adopted of its closed one, and is missing here, is with the third cloud.
    fn look_at_the_past(&mut self, shared: &Shared) -> Result<(), Broken> {
        for cloud in shared.peer_status.clouds() {
            let past = shared.replica.read(|view| view.state.unfinished_past(view.records, &cloud))?.is_some();
            self.pending |= past;
            let watch = self.watches.entry(cloud.clone()).or_default();
            let ended = std::mem::replace(&mut watch.past, past) && !past;
            for link in shared.peer_status.links().into_iter().filter(|link| link.cloud != cloud) {
                let _ = past && link.wish(Wish::Relay(cloud.clone())) && link.wish(Wish::FollowEpochs);
                let _ = ended && link.wish(Wish::StopRelay(cloud.clone()));
            }
        }
        Ok(())
    }

    /// Asks for bodies that are missing for a while, each time another cloud.
    fn look_for_bodies(&mut self, shared: &Arc<Shared>) -> Result<(), Broken> {
        let now = Instant::now();
        let (missing, has_backlog) =
            shared.replica.read(|view| Ok((view.state.missing_bodies(MAX_MISSING), view.state.has_backlog())))?;
        if has_backlog && self.going_on.as_ref().is_none_or(JoinHandle::is_finished) {
            self.going_on = Some(shared.tasks.spawn(go_on(shared.clone())));
        }
        self.pending |= has_backlog || !missing.is_empty();
        self.missing.update(&missing, now);
        let stuck = self.missing.stuck();
        let message = (stuck > 0).then(|| {
            format!(
                "other clouds voted on {stuck} events whose bodies this cloud cannot get or accept; check that every cloud has the \
                 same tenants and tenant keys"
            )
        });
        shared.replica.local_alerts().while_leading().set("events", "missing-bodies", Severity::Medium, message);
        if missing.is_empty() {
            return Ok(());
        }
        let tenants = shared.replica.read(|view| {
            let links = view.state.register().head().results.height;
            Ok(view.state.tenants().len() + links as usize)
        })?;
        // A body may have been dropped because its tenant or its account was unknown: a new one is a new chance.
        if std::mem::replace(&mut self.tenants, tenants) != tenants {
            self.missing.retry(now);
        }
        let links = shared.peer_status.links();
        for (link, tags) in links.iter().zip(self.missing.questions(links.len(), now)) {
            if !tags.is_empty() && link.wish(Wish::Bodies(tags.clone())) {
                self.missing.note_asked(&tags, now);
            }
        }
        Ok(())
    }

    /// An audit of another cloud that contradicts a mirror here: one of two clouds lied.
    fn look_at_disputes(&mut self, shared: &Arc<Shared>) -> Result<(), Broken> {
        let now = Instant::now();
        let disputes = shared.replica.read(|view| Ok(view.state.disputes()))?;
        self.pending |= !disputes.is_empty();
        for dispute in disputes {
            let (due, pause) = self.disputed.get(&dispute.cloud).copied().unwrap_or((now, DISPUTE_PAUSE));
            if now < due {
                continue;
            }
            if let Some(link) = shared.peer_status.link(&dispute.by) {
                let next = (now + pause, (pause * 2).min(MAX_DISPUTE_PAUSE));
                self.disputed.insert(dispute.cloud.clone(), next);
                investigate::start_with_latest(shared, dispute.cloud, link);
            }
        }
        Ok(())
    }
}
