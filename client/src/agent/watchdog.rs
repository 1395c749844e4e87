//! A separate process that stops a role's container and runs its demotion hook if the agent is killed or hangs past the
//! end of the lease. The agent tells this watchdog what to stop, and extends the watchdog's deadline after each
//! renewal.

use super::hooks::{self, Hooks};
use super::tenure::{Promoted, Tenure};
use crate::domains::leases::boottime;
use crate::process::descendants::take_name;
use crate::process::supervised::this_program;
use std::io::ErrorKind;
use std::process::Stdio;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::process::{ChildStdin, Command};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::sleep;

/// The hidden subcommand with which the agent starts its own program as a watchdog process.
pub const COMMAND: &str = "agent-watchdog";
/// The interval at which the watchdog process retries a failed cleanup of a role's containers and hooks.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// The agent's handle to its watchdog process. Once the handle is dropped, the watchdog exits as soon as the tenure has
/// been cleaned up.
pub struct Watchdog {
    orders: ChildStdin,
}

impl Watchdog {
    /// Starts a watchdog process that ends the tenure after `left`, unless the deadline is extended. Returns `None`,
    /// and logs why, if the process cannot be started.
    pub async fn start(tenure: &Tenure, token: u64, left: Duration) -> Option<Self> {
        // Compute the watchdog's deadline now, so that a slow start of the watchdog process does not extend that
        // deadline.
        let first = serde_json::to_string(&(until(left), token, tenure)).expect("it is plain data");
        let start = || {
            let mut command = Command::new(this_program()?);
            // A process group of its own keeps the watchdog from getting signals that are sent to the agent's group.
            command.arg(COMMAND).process_group(0).stdin(Stdio::piped()).stdout(Stdio::null());
            command.spawn()
        };
        match start() {
            Ok(mut child) => {
                let mut this = Self { orders: child.stdin.take()? };
                // Reap the watchdog process when it exits.
                tokio::spawn(async move { child.wait().await });
                this.send_line(&first).await.then_some(this)
            }
            Err(error) => {
                crate::tell!(
                    "cannot start the watchdog, so containers would outlive this agent if it were killed: {error}"
                );
                None
            }
        }
    }

    /// Sets the deadline at which the watchdog process ends the tenure to `left` from now. Returns false if the
    /// watchdog has exited.
    pub async fn allow(&mut self, left: Duration) -> bool {
        self.send_line(&until(left).to_string()).await
    }

    async fn send_line(&mut self, line: &str) -> bool {
        self.orders.write_all(format!("{line}\n").as_bytes()).await.is_ok() && self.orders.flush().await.is_ok()
    }
}

/// The deadline `left` from now, in milliseconds of [`boottime`].
fn until(left: Duration) -> u64 {
    u64::try_from((boottime() + left).as_millis()).unwrap_or(u64::MAX)
}

/// The main function of the watchdog process. It reads deadlines from stdin, and ends the tenure once the latest one
/// has passed.
pub async fn watch() -> Result<(), String> {
    take_name(c"role-watchdog");
    // Ignore SIGTERM: a service manager sends it to all processes at once, and the watchdog must outlive the agent.
    let _ignored = signal(SignalKind::terminate());
    let mut orders = BufReader::new(tokio::io::stdin()).lines();
    let first = orders.next_line().await.ok().flatten().unwrap_or_default();
    let (mut until, token, tenure): (u64, u64, Tenure) =
        serde_json::from_str(&first).map_err(|error| format!("{first:?} does not describe a tenure: {error}"))?;
    let token = token.to_string();
    loop {
        let order = tokio::select! {
            order = orders.next_line() => order,
            () = sleep_until_boottime(until) => break,
        };
        let Ok(Some(order)) = order else { break };
        until = order.parse().map_err(|error| format!("{order:?} is not a deadline: {error}"))?;
    }
    // The `promoted` file holds the fencing token until the tenure is cleaned up. If the file is unreadable, the tenure
    // does not count as over, so the cleanup still runs.
    let is_over = || Promoted::left(&tenure.folder).is_ok_and(|left| left != token);
    if is_over() {
        return Ok(());
    }
    // The agent has died or hangs. The role's lease is still valid until the last deadline that the agent sent to this
    // watchdog process, so wait until then before stopping the role's containers.
    sleep_until_boottime(until).await;
    let mut promoted = loop {
        match Promoted::lock(&tenure.folder) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => sleep(RETRY_PAUSE).await,
            promoted => break promoted.ok(),
        }
    };
    if is_over() {
        return Ok(());
    }
    // Mark the tenure as ending, so that an agent that was only paused gives up the role when it resumes.
    if let Some(promoted) = &mut promoted {
        // If `ending` cannot be written to the `promoted` file, the tenure's fencing token stays there. The agent then
        // gives up the role once the watchdog's cleanup has emptied the file.
        let _ = promoted.ending();
    }
    let (hooks, mut last_logged) = (Hooks::default(), String::new());
    loop {
        match tenure.end(&hooks, Duration::ZERO, || hooks::TIMEOUT).await {
            Ok(()) => {
                let cleared = promoted.as_mut().map_or(Ok(()), Promoted::clear);
                return cleared.map_err(|error| error.to_string());
            }
            // The role's folder and the container engine's socket are both gone, so nothing is left to clean up.
            Err(why) if !tenure.is_reachable() => return Err(why),
            Err(why) => {
                if why != last_logged {
                    // `tell!` ignores write errors, so a stderr that closed with the agent does not stop the watchdog's
                    // retries of the cleanup.
                    crate::tell!("{}: {why}; its watchdog keeps retrying", tenure.of.role);
                    last_logged = why;
                }
                sleep(RETRY_PAUSE).await;
            }
        }
    }
}

/// Sleeps until this deadline in `boottime` milliseconds. That clock also advances while the machine is suspended.
async fn sleep_until_boottime(until: u64) {
    loop {
        let left = Duration::from_millis(until).saturating_sub(boottime());
        if left.is_zero() {
            return;
        }
        sleep(left.min(RETRY_PAUSE)).await;
    }
}
