//! Authentication. A request needs a bearer token unless its route is declared `Public`.
//!
//! A request stays authorized only as long as its token does. Long polls and streams are checked again whenever the register changes,
//! once a second, and before anything is sent, so no handler has to care about revocation.

use super::Context;
use super::error::Problem;
use super::rights::{Caller, Demand, Shows};
use super::serve::Guest;
use super::tokens;
use crate::resources::cluster::health::{may_lack_objects, replays_history};
use axum::body::{Body, HttpBody};
use axum::extract::{Request, State};
use axum::http::{HeaderMap, Method, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use futures::StreamExt;
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;
use tercet_api::reason::Reason;
use tercet_core::quote::Command;
use tercet_core::rejection::Code;
use tokio::time::timeout;

/// How often an open request is checked for an expired token.
const RECHECK: Duration = Duration::from_secs(1);
/// How long a request for the outcome of a change outlives its token: that change may be what revoked it.
const OUTCOME_GRACE: Duration = Duration::from_secs(2);
/// The routes that also accept a value for a predecessor of this cloud, so that a client can learn of the replacement.
/// They return only public keys and addresses that root keys have signed.
const OPEN_TO_EARLIER_VALUES: [&str; 2] = ["/v1/members/lists", "/v1/trust"];

/// The token and the required rights of an open request, kept in order to check them again.
struct Admission {
    context: Arc<Context>,
    token: String,
    demand: Demand,
    accepts_earlier_value: bool,
}

pub async fn require_token(State(context): State<Arc<Context>>, request: Request, next: Next) -> Response {
    let (mut parts, body) = request.into_parts();
    let Some(demand) = context.policy.demand(&mut parts).await else {
        return next.run(Request::from_parts(parts, body)).await;
    };
    let Some(token) = bearer(&parts.headers).map(str::to_owned) else {
        let detail = "this route needs a token; send \"Authorization: Bearer <value>\" with the value that `tercet token show --cloud CLOUD` prints";
        return Problem::new(Code::Unauthenticated, detail).into_response();
    };
    let accepts_earlier_value = parts.method == Method::GET && OPEN_TO_EARLIER_VALUES.contains(&parts.uri.path());
    let admission = Admission { context, token, demand, accepts_earlier_value };
    let caller = match admission.check() {
        Ok(caller) => caller,
        Err(problem) => {
            if problem.code == Code::Forbidden {
                // Drain the body first. A client that is still sending could otherwise see a reset stream, and miss the
                // answer.
                let _ = super::request::read_body(&parts.headers, body, 0).await;
            }
            return problem.into_response();
        }
    };
    if let Some(guest) = parts.extensions.get::<Arc<Guest>>() {
        guest.is_known();
    }

    // Only a rotation revokes the cluster's token. A write that began with it may finish; a read may be an endless stream.
    let is_write = parts.method != Method::GET;
    let is_final = is_write && tokens::cluster_token(&admission.context, &admission.token).is_some();
    parts.extensions.insert(caller);
    let request = Request::from_parts(parts, body);
    let context = admission.context.clone();
    let response = if is_final { next.run(request).await } else { admission.serve(request, next).await };
    match response.extensions().get() {
        Some(Code::UnknownQueue | Code::UnknownLease | Code::UnknownTenant) => {
            knows_objects(&context).map_or_else(IntoResponse::into_response, |()| response)
        }
        _ => response,
    }
}

/// Fails with a retryable problem while a renewed cloud fetches the register, so that clients ask another cloud.
fn knows_objects(context: &Context) -> Result<(), Problem> {
    let why = context.api.replica.read(|view| may_lack_objects(&view, &context.cloud))?;
    why.map_or(Ok(()), |why| Err(Problem::new(Code::NoLeader, why).because(Reason::Recovering)))
}

impl Admission {
    fn check(&self) -> Result<Caller, Problem> {
        let caller = tokens::authenticate(&self.context, &self.token)?.or_else(|why| self.check_earlier_value(why))?;
        if self.context.api.replica.read(|view| Ok(replays_history(&view)))?
            && tokens::cluster_token(&self.context, &self.token).is_none()
        {
            knows_objects(&self.context)?;
        }
        caller.check(&self.demand)?;
        Ok(caller)
    }

    /// Decides on a bearer value that was refused because of `why`, and may have been made for a predecessor.
    fn check_earlier_value(&self, why: String) -> Result<Caller, Problem> {
        match tokens::authenticate_for_predecessor(&self.context, &self.token)? {
            Some(caller) if self.accepts_earlier_value => Ok(caller),
            Some(_) => {
                let cloud = &self.context.cloud;
                let detail = format!(
                    "cloud {cloud} was replaced, and this value is its predecessor's; use a current client with the token \
                     itself, or the value that `{}` prints now",
                    Command::new("tercet token show").option("--cloud", cloud)
                );
                Err(Problem::new(Code::Unauthenticated, detail).with("replaced", cloud.as_str()))
            }
            None => knows_objects(&self.context).and(Err(Problem::new(Code::Unauthenticated, why))),
        }
    }

    /// Resolves with the refusal once the request is no longer authorized.
    async fn revoked(&self) -> Problem {
        let mut agreed = self.context.api.replica.agreed();
        loop {
            if let Some(hash) = tokens::cluster_token(&self.context, &self.token) {
                self.context.admin_tokens.withdrawn(&hash).await;
            } else {
                // The context keeps the replica, and with it the sender, alive.
                let _ = timeout(RECHECK, agreed.changed()).await;
            }
            if let Err(problem) = self.check() {
                return problem;
            }
        }
    }

    /// Runs the handler and streams its answer for as long as the request is authorized.
    async fn serve(self, request: Request, next: Next) -> Response {
        let is_read = matches!(*request.method(), Method::GET | Method::HEAD);
        let awaits_outcome = self.context.policy.shows(&request) == Some(Shows::ChangeOutcome);
        let refuse = |problem: Problem| {
            let problem = if is_read { problem } else { problem.after_start() };
            problem.into_response()
        };
        let mut answer = std::pin::pin!(next.run(request));
        let response = tokio::select! {
            biased;
            response = &mut answer => response,
            problem = self.revoked() => {
                let late = if awaits_outcome { timeout(OUTCOME_GRACE, &mut answer).await.ok() } else { None };
                return late.unwrap_or_else(|| refuse(problem));
            }
        };
        // The answer's data was read before this check, so it contains nothing from after a revocation.
        if !awaits_outcome && let Err(problem) = self.check() {
            return refuse(problem);
        }
        if response.body().size_hint().exact().is_some() {
            return response;
        }
        let admission = Arc::new(self);
        let watched = admission.clone();
        response.map(|body| {
            let chunks = body.into_data_stream().take_until(async move { watched.revoked().await });
            Body::from_stream(chunks.take_while(move |_| ready(admission.check().is_ok())))
        })
    }
}

/// The caller of an open route, if the request has a valid token. Such a route shows more with one, and refuses nobody.
pub fn optional_caller(context: &Context, headers: &HeaderMap) -> Result<Option<Caller>, Problem> {
    bearer(headers).map_or(Ok(None), |token| Caller::of(context, token))
}

pub fn bearer(headers: &HeaderMap) -> Option<&str> {
    let value = headers.get(header::AUTHORIZATION)?.to_str().ok()?;
    let (scheme, token) = value.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| token.trim())
}
