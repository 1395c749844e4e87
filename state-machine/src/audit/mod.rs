//! The audit log: one order of all confirmed events, with snapshots and proofs.
//!
//! Each cloud votes in its own order. A **cut** (`cut.rs`) is an object in the register that names a head of each vote
//! log (`heads.rs`). An event joins the audit log at the first cut that contains matching first votes of a quorum, and
//! a cut's entries are sorted by tag (`derive.rs`). The cut states the log's size and root, so a cloud can verify
//! entries from any source (`append.rs`). A cut is **listed** at a cloud once that cloud has stored all of its entries.

mod append;
mod cut;
mod derive;
pub(crate) mod erasure;
mod heads;
mod layer;
mod read;
mod tables;
mod tree;

#[doc(hidden)]
pub use append::{MAX_PAGE, Page, Unlisted, unlisted};
#[doc(hidden)]
pub use cut::{CUT, CUT_NAME, MAX_ADVANCE};
pub use cut::{Cut, Head};
#[doc(hidden)]
pub use derive::Derivation;
#[doc(hidden)]
pub use heads::{draft, objection, stale_clouds};
#[doc(hidden)]
pub use layer::{AuditLog, Command, Fact, Urgency, urgency};
#[doc(hidden)]
pub use read::{
    Found, body_if, body_of, consistency_proof, content_hash, cut, cut_at, cut_of_change, cut_proof, cuts_root,
    entries, first_cut_where, inclusion_proof, key_of, last_cut, latest_cut, listed, position, root,
};
pub use tables::Entry;
#[doc(hidden)]
pub use tables::{Listed, StoredCut};

pub mod anchors;
pub mod bundle;
#[doc(hidden)]
pub mod outcomes;
#[doc(hidden)]
pub mod period;
#[doc(hidden)]
pub mod rehash;
#[doc(hidden)]
pub mod schedule;
pub mod snapshot;

/// The version of the register rules that introduced the audit log and billing.
pub(crate) const SINCE: u32 = crate::base::rules::AUDIT_SINCE;

/// Whether the register could still roll this cut back because of a Byzantine cloud, which is possible until the cut's
/// block is sealed (docs/internals/ordering.md, "Byzantine and renewed clouds").
#[doc(hidden)]
pub fn is_provisional(register: &crate::register::Register, cut: &StoredCut) -> bool {
    cut.height > register.sealed()
}
