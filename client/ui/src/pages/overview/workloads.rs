//! One tile each for services, devices, roles and queues, so that a fault in any of them shows on the first page.

use crate::pages::services::LESS_REDUNDANCY;
use crate::pages::{leaders, queues};
use crate::prelude::*;
use std::time::Duration;
use tercet_api::dashboard::{Dashboard, ServiceCounts};

/// The Overview does not wait longer for these lists. A tile that is late appears with the next update.
const WAIT: Duration = Duration::from_millis(300);

pub struct Tile {
    label: &'static str,
    href: Href,
    value: String,
    hint: String,
    pub tone: Tone,
    /// A clause for the sentence of health, such as "1 device is dead".
    pub fault: Option<String>,
}

impl Tile {
    fn new(label: &'static str, href: impl Into<Href>, value: String, hint: impl Into<String>) -> Self {
        Self { label, href: href.into(), value, hint: hint.into(), tone: Tone::Ok, fault: None }
    }

    fn muted(label: &'static str, href: impl Into<Href>, value: &str, hint: &str) -> Self {
        Self { tone: Tone::Muted, ..Self::new(label, href, value.into(), hint) }
    }

    /// Reports the first of these states that some `noun` is in.
    fn unless(self, noun: &str, states: &[(u64, Tone, &str)]) -> Self {
        let Some(&(count, tone, state)) = states.iter().find(|(count, ..)| *count > 0) else { return self };
        let fault = format!("{} {} {state}", plural(count, noun), if count == 1 { "is" } else { "are" });
        Self { tone, hint: format!("{} {state}", number(count)), fault: Some(fault), ..self }
    }

    pub fn render(&self) -> Html {
        stat(link(self.href.clone(), self.label), &self.value, html! { span.dot.(self.tone.class()) { (self.hint) } })
    }
}

pub async fn tiles(view: &View) -> [Tile; 4] {
    async fn in_time<T>(read: impl Future<Output = Result<T, Failure>>) -> Option<T> {
        tokio::time::timeout(WAIT, read).await.ok()?.ok()
    }
    let summary = async { view.get::<Dashboard>(Call::get(&["v1", "dashboard"])).await.best() };
    let (summary, roles, queues) =
        futures::join!(in_time(summary), in_time(leaders::held(view)), in_time(queues::totals(view)));
    let missing = |label, href: Href, is_known: bool| match is_known {
        true => Tile::muted(label, href, "0", "none declared"),
        false => Tile::muted(label, href, "–", "no answer yet"),
    };
    let services = match summary.as_ref().map(|summary| summary.services) {
        Some(all) if all.total > 0 => services(all),
        all => missing("Services", "services".into(), all.is_some()),
    };
    let to_devices = Href::to("services").with("tab", "devices");
    let devices = match summary.as_ref().map(|summary| summary.devices) {
        Some(all) if all.total > 0 => {
            let tone = if all.alive == all.total { Tone::Ok } else { Tone::Muted };
            Tile {
                tone,
                ..Tile::new("Devices", to_devices, of(all.alive, all.total), unmonitored(all.unmonitored, "alive"))
            }
            .unless("device", &[(all.dead, Tone::Bad, "dead"), (all.failing, Tone::Bad, "failing")])
        }
        all => missing("Devices", to_devices, all.is_some()),
    };
    let roles = match roles {
        Some([0, 0, jobs]) if jobs > 0 => Tile::new("Roles", "leaders", number(jobs), "between runs"),
        Some([held, lacking, all]) if all > 0 => Tile::new("Roles", "leaders", of(held, held + lacking), "held")
            .unless("role", &[(lacking, Tone::Warn, "without a holder")]),
        all => missing("Roles", "leaders".into(), all.is_some()),
    };
    let queues = match queues {
        Some(all) if all.queues > 0 => {
            let (tone, hint) = match all.dead_letters {
                0 => (Tone::Ok, format!("{} ready", plural(all.ready, "message"))),
                dead => (Tone::Warn, plural(dead, "dead letter")),
            };
            Tile { tone, ..Tile::new("Queues", "queues", number(all.queues), hint) }
                .unless("queue", &[(all.stuck, Tone::Bad, "stuck")])
        }
        all => missing("Queues", "queues".into(), all.is_some()),
    };
    [services, devices, roles, queues]
}

/// The figure counts the services that serve, so one that has lost a replica differs from one that is down.
fn services(all: ServiceCounts) -> Tile {
    let hint = match all.starting {
        0 => unmonitored(all.unmonitored, "healthy"),
        starting => format!("{} starting", number(starting)),
    };
    let tone = if all.healthy == all.total { Tone::Ok } else { Tone::Muted };
    let do_all_serve = all.serving >= all.healthy.saturating_add(all.degraded).saturating_add(all.starting);
    let states = [
        (all.down, Tone::Bad, "down"),
        (all.unplaced, Tone::Warn, "unplaced"),
        (all.degraded, Tone::Warn, if do_all_serve { LESS_REDUNDANCY } else { "degraded" }),
    ];
    Tile { tone, ..Tile::new("Services", "services", of(all.serving, all.total), hint) }.unless("service", &states)
}

fn of(part: u64, total: u64) -> String {
    format!("{} of {}", number(part), number(total))
}

fn unmonitored(count: u64, otherwise: &str) -> String {
    match count {
        0 => otherwise.to_owned(),
        _ => format!("{} not monitored", number(count)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_service_that_serves_with_less_redundancy_is_told_from_one_that_is_down() {
        for (degraded, down, serving, value, tone, fault) in [
            (2, 0, 2, "2 of 2", Tone::Warn, "2 services are serving, with less redundancy"),
            (1, 1, 1, "1 of 2", Tone::Bad, "1 service is down"),
            (2, 0, 1, "1 of 2", Tone::Warn, "2 services are degraded"),
        ] {
            let mut all = ServiceCounts::default();
            (all.total, all.degraded, all.down, all.serving) = (2, degraded, down, serving);
            let tile = services(all);
            assert_eq!((tile.value.as_str(), tile.tone, tile.fault.as_deref()), (value, tone, Some(fault)));
        }
    }
}
