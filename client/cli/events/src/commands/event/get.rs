//! `tercet event get`.

use super::KeyArgs;
use super::content::{self, Length};
use clap::Args;
use serde::Deserialize;
use std::time::Duration;
use tercet::client::Patience;
use tercet::confirmers::Confirmation;
use tercet::events::{EventView, VoteView, Wait};
use tercet::{Error, Unverified};
use tercet_api::confirmers::Sequel;
use tercet_cli_kit::exit::{Failure, TIMED_OUT};
use tercet_cli_kit::output::{self, Colour, paint};
use tercet_cli_kit::session::{DEFAULT_WAIT, Globals};
use tercet_cli_kit::wait::WaitArg;
use tercet_core::confirmers::Decision;
use tercet_core::ids::{CloudId, Hash};
use tercet_core::transparency;

/// The key under which an ANCHORED event lists its receipts.
const ANCHORS: &str = "anchors";
/// How long a read may take that only adds to the output.
const LOOK: Duration = Duration::from_secs(3);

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
    let (cloud, limit) = (globals.one_cloud(&client), globals.timeout.unwrap_or(DEFAULT_WAIT));
    let (mut view, waited) = match command.wait.map(Wait::from) {
        None => (cloud.event(&tenant, &key).await?, None),
        Some(wait) if globals.cloud.is_some() => {
            let view = cloud.wait_for(&tenant, &key, wait, Some(limit)).await?;
            let level = view.as_ref().believe("the user waits for the level at the cloud that --cloud names").level;
            (view, Some((wait, level)))
        }
        Some(wait) => match client.wait_for_quorum(&tenant, &key, None, (wait, limit)).await {
            Ok((level, view)) => (view, Some((wait, *level))),
            Err(Error::NoQuorum(why)) => {
                show(globals, &command.key, cloud.with_patience(Patience::once(LOOK)).event(&tenant, &key).await?)?;
                return Err(Failure::new(TIMED_OUT, why).with_key(&key));
            }
            Err(error) => return Err(error.into()),
        },
    };
    // The event is worth showing even if its anchors cannot be read.
    let same = cloud.only(view.cloud()).with_patience(Patience::once(LOOK));
    if let Ok(found) = same.event_anchors(&tenant, &key).await {
        view = view.zip(found).map(|(mut view, found)| {
            if Wait::Final.is_met_by(view.level) && !found.anchors.is_empty() {
                view.extra.insert(ANCHORS.into(), serde_json::json!(found.anchors));
            }
            view
        });
    }
    show(globals, &command.key, view)?;
    match waited.filter(|(wait, level)| !wait.is_met_by(*level)) {
        Some((wait, level)) => {
            Err(super::missed(globals, &client, (&command.key.tenant, &tenant, &key), wait, level).await)
        }
        None => Ok(()),
    }
}

pub fn show(globals: &Globals, asked: &KeyArgs, view: Unverified<EventView>) -> Result<(), Failure> {
    let contents = super::command(globals, &asked.tenant, "tercet event contents", &asked.key()?);
    let hint = view.as_ref().map(|view| match has_several_contents(view) && !globals.is_json() {
        true => format!("to see which cloud voted for which content: `{contents}`"),
        false => String::new(),
    });
    globals.show(view, draw)?;
    super::hint(globals, hint);
    Ok(())
}

fn has_several_contents(view: &EventView) -> bool {
    view.marks.conflict || view.votes.iter().any(|vote| is_other_content(view, vote.content_hash))
}

fn draw(view: &EventView) -> String {
    let sequel = Sequel::deserialize(&view.extra).unwrap_or_default();
    let level = if sequel.rejected { paint(Colour::Red, "rejected") } else { output::level(view.level) };
    let erased = sequel.has_erased_correction.then(|| "an erased event".to_owned());
    let mut rows = vec![
        ("id", view.id.clone()),
        ("source", view.source.clone()),
        ("tenant", view.tenant.to_string()),
        ("level", format!("{level}{}", if sequel.rejected { " (QUARANTINED)".into() } else { marks(view) })),
        ("corrected by", output::listed(sequel.corrected_by.iter().map(ToString::to_string).chain(erased), ", ")),
        ("withdrawn", if sequel.withdrawn { "by its submitter".into() } else { String::new() }),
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

        let mut shown = envelope.clone();
        shown.insert("id".into(), view.id.as_str().into());
        // An envelope shows no payload as null.
        shown.retain(|name, value| name != "payload" || !value.is_null());
        if let Ok(shown) = serde_json::from_str(&serde_json::Value::Object(shown).to_string()) {
            rows.extend(content::rows(&shown, Length::Short));
        }
    }
    for anchor in view.extra.get(ANCHORS).and_then(|anchors| anchors.as_array()).into_iter().flatten() {
        let (method, time) = (output::text(&anchor["method"]), output::moment(&anchor["time"]));
        rows.push(("anchor", format!("{method} at {time}, snapshot {}", anchor["snapshot"])));
    }
    format!("{}\n\n{}{}", output::fields(&rows), votes(&view.votes), decisions(view).unwrap_or_default())
}

/// Who has decided for each cloud, in a tenant with confirmers.
fn decisions(view: &EventView) -> Option<String> {
    let confirmation: Confirmation = serde_json::from_value(view.extra.get("confirmation")?.clone()).ok()?;
    let rows = confirmation.confirmers?.into_iter().map(|(cloud, accounts)| {
        let vote = view.votes.iter().find(|vote| vote.cloud == cloud);
        let backs = |it: &&Decision| {
            let verdict = serde_json::json!(transparency::Verdict::from(it.verdict));
            vote.is_some_and(|vote| {
                it.cloud == cloud && verdict == vote.verdict && vote.content_hash == Some(it.content_hash)
            })
        };
        let said = match (confirmation.decisions.iter().map(|signed| &signed.decision).find(backs), vote) {
            (Some(decision), _) => {
                let mut row = decision_row(decision);
                if is_other_content(view, Some(decision.content_hash)) {
                    row[1] += " (another content)";
                }
                return row;
            }
            (None, Some(_)) => [paint(Colour::Red, "voted without a known decision"), String::new()],
            (None, None) => ["none".into(), output::listed(accounts, " or ")],
        };
        [vec![cloud.to_string()], said.into(), vec![String::new(); 2]].concat()
    });
    Some(format!("\n\n{}", output::table(DECISION_COLUMNS, rows)))
}

fn is_other_content(view: &EventView, voted: Option<Hash>) -> bool {
    voted.zip(view.content_hash).is_some_and(|(voted, shown)| voted != shown)
}

pub const DECISION_COLUMNS: &[&str] = &["cloud", "decision", "confirmer", "at", "reason"];

pub fn decision_row(decision: &Decision) -> Vec<String> {
    let (verdict, at) = (output::text(&serde_json::json!(decision.verdict)), output::moment(&decision.at.0.into()));
    vec![decision.cloud.to_string(), verdict, decision.account.clone(), at, decision.reason.clone()]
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
