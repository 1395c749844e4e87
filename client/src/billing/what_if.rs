//! Collects a month's totals and the declared objects that a what-if simulation refers to.
//!
//! Use an administrator's token. Nodes give others only their own customers and no costs, which would look like a full margin.
//! Everything comes from a quorum of clouds, unless the route names one cloud.

use crate::connection::client::{Client, Patience, Route};
use crate::connection::error::{Error, OperationError};
use crate::connection::one_cloud::OneCloud;
use futures::future::join_all;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::collections::BTreeMap;
use std::time::Duration;
use tercet_core::billing::economics::{Item, SCENARIO, ScenarioSpec, Totals};
use tercet_core::billing::rating::{Line, LineKind, Unpriced};
use tercet_core::billing::{BILLING, BillingSpec, CUSTOMER, Dimensions, Money, Month, PRICE, SETTINGS};
use tercet_core::quote::shown;
use tercet_core::services::kind::TIER;
use tercet_core::services::{Standard, TierDefinition};
use tercet_core::traffic::{ENDPOINT, EndpointSpec, Policy, ROUTE, RouteDefinition};
use tercet_economics::{Books, Endpoint};

/// How long a cloud has to report the latency of a service.
const ASK_LATENCY: Duration = Duration::from_secs(3);
/// How many services' latencies are requested concurrently.
const AT_ONCE: usize = 16;

/// Specs by kind and name.
#[derive(Debug, Default)]
pub struct Objects(BTreeMap<String, BTreeMap<String, Value>>);

impl Objects {
    pub async fn of_cluster(client: &Client, route: &Route) -> Result<Self, OperationError> {
        let mut objects = Self::default();
        for kind in [BILLING, PRICE, CUSTOMER, TIER, SCENARIO, ENDPOINT, ROUTE] {
            let read =
                |cloud: OneCloud| async move { Ok(cloud.objects(Some(kind), false).await?.map(|it| it.objects)) };
            for object in client.quorum_unless_only(route, &format!("the objects of kind {kind}"), read).await? {
                objects.insert(object.kind, object.name, object.spec.unwrap_or_default());
            }
        }
        Ok(objects)
    }

    pub fn insert(&mut self, kind: String, name: String, spec: Value) {
        self.0.entry(kind).or_default().insert(name, spec);
    }

    pub fn of<T: DeserializeOwned>(&self, kind: &str) -> Result<BTreeMap<String, T>, OperationError> {
        let read = |(name, spec): (&String, &Value)| match T::deserialize(spec) {
            Ok(spec) => Ok((name.clone(), spec)),
            Err(error) => {
                Err(OperationError::Failed(format!("cannot read {kind} {name}: {error}; upgrade this program")))
            }
        };
        self.0.get(kind).into_iter().flatten().map(read).collect()
    }

    pub fn settings(&self) -> Result<BillingSpec, OperationError> {
        Ok(self.of(BILLING)?.remove(SETTINGS).unwrap_or_default())
    }

    pub fn scenario(&self, name: &str) -> Result<ScenarioSpec, OperationError> {
        let mut scenarios = self.of(SCENARIO)?;
        scenarios.remove(&name.to_lowercase()).ok_or_else(|| {
            let advice = match scenarios.into_keys().collect::<Vec<_>>().join(", ") {
                none if none.is_empty() => "see `tercet explain scenario`".into(),
                names => format!("use one of {names}"),
            };
            Error::Invalid(format!("no scenario {} is declared; {advice}", shown(name))).into()
        })
    }
}

/// Builds [`Books`] one customer at a time.
#[derive(Debug)]
pub struct Builder {
    pub books: Books,
    pub tiers: BTreeMap<String, TierDefinition>,
    decimals: u32,
}

impl Builder {
    pub fn new(objects: &Objects, month: Option<Month>) -> Result<Self, OperationError> {
        let (mut books, settings) = (Books::default(), objects.settings()?);
        (books.month, books.prices, books.customers) = (month, objects.of(PRICE)?, objects.of(CUSTOMER)?);
        books.currency.clone_from(&settings.currency);
        for (name, spec) in objects.of::<EndpointSpec>(ENDPOINT)?.into_iter().filter(|(_, it)| it.device.is_none()) {
            let mut endpoint = Endpoint::default();
            endpoint.cloud = spec.cloud.to_string();
            (endpoint.weight, endpoint.has_probe) = (spec.weight.into(), spec.probe.is_some());
            books.hosts.entry(spec.host).or_default().endpoints.insert(name, endpoint);
        }
        for (name, route) in objects.of::<RouteDefinition>(ROUTE)? {
            let host = books.hosts.entry(name).or_default();
            (host.service, host.is_adaptive) = (route.service, route.policy == Policy::Adaptive);
        }
        Ok(Self { books, tiers: objects.of(TIER)?, decimals: settings.decimals() })
    }

    pub fn add(&mut self, name: &str, lines: &[Line], credit: Money, unpriced: &[Unpriced], p95_ms: Option<u32>) {
        let mut totals = Totals::new(name);
        (totals.items, totals.credit, totals.p95_ms, totals.decimals) =
            (Item::of(lines), credit, p95_ms, self.decimals);
        if let Some(spec) = self.books.customers.get(name) {
            let custom = || self.tiers.get(&spec.tier)?.tier().ok();
            totals.target_ms = Standard::named(&spec.tier).map(Standard::tier).or_else(custom).map(|tier| tier.p95_ms);
            totals.region.clone_from(&spec.region);
        }
        self.books.totals.push(totals);
        for it in unpriced.iter().filter(|it| it.is_outstanding()) {
            let usage = usage(&it.meter, &it.dimensions);
            self.books.gaps.push(format!("{name}: {} {usage} are unpriced, because {}.", it.quantity, it.reason));
        }
        for line in lines.iter().filter(|line| {
            matches!(line.kind, LineKind::Usage | LineKind::ServiceHours)
                && (line.is_cost_missing || line.cost.is_none())
        }) {
            let usage = usage(&line.meter, &line.dimensions);
            self.books.gaps.push(format!("{name}: no cost is declared for some {usage}, so its margin is too high."));
        }
    }
}

/// Reads the cluster's usage for a month, by default the current one. Latencies are read only if the scenario changes
/// one.
pub async fn of_cluster(
    client: &Client,
    route: &Route,
    objects: &Objects,
    month: Option<Month>,
    scenario: &ScenarioSpec,
) -> Result<Books, OperationError> {
    let read = |cloud: OneCloud| async move { cloud.all_usage_reports(month).await };
    let all = client.quorum_unless_only(route, "the usage", read).await?;
    let (mut builder, month) = (Builder::new(objects, Some(all.month))?, all.month);
    for report in &all.reports {
        if let Some((spec, tier)) = builder.books.customers.get_mut(&report.customer).zip(report.tier.as_ref()) {
            spec.tier.clone_from(tier);
        }
        builder.add(&report.customer, &report.lines, report.credits, &report.unpriced, None);
    }
    let mut books = builder.books;
    let mut lines = all.reports.iter().flat_map(|report| &report.lines);
    if books.gaps.is_empty() && lines.all(|line| matches!(line.kind, LineKind::Fee | LineKind::Manual)) {
        books.gaps.push(format!("No usage is counted in {month}; name another month with --month."));
    }
    let is_behind = |cloud: OneCloud| async move {
        Ok(cloud.metering().await?.map(|it| it.paused_at.is_some() || it.is_backlogged))
    };
    if client.quorum_unless_only(route, "the progress of metering", is_behind).await? {
        books.gaps.insert(0, "Metering is behind, so recent usage is missing; see `tercet usage status`.".into());
    }
    if all.reports.iter().any(|report| !report.malformed.is_empty()) {
        books.gaps.insert(0, "Some usage events are malformed; `tercet usage status` lists them.".into());
    }
    if !scenario.latency.is_empty() {
        measure(client, route, &mut books).await?;
    }
    Ok(books)
}

/// Fills in each customer's latency: the p95 of its tenant's service that is worst relative to its target, by the
/// probes of the last 30 days. Probes are used because they, not reported requests, decide SLA credits.
async fn measure(client: &Client, route: &Route, books: &mut Books) -> Result<(), OperationError> {
    let names = |cloud: OneCloud| async move {
        Ok(cloud.services().await?.map(|all| Vec::from_iter(all.into_iter().map(|it| it.name))))
    };
    let mut services = client.quorum_unless_only(route, "the services", names).await?;
    let is_of = |service: &str, customer: &str| {
        let tenant = books.customers.get(customer).and_then(|spec| spec.tenant.as_ref());
        tenant.is_some_and(|tenant| service.split('/').next() == Some(tenant.as_str()))
    };
    services.retain(|service| books.totals.iter().any(|totals| is_of(service, &totals.name)));
    let mut latencies = Vec::new();
    for some in services.chunks(AT_ONCE) {
        let asked = Vec::from_iter(some.iter().map(|service| latency(client, route, service)));
        for found in join_all(asked).await {
            latencies.push(found?);
        }
    }
    for totals in &mut books.totals {
        let own = services.iter().zip(&latencies).filter(|(service, _)| is_of(service, &totals.name));
        let measured = own.filter_map(|(_, (p95_ms, target_ms))| Some((u32::from((*p95_ms)?), *target_ms)));
        let closest = measured.max_by_key(|(ms, target)| u64::from(*ms) * 1_000_000 / u64::from(*target).max(1));
        if let Some((p95_ms, target_ms)) = closest {
            (totals.p95_ms, totals.target_ms) = (Some(p95_ms), Some(target_ms));
        }
    }
    Ok(())
}

/// A service's p95 latency and its target. Clouds hold different probes, so these are the figures that a quorum reaches.
async fn latency(client: &Client, route: &Route, service: &str) -> Result<(Option<u16>, u32), Error> {
    let read = |cloud: OneCloud| async move {
        let found = cloud.compliance(service).await?;
        Ok(found.map(|it| (it.windows.iter().rev().find_map(|window| window.p95_ms), it.guarantees.p95_ms)))
    };
    if !matches!(route, Route::Only(_)) {
        let replies = client.with_patience(Patience::once(ASK_LATENCY)).each_cloud(read).await;
        let answers = || replies.iter().filter_map(|(_, reply)| reply.clone().ok());
        let p95_ms = client.reached_among(answers().map(|answer| answer.map(|it| it.0)));
        let target_ms = client.reached_among(answers().map(|answer| answer.map(|it| it.1)));
        if let Some((p95_ms, target_ms)) = p95_ms.zip(target_ms) {
            return Ok((*p95_ms, *target_ms));
        }
    }
    client.quorum_unless_only(route, &format!("the latency of {service}"), read).await
}

/// Formats a meter with its dimensions, such as `input-tokens (model=gpt-4o)`.
fn usage(meter: &str, dimensions: &Dimensions) -> String {
    let pairs: Vec<String> = dimensions.iter().map(|(name, value)| format!("{name}={value}")).collect();
    if pairs.is_empty() { meter.into() } else { format!("{meter} ({})", pairs.join(", ")) }
}
