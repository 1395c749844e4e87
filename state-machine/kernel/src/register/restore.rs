//! Tells from two block numbers whether a restore lies between them. That decides whether invoices are held.

/// This many renewals count as a restore. With one, nothing is lost.
const RESTORE_RENEWALS: u64 = 2;

/// Whether a restore lies between two block numbers, whose upper halves count the renewals (ordering.md, "Eras").
#[doc(hidden)]
pub fn lies_between(earlier: u64, later: u64) -> bool {
    later >> u32::BITS >= (earlier >> u32::BITS) + RESTORE_RENEWALS
}
