//! The code that the benchmarks share: a load generator, the resource usage of a process, and plots.
//!
//! This crate is a part of the `tercet` program, and has no API for users. They use the library `tercet`.

#![doc(hidden)]

pub mod load;
pub mod plot;
pub mod usage;
