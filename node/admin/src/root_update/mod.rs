//! `tercetd renew --replace` and `tercetd rotate root`: draft a root update, collect its signatures, publish it, and bring the cluster
//! folder up to date.
//!
//! Two signed updates with one serial would split the cluster. So the draft is stored before it is signed (`draft.rs`), and each run
//! continues a stored draft until it is complete or cancelled. `survey.rs` asks the clouds and publishes, `kept.rs` decides what stays
//! valid, `successor.rs` prepares the new nodes, and `adoption.rs` covers a replacement with only one intact cloud.

mod adoption;
mod draft;
mod kept;
mod successor;
mod survey;
#[cfg(test)]
mod tests;

use super::renew::{section_of, write_trust};
use super::reports::{OUTDATED, Report, Reports};
use super::{pending, renewing, root_keys, tercetd};
use anyhow::{Context, Result, anyhow, bail, ensure};
use draft::{Draft, FILE_TO_SIGN, ToSign};
pub(super) use draft::{cancel, has_replacement, sign_file};
use kept::Kept;
use nix::fcntl::{Flock, FlockArg};
use std::collections::BTreeMap;
use std::fs::File;
use std::io::IsTerminal;
use std::path::{Path, PathBuf};
pub(super) use successor::NewNode;
use survey::{Objections, Survey};
use tercet_api::members::LISTS_FILE;
use tercet_core::ids::CloudId;
use tercet_core::quote::Command;
use tercet_core::roots::{RootUpdate, RootUpdateError, Roots};
use tercet_core::signature::{PublicKey, SigningKey};
use tercetd_host::config::{ClusterFile, IDENTITY_FILE};
use tercetd_host::env::Entropy;
use tercetd_host::keys::{make_signing_key, write_private};

/// The arguments that both commands share.
pub(super) struct Request<'a> {
    pub config: &'a Path,
    pub cloud: &'a CloudId,
    /// Whether the cloud gets a successor, and not only a new root key.
    pub replace: bool,
    /// The cloud whose history alone is to count.
    pub adopt: Option<&'a CloudId>,
    pub nodes: &'a [NewNode],
    /// The new root key, if its owner has made it.
    pub public_key: Option<PublicKey>,
    pub root_keys: &'a [PathBuf],
    pub signed: Option<&'a Path>,
    pub plan: bool,
    pub yes: bool,
    pub force: bool,
}

/// One run of a command, with the folder and the clouds as it found them.
struct Run<'a> {
    request: &'a Request<'a>,
    file: ClusterFile,
    roots: Roots,
    reports: Reports,
    survey: Survey<'a>,
}

impl Request<'_> {
    /// Runs the command, and returns the message for the operator.
    pub async fn run(&self, entropy: &dyn Entropy) -> Result<String> {
        let file = ClusterFile::read_current(self.config)?;
        section_of(self.config, &file, self.cloud)?;
        let _lock = lock(file.root())?;
        ensure!(
            !self.replace || file.roots()?.genesis().lives_without(self.cloud),
            "{} cannot be replaced, because the weights of the other two clouds are no quorum. Nothing was changed; if only its root \
             key has leaked, use `tercetd rotate root`",
            self.cloud
        );
        let reports = Reports::refresh_doubting(self.config, Some(self.cloud)).await?;
        ensure!(!reports.is_folder_outdated(), "{OUTDATED}. Nothing was changed");
        let file = ClusterFile::read_current(self.config)?;
        let (roots, survey) = (file.roots()?, Survey::take(&file, self, &reports).await?);
        Run { request: self, file, roots, reports, survey }.run(entropy).await
    }
}

impl Run<'_> {
    async fn run(mut self, entropy: &dyn Entropy) -> Result<String> {
        let (request, stored) = (self.request, self.stored_draft()?);
        self.choose_adopted(stored.as_ref())?;
        let signed = request.signed.map(|path| ToSign::read(path, self.roots.genesis())).transpose()?;
        if let Some(draft) = stored.as_ref().filter(|draft| is_published(&self.roots, &draft.update)) {
            if request.plan {
                return Ok(format!(
                    "Plan: finish root update {}, which is published. Nothing was changed.",
                    draft.update.serial
                ));
            }
            say!("Continuing with root update {}, which is published.", draft.update.serial);
            return self.publish(draft).await;
        }
        if let Some(update) = self.repeated(signed.as_ref())?.filter(|_| stored.is_none()) {
            let next = self.next_steps(&update).await?;
            let corrected = successor::correct_listening(self.file.root(), request.nodes, request.plan)?;
            let what = if corrected.is_empty() { ", so nothing was changed.".into() } else { format!(".{corrected}") };
            return Ok(format!("Root update {} is already in force{what}\n\n{next}", update.serial));
        }
        let keys = self.signing_keys()?;
        self.survey.settle().await;
        let kept = self.kept()?;
        let (mut draft, key) = self.draft(stored, signed, &kept, entropy)?;
        draft.adopted = self.survey.adopted.clone();
        let overridden = self.check(&draft, &kept)?;
        let before = draft.clone();
        self.sign(&mut draft.update, &keys)?;
        let is_complete = match self.roots.check(&draft.update) {
            Err(RootUpdateError::TooFew) => false,
            checked => checked.map(|()| true).map_err(|error| anyhow!("{error}. Nothing was changed"))?,
        };
        say!("{}{overridden}\n", self.describe(&draft, &kept));
        if request.plan {
            ensure!(is_complete, "the root keys here are no quorum, so others must sign too. Nothing was changed");
            return Ok("Nothing was changed.".into());
        }
        if is_complete && !request.yes {
            confirm()?;
        }
        match &key {
            Some(key) => root_keys::store_drafted(self.file.root(), request.cloud, key)?,
            None => root_keys::store_sealing_seed(self.file.root(), &draft.update.key, entropy)?,
        }
        before.store(self.file.root())?;
        draft.store(self.file.root())?;
        if !is_complete {
            bail!(
                "{}",
                ToSign::hand_out(FILE_TO_SIGN.as_ref(), &self.roots, &draft.update, self.command(&draft.update))?
            );
        }
        self.publish(&draft).await
    }

    /// The folder's draft, if it is the one that this command asks for.
    fn stored_draft(&self) -> Result<Option<Draft>> {
        let (request, root) = (self.request, self.file.root());
        let Some(draft) = Draft::read(root)? else { return Ok(None) };
        let (update, command) = (&draft.update, self.command(&draft.update));
        ensure!(
            !draft.is_overtaken(&self.roots),
            "the draft of root update {} is out of date, because another update was published. Nothing was changed; drop the draft, \
             and begin again:\n\n  {}",
            update.serial,
            command.clone().words("--cancel")
        );
        let has_same_nodes = request.nodes.is_empty() || successor::are_same(request.nodes, &draft.nodes);
        let is_same = (&update.cloud, update.successor.is_some()) == (request.cloud, request.replace)
            && request.public_key.is_none_or(|key| key == update.key);
        ensure!(
            is_same && (has_same_nodes || !draft.is_signed(&self.roots)),
            "another root update has been begun in this folder, so nothing was changed. Finish it first{}:\n\n  {command}",
            if draft.is_signed(&self.roots) { "" } else { ", or add --cancel" }
        );
        Ok(Some(draft))
    }

    /// The finished update that this command asks for once more, if it does.
    fn repeated(&self, signed: Option<&RootUpdate>) -> Result<Option<RootUpdate>> {
        let Request { cloud, replace, nodes, .. } = *self.request;
        let is_asked = |update: &&RootUpdate| update.cloud == *cloud && update.successor.is_some() == replace;
        let Some(last) = self.roots.updates().iter().rfind(is_asked) else { return Ok(None) };
        let current = successor::current_nodes(section_of(self.request.config, &self.file, cloud)?);
        let is_repeated = match signed {
            Some(signed) => signed.hash(self.roots.fed_id()) == last.hash(self.roots.fed_id()),
            None if self.request.public_key.is_some() => self.request.public_key == self.roots.key(cloud),
            None => {
                replace
                    && self.survey.awaits_successor() == Some(true)
                    && (nodes.is_empty() || successor::are_same(nodes, &current))
            }
        };
        let is_usable = !replace || (self.has_node_files()? && !self.kept()?.lacks_epoch_in(last));
        Ok((is_repeated && is_usable).then(|| last.clone()))
    }

    /// Whether the folder has the files of the cloud's latest nodes.
    fn has_node_files(&self) -> Result<bool> {
        let (cloud, lists) = (self.request.cloud, self.file.member_lists()?);
        let mut nodes = section_of(self.request.config, &self.file, cloud)?.nodes.iter();
        Ok(lists.of(cloud).is_some() && nodes.any(|node| self.file.data_dir(node).join(IDENTITY_FILE).exists()))
    }

    /// The root keys that count for this update, from the command line and from the folder.
    fn signing_keys(&self) -> Result<BTreeMap<CloudId, SigningKey>> {
        let (Request { cloud: own, replace, root_keys: given, .. }, root) = (self.request, self.file.root());
        let given = given.iter().map(|path| root_keys::identify(path, &self.roots));
        let mut keys: BTreeMap<_, _> = given.collect::<Result<_>>().context("nothing was changed")?;
        for cloud in self.roots.genesis().clouds().filter(|cloud| root_keys::path(root, cloud).exists()) {
            match root_keys::load(root, &self.roots, cloud) {
                Ok(key) => drop(keys.insert(cloud.clone(), key)),
                // The key that is being replaced may be lost or damaged.
                Err(_) if cloud == *own || keys.contains_key(cloud) => {}
                Err(error) => return Err(error.context("nothing was changed")),
            }
        }
        match self.survey.adopted {
            Some(_) => self.expect_all_keys(&keys)?,
            None => keys.retain(|cloud, _| !replace || cloud != *own),
        }
        Ok(keys)
    }

    /// Adds the signatures of these keys. The key that is being replaced may be lost, so its failure stops nothing but an adoption.
    fn sign(&self, update: &mut RootUpdate, keys: &BTreeMap<CloudId, SigningKey>) -> Result<()> {
        for (cloud, key) in keys {
            let mut signed = update.clone();
            match key.checked(|key| signed.sign(self.roots.fed_id(), cloud, key)) {
                Ok(()) => *update = signed,
                Err(error) if cloud == self.request.cloud && self.survey.adopted.is_none() => say!("Warning: {error}."),
                Err(error) => bail!("{error}. Nothing was changed"),
            }
        }
        Ok(())
    }

    fn kept(&self) -> Result<Kept<'_>> {
        Kept::find(&self.file, &self.roots, self.request, &self.survey.answers, &self.reports)
    }

    /// Continues the stored draft or begins one, and returns it with its new root key, unless its owner holds that.
    fn draft(
        &self,
        stored: Option<Draft>,
        signed: Option<RootUpdate>,
        kept: &Kept<'_>,
        entropy: &dyn Entropy,
    ) -> Result<(Draft, Option<SigningKey>)> {
        let (request, fed) = (self.request, self.roots.fed_id());
        let (key, mut draft) = match stored {
            Some(draft) => (root_keys::load_drafted(self.file.root(), &draft.update)?, draft),
            None => {
                let (key, public) = match request.public_key {
                    Some(public) => (None, public),
                    None => {
                        let key = make_signing_key(entropy);
                        (Some(key.clone()), key.public())
                    }
                };
                let successor = request.replace.then(|| kept.next_epoch());
                let update = self.roots.draft(request.cloud, public, kept.messages(), successor);
                (key, Draft { update, nodes: Vec::new(), lists: kept.lists.clone(), adopted: None })
            }
        };
        if let Some((epoch, key)) = draft.update.successor.zip(key.as_ref()).filter(|_| !draft.is_signed(&self.roots)) {
            let section = section_of(request.config, &self.file, request.cloud)?;
            let wanted = if request.nodes.is_empty() { &draft.nodes } else { request.nodes };
            draft.nodes = successor::choose_nodes(&self.file, section, wanted, kept).context("nothing was changed")?;
            draft.lists = vec![successor::member_list(&self.file, section, &draft.nodes, epoch)?.signed_by(fed, key)];
        }
        if let Some(signed) = signed {
            ensure!(
                signed.hash(fed) == draft.update.hash(fed),
                "the file of --signed is not this folder's draft of the next root update: it was cancelled or overtaken, or was drafted \
                 in another folder. Nothing was changed; without --signed, the command writes the file to sign"
            );
            draft::add_signatures(&mut draft.update, signed);
        }
        Ok((draft, key))
    }

    /// Refuses the update, or returns a line for each warning, and for each objection that --force overrides.
    fn check(&self, draft: &Draft, kept: &Kept<'_>) -> Result<String> {
        let Request { cloud, replace, force, .. } = *self.request;
        let Objections { risks: mut objections, warnings } =
            self.survey.objections().map_err(|why| anyhow!(self.refusal(&why)))?;
        ensure!(
            replace || pending::epochs(self.file.root(), cloud)?.is_empty(),
            "a renewal of {cloud} has not started. Nothing was changed; start its nodes, or run `{}`",
            renewing(self.request.config, cloud).words("--cancel")
        );
        draft.nodes.iter().try_for_each(NewNode::expect_free_addresses)?;

        let has_successor = self.roots.first_epoch(cloud) > 0;
        if replace && has_successor && self.survey.awaits_successor().is_none() {
            objections.push(format!("only one other cloud has admitted the successor of {cloud}; wait for the second"));
        }
        if replace && self.survey.awaits_successor() == Some(true) && !self.has_node_files()? {
            objections.push(format!(
                "{cloud} has a successor whose files are not in this folder, so this is probably an old copy"
            ));
        }
        let lacking = kept.lacking_in(&draft.update);
        if !lacking.is_empty() {
            // A node may hold a draft that was stored with all of its signatures.
            let repair = match Draft::read(self.file.root())?.is_some_and(|stored| stored.is_signed(&self.roots)) {
                true => "It cannot be cancelled, so publish it, and at once repair it with a second update",
                false => {
                    "Delete every copy of its file, repeat this command with --cancel in place of --signed, and begin again. If that \
                     cloud keeps signing more, stop its nodes first"
                }
            };
            objections
                .push(format!("the draft does not keep {lacking}, which appeared after it was written. {repair}"));
        }
        ensure!(
            force || objections.is_empty(),
            "{}. Nothing was changed; --force overrides this",
            objections.join(";\n")
        );
        let overridden = objections.iter().map(|why| format!("\n- Overridden by --force: {why}."));
        Ok(warnings.iter().map(|why| format!("\n- Warning: {why}.")).chain(overridden).collect())
    }

    fn describe(&self, Draft { update, nodes, .. }: &Draft, kept: &Kept<'_>) -> String {
        let mut plan =
            format!("Plan: {}", draft::describe(update, !self.request.plan || self.request.public_key.is_some()));
        let old = self.file.clouds.iter().filter(|it| it.name == update.cloud).flat_map(|it| &it.nodes);
        if update.successor.is_some() {
            plan += &format!("\n- Old nodes: {}", Vec::from_iter(old.map(|it| it.id.get_ref().as_str())).join(", "));
        }
        for NewNode { node, peer_addr, client_addr, listen } in nodes {
            plan += &format!("\n- New node: {node} at {peer_addr} and {client_addr}");
            plan.extend(listen.map(|ip| format!(", listening on {ip}")));
        }
        let was_owners = self.roots.key(&update.cloud).is_some_and(|key| root_keys::is_owners(self.file.root(), &key));
        if was_owners && self.request.public_key.is_none() && !root_keys::is_owners(self.file.root(), &update.key) {
            plan += "\n- Warning: an owner holds the old key, but the new one is a file in this folder. `tercetd rotate root` \
                     takes an owner's key with --public-key.";
        }
        if !kept.keys.is_empty() {
            plan += &format!("\n- Still valid: {}", kept::names(&kept.keys));
        }
        if !kept.doubted.is_empty() {
            plan += &format!("\n- No longer valid, because too few clouds report it: {}", kept::names(&kept.doubted));
        }
        if kept.surplus > 0 {
            plan += &format!(
                "\n- Warning: {} signer sets do not fit into the trust bundle, and certificates under them will no longer verify.",
                kept.surplus
            );
        }
        plan.extend(self.survey.adopted.iter().map(|adopted| self.describe_adoption(adopted)));
        let signs = |it: &Report| matches!(it, Report::Running { status, .. } if status.signed_size.is_some());
        if self.request.replace && self.survey.is_counted() && self.reports.of(&update.cloud).any(|(_, it)| signs(it)) {
            plan += &format!(
                "\n- Warning: {} is healthy: it is connected, signs, and is not convicted. Check --cloud.",
                update.cloud
            );
        }
        plan
    }

    /// Publishes a signed update, and writes the folder's files. Each step can be repeated, and the draft is removed last.
    async fn publish(mut self, draft: &Draft) -> Result<String> {
        let (root, update) = (self.file.root().to_owned(), &draft.update);
        let key = root_keys::load_drafted(&root, update)?;
        let mut lists = self.file.member_lists()?;
        lists.adopt(&mut self.roots, vec![update.clone()], draft.lists.clone());
        self.survey.publish(&lists, update).await.with_context(|| {
            format!("root update {} is signed, but not known to be in force; repeat this command", update.serial)
        })?;
        let kept = self.kept()?;
        let write_files = || {
            root_keys::put_in_force(&root, update)?;
            write_private(&root.join(LISTS_FILE), &lists.to_file())?;
            match update.successor.zip(key.as_ref()) {
                Some((epoch, key)) => successor::install(self.request.config, draft, epoch, key, &kept.keys)?,
                None => write_trust(&self.file, &self.roots, &kept::epochs(&self.file)?, kept.keys.clone())?,
            }
            successor::correct_listening(&root, self.request.nodes, false)?;
            Draft::remove(&root)?;
            anyhow::Ok(())
        };
        write_files().with_context(|| {
            format!("root update {} is in force, but the folder is not up to date; repeat this command", update.serial)
        })?;
        if let Some(why) = self.survey.split() {
            bail!("root update {} is in force, but {why}", update.serial);
        }
        let (lacking, Request { cloud, replace, .. }) = (kept.lacking_in(update), self.request);
        let advice = match replace {
            true => {
                "The other clouds may refuse the successor, so do not start it. Repeat this command without --node and --signed"
            }
            false => {
                "If you signed that, repeat this command without --signed. If you did not, use `tercetd renew --replace`"
            }
        };
        if !lacking.is_empty() {
            let why = format!("the old root key of {cloud} signed {lacking} meanwhile, which it does not keep");
            ensure!(
                *replace && !kept.lacks_epoch_in(update),
                "root update {} is in force, but {why}. {advice}",
                update.serial
            );
            // A Byzantine cloud can sign another set during every attempt.
            say!(
                "Warning: root update {} is in force, but {why}. Certificates under those keys no longer verify.\n",
                update.serial
            );
        }
        self.file = ClusterFile::read_current(self.request.config)?;
        let new_key = match key {
            Some(_) => format!("The new root key is {}", root_keys::path(&root, cloud).display()),
            None => format!(
                "Only its owner has the new root key. Its sealing seed is {}",
                tercet_keys::sealing_seed::path(&root, &update.key).display()
            ),
        };
        Ok(format!(
            "Root update {} is in force. {new_key}; back it up. Keep the old {} (roots/retired/) as long as backups \
             from its time.\n\n{}",
            update.serial,
            if key.is_some() { "one" } else { "key" },
            self.next_steps(update).await?
        ))
    }

    async fn next_steps(&self, update: &RootUpdate) -> Result<String> {
        let (config, tercet) = (self.request.config, super::tercet_in(self.file.root()));
        let mut steps = String::from_iter(self.survey.adopted.iter().map(|adopted| self.after_adoption(adopted)));
        if update.successor.is_some() {
            steps += &successor::starting(config, &self.file, section_of(config, &self.file, &update.cloud)?);
            steps += "\n\n";
        }
        let mut reshare = tercet.clone().words("secret reshare");
        if root_keys::is_owners(self.file.root(), &update.key) {
            reshare = reshare.words("--root-key OWNERS_KEY");
        }
        steps += &format!("Then give the new trust.json to everyone who verifies offline, and run:\n\n  {reshare}");
        // Old access files learn the TLS authorities only from a quorum of the root keys in force. That command signs them again.
        if self.file.member_lists()?.client_authorities.is_some_and(|it| !it.is_signed(&self.roots)) {
            steps += &format!("\n  {}", tercetd("rotate tls finish", config));
        }
        if update.successor.is_some() && self.survey.is_token_exposed().await {
            steps += &format!(
                "\n\nThe predecessor knew the cluster token, and its rotation stops while an account has it too. {} Then run:\n\n  {}",
                super::rotate::REVOKE,
                tercetd("rotate token --all", config)
            );
        }
        steps += &format!("\n  {}", tercet.words("doctor"));
        if update.successor.is_some() {
            steps += &format!(
                "\n\nDevices and name servers do not move with the cloud. Enrol a new device for each that was lost with {}, and give \
                 your zones and your registrar any new addresses of name servers. The doctor names these steps too.",
                update.cloud
            );
        }
        Ok(steps)
    }

    /// The command that continues an update.
    fn command(&self, update: &RootUpdate) -> Command {
        let verb = if update.successor.is_some() { "renew --replace" } else { "rotate root" };
        tercetd(verb, self.request.config).option("--cloud", &update.cloud)
    }
}

fn is_published(roots: &Roots, update: &RootUpdate) -> bool {
    roots.updates().iter().any(|known| known.hash(roots.fed_id()) == update.hash(roots.fed_id()))
}

/// Keeps a second command from drafting a rival update in the same folder.
fn lock(root: &Path) -> Result<Flock<File>> {
    let folder = File::open(root).with_context(|| format!("cannot open {}", root.display()))?;
    Flock::lock(folder, FlockArg::LockExclusiveNonblock)
        .map_err(|_| anyhow!("another command is replacing a root key in {}; wait until it ends", root.display()))
}

fn confirm() -> Result<()> {
    ensure!(
        std::io::stdin().is_terminal(),
        "this cannot be undone. Nothing was changed; to go on, repeat the command with --yes"
    );
    say!("This cannot be undone. Go on? [y/N]");
    let mut answer = String::new();
    std::io::stdin().read_line(&mut answer)?;
    ensure!(matches!(answer.trim().to_lowercase().as_str(), "y" | "yes"), "nothing was changed");
    Ok(())
}
