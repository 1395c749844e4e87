//! The `queue-policy` kind, and the messages that a home moves to a dead-letter queue. These settings are not fields of the queue,
//! because released clients refuse a queue with a field that they do not know.

use super::declared::{Guarantee, QUEUE, QueueSpec};
use super::index::Stage;
use super::message::{AFTER, ALIASES, DEAD_DELIVERIES, DEAD_ID, DEAD_SOURCE, DELAY, QueueId, QueueName, TTL};
use super::store::Queues;
use super::work::Work;
use crate::base::codec;
use crate::base::content::{Content, MAX_ATTRIBUTES};
use crate::base::declared::{Declared, Edit, Needs, ObjectId, Objects, other_spec};
use crate::base::ids::{CloudId, EventKey};
use crate::base::records::{Fatal, Records};
use crate::base::rejection::{Answer, Code, refuse};
use crate::base::rules::FENCED_QUEUES_SINCE;
use crate::base::wire::sha256;
use serde::{Deserialize, Serialize};

/// The object kind of [`QueuePolicySpec`].
pub const QUEUE_POLICY: &str = "queue-policy";

/// How the queue of the same name handles failures.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
#[non_exhaustive]
pub struct QueuePolicySpec {
    /// The queue of the same tenant to which dead letters move.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dead_letter_queue: Option<QueueId>,
    /// Whether a home that reaches no other cloud still serves requests.
    pub serve_alone: bool,
}

impl Declared for QueuePolicySpec {
    const KIND: &'static str = QUEUE_POLICY;
    const SINCE: u32 = FENCED_QUEUES_SINCE;

    fn needs(&self, id: &ObjectId) -> Result<Needs, String> {
        let QueueName { tenant, queue } = id.name.parse()?;
        if self.dead_letter_queue == Some(queue) {
            return Err("a queue cannot be its own dead-letter queue; declare another".into());
        }
        Ok(Needs { tenant: Some(tenant), objects: vec![ObjectId::new(QUEUE, &id.name)], ..Needs::default() })
    }

    /// As in SQS, the dead-letter queue can be deleted later. Dead letters then stay where they are.
    fn validate(edits: &[Edit<'_, Self>], objects: &dyn Objects) -> Answer {
        for Edit { id, before, after } in edits {
            let [old, new] = [before, after].map(|policy| policy.as_ref()?.dead_letter_queue.as_ref());
            new.filter(|_| new != old).map_or(Ok(()), |target| Self::check_target(id, target, objects))?;
        }
        Ok(())
    }
}

impl QueuePolicySpec {
    fn check_target(id: &ObjectId, target: &QueueId, others: &dyn Objects) -> Answer {
        let (tenant, _) = id.name.split_once('/').unwrap_or_default();
        for queue in [id.name.clone(), format!("{tenant}/{target}")].map(|name| ObjectId::new(QUEUE, name)) {
            let Some(spec) = other_spec::<QueueSpec>(others, &queue)? else {
                return refuse(Code::MissingReference, format!("{id} needs {queue}, which does not exist; declare it"));
            };
            if spec.guarantee != Guarantee::AtLeastOnce {
                let why = "dead letters move only between at-least-once queues";
                return refuse(
                    Code::InvalidRequest,
                    format!("{id}: {why}, but {queue} is {}", spec.guarantee.as_str()),
                );
            }
        }
        Ok(())
    }
}

#[doc(hidden)]
impl Queues {
    pub fn may_serve_alone(&self, name: &QueueName) -> bool {
        self.policies.get(name).is_some_and(|policy| policy.serve_alone)
    }

    /// The queues of the home `me` that have a dead-letter queue, each with that queue.
    pub fn dead_letter_queues(&self, me: &CloudId) -> Vec<(QueueName, QueueName)> {
        let pairs = self.policies.iter().filter(|(name, _)| self.is_home(name, me)).filter_map(|(name, policy)| {
            Some((name.clone(), QueueName { tenant: name.tenant.clone(), queue: policy.dead_letter_queue.clone()? }))
        });
        pairs.filter(|(_, target)| self.declared.contains_key(target)).collect()
    }

    pub fn has_dead_letters(&self, name: &QueueName) -> bool {
        self.lines.get(name).is_some_and(|line| !line.at(Stage::Dead).is_empty())
    }

    /// One batch of the dead letters after the sequence number `after`, as messages of `target`. Every home derives the same id,
    /// so a move that is interrupted can be repeated.
    pub fn dead_letters_for(
        &self,
        records: &dyn Records,
        (name, target): &(QueueName, QueueName),
        after: u64,
    ) -> Result<Vec<(u64, Content)>, Fatal> {
        let mut moved = Vec::new();
        for shown in self.peek(records, name, Some(Stage::Dead), after, usize::MAX)? {
            let Some((seq, mut message)) = shown.message else { continue };
            let held = &self.lines[name].held[&seq];
            let first_id = message.attributes.iter().find(|(name, _)| name == DEAD_ID).map(|(_, id)| id.as_str());
            let added = [
                (DEAD_SOURCE, name.queue.to_string()),
                (DEAD_ID, first_id.unwrap_or(message.key.id()).to_owned()),
                (DEAD_DELIVERIES, shown.deliveries.to_string()),
            ];
            let dropped = [AFTER, ALIASES, DELAY, TTL, DEAD_SOURCE, DEAD_ID, DEAD_DELIVERIES];
            message.attributes.retain(|(name, _)| !dropped.contains(&name.as_str()));
            // The message's own attributes come first, if there is no room for all.
            let room = MAX_ATTRIBUTES.saturating_sub(message.attributes.len());
            message.attributes.extend(added.into_iter().take(room).map(|(name, value)| (name.to_owned(), value)));
            message.attributes.sort_unstable();
            let id = hex::encode(&sha256(&codec::encode(&(held.content, held.stamps.placed))).0[..16]);
            message.key = EventKey::new(target.source(), id).map_err(|error| Fatal(error.to_string()))?;
            moved.push((seq, message));
        }
        Ok(moved)
    }
}

impl Work<'_, '_> {
    /// Applies [`Step::Moved`](super::Step::Moved).
    pub(super) fn remove_moved(&mut self, seqs: &[u64]) {
        for seq in seqs {
            if self.line.at(Stage::Dead).contains(seq) {
                self.finish(*seq, Stage::Purged);
            }
        }
    }
}
