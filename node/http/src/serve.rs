//! Client connections: TLS, limits on time and number, and graceful shutdown. Silent, very slow and long-idle clients are disconnected.
//! A client that is refused for lack of capacity is told why.

mod guests;
mod heads;

use super::Stopping;
use super::error::Problem;
use crate::resources::finality::watch;
use axum::http::Request;
use axum::response::{IntoResponse, Response};
use futures::future::BoxFuture;
pub use guests::Guest;
use guests::Guests;
use heads::{MAX_HEAD_BYTES, MAX_HEADERS, Telling};
use hyper::body::Incoming;
use hyper::service::{Service, service_fn};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use std::convert::Infallible;
use std::io;
use std::net::IpAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tercet_core::rejection::Code;
use tercetd_host::config::ApiSection;
use tercetd_host::quotas::{Files, Shares, host};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, watch as signal};
use tokio::time::{Instant, sleep, timeout};
use tokio_rustls::TlsAcceptor;
use tower::Service as _;

/// By default, one address may hold at most `1 / SHARE` of all connection slots. Idle connections need no token, so one client
/// could otherwise hold them all.
const SHARE: usize = 4;
/// How often the log says that a limit is reached.
const COMPLAIN_EVERY: Duration = Duration::from_secs(60);
/// How long a new connection waits for a slot before another connection is evicted.
const SLOT_TIMEOUT: Duration = Duration::from_secs(1);
/// The maximum number of refused connections that are being sent an error at once. Further ones are closed without an
/// answer.
const MAX_REFUSALS: usize = 8;
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a TLS handshake may take.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a client may take to send a request's head; also how long an HTTP/1 connection may idle.
const HEADER_TIMEOUT: Duration = Duration::from_secs(30);
/// The interval of pings on an idle HTTP/2 connection. It is closed if a ping gets no answer within `PING_TIMEOUT`.
const PING_INTERVAL: Duration = Duration::from_secs(30);
const PING_TIMEOUT: Duration = Duration::from_secs(15);
/// The maximum number of concurrent requests on one HTTP/2 connection.
const MAX_STREAMS: u32 = 256;
/// How long running requests may take to finish when the server stops.
const STOP_GRACE: Duration = Duration::from_secs(5);
/// How long to wait after a failure to accept, which usually means too many open files.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Serves the API over TLS until `stop` resolves, with header timeouts and connection caps. The latest of the routers answers.
/// The boxes keep the server's code in this crate.
pub fn serve_with(
    settings: ApiSection,
    listener: TcpListener,
    tls: Arc<rustls::ServerConfig>,
    routers: signal::Receiver<axum::Router>,
    stop: BoxFuture<'static, ()>,
) -> BoxFuture<'static, io::Result<()>> {
    Box::pin(serve_few(allowed_clients(), settings, listener, tls, routers, stop))
}

fn allowed_clients() -> usize {
    let Files { clients, tables } = Files::allowed();
    tercetd_host::info!(clients, tables, "the most connections and open tables, by the system's limit of open files");
    clients
}

/// Serves the API with at most `places` concurrent connections.
pub async fn serve_few(
    places: usize,
    settings: ApiSection,
    listener: TcpListener,
    tls: Arc<rustls::ServerConfig>,
    routers: signal::Receiver<axum::Router>,
    stop: impl Future<Output = ()>,
) -> io::Result<()> {
    let mut tls = (*tls).clone();
    tls.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    let (stopping, stopped) = signal::channel(false);
    let connection = Connection { acceptor: TlsAcceptor::from(Arc::new(tls)), routers, stopping: Stopping(stopped) };
    let mut places = Places::new(places, settings);
    let mut tasks = tokio::task::JoinSet::new();
    let mut stop = pin!(stop);
    loop {
        // Reap the tasks of finished connections, whose results are not needed.
        while tasks.try_join_next().is_some() {}
        let (stream, from) = tokio::select! {
            () = &mut stop => break,
            accepted = accept(&listener) => accepted,
        };
        let entered = tokio::select! {
            () = &mut stop => break,
            entered = places.enter(from) => entered,
        };
        match entered {
            Ok((guest, place)) => drop(tasks.spawn(connection.clone().serve(stream, guest, place))),
            Err(Some((refused, place))) => drop(tasks.spawn(connection.refuse(stream, refused, place))),
            Err(None) => {}
        }
    }
    drop(listener);
    let _ = stopping.send(true);
    let all = async { while tasks.join_next().await.is_some() {} };
    if timeout(STOP_GRACE, all).await.is_err() {
        tercetd_host::warn!(grace = ?STOP_GRACE, "requests were still running when the API stopped");
    }
    tasks.shutdown().await;
    Ok(())
}

async fn accept(listener: &TcpListener) -> (TcpStream, IpAddr) {
    loop {
        match listener.accept().await {
            Ok((stream, from)) => return (stream, from.ip()),
            Err(error) => {
                tercetd_host::warn!(%error, "a connection could not be accepted");
                sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

/// A connection's slot in the total limit and in its address's limit. Dropping it releases both.
type Place = (OwnedSemaphorePermit, OwnedSemaphorePermit);

/// Allocates connection slots, in total and for each address.
struct Places {
    all: usize,
    per_address: usize,
    free: Arc<Semaphore>,
    shares: Shares<IpAddr>,
    guests: Guests,
    refusals: Arc<Semaphore>,
    complained: Option<Instant>,
}

impl Places {
    fn new(places: usize, settings: ApiSection) -> Self {
        let places = places.max(SHARE);
        let per_address = settings.connections_per_address.map_or(places / SHARE, |wanted| wanted.get().min(places));
        Self {
            all: places,
            per_address,
            free: Arc::new(Semaphore::new(places)),
            shares: Shares::new(per_address),
            guests: Guests::default(),
            refusals: Arc::new(Semaphore::new(MAX_REFUSALS)),
            complained: None,
        }
    }

    /// Takes a slot for a new connection. If its address is at the limit, returns the error to send, or `Err(None)` if
    /// too many refusals are in progress.
    async fn enter(&mut self, from: IpAddr) -> Result<(Arc<Guest>, Place), Option<(Problem, OwnedSemaphorePermit)>> {
        let host = host(from);
        let own = self.shares.places(host);
        let share = match own.clone().try_acquire_owned() {
            Ok(share) => Some(share),
            // An evicted connection closes at once, so its slot is free soon.
            Err(_) if self.guests.put_out_one(Some(host)) => {
                timeout(SLOT_TIMEOUT, own.acquire_owned()).await.ok().and_then(Result::ok)
            }
            Err(_) => None,
        };
        let Some(share) = share else {
            let share = self.per_address;
            self.complain(format!("{from} holds {share} connections, its limit; further ones are refused"));
            let detail = format!(
                "{from} holds {share} connections to this node, the limit for one address: close some, multiplex requests over \
                 HTTP/2, or raise api.connections_per_address in the node's cluster.toml"
            );
            let problem = Problem::new(Code::Overloaded, detail);
            return Err(self.refusals.clone().try_acquire_owned().ok().map(|place| (problem, place)));
        };
        loop {
            if self.free.available_permits() == 0 && !self.guests.put_out_one(None) {
                self.complain(format!("clients hold {} connections, the limit; further ones wait", self.all));
            }
            if let Ok(Ok(place)) = timeout(SLOT_TIMEOUT, self.free.clone().acquire_owned()).await {
                return Ok((self.guests.enter(host), (place, share)));
            }
        }
    }

    fn complain(&mut self, what: String) {
        if self.complained.is_none_or(|at| at.elapsed() >= COMPLAIN_EVERY) {
            self.complained = Some(Instant::now());
            tercetd_host::warn!("{what}");
        }
    }
}

/// The address from which a request's connection came.
#[derive(Debug, Clone, Copy)]
pub struct Source(pub IpAddr);

/// The state that every connection needs.
#[derive(Clone)]
struct Connection {
    acceptor: TlsAcceptor,
    routers: signal::Receiver<axum::Router>,
    stopping: Stopping,
}

impl Connection {
    async fn serve(self, stream: TcpStream, guest: Arc<Guest>, _place: Place) {
        let (routers, stopping, asking) = (self.routers, self.stopping.clone(), guest.clone());
        let source = stream.peer_addr().ok().map(|address| Source(address.ip()));
        let service = service_fn(move |mut request: Request<Incoming>| {
            if let Some(source) = source {
                request.extensions_mut().insert(source);
            }
            let asks = asking.asks();
            request.extensions_mut().insert(stopping.clone());
            request.extensions_mut().insert(asking.clone());
            let mut router = routers.borrow().clone();
            async move {
                let answer = match heads::check(&request) {
                    // A router is always ready.
                    Ok(()) => router.call(request).await,
                    Err(problem) => Ok(problem.into_response()),
                };
                drop(asks);
                answer
            }
        });
        tokio::select! {
            () = guest.is_put_out() => {}
            () = converse(stream, &self.acceptor, service, self.stopping.wait()) => {}
        }
    }

    /// Answers a refused connection's first request with the reason, and then closes the connection.
    fn refuse(&self, stream: TcpStream, why: Problem, place: OwnedSemaphorePermit) -> impl Future<Output = ()> + use<> {
        let (acceptor, told) = (self.acceptor.clone(), Arc::new(Notify::new()));
        async move {
            let _place = place;
            let telling = told.clone();
            let service = service_fn(move |request: Request<Incoming>| {
                telling.notify_one();
                std::future::ready(Ok::<_, Infallible>(watch::refuse(request.headers(), why.clone())))
            });
            let _ = timeout(REFUSAL_TIMEOUT, converse(stream, &acceptor, service, told.notified())).await;
        }
    }
}

/// Answers requests until the client leaves, or until `end` resolves and what is under way is answered.
async fn converse<S>(stream: TcpStream, acceptor: &TlsAcceptor, service: S, end: impl Future<Output = ()>)
where
    S: Service<Request<Incoming>, Response = Response, Error = Infallible, Future: Send + 'static>,
{
    // Answers are small and complete; waiting to fill a packet only delays them.
    let _ = stream.set_nodelay(true);
    let Ok(Ok(stream)) = timeout(HANDSHAKE_TIMEOUT, acceptor.accept(stream)).await else { return };
    let is_http2 = stream.get_ref().1.alpn_protocol() == Some(b"h2");
    let builder = builder(is_http2);
    let mut served = pin!(builder.serve_connection(Telling::new(TokioIo::new(stream)), service));
    let ended = tokio::select! {
        ended = served.as_mut() => ended,
        () = end => {
            served.as_mut().graceful_shutdown();
            served.await
        }
    };
    if let Err(error) = ended {
        tercetd_host::debug!(%error, "a client's connection ended early");
    }
}

/// Configures the HTTP server. The version comes from the TLS handshake (ALPN), because detecting it from the first
/// bytes would have no timeout.
fn builder(is_http2: bool) -> Builder<TokioExecutor> {
    let builder = Builder::new(TokioExecutor::new());
    let mut builder = if is_http2 { builder.http2_only() } else { builder.http1_only() };
    builder
        .http1()
        .timer(TokioTimer::new())
        .header_read_timeout(HEADER_TIMEOUT)
        .max_buf_size(MAX_HEAD_BYTES)
        .max_headers(MAX_HEADERS);
    builder
        .http2()
        .timer(TokioTimer::new())
        .keep_alive_interval(PING_INTERVAL)
        .keep_alive_timeout(PING_TIMEOUT)
        .max_concurrent_streams(MAX_STREAMS)
        // Set this above the node's own limit, so that a client that exceeds that limit gets an explanation.
        .max_header_list_size(2 * MAX_HEAD_BYTES as u32);
    builder
}
