//! The state that all replicas of a device share, including the status that the device reports.

use super::counter::Counter;
use super::engine::Engine;
use super::images::Images;
use super::logs::Logs;
use super::placed::Containers;
use super::probe::Prober;
use super::secrets::Secrets;
use super::{EngineError, Shared};
use crate::connection::error::Error;
use crate::lock;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use tercet_api::agents::report_keys;
use tercet_core::agents::Standing;
use tercet_core::services::rollout::released_service;
use tercet_core::services::status::DeviceStatus;
use tercet_core::services::{DeviceId, Phase, ReplicaStatus, volume_service};
use tokio::sync::watch;

pub struct Host {
    pub shared: Arc<Shared>,
    pub device: DeviceId,
    pub containers: Containers,
    pub images: Images,
    pub secrets: Arc<Secrets>,
    pub logs: Arc<Logs>,
    pub prober: Prober,
    pub counter: Arc<Mutex<Counter>>,
    pub status: watch::Sender<DeviceStatus>,
    /// The replication position of each replica that has one.
    positions: Mutex<BTreeMap<String, u64>>,
}

impl Host {
    pub fn new(shared: Arc<Shared>, device: DeviceId, containers: Containers) -> Result<Self, Error> {
        let secrets = Arc::new(Secrets::new(shared.clone(), device.clone()));
        Ok(Self {
            images: Images::new(containers.images.clone(), &shared.state_dir).sharing_engine(containers.shares_engine),
            logs: Arc::new(Logs::new(secrets.clone(), &shared.state_dir)),
            prober: Prober::new()?,
            counter: Arc::default(),
            status: watch::Sender::default(),
            positions: Mutex::default(),
            shared,
            device,
            containers,
            secrets,
        })
    }

    pub fn engine(&self) -> &Engine {
        self.shared.engine.as_ref().expect("a device's agent does not start without an engine")
    }

    /// The containers of this device, as a map from container id to service.
    pub async fn own_containers(&self) -> Result<BTreeMap<String, String>, EngineError> {
        let mut own = BTreeMap::new();
        for (id, service) in self.engine().services(&self.shared.id).await? {
            if self.containers.owns(self.engine(), &self.device, &id, &service).await? {
                own.insert(id, service);
            }
        }
        Ok(own)
    }

    /// Sets the status that the device reports to the clouds for a service's replica. `None` means that the device no
    /// longer has the replica.
    pub fn publish(&self, service: &str, replica: Option<ReplicaStatus>) {
        self.status.send_if_modified(|status| {
            if status.replicas.get(service) == replica.as_ref() {
                return false;
            }
            match replica {
                Some(replica) => status.replicas.insert(service.to_owned(), replica),
                None => status.replicas.remove(service),
            };
            self.update_heartbeat(&status.replicas);
            true
        });
    }

    /// Sets the replication position by which the clouds rank a replica for its service's role.
    pub fn set_position(&self, service: &str, position: Option<u64>) {
        let before = match position {
            Some(position) => lock(&self.positions).insert(service.to_owned(), position),
            None => lock(&self.positions).remove(service),
        };
        if before != position {
            self.update_heartbeat(&self.status.borrow().replicas);
        }
    }

    /// Copies the replicas' states into the agent's heartbeat report, which elections read.
    /// It says whether each replica is healthy, its position, and why a failed one failed.
    fn update_heartbeat(&self, replicas: &BTreeMap<String, ReplicaStatus>) {
        let (mut standing, mut unready) = (BTreeMap::new(), BTreeMap::new());
        let services: Vec<&str> = replicas
            .keys()
            .map(String::as_str)
            .filter(|it| released_service(it).or(volume_service(it)).is_none())
            .collect();
        for (lease, name) in report_keys(&services) {
            let ReplicaStatus { phase, error, .. } = &replicas[name];
            let (ready, epoch) = (*phase == Phase::Healthy, lock(&self.positions).get(name).copied().unwrap_or(0));
            standing.insert(lease.clone(), Standing { lease: lease.clone(), epoch, ready, owns: None });
            let has_failed = matches!(phase, Phase::Unhealthy | Phase::Failed);
            unready.extend(error.clone().filter(|_| has_failed).map(|why| (lease, why)));
        }
        self.shared.replace_standings(standing, unready);
    }
}

impl Containers {
    /// The name of a service's container: `TENANT.NAME`, plus `.DEVICE` if several devices share the container engine.
    /// No part can contain a dot.
    pub(super) fn name(&self, device: &DeviceId, service: &str) -> String {
        let name = service.replace('/', ".");
        if self.shares_engine { format!("{name}.{device}") } else { name }
    }

    /// Whether a container that carries this agent's label belongs to this device. The label names neither the agent's
    /// tenant nor the device, so if several devices share the container engine, only the container's name identifies
    /// the device.
    pub(super) async fn owns(
        &self,
        engine: &Engine,
        device: &DeviceId,
        id: &str,
        service: &str,
    ) -> Result<bool, EngineError> {
        if !self.shares_engine {
            return Ok(true);
        }
        // A container created before the container engine was declared as shared between devices has no device in its
        // name.
        for name in [self.name(device, service), service.replace('/', ".")] {
            if engine.id_of(&name).await?.as_deref() == Some(id) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_device_on_a_shared_engine_owns_only_the_containers_with_its_name() {
        use axum::{Json, http::StatusCode, http::Uri};
        let folder = tempfile::tempdir().unwrap();
        let socket = folder.path().join("engine.sock");
        let listener = tokio::net::UnixListener::bind(&socket).unwrap();
        // Every container's id is its name.
        let answer = async |uri: Uri| {
            let name = uri.path().rsplit('/').nth(1).unwrap_or_default();
            let status = if name == "shop.web" { StatusCode::NOT_FOUND } else { StatusCode::OK };
            (status, Json(serde_json::json!({ "ApiVersion": "1.41", "Id": name })))
        };
        tokio::spawn(axum::serve(listener, axum::Router::new().fallback(answer)).into_future());
        let (engine, device) = (Engine::connect(&socket).await.unwrap(), DeviceId::new("a").unwrap());
        let shared = Containers { images: None, shares_engine: true };
        assert!(shared.owns(&engine, &device, "shop.web.a", "shop/web").await.unwrap());
        assert!(!shared.owns(&engine, &device, "shop.web.b", "shop/web").await.unwrap());
    }
}
