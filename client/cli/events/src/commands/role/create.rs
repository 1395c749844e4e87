//! `tercet role create`.

use super::{Views, Which, control};
use clap::Args;
use serde_json::json;
use std::time::Duration;
use tercet::objects::Author;
use tercet_cli_apply::declared::Cluster;
use tercet_cli_apply::declared::kinds::ROLE;
use tercet_cli_apply::declared::one::put;
use tercet_cli_kit::exit::{Failure, REFUSED};
use tercet_cli_kit::output;
use tercet_cli_kit::session::{Globals, parse_duration};
use tercet_core::declared::ObjectId;
use tercet_core::ids::{CloudId, HolderId};
use tercet_core::leases::{MAX_DURATION_MS, MIN_DURATION_MS, Scope, Spec};

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet role create primary --scope global --lease 3s
  tercet role create nightly --lease 30s
  tercet role create vault-unsealer --scope strict --lease 10s
  tercet role create gcp-cron --scope cloud --cloud gcp --lease 5s
  tercet role create primary --lease 3s --plan

Scopes: `global` needs the votes of 2 of 3 clouds and survives the loss of one. A Byzantine cloud can cause two holders at \
once, and their grants then prove its fault. `strict` needs all three clouds; use it for actions that must never happen \
twice. `cloud` is granted by one cloud alone.

Scope and lease cannot be changed later. Running the command again changes only the preferred holder, if you name one. It \
declares the role, as `tercet apply` does.")]
pub struct Create {
    /// global, strict, cloud:NAME, or cloud for the one that --cloud names [default: global, or the current value]
    #[arg(long, value_name = "SCOPE")]
    scope: Option<String>,
    /// How long a holder may act without renewing, from 200ms to 10m [default: 3s, or the current value]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    lease: Option<Duration>,
    /// The candidate that gets the first chance when the role is free
    #[arg(long, value_name = "ID", value_parser = tercet::leases::candidate_name)]
    preferred: Option<HolderId>,
    #[command(flatten)]
    which: Which,
}

/// The default lease duration of a new role.
const LEASE: Duration = Duration::from_secs(3);

pub async fn run(globals: &Globals, command: Create) -> Result<(), Failure> {
    let asked = command.which.asked.asked(None)?;
    let cluster = Cluster::of(globals)?;
    let (context, client) = (&cluster.context, &cluster.client);
    let scope = match command.scope.as_deref().unwrap_or("global") {
        "cloud" => Scope::Cloud(globals.required_cloud("`--scope cloud` applies to one cloud")?.clone()),
        text => text.parse()?,
    };
    let mut spec = Spec {
        tenant: command.which.tenant.tenant(context)?,
        lease: command.which.name.clone(),
        scope,
        duration_ms: u32::try_from(command.lease.unwrap_or(LEASE).as_millis()).unwrap_or(u32::MAX),
        preferred: command.preferred.clone(),
        frozen: false,
    };
    let duration = MIN_DURATION_MS..=MAX_DURATION_MS;
    if !duration.contains(&spec.duration_ms) {
        let (least, most) = duration.into_inner();
        return Err(Failure::usage(format!("--lease must be {least} to {most} ms, not {} ms", spec.duration_ms)));
    }
    if let Scope::Cloud(cloud) = &spec.scope
        && !client.clouds().iter().any(|known| known.name == *cloud)
    {
        return Err(Failure::usage(format!("the context names no cloud {cloud}; see `tercet status` for the names")));
    }
    let mut exists = false;
    // An existing role's settings are reused only if two clouds have them, so one cloud cannot spread its own.
    if let Ok(known) = Views::ask(client, &spec.tenant, &spec.lease).await
        && known.expect_two().is_ok()
    {
        exists = true;
        // Repeating the command neither thaws the role nor forgets its preferred holder.
        let known = known.changed(|known| known.preferred = spec.preferred.clone().or(known.preferred.take()))?;
        let is_other = command.scope.is_some() && known.scope != spec.scope
            || command.lease.is_some() && known.duration_ms != spec.duration_ms;
        if is_other {
            let why = format!(
                "role {} exists with scope {} and a lease of {} ms, which never change; create a role with another name",
                spec.lease, known.scope, known.duration_ms
            );
            return Err(Failure::new(REFUSED, why));
        }
        spec = known;
    }
    let clouds: Vec<&CloudId> = client.clouds().iter().map(|cloud| &cloud.name).collect();
    if !command.which.plan {
        let author = cluster.declarer(&command.which.account).await?;
        declare(&cluster, &author, &spec, asked.why.as_deref().unwrap_or_default()).await?;

        if command.preferred.is_some() {
            control(&cluster, &command.which, &spec, true).await?;
        }
    }
    if globals.is_json() {
        return output::json(&json!({
            "role": spec.lease, "tenant": spec.tenant, "scope": spec.scope, "leaseDurationMs": spec.duration_ms,
            "preferredHolder": spec.preferred, "clouds": clouds, "planned": command.which.plan,
        }));
    }
    if !exists && !command.which.plan {
        let lease = Duration::from_millis(spec.duration_ms.into());
        tercet::tell!("the first holder of a new role waits one lease, which is {lease:?}");
    }
    output::print(&output::fields(&[
        (
            if !command.which.plan {
                "role"
            } else if exists {
                "exists"
            } else {
                "would create"
            },
            spec.lease.to_string(),
        ),
        ("tenant", spec.tenant.to_string()),
        ("scope", spec.scope.to_string()),
        ("lease", format!("{} ms", spec.duration_ms)),
        ("preferred", spec.preferred.map_or_else(String::new, |holder| holder.to_string())),
        ("clouds", output::listed(&clouds, ", ")),
    ]))
}

/// Declares the role, and its tenant if needed.
async fn declare(cluster: &Cluster<'_>, author: &Author, spec: &Spec, why: &str) -> Result<(), Failure> {
    let tenant = cluster.tenancy(&spec.tenant).await?;
    let id = ObjectId::new(ROLE, format!("{}/{}", spec.tenant, spec.lease));
    let fields = json!({ "scope": spec.scope, "leaseMs": spec.duration_ms });
    let steps = async || {
        let role = put(id.clone(), fields.as_object().cloned().unwrap_or_default(), cluster.object(&id).await?, &[])?;
        Ok(if role.is_empty() { role } else { [tenant.clone(), role].concat() })
    };
    cluster.make(author, why, &id, steps).await?;
    Ok(())
}
