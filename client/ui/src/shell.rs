//! What surrounds every page: navigation, the title, the age of each cloud's data, and notices about the cluster and the last action.

use crate::health::{Health, Presented, Trust, is_unanswered};
use crate::pages::{SECTIONS, Section};
use crate::prelude::*;
use crate::view::Freshness;
use axum::http::{StatusCode, header};
use axum::response::{self, IntoResponse, Response};
use maud::DOCTYPE;
use tercet::status::ClusterAlerts;
use tercet_core::quote::escape;
use tokio::time::Instant;

/// The most disagreements that are listed above a page.
const MAX_DISAGREEMENTS: usize = 5;

pub fn respond(view: &View, page: Result<Page, Failure>, alerts: Option<&ClusterAlerts>) -> Response {
    let (status, mut page) = match page {
        Ok(page) => (StatusCode::OK, page),
        Err(failure) => (failure.status, failure_page(view, &failure)),
    };
    if let Some((content_type, bytes)) = page.file.take() {
        let disposition = format!("attachment; filename=\"{}\"", page.title);
        return ([(header::CONTENT_TYPE, content_type), (header::CONTENT_DISPOSITION, &disposition)], bytes)
            .into_response();
    }
    page.is_still |= view.has_bypassed_cache();
    let open = alerts.map_or(0, |all| all.alerts.iter().filter(|alert| is_unanswered(alert)).count());
    (status, response::Html(render(view, &page, open).into_string())).into_response()
}

fn failure_page(view: &View, failure: &Failure) -> Page {
    let tone = if failure.status == StatusCode::NOT_FOUND { Tone::Muted } else { Tone::Bad };
    let page = Page::new(failure.heading(), notice(tone, prose(&failure.message)));
    match section_of(view) {
        // It keeps trying, because the cloud may come back or the object may appear.
        Some(section) => page.parent(section.label, section.path),
        None => page.parent("Overview", "").still(),
    }
}

fn section_of(view: &View) -> Option<&'static Section> {
    SECTIONS.iter().flat_map(|(_, sections)| *sections).find(|section| section.path == view.path())
}

fn render(view: &View, page: &Page, open_alerts: usize) -> Html {
    let body = html! {
        a.skip href="#content" { "Skip to content" }
        div #app data-live[!page.is_still] {
            (navigation(view, open_alerts))
            main #content tabindex="-1" {
                @if let Some(banner) = &view.app.options.banner { p.banner { (prose(banner)) } }
                div.top {
                    @if let Some((label, href)) = &page.parent { a.parent href=(href) { (text(label)) } }
                    ul.ages aria-label="Age of the data from each cloud" {
                        @for (cloud, freshness) in view.freshness() { (age(view, &cloud, freshness)) }
                    }
                    @if !page.is_still { button #pause .button.small data-keep hidden { "Pause" } }
                }
                div #offline .notice.bad role="alert" data-keep hidden {
                    b { "This page is no longer updated." } " The dashboard does not answer; start " code { "tercet ui" } " again."
                }
                header.title {
                    div { h1 { (text(&page.title)) } @if let Some(lead) = &page.lead { p.muted { (prose(lead)) } } }
                    @if let Some(actions) = &page.actions { div.row { (actions) } }
                }
                div #notices .stack role="status" { (notices(view)) }
                div #page .stack { (page.body) }
                p #observers .muted.small { (observers(view)) }
            }
        }
    };
    document(&page.title, !page.is_still, &body)
}

fn document(title: &str, is_live: bool, body: &Html) -> Html {
    html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                title { (escape(title)) " · Tercet" }
                link rel="icon" href="icon.svg";
                link rel="stylesheet" href="style.css";
                @if is_live { script src="live.js" defer {} }
            }
            body { (body) }
        }
    }
}

fn navigation(view: &View, open_alerts: usize) -> Html {
    html! {
        nav.side aria-label="Pages" {
            a.brand href="./" { img src="icon.svg" alt="" width="26" height="26"; "Tercet" }
            div.sections {
                @for (group, sections) in SECTIONS {
                    p { (group) }
                    @for section in *sections {
                        a href=(Href::to(section.path)) aria-current=[(section.path == view.path()).then_some("page")] {
                            svg viewBox="0 0 24 24" aria-hidden="true" { path d=(section.icon) {} }
                            (section.label)
                            @if section.path == "alerts" && open_alerts > 0 {
                                span.count { (open_alerts) span.unseen { " open" } }
                            }
                        }
                    }
                }
            }
            p.about { "Version " (env!("CARGO_PKG_VERSION")) @if !view.may_act() { " · read-only" } }
        }
    }
}

fn age(view: &View, cloud: &CloudId, freshness: Freshness) -> Html {
    let since = |at: Instant| span((at.elapsed().as_millis() as u64).max(1_000));
    let old = freshness.answered.map(since);
    // This page may have been read last long before the cloud was lost.
    let seen = view.last_seen(cloud).filter(|_| view.is_lost(cloud));
    let seen = seen.map_or_else(String::new, |at| format!("last seen {} ago, ", since(at)));
    let doubt = view.state_of(cloud).filter(|state| state.trust() != Trust::Healthy).map(crate::health::State::label);
    let (tone, said) = match (old, doubt) {
        (None, None) => (Tone::Muted, "no data".to_owned()),
        (None, Some((tone, state))) => (tone, format!("{state}, {seen}no data")),
        (Some(old), Some((tone, state))) => (tone, format!("{state}, {seen}data {old} old")),
        (Some(old), None) => (if freshness.is_current { Tone::Ok } else { Tone::Warn }, format!("{old} old")),
    };
    html! { li.(tone.class()) { b { (cloud.as_str()) } " " (said) } }
}

fn observers(view: &View) -> Html {
    let clouds = Vec::from_iter(view.observers().iter().map(CloudId::to_string));
    html! { @if !clouds.is_empty() { "Observations on this page are as reported by " (clouds.join(" and ")) ". No second cloud confirms them." } }
}

fn notices(view: &View) -> Html {
    let result = view.param("done").and_then(|token| view.app.actions.result(token));
    // The Overview says it itself.
    let outage = view.status().filter(|_| !view.path().is_empty()).and_then(|status| Health::of_outage(&status));
    let disagreements = view.disagreements();
    html! {
        @match result {
            Some(Ok(message)) => (notice(Tone::Ok, prose(&message))),
            Some(Err(failure)) => (notice(Tone::Bad, prose(&failure.message))),
            None => {}
        }
        @if let Some(outage) = outage { (notice(outage.tone, html! { b { (outage.sentence) } " " (prose(&outage.consequence)) })) }
        @for (about, at) in view.unconfirmed().iter().take(MAX_DISAGREEMENTS) {
            (notice(Tone::Warn, html! { "Two clouds last agreed on " (text(about)) " " (span(at.elapsed().as_millis() as u64)) " ago. This page shows that state." }))
        }
        @for disagreement in disagreements.iter().take(MAX_DISAGREEMENTS) {
            (notice(Tone::Warn, html! {
                b { "The clouds disagree about " (text(&disagreement.about)) "." }
                @for (cloud, answer) in &disagreement.answers { " " span.answer { (cloud.as_str()) ": " (text(answer)) } }
            }))
        }
        @if disagreements.len() > MAX_DISAGREEMENTS {
            (notice(Tone::Warn, format!("They disagree about {} more.", disagreements.len() - MAX_DISAGREEMENTS)))
        }
    }
}

/// For a browser without a session. It tells nothing about the cluster.
pub fn signed_out() -> Html {
    let body = html! {
        main.alone {
            h1 { "Sign in to Tercet" }
            p { "Open the latest link that " code { "tercet ui" } " printed in its terminal. Each link works once." }
        }
    };
    document("Sign in", false, &body)
}
