//! `tercet pricing stop` and `start`. A stop is recorded in the reason of its change, so that no file undoes it.

use super::history;
use crate::declared::{ChangeArgs, Cluster, Plan};
use crate::exit::Failure;
use crate::session::Globals;
use clap::Args;
use serde_json::json;
use std::collections::BTreeSet;
use tercet::OneCloud;
use tercet::client::Route;
use tercet_api::pricing::AUTOMATIC;
use tercet_core::billing::pricing::PolicySpec;
use tercet_core::quote::Command;

/// The end of a stop's reason.
const STOPPED: &str = "(pricing stop)";
const SWITCH: &str = "autoPricing";

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet pricing stop --why 'checking the cost table'

From then on, the register refuses every automatic step. Earlier steps stay; `tercet pricing rollback` takes one back. Applying a file
does not undo the stop; `tercet pricing start` does.")]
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
    cluster.put(change, [(PolicySpec::id(), json!({ SWITCH: true }))]).await?;
    Ok(())
}

/// Keeps automatic pricing off in the plan of a file, if a stop turned it off.
pub async fn keep(cluster: &Cluster<'_>, plan: &mut Plan) -> Result<(), Failure> {
    let Some(at) = plan.steps.iter().position(|step| step.id == PolicySpec::id()) else { return Ok(()) };
    let step = &mut plan.steps[at];
    let was_off = step.held().is_some_and(|spec| spec.get(SWITCH) != Some(&json!(true)));
    let switch = step.after.as_mut().and_then(|spec| spec.get_mut(SWITCH));
    let Some(switch) = switch.filter(|switch| was_off && **switch == true) else { return Ok(()) };
    let versions = cluster.client.agreed_history(&PolicySpec::id(), usize::MAX).await?;
    let mut off = versions.iter().take_while(|it| it.spec.as_ref().is_some_and(|spec| spec[SWITCH] != true));
    if off.any(|it| it.why.as_ref().is_some_and(|why| why.ends_with(STOPPED))) {
        cluster.globals.warn("automatic pricing was stopped, and stays off until `tercet pricing start`".into());
        *switch = json!(false);
        if !step.changes() {
            plan.steps.remove(at);
            plan.unchanged += 1;
        }
    }
    Ok(())
}

pub async fn run(globals: &Globals, Stop { change }: &Stop) -> Result<(), Failure> {
    let cluster = Cluster::of(globals)?;
    cluster.put(&change.ending_with(STOPPED)?, [(PolicySpec::id(), json!({ SWITCH: false }))]).await?;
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
