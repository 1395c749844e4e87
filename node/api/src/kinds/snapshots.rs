//! Snapshots of the audit log, their schedule, and requests for one.

use super::Type::{Duration, Integer, Name, Time};
use super::{Field, Kind, Scope};
use tercet_core::audit::snapshot::{self, AuditSpec, RequestSpec, SINGLETON, Snapshot};

pub const KINDS: &[Kind] = &[AUDIT, REQUEST, SNAPSHOT];

const STARTS: &str = "auditing starts if it has not yet, and cannot be turned off again";

const AUDIT: Kind = Kind::of::<AuditSpec>(snapshot::AUDIT, Scope::Single(SINGLETON), "The schedule of snapshots.")
    .fields(&[Field::new(
        "snapshot_every",
        Duration,
        "Their interval, from midnight UTC. It must divide a day evenly.",
    )
    .default("1d")])
    .on_create(STARTS)
    .on_delete("auditing goes on, with one snapshot a day");

const REQUEST: Kind =
    Kind::of::<RequestSpec>(snapshot::SNAPSHOT_REQUEST, Scope::Single(SINGLETON), "Each version asks for a snapshot.")
        .fields(&[Field::new("serial", Integer, "A counter that `tercet audit snapshot` increments.").required()])
        .on_create(STARTS);

const SNAPSHOT: Kind =
    Kind::of::<Snapshot>(snapshot::SNAPSHOT, Scope::Cluster, "The roots of the audit log and of billing at one cut.")
        .fields(&[
            hash("federation", "The cluster's federation id."),
            Field::new("number", Integer, "Its place in the chain of snapshots, from 1.").required(),
            hash("previous", "The digest of the snapshot before."),
            Field::new("cut", Integer, "The last cut that it covers.").required(),
            Field::new("time", Time, "The time of that cut.").required(),
            hash("cuts_root", "The Merkle root of the cuts."),
            Field::new("log_size", Integer, "The number of events in the audit log.").required(),
            hash("log_root", "The Merkle root of the audit log."),
            hash("usage_root", "The root of the usage counters."),
            hash("ledger_root", "The root of invoices and costs."),
        ])
        .by_clouds();

const fn hash(name: &'static str, help: &'static str) -> Field {
    Field::new(name, Name, help).required().example("9f86d081884c7d659a2feaa0c55ad015a3bf4f1b2b0b822cd15d6c15b0f00a08")
}
