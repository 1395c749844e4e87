//! The agent's local HTTP API: leader lookup and leader-only requests. A standby never forwards such a request; the
//! standby answers with the leader's name.

use super::config::check_image;
use super::{Deployment, Shared, try_once};
use crate::connection::error::Error;
use crate::domains::leases::Views;
use crate::lock;
use crate::loopback::{self, Callers};
use hyper::body::{Body, Incoming};
use hyper::header::{AUTHORIZATION, CONTENT_TYPE};
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use serde::Deserialize;
use serde_json::{Value, json};
use std::convert::Infallible;
use std::future::poll_fn;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use subtle::ConstantTimeEq;
use tercet_core::agents::Standing;
use tercet_core::ids::LeaseId;
use tokio::net::TcpListener;
use tokio::sync::oneshot;

/// The largest request body, in bytes.
const MAX_BODY_BYTES: usize = 4 << 10;

struct Serving {
    shared: Arc<Shared>,
    /// The only `Authorization` header that the agent's HTTP API accepts. With `None`, the API accepts the bearer token
    /// that the agent currently uses for the clouds.
    fixed: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Deploy {
    role: LeaseId,
    image: String,
}

/// An HTTP status and a JSON body.
type Answer = (StatusCode, Value);

/// Binds the address of the agent's HTTP API, so that a busy port fails at startup, and returns the future that serves
/// requests.
pub async fn bind(
    shared: Arc<Shared>,
    address: SocketAddr,
    token: String,
) -> Result<impl Future<Output = ()> + Send, Error> {
    let listener = TcpListener::bind(address).await;
    let listener = listener.map_err(|error| Error::Invalid(format!("cannot listen on {address}: {error}")))?;
    let local = listener.local_addr().unwrap_or(address);
    crate::tell!("answers leader-only requests on http://{local}");
    let fixed =
        Some(format!("Bearer {token}")).filter(|given| shared.client.transport().current_bearer() != given.as_str());
    let serving = Arc::new(Serving { shared, fixed });
    let service = service_fn(move |request| {
        let serving = serving.clone();
        async move { Ok::<_, Infallible>(respond(serving.answer(request).await)) }
    });
    Ok(async move {
        let accept = || async { Ok(listener.accept().await?.0) };
        loopback::serve(accept, Callers::AllLocalUsers, service).await;
    })
}

fn respond((status, body): Answer) -> Response<String> {
    let mut response = Response::new(body.to_string());
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, "application/json".parse().expect("it is a header's value"));
    response
}

impl Serving {
    async fn answer(&self, request: Request<Incoming>) -> Answer {
        // The bearer token that the agent's HTTP API expects is read for each request, so that a replaced token stops
        // working at once.
        let current = self.shared.client.transport().current_bearer();
        let expected = self.fixed.as_ref().map_or(current.as_bytes(), String::as_bytes);
        if !request.headers().get(AUTHORIZATION).is_some_and(|sent| sent.as_bytes().ct_eq(expected).into()) {
            let detail = "send the context's token as Authorization: Bearer";
            return refuse(StatusCode::UNAUTHORIZED, "unauthenticated", detail);
        }
        loopback::admit(request.extensions());
        let path = request.uri().path().to_owned();
        match (request.method(), path.strip_prefix("/leader/")) {
            (&Method::GET, Some(role)) => self.leader(role).await,
            (&Method::GET, None) if path == "/roles" => self.roles(),
            (&Method::POST, None) if path == "/deploy" => match read(request.into_body()).await {
                Ok(deploy) => self.deploy(deploy).await,
                Err(refusal) => refusal,
            },
            _ => refuse(
                StatusCode::NOT_FOUND,
                "not_found",
                "unknown route; use GET /roles, GET /leader/ROLE and POST /deploy",
            ),
        }
    }

    fn roles(&self) -> Answer {
        let standing: Vec<Standing> = self.shared.standing().values().cloned().collect();
        let body = json!({ "agent": self.shared.id, "roles": standing, "unready": *lock(&self.shared.unready) });
        (StatusCode::OK, body)
    }

    /// Answers 200 with the fencing token if this agent leads, and otherwise 421 with the leader's name.
    async fn leader(&self, role: &str) -> Answer {
        let role = match LeaseId::new(role) {
            Ok(role) => role,
            Err(error) => return refuse(StatusCode::BAD_REQUEST, "invalid_request", &error.to_string()),
        };
        let owned = self.shared.standing().get(&role).map(|standing| standing.owns.clone());
        match owned {
            None => unknown(),
            Some(None) => self.not_leader(&role).await,
            Some(Some(owned)) => (StatusCode::OK, json!({ "leader": self.shared.id, "role": role, "owns": owned })),
        }
    }

    /// Replaces the image of the role's container. Only the leader accepts this request.
    async fn deploy(&self, Deploy { role, image }: Deploy) -> Answer {
        if let Err(why) = check_image(&image) {
            return refuse(StatusCode::BAD_REQUEST, "invalid_request", &why);
        }
        let Some(deployments) = self.shared.deployments.get(&role) else { return unknown() };
        let (done, outcome) = oneshot::channel();
        if deployments.try_send(Deployment { image, done }).is_err() {
            return refuse(
                StatusCode::TOO_MANY_REQUESTS,
                "overloaded",
                "too many deployments are waiting; retry shortly",
            );
        }
        match outcome.await {
            Ok(Ok((container, recorded))) => {
                // A deployment that too few clouds have stored would be lost with this agent.
                let status = if recorded { StatusCode::OK } else { StatusCode::GATEWAY_TIMEOUT };
                (status, json!({ "role": role, "container": container, "recorded": recorded }))
            }
            Ok(Err(why)) if why == "not-leader" => self.not_leader(&role).await,
            Ok(Err(why)) => refuse(StatusCode::BAD_GATEWAY, "engine_failed", &why),
            Err(_) => {
                let detail = "this agent is stopping, or lost the role meanwhile";
                refuse(StatusCode::SERVICE_UNAVAILABLE, "stopping", detail)
            }
        }
    }

    async fn not_leader(&self, role: &LeaseId) -> Answer {
        let (client, clouds) = (self.shared.client.with_patience(try_once()), self.shared.client.clouds().len());
        let views =
            Views::ask(&client, &self.shared.tenant, role).await.ok().filter(|it| it.unconfirmed(clouds).is_none());
        let leader = views.as_ref().and_then(|views| Some(views.holder(clouds)?.0));
        let text =
            leader.as_ref().map_or_else(|| format!("nobody holds {role}"), |leader| format!("{leader} holds {role}"));
        (StatusCode::MISDIRECTED_REQUEST, json!({ "code": "not_leader", "detail": text, "leader": leader }))
    }
}

/// Reads a JSON request body of at most `MAX_BODY_BYTES`.
async fn read<T: serde::de::DeserializeOwned>(mut body: Incoming) -> Result<T, Answer> {
    let mut bytes = Vec::new();
    while let Some(frame) = poll_fn(|context| Pin::new(&mut body).poll_frame(context)).await {
        let invalid = |error: hyper::Error| refuse(StatusCode::BAD_REQUEST, "invalid_request", &error.to_string());
        // HTTP trailers are ignored.
        let Ok(data) = frame.map_err(invalid)?.into_data() else { continue };
        bytes.extend_from_slice(&data);
        if bytes.len() > MAX_BODY_BYTES {
            let detail = format!("the body is larger than {MAX_BODY_BYTES} bytes");
            return Err(refuse(StatusCode::PAYLOAD_TOO_LARGE, "body_too_large", &detail));
        }
    }
    serde_json::from_slice(&bytes)
        .map_err(|error| refuse(StatusCode::BAD_REQUEST, "invalid_request", &error.to_string()))
}

fn unknown() -> Answer {
    refuse(StatusCode::NOT_FOUND, "unknown_lease", "this agent is not configured for that role; see GET /roles")
}

fn refuse(status: StatusCode, code: &str, detail: &str) -> Answer {
    (status, json!({ "code": code, "detail": detail }))
}
