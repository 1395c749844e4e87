//! The lines of `tercet status` about the register: which cloud orders the changes, and why one waits.

use std::collections::BTreeMap;
use tercet::status::{CloudStatus, ClusterStatus, NodeDetails};
use tercet::terminal::grouped;
use tercet_api::status::RegisterStatus;
use tercet_cli_kit::output::{Colour, paint};
use tercet_core::ids::{CloudId, NodeId};

pub(super) fn lines(status: &ClusterStatus, details: &BTreeMap<NodeId, NodeDetails>) -> String {
    let furthest = |cloud: &CloudStatus| {
        let reported = cloud.nodes.iter().filter_map(|node| details.get(&node.id)?.register.as_ref());
        Some((cloud.cloud.clone(), reported.max_by_key(|it| (it.height, it.term))?.clone()))
    };
    let reports = Vec::from_iter(status.clouds.iter().filter_map(furthest));

    let mut out = String::from_iter(leader(&reports));
    for (cloud, RegisterStatus { leader, waiting, waits_for, .. }) in &reports {
        let Some(why) = waits_for else { continue };
        let changes =
            if *waiting == 1 { "1 change waits".into() } else { format!("{} changes wait", grouped(*waiting)) };
        out += &format!("{}\n", paint(Colour::Yellow, &format!("{changes} at {cloud}, which follows {leader}: {why}")));
    }
    out
}

/// Names the leader that two clouds follow. The heights are the lower of theirs, so one cloud cannot overstate them.
fn leader(reports: &[(CloudId, RegisterStatus)]) -> Option<String> {
    let mut all = reports.iter().map(|(_, report)| report).collect::<Vec<_>>();
    all.sort_by_key(|report| std::cmp::Reverse(report.height));

    all.iter().enumerate().find_map(|(at, one)| {
        let other = all[at + 1..].iter().find(|other| (&other.leader, other.term) == (&one.leader, one.term))?;
        let (height, sealed) = (grouped(other.height), grouped(one.sealed.min(other.sealed)));
        let RegisterStatus { leader, term, .. } = one;
        let answers = reports.iter().any(|(cloud, _)| cloud == leader);
        let does = if answers { "orders the changes" } else { "is the leader, but does not answer" };
        Some(format!("{leader} {does} (term {term}): {height} blocks, {sealed} sealed\n"))
    })
}

#[cfg(test)]
#[test]
fn a_leader_is_named_only_if_two_clouds_follow_it() {
    let report = |cloud: &str, leader: &str, term, height| {
        let (leader, sealed) = (leader.parse().unwrap(), height);
        (cloud.parse().unwrap(), RegisterStatus { leader, term, height, sealed, waiting: 0, waits_for: None })
    };
    let reports = [report("aws", "aws", 3, 9_000), report("azure", "azure", 1, 7), report("gcp", "azure", 1, 8)];

    assert_eq!(leader(&reports).unwrap(), "azure orders the changes (term 1): 7 blocks, 7 sealed\n");
    assert_eq!(leader(&reports[..2]), None);

    let followers = [report("azure", "aws", 0, 7), report("gcp", "aws", 0, 7)];
    assert_eq!(leader(&followers).unwrap(), "aws is the leader, but does not answer (term 0): 7 blocks, 7 sealed\n");
}
