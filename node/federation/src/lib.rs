//! Everything that a node does with the other clouds, and the domains that build on it. Imports point from `domains/` to
//! `controllers/` to `peers/`.
//!
//! This crate is internal to `tercetd`, and may change in any release.

pub mod controllers;
pub mod domains;
#[cfg(test)]
mod layers;
pub mod members;
pub mod peers;
pub mod supervisor;
pub mod topics;

const LOG_TARGET: &str = "tercetd::federation";
