//! One running node. It opens its files in a fixed order, starts Raft, federation and the API, and stops them in reverse order.
//! [`Core`] is the part without sockets and files, which the simulation runs unchanged.

use crate::systemd;
use anyhow::{Context, Result, anyhow, bail};
use futures::future::{BoxFuture, FutureExt, join};
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tercet_api::members::{LISTS_FILE, MemberLists};
use tercet_core::alerts::Severity;
use tercet_core::ids::{Hash, NodeId};
use tercet_core::quote::Command;
use tercet_core::signature::SigningKey;
use tercetd_federation::controllers::Controllers;
use tercetd_federation::domains::alerts::notifications;
use tercetd_federation::domains::audit::anchors;
use tercetd_federation::domains::traffic::dns::Published;
use tercetd_federation::domains::{self, Domains};
use tercetd_federation::members;
use tercetd_federation::peers::Federation;
use tercetd_federation::supervisor::supervise;
use tercetd_host::config::{
    Address, ClusterFile, Config, Directory, NodeEntry, RAFT_DIR, RESTORE_DIR, STATE_DIR, latest_opening, read_lists,
};
use tercetd_host::env::{Env, Os};
use tercetd_host::keys::{
    self, AdminTokens, Certificates, Credentials, KeyFolder, KeyStore, NodeKeys, Shown, SigningKeys,
};
use tercetd_host::local_alerts::LocalAlerts;
use tercetd_host::members::Members;
use tercetd_host::peer::tls::TlsNetwork;
use tercetd_host::peer::{PeerClient, PeerServer};
use tercetd_http::{self as http, Api};
use tercetd_raft::{Replica, ReplicaConfig, Retention, open_log};
use tercetd_storage as storage;
use tercetd_storage::wal::Log;
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

/// How long to retry binding a port that is in use, because a process that was just killed may still hold it.
const PORT_TIMEOUT: Duration = Duration::from_secs(5);
const PORT_RETRY: Duration = Duration::from_millis(100);
/// The folder beside cluster.toml with databases of addresses.
const DATABASES_DIR: &str = "geo";

/// Replica, federation and the server for peers: everything that agrees and signs.
pub struct Core {
    pub replica: Replica,
    pub federation: Arc<Federation>,
    controllers: AbortOnDropHandle<()>,
    membership: AbortOnDropHandle<()>,
    published: Published,
    _server: PeerServer,
}

impl Core {
    pub async fn start(directory: Arc<Directory>, key: SigningKey, config: ReplicaConfig, env: Env) -> Result<Self> {
        let log = open_log(config.log_dir.clone()).await?;
        Self::start_on(directory, key, config, log, env).await
    }

    /// Starts the core on a given Raft log, such as a simulated disk that outlives its node.
    pub async fn start_on(
        directory: Arc<Directory>,
        key: SigningKey,
        config: ReplicaConfig,
        log: Arc<dyn Log>,
        env: Env,
    ) -> Result<Self> {
        Self::start_with(directory, SigningKeys::in_memory(key), config, log, env, None).await
    }

    /// Starts the core on a given Raft log and a key store that outlives the node, as key rotation requires.
    pub async fn start_with_keys(
        directory: Arc<Directory>,
        store: Arc<dyn KeyStore>,
        config: ReplicaConfig,
        log: Arc<dyn Log>,
        env: Env,
    ) -> Result<Self> {
        let key = store.read(keys::SIGNING_KEY)?.context("the node has no signing key")?;
        Self::start_with(directory, SigningKeys::new(key, store), config, log, env, None).await
    }

    fn start_with(
        directory: Arc<Directory>,
        keys: SigningKeys,
        config: ReplicaConfig,
        log: Arc<dyn Log>,
        env: Env,
        databases: Option<PathBuf>,
    ) -> BoxFuture<'static, Result<Self>> {
        Box::pin(async move {
            let node = config.node.clone();
            let members = env.network.members().unwrap_or_else(|| Members::in_memory(directory.clone(), node.clone()));
            let peers = PeerClient::among(env.clone(), Some(members.clone()));
            let replica = Replica::start_on(config, log, env.clone(), peers.clone()).await?;
            let hooks = Box::<Domains>::default();
            let federation =
                Federation::start_with_keys(directory, node, keys, replica.clone(), env.clone(), peers.clone(), hooks);
            let mut methods = replica.methods();
            methods.extend(federation.methods());
            let changing = federation.clone();
            let membership = join(
                federation.shared.supervised("gossip", move |shared| {
                    members::gossip::run(shared.members.clone(), peers.clone(), shared.replica.clone())
                }),
                supervise(&replica, "membership", move || members::change::run(changing.clone())),
            );
            let membership = AbortOnDropHandle::new(tokio::spawn(membership.map(drop)));
            let known = members.clone();
            let same_cloud = Arc::new(move |peer: &NodeId| known.admits_to_cloud(peer));
            let controllers =
                Controllers { replica: replica.clone(), federation: federation.clone(), env: env.clone(), databases };
            let published = Published::default();
            let controllers =
                AbortOnDropHandle::new(tokio::spawn(controllers.run(domains::controllers(published.clone()))));
            let server = PeerServer::start_with(env, same_cloud, methods, federation.streams(), Some(members));
            Ok(Self { replica, federation, controllers, membership, published, _server: server })
        })
    }

    /// Stops signing and pulling, then the replica. Peers are served until the end.
    pub async fn stop(&self) {
        self.controllers.abort();
        self.membership.abort();
        self.federation.stop().await;
        self.replica.stop().await;
    }
}

/// The error of a node that repairs itself at its next start, which should follow at once.
#[derive(Debug)]
pub struct NeedsRestart(String);

impl std::fmt::Display for NeedsRestart {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for NeedsRestart {}

/// Runs a node until `stop` resolves, or until it cannot go on.
pub async fn run(config: Config, keys: NodeKeys, stop: impl Future<Output = ()>) -> Result<()> {
    let stopping = CancellationToken::new();
    let mut running = run_boxed(config, keys, stopping.clone());
    tokio::select! {
        biased;
        outcome = &mut running => return outcome,
        () = stop => stopping.cancel(),
    }
    running.await
}

/// Without the box, each program that runs a node would compile the node's futures again.
fn run_boxed(config: Config, keys: NodeKeys, stop: CancellationToken) -> BoxFuture<'static, Result<()>> {
    Box::pin(run_until(config, keys, stop.cancelled_owned()))
}

async fn run_until(config: Config, keys: NodeKeys, stop: impl Future<Output = ()>) -> Result<()> {
    let entry = config.entry();
    let [peer, client] = config.listens();
    let (peer_listener, client_listener) =
        (listen(entry, &peer, "peer_addr").await?, listen(entry, &client, "client_addr").await?);
    let certificates = Certificates::new(&keys.peer, &keys.client)?;
    let sealing = keys::SealingKeys::open(&config.data_dir)?;
    let tokens = AdminTokens::of_folder(&config.root, Hash(keys.token_hash));
    let credentials =
        Arc::new(Credentials::new(config.root.clone(), config.data_dir.clone(), certificates.clone(), tokens));
    // A rotation may be in progress, with a second authority or token.
    if let Err(error) = credentials.reload() {
        tracing::warn!("starting with one TLS authority or cluster token only: {error}");
    }
    let api_tls = Arc::new(api_tls(certificates.client.clone())?);
    let directory = Arc::new(config.directory.clone());
    let access_log = crate::access_log::start(&config)?;
    let (routers, serving) = watch::channel(http::starting_with(access_log.clone()));
    let (stop_http, mut http_stops) = watch::channel(false);
    let http_stop = async move {
        // An error means that the sender is gone, and that is a reason to stop as well.
        let _ = http_stops.wait_for(|stop| *stop).await;
    };
    let mut serving = tokio::spawn(http::serve_with(config.api, client_listener, api_tls, serving, http_stop.boxed()));
    let members = open_members(&config, directory.clone())?;
    let network =
        TlsNetwork::start_among(directory.clone(), Some(members.clone()), certificates.clone(), peer_listener);
    let network = Arc::new(network?);
    // The next two tasks start before the replica, so they get its local alerts later through this cell.
    let alerts = Arc::new(OnceLock::new());
    let addresses = follow_addresses(config.file.clone(), network.clone(), alerts.clone());
    let _addresses = AbortOnDropHandle::new(tokio::spawn(addresses));
    let looked = Arc::new(Notify::new());
    let renewal = keys::follow_with_alerts(credentials.clone(), Arc::new(Os), alerts.clone(), looked.clone());
    let _renewal = AbortOnDropHandle::new(tokio::spawn(renewal));
    let env = Env { wall: Arc::new(Os), entropy: Arc::new(Os), network };
    // Start on a separate thread. Replaying a long log never yields, so on an async worker it would delay the tasks
    // that it wakes.
    let mut starting = tokio::task::spawn_blocking({
        let (config, directory, env) = (config.clone(), directory.clone(), env.clone());
        let start = async move {
            let replica = replica_config(&config).await?;
            let log = open_log(replica.log_dir.clone()).await?;
            let signing = SigningKeys::new(keys.signing, Arc::new(KeyFolder(config.data_dir.clone())));
            Core::start_with(directory, signing, replica, log, env, Some(config.root.join(DATABASES_DIR))).await
        };
        || Handle::current().block_on(start)
    });
    let mut stop = std::pin::pin!(stop);
    let core = tokio::select! {
        core = &mut starting => core.context("starting")??,
        () = &mut stop => {
            tracing::info!("stopped before it had started; nothing is lost");
            return Ok(());
        }
    };
    alerts.get_or_init(|| core.replica.local_alerts());
    let _tasks = start_file_tasks(&core, &config, client.host().to_string(), looked);
    let api = Api {
        directory,
        node: config.node.clone(),
        replica: core.replica.clone(),
        federation: core.federation.clone(),
        env,
        token_hash: keys.token_hash,
    };
    drop(routers.send_replace(http::logged_router(api, Some(credentials), sealing, access_log.clone())));
    tracing::info!(node = %config.node, peer = %entry.peer_addr, client = %entry.client_addr, "serving");
    systemd::tell(systemd::READY);
    let outcome = tokio::select! {
        () = &mut stop => {
            tracing::info!("stopping");
            systemd::tell(systemd::STOPPING);
            // Hand over leadership while the API still answers, so that requests are forwarded to the next leader.
            core.replica.hand_over().await;
            Ok(())
        }
        () = members.removal_of(&config.node) => {
            tracing::warn!("this node was removed from its cloud, and stops for good");
            systemd::tell(systemd::STOPPING);
            // A node that was down at the time never applied the signer set that made it destroy its key.
            if let Err(error) = std::fs::remove_file(config.data_dir.join(keys::SIGNING_KEY)) {
                tracing::warn!("cannot delete this node's signing key: {error}");
            }
            if let Err(error) = keys::files::remove(&config.data_dir.join(keys::SEALING_KEYS)) {
                tracing::warn!("cannot delete this node's sealing keys: {error}");
            }
            Ok(())
        }
        reason = core.replica.failed() => match core.replica.needs_restart() {
            true => Err(NeedsRestart(reason).into()),
            false => Err(anyhow!("the replica cannot go on: {reason}")),
        },
        ended = &mut serving => Err(anyhow!("the API stopped serving: {ended:?}")),
    };
    if !serving.is_finished() {
        stop_http.send_replace(true);
        if let Ok(Err(e)) = serving.await {
            tracing::warn!("the API did not stop cleanly: {e}");
        }
    }
    if let Some(log) = access_log {
        log.flush().await;
    }
    core.stop().await;
    outcome
}

/// Starts the domains' tasks that need files or sockets.
fn start_file_tasks(core: &Core, config: &Config, host: String, looked: Arc<Notify>) -> [AbortOnDropHandle<()>; 3] {
    let (root, published) = (config.root.clone(), core.published.clone());
    let dns = core.federation.shared.supervised("dns", move |shared| {
        domains::traffic::dns::run(shared, host.clone(), root.clone(), published.clone())
    });
    let (root, federation) = (config.root.clone(), core.federation.clone());
    let anchors = supervise(&core.replica, "anchors", move || anchors::run(federation.clone(), root.clone()));
    let (root, federation) = (config.root.clone(), core.federation.clone());
    let receivers = supervise(&core.replica, "receivers", move || {
        notifications::follow_file(federation.clone(), root.clone(), looked.clone())
    });
    [dns, anchors, receivers].map(|task| AbortOnDropHandle::new(tokio::spawn(task)))
}

/// The member lists in the node's directory.
fn open_members(config: &Config, directory: Arc<Directory>) -> Result<Members> {
    let (mut saved, file) = (read_lists(&config.data_dir)?, config.data_dir.join(LISTS_FILE));
    // In a cluster folder, the node may have been down during a root update.
    saved.root_updates.extend(read_lists(&config.root).unwrap_or_default().root_updates);
    let save = move |lists: &MemberLists| keys::write_private(&file, &lists.to_file()).map_err(io::Error::other);
    Ok(Members::new(directory, config.node.clone(), saved, Box::new(save)))
}

/// Reloads the other nodes' addresses from cluster.toml on each SIGHUP.
async fn follow_addresses(file: PathBuf, network: Arc<TlsNetwork>, alerts: Arc<OnceLock<LocalAlerts>>) {
    let mut hangup = signal(SignalKind::hangup()).expect("the runtime has its signals enabled");
    while hangup.recv().await.is_some() {
        let read = ClusterFile::read(&file);
        if let Some(alerts) = alerts.get() {
            let message = read.as_ref().err().map(|error| {
                format!("cluster.toml cannot be reloaded, so the old addresses stay: {error}; correct it and send SIGHUP again")
            });
            alerts.set("cluster.toml", "invalid", Severity::High, message);
        }
        match read {
            Ok(file) => {
                for node in network.move_nodes(&file.entries()) {
                    tracing::info!(%node, "has a new address");
                }
            }
            Err(error) => tracing::warn!("keeping the old addresses of other nodes: {error}"),
        }
    }
}

async fn replica_config(config: &Config) -> Result<ReplicaConfig> {
    let cloud = config.cloud();
    let (raft, state) = (config.data_dir.join(RAFT_DIR), config.data_dir.join(STATE_DIR));
    // Without its state, the node would start an empty history under the keys that signed the lost one.
    if config.data_dir.join(RESTORE_DIR).exists() && !raft.exists() {
        bail!(
            "a restore into {} was interrupted or is still running; run `{}` to its end",
            config.data_dir.display(),
            Command::new("tercetd renew").option("--cloud", &cloud.cloud).words("--from-backup FILE")
        );
    }
    config.mark(&raft)?;
    let marked = state.clone();
    let engine_kind = config.engine;
    // Opening may replay a journal: not on an async worker.
    let engine = tokio::task::spawn_blocking(move || storage::open(engine_kind, &state)).await?;
    let engine = engine.context("cannot open the applied state")?;
    // Mark the folder after opening, because opening may have set a broken state aside and created a new folder.
    config.mark(&marked)?;
    let mut members: Vec<NodeId> = cloud.nodes.iter().map(|entry| entry.node.clone()).collect();
    // cluster.toml may also name nodes that joined later.
    let opening = latest_opening(&config.directory.openings, &cloud.cloud);
    members.retain(|node| *node == config.node || opening.is_none_or(|opening| opening.key(node).is_some()));
    members.sort();
    Ok(ReplicaConfig {
        genesis: config.directory.genesis.clone(),
        cloud: cloud.cloud.clone(),
        region: cloud.region.clone(),
        node: config.node.clone(),
        members,
        log_dir: Some(raft),
        engine,
        heartbeat: config.heartbeat,
        election_min: config.election_min,
        election_max: config.election_max,
        retention: Retention::default(),
    })
}

async fn listen(entry: &NodeEntry, address: &Address, key: &str) -> Result<TcpListener> {
    let begun = Instant::now();
    let to = (address.host().to_string(), address.port());
    let bind = || TcpListener::bind((to.0.as_str(), to.1));
    let in_use = |bound: &io::Result<_>| matches!(bound, Err(e) if e.kind() == io::ErrorKind::AddrInUse);
    let mut bound = bind().await;
    while in_use(&bound) && begun.elapsed() < PORT_TIMEOUT {
        tokio::time::sleep(PORT_RETRY).await;
        bound = bind().await;
    }
    match bound {
        Ok(listener) => Ok(listener),
        Err(e) if e.kind() == io::ErrorKind::AddrInUse => bail!(
            "port {port} on {ip} is in use, so {node} cannot listen ({key} in cluster.toml); is it running already? \
             Stop the process that holds the port, or configure another one",
            port = address.port(),
            ip = address.host(),
            node = entry.node
        ),
        Err(e) => bail!(
            "{} cannot listen on {address} ({key} in cluster.toml): {e}; if others reach the node by that address and the machine \
             does not own it, set `listen` to a local address (keep {key}, because the node's certificate names it). For a \
             successor, repeat `tercetd renew --replace` with ,IP at the end of its --node, and send its files again",
            entry.node
        ),
    }
}

fn api_tls(shown: Arc<Shown>) -> Result<rustls::ServerConfig> {
    let provider = Arc::new(tercet_api::tls::provider());
    let mut config = rustls::ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .with_no_client_auth()
        .with_cert_resolver(shown);
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    Ok(config)
}
