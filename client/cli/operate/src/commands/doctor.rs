//! `tercet doctor`.

use crate::doctor::{self, Finding, Observed, Report, Status};
use clap::Args;
use std::collections::BTreeSet;
use std::path::PathBuf;
use tercet::client::Patience;
use tercet::files::{self, Readers};
use tercet::status::{ClusterAlerts, NODE_TIMEOUT};
use tercet_cli_kit::exit::{Failure, NO_QUORUM, OTHER, REFUSED};
use tercet_cli_kit::output::{self, Colour, paint};
use tercet_cli_kit::session::Globals;
use tercet_core::quote::escape;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet doctor
  tercet doctor -o json
  tercet doctor --bundle                    # also writes tercet-doctor.json
  tercet doctor --bundle case-17.json

Checks nodes, clocks, disks and their growth, certificates, versions, lag, backups, DNS, anchors, old credentials and alerts, and says what is lost if one \
node or cloud fails. After a cloud was convicted or replaced, it lists what is left to do. It changes nothing, and works during an outage. Most checks need an administrator's token.

The exit code is 0 if every check passed, 1 if there is a warning or a check could not be made, 3 if there is a problem, and 4 if no node \
reports its status.")]
pub struct Doctor {
    /// Also write the report, the nodes' answers, metrics and local logs to this file, without secrets
    #[arg(long, value_name = "FILE", num_args = 0..=1, default_missing_value = "tercet-doctor.json")]
    bundle: Option<PathBuf>,
}

pub async fn run(globals: &Globals, command: &Doctor) -> Result<(), Failure> {
    let context = globals.context()?;
    let client = tercet::Client::new(&context, None, Patience::once(globals.timeout.unwrap_or(NODE_TIMEOUT)))?;
    let observed = Observed::of(globals, &context, &client).await;
    let mut report = Report::of(&observed);
    let alerts = ClusterAlerts::new(observed.alerts.values().flatten().flatten().cloned().collect(), Vec::new());
    let is_distrusted = super::status::trusts_no_node(&observed.status, &observed.node_details);
    report.set_verdict(client.verdict(&observed.status, &alerts.alerts).await.filter(|_| !is_distrusted));
    if globals.is_json() {
        output::json(&report)?;
    } else {
        output::print(&text(&report))?;
    }
    if let Some(path) = &command.bundle {
        let bundle = doctor::bundle(&context, &client, &observed, &report).await;
        files::create(path, bundle.as_bytes(), Readers::Owner).map_err(|error| {
            Failure::usage(format!("cannot create {}: {error}; name a new file after --bundle", path.display()))
        })?;
        globals.tell(&format!("wrote {}; it has names and addresses, but no keys, tokens or payloads", path.display()));
    }
    match report.status {
        _ if observed.nodes().all(|node| node.role.is_none()) => Err(Failure::new(NO_QUORUM, "")),
        Status::Ok => Ok(()),
        Status::Warning | Status::Unknown => Err(Failure::new(OTHER, "")),
        Status::Problem => Err(Failure::new(REFUSED, "")),
    }
}

fn text(report: &Report) -> String {
    let (mut out, mut shown) = (String::new(), BTreeSet::new());
    for Finding { check, status, summary, fix } in &report.findings {
        let (colour, word) = match status {
            Status::Ok => (Colour::Green, "ok"),
            Status::Unknown => (Colour::Yellow, "UNKNOWN"),
            Status::Warning => (Colour::Yellow, "WARNING"),
            Status::Problem => (Colour::Red, "PROBLEM"),
        };
        out += &format!("{}  {check:<12}  {}\n", paint(colour, &format!("{word:<7}")), escape(summary));
        // An `Unknown` finding's fix is shown only once, because one node that is down blocks most checks for the same
        // reason.
        if let Some(fix) =
            fix.as_ref().filter(|fix| shown.insert((&fix.how, &fix.command)) || *status != Status::Unknown)
        {
            out += &format!("{:23}{}: {}\n", "", escape(&fix.how), escape(&fix.command));
        }
    }
    if !report.failures.is_empty() {
        let rows = report.failures.iter().flat_map(|failure| {
            let names = [failure.of.clone()].into_iter().chain(std::iter::repeat(String::new()));
            names.zip(&failure.effects).map(|(name, effect)| vec![name, effect.clone()])
        });
        out += &format!("\n{}\n", output::table(&["if this fails", "then"], rows));
    }
    out.extend(report.verdict.iter().map(|verdict| format!("\nThe cluster is {}.", escape(&verdict.to_string()))));
    let count = |status| report.findings.iter().filter(|finding| finding.status == status).count();
    let [problems, warnings, unknown] = [Status::Problem, Status::Warning, Status::Unknown].map(count);
    let (problems, warnings) = (doctor::count(problems as u64, "problem"), doctor::count(warnings as u64, "warning"));
    out + &format!("\n{problems}, {warnings}, {unknown} not checked")
}
