//! Dead-letter queues. Tercet keeps a dead letter in its own queue, so the dead-letter queue of SQS only counts, purges and redrives the
//! dead letters of its sources. An action that would need them to have moved is refused.

use crate::error::{Error, Kind, required};
use crate::name::Name;
use crate::settings::Opened;
use crate::{Answer, Call, Sqs, uuid};
use serde::Deserialize;
use serde_json::json;
use tercet::queues::{Queue, Stage};
use tercet::{OneCloud, loopback};
use tercet_core::quote::Command;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Move {
    source_arn: Option<String>,
    destination_arn: Option<String>,
    max_number_of_messages_per_second: Option<i64>,
}

impl Call<'_> {
    pub(crate) async fn list_sources(&self) -> Answer {
        let sources = self.sqs.sources(&self.sqs.open_current(self.queue_name()?).await?).await?;
        let mut page = self.page("queueUrls", sources.into_iter().map(|(name, _)| name).collect())?;
        // Unlike other lists, this one is required.
        if page["queueUrls"].is_null() {
            page["queueUrls"] = json!([]);
        }
        Ok(page)
    }

    /// Redrives the dead letters of a dead-letter queue's sources, or those of any other queue itself.
    pub(crate) async fn redrive(&self) -> Answer {
        let Move { source_arn, destination_arn, max_number_of_messages_per_second } = self.parse()?;
        if max_number_of_messages_per_second.is_some() {
            let why = "dead letters return all at once; leave out MaxNumberOfMessagesPerSecond";
            return Err(Kind::UnsupportedOperation.because(why));
        }
        let not_found = |error: Error| match error.kind {
            Kind::QueueDoesNotExist => Kind::ResourceNotFoundException.because(error.message),
            _ => error,
        };
        let name = self.name_in_arn(&required("SourceArn", source_arn)?).map_err(not_found)?;
        let destination = destination_arn.filter(|it| !it.is_empty()).map(|it| self.name_in_arn(&it));
        let destination = destination.transpose().map_err(not_found)?;
        let opened = self.sqs.open_current(name).await.map_err(not_found)?;
        let mut queues = self.sqs.sources(&opened).await?;
        if queues.is_empty() {
            queues.push((opened.name, opened.queue));
        }
        if destination.is_some_and(|it| queues.iter().any(|(name, _)| *name != it)) {
            let why = "dead letters can return only to their own queue; leave out DestinationArn";
            return Err(Kind::UnsupportedOperation.because(why));
        }
        for (_, queue) in queues {
            let _ = queue.requeue(None).await?;
        }
        Ok(json!({ "TaskHandle": uuid(&loopback::token()) }))
    }
}

impl Sqs {
    /// The queues that have this dead-letter queue. Settings outlive a queue that was deleted through another API, and are skipped.
    pub(crate) async fn sources(&self, opened: &Opened) -> Result<Vec<(Name, Queue)>, Error> {
        let mut sources = Vec::new();
        for name in &opened.configured.sources {
            match self.queue(name).await {
                Err(error) if error.kind == Kind::QueueDoesNotExist => {}
                queue => sources.push((name.clone(), queue?)),
            }
        }
        Ok(sources)
    }

    pub(crate) async fn expect_no_dead_letters(&self, source: &Queue) -> Result<(), Error> {
        let name = source.name();
        let read = |cloud: OneCloud| async move {
            Ok(cloud.queue_stats(name).await?.map(|it| it.messages.get(&Stage::Dead).is_some_and(|count| *count > 0)))
        };
        if !*self.cluster.client.quorum("the dead letters", read).await? {
            return Ok(());
        }
        let show = Command::new("tercet queue dead").arg(name);
        Err(Kind::UnsupportedOperation.because(format!(
            "queue {name} holds dead letters, which cannot move to its dead-letter queue; read them with \
             `{show}`, then call StartMessageMoveTask or PurgeQueue on the dead-letter queue"
        )))
    }
}
