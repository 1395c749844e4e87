//! The checks of `tercet doctor`. `observe` asks the cluster once; everything else is a pure function of those answers. A check passes
//! only for what was observed: a missing answer makes it `Unknown`.

mod bundle;
mod cluster;
mod credentials;
mod failures;
mod nodes;
mod observe;
mod peers;
mod replacement;
#[cfg(test)]
mod tests;
mod undecided;

pub use bundle::bundle;
pub use observe::Observed;

use serde::Serialize;
use tercet::terminal::grouped;
pub use tercet::terminal::plural as count;
use tercet_api::dashboard::{SystemHealth, SystemStatus};
use tercet_core::quote::inert;

/// How many names a sentence lists before it is cut short.
const MAX_NAMED: usize = 5;
/// The options that name a new node's addresses. Words in capitals are for the reader to replace.
const NEW_ADDRESSES: &str = "--peer-addr HOST:7100 --client-addr HOST:7200";

/// The status of a finding, ordered from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Status {
    Ok,
    /// The check could not be made.
    Unknown,
    Warning,
    Problem,
}

#[derive(Debug, Serialize)]
pub struct Report {
    /// The worst status of all findings.
    pub status: Status,
    /// The verdict of `tercet status`, but never healthy beside a problem.
    pub verdict: Option<SystemHealth>,
    pub findings: Vec<Finding>,
    pub failures: Vec<failures::Failure>,
}

#[derive(Debug, Serialize)]
pub struct Finding {
    pub check: &'static str,
    pub status: Status,
    pub summary: String,
    /// The remedy, which is present unless the status is `Ok`.
    pub fix: Option<Fix>,
}

#[derive(Debug, Clone, Serialize)]
pub struct Fix {
    /// Where to run the command, and what else to do.
    pub how: String,
    pub command: String,
}

/// The findings of one check.
struct Check {
    name: &'static str,
    findings: Vec<Finding>,
}

impl Report {
    /// `tercet status` sees only the present, whereas a problem may show with the next failure.
    pub fn set_verdict(&mut self, mut verdict: Option<SystemHealth>) {
        let is_wrong = |it: &&mut SystemHealth| it.status == SystemStatus::Healthy && self.status == Status::Problem;
        if let Some(verdict) = verdict.as_mut().filter(is_wrong) {
            verdict.status = SystemStatus::Degraded;
            verdict.reasons.push("a check has found a problem".into());
        }
        self.verdict = verdict;
    }

    pub fn of(seen: &Observed) -> Self {
        let failures = failures::all(seen);
        let checks = [
            nodes::nodes(seen),
            peers::peers(seen),
            nodes::clocks(seen),
            nodes::disks(seen),
            nodes::growth(seen),
            nodes::certificates(seen),
            nodes::versions(seen),
            nodes::lag(seen),
            cluster::backups(seen),
            cluster::dns(seen),
            cluster::anchors(seen),
            credentials::credentials(seen),
            credentials::access_files(seen),
            replacement::replacement(seen),
            undecided::events(seen),
            cluster::alerts(seen),
            failures::redundancy(seen),
        ];
        let findings: Vec<Finding> = checks.into_iter().flatten().collect();
        Self {
            status: findings.iter().map(|finding| finding.status).max().unwrap_or(Status::Unknown),
            verdict: None,
            findings,
            failures,
        }
    }
}

impl Fix {
    fn new(how: impl Into<String>, command: impl ToString) -> Self {
        Self { how: how.into(), command: command.to_string() }
    }
}

impl Check {
    fn new(name: &'static str) -> Self {
        Self { name, findings: Vec::new() }
    }

    /// `summary` may quote a node, and must then name it. `fix` must contain nothing that one cloud chose.
    fn add(&mut self, status: Status, summary: impl Into<String>, fix: Fix) {
        self.findings.push(Finding { check: self.name, status, summary: inert(&summary.into()), fix: Some(fix) });
    }

    /// Records what could not be checked: each subject with the reason. Subjects with the same reason share a finding.
    fn unknown(&mut self, seen: &Observed, missing: impl IntoIterator<Item = (String, observe::Missing)>) {
        let mut by_reason = std::collections::BTreeMap::<_, Vec<_>>::new();
        for (subject, why) in missing {
            by_reason.entry(why).or_default().push(subject);
        }
        for (why, subjects) in by_reason {
            self.add(Status::Unknown, format!("not checked for {}: {why}", named(&subjects)), why.fix(seen));
        }
    }

    /// The findings, or this summary if there are none.
    fn or_passed(mut self, summary: impl Into<String>) -> Vec<Finding> {
        if self.findings.is_empty() {
            self.findings.push(Finding { check: self.name, status: Status::Ok, summary: summary.into(), fix: None });
        }
        self.findings
    }
}

pub fn named(names: &[impl ToString]) -> String {
    let shown: Vec<String> = names.iter().take(MAX_NAMED).map(ToString::to_string).collect();
    match names.len() - shown.len() {
        0 => shown.join(", "),
        more => format!("{} and {} more", shown.join(", "), grouped(more as u64)),
    }
}

fn span(millis: u64) -> String {
    match millis / 1000 {
        0..120 => format!("{:.1} s", millis as f64 / 1000.0),
        seconds @ 120..7_200 => format!("{} min", seconds / 60),
        seconds @ 7_200..172_800 => format!("{} h", seconds / 3_600),
        seconds => count(seconds / 86_400, "day"),
    }
}

fn size(bytes: u64) -> String {
    match bytes >> 30 {
        0 => format!("{:.1} MiB", bytes as f64 / f64::from(1 << 20)),
        _ => format!("{:.1} GiB", bytes as f64 / f64::from(1 << 30)),
    }
}
