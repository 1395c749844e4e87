//! The agent runs next to a service and, optionally, a container engine. It reports the service's readiness, takes part in leader
//! election for its roles, and starts and stops containers and hooks as leadership changes.
//!
//! For each role the agent stands by until elected (`role.rs`), starts the container and hooks (`engine.rs`,
//! `hooks.rs`), and stops them before the lease expires (`tenure.rs`). `watchdog.rs` stops them if the agent is killed.
//! On a device the agent runs the services placed there (`assignments.rs`, `placed.rs`, `replica.rs`): it fetches
//! images (`fetch.rs`), creates containers (`container.rs`, `volumes.rs`, `peers.rs`), and runs (`checks.rs`), judges
//! (`health.rs`) and counts (`counter.rs`) their probes. `reporter.rs` sends heartbeats and statuses, and `serve.rs` serves leader-only requests.

mod archive;
mod assignments;
mod candidacy;
mod checks;
mod config;
mod container;
mod counter;
mod deployed;
mod disks;
mod engine;
mod exec;
mod fetch;
mod grant;
mod health;
mod hooks;
mod host;
mod images;
mod key;
mod last_sync;
mod logs;
mod peers;
mod placed;
mod probe;
mod progress;
mod release;
mod replaced;
mod replica;
mod reporter;
mod role;
mod secrets;
mod serve;
mod socket;
mod tenure;
mod volumes;
pub mod watchdog;
mod wish;

pub use config::{Config, ContainerConfig, RoleConfig, Standby};
pub use engine::Engine;
pub use key::AgentKey;
pub use placed::{Containers, Placed};
pub use role::variables;
pub use socket::Error as EngineError;

use crate::connection::client::{Client, Patience};
use crate::connection::error::Error;
use crate::lock;
use key::Secret;
use std::collections::BTreeMap;
use std::fs::{File, TryLockError};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tercet_core::agents::{MAX_STANDING, Standing};
use tercet_core::certificate::TrustBundle;
use tercet_core::ids::{FedId, HolderId, LeaseId, TenantId};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;

/// How long one call to a cloud may take.
const CALL: Duration = Duration::from_secs(5);
/// The lock file in an agent's folder. The dot keeps its name apart from roles' folders.
const LOCK: &str = ".lock";
/// The maximum number of queued `POST /deploy` requests for one role.
const MAX_DEPLOYMENTS: usize = 4;
/// The name of the entry in a device's heartbeat report that says why the clouds do not agree on which services the
/// device runs. The name of a service's entry always has a hyphen, so the two cannot collide.
const STALL: &str = "assignments";

/// The state that all tasks of an agent share.
struct Shared {
    client: Arc<Client>,
    trust: TrustBundle,
    fed: FedId,
    tenant: TenantId,
    id: HolderId,
    secret: Secret,
    report_every: Duration,
    state_dir: PathBuf,
    engine: Option<Engine>,
    engine_socket: Option<PathBuf>,
    standing: Mutex<BTreeMap<LeaseId, Standing>>,
    /// For each role in which this agent is not ready to lead, the reason.
    unready: Mutex<BTreeMap<LeaseId, String>>,
    /// The reason, if the clouds have not agreed on this device's assignments for over a minute.
    stall: Mutex<Option<String>>,
    /// Signals a change that must be reported to the clouds at once.
    report_now: watch::Sender<()>,
    deployments: BTreeMap<LeaseId, mpsc::Sender<Deployment>>,
}

/// A `POST /deploy` request to run another image in a role's container.
struct Deployment {
    image: String,
    /// Receives the id of the new container, and whether the clouds have recorded the new image.
    done: oneshot::Sender<Result<(String, bool), String>>,
}

impl Shared {
    /// Creates the agent's shared state, and connects to the container engine if the configuration names one.
    async fn new(
        client: Arc<Client>,
        trust: TrustBundle,
        tenant: TenantId,
        secret: Secret,
        config: &Config,
    ) -> Result<Self, Error> {
        let engine = match &config.engine {
            Some(socket) => Some(Engine::connect(socket).await.map_err(|error| {
                Error::Invalid(format!("the container engine at {} does not answer: {error}", socket.display()))
            })?),
            None => None,
        };
        let stands = |role: &RoleConfig| Standing { lease: role.name.clone(), epoch: 0, ready: false, owns: None };
        Ok(Self {
            fed: trust.genesis.fed_id(),
            standing: Mutex::new(config.roles.iter().map(|role| (role.name.clone(), stands(role))).collect()),
            unready: Mutex::default(),
            stall: Mutex::default(),
            client,
            trust,
            tenant,
            id: config.id.clone(),
            secret,
            report_every: config.report_every,
            state_dir: config.state_dir.clone(),
            engine,
            engine_socket: config.engine.clone(),
            report_now: watch::Sender::new(()),
            deployments: BTreeMap::new(),
        })
    }

    fn standing(&self) -> MutexGuard<'_, BTreeMap<LeaseId, Standing>> {
        lock(&self.standing)
    }

    /// Updates this agent's state in one role, and triggers a report to the clouds if the state changed.
    fn update_standing(&self, role: &LeaseId, change: impl FnOnce(&mut Standing)) {
        let mut standing = self.standing();
        let Some(known) = standing.get_mut(role) else { return };
        let before = known.clone();
        change(known);
        if *known != before {
            self.report_now.send_replace(());
        }
    }

    /// Sets why this agent is not ready to lead a role, or with `None` that the agent is ready. Returns whether the
    /// reason changed, in which case a report to the clouds is triggered.
    fn set_unready(&self, role: &LeaseId, unready: Option<String>) -> bool {
        self.update_standing(role, |standing| standing.ready = unready.is_none());
        let mut reasons = lock(&self.unready);
        if reasons.get(role) == unready.as_ref() {
            return false;
        }
        match unready {
            Some(why) => reasons.insert(role.clone(), why),
            None => reasons.remove(role),
        };
        self.report_now.send_replace(());
        true
    }

    /// Replaces every entry of the agent's heartbeat report, including the reasons for not being ready. Triggers a
    /// report to the clouds if anything changed.
    fn replace_standings(&self, standing: BTreeMap<LeaseId, Standing>, unready: BTreeMap<LeaseId, String>) {
        // Take the locks in the same order as `report`, to avoid a deadlock.
        let (mut stood, mut reasons) = (self.standing(), lock(&self.unready));
        for (lease, why) in unready.iter().filter(|(lease, why)| reasons.get(*lease) != Some(*why)) {
            tracing::warn!("{lease} does not run: {why}");
        }
        if *stood != standing || *reasons != unready {
            (*stood, *reasons) = (standing, unready);
            self.report_now.send_replace(());
        }
    }

    /// Sets or clears the reason why the clouds do not agree on which services this device runs. Returns whether the
    /// reason changed, in which case a report to the clouds is triggered.
    fn report_stall(&self, why: Option<String>) -> bool {
        let has_changed = std::mem::replace(&mut *lock(&self.stall), why.clone()) != why;
        if has_changed {
            self.report_now.send_replace(());
        }
        has_changed
    }

    /// Builds the entries of the agent's heartbeat report: the state of each role, with a reason for each role in which
    /// this agent is not ready.
    fn report(&self) -> Vec<Standing> {
        let (mut standing, unready) = (self.standing().clone(), lock(&self.unready));
        if let (Some(why), Ok(lease)) = (lock(&self.stall).as_deref(), LeaseId::new(STALL)) {
            if standing.len() >= MAX_STANDING {
                standing.pop_last();
            }
            standing.insert(lease.clone(), Standing { lease, epoch: 0, ready: false, owns: None }.because(why));
        }
        let with_reason = |standing: Standing| match unready.get(&standing.lease) {
            Some(why) if !standing.ready && standing.owns.is_none() => standing.because(why),
            _ => standing,
        };
        standing.into_values().map(with_reason).collect()
    }
}

/// Runs the agent until `stop` becomes true, and then releases every role.
///
/// It reads the agent's HMAC secret from `key_file`, and again whenever a cloud refuses the secret. Only
/// this function uses the agent's signing key, which is stored next to that file.
pub async fn run_with_key_file(
    client: Arc<Client>,
    trust: TrustBundle,
    tenant: TenantId,
    key_file: PathBuf,
    config: Config,
    token: String,
    stop: watch::Receiver<bool>,
) -> Result<(), Error> {
    let secret = Secret::new(AgentKey::read(&key_file)?, Some(key_file))?;

    if config.engine.is_none() {
        if config.roles.iter().any(|role| role.container.is_some()) {
            let text = "a role has a container, but the agent has no engine; set engine = \"/var/run/docker.sock\"";
            return Err(Error::Invalid(text.into()));
        }
        tracing::info!("no container engine: only hooks run");
    }
    let mut shared = Shared::new(client, trust, tenant, secret, &config).await?;
    let _alone = prepare(&config)?;
    let mut receivers = Vec::new();
    for role in &config.roles {
        let (sender, receiver) = mpsc::channel(MAX_DEPLOYMENTS);
        shared.deployments.insert(role.name.clone(), sender);
        receivers.push(receiver);
    }
    let shared = Arc::new(shared);
    let mut parts = JoinSet::new();
    if let Some(address) = config.listen {
        let serving = serve::bind(shared.clone(), address, token).await?;
        parts.spawn(serving);
    }
    parts.spawn(reporter::run(shared.clone()));
    let mut roles = JoinSet::new();
    for (role, deployments) in config.roles.into_iter().zip(receivers) {
        roles.spawn(role::run(shared.clone(), role, deployments, stop.clone()));
    }
    while roles.join_next().await.is_some() {}
    Ok(())
}

/// Creates the folders of the agent and its roles. Returns a locked file that keeps other agents out of them.
fn prepare(config: &Config) -> Result<File, Error> {
    let folder = &config.state_dir;
    let trouble = |error: std::io::Error| Error::Invalid(format!("cannot write to {}: {error}", folder.display()));
    std::fs::create_dir_all(folder).map_err(trouble)?;
    for role in &config.roles {
        std::fs::create_dir_all(folder.join(role.name.as_str())).map_err(trouble)?;
    }
    let lock = File::create(folder.join(LOCK)).map_err(trouble)?;
    match lock.try_lock() {
        Ok(()) => Ok(lock),
        Err(TryLockError::Error(error)) => Err(trouble(error)),
        Err(TryLockError::WouldBlock) => Err(Error::Invalid(format!(
            "another agent runs with state_dir {}; stop it first, or give this agent its own folder",
            folder.display()
        ))),
    }
}

/// The retry policy for periodic calls: a single attempt, because the next tick repeats the call.
fn try_once() -> Patience {
    Patience::once(CALL)
}
