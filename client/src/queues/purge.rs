//! Purges and redrives. The first cloud could drop one, so a second cloud that still counts such messages gets it too.

use super::{MAX_BATCH, Queue, QueueStats, Stage};
use crate::connection::error::Error;
use crate::connection::http::Call;
use crate::connection::one_cloud::{OneCloud, Reply, ReplyError};
use serde::Serialize;
use serde_json::json;
use tercet_api::queues::{Extended, Moved, Purge, Redrive};
use tercet_api::unverified::Unverified;
use tercet_core::ids::CloudId;
use tercet_core::queues::{MAX_HELD, Stamp};

/// The most requests of one redrive or purge.
const MAX_MOVES: u64 = 2 * MAX_HELD / MAX_BATCH as u64;

/// The result of [`Queue::discard_all`].
#[derive(Debug, Clone, Serialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct Purged {
    /// The number of messages.
    pub count: u64,
    /// The targets that the purge did not reach. They deliver their copies until it does.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(feature = "schemas", schema(value_type = Vec<tercet_api::schemas::Name>))]
    pub missing: Vec<CloudId>,
}

impl Queue {
    /// Requeues the dead letters with these ids, or all of them. Returns how many were requeued.
    pub async fn requeue(&self, ids: Option<Vec<String>>) -> Reply<u64> {
        let goes_on = ids.is_none();
        Ok(self.move_checked(true, goes_on, &self.post("messages:redrive", &Redrive { ids })).await?.map(|it| it.count))
    }

    /// Purges all dead letters if `dead` is set, and otherwise all other messages. Returns how many were purged.
    pub async fn discard(&self, dead: bool) -> Reply<u64> {
        Ok(self.discard_all(dead).await?.map(|it| it.count))
    }

    /// Like `discard`, and names the targets that it missed. Both spare messages that are published after they have begun.
    pub async fn discard_all(&self, dead: bool) -> Reply<Purged> {
        // A target's dead letters have no position.
        let upto = if dead && self.fans_out() { None } else { Box::pin(self.end()).await? };
        let call = match upto {
            Some(upto) => self.post("messages:purge", &json!({ "dead": dead, "upto": upto.to_string() })),
            None => self.post("messages:purge", &Purge { dead }),
        };
        self.move_checked(dead, true, &call).await
    }

    /// The position of the latest message. It is `None` if the home is alone.
    async fn end(&self) -> Result<Option<Stamp>, ReplyError> {
        let call = &self.post("messages:purge", &json!({ "dryRun": true }));
        let read = |cloud: OneCloud| async move {
            let upto = cloud.json(call).await?.map(|it: Extended<Moved>| it.upto?.parse::<Stamp>().ok());
            let cloud = upto.cloud().clone();
            Ok::<_, ReplyError>((
                cloud,
                upto.believe("the later of two counts, and any cloud can drop messages anyway"),
            ))
        };
        let (first, upto) = self.settling().or_another(read).await?;
        let Some(second) = self.second_cloud(&first) else { return Ok(upto) };
        Ok(upto.max(read(second).await.ok().and_then(|(_, upto)| upto)))
    }

    /// Sends a redrive or purge of dead letters or of other messages. Returns the result with the higher count.
    async fn move_checked(&self, dead: bool, goes_on: bool, call: &Call) -> Reply<Purged> {
        let is_meant = |stage: &Stage| Stage::HELD.contains(stage) && (*stage == Stage::Dead) == dead;
        let has_some = |stats: QueueStats| stats.messages.iter().any(|(stage, count)| *count > 0 && is_meant(stage));
        let cloud = if dead { self.consuming() } else { self.settling() };
        let (first, mut result) = cloud.or_another(|cloud| move_all(cloud, goes_on, call)).await?;
        if let Some(second) = self.second_cloud(result.cloud())
            && let Ok(stats) = second.queue_stats(self.name()).await
            && stats
                .map(has_some)
                .believe("it only decides whether this cloud is asked, which could drop the request anyway")
            && let Ok((second, other)) = move_all(second, goes_on, call).await
            && second > first
        {
            result = other;
        }
        Ok(result)
    }
}

/// Sends a redrive or purge, repeatedly if asked, and returns the number of messages moved, for comparing and for showing. It stops at
/// the smallest total that the cloud reported, so it ends even if new messages keep arriving.
async fn move_all(mut cloud: OneCloud, goes_on: bool, call: &Call) -> Result<(u64, Unverified<Purged>), ReplyError> {
    let (mut moved, mut all) = (0_u64, u64::MAX);
    for _ in 0..MAX_MOVES {
        let answer = cloud.json::<Extended<Moved>>(call).await?;
        cloud = cloud.only(answer.cloud());
        let Extended { answer: Moved { count, left }, missing, .. } =
            answer.believe("it only causes a bounded number of requests to the same cloud");
        moved = moved.saturating_add(count);
        all = all.min(moved.saturating_add(left));
        if !goes_on || moved >= all {
            return Ok((moved, Unverified::new(cloud.first(), Purged { count: moved, missing })));
        }
        if count == 0 || left > MAX_HELD {
            break;
        }
    }
    Err(Unverified::new(cloud.first(), Error::protocol(cloud.first(), "it does not finish moving the messages")).into())
}
