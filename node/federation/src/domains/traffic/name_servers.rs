//! Raises an alert while a zone's name server has the address of a node that was removed or replaced. Resolvers hide such a fault
//! until the next cloud fails.

use crate::controllers::{Controller, Raised, Reconciling, Round};
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use tercet_core::alerts::Severity;
use tercet_core::members::{ListedNode, MemberList};
use tercet_core::quote::Command;
use tercet_core::traffic::ZoneSpec;
use tercetd_host::config::Host;

pub struct NameServers;

impl Controller for NameServers {
    fn reconcile<'a>(&'a mut self, round: &'a mut Round<'_>) -> Reconciling<'a> {
        let (zones, members) = (&round.objects.traffic.zones, round.federation.members());
        if !zones.is_empty() {
            let in_use = members.all().into_iter().filter_map(|node| match node.client_addr.host() {
                Host::Ip(ip) => Some(*ip),
                Host::Name(_) => None,
            });
            let says = outdated(zones, &members.lists().lists, &Vec::from_iter(in_use));
            round.alerts.extend(says.map(|says| Raised::new("dns", "name-server", Severity::High, says)));
        }
        Box::pin(async { Ok(()) })
    }
}

/// Describes the first name server whose address was a removed node's, and is none of those `in_use` by the present nodes.
fn outdated(zones: &BTreeMap<String, ZoneSpec>, lists: &[MemberList], in_use: &[IpAddr]) -> Option<String> {
    let ip = |node: &ListedNode| node.client_addr.parse::<SocketAddr>().ok().map(|address| address.ip());
    for (name, zone) in zones.iter().filter(|(_, zone)| zone.port != 0) {
        for (server, address) in addresses(name, zone).filter(|(_, address)| !in_use.contains(address)) {
            let had_it = |list: &&MemberList| list.nodes.iter().any(|node| node.removed && ip(node) == Some(address));
            let Some(list) = lists.iter().filter(had_it).min_by_key(|list| &list.cloud) else { continue };
            let present = Vec::from_iter(list.members().filter_map(ip).map(|ip| ip.to_string())).join(" or ");
            let new = if present.is_empty() { "a present node's address" } else { &present };
            let get = Command::new("tercet get zone").arg(name).words("-o json");
            return Some(format!(
                "name server {server} has the address {address} of a former node of {}; change it to {new} at your registrar, \
                 and in the zone's file or the output of `{get}`, and run `tercet apply -f FILE`",
                list.cloud
            ));
        }
    }
    None
}

/// The name and each address of the name servers that have records in their zone.
fn addresses<'a>(name: &'a str, zone: &'a ZoneSpec) -> impl Iterator<Item = (String, IpAddr)> + 'a {
    let absolute = |server: &String| if server.contains('.') { server.clone() } else { format!("{server}.{name}") };
    let default = zone.name_servers.is_empty().then(|| format!("ns.{name}"));
    let servers = Vec::from_iter(zone.name_servers.iter().map(absolute).chain(default));
    let records = zone.records.iter().filter_map(|record| Some((record.value.parse().ok()?, record)));
    records.map(|(address, record)| (record.name_in(name), address)).filter(move |(owner, _)| servers.contains(owner))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_name_server_is_outdated_only_at_an_address_that_a_former_node_had_and_no_present_one_has() {
        let node = |name: &str, ip: &str, removed| {
            let mut node = ListedNode::new(name.parse().unwrap(), format!("{ip}:7100"), format!("{ip}:7200"));
            node.removed = removed;
            node
        };
        let nodes = vec![node("gcp-2", "10.4.0.1", false), node("gcp-1", "10.3.0.1", true)];
        let lists = [MemberList::unsigned("gcp".parse().unwrap(), 1, 0, nodes)];
        let says = |owner: &str, value: &str, port: u16, in_use: &str| {
            let records = json!([{ "name": owner, "type": "A", "value": value }]);
            let zone = serde_json::from_value(json!({ "nameServers": ["ns3"], "port": port, "records": records }));
            outdated(&[("shop.example".into(), zone.unwrap())].into(), &lists, &[in_use.parse().unwrap()])
        };
        let told = says("ns3", "10.3.0.1", 53, "10.4.0.1").unwrap();
        assert!(told.contains("ns3.shop.example has the address 10.3.0.1") && told.contains("to 10.4.0.1"), "{told}");
        assert_eq!(says("ns3", "10.4.0.1", 53, "10.4.0.1"), None);
        assert_eq!(says("ns3", "10.3.0.1", 53, "10.3.0.1"), None, "another node has taken the address");
        assert_eq!(says("ns3", "192.0.2.1", 53, "10.4.0.1"), None, "a node may be behind NAT");
        assert_eq!(says("ns3", "10.3.0.1", 0, "10.4.0.1"), None, "nodes do not serve this zone");
        assert_eq!(says("mail", "10.3.0.1", 53, "10.4.0.1"), None);
    }
}
