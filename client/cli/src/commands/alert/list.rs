//! `tercet alert list`.

use crate::exit::Failure;
use crate::output::{self, Colour, paint};
use crate::session::Globals;
use clap::Args;
use serde_json::json;
use std::cmp::Reverse;
use tercet_api::alerts::Alert;
use tercet_core::alerts::Severity;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet alert list
  tercet alert list -o json

Alerts resolve by themselves. `tercet get alerts --deleted` lists those that did, and `tercet history alert NAME` when one came and went.")]
pub struct List {}

pub async fn run(globals: &Globals, _: &List) -> Result<(), Failure> {
    let (_, client) = globals.asking()?;
    let mut alerts = client.alerts(&globals.reading()).await?;
    alerts.sort_by_key(|alert| Reverse(alert.severity));
    if globals.is_json() {
        return output::json(&json!({ "alerts": alerts }));
    }
    output::print(&if alerts.is_empty() { "no alert stands".into() } else { lines(&alerts) })
}

pub fn lines(alerts: &[Alert]) -> String {
    let line = |Alert { name, severity, says, since, acknowledged_by, silenced_until, .. }: &Alert| {
        let (colour, answer) = match (acknowledged_by, silenced_until) {
            (Some(by), _) => (Colour::Dim, format!(", acknowledged by {by}")),
            (_, Some(until)) => (Colour::Dim, format!(", silenced until {}", until.to_rfc3339())),
            _ => (if *severity >= Severity::High { Colour::Red } else { Colour::Yellow }, String::new()),
        };
        let severity = paint(colour, &format!("{:<8}", severity.as_str().to_uppercase()));
        format!("{severity}  {name}, since {}{answer}\n          {says}\n", since.to_rfc3339())
    };
    alerts.iter().map(line).collect()
}
