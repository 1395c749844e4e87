//! Redrive policies. A queue's home moves its dead letters to the queue that its `queue-policy` names.
//!
//! Only at-least-once queues get that object. Any other source keeps its dead letters, and its dead-letter queue only
//! counts, purges and redrives them. An action that would need them to have moved is refused.

use crate::error::{Error, Kind, invalid};
use crate::name::Name;
use crate::settings::Opened;
use crate::stored::Definition;
use crate::{Answer, Call, Sqs};
use serde::{Deserialize, Serialize};
use serde_json::json;
use tercet::OneCloud;
use tercet::queues::{Guarantee, Queue, Stage};
use tercet_core::quote::Command;

const MAX_ALLOWED_SOURCES: usize = 10;

/// A `RedriveAllowPolicy`. As in SQS, it is checked when a source gets its `RedrivePolicy`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct AllowPolicy {
    redrive_permission: Permission,
    #[serde(skip_serializing_if = "Option::is_none")]
    source_queue_arns: Option<Vec<String>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
enum Permission {
    AllowAll,
    ByQueue,
    DenyAll,
}

impl Call<'_> {
    pub(crate) async fn list_sources(&self) -> Answer {
        let opened = self.sqs.open_current(self.queue_name()?).await?;
        let keeping = self.sqs.keeping_sources(&opened).await?.into_iter().map(|(name, _)| name);
        let mut page = self.page("queueUrls", keeping.chain(opened.configured.moving_sources.clone()).collect())?;
        // Unlike other lists, this one is required.
        if page["queueUrls"].is_null() {
            page["queueUrls"] = json!([]);
        }
        Ok(page)
    }

    /// An empty text removes the policy.
    pub(crate) fn allow_policy(&self, text: &str) -> Result<Option<AllowPolicy>, Error> {
        if text.is_empty() {
            return Ok(None);
        }
        let wrong = |why: String| Kind::InvalidAttributeValue.because(format!("RedriveAllowPolicy: {why}"));
        let policy: AllowPolicy = serde_json::from_str(text).map_err(|error| wrong(error.to_string()))?;
        let arns = policy.source_queue_arns.as_deref().unwrap_or_default();
        if arns.len() > MAX_ALLOWED_SOURCES || arns.is_empty() == (policy.redrive_permission == Permission::ByQueue) {
            return Err(wrong(format!(
                "byQueue needs 1 to {MAX_ALLOWED_SOURCES} sourceQueueArns, and the others take none"
            )));
        }
        arns.iter().try_for_each(|arn| self.name_in_arn(arn).map(drop)).map_err(|error| wrong(error.message))?;
        Ok(Some(policy))
    }

    /// Checks a queue's new dead-letter queue. If the dead letters cannot move there, only the settings keep its name.
    pub(crate) async fn check_redrive_policy(
        &self,
        source: &Name,
        before: Option<&Definition>,
        after: &mut Definition,
    ) -> Result<(), Error> {
        let is_set = before.is_none_or(|it| it.policy != after.policy) && after.policy.dead_letter_queue.is_some();
        let Some(name) = after.dead_letter_queue().filter(|_| is_set) else { return Ok(()) };
        let target = self.sqs.stored(&name).await?.definition()?;
        if before.and_then(Definition::dead_letter_queue).as_ref() != Some(&name) {
            let wrong = |why: &str| invalid(format!("the dead-letter queue {} {why}", name.as_str()));
            let target = target.as_ref().ok_or_else(|| wrong("does not exist; create it first"))?;
            let is_source = |arn: &String| self.name_in_arn(arn).is_ok_and(|it| it == *source);
            let allows = |it: &AllowPolicy| {
                it.redrive_permission == Permission::AllowAll || it.source_queue_arns.iter().flatten().any(is_source)
            };
            if !target.settings.allowed_sources.as_ref().is_none_or(allows) {
                return Err(wrong("does not allow this source; change its RedriveAllowPolicy"));
            }
        }
        let is_plain = |queue: &Definition| queue.spec.guarantee == Guarantee::AtLeastOnce;
        if !(is_plain(after) && target.as_ref().is_some_and(is_plain)) {
            after.policy.dead_letter_queue = None;
        }
        Ok(())
    }
}

impl Sqs {
    /// The sources that keep their dead letters. Settings outlive a queue that was deleted through another API, and are skipped.
    pub(crate) async fn keeping_sources(&self, opened: &Opened) -> Result<Vec<(Name, Queue)>, Error> {
        let mut sources = Vec::new();
        for name in &opened.configured.keeping_sources {
            match self.queue(name).await {
                Err(error) if error.kind == Kind::QueueDoesNotExist => {}
                queue => sources.push((name.clone(), queue?)),
            }
        }
        Ok(sources)
    }

    pub(crate) async fn has_messages(&self, queue: &Queue, stage: Stage) -> Result<bool, Error> {
        let name = queue.name();
        let read = |cloud: OneCloud| async move {
            Ok(cloud.queue_stats(name).await?.map(|it| it.messages.get(&stage).is_some_and(|count| *count > 0)))
        };
        Ok(*self.cluster.client.quorum("the dead letters", read).await?)
    }

    pub(crate) async fn expect_no_dead_letters(&self, source: &Queue, do_move: bool) -> Result<(), Error> {
        let name = source.name();
        if !self.has_messages(source, Stage::Dead).await? {
            return Ok(());
        }
        let show = Command::new("tercet queue dead").arg(name);
        if do_move {
            let why = format!("the dead letters of queue {name} have not moved yet; try again, or see `{show}`");
            return Err(Kind::ServiceUnavailable.because(why));
        }
        Err(Kind::UnsupportedOperation.because(format!(
            "queue {name} holds dead letters, which cannot move to its dead-letter queue; read them with \
             `{show}`, then call StartMessageMoveTask or PurgeQueue on the dead-letter queue. Between at-least-once \
             queues they move if you set the RedrivePolicy again"
        )))
    }
}
