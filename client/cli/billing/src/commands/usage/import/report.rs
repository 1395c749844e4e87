//! What an import reports, and its exit code.

use super::events::Totals;
use super::rows::Layout;
use crate::commands::invoice::open::Late;
use serde::Serialize;
use tercet::terminal::grouped;
use tercet_cli_kit::exit::{Failure, REFUSED};
use tercet_cli_kit::output;

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Report {
    pub total: u64,
    pub new: u64,
    pub existing: u64,
    pub failed: u64,
    /// The rows of earlier imports that were taken back.
    pub replaced: u64,
    pub dry_run: bool,
    /// The cut up to which usage is counted.
    pub cut: Option<u64>,
    #[serde(flatten)]
    pub totals: Totals,
    pub csv: Option<Layout>,
    /// What the import changes in closed months.
    pub late: Option<Late>,
    pub warnings: Vec<String>,
}

pub fn verdict(report: &Report) -> Result<(), Failure> {
    let verb = if report.dry_run { "would be" } else { "were" };
    let (Report { failed, total, .. }, advice) = (report, "correct them and import the file again");
    let why = match failed {
        0 => return Ok(()),
        _ if failed == total => "no row could be imported; see the lines above".into(),
        _ => format!("{failed} of {total} rows {verb} rejected and the others imported; {advice}"),
    };
    Err(Failure::new(REFUSED, why))
}

pub fn show(report: &Report) -> Result<(), Failure> {
    let Report { totals, .. } = report;
    let mut rows = Vec::new();
    if let Some(csv) = &report.csv {
        csv.skipped.notes().iter().for_each(|note| tercet::tell!("note: {note}"));
        csv.unnamed_columns.iter().for_each(|at| tercet::tell!("note: column {at} has no name and is left out"));
        let zone = if csv.assumes_utc { ", read as UTC" } else { "" };
        let column = |name: &Option<String>| name.as_ref().map(|name| format!("column {name}")).unwrap_or_default();
        rows.push(("time", format!("column {}{zone}", csv.time_columns.join(" and "))));
        rows.extend([("customer", column(&csv.customer_column)), ("id", column(&csv.id_column))]);
    }
    let days = totals.first_day.zip(totals.last_day).map(|(first, last)| format!("{first} to {last}"));
    rows.push(("days", days.unwrap_or_default()));
    rows.extend(totals.quantities.iter().map(|(meter, sum)| (meter.as_str(), output::decimal(&sum.to_string()))));
    let counts =
        [("rows", report.total), ("new", report.new), ("existing", report.existing), ("failed", report.failed)];
    rows.extend(counts.map(|(name, count)| (name, grouped(count))));
    rows.extend((report.replaced > 0).then(|| ("replaced", grouped(report.replaced))));
    rows.push(("counted", report.cut.map(|cut| format!("up to cut {cut}")).unwrap_or_default()));
    output::print(&output::fields(&rows))?;
    report.late.iter().for_each(|late| tercet::tell!("warning: {}", late.text()));
    report.warnings.iter().for_each(|warning| tercet::tell!("warning: {warning}"));
    if report.dry_run {
        tercet::tell!("This was a dry run; nothing was imported.");
    }
    Ok(())
}
