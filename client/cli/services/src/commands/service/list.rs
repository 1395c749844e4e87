//! `tercet service list`.

use super::show::NONE_DECLARED;
use clap::Args;
use serde::Serialize;
use tercet::OneCloud;
use tercet_api::services::ServiceDetails;
use tercet_cli_apply::declared::Cluster;
use tercet_cli_kit::exit::Failure;
use tercet_cli_kit::output;
use tercet_cli_kit::session::Globals;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet service list
  tercet service list -o json

RUNNING counts the placed replicas that their devices report as running. `tercet service show SERVICE` has the details.")]
pub struct List {}

#[derive(Serialize)]
struct Listed {
    services: Vec<ServiceDetails>,
}

pub async fn run(globals: &Globals) -> Result<(), Failure> {
    let cluster = Cluster::of(globals)?;
    let read = |cloud: OneCloud| async move { cloud.all_service_details().await };
    let services = globals.one_cloud(&cluster.client).or_another(read).await?;
    globals.show(services.map(|services| Listed { services }), table)
}

fn table(Listed { services }: &Listed) -> String {
    if services.is_empty() {
        return NONE_DECLARED.to_owned();
    }
    output::table(&["service", "tier", "declared image", "running", "devices", "alerts"], services.iter().map(row))
}

fn row(ServiceDetails { summary, definition, .. }: &ServiceDetails) -> Vec<String> {
    let running = summary.devices.iter().filter(|replica| replica.state == "runs").count();
    let devices = Vec::from_iter(summary.devices.iter().map(|replica| replica.device.as_str()));
    vec![
        summary.name.clone(),
        definition.tier.clone(),
        definition.image.clone().unwrap_or_else(|| "-".into()),
        format!("{running} of {}", devices.len()),
        if devices.is_empty() { "not placed".into() } else { devices.join(", ") },
        summary.alerts.len().to_string(),
    ]
}
