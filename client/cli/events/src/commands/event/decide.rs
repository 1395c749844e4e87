//! `tercet event decide`.

use clap::Args;
use serde_json::json;
use tercet::OneCloud;
use tercet::client::{Patience, Route};
use tercet::contents::ContentsView;
use tercet::events::{Draft, Receipt, Until, Wait};
use tercet_cli_kit::exit::{Failure, REFUSED, TIMED_OUT};
use tercet_cli_kit::output;
use tercet_cli_kit::session::{DEFAULT_WAIT, Globals, SignArgs, TenantArgs};
use tercet_core::decision::Decision;
use tercet_core::ids::{EventKey, Hash};

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet event contents order-17
  tercet event decide order-17 --content 5ad1... --why 'this one was paid'

Use this for an event marked CONFLICT, where a Byzantine cloud caused two contents to become FINAL, or to accept
one that stays in REVIEW. The decision is itself an event of the same tenant, signed with the tenant's key, and becomes
FINAL like any other. It changes no vote, level or mark. An event can be decided only once.")]
pub struct Decide {
    /// The event ID
    #[arg(value_name = "ID")]
    id: String,
    /// The event's CloudEvents source
    #[arg(long, value_name = "SOURCE", default_value = "", hide_default_value = true)]
    source: String,
    /// The hash of the content that applies, as shown by `tercet event contents`
    #[arg(long, value_name = "HASH")]
    content: Hash,
    /// The reason, recorded with the decision
    #[arg(long, value_name = "TEXT")]
    why: String,
    #[command(flatten)]
    sign: SignArgs,
}

pub async fn run(globals: &Globals, command: Decide) -> Result<(), Failure> {
    let of = EventKey::new(command.source, command.id)?;
    let context = globals.context()?;
    let signer = command.sign.signer(&context)?;
    let limit = globals.timeout.unwrap_or(DEFAULT_WAIT);
    let client = globals.client(&context, Patience::interactive(limit))?;
    let (client, event) = (&client, (signer.tenant(), &of));
    let read = |cloud: OneCloud| async move { cloud.contents(event.0, event.1).await };
    let verdict = |view: &ContentsView| check(globals, &command.sign.tenant, &of, view, &command.content);
    let reason = |view: &ContentsView| Some(verdict(view).err().map(|refusal| refusal.message));
    if let Some(why) = client.quorum_by(&format!("the contents of {of}"), read, reason).await?.0.into_inner() {
        return Err(Failure::new(REFUSED, why));
    }
    let decision = Decision { of, content: command.content, why: command.why };
    let draft = Draft::of(&decision.content(signer.tenant()))?;
    let route = globals.cloud.clone().map_or(Route::Any, Route::Prefer);
    let receipt = client.one_cloud(&route).submit(&signer, &draft).await?;
    let event = (signer.tenant(), &draft.key, draft.content(signer.tenant())?.hash());
    let submit = async |cloud: tercet::OneCloud| cloud.submit(&signer, &draft).await;
    let level = super::reach(client, event, submit, (Until::Level(Wait::Final), limit), true).await?;
    if globals.is_json() {
        let shown = |receipt| json!({ "contentHash": decision.content, "why": decision.why, "decision": Receipt { level, ..receipt } });
        globals.show(receipt.map(shown), ToString::to_string)?;
    } else {
        output::print(&output::fields(&[
            ("decided for", decision.content.to_string()),
            ("why", decision.why),
            ("level", output::level(level)),
            ("source", draft.key.source().to_owned()),
            ("id", draft.key.id().to_owned()),
        ]))?;
    }
    if Wait::Final.is_met_by(level) {
        return Ok(());
    }
    let why = "the decision was accepted but is not FINAL yet; it is safe to run the same command again to check";
    Err(Failure::new(TIMED_OUT, why))
}

/// Checks that the event is disputed or in REVIEW, has no other decision, and has the named content, because a decision
/// cannot be undone.
fn check(
    globals: &Globals,
    tenant: &TenantArgs,
    of: &EventKey,
    view: &ContentsView,
    content: &Hash,
) -> Result<(), Failure> {
    let refused = |why: String| Err(Failure::new(REFUSED, why));
    let see = super::command(globals, tenant, "tercet event contents", of);
    match &view.decision {
        Some(decision) if decision.content_hash != *content => {
            return refused(format!(
                "this event was already decided for {} ({}); a decision cannot be changed",
                decision.content_hash, decision.why
            ));
        }
        _ if !view.is_disputed() && !view.marks.review => {
            return refused("there is nothing to decide: only one content was submitted under this ID".into());
        }
        _ => {}
    }
    match view.contents.iter().any(|known| known.content_hash.as_ref() == Some(content)) {
        true => Ok(()),
        false => refused(format!("no content {content} was submitted under this ID; see `{see}`")),
    }
}
