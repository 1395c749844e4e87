//! `tercet demo`, as a visitor uses it.
