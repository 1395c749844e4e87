//! The events with one subject, or with one id in any source.

use super::href;
use crate::prelude::*;
use crate::view::EVERY;
use tercet::lookup::{FoundEvent, FoundEvents, Outcome, Query, Term, parse_time};
use tercet_core::ids::TenantId;
use tercet_core::time::WallMillis;

pub fn form(tenant: &TenantId, view: &View) -> Html {
    let value = |name| view.exact(name).unwrap_or_default();
    html! {
        form.form role="search" aria-label="List a subject's events" action="events" {
            input type="hidden" name="tenant" value=(tenant.as_str());
            (field("Subject", "subject", value("subject")))
            (field("Since", "since", value("since")))
            (field("Before", "before", value("before")))
            button.button { "List" }
        }
    }
}

pub async fn by_subject(view: &View, tenant: &TenantId, subject: &str) -> Result<Html, Failure> {
    let time = |name| view.param(name).map(parse_time).transpose().map_err(Failure::invalid);
    let mut query = Query::new(Term::Subject(subject.to_owned()));
    (query.since, query.before) = (time("since")?, time("before")?);
    query.from = view.param("from").map(str::to_owned);

    let page = read(view, tenant, query).await?;
    let first = view.param("from").map(|_| ("First page", view.here().without("from")));
    let next = page.next.as_ref().map(|next| ("Next", view.here().with("from", next)));
    let list = html! {
        @if page.events.is_empty() { (none("No event has this subject in this time. A subject must match exactly.")) }
        @else { (rows(view, tenant, &page)) }
        (page_links("", first, next))
    };
    Ok(card_with(html! { "Events of " (text(subject)) }, html! { span.muted.small { "Oldest minute first" } }, list))
}

/// The events with a term, unless there is none or the tenant has no index.
pub async fn if_any(view: &View, tenant: &TenantId, term: Term) -> Option<Html> {
    let page = read(view, tenant, Query::new(term)).await.ok().filter(|page| !page.events.is_empty())?;
    Some(card("Events with this id", rows(view, tenant, &page)))
}

async fn read(view: &View, tenant: &TenantId, mut query: Query) -> Result<FoundEvents, Failure> {
    query.limit = ROWS;
    let (topic, owned) = (format!("lookup {tenant} {query:?}"), (tenant.clone(), query));
    let fetch = move |cloud: OneCloud| {
        let (tenant, query) = owned.clone();
        async move { cloud.lookup(&tenant, &query).await }
    };
    let reads = view.read(topic, EVERY, fetch).await;
    let states = |page: &FoundEvents| Vec::from_iter(page.events.iter().map(|event| event.state.clone()));
    Ok(FoundEvents::clone(&*reads.best_by(|page| reads.support(page, states))?))
}

fn rows(view: &View, tenant: &TenantId, page: &FoundEvents) -> Html {
    let row = |event @ FoundEvent { content, state, .. }: &FoundEvent| {
        let tone = match state.outcome {
            Outcome::Confirmed => Tone::Ok,
            Outcome::Waiting => Tone::Muted,
            _ => Tone::Bad,
        };
        html! {
            tr {
                td { (link(href(tenant, &content.id, &content.source), &content.id)) }
                td {
                    (badge(tone, state.outcome.as_str()))
                    @if state.withdrawn { " " (badge(Tone::Muted, "withdrawn")) }
                    @if !state.corrected_by.is_empty() || state.has_erased_correction { " " (badge(Tone::Info, "corrected")) }
                }
                td { @if let Some(time) = WallMillis::from_rfc3339(event.time()) { (view.ago(time)) } }
                td { @if let Some(kind) = content.attributes.get("type") { (name(kind)) } }
                td { (name(&content.source)) }
                td.mono.small { (text(preview(&content.text().unwrap_or_default()))) }
            }
        }
    };
    table(
        "Events",
        &["Id", "Outcome", "Time", "Type", "Source", "Payload"],
        html! { @for event in &page.events { (row(event)) } },
    )
}
