//! The proxy's errors. They are problem documents with the codes of a node, so a program handles both alike.

use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use serde::Serialize;
use serde_json::json;
use tercet::context::ContextError;
use tercet::quarantine::RejectedAt;
use tercet::{Error, ReplyError};
use tercet_api::problem::{MEDIA_TYPE, Outcome, Problem};
use tercet_api::schemas::LevelName;
use tercet_api::unverified::ANSWERED_BY;
use tercet_core::ids::InvalidId;
use tercet_core::quote::abridge;
use tercet_core::rejection::Code;
use utoipa::ToSchema;

#[derive(Debug, Clone, Serialize, ToSchema)]
#[schema(as = Error, value_type = ProblemWithExtras)]
pub struct Failure(pub Box<Problem>);

/// A node's problem document, and the members that the proxy adds to some.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
struct ProblemWithExtras {
    #[serde(flatten)]
    problem: Problem,
    /// The cloud whose refusal no second cloud confirms.
    answered_by: Option<String>,
    /// With `rejected`: who rejected the event, and why.
    rejections: Option<Vec<RejectedAt>>,
    /// With `stale_token` from the feed or the audit log: the cursor to go on at.
    resume_from: Option<String>,
    /// With `partly_refused`: each item's result, as `ok` or `error`.
    results: Option<Vec<serde_json::Value>>,
    /// For a correction: the level of its original.
    original_level: Option<LevelName>,
}

impl Failure {
    pub fn new(code: Code, detail: impl ToString) -> Self {
        Self(tercet::error::problem(code, abridge(detail.to_string())))
    }

    pub fn invalid(detail: impl ToString) -> Self {
        Self::new(Code::InvalidRequest, detail)
    }

    /// Adds a member to the document.
    #[must_use]
    pub fn with(mut self, name: &str, value: impl Serialize) -> Self {
        self.0.extra.insert(name.to_owned(), json!(value));
        self
    }

    /// Replaces the code's title where that would name the wrong cause.
    #[must_use]
    pub fn titled(mut self, title: &str) -> Self {
        self.0.title = title.to_owned();
        self
    }

    pub fn is(&self, code: Code) -> bool {
        self.0.code == code.as_str()
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        match error {
            // A 401 would tell the program that its own token is wrong.
            Error::Refused(problem) if problem.code == Code::Unauthenticated.as_str() => {
                let detail =
                    "the cluster refuses the token of the proxy's context; put a valid token in its token file";
                let mut failure = Self::new(Code::Forbidden, detail);
                failure.0.outcome = problem.outcome;
                failure
            }
            Error::Refused(problem) => Self(problem),
            Error::Context(error) => error.into(),
            Error::Invalid(why) => Self::invalid(why),
            Error::NotLeader(_) | Error::NoQuorum(_) => Self::new(Code::NoLeader, error),
            Error::OutcomeUnknown(why) => Self::new(Code::OutcomeUnknown, why),
            Error::Protocol { .. } => Self::new(Code::Internal, error),
        }
    }
}

/// A program may give up for good after a refusal, so one that no second cloud confirms is retryable.
impl From<ReplyError> for Failure {
    fn from(error: ReplyError) -> Self {
        let cloud = error.cloud().filter(|_| error.certain().is_none()).cloned();
        let failure = Self::from(Error::from(error));
        let Some(cloud) = cloud else { return failure };
        let mut unconfirmed = match failure.0.outcome {
            _ if failure.0.retryable => failure,
            Outcome::None => Self::new(Code::NoLeader, format!("no second cloud confirms this: {}", failure.0)),
            Outcome::Unknown => {
                Self::new(Code::OutcomeUnknown, format!("no second cloud confirms this: {}", failure.0))
            }
        };
        // Programs also decide by the status whether to retry.
        if ![409, 429, 503, 504].contains(&unconfirmed.0.status) {
            unconfirmed.0.status = StatusCode::SERVICE_UNAVAILABLE.as_u16();
        }
        unconfirmed.with(ANSWERED_BY, cloud)
    }
}

/// The proxy lacks a key that the request needs.
impl From<ContextError> for Failure {
    fn from(error: ContextError) -> Self {
        let detail = match error {
            ContextError::NoTenantKey { tenant, path } => {
                format!(
                    "the proxy has no key for tenant {tenant}; check the name, or copy the key to {}",
                    path.display()
                )
            }
            error => error.to_string(),
        };
        Self::new(Code::Forbidden, detail)
    }
}

impl From<InvalidId> for Failure {
    fn from(error: InvalidId) -> Self {
        Self::invalid(error)
    }
}

impl IntoResponse for Failure {
    fn into_response(self) -> Response {
        let status = StatusCode::from_u16(self.0.status).ok().filter(|it| it.as_u16() >= 400);
        let status = status.unwrap_or(StatusCode::BAD_GATEWAY);
        let mut response = (status, [(header::CONTENT_TYPE, MEDIA_TYPE)], json!(self).to_string()).into_response();
        if self.0.retryable {
            response.headers_mut().insert(header::RETRY_AFTER, 1.into());
        }
        response
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_that_only_one_cloud_gave_is_retryable() {
        let refusal = || Error::Refused(tercet::error::problem(Code::IdReuse, "taken".into()));
        let Failure(problem) = ReplyError::from(tercet::Unverified::new(&"aws".parse().unwrap(), refusal())).into();
        assert_eq!((problem.retryable, problem.status, problem.text(ANSWERED_BY)), (true, 503, Some("aws")));
        assert!(Failure::from(ReplyError::from(refusal())).is(Code::IdReuse));
    }
}
