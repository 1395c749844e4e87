//! The checks of single nodes and of their progress.

use super::observe::{Missing, Seen, silence};
use super::{Check, Finding, Fix, NEW_ADDRESSES, Observed, Status, count, named, size, span};
use crate::commands::status::{Versions, only_silent_cloud, unproven_text};
use std::collections::BTreeMap;
use tercet::ConnectionFault;
use tercet::status::{Clock, CloudStatus, NodeLine};
use tercet::terminal::grouped;
use tercet_api::diagnostics::Growth;
use tercet_api::health::replace_lost;
use tercet_api::program::Program;
use tercet_api::reason::Reason;
use tercet_core::ids::NodeId;
use tercet_core::quote::Command;

const DAY_MS: u64 = 24 * 60 * 60 * 1000;
/// The days until a certificate expires or a disk fills up at which a warning begins, and then a problem.
const WARNING_DAYS: i64 = 30;
const PROBLEM_DAYS: i64 = 3;
/// The shortest history from which a disk's growth is extrapolated.
const MIN_HISTORY_MS: u64 = 10 * 60 * 1000;
/// The normal fluctuation of a node's logs. Smaller growth is extrapolated only from a whole day. A node also needs
/// this much free space, plus room for a copy of its state.
const SLACK_BYTES: u64 = 256 << 20;
/// Under load, this many Raft entries or log leaves are on their way at any moment.
const MAX_LAG: u64 = 10_000;
/// An event that waits longer for FINAL is stuck.
const MAX_WAIT_MS: u64 = 5_000;

/// Each node's part of the status. Nodes without one are recorded as not checked.
fn reported<'a, T>(
    check: &mut Check,
    seen: &'a Observed,
    part: impl Fn(&'a NodeLine) -> Option<T>,
) -> Vec<(&'a NodeLine, T)> {
    let why =
        |node: &NodeLine| if node.role.is_none() { silence(node) } else { Missing::Other("it is not reported".into()) };
    check.unknown(seen, seen.nodes().filter(|node| part(node).is_none()).map(|node| (node.id.to_string(), why(node))));
    seen.nodes().filter_map(|node| Some((node, part(node)?))).collect()
}

/// Returns the answers that arrived to a separate request. Missing ones are recorded as not checked.
pub(super) fn answered<'a, K: ToString, T>(
    check: &mut Check,
    seen: &Observed,
    all: &'a BTreeMap<K, Seen<T>>,
) -> Vec<(&'a K, &'a T)> {
    check.unknown(seen, all.iter().filter_map(|(key, answer)| Some((key.to_string(), answer.as_ref().err()?.clone()))));
    all.iter().filter_map(|(key, answer)| Some((key, answer.as_ref().ok()?))).collect()
}

fn by_days(days: i64) -> Option<Status> {
    (days < WARNING_DAYS).then_some(if days < PROBLEM_DAYS { Status::Problem } else { Status::Warning })
}

/// Whether a node appears to be run by `tercetd up`, on this machine and without systemd.
pub(super) fn is_local(seen: &Observed, node: &NodeLine) -> bool {
    seen.config.is_some() && node.address.starts_with("https://127.")
}

fn systemctl(verb: &'static str, node: &NodeLine) -> Command {
    Command::new("sudo systemctl").words(verb).arg(format_args!("tercetd@{}", node.id))
}

fn start(seen: &Observed, node: &NodeLine) -> Fix {
    match is_local(seen, node) {
        true => Fix::new("start it", seen.with_config(Command::new("tercetd run").option("--node", &node.id))),
        false => Fix::new(format!("on {}", node.id), systemctl("start", node)),
    }
}

fn restart(seen: &Observed, node: &NodeLine) -> Fix {
    let first = "check its network and its log";
    match is_local(seen, node) {
        true => Fix::new(format!("{first}, stop it, and run"), start(seen, node).command),
        false => Fix::new(format!("{first}, and run on {}", node.id), systemctl("restart", node)),
    }
}

fn renew_certificates(seen: &Observed) -> Fix {
    Fix::new("in the cluster folder", seen.with_config(Command::new("tercetd certificates renew")))
}

/// The remedy for a cloud that is convicted, or waits for its successor.
fn replace(seen: &Observed, cloud: &CloudStatus) -> Fix {
    let name = &cloud.cloud;
    if !cloud.awaits_successor {
        let how = "read the proof (`tercet evidence list`), stop its nodes, and follow docs/operate/replacing.md";
        return Fix::new(
            how,
            seen.with_config(Command::new("tercetd renew").option("--cloud", name).words("--replace")),
        );
    }
    match cloud.nodes.iter().find(|node| !node.listens) {
        Some(node) => start(seen, node),
        None => Fix::new("keep both other clouds running, and watch", seen.tercet("status")),
    }
}

/// The state of a node that is not ready, and its remedy.
fn diagnose(seen: &Observed, node: &NodeLine) -> (&'static str, Fix) {
    let details = seen.node_details.get(&node.id).cloned().unwrap_or_default();
    let cloud = seen.status.clouds.iter().find(|cloud| cloud.nodes.iter().any(|it| it.id == node.id));
    let of_cloud = |words| Command::new(words).option("--cloud", cloud.map_or("NAME", |cloud| cloud.cloud.as_str()));
    let export = |node: &str| seen.with_config(Command::new("tercetd join export").option("--node", node));
    if let Some(cloud) = cloud.filter(|cloud| cloud.convicted || cloud.awaits_successor) {
        return ("is not ready", replace(seen, cloud));
    }
    match (details.fault, details.reason) {
        (Some(ConnectionFault::OtherAuthority), _) => {
            let how = "copy the current ca/client.pem here; to see what the nodes have, run in the cluster folder";
            ("cannot be trusted", Fix::new(how, seen.with_config(Command::new("tercetd rotate tls"))))
        }
        (Some(ConnectionFault::OtherHost | ConnectionFault::BadCertificate), _) => {
            ("cannot be trusted", renew_certificates(seen))
        }
        (_, Some(Reason::Joining)) => {
            let how = "repeat the `tercet member add` or `replace` that began this, or cancel it";
            ("is not ready", Fix::new(how, seen.with_context(Command::new("tercet member remove").arg(&node.id))))
        }
        (_, Some(Reason::NoSigningKey)) => (
            "cannot sign",
            Fix::new("with all nodes of its cloud running", seen.with_context(of_cloud("tercet rotate node-keys"))),
        ),
        (_, Some(Reason::MissedRenewal)) => {
            let how = "stop the node that the reason names, and pipe this into `tercetd join accept --replace-state` on its machine";
            let named = details.missed_renewal.first().map_or("NAME", NodeId::as_str);
            ("is not ready", Fix::new(how, export(named)))
        }
        (_, Some(Reason::MayBeCopy)) => {
            let how = "start the other clouds; or, if these are its original disks";
            ("is not ready", Fix::new(how, seen.with_context(of_cloud("tercet backup not-a-copy"))))
        }
        (_, Some(Reason::Upgrading)) => ("waits for the upgrade", upgrade("each machine with an older release")),
        (_, Some(Reason::Recovering | Reason::EmptyLog)) => {
            ("is not ready", Fix::new("start the nodes that it waits for, and watch", seen.tercet("status")))
        }
        // A process that waits for its disk cannot be restarted.
        (_, Some(Reason::Stalled)) => {
            let how = "repair what the reason names, or replace the node (docs/operate/troubleshoot.md, \"A cloud is stalled\"), and watch";
            ("makes no progress", Fix::new(how, seen.tercet("status")))
        }
        (_, Some(Reason::Superseded)) => {
            let how =
                "stop it; if it is still a member, pipe this into `tercetd join accept --replace-state` on its machine";
            ("is not ready", Fix::new(how, export(node.id.as_str())))
        }
        // No restart brings back a lost or forked log.
        (_, Some(Reason::NeedsRenewal)) if node.reachable => {
            let how = "do as the reason says; to renew its cloud, stop all of its nodes and run in the cluster folder";
            ("is not ready", Fix::new(how, seen.with_config(of_cloud("tercetd renew"))))
        }
        // A timeout does not mean that the node is down, because a hung node does not finish the TLS handshake either.
        (fault, _) if !node.listens && fault != Some(ConnectionFault::TimedOut) => ("is down", start(seen, node)),
        _ if !node.reachable => ("does not answer", restart(seen, node)),
        _ => ("is not ready", restart(seen, node)),
    }
}

/// Returns the remedy for a finding that is caused by a missing node, which is the remedy for the first such node.
pub(super) fn bring_back(seen: &Observed) -> Fix {
    let missing = seen.nodes().filter(|node| !node.ready || node.role.is_none()).min_by_key(|node| node.reachable);
    missing
        .map_or_else(|| Fix::new("fix the other findings, then", seen.tercet("doctor")), |node| diagnose(seen, node).1)
}

pub(super) fn nodes(seen: &Observed) -> Vec<Finding> {
    let mut check = Check::new("nodes");
    check.unknown(
        seen,
        seen.nodes().filter(|it| silence(it) == Missing::Forbidden).map(|it| (it.id.to_string(), Missing::Forbidden)),
    );
    for cloud in &seen.status.clouds {
        let name = &cloud.cloud;
        if cloud.convicted || cloud.awaits_successor {
            let state = match cloud.awaits_successor {
                true => "was replaced, and waits for its successor",
                false => "signed conflicting statements, so its votes no longer count",
            };
            check.add(Status::Problem, format!("cloud {name} {state}"), replace(seen, cloud));
            continue;
        }
        if seen.unproven.contains(name) {
            let fix = Fix::new("if it lasts, compare the clouds' lists", seen.tercet("evidence list --cloud CLOUD"));
            check.add(Status::Warning, unproven_text(name, &seen.node_details), fix);
        }
        let status = if cloud.ready { Status::Warning } else { Status::Problem };
        let failing = cloud
            .nodes
            .iter()
            .filter(|node| silence(node) != Missing::Forbidden && !(node.ready && node.role.is_some()));
        // Without a majority, the nodes that run are not ready either, and there is nothing to fix on them.
        let has_majority = 2 * cloud.nodes.iter().filter(|node| node.reachable).count() > cloud.nodes.len();
        let before = check.findings.len();
        for node in failing.filter(|node| has_majority || !node.reachable) {
            let why = node.why.as_deref().unwrap_or("no reason given");
            let (state, fix) = diagnose(seen, node);
            let effect = if cloud.ready { String::new() } else { format!(", and cloud {name} does not work") };
            check.add(status, format!("{} {state}{effect}: {why}", node.id), fix);
        }
        if only_silent_cloud(&seen.status) == Some(name) {
            let how = "only if it is lost for good, in the cluster folder (docs/operate/replacing.md)";
            let fix = Fix::new(how, seen.with_config(replace_lost(name.as_str())));
            check.add(Status::Problem, format!("no node of cloud {name} answers"), fix);
        }
        if cloud.is_cut_off(&seen.status.clouds) {
            let how = "open the `peer_addr` of its nodes, or upgrade them if their release is older; the alerts name the error";
            let fix = Fix::new(how, seen.tercet("alert list"));
            check.add(Status::Problem, format!("cloud {name} is up, but cut off from the other clouds"), fix);
        } else if !cloud.ready && !cloud.is_untold() && check.findings.len() == before {
            check.add(
                Status::Problem,
                format!("cloud {name} has no leader"),
                Fix::new("if it lasts", seen.tercet("status")),
            );
        }
    }
    check.or_passed(format!("all {} are ready", count(seen.nodes().count() as u64, "node")))
}

pub(super) fn clocks(seen: &Observed) -> Vec<Finding> {
    let mut check = Check::new("clocks");
    // A measurement with a large error does not count, because it would let any clock pass.
    let is_precise = |clock: &Clock| clock.is_wrong() || clock.error_ms <= 1_000;
    let why = |node: &NodeLine| match (&node.role, node.clock) {
        (None, _) => Some(silence(node)),
        (_, None) => Some(Missing::Other("fewer than three clocks can be compared".into())),
        (_, Some(clock)) => (!is_precise(&clock)).then(|| Missing::Other("the answer took too long".into())),
    };
    check.unknown(seen, seen.nodes().filter_map(|node| Some((node.id.to_string(), why(node)?))));
    let mut clocks: Vec<(String, Clock)> =
        seen.nodes().filter_map(|node| Some((node.id.to_string(), node.clock?))).collect();
    clocks.extend(seen.status.clock.map(|clock| ("this machine".to_owned(), clock)));
    for (whose, clock) in clocks.iter().filter(|(_, clock)| clock.is_wrong()) {
        let (by, way) = (span(clock.ahead_ms.unsigned_abs()), if clock.ahead_ms > 0 { "ahead of" } else { "behind" });
        let fix = Fix::new(format!("on {whose}"), "sudo timedatectl set-ntp true");
        check.add(Status::Warning, format!("the clock of {whose} is {by} {way} the others"), fix);
    }
    let worst = clocks.iter().map(|(_, clock)| clock.ahead_ms.unsigned_abs() + clock.error_ms).max().unwrap_or(0);
    check.or_passed(format!("all are within {} ms of the median", grouped(worst)))
}

fn more_space(seen: &Observed, node: &NodeId) -> Fix {
    let how = "free space or enlarge the disk; or prepare a node with a larger one (`tercetd join`), and run";
    Fix::new(
        how,
        seen.with_context(Command::new("tercet member replace").arg(node).words("NEW_NODE").words(NEW_ADDRESSES)),
    )
}

pub(super) fn disks(seen: &Observed) -> Vec<Finding> {
    let mut check = Check::new("disks");
    let disks = reported(&mut check, seen, |node| node.disk);
    for (node, disk) in &disks {
        let has = format!("{} has {} of {} free", node.id, size(disk.free_bytes), size(disk.total_bytes));
        let state = seen.diagnostics.get(&node.id).and_then(|it| it.as_ref().ok()).map_or(0, |it| it.state_bytes);
        // The only node of a cloud may write a checkpoint and a new store at once.
        let is_alone = seen.status.clouds.iter().any(|cloud| matches!(&cloud.nodes[..], [only] if only.id == node.id));
        let needed = state.saturating_add(SLACK_BYTES).saturating_mul(if is_alone { 2 } else { 1 });
        if disk.is_nearly_full() {
            check.add(Status::Problem, format!("{has}, and stops when it is full"), more_space(seen, &node.id));
        } else if disk.free_bytes < needed {
            check.add(
                Status::Warning,
                format!("{has}, but needs {} to rewrite its state", size(needed)),
                more_space(seen, &node.id),
            );
        }
    }
    let least = disks.iter().map(|(_, disk)| disk.free_bytes).min().unwrap_or(0);
    check.or_passed(format!("every node has at least {} free", size(least)))
}

pub(super) fn growth(seen: &Observed) -> Vec<Finding> {
    let mut check = Check::new("disk growth");
    let per_day = |growth: &Growth| (growth.used_bytes.max(0) as f64 * DAY_MS as f64 / growth.over_ms as f64) as u64;
    let mut young = Vec::new();
    for (id, diagnostics) in answered(&mut check, seen, &seen.diagnostics) {
        let known: Vec<&Growth> = diagnostics.growth.iter().filter(|it| it.over_ms >= MIN_HISTORY_MS).collect();
        let disk = seen.nodes().find(|node| node.id == *id).and_then(|node| node.disk);
        let Some(disk) = disk.filter(|_| !known.is_empty()) else {
            young.push(id);
            continue;
        };
        let significant = known.into_iter().filter(|it| it.used_bytes >= SLACK_BYTES as i64 || it.over_ms >= DAY_MS);
        let Some(growth) = significant.max_by_key(|it| per_day(it)).filter(|it| per_day(it) > 0) else { continue };
        let days = disk.free_bytes as f64 / per_day(growth) as f64;
        if let Some(status) = by_days(days as i64) {
            let [all, state] = [growth.used_bytes, growth.state_bytes].map(|bytes| size(bytes.max(0) as u64));
            let (left, over) = (span((days * DAY_MS as f64) as u64), span(growth.over_ms));
            let summary = format!(
                "the disk of {id} is full in {left}: it grew by {all} in {over}, and the node's state by {state}"
            );
            check.add(status, summary, more_space(seen, id));
        }
    }
    if !young.is_empty() {
        let summary = format!("not checked for {}: a node needs {} of history", named(&young), span(MIN_HISTORY_MS));
        check.add(Status::Unknown, summary, Fix::new("later", seen.tercet("doctor")));
    }
    check.or_passed(format!("no disk is on course to fill up within {WARNING_DAYS} days"))
}

pub(super) fn certificates(seen: &Observed) -> Vec<Finding> {
    let mut check = Check::new("certificates");
    let ends = reported(&mut check, seen, |node| node.certificates.iter().map(|it| it.days_left).min());
    let first = ends.iter().map(|(_, days)| *days).min().unwrap_or(i64::MAX);
    if let Some(status) = by_days(first) {
        let ending: Vec<&NodeId> =
            ends.iter().filter(|(_, days)| *days < WARNING_DAYS).map(|(node, _)| &node.id).collect();
        let when = if first < 0 { "has expired".into() } else { format!("expires in {}", count(first as u64, "day")) };
        check.add(
            status,
            format!("the certificates of {} run out; the first {when}", named(&ending)),
            renew_certificates(seen),
        );
    }
    check.or_passed(format!("the first one expires in {}", count(first.max(0) as u64, "day")))
}

pub(super) fn versions(seen: &Observed) -> Vec<Finding> {
    let mut check = Check::new("versions");
    let rules = |node: &NodeId| seen.node_details.get(node)?.program.as_ref()?.known_rules;
    let versions = answered(&mut check, seen, &seen.versions).into_iter();
    let programs = Vec::from_iter(versions.map(|(node, version)| (node, Program::new(version, rules(node)))));
    let Some(versions) = Versions::of(&seen.status, &programs) else { return check.findings };
    let newest = &versions.common;
    // Without its rules, a node of the newest version may still be behind.
    let unsure = programs.iter().filter(|(_, program)| program.known_rules.is_none() && !program.is_behind(newest));
    let why = |node: &NodeId| seen.diagnostics.get(node).and_then(|it| it.as_ref().err()).cloned();
    check.unknown(seen, unsure.map(|(node, _)| (node.to_string(), why(node).unwrap_or(Missing::NoAnswer))));
    for summary in [versions.behind(), versions.outdated()].into_iter().flatten() {
        check.add(Status::Warning, summary, upgrade("each of them"));
    }
    if let Some(summary) = versions.ahead() {
        let how = "if you began an upgrade, go on with the other clouds; otherwise check that cloud. Then";
        check.add(Status::Warning, summary, Fix::new(how, seen.tercet("doctor")));
    }
    check.or_passed(format!("all nodes run {newest}"))
}

fn upgrade(machines: &str) -> Fix {
    Fix::new(
        format!(
            "follow docs/operate/upgrade.md, which says when to take a backup, stop the nodes, and run this on {machines}"
        ),
        "sudo apt install ./tercet_*.deb",
    )
}

pub(super) fn lag(seen: &Observed) -> Vec<Finding> {
    let mut check = Check::new("lag");
    let applied = reported(&mut check, seen, |node| node.applied);
    let (mut entries, mut leaves) = (0, 0);
    for cloud in &seen.status.clouds {
        let newest = cloud.nodes.iter().filter_map(|node| node.applied).max().unwrap_or(0);
        for (node, applied) in applied.iter().filter(|(node, _)| cloud.nodes.iter().any(|it| it.id == node.id)) {
            entries = entries.max(newest - applied);
            if newest - applied > MAX_LAG {
                let summary = format!("{} is {} Raft entries behind its cloud", node.id, grouped(newest - applied));
                check.add(Status::Warning, summary, restart_if_it_lasts(seen, node));
            } else if let Some(ago) = node.heard_ms_ago.filter(|ago| *ago > MAX_WAIT_MS) {
                let summary = format!("{} has not answered its leader for {}", node.id, span(ago));
                check.add(Status::Warning, summary, restart_if_it_lasts(seen, node));
            }
        }
        leaves = leaves.max(mirror_lag(&mut check, seen, cloud));
    }
    let waits = seen.nodes().filter_map(|node| Some((node.finality?.oldest_ms, &node.id)));
    if let Some((oldest, node)) = waits.max().filter(|(oldest, _)| *oldest > MAX_WAIT_MS) {
        let fix =
            Fix::new("bring the missing clouds back, or send less; this shows which applies", seen.tercet("status"));
        check.add(Status::Problem, format!("an event at {node} has waited {} for FINAL", span(oldest)), fix);
    }
    check.or_passed(format!(
        "nodes are at most {} Raft entries behind, and clouds {} log entries",
        grouped(entries),
        grouped(leaves)
    ))
}

fn restart_if_it_lasts(seen: &Observed, node: &NodeLine) -> Fix {
    let fix = restart(seen, node);
    Fix::new(format!("if it does not catch up, {}", fix.how), fix.command)
}

/// How far the other clouds are behind this cloud's log.
fn mirror_lag(check: &mut Check, seen: &Observed, cloud: &CloudStatus) -> u64 {
    let mut worst = 0;
    for mirror in cloud.mirrors.iter().filter(|_| cloud.ready) {
        let behind = cloud.size.unwrap_or(0).saturating_sub(mirror.size);
        let is_up = seen.status.clouds.iter().any(|it| it.cloud == mirror.by && it.ready);
        let fix = Fix::new("if it does not catch up, the alerts name the cause", seen.tercet("alert list"));
        if behind > MAX_LAG {
            check.add(
                Status::Warning,
                format!(
                    "{} is {} entries behind the size that {} reports for its log",
                    mirror.by,
                    grouped(behind),
                    cloud.cloud
                ),
                fix,
            );
        } else if is_up && !mirror.connected {
            check.add(Status::Warning, format!("{} does not receive the log of {}", mirror.by, cloud.cloud), fix);
        }
        worst = worst.max(behind);
    }
    worst
}
