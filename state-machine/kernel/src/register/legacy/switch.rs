//! The switch: the signed statement by which an administrator started rules 11 or 12. Nothing makes or reads one any
//! more, but old Raft entries hold it, and must write the same row when they are applied again.

use crate::base::records::{Fatal, RecordsMut};
use crate::base::signature::{PublicKey, Signature};
use crate::base::table::{Prefix, Record, Table};
use serde::{Deserialize, Serialize};

const SWITCH: Table<Switch> = Table::new(Prefix::Switch);

impl Record for Switch {}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Switch {
    pub rules: u32,
    /// A key of an administrator's account.
    pub key: PublicKey,
    pub signature: Signature,
}

impl Switch {
    /// Stores this switch, unless one with rules as high is stored.
    pub(super) fn keep(&self, records: &mut dyn RecordsMut) -> Result<(), Fatal> {
        if SWITCH.get(records, &[])?.is_none_or(|stored| stored.rules < self.rules) {
            SWITCH.put(records, &[], self);
        }
        Ok(())
    }
}
