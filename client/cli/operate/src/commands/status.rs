//! `tercet status`: the state of each cloud, one sentence on what that means for events, then warnings, nodes and alerts.

mod register;

use crate::doctor::named;
use clap::Args;
use serde::Serialize;
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;
use tercet::client::Patience;
use tercet::status::{Clock, CloudState, CloudStatus, ClusterStatus, NODE_TIMEOUT, NodeDetails, NodeLine};
use tercet::terminal::grouped;
use tercet::{Client, ConnectionFault, Context};
use tercet_api::alerts::Alert;
use tercet_api::dashboard::{SystemHealth, SystemStatus};
use tercet_api::health::{AWAIT_ADVICE, lost_advice, replace_advice};
use tercet_api::program::Program;
use tercet_api::verdict::{catching_up, is_stalled, not_signing};
use tercet_cli_kit::alerts;
use tercet_cli_kit::exit::{Failure, NO_QUORUM, OTHER, REFUSED};
use tercet_cli_kit::output::{self, Colour, paint};
use tercet_cli_kit::session::Globals;
use tercet_core::ids::{CloudId, NodeId};
use tercet_core::quote::word;
use tercet_core::register::RULES;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet status
  tercet status -o json
  tercet status --check > /dev/null && ./deploy
  watch -n1 tercet status

Queries every node. The exit code is 4 if no two clouds work together, and 3 if all nodes reject the token. Otherwise it is 0 for any \
verdict, unless you pass --check.")]
pub struct Status {
    /// Exit with 1 if the verdict is degraded or unknown, and with 3 if it is critical
    #[arg(long)]
    check: bool,
}

pub async fn run(globals: &Globals, command: &Status) -> Result<(), Failure> {
    let context = globals.context()?;
    let client = globals.client(&context, Patience::interactive(NODE_TIMEOUT))?;
    let ((mut status, node_details), down, alerts, backups) = tokio::join!(
        client.cluster_status_with_details(),
        client.down(),
        client.cluster_alerts(),
        super::backup::records(&client)
    );
    let unproven = confirm_convictions(&client, &context, &mut status).await;
    let alerts = alerts.alerts;
    let is_distrusted = trusts_no_node(&status, &node_details);
    let verdict = client.verdict(&status, &alerts).await.filter(|_| !is_distrusted);
    let checked = if command.check { check(verdict.as_ref()) } else { Ok(()) };
    let asked = std::path::absolute(&context.path).unwrap_or_else(|_| context.path.clone()).display().to_string();
    if globals.is_json() {
        let counts_answered_by = counted_by(&status);
        let status = &status;
        output::json(&Shown {
            context: asked,
            verdict,
            down,
            alerts,
            backups,
            node_details,
            counts_answered_by,
            status,
        })?;
    } else {
        let unknown = if is_distrusted { "unknown: this context trusts no node's certificate" } else { "" };
        let mut heading = output::fields(&[
            ("cluster", asked),
            ("federation", status.fed_id.clone().unwrap_or_default()),
            ("verdict", verdict.map_or_else(|| unknown.to_owned(), |verdict| verdict.to_string())),
            ("last backup", super::backup::status_line(&backups, status.clouds.len())),
        ]);
        if let Some(down) = &down {
            let text = format!(
                "DEGRADED MODE: two clouds see {down} as down. Events do not become SEALED, and strict roles are not granted"
            );
            heading += &format!("\n\n{}", paint(Colour::Red, &text));
        }
        for cloud in unproven {
            heading += &format!("\n\n{}", paint(Colour::Yellow, &unproven_text(&cloud, &node_details)));
        }
        let active = Vec::from_iter(&alerts);
        let stalled = status.clouds.iter().map(|it| &it.cloud).find(|cloud| is_stalled(cloud.as_str(), &active));
        let details = draw(&status, &node_details, down.as_ref().or(stalled), &alerts, &context.token_file)
            + &alert_lines(&alerts);
        output::print(&format!("{heading}\n\n{}", globals.advice(details)))?;
    }
    if status.clouds.iter().any(|cloud| cloud.nodes.iter().any(|node| node.reachable)) {
        return checked.and_then(|()| expect_quorum(&client, &status));
    }
    let mut nodes = status.clouds.iter().flat_map(|cloud| &cloud.nodes).filter(|node| node.listens).peekable();
    if nodes.peek().is_some() && nodes.clone().all(refuses_token) {
        return Err(Failure::new(REFUSED, token_refused("every node", &context.token_file)));
    }
    Err(Failure::new(
        NO_QUORUM,
        match nodes.find_map(|node| Some((&node.id, node.why.as_ref()?))) {
            Some((node, why)) => format!("no node reports its status: {why} (node {node})"),
            None => "no node answers; is the cluster running? Start it with `tercetd up`".into(),
        },
    ))
}

fn expect_quorum(client: &Client, status: &ClusterStatus) -> Result<(), Failure> {
    // A cloud that refuses to tell its status may be working.
    let may_work = |cloud: &&CloudStatus| {
        matches!(
            CloudState::of(cloud, &status.clouds),
            CloudState::Healthy | CloudState::Degraded | CloudState::Unknown
        )
    };
    match client.is_quorum(status.clouds.iter().filter(may_work).map(|cloud| &cloud.cloud)) {
        true => Ok(()),
        false => Err(Failure::new(NO_QUORUM, "no two clouds work together, so nothing becomes FINAL")),
    }
}

/// The result of `--check`. Its codes are those that `tercet doctor` has for a warning and for a problem.
fn check(verdict: Option<&SystemHealth>) -> Result<(), Failure> {
    let verdict = verdict.ok_or_else(|| Failure::new(OTHER, "the cluster's health is unknown; see `tercet doctor`"))?;
    let code = match verdict.status {
        SystemStatus::Healthy => return Ok(()),
        SystemStatus::Degraded => OTHER,
        _ => REFUSED,
    };
    Err(Failure::new(code, format!("the cluster is {verdict}")))
}

/// Whether this client refuses the certificate of every node that listens. The cluster may be healthy all the same.
pub fn trusts_no_node(status: &ClusterStatus, details: &BTreeMap<NodeId, NodeDetails>) -> bool {
    use ConnectionFault::{BadCertificate, OtherAuthority, OtherHost};
    let listening = status.clouds.iter().flat_map(|cloud| &cloud.nodes).filter(|node| node.listens);
    let mut faults = listening.map(|node| details.get(&node.id).and_then(|it| it.fault)).peekable();
    faults.peek().is_some() && faults.all(|fault| matches!(fault, Some(OtherAuthority | OtherHost | BadCertificate)))
}

/// Withdraws each conviction that rests on one cloud's word, and returns those clouds. Otherwise a liar could have an
/// honest cloud replaced.
pub async fn confirm_convictions(client: &Client, context: &Context, status: &mut ClusterStatus) -> Vec<CloudId> {
    let accused = Vec::from_iter(status.clouds.iter().map(|cloud| cloud.convicted && !cloud.awaits_successor));
    tercet_ui::Convictions::default().review(client, context, status).await;
    let withdrawn = status.clouds.iter().zip(accused).filter(|(cloud, is_accused)| *is_accused && !cloud.convicted);
    withdrawn.map(|(cloud, _)| cloud.cloud.clone()).collect()
}

/// The cloud of which no node listens, if both others are ready and so could replace it.
pub fn only_silent_cloud(status: &ClusterStatus) -> Option<&CloudId> {
    let [cloud] = Vec::from_iter(status.clouds.iter().filter(|cloud| !cloud.ready))[..] else { return None };
    let is_silent = !cloud.convicted && !cloud.awaits_successor && cloud.nodes.iter().all(|node| !node.listens);
    // This machine alone may be cut off from it.
    let is_heard = cloud.mirrors.iter().any(|mirror| mirror.connected);
    (is_silent && !is_heard && cloud.lives_without != Some(false)).then_some(&cloud.cloud)
}

pub fn unproven_text(cloud: &CloudId, details: &BTreeMap<NodeId, NodeDetails>) -> String {
    let by = details.iter().find(|(_, it)| it.accuses.contains(cloud));
    let by = by.map(|(node, _)| format!(" (answered by {node})")).unwrap_or_default();
    format!(
        "one cloud reports {cloud} as convicted, but has shown no evidence against the present {cloud} that verifies{by}"
    )
}

/// The nodes' programs, compared with the newest that two clouds run. One cloud therefore cannot make the others look outdated.
pub struct Versions {
    pub common: Program,
    older: Vec<String>,
    newer: Vec<String>,
    /// The nodes that run the common program, if that is older than this one.
    outdated: Vec<String>,
}

impl Versions {
    pub fn of(status: &ClusterStatus, programs: &[(&NodeId, Program)]) -> Option<Self> {
        let newest_of = |cloud: &CloudStatus| {
            let own = programs.iter().filter(|(id, _)| cloud.nodes.iter().any(|node| node.id == **id));
            Program::newest(own.map(|(_, program)| program))
        };
        let mut newest = Vec::from_iter(status.clouds.iter().filter_map(newest_of));
        let top = Program::newest(newest.iter().copied())?;
        newest.remove(newest.iter().position(|it| *it == top)?);
        let common = Program::newest(newest).unwrap_or(top).clone();

        let own = Program::new(env!("CARGO_PKG_VERSION"), Some(RULES));
        let is_outdated = common.is_behind(&own) && Program::newest([&own, &common]) == Some(&own);

        let (mut older, mut newer, mut outdated) = (Vec::new(), Vec::new(), Vec::new());
        for (node, program) in programs {
            if common.is_behind(program) {
                newer.push(format!("{node} at {program}"));
            } else if program.is_behind(&common) {
                older.push(format!("{node} at {program}"));
            } else if is_outdated {
                outdated.push(format!("{node} at {program}"));
            }
        }
        Some(Self { common, older, newer, outdated })
    }

    pub fn behind(&self) -> Option<String> {
        (!self.older.is_empty())
            .then(|| format!("the upgrade to {} has not reached {}", self.common, named(&self.older)))
    }

    pub fn outdated(&self) -> Option<String> {
        let own = Program::own_version();
        let text = || format!("this program is {own}, and these nodes run an older release: {}", named(&self.outdated));
        (!self.outdated.is_empty()).then(text)
    }

    pub fn ahead(&self) -> Option<String> {
        let text = || format!("one cloud reports a newer program, which no other cloud runs: {}", named(&self.newer));
        (!self.newer.is_empty()).then(text)
    }
}

/// The JSON output. It names the context file, which identifies the cluster even if no node answers.
#[derive(Serialize)]
struct Shown<'a> {
    context: String,
    verdict: Option<SystemHealth>,
    /// The cloud that the other two see as down.
    down: Option<CloudId>,
    alerts: Vec<Alert>,
    /// The backup records of each cloud that answered.
    backups: Vec<tercet_api::backups::Backups>,
    #[serde(rename = "nodeDetails")]
    node_details: BTreeMap<NodeId, NodeDetails>,
    #[serde(rename = "countsAnsweredBy", skip_serializing_if = "Option::is_none")]
    counts_answered_by: Option<&'a CloudId>,
    #[serde(flatten)]
    status: &'a ClusterStatus,
}

/// The most alerts in the text output.
const MAX_ALERTS: usize = 10;

fn alert_lines(alerts: &[Alert]) -> String {
    let (shown, more) = alerts.split_at(alerts.len().min(MAX_ALERTS));
    let lines = alerts::lines(shown);
    match more.len() {
        0 if shown.is_empty() => lines,
        0 => format!("\n{lines}"),
        more => format!("\n{lines}and {more} more; see `tercet alert list`\n"),
    }
}

/// How many days before a certificate expires the status warns about it.
const CERTIFICATE_DAYS: i64 = 30;

fn refuses_token(node: &NodeLine) -> bool {
    node.refusal.as_deref() == Some("unauthenticated")
}

fn token_refused(by: &str, file: &Path) -> String {
    format!(
        "{by} refuses the token in {}: it is unknown, revoked or expired. Replace it with a valid token of this cluster; an administrator can create one with `tercet token create NAME`",
        word(file)
    )
}

/// The cloud from which the cluster's counts come, unless another has the same.
fn counted_by(status: &ClusterStatus) -> Option<&CloudId> {
    let mut alike = status.clouds.iter().filter(|cloud| !cloud.counts.is_empty() && cloud.counts == status.counts);
    alike.next().filter(|_| alike.next().is_none()).map(|cloud| &cloud.cloud)
}

/// How far the clouds' event counts normally differ under load.
const UNDER_WAY: u64 = 10_000;

fn draw(
    status: &ClusterStatus,
    details: &BTreeMap<NodeId, NodeDetails>,
    seen_down: Option<&CloudId>,
    alerts: &[Alert],
    token_file: &Path,
) -> String {
    let mut out = String::new();
    for cloud in &status.clouds {
        out.push_str(&cloud_line(cloud, &status.clouds));
        out.push('\n');
    }
    let sentence = match trusts_no_node(status, details) {
        true => paint(Colour::Yellow, "No node's certificate is trusted. Look at the nodes below."),
        false => meaning(status, seen_down, alerts),
    };
    out.push_str(&format!("\n{sentence}\n"));
    for cloud in &status.clouds {
        let text = match (&cloud.cloud, cloud.awaits_successor) {
            (name, true) => format!("{name} was replaced, and waits for its successor: {AWAIT_ADVICE}"),
            (name, false) if cloud.convicted => format!("{name} is convicted: {}", replace_advice(name)),
            _ => continue,
        };
        out.push_str(&format!("{}\n", paint(Colour::Red, &text)));
    }
    if let Some(cloud) = only_silent_cloud(status) {
        out.push_str(&format!("no node of {cloud} answers: start them, or {}\n", lost_advice(cloud.as_str())));
    }
    let is_lacking = |cloud: &&CloudStatus| cloud.lacks_tenants(&status.clouds) && !cloud.awaits_successor;
    for cloud in status.clouds.iter().filter(is_lacking) {
        let text = format!(
            "{} lacks tenants and refuses their events: declared tenants arrive automatically; for others, run `tercet tenant create \
             NAME` again",
            cloud.cloud
        );
        out.push_str(&format!("{}\n", paint(Colour::Yellow, &text)));
    }
    let has_more = |cloud: &&CloudStatus| {
        status.clouds.iter().filter(|other| other.tenants.is_some() && other.tenants < cloud.tenants).count() > 1
    };
    if let Some(CloudStatus { cloud, .. }) = status.clouds.iter().find(has_more) {
        let text = format!(
            "{cloud} reports more tenants than the other clouds; if that lasts, run `tercet tenant create NAME` again"
        );
        out.push_str(&format!("{}\n", paint(Colour::Yellow, &text)));
    }
    for text in warnings(status, token_file) {
        out.push_str(&format!("{}\n", paint(Colour::Yellow, &text)));
    }
    let programs = Vec::from_iter(details.iter().filter_map(|(node, it)| Some((node, it.program.clone()?))));
    if let Some(versions) = Versions::of(status, &programs) {
        let to_upgrade = [versions.behind(), versions.outdated()].into_iter().flatten();
        let advised = to_upgrade.map(|text| format!("{text}; upgrade them as docs/operate/upgrade.md describes"));
        for text in advised.chain(versions.ahead()) {
            out.push_str(&format!("{}\n", paint(Colour::Yellow, &text)));
        }
    }
    out.push_str(&register::lines(status, details));
    if !status.counts.is_empty() {
        let counts = status.counts.iter().map(|(name, count)| format!("{name} {}", grouped(*count)));
        out.push_str(&counts.collect::<Vec<_>>().join("   "));
        let events = |counts: &BTreeMap<String, u64>| counts.get("events").copied().unwrap_or_default();
        // A cloud is reported as catching up only if the gap exceeds the events that are normally in flight.
        let usual = events(&status.counts).saturating_add(events(&status.counts) / 100 + UNDER_WAY);
        out.extend(counted_by(status).map(|cloud| format!("   (answered by {cloud})")));
        if status.clouds.iter().filter(|cloud| events(&cloud.counts) > usual).count() > 1 {
            out.push_str("   (counts of the cloud that is furthest behind; it is catching up)");
        }
        out.push('\n');
    }
    let rows = status.clouds.iter().flat_map(|cloud| &cloud.nodes).map(|node| {
        let or_dash = |value: Option<String>| value.unwrap_or_else(|| "-".into());
        let state = match (node.reachable, node.ready) {
            (true, true) => "ready".into(),
            (true, false) if node.refusal.is_none() => {
                format!("not ready  {}", node.why.as_deref().unwrap_or_default())
            }
            _ if refuses_token(node) => "TOKEN REFUSED".into(),
            _ if node.listens => {
                format!("NO STATUS  {}", node.why.as_deref().unwrap_or_default())
            }
            _ => format!("UNREACHABLE  {}", node.why.as_deref().unwrap_or_default()),
        };
        let role = or_dash(node.role.clone());
        let (applied, pid) = (or_dash(node.applied.map(grouped)), or_dash(node.pid.map(|pid| pid.to_string())));
        let heard = or_dash(node.heard_ms_ago.map(|ms| format!("{:.1} s ago", ms as f64 / 1000.0)));
        let version = or_dash(details.get(&node.id).and_then(|it| it.program.as_ref()).map(ToString::to_string));
        vec![node.id.to_string(), role, node.address.clone(), applied, pid, heard, version, state]
    });
    let nodes =
        output::table(&["node", "role", "address", "applied", "pid", "heard by leader", "version", "state"], rows);
    out.push_str(&format!("\n{nodes}\n"));
    out
}

fn cloud_line(cloud: &CloudStatus, clouds: &[CloudStatus]) -> String {
    let up = cloud.nodes.iter().filter(|node| node.reachable).count();
    let (colour, sign, word) = match CloudState::of(cloud, clouds) {
        _ if cloud.awaits_successor => (Colour::Red, "○", "REPLACED"),
        CloudState::Healthy => (Colour::Green, "●", "READY"),
        CloudState::Degraded | CloudState::CutOff => (Colour::Yellow, "◐", "DEGRADED"),
        CloudState::Unknown => (Colour::Yellow, "?", "UNKNOWN"),
        CloudState::Silent => (Colour::Red, "○", "NO ANSWER"),
        CloudState::Down => (Colour::Red, "○", "DOWN"),
        CloudState::Convicted if up == 0 => (Colour::Red, "○", "DOWN"),
        CloudState::NotReady | CloudState::Convicted => (Colour::Red, "○", "NOT READY"),
    };
    // Only ready nodes count, because a learner or a node that is catching up answers but does not serve yet.
    let up = if cloud.ready { cloud.nodes.iter().filter(|node| node.reachable && node.ready).count() } else { up };
    let head = cloud.size.map_or_else(|| "log unknown".into(), |size| format!("log {}", grouped(size)));
    let mut text = format!("{} {:<8} ", paint(colour, sign), cloud.cloud.as_str());
    text.push_str(&paint(colour, &format!("{word:<9}")));
    text.push_str(&format!(
        "  {up}/{} nodes  leader {:<10} {head:<14}",
        cloud.nodes.len(),
        cloud.leader.as_deref().unwrap_or("none")
    ));
    let audits: Vec<String> = cloud.mirrors.iter().map(|mirror| audit(cloud, mirror)).collect();
    if !audits.is_empty() {
        text.push_str(&format!("  audited by {}", audits.join(", ")));
    }
    if cloud.convicted && !cloud.awaits_successor {
        text.push_str(&format!("  {}", paint(Colour::Red, "CONVICTED: see `tercet evidence list`")));
    }
    text.trim_end().to_owned()
}

/// Formats a mirror's audit progress: its cloud's name, followed by the number of unaudited leaves if there are any.
fn audit(cloud: &CloudStatus, mirror: &tercet::status::MirrorStatus) -> String {
    match (cloud.size, mirror.audited) {
        (Some(size), Some(audited)) if audited >= size => mirror.by.to_string(),
        (Some(size), Some(audited)) => format!("{} (-{})", mirror.by, grouped(size - audited)),
        _ => format!("{} (nothing)", mirror.by),
    }
}

/// Returns warnings about conditions that will cause trouble later, or are confusing now.
fn warnings(status: &ClusterStatus, token_file: &Path) -> Vec<String> {
    let nodes = || status.clouds.iter().flat_map(|cloud| &cloud.nodes);
    let named = |wanted: &dyn Fn(&NodeLine) -> bool| {
        nodes().filter(|node| wanted(node)).map(|node| node.id.to_string()).collect::<Vec<_>>().join(", ")
    };
    let mut out = Vec::new();
    let refusing = named(&refuses_token);
    if !refusing.is_empty() {
        out.push(token_refused(&refusing, token_file));
    }
    let off = |whose: &str, clock: &Option<Clock>| {
        let clock = clock.filter(|clock| clock.is_wrong())?;
        let way = if clock.ahead_ms > 0 { "ahead of" } else { "behind" };
        let by = Duration::from_millis(clock.ahead_ms.unsigned_abs() / 100 * 100);
        Some(format!("{whose} is {by:?} {way} the others, so its timestamps are wrong; check NTP there"))
    };
    out.extend(nodes().filter_map(|node| off(&format!("the clock of {}", node.id), &node.clock)));
    out.extend(off("this machine's clock", &status.clock));
    for node in nodes() {
        let Some(disk) = node.disk.filter(|disk| disk.is_nearly_full()) else { continue };
        let [free, total] = [disk.free_bytes, disk.total_bytes].map(|bytes| bytes as f64 / f64::from(1 << 30));
        out.push(format!("{} has {free:.1} of {total:.0} GiB of disk left, and stops when it is full", node.id));
    }
    let ends = |node: &NodeLine| node.certificates.iter().map(|certificate| certificate.days_left).min();
    let ending = |node: &NodeLine| ends(node).is_some_and(|days| days < CERTIFICATE_DAYS);
    if let Some(days) = nodes().filter(|node| ending(node)).filter_map(ends).min() {
        let nodes = named(&ending);
        out.push(format!(
            "the certificates of {nodes} expire in {days} days: run `tercetd certificates renew` where the cluster was created; nodes load new ones without a restart"
        ));
    }
    out
}

/// How long an event may wait for FINAL before the status warns, in milliseconds.
const STALLED_MS: u64 = 5_000;

/// Explains why events are delayed although all clouds are up.
fn overload(status: &ClusterStatus) -> Option<String> {
    let nodes = status.clouds.iter().flat_map(|cloud| &cloud.nodes);
    let waits = || nodes.clone().filter_map(|node| Some((&node.id, node.finality?)));
    let seconds = |ms: u64| format!("{:.1} s", ms as f64 / 1000.0);
    let oldest = waits().map(|(node, wait)| (wait.oldest_ms, node)).max();
    if let Some((oldest, node)) = oldest.filter(|(oldest, _)| *oldest > STALLED_MS) {
        return Some(format!(
            "All clouds are up, but events are waiting for FINAL, the oldest for {} at {node}.",
            seconds(oldest)
        ));
    }
    let refusing: Vec<_> = waits().filter(|(_, wait)| wait.refuses).collect();
    let latest = refusing.iter().map(|(_, wait)| wait.latest_ms).max()?;
    let names = refusing.iter().map(|(node, _)| node.as_str()).collect::<Vec<_>>().join(", ");
    Some(format!("Overloaded: {names} refuses events for now; accepted ones become FINAL after {}.", seconds(latest)))
}

/// Explains in one sentence what the clouds' states mean for events. `seen_down` is the cloud that the other two see as down.
fn meaning(status: &ClusterStatus, seen_down: Option<&CloudId>, alerts: &[Alert]) -> String {
    // A cloud that is not ready gets its sentence below, with the same consequences.
    let silent = not_signing(alerts);
    if let Some(cloud) = status.clouds.iter().find(|cloud| cloud.ready && silent.contains(&cloud.cloud)) {
        let name = &cloud.cloud;
        return paint(
            Colour::Red,
            &format!("{name} is up, but cannot sign: its votes do not count. See its alert below."),
        );
    }

    let cut: Vec<&str> = status
        .clouds
        .iter()
        .filter(|cloud| cloud.is_cut_off(&status.clouds))
        .map(|cloud| cloud.cloud.as_str())
        .collect();
    let is_needed =
        |name: &str| status.clouds.iter().any(|it| it.cloud.as_str() == name && it.lives_without == Some(false));
    if let Some(one) = cut.iter().find(|name| is_needed(name)) {
        let text = format!(
            "{one} is up, and cut off from the others: all events stay PENDING, since none is FINAL without {one}. \
             Nodes must reach each other's `peer_addr`."
        );
        return paint(Colour::Red, &text);
    } else if let [one] = cut[..] {
        let text = format!(
            "{one} is up, and cut off from the others: its events stay PENDING, theirs become FINAL; SEALED waits for {one}. \
             Nodes must reach each other's `peer_addr`."
        );
        return paint(Colour::Yellow, &text);
    } else if !cut.is_empty() {
        let text = format!(
            "{} are up and do not reach each other: events stay PENDING. Nodes must reach each other's `peer_addr`.",
            cut.join(" and ")
        );
        return paint(Colour::Red, &text);
    }
    let untold: Vec<&CloudStatus> = status.clouds.iter().filter(|cloud| cloud.is_untold()).collect();
    if let Some((node, why)) =
        untold.iter().flat_map(|cloud| &cloud.nodes).find_map(|it| Some((&it.id, it.why.as_ref()?)))
    {
        let names = untold.iter().map(|cloud| cloud.cloud.as_str()).collect::<Vec<_>>().join(" and ");
        return paint(Colour::Yellow, &format!("{names}: up, but not reporting a status ({node}: {why})."));
    }
    let down: Vec<&CloudStatus> = status.clouds.iter().filter(|cloud| !cloud.ready).collect();
    let names = down.iter().map(|cloud| cloud.cloud.as_str()).collect::<Vec<_>>().join(" and ");
    if let Some(cloud) = seen_down.filter(|_| down.is_empty()) {
        let text = format!("{cloud} answers, but the others still see it as down. If that lasts, run `tercet doctor`.");
        return paint(Colour::Yellow, &text);
    }
    if let Some(cloud) = catching_up(alerts).filter(|cloud| down.iter().all(|it| it.cloud == **cloud)) {
        return paint(Colour::Yellow, &format!("{cloud} is catching up: stop no other cloud until it has."));
    }
    let overloaded = overload(status);
    match down.as_slice() {
        [] if overloaded.is_some() => paint(Colour::Yellow, &overloaded.unwrap_or_default()),
        [] => paint(Colour::Green, "All clouds are up: events become FINAL and SEALED."),
        _ if down.len() == status.clouds.len() => {
            let mut nodes = status.clouds.iter().flat_map(|cloud| &cloud.nodes);
            let advice = match nodes.any(|node| node.listens) {
                true => "Look at the nodes below.",
                false => "Start them with `tercetd up`.",
            };
            paint(Colour::Red, &format!("No cloud is ready: nothing becomes FINAL. {advice}"))
        }
        [one] if one.lives_without != Some(false) => {
            paint(Colour::Yellow, &format!("{names} is not ready: events become FINAL; SEALED waits for {names}."))
        }
        _ => {
            let text =
                format!("{names}: not ready. Events are accepted and stay PENDING until enough clouds are back.");
            paint(Colour::Red, &text)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_healthy_cluster_passes_the_check() {
        let code = |status: Option<&str>| {
            let verdict = status.map(|status| serde_json::json!({ "status": status, "reasons": [], "clouds": {} }));
            let verdict: Option<SystemHealth> = verdict.map(|it| serde_json::from_value(it).unwrap());
            check(verdict.as_ref()).err().map(|failure| failure.code)
        };
        let verdicts = [Some("healthy"), Some("degraded"), Some("critical"), None];
        assert_eq!(verdicts.map(code), [None, Some(1), Some(3), Some(1)]);
    }
    use std::collections::BTreeMap;
    use tercet::status::MirrorStatus;
    use tercet::status::{CertificateEnd, Disk, Finality};

    fn mirror(by: &str) -> MirrorStatus {
        MirrorStatus { by: CloudId::new(by).unwrap(), size: 0, root: None, audited: None, connected: true }
    }

    fn cloud(name: &str, up: bool) -> CloudStatus {
        CloudStatus {
            cloud: CloudId::new(name).unwrap(),
            ready: up,
            leader: up.then(|| format!("{name}-1")),
            epoch: None,
            size: Some(12_000),
            root: None,
            weight: Some(1),
            lives_without: Some(true),
            safe_if_it_lies: Some(false),
            convicted: false,
            awaits_successor: false,
            mirrors: ["aws", "azure", "gcp"].into_iter().filter(|by| *by != name).map(mirror).collect(),
            tenants: Some(1),
            counts: BTreeMap::new(),
            nodes: vec![NodeLine {
                id: NodeId::new(format!("{name}-1")).unwrap(),
                role: up.then(|| "leader".into()),
                address: "https://127.0.1.1:1".into(),
                applied: up.then_some(7),
                pid: None,
                reachable: up,
                ready: up,
                heard_ms_ago: None,
                listens: up,
                why: (!up).then(|| "connection refused".into()),
                refusal: None,
                clock: None,
                disk: None,
                certificates: Vec::new(),
                finality: None,
            }],
        }
    }

    fn cluster(clouds: Vec<CloudStatus>) -> ClusterStatus {
        ClusterStatus { fed_id: Some("ab".into()), clouds, counts: BTreeMap::new(), clock: None }
    }

    fn drawn_of(clouds: Vec<CloudStatus>) -> String {
        draw(&cluster(clouds), &BTreeMap::new(), None, &[], Path::new("shop/admin.token"))
    }

    fn drawn(aws: bool, azure: bool, gcp: bool) -> String {
        let clouds = vec![cloud("aws", aws), cloud("azure", azure), cloud("gcp", gcp)];
        drawn_of(clouds)
    }

    #[test]
    fn the_sentence_follows_from_the_lamps() {
        assert!(drawn(true, true, true).contains("FINAL and SEALED"));
        assert!(drawn(true, false, true).contains("SEALED waits for azure"));
        assert!(drawn(true, false, false).contains("PENDING"));
        assert!(drawn(false, false, false).contains("No cloud is ready"));
    }

    #[test]
    fn no_finality_is_promised_while_a_cloud_cannot_sign() {
        for (name, is_gcp_up) in [("signing.failing", true), ("signing.refused", true), ("signing.failing", false)] {
            let alert = serde_json::json!({ "name": name, "cloud": "aws", "severity": "critical", "says": "", "version": 1, "since": 1 });
            let status = cluster(vec![cloud("aws", true), cloud("azure", true), cloud("gcp", is_gcp_up)]);
            let told = meaning(&status, None, &[serde_json::from_value(alert).unwrap()]);
            assert!(told.contains("aws is up, but cannot sign") && !told.contains("FINAL"), "{told}");
        }
    }

    #[test]
    fn a_degraded_cloud_does_not_count_a_node_that_is_not_ready() {
        let mut aws = cloud("aws", true);
        aws.nodes.push(NodeLine { ready: false, ..aws.nodes[0].clone() });
        let line = cloud_line(&aws, &[]);
        assert!(line.contains("DEGRADED") && line.contains("1/2 nodes"), "{line}");
        let verdict = cluster(vec![aws, cloud("azure", true), cloud("gcp", true)]).verdict([], None);
        assert_eq!(verdict.to_string(), "degraded: a node of cloud aws is not ready");
    }

    #[test]
    fn a_cloud_that_answers_while_the_others_see_it_as_down_is_not_called_up() {
        let status = cluster(["aws", "azure", "gcp"].map(|name| cloud(name, true)).into());
        let told = meaning(&status, Some(&status.clouds[2].cloud), &[]);
        assert!(told.contains("gcp answers, but the others still see it as down"), "{told}");
    }

    #[test]
    fn clouds_that_do_not_reach_each_other_are_named() {
        // Who hears whom.
        let told = |links: &[(&str, &str)]| {
            let clouds = ["aws", "azure", "gcp"].map(|name| {
                let mirrors = links.iter().filter(|(_, of)| *of == name).map(|(by, _)| mirror(by)).collect();
                CloudStatus { mirrors, ..cloud(name, true) }
            });
            meaning(&cluster(clouds.into()), None, &[])
        };
        let both = [("aws", "azure"), ("azure", "aws")];
        assert!(told(&[&both[..], &[("gcp", "aws"), ("aws", "gcp")]].concat()).contains("FINAL and SEALED"));
        assert!(told(&both).contains("gcp is up, and cut off"));
        assert!(told(&[&both[..], &[("gcp", "aws")]].concat()).contains("gcp is up, and cut off"));
        assert!(told(&[]).contains("aws and azure and gcp are up and do not reach each other"));
        let mut heavy = CloudStatus { lives_without: Some(false), mirrors: Vec::new(), ..cloud("aws", true) };
        let others = ["azure", "gcp"].map(|name| cloud(name, true));
        heavy.weight = Some(2);
        let status = cluster([vec![heavy], others.into()].concat());
        assert!(meaning(&status, None, &[]).contains("all events stay PENDING"), "{}", meaning(&status, None, &[]));
    }

    #[test]
    fn nodes_of_an_older_release_than_this_program_are_named_with_the_way_out() {
        let status = cluster(changed(|_| {}));
        let mut old = NodeDetails::default();
        old.program = Some(Program::new("0.5.0", Some(12)));
        let details = status.clouds.iter().map(|cloud| (cloud.nodes[0].id.clone(), old.clone())).collect();

        let drawn = draw(&status, &details, None, &[], Path::new(""));

        assert!(drawn.contains("run an older release: aws-1 at 0.5.0 (rules 12)"), "{drawn}");
        assert!(drawn.contains("upgrade them as docs/operate/upgrade.md describes"), "{drawn}");
    }

    #[test]
    fn a_node_is_behind_only_if_two_clouds_run_a_newer_program() {
        let drawn = |rules: [u32; 3]| {
            let status = cluster(changed(|_| {}));
            let details = status.clouds.iter().zip(rules).map(|(cloud, rules)| {
                let mut details = NodeDetails::default();
                details.program = Some(Program::new("9.2.3", Some(rules)));
                (cloud.nodes[0].id.clone(), details)
            });
            draw(&status, &details.collect(), None, &[], Path::new(""))
        };
        let (mixed, uniform) = (drawn([9, 9, 8]), drawn([9, 9, 9]));
        assert!(mixed.contains("the upgrade to 9.2.3 (rules 9) has not reached gcp-1 at 9.2.3 (rules 8)"), "{mixed}");
        assert!(uniform.matches("9.2.3 (rules 9)").count() == 3 && !uniform.contains("upgrade"), "{uniform}");
        assert!(mixed.contains("gcp-1 at 9.2.3 (rules 8); upgrade them"), "{mixed}");
        let alone = drawn([99, 9, 9]);
        assert!(
            alone.contains("no other cloud runs: aws-1 at 9.2.3 (rules 99)") && !alone.contains("not reached"),
            "{alone}"
        );
    }

    #[test]
    fn a_cloud_without_its_tenants_is_named() {
        let clouds =
            vec![cloud("aws", true), CloudStatus { tenants: Some(0), ..cloud("azure", true) }, cloud("gcp", true)];
        let text = drawn_of(clouds);
        assert!(text.contains("azure lacks tenants") && !text.contains("gcp lacks"), "{text}");
    }

    #[test]
    fn a_cloud_that_is_down_says_so_and_why() {
        let text = drawn(true, false, true);
        assert!(text.contains("○ azure    DOWN"), "{text}");
        assert!(text.contains("UNREACHABLE  connection refused"), "{text}");
    }

    #[test]
    fn a_silent_cloud_may_be_replaced_only_if_the_other_two_are_ready_and_do_not_hear_it() {
        let advises = |gcp: bool, is_heard: bool| {
            let mirrors = Vec::from_iter(is_heard.then(|| mirror("aws")));
            let text =
                drawn_of(vec![cloud("aws", true), CloudStatus { mirrors, ..cloud("azure", false) }, cloud("gcp", gcp)]);
            text.contains("lost for good, replace it with `tercetd renew --cloud azure --replace --node")
        };
        assert_eq!([advises(true, false), advises(true, true), advises(false, false)], [true, false, false]);
    }

    #[test]
    fn a_convicted_cloud_is_to_be_replaced_and_a_replaced_one_to_be_started() {
        let mut gcp = CloudStatus { convicted: true, ..cloud("gcp", false) };
        let with = |gcp: &CloudStatus| drawn_of(vec![cloud("aws", true), cloud("azure", true), gcp.clone()]);
        let text = with(&gcp);
        assert!(text.contains("`tercetd renew --cloud gcp --replace`; see docs/operate/replacing.md"), "{text}");
        gcp.awaits_successor = true;
        let text = with(&gcp);
        assert!(text.contains("○ gcp      REPLACED") && text.contains("start the successor's nodes"), "{text}");
        assert!(!text.contains("CONVICTED") && !text.contains("--replace"), "{text}");
    }

    /// Three clouds whose nodes are changed.
    fn changed(change: impl Fn(&mut NodeLine)) -> Vec<CloudStatus> {
        let mut clouds = ["aws", "azure", "gcp"].map(|name| cloud(name, true)).to_vec();
        clouds.iter_mut().flat_map(|cloud| &mut cloud.nodes).for_each(change);
        clouds
    }

    #[test]
    fn who_refuses_to_tell_is_not_called_down() {
        for (code, says) in
            [("unauthenticated", "refuses the token in shop/admin.token"), ("overloaded", "aws and azure")]
        {
            let mut clouds = changed(|node| {
                (node.reachable, node.ready) = (false, false);
                (node.refusal, node.why) = (Some(code.into()), Some("it says why".into()));
            });
            clouds.iter_mut().for_each(|cloud| cloud.ready = false);
            let text = drawn_of(clouds);
            assert!(text.contains("? aws      UNKNOWN") && text.contains(says), "{text}");
            assert!(!text.contains("No cloud is ready") && !text.contains("DOWN"), "{text}");
        }
    }

    #[test]
    fn a_wrong_clock_a_full_disk_and_the_end_of_certificates_are_told_in_time() {
        assert_eq!(warnings(&cluster(changed(|_| {})), Path::new("")), Vec::<String>::new());
        let told = |change: &dyn Fn(&mut NodeLine)| {
            let only_azure = |node: &mut NodeLine| {
                if node.id.as_str() == "azure-1" {
                    change(node);
                }
            };
            warnings(&cluster(changed(only_azure)), Path::new("")).join("\n")
        };
        let clock = told(&|node| node.clock = Some(Clock { ahead_ms: -90_012, error_ms: 5 }));
        assert!(clock.starts_with("the clock of azure-1 is 90s behind"), "{clock}");
        let disk = told(&|node| node.disk = Some(Disk { free_bytes: 1 << 29, total_bytes: 100 << 30 }));
        assert!(disk.starts_with("azure-1 has 0.5 of 100 GiB"), "{disk}");
        let end = |plane: &str, days_left| CertificateEnd { plane: plane.into(), ends: String::new(), days_left };
        let certificates = told(&|node| node.certificates = vec![end("client", 3_000), end("peer", 12)]);
        assert!(certificates.starts_with("the certificates of azure-1 expire in 12 days"), "{certificates}");
    }

    #[test]
    fn an_overload_is_not_called_all_well() {
        let told = |latest_ms, oldest_ms, refuses| {
            let wait = Some(Finality { latest_ms, oldest_ms, refuses });
            meaning(&cluster(changed(|node| node.finality = wait)), None, &[])
        };
        assert!(told(40, 12, false).contains("FINAL and SEALED"));
        assert!(told(1_000, 900, true).contains("aws-1, azure-1, gcp-1 refuses events for now"));
        assert!(told(40, 12_000, true).contains("the oldest for 12.0 s"));
    }
}
