//! Starts the demo's processes. Each runs in the demo's folder with an environment of its own, so it cannot find the user's cluster, and
//! the kernel kills it when the demo exits for any reason.

use crate::STEP_TIMEOUT;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::fs::{self, OpenOptions};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;
use tokio::process::{Child, Command};

pub const CONTEXT: &str = "context.toml";
const SERVER: &str = "tercetd";
const LOGS: &str = "logs";
const STOP_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Clone)]
pub struct Programs {
    pub tercet: PathBuf,
    pub tercetd: PathBuf,
    pub folder: PathBuf,
}

pub struct Process(Child);

/// The server beside this program, which has the same version, or else on the `PATH`.
pub fn find_server(tercet: &Path) -> Result<PathBuf, String> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let folders = tercet.parent().map(Path::to_owned).into_iter().chain(std::env::split_paths(&path));
    let found = folders.map(|folder| folder.join(SERVER)).find(|file| file.is_file());
    found.and_then(|file| std::path::absolute(file).ok()).ok_or_else(|| {
        format!("cannot find {SERVER} beside {} or on the PATH; install it, or run `cargo build`", tercet.display())
    })
}

/// Relative to the demo's folder.
pub fn log_file(name: &str) -> String {
    format!("{LOGS}/{name}.log")
}

impl Programs {
    /// The parent-death signal is tied to the thread that spawns, so call `spawn` on a thread that lives as long as the demo.
    pub fn command(&self, program: &Path, arguments: &[&str]) -> Command {
        let mut command = Command::new(&self.tercet);
        command.args(["exec-child", &std::process::id().to_string(), "--"]).arg(program).args(arguments);
        command.env_clear().env("HOME", &self.folder).env(tercet::context::ENV, self.folder.join(CONTEXT));
        // In a process group of its own, so that Ctrl-C reaches the demo alone.
        command.current_dir(&self.folder).stdin(Stdio::null()).process_group(0).kill_on_drop(true);
        command
    }

    /// Starts a process that writes to its log file.
    pub fn start(&self, name: &str, program: &Path, arguments: &[&str]) -> Result<Process, String> {
        let start = || {
            fs::create_dir_all(self.folder.join(LOGS))?;
            let log = OpenOptions::new().create(true).append(true).open(self.folder.join(log_file(name)))?;
            self.command(program, arguments).stdout(log.try_clone()?).stderr(log).spawn()
        };
        start().map(Process).map_err(|error| format!("cannot start {name}: {error}"))
    }

    pub async fn run_client(&self, arguments: &[&str]) -> Result<(), String> {
        let timeout = format!("{}s", STEP_TIMEOUT.as_secs());
        self.run(&self.tercet, &[arguments, &["--timeout", &timeout]].concat()).await
    }

    pub async fn run_server(&self, arguments: &[&str]) -> Result<(), String> {
        self.run(&self.tercetd, arguments).await
    }

    pub fn last_log_line(&self, name: &str) -> String {
        let log = fs::read_to_string(self.folder.join(log_file(name))).unwrap_or_default();
        log.lines().rfind(|line| !line.trim().is_empty()).unwrap_or("its log is empty").to_owned()
    }

    async fn run(&self, program: &Path, arguments: &[&str]) -> Result<(), String> {
        let failed = |why: &str| format!("`{} {}` failed: {}", program.display(), arguments.join(" "), why.trim());
        let output = self.command(program, arguments).output().await.map_err(|error| failed(&error.to_string()))?;
        if output.status.success() { Ok(()) } else { Err(failed(&String::from_utf8_lossy(&output.stderr))) }
    }
}

impl Process {
    /// `None` once it has exited.
    pub fn running_id(&mut self) -> Option<u32> {
        matches!(self.0.try_wait(), Ok(None)).then(|| self.0.id()).flatten()
    }

    /// SIGTERM, and SIGKILL if that takes too long.
    pub async fn stop(mut self) {
        if let Some(id) = self.running_id() {
            let _ = kill(Pid::from_raw(id as i32), Signal::SIGTERM);
            let _ = tokio::time::timeout(STOP_TIMEOUT, self.0.wait()).await;
        }
        self.kill().await;
    }

    pub async fn kill(mut self) {
        // An error means that it has exited already.
        let _ = self.0.kill().await;
    }
}
