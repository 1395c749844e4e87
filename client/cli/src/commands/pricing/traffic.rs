//! The traffic shift that a declared scenario suggests, as a proposal named `SCENARIO.traffic`. It is worked out here, by the what-if
//! analysis, and approved, rejected and taken back like a proposal for a customer.

use crate::declared::Cluster;
use crate::exit::{Failure, REFUSED};
use serde::Serialize;
use serde_json::json;
use tercet::client::Route;
use tercet::pricing::Update;
use tercet::what_if::{self, Objects};
use tercet::{Agreed, Client, Error};
use tercet_api::objects::{MAX_OBJECTS, Object};
use tercet_api::pricing::{PricingEntry, PricingProposals};
use tercet_core::billing::Day;
use tercet_core::billing::economics::{SCENARIO, ScenarioSpec};
use tercet_core::billing::pricing::{DECISION, DecisionSpec, Verdict, WINDOW_DAYS, topic};
use tercet_core::declared::ObjectId;
use tercet_core::traffic::{ENDPOINT, ROUTE};
use tercet_core::wire::sha256;
use tercet_economics::{Assumptions, Shift};

/// The length limit for the description of a shift, because a decision holds at most 1,024 bytes of text.
const MAX_CHANGE_CHARS: usize = 250;

#[derive(Debug, Clone, Serialize)]
pub struct Proposal {
    pub id: String,
    pub scenario: String,
    pub change: String,
    pub shifts: Vec<Shift>,
}

/// The scenario in `SCENARIO.traffic` or `SCENARIO.traffic.HASH`. A customer's name may have dots, but ends in another topic.
pub fn scenario_of(id: &str) -> Option<&str> {
    let (scenario, rest) = id.split_once('.')?;
    let (name, hash) = rest.split_once('.').unwrap_or((rest, ""));
    (name == topic::TRAFFIC && hash.bytes().all(|byte| byte.is_ascii_hexdigit())).then_some(scenario)
}

fn decision(scenario: &str) -> ObjectId {
    ObjectId::new(DECISION, format!("{scenario}.{}", topic::TRAFFIC))
}

/// Returns the traffic shifts that the declared scenarios suggest, based on the latest month in which an assessed
/// customer has usage.
pub async fn proposals(client: &Client, route: &Route, assessed: &PricingProposals) -> Result<Vec<Proposal>, Failure> {
    let month = assessed.customers.iter().filter_map(|it| Some(it.usage.as_ref()?.to.month())).max();
    if month.is_none() || client.objects(route, Some(SCENARIO), false).await?.objects.is_empty() {
        return Ok(Vec::new());
    }
    let (objects, mut found) = (Objects::of_cluster(client, route).await?, Vec::new());
    let mut assumptions = Assumptions::new(assessed.tomorrow);
    assumptions.sampling.draws = 0;
    for (scenario, spec) in objects.of::<ScenarioSpec>(SCENARIO)? {
        let latest = client.object(route, &decision(&scenario)).await?.and_then(entry);
        let is_recent = |it: &PricingEntry| i64::from(Day::of(it.time).0) + WINDOW_DAYS >= assessed.tomorrow.0.into();
        // An approved shift is not proposed again either, or each approval would halve the weight once more.
        if latest.as_ref().is_some_and(is_recent) {
            continue;
        }
        let books = what_if::of_cluster(client, route, &objects, month, &spec).await?;
        // A scenario that matches none of this month's usage suggests nothing.
        let Ok(analysis) = tercet_economics::analyse(&books, &spec, &assumptions, &mut |_| {}) else { continue };
        let (change, shifts) = (analysis.changes.routing.join(" "), analysis.changes.shifts);
        let hash = hex::encode(&sha256(json!(shifts).to_string().as_bytes()).0[..3]);
        let id = format!("{}.{hash}", decision(&scenario).name);
        found.extend((!shifts.is_empty()).then_some(Proposal { id, scenario, change, shifts }));
    }
    Ok(found)
}

/// The objects to write for a verdict. Two clouds must suggest the same shift.
pub async fn decide(cluster: &Cluster<'_>, id: &str, scenario: &str, verdict: Verdict) -> Result<Vec<Update>, Failure> {
    let (client, name) = (&cluster.client, decision(scenario).name);
    let read = |route| async move {
        let assessed = client.all_pricing_proposals(&route, None).await?;
        let all = proposals(client, &route, &assessed).await.map_err(|failure| Error::Invalid(failure.message))?;
        Ok(all.into_iter().find(|it| it.scenario == scenario))
    };
    let part = |found: &Option<Proposal>| Some(found.as_ref().map(|it| (it.id.clone(), it.shifts.clone())));
    let refuse = |why: String| Failure::new(REFUSED, why);
    let proposal = client.agreed_by(&format!("the proposal {name}"), read, part).await?.1;
    let proposal =
        proposal.ok_or_else(|| refuse(format!("there is no proposal {name}; see `tercet pricing proposals`")))?;
    if id != proposal.id && id != name {
        return Err(refuse(format!("the proposal has changed; it is now {}: {}", proposal.id, proposal.change)));
    }
    let mut updates = Vec::new();
    for shift in proposal.shifts.into_iter().filter(|_| verdict == Verdict::Approved) {
        let (id, field, value) = match shift {
            Shift::Weight { endpoint, weight } => (ObjectId::new(ENDPOINT, endpoint), "weight", json!(weight)),
            Shift::Adaptive { route } => (ObjectId::new(ROUTE, route), "policy", json!("adaptive")),
        };
        let stored = cluster.object(&id).await?.map(Agreed::into_inner);
        let mut spec = stored.as_ref().and_then(|it| it.spec.clone()).unwrap_or_else(|| json!({}));
        spec[field] = value;
        updates.push(Update::new(id, stored, &spec));
    }
    let change = String::from_iter(proposal.change.chars().take(MAX_CHANGE_CHARS));
    let record = json!({ "verdict": verdict, "change": change, "reason": format!("scenario {scenario}") });
    updates.push(client.decision_record(&cluster.globals.reading(), scenario, topic::TRAFFIC, &record).await?);
    Ok(updates)
}

/// The decisions on one scenario's shift. A rollback acts on them, so two clouds must agree.
pub async fn history(client: &Client, scenario: &str) -> Result<Vec<PricingEntry>, Failure> {
    let id = decision(scenario);
    if !client.agreed_objects(DECISION, false).await?.iter().any(|object| object.name == id.name) {
        return Ok(Vec::new());
    }
    Ok(client.agreed_history(&id, MAX_OBJECTS).await?.into_inner().into_iter().filter_map(entry).collect())
}

/// The decisions on all shifts, as one cloud shows them.
pub async fn all_history(client: &Client, route: &Route) -> Result<Vec<PricingEntry>, Failure> {
    let (decisions, mut entries) = (client.objects(route, Some(DECISION), false).await?.objects, Vec::new());
    for scenario in decisions.iter().filter_map(|object| scenario_of(&object.name)) {
        let versions = client.object_history(route, &decision(scenario), MAX_OBJECTS).await?;
        entries.extend(versions.into_iter().filter_map(entry));
    }
    Ok(entries)
}

/// The endpoints and routes that may be part of a decision.
pub async fn touched_since(client: &Client, decision: &PricingEntry) -> Result<Vec<ObjectId>, Failure> {
    let all = [client.agreed_objects(ENDPOINT, false).await?, client.agreed_objects(ROUTE, false).await?].concat();
    Ok(all.iter().filter(|it| it.time >= decision.time).map(|it| ObjectId::new(&it.kind, &it.name)).collect())
}

fn entry(object: Object) -> Option<PricingEntry> {
    let spec: DecisionSpec = serde_json::from_value(object.spec?).ok()?;
    Some(PricingEntry {
        id: object.change,
        customer: scenario_of(&object.name)?.into(),
        topic: topic::TRAFFIC.into(),
        verdict: spec.verdict.as_str().into(),
        change: spec.change,
        reason: Some(spec.reason),
        from: None,
        previous_ppm: None,
        time: object.time,
        by: object.by.map(|by| by.to_string()),
        why: object.why,
    })
}
