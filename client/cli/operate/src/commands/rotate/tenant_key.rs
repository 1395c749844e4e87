//! `tercet rotate tenant-key`: adds a new signing key to a tenant, and later removes the one that it replaced.
//!
//! The new key waits in `NAME.key.next` until two clouds accept it, and the old one stays in `NAME.key.previous` until it is removed.
//! The files say how far a rotation is, so an interrupted command can be repeated.

use serde_json::json;
use std::collections::BTreeSet;
use std::fs::{File, TryLockError};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tercet::context::read_signing_key;
use tercet::events::MAX_PAGE;
use tercet::files::{self, Readers};
use tercet::plan::spec_of;
use tercet::sign::KEY_FILE_INTERVAL;
use tercet::tenants::{describe_again, described, read_or_make_key};
use tercet::{OneCloud, Reply};
use tercet_cli_apply::declared::kinds::TENANT;
use tercet_cli_apply::declared::one::put;
use tercet_cli_apply::declared::{ChangeArgs, Cluster};
use tercet_cli_kit::everywhere::{self, Told};
use tercet_cli_kit::exit::{Failure, OTHER, REFUSED};
use tercet_cli_kit::keys::record_owners_key;
use tercet_cli_kit::output;
use tercet_cli_kit::session::{DEFAULT_TIMEOUT, Globals, TenantArgs};
use tercet_core::declared::ObjectId;
use tercet_core::events::Level;
use tercet_core::ids::{CloudId, TenantId};
use tercet_core::quote::Command;
use tercet_core::signature::{PublicKey, SigningKey};
use tercet_core::tenants::{Confirm, MAX_KEYS};
use tokio::time::timeout;

const POLL: Duration = Duration::from_millis(200);
/// How long the last cloud may take to finish its PENDING events, once a quorum has.
const LAST_CLOUD: Duration = Duration::from_secs(3);

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  tercet rotate tenant-key --tenant shop --plan
  tercet rotate tenant-key --tenant shop --why 'yearly rotation'
  tercet rotate tenant-key --tenant shop --finish

The first run adds a new key to the tenant and writes it to tenants/NAME.key next to the context. Copy that file \
to every program that signs with the old key; running programs reload it. Then --finish removes the old key. Other keys of the tenant \
stay. The tenant's secret never changes: after it has leaked, create another tenant.")]
pub struct TenantKey {
    /// Remove the key that the last rotation replaced
    #[arg(long)]
    finish: bool,
    /// Remove it although events are PENDING; those that it signed may never become FINAL
    #[arg(long, requires = "finish")]
    force: bool,
    /// The new key, which its owner has made: its hexadecimal digits, or a file in PEM, DER or OpenSSH form [default: generate one]
    #[arg(long, value_name = "KEY", value_parser = tercet_keys::public_key::from_argument, conflicts_with = "finish")]
    public_key: Option<PublicKey>,
    #[command(flatten)]
    tenant: TenantArgs,
    #[command(flatten)]
    change: ChangeArgs,
}

struct Rotation<'a> {
    cluster: Cluster<'a>,
    command: &'a TenantKey,
    tenant: TenantId,
    next: PathBuf,
    current: PathBuf,
    previous: PathBuf,
}

pub async fn run(globals: &Globals, command: &TenantKey) -> Result<(), Failure> {
    let cluster = Cluster::of(globals)?;
    let tenant = command.tenant.tenant(&cluster.context)?;
    let (current, _) = cluster.context.tenant_files(&tenant);
    let [next, previous] = ["next", "previous"].map(|ending| {
        let mut path = current.clone().into_os_string();
        path.push(format!(".{ending}"));
        PathBuf::from(path)
    });
    // A second command would store the first one's new key as the previous one, and the old key would never be removed.
    let lock = File::open(&current);
    if matches!(lock.as_ref().map(File::try_lock), Ok(Err(TryLockError::WouldBlock))) {
        let why = format!("another command is rotating the key of tenant {tenant}; wait until it ends");
        return Err(Failure::new(REFUSED, why));
    }
    let rotation = Rotation { cluster, command, tenant, next, current, previous };
    if command.finish { rotation.finish().await } else { rotation.begin().await }
}

impl Rotation<'_> {
    async fn begin(&self) -> Result<(), Failure> {
        let Self { cluster, tenant, next, current, previous, .. } = self;
        let finish = cluster.globals.suggest(&self.command.tenant, Command::new("tercet rotate tenant-key --finish"));
        let Some(old) = cluster.context.signing_key(tenant)? else {
            return Err(Failure::usage(format!("tenant {tenant} is unsigned, so it has no key")));
        };
        if previous.exists() && !next.exists() {
            let undo = Command::new("mv").path(previous).path(current);
            let why = format!(
                "the last rotation of tenant {tenant} is not finished; run `{finish}` first. If its new key was wrong, go back to \
                 the old one with `{undo}` instead"
            );
            return Err(Failure::new(REFUSED, why));
        }
        if self.command.public_key == Some(old.public()) {
            return Err(Failure::usage(format!("{} has this key already; pass a new one", current.display())));
        }
        if old.try_seed().is_none() && self.command.public_key.is_none() && !next.exists() {
            return Err(Failure::usage(format!(
                "an owner holds the key of tenant {tenant}, so none is generated here; pass their new one with --public-key"
            )));
        }
        let (accepted, _) = self.settings().await?;
        if accepted.len() >= MAX_KEYS && !next.exists() {
            let why =
                format!("tenant {tenant} has the maximum of {MAX_KEYS} keys; remove one that is not in use first");
            return Err(Failure::new(REFUSED, why));
        }
        if self.command.change.plan {
            let text = format!(
                "Would add a new key to tenant {tenant}, and write it to {}. Nothing was changed.",
                current.display()
            );
            return self.show("planned", old.public(), None, &[], &text);
        }
        if let Some(key) = self.command.public_key {
            // The clouds have refused an earlier try's public key, or never got it, so nothing is lost with its file.
            let is_unused = |it: SigningKey| it.try_seed().is_none() && !accepted.contains(&it.public());
            if read_signing_key(next).is_ok_and(|it| it.public() != key && is_unused(it)) {
                std::fs::remove_file(next).map_err(|error| unwritable(next, &error))?;
            }
            record_owners_key(next, key)?;
        }
        let new = read_or_make_key(next)?.public();
        let behind = self.change_keys(|keys| keys.extend((!keys.contains(&new)).then_some(new))).await?;
        let old_file = std::fs::read(current).map_err(|error| unwritable(current, &error))?;
        files::replace(previous, &old_file, Readers::Owner).map_err(|error| unwritable(previous, &error))?;
        std::fs::rename(next, current).map_err(|error| unwritable(current, &error))?;
        let accepts = match accepted.contains(&old.public()) {
            true => "both keys",
            false => "the new key; the old one was not among its keys",
        };
        let text = format!(
            "Tenant {tenant} accepts {accepts}. Copy {} to every program that signs with the old one, then run:\n\n  {finish}",
            if self.command.public_key.is_some() {
                "the owner's key file".into()
            } else {
                current.display().to_string()
            }
        );
        self.show("overlap", old.public(), Some(new), &behind, &text)
    }

    async fn finish(&self) -> Result<(), Failure> {
        let Self { cluster, tenant, next, current, previous, .. } = self;
        if !previous.exists() || next.exists() {
            let begin = cluster.globals.suggest(&self.command.tenant, Command::new("tercet rotate tenant-key"));
            return Err(Failure::new(
                REFUSED,
                format!("no key of tenant {tenant} was replaced here; run `{begin}` first"),
            ));
        }
        let (old, new) = (read_signing_key(previous)?.public(), read_signing_key(current)?.public());
        let (accepted, confirm) = self.settings().await?;
        if old == new || !accepted.contains(&new) {
            let why = format!("{} is not a new key that the clouds accept, so the old key stays", current.display());
            return Err(Failure::new(REFUSED, why));
        }
        let others =
            BTreeSet::from_iter(accepted.iter().filter(|key| ![old, new].contains(key)).map(ToString::to_string));
        if !self.command.force {
            // Wait until running programs have reloaded the key file.
            tokio::time::sleep(2 * KEY_FILE_INTERVAL).await;
            if confirm == Confirm::Auto {
                self.wait_for_pending().await?;
            }
        }
        if self.command.change.plan {
            return self.show(
                "planned",
                old,
                Some(new),
                &[],
                &format!("Would remove key {old} from tenant {tenant}. Nothing was changed."),
            );
        }
        let behind = self.change_keys(|keys| keys.retain(|key| *key != old)).await?;
        std::fs::remove_file(previous).map_err(|error| unwritable(previous, &error))?;
        let mut text = format!("Tenant {tenant} no longer accepts its old key.");
        text.extend(behind.iter().map(|cloud| format!(" Cloud {cloud} accepts it until that cloud has caught up.")));
        // List the other accepted keys, because after a restore one of them may be a key that an earlier rotation
        // removed.
        if !others.is_empty() {
            text += &format!(" Besides the new key {new}, it still accepts:\n");
            text.extend(others.iter().map(|key| format!("\n  {key}")));
            text += "\n\nTo remove one, declare the tenant's `keys` without it.";
        }
        self.show("finished", old, Some(new), &behind, &text)
    }

    /// The tenant's keys and its way of confirming, from a quorum of clouds.
    async fn settings(&self) -> Result<(Vec<PublicKey>, Confirm), Failure> {
        let tenant = &self.tenant;
        let read = |cloud: OneCloud| async move { Ok(cloud.tenant(tenant).await?.map(|it| (it.keys, it.confirm))) };
        Ok(self.cluster.client.quorum(&format!("the keys of tenant {tenant}"), read).await?.into_inner())
    }

    /// Waits for the events that are PENDING now to reach a quorum. Other clouds refuse an event signed by a removed
    /// key unless a quorum has voted for it. Later events have the new key. One cloud alone only causes a warning.
    async fn wait_for_pending(&self) -> Result<(), Failure> {
        let Cluster { globals, client, .. } = &self.cluster;
        let mut done = Vec::new();
        let take = |cloud, reply: Reply<()>| {
            done.extend(reply.is_ok().then_some(cloud));
            client.is_quorum(&done).then_some(LAST_CLOUD)
        };
        let waits = client.gather_for(|cloud| self.until_final(client.only(&cloud)), take);
        let _ = timeout(globals.timeout.unwrap_or(DEFAULT_TIMEOUT), waits).await;
        let Some(cloud) = client.clouds().iter().map(|it| &it.name).find(|it| !done.contains(it)) else {
            return Ok(());
        };
        let list = Command::new("tercet event list --level pending").option("--cloud", cloud);
        let list = globals.suggest(&self.command.tenant, list);
        if !client.is_quorum(&done) {
            let why =
                format!("events that the old key may have signed are still PENDING; see `{list}`, or pass --force");
            return Err(Failure::new(REFUSED, why));
        }
        globals.warn(format!(
            "cloud {cloud} may hold PENDING events of the old key, which must be sent again; see `{list}`"
        ));
        Ok(())
    }

    /// Returns once the cloud says that none of the events that are PENDING there now is PENDING any more.
    async fn until_final(&self, cloud: OneCloud) -> Reply<()> {
        let pending = |cloud: OneCloud, after, limit| async move {
            let page = cloud.list(&self.tenant, after, limit, Some(Level::Pending)).await?;
            Ok(page.map(|(_, page)| (page.events.iter().filter_map(|event| event["seq"].as_u64()).max(), page.next)))
        };
        let pages = cloud.pages(|cloud, after| pending(cloud, after, MAX_PAGE), |page| page.1).await?;
        let newest = pages.map(|pages| pages.iter().filter_map(|page| page.0).max());
        loop {
            let both = pending(cloud.clone(), None, 1).await?.zip(newest.clone());
            let is_final = |((oldest, _), newest): ((Option<u64>, _), _)| oldest.is_none() || oldest > newest;
            if let Ok(done) = both.try_map(|both| is_final(both).then_some(()).ok_or(())) {
                return Ok(done);
            }
            tokio::time::sleep(POLL).await;
        }
    }

    /// Changes the tenant's keys in the register, or at each cloud if the tenant is not declared. It also updates the
    /// tenant's local file. A quorum of clouds is enough; it returns the others, and says how they catch up.
    async fn change_keys(&self, change: impl Fn(&mut Vec<PublicKey>)) -> Result<Vec<CloudId>, Failure> {
        let Self { cluster, tenant, command, .. } = self;
        let (id, description) = (ObjectId::new(TENANT, tenant.as_str()), described(&cluster.context, tenant)?);
        let behind = |told: &Told| Vec::from_iter(told.failed.iter().map(|(cloud, _)| cloud.clone()));
        let behind = if cluster.spec(&id).await?.is_some() {
            let steps = async || {
                let there = cluster.object(&id).await?;
                let mut spec = spec_of(there.as_deref()).unwrap_or_default();
                let mut keys = serde_json::from_value(spec.remove("keys").unwrap_or_default()).unwrap_or_default();
                change(&mut keys);
                put(id.clone(), [("keys".to_owned(), json!(keys))].into_iter().collect(), there, &[])
            };
            let author = command.change.account.author(&cluster.context)?;
            behind(&cluster.make(&author, &command.change.why()?, &id, steps).await?.told)
        } else {
            // Every cloud gets the same list, so that one which missed an earlier step catches up.
            let (mut keys, _) = self.settings().await?;
            change(&mut keys);
            let set = async |cloud: &CloudId| {
                cluster.client.only(cloud).change_tenant_keys(tenant, |held| held.clone_from(&keys)).await
            };
            let told = everywhere::tell(&cluster.client, set).await;
            let behind = behind(&told);
            if !cluster.client.is_quorum(&told.done) {
                return told.sum_up().map(|()| behind);
            }
            let advice = match description {
                Some(_) => {
                    cluster.globals.advice(format!("run `{}`", Command::new("tercet tenant create").arg(tenant)))
                }
                None => "rotate the key again".to_owned(),
            };
            for (cloud, why) in told.reasons() {
                cluster
                    .globals
                    .warn(format!("cloud {cloud} keeps its former keys ({why}); {advice} once it is reachable"));
            }
            behind
        };
        if let Some(mut description) = description {
            change(&mut description.keys);
            describe_again(&cluster.context, &description)?;
        }
        Ok(behind)
    }

    fn show(
        &self,
        state: &str,
        old: PublicKey,
        new: Option<PublicKey>,
        behind: &[CloudId],
        text: &str,
    ) -> Result<(), Failure> {
        if self.cluster.globals.is_json() {
            let file = self.current.to_string_lossy();
            return output::json(
                &json!({ "tenant": self.tenant, "state": state, "oldKey": old, "newKey": new, "file": file, "behind": behind }),
            );
        }
        output::print(text)
    }
}

fn unwritable(path: &Path, error: &std::io::Error) -> Failure {
    Failure::new(OTHER, format!("cannot change {}: {error}; correct that and run the command again", path.display()))
}
