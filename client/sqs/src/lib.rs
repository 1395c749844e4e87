//! The JSON protocol of Amazon SQS, on the queues of one tenant. docs/use/sqs.md lists the actions and the differences from SQS.
//!
//! The proxy accepts the connections, and this crate verifies each request's signature and runs its action. It keeps no state but a
//! cache, so any number of proxies can serve the same queues.
//!
//! This crate is a part of the `tercet` program, and has no API for users.

#![doc(hidden)]

mod attributes;
mod batch;
mod dead_letters;
pub mod error;
mod message;
mod moves;
pub mod name;
mod queues;
mod receive;
mod send;
mod settings;
pub mod signature;
mod stored;
mod tags;

use axum::Router;
use axum::body::Bytes;
use axum::extract::State;
use axum::http::request::Parts;
use axum::http::{HeaderMap, Method, header};
use axum::response::{IntoResponse, Response};
use error::{Error, Kind};
use futures::FutureExt;
use serde::de::DeserializeOwned;
use serde_json::Value;
use signature::Authorization;
use std::sync::{Arc, Mutex};
use tercet::loopback;
use tercet_core::ids::TenantId;
use tercet_core::quote::shown;
use tercet_proxy::Listener;
use tercet_proxy::adapter::{Access, Adapter, Cluster};
use time::OffsetDateTime;

/// The state that all requests share.
struct Sqs {
    cluster: Arc<Cluster>,
    tenant: TenantId,
    secret: String,
    settings: settings::Cache,
    /// The time of the latest message that was sent here, in microseconds.
    last_sent_us: Mutex<u64>,
}

/// A request whose signature is verified. The actions are its methods.
struct Call<'a> {
    sqs: &'a Sqs,
    /// The host and the region that the client named. They appear in URLs and ARNs, and select nothing.
    host: &'a str,
    region: &'a str,
    /// The id that an SDK gives to a call and to its retries. It may be empty.
    invocation: &'a str,
    body: &'a str,
}

type Answer = Result<Value, Error>;

/// Serves the queues of `tenant` on a loopback listener, whose token is the secret access key.
pub fn adapter(cluster: Arc<Cluster>, tenant: TenantId, listener: Listener) -> Adapter {
    let secret = listener.token().expect("a loopback listener has a token").to_owned();
    let sqs = Sqs { cluster, tenant, secret, settings: settings::Cache::default(), last_sent_us: Mutex::new(0) };
    let check = |headers: &HeaderMap| {
        Authorization::read(headers, OffsetDateTime::now_utc()).err().map(IntoResponse::into_response)
    };
    Adapter {
        listener,
        // Some clients post to the queue's URL, and others to the endpoint.
        router: Router::new().fallback(serve).with_state(Arc::new(sqs)),
        access: Access::Signed(Arc::new(check)),
        refuse: |failure| Error::from(failure).into_response(),
    }
}

async fn serve(State(sqs): State<Arc<Sqs>>, head: Parts, body: Bytes) -> Result<Response, Error> {
    let authorization = Authorization::read(&head.headers, OffsetDateTime::now_utc())?;
    let body = std::str::from_utf8(&body).map_err(|_| Kind::SerializationException.because("the body is not UTF-8"))?;
    authorization.verify(&sqs.secret, &head, body)?;
    loopback::admit(&head.extensions);
    let action = signature::header(&head.headers, signature::TARGET).strip_prefix("AmazonSQS.");
    let Some(action) = action.filter(|_| head.method == Method::POST) else {
        let why = "the proxy serves only the JSON protocol of SQS, and not the query protocol; upgrade the SDK";
        return Err(Kind::InvalidAction.because(why));
    };
    let [host, invocation] = ["host", "amz-sdk-invocation-id"].map(|name| signature::header(&head.headers, name));
    let call = Call { sqs: &sqs, host, region: authorization.region, invocation, body };
    Ok(respond(&call.run(action).await?))
}

impl Call<'_> {
    async fn run(&self, action: &str) -> Answer {
        let running = match action {
            "ChangeMessageVisibility" => self.change_visibility().boxed(),
            "ChangeMessageVisibilityBatch" => self.change_visibility_batch().boxed(),
            "CreateQueue" => self.create_queue().boxed(),
            "DeleteMessage" => self.delete().boxed(),
            "DeleteMessageBatch" => self.delete_batch().boxed(),
            "DeleteQueue" => self.delete_queue().boxed(),
            "GetQueueAttributes" => self.get_attributes().boxed(),
            "GetQueueUrl" => self.get_url().boxed(),
            "ListDeadLetterSourceQueues" => self.list_sources().boxed(),
            "ListQueueTags" => self.list_tags().boxed(),
            "ListQueues" => self.list_queues().boxed(),
            "PurgeQueue" => self.purge().boxed(),
            "ReceiveMessage" => self.receive().boxed(),
            "SendMessage" => self.send().boxed(),
            "SendMessageBatch" => self.send_batch().boxed(),
            "SetQueueAttributes" => self.set_attributes().boxed(),
            "StartMessageMoveTask" => self.redrive().boxed(),
            "TagQueue" => self.tag().boxed(),
            "UntagQueue" => self.untag().boxed(),
            _ => return Err(unsupported(action)),
        };
        running.await
    }

    /// Reads some of the request's parameters. Like SQS, it ignores unknown ones.
    fn parse<T: DeserializeOwned>(&self) -> Result<T, Error> {
        Ok(serde_json::from_str(self.body)?)
    }
}

fn unsupported(action: &str) -> Error {
    Kind::UnsupportedOperation.because(match action {
        "AddPermission" | "RemovePermission" => "queues have no policies; give rights to Tercet's accounts instead",
        "CancelMessageMoveTask" | "ListMessageMoveTasks" => "a move is complete when StartMessageMoveTask returns",
        _ => return Kind::InvalidAction.because(format!("{} is not an action of SQS", shown(action))),
    })
}

fn respond(body: &Value) -> Response {
    let request_id = [("x-amzn-requestid", uuid(&loopback::token()))];
    ([(header::CONTENT_TYPE, "application/x-amz-json-1.0")], request_id, body.to_string()).into_response()
}

/// Formats random hexadecimal digits as a UUID, because some clients parse ids.
fn uuid(hex: &str) -> String {
    format!("{}-{}-4{}-8{}-{}", &hex[..8], &hex[8..12], &hex[12..15], &hex[15..18], &hex[18..30])
}
