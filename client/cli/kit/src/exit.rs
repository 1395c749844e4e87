//! Exit codes and the error that ends the program. Scripts branch on the codes, so they are stable.

use serde::Serialize;
use tercet::error::{OperationError, Outcome, Problem};
use tercet::{Error, ReplyError};
use tercet_api::unverified::ANSWERED_BY;
use tercet_core::ids::EventKey;
use tercet_core::quote::option;

/// Anything else, such as a full disk or an answer that is not understood.
pub const OTHER: u8 = 1;
/// Wrong arguments, files or context; nothing was sent.
pub const USAGE: u8 = 2;
/// Refused, by a server or by verification.
pub const REFUSED: u8 = 3;
/// No cloud could accept the request, and nothing happened.
pub const NO_QUORUM: u8 = 4;
/// The request needs a leader, and none was found.
pub const NOT_LEADER: u8 = 5;
/// The request timed out and may have taken effect. Repeating it is safe.
pub const TIMED_OUT: u8 = 6;
/// The request was accepted but is not complete. The message says what it waits for, and whether it can still fail.
pub const WAITING: u8 = 7;

/// Why the program ends without success. An empty message prints nothing.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Failure {
    #[serde(rename = "exitCode")]
    pub code: u8,
    pub message: String,
    /// The event key with which a submission can be retried safely after an unknown outcome.
    #[serde(skip_serializing_if = "Option::is_none")]
    retry_with: Option<EventKey>,
    /// The whole of a server's refusal (RFC 9457).
    #[serde(skip_serializing_if = "Option::is_none")]
    problem: Option<Box<Problem>>,
    /// The cursor at which a reader of the audit log or the feed must go on.
    #[serde(skip_serializing_if = "Option::is_none")]
    resume_from: Option<Box<str>>,
}

impl Failure {
    pub fn new(code: u8, message: impl Into<String>) -> Self {
        Self { code, message: message.into(), retry_with: None, problem: None, resume_from: None }
    }

    pub fn usage(message: impl Into<String>) -> Self {
        Self::new(USAGE, message)
    }

    /// Adds, to an unknown outcome, the key that makes a repetition safe.
    #[must_use]
    pub fn with_key(mut self, key: &EventKey) -> Self {
        self.retry_with = (self.code == TIMED_OUT).then(|| key.clone());
        self
    }

    #[must_use]
    pub fn resuming_from(self, cursor: impl ToString) -> Self {
        Self { resume_from: Some(cursor.to_string().into()), ..self }
    }

    /// Whether a server refused with this code.
    pub fn is(&self, code: &str) -> bool {
        self.problem.as_ref().is_some_and(|problem| problem.code == code)
    }

    /// Returns the error message for the text output.
    pub fn text(&self) -> String {
        let Some(key) = &self.retry_with else { return self.message.clone() };
        let mut words = option("--id", key.id());
        if !key.source().is_empty() {
            words = format!("{words} {}", option("--source", key.source()));
        }
        let safe = "resubmitting the same content is safe, because it is deduplicated";
        format!("{}\nthe key to retry with: {words} ({safe})", self.message)
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let code = match &error {
            Error::Context(_) | Error::Invalid(_) => USAGE,
            Error::Refused(problem) if problem.outcome == Outcome::Unknown => TIMED_OUT,
            Error::Refused(problem) if problem.code == "timeout_exceeded" => NO_QUORUM,
            Error::Refused(_) => REFUSED,
            Error::NotLeader(_) => NOT_LEADER,
            Error::NoQuorum(_) => NO_QUORUM,
            Error::OutcomeUnknown(_) => TIMED_OUT,
            Error::Protocol { .. } => OTHER,
        };
        let mut message = match error.code() {
            // The server's message is about the HTTP header, so it is replaced with advice for users of the CLI.
            Some("unauthenticated") if !matches!(&error, Error::Refused(it) if it.text("replaced").is_some()) => {
                let advice = "the cluster refuses the token of this context; put a valid token in the token file, which `tercet status` names, \
                    or have an administrator extend an access file that has expired";
                let cloud = if let Error::Refused(it) = &error { it.text(ANSWERED_BY) } else { None };
                cloud.map_or_else(|| advice.into(), |cloud| format!("{advice} (answered by {cloud})"))
            }
            // The server advises creating the tenant, which would make a mistyped name permanent.
            Some("unknown_tenant") => {
                format!("{error}. A tenant cannot be deleted, so first check the name with `tercet tenant list`")
            }
            _ => error.to_string(),
        };
        if let Error::Refused(problem) = &error
            && let Some(first) = problem.text("firstContentHash").filter(|first| !message.contains(first))
        {
            message = format!("{message} (first content hash {first})");
        }
        let problem = match error {
            Error::Refused(problem) | Error::NotLeader(problem) => Some(problem),
            _ => None,
        };
        Self { problem, ..Self::new(code, message) }
    }
}

/// One cloud's refusal ends the command as a message that names the cloud.
impl From<ReplyError> for Failure {
    fn from(error: ReplyError) -> Self {
        Error::from(error).into()
    }
}

impl From<OperationError> for Failure {
    fn from(error: OperationError) -> Self {
        match error {
            OperationError::Call(error) => error.into(),
            OperationError::Refused(why) => Self::new(REFUSED, why),
            OperationError::TimedOut(why) => Self::new(TIMED_OUT, why),
            other => Self::new(OTHER, other.to_string()),
        }
    }
}

impl From<tercet::context::ContextError> for Failure {
    fn from(error: tercet::context::ContextError) -> Self {
        Self::usage(error.to_string())
    }
}

impl From<tercet_core::signature::SignError> for Failure {
    fn from(error: tercet_core::signature::SignError) -> Self {
        Error::from(error).into()
    }
}

impl From<tercet_core::ids::InvalidId> for Failure {
    fn from(error: tercet_core::ids::InvalidId) -> Self {
        Self::usage(error.to_string())
    }
}
