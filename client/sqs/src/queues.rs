//! Lists, finds, creates, changes, purges and deletes queues. A queue and its settings are written by one signed change.

use crate::attributes::{Attributes, Definition, MAX_DELIVERIES};
use crate::error::{Error, Kind, invalid, required, within};
use crate::name::Name;
use crate::settings::{PREFIX, Settings};
use crate::{Answer, Call, Sqs};
use futures::future::try_join;
use serde::Deserialize;
use serde_json::{Value, json};
use tercet::Agreed;
use tercet::objects::parse_spec;
use tercet::plan::Edit;
use tercet::queues::QueueName;
use tercet::values::Write;
use tercet_api::objects::{Object, Standing};
use tercet_core::declared::ObjectId;
use tercet_core::queues::{QUEUE, QueueSpec};
use tercet_core::rejection::Code;
use tercet_core::values::ValueSpec;
use tercet_proxy::adapter::Failure;

const MAX_PAGE: u64 = 1000;
/// How often a change is planned, if others change the queue at the same time.
const ATTEMPTS: usize = 5;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Parameters {
    queue_name: Option<String>,
    #[serde(rename = "QueueOwnerAWSAccountId")]
    owner: Option<String>,
    attributes: Option<Attributes>,
    #[serde(rename = "tags")]
    tags: Option<Attributes>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Page {
    queue_name_prefix: Option<String>,
    max_results: Option<i64>,
    next_token: Option<String>,
}

/// A queue's two objects, as a quorum of clouds has them.
pub struct Stored {
    name: QueueName,
    pub queue: Option<Agreed<Object>>,
    value: Option<Agreed<Object>>,
}

impl Call<'_> {
    pub(crate) async fn list_queues(&self) -> Answer {
        let (queues, settings) =
            (self.sqs.cluster.client.agreed_objects(QUEUE, false).await?, self.sqs.all_settings().await?);
        let names = queues.iter().filter_map(|it| it.name.parse::<QueueName>().ok());
        self.page(
            "QueueUrls",
            names.filter(|it| it.tenant == self.sqs.tenant).map(|it| settings.name(&it.queue)).collect(),
        )
    }

    /// The page of these queues' URLs that the request asks for.
    pub(crate) fn page(&self, member: &str, mut names: Vec<Name>) -> Answer {
        let Page { queue_name_prefix, max_results, next_token } = self.parse()?;
        let max = within("MaxResults", max_results, 1..=MAX_PAGE)?.unwrap_or(MAX_PAGE) as usize;
        let prefix = queue_name_prefix.unwrap_or_default();
        names.retain(|it| it.as_str().starts_with(&prefix) && Some(it.as_str()) > next_token.as_deref());
        names.sort();
        let mut page = json!({});
        if names.len() > max {
            page["NextToken"] = json!(names[max - 1]);
        }
        if !names.is_empty() {
            page[member] = Value::from_iter(names.iter().take(max).map(|name| self.url(name)));
        }
        Ok(page)
    }

    pub(crate) async fn get_url(&self) -> Answer {
        let Parameters { queue_name, owner, .. } = self.parse()?;
        let name = self.owned(&required("QueueName", queue_name)?, owner.as_deref())?;
        self.sqs.stored(&name).await?.existing()?;
        Ok(json!({ "QueueUrl": self.url(&name) }))
    }

    pub(crate) async fn create_queue(&self) -> Answer {
        let Parameters { queue_name, attributes, tags, .. } = self.parse()?;
        let name = Name::try_from(required("QueueName", queue_name)?).map_err(invalid)?;
        let attributes = attributes.unwrap_or_default();
        if tags.is_some_and(|tags| !tags.is_empty()) {
            return Err(Kind::UnsupportedOperation.because("queues have no tags; create the queue without them"));
        }
        if name.is_fifo() != attributes.get("FifoQueue").is_some_and(|it| it.eq_ignore_ascii_case("true")) {
            return Err(invalid("a FIFO queue needs both a name that ends in .fifo and the attribute FifoQueue=true"));
        }
        self.change(&name, "CreateQueue", &|stored| {
            let Some(existing) = stored.definition()? else {
                return self.with_attributes(&name, self.sqs.defaults(&name, stored), &attributes).map(Some);
            };
            if self.with_attributes(&name, existing.clone(), &attributes)? != existing {
                let why = format!("queue {} exists with other attributes; use SetQueueAttributes", name.as_str());
                return Err(Kind::QueueNameExists.because(why));
            }
            Ok(Some(existing))
        })
        .await?;
        Ok(json!({ "QueueUrl": self.url(&name) }))
    }

    pub(crate) async fn set_attributes(&self) -> Answer {
        let (name, attributes) = (self.queue_name()?, required("Attributes", self.parse::<Parameters>()?.attributes)?);
        self.change(&name, "SetQueueAttributes", &|it| {
            self.with_attributes(&name, it.existing()?, &attributes).map(Some)
        })
        .await
    }

    pub(crate) async fn purge(&self) -> Answer {
        let opened = self.sqs.open_current(self.queue_name()?).await?;
        let _ = opened.queue.discard(false).await?;
        if opened.configured.settings.dead_letter_queue.is_none() {
            let _ = opened.queue.discard(true).await?;
        }
        for (_, source) in self.sqs.sources(&opened).await? {
            let _ = source.discard(true).await?;
        }
        Ok(json!({}))
    }

    /// Purges the queue first, because Tercet keeps the messages of a deleted queue for its next declaration.
    pub(crate) async fn delete_queue(&self) -> Answer {
        let (name, cluster) = (self.queue_name()?, &self.sqs.cluster);
        let stored = self.sqs.stored(&name).await?;
        let (settings, queue) = (stored.existing()?.settings, self.sqs.queue(&name).await?);
        // A deletion that will be refused must not purge anything.
        if let Some(problem) = cluster.client.check_edits(&cluster.author()?, &stored.edits(None)?).await? {
            return Err(tercet::Error::Refused(Box::new(problem)).into());
        }
        match &settings.dead_letter_queue {
            Some(target) if self.sqs.stored(target).await?.definition()?.is_some() => {
                self.sqs.expect_no_dead_letters(&queue).await?;
            }
            _ => _ = queue.discard(true).await?,
        }
        let _ = queue.discard(false).await?;
        self.change(&name, "DeleteQueue", &|_| Ok(None)).await
    }

    /// Makes the queue what `plan` returns, and waits until that is in force. `None` deletes it.
    async fn change(&self, name: &Name, why: &str, plan: &Plan<'_>) -> Answer {
        let cluster = &self.sqs.cluster;
        for _ in 0..ATTEMPTS {
            let stored = self.sqs.stored(name).await?;
            let (before, after) = (stored.definition()?, plan(&stored)?);
            if before == after {
                return Ok(json!({}));
            }
            let [old, new] = [&before, &after].map(|it| it.as_ref()?.settings.dead_letter_queue.as_ref());
            if let Some(target) = new.filter(|_| old != new)
                && self.sqs.stored(target).await?.definition()?.is_none()
            {
                return Err(invalid(format!(
                    "the dead-letter queue {} does not exist; create it first",
                    target.as_str()
                )));
            }
            let sent = cluster.client.apply_edits(&cluster.author()?, &stored.edits(after)?, why).await;
            self.sqs.forget(name);
            match sent.map_err(Failure::from) {
                Ok(change) if change.standing == Standing::Waiting => break,
                Ok(_) => return Ok(json!({})),
                Err(failure) if failure.is(Code::ChangeConflict) => {}
                Err(failure) => return Err(failure.into()),
            }
        }
        Err(Kind::ServiceUnavailable.because("the change is not in force yet; send the request again"))
    }
}

type Plan<'a> = dyn Fn(&Stored) -> Result<Option<Definition>, Error> + Sync + 'a;

impl Sqs {
    pub(crate) async fn stored(&self, name: &Name) -> Result<Stored, Error> {
        let name = self.full_name(name);
        let (queue, value) = (ObjectId::new(QUEUE, name.to_string()), write(&name, None));
        let (queue, value) = try_join(self.cluster.object(&queue), self.cluster.object(value.id())).await?;
        Ok(Stored { name, queue, value })
    }

    fn defaults(&self, name: &Name, stored: &Stored) -> Definition {
        let spec = json!({ "home": self.cluster.client.preferred(), "maxDeliveries": MAX_DELIVERIES });
        let settings = Settings {
            name: Some(name.clone()).filter(|name| Name::of(&name.id()) != *name),
            generation: stored.queue.as_ref().filter(|_| name.is_fifo()).map_or(0, |deleted| deleted.version),
            ..Settings::default()
        };
        Definition { spec: serde_json::from_value(spec).expect("the other fields have defaults"), settings }
    }
}

impl Stored {
    pub fn existing(&self) -> Result<Definition, Error> {
        let missing = || Kind::QueueDoesNotExist.because(format!("queue {} does not exist", self.name));
        self.definition()?.ok_or_else(missing)
    }

    fn definition(&self) -> Result<Option<Definition>, Error> {
        let [queue, value] = [&self.queue, &self.value].map(|it| it.as_deref().filter(|it| it.spec.is_some()));
        let Some(queue) = queue else { return Ok(None) };
        let settings = match value {
            Some(value) => Settings::parse(&self.name.queue, &parse_spec::<ValueSpec>(value)?.text)?,
            None => Settings::default(),
        };
        Ok(Some(Definition { spec: parse_spec::<QueueSpec>(queue)?, settings }))
    }

    fn edits(&self, wanted: Option<Definition>) -> Result<Vec<Edit>, Error> {
        let (spec, settings) = wanted.map(|it| (it.spec, it.settings)).unzip();
        let spec = spec.and_then(|spec| json!(spec).as_object().cloned());
        let queue = Edit::new(ObjectId::new(QUEUE, self.name.to_string()), self.queue.clone(), spec);
        let (value, _) = write(&self.name, settings).plan(self.value.clone())?;
        Ok(Some(queue).filter(Edit::changes).into_iter().chain(value).collect())
    }
}

fn write(QueueName { tenant, queue }: &QueueName, settings: Option<Settings>) -> Write {
    let name = format!("{PREFIX}{queue}");
    match settings.filter(|it| *it != Settings::default()) {
        Some(settings) => Write::put(tenant, &name, json!(settings).to_string()),
        None => Write::delete(tenant, &name),
    }
}
