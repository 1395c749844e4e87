//! The audit log: one order of all confirmed events, with snapshots and proofs.
//!
//! Each cloud votes in an order of its own. A **cut** (`cut.rs`) is an object in the register that names a head of each vote log
//! (`heads.rs`). An event joins the audit log at the first cut that contains matching first votes of a quorum, and a cut's entries are
//! sorted by tag (`derive.rs`). The cut states the log's size and root, so a cloud can take the entries from anywhere (`append.rs`).

mod append;
mod cut;
mod derive;
pub(crate) mod erasure;
mod heads;
mod layer;
mod read;
mod tables;
mod tree;

pub use append::{MAX_PAGE, Page, Unlisted, unlisted};
pub use cut::{CUT, CUT_NAME, Cut, Head, MAX_ADVANCE};
pub use derive::Derivation;
pub use heads::{draft, objection, stale_clouds};
pub use layer::{AuditLog, Command, Fact, Urgency, urgency};
pub use read::{
    Found, body_if, body_of, consistency_proof, content_hash, cut, cut_at, cut_of_change, cut_proof, cuts_root,
    entries, first_cut_where, inclusion_proof, is_on, key_of, last_cut, latest_cut, listed, position, root,
};
pub use tables::{Entry, Listed, StoredCut};

pub mod anchors;
pub mod bundle;
pub mod rehash;
pub mod schedule;
pub mod snapshot;

/// The register rules that brought the audit log and billing.
pub const SINCE: u32 = 7;

/// Whether a lying cloud could still make the register roll this cut back.
pub fn is_provisional(state: &crate::state::State, cut: &StoredCut) -> bool {
    cut.height > state.register().sealed()
}
