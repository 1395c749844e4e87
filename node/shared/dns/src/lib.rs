//! DNS for Tercet: a [`Server`] answers queries for [`Zone`]s, and a [`Publisher`] publishes a zone to an external name server.
//! This crate makes no routing decisions: each host's endpoints and their weights follow from committed objects.
//!
//! This crate serves Tercet's own programs. None of its items is meant for users.

mod content;
mod publish;
mod rate_limit;
mod reply;
mod server;
mod udp;
mod value;
mod wire;
mod zones;

pub use publish::{Publisher, keep_published, keep_published_confirmed, publisher_entries, publishers};
pub use server::Server;
pub use wire::{ask, ask_texts};
pub use zones::zones_of;

use std::net::IpAddr;

/// A DNS zone. All its names are in lower case, absolute, and without the final dot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Zone {
    pub name: String,
    /// The zone's version. It grows with every change of the content, and is the same on all nodes.
    pub serial: u64,
    /// The TTL in seconds, which also applies to negative answers.
    pub ttl: u32,
    /// The zone's name servers; `ns.ZONE` if the list is empty. A name without a dot is relative to the zone.
    pub name_servers: Vec<String>,
    pub records: Vec<Record>,
    pub hosts: Vec<Host>,
    /// Whether a host leads to a primary alone, and so has no answers during a failover. Publishers then lower the time for which
    /// resolvers cache their server's negative answers to `ttl`.
    pub has_primary_route: bool,
}

impl Zone {
    /// Fails if anything would be left out when the zone is served or published. The error names the first such item
    /// and how to correct it.
    pub fn check(&self) -> Result<(), String> {
        content::Content::of(self)?.faults.into_iter().next().map_or(Ok(()), Err)
    }

    /// Like [`Zone::check`], for a zone that has only these records, each as its absolute name, its type and its value.
    pub fn check_records(name: &str, records: impl Iterator<Item = (String, String, String)>) -> Result<(), String> {
        let records = records.map(|(name, kind, value)| Record { name, kind: kind.to_uppercase(), value }).collect();
        let (serial, ttl, name_servers, hosts, has_primary_route) = Default::default();
        Self { name: name.into(), records, serial, ttl, name_servers, hosts, has_primary_route }.check()
    }

    /// Everything that is left out when the zone is served or published, including the records that a host hides.
    pub fn problems(&self) -> Vec<String> {
        content::Content::of(self).map_or_else(|why| vec![why], |content| [content.faults, content.hidden].concat())
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    /// The record's name. A first label of `*` makes it a wildcard.
    pub name: String,
    /// `A`, `AAAA`, `CAA`, `CNAME`, `HTTPS`, `MX`, `NS`, `SRV` or `TXT`.
    pub kind: String,
    /// The record's value as in a zone file, except that a name with a dot is always absolute, and a `TXT` value
    /// without quotes is plain text.
    pub value: String,
}

/// A name with weighted answers. If the weights are equal, a query gets the addresses together; otherwise it gets one
/// answer, chosen by weight. A host hides the A, AAAA and CNAME records of its name, even while it has no answers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Host {
    pub name: String,
    pub answers: Vec<Answer>,
    pub near: Vec<Near>,
}

/// Alternative answers for the clients in an address range. The narrowest range that has an answer of the queried type
/// wins.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Near {
    pub first: IpAddr,
    pub bits: u8,
    pub answers: Vec<Answer>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Answer {
    pub endpoint: String,
    /// An IP address or, except at the apex, a host name.
    pub target: String,
    /// The answer's relative share of queries. It must be greater than 0.
    pub weight: u32,
}
