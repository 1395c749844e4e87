//! The server side of peer connections: accepts them, reads which service each is for, and answers requests. The
//! server's task owns every connection and request, so dropping the server ends them all.

use super::{EPOCH, Handler, Method, STATUS_FAILED, STATUS_OK, Service, Slots, StreamHandler, frame, unframe};
use crate::env::{Connection, Env, FrameSink};
use crate::members::Members;
use crate::quotas::Shares;
use bytes::Bytes;
use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tercet_core::ids::NodeId;
use tokio::sync::{OwnedSemaphorePermit, mpsc};
use tokio::task::{JoinHandle, JoinSet};
use tokio_util::task::AbortOnDropHandle;

/// Maximum concurrent connections from one node; further ones are closed at once. A node needs two. With at most 27
/// nodes, this also bounds the total, and a Byzantine cloud cannot crowd out this cloud's own members.
const MAX_CONNECTIONS_PER_NODE: usize = 8;
/// How long a new connection may take to name its service.
const FIRST_FRAME_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum answers queued for a connection's writer.
const ANSWER_QUEUE_FRAMES: usize = 64;
/// Pause after a failed accept, for example when no file descriptors are left.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Serves peers until it is dropped.
pub struct PeerServer {
    task: JoinHandle<()>,
}

impl Drop for PeerServer {
    fn drop(&mut self) {
        self.task.abort();
    }
}

struct Routes {
    same_cloud: Arc<dyn Fn(&NodeId) -> bool + Send + Sync>,
    methods: HashMap<Method, Handler>,
    federation: StreamHandler,
    members: Option<Members>,
}

impl PeerServer {
    /// `same_cloud` says which peers may use the `Cloud` service.
    pub fn start(
        env: Env,
        same_cloud: Arc<dyn Fn(&NodeId) -> bool + Send + Sync>,
        methods: Vec<(Method, Handler)>,
        federation: StreamHandler,
    ) -> Self {
        Self::start_with(env, same_cloud, methods, federation, None)
    }

    /// Like `start`, for a node that exchanges member lists and refuses members of another epoch.
    pub fn start_with(
        env: Env,
        same_cloud: Arc<dyn Fn(&NodeId) -> bool + Send + Sync>,
        methods: Vec<(Method, Handler)>,
        federation: StreamHandler,
        members: Option<Members>,
    ) -> Self {
        let routes = Arc::new(Routes { same_cloud, methods: methods.into_iter().collect(), federation, members });
        Self { task: tokio::spawn(accept_all(env, routes)) }
    }
}

async fn accept_all(env: Env, routes: Arc<Routes>) {
    let mut shares = Shares::new(MAX_CONNECTIONS_PER_NODE);
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            accepted = env.network.accept() => match accepted {
                Ok(connection) => match shares.take(connection.peer.clone()) {
                    Some(place) => { connections.spawn(serve(connection, routes.clone(), place)); }
                    None => crate::warn!(peer = %connection.peer, "closed a connection: this peer already has {MAX_CONNECTIONS_PER_NODE} open"),
                },
                Err(e) => {
                    crate::warn!("cannot accept peer connections: {e}");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            },
            Some(_) = connections.join_next() => {}
        }
    }
}

async fn serve(mut connection: Connection, routes: Arc<Routes>, _place: OwnedSemaphorePermit) {
    let peer = connection.peer.clone();
    let Ok(Ok(Some(first))) = tokio::time::timeout(FIRST_FRAME_TIMEOUT, connection.source.recv()).await else {
        return;
    };

    // Programs with different rules would apply the same input differently, so they exchange nothing.
    let service = Service::of_first_frame(&first);
    if let Some(members) = &routes.members {
        members.note_release(&peer, service.is_some());
    }
    let Some(service) = service else { return };

    match service {
        Service::Cloud if (routes.same_cloud)(&peer) => {
            if let Err(e) = answer_all(connection, &routes).await {
                crate::debug!(%peer, "connection broke: {e}");
            }
        }
        // This is usually a node that waits to be added, or one that has not learned of its removal yet.
        Service::Cloud => crate::debug!(%peer, "refused: this node is not a member of this cloud"),
        Service::Federation => (routes.federation)(connection).await,
        Service::MemberLists => {
            if let Some(members) = routes.members.clone() {
                crate::members::exchange::handler(members)(connection).await;
            }
        }
    }
}

async fn answer_all(connection: Connection, routes: &Routes) -> io::Result<()> {
    let Connection { peer, sink, mut source } = connection;
    let (answers, queue) = mpsc::channel(ANSWER_QUEUE_FRAMES);
    let slots = Slots::new();
    let mut handlers = JoinSet::new();
    let mut writer = AbortOnDropHandle::new(tokio::spawn(write_all(sink, queue)));
    loop {
        let request = tokio::select! {
            request = source.recv() => request?,
            ended = &mut writer => return ended.unwrap_or(Ok(())),
            Some(_) = handlers.join_next() => continue,
        };
        // The peer may have been removed since it connected.
        let Some(request) = request.filter(|_| (routes.same_cloud)(&peer)) else { return Ok(()) };
        let (id, method, payload) = unframe(request).ok_or(io::ErrorKind::InvalidData)?;
        if let Some(members) = routes.members.as_ref().filter(|_| method == EPOCH) {
            let epoch = payload[..].try_into().map_err(|_| io::ErrorKind::InvalidData)?;
            match members.admits_epoch(&peer, u32::from_be_bytes(epoch)) {
                true => continue,
                false => return Ok(()),
            }
        }
        let handler = Method::from_byte(method).and_then(|method| Some((method, routes.methods.get(&method)?)));
        let Some((method, handler)) = handler else {
            refuse(&answers, id, "this node does not know that method").await;
            continue;
        };
        let Ok(slot) = slots.of(method).try_acquire_owned() else {
            refuse(&answers, id, "too many requests are in flight on this connection").await;
            continue;
        };
        // Poll each handler once here, so that requests start in the order of arrival. After that they run
        // concurrently.
        let mut answer = handler(peer.clone(), payload);
        match futures::poll!(&mut answer) {
            std::task::Poll::Ready(answer) => reply(&answers, id, answer).await,
            std::task::Poll::Pending => {
                let answers = answers.clone();
                handlers.spawn(async move {
                    reply(&answers, id, answer.await).await;
                    drop(slot);
                });
            }
        }
    }
}

async fn write_all(mut sink: Box<dyn FrameSink>, mut queue: mpsc::Receiver<Bytes>) -> io::Result<()> {
    while let Some(answer) = queue.recv().await {
        sink.send(answer).await?;
    }
    Ok(())
}

async fn reply(answers: &mpsc::Sender<Bytes>, id: u64, answer: Result<Bytes, String>) {
    match answer {
        // Sending fails only if the connection has closed, and then no caller is waiting.
        Ok(payload) => drop(answers.send(frame(id, STATUS_OK, &payload)).await),
        Err(reason) => refuse(answers, id, &reason).await,
    }
}

async fn refuse(answers: &mpsc::Sender<Bytes>, id: u64, reason: &str) {
    let _ = answers.send(frame(id, STATUS_FAILED, reason.as_bytes())).await;
}
