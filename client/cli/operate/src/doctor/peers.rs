//! Checks that the nodes reach each other's peer addresses. A running cluster uses only its leaders' addresses, so a closed one would
//! otherwise show only after the next failure. Each node has tried every other one for its diagnostics.

use super::nodes::answered;
use super::observe::Missing;
use super::{Check, Finding, Fix, Observed, Status, named};
use tercet::status::{CloudStatus, NodeLine};
use tercet_core::ids::NodeId;

/// Whether one node has reached another; `None` if it has not told.
fn reaches(seen: &Observed, from: &NodeId, to: &NodeId) -> Option<bool> {
    let unreached = seen.diagnostics.get(from)?.as_ref().ok()?.unreached_peers.as_ref()?;
    Some(!unreached.contains(to))
}

/// The nodes that answer this program. Nobody reaches the others, and the check of nodes reports them.
fn running(cloud: &CloudStatus) -> impl Iterator<Item = &NodeLine> {
    cloud.nodes.iter().filter(|node| node.role.is_some())
}

/// Whether this node could not lead its cloud, because it reaches no node of the other clouds, or none of them reaches it.
pub(super) fn is_cut_off(seen: &Observed, cloud: &CloudStatus, node: &NodeLine) -> bool {
    let others = || seen.status.clouds.iter().filter(|other| other.cloud != cloud.cloud).flat_map(running);
    let inbound = others().filter_map(|other| reaches(seen, &other.id, &node.id)).max();
    let outbound = others().filter_map(|other| reaches(seen, &node.id, &other.id)).max();
    inbound == Some(false) || outbound == Some(false)
}

pub(super) fn peers(seen: &Observed) -> Vec<Finding> {
    let mut check = Check::new("peers");
    let told = answered(&mut check, seen, &seen.diagnostics);
    let untold = told.iter().filter(|(_, diagnostics)| diagnostics.unreached_peers.is_none());
    check.unknown(seen, untold.map(|(node, _)| (node.to_string(), Missing::NoAnswer)));

    for cloud in &seen.status.clouds {
        for node in running(cloud) {
            let tried = told.iter().map(|(from, _)| *from);
            let failed = Vec::from_iter(tried.filter(|from| reaches(seen, from, &node.id) == Some(false)));
            if failed.is_empty() {
                continue;
            }
            let how = format!(
                "open the `peer_addr` of {} to all nodes, in firewalls, routes and load balancers; then run",
                node.id
            );
            let summary = format!("the peer address of {} cannot be reached by {}", node.id, named(&failed));
            match is_cut_off(seen, cloud, node) {
                true => check.add(
                    Status::Problem,
                    format!("{summary}, so it cannot lead"),
                    Fix::new(how, seen.tercet("doctor")),
                ),
                false => check.add(Status::Warning, summary, Fix::new(how, seen.tercet("doctor"))),
            }
        }
    }
    check.or_passed("every node reaches every peer address")
}
