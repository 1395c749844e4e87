//! `tercet account recover`.

use clap::Args;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tercet::client::{Client, Patience};
use tercet::context::{Context, read_key_file, read_signing_key};
use tercet::objects::{Author, KEY_FILE};
use tercet::plan::spec_of;
use tercet::tenants::{read_or_make_key, write_secret};
use tercet_api::kinds::Spec;
use tercet_cli_apply::declared::one::put;
use tercet_cli_apply::declared::{Cluster, send_one};
use tercet_cli_kit::exit::{Failure, REFUSED, WAITING};
use tercet_cli_kit::output;
use tercet_cli_kit::session::{DEFAULT_TIMEOUT, Globals};
use tercet_cli_kit::signers::read_root_keys;
use tercet_core::accounts::{ACCOUNT, ADMINISTRATORS, CLUSTER};
use tercet_core::accounts::{Account, AccountId};
use tercet_core::declared::ObjectId;
use tercet_core::ids::CloudId;
use tercet_core::signature::SigningKey;
use tercet_core::time::WallMillis;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet account recover ann --root-key roots/aws.key --root-key roots/gcp.key
  tercet --context copy/context.toml account recover ann --root-key aws.key --root-key gcp.key

Use this when a cluster has no administrator, or the last one lost their key. It needs no account or token, only the root keys of two \
clouds, which are in roots/ where the cluster was created. ca/client.pem and trust.json must be next to the context. The account is created \
if needed, gets a new key if none of its keys is here, and becomes an administrator once every cloud has seen the change. The command is \
idempotent.")]
pub struct Recover {
    /// The account's name
    #[arg(value_name = "NAME")]
    name: AccountId,
    /// A cloud's root key; repeat it for a quorum of clouds, usually two
    #[arg(long = "root-key", value_name = "FILE", required = true)]
    root_keys: Vec<PathBuf>,
}

/// The name of the token that is created if the account has no token here.
const TOKEN: &str = "recovered";

pub async fn run(globals: &Globals, command: &Recover) -> Result<(), Failure> {
    let context = globals.context()?;
    let in_force = context.trust_bundle()?.roots();
    let genesis = in_force.genesis();
    let is_quorum = |clouds: &[&CloudId]| genesis.is_quorum(genesis.set(clouds.iter().copied()));
    let roots = Vec::from_iter(read_root_keys(&context, &command.root_keys, &in_force, is_quorum)?);
    let patience = Patience::interactive(globals.timeout.unwrap_or(DEFAULT_TIMEOUT));
    let client = Arc::new(Client::with_root_keys(&context, &roots, globals.cloud.as_ref(), patience)?);
    let cluster = Cluster { globals, context, client };
    let context = &cluster.context;

    let after = cluster.height().await.map_err(refused)?;
    let id = ObjectId::new(ACCOUNT, command.name.as_str());
    let there = cluster.object(&id).await?;
    let mut spec = spec_of(there.as_deref()).unwrap_or_default();
    let own = context.folder().join(KEY_FILE);
    let (key, path) = match key_of(&spec, &own)? {
        Some(key) => (key, own.clone()),
        None => {
            let path = context.folder().join("accounts").join(command.name.as_str()).with_extension("key");
            if there.as_ref().is_some_and(|there| there.spec.is_none()) {
                cluster.retire_key_file(&id, &path).await?;
            }
            (read_or_make_key(&path)?, path)
        }
    };
    add(&mut spec, "keys", json!(key.public()));
    let token = if context.token_file.exists() { None } else { Some(cluster.new_token()?) };
    if let Some((_, token)) = &token {
        let mut account: Account = serde_json::from_value(Value::Object(spec.clone()))
            .map_err(|error| Failure::usage(format!("cannot parse {id} ({error}); upgrade this program")))?;
        account.add_token(TOKEN, token, WallMillis(0));
        spec.insert("tokens".into(), json!(account.tokens));
    }
    let mut steps = put(id, spec, there, &[])?;
    let all = ObjectId::new(ADMINISTRATORS, CLUSTER);
    let there = cluster.object(&all).await?;
    let mut accounts = spec_of(there.as_deref()).unwrap_or_default();
    add(&mut accounts, "accounts", json!(command.name));
    steps.extend(put(all, accounts, there, &[])?);

    let mut done = Ok(());
    let author = Author::new(genesis.fed_id(), key).with_roots(roots);
    if !steps.is_empty() {
        done = send_one(&cluster, &author, "recovered with root keys", after, steps).await.map(drop);
    }
    if let Err(failure) = &done
        && failure.code != WAITING
    {
        return done;
    }
    if let Some((token, _)) = &token {
        write(&context.token_file, token)?;
    }
    if !own.exists() {
        write(&own, read_key_file(&path)?.to_text().trim_end())?;
    }
    show(&cluster, &command.name, &path)?;
    done?;

    // The account is an administrator whatever becomes of this, and the first new tenant would try again.
    if let Err(failure) = create_seed(&cluster, &author).await {
        tercet::tell!("note: {}", failure.message);
    }
    Ok(())
}

/// A new administrator needs all three clouds, and so does the seed. With both done now, no later tenant waits for one.
async fn create_seed(cluster: &Cluster<'_>, author: &Author) -> Result<(), Failure> {
    let steps = cluster.missing_seed().await?;
    if !steps.is_empty() {
        send_one(cluster, author, "recovered with root keys", cluster.height().await?, steps).await?;
    }
    Ok(())
}

fn show(cluster: &Cluster<'_>, name: &AccountId, path: &Path) -> Result<(), Failure> {
    let Context { token_file, .. } = &cluster.context;
    if cluster.globals.is_json() {
        return output::json(
            &json!({ "account": name, "administrator": true, "keyFile": path, "tokenFile": token_file }),
        );
    }
    output::print(&output::fields(&[
        ("account", name.to_string()),
        ("rights", "everything (administrator)".into()),
        ("key", path.display().to_string()),
        ("token", token_file.display().to_string()),
    ]))
}

/// The key in a file, if it is one of the account's.
fn key_of(spec: &Spec, path: &Path) -> Result<Option<SigningKey>, Failure> {
    if !path.exists() {
        return Ok(None);
    }
    let key = read_signing_key(path)?;
    let is_its = spec.get("keys").and_then(Value::as_array).is_some_and(|keys| keys.contains(&json!(key.public())));
    Ok(is_its.then_some(key))
}

/// Adds a member to a list, unless it is there.
fn add(spec: &mut Spec, list: &str, member: Value) {
    if let Value::Array(members) = spec.entry(list).or_insert_with(|| json!([]))
        && !members.contains(&member)
    {
        members.push(member);
    }
}

fn write(path: &Path, text: &str) -> Result<(), Failure> {
    write_secret(path, format!("{text}\n").as_bytes())?;
    tercet::tell!("wrote {} (secret, keep it)", path.display());
    Ok(())
}

fn refused(failure: Failure) -> Failure {
    if !failure.is("unauthenticated") {
        return failure;
    }
    let why = "the clouds refused these root keys; check the clock of this machine, and that no root update has replaced one of them";
    Failure::new(REFUSED, why)
}
