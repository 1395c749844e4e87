//! `tercet event feed`: a tenant's confirmed events with their payloads, for a consumer.

use super::content;
use clap::Args;
use std::time::Duration;
use tercet::confirmers::describe;
use tercet::feed::{FeedEvent, FeedOutcome, Filter, MAX_PAGE, Start, resume_from};
use tercet_cli_kit::exit::{Failure, OTHER};
use tercet_cli_kit::output::{self, Growing};
use tercet_cli_kit::session::{Globals, TenantArgs};
use tokio::time::sleep;

/// How long one read waits for news.
const WAIT: Duration = Duration::from_secs(30);
/// The pause after a read that may succeed later.
const AFTER_FAILURE: Duration = Duration::from_secs(1);
/// How long a requested cut may take, unless `--timeout` says otherwise.
pub(super) const CUT_TIMEOUT: Duration = Duration::from_secs(40);

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet event feed --cut
  tercet event feed --tenant pay --type payment --subject order-17
  tercet event feed --from now --follow
  tercet event feed --tenant pay --outcomes --decisions -o json
  tercet event feed --from \"$CURSOR\" --follow --settled -o json

Two clouds must agree on the events, and each payload is checked against its hash. The order is the same at every cloud: cut by cut of \
the audit log, within a cut by the events' time, and a correction after its event. With -o json, each event is one line; that of an \
erased event has `erased` and no `id`.

To resume, pass the `cursor` of the last event that you processed. If the feed has gone back since, as after a restore, the exit \
code is 3, and the error names the cursor to use instead.")]
pub struct Feed {
    /// Resume at this cursor; `now` skips the events that the feed has so far
    #[arg(long, value_name = "CURSOR", default_value = "0")]
    from: Start,
    /// Only events with this CloudEvents type
    #[arg(long = "type", value_name = "TYPE")]
    kind: Option<String>,
    /// Only events with this CloudEvents subject
    #[arg(long, value_name = "TEXT")]
    subject: Option<String>,
    /// Only events that no lying cloud can roll back. New ones wait while a cloud is down
    #[arg(long)]
    settled: bool,
    /// Also show rejected events, and later erasures of earlier ones. Each line then has an `outcome`
    #[arg(long)]
    outcomes: bool,
    /// Add the confirmers' decisions to each event
    #[arg(long)]
    decisions: bool,
    /// Keep waiting for new events, also through outages
    #[arg(long, short)]
    follow: bool,
    /// First have the clouds list the latest events; needs the operator right
    #[arg(long)]
    cut: bool,
    #[command(flatten)]
    tenant: TenantArgs,
}

pub async fn run(globals: &Globals, command: Feed) -> Result<(), Failure> {
    let (context, client) = globals.asking()?;
    let tenant = command.tenant.tenant(&context)?;
    if command.cut {
        globals.interactive(&context, CUT_TIMEOUT)?.list_confirmed_events(&tenant).await?;
    }

    let mut filter = Filter::default();
    filter.kind = command.kind;
    filter.subject = command.subject;
    filter.settled = command.settled;
    filter.outcomes = command.outcomes;
    filter.decisions = command.decisions;
    let has_filter = filter.kind.is_some() || filter.subject.is_some();
    let from = loop {
        match client.feed_cursor(&tenant, &filter, command.from).await {
            Err(error) if command.follow && error.is_retryable() => pause_after(&error).await,
            found => break found?,
        }
    };
    let mut feed = client.feed(&tenant, filter, from);
    let wait = if command.follow { WAIT } else { Duration::ZERO };

    let mut table = Growing::default();
    let mut is_empty = true;
    loop {
        let before = feed.cursor();
        let page = match feed.next(MAX_PAGE, wait).await {
            Ok(page) => page,
            Err(error) if command.follow && error.is_retryable() => {
                pause_after(&error).await;
                continue;
            }
            Err(error) => {
                let resume = resume_from(&error);
                return Err(resume.into_iter().fold(error.into(), Failure::resuming_from));
            }
        };
        if !page.events.is_empty() {
            is_empty = false;
            output::part(&match globals.is_json() {
                true => lines(&page.events)?,
                false => {
                    table.rows(&["id", "source", "time", "type", "subject", "payload"], page.events.iter().map(row))
                }
            })?;
        } else if command.follow && has_filter && page.cursor != before {
            tercet::tell!("no event matched; resume with --from {}", page.cursor);
        }
        if !page.has_more && !command.follow {
            break;
        }
    }

    if is_empty && !globals.is_json() {
        let hint = if command.cut { "" } else { "; new ones take up to a minute, unless you add --follow" };
        tercet::tell!("the feed of tenant {tenant} has no further events{hint}");
    }

    // In JSON, each event has its cursor, and that is enough unless events were skipped.
    if !globals.is_json() || has_filter || command.from == Start::Now {
        tercet::tell!("resume with --from {}", feed.cursor());
    }
    Ok(())
}

async fn pause_after(error: &tercet::Error) {
    tercet::tell!("warning: {error}; trying again");
    sleep(AFTER_FAILURE).await;
}

fn lines(events: &[FeedEvent]) -> Result<String, Failure> {
    let line = |event| serde_json::to_string(event).map(|json| json + "\n");
    events.iter().map(line).collect::<Result<_, _>>().map_err(|error| Failure::new(OTHER, error.to_string()))
}

fn row(event: &FeedEvent) -> Vec<String> {
    let Some(shown) = &event.content else {
        let cause = event.erased.as_ref().map_or("", |order| order.reason());
        let which = if event.and_earlier { "every event up to" } else { "the event at" };
        let note = format!("{which} position {} was erased {cause}", event.position);
        return ["-", "", "", "", "", &note].map(str::to_owned).into();
    };
    let attribute = |name: &str| shown.attributes.get(name).cloned().unwrap_or_default();
    let mut payload = content::shortened(&content::payload(shown));
    if let Some(superseded) = &shown.supersedes {
        payload += &format!(" (supersedes {})", superseded.id());
    }
    if event.outcome == Some(FeedOutcome::Rejected) {
        payload.insert_str(0, "REJECTED ");
    }
    payload.extend(event.decisions.iter().flatten().map(|decision| format!(" ({})", describe(decision))));
    vec![shown.id.clone(), shown.source.clone(), attribute("time"), attribute("type"), attribute("subject"), payload]
}
