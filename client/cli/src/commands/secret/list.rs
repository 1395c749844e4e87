//! `tercet secret list`.

use crate::exit::Failure;
use crate::output;
use crate::session::{Globals, parse_tenant};
use clap::Args;
use serde_json::json;
use std::collections::BTreeMap;
use tercet_api::objects::Object;
use tercet_core::ids::TenantId;
use tercet_core::secrets::SECRET;
use tercet_core::services::ServiceDefinition;
use tercet_core::services::kind::SERVICE;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet secret list
  tercet secret list --tenant shop -o json")]
pub struct List {
    /// Only this tenant's secrets [default: those of all tenants that you may read]
    #[arg(long, value_name = "NAME", value_parser = parse_tenant)]
    tenant: Option<TenantId>,
}

pub async fn run(globals: &Globals, command: &List) -> Result<(), Failure> {
    let ((_, client), route) = (globals.asking()?, globals.reading());
    let mut secrets = client.objects(&route, Some(SECRET), false).await?.objects;
    if let Some(tenant) = &command.tenant {
        secrets.retain(|secret| secret.name.starts_with(&format!("{tenant}/")));
    }
    let users = users(client.objects(&route, Some(SERVICE), false).await?.objects);
    let used_by = |secret: &Object| users.get(&secret.name).cloned().unwrap_or_default();
    if globals.is_json() {
        let shown = secrets.iter().map(
            |it| json!({ "name": it.name, "version": it.version, "time": it.time, "by": it.by, "usedBy": used_by(it), "whole": is_whole(it) }),
        );
        return output::json(&json!({ "secrets": shown.collect::<Vec<_>>() }));
    }
    let rows = secrets.iter().map(|it| {
        let by = it.by.as_ref().map_or("root keys".into(), ToString::to_string);
        let stored = if is_whole(it) { "whole" } else { "shared" };
        vec![it.name.clone(), it.version.to_string(), stored.into(), it.time.to_rfc3339(), by, used_by(it).join(", ")]
    });
    output::print(&output::table(&["secret", "version", "stored", "set", "by", "used by"], rows))
}

fn is_whole(secret: &Object) -> bool {
    secret.spec.as_ref().is_some_and(|spec| spec.get("shares").is_none())
}

/// The services that name each secret.
fn users(services: Vec<Object>) -> BTreeMap<String, Vec<String>> {
    let mut users: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for service in services {
        let definition = service.spec.and_then(|spec| serde_json::from_value::<ServiceDefinition>(spec).ok());
        let tenant = service.name.split('/').next().unwrap_or_default();
        for name in definition.iter().flat_map(ServiceDefinition::secret_names) {
            users.entry(format!("{tenant}/{name}")).or_default().push(service.name.clone());
        }
    }
    users
}
