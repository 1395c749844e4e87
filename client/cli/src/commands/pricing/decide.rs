//! `tercet pricing approve` and `reject`. A decision and what it changes are one change of the register, with one certificate.

use crate::declared::plan::Step;
use crate::declared::{ChangeArgs, Cluster, Plan, carry_out};
use crate::exit::{Failure, OTHER, REFUSED};
use crate::session::Globals;
use clap::Args;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;
use tercet_api::objects::Object;
use tercet_core::billing::pricing::{self, ADJUSTMENT, Action, AdjustmentSpec, DECISION, Verdict, topic};
use tercet_core::billing::{CUSTOMER, CustomerSpec, Day};
use tercet_core::declared::ObjectId;
use tercet_core::quote::shown;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet pricing approve code.tier --plan
  tercet pricing approve code.price.5d41aa --why 'agreed by phone'

With its last part, an id is refused if the proposal has changed since you read it. A new price starts tomorrow, UTC, and the clouds
leave it alone for 30 days.")]
pub struct Approve {
    /// The proposal, as `tercet pricing proposals` shows it, or CUSTOMER.TOPIC
    #[arg(value_name = "ID")]
    id: String,
    #[command(flatten)]
    change: ChangeArgs,
}

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet pricing reject code.tier --why 'they would leave'

For 30 days, this customer gets no proposal on this topic. Rejecting a price also holds back automatic steps for that long.")]
pub struct Reject {
    /// The proposal, as `tercet pricing proposals` shows it, or CUSTOMER.TOPIC
    #[arg(value_name = "ID")]
    id: String,
    #[command(flatten)]
    change: ChangeArgs,
}

pub async fn approve(globals: &Globals, Approve { id, change }: &Approve) -> Result<(), Failure> {
    decide(&Cluster::of(globals)?, id, Verdict::Approved, change).await
}

pub async fn reject(globals: &Globals, Reject { id, change }: &Reject) -> Result<(), Failure> {
    decide(&Cluster::of(globals)?, id, Verdict::Rejected, change).await
}

async fn decide(cluster: &Cluster<'_>, id: &str, verdict: Verdict, args: &ChangeArgs) -> Result<(), Failure> {
    let id = id.trim().to_lowercase();
    let (customer, topic) = parse(&id).ok_or_else(|| {
        Failure::usage(format!("{} is not a proposal; `tercet pricing proposals` lists ids like code.tier", shown(&id)))
    })?;
    // The objects are read first: if one changes after that, the register refuses the decision.
    let (after, adjustment) = (cluster.height().await?, cluster.object(&ObjectId::new(ADJUSTMENT, customer)).await?);
    let declared = cluster.object(&ObjectId::new(CUSTOMER, customer)).await?;
    let all = cluster.client.pricing_proposals(&cluster.globals.reading(), Some(customer), None).await?;
    let proposal = all.customers.iter().flat_map(|it| &it.proposals).find(|it| it.topic == topic).ok_or_else(|| {
        let why = all.unavailable.clone().unwrap_or_else(|| format!("see `tercet pricing proposals {customer}`"));
        Failure::new(REFUSED, format!("there is no proposal {customer}.{topic}; {why}"))
    })?;
    if id != proposal.id && id != format!("{customer}.{topic}") {
        let message = format!("the proposal has changed; it is now {}: {}", proposal.id, proposal.change);
        return Err(Failure::new(REFUSED, message));
    }
    let mut steps = match (&proposal.action, verdict) {
        (Action::Factor { factor_ppm, .. }, Verdict::Approved) => {
            vec![reprice(customer, adjustment, *factor_ppm, all.tomorrow)?]
        }
        (action, Verdict::Approved) => {
            let mut spec: CustomerSpec = read(declared.as_ref())?;
            action.apply(&mut spec);
            vec![put(ObjectId::new(CUSTOMER, customer), declared, &spec)]
        }
        _ => Vec::new(),
    };
    let spec =
        json!({ "verdict": verdict, "change": proposal.change, "reason": proposal.reason, "snapshot": all.snapshot });
    steps.push(decision(cluster, customer, topic, &spec).await?);
    carry_out(cluster, args, Plan { steps, after, ..Plan::default() }).await
}

/// Customer and topic. A customer's name may contain dots.
fn parse(id: &str) -> Option<(&str, &str)> {
    let ids = [Some(id), id.rsplit_once('.').map(|(without_hash, _)| without_hash)];
    ids.into_iter().flatten().filter_map(|id| id.rsplit_once('.')).find(|(_, it)| topic::ALL.contains(it))
}

/// Adds a step to a customer's adjustment, on the first day that is possible.
pub fn reprice(customer: &str, stored: Option<Object>, factor_ppm: u32, tomorrow: Day) -> Result<Step, Failure> {
    let spec: AdjustmentSpec = read(stored.as_ref())?;
    let from = spec.steps.last().map_or(tomorrow, |last| last.from.max(tomorrow));
    Ok(put(ObjectId::new(ADJUSTMENT, customer), stored, &spec.with(pricing::Step::new(from, factor_ppm, false))))
}

/// A new version even if it says the same, because a rejection lasts from the time of its version.
pub async fn decision(
    cluster: &Cluster<'_>,
    customer: &str,
    topic: &str,
    spec: &impl Serialize,
) -> Result<Step, Failure> {
    let id = ObjectId::new(DECISION, format!("{customer}.{topic}"));
    let stored = cluster.object(&id).await?;
    Ok(put(id, stored, spec))
}

pub fn put(id: ObjectId, before: Option<Object>, spec: &impl Serialize) -> Step {
    Step { id, line: 0, before, after: json!(spec).as_object().cloned(), makes: Vec::new() }
}

/// The default where there is no such object.
pub fn read<T: DeserializeOwned + Default>(object: Option<&Object>) -> Result<T, Failure> {
    let spec = object.and_then(|object| object.spec.clone()).map(serde_json::from_value).transpose();
    spec.map(Option::unwrap_or_default)
        .map_err(|error| Failure::new(OTHER, format!("cannot read a stored object: {error}; upgrade tercet")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_is_read_with_or_without_its_hash_whatever_the_customer_is_called() {
        assert_eq!(parse("code.tier"), Some(("code", "tier")));
        assert_eq!(parse("acme.com.price.5d41aa"), Some(("acme.com", "price")));
        assert_eq!(parse("a.tier.cap"), Some(("a.tier", "cap")));
        assert_eq!([parse("code"), parse("tier"), parse("code.5d41aa")], [None; 3]);
    }
}
