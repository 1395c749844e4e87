//! The periodic jobs among the roles: their last result and their last success.

use super::Role;
use crate::prelude::*;
use futures::future::join_all;
use std::collections::BTreeSet;
use std::time::Duration;
use tercet::leases::Holder;
use tercet_api::jobs::{Job, Outcome, PERIODS};
use tercet_api::values::Values;

/// Each tenant's jobs take a request of their own.
const MAX_TENANTS: usize = 64;
/// The records need a quorum, and the roles are also shown without one.
const WAIT: Duration = Duration::from_millis(700);

/// Gives each role that runs a periodic job its record.
pub async fn attach(view: &View, roles: &mut [Role<'_>]) {
    let tenants = BTreeSet::from_iter(roles.iter().map(|role| role.listed.summary.tenant.to_string()));
    let mut reading = Vec::new();
    for tenant in tenants.into_iter().take(MAX_TENANTS) {
        reading.push(async move {
            let call = Call::get(&["v1", "tenants", &tenant, "values"]).query("prefix", PERIODS);
            let read = view.agreed("the periodic jobs", call, |it: &Values| it.values.clone());
            let values = tokio::time::timeout(WAIT, read).await.ok().and_then(Result::ok);
            (tenant, values.unwrap_or_default())
        });
    }
    for (tenant, values) in join_all(reading).await {
        for value in values {
            let id = format!("{tenant}/{}", value.name.strip_prefix(PERIODS).unwrap_or_default());
            if let Some(role) = roles.iter_mut().find(|role| role.id == id) {
                role.job = Job::parse(&value.text);
            }
        }
    }
}

fn outcome(role: &Role, job: &Job) -> Outcome {
    let is_known = matches!(role.holder, Holder::Held(..) | Holder::Vacant);
    job.outcome(is_known.then(|| role.holder().map(|(holder, _)| holder)))
}

/// The table of the jobs among these roles, or nothing.
pub fn card_of(view: &View, roles: &[Role<'_>]) -> Html {
    let jobs = Vec::from_iter(roles.iter().filter_map(|role| Some((role, role.job.as_ref()?))));
    if jobs.is_empty() {
        return html! {};
    }
    let rows = html! {
        @for (role, job) in jobs {
            @let (run, outcome) = (job.last_run(), outcome(role, job));
            @let tone = match outcome {
                Outcome::Succeeded => Tone::Ok,
                Outcome::Running => Tone::Info,
                Outcome::Failed | Outcome::Interrupted => Tone::Bad,
                Outcome::Unknown => Tone::Warn,
            };
            tr {
                td { (link(Href::to("leaders").with("name", role.id), role.id)) }
                td {
                    (badge(tone, outcome.as_str()))
                    @if let Some(code) = run.exit_code { " " span.muted { "exit code " (code) } }
                }
                td { (name(run.holder.as_str())) }
                td.nowrap { @if let Some(time) = run.time() { (view.ago(time)) } }
                td.nowrap { @if let Some(time) = job.last_success() { (view.ago(time)) } @else { "none recorded" } }
                td.nowrap {
                    @if job.is_missed(view.now()) { (badge(Tone::Bad, "missed")) " " }
                    @if let Some(time) = run.alert_at { (view.ago(time)) } @else { span.muted { "not watched" } }
                }
            }
        }
    };
    let columns = ["Job", "Last result", "Run by", "When", "Last success", "Next success due"];
    card("Periodic jobs", table("Periodic jobs", &columns, rows))
}
