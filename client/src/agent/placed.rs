//! The device agent: reconciles the local containers with the services placed on the device. Containers keep running while the clouds
//! are unreachable or disagree.

use super::assignments::Assignments;
use super::host::Host;
use super::key::Secret;
use super::release::Release;
use super::replica::{Order, Replica};
use super::{AgentKey, Config, Shared, counter, disks, prepare, reporter};
use crate::connection::client::Client;
use crate::connection::error::Error;
use futures::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tercet_core::certificate::TrustBundle;
use tercet_core::ids::TenantId;
use tercet_core::services::status::DeviceStatus;
use tercet_core::services::{DeviceId, ReplicaStatus};
use tokio::sync::watch;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{Instant, timeout, timeout_at};

/// The interval at which a device reconciles its containers with the services that the clouds assign to it.
const RECONCILE_INTERVAL: Duration = Duration::from_secs(1);
/// How long the container engine may take to list the containers.
const LIST: Duration = Duration::from_secs(5);
/// After this many consecutive failures to list containers, the device reports that its container engine is down.
const ENGINE_TRIES: u32 = 3;
/// How long a starting agent delays its first report to the clouds, to learn the state of the containers that already
/// run.
const ADOPTION: Duration = Duration::from_secs(3);

/// The configuration of a device's agent.
pub struct Placed {
    /// The device whose assigned services the agent runs.
    pub device: DeviceId,
    /// The tenant of the device's agent.
    pub tenant: TenantId,
    /// The id and the HMAC secret of the device's agent.
    pub key: AgentKey,
    /// The container engine's socket.
    pub engine: PathBuf,
    /// The folder for state that must survive a restart, and for the files that containers mount.
    pub state_dir: PathBuf,
    /// The interval between heartbeat reports when nothing changes.
    pub report_every: Duration,
}

/// A device's options for images and container names.
#[derive(Debug, Clone, Default)]
pub struct Containers {
    /// A folder with archives of `docker save`. An image that the container engine lacks is loaded from there, and
    /// never pulled.
    pub images: Option<PathBuf>,
    /// Whether other devices use the same container engine. If so, container names end with the device's name.
    pub shares_engine: bool,
}

/// The device's replicas, each with its own task.
struct Replicas {
    host: Arc<Host>,
    /// Each service's task, and the channel that tells the task to run, keep or stop its container. A task ends when
    /// the channel's sender is dropped, or once the task has removed its container.
    tasks: BTreeMap<String, (watch::Sender<Order>, JoinHandle<()>)>,
    assignments: Assignments,
    engine_failures: u32,
}

impl Placed {
    /// Runs the agent until `stop` becomes true. Containers keep running afterwards, so that the agent can be upgraded
    /// without an outage.
    ///
    /// It reads the agent's HMAC secret again from `key_file` whenever a cloud refuses the secret. A
    /// device with a signing key needs `key_file`, because the signing key is read from the file next to that one.
    pub async fn run_with_key_file(
        self,
        key_file: Option<PathBuf>,
        containers: Containers,
        client: Arc<Client>,
        trust: TrustBundle,
        mut stop: watch::Receiver<bool>,
    ) -> Result<(), Error> {
        let Self { device, tenant, key, engine: socket, state_dir, report_every } = self;
        let id = key.agent.clone();
        let config = Config { id, report_every, state_dir, engine: Some(socket), listen: None, roles: Vec::new() };
        let shared = Arc::new(Shared::new(client, trust, tenant, Secret::new(key, key_file)?, &config).await?);
        let _alone = prepare(&config)?;
        let host = Arc::new(Host::new(shared, device, containers)?);
        let mut replicas = Replicas {
            host: host.clone(),
            tasks: BTreeMap::new(),
            assignments: Assignments::new(host.clone()),
            engine_failures: 0,
        };
        replicas.give_orders(Release::unfinished(&config.state_dir));
        let (mut reporting, mut last_logged) = (JoinSet::new(), None);
        while !*stop.borrow() {
            let next = Instant::now() + RECONCILE_INTERVAL;
            let trouble = replicas.reconcile().await.err();
            if let Some(trouble) = trouble.as_ref().filter(|trouble| last_logged.as_ref() != Some(*trouble)) {
                crate::tell!("{trouble}");
            }
            last_logged = trouble;
            if reporting.is_empty() {
                reporting.spawn(report(host.clone()));
                reporting.spawn(disks::run(host.clone()));
                reporting.spawn(counter::run(host.shared.clone(), host.device.clone(), host.counter.clone()));
            }
            let _ = timeout_at(next, stop.changed()).await;
        }
        let tasks: Vec<_> = replicas.tasks.into_values().map(|(_, task)| task).collect();
        join_all(tasks).await;
        Ok(())
    }
}

/// Sends the device's heartbeats and status to the clouds. First waits until each replica has been observed, so that a
/// restart of the agent does not report a serving replica as down.
async fn report(host: Arc<Host>) {
    let mut status = host.status.subscribe();
    let is_observed = |status: &DeviceStatus| status.replicas.values().all(|it| *it != ReplicaStatus::default());
    let _ = timeout(ADOPTION, status.wait_for(is_observed)).await;
    reporter::run_on_device(host.shared.clone(), host.device.clone(), status).await;
}

impl Replicas {
    /// Reads this device's assignments from the clouds. Then tells the task of each service that is assigned here, or
    /// has a container here, to run, keep or stop its container.
    async fn reconcile(&mut self) -> Result<(), String> {
        let read = self.assignments.read(self.tasks.keys().cloned().collect()).await;
        self.give_orders(BTreeSet::new());
        let listed = self.list_containers().await;
        self.give_orders(listed.clone().unwrap_or_default());
        self.host.logs.expire(crate::base::clock::now(), |service| self.tasks.contains_key(service));
        read.and(listed.map(drop))
    }

    /// Lists the services that have a container here but no task to manage it yet, and reports whether the container
    /// engine answers.
    async fn list_containers(&mut self) -> Result<BTreeSet<String>, String> {
        let listed = timeout(LIST, self.host.engine().services(&self.host.shared.id)).await;
        let listed = listed.map_err(|_| "timed out".to_owned()).and_then(|it| it.map_err(|error| error.to_string()));
        let listed = listed.map_err(|why| format!("the container engine does not answer: {why}"));
        self.engine_failures = if listed.is_ok() { 0 } else { self.engine_failures.saturating_add(1) };
        let error = listed.as_ref().err().filter(|_| self.engine_failures >= ENGINE_TRIES).cloned();
        self.host.status.send_if_modified(|status| std::mem::replace(&mut status.engine_error, error.clone()) != error);
        let (host, mut services) = (&self.host, BTreeSet::new());
        for (id, service) in listed?.into_iter().filter(|(_, service)| !self.tasks.contains_key(service)) {
            if host.containers.owns(host.engine(), &host.device, &id, &service).await.map_err(|it| it.to_string())? {
                services.insert(service);
            }
        }
        Ok(services)
    }

    fn give_orders(&mut self, mut services: BTreeSet<String>) {
        self.tasks.retain(|_, (_, task)| !task.is_finished());
        services.extend(self.assignments.wanted().chain(self.tasks.keys()).cloned());
        for service in services {
            let order = self.assignments.order(&service);
            if let Some((orders, _)) = self.tasks.get(&service) {
                orders.send_if_modified(|known| std::mem::replace(known, order.clone()) != order);
            } else if let Some(release) = Release::new(self.host.clone(), service.clone()) {
                let (orders, received) = watch::channel(order);
                self.tasks.insert(service, (orders, tokio::spawn(release.run(received))));
            } else if let Some(replica) = Replica::new(self.host.clone(), service.clone()) {
                if matches!(order, Order::Run(_)) {
                    crate::tell!("{service} is placed here");
                }
                self.host.publish(&service, Some(ReplicaStatus::default()));
                let (orders, received) = watch::channel(order);
                self.tasks.insert(service, (orders, tokio::spawn(replica.run(received))));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use tercet_api::agents::{report_keys, reported};
    use tercet_core::agents::{MAX_STANDING, Standing};

    const TWINS: [&str; 2] = ["shop/eu-web", "shop-eu/web"];

    /// The report of a device on which only the first of these services runs.
    fn report_of(services: &[&str]) -> Vec<Standing> {
        let entry = |(lease, name)| Standing { lease, epoch: 0, ready: name == services[0], owns: None };
        report_keys(services).into_iter().map(entry).collect()
    }

    fn is_ready(report: &[Standing], service: &str) -> Option<bool> {
        reported(report, service).map(|entry| entry.ready)
    }

    #[test]
    fn services_whose_names_join_to_the_same_text_are_reported_apart() {
        let report = report_of(&TWINS);
        assert_eq!(TWINS.map(|it| is_ready(&report, it)), [Some(true), Some(false)]);
    }

    #[test]
    fn a_running_service_still_counts_before_the_device_learns_of_its_twin() {
        let report = report_of(&TWINS[..1]);
        assert_eq!(TWINS.map(|it| is_ready(&report, it)), [Some(true), None]);
    }

    #[test]
    fn a_full_report_has_an_entry_for_every_service() {
        let names: Vec<String> = (0..MAX_STANDING).map(|at| format!("shop/web-{at}")).collect();
        let names: Vec<&str> = names.iter().map(String::as_str).collect();
        let report = report_of(&names);
        assert_eq!(report.len(), MAX_STANDING);
        assert!(names.iter().all(|it| is_ready(&report, it).is_some()));
    }
}
