//! Root keys and the context's trust bundle, for the commands that need root keys or change a cloud's signer set.

use crate::exit::{Failure, OTHER};
use crate::output::listed;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use tercet::client::{Client, Route};
use tercet::context::{Context, read_signing_key};
use tercet::files::{self, Readers};
use tercet_core::epochs::{Opening, SignerSet};
use tercet_core::ids::CloudId;
use tercet_core::roots::Roots;
use tercet_core::signature::SigningKey;

/// The root keys in force, after the updates that the client has heard of. So call it after a request.
pub fn roots_in_force(context: &Context, client: &Client) -> Result<Roots, Failure> {
    let mut trust = context.trust_bundle()?;
    client.add_root_updates(&mut trust);
    Ok(trust.roots())
}

/// A cloud's root key in force, from `file` or else from `roots/CLOUD.key` next to the context.
pub fn read_root_key(
    context: &Context,
    cloud: &CloudId,
    file: Option<&Path>,
    roots: &Roots,
) -> Result<SigningKey, Failure> {
    let path = file.map_or_else(|| root_key_path(context, cloud), Path::to_owned);
    let key = read_signing_key(&path).map_err(|error| {
        Failure::usage(format!(
            "this needs the root key of cloud {cloud}: {error}; run it where the cluster was created, or pass --root-key FILE"
        ))
    })?;
    if roots.key(cloud) == Some(key.public()) {
        return Ok(key);
    }
    Err(Failure::usage(match owner(roots, &key) == Some(cloud) {
        true => format!("{}; pass the new one with --root-key FILE", was_replaced(&path, cloud)),
        false => format!("{} is not the root key of cloud {cloud} in this cluster", path.display()),
    }))
}

/// The root keys in force among `files`, or without files those in `roots/` next to the context. `is_enough` judges their clouds.
pub fn read_root_keys(
    context: &Context,
    files: &[PathBuf],
    roots: &Roots,
    is_enough: impl Fn(&[&CloudId]) -> bool,
) -> Result<BTreeMap<CloudId, SigningKey>, Failure> {
    let beside = roots.genesis().clouds().map(|cloud| root_key_path(context, cloud));
    let (mut keys, mut retired) = (BTreeMap::new(), String::new());
    for path in beside.filter(|path| files.is_empty() && path.exists()).chain(files.iter().cloned()) {
        let key = read_signing_key(&path)?;
        let Some(cloud) = owner(roots, &key) else {
            return Err(Failure::usage(format!(
                "{} is not a root key of this cluster; if it is a new one, get the current trust.json first",
                path.display()
            )));
        };
        match roots.key(cloud) == Some(key.public()) {
            true => drop(keys.insert(cloud.clone(), key)),
            false => retired += &format!("{}; ", was_replaced(&path, cloud)),
        }
    }
    if is_enough(&Vec::from_iter(keys.keys())) {
        return Ok(keys);
    }
    Err(Failure::usage(match Vec::from_iter(keys.keys().map(CloudId::as_str)).join(" and ").as_str() {
        "" => format!(
            "{retired}this needs the root keys of two clouds; run it where the cluster was created, or pass each with --root-key FILE"
        ),
        names => format!(
            "{retired}the root key of {names} alone is not enough; pass another cloud's key too, each with --root-key"
        ),
    }))
}

/// The replaced root keys among `files`, and in `roots/` and `roots/retired/` next to the context. Other files are passed over.
pub fn read_retired_keys(context: &Context, files: &[PathBuf], roots: &Roots) -> Vec<(CloudId, SigningKey)> {
    let folders = ["roots", "roots/retired"].map(|folder| std::fs::read_dir(context.folder().join(folder)));
    let beside = folders.into_iter().flatten().flatten().flatten().map(|entry| entry.path());
    let keys = beside.chain(files.iter().cloned()).filter_map(|path| read_signing_key(&path).ok());
    let owned = keys.filter_map(|key| Some((owner(roots, &key)?.clone(), key)));
    owned.filter(|(cloud, key)| roots.key(cloud) != Some(key.public())).collect()
}

/// The cloud whose root key this is, or was.
fn owner<'a>(roots: &'a Roots, key: &SigningKey) -> Option<&'a CloudId> {
    roots.genesis().clouds().find(|cloud| roots.keys(cloud).any(|known| known == key.public()))
}

fn was_replaced(path: &Path, cloud: &CloudId) -> String {
    format!("{} is a retired root key of cloud {cloud}, which a root update has replaced", path.display())
}

pub fn root_key_path(context: &Context, cloud: &CloudId) -> PathBuf {
    context.folder().join("roots").join(format!("{cloud}.key"))
}

/// Adds the keys and root updates that the clouds know to the context's trust bundle. Returns whether the file changed.
pub async fn update_trust_file(context: &Context, client: &Client) -> Result<bool, Failure> {
    let mut trust = context.trust_bundle()?;
    client.refresh_trust(&Route::Any, &mut trust).await?;
    add_to_trust_file(context, trust.openings)
}

/// All that a root key signs with a signer set.
pub fn describe_set(set: &SignerSet) -> String {
    let keys = listed(set.keys.iter().map(|(node, key)| format!("{node} {key}")), ", ");
    format!("signer set {} of {} in epoch {}, with its new keys: {keys}", set.serial, set.cloud, set.epoch)
}

/// Adds epochs and signer sets to the context's trust bundle. Returns whether the file changed.
pub fn add_to_trust_file(context: &Context, keys: impl IntoIterator<Item = Opening>) -> Result<bool, Failure> {
    let mut trust = context.trust_bundle()?;
    trust.merge(keys);
    let is_changed = trust != context.trust_file()?;
    let Some(path) = context.trust.as_ref().filter(|_| is_changed) else { return Ok(false) };
    if let Some(mut file) = context.access_file()? {
        file.set_trust(&trust);
        file.write(false)?;
        return Ok(true);
    }
    let json = serde_json::to_string_pretty(&trust).expect("a trust bundle has string keys") + "\n";
    let written = files::replace(path, json.as_bytes(), Readers::Anybody);
    written.map(|()| true).map_err(|error| Failure::new(OTHER, format!("cannot write {}: {error}", path.display())))
}
