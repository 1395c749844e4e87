//! `tercet audit snapshot`: requests a snapshot and waits for it.

use clap::Args;
use tercet::terminal::grouped;
use tercet_cli_apply::declared::snapshot::take;
use tercet_cli_apply::declared::{AccountArgs, Cluster};
use tercet_cli_kit::exit::Failure;
use tercet_cli_kit::output;
use tercet_cli_kit::session::Globals;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet audit snapshot
  tercet audit snapshot -o json | jq -r .digest

The snapshot covers the events that were confirmed before this command. Only a cluster administrator may request one.")]
pub struct Snapshot {
    #[command(flatten)]
    account: AccountArgs,
}

pub async fn run(globals: &Globals, command: &Snapshot) -> Result<(), Failure> {
    let view = take(&Cluster::of(globals)?, &command.account).await?;
    if globals.is_json() {
        return output::json(&view);
    }
    let state = match view.provisional {
        true => "provisional: two clouds agree, and it is final once the third has seen it",
        false => "final",
    };
    output::print(&output::fields(&[
        ("snapshot", view.number.to_string()),
        ("digest", view.digest.to_string()),
        ("time", view.snapshot.time.to_rfc3339()),
        ("events", grouped(view.snapshot.log_size)),
        ("state", state.to_owned()),
    ]))
}
