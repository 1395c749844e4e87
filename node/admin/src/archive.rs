//! The one file that starts a node: a tar archive of its directory and of the files that all nodes share. `tercetd join export` writes
//! it in the cluster folder, and `tercetd join accept` installs it on the node's machine. An archive without `node.json` brings only
//! new certificates.
//!
//! Installing never replaces the machine's cluster.toml, puts no older key in place of a newer one, and sets no state aside unless it is
//! told to.

use super::copy::put;
use super::join::CLUSTER_FILE;
use super::machines::is_running;
use super::reports::{OUTDATED, Report, Reports};
use super::{newer, pending, renewing, sealing, signing_key, tercetd};
use anyhow::{Context, Result, bail, ensure};
use std::fs;
use std::io::{self, BufRead, BufReader, IsTerminal, Read, Write};
use std::path::{Path, PathBuf};
use tercet_api::members::LISTS_FILE;
use tercet_core::epochs::Opening;
use tercet_core::genesis::Genesis;
use tercet_core::ids::NodeId;
use tercetd_host::config::{
    CloudSection, ClusterFile, Config, ConfigError, IDENTITY_FILE, JOIN_FILE, Joined, RAFT_DIR, STATE_DIR,
    latest_opening, node_dir, read_json, read_lists,
};
use tercetd_host::env::{Entropy, Os};
use tercetd_host::keys::admin_tokens::{self, PUBLIC_FILES};
use tercetd_host::keys::{self, files, make_private_dir};

pub(super) const GENESIS_FILE: &str = "genesis.json";
const AUTHORITIES: [&str; 2] = [keys::PEER_CA, keys::CLIENT_CA];
/// The byte range of the magic string `ustar` in a tar archive.
const MAGIC_AT: std::ops::Range<usize> = 257..262;

/// Writes the archive of a node of the cluster folder.
pub async fn export_node(config: &Path, node: &NodeId, out: impl Write + IsTerminal) -> Result<()> {
    ensure!(
        !out.is_terminal(),
        "the archive is binary and secret; pipe it into `tercetd join accept`, or redirect it to a file"
    );
    write_archive(config, node, &Reports::refresh(config).await?, None, &Os, out).await
}

/// Like `export_node`. `cluster_toml` takes the place of the folder's file.
pub(super) async fn write_archive(
    config: &Path,
    node: &NodeId,
    reports: &Reports,
    cluster_toml: Option<&str>,
    entropy: &dyn Entropy,
    out: impl Write,
) -> Result<()> {
    ensure!(!reports.is_folder_outdated(), OUTDATED);
    super::check_not_removed(config, node)?;
    let file = ClusterFile::read_current(config)?;
    let ((cloud, entry), root) = (file.find(node)?, file.root());
    let (cloud, dir) = (&cloud.name, file.data_dir(entry));
    ensure!(
        dir.join(IDENTITY_FILE).exists(),
        "the keys of {node} are not in this folder, because it made them on its own machine; if they are lost, replace it (`tercet \
         member replace --help`)"
    );
    let is_in_use =
        reports.of(cloud).any(|(_, it)| matches!(it, Report::Running { status, .. } if status.signed_size.is_some()));
    ensure!(
        !is_in_use || pending::epochs(root, cloud)?.is_empty(),
        "this folder has the keys of a renewal of {cloud} that never started, and {cloud} is running; first run `{}`",
        renewing(config, cloud).words("--cancel")
    );
    ensure!(
        !dir.join(RAFT_DIR).exists() || !pending::epochs(root, cloud)?.is_empty(),
        "{} has state of an epoch that has started, and a node that starts from such a copy can fork its cloud's log. If it is left \
         from a restore, delete its `raft` and `state` directories",
        dir.display()
    );
    let has_run = |(_, it): (_, &Report)| matches!(it, Report::Running { status, .. } if status.counts.sealed > 0);
    let is_running_here = reports.of(cloud).any(|(_, it)| !matches!(it, Report::Silent));
    let ran_before = file.clouds.iter().any(|other| reports.of(&other.name).any(has_run));
    let (mut roots, latest) = (file.roots()?, file.member_lists()?);
    let first = roots.first_epoch(cloud);
    let is_known = |other: &CloudSection| reports.knows_epoch(&other.name, cloud, first);
    let is_new_successor = first > 0 && !file.clouds.iter().any(is_known);
    if ran_before && !is_running_here && !is_new_successor && pending::epochs(root, cloud)?.is_empty() {
        eprintln!(
            "warning: {cloud} has run before, and none of its nodes answers; if it has lost its state, run `{}` first",
            renewing(config, cloud)
        );
    }
    signing_key::fetch(&file, node, reports, entropy).await?;
    let (mut archive, within) = (tar::Builder::new(out), Path::new("nodes").join(node.as_str()));
    match cluster_toml {
        Some(text) => append_bytes(&mut archive, Path::new(CLUSTER_FILE), text.as_bytes())?,
        None => archive.append_path_with_name(config, CLUSTER_FILE)?,
    }
    archive.append_path_with_name(root.join(&file.federation.genesis), GENESIS_FILE)?;
    let tokens = PUBLIC_FILES
        .into_iter()
        .chain([admin_tokens::file_for_nodes(root)].into_iter().filter(|it| *it == keys::ADMIN_TOKEN));
    for name in
        AUTHORITIES.into_iter().chain(tokens.chain([newer::RETIRED_FILE]).filter(|name| root.join(name).exists()))
    {
        archive.append_path_with_name(root.join(name), name)?;
    }
    let openings: Vec<Opening> = read_json(&root.join(&file.federation.openings), "the epochs")?;
    archive.append_dir_all(&within, &dir)?;
    // Later entries replace earlier ones.
    let mut append = |name: &str, bytes: &[u8]| append_bytes(&mut archive, &within.join(name), bytes);
    if let Some(rotated) = sealing::rotated(root, &roots, cloud, &dir)? {
        append(keys::SEALING_KEYS, &serde_json::to_vec_pretty(&rotated)?)?;
    }
    append(pending::OPENINGS_FILE, &serde_json::to_vec_pretty(&pending::openings_for(root, cloud, &openings)?)?)?;
    // The node keeps the list of its own cloud that it was prepared with, and needs all root updates to verify the epochs.
    let mut lists = read_lists(&dir)?;
    let has_lists = lists.header().is_some();
    if lists.adopt(&mut roots, Vec::new(), latest.lists.into_iter().filter(|it| !has_lists || it.cloud != *cloud)) {
        append(LISTS_FILE, &lists.to_file())?;
    }
    Ok(archive.into_inner()?.flush()?)
}

fn append_bytes(archive: &mut tar::Builder<impl Write>, path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut header = tar::Header::new_gnu();
    header.set_size(bytes.len() as u64);
    header.set_mode(0o600);
    archive.append_data(&mut header, path, bytes)
}

/// Installs a node's archive or approval (`-` is stdin) below `root`, and says what to do next.
pub fn accept_input(root: &Path, input: &Path, replace_state: bool) -> Result<String> {
    let (name, mut source) = super::join::open_input(input)?;
    let mut start = Vec::new();
    source.by_ref().take(MAGIC_AT.end as u64).read_to_end(&mut start).with_context(|| format!("cannot read {name}"))?;
    let is_archive = start.get(MAGIC_AT) == Some(b"ustar");
    let source = BufReader::new(io::Cursor::new(start).chain(source));
    if !is_archive {
        return super::join::accept_approval(root, &name, source);
    }
    super::create::make_cluster_folder(root)?;
    let unpacked = tempfile::Builder::new().prefix(".accepting-").tempdir_in(root)?;
    let node = unpack(source, unpacked.path())
        .with_context(|| format!("{name} is not a node's archive, so nothing was changed"))?;
    let machine = Machine::open(root, unpacked.path(), node)?;
    match machine.incoming.join(IDENTITY_FILE).exists() {
        true => machine.install(replace_state),
        false => machine.install_certificates(),
    }
}

/// Unpacks an archive, and returns the node that it is for.
fn unpack(source: impl BufRead, into: &Path) -> Result<NodeId> {
    let mut archive = tar::Archive::new(source);
    for entry in archive.entries()? {
        let mut entry = entry?;
        let kind = entry.header().entry_type();
        ensure!(
            kind.is_file() || kind.is_gnu_sparse() || kind.is_dir(),
            "{} is neither a file nor a directory",
            entry.path()?.display()
        );
        entry.set_mask(0o077);
        entry.unpack_in(into)?;
    }
    // An archive that was cut off between two files seems complete, but lacks the second of tar's two closing empty
    // blocks.
    ensure!(io::copy(&mut archive.into_inner(), &mut io::sink())? >= 512, "it is truncated");
    let nodes = fs::read_dir(into.join("nodes")).context("it has no node")?.collect::<io::Result<Vec<_>>>()?;
    let [node] = &nodes[..] else { bail!("it has {} nodes instead of one", nodes.len()) };
    Ok(NodeId::new(node.file_name().to_string_lossy())?)
}

struct Machine<'a> {
    root: &'a Path,
    unpacked: &'a Path,
    node: NodeId,
    /// The machine's own cluster.toml, or else the archive's.
    file: ClusterFile,
    /// The node's directory in the archive, and on the machine.
    incoming: PathBuf,
    dir: PathBuf,
}

impl<'a> Machine<'a> {
    fn open(root: &'a Path, unpacked: &'a Path, node: NodeId) -> Result<Self> {
        let config = root.join(CLUSTER_FILE);
        let text = files::read(&if config.exists() { config.clone() } else { unpacked.join(CLUSTER_FILE) });
        let text = text.with_context(|| {
            format!("{} has no node yet; send it the output of `tercetd join export`", root.display())
        })?;
        let file = ClusterFile::parse(&tercet_core::text::decode(&text)?, &config)?;
        let genesis = |path: &Path| read_json::<Genesis>(path, "the genesis");
        let own = root.join(&file.federation.genesis);
        ensure!(
            !own.exists() || genesis(&own)? == genesis(&unpacked.join(GENESIS_FILE))?,
            "{} belongs to another cluster, so nothing was changed; choose another --data-dir",
            root.display()
        );
        ensure!(
            !root.join(super::create::ROOTS).exists(),
            "{} is the cluster folder; run this on the node's machine",
            root.display()
        );
        let dir = file.find(&node).map_or_else(|_| node_dir(root, &node), |(_, entry)| file.data_dir(entry));
        Ok(Self { root, unpacked, incoming: node_dir(unpacked, &node), node, file, dir })
    }

    /// Checks everything before it changes the machine.
    fn install(&self, replace_state: bool) -> Result<String> {
        let Self { root, unpacked, node, file, incoming, dir } = self;
        let (config, openings_path) = (root.join(CLUSTER_FILE), root.join(&file.federation.openings));
        let own_openings = Some(incoming.join(pending::OPENINGS_FILE)).filter(|path| path.exists());
        let shipped = own_openings.unwrap_or_else(|| unpacked.join(pending::OPENINGS_FILE));
        fs::rename(shipped, unpacked.join(pending::OPENINGS_FILE)).context("the archive has no openings.json")?;
        // Loading the unpacked configuration finds startup errors before the machine is changed.
        let (new, _) = Config::load(&unpacked.join(CLUSTER_FILE), node).context("the archive cannot start the node")?;
        let cloud = &new.cloud().cloud;
        let mut foreign = file.clouds.iter().filter(|it| it.name != *cloud).flat_map(|it| &it.nodes);
        if let Some(other) = foreign.find(|it| file.data_dir(it).join(IDENTITY_FILE).exists()) {
            bail!(
                "this machine has {} of another cloud, so nothing was changed; send the archive to the machine of {node}",
                other.id.get_ref()
            );
        }
        let known: Vec<Opening> =
            if openings_path.exists() { read_json(&openings_path, "the epochs")? } else { Vec::new() };
        let [before, after] =
            [&known, &new.directory.openings].map(|all| latest_opening(all, cloud).map(|it| it.number));
        ensure!(
            after >= before,
            "this machine knows a later epoch of {cloud}, so the archive is from an old cluster folder"
        );
        let start = format!(
            "Start it:\n\n  {}\n\nor without systemd:\n\n  {}",
            super::machines::enabling(node),
            tercetd("run", &config).option("--node", node)
        );
        let has_state = dir.join(RAFT_DIR).exists() || dir.join(STATE_DIR).exists();
        let mut cause = String::new();
        if dir.join(IDENTITY_FILE).exists() && after == before {
            match Config::load(&config, node) {
                Ok(_) => return Ok(format!("{} {start}", self.update()?)),
                // An update of the signing key was interrupted.
                Err(ConfigError::WrongKey { .. })
                    if !replace_state && signing_key::stored_set(dir)?.map(|it| it.epoch) == after =>
                {
                    let updated = self.update()?;
                    Config::load(&config, node)?;
                    return Ok(format!("{updated} {start}"));
                }
                // The machine may have the new epoch from the archive of another node.
                Err(error @ ConfigError::WrongKey { .. }) if after > Some(0) => {
                    cause = format!(".\nAs it is, it cannot start: {error}")
                }
                Err(error) if has_state && !replace_state => {
                    bail!("{node} is already installed here and keeps its state, but cannot start: {error}")
                }
                Err(_) => {}
            }
        }
        if has_state {
            ensure!(
                !is_running(&new.entry().peer_addr),
                "{node} is running, so nothing was changed; check the cloud, or stop the node"
            );
            ensure!(
                replace_state,
                "{} holds state of {node}, so nothing was changed. If its cloud has lost its majority, or this state is an old copy, \
                 repeat the command with --replace-state. Otherwise start the node as it is, and cancel the renewal{cause}",
                dir.display()
            );
        }
        let mut notes = self.replace_files()?;
        let (own, _) = Config::load(&config, node)?;
        let addresses = |it: &Config| {
            Vec::from_iter(
                it.directory
                    .clouds
                    .iter()
                    .flat_map(|it| &it.nodes)
                    .map(|it| (it.peer_addr.clone(), it.client_addr.clone())),
            )
        };
        if addresses(&own) != addresses(&new) {
            notes +=
                &format!(" Warning: {} has other addresses than the cluster folder; correct it.", config.display());
        }
        Ok(format!("Installed {node}.{notes} {start}"))
    }

    /// Gives an installed node those files of the archive that are newer than its own, and says which.
    fn update(&self) -> Result<String> {
        let Self { root, unpacked, node, incoming, dir, .. } = self;
        let mut said = Vec::new();
        if Joined::read(incoming)?.zip(Joined::read(dir)?).is_some_and(|(new, own)| new.listen != own.listen) {
            put(&incoming.join(JOIN_FILE), &dir.join(JOIN_FILE))?;
            said.push(format!("Changed the address on which {node} listens; stop it if it runs."));
        }
        let taken = newer::take(newer::Folders { root: unpacked, dir: incoming }, newer::Folders { root, dir })?;
        if !taken.is_empty() {
            said.push(format!("Updated the {} of {node}; stop it if it runs.", taken.join(" and ")));
        }
        if said.is_empty() {
            said.push(format!("{node} is already installed here, so nothing was changed."));
        }
        Ok(said.join(" "))
    }

    /// Installs the archive's files. Returns a message about the node's former files, if it had any.
    fn replace_files(&self) -> Result<String> {
        let Self { root, unpacked, file, incoming, dir, .. } = self;
        let (config, openings_path) = (root.join(CLUSTER_FILE), root.join(&file.federation.openings));
        // The directory's contents are moved rather than the directory itself, which may be a mount point.
        let entries = |of: &Path| fs::read_dir(of)?.map(|entry| Ok(entry?.file_name())).collect::<io::Result<Vec<_>>>();
        make_private_dir(dir)?;
        let old = Vec::from_iter(entries(dir)?.into_iter().filter(|name| name != "lost+found"));
        let mut aside = String::new();
        if !old.is_empty() {
            let former = tempfile::Builder::new().prefix("replaced-").tempdir_in(dir)?.keep();
            old.iter().try_for_each(|name| fs::rename(dir.join(name), former.join(name)))?;
            aside = format!(" Its former files are in {}; delete them once the cloud is back.", former.display());
        }
        make_private_dir(&root.join("ca"))?;
        // Token files that the archive lacks are removed, because a token from before a rotation would take precedence.
        let names = AUTHORITIES.into_iter().chain(PUBLIC_FILES).chain(admin_tokens::TOKEN_FILES);
        for name in names {
            match unpacked.join(name).exists() {
                true => put(&unpacked.join(name), &root.join(name))?,
                false => files::remove(&root.join(name))?,
            }
        }
        put(&unpacked.join(GENESIS_FILE), &root.join(&file.federation.genesis))?;
        put(&unpacked.join(pending::OPENINGS_FILE), &openings_path)?;
        if !config.exists() {
            put(&unpacked.join(CLUSTER_FILE), &config)?;
        }
        // The identity comes last, so an interrupted command leaves no node that could start.
        let mut names = entries(incoming)?;
        names.sort_by_key(|name| name == IDENTITY_FILE);
        names.iter().try_for_each(|name| put(&incoming.join(name), &dir.join(name)))?;
        Ok(aside)
    }

    fn install_certificates(&self) -> Result<String> {
        let Self { root, unpacked, node, incoming, dir, .. } = self;
        ensure!(
            dir.join(IDENTITY_FILE).exists(),
            "{node} is not installed in {}, so nothing was changed",
            root.display()
        );
        let own_keys = [keys::PEER_KEY, keys::CLIENT_KEY];
        for name in own_keys.into_iter().filter(|name| !incoming.join(name).exists()) {
            put(&dir.join(name), &incoming.join(name))?;
        }
        keys::load_identities(unpacked, incoming)
            .context("the certificates do not fit the node's keys, so nothing was changed")?;
        newer::expect_current_certificates(
            newer::Folders { root: unpacked, dir: incoming },
            newer::Folders { root, dir },
        )?;
        AUTHORITIES.into_iter().try_for_each(|name| put(&unpacked.join(name), &root.join(name)))?;
        for name in own_keys.into_iter().chain([keys::PEER_CERT, keys::CLIENT_CERT]) {
            put(&incoming.join(name), &dir.join(name))?;
        }
        Ok(format!("{node} has new certificates. If it is running, it loads them within 30 s (immediately on SIGHUP)."))
    }
}
