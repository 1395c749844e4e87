//! The Services page: services and devices, with those that need attention first. The nodes sort and page both lists.

mod diversity;
mod logs;
mod service;
mod slo;
mod versions;

pub use versions::plan_rollback;

use crate::prelude::*;
use tercet_api::dashboard::{Dashboard, DeviceHealth, DeviceRow, DeviceRows, ServiceHealth, ServiceRow, ServiceRows};
use tercet_core::time::WallMillis;

/// The state of a degraded service that still serves.
pub const LESS_REDUNDANCY: &str = "serving, with less redundancy";
/// How many lost devices the notice at the top names.
const NAMED_DEVICES: usize = 5;
const MAX_SEARCH_CHARS: usize = 256;

pub async fn page(view: &View) -> Result<Page, Failure> {
    if let Some(id) = view.param("name") {
        return service::page(view, id).await;
    }
    let shows_devices = view.param("tab") == Some("devices");
    let offset = view.parsed::<usize>("after")?.unwrap_or(0);
    let search: String = view.param("q").unwrap_or_default().chars().take(MAX_SEARCH_CHARS).collect();
    let rows = |of: &str| {
        Call::get(&["v1", "dashboard", of])
            .query_unless_empty("search", &search)
            .query("offset", offset)
            .query("limit", ROWS)
    };
    let list = async {
        let (body, matching) = if shows_devices {
            let page = view.get::<DeviceRows>(rows("devices")).await.best()?;
            (device_table(view, &page.devices), page.matching)
        } else {
            let page = view.get::<ServiceRows>(rows("services")).await.best()?;
            (service_table(&page.services), page.matching)
        };
        let next = offset.checked_add(ROWS).filter(|next| (*next as u64) < matching).map(|next| next.to_string());
        Ok::<_, Failure>(if matching == 0 {
            none("Nothing matches.")
        } else {
            html! { (body) (view.pager(next.as_deref())) }
        })
    };
    let (summary, worst, list) = futures::join!(
        view.get::<Dashboard>(Call::get(&["v1", "dashboard"])),
        view.get::<DeviceRows>(Call::get(&["v1", "dashboard", "devices"]).query("limit", NAMED_DEVICES)),
        list,
    );
    let summary = summary.best()?;
    let Dashboard { services, devices, diversity_metrics: diversity, .. } = &*summary;
    let page = |body| Page::new("Services", body).lead("Where your services run, and which failures they survive.");
    if services.total == 0 && devices.total == 0 {
        return Ok(page(empty(
            "No services that you may see. Declare devices and a service in a file.",
            "tercet apply -f shop.toml",
        )));
    }
    let lost = devices.dead.saturating_add(devices.failing);
    let troubled = services.down.saturating_add(services.unplaced).saturating_add(services.degraded);
    let score = if diversity.placed_services == 0 { "–".into() } else { format!("{:.2}", diversity.diversity_score) };
    let lists = tabs([
        ("Services", Href::to("services"), !shows_devices),
        ("Devices", Href::to("services").with("tab", "devices"), shows_devices),
    ]);
    Ok(page(html! {
        @if lost > 0 && let Ok(worst) = worst.best() { (lost_devices(&worst.devices, lost)) }
        (stats([
            stat("Services", number(services.total), format!("{} healthy, {} not monitored", number(services.healthy), number(services.unmonitored))),
            stat("Need attention", number(troubled), format!("{} down, {} degraded, {} unplaced", services.down, services.degraded, services.unplaced)),
            stat("Devices", number(devices.total), format!("{} alive, {} dead", number(devices.alive), number(devices.dead))),
            stat("Mean diversity", score, format!("{} below their tier", number(diversity.below_tier))),
        ]))
        (lists)
        @if shows_devices {
            (card_with("Devices", view.filter("Filter by device"), list?))
            .grid.thirds {
                (distribution("Networks", &diversity.network_distribution))
                (distribution("Hardware vendors", &diversity.vendor_distribution))
                (distribution("Power regions", &diversity.power_region_distribution))
            }
        } @else {
            (card_with("Services", view.filter("Filter by service or device"), list?))
        }
    }))
}

fn lost_devices(worst: &[DeviceRow], lost: u64) -> Html {
    let named = Vec::from_iter(worst.iter().filter(|row| row.health < DeviceHealth::Alive));
    notice(
        Tone::Bad,
        html! {
            @for row in &named {
                "Device " (services_on(row)) @if row.health == DeviceHealth::Dead { " is dead. " } @else { " cannot run containers. " }
            }
            @if lost > named.len() as u64 { (link(Href::to("services").with("tab", "devices"), format!("See all {lost}."))) }
        },
    )
}

fn services_on(row: &DeviceRow) -> Html {
    link(Href::to("services").with("q", row.facts.id.as_str()), row.facts.id.as_str())
}

fn service_table(rows: &[ServiceRow]) -> Html {
    table(
        "Services",
        &["Service", "Health", "Replicas", "Tier", "Diversity", "Problem"],
        html! {
            @for row in rows {
                tr {
                    td {
                        (link(Href::to("services").with("name", &row.name), &row.name))
                        @if let Some(image) = &row.image { div.muted.small { (name(image)) } }
                    }
                    td {
                        (health_badge(row.health))
                        @if row.health == ServiceHealth::Degraded && row.serving { div.muted.small { (LESS_REDUNDANCY) } }
                    }
                    td { .row { @for (device, state) in &row.replicas { (badge(replica_tone(state).0, device)) } } }
                    td { (text(&row.tier)) }
                    td {
                        @if let Some(permille) = row.diversity_permille {
                            (score_meter(permille, if row.unmet.is_empty() { Tone::Ok } else { Tone::Warn }))
                        }
                    }
                    td.prose { (reported(&problem(row))) }
                }
            }
        },
    )
}

/// The replicas' colours alone must not carry the information.
fn problem(row: &ServiceRow) -> String {
    let lost =
        row.replicas.iter().filter(|(_, state)| is_lost(state)).map(|(device, state)| format!("{device}: {state}"));
    let lacks_primary = row.health == ServiceHealth::Down && row.replicas.values().any(|state| state == "runs");
    let primary = lacks_primary.then(|| "the route to its primary has no address".to_owned());
    let all = Vec::from_iter(primary.into_iter().chain(lost).chain(row.unmet.iter().cloned()));
    if all.is_empty() { row.alert.clone().unwrap_or_default() } else { all.join("; ") }
}

fn device_table(view: &View, rows: &[DeviceRow]) -> Html {
    let header =
        ["Device", "Health", "Last heartbeat", "Cloud", "Network", "Vendor", "Power region", "Country", ">Services"];
    table(
        "Devices",
        &header,
        html! {
            @for row in rows {
                @let tone = match row.health { DeviceHealth::Alive => Tone::Ok, DeviceHealth::Unmonitored => Tone::Muted, _ => Tone::Bad };
                tr {
                    td { (services_on(row)) }
                    td {
                        (badge(tone, row.health.as_str()))
                        @if row.drained { " " (badge(Tone::Info, "drained")) }
                        @if let Some(why) = &row.engine_error { div.muted.small { (text(why)) } }
                    }
                    td.nowrap {
                        @if let Some(ms) = row.heard_ms_ago { (view.ago(WallMillis(view.now().0.saturating_sub(ms)))) } @else { "–" }
                    }
                    @for (_, groups) in diversity::domains(&row.facts) { td.nowrap { (text(diversity::label(&groups))) } }
                    td.num { (number(row.services)) }
                }
            }
        },
    )
}

fn distribution(title: &str, groups: &std::collections::BTreeMap<String, u64>) -> Html {
    let mut largest = Vec::from_iter(groups);
    largest.sort_by_key(|(_, count)| std::cmp::Reverse(**count));
    card(
        title,
        bars(
            largest
                .into_iter()
                .map(|(group, count)| (group.clone(), *count as f64, plural(*count, "device"), Tone::Info)),
        ),
    )
}

fn health_badge(health: ServiceHealth) -> Html {
    let tone = match health {
        ServiceHealth::Down | ServiceHealth::Unplaced => Tone::Bad,
        ServiceHealth::Degraded => Tone::Warn,
        ServiceHealth::Starting => Tone::Info,
        ServiceHealth::Healthy => Tone::Ok,
        _ => Tone::Muted,
    };
    badge(tone, health.as_str())
}

/// The tone and the short name of a replica's state, as the API writes it.
fn replica_tone(state: &str) -> (Tone, &'static str) {
    match state {
        "runs" => (Tone::Ok, "running"),
        "starts" => (Tone::Info, "starting"),
        "nobody reports" => (Tone::Muted, "not monitored"),
        "dead" => (Tone::Bad, "device dead"),
        _ => (Tone::Bad, "failing"),
    }
}

fn is_lost(state: &str) -> bool {
    matches!(replica_tone(state).0, Tone::Bad)
}

fn score(permille: u32) -> String {
    format!("{:.2}", f64::from(permille) / 1000.0)
}

fn score_meter(permille: u32, tone: Tone) -> Html {
    meter(f64::from(permille) / 1000.0, tone, score(permille))
}
