//! One service: its replicas and rollout, with tabs for its SLOs, versions and logs.

use super::{diversity, logs, replica_tone, score, slo, versions};
use crate::prelude::*;
use serde_json::json;
use tercet_api::rollouts::{Rollout, RolloutState};
use tercet_api::services::{Compliance, ServiceDetails};
use tercet_core::services::ReplicaStatus;
use tercet_core::services::rollout::Stage;

const TABS: [(&str, &str); 4] =
    [("replicas", "Replicas"), ("slo", "SLO budgets"), ("versions", "Versions"), ("logs", "Logs")];

pub fn call(id: &str, end: &[&str]) -> Result<Call, Failure> {
    let parts = id.split_once('/').filter(|(tenant, service)| !tenant.is_empty() && !service.is_empty());
    let (tenant, service) = parts.ok_or_else(|| Failure::invalid("name the service as TENANT/NAME"))?;
    Ok(Call::get(&[&["v1", "tenants", tenant, "services", service], end].concat()))
}

pub async fn page(view: &View, id: &str) -> Result<Page, Failure> {
    let declared = |it: &ServiceDetails| {
        let devices = Vec::from_iter(it.summary.devices.iter().map(|replica| &replica.device));
        json!([it.summary.guarantees, it.definition, devices])
    };
    let progress = |it: &Rollout| (it.wanted_version, it.stable_version, it.state.as_str());
    let (service, its_rollout) = (format!("service {id}"), format!("the rollout of {id}"));
    let (each, details, rollout, compliance) = futures::join!(
        view.get::<ServiceDetails>(call(id, &[])?),
        view.agreed_in_part(&service, call(id, &[])?, declared),
        view.agreed_in_part(&its_rollout, call(id, &["rollout"])?, progress),
        view.get::<Compliance>(call(id, &["compliance"])?),
    );
    view.compare(&format!("the devices of {id}"), &each, |it| {
        Vec::from_iter(it.summary.devices.iter().map(|replica| replica.device.as_str())).join(", ")
    });
    let (details, rollout, compliance) = (details?, rollout?, compliance.best()?);
    let tab = TABS.iter().map(|(key, _)| *key).find(|key| view.param("tab") == Some(key)).unwrap_or(TABS[0].0);
    let content = match tab {
        "slo" => slo::section(view, id, &compliance).await?,
        "versions" => versions::section(view, id, &rollout).await?,
        "logs" => logs::section(view, id).await?,
        _ => html! { (replicas(&details, &rollout)) (diversity::section(view, &details, &compliance)) },
    };
    let service = &details.summary;
    let running = service.devices.iter().filter(|replica| replica.state == "runs").count();
    let majority = if service.has_quorum { "a majority runs" } else { "no majority is known to run" };
    let uptime = compliance.windows.last().and_then(|month| month.uptime_ppm);
    let here = Href::to("services").with("name", id);
    let body = html! {
        @for alert in &service.alerts { (notice(Tone::Warn, html! { (severity(alert.severity)) " " (reported(&alert.says)) })) }
        (stats([
            stat("Replicas running", format!("{running} of {}", service.guarantees.replicas), majority),
            stat("Declared version", number(rollout.wanted_version), rollout.stable_version.map_or("none has worked yet".into(), |stable| format!("version {stable} is stable"))),
            stat("Uptime, 30 days", uptime.map_or("–".into(), slo::ppm), format!("the target is {}", slo::ppm(service.guarantees.uptime_ppm.into()))),
            stat("Diversity", score(service.judgement.score.total), format!("{:+.2} in 30 days", compliance.trend as f64 / 1000.0)),
        ]))
        (tabs(TABS.map(|(key, label)| (label, here.clone().with("tab", key), key == tab))))
        (content)
    };
    let lead =
        format!("Tier {}, {}", details.definition.tier, details.definition.image.as_deref().unwrap_or("no image"));
    let rollback = html! { @if rollout.wanted_version > 1 { (view.action("rollback", &[("name", id)], "Roll back")) } };
    let page = Page::new(id, body).parent("Services", "services").lead(lead).actions(rollback);
    // Logs come from the devices, and only when somebody asks.
    Ok(if tab == "logs" { page.still() } else { page })
}

fn replicas(details: &ServiceDetails, rollout: &Rollout) -> Html {
    let tone = match rollout.state {
        RolloutState::Complete => Tone::Ok,
        RolloutState::Reverting | RolloutState::Reverted => Tone::Warn,
        RolloutState::Failed => Tone::Bad,
        _ => Tone::Info,
    };
    let progress =
        html! { .row { (badge(tone, rollout.state.as_str())) span.muted.small { (text(rollout.summary())) } } };
    let service = &details.summary;
    let mut all =
        Vec::from_iter(service.devices.iter().map(|it| (it, false)).chain(service.joining.iter().map(|it| (it, true))));
    if all.is_empty() {
        return card_with("Replicas", progress, none("The clouds have not chosen its devices yet."));
    }
    all.sort_by_key(|(replica, _)| !super::is_lost(&replica.state));
    let rows = html! {
        @for (replica, is_joining) in all {
            @let (tone, state) = replica_tone(&replica.state);
            @let status = details.replicas.get(&replica.device);
            @let planned = rollout.replicas.iter().find(|it| it.device == replica.device);
            tr {
                td { (name(replica.device.as_str())) @if is_joining { " " (badge(Tone::Info, "joining")) } }
                td { (badge(tone, state)) @if status.is_some_and(ReplicaStatus::is_out_of_sync) { " " (badge(Tone::Warn, "out of sync")) } }
                td { (text(replica.facts.cloud.as_str())) }
                td.num { (status.map(|it| it.version).or(planned.map(|it| it.version)).map_or("–".into(), number)) }
                td.num { (status.map_or("–".into(), |it| number(it.restarts.into()))) }
                td.prose {
                    @if let Some(planned) = planned.filter(|it| it.is_outdated || it.stage != Stage::Serving) { div { (text(planned.activity())) } }
                    @if let Some(error) = status.and_then(|it| it.error.as_deref()).or(replica.state.strip_prefix("does not run: ")) { div { (text(error)) } }
                    @if status.is_some_and(|it| it.oom_killed) { div { "It ran out of memory." } }
                    @if replica.state == "dead" { "No heartbeat. Check that " code { "tercet device run" } " runs there." }
                }
            }
        }
    };
    card_with(
        "Replicas",
        progress,
        table("Replicas", &["Device", "State", "Cloud", ">Version", ">Restarts", "Details"], rows),
    )
}
