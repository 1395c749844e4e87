//! `tercetd renew`: gives a cloud that permanently lost its state new node keys and a new epoch, signed by its root
//! key. The cloud votes again only after every other cloud has closed the old epoch; this command cannot shorten that
//! wait. It never modifies existing state.

use super::certificates::Authorities;
use super::create::{ROOTS, sign_opening, write_json};
use super::machines::{copying, is_local, is_running};
use super::prepare::lock_cloud;
use super::program;
use crate::config::{CloudSection, ClusterFile, IDENTITY_FILE, Identity, latest_opening};
use crate::env::Entropy;
use crate::keys::{self, load_signing_key, make_private_dir, make_signing_key, write_signing_key};
use anyhow::{Context, Result, bail};
use std::path::Path;
use tercet_core::certificate::TrustBundle;
use tercet_core::epochs::Opening;
use tercet_core::genesis::Genesis;
use tercet_core::ids::CloudId;
use tercet_core::quote::word;

/// Makes the new epoch in the files beside `config`, and says what to do next.
pub fn renew(config: &Path, cloud: &CloudId, entropy: &dyn Entropy) -> Result<String> {
    let file = ClusterFile::read(config)?;
    let root = file.root();
    let section = file.clouds.iter().find(|section| section.name == *cloud);
    let section =
        section.with_context(|| format!("{}: there is no cloud named {cloud}; check --cloud", config.display()))?;
    for node in &section.nodes {
        let raft = file.data_dir(node).join("raft");
        if raft.exists() {
            bail!(
                "{} still exists: start {} instead. If the state is really lost, or was restored from an old backup, \
                 first move the `raft` and `state` directories of every node of {cloud} away; the cloud will fetch \
                 what the other clouds hold of its log",
                raft.display(),
                node.id.get_ref()
            );
        }
        if is_running(node) {
            bail!("{} is still running with the old keys in memory; stop it first", node.id.get_ref());
        }
    }
    let genesis: Genesis = read_json(&root.join(&file.federation.genesis))?;
    let openings_file = root.join(&file.federation.openings);
    let mut openings: Vec<Opening> = read_json(&openings_file)?;
    let number = latest_opening(&openings, cloud).map_or(0, |last| last.number + 1);
    let fed = genesis.fed_id();
    let root_key = load_signing_key(&root.join(ROOTS).join(format!("{cloud}.key")))
        .context("a new epoch must be signed with the cloud's root key; copy the key here for this command")?;
    let authorities = Authorities::renew(root, fed)?;
    let fresh: Vec<_> = section.nodes.iter().map(|node| (node, make_signing_key(entropy))).collect();
    let mut node_keys: Vec<_> = fresh.iter().map(|(node, key)| (node.id.get_ref().clone(), key.public())).collect();
    node_keys.sort_by(|a, b| a.0.cmp(&b.0));
    let threshold = node_keys.len() as u32 / 2 + 1;
    let opening = sign_opening(&fed, cloud, number, node_keys, threshold, &root_key);
    // Before anything is written: the keys that are there may still be needed.
    opening.check(&genesis)?;
    let epoch = opening.id(&fed).to_string();
    for (node, key) in &fresh {
        let (id, folder) = (node.id.get_ref(), file.data_dir(node));
        make_private_dir(&folder)?;
        write_signing_key(&folder.join(keys::SIGNING_KEY), key)?;
        keys::forget_signer_sets(&folder)?;
        authorities.certify(&folder, id, node.client_addr.get_ref().host())?;
        write_json(&folder.join(IDENTITY_FILE), &Identity { fed_id: fed, node: id.clone() })?;
    }
    openings.push(opening);
    // Earlier certificates need the signer sets of the former bundle.
    let former = read_json::<TrustBundle>(&root.join("trust.json")).map(|former| former.openings).unwrap_or_default();
    let mut trust = TrustBundle::new(genesis, openings.clone());
    trust.merge(former.into_iter().filter(|keys| !keys.is_epoch()));
    write_json(&root.join("trust.json"), &trust)?;
    // Last, since this is what makes the epoch known.
    write_json(&openings_file, &openings)?;
    let next = match section.nodes.iter().all(is_local) {
        true => starting(config, &file, section),
        false => bringing(root, section, &epoch),
    };
    Ok(format!(
        "Created epoch {number} of {cloud}. Start its nodes: they announce the epoch to the other clouds, fetch the \
         old epoch's log from them, and vote once both have closed the old epoch. Declared objects are restored \
         automatically. Tenants, roles and agents that were created on each cloud separately must be created again, \
         for example with `tercet tenant create`. Then give the new trust.json to everyone who verifies \
         certificates. Keep openings.json: the next renewal needs it.\n\n{next}"
    ))
}

/// How nodes that only this machine can reach start again.
fn starting(config: &Path, file: &ClusterFile, cloud: &CloudSection) -> String {
    let (tercetd, config, dir) = (program("tercetd"), word(config), word(file.root()));
    // A `tercetd up` whose nodes have ended still holds their cloud.
    if lock_cloud(file.root(), &cloud.name).is_err() {
        let run = |id| format!("\n  {tercetd} run --config {config} --node {id}");
        let commands: String = cloud.nodes.iter().map(|node| run(node.id.get_ref())).collect();
        return format!("`tercetd up` is still running, so start each node in its own terminal:\n{commands}");
    }
    let others_run =
        file.clouds.iter().filter(|other| other.name != cloud.name).flat_map(|other| &other.nodes).any(is_running);
    let alone = if others_run { format!(" --cloud {}", cloud.name) } else { String::new() };
    format!("To start them:\n\n  {tercetd} up --data-dir {dir}{alone}")
}

/// How new files get to nodes on other machines.
fn bringing(root: &Path, cloud: &CloudSection, epoch: &str) -> String {
    let commands: Vec<String> = cloud.nodes.iter().map(|node| copying(root, node, Some(epoch))).collect();
    format!(
        "If the nodes run from copies of these files, for example on other machines, run the command below for each \
         node before you start it. It moves the node's remaining files aside and replaces the machine's \
         cluster.toml, so reapply any local edits to that file. If a node has a new address, also update \
         context.toml and the cluster.toml of all other nodes. If you gave a node a different data_dir, move that \
         directory's contents aside and copy the new files from nodes/ID into it:\n\n{}",
        commands.join("\n")
    )
}

fn read_json<T: serde::de::DeserializeOwned>(path: &Path) -> Result<T> {
    let bytes = std::fs::read(path).with_context(|| format!("cannot read {}", path.display()))?;
    serde_json::from_slice(&bytes).with_context(|| format!("cannot parse {}", path.display()))
}
