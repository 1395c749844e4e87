//! `tercet account create`.

use crate::declared::file::{Entry, fields_of};
use crate::declared::kinds::{ACCOUNT, ADMINISTRATORS, CLUSTER};
use crate::declared::plan::Step;
use crate::declared::{ChangeArgs, Cluster, Plan, carry_out, command_for};
use crate::exit::{Failure, REFUSED};
use crate::session::Globals;
use clap::Args;
use serde_json::{Map, Value, json};
use tercet_core::accounts::AccountId;
use tercet_core::declared::ObjectId;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet account create ann --right shop=tenant-admin
  tercet account create auditor --right '*=viewer'
  tercet account create bob --administrator

The key is written to accounts/NAME.key next to the context. Give that file to its owner, who saves it as account.key next to their \
context.toml or names it in TERCET_ACCOUNT_KEY. The rights are viewer, operator and tenant-admin; each includes the ones before it. Use \
`tercet apply` to change the rights of an existing account.")]
pub struct Create {
    /// The account's name
    #[arg(value_name = "NAME")]
    name: AccountId,
    /// A right in one tenant, or in all (*); may be repeated
    #[arg(long = "right", value_name = "TENANT=RIGHT", value_parser = parse_right)]
    rights: Vec<(String, String)>,
    /// Make it a cluster administrator, effective once every cloud has seen the change
    #[arg(long)]
    administrator: bool,
    #[command(flatten)]
    change: ChangeArgs,
}

fn parse_right(text: &str) -> Result<(String, String), String> {
    let parts = text.split_once('=').ok_or("write TENANT=RIGHT, such as shop=operator")?;
    Ok((parts.0.trim().to_owned(), parts.1.trim().to_owned()))
}

pub async fn run(globals: &Globals, command: &Create) -> Result<(), Failure> {
    let cluster = Cluster::of(globals)?;
    let after = cluster.height().await?;
    let mut steps = Vec::new();
    let rights: Map<String, Value> =
        command.rights.iter().map(|(tenant, right)| (tenant.clone(), json!(right))).collect();
    let id = ObjectId::new(ACCOUNT, command.name.as_str());
    let there = cluster.object(&id).await?;
    if there.as_ref().is_some_and(|there| there.spec.is_some()) {
        let get = command_for("tercet get", ACCOUNT, &id.name);
        let why = format!("{id} exists; `{get}` shows it, and `tercet apply` changes it");
        return Err(Failure::new(REFUSED, why));
    }
    let mut put = |id: ObjectId, spec: Value, there| {
        let fields = fields_of(spec.as_object().cloned().unwrap_or_default());
        let step = Step::put(&Entry { id, line: 0, version: None, fields }, there);
        step.map(|step| steps.extend(step)).map_err(|wrong| Failure::usage(wrong.why))
    };
    put(id, json!({ "rights": rights }), there)?;
    if command.administrator {
        let id = ObjectId::new(ADMINISTRATORS, CLUSTER);
        let mut accounts = cluster.administrators().await?;
        accounts.push(command.name.clone());
        put(id.clone(), json!({ "accounts": accounts }), cluster.object(&id).await?)?;
    }
    carry_out(&cluster, &command.change, Plan { steps, after, ..Plan::default() }).await
}
