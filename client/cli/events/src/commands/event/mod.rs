//! `tercet event`.

mod certificate;
mod confirm;
pub mod content;
mod contents;
mod decide;
pub mod decided;
mod erase;
mod erasure;
mod feed;
mod get;
pub mod import;
mod list;
mod lookup;
mod reject;
mod review;
mod submit;
mod withdraw;

use clap::{Args, Subcommand};
use std::time::Duration;
use tercet::confirmers::Verdict;
use tercet::events::{Until, Wait};
use tercet::quarantine::Quarantine;
use tercet::standing::Standing;
use tercet::{Client, Error, OneCloud, Reply};
use tercet_cli_kit::exit::{Failure, REFUSED, TIMED_OUT};
use tercet_cli_kit::session::{Globals, TenantArgs};
use tercet_core::events::Level;
use tercet_core::ids::{EventKey, Hash, TenantId};
use tercet_core::quote;
use tercet_core::rejection::Code;

/// How long an event may take to reach its level before it is sent to all clouds, because the one that accepted it may have dropped it.
const RESEND_AFTER: Duration = Duration::from_millis(500);

/// Submit, confirm, read, consume, import and erase events, and resolve conflicts
#[derive(Debug, Subcommand)]
#[command(display_order = 0)]
pub enum Command {
    /// Sign and submit one event
    Submit(submit::Submit),
    /// Show one event: envelope, level, votes and marks
    Get(get::Get),
    /// List a tenant's events, or those of one subject
    List(list::List),
    /// Consume a tenant's confirmed events with their payloads, each once and in order
    Feed(feed::Feed),
    /// Import a file of CloudEvents
    Import(import::Import),
    /// Confirm an event for one cloud (tenants with manual confirmation)
    Confirm(confirm::Confirm),
    /// Reject an event for one cloud (tenants with manual confirmation)
    Reject(reject::Reject),
    /// Decide the events that wait at one cloud, by a program or at the terminal
    Review(review::Review),
    /// Ask for the rejection of your event that still waits for a decision
    Withdraw(withdraw::Withdraw),
    /// Show every content submitted under an ID, and which clouds voted for it
    Contents(contents::Contents),
    /// Resolve a conflict between two FINAL contents by recording which one applies
    Decide(decide::Decide),
    /// Fetch the certificate of a FINAL or SEALED event
    Certificate(certificate::Certificate),
    /// Erase an event's payload from every cloud, and keep the proof that it was there
    Erase(erase::Erase),
    /// Show on which nodes erased payloads are gone
    Erasure(erasure::Erasure),
}

/// Names an event of a tenant.
#[derive(Debug, Clone, Args)]
pub struct KeyArgs {
    /// The event ID
    #[arg(value_name = "ID")]
    id: String,
    /// The event's CloudEvents source
    #[arg(long, value_name = "SOURCE", default_value = "", hide_default_value = true)]
    source: String,
    #[command(flatten)]
    tenant: TenantArgs,
}

impl KeyArgs {
    fn key(&self) -> Result<EventKey, Failure> {
        Ok(EventKey::new(self.source.clone(), self.id.clone())?)
    }
}

pub async fn run(globals: &Globals, command: Command) -> Result<(), Failure> {
    match command {
        Command::Submit(command) => submit::run(globals, command).await,
        Command::Get(command) => get::run(globals, command).await,
        Command::List(command) => list::run(globals, command).await,
        Command::Feed(command) => feed::run(globals, command).await,
        Command::Import(command) => import::run(globals, command).await,
        Command::Confirm(command) => confirm::run(globals, &command.answer, Verdict::Confirm).await,
        Command::Reject(command) => confirm::run(globals, &command.answer, Verdict::Reject).await,
        Command::Review(command) => review::run(globals, &command).await,
        Command::Withdraw(command) => withdraw::run(globals, &command).await,
        Command::Contents(command) => contents::run(globals, command).await,
        Command::Decide(command) => decide::run(globals, command).await,
        Command::Certificate(command) => certificate::run(globals, command).await,
        Command::Erase(command) => erase::run(globals, &command).await,
        Command::Erasure(command) => erasure::run(globals, &command).await,
    }
}

/// Returns a command for this event that the user can paste.
fn command(globals: &Globals, tenant: &TenantArgs, words: &'static str, key: &EventKey) -> quote::Command {
    let source = Some(key.source()).filter(|source| !source.is_empty());
    globals.suggest(tenant, quote::Command::new(words).arg(key.id()).options("--source", source))
}

/// Returns the error for a wait that ended before the event reached the wanted level.
async fn missed(
    globals: &Globals,
    client: &Client,
    (args, tenant, key): (&TenantArgs, &TenantId, &EventKey),
    wait: Wait,
    level: Level,
) -> Failure {
    if level == Level::Quarantined {
        if let Ok(Some(quarantine)) = Quarantine::read(client, tenant, key, None).await
            && quarantine.is_rejected()
        {
            return Error::Refused(quarantine.problem(Code::Rejected)).into();
        }
        let why = "this content is QUARANTINED: the clouds rejected it or voted for other contents under the same ID, so it cannot reach a quorum";
        return Failure::new(REFUSED, format!("{why}; see `{}`", command(globals, args, "tercet event get", key)));
    }
    let end = if level == Level::Final { "which needs all three clouds" } else { "when the timeout expired" };
    let awaited = awaited(&Standing::read(client, tenant, key).await, tenant, key);
    let advice = awaited.filter(|_| level == Level::Pending).unwrap_or_else(|| "see `tercet status`".into());
    let (level, wanted) = (tercet::events::level_name(level), wait.as_str().to_uppercase());
    Failure::new(TIMED_OUT, format!("the event was accepted but is {level}, not {wanted}, {end}; {advice}"))
        .with_key(key)
}

/// Says whose confirmation is missing, with a command for them. It has no context, because theirs is another.
fn awaited(standing: &Standing<'_>, tenant: &TenantId, key: &EventKey) -> Option<String> {
    let source = Some(key.source()).filter(|source| !source.is_empty());
    let confirm = quote::Command::new("tercet event confirm").arg(key.id()).options("--source", source);
    Some(format!(
        "it waits for {}. Whoever confirms there runs `{}` with their own context",
        standing.awaited()?,
        confirm.option("--tenant", tenant).words("--cloud CLOUD")
    ))
}

/// Waits for the level of an event that one cloud has accepted, and returns the one that a quorum reports in the end.
async fn reach<T>(
    client: &Client,
    (tenant, key, content): (&TenantId, &EventKey, Hash),
    submit: impl AsyncFn(OneCloud) -> Reply<T>,
    (until, limit): (Until, Duration),
    may_resend: bool,
) -> Result<Level, Failure> {
    let refusal = async {
        tokio::time::sleep(RESEND_AFTER).await;
        let resend = |cloud: OneCloud| async { Ok(submit(cloud).await?.map(drop)) };
        match client.quorum("the submission", resend).await {
            Err(error @ Error::Refused(_)) if !error.is_retryable() => error,
            _ => std::future::pending().await,
        }
    };
    let reached = async {
        match until {
            Until::Level(wait) => Ok(client.wait_for_quorum(tenant, key, Some(&content), (wait, limit)).await?.0),
            Until::Accepted | Until::Stored => client.wait_until_stored((tenant, key, &content), limit).await,
        }
    };
    tokio::select! {
        error = refusal, if may_resend => Err(error.into()),
        reached = reached => match reached {
            Ok(level) => Ok(*level),
            Err(error) => {
                let why = format!("one cloud accepted the event, but its level is not confirmed: {error}");
                Err(Failure::new(TIMED_OUT, why).with_key(key))
            }
        },
    }
}

/// Writes a hint that one cloud's answer calls for to stderr, unless it is empty.
pub fn hint(globals: &Globals, hint: tercet::Unverified<String>) {
    let hint = globals.showing(hint);
    if !hint.is_empty() {
        tercet::tell!("{hint}");
    }
}
