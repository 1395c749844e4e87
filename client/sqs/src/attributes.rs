//! Translates between the attributes of an SQS queue, and a Tercet queue with its settings. An attribute that would have no effect is
//! refused.

use crate::error::{Error, Kind, invalid};
use crate::name::Name;
use crate::receive::{MAX_VISIBILITY_SECONDS, MAX_WAIT_SECONDS, lease};
use crate::send::{MAX_DELAY_SECONDS, MAX_MESSAGE_BYTES};
use crate::stored::Definition;
use crate::{Answer, Call};
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use tercet::queues::{Queue, Stage};
use tercet_core::quote::shown;

/// Without a redrive policy, SQS delivers a message any number of times. This is the most that Tercet allows.
pub const MAX_DELIVERIES: u64 = 10_000;
const MAX_RECEIVE_COUNT: u64 = 1000;
const MAX_RETENTION_SECONDS: u64 = 14 * 86_400;

const VISIBLE: &str = "ApproximateNumberOfMessages";
const IN_FLIGHT: &str = "ApproximateNumberOfMessagesNotVisible";
const DELAYED: &str = "ApproximateNumberOfMessagesDelayed";
const CREATED: &str = "CreatedTimestamp";
/// Attributes of SQS that no queue here has, each with the value that turns it off.
const ABSENT: [(&str, &str); 3] = [("KmsDataKeyReusePeriodSeconds", "300"), ("KmsMasterKeyId", ""), ("Policy", "")];

pub type Attributes = BTreeMap<String, String>;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Get {
    attribute_names: Option<Vec<String>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct RedrivePolicy {
    dead_letter_target_arn: String,
    /// A number, or a string of digits.
    max_receive_count: Option<Value>,
}

impl Call<'_> {
    pub(crate) async fn get_attributes(&self) -> Answer {
        let (name, asked) = (self.queue_name()?, self.parse::<Get>()?.attribute_names.unwrap_or_default());
        let is_asked = |attribute: &str| asked.iter().any(|it| it == attribute || it == "All");
        let stored = self.sqs.stored(&name).await?;
        let definition = stored.existing()?;
        let mut all = self.describe(&name, &definition);
        let created_ms = if is_asked(CREATED) { self.sqs.created_ms(&stored).await? } else { None };
        let times = [(CREATED, created_ms), ("LastModifiedTimestamp", stored.modified_ms())];
        all.extend(times.map(|(attribute, ms)| (attribute, ms.map(|ms| (ms / 1000).to_string()))));
        if [VISIBLE, IN_FLIGHT, DELAYED].into_iter().any(is_asked) {
            let opened = self.sqs.open(name).await?;
            let own = counts(&opened.queue).await?;
            let mut visible = own(&[Stage::Ready]);
            for (_, source) in self.sqs.keeping_sources(&opened).await? {
                visible = visible.saturating_add(counts(&source).await?(&[Stage::Dead]));
            }

            // No other queue shows these dead letters.
            let dead = if definition.dead_letter_queue().is_none() { own(&[Stage::Dead]) } else { 0 };
            let counted = [
                (VISIBLE, visible),
                (IN_FLIGHT, own(&[Stage::InFlight]).saturating_add(dead)),
                (DELAYED, own(&[Stage::Delayed, Stage::Waiting])),
            ];
            all.extend(counted.map(|(attribute, count)| (attribute, Some(count.to_string()))));
        }
        if let Some(unknown) = asked.iter().find(|it| *it != "All" && !all.contains_key(it.as_str())) {
            return Err(
                Kind::InvalidAttributeName.because(format!("{} is not an attribute of a queue", shown(unknown)))
            );
        }
        all.retain(|attribute, value| value.is_some() && is_asked(attribute));
        Ok(if all.is_empty() { json!({}) } else { json!({ "Attributes": all }) })
    }

    /// Whether setting these attributes would leave the queue as clients read it.
    pub(crate) fn has_attributes(
        &self,
        name: &Name,
        queue: &Definition,
        attributes: &Attributes,
    ) -> Result<bool, Error> {
        let mut changed = self.with_attributes(name, queue.clone(), attributes)?;
        // Earlier releases accepted this attribute without storing it.
        changed.settings.limits_per_group = queue.settings.limits_per_group.and(changed.settings.limits_per_group);
        Ok(self.describe(name, &changed) == self.describe(name, queue))
    }

    pub(crate) fn with_attributes(
        &self,
        name: &Name,
        queue: Definition,
        attributes: &Attributes,
    ) -> Result<Definition, Error> {
        let Definition { mut spec, mut policy, mut settings, tags } = queue;
        for (attribute, text) in attributes {
            let wrong = |rule: String| {
                Kind::InvalidAttributeValue.because(format!("{attribute} must be {rule}, but is {}", shown(text)))
            };
            let number = |least: u64, most: u64| {
                let number = text.parse::<u64>().ok().filter(|it| (least..=most).contains(it));
                number.ok_or_else(|| wrong(format!("between {least} and {most}")))
            };
            let choice = |yes: &str, no: &str| match [yes, no].map(|it| it.eq_ignore_ascii_case(text)) {
                [false, false] => Err(wrong(format!("{yes} or {no}"))),
                [is_yes, _] => Ok(is_yes),
            };
            match attribute.as_str() {
                "DelaySeconds" => settings.delay_seconds = number(0, MAX_DELAY_SECONDS)?,
                "MaximumMessageSize" => {
                    settings.max_message_bytes =
                        Some(number(1024, MAX_MESSAGE_BYTES)?).filter(|it| *it < MAX_MESSAGE_BYTES);
                }
                "MessageRetentionPeriod" => spec.ttl_ms = Some(number(60, MAX_RETENTION_SECONDS)? * 1000),
                "ReceiveMessageWaitTimeSeconds" => settings.wait_seconds = number(0, MAX_WAIT_SECONDS)?,
                "RedriveAllowPolicy" => settings.allowed_sources = self.allow_policy(text)?,
                "RedrivePolicy" => {
                    (settings.dead_letter_queue, spec.max_deliveries) = self.redrive_policy(name, text)?;
                    policy.dead_letter_queue = settings.dead_letter_queue.as_ref().map(Name::id);
                }
                "VisibilityTimeout" => spec.lease_ms = lease(number(0, MAX_VISIBILITY_SECONDS)?).as_millis() as u64,
                "ContentBasedDeduplication" if name.is_fifo() => {
                    settings.deduplicates_by_content = choice("true", "false")?
                }
                "DeduplicationScope" if name.is_fifo() => {
                    settings.deduplicates_per_group = choice("messageGroup", "queue")?
                }
                "FifoThroughputLimit" if name.is_fifo() => {
                    settings.limits_per_group = Some(choice("perMessageGroupId", "perQueue")?)
                }
                "FifoQueue" if choice("true", "false")? == name.is_fifo() => {}
                "FifoQueue" if name.is_fifo() => return Err(wrong("true".into())),
                "SqsManagedSseEnabled" if !choice("true", "false")? => {}
                other if ABSENT.contains(&(other, text)) => {}
                other if other == "SqsManagedSseEnabled" || ABSENT.iter().any(|it| it.0 == other) => {
                    return Err(
                        Kind::UnsupportedOperation.because(format!("Tercet's queues have no {other}; leave it out"))
                    );
                }
                other => {
                    let why = format!("{} is not an attribute that can be set on this queue", shown(other));
                    return Err(Kind::InvalidAttributeName.because(why));
                }
            }
        }
        Ok(Definition { spec, policy, settings, tags })
    }

    /// The dead-letter queue and the most deliveries. An empty text removes the policy.
    fn redrive_policy(&self, source: &Name, text: &str) -> Result<(Option<Name>, u64), Error> {
        if text.is_empty() {
            return Ok((None, MAX_DELIVERIES));
        }
        let policy: RedrivePolicy =
            serde_json::from_str(text).map_err(|error| invalid(format!("RedrivePolicy: {error}")))?;
        let count = policy.max_receive_count.map_or(Some(10), |it| it.as_u64().or_else(|| it.as_str()?.parse().ok()));
        let count = count.filter(|it| (1..=MAX_RECEIVE_COUNT).contains(it));
        let count =
            count.ok_or_else(|| invalid(format!("maxReceiveCount must be between 1 and {MAX_RECEIVE_COUNT}")))?;
        let target = self.name_in_arn(&policy.dead_letter_target_arn).map_err(|error| invalid(error.message))?;
        if target == *source || target.is_fifo() != source.is_fifo() {
            return Err(invalid("the dead-letter queue must be another queue of the same type, standard or FIFO"));
        }
        Ok((Some(target), count))
    }

    /// Every attribute but the counts and times, with `None` for those that this queue lacks.
    fn describe(&self, name: &Name, queue: &Definition) -> BTreeMap<&'static str, Option<String>> {
        let Definition { spec, settings, .. } = queue;
        let limit = if settings.limits_per_group == Some(true) { "perMessageGroupId" } else { "perQueue" };
        let number = |number: u64| Some(number.to_string());
        let if_fifo = |text: &str| name.is_fifo().then(|| text.to_owned());
        let policy = |target: &Name| {
            json!({ "deadLetterTargetArn": self.arn(target), "maxReceiveCount": spec.max_deliveries }).to_string()
        };
        let described = [
            ("ContentBasedDeduplication", if_fifo(&settings.deduplicates_by_content.to_string())),
            ("DeduplicationScope", if_fifo(if settings.deduplicates_per_group { "messageGroup" } else { "queue" })),
            ("DelaySeconds", number(settings.delay_seconds)),
            ("FifoQueue", if_fifo("true")),
            ("FifoThroughputLimit", if_fifo(limit)),
            ("MaximumMessageSize", number(settings.max_message_bytes.unwrap_or(MAX_MESSAGE_BYTES))),
            // SQS has no value for unlimited retention, and tools require the attribute.
            ("MessageRetentionPeriod", number(spec.ttl_ms.map_or(MAX_RETENTION_SECONDS, |ms| ms / 1000))),
            ("QueueArn", Some(self.arn(name))),
            ("ReceiveMessageWaitTimeSeconds", number(settings.wait_seconds)),
            ("RedriveAllowPolicy", settings.allowed_sources.as_ref().map(|it| json!(it).to_string())),
            ("RedrivePolicy", queue.dead_letter_queue().as_ref().map(policy)),
            ("SqsManagedSseEnabled", Some("false".into())),
            ("VisibilityTimeout", number(spec.lease_ms / 1000)),
        ];
        described.into_iter().chain(ABSENT.map(|(attribute, _)| (attribute, None))).collect()
    }
}

/// Reads a queue's counts, and returns a function that adds up those of some stages.
async fn counts(queue: &Queue) -> Result<impl Fn(&[Stage]) -> u64 + use<>, Error> {
    let stats = queue.settling().queue_stats(queue.name()).await?;
    let counts = stats.believe("SQS calls these counts approximate, and the proxy decides nothing by them").messages;
    Ok(move |stages: &[Stage]| stages.iter().filter_map(|it| counts.get(it).copied()).fold(0, u64::saturating_add))
}
