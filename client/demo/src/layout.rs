//! The names and addresses of the sample shop. Each demo takes a random loopback subnet and free ports, so several can run at once.

use crate::fork::COPY;
use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};

pub const TENANT: &str = "shop";
pub const ROLE: &str = "scheduler";
pub const QUEUE: &str = "shop/emails";
pub const CLOUDS: [&str; 3] = ["aws", "azure", "gcp"];
/// Each with its cloud, as shop.toml declares them.
pub const DEVICES: [(&str, &str); 5] =
    [("albany", "aws"), ("atlanta", "aws"), ("duluth", "azure"), ("tacoma", "gcp"), ("austin", "gcp")];
pub const SCHEDULERS: [(&str, &str); 2] = [("scheduler-aws", "aws"), ("scheduler-gcp", "gcp")];
pub const WEB: Host = Host { name: "www.shop.example", service: "web", path: "/products" };
pub const SEARCH: Host = Host { name: "search.shop.example", service: "search", path: "/search" };
pub const HOSTS: [Host; 2] = [WEB, SEARCH];
/// Each with its pages and its searches on an ordinary day of the sample history.
pub const CUSTOMERS: [(&str, u64, u64); 4] = [
    ("alpine-outfitters", 410_000, 36_000),
    ("harbor-books", 260_000, 9_000),
    ("nova-parts", 90_000, 31_000),
    ("corner-bakery", 14_000, 5_000),
];
const REGIONS: [&str; 3] = ["us-east-1", "northcentralus", "us-west1"];

/// A host of the zone, its service, and the page that visitors ask for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Host {
    pub name: &'static str,
    pub service: &'static str,
    pub path: &'static str,
}

#[derive(Debug, Clone)]
pub struct Layout {
    subnet: [u8; 3],
    /// For peers, and for clients.
    node_ports: [u16; 2],
    /// The same for the copy of a forked node.
    copy_ports: [u16; 2],
    dns_port: u16,
    web_port: u16,
    search_port: u16,
}

impl Layout {
    pub fn choose() -> Result<Self, String> {
        let [a, b, ..] = getrandom::u32().map_err(|error| format!("no random bytes: {error}"))?.to_le_bytes();
        // `tercetd up` and the system use 127.0.0.0/16.
        let subnet = [127, 64 + a % 64, b];
        let first = Ipv4Addr::new(subnet[0], subnet[1], subnet[2], 1);
        // All stay bound until the last is chosen, so that they differ.
        let mut bound = Vec::new();
        let mut port = || {
            let failed = |error| format!("cannot listen on the loopback address {first}: {error}");
            let listener = TcpListener::bind((first, 0)).map_err(failed)?;
            let port = listener.local_addr().map_err(failed)?.port();
            bound.push(listener);
            Ok::<_, String>(port)
        };
        Ok(Self {
            subnet,
            node_ports: [port()?, port()?],
            copy_ports: [port()?, port()?],
            dns_port: port()?,
            web_port: port()?,
            search_port: port()?,
        })
    }

    pub fn name_servers(&self) -> impl Iterator<Item = SocketAddr> {
        (1..=CLOUDS.len() as u8).map(|number| (self.address(number), self.dns_port).into())
    }

    pub fn port(&self, host: Host) -> u16 {
        if host == WEB { self.web_port } else { self.search_port }
    }

    /// Where a cloud's node listens for peers, and for clients.
    pub fn addresses(&self, cloud: &str) -> [SocketAddr; 2] {
        self.node_ports.map(|port| (self.host_of(cloud), port).into())
    }

    /// The same for a copy of that node. The host is the same, because the node's certificate names it.
    pub fn copy_addresses(&self, cloud: &str) -> [SocketAddr; 2] {
        self.copy_ports.map(|port| (self.host_of(cloud), port).into())
    }

    /// The text of cluster.toml. `nodes` maps each cloud to its node's id. If `copied` names a cloud, that cloud's node
    /// gets the addresses and the data directory of its copy, which the fork drill starts.
    pub fn cluster_toml(&self, nodes: &BTreeMap<&str, String>, copied: Option<&str>) -> String {
        let clouds = CLOUDS.into_iter().zip(REGIONS).map(|(cloud, region)| {
            let ([peer, client], data_dir) = match copied == Some(cloud) {
                true => (self.copy_addresses(cloud), format!("data_dir = \"{COPY}\"\n")),
                false => (self.addresses(cloud), String::new()),
            };
            format!(
                "\n[[clouds]]\nname = \"{cloud}\"\nweight = 1\nregion = \"{region}\"\n\n[[clouds.nodes]]\nid = \"{}\"\n\
                 peer_addr = \"{peer}\"\nclient_addr = \"{client}\"\n{data_dir}",
                nodes[cloud]
            )
        });
        format!("[federation]\nquorum = 2\n{}", clouds.collect::<String>())
    }

    pub fn shop_toml(&self) -> String {
        let [a, b, c] = self.subnet;
        include_str!("shop.toml")
            .replace("{subnet}", &format!("{a}.{b}.{c}"))
            .replace("{dns_port}", &self.dns_port.to_string())
            .replace("{web_port}", &self.web_port.to_string())
            .replace("{search_port}", &self.search_port.to_string())
    }

    fn host_of(&self, cloud: &str) -> Ipv4Addr {
        self.address(1 + CLOUDS.into_iter().take_while(|name| *name != cloud).count() as u8)
    }

    fn address(&self, number: u8) -> Ipv4Addr {
        let [a, b, c] = self.subnet;
        Ipv4Addr::new(a, b, c, number)
    }
}
