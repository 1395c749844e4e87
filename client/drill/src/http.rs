//! HTTP between the drill's processes. A handler returns nothing, so every answer is an empty 204.
//!
//! Relays have one bounded queue for each destination, so a destination that hangs delays neither the sender nor the others.

use futures::{StreamExt, stream};
use hyper::body::{Body, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode};
use hyper_util::client::legacy::{Client, connect::HttpConnector};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use std::convert::Infallible;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::{Semaphore, mpsc};
use tokio::time::timeout;

/// The longest message between two of the drill's processes. Payloads are hashed as they arrive, and have no such
/// limit.
const MAX_MESSAGE_BYTES: usize = 16 << 10;
/// The maximum number of connections that a process serves at a time. Further ones wait.
const MAX_CONNECTIONS: usize = 128;
/// The most messages that a relay queues for one destination. Further ones are dropped.
const MAX_QUEUED_MESSAGES: usize = 4096;
/// The most requests that a relay has open to one destination. Two hubs together stay below a provider's [`MAX_CONNECTIONS`].
const MAX_OPEN_FORWARDS: usize = 32;
/// How long a process works on a request before it sends the 204 anyway.
pub(crate) const REQUEST_LIMIT: Duration = Duration::from_secs(10);
/// How long a connection may be silent.
const IDLE_LIMIT: Duration = Duration::from_secs(30);
/// The pause after a failed `accept`, as when no file descriptor is left.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Listens at this address or, where it is taken, on a free port beside it.
pub async fn listen_near(address: SocketAddr) -> io::Result<TcpListener> {
    match TcpListener::bind(address).await {
        Err(error) if error.kind() == ErrorKind::AddrInUse => TcpListener::bind((address.ip(), 0)).await,
        bound => bound,
    }
}

/// Gives every request to `handle`, whatever its method and path. Never ends.
pub(crate) async fn serve<S, F>(listener: TcpListener, state: Arc<S>, handle: fn(Arc<S>, Request<Incoming>) -> F)
where
    S: Send + Sync + 'static,
    F: Future<Output = ()> + Send + 'static,
{
    let places = Arc::new(Semaphore::new(MAX_CONNECTIONS));
    while let Ok(place) = places.clone().acquire_owned().await {
        let Ok((stream, _)) = listener.accept().await else {
            tokio::time::sleep(ACCEPT_PAUSE).await;
            continue;
        };
        let state = state.clone();
        let service = service_fn(move |request| {
            let work = timeout(REQUEST_LIMIT, handle(state.clone(), request));
            async move {
                let _ = work.await;
                let mut nothing = Response::new(String::new());
                *nothing.status_mut() = StatusCode::NO_CONTENT;
                Ok::<_, Infallible>(nothing)
            }
        });
        tokio::spawn(async move {
            let mut server = http1::Builder::new();
            // Without a `Date` header, all responses are identical byte for byte.
            server.auto_date_header(false).half_close(true).timer(TokioTimer::new()).header_read_timeout(IDLE_LIMIT);
            let _ = server.serve_connection(TokioIo::new(stream), service).await;
            drop(place);
        });
    }
}

/// Passes each chunk of a body to `piece`. Returns `None` if the body is cut off.
pub(crate) async fn read(mut body: Incoming, mut piece: impl FnMut(&[u8])) -> Option<()> {
    while let Some(frame) = std::future::poll_fn(|context| Pin::new(&mut body).poll_frame(context)).await {
        if let Some(bytes) = frame.ok()?.data_ref() {
            piece(bytes);
        }
    }
    Some(())
}

/// Reads a message from another of the drill's processes. An oversized one is still read to its end, so that the sender
/// gets its 204.
pub(crate) async fn message(request: Request<Incoming>) -> Option<String> {
    let (mut bytes, mut fits) = (Vec::new(), true);
    let keep = |piece: &[u8]| {
        fits &= bytes.len() + piece.len() <= MAX_MESSAGE_BYTES;
        if fits {
            bytes.extend_from_slice(piece);
        }
    };
    read(request.into_body(), keep).await?;
    String::from_utf8(bytes).ok().filter(|_| fits)
}

/// Sends messages to one destination in the background.
pub(crate) struct Forwarder(mpsc::Sender<String>);

impl Forwarder {
    pub fn to(address: SocketAddr) -> Self {
        let (queue, mut queued) = mpsc::channel(MAX_QUEUED_MESSAGES);
        tokio::spawn(async move {
            let link = &Link::to(address);
            let send = |message| async move {
                let _ = timeout(REQUEST_LIMIT, link.tell(message)).await;
            };
            stream::poll_fn(|context| queued.poll_recv(context)).for_each_concurrent(MAX_OPEN_FORWARDS, send).await;
        });
        Self(queue)
    }

    /// Queues a message without waiting. The message is dropped if the queue is full.
    pub fn forward(&self, message: String) {
        let _ = self.0.try_send(message);
    }
}

/// An HTTP client for the next process in the drill's chain.
pub(crate) struct Link {
    url: String,
    client: Client<HttpConnector, String>,
}

impl Link {
    pub fn to(address: SocketAddr) -> Self {
        let mut connector = HttpConnector::new();
        connector.set_nodelay(true);
        // The sender's idle timeout is shorter than the server's, so it never writes to a connection that is being
        // closed.
        let client = Client::builder(TokioExecutor::new()).pool_idle_timeout(IDLE_LIMIT / 2).build(connector);
        Self { url: format!("http://{address}/"), client }
    }

    /// Sends a message, and does not look at the answer.
    pub async fn tell(&self, message: String) {
        self.post(&[("content-type", "application/json")], message).await;
    }

    pub async fn post(&self, headers: &[(&str, &str)], body: String) -> Option<StatusCode> {
        let mut request = Request::post(&self.url);
        for (name, value) in headers {
            request = request.header(*name, value.as_bytes());
        }
        Some(self.client.request(request.body(body).ok()?).await.ok()?.status())
    }
}
