//! `tercet pricing rollback`. It adds a change that restores the earlier terms, so the history and past days' prices stay.

use super::history::{self, short_id};
use super::{decide, traffic};
use clap::Args;
use serde_json::json;
use tercet::Agreed;
use tercet::client::Route;
use tercet::plan::spec_of;
use tercet::pricing::{Update, spec_or_default};
use tercet_api::kinds::Spec;
use tercet_api::objects::MAX_OBJECTS;
use tercet_api::pricing::PricingEntry;
use tercet_cli_apply::declared::{ChangeArgs, Cluster, Plan, carry_out};
use tercet_cli_kit::exit::{Failure, REFUSED};
use tercet_cli_kit::session::Globals;
use tercet_core::billing::CUSTOMER;
use tercet_core::billing::pricing::{ADJUSTMENT, Action, AdjustmentSpec, Verdict};
use tercet_core::declared::ObjectId;
use tercet_core::quote::Command;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet pricing rollback code --plan
  tercet pricing rollback code --why 'the customer objected'
  tercet pricing rollback code --change 3fa9c1
  tercet pricing rollback openai-up.traffic

The earlier price returns tomorrow, UTC; a price that has not started never applies. Days that have begun keep their price. For 30 days,
the change is not made or proposed again.")]
pub struct Rollback {
    /// The customer's name, or SCENARIO.traffic
    #[arg(value_name = "CUSTOMER")]
    customer: String,
    /// Return to the terms before this change, as `tercet pricing history` shows its id [default: the latest]
    #[arg(long = "change", value_name = "ID")]
    id: Option<String>,
    #[command(flatten)]
    change: ChangeArgs,
}

pub async fn run(globals: &Globals, Rollback { customer, id, change }: &Rollback) -> Result<(), Failure> {
    let cluster = Cluster::of(globals)?;
    let after = cluster.height().await?;
    let client = &cluster.client;
    let is_traffic = traffic::scenario_of(customer).is_some();
    let history = history::agreed(client, &Route::Any, Some(customer), id.as_deref()).await?;
    let see = Command::new("tercet pricing history").arg(customer);
    let refuse = |why: &str| Failure::new(REFUSED, format!("{why}; see `{see}`"));
    let entry = history.entries.iter().find(|entry| entry.verdict != Verdict::Rejected.as_str());
    let entry = entry.ok_or_else(|| refuse("there is no change to take back"))?;
    // Refuse to roll back a rollback implicitly, or a repeated command would restore the change.
    if id.is_none() && entry.verdict == Verdict::RolledBack.as_str() {
        return Err(refuse("the latest change was already taken back; name an earlier one with --change"));
    }
    let (mut updates, text) = match entry.previous_ppm {
        Some(factor_ppm) => {
            let stored = cluster.object(&ObjectId::new(ADJUSTMENT, &entry.customer)).await?.map(Agreed::into_inner);
            let previous_ppm = spec_or_default::<AdjustmentSpec>(stored.as_ref())?.factor_ppm();
            let step = Update::reprice(&entry.customer, stored, factor_ppm, history.tomorrow)?;
            let text = Action::Factor { previous_ppm, factor_ppm }.to_string();
            (Vec::from_iter((previous_ppm != factor_ppm).then_some(step)), text)
        }
        None => {
            let ids = match is_traffic {
                true => traffic::touched_since(client, entry).await?,
                false => vec![ObjectId::new(CUSTOMER, &entry.customer)],
            };
            (as_before(&cluster, ids, entry).await?, format!("undo {}", entry.change))
        }
    };
    if updates.is_empty() {
        return Err(refuse("the terms are already as they were before that change"));
    }
    let reason = format!("takes back change {}", short_id(entry));
    let spec = json!({ "verdict": Verdict::RolledBack, "change": text, "reason": reason });
    updates.push(client.decision_record(&globals.reading(), &entry.customer, &entry.topic, &spec).await?);
    let steps = decide::steps(&cluster, updates).await?;
    carry_out(&cluster, change, Plan { steps, after, ..Plan::default() }).await
}

/// Returns the updates that undo a history entry's change to these objects.
async fn as_before(cluster: &Cluster<'_>, ids: Vec<ObjectId>, entry: &PricingEntry) -> Result<Vec<Update>, Failure> {
    let (mut updates, mut is_found) = (Vec::new(), false);
    for id in ids {
        let versions = cluster.client.agreed_history(&id, MAX_OBJECTS).await?.into_inner();
        let Some(at) = versions.iter().position(|version| version.change == entry.id) else { continue };
        let Some((now, changed)) = spec_of(versions.first()).zip(spec_of(versions.get(at))) else { continue };
        // There may be no earlier version, because a traffic shift creates the route of a host that has none.
        let mut restored = undo(now.clone(), &changed, &spec_of(versions.get(at + 1)).unwrap_or_default());
        // Restored terms start tomorrow, whichever day another change has named.
        if ["tier", "overage"].iter().any(|term| restored.get(*term) != now.get(*term))
            || !now.contains_key("termsFrom")
        {
            restored.remove("termsFrom");
        }
        updates.extend((restored != now).then(|| Update::new(id, versions.into_iter().next(), &restored)));
        is_found = true;
    }
    if is_found { Ok(updates) } else { Err(Failure::new(REFUSED, "the objects of that change no longer exist")) }
}

/// Restores the members in which `changed` differs from `before`. Later edits of other members stay.
fn undo(mut now: Spec, changed: &Spec, before: &Spec) -> Spec {
    let table = |spec: &Spec, name: &str| spec.get(name).and_then(|it| it.as_object().cloned()).unwrap_or_default();
    for name in changed.keys().chain(before.keys()).filter(|name| changed.get(*name) != before.get(*name)) {
        let restored = match changed.get(name).or(before.get(name)).is_some_and(serde_json::Value::is_object) {
            true => Some(undo(table(&now, name), &table(changed, name), &table(before, name)))
                .filter(|table| !table.is_empty())
                .map(Into::into),
            false => before.get(name).cloned(),
        };
        match restored {
            Some(value) => now.insert(name.clone(), value),
            None => now.remove(name),
        };
    }
    now
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_members_that_the_change_touched_are_restored() {
        let spec = |value: serde_json::Value| value.as_object().cloned().unwrap();
        let (before, changed) = (json!({ "tier": "silver" }), json!({ "tier": "gold", "caps": { "a": "5" } }));
        assert_eq!(undo(spec(changed.clone()), &spec(changed.clone()), &spec(before.clone())), spec(before.clone()));
        let now = json!({ "tier": "gold", "caps": { "a": "5", "b": "7" }, "region": "eu" });
        let restored = json!({ "tier": "silver", "caps": { "b": "7" }, "region": "eu" });
        assert_eq!(undo(spec(now), &spec(changed), &spec(before)), spec(restored));
    }
}
