//! Brings the committed answers to the DNS: every node serves them, and leaders hand them to the name servers of dns.toml.

use crate::raft::Replica;
use crate::traffic::{self, Committed};
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tercet_core::services::Range;
use tercet_core::text::decode;
use tercet_core::traffic::Traffic;
use tercet_dns::{Answer, Host, Near, Record, Server, Zone, publishers};
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

/// Beside cluster.toml. It holds secrets of other systems, so it is no object.
const FILE: &str = "dns.toml";
/// How often what failed is tried again. Nodes that share an address take its port from each other so.
const RETRY: Duration = Duration::from_secs(2);

type Zones = watch::Receiver<Arc<Vec<Zone>>>;

pub async fn run(replica: Replica, host: String, folder: PathBuf) {
    let (mut committed, (tell, zones)) = (traffic::follow(&replica), watch::channel(Arc::default()));
    let _publishing = AbortOnDropHandle::new(tokio::spawn(publish(replica, folder, zones.clone())));
    let (mut servers, mut said) = (BTreeMap::new(), Said::default());
    loop {
        let now = committed.borrow_and_update().clone();
        let new = Arc::new(zones_of(&now));
        tell.send_if_modified(|old| std::mem::replace(old, new.clone()) != new);
        let ports: BTreeSet<u16> = now.traffic.zones.values().map(|zone| zone.port).filter(|port| *port > 0).collect();
        servers.retain(|port, _| ports.contains(port));
        for port in &ports - &servers.keys().copied().collect() {
            let bound = said.once(format!("DNS on {host}, port {port}"), bind(&host, port).await);
            servers.extend(bound.map(|server| (port, AbortOnDropHandle::new(tokio::spawn(server.run(zones.clone()))))));
        }
        if !wait(&mut committed, servers.len() < ports.len()).await {
            return;
        }
    }
}

async fn bind(host: &str, port: u16) -> io::Result<Server> {
    Server::bind(tokio::net::lookup_host((host, port)).await?.next().ok_or(ErrorKind::AddrNotAvailable)?).await
}

async fn publish(replica: Replica, folder: PathBuf, mut zones: Zones) {
    let (mut published, mut said) = (BTreeMap::new(), Said::default());
    loop {
        let now = zones.borrow_and_update().clone();
        let leads = !now.is_empty() && replica.leadership().borrow().is_leader;
        let all = if leads { said.once(FILE.into(), read(&folder).await).unwrap_or_default() } else { Vec::new() };
        for publisher in all {
            let Some(zone) = now.iter().find(|zone| zone.name == publisher.zone()) else { continue };
            let name = format!("{} at {publisher}", zone.name);
            if published.get(&name) != Some(&zone.serial)
                && said.once(name.clone(), publisher.publish(zone).await).is_some()
            {
                published.insert(name, zone.serial);
            }
        }
        if !wait(&mut zones, !now.is_empty()).await {
            return;
        }
    }
}

async fn read(folder: &Path) -> Result<Vec<Box<dyn tercet_dns::Publisher>>, String> {
    match tokio::fs::read(folder.join(FILE)).await {
        Ok(bytes) => publishers(&decode(&bytes).map_err(|error| error.to_string())?, folder),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        Err(error) => Err(error.to_string()),
    }
}

/// For news, or for the next try. Whether the node still runs.
async fn wait<T>(news: &mut watch::Receiver<T>, retries: bool) -> bool {
    tokio::select! {
        changed = news.changed() => changed.is_ok(),
        () = tokio::time::sleep(RETRY), if retries => true,
    }
}

fn zones_of(Committed { traffic, height, .. }: &Committed) -> Vec<Zone> {
    let mut zones = BTreeMap::new();
    for (name, spec) in &traffic.zones {
        let records = spec.records.iter().map(|it| Record {
            name: it.name_in(name),
            kind: it.r#type.to_uppercase(),
            value: it.value.clone(),
        });
        let (ttl, name_servers) = ((spec.ttl_ms / 1000) as u32, spec.name_servers.clone());
        let zone = Zone {
            name: name.clone(),
            serial: *height,
            ttl,
            name_servers,
            records: records.collect(),
            hosts: Vec::new(),
        };
        zones.insert(name.as_str(), zone);
    }
    for (name, zone) in traffic.hosts() {
        zones.entry(zone).and_modify(|zone| zone.hosts.push(host(traffic, name)));
    }
    zones.into_values().collect()
}

fn host(traffic: &Traffic, name: &str) -> Host {
    let answers = |from| {
        let shares = traffic.shares(name, from).into_iter().filter(|share| share.permille > 0);
        shares.map(|share| Answer { endpoint: share.endpoint, target: share.address, weight: share.permille }).collect()
    };
    let ranges: BTreeSet<Range> =
        traffic.endpoints_of(name).flat_map(|(_, endpoint)| &endpoint.near).copied().collect();
    let near = ranges.into_iter().map(|it| Near { first: it.first(), bits: it.bits(), answers: answers(Some(it)) });
    Host { name: name.into(), answers: answers(None), near: near.collect() }
}

/// What fails is logged when it begins to, and when it works again.
#[derive(Default)]
struct Said(BTreeSet<String>);

impl Said {
    fn once<T>(&mut self, what: String, result: Result<T, impl std::fmt::Display>) -> Option<T> {
        match &result {
            Ok(_) if self.0.remove(&what) => tracing::info!("{what} works now"),
            Err(why) if self.0.insert(what.clone()) => tracing::warn!("{what}: {why}; it is tried again"),
            _ => {}
        }
        result.ok()
    }
}
