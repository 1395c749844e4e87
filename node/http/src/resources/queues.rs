//! Routes that list queues and inspect messages. Any cloud answers for any queue, by forwarding the request to the responsible cloud.

mod consume;
mod publish;

use super::metrics::{Measure, Number};
use crate::Context;
use crate::error::Problem;
use crate::request::{Params, Search};
use crate::resources::register::objects::AfterSearch;
use crate::rights::Caller;
use crate::routes::{Routes, routes};
use axum::Json;
use axum::extract::State;
use axum::http::HeaderMap;
use base64::prelude::{BASE64_STANDARD, Engine};
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;
use serde::Deserialize;
use serde_json::value::to_raw_value;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tercet_api::queues::{
    ANY_RECEIPT, HELD_MESSAGES, Message, Messages, NEVER_ALONE, OPTIONS_HEADER, QueueStats, Queues, WHOLE_GROUPS,
};
use tercet_api::schemas::{EventId, Name};
use tercet_core::canonical::canonicalise;
use tercet_core::cloudevents::is_json;
use tercet_core::genesis::CloudSet;
use tercet_core::ids::{CloudId, TenantId};
use tercet_core::queues::message::{Key, PLAIN};
use tercet_core::queues::route::{HOPS, Route};
use tercet_core::queues::{Declaration, Guarantee, Options, QUEUE, QueueId, QueueName, Shown, Stage, Stats};
use tercet_core::quote::shown;
use tercet_core::rejection::Code;
use tercetd_federation::peers::queues::{Failed, ForwardedRequest, Found, Served, Task};
use tercetd_raft::View;
use tokio::time::timeout;
use utoipa::IntoParams;

/// The maximum number of long polls and streams that wait for messages at one node.
pub const MAX_CONSUMERS: usize = 512;
const DEFAULT_PEEK: usize = 100;
const QUEUES_PER_PAGE: usize = 1_000;
/// How long to wait for statistics from a queue's home cloud before using this cloud's own.
const COUNTING: Duration = Duration::from_secs(2);
/// How long to wait for an unknown queue to appear. This node may lag behind the node that confirmed its declaration.
const DECLARING: Duration = Duration::from_secs(1);

pub fn routes() -> Routes {
    routes![
        list(Account),
        stats(Viewer): [UnknownQueue],
        peek(Viewer): [UnknownQueue, HomeUnreachable],
        get(Viewer): [UnknownQueue, HomeUnreachable, NotFound],
    ]
    .and(publish::routes())
    .and(consume::routes())
    .measure(measure)
}

/// Registers the queue metrics. `/metrics` needs no token, so they name no queue.
fn measure(registry: &mut Registry) -> Measure {
    let messages = Family::<[(&str, &str); 1], Number>::default();
    registry.register("queue_messages", "Messages by stage, in the queues that this cloud delivers", messages.clone());
    let refused = Family::<[(&str, &str); 1], Number>::default();
    registry.register(
        "queue_requests_stopped",
        "Queue requests that this node refused to forward to another cloud",
        refused.clone(),
    );
    Box::new(move |context| {
        for (code, count) in context.api.federation.stats().forwards_refused() {
            refused.get_or_create(&[("code", code.as_str())]).set(count);
        }
        let mut sums = counts(&Stats::default());
        context.api.replica.read(|view| {
            let queues = view.state.queues();
            let delivered = queues.declared().iter().filter(|(_, queue)| queue.delivers_at(&context.cloud));
            for (stage, count) in delivered.flat_map(|(name, _)| counts(&queues.stats(name, view.now))) {
                *sums.entry(stage).or_default() += count;
            }
            Ok(())
        })?;
        for (stage, sum) in sums {
            messages.get_or_create(&[("stage", stage.as_str())]).set(sum);
        }
        Ok(())
    })
}

/// Lists the queues that the caller may see, with their homes. The counts are this cloud's own, and can be stale.
#[utoipa::path(get, path = "/v1/queues", tag = "queues", params(AfterSearch), responses((status = 200, body = Queues)))]
pub async fn list(
    State(context): State<Arc<Context>>,
    caller: Caller,
    Search(search): Search<AfterSearch>,
) -> Result<Json<Queues>, Problem> {
    let (names, next) = search.page_of(QUEUES_PER_PAGE, &context, QUEUE, |id| caller.sees(id))?;
    // All queues are counted in one read, because under load each read waits for the entries that are being applied.
    let counted = context.api.replica.read(|view| {
        let (queues, floor) = (view.state.queues(), fencing_floor(view));
        let count = |name| Some((as_shown(queues.declared().get(&name)?, floor), queues.stats(&name, view.now), name));
        Ok(Vec::from_iter(names.iter().filter_map(|name| count(name.parse().ok()?))))
    })?;
    let show = |(declared, stats, name)| context.queue_stats(&name, declared, Some((context.cloud.clone(), stats)));
    Ok(Json(Queues { queues: counted.into_iter().map(show).collect::<Result<_, _>>()?, next }))
}

/// Returns one queue. The counts come from its home if that answers, and otherwise from this cloud's copies.
#[utoipa::path(
    get, path = "/v1/queues/{tenant}/{queue}", tag = "queues", params(("tenant" = Name, Path), ("queue" = Name, Path)),
    responses((status = 200, body = QueueStats)),
)]
pub async fn stats(
    State(context): State<Arc<Context>>,
    Params(name): Params<QueueName>,
) -> Result<Json<QueueStats>, Problem> {
    context.queue(&name).await?;
    let counted = match timeout(COUNTING, context.forward(&name, HOPS, Task::Stats)).await {
        Ok(Ok(Served { mut path, found: Found::Stats(stats) })) => path.pop().zip(Some(*stats)),
        _ => None,
    };

    // The queue may have moved while this request waited for its home.
    let declared = as_shown(&context.queue(&name).await?, context.api.replica.read(|view| Ok(fencing_floor(view)))?);
    Ok(Json(context.queue_stats(&name, declared, counted)?))
}

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct PeekSearch {
    /// Only messages in this stage, such as `dead`. Default: all held messages except dead letters.
    #[param(value_type = Option<String>)]
    stage: Option<Stage>,
    /// The `seq` of the last message on the previous page. An empty page is the last one.
    after: Option<u64>,
    /// Page size. Default: 100, at most 1,024.
    limit: Option<usize>,
}

/// Lists messages without leasing them.
#[utoipa::path(
    get, path = "/v1/queues/{tenant}/{queue}/messages", tag = "queues",
    params(("tenant" = Name, Path), ("queue" = Name, Path), PeekSearch), responses((status = 200, body = Messages)),
)]
pub async fn peek(
    State(context): State<Arc<Context>>,
    Params(name): Params<QueueName>,
    Search(PeekSearch { stage, after, limit }): Search<PeekSearch>,
) -> Result<Json<Messages>, Problem> {
    if stage.is_some_and(|stage| !Stage::HELD.contains(&stage)) {
        return Err(Problem::invalid("ended messages cannot be listed; get one by its id instead"));
    }
    let task = Task::Peek { stage, after: after.unwrap_or(0), limit: limit.unwrap_or(DEFAULT_PEEK) };
    let Found::Messages(found) = context.forward(&name, HOPS, task).await?.found else { return Err(misfit()) };
    Ok(Json(Messages { messages: found.into_iter().map(|shown| context.message(shown)).collect() }))
}

/// Returns the state of one message, even if it ended long ago.
#[utoipa::path(
    get, path = "/v1/queues/{tenant}/{queue}/messages/{id}", tag = "queues",
    params(("tenant" = Name, Path), ("queue" = Name, Path), ("id" = EventId, Path)), responses((status = 200, body = Message)),
)]
pub async fn get(
    State(context): State<Arc<Context>>,
    Params((tenant, queue, id)): Params<(TenantId, QueueId, String)>,
) -> Result<Json<Message>, Problem> {
    let name = QueueName { tenant, queue };
    let served = context.forward(&name, HOPS, Task::Show(Key::of(&id))).await?;
    let Found::Messages(mut found) = served.found else { return Err(misfit()) };
    let found = found
        .pop()
        .ok_or_else(|| Problem::new(Code::NotFound, format!("queue {name} has no message with id {}", shown(&id))))?;
    Ok(Json(Message { id, ..context.message(found) }))
}

/// What a home adds to the fencing token of a delivery. Consumers compare the sum with the one in a queue's statistics.
fn fencing_floor(view: View<'_>) -> u64 {
    view.state.cloud().renewals_floor()
}

fn as_shown(declared: &Declaration, floor: u64) -> Declaration {
    Declaration { fencing: declared.fencing + floor, ..declared.clone() }
}

fn options(headers: &HeaderMap) -> Result<Options, Problem> {
    let mut options = Options::default();
    for value in headers.get_all(OPTIONS_HEADER) {
        for word in String::from_utf8_lossy(value.as_bytes()).to_lowercase().split([',', ' ']) {
            match word {
                "" => {}
                NEVER_ALONE => options.never_alone = true,
                WHOLE_GROUPS => options.whole_groups = true,
                ANY_RECEIPT => options.any_receipt = true,
                _ => {
                    let known = format!("use {NEVER_ALONE}, {WHOLE_GROUPS} or {ANY_RECEIPT}");
                    return Err(Problem::invalid(format!(
                        "Tercet-Queue-Options has no option {}; {known}",
                        shown(word)
                    )));
                }
            }
        }
    }
    Ok(options)
}

fn misfit() -> Problem {
    Problem::new(Code::OutcomeUnknown, "the queue's home sent an unexpected response; try again")
}

fn counts(Stats { held, totals, .. }: &Stats) -> BTreeMap<Stage, u64> {
    let ended = [
        (Stage::Acknowledged, totals.acknowledged),
        (Stage::Expired, totals.expired),
        (Stage::Purged, totals.purged),
        (Stage::TimeoutExceeded, totals.timed_out),
    ];
    Stage::HELD.into_iter().zip(*held).chain(ended).collect()
}

impl Context {
    async fn queue(&self, name: &QueueName) -> Result<Declaration, Problem> {
        let mut agreed = self.api.replica.agreed();
        let look = || {
            Ok(self.api.replica.read(|view| {
                let queues = view.state.queues();
                Ok(queues.goal(view.state, name, None).and_then(|_| queues.declaration(name).cloned()))
            })??)
        };
        if let Ok(declared) = look() {
            return Ok(declared);
        }
        let _ = timeout(DECLARING, async { while agreed.changed().await.is_ok() && look().is_err() {} }).await;

        // A deleted queue keeps its messages, and a plan that declares it again asks for them.
        let held =
            self.api.replica.read(|view| Ok(view.state.queues().stats(name, view.now).held.iter().sum::<u64>()))?;
        look().map_err(|problem: Problem| if held > 0 { problem.with(HELD_MESSAGES, held) } else { problem })
    }

    async fn forward(&self, name: &QueueName, hops: u8, task: Task) -> Result<Served, Problem> {
        self.queue(name).await?;
        let served =
            self.api.federation.run(ForwardedRequest { queue: name.clone(), route: Route::new(hops), task }).await;
        served.map_err(|failed| match failed {
            Failed::Refused(rejection) => rejection.into(),
            Failed::Raft(error) => self.refused(error),
        })
    }

    fn names(&self, clouds: CloudSet) -> Vec<CloudId> {
        self.api.directory.genesis.names(clouds).cloned().collect()
    }

    fn queue_stats(
        &self,
        name: &QueueName,
        declared: Declaration,
        counted: Option<(CloudId, Stats)>,
    ) -> Result<QueueStats, Problem> {
        let here = || self.api.replica.read(|view| Ok((self.cloud.clone(), view.state.queues().stats(name, view.now))));
        let ((counted_at, stats), Declaration { spec, home, fencing }) = (counted.map_or_else(here, Ok)?, declared);
        let behind = self.api.directory.genesis.clouds().cloned().zip(stats.behind);
        Ok(QueueStats {
            name: name.to_string(),
            guarantee: spec.guarantee,
            waits_for: self.down().into_iter().filter(|down| *down == home || home != spec.home).collect(),
            home,
            fencing,
            lease_ms: spec.lease_ms,
            timeout_ms: (spec.guarantee == Guarantee::GlobalQuorum).then_some(stats.timeout_ms),
            counted_at,
            messages: counts(&stats),
            bytes: stats.bytes,
            oldest_ms: stats.oldest_ms,
            behind: behind.filter(|(cloud, _)| spec.is_target(cloud)).collect(),
            declared_home: spec.home,
        })
    }

    fn message(&self, Shown { stage, message, deliveries, waits_for, reached, missing }: Shown) -> Message {
        let (seq, content) = message.unzip();
        let (id, content_type, bytes, attributes) =
            content.map(|it| (it.key.id().to_owned(), it.content_type, it.payload, it.attributes)).unwrap_or_default();

        // A line of JSON cannot hold every spelling, so one that is not canonical also comes as bytes.
        let (payload, is_exact) = match std::str::from_utf8(&bytes) {
            Ok(_) if is_json(&content_type) => match canonicalise(&bytes) {
                Ok(json) => (serde_json::from_slice(&json).ok(), json == bytes),
                Err(_) => (None, false),
            },
            Ok(text) if content_type.starts_with("text/") => (to_raw_value(text).ok(), true),
            _ => (None, false),
        };
        Message {
            id,
            stage,
            deliveries,
            receipt: String::new(),
            fencing: None,
            seq,
            content_type,
            payload_base64: (!is_exact && !bytes.is_empty()).then(|| BASE64_STANDARD.encode(bytes)),
            payload,
            attributes: attributes.into_iter().filter(|(name, value)| name != "type" || value != PLAIN).collect(),
            waits_for,
            reached: self.names(reached),
            missing: self.names(missing),
        }
    }
}
