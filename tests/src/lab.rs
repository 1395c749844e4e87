//! A private network for one test, with machines that may run a container engine. The test runs itself again in new network, mount
//! and process namespaces, so its addresses and ports are its own, and every process ends with it.

use crate::process::Process;
use crate::{eventually, programs, slots};
use std::fs::File;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

const INSIDE: &str = "TERCET_LAB";
/// The file in the lab's folder with the panic of the test inside. The test outside repeats it, after the long logs.
const PANIC: &str = "panic.txt";
const NEEDED: [&str; 9] =
    ["busybox", "curl", "dig", "docker", "docker-registry", "dockerd", "ip", "iptables", "unbound"];
pub const LIMIT: Duration = Duration::from_secs(180);

pub struct Lab {
    folder: PathBuf,
}

impl Lab {
    /// In the test's own process, runs the test again in the namespaces and returns `None`. There it returns the lab.
    pub fn enter() -> Option<Self> {
        Self::enter_with(&[])
    }

    /// For a test that needs further programs.
    pub fn enter_with(programs: &[&str]) -> Option<Self> {
        Self::enter_needing(&[&NEEDED, programs].concat())
    }

    /// For a test that needs only these programs.
    pub fn enter_needing(needed: &[&str]) -> Option<Self> {
        if let Some(folder) = std::env::var_os(INSIDE) {
            let lab = Self { folder: folder.into() };
            let (usual, file) = (std::panic::take_hook(), lab.folder.join(PANIC));
            std::panic::set_hook(Box::new(move |panic| {
                usual(panic);
                let _ = File::create_new(&file).and_then(|mut first| write!(first, "{panic}"));
            }));
            lab.sh("ip link set lo up; mkdir -p /etc/docker; for it in /run /etc/docker /opt; do mount -t tmpfs none $it; done");
            return Some(lab);
        }
        let unshare = || {
            let mut command = Command::new("unshare");
            command.args(["--net", "--mount", "--uts", "--pid", "--fork", "--kill-child", "--mount-proc"]);
            command
        };
        if !unshare().arg("true").output().is_ok_and(|output| output.status.success()) {
            tercet_needs::Need::Namespaces.skip("this process cannot create namespaces");
            return None;
        }
        if needed.iter().any(|program| tercet_needs::Need::LabPrograms.lacks(program)) {
            return None;
        }
        let (programs, _slot) = (programs::folder(), slots::lab());
        let folder = tempfile::Builder::new().prefix("tercet-lab-").tempdir().unwrap();
        // A shell is the first process, because it reaps orphans. The test inherits `TERCET_SKIPS`, so its skips are recorded.
        let status = unshare()
            .args(["bash", "-c", "\"$@\" & wait $!", "lab"])
            .arg(std::env::current_exe().unwrap())
            .args(["--exact", std::thread::current().name().unwrap(), "--nocapture"])
            .env(INSIDE, folder.path())
            .env("TERCET_PROGRAMS", programs)
            .status();
        let panic = std::fs::read_to_string(folder.path().join(PANIC)).unwrap_or_default();
        assert!(status.unwrap().success(), "the test failed in its namespaces; its output is above\n{panic}");
        None
    }

    pub fn folder(&self) -> &Path {
        &self.folder
    }

    fn shell(&self, script: &str) -> Command {
        let mut bash = Command::new("bash");
        bash.args(["-c", &format!("exec 2>&1\nset -euo pipefail\n{script}")]).current_dir(&self.folder).env_clear();
        bash.env("PATH", format!("{}:{}", programs::folder().display(), std::env::var("PATH").unwrap()));
        bash.env("HOME", &self.folder).env("DOCKER_BUILDKIT", "0").stdin(Stdio::null());
        bash
    }

    /// The output of a script, as an error if it failed.
    pub fn try_sh(&self, script: &str) -> Result<String, String> {
        let output = self.shell(script).output().unwrap();
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        if output.status.success() { Ok(text) } else { Err(text) }
    }

    pub fn sh(&self, script: &str) -> String {
        self.try_sh(script).unwrap_or_else(|output| panic!("{script}\nfailed:\n{output}"))
    }

    /// Repeats a script until it succeeds.
    pub fn until(&self, script: &str) -> String {
        eventually(script, LIMIT, || self.try_sh(script))
    }

    pub fn start(&self, script: &str) -> Process {
        Process::start(self.shell(script))
    }

    /// Starts a container engine with its socket at `/run/NAME.sock`. `prefix` can enter a network namespace.
    pub fn engine(&self, name: &str, prefix: &str, options: &str) -> Process {
        let engine = self.start(&format!(
            "exec {prefix} dockerd --data-root /run/{name}-data --exec-root /run/{name}-exec --pidfile /run/{name}.pid \
             -H unix:///run/{name}.sock --cgroup-parent /tercet-test {options}"
        ));
        let answers = || self.try_sh(&format!("docker -H unix:///run/{name}.sock version"));
        eventually("the engine answers", LIMIT, || answers().map_err(|_| engine.output()));
        self.sh(&format!(
            "mkdir -p root/bin; cp $(command -v busybox) root/bin; for it in sh httpd mkdir sleep; do ln -sf busybox root/bin/$it; done
             tar -C root -c . | docker -H unix:///run/{name}.sock import - busybox"
        ));
        engine
    }

    /// The cluster's state and the end of each log, for a failed test.
    pub fn describe(&self) -> String {
        let script =
            "set +e; for it in 'service show' 'route show' 'alert list' 'get rollouts'; do timeout 9 tercet $it; done
                      tail -n 25 *.log";
        self.try_sh(script).unwrap_or_else(|output| output)
    }
}
