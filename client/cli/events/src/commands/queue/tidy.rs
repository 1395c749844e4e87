//! `tercet queue redrive` and `purge`.

use super::Named;
use clap::Args;
use futures::stream::{StreamExt, TryStreamExt, iter};
use serde::Serialize;
use tercet::OneCloud;
use tercet::queues::{Queue, Stage};
use tercet::terminal::grouped;
use tercet_cli_kit::exit::{Failure, REFUSED};
use tercet_cli_kit::session::Globals;

/// How many messages are looked up at a time.
const AT_ONCE: usize = 16;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet queue redrive shop/jobs
  tercet queue redrive shop/jobs ship-17 ship-18

The messages go to the end of the queue, and no longer wait for the messages in their `after` lists.")]
pub struct Redrive {
    #[command(flatten)]
    named: Named,
    /// The messages to redrive [default: all dead letters]
    #[arg(value_name = "ID")]
    ids: Vec<String>,
}

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet queue purge shop/jobs --yes
  tercet queue purge shop/jobs --dead --yes

Messages that are published after the purge has begun stay. Purged ids cannot be used again.
Without --dead, the command fails unless a second cloud learns of the purge. A cloud that is cut off can still deliver its copies.")]
pub struct Purge {
    #[command(flatten)]
    named: Named,
    /// Discard the dead letters instead of the other messages
    #[arg(long)]
    dead: bool,
    /// Confirm that the messages are discarded, which you cannot undo
    #[arg(long)]
    yes: bool,
}

#[derive(Serialize)]
struct Redriven {
    count: u64,
}

pub async fn redrive(globals: &Globals, command: &Redrive) -> Result<(), Failure> {
    let ids = (!command.ids.is_empty()).then(|| command.ids.clone());
    let queue = command.named.open_dead_letters(globals).await?;
    let dead = if queue.fans_out() { None } else { Some(count_dead(&queue, &command.ids).await?) };
    let count = queue.requeue(ids).await?;
    let dead = dead
        .unwrap_or_else(|| count.clone().believe("each target has its own dead letters, and the user named this one"));
    globals.show(count.map(|count| Redriven { count }), |it| format!("{} redriven", grouped(it.count)))?;
    match (command.ids.len() as u64).saturating_sub(dead) {
        0 => Ok(()),
        others => Err(Failure::new(
            REFUSED,
            format!("{others} of these ids are not dead letters; `tercet queue peek QUEUE ID` shows the state of each"),
        )),
    }
}

/// How many of these messages a quorum of clouds calls dead letters.
async fn count_dead(queue: &Queue, ids: &[String]) -> Result<u64, Failure> {
    let cloud = &queue.settling();
    let is_dead = |id| async move {
        let read = |cloud: OneCloud| async move {
            let is_dead = cloud.message(queue.name(), id).await.map(|it| it.map(|it| it.stage == Stage::Dead));
            is_dead.or_else(|error| error.recover(|problem| (problem.code == "not_found").then_some(false)))
        };
        cloud.client().quorum("the dead letters", read).await
    };
    let all = iter(ids).map(String::as_str).map(is_dead).buffered(AT_ONCE);
    Ok(all.try_fold(0, |count, is_dead| async move { Ok(count + u64::from(*is_dead)) }).await?)
}

pub async fn purge(globals: &Globals, Purge { named, dead, yes }: &Purge) -> Result<(), Failure> {
    let queue = if *dead { named.open_dead_letters(globals).await? } else { named.open(globals).await? };
    if !yes {
        let what = if *dead { "the dead letters" } else { "all messages except the dead letters" };
        return Err(Failure::usage(format!(
            "this permanently discards {what} of queue {}; add --yes to confirm",
            queue.name()
        )));
    }
    globals.show(queue.discard_all(*dead).await?, |purged| {
        let missed = |cloud| format!("\n{cloud} was not reached, and delivers its copies until it learns of the purge");
        format!("{} purged{}", grouped(purged.count), String::from_iter(purged.missing.iter().map(missed)))
    })
}
