//! Snapshots of the audit log, their schedule, and requests for one.

use super::Type::{Duration, Integer, Name, Time};
use super::{Field, Kind, Scope, Spec, Transition};
use tercet_core::audit::bundle::MAX_CUTS;
use tercet_core::audit::snapshot::{self, AuditSpec, RequestSpec, SINGLETON, Snapshot};

pub const KINDS: &[Kind] = &[AUDIT, REQUEST, SNAPSHOT];

const AUDIT: Kind = Kind::of::<AuditSpec>(
    snapshot::AUDIT,
    Scope::Single(SINGLETON),
    "The schedule of snapshots and cuts.",
)
.fields(&[
    Field::new(
        "snapshot_every",
        Duration,
        "The interval of snapshots, from midnight UTC. It must divide a day evenly.",
    )
    .default("1d"),
    Field::new(
        "cut_every",
        Duration,
        "The interval of cuts, from 5s to 1m. Without it, that is 1m, or 0.5s while a reader of the feed waits.",
    )
    .example("5s"),
])
.on_change(effects_of_cuts)
.on_delete("the clouds make one snapshot a day");

const REQUEST: Kind =
    Kind::of::<RequestSpec>(snapshot::SNAPSHOT_REQUEST, Scope::Single(SINGLETON), "Each version asks for a snapshot.")
        .fields(&[Field::new("serial", Integer, "A counter that `tercet audit snapshot` increments.").required()]);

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

fn effects_of_cuts(change: &Transition<'_>) -> Vec<String> {
    let interval = |spec: Option<&Spec>| spec.and_then(|spec| spec.get("cutEveryMs")?.as_u64());
    let Some(every) = interval(change.after).filter(|every| Some(*every) != interval(change.before)) else {
        return Vec::new();
    };

    let reach = MAX_CUTS as u64 * every / 3_600_000;
    vec![
        format!("a reader of the feed waits up to {} s for an event, instead of less than one", every / 1_000),
        format!("while events arrive, a proof of omission reaches over {reach} h between an event's two votes"),
    ]
}

const fn hash(name: &'static str, help: &'static str) -> Field {
    Field::new(name, Name, help).required().example("9f86d081884c7d659a2feaa0c55ad015a3bf4f1b2b0b822cd15d6c15b0f00a08")
}
