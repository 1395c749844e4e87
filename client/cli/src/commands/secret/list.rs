//! `tercet secret list`.

use crate::commands::service::rollout;
use crate::exit::Failure;
use crate::output;
use crate::session::Globals;
use clap::Args;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use tercet_api::objects::Object;
use tercet_core::ids::TenantId;
use tercet_core::secrets::SECRET;
use tercet_core::services::ServiceDefinition;
use tercet_core::services::kind::{ROLLOUT, SERVICE};

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet secret list
  tercet secret list --tenant shop -o json")]
pub struct List {
    /// Only this tenant's secrets [default: those of all tenants that you may read]
    #[arg(long, value_name = "NAME")]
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
    let running = running(&client.objects(&route, Some(ROLLOUT), false).await?.objects);
    let outdated_in = |secret: &Object| -> BTreeSet<&str> {
        let versions = running.get(&secret.name).into_iter().flatten();
        versions.filter(|(_, version)| *version < secret.version).map(|(service, _)| service.as_str()).collect()
    };
    if globals.is_json() {
        let shown = secrets.iter().map(
            |it| json!({ "name": it.name, "version": it.version, "time": it.time, "by": it.by, "usedBy": used_by(it), "outdatedIn": outdated_in(it), "whole": is_whole(it) }),
        );
        return output::json(&json!({ "secrets": shown.collect::<Vec<_>>() }));
    }
    let rows = secrets.iter().map(|it| {
        let by = it.by.as_ref().map_or("root keys".into(), ToString::to_string);
        let stored = if is_whole(it) { "whole" } else { "shared" };
        let outdated = outdated_in(it);
        let current = used_by(it).into_iter().filter(|service| !outdated.contains(service.as_str()));
        let users: Vec<String> =
            current.chain(outdated.iter().map(|it| format!("{it} (runs an older value)"))).collect();
        vec![it.name.clone(), it.version.to_string(), stored.into(), it.time.to_rfc3339(), by, users.join(", ")]
    });
    output::print(&output::table(&["secret", "version", "stored", "set", "by", "used by"], rows))
}

fn is_whole(secret: &Object) -> bool {
    secret.spec.as_ref().is_some_and(|spec| spec.get("shares").is_none())
}

/// For each secret, the services whose replicas have it, with its version there.
fn running(rollouts: &[Object]) -> BTreeMap<String, BTreeSet<(String, u64)>> {
    let mut running = BTreeMap::<String, BTreeSet<_>>::new();
    for (service, spec) in rollouts.iter().filter_map(|it| Some((&it.name, rollout::spec(it)?))) {
        let tenant = service.split('/').next().unwrap_or_default();
        for (name, version) in spec.replicas.values().flat_map(|replica| &replica.revision.secrets) {
            running.entry(format!("{tenant}/{name}")).or_default().insert((service.clone(), *version));
        }
    }
    running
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
