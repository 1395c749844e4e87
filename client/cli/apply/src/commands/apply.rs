//! `tercet apply`.

use crate::declared::services::advice::Advice;
use crate::declared::{ChangeArgs, Cluster, FileArgs, LossArgs, carry_out};
use clap::Args;
use tercet_cli_kit::exit::Failure;
use tercet_cli_kit::session::Globals;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet apply -f shop.toml --plan
  tercet apply -f shop.toml --why 'the shop opens'
  tercet apply -f base.toml -f services.yaml
  tercet apply -f deploy/ --set prod --prune
  tercet apply -f saved.json --restore
  printf '[[tenant]]\\nname = \"shop\"\\n' | tercet apply -f -
  tercet get role -o json | tercet apply -f - --plan

A file is TOML, YAML or JSON and holds any number of objects; `tercet explain` lists the kinds and their fields:

  [[tenant]]
  name = \"shop\"

  [[account]]
  name = \"ann\"
  rights = { shop = \"tenant-admin\" }

  [[role]]
  name = \"shop/primary\"
  lease = \"3s\"

  [[agent]]
  name = \"shop/db-1\"

Fields that the file omits keep their values, and an empty string unsets a field. A file is one atomic change, unless it is too large \
for one. Keys of new tenants, agents and accounts are written to tenants/, agents/ and accounts/ next to the context. With `version = 3`, \
an object is changed only if it is still at version 3. Exit code 7 means that a cloud accepted the change, and it waits for \
another. Until it is in force, it may still be dropped or refused.")]
pub struct Apply {
    #[command(flatten)]
    files: FileArgs,
    /// Allow the file to give an account, an agent or a tenant a key that was removed from it
    #[arg(long)]
    restore_keys: bool,
    #[command(flatten)]
    loss: LossArgs,
    #[command(flatten)]
    change: ChangeArgs,
}

pub async fn run(globals: &Globals, command: &Apply) -> Result<(), Failure> {
    let cluster = Cluster::of(globals)?;
    let mut plan = cluster.compare_files(&command.files, &command.change.account).await?;
    cluster.guard(&mut plan, command.restore_keys).await?;
    plan.on_loss = command.loss.on_loss(command.files.reads_stdin());
    let advice = Advice::of(&cluster, &plan).await;
    carry_out(&cluster, &command.change, plan).await?;
    advice.tell(!command.change.plan);
    Ok(())
}
