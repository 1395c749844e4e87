//! Runs hooks. A hook is a program with arguments; it runs without a shell and with a timeout.

use crate::process::supervised::Kept;
use std::path::Path;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep};

/// How long a hook may run, unless the role's lease ends sooner.
pub const TIMEOUT: Duration = Duration::from_secs(30);
/// How often the agent sends a new deadline to the process that supervises a running hook, which kills the hook at that
/// deadline.
const EXTEND_INTERVAL: Duration = Duration::from_millis(100);
/// The environment variable that gives a hook the folder with the files `grant` and `token`.
const STATE: &str = "TERCET_STATE";

/// Runs the `ready` hook, which tells whether the agent could take over its role. An empty hook succeeds. The error
/// says how the hook failed.
pub async fn check(hook: &[String], folder: &Path) -> Result<(), String> {
    Hooks::default().run(hook, &[], folder, || TIMEOUT).await
}

/// Runs the `on_promote` and `on_demote` commands (hooks) of one role. One hook runs at a time, and none outlives this
/// process.
#[derive(Default)]
pub struct Hooks {
    running: Mutex<Option<Kept>>,
}

impl Hooks {
    /// Runs a hook with these environment variables. An empty hook succeeds. `left` is polled for the time that the
    /// hook may still run, and the hook is killed when that time reaches zero.
    pub async fn run(
        &self,
        hook: &[String],
        env: &[(&str, String)],
        folder: &Path,
        left: impl Fn() -> Duration,
    ) -> Result<(), String> {
        let mut running = self.running.lock().await;
        // Kill the hook of an earlier call that was cancelled because the role was lost.
        if let Some(given_up) = running.take() {
            given_up.end(Duration::ZERO).await;
        }
        let Some(program) = hook.first() else { return Ok(()) };
        let begun = Instant::now();
        let left = || left().min(TIMEOUT.saturating_sub(begun.elapsed()));
        let env = [env, &[(STATE, folder.display().to_string())]].concat();
        let started = Kept::hook(hook, &env, left()).await;
        let kept = running.insert(started.map_err(|error| format!("cannot start a process: {error}"))?);
        let code = loop {
            tokio::select! {
                code = kept.ended() => break Some(code),
                () = sleep(EXTEND_INTERVAL) => {}
            }
            if left().is_zero() {
                break None;
            }
            kept.allow(left()).await;
        };
        let kept = running.take();
        match code {
            Some(0) => return Ok(()),
            Some(code) if !left().is_zero() => return Err(format!("{program} failed with exit code {code}")),
            _ => {}
        }
        // Kill the hook that timed out. `end` returns even if the process cannot be killed.
        if let Some(late) = kept {
            late.end(Duration::ZERO).await;
        }
        Err(format!("{program} did not end in time and was killed"))
    }
}
