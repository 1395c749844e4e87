//! Writes the files `grant` and `token` for containers and hooks. They exist only while the agent holds the role.
//!
//! Hooks see the role's folder, and a container mounts a folder inside it. When agents share an engine, a new leader adopts the
//! container of the former one: it writes its name into the mounted folder, and from then on it alone writes there and stops the container.

use nix::unistd::{AccessFlags, access};
use std::path::{Path, PathBuf};
use tercet_core::ids::HolderId;
use tercet_core::leases::Grant;

const NAMES: [&str; 2] = ["grant", "token"];
/// The file in a mounted folder that names its owner: the agent that last led with it.
const OWNER: &str = ".owner";
/// The file in a role's folder with the path of another agent's mounted folder that this agent has adopted.
const ADOPTED: &str = "adopted";

pub fn write(folder: &Path, grant: &Grant) -> std::io::Result<()> {
    for folder in owned(folder, &grant.claim.holder) {
        for (name, text) in NAMES.into_iter().zip([grant.to_text(), grant.claim.token.to_string()]) {
            replace(&folder, name, &text)?;
        }
    }
    Ok(())
}

pub fn forget(folder: &Path, agent: &HolderId) {
    for folder in owned(folder, agent) {
        for name in NAMES {
            // The file may not exist, so errors are ignored.
            let _ = std::fs::remove_file(folder.join(name));
        }
    }
}

/// The folder that this agent's own containers mount.
pub fn for_containers(folder: &Path) -> PathBuf {
    folder.join("container")
}

/// Makes the leader the owner of its own mounted folder, and of the one that an existing container mounts.
pub fn claim(folder: &Path, mounted: Option<&Path>, leader: &HolderId) -> std::io::Result<()> {
    let own = for_containers(folder);
    std::fs::create_dir_all(&own)?;
    replace(&own, OWNER, leader.as_str())?;
    let Some(mounted) = mounted.filter(|mounted| *mounted != own) else { return Ok(()) };
    if adopted(folder).is_some_and(|earlier| earlier != mounted) {
        forget(folder, leader);
    }
    // Record the adoption before taking ownership, so that the watchdog can find and remove any grant written there.
    replace(folder, ADOPTED, &mounted.to_string_lossy())?;
    replace(mounted, OWNER, leader.as_str())
}

/// The name of the agent that owns a mounted folder: the one that last led with it.
pub fn owner(mounted: &Path) -> Option<String> {
    std::fs::read_to_string(mounted.join(OWNER)).ok()
}

pub fn is_writable(mounted: &Path) -> bool {
    access(mounted, AccessFlags::W_OK).is_ok()
}

/// The role's folder, and the mounted folders that belong to this agent.
fn owned(folder: &Path, agent: &HolderId) -> Vec<PathBuf> {
    let mounted = [for_containers(folder)].into_iter().chain(adopted(folder));
    let mounted = mounted.filter(|mounted| owner(mounted).as_deref() == Some(agent.as_str()));
    [folder.to_owned()].into_iter().chain(mounted).collect()
}

fn adopted(folder: &Path) -> Option<PathBuf> {
    std::fs::read_to_string(folder.join(ADOPTED)).ok().map(PathBuf::from)
}

/// Replaces a file atomically, so that a reader never sees a partial file.
pub fn replace(folder: &Path, name: &str, text: &str) -> std::io::Result<()> {
    let fresh = folder.join(format!(".{name}.new"));
    std::fs::write(&fresh, text)?;
    std::fs::rename(fresh, folder.join(name))
}
