//! `tercet service provision`.

use clap::Args;
use serde_json::json;
use tercet::OneCloud;
use tercet_api::services::ProvisionDetails;
use tercet_cli_apply::declared::{ChangeArgs, Cluster, send_one};
use tercet_cli_kit::exit::{Failure, WAITING};
use tercet_cli_kit::session::{DEFAULT_TIMEOUT, Globals};
use tercet_core::services::kind::SERVICE;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet service provision shop/checkout --tier gold --image shop/checkout:1.4 --comply SOC2
  tercet service provision shop/checkout -o json      # already declared: only wait

Exit code 7 means that the service has no place yet, and the error says why. It stays declared, and is placed as soon as suitable devices exist.")]
pub struct Provision {
    /// The service, as TENANT/NAME
    #[arg(value_name = "SERVICE")]
    service: String,
    /// bronze, silver, gold or a custom tier
    #[arg(long, value_name = "TIER")]
    tier: Option<String>,
    /// The container image
    #[arg(long, value_name = "IMAGE")]
    image: Option<String>,
    /// A compliance label that its devices must declare, such as SOC2; can be repeated
    #[arg(long, value_name = "LABEL", value_delimiter = ',')]
    comply: Option<Vec<String>>,
    #[command(flatten)]
    change: ChangeArgs,
}

pub async fn run(globals: &Globals, command: &Provision) -> Result<(), Failure> {
    let (cluster, Provision { service, tier, image, comply, change }) = (Cluster::of(globals)?, command);
    let id = cluster.id(SERVICE, Some(service))?;
    let given = [("tier", json!(tier)), ("image", json!(image)), ("complianceRequirements", json!(comply))];
    let wanted = [(id.clone(), given.into_iter().filter(|(_, value)| !value.is_null()).collect())];
    if change.plan {
        return cluster.put(change, wanted).await;
    }
    let plan = cluster.plan(wanted).await?;
    if !plan.steps.is_empty() {
        let sent = tokio::time::Instant::now();
        let answer =
            send_one(&cluster, &change.account.author(&cluster.context)?, &change.why()?, plan.after, plan.steps)
                .await?;
        cluster.follow(&answer.id, sent).await.say_who_follows();
    }
    let wait = globals.timeout.unwrap_or(DEFAULT_TIMEOUT) * 2 / 3;
    let (client, name) = (&cluster.client, &id.name);
    let read = |cloud: OneCloud| async move { cloud.provision_details(name, wait).await };
    let summary = |it: &ProvisionDetails| Some(it.summary.clone());
    let (placed, answer) = client.quorum_by(&format!("the devices of {name}"), read, summary).await?;
    if globals.is_json() {
        globals.show(answer, |_| String::new())?;
    } else if placed.success {
        globals.show(globals.one_cloud(client).service_details(name).await?, super::show::page)?;
    }
    let unplaced = |why| Err(Failure::new(WAITING, format!("{id} is declared but has no place yet: {why}")));
    placed.into_inner().reason.map_or(Ok(()), unplaced)
}
