//! The record of a cloud's latest backup. A backup itself is binary (docs/internals/PROTOCOL.md, section 25).

use serde::{Deserialize, Serialize};
use tercet_core::ids::{CloudId, Hash};
use tercet_core::tenants::TenantSignature;
use tercet_core::time::WallMillis;
use tercet_core::wire::Writer;

pub const MEDIA_TYPE: &str = "application/vnd.tercet.backup";
/// The header that holds a [`BackupRequest`] as JSON.
pub const REQUEST_HEADER: &str = "tercet-backup-request";

/// An administrator's signed request for a backup. A token alone must not reveal the secrets in one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[non_exhaustive]
pub struct BackupRequest {
    pub signed_at: WallMillis,
    /// By the account's key, as if [`BackupRequest::hash`] were an event's content hash.
    pub signature: TenantSignature,
}

impl BackupRequest {
    pub fn new(signed_at: WallMillis, sign: impl FnOnce(&Hash) -> TenantSignature) -> Self {
        Self { signed_at, signature: sign(&Self::hash(signed_at)) }
    }

    pub fn hash(signed_at: WallMillis) -> Hash {
        Writer::new("tercet/v1/backup-request").u64(signed_at.0).hash()
    }
}

/// A backup that was stored and verified.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[non_exhaustive]
pub struct BackupRecord {
    /// Unix time in milliseconds, from the backup's header.
    #[cfg_attr(feature = "schemas", schema(value_type = u64))]
    pub taken_at: WallMillis,
    pub bytes: u64,
    pub events: u64,
}

impl BackupRecord {
    pub fn new(taken_at: WallMillis, bytes: u64, events: u64) -> Self {
        Self { taken_at, bytes, events }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Backups {
    #[cfg_attr(feature = "schemas", schema(value_type = String))]
    pub cloud: CloudId,
    /// The latest backup of this cloud. One backup of any cloud can restore the cluster.
    pub latest: Option<BackupRecord>,
    /// Its age, by the answering node's clock.
    pub age_ms: Option<u64>,
    /// Whether `tercetd pack` has run since the root keys or the TLS authorities last changed. A restore needs its file.
    #[serde(default)]
    pub has_recovery_file: bool,
}

impl Backups {
    pub fn new(cloud: CloudId, latest: Option<BackupRecord>, now: WallMillis) -> Self {
        let age_ms = latest.map(|latest| now.0.saturating_sub(latest.taken_at.0));
        Self { cloud, latest, age_ms, has_recovery_file: false }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct NotACopy {
    /// Whether the node was waiting for both other clouds after a restart.
    pub was_waiting: bool,
}

impl NotACopy {
    pub fn new(was_waiting: bool) -> Self {
        Self { was_waiting }
    }
}
