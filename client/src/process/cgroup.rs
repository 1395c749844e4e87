//! A control group (cgroups(7), version 2) for the processes that a command starts. Killing the group also kills members that changed
//! their user, which otherwise only root can do. A group exists only where this process may create one, for example in a systemd unit
//! with `Delegate=yes`.

use std::fs;
use std::path::{Path, PathBuf};

/// A control group, nested in the group of the process that created it.
#[derive(Debug)]
pub struct Group(PathBuf);

impl Group {
    /// Creates a group. Returns `None` if this process may not, or the kernel lacks `cgroup.kill`.
    pub fn create() -> Option<Self> {
        let group = Self(own()?.join(format!("tercet-{}", std::process::id())));
        fs::create_dir(&group.0).ok()?;
        let can_end = fs::OpenOptions::new().write(true).open(group.0.join(KILL)).is_ok();
        if !can_end {
            group.remove();
        }
        can_end.then_some(group)
    }

    /// Refers to a group that another process has created.
    pub fn at(path: &Path) -> Self {
        Self(path.to_owned())
    }

    pub fn path(&self) -> &Path {
        &self.0
    }

    /// Moves a process into the group. Its future children are members too.
    pub fn take(&self, pid: u32) -> std::io::Result<()> {
        fs::write(self.0.join("cgroup.procs"), pid.to_string())
    }

    /// Makes the kernel send SIGKILL to all members of the group.
    pub fn kill(&self) {
        // The group may already have been removed.
        let _ = fs::write(self.0.join(KILL), "1");
    }

    /// Removes the group, unless it has members.
    pub fn remove(&self) {
        let _ = fs::remove_dir(&self.0);
    }
}

const KILL: &str = "cgroup.kill";

/// The path of this process's own control group, read from `/proc`.
fn own() -> Option<PathBuf> {
    let groups = fs::read_to_string("/proc/self/cgroup").ok()?;
    let own = Path::new(groups.lines().find_map(|line| line.strip_prefix("0::"))?);
    let mounts = fs::read_to_string("/proc/self/mountinfo").ok()?;
    mounts.lines().find_map(|line| {
        let (mount, of) = line.split_once(" - ")?;
        let mut fields = mount.split(' ').skip(3);
        let (root, point) = (fields.next()?, fields.next()?);
        of.starts_with("cgroup2 ").then(|| Some(Path::new(point).join(own.strip_prefix(root).ok()?)))?
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::process::ExitStatusExt;
    use std::process::Command;

    #[test]
    fn the_kernel_ends_all_members() {
        let Some(group) = Group::create() else {
            return tercet_needs::Need::Cgroup.skip("this process cannot create a control group");
        };
        let mut member = Command::new("sleep").arg("600").spawn().unwrap();
        let mut other = Command::new("sleep").arg("600").spawn().unwrap();
        group.take(member.id()).unwrap();
        group.kill();
        assert_eq!(member.wait().unwrap().signal(), Some(9));
        assert!(other.try_wait().unwrap().is_none(), "it was no member");
        other.kill().unwrap();
        other.wait().unwrap();
        group.remove();
        assert!(!group.path().exists());
    }
}
