//! The Overview: one sentence of health, the workloads, the three clouds with their links and nodes, the rate of events, and the open alerts.

mod visitors;
mod workloads;

use crate::health::{Health, Presented, State};
use crate::prelude::*;
use tercet::status::{CloudStatus, ClusterStatus, NodeLine};

/// A certificate that expires sooner is pointed out.
const CERTIFICATE_DAYS: i64 = 30;
/// The most alerts on this page.
const MAX_ALERTS: usize = 5;

pub async fn page(view: &View) -> Result<Page, Failure> {
    let (alerts, tiles) = futures::join!(view.alerts(), workloads::tiles(view));
    let alerts = alerts.map(|all| all.alerts);
    let Some(status) = view.status() else {
        return Ok(Page::new("Overview", none("Waiting for the nodes to answer.")));
    };
    let faults: Vec<_> = tiles.iter().filter_map(|tile| tile.fault.as_deref()).collect();
    let mut health = Health::of(&status, alerts.as_deref().unwrap_or_default(), &faults);
    // The sentence of an outage is about the clouds, so its effect on the services follows it, unless their counts are stale.
    let [services, ..] = &tiles;
    let is_one_lost =
        status.clouds.iter().filter(|cloud| cloud.ready).count() > 1 && Health::of_outage(&status).is_some();
    if let Some(fault) = services.fault.as_ref().filter(|_| is_one_lost) {
        health.sentence += &format!(" {fault}.");
        health.tone = if services.tone == Tone::Bad { Tone::Bad } else { health.tone };
    }
    let series = [
        Series { name: "Accepted".into(), points: view.observed.rates(|sample| sample.accepted) },
        Series { name: "SEALED".into(), points: view.observed.rates(|sample| sample.sealed) },
    ];
    let open = match &alerts {
        Ok(alerts) if alerts.is_empty() => none("No alert is active."),
        Ok(alerts) => html! {
            ul.feed {
                @for alert in alerts.iter().take(MAX_ALERTS) {
                    li {
                        div.row {
                            (severity(alert.severity))
                            b { (link(Href::to("alerts").with("name", &alert.name), &alert.name)) }
                            @if alert.acknowledged_by.is_some() { (badge(Tone::Muted, "acknowledged")) }
                            @else if alert.silenced_until.is_some() { (badge(Tone::Muted, "silenced")) }
                            span.muted.small.end { (view.ago(alert.since)) }
                        }
                        p.muted { (reported(&alert.says)) }
                    }
                }
            }
        },
        Err(failure) => none(prose(&failure.message)),
    };
    let all_alerts = match alerts.as_ref().map_or(0, Vec::len) {
        count if count > MAX_ALERTS => format!("All {}", number(count as u64)),
        _ => "All alerts".to_owned(),
    };
    let body = html! {
        div #health .health.(health.tone.class()) role="status" {
            svg viewBox="0 0 24 24" aria-hidden="true" {
                path d=(if health.tone == Tone::Ok { "M6 12.5l4 4 8-9" } else { "M12 6v7.5M12 18v.1" }) {}
            }
            div {
                p.sentence { (health.sentence) }
                p {
                    (prose(&health.consequence))
                    @if status.clouds.iter().any(|cloud| cloud.convicted) {
                        " " (link(Href::to("events").with("tab", "evidence"), "See the evidence"))
                    }
                }
            }
        }
        @if let Some(seen) = view.app.options.controls.as_ref().and_then(|controls| controls.visitors()) { (visitors::figures(seen)) }
        (stats(tiles.iter().map(workloads::Tile::render)))
        div.clouds { @for cloud in &status.clouds { (cloud_card(view, cloud, &status)) } }
        div.grid.wide {
            (card("Events per second", html! { (line_chart("Events per second", &series, rate)) (figures(&status)) }))
            (card_with("Open alerts", link("alerts", all_alerts), open))
        }
    };
    Ok(Page::new("Overview", body))
}

fn rate(value: f64) -> String {
    if value < 10.0 && value.fract() != 0.0 { format!("{value:.1}") } else { number(value.round() as u64) }
}

fn figures(status: &ClusterStatus) -> Html {
    let count = |name: &str| status.counts.get(name).map_or_else(|| "–".to_owned(), |count| number(*count));
    let nodes = status.clouds.iter().flat_map(|cloud| &cloud.nodes);
    let latest = nodes.filter_map(|node| node.finality).map(|wait| wait.latest_ms).max().filter(|ms| *ms > 0);
    let figures = [
        ("PENDING", count("pending")),
        ("FINAL", count("final")),
        ("SEALED", count("sealed")),
        ("QUARANTINED", count("quarantined")),
        ("Latest time to FINAL", latest.map_or_else(|| "–".to_owned(), span)),
    ];
    html! { dl.figures { @for (label, value) in figures { div { dt { (label) } dd { (value) } } } } }
}

fn cloud_card(view: &View, cloud: &CloudStatus, status: &ClusterStatus) -> Html {
    let (tone, state) = State::of(cloud, &status.clouds).label();
    let controls = view.app.options.controls.as_ref().filter(|_| view.may_act());
    let controls = controls.map(|controls| controls.offers(&cloud.cloud)).unwrap_or_default();
    let others = status.clouds.iter().filter(|other| other.cloud != cloud.cloud);
    let rows = [
        ("Leader".to_owned(), cloud.leader.as_ref().map_or_else(|| html! { span.muted { "none" } }, text)),
        (
            "Log entries".to_owned(),
            cloud.size.map_or_else(|| html! { span.muted { "unknown" } }, |size| text(number(size))),
        ),
    ];
    let links = others.map(|other| (format!("Link to {}", other.cloud), link_state(cloud, other)));
    html! {
        section.card.cloud.(tone.class()) id={ "cloud-" (cloud.cloud.as_str()) } {
            header { h2 { (cloud.cloud.as_str()) } (badge(tone, state)) }
            (facts(rows.into_iter().chain(links)))
            ul.nodes { @for node in &cloud.nodes { (node_row(node)) } }
            @if !controls.is_empty() {
                footer.row {
                    @for control in &controls {
                        (view.action("control", &[("cloud", cloud.cloud.as_str()), ("id", &control.id)], &control.label))
                    }
                }
            }
        }
    }
}

/// Whether the two clouds receive each other's logs, as far as they tell, and how much of this one's log the other has to audit.
fn link_state(cloud: &CloudStatus, other: &CloudStatus) -> Html {
    let [sent, received] =
        [(cloud, other), (other, cloud)].map(|(of, by)| of.mirrors.iter().find(|it| it.by == by.cloud));
    let behind = sent.map_or(0, |mirror| cloud.size.unwrap_or(0).saturating_sub(mirror.audited.unwrap_or(0)));
    html! {
        @if [sent, received].into_iter().flatten().any(|mirror| !mirror.connected) { span.dot.bad { "disconnected" } }
        @else if sent.or(received).is_some() { span.dot.ok { "connected" } }
        @else { span.dot.neutral { "unknown" } }
        @if behind > 0 { span.muted { ", " (number(behind)) " to audit" } }
    }
}

fn node_row(node: &NodeLine) -> Html {
    let (tone, state) = match (node.reachable, node.ready) {
        (true, true) => (Tone::Ok, node.role.as_deref().unwrap_or("ready")),
        (true, false) => (Tone::Warn, "not ready"),
        (false, _) => (Tone::Bad, if node.refusal.is_some() { "refuses" } else { "unreachable" }),
    };
    let expiry = node.certificates.iter().map(|it| it.days_left).min().filter(|days| *days < CERTIFICATE_DAYS);
    let clock = node.clock.filter(|clock| clock.is_wrong());
    html! {
        li {
            div.row {
                span.dot.(tone.class()) title=(node.address) { (node.id.as_str()) }
                span.muted.small.end { (text(state)) }
            }
            @if let Some(why) = &node.why { p.muted.small { (text(&node.address)) ": " (reported(why)) } }
            @if node.disk.is_some_and(tercet::status::Disk::is_nearly_full) { (badge(Tone::Warn, "disk nearly full")) " " }
            @if let Some(clock) = clock { (badge(Tone::Warn, format!("clock off by {}", span(clock.ahead_ms.unsigned_abs())))) " " }
            @if let Some(days) = expiry { (badge(Tone::Warn, format!("certificate expires in {days} days"))) }
        }
    }
}

/// The plan of an action that the embedding program offers.
pub fn plan_control(view: &View) -> Result<Plan, Failure> {
    let gone = || Failure::not_found("This action is not offered now.");
    let (controls, id) = (view.app.options.controls.clone().ok_or_else(gone)?, view.required("id")?);
    let cloud = view.clouds().into_iter().find(|cloud| view.param("cloud") == Some(cloud.as_str())).ok_or_else(gone)?;
    let control = controls.offers(&cloud).into_iter().find(|control| control.id == id).ok_or_else(gone)?;
    let (title, body, id) = (format!("{}: {cloud}", control.label), html! { p { (prose(&control.plan)) } }, control.id);
    let run = move |_| async move { controls.run(&cloud, &id).await.map_err(Failure::unavailable) };
    Ok(Plan::new(title, body, control.label, run).without_reason())
}
