//! Protects a local HTTP server from web pages. Any page can make a browser send requests to a loopback address, either directly or
//! through a DNS name that it rebinds. The `Origin` header reveals the first, and the `Host` header the second.

mod connections;

pub use connections::{Callers, HttpService, admit, serve, serve_until};

use std::net::{Ipv4Addr, SocketAddr};
use subtle::ConstantTimeEq;

/// The names under which a local server may be addressed.
#[derive(Debug, Clone)]
pub struct Guard {
    /// The allowed origins, each as a scheme and a lower-case `HOST` or `HOST:PORT`.
    origins: Vec<(&'static str, String)>,
}

/// Why a request is not served. The status is 403.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Refusal {
    #[error(
        "the Host header does not name this server; use the address that it printed, and in a tunnel the same port"
    )]
    Host,
    #[error("requests from pages of another origin are refused")]
    Origin,
}

impl Guard {
    /// Accepts the bound address, and the usual names of loopback with its port.
    pub fn new(bound: SocketAddr) -> Self {
        let port = bound.port();
        let hosts = ["127.0.0.1", "localhost", "[::1]"].map(|host| format!("{host}:{port}"));
        let hosts = hosts.into_iter().chain([bound.to_string()]);
        Self { origins: hosts.map(|host| ("http", normalized("http", &host))).collect() }
    }

    /// Also accepts the origin of this URL, such as that of a reverse proxy. Its path is ignored.
    pub fn with_origin(mut self, url: &str) -> Result<Self, String> {
        let wrong = || format!("{url:?} is not a URL such as https://ops.example/tercet/");
        let (scheme, rest) = url.split_once("://").ok_or_else(wrong)?;
        let scheme = ["http", "https"].into_iter().find(|it| it.eq_ignore_ascii_case(scheme)).ok_or_else(wrong)?;
        let host = rest.split('/').next().unwrap_or_default();
        if host.is_empty() || !host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._:[]".contains(&byte)) {
            return Err(wrong());
        }
        self.origins.push((scheme, normalized(scheme, host)));
        Ok(self)
    }

    /// Checks a request's `Host` and `Origin` headers. A request without `Origin` passes, because programs and
    /// same-origin navigations send none.
    pub fn check(&self, host: Option<&str>, origin: Option<&str>) -> Result<(), Refusal> {
        let host = host.ok_or(Refusal::Host)?;
        if !self.origins.iter().any(|(scheme, known)| normalized(scheme, host) == *known) {
            return Err(Refusal::Host);
        }
        let is_ours = |origin: &str| self.origins.iter().any(|(scheme, host)| origin == format!("{scheme}://{host}"));
        if origin.is_none_or(is_ours) { Ok(()) } else { Err(Refusal::Origin) }
    }
}

/// Writes a host as browsers do: in lower case and without the scheme's default port.
fn normalized(scheme: &str, host: &str) -> String {
    host.strip_suffix(if scheme == "https" { ":443" } else { ":80" }).unwrap_or(host).to_ascii_lowercase()
}

/// Generates a token: 32 random bytes in hexadecimal.
pub fn token() -> String {
    hex::encode(crate::random::<32>())
}

/// Compares two secrets in constant time.
pub fn same(a: &str, b: &str) -> bool {
    a.as_bytes().ct_eq(b.as_bytes()).into()
}

/// Reads `PORT`, `:PORT`, `localhost:PORT` or `ADDRESS:PORT`, and refuses an address that is not loopback.
pub fn parse_listen(text: &str) -> Result<SocketAddr, String> {
    let lower = text.trim().to_ascii_lowercase();
    let port = lower.strip_prefix("localhost:").or(lower.strip_prefix(':')).unwrap_or(&lower);
    let address = port.parse::<u16>().map(|port| (Ipv4Addr::LOCALHOST, port).into()).or_else(|_| lower.parse());
    let address: SocketAddr =
        address.map_err(|_| "give a port, or an address and a port such as 127.0.0.1:8080".to_owned())?;
    if !address.ip().is_loopback() {
        return Err(format!("{} is not a loopback address; use 127.0.0.1:{}", address.ip(), address.port()));
    }
    Ok(address)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn guard() -> Guard {
        Guard::new("127.0.0.1:8080".parse().unwrap())
    }

    #[test]
    fn only_names_of_this_server_are_accepted_as_host() {
        for host in ["127.0.0.1:8080", "LOCALHOST:8080", "[::1]:8080"] {
            assert_eq!(guard().check(Some(host), None), Ok(()), "{host}");
        }
        for host in [None, Some("rebound.example:8080"), Some("127.0.0.1"), Some("localhost:8080.example")] {
            assert_eq!(guard().check(host, None), Err(Refusal::Host), "{host:?}");
        }
    }

    #[test]
    fn another_port_is_another_origin() {
        let check = |origin| guard().check(Some("127.0.0.1:8080"), Some(origin));
        assert_eq!(check("http://127.0.0.1:8080"), Ok(()));
        for origin in ["http://127.0.0.1:8081", "https://127.0.0.1:8080", "null", ""] {
            assert_eq!(check(origin), Err(Refusal::Origin), "{origin}");
        }
    }

    #[test]
    fn a_reverse_proxy_is_accepted_once_it_is_named() {
        let guard = guard().with_origin("HTTPS://Ops.example:443/tercet/").unwrap();
        assert_eq!(guard.check(Some("ops.example"), Some("https://ops.example")), Ok(()));
        assert_eq!(guard.check(Some("ops.example:443"), Some("http://ops.example")), Err(Refusal::Origin));
        assert!(
            ["ops.example", "ftp://a", "https://", "https://a@b"]
                .iter()
                .all(|url| guard.clone().with_origin(url).is_err())
        );
    }

    #[test]
    fn only_loopback_addresses_are_listened_on() {
        for text in ["8080", ":8080", "Localhost:8080", " 127.0.0.1:8080"] {
            assert_eq!(parse_listen(text).unwrap().to_string(), "127.0.0.1:8080");
        }
        assert!(parse_listen("[::1]:0").is_ok());
        assert!(parse_listen("0.0.0.0:80").unwrap_err().contains("not a loopback address"));
        assert!(parse_listen("80808").is_err());
    }
}
