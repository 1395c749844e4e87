//! The attributes of an SQS queue that a Tercet queue has no field for. They are JSON in the value `sqs/QUEUE`, so that all proxies
//! apply the same ones. A queue with default attributes has no such value.

use crate::Sqs;
use crate::dead_letters::AllowPolicy;
use crate::error::{Error, Kind};
use crate::name::Name;
use futures::future::try_join;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tercet::lock;
use tercet::queues::{Queue, QueueName};
use tercet_api::values::{SQS_ATTRIBUTES, StoredValue};
use tercet_core::queues::{MAX_QUEUES, QUEUE, QUEUE_POLICY, QueueId, QueuePolicySpec};

/// How long a change through another proxy may go unnoticed. SQS allows itself a minute.
const REFRESH_AFTER: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Settings {
    /// The name in SQS, if it cannot be derived from the name in Tercet.
    pub name: Option<Name>,
    pub delay_seconds: u64,
    pub wait_seconds: u64,
    pub max_message_bytes: Option<u64>,
    pub dead_letter_queue: Option<Name>,
    pub deduplicates_by_content: bool,
    pub deduplicates_per_group: bool,
    /// The version at which an earlier FIFO queue of this name was deleted. That queue's messages must not count as duplicates.
    pub generation: u64,
    /// `FifoThroughputLimit`, which is only read back: there is no quota on throughput, so both choices hold.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limits_per_group: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub allowed_sources: Option<AllowPolicy>,
}

/// The settings of all queues of the tenant. An unreadable value affects only its own queue.
pub struct AllSettings(BTreeMap<QueueId, Result<Settings, Error>>);

/// A queue that exists.
pub struct Opened {
    pub name: Name,
    pub queue: Queue,
    pub configured: Arc<Configured>,
}

pub struct Configured {
    pub settings: Settings,
    /// The queues whose dead letters move to this one.
    pub moving_sources: Vec<Name>,
    /// The queues that name this one as their dead-letter queue, but keep their dead letters.
    pub keeping_sources: Vec<Name>,
    /// When this proxy last delivered a message with a visibility timeout of 0.
    pub peeked_at: Mutex<Option<Instant>>,
}

pub type Cache = Mutex<BTreeMap<Name, (Instant, Arc<Configured>)>>;

/// Reads the JSON in the value `name`.
pub fn parse<T: DeserializeOwned>(name: &str, text: &str) -> Result<T, Error> {
    serde_json::from_str(text).map_err(|error| {
        let why = format!("the value {name} does not describe a queue ({error}); correct or delete it");
        Kind::InvalidAttributeValue.because(why)
    })
}

impl AllSettings {
    pub fn name(&self, id: &QueueId) -> Name {
        let stored = self.0.get(id).and_then(|it| it.as_ref().ok()?.name.clone());
        stored.filter(|name| name.id() == *id).unwrap_or_else(|| Name::of(id))
    }

    /// `moves` has the dead-letter queue of each queue whose dead letters move.
    fn of(&self, name: &Name, moves: &BTreeMap<QueueId, QueueId>) -> Result<Configured, Error> {
        let (own, is_source) = (name.id(), |settings: &Settings| settings.dead_letter_queue.as_ref() == Some(name));
        let keeping = self.0.iter().filter(|(id, it)| it.as_ref().is_ok_and(is_source) && !moves.contains_key(id));
        Ok(Configured {
            settings: self.0.get(&own).cloned().transpose()?.unwrap_or_default(),
            moving_sources: moves.iter().filter(|(_, to)| **to == own).map(|(id, _)| self.name(id)).collect(),
            peeked_at: Mutex::default(),
            keeping_sources: keeping.map(|(id, _)| self.name(id)).collect(),
        })
    }
}

impl Sqs {
    pub(crate) fn full_name(&self, name: &Name) -> QueueName {
        QueueName { tenant: self.tenant.clone(), queue: name.id() }
    }

    /// SQS clients get no fencing token, so a home that is cut off must not serve them.
    pub(crate) async fn queue(&self, name: &Name) -> Result<Queue, Error> {
        Ok(self.cluster.queue(&self.full_name(name)).await?.never_alone())
    }

    /// Opens a queue with settings that may be slightly old. They stay in use while no quorum answers.
    pub(crate) async fn open(&self, name: Name) -> Result<Opened, Error> {
        let known = lock(&self.settings).get_mut(&name).map(|(since, configured)| {
            let is_due = since.elapsed() >= REFRESH_AFTER;
            if is_due {
                // Concurrent requests do not repeat the read.
                *since = Instant::now();
            }
            (is_due, configured.clone())
        });
        let queue = self.queue(&name).await?;
        let configured = match known {
            None => self.refresh(&name).await?,
            Some((false, known)) => known,
            Some((true, known)) => match self.refresh(&name).await {
                Err(error) if error.kind == Kind::ServiceUnavailable => known,
                read => read?,
            },
        };
        Ok(Opened { name, queue, configured })
    }

    /// Opens a queue with its current settings.
    pub(crate) async fn open_current(&self, name: Name) -> Result<Opened, Error> {
        Ok(Opened { queue: self.queue(&name).await?, configured: self.refresh(&name).await?, name })
    }

    /// The tenant's queues that the proxy may see.
    pub(crate) async fn all_queues(&self) -> Result<Vec<QueueId>, Error> {
        let queues = self.cluster.client.agreed_objects(QUEUE, false).await?;
        Ok(queues.iter().filter_map(|it| self.in_tenant(&it.name)).collect())
    }

    pub(crate) async fn all_settings(&self) -> Result<AllSettings, Error> {
        let values = match self.cluster.client.values(&self.tenant, SQS_ATTRIBUTES).await.map_err(Error::from) {
            Err(error) if error.kind == Kind::AccessDenied => Box::pin(self.visible_values()).await?.ok_or(error)?,
            values => values?,
        };
        let parsed = values.into_iter().filter_map(|value| {
            Some((QueueId::new(value.name.strip_prefix(SQS_ATTRIBUTES)?).ok()?, parse(&value.name, &value.text)))
        });
        Ok(AllSettings(parsed.collect()))
    }

    /// Reads the settings one by one, for an account with rights on single queues. Returns `None` if it has none.
    async fn visible_values(&self) -> Result<Option<Vec<StoredValue>>, Error> {
        let (queues, mut values) = (self.all_queues().await?, Vec::new());
        for queue in &queues {
            values.extend(self.cluster.client.value(&self.tenant, &format!("{SQS_ATTRIBUTES}{queue}")).await?);
        }
        Ok((!queues.is_empty()).then_some(values))
    }

    async fn all_moves(&self) -> Result<BTreeMap<QueueId, QueueId>, Error> {
        let policies = self.cluster.client.agreed_specs::<QueuePolicySpec>(QUEUE_POLICY).await?;
        Ok(policies.into_iter().filter_map(|(name, it)| self.in_tenant(&name).zip(it.dead_letter_queue)).collect())
    }

    fn in_tenant(&self, object: &str) -> Option<QueueId> {
        object.parse::<QueueName>().ok().filter(|it| it.tenant == self.tenant).map(|it| it.queue)
    }

    /// Drops the cached settings after a change to a queue, which can also affect its dead-letter queue.
    pub(crate) fn forget(&self, name: &Name) {
        self.cluster.forget_queue(&self.full_name(name));
        lock(&self.settings).clear();
    }

    async fn refresh(&self, name: &Name) -> Result<Arc<Configured>, Error> {
        let (settings, moves) = Box::pin(try_join(self.all_settings(), self.all_moves())).await?;
        let configured = Arc::new(settings.of(name, &moves)?);
        let mut cache = lock(&self.settings);
        if cache.len() >= MAX_QUEUES {
            cache.clear();
        }
        cache.insert(name.clone(), (Instant::now(), configured.clone()));
        Ok(configured)
    }
}
