//! `tercet rotate node-keys`: gives each cloud a new signer set, one cloud after the other.

use serde::Serialize;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::{Duration, Instant};
use tercet::context::Context;
use tercet::{Client, Error, OneCloud};
use tercet_api::unverified::Unverified;
use tercet_cli_kit::exit::{Failure, REFUSED, WAITING};
use tercet_cli_kit::output::{self, listed};
use tercet_cli_kit::session::{DEFAULT_TIMEOUT, Globals};
use tercet_cli_kit::signers::{add_to_trust_file, describe_set, read_root_key, roots_in_force, update_trust_file};
use tercet_core::epochs::SignerSet;
use tercet_core::ids::{CloudId, NodeId};
use tercet_core::quote::Command;
use tercet_core::signature::SigningKey;

const POLL: Duration = Duration::from_millis(100);
/// How long the third cloud may take to see a new set after the second has.
const THIRD_CLOUD_GRACE: Duration = Duration::from_secs(1);

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  tercet rotate node-keys --plan
  tercet rotate node-keys
  tercet rotate node-keys --cloud aws --root-key /media/vault/aws.key
  tercet rotate node-keys --prepare

Each node generates its new key and destroys the old one. The cloud's root key signs the new set of public keys, \
which is added to the context's trust bundle. All nodes of a cloud must be running. --cloud rotates one cloud only.")]
pub struct NodeKeys {
    /// Show what would change, and change nothing
    #[arg(long)]
    plan: bool,
    /// Only add the new keys to the trust bundle, so that offline verifiers can get it before the switch
    #[arg(long, conflicts_with = "plan")]
    prepare: bool,
    /// The root key of the cloud that --cloud names [default: roots/CLOUD.key next to the context]
    #[arg(long, value_name = "FILE")]
    root_key: Option<PathBuf>,
}

/// The rotation of one cloud.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Rotation {
    cloud: CloudId,
    epoch: u32,
    /// The serial of the new signer set.
    serial: u32,
    nodes: Vec<NodeId>,
    state: &'static str,
    /// The other clouds that have accepted a note of the new set.
    seen_by: Vec<CloudId>,
    #[serde(skip)]
    root: SigningKey,
    #[serde(skip)]
    current: SignerSet,
}

pub async fn run(globals: &Globals, command: &NodeKeys) -> Result<(), Failure> {
    if command.root_key.is_some() {
        globals.required_cloud("--root-key is the key of one cloud")?;
    }
    let (context, client) = globals.asking()?;
    let trust = context.trust_bundle()?;
    let genesis = &trust.genesis;
    // Until the first cloud switches, one that fails stops the rotation of all.
    let suggest_others = |failed: &CloudId, mut failure: Failure| {
        if globals.cloud.is_none() {
            let again = Command::new("tercet rotate node-keys");
            let again = if command.plan { again.words("--plan") } else { again };
            let again = if command.prepare { again.words("--prepare") } else { again };
            let others = genesis.clouds().filter(|cloud| *cloud != failed);
            let others = listed(others.map(|cloud| format!("`{}`", again.clone().option("--cloud", cloud))), " and ");
            failure.message += &format!("\nno key was replaced; to go on without {failed}, run {others}");
        }
        failure
    };
    let mut rotations = Vec::new();
    for cloud in genesis.clouds().filter(|cloud| globals.cloud.as_ref().is_none_or(|only| only == *cloud)) {
        let (current, _) =
            client.signers_in_force(cloud, &trust).await.map_err(|it| suggest_others(cloud, it.into()))?;
        let root = read_root_key(&context, cloud, command.root_key.as_deref(), &roots_in_force(&context, &client)?)?;
        let (epoch, serial, nodes) = (current.epoch, current.serial + 1, current.nodes().cloned().collect());
        rotations.push(Rotation {
            cloud: cloud.clone(),
            epoch,
            serial,
            nodes,
            state: "planned",
            seen_by: Vec::new(),
            root,
            current,
        });
    }
    if command.plan {
        for rotation in &rotations {
            expect_running(&client, rotation).await.map_err(|it| suggest_others(&rotation.cloud, it))?;
        }
        return show(globals, &rotations, "Nothing was changed. Run the command without --plan to replace these keys.");
    }
    // All clouds prepare first, so that one stopped node leaves every cloud as it was.
    let mut sets = Vec::new();
    for rotation in &mut rotations {
        let set = client.next_signers(&rotation.current, &rotation.nodes).await;
        let set = set.map_err(|it| suggest_others(&rotation.cloud, it.into()))?;
        globals.tell(&format!("signing {}", describe_set(&set)));
        sets.push(rotation.root.checked(|key| set.signed_by(&genesis.fed_id(), key))?);
        rotation.state = "prepared";
    }
    update_trust_file(&context, &client).await?;
    add_to_trust_file(&context, sets.iter().cloned().map(Into::into))?;
    if command.prepare {
        let next = "The nodes still sign with their old keys. Run the command without --prepare to switch.";
        return show(globals, &rotations, &format!("{} {next}", distribute(&context)));
    }
    for (rotation, set) in rotations.iter_mut().zip(&sets) {
        globals.tell(&format!("switching {} to signer set {}", set.cloud, set.serial));
        drop(client.only(&set.cloud).commit_signers(set).await?);
        rotation.seen_by = wait_until_seen(&client, set, globals.timeout.unwrap_or(DEFAULT_TIMEOUT)).await;
        rotation.state = if rotation.seen_by.is_empty() { "committed" } else { "in use" };
    }
    show(globals, &rotations, &distribute(&context))?;
    match rotations.iter().find(|rotation| !client.is_quorum(rotation.seen_by.iter().chain([&rotation.cloud]))) {
        None => Ok(()),
        Some(Rotation { cloud, .. }) => Err(Failure::new(
            WAITING,
            format!(
                "too few other clouds have seen the new keys of {cloud} yet; each learns them when it connects (see `tercet status`)"
            ),
        )),
    }
}

/// Refuses a plan that the real run would refuse for a stopped node.
async fn expect_running(client: &Client, rotation: &Rotation) -> Result<(), Failure> {
    let call = tercet::http::Call::get(&["livez"]);
    let known = client.cloud(&rotation.cloud)?;
    for node in known.nodes.iter().filter(|node| rotation.nodes.contains(&node.id)) {
        let asked = client.transport().ask_node(&known.name, node.id.as_str(), &node.url, &call, call.attempt_timeout);
        if asked.await.believe("a cloud can prevent the rotation of its own keys anyway").is_err() {
            let why = format!("node {} does not answer; every node of the new signer set must be running", node.id);
            return Err(Failure::new(REFUSED, why));
        }
    }
    Ok(())
}

/// Waits until another cloud holds a note signed by this set, or `limit` passes. Returns those that do.
async fn wait_until_seen(client: &Client, set: &SignerSet, limit: Duration) -> Vec<CloudId> {
    let deadline = Instant::now() + limit;
    let watch = |cloud: OneCloud| async move {
        // The set's own cloud has committed it, and so counts towards the quorum.
        if *cloud.first() == set.cloud {
            return Ok(Unverified::new(&set.cloud, ()));
        }
        while Instant::now() < deadline {
            let has_seen = cloud.signers().await?.map(|it| it.in_use.get(&set.cloud) >= Some(&set.serial));
            if has_seen.believe("it is shown under that cloud's name, and a second cloud has committed the set") {
                return Ok(Unverified::new(cloud.first(), ()));
            }
            tokio::time::sleep(POLL).await;
        }
        Err(Error::NoQuorum("it has not seen the set".into()).into())
    };
    let replies = client.each_cloud_within(THIRD_CLOUD_GRACE, watch).await;
    let seen = replies.iter().flatten().map(|it| it.cloud().clone()).filter(|cloud| *cloud != set.cloud);
    Vec::from_iter(BTreeSet::from_iter(seen))
}

fn distribute(context: &Context) -> String {
    let file = context.trust.clone().unwrap_or_default();
    format!("{} has the new keys. Give it to everyone who verifies certificates or grants offline.", file.display())
}

fn show(globals: &Globals, rotations: &[Rotation], advice: &str) -> Result<(), Failure> {
    if globals.is_json() {
        return output::json(&serde_json::json!({ "clouds": rotations }));
    }
    let rows = rotations.iter().map(|it| {
        let set = format!("{} -> {}", it.serial - 1, it.serial);
        vec![
            it.cloud.to_string(),
            it.epoch.to_string(),
            set,
            listed(&it.nodes, ", "),
            it.state.into(),
            listed(&it.seen_by, ", "),
        ]
    });
    output::print(&output::table(&["cloud", "epoch", "signer set", "nodes", "state", "seen by"], rows))?;
    tercet::tell!("{advice}");
    Ok(())
}
