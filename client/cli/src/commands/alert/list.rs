//! `tercet alert list`.

use crate::exit::Failure;
use crate::output::{self, Colour, paint};
use crate::session::Globals;
use clap::Args;
use serde::Serialize;
use std::cmp::Reverse;
use tercet::status::ClusterAlerts;
use tercet_api::alerts::Alert;
use tercet_core::alerts::Severity;
use tercet_core::ids::CloudId;
use tercet_core::quote::inert;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet alert list
  tercet alert list --cloud gcp -o json

Every cloud is asked, because a local alert is known only to the cloud that observed it. Alerts resolve by themselves.
`tercet get alerts --deleted` lists resolved alerts and `tercet history alert NAME` shows their history; local alerts have none.")]
pub struct List {}

#[derive(Serialize)]
struct Listed {
    alerts: Vec<Alert>,
    unanswered: Vec<CloudId>,
}

pub async fn run(globals: &Globals, _: &List) -> Result<(), Failure> {
    let (_, client) = globals.asking()?;
    let text = |alerts: &[Alert]| if alerts.is_empty() { "no active alerts".into() } else { lines(alerts) };
    let all = if globals.cloud.is_none() { Some(client.cluster_alerts().await) } else { None };
    let Some(ClusterAlerts { alerts, unanswered, .. }) = all.filter(|all| all.unanswered.len() < client.clouds().len())
    else {
        // If no cloud answered, this retries and then says why.
        let listed = globals.one_cloud(&client).alerts().await?.map(|mut alerts| {
            alerts.sort_by_key(|alert| Reverse(alert.severity));
            Listed { alerts, unanswered: Vec::new() }
        });
        return globals.show(listed, |listed| text(&listed.alerts));
    };
    if globals.is_json() {
        return output::json(&Listed { alerts, unanswered });
    }
    for cloud in unanswered {
        tercet::tell!("warning: cloud {cloud} did not answer, so its local alerts are missing");
    }
    output::print(&text(&alerts))
}

pub fn lines(alerts: &[Alert]) -> String {
    let line = |Alert { name, severity, says, since, acknowledged_by, silenced_until, cloud, node, .. }: &Alert| {
        let (colour, answer) = match (acknowledged_by, silenced_until) {
            (Some(by), _) => (Colour::Dim, format!(", acknowledged by {by}")),
            (_, Some(until)) => (Colour::Dim, format!(", silenced until {}", until.to_rfc3339())),
            _ => (if *severity >= Severity::High { Colour::Red } else { Colour::Yellow }, String::new()),
        };
        let observer = match (cloud, node) {
            (Some(cloud), Some(node)) => format!(", observed by {cloud} (node {node})"),
            (Some(cloud), None) => format!(", answered by {cloud}"),
            (None, _) => String::new(),
        };
        let (name, answer) = (inert(name), inert(&answer));
        let severity = paint(colour, &format!("{:<8}", severity.as_str().to_uppercase()));
        format!("{severity}  {name}{observer}, since {}{answer}\n          {}\n", since.to_rfc3339(), inert(says))
    };
    alerts.iter().map(line).collect()
}
