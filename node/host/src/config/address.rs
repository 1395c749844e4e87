//! A node's address: an IP address or a host name, and a port. A host name is kept as a name: it is resolved on each
//! dial, and certificates contain it.

use rustls::pki_types::DnsName;
use serde::{Deserialize, Serialize, Serializer};
use std::fmt;
use std::io;
use std::net::{IpAddr, Ipv6Addr, SocketAddr, ToSocketAddrs};
use std::str::FromStr;
use std::vec;
use tercet_core::quote::shown;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Deserialize)]
#[serde(try_from = "String")]
pub struct Address {
    host: Host,
    port: u16,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Host {
    Ip(IpAddr),
    /// A host name in lower case.
    Name(String),
}

impl Address {
    pub fn new(host: Host, port: u16) -> Self {
        Self { host, port }
    }

    pub fn host(&self) -> &Host {
        &self.host
    }

    pub fn port(&self) -> u16 {
        self.port
    }

    /// Whether others can connect to it: it has a port, and is not a wildcard such as 0.0.0.0.
    #[doc(hidden)]
    pub fn is_connectable(&self) -> bool {
        self.port() != 0 && !matches!(self.host, Host::Ip(ip) if ip.is_unspecified())
    }
}

impl Serialize for Address {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ip(ip) => ip.fmt(f),
            Self::Name(name) => name.fmt(f),
        }
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.host {
            Host::Ip(ip) => SocketAddr::new(*ip, self.port).fmt(f),
            Host::Name(name) => write!(f, "{name}:{}", self.port()),
        }
    }
}

impl From<SocketAddr> for Address {
    fn from(address: SocketAddr) -> Self {
        Self::new(Host::Ip(address.ip()), address.port())
    }
}

impl From<([u8; 4], u16)> for Address {
    fn from(address: ([u8; 4], u16)) -> Self {
        SocketAddr::from(address).into()
    }
}

impl ToSocketAddrs for Address {
    type Iter = vec::IntoIter<SocketAddr>;

    /// Resolves a host name with the system's resolver, which may block for seconds.
    fn to_socket_addrs(&self) -> io::Result<Self::Iter> {
        match &self.host {
            Host::Ip(ip) => Ok(vec![SocketAddr::new(*ip, self.port)].into_iter()),
            Host::Name(name) => (name.as_str(), self.port).to_socket_addrs(),
        }
    }
}

/// An error in an address. Each message says how to write it correctly.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AddressError {
    #[error("{} contains white space; remove it", shown(.0))]
    Space(String),
    #[error("{} is a URL; write only the host and port, such as {}", shown(.0), .1)]
    Url(String, String),
    #[error("{0} has no port; add one, such as {0}:7100")]
    NoPort(String),
    #[error("the port of {} is not a number from 1 to 65535", shown(.0))]
    BadPort(String),
    #[error("{0} is an IPv6 address without brackets; write it with them, such as [{1}]:7100")]
    NoBrackets(String, String),
    #[error(
        "{} is neither an IP address (four numbers up to 255 without leading zeros, or IPv6 in brackets) nor a host \
         name (dot-separated labels of letters, digits and '-'; use the xn-- form for other characters)",
        shown(.0)
    )]
    BadHost(String),
}

impl FromStr for Address {
    type Err = AddressError;

    fn from_str(text: &str) -> Result<Self, AddressError> {
        if let Ok(address) = text.parse::<SocketAddr>() {
            return Ok(address.into());
        }
        let whole = || text.to_owned();
        if text.contains(char::is_whitespace) {
            return Err(AddressError::Space(whole()));
        }
        if let Some((_, behind)) = text.split_once("://") {
            let host = behind.split('/').next().unwrap_or_default();
            let bare = if host.parse::<Self>().is_ok() { host.to_owned() } else { "10.1.0.1:7100".to_owned() };
            return Err(AddressError::Url(whole(), bare));
        }
        if let Some(ip) = ipv6_without_brackets(text) {
            return Err(AddressError::NoBrackets(whole(), ip));
        }
        let Some((host, port)) = text.rsplit_once(':').filter(|_| !text.ends_with(']')) else {
            return Err(AddressError::NoPort(whole()));
        };
        let port = port.parse().map_err(|_| AddressError::BadPort(whole()))?;
        let name = host.strip_suffix('.').unwrap_or(host).to_ascii_lowercase();
        match DnsName::try_from(name.as_str()) {
            Ok(_) => Ok(Self::new(Host::Name(name), port)),
            Err(_) => Err(AddressError::BadHost(host.to_owned())),
        }
    }
}

/// Returns the IPv6 address in a text that lacks the brackets, with or without a port after it.
fn ipv6_without_brackets(text: &str) -> Option<String> {
    if text.starts_with('[') || text.matches(':').count() < 2 {
        return None;
    }
    let is_address = |text: &&str| text.parse::<Ipv6Addr>().is_ok();
    let before_port = text.rsplit_once(':').map(|(address, _)| address).filter(is_address);
    before_port.or(Some(text).filter(is_address)).map(ToOwned::to_owned)
}

impl TryFrom<String> for Address {
    type Error = AddressError;

    fn try_from(text: String) -> Result<Self, AddressError> {
        text.parse()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_and_names_are_taken_and_shown_as_they_were() {
        for text in ["10.1.0.1:7100", "[2001:db8::1]:7100", "aws-1.example.org:7100", "localhost:1", "node_1:65535"] {
            assert_eq!(text.parse::<Address>().map(|address| address.to_string()), Ok(text.to_owned()));
        }
        let one: Address = "AWS-1.Example.org.:7100".parse().unwrap();
        assert_eq!(one, "aws-1.example.org:7100".parse().unwrap(), "names differ in more than their case");
    }

    #[test]
    fn a_wrong_address_is_told_its_cause() {
        for (text, says) in [
            ("aws-1.example.org", "aws-1.example.org:7100"),
            ("10.1.0.1", "10.1.0.1:7100"),
            ("[::1]", "has no port"),
            ("10.1.0.1:70000", "not a number from 1 to 65535"),
            ("aws-1:http", "not a number from 1 to 65535"),
            (" 10.1.0.1:7100", "white space"),
            ("https://10.1.0.1:7100", "such as 10.1.0.1:7100"),
            ("https://aws-1.example.org:7100/", "such as aws-1.example.org:7100"),
            ("2001:db8::1:7100", "[2001:db8::1]:7100"),
            ("2001:db8::1", "brackets"),
            ("127.000.000.001:7100", "without leading zeros"),
            ("x127.0.0.1:7100", "neither"),
            ("münchen.example:7100", "xn--"),
            ("a..b:7100", "neither"),
        ] {
            let error = text.parse::<Address>().unwrap_err().to_string();
            assert!(error.contains(says), "{text:?}: {says:?} is not in {error:?}");
        }
    }
}
