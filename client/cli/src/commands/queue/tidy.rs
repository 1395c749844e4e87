//! `tercet queue redrive` and `purge`.

use super::Named;
use crate::exit::{Failure, REFUSED};
use crate::output::{self, grouped};
use crate::session::Globals;
use clap::Args;
use serde_json::json;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet queue redrive shop/jobs
  tercet queue redrive shop/jobs ship-17 ship-18

They stand last in the queue then, and wait for no other message.")]
pub struct Redrive {
    #[command(flatten)]
    named: Named,
    /// These alone [default: all]
    #[arg(value_name = "ID")]
    ids: Vec<String>,
}

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet queue purge shop/jobs --yes
  tercet queue purge shop/jobs --dead --yes

What is published while it runs may go too. Ids stay used.")]
pub struct Purge {
    #[command(flatten)]
    named: Named,
    /// The dead letters, in place of all other messages
    #[arg(long)]
    dead: bool,
    /// They are gone for good, in every cloud
    #[arg(long)]
    yes: bool,
}

pub async fn redrive(globals: &Globals, command: &Redrive) -> Result<(), Failure> {
    let ids = (!command.ids.is_empty()).then(|| command.ids.clone());
    let count = command.named.open_at_cloud(globals).await?.redrive(ids).await?;
    tell(globals, count, "sent again")?;
    match (command.ids.len() as u64).saturating_sub(count) {
        0 => Ok(()),
        others => Err(Failure::new(
            REFUSED,
            format!("{others} of these ids named no dead letter; `tercet queue peek QUEUE ID` says what each is"),
        )),
    }
}

pub async fn purge(globals: &Globals, Purge { named, dead, yes }: &Purge) -> Result<(), Failure> {
    let queue = if *dead { named.open_at_cloud(globals).await? } else { named.open(globals).await? };
    if !yes {
        let what = if *dead { "the dead letters" } else { "all messages but the dead letters" };
        return Err(Failure::usage(format!("this throws away {what} of {} for good; add --yes", queue.name())));
    }
    tell(globals, queue.purge(*dead).await?, "purged")
}

fn tell(globals: &Globals, count: u64, what: &str) -> Result<(), Failure> {
    if globals.is_json() {
        output::json(&json!({ "count": count }))
    } else {
        output::print(&format!("{} {what}", grouped(count)))
    }
}
