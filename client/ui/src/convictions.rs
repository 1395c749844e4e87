//! Checks reports that a cloud is convicted. The merged status flags a cloud on any one cloud's word, and pages avoid a convicted cloud's
//! answers. Without this check, a liar could accuse the other two and so become the only source of every page.

use futures::future::join_all;
use std::collections::BTreeSet;
use std::time::Duration;
use tercet::http::Call;
use tercet::status::{ClusterStatus, NodeStatus};
use tercet::verify::{Checked, is_against_predecessor, verify};
use tercet::{Client, Context, OneCloud, Unverified};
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
    /// Keeps a cloud convicted only if two clouds say so, or if one has evidence that verifies here.
    pub async fn review(&mut self, client: &Client, context: &Context, status: &mut ClusterStatus) {
        // One cloud could otherwise keep a successor convicted, by never withdrawing its accusation of the predecessor.
        let root_updates = client.root_updates();
        if std::mem::replace(&mut self.root_updates, root_updates) != root_updates {
            self.clouds.clear();
        }
        let confirmed = confirmed(client, context, self.unconfirmed(status)).await;
        self.apply(status, &confirmed);
    }

    fn unconfirmed(&self, status: &ClusterStatus) -> Vec<CloudId> {
        let accused = status.clouds.iter().filter(|cloud| cloud.convicted && !self.clouds.contains(&cloud.cloud));
        accused.map(|cloud| cloud.cloud.clone()).collect()
    }

    fn apply(&mut self, status: &mut ClusterStatus, confirmed: &[CloudId]) {
        self.clouds.extend(confirmed.iter().cloned());
        for cloud in &mut status.clouds {
            if !cloud.convicted {
                self.clouds.remove(&cloud.cloud);
            } else if !self.clouds.contains(&cloud.cloud) {
                cloud.convicted = false;
                cloud.ready = cloud.nodes.iter().any(|node| node.ready && node.role.as_deref() == Some("leader"));
            }
        }
    }
}

async fn confirmed(client: &Client, context: &Context, accused: Vec<CloudId>) -> Vec<CloudId> {
    let checks = accused.into_iter().map(|cloud| async move {
        let accusations = join_all(client.clouds().iter().map(|by| accusation(client.only(&by.name), &cloud))).await;
        let accusations = Vec::from_iter(accusations.into_iter().flatten());
        let is_confirmed = match accusations.as_slice() {
            [] => false,
            [one] => timeout(TIMEOUT, proves(client.only(one.cloud()), context, &cloud)).await == Ok(true),
            _ => true,
        };
        is_confirmed.then_some(cloud)
    });
    join_all(checks).await.into_iter().flatten().collect()
}

/// The cloud's claim that `accused` is convicted, if it makes one.
async fn accusation(cloud: OneCloud, accused: &CloudId) -> Option<Unverified<()>> {
    let status = timeout(TIMEOUT, cloud.json::<NodeStatus>(&Call::get(&["v1", "status"]))).await.ok()?.ok()?;
    let accuses = |status: NodeStatus| status.clouds.iter().any(|seen| seen.cloud == *accused && seen.convicted);
    status.try_map(|status| accuses(status).then_some(()).ok_or(())).ok()
}

async fn proves(cloud: OneCloud, context: &Context, accused: &CloudId) -> bool {
    let (Ok(mut trust), Ok(listed)) = (context.trust_bundle(), cloud.evidence_list().await) else {
        return false;
    };
    // A successor's epoch is not in a bundle from before the replacement.
    let client = cloud.client();
    if client.root_updates() > 0 {
        client.add_root_updates(&mut trust);
        let _ = client.refresh_trust(cloud.route(), &mut trust).await;
    }
    let convicts = |bytes: &[u8]| {
        matches!(verify(bytes, &trust), Ok(Checked::Evidence(checked)) if checked.cloud == *accused)
            && !is_against_predecessor(bytes, &trust)
    };
    let listed = listed.believe("it only chooses which of that cloud's evidence is fetched and verified");
    for evidence in listed.iter().filter(|evidence| evidence.cloud == accused.as_str()).rev().take(MAX_TRIED) {
        let Ok(bytes) = cloud.evidence(&evidence.id).await else { continue };
        if bytes.verify_with(|bytes| convicts(&bytes).then_some(()).ok_or(())).is_ok() {
            return true;
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;
    use tercet::status::CloudStatus;

    fn status(convicted: &[&str]) -> ClusterStatus {
        let cloud = |name: &str| CloudStatus {
            cloud: CloudId::new(name).unwrap(),
            convicted: convicted.contains(&name),
            awaits_successor: false,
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
        assert_eq!(all_accused.clouds.iter().map(|cloud| cloud.convicted).collect::<Vec<_>>(), [false, false, true]);
        assert!(convictions.unconfirmed(&status(&["gcp"])).is_empty());
        convictions.apply(&mut status(&[]), &[]);
        assert_eq!(convictions.unconfirmed(&status(&["gcp"])), gcp);
    }
}
