//! `tercetd pack` and `tercetd unpack`: the cluster folder as one encrypted recovery file, without any node's state.

use super::archive::GENESIS_FILE;
use super::join::CLUSTER_FILE;
use super::pack_cluster::Running;
use super::pending::OPENINGS_FILE;
use super::reports::{OUTDATED, Reports};
use super::restore::read_passphrase;
use super::used_epochs;
use anyhow::{Context, Result, ensure};
use std::collections::HashSet;
use std::fs;
use std::path::{Path, PathBuf};
use tercet_backup::recovery::{Folder, MARKER, Watch};
use tercet_backup::{Passphrase, SALT_BYTES, revocations};
use tercet_core::epochs::Opening;
use tercet_core::quote::word;
use tercetd_host::config::{ClusterFile, JOIN_FILE, read_json};
use tercetd_host::env::Entropy;
use tercetd_host::keys::files::folder_of;
use tercetd_host::keys::{files, make_private_dir, write_private};

/// The most files that a message names.
const MAX_NAMED: usize = 5;

/// The arguments of `tercetd pack` and `tercetd unpack`.
#[derive(Debug, clap::Args)]
pub struct Pack {
    /// The recovery file
    pub(super) file: PathBuf,
    /// The file with its passphrase
    #[arg(long, value_name = "FILE")]
    pub(super) passphrase_file: PathBuf,
    /// The cluster configuration file, which is in the cluster folder
    #[arg(long, value_name = "FILE", default_value = ".tercet/cluster.toml")]
    pub(super) config: PathBuf,
}

impl Pack {
    /// Writes the recovery file, and returns the message for the operator.
    pub async fn pack(&self, entropy: &dyn Entropy) -> Result<String> {
        let (passphrase, name) = (read_passphrase(&self.passphrase_file)?, word(&self.file));
        let reports = Reports::refresh(&self.config).await?;
        ensure!(!reports.is_folder_outdated(), OUTDATED);
        let file = ClusterFile::read_current(&self.config)?;
        let running = Running::new(&file, &reports)?;
        let has_revocations = running.fetch_revocations().await?;

        let mut folder = collect(&file)?;
        let count = folder.0.len();
        add_marker(&mut folder, file.root())?;

        let shortfall = folder.check(None).err();
        let kept = if self.file.exists() { self.guard_earlier(&mut folder, &passphrase)? } else { String::new() };

        // The marker is written first, so that the folder knows the keys of the file also after an interruption.
        let known = Vec::from_iter(folder.known_keys()).join("\n").into_bytes();
        write_private(&file.root().join(MARKER), &known)?;
        folder.0.insert(MARKER.into(), known);

        let mut salt = [0; SALT_BYTES];
        entropy.fill(&mut salt);
        write_private(&self.file, &folder.seal(&passphrase, salt)?)?;

        let verdict = match shortfall {
            None => "With its passphrase and one backup, it restores the cluster.".into(),
            Some(why) => format!("Warning: {why}, which a restore needs too."),
        };
        let unknown = match has_revocations && running.record_recovery_file().await {
            true => "",
            false => {
                "\nFewer than two clouds answer, or admin.token is no administrator's, so the file may lack revocations that were made elsewhere, and `tercet backup create` \
                 does not know of it. Correct that, and pack again."
            }
        };
        Ok(format!("Packed {count} files into {name}. {verdict} Keep it away from the nodes.{kept}{unknown}"))
    }

    /// Refuses to replace a file that may hold the only copy of a key. Returns a message if it has kept a copy instead.
    /// The file's revocations are carried over, because another copy of the folder may have made them.
    fn guard_earlier(&self, folder: &mut Folder, passphrase: &Passphrase) -> Result<String> {
        let refusal = format!("{} exists, and is not replaced; choose another name", word(&self.file));
        let earlier = Folder::open(&self.file, passphrase).context(refusal.clone())?;
        ensure!(earlier.0.get(GENESIS_FILE) == folder.0.get(GENESIS_FILE), "{refusal}: it is of another cluster");
        ensure!(
            folder.check(None).is_ok() || earlier.check(None).is_err(),
            "{refusal}: it has files that this folder lacks"
        );

        if let Some(logged) = earlier.0.get(revocations::FILE) {
            let own = folder.0.entry(revocations::FILE.into()).or_default();
            let lines = [logged, &*own].into_iter().flat_map(|log| log.split_inclusive(|byte| *byte == b'\n'));
            let mut met = HashSet::new();
            *own = Vec::from_iter(lines.filter(|line| met.insert(*line))).concat();
        }

        let unknown = earlier.keys_unknown_to(folder);
        if unknown.is_empty() {
            return Ok(String::new());
        }

        // Releases before 0.5.0 kept no list of the packed keys, so a rotation since then looks like an older folder.
        let copy = used_epochs::beside(&self.file, "previous");
        ensure!(
            !earlier.0.contains_key(MARKER) && !copy.exists(),
            "{refusal}, or pack the current folder: this one has never had its {}",
            named(&unknown)
        );
        write_private(&copy, &fs::read(&self.file)?)?;
        Ok(format!("\nThe earlier file is kept as {}, because this folder lacks its {}.", word(&copy), named(&unknown)))
    }

    /// Recreates the cluster folder. It replaces no file, and can be repeated.
    pub fn unpack(&self) -> Result<String> {
        self.unpack_opened(self.open()?)
    }

    pub(super) fn open(&self) -> Result<Folder> {
        let opened = Folder::open(&self.file, &read_passphrase(&self.passphrase_file)?);
        opened.with_context(|| format!("cannot unpack {}, so nothing was changed", word(&self.file)))
    }

    /// The folder of this cluster that is already where the file would be unpacked. It must have known all keys of the file, or
    /// else a restore would go on with other keys than the operator has named.
    pub(super) fn existing(&self, packed: &Folder) -> Result<Option<Folder>> {
        let root = folder_of(&self.config);
        if !self.config.exists() || fs::read(root.join(GENESIS_FILE)).ok().as_ref() != packed.0.get(GENESIS_FILE) {
            return Ok(None);
        }

        let mut folder = read_folder(&self.config)?;
        add_marker(&mut folder, root)?;
        let unknown = packed.keys_unknown_to(&folder);
        ensure!(
            unknown.is_empty(),
            "{} is a folder of this cluster that lacks keys of {}: {}. Nothing was changed. To use that file, move the folder away, \
             and repeat the command; to use the folder, name no recovery file",
            word(root),
            word(&self.file),
            named(&unknown)
        );
        Ok(Some(folder))
    }

    pub(super) fn unpack_opened(&self, packed: Folder) -> Result<String> {
        let name = word(&self.file);
        let root = folder_of(&self.config);
        if self.existing(&packed)?.is_some() {
            used_epochs::link(root, &self.file)?;
            return Ok(format!("{} is already a folder of this cluster, so {name} was not unpacked.", word(root)));
        }

        let known = Vec::from_iter(packed.known_keys()).join("\n").into_bytes();
        let Folder(mut packed) = packed;
        // The configuration comes last, so that an interrupted command leaves no folder that looks complete.
        let config = packed.remove(CLUSTER_FILE).map(|bytes| (self.config.clone(), bytes));
        packed.insert(MARKER.into(), known);
        let all = Vec::from_iter(packed.into_iter().map(|(name, bytes)| (root.join(name), bytes)).chain(config));
        for (path, bytes) in &all {
            let is_free = !path.exists() || fs::read(path).is_ok_and(|there| there == *bytes);
            ensure!(is_free, "{} exists, so nothing was changed; name an empty folder in --config", word(path));
        }

        super::create::make_cluster_folder(root)?;
        used_epochs::link(root, &self.file)?;
        for (path, bytes) in &all {
            make_private_dir(folder_of(path))?;
            write_private(path, bytes)?;
        }
        Ok(format!("Unpacked {name} into {}.", word(root)))
    }
}

/// Runs a command on the folder of this cluster.toml, and says if it outdates the recovery file.
pub async fn watching<T>(config: &Path, command: impl Future<Output = T>) -> T {
    let watch = Watch::begin(folder_of(config));
    let result = command.await;
    if let Some(note) = watch.and_then(Watch::end) {
        eprintln!("{note}");
    }
    result
}

fn collect(file: &ClusterFile) -> Result<Folder> {
    let (root, roots) = (file.root(), file.roots()?);
    for (path, name) in [(&file.federation.genesis, GENESIS_FILE), (&file.federation.openings, OPENINGS_FILE)] {
        ensure!(path == Path::new(name), "move {} beside cluster.toml, and name it there as {name}", word(path));
    }
    // The latest member lists and root updates may be only in a node's directory.
    super::renewed_members::keep_current(file, &roots)?;
    let epochs: Vec<Opening> = read_json(&root.join(OPENINGS_FILE), "the epochs")?;
    super::renew::write_trust(file, &roots, &epochs, Vec::new())?;
    let mut folder = read_folder(file.path())?;
    // A node that joined later has its listening address only there.
    let joined = file.clouds.iter().flat_map(|it| &it.nodes).map(|it| format!("nodes/{}/{JOIN_FILE}", it.id.get_ref()));
    for name in joined.filter(|name| root.join(name).exists()) {
        folder.0.insert(name.clone(), files::read(&root.join(name))?);
    }
    Ok(folder)
}

/// The files beside this cluster.toml that a restore uses.
pub(super) fn read_folder(config: &Path) -> Result<Folder> {
    let root = folder_of(config);
    let mut folder = Folder::collect(root).with_context(|| format!("cannot read {}", word(root)))?;
    folder.0.insert(CLUSTER_FILE.into(), files::read(config)?);
    Ok(folder)
}

fn add_marker(folder: &mut Folder, root: &Path) -> Result<()> {
    let path = root.join(MARKER);
    if path.exists() {
        folder.0.insert(MARKER.into(), fs::read(&path).with_context(|| format!("cannot read {}", word(&path)))?);
    }
    Ok(())
}

fn named(files: &[&str]) -> String {
    let more = (files.len() > MAX_NAMED).then_some("...");
    Vec::from_iter(files.iter().copied().take(MAX_NAMED).chain(more)).join(", ")
}
