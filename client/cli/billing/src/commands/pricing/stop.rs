//! `tercet pricing stop` and `start`. A stop is recorded in the reason of its change, where the planner's guard finds it.

use super::history;
use clap::Args;
use serde_json::json;
use std::collections::BTreeSet;
use tercet::OneCloud;
use tercet::client::Route;
use tercet::plan::spec_of;
use tercet::plan::{Edit, PRICING_STOPPED, PRICING_SWITCH};
use tercet_api::pricing::AUTOMATIC;
use tercet_cli_apply::declared::{ChangeArgs, Cluster, carry_out};
use tercet_cli_kit::exit::Failure;
use tercet_cli_kit::session::Globals;
use tercet_core::billing::pricing::PolicySpec;
use tercet_core::quote::Command;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet pricing stop --why 'checking the cost table'

From then on, the register refuses every automatic step. Earlier steps stay; `tercet pricing rollback` takes one back. No file, request
or rollback undoes the stop; `tercet pricing start` does.")]
pub struct Stop {
    #[command(flatten)]
    change: ChangeArgs,
}

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet pricing start --why 'the cost table is right'")]
pub struct Start {
    #[command(flatten)]
    change: ChangeArgs,
}

pub async fn start(globals: &Globals, Start { change }: &Start) -> Result<(), Failure> {
    let cluster = Cluster::of(globals)?;
    // Only administrators can read the policy, so others would get a wrong plan. This read refuses them first.
    let read = |cloud: OneCloud| async move { Ok(cloud.pricing_history(None, None).await?.map(drop)) };
    cluster.client.quorum("the pricing history", read).await?;
    cluster.put(change, [(PolicySpec::id(), json!({ PRICING_SWITCH: true }))]).await?;
    Ok(())
}

pub async fn run(globals: &Globals, Stop { change }: &Stop) -> Result<(), Failure> {
    let cluster = Cluster::of(globals)?;
    let mut plan = cluster.plan([(PolicySpec::id(), json!({ PRICING_SWITCH: false }))]).await?;

    // If a file has turned pricing off, the stop still needs a version of its own, or a rollback would turn it on.
    if plan.steps.is_empty() && !cluster.client.is_pricing_stopped().await? {
        let policy = cluster.object(&PolicySpec::id()).await?;
        let spec = spec_of(policy.as_deref());
        plan.steps.push(Edit::new(PolicySpec::id(), policy, spec).into());
        plan.unchanged = 0;
    }
    carry_out(&cluster, &change.ending_with(PRICING_STOPPED)?, plan).await?;

    // Pricing has stopped already, so a failure to read the history is not an error.
    let Ok(history) = history::agreed(&cluster.client, &Route::Any, None, None).await else { return Ok(()) };
    let mut seen = BTreeSet::new();
    let latest = history.entries.iter().filter(|entry| entry.from.is_some() && seen.insert(&entry.customer));
    for entry in latest.filter(|entry| entry.verdict == AUTOMATIC && entry.from >= Some(history.tomorrow)) {
        let (customer, change) = (&entry.customer, &entry.change);
        let rollback = Command::new("tercet pricing rollback").arg(customer);
        tercet::tell!("{customer}: {change} is still to start; `{rollback}` takes it back");
    }
    Ok(())
}
