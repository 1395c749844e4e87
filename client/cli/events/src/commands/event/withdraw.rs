//! `tercet event withdraw`.

use clap::Args;
use serde_json::json;
use tercet_cli_kit::exit::{Failure, WAITING};
use tercet_cli_kit::output;
use tercet_cli_kit::session::{DEFAULT_TIMEOUT, DEFAULT_WAIT, Globals, SignArgs};
use tercet_core::ids::EventKey;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet event withdraw pay-1
  tercet event withdraw pay-1 --source /shop --timeout 10m

The clouds then refuse further confirmations, and `event review` rejects the event. A confirmation may be on its way, so the command waits \
for the outcome. Repeating it is safe.

Exit codes: 0 the event is rejected; 3 it is FINAL, and counts; 7 it still waits for its confirmers.")]
pub struct Withdraw {
    /// The event ID
    #[arg(value_name = "ID")]
    id: String,
    /// The event's CloudEvents source
    #[arg(long, value_name = "SOURCE", default_value = "", hide_default_value = true)]
    source: String,
    #[command(flatten)]
    sign: SignArgs,
}

pub async fn run(globals: &Globals, command: &Withdraw) -> Result<(), Failure> {
    let (context, key) = (globals.context()?, EventKey::new(&command.source, &command.id)?);
    let (signer, client) = (command.sign.signer(&context)?, globals.interactive(&context, DEFAULT_TIMEOUT)?);

    if !client.withdraw(&signer, &key, globals.timeout.unwrap_or(DEFAULT_WAIT)).await? {
        let again = super::command(globals, &command.sign.tenant, "tercet event withdraw", &key);
        let why = "its confirmers have not rejected it yet, so it may still become FINAL";
        return Err(
            Failure::new(WAITING, format!("{key} is withdrawn, but {why}; to wait on, run `{again}`")).with_key(&key)
        );
    }

    if globals.is_json() {
        return output::json(&json!({ "id": key.id(), "source": key.source(), "outcome": "rejected" }));
    }
    output::print(&format!("{key} is rejected, and will never count"))
}
