//! `tercetd renew`: gives a cloud that permanently lost its state new node keys and a new epoch, signed by its root
//! key and approved by a quorum of root keys (`renewal_approval.rs`). The cloud votes again only after every other cloud has closed the old epoch; this command cannot shorten that
//! wait. It never modifies existing state. With a backup, the nodes start from its state (`restore.rs`).

use super::certificates::{Authorities, expect_own_host};
use super::create::{sign_opening, write_json};
use super::machines::{copying, exporting, is_local, is_running};
use super::prepare::lock_cloud;
use super::restore::{Backup, Drafts, remove_draft};
use super::{pending, program, renewal_approval, revocations, root_keys, tercetd};
use anyhow::{Context, Result, bail, ensure};
use std::path::{Path, PathBuf};
use tercet_core::certificate::TrustBundle;
use tercet_core::epochs::{Opening, RenewalApproval};
use tercet_core::ids::CloudId;
use tercet_core::members::MemberList;
use tercet_core::roots::Roots;
use tercet_core::signature::SigningKey;
use tercetd_host::config::{
    CloudSection, ClusterFile, IDENTITY_FILE, Identity, RAFT_DIR, STATE_DIR, latest_opening, read_json,
};
use tercetd_host::env::Entropy;
use tercetd_host::keys::{self, KeyError, make_private_dir, make_signing_key, write_signing_key};
use tercetd_raft::Inspect;

/// The largest trust bundle. It has room for all signer sets that a Byzantine cloud can add, so that they cannot prevent its replacement.
pub(super) const MAX_TRUST_BYTES: u64 = 8 << 20;

/// A new epoch that is signed, but not written yet.
pub(super) struct Renewal<'a> {
    config: &'a Path,
    file: &'a ClusterFile,
    section: &'a CloudSection,
    roots: Roots,
    /// The known openings, without the new one.
    openings: Vec<Opening>,
    opening: Opening,
    /// It lacks signatures if the root keys at hand are no quorum.
    approval: RenewalApproval,
    /// The signer sets in the backup. They are needed to verify earlier certificates.
    signer_sets: Vec<Opening>,
    /// The nodes' new signing keys, in the order of the section's nodes.
    keys: Vec<SigningKey>,
    /// The member list of the new epoch, if the cloud has had one.
    members: Option<MemberList>,
    sealing: keys::SealingFile,
}

/// Makes the new epoch in the files beside `config`, and says what to do next.
pub fn renew(config: &Path, cloud: &CloudId, entropy: &dyn Entropy) -> Result<String> {
    let file = ClusterFile::read_current(config)?;
    Renewal::prepare(config, &file, cloud, None, &[], &[], entropy)?.start_empty()
}

/// Like `renew`, but the cloud's nodes start with the state in a backup.
pub async fn renew_from_backup(
    config: &Path,
    cloud: &CloudId,
    backup: &Backup,
    entropy: &dyn Entropy,
) -> Result<String> {
    let file = ClusterFile::read_current(config)?;
    let renewal = Renewal::prepare(config, &file, cloud, Some(backup), &[], &[], entropy)?;
    let drafts = renewal.draft(backup, &mut |_, _| Ok(())).await?;
    renewal.restore(backup, drafts)
}

const AFTERWARDS: &str = "Then give the new trust.json to everyone who verifies certificates. Keep openings.json: the next renewal needs it.";

impl<'a> Renewal<'a> {
    /// Validates the renewal and signs the new epoch. It writes nothing, because the existing keys may still be needed.
    /// Its number is above those of the cloud's epochs in `used`.
    pub fn prepare(
        config: &'a Path,
        file: &'a ClusterFile,
        cloud: &CloudId,
        backup: Option<&Backup>,
        used: &[Opening],
        more_root_keys: &[PathBuf],
        entropy: &dyn Entropy,
    ) -> Result<Self> {
        let root = file.root();
        let section = section_of(config, file, cloud)?;
        let mut roots = file.roots()?;
        let mut openings: Vec<Opening> = read_json(&root.join(&file.federation.openings), "the epochs")?;
        former_openings(root)?;
        let fed = *roots.fed_id();
        if let Some(backup) = backup {
            backup.check(&mut roots, cloud, &mut openings)?;
        }

        // These only take up their numbers, so they yield to an epoch of the backup, which has a log.
        let used = used.iter().filter(|it| it.cloud == *cloud).cloned();
        for abandoned in pending::cancelled(root, cloud)?.into_iter().chain(used) {
            if !openings.iter().any(|it| it.cloud == *cloud && it.number == abandoned.number) {
                openings.push(abandoned);
            }
        }

        if !roots.updates().is_empty() {
            openings.retain(|it| it.check_under(&roots).is_ok());
        }
        let root_key = root_keys::find(root, &roots, cloud, more_root_keys).context(
            "a new epoch must be signed with the cloud's root key; copy the key here for this command, or pass it with --root-key",
        )?;
        let (first, lists) = (roots.first_epoch(cloud), file.member_lists()?);
        let latest = latest_opening(&openings, cloud).map(|it| it.number);
        ensure!(
            first == 0 || (latest >= Some(first) && lists.of(cloud).is_some()),
            "{cloud} was replaced, and this folder lacks its successor's epoch or member list. Finish `tercetd renew --replace`, or use \
             the current cluster folder"
        );
        for node in &section.nodes {
            expect_own_host(file, cloud, node.id.get_ref(), node.client_addr.get_ref())?;
            let folder = file.data_dir(node);
            let mut remains = [RAFT_DIR].into_iter().chain(backup.map(|_| STATE_DIR)).map(|name| folder.join(name));
            if let Some(remains) = remains.find(|it| it.exists()) {
                ensure!(
                    is_local(node) || pending::epochs(root, cloud)?.is_empty(),
                    "a restore of {cloud} is prepared and has not started. Send each node its files:\n\n{}\n\nTo begin again, delete \
                     the `raft` and `state` directories of its nodes in this folder",
                    Vec::from_iter(section.nodes.iter().map(|node| exporting(config, node))).join("\n")
                );
                bail!(
                    "{} still exists: start {} instead, if it runs from this directory. If the state is really lost, is an old copy \
                     or is left from a restore, send it nowhere, and first move the \
                     `raft` and `state` directories of every node of {cloud} away; the cloud will fetch what the other \
                     clouds hold of its log",
                    remains.display(),
                    node.id.get_ref()
                );
            }
            if is_running(node.peer_addr.get_ref()) {
                bail!("{} is still running with the old keys in memory; stop it first", node.id.get_ref());
            }
        }
        let number = latest.map_or(0, |latest| latest + 1);
        Authorities::open(file, Some(cloud))?;
        let keys: Vec<_> = section.nodes.iter().map(|_| make_signing_key(entropy)).collect();
        let nodes = section.nodes.iter().map(|node| node.id.get_ref().clone());
        let mut node_keys: Vec<_> = nodes.zip(keys.iter().map(SigningKey::public)).collect();
        node_keys.sort_by(|a, b| a.0.cmp(&b.0));
        let threshold = node_keys.len() as u32 / 2 + 1;
        let opening = root_key.checked(|key| sign_opening(&fed, cloud, number, node_keys, threshold, key))?;
        opening.check_under(&roots)?;
        let epochs = Vec::from_iter(openings.iter().chain([&opening]).cloned());
        let approval = renewal_approval::sign(root, &roots, cloud, &epochs, more_root_keys)?;
        let backed_up = backup.into_iter().flat_map(|backup| backup.summary.trailer.trust.openings.clone());
        let signer_sets = backed_up.collect();
        let sealing = super::sealing::for_node(root, &roots, cloud, &root_key, true)?;
        let members = super::renewed_members::sign(file, section, number, &roots, &root_key)?;
        Ok(Self { config, file, section, roots, openings, opening, approval, signer_sets, keys, members, sealing })
    }

    pub fn describe(&self) -> String {
        let nodes = Vec::from_iter(self.section.nodes.iter().map(|node| node.id.get_ref().as_str())).join(", ");
        let unapproved = match self.approval.is_signed(&self.roots) {
            true => "",
            false => "\n- The root keys here are no quorum, so others must sign too",
        };
        format!(
            "Plan: renew {} as epoch {}, with new keys for {nodes}. Once they start, its old nodes are shut out, and events that only \
             those held are lost.{unapproved}",
            self.section.name, self.opening.number
        )
    }

    /// Writes the new epoch, and says what to do next.
    pub fn start_empty(self) -> Result<String> {
        let (file, cloud) = (self.file, &self.section.name);
        self.section.nodes.iter().try_for_each(|node| remove_draft(&file.data_dir(node)))?;
        let (number, next) = (self.opening.number, self.write(false)?);
        Ok(format!(
            "Created epoch {number} of {cloud}. Start its nodes: they announce the epoch to the other clouds, fetch the \
         old epoch's log from them, and vote once both have closed the old epoch. Declared objects are restored \
         automatically. {AFTERWARDS}\n\n{next}"
        ))
    }

    /// Builds the nodes' state from the backup that the renewal was prepared with. Dropping the result removes it again.
    pub async fn draft(&self, backup: &Backup, inspect: Inspect<'_>) -> Result<Drafts> {
        let folders: Vec<_> = self.section.nodes.iter().map(|node| self.file.data_dir(node)).collect();
        backup.draft(&self.roots, &self.opening, &folders, self.file.storage.engine, inspect).await
    }

    pub fn roots(&self) -> &Roots {
        &self.roots
    }

    /// Writes the new epoch, and gives the nodes the drafted state.
    pub fn restore(self, backup: &Backup, drafts: Drafts) -> Result<String> {
        let (config, file, cloud) = (self.config, self.file, &self.section.name);
        let stays_here = self.section.nodes.iter().all(is_local);
        let (number, next) = (self.opening.number, self.write(true)?);
        drafts.put_in_place()?;
        let (events, taken_at) = (backup.summary.events, backup.summary.header.taken_at.to_rfc3339());
        let renew = |other: &CloudSection| format!("\n  {}", tercetd("renew", config).option("--cloud", &other.name));
        let others: String = file.clouds.iter().filter(|other| other.name != *cloud).map(renew).collect();
        let leftovers = match stays_here {
            true => "",
            false => {
                "\n\nOnce the nodes run, delete the `raft` and `state` directories under nodes/ here: they hold all data and secrets."
            }
        };
        Ok(format!(
            "Restored the backup of {taken_at}, with {events} events, as epoch {number} of {cloud}. Its nodes fetch anything newer \
         from the other clouds, and vote once both have closed the old epoch. {AFTERWARDS}\n\n\
         Only if another cloud has lost its state too, renew that one as well, without a backup:\n{others}\n\n\
         {next}{leftovers}"
        ))
    }

    /// Writes the nodes' files and makes the epoch known. Returns how to start the nodes.
    fn write(self, has_state: bool) -> Result<String> {
        let Self {
            config,
            file,
            section,
            roots,
            mut openings,
            opening,
            approval,
            signer_sets,
            keys: fresh,
            members,
            sealing,
        } = self;
        let (root, fed) = (file.root(), *roots.fed_id());
        let authorities = Authorities::renew(root, fed)?;
        pending::begin(file, section, &opening)?;
        super::renewed_members::keep_current(file, &roots)?;
        openings.push(opening);
        let for_nodes = pending::openings_for(root, &section.name, &openings)?;
        for (node, key) in section.nodes.iter().zip(&fresh) {
            let (id, folder) = (node.id.get_ref(), file.data_dir(node));
            make_private_dir(&folder)?;
            write_signing_key(&folder.join(keys::SIGNING_KEY), key)?;
            keys::forget_signer_sets(&folder)?;
            sealing.write(&folder)?;
            authorities.certify(&folder, id, node.client_addr.get_ref().host())?;
            write_json(&folder.join(IDENTITY_FILE), &Identity { fed_id: fed, node: id.clone() })?;
            write_json(&folder.join(pending::OPENINGS_FILE), &for_nodes)?;
        }
        revocations::hand_to_nodes(file, section)?;
        super::renewed_members::write(file, section, members, &roots, &approval)?;
        write_trust(file, &roots, &openings, signer_sets)?;
        // The openings are written last, because this write publishes the epoch.
        write_json(&root.join(&file.federation.openings), &openings)?;

        let next = match section.nodes.iter().all(is_local) {
            true => starting(config, file, section),
            false => bringing(config, root, section, has_state),
        };
        if approval.is_signed(&roots) {
            return Ok(next);
        }
        Ok(format!("{}\n\n{next}", renewal_approval::hand_out(config, root, &roots, &approval)?))
    }
}

pub(super) fn section_of<'a>(config: &Path, file: &'a ClusterFile, cloud: &CloudId) -> Result<&'a CloudSection> {
    let section = file.clouds.iter().find(|section| section.name == *cloud);
    section.with_context(|| format!("{}: there is no cloud named {cloud}; check --cloud", config.display()))
}

/// Writes trust.json with these root updates and epochs. It keeps its valid signer sets, and gains those among `more`.
pub(super) fn write_trust(file: &ClusterFile, roots: &Roots, epochs: &[Opening], more: Vec<Opening>) -> Result<()> {
    let mut trust = TrustBundle::new(roots.genesis().clone(), roots.openings().collect());
    let others = former_openings(file.root())?.into_iter().chain(more).filter(|keys| !keys.is_epoch());
    trust.merge(epochs.iter().cloned().chain(others));
    write_json(&file.root().join("trust.json"), &trust)
}

/// Returns the openings in `trust.json`, or none if it is missing or damaged. A file that is too large to read is an
/// error, because overwriting it could lose signer sets.
pub(super) fn former_openings(root: &Path) -> Result<Vec<Opening>> {
    match keys::files::read_up_to(&root.join("trust.json"), MAX_TRUST_BYTES) {
        Err(error @ KeyError::Malformed { .. }) => Err(error.into()),
        read => {
            let former = read.ok().and_then(|bytes| serde_json::from_slice::<TrustBundle>(&bytes).ok());
            Ok(former.map(|former| former.openings).unwrap_or_default())
        }
    }
}

/// Returns instructions for starting the renewed nodes on this machine.
pub(super) fn starting(config: &Path, file: &ClusterFile, cloud: &CloudSection) -> String {
    // A running `tercetd up` keeps the cloud's lock even after the cloud's nodes have exited.
    if lock_cloud(file.root(), &cloud.name).is_err() {
        let run = |id| format!("\n  {}", tercetd("run", config).option("--node", id));
        let commands: String = cloud.nodes.iter().map(|node| run(node.id.get_ref())).collect();
        return format!("`tercetd up` is still running, so start each node in its own terminal:\n{commands}");
    }
    let others_run = file
        .clouds
        .iter()
        .filter(|other| other.name != cloud.name)
        .flat_map(|other| &other.nodes)
        .any(|node| is_running(node.peer_addr.get_ref()));
    let up = program("tercetd").words("up").path_option("--data-dir", file.root());
    format!("To start them:\n\n  {}", up.options("--cloud", others_run.then_some(&cloud.name)))
}

/// Returns instructions for copying the new files to nodes on other machines. Restored state goes through `join
/// export`, which refuses it once it is out of date.
fn bringing(config: &Path, root: &Path, cloud: &CloudSection, has_state: bool) -> String {
    let command = |node| if has_state { exporting(config, node) } else { copying(root, node, true) };
    let commands: Vec<String> = cloud.nodes.iter().map(command).collect();
    format!(
        "Send each node its files, and start it (`systemctl enable --now tercetd@NODE`). A machine keeps its own cluster.toml. If it \
         still has state of the node, add --replace-state after `accept`, which moves that aside.\n\n{}\n\n\
         Until a node starts, the renewal has no effect, and `{}` undoes it.",
        commands.join("\n"),
        tercetd("renew", config).option("--cloud", &cloud.name).words("--cancel")
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_trust_bundle_above_the_bound_is_refused_and_a_missing_one_is_not() {
        let root = tempfile::tempdir().unwrap();
        assert!(former_openings(root.path()).unwrap().is_empty());
        std::fs::write(root.path().join("trust.json"), vec![b' '; (8 << 20) + 1]).unwrap();
        let refused = former_openings(root.path()).unwrap_err().to_string();
        assert!(refused.contains("trust.json") && refused.contains("at most 8388608 bytes"), "{refused}");
    }
}
