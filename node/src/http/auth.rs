//! Who may call: every path under `/v1`, known or not, needs a bearer token, and so does who asks for a
//! leader. Health, metrics and the API's description are open.

use super::Context;
use super::error::Problem;
use super::rights::Caller;
use super::serve::Guest;
use axum::extract::{Request, State};
use axum::http::{HeaderMap, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use std::sync::Arc;
use tercet_core::rejection::Code;

pub async fn require_token(State(context): State<Arc<Context>>, mut request: Request, next: Next) -> Response {
    let path = request.uri().path();
    // A report to `/federation/consensus` is signed by itself.
    let guarded = path == "/v1" || path.starts_with("/v1/") || path == "/federation/leader";
    if guarded {
        let caller = match bearer(request.headers()).map(|token| Caller::of(&context, token)).transpose() {
            Ok(caller) => caller.flatten(),
            Err(problem) => return problem.into_response(),
        };
        let Some(caller) = caller else {
            let detail =
                "send the header \"Authorization: Bearer <token>\" with the token from the context's token_file";
            return Problem::new(Code::Unauthenticated, detail).into_response();
        };
        request = match caller.check(request).await {
            Ok(request) => request,
            Err(problem) => return problem.into_response(),
        };
        request.extensions_mut().insert(caller);
    }
    if guarded && let Some(guest) = request.extensions().get::<Arc<Guest>>() {
        guest.is_known();
    }
    next.run(request).await
}

pub fn bearer(headers: &HeaderMap) -> Option<&str> {
    let value = headers.get(header::AUTHORIZATION)?.to_str().ok()?;
    let (scheme, token) = value.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| token.trim())
}
