//! The Events page: a tenant's latest events and the look-up by id. `event` shows one event, `lookup` those of a subject,
//! `waiting` those that wait for a decision, and `evidence` the proofs of lies.

mod event;
mod evidence;
mod latest;
mod lookup;
mod waiting;

pub use waiting::{landing, plan_decide};

use crate::prelude::*;
use crate::view::EVERY;
use tercet_api::events::{EventListing, EventPage, level_name};
use tercet_core::events::{Level, Marks};
use tercet_core::ids::TenantId;
use tercet_core::tenants::Confirm;
use tercet_core::time::WallMillis;

const LEVELS: [Level; 3] = [Level::Pending, Level::Final, Level::Quarantined];

pub async fn page(view: &View) -> Result<Page, Failure> {
    if let Some(id) = view.param("evidence") {
        return evidence::download(view, id).await;
    }
    let tenants = view.tenants().await;
    let is_known = |tenant: &&TenantId| tenants.contains(tenant);
    let usual = view.context().tenant.as_ref().filter(is_known).or(tenants.first()).or(view.context().tenant.as_ref());
    let tenant = view.parsed::<TenantId>("tenant")?.or(usual.cloned());
    if let Some((tenant, id)) = tenant.as_ref().zip(view.exact("id")) {
        return event::page(view, tenant, id).await;
    }
    let (is_evidence, level) = (view.param("tab") == Some("evidence"), view.param("level"));
    let level =
        LEVELS.into_iter().find(|known| level.is_some_and(|level| level.eq_ignore_ascii_case(level_name(*known))));
    let base = Href::to("events").with("tenant", view.param("tenant").unwrap_or_default());
    let by_level = LEVELS.map(|it| (level_name(it), base.clone().with("level", level_name(it)), level == Some(it)));
    let is_manual =
        view.known_tenants().await.iter().any(|it| Some(&it.id) == tenant.as_ref() && it.confirm == Confirm::Manual);
    let is_waiting = is_manual && view.param("tab") == Some("waiting");
    let waiting = is_manual.then(|| ("Waiting", base.clone().with("tab", "waiting"), is_waiting));
    let latest = ("Latest", base.clone(), level.is_none() && !is_evidence && !is_waiting);
    let all_tabs = [latest].into_iter().chain(waiting).chain(by_level);
    let body = html! {
        // On a phone, the form would push the first waiting event off the screen.
        @if let Some(tenant) = tenant.as_ref().filter(|_| !is_waiting) { (look_up(&tenants, tenant, "", "")) (lookup::form(tenant, view)) }
        (tabs(all_tabs.chain([("Evidence", base.with("tab", "evidence"), is_evidence)])))
        @match (&tenant, level) {
            _ if is_evidence => (evidence::list(view).await?),
            (Some(tenant), _) if is_waiting => (waiting::list(view, tenant).await?),
            (Some(tenant), _) if view.exact("subject").is_some() => (lookup::by_subject(view, tenant, view.exact("subject").unwrap_or_default()).await?),
            (Some(tenant), Some(level)) => (at_level(view, tenant, level).await?),
            (Some(tenant), None) => (newest(view, tenant).await?),
            (None, _) => (empty("There is no tenant that you may read.", "tercet tenant create NAME")),
        }
    };
    Ok(Page::new("Events", body).lead(
        "An event is FINAL when two clouds have voted for it, and SEALED when the third has checked their votes.",
    ))
}

fn look_up(tenants: &[TenantId], tenant: &TenantId, id: &str, source: &str) -> Html {
    let others = tenants.iter().filter(|other| *other != tenant);
    let mut names: Vec<_> = others.chain([tenant]).map(TenantId::as_str).collect();
    names.sort_unstable();
    html! {
        form.form role="search" aria-label="Look up an event" action="events" {
            (select("Tenant", "tenant", names, tenant.as_str()))
            (field("Event id", "id", id))
            (field("Source, if it has one", "source", source))
            button.button.primary { "Look up" }
        }
    }
}

/// The cloud whose order of arrival a further page continues, if the link names one.
fn listing_cloud(view: &View) -> Option<CloudId> {
    view.clouds().into_iter().find(|cloud| view.param("cloud") == Some(cloud.as_str()))
}

async fn newest(view: &View, tenant: &TenantId) -> Result<Html, Failure> {
    let (before, owned, observed) = (view.parsed::<u64>("before")?, tenant.clone(), view.app.observed.subscribe());
    let fetch = move |cloud: OneCloud| {
        let status = observed.borrow().status.clone();
        let own = status.as_ref().and_then(|status| status.clouds.iter().find(|own| own.cloud == *cloud.first()));
        let (count, tenant) = (own.and_then(|own| own.counts.get("events").copied()).unwrap_or(0), owned.clone());
        async move {
            let cloud = &cloud;
            let list = |after: u64| {
                let call = list_call(&tenant, None, after, latest::BATCH);
                async move {
                    Ok(cloud
                        .json(&call)
                        .await?
                        .believe("its positions go back to the same cloud, and the result is unverified again"))
                }
            };
            Ok(with_details(cloud, &tenant, None, latest::find(list, count, before).await?).await)
        }
    };
    let reads = view.read(format!("events {tenant} {before:?}"), EVERY, fetch).await;
    let (cloud, listing) = reads.of_or_best(listing_cloud(view).as_ref())?;
    let page = &listing.page;
    let first = before.map(|_| ("Latest", view.here().without("before").without("cloud")));
    let older = page.next.map(|next| ("Older", view.here().with("cloud", cloud).with("before", next)));
    let list = html! {
        @if !page.events.is_empty() { (rows(view, tenant, &listing)) }
        @else if before.is_some() || older.is_some() { (none("There are no events in this part of the log.")) }
        @else { (empty("This tenant has no events yet.", "tercet event submit --id order-1 --payload '{}'")) }
        (page_links("", first, older))
    };
    Ok(card_with(
        html! { "Events of " (text(tenant)) },
        html! { span.muted.small { "Newest first, as " (cloud.as_str()) " received them" } },
        list,
    ))
}

async fn at_level(view: &View, tenant: &TenantId, level: Level) -> Result<Html, Failure> {
    let (after, owned) = (view.parsed::<u64>("after")?.unwrap_or(0), tenant.clone());
    let fetch = move |cloud: OneCloud| {
        let tenant = owned.clone();
        async move {
            let page = cloud.json(&list_call(&tenant, Some(level), after, ROWS)).await?;
            Ok(with_details(&cloud, &tenant, Some(level), page.believe("the result is unverified again")).await)
        }
    };
    let reads = view.read(format!("events {tenant} {level:?} {after}"), EVERY, fetch).await;
    let (cloud, listing) = reads.of_or_best(listing_cloud(view).as_ref())?;
    let page = &listing.page;
    let first = view.param("after").map(|_| ("First page", view.here().without("after").without("cloud")));
    let next = page.next.map(|next| ("Next", view.here().with("cloud", cloud).with("after", next)));
    let list = html! {
        @if level == Level::Final { (notice(Tone::Info, "This leaves out SEALED events. Most FINAL events become SEALED at once.")) }
        @if !page.events.is_empty() { (rows(view, tenant, &listing)) }
        @else if first.is_some() || next.is_some() { (none(format!("No event in this part of the log is {}.", level_name(level)))) }
        @else { (none(format!("No event is {}.", level_name(level)))) }
        (page_links("", first, next))
    };
    let title = html! { (level_name(level)) " events of " (text(tenant)) };
    Ok(card_with(title, html! { span.muted.small { "Oldest first, as " (cloud.as_str()) " received them" } }, list))
}

fn list_call(tenant: &TenantId, level: Option<Level>, after: u64, limit: usize) -> Call {
    let call = Call::get(&["v1", "tenants", tenant.as_str(), "events"]).query("after", after).query("limit", limit);
    level.into_iter().fold(call, |call, level| call.query("level", level_name(level)))
}

/// Adds the type and time of a page's events. If they cannot be read, the list goes without them.
async fn with_details(
    cloud: &OneCloud,
    tenant: &TenantId,
    level: Option<Level>,
    page: EventPage,
) -> Unverified<EventListing> {
    let mut details = Vec::new();
    if let Some(first) = page.events.iter().map(|event| event.seq).min() {
        let call = list_call(tenant, level, first.saturating_sub(1), ROWS).query("details", true);
        if let Ok(listing) = cloud.json::<EventListing>(&call).await {
            details = listing.believe("the result is unverified again").details;
        }
    }
    Unverified::new(cloud.first(), EventListing::new(page, details))
}

fn rows(view: &View, tenant: &TenantId, listing: &EventListing) -> Html {
    let rows = html! {
        @for event in &listing.page.events {
            @let details = listing.details.iter().find(|it| it.seq == event.seq);
            tr {
                td { (link(href(tenant, &event.id, &event.source), &event.id)) }
                td { (outcome_badges(event.level, event.marks, details.is_some_and(|it| it.rejected))) }
                td { @if let Some(time) = details.and_then(|it| WallMillis::from_rfc3339(&it.time)) { (view.ago(time)) } }
                td { @if let Some(kind) = details.and_then(|it| it.kind.as_ref()) { (name(kind)) } }
                td { @if let Some(subject) = details.and_then(|it| it.subject.as_ref()) { (name(subject)) } }
                td { (name(&event.source)) }
                td.muted { @if let Some(content) = event.content_hash { (hash(content)) } }
                td.num.muted { (number(event.seq)) }
            }
        }
    };
    table("Events", &["Id", "Level", "Time", "Type", "Subject", "Source", "Content hash", ">Position"], rows)
}

fn href(tenant: &TenantId, id: &str, source: &str) -> Href {
    Href::to("events").with("tenant", tenant).with("id", id).with("source", source)
}

fn outcome_badges(level: Level, marks: Marks, is_rejected: bool) -> Html {
    if is_rejected { badge(Tone::Bad, "rejected") } else { level_badges(level, marks) }
}

fn level_badges(level: Level, marks: Marks) -> Html {
    let tone = match level {
        Level::Pending => Tone::Muted,
        Level::Quarantined => Tone::Bad,
        Level::Final => Tone::Info,
        Level::Sealed => Tone::Ok,
    };
    html! {
        (badge(tone, level_name(level)))
        @if marks.conflict { " " (badge(Tone::Bad, "CONFLICT")) }
        @if marks.review { " " (badge(Tone::Warn, "REVIEW")) }
        @if marks.dissent { " " (badge(Tone::Warn, "DISSENT")) }
    }
}
