//! The parts of a service that describe its container: published ports, volumes and health checks. Each is written as one string.

use crate::base::address::Probe;
use crate::base::ids::HolderId;
use serde::{Deserialize, Serialize};
use std::fmt;

const MAX_PATH_BYTES: usize = 255;

/// The transport protocol of a published port.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Protocol {
    /// TCP, which is the default.
    Tcp,
    /// UDP, written with the suffix `/udp`.
    Udp,
}

/// A container port that is published on the device: `80:8080`, `53:5353/udp`, or `8080` for the same number on both.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Port {
    /// The port on the device, to which clients connect.
    pub device: u16,
    /// The port inside the container.
    pub container: u16,
    /// The transport protocol of both ports.
    pub protocol: Protocol,
}

/// A named volume on the device, and where the container sees it: `cache:/var/cache/shop`, optionally followed by `:ro`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Volume {
    /// The volume's name: lowercase letters, digits and `-`.
    pub name: String,
    /// The absolute path at which the container sees the volume.
    pub path: String,
    /// Whether the container may only read the volume.
    pub is_read_only: bool,
}

/// A check of a container port: `http://:8080/health`, `https://:8443/health` or `tcp://:5432`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
#[non_exhaustive]
pub enum HealthCheck {
    /// Requests the path over HTTP.
    Http(Probe),
    /// Requests the path over HTTPS.
    Https(Probe),
    /// Opens a TCP connection to this port.
    Tcp(u16),
}

impl HealthCheck {
    /// The container's port.
    pub fn port(&self) -> u16 {
        match self {
            Self::Http(probe) | Self::Https(probe) => probe.port,
            Self::Tcp(port) => *port,
        }
    }
}

/// Whether a container can mount something at this path: it is absolute, not the root, and has no `.` or `..`.
pub fn is_mount_path(path: &str) -> bool {
    let is_plain = path.len() <= MAX_PATH_BYTES && !path.contains(|it: char| it.is_control() || it == ':');
    is_plain && path.strip_prefix('/').is_some_and(|rest| rest.split('/').all(|part| !["", ".", ".."].contains(&part)))
}

fn port_number(text: &str) -> Option<u16> {
    text.trim().parse().ok().filter(|port| *port > 0)
}

impl TryFrom<String> for Port {
    type Error = String;
    fn try_from(text: String) -> Result<Self, String> {
        let read = || {
            let (ports, protocol) = text.split_once('/').unwrap_or((&text, "tcp"));
            let protocol = match protocol.trim().to_ascii_lowercase().as_str() {
                "tcp" => Protocol::Tcp,
                "udp" => Protocol::Udp,
                _ => return None,
            };
            let (device, container) = ports.split_once(':').unwrap_or((ports, ports));
            Some(Self { device: port_number(device)?, container: port_number(container)?, protocol })
        };
        read().ok_or_else(|| {
            format!(
                "{text:?} is not a port mapping; write DEVICE_PORT:CONTAINER_PORT, such as \"80:8080\" or \"53:53/udp\""
            )
        })
    }
}

impl TryFrom<String> for Volume {
    type Error = String;
    fn try_from(text: String) -> Result<Self, String> {
        let (mount, is_read_only) = match text.strip_suffix(":ro") {
            Some(mount) => (mount, true),
            None => (text.strip_suffix(":rw").unwrap_or(&text), false),
        };
        if mount.starts_with(['/', '.', '~']) && mount.contains(':') {
            return Err(format!("{text:?} names a path on the device, which is not allowed; use a named volume"));
        }
        let mount = mount.split_once(':').map(|(name, path)| (name, path.strip_suffix('/').unwrap_or(path)));
        match mount.filter(|(name, path)| HolderId::new(*name).is_ok() && is_mount_path(path)) {
            Some((name, path)) => Ok(Self { name: name.into(), path: path.into(), is_read_only }),
            None => Err(format!(
                "{text:?} is not a volume; write a name of lowercase letters, digits and '-' and an absolute path, such as \
                 \"cache:/var/cache\""
            )),
        }
    }
}

impl TryFrom<String> for HealthCheck {
    type Error = String;
    fn try_from(text: String) -> Result<Self, String> {
        let read = || {
            let (scheme, rest) = text.split_once("://:")?;
            let probe = || Probe::try_from(format!("http://:{rest}")).ok();
            match scheme.to_ascii_lowercase().as_str() {
                "http" => probe().map(Self::Http),
                "https" => probe().map(Self::Https),
                "tcp" => port_number(rest).map(Self::Tcp),
                _ => None,
            }
        };
        read().ok_or_else(|| {
            format!(
                "{text:?} is not a valid probe; give the container's port and path, such as http://:8080/health, \
                 https://:8443/health or tcp://:5432"
            )
        })
    }
}

impl fmt::Display for Port {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let suffix = if self.protocol == Protocol::Udp { "/udp" } else { "" };
        write!(f, "{}:{}{suffix}", self.device, self.container)
    }
}

impl From<Port> for String {
    fn from(port: Port) -> Self {
        port.to_string()
    }
}

impl From<Volume> for String {
    fn from(Volume { name, path, is_read_only }: Volume) -> Self {
        format!("{name}:{path}{}", if is_read_only { ":ro" } else { "" })
    }
}

impl From<HealthCheck> for String {
    fn from(check: HealthCheck) -> Self {
        match check {
            HealthCheck::Http(probe) => probe.into(),
            HealthCheck::Https(Probe { port, path }) => format!("https://:{port}{path}"),
            HealthCheck::Tcp(port) => format!("tcp://:{port}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn respelled<T: TryFrom<String, Error = String> + Into<String>>(text: &str) -> Result<String, String> {
        T::try_from(text.to_owned()).map(Into::into)
    }

    #[test]
    fn ports_volumes_and_probes_have_one_stored_spelling() {
        assert_eq!(respelled::<Port>("8080").unwrap(), "8080:8080");
        assert_eq!(respelled::<Port>("80 : 8080/TCP").unwrap(), "80:8080");
        assert_eq!(respelled::<Port>("53:5353/udp").unwrap(), "53:5353/udp");
        assert_eq!(respelled::<Volume>("cache:/var/cache/:rw").unwrap(), "cache:/var/cache");
        assert_eq!(respelled::<HealthCheck>("HTTPS://:8443").unwrap(), "https://:8443/");
    }

    #[test]
    fn host_paths_and_other_hosts_are_refused() {
        for volume in ["/etc:/etc", "../x:/x", "~/x:/x"] {
            assert!(respelled::<Volume>(volume).unwrap_err().contains("path on the device"), "{volume}");
        }
        for volume in ["cache", "cache:/", "cache:/a/../b", "cache:/a:z", "a.b:/c"] {
            assert!(respelled::<Volume>(volume).is_err(), "{volume}");
        }
        assert!(respelled::<Port>("0:80").is_err() && respelled::<Port>("127.0.0.1:80:80").is_err());
        assert!(respelled::<HealthCheck>("tcp://db:5432").is_err());
    }
}
