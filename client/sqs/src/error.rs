//! Errors in the format of SQS. An SDK retries a status of 500 or more, and picks its exception by the type and the code.

use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use serde_json::json;
use std::ops::RangeInclusive;
use tercet_core::quote::abridge;
use tercet_core::rejection::Code;
use tercet_proxy::adapter::Failure;

#[derive(Debug, Clone)]
pub struct Error {
    pub kind: Kind,
    pub message: String,
}

/// The type of an error. The variants' names are those of the protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    AccessDenied,
    BatchEntryIdsNotDistinct,
    BatchRequestTooLong,
    EmptyBatchRequest,
    IncompleteSignature,
    InvalidAction,
    InvalidAttributeName,
    InvalidAttributeValue,
    InvalidBatchEntryId,
    InvalidMessageContents,
    InvalidParameterValue,
    MessageNotInflight,
    MissingAuthenticationToken,
    MissingParameter,
    QueueDoesNotExist,
    QueueNameExists,
    ReceiptHandleIsInvalid,
    RequestExpired,
    ResourceNotFoundException,
    SerializationException,
    ServiceUnavailable,
    SignatureDoesNotMatch,
    TooManyEntriesInBatchRequest,
    UnsupportedOperation,
}

impl Kind {
    pub fn because(self, message: impl ToString) -> Error {
        Error { kind: self, message: abridge(message.to_string()) }
    }

    /// The error's code in the older query protocol, which SDKs still show to programs.
    pub fn code(self) -> String {
        match self {
            Self::QueueDoesNotExist => "AWS.SimpleQueueService.NonExistentQueue".into(),
            Self::QueueNameExists => "QueueAlreadyExists".into(),
            Self::BatchEntryIdsNotDistinct
            | Self::BatchRequestTooLong
            | Self::EmptyBatchRequest
            | Self::InvalidBatchEntryId
            | Self::MessageNotInflight
            | Self::TooManyEntriesInBatchRequest
            | Self::UnsupportedOperation => format!("AWS.SimpleQueueService.{self:?}"),
            _ => format!("{self:?}"),
        }
    }

    pub fn status(self) -> StatusCode {
        match self {
            Self::AccessDenied | Self::MissingAuthenticationToken | Self::SignatureDoesNotMatch => {
                StatusCode::FORBIDDEN
            }
            Self::ResourceNotFoundException => StatusCode::NOT_FOUND,
            Self::ServiceUnavailable => StatusCode::SERVICE_UNAVAILABLE,
            _ => StatusCode::BAD_REQUEST,
        }
    }
}

impl From<Failure> for Error {
    fn from(failure: Failure) -> Self {
        let is_any = |codes: &[Code]| codes.iter().any(|code| failure.is(*code));
        // A repeated request gets a new message id or a new plan, so it can succeed after these two codes as well.
        let kind =
            if failure.0.retryable || failure.0.status >= 500 || is_any(&[Code::TimeoutExceeded, Code::ChangeConflict])
            {
                Kind::ServiceUnavailable
            } else if is_any(&[Code::Forbidden, Code::Unauthenticated, Code::BadSignature]) {
                Kind::AccessDenied
            } else if is_any(&[Code::UnknownQueue, Code::UnknownTenant]) {
                Kind::QueueDoesNotExist
            } else if failure.is(Code::StaleReceipt) {
                Kind::ReceiptHandleIsInvalid
            } else {
                Kind::InvalidParameterValue
            };
        kind.because(failure.0)
    }
}

impl From<tercet::Error> for Error {
    fn from(error: tercet::Error) -> Self {
        Failure::from(error).into()
    }
}

impl From<tercet::ReplyError> for Error {
    fn from(error: tercet::ReplyError) -> Self {
        Failure::from(error).into()
    }
}

impl From<serde_json::Error> for Error {
    fn from(error: serde_json::Error) -> Self {
        Kind::SerializationException.because(error)
    }
}

impl IntoResponse for Error {
    fn into_response(self) -> Response {
        let Self { kind, message } = self;
        let fault = if kind.status().is_client_error() { "Sender" } else { "Receiver" };
        let body = crate::respond(&json!({ "__type": format!("com.amazonaws.sqs#{kind:?}"), "message": message }));
        (kind.status(), [("x-amzn-query-error", format!("{};{fault}", kind.code()))], body).into_response()
    }
}

pub(crate) fn invalid(message: impl ToString) -> Error {
    Kind::InvalidParameterValue.because(message)
}

pub(crate) fn required<T>(parameter: &str, value: Option<T>) -> Result<T, Error> {
    value.ok_or_else(|| Kind::MissingParameter.because(format!("the request must contain the parameter {parameter}")))
}

/// Checks the range of an optional number.
pub(crate) fn within(parameter: &str, value: Option<i64>, range: RangeInclusive<u64>) -> Result<Option<u64>, Error> {
    let Some(value) = value else { return Ok(None) };
    let wrong =
        || invalid(format!("{parameter} must be between {} and {}, but is {value}", range.start(), range.end()));
    u64::try_from(value).ok().filter(|it| range.contains(it)).map(Some).ok_or_else(wrong)
}
