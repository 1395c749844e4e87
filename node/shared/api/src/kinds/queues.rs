//! Queues.

use super::Type::{Bool, Choice, Duration, Integer, List, Name, Size};
use super::{Field, Kind, Scope, Transition};
use tercet_core::queues::{self, HomeSpec, QueuePolicySpec, QueueSpec};

pub const KINDS: &[Kind] = &[QUEUE, POLICY, HOME];

const QUEUE: Kind =
    Kind::of::<QueueSpec>(queues::QUEUE, Scope::Tenant, "A message queue that every cloud accepts messages for.")
        .fields(&[
            Field::new("home", Name, "The cloud that orders and delivers its messages.").required().example("aws"),
            Field::new(
                "guarantee",
                Choice(&["at-least-once", "broadcast", "global-quorum"]),
                "The delivery guarantee. Immutable.",
            )
            .default("at-least-once"),
            Field::new("targets", List(&Name), "The clouds that each deliver every message. Not for at-least-once."),
            Field::new("lease", Duration, "The visibility timeout of a delivered message.").default("30s"),
            Field::new("ttl", Duration, "The lifetime of a message that names none.").example("1h"),
            Field::new("timeout", Duration, "How long a quorum may take. Without it, measured latency decides."),
            Field::new("max_wait", Duration, "How long a message waits for one that it depends on.").default("1h"),
            Field::new("max_deliveries", Integer, "Deliveries before a message becomes a dead letter.").default("20"),
            Field::new("max_in_flight", Integer, "The most messages that are delivered and not acknowledged.")
                .default("100000"),
            Field::new("max_messages", Integer, "The most messages that it holds.").default("1000000"),
            Field::new("max_bytes", Size, "The most payload that it holds.").default("1GiB"),
        ])
        .on_create("every cloud accepts its messages, and the clouds monitor each other")
        .on_delete("messages that were not purged stay stored, and return if it is declared again")
        .on_change(queue_effects);

const HOME: Kind =
    Kind::of::<HomeSpec>(queues::HOME, Scope::Tenant, "The home of the queue of the same name, while its own is down.")
        .fields(&[Field::new("cloud", Name, "The cloud that stands in.").required()])
        .by_clouds();

const POLICY: Kind = Kind::of::<QueuePolicySpec>(
    queues::QUEUE_POLICY,
    Scope::Tenant,
    "How the queue of the same name handles failures.",
)
.fields(&[
    Field::new("serve_alone", Bool, "Whether a home that reaches no other cloud still serves.").default("false"),
    Field::new("dead_letter_queue", Name, "The tenant's queue to which dead letters move.").example("failed"),
])
.on_delete("the queue keeps its dead letters, and its home no longer serves alone");

fn queue_effects(change: &Transition<'_>) -> Vec<String> {
    let is_broadcast = |spec: &super::Spec| spec.get("guarantee").is_some_and(|it| it == "broadcast");
    let dropped = match change.updated("targets").and_then(|it| it.as_array()) {
        // A queue that lists no targets may have all clouds as targets, and this function does not know their names.
        Some(_) if change.before.is_some_and(|it| !it.contains_key("targets") && is_broadcast(it)) => {
            Some("any other cloud".to_owned())
        }
        None if change.after.is_none_or(is_broadcast) => None,
        _ => Some(change.removed("targets").join(" and ")).filter(|names| !names.is_empty()),
    };
    Vec::from_iter(dropped.map(|names| format!("the backlog of {names} is dropped")))
}
