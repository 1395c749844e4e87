//! Writes the files `grant` and `token` for containers and hooks. The files exist only while the agent holds the role.
//!
//! Hooks see the role's folder, and a container mounts a folder inside it. When agents share an engine, a new leader
//! adopts the container of the former one: the new leader writes its name into the mounted folder, and from then on it
//! alone writes there and stops the container.

use nix::unistd::{AccessFlags, access};
use std::path::{Path, PathBuf};
use tercet_core::ids::HolderId;
use tercet_core::leases::Grant;

const NAMES: [&str; 2] = ["grant", "token"];
/// The file in a container's mounted folder that names the folder's owner: the agent that last held the role with that
/// container.
const OWNER: &str = ".owner";
/// The file in a role's folder that holds the path of the folder mounted by a container that this agent took over from
/// another agent.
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
            // The `grant` or `token` file may not exist, so errors are ignored.
            let _ = std::fs::remove_file(folder.join(name));
        }
    }
}

/// The folder that this agent's own containers mount.
pub fn for_containers(folder: &Path) -> PathBuf {
    folder.join("container")
}

/// Makes the agent `leader` the owner of the folders through which containers see the role's grant: the folder for the
/// agent's own containers, and `mounted`, which an existing container mounts.
pub fn claim(folder: &Path, mounted: Option<&Path>, leader: &HolderId) -> std::io::Result<()> {
    let own = for_containers(folder);
    std::fs::create_dir_all(&own)?;
    replace(&own, OWNER, leader.as_str())?;
    let Some(mounted) = mounted.filter(|mounted| *mounted != own) else { return Ok(()) };
    if adopted(folder).is_some_and(|earlier| earlier != mounted) {
        forget(folder, leader);
    }
    // The container mounts another agent's folder. Record that folder's path before taking it over, so that the
    // watchdog process can find and remove any grant written there.
    replace(folder, ADOPTED, &mounted.to_string_lossy())?;
    replace(mounted, OWNER, leader.as_str())
}

/// The name of the agent that owns a container's mounted folder: the agent that last held the role with that container.
pub fn owner(mounted: &Path) -> Option<String> {
    std::fs::read_to_string(mounted.join(OWNER)).ok()
}

pub fn is_writable(mounted: &Path) -> bool {
    access(mounted, AccessFlags::W_OK).is_ok()
}

/// The folders in which this agent keeps the grant files: the role's folder, and the container-mounted folders that the
/// agent owns.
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
