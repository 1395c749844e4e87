//! Each node's program, and the typed reason why it is not ready.

use super::CloudSeen;
use crate::connection::client::Node;
use crate::connection::fault::ConnectionFault;
use crate::connection::http::Failure;
use serde::{Deserialize, Serialize};
use tercet_api::program::Program;
use tercet_api::reason::Reason;
use tercet_api::status::RegisterStatus;
use tercet_core::ids::{CloudId, NodeId};

/// Complements a node's [`NodeLine`](super::NodeLine). Except for `fault`, it is that node's own claim.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct NodeDetails {
    /// The program that the node runs; `None` if it reports no status, or no valid version.
    #[serde(flatten)]
    pub program: Option<Program>,
    /// The highest register rules that the node's cloud has adopted.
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
    /// How far the node's cloud has come in ordering changes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub register: Option<RegisterStatus>,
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
    clouds: Vec<CloudSeen>,
    register: Option<RegisterStatus>,
}

impl NodeDetails {
    /// `members` are the nodes of the cloud whose node sent the status.
    pub(super) fn of_status(status: Reported, members: &[Node]) -> Self {
        let Reported { version, known_rules, adopted_rules, reason, mut missed_renewal, clouds, register } = status;

        // The names end up in commands, so a node must not be able to name one of another cloud.
        missed_renewal.retain(|name| members.iter().any(|node| node.id == *name));
        let program = Program::is_version(&version).then(|| Program::new(version, known_rules));
        let accuses = clouds.into_iter().filter(|seen| seen.convicted).map(|seen| seen.cloud).collect();
        Self { program, adopted_rules, reason, missed_renewal, accuses, register, fault: None }
    }

    pub(super) fn of_failure(failure: &Failure) -> Self {
        let reason = if let Failure::Refused { problem, .. } = failure { problem.reason() } else { None };
        Self { reason, fault: failure.fault(), ..Self::default() }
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
    fn the_text_never_decides_the_reason() {
        let reason = |status: Value| details(status).reason;
        assert_eq!(reason(json!({ "refusals": ["renew it"] })), None);
        assert_eq!(reason(json!({ "waitsFor": "renew it", "reason": "no_leader" })), Some(Reason::NoLeader));
        assert_eq!(reason(json!({ "waitsFor": "renew it", "reason": "of_a_later_version" })), Some(Reason::Other));
    }

    #[test]
    fn a_node_cannot_say_that_a_node_of_another_cloud_missed_a_renewal() {
        let details = details(json!({ "reason": "missed_renewal", "missedRenewal": ["aws-1", "gcp-2"] }));
        assert_eq!((details.reason, details.missed_renewal), (Some(Reason::MissedRenewal), vec![node("gcp-2").id]));
    }

    #[test]
    fn a_version_that_is_other_text_is_dropped() {
        let program = |version: &str| details(json!({ "version": version, "knownRules": 9 })).program;
        assert_eq!(program("0.3.0"), Some(Program::new("0.3.0", Some(9))));
        assert_eq!((program("9; run `reboot`"), program("")), (None, None));
    }
}
