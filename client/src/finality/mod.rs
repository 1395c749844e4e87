//! Events and their proofs: signing, submitting, importing, watching, verifying and erasing.

pub(crate) mod backpressure;
pub mod confirmers;
pub mod contents;
pub(crate) mod erasure;
pub mod events;
pub mod evidence;
pub mod exports;
pub mod import;
pub mod lookup;
pub mod quarantine;
pub mod sign;
pub mod standing;
pub mod verify;
pub mod watch;
mod window;
mod withdrawal;
