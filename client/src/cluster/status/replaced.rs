//! The clouds that have been replaced, and whose successor has not been admitted yet.

use super::CloudStatus;
use serde::Deserialize;
use tercet_core::ids::CloudId;

/// Begins the `why` of each node of a cloud that [awaits its successor](CloudStatus::awaits_successor).
const AWAITS_SUCCESSOR: &str = "its cloud was replaced, and the successor is not admitted yet";

/// The part of a node's status that names those clouds.
#[derive(Debug, Clone, Default, Deserialize)]
pub(super) struct Replaced {
    #[serde(default)]
    replaced: Vec<CloudId>,
}

impl CloudStatus {
    /// Applies the reports of the clouds that answer, one for each.
    pub(super) fn apply_replaced(&mut self, reports: &[Replaced]) {
        if 2 * reports.iter().filter(|report| report.replaced.contains(&self.cloud)).count() <= reports.len() {
            return;
        }
        self.ready = false;
        self.awaits_successor = true;
        for node in &mut self.nodes {
            node.why =
                Some(node.why.as_ref().map_or(AWAITS_SUCCESSOR.into(), |why| format!("{AWAITS_SUCCESSOR}: {why}")));
            node.ready = false;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::merge;
    use super::super::tests::{asked, node, status};
    use super::*;

    #[test]
    fn one_cloud_cannot_make_another_look_replaced() {
        let (gcp, node) = (CloudId::new("gcp").unwrap(), node("gcp-1"));
        let merged = |saying: usize, answering: usize| {
            let report = |at| Replaced { replaced: Vec::from_iter((at < saying).then(|| gcp.clone())) };
            let mut cloud = merge(&gcp, vec![asked(&node, Ok(status("leader", 1, 5)), true)], &[]);
            cloud.apply_replaced(&Vec::from_iter((0..answering).map(report)));
            (cloud.awaits_successor, cloud.ready)
        };
        assert_eq!([merged(0, 0), merged(0, 3), merged(1, 3), merged(1, 2)], [(false, true); 4]);
        assert_eq!([merged(2, 2), merged(2, 3)], [(true, false); 2]);
    }
}
