//! Erasure and retention.

use super::Type::{Bool, Duration, Integer};
use super::{Field, Kind, Scope, Transition};
use tercet_core::erasure::{self, ErasureSpec, ExpirySpec, RetentionSpec};
use tercet_core::queues::forget::{self, QueueRetentionSpec};

pub const KINDS: &[Kind] = &[RETENTION, QUEUE_RETENTION, ERASURE, EXPIRY];

const RETENTION: Kind = Kind::of::<RetentionSpec>(
    erasure::RETENTION,
    Scope::Tenant,
    "How long a tenant's events keep their payloads. Its name is TENANT/events.",
)
.fields(&[
    Field::new("keep", Duration, "Counted from the time when the audit log lists an event.").required().example("90d"),
    Field::new("allow_short", Bool, "Confirms that a period of less than a day is meant.").default("false"),
])
.on_delete("no further events expire; those that have expired stay erased")
.loses(retention_losses);

const QUEUE_RETENTION: Kind = Kind::of::<QueueRetentionSpec>(
    forget::QUEUE_RETENTION,
    Scope::Tenant,
    "How long the queue of the same name remembers the ids of ended messages.",
)
.fields(&[Field::new("ids", Duration, "For at least this long, a repeated message is a duplicate.")
    .required()
    .example("7d")])
.loses(queue_retention_losses)
.on_delete("the queue forgets no further ids");

const ERASURE: Kind = Kind::of::<ErasureSpec>(
    erasure::ERASURE,
    Scope::Tenant,
    "The order to erase the event with this tag. `tercet event erase ID` writes one.",
)
.loses(erasure_losses);

const EXPIRY: Kind =
    Kind::of::<ExpirySpec>(erasure::EXPIRY, Scope::Tenant, "How far a tenant's events are older than its retention.")
        .fields(&[
            Field::new("position", Integer, "Events below this position of the audit log are erased.").required(),
            Field::new("keep", Duration, "The retention that the clouds went by.").required().example("90d"),
        ])
        .by_clouds();

fn retention_losses(change: &Transition<'_>) -> Vec<String> {
    let Some(keep) = shortened(change, "keepMs").map(crate::erasure::period_text) else { return Vec::new() };
    vec![format!("every event of the tenant is erased once it is older than {keep}; this cannot be undone")]
}

fn queue_retention_losses(change: &Transition<'_>) -> Vec<String> {
    let loss = "a message whose id is forgotten counts as new, and is delivered again";
    Vec::from_iter(shortened(change, "idsMs").map(|_| loss.into()))
}

fn erasure_losses(change: &Transition<'_>) -> Vec<String> {
    let loss = "every cloud erases the event's payload, id and plain hashes; this cannot be undone";
    Vec::from_iter(change.after.filter(|_| change.before.is_none()).map(|_| loss.into()))
}

/// The new period of a retention, if it is shorter. Without a retention, data is kept for ever.
fn shortened(change: &Transition<'_>, wire: &str) -> Option<u64> {
    let period = |spec: Option<&super::Spec>| spec?.get(wire)?.as_u64();
    period(change.after).filter(|new| period(change.before).is_none_or(|old| *new < old))
}
