//! `tercet rotate tenant-key`: adds a new signing key to a tenant, and later removes the one that it replaced.
//!
//! The new key waits in `NAME.key.next` until every cloud accepts it, and the old one stays in `NAME.key.previous` until it is removed.
//! The files say how far a rotation is, so an interrupted command can be repeated.

use crate::declared::kinds::TENANT;
use crate::declared::one::put;
use crate::declared::plan::spec_of;
use crate::declared::{ChangeArgs, Cluster};
use crate::everywhere;
use crate::exit::{Failure, OTHER, REFUSED};
use crate::output;
use crate::session::{DEFAULT_TIMEOUT, Globals, TenantArgs};
use serde_json::json;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use tercet::client::Route;
use tercet::context::read_signing_key;
use tercet::files::{self, Readers};
use tercet::sign::KEY_FILE_INTERVAL;
use tercet::tenants::{describe_again, described, read_or_make_key};
use tercet_core::declared::ObjectId;
use tercet_core::events::Level;
use tercet_core::ids::TenantId;
use tercet_core::signature::PublicKey;
use tercet_core::tenants::{Confirm, MAX_KEYS};

const POLL: Duration = Duration::from_millis(200);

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
    let rotation = Rotation { cluster, command, tenant, next, current, previous };
    if command.finish { rotation.finish().await } else { rotation.begin().await }
}

impl Rotation<'_> {
    async fn begin(&self) -> Result<(), Failure> {
        let Self { cluster, tenant, next, current, previous, .. } = self;
        let finish = cluster.globals.command(&self.command.tenant, "rotate tenant-key --finish");
        let Some(old) = cluster.context.signing_key(tenant)? else {
            return Err(Failure::usage(format!("tenant {tenant} is unsigned, so it has no key")));
        };
        if previous.exists() && !next.exists() {
            return Err(Failure::new(
                REFUSED,
                format!("the last rotation of tenant {tenant} is not finished; run `{finish}` first"),
            ));
        }
        let mut accepted = Vec::new();
        for cloud in cluster.client.clouds() {
            let keys = cluster.client.tenant(&cloud.name, tenant).await?.keys;
            accepted.extend_from_slice(&keys);
            if keys.len() >= MAX_KEYS && !next.exists() {
                let why =
                    format!("tenant {tenant} has the maximum of {MAX_KEYS} keys; remove one that is not in use first");
                return Err(Failure::new(REFUSED, why));
            }
        }
        if self.command.change.plan {
            let text = format!(
                "Would add a new key to tenant {tenant}, and write it to {}. Nothing was changed.",
                current.display()
            );
            return self.show("planned", old.public(), None, &text);
        }
        let new = read_or_make_key(next)?.public();
        self.change_keys(|keys| keys.extend((!keys.contains(&new)).then_some(new))).await?;
        let old_file = std::fs::read(current).map_err(|error| unwritable(current, &error))?;
        files::replace(previous, &old_file, Readers::Owner).map_err(|error| unwritable(previous, &error))?;
        std::fs::rename(next, current).map_err(|error| unwritable(current, &error))?;
        let accepts = match accepted.contains(&old.public()) {
            true => "both keys",
            false => "the new key; the old one was not among its keys",
        };
        let text = format!(
            "Tenant {tenant} accepts {accepts}. Copy {} to every program that signs with the old one, then run:\n\n  {finish}",
            current.display()
        );
        self.show("overlap", old.public(), Some(new), &text)
    }

    async fn finish(&self) -> Result<(), Failure> {
        let Self { cluster, tenant, next, current, previous, .. } = self;
        if !previous.exists() || next.exists() {
            let begin = cluster.globals.command(&self.command.tenant, "rotate tenant-key");
            return Err(Failure::new(
                REFUSED,
                format!("no key of tenant {tenant} was replaced here; run `{begin}` first"),
            ));
        }
        let (old, new) = (read_signing_key(previous)?.public(), read_signing_key(current)?.public());
        let (mut is_automatic, mut others) = (true, BTreeSet::new());
        for cloud in cluster.client.clouds() {
            let known = cluster.client.tenant(&cloud.name, tenant).await?;
            is_automatic &= known.confirm == Confirm::Auto;
            others.extend(known.keys.iter().filter(|key| ![old, new].contains(key)).map(ToString::to_string));
            if old == new || !known.keys.contains(&new) {
                let why = format!(
                    "{} is not a new key that cloud {} accepts, so the old key stays",
                    current.display(),
                    cloud.name
                );
                return Err(Failure::new(REFUSED, why));
            }
        }
        if !self.command.force {
            // Wait until running programs have reloaded the key file.
            tokio::time::sleep(2 * KEY_FILE_INTERVAL).await;
            if is_automatic {
                self.wait_for_pending().await?;
            }
        }
        if self.command.change.plan {
            return self.show(
                "planned",
                old,
                Some(new),
                &format!("Would remove key {old} from tenant {tenant}. Nothing was changed."),
            );
        }
        self.change_keys(|keys| keys.retain(|key| *key != old)).await?;
        std::fs::remove_file(previous).map_err(|error| unwritable(previous, &error))?;
        let mut text = format!("Tenant {tenant} no longer accepts its old key.");
        // List the other accepted keys, because after a restore one of them may be a key that an earlier rotation
        // removed.
        if !others.is_empty() {
            text += &format!(" Besides the new key {new}, it still accepts:\n");
            text.extend(others.iter().map(|key| format!("\n  {key}")));
            text += "\n\nTo remove one, declare the tenant's `keys` without it.";
        }
        self.show("finished", old, Some(new), &text)
    }

    /// Waits for the events that are PENDING now to reach a quorum. Other clouds refuse an event signed by a removed
    /// key unless a quorum has voted for it. Later events have the new key.
    async fn wait_for_pending(&self) -> Result<(), Failure> {
        let deadline = Instant::now() + self.cluster.globals.timeout.unwrap_or(DEFAULT_TIMEOUT);
        for cloud in self.cluster.client.clouds() {
            let route = Route::Only(cloud.name.clone());
            let pending = async |after, limit| {
                let (_, page) =
                    self.cluster.client.list(&route, &self.tenant, after, limit, Some(Level::Pending)).await?;
                Ok::<_, Failure>((
                    page.events.iter().filter_map(|event| event["seq"].as_u64()).collect::<Vec<_>>(),
                    page.next,
                ))
            };
            let (mut newest, mut after) = (None, None);
            loop {
                let (page, next) = pending(after, tercet::events::MAX_PAGE).await?;
                (newest, after) = (page.last().copied().or(newest), next);
                if next.is_none() || Instant::now() >= deadline {
                    break;
                }
            }
            while pending(None, 1).await?.0.first().is_some_and(|oldest| Some(*oldest) <= newest) {
                if Instant::now() >= deadline {
                    let list = format!("event list --level pending --cloud {}", cloud.name);
                    let list = self.cluster.globals.command(&self.command.tenant, &list);
                    let why = format!(
                        "events that the old key may have signed are still PENDING; see `{list}`, or pass --force"
                    );
                    return Err(Failure::new(REFUSED, why));
                }
                tokio::time::sleep(POLL).await;
            }
        }
        Ok(())
    }

    /// Changes the tenant's keys in the register, or at each cloud if the tenant is not declared. It also updates the
    /// tenant's local file.
    async fn change_keys(&self, change: impl Fn(&mut Vec<PublicKey>)) -> Result<(), Failure> {
        let Self { cluster, tenant, command, .. } = self;
        let id = ObjectId::new(TENANT, tenant.as_str());
        let told = if cluster.spec(&id).await?.is_some() {
            let steps = async || {
                let there = cluster.object(&id).await?;
                let mut spec = spec_of(there.as_deref()).unwrap_or_default();
                let mut keys = serde_json::from_value(spec.remove("keys").unwrap_or_default()).unwrap_or_default();
                change(&mut keys);
                put(id.clone(), [("keys".to_owned(), json!(keys))].into_iter().collect(), there, &[])
            };
            let author = command.change.account.author(&cluster.context)?;
            cluster.make(&author, &command.change.why()?, &id, steps).await?.told
        } else {
            everywhere::tell(&cluster.client, async |cloud| {
                cluster.client.change_tenant_keys(cloud, tenant, &change).await
            })
            .await
        };
        told.sum_up()?;
        if let Some(mut description) = described(&cluster.context, tenant)? {
            change(&mut description.keys);
            describe_again(&cluster.context, &description)?;
        }
        Ok(())
    }

    fn show(&self, state: &str, old: PublicKey, new: Option<PublicKey>, text: &str) -> Result<(), Failure> {
        if self.cluster.globals.is_json() {
            let file = self.current.to_string_lossy();
            return output::json(
                &json!({ "tenant": self.tenant, "state": state, "oldKey": old, "newKey": new, "file": file }),
            );
        }
        output::print(text)
    }
}

fn unwritable(path: &Path, error: &std::io::Error) -> Failure {
    Failure::new(OTHER, format!("cannot change {}: {error}; correct that and run the command again", path.display()))
}
