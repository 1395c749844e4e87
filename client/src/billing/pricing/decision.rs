//! Turns a verdict on a proposal into the objects to write. They belong in one change of the register, with one certificate.

use crate::connection::agreed::Agreed;
use crate::connection::client::{Client, Route};
use crate::connection::error::{Error, OperationError};
use crate::connection::one_cloud::OneCloud;
use crate::register::plan::Edit;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tercet_api::objects::Object;
use tercet_api::pricing::{PricingProposal, PricingProposals};
use tercet_core::billing::pricing::{ADJUSTMENT, Action, AdjustmentSpec, DECISION, Step, Verdict, topic};
use tercet_core::billing::{CUSTOMER, CustomerSpec, Day};
use tercet_core::declared::ObjectId;
use tercet_core::quote::{Command, shown};

/// A verdict that is ready to be signed.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Decision {
    /// The name of the customer that the proposal is about.
    pub customer: String,
    /// The proposal, as a quorum of clouds made it.
    pub proposal: PricingProposal,
    /// The objects to write in one change. The last one records the verdict.
    pub updates: Vec<Update>,
}

/// The next version of an object.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Update {
    /// The kind and name of the object to write.
    pub id: ObjectId,
    /// The version that this update replaces.
    pub before: Option<Object>,
    /// The whole new spec, not only the fields that change.
    pub spec: Value,
}

impl Update {
    /// An update from the stored version to `spec`. `before` is `None` if the object never existed.
    pub fn new(id: ObjectId, before: Option<Object>, spec: &impl Serialize) -> Self {
        Self { id, before, spec: json!(spec) }
    }

    /// Adds a step to a customer's adjustment, on the first day that is possible.
    pub fn reprice(
        customer: &str,
        stored: Option<Object>,
        factor_ppm: u32,
        tomorrow: Day,
    ) -> Result<Self, OperationError> {
        let spec: AdjustmentSpec = spec_or_default(stored.as_ref())?;
        let from = spec.steps.last().map_or(tomorrow, |last| last.from.max(tomorrow));
        Ok(Self::new(ObjectId::new(ADJUSTMENT, customer), stored, &spec.with(Step::new(from, factor_ppm, false))))
    }
}

#[doc(hidden)]
impl Client {
    /// Plans a verdict on the proposal `id`, or on `CUSTOMER.TOPIC`. A whole id is refused if the proposal has changed since.
    /// Every cloud is asked whatever the route, because a quorum must make the same proposal.
    pub async fn plan_decision(&self, route: &Route, id: &str, verdict: Verdict) -> Result<Decision, OperationError> {
        let id = id.trim().to_lowercase();
        let (customer, topic) = parse(&id).ok_or_else(|| {
            Error::Invalid(format!(
                "{} is not a proposal; `tercet pricing proposals` lists ids like code.tier",
                shown(&id)
            ))
        })?;
        // The objects are read first: if one changes after that, the register refuses the decision.
        let adjustment = self.agreed_object(&ObjectId::new(ADJUSTMENT, customer)).await?.map(Agreed::into_inner);
        let declared = self.agreed_object(&ObjectId::new(CUSTOMER, customer)).await?.map(Agreed::into_inner);
        let read = |cloud: OneCloud| async move { cloud.pricing_proposals(Some(customer), None).await };
        let part = |all: &PricingProposals| {
            let mut proposals = all.customers.iter().flat_map(|it| &it.proposals);
            let found = proposals.find(|it| it.topic == topic).map(|it| (it.clone(), all.tomorrow, all.snapshot));
            Some(found.ok_or_else(|| all.unavailable.clone()))
        };
        let (found, _) = self.quorum_by(&format!("the proposal {customer}.{topic}"), read, part).await?;
        let (proposal, tomorrow, snapshot) = found.into_inner().map_err(|unavailable| {
            let why = unavailable
                .unwrap_or_else(|| format!("see `{}`", Command::new("tercet pricing proposals").arg(customer)));
            OperationError::Refused(format!("there is no proposal {customer}.{topic}; {why}"))
        })?;
        if id != proposal.id && id != format!("{customer}.{topic}") {
            let message = format!("the proposal has changed; it is now {}: {}", proposal.id, proposal.change);
            return Err(OperationError::Refused(message));
        }
        let mut updates = match (&proposal.action, verdict) {
            (Action::Factor { factor_ppm, .. }, Verdict::Approved) => {
                vec![Update::reprice(customer, adjustment, *factor_ppm, tomorrow)?]
            }
            (action, Verdict::Approved) => {
                let mut spec: CustomerSpec = spec_or_default(declared.as_ref())?;
                action.apply(&mut spec);
                vec![Update::new(ObjectId::new(CUSTOMER, customer), declared, &spec)]
            }
            _ => Vec::new(),
        };
        let spec =
            json!({ "verdict": verdict, "change": proposal.change, "reason": proposal.reason, "snapshot": snapshot });
        updates.push(self.decision_record(route, customer, topic, &spec).await?);
        Ok(Decision { customer: customer.into(), proposal, updates })
    }

    /// Builds the update that records a decision. It is a new version even if its spec is unchanged, because a
    /// rejection lasts from the time of its version.
    pub async fn decision_record(
        &self,
        _route: &Route,
        customer: &str,
        topic: &str,
        spec: &Value,
    ) -> Result<Update, Error> {
        let id = ObjectId::new(DECISION, format!("{customer}.{topic}"));
        let stored = self.agreed_object(&id).await?.map(Agreed::into_inner);
        Ok(Update::new(id, stored, spec))
    }

    /// Converts an update into an edit that can be signed. Fails unless a quorum of clouds still has the version that
    /// the update was computed from.
    pub async fn edit_of(&self, Update { id, before, spec }: Update) -> Result<Edit, OperationError> {
        let stored = self.agreed_object(&id).await?;
        if stored.as_deref() != before.as_ref() {
            return Err(OperationError::Refused(format!("{id} has changed meanwhile; try again")));
        }
        Ok(Edit::new(id, stored, spec.as_object().cloned()))
    }
}

/// An object's spec, or the default where there is no such object.
pub fn spec_or_default<T: DeserializeOwned + Default>(object: Option<&Object>) -> Result<T, OperationError> {
    let spec = object.and_then(|object| object.spec.clone()).map(serde_json::from_value).transpose();
    spec.map(Option::unwrap_or_default)
        .map_err(|error| OperationError::Failed(format!("cannot read a stored object: {error}; upgrade tercet")))
}

/// Splits a proposal id into customer and topic. A customer's name may contain dots.
fn parse(id: &str) -> Option<(&str, &str)> {
    let ids = [Some(id), id.rsplit_once('.').map(|(without_hash, _)| without_hash)];
    ids.into_iter().flatten().filter_map(|id| id.rsplit_once('.')).find(|(_, it)| topic::ALL.contains(it))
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
