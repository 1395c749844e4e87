//! The reason for a dead letter. The clouds do not store it, so it is derived from the message's state.

use super::{Message, Stage};
use serde::Serialize;

/// Why a message became a dead letter.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum DeadReason {
    /// It was delivered `max_deliveries` times, and never acknowledged.
    MaxDeliveries,
    /// It waited `max_wait` for a message in its `after`.
    MaxWait,
    /// Either the messages in its `after` came too late, or another cloud made all of its deliveries.
    Unknown,
}

impl DeadReason {
    /// The reason, if the message is a dead letter.
    pub fn of(message: &Message) -> Option<Self> {
        match message.stage {
            Stage::Dead if !message.waits_for.is_empty() => Some(Self::MaxWait),
            Stage::Dead if message.deliveries == 0 && message.attributes.contains_key("after") => Some(Self::Unknown),
            Stage::Dead => Some(Self::MaxDeliveries),
            _ => None,
        }
    }
}

/// A message in the JSON of the CLI and the proxy.
#[derive(Debug, Serialize)]
pub struct ShownMessage {
    #[serde(flatten)]
    pub message: Message,
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<DeadReason>,
}

#[derive(Debug, Serialize)]
pub struct ShownMessages {
    pub messages: Vec<ShownMessage>,
}

impl From<Message> for ShownMessage {
    fn from(message: Message) -> Self {
        Self { reason: DeadReason::of(&message), message }
    }
}

impl From<Vec<Message>> for ShownMessages {
    fn from(messages: Vec<Message>) -> Self {
        Self { messages: messages.into_iter().map(ShownMessage::from).collect() }
    }
}
