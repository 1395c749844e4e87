//! The time in which a replica's own probes prove nothing: two clouds have recorded it as unreachable, or its service as
//! without a primary. Devices report up to six hours late, so each report is compared with the register's history.

use super::primary::role_of;
use crate::domains::alerts::agreed::RETURNED;
use crate::domains::alerts::attention::{VACANT, VACANT_AFTER_MS};
use crate::domains::register_heights;
use crate::domains::traffic::failover::endpoint_names;
use crate::peers::Shared;
use serde::de::DeserializeOwned;
use std::ops::Range;
use std::time::Duration;
use tercet_core::alerts::{self, ALERT, AlertSpec, SILENT};
use tercet_core::declared::ObjectId;
use tercet_core::leases::What;
use tercet_core::records::Fatal;
use tercet_core::register::{self, spec};
use tercet_core::services::kind::SERVICE;
use tercet_core::services::measured::SLOT_MS;
use tercet_core::services::{DeviceId, ServiceDefinition};
use tercet_core::traffic::{ENDPOINT, EndpointSpec, Health, OUTAGE, OutageSpec, Subject, Traffic, primary_endpoint};
use tercetd_raft::View;
use tokio::sync::Mutex;
use tokio::time::Instant;

/// How many versions of an object, or rows of a role's history, are searched for outages.
const VERSIONS: usize = 64;
/// However many devices report, a node asks the other clouds for their heights only this often.
const ASK_EVERY: Duration = Duration::from_millis(SLOT_MS);

/// A span of Unix time in milliseconds. One that still lasts ends at `u64::MAX`.
type Span = Range<u64>;

/// When the other clouds were last asked for the heights of their registers, and the lowest answer.
#[derive(Default)]
pub struct OtherHeights(Mutex<Option<(Instant, Option<u64>)>>);

/// Whether this cloud's register is as new as another one's. A cloud that is cut off would otherwise count its own
/// devices as up, because it has not learnt of the outage that the others record.
pub async fn is_history_current(shared: &Shared) -> Result<bool, Fatal> {
    let mut known = shared.domains().other_heights.0.lock().await;
    if known.is_none_or(|(asked, _)| asked.elapsed() >= ASK_EVERY) {
        let lowest = register_heights::of_others(shared).await.into_iter().map(|(_, height)| height).min();
        *known = Some((Instant::now(), lowest));
    }

    let own = shared.replica.read(|view| Ok(view.state.register().head().results.height))?;
    Ok(known.and_then(|(_, lowest)| lowest).is_some_and(|lowest| lowest <= own))
}

/// The recent spans in which the replica of a service on this device does not count as up.
pub fn of_replica(view: &View<'_>, traffic: &Traffic, service: &str, device: &DeviceId) -> Result<Vec<Span>, Fatal> {
    let mut all = vacancies(view, service)?;

    let alert = ObjectId::new(ALERT, alerts::name(device.as_str(), SILENT));
    all.extend(spans(view, &alert, |it: Option<AlertSpec>| it.is_some_and(|it| it.severity != RETURNED))?);

    for (host, _) in traffic.routes.iter().filter(|(_, route)| route.service.as_deref() == Some(service)) {
        if traffic.primary_hosts().contains(host) {
            let endpoint = ObjectId::new(ENDPOINT, primary_endpoint(host));
            all.extend(spans(view, &endpoint, |it: Option<EndpointSpec>| it.is_none())?);
            continue;
        }
        for endpoint in endpoint_names(device, host) {
            let outage = ObjectId::new(OUTAGE, Subject::Endpoint(endpoint).to_string());
            all.extend(spans(view, &outage, |it: Option<OutageSpec>| it.is_some_and(|it| it.health == Health::Down))?);
        }
    }
    Ok(all)
}

/// The spans in which a replicated service had no primary for long enough to raise an alert.
fn vacancies(view: &View<'_>, service: &str) -> Result<Vec<Span>, Fatal> {
    let definition = spec::<ServiceDefinition>(view.records, &ObjectId::new(SERVICE, service))?;
    let Some(definition) = definition.filter(ServiceDefinition::may_replicate) else { return Ok(Vec::new()) };
    let Some(lease) = role_of(view, service, &definition)? else { return Ok(Vec::new()) };

    let alert = ObjectId::new(ALERT, alerts::name(&format!("{}/{}", lease.spec.tenant, lease.spec.lease), VACANT));
    let mut vacancies = spans(view, &alert, |it: Option<AlertSpec>| it.is_some())?;
    if vacancies.is_empty() {
        return Ok(vacancies);
    }

    // The alert is raised late, and outlasts the election of the next holder.
    let history = view.state.lease_history(view.records, &lease, VERSIONS as u64)?;
    for span in &mut vacancies {
        span.start = span.start.saturating_sub(VACANT_AFTER_MS);
        for row in &history {
            if let What::Acquired { acquired_at, .. } = row.what
                && span.contains(&acquired_at.0)
            {
                span.end = acquired_at.0;
            }
        }
    }
    Ok(vacancies)
}

/// The spans in which an object's spec, or its deletion, stood for an outage.
fn spans<T: DeserializeOwned>(
    view: &View<'_>,
    id: &ObjectId,
    is_down: impl Fn(Option<T>) -> bool,
) -> Result<Vec<Span>, Fatal> {
    let mut spans = Vec::new();
    let mut end = u64::MAX;
    for version in register::history(view.records, id, VERSIONS)? {
        if is_down(version.spec.and_then(|spec| serde_json::from_slice(&spec).ok())) {
            spans.push(version.time.0..end);
        }
        end = version.time.0;
    }
    Ok(spans)
}
