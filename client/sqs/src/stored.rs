//! The objects that make up an SQS queue: the queue, its policy, and the values with its settings and tags.

use crate::Sqs;
use crate::attributes::MAX_DELIVERIES;
use crate::error::{Error, Kind};
use crate::name::Name;
use crate::settings::{self, Settings};
use crate::tags::Tags;
use futures::future::try_join4;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tercet::Agreed;
use tercet::objects::parse_spec;
use tercet::plan::Edit;
use tercet::queues::QueueName;
use tercet_api::objects::{MAX_OBJECTS, Object};
use tercet_api::values::{SQS_ATTRIBUTES, SQS_TAGS};
use tercet_core::declared::ObjectId;
use tercet_core::queues::{QUEUE, QUEUE_POLICY, QueuePolicySpec, QueueSpec};
use tercet_core::values::{VALUE, ValueSpec};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Definition {
    pub spec: QueueSpec,
    pub policy: QueuePolicySpec,
    pub settings: Settings,
    pub tags: Tags,
}

/// A queue's objects, as a quorum of clouds has them.
pub struct Stored {
    queue: Part,
    policy: Part,
    settings: Part,
    tags: Part,
}

struct Part {
    id: ObjectId,
    /// The latest version, which may be a deletion.
    latest: Option<Agreed<Object>>,
}

impl Sqs {
    pub(crate) async fn stored(&self, name: &Name) -> Result<Stored, Error> {
        let QueueName { tenant, queue } = self.full_name(name);
        let read = |kind: &str, prefix: &str| {
            let id = ObjectId::new(kind, format!("{tenant}/{prefix}{queue}"));
            Box::pin(async move { Ok::<_, Error>(Part { latest: self.cluster.object(&id).await?, id }) })
        };
        let (queue, policy, settings, tags) =
            try_join4(read(QUEUE, ""), read(QUEUE_POLICY, ""), read(VALUE, SQS_ATTRIBUTES), read(VALUE, SQS_TAGS))
                .await?;
        Ok(Stored { queue, policy, settings, tags })
    }

    pub(crate) fn defaults(&self, name: &Name, stored: &Stored) -> Definition {
        let spec = json!({ "home": self.cluster.client.preferred(), "maxDeliveries": MAX_DELIVERIES });
        let settings = Settings {
            name: Some(name.clone()).filter(|name| Name::of(&name.id()) != *name),
            generation: stored.queue.latest.as_ref().filter(|_| name.is_fifo()).map_or(0, |deleted| deleted.version),
            ..Settings::default()
        };
        let spec = serde_json::from_value(spec).expect("the other fields have defaults");
        Definition { spec, policy: QueuePolicySpec::default(), settings, tags: Tags::new() }
    }

    /// The time of the queue's first version since it was last deleted, as far as one page of its history reaches.
    pub(crate) async fn created_ms(&self, Stored { queue, .. }: &Stored) -> Result<Option<u64>, Error> {
        let versions = self.cluster.client.agreed_history(&queue.id, MAX_OBJECTS).await?;
        Ok(versions.iter().take_while(|it| it.spec.is_some()).last().map(|it| it.time.0))
    }
}

impl Stored {
    pub fn existing(&self) -> Result<Definition, Error> {
        let missing = || Kind::QueueDoesNotExist.because(format!("{} does not exist", self.queue.id));
        self.definition()?.ok_or_else(missing)
    }

    pub fn definition(&self) -> Result<Option<Definition>, Error> {
        let Some(spec) = self.queue.spec()? else { return Ok(None) };
        let policy = self.policy.spec()?.unwrap_or_default();
        Ok(Some(Definition { spec, policy, settings: self.settings.json()?, tags: self.tags.json()? }))
    }

    /// The time of the latest change of an attribute.
    pub fn modified_ms(&self) -> Option<u64> {
        [&self.queue, &self.policy, &self.settings].iter().filter_map(|it| Some(it.latest.as_ref()?.time.0)).max()
    }

    /// `None` deletes the queue.
    pub fn edits(&self, wanted: Option<&Definition>) -> Vec<Edit> {
        let value = |json: Value| json!({ "text": json.to_string() });
        let edits = [
            self.queue.edit(wanted.map(|it| json!(it.spec))),
            self.policy.edit(wanted.and_then(|it| unless_default(&it.policy))),
            self.settings.edit(wanted.and_then(|it| unless_default(&it.settings)).map(value)),
            self.tags.edit(wanted.and_then(|it| unless_default(&it.tags)).map(value)),
        ];
        edits.into_iter().filter(Edit::changes).collect()
    }
}

impl Definition {
    /// The policy decides, because it can also be declared through another API.
    pub fn dead_letter_queue(&self) -> Option<Name> {
        let named = self.settings.dead_letter_queue.clone();
        let Some(id) = &self.policy.dead_letter_queue else { return named };
        named.filter(|name| name.id() == *id).or_else(|| Some(Name::of(id)))
    }
}

impl Part {
    fn spec<T: DeserializeOwned>(&self) -> Result<Option<T>, Error> {
        Ok(self.latest.as_deref().filter(|it| it.spec.is_some()).map(parse_spec).transpose()?)
    }

    /// The JSON in a value's text.
    fn json<T: DeserializeOwned + Default>(&self) -> Result<T, Error> {
        self.spec()?.map_or_else(|| Ok(T::default()), |it: ValueSpec| settings::parse(&self.id.name, &it.text))
    }

    fn edit(&self, spec: Option<Value>) -> Edit {
        Edit::new(self.id.clone(), self.latest.clone(), spec.and_then(|spec| spec.as_object().cloned()))
    }
}

fn unless_default<T: Default + PartialEq + Serialize>(part: &T) -> Option<Value> {
    (*part != T::default()).then(|| json!(part))
}
