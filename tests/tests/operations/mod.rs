//! Running a cluster for years, with real processes: membership, key rotation, backups, erasure and `tercet doctor`.

mod backup;
mod demo;
mod erasure;
mod members;
mod monitoring;
mod notifications;
mod rotation;
