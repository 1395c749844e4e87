//! Configuration errors. Each says what is wrong and how to fix it.

use super::{Address, Identity};
use crate::keys::KeyError;
use std::fmt;
use std::path::PathBuf;
use tercet_core::content::MAX_REGION_BYTES;
use tercet_core::epochs::{MAX_NODES_PER_CLOUD, OpeningError};
use tercet_core::genesis::GenesisError;
use tercet_core::ids::{CloudId, NodeId};
use tercet_core::text::NotText;

/// A line of a file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct At {
    pub path: PathBuf,
    pub line: usize,
}

impl fmt::Display for At {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.path.display(), self.line)
    }
}

#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    #[error("{path}: no such file; run `tercetd up` to create a cluster, or pass the file's location with --config", path = path.display())]
    Missing { path: PathBuf },
    #[error("{path}: cannot read the file: {error}; check that this user may read it", path = path.display())]
    Unreadable { path: PathBuf, error: std::io::Error },
    #[error("{path}: {error}", path = path.display())]
    NotText { path: PathBuf, error: NotText },
    #[error("{at}: {message}; correct the line (the commented example is cluster.toml in the repository)")]
    Syntax { at: At, message: String },
    #[error("{at}: the {what} {name:?} is used twice; every cloud and every node needs its own name")]
    DuplicateName { at: At, what: &'static str, name: String },
    #[error("{at}: the address {address} is used twice; every listener needs its own address and port")]
    DuplicateAddress { at: At, address: Address },
    #[error("{at}: the address {address} has port 0; set a fixed port, because other nodes must know it")]
    PortZero { at: At, address: Address },
    #[error(
        "{at}: {address} is not an address that others can connect to; use the node's reachable address, and add \
         `listen = \"{ip}\"` next to it",
        ip = address.host()
    )]
    Unspecified { at: At, address: Address },
    #[error("{path}: found {count} clouds; a cluster needs exactly three [[clouds]], each with its nodes", path = path.display())]
    NotThreeClouds { path: PathBuf, count: usize },
    #[error("{at}: cloud {cloud} has {count} nodes; give it 1 to {MAX_NODES_PER_CLOUD} [[clouds.nodes]]")]
    NodeCount { at: At, cloud: CloudId, count: usize },
    #[error("{at}: the region of cloud {cloud} is longer than {MAX_REGION_BYTES} bytes; give it a shorter name")]
    LongRegion { at: At, cloud: CloudId },
    #[error("{path}: the weights and the quorum are inconsistent: {error}", path = path.display())]
    Weights { path: PathBuf, error: GenesisError },
    #[error("{path}: [raft] {problem}", path = path.display())]
    Timers { path: PathBuf, problem: &'static str },
    #[error("{path}: node {node} is not in the file; its nodes are {known}", path = path.display())]
    UnknownNode { path: PathBuf, node: NodeId, known: String },
    #[error(
        "{at}: {difference}; the genesis cannot change, so restore the value, or create a new cluster in another \
         data directory"
    )]
    DiffersFromGenesis { at: At, difference: String },
    #[error("{path}: the file does not contain {what}: {error}; restore it from where the cluster was created", path = path.display())]
    Malformed { path: PathBuf, what: &'static str, error: serde_json::Error },
    #[error("{path}: an epoch is not valid: {error}; restore the file from where the cluster was created", path = path.display())]
    BadOpening { path: PathBuf, error: OpeningError },
    #[error("the openings file has no epoch of cloud {cloud}; restore it from where the cluster was created")]
    NoOpening { cloud: CloudId },
    #[error(
        "{path}: this is not the key that epoch {number} certifies for {node}; restore the node's own key (keys \
         cannot be moved between nodes), or, after `tercetd renew`, copy openings.json here as well",
        path = path.display()
    )]
    WrongKey { path: PathBuf, node: NodeId, number: u32 },
    #[error("{folder}: the directory of {node}, which holds its keys, is missing; copy it from where the cluster was \
         created, or from a backup", folder = folder.display())]
    Unprepared { folder: PathBuf, node: NodeId },
    #[error(
        "{folder}: this data directory belongs to node {found_node} of federation {found_fed}, not to \
         {expected_node} of {expected_fed}; correct data_dir (nothing was changed)",
        folder = folder.display(),
        found_node = found.node,
        found_fed = found.fed_id,
        expected_node = expected.node,
        expected_fed = expected.fed_id
    )]
    Foreign { folder: PathBuf, found: Box<Identity>, expected: Box<Identity> },
    #[error(transparent)]
    Keys(#[from] KeyError),
}
