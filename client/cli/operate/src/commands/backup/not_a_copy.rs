//! `tercet backup not-a-copy`: lets a cloud sign after a restart although another cloud is away.

use clap::Args;
use tercet_cli_kit::exit::Failure;
use tercet_cli_kit::session::Globals;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet backup not-a-copy --cloud aws

A cloud whose nodes have all restarted may be an old copy of its disks. It signs once both other clouds have confirmed that they hold
nothing newer of its log, or one that has kept running. If one is down and the other has restarted too, this command lets it continue.
It needs --cloud, and a cluster administrator.

Never run it for a cloud whose disks were put back from a copy or a snapshot: it could sign a second history, be convicted,
and need to be replaced. Renew that cloud instead.")]
pub struct NotACopy {}

pub async fn run(globals: &Globals) -> Result<(), Failure> {
    let cloud = globals.required_cloud("this statement is about one cloud")?;
    let (_, client) = globals.asking()?;
    globals.show(client.only(cloud).declare_not_a_copy().await?, |answer| match answer.was_waiting {
        true => format!("{cloud} no longer waits for both other clouds; it signs once one of them has answered"),
        false => format!("{cloud} was not waiting after a restart, so nothing changed"),
    })
}
