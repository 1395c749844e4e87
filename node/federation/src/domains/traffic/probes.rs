//! Health probes of other clouds and of endpoints. They run outside the reconcile loop, so a probe that hangs delays nothing else.

use crate::controllers::Answered;
use futures::future::BoxFuture;
use reqwest::redirect::Policy;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tercet_core::ids::NodeId;
use tercet_core::services::Probe;
use tercet_core::traffic::{Probed, Subject, TRIES};
use tercetd_host::env::PeerNetwork;
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

const EVERY: Duration = Duration::from_secs(1);
/// The timeout of a probe. It allows for a handshake between continents, which takes three round trips.
const LIMIT: Duration = Duration::from_millis(1_400);
/// The maximum number of concurrent probes, each of which holds a connection.
const MAX_UNDER_WAY: usize = 32;
/// An endpoint that reports at least this `load` is busy.
const BUSY: f64 = 0.9;
/// How much of a probe's body is read.
const MAX_BODY_BYTES: usize = 64 << 10;
/// The `status` values by which common health checks report health (`HEALTHY`) and failure (`FAILING`). Any other value
/// means degraded.
const HEALTHY: &[&str] = &[
    "alive",
    "available",
    "green",
    "healthy",
    "ok",
    "pass",
    "passing",
    "ready",
    "running",
    "serving",
    "success",
    "up",
];
const FAILING: &[&str] = &[
    "critical",
    "down",
    "error",
    "fail",
    "failed",
    "failing",
    "not_serving",
    "out_of_service",
    "red",
    "unavailable",
    "unhealthy",
];
/// The pause between probes of a replica that this cloud has never reached.
const UNREACHABLE_PAUSE: Duration = Duration::from_secs(15);

/// A probe as a future, which yields `None` if the probe fails.
pub type Asking = BoxFuture<'static, Option<Outcome>>;

/// The result of a probe. Every outcome except `Failing` counts as up.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Outcome {
    /// An endpoint answered over the network.
    Reached { load: Option<f64> },
    /// An endpoint answered with a `status` that is neither healthy nor failing. It counts as full.
    Degraded,
    /// An endpoint answered with a `status` that says that it fails.
    Failing,
    /// The subject is known to be up without a probe of an endpoint.
    Known,
    /// A replica that this cloud has never reached did not answer, but its agent says that it is healthy.
    Unreachable,
}

#[derive(Default)]
pub struct Probes {
    known: BTreeMap<Subject, Streak>,
    under_way: JoinSet<(Subject, Option<Outcome>, Instant, Duration)>,
    http: Option<reqwest::Client>,
}

struct Streak {
    asked: Instant,
    under_way: u32,
    /// When the subject last answered. Before its first answer, this is the time of the first probe.
    heard: Instant,
    probed: Option<Probed>,
    /// The outcome, start time and duration of the latest probe; `None` if it failed.
    latest: Option<(Outcome, Instant, Duration)>,
    was_reached: bool,
    unreachable: Option<Instant>,
}

impl Streak {
    fn new(asked: Instant) -> Self {
        Self { asked, under_way: 0, heard: asked, probed: None, latest: None, was_reached: false, unreachable: None }
    }

    fn failures(&self) -> u32 {
        self.probed.map_or(0, |probed| probed.failures)
    }

    /// Whether the next probe should start. A subject that has just begun to fail is probed again at once. Probes of a
    /// dead machine overlap, because three timeouts in a row would take longer than `down_after`.
    fn is_due(&self) -> bool {
        match self.under_way {
            0 => self.asked.elapsed() >= EVERY || (1..TRIES).contains(&self.failures()),
            under_way => self.was_reached && under_way.saturating_add(self.failures()) < TRIES,
        }
    }

    fn record(&mut self, outcome: Option<Outcome>, asked: Instant, took: Duration) {
        self.under_way = self.under_way.saturating_sub(1);
        if self.latest.is_some_and(|(_, later, _)| later > asked) {
            return;
        }
        self.was_reached |= matches!(outcome, Some(Outcome::Reached { .. } | Outcome::Degraded | Outcome::Failing));
        let outcome = outcome.filter(|outcome| *outcome != Outcome::Failing);
        let failures = if outcome.is_some() { 0 } else { self.failures().saturating_add(1) };
        let is_busy = outcome == Some(Outcome::Degraded)
            || matches!(outcome, Some(Outcome::Reached { load: Some(load) }) if load >= BUSY);
        self.probed = Some(Probed { failures, failing_ms: 0, is_busy });
        self.latest = outcome.map(|outcome| (outcome, asked, took));
        self.heard = outcome.map_or(self.heard, |_| asked + took);
        if outcome == Some(Outcome::Unreachable) {
            self.unreachable = Some(asked);
        }
    }
}

impl Probes {
    /// Collects the finished probes, and starts those in `all` that are due. Subjects that are not in `all` are
    /// forgotten.
    pub fn run(&mut self, all: BTreeMap<Subject, Asking>) {
        self.known.retain(|subject, _| all.contains_key(subject));
        while let Some(Ok((subject, outcome, asked, took))) = self.under_way.try_join_next() {
            if let Some(streak) = self.known.get_mut(&subject) {
                streak.record(outcome, asked, took);
                // Every answer of a cloud came over the network.
                streak.was_reached |= outcome.is_some() && matches!(subject, Subject::Cloud(_));
            }
        }
        let mut due: Vec<_> =
            all.into_iter().filter(|(subject, _)| self.known.get(subject).is_none_or(Streak::is_due)).collect();
        due.sort_by_key(|(it, _)| (matches!(it, Subject::Endpoint(_)), self.known.get(it).map(|streak| streak.asked)));
        for (subject, asking) in due.into_iter().take(MAX_UNDER_WAY - self.under_way.len()) {
            let asked = Instant::now();
            let streak = self.known.entry(subject.clone()).or_insert_with(|| Streak::new(asked));
            (streak.asked, streak.under_way) = (asked, streak.under_way + 1);
            self.under_way
                .spawn(async move { (subject, timeout(LIMIT, asking).await.ok().flatten(), asked, asked.elapsed()) });
        }
    }

    /// Forgets whether an endpoint was reachable. Call it when the endpoint changes, because its new address may not
    /// be.
    pub fn forget_address(&mut self, subject: &Subject) {
        if let Some(streak) = self.known.get_mut(subject) {
            (streak.was_reached, streak.unreachable) = (false, None);
        }
    }

    /// The result of a subject's latest probes; `None` until the first one has finished.
    pub fn probed(&self, subject: &Subject) -> Option<Probed> {
        let streak = self.known.get(subject)?;
        let failing_ms = streak.heard.elapsed().as_millis() as u64;
        Some(Probed { failing_ms, ..streak.probed? })
    }

    pub fn took(&self, subject: &Subject) -> Option<Duration> {
        self.known.get(subject)?.latest.map(|(_, _, took)| took)
    }

    pub fn answered(&self, subject: &Subject) -> Option<Answered> {
        match self.known.get(subject)?.latest? {
            (Outcome::Reached { load }, at, took) => Some(Answered { at, took, load }),
            (Outcome::Degraded, at, took) => Some(Answered { at, took, load: Some(1.0) }),
            _ => None,
        }
    }

    pub fn is_degraded(&self, subject: &Subject) -> bool {
        matches!(self.known.get(subject).and_then(|streak| streak.latest), Some((Outcome::Degraded, ..)))
    }

    /// Creates an HTTP probe of an endpoint. It opens a new connection each time, as a new client would, and follows no
    /// redirects.
    #[allow(clippy::disallowed_methods, reason = "an endpoint is no cloud")]
    pub fn endpoint(&mut self, address: &str, host: &str, probe: &Probe) -> Asking {
        let http = self.http.get_or_insert_with(|| {
            tercet_api::tls::install_provider();
            let builder = reqwest::Client::builder().tls_certs_only([]).no_proxy().redirect(Policy::none());
            builder.pool_max_idle_per_host(0).build().expect("a client that needs no files")
        });
        let address = if address.contains(':') { format!("[{address}]") } else { address.to_owned() };
        let request = http.get(format!("http://{address}:{}{}", probe.port, probe.path)).header("host", host);
        Box::pin(async move {
            let mut answer = request.send().await.and_then(reqwest::Response::error_for_status).ok()?;
            let mut body = Vec::new();
            // Only incomplete JSON is read further, so a page or an endless stream delays nothing.
            while let Some(chunk) = answer.chunk().await.ok()? {
                body.extend_from_slice(&chunk);
                match serde_json::from_slice(&body) {
                    Ok(said) => return Some(outcome_of(&said)),
                    Err(error) if error.is_eof() && body.len() < MAX_BODY_BYTES => {}
                    Err(_) => break,
                }
            }
            Some(Outcome::Reached { load: None })
        })
    }

    /// Checks a replica that its agent calls healthy. Its address may be private, so a failure counts only once this cloud has reached
    /// it, or if `is_suspect`.
    pub fn replica(&self, subject: &Subject, probe: Asking, is_suspect: bool) -> Asking {
        match self.known.get(subject) {
            _ if is_suspect => probe,
            Some(streak) if streak.was_reached => probe,
            Some(streak) if streak.unreachable.is_some_and(|at| at.elapsed() < UNREACHABLE_PAUSE) => known(true),
            _ => Box::pin(async { timeout(LIMIT * 9 / 10, probe).await.ok().flatten().or(Some(Outcome::Unreachable)) }),
        }
    }
}

/// Reads the fields `status` and `load` of a health check's body.
fn outcome_of(body: &serde_json::Value) -> Outcome {
    match body["status"].as_str().map(|status| status.trim().to_ascii_lowercase()) {
        Some(status) if FAILING.contains(&status.as_str()) => Outcome::Failing,
        Some(status) if !HEALTHY.contains(&status.as_str()) => Outcome::Degraded,
        _ => Outcome::Reached { load: body["load"].as_f64() },
    }
}

pub fn tcp(address: SocketAddr) -> Asking {
    Box::pin(async move { TcpStream::connect(address).await.ok().map(|_| Outcome::Reached { load: None }) })
}

/// Creates a probe of another cloud, which dials the node that serves that cloud's log. An open stream proves nothing
/// while no event flows through it.
pub fn cloud(network: Arc<dyn PeerNetwork>, via: Option<NodeId>) -> Asking {
    Box::pin(async move { network.dial(via?).await.ok().map(|_| Outcome::Known) })
}

/// Creates a probe whose result is already known, and that sends nothing.
pub fn known(is_up: bool) -> Asking {
    Box::pin(std::future::ready(is_up.then_some(Outcome::Known)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::controllers::TICK;
    use tercet_core::ids::CloudId;
    use tercet_core::traffic::{Health, Timing};

    /// Probes a replica for some rounds. Returns after how long this cloud wanted it down, if it did.
    async fn down_after(probes: &mut Probes, rounds: u32, answers: bool) -> Option<Duration> {
        let (subject, begun) = (Subject::Endpoint("a".into()), Instant::now());
        for _ in 0..rounds {
            let probe: Asking = match answers {
                true => Box::pin(async { Some(Outcome::Reached { load: None }) }),
                false => Box::pin(std::future::pending()),
            };
            let asking = probes.replica(&subject, probe, false);
            probes.run(BTreeMap::from([(subject.clone(), asking)]));
            let timing = Timing { down_after_ms: 3_000, return_after_ms: 1_000 };
            if probes.probed(&subject).is_some_and(|probed| Health::Up.next(probed, timing, 0).0 == Health::Down) {
                return Some(begun.elapsed());
            }
            tokio::time::sleep(TICK).await;
        }
        None
    }

    #[tokio::test(start_paused = true)]
    async fn a_machine_that_stops_answering_is_down_in_time_for_two_clouds_to_agree() {
        for rounds in [4, 5] {
            let mut probes = Probes::default();
            assert_eq!(down_after(&mut probes, rounds, true).await, None);
            let took = down_after(&mut probes, 20, false).await.unwrap();
            assert!(took <= Duration::from_millis(3_500), "{took:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_cloud_that_falls_silent_is_down_as_soon_as_a_machine() {
        let (mut probes, subject) = (Probes::default(), Subject::Cloud(CloudId::new("aws").unwrap()));
        for round in 0..12 {
            let asking: Asking = if round < 5 { known(true) } else { Box::pin(std::future::pending()) };
            probes.run(BTreeMap::from([(subject.clone(), asking)]));
            tokio::time::sleep(TICK).await;
        }
        assert!(probes.probed(&subject).unwrap().failures >= TRIES);
    }

    #[test]
    fn a_status_other_than_healthy_makes_an_endpoint_busy_or_fails_its_probe() {
        for (body, failures, is_busy, load) in [
            (r#"{"status":"healthy","load":0.5}"#, 0, false, Some(0.5)),
            (r#"{"status":"UP"}"#, 0, false, None),
            (r#"{"status":200,"load":0.95}"#, 0, true, Some(0.95)),
            ("[]", 0, false, None),
            (r#"{"status":"degraded","load":0.1}"#, 0, true, Some(1.0)),
            (r#"{"status":"maintenance"}"#, 0, true, Some(1.0)),
            (r#"{"status":"Unhealthy","load":0.1}"#, 1, false, None),
        ] {
            let (subject, mut streak) = (Subject::Endpoint("a".into()), Streak::new(Instant::now()));
            streak.record(Some(outcome_of(&serde_json::from_str(body).unwrap())), Instant::now(), Duration::ZERO);
            assert!(streak.was_reached, "{body}");
            let probes = Probes { known: BTreeMap::from([(subject.clone(), streak)]), ..Probes::default() };
            let (probed, answered) = (probes.probed(&subject).unwrap(), probes.answered(&subject));
            let seen = (probed.failures, probed.is_busy, answered.and_then(|it| it.load));
            assert_eq!(seen, (failures, is_busy, load), "{body}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_replica_that_was_never_reached_is_not_down() {
        assert_eq!(down_after(&mut Probes::default(), 200, false).await, None);
    }
}
