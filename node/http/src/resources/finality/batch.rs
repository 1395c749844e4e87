//! Batch submission. A batch becomes one command, so it costs one Raft round, and a batch signature costs one verification. Each event
//! gets its own result.

use super::events::{Verifier, check_attributes};
use super::forms::{BATCH, JSON};
use super::respelled::Spelled;
use super::{corrections, view};
use crate::error::Problem;
use crate::request::{Params, Search, media_type, unsupported};
use crate::routes::{Routes, routes};
use crate::shortfall::{expect_all_taken, expect_level};
use crate::waits::{WaitSearch, wait_for_levels};
use crate::{Context, Stopping};
use axum::Json;
use axum::body::Body;
use axum::extract::State;
use axum::http::HeaderMap;
use std::sync::Arc;
use tercet_api::events::{Batch, BatchAnswer, BatchResult, MAX_BATCH_BYTES, SaltedSignature};
use tercet_api::schemas::{CloudEvent, IdempotencyKey, Name};
use tercet_core::canonical::{self, Json as Value};
use tercet_core::cloudevents;
use tercet_core::content::Content;
use tercet_core::events::{MAX_SUBMIT, Receipt, Submission};
use tercet_core::ids::{Hash, TenantId};
use tercet_core::rejection::Rejection;
use tercet_core::tenants::{BatchTree, TenantSignature};

/// One signature for a whole batch of CloudEvents, as JSON.
pub const BATCH_SIGNATURE: &str = "tercet-batch-signature";

pub fn routes() -> Routes {
    routes![submit_batch(Operator): [BadSignature, KeyReused, PartlyRefused, Rejected]]
}

type Parsed = Result<(Content, Option<TenantSignature>), Problem>;
/// A parsed event and its content hash, or the reason why it was refused.
type Hashed = Result<(Hash, Content, Option<TenantSignature>), Problem>;

/// Submits up to 1024 events as one command.
#[utoipa::path(
    post, path = "/v1/tenants/{tenant}/events/batch", tag = "events",
    params(
        ("tenant" = Name, Path), WaitSearch,
        ("Tercet-Batch-Signature" = Option<String>, Header, description = "{\"key\",\"signature\",\"salt\"} for cloudevents-batch+json"),
        ("Idempotency-Key" = Option<IdempotencyKey>, Header),
    ),
    request_body(content((Batch = "application/json"), (Vec<CloudEvent> = "application/cloudevents-batch+json"))),
    responses(
        (status = 200, description = "one receipt per event", body = BatchAnswer),
    ),
)]
pub async fn submit_batch(
    State(context): State<Arc<Context>>,
    stopping: Stopping,
    Params(tenant): Params<TenantId>,
    Search(search): Search<WaitSearch>,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<BatchAnswer>, Problem> {
    let (bytes, room) = context.read_large(&headers, body, MAX_BATCH_BYTES).await?;
    let known = context.tenant(&tenant).await?;
    let pass = context.admission.enter(bytes.len()).await?;
    let turn = context.admission.turn().await;
    let (events, signature) = read_batch(&tenant, &headers, &bytes)?;
    drop(bytes);
    let events = events.into_iter().map(|event| event.map(|(content, signature)| (content.hash(), content, signature)));
    let mut verifier = Verifier::new(context.fed, &known);
    let (events, is_verified) = match signature {
        Some(signature) => sign_each(events, &signature, &verifier)?,
        None => (events.collect(), false),
    };
    let keys: Vec<_> = events.iter().flatten().map(|(_, content, _)| &content.key).collect();
    let mut over_quota = context.over_quota(&known, &keys)?.into_iter();
    let mut check = |(hash, content, signature): (Hash, Content, Option<TenantSignature>)| {
        over_quota.next().flatten().map_or(Ok(()), Err)?;
        check_attributes(&known, &content)?;
        if !is_verified {
            verifier.check(&hash, signature.as_ref())?;
        }
        Ok((hash, Spelled::new(&content, hash), Submission { content, signature }))
    };
    let events: Vec<Result<_, Problem>> = events.into_iter().map(|event| event.and_then(&mut check)).collect();
    drop(turn);

    let contents = Vec::from_iter(events.iter().flatten().map(|(.., item)| &item.content));
    let mut refusals = corrections::refusals(&context, &stopping, &known, &contents).await?.into_iter();
    let count = events.len();
    let (mut items, mut said, mut results) =
        (Vec::with_capacity(count), Vec::with_capacity(count), Vec::with_capacity(count));
    for event in events {
        // The result of an admitted event is completed later from the receipts, which come in the same order.
        results.push(event.and_then(|(hash, spelled, submission)| {
            refusals.next().flatten().map_or(Ok(()), Err)?;
            said.push(hash);
            items.push(submission);
            Ok(spelled)
        }));
    }
    context.log_events(&known, items.iter().map(|item| &item.content.key));
    let mut receipts = Vec::new().into_iter();
    if !items.is_empty() {
        // The request id is dropped if this node refused some events. A retry may submit more of them, so it must not
        // get the cached reply.
        let all_are_sent = items.len() == results.len();
        let request_id = context.request_id(&headers, ("events", &tenant), said)?.filter(|_| all_are_sent);
        let submitted = context.submits.submit_alone(request_id, items).await;
        receipts = submitted.map_err(|error| context.refused(error))?.into_iter();
        // A cloud that may not vote refuses the whole request, so that clients try another one.
        if receipts.as_slice().iter().all(|receipt| matches!(receipt, Err(Rejection::EpochNotOpen))) {
            return Err(Rejection::EpochNotOpen.into());
        }
        pass.committed(&context.api.replica)?;
    }
    drop(room);
    let spelled = results.iter().filter_map(|result| result.as_ref().ok());
    let mut receipts: Vec<_> =
        spelled.zip(receipts).map(|(spelled, receipt)| spelled.answer(&context, receipt)).collect();
    if search.wait.is_some() {
        let subject = |receipt: &Receipt| (receipt.tag, Some(receipt.content_hash));
        let accepted = receipts.iter_mut().flatten().map(|receipt| (subject(receipt), &mut receipt.level));
        // The events are committed already. If this node refuses to wait, the receipts report their levels at commit
        // time.
        let _ = wait_for_levels(&context, &stopping, accepted.collect(), search).await;
    }
    let mut receipts = receipts.into_iter();
    let results = results.into_iter().map(|result| {
        let receipt = result.and_then(|spelled| match receipts.next() {
            Some(receipt) => Ok(view::receipt(&tenant, spelled.key(), receipt?)),
            None => Err(Rejection::TooLarge("no receipt".into()).into()),
        });
        receipt.map_or_else(|problem| BatchResult::Error(Box::new(problem.into())), BatchResult::Ok)
    });
    let answer = BatchAnswer { results: results.collect() };

    let receipts = answer.results.iter().map(|result| if let BatchResult::Ok(it) = result { Some(it) } else { None });
    expect_all_taken(&headers, receipts.clone().map(|receipt| receipt.is_none()), &answer)?;
    expect_level(&headers, (search.wait, receipts.flatten().map(|receipt| receipt.level)), &answer)?;
    Ok(Json(answer))
}

fn read_batch(
    tenant: &TenantId,
    headers: &HeaderMap,
    body: &[u8],
) -> Result<(Vec<Parsed>, Option<SaltedSignature>), Problem> {
    let media_type = media_type(headers);
    let (events, signature) = match media_type.as_str() {
        JSON => read_plain_batch(tenant, body)?,
        BATCH => {
            let Value::Array(events) = canonical::parse(body)? else {
                return Err(Problem::invalid("a CloudEvents batch must be a JSON array of events"));
            };
            check_count(events.len())?;
            let events = events.into_iter().map(|event| Ok((cloudevents::from_structured_json(tenant, event)?, None)));
            let signature = headers.get(BATCH_SIGNATURE).map(|value| crate::request::from_json(value.as_bytes()));
            (events.collect(), signature.transpose()?)
        }
        _ => return Err(unsupported(&media_type, &[JSON, BATCH])),
    };
    Ok((events, signature))
}

fn read_plain_batch(tenant: &TenantId, body: &[u8]) -> Result<(Vec<Parsed>, Option<SaltedSignature>), Problem> {
    let Value::Object(members) = canonical::parse(body)? else {
        return Err(Problem::invalid("a batch must be a JSON object: {\"events\": [...]}"));
    };
    let (mut events, mut signature) = (None, None);
    for (name, value) in members {
        match (name.as_ref(), value) {
            ("events", Value::Array(items)) => events = Some(items),
            ("batchSignature", value) => signature = Some(crate::request::from_json(&value.canonical())?),
            ("events", other) => {
                return Err(Problem::invalid(format!("\"events\" must be an array, not {}", other.kind())));
            }
            (other, _) => {
                let name: String = other.chars().take(80).collect();
                return Err(Problem::invalid(format!("{name:?} is not a field of a batch; remove it")));
            }
        }
    }
    let events = events.ok_or_else(|| Problem::invalid("\"events\" is missing"))?;
    check_count(events.len())?;
    Ok((events.into_iter().map(|event| read_item(tenant, event)).collect(), signature))
}

fn check_count(count: usize) -> Result<(), Problem> {
    if count <= MAX_SUBMIT {
        return Ok(());
    }
    Err(Problem::invalid(format!("a batch has at most {MAX_SUBMIT} events, this one has {count}; split it")))
}

/// Parses one item of a batch: a plain event, or `{"cloudEvent": {...}, "signature": {...}}`.
fn read_item(tenant: &TenantId, item: Value<'_>) -> Parsed {
    let wraps_event = matches!(&item, Value::Object(members) if members.iter().any(|(name, _)| name == "cloudEvent"));
    if !wraps_event {
        return Ok(cloudevents::from_plain_json(tenant, item)?);
    }
    let Value::Object(members) = item else { return Err(Problem::invalid("an event must be a JSON object")) };
    let (mut content, mut signature) = (None, None);
    for (name, value) in members {
        match name.as_ref() {
            "cloudEvent" => content = Some(cloudevents::from_structured_json(tenant, value)?),
            "signature" => signature = Some(cloudevents::signature_from_json(&value)?),
            _ => return Err(Problem::invalid("beside \"cloudEvent\" only \"signature\" is allowed")),
        }
    }
    let content = content.ok_or_else(|| Problem::invalid("\"cloudEvent\" is missing"))?;
    Ok((content, signature))
}

/// Derives each event's own signature (its path to the root) from the batch's. Also returns whether the tenant signed
/// that root, so that the paths need not be hashed again. If not, checking each event gives its error.
fn sign_each(
    events: impl ExactSizeIterator<Item = Hashed>,
    signature: &SaltedSignature,
    verifier: &Verifier<'_>,
) -> Result<(Vec<Hashed>, bool), Problem> {
    let (mut hashes, mut contents) = (Vec::with_capacity(events.len()), Vec::with_capacity(events.len()));
    for (at, event) in events.enumerate() {
        let (hash, content, own) = event.map_err(|mut problem| {
            // One unreadable event fails the whole batch, because the signed Merkle root cannot be computed without it.
            problem.detail = format!("event {at} of the signed batch: {}", problem.detail);
            problem
        })?;
        if own.is_some() {
            return Err(Problem::invalid(format!(
                "event {at} has its own signature in addition to the batch signature; send only one of them"
            )));
        }
        hashes.push(hash);
        contents.push(content);
    }
    let tree = BatchTree::new(&hashes, signature.salt.as_ref());
    let is_verified = verifier.is_signed(&tree, &signature.key, &signature.signature);
    let signed = hashes.iter().zip(contents).zip(tree.signatures(signature.key, signature.signature));
    Ok((signed.map(|((hash, content), signature)| Ok((*hash, content, Some(signature)))).collect(), is_verified))
}
