//! The real network between nodes: TCP, mutual TLS 1.3 and length-delimited frames. A peer is identified by the URI in
//! its certificate, and is refused unless it is a node of this cluster. TCP keepalive and user timeouts detect a
//! silently dead peer within a few seconds.

use super::names::Names;
use crate::config::{CloudEntry, Directory, NodeEntry};
use crate::env::{Connection, FrameSink, FrameSource, MAX_FRAME_BYTES, PeerNetwork};
use crate::keys::certificates::peer_uri;
use crate::keys::{CertificateEnd, Certificates, Shown};
use crate::members::Members;
use crate::quotas::{Shares, host};
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{FutureExt, SinkExt, StreamExt};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{ClientConfig, DigitallySignedStruct, RootCertStore, ServerConfig, SignatureScheme};
use socket2::{SockRef, TcpKeepalive};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tercet_core::ids::NodeId;
use tokio::io::{AsyncRead, AsyncWrite, ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, mpsc};
use tokio_rustls::{TlsAcceptor, TlsConnector};
use tokio_util::codec::{FramedRead, FramedWrite, LengthDelimitedCodec};
use tokio_util::task::AbortOnDropHandle;

/// Maximum concurrent handshakes; further connections wait in the kernel.
const MAX_HANDSHAKES: usize = 256;
/// Maximum concurrent handshakes from one address; further ones are closed at once. A host that connects and stays
/// silent therefore cannot block others.
const MAX_HANDSHAKES_PER_ADDRESS: usize = 32;
/// How long a handshake may take.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum authenticated connections that wait to be accepted.
const ACCEPT_QUEUE: usize = 32;
/// `TCP_USER_TIMEOUT`: a connection breaks if sent bytes stay unacknowledged for this long.
const USER_TIMEOUT: Duration = Duration::from_secs(5);
/// TCP keepalive probes start after this idle time, and repeat every `KEEPALIVE_INTERVAL`.
const KEEPALIVE_IDLE: Duration = Duration::from_secs(2);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);
const KEEPALIVE_RETRIES: u32 = 3;
/// Pause after a failed accept, for example when no file descriptors are left.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The network as one node sees it.
pub struct TlsNetwork {
    directory: Arc<Nodes>,
    names: Arc<Names>,
    certificates: Certificates,
    accepted: tokio::sync::Mutex<mpsc::Receiver<Connection>>,
    _acceptor: AbortOnDropHandle<()>,
}

/// The nodes that may connect, and their addresses.
struct Nodes {
    configured: Arc<Directory>,
    members: Option<Members>,
}

impl Nodes {
    fn node(&self, node: &NodeId) -> Option<NodeEntry> {
        self.members.as_ref().map_or_else(|| self.configured.node(node).cloned(), |members| members.entry(node))
    }

    /// Whether a certified node may connect. If membership can change, an unknown node may, because it may bring the
    /// member list that names it. Each service then checks membership itself.
    fn may_connect(&self, node: &NodeId) -> bool {
        self.members.is_some() || self.configured.node(node).is_some()
    }
}

impl TlsNetwork {
    /// Starts accepting peer connections on `listener`.
    pub fn start(directory: Arc<Directory>, certificates: Certificates, listener: TcpListener) -> anyhow::Result<Self> {
        Self::start_among(directory, None, certificates, listener)
    }

    /// Like `start`, for a cluster whose members can change.
    pub fn start_among(
        configured: Arc<Directory>,
        members: Option<Members>,
        certificates: Certificates,
        listener: TcpListener,
    ) -> anyhow::Result<Self> {
        let directory = Arc::new(Nodes { configured, members });
        // An unusable authority fails the start, not each connection.
        configs(&certificates.peer)?;
        let (queue, accepted) = mpsc::channel(ACCEPT_QUEUE);
        let task = tokio::spawn(accept_all(listener, certificates.peer.clone(), directory.clone(), queue));
        Ok(Self {
            directory,
            names: Arc::new(Names::of_system()),
            certificates,
            accepted: tokio::sync::Mutex::new(accepted),
            _acceptor: AbortOnDropHandle::new(task),
        })
    }

    /// Adopts the node addresses of a reloaded `cluster.toml`, and returns the nodes that moved. The file cannot add or
    /// remove a member.
    pub fn move_nodes(&self, clouds: &[CloudEntry]) -> Vec<NodeId> {
        let nodes = clouds.iter().flat_map(|cloud| &cloud.nodes);
        let known = nodes.filter_map(|node| Some((self.directory.node(&node.node)?, &node.peer_addr)));
        known.filter(|(entry, now)| self.names.move_to(entry, now)).map(|(entry, _)| entry.node).collect()
    }
}

impl PeerNetwork for TlsNetwork {
    fn members(&self) -> Option<Members> {
        self.directory.members.clone()
    }

    fn reaches_devices(&self) -> bool {
        true
    }

    fn dial(&self, to: NodeId) -> BoxFuture<'static, io::Result<Connection>> {
        let (shown, directory, names) = (self.certificates.peer.clone(), self.directory.clone(), self.names.clone());
        async move {
            let entry = directory
                .node(&to)
                .ok_or_else(|| refused(format!("{to} is neither in cluster.toml nor in a member list")))?;
            let address = names.address_of(&entry);
            let (stream, at) = names.connect(&address).await?;
            prepare(&stream)?;
            let name = ServerName::from(at.ip());
            let connector = TlsConnector::from(Arc::new(configs(&shown).map_err(io::Error::other)?.0));
            let handshake = tokio::time::timeout(HANDSHAKE_TIMEOUT, connector.connect(name, stream)).await;
            let stream = handshake.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))?.map_err(explained)?;
            let peer = identify(&directory, stream.get_ref().1.peer_certificates())?;
            if peer != to {
                return Err(refused(format!("{address} answered as {peer}, not as {to}")));
            }
            names.keep(&address, at);
            Ok(connection(peer, stream))
        }
        .boxed()
    }

    fn accept(&self) -> BoxFuture<'_, io::Result<Connection>> {
        async move {
            let accepted = self.accepted.lock().await.recv().await;
            accepted.ok_or_else(|| io::Error::new(io::ErrorKind::NotConnected, "the peer listener stopped"))
        }
        .boxed()
    }

    fn certificates(&self) -> Vec<CertificateEnd> {
        self.certificates.ends()
    }
}

async fn accept_all(listener: TcpListener, shown: Arc<Shown>, directory: Arc<Nodes>, queue: mpsc::Sender<Connection>) {
    let handshakes = Arc::new(Semaphore::new(MAX_HANDSHAKES));
    let mut shares = Shares::new(MAX_HANDSHAKES_PER_ADDRESS);
    let mut tasks = tokio::task::JoinSet::new();
    loop {
        while tasks.try_join_next().is_some() {}
        let Ok(slot) = handshakes.clone().acquire_owned().await else { return };
        let (stream, from) = match listener.accept().await {
            Ok(accepted) => accepted,
            Err(e) => {
                crate::warn!("cannot accept peer connections: {e}");
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        let Some(place) = shares.take(host(from.ip())) else {
            crate::debug!(%from, "closed a peer connection: {MAX_HANDSHAKES_PER_ADDRESS} handshakes from this address are in progress");
            continue;
        };
        let (shown, directory, queue) = (shown.clone(), directory.clone(), queue.clone());
        tasks.spawn(async move {
            let handshake = tokio::time::timeout(HANDSHAKE_TIMEOUT, shake(stream, &shown, &directory)).await;
            drop((slot, place));
            match handshake {
                // Sending fails only if this node is stopping.
                Ok(Ok(connection)) => drop(queue.send(connection).await),
                Ok(Err(e)) => crate::debug!(%from, "refused a peer connection: {e}"),
                Err(_) => crate::debug!(%from, "refused a peer connection: the handshake took too long"),
            }
        });
    }
}

async fn shake(stream: TcpStream, shown: &Arc<Shown>, directory: &Nodes) -> io::Result<Connection> {
    prepare(&stream)?;
    let acceptor = TlsAcceptor::from(Arc::new(configs(shown).map_err(io::Error::other)?.1));
    let stream = acceptor.accept(stream).await?;
    let peer = identify(directory, stream.get_ref().1.peer_certificates())?;
    Ok(connection(peer, stream))
}

/// Returns the node that a peer's certificate names. It fails unless that node belongs to this federation.
fn identify(directory: &Nodes, certificates: Option<&[CertificateDer<'_>]>) -> io::Result<NodeId> {
    let first = certificates.and_then(<[_]>::first).ok_or_else(|| refused("the peer has no certificate"))?;
    let parsed = webpki::EndEntityCert::try_from(first).map_err(|e| refused(format!("bad certificate: {e}")))?;
    let mut names = parsed.valid_uri_names();
    let (Some(name), None) = (names.next(), names.next()) else {
        return Err(refused("the peer's certificate must contain exactly one URI"));
    };
    let node = name.rsplit('/').next().and_then(|node| NodeId::new(node).ok());
    let node = node.filter(|node| directory.may_connect(node));
    let node = node.ok_or_else(|| refused(format!("{name} is not a node of this federation")))?;
    if peer_uri(&directory.configured.genesis.fed_id(), &node) != name {
        return Err(refused(format!("{name} belongs to another federation")));
    }
    Ok(node)
}

/// Adds advice to a handshake error if the certificate has expired or is not valid yet.
fn explained(error: io::Error) -> io::Error {
    use rustls::CertificateError::{Expired, ExpiredContext, NotValidYet, NotValidYetContext};
    let Some(rustls::Error::InvalidCertificate(bad)) = error.get_ref().and_then(|held| held.downcast_ref()) else {
        return error;
    };
    match bad {
        Expired | ExpiredContext { .. } => refused(
            "its certificate has expired (or this machine's clock is wrong); run `tercetd certificates renew` where \
             the cluster was created",
        ),
        NotValidYet | NotValidYetContext { .. } => refused(
            "its certificate is not valid yet; check the clock of this machine and of the machine that issued it",
        ),
        _ => error,
    }
}

fn refused(why: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::PermissionDenied, why.into())
}

fn prepare(stream: &TcpStream) -> io::Result<()> {
    let socket = SockRef::from(stream);
    let keepalive =
        TcpKeepalive::new().with_time(KEEPALIVE_IDLE).with_interval(KEEPALIVE_INTERVAL).with_retries(KEEPALIVE_RETRIES);
    socket.set_tcp_nodelay(true)?;
    socket.set_tcp_keepalive(&keepalive)?;
    socket.set_tcp_user_timeout(Some(USER_TIMEOUT))
}

fn connection<S: AsyncRead + AsyncWrite + Send + 'static>(peer: NodeId, stream: S) -> Connection {
    let codec = LengthDelimitedCodec::builder().max_frame_length(MAX_FRAME_BYTES).new_codec();
    let (read, write) = tokio::io::split(stream);
    Connection {
        peer,
        sink: Box::new(TlsSink(FramedWrite::new(write, codec.clone()))),
        source: Box::new(TlsSource(FramedRead::new(read, codec))),
    }
}

struct TlsSink<S>(FramedWrite<WriteHalf<S>, LengthDelimitedCodec>);
struct TlsSource<S>(FramedRead<ReadHalf<S>, LengthDelimitedCodec>);

impl<S: AsyncRead + AsyncWrite + Send + 'static> FrameSink for TlsSink<S> {
    fn send(&mut self, frame: Bytes) -> BoxFuture<'_, io::Result<()>> {
        self.0.send(frame).boxed()
    }
}

impl<S: AsyncRead + AsyncWrite + Send + 'static> FrameSource for TlsSource<S> {
    fn recv(&mut self) -> BoxFuture<'_, io::Result<Option<Bytes>>> {
        async move {
            match self.0.next().await.transpose() {
                Ok(frame) => Ok(frame.map(bytes::BytesMut::freeze)),
                // A peer that dies sends no TLS `close_notify`. Between two frames nothing is truncated, so this is a
                // normal end.
                Err(e) if e.kind() == io::ErrorKind::UnexpectedEof && self.0.read_buffer().is_empty() => Ok(None),
                Err(e) => Err(e),
            }
        }
        .boxed()
    }
}

/// Builds the TLS configurations. They are built for each connection, with the authorities that are trusted at that
/// moment.
fn configs(shown: &Arc<Shown>) -> anyhow::Result<(ClientConfig, ServerConfig)> {
    let provider = Arc::new(tercet_api::tls::provider());
    let mut roots = RootCertStore::empty();
    shown.authorities().into_iter().try_for_each(|ca| roots.add(ca))?;
    let roots = Arc::new(roots);
    let verifier = Arc::new(NodeVerifier::new(roots.clone(), &provider));
    let client = ClientConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(verifier)
        .with_client_cert_resolver(shown.clone());
    let verifier = WebPkiClientVerifier::builder_with_provider(roots, provider.clone()).build()?;
    let mut server = ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .with_client_cert_verifier(verifier)
        .with_cert_resolver(shown.clone());
    // Session resumption is off, because a resumed session would outlive a replaced certificate.
    server.send_tls13_tickets = 0;
    Ok((client, server))
}

/// Checks that the server's certificate was issued by the peer authority. Peers are identified by node name, not by
/// host name, so `identify` checks the name before any data is sent.
#[derive(Debug)]
pub(super) struct NodeVerifier {
    roots: Arc<RootCertStore>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl NodeVerifier {
    pub(super) fn new(roots: Arc<RootCertStore>, provider: &CryptoProvider) -> Self {
        Self { roots, algorithms: provider.signature_verification_algorithms }
    }
}

impl ServerCertVerifier for NodeVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let parsed = ParsedCertificate::try_from(end_entity)?;
        rustls::client::verify_server_cert_signed_by_trust_anchor(
            &parsed,
            &self.roots,
            intermediates,
            now,
            self.algorithms.all,
        )?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _cert: &CertificateDer<'_>,
        _signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Err(rustls::Error::General("only TLS 1.3 is supported".into()))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, cert, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
