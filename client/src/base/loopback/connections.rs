//! Accepts and bounds the connections of a local HTTP server. Every local user can connect to a loopback port, so a connection is
//! anonymous until one of its requests shows the server's secret, and anonymous connections are closed to make room for new ones.

use futures::TryFutureExt;
use hyper::body::{Body, Incoming};
use hyper::server::conn::http1;
use hyper::service::{Service, service_fn};
use hyper::{Request, Response};
use hyper_util::rt::{TokioIo, TokioTimer};
use std::collections::VecDeque;
use std::convert::Infallible;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, sleep, timeout};

/// The most open connections, and so the most requests at once. Further ones wait to be accepted.
const MAX_CONNECTIONS: usize = 512;
/// The maximum number of anonymous connections.
const MAX_ANONYMOUS: usize = 256;
/// A new connection has at least this long for its first request, so a burst of real clients does not displace itself.
const GRACE: Duration = Duration::from_millis(250);
/// A connection that sends no request for this long is closed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);
/// The pause while no connection can be accepted.
const ACCEPT_PAUSE: Duration = Duration::from_millis(10);
/// How long a server that stops waits for its last responses to be sent.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// The users that can connect to a listener.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Callers {
    /// Only the listener's owner or group, so no connection is anonymous.
    Owner,
    AllLocalUsers,
}

type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// A service that answers every request with a body of type `B`, and that each connection's task can own.
pub trait HttpService<B>:
    Service<Request<Incoming>, Response = Response<B>, Error = Infallible, Future: Send + 'static> + Clone + Send + 'static
{
}

impl<S, B> HttpService<B> for S
where
    S: Service<Request<Incoming>, Response = Response<B>, Error = Infallible> + Clone + Send + 'static,
    S::Future: Send + 'static,
{
}

/// Whether a connection has shown the secret. Each request has it as an extension.
#[derive(Clone)]
struct Admitted(Arc<AtomicBool>);

/// Records that the request with these extensions has shown the secret. Its connection is no longer closed to make room.
pub fn admit(extensions: &hyper::http::Extensions) {
    if let Some(Admitted(is_admitted)) = extensions.get() {
        is_admitted.store(true, Ordering::Relaxed);
    }
}

/// Serves HTTP/1 on the connections that `accept` returns, until the future is dropped.
pub async fn serve<F, C, S, B>(accept: impl Fn() -> F, callers: Callers, service: S)
where
    F: Future<Output = io::Result<C>>,
    C: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    S: HttpService<B>,
    B: Body<Data: Send, Error: Into<BoxError>> + Send + 'static,
{
    let accept = || accept().map_ok(|stream| std::future::ready(Ok(stream)));
    serve_until(accept, callers, service, std::future::pending()).await;
}

/// Like [`serve`], but `accept` returns each connection's handshake. After `stop`, it sends the last responses and returns.
pub async fn serve_until<F, H, C, S, B>(
    accept: impl Fn() -> F,
    callers: Callers,
    service: S,
    stop: impl Future<Output = ()>,
) where
    F: Future<Output = io::Result<H>>,
    H: Future<Output = io::Result<C>> + Send + 'static,
    C: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    S: HttpService<B>,
    B: Body<Data: Send, Error: Into<BoxError>> + Send + 'static,
{
    let (mut tasks, mut anonymous) = (JoinSet::new(), VecDeque::<(Instant, Admitted, AbortHandle)>::new());
    let close = watch::Sender::new(());
    let (open, closing) = (&mut tasks, &close);
    let accepting = async move {
        loop {
            while open.try_join_next().is_some() {}
            anonymous.retain(|(_, admitted, task)| !admitted.0.load(Ordering::Relaxed) && !task.is_finished());
            // `accept` fails when the process is out of file descriptors, which also makes the code below close an
            // anonymous connection.
            if open.len() < MAX_CONNECTIONS
                && anonymous.len() < MAX_ANONYMOUS
                && let Ok(handshake) = accept().await
            {
                let admitted = Admitted(Arc::new(AtomicBool::new(callers == Callers::Owner)));
                let (service, extension) = (service.clone(), admitted.clone());
                let service = service_fn(move |mut request: Request<Incoming>| {
                    request.extensions_mut().insert(extension.clone());
                    service.call(request)
                });
                let mut http = http1::Builder::new();
                http.timer(TokioTimer::new()).header_read_timeout(IDLE_TIMEOUT);
                let mut closing = closing.subscribe();
                let task = open.spawn(async move {
                    let Ok(Ok(stream)) = timeout(IDLE_TIMEOUT, handshake).await else { return };
                    let mut connection = pin!(http.serve_connection(TokioIo::new(stream), service));
                    tokio::select! {
                        biased;
                        _ = connection.as_mut() => return,
                        _ = closing.changed() => {}
                    }
                    connection.as_mut().graceful_shutdown();
                    let _ = connection.await;
                });
                anonymous.push_back((Instant::now(), admitted, task));
                continue;
            }
            match anonymous.front() {
                Some((since, admitted, task)) if since.elapsed() >= GRACE && !admitted.0.load(Ordering::Relaxed) => {
                    task.abort();
                    anonymous.pop_front();
                    open.join_next().await;
                }
                _ => sleep(ACCEPT_PAUSE).await,
            }
        }
    };
    tokio::select! {
        () = accepting => {}
        () = stop => {}
    }
    close.send_replace(());
    let _ = timeout(CLOSE_TIMEOUT, async { while tasks.join_next().await.is_some() {} }).await;
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};
    use tokio::sync::{Mutex, mpsc};

    /// Starts a server whose secret is the path `/secret`, and returns the function that connects to it.
    fn server(callers: Callers) -> impl Fn() -> DuplexStream {
        let (backlog, waiting) = mpsc::unbounded_channel();
        tokio::spawn(async move {
            let waiting = Mutex::new(waiting);
            let service = service_fn(|request: Request<Incoming>| {
                if request.uri() == "/secret" {
                    admit(request.extensions());
                }
                std::future::ready(Ok::<_, Infallible>(Response::new(String::new())))
            });
            let accept = || async { waiting.lock().await.recv().await.ok_or_else(|| io::Error::other("closed")) };
            serve(accept, callers, service).await;
        });
        move || {
            let (ours, theirs) = duplex(1024);
            backlog.send(theirs).unwrap();
            ours
        }
    }

    async fn is_answered(stream: &mut DuplexStream, path: &str) -> bool {
        let sent = stream.write_all(format!("GET {path} HTTP/1.1\r\n\r\n").as_bytes()).await;
        sent.is_ok() && stream.read(&mut [0; 1024]).await.is_ok_and(|bytes| bytes > 0)
    }

    #[tokio::test(start_paused = true)]
    async fn idle_connections_without_the_secret_make_room_and_those_with_it_stay() {
        let connect = server(Callers::AllLocalUsers);
        let (mut known, mut refused) = (connect(), connect());
        assert!(is_answered(&mut known, "/secret").await && is_answered(&mut refused, "/guess").await);
        let (_idle, begun) = (Vec::from_iter((0..2 * MAX_CONNECTIONS).map(|_| connect())), Instant::now());
        assert!(is_answered(&mut connect(), "/secret").await);
        assert!(begun.elapsed() < Duration::from_secs(2), "{:?}", begun.elapsed());
        assert_eq!(
            [is_answered(&mut known, "/secret").await, is_answered(&mut refused, "/guess").await],
            [true, false]
        );
    }

    #[tokio::test(start_paused = true)]
    async fn the_owners_connections_are_never_closed_and_further_ones_wait() {
        let connect = server(Callers::Owner);
        let (mut open, mut further) = (Vec::from_iter((0..MAX_CONNECTIONS).map(|_| connect())), connect());
        assert!(tokio::time::timeout(GRACE * 4, is_answered(&mut further, "/")).await.is_err());
        assert!(is_answered(&mut open[0], "/").await);
        open.pop();
        assert!(further.read(&mut [0; 1024]).await.unwrap() > 0);
    }
}
