//! `tercet member add`, `remove` and `replace`: show the plan, then take its steps until the cloud reports that none is left.

use super::cloud_of;
use clap::Args;
use serde_json::{Value, json};
use std::path::PathBuf;
use std::time::Duration;
use tercet::client::Patience;
use tercet::http::{Call, Failure as Attempt};
use tercet::{Client, ConnectionFault, Error, NextStep};
use tercet_api::members::{MemberChange, MemberPlan, MemberStep};
use tercet_cli_kit::exit::{Failure, REFUSED, TIMED_OUT};
use tercet_cli_kit::output::{self, listed};
use tercet_cli_kit::session::Globals;
use tercet_cli_kit::signers::{add_to_trust_file, describe_set, read_root_key, roots_in_force, update_trust_file};
use tercet_core::certificate::TrustBundle;
use tercet_core::epochs::SignerSet;
use tercet_core::ids::{CloudId, NodeId};
use tercet_core::members::{ListedNode, MemberList};
use tercet_core::quote::inert;
use tercet_core::signature::SigningKey;
use tokio::time::{Instant, sleep};

/// How long a change may take unless `--timeout` says otherwise. A new node first copies its cloud's whole state.
const DEFAULT_LIMIT: Duration = Duration::from_secs(30 * 60);
/// How long a cloud may be without a leader once the change has begun.
const STEP_PATIENCE: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(200);
/// How many steps one command signs. A change has two, and a conflict repeats one.
const MAX_SIGNED_STEPS: u32 = 6;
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

The nodes that stay must all be up. A removed node stops by itself and deletes its data. Its name cannot be used again.")]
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
    #[arg(long)]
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
    let trust = context.trust_bundle()?;
    let plan = client.next_member_step(&cloud, &change, &trust).await?.plan;
    let roots = roots_in_force(&context, &client)?;
    let root_key = read_root_key(&context, &cloud, options.root_key.as_deref(), &roots)?;
    if let Some(new) = change.add.as_ref().filter(|new| !plan.voters_now.contains(&new.node)) {
        expect_running(&client, &cloud, new).await?;
    }
    if !globals.is_json() {
        output::print(&describe(&cloud, &change, &plan))?;
    }
    if !options.plan {
        let client = globals.client(&context, Patience::through_outages(Some(STEP_PATIENCE)))?;
        let done = complete(globals, &client, (&cloud, &change, &plan.voters_after), (&trust, &root_key)).await;
        let updated = update_trust_file(&context, &client).await;
        add_to_trust_file(&context, [done?.into()]).and(updated)?;
    }
    if globals.is_json() {
        let MemberPlan { voters_now, voters_after, list, .. } = plan;
        return output::json(
            &json!({ "cloud": cloud, "votersBefore": voters_now, "voters": voters_after, "list": list, "applied": !options.plan }),
        );
    }
    if options.plan {
        return output::print("Nothing was changed.");
    }
    output::print(&format!("Done. The voters of {cloud} are {}.", listed(&plan.voters_after, ", ")))
}

/// Takes the steps that lead to the voters of the plan that was shown, and returns their signer set.
async fn complete(
    globals: &Globals,
    client: &Client,
    (cloud, change, voters): (&CloudId, &MemberChange, &[NodeId]),
    (trust, root_key): (&TrustBundle, &SigningKey),
) -> Result<SignerSet, Failure> {
    let (begun, mut shown, mut signatures) = (Instant::now(), String::new(), 0..MAX_SIGNED_STEPS);
    let tell = |text: &str| globals.tell(&format!("{:>4}s  {text}", begun.elapsed().as_secs()));
    loop {
        let NextStep { plan, signers, .. } = client.next_member_step(cloud, change, trust).await?;
        if plan.voters_after != voters {
            let why = format!("the voters of {cloud} have changed meanwhile; run the command again");
            return Err(Failure::new(REFUSED, why));
        }
        if plan.step == MemberStep::Done {
            return Ok(signers);
        }
        if plan.detail != shown {
            tell(&plan.detail);
        }
        if begun.elapsed() > globals.timeout.unwrap_or(DEFAULT_LIMIT) {
            let why = format!(
                "timed out while {}; run the same command to continue, or see `tercet member list`",
                plan.detail
            );
            return Err(Failure::new(TIMED_OUT, why));
        }
        if let Some(list) = plan.list {
            if signatures.next().is_none() {
                let why = format!(
                    "{cloud} has not completed the change after {MAX_SIGNED_STEPS} signed steps; see `tercet member list`, and check \
                     that its nodes have the addresses of this folder's cluster.toml"
                );
                return Err(Failure::new(REFUSED, why));
            }
            let set = match plan.step {
                MemberStep::SignListAndSigners => Some(client.next_signers(&signers, voters).await?),
                _ => None,
            };
            tell(&format!("signing {}", describe_list(&list, ", ")));
            set.iter().for_each(|set| tell(&format!("signing {}", describe_set(set))));
            let taken =
                client.only(cloud).sign_member_step(change, (list, set), &trust.genesis.fed_id(), root_key).await;
            // An earlier attempt of this request, or another operator, has taken a step meanwhile.
            drop(taken.or_else(|error| error.recover(|it| (it.code == "change_conflict").then_some(())))?);
        }
        shown = plan.detail;
        sleep(POLL).await;
    }
}

/// All that a root key signs with a member list.
fn describe_list(list: &MemberList, between: &str) -> String {
    let nodes = list.nodes.iter().map(|it| {
        let removed = if it.removed { ", removed" } else { "" };
        format!("{between}{} (peer {}, client {}{removed})", it.node, it.peer_addr, it.client_addr)
    });
    format!("member list {} of {} in epoch {}{}", list.serial, list.cloud, list.epoch, String::from_iter(nodes))
}

/// Checks that the new node answers. This catches a mistyped address or a node that was not started, before its name is
/// used up.
async fn expect_running(client: &Client, cloud: &CloudId, new: &ListedNode) -> Result<(), Failure> {
    let ListedNode { node, client_addr, .. } = new;
    let url = format!("https://{client_addr}")
        .parse()
        .map_err(|_| Error::Invalid(format!("{client_addr} is not HOST:PORT")))?;
    let status = Call::get(&["v1", "status"]);
    let answer = client.transport().ask_node(cloud, node.as_str(), &url, &status, PROBE_TIMEOUT).await;
    let answer = answer.believe("the new node speaks of itself, and a lie can only prevent that it is added");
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
            return Err(Failure::usage(format!(
                "{node} does not answer at {client_addr}: {}. {advice}",
                inert(&why.to_string())
            )));
        }
    };
    // Check that the address belongs to this node, because a voter's addresses cannot be corrected later. A node that
    // is still starting does not report its name.
    match named.as_ref().and_then(|name| NodeId::new(name.as_str()?).ok()).filter(|name| name != node) {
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
    lines.extend(change.remove.iter().map(|node| format!("  - {node}, which deletes its data")));
    for (label, voters) in [("now:  ", &plan.voters_now), ("after:", &plan.voters_after)] {
        lines.push(format!("  voters {label} {} (quorum {})", listed(voters, ", "), voters.len() / 2 + 1));
    }
    lines.extend(plan.list.iter().map(|list| format!("  first to sign: {}", describe_list(list, "\n    "))));
    let count = plan.voters_after.len();
    if count == 1 {
        lines.push("  warning: with one node, the cloud's state has no second copy in this cloud".into());
    } else if count.is_multiple_of(2) {
        lines.push(format!("  warning: {count} nodes tolerate no more failures than {}; use an odd number", count - 1));
    }
    lines.join("\n")
}
