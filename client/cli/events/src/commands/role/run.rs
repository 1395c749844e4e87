//! `tercet role run`: runs a command only while this process holds a role.

use super::schedule::{Schedule, parse_length, parse_zone};
use clap::Args;
use nix::sys::signal::Signal;
use std::ffi::OsString;
use std::pin::{Pin, pin};
use std::time::{Duration, Instant};
use tercet::client::Patience;
use tercet::leases::{Candidate, Held, RoleState, Waiting, boottime, candidate_name};
use tercet::periods::{Period, Step, persist};
use tercet::supervised::Kept;
use tercet::{Client, Error};
use tercet_cli_apply::declared::AccountArgs;
use tercet_cli_kit::exit::{Failure, NOT_LEADER, OTHER, REFUSED, TIMED_OUT, WAITING};
use tercet_cli_kit::session::{Globals, TenantArgs};
use tercet_cli_kit::signals::{GraceArgs, interrupted, stop_signal};
use tercet_cli_kit::zone::Zone;
use tercet_core::ids::{HolderId, LeaseId, TenantId};
use tercet_core::quote::Command;
use tokio::time::{sleep, timeout};

/// How long one call to a cloud may take.
const CALL: Duration = Duration::from_secs(15);
/// How long after a command has ended a signal still counts as its cause.
const SIGNAL_DELAY: Duration = Duration::from_millis(100);
/// A periodic job with a shorter lease gets a warning.
const MIN_JOB_LEASE: Duration = Duration::from_secs(30);

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet role run primary -- ./serve --port 8080
  tercet role run primary -- sh -c 'echo $TERCET_FENCING_TOKEN; exec ./job'
  tercet role run primary --candidate web-1 -- ./serve
  tercet role run migrate --once --grace 5m -- ./migrate && ./deploy
  tercet role run nightly --once-per 1d --zone Europe/Berlin --alert-after 4h --timeout 2h -- ./backup.sh

Waits until it acquires the role, or until --timeout if that is given. Then runs the command with TERCET_ROLE, TERCET_HOLDER, \
TERCET_FENCING_TOKEN and TERCET_GRANT set. If the lease cannot be renewed, the command and all its descendants get SIGTERM \
when a quarter of the lease is left, and SIGKILL when it expires. The candidate then waits for the role again, or exits with \
code 1 if --once is given. When the command exits by itself, the role is released and the exit code is passed on. The command \
inherits standard input, unless that is a terminal.

On SIGTERM, the command gets SIGTERM and keeps the role until it exits. After --grace, or at \
Ctrl-C during that time, it is killed. After any signal the exit code is 128 plus its number, also for a candidate that still waits.

With --once-per, the same crontab line on several machines runs the command once per period. TERCET_PERIOD has the period's \
start, in UTC. Exit code 0 of the command marks it as done in the value periods/NAME, and the other candidates then exit with \
0. If the command fails, is stopped by a signal, or its machine dies, the next candidate runs it again, and if none succeeds, the \
clouds raise an alert. The exit code is 3 if another command, or another --once-per or --zone, has done the current period. `tercet role show` has the last result.

After --timeout, the exit code is 5 if another candidate holds the role, 4 if too few clouds vote, 7 if the role is new, and 3 \
if it is frozen or forbidden. It is also 4 if too few clouds answer in the first 15 s, except with both --once-per and --timeout.

Two supervisor processes enforce the deadline, so the command is stopped even if this program and one of them are paused or \
killed. As root they kill every descendant, whatever its user or capabilities. As another user they kill that user's \
processes, and processes started by `sudo` only if they may create a control group (version 2), as in a systemd unit with \
Delegate=yes. Work handed to another service (systemd-run, docker, at) keeps running.

If all three processes are killed at once, the command dies unless it changed its user or has file capabilities, but its \
descendants keep running. To cover that case, as root prefix the command with `unshare --pid --fork --kill-child sh -c '...; \
exit $?'`, or run this program as a systemd service whose TimeoutStopSec is shorter than the lease.")]
pub struct Run {
    /// The role, as TENANT/NAME or NAME
    #[arg(value_name = "ROLE")]
    name: LeaseId,
    /// This candidate's name [default: the host name]
    #[arg(long, value_name = "ID", value_parser = candidate_name)]
    candidate: Option<HolderId>,
    /// Exit when the role is lost, instead of waiting for it again
    #[arg(long)]
    once: bool,
    /// Run the command only if no candidate has finished it in this period, such as 1h or 1d. Implies --once
    #[arg(long, value_name = "DURATION", value_parser = parse_length)]
    once_per: Option<Duration>,
    /// The time zone whose clocks the periods follow, such as Europe/Berlin [default: UTC]
    #[arg(long, value_name = "ZONE", value_parser = parse_zone, requires = "once_per", allow_hyphen_values = true)]
    zone: Option<Zone>,
    /// Raise an alert if a period has not succeeded this long after its start, even if no machine starts the job
    #[arg(long, value_name = "DURATION", value_parser = parse_alert_after, requires = "once_per")]
    alert_after: Option<Duration>,
    #[command(flatten)]
    grace: GraceArgs,
    #[command(flatten)]
    account: AccountArgs,
    #[command(flatten)]
    tenant: TenantArgs,
    /// The command and its arguments
    #[arg(value_name = "COMMAND", last = true, required = true)]
    command: Vec<OsString>,
}

fn parse_alert_after(text: &str) -> Result<Duration, String> {
    tercet::duration::parse_at_least(text, Duration::from_secs(1))
}

type Role<'a> = (&'a Client, &'a TenantId, &'a LeaseId);

/// How a tenure ended.
enum Ended {
    /// The command's exit code, or that of a stop.
    Exited(i32),
    Lost,
}

pub async fn run(globals: &Globals, command: Run) -> Result<(), Failure> {
    // Check the command now. Otherwise a missing program would be noticed only at failover.
    match tercet::program::check(&command.command[0]) {
        // A periodic job goes on, because only a run that is recorded as failed raises an alert.
        Err(why) if command.once_per.is_some() => tercet::tell!("warning: {why}"),
        checked => checked.map_err(Failure::usage)?,
    }
    let context = globals.context()?;
    let begun = Instant::now();
    let call = globals.timeout.map_or(CALL, |timeout| timeout.min(CALL));
    let client = globals.client(&context, Patience::interactive(call))?;
    let tenant = command.tenant.tenant(&context)?;
    let holder = command.candidate.clone().map_or_else(this_machine, Ok)?;
    let (trust, name) = (context.trust_bundle()?, command.name.clone());
    let thaw = globals.suggest(&command.tenant, Command::new("tercet role thaw").arg(&name));
    let period = match command.once_per {
        Some(length) => {
            let (author, schedule) = (command.account.author(&context)?, Schedule { length, zone: command.zone });
            let schedule = Box::new(move |time| schedule.period_at(time));
            Some(Period::current(
                &client,
                author,
                (&tenant, &name),
                (&holder, &command.command),
                schedule,
                command.alert_after,
            ))
        }
        None => None,
    };
    // Nothing starts a periodic job again before its next period, so it waits for the clouds until its timeout.
    let outage = globals.timeout.filter(|_| period.is_some()).unwrap_or_default();
    let create =
        async || Candidate::new(client.clone(), trust.clone(), tenant.clone(), name.clone(), holder.clone()).await;
    // One signal listener lives for the whole run, because a signal between two listeners would be lost.
    let mut stop = pin!(stop_signal());
    // The candidate is created only once, because the clouds may not answer yet after an outage.
    let candidate = tokio::select! {
        candidate = persist(outage, create) => candidate?,
        signal = &mut stop => return Err(never_ran(signal)),
    };
    if let Some(period) = &period {
        tokio::select! {
            is_done = period.is_done(outage.saturating_sub(begun.elapsed())) => if is_done? { return Ok(()) },
            signal = &mut stop => return Err(never_ran(signal)),
        }
    }
    let role = (&*client, &tenant, &name);
    let mut since = begun;
    loop {
        tercet::tell!("{holder} waits for {name}");
        // The campaign for a strict role fails at once while a cloud is down.
        let acquire = async || candidate.acquire(globals.timeout.map(|it| it.saturating_sub(since.elapsed()))).await;
        let acquired = tokio::select! {
            biased;
            signal = &mut stop => {
                // Withdraw before exiting, because votes for this candidate would block other candidates.
                candidate.withdraw().await;
                return Err(never_ran(signal));
            }
            acquired = persist(outage.saturating_sub(since.elapsed()), acquire) => acquired,
            refusal = tell(&candidate, role, &thaw, period.is_some()) => return Err(refusal),
        };
        let held = match acquired {
            Ok(held) => held,
            Err(error) => return Err(not_elected(&candidate, role, error).await),
        };
        if period.is_some() && held.duration() < MIN_JOB_LEASE {
            let (lease, create) = (held.duration(), Command::new("tercet role create NAME --lease 30s"));
            tercet::tell!(
                "warning: the lease of {name} is {lease:?}, so a short pause of the network stops the job. A lease cannot be \
                 changed; give the job another role with `{}`",
                globals.suggest(&command.tenant, create)
            );
        }
        let ended = match &period {
            Some(period) => hold_for_period(&command, &held, (period, outage), stop.as_mut()).await,
            None => hold(&command, &held, None, stop.as_mut()).await,
        };
        if let Ok(Ended::Lost) = ended {
            tercet::tell!("{name} is lost: it could not be renewed in time");
        }
        held.release(None).await;
        match ended? {
            Ended::Lost if command.is_once() => return Err(Failure::new(OTHER, "")),
            Ended::Lost => since = Instant::now(),
            Ended::Exited(code) => {
                tercet::tell!("{name} is released");
                return if code == 0 { Ok(()) } else { Err(Failure::new(u8::try_from(code).unwrap_or(OTHER), "")) };
            }
        }
    }
}

impl Run {
    fn is_once(&self) -> bool {
        self.once || self.once_per.is_some()
    }
}

fn never_ran(signal: Signal) -> Failure {
    Failure::new(128 + signal as u8, format!("stopped by {signal} before the command ran"))
}

/// Chooses the exit code after `--timeout`. Only a quorum can say that another candidate holds the role.
async fn not_elected(candidate: &Candidate, (client, tenant, name): Role<'_>, error: Error) -> Failure {
    let waiting = candidate.waiting().borrow().clone();
    match &waiting {
        Waiting::Clouds(why) if candidate.is_forbidden() => return Failure::new(REFUSED, why),
        Waiting::Clouds(_) => return error.into(),
        Waiting::Turn | Waiting::Frozen => {}
    }
    match RoleState::explain(client, tenant, name).await {
        Ok((RoleState::Held(..), why)) => Failure::new(NOT_LEADER, why),
        _ if waiting == Waiting::Frozen => Failure::new(REFUSED, format!("role {name} is frozen")),
        Ok((RoleState::Starting, why)) => {
            Failure::new(WAITING, format!("{why}; the command did not run, so try again"))
        }
        _ => error.into(),
    }
}

/// Says why the role is not held yet, whenever that changes. It ends only for a periodic job that may not campaign,
/// because such jobs would pile up.
async fn tell(candidate: &Candidate, (client, tenant, name): Role<'_>, thaw: &Command, is_periodic: bool) -> Failure {
    let mut waiting = candidate.waiting();
    if let Ok((RoleState::Starting, why)) = RoleState::explain(client, tenant, name).await {
        tercet::tell!("{why}");
    }
    while waiting.changed().await.is_ok() {
        match &*waiting.borrow_and_update() {
            Waiting::Turn => tercet::tell!("the clouds answer; waiting for the role"),
            Waiting::Clouds(why) if is_periodic && candidate.is_forbidden() => return Failure::new(REFUSED, why),
            Waiting::Clouds(why) => tercet::tell!("too few clouds vote: {why}"),
            Waiting::Frozen => tercet::tell!("the role is frozen: no new holder is elected until you run `{thaw}`"),
        }
    }
    unreachable!("the candidate keeps the channel open")
}

/// Runs the command unless the period is done, and records its result before the role is released.
async fn hold_for_period(
    command: &Run,
    held: &Held,
    (period, patience): (&Period, Duration),
    mut stop: Pin<&mut impl Future<Output = Signal>>,
) -> Result<Ended, Failure> {
    tokio::select! {
        biased;
        signal = &mut stop => return Err(never_ran(signal)),
        is_due = period.record(Step::Begun, patience) => if !is_due? { return Ok(Ended::Exited(0)) },
        () = held.lost() => return Ok(Ended::Lost),
    }
    let ended = hold(command, held, Some(period.name()), stop).await?;
    if let Ended::Exited(0) = ended {
        period.record(Step::Succeeded, patience).await.map_err(Failure::from).map_err(|failure| {
            let what = "the command succeeded, but that may not be recorded, so another candidate may run it again";
            Failure::new(TIMED_OUT, format!("{what}: {}", failure.message))
        })?;
    } else if let Ended::Exited(code) = ended
        && held.check().is_ok()
        && let Err(failure) = period.record(Step::Failed(code), patience).await.map_err(Failure::from)
    {
        tercet::tell!("warning: the exit code may not be recorded: {}", failure.message);
    }
    Ok(ended)
}

/// Runs the command for as long as the lease is held.
async fn hold(
    command: &Run,
    held: &Held,
    period: Option<&str>,
    mut stop: Pin<&mut impl Future<Output = Signal>>,
) -> Result<Ended, Failure> {
    let Ok(grant) = held.check() else { return Ok(Ended::Lost) };
    let lease = held.duration();
    tercet::tell!("{} holds {} with fencing token {}", grant.claim.holder, command.name, grant.claim.token);
    let period = period.map(|start| ("TERCET_PERIOD", start.to_owned()));
    let env = Vec::from_iter(tercet::agent::variables(&grant).into_iter().chain(period));
    let kept = Kept::start(&command.command, &env, held.left()).await;
    let mut kept = kept.map_err(|error| Failure::usage(format!("cannot start a process: {error}")))?;
    loop {
        tokio::select! {
            // Expiry is checked first, so that a command that ends as the lease runs out counts as lost, not as
            // finished.
            biased;
            () = held.ends_within(lease / 4) => {
                kept.end(held.left()).await;
                return Ok(Ended::Lost);
            }
            // The keeper also kills the command if a renewal reaches it too late.
            code = kept.exited() => return Ok(match code {
                // At a shutdown, the command gets its own signal, and may end before this process sees one.
                Some(0) => Ended::Exited(timeout(SIGNAL_DELAY, stop).await.map_or(0, stopped_by)),
                code => code.map_or(Ended::Lost, Ended::Exited),
            }),
            signal = &mut stop => {
                finish(kept, held, command.grace.grace).await;
                return Ok(Ended::Exited(stopped_by(signal)));
            }
            () = sleep(lease / 8) => kept.allow(held.left()).await,
        }
    }
}

/// The exit code after a stop. It is never the command's, because many programs exit with 0 with their work unfinished.
fn stopped_by(signal: Signal) -> i32 {
    tercet::tell!("the command was stopped by {signal}, so it does not count as done");
    128 + signal as i32
}

/// Sends SIGTERM, and lets the command run until the lease or the grace period ends.
async fn finish(mut kept: Kept, held: &Held, grace: Duration) {
    tercet::tell!("stopping: the command has {grace:?} to finish");
    let (deadline, mut interrupted) = (boottime() + grace, pin!(interrupted()));
    kept.terminate().await;
    let why = loop {
        let left = held.left().min(deadline.saturating_sub(boottime()));
        kept.allow(left).await;
        let is_over = tokio::select! {
            biased;
            code = kept.exited() => match code {
                Some(_) => return,
                None => true,
            },
            () = &mut interrupted => break "it was interrupted",
            () = sleep(left.min(held.duration() / 8)) => left.is_zero(),
        };
        // The keeper rounds its deadline down to a millisecond.
        match (is_over, boottime().as_millis() >= deadline.as_millis()) {
            (true, true) => break "the grace period is over; --grace sets a longer one",
            (true, false) => break "the role could not be renewed in time",
            (false, _) => {}
        }
    };
    kept.end(Duration::ZERO).await;
    tercet::tell!("the command is killed: {why}");
}

/// Returns the host name, converted into a valid holder id.
fn this_machine() -> Result<HolderId, Failure> {
    let name = nix::unistd::gethostname()
        .map_err(|error| Failure::usage(format!("cannot read the host name: {error}; pass --candidate ID")))?;
    default_candidate(&name.to_string_lossy())
        .ok_or_else(|| Failure::usage("the host name is not a valid candidate name; pass --candidate ID"))
}

/// The name under which a host campaigns without `--candidate`. It is a plain name, which nodes of every release accept.
pub fn default_candidate(host: &str) -> Option<HolderId> {
    let plain = |c: char| if c.is_ascii_alphanumeric() { c.to_ascii_lowercase() } else { '-' };
    HolderId::new(String::from_iter(host.chars().map(plain).take(HolderId::MAX_BYTES)).trim_matches('-')).ok()
}
