//! The attributes of an SQS queue that a Tercet queue has no field for. They are JSON in the value `sqs/QUEUE`, so that all proxies
//! apply the same ones. A queue with default attributes has no such value.

use crate::Sqs;
use crate::error::{Error, Kind};
use crate::name::Name;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tercet::lock;
use tercet::queues::{Queue, QueueName};
use tercet_core::queues::{MAX_QUEUES, QueueId};

/// The start of the values' names.
pub const PREFIX: &str = "sqs/";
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
    /// The queues that name this one as their dead-letter queue.
    pub sources: Vec<Name>,
}

pub type Cache = Mutex<BTreeMap<Name, (Instant, Arc<Configured>)>>;

impl Settings {
    pub fn parse(id: &QueueId, text: &str) -> Result<Self, Error> {
        serde_json::from_str(text).map_err(|error| {
            let why =
                format!("the value {PREFIX}{id} does not hold a queue's attributes ({error}); correct or delete it");
            Kind::InvalidAttributeValue.because(why)
        })
    }
}

impl AllSettings {
    pub fn name(&self, id: &QueueId) -> Name {
        let stored = self.0.get(id).and_then(|it| it.as_ref().ok()?.name.clone());
        stored.filter(|name| name.id() == *id).unwrap_or_else(|| Name::of(id))
    }

    fn of(&self, name: &Name) -> Result<Configured, Error> {
        let is_source = |settings: &Settings| settings.dead_letter_queue.as_ref() == Some(name);
        let sources = self.0.iter().filter(|(_, it)| it.as_ref().is_ok_and(is_source)).map(|(id, _)| self.name(id));
        let settings = self.0.get(&name.id()).cloned().transpose()?.unwrap_or_default();
        Ok(Configured { settings, sources: sources.collect() })
    }
}

impl Sqs {
    pub(crate) fn full_name(&self, name: &Name) -> QueueName {
        QueueName { tenant: self.tenant.clone(), queue: name.id() }
    }

    pub(crate) async fn queue(&self, name: &Name) -> Result<Queue, Error> {
        Ok(self.cluster.queue(&self.full_name(name)).await?)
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

    pub(crate) async fn all_settings(&self) -> Result<AllSettings, Error> {
        let values = self.cluster.client.values(&self.tenant, PREFIX).await?;
        let parsed = values.into_iter().filter_map(|value| {
            let id = QueueId::new(value.name.strip_prefix(PREFIX)?).ok()?;
            Some((id.clone(), Settings::parse(&id, &value.text)))
        });
        Ok(AllSettings(parsed.collect()))
    }

    /// Drops the cached settings after a change to a queue, which can also affect its dead-letter queue.
    pub(crate) fn forget(&self, name: &Name) {
        self.cluster.forget_queue(&self.full_name(name));
        lock(&self.settings).clear();
    }

    async fn refresh(&self, name: &Name) -> Result<Arc<Configured>, Error> {
        let configured = Arc::new(self.all_settings().await?.of(name)?);
        let mut cache = lock(&self.settings);
        if cache.len() >= MAX_QUEUES {
            cache.clear();
        }
        cache.insert(name.clone(), (Instant::now(), configured.clone()));
        Ok(configured)
    }
}
