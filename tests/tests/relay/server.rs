//! Stands in for the API of one test node, with that node's certificate, and passes requests on. The liar's relay changes the answers.
//! An honest cloud's relay only delays them a little, so that the liar is sometimes first.

use super::fields::{WORD, marks};
use super::liar::{Liar, Lie};
use axum::body::{Body, Bytes};
use axum::extract::{Request, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto::Builder;
use hyper_util::service::TowerToHyperService;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use std::collections::HashMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tercet::lock;
use tokio::net::TcpListener;
use tokio::runtime::Runtime;

const MAX_DELAY_MS: u64 = 20;
/// Logs wait for a device's next poll, so the client's second request could overtake the liar every time. Honest clouds answer this much later.
const LOGS_DELAY_MS: u64 = 2_000;
const LOGS: &str = "POST /v1/tenants/{tenant}/services/{name}/logs";
/// Requests that may carry a cloud's false receipt or cursor, or that check its false message at another cloud. Nothing in them is signed.
const OPAQUE: [&str; 5] = [":acknowledge", ":extend", ":give-back", "/logs", "/levels"];

/// What the relays of one cluster share with the test.
pub struct Shared {
    pub liar: Mutex<Liar>,
    /// Requests that no client may send.
    pub faults: Mutex<Vec<String>>,
}

struct Relay {
    shared: Arc<Shared>,
    is_liar: bool,
    own: SocketAddr,
    node: SocketAddr,
    client: reqwest::Client,
    /// The first success of each operation.
    successes: Mutex<HashMap<String, (StatusCode, HeaderMap, Bytes)>>,
}

/// Listens at `own`, for the node whose files are in `folder` and which listens at `node`.
pub fn start(
    runtime: &Runtime,
    shared: &Arc<Shared>,
    is_liar: bool,
    folder: PathBuf,
    own: SocketAddr,
    node: SocketAddr,
) {
    // The node is this test's own, and its authority changes during the script.
    let client = reqwest::Client::builder().tls_danger_accept_invalid_certs(true).no_proxy().build().unwrap();
    let relay = Relay { shared: shared.clone(), is_liar, own, node, client, successes: Mutex::default() };
    let service = TowerToHyperService::new(axum::Router::new().fallback(answer).with_state(Arc::new(relay)));
    let listener = runtime.block_on(TcpListener::bind(own)).unwrap();
    runtime.spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let (service, tls) = (service.clone(), acceptor(&folder));
            tokio::spawn(async move {
                stream.set_nodelay(true).ok()?;
                let stream = TokioIo::new(tls?.accept(stream).await.ok()?);
                Builder::new(TokioExecutor::new()).serve_connection(stream, service).await.ok()
            });
        }
    });
}

/// With the node's current certificate; `None` in the moment in which it is replaced.
fn acceptor(folder: &Path) -> Option<tokio_rustls::TlsAcceptor> {
    let chain = CertificateDer::pem_file_iter(folder.join("client.pem")).ok()?.collect::<Result<_, _>>().ok()?;
    let key = PrivateKeyDer::from_pem_file(folder.join("client.key")).ok()?;
    let mut config = rustls::ServerConfig::builder_with_provider(tercet_api::tls::provider().into())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(chain, key)
        .ok()?;
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    Some(Arc::new(config).into())
}

async fn answer(State(relay): State<Arc<Relay>>, request: Request) -> Response {
    let (mut head, body) = request.into_parts();
    let Ok(body) = axum::body::to_bytes(body, usize::MAX).await else { return broken() };
    let operation = lock(&relay.shared.liar).operation(head.method.as_str(), head.uri.path());
    relay.inspect(&operation, &body);
    let lie = if relay.is_liar { lock(&relay.shared.liar).choose(&operation) } else { Lie::None };
    if lie == Lie::Planned && operation == LOGS {
        // The node has no page while earlier lies keep the device from it. The step must be repeated until it has.
        lock(&relay.shared.liar).current.insert(operation.clone());
    }
    match lie {
        Lie::HangUp { is_passed_on: false } => return broken(),
        Lie::Redirect => {
            return (StatusCode::TEMPORARY_REDIRECT, [(header::LOCATION, format!("https://{}/{WORD}", relay.own))])
                .into_response();
        }
        Lie::Refuse => {
            let (status, problem) = lock(&relay.shared.liar).refusal(&operation);
            let media_type = [(header::CONTENT_TYPE, tercet_api::problem::MEDIA_TYPE)];
            return (StatusCode::from_u16(status).unwrap(), media_type, problem.to_string()).into_response();
        }
        Lie::Swallow => {
            if let Some(earlier) = lock(&relay.successes).get(&operation) {
                return earlier.clone().into_response();
            }
        }
        _ => {}
    }
    head.headers.remove(header::HOST);
    let url = format!("https://{}{}", relay.node, head.uri.path_and_query().unwrap());
    let Ok(real) = relay.client.request(head.method, url).headers(head.headers).body(body).send().await else {
        return broken();
    };
    let (status, mut headers) = (real.status(), real.headers().clone());
    headers.remove(header::CONTENT_LENGTH);
    headers.remove(header::TRANSFER_ENCODING);
    if headers.get(header::CONTENT_TYPE).is_some_and(|it| it.as_bytes().starts_with(b"text/event-stream")) {
        return (status, headers, Body::from_stream(real.bytes_stream())).into_response();
    }
    let Ok(mut body) = real.bytes().await else { return broken() };
    if !relay.is_liar {
        let delay_ms = if operation == LOGS { LOGS_DELAY_MS } else { fastrand::u64(..MAX_DELAY_MS) };
        tokio::time::sleep(Duration::from_millis(delay_ms)).await;
    } else if matches!(lie, Lie::HangUp { .. }) {
        return broken();
    } else if status.is_success() {
        lock(&relay.successes).entry(operation.clone()).or_insert((status, headers.clone(), body.clone()));
        body = relay.edited(&operation, lie, body);
    }
    (status, headers, body).into_response()
}

impl Relay {
    /// Notes a request that follows a redirect, or that passes on something that the liar made up.
    fn inspect(&self, operation: &str, body: &[u8]) {
        // A cloud may get its own settings back unsigned, because it could set them itself.
        if self.is_liar && ["PUT /v1/tenants/{tenant}", "PUT /v1/tenants/{tenant}/roles/{name}"].contains(&operation) {
            return;
        }
        let mut body = String::from_utf8_lossy(body).into_owned();
        if self.is_liar && ["PUT /v1/signers", "PUT /v1/members"].contains(&operation) {
            // Only a cloud can make its nodes' keys.
            body = body.replace(&marks()[2], "");
        }
        let is_forged =
            marks().iter().any(|mark| has_word(&body, mark)) && !OPAQUE.iter().any(|end| operation.ends_with(end));
        if is_forged || operation.ends_with(WORD) {
            lock(&self.shared.faults).push(format!("{} got {operation} {body:.1500}", self.own));
        }
    }

    fn edited(&self, operation: &str, lie: Lie, body: Bytes) -> Bytes {
        if let Ok(mut answer) = serde_json::from_slice(&body) {
            lock(&self.shared.liar).edit(operation, lie, &mut answer);
            return answer.to_string().into();
        }
        // A proof or a backup has no fields, so one of its bytes changes.
        let mut bytes = body.to_vec();
        if let (Lie::Small(seed), 1..) = (lie, bytes.len()) {
            bytes[seed as usize % body.len()] ^= 1;
            lock(&self.shared.liar).told.push(format!("{operation}: one byte"));
        }
        bytes.into()
    }
}

/// Whether the text has this word, and not only as a part of a longer one, such as a hash.
pub fn has_word(text: &str, word: &str) -> bool {
    text.contains(word) && text.split(|it: char| !it.is_ascii_alphanumeric()).any(|it| it == word)
}

/// A response that breaks off.
fn broken() -> Response {
    Body::from_stream(futures::stream::iter([Err::<Bytes, _>(std::io::Error::other("hung up"))])).into_response()
}
