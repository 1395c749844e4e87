//! Runs the drill: starts eight `tercet` processes on loopback, sends requests in rounds, and kills region A partway through.
//!
//! Each process prints its address on stdout, and the auditor then prints one finding per line. A process exits when its stdin
//! closes. Only this process holds the other end, so no child outlives the drill.

use crate::PROVIDERS;
use crate::auditor::{Finding, SIGNAL_LIMIT};
use crate::http::{Link, REQUEST_LIMIT};
use crate::plan::public_keys;
use crate::relay::{CONTEXT_HEADER, DOMAIN_HEADER, Notice};
use crate::report::Report;
use futures::future::try_join_all;
use hyper::StatusCode;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, Instant};
use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};
use tokio::time::timeout;

pub const FRONTS: [SocketAddr; 2] = [local(8000), local(8001)];
pub const HUBS: [SocketAddr; 2] = [local(8100), local(8101)];
pub const AUDITOR: SocketAddr = local(8200);
pub const PROVIDER_ADDRESSES: [SocketAddr; PROVIDERS] = [local(9001), local(9002), local(9003)];

/// The most requests that are under way at a time.
const ROUND_REQUESTS: u64 = 16;
/// How long a process may take to start listening.
const START_LIMIT: Duration = Duration::from_secs(30);
/// How long a round may take. The drill's processes have timed out by then.
const ROUND_LIMIT: Duration = REQUEST_LIMIT.saturating_add(SIGNAL_LIMIT);

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot start {0}: {1}")]
    Start(String, std::io::Error),
    #[error("{0} has ended unexpectedly; run the drill again")]
    Ended(String),
    #[error(
        "request {0} did not reach the auditor through all providers in time; run the drill again when the machine is less busy"
    )]
    Lost(u64),
}

/// The first line that a drill process prints.
#[derive(Debug, Serialize, Deserialize)]
pub struct Ready {
    pub listening: SocketAddr,
}

pub struct Drill {
    report: Report,
    auditor: Process,
    providers: Vec<Process>,
    /// The regions that are still running. The first one gets the requests.
    regions: Vec<Region>,
}

struct Region {
    front: Process,
    hub: Process,
    link: Link,
}

pub struct Process {
    pub name: String,
    pub address: SocketAddr,
    pub pid: u32,
    child: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Drill {
    /// Starts the drill's processes for an empty report. Each starts after the processes that it sends to.
    pub async fn start(tercet: &Path, report: Report, free_ports: bool) -> Result<Self, Error> {
        let Report { plan, liar, .. } = report;
        let start = |name, usual, words| Process::start(tercet, name, if free_ports { local(0) } else { usual }, words);
        let keys = public_keys(plan.seed).map(|key| format!("--key {key}")).join(" ");
        let auditor = start("auditor".into(), AUDITOR, format!("auditor --quorum {} {keys}", plan.quorum)).await?;
        let (mut providers, mut hub_words) = (Vec::new(), "hub".to_owned());
        for (number, usual) in (1..).zip(PROVIDER_ADDRESSES) {
            let mut words = format!("provider {number} --seed {} --auditor {}", plan.seed, auditor.address);
            if number == liar.provider {
                words += &format!(" --flip-from {}", liar.from);
            }
            let provider = start(format!("provider {number}"), usual, words).await?;
            hub_words += &format!(" --provider {}", provider.address);
            providers.push(provider);
        }
        let mut regions = Vec::new();
        for (at, name) in ["A", "B"].into_iter().enumerate() {
            let hub = start(format!("hub {name}"), HUBS[at], hub_words.clone()).await?;
            let front = start(format!("front {name}"), FRONTS[at], format!("front --hub {}", hub.address)).await?;
            regions.push(Region { link: Link::to(front.address), front, hub });
        }
        Ok(Self { report, auditor, providers, regions })
    }

    pub fn processes(&mut self) -> impl Iterator<Item = &mut Process> {
        let relays = self.regions.iter_mut().flat_map(|region| [&mut region.front, &mut region.hub]);
        relays.chain(&mut self.providers).chain([&mut self.auditor])
    }

    /// Sends the next few requests, and returns the findings on them in their order; `None` when all are done.
    pub async fn round(&mut self) -> Result<Option<Vec<Finding>>, Error> {
        let (plan, first) = (self.report.plan, self.report.counts.total);
        if first == plan.requests {
            return Ok(None);
        }
        if first == plan.failover_at {
            let mut lost = self.regions.remove(0);
            let _ = tokio::join!(lost.front.child.kill(), lost.hub.child.kill());
        }
        let end = if first < plan.failover_at { plan.failover_at } else { plan.requests };
        let asked = timeout(ROUND_LIMIT, self.ask(first, end.min(first + ROUND_REQUESTS))).await;
        for process in self.processes() {
            if !matches!(process.child.try_wait(), Ok(None)) {
                return Err(Error::Ended(process.name.clone()));
            }
        }
        asked.unwrap_or(Err(Error::Lost(first))).map(Some)
    }

    /// Kills all processes, and returns the report once they have exited.
    pub async fn stop(mut self) -> Report {
        for process in self.processes() {
            let _ = process.child.kill().await;
        }
        self.report
    }

    async fn ask(&mut self, first: u64, end: u64) -> Result<Vec<Finding>, Error> {
        let (plan, begun) = (self.report.plan, Instant::now());
        let requests: Vec<_> = (first..end).map(|index| plan.request(index)).collect();
        let took = try_join_all(requests.iter().map(|(payload, notice)| self.regions[0].send(payload, notice))).await?;
        let mut findings = vec![None; requests.len()];
        while findings.contains(&None) {
            let finding: Finding = self.auditor.next_line().await?;
            // Findings on other requests are ignored, because any local user may send a request to a front.
            if let Some(at) = requests.iter().position(|(_, notice)| *notice == finding.notice) {
                findings[at] = Some(finding);
            }
        }
        let findings: Vec<Finding> = findings.into_iter().flatten().collect();
        for (index, finding) in (first..).zip(&findings) {
            // A missing answer fails the drill, because the counts would no longer follow from the seed.
            if finding.initiated.contains(&None) {
                return Err(Error::Lost(index));
            }
            self.report.add(index, finding);
        }
        self.report.mean_ms += took.iter().sum::<Duration>().as_secs_f64() * 1000.0 / plan.requests as f64;
        self.report.total_ms += begun.elapsed().as_secs_f64() * 1000.0;
        Ok(findings)
    }
}

impl Region {
    async fn send(&self, payload: &str, notice: &Notice) -> Result<Duration, Error> {
        let begun = Instant::now();
        let headers = [(CONTEXT_HEADER, notice.verification_context.as_str()), (DOMAIN_HEADER, notice.domain.as_str())];
        match self.link.post(&headers, payload.to_owned()).await {
            Some(StatusCode::NO_CONTENT) => Ok(begun.elapsed()),
            _ => Err(Error::Ended(self.front.name.clone())),
        }
    }
}

impl Process {
    async fn start(tercet: &Path, name: String, address: SocketAddr, words: String) -> Result<Self, Error> {
        let mut child = Command::new(tercet)
            .args(format!("drill {words} --listen {address} --in-drill -o json").split(' '))
            // The environment is cleared, because the user's may name keys.
            .env_clear()
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .map_err(|error| Error::Start(name.clone(), error))?;
        let lines = BufReader::new(child.stdout.take().expect("stdout is piped")).lines();
        let mut process = Self { name, address, pid: child.id().expect("nobody has waited for it"), child, lines };
        let ready = timeout(START_LIMIT, process.next_line::<Ready>()).await;
        process.address = ready.map_err(|late| Error::Start(process.name.clone(), late.into()))??.listening;
        Ok(process)
    }

    async fn next_line<T: DeserializeOwned>(&mut self) -> Result<T, Error> {
        let line = self.lines.next_line().await.ok().flatten();
        line.and_then(|line| serde_json::from_str(&line).ok()).ok_or_else(|| Error::Ended(self.name.clone()))
    }
}

const fn local(port: u16) -> SocketAddr {
    SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), port)
}
