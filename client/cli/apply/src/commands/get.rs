//! `tercet get`.

use crate::declared::kinds::{kind_of, written};
use crate::declared::{Cluster, never_declared};
use clap::Args;
use tercet::Agreed;
use tercet::plan::flat;
use tercet::plan::spec_of;
use tercet_api::objects::{Object, Objects};
use tercet_cli_kit::exit::Failure;
use tercet_cli_kit::output;
use tercet_cli_kit::session::Globals;
use tercet_core::ids::TenantId;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet get
  tercet get tenants
  tercet get account ann
  tercet get queues --tenant shop
  tercet get role shop/primary -o json > primary.json

The output of -o json can be edited and passed to `tercet apply`. With --restore, it undoes later changes.")]
pub struct Get {
    /// tenant, account, role, agent, administrators, ... [default: all kinds]
    #[arg(value_name = "KIND")]
    kind: Option<String>,
    /// Show only the object of this name
    #[arg(value_name = "OBJECT")]
    name: Option<String>,
    /// Include deleted objects
    #[arg(long, conflicts_with = "name")]
    deleted: bool,
    /// The tenant of the name; without a name, list only this tenant's objects
    #[arg(long, value_name = "NAME")]
    tenant: Option<TenantId>,
}

pub async fn run(globals: &Globals, command: &Get) -> Result<(), Failure> {
    let cluster = Cluster::of(globals)?;
    let client = &cluster.client;
    if let (Some(kind), Some(name)) = (&command.kind, &command.name) {
        let id = cluster.id(kind, Some(name))?;
        let agreed = async { Ok(client.agreed_object(&id).await?.map(Agreed::into_inner)) };
        let object = cluster.read(agreed, async |cloud| cloud.object(&id).await).await?;
        return object.try_map(|object| object.ok_or_else(|| never_declared(&id)))?.show(globals, one);
    }
    let (kind, deleted) = (command.kind.as_deref().map(kind_of), command.deleted);
    let agreed = async {
        let height = *client.agreed_height().await?;
        let objects = client.agreed_list(kind.as_deref(), deleted).await?;
        Ok(Objects { objects: objects.into_iter().map(Agreed::into_inner).collect(), height, next: None })
    };
    let found = cluster.read(agreed, async |cloud| cloud.objects(kind.as_deref(), deleted).await).await?;
    let found = found.try_map(|mut found| {
        // The clouds may have kinds that are newer than this program, so only an empty list shows a mistake.
        if let Some(kind) = kind.as_deref().filter(|_| found.objects.is_empty()) {
            tercet_api::kinds::known(kind)?;
        }
        if let Some(start) = command.tenant.as_ref().map(|tenant| format!("{tenant}/")) {
            found.objects.retain(|object| object.name.starts_with(&start));
        }
        Ok(found)
    })?;
    if globals.is_json() {
        return found.show(globals, table);
    }
    let table = found.text(globals, table);
    if table.is_empty() {
        let kind = kind.map_or_else(String::new, |kind| format!(" as {kind}"));
        let tenant = command.tenant.as_ref().map_or_else(String::new, |tenant| format!(" in tenant {tenant}"));
        tercet::tell!("nothing is declared{kind}{tenant}, or you may not see it; see `tercet apply --help`");
        return Ok(());
    }
    output::print(&table)
}

/// Empty if there are no objects.
fn table(found: &Objects) -> String {
    if found.objects.is_empty() {
        return String::new();
    }
    let rows = found.objects.iter().map(|object| {
        let name = if object.spec.is_some() { object.name.clone() } else { format!("{} (deleted)", object.name) };
        vec![object.kind.clone(), name, object.version.to_string(), object.time.to_rfc3339(), by(object), why(object)]
    });
    output::table(&["kind", "name", "version", "changed", "by", "why"], rows)
}

pub fn by(object: &Object) -> String {
    object.by.as_ref().map_or_else(|| "root keys".into(), ToString::to_string)
}

pub fn why(object: &Object) -> String {
    object.why.clone().unwrap_or_else(|| "-".into())
}

fn one(object: &Object) -> String {
    let mut rows = vec![(object.kind.clone(), object.name.clone()), ("version".into(), object.version.to_string())];
    let verb = if object.spec.is_some() { "changed" } else { "deleted" };
    rows.push((verb.into(), format!("{} by {}", object.time.to_rfc3339(), by(object))));
    rows.extend(object.why.clone().map(|why| ("why".into(), why)));
    let spec = spec_of(Some(object)).unwrap_or_default();
    rows.extend(flat(&spec).iter().map(|(name, value)| written(&object.kind, name, value)));
    let rows: Vec<(&str, String)> = rows.iter().map(|(name, value)| (name.as_str(), value.clone())).collect();
    output::fields(&rows)
}
