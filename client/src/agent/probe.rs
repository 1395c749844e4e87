//! HTTP, HTTPS and TCP health probes of a container. A port that is published is probed there, as visitors reach it.

use crate::error::Error;
use crate::http;
use reqwest::redirect::Policy;
use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use tercet_core::services::{HealthCheck, Probe};
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use tokio::time::timeout;

/// An answer that takes longer is none. It is more than Bronze allows, and less than a slot of uptime.
const LIMIT: Duration = Duration::from_secs(4);
/// How long the engine's proxy may take to find that nothing listens behind it, and a container to accept a connection.
const BEHIND_PROXY: Duration = Duration::from_millis(300);

pub struct Prober(reqwest::Client);

/// One check, and where it goes.
#[derive(Debug, PartialEq)]
pub struct Target {
    pub check: HealthCheck,
    pub at: SocketAddr,
    /// The same port on the container's own address, if it has one.
    pub direct: Option<SocketAddr>,
}

impl Prober {
    pub fn new() -> Result<Self, Error> {
        http::install_provider();
        // What a container answers leads nowhere else.
        let client = reqwest::Client::builder().tls_certs_only([]).no_proxy().redirect(Policy::none()).timeout(LIMIT);
        // A probe sends nothing secret, and a service's certificate does not name the address that is probed. Each probe opens its
        // own connection, because an open one can outlive the listener.
        let client = client.tls_danger_accept_invalid_certs(true).pool_max_idle_per_host(0);
        Ok(Self(client.build().map_err(|error| Error::Invalid(error.to_string()))?))
    }

    /// What is wrong, if anything.
    pub async fn check(&self, Target { check, at, direct }: &Target) -> Result<(), String> {
        match check {
            HealthCheck::Http(probe) => self.ask(at.ip(), &Probe { port: at.port(), path: probe.path.clone() }).await,
            HealthCheck::Https(probe) => self.get(format!("https://{at}{}", probe.path)).await,
            _ => connect(*at, *direct).await.map_err(|why| format!("tcp://{at} does not answer: {why}")),
        }
    }

    async fn ask(&self, host: IpAddr, probe: &Probe) -> Result<(), String> {
        self.get(format!("http://{}{}", SocketAddr::new(host, probe.port), probe.path)).await
    }

    async fn get(&self, url: String) -> Result<(), String> {
        match self.0.get(&url).send().await {
            Ok(answer) if answer.status().is_success() || answer.status().is_redirection() => Ok(()),
            Ok(answer) => Err(format!("{url} answers {}", answer.status())),
            Err(error) => Err(format!("{url} does not answer: {}", http::cause(&error))),
        }
    }
}

/// The engine's proxy accepts a connection even if nothing listens in the container, so the container has to accept one too.
async fn connect(at: SocketAddr, direct: Option<SocketAddr>) -> Result<(), String> {
    let connected = timeout(LIMIT, TcpStream::connect(at)).await.map_err(|_| "timed out")?;
    let mut stream = connected.map_err(|error| error.to_string())?;
    if direct == Some(at) {
        return Ok(());
    }
    let inside = match direct {
        Some(direct) => timeout(BEHIND_PROXY, TcpStream::connect(direct)).await.ok(),
        None => None,
    };
    let listens = match inside {
        Some(Ok(_)) => true,
        Some(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => false,
        // The containers of a rootless engine cannot be reached from its machine.
        _ => stays_open(&mut stream).await,
    };
    if listens { Ok(()) } else { Err("nothing listens on that port in the container".into()) }
}

/// Whether the other side sends something or waits, where a proxy without a backend would close the connection.
async fn stays_open(stream: &mut TcpStream) -> bool {
    !matches!(timeout(BEHIND_PROXY, stream.read(&mut [0])).await, Ok(Ok(0) | Err(_)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    #[tokio::test]
    async fn only_an_answer_without_an_error_says_that_all_is_well() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let at = listener.local_addr().unwrap();
        tokio::spawn(async move {
            for status in ["204 No Content", "302 Found", "503 Service Unavailable"] {
                let (mut stream, _) = listener.accept().await.unwrap();
                let mut request = [0; 1024];
                let read = stream.read(&mut request).await.unwrap();
                assert!(request[..read].starts_with(b"GET /health HTTP/1.1"));
                let answer = format!("HTTP/1.1 {status}\r\ncontent-length: 0\r\nconnection: close\r\n\r\n");
                stream.write_all(answer.as_bytes()).await.unwrap();
            }
        });
        let probe = Probe::try_from(format!("http://:{}/health", at.port())).unwrap();
        let prober = Prober::new().unwrap();
        assert_eq!(prober.ask(at.ip(), &probe).await, Ok(()));
        assert_eq!(prober.ask(at.ip(), &probe).await, Ok(()));
        assert!(prober.ask(at.ip(), &probe).await.unwrap_err().contains("answers 503"));
        assert!(prober.ask(at.ip(), &probe).await.unwrap_err().contains("does not answer"));
    }

    #[tokio::test]
    async fn an_https_probe_accepts_any_certificate_and_judges_the_status() {
        http::install_provider();
        let issued = rcgen::generate_simple_self_signed(["shop.example".to_owned()]).unwrap();
        let key = rustls::pki_types::PrivateKeyDer::Pkcs8(issued.signing_key.serialize_der().into());
        let config = rustls::ServerConfig::builder().with_no_client_auth();
        let config = config.with_single_cert(vec![issued.cert.der().clone()], key).unwrap();
        let acceptor = tokio_rustls::TlsAcceptor::from(std::sync::Arc::new(config));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let at = listener.local_addr().unwrap();
        tokio::spawn(async move {
            for status in ["200 OK", "500 Internal Server Error"] {
                let mut stream = acceptor.accept(listener.accept().await.unwrap().0).await.unwrap();
                assert!(stream.read(&mut [0; 1024]).await.unwrap() > 0);
                stream.write_all(format!("HTTP/1.1 {status}\r\ncontent-length: 0\r\n\r\n").as_bytes()).await.unwrap();
                stream.shutdown().await.unwrap();
            }
        });
        let target = Target { check: "https://:8443/health".to_owned().try_into().unwrap(), at, direct: None };
        let prober = Prober::new().unwrap();
        assert_eq!(prober.check(&target).await, Ok(()));
        assert!(prober.check(&target).await.unwrap_err().contains("/health answers 500"));
    }

    #[tokio::test]
    async fn a_proxy_without_a_backend_fails_a_tcp_probe() {
        let listen = async || TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (proxy, server) = (listen().await, listen().await);
        let (closing, listening) = (proxy.local_addr().unwrap(), server.local_addr().unwrap());
        // Bound, so that no other test gets the port, but not listening.
        let unused = tokio::net::TcpSocket::new_v4().unwrap();
        unused.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let refusing = unused.local_addr().unwrap();
        tokio::spawn(async move { while proxy.accept().await.is_ok() {} });
        for (at, direct, passes) in [
            (listening, Some(refusing), false),
            (closing, None, false),
            (refusing, Some(listening), false),
            (closing, Some(listening), true),
            (listening, None, true),
        ] {
            assert_eq!(connect(at, direct).await.is_ok(), passes, "{at} before {direct:?}");
        }
    }
}
