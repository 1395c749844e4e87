use super::tls::{NodeVerifier, TlsNetwork};
use crate::config::{Address, CloudEntry, Directory, NodeEntry};
use crate::env::{Connection, Os, PeerNetwork};
use crate::keys::{Authority, Certificates, Pair, Plane, TlsIdentity, make_signing_key};
use bytes::Bytes;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::Arc;
use std::time::Duration;
use tercet_core::genesis::{Genesis, Voter};
use tercet_core::ids::{CloudId, FedId, NodeId};
use tokio::net::TcpListener;

fn node(name: &str) -> NodeId {
    NodeId::new(name).expect("a valid name")
}

fn genesis() -> Genesis {
    let voter = |cloud: &str| Voter {
        cloud: CloudId::new(cloud).expect("a valid name"),
        weight: 1,
        root_key: make_signing_key(&Os).public(),
    };
    Genesis { voters: ["aws", "azure", "gcp"].map(voter).to_vec(), quorum: 2, nonce: [7; 32] }
}

fn identity(ca: &Authority, pair: &Pair) -> TlsIdentity {
    TlsIdentity {
        ca: CertificateDer::from_pem_slice(ca.pair.cert_pem.as_bytes()).expect("a certificate"),
        cert: CertificateDer::from_pem_slice(pair.cert_pem.as_bytes()).expect("a certificate"),
        key: PrivateKeyDer::from_pem_slice(pair.key_pem.as_bytes()).expect("a key"),
    }
}

fn start(directory: Arc<Directory>, identity: &TlsIdentity, listener: TcpListener) -> TlsNetwork {
    let certificates = Certificates::new(identity, identity).expect("its own key");
    TlsNetwork::start(directory, certificates, listener).expect("starts")
}

/// Two nodes on real sockets, one peer authority, and the federation's id.
struct Pairing {
    directory: Arc<Directory>,
    ca: Authority,
    fed: FedId,
    server: TlsNetwork,
    spare: Option<TcpListener>,
}

impl Pairing {
    async fn new() -> Self {
        let genesis = genesis();
        let fed = genesis.fed_id();
        let ca = Authority::make(Plane::Peer, &fed).expect("an authority");
        let listeners = [free_port().await, free_port().await];
        let entry = |cloud: &str, listener: &TcpListener| {
            let at: Address = listener.local_addr().expect("bound").into();
            let nodes = vec![NodeEntry { node: node(&format!("{cloud}-1")), peer_addr: at.clone(), client_addr: at }];
            CloudEntry { cloud: CloudId::new(cloud).expect("a valid name"), region: "local".into(), nodes }
        };
        let clouds = vec![entry("aws", &listeners[0]), entry("gcp", &listeners[1])];
        let directory = Arc::new(Directory { genesis, openings: vec![], clouds });
        let [server, spare] = listeners;
        let pair = ca.certify_peer(&fed, &node("aws-1")).expect("a certificate");
        let server = start(directory.clone(), &identity(&ca, &pair), server);
        Self { directory, ca, fed, server, spare: Some(spare) }
    }

    fn client(&mut self, identity: &TlsIdentity) -> TlsNetwork {
        let listener = self.spare.take().expect("one client a test");
        start(self.directory.clone(), identity, listener)
    }

    fn certify(&self, name: &str) -> TlsIdentity {
        identity(&self.ca, &self.ca.certify_peer(&self.fed, &node(name)).expect("a certificate"))
    }
}

/// Where aws-1 listens.
fn address_of(pairing: &Pairing) -> SocketAddr {
    let mut found = pairing.directory.clouds[0].nodes[0].peer_addr.to_socket_addrs().expect("no name");
    found.next().expect("an address")
}

async fn free_port() -> TcpListener {
    TcpListener::bind("127.0.0.1:0").await.expect("loopback has a free port")
}

/// Whether a frame sent by the dialler comes back. With TLS 1.3 a refusal of the client's
/// certificate shows only at its first read.
async fn reaches(client: &TlsNetwork, to: &str, server: &TlsNetwork) -> bool {
    let serve = async {
        let mut accepted = server.accept().await.expect("the listener runs");
        while let Ok(Some(frame)) = accepted.source.recv().await {
            if accepted.sink.send(frame).await.is_err() {
                break;
            }
        }
        std::future::pending::<bool>().await
    };
    let dial = async {
        let Ok(Connection { mut sink, mut source, .. }) = client.dial(node(to)).await else { return false };
        let sent = sink.send(Bytes::from_static(b"hello")).await.is_ok();
        sent && matches!(source.recv().await, Ok(Some(frame)) if frame == "hello")
    };
    tokio::select! { reached = dial => reached, reached = serve => reached }
}

#[tokio::test]
async fn nodes_of_one_federation_reach_each_other() {
    let mut pairing = Pairing::new().await;
    let identity = pairing.certify("gcp-1");
    let client = pairing.client(&identity);
    assert!(reaches(&client, "aws-1", &pairing.server).await);
}

#[tokio::test]
async fn silent_connections_of_one_address_hold_up_no_other() {
    let mut pairing = Pairing::new().await;
    let address = address_of(&pairing);
    let mut silent = Vec::new();
    for _ in 0..100 {
        let socket = tokio::net::TcpSocket::new_v4().expect("a socket");
        socket.bind("127.0.0.9:0".parse().expect("an address")).expect("loopback has it");
        silent.push(socket.connect(address).await.expect("listens"));
    }
    let identity = pairing.certify("gcp-1");
    let client = pairing.client(&identity);
    // Less than a handshake may take.
    let reached = tokio::time::timeout(Duration::from_secs(4), reaches(&client, "aws-1", &pairing.server));
    assert_eq!(reached.await, Ok(true));
}

#[tokio::test]
async fn a_certificate_of_another_authority_is_refused() {
    let mut pairing = Pairing::new().await;
    let other = Authority::make(Plane::Peer, &pairing.fed).expect("an authority");
    let pair = other.certify_peer(&pairing.fed, &node("gcp-1")).expect("a certificate");
    // It believes the right authority, so that only the server can refuse.
    let client = pairing.client(&TlsIdentity { ca: pairing.certify("gcp-1").ca, ..identity(&other, &pair) });
    assert!(!reaches(&client, "aws-1", &pairing.server).await);
}

#[tokio::test]
async fn a_server_of_another_authority_is_refused() {
    let mut pairing = Pairing::new().await;
    let other = Authority::make(Plane::Peer, &pairing.fed).expect("an authority");
    let trusts_other = TlsIdentity { ca: identity(&other, &other.pair).ca, ..pairing.certify("gcp-1") };
    let client = pairing.client(&trusts_other);
    assert!(client.dial(node("aws-1")).await.is_err());
}

#[tokio::test]
async fn a_client_without_a_certificate_is_refused() {
    let pairing = Pairing::new().await;
    let mut roots = rustls::RootCertStore::empty();
    roots.add(pairing.certify("gcp-1").ca).expect("a certificate");
    let provider = Arc::new(tercet_api::tls::provider());
    let verifier = NodeVerifier::new(Arc::new(roots), &provider);
    let config = rustls::ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])
        .expect("TLS 1.3")
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_no_client_auth();
    let address = address_of(&pairing);
    let stream = tokio::net::TcpStream::connect(address).await.expect("listens");
    let connector = tokio_rustls::TlsConnector::from(Arc::new(config));
    let mut stream = connector.connect(address.ip().into(), stream).await.expect("the client's side is done first");
    let refusal = tokio::io::AsyncReadExt::read(&mut stream, &mut [0; 1]).await.expect_err("refused");
    assert!(refusal.to_string().contains("CertificateRequired"), "{refusal}");
}

#[tokio::test]
async fn a_node_that_answers_for_another_is_refused() {
    let mut pairing = Pairing::new().await;
    let identity = pairing.certify("gcp-1");
    let client = pairing.client(&identity);
    // The directory now says that azure-1 lives where aws-1 answers.
    let mut directory = (*pairing.directory).clone();
    directory.clouds[0].nodes[0].node = node("azure-1");
    let listener = free_port().await;
    drop(client);
    let client = start(Arc::new(directory), &identity, listener);
    assert!(client.dial(node("azure-1")).await.is_err());
}

#[tokio::test]
async fn a_node_outside_the_directory_is_refused() {
    let mut pairing = Pairing::new().await;
    let identity = pairing.certify("gcp-9");
    let client = pairing.client(&identity);
    assert!(!reaches(&client, "aws-1", &pairing.server).await);
    assert!(client.dial(node("gcp-9")).await.is_err());
}

#[tokio::test]
async fn a_node_of_another_federation_is_refused_even_with_the_same_authority() {
    let mut pairing = Pairing::new().await;
    let pair = pairing.ca.certify_peer(&FedId([9; 32]), &node("gcp-1")).expect("a certificate");
    let identity = identity(&pairing.ca, &pair);
    let client = pairing.client(&identity);
    assert!(!reaches(&client, "aws-1", &pairing.server).await);
}

#[tokio::test]
async fn a_new_certificate_is_shown_without_a_restart() {
    let pairing = Pairing::new().await;
    // A node whose certificate names another one is refused, until it has its own.
    let wrong = pairing.certify("azure-9");
    let certificates = Certificates::new(&wrong, &wrong).expect("its own key");
    let client = TlsNetwork::start(pairing.directory.clone(), certificates.clone(), free_port().await).expect("starts");
    assert!(!reaches(&client, "aws-1", &pairing.server).await);
    assert!(certificates.peer.replace(&pairing.certify("gcp-1")).expect("of the same authority"));
    assert!(reaches(&client, "aws-1", &pairing.server).await);
}

#[tokio::test]
async fn a_node_that_moved_is_reached_where_the_changed_file_says() {
    let pairing = Pairing::new().await;
    let mut old = (*pairing.directory).clone();
    // Nobody listens on the first port.
    old.clouds[0].nodes[0].peer_addr = "127.0.0.1:1".parse().expect("an address");
    let client = start(Arc::new(old), &pairing.certify("gcp-1"), free_port().await);
    assert!(!reaches(&client, "aws-1", &pairing.server).await);
    assert_eq!(client.move_nodes(&pairing.directory.clouds), [node("aws-1")]);
    assert!(client.move_nodes(&pairing.directory.clouds).is_empty());
    assert!(reaches(&client, "aws-1", &pairing.server).await);
}

#[tokio::test]
async fn a_node_is_reached_by_its_name() {
    let pairing = Pairing::new().await;
    let mut directory = (*pairing.directory).clone();
    let port = address_of(&pairing).port();
    directory.clouds[0].nodes[0].peer_addr = format!("localhost:{port}").parse().expect("an address");
    let client = start(Arc::new(directory), &pairing.certify("gcp-1"), free_port().await);
    assert!(reaches(&client, "aws-1", &pairing.server).await);
}
