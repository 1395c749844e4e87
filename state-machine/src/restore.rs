//! Turns the state in a backup into the initial state of a renewed cloud. This is not a Raft command: it runs once,
//! offline, before any node starts with that state, because a node must never run the old epoch again.

use crate::base::declared::Declared;
use crate::base::records::RecordsMut;
use crate::base::rejection::{Rejection, reply};
use crate::base::roots::RootUpdate;
use crate::base::table::Prefix;
use crate::base::transparency::SignedNote;
use crate::domains::leases;
use crate::domains::secrets::SEALING_KEY;
use crate::domains::tenants::TenantSpec;
use crate::finality::epochs::{self, Opening};
use crate::finality::ledger::Tx;
use crate::records::Fatal;
use crate::state::State;

impl State {
    /// Whether [`State::load`] needs the row with this key for a summary of a backup: the logs' heads, the event counts
    /// and the register's height.
    pub fn is_summary_key(key: &[u8]) -> bool {
        matches!(key, b"h" | b"g")
    }

    /// Whether this row says which keys a backup needs: a tenant, a version of its object, or a cloud's sealing keys.
    #[doc(hidden)]
    pub fn lists_keys(key: &[u8]) -> bool {
        let Some((&table, id)) = key.split_first() else { return false };
        let kind = id.split(|byte| *byte == 0).next().unwrap_or_default();
        let is_object = table == Prefix::Objects as u8 || table == Prefix::ObjectVersions as u8;

        table == Prefix::Tenants as u8
            || is_object && [TenantSpec::KIND, SEALING_KEY].map(str::as_bytes).contains(&kind)
    }

    /// Moves the state loaded from a backup into the new epoch that the epoch certificate `opening` starts. `note` is
    /// the backup's signed checkpoint. The caller must verify its signatures first, and store [`State::hot_rows`]
    /// afterwards. After a refusal the state must be discarded.
    pub fn restore(
        &mut self,
        records: &mut dyn RecordsMut,
        note: &SignedNote,
        opening: &Opening,
    ) -> Result<Result<(), Rejection>, Fatal> {
        self.restore_under(records, note, &[], opening)
    }

    /// Like [`State::restore`], after these root updates of the cluster. The backup may be older than any of them.
    pub fn restore_under(
        &mut self,
        records: &mut dyn RecordsMut,
        note: &SignedNote,
        updates: &[RootUpdate],
        opening: &Opening,
    ) -> Result<Result<(), Rejection>, Fatal> {
        self.replies.clear();
        leases::drop_votes(records, self.now())?;
        self.domains.queues.drop_undecided(records);
        self.domains.queues.drop_fence(records);
        reply(epochs::restore(&mut Tx::new(&mut self.ledger, records), note, updates, opening))
    }
}
