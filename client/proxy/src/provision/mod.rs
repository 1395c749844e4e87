//! `provision_sla_service`: declares devices, a service and its placement in one change. The placement is chosen here, with the clouds' own
//! planner, because the clouds would choose from the whole fleet. They validate it like any other.

mod devices;

use crate::cluster::{Cluster, Proof};
use crate::error::Failure;
use crate::plan::{ATTEMPTS, Mode, Step, Wanted};
use crate::request::{Body, Search};
use axum::Router;
use axum::extract::State;
use axum::response::Response;
use axum::routing::post;
use devices::Available;
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tercet::Agreed;
use tercet_api::kinds::Spec;
use tercet_api::objects::Object;
use tercet_core::declared::ObjectId;
use tercet_core::ids::CloudId;
use tercet_core::rejection::Code;
use tercet_core::services::kind::{DEVICE, NETWORK, PLACEMENT, SERVICE, SURVEY, TIER};
use tercet_core::services::{Availability, CloudLoss, DeviceId, Evidence, Fleet, Observed, Planner, Standard};
use tokio::time::{Instant, sleep};
use utoipa::{IntoParams, OpenApi, ToSchema};

const SURVEY_POLL: Duration = Duration::from_secs(1);
const SURVEY_WAIT: Duration = Duration::from_secs(10);

#[derive(OpenApi)]
#[openapi(paths(provision))]
pub struct Described;

pub fn routes() -> Router<Arc<Cluster>> {
    Router::new().route("/v1/provision_sla_service", post(provision))
}

#[derive(Debug, Deserialize, ToSchema)]
#[schema(as = Provision)]
#[serde(deny_unknown_fields)]
struct Request {
    service_id: String,
    tier: String,
    /// Without it, every device of the fleet is available.
    available_devices: Option<Vec<Available>>,
    service_config: Option<Config>,
}

#[derive(Debug, Default, Clone, Deserialize, ToSchema)]
#[schema(as = ServiceConfig)]
struct Config {
    workload_type: Option<String>,
    /// `declared` accepts a weaker tier that counts declared facts, if the verified ones do not suffice.
    #[schema(value_type = Option<String>)]
    evidence: Option<Evidence>,
    /// Fields of the service, such as `compliance_requirements` and `image`.
    #[serde(flatten)]
    #[schema(value_type = BTreeMap<String, Value>)]
    fields: Spec,
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct PlanSearch {
    #[serde(default)]
    plan: bool,
}

/// Declares devices and places a service.
#[utoipa::path(
    post, path = "/v1/provision_sla_service",
    params(PlanSearch),
    request_body = Request,
    responses((status = 200, body = BTreeMap<String, Value>)),
)]
async fn provision(
    State(cluster): State<Arc<Cluster>>,
    Search(PlanSearch { plan }): Search<PlanSearch>,
    body: Body,
) -> Result<Response, Failure> {
    let request: Request = body.parse()?;
    let workload = request.service_config.as_ref().and_then(|config| config.workload_type.as_ref());
    let why =
        workload.map_or("provisioned".to_owned(), |workload| format!("provisioned for the workload type {workload}"));
    let mut attempt = 1;
    loop {
        let (draft, mut answer) = Draft::of(&cluster, &request).await?;
        let Some(Draft { mut steps, unsurveyed, .. }) = draft else { return Ok(Proof::No.json(answer)) };
        // The clouds check a placement against their own surveys, which they make only of declared devices.
        if !unsurveyed.is_empty() {
            steps.retain(|step| if plan { step.kind != PLACEMENT } else { step.kind == DEVICE });
        }
        if !unsurveyed.is_empty() && !plan {
            if attempt > ATTEMPTS {
                let why = format!(
                    "the devices are declared, but the clouds have not surveyed {} yet; repeat the request",
                    unsurveyed[0]
                );
                return Err(Failure::new(Code::OutcomeUnknown, why));
            }
            attempt += 1;
            match cluster.change(steps, &why, Mode::default()).await {
                Err(failure) if !failure.is(Code::ChangeConflict) => return Err(failure),
                _ => wait_for_surveys(&cluster, &unsurveyed).await?,
            }
            continue;
        }
        match cluster.change(steps, &why, Mode { is_plan: plan, accepts_loss: plan }).await {
            Err(failure) if failure.is(Code::ChangeConflict) && attempt < ATTEMPTS => attempt += 1,
            applied => {
                answer.extend(json!(applied?).as_object().cloned().unwrap_or_default());
                return Ok(if plan { Proof::No } else { Proof::Quorum }.json(answer));
            }
        }
    }
}

async fn wait_for_surveys(cluster: &Cluster, devices: &[DeviceId]) -> Result<(), Failure> {
    let (ids, deadline) =
        (Vec::from_iter(devices.iter().map(|it| ObjectId::new(SURVEY, it.as_str()))), Instant::now() + SURVEY_WAIT);
    loop {
        sleep(SURVEY_POLL).await;
        let is_surveyed = |survey: &Option<Agreed<Object>>| survey.as_ref().is_some_and(|it| it.spec.is_some());
        if cluster.objects(&ids).await?.iter().all(is_surveyed) || Instant::now() >= deadline {
            return Ok(());
        }
    }
}

/// The fleet as it will be, and the steps that lead there.
struct Draft {
    fleet: Fleet,
    steps: Vec<Step>,
    notes: Vec<String>,
    /// The chosen devices whose facts follow from their addresses, and are not in the register yet.
    unsurveyed: Vec<DeviceId>,
}

impl Draft {
    /// The draft, or `None` if no placement meets the tier, and the answer.
    async fn of(cluster: &Cluster, request: &Request) -> Result<(Option<Self>, Spec), Failure> {
        let service = cluster.object_id(SERVICE, &devices::name(&request.service_id))?;
        let (tier, config) = (request.tier.trim().to_lowercase(), request.service_config.clone().unwrap_or_default());
        if config.fields.keys().any(|name| name.eq_ignore_ascii_case("tier")) {
            return Err(Failure::invalid("\"tier\" belongs beside service_config, not inside it"));
        }
        let available = request.available_devices.as_deref().unwrap_or_default();
        let ids: Vec<ObjectId> = available.iter().map(|it| ObjectId::new(DEVICE, devices::name(&it.id))).collect();
        let stored = cluster.objects(&ids).await?;
        let placement = ObjectId::new(PLACEMENT, &service.name);
        let (stored_service, stored_placement) = (cluster.object(&service).await?, cluster.object(&placement).await?);
        let stored_tier = cluster.object(&cluster.object_id(TIER, &tier)?).await?;

        let mut draft =
            Self { fleet: fleet(cluster).await?, steps: Vec::new(), notes: Vec::new(), unsurveyed: Vec::new() };
        // The changes replace these versions, which the lists may be later than.
        for object in stored.iter().chain([&stored_tier, &stored_service, &stored_placement]).flatten() {
            draft.learn(&ObjectId::new(&object.kind, &object.name), object.spec.as_ref())?;
        }
        let mut clouds = cluster.clouds();
        clouds.sort();
        let has_facts = draft.add_devices(available, &ids, &stored, &clouds)?;
        let networks = cluster.client.agreed_objects(NETWORK, false).await?.into_iter().map(Agreed::into_inner);
        let networks: BTreeMap<_, _> =
            networks.filter_map(|it| Some((it.name, serde_json::from_value(it.spec?).ok()?))).collect();
        draft.unsurveyed = draft.fleet.survey_networks(&networks).map_err(Failure::invalid)?;
        let is_offered =
            |device: &DeviceId| request.available_devices.is_none() || ids.iter().any(|id| id.name == device.as_str());
        let mut unusable: BTreeSet<DeviceId> =
            draft.fleet.devices.keys().filter(|it| !is_offered(it)).cloned().collect();
        unusable.extend(draft.fleet.drained.iter().cloned());

        let had_tier = draft.fleet.services.get(&service.name).is_some_and(|it| it.tier == tier);
        let needs_proof = Standard::named(&tier).is_some_and(|it| it.tier().evidence == Evidence::Verified);
        let may_count_declared = needs_proof && has_facts && !had_tier;
        let with_tier =
            |tier: &str| Spec::from_iter(config.fields.clone().into_iter().chain([("tier".into(), json!(tier))]));
        let before_service = draft.steps.len();
        draft.put(&service, with_tier(&tier), stored_service.as_ref())?;
        let mut placed = draft.place(&service.name, &unusable)?;
        if let Err(why) = &mut placed
            && may_count_declared
            && config.evidence.is_none()
        {
            *why += &format!(
                "; {tier} counts only verified facts. With \"evidence\": \"declared\" in service_config, the service gets the \
                 weaker tier {tier}-declared, which counts declared ones"
            );
        } else if placed.is_err() && may_count_declared && config.evidence == Some(Evidence::Declared) {
            // The weaker promise gets a name of its own, so that nothing shows it as the built-in tier.
            let own = ObjectId::new(TIER, format!("{tier}-declared"));
            let stored = cluster.object(&own).await?;
            draft.steps.truncate(before_service);
            draft.put(&own, spec(json!({ "like": tier, "evidence": "declared" })), stored.as_ref())?;
            draft.put(&service, with_tier(&own.name), stored_service.as_ref())?;
            draft.notes.push(format!(
                "{tier} counts only verified facts, so the tier is {}, which counts declared ones",
                own.name
            ));
            placed = draft.place(&service.name, &unusable)?;
        }
        if let Ok(devices) = &placed {
            draft.unsurveyed.retain(|device| devices.contains(device));
            draft.put(&placement, spec(json!({ "devices": devices })), stored_placement.as_ref())?;
        }
        let mut answer = draft.answer(&service.name, &placed, available)?;
        answer.insert("workload_type".into(), json!(config.workload_type));
        Ok((placed.is_ok().then_some(draft), answer))
    }

    /// Returns whether any device comes with facts.
    fn add_devices(
        &mut self,
        available: &[Available],
        ids: &[ObjectId],
        stored: &[Option<Agreed<Object>>],
        clouds: &[CloudId],
    ) -> Result<bool, Failure> {
        let (mut has_facts, mut assigned) = (false, Vec::new());
        for (at, ((device, id), stored)) in available.iter().zip(ids).zip(stored).enumerate() {
            let mut fields = device.fields(stored.as_deref(), &mut self.notes)?;
            has_facts |= fields.contains_key("declared");
            if let Some(cloud) = &device.cloud {
                fields.insert("cloud".into(), json!(cloud));
            } else if stored.as_ref().is_none_or(|it| it.spec.is_none()) {
                let cloud = &clouds[at % clouds.len()];
                assigned.push(format!("{} to {cloud}", id.name));
                fields.insert("cloud".into(), json!(cloud));
            }
            self.put(id, fields, stored.as_ref())?;
        }
        if !assigned.is_empty() {
            self.notes.push(format!("new devices without a \"cloud\" are assigned in turn: {}", assigned.join(", ")));
        }
        Ok(has_facts)
    }

    fn put(&mut self, id: &ObjectId, fields: Spec, stored: Option<&Agreed<Object>>) -> Result<(), Failure> {
        let step = Step::new(&Wanted { id: id.clone(), fields: Some(fields), version: None }, stored)?;
        let spec = step.as_ref().map(|step| json!(step.after)).or_else(|| stored?.spec.clone());
        self.steps.extend(step);
        self.learn(id, spec.as_ref())
    }

    fn learn(&mut self, id: &ObjectId, spec: Option<&Value>) -> Result<(), Failure> {
        let json = spec.map(Value::to_string);
        self.fleet.put(id, json.as_deref().map(str::as_bytes)).map_err(|why| Failure::invalid(format!("{id}: {why}")))
    }

    /// The devices, or why there are none. A placement that still meets the tier stays, so a retry moves nothing.
    fn place(&self, service: &str, unusable: &BTreeSet<DeviceId>) -> Result<Placed, Failure> {
        let fleet = &self.fleet;
        let requirements = fleet.requirements_of(service).map_err(Failure::invalid)?;
        let current = fleet.placements.get(service).cloned().unwrap_or_default();
        if current.is_disjoint(unusable) && requirements.are_met_by(&fleet.named(&current)) {
            return Ok(Ok(current));
        }
        let availability = Availability::new(unusable.clone(), BTreeSet::new());
        let best = Planner::new(fleet, &availability).best(service, &Observed::default());
        let best = best.ok_or_else(|| Failure::new(Code::Internal, "the planner does not know the service"))?;
        Ok(best.map(|placement| placement.devices.into_iter().collect()).map_err(|why| why.to_string()))
    }

    /// The fields of a node's answer to `provision_sla_service`, with the devices in the caller's spelling.
    fn answer(&self, service: &str, placed: &Placed, available: &[Available]) -> Result<Spec, Failure> {
        let (fleet, declared) = (&self.fleet, &self.fleet.services[service]);
        let devices = fleet.named(placed.iter().flatten());
        let tier = fleet.tier_of(service).map_err(Failure::invalid)?;
        let judgement = fleet.requirements_of(service).map_err(Failure::invalid)?.judge(&devices);
        let spelled = |device: &DeviceId| {
            let given = available.iter().find(|it| devices::name(&it.id) == device.as_str());
            given.map_or_else(|| device.to_string(), |it| it.id.clone())
        };
        Ok(spec(json!({
            "success": placed.is_ok(),
            "service_id": service,
            "tier": declared.tier,
            "allocated_devices": devices.iter().map(|device| spelled(&device.id)).collect::<Vec<_>>(),
            "diversity_score": f64::from(judgement.score.total) / 1000.0,
            "guarantees": tier,
            "pricing_multiplier": f64::from(tier.price_milli) / 1000.0,
            "rests_on": judgement.rests_on.filter(|_| placed.is_ok()),
            "test_root": devices.iter().any(|device| fleet.has_test_root(&device.id)),
            "cloud_losses": CloudLoss::of(&devices),
            "reason": placed.as_ref().err(),
            "notes": self.notes,
        })))
    }
}

type Placed = Result<BTreeSet<DeviceId>, String>;

async fn fleet(cluster: &Cluster) -> Result<Fleet, Failure> {
    let mut fleet = Fleet::default();
    for kind in Fleet::KINDS {
        for object in cluster.client.agreed_objects(kind, false).await? {
            let Object { kind, name, spec, .. } = object.into_inner();
            let (id, json) = (ObjectId::new(kind, name), spec.map(|spec| spec.to_string()));
            let unreadable = |why| Failure::new(Code::Internal, format!("cannot read {id}: {why}; upgrade tercet"));
            fleet.put(&id, json.as_deref().map(str::as_bytes)).map_err(unreadable)?;
        }
    }
    Ok(fleet)
}

fn spec(object: Value) -> Spec {
    if let Value::Object(members) = object { members } else { Spec::new() }
}
