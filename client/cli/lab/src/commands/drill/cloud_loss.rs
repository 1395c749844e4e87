//! `tercet drill cloud-loss`: pauses one cloud's nodes with SIGSTOP and measures the interruption. To the other clouds this looks like
//! a network partition, and no node has to be restarted.

use super::{HistoryArgs, Judged, new_run};
use clap::Args;
use futures::future::join_all;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::io::IsTerminal;
use std::net::{IpAddr, SocketAddr};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::time::Duration;
use tercet::client::Patience;
use tercet::events::{Draft, Payload, Wait};
use tercet::sign::Signer;
use tercet::status::NodeLine;
use tercet::{Client, OneCloud};
use tercet_cli_kit::exit::{Failure, OTHER, REFUSED};
use tercet_cli_kit::output;
use tercet_cli_kit::session::{DEFAULT_TIMEOUT, Globals, SignArgs};
use tercet_cli_operate::commands::status::confirm_convictions;
use tercet_core::ids::{CloudId, EventKey};
use tercet_drill::history;
use tercet_drill::report::Verdict;
use tokio::time::{Instant, sleep, timeout};

pub const DRILL: &str = "cloud-loss";
/// The pause between two probes, and the timeout of one.
const PAUSE: Duration = Duration::from_millis(50);
const LOOK: Duration = Duration::from_secs(2);
/// How long the cloud may take to recover after it is resumed.
const RETURN: Duration = Duration::from_secs(120);
/// The keys of a report's gaps, and their names in a verdict.
const CHECKS: [(&str, &str); 4] = [("events", "events"), ("roles", "roles"), ("services", "services"), ("dns", "DNS")];

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet drill cloud-loss azure
  tercet drill cloud-loss azure --for 30s --yes -o json

All three clouds must be ready, and all nodes of CLOUD must run on this machine, on loopback and under this user. They resume even if \
this command is killed. The drill checks the other clouds every 50 ms; a gap is the longest time between two successful checks. It ends with a \
verdict: PASS (exit code 0) or FAIL (exit code 1).")]
pub struct CloudLoss {
    /// The cloud to pause
    #[arg(value_name = "CLOUD")]
    lost: CloudId,
    /// How long to pause it
    #[arg(long = "for", value_name = "DURATION", default_value = "15s", value_parser = |text: &str| tercet::duration::parse_at_least(text, LOOK))]
    duration: Duration,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    sign: SignArgs,
    #[command(flatten)]
    history: HistoryArgs,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Report {
    id: String,
    started_at: String,
    cloud: CloudId,
    /// The interruption of events, roles, services and DNS, for those that the cluster has.
    gaps: BTreeMap<String, Gap>,
    /// The time from resuming the cloud until an event was SEALED.
    back_ms: Option<u64>,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Gap {
    ms: u64,
    /// Whether the interruption ended while the cloud was still paused.
    ended: bool,
}

/// Observes the cluster at the surviving clouds. A check passes only if both say so.
struct Lookout {
    client: Client,
    /// The cloud that gets the events.
    cloud: CloudId,
    /// With the address of a node.
    survivors: Vec<(CloudId, Option<IpAddr>)>,
    signer: Signer,
    run: String,
}

pub async fn run(globals: &Globals, command: &CloudLoss) -> Result<(), Failure> {
    let (CloudLoss { lost, duration, .. }, (context, client)) = (command, globals.asking()?);
    client.cloud(lost)?;
    let (mut status, folder, (id, started_at)) = (client.cluster_status().await, command.history.folder()?, new_run()?);
    confirm_convictions(&client, &context, &mut status).await;
    let unwell = status.clouds.iter().find(|it| !it.ready || it.convicted || it.is_cut_off(&status.clouds));
    let (None, Some(stays)) = (unwell, status.clouds.iter().find(|it| it.cloud != *lost)) else {
        let unwell = unwell.map_or(lost, |it| &it.cloud);
        let why = format!("the drill needs all three clouds to be ready, and {unwell} is not; see `tercet status`");
        return Err(Failure::new(REFUSED, why));
    };
    let nodes = status.clouds.iter().filter(|it| it.cloud == *lost).flat_map(|cloud| &cloud.nodes);
    let pids = nodes.map(own_process).collect::<Result<Vec<Pid>, _>>()?;
    let survivors = status.clouds.iter().filter(|it| it.cloud != *lost);
    let lookout = Lookout {
        client: Client::new(&context, Some(&stays.cloud), Patience::interactive(DEFAULT_TIMEOUT))?,
        cloud: stays.cloud.clone(),
        survivors: survivors.map(|it| (it.cloud.clone(), it.nodes.iter().find_map(address))).collect(),
        signer: command.sign.signer(&context)?,
        run: id.clone(),
    };
    tercet::tell!(
        "this pauses every node of {lost} for {duration:?}, and submits up to 20 permanent events a second for tenant {}.\n\
         Its endpoints leave the DNS answers, and return as after any outage.",
        lookout.signer.tenant()
    );
    if !command.yes {
        ask()?;
    }
    let gaps = lookout.watch(lost, &pids, *duration).await?;
    tercet::tell!("{lost} runs again; waiting until events are SEALED");
    let report = Report { id, started_at, cloud: lost.clone(), gaps, back_ms: lookout.back().await };
    if let Err(error) = history::keep(&folder, DRILL, &report.id, &report) {
        tercet::tell!("note: cannot keep the report in {}: {error}", folder.display());
    }
    let verdict = report.verdict();
    if globals.is_json() {
        output::json(&Judged { report: &report, verdict: verdict.clone() })?;
    } else {
        output::print(&format!("{}\n\n{verdict}", table(std::slice::from_ref(&report))))?;
    }
    match verdict.passed {
        true => Ok(()),
        false => Err(Failure::new(OTHER, "the drill failed; see `tercet alert list`, or try a longer --for")),
    }
}

impl Report {
    pub fn verdict(&self) -> Verdict {
        let names = |ended: Option<bool>| {
            let checks = CHECKS.iter().filter(|(key, _)| self.gaps.get(*key).map(|gap| gap.ended) == ended);
            Some(checks.map(|(_, name)| *name).collect::<Vec<_>>().join(", ")).filter(|names| !names.is_empty())
        };
        let (cloud, broken) = (&self.cloud, names(Some(false)));
        let parts = [
            broken.as_ref().map(|names| format!("{names} did not work without {cloud}")),
            names(Some(true)).map(|names| format!("{names} worked without {cloud}")),
            Some(match self.back_ms {
                Some(ms) => format!("{cloud} rejoined in {ms} ms"),
                None => format!("{cloud} did not rejoin within {} s", RETURN.as_secs()),
            }),
            names(None).map(|names| format!("not in use, so not tested: {names}")),
        ];
        let reason = parts.into_iter().flatten().collect::<Vec<_>>().join("; ");
        Verdict { passed: broken.is_none() && self.back_ms.is_some(), reason }
    }
}

pub fn table(reports: &[Report]) -> String {
    let rows = reports.iter().map(|report| {
        let gap = |of| match report.gaps.get(of) {
            Some(Gap { ms, ended }) => format!("{ms} ms{}", if *ended { "" } else { ", NOT RECOVERED" }),
            None => "not in use".into(),
        };
        let back = report.back_ms.map_or("NOT BACK".into(), |ms| format!("{ms} ms"));
        vec![
            report.started_at.clone(),
            report.cloud.to_string(),
            gap("events"),
            gap("roles"),
            gap("services"),
            gap("dns"),
            back,
            report.verdict().word().into(),
        ]
    });
    output::table(
        &["started", "lost", "event gap", "role gap", "service gap", "DNS gap", "SEALED again", "verdict"],
        rows,
    )
}

impl Lookout {
    async fn watch(&self, lost: &CloudId, pids: &[Pid], time: Duration) -> Result<BTreeMap<String, Gap>, Failure> {
        let (roles, services) = (self.held().await?, self.running().await?);
        let has_hosts =
            |cloud: OneCloud| async move { Ok(cloud.routes(None, None).await?.map(|it| !it.hosts.is_empty())) };
        let has_hosts = *self.client.quorum("the hosts", has_hosts).await?;
        let has_all = |before: &BTreeSet<String>, now: Result<_, Failure>| now.is_ok_and(|now| before.is_subset(&now));
        let is_avoided = async || {
            let each = self.survivors.iter().map(|(cloud, address)| self.avoids(cloud, *address, lost));
            join_all(each).await.into_iter().all(|avoids| avoids == Some(true))
        };
        let _stopped = Stopped::new(pids)?;
        tercet::tell!("{lost} is cut off");
        let (events, roles, services, dns) = tokio::join!(
            gap(true, time, async || self.reaches(Wait::Final).await),
            gap(!roles.is_empty(), time, async || has_all(&roles, self.held().await)),
            gap(!services.is_empty(), time, async || has_all(&services, self.running().await)),
            gap(has_hosts, time, is_avoided),
        );
        let all = [("events", events), ("roles", roles), ("services", services), ("dns", dns)];
        Ok(all.into_iter().filter_map(|(of, gap)| Some((of.to_owned(), gap?))).collect())
    }

    async fn back(&self) -> Option<u64> {
        let begun = Instant::now();
        while begun.elapsed() < RETURN {
            if self.reaches(Wait::Sealed).await {
                return Some(begun.elapsed().as_millis() as u64);
            }
            sleep(PAUSE).await;
        }
        None
    }

    async fn reaches(&self, level: Wait) -> bool {
        let Ok(key) = EventKey::new("/drills/cloud-loss", format!("{}-{}", self.run, tercet::clock::now().0)) else {
            return false;
        };
        let draft = Draft { key, content_type: "application/json".into(), payload: Payload::None, supersedes: None };
        let confirming = self.client.with_patience(Patience::interactive(LOOK));
        self.client.only(&self.cloud).submit_and_wait(&self.signer, &draft, (level, LOOK)).await.is_ok()
            && confirming.confirm_level(self.signer.tenant(), &draft.key, None, level).await.is_ok()
    }

    /// The tenant's roles that have a holder.
    async fn held(&self) -> Result<BTreeSet<String>, Failure> {
        let read = |cloud: OneCloud| async move {
            Ok(cloud.leases(self.signer.tenant()).await?.map(|leases| {
                leases
                    .iter()
                    .filter(|it| it.holder_identity.is_some())
                    .map(|it| it.name.to_string())
                    .collect::<BTreeSet<_>>()
            }))
        };
        Ok(self.client.quorum("the roles that are held", read).await?.into_inner())
    }

    /// Services of which a quorum runs.
    async fn running(&self) -> Result<BTreeSet<String>, Failure> {
        let read = |cloud: OneCloud| async move {
            Ok(cloud
                .services()
                .await?
                .map(|all| all.into_iter().filter(|it| it.has_quorum).map(|it| it.name).collect::<BTreeSet<_>>()))
        };
        Ok(self.client.quorum("the services that run", read).await?.into_inner())
    }

    /// Whether every host's route at this cloud, and the DNS answers for it, avoid the lost cloud.
    async fn avoids(&self, cloud: &CloudId, address: Option<IpAddr>, lost: &CloudId) -> Option<bool> {
        let routes = self.client.only(cloud).routes(None, None).await.ok()?;
        for host in
            routes.believe("the other surviving cloud must pass too, and the query goes to this cloud's own host").hosts
        {
            let answered = || host.shares.iter().filter(|share| share.permille > 0);
            let mut told = Vec::new();
            if let Some(address) = address.filter(|_| host.port > 0) {
                told = tercet_dns::ask(SocketAddr::new(address, host.port), &host.host, LOOK).await.ok()?;
            }
            if answered().any(|it| it.cloud == *lost)
                || !told.iter().all(|told| answered().any(|it| it.address == *told))
            {
                return Some(false);
            }
        }
        Some(true)
    }
}

async fn gap(is_there: bool, time: Duration, is_well: impl AsyncFn() -> bool) -> Option<Gap> {
    let begun = is_there.then(Instant::now)?;
    let (mut well, mut longest, mut ended) = (begun, Duration::ZERO, false);
    while begun.elapsed() < time {
        ended = timeout(LOOK, is_well()).await.unwrap_or(false);
        longest = longest.max(well.elapsed());
        if ended {
            well = Instant::now();
        }
        sleep(PAUSE).await;
    }
    Some(Gap { ms: longest.as_millis() as u64, ended })
}

/// A shell that resumes the paused nodes when its stdin closes, which also happens if this process is killed.
struct Stopped(Child);

impl Stopped {
    fn new(pids: &[Pid]) -> Result<Self, Failure> {
        let mut shell = Command::new("sh");
        shell
            .args(["-c", "trap '' HUP INT TERM; read _; kill -CONT \"$@\"", "sh"])
            .args(pids.iter().map(Pid::to_string));
        let failed = |error: std::io::Error| Failure::new(OTHER, format!("cannot stop the nodes: {error}"));
        let this = Self(shell.stdin(Stdio::piped()).process_group(0).spawn().map_err(failed)?);
        pids.iter().try_for_each(|pid| kill(*pid, Signal::SIGSTOP)).map_err(|error| failed(error.into()))?;
        Ok(this)
    }
}

impl Drop for Stopped {
    fn drop(&mut self) {
        // `wait` closes the shell's stdin first, which makes it resume the nodes.
        let _ = self.0.wait();
    }
}

fn address(node: &NodeLine) -> Option<IpAddr> {
    let address = node.address.trim_start_matches("https://").trim_end_matches('/');
    address.parse::<SocketAddr>().ok().map(|address| address.ip())
}

/// Returns a node's process id, after checking that the process here really is that node. The id of a remote node would
/// name an unrelated local process.
fn own_process(node: &NodeLine) -> Result<Pid, Failure> {
    let own = || {
        let pid = Pid::from_raw(node.pid?.try_into().ok()?);
        let line = std::fs::read_to_string(format!("/proc/{pid}/cmdline")).ok()?;
        let mut words = line.split(['\0', '=']);
        let is_that_node = words.next()?.ends_with("tercetd") && words.any(|word| word == node.id.as_str());
        (is_that_node && address(node)?.is_loopback() && kill(pid, None).is_ok()).then_some(pid)
    };
    own().ok_or_else(|| {
        Failure::new(
            REFUSED,
            format!("cannot pause node {}: it must run on this machine, on loopback and under this user", node.id),
        )
    })
}

fn ask() -> Result<(), Failure> {
    if !std::io::stdin().is_terminal() {
        return Err(Failure::usage("the drill did not start: stdin is not a terminal; say --yes to confirm"));
    }
    tercet::tell!("type yes to continue:");
    let said = std::io::stdin().lines().next().and_then(Result::ok).unwrap_or_default();
    if said.trim().eq_ignore_ascii_case("yes") { Ok(()) } else { Err(Failure::new(REFUSED, "the drill was cancelled")) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn the_verdict_names_what_failed_and_what_was_not_tested() {
        let verdict = |dns_ended: bool, back_ms: Option<u64>| {
            let gaps = json!({ "events": { "ms": 60, "ended": true }, "dns": { "ms": 5000, "ended": dns_ended } });
            let stored = json!({ "id": "1", "startedAt": "", "cloud": "gcp", "gaps": gaps, "backMs": back_ms });
            serde_json::from_value::<Report>(stored).unwrap().verdict().to_string()
        };
        assert_eq!(
            verdict(true, Some(80)),
            "PASS: events, DNS worked without gcp; gcp rejoined in 80 ms; not in use, so not tested: roles, services"
        );
        assert!(verdict(false, Some(80)).starts_with("FAIL: DNS did not work without gcp; events worked"));
        assert!(verdict(true, None).starts_with("FAIL: events, DNS worked without gcp; gcp did not rejoin"));
    }
}
