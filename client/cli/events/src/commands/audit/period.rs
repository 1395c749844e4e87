//! Writes the file of a tenant's period for `tercet audit export`, and checks one for `tercet verify`.

use crate::commands::event::content;
use serde::Serialize;
use serde_json::json;
use std::path::Path;
use tercet::feed::EventContent;
use tercet::period::Span;
use tercet::terminal::{grouped, plural};
use tercet_cli_apply::declared::Cluster;
use tercet_cli_kit::exit::{Failure, REFUSED};
use tercet_cli_kit::session::Globals;
use tercet_cli_kit::{output, progress};
use tercet_core::audit::period::{Item, Period, Verified};
use tercet_core::audit::snapshot::Snapshot;
use tercet_core::certificate::TrustBundle;
use tercet_core::confirmers::{SignedDecision, proven_decisions};
use tercet_core::ids::{CloudId, Tag, TenantId};
use tercet_core::quote::Command;
use tercet_core::signature::PublicKey;

/// The most events in the table. `-o json` has all.
const MAX_ROWS: usize = 20;

pub async fn export(
    cluster: &Cluster<'_>,
    trust: &TrustBundle,
    tenant: &TenantId,
    span: Span,
    out: &Path,
) -> Result<(), Failure> {
    let bar = progress::bar(Some(1));
    let advance = |done, total| {
        bar.set_length(total);
        bar.set_position(done);
    };
    let exported = cluster.client.export_period(trust, tenant, span, advance).await;
    bar.finish_and_clear();
    let (exported, globals) = (exported?, cluster.globals);
    output::file(out, &exported.bytes)?;

    let is_complete = span.before.is_none_or(|before| before <= exported.last.time);
    if !is_complete {
        globals.warn(format!("the period has not ended yet; the file ends at {}", moment(&exported.last)));
    }
    if globals.is_json() {
        let (first, last) = (exported.first, exported.last);
        return output::json(
            &json!({ "file": out, "tenant": tenant, "first": first, "last": last, "complete": is_complete }),
        );
    }
    let (size, check) = (grouped(exported.bytes.len() as u64), Command::new("tercet verify").path(out));
    let bounds = bounds(exported.first.as_ref(), &exported.last);
    tercet::tell!("wrote {} ({size} bytes, {bounds}); check it with `{check}`", out.display());
    Ok(())
}

fn moment(snapshot: &Snapshot) -> String {
    format!("snapshot {} of {}", snapshot.number, output::moment(&json!(snapshot.time.0)))
}

fn bounds(first: Option<&Snapshot>, last: &Snapshot) -> String {
    format!("from {} to {}", first.map_or_else(|| "the start of the audit log".into(), moment), moment(last))
}

/// Verifies a file. With confirmers' keys, those must prove the outcome of each event.
pub fn verify(bytes: &[u8], trust: &TrustBundle, keys: &[(CloudId, PublicKey)]) -> Result<Verified, Failure> {
    let refuse = |why: String| Failure::new(REFUSED, format!("REFUSED period: {why}"));
    let verified = Period::verify(bytes, trust).map_err(|refused| refuse(refused.0))?;
    for (_, item) in verified.items.iter().filter(|_| !keys.is_empty()) {
        if let Item::Decided { is_confirmed, content, decisions } = item {
            proven_decisions(&trust.genesis, (content, *is_confirmed), decisions, keys)
                .map_err(|refused| refuse(format!("event {}: {}", content.key, refused.0)))?;
        }
    }
    Ok(verified)
}

#[derive(Serialize)]
struct Row<'a> {
    position: u64,
    outcome: &'static str,
    #[serde(flatten)]
    content: Option<EventContent>,
    decisions: &'a [SignedDecision],
    #[serde(skip_serializing_if = "Option::is_none")]
    tag: Option<Tag>,
}

fn row((position, item): &(u64, Item)) -> Row<'_> {
    let erased = Row { position: *position, outcome: "erased", content: None, decisions: &[], tag: None };
    match item {
        Item::Erased(tag) => Row { tag: Some(*tag), ..erased },
        Item::Decided { is_confirmed, content, decisions } => {
            let outcome = if *is_confirmed { "confirmed" } else { "rejected" };
            Row { outcome, content: Some(EventContent::from(&**content)), decisions, ..erased }
        }
    }
}

pub fn show(globals: &Globals, verified: &Verified, trust: &TrustBundle, has_keys: bool) -> Result<(), Failure> {
    let Verified { tenant, first, last, items } = verified;
    let events = Vec::from_iter(items.iter().map(row));
    if globals.is_json() {
        #[derive(Serialize)]
        struct Shown<'a> {
            #[serde(flatten)]
            head: serde_json::Value,
            events: Vec<Row<'a>>,
        }
        let head = json!({
            "kind": "period", "tenant": tenant, "first": first, "last": last, "confirmersChecked": has_keys,
            "fedId": trust.genesis.fed_id(),
        });
        return output::json(&Shown { head, events });
    }

    let count = |outcome| grouped(events.iter().filter(|row| row.outcome == outcome).count() as u64);
    let has_decisions = events.iter().any(|row| !row.decisions.is_empty());
    let confirmers = match (has_keys, has_decisions) {
        (true, _) => "the given keys have decided every event",
        (false, true) => "not checked; pass each one's public key as --confirmer CLOUD=KEY",
        (false, false) => "",
    };
    output::print(&output::fields(&[
        ("VERIFIED", format!("two clouds have signed that these are all outcomes of tenant {tenant}")),
        ("period", bounds(first.as_ref(), last)),
        (
            "events",
            format!(
                "{} confirmed, {} rejected, {} erased events and decisions",
                count("confirmed"),
                count("rejected"),
                count("erased")
            ),
        ),
        ("confirmers", confirmers.into()),
        ("trust bundle", format!("version {}, federation {}", trust.version, trust.genesis.fed_id())),
    ]))?;

    let cells = |row: &Row<'_>| {
        let [id, subject, payload] = row.content.as_ref().map_or_else(Default::default, |it| {
            [
                it.id.clone(),
                it.attributes.get("subject").cloned().unwrap_or_default(),
                content::shortened(&content::payload(it)),
            ]
        });
        vec![row.position.to_string(), row.outcome.to_owned(), id, subject, payload]
    };
    if !events.is_empty() {
        let header = ["position", "outcome", "id", "subject", "payload"];
        output::print(&format!("\n{}", output::table(&header, events.iter().take(MAX_ROWS).map(cells))))?;
    }
    if events.len() > MAX_ROWS {
        globals.tell(&format!("{} more; `-o json` lists all", plural((events.len() - MAX_ROWS) as u64, "event")));
    }
    Ok(())
}
