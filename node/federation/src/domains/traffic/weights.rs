//! The weights controller, active once a route has the adaptive policy. It collects this cloud's probes of the host's endpoints, and
//! proposes the steps that the rule in the core (`traffic/weights.rs`) derives from them.

use crate::controllers::{Controller, Desired, Reconciling, Round};
use std::collections::BTreeMap;
use std::time::Duration;
use tercet_core::declared::ObjectId;
use tercet_core::records::Fatal;
use tercet_core::register;
use tercet_core::time::DAY_MS;
use tercet_core::traffic::{Health, Samples, Subject, Traffic, WEIGHT, WeightSpec};
use tokio::time::Instant;

/// How many versions of a weight are searched for reversals.
const MAX_VERSIONS: usize = 64;

#[derive(Default)]
pub struct Weights {
    hosts: BTreeMap<String, Host>,
}

/// The probes of one host's endpoints since its answers last changed.
struct Host {
    /// Each endpoint with its share, in permille, and its halvings.
    answers: Vec<(String, u32, u8)>,
    /// Probes before this time are ignored. They measure the traffic of earlier DNS answers, which resolvers cache for
    /// the TTL.
    valid_from: Instant,
    samples: BTreeMap<String, Samples>,
    /// When each endpoint's latest sample was taken.
    sampled: BTreeMap<String, Instant>,
}

impl Controller for Weights {
    fn kinds(&self) -> Vec<&'static str> {
        Traffic::ALL_KINDS.into()
    }

    fn reconcile<'a>(&'a mut self, round: &'a mut Round<'_>) -> Reconciling<'a> {
        Box::pin(async { self.adjust_all(round) })
    }

    fn forget_observations(&mut self) {
        self.hosts.clear();
    }
}

impl Weights {
    fn adjust_all(&mut self, round: &mut Round<'_>) -> Result<(), Fatal> {
        let objects = round.objects;
        let traffic = &objects.traffic;
        self.hosts.retain(|host, _| traffic.adaptive_hosts().contains(host));
        for host in traffic.adaptive_hosts() {
            for step in traffic.adjustments(host, self.sample(round, host)) {
                let Some(timing) = traffic.timing(&Subject::Endpoint(step.endpoint.clone())) else { continue };
                let wait = Duration::from_millis(step.wait_ms(timing, &recent_halvings(round, &step.endpoint)?));
                let desired = match &step.weight {
                    Some(weight) => Desired::put(WEIGHT, &step.endpoint, weight, &step.why),
                    None => Desired::delete(WEIGHT, &step.endpoint, &step.why),
                };
                round.desired.push(desired.after(wait));
            }
        }
        for name in objects.of(WEIGHT).map(|id| &id.name) {
            let subject = Subject::Endpoint(name.clone());
            match traffic.timing(&subject).filter(|_| traffic.halvings(name) > 0) {
                None => round.desired.push(Desired::delete(WEIGHT, name, "it is no endpoint of an adaptive route")),
                // An endpoint that is down keeps its weight, so it returns with little traffic.
                Some(timing) if traffic.health(&subject) == Health::Up && !round.answers.contains_key(name) => {
                    let wait = Duration::from_millis(timing.return_after_ms);
                    round.desired.push(Desired::delete(WEIGHT, name, "it is no longer probed").after(wait));
                }
                Some(_) => {}
            }
        }
        Ok(())
    }

    /// Adds this round's new probes to a host's samples.
    fn sample(&mut self, round: &Round<'_>, name: &str) -> &BTreeMap<String, Samples> {
        let traffic = &round.objects.traffic;
        let shares = traffic.shares(name, None);
        let answers = shares.iter().map(|it| (it.endpoint.clone(), it.permille, traffic.halvings(&it.endpoint)));
        let answers: Vec<_> = answers.collect();
        if self.hosts.get(name).is_some_and(|host| host.answers != answers) {
            self.hosts.remove(name);
        }
        let host = self.hosts.entry(name.to_owned()).or_insert_with(|| {
            let ttl = Duration::from_millis(traffic.zone_of(name).map_or(0, |zone| traffic.zones[zone].ttl_ms));
            Host { answers, valid_from: Instant::now() + ttl, samples: BTreeMap::new(), sampled: BTreeMap::new() }
        });
        for endpoint in shares.into_iter().map(|share| share.endpoint) {
            // An endpoint whose latest probe failed has no current figures.
            let Some(answer) = round.answers.get(&endpoint) else {
                host.samples.remove(&endpoint);
                continue;
            };
            if answer.at >= host.valid_from && host.sampled.insert(endpoint.clone(), answer.at) != Some(answer.at) {
                let load = answer.load.map(|load| (load.clamp(0.0, 10.0) * 1_000.0) as u32);
                host.samples.entry(endpoint).or_default().add(answer.took.as_millis() as u32, load);
            }
        }
        &host.samples
    }
}

/// An endpoint's halvings over the last day, oldest first.
fn recent_halvings(round: &Round<'_>, endpoint: &str) -> Result<Vec<u8>, Fatal> {
    let id = ObjectId::new(WEIGHT, endpoint);
    let versions = round.replica.read(|view| register::history(view.records, &id, MAX_VERSIONS))?;
    let recent = versions.iter().rev().filter(|version| version.time.0 + DAY_MS > round.now.0);
    let specs = recent.map(|version| serde_json::from_slice::<WeightSpec>(version.spec.as_deref()?).ok());
    Ok(specs.map(|spec| spec.map_or(0, |spec| spec.halvings)).collect())
}
