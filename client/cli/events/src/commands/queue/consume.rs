//! `tercet queue consume`: prints messages, or runs a command for each one while it holds the lease.

use super::peek::payload_line;
use super::{Named, pipe};
use clap::Args;
use futures::future::try_join_all;
use serde::Serialize;
use std::cell::Cell;
use std::ffi::OsString;
use std::time::Duration;
use tercet::leases::boottime;
use tercet::queues::{Guarantee, Message, Queue, Received, Stage, payload};
use tercet::supervised::Kept;
use tercet::{Error, Unverified, tell};
use tercet_cli_kit::exit::{Failure, OTHER, REFUSED};
use tercet_cli_kit::output;
use tercet_cli_kit::session::{Globals, parse_duration};
use tercet_core::ids::CloudId;
use tercet_core::quote::{escape, inert};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{Instant, sleep};

/// The timeout of one long poll, which also bounds the time to stop. A poll is never cancelled, because that could
/// leave messages in flight.
const POLL: Duration = Duration::from_secs(1);
/// The longest retry delay of a failed message. The delay starts at one second and doubles each time.
const MAX_RETRY: Duration = Duration::from_secs(300);
/// The time between SIGTERM and SIGKILL for a command whose lease was lost.
const STOP_GRACE: Duration = Duration::from_secs(1);
/// The pauses between looks at a pipe. No event tells that it has become empty.
const MIN_PIPE_PAUSE: Duration = Duration::from_millis(1);
const MAX_PIPE_PAUSE: Duration = Duration::from_millis(100);

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet queue consume shop/jobs
  tercet queue consume shop/jobs --count 1 -o json
  tercet queue consume shop/jobs --parallel 4 -- ./resize
  tercet queue consume shop/prices --cloud aws --idle 2s --batch 256

A message is acknowledged when it has been printed, or when its command exits with 0. Otherwise it is given back.
In a pipe it counts as printed once the reader has read it, except with --batch.
The command reads the payload on stdin. Its environment has TERCET_QUEUE, TERCET_MESSAGE_ID, TERCET_DELIVERY,
TERCET_FENCING_TOKEN, TERCET_CONTENT_TYPE and TERCET_GROUP. The lease is extended while the command runs.
The command and all its child processes are killed if the lease is lost or this process dies. Processes that it leaves
behind are killed when it exits. Ctrl-C or SIGTERM lets running commands finish; a second signal kills them.")]
pub struct Consume {
    #[command(flatten)]
    named: Named,
    /// Exit after this many deliveries
    #[arg(long, short = 'n', value_name = "N")]
    count: Option<u64>,
    /// Exit when no message has arrived for this long
    #[arg(long, value_name = "DURATION", value_parser = tercet::duration::parse)]
    idle: Option<Duration>,
    /// Visibility timeout: how long a message stays leased if this process dies [default: the queue's lease]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    lease: Option<Duration>,
    /// Print and acknowledge this many messages per request (1 to 1024), which is faster
    #[arg(long, value_name = "N", default_value_t = 1, conflicts_with = "command", value_parser = clap::value_parser!(u64).range(1..=1024))]
    batch: u64,
    /// Number of commands to run concurrently (1 to 256)
    #[arg(long, value_name = "N", default_value_t = 1, requires = "command", value_parser = clap::value_parser!(u16).range(1..=256))]
    parallel: u16,
    /// Delay before a failed message is delivered again [default: 1s, doubled each time up to 5m]
    #[arg(long, value_name = "DURATION", requires = "command", value_parser = tercet::duration::parse)]
    retry_after: Option<Duration>,
    /// The command to run for each message
    #[arg(value_name = "COMMAND", last = true)]
    command: Vec<OsString>,
}

struct Consumer<'a> {
    globals: &'a Globals,
    asked: &'a Consume,
    queue: Queue,
    lease: Duration,
    /// How many more messages this consumer may request.
    left: Cell<u64>,
    is_stopping: Cell<bool>,
}

pub async fn run(globals: &Globals, asked: &Consume) -> Result<(), Failure> {
    asked.command.first().map_or(Ok(()), |program| tercet::program::check(program)).map_err(Failure::usage)?;
    let queue = asked.named.open_at_cloud(globals).await?;
    let (lease, left) = (asked.lease.unwrap_or(queue.lease()), asked.count.unwrap_or(u64::MAX).into());
    let consumer = Consumer { globals, asked, queue, lease, left, is_stopping: false.into() };
    let (mut interrupt, mut terminate) =
        (signal(SignalKind::interrupt()).map_err(failed)?, signal(SignalKind::terminate()).map_err(failed)?);
    let mut work = try_join_all((0..asked.parallel).map(|_| consumer.work()));
    loop {
        tokio::select! {
            done = &mut work => return done.map(drop),
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
        }
        if consumer.is_stopping.replace(true) {
            return Err(Failure::new(
                OTHER,
                "stopped; messages in flight are delivered again when their leases expire",
            ));
        }
        tell!("finishing the messages in flight; send the signal again to stop immediately");
    }
}

fn failed(error: impl ToString) -> Failure {
    Failure::new(OTHER, error.to_string())
}

/// Decides whether the consumer continues after an error. It continues after an outage or an expired lease, because the
/// message is redelivered.
fn go_on(about: &str, error: Error) -> Result<(), Failure> {
    if !error.is_retryable() && error.code() != Some("stale_receipt") {
        // A revocation may cut a long poll short with an unknown outcome, but for a consumer it is simply a refusal.
        let is_refused = matches!(error.code(), Some("unauthenticated" | "forbidden"));
        let mut failure = Failure::from(error);
        failure.code = if is_refused { REFUSED } else { failure.code };
        return Err(failure);
    }
    tell!("{about}: {error}");
    Ok(())
}

/// Like [`go_on`], after an error about a delivery. The receipt may be one that a cloud made up.
fn unsettled(about: &str, error: Error) -> Result<(), Failure> {
    if error.code() != Some("invalid_request") {
        return go_on(&inert(about), error);
    }
    tell!("{}: {error}", inert(about));
    Ok(())
}

impl Consumer<'_> {
    async fn work(&self) -> Result<(), Failure> {
        let (idle, mut since) = (self.asked.idle.unwrap_or(Duration::MAX), Instant::now());
        while self.left.get() > 0 && !self.is_stopping.get() && !pipe::reader_is_gone() {
            let max = self.left.get().min(self.asked.batch);
            self.left.update(|left| left - max);
            let wait = POLL.min(idle.saturating_sub(since.elapsed()));
            let asked_at = boottime();
            let received = self.queue.fetch(max as usize, wait, self.lease).await;
            self.left.update(|left| left + (max - received.as_ref().map_or(0, |it| it.messages.len()) as u64));
            if let Ok(Received { withheld, .. }) = &received
                && let Some((_, why)) = withheld.first()
            {
                tell!("{} messages were withheld: {why}", withheld.len());
            }
            match received {
                Ok(received) if !received.messages.is_empty() => {
                    self.handle(&received, asked_at).await?;
                    since = Instant::now();
                }
                nothing if since.elapsed() >= idle => return Ok(nothing.map(drop)?),
                nothing => nothing.map(drop).or_else(|error| go_on("retrying", error))?,
            }
        }
        Ok(())
    }

    async fn handle(
        &self,
        Received { messages, cloud, alone, .. }: &Received,
        asked_at: Duration,
    ) -> Result<(), Failure> {
        if *alone {
            tell!(
                "warning: {cloud} says that the home reaches no other cloud, so these messages may be delivered again"
            );
        }
        if self.queue.guarantee() != Guarantee::GlobalQuorum {
            self.globals.showing(Unverified::new(cloud, String::new()));
        }
        let handled = if self.asked.command.is_empty() {
            self.print(messages, cloud, asked_at).await
        } else {
            self.run(&messages[0], asked_at).await
        };
        if handled.is_err() {
            // Return the unhandled messages at once. If that fails, they are redelivered when their leases expire.
            let _ = try_join_all(messages.iter().map(|message| self.queue.give_back(message, Duration::ZERO))).await;
        }
        handled
    }

    async fn print(&self, messages: &[Message], cloud: &CloudId, leased_at: Duration) -> Result<(), Failure> {
        #[derive(Serialize)]
        #[serde(rename_all = "camelCase")]
        struct Line<'a> {
            #[serde(flatten)]
            message: &'a Message,
            answered_by: &'a CloudId,
        }
        let line = |message: &Message| match self.globals.is_json() {
            true => serde_json::to_string(&Line { message, answered_by: cloud }).expect("it has string keys") + "\n",
            false => format!("{}\t{}\n", escape(&message.id), payload_line(message)),
        };
        output::print(&messages.iter().map(line).collect::<String>())?;
        if self.asked.batch == 1 && !self.is_read(&messages[0], leased_at).await {
            return self
                .queue
                .give_back(&messages[0], Duration::ZERO)
                .await
                .or_else(|it| unsettled(&messages[0].id, it));
        }

        match self.queue.acknowledge_all(messages).await {
            Ok(refused) => refused.values().take(1).for_each(|why| {
                tell!("{} messages were not acknowledged and may be delivered again: {why}", refused.len())
            }),
            Err(error) => unsettled("the acknowledgement failed, so these messages may be delivered again", error)?,
        }
        Ok(())
    }

    /// Keeps a printed message leased until stdout's reader has taken it. It is false if the reader or the lease ends first.
    async fn is_read(&self, message: &Message, mut leased_at: Duration) -> bool {
        let read = async {
            let mut pause = MIN_PIPE_PAUSE;
            while pipe::has_unread_output() {
                if pipe::reader_is_gone() || self.is_stopping.get() {
                    return !pipe::has_unread_output();
                }
                sleep(pause).await;
                pause = (2 * pause).min(MAX_PIPE_PAUSE);
            }
            true
        };
        let lease_lost = async {
            while let Ok(at) = self.renew(message, leased_at).await {
                leased_at = at;
            }
        };

        tokio::select! {
            biased;
            is_read = read => is_read,
            () = lease_lost => false,
        }
    }

    /// Runs the command for a message whose lease began no earlier than `leased_at`, and settles the message.
    async fn run(&self, message: &Message, mut leased_at: Duration) -> Result<(), Failure> {
        // After a long poll it is unknown when the lease began.
        if self.until_renewal(leased_at).is_zero() {
            leased_at = boottime();
            if let Err(error) = self.queue.extend(message, self.lease).await {
                return unsettled(&message.id, error);
            }
        }
        let mut job = self.start(message, self.time_left(leased_at)).await?;
        let code = loop {
            let renewed = tokio::select! {
                biased;
                code = job.ended() => break code,
                renewed = self.renew(message, leased_at) => renewed,
            };
            match renewed {
                Ok(at) => {
                    leased_at = at;
                    job.allow(self.time_left(leased_at)).await;
                }
                Err(error) => {
                    job.end(self.time_left(leased_at).min(STOP_GRACE)).await;
                    tell!("{}: the lease was lost, so its command was stopped: {error}", inert(&message.id));
                    return Ok(());
                }
            }
        };
        let settled = match code {
            0 => self.queue.acknowledge(message).await,
            _ if self.time_left(leased_at).is_zero() => {
                tell!("{}: the lease could not be extended in time, so its command was killed", inert(&message.id));
                Ok(())
            }
            code => self.give_back(message, code).await,
        };
        settled.or_else(|error| unsettled(&message.id, error))
    }

    /// Starts the command under a keeper, which kills it with all its descendants when the lease expires or this process dies.
    async fn start(&self, message: &Message, left: Duration) -> Result<Kept, Failure> {
        let environment = [
            ("TERCET_QUEUE", self.queue.name().to_string()),
            ("TERCET_MESSAGE_ID", message.id.clone()),
            ("TERCET_DELIVERY", message.deliveries.to_string()),
            ("TERCET_FENCING_TOKEN", message.fencing.unwrap_or_default().to_string()),
            ("TERCET_CONTENT_TYPE", message.content_type.clone()),
            ("TERCET_GROUP", message.attributes.get("group").cloned().unwrap_or_default()),
        ];
        let started = Kept::job(&self.asked.command, &environment, &payload(message)?, left).await;
        started.map_err(|error| failed(format!("cannot start the command for message {}: {error}", inert(&message.id))))
    }

    /// Extends the lease once a third of it has passed, and returns when the new one began. Only `stale_receipt` is final: after
    /// any other error the lease still lasts, and the keeper enforces its end.
    async fn renew(&self, message: &Message, leased_at: Duration) -> Result<Duration, Error> {
        sleep(self.until_renewal(leased_at)).await;
        loop {
            let asked_at = boottime();
            match self.queue.extend(message, self.lease).await {
                Ok(()) => return Ok(asked_at),
                Err(error) if error.code() == Some("stale_receipt") => return Err(error),
                Err(error) => tell!("{}: cannot extend the lease, retrying: {error}", inert(&message.id)),
            }
            sleep(self.lease / 6).await;
        }
    }

    async fn give_back(&self, message: &Message, code: i32) -> Result<(), Error> {
        let doubled = Duration::from_secs(1 << message.deliveries.saturating_sub(1).min(16));
        let delay = self.asked.retry_after.unwrap_or(doubled.min(MAX_RETRY));
        let given = self.queue.give_back(message, delay).await;
        let next = |now: Message| match now.stage {
            Stage::Dead => "it is now a dead letter".into(),
            _ => format!("it is retried in {delay:?}"),
        };
        let now = self.queue.settling().message(self.queue.name(), &message.id).await;
        let next = now.map_or_else(|_| "it was given back".into(), |now| now.map(next).to_string());
        tell!("{}: delivery {} failed with exit code {code}; {next}", inert(&message.id), message.deliveries);
        given
    }

    fn time_left(&self, leased_at: Duration) -> Duration {
        (leased_at + self.lease).saturating_sub(boottime())
    }

    fn until_renewal(&self, leased_at: Duration) -> Duration {
        (leased_at + self.lease / 3).saturating_sub(boottime())
    }
}

#[cfg(test)]
#[test]
fn a_token_that_is_revoked_during_a_long_poll_is_a_refusal_and_no_timeout() {
    let problem = serde_json::json!({ "code": "unauthenticated", "outcome": "unknown" });
    let failure = go_on("retrying", Error::Refused(serde_json::from_value(problem).unwrap())).unwrap_err();
    assert_eq!(failure.code, REFUSED);
}
