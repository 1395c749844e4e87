//! `tercet role freeze`, `thaw`, `prefer` and `handover`.

use super::{Views, Which, control};
use clap::Args;
use serde_json::json;
use tercet::client::Patience;
use tercet::leases::{self, expect_caught_up};
use tercet_cli_apply::declared::Cluster;
use tercet_cli_kit::exit::Failure;
use tercet_cli_kit::output;
use tercet_cli_kit::session::{DEFAULT_TIMEOUT, Globals};
use tercet_cli_kit::signals::stopped;
use tercet_core::ids::HolderId;
use tercet_core::leases::Spec;
use tercet_core::quote::Command;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet role freeze primary
  tercet role freeze primary --why 'database upgrade' --by alice
  tercet role freeze primary --plan

Use this for maintenance. The current holder keeps the role for as long as it renews the lease. If it stops, there is no \
failover until `tercet role thaw`, but it may return under the same name. Rollouts and drains do not stop the primary of a frozen role.")]
pub struct Freeze {
    #[command(flatten)]
    which: Which,
}

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet role thaw primary
  tercet role thaw primary --plan")]
pub struct Thaw {
    #[command(flatten)]
    which: Which,
}

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet role prefer primary web-gcp
  tercet role prefer primary --nobody
  tercet role prefer primary web-gcp --plan

The preferred candidate gets the first chance when the role is free. An agent that holds the role hands it over as soon as \
the preferred agent reports that it is ready; `tercet role run` never hands over. Like `role handover`, this command refuses \
an agent whose epoch is far behind, or a replica that is not in sync, unless you pass --force.")]
pub struct Prefer {
    #[command(flatten)]
    which: Which,
    /// The preferred candidate
    #[arg(value_name = "ID", required_unless_present = "nobody", value_parser = tercet::leases::candidate_name)]
    holder: Option<HolderId>,
    /// Remove the preference
    #[arg(long, conflicts_with = "holder")]
    nobody: bool,
    /// Prefer the agent even if its epoch is far behind, or it is not in sync. Data that it has not replicated may be lost
    #[arg(long, conflicts_with = "nobody")]
    force: bool,
}

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet role handover primary --to web-gcp
  tercet role handover primary --to web-gcp --timeout 30s
  tercet role handover primary --to web-gcp --plan

The successor must be an agent that reports it is ready. It must also reach, within 5 s, the highest epoch that any candidate \
had when the command started, and pass its `sync_probe`, unless you pass --force. The holder releases the role to the successor only, and drains after \
the switch. On a timeout the role stays with its holder. If the role had a preferred holder, the successor becomes the \
preferred holder.")]
pub struct Handover {
    #[command(flatten)]
    which: Which,
    /// The agent that takes over
    #[arg(long, value_name = "ID")]
    to: HolderId,
    /// Hand over even if the successor's epoch is far behind, or it is not in sync. Data that it has not replicated may be lost
    #[arg(long)]
    force: bool,
}

pub async fn freeze(globals: &Globals, command: &Freeze) -> Result<(), Failure> {
    change(globals, &command.which, |spec| spec.frozen = true).await
}

pub async fn thaw(globals: &Globals, command: &Thaw) -> Result<(), Failure> {
    change(globals, &command.which, |spec| spec.frozen = false).await
}

pub async fn prefer(globals: &Globals, command: &Prefer) -> Result<(), Failure> {
    // A holder hands the role to the preferred agent, so this is a handover too.
    if let Some(holder) = command.holder.as_ref().filter(|_| !command.force) {
        let (context, client) = globals.asking()?;
        expect_caught_up(&client, &command.which.tenant.tenant(&context)?, &command.which.name, holder).await?;
    }
    change(globals, &command.which, |spec| spec.preferred.clone_from(&command.holder)).await
}

async fn change(globals: &Globals, which: &Which, change: impl Fn(&mut Spec)) -> Result<(), Failure> {
    let cluster = Cluster::of(globals)?;
    let views = Views::ask(&cluster.client, &which.tenant.tenant(&cluster.context)?, &which.name).await?;
    views.expect_two()?;

    let (before, spec) = (views.prevailing().spec(), views.changed(change)?);
    if !which.plan {
        control(&cluster, which, &spec, views.views.iter().any(|view| view.spec() != spec)).await?;
    }
    show(globals, which.plan, &before, &spec)
}

fn show(globals: &Globals, planned: bool, before: &Spec, spec: &Spec) -> Result<(), Failure> {
    if globals.is_json() {
        return output::json(&json!({
            "role": spec.lease, "frozen": spec.frozen, "preferredHolder": spec.preferred, "planned": planned,
            "changed": before != spec,
        }));
    }
    let named = |spec: &Spec| spec.preferred.as_ref().map_or_else(|| "nobody".to_owned(), ToString::to_string);
    let from_to = |from: String, to: String| if from == to { to } else { format!("{from} -> {to}") };
    output::print(&output::fields(&[
        (if planned { "would change" } else { "role" }, spec.lease.to_string()),
        ("frozen", from_to(before.frozen.to_string(), spec.frozen.to_string())),
        ("preferred", from_to(named(before), named(spec))),
    ]))
}

pub async fn handover(globals: &Globals, command: &Handover) -> Result<(), Failure> {
    let context = globals.context()?;
    let timeout = globals.timeout.unwrap_or(leases::Handover::TIMEOUT);
    let client = globals.client(&context, Patience::interactive(timeout.min(DEFAULT_TIMEOUT)))?;
    let tenant = command.which.tenant.tenant(&context)?;
    let (name, to) = (&command.which.name, &command.to);
    let asked = command.which.asked.asked(Some(format!("handover to {to}")))?;
    let handover = leases::Handover::plan(&client, &tenant, name, to, command.force).await?;
    let from = handover.from.as_ref().map_or("nobody", HolderId::as_str);
    if command.which.plan {
        tercet::tell!("{from} holds {name}; it would release it to {to}, which is ready");
        return show(globals, true, &handover.role, &handover.wanted());
    }
    let report = handover.run(&client, &asked, timeout, stopped()).await;
    for (cloud, error) in &report.missed {
        tercet::tell!("cloud {cloud}: {error}");
    }
    let then = report.preferred.as_ref();
    if let Some(was) = handover.role.preferred.as_ref().filter(|was| Some(*was) != then) {
        tercet::tell!("{to} is now the preferred holder, because {was} would otherwise take {name} back");
        let spec = Spec { preferred: then.cloned(), ..handover.role.clone() };
        control(&Cluster::of(globals)?, &command.which, &spec, false).await?;
    }
    for (cloud, now, error) in report.not_restored {
        let prefer = Command::new("tercet role prefer").arg(name);
        let prefer = if let Some(then) = then { prefer.arg(then) } else { prefer.words("--nobody") };
        let prefer = globals.suggest(&command.which.tenant, prefer);
        tercet::tell!("cloud {cloud} may still prefer {now}: {error}; run `{prefer}` when it answers");
    }
    let (token, took) = report.result.map(|(token, took)| (token, took.as_millis()))?;
    if globals.is_json() {
        return output::json(&json!({
            "role": name, "from": handover.from, "to": to, "fencingToken": token, "tookMs": took, "preferredHolder": then,
        }));
    }
    output::print(&output::fields(&[
        ("role", name.to_string()),
        ("handed over", format!("{from} -> {to}")),
        ("fencing token", token.to_string()),
        ("took", format!("{took} ms")),
        ("preferred", then.map_or_else(String::new, ToString::to_string)),
    ]))
}
