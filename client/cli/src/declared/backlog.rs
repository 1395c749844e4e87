//! Counts the messages that a plan drops by removing a target from a queue.

use super::plan::Step;
use super::{Cluster, EACH_TIMEOUT};
use crate::output::grouped;
use tercet::client::{Patience, Route};
use tercet_core::queues::{QUEUE, QueueSpec};

/// Adds each removed target's backlog to its step. A count that cannot be read does not stop the change.
pub async fn count(cluster: &Cluster<'_>, steps: &mut [Step]) {
    for step in steps.iter_mut().filter(|step| step.id.kind == QUEUE) {
        let specs = [step.held(), step.after.clone()].map(|it| serde_json::from_value::<QueueSpec>(it?.into()).ok());
        let ([Some(before), Some(after)], Ok(name)) = (specs, step.id.name.parse()) else { continue };
        let clouds = cluster.client.clouds().iter().map(|cloud| &cloud.name);
        for target in clouds.filter(|it| before.is_target(it) && !after.is_target(it)) {
            let cloud = cluster.client.one_cloud(&Route::Any).with_patience(Patience::interactive(EACH_TIMEOUT));
            let counted = cloud.queue_stats(&name).await.ok().and_then(|stats| {
                let cloud = stats.cloud().clone();
                let count = *stats.believe("the count is only shown, under the cloud's name").behind.get(target)?;
                Some(format!("{}, according to {cloud}", grouped(count)))
            });
            let counted = counted.unwrap_or_else(|| "an unknown number".into());
            step.observed.push(format!("{target} loses its unacknowledged messages: {counted}"));
        }
    }
}
