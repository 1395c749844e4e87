//! What `tercet verify` does with the file of `tercet event certificate --decisions`.

use super::content::{Length, rows, with_json};
use super::get::{DECISION_COLUMNS, decision_row};
use serde_json::json;
use tercet::terminal::plural;
use tercet_cli_kit::exit::{Failure, REFUSED};
use tercet_cli_kit::output;
use tercet_cli_kit::session::Globals;
use tercet_core::certificate::TrustBundle;
use tercet_core::confirmers::{Export, VerifiedExport};
use tercet_core::ids::CloudId;
use tercet_core::signature::PublicKey;

pub fn parse_confirmer(text: &str) -> Result<(CloudId, PublicKey), String> {
    let (cloud, key) = text.split_once('=').ok_or("write CLOUD=KEY, with the key that `tercet whoami` shows")?;
    let key = serde_json::from_value(key.trim().to_lowercase().into())
        .map_err(|_| "a public key has 64 hexadecimal digits")?;
    Ok((CloudId::new(cloud.trim()).map_err(|error| error.to_string())?, key))
}

pub fn verify(bytes: &[u8], trust: &TrustBundle, keys: &[(CloudId, PublicKey)]) -> Result<VerifiedExport, Failure> {
    if keys.is_empty() {
        return Err(Failure::usage(
            "this file holds confirmers' decisions; pass each one's public key as --confirmer CLOUD=KEY",
        ));
    }
    if let Some((cloud, _)) = keys.iter().find(|(cloud, _)| trust.genesis.voter(cloud).is_none()) {
        return Err(Failure::usage(format!(
            "there is no cloud {cloud}; use {}",
            output::listed(trust.genesis.clouds(), ", ")
        )));
    }
    let refuse = |why: String| Failure::new(REFUSED, format!("REFUSED decisions: {why}"));
    let damaged = |_| refuse("the file was changed in transit or cut short; copy it again in binary mode".into());
    Export::decode(bytes).map_err(damaged)?.verify(trust, keys).map_err(|refused| refuse(refused.0))
}

pub fn show(globals: &Globals, verified: &VerifiedExport, trust: &TrustBundle) -> Result<(), Failure> {
    let (content, level) = (&verified.content, verified.certificate.as_ref().map(|it| it.level));
    let text = std::str::from_utf8(&content.payload).ok();
    if globals.is_json() {
        let shown = json!({
            "kind": if level.is_some() { "confirmed" } else { "rejected" },
            "level": level,
            "tenant": content.tenant,
            "contentHash": content.hash(),
            "payloadText": text,
            "decisions": verified.decisions,
            "ignored": verified.ignored,
            "fedId": trust.genesis.fed_id(),
        });
        return output::json(&with_json(shown, content));
    }
    let outcome = match level {
        Some(level) => ("VERIFIED", format!("the event was confirmed by its confirmers, and {}", output::level(level))),
        None => ("REJECTED", "the event was rejected by its confirmers".into()),
    };
    let ignored =
        (verified.ignored > 0).then(|| format!("{} by other keys", plural(verified.ignored as u64, "decision")));
    let mut fields = vec![
        outcome,
        ("tenant", content.tenant.to_string()),
        ("event id", content.key.id().to_owned()),
        ("source", content.key.source().to_owned()),
        ("content hash", content.hash().to_string()),
    ];
    fields.extend(rows(&content.into(), Length::Whole));
    fields.push(("ignored", ignored.unwrap_or_default()));
    fields.push(("trust bundle", format!("version {}, federation {}", trust.version, trust.genesis.fed_id())));
    let fields = output::fields(&fields);
    let rows = verified.decisions.iter().map(|signed| decision_row(&signed.decision));
    output::print(&format!("{fields}\n\n{}", output::table(DECISION_COLUMNS, rows)))
}
