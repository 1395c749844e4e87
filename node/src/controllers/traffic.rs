//! The traffic controller, active once a zone or a queue is declared. It proposes outages for the clouds and endpoints that fail this
//! cloud's probes, and keeps an endpoint for each replica of a routed service.

use super::probes::{self, Asking, Probes};
use super::{Controller, Desired, Raised, Reconciling, Round, alerts};
use crate::fleet::Reports;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tercet_core::alerts::Severity;
use tercet_core::declared::ObjectId;
use tercet_core::records::Broken;
use tercet_core::services::DeviceId;
use tercet_core::services::measured::DAY_MS;
use tercet_core::traffic::{ENDPOINT, EndpointSpec, Health, OUTAGE, OutageSpec, Subject, TRIES, Traffic};
use tercet_core::wire::sha256;

#[derive(Default)]
pub struct Failover(Probes);

impl Controller for Failover {
    fn kinds(&self) -> Vec<&'static str> {
        Traffic::KINDS.into()
    }

    fn reconcile<'a>(&'a mut self, round: &'a mut Round<'_>) -> Reconciling<'a> {
        Box::pin(async { watch(round, &mut self.0) })
    }

    fn forget_observations(&mut self) {
        self.0 = Probes::default();
    }
}

fn watch(round: &mut Round<'_>, probes: &mut Probes) -> Result<(), Broken> {
    let (traffic, reports) = (&round.objects.traffic, round.reports);
    round.is_active |= round.objects.watches_clouds();
    follow_services(round, reports);
    let mut asking = subjects(round, reports, probes)?;
    asking.retain(|subject, _| round.objects.timing(subject).is_some());
    let watched: BTreeMap<String, Subject> =
        asking.keys().map(|subject| (subject.to_string(), subject.clone())).collect();
    probes.run(asking);
    for (name, subject) in &watched {
        if let Subject::Cloud(cloud) = subject {
            round.federation.note_probe(cloud, probes.took(subject));
        }
        observe(round, name, subject, probes)?;
    }
    for name in traffic.outages.keys().filter(|name| !watched.contains_key(*name)) {
        round.desired.push(Desired::delete(OUTAGE, name, "it is watched no more"));
    }
    Ok(())
}

fn subjects(round: &Round<'_>, reports: &Reports, probes: &mut Probes) -> Result<BTreeMap<Subject, Asking>, Broken> {
    let (traffic, fleet) = (&round.objects.traffic, &round.objects.fleet);
    // With one other cloud it can say that it is back, since the third may be gone by then.
    let me = round.replica.read(|view| Ok(view.state.me().clone()))?;
    let mut all = BTreeMap::from([(Subject::Cloud(me), probes::known(true))]);
    for peer in round.federation.peers() {
        let via = peer.via.filter(|_| peer.connected);
        all.insert(Subject::Cloud(peer.cloud), probes::cloud(round.env.network.clone(), via));
    }
    for (name, endpoint) in &traffic.endpoints {
        let replica = || {
            let service = traffic.routes.get(&endpoint.host)?.service.as_ref()?;
            let device = DeviceId::new(endpoint.device.as_ref()?).ok()?;
            Some(probes::known(reports.state(&device, service, fleet.services.get(service)?).counts()))
        };
        let probed = endpoint.probe.as_ref().map(|probe| probes.endpoint(&endpoint.address, &endpoint.host, probe));
        all.extend(probed.or_else(replica).map(|asking| (Subject::Endpoint(name.clone()), asking)));
    }
    Ok(all)
}

fn observe(round: &mut Round<'_>, name: &str, subject: &Subject, probes: &Probes) -> Result<(), Broken> {
    let traffic = &round.objects.traffic;
    let health = traffic.health(subject);
    if health == Health::Down {
        round.alerts.push(match subject {
            Subject::Cloud(_) => {
                Raised::new(name, alerts::DOWN, Severity::Critical, format!("two clouds see {name} as down"))
            }
            Subject::Endpoint(name) => {
                Raised::new(name, alerts::FAILS, Severity::High, format!("endpoint {name} does not answer"))
            }
        });
    }
    let (Some(probed), Some(timing)) = (probes.probed(subject), round.objects.timing(subject)) else { return Ok(()) };
    let returns = match health {
        Health::Returning => alerts::deletions(round, &ObjectId::new(OUTAGE, name), DAY_MS)?,
        _ => 0,
    };
    let (health, after_ms) = health.next(probed, timing, returns);
    let (after, down_after) = (Duration::from_millis(after_ms), Duration::from_millis(timing.down_after_ms));
    let put = |why: String| Desired::put(OUTAGE, name, &OutageSpec { health }, why);
    let want = match health {
        Health::Up => Desired::delete(OUTAGE, name, format!("well for {after:?}")),
        Health::Busy => put(format!("nearly full for {after:?}")),
        Health::Returning => put(format!("answered for {after:?}")),
        Health::Down => put(format!("no answer for {down_after:?}, to {TRIES} tries or more")),
    };
    round.desired.push(want.after(after));
    Ok(())
}

/// A replica is an endpoint from when it runs until it is placed elsewhere.
fn follow_services(round: &mut Round<'_>, reports: &Reports) {
    let (traffic, fleet) = (&round.objects.traffic, &round.objects.fleet);
    let mut wanted = BTreeSet::<String>::new();
    for (host, route) in traffic.routes.iter().filter(|(host, _)| traffic.zone_of(host).is_some()) {
        let Some((service, spec)) = route.service.as_ref().and_then(|it| fleet.services.get_key_value(it)) else {
            continue;
        };
        for device in fleet.named(fleet.placements.get(service).into_iter().flatten()) {
            let Some(address) = fleet.declared[&device.id].address.clone() else { continue };
            let name = replica_endpoint(&device.id, host, |name| {
                wanted.contains(name) || traffic.endpoints.get(name).is_some_and(|other| other.host != *host)
            });
            if reports.state(&device.id, service, spec).counts() {
                let endpoint = EndpointSpec {
                    address,
                    cloud: device.cloud.clone(),
                    country: device.country.map(|country| country.value.to_string()),
                    device: Some(device.id.to_string()),
                    host: host.clone(),
                    near: BTreeSet::new(),
                    probe: None,
                    weight: EndpointSpec::usual_weight(),
                };
                round.desired.push(Desired::put(ENDPOINT, &name, &endpoint, format!("{service} runs there")));
            }
            wanted.insert(name);
        }
    }
    for (name, _) in traffic.endpoints.iter().filter(|(name, it)| it.device.is_some() && !wanted.contains(*name)) {
        round.desired.push(Desired::delete(ENDPOINT, name, "its replica is gone"));
    }
}

/// Two hosts can share the short hash. The second then takes a long one, so that it never replaces the first one's endpoint.
fn replica_endpoint(device: &DeviceId, host: &str, is_taken: impl Fn(&str) -> bool) -> String {
    let hash = sha256(host.as_bytes()).to_string();
    let short = format!("{device}-{hash:.8}");
    if is_taken(&short) { format!("{device}-{hash:.32}") } else { short }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_with_the_same_short_hash_get_different_endpoints() {
        let device = DeviceId::new("a").unwrap();
        let first = replica_endpoint(&device, "h6427.shop.example", |_| false);
        assert_eq!([first.clone(), replica_endpoint(&device, "h68275.shop.example", |_| false)], ["a-7286b3eb"; 2]);
        assert_ne!(replica_endpoint(&device, "h68275.shop.example", |name| name == first), first);
    }
}
