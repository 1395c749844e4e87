//! `tercet queue publish`.

use super::Named;
use clap::Args;
use serde::Serialize;
use std::collections::BTreeSet;
use std::io::BufReader;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tercet::Unverified;
use tercet::import::{BadLine, Lines};
use tercet::queues::{Guarantee, MAX_BATCH, NewMessage, Outgoing, Publishing, Queue};
use tercet::terminal::grouped;
use tercet_cli_kit::exit::{Failure, REFUSED, TIMED_OUT};
use tercet_cli_kit::output::{self, listed};
use tercet_cli_kit::progress::{bar, open};
use tercet_cli_kit::session::{Globals, SignArgs, TenantArgs, parse_duration, read_at_most};
use tercet_core::cloudevents::is_json;
use tercet_core::ids::CloudId;
use tercet_core::quote::option;
use tercet_core::{canonical, text};
use tokio::sync::mpsc;

/// How many failed lines are printed. Further ones are only counted, unless they missed their quorum: each of those
/// needs a new id, and nothing in the file tells which they are.
const MAX_SHOWN: u64 = 20;
const MAX_FILE_BYTES: u64 = 2 << 20;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet queue publish shop/jobs '{\"resize\": \"cat.png\"}'
  tercet queue publish shop/jobs '{\"ship\": 17}' --id ship-17 --after pay-17
  tercet queue publish shop/jobs --file scan.pdf --content-type application/pdf
  tercet queue publish shop/jobs --messages jobs.ndjson

A payload keeps its bytes, except that a global-quorum queue stores JSON in canonical form (RFC 8785).
Messages are deduplicated by id, so it is safe to run this again if they have ids.
Each line of --messages is a CloudEvent, or {\"id\": \"a\", \"payload\": 5, \"after\": [\"b\"], \"group\": \"c\"}.")]
#[command(group = clap::ArgGroup::new("what").required(true))]
pub struct Publish {
    #[command(flatten)]
    named: Named,
    /// The payload, as JSON or text
    #[arg(value_name = "PAYLOAD", group = "what", allow_negative_numbers = true)]
    text: Option<String>,
    /// The payload, given as an option as in `event submit`
    #[arg(long, value_name = "PAYLOAD", group = "what")]
    payload: Option<String>,
    /// Read the payload from this file; - is stdin
    #[arg(long, value_name = "FILE", group = "what")]
    file: Option<PathBuf>,
    /// Read messages from this JSON file: one per line, pretty-printed, or in an array; - is stdin
    #[arg(long, value_name = "FILE", group = "what", conflicts_with_all = ["id", "content_type", "after", "group", "delay", "ttl"])]
    messages: Option<PathBuf>,
    /// The message id, used for deduplication [default: random]
    #[arg(long, value_name = "ID")]
    id: Option<String>,
    /// The payload's media type [default: JSON if it starts with { or [, otherwise text or bytes]
    #[arg(long, value_name = "TYPE")]
    content_type: Option<String>,
    /// Deliver it only after these messages are acknowledged
    #[arg(long, value_name = "ID", value_delimiter = ',')]
    after: Vec<String>,
    /// FIFO group: its messages are delivered in order, one at a time
    #[arg(long, value_name = "NAME")]
    group: Option<String>,
    /// Delay delivery by this long
    #[arg(long, value_name = "DURATION", value_parser = tercet::duration::parse)]
    delay: Option<Duration>,
    /// Expire the message after this long
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    ttl: Option<Duration>,
    /// Fail unless a second cloud has a copy, even if the queue's home may serve alone
    #[arg(long)]
    copied: bool,
    /// Do not wait for a copy in a second cloud. If the home fails next, the message waits for its return
    #[arg(long, conflicts_with = "copied")]
    no_wait: bool,
    /// How many times the request may be forwarded between clouds [default: 5]
    #[arg(long, value_name = "N")]
    hops: Option<u8>,
    /// Timeout for the quorum [default: the queue's timeout]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    quorum_timeout: Option<Duration>,
    /// The tenant's signing key, for a global-quorum queue [default: tenants/NAME.key next to the context]
    #[arg(long, value_name = "FILE")]
    tenant_key: Option<PathBuf>,
}

pub async fn run(globals: &Globals, command: &Publish) -> Result<(), Failure> {
    let context = globals.context()?;
    let name = super::name(&command.named.queue, &command.named.tenant, &context)?;
    let sign =
        SignArgs { tenant: TenantArgs { tenant: Some(name.tenant.clone()) }, tenant_key: command.tenant_key.clone() };
    let signer = sign.signer(&context).map_err(|failure| tercet::Error::Invalid(failure.message));
    let queue = globals.interactive(&context, super::PATIENCE)?.queue_with(name, signer).await?;
    let queue = if command.no_wait { queue.without_waiting() } else { queue };
    let how = Publishing { copied: command.copied, hops: command.hops, quorum_timeout: command.quorum_timeout };
    match &command.messages {
        Some(file) => many(globals, &queue, file, how).await,
        None => one(globals, &queue, command.message(&queue)?, how).await,
    }
}

impl Publish {
    fn message(&self, queue: &Queue) -> Result<Outgoing, Failure> {
        let bytes = match &self.file {
            Some(file) => read_at_most(file, MAX_FILE_BYTES)?,
            None => self.text.clone().or(self.payload.clone()).unwrap_or_default().into_bytes(),
        };
        let text = text::decode(&bytes);
        let content_type = self.content_type.as_deref().unwrap_or(match &text {
            Ok(text) if text.trim_start().starts_with(['{', '[']) => "application/json",
            Ok(_) => "text/plain",
            Err(_) => "application/octet-stream",
        });
        let bytes = match is_json(&content_type.to_ascii_lowercase()) {
            true => text
                .as_ref()
                .map_err(|error| Failure::usage(format!("the payload is not valid JSON text: {error}")))?
                .as_bytes(),
            false => &bytes,
        };

        // A file may be signed, so it is rewritten only on request.
        let is_rewritten = queue.guarantee() == Guarantee::GlobalQuorum
            && is_json(content_type)
            && canonical::canonicalise(bytes).is_ok_and(|json| json != bytes);
        if is_rewritten && self.file.is_some() && self.content_type.is_none() {
            return Err(Failure::usage(
                "a global-quorum queue would rewrite this JSON into canonical form; pass --content-type application/json to accept \
                 that, or --content-type application/octet-stream to keep its bytes",
            ));
        }

        let message = NewMessage {
            id: self.id.clone(),
            content_type: Some(content_type.to_owned()),
            after: self.after.clone(),
            group: self.group.clone(),
            delay_ms: self.delay.map(|time| time.as_millis() as u64),
            ttl_ms: self.ttl.map(|time| time.as_millis() as u64),
            ..NewMessage::default()
        };
        queue.prepare_bytes(message, bytes).map_err(|error| {
            let mut failure = Failure::from(error);
            if is_json(content_type) && canonical::parse(bytes).is_err() {
                failure.message +=
                    "\nto send it unchanged, add --content-type text/plain; for a file of messages, use --messages";
            }
            failure
        })
    }
}

async fn one(globals: &Globals, queue: &Queue, message: Outgoing, how: Publishing) -> Result<(), Failure> {
    let (id, again) = (message.id.clone(), option("--id", &message.id));
    let accepted = super::slowly(queue.publish_each(&[message], how))
        .await
        .and_then(|mut told| told.remove(0))
        .map_err(|error| {
            let mut failure = Failure::from(error);
            if failure.code == TIMED_OUT {
                failure.message += &format!("\nit is safe to publish it again with {again}");
            }
            failure
        })?;
    if globals.is_json() {
        return globals.show(accepted, |_| String::new());
    }
    let mut stage = Unverified::new(accepted.cloud(), "");
    // A duplicate may refer to a message that was settled long ago, so look up its stage.
    if !accepted.as_ref().map(|it| it.new).believe("it only causes a read at the same cloud")
        && let Ok(known) = queue.settling().only(accepted.cloud()).message(queue.name(), &id).await
    {
        stage = known.map(|known| known.stage.as_str());
    }
    output::print(&globals.showing(accepted.zip(stage).map(|(accepted, stage)| {
        output::fields(&[
            ("id", accepted.id),
            ("new", if accepted.new { "yes" } else { "no, it is a duplicate" }.into()),
            ("stage", stage.into()),
            ("path", listed(&accepted.path, " > ")),
            ("held by", listed(&accepted.held_by, ", ")),
            ("not yet at", listed(&accepted.missing, ", ")),
        ])
    })))
}

#[derive(Default, Serialize)]
struct Summary {
    new: u64,
    existing: u64,
    failed: u64,
    /// The messages that only their home is known to hold.
    #[serde(rename = "singleCopy", skip_serializing_if = "Option::is_none")]
    single_copy: Option<u64>,
    /// The target clouds of a broadcast that still lack some messages.
    missing: BTreeSet<CloudId>,
    /// The clouds on whose word `new`, `existing` and `missing` rest.
    #[serde(rename = "answeredBy", serialize_with = "names", skip_serializing_if = "BTreeSet::is_empty")]
    clouds: BTreeSet<CloudId>,
}

fn names<S: serde::Serializer>(clouds: &BTreeSet<CloudId>, out: S) -> Result<S::Ok, S::Error> {
    out.serialize_str(&listed(clouds, ", "))
}

/// Publishes a file's messages one batch at a time, which keeps their order. It does not wait for a slow pipe to fill a
/// batch.
async fn many(globals: &Globals, queue: &Queue, file: &Path, how: Publishing) -> Result<(), Failure> {
    let (input, length) = open(file)?;
    let (bar, (found, mut read), reader) = (bar(length), mpsc::channel(MAX_BATCH), queue.clone());
    let mut lines = Lines::new(BufReader::new(bar.wrap_read(input)), queue.name().tenant.clone());
    let reading = tokio::task::spawn_blocking(move || {
        while let Some(text) = lines.text()? {
            let message = text.and_then(|(line, text)| {
                Ok((line, reader.read(text).map_err(|error| BadLine { line, why: error.to_string() })?))
            });
            if found.blocking_send(message).is_err() {
                break;
            }
        }
        std::io::Result::Ok(())
    });
    let (mut summary, mut batch, mut stopped) = (Summary::default(), Vec::new(), None);
    let fail = |summary: &mut Summary, line: u64, why: &str, code: Option<&str>| {
        summary.failed += 1;
        if summary.failed <= MAX_SHOWN || code == Some("timeout_exceeded") {
            bar.suspend(|| tercet::tell!("line {line}: {why}"));
        }
    };
    while stopped.is_none() && read.recv_many(&mut batch, MAX_BATCH).await > 0 {
        let sound =
            batch.drain(..).filter_map(|it| it.map_err(|bad| fail(&mut summary, bad.line, &bad.why, None)).ok());
        let (numbers, messages): (Vec<u64>, Vec<Outgoing>) = sound.unzip();
        let told = super::slowly(queue.publish_each(&messages, how))
            .await
            .map_err(|error| stopped = Some((numbers[0], error)));
        for (line, result) in numbers.into_iter().zip(told.unwrap_or_default()) {
            match result {
                Ok(accepted) => {
                    summary.clouds.insert(accepted.cloud().clone());
                    let accepted = accepted.believe("it only goes into the summary, which names the cloud");
                    *(if accepted.new { &mut summary.new } else { &mut summary.existing }) += 1;
                    if accepted.held_by.len() == 1 {
                        *summary.single_copy.get_or_insert(0) += 1;
                    }
                    summary.missing.extend(accepted.missing);
                }
                Err(error) if error.is_retryable() => stopped = stopped.or(Some((line, error))),
                Err(error) => fail(&mut summary, line, &error.to_string(), error.code()),
            }
        }
        bar.set_message(format!("{} published", grouped(summary.new + summary.existing)));
    }
    bar.finish_and_clear();
    summary.show(globals)?;
    if let Some((line, error)) = stopped {
        let mut failure = Failure::from(error);
        failure.message += &format!(
            "\npublishing stopped at line {line}; run the command again, and messages with ids will be deduplicated"
        );
        return Err(failure);
    }
    let ended = reading.await.unwrap_or_else(|error| Err(error.into()));
    ended.map_err(|error| Failure::usage(format!("cannot read {}: {error}", file.display())))?;
    match summary.failed {
        0 => Ok(()),
        failed => {
            Err(Failure::new(REFUSED, format!("{} of the messages failed; all others were published", grouped(failed))))
        }
    }
}

impl Summary {
    fn show(&self, globals: &Globals) -> Result<(), Failure> {
        if globals.is_json() {
            return output::json(self);
        }
        output::print(&output::fields(&[
            ("new", grouped(self.new)),
            ("existing", grouped(self.existing)),
            ("failed", grouped(self.failed)),
            ("in one cloud only", self.single_copy.map(grouped).unwrap_or_default()),
            ("not yet at", listed(&self.missing, ", ")),
            ("answered by", listed(&self.clouds, ", ")),
        ]))
    }
}
