//! Tests of one cloud's replicas, in memory under simulated time and on disk.

mod damage;
mod durability;
mod group;
mod handover;
mod members;
mod purging;
mod restarts;
mod reverted;
mod suite;

use group::{Group, Place};
