//! Publishing one message or many, in the plain form or as CloudEvents.

use super::misfit;
use crate::federation::queues::{self, Found, Served, Task, Waiting};
use crate::http::Context;
use crate::http::batch::BATCH_SIGNATURE;
use crate::http::error::Problem;
use crate::http::events::read_event;
use crate::http::forms::{BATCH, JSON, STRUCTURED};
use crate::http::request::{Params, Search, from_json, idempotency_key, media_type, unsupported};
use crate::http::routes::{Routes, routes};
use axum::Json;
use axum::body::Body;
use axum::extract::State;
use axum::http::HeaderMap;
use serde::Deserialize;
use std::sync::Arc;
use tercet_api::events::BatchSignature;
use tercet_api::queues::{NewMessages, PublishResult, Published};
use tercet_api::schemas::{CloudEvent, IdempotencyKey, Name};
use tercet_core::canonical::{self, Json as Value};
use tercet_core::content::Content;
use tercet_core::genesis::CloudSet;
use tercet_core::queues::route::HOPS;
use tercet_core::queues::{MAX_BATCH, MAX_BATCH_BYTES, QueueName, Request};
use tercet_core::quote::shown;
use tercet_core::rejection::Code;
use tercet_core::wire::sha256;
use utoipa::IntoParams;

pub fn routes() -> Routes {
    routes![publish: [UnknownQueue, BadSignature, IdReuse, QueueFull, QuotaExceeded, TimeoutExceeded, HomeUnreachable, LoopDetected, NoHopsLeft]]
}

#[derive(Debug, Deserialize, IntoParams)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct PublishSearch {
    /// Answer only once a second cloud holds them.
    copied: Option<bool>,
    /// How often the request may be passed from cloud to cloud: 5 if absent.
    hops: Option<u8>,
    /// How long a quorum may take, at most 20000. If absent, it is the queue's time.
    timeout_ms: Option<u64>,
}

struct Read {
    messages: Vec<Content>,
    signature: Option<BatchSignature>,
    is_batch: bool,
}

/// Publishes a batch, whose messages are answered each by itself; or one message, which is the whole body, and whose refusal is the
/// request's. CloudEvents come structured, as a batch, or with `ce-` headers.
#[utoipa::path(
    post, path = "/v1/queues/{tenant}/{queue}/messages", tag = "queues",
    params(
        ("tenant" = Name, Path), ("queue" = Name, Path), PublishSearch,
        ("Tercet-Batch-Signature" = Option<String>, Header, description = "`batchSignature`, for bodies that have no room for it"),
        ("Idempotency-Key" = Option<IdempotencyKey>, Header),
    ),
    request_body(content((NewMessages = "application/json"), (CloudEvent = "application/cloudevents+json"))),
    responses((status = 200, body = Published)),
)]
pub async fn publish(
    State(context): State<Arc<Context>>,
    Params(name): Params<QueueName>,
    Search(search): Search<PublishSearch>,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<Published>, Problem> {
    let (bytes, _room) = context.read_large(&headers, body, MAX_BATCH_BYTES).await?;
    let spec = context.queue(&name).await?.spec;
    let Read { messages, signature, is_batch } = read(&context, &name, &headers, &bytes)?;
    drop(bytes);
    let ids: Vec<String> = messages.iter().map(|message| message.key.id().to_owned()).collect();
    let signature = signature.map(|it| (it.key, it.signature));
    let waiting = Waiting { copied: search.copied.unwrap_or(false), ..Waiting::default() };
    let task = Task::Do(Request::Publish { messages, signature, timeout_ms: search.timeout_ms }, waiting);
    let served = context.errand(&name, search.hops.unwrap_or(HOPS), task).await?;
    let Served { path, found: Found::Published { results, held_by } } = served else { return Err(misfit()) };
    let mut told = Vec::with_capacity(ids.len());
    for (id, result) in ids.into_iter().zip(results) {
        let new = result.map_err(Problem::from).and_then(|published| match published {
            queues::Published::Accepted { new } => Ok(new),
            queues::Published::TimedOut { voted, missing } => Err(timed_out(&context, voted, missing)),
        });
        told.push(match new {
            Ok(new) => PublishResult { id, new, error: None },
            Err(problem) if is_batch => PublishResult { id, new: false, error: Some(Box::new(problem.into())) },
            Err(problem) => return Err(problem),
        });
    }
    let held_by = context.names(held_by);
    let missing = context.api.directory.genesis.clouds().filter(|it| spec.is_target(it) && !held_by.contains(it));
    Ok(Json(Published { results: told, path, missing: missing.cloned().collect(), held_by }))
}

fn timed_out(context: &Context, voted: CloudSet, missing: CloudSet) -> Problem {
    let [voted, missing] =
        [voted, missing].map(|it| context.names(it).iter().map(ToString::to_string).collect::<Vec<_>>());
    let detail = format!(
        "no quorum in time (voted: {}; not: {}). It is never delivered; publish it under a new id",
        voted.join(", "),
        missing.join(", ")
    );
    Problem::new(Code::TimeoutExceeded, detail).with("voted", voted).with("missing", missing)
}

fn read(context: &Context, name: &QueueName, headers: &HeaderMap, body: &[u8]) -> Result<Read, Problem> {
    let mut signature = headers.get(BATCH_SIGNATURE).map(|value| from_json(value.as_bytes())).transpose()?;
    let media_type = media_type(headers);
    if media_type == STRUCTURED || headers.keys().any(|name| name.as_str().starts_with("ce-")) {
        let message = name.adopt(read_event(&name.tenant, headers, body)?.0).map_err(Problem::invalid)?;
        return Ok(Read { messages: vec![message], signature, is_batch: false });
    }
    if ![JSON, BATCH].contains(&media_type.as_str()) {
        return Err(unsupported(&media_type, &[JSON, STRUCTURED, BATCH, "any type with ce- headers"]));
    }
    let (items, is_batch) = match canonical::parse(body)? {
        Value::Array(items) => (items, true),
        Value::Object(members) if members.iter().any(|(name, _)| name == "messages") => {
            let mut items = Vec::new();
            for (name, value) in members {
                match (name.as_ref(), value) {
                    ("messages", Value::Array(all)) => items = all,
                    ("batchSignature", value) => signature = from_json(&value.canonical())?,
                    (name, value) => {
                        return Err(Problem::invalid(format!(
                            "a batch has no {} that is {}",
                            shown(name),
                            value.kind()
                        )));
                    }
                }
            }
            (items, true)
        }
        one => (vec![one], false),
    };
    if items.len() > MAX_BATCH {
        return Err(Problem::invalid(format!(
            "a batch has at most {MAX_BATCH} messages, this one has {}",
            items.len()
        )));
    }
    let mut request = [0; 16];
    match idempotency_key(headers)? {
        Some(key) => request.copy_from_slice(&sha256(key.as_bytes()).0[..16]),
        None => context.api.env.entropy.fill(&mut request),
    }
    let messages = items.into_iter().enumerate().map(|(at, item)| {
        let read = name.read(item, || format!("{}-{at}", hex::encode(request)));
        read.map_err(|why| Problem::invalid(if is_batch { format!("messages[{at}]: {why}") } else { why }))
    });
    Ok(Read { messages: messages.collect::<Result<_, _>>()?, signature, is_batch })
}
