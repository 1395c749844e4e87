//! The command `tercetd renew`. Before `renew.rs` writes anything, it asks all nodes whether the cloud is really lost, and shows a plan.

use super::pack::{Pack, read_folder, watching};
use super::renew::{Renewal, section_of};
use super::reports::{OUTDATED, Report, Reports};
use super::restore::Backup;
use super::revocations::{Repetition, Signers};
use super::root_update::{self, NewNode, Request};
use super::{pending, renewal_approval, used_epochs};
use anyhow::{Context, Result, bail, ensure};
use futures::future::BoxFuture;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tercet_backup::Summary;
use tercet_backup::recovery::Folder;
use tercet_core::erasure::ERASURE;
use tercet_core::ids::CloudId;
use tercet_core::quote::word;
use tercet_core::records::Records;
use tercet_core::state::State;
use tercetd_host::config::{CloudSection, ClusterFile};
use tercetd_host::env::Entropy;
use tercetd_host::keys::files::folder_of;
use tercetd_host::keys::make_private_dir;
use tokio::time::{Instant, sleep};

/// The other clouds notice within this time that a connection is dead.
const CONNECTION_ENDS: Duration = Duration::from_secs(8);
const PAUSE: Duration = Duration::from_millis(500);

/// The arguments of `tercetd renew`.
#[derive(Debug, clap::Args)]
pub struct Renew {
    /// The cluster configuration file
    #[arg(long, value_name = "FILE", default_value = ".tercet/cluster.toml")]
    config: PathBuf,
    /// The cloud that lost its state, or that is to be replaced
    #[arg(long, value_name = "NAME")]
    cloud: CloudId,
    /// Start from this backup of the cloud, which `tercet backup create` wrote, or - for stdin
    #[arg(long, value_name = "FILE")]
    from_backup: Option<PathBuf>,
    /// The file with the passphrase of an encrypted backup
    #[arg(long, value_name = "FILE", requires = "from_backup")]
    passphrase_file: Option<PathBuf>,
    /// First recreate the cluster folder from this file, which `tercetd pack` wrote
    #[arg(long, value_name = "FILE", conflicts_with_all = ["plan", "cancel"])]
    recovery_file: Option<PathBuf>,
    /// The file with the passphrase of the recovery file [default: --passphrase-file]
    #[arg(long, value_name = "FILE", requires = "recovery_file")]
    recovery_passphrase_file: Option<PathBuf>,
    /// The trust.json of an earlier restore from the same files. The new epochs come after its own, so fencing tokens do not repeat
    #[arg(long, value_name = "FILE", conflicts_with_all = ["replace", "cancel", "sign", "signed", "approve"])]
    trust: Option<PathBuf>,
    /// Show the plan, or why the renewal is refused, and create no epoch
    #[arg(long, visible_alias = "dry-run")]
    plan: bool,
    /// Shut a convicted or distrusted cloud out, and prepare a successor with a new root key and new nodes
    #[arg(long, conflicts_with = "from_backup")]
    replace: bool,
    /// A node of the successor (repeatable); add ,IP to listen on another local address [default: new names at the old addresses]
    #[arg(long, value_name = "NAME=PEER_ADDR,CLIENT_ADDR", requires = "replace")]
    node: Vec<NewNode>,
    /// With --replace, if only this cloud is intact: go on from its history alone. It needs all three root keys
    #[arg(long, value_name = "NAME", requires = "replace", conflicts_with_all = ["signed", "cancel"])]
    adopt: Option<CloudId>,
    /// Another cloud's root key that is not in roots/ (repeatable)
    #[arg(long, value_name = "FILE")]
    root_key: Vec<PathBuf>,
    /// renewal-CLOUD.json, or with --replace root-update.json, after the holders of the root keys have signed it
    #[arg(long, value_name = "FILE", conflicts_with = "from_backup")]
    signed: Option<PathBuf>,
    /// Add the signature of --root-key to this renewal-CLOUD.json. It needs no cluster folder
    #[arg(long, value_name = "FILE", requires = "root_key", conflicts_with_all = ["replace", "from_backup", "recovery_file", "signed", "cancel"])]
    sign: Option<PathBuf>,
    /// Create no epoch, but sign the latest renewal with a quorum of root keys, and give that to the nodes
    #[arg(long, conflicts_with_all = ["replace", "from_backup", "sign", "cancel"])]
    approve: bool,
    /// With --replace: do not ask for confirmation
    #[arg(long, requires = "replace")]
    yes: bool,
    /// Undo a renewal whose nodes have not started, or abandon a replacement that lacks signatures
    #[arg(long, conflicts_with_all = ["from_backup", "plan", "signed"])]
    cancel: bool,
    /// Go on although the nodes' answers speak against it, the keys here are older than the backup, or a later revocation cannot be repeated
    #[arg(long)]
    force: bool,
}

impl Renew {
    /// Runs the command, and returns the message for the operator.
    pub fn run<'a>(&'a self, entropy: &'a dyn Entropy) -> BoxFuture<'a, Result<String>> {
        Box::pin(async move {
            if let Some(file) = &self.sign {
                return renewal_approval::sign_file(file, &self.cloud, &self.root_key, self.plan);
            }
            let backup = self.unpack()?;
            watching(&self.config, self.renew(backup, entropy)).await
        })
    }

    /// Unpacks the recovery file, if there is one, and returns the verified backup. A file that cannot restore that backup is not
    /// unpacked, so that the right one finds no folder in its way.
    fn unpack(&self) -> Result<Option<Backup>> {
        let Some(file) = self.recovery_file.clone() else { return Ok(None) };
        let passphrase_file = self.recovery_passphrase_file.clone().or(self.passphrase_file.clone());
        let passphrase_file = passphrase_file.context("--recovery-file needs --recovery-passphrase-file")?;
        let pack = Pack { file, passphrase_file, config: self.config.clone() };
        let packed = pack.open()?;
        let existing = pack.existing(&packed)?;

        // A piped backup is copied there.
        make_private_dir(folder_of(&self.config))?;
        let backup = self.verify_backup()?;
        if let Some(backup) = &backup {
            let folder = existing.as_ref().unwrap_or(&packed);
            let holder = if existing.is_some() { folder_of(&self.config) } else { &pack.file };
            ensure!(
                folder.is_of(&backup.summary),
                "{} and the backup are of different clusters. Nothing was changed",
                word(holder)
            );

            self.expect_current(holder, &self.outdated_keys(folder, &backup.summary))?;
        }

        say!("{}\n", pack.unpack_opened(packed)?);
        Ok(backup)
    }

    fn verify_backup(&self) -> Result<Option<Backup>> {
        let verify = |path| Backup::verify_in(path, self.passphrase_file.as_deref(), folder_of(&self.config));
        self.from_backup.as_deref().map(verify).transpose()
    }

    fn outdated_keys(&self, folder: &Folder, backup: &Summary) -> Vec<String> {
        // With --root-key, the operator has root keys besides the folder's.
        let roots = if self.root_key.is_empty() { folder.outdated_root_keys(backup) } else { Vec::new() };
        [roots, folder.outdated_authorities(backup), folder.outdated_tenant_keys(backup)].concat()
    }

    fn expect_current(&self, holder: &Path, outdated: &[String]) -> Result<()> {
        ensure!(
            self.force || outdated.is_empty(),
            "{} is older than the backup: it lacks the current {}. Nothing was changed; use a newer recovery file. If there is none, \
             --force restores with the old keys, which docs/operate/backup.md explains",
            word(holder),
            outdated.join(", ")
        );
        Ok(())
    }

    /// Compares the folder's keys with the backup's, and returns the plan's lines about the restore.
    fn review(&self, backup: &Backup, file: &ClusterFile, reports: &Reports) -> Result<Vec<String>> {
        let folder = read_folder(&self.config)?;
        let summary = &backup.summary;

        // A working folder may have an old key whose owner rotated it elsewhere, so that alone only warns. An unpacked one is
        // judged as its recovery file is.
        let outdated = self.outdated_keys(&folder, summary);
        match used_epochs::is_unpacked(file.root()) {
            true => self.expect_current(file.root(), &outdated)?,
            false => self.expect_current(file.root(), &folder.outdated_authorities(summary))?,
        }
        let mut lines =
            Vec::from_iter(outdated.iter().map(|name| format!("Warning: {name} was replaced before the backup.")));

        let is_running = |cloud| reports.of(cloud).any(|(_, report)| report.is_running());
        if self.others(file).all(is_running) {
            return Ok(lines);
        }

        lines.push(format!(
            "If all three clouds were lost, the cluster returns to {}, the time of the backup. Later revocations and erasures are \
             repeated if they were made in this folder, or before it was packed. Repeat any others yourself.",
            summary.header.taken_at.to_rfc3339()
        ));
        lines.extend(folder.notes(summary));
        lines.extend(used_epochs::warning(file.root()).filter(|_| self.trust.is_none()));
        Ok(lines)
    }

    async fn renew(&self, backup: Option<Backup>, entropy: &dyn Entropy) -> Result<String> {
        let file = ClusterFile::read_current(&self.config)?;
        section_of(&self.config, &file, &self.cloud)?;
        if self.cancel && (self.replace || root_update::has_replacement(file.root(), &self.cloud)?) {
            return root_update::cancel(&self.config, &self.cloud).await;
        }
        if self.replace {
            let Self { config, cloud, node: nodes, root_key: root_keys, plan, yes, force, .. } = self;
            let (signed, plan, yes, force) = (self.signed.as_deref(), *plan, *yes, *force);
            let adopt = self.adopt.as_ref();
            return Request {
                config,
                cloud,
                replace: true,
                adopt,
                nodes,
                public_key: None,
                root_keys,
                signed,
                plan,
                yes,
                force,
            }
            .run(entropy)
            .await;
        }
        if self.approve || self.signed.is_some() {
            Reports::refresh(&self.config).await?;
            let signed = self.signed.as_deref();
            return renewal_approval::approve(&self.config, &self.cloud, &self.root_key, signed, self.plan).await;
        }
        let backup = if backup.is_some() { backup } else { self.verify_backup()? };
        let mut reports = Reports::refresh(&self.config).await?;
        let file = ClusterFile::read_current(&self.config)?;
        if self.cancel {
            return self.cancel(&file, &reports);
        }
        // This comes first, because the later refusals advise moving away state that an investigation needs.
        ensure!(
            self.force || !self.others(&file).all(|by| reports.convicts(by, &self.cloud)),
            "{cloud} is convicted, and a renewal does not end a conviction; see `tercet evidence list`, and replace it with `{}`. \
             Nothing was changed; --force overrides this",
            super::renewing(&self.config, &self.cloud).words("--replace"),
            cloud = self.cloud
        );
        let roots = file.roots()?;
        let used = used_epochs::read(file.root(), &roots, self.trust.as_deref())?;
        let renewal =
            Renewal::prepare(&self.config, &file, &self.cloud, backup.as_ref(), &used, &self.root_key, entropy)?;
        let begun = Instant::now();
        while !self.force
            && self.running(&reports).is_empty()
            && self.is_seen(&file, &reports)
            && begun.elapsed() < CONNECTION_ENDS
        {
            sleep(PAUSE).await;
            reports = Reports::ask(&file).await?;
        }
        let mut plan = format!("{}\n{}", renewal.describe(), self.observations(&file, &reports));
        if let Some(why) = self.objection(&file, &reports).filter(|_| !self.force) {
            bail!("{why}. Nothing was changed; --force overrides this.\n\n{plan}");
        }
        if let Some(backup) = &backup {
            plan.extend(self.review(backup, &file, &reports)?.iter().map(|line| format!("\n\n{line}")));
        }

        // Only the restored state shows what must be repeated, so a plan builds it too.
        let is_total_loss = !self.others(&file).any(|cloud| reports.of(cloud).any(|(_, report)| report.is_running()));
        let (mut restored, mut repetition) = (None, Repetition::default());
        if let Some(backup) = &backup {
            let signers = Signers::find(file.root(), renewal.roots(), &self.root_key);
            let mut inspect = |state: &State, records: &dyn Records| {
                if is_total_loss {
                    repetition = Repetition::plan(file.root(), &signers, state, records)?;
                }
                Ok(())
            };
            restored = Some((backup, renewal.draft(backup, &mut inspect).await?));
            plan += &self.review_repetition(&repetition)?;
        }
        if self.plan {
            return Ok(format!("{plan}\n\nNothing was changed."));
        }

        pending::reserve(file.root(), &used)?;
        let done = match restored {
            Some((backup, drafts)) => {
                plan.extend(self.replace_retired_token(&backup.summary, &file, &reports, entropy)?);
                repetition.store(&file)?;
                renewal.restore(backup, drafts)?
            }
            None => renewal.start_empty()?,
        };
        let recorded = used_epochs::record(file.root(), &file.roots()?, &used);
        Ok(Vec::from_iter([plan].into_iter().chain(recorded).chain([done])).join("\n\n"))
    }

    /// Refuses a restore that would bring back something revoked, and returns the plan's lines about the rest.
    fn review_repetition(&self, Repetition { repeated, refused, .. }: &Repetition) -> Result<String> {
        let refused = String::from_iter(refused.iter().map(|why| format!("\n- {why}")));
        ensure!(
            self.force || refused.is_empty(),
            "these objects were revoked or erased after the backup, and the restore cannot repeat that:{refused}\nNothing was \
             changed. If a signature is lacking, pass two clouds' keys with --root-key. --force restores them as they were"
        );

        let mut lines = String::new();
        if !repeated.is_empty() {
            let (erasures, others): (Vec<_>, Vec<_>) = repeated.iter().partition(|id| id.kind == ERASURE);
            lines += "\n\nBefore the clouds serve, they repeat what was revoked or erased since:";
            lines.extend(others.iter().map(|id| format!("\n- {id}")));
            lines.extend((!erasures.is_empty()).then(|| format!("\n- erased events: {}", erasures.len())));
        }
        lines.extend((!refused.is_empty()).then(|| format!("\n\nWarning: these return as they were:{refused}")));
        Ok(lines)
    }

    /// Keeps a restore of all clouds from reviving a cluster token that was retired before the backup. Returns a message if it acts.
    fn replace_retired_token(
        &self,
        backup: &Summary,
        file: &ClusterFile,
        reports: &Reports,
        entropy: &dyn Entropy,
    ) -> Result<Option<&'static str>> {
        let is_lost = |cloud| reports.of(cloud).all(|(_, report)| matches!(report, Report::Silent));
        if !self.others(file).all(is_lost) || !read_folder(&self.config)?.has_outdated_token(backup) {
            return Ok(None);
        }

        let later = backup.trailer.fingerprints.as_ref().map_or(&[][..], |recorded| &recorded.tokens);
        super::rotate::replace_token(file.root(), backup.fed_id, later, entropy)?;
        Ok(Some("\n\nWrote a new admin.token. Give it to everyone who needs the cluster token."))
    }

    fn others<'a>(&'a self, file: &'a ClusterFile) -> impl Iterator<Item = &'a CloudId> {
        file.clouds.iter().map(|cloud| &cloud.name).filter(|name| **name != self.cloud)
    }

    fn running(&self, reports: &Reports) -> String {
        let running = reports.of(&self.cloud).filter(|(_, report)| !matches!(report, Report::Silent));
        Vec::from_iter(running.map(|(node, _)| node.as_str())).join(", ")
    }

    fn is_seen(&self, file: &ClusterFile, reports: &Reports) -> bool {
        self.others(file).any(|by| reports.sees(by, &self.cloud) == Some(true))
    }

    fn observations(&self, file: &ClusterFile, reports: &Reports) -> String {
        let (cloud, running) = (&self.cloud, self.running(reports));
        let own = format!("- {cloud}: {} answers", if running.is_empty() { "no node" } else { &running });
        let others = self.others(file).map(|by| match reports.sees(by, cloud) {
            Some(true) => format!("- {by}: is connected to {cloud}"),
            Some(false) => format!("- {by}: has no connection to {cloud}"),
            None => format!("- {by}: no leader answers"),
        });
        let is_accused = |other: &&CloudId| self.others(file).any(|by| reports.convicts(by, other));
        let accused = self.others(file).filter(is_accused).map(|other| {
            format!(
                "- {other}: is reported as convicted, and {cloud} cannot vote while it is stopped. If `tercet status` confirms that, \
                 start {cloud}, and then run `{}`",
                super::renewing(&self.config, other).words("--replace")
            )
        });
        let is_behind = |other: &&CloudId| {
            reports.of(other).any(|(_, it)| matches!(it, Report::Running { is_catching_up: true, .. }))
        };
        let behind = self.others(file).filter(is_behind).map(|other| {
            format!(
                "- {other}: says that it is still catching up, so changes may wait until it or {cloud} has caught up"
            )
        });
        Vec::from_iter([own].into_iter().chain(others).chain(behind).chain(accused)).join("\n")
    }

    fn objection(&self, file: &ClusterFile, reports: &Reports) -> Option<String> {
        let (cloud, running) = (&self.cloud, self.running(reports));
        if reports.is_folder_outdated() {
            Some(OUTDATED.into())
        } else if !running.is_empty() {
            Some(format!(
                "{cloud} is running ({running}). Check --cloud; if it has really lost its state, stop its nodes first"
            ))
        } else {
            self.is_seen(file, reports)
                .then(|| format!("{cloud} is running, because another cloud is connected to it. Check --cloud"))
        }
    }

    fn cancel(&self, file: &ClusterFile, reports: &Reports) -> Result<String> {
        let (cloud, section): (_, &CloudSection) = (&self.cloud, section_of(&self.config, file, &self.cloud)?);
        let Some(last) = pending::epochs(file.root(), cloud)?.pop() else {
            bail!(
                "{cloud} has no renewal to cancel; one whose nodes have started cannot be undone, and neither can a replacement"
            );
        };
        let is_empty = |report: &Report| matches!(report, Report::Running { status, .. } if status.applied == 0);
        if let Some((node, _)) = reports.of(cloud).find(|(_, report)| is_empty(report) && !self.force) {
            bail!(
                "{node} is running without state, so it may have the renewal's files. Nothing was changed; start the other nodes of \
                 {cloud} from theirs, or stop {node} and delete its directory first"
            );
        }
        let answers = |cloud| reports.of(cloud).any(|(_, report)| report.is_running());
        ensure!(
            self.force || self.others(file).any(answers),
            "no other cloud answers, so it is not known whether epoch {} of {cloud} has started. Nothing was changed; if you know that \
             it has not, pass --force",
            last.number
        );
        pending::cancel(file, section)?;
        Ok(format!(
            "Cancelled epoch {} of {cloud}; its nodes keep their keys. If you have copied the renewal's files to a machine, do not start \
             that node from them.",
            last.number
        ))
    }
}
