//! The MAC (HMAC-SHA256) by which a request proves that it comes from a device's agent. A bearer token cannot show that, because
//! `tercet device run` may use an administrator's.

use crate::base::ids::{FedId, Hash};
use crate::base::time::WallMillis;
use crate::base::wire::{Writer, domain, hmac_sha256, hmac_sha256_verifies};
use serde::{Deserialize, Serialize};

/// The action that a device's agent authenticates with a MAC. The MAC covers the action, so it is valid for no other.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Purpose<'a> {
    /// Reading the secrets of this service.
    Secrets(&'a str),
    /// Answering the request for container logs that has this id.
    Logs(&'a str),
}

/// A MAC under the key of a device's agent, which proves that a request comes from that agent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[non_exhaustive]
pub struct Proof {
    pub sent_at: WallMillis,
    pub mac: Hash,
}

impl Proof {
    pub fn new(fed: &FedId, device: &str, purpose: Purpose<'_>, sent_at: WallMillis, key: &[u8; 32]) -> Self {
        Self { sent_at, mac: hmac_sha256(key, &message(fed, device, purpose, sent_at)) }
    }

    /// Verifies the MAC. The caller must also check `sent_at` against its clock, to limit replays.
    pub fn verifies(&self, fed: &FedId, device: &str, purpose: Purpose<'_>, key: &[u8; 32]) -> bool {
        hmac_sha256_verifies(key, &message(fed, device, purpose, self.sent_at), &self.mac)
    }
}

fn message(fed: &FedId, device: &str, purpose: Purpose<'_>, sent_at: WallMillis) -> Vec<u8> {
    let (action, subject) = match purpose {
        Purpose::Secrets(service) => ("secrets", service),
        Purpose::Logs(request) => ("logs", request),
    };
    let out = Writer::new(domain::DEVICE_REQUEST).raw(&fed.0).lp(device.as_bytes());
    out.lp(action.as_bytes()).lp(subject.as_bytes()).u64(sent_at.0).finish()
}
