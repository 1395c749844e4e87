//! The Traffic page: each host's share of DNS answers by endpoint, with the reason; and the manual shift.

use crate::prelude::*;
use serde_json::{Map, Value, json};
use tercet::plan::spec_of;
use tercet_api::traffic::{HostRoute, ReducedWeight, WeightedRoutes};
use tercet_core::services::Range;
use tercet_core::traffic::{Health, ROUTE, Share, Shift};

const OVERRIDES: [&str; 3] = ["frozen", "pin", "shift"];

/// The most urgent comes first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum State {
    Unreachable,
    Degraded,
    Overridden,
    Healthy,
}

pub async fn page(view: &View) -> Result<Page, Failure> {
    let page = |body| Page::new("Traffic", body).lead("Where DNS sends your visitors, and why.");
    let from = view.param("from").map(|from| Range::try_from(from.to_owned())).transpose();
    let asked = from.as_ref().ok().copied().flatten().map(String::from).unwrap_or_default();
    let call = Call::get(&["v1", "routes"]).query_unless_empty("from", &asked);
    let (reads, all) = futures::join!(
        view.get::<WeightedRoutes>(call.clone()),
        view.agreed("the DNS answers", call, WeightedRoutes::clone)
    );
    if reads.is_refused("forbidden") {
        return Ok(page(none("Your tenants have no routes. Only a cluster administrator sees the other hosts.")));
    }
    view.compare("the version of the DNS answers", &reads, |it| it.routes.height.to_string());
    let all = all?;
    if all.routes.hosts.is_empty() {
        return Ok(page(empty(
            "No hosts that you may see. Declare a zone, and a route or endpoints in it.",
            "tercet apply -f zone.toml",
        )));
    }
    let shares = Vec::from_iter(all.routes.hosts.iter().flat_map(|host| &host.shares));
    let down = shares.iter().filter(|share| share.health == Health::Down).count();
    let unreachable = all.routes.hosts.iter().filter(|host| state(host) == State::Unreachable).count();
    let overridden = all.routes.hosts.iter().filter(|host| is_overridden(host)).count();
    let mut hosts = Vec::from_iter(all.routes.hosts.iter().filter(|host| view.matches(&host.host)));
    hosts.sort_by_cached_key(|host| state(host));
    let (shown, pager) = view.paged(&hosts);
    Ok(page(html! {
        (stats([
            stat("Hosts", number(all.routes.hosts.len() as u64), "with DNS failover"),
            stat("Hosts unreachable", number(unreachable as u64), "without an endpoint that is up"),
            stat("Endpoints down", format!("{down} of {}", number(shares.len() as u64)), "as two clouds see them"),
            stat("Manual overrides", number(overridden as u64), "shifted, pinned or frozen"),
        ]))
        form.form action="traffic" {
            (field("Host contains", "q", view.param("q").unwrap_or_default()))
            (field("For a visitor at this IP address", "from", view.param("from").unwrap_or_default()))
            button.button { "Show" }
        }
        @if let Err(why) = &from { (notice(Tone::Warn, text(format!("The address is ignored: {why}")))) }
        @if shown.is_empty() { (none("Nothing matches.")) }
        @for host in shown { (host_card(view, host, all.adaptive.get(&host.host).map(Vec::as_slice))) }
        (pager)
    }))
}

fn is_overridden(HostRoute { route, .. }: &HostRoute) -> bool {
    route.shift.is_some() || route.pin.is_some() || route.frozen.is_some()
}

fn state(host: &HostRoute) -> State {
    match &host.shares {
        shares if shares.iter().all(|share| share.permille == 0 || share.health == Health::Down) => State::Unreachable,
        shares if shares.iter().any(|share| share.health != Health::Up) => State::Degraded,
        _ if is_overridden(host) => State::Overridden,
        _ => State::Healthy,
    }
}

/// `weights` is `None` unless the host has the adaptive policy.
fn host_card(view: &View, host: &HostRoute, weights: Option<&[ReducedWeight]>) -> Html {
    let route = &host.route;
    let badges = html! {
        .row {
            @if let Some(service) = &route.service { span.small { "served by " (link(Href::to("services").with("name", service), service)) } }
            @if weights.is_some() { (badge(Tone::Muted, "adaptive weights")) }
            @if let Some(Shift { percent, to }) = &route.shift { (badge(Tone::Info, format!("{percent}% shifted to {to}"))) }
            @if let Some(cloud) = &route.pin { (badge(Tone::Warn, format!("pinned to {cloud}"))) }
            @if route.frozen.is_some() { (badge(Tone::Warn, "frozen")) }
            @match state(host) {
                State::Unreachable => (badge(Tone::Bad, "no eligible endpoint is up")),
                State::Degraded => (badge(Tone::Warn, "degraded")),
                _ => (badge(Tone::Ok, "healthy")),
            }
        }
    };
    if host.shares.is_empty() {
        return card_with(
            text(&host.host),
            badges,
            none("This host has no endpoint: no replica serves on a device with an address."),
        );
    }
    let mut shares = Vec::from_iter(&host.shares);
    shares.sort_by_key(|share| std::cmp::Reverse(share.health));
    let rows = html! {
        @for share in shares {
            @let tone = match share.health { Health::Up => Tone::Ok, Health::Down => Tone::Bad, _ => Tone::Warn };
            tr {
                td { (name(&share.endpoint)) div.muted.small { (name(&share.address)) } }
                td { (meter(f64::from(share.permille) / 1000.0, Tone::Info, percent(f64::from(share.permille) / 1000.0))) }
                td { (badge(tone, share.health.as_str())) }
                td { (text(share.cloud.as_str())) }
                td.prose { (text(reason(host, share, weights.unwrap_or_default()))) }
            }
        }
    };
    let clouds = std::collections::BTreeSet::from_iter(host.shares.iter().map(|share| share.cloud.as_str()));
    let (share, to) = route.shift.as_ref().map_or(("50".into(), ""), |it| (it.percent.to_string(), it.to.as_str()));
    let inputs = html! { (field("Percent", "percent", &share)) (select("To cloud", "to", clouds, to)) };
    card_with(
        text(&host.host),
        badges,
        html! {
            (table(&format!("Endpoints of {}", host.host), &["Endpoint", "Share", "Health", "Cloud", "Why"], rows))
            @if view.may_act() {
                .row.controls {
                    (view.action_form("shift", &[("host", &host.host)], inputs, "Shift traffic"))
                    @if is_overridden(host) { (view.action("release", &[("host", &host.host)], "End the override")) }
                }
            }
        },
    )
}

fn reason(HostRoute { route, .. }: &HostRoute, share: &Share, weights: &[ReducedWeight]) -> String {
    let rule = match (&share.left_out, &route.pin, &route.shift) {
        (Some(why), ..) => format!("Left out: {why}."),
        (None, Some(cloud), _) if *cloud == share.cloud => format!("The host is pinned to {cloud}."),
        _ if share.health == Health::Down => "Answered although it is down, because no eligible endpoint is up.".into(),
        (None, _, Some(Shift { percent, to })) if *to == share.cloud => {
            format!("A manual shift asks for {percent}% in {to}.")
        }
        (None, _, Some(Shift { to, .. })) => format!("Shares what {to} does not get, by weight."),
        _ if share.health == Health::Busy => "Has half of its weight, because it is busy.".into(),
        _ => "Healthy, so it shares the visitors by weight.".into(),
    };
    match weights.iter().find(|weight| weight.endpoint == share.endpoint) {
        Some(ReducedWeight { halvings, why, .. }) => {
            let why = why.as_ref().map_or(String::new(), |why| format!(": {why}"));
            format!("{rule} Reduced to 1/{} of its weight{why}.", 2_u64.saturating_pow((*halvings).into()))
        }
        None => rule,
    }
}

pub async fn plan_shift(view: &View) -> Result<Plan, Failure> {
    let share = view.required("percent")?.trim_end_matches('%').trim().parse::<u8>().ok().filter(|share| *share <= 100);
    let share = share.ok_or_else(|| Failure::invalid("write a whole percentage from 0 to 100, such as 20"))?;
    let (host, to) = (named_host(view).await?, view.required("to")?);
    let there = Vec::from_iter(host.shares.iter().filter(|it| it.cloud.as_str() == to));
    if there.is_empty() {
        return Err(Failure::invalid(format!("cloud {to} has no endpoint for {}", host.host)));
    }
    let now = f64::from(there.iter().map(|it| it.permille).sum::<u32>()) / 1000.0;
    let note = html! {
        p {
            "Cloud " (name(to)) " has " (percent(now)) " of the answers now. It gets " (share) "% while it and another cloud are up, "
            "and the other clouds share the rest. The shift stays until you end it."
        }
        @if there.iter().all(|it| it.health == Health::Down) { (notice(Tone::Warn, "That cloud's endpoints are down, so they get nothing until they are back.")) }
    };
    let title = format!("Shift {share}% of {} to {to}", host.host);
    let shift = json!({ "percent": share, "to": to });
    let edit = |spec: &mut Map<String, Value>| {
        spec.remove("pin");
        spec.insert("shift".into(), shift);
    };
    Ok(change_route(view, &host, title, "Shift traffic", edit).await?.note(note))
}

pub async fn plan_release(view: &View) -> Result<Plan, Failure> {
    let host = named_host(view).await?;
    let note = html! { p { "The clouds route this host by health and weight again." } };
    let edit = |spec: &mut Map<String, Value>| spec.retain(|field, _| !OVERRIDES.contains(&field.as_str()));
    Ok(change_route(view, &host, format!("End the override of {}", host.host), "End the override", edit)
        .await?
        .note(note))
}

async fn named_host(view: &View) -> Result<HostRoute, Failure> {
    let (client, host) = (view.client(), view.required("host")?);
    let read = |cloud: OneCloud| async move { Ok(cloud.routes(Some(host), None).await?.map(|mut it| it.hosts.pop())) };
    let agreed = client.quorum(&format!("the route of {host}"), read).await?;
    agreed.into_inner().ok_or_else(|| Failure::not_found("there is no such host"))
}

async fn change_route(
    view: &View,
    host: &HostRoute,
    title: String,
    confirm: &'static str,
    edit: impl FnOnce(&mut Map<String, Value>),
) -> Result<Plan, Failure> {
    let id = ObjectId::new(ROUTE, &host.host);
    let before = view.client().agreed_object(&id).await?;
    // Anybody may ask for a host's answers, but its route is hidden from other tenants.
    if before.is_none() && is_overridden(host) {
        return Err(Failure::forbidden(format!("only a cluster administrator or its tenant may change {id}")));
    }
    let stored = spec_of(before.as_deref()).unwrap_or_default();
    let mut spec = stored.clone();
    edit(&mut spec);
    if spec == stored {
        return Err(Failure::invalid(format!("{id} is already like that; there is nothing to change")));
    }
    let edits = vec![Edit::new(id, before, Some(spec))];
    Ok(Plan::change(view, title, confirm, edits).await?.back(Href::to("traffic")))
}
