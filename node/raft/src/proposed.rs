//! The commands that this leader is proposing, kept so that it need not decode them again when it applies them.
//!
//! A command is found by all of its encoded bytes, never by its place in the log, so it cannot be taken for another leader's
//! entry. It is kept only while its proposer waits, so the limits of admission in `propose.rs` bound the list.

use super::types::Proposal;
use bytes::Bytes;
use std::sync::Mutex;
use tercet_core::codec::CodecError;
use tercet_core::command::{Command, Entry};
use tercet_core::time::Millis;
use tercetd_host::mutex::lock;

#[derive(Default)]
pub struct Proposed(Mutex<Vec<(Bytes, Command)>>);

/// Removes a command from the list when dropped, unless it was applied before.
pub struct Kept<'a>(&'a Proposed, Bytes);

impl Proposed {
    /// Keeps the command that `body` encodes. It has no request id.
    pub fn keep(&self, body: &Bytes, command: Command) -> Kept<'_> {
        lock(&self.0).push((body.clone(), command));
        Kept(self, body.clone())
    }

    /// Returns the same entry as [`Proposal::decode`].
    pub fn take_or_decode(&self, proposal: &Proposal) -> Result<Entry, CodecError> {
        match self.take(&proposal.body) {
            Some(command) => Ok(Entry { at: Millis(proposal.at), request_id: None, command }),
            None => proposal.decode(),
        }
    }

    fn take(&self, body: &Bytes) -> Option<Command> {
        let mut all = lock(&self.0);
        let at = all.iter().position(|(kept, _)| kept == body)?;
        Some(all.remove(at).1)
    }
}

impl Drop for Kept<'_> {
    fn drop(&mut self) {
        self.0.take(&self.1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tercet_core::queues::{self, Step};

    #[test]
    fn a_command_is_kept_until_its_own_entry_is_applied_or_its_proposer_leaves() {
        let command = |session| Command::Queues(Box::new(queues::Command { session, step: Step::Tick }));
        let proposal = |session| Proposal { at: 7, body: Proposal::encode_body(&None, &command(session)).into() };
        let proposed = Proposed::default();
        let kept = [1, 2].map(|session| proposed.keep(&proposal(session).body, command(session)));
        for (session, left) in [(3, 2), (2, 1), (2, 1)] {
            assert_eq!(proposed.take_or_decode(&proposal(session)), proposal(session).decode());
            assert_eq!(lock(&proposed.0).len(), left);
        }
        drop(kept);
        assert!(lock(&proposed.0).is_empty());
    }
}
