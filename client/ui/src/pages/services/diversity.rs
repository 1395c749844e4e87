//! A service's failure domains: the matrix of its replicas, what remains if one domain fails, and the history of its score.

use super::{is_lost, score, score_meter};
use crate::prelude::*;
use std::collections::BTreeSet;
use tercet_api::services::{Compliance, ServiceDetails, ServiceReplica};
use tercet_core::services::{Device, Evidence};

/// One failure domain, such as the network `AS14618`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Domain {
    /// Its position in [`domains`].
    column: usize,
    kind: &'static str,
    group: String,
}

/// For each kind of failure domain, the groups that a device may be in. There is none if the fact is unknown.
pub fn domains(device: &Device) -> [(&'static str, Vec<String>); 5] {
    [
        ("cloud", vec![device.cloud.to_string()]),
        ("network", device.network.iter().map(|fact| format!("AS{}", fact.value)).collect()),
        ("vendor", device.vendor.iter().map(|fact| fact.value.to_string()).collect()),
        (
            "power region",
            device.power_region.iter().flat_map(|fact| fact.value.iter()).map(|it| it.to_string()).collect(),
        ),
        ("country", device.country.iter().map(|fact| fact.value.to_string()).collect()),
    ]
}

pub fn label(groups: &[String]) -> String {
    if groups.is_empty() { "unknown".into() } else { groups.join(" or ") }
}

impl Domain {
    fn all(replicas: &[ServiceReplica]) -> BTreeSet<Self> {
        let columns = replicas.iter().flat_map(|replica| domains(&replica.facts).into_iter().enumerate());
        columns
            .flat_map(|(column, (kind, groups))| groups.into_iter().map(move |group| Self { column, kind, group }))
            .collect()
    }

    /// Like placement, this assumes the worst: a device with an unknown fact may be in any group.
    fn takes(&self, device: &Device) -> bool {
        let groups = &domains(device)[self.column].1;
        groups.is_empty() || groups.contains(&self.group)
    }

    /// Replicas that are lost already do not remain.
    fn remaining(&self, replicas: &[ServiceReplica]) -> usize {
        replicas.iter().filter(|replica| !is_lost(&replica.state) && !self.takes(&replica.facts)).count()
    }

    fn title(&self) -> String {
        format!("{} {}", self.kind, self.group)
    }
}

pub fn section(view: &View, details: &ServiceDetails, compliance: &Compliance) -> Html {
    let (replicas, judgement) = (&details.summary.devices, &details.summary.judgement);
    if replicas.is_empty() {
        return html! {};
    }
    let all = Domain::all(replicas);
    let failed = all.iter().find(|domain| view.param("fail") == Some(&domain.title()));
    let tier =
        if details.unmet.is_empty() { badge(Tone::Ok, "meets its tier") } else { badge(Tone::Warn, "below its tier") };
    let mut points = Vec::from_iter(compliance.diversity.iter().map(|it| (it.since.0, f64::from(it.score) / 1000.0)));
    // A score holds until the next one, so the line has steps.
    let ends = points.iter().skip(1).map(|(since, _)| *since).chain([view.now().0]);
    points = points.iter().zip(ends).flat_map(|(&(since, score), end)| [(since, score), (end, score)]).collect();
    let parts = judgement.score;
    html! {
        @for unmet in &details.unmet { (notice(Tone::Warn, text(format!("Below its tier: {unmet}.")))) }
        (card_with("Diversity matrix", tier, html! {
            (matrix(view, replicas, &all, failed))
            @if let Some(domain) = failed {
                @let remaining = domain.remaining(replicas);
                (notice(Tone::Info, html! {
                    .row {
                        span { "If " strong { (text(domain.title())) } " fails, " (remaining) " of " (replicas.len()) " replicas remain." }
                        (verdict(remaining, replicas.len()))
                        a.button.small.end href=(view.here().without("fail")) { "Clear" }
                    }
                }))
            }
            p.muted.small {
                "Amber cells are shared by several replicas. Select a cell to see what happens if it fails."
                @if compliance.test_root { " The hardware is attested under a test root, which proves nothing." }
                @if judgement.rests_on == Some(Evidence::Declared) { " These facts are declared, not verified." }
            }
        }))
        .grid {
            (card("What if this fails", losses(view, replicas, &all)))
            (card_with("Diversity score", html! { strong { (score(parts.total)) } }, html! {
                (facts([
                    ("Networks", score_meter(parts.network, Tone::Info)),
                    ("Vendors", score_meter(parts.vendor, Tone::Info)),
                    ("Power regions", score_meter(parts.power_region, Tone::Info)),
                    ("Countries", score_meter(parts.country, Tone::Info)),
                ]))
                @if !points.is_empty() {
                    (line_chart("Diversity score over time", &[Series { name: "Score".into(), points }], |y| format!("{y:.2}")))
                }
            }))
        }
    }
}

fn matrix(view: &View, replicas: &[ServiceReplica], all: &BTreeSet<Domain>, failed: Option<&Domain>) -> Html {
    table(
        "Failure domains of each replica",
        &["Device", "Cloud", "Network", "Vendor", "Power region", "Country"],
        html! {
            @for ServiceReplica { device, facts, state, .. } in replicas {
                @let is_hit = failed.is_some_and(|domain| domain.takes(facts));
                tr {
                    td {
                    (name(device.as_str()))
                    @if is_lost(state) { " " (badge(Tone::Bad, "lost already")) } @else if is_hit { " " (badge(Tone::Bad, "would be lost")) }
                }
                    @for (column, (_, groups)) in domains(facts).iter().enumerate() {
                        @let own = Vec::from_iter(all.iter().filter(|it| it.column == column && groups.contains(&it.group)));
                        @let is_shared = own.iter().any(|it| replicas.iter().filter(|other| it.takes(&other.facts)).count() > 1);
                        @let is_cause = is_hit && failed.is_some_and(|domain| domain.column == column);
                        td.nowrap.bad[is_cause].warn[is_shared && !is_cause] {
                            @if own.is_empty() { span.muted { "unknown" } }
                            @for (at, domain) in own.iter().enumerate() {
                                @if at > 0 { " or " }
                                (link(view.here().with("fail", domain.title()), &domain.group))
                            }
                        }
                    }
                }
            }
        },
    )
}

/// The worst failure of each kind, the worst kind first.
fn losses(view: &View, replicas: &[ServiceReplica], all: &BTreeSet<Domain>) -> Html {
    let mut worst = Vec::from_iter(all.iter().map(|domain| (domain.remaining(replicas), domain)));
    worst.sort_by_key(|(remaining, domain)| (domain.column, *remaining));
    worst.dedup_by_key(|(_, domain)| domain.column);
    worst.sort_by_key(|(remaining, _)| *remaining);
    table(
        "The worst failure of each kind",
        &["Worst failure", ">Replicas left", "Result"],
        html! {
            @for (remaining, domain) in worst {
                tr {
                    td { (link(view.here().with("fail", domain.title()), domain.title())) }
                    td.num { (remaining) " of " (replicas.len()) }
                    td { (verdict(remaining, replicas.len())) }
                }
            }
        },
    )
}

fn verdict(remaining: usize, replicas: usize) -> Html {
    match remaining {
        0 => badge(Tone::Bad, "outage"),
        _ if remaining > replicas / 2 => badge(Tone::Ok, "keeps a majority"),
        _ => badge(Tone::Warn, "loses its majority"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tercet_core::services::Known;

    #[test]
    fn unknown_facts_and_lost_replicas_count_against_a_service() {
        let replica = |id: &str, network: Option<u32>, state: &str| {
            let mut facts = Device::new(id.parse().unwrap(), "aws".parse().unwrap());
            facts.network = network.map(Known::declared);
            ServiceReplica { device: facts.id.clone(), state: state.into(), facts, test_root: false }
        };
        let replicas = [
            replica("a", Some(1), "runs"),
            replica("b", Some(2), "runs"),
            replica("c", None, "runs"),
            replica("d", Some(3), "dead"),
        ];
        let remaining = Vec::from_iter(
            Domain::all(&replicas).iter().map(|it| format!("{}: {}", it.title(), it.remaining(&replicas))),
        );
        assert_eq!(remaining, ["cloud aws: 0", "network AS1: 1", "network AS2: 1", "network AS3: 2"]);
    }
}
