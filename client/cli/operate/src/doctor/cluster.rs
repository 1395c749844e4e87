//! The checks of the cluster's own duties: backups, DNS, anchors, and whatever else has raised an alert.

use super::credentials::rotate_cluster_token;
use super::nodes::{answered, bring_back};
use super::{Check, Finding, Fix, Observed, Status, count, named, span};
use std::collections::BTreeSet;
use tercet_api::alerts::Alert;
use tercet_api::unverified::{Unverified, reached};
use tercet_api::verdict::{BLOCKING, is_blocking};
use tercet_core::alerts::Severity;
use tercet_core::ids::CloudId;
use tercet_core::quote::Command;

/// A backup older than this causes a warning.
const MAX_BACKUP_AGE_MS: u64 = 7 * 24 * 60 * 60 * 1000;
/// The most alerts that one check lists.
const MAX_ALERTS: usize = 10;

pub(super) fn backups(seen: &Observed) -> Vec<Finding> {
    let mut check = Check::new("backups");
    let overdue = Vec::from_iter(active(seen).into_iter().filter(|alert| is_of_backups(alert)));
    overdue.chunk_by(are_alike).for_each(|alike| add_alert(&mut check, seen, alike));
    if seen.is_quorum(overdue.iter().filter_map(|alert| alert.cloud.as_ref())) {
        return check.findings;
    }
    // A cloud that lies can spoil its own backup, so two clouds need a recent one. A convicted cloud's does not count.
    let is_credible = |cloud: &CloudId| !seen.status.clouds.iter().any(|it| it.cloud == *cloud && it.convicted);
    let credible = seen.backups.iter().filter(|(cloud, _)| is_credible(cloud));
    let ages = Vec::from_iter(credible.filter_map(|(cloud, answer)| Some((cloud, answer.as_ref().ok()?.age_ms?))));
    let latest = Vec::from_iter(ages.iter().map(|(cloud, age)| format!("{cloud} {} old", span(*age)))).join(", ");
    if ages.iter().filter(|(_, age)| *age <= MAX_BACKUP_AGE_MS).count() < 2 {
        let asked: Vec<_> = answered(&mut check, seen, &seen.backups)
            .into_iter()
            .map(|(cloud, _)| cloud)
            .filter(|cloud| is_credible(cloud))
            .collect();
        let summary = match ages.is_empty() {
            true => format!(
                "no backup was taken of {}; nothing can be restored if all clouds lose their disks",
                named(&asked)
            ),
            false => format!("fewer than two clouds have a recent backup, and one can spoil its own: {latest}"),
        };
        if !asked.is_empty() {
            let command = match seen.backup_policies.is_empty() {
                true => {
                    Command::new("tercet backup create tercet.backup --every-cloud --passphrase-file backup.passphrase")
                }
                false => backup_under_policy(seen),
            };
            let fix = Fix::new("with a passphrase or a policy, now and then from a timer", seen.with_context(command));
            check.add(Status::Warning, summary, fix);
        }
    }
    check.or_passed(format!("the latest backups: {latest}"))
}

/// With several policies, the reader fills in the name.
fn backup_under_policy(seen: &Observed) -> Command {
    let name = if let [only] = &seen.backup_policies[..] { only } else { "NAME" };
    Command::new("tercet backup create tercet.backup.age --every-cloud").option("--policy", name)
}

pub(super) fn dns(seen: &Observed) -> Vec<Finding> {
    let mut check = Check::new("dns");
    let zones = match &seen.workloads {
        Ok(workloads) if workloads.zones.is_empty() => return check.or_passed("not used: no zone is declared"),
        Ok(workloads) => workloads.zones.len() as u64,
        Err(why) => {
            check.unknown(seen, [("the zones".to_owned(), why.clone())]);
            return check.findings;
        }
    };
    add_alerts(&mut check, seen, is_of_dns);
    check.or_passed(format!("no cloud fails to serve or publish {}", count(zones, "zone")))
}

pub(super) fn anchors(seen: &Observed) -> Vec<Finding> {
    let mut check = Check::new("anchors");
    let clouds = answered(&mut check, seen, &seen.anchors);
    let mut states = BTreeSet::new();
    for (cloud, anchors) in &clouds {
        for error in &anchors.errors {
            let fix = Fix::new(format!("correct the file on the nodes of {cloud}, then"), seen.tercet("audit anchor"));
            check.add(Status::Problem, format!("anchors.toml of {cloud}: {error}"), fix);
        }
        for anchor in &anchors.anchors {
            let method = anchor.method.as_str();
            let send = seen.with_context(Command::new("tercet audit anchor").option("--to", method));
            if let Some(problem) = anchor.attempts.iter().find_map(|attempt| attempt.problem.as_ref()) {
                let fix = Fix::new("remove the cause, then", &send);
                check.add(Status::Warning, format!("{cloud} cannot anchor with {method}: {problem}"), fix);
            }
            // Clouds may differ for a moment, so the latest receipt that a quorum has counts.
            let receipts = clouds.iter().map(|(cloud, all)| {
                let same = all.anchors.iter().find(|it| it.method == anchor.method);
                Unverified::new(cloud, same.and_then(|it| it.receipt.as_ref()).map(|receipt| receipt.snapshot))
            });
            let Some(latest) = reached(seen.genesis.as_ref().ok(), receipts) else { continue };
            let is_new = states.insert(
                latest.map_or(format!("{method} has no receipt"), |it| format!("{method} covers snapshot {it}")),
            );
            if is_new && latest.is_none() {
                let command = if anchors.snapshot.is_none() { seen.tercet("audit snapshot") } else { send };
                check.add(
                    Status::Warning,
                    format!("nothing is anchored with {method} yet, although {cloud} lists it"),
                    Fix::new("to begin", command),
                );
            }
        }
    }
    for alert in active(seen).into_iter().filter(|alert| is_of_anchors(alert)) {
        // Skip `failing` and `invalid` alerts, because the anchors' states above already report them.
        if !alert.name.ends_with(".failing") && !alert.name.ends_with(".invalid") {
            add_alert(&mut check, seen, &[alert]);
        }
    }
    check.unknown(
        seen,
        seen.alerts.iter().filter_map(|(cloud, alerts)| {
            let is_listed = seen.anchors.get(cloud).is_some_and(Result::is_err);
            Some((cloud.to_string(), alerts.as_ref().err().filter(|_| !is_listed)?.clone()))
        }),
    );
    let states = Vec::from_iter(states).join("; ");
    check.or_passed(if states.is_empty() { "not used: no anchors.toml names a method".into() } else { states })
}

pub(super) fn alerts(seen: &Observed) -> Vec<Finding> {
    let mut check = Check::new("alerts");
    // Skip the alerts that other checks have already reported, such as those about unreachable nodes and clouds.
    let mut told: Vec<String> = seen.nodes().filter(|node| !node.reachable).map(|node| node.id.to_string()).collect();
    told.extend(seen.status.clouds.iter().filter(|cloud| !cloud.ready).map(|cloud| cloud.cloud.to_string()));
    let is_told = |alert: &Alert| {
        let (subject, what) = alert.name.rsplit_once('.').unwrap_or_default();
        let is_gone =
            matches!(what, "unreachable" | "down" | "convicted" | "replaced") && told.iter().any(|it| it == subject);
        let is_of_node =
            ["signing.refused", "node.signing-key.missing", "node.disk.low"].contains(&alert.name.as_str());
        let has_own_check = is_of_backups(alert) || is_of_dns(alert) || is_of_anchors(alert);
        is_gone || is_of_node || subject.ends_with("-certificate") || has_own_check
    };
    add_alerts(&mut check, seen, |alert| !is_told(alert));
    check.or_passed("no other alert is active")
}

fn is_of_backups(alert: &Alert) -> bool {
    alert.name == "backup.overdue"
}

/// Whether two clouds' alerts say the same, and so share a finding.
fn are_alike(one: &&Alert, other: &&Alert) -> bool {
    (&one.name, one.severity, &one.says) == (&other.name, other.severity, &other.says)
}

fn is_of_dns(alert: &Alert) -> bool {
    alert.name.starts_with("dns.")
}

fn is_of_anchors(alert: &Alert) -> bool {
    alert.name.starts_with("anchor.") || alert.name.starts_with("anchors.toml.")
}

/// Each alert once for each cloud that it rests on, the most severe first. Silencing one stops notifications, and does not make it pass.
fn active(seen: &Observed) -> Vec<&Alert> {
    let mut all: Vec<&Alert> = seen.alerts.values().flatten().flatten().collect();
    all.sort_by_key(|alert| (std::cmp::Reverse(alert.severity), &alert.name, &alert.cloud));
    all.dedup_by_key(|alert| (&alert.name, &alert.cloud));
    all
}

fn add_alerts(check: &mut Check, seen: &Observed, is_wanted: impl Fn(&Alert) -> bool) {
    answered(check, seen, &seen.alerts);
    let alerts: Vec<&Alert> = active(seen).into_iter().filter(|alert| is_wanted(alert)).collect();
    let alerts = Vec::from_iter(alerts.chunk_by(are_alike));
    alerts.iter().take(MAX_ALERTS).for_each(|alert| add_alert(check, seen, alert));
    if alerts.len() > MAX_ALERTS {
        let more = count((alerts.len() - MAX_ALERTS) as u64, "more alert");
        check.add(Status::Warning, more, Fix::new("to list them", seen.tercet("alert list")));
    }
}

/// Adds like alerts as one finding. The suggested command is derived from the alert's name, never from its text, which may
/// quote a container's output. It has a part of that name only if a quorum lists the alert.
fn add_alert(check: &mut Check, seen: &Observed, alike: &[&Alert]) {
    let Some(alert) = alike.first() else { return };
    let (subject, what) = alert.name.rsplit_once('.').unwrap_or_default();
    let (tenant, role) = subject.split_once('/').unwrap_or_default();
    let fixed = |words| Command::new("tercet").words(words);
    let of_subject = |words| fixed(words).arg(subject);
    let with_subject = match what {
        _ if alert.cloud.is_some() || is_of_anchors(alert) => None,
        "silent" => Some(("start its agent, or", of_subject("device drain"))),
        "rollout" => Some(("to return to the version before", of_subject("rollback service"))),
        "replicas" | "failing" if subject.contains('/') => Some(("to find the cause", of_subject("service logs"))),
        "diversity" | "no-place" => {
            Some(("add suitable devices (`tercet device enrol`), then", of_subject("service place")))
        }
        "vacant" => Some(("to see its candidates", fixed("role show").arg(role).option("--tenant", tenant))),
        "job-failed" | "job-missed" => Some(("to see its last run", of_subject("role show"))),
        "dead-letters" => Some(("to read them", of_subject("queue peek").words("--stage dead"))),
        "latency" | "uptime" | "errors" | "request-latency" | "request-errors" => {
            Some(("to find the cause", of_subject("service compliance")))
        }
        _ => None,
    };
    let (how, command) = with_subject.unwrap_or_else(|| match what {
        _ if is_of_anchors(alert) => ("remove the cause, then", fixed("audit anchor")),
        "records" | "name-server" => ("correct the zone's records, then", fixed("apply -f FILE")),
        "unpublished" | "invalid" | "unbound" => {
            ("remove the cause on that node, which retries by itself; then", fixed("doctor"))
        }
        "malformed" | "paused" | "snapshot-late" => ("to find the cause", fixed("usage status")),
        "unpriced" => ("declare the missing price or customer; this names them", fixed("invoice list")),
        "held" => ("import the missing usage, then", fixed("invoice release --plan")),
        "exposed" => ("replace that token; this lists the tokens", fixed("token list")),
        "missing" if subject == "node.sealing-key" => ("with two root keys", fixed("secret reshare")),
        "quarantined" => ("to list them", fixed("event list --level quarantined --tenant TENANT")),
        "overdue" if subject == "backup" => ("repair its timer, and take one now", backup_under_policy(seen)),
        "replaced" => ("start its successor's nodes, and watch", fixed("status")),
        "catching-up" => ("stop no other cloud, and watch", fixed("status")),
        "missing-log" => ("start both other clouds, and watch", fixed("status")),
        "held-twice" | "convicted" => ("to read the proof", fixed("evidence list")),
        _ => ("do what the alert says, then", fixed("doctor")),
    });
    let status = if alert.severity >= Severity::High { Status::Problem } else { Status::Warning };
    let place = |alert: &&Alert| match (&alert.cloud, &alert.node) {
        (Some(cloud), Some(node)) if !node.as_str().starts_with(cloud.as_str()) => format!(" at {node} of {cloud}"),
        (_, Some(node)) => format!(" at {node}"),
        (Some(cloud), None) => format!(", according to {cloud}"),
        (None, None) => String::new(),
    };
    let at = Vec::from_iter(alike.iter().map(place)).join(",").replace(",,", ",");
    let fix = match (subject, what) {
        (_, "away") => bring_back(seen),
        // Each rests on one cloud's word, so the command only plans.
        (_, "renewal-unapproved") => {
            Fix::new("if you renewed it, then in the cluster folder", renewing(subject).words("--approve --plan"))
        }
        (_, "rival-epochs") => Fix::new("in the cluster folder", renewing(subject).words("--replace --plan")),
        ("register", "stuck") | (_, BLOCKING) => free_register(seen),
        ("audit", "stalled") if alert.severity == Severity::Critical => free_register(seen),
        ("token.cluster", "exposed") => rotate_cluster_token(seen),
        _ => Fix::new(how, seen.with_context(command)),
    };
    check.add(status, format!("{}{at}: {}", alert.name, alert.says), fix);
}

/// The way out when the clouds decide nothing. It names a cloud only if that is not ready, or both others name it.
fn free_register(seen: &Observed) -> Fix {
    let alerts = active(seen);
    let blocking = seen.status.clouds.iter().find(|it| is_blocking(it.cloud.as_str(), &alerts)).map(|it| &it.cloud);
    match blocking {
        Some(cloud) => Fix::new(
            format!("bring {cloud} back; if it is lost or faulty, then in the cluster folder"),
            renewing(cloud.as_str()).words("--replace --plan"),
        ),
        None => Fix::new("follow \"Changes are stuck\" in docs/operate/troubleshoot.md, then", seen.tercet("doctor")),
    }
}

fn renewing(cloud: &str) -> Command {
    Command::new("tercetd renew").option("--cloud", cloud)
}
