//! The server on a real socket, with TLS.

use super::fixture::{Clouds, TOKEN};
use rustls::pki_types::{PrivateKeyDer, ServerName};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tercetd_host::config::ApiSection;
use tercetd_http::internal::serve_few;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

const PATIENCE: Duration = Duration::from_secs(30);
/// Connections that the server takes, and those of one address.
const PLACES: usize = 8;
const SHARE: usize = 2;

struct Server {
    addr: SocketAddr,
    connector: TlsConnector,
    stop: oneshot::Sender<()>,
    task: JoinHandle<std::io::Result<()>>,
    _clouds: Clouds,
}

impl Server {
    async fn start() -> Self {
        Self::start_with(ApiSection::default()).await
    }

    async fn start_with(settings: ApiSection) -> Self {
        let clouds = Clouds::one().await;
        let issued = rcgen::generate_simple_self_signed(vec!["127.0.0.1".into()]).unwrap();
        let provider = Arc::new(tercet_api::tls::provider());
        let key = PrivateKeyDer::try_from(issued.signing_key.serialize_der()).unwrap();
        let tls = rustls::ServerConfig::builder_with_provider(provider.clone())
            .with_protocol_versions(&[&rustls::version::TLS13])
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(vec![issued.cert.der().clone()], key)
            .unwrap();
        let mut roots = rustls::RootCertStore::empty();
        roots.add(issued.cert.der().clone()).unwrap();
        let client = rustls::ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(roots)
            .with_no_client_auth();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addr = listener.local_addr().unwrap();
        let (stop, stopped) = oneshot::channel::<()>();
        let (_, routers) = watch::channel(clouds.nodes["gcp-1"].router.clone());
        let task = tokio::spawn(serve_few(PLACES, settings, listener, Arc::new(tls), routers, async {
            let _ = stopped.await;
        }));
        Self { addr, connector: TlsConnector::from(Arc::new(client)), stop, task, _clouds: clouds }
    }

    async fn connect(&self) -> TlsStream<TcpStream> {
        self.connect_from(1).await
    }

    /// From 127.0.0.`host`.
    async fn connect_from(&self, host: u8) -> TlsStream<TcpStream> {
        let stream = self.dial_from(host).await;
        self.connector.connect(ServerName::try_from("127.0.0.1").unwrap(), stream).await.unwrap()
    }

    async fn dial_from(&self, host: u8) -> TcpStream {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind((std::net::Ipv4Addr::new(127, 0, 0, host), 0).into()).unwrap();
        socket.connect(self.addr).await.unwrap()
    }
}

async fn read_until(stream: &mut TlsStream<TcpStream>, wanted: &str) -> String {
    let mut text = String::new();
    let mut buffer = [0; 4096];
    while !text.contains(wanted) {
        let read = timeout(PATIENCE, stream.read(&mut buffer)).await.expect("an answer in time").unwrap();
        assert!(read > 0, "closed after {text:?}");
        text.push_str(std::str::from_utf8(&buffer[..read]).unwrap());
    }
    text
}

#[tokio::test]
async fn it_answers_over_tls_and_ends_watch_streams_when_it_stops() {
    let server = Server::start().await;
    let mut plain = server.connect().await;
    plain.write_all(b"GET /livez HTTP/1.1\r\nhost: x\r\n\r\n").await.unwrap();
    assert!(read_until(&mut plain, "{\"status\":\"ok\"}").await.starts_with("HTTP/1.1 200 OK\r\n"));
    let mut watch = server.connect().await;
    let request = format!("GET /v1/watch HTTP/1.1\r\nhost: x\r\nauthorization: Bearer {TOKEN}\r\n\r\n");
    watch.write_all(request.as_bytes()).await.unwrap();
    read_until(&mut watch, "\r\n\r\n").await;
    server.stop.send(()).unwrap();
    timeout(PATIENCE, server.task).await.expect("it stops in time").unwrap().unwrap();
    let mut rest = Vec::new();
    // The stream ends, orderly or not; it does not hang.
    let _ = timeout(PATIENCE, watch.read_to_end(&mut rest)).await.expect("the watch stream ends");
}

#[tokio::test]
async fn a_client_without_tls_is_disconnected_and_others_go_on() {
    let server = Server::start().await;
    let mut plain = TcpStream::connect(server.addr).await.unwrap();
    plain.write_all(b"GET /livez HTTP/1.1\r\nhost: x\r\n\r\n").await.unwrap();
    let mut answer = Vec::new();
    let _ = timeout(PATIENCE, plain.read_to_end(&mut answer)).await.expect("it is disconnected");
    assert!(!String::from_utf8_lossy(&answer).contains("HTTP/1.1 200"));
    let mut stream = server.connect().await;
    stream.write_all(b"GET /livez HTTP/1.1\r\nhost: x\r\n\r\n").await.unwrap();
    read_until(&mut stream, "\"ok\"").await;
}

async fn ask(stream: &mut TlsStream<TcpStream>, path: &str) {
    let request = format!("GET {path} HTTP/1.1\r\nhost: x\r\nauthorization: Bearer {TOKEN}\r\n\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
}

async fn is_closed(stream: &mut TcpStream) {
    let end = timeout(PATIENCE, stream.read(&mut [0; 1])).await.expect("it is closed in time");
    assert!(matches!(end, Ok(0) | Err(_)), "{end:?}");
}

#[tokio::test]
async fn idle_connections_without_a_token_make_room_for_others() {
    let server = Server::start().await;
    let mut known = server.connect_from(2).await;
    ask(&mut known, "/v1/status").await;
    read_until(&mut known, "gcp-1").await;
    let mut idle = Vec::new();
    for place in 1..PLACES {
        idle.push(server.dial_from(3 + (place / SHARE) as u8).await);
    }
    let mut other = server.connect_from(9).await;
    ask(&mut other, "/livez").await;
    read_until(&mut other, "\"ok\"").await;
    is_closed(&mut idle[0]).await;
    ask(&mut known, "/livez").await;
    read_until(&mut known, "\"ok\"").await;
}

#[tokio::test]
async fn a_setting_gives_one_address_more_connections() {
    let server = Server::start_with(toml::from_str("connections_per_address = 5").unwrap()).await;
    let mut used = Vec::new();
    for _ in 0..5 {
        let mut stream = server.connect_from(9).await;
        ask(&mut stream, "/v1/status").await;
        read_until(&mut stream, "gcp-1").await;
        used.push(stream);
    }
    let mut refused = server.connect_from(9).await;
    ask(&mut refused, "/v1/status").await;
    assert!(read_until(&mut refused, "connections_per_address").await.contains("127.0.0.9 holds 5 connections"));
}

#[tokio::test]
async fn an_address_with_too_many_connections_loses_idle_ones_and_is_told_its_limit() {
    let server = Server::start().await;
    let mut idle = server.dial_from(9).await;
    let mut used = Vec::new();
    for _ in 0..SHARE {
        let mut stream = server.connect_from(9).await;
        ask(&mut stream, "/v1/status").await;
        read_until(&mut stream, "gcp-1").await;
        used.push(stream);
    }
    is_closed(&mut idle).await;
    let mut refused = server.connect_from(9).await;
    ask(&mut refused, "/v1/status").await;
    let answer = read_until(&mut refused, "limit for one address").await;
    assert!(answer.starts_with("HTTP/1.1 429") && answer.contains("127.0.0.9 holds 2 connections"), "{answer}");
    let mut other = server.connect_from(8).await;
    ask(&mut other, "/livez").await;
    read_until(&mut other, "\"ok\"").await;
}

#[tokio::test]
async fn a_head_that_is_too_long_or_no_http_is_refused_with_a_problem() {
    let server = Server::start().await;
    let long = |bytes: usize| "x".repeat(bytes);
    for (host, (head, status, code)) in (2..).zip([
        (format!("GET /{} HTTP/1.1\r\nhost: x\r\n\r\n", long(20 << 10)), 414, "uri_too_long"),
        (format!("GET / HTTP/1.1\r\nhost: x\r\na: {}\r\n\r\n", long(70 << 10)), 431, "headers_too_large"),
        (format!("GET / HTTP/1.1\r\nhost: x\r\n{}\r\n", "a: b\r\n".repeat(101)), 431, "headers_too_large"),
        ("nonsense\r\n\r\n".to_owned(), 400, "invalid_request"),
    ]) {
        let mut stream = server.connect_from(host).await;
        let _ = stream.write_all(head.as_bytes()).await;
        let answer = read_until(&mut stream, "\"outcome\"").await;
        assert!(answer.starts_with(&format!("HTTP/1.1 {status} ")), "{answer}");
        assert!(answer.contains("application/problem+json") && answer.contains(code), "{answer}");
    }
}
