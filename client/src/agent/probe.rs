//! HTTP, HTTPS and TCP health probes of a container. A published port is probed at the device's address, where clients
//! reach it.

use crate::connection::error::Error;
use crate::connection::http;
use reqwest::header::HOST;
use reqwest::redirect::Policy;
use reqwest::tls::TlsInfo;
use rustls::pki_types::{CertificateDer, UnixTime};
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::time::Duration;
use tercet_core::services::HealthCheck;
use tercet_core::time::WallMillis;
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use tokio::time::timeout;

/// The probe timeout. It is longer than the Bronze tier's latency limit, and shorter than one of the time slots in
/// which uptime is measured.
pub const LIMIT: Duration = Duration::from_secs(4);
/// How long a TCP probe waits for the container to accept a direct connection, or for the container engine's port proxy
/// to close a connection because nothing listens behind it.
const BEHIND_PROXY: Duration = Duration::from_millis(300);
/// A service's TLS certificate is reported as expiring during the last sixth of its lifetime, but for at most this many
/// seconds. ACME clients renew when a third is left.
const MAX_WARNING_S: u64 = 14 * 86_400;

pub struct Prober(reqwest::Client);

/// Why a container's health check failed.
#[derive(Debug, PartialEq)]
pub struct Failure {
    pub why: String,
    /// Whether restarting the container could help. An HTTP error status comes from a live process, and often means
    /// that its database is down.
    pub is_fatal: bool,
}

impl Failure {
    pub fn fatal(why: impl Into<String>) -> Self {
        Self { why: why.into(), is_fatal: true }
    }

    pub fn not_ready(why: impl Into<String>) -> Self {
        Self { why: why.into(), is_fatal: false }
    }
}

/// A health check and the address that it probes.
#[derive(Debug, PartialEq)]
pub struct Target {
    pub check: HealthCheck,
    pub at: SocketAddr,
    /// The probed port at the container's own IP address, which bypasses the container engine's port proxy; `None` if
    /// the container has no address.
    pub direct: Option<SocketAddr>,
}

impl Prober {
    pub fn new() -> Result<Self, Error> {
        tercet_api::tls::install_provider();
        Ok(Self(builder().build().map_err(|error| Error::Invalid(error.to_string()))?))
    }

    /// Runs one health check. On success, returns the expiry time of the target's TLS certificate if that time is near.
    /// `host` is the host name that an HTTP or HTTPS check asks for.
    pub async fn check(
        &self,
        Target { check, at, direct }: &Target,
        host: Option<&str>,
    ) -> Result<Option<WallMillis>, Failure> {
        let request = match (check, host) {
            (HealthCheck::Http(probe), _) => self.0.get(format!("http://{at}{}", probe.path)),
            (HealthCheck::Https(probe), Some(host)) if host.parse::<std::net::IpAddr>().is_err() => {
                // Put the host name in the URL, because TLS takes its server name (SNI) from there, and resolve the
                // name to the probed address.
                let client =
                    builder().resolve(host, *at).build().map_err(|error| Failure::not_ready(error.to_string()))?;
                client.get(format!("https://{host}:{}{}", at.port(), probe.path))
            }
            (HealthCheck::Https(probe), _) => self.0.get(format!("https://{at}{}", probe.path)),
            _ => {
                let failed = |why| Failure::fatal(format!("tcp://{at} does not answer: {why}"));
                return connect(*at, *direct).await.map(|()| None).map_err(failed);
            }
        };
        let (client, request) =
            host.into_iter().fold(request, |request, host| request.header(HOST, host)).build_split();
        let request = request.map_err(|error| Failure::not_ready(http::cause(&error)))?;
        let url = request.url().clone();
        match client.execute(request).await {
            Ok(answer) if answer.status().is_success() || answer.status().is_redirection() => {
                let certificate = answer.extensions().get::<TlsInfo>().and_then(TlsInfo::peer_certificate);
                Ok(certificate.and_then(|certificate| expires_soon(certificate, crate::base::clock::now())))
            }
            Ok(answer) => Err(Failure::not_ready(format!("{url} answers {}", answer.status()))),
            Err(error) => Err(Failure::fatal(format!("{url} does not answer: {}", http::cause(&error)))),
        }
    }
}

fn builder() -> reqwest::ClientBuilder {
    // Redirects are not followed, so that a container cannot send the agent to another address.
    let client = reqwest::Client::builder().tls_certs_only([]).no_proxy().redirect(Policy::none()).timeout(LIMIT);
    // TLS certificates are not verified: a probe sends nothing secret, and a service's certificate does not name the
    // address that is probed. Each probe opens its own connection, because an open connection can outlive the listener.
    client.tls_danger_accept_invalid_certs(true).tls_info(true).http1_only().pool_max_idle_per_host(0)
}

/// Returns a TLS certificate's expiry time if that time is near. The webpki crate checks the validity period first, so
/// its errors for verifying at the earliest and the latest possible time reveal both ends of that period.
fn expires_soon(certificate: &[u8], now: WallMillis) -> Option<WallMillis> {
    let certificate = CertificateDer::from(certificate);
    let parsed = webpki::EndEntityCert::try_from(&certificate).ok()?;
    let [start, end] = [0, u64::MAX].map(|seconds| {
        let time = UnixTime::since_unix_epoch(Duration::from_secs(seconds));
        match parsed.verify_for_usage(&[], &[], &[], time, webpki::KeyUsage::server_auth(), None, None) {
            Err(webpki::Error::CertNotValidYet { not_before, .. }) => not_before.as_secs(),
            Err(webpki::Error::CertExpired { not_after, .. }) => not_after.as_secs(),
            _ => seconds,
        }
    });
    let warning = MAX_WARNING_S.min(end.saturating_sub(start) / 6);
    (now.0 / 1_000 + warning >= end).then(|| WallMillis(end * 1_000))
}

/// Runs a TCP health check. The container engine's port proxy accepts a connection even if nothing listens in the
/// container, so the container has to accept one too.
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
        // The containers of a rootless container engine cannot be reached directly, so check instead that the engine's
        // port proxy keeps the connection open.
        _ => stays_open(&mut stream).await,
    };
    if listens { Ok(()) } else { Err("nothing listens on that port in the container".into()) }
}

/// Whether the other end of a TCP connection sends data or keeps the connection open. The container engine's port proxy
/// closes the connection if nothing listens in the container.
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
                assert!(String::from_utf8_lossy(&request[..read]).contains("host: shop.example\r\n"));
                let answer = format!("HTTP/1.1 {status}\r\ncontent-length: 0\r\nconnection: close\r\n\r\n");
                stream.write_all(answer.as_bytes()).await.unwrap();
            }
        });
        let target = Target { check: "http://:8080/health".to_owned().try_into().unwrap(), at, direct: None };
        let prober = Prober::new().unwrap();
        let ask = || prober.check(&target, Some("shop.example"));
        assert_eq!([ask().await, ask().await], [Ok(None), Ok(None)]);
        let [busy, gone] = [ask().await.unwrap_err(), ask().await.unwrap_err()];
        assert!(busy.why.contains("answers 503") && !busy.is_fatal);
        assert!(gone.why.contains("does not answer") && gone.is_fatal);
    }

    #[test]
    fn a_certificate_is_reported_for_its_last_two_weeks_or_its_last_sixth() {
        let day = |day: u64| {
            WallMillis::from_rfc3339("2027-01-01T00:00:00Z").map(|first| WallMillis(first.0 + day * 86_400_000))
        };
        for (end, days, first_warning) in [((4, 1), 90, 76), ((1, 7), 6, 5)] {
            let mut params = rcgen::CertificateParams::new(["shop.example".to_owned()]).unwrap();
            (params.not_before, params.not_after) =
                (rcgen::date_time_ymd(2027, 1, 1), rcgen::date_time_ymd(2027, end.0, end.1));
            let certificate = params.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap();
            let seen =
                [first_warning - 1, first_warning, 200].map(|now| expires_soon(certificate.der(), day(now).unwrap()));
            assert_eq!(seen, [None, day(days), day(days)]);
        }
    }

    #[tokio::test]
    async fn an_https_probe_accepts_any_certificate_and_judges_the_status() {
        let issued = rcgen::generate_simple_self_signed(["shop.example".to_owned()]).unwrap();
        let key = rustls::pki_types::PrivateKeyDer::Pkcs8(issued.signing_key.serialize_der().into());
        let config = rustls::ServerConfig::builder_with_provider(tercet_api::tls::provider().into())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth();
        let config = config.with_single_cert(vec![issued.cert.der().clone()], key).unwrap();
        let acceptor = tokio_rustls::TlsAcceptor::from(std::sync::Arc::new(config));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let at = listener.local_addr().unwrap();
        tokio::spawn(async move {
            for (status, name) in [("200 OK", None), ("500 Internal Server Error", Some("shop.example"))] {
                let mut stream = acceptor.accept(listener.accept().await.unwrap().0).await.unwrap();
                assert_eq!(stream.get_ref().1.server_name(), name);
                assert!(stream.read(&mut [0; 1024]).await.unwrap() > 0);
                stream.write_all(format!("HTTP/1.1 {status}\r\ncontent-length: 0\r\n\r\n").as_bytes()).await.unwrap();
                stream.shutdown().await.unwrap();
            }
        });
        let target = Target { check: "https://:8443/health".to_owned().try_into().unwrap(), at, direct: None };
        let prober = Prober::new().unwrap();
        assert_eq!(prober.check(&target, None).await, Ok(None));
        assert!(prober.check(&target, Some("shop.example")).await.unwrap_err().why.contains("/health answers 500"));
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
