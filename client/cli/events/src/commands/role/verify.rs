//! `tercet role verify`: verifies a grant offline, from public keys.

use clap::Args;
use serde_json::json;
use std::path::{Path, PathBuf};
use tercet::clock;
use tercet::verify::read_grant;
use tercet_cli_kit::exit::{Failure, REFUSED};
use tercet_cli_kit::output;
use tercet_cli_kit::proofs::trust_bundle;
use tercet_cli_kit::session::{Globals, read_file};
use tercet_core::certificate::TrustBundle;
use tercet_core::text;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet role verify \"$TERCET_GRANT\"
  echo \"$TERCET_GRANT\" | tercet role verify - --trust trust.json -o json

Exits with code 0 if the grant is valid, or with code 3 and the reason if it is not. A valid grant proves who was granted the \
role and with which fencing token. It does not prove that the holder still has it, so a resource must reject tokens lower \
than the highest it has seen.")]
pub struct Verify {
    /// The grant's text; - is stdin
    #[arg(value_name = "GRANT")]
    grant: String,
    /// The cluster's public keys [default: the context's]
    #[arg(long, value_name = "BUNDLE")]
    trust: Option<PathBuf>,
}

pub fn run(globals: &Globals, command: &Verify) -> Result<(), Failure> {
    let trust = trust_bundle(globals, command.trust.as_deref(), None)?;
    let text = match command.grant.as_str() {
        "-" => {
            let piped = read_file(Path::new("-"))?;
            text::decode(&piped).map_err(|error| Failure::usage(format!("stdin: {error}")))?.into_owned()
        }
        // The file is not read, because the argument may come from whoever claims the role.
        name if Path::new(name).is_file() => {
            return Err(Failure::new(REFUSED, "this is a file's name, not a grant; check a file with `tercet verify`"));
        }
        text => text.to_owned(),
    };
    check(globals, &text, &trust)
}

/// Whether the text starts like a grant, which may be wrapped or quoted as `read_grant` allows.
pub fn is_grant(text: &str) -> bool {
    // The base64 of a grant's first 24 bytes, which belong to its domain string.
    const START: &str = "AAAAFXRlcmNldC92MS9sZWFzZS1ncmFu";
    text.chars().filter(|char| !char.is_whitespace() && *char != '>').take(START.len()).eq(START.chars())
}

/// Verifies a grant and prints it.
pub fn check(globals: &Globals, text: &str, trust: &TrustBundle) -> Result<(), Failure> {
    let refused = |error: tercet_core::leases::NotGranted| Failure::new(REFUSED, format!("REFUSED grant: {error}"));
    let granted = read_grant(text).and_then(|grant| grant.verify(&trust.genesis, &trust.openings));
    let granted = granted.map_err(refused)?;
    let expired = granted.expires_at < clock::now();
    if globals.is_json() {
        let mut value = serde_json::to_value(&granted).map_err(|error| Failure::usage(error.to_string()))?;
        value["role"] = json!(granted.lease);
        value["kind"] = "grant".into();
        value["expired"] = expired.into();
        return output::json(&value);
    }
    output::print(&output::fields(&[
        (
            "VERIFIED",
            format!("{}grant by {}", if expired { "expired " } else { "" }, output::listed(&granted.clouds, ", ")),
        ),
        ("tenant", granted.tenant.to_string()),
        ("role", granted.lease.to_string()),
        ("holder", granted.holder.to_string()),
        ("fencing token", granted.fencing_token.to_string()),
        ("scope", granted.scope.clone()),
        ("renewal", granted.renewal.to_string()),
        ("granted", output::moment(&json!(granted.acquired_at.0))),
        (if expired { "ended by" } else { "ends by" }, output::moment(&json!(granted.expires_at.0))),
        ("session", granted.session.to_string()),
    ]))
}
