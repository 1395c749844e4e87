//! `tercet queue peek` and `dead`.

use super::Named;
use clap::Args;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use tercet::OneCloud;
use tercet::queues::{DeadReason, Message, QueueName, ShownMessage, ShownMessages, Stage};
use tercet_cli_kit::exit::Failure;
use tercet_cli_kit::output::{self, listed};
use tercet_cli_kit::session::Globals;

/// How many characters of a payload a table shows.
const MAX_CHARS: usize = 60;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet queue peek shop/jobs
  tercet queue peek shop/jobs --stage waiting
  tercet queue peek shop/jobs ship-17")]
pub struct Peek {
    #[command(flatten)]
    named: Named,
    /// Show one message, even if it has ended
    #[arg(value_name = "ID", conflicts_with = "stage")]
    id: Option<String>,
    /// Show only messages in this stage [default: all except dead letters]
    #[arg(long, value_name = "STAGE", value_parser = stages())]
    stage: Option<Stage>,
    /// Maximum number of messages to show
    #[arg(long, value_name = "N", default_value_t = 20)]
    limit: u32,
}

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet queue dead shop/jobs
  tercet queue dead shop/jobs --limit 10000 -o json

A message becomes a dead letter after max_deliveries deliveries, or after waiting max_wait for a message in its `after` list.")]
pub struct Dead {
    #[command(flatten)]
    named: Named,
    /// Maximum number of messages to show
    #[arg(long, value_name = "N", default_value_t = 20)]
    limit: u32,
}

fn stages() -> impl TypedValueParser<Value = Stage> {
    PossibleValuesParser::new(Stage::HELD.map(Stage::as_str))
        .try_map(|text| serde_json::from_value::<Stage>(text.into()))
}

pub async fn peek(globals: &Globals, command: &Peek) -> Result<(), Failure> {
    let Some(id) = &command.id else {
        return list(globals, &command.named, command.stage, command.limit as usize).await;
    };
    let (cloud, name) = command.named.reader(globals)?;
    globals.show(cloud.message(&name, id).await?.map(ShownMessage::from), |it| fields(&it.message))
}

fn fields(message: &Message) -> String {
    let [reached, missing] =
        if message.stage == Stage::TimeoutExceeded { ["voted", "did not vote"] } else { ["done at", "not at"] };
    let attributes: Vec<String> = message.attributes.iter().map(|(name, value)| format!("{name}={value:?}")).collect();
    output::fields(&[
        ("id", message.id.clone()),
        ("stage", stage_of(message)),
        ("deliveries", message.deliveries.to_string()),
        ("waits for", listed(&message.waits_for, ", ")),
        (reached, listed(&message.reached, ", ")),
        (missing, listed(&message.missing, ", ")),
        ("attributes", listed(&attributes, " ")),
        ("content type", message.content_type.clone()),
        ("payload", payload_line(message)),
    ])
}

pub async fn dead(globals: &Globals, command: &Dead) -> Result<(), Failure> {
    list(globals, &command.named, Some(Stage::Dead), command.limit as usize).await
}

async fn list(globals: &Globals, named: &Named, stage: Option<Stage>, limit: usize) -> Result<(), Failure> {
    match (&globals.cloud, stage) {
        (None, Some(Stage::Dead)) => drop(named.open_dead_letters(globals).await?),
        (None, _) => drop(named.open_at_cloud(globals).await?),
        (Some(_), _) => {}
    }
    let (cloud, name) = &named.reader(globals)?;
    // A cursor is the last `seq`, and the number of messages so far. One more than the limit shows whether there are more.
    let fetch = |cloud: OneCloud, after: Option<(u64, usize)>| async move {
        let (seq, count) = after.unwrap_or_default();
        Ok(cloud.peek(name, stage, seq, limit + 1 - count).await?.map(|page| (count + page.len(), page)))
    };
    let next = |(count, page): &(usize, Vec<Message>)| (*count <= limit).then_some((page.last()?.seq?, *count));
    let all = cloud.pages(fetch, next).await?.map(|pages| Vec::from_iter(pages.into_iter().flat_map(|page| page.1)));
    if all.as_ref().map(|all| all.len() > limit).believe("it only adds a note to this cloud's list") {
        tercet::tell!("showing the first {limit} messages; raise --limit to see more");
    }
    let shown = all.map(|all| ShownMessages::from(Vec::from_iter(all.into_iter().take(limit))));
    globals.show(shown, |shown| table(name, stage, &shown.messages))
}

fn table(name: &QueueName, stage: Option<Stage>, messages: &[ShownMessage]) -> String {
    if messages.is_empty() {
        return format!("queue {name} has no {} messages", stage.map_or("pending", Stage::as_str));
    }
    let row = |it: &Message| {
        let mut payload = payload_line(it);
        if let Some((cut, _)) = payload.char_indices().nth(MAX_CHARS) {
            payload.replace_range(cut.., "…");
        }
        let waits_for =
            if it.stage == Stage::Elsewhere { listed(&it.missing, ", ") } else { listed(&it.waits_for, ", ") };
        let group = it.attributes.get("group").cloned().unwrap_or_default();
        vec![it.id.clone(), stage_of(it), it.deliveries.to_string(), group, waits_for, payload]
    };
    output::table(
        &["id", "stage", "deliveries", "group", "waits for", "payload"],
        messages.iter().map(|it| row(&it.message)),
    )
}

/// Returns a message's stage. For a dead letter it adds the reason, if that can still be inferred.
fn stage_of(message: &Message) -> String {
    match DeadReason::of(message) {
        Some(DeadReason::MaxWait) => "dead: waited too long",
        Some(DeadReason::MaxDeliveries) => "dead: failed too often",
        _ => message.stage.as_str(),
    }
    .into()
}

/// Formats a payload as one line of JSON, with control characters escaped for the terminal.
pub fn payload_line(message: &Message) -> String {
    let harmless = |char: char| if char.is_control() { format!("\\u{:04x}", u32::from(char)) } else { char.into() };
    match (&message.payload, &message.payload_base64) {
        (Some(json), _) if json.get().contains(char::is_control) => json.get().chars().map(harmless).collect(),
        (Some(json), _) => json.get().to_owned(),
        (None, bytes) => bytes.iter().map(|bytes| format!("base64:{bytes}")).collect(),
    }
}
