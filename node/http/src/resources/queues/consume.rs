//! Routes that receive and settle messages, and that redrive and purge them.

use super::{MAX_CONSUMERS, misfit, options};
use crate::auth::bearer;
use crate::error::Problem;
use crate::request::{Params, Search, expect_type, from_json, idempotency_key, read_body};
use crate::resources::finality::forms::JSON;
use crate::resources::finality::watch::EVENT_STREAM;
use crate::rights::Caller;
use crate::routes::{Routes, routes};
use crate::waits::MAX_WAIT;
use crate::{Context, Stopping};
use axum::Json;
use axum::body::Body;
use axum::extract::{self, FromRequest, FromRequestParts};
use axum::http::{HeaderMap, header};
use axum::response::{IntoResponse, Response};
use futures::stream::{StreamExt, iter, unfold};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tercet_api::queues::{Extended, Message, Messages, Moved, Receive, Redrive, Settle, Settled};
use tercet_api::schemas::{IdempotencyKey, Name};
use tercet_core::accounts::Right;
use tercet_core::declared::ObjectId;
use tercet_core::queues::message::Key;
use tercet_core::queues::route::HOPS;
use tercet_core::queues::{
    Done, MAX_BATCH, Options, QUEUE, QueueName, Receipt, Request, Settlement, lease_within_limits,
};
use tercet_core::wire::sha256;
use tercetd_federation::peers::queues::{Found, MAX_POLL, Task, Waiting};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, sleep};
use utoipa::ToSchema;

/// The largest request body, which fits a full batch of the longest ids.
const MAX_BODY_BYTES: usize = 512 << 10;

pub fn routes() -> Routes {
    routes![
        receive(Operator): [UnknownQueue, HomeUnreachable, LoopDetected],
        stream(Operator): [UnknownQueue, HomeUnreachable, LoopDetected],
        acknowledge(Operator): [UnknownQueue, HomeUnreachable, LoopDetected, StaleReceipt],
        give_back(Operator): [UnknownQueue, HomeUnreachable, LoopDetected, StaleReceipt],
        extend(Operator): [UnknownQueue, HomeUnreachable, LoopDetected, StaleReceipt],
        redrive(Operator): [UnknownQueue, HomeUnreachable, LoopDetected],
        purge(Operator): [UnknownQueue, HomeUnreachable, LoopDetected],
    ]
}

type Answer<T> = Result<Json<Extended<T>>, Problem>;

#[derive(Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Purge {
    /// Purge the dead letters instead of the other messages.
    #[serde(default)]
    dead: bool,
    /// Discard nothing. The answer counts the messages in `left`, and gives `upto`.
    #[serde(default)]
    dry_run: bool,
    /// Spare the messages that were published after the dry run that gave this position.
    upto: Option<String>,
}

/// A parsed request to a queue. A missing body is read as an empty JSON object.
pub struct Asked<T> {
    context: Arc<Context>,
    name: QueueName,
    body: T,
    options: Options,
}

impl<T: DeserializeOwned> FromRequest<Arc<Context>> for Asked<T> {
    type Rejection = Problem;

    async fn from_request(request: extract::Request, context: &Arc<Context>) -> Result<Self, Problem> {
        /// Refuses all query parameters. If they were ignored, `messages:purge?dead=true` would purge the live
        /// messages.
        #[derive(Deserialize)]
        #[serde(deny_unknown_fields)]
        struct Nothing {}

        let (mut parts, body) = request.into_parts();
        let Params(name) = Params::from_request_parts(&mut parts, context).await?;
        let search = Search::<Nothing>::from_request_parts(&mut parts, context).await;
        search
            .map_err(|_| Problem::invalid("this route takes no query parameters; send the options as a JSON body"))?;
        let bytes = read_body(&parts.headers, body, MAX_BODY_BYTES).await?;
        let json = if bytes.is_empty() { b"{}" } else { expect_type(&parts.headers, JSON).map(|()| &bytes[..])? };
        Ok(Self { context: context.clone(), name, body: from_json(json)?, options: options(&parts.headers)? })
    }
}

/// Leases messages to the caller. With `waitMs` it is a long poll that waits for the first message. A retry with the same
/// `Idempotency-Key` returns the same deliveries while they are in flight, and restarts their leases.
#[utoipa::path(
    post, path = "/v1/queues/{tenant}/{queue}/messages:receive", tag = "queues",
    params(("tenant" = Name, Path), ("queue" = Name, Path), ("Idempotency-Key" = Option<IdempotencyKey>, Header)),
    request_body = Receive, responses((status = 200, body = Messages)),
)]
pub async fn receive(stopping: Stopping, headers: HeaderMap, mut asked: Asked<Receive>) -> Answer<Messages> {
    let hash = |key: String| u64::from_be_bytes(*sha256(key.as_bytes()).0.first_chunk().expect("a hash is longer"));
    asked.options.attempt = idempotency_key(&headers)?.map(hash);
    let wait = Duration::from_millis(asked.body.wait_ms.unwrap_or(0)).min(MAX_WAIT);
    let (deadline, _seat) = (Instant::now() + wait, (!wait.is_zero()).then(|| asked.seat()).transpose()?);
    let mut holding = Vec::new();
    loop {
        let (messages, is_alone) = tokio::select! {
            biased;
            messages = asked.poll(deadline - Instant::now(), &mut holding) => messages?,
            () = stopping.wait() => return Ok(Json(Extended::new(Messages { messages: Vec::new() }, false))),
        };
        if !messages.is_empty() || Instant::now() >= deadline {
            return Ok(Json(Extended::new(Messages { messages }, is_alone)));
        }
    }
}

/// Streams leased messages as server-sent events, with at most `max` in flight. The next follows when one is settled or its lease expires.
#[utoipa::path(
    post, path = "/v1/queues/{tenant}/{queue}/messages:stream", tag = "queues",
    params(("tenant" = Name, Path), ("queue" = Name, Path)), request_body = Receive,
    responses((status = 200, content_type = "text/event-stream", body = String, description = "`data:` is a Message")),
)]
pub async fn stream(stopping: Stopping, headers: HeaderMap, asked: Asked<Receive>) -> Result<Response, Problem> {
    let (seat, mut holding) = (asked.seat()?, Vec::new());
    let first = events(&asked.poll(Duration::ZERO, &mut holding).await?);
    let rest = unfold((Arc::new((asked, headers, seat)), holding), |(kept, mut holding)| async move {
        let (asked, headers, _) = &*kept;
        // The token is checked before each poll, so the stream ends when the caller loses the operator right.
        let queue = ObjectId::new(QUEUE, asked.name.to_string());
        Caller::of(&asked.context, bearer(headers)?).ok()?.filter(|it| it.may_on(&queue, Right::Operator))?;
        let text = match asked.poll(MAX_POLL, &mut holding).await {
            Ok(messages) => events(&messages),
            Err(problem) if problem.code.retryable() => {
                sleep(problem.retry_after()).await;
                format!(": {}\n\n", problem.code)
            }
            Err(_) => return None,
        };
        Some((text, (kept, holding)))
    });
    let all = iter([first]).chain(rest.take_until(async move { stopping.wait().await })).map(Ok::<_, Infallible>);
    Ok(([(header::CONTENT_TYPE, EVENT_STREAM), (header::CACHE_CONTROL, "no-cache")], Body::from_stream(all))
        .into_response())
}

/// Formats messages as server-sent events. The trailing SSE comment serves as a keep-alive.
fn events((messages, is_alone): &(Vec<Message>, bool)) -> String {
    let event = |message| {
        format!("data: {}\n\n", serde_json::to_string(&Extended::new(message, *is_alone)).expect("it has string keys"))
    };
    messages.iter().map(event).chain([":\n\n".to_owned()]).collect()
}

/// Acknowledges deliveries. With one receipt, its error is the response; with several, errors are listed under `refused`.
#[utoipa::path(
    post, path = "/v1/queues/{tenant}/{queue}/messages:acknowledge", tag = "queues",
    params(("tenant" = Name, Path), ("queue" = Name, Path)), request_body = Settle,
    responses((status = 200, body = Settled)),
)]
pub async fn acknowledge(asked: Asked<Settle>) -> Answer<Settled> {
    asked.settle(Settlement::Acknowledge).await
}

/// Returns messages to the queue (a negative acknowledgement). They are delivered again after `delayMs`.
#[utoipa::path(
    post, path = "/v1/queues/{tenant}/{queue}/messages:give-back", tag = "queues",
    params(("tenant" = Name, Path), ("queue" = Name, Path)), request_body = Settle,
    responses((status = 200, body = Settled)),
)]
pub async fn give_back(asked: Asked<Settle>) -> Answer<Settled> {
    asked.settle(Settlement::GiveBack { delay_ms: asked.body.delay_ms.unwrap_or(0) }).await
}

/// Extends leases to `leaseMs` from now. One delivery can last 12 hours in total.
#[utoipa::path(
    post, path = "/v1/queues/{tenant}/{queue}/messages:extend", tag = "queues",
    params(("tenant" = Name, Path), ("queue" = Name, Path)), request_body = Settle,
    responses((status = 200, body = Settled)),
)]
pub async fn extend(asked: Asked<Settle>) -> Answer<Settled> {
    asked.settle(Settlement::Extend { lease_ms: asked.body.lease_ms }).await
}

/// Moves dead letters to the end of the queue. They no longer wait for the messages in `after`.
#[utoipa::path(
    post, path = "/v1/queues/{tenant}/{queue}/messages:redrive", tag = "queues",
    params(("tenant" = Name, Path), ("queue" = Name, Path)), request_body = Redrive,
    responses((status = 200, body = Moved)),
)]
pub async fn redrive(asked: Asked<Redrive>) -> Answer<Moved> {
    let keys = asked.body.ids.as_ref().map(|ids| ids.iter().map(|id| Key::of(id)).collect());
    asked.moved(Request::Redrive { keys }).await
}

/// Discards messages without delivering them.
#[utoipa::path(
    post, path = "/v1/queues/{tenant}/{queue}/messages:purge", tag = "queues",
    params(("tenant" = Name, Path), ("queue" = Name, Path)), request_body = Purge,
    responses((status = 200, body = Moved)),
)]
pub async fn purge(mut asked: Asked<Purge>) -> Answer<Moved> {
    asked.options.dry_run = asked.body.dry_run;
    asked.options.upto =
        asked.body.upto.as_deref().map(str::parse).transpose().map_err(|why: String| Problem::invalid(why))?;
    asked.moved(Request::Purge { dead: asked.body.dead }).await
}

impl<T> Asked<T> {
    async fn run(&self, request: Request, waiting: Waiting) -> Result<Found, Problem> {
        Ok(self.context.forward(&self.name, HOPS, Task::Change(request, waiting, self.options)).await?.found)
    }

    /// Runs a request, and turns its result into the answer with `show`.
    async fn change<A>(&self, request: Request, show: impl FnOnce(Done) -> Result<A, Problem>) -> Answer<A> {
        match self.run(request, Waiting::default()).await? {
            Found::Changed { done, is_alone, upto, missing } => {
                let mut answer = Extended::new(show(done)?, is_alone);
                (answer.upto, answer.missing) = (upto.map(|it| it.to_string()), self.context.names(missing));
                Ok(Json(answer))
            }
            _ => Err(misfit()),
        }
    }

    async fn moved(&self, request: Request) -> Answer<Moved> {
        let show =
            |done| if let Done::Moved { count, left } = done { Ok(Moved { count, left }) } else { Err(misfit()) };
        self.change(request, show).await
    }
}

impl Asked<Receive> {
    fn seat(&self) -> Result<OwnedSemaphorePermit, Problem> {
        self.context
            .consumers
            .clone()
            .try_acquire_owned()
            .map_err(|_| Problem::overloaded("waiting consumers", MAX_CONSUMERS))
    }

    /// Also returns whether the home served alone.
    async fn poll(&self, poll: Duration, holding: &mut Vec<Receipt>) -> Result<(Vec<Message>, bool), Problem> {
        let (max, lease_ms) = (self.body.max.unwrap_or(1), self.body.lease_ms.map(lease_within_limits).transpose()?);
        if !(1..=MAX_BATCH).contains(&max) {
            return Err(Problem::invalid(format!("`max` must be between 1 and {MAX_BATCH}, but is {max}")));
        }
        let waiting = Waiting { poll, holding: holding.clone(), ..Waiting::default() };
        let found = self.run(Request::Receive { max, lease_ms }, waiting).await?;
        let is_alone = matches!(found, Found::ReceivedAlone { .. });
        let (Found::Received { messages, holding: still } | Found::ReceivedAlone { messages, holding: still }) = found
        else {
            return Err(misfit());
        };
        *holding = still.into_iter().chain(messages.iter().map(|(receipt, _)| *receipt)).collect();
        let deliveries = messages.into_iter().map(|(receipt, shown)| Message {
            receipt: receipt.to_string(),
            fencing: Some(receipt.fencing),
            ..self.context.message(shown)
        });
        Ok((deliveries.collect(), is_alone))
    }
}

impl Asked<Settle> {
    async fn settle(&self, settlement: Settlement) -> Answer<Settled> {
        let (mut texts, mut receipts, mut refused) = (Vec::new(), Vec::new(), Vec::new());
        for text in &self.body.receipts {
            match text.parse::<Receipt>() {
                Ok(receipt) => {
                    texts.push(text);
                    receipts.push(receipt);
                }
                Err(why) => refused.push((text, Problem::invalid(why))),
            }
        }
        let show = |done| {
            let Done::Settled(results) = done else { return Err(misfit()) };
            refused
                .extend(texts.into_iter().zip(results).filter_map(|(text, result)| Some((text, result.err()?.into()))));
            if self.body.receipts.len() == 1
                && let Some((_, problem)) = refused.pop()
            {
                return Err(problem);
            }
            Ok(Settled { refused: refused.into_iter().map(|(text, why)| (text.clone(), why.into())).collect() })
        };
        self.change(Request::Settle { receipts, settlement }, show).await
    }
}
