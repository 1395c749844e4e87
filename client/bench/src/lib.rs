//! The code that the benchmarks share: a load generator, the resource usage of a process, and plots.

pub mod load;
pub mod plot;
pub mod usage;
