//! Deterministic simulation of the whole system in one paused tokio runtime: nine real nodes on a simulated network,
//! disk, clock and random source, with clients, observers, a nemesis and Byzantine clouds. The clock jumps from event
//! to event, and the seed determines the whole run.

mod backups;
pub mod cluster;
pub mod deletions;
pub mod disk;
mod entropy;
mod issued;
pub mod lane;
pub mod late_bodies;
mod liar;
mod monitor;
mod narrow;
mod nemesis;
pub mod network;
pub mod overload;
pub mod peers;
pub mod port;
pub mod queue_failovers;
pub mod restarts;
pub mod restores;
pub mod run;
pub mod sickness;
pub mod stale_reads;
mod succession;
pub mod summary;
pub mod swarm;
pub mod trace;
pub mod views;

pub use liar::tamper::Message;
