//! `tercet member add`, `remove` and `replace`: show the plan, then take its steps until the cloud reports that none is left.

use super::cloud_of;
use crate::exit::{Failure, TIMED_OUT};
use crate::output::{self, listed};
use crate::session::Globals;
use crate::signers::{read_root_key, roots_in_force, update_trust_file, warn_of_older_clients};
use clap::Args;
use serde_json::{Value, json};
use std::path::PathBuf;
use std::time::Duration;
use tercet::client::Patience;
use tercet::http::{Call, Failure as Attempt};
use tercet::{Client, ConnectionFault, Error};
use tercet_api::members::{MemberChange, MemberPlan, MemberStep};
use tercet_core::ids::{CloudId, FedId, NodeId};
use tercet_core::members::ListedNode;
use tercet_core::signature::SigningKey;
use tokio::time::{Instant, sleep};

/// How long a change may take unless `--timeout` says otherwise. A new node first copies its cloud's whole state.
const DEFAULT_LIMIT: Duration = Duration::from_secs(30 * 60);
/// How long a cloud may be without a leader once the change has begun.
const STEP_PATIENCE: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(100);
/// How long the new node may take to answer.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet member add aws-4 --peer-addr 10.1.0.4:7100 --client-addr 10.1.0.4:7200 --plan
  tercet member add aws-4 --peer-addr 10.1.0.4:7100 --client-addr 10.1.0.4:7200

First prepare the node with `tercetd join`, and start it. It becomes a learner, and a voter once it has caught up. If this command is \
interrupted, run it again.")]
pub struct Add {
    #[command(flatten)]
    pub new: NewNode,
    #[command(flatten)]
    pub options: Options,
}

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet member remove aws-3 --plan
  tercet member remove aws-2 aws-3

The nodes that stay must all be up. A removed node stops by itself, and its name cannot be used again.")]
pub struct Remove {
    /// The nodes, all of one cloud
    #[arg(value_name = "NODE", required = true)]
    pub nodes: Vec<NodeId>,
    #[command(flatten)]
    pub options: Options,
}

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet member replace aws-1 aws-4 --peer-addr 10.1.0.4:7100 --client-addr 10.1.0.4:7200 --plan
  tercet member replace aws-1 aws-4 --peer-addr 10.1.0.4:7100 --client-addr 10.1.0.4:7200

First prepare the new node with `tercetd join`, and start it. The old node stays a voter until the new one has caught up; it may be dead, or \
have lost its keys. If this command is interrupted, run it again.")]
pub struct Replace {
    /// The node to remove
    #[arg(value_name = "OLD")]
    pub old: NodeId,
    #[command(flatten)]
    pub new: NewNode,
    #[command(flatten)]
    pub options: Options,
}

#[derive(Debug, Args)]
pub struct NewNode {
    /// The new node
    #[arg(value_name = "NEW")]
    node: NodeId,
    /// Where other nodes reach it
    #[arg(long, value_name = "HOST:PORT")]
    peer_addr: String,
    /// Where clients reach it
    #[arg(long, value_name = "HOST:PORT")]
    client_addr: String,
}

#[derive(Debug, Args)]
pub struct Options {
    /// Show the plan, or why the change is refused, and change nothing
    #[arg(long, visible_alias = "dry-run")]
    plan: bool,
    /// The cloud's root key [default: roots/CLOUD.key next to the context]
    #[arg(long, value_name = "FILE")]
    root_key: Option<PathBuf>,
}

pub async fn run(
    globals: &Globals,
    new: Option<NewNode>,
    remove: Vec<NodeId>,
    options: &Options,
) -> Result<(), Failure> {
    let (context, client) = globals.asking()?;
    let change = MemberChange::new(new.map(|it| ListedNode::new(it.node, it.peer_addr, it.client_addr)), remove);
    let cloud = cloud_of(globals, &client, change.remove.iter().chain(change.add.as_ref().map(|it| &it.node)))?;
    let plan = client.plan_members(&cloud, &change).await?;
    let roots = roots_in_force(&context, &client)?;
    let root_key = read_root_key(&context, &cloud, options.root_key.as_deref(), &roots)?;
    if let Some(new) = change.add.as_ref().filter(|new| !plan.voters_now.contains(&new.node)) {
        expect_running(&client, new).await?;
    }
    if !globals.is_json() {
        output::print(&describe(&cloud, &change, &plan))?;
    }
    let older = warn_of_older_clients(globals, &client).await;
    if !options.plan {
        let client = globals.client(&context, Patience::through_outages(Some(STEP_PATIENCE)))?;
        let done = complete(globals, &client, (&cloud, &change), (roots.fed_id(), &root_key)).await;
        let updated = update_trust_file(&context, &client).await;
        done.and(updated)?;
    }
    if globals.is_json() {
        let MemberPlan { voters_now, voters_after, .. } = plan;
        return output::json(
            &json!({ "cloud": cloud, "votersBefore": voters_now, "voters": voters_after, "applied": !options.plan, "olderClients": older }),
        );
    }
    if options.plan {
        return output::print("Nothing was changed.");
    }
    output::print(&format!("Done. The voters of {cloud} are {}.", listed(&plan.voters_after, ", ")))
}

async fn complete(
    globals: &Globals,
    client: &Client,
    (cloud, change): (&CloudId, &MemberChange),
    (fed, root_key): (&FedId, &SigningKey),
) -> Result<(), Failure> {
    let (begun, mut shown) = (Instant::now(), String::new());
    loop {
        let plan = client.plan_members(cloud, change).await?;
        if plan.step == MemberStep::Done {
            return Ok(());
        }
        if plan.detail != shown && !globals.is_json() {
            tercet::tell!("{:>4}s  {}", begun.elapsed().as_secs(), plan.detail);
        }
        if begun.elapsed() > globals.timeout.unwrap_or(DEFAULT_LIMIT) {
            let why = format!(
                "timed out while {}; run the same command to continue, or see `tercet member list`",
                plan.detail
            );
            return Err(Failure::new(TIMED_OUT, why));
        }
        match client.take_member_step(change, &plan, fed, root_key).await {
            // An earlier attempt of this request, or another operator, has taken a step meanwhile.
            Err(error) if error.code() == Some("change_conflict") => {}
            taken => taken?,
        }
        shown = plan.detail;
        sleep(POLL).await;
    }
}

/// Checks that the new node answers. This catches a mistyped address or a node that was not started, before its name is
/// used up.
async fn expect_running(client: &Client, new: &ListedNode) -> Result<(), Failure> {
    let ListedNode { node, client_addr, .. } = new;
    let url = format!("https://{client_addr}")
        .parse()
        .map_err(|_| Error::Invalid(format!("{client_addr} is not HOST:PORT")))?;
    let status = Call::get(&["v1", "status"]);
    let answer = client.transport().attempt(node.as_str(), &url, &status, PROBE_TIMEOUT).await;
    let fault = answer.as_ref().err().and_then(Attempt::fault);
    let named = match answer {
        Ok(answer) => answer.json::<Value>()?.get("node").cloned(),
        Err(Attempt::Refused { problem, .. }) => problem.extra.get("node").cloned(),
        // Replace the usual advice to correct cluster.toml, which does not list this node.
        Err(_) if fault == Some(ConnectionFault::OtherHost) => {
            return Err(Failure::usage(format!(
                "the certificate at {client_addr} does not name that host; use the addresses that `tercetd join` printed for {node}"
            )));
        }
        Err(Attempt::Unsent(why) | Attempt::Lost(why)) => {
            let advice = match fault {
                Some(ConnectionFault::OtherAuthority | ConnectionFault::BadCertificate) => {
                    "Check that --peer-addr and --client-addr are not swapped. If the TLS authorities were rotated since \
                     `tercetd join`, repeat that and restart the node"
                }
                _ => "Prepare it with `tercetd join --help`, start it, and check the address",
            };
            return Err(Failure::usage(format!("{node} does not answer at {client_addr}: {why}. {advice}")));
        }
    };
    // Check that the address belongs to this node, because a voter's addresses cannot be corrected later. A node that
    // is still starting does not report its name.
    match named.as_ref().and_then(Value::as_str).filter(|name| *name != node.as_str()) {
        Some(other) => Err(Failure::usage(format!(
            "{client_addr} is the client address of {other}, not of {node}; use the addresses that `tercetd join` printed for {node}"
        ))),
        None => Ok(()),
    }
}

fn describe(cloud: &CloudId, change: &MemberChange, plan: &MemberPlan) -> String {
    if plan.step == MemberStep::Done {
        return format!("This change of {cloud} is already complete.");
    }
    let mut lines = vec![format!("Plan for {cloud}:")];
    lines.extend(
        change.add.iter().map(|it| format!("  + {} (peer {}, client {})", it.node, it.peer_addr, it.client_addr)),
    );
    lines.extend(change.remove.iter().map(|node| format!("  - {node}")));
    for (label, voters) in [("now:  ", &plan.voters_now), ("after:", &plan.voters_after)] {
        lines.push(format!("  voters {label} {} (quorum {})", listed(voters, ", "), voters.len() / 2 + 1));
    }
    let count = plan.voters_after.len();
    if count == 1 {
        lines.push("  warning: with one node, the cloud's state has no second copy in this cloud".into());
    } else if count.is_multiple_of(2) {
        lines.push(format!("  warning: {count} nodes tolerate no more failures than {}; use an odd number", count - 1));
    }
    lines.join("\n")
}
