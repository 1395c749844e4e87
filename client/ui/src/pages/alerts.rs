//! The Alerts page: active alerts, their history, and acknowledging one.

use super::changes::{log, time_and_author};
use crate::health::is_unanswered;
use crate::prelude::*;
use serde_json::{Map, Value};
use tercet_api::alerts::Alert;
use tercet_core::alerts::{ACKNOWLEDGEMENT, ALERT, AlertSpec, Severity};

/// How far the clock of a node may be ahead.
const MAX_SKEW_MS: u64 = 60_000;

pub async fn page(view: &View) -> Result<Page, Failure> {
    if let Some(name) = view.param("name") {
        return one(view, name).await;
    }
    let is_history = view.param("tab") == Some("history");
    let body = html! {
        (tabs([("Active", Href::to("alerts"), !is_history), ("History", Href::to("alerts").with("tab", "history"), is_history)]))
        @if is_history { (history(view).await?) } @else { (active(view).await?) }
    };
    Ok(Page::new("Alerts", body)
        .lead("Alerts resolve by themselves. Acknowledge one to tell others that you handle it."))
}

async fn active(view: &View) -> Result<Html, Failure> {
    let all = view.alerts().await?;
    let count =
        |wanted: &dyn Fn(&Alert) -> bool| number(all.alerts.iter().filter(|alert| wanted(alert)).count() as u64);
    let figures = stats([
        stat("Need attention", count(&is_unanswered), "not acknowledged or silenced"),
        stat("Critical", count(&|alert| alert.severity == Severity::Critical), "of the active alerts"),
        stat("Acknowledged", count(&|alert| alert.acknowledged_by.is_some()), "until they change"),
        stat("Silenced", count(&|alert| alert.silenced_until.is_some()), "for a fixed time"),
    ]);
    let matching: Vec<_> = all.alerts.iter().filter(|alert| view.matches(&alert.name)).collect();
    let (shown, pager) = view.paged(&matching);
    let rows = html! {
        @for alert in shown {
            tr {
                td { (alert_link(&alert.name)) }
                td { (severity(alert.severity)) }
                td.prose { (reported(&alert.says)) p.muted.small { (observer(alert)) } }
                td { (view.ago(alert.since)) }
                td.num { (answer(view, alert)) }
            }
        }
    };
    let list = html! {
        @if all.alerts.is_empty() { (none("No alert is active.")) }
        @else if shown.is_empty() { (none("No alert matches the filter.")) }
        @else { (table("Active alerts", &["Alert", "Severity", "Description", "Raised", ""], rows)) (pager) }
    };
    Ok(html! {
        (figures)
        (card_with("Active alerts", view.filter("Alert name"), list))
        @for cloud in all.unanswered.iter().filter(|cloud| view.is_lost(cloud)) {
            p.muted { "Cloud " (cloud.as_str()) " does not answer, so the alerts that only it observes are missing." }
        }
    })
}

fn alert_link(name: &str) -> Html {
    link(Href::to("alerts").with("name", name), name)
}

fn observer(alert: &Alert) -> String {
    match (&alert.cloud, &alert.node) {
        (Some(cloud), Some(node)) => format!("Observed by {cloud}, node {node}"),
        (Some(cloud), None) => format!("Reported by {cloud}, and confirmed by no other cloud"),
        (None, _) => "Agreed by two clouds".to_owned(),
    }
}

/// Who acknowledged or silenced it, or else the button to acknowledge it.
fn answer(view: &View, alert: &Alert) -> Html {
    match (&alert.acknowledged_by, alert.silenced_until) {
        (Some(by), _) => badge(Tone::Muted, html! { "acknowledged by " (text(by)) }),
        (_, Some(until)) => badge(Tone::Muted, html! { "silence ends " (view.ago(until)) }),
        _ => view.action("acknowledge", &[("name", &alert.name)], "Acknowledge"),
    }
}

async fn history(view: &View) -> Result<Html, Failure> {
    let log = log(view, Some(ALERT), None).await?;
    let rows = html! {
        @for change in &log.changes {
            tr id={ "v" (change.object.version) "-" (change.object.name) } {
                td { (alert_link(&change.object.name)) }
                (transition(view, &change.object, change.previous.as_ref()))
            }
        }
    };
    let list = html! {
        @if !log.changes.is_empty() { (table("Alert history", &["Alert", "State", "Severity", "Description", "Time"], rows)) }
        @else if log.next.is_some() { (none("No alert was raised or resolved in this part of the change log.")) }
        @else { (none("No alert was raised.")) }
        (view.pager(log.next.as_deref()))
    };
    Ok(html! { (card("Raised and resolved", list)) p.muted { "An alert that only one node observed has no history." } })
}

/// The cells that tell how one version of an alert differs from the one before.
fn transition(view: &View, version: &Object, previous: Option<&Value>) -> Html {
    let spec =
        version.spec.as_ref().or(previous).and_then(|spec| serde_json::from_value::<AlertSpec>(spec.clone()).ok());
    html! {
        td {
            @match (previous, &version.spec) {
                (_, None) => span.dot.ok.nowrap { "resolved" },
                (None, _) => span.dot.bad.nowrap { "raised" },
                _ => span.dot.warn.nowrap { "changed" },
            }
        }
        td { @if let Some(spec) = &spec { (severity(spec.severity)) } }
        td.prose { @if let Some(spec) = &spec { (reported(&spec.says)) } }
        td { (view.ago(version.time)) }
    }
}

async fn one(view: &View, name: &str) -> Result<Page, Failure> {
    // One version more than is shown tells what the oldest shown one changed.
    let versions = |kind| view.history(kind, name, ROWS + 1);
    let (all, history, acknowledgements) = futures::join!(view.alerts(), versions(ALERT), versions(ACKNOWLEDGEMENT));
    let active: Vec<_> = all?.alerts.into_iter().filter(|alert| alert.name == name).collect();
    let [history, acknowledgements] = [history, acknowledgements].map(Result::unwrap_or_default);
    let state = html! {
        @if active.is_empty() { (none("This alert is not active.")) }
        @for alert in &active {
            (facts([
                ("Severity", severity(alert.severity)),
                ("Description", reported(&alert.says)),
                ("Raised", view.ago(alert.since)),
                ("Source", text(observer(alert))),
            ]))
        }
    };
    let transitions = html! {
        @for (index, version) in history.iter().enumerate().take(ROWS) {
            tr { (transition(view, version, history.get(index + 1).and_then(|before| before.spec.as_ref()))) }
        }
    };
    let answers = html! {
        @for version in acknowledgements.iter().filter(|version| version.spec.is_some()) {
            tr { (time_and_author(view, version)) td.prose { (text(version.why.as_deref().unwrap_or_default())) } }
        }
    };
    let body = html! {
        (card("Current state", state))
        @if let Some(advice) = super::guide::advice(name) { (card("What it means", advice)) }
        @if !history.is_empty() { (card("History", table("History", &["State", "Severity", "Description", "Time"], transitions))) }
        @if !acknowledgements.is_empty() { (card("Acknowledgements", table("Acknowledgements", &["Time", "By", "Reason"], answers))) }
    };
    let button = active.iter().min_by_key(|alert| !is_unanswered(alert)).map(|alert| answer(view, alert));
    Ok(Page::new(name, body).parent("Alerts", "alerts").actions(button.unwrap_or_default()))
}

pub async fn plan_acknowledge(view: &View) -> Result<Plan, Failure> {
    let name = view.required("name")?;
    let (agreed, local): (Vec<_>, Vec<_>) = view
        .alerts()
        .await?
        .alerts
        .into_iter()
        .filter(|alert| alert.name == name)
        .partition(|alert| alert.cloud.is_none());
    // The version of a local alert is its time, and the latest covers all nodes. A time in the future would also cover later alerts.
    let is_past = |alert: &Alert| alert.version == alert.since.0 && alert.version <= view.now().0 + MAX_SKEW_MS;
    let local = local.into_iter().filter(|alert| alert.node.is_some() && is_past(alert)).max_by_key(|it| it.version);
    let alert = agreed.into_iter().next().or(local);
    let alert = alert.ok_or_else(|| {
        Failure::not_found(format!(
            "The alert {name} is not active, no two clouds agree on it, or it is dated in the future."
        ))
    })?;
    let id = ObjectId::new(ACKNOWLEDGEMENT, name);
    let before = view.client().agreed_object(&id).await?;
    let edit = Edit::new(id, before, Some(Map::from_iter([("alertVersion".to_owned(), alert.version.into())])));
    let note = html! {
        p { (severity(alert.severity)) " " (reported(&alert.says)) }
        p.muted { (observer(&alert)) "." }
        p.muted { "The alert stays listed. It counts as acknowledged until it changes or is raised again." }
    };
    Ok(Plan::change(view, format!("Acknowledge {name}"), "Acknowledge", vec![edit]).await?.note(note).back("alerts"))
}
