//! `tercet apply`.

use crate::declared::{ChangeArgs, Cluster, Plan, carry_out, file};
use crate::exit::{Failure, REFUSED};
use crate::session::Globals;
use clap::Args;
use std::collections::BTreeSet;
use std::path::PathBuf;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet apply -f shop.toml --plan
  tercet apply -f shop.toml --why 'the shop opens'
  printf '[[tenant]]\\nname = \"shop\"\\n' | tercet apply -f -
  tercet get role -o json | tercet apply -f - --plan

A file is TOML or JSON and holds any number of objects:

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

Fields that the file omits keep their values. Objects that refer to each other change atomically. Keys of new tenants, agents and \
accounts are written to tenants/, agents/ and accounts/ next to the context. With `version = 3`, an object is changed only if it is still \
at version 3. Exit code 7 means that the change was accepted and waits for a cloud; it completes automatically.")]
pub struct Apply {
    /// The file, or - for stdin
    #[arg(short = 'f', long = "file", value_name = "FILE")]
    file: PathBuf,
    /// Allow the file to give an account a key that was removed from it
    #[arg(long)]
    restore_keys: bool,
    #[command(flatten)]
    change: ChangeArgs,
}

pub async fn run(globals: &Globals, command: &Apply) -> Result<(), Failure> {
    let cluster = Cluster::of(globals)?;
    let plan = cluster.compare(&command.file).await?;
    cluster.check_credentials(&plan, command.restore_keys).await?;
    for warning in super::secret::warn_about_env(&plan.steps) {
        tercet::tell!("warning: {warning}");
    }
    if command.change.plan {
        foresee(&cluster, &plan).await?;
    }
    carry_out(&cluster, &command.change, plan).await
}

/// Refuses wrong fields and names as the clouds would. Rights, and what follows from several objects, only they can judge.
async fn foresee(cluster: &Cluster<'_>, plan: &Plan) -> Result<(), Failure> {
    let mut known: BTreeSet<_> = plan.steps.iter().map(|step| step.id.clone()).collect();
    for step in plan.steps.iter().filter(|step| step.makes.is_empty()) {
        let refuse = |why: String| {
            Failure::new(REFUSED, file::place(plan.file.as_deref(), step.line, &format!("{}: {why}", step.id)))
        };
        let after = serde_json::json!(step.after).to_string().into_bytes();
        let needs = tercet_core::needs_of(&step.id, &after).transpose().map_err(refuse)?.unwrap_or_default();
        if let Some(before) = step.before.as_ref().and_then(|before| before.spec.as_ref()) {
            tercet_core::may_become(&step.id, serde_json::json!(before).to_string().as_bytes(), &after)
                .map_err(refuse)?;
        }
        for cloud in needs.cloud.iter().chain(&needs.other_clouds) {
            cluster.client.cloud(cloud).map_err(|error| refuse(error.to_string()))?;
        }
        for needed in needs.objects {
            if known.insert(needed.clone()) && cluster.object(&needed).await?.is_none_or(|there| there.spec.is_none()) {
                return Err(refuse(format!(
                    "it names {needed}, which does not exist; declare it first or in the same file"
                )));
            }
        }
    }
    Ok(())
}
