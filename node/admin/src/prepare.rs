//! Opens or creates the cluster, and checks it before any node starts: no other `tercetd up` runs these clouds, every
//! node's configuration is valid, and its ports are free.

use super::Options;
use super::create::{Template, create_with};
use anyhow::{Context, Result, bail};
use nix::fcntl::{Flock, FlockArg};
use std::fs::{File, OpenOptions};
use std::io::ErrorKind;
use std::net::TcpListener;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use tercet_core::ids::{CloudId, NodeId};
use tercetd_host::config::{Address, CloudEntry, ClusterFile, Config, ConfigError, Directory, NodeEntry};
use tercetd_host::env::Os;

/// The default number of nodes in each cloud.
const DEFAULT_NODES_PER_CLOUD: usize = 3;

/// A cluster that is ready to be started.
pub struct Cluster {
    pub dir: PathBuf,
    /// That folder, held open so that no new one can get its inode.
    opened_dir: File,
    pub directory: Directory,
    /// The clouds to run here, sorted.
    pub running: Vec<CloudId>,
    made: bool,
    /// The nodes whose data folders, and therefore keys, are missing.
    lost: Vec<NodeId>,
    /// One lock for each running cloud. The clouds of a cluster can run in separate terminals, but no cloud can run
    /// twice.
    _locks: Vec<Flock<File>>,
}

impl Cluster {
    pub fn config_path(&self) -> PathBuf {
        self.dir.join("cluster.toml")
    }

    /// Whether the folder was moved or deleted. Another one may have its path by now.
    pub fn is_gone(&self) -> bool {
        match (self.opened_dir.metadata(), self.dir.metadata()) {
            (Ok(opened), Ok(named)) => (opened.dev(), opened.ino()) != (named.dev(), named.ino()),
            (_, named) => named.is_err_and(|error| error.kind() == ErrorKind::NotFound),
        }
    }

    pub fn runs(&self, cloud: &CloudId) -> bool {
        self.running.contains(cloud)
    }

    /// Clouds that run here with enough of their nodes to elect a leader.
    pub fn able(&self) -> impl Iterator<Item = &CloudEntry> + Clone {
        let is_able = |entry: &&CloudEntry| self.runs(&entry.cloud) && 2 * self.lost_of(entry) < entry.nodes.len();
        self.directory.clouds.iter().filter(is_able)
    }

    /// How many nodes of a cloud have no folder any more.
    pub fn lost_of(&self, entry: &CloudEntry) -> usize {
        entry.nodes.iter().filter(|entry| self.lost.contains(&entry.node)).count()
    }

    /// Nodes to run here.
    pub fn nodes(&self) -> impl Iterator<Item = &NodeId> {
        let clouds = self.directory.clouds.iter().filter(|entry| self.runs(&entry.cloud));
        clouds.flat_map(|entry| &entry.nodes).map(|entry| &entry.node).filter(|node| !self.lost.contains(node))
    }

    pub fn print_plan(&self) {
        let how = if self.made { "Created a new cluster in" } else { "Starting the cluster in" };
        say!("{how} {}", self.dir.display());
        for entry in &self.directory.clouds {
            let nodes: Vec<String> = entry.nodes.iter().map(|e| format!("{} {}", e.node, e.client_addr)).collect();
            let note = if self.runs(&entry.cloud) { "" } else { "   (not started here)" };
            say!("  {:<8} {}{note}", entry.cloud, nodes.join("   "));
        }
        for node in &self.lost {
            say!(
                "  {node} is NOT STARTED: its directory nodes/{node}, which holds its keys, is missing. Restore it \
                 from a backup. Without a backup the other nodes keep running, and you can replace it (`tercet member \
                 replace --help`). If its cloud has no quorum left, `tercetd renew` issues new keys for the whole cloud"
            );
        }
    }
}

pub fn prepare(options: &Options) -> Result<Cluster> {
    let dir = &options.data_dir;
    let path = dir.join("cluster.toml");
    // The template is read first, so that an invalid one leaves no folder behind.
    let template = options.config.as_deref().map(ClusterFile::read).transpose()?;
    super::create::make_cluster_folder(dir)?;
    let making = lock(dir, "up.lock", FlockArg::LockExclusive)?;
    let made = !path.exists();
    if made {
        let api = template.as_ref().map(|file| file.api).unwrap_or_default();
        let template = match &template {
            Some(file) => Template::from_file(file, options.nodes_per_cloud)?,
            None => Template::standard(options.nodes_per_cloud.unwrap_or(DEFAULT_NODES_PER_CLOUD))?,
        };
        check_names(&options.clouds, template.clouds.iter().map(|cloud| &cloud.name))?;
        create_with(dir, &template, &Default::default(), api, &Os)?;
    }
    if !made {
        check_same(&ClusterFile::read(&path)?, template.as_ref(), options, dir)?;
    }
    let file = ClusterFile::read_current(&path)?;
    check_names(&options.clouds, file.clouds.iter().map(|cloud| &cloud.name))?;
    let wanted = |cloud: &CloudId| options.clouds.is_empty() || options.clouds.contains(cloud);
    let running: Vec<CloudId> = file.clouds.iter().map(|cloud| cloud.name.clone()).filter(wanted).collect();
    let locks = running.iter().map(|cloud| lock_cloud(dir, cloud)).collect::<Result<Vec<_>>>()?;
    drop(making);
    let (directory, lost) = check_nodes(&file, &path, &running)?;
    let is_left = |entry: &NodeEntry| !lost.contains(&entry.node);
    let has_nodes = |cloud: &CloudId| directory.cloud(cloud).is_some_and(|entry| entry.nodes.iter().any(is_left));
    let (running, locks) = running.into_iter().zip(locks).filter(|(cloud, _)| has_nodes(cloud)).unzip();
    // Children get an absolute path, so that it does not matter where they run.
    let dir = dir.canonicalize().with_context(|| format!("cannot find {}", dir.display()))?;
    let opened_dir = File::open(&dir).with_context(|| format!("cannot open {}", dir.display()))?;
    Ok(Cluster { dir, opened_dir, directory, running, made, lost, _locks: locks })
}

fn lock(dir: &Path, name: &str, how: FlockArg) -> Result<Flock<File>> {
    let path = dir.join(name);
    let file = OpenOptions::new().create(true).truncate(false).write(true).mode(0o600).open(&path);
    let file = file.with_context(|| format!("cannot open {}", path.display()))?;
    Flock::lock(file, how).map_err(|(_, e)| anyhow::Error::new(e).context(format!("cannot lock {}", path.display())))
}

/// Takes the lock that `tercetd up` holds while it runs a cloud's nodes.
pub(super) fn lock_cloud(dir: &Path, cloud: &CloudId) -> Result<Flock<File>> {
    lock(dir, &format!("up.{cloud}.lock"), FlockArg::LockExclusiveNonblock).map_err(|_| {
        anyhow::anyhow!(
            "another `tercetd up` already runs cloud {cloud} of {}; stop it with Ctrl-C, or choose another --data-dir",
            dir.display()
        )
    })
}

fn check_names<'a>(wanted: &[CloudId], known: impl Iterator<Item = &'a CloudId>) -> Result<()> {
    let known: Vec<&CloudId> = known.collect();
    for cloud in wanted {
        if !known.contains(&cloud) {
            let known: Vec<&str> = known.iter().map(|cloud| cloud.as_str()).collect();
            bail!("--cloud {cloud}: this cluster's clouds are {}", known.join(", "));
        }
    }
    Ok(())
}

/// Checks that the options and the template match the existing cluster, whose shape `up` never changes.
fn check_same(file: &ClusterFile, template: Option<&ClusterFile>, options: &Options, dir: &Path) -> Result<()> {
    if let Some(asked) = options.nodes_per_cloud {
        for cloud in &file.clouds {
            let nodes = cloud.nodes.len();
            if nodes != asked {
                bail!(
                    "{}: cloud {} has {nodes} nodes, but --nodes-per-cloud asks for {asked}; omit the option, or \
                     create a new cluster with another --data-dir",
                    dir.display(),
                    cloud.name
                );
            }
        }
    }
    let shape = |file: &ClusterFile| {
        let clouds = file.clouds.iter().map(|cloud| {
            let nodes: Vec<NodeId> = cloud.nodes.iter().map(|node| node.id.get_ref().clone()).collect();
            (cloud.name.clone(), *cloud.weight.get_ref(), nodes)
        });
        (*file.federation.quorum.get_ref(), clouds.collect::<Vec<_>>())
    };
    if template.is_some_and(|template| shape(template) != shape(file)) {
        bail!(
            "{}: the existing cluster has different clouds, weights or nodes than --config; omit the option, or \
             create a new cluster with another --data-dir",
            dir.display()
        );
    }
    Ok(())
}

/// Checks each node's configuration and ports first, so that a mistake does not leave the cluster half started. A node
/// without a data folder is returned as lost, and does not block the others.
fn check_nodes(file: &ClusterFile, path: &Path, running: &[CloudId]) -> Result<(Directory, Vec<NodeId>)> {
    let (mut directory, mut lost) = (None, Vec::new());
    for cloud in file.clouds.iter().filter(|cloud| running.contains(&cloud.name)) {
        for node in &cloud.nodes {
            let config = match Config::load(path, node.id.get_ref()) {
                Ok((config, _)) => config,
                Err(ConfigError::Unprepared { .. }) => {
                    lost.push(node.id.get_ref().clone());
                    continue;
                }
                Err(error) => return Err(error.into()),
            };
            for address in config.listens() {
                check_free(node.id.get_ref(), &address, path)?;
            }
            directory = Some(Directory { clouds: file.entries(), ..config.directory });
        }
    }
    let directory = directory.with_context(|| {
        format!("{}: the directories of all nodes are missing; restore them from a backup", path.display())
    })?;
    Ok((directory, lost))
}

fn check_free(node: &NodeId, address: &Address, path: &Path) -> Result<()> {
    let bound = TcpListener::bind(address).map(drop);
    bound.map_err(|e| match e.kind() {
        std::io::ErrorKind::AddrInUse => anyhow::anyhow!(
            "port {} on {}, which {node} needs, is in use; is the node already running? Stop the process that uses \
             the port, or set another port in {} (and context.toml)",
            address.port(),
            address.host(),
            path.display()
        ),
        _ => anyhow::anyhow!(
            "{node} cannot listen on {address}: {e}; this machine must have that address, because the node's \
             certificate names it"
        ),
    })
}
