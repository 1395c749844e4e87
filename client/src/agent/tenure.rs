//! Records what runs on this machine while a role is held, and stops it. Both the agent and its watchdog use this module.

use super::EngineError;
use super::engine::{Belongs, Engine};
use super::grant;
use super::hooks::Hooks;
use serde::{Deserialize, Serialize};
use std::fs::{File, TryLockError};
use std::io::{Error, ErrorKind, Seek, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// How long the engine may take to answer, beyond the time that its containers have.
const ANSWER: Duration = Duration::from_secs(10);
/// What a hook always gets, however long the containers took.
const LEAST: Duration = Duration::from_secs(1);
const PROMOTED: &str = "promoted";

/// What must end with a role.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Tenure {
    pub of: Belongs,
    /// Where containers and hooks see the grant.
    pub folder: PathBuf,
    /// The socket of the engine whose containers end with the role.
    pub engine: Option<PathBuf>,
    pub on_demote: Vec<String>,
}

impl Tenure {
    /// Ends all of it in the time that is `left`, of which containers have `grace` before they are killed. An error says
    /// what may go on.
    pub async fn end(&self, hooks: &Hooks, grace: Duration, left: impl Fn() -> Duration) -> Result<(), String> {
        grant::forget(&self.folder, &self.of.agent);
        // The hook gets its turn also if the engine does not answer.
        let stopped = self.stop_containers(grace, left().max(LEAST)).await;
        let begun = Instant::now();
        let left = || left().max(LEAST.saturating_sub(begun.elapsed()));
        let demoted = hooks.run(&self.on_demote, &self.variables(), &self.folder, left).await;
        stopped.and(demoted)
    }

    /// Whether anything of it is left on this machine that could be asked for.
    pub fn is_reachable(&self) -> bool {
        self.folder.exists() || self.engine.as_ref().is_some_and(|socket| socket.exists())
    }

    /// Stops its containers, which have `grace` before they are killed.
    pub async fn stop_containers(&self, grace: Duration, within: Duration) -> Result<(), String> {
        let Some(socket) = &self.engine else { return Ok(()) };
        let stop = async {
            let engine = Engine::connect(socket).await?;
            // Also one that does not run yet: the engine may be about to start it.
            for container in engine.of_role(&self.of, true).await? {
                engine.stop(&container, grace).await?;
            }
            Ok::<_, EngineError>(())
        };
        let why = match timeout(within.min(grace + ANSWER), stop).await {
            Ok(Ok(())) => return Ok(()),
            Ok(Err(error)) => error.to_string(),
            Err(_) => "the engine does not answer".into(),
        };
        Err(format!("cannot stop its container: {why}"))
    }

    /// What is told to hooks at any time.
    fn variables(&self) -> [(&'static str, String); 2] {
        [("TERCET_ROLE", self.of.role.to_string()), ("TERCET_HOLDER", self.of.agent.to_string())]
    }
}

/// The file `promoted` of a role: it holds the fencing token from before anything of a tenure starts until all of it has
/// ended, also over a power cut. A watchdog that ends a tenure says so there and keeps it locked, and meanwhile no other one begins.
pub struct Promoted(File);

impl Promoted {
    /// The token whose tenure has not ended; empty if there is none. Without the file nobody knows.
    pub fn left(folder: &Path) -> std::io::Result<String> {
        std::fs::read_to_string(folder.join(PROMOTED))
    }

    /// Makes the file if need be. An error of the kind `WouldBlock` while another process has it.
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

    /// A tenure begins.
    pub fn begin(folder: &Path, token: u64) -> std::io::Result<()> {
        Self::lock(folder)?.set(&token.to_string())?;
        // The file may be new.
        File::open(folder)?.sync_all()
    }

    /// All of it is being ended, whatever its agent wants by now.
    pub fn ending(&mut self) -> std::io::Result<()> {
        self.set("ending")
    }

    /// All of the tenure has ended.
    pub fn clear(&mut self) -> std::io::Result<()> {
        self.set("")
    }

    fn set(&mut self, token: &str) -> std::io::Result<()> {
        self.0.rewind()?;
        self.0.set_len(0)?;
        self.0.write_all(token.as_bytes())?;
        self.0.sync_all()
    }
}
