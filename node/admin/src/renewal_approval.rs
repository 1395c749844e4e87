//! Collects the signatures of a quorum of root keys for a renewal, and gives them to the nodes. The other clouds ignore
//! a new epoch until they have them. If the folder has too few keys, their holders sign a file.

use super::access::{Access, send};
use super::create::write_json;
use super::{pending, renewing, root_keys};
use anyhow::{Context, Result, bail, ensure};
use futures::future::join_all;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use tercet_api::members::{LISTS_FILE, MemberLists};
use tercet_core::epochs::{Opening, RenewalApproval};
use tercet_core::genesis::Genesis;
use tercet_core::ids::CloudId;
use tercet_core::quote::{Command, word};
use tercet_core::roots::{RootUpdate, Roots};
use tercetd_host::config::{ClusterFile, read_json, read_lists};
use tercetd_host::keys::{ADMIN_TOKEN, load_token, write_private};

/// An approval with all that its signer needs to check it. It holds no secret.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct ToSign {
    genesis: Genesis,
    root_updates: Vec<RootUpdate>,
    renewal: RenewalApproval,
}

impl ToSign {
    fn read(path: &Path, cloud: &CloudId) -> Result<(Self, Roots)> {
        ensure!(path.exists(), "there is no file {}", path.display());
        let file: Self = read_json(path, "the approval of a renewal")?;

        let damaged = || format!("{} is damaged or was edited, so nothing was changed", path.display());
        file.genesis.check().with_context(damaged)?;
        let mut roots = Roots::new(&file.genesis);
        file.root_updates.iter().try_for_each(|update| roots.push(update.clone())).with_context(damaged)?;

        let renewed = &file.renewal.cloud;
        ensure!(renewed == cloud, "{} renews {renewed}, not {cloud}. Nothing was changed", path.display());
        Ok((file, roots))
    }
}

/// Signs a cloud's epochs with the folder's root keys, and with the key files in `given`.
pub(super) fn sign(
    root: &Path,
    roots: &Roots,
    cloud: &CloudId,
    openings: &[Opening],
    given: &[PathBuf],
) -> Result<RenewalApproval> {
    let mut approval = RenewalApproval::unsigned(roots.fed_id(), cloud, openings);
    sign_with(&mut approval, roots, given)?;
    root_keys::sign_with_folder(root, roots, &mut approval, |approval, by, key| approval.sign(roots.fed_id(), by, key));
    Ok(approval)
}

fn sign_with(approval: &mut RenewalApproval, roots: &Roots, keys: &[PathBuf]) -> Result<()> {
    for path in keys {
        let (by, key) = root_keys::identify(path, roots).context("nothing was changed")?;
        key.checked(|key| approval.sign(roots.fed_id(), &by, key)).context("nothing was changed")?;
    }
    Ok(())
}

/// Takes the valid signatures of a copy of the same approval. Returns the clouds that the others claim to be from.
fn add_signatures(approval: &mut RenewalApproval, roots: &Roots, copy: RenewalApproval) -> Vec<CloudId> {
    let message = approval.message(roots.fed_id());
    let (valid, refused): (Vec<_>, Vec<_>) =
        copy.signatures.into_iter().partition(|it| roots.is_signed(&it.cloud, &message, &it.signature));

    approval.signatures.extend(valid);
    approval.signatures.sort_by(|a, b| a.cloud.cmp(&b.cloud));
    approval.signatures.dedup_by(|a, b| a.cloud == b.cloud);
    refused.into_iter().map(|it| it.cloud).collect()
}

fn file_to_sign(root: &Path, cloud: &CloudId) -> PathBuf {
    root.join(format!("renewal-{cloud}.json"))
}

/// Writes the file for the holders of the other root keys, and says what to do with it.
pub(super) fn hand_out(config: &Path, root: &Path, roots: &Roots, approval: &RenewalApproval) -> Result<String> {
    let (cloud, path) = (&approval.cloud, file_to_sign(root, &approval.cloud));
    let mut renewal = approval.clone();

    // A key holder may have signed the file where it lies.
    if let Ok((copy, _)) = ToSign::read(&path, cloud) {
        add_signatures(&mut renewal, roots, copy.renewal);
    }
    write_json(&path, &ToSign { genesis: roots.genesis().clone(), root_updates: roots.updates().to_vec(), renewal })?;

    let sign = Command::new("tercetd renew").option("--cloud", cloud).path_option("--sign", &path);
    Ok(format!(
        "{} is not approved yet, because the root keys here are no quorum. The other clouds ignore it until \
         then. Send {} to the holders of the other root keys ({}). Each compares the epoch's id, and runs:\n\n  {}\n\n\
         Then run here:\n\n  {}",
        name(approval),
        word(&path),
        lacking_signers(roots, approval),
        sign.words("--root-key KEY"),
        renewing(config, cloud).path_option("--signed", &path)
    ))
}

/// `tercetd renew --sign FILE`: adds signatures to a file, and says what it does. It needs no cluster folder.
pub(super) fn sign_file(path: &Path, cloud: &CloudId, keys: &[PathBuf], plan: bool) -> Result<String> {
    let (mut file, roots) = ToSign::read(path, cloud)?;
    sign_with(&mut file.renewal, &roots, keys)?;

    let what = format!(
        "In the cluster {}, this file approves a renewal. {} shuts the cloud's old nodes out, and events that only they hold are lost.",
        roots.fed_id(),
        name(&file.renewal)
    );
    if plan {
        return Ok(format!("{what}\n\nNothing was changed."));
    }

    write_json(path, &file)?;
    let next = match file.renewal.is_signed(&roots) {
        true => "It has enough signatures; send it back".to_owned(),
        false => format!("It needs more signatures ({})", lacking_signers(&roots, &file.renewal)),
    };
    Ok(format!("{what}\n\nSigned {}. {next}.", path.display()))
}

/// `tercetd renew --approve` and `--signed`: completes the approval of a cloud's latest renewal, and delivers it.
pub(super) async fn approve(
    config: &Path,
    cloud: &CloudId,
    keys: &[PathBuf],
    signed: Option<&Path>,
    plan: bool,
) -> Result<String> {
    let file = ClusterFile::read_current(config)?;
    let (root, roots) = (file.root(), file.roots()?);
    let openings: Vec<Opening> = read_json(&root.join(&file.federation.openings), "the epochs")?;

    let copy = signed.map(|path| ToSign::read(path, cloud).map(|(copy, _)| (path, copy))).transpose()?;

    // Only the folder's own epochs are signed, never one that the cloud alone announces.
    let mut approval = sign(root, &roots, cloud, &openings, keys)?;
    ensure!(
        approval.number > roots.first_epoch(cloud),
        "this folder has no renewal of {cloud}, so nothing was changed. Check --cloud, and use the folder in which it was renewed"
    );
    if let Some((path, copy)) = copy {
        ensure!(
            copy.genesis == *roots.genesis() && copy.renewal.epochs == approval.epochs,
            "{} is not for this folder's latest renewal of {cloud}. Nothing was changed; `{}` writes the file to sign",
            path.display(),
            renewing(config, cloud).words("--approve")
        );

        // A bad signature does not block the good ones, but its holder must learn that it did not count.
        for by in add_signatures(&mut approval, &roots, copy.renewal) {
            say!(
                "Warning: the signature of {by} in {} is not by its current root key, and does not count.",
                path.display()
            );
        }
    }

    let is_signed = approval.is_signed(&roots);
    if plan {
        ensure!(is_signed, "the root keys here are no quorum, so others must sign too. Nothing was changed");
        return Ok(format!("{} would be approved. Nothing was changed.", name(&approval)));
    }
    if !is_signed {
        bail!("{}", hand_out(config, root, &roots, &approval)?);
    }
    deliver(&file, &roots, &approval).await
}

/// Writes an approval into the directories of its cloud's nodes, and sends it to the other clouds, which also serves
/// renewed nodes that already run elsewhere.
async fn deliver(file: &ClusterFile, roots: &Roots, approval: &RenewalApproval) -> Result<String> {
    let cloud = &approval.cloud;
    let own = file.clouds.iter().filter(|it| it.name == *cloud).flat_map(|it| &it.nodes);
    for dir in own.map(|node| file.data_dir(node)).filter(|dir| dir.is_dir()) {
        let mut lists = read_lists(&dir)?;
        if lists.adopt_renewal(roots, approval.clone()) {
            write_private(&dir.join(LISTS_FILE), &lists.to_file())?;
        }
    }

    let told = tell_other_clouds(file, approval).await?;
    if !told.is_empty() {
        let told = Vec::from_iter(told.iter().map(CloudId::as_str)).join(" and ");
        return Ok(format!("{} is approved, and nodes of {told} have stored the approval.", name(approval)));
    }
    ensure!(
        !pending::epochs(file.root(), cloud)?.is_empty(),
        "{} is approved, but no other cloud has taken the approval. Repeat this command once one serves, or give each node of \
         {cloud} its {LISTS_FILE} from nodes/ here, and restart it",
        name(approval)
    );
    Ok(format!(
        "{} is approved. No other cloud has taken the approval, so send the nodes of {cloud} their files after this, and then start them.",
        name(approval)
    ))
}

/// Returns the clouds of which a node has stored the approval.
async fn tell_other_clouds(file: &ClusterFile, approval: &RenewalApproval) -> Result<BTreeSet<CloudId>> {
    // A folder without the token can still renew a cloud.
    let Ok(token) = load_token(&file.root().join(ADMIN_TOKEN)) else { return Ok(BTreeSet::new()) };
    let access = Access::open(file)?;
    let mut offered = MemberLists::default();
    offered.renewals.push(approval.clone());

    let others = file.clouds.iter().filter(|it| it.name != approval.cloud);
    let puts = others.flat_map(|it| it.nodes.iter().map(move |node| (&it.name, node))).map(async |(cloud, node)| {
        let request = access.client.put(format!("https://{}/v1/trust/roots", node.client_addr.get_ref()));
        let response = send(cloud, request.bearer_auth(access.bearer(&token, cloud)).json(&offered)).await;
        let accepted = response.try_map(|it| it.ok().filter(|it| it.status.is_success()).ok_or(()));
        accepted.is_ok().then(|| cloud.clone())
    });
    Ok(join_all(puts).await.into_iter().flatten().collect())
}

fn name(approval: &RenewalApproval) -> String {
    let id = approval.epochs.last().map(ToString::to_string).unwrap_or_default();
    format!("Epoch {} of {} (id {id})", approval.number, approval.cloud)
}

fn lacking_signers(roots: &Roots, approval: &RenewalApproval) -> String {
    let lacks = |cloud: &&CloudId| approval.signatures.iter().all(|it| it.cloud != **cloud);
    Vec::from_iter(roots.genesis().clouds().filter(lacks).map(CloudId::as_str)).join(", ")
}
