//! The root keys in the cluster folder. `roots/CLOUD.key` is the key in force, `roots/drafted/` holds the keys of root updates that are
//! not published, and `roots/retired/` those that were replaced. No command deletes one.

use super::create::ROOTS;
use anyhow::{Context, Result, bail, ensure};
use std::path::{Path, PathBuf};
use tercet_core::ids::CloudId;
use tercet_core::roots::{RootUpdate, Roots};
use tercet_core::signature::{PublicKey, SigningKey};
use tercetd_host::keys::{files, load_signing_key, make_private_dir, write_signing_key};

pub(super) fn path(root: &Path, cloud: &CloudId) -> PathBuf {
    root.join(ROOTS).join(format!("{cloud}.key"))
}

/// Loads a cloud's root key in force from the folder.
pub(super) fn load(root: &Path, roots: &Roots, cloud: &CloudId) -> Result<SigningKey> {
    let path = path(root, cloud);
    let (owner, key) = identify(&path, roots)?;
    ensure!(owner == *cloud, "{} is not the root key of {cloud}, but that of {owner}", path.display());
    Ok(key)
}

/// Loads a root key in force from any file, and finds its cloud.
pub(super) fn identify(path: &Path, roots: &Roots) -> Result<(CloudId, SigningKey)> {
    let key = load_signing_key(path)?;
    let Some(cloud) = roots.genesis().clouds().find(|cloud| roots.keys(cloud).any(|it| it == key.public())) else {
        bail!("{} is not a root key of this cluster; check the file", path.display());
    };
    ensure!(
        roots.key(cloud) == Some(key.public()),
        "{} is a retired root key of {cloud}. Use the current cluster folder, or the key that replaced it. If the command that \
         replaced it was interrupted, repeat that first",
        path.display()
    );
    Ok((cloud.clone(), key))
}

fn drafted(root: &Path, cloud: &CloudId, key: &PublicKey) -> PathBuf {
    root.join(ROOTS).join("drafted").join(format!("{cloud}.{}.key", hex::encode(&key.to_bytes()[..8])))
}

/// Stores the key of an update that is about to be signed.
pub(super) fn store_drafted(root: &Path, cloud: &CloudId, key: &SigningKey) -> Result<()> {
    let path = drafted(root, cloud, &key.public());
    make_durable_dir(root, &path)?;
    Ok(write_signing_key(&path, key)?)
}

/// Loads the key that an update names, before or after [`put_in_force`].
pub(super) fn load_drafted(root: &Path, update: &RootUpdate) -> Result<SigningKey> {
    let paths = [drafted(root, &update.cloud, &update.key), path(root, &update.cloud)];
    let key = paths.iter().filter_map(|path| load_signing_key(path).ok()).find(|key| key.public() == update.key);
    key.with_context(|| format!("cannot read the new root key of {}; put {} back", update.cloud, paths[0].display()))
}

/// Moves the cloud's old key, if the folder has it, to `roots/retired/`, and the update's key into its place. It can be repeated.
pub(super) fn put_in_force(root: &Path, update: &RootUpdate) -> Result<()> {
    let (cloud, current) = (&update.cloud, path(root, &update.cloud));
    if load_signing_key(&current).is_ok_and(|key| key.public() == update.key) {
        return Ok(());
    }
    if current.exists() {
        let names = (0..u32::MAX).map(|number| root.join(ROOTS).join("retired").join(format!("{cloud}.{number}.key")));
        let retired = names.into_iter().find(|path| !path.exists()).context("roots/retired is full")?;
        make_durable_dir(root, &retired)?;
        files::rename(&current, &retired)?;
    }
    Ok(files::rename(&drafted(root, cloud, &update.key), &current)?)
}

/// Creates the directory of `file`, so that it survives a power cut.
fn make_durable_dir(root: &Path, file: &Path) -> Result<()> {
    make_private_dir(file.parent().expect("it is below the cluster folder"))?;
    for dir in [&root.join(ROOTS), root] {
        tercetd_storage::sync_dir(dir).with_context(|| format!("cannot sync {}", dir.display()))?;
    }
    Ok(())
}
