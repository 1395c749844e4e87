//! Runs a command that must not outlive this process or a deadline. A supervisor process (`tercet keep-child`) kills the command and
//! all its descendants.

use crate::domains::leases::boottime;
use crate::process::descendants::{adopt_orphans, kill_all};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use std::ffi::OsStr;
use std::os::fd::AsFd;
use std::os::unix::process::ExitStatusExt;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::process::{Child, ChildStdin, Command};

/// How long the supervisor may take beyond the deadline to stop the command, before it is killed itself.
const EXIT_TIMEOUT: Duration = Duration::from_secs(2);
/// The supervisor ends with this signal if it enforced its deadline, because any exit code could be the command's.
pub const EXPIRED: Signal = Signal::SIGALRM;
/// The exit code of a command that was killed, as shells report it.
pub const KILLED: i32 = 128 + Signal::SIGKILL as i32;

/// The kind of command that is supervised.
#[derive(Clone, Copy)]
enum Purpose<'a> {
    Role,
    Hook,
    /// A job, with the bytes for its standard input.
    Job(&'a [u8]),
}

/// A command that runs under a supervisor process.
pub struct Kept {
    child: Child,
    orders: ChildStdin,
    is_hook: bool,
}

impl Kept {
    /// Starts the command with these environment variables and an initial deadline of `left` from now. This process
    /// must have no other children: if the supervisor is killed, this process kills all of its descendants.
    pub async fn start<S: AsRef<OsStr>>(
        command: &[S],
        env: &[(&str, String)],
        left: Duration,
    ) -> std::io::Result<Self> {
        adopt_orphans()?;
        Self::launch(Purpose::Role, command, env, left).await
    }

    /// Like `start`, for a job that reads `input` on its standard input. Several jobs may run at once, but if one's
    /// supervisor is killed, all are killed.
    pub async fn job<S: AsRef<OsStr>>(
        command: &[S],
        env: &[(&str, String)],
        input: &[u8],
        left: Duration,
    ) -> std::io::Result<Self> {
        adopt_orphans()?;
        Self::launch(Purpose::Job(input), command, env, left).await
    }

    /// Like `start`, for a hook. A hook gets no input, and its background processes keep running if it exits by itself.
    pub async fn hook(hook: &[String], env: &[(&str, String)], left: Duration) -> std::io::Result<Self> {
        Self::launch(Purpose::Hook, hook, env, left).await
    }

    async fn launch<S: AsRef<OsStr>>(
        purpose: Purpose<'_>,
        command: &[S],
        env: &[(&str, String)],
        left: Duration,
    ) -> std::io::Result<Self> {
        // Compute the deadline now, so that a slow start of the process does not extend it.
        let mut first = until(left);
        let (is_hook, is_job) = (matches!(purpose, Purpose::Hook), matches!(purpose, Purpose::Job(_)));
        if let Purpose::Job(input) = purpose {
            first = format!("{}\n{first}", hex::encode(input));
        }
        let mut keeper = Command::new(this_program()?);
        keeper
            .arg("keep-child")
            .args(is_hook.then_some("--hook"))
            .args(is_job.then_some("--input"))
            .arg(std::process::id().to_string())
            .arg("--")
            .args(command);
        // A process group of its own keeps the supervisor from getting signals that are sent to this process's group.
        keeper.process_group(0).stdin(Stdio::piped());
        // Discard output that has no reader, because writing it would kill the command or make it fail. A job keeps its
        // closed stdout: its output is lost, so it has to fail.
        if !is_job && is_closed(std::io::stdout()) {
            keeper.stdout(Stdio::null());
        }
        if is_closed(std::io::stderr()) {
            keeper.stderr(Stdio::null());
        }
        for (name, value) in env {
            keeper.env(name, value);
        }
        let mut child = keeper.spawn()?;
        let orders = child.stdin.take().ok_or_else(|| std::io::Error::other("no pipe to the keeper"))?;
        let mut this = Self { child, orders, is_hook };
        this.send_line(&first).await;
        Ok(this)
    }

    /// Sets the command's deadline to `left` from now.
    pub async fn allow(&mut self, left: Duration) {
        self.send_line(&until(left)).await;
    }

    /// Waits for the command to exit, and returns its exit code. If the supervisor was killed, it returns 1, and first
    /// kills the remaining descendants unless the command is a hook.
    pub async fn ended(&mut self) -> i32 {
        self.exited().await.unwrap_or(KILLED)
    }

    /// Like `ended`, but returns `None` if the command was killed, or never started, because its deadline had passed.
    pub async fn exited(&mut self) -> Option<i32> {
        let status = self.child.wait().await.ok();
        match status.and_then(|status| status.code()) {
            Some(code) => Some(code),
            None if status.and_then(|status| status.signal()) == Some(EXPIRED as i32) => None,
            None => {
                if !self.is_hook {
                    kill_all(None).await;
                }
                Some(1)
            }
        }
    }

    /// Sends SIGTERM to the command and its descendants. The deadline stays as it is.
    pub async fn terminate(&mut self) {
        self.send_line("finish\n").await;
    }

    /// Sends SIGTERM to the command and its descendants, and SIGKILL after `within`.
    pub async fn end(mut self, within: Duration) {
        self.allow(within).await;
        self.send_line("end\n").await;
        if tokio::time::timeout(within + EXIT_TIMEOUT, self.child.wait()).await.is_err() {
            // The supervisor itself hangs, so kill its whole process group.
            if let Some(group) = self.child.id().and_then(|id| i32::try_from(id).ok()) {
                let _ = killpg(Pid::from_raw(group), Signal::SIGKILL);
            }
        }
        self.ended().await;
    }

    async fn send_line(&mut self, order: &str) {
        // Write errors are ignored: the supervisor may have exited.
        let _ = self.orders.write_all(order.as_bytes()).await;
        let _ = self.orders.flush().await;
    }
}

/// The line that tells the supervisor its deadline: `left` from now, in `boottime` milliseconds.
fn until(left: Duration) -> String {
    format!("until {}\n", (boottime() + left).as_millis())
}

/// Whether the other end of this pipe or terminal is gone.
fn is_closed(output: impl AsFd) -> bool {
    let mut asked = [PollFd::new(output.as_fd(), PollFlags::empty())];
    poll(&mut asked, PollTimeout::ZERO).is_ok_and(|gone| gone > 0)
}

/// The path from which to start this program again. It also works after an upgrade has replaced the executable.
pub fn this_program() -> std::io::Result<PathBuf> {
    let path = std::env::current_exe()?;
    Ok(if path.exists() { path } else { "/proc/self/exe".into() })
}
