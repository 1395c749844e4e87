//! `tercet role run`: runs a command only while this process holds a role.

use super::parse_lease;
use crate::exit::{Failure, OTHER};
use crate::session::{Globals, TenantArgs};
use clap::Args;
use std::ffi::OsString;
use std::pin::Pin;
use std::time::{Duration, Instant};
use tercet::client::Patience;
use tercet::leases::{Candidate, Held, Waiting, boottime};
use tercet::supervised::Kept;
use tercet_core::ids::{HolderId, LeaseId};
use tercet_core::quote::Command;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;

/// How long a command may take to end after SIGTERM, if the lease gives it that long.
const GRACE: Duration = Duration::from_secs(10);
/// How long one call to a cloud may take.
const CALL: Duration = Duration::from_secs(15);

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet role run primary -- ./serve --port 8080
  tercet role run primary -- sh -c 'echo $TERCET_FENCING_TOKEN; exec ./job'
  tercet role run primary --candidate web-1 -- ./serve
  tercet role run nightly --once -- ./backup.sh

Waits until it acquires the role, or until --timeout if that is given. Then runs the command with TERCET_ROLE, TERCET_HOLDER, \
TERCET_FENCING_TOKEN and TERCET_GRANT set. If the lease cannot be renewed, the command and all its descendants get SIGTERM \
when a quarter of the lease is left, and SIGKILL when it expires. The candidate then waits for the role again, or exits with \
code 1 if --once is given. When the command exits by itself, the role is released and the exit code is passed on. The command \
inherits standard input, unless that is a terminal.

Two supervisor processes enforce the deadline, so the command is stopped even if this program and one of them are paused or \
killed. As root they kill every descendant, whatever its user or capabilities. As another user they kill that user's \
processes, and processes started by `sudo` only if they may create a control group (version 2), as in a systemd unit with \
Delegate=yes. Work handed to another service (systemd-run, docker, at) keeps running.

If all three processes are killed at once, the command dies unless it changed its user or has file capabilities, but its \
descendants keep running. To cover that case, as root prefix the command with `unshare --pid --fork --kill-child sh -c '...; \
exit $?'`, or run this program as a systemd service whose TimeoutStopSec is shorter than the lease.")]
pub struct Run {
    /// The role's name
    #[arg(value_name = "NAME", value_parser = parse_lease)]
    name: LeaseId,
    /// This candidate's name [default: the host name]
    #[arg(long, value_name = "ID")]
    candidate: Option<HolderId>,
    /// Exit when the role is lost, instead of waiting for it again
    #[arg(long)]
    once: bool,
    #[command(flatten)]
    tenant: TenantArgs,
    /// The command and its arguments
    #[arg(value_name = "COMMAND", last = true, required = true)]
    command: Vec<OsString>,
}

/// How a command ended.
enum Ended {
    ByItself(i32),
    Lost,
    Stopped,
}

pub async fn run(globals: &Globals, command: Run) -> Result<(), Failure> {
    // Check the command now. Otherwise a missing program would be noticed only at failover.
    tercet::program::check(&command.command[0]).map_err(Failure::usage)?;
    let context = globals.context()?;
    let begun = Instant::now();
    let call = globals.timeout.map_or(CALL, |timeout| timeout.min(CALL));
    let client = globals.client(&context, Patience::interactive(call))?;
    let tenant = command.tenant.tenant(&context)?;
    let holder = command.candidate.clone().map_or_else(this_machine, Ok)?;
    let (trust, name) = (context.trust_bundle()?, command.name.clone());
    let thaw = globals.suggest(&command.tenant, Command::new("tercet role thaw").arg(&name));
    // One signal listener lives for the whole run, because a signal between two listeners would be lost.
    let mut stop = std::pin::pin!(stopped());
    // The candidate is created only once, because the clouds may not answer yet after an outage.
    let candidate = tokio::select! {
        candidate = Candidate::new(client, trust, tenant, name.clone(), holder.clone()) => candidate?,
        () = &mut stop => return Ok(()),
    };
    let mut patience = globals.timeout.map(|timeout| timeout.saturating_sub(begun.elapsed()));
    loop {
        tercet::tell!("{holder} waits for {name}");
        let held = tokio::select! {
            held = candidate.acquire(patience) => held?,
            () = tell(&candidate, &thaw) => unreachable!("it tells for as long as it is asked to"),
            () = &mut stop => {
                // Withdraw before exiting, because votes for this candidate would block other candidates.
                candidate.withdraw().await;
                return Ok(());
            }
        };
        let (ended, held) = hold(&command, held, stop.as_mut()).await?;
        match ended {
            Ended::Lost => {
                tercet::tell!("{name} is lost: it could not be renewed in time");
                held.release(None).await;
                if command.once {
                    return Err(Failure::new(OTHER, ""));
                }
                patience = globals.timeout;
            }
            Ended::ByItself(code) => {
                held.release(None).await;
                tercet::tell!("{name} is released");
                return if code == 0 { Ok(()) } else { Err(Failure::new(u8::try_from(code).unwrap_or(OTHER), "")) };
            }
            Ended::Stopped => {
                held.release(None).await;
                tercet::tell!("{name} is released");
                return Ok(());
            }
        }
    }
}

/// Says why the role is not held yet, whenever that changes.
async fn tell(candidate: &Candidate, thaw: &Command) {
    let mut waiting = candidate.waiting();
    while waiting.changed().await.is_ok() {
        match &*waiting.borrow_and_update() {
            Waiting::Turn => tercet::tell!("the clouds answer; waiting for the role"),
            Waiting::Clouds(why) => tercet::tell!("too few clouds vote: {why}"),
            Waiting::Frozen => tercet::tell!("the role is frozen: no new holder is elected until you run `{thaw}`"),
        }
    }
}

/// Runs the command for as long as the lease is held.
async fn hold(
    command: &Run,
    held: Held,
    mut stop: Pin<&mut impl Future<Output = ()>>,
) -> Result<(Ended, Held), Failure> {
    let Ok(grant) = held.check() else { return Ok((Ended::Lost, held)) };
    let lease = held.duration();
    tercet::tell!("{} holds {} with fencing token {}", grant.claim.holder, command.name, grant.claim.token);
    let env = tercet::agent::variables(&grant);
    // Track the keeper's deadline here too, because the keeper kills the command if a renewal reaches it too late.
    let mut deadline = boottime() + held.left();
    let mut kept = match Kept::start(&command.command, &env, held.left()).await {
        Ok(kept) => kept,
        Err(error) => {
            held.release(None).await;
            return Err(Failure::usage(format!("cannot start a process: {error}")));
        }
    };
    loop {
        tokio::select! {
            // Expiry is checked first, so that a command that ends as the lease runs out counts as lost, not as
            // finished.
            biased;
            () = held.ends_within(lease / 4) => {
                kept.end(held.left()).await;
                return Ok((Ended::Lost, held));
            }
            code = kept.ended() => {
                let was_killed = code != 0 && boottime() >= deadline;
                return Ok((if was_killed { Ended::Lost } else { Ended::ByItself(code) }, held));
            }
            () = &mut stop => {
                kept.end(held.left().min(GRACE)).await;
                return Ok((Ended::Stopped, held));
            }
            () = tokio::time::sleep(lease / 8) => {}
        }
        if boottime() < deadline {
            deadline = boottime() + held.left();
        }
        kept.allow(held.left()).await;
    }
}

/// Resolves when this program is asked to end, or its terminal is closed.
pub async fn stopped() {
    let kinds = [SignalKind::interrupt(), SignalKind::terminate(), SignalKind::hangup()];
    let [Ok(mut interrupt), Ok(mut terminate), Ok(mut hangup)] = kinds.map(signal) else {
        return std::future::pending().await;
    };
    tokio::select! {
        _ = interrupt.recv() => {}
        _ = terminate.recv() => {}
        _ = hangup.recv() => {}
    }
}

/// Returns a flag that turns true when this program is asked to stop. It then prints `what`.
pub fn stopping(what: &'static str) -> watch::Receiver<bool> {
    let (stop, stopping) = watch::channel(false);
    tokio::spawn(async move {
        stopped().await;
        tercet::tell!("stopping: {what}");
        stop.send_replace(true);
    });
    stopping
}

/// Returns the host name, converted into a valid holder id.
fn this_machine() -> Result<HolderId, Failure> {
    let name = nix::unistd::gethostname()
        .map_err(|error| Failure::usage(format!("cannot read the host name: {error}; pass --candidate ID")))?;
    let name = name.to_string_lossy().to_ascii_lowercase();
    let clean: String = name.chars().map(|c| if c.is_ascii_alphanumeric() { c } else { '-' }).take(64).collect();
    HolderId::new(clean.trim_matches('-'))
        .map_err(|_| Failure::usage("the host name is not a valid candidate name; pass --candidate ID"))
}
