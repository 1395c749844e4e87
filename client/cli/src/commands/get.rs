//! `tercet get`.

use crate::declared::kinds::{kind_of, written};
use crate::declared::plan::spec_of;
use crate::declared::{Cluster, never_declared};
use crate::exit::Failure;
use crate::output;
use crate::session::Globals;
use clap::Args;
use tercet::Agreed;
use tercet::plan::flat;
use tercet_api::objects::{Object, Objects};

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet get
  tercet get tenants
  tercet get account ann
  tercet get role shop/primary -o json > primary.json

The output of -o json can be edited and passed to `tercet apply`. With --restore, it undoes later changes.")]
pub struct Get {
    /// tenant, account, role, agent, administrators, ... [default: all kinds]
    #[arg(value_name = "KIND")]
    kind: Option<String>,
    /// Show only the object of this name
    #[arg(value_name = "NAME")]
    name: Option<String>,
    /// Include deleted objects
    #[arg(long, conflicts_with = "name")]
    deleted: bool,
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
    if globals.is_json() {
        return found.show(globals, table);
    }
    let table = found.text(globals, table);
    if table.is_empty() {
        let mistyped = kind.as_deref().and_then(|kind| tercet_api::kinds::known(kind).err());
        let advice = mistyped.unwrap_or_else(|| "see `tercet apply --help`".into());
        let kind = kind.map_or_else(String::new, |kind| format!(" as {kind}"));
        tercet::tell!("nothing is declared{kind}, or you may not see it; {advice}");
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
