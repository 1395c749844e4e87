//! Creates the first administrator account for whoever starts a cluster. The clouds' root keys authorize it, and the
//! cluster's admin token becomes its first token. The account then declares the default tenant, so that a renewed cloud
//! recovers both automatically, and creates the cluster's seed.

use super::create::ROOTS;
use super::root_keys;
use anyhow::{Context, Result};
use serde_json::value::to_raw_value;
use serde_json::{Value, json};
use std::path::Path;
use tercet_core::accounts::{ACCOUNT, ADMINISTRATORS, Account, CLUSTER};
use tercet_core::genesis::Genesis;
use tercet_core::ids::{Hash, RequestId};
use tercet_core::register::change::{Change, Operation, secret_content};
use tercet_core::roots::RootSignature;
use tercet_core::signature::SigningKey;
use tercet_core::tenants::{SEED, SeedSpec, Tenant, TenantSignature, TenantSpec};
use tercet_core::time::WallMillis;
use tercetd_host::env::{Entropy, Os};
use tercetd_host::keys::{self, make_signing_key, read_private, write_signing_key};

/// The key of the account that the command line uses, beside the context.
pub(super) const KEY: &str = "account.key";
const NAME: &str = "admin";

/// Builds the request that names the first administrator. Returns `None` if the folder has too few root keys, which is
/// normal for a production cluster.
pub fn first(dir: &Path, genesis: &Genesis) -> Result<Option<Value>> {
    let key = match dir.join(KEY).exists() {
        true => root_keys::read(&dir.join(KEY))?,
        false => {
            let key = make_signing_key(&Os);
            write_signing_key(&dir.join(KEY), &key)?;
            key
        }
    };
    let mut account = Account::default();
    account.add_token("first", &keys::admin_tokens::load_current(dir)?, WallMillis(0));
    let account = json!({ "keys": [key.public()], "tokens": account.tokens });
    let puts = [(ACCOUNT, NAME, account), (ADMINISTRATORS, CLUSTER, json!({ "accounts": [NAME] }))];
    let mut change = change(&key, puts, "the cluster was started")?;
    let message = change.root_message(&genesis.fed_id());
    for voter in &genesis.voters {
        let path = dir.join(ROOTS).join(format!("{}.key", voter.cloud));
        if path.exists() {
            let signature = root_keys::read(&path)?.try_sign(&message)?;
            change.roots.push(RootSignature { cloud: voter.cloud.clone(), signature });
        }
    }
    let weight: u64 = change.roots.iter().map(|root| genesis.weight(&root.cloud)).sum();
    (weight >= u64::from(genesis.quorum)).then(|| request(genesis, &key, &change, &[])).transpose()
}

/// Builds the request that creates the seed, and declares the default tenant, which until then exists only on each
/// cloud separately.
pub fn tenant(dir: &Path, genesis: &Genesis) -> Result<Value> {
    let key = root_keys::read(&dir.join(KEY))?;
    let tenant: Tenant = serde_json::from_slice(&read_private(&dir.join("tenants/default.json"))?)?;
    let secret = tenant.secret.0;
    let Tenant { id, confirm, keys, unsigned, max_pending, .. } = tenant;
    let spec = TenantSpec { confirm, keys, max_pending, secret: Some(event_id(&secret)?), unsigned };

    let seed = keys::random(&Os);
    let puts = [("tenant", id.as_str(), json!(spec)), (SEED, CLUSTER, json!(SeedSpec { secret: event_id(&seed)? }))];
    request(genesis, &key, &change(&key, puts, "the cluster was started")?, &[secret, seed])
}

/// The id by which an object names a secret.
fn event_id(secret: &[u8; 32]) -> Result<Hash> {
    Ok(secret_content(secret).key.id().parse()?)
}

fn change<'a>(
    key: &SigningKey,
    puts: impl IntoIterator<Item = (&'a str, &'a str, Value)>,
    why: &str,
) -> Result<Change> {
    let mut nonce = [0; 16];
    Os.fill(&mut nonce);
    let operation = |(kind, name, spec): (&str, &str, Value)| {
        let spec = Some(to_raw_value(&spec)?);
        Ok(Operation { kind: kind.into(), name: name.into(), replaces: None, spec })
    };
    let operations = puts.into_iter().map(operation).collect::<Result<_>>()?;
    let (key, nonce) = (key.public(), RequestId(nonce));
    Ok(Change { after: 0, key, nonce, operations, roots: Vec::new(), why: why.into() })
}

pub(super) fn request(genesis: &Genesis, key: &SigningKey, change: &Change, secrets: &[[u8; 32]]) -> Result<Value> {
    let sign = |content: Hash| key.checked(|key| TenantSignature::sign(&genesis.fed_id(), &content, key));
    let signed =
        |secret| Ok(json!({ "secret": hex::encode(secret), "signature": sign(secret_content(secret).hash())? }));
    let secrets = secrets.iter().map(signed).collect::<Result<Vec<_>>>()?;
    let change_text = serde_json::to_value(change).context("cannot encode the change as JSON")?;
    Ok(json!({ "change": change_text, "signature": sign(change.content().hash())?, "secrets": secrets }))
}
