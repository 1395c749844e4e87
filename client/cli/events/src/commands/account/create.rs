//! `tercet account create`.

use super::access_file::Output;
use clap::Args;
use serde_json::{Map, Value, json};
use std::path::PathBuf;
use std::time::Duration;
use tercet::{Agreed, clock};
use tercet_api::objects::Object;
use tercet_cli_apply::declared::accounts::read;
use tercet_cli_apply::declared::file::{Entry, fields_of};
use tercet_cli_apply::declared::plan::Step;
use tercet_cli_apply::declared::{ChangeArgs, Cluster, Plan, carry_out, command_for};
use tercet_cli_kit::exit::{Failure, NO_QUORUM, REFUSED, USAGE};
use tercet_cli_kit::session::{Globals, parse_duration};
use tercet_core::accounts::{ACCOUNT, ADMINISTRATORS, CLUSTER};
use tercet_core::accounts::{Account, AccountId};
use tercet_core::confirmers::{ConfirmersSpec, confirmers_id};
use tercet_core::declared::ObjectId;
use tercet_core::ids::{CloudId, TenantId};
use tercet_core::signature::PublicKey;
use tercet_core::time::WallMillis;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet account create ann --right shop=tenant-admin
  tercet account create auditor --right '*=viewer'
  tercet account create bob --administrator
  tercet account create pg --role shop/pg --values shop/patroni/pg/ --context-out pg.toml
  tercet account create worker --queue shop/jobs --context-out worker.toml
  tercet account create olga --confirms pay/aws --context-out olga.toml
  tercet account create olga --confirms pay/aws --public-key olga.pub --context-out olga.toml --expires 90d

The key is written to accounts/NAME.key next to the context. Give that file to its owner, who saves it as account.key next to their \
context.toml or names it in TERCET_ACCOUNT_KEY. The rights are viewer, operator and tenant-admin; each includes the ones before it. Use \
`tercet apply` to change the rights of an existing account.

--context-out writes one file instead, with all that a program needs: `tercet --context pg.toml proxy`. It can be mounted as a read-only \
secret. Repeat the command to update the addresses and public keys in that file, or with --expires to extend it.

With --public-key, no key is generated: the owner keeps theirs (`tercet key create`), and passes it with --account-key.")]
pub struct Create {
    /// The account's name
    #[arg(value_name = "NAME")]
    name: AccountId,
    /// A right in one tenant, or in all (*); may be repeated
    #[arg(long = "right", value_name = "TENANT=RIGHT", value_parser = parse_right)]
    rights: Vec<(String, String)>,
    /// Let it campaign for this role, and publish and read the role's statuses; may be repeated
    #[arg(long = "role", value_name = "TENANT/ROLE", conflicts_with = "administrator")]
    roles: Vec<String>,
    /// Let it publish, consume, redrive and purge the messages of this queue; may be repeated
    #[arg(long = "queue", value_name = "QUEUE", conflicts_with = "administrator")]
    queues: Vec<String>,
    /// Let it read and write the values whose names begin with this; may be repeated
    #[arg(long, value_name = "TENANT/PREFIX", conflicts_with = "administrator")]
    values: Vec<String>,
    /// Make it a confirmer of this tenant at this cloud, with the viewer right there; may be repeated
    #[arg(long, value_name = "TENANT/CLOUD", conflicts_with = "administrator", value_parser = parse_confirms)]
    confirms: Vec<(TenantId, CloudId)>,
    /// Write an access file: a complete context, with the account's key and a token
    #[arg(long, value_name = "FILE")]
    context_out: Option<PathBuf>,
    /// How long the access file is valid from now [default: as before, or until it is revoked]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, requires = "context_out")]
    expires: Option<Duration>,
    /// The key that the account's owner has made: its hexadecimal digits, or a file in PEM, DER or OpenSSH form
    #[arg(long, value_name = "KEY", value_parser = tercet_keys::public_key::from_argument)]
    public_key: Option<PublicKey>,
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

fn parse_confirms(text: &str) -> Result<(TenantId, CloudId), String> {
    let (tenant, cloud) = text.split_once(['/', '=']).ok_or("write TENANT/CLOUD, such as pay/aws")?;
    TenantId::new(tenant).and_then(|tenant| Ok((tenant, CloudId::new(cloud)?))).map_err(|error| error.to_string())
}

pub async fn run(globals: &Globals, command: &Create) -> Result<(), Failure> {
    let cluster = Cluster::of(globals)?;
    let mut plan = Plan { after: cluster.height().await?, ..Plan::default() };
    let id = ObjectId::new(ACCOUNT, command.name.as_str());
    let there = cluster.object(&id).await?;
    let (mut spec, mut output) = (json!({ "rights": command.all_rights(&cluster)? }), None);
    let expires = command.expiry()?;
    if let Some(path) = &command.context_out {
        let mut holder = Account::default();
        let opened = Output::open(&cluster, path, &command.name, command.public_key).await?;
        output.insert(opened).add_credentials(&mut holder, expires.unwrap_or_default())?;
        (spec["keys"], spec["tokens"]) = (json!(holder.keys), json!(holder.tokens));
    } else if let Some(key) = command.public_key {
        spec["keys"] = json!([key]);
    }
    let step = put(id.clone(), &spec, there.clone().filter(|there| there.spec.is_none()))?;
    let wanted = json!(step.as_ref().and_then(|step| step.after.as_ref()));
    let mut account: Account = serde_json::from_value(wanted).map_err(|error| Failure::usage(error.to_string()))?;
    let mut administrates = command.administrator;
    if let Some(there) = there.as_ref().filter(|there| there.spec.is_some()) {
        let (wanted, held) = (account.rights, read::<Account>(there)?);
        administrates = cluster.administrators().await?.contains(&command.name);
        let is_same = (wanted.is_empty() || wanted == held.rights) && (administrates || !command.administrator);
        let has_file = output.as_ref().map(|output| output.belongs_to(&held));
        if !is_same || has_file != Some(true) {
            return Err(exists(&id, has_file == Some(false)));
        }
        account = held;

        let token = output.as_ref().and_then(|output| output.token_in(&mut account));
        match (token, expires) {
            (Some(token), Some(expires)) => {
                token.expires = expires;
                plan.steps.extend(put(id.clone(), &json!(account), Some(there.clone()))?);
            }
            // The command would otherwise succeed, and leave a file that opens nothing.
            (Some(token), None) if (1..clock::now().0).contains(&token.expires.0) => {
                let why = format!("the access file of {id} has expired; extend it with --expires");
                return Err(Failure::new(REFUSED, why));
            }
            _ => plan.unchanged = 1,
        }
    } else {
        plan.steps.extend(step);
        if command.administrator {
            let id = ObjectId::new(ADMINISTRATORS, CLUSTER);
            let mut accounts = cluster.administrators().await?;
            accounts.push(command.name.clone());
            plan.steps.extend(put(id.clone(), &json!({ "accounts": accounts }), cluster.object(&id).await?)?);
        }
    }
    for (tenant, cloud) in &command.confirms {
        let id = confirmers_id(tenant, cloud);
        let there = cluster.object(&id).await?;
        let held = there.as_deref().filter(|there| there.spec.is_some()).map(read::<ConfirmersSpec>).transpose()?;
        let mut confirmers = held.unwrap_or_default();
        confirmers.accounts.insert(command.name.clone());
        plan.steps.extend(put(id, &json!(confirmers), there)?);
    }
    // Whoever names a key means it, so a former one gets only a warning.
    let names_key = command.public_key.is_some();
    let Some(mut output) = output else {
        cluster.guard(&mut plan, names_key).await?;
        return carry_out(&cluster, &command.change, plan).await;
    };
    let path = output.path.display();
    match cluster.guard(&mut plan, names_key).await {
        Err(failure) if failure.code == REFUSED && !output.is_new => {
            let why = format!("the credentials in {path} were revoked with {id}; delete that file, or name a new one");
            return Err(Failure::new(REFUSED, why));
        }
        checked => checked?,
    }
    if command.change.plan {
        return carry_out(&cluster, &command.change, plan).await;
    }
    // The file comes first, so that no account exists whose credentials are lost.
    output.write(&cluster, &account, administrates).await?;
    let done = carry_out(&cluster, &command.change, plan).await;
    if !done.as_ref().is_err_and(|failure| [USAGE, REFUSED, NO_QUORUM].contains(&failure.code)) {
        tercet::tell!("wrote {path} (secret, keep it)");
    } else if output.is_new {
        let _ = std::fs::remove_file(output.path);
    }
    done
}

impl Create {
    fn expiry(&self) -> Result<Option<WallMillis>, Failure> {
        let Some(valid) = self.expires else { return Ok(None) };
        if valid.is_zero() {
            return Err(Failure::usage("--expires must be longer than 0; leave it out for a file that never expires"));
        }
        Ok(Some(WallMillis(clock::now().0.saturating_add(u64::try_from(valid.as_millis()).unwrap_or(u64::MAX)))))
    }

    fn all_rights(&self, cluster: &Cluster<'_>) -> Result<Map<String, Value>, Failure> {
        let mut rights = Map::from_iter(self.rights.iter().map(|(tenant, right)| (tenant.clone(), json!(right))));
        for (tenant, _) in &self.confirms {
            rights.entry(tenant.as_str()).or_insert(json!("viewer"));
        }
        for (kind, names) in [("role", &self.roles), ("queue", &self.queues)] {
            for name in names {
                rights.insert(format!("{kind}:{}", cluster.id(kind, Some(name))?.name), json!("operator"));
            }
        }
        for prefix in &self.values {
            rights.insert(format!("value:{}*", prefix.trim_end_matches('*')), json!("operator"));
        }
        Ok(rights)
    }
}

fn put(id: ObjectId, spec: &Value, there: Option<Agreed<Object>>) -> Result<Option<Step>, Failure> {
    let fields = fields_of(spec.as_object().cloned().unwrap_or_default());
    Step::put(&Entry { id, line: 0, version: None, fields, saved: None }, there)
        .map_err(|wrong| Failure::usage(wrong.why))
}

fn exists(id: &ObjectId, has_other_credentials: bool) -> Failure {
    let (get, delete) = (command_for("tercet get", ACCOUNT, &id.name), command_for("tercet delete", ACCOUNT, &id.name));
    let why = match has_other_credentials {
        true => {
            format!("{id} exists with other credentials; choose another name, or revoke them first with `{delete}`")
        }
        false => format!("{id} exists; `{get}` shows it, and `tercet apply` changes it"),
    };
    Failure::new(REFUSED, why)
}
