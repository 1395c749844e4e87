//! `cluster.toml`: three clouds, their nodes, timers and limits. Each kind of mistake has its own error (`error.rs`),
//! and nothing is opened or created until the whole configuration is validated. `file.rs` parses the file; this module
//! checks it against the genesis, the epochs and the node's data directory.

mod address;
mod error;
mod file;
mod joined;
#[doc(hidden)]
pub mod renewals;

pub use address::{Address, AddressError, Host};
pub use error::{At, ConfigError};
pub use file::{ApiSection, CloudSection, ClusterFile, EngineKind, NodeSection, RaftSection};
#[doc(hidden)]
pub use joined::{JOIN_FILE, Joined, node_dir, read_lists};

use crate::keys::{self, NodeKeys, SIGNING_KEY};
use serde::{Deserialize, Serialize};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tercet_core::epochs::{Opening, OpeningError, SignerSet};
use tercet_core::genesis::Genesis;
use tercet_core::ids::{CloudId, FedId, NodeId};
use tercet_core::roots::Roots;

/// The federation as its files describe it. For the current nodes, ask [`Members`](crate::members::Members).
#[derive(Debug, Clone)]
pub struct Directory {
    pub genesis: Genesis,
    pub openings: Vec<Opening>,
    pub clouds: Vec<CloudEntry>,
}

#[derive(Debug, Clone)]
pub struct CloudEntry {
    pub cloud: CloudId,
    pub region: String,
    pub nodes: Vec<NodeEntry>,
}

#[derive(Debug, Clone)]
pub struct NodeEntry {
    pub node: NodeId,
    /// The address at which other nodes reach this node (mutual TLS).
    pub peer_addr: Address,
    /// The address at which clients reach this node (TLS and bearer token).
    pub client_addr: Address,
}

impl Directory {
    pub fn cloud_of(&self, node: &NodeId) -> Option<&CloudEntry> {
        self.clouds.iter().find(|cloud| cloud.nodes.iter().any(|entry| entry.node == *node))
    }

    pub fn cloud(&self, cloud: &CloudId) -> Option<&CloudEntry> {
        self.clouds.iter().find(|entry| entry.cloud == *cloud)
    }

    pub fn node(&self, node: &NodeId) -> Option<&NodeEntry> {
        self.clouds.iter().flat_map(|cloud| &cloud.nodes).find(|entry| entry.node == *node)
    }
}

/// Returns the opening of a cloud's latest epoch among `openings`.
pub fn latest_opening<'a>(openings: &'a [Opening], cloud: &CloudId) -> Option<&'a Opening> {
    openings.iter().filter(|opening| opening.is_epoch() && opening.cloud == *cloud).max_by_key(|opening| opening.number)
}

/// The file that records which node and federation a data directory belongs to.
pub const IDENTITY_FILE: &str = "node.json";
/// The folders of the Raft log and of the applied state, each marked with the identity as well.
pub const RAFT_DIR: &str = "raft";
pub const STATE_DIR: &str = "state";
/// The directory that holds the Raft log and the applied state while a backup is being restored.
#[doc(hidden)]
pub const RESTORE_DIR: &str = "restoring";
/// The signed changes that must be in force before a node of a restored cluster serves.
pub const REPEAT_FILE: &str = "repeat.json";

/// The node and federation that a data directory belongs to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct Identity {
    pub fed_id: FedId,
    pub node: NodeId,
}

/// Everything from `cluster.toml` that one node needs, checked.
#[derive(Debug, Clone)]
pub struct Config {
    pub directory: Directory,
    pub node: NodeId,
    /// The path of the node's `cluster.toml`.
    pub file: PathBuf,
    /// The directory that contains `cluster.toml`.
    pub root: PathBuf,
    pub data_dir: PathBuf,
    listen: Option<IpAddr>,
    client_port: Option<u16>,
    access_log: Option<PathBuf>,
    pub engine: EngineKind,
    pub heartbeat: Duration,
    pub election_min: Duration,
    pub election_max: Duration,
    pub api: ApiSection,
}

impl Config {
    /// Reads and checks everything that this node needs to start, and changes nothing.
    pub fn load(path: &Path, node: &NodeId) -> Result<(Self, NodeKeys), ConfigError> {
        let mut file = ClusterFile::read(path)?;
        file.add_joined(node)?;
        let (cloud, entry) = file.find(node)?;
        let root = file.root().to_owned();
        let data_dir = file.data_dir(entry);
        let genesis: Genesis = read_json(&root.join(&file.federation.genesis), "the genesis")?;
        file.matches(&genesis)?;
        let openings: Vec<Opening> = read_json(&root.join(&file.federation.openings), "the epochs")?;
        let fed = genesis.fed_id();
        let identity = Identity { fed_id: fed, node: node.clone() };
        check_identity(&data_dir, &identity)?;
        for part in [RAFT_DIR, STATE_DIR] {
            check_part(&data_dir.join(part), &identity)?;
        }
        let keys = NodeKeys::load(&root, &data_dir)?;
        let openings_path = root.join(&file.federation.openings);
        let mut roots = Roots::new(&genesis);
        roots
            .follow([read_lists(&data_dir)?.root_updates, read_lists(&root).unwrap_or_default().root_updates].concat());
        // The file may be older than a root update that did not keep one of its epochs. The state refuses that epoch.
        let was_signed = |it: &Opening| roots.was_signed(&it.cloud, &it.bytes(&fed), &it.root_signature);
        for opening in openings.iter().filter(|it| roots.updates().is_empty() || !it.is_epoch() || !was_signed(it)) {
            let checked = if opening.is_epoch() {
                opening.check_under(&roots)
            } else {
                Err(OpeningError::TooMany(opening.number))
            };
            checked.map_err(|e| ConfigError::BadOpening { path: openings_path.clone(), error: e })?;
        }
        check_key(&openings, &cloud.name, node, &keys, &data_dir)?;
        let clouds = file.entries();
        let config = Self {
            directory: Directory { genesis, openings, clouds },
            node: node.clone(),
            file: path.to_owned(),
            root,
            data_dir,
            listen: entry.listen,
            client_port: None,
            access_log: None,
            engine: file.storage.engine,
            heartbeat: Duration::from_millis(file.raft.heartbeat_ms),
            election_min: Duration::from_millis(file.raft.election_min_ms),
            election_max: Duration::from_millis(file.raft.election_max_ms),
            api: file.api,
        };
        Ok((config, keys))
    }

    /// Writes this node's identity into a directory, so that any other node refuses to use it.
    pub fn mark(&self, folder: &Path) -> Result<(), keys::KeyError> {
        let path = folder.join(IDENTITY_FILE);
        if path.exists() {
            return Ok(());
        }
        keys::make_private_dir(folder)?;
        let identity = Identity { fed_id: self.directory.genesis.fed_id(), node: self.node.clone() };
        keys::write_private(&path, &serde_json::to_vec_pretty(&identity).expect("an identity is plain JSON"))
    }

    /// The cloud of this node.
    pub fn cloud(&self) -> &CloudEntry {
        self.directory.cloud_of(&self.node).expect("load found the node in its cloud")
    }

    /// This node's entry, with the addresses at which others reach it.
    pub fn entry(&self) -> &NodeEntry {
        self.directory.node(&self.node).expect("load found the node")
    }

    /// The addresses that this node binds: one for other nodes, and one for clients.
    pub fn listens(&self) -> [Address; 2] {
        let entry = self.entry();
        let own = |address: &Address| match self.listen {
            Some(ip) => Address::new(Host::Ip(ip), address.port()),
            None => address.clone(),
        };
        let [peer, client] = [&entry.peer_addr, &entry.client_addr].map(own);
        [peer, Address::new(client.host().clone(), self.client_port.unwrap_or(client.port()))]
    }

    /// Binds this port for clients, behind a load balancer that has the port of `client_addr`.
    pub fn with_client_port(self, client_port: Option<u16>) -> Self {
        Self { client_port, ..self }
    }

    /// Writes an access log to this file, or to stdout for `-`. A relative path is in the node's data directory.
    pub fn with_access_log(self, path: Option<PathBuf>) -> Self {
        Self { access_log: path, ..self }
    }

    /// The destination of the access log, if there is one.
    pub fn access_log(&self) -> Option<&Path> {
        self.access_log.as_deref()
    }
}

/// Reads a JSON file such as the genesis. `what` names it in errors.
pub fn read_json<T: serde::de::DeserializeOwned>(path: &Path, what: &'static str) -> Result<T, ConfigError> {
    let bytes = keys::files::read(path)?;
    serde_json::from_slice(&bytes).map_err(|error| ConfigError::Malformed { path: path.into(), what, error })
}

/// Reads a text file that a running node reloads, such as dns.toml. A missing file counts as empty.
#[doc(hidden)]
pub async fn read_optional(path: &Path, max_bytes: usize) -> Result<String, String> {
    use tokio::io::AsyncReadExt;
    let mut bytes = Vec::new();
    let read = async { tokio::fs::File::open(path).await?.take(max_bytes as u64 + 1).read_to_end(&mut bytes).await };
    match read.await {
        Ok(length) if length > max_bytes => Err(format!("it is larger than {} KiB", max_bytes >> 10)),
        Ok(_) => tercet_core::text::decode(&bytes).map(Into::into).map_err(|error| error.to_string()),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(String::new()),
        Err(error) => Err(format!("it cannot be read: {error}")),
    }
}

/// Refuses a data directory that belongs to another node or federation, so that its log is never replayed here.
fn check_identity(data_dir: &Path, expected: &Identity) -> Result<(), ConfigError> {
    let path = data_dir.join(IDENTITY_FILE);
    let found: Identity = match read_json(&path, "a node's identity") {
        Err(ConfigError::Keys(keys::KeyError::Missing { .. })) => {
            return Err(ConfigError::Unprepared { folder: data_dir.into(), node: expected.node.clone() });
        }
        found => found?,
    };
    if found == *expected {
        return Ok(());
    }
    Err(ConfigError::Foreign { folder: data_dir.into(), found: Box::new(found), expected: Box::new(expected.clone()) })
}

/// Checks the identity of the log or state directory, which may have been copied here separately. A directory that was
/// never opened has no identity file yet.
fn check_part(folder: &Path, expected: &Identity) -> Result<(), ConfigError> {
    match check_identity(folder, expected) {
        Err(ConfigError::Unprepared { .. }) => Ok(()),
        checked => checked,
    }
}

/// The node's own key must be the one that its cloud's latest epoch certifies, or the signer set of that epoch which it switched to.
fn check_key(
    openings: &[Opening],
    cloud: &CloudId,
    node: &NodeId,
    keys: &NodeKeys,
    data_dir: &Path,
) -> Result<(), ConfigError> {
    let latest = latest_opening(openings, cloud).ok_or_else(|| ConfigError::NoOpening { cloud: cloud.clone() })?;
    // A node that joins generates its real key when it becomes a voter.
    let has_joined = latest.key(node).is_none() && data_dir.join(JOIN_FILE).exists();
    if has_joined || latest.key(node) == Some(&keys.signing.public()) {
        return Ok(());
    }
    let switched = data_dir.join(keys::SIGNER_SET);
    if switched.exists() {
        let set: SignerSet = read_json(&switched, "a signer set")?;
        if set.epoch == latest.number && keys::fits_signer_set(data_dir, &keys.signing, &set, node)? {
            return Ok(());
        }
    }
    Err(ConfigError::WrongKey { path: data_dir.join(SIGNING_KEY), node: node.clone(), number: latest.number })
}
