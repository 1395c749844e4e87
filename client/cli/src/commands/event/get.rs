//! `tercet event get`.

use super::{KeyArgs, WaitArg};
use crate::exit::Failure;
use crate::output::{self, Colour, paint};
use crate::session::{DEFAULT_WAIT, Globals};
use clap::Args;
use tercet::events::{EventView, VoteView, Wait};
use tercet_core::ids::CloudId;

/// The key under which an ANCHORED event lists its receipts.
const ANCHORS: &str = "anchors";

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet event get order-17
  tercet event get order-17 --source /shop -o json
  tercet event get order-17 --wait sealed --timeout 1m
  tercet event get order-17 --cloud aws      (as aws sees it)")]
pub struct Get {
    #[command(flatten)]
    key: KeyArgs,
    /// Wait until the event reaches this level
    #[arg(long, value_enum, value_name = "LEVEL")]
    wait: Option<WaitArg>,
}

pub async fn run(globals: &Globals, command: Get) -> Result<(), Failure> {
    let (context, client) = globals.asking()?;
    let (tenant, key) = (command.key.tenant.tenant(&context)?, command.key.key()?);
    let (route, wait) = (globals.reading(), command.wait.map(Wait::from));
    let mut view = match wait {
        None => client.event(&route, &tenant, &key).await?,
        Some(wait) => {
            client.wait_for(&route, &tenant, &key, wait, Some(globals.timeout.unwrap_or(DEFAULT_WAIT))).await?
        }
    };
    if let Some(wait) = wait.filter(|wait| wait.is_met_by(view.level) && globals.cloud.is_none()) {
        super::confirm_level(&client, &tenant, &key, view.content_hash.as_ref(), wait).await?;
    }
    // Older nodes lack the route, and the event is worth showing without its anchors.
    if Wait::Final.is_met_by(view.level)
        && let Ok(found) = client.event_anchors(&route, &tenant, &key).await
        && !found.anchors.is_empty()
    {
        view.extra.insert(ANCHORS.into(), serde_json::json!(found.anchors));
    }
    show(globals, &command.key, &view)?;
    match wait.filter(|wait| !wait.is_met_by(view.level)) {
        Some(wait) => Err(super::missed(globals, &command.key.tenant, wait, view.level, &key)),
        None => Ok(()),
    }
}

pub fn show(globals: &Globals, asked: &KeyArgs, view: &EventView) -> Result<(), Failure> {
    if globals.is_json() {
        return output::json(view);
    }
    let mut rows = vec![
        ("id", view.id.clone()),
        ("source", view.source.clone()),
        ("tenant", view.tenant.to_string()),
        ("level", format!("{}{}", output::level(view.level), marks(view))),
        ("content hash", view.content_hash.map_or_else(|| "-".into(), |hash| hash.to_string())),
    ];
    if let Some(envelope) = &view.envelope {
        let text = |name: &str| envelope.get(name).map_or_else(|| "-".into(), output::text);
        rows.push(("origin", text("originCloud")));
        rows.push(("region", text("region")));
        rows.push(("logical clock", text("logicalClock")));
        rows.push(("created", envelope.get("createdAt").map_or_else(|| "-".into(), output::moment)));
        rows.push(("hash", text("hash")));
        rows.push(("signed", envelope.get("signature").is_some_and(|value| !value.is_null()).to_string()));
        let other = envelope.get("payloadBase64").map(|base64| format!("base64 {}", output::text(base64)));
        rows.push(("payload", shortened(&other.unwrap_or_else(|| text("payload")))));
    }
    for anchor in view.extra.get(ANCHORS).and_then(|anchors| anchors.as_array()).into_iter().flatten() {
        let (method, time) = (output::text(&anchor["method"]), output::moment(&anchor["time"]));
        rows.push(("anchor", format!("{method} at {time}, snapshot {}", anchor["snapshot"])));
    }
    output::print(&format!("{}\n\n{}", output::fields(&rows), votes(&view.votes)))?;
    if view.marks.conflict {
        let contents = super::command(globals, &asked.tenant, "contents", &asked.key()?);
        tercet::tell!("to see which cloud voted for which content: `{contents}`");
    }
    Ok(())
}

pub fn votes(votes: &[VoteView]) -> String {
    let rows = votes.iter().map(|vote| {
        let audited: Vec<&str> = vote.audited_by.iter().map(CloudId::as_str).collect();
        let audited = if audited.is_empty() { "none yet".into() } else { audited.join(", ") };
        let is_convicted = vote.extra.get("convicted").is_some_and(|convicted| *convicted == true);
        let cloud = format!("{}{}", vote.cloud, if is_convicted { " (convicted)" } else { "" });
        vec![cloud, vote.verdict.clone(), vote.index.to_string(), audited]
    });
    output::table(&["cloud", "vote", "leaf", "audited by"], rows)
}

fn marks(view: &EventView) -> String {
    let marks = view.marks;
    let said = [
        (view.extra.contains_key(ANCHORS), Colour::Green, "ANCHORED"),
        (marks.review, Colour::Yellow, "REVIEW: the level depends on a convicted cloud"),
        (marks.conflict, Colour::Red, "CONFLICT: two contents are FINAL; an operator must decide"),
        (marks.dissent, Colour::Yellow, "dissent: one vote differs"),
        (marks.actionable, Colour::Yellow, "actionable: every vote is known and audited"),
    ];
    said.iter().filter(|(set, ..)| *set).map(|(_, colour, text)| format!("  {}", paint(*colour, text))).collect()
}

pub fn shortened(text: &str) -> String {
    /// How many characters of a payload are shown. `-o json` shows all of it.
    const MAX_CHARS: usize = 200;
    match text.char_indices().nth(MAX_CHARS) {
        None => text.to_owned(),
        Some((end, _)) => format!("{} ... ({} bytes, all with -o json)", &text[..end], text.len()),
    }
}
