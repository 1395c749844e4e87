//! The start of this program's rules. Until its cloud has adopted them, a replica only applies the entries that it finds
//! in its log, and refuses every proposal but the one that starts them. So nothing new is decided under old rules, and
//! the release that wrote the log can still open it.

use super::Replica;
use tercet_core::command::Command;
use tercet_core::ids::NodeId;
use tercet_core::register;
use tercet_core::rules::RULES;

/// The Raft entry that starts the rules.
pub const START: Command = Command::Register(register::Command::Learn { rules: RULES });

impl Replica {
    /// Whether this node has applied the entry that starts the rules.
    pub fn has_started(&self) -> bool {
        *self.inner.shared.store.started.borrow()
    }

    pub async fn until_started(&self) {
        let mut started = self.inner.shared.store.started.subscribe();
        // This cannot fail, because the replica holds the sender.
        let _ = started.wait_for(|started| *started).await;
    }

    /// Whether an earlier release has run this cloud in its current epoch, and could go on with it. That is false for
    /// a new or renewed cloud, which knows no epoch yet, and for one that was just restored from a backup.
    pub fn is_upgrading(&self) -> bool {
        let has_run = || self.read(|view| Ok(!view.state.epochs().is_empty() && !view.state.is_restoring()));
        !self.has_started() && has_run() == Ok(true)
    }

    /// The other members of this cloud that this node has refused, because they run another release.
    pub fn members_of_other_release(&self) -> Vec<NodeId> {
        let shared = &self.inner.shared;
        shared.known.members.as_ref().map(|members| members.of_other_release(&shared.store.cloud)).unwrap_or_default()
    }
}
