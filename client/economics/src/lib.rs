//! What-if simulations of the costs, revenue and margins that Tercet measures.
//!
//! [`analyse`] applies a scenario to a month's [`Books`]. The figures per customer are exact, and come from
//! `tercet_core::billing::economics`. This crate adds what needs floats or randomness, the suggested changes, and the HTML report. It
//! does no I/O and decides nothing.
//!
//! This crate is a part of the `tercet` program, and has no API for users. They use the library `tercet`.

#![doc(hidden)]

mod analysis;
mod changes;
mod charts;
pub mod figures;
mod model;
mod monte_carlo;
mod report;
mod routing;
mod selectors;
mod sensitivity;
mod wording;

pub use analysis::{Analysis, Assumptions, Books, Comparison, CustomerRow, LatencyRow, Step, analyse};
pub use changes::{Changes, PriceChange};
pub use monte_carlo::{Bin, MAX_DRAWS, Range, Sampling};
pub use report::html;
pub use routing::{Endpoint, Host, Shift};
pub use sensitivity::Driver;
