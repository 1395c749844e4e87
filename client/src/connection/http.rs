//! Sends one request to one node over TLS 1.3. It trusts only the context's certificate authority, sends the bearer value for the node's cloud, and
//! follows no redirects or proxies. It repeats a request only once, after the token or the authority was replaced; `client` decides all other retries.
//! A connection that has gone silent, for example after a NAT dropped its state, is not reused. Once a cloud was replaced, a request for it
//! goes only to a node whose certificate names a node of the successor.

use crate::connection::addresses::{Addresses, Recipient};
use crate::connection::certificates;
use crate::connection::credentials::{Bound, Credentials, Files};
use crate::connection::error::{Error, Outcome, Problem};
use crate::connection::fault::{ConnectionError, ConnectionFault};
use crate::connection::recovery::Recovery;
use crate::{connection::node_name, lock};
use bytes::Bytes;
use futures::future::BoxFuture;
use reqwest::header::{AUTHORIZATION, CONTENT_TYPE, HeaderMap, HeaderValue, RETRY_AFTER};
use reqwest::{Method, StatusCode, Url};
use serde_json::Map;
use std::collections::HashMap;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;
use tercet_api::authorities::ClientAuthorities;
use tercet_api::health::{STALE_HEADER, Stale};
use tercet_api::lenient;
use tercet_api::members::VERSIONS_HEADER;
use tercet_api::problem::MEDIA_TYPE;
use tercet_api::tolerant;
use tercet_api::unverified::Unverified;
use tercet_core::ids::{CloudId, FedId, NodeId};
use tercet_core::quote::{abridge, inert};
use tokio::time::Instant;

/// The longest wait for a TCP connection and its TLS handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// The idle time before an HTTP/2 keep-alive ping, and the timeout for its reply.
const KEEP_ALIVE: Duration = Duration::from_secs(5);
/// How long a node that is not the expected one may take to announce its member lists.
const ANNOUNCE_TIMEOUT: Duration = Duration::from_secs(1);
/// The largest answer that is read, in bytes.
const MAX_ANSWER_BYTES: usize = 64 << 20;
/// The longest pause that a server's Retry-After may ask of us.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(30);

/// A request, independent of the node that it is sent to.
#[derive(Debug, Clone)]
pub struct Call {
    /// The HTTP method. A client retries calls of every method, so each call must be idempotent.
    pub method: Method,
    /// Unescaped path segments.
    pub path: Vec<String>,
    /// The query parameters, unescaped.
    pub query: Vec<(&'static str, String)>,
    /// Further headers. An `authorization` header here is sent in place of the client's token.
    pub headers: Vec<(&'static str, String)>,
    /// The body's media type and bytes.
    pub body: Option<(&'static str, Bytes)>,
    /// How long one node may take to answer.
    pub attempt_timeout: Duration,
}

/// A successful answer.
#[derive(Debug, Clone)]
pub struct Answer {
    /// The HTTP status, from 200 to 299.
    pub status: u16,
    /// The whole body, of at most 64 MiB.
    pub body: Bytes,
    /// The node that answered, for use in messages.
    pub node: String,
}

/// Why one attempt brought no answer.
#[derive(Debug, Clone)]
pub enum Failure {
    /// No connection: the node certainly did not see the request.
    Unsent(ConnectionError),
    /// The request was sent, and no answer came back.
    Lost(ConnectionError),
    /// The node refused.
    Refused { problem: Box<Problem>, retry_after: Option<Duration> },
}

impl Failure {
    /// The cause of this failure; `None` for a refusal, and for any cause without a variant.
    pub fn fault(&self) -> Option<ConnectionFault> {
        match self {
            Self::Unsent(error) | Self::Lost(error) => error.fault,
            Self::Refused { .. } => None,
        }
    }
}

/// A `Failure`, and whether the node's certificate caused it.
#[derive(Debug)]
pub(crate) struct Missed {
    pub failure: Failure,
    /// Whether the node is reachable but presented a certificate that cannot be used.
    pub untrusted: bool,
    /// Whether that is because no trusted authority has signed it.
    unknown_authority: bool,
}

impl From<Failure> for Missed {
    fn from(failure: Failure) -> Self {
        Self { failure, untrusted: false, unknown_authority: false }
    }
}

/// The default timeout of one attempt at one node.
pub const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(10);
/// The value of the header against cut-off clouds that no retry removes. A node reads only the header's name.
pub(super) const ALWAYS: &str = "always";

impl Call {
    /// Prefers any other cloud to one that is cut off from the rest. A cut-off cloud would not learn that it was
    /// replaced as a queue's home.
    #[must_use]
    pub fn avoiding_cut_off(mut self) -> Self {
        self.headers.push((tercet_api::health::UNLESS_CUT_OFF_HEADER, "true".into()));
        self
    }

    /// Like `avoiding_cut_off`, and accepts that cloud's refusal even if no other cloud answers.
    #[must_use]
    pub(crate) fn never_cut_off(mut self) -> Self {
        self.headers.push((tercet_api::health::UNLESS_CUT_OFF_HEADER, ALWAYS.into()));
        self
    }

    /// A request without a body, to the path with these segments.
    pub fn new(method: Method, path: &[&str]) -> Self {
        Self {
            method,
            path: path.iter().map(|&segment| segment.to_owned()).collect(),
            query: Vec::new(),
            headers: Vec::new(),
            body: None,
            attempt_timeout: ATTEMPT_TIMEOUT,
        }
    }

    /// A GET request to the path with these segments.
    pub fn get(path: &[&str]) -> Self {
        Self::new(Method::GET, path)
    }

    /// Adds a query parameter.
    #[must_use]
    pub fn query(mut self, name: &'static str, value: impl ToString) -> Self {
        self.query.push((name, value.to_string()));
        self
    }

    /// Like `query`, but omits an empty value.
    #[must_use]
    pub fn query_unless_empty(self, name: &'static str, value: &str) -> Self {
        if value.is_empty() { self } else { self.query(name, value) }
    }

    /// Like `query`, but omits a missing value.
    #[must_use]
    pub fn query_if(self, name: &'static str, value: Option<impl ToString>) -> Self {
        value.into_iter().fold(self, |call, value| call.query(name, value))
    }

    /// Sets a JSON body.
    #[must_use]
    pub fn json(mut self, body: &impl serde::Serialize) -> Self {
        let bytes = serde_json::to_vec(body).expect("our request types have string keys and no failing serialisers");
        self.body = Some(("application/json", bytes.into()));
        self
    }

    /// Adds a random idempotency key, so that a retry gets the first result instead of being executed again.
    #[must_use]
    pub fn once(mut self) -> Self {
        self.headers.push(("idempotency-key", hex::encode(crate::random::<16>())));
        self
    }

    /// Sets the timeout of one attempt at one node.
    #[must_use]
    pub fn attempt_timeout(mut self, timeout: Duration) -> Self {
        self.attempt_timeout = timeout;
        self
    }

    pub(crate) fn url(&self, base: &Url) -> Url {
        let mut url = base.clone();
        if let Ok(mut segments) = url.path_segments_mut() {
            segments.clear().extend(&self.path);
        }
        if !self.query.is_empty() {
            url.query_pairs_mut().extend_pairs(&self.query);
        }
        url
    }
}

impl Answer {
    /// Parses the body as JSON, and ignores unknown fields.
    pub fn json<T: serde::de::DeserializeOwned>(&self) -> Result<T, Error> {
        tolerant::from_slice(&self.body).map_err(|error| self.unreadable(&error))
    }

    /// Like [`Answer::json`], but leaves out a list's unreadable items with a warning. It is not for a log, which must have no gaps.
    pub(crate) fn list<T: serde::de::DeserializeOwned>(self) -> Result<T, Error> {
        let (page, left_out) = tolerant::page(&self.body).map_err(|error| self.unreadable(&error))?;
        if left_out > 0 {
            crate::tell!(
                "warning: left out {left_out} of the items from {}, which this version cannot read",
                self.node
            );
        }
        Ok(page)
    }

    fn unreadable(&self, error: &serde_json::Error) -> Error {
        Error::protocol(&self.node, inert(&abridge(error.to_string())))
    }
}

/// The connections to all nodes.
#[derive(Debug, Clone)]
pub struct Transport {
    credentials: Arc<Mutex<Credentials>>,
    /// Maps each node to its cloud, to choose the bound token.
    addresses: Option<Arc<Addresses>>,
    recovery: Option<Arc<Recovery>>,
    https_only: bool,
    /// Whether any node at an address may answer, even that of a replaced cloud. It gets the value for the first cloud of its name.
    accepts_any_node: bool,
    /// The connection pools, by node address.
    pools: Arc<Mutex<HashMap<Url, Arc<Pool>>>>,
    on_stale: Arc<OnceLock<StaleHook>>,
}

type OnStale = dyn Fn(&str, Stale) + Send + Sync;

struct StaleHook(Box<OnStale>);

impl std::fmt::Debug for StaleHook {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("StaleHook")
    }
}

/// The connections to one node.
#[derive(Debug)]
struct Pool {
    client: reqwest::Client,
    /// The generation of the credentials that it was built with.
    generation: u64,
    /// For a successor's node: the connections on which the certificate has named it.
    named: Mutex<Option<(NodeId, reqwest::Client)>>,
    /// When the node last answered, or else when this pool was created.
    heard: Mutex<Instant>,
    /// The versions of the member lists in the node's answer to the latest request.
    member_versions: Mutex<Option<HeaderValue>>,
}

impl Transport {
    /// Sends `token` as it is to every node, so pass a bound value. The transport of a [`Client`](crate::Client) binds a token itself.
    pub fn new(ca_pem: &[u8], token: &str) -> Result<Self, Error> {
        Self::reloading(ca_pem, token, None)
    }

    /// A transport that reads these files again when its credentials are refused.
    pub(crate) fn reloading(ca_pem: &[u8], token: &str, files: Option<Files>) -> Result<Self, Error> {
        tercet_api::tls::install_provider();
        let credentials = Arc::new(Mutex::new(Credentials::new(ca_pem, token, files)?));
        let this = Self {
            credentials,
            addresses: None,
            recovery: None,
            https_only: true,
            accepts_any_node: false,
            pools: Arc::default(),
            on_stale: Arc::default(),
        };
        // Build a client now, so that a bad certificate authority is reported here and not as an unreachable node.
        this.client(None).map_err(|why| Error::Invalid(format!("cannot set up TLS: {why}")))?;
        Ok(this)
    }

    /// This transport, with the addresses that map nodes to clouds.
    pub(crate) fn among(self, addresses: Arc<Addresses>) -> Self {
        Self { addresses: Some(addresses), ..self }
    }

    /// This transport, with a way to learn the authorities of a rotation that it has missed.
    pub(super) fn recovering(self, recovery: Option<Recovery>) -> Self {
        Self { recovery: recovery.map(Arc::new), ..self }
    }

    /// This transport, for fetching signed statements from whichever node has an address now.
    pub(crate) fn to_any_node(&self) -> Self {
        Self { accepts_any_node: true, ..self.clone() }
    }

    /// The federation that the token names, if it is one that can be bound.
    pub(crate) fn fed_of_token(&self) -> Option<FedId> {
        lock(&self.credentials).fed()
    }

    /// Sets the per-cloud values that are sent in place of the token.
    pub(crate) fn bind(&self, bound: Bound) {
        lock(&self.credentials).bound = Some(bound);
    }

    /// Uses these verified authorities for all further requests, if they are newer.
    pub(crate) fn follow_authorities(&self, signed: &ClientAuthorities) {
        lock(&self.credentials).follow(signed);
    }

    /// Calls `hook` with the node and the reason whenever a node marks its answer to a read as possibly stale. Clones share the hook, and
    /// only the first one that is set counts.
    pub fn on_stale(&self, hook: impl Fn(&str, Stale) + Send + Sync + 'static) {
        self.on_stale.get_or_init(|| StaleHook(Box::new(hook)));
    }

    fn report_stale(&self, node: &str, headers: &HeaderMap) {
        let stale = headers.get(STALE_HEADER).and_then(|value| Stale::parse(value.to_str().ok()?));
        if let Some((StaleHook(hook), stale)) = self.on_stale.get().zip(stale) {
            hook(node, stale);
        }
    }

    /// A transport without TLS, for tests with mock nodes.
    #[cfg(test)]
    pub(crate) fn plain() -> Self {
        Self::plain_with("token", None)
    }

    #[cfg(test)]
    pub(crate) fn plain_with(token: &str, files: Option<Files>) -> Self {
        Self { https_only: false, ..Self::reloading(b"", token, files).unwrap() }
    }

    /// The token that the token file holds now, as an `Authorization` header. It is for comparing, and must not be sent to a node.
    pub(crate) fn current_bearer(&self) -> HeaderValue {
        let mut credentials = lock(&self.credentials);
        credentials.reload_token();
        credentials.bearer.clone()
    }

    /// With `node`, the client connects only to a server whose certificate was issued to that node.
    fn client(&self, node: Option<&NodeId>) -> Result<reqwest::Client, String> {
        let (builder, credentials) = (reqwest::Client::builder(), lock(&self.credentials));
        let builder = match node {
            Some(node) => builder.tls_backend_preconfigured(node_name::tls_config(&credentials.ca_pem, node)?),
            None => builder.tls_certs_only(credentials.authorities.clone()),
        };
        drop(credentials);
        builder
            .tls_version_min(reqwest::tls::Version::TLS_1_3)
            .https_only(self.https_only)
            .no_proxy()
            .redirect(reqwest::redirect::Policy::none())
            .connect_timeout(CONNECT_TIMEOUT)
            .http2_keep_alive_interval(KEEP_ALIVE)
            .http2_keep_alive_timeout(KEEP_ALIVE)
            .http2_keep_alive_while_idle(true)
            .user_agent(concat!("tercet/", env!("CARGO_PKG_VERSION")))
            .build()
            .map_err(|error| cause(&error))
    }

    fn named_client(&self, pool: &Pool, node: NodeId) -> Result<reqwest::Client, Failure> {
        let mut named = lock(&pool.named);
        if let Some((_, client)) = named.as_ref().filter(|(name, _)| *name == node) {
            return Ok(client.clone());
        }
        let client = self.client(Some(&node)).map_err(|why| Failure::Unsent(ConnectionError::new(why, None)))?;
        *named = Some((node, client.clone()));
        Ok(client)
    }

    fn pool(&self, base: &Url) -> Result<Arc<Pool>, Failure> {
        let generation = lock(&self.credentials).generation;
        let mut pools = lock(&self.pools);
        // An older pool may trust an authority that has ended, or lack its successor.
        if let Some(pool) = pools.get(base).filter(|pool| pool.generation >= generation) {
            return Ok(pool.clone());
        }
        let client = self.client(None).map_err(|why| Failure::Unsent(ConnectionError::new(why, None)))?;
        let (named, member_versions) = Default::default();
        let pool = Arc::new(Pool { client, generation, named, heard: Mutex::new(Instant::now()), member_versions });
        pools.insert(base.clone(), pool.clone());
        Ok(pool)
    }

    /// The versions of the member lists that a node announced in its last answer.
    pub(crate) fn member_versions(&self, base: &Url) -> Option<String> {
        let versions = lock(&lock(&self.pools).get(base)?.member_versions).clone()?;
        versions.to_str().ok().map(str::to_owned)
    }

    /// Drops the connection pools of all nodes that have not answered after `since`, because the fault that silenced
    /// one connection may have hit them all. Requests in flight continue.
    pub fn forget_silent(&self, since: Instant) {
        lock(&self.pools).retain(|_, pool| *lock(&pool.heard) > since);
    }

    /// Sends the call to one node of `cloud`, once, and reads the whole answer.
    pub async fn ask_node(
        &self,
        cloud: &CloudId,
        node: &str,
        base: &Url,
        call: &Call,
        timeout: Duration,
    ) -> Unverified<Result<Answer, Failure>> {
        Unverified::new(cloud, self.attempt_noting(node, base, call, timeout).await.map_err(|missed| missed.failure))
    }

    /// Like [`Transport::ask_node`], for a streaming response. Only the headers are awaited, for at most `timeout`.
    pub async fn open_stream(
        &self,
        cloud: &CloudId,
        node: &str,
        base: &Url,
        call: &Call,
        timeout: Duration,
    ) -> Unverified<Result<reqwest::Response, Failure>> {
        Unverified::new(cloud, self.open_at(node, base, call, timeout).await)
    }

    /// Like `ask_node`, but the error also says whether the node's certificate was rejected, for better advice to the
    /// user.
    pub(crate) fn attempt_noting<'a>(
        &'a self,
        node: &'a str,
        base: &'a Url,
        call: &'a Call,
        timeout: Duration,
    ) -> BoxFuture<'a, Result<Answer, Missed>> {
        Box::pin(async move {
            let begun = Instant::now();
            let answer = self.ask(node, base, call, timeout).await;
            if let Err(Missed { failure: Failure::Lost(_), .. }) = answer {
                self.forget_silent(begun);
            }
            answer
        })
    }

    async fn ask(&self, node: &str, base: &Url, call: &Call, timeout: Duration) -> Result<Answer, Missed> {
        let mut response = self.start(node, base, call, Some(timeout)).await?;
        let status = response.status();
        let headers = std::mem::take(response.headers_mut());
        self.report_stale(node, &headers);
        let body = whole_body(response, MAX_ANSWER_BYTES).await?;
        if status.is_success() {
            return Ok(Answer { status: status.as_u16(), body: body.into(), node: node.to_owned() });
        }
        let retry_after = retry_after(&headers);
        Err(Failure::Refused { problem: Box::new(problem(status.as_u16(), &headers, &body)), retry_after }.into())
    }

    pub(crate) async fn open_at(
        &self,
        node: &str,
        base: &Url,
        call: &Call,
        timeout: Duration,
    ) -> Result<reqwest::Response, Failure> {
        let begun = Instant::now();
        let opened = tokio::time::timeout(timeout, self.start(node, base, call, None)).await;
        let opened = match opened {
            Ok(opened) => opened.map_err(|missed| missed.failure),
            Err(_) => Err(Failure::Lost(ConnectionError::new("no answer in time", Some(ConnectionFault::TimedOut)))),
        };
        if let Err(Failure::Lost(_)) = opened {
            self.forget_silent(begun);
        }
        let response = opened?;
        self.report_stale(base.authority(), response.headers());
        if response.status().is_success() {
            return Ok(response);
        }
        let (status, headers) = (response.status().as_u16(), response.headers().clone());
        let body =
            tokio::time::timeout(timeout, whole_body(response, MAX_ANSWER_BYTES)).await.ok().and_then(Result::ok);
        let retry_after = retry_after(&headers);
        Err(Failure::Refused { problem: Box::new(problem(status, &headers, &body.unwrap_or_default())), retry_after })
    }

    /// Sends the request, and repeats it once if the credentials failed and have since been replaced. That is safe,
    /// because a rejected token or certificate means that the first attempt had no effect.
    async fn start(
        &self,
        node: &str,
        base: &Url,
        call: &Call,
        timeout: Option<Duration>,
    ) -> Result<reqwest::Response, Missed> {
        let (begun, generation) = (Instant::now(), lock(&self.credentials).generation);
        let first = self.send(node, base, call, timeout).await;
        match &first {
            Ok(response) if response.status() == StatusCode::UNAUTHORIZED => lock(&self.credentials).reload_token(),
            Err(Missed { untrusted: true, unknown_authority, .. }) => {
                lock(&self.credentials).reload_authorities();
                // Drop the pool, because it keeps the certificate authority that it was built with.
                lock(&self.pools).remove(base);
                if matches!(&first, Err(Missed { failure: Failure::Unsent(why), .. }) if why.is_other_node) {
                    // The address may belong to a successor that this client has not heard of. Any answer announces that.
                    let limit = timeout.map_or(ANNOUNCE_TIMEOUT, |timeout| timeout.min(ANNOUNCE_TIMEOUT));
                    let _ = self.to_any_node().send(node, base, &Call::get(&["livez"]), Some(limit)).await;
                }
                if *unknown_authority && lock(&self.credentials).generation == generation {
                    // Half of the time stays for the request itself.
                    self.recover(timeout.unwrap_or(ATTEMPT_TIMEOUT).saturating_sub(begun.elapsed()) / 2).await;
                }
            }
            _ => return first,
        }
        // Compare generations, because a concurrent request may have been the one that reloaded the file.
        if lock(&self.credentials).generation == generation {
            return first;
        }
        self.send(node, base, call, timeout.map(|timeout| timeout.saturating_sub(begun.elapsed()))).await
    }

    /// Waits up to `limit` for authorities that the root keys have signed, and uses them for all further requests.
    async fn recover(&self, limit: Duration) {
        if let Some(recovery) = &self.recovery
            && let Ok(Some(signed)) = tokio::time::timeout(limit, recovery.authorities()).await
        {
            self.follow_authorities(&signed);
        }
    }

    async fn send(
        &self,
        node: &str,
        base: &Url,
        call: &Call,
        timeout: Option<Duration>,
    ) -> Result<reqwest::Response, Missed> {
        let pool = self.pool(base)?;
        let cloud = self.addresses.as_ref().and_then(|addresses| addresses.cloud_at(node, base));
        let known = self.addresses.as_ref().zip(cloud).filter(|_| !self.accepts_any_node);
        let (client, replacements) = match known.map(|(addresses, cloud)| addresses.recipient(cloud, node, base)) {
            None | Some(Recipient::First) => (pool.client.clone(), 0),
            Some(Recipient::Successor { node, replacements }) => (self.named_client(&pool, node)?, replacements),
            Some(Recipient::Replaced) => {
                let error = ConnectionError { is_other_node: true, ..ConnectionError::new(node_name::REPLACED, None) };
                return Err(Missed { untrusted: true, ..Failure::Unsent(error).into() });
            }
        };
        // The library returns each item's result and level.
        let mut request = client.request(call.method.clone(), call.url(base)).header(lenient::HEADER, lenient::VALUE);
        let bearer = lock(&self.credentials).bearer_for(cloud, replacements);
        if let Some(bearer) = bearer.filter(|_| !call.headers.iter().any(|(name, _)| AUTHORIZATION == *name)) {
            request = request.header(AUTHORIZATION, bearer);
        }
        if let Some(timeout) = timeout {
            request = request.timeout(timeout);
        }
        for (name, value) in &call.headers {
            request = request.header(*name, value);
        }
        if let Some((content_type, body)) = &call.body {
            request = request.header(CONTENT_TYPE, *content_type).body(body.clone());
        }
        let response = request.send().await.map_err(|error| {
            *lock(&pool.member_versions) = None;
            let ca = lock(&self.credentials).ca_path();
            let certificate = certificates::explain(&error, ca.as_deref());
            let untrusted = certificate.is_some();
            let why = certificate.unwrap_or_else(|| connection_error(&error));
            let is_unsent = error.is_connect() || error.is_builder();
            let failure = if is_unsent { Failure::Unsent(why) } else { Failure::Lost(why) };
            Missed { failure, untrusted, unknown_authority: certificates::is_unknown_authority(&error) }
        })?;
        *lock(&pool.heard) = Instant::now();
        *lock(&pool.member_versions) = response.headers().get(VERSIONS_HEADER).cloned();
        // Restore the pool if `forget_silent` dropped it meanwhile: it was only slow. A new connection for each request
        // would double the wait.
        lock(&self.pools).insert(base.clone(), pool);
        Ok(response)
    }
}

pub(super) async fn whole_body(mut response: reqwest::Response, max_bytes: usize) -> Result<Vec<u8>, Failure> {
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(|error| Failure::Lost(connection_error(&error)))? {
        if body.len() + chunk.len() > max_bytes {
            return Err(Failure::Lost(ConnectionError::new(format!("the answer exceeds {max_bytes} bytes"), None)));
        }
        body.extend_from_slice(&chunk);
    }
    Ok(body)
}

/// Decodes a refusal. A response that is not a problem document, such as a proxy's, is converted into one, with an
/// unknown outcome if its status is 5xx.
fn problem(status: u16, headers: &HeaderMap, body: &[u8]) -> Problem {
    let content_type = headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or_default();
    if content_type.starts_with(MEDIA_TYPE)
        && let Ok(mut problem) = serde_json::from_slice::<Problem>(body)
    {
        problem.status = status;
        return problem;
    }
    let text: String = String::from_utf8_lossy(body).chars().take(300).collect();
    Problem {
        kind: "about:blank".into(),
        title: format!("status {status}"),
        status,
        code: String::new(),
        detail: text.trim().to_owned(),
        retryable: matches!(status, 408 | 425 | 429 | 502..=504),
        outcome: if status >= 500 { Outcome::Unknown } else { Outcome::None },
        extra: Map::new(),
    }
}

fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    let seconds: u64 = headers.get(RETRY_AFTER)?.to_str().ok()?.parse().ok()?;
    Some(Duration::from_secs(seconds).min(MAX_RETRY_AFTER))
}

fn connection_error(error: &reqwest::Error) -> ConnectionError {
    ConnectionError::new(cause(error), error.is_timeout().then_some(ConnectionFault::TimedOut))
}

/// The message of an error's innermost cause. It names the fault, while the outer errors only add context such as the
/// URL.
pub(crate) fn cause(error: &(dyn std::error::Error + 'static)) -> String {
    let mut innermost = error;
    while let Some(inner) = innermost.source() {
        innermost = inner;
    }
    innermost.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_and_queries_are_escaped() {
        let base = Url::parse("https://127.0.3.1:4001").unwrap();
        let call = Call::get(&["v1", "tenants", "t", "events", "a/b ?#%"]).query("source", "/x&y=1");
        assert_eq!(
            call.url(&base).as_str(),
            "https://127.0.3.1:4001/v1/tenants/t/events/a%2Fb%20%3F%23%25?source=%2Fx%26y%3D1"
        );
    }

    #[test]
    fn an_answer_that_is_no_problem_becomes_one() {
        let found = problem(502, &HeaderMap::new(), b"bad gateway");
        assert!(found.retryable);
        assert_eq!(found.outcome, Outcome::Unknown);
        assert_eq!(problem(413, &HeaderMap::new(), b"").outcome, Outcome::None);
    }

    #[tokio::test]
    async fn only_a_node_that_stays_silent_has_timed_out() {
        let silent = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = Url::parse(&format!("http://{}", silent.local_addr().unwrap())).unwrap();
        let (transport, call) = (Transport::plain(), Call::get(&["v1"]));
        let fault = async |limit| transport.attempt_noting("", &url, &call, limit).await.unwrap_err().failure.fault();

        assert_eq!(fault(Duration::from_millis(100)).await, Some(ConnectionFault::TimedOut));
        drop(silent);
        assert_eq!(fault(ATTEMPT_TIMEOUT).await, None);
    }

    #[test]
    fn a_command_that_runs_once_is_named() {
        let call = Call::new(Method::PUT, &["v1"]).once();
        assert_eq!(call.headers[0].1.len(), 32);
    }

    #[test]
    fn the_transport_needs_a_certificate_authority() {
        assert!(Transport::new(b"-----BEGIN CERTIFICATE-----\nnonsense", "token").is_err());
    }
}
