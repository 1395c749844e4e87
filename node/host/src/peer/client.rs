//! The client side of peer connections: one connection per peer, dialled on demand, with pipelined requests. When it
//! breaks, all pending calls fail immediately and the next call dials again. Calls made during the backoff after a
//! failed dial fail with that dial's error.

use super::reach::Reach;
use super::{EPOCH, Method, STATUS_OK, Service, Slots, frame, unframe};
use crate::env::{Connection, Env};
use crate::members::Members;
use crate::mutex::lock;
use bytes::Bytes;
use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use std::collections::HashMap;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tercet_core::ids::NodeId;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

/// How long a dial may take, handshake included.
const DIAL_TIMEOUT: Duration = Duration::from_secs(5);
/// Delay after a failed dial. It doubles each time, up to `BACKOFF_MAX`.
const BACKOFF_MIN: Duration = Duration::from_millis(50);
const BACKOFF_MAX: Duration = Duration::from_secs(1);
/// Maximum frames queued for a connection's writer.
const SEND_QUEUE_FRAMES: usize = 64;

/// Calls other nodes. Clones share their connections.
#[derive(Clone)]
pub struct PeerClient {
    inner: Arc<Inner>,
}

struct Inner {
    env: Env,
    members: Option<Members>,
    links: Mutex<HashMap<NodeId, Arc<Link>>>,
    reach: Mutex<Reach>,
}

/// The state of the connection to one peer.
#[derive(Default)]
struct Link {
    state: Mutex<LinkState>,
}

#[derive(Default)]
struct LinkState {
    stage: Stage,
    failures: u32,
}

#[derive(Default)]
enum Stage {
    #[default]
    Idle,
    Dialling(Dial),
    Live(Arc<Live>),
    /// The last dial failed with this error, and no new one starts before this time.
    Waiting(Instant, Broken),
}

type Dial = Shared<BoxFuture<'static, Result<Arc<Live>, Broken>>>;

/// A cloneable I/O error, so that several callers can share one failed dial.
#[derive(Clone, Debug)]
struct Broken(io::ErrorKind, String);

impl From<io::Error> for Broken {
    fn from(e: io::Error) -> Self {
        Self(e.kind(), e.to_string())
    }
}

impl From<Broken> for io::Error {
    fn from(e: Broken) -> Self {
        Self::new(e.0, e.1)
    }
}

/// An open connection.
struct Live {
    outgoing: mpsc::Sender<Bytes>,
    calls: Arc<Mutex<Calls>>,
    slots: Slots,
}

#[derive(Default)]
struct Calls {
    next_id: u64,
    waiting: HashMap<u64, oneshot::Sender<Result<Bytes, String>>>,
    broken: bool,
}

impl PeerClient {
    pub fn new(env: Env) -> Self {
        Self::among(env, None)
    }

    /// Without `members`, the nodes that use this client keep the membership of their configuration.
    pub fn among(env: Env, members: Option<Members>) -> Self {
        Self { inner: Arc::new(Inner { env, members, links: Mutex::default(), reach: Mutex::default() }) }
    }

    pub fn members(&self) -> Option<&Members> {
        self.inner.members.as_ref()
    }

    /// Sends a request and waits for its answer. Cancel-safe. After an error, the peer may or may not have handled the
    /// request.
    pub async fn call(&self, to: &NodeId, method: Method, request: Bytes) -> io::Result<Bytes> {
        self.send(to, method, request).await?.await
    }

    /// Sends a request, and returns a future that resolves to the answer. Requests that are sent one after the other
    /// arrive in order. Concurrent uses of `call` have no such guarantee.
    pub async fn send(
        &self,
        to: &NodeId,
        method: Method,
        request: Bytes,
    ) -> io::Result<impl Future<Output = io::Result<Bytes>> + use<>> {
        let live = self.live(to).await?;
        live.send(method, request).await
    }

    /// Opens a new connection for a federation stream.
    pub async fn open_federation(&self, to: &NodeId) -> io::Result<Connection> {
        self.inner.dial(to, Service::Federation).await
    }

    /// Opens a new connection for one exchange of member lists.
    pub(crate) async fn open_member_lists(&self, to: &NodeId) -> io::Result<Connection> {
        self.inner.dial(to, Service::MemberLists).await
    }

    async fn live(&self, to: &NodeId) -> io::Result<Arc<Live>> {
        let link = lock(&self.inner.links).entry(to.clone()).or_default().clone();
        let dial = {
            let mut state = lock(&link.state);
            match &state.stage {
                Stage::Live(live) if !live.is_broken() => return Ok(live.clone()),
                Stage::Waiting(until, why) if Instant::now() < *until => return Err(why.clone().into()),
                Stage::Dialling(dial) => dial.clone(),
                _ => {
                    let dial = self.start_dial(link.clone(), to.clone());
                    state.stage = Stage::Dialling(dial.clone());
                    dial
                }
            }
        };
        Ok(dial.await?)
    }

    /// Dials in a separate task, so that a caller that gives up does not cancel the handshake.
    fn start_dial(&self, link: Arc<Link>, to: NodeId) -> Dial {
        let inner = self.inner.clone();
        let task = tokio::spawn(async move {
            let dialled = inner.dial(&to, Service::Cloud).await.map(Live::start).map_err(Broken::from);
            let mut state = lock(&link.state);
            state.stage = match &dialled {
                Ok(live) => {
                    state.failures = 0;
                    Stage::Live(live.clone())
                }
                Err(why) => {
                    let pause = BACKOFF_MIN.saturating_mul(1 << state.failures.min(10)).min(BACKOFF_MAX);
                    state.failures += 1;
                    Stage::Waiting(Instant::now() + pause, why.clone())
                }
            };
            dialled
        });
        let stopped = |_| Err(Broken(io::ErrorKind::Interrupted, "this node is stopping".into()));
        task.map(move |joined| joined.unwrap_or_else(stopped)).boxed().shared()
    }
}

impl Inner {
    async fn dial(&self, to: &NodeId, service: Service) -> io::Result<Connection> {
        let open = async {
            let mut connection = self.env.network.dial(to.clone()).await?;
            connection.sink.send(service.first_frame()).await?;
            if let Some(members) = self.members.as_ref().filter(|_| service == Service::Cloud) {
                connection.sink.send(frame(u64::MAX, EPOCH, &members.epoch().to_be_bytes())).await?;
            }
            Ok(connection)
        };
        let timed_out = |_| Err(io::Error::new(io::ErrorKind::TimedOut, format!("{to} does not answer")));
        let dialled = tokio::time::timeout(DIAL_TIMEOUT, open).await.unwrap_or_else(timed_out);
        lock(&self.reach).tell(to, &dialled);
        dialled
    }
}

impl Live {
    fn start(connection: Connection) -> Arc<Self> {
        let (outgoing, queue) = mpsc::channel(SEND_QUEUE_FRAMES);
        let calls = Arc::new(Mutex::new(Calls::default()));
        tokio::spawn(run(connection, queue, calls.clone()));
        Arc::new(Self { outgoing, calls, slots: Slots::new() })
    }

    fn is_broken(&self) -> bool {
        lock(&self.calls).broken
    }

    async fn send(
        &self,
        method: Method,
        request: Bytes,
    ) -> io::Result<impl Future<Output = io::Result<Bytes>> + use<>> {
        let slot = self.slots.of(method).acquire_owned().await.map_err(|_| disconnected())?;
        let (answer, answered) = oneshot::channel();
        let call = self.begin(answer).ok_or_else(disconnected)?;
        self.outgoing.send(frame(call.id, method as u8, &request)).await.map_err(|_| disconnected())?;
        Ok(async move {
            let _held = (slot, call);
            match answered.await {
                Ok(Ok(answer)) => Ok(answer),
                Ok(Err(reason)) => Err(io::Error::other(reason)),
                Err(_) => Err(disconnected()),
            }
        })
    }

    fn begin(&self, answer: oneshot::Sender<Result<Bytes, String>>) -> Option<Call> {
        let mut calls = lock(&self.calls);
        if calls.broken {
            return None;
        }
        let id = calls.next_id;
        calls.next_id += 1;
        calls.waiting.insert(id, answer);
        Some(Call { id, calls: self.calls.clone() })
    }
}

/// A call in flight. Dropping it unregisters the call, so a late answer is ignored.
struct Call {
    id: u64,
    calls: Arc<Mutex<Calls>>,
}

impl Drop for Call {
    fn drop(&mut self) {
        lock(&self.calls).waiting.remove(&self.id);
    }
}

/// Moves frames until either direction ends, then fails every waiting call.
async fn run(connection: Connection, mut queue: mpsc::Receiver<Bytes>, calls: Arc<Mutex<Calls>>) {
    let Connection { peer, mut sink, mut source } = connection;
    let write = async {
        while let Some(frame) = queue.recv().await {
            sink.send(frame).await?;
        }
        io::Result::Ok(())
    };
    let read = async {
        while let Some(frame) = source.recv().await? {
            let (id, status, payload) = unframe(frame).ok_or(io::ErrorKind::InvalidData)?;
            let Some(answer) = lock(&calls).waiting.remove(&id) else { continue };
            let failed = || String::from_utf8_lossy(&payload).into_owned();
            // The caller may have given up in the meantime.
            let _ = answer.send(if status == STATUS_OK { Ok(payload.clone()) } else { Err(failed()) });
        }
        io::Result::Ok(())
    };
    let ended = tokio::select! {
        ended = write => ended,
        ended = read => ended,
    };
    if let Err(e) = ended {
        crate::debug!(%peer, "connection broke: {e}");
    }
    let mut calls = lock(&calls);
    calls.broken = true;
    calls.waiting.clear();
}

fn disconnected() -> io::Error {
    io::Error::new(io::ErrorKind::BrokenPipe, "the connection to the peer broke")
}
