//! `tercet guard`: runs a command only on the holder of a role.

use crate::commands::role::default_candidate;
use clap::Args;
use std::ffi::OsString;
use std::time::Duration;
use tercet::leases::{Views, candidate_name};
use tercet::supervised::Kept;
use tercet_cli_kit::exit::{Failure, NOT_LEADER, OTHER};
use tercet_cli_kit::session::{Globals, TenantArgs};
use tercet_cli_kit::signals::{GraceArgs, stop_signal};
use tercet_core::ids::{HolderId, LeaseId};
use tokio::time::sleep;

/// The interval between checks, and the time that the command has to exit once another candidate leads.
const CHECK_EVERY: Duration = Duration::from_secs(1);
const NO_DEADLINE: Duration = Duration::from_hours(24 * 365);

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet guard primary --candidate web-1 -- ./deploy.sh
  tercet guard primary --candidate web-1 -- true && echo 'web-1 leads'

Asks all clouds who holds the role. If it is not the candidate, prints `not-leader` and the holder, runs nothing, and exits \
with code 5. It checks again every second, and stops the command once two clouds name another holder. Use `tercet role run` for a \
command that must stop before that, and check the fencing token for an action that must never happen twice.")]
pub struct Guard {
    /// The role, as TENANT/NAME or NAME
    #[arg(value_name = "ROLE")]
    name: LeaseId,
    /// The candidate that must hold the role, or the host name of a `role run` without --candidate
    #[arg(long, value_name = "ID", value_parser = candidate_name)]
    candidate: HolderId,
    #[command(flatten)]
    grace: GraceArgs,
    #[command(flatten)]
    tenant: TenantArgs,
    /// The command and its arguments
    #[arg(value_name = "COMMAND", last = true, required = true)]
    command: Vec<OsString>,
}

pub async fn run(globals: &Globals, guard: &Guard) -> Result<(), Failure> {
    let (context, client) = globals.asking()?;
    let tenant = guard.tenant.tenant(&context)?;
    let (views, clouds) = (Views::ask(&client, &tenant, &guard.name).await?, client.clouds().len());
    if let Some(why) = views.unknown(clouds).or_else(|| views.unconfirmed(clouds)) {
        return Err(why.into());
    }
    let of_host = default_candidate(guard.candidate.as_str());
    let token = match views.holder(clouds) {
        Some((holder, token)) if *holder == guard.candidate || Some(holder) == of_host.as_ref() => token,
        Some((holder, _)) => {
            return Err(Failure::new(NOT_LEADER, format!("not-leader: {holder} holds {}", guard.name)));
        }
        None => return Err(Failure::new(NOT_LEADER, format!("not-leader: nobody holds {}", guard.name))),
    };

    tercet::program::check(&guard.command[0]).map_err(Failure::usage)?;
    let holder = views.holder(clouds).map(|(holder, _)| holder.clone());
    let env = [("TERCET_ROLE", guard.name.to_string()), ("TERCET_FENCING_TOKEN", token.to_string())];
    let stop = stop_signal();
    let kept = Kept::start(&guard.command, &env, NO_DEADLINE).await;
    let mut kept = kept.map_err(|error| Failure::usage(format!("cannot start a process: {error}")))?;

    // Silent clouds stop nothing, because they cannot elect another holder either.
    let successor = async {
        loop {
            sleep(CHECK_EVERY).await;
            let Ok(views) = Views::ask(&client, &tenant, &guard.name).await else { continue };
            let now = views.holder(clouds).filter(|_| views.unconfirmed(clouds).is_none()).map(|(now, _)| now.clone());
            if let Some(other) = now.filter(|now| Some(now) != holder.as_ref()) {
                return other;
            }
        }
    };

    let (failure, grace) = tokio::select! {
        code = kept.ended() => return if code == 0 { Ok(()) } else { Err(Failure::new(u8::try_from(code).unwrap_or(OTHER), "")) },
        other = successor => {
            let why = format!("not-leader: {other} now holds {}, so the command was stopped", guard.name);
            (Failure::new(NOT_LEADER, why), CHECK_EVERY)
        }
        signal = stop => (Failure::new(128 + signal as u8, ""), guard.grace.grace),
    };
    kept.end(grace).await;
    Err(failure)
}
