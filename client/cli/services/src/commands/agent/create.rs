//! `tercet agent create`.

use clap::Args;
use serde_json::json;
use std::time::Duration;
use tercet::agent::AgentKey;
use tercet::objects::{Author, parse_spec};
use tercet_cli_apply::declared::kinds::AGENT;
use tercet_cli_apply::declared::one::put;
use tercet_cli_apply::declared::{AccountArgs, Cluster};
use tercet_cli_kit::exit::{Failure, REFUSED};
use tercet_cli_kit::output;
use tercet_cli_kit::session::{Globals, TenantArgs, parse_duration};
use tercet_core::agents::AgentDefinition;
use tercet_core::declared::ObjectId;
use tercet_core::ids::{HolderId, TenantId};
use tercet_core::quote::Command;
use tercet_core::register::change::secret_content;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet agent create web-gcp
  tercet agent create web-aws --weight 5 --stale 30s
  tercet agent create shop/observer --witness
  tercet agent create web-gcp --plan
  tercet agent create web-gcp --add-key

The secret is written to agents/ID.json next to the context, or to agents/TENANT/ID.json if another tenant's agent has that \
file. The signing key is written beside it, to ID.key; the agent needs both. Running the command again keeps the key and updates \
the options. To replace both files, delete ID.json first; options that you do not name then keep their values. It declares the agent, as \
`tercet apply` does.")]
pub struct Create {
    /// The agent, as TENANT/ID or ID
    #[arg(value_name = "AGENT")]
    id: HolderId,
    /// Election priority: among candidates with the same epoch, the highest weight leads [default: 1]
    #[arg(long, value_name = "N")]
    weight: Option<u32>,
    /// Send reports, but never lead
    #[arg(long)]
    witness: bool,
    /// Time without a report after which the agent is stale and not a candidate, such as 20s or 5m [default: 20s]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    stale: Option<Duration>,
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

const DEFAULT_WEIGHT: u32 = 1;
const DEFAULT_STALE: Duration = Duration::from_secs(20);

#[derive(Clone, Copy)]
struct Options {
    weight: u32,
    witness: bool,
    stale_ms: u64,
}

pub async fn run(globals: &Globals, command: Create) -> Result<(), Failure> {
    let cluster = Cluster::of(globals)?;
    let context = &cluster.context;
    let tenant = command.tenant.tenant(context)?;
    if command.add_key {
        return add_key(globals, &cluster, &command, &tenant).await;
    }
    let options = options(&cluster, &command, &tenant).await?;
    let Options { weight, witness, stale_ms } = options;
    if !command.plan {
        declare(&cluster, &cluster.declarer(&command.account).await?, &tenant, &command.id, options).await?;
    }

    let path = AgentKey::find(context, &tenant, &command.id);
    if globals.is_json() {
        output::json(&json!({
            "agent": command.id, "tenant": tenant, "weight": weight, "witness": witness,
            "staleMs": stale_ms, "key": path, "planned": command.plan,
        }))?;
    } else {
        output::print(&output::fields(&[
            (if command.plan { "would register" } else { "agent" }, command.id.to_string()),
            ("tenant", tenant.to_string()),
            ("weight", weight.to_string()),
            ("witness", if witness { "yes" } else { "" }.to_owned()),
            ("stale after", format!("{:?}", Duration::from_millis(stale_ms))),
            ("key", path.display().to_string()),
        ]))?;
    }
    Ok(())
}

/// Returns the agent's options. Those that the command does not set keep their declared values, so that a key rotation
/// (which starts by deleting the key file) leaves a device's agent a witness.
async fn options(cluster: &Cluster<'_>, command: &Create, tenant: &TenantId) -> Result<Options, Failure> {
    let mut kept = Options { weight: DEFAULT_WEIGHT, witness: false, stale_ms: DEFAULT_STALE.as_millis() as u64 };
    let context = &cluster.context;
    if !AgentKey::find(context, tenant, &command.id).exists() && command.account.author(context).is_ok() {
        let there = match cluster.object(&ObjectId::new(AGENT, format!("{tenant}/{}", command.id))).await {
            // Neither a plan nor an agent that is not declared needs the register.
            Err(failure) if command.plan || failure.code == REFUSED => None,
            there => there?,
        };
        if let Some(there) = there.filter(|there| there.spec.is_some()) {
            let AgentDefinition { weight, witness, stale_ms, .. } = parse_spec(&there)?;
            kept = Options { weight, witness, stale_ms };
        }
    }
    Ok(Options {
        weight: command.weight.unwrap_or(kept.weight),
        witness: command.witness || kept.witness,
        stale_ms: command.stale.map_or(kept.stale_ms, |stale| stale.as_millis() as u64),
    })
}

/// Warns if an agent's signing key is not here. The file is not replaced, because it may have been moved to the agent's
/// machine on purpose.
fn warn_if_key_is_missing(cluster: &Cluster<'_>, tenant: &TenantId, agent: &HolderId) {
    let file = AgentKey::find(&cluster.context, tenant, agent);
    let key = AgentKey::signing_path(&file);
    if !key.exists() {
        cluster.globals.warn(format!(
            "the agent's signing key is not in {}; if it is lost, delete {}, run `{}`, and copy both new files to its machine",
            key.display(),
            file.display(),
            Command::new("tercet agent create").arg(agent).option("--tenant", tenant)
        ));
    }
}

/// Gives a declared agent a signing key, unless it has one.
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
    if !is_added {
        warn_if_key_is_missing(cluster, tenant, &command.id);
    } else if !command.plan {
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

/// Declares the agent, and its tenant if needed.
async fn declare(
    cluster: &Cluster<'_>,
    author: &Author,
    of: &TenantId,
    agent: &HolderId,
    options: Options,
) -> Result<(), Failure> {
    let tenant = cluster.tenancy(of).await?;
    let id = ObjectId::new(AGENT, format!("{of}/{agent}"));
    let fields = json!({ "weight": options.weight, "witness": options.witness, "staleMs": options.stale_ms });
    let path = AgentKey::find(&cluster.context, of, agent);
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
    if cluster.make(author, "", &id, steps).await?.object.spec.is_some_and(|spec| spec.get("key").is_some()) {
        warn_if_key_is_missing(cluster, of, agent);
    }
    Ok(())
}
