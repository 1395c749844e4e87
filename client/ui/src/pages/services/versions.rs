//! A service's declared versions, and the rollback to one of them.

use crate::prelude::*;
use tercet::plan::spec_of;
use tercet_api::rollouts::Rollout;
use tercet_core::services::kind::SERVICE;

pub async fn section(view: &View, id: &str, rollout: &Rollout) -> Result<Html, Failure> {
    let history = view.history(SERVICE, id, ROWS).await?;
    let rows = html! {
        @for version in &history {
            @let is_declared = version.version == rollout.wanted_version;
            tr {
                td {
                    (version.version)
                    @if is_declared { " " (badge(Tone::Info, "declared")) }
                    @if is_declared && rollout.reason.is_some() { " " (badge(Tone::Bad, "failed")) }
                    @if rollout.stable_version == Some(version.version) { " " (badge(Tone::Ok, "stable")) }
                }
                td { (name(version.spec.as_ref().map_or("deleted", |spec| spec["image"].as_str().unwrap_or("no image")))) }
                td.nowrap { (view.ago(version.time)) }
                td { (name(version.by.as_ref().map_or("root keys", |by| by.as_str()))) }
                td.prose { (text(version.why.as_deref().unwrap_or_default())) }
                td {
                    @if !is_declared && version.spec.is_some() {
                        (view.action("rollback", &[("name", id), ("to", &version.version.to_string())], "Roll back"))
                    }
                }
            }
        }
    };
    Ok(card("Versions", table("Versions", &["Version", "Image", "When", "By", "Reason", ""], rows)))
}

/// Without `to`, the version before the latest.
pub async fn plan_rollback(view: &View) -> Result<Plan, Failure> {
    let id = ObjectId::new(SERVICE, view.required("name")?);
    let latest = view.client().agreed_object(&id).await?;
    let latest = latest.ok_or_else(|| Failure::not_found(format!("there is no {id}")))?;
    let to = view.parsed::<u64>("to")?.unwrap_or(latest.version - 1);
    let spec = spec_of(view.client().agreed_version(&id, to).await?.as_deref());
    let spec = spec.ok_or_else(|| {
        Failure::invalid(format!("{id} has no version {to} to return to; it is at version {}", latest.version))
    })?;
    if spec_of(Some(&latest)).as_ref() == Some(&spec) {
        return Err(Failure::invalid(format!("{id} is already declared as in version {to}")));
    }
    let note = html! {
        p { "Version " (to) " is declared again as version " (latest.version + 1) ", and rolled out like any other update." }
    };
    let (title, back) = (format!("Roll back {} to version {to}", id.name), Href::to("services").with("name", &id.name));
    let edit = Edit::new(id, Some(latest), Some(spec));
    Ok(Plan::change(view, title, "Roll back", vec![edit]).await?.note(note).back(back))
}
