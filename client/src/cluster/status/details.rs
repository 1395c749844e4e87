//! Each node's program, and the typed reason why it is not ready.

use super::{CloudSeen, ClusterStatus, NODE_TIMEOUT};
use crate::connection::client::{Client, Node};
use crate::connection::compat::ConnectionFault;
use crate::connection::http::Failure;
use futures::future::join_all;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use tercet_api::compat;
use tercet_api::diagnostics::Diagnostics;
use tercet_api::program::Program;
use tercet_api::reason::Reason;
use tercet_core::ids::{CloudId, NodeId};

/// Complements a node's [`NodeLine`](super::NodeLine). Except for `fault`, it is that node's own claim.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct NodeDetails {
    /// The program that the node runs; `None` if it reports no status, or no valid version.
    #[serde(flatten)]
    pub program: Option<Program>,
    /// The highest register rules that the node's cloud has adopted; `None` before 0.4.0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub adopted_rules: Option<u32>,
    /// Why the node is not ready.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<Reason>,
    /// With [`Reason::MissedRenewal`]: the nodes that missed it. All of them are nodes of the same cloud.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub missed_renewal: Vec<NodeId>,
    /// The clouds that the node reports as convicted.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub accuses: Vec<CloudId>,
    /// Why the connection to the node failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fault: Option<ConnectionFault>,
}

/// The part of a node's status from which its details are taken.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Reported {
    version: String,
    known_rules: Option<u32>,
    adopted_rules: Option<u32>,
    reason: Option<Reason>,
    missed_renewal: Vec<NodeId>,
    refusals: Vec<String>,
    waits_for: Option<String>,
    clouds: Vec<CloudSeen>,
}

impl NodeDetails {
    /// `members` are the nodes of the cloud whose node sent the status.
    pub(super) fn of_status(status: Reported, members: &[Node]) -> Self {
        let Reported {
            version,
            known_rules,
            adopted_rules,
            mut reason,
            mut missed_renewal,
            refusals,
            waits_for,
            clouds,
        } = status;
        if let Some(why) = refusals.first().or(waits_for.as_ref()).filter(|_| reason.is_none()) {
            (reason, missed_renewal) = (compat::not_ready(why), compat::missed_renewal(why));
        }
        // The names end up in commands, so a node must not be able to name one of another cloud.
        missed_renewal.retain(|name| members.iter().any(|node| node.id == *name));
        let program = Program::is_version(&version).then(|| Program::new(version, known_rules));
        let accuses = clouds.into_iter().filter(|seen| seen.flagged).map(|seen| seen.cloud).collect();
        Self { program, adopted_rules, reason, missed_renewal, accuses, fault: None }
    }

    pub(super) fn of_failure(failure: &Failure) -> Self {
        let reason = if let Failure::Refused { problem, .. } = failure { problem.reason() } else { None };
        Self { reason, fault: failure.fault(), ..Self::default() }
    }
}

impl Client {
    /// Like [`cluster_status`](Self::cluster_status), with the details of every node.
    pub async fn cluster_status_with_details(&self) -> (ClusterStatus, BTreeMap<NodeId, NodeDetails>) {
        let (status, mut details) = self.ask_cluster(NODE_TIMEOUT).await;
        // Nodes before 0.3.0 report their rules only in their diagnostics.
        let ask = async |(id, details): (&NodeId, &mut NodeDetails)| {
            let program = details.program.as_mut().filter(|program| program.known_rules.is_none())?;
            let mut nodes = self.clouds().iter().flat_map(|cloud| cloud.nodes.iter().map(move |node| (cloud, node)));
            let (cloud, node) = nodes.find(|(_, node)| node.id == *id)?;
            let answer = self.report_of(cloud, node, &["v1", "diagnostics"], NODE_TIMEOUT).await.ok()?;
            program.known_rules = Some(answer.json::<Diagnostics>().ok()?.known_rules);
            Some(())
        };
        join_all(details.iter_mut().map(ask)).await;
        (status, details)
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::node;
    use super::*;
    use serde_json::{Value, json};

    fn details(status: Value) -> NodeDetails {
        NodeDetails::of_status(serde_json::from_value(status).unwrap(), &[node("gcp-1"), node("gcp-2")])
    }

    #[test]
    fn the_text_decides_only_if_a_node_sends_no_reason() {
        let reason = |status: Value| details(status).reason;
        assert_eq!(reason(json!({ "refusals": ["renew it"] })), Some(Reason::NeedsRenewal));
        assert_eq!(reason(json!({ "waitsFor": "renew it", "reason": "no_leader" })), Some(Reason::NoLeader));
        assert_eq!(reason(json!({ "waitsFor": "renew it", "reason": "of_a_later_version" })), Some(Reason::Other));
    }

    #[test]
    fn a_node_cannot_say_that_a_node_of_another_cloud_missed_a_renewal() {
        let text =
            format!("{}: epoch 1 is not installed on aws-1 and gcp-2; stop", tercet_api::members::MISSED_RENEWAL);
        let typed = json!({ "reason": "missed_renewal", "missedRenewal": ["aws-1", "gcp-2"] });
        for status in [json!({ "waitsFor": text }), typed] {
            let details = details(status);
            assert_eq!((details.reason, details.missed_renewal), (Some(Reason::MissedRenewal), vec![node("gcp-2").id]));
        }
    }

    #[test]
    fn a_version_that_is_other_text_is_dropped() {
        let program = |version: &str| details(json!({ "version": version, "knownRules": 9 })).program;
        assert_eq!(program("0.3.0"), Some(Program::new("0.3.0", Some(9))));
        assert_eq!((program("9; run `reboot`"), program("")), (None, None));
    }
}
