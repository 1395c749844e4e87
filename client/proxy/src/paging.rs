//! The lists that each cloud numbers in its own way: events, and a queue's messages. A further page must come from the cloud that gave
//! the first, or it would skip and repeat items.
//!
//! `after` is a number, and the proxy may restart between two pages, so the number itself names the cloud. The list's usual cloud
//! gives its own numbers. After a failover, the high bits of `seq` and `next` say which cloud answered.

use crate::cluster::Cluster;
use crate::error::Failure;
use crate::reads::{fresh_answer, fresh_answer_on, relay_edited};
use axum::response::Response;
use serde_json::Value;
use tercet::client::Route;
use tercet::http::{Answer, Call};
use tercet::queues::ShownMessages;
use tercet::{Error, Unverified};
use tercet_api::queues::{Messages, QueueStats};
use tercet_core::ids::CloudId;
use tercet_core::rejection::Code;

/// The bits that hold a cloud's own number. With the cloud's above them, it stays exact in JSON.
const NUMBER_BITS: u32 = 48;

/// A page of a tenant's events. The usual cloud is the proxy's.
pub async fn events(cluster: &Cluster, call: Call, after: u64) -> Result<Response, Failure> {
    let usual = cluster.client.preferred();
    let page = read(cluster, call, place(cluster, usual, after)).await?;
    let offset = offset(cluster, usual, page.cloud());
    Ok(relay_edited(page, |body| {
        let mut page: Value = serde_json::from_slice(body).ok().filter(|_| offset > 0)?;
        let shift = |number: Option<&mut Value>| {
            if let Some(number) = number.filter(|it| it.is_u64()) {
                *number = (number.as_u64().unwrap_or(0) | offset).into();
            }
        };
        shift(page.get_mut("next"));
        page.get_mut("events")?.as_array_mut()?.iter_mut().for_each(|event| shift(event.get_mut("seq")));
        serde_json::to_vec(&page).ok()
    }))
}

/// A page of a queue's messages. The usual cloud is its declared home, or the proxy's if the queue has targets.
pub async fn messages(cluster: &Cluster, call: Call, after: u64) -> Result<Response, Failure> {
    let stats_call = Call::get(&["v1", "queues", &call.path[2], &call.path[3]]);
    let stats = async |at: Option<&CloudId>| {
        let stats = match at {
            Some(cloud) => cluster.client.only(cloud).json::<QueueStats>(&stats_call).await.map_err(Error::from)?,
            None => {
                fresh_answer(cluster, &stats_call).await?.try_map(|it| it.json()).map_err(tercet::ReplyError::from)?
            }
        };
        let stats: QueueStats = stats.believe("it only says whose numbers an unverified list has");
        let usual = if stats.behind.is_empty() { stats.declared_home } else { cluster.client.preferred().clone() };
        Ok::<_, Failure>((usual, stats.counted_at))
    };
    let place = if after == 0 { None } else { place(cluster, &stats(None).await?.0, after) };
    let page = read(cluster, call, place.clone()).await?;

    // A cloud that is not the home passes the request on, so the numbers may be another cloud's.
    let (usual, lister) = stats(Some(page.cloud())).await?;
    if let Some((cloud, _)) = place.filter(|(cloud, _)| *cloud != lister) {
        let detail = format!(
            "the queue has moved from {cloud} to {lister}, which numbers its messages anew; list them without after"
        );
        return Err(Failure::new(Code::StaleToken, detail));
    }
    let offset = offset(cluster, &usual, &lister);
    Ok(relay_edited(page, |body| {
        let Messages { mut messages } = serde_json::from_slice(body).ok()?;
        messages.iter_mut().for_each(|message| message.seq = message.seq.map(|seq| seq | offset));
        serde_json::to_vec(&ShownMessages::from(messages)).ok()
    }))
}

/// Reads a first page from any cloud, and a further one from its own.
async fn read(cluster: &Cluster, call: Call, place: Option<(CloudId, u64)>) -> Result<Unverified<Answer>, Failure> {
    let Some((cloud, after)) = place else { return fresh_answer(cluster, &call).await };
    let page = fresh_answer_on(cluster, &Route::Only(cloud.clone()), &call.query("after", after)).await;
    page.map_err(|mut failure| {
        if failure.0.retryable {
            failure.0.detail +=
                &format!("; only {cloud} can continue this list, so wait for it, or begin again without after");
        }
        failure
    })
}

/// The cloud that `after` comes from, and its own number. `None` for the first page.
fn place(cluster: &Cluster, usual: &CloudId, after: u64) -> Option<(CloudId, u64)> {
    let cloud = match (after >> NUMBER_BITS).checked_sub(1) {
        None => usual,
        // No cloud has such a number, so the list has nothing after it.
        Some(at) if at >= cluster.client.clouds().len() as u64 => return Some((usual.clone(), after)),
        Some(at) => &cluster.client.clouds()[at as usize].name,
    };
    (after > 0).then(|| (cloud.clone(), after & ((1 << NUMBER_BITS) - 1)))
}

/// The high bits of a cloud's numbers.
fn offset(cluster: &Cluster, usual: &CloudId, cloud: &CloudId) -> u64 {
    let at = cluster.client.clouds().iter().position(|it| it.name == *cloud).filter(|_| cloud != usual);
    at.map_or(0, |at| (at as u64 + 1) << NUMBER_BITS)
}
