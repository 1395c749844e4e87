//! `tercet rotate trust`: brings a copy of the trust bundle up to date after a rotation, a membership change or a renewal.

use crate::exit::Failure;
use crate::output;
use crate::session::Globals;
use crate::signers::update_trust_file;

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  tercet rotate trust
  tercet rotate trust --context auditor/context.toml

Any account may run this. It adds only keys that the root keys in the bundle have signed, and removes none.")]
pub struct Trust {}

pub async fn run(globals: &Globals) -> Result<(), Failure> {
    let (context, client) = globals.asking()?;
    let has_changed = update_trust_file(&context, &client).await?;
    let (trust, file) = (context.trust_bundle()?, context.trust.unwrap_or_default());
    let epochs = trust.openings.iter().filter(|opening| opening.is_epoch()).count();
    let sets = trust.openings.len() - epochs;
    if globals.is_json() {
        let file = file.to_string_lossy();
        return output::json(
            &serde_json::json!({ "file": file, "changed": has_changed, "epochs": epochs, "signerSets": sets }),
        );
    }
    let state = if has_changed { "was updated" } else { "is up to date" };
    output::print(&format!("{} {state} (epochs: {epochs}, signer sets: {sets})", file.display()))
}
