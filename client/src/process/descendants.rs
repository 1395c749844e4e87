//! Finds and signals all descendants of this process, including orphans in their own sessions. The `child` argument names a process
//! that is reaped elsewhere.

use nix::errno::Errno;
use nix::sys::signal::{Signal, kill};
use nix::sys::wait::{WaitPidFlag, waitpid};
use nix::unistd::Pid;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The interval between checks for processes that survived SIGKILL.
const RECHECK_INTERVAL: Duration = Duration::from_millis(10);
/// After this long, surviving processes are logged, and the checks slow to this interval.
const WARN_AFTER: Duration = Duration::from_secs(1);

/// Makes this process a subreaper: an orphaned descendant becomes its child.
pub fn adopt_orphans() -> std::io::Result<()> {
    #[cfg(target_os = "linux")]
    nix::sys::prctl::set_child_subreaper(true)?;
    Ok(())
}

/// Renames this process. A supervisor needs its own name, so that `killall tercet` does not also kill the process that
/// must clean up after the role.
pub fn take_name(name: &std::ffi::CStr) {
    #[cfg(target_os = "linux")]
    // A failed rename is not worth stopping for.
    let _ = nix::sys::prctl::set_name(name);
    #[cfg(not(target_os = "linux"))]
    let _ = name;
}

/// Sends a signal to all running descendants.
pub fn signal_all(child: Option<u32>, signal: Signal) {
    for pid in running(child) {
        // The process may have exited meanwhile.
        let _ = kill(pid, signal);
    }
}

/// Kills all descendants, and returns only when none is left. There is no timeout, because a successor must not start
/// while one of them still runs.
pub async fn kill_all(child: Option<u32>) {
    let begun = Instant::now();
    let mut is_logged = false;
    loop {
        collect(child);
        let left = running(child);
        let Some(first) = left.first() else { return };
        signal_all(child, Signal::SIGKILL);
        if begun.elapsed() < WARN_AFTER {
            sleep(RECHECK_INTERVAL).await;
            continue;
        }
        if !std::mem::replace(&mut is_logged, true) {
            let why = match kill(*first, None) {
                Err(Errno::EPERM) => "it runs as another user; do not change the user in a role's command",
                _ => "it has not exited after SIGKILL",
            };
            crate::tell!("cannot kill process {first}: {why}; retrying");
        }
        sleep(WARN_AFTER).await;
    }
}

/// Reaps orphans that have exited.
pub fn collect(child: Option<u32>) {
    let me = Pid::this();
    for (pid, parent, _) in processes() {
        if parent == me && child != u32::try_from(pid.as_raw()).ok() {
            let _ = waitpid(pid, Some(WaitPidFlag::WNOHANG));
        }
    }
}

/// Lists the running descendants. Without `/proc`, it lists only `child`.
pub fn running(child: Option<u32>) -> Vec<Pid> {
    let processes = processes();
    if processes.is_empty() {
        return child.and_then(|id| i32::try_from(id).ok()).map(Pid::from_raw).into_iter().collect();
    }
    let mut family = BTreeSet::from([Pid::this()]);
    while processes.iter().fold(false, |grew, (pid, parent, _)| grew | (family.contains(parent) && family.insert(*pid)))
    {
    }
    let ours =
        |(pid, _, runs): &(Pid, Pid, bool)| (*runs && *pid != Pid::this() && family.contains(pid)).then_some(*pid);
    processes.iter().filter_map(ours).collect()
}

/// Lists every process in `/proc`, with its parent and whether it is alive (not a zombie).
fn processes() -> Vec<(Pid, Pid, bool)> {
    let Ok(entries) = std::fs::read_dir("/proc") else { return Vec::new() };
    let read = |entry: std::fs::DirEntry| {
        let pid: i32 = entry.file_name().to_str()?.parse().ok()?;
        // The process name ends at the last parenthesis and may hold any bytes, including invalid UTF-8.
        let stat = std::fs::read(entry.path().join("stat")).ok()?;
        let stat = String::from_utf8_lossy(&stat);
        let mut fields = stat.rsplit_once(')')?.1.split_ascii_whitespace();
        let (state, parent) = (fields.next()?, fields.next()?.parse().ok()?);
        Some((Pid::from_raw(pid), Pid::from_raw(parent), !matches!(state, "Z" | "X")))
    };
    entries.flatten().filter_map(read).collect()
}
