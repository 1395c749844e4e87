//! The events of a manual tenant that wait for one cloud's vote, and the action that decides one. The `Reviewer` checks each content
//! against its hash and the tenant's signature, and a plan decides the content that it has shown.

use super::{href, listing_cloud};
use crate::prelude::*;
use crate::server::App;
use std::sync::Arc;
use std::time::Duration;
use tercet::Error;
use tercet::client::Patience;
use tercet::confirmers::{Choice, EventAnswer, Reviewer, Verdict, WaitingEvent, WaitingPage, describe};
use tercet::events::Wait;
use tercet::feed::EventContent;
use tercet::objects::{Author, parse_spec};
use tercet::standing::{AUDITED, Standing, outvoted};
use tercet::terminal::visible;
use tercet_api::events::{is_final, level_name};
use tercet_api::objects::Objects;
use tercet_core::accounts::{Account, Right};
use tercet_core::confirmers::{CONFIRMERS, ConfirmersSpec, confirmers_id};
use tercet_core::events::Level;
use tercet_core::ids::{EventKey, TenantId};
use tercet_core::quote::{escape_lines, inert};
use tercet_core::time::WallMillis;

/// How often the list reads who may decide. A plan reads it again.
const RIGHTS_EVERY: Duration = Duration::from_secs(10);
/// How long the clouds may take to say what a vote has caused.
const LOOK: Duration = Duration::from_secs(2);

/// Where the user may decide a tenant's events.
#[derive(Clone, Default, PartialEq)]
struct Access {
    clouds: Vec<CloudId>,
    has_confirmers: bool,
}

async fn access(cloud: OneCloud, token: String, tenant: TenantId, clouds: Vec<CloudId>) -> Reply<Access> {
    let (account, lists) = futures::try_join!(cloud.limited_account(&token), cloud.objects(Some(CONFIRMERS), true))?;
    let access = |(account, lists): (Option<(String, Account)>, Objects)| {
        let list = |cloud: &CloudId| lists.objects.iter().find(|it| it.name == confirmers_id(&tenant, cloud).name);
        let has_confirmers = clouds.iter().any(|cloud| list(cloud).is_some());
        let may_decide = |cloud: &&CloudId| match &account {
            None => !has_confirmers,
            Some((_, rights)) if !has_confirmers => rights.right(&tenant) >= Some(Right::Operator),
            Some((name, _)) => list(cloud)
                .and_then(|list| parse_spec::<ConfirmersSpec>(list).ok())
                .is_some_and(|spec| spec.accounts.iter().any(|named| named.as_str() == name)),
        };
        Access { clouds: clouds.iter().filter(may_decide).cloned().collect(), has_confirmers }
    };
    Ok(account.zip(lists).map(access))
}

pub async fn list(view: &View, tenant: &TenantId) -> Result<Html, Failure> {
    let (token, owned, clouds) = (view.context().token().map_err(Error::from)?, tenant.clone(), view.clouds());
    let fetch = move |cloud| access(cloud, token.clone(), owned.clone(), clouds.clone());
    let reads = view.read(format!("deciders of {tenant}"), RIGHTS_EVERY, fetch).await;
    let access = reads.best_by(|it| reads.support(it, Access::clone))?;
    let own = access.clouds.first().filter(|_| access.has_confirmers).cloned();
    let reachable = || view.clouds().into_iter().find(|cloud| !view.is_lost(cloud));
    let cloud = listing_cloud(view).or(own).or_else(reachable).unwrap_or_else(|| view.app.clouds[0].clone());

    let after = view.parsed::<u64>("after")?.unwrap_or(0);
    let reviewer = reviewer(view, &view.app.reader, tenant, &cloud, None)?;
    let fetch = move || {
        let reviewer = reviewer.clone();
        async move { reviewer.waiting(after, ROWS).await }
    };
    let list = match view.read_at(&cloud, format!("waiting {tenant} {after}"), fetch).await {
        Err(failure) => none(reported(&failure.message)),
        Ok((page, age)) => {
            let first = (after > 0).then(|| ("First page", view.here().without("after")));
            let next = page.has_more.then(|| ("Next", view.here().with("cloud", &cloud).with("after", page.next)));
            let may_decide = view.may_act() && access.clouds.contains(&cloud);
            html! {
                @if let Some(age) = age { (notice(Tone::Warn, format!("Cloud {cloud} gave this list {} ago.", span(age.as_millis() as u64)))) }
                @if !page.refused.is_empty() {
                    (notice(Tone::Bad, format!("Cloud {cloud} also shows {} that the tenant did not submit.", plural(page.refused.len() as u64, "event"))))
                }
                @if !page.events.is_empty() { (rows(view, &cloud, &page, may_decide)) }
                @else if first.is_some() || next.is_some() { (none("No event in this part of the log waits.")) }
                @else { (none(format!("No event waits at {cloud}."))) }
                (page_links("", first, next))
            }
        }
    };
    let tab = |it: &CloudId| (text(it), view.here().without("after").with("cloud", it), *it == cloud);
    let title = html! { "Events of " (text(tenant)) " that wait at " (cloud.as_str()) };
    Ok(card_with(title, tabs(view.app.clouds.iter().map(tab)), list))
}

fn reviewer(
    view: &View,
    client: &Client,
    tenant: &TenantId,
    cloud: &CloudId,
    author: Option<Author>,
) -> Result<Arc<Reviewer>, Failure> {
    let fed = view.context().trust_bundle().map_err(Error::from)?.genesis.fed_id();
    let author =
        author.map(Arc::new).ok_or_else(|| Error::Invalid(format!("only {cloud} says that {tenant} has confirmers")));
    Ok(Arc::new(Reviewer::new(client, fed, tenant.clone(), cloud, author)))
}

fn rows(view: &View, cloud: &CloudId, page: &WaitingPage, may_decide: bool) -> Html {
    let button = |event: &WaitingEvent, verdict, label| {
        let (tenant, content) = (event.tenant.as_str(), event.content_hash.to_string());
        let event = [("tenant", tenant), ("id", event.key.id()), ("source", event.key.source()), ("content", &content)];
        view.action("decide", &[&event[..], &[("cloud", cloud.as_str()), ("verdict", verdict)]].concat(), label)
    };
    // A table would put the buttons beyond the edge of a phone's screen.
    html! {
        ul.feed aria-label="Waiting events" {
            @for event in page.events.iter().take(ROWS) {
                li {
                    div.row {
                        b { (link(href(&event.tenant, event.key.id(), event.key.source()), event.key.id())) }
                        @for label in ["type", "subject"].iter().filter_map(|it| event.attributes.get(*it)) { span.muted { (name(label)) } }
                        @if !event.key.source().is_empty() { span.muted { (name(event.key.source())) } }
                        @if let Some(time) = WallMillis::from_rfc3339(&event.created_at) { span.muted.small.end { (view.ago(time)) } }
                    }
                    pre.whole dir="ltr" { (visible(&escape_lines(&payload(&event.content()).1))) }
                    (related(event))
                    @if let Some(why) = event.why_offered() { (notice(Tone::Warn, why)) }
                    @if may_decide {
                        div.row {
                            @if event.must_reject.is_none() { (button(event, "confirm", "Confirm")) }
                            (button(event, "reject", "Reject"))
                        }
                    }
                }
            }
        }
    }
}

/// The other confirmers' decisions on an event, its corrections, and why it can only be rejected.
fn related(event: &WaitingEvent) -> Html {
    html! {
        @for decision in &event.decisions {
            @if decision.verdict == Verdict::Reject { (notice(Tone::Bad, text(describe(decision)))) }
            @else { p.muted.small { (text(describe(decision))) } }
        }
        @for correction in &event.superseded_by {
            (notice(Tone::Warn, html! {
                "Superseded by " (link(href(&event.tenant, &correction.id, &correction.source), &correction.id)) ": "
                span.mono { (text(preview(&payload(correction).1))) }
            }))
        }
        @if let Some(why) = &event.must_reject { (notice(Tone::Warn, text(format!("It is {why}, so it can only be rejected.")))) }
    }
}

/// The payload's label, and its exact text.
fn payload(content: &EventContent) -> (&'static str, String) {
    match content.text() {
        Some(text) if text.is_empty() => ("No payload", text),
        Some(text) => ("Payload", text),
        None => ("Binary payload, in Base64", content.payload_base64.clone().unwrap_or_default()),
    }
}

/// The page that a confirmer sees first. It is `None` for any other account, and while no two clouds answer.
pub async fn landing(app: &App) -> Option<Href> {
    let tenant = app.context.tenant.as_ref()?;
    let author = Author::of(&app.context, app.options.account_key.as_deref()).ok()?;
    let client = app.actor.with_patience(Patience::once(LOOK));
    tokio::time::timeout(LOOK, client.confirming_cloud(tenant, &author)).await.ok()?.ok()??;
    Some(Href::to("events").with("tenant", tenant).with("tab", "waiting"))
}

pub async fn plan_decide(view: &View) -> Result<Plan, Failure> {
    let tenant = TenantId::new(view.required("tenant")?).map_err(Failure::invalid)?;
    let cloud = listing_cloud(view).ok_or_else(|| Failure::invalid("`cloud` must name a cloud."))?;
    let [source, id] = ["source", "id"].map(|name| view.exact(name).unwrap_or_default());
    let key = EventKey::new(source, id).map_err(Failure::invalid)?;
    let (verdict, verb, done) = match view.required("verdict")? {
        "confirm" => (Verdict::Confirm, "Confirm", "confirmed"),
        "reject" => (Verdict::Reject, "Reject", "rejected"),
        _ => return Err(Failure::invalid("`verdict` must be confirm or reject.")),
    };
    let (client, token) = (view.client().clone(), view.context().token().map_err(Error::from)?);
    let read = |cloud| access(cloud, token.clone(), tenant.clone(), view.clouds());
    let Access { clouds, has_confirmers } = client.quorum("the rights of this account", read).await?.into_inner();
    if !clouds.contains(&cloud) {
        let who = if has_confirmers { "its confirmers" } else { "its operators" };
        return Err(Failure::forbidden(format!("Only {who} decide events of tenant {tenant} at {cloud}.")));
    }
    if view.is_lost(&cloud) {
        return Err(Failure::unavailable(format!(
            "Cloud {cloud} does not answer. The other two can decide without it."
        )));
    }
    let reviewer = reviewer(view, &client, &tenant, &cloud, has_confirmers.then(|| view.author()).transpose()?)?;
    reviewer.expect_confirmer().await?;
    let event = reviewer.event(&key, view.parsed("content")?).await?;
    if let Some(why) = event.must_reject.as_ref().filter(|_| verdict == Verdict::Confirm) {
        return Err(Failure::invalid(format!("Event {} is {}, so it can only be rejected.", inert(id), inert(why))));
    }
    let body = html! {
        p {
            "Cloud " b { (cloud.as_str()) } @if verdict == Verdict::Confirm { " votes for" } @else { " votes against" }
            " this content, and cannot withdraw its vote."
            @if has_confirmers { " You sign the decision and its reason, and everybody who may read the tenant sees them." }
        }
        (related(&event))
        (content(&event))
    };
    let back = Href::to("events").with("tenant", &tenant).with("tab", "waiting").with("cloud", &cloud);
    let (title, confirm) = (format!("{verb} {id}"), format!("{verb} at {cloud}"));
    let choice = event.choice(verdict, event.must_reject.clone().unwrap_or_default());
    let run = move |reason: String| async move {
        let choice = if reason.is_empty() { choice } else { Choice { reason, ..choice } };
        reviewer.decide(std::slice::from_ref(&choice)).await?.into_iter().collect::<Result<(), _>>()?;

        let done = format!("Cloud {cloud} reports that it has {done} {}", inert(&key.to_string()));
        let (level, says) = outcome(&client, &tenant, &choice).await;
        match level.and_then(|level| outvoted(verdict, level)) {
            Some(outvoted) => Err(Failure::invalid(format!("{done}, but {outvoted}."))),
            None => Ok(format!("{done}. {says}")),
        }
    };
    let plan = Plan::new(title, body, confirm, run).back(back);
    Ok(if has_confirmers { plan } else { plan.without_reason() })
}

/// Everything that the content hash covers, however long it is.
fn content(event: &WaitingEvent) -> Html {
    let (label, payload) = payload(&event.content());
    let source = (!event.key.source().is_empty()).then(|| ("Source", name(event.key.source())));
    let rows = [("Tenant", name(&event.tenant)), ("Id", name(event.key.id()))].into_iter().chain(source);
    let rows = rows.chain([("Content type", name(&event.content_type)), ("Content hash", name(event.content_hash))]);
    let rows = rows.chain(event.supersedes.iter().map(|key| ("Supersedes", name(key))));
    let attributes = event.attributes.iter().map(|(attribute, value)| (name(attribute), text(value)));
    html! {
        (facts(rows.map(|(label, value)| (label.to_html(), value)).chain(attributes)))
        h3 { (label) }
        @if !payload.is_empty() { pre.whole dir="ltr" { (visible(&escape_lines(&payload))) } }
    }
}

/// The level that a quorum reports after a vote, and the clouds whose votes a PENDING event lacks.
async fn outcome(client: &Client, tenant: &TenantId, choice: &Choice) -> (Option<Level>, String) {
    let (key, standing) = (&choice.event, Standing::read(client, tenant, &choice.event).await);
    if standing.is_decided() {
        drop(client.wait_for_quorum(tenant, key, None, (Wait::Final, AUDITED)).await);
    }
    let read = |cloud: OneCloud| async move { cloud.event_with_confirmation(tenant, key).await };
    let part = |EventAnswer { event, sequel, .. }: &EventAnswer| {
        let level = if is_final(event.level) { Level::Final } else { event.level };
        let is_other = level == Level::Final && event.content_hash.is_some_and(|it| it != choice.content_hash);
        Some((level, is_other, sequel.rejected))
    };
    let patient = client.with_patience(Patience::interactive(LOOK));
    let Ok((agreed, _)) = patient.quorum_by("the level", read, part).await else {
        return (None, "No two clouds agree on its level now.".into());
    };
    let (level, is_other, is_rejected) = agreed.into_inner();
    let says = match (level, standing.awaited()) {
        _ if is_other => return (None, "Another content of it is FINAL.".into()),
        _ if is_rejected => "It is rejected, and will never count.".into(),
        (Level::Pending, Some(awaited)) => format!("It is PENDING, and waits for {awaited}."),
        (Level::Pending, None) => "It is PENDING until the clouds have audited each other.".into(),
        (level, _) => format!("It is {}.", level_name(level)),
    };
    (Some(level), says)
}
