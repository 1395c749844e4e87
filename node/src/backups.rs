//! Reads the backup policies, and raises `backup.overdue` when no cloud has a backup as recent as one of them asks. Each cloud records
//! only its own backups, so the leader asks the others. Nothing runs while there is no policy.

use crate::federation::Shared;
use crate::federation::requests::CloudRequest;
use futures::future::join_all;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use tercet_core::alerts::Severity;
use tercet_core::backups::{self, BACKUP_POLICY, MAX_POLICIES, PolicySpec};
use tercet_core::declared::ObjectId;
use tercet_core::ids::CloudId;
use tercet_core::records::{Broken, Records};
use tercet_core::register;
use tercet_core::time::WallMillis;

const CHECK_EVERY: Duration = Duration::from_secs(20);
const ASK_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) struct Policy {
    pub name: String,
    pub spec: PolicySpec,
    /// When it was last changed.
    since: WallMillis,
}

pub(crate) fn policies(records: &dyn Records) -> Result<Vec<Policy>, Broken> {
    let (mut policies, mut after) = (Vec::new(), None::<ObjectId>);
    loop {
        let page = register::objects(records, Some(BACKUP_POLICY), after.as_ref(), MAX_POLICIES)?;
        let Some((last, _)) = page.last() else { return Ok(policies) };
        after = Some(last.clone());
        policies.extend(page.into_iter().filter_map(|(id, object)| {
            Some(Policy { name: id.name, spec: serde_json::from_slice(&object.spec?).ok()?, since: object.time })
        }));
    }
}

/// Asks another cloud when its latest backup was taken.
#[derive(Serialize, Deserialize)]
pub(crate) struct AskLatest;

impl CloudRequest for AskLatest {
    const TOPIC: &'static str = "backups/latest";
    type Answer = Option<WallMillis>;

    async fn answer(self, shared: &Shared, _: &CloudId) -> Option<WallMillis> {
        own_latest(shared)
    }
}

fn own_latest(shared: &Shared) -> Option<WallMillis> {
    Some(shared.replica.read(|view| backups::latest(view.records)).ok()??.taken_at)
}

pub(crate) async fn lead(shared: Arc<Shared>) {
    let (mut agreed, alerts) = (shared.replica.agreed(), shared.replica.local_alerts().while_leading());
    // It is remembered, so that the loss of the cloud that was backed up raises no alert.
    let mut latest = None;
    while let Ok(policies) = shared.replica.read(|view| policies(view.records)) {
        if policies.is_empty() {
            alerts.clear("backup", "overdue");
            if agreed.changed().await.is_err() {
                return;
            }
            continue;
        }
        let others = shared.other_clouds();
        let answers = join_all(others.iter().map(|cloud| shared.request(cloud, AskLatest, ASK_TIMEOUT))).await;
        let now = shared.env.wall.now();
        // A time in the future would hide the alert until then.
        let times = answers.into_iter().flatten().chain([own_latest(&shared)]).flatten().filter(|time| *time <= now);
        latest = latest.max(times.max());
        let is_overdue = |it: &&Policy| now.0.saturating_sub(latest.unwrap_or(it.since).0) > it.spec.max_age_ms;
        let message = policies.iter().find(is_overdue).map(|policy| {
            let name = &policy.name;
            format!("no backup is as recent as backup-policy {name} asks; read the log of its timer, and run `tercet backup create`")
        });
        alerts.set("backup", "overdue", Severity::High, message);
        tokio::time::sleep(CHECK_EVERY).await;
    }
}
