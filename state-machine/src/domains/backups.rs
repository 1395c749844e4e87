//! Backup policies, which let an account take backups that it cannot read, and the record of this cloud's latest
//! backup. The record is local to each cloud, and only informational.

use crate::base::declared::{Declared, Needs, ObjectId};
use crate::base::ids::{Hash, HolderId, TenantId};
use crate::base::records::{Fatal, Records};
use crate::base::rejection::Answer;
use crate::base::table::{Prefix, Record, Table};
use crate::base::time::WallMillis;
use crate::domains::view::DomainView;
use serde::{Deserialize, Serialize};

pub const BACKUP_POLICY: &str = "backup-policy";
pub const MAX_POLICIES: usize = 16;
const MAX_RECIPIENTS: usize = 16;
const MIN_MAX_AGE_MS: u64 = 60_000;

/// The right of one account to take backups, which the node encrypts to these recipients.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[non_exhaustive]
pub struct PolicySpec {
    pub account: String,
    /// The `age` public keys to which backups are encrypted.
    pub recipients: Vec<String>,
    /// An alert is raised if no cloud has a backup under this policy that is this recent.
    pub max_age_ms: u64,
}

impl Declared for PolicySpec {
    const KIND: &'static str = BACKUP_POLICY;
    const SINCE: u32 = crate::base::rules::BACKUP_POLICIES_SINCE;

    fn needs(&self, id: &ObjectId) -> Result<Needs, String> {
        HolderId::new(&id.name).map_err(|_| "use only lowercase letters, digits and '-' in its name")?;
        if !(1..=MAX_RECIPIENTS).contains(&self.recipients.len()) {
            return Err(format!("it needs 1 to {MAX_RECIPIENTS} recipients"));
        }
        self.recipients.iter().try_for_each(|text| recipient(text).map(drop))?;
        if self.max_age_ms < MIN_MAX_AGE_MS {
            return Err("maxAgeMs must be at least a minute".into());
        }
        Ok(Needs { objects: vec![ObjectId::new("account", &self.account)], ..Needs::default() })
    }
}

/// The X25519 key of an `age` recipient. An error does not quote the text, which may be a private key.
pub fn recipient(text: &str) -> Result<[u8; 32], String> {
    let decoded = bech32::primitives::decode::CheckedHrpstring::new::<bech32::Bech32>(text).ok();
    let key = decoded.filter(|it| it.hrp().to_lowercase() == "age").map(|it| it.byte_iter().collect::<Vec<u8>>());
    // Refuse a point of small order: every shared secret with it is zero, so anyone could decrypt the backup.
    let is_usable = |key: &[u8; 32]| curve25519_dalek::MontgomeryPoint(*key).mul_clamped([1; 32]).0 != [0; 32];
    let key = key.and_then(|key| key.try_into().ok()).filter(is_usable);
    key.ok_or_else(|| {
        "a recipient must be the public key that `age-keygen -y KEY_FILE` prints: age1 and 58 characters".into()
    })
}

/// The latest backup under each backup policy, by the policy's name. The empty key holds the latest backup overall.
const LATEST: Table<Backup> = Table::new(Prefix::LatestBackup);

impl Record for Backup {}

const RECOVERY_FILE: Table<Packed> = Table::new(Prefix::RecoveryFile);

/// Identifies the root keys and TLS authorities that were in use when the cluster folder was last packed.
#[derive(Serialize, Deserialize)]
struct Packed(Hash);

impl Record for Packed {}

/// A backup that a client has stored and verified.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Backup {
    pub taken_at: WallMillis,
    pub bytes: u64,
    pub events: u64,
}

impl Backup {
    pub fn new(taken_at: WallMillis, bytes: u64, events: u64) -> Self {
        Self { taken_at, bytes, events }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Command {
    Record(Backup),
    /// Records a backup that was taken under the named backup policy.
    RecordUnder(String, Backup),
    /// Records that a recovery file was written for the keys with this hash.
    RecordRecoveryFile(Hash),
}

/// Backups emit no facts, so watchers are not notified of them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Fact {}

impl Fact {
    pub fn tenant(&self) -> Option<&TenantId> {
        match *self {}
    }
}

/// Records the latest backup. It replaces the stored one even if it is dated earlier, because a clock that was ahead
/// must not hide all later backups.
pub(crate) fn apply(view: DomainView<'_, Fact>, command: &Command) -> Answer {
    match command {
        Command::Record(backup) => LATEST.put(view.records, &[], backup),
        Command::RecordUnder(policy, backup) => {
            LATEST.put(view.records, policy.as_bytes(), backup);
            LATEST.put(view.records, &[], backup);
        }
        Command::RecordRecoveryFile(keys) => RECOVERY_FILE.put(view.records, &[], &Packed(*keys)),
    }
    Ok(())
}

/// The hash of the keys for which the latest recovery file was written.
pub fn recovery_file(records: &dyn Records) -> Result<Option<Hash>, Fatal> {
    Ok(RECOVERY_FILE.get(records, &[])?.map(|packed| packed.0))
}

pub fn latest(records: &dyn Records) -> Result<Option<Backup>, Fatal> {
    LATEST.get(records, &[])
}

pub fn latest_under(records: &dyn Records, policy: &str) -> Result<Option<Backup>, Fatal> {
    LATEST.get(records, policy.as_bytes())
}
