//! `tercet secret reshare`: gives nodes their sealing keys, and seals the shares of secrets to the current ones.
//!
//! Old keys are destroyed last, and every step is skipped if it is done, so the command can be interrupted and repeated.

use super::set::check_plan;
use super::stale::{self, RootKeys};
use clap::Args;
use futures::future::join_all;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;
use tercet::context::Context;
use tercet::files::{self, Readers};
use tercet::http::{self, Call};
use tercet::objects::Author;
use tercet::plan::Edit;
use tercet_api::secrets::{InstallSealingKeys, Sealing};
use tercet_cli_apply::declared::{ChangeArgs, Cluster, in_force};
use tercet_cli_kit::exit::{Failure, NO_QUORUM, OTHER, REFUSED, TIMED_OUT};
use tercet_cli_kit::output;
use tercet_cli_kit::session::Globals;
use tercet_cli_kit::signers::{read_retired_keys, read_root_keys, root_key_path, roots_in_force};
use tercet_core::declared::ObjectId;
use tercet_core::ids::{CloudId, Hash};
use tercet_core::quote::{abridge, inert};
use tercet_core::roots::Roots;
use tercet_core::secrets::{MAX_SEALING_KEYS, MAX_SERIAL, SEALING_KEY, SealingKey};
use tercet_keys::sealing_seed;
use tercet_sealing::{CERTIFICATES_FILE, PrivateKey, THRESHOLD, certify_from, derives_from};

/// How long a node may take to store its keys.
const INSTALL_TIMEOUT: Duration = Duration::from_secs(5);
/// A change is sent once its operations have this many bytes.
const CHANGE_BYTES: usize = 64 << 10;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet secret reshare
  tercet secret reshare --rotate --why 'the disk of aws-1 has leaked'
  tercet secret reshare --root-key /media/vault/aws.key --root-key /media/vault/gcp.key

It needs an administrator and two root keys, or all three to give an older cluster its first keys. It gives keys only to the clouds \
whose root keys it has. After a root update it needs the new root key, replaces the sealing keys as --rotate does, and also opens \
shares with the keys in roots/retired/. For a root key that its owner holds, the seed in roots/sealing/ opens the shares, so one root \
key can be enough. No value changes, and no service restarts. It is safe to repeat.")]
pub struct Reshare {
    /// Replace the sealing keys, and destroy the old ones
    #[arg(long)]
    rotate: bool,
    /// A cloud's root key; may be repeated [default: those in roots/ next to the context]
    #[arg(long, value_name = "FILE")]
    root_key: Vec<PathBuf>,
    #[command(flatten)]
    change: ChangeArgs,
}

struct Run<'a> {
    cluster: Cluster<'a>,
    command: &'a Reshare,
    author: Author,
    why: String,
    roots: RootKeys,
    /// Whether every cloud whose root key is here gets a new sealing key.
    rotates: bool,
}

/// The nodes that did not take their keys.
#[derive(Default)]
struct Missed {
    /// One line for each such node, with the reason.
    nodes: String,
    /// The clouds in which no node accepted the keys.
    clouds: BTreeSet<CloudId>,
}

pub async fn run(globals: &Globals, command: &Reshare) -> Result<(), Failure> {
    let cluster = Cluster::of(globals)?;
    let sealing = cluster.client.agreed_sealing().await?;
    let in_force = roots_in_force(&cluster.context, &cluster.client)?;
    let roots = read_keys(&cluster.context, &command.root_key, in_force, &sealing)?;
    let (author, why) = (command.change.account.author(&cluster.context)?, command.change.why()?);
    // Whoever has the old root key knows one old share of each secret, so no cloud may stay able to open a second one.
    let rotates = command.rotate || !sealing.retired.is_empty();
    let run = Run { cluster, command, author, why, roots, rotates };

    let keys = run.next_keys(&sealing)?;
    // Everything is signed first, so that a root key that fails has changed nothing.
    let retired = keys.iter().map(|key| run.without_old(key)).collect::<Result<Vec<_>, _>>()?;
    let mut missed = run.publish(&keys).await?;
    let found = stale::find(&run.cluster.client, &run.roots, &keys).await?;
    run.submit(found.edits).await?;
    // The nodes may still open shares whose retired root key is not here, so they then keep their old keys.
    let lacks_retired_key = !found.unreadable.is_empty() && !run.roots.in_force.updates().is_empty();
    if retired != keys && !command.change.plan && !lacks_retired_key {
        missed = run.publish(&retired).await?;
    }

    if globals.is_json() {
        let serials: serde_json::Map<_, _> = keys.iter().map(|it| (it.cloud.to_string(), json!(it.serial()))).collect();
        output::json(&json!({
            "serials": serials, "reshared": found.reshared, "whole": found.whole, "unreadable": found.unreadable,
            "planned": command.change.plan,
        }))?;
    } else {
        let (has, is) = if command.change.plan { ("would have", "would be") } else { ("has", "is") };
        for key in &keys {
            let has = if missed.clouds.contains(&key.cloud) { "may lack" } else { has };
            output::print(&format!("{} {has} sealing key {}", key.cloud, key.serial()))?;
        }
        found.reshared.iter().try_for_each(|name| output::print(&format!("secret {name} {is} reshared")))?;
    }
    for name in &found.whole {
        tercet::tell!(
            "secret {name} is stored whole, so every cloud knows it; give it a new value with `tercet secret set`"
        );
    }
    for key in keys.iter().filter(|key| rotates && !run.roots.keys.contains_key(&key.cloud)) {
        tercet::tell!("{} keeps its key, because its root key was not given", key.cloud);
    }
    if !missed.nodes.is_empty() {
        let why =
            format!("these nodes may lack their keys; run `tercet secret reshare` once they are up:{}", missed.nodes);
        return Err(Failure::new(TIMED_OUT, why));
    }
    if !found.unreadable.is_empty() {
        let advice = match lacks_retired_key {
            true => "run this again with another cloud's root key, or with the retired one in roots/retired/, or ",
            false => "",
        };
        let why =
            format!("the root keys do not open the shares of {}; {advice}set a new value", found.unreadable.join(", "));
        return Err(Failure::new(REFUSED, why));
    }
    Ok(())
}

/// Reads the root keys, and the seeds that their sealing keys derive from.
fn read_keys(context: &Context, files: &[PathBuf], in_force: Roots, sealing: &Sealing) -> Result<RootKeys, Failure> {
    let folder = context.folder();
    let mut other_seeds = read_retired_keys(context, files, &in_force);
    other_seeds.retain(|(_, key)| key.try_seed().is_some());

    // The folder has the seeds of owners' keys, so one owner can reshare without the others.
    let mut owned = BTreeSet::new();
    for cloud in in_force.genesis().clouds() {
        for key in in_force.keys(cloud) {
            let Some(seed) = sealing_seed::read(folder, &key).map_err(Failure::usage)? else { continue };
            other_seeds.push((cloud.clone(), seed));
            owned.extend((in_force.key(cloud) == Some(key)).then_some(cloud));
        }
    }
    let is_enough =
        |clouds: &[&CloudId]| !clouds.is_empty() && BTreeSet::from_iter(clouds.iter().chain(&owned)).len() >= THRESHOLD;

    // While only some root keys have owners, the others are still in the folder.
    let beside = in_force.genesis().clouds().map(|cloud| root_key_path(context, cloud));
    let files = Vec::from_iter(beside.filter(|path| !owned.is_empty() && path.exists()).chain(files.iter().cloned()));
    let keys = read_root_keys(context, &files, &in_force, is_enough)?;

    let mut seeds = BTreeMap::new();
    for (cloud, key) in &keys {
        // An owner's key file has a seed too. Taking that for a missing one would certify keys that no share is sealed to.
        let seed = sealing_seed::of(folder, key).map_err(Failure::usage)?;
        let certificate = sealing.keys.iter().find(|it| it.cloud == *cloud && it.verifies(&in_force));
        if certificate.is_some_and(|it| !derives_from(in_force.fed_id(), it, &seed)) {
            return Err(Failure::usage(sealing_seed::missing(folder, &key.public())));
        }
        seeds.insert(cloud.clone(), seed);
    }

    Ok(RootKeys { in_force, keys, seeds, other_seeds })
}

impl Run<'_> {
    /// The keys of each cloud until all secrets are reshared.
    fn next_keys(&self, sealing: &Sealing) -> Result<Vec<SealingKey>, Failure> {
        let RootKeys { in_force, keys, .. } = &self.roots;
        let next = |cloud: &CloudId| {
            let mut known = sealing.keys.iter().chain(&sealing.retired);
            let current = known.find(|key| key.cloud == *cloud && key.was_signed(in_force));
            match (current, keys.get(cloud)) {
                (Some(key), None) if !key.verifies(in_force) => Err(Failure::usage(format!(
                    "the root key of {cloud} was replaced, and only the new one can certify a sealing key; pass that with \
                     --root-key too"
                ))),
                (Some(key), Some(_)) if self.rotates || !key.verifies(in_force) => {
                    let is_full = key.keys.len() >= MAX_SEALING_KEYS;
                    if (is_full && self.command.rotate) || key.serial() >= MAX_SERIAL {
                        let why = format!(
                            "{cloud} may have {MAX_SEALING_KEYS} keys at once and {MAX_SERIAL} rotations in all; run the command \
                             without --rotate to finish earlier rotations"
                        );
                        return Err(Failure::new(REFUSED, why));
                    }
                    self.certify(cloud, key.first + u32::from(is_full)..=key.serial() + 1)
                }
                (Some(key), _) => Ok(key.clone()),
                (None, Some(_)) => self.certify(cloud, 0..=0),
                (None, None) => Err(Failure::usage(format!(
                    "{cloud} has no sealing key yet, and only its root key can certify one; pass that with --root-key too"
                ))),
            }
        };
        in_force.genesis().clouds().map(next).collect()
    }

    fn without_old(&self, key: &SealingKey) -> Result<SealingKey, Failure> {
        match self.roots.keys.contains_key(&key.cloud) && key.first < key.serial() {
            true => self.certify(&key.cloud, key.serial()..=key.serial()),
            false => Ok(key.clone()),
        }
    }

    /// Certifies keys of a cloud whose root key is here.
    fn certify(&self, cloud: &CloudId, serials: RangeInclusive<u32>) -> Result<SealingKey, Failure> {
        let RootKeys { in_force, keys, seeds, .. } = &self.roots;
        Ok(keys[cloud].checked(|root| certify_from(in_force.fed_id(), cloud, root, &seeds[cloud], serials))?)
    }

    /// Gives the nodes their private keys, and then declares the public ones.
    async fn publish(&self, keys: &[SealingKey]) -> Result<Missed, Failure> {
        let declared = self.cluster.client.agreed_objects(SEALING_KEY, true).await?;
        let put = |key: &SealingKey| {
            let before = declared.iter().find(|object| object.name == key.cloud.as_str());
            let edit = Edit::new(
                ObjectId::new(SEALING_KEY, key.cloud.as_str()),
                before.cloned(),
                json!(key).as_object().cloned(),
            );
            before.is_none_or(|before| before.spec != Some(json!(key))).then_some(edit)
        };
        let mut missed = Missed::default();
        for (key, results) in keys.iter().zip(join_all(keys.iter().map(|key| self.install(key))).await) {
            let results = results?;
            if !results.is_empty() && results.iter().all(Option::is_some) {
                missed.clouds.insert(key.cloud.clone());
            }
            missed.nodes.extend(results.into_iter().flatten());
        }
        if keys.len() - missed.clouds.len() < THRESHOLD {
            return Err(Failure::new(
                NO_QUORUM,
                format!("two clouds must take their sealing keys, and did not:{}", missed.nodes),
            ));
        }
        self.submit(keys.iter().filter_map(put).collect()).await?;
        if !self.command.change.plan {
            record(&self.cluster.context, keys)?;
        }
        Ok(missed)
    }

    /// Installs a sealing key on each node of its cloud, and returns each node's error, if any. With `--plan`, it only
    /// checks that the nodes answer.
    async fn install(&self, key: &SealingKey) -> Result<Vec<Option<String>>, Failure> {
        let Some(seed) = self.roots.seeds.get(&key.cloud) else { return Ok(Vec::new()) };
        let private = PrivateKey::derive_all(self.roots.in_force.fed_id(), seed, key.first..=key.serial());
        let request = InstallSealingKeys::new(key.clone(), private.values().map(|key| Hash(key.0)).collect());
        let call = &match self.command.change.plan {
            true => Call::get(&["v1", "sealing"]),
            false => Call::new(reqwest::Method::PUT, &["v1", "sealing"]).json(&request),
        };
        let client = &self.cluster.client;
        let sent = client.cloud(&key.cloud)?.nodes.iter().map(|node| async move {
            let reply =
                client.transport().ask_node(&key.cloud, node.id.as_str(), &node.url, call, INSTALL_TIMEOUT).await;
            let why = reply.try_map(|reply| reply).err()?.map(|failure| match failure {
                http::Failure::Refused { problem, .. } => problem.to_string(),
                http::Failure::Unsent(why) | http::Failure::Lost(why) => why.to_string(),
            });
            let why = why.believe("it is escaped, and shown after the name of that cloud's node");
            let why = inert(&abridge(why));
            Some(format!("\n  {}: {why}", node.id))
        });
        Ok(join_all(sent).await)
    }

    async fn submit(&self, mut edits: Vec<Edit>) -> Result<(), Failure> {
        while !edits.is_empty() {
            let (mut change, mut bytes) = (Vec::new(), 0);
            while let Some(edit) = edits.pop_if(|_| bytes < CHANGE_BYTES) {
                bytes += serde_json::to_vec(&edit.operation()?).expect("operations are plain JSON").len();
                change.push(edit);
            }
            if self.command.change.plan {
                check_plan(&self.cluster, &self.author, change.iter().map(Edit::operation).collect::<Result<_, _>>()?)
                    .await?;
                continue;
            }
            // Fail if the change is still waiting. The later steps of this command depend on it, and no cloud would
            // take them.
            in_force(&self.cluster.client.apply_edits(&self.author, &change, &self.why).await?).map_err(|_| {
                Failure::new(
                    TIMED_OUT,
                    "a change is not in force yet; run `tercet secret reshare` once two clouds are up",
                )
            })?;
        }
        Ok(())
    }
}

/// Writes the sealing key certificates to the cluster folder, from which `tercetd renew` and `tercetd join` read the
/// current serials.
fn record(context: &Context, keys: &[SealingKey]) -> Result<(), Failure> {
    let path = context.folder().join(CERTIFICATES_FILE);
    let json = serde_json::to_string_pretty(keys).expect("certificates are plain JSON") + "\n";
    if std::fs::read_to_string(&path).is_ok_and(|held| held == json) {
        return Ok(());
    }
    let written = files::replace(&path, json.as_bytes(), Readers::Anybody);
    written.map_err(|error| Failure::new(OTHER, format!("cannot write {}: {error}", path.display())))
}
