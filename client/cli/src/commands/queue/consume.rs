//! `tercet queue consume`.

use super::Named;
use super::peek::payload_line;
use crate::exit::{Failure, OTHER};
use crate::output;
use crate::session::{Globals, parse_duration};
use clap::Args;
use futures::future::try_join_all;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use std::cell::Cell;
use std::ffi::OsString;
use std::os::fd::AsFd;
use std::process::Stdio;
use std::time::Duration;
use tercet::queues::{Message, Queue, Stage, payload};
use tercet::{Error, tell};
use tokio::io::AsyncWriteExt;
use tokio::process::{Child, Command};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{Instant, sleep};

/// So long one request waits for messages. It is not broken off, which could leave some in flight: so long it takes to stop.
const POLL: Duration = Duration::from_secs(1);
/// A message that failed waits a second, then twice as long each time, up to this.
const MAX_RETRY: Duration = Duration::from_secs(300);

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet queue consume shop/jobs
  tercet queue consume shop/jobs --count 1 -o json
  tercet queue consume shop/jobs --parallel 4 -- ./resize
  tercet queue consume shop/prices --cloud aws --idle 2s --batch 256

A message is acknowledged once it is printed, or when its command ends with 0; else it is given back.
What a pipe takes counts as printed, read or not: use --count or `queue peek`, not `| head`.
The command reads the payload on stdin. Its environment has TERCET_QUEUE, TERCET_MESSAGE_ID, TERCET_DELIVERY,
TERCET_FENCING_TOKEN, TERCET_CONTENT_TYPE and TERCET_GROUP. Its lease is extended while it runs.
Ctrl-C or SIGTERM lets commands finish; a second one kills them.")]
pub struct Consume {
    #[command(flatten)]
    named: Named,
    /// End after so many deliveries
    #[arg(long, short = 'n', value_name = "N")]
    count: Option<u64>,
    /// End when nothing came for so long
    #[arg(long, value_name = "DURATION", value_parser = tercet::duration::parse)]
    idle: Option<Duration>,
    /// How long a message stays ours if this process dies [default: the queue's lease]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    lease: Option<Duration>,
    /// Print and acknowledge so many at once, 1 to 1024, which is faster
    #[arg(long, value_name = "N", default_value_t = 1, conflicts_with = "command", value_parser = clap::value_parser!(u64).range(1..=1024))]
    batch: u64,
    /// Commands at once, 1 to 256
    #[arg(long, value_name = "N", default_value_t = 1, requires = "command", value_parser = clap::value_parser!(u16).range(1..=256))]
    parallel: u16,
    /// When a message comes again whose command failed [default: 1s, doubled each time up to 5m]
    #[arg(long, value_name = "DURATION", requires = "command", value_parser = tercet::duration::parse)]
    retry_after: Option<Duration>,
    /// What to run for each message
    #[arg(value_name = "COMMAND", last = true)]
    command: Vec<OsString>,
}

struct Consumer<'a> {
    globals: &'a Globals,
    asked: &'a Consume,
    queue: Queue,
    lease: Duration,
    /// Deliveries that nobody has asked for yet.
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
            return Err(Failure::new(OTHER, "stopped; what was in flight comes again when its lease is over"));
        }
        tell!("finishing what is under way; once more to stop at once");
    }
}

fn failed(error: impl ToString) -> Failure {
    Failure::new(OTHER, error.to_string())
}

/// Then nothing can be printed, and every command that prints would fail.
fn reader_is_gone() -> bool {
    let stdout = std::io::stdout();
    let mut asked = [PollFd::new(stdout.as_fd(), PollFlags::empty())];
    poll(&mut asked, PollTimeout::ZERO).is_ok() && asked[0].revents().is_some_and(|it| it.contains(PollFlags::POLLERR))
}

/// A consumer outlasts outages, and leases that ran out: the message comes again.
fn go_on(about: &str, error: Error) -> Result<(), Failure> {
    if !error.is_retryable() && error.code() != Some("stale_receipt") {
        return Err(error.into());
    }
    tell!("{about}: {error}");
    Ok(())
}

impl Consumer<'_> {
    async fn work(&self) -> Result<(), Failure> {
        let (idle, mut since) = (self.asked.idle.unwrap_or(Duration::MAX), Instant::now());
        while self.left.get() > 0 && !self.is_stopping.get() && !reader_is_gone() {
            let max = self.left.get().min(self.asked.batch);
            self.left.update(|left| left - max);
            let wait = POLL.min(idle.saturating_sub(since.elapsed()));
            let received = self.queue.receive_for(max as usize, wait, self.lease).await;
            self.left.update(|left| left + (max - received.as_ref().map_or(0, Vec::len) as u64));
            match received {
                Ok(messages) if !messages.is_empty() => {
                    self.handle(&messages).await?;
                    since = Instant::now();
                }
                nothing if since.elapsed() >= idle => return Ok(nothing.map(drop)?),
                nothing => nothing.map(drop).or_else(|error| go_on("trying on", error))?,
            }
        }
        Ok(())
    }

    async fn handle(&self, messages: &[Message]) -> Result<(), Failure> {
        let handled =
            if self.asked.command.is_empty() { self.print(messages).await } else { self.run(&messages[0]).await };
        if handled.is_err() {
            // Otherwise they come again when their leases are over.
            let _ = try_join_all(messages.iter().map(|message| self.queue.give_back(message, Duration::ZERO))).await;
        }
        handled
    }

    async fn print(&self, messages: &[Message]) -> Result<(), Failure> {
        let line = |message: &Message| match self.globals.is_json() {
            true => serde_json::to_string(message).expect("it has string keys") + "\n",
            false => format!("{}\t{}\n", message.id, payload_line(message)),
        };
        output::print(&messages.iter().map(line).collect::<String>())?;
        match self.queue.acknowledge_all(messages).await {
            Ok(refused) => refused.values().take(1).for_each(|why| tell!("{} may come again: {why}", refused.len())),
            Err(error) => go_on("these may come again", error)?,
        }
        Ok(())
    }

    async fn run(&self, message: &Message) -> Result<(), Failure> {
        let (bytes, mut child) = (payload(message)?, self.start(message).map_err(failed)?);
        let mut stdin = child.stdin.take().expect("it is piped");
        // A command need not read it.
        tokio::spawn(async move { stdin.write_all(&bytes).await });
        let status = tokio::select! {
            status = child.wait() => status,
            () = self.keep(message) => child.wait().await,
        };
        let settled = match status.map_err(failed)? {
            status if status.success() => self.queue.acknowledge(message).await,
            status => {
                let doubled = Duration::from_secs(1 << message.deliveries.saturating_sub(1).min(16));
                let delay = self.asked.retry_after.unwrap_or(doubled.min(MAX_RETRY));
                let given = self.queue.give_back(message, delay).await;
                let is_dead = self.queue.message(&message.id).await.is_ok_and(|now| now.stage == Stage::Dead);
                let next = if is_dead { "it is a dead letter now".into() } else { format!("given back for {delay:?}") };
                tell!("{}: delivery {} failed ({status}); {next}", message.id, message.deliveries);
                given
            }
        };
        settled.or_else(|error| go_on(&message.id, error))
    }

    /// In a process group of its own, so Ctrl-C does not reach it; and it does not outlive this process.
    fn start(&self, message: &Message) -> std::io::Result<Child> {
        let environment = [
            ("TERCET_QUEUE", self.queue.name().to_string()),
            ("TERCET_MESSAGE_ID", message.id.clone()),
            ("TERCET_DELIVERY", message.deliveries.to_string()),
            ("TERCET_FENCING_TOKEN", message.fencing.unwrap_or_default().to_string()),
            ("TERCET_CONTENT_TYPE", message.content_type.clone()),
            ("TERCET_GROUP", message.attributes.get("group").cloned().unwrap_or_default()),
        ];
        let mut command = Command::new(tercet::kept::this_program()?);
        command.args(["exec-child", &std::process::id().to_string(), "--"]).args(&self.asked.command);
        command.envs(environment).stdin(Stdio::piped()).process_group(0).kill_on_drop(true).spawn()
    }

    /// Extends a lease until that is refused.
    async fn keep(&self, message: &Message) {
        loop {
            sleep(self.lease / 3).await;
            if let Err(error) = self.queue.extend(message, self.lease).await
                && !error.is_retryable()
            {
                return tell!("{}: another consumer may get it while its command runs here: {error}", message.id);
            }
        }
    }
}
