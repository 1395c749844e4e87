//! A service's objectives, and how much of their error budgets it has used.

use super::service::call;
use crate::prelude::*;
use tercet_api::compliance::ReportedRequests;
use tercet_api::services::{Compliance, ComplianceWindow};
use tercet_core::services::{Promise, Tier};

const MILLION: u64 = 1_000_000;
/// From this share of a budget on, it is shown as a warning.
const NEARLY_SPENT: f64 = 0.75;

pub async fn section(view: &View, id: &str, compliance: &Compliance) -> Result<Html, Failure> {
    let reported = view.get::<ReportedRequests>(call(id, &["requests"])?).await.best()?;
    let Some(month) = compliance.windows.last().filter(|month| month.uptime_ppm.is_some()) else {
        return Ok(card(
            "Error budgets",
            none("Nothing is measured yet. Devices report their probes once a replica has answered."),
        ));
    };
    let ms = |ms: Option<u16>| ms.map(|ms| format!("{ms} ms"));
    Ok(html! {
        (card("Error budgets, last 30 days", budgets(month, &compliance.guarantees)))
        .grid {
            (card("Probes by the devices", table("Probes", &["Window", ">Uptime", ">Errors", ">p95 latency", ">Probes"], html! {
                @for it in &compliance.windows {
                    tr {
                        td { "last " (text(&it.window)) }
                        (figure(it.uptime_ppm.map(ppm), it.broken.contains(&Promise::Uptime)))
                        (figure(it.errors_ppm.map(ppm), it.broken.contains(&Promise::Errors)))
                        (figure(ms(it.p95_ms), it.broken.contains(&Promise::Latency)))
                        td.num { (number(it.probes)) }
                    }
                }
            })))
            @if !reported.windows.is_empty() {
                (card("Requests that the service reported", table("Requests", &["Window", ">Errors", ">p95 latency", ">Requests"], html! {
                    @for it in &reported.windows {
                        tr {
                            td { "last " (text(&it.window)) }
                            (figure(it.errors_ppm.map(ppm), it.broken.contains(&Promise::Errors)))
                            (figure(ms(it.p95_ms), it.broken.contains(&Promise::Latency)))
                            td.num { (number(it.requests)) }
                        }
                    }
                })))
            }
        }
    })
}

fn budgets(month: &ComplianceWindow, tier: &Tier) -> Html {
    let (uptime, errors) = (u64::from(tier.uptime_ppm), u64::from(tier.errors_ppm));
    let rows = [
        (
            Promise::Uptime,
            "Uptime",
            format!("at least {}", ppm(uptime)),
            month
                .uptime_ppm
                .map(|it| (ppm(it), used(MILLION.saturating_sub(it), MILLION.saturating_sub(uptime)), "of the budget")),
        ),
        (
            Promise::Errors,
            "Errors",
            format!("at most {}", ppm(errors)),
            month.errors_ppm.map(|it| (ppm(it), used(it, errors), "of the budget")),
        ),
        // The API has no count of slow probes, so this is the distance to the target instead of a budget.
        (
            Promise::Latency,
            "p95 latency",
            format!("at most {} ms", tier.p95_ms),
            month.p95_ms.map(|it| (format!("{it} ms"), used(it.into(), tier.p95_ms.into()), "of the target")),
        ),
    ];
    table(
        "Error budgets",
        &["Objective", "State", "Target", ">Measured", "Used"],
        html! {
            @for (promise, label, target, measured) in rows {
                tr {
                    td { (label) }
                    @if let Some((value, used, of)) = measured {
                        @let (tone, state) = match used {
                            _ if month.broken.contains(&promise) => (Tone::Bad, "missed"),
                            NEARLY_SPENT.. => (Tone::Warn, "at risk"),
                            _ => (Tone::Ok, "met"),
                        };
                        td { (badge(tone, state)) }
                        td.nowrap { (target) }
                        td.num { (value) }
                        td { (meter(used.min(1.0), tone, format!("{:.0}% {of}", used * 100.0))) }
                    } @else {
                        td { (badge(Tone::Muted, "not measured")) } td.nowrap { (target) } td.num { "–" } td {}
                    }
                }
            }
        },
    )
}

/// A budget of nothing is spent by the first failure.
fn used(spent: u64, allowed: u64) -> f64 {
    if allowed == 0 { spent.min(1) as f64 } else { spent as f64 / allowed as f64 }
}

fn figure(value: Option<String>, is_missed: bool) -> Html {
    html! { td.num.bad[is_missed] { (value.as_deref().unwrap_or("–")) @if is_missed { " (missed)" } } }
}

/// Millionths as a percentage with all of its digits, because 99.99 % is not 100 %.
pub fn ppm(ppm: u64) -> String {
    format!("{}%", ppm as f64 / 10_000.0)
}
