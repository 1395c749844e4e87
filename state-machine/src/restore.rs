//! Turns the state in a backup into the first state of a renewed cloud. This runs once, offline, before any node has that state, so it
//! is no Raft command: a node must never run the old epoch again.

use crate::base::records::RecordsMut;
use crate::base::rejection::{Rejection, reply};
use crate::base::transparency::SignedNote;
use crate::domains::leases;
use crate::finality::epochs::{self, Opening};
use crate::finality::ledger::Tx;
use crate::records::Broken;
use crate::state::State;

impl State {
    /// Whether [`State::load`] needs the row with this key to show the logs' heads, the counts of events and the register's height.
    pub fn is_summary_key(key: &[u8]) -> bool {
        matches!(key, b"h" | b"g")
    }

    /// Begins `opening` with this state, for which `note` was signed. The caller has verified the note's signatures, and stores
    /// [`State::hot_rows`] afterwards. After a refusal the state must be discarded.
    pub fn restore(
        &mut self,
        records: &mut dyn RecordsMut,
        note: &SignedNote,
        opening: &Opening,
    ) -> Result<Result<(), Rejection>, Broken> {
        self.replies.clear();
        leases::drop_votes(records, self.now())?;
        self.domains.queues.drop_undecided(records);
        reply(epochs::restore(&mut Tx::new(&mut self.ledger, records), note, opening))
    }
}
