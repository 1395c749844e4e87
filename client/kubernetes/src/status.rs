//! Errors as Kubernetes' `Status` objects. They have no `Retry-After` header, with which Python's client would keep a leader waiting
//! beyond its deadline.

use axum::Json;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use serde::Serialize;
use serde_json::json;
use tercet_core::quote::abridge;
use tercet_proxy::adapter::Failure;

#[derive(Debug)]
pub struct Status {
    pub reason: Reason,
    pub message: String,
}

/// Kubernetes' `StatusReason`, by which clients decide.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub enum Reason {
    AlreadyExists,
    BadRequest,
    Conflict,
    Forbidden,
    InternalError,
    Invalid,
    MethodNotAllowed,
    NotFound,
    RequestEntityTooLarge,
    ServiceUnavailable,
    TooManyRequests,
    Unauthorized,
    UnsupportedMediaType,
}

impl Reason {
    pub fn with(self, message: impl Into<String>) -> Status {
        Status { reason: self, message: message.into() }
    }

    pub fn code(self) -> StatusCode {
        match self {
            Self::AlreadyExists | Self::Conflict => StatusCode::CONFLICT,
            Self::BadRequest => StatusCode::BAD_REQUEST,
            Self::Forbidden => StatusCode::FORBIDDEN,
            Self::InternalError => StatusCode::INTERNAL_SERVER_ERROR,
            Self::Invalid => StatusCode::UNPROCESSABLE_ENTITY,
            Self::MethodNotAllowed => StatusCode::METHOD_NOT_ALLOWED,
            Self::NotFound => StatusCode::NOT_FOUND,
            Self::RequestEntityTooLarge => StatusCode::PAYLOAD_TOO_LARGE,
            Self::ServiceUnavailable => StatusCode::SERVICE_UNAVAILABLE,
            Self::TooManyRequests => StatusCode::TOO_MANY_REQUESTS,
            Self::Unauthorized => StatusCode::UNAUTHORIZED,
            Self::UnsupportedMediaType => StatusCode::UNSUPPORTED_MEDIA_TYPE,
        }
    }
}

impl From<Failure> for Status {
    fn from(Failure(problem): Failure) -> Self {
        let reason = match problem.status {
            400 | 422 => Reason::BadRequest,
            401 => return Reason::Unauthorized.with("send the token of the kubeconfig that the proxy wrote"),
            403 => Reason::Forbidden,
            404 => Reason::NotFound,
            409 => Reason::Conflict,
            413 => Reason::RequestEntityTooLarge,
            429 => Reason::TooManyRequests,
            _ if problem.retryable => Reason::ServiceUnavailable,
            _ => Reason::InternalError,
        };
        reason.with(problem.detail)
    }
}

impl IntoResponse for Status {
    fn into_response(self) -> Response {
        let code = self.reason.code();
        let status = json!({
            "apiVersion": "v1",
            "kind": "Status",
            "metadata": {},
            "status": "Failure",
            "reason": self.reason,
            "code": code.as_u16(),
            "message": abridge(self.message),
        });
        (code, Json(status)).into_response()
    }
}
