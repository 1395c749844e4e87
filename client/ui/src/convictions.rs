//! Checks reports that a cloud is convicted. The merged status flags a cloud on any one cloud's word, and pages avoid a convicted cloud's
//! answers. Without this check, a liar could accuse the other two and so become the only source of every page.

use futures::future::join_all;
use std::collections::BTreeSet;
use std::time::Duration;
use tercet::Context;
use tercet::client::{Client, Route};
use tercet::http::Call;
use tercet::status::{ClusterStatus, NodeStatus};
use tercet::verify::{Checked, is_against_predecessor, verify};
use tercet_core::ids::CloudId;
use tokio::time::timeout;

/// How long each of the two checks may take at one cloud.
const TIMEOUT: Duration = Duration::from_secs(1);
/// The most pieces of one cloud's evidence that are tried.
const MAX_TRIED: usize = 4;

/// The clouds whose conviction was confirmed.
#[derive(Default)]
pub struct Convictions {
    clouds: BTreeSet<CloudId>,
    /// The number of root updates that were known then.
    root_updates: usize,
}

impl Convictions {
    /// Keeps a cloud flagged only if two clouds say so, or if one has evidence that verifies here.
    pub async fn review(&mut self, client: &Client, context: &Context, status: &mut ClusterStatus) {
        // One cloud could otherwise keep a successor flagged, by never withdrawing its accusation of the predecessor.
        let root_updates = client.root_updates();
        if std::mem::replace(&mut self.root_updates, root_updates) != root_updates {
            self.clouds.clear();
        }
        let confirmed = confirmed(client, context, self.unconfirmed(status)).await;
        self.apply(status, &confirmed);
    }

    fn unconfirmed(&self, status: &ClusterStatus) -> Vec<CloudId> {
        let accused = status.clouds.iter().filter(|cloud| cloud.flagged && !self.clouds.contains(&cloud.cloud));
        accused.map(|cloud| cloud.cloud.clone()).collect()
    }

    fn apply(&mut self, status: &mut ClusterStatus, confirmed: &[CloudId]) {
        self.clouds.extend(confirmed.iter().cloned());
        for cloud in &mut status.clouds {
            if !cloud.flagged {
                self.clouds.remove(&cloud.cloud);
            } else if !self.clouds.contains(&cloud.cloud) {
                cloud.flagged = false;
                cloud.ready = cloud.nodes.iter().any(|node| node.ready && node.role.as_deref() == Some("leader"));
            }
        }
    }
}

async fn confirmed(client: &Client, context: &Context, accused: Vec<CloudId>) -> Vec<CloudId> {
    let routes = || client.clouds().iter().map(|cloud| Route::Only(cloud.name.clone()));
    let checks = accused.into_iter().map(|cloud| async move {
        let accusing = join_all(routes().map(|route| timeout(TIMEOUT, accuses(client, route, &cloud)))).await;
        let accusers: Vec<_> = routes().zip(accusing).filter(|(_, said)| *said == Ok(true)).collect();
        let is_confirmed = match accusers.as_slice() {
            [] => false,
            [(route, _)] => timeout(TIMEOUT, proves(client, context, route, &cloud)).await == Ok(true),
            _ => true,
        };
        is_confirmed.then_some(cloud)
    });
    join_all(checks).await.into_iter().flatten().collect()
}

async fn accuses(client: &Client, route: Route, accused: &CloudId) -> bool {
    let status =
        client.send(&route, &Call::get(&["v1", "status"])).await.and_then(|answer| answer.json::<NodeStatus>());
    status.is_ok_and(|status| status.clouds.iter().any(|seen| seen.cloud == *accused && seen.flagged))
}

async fn proves(client: &Client, context: &Context, route: &Route, accused: &CloudId) -> bool {
    let (Ok(mut trust), Ok(mut listed)) = (context.trust_bundle(), client.evidence_list(route).await) else {
        return false;
    };
    // A successor's epoch is not in a bundle from before the replacement.
    if client.root_updates() > 0 {
        client.add_root_updates(&mut trust);
        let _ = client.refresh_trust(route, &mut trust).await;
    }
    listed.retain(|evidence| evidence.cloud == accused.as_str());
    for evidence in listed.into_iter().rev().take(MAX_TRIED) {
        let Ok(bytes) = client.evidence(route, &evidence.id).await else { continue };
        if matches!(verify(&bytes, &trust), Ok(Checked::Evidence(checked)) if checked.cloud == *accused)
            && !is_against_predecessor(&bytes, &trust)
        {
            return true;
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;
    use tercet::status::CloudStatus;

    fn status(flagged: &[&str]) -> ClusterStatus {
        let cloud = |name: &str| CloudStatus {
            cloud: CloudId::new(name).unwrap(),
            flagged: flagged.contains(&name),
            ready: false,
            leader: None,
            epoch: None,
            size: None,
            root: None,
            weight: None,
            lives_without: None,
            safe_if_it_lies: None,
            mirrors: Vec::new(),
            tenants: None,
            counts: [].into(),
            nodes: Vec::new(),
        };
        ClusterStatus {
            fed_id: None,
            clouds: ["aws", "azure", "gcp"].map(cloud).into(),
            counts: [].into(),
            clock: None,
        }
    }

    #[test]
    fn only_a_confirmed_accusation_stands_and_only_until_it_is_withdrawn() {
        let (mut convictions, gcp) = (Convictions::default(), [CloudId::new("gcp").unwrap()]);
        let mut all_accused = status(&["aws", "azure", "gcp"]);
        convictions.apply(&mut all_accused, &gcp);
        assert_eq!(all_accused.clouds.iter().map(|cloud| cloud.flagged).collect::<Vec<_>>(), [false, false, true]);
        assert!(convictions.unconfirmed(&status(&["gcp"])).is_empty());
        convictions.apply(&mut status(&[]), &[]);
        assert_eq!(convictions.unconfirmed(&status(&["gcp"])), gcp);
    }
}
