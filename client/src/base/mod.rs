//! Helpers that know nothing of a cluster: time, files, the terminal, local HTTP servers and batching.

pub(crate) mod batcher;
pub mod clock;
pub mod duration;
pub mod files;
pub mod loopback;
pub mod terminal;
