//! Reads and validates `agent.toml`.

use crate::connection::context::{ContextError, read_bounded};
use crate::{base::duration, process::program};
use serde::Deserialize;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tercet_core::agents::MAX_STANDING;
use tercet_core::ids::{HolderId, LeaseId};
use tercet_core::text;

/// The shortest time between two of an agent's heartbeat reports to the clouds.
pub const MOST_OFTEN: Duration = Duration::from_millis(100);
/// The maximum length of an image name.
const MAX_IMAGE_BYTES: usize = 255;

/// The configuration of one agent.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Config {
    /// The agent's id, as registered with `tercet agent create`. It holds roles under this name.
    #[serde(deserialize_with = "HolderId::deserialize_plain")]
    pub id: HolderId,
    /// The interval between the agent's heartbeat reports to the clouds when nothing changes.
    #[serde(default = "five_seconds", deserialize_with = "duration::deserialize")]
    pub report_every: Duration,
    /// The folder in which grants are written for containers and hooks.
    #[serde(default = "default_state_dir")]
    pub state_dir: PathBuf,
    /// The container engine's socket; without one the agent runs only hooks, and no containers.
    pub engine: Option<PathBuf>,
    /// The loopback address of the agent's HTTP API, which serves the requests that only a role's holder accepts.
    pub listen: Option<SocketAddr>,
    /// The roles that the agent campaigns for, each a `[[role]]` table in the file. There must be at least one.
    #[serde(rename = "role")]
    pub roles: Vec<RoleConfig>,
}

/// The hooks and the container that an agent runs for one role.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RoleConfig {
    /// The name of a role that exists in the agent's tenant.
    pub name: LeaseId,
    /// The command that runs after the election, before the agent announces that it leads. A failure releases the role.
    #[serde(default)]
    pub on_promote: Vec<String>,
    /// The command that runs when this agent stops holding the role. It is retried until it succeeds, so it may run
    /// more than once. No other agent leads before the command succeeds, unless the lease expires or a container drains
    /// after a handover.
    #[serde(default)]
    pub on_demote: Vec<String>,
    /// The readiness command that the agent runs repeatedly while it does not hold the role. Exit code 0 means that
    /// this agent could take over now.
    #[serde(default)]
    pub ready: Vec<String>,
    /// A file with the service's replication position: an integer or a PostgreSQL LSN. A higher position ranks first in
    /// elections. An agent that cannot read a position from the file is not a candidate.
    pub epoch_file: Option<PathBuf>,
    /// How long the former holder's container keeps running after a handover of the role, to finish its requests.
    #[serde(default = "two_seconds", deserialize_with = "duration::deserialize")]
    pub drain: Duration,
    /// The container to run for the role, which needs [`Config::engine`]. Without one, only hooks run.
    pub container: Option<ContainerConfig>,
}

/// Whether a role's container also runs while its agent does not hold the role.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Standby {
    /// The container starts when the role is won, and stops when the role is lost.
    #[default]
    Cold,
    /// The container always runs. The file with the role's grant exists only while the agent leads.
    Warm,
}

/// The container of a role.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ContainerConfig {
    /// The container's name on the container engine.
    pub name: String,
    /// The container's image, until a `POST /deploy` request replaces it. The container engine must have the image
    /// already, because agents do not pull images for roles.
    pub image: String,
    /// The command and its arguments. If it is empty, the image's default command runs.
    #[serde(default)]
    pub command: Vec<String>,
    /// The environment variables, each as `NAME=value`.
    #[serde(default)]
    pub env: Vec<String>,
    /// The container's network: `host`, `none`, `bridge` or a network's name.
    #[serde(default = "bridge")]
    pub network: String,
    /// Whether the container also runs while another agent leads. By default it does not.
    #[serde(default)]
    pub standby: Standby,
}

fn five_seconds() -> Duration {
    Duration::from_secs(5)
}

fn two_seconds() -> Duration {
    Duration::from_secs(2)
}

fn default_state_dir() -> PathBuf {
    "agent-state".into()
}

fn bridge() -> String {
    "bridge".into()
}

impl Config {
    /// Reads and validates `agent.toml`. Relative paths in the file are relative to the file's folder.
    pub fn read(path: &Path) -> Result<Self, ContextError> {
        let invalid = |why: String| ContextError::Invalid { path: path.to_owned(), why };
        let bytes = read_bounded(path)?;
        let text = text::decode(&bytes).map_err(|error| invalid(error.to_string()))?;
        let mut config: Self = toml::from_str(&text).map_err(|error| invalid(error.to_string()))?;
        let folder = path.parent().unwrap_or(Path::new(""));
        config.state_dir = std::path::absolute(folder.join(&config.state_dir)).map_err(|e| invalid(e.to_string()))?;
        config.engine = config.engine.map(|socket| folder.join(socket));
        for role in &mut config.roles {
            role.epoch_file = role.epoch_file.take().map(|file| folder.join(file));
        }
        config.check().map_err(invalid)?;
        Ok(config)
    }

    fn check(&self) -> Result<(), String> {
        if self.roles.is_empty() || self.roles.len() > MAX_STANDING {
            return Err(format!("an agent needs 1 to {MAX_STANDING} roles; write each as [[role]]"));
        }
        let mut names: Vec<_> = self.roles.iter().map(|role| &role.name).collect();
        names.sort();
        if let Some(pair) = names.windows(2).find(|pair| pair[0] == pair[1]) {
            return Err(format!("role {} is listed twice; remove one entry", pair[0]));
        }
        if self.report_every < MOST_OFTEN {
            return Err(format!("report_every must be at least {MOST_OFTEN:?}"));
        }
        if let Some(address) = self.listen.filter(|address| !address.ip().is_loopback()) {
            return Err(format!(
                "listen = \"{address}\" would receive the token unencrypted from other machines; listen on 127.0.0.1, behind \
                 a TLS-terminating proxy if other machines need access"
            ));
        }
        for role in &self.roles {
            let hooks = [("on_promote", &role.on_promote), ("on_demote", &role.on_demote), ("ready", &role.ready)];
            for (name, program) in hooks.into_iter().filter_map(|(name, hook)| Some((name, hook.first()?))) {
                program::check(program.as_ref()).map_err(|why| format!("{name} of role {}: {why}", role.name))?;
            }
        }
        let mut containers = BTreeSet::new();
        for container in self.roles.iter().filter_map(|role| role.container.as_ref()) {
            check_image(&container.image)?;
            if !containers.insert(&container.name) {
                return Err(format!("two roles use the container name {}; give each its own", container.name));
            }
        }
        Ok(())
    }
}

/// Checks that an image name has the form `[registry/]path[:tag][@digest]`, with no character that a shell or a
/// container engine could interpret.
pub fn check_image(image: &str) -> Result<(), String> {
    let allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-' | '/' | ':' | '@');
    let well_formed = !image.is_empty()
        && image.len() <= MAX_IMAGE_BYTES
        && image.chars().all(allowed)
        && image.starts_with(|c: char| c.is_ascii_alphanumeric())
        && image.ends_with(|c: char| c.is_ascii_alphanumeric())
        && image.split('/').all(|part| !part.is_empty() && part.starts_with(|c: char| c.is_ascii_alphanumeric()));
    if well_formed {
        Ok(())
    } else {
        Err(format!("{image:?} is not a valid image name; write for example shop/web:1.2"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_images_hold_nothing_that_could_be_more() {
        for good in ["web", "shop/web:1.2", "registry.local:5000/shop/web@sha256:abc", "a_b-c.d"] {
            assert_eq!(check_image(good), Ok(()), "{good}");
        }
        for bad in ["", "-web", "web;rm", "web latest", "$(x)", "../web", "web/", "a//b", "web\n", "`x`", ":tag"] {
            assert!(check_image(bad).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn a_file_says_what_is_wrong_with_it() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("agent.toml");
        let read = |text: &str| {
            std::fs::write(&path, text).unwrap();
            Config::read(&path)
        };
        let good = read("id = \"a\"\n[[role]]\nname = \"primary\"\ndrain = \"500ms\"\n").unwrap();
        assert_eq!((good.roles[0].drain, good.report_every), (Duration::from_millis(500), Duration::from_secs(5)));
        for (text, why) in [
            ("id = \"a\"\nrole = []\n", "1 to 64 roles"),
            ("id = \"A\"\n[[role]]\nname = \"x\"\n", "holder"),
            ("id = \"a\"\n[[role]]\nname = \"x\"\n[[role]]\nname = \"x\"\n", "twice"),
            ("id = \"a\"\n[[role]]\nname = \"x\"\ndrian = \"1s\"\n", "drian"),
            ("id = \"a\"\n[[role]]\nname = \"x\"\n[role.container]\nname = \"w\"\nimage = \"a b\"\n", "image"),
            ("id = \"a\"\nlisten = \"0.0.0.0:7900\"\n[[role]]\nname = \"x\"\n", "unencrypted"),
            ("id = \"a\"\n[[role]]\nname = \"x\"\non_promote = [\"./promot\"]\n", "on_promote of role x: cannot run"),
            (
                "id = \"a\"\n[[role]]\nname = \"x\"\ncontainer = { name = \"w\", image = \"i\" }\n\
                 [[role]]\nname = \"y\"\ncontainer = { name = \"w\", image = \"i\" }\n",
                "two roles",
            ),
        ] {
            let error = read(text).unwrap_err().to_string();
            assert!(error.contains(why), "{error}");
        }
    }
}
