//! `tercet drill list`: prints the stored reports of earlier drills.

use super::{HistoryArgs, Judged, cloud_fork, cloud_loss};
use clap::Args;
use serde::de::DeserializeOwned;
use std::path::Path;
use tercet::terminal::grouped;
use tercet_cli_kit::exit::Failure;
use tercet_cli_kit::output;
use tercet_cli_kit::session::Globals;
use tercet_drill::history;
use tercet_drill::report::Report;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet drill list
  tercet drill list -o json

The last 100 reports of each drill are kept, and listed newest first.")]
pub struct List {
    #[command(flatten)]
    history: HistoryArgs,
}

pub fn run(globals: &Globals, command: &List) -> Result<(), Failure> {
    let folder = command.history.folder()?;
    let (reports, losses): (Vec<Report>, Vec<cloud_loss::Report>) =
        (read(&folder, history::REGION_FAILOVER)?, read(&folder, cloud_loss::DRILL)?);
    let forks: Vec<cloud_fork::Report> = read(&folder, cloud_fork::DRILL)?;
    if globals.is_json() {
        let reports: Vec<_> = reports.iter().map(|report| Judged { report, verdict: report.verdict() }).collect();
        let losses: Vec<_> = losses.iter().map(|report| Judged { report, verdict: report.verdict() }).collect();
        let forks: Vec<_> = forks.iter().map(|report| Judged { report, verdict: report.verdict() }).collect();
        return output::json(&serde_json::json!({ "drills": reports, "cloudLosses": losses, "cloudForks": forks }));
    }
    let mut tables = Vec::new();
    tables.extend((!losses.is_empty()).then(|| cloud_loss::table(&losses)));
    tables.extend((!forks.is_empty()).then(|| cloud_fork::table(&forks)));
    if tables.is_empty() && reports.is_empty() {
        tercet::tell!("there are no reports in {}; run `tercet drill region-failover` to create one", folder.display());
    }
    if tables.is_empty() || !reports.is_empty() {
        tables.push(failover_table(reports));
    }
    output::print(&tables.join("\n\n"))
}

fn failover_table(reports: Vec<Report>) -> String {
    let rows = reports.into_iter().map(|report| {
        let verdict = report.verdict().word();
        let mut row = vec![report.started_at, report.plan.seed.to_string(), report.plan.quorum.to_string()];
        row.extend(
            [report.counts.total, report.counts.successes, report.counts.failures, report.overturned].map(grouped),
        );
        row.push(format!("{:.2} s", report.total_ms / 1000.0));
        row.push(verdict.into());
        row
    });
    let header = ["started", "seed", "quorum", "requests", "successes", "failures", "overturned", "time", "verdict"];
    output::table(&header, rows)
}

fn read<R: DeserializeOwned>(folder: &Path, drill: &str) -> Result<Vec<R>, Failure> {
    let why = |error| Failure::usage(format!("cannot read {}: {error}", folder.display()));
    let mut reports = Vec::new();
    for file in history::files(folder, drill).map_err(why)? {
        match history::read(&file) {
            Ok(report) => reports.push(report),
            Err(error) => tercet::tell!("note: skipped {}: {error}", file.display()),
        }
    }
    Ok(reports)
}
