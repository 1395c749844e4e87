//! The route that publishes one message or a batch, in the plain form or as CloudEvents.

use super::{misfit, options};
use crate::Context;
use crate::error::Problem;
use crate::request::{Params, Search, from_json, idempotency_key, media_type, unsupported};
use crate::resources::finality::batch::BATCH_SIGNATURE;
use crate::resources::finality::events::read_event;
use crate::resources::finality::forms::{BATCH, JSON, STRUCTURED};
use crate::routes::{Routes, routes};
use crate::shortfall::expect_all_taken;
use axum::Json;
use axum::body::Body;
use axum::extract::State;
use axum::http::HeaderMap;
use serde::Deserialize;
use serde_json::value::RawValue;
use std::sync::Arc;
use tercet_api::events::SaltedSignature;
use tercet_api::queues::{NewMessages, PublishResult, Published};
use tercet_api::schemas::{CloudEvent, IdempotencyKey, Name};
use tercet_core::canonical::{self, Json as Value};
use tercet_core::content::Content;
use tercet_core::genesis::CloudSet;
use tercet_core::queues::message::with_payload;
use tercet_core::queues::route::HOPS;
use tercet_core::queues::{Guarantee, MAX_BATCH, MAX_BATCH_BYTES, Options, QueueName, Request};
use tercet_core::quote::{abridge, shown};
use tercet_core::rejection::Code;
use tercet_core::wire::sha256;
use tercetd_federation::peers::queues::{self, Found, Served, Task, Waiting};
use utoipa::IntoParams;

pub fn routes() -> Routes {
    routes![
        publish(Operator): [UnknownQueue, BadSignature, IdReuse, QueueFull, TooLarge, QuotaExceeded, TimeoutExceeded, HomeUnreachable, LoopDetected, NoHopsLeft, PartlyRefused],
    ]
}

#[derive(Debug, Deserialize, IntoParams)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct PublishSearch {
    /// `true` fails without a copy in a second cloud, and `false` does not wait for one. Default: wait, unless no other cloud is reachable.
    copied: Option<bool>,
    /// How many times the request may be forwarded between clouds. Default: 5.
    hops: Option<u8>,
    /// Quorum timeout in milliseconds, at most 20000. Default: the queue's timeout.
    timeout_ms: Option<u64>,
}

/// A message of a batch, or its id with the reason why it cannot be read.
type Item = Result<Content, (String, Problem)>;

struct Read {
    messages: Vec<Item>,
    signature: Option<SaltedSignature>,
    is_batch: bool,
}

/// Publishes one message or a batch. Each message of a batch has its own result, and an invalid one does not affect the others. If the
/// body is a single message, its error is the response. CloudEvents are accepted in structured, batch and binary (`ce-` headers) mode.
#[utoipa::path(
    post, path = "/v1/queues/{tenant}/{queue}/messages", tag = "queues",
    params(
        ("tenant" = Name, Path), ("queue" = Name, Path), PublishSearch,
        ("Tercet-Batch-Signature" = Option<String>, Header, description = "`batchSignature`, for body formats that have no such field"),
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
    let Read { messages, signature, is_batch } = read(&context, (&name, spec.guarantee), &headers, &bytes)?;
    drop(bytes);
    let (mut ids, mut valid) = (Vec::with_capacity(messages.len()), Vec::with_capacity(messages.len()));
    for item in messages {
        match item {
            Ok(message) => {
                ids.push((message.key.id().to_owned(), None));
                valid.push(message);
            }
            Err((id, problem)) if is_batch => ids.push((id, Some(problem))),
            Err((_, problem)) => return Err(problem),
        }
    }
    let signed =
        signature.filter(|_| spec.guarantee == Guarantee::GlobalQuorum).map(|it| (it.key, it.signature, it.salt));
    let waiting = Waiting { copied: search.copied.unwrap_or(false), ..Waiting::default() };
    let options = options(&headers)?;
    let options = Options { no_wait: search.copied == Some(false) && !options.never_alone, ..options };
    let task = Task::Change(Request::publish(valid, signed, search.timeout_ms), waiting, options);
    let served = context.forward(&name, search.hops.unwrap_or(HOPS), task).await?;
    let Served { path, found: Found::Published { results, held_by } } = served else { return Err(misfit()) };
    let (mut told, mut results) = (Vec::with_capacity(ids.len()), results.into_iter());
    for (id, unreadable) in ids {
        let result = match unreadable {
            Some(problem) => Err(problem),
            None => results.next().ok_or_else(misfit)?.map_err(Problem::from),
        };
        let new = result.and_then(|published| match published {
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
    let answer = Published { results: told, path, missing: missing.cloned().collect(), held_by };
    expect_all_taken(&headers, answer.results.iter().map(|result| result.error.is_some()), &answer)?;
    Ok(Json(answer))
}

fn timed_out(context: &Context, voted: CloudSet, missing: CloudSet) -> Problem {
    let [voted, missing] =
        [voted, missing].map(|it| context.names(it).iter().map(ToString::to_string).collect::<Vec<_>>());
    let detail = format!(
        "the message did not reach its quorum in time (voted: {}; missing: {}) and will never be delivered; publish it again with a new id",
        voted.join(", "),
        missing.join(", ")
    );
    Problem::new(Code::TimeoutExceeded, detail).with("voted", voted).with("missing", missing)
}

fn read(
    context: &Context,
    (name, guarantee): (&QueueName, Guarantee),
    headers: &HeaderMap,
    body: &[u8],
) -> Result<Read, Problem> {
    let mut signature = headers.get(BATCH_SIGNATURE).map(|value| from_json(value.as_bytes())).transpose()?;
    let media_type = media_type(headers);
    if media_type == STRUCTURED || headers.keys().any(|name| name.as_str().starts_with("ce-")) {
        let event = read_event(&name.tenant, headers, body)?.0;
        let message = match guarantee {
            Guarantee::GlobalQuorum => name.adopt(event),
            _ if media_type == STRUCTURED => name.read_for(guarantee, canonical::parse(body)?, String::new),
            _ => name.adopt(event).and_then(|message| with_payload(message, body.to_vec())),
        };
        let message = message.map_err(Problem::invalid)?;
        return Ok(Read { messages: vec![Ok(message)], signature, is_batch: false });
    }
    if ![JSON, BATCH].contains(&media_type.as_str()) {
        return Err(unsupported(&media_type, &[JSON, STRUCTURED, BATCH, "any type with ce- headers"]));
    }
    let (items, is_batch) = split(body, &mut signature)?;
    if items.len() > MAX_BATCH {
        let count = items.len();
        return Err(Problem::invalid(format!(
            "the batch has {count} messages, and the limit is {MAX_BATCH}; split it"
        )));
    }
    let mut request = [0; 16];
    match idempotency_key(headers)? {
        Some(key) => request.copy_from_slice(&sha256(key.as_bytes()).0[..16]),
        None => context.api.env.entropy.fill(&mut request),
    }
    let messages = items.into_iter().enumerate().map(|(at, item)| {
        let default_id = || format!("{}-{at}", hex::encode(request));
        let json = match item {
            Part::Parsed(json) => Ok(json),
            Part::Text(text) => canonical::parse(text.get().as_bytes()).map_err(|error| error.to_string()),
        };
        let id = json.as_ref().ok().and_then(id_of);
        json.and_then(|json| name.read_for(guarantee, json, default_id)).map_err(|why| {
            let why = if is_batch { format!("messages[{at}]: {why}") } else { why };
            (abridge(id.unwrap_or_default()), Problem::invalid(why))
        })
    });
    Ok(Read { messages: messages.collect(), signature, is_batch })
}

enum Part<'a> {
    Parsed(Value<'a>),
    Text(&'a RawValue),
}

/// Returns the messages of a body, and whether it is a batch.
fn split<'a>(body: &'a [u8], signature: &mut Option<SaltedSignature>) -> Result<(Vec<Part<'a>>, bool), Problem> {
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase", deny_unknown_fields)]
    struct Batch<'a> {
        #[serde(borrow)]
        messages: Vec<&'a RawValue>,
        batch_signature: Option<SaltedSignature>,
    }

    let (items, is_batch) = match canonical::parse(body) {
        Ok(Value::Array(items)) => (items, true),
        Ok(Value::Object(members)) if members.iter().any(|(name, _)| name == "messages") => {
            let mut items = Vec::new();
            for (name, value) in members {
                match (name.as_ref(), value) {
                    ("messages", Value::Array(all)) => items = all,
                    ("batchSignature", value) => *signature = from_json(&value.canonical())?,
                    (name, value) => {
                        let (name, kind) = (shown(name), value.kind());
                        let expected = "a batch has the list `messages` and an optional `batchSignature`";
                        return Err(Problem::invalid(format!("unexpected field {name} ({kind}); {expected}")));
                    }
                }
            }
            (items, true)
        }
        Ok(one) => (vec![one], false),
        // The fault may lie within one message, such as a duplicate name or deep nesting. Then each is parsed separately.
        Err(error) => {
            let batch = serde_json::from_slice(body)
                .map(|messages| Batch { messages, batch_signature: None })
                .or_else(|_| serde_json::from_slice::<Batch<'_>>(body))
                .map_err(|_| error)?;
            *signature = batch.batch_signature.or(signature.take());
            return Ok((batch.messages.into_iter().map(Part::Text).collect(), true));
        }
    };
    Ok((items.into_iter().map(Part::Parsed).collect(), is_batch))
}

fn id_of(message: &Value<'_>) -> Option<String> {
    let Value::Object(members) = message else { return None };
    members.iter().find_map(|(name, value)| match value {
        Value::String(id) if name == "id" => Some(id.to_string()),
        _ => None,
    })
}
