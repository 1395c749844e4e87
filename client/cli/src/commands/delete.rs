//! `tercet delete`.

use crate::declared::plan::Step;
use crate::declared::{ChangeArgs, Cluster, Plan, carry_out};
use crate::exit::{Failure, REFUSED};
use crate::session::Globals;
use clap::Args;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet delete role shop/primary --plan
  tercet delete account ann --why 'she left'

An object cannot be deleted while another one refers to it. `tercet rollback` restores a deleted object, except a secret. A tenant cannot be deleted, \
because its events refer to it; set `max_pending = 0` to stop it from accepting events.")]
pub struct Delete {
    /// account, role, agent, ...
    #[arg(value_name = "KIND")]
    kind: String,
    /// The object's name
    #[arg(value_name = "OBJECT")]
    name: String,
    #[command(flatten)]
    change: ChangeArgs,
}

pub async fn run(globals: &Globals, command: &Delete) -> Result<(), Failure> {
    let cluster = Cluster::of(globals)?;
    let id = cluster.id(&command.kind, Some(&command.name))?;
    let after = cluster.height().await?;
    let Some(step) = Step::to(cluster.known(&id).await?, None) else {
        return Err(Failure::new(REFUSED, format!("{id} is already deleted")));
    };
    carry_out(&cluster, &command.change, Plan { steps: vec![step], after, ..Plan::default() }).await
}
