//! Records that a role's containers and hooks may be running on this machine, and stops them when the tenure ends. Both
//! the agent and its watchdog process use this module.

use super::EngineError;
use super::engine::{Belongs, Engine};
use super::grant;
use super::hooks::Hooks;
use serde::{Deserialize, Serialize};
use std::fs::{File, TryLockError};
use std::io::{Error, ErrorKind};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// How long the container engine may take to stop a role's containers, in addition to the containers' grace period.
const ENGINE_TIMEOUT: Duration = Duration::from_secs(10);
/// The minimum time for stopping containers, and again for `on_demote`, even if the lease has run out.
const MIN_STEP_TIME: Duration = Duration::from_secs(1);
const PROMOTED: &str = "promoted";

/// Describes how to end a tenure: the grant files to remove, the containers to stop and the hook to run.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Tenure {
    pub of: Belongs,
    /// The role's folder, in which containers and hooks see the grant.
    pub folder: PathBuf,
    /// The container engine's socket, if the role's containers must stop when the tenure ends.
    pub engine: Option<PathBuf>,
    pub on_demote: Vec<String>,
}

impl Tenure {
    /// Removes the grant files, stops the containers and runs `on_demote`, within the time that `left` returns.
    /// Containers are killed after `grace`. An error names the part that may still be running.
    pub async fn end(&self, hooks: &Hooks, grace: Duration, left: impl Fn() -> Duration) -> Result<(), String> {
        grant::forget(&self.folder, &self.of.agent);
        // `on_demote` runs even if the containers could not be stopped.
        let stopped = self.stop_containers(grace, left().max(MIN_STEP_TIME)).await;
        let begun = Instant::now();
        let left = || left().max(MIN_STEP_TIME.saturating_sub(begun.elapsed()));
        let demoted = hooks.run(&self.on_demote, &self.variables(), &self.folder, left).await;
        stopped.and(demoted)
    }

    /// Whether the role's folder or the container engine's socket still exists. If both are gone, retrying the tenure's
    /// cleanup is pointless.
    pub fn is_reachable(&self) -> bool {
        self.folder.exists() || self.engine.as_ref().is_some_and(|socket| socket.exists())
    }

    /// Stops the role's containers, and kills them after `grace`.
    pub async fn stop_containers(&self, grace: Duration, within: Duration) -> Result<(), String> {
        let Some(socket) = &self.engine else { return Ok(()) };
        let stop = async {
            let engine = Engine::connect(socket).await?;
            // Include containers that are not running, because the container engine may be about to start one.
            for container in engine.of_role(&self.of, true).await? {
                engine.stop(&container, grace).await?;
            }
            Ok::<_, EngineError>(())
        };
        let why = match timeout(within.min(grace + ENGINE_TIMEOUT), stop).await {
            Ok(Ok(())) => return Ok(()),
            Ok(Err(error)) => error.to_string(),
            Err(_) => "the engine does not answer".into(),
        };
        Err(format!("cannot stop its container: {why}"))
    }

    /// The environment variables of `on_demote`. They include no grant, because the lease may have expired.
    fn variables(&self) -> [(&'static str, String); 2] {
        [("TERCET_ROLE", self.of.role.to_string()), ("TERCET_HOLDER", self.of.agent.to_string())]
    }
}

/// A role's `promoted` file. It holds the fencing token from before a tenure's first container or hook starts until all
/// have stopped, so the cleanup survives a power cut. A watchdog process that ends a tenure writes `ending` to the file
/// and keeps the file locked, so that no new tenure begins meanwhile.
pub struct Promoted(File);

impl Promoted {
    /// Reads the role's `promoted` file: the fencing token of an unfinished tenure, `ending` during the watchdog's
    /// cleanup, or nothing if no tenure needs cleanup. An error means that the state is unknown.
    pub fn left(folder: &Path) -> std::io::Result<String> {
        std::fs::read_to_string(folder.join(PROMOTED))
    }

    /// Creates the role's `promoted` file if necessary, and locks it. Fails with `WouldBlock` while another process
    /// holds the lock.
    pub fn lock(folder: &Path) -> std::io::Result<Self> {
        let file = File::options().create(true).truncate(false).write(true).open(folder.join(PROMOTED))?;
        match file.try_lock() {
            Ok(()) => Ok(Self(file)),
            Err(TryLockError::WouldBlock) => {
                Err(Error::new(ErrorKind::WouldBlock, "its watchdog is still cleaning up the previous tenure"))
            }
            Err(TryLockError::Error(error)) => Err(error),
        }
    }

    /// Durably records that the tenure with this fencing token begins.
    pub fn begin(folder: &Path, token: u64) -> std::io::Result<()> {
        Self::lock(folder)?.set(&token.to_string())?;
        // Sync the folder too, because the `promoted` file may be new.
        File::open(folder)?.sync_all()
    }

    /// Records that the watchdog process is ending the tenure. An agent that reads this record gives up the role.
    pub fn ending(&mut self) -> std::io::Result<()> {
        self.set("ending")
    }

    /// Records that the tenure's containers have stopped and its `on_demote` hook has succeeded.
    pub fn clear(&mut self) -> std::io::Result<()> {
        self.set("")
    }

    /// Replaces the content of the role's `promoted` file, which records an unfinished tenure. Writes before it
    /// truncates, because after a power cut an empty file would skip `on_demote`, while any other content leads to the
    /// tenure's cleanup. The file is not replaced by a rename, which would lose its lock.
    fn set(&mut self, token: &str) -> std::io::Result<()> {
        self.0.write_all_at(token.as_bytes(), 0)?;
        self.0.set_len(token.len() as u64)?;
        self.0.sync_all()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_that_changes_is_never_empty_and_stays_locked() {
        let folder = tempfile::tempdir().unwrap();
        let left = || Promoted::left(folder.path()).unwrap();
        let mut promoted = Promoted::lock(folder.path()).unwrap();
        promoted.set("7").unwrap();
        std::thread::scope(|scope| {
            let writer = scope.spawn(|| {
                for record in ["ending", "12345678", "ending", "7"].repeat(10) {
                    promoted.set(record).unwrap();
                    assert_eq!(left(), record);
                }
            });
            // A concurrent reader sees the states that a crash could leave.
            while !writer.is_finished() {
                assert_ne!(left(), "");
            }
        });
        assert!(Promoted::lock(folder.path()).is_err_and(|error| error.kind() == ErrorKind::WouldBlock));
        promoted.clear().unwrap();
        assert_eq!(left(), "");
    }
}
