//! `tercet guard`: runs a command only on the holder of a role.

use crate::commands::role::{parse_holder, parse_lease};
use crate::exit::{Failure, NOT_LEADER, REFUSED};
use crate::session::{Globals, TenantArgs};
use clap::Args;
use std::ffi::OsString;
use std::os::unix::process::CommandExt;
use std::process::Command;
use tercet::Client;
use tercet::client::Route;
use tercet::leases::Views;
use tercet_core::ids::{HolderId, LeaseId, TenantId};
use tercet_core::leases::Scope;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet guard primary --candidate web-1 -- ./deploy.sh
  tercet guard primary --candidate web-1 -- true && echo 'web-1 leads'

Asks all clouds who holds the role. If it is not the candidate, prints `not-leader` and the holder, runs nothing, and exits \
with code 5. The check happens once, before the command starts. Use `tercet role run` for a command that must stop when the \
role is lost, and check the fencing token for an action that must never happen twice.")]
pub struct Guard {
    /// The role's name
    #[arg(value_name = "NAME", value_parser = parse_lease)]
    name: LeaseId,
    /// The candidate that must hold the role
    #[arg(long, value_name = "ID", value_parser = parse_holder)]
    candidate: HolderId,
    #[command(flatten)]
    tenant: TenantArgs,
    /// The command and its arguments
    #[arg(value_name = "COMMAND", last = true, required = true)]
    command: Vec<OsString>,
}

pub async fn run(globals: &Globals, guard: &Guard) -> Result<(), Failure> {
    let (context, client) = globals.asking()?;
    let tenant = guard.tenant.tenant(&context)?;
    let mut views = Views::ask(&client, &tenant, &guard.name).await?;
    // The scope says how many votes make a holder, so one cloud must not choose it.
    views.expect_one_kind()?;
    if let Scope::Cloud(voter) = views.scope() {
        expect_scope(&client, &tenant, &guard.name, &views.scope()).await?;
        views.views.iter_mut().filter(|view| view.cloud != voter).for_each(|view| view.holder_identity = None);
    }
    if let Some(unknown) = views.unknown(client.clouds().len()) {
        return Err(unknown.into());
    }
    let token = match views.holder(client.clouds().len()) {
        Some((holder, token)) if *holder == guard.candidate => token,
        Some((holder, _)) => {
            return Err(Failure::new(NOT_LEADER, format!("not-leader: {holder} holds {}", guard.name)));
        }
        None => return Err(Failure::new(NOT_LEADER, format!("not-leader: nobody holds {}", guard.name))),
    };
    let (program, arguments) = guard.command.split_first().expect("clap requires a command");
    let mut command = Command::new(program);
    command.args(arguments).env("TERCET_ROLE", guard.name.as_str()).env("TERCET_FENCING_TOKEN", token.to_string());
    // This process becomes the command, so a signal to it cannot leave the command running.
    Err(Failure::usage(format!("cannot run {}: {}", program.to_string_lossy(), command.exec())))
}

/// Two clouds must not contradict the scope. A role of one cloud may exist in that cloud alone.
async fn expect_scope(client: &Client, tenant: &TenantId, role: &LeaseId, scope: &Scope) -> Result<(), Failure> {
    let read = |route| async move {
        let Route::Only(cloud) = route else { unreachable!("each cloud is asked by itself") };
        match client.lease(&cloud, tenant, role, None, client.patience()).await {
            Err(error) if error.code() == Some("unknown_lease") => Ok(true),
            view => Ok(view?.scope == *scope),
        }
    };
    match *client.agreed(&format!("the scope of role {role}"), read).await? {
        true => Ok(()),
        false => Err(Failure::new(
            REFUSED,
            format!("the clouds disagree on the scope of role {role}; see `tercet role show`"),
        )),
    }
}
