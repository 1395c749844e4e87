//! `tercet tenant create`.

use super::declare;
use clap::Args;
use serde_json::json;
use std::collections::BTreeMap;
use tercet::client::Client;
use tercet::context::Context;
use tercet::tenants::{DEFAULT_MAX_PENDING, NewTenant, read_or_make_key};
use tercet_cli_apply::declared::kinds::TENANT;
use tercet_cli_apply::declared::{AccountArgs, Cluster};
use tercet_cli_kit::everywhere::{self, Told};
use tercet_cli_kit::exit::{Failure, REFUSED, USAGE};
use tercet_cli_kit::keys::record_owners_key;
use tercet_cli_kit::output;
use tercet_cli_kit::session::Globals;
use tercet_core::declared::ObjectId;
use tercet_core::ids::{CloudId, TenantId};
use tercet_core::quote::Command;
use tercet_core::signature::PublicKey;
use tercet_core::tenants::{Confirm, Tenant};

const ONE_ACCOUNT_SUFFICES: &str = "note: one operator's account can submit an event and confirm it at every cloud. For confirmations \
    by different parties, create a tenant with --confirmers";

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet tenant create shop
  tercet tenant create payments --confirmers
  tercet tenant create notes --manual
  tercet tenant create sensors --unsigned --max-pending 500000
  tercet tenant create shop --new-key
  tercet tenant create shop --public-key shop.pub

The key and the settings are written to tenants/NAME.key and tenants/NAME.json next to the context. The command is idempotent and reuses \
these files. If the key is lost, it adds a new one; if both files are lost, use --new-key. A different --max-pending updates an existing \
tenant. The tenant is declared as with `tercet apply`, so the command needs an account key.")]
pub struct Create {
    /// The tenant's name
    #[arg(value_name = "NAME")]
    pub name: TenantId,
    /// Each cloud votes on an event only when an operator confirms it. One account can do that at all clouds, also for its own events
    #[arg(long)]
    pub manual: bool,
    /// Like --manual, but only named accounts confirm, each at one cloud. `tercet account create` adds one with --confirms. This never changes
    #[arg(long, conflicts_with = "unsigned")]
    pub confirmers: bool,
    /// Accept events without signatures: any one cloud can then take or block this tenant's ids
    #[arg(long)]
    pub unsigned: bool,
    /// How many events may wait for FINAL in one cloud [default: 100000, or the current value]
    #[arg(long, value_name = "N")]
    pub max_pending: Option<u64>,
    /// Add a new key to an existing tenant whose files are lost, and change nothing else
    #[arg(long, conflicts_with_all = ["manual", "confirmers", "unsigned", "max_pending"])]
    pub new_key: bool,
    /// The key that the tenant's owner has made: its hexadecimal digits, or a file in PEM, DER or OpenSSH form
    #[arg(long, value_name = "KEY", value_parser = tercet_keys::public_key::from_argument, conflicts_with = "unsigned")]
    pub public_key: Option<PublicKey>,
    #[command(flatten)]
    pub account: AccountArgs,
}

pub async fn run(globals: &Globals, command: Create) -> Result<(), Failure> {
    let cluster = Cluster::of(globals)?;
    let Some(key) = command.public_key else { return create(globals, &cluster, &command).await };

    // The public half takes the place of the key file, so that no later command generates a key in the belief that it was lost.
    let (path, _) = cluster.context.tenant_files(&command.name);
    let is_new = record_owners_key(&path, key).map_err(|failure| {
        let rotate = Command::new("tercet rotate tenant-key").option("--tenant", &command.name);
        Failure::new(
            failure.code,
            format!("{}; to replace a tenant's key, pass --public-key to `{rotate}`", failure.message),
        )
    })?;

    let done = create(globals, &cluster, &command).await;
    if is_new && done.as_ref().is_err_and(|failure| [USAGE, REFUSED].contains(&failure.code)) {
        let _ = std::fs::remove_file(path);
    }
    done
}

async fn create(globals: &Globals, cluster: &Cluster<'_>, command: &Create) -> Result<(), Failure> {
    // A stored tenant that is not declared, and whose secret is lost, can only get a key at each cloud.
    if command.new_key && cluster.object(&ObjectId::new(TENANT, command.name.as_str())).await?.is_none() {
        return add_key(globals, &cluster.context, &cluster.client, &command.name).await;
    }
    declare::run(cluster, &cluster.declarer(&command.account).await?, command).await
}

/// Builds the tenant that the command asks for, and keeps the settings in its existing local file.
pub fn wanted(command: &Create, known: Option<&Tenant>) -> NewTenant {
    let is_manual = command.manual || command.confirmers || known.is_some_and(|known| known.confirm == Confirm::Manual);
    NewTenant {
        id: command.name.clone(),
        confirm: if is_manual { Confirm::Manual } else { Confirm::Auto },
        unsigned: command.unsigned || known.is_some_and(|known| known.unsigned),
        max_pending: command.max_pending.unwrap_or(DEFAULT_MAX_PENDING),
    }
}

pub fn show(
    globals: &Globals,
    context: &Context,
    tenant: &Tenant,
    has_confirmers: bool,
    told: &Told,
) -> Result<(), Failure> {
    if has_confirmers {
        let add = Command::new("tercet account create NAME").option("--confirms", format!("{}/CLOUD", tenant.id));
        globals.tell(&format!(
            "only confirmers decide its events; add one for each cloud with `{add} --context-out FILE`"
        ));
    } else if tenant.confirm == Confirm::Manual {
        globals.tell(ONE_ACCOUNT_SUFFICES);
    }
    if tenant.unsigned {
        tercet::tell!("warning: events of this tenant are not signed, so any one cloud can take or block its ids");
    }
    let clouds = states(told);
    if globals.is_json() {
        return output::json(&json!({ "tenant": tenant.id, "confirm": tenant.confirm, "unsigned": tenant.unsigned,
            "maxPending": tenant.max_pending, "keys": tenant.keys, "confirmers": has_confirmers, "clouds": clouds }));
    }
    let (key, _) = context.tenant_files(&tenant.id);
    let key = if tenant.unsigned { "none (unsigned)".into() } else { key.display().to_string() };
    let confirm = format!("{:?}{}", tenant.confirm, if has_confirmers { ", by confirmers" } else { "" }).to_lowercase();
    let mut rows = vec![("tenant", tenant.id.to_string()), ("confirm", confirm)];
    rows.extend([("key", key), ("max pending", tenant.max_pending.to_string())]);
    rows.extend(clouds.iter().map(|(cloud, state)| (cloud.as_str(), state.clone())));
    output::print(&output::fields(&rows))
}

async fn add_key(globals: &Globals, context: &Context, client: &Client, tenant: &TenantId) -> Result<(), Failure> {
    let (path, description) = context.tenant_files(tenant);
    has_no_description(context, tenant)?;
    let key = read_or_make_key(&path)?.public();
    let told = everywhere::tell(client, async |cloud| client.only(cloud).add_tenant_key(tenant, key).await).await;
    show_key(globals, context, tenant, key, &told)?;
    tercet::tell!(
        "no local file holds the tenant's secret. A renewed cloud needs it, so look for a copy of {} where the tenant was created",
        description.display()
    );
    told.sum_up()
}

/// Fails if the tenant's local description exists. `--new-key` is only for a user who has lost both that file and the
/// key.
pub fn has_no_description(context: &Context, tenant: &TenantId) -> Result<(), Failure> {
    let (_, description) = context.tenant_files(tenant);
    if !description.exists() {
        return Ok(());
    }
    let here = description.display();
    let create = Command::new("tercet tenant create").arg(tenant);
    Err(Failure::usage(format!("{here} exists: run `{create}`, which makes a lost key again")))
}

pub fn show_key(
    globals: &Globals,
    context: &Context,
    tenant: &TenantId,
    key: PublicKey,
    told: &Told,
) -> Result<(), Failure> {
    let clouds = states(told);
    if globals.is_json() {
        return output::json(&json!({ "tenant": tenant, "keys": [key], "clouds": clouds }));
    }
    let (path, _) = context.tenant_files(tenant);
    let mut rows = vec![("tenant", tenant.to_string()), ("key", path.display().to_string())];
    rows.extend(clouds.iter().map(|(cloud, state)| (cloud.as_str(), state.clone())));
    output::print(&output::fields(&rows))
}

/// Returns each cloud's result as text.
fn states(told: &Told) -> BTreeMap<&CloudId, String> {
    told.done.iter().map(|cloud| (cloud, "ok".to_owned())).chain(told.reasons()).collect()
}
