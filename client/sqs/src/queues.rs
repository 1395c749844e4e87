//! Lists, finds, creates, changes, purges and deletes queues. A queue and its settings are written by one signed change.

use crate::attributes::Attributes;
use crate::error::{Error, Kind, invalid, required, within};
use crate::name::Name;
use crate::stored::{Definition, Stored};
use crate::tags::{self, Tags};
use crate::{Answer, Call};
use serde::Deserialize;
use serde_json::{Value, json};
use tercet_api::objects::Standing;
use tercet_core::rejection::Code;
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
    tags: Option<Tags>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Page {
    queue_name_prefix: Option<String>,
    max_results: Option<i64>,
    next_token: Option<String>,
}

impl Call<'_> {
    pub(crate) async fn list_queues(&self) -> Answer {
        let (queues, settings) = (self.sqs.all_queues().await?, self.sqs.all_settings().await?);
        self.page("QueueUrls", queues.iter().map(|it| settings.name(it)).collect())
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
        let (attributes, tags) = (attributes.unwrap_or_default(), tags.unwrap_or_default());
        tags::check(&tags)?;
        if name.is_fifo() != attributes.get("FifoQueue").is_some_and(|it| it.eq_ignore_ascii_case("true")) {
            return Err(invalid("a FIFO queue needs both a name that ends in .fifo and the attribute FifoQueue=true"));
        }
        self.change(&name, "CreateQueue", &|stored| {
            let Some(existing) = stored.definition()? else {
                let new = Definition { tags: tags.clone(), ..self.sqs.defaults(&name, stored) };
                return self.with_attributes(&name, new, &attributes).map(Some);
            };
            if !self.has_attributes(&name, &existing, &attributes)? || !(tags.is_empty() || tags == existing.tags) {
                let name = name.as_str();
                let why =
                    format!("queue {name} exists with other attributes or tags; use SetQueueAttributes or TagQueue");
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
        for (_, source) in self.sqs.keeping_sources(&opened).await? {
            let _ = source.discard(true).await?;
        }
        Ok(json!({}))
    }

    /// Purges the queue first, because Tercet keeps the messages of a deleted queue for its next declaration.
    pub(crate) async fn delete_queue(&self) -> Answer {
        let (name, cluster) = (self.queue_name()?, &self.sqs.cluster);
        let stored = self.sqs.stored(&name).await?;
        let (definition, queue) = (stored.existing()?, self.sqs.queue(&name).await?);
        // A deletion that will be refused must not purge anything.
        if let Some(problem) = cluster.client.check_edits(&cluster.author()?, &stored.edits(None)).await? {
            return Err(tercet::Error::Refused(Box::new(problem)).into());
        }
        match &definition.dead_letter_queue() {
            Some(target) if self.sqs.stored(target).await?.definition()?.is_some() => {
                self.sqs.expect_no_dead_letters(&queue, definition.policy.dead_letter_queue.is_some()).await?;
            }
            _ => _ = queue.discard(true).await?,
        }
        let _ = queue.discard(false).await?;
        self.change(&name, "DeleteQueue", &|_| Ok(None)).await
    }

    /// Makes the queue what `plan` returns, and waits until that is in force. `None` deletes it.
    pub(crate) async fn change(&self, name: &Name, why: &str, plan: &Plan<'_>) -> Answer {
        let cluster = &self.sqs.cluster;
        for _ in 0..ATTEMPTS {
            let stored = self.sqs.stored(name).await?;
            let (before, mut after) = (stored.definition()?, plan(&stored)?);
            if let Some(after) = &mut after {
                Box::pin(self.check_redrive_policy(name, before.as_ref(), after)).await?;
            }
            if before == after {
                return Ok(json!({}));
            }
            let sent = cluster.client.apply_edits(&cluster.author()?, &stored.edits(after.as_ref()), why).await;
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
