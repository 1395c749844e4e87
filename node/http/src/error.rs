//! Maps every error to `application/problem+json`: rejections by the state machine, failed proposals, malformed requests, and axum's
//! own rejections.

use axum::extract::rejection::{PathRejection, QueryRejection};
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use serde_json::{Map, Value};
use std::time::Duration;
use tercet_api::problem::Outcome;
use tercet_api::reason::{self, Reason};
use tercet_core::canonical::JsonError;
use tercet_core::cloudevents::EventError;
use tercet_core::content::ContentError;
use tercet_core::ids::{InvalidId, NodeId};
use tercet_core::quote::abridge;
use tercet_core::records::Fatal;
use tercet_core::rejection::{Code, Rejection};
use tercetd_host::members::Members;
use tercetd_raft::ProposeError;

pub use tercet_api::problem::MEDIA_TYPE as PROBLEM_TYPE;

/// The default value of Retry-After, in seconds.
const DEFAULT_RETRY_AFTER_S: u64 = 1;
/// The name of the JSON member that repeats the header Retry-After.
const RETRY_AFTER_S: &str = "retryAfterS";

/// An error response, before it is encoded as a problem document.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    pub code: Code,
    pub detail: String,
    /// Additional JSON members that some error codes carry.
    extra: Map<String, Value>,
    /// The handler had begun, so the request may have taken effect whatever the code says.
    has_started: bool,
}

impl Problem {
    pub fn new(code: Code, detail: impl Into<String>) -> Self {
        Self { code, detail: abridge(detail.into()), extra: Map::new(), has_started: false }
    }

    /// Marks the error as having interrupted a running handler, so that the request's outcome is unknown.
    pub fn after_start(self) -> Self {
        Self { has_started: true, ..self }
    }

    /// The error of admission control: events arrive faster than this cloud can make them FINAL.
    pub fn busy(retry_after: Duration) -> Self {
        let seconds = retry_after.as_secs_f64().ceil() as u64;
        let detail =
            format!("this cloud is overloaded: new events would wait too long for FINAL; retry in {seconds} s");
        Self::new(Code::Overloaded, detail).with(RETRY_AFTER_S, seconds)
    }

    /// When to try again.
    pub fn retry_after(&self) -> Duration {
        let named = self.extra.get(RETRY_AFTER_S).and_then(Value::as_u64);
        Duration::from_secs(named.unwrap_or(DEFAULT_RETRY_AFTER_S))
    }

    pub fn with(mut self, name: &str, value: impl Into<Value>) -> Self {
        self.extra.insert(name.to_owned(), value.into());
        self
    }

    pub fn because(self, reason: Reason) -> Self {
        self.with(reason::MEMBER, reason)
    }

    pub fn invalid(detail: impl Into<String>) -> Self {
        Self::new(Code::InvalidRequest, detail)
    }

    pub fn overloaded(what: &str, limit: usize) -> Self {
        Self::new(Code::Overloaded, format!("this node already holds {limit} {what}, its limit; retry shortly"))
    }

    pub fn body_too_large(limit: usize) -> Self {
        Self::new(
            Code::BodyTooLarge,
            format!("the body is larger than {limit} bytes, the limit of this route; send less at once"),
        )
    }

    /// The error for a request that only the leader can answer. It names the leader and its address.
    pub fn not_leader(leader: Option<NodeId>, members: &Members) -> Self {
        let Some(leader) = leader else { return ProposeError::NoLeader.into() };
        let problem =
            Self::new(Code::NotLeader, format!("only the leader can answer this request; send it to {leader}"));
        let problem = problem.with("leader", leader.as_str());
        match members.entry(&leader) {
            Some(node) => problem.with("leaderUrl", format!("https://{}", node.client_addr)),
            None => problem,
        }
    }

    /// The error for a rejected event. An id that has another content is a [`Rejection::IdReuse`], so any other rejection with
    /// that code is about the id of an erased event.
    pub fn of_submission(rejection: Rejection) -> Self {
        match rejection {
            Rejection::Refused { code: Code::IdReuse, .. } => Self::from(rejection).because(Reason::Erased),
            _ => rejection.into(),
        }
    }

    pub fn timed_out(limit: Duration) -> Self {
        let detail = format!(
            "no answer within {} s; the request may still take effect: retry with the same id or Idempotency-Key",
            limit.as_secs()
        );
        Self::new(Code::OutcomeUnknown, detail)
    }
}

impl From<Problem> for tercet_api::Problem {
    fn from(Problem { code, detail, extra, has_started }: Problem) -> Self {
        Self {
            kind: format!("urn:tercet:problem:{}", code.as_str()),
            title: code.title().to_owned(),
            status: code.status(),
            code: code.as_str().to_owned(),
            // Shorten the detail again, because a handler may have appended to it.
            detail: abridge(detail),
            retryable: code.retryable(),
            outcome: if code.has_no_side_effects() && !has_started { Outcome::None } else { Outcome::Unknown },
            extra,
        }
    }
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let code = self.code;
        let status = StatusCode::from_u16(code.status()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        let retry_after_s = self.retry_after().as_secs();
        let body = serde_json::to_vec(&tercet_api::Problem::from(self)).unwrap_or_default();
        let mut response = (status, body).into_response();
        let headers = response.headers_mut();
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(PROBLEM_TYPE));
        if matches!(status, StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE) {
            headers.insert(header::RETRY_AFTER, HeaderValue::from(retry_after_s));
        }
        if status == StatusCode::UNSUPPORTED_MEDIA_TYPE {
            // No route takes a compressed body.
            headers.insert(header::ACCEPT_ENCODING, HeaderValue::from_static("identity"));
        }
        if status == StatusCode::UNAUTHORIZED {
            headers.insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        }
        response.extensions_mut().insert(code);
        response
    }
}

impl From<Rejection> for Problem {
    fn from(rejection: Rejection) -> Self {
        let problem = Self::new(rejection.code(), rejection.to_string());
        match rejection {
            Rejection::IdReuse { first, .. } => problem.with("firstContentHash", first.to_string()),
            Rejection::LeaseHeld { holder, .. } => problem.with("holder", holder.as_str()),
            Rejection::StaleToken { least, .. } => problem.with("leastToken", least),
            _ => problem,
        }
    }
}

impl From<ProposeError> for Problem {
    fn from(error: ProposeError) -> Self {
        match &error {
            ProposeError::NotLeader { leader } => {
                let problem = Self::new(Code::NotLeader, error.to_string());
                leader.iter().fold(problem, |problem, leader| problem.with("leader", leader.as_str()))
            }
            ProposeError::NoLeader => Self::new(Code::NoLeader, format!("{error}; retry when its nodes are back")),
            ProposeError::NotStarted | ProposeError::Stopped => {
                Self::new(Code::NoLeader, format!("{error}; ask another node"))
            }
            ProposeError::Overloaded => Self::new(Code::Overloaded, format!("{error}; retry shortly")),
            ProposeError::OutcomeUnknown => Self::new(Code::OutcomeUnknown, error.to_string()),
        }
    }
}

impl From<EventError> for Problem {
    fn from(error: EventError) -> Self {
        match error {
            EventError::Content(ContentError::PayloadTooLarge(_)) => Self::new(Code::BodyTooLarge, error.to_string()),
            EventError::Signature(_) => Self::new(Code::BadSignature, error.to_string()),
            _ => Self::invalid(error.to_string()),
        }
    }
}

impl From<JsonError> for Problem {
    fn from(error: JsonError) -> Self {
        Self::invalid(error.to_string())
    }
}

impl From<InvalidId> for Problem {
    fn from(error: InvalidId) -> Self {
        Self::invalid(error.to_string())
    }
}

impl From<Fatal> for Problem {
    fn from(error: Fatal) -> Self {
        tercetd_host::error!(%error, "a read of applied state failed");
        Self::new(Code::Internal, "this node cannot read its state; ask another node, and check this node's log")
    }
}

impl From<QueryRejection> for Problem {
    fn from(rejection: QueryRejection) -> Self {
        Self::invalid(rejection.body_text())
    }
}

impl From<PathRejection> for Problem {
    fn from(rejection: PathRejection) -> Self {
        Self::invalid(rejection.body_text())
    }
}

/// No route has this path.
pub async fn no_route(uri: axum::http::Uri) -> Problem {
    Problem::new(Code::NotFound, format!("there is no route {}; GET /openapi.json lists all routes", uri.path()))
}

/// The route exists, with other methods.
pub async fn wrong_method(method: axum::http::Method, uri: axum::http::Uri) -> Problem {
    let detail = format!("{} does not support {method}; GET /openapi.json lists its methods", uri.path());
    Problem::new(Code::MethodNotAllowed, detail)
}
