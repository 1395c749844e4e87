//! What a device reports beside its replicas. Stored reports cannot gain fields, so each note is an entry among the replicas, under the
//! key of a volume that no service has.

use super::identity::volume_key;
use super::revision::ReplicaStatus;
use super::status::DeviceStatus;
use crate::base::wire::sha256;

/// Stands where the key of a volume has its service. No service's name contains a colon.
const OWNER: &str = "system/:note";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum DeviceNote<'a> {
    /// A file system that the engine, the agent or a volume uses is nearly full.
    DiskLow,
    /// Such a file system holds a volume of this service.
    VolumeLow(&'a str),
    /// This service's container has volumes that are deleted with it. The note's lines are their paths.
    AnonymousVolumes(&'a str),
    /// The lines are the registry's digests of the image that the device has pulled for this service's next revision.
    Digests(&'a str),
}

impl DeviceNote<'_> {
    /// The note's key in [`DeviceStatus::replicas`]. It has a hash of the service, whose name could make it too long.
    pub fn key(self) -> String {
        let of = |what: &str, service: &str| format!("{what}-{:.16}", sha256(service.as_bytes()).to_string());
        let name = match self {
            Self::DiskLow => "disk-low".to_owned(),
            Self::VolumeLow(service) => of("volume-low", service),
            Self::AnonymousVolumes(service) => of("anonymous", service),
            Self::Digests(service) => of("digests", service),
        };
        volume_key(OWNER, &name)
    }

    /// The entry of a note with these lines.
    pub fn entry(lines: &[&str]) -> ReplicaStatus {
        ReplicaStatus { error: Some(lines.join("\n")), ..ReplicaStatus::default() }
    }

    pub fn is_in(self, status: &DeviceStatus) -> bool {
        status.replicas.contains_key(&self.key())
    }

    pub fn lines(self, status: &DeviceStatus) -> impl Iterator<Item = &str> + use<'_> {
        status.replicas.get(&self.key()).and_then(|entry| entry.error.as_deref()).unwrap_or_default().lines()
    }
}
