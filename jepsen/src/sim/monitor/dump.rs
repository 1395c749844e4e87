//! Records the state of the cluster at a run's first failure: each node's clock, Raft group, register and alerts, and the levels and votes
//! of the event that the failure names. It judges nothing.

use super::{Event, LOOK, Monitor};
use crate::history::{Dump, What};
use crate::sim::cluster::{CLOUDS, Running};
use crate::sim::lane::Seat;
use crate::sim::port::SimPort;
use futures::future::join_all;
use std::sync::Arc;
use std::time::Duration;
use tercet::events::level_name;
use tercet_api::alerts::Alerts;
use tercet_core::genesis::CloudSet;
use tercet_core::records::Fatal;
use tercetd::raft::View;

/// An older error is unlikely to explain the failure.
const RECENT: Duration = Duration::from_secs(15);
/// The most alerts of one node.
const MAX_ALERTS: usize = 20;
/// Enough hexadecimal digits to tell two hashes apart.
const DIGITS: usize = 8;

impl Monitor {
    /// Workloads also record failures, so this watches the recorder.
    pub(super) async fn dump_at_first_failure(self: Arc<Self>) {
        while !self.stopped.is_cancelled() {
            self.dump_if_failed().await;
            tokio::time::sleep(LOOK).await;
        }
    }

    /// Returns once the first failure so far, if there is one, has its dump in the history.
    pub async fn dump_if_failed(&self) {
        let _dumping = self.dumping.lock().await;
        let Some(why) = self.recorder.take_failure() else { return };

        // Alerts take time to fetch, so everything else is read first, at one moment.
        let last_error = self.cluster.trace.last_error(RECENT);
        let seats = self.cluster.seats_of_all(&CLOUDS);
        let mut lines = Vec::from_iter(seats.iter().flat_map(|seat| self.describe_node(seat)));
        lines.extend(self.named_event(&why).iter().flat_map(|event| self.describe_event(event, &seats)));

        let port = SimPort::new(self.cluster.clone());
        lines.extend(join_all(seats.iter().map(|seat| alerts(&port, seat))).await.concat());
        self.recorder.write(What::Dumped(Dump { last_error, lines }));
    }

    fn describe_node(&self, seat: &Seat) -> Vec<String> {
        let offset_s = self.cluster.with(seat, |place| place.wall.offset_ms(self.cluster.seed)) as f64 / 1000.0;
        let liar = if self.is_honest(&self.group(seat)) { "" } else { " (may lie)" };
        let Some(running) = self.cluster.running(seat) else {
            return vec![format!("{seat}{liar}: down, clock {offset_s:+.1} s")];
        };

        let leadership = running.core.replica.leadership().borrow().clone();
        let role = if leadership.is_leader { "leader" } else { "follower" };
        let applied = *running.core.replica.applied().borrow();
        let node =
            format!("{seat}{liar}: {role} in term {}, applied {applied}, clock {offset_s:+.1} s", leadership.term);
        [vec![node], read(&running, register)].concat()
    }

    /// Failures are described in words, so this looks for a known id among them. A number counts only with its tenant, as the monitor writes it.
    fn named_event(&self, why: &str) -> Option<Event> {
        let words = why.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '-');
        let inner = self.inner();
        let mut ids = words.filter(|word| word.parse::<u64>().is_err());
        let with_tenant =
            inner.events.keys().find(|(tenant, key)| why.starts_with(&format!("event {} of {tenant} ", key.id())));
        with_tenant.or_else(|| ids.find_map(|id| inner.events.keys().find(|(_, key)| key.id() == id))).cloned()
    }

    fn describe_event(&self, event: &Event, seats: &[Seat]) -> Vec<String> {
        let mut lines = vec![format!("event {} of {}:", event.1.id(), event.0)];
        for (time, cloud, level, index) in &self.inner().events[event].steps {
            let time_s = time.as_secs_f64();
            lines.push(format!("  {} at {cloud} from {time_s:.3} s, log index {index}", level_name(*level)));
        }
        for seat in seats {
            let Some(running) = self.cluster.running(seat) else { continue };
            lines.extend(read(&running, |view| votes(view, seat, event)));
        }
        lines
    }
}

fn read(running: &Running, describe: impl FnOnce(View<'_>) -> Result<Vec<String>, Fatal>) -> Vec<String> {
    running.core.replica.read(describe).unwrap_or_else(|broken| vec![format!("  its state is unreadable: {broken}")])
}

fn register(view: View<'_>) -> Result<Vec<String>, Fatal> {
    let register = view.state.register();
    let head = register.head();
    let position = register.position();
    let time = register.last_link(view.records)?.map(|link| link.time).unwrap_or_default();
    let convicted = view.state.genesis().clouds().filter(|cloud| view.state.is_flagged(cloud));

    let mut lines = vec![format!(
        "  register: height {} (block {}, results {}), sealed {}, term {} of epochs {:?}, {} changes wait: {}",
        position.height,
        head.place.number,
        short(&head.results.hash),
        register.sealed(),
        position.term.number,
        position.term.era.epochs,
        register.waiting(),
        register.wait(view.state, view.records, time)?,
    )];
    lines.extend(register.stopped().map(|why| format!("  its register has stopped: {why}")));
    lines.extend(convicted.map(|cloud| format!("  it has convicted {cloud}")));
    let missing = view.state.missing_bodies(usize::MAX).len();
    lines.extend((missing > 0).then(|| format!("  it lacks {missing} bodies")));
    Ok(lines)
}

fn votes(view: View<'_>, seat: &Seat, (tenant, key): &Event) -> Result<Vec<String>, Fatal> {
    let Some(found) = view.state.event(view.records, tenant, key)? else {
        return Ok(vec![format!("  {seat} does not hold it")]);
    };

    let mut lines = vec![format!("  {seat} holds it as {}, {:?}", level_name(found.record.level), found.record.marks)];
    for vote in &found.record.votes {
        let replaced = if view.state.is_retired(&vote.epoch) { " (replaced)" } else { "" };
        let auditors = names(view.state.audited_by(vote));
        let content = short(&vote.vote.content);
        lines.push(format!("    {}{replaced}: {:?} {content}, audited by {auditors}", vote.cloud, vote.verdict()));
    }
    Ok(lines)
}

async fn alerts(port: &SimPort, seat: &Seat) -> Vec<String> {
    let listed = port.get_at(seat, "/v1/alerts").await.and_then(|it| serde_json::from_value::<Alerts>(it).ok());
    let Some(Alerts { alerts, .. }) = listed else { return vec![format!("alerts at {seat}: no answer")] };
    if alerts.is_empty() {
        return vec![format!("alerts at {seat}: none")];
    }
    alerts.iter().take(MAX_ALERTS).map(|it| format!("alert at {seat}: {}: {}", it.name, it.says)).collect()
}

fn names(clouds: CloudSet) -> String {
    match Vec::from_iter(clouds.iter().map(|at| CLOUDS[at])).join("+") {
        none if none.is_empty() => "nobody".into(),
        names => names,
    }
}

fn short(hash: &impl ToString) -> String {
    hash.to_string().chars().take(DIGITS).collect()
}
