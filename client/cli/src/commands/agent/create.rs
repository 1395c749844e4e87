//! `tercet agent create`.

use crate::commands::role::parse_holder;
use crate::declared::kinds::AGENT;
use crate::declared::one::put;
use crate::declared::{AccountArgs, Cluster};
use crate::everywhere;
use crate::exit::{Failure, REFUSED};
use crate::output;
use crate::session::{Globals, TenantArgs, parse_duration};
use clap::Args;
use serde_json::json;
use std::time::Duration;
use tercet::agent::AgentKey;
use tercet::objects::Author;
use tercet_core::agents::Agent;
use tercet_core::declared::ObjectId;
use tercet_core::ids::{HolderId, TenantId};
use tercet_core::register::change::secret_content;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet agent create web-gcp
  tercet agent create web-aws --weight 5 --stale 30s
  tercet agent create observer --witness
  tercet agent create web-gcp --plan
  tercet agent create web-gcp --add-key

The secret is written to agents/ID.json next to the context, or to agents/TENANT/ID.json if another tenant's agent has that \
file. The signing key is written beside it, to ID.key; the agent needs both. Running the command again keeps the key and updates the options. It declares the agent, as `tercet apply` does. Without \
an account key it registers the agent on each cloud separately; run it again if a cloud was unreachable.")]
pub struct Create {
    /// The agent's id
    #[arg(value_name = "ID", value_parser = parse_holder)]
    id: HolderId,
    /// Election priority: among candidates with the same epoch, the highest weight leads
    #[arg(long, value_name = "N", default_value_t = 1)]
    weight: u32,
    /// Send reports, but never lead
    #[arg(long)]
    witness: bool,
    /// Time without a report after which the agent is stale and not a candidate, such as 20s or 5m
    #[arg(long, value_name = "DURATION", default_value = "20s", value_parser = parse_duration)]
    stale: Duration,
    /// Give an existing agent, or a device's agent, a signing key, and change nothing else. A device counts as dead until it has the file
    #[arg(long, conflicts_with_all = ["weight", "witness", "stale"])]
    add_key: bool,
    /// Show what would be done, and change nothing
    #[arg(long)]
    plan: bool,
    #[command(flatten)]
    tenant: TenantArgs,
    #[command(flatten)]
    account: AccountArgs,
}

pub async fn run(globals: &Globals, command: Create) -> Result<(), Failure> {
    let cluster = Cluster::of(globals)?;
    let (context, client) = (&cluster.context, &cluster.client);
    let tenant = command.tenant.tenant(context)?;
    if command.add_key {
        return add_key(globals, &cluster, &command, &tenant).await;
    }
    let mut done = Ok(());
    let is_declared = !command.plan
        && match cluster.declarer(&command.account).await? {
            Some(author) => declare(&cluster, &author, &command, &tenant).await?,
            None => false,
        };
    if !command.plan && !is_declared {
        AgentKey::recognise(client, context, &tenant, &command.id).await?;
        let (key, created) = AgentKey::for_new(context, &tenant, &command.id)?;
        if let Some(path) = created {
            tercet::tell!("wrote {} (secret, keep it)", path.display());
        }
        let agent = Agent {
            tenant: tenant.clone(),
            agent: command.id.clone(),
            secret: key.secret,
            weight: command.weight,
            witness: command.witness,
            stale_ms: command.stale.as_millis() as u64,
        };
        let told = everywhere::tell(client, async |cloud| client.put_agent(cloud, &agent).await).await;
        told.complain();
        done = told.sum_up();
    }
    let path = AgentKey::find(context, &tenant, &command.id);
    if globals.is_json() {
        output::json(&json!({
            "agent": command.id, "tenant": tenant, "weight": command.weight, "witness": command.witness,
            "staleMs": command.stale.as_millis() as u64, "key": path, "planned": command.plan,
        }))?;
    } else {
        output::print(&output::fields(&[
            (if command.plan { "would register" } else { "agent" }, command.id.to_string()),
            ("tenant", tenant.to_string()),
            ("weight", command.weight.to_string()),
            ("witness", if command.witness { "yes" } else { "" }.to_owned()),
            ("stale after", format!("{:?}", command.stale)),
            ("key", path.display().to_string()),
        ]))?;
    }
    done
}

/// An agent that has a key keeps it.
async fn add_key(globals: &Globals, cluster: &Cluster<'_>, command: &Create, tenant: &TenantId) -> Result<(), Failure> {
    let id = ObjectId::new(AGENT, format!("{tenant}/{}", command.id));
    let steps = async || {
        let there = cluster.object(&id).await?;
        let Some(spec) = there.as_ref().and_then(|there| there.spec.as_ref()) else {
            let why = format!("{id} is not declared; check the name and --tenant, or declare it with `tercet adopt`");
            return Err(Failure::new(REFUSED, why));
        };
        if spec.get("key").is_some() { Ok(Vec::new()) } else { put(id.clone(), Default::default(), there, &["key"]) }
    };
    let is_added = !steps().await?.is_empty();
    if is_added && !command.plan {
        cluster.make(&command.account.author(&cluster.context)?, "", &id, steps).await?;
    }
    let path = AgentKey::signing_path(&AgentKey::find(&cluster.context, tenant, &command.id));
    if globals.is_json() {
        let agent = &command.id;
        return output::json(
            &json!({ "agent": agent, "tenant": tenant, "added": is_added, "signingKey": path, "planned": command.plan }),
        );
    }
    output::print(&match (is_added, command.plan) {
        (false, _) => format!("{id} already has a signing key"),
        (true, true) => format!("{id} would get the signing key {}", path.display()),
        (true, false) => {
            format!("{id} has a signing key; copy {} to its machine now, next to its .json file", path.display())
        }
    })
}

/// Whether the agent could be declared: its tenant has to be, too.
async fn declare(cluster: &Cluster<'_>, author: &Author, command: &Create, of: &TenantId) -> Result<bool, Failure> {
    let Some(tenant) = cluster.tenancy(of).await? else { return Ok(false) };
    let id = ObjectId::new(AGENT, format!("{of}/{}", command.id));
    let stale_ms = command.stale.as_millis() as u64;
    let fields = json!({ "weight": command.weight, "witness": command.witness, "staleMs": stale_ms });
    let path = AgentKey::find(&cluster.context, of, &command.id);
    let steps = async || {
        let there = cluster.object(&id).await?;
        let held = there.as_ref().and_then(|there| there.spec.as_ref()?.get("secret")).cloned();
        let key = if path.exists() { Some(AgentKey::read(&path)?) } else { None };
        let is_its = key.is_some_and(|key| held == Some(json!(secret_content(&key.secret.0).key.id())));
        let has_key = there.as_ref().and_then(|there| there.spec.as_ref()?.get("key")).is_some();
        let again: &[_] = match (is_its, has_key) {
            (true, _) => &[],
            (false, true) => &["secret", "key"],
            (false, false) => &["secret"],
        };
        let agent = put(id.clone(), fields.as_object().cloned().unwrap_or_default(), there, again)?;
        Ok(if agent.is_empty() { agent } else { [tenant.clone(), agent].concat() })
    };
    cluster.make(author, "", &id, steps).await?;
    Ok(true)
}
