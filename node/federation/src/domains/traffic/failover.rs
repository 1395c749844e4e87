//! The traffic controller, active once a zone or a queue is declared. It proposes outages for the clouds and endpoints that fail this
//! cloud's probes or make no progress, and keeps an endpoint for each replica of a routed service, or for its primary.

use super::probes::{self, Asking, Probes};
use crate::controllers::reports::Reports;
use crate::controllers::{Controller, Desired, Raised, Reconciling, Round, TICK};
use crate::domains::alerts::agreed;
use crate::domains::services::assignments;
use crate::domains::services::primary::Primary;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use tercet_core::alerts::Severity;
use tercet_core::declared::ObjectId;
use tercet_core::quote::Command;
use tercet_core::records::Fatal;
use tercet_core::services::rollout::Stage;
use tercet_core::services::{Device, DeviceId, HealthCheck, Probe, Protocol, ServiceDefinition};
use tercet_core::time::DAY_MS;
use tercet_core::traffic::{
    ENDPOINT, EndpointSpec, Health, OUTAGE, OutageSpec, Probed, Subject, TRIES, Traffic, primary_endpoint,
};
use tercet_core::wire::sha256;

/// The silence after which a device is suspect: three heartbeats at their default interval.
const MISSED_HEARTBEATS: Duration = Duration::from_secs(15);
/// How long a replica's return from an outage lengthens its next failback. For other endpoints and for clouds it is a
/// day.
const REPLICA_MEMORY_MS: u64 = 3_600_000;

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

fn watch(round: &mut Round<'_>, probes: &mut Probes) -> Result<(), Fatal> {
    let (traffic, reports) = (&round.objects.traffic, round.reports);
    round.is_active |= round.objects.watches_clouds();
    follow_services(round, reports)?;
    for id in round.changed.iter().filter(|id| id.kind == ENDPOINT) {
        probes.forget_address(&Subject::Endpoint(id.name.clone()));
    }
    let mut asking = subjects(round, probes)?;
    asking.retain(|subject, _| round.objects.timing(subject).is_some());
    let watched: BTreeMap<String, Subject> =
        asking.keys().map(|subject| (subject.to_string(), subject.clone())).collect();
    probes.run(asking);
    for (name, subject) in &watched {
        match subject {
            Subject::Cloud(cloud) => round.federation.note_probe(cloud, probes.took(subject)),
            Subject::Endpoint(endpoint) => {
                round.answers.extend(probes.answered(subject).map(|it| (endpoint.clone(), it)))
            }
        }
        observe(round, name, subject, probes)?;
    }
    for name in traffic.outages.keys().filter(|name| !watched.contains_key(*name)) {
        round.desired.push(Desired::delete(OUTAGE, name, "it is watched no more"));
    }
    Ok(())
}

fn subjects(round: &Round<'_>, probes: &mut Probes) -> Result<BTreeMap<Subject, Asking>, Fatal> {
    let traffic = &round.objects.traffic;
    // A cloud counts itself as up, so that it can end its own outage with only one other cloud. The third may be down
    // by then.
    let me = round.replica.read(|view| Ok(view.state.me().clone()))?;
    let mut all = BTreeMap::from([(Subject::Cloud(me), probes::known(true))]);
    for peer in round.federation.peers() {
        let via = peer.via.filter(|_| peer.connected);
        all.insert(Subject::Cloud(peer.cloud), probes::cloud(round.env.network.clone(), via));
    }
    for (name, endpoint) in &traffic.endpoints {
        let subject = Subject::Endpoint(name.clone());
        let asking = match &endpoint.probe {
            Some(probe) => Some(probes.endpoint(&endpoint.address, &endpoint.host, probe)),
            None => replica(round, &subject, endpoint, probes)?,
        };
        all.extend(asking.map(|asking| (subject, asking)));
    }
    Ok(all)
}

/// Creates the probe of a replica, which is up if its agent says so and this cloud's probe does not contradict that.
/// Returns `None` for any other endpoint, for a primary, whose lease is its probe, and for a replica that is updated in
/// place, because a planned restart is no outage.
fn replica(
    round: &Round<'_>,
    subject: &Subject,
    endpoint: &EndpointSpec,
    probes: &mut Probes,
) -> Result<Option<Asking>, Fatal> {
    let (traffic, fleet) = (&round.objects.traffic, &round.objects.fleet);
    let service =
        traffic.routes.get(&endpoint.host).and_then(|route| fleet.services.get_key_value(route.service.as_ref()?));
    let device = endpoint.device.as_ref().and_then(|device| DeviceId::new(device).ok());
    let device = device.filter(|_| !traffic.primary_hosts().contains(&endpoint.host));
    let Some(((name, service), device)) = service.zip(device) else { return Ok(None) };
    let assigned = round.rollouts.get(name).and_then(|rollout| rollout.spec.replicas.get(&device));
    if assigned.is_some_and(|replica| replica.stage == Stage::Updating) {
        return Ok(None);
    }
    let is_healthy = round.reports.state(&device, name, service).counts();
    let address = probeable(&endpoint.address).filter(|_| is_healthy && round.env.network.reaches_devices());
    let Some((address, assigned)) = address.zip(assigned) else { return Ok(Some(probes::known(is_healthy))) };
    let revision = round.replica.read(|view| assignments::revision(view.records, name, &assigned.revision))?;
    let probe = match revision.and_then(|revision| published_check(&revision.definition)) {
        Some(HealthCheck::Http(probe)) => probes.endpoint(&endpoint.address, &endpoint.host, &probe),
        Some(check) => probes::tcp(SocketAddr::new(address, check.port())),
        None => return Ok(Some(probes::known(true))),
    };
    // A new leader has never reached a machine that died before the election, but must still count its failed probes.
    let is_suspect =
        traffic.health(subject) == Health::Down && round.reports.silence(&device) > Some(MISSED_HEARTBEATS);
    Ok(Some(probes.replica(subject, probe, is_suspect)))
}

/// An enrolled device chooses its own address, so nodes probe neither host names nor the range of the clouds' metadata services.
fn probeable(address: &str) -> Option<IpAddr> {
    let address = address.parse::<IpAddr>().ok()?.to_canonical();
    let is_link_local = match address {
        IpAddr::V4(address) => address.is_link_local(),
        IpAddr::V6(address) => address.is_unicast_link_local(),
    };
    (!is_link_local && !address.is_unspecified() && !address.is_multicast()).then_some(address)
}

/// Returns the service's probe with the device's port in place of the container's. If the probed port is not published,
/// returns a TCP check of a published one.
fn published_check(service: &ServiceDefinition) -> Option<HealthCheck> {
    let published = || service.ports.iter().filter(|port| port.protocol == Protocol::Tcp);
    let device_port = |container: u16| match service.is_on_host_network() {
        true => Some(container),
        false => published().find(|port| port.container == container).map(|port| port.device),
    };
    match service.probe.as_ref().and_then(|check| Some((check, device_port(check.port())?))) {
        Some((HealthCheck::Http(probe), port)) => Some(HealthCheck::Http(Probe { port, path: probe.path.clone() })),
        Some((_, port)) => Some(HealthCheck::Tcp(port)),
        None => published().next().map(|port| HealthCheck::Tcp(port.device)),
    }
}

fn observe(round: &mut Round<'_>, name: &str, subject: &Subject, probes: &Probes) -> Result<(), Fatal> {
    let traffic = &round.objects.traffic;
    let health = traffic.health(subject);
    if health == Health::Down {
        round.alerts.push(match subject {
            Subject::Cloud(_) => Raised::cloud_down(name),
            Subject::Endpoint(name) => Raised::new(name, agreed::FAILS, Severity::High, failure(round, name)),
        });
    }
    let (Some(probed), Some(timing)) = (probes.probed(subject), round.objects.timing(subject)) else { return Ok(()) };
    let stall = match subject {
        // The last round before `down_after` decides, so that failover does not begin up to a round late.
        Subject::Cloud(cloud) => round
            .federation
            .shared
            .stall_within(cloud, Duration::from_millis(timing.down_after_ms).saturating_sub(TICK)),
        Subject::Endpoint(_) => None,
    };
    let probed = stall.map_or(probed, |_| Probed { failures: TRIES, failing_ms: timing.down_after_ms, ..probed });
    let is_replica = matches!(subject, Subject::Endpoint(it) if traffic.endpoints[it].device.is_some());
    let memory_ms = if is_replica { REPLICA_MEMORY_MS } else { DAY_MS };
    let returns = match health {
        Health::Returning => agreed::deletions(round, &ObjectId::new(OUTAGE, name), memory_ms)?,
        _ => 0,
    };
    let next = if is_replica { Health::next_of_replica } else { Health::next };
    let (health, mut after_ms) = next(health, probed, timing, returns);
    // A degraded `status` takes effect sooner than a high load, because moving traffic cannot make it oscillate.
    let is_degraded = health == Health::Busy && probes.is_degraded(subject);
    if is_degraded {
        after_ms = after_ms.min(timing.down_after_ms);
    }
    let (after, down_after) = (Duration::from_millis(after_ms), Duration::from_millis(timing.down_after_ms));
    let put = |why: String| Desired::put(OUTAGE, name, &OutageSpec { health }, why);
    let want = match health {
        Health::Up => Desired::delete(OUTAGE, name, format!("well for {after:?}")),
        Health::Busy if is_degraded => put(format!("its status was not healthy for {after:?}")),
        Health::Busy => put(format!("nearly full for {after:?}")),
        Health::Returning => put(format!("answered for {after:?}")),
        Health::Down => put(match stall {
            Some(stall) => stall.cause().into(),
            None => format!("no answer for {down_after:?}, to {TRIES} tries or more"),
        }),
    };
    if let (Subject::Cloud(cloud), Health::Down) = (subject, health) {
        round.seen_down.push(cloud.clone());
    }
    round.desired.push(want.after(after));
    Ok(())
}

/// The text of an endpoint's alert. The name of a replica's endpoint is a hash, which tells a reader nothing.
fn failure(round: &Round<'_>, name: &str) -> String {
    let traffic = &round.objects.traffic;
    let EndpointSpec { host, device, .. } = &traffic.endpoints[name];
    match device.as_ref().zip(traffic.routes.get(host).and_then(|route| route.service.as_ref())) {
        Some((device, service)) => {
            let show = Command::new("tercet service show").arg(service);
            format!("the replica of {service} on {device} does not answer for {host}; see `{show}`")
        }
        None => format!("endpoint {name} does not answer for {host}"),
    }
}

/// Keeps an endpoint for each serving replica of a routed service. The service's rollout says which replicas serve.
/// Without a rollout, a replica is an endpoint from when it runs until it is placed elsewhere.
fn follow_services(round: &mut Round<'_>, reports: &Reports) -> Result<(), Fatal> {
    let (traffic, fleet) = (&round.objects.traffic, &round.objects.fleet);
    let mut wanted = BTreeSet::<String>::new();
    for (host, route) in traffic.routes.iter().filter(|(host, _)| traffic.zone_of(host).is_some()) {
        let Some((service, spec)) = route.service.as_ref().and_then(|it| fleet.services.get_key_value(it)) else {
            continue;
        };
        if spec.image.is_some() && !fleet.definitions[service].is_published() {
            let says = format!(
                "a route names {service}, which publishes no port, so clients are refused; add `ports` to the service"
            );
            round.alerts.push(Raised::new(service, "no-port", Severity::High, says));
        }
        let rollout = round.rollouts.get(service).map(|rollout| rollout.spec.clone());
        if traffic.primary_hosts().contains(host) {
            let primary = Primary::of(round, service, rollout.as_deref())?;
            wanted.extend(follow_primary(round, host, service, primary));
            continue;
        }
        let devices = match &rollout {
            Some(rollout) => fleet.named(rollout.replicas.keys().filter(|device| rollout.keeps_endpoint(device))),
            None => fleet.named(fleet.placements.get(service).into_iter().flatten()),
        };
        for device in devices {
            let Some(address) = replica_address(round, service, &device.id) else { continue };
            let name = replica_endpoint(&device.id, host, |name| {
                wanted.contains(name) || traffic.endpoints.get(name).is_some_and(|other| other.host != *host)
            });
            let is_serving = rollout.as_ref().is_none_or(|rollout| rollout.stage(&device.id) == Some(Stage::Serving));
            if is_serving && reports.state(&device.id, service, spec).counts() {
                let endpoint = endpoint_at(device, address, host);
                round.desired.push(Desired::put(ENDPOINT, &name, &endpoint, format!("{service} runs there")));
            }
            wanted.insert(name);
        }
    }
    for (name, _) in traffic.endpoints.iter().filter(|(name, it)| it.device.is_some() && !wanted.contains(*name)) {
        round.desired.push(Desired::delete(ENDPOINT, name, "its replica is out of service"));
    }
    Ok(())
}

/// Points a host's one endpoint at the service's primary, and returns its name. A host without a primary has none.
fn follow_primary(round: &mut Round<'_>, host: &str, service: &str, primary: Primary) -> Option<String> {
    let fleet = &round.objects.fleet;
    let why = match primary {
        Primary::Vacant => return None,
        Primary::Replica(device) => match fleet.devices.get(&device).zip(replica_address(round, service, &device)) {
            Some((facts, address)) => {
                let (name, endpoint) = (primary_endpoint(host), endpoint_at(facts, address, host));
                round.desired.push(Desired::put(ENDPOINT, &name, &endpoint, format!("{device} is the primary")));
                return Some(name);
            }
            None => format!("its device {device} has no `address`"),
        },
        Primary::Stranger(role, holder) => format!(
            "role {role} is held by {holder}, which is no replica; a program that campaigns itself needs `campaign = \"program\"`, \
             and the name in TERCET_REPLICA"
        ),
        Primary::Unknowable => "it needs a `role` of scope global or strict".into(),
    };
    let says = format!("a route to the primary of {service} has no address: {why}");
    round.alerts.push(Raised::new(service, "no-primary", Severity::High, says).after(MISSED_HEARTBEATS));
    None
}

/// A replica keeps its device's former address until its turn to restart. If there was none, it listens on all.
fn replica_address(round: &Round<'_>, service: &str, device: &DeviceId) -> Option<String> {
    let former = round.rollouts.get(service).and_then(|rollout| rollout.former_addresses.get(device));
    former.filter(|it| !it.is_empty()).or(round.objects.fleet.declared.get(device)?.address.as_ref()).cloned()
}

fn endpoint_at(device: &Device, address: String, host: &str) -> EndpointSpec {
    EndpointSpec {
        address,
        cloud: device.cloud.clone(),
        country: device.country.map(|country| country.value.to_string()),
        device: Some(device.id.to_string()),
        host: host.to_owned(),
        near: BTreeSet::new(),
        probe: None,
        weight: EndpointSpec::usual_weight(),
    }
}

/// Names a replica's endpoint. If two hosts share the short hash, the second takes the long one, so that it never
/// replaces the first one's endpoint.
fn replica_endpoint(device: &DeviceId, host: &str, is_taken: impl Fn(&str) -> bool) -> String {
    let [short, long] = endpoint_names(device, host);
    if is_taken(&short) { long } else { short }
}

/// The names that a replica's endpoint can have.
pub(crate) fn endpoint_names(device: &DeviceId, host: &str) -> [String; 2] {
    let hash = sha256(host.as_bytes()).to_string();
    [format!("{device}-{hash:.8}"), format!("{device}-{hash:.32}")]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replica_is_probed_at_its_published_port() {
        let check = |fields: &str| {
            let service = serde_json::from_str(&format!(r#"{{"tier":"gold",{fields}}}"#)).unwrap();
            published_check(&service).map(String::from).unwrap_or_default()
        };
        assert_eq!(check(r#""ports":["443:8443","80:8080"],"probe":"http://:8080/up""#), "http://:80/up");
        assert_eq!(check(r#""ports":["80:8080","443:8443"],"probe":"https://:8443/up""#), "tcp://:443");
        assert_eq!(check(r#""ports":["53:53/udp","80:8080"],"probe":"http://:9090/up""#), "tcp://:80");
        assert_eq!(check(r#""network":"host","probe":"http://:8080/up""#), "http://:8080/up");
        assert_eq!(check(r#""ports":["53:53/udp"],"probe":"tcp://:53""#), "");
    }

    #[test]
    fn host_names_and_link_local_addresses_are_not_probed() {
        assert!(["192.0.2.1", "10.0.0.1", "2001:db8::1"].into_iter().all(|address| probeable(address).is_some()));
        for address in ["db.example", "169.254.0.1", "::ffff:169.254.0.1", "fe80::1", "0.0.0.0"] {
            assert_eq!(probeable(address), None, "{address}");
        }
    }

    #[test]
    fn hosts_with_the_same_short_hash_get_different_endpoints() {
        let device = DeviceId::new("a").unwrap();
        let first = replica_endpoint(&device, "h6427.shop.example", |_| false);
        assert_eq!([first.clone(), replica_endpoint(&device, "h68275.shop.example", |_| false)], ["a-7286b3eb"; 2]);
        assert_ne!(replica_endpoint(&device, "h68275.shop.example", |name| name == first), first);
    }
}
