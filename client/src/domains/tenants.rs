//! The client of the tenant routes, and the files that hold a tenant's key and secret. These routes write to one cloud at a time, and are
//! idempotent.

use crate::base::files::{self, Readers};
use crate::connection::context::{Context, unreadable};
use crate::connection::error::Error;
use crate::connection::http::Call;
use crate::connection::one_cloud::{OneCloud, Reply, ReplyError};
use crate::random;
use reqwest::Method;
use serde::Deserialize;
use serde_json::Value;
use std::path::Path;
use tercet_api::tenants::{Tenant as Known, TenantAnswer, TenantRequest};
use tercet_api::unverified::Unverified;
use tercet_core::content::TenantSecret;
use tercet_core::ids::TenantId;
use tercet_core::signature::{PublicKey, SigningKey};
use tercet_core::tenants::{Confirm, MAX_KEYS, Tenant};

/// The most events of a new tenant that may wait for FINAL in one cloud, unless asked otherwise.
pub const DEFAULT_MAX_PENDING: u64 = 100_000;

/// The settings of a new tenant.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewTenant {
    /// The tenant's name, which never changes.
    pub id: TenantId,
    /// Whether each cloud votes on an event by itself, or waits for its operator.
    pub confirm: Confirm,
    /// Whether events need no signature. Any one cloud can then take or block the tenant's ids.
    pub unsigned: bool,
    /// The most events that may wait for FINAL in one cloud; see [`DEFAULT_MAX_PENDING`].
    pub max_pending: u64,
}

/// Writes the tenant's key and description next to the context, or reads them if they exist, so that a creation that
/// reached only some clouds is completed with the same secret. A lost key is replaced by a new one, which the clouds
/// accept beside the former. Also returns whether the description is new.
pub fn prepare(context: &Context, new: &NewTenant) -> Result<(Tenant, bool), Error> {
    prepare_from(context, described(context, &new.id)?, new)
}

/// The tenant's description next to the context, if there is one.
pub fn described(context: &Context, tenant: &TenantId) -> Result<Option<Tenant>, Error> {
    let (_, description) = context.tenant_files(tenant);
    if description.exists() { Ok(Some(context.tenant_description(&description)?)) } else { Ok(None) }
}

/// Like `prepare`, for a caller that has already read the description.
pub fn prepare_from(context: &Context, known: Option<Tenant>, new: &NewTenant) -> Result<(Tenant, bool), Error> {
    let (key_path, description) = context.tenant_files(&new.id);
    if let Some(mut tenant) = known {
        if tenant.confirm != new.confirm || tenant.unsigned != new.unsigned {
            return Err(Error::Invalid(format!(
                "{} describes tenant {} with other settings (confirm {:?}, unsigned {}); use those, or another name",
                description.display(),
                new.id,
                tenant.confirm,
                tenant.unsigned
            )));
        }
        if !tenant.unsigned {
            let key = read_or_make_key(&key_path)?.public();
            if !tenant.keys.contains(&key) {
                add_key(&mut tenant.keys, key);
                describe_again(context, &tenant)?;
            }
        }
        return Ok((tenant, false));
    }
    let key = if new.unsigned { None } else { Some(read_or_make_key(&key_path)?) };
    let keys = key.iter().map(SigningKey::public).collect();
    Ok((describe(&description, new, keys, TenantSecret(random()))?, true))
}

/// The description of a tenant that is about to be declared. If there is none, it writes one with these keys, and with
/// [`TenantSecret::WITHHELD`], because the clouds derive the secret.
pub fn prepare_declared(context: &Context, new: &NewTenant, keys: Vec<PublicKey>) -> Result<Tenant, Error> {
    let (_, description) = context.tenant_files(&new.id);
    described(context, &new.id)?.map_or_else(|| describe(&description, new, keys, TenantSecret::WITHHELD), Ok)
}

/// Writes the description of a new tenant.
fn describe(path: &Path, new: &NewTenant, keys: Vec<PublicKey>, secret: TenantSecret) -> Result<Tenant, Error> {
    let NewTenant { id, confirm, unsigned, max_pending } = new.clone();
    let tenant = Tenant { id, secret, confirm, keys, unsigned, max_pending };
    write_secret(path, &to_json(&tenant))?;
    Ok(tenant)
}

/// Reads the key file, or generates a key and writes it there.
pub fn read_or_make_key(path: &Path) -> Result<SigningKey, Error> {
    if path.exists() {
        return Ok(crate::connection::context::read_signing_key(path)?);
    }
    let key = SigningKey::from_seed(&random());
    write_secret(path, format!("{}\n", hex::encode(key.seed())).as_bytes())?;
    Ok(key)
}

/// Adds a key to a tenant's keys. Former keys stay, because events that they signed may still await votes. The oldest
/// is dropped only when the list is full.
pub fn add_key(keys: &mut Vec<PublicKey>, key: PublicKey) {
    if keys.len() >= MAX_KEYS {
        keys.remove(0);
    }
    keys.push(key);
}

/// Overwrites the tenant's description next to the context. The caller sends the change to the clouds.
pub fn describe_again(context: &Context, tenant: &Tenant) -> Result<(), Error> {
    let (_, description) = context.tenant_files(&tenant.id);
    Ok(files::replace(&description, &to_json(tenant), Readers::Owner).map_err(|why| unreadable(&description, &why))?)
}

fn to_json(tenant: &Tenant) -> Vec<u8> {
    serde_json::to_vec_pretty(tenant).expect("a tenant has string keys and no failing serialisers")
}

#[doc(hidden)]
impl OneCloud {
    /// Creates or updates the tenant.
    pub async fn put_tenant(&self, tenant: &Tenant) -> Reply<()> {
        self.put_request(&TenantRequest::from(tenant)).await
    }

    /// Adds a signing key to an existing tenant. It does not need the tenant's secret.
    pub async fn add_tenant_key(&self, tenant: &TenantId, key: PublicKey) -> Reply<()> {
        let add = |keys: &mut Vec<PublicKey>| {
            if !keys.contains(&key) {
                add_key(keys, key);
            }
        };
        self.change_tenant_keys(tenant, add).await
    }

    /// Changes the keys of a tenant that is not declared.
    pub async fn change_tenant_keys(&self, tenant: &TenantId, change: impl FnOnce(&mut Vec<PublicKey>)) -> Reply<()> {
        let (cloud, mut request) = self.settings(tenant).await?;
        let before = request.keys.clone();
        change(&mut request.keys);
        if request.keys == before { Ok(Unverified::new(cloud.first(), ())) } else { cloud.put_request(&request).await }
    }

    /// A tenant as the cloud knows it.
    pub async fn tenant(&self, tenant: &TenantId) -> Reply<Known> {
        Ok(self.json::<TenantAnswer>(&Call::get(&["v1", "tenants", tenant.as_str()])).await?.map(|it| it.tenant))
    }

    /// Whether this is the tenant's secret. Clouds never return secrets, so it sends the tenant's current
    /// settings with this secret, which changes nothing and fails if the secret differs.
    pub async fn is_secret_of(&self, tenant: &TenantId, secret: &TenantSecret) -> Reply<bool> {
        let (cloud, request) = self.settings(tenant).await?;
        match cloud.put_request(&TenantRequest { secret: Some(secret.clone()), ..request }).await {
            Ok(done) => Ok(done.map(|()| true)),
            Err(error) => error.recover(|problem| (problem.code == "tenant_fixed").then_some(false)),
        }
    }

    /// The cloud that answers, and a request that repeats the tenant's settings there.
    async fn settings(&self, tenant: &TenantId) -> Result<(Self, TenantRequest), ReplyError> {
        let known = self.tenant(tenant).await?;
        let cloud = self.only(known.cloud());
        let Known { confirm, keys, unsigned, max_pending, .. } =
            known.believe("the settings are sent back, unsigned, only to the cloud that gave them");
        Ok((cloud, TenantRequest { id: tenant.clone(), secret: None, confirm, keys, unsigned, max_pending }))
    }

    async fn put_request(&self, request: &TenantRequest) -> Reply<()> {
        let call = Call::new(Method::PUT, &["v1", "tenants", request.id.as_str()]).json(request).once();
        Ok(self.send(&call).await?.map(drop))
    }

    /// Whether the cloud knows this tenant.
    pub async fn knows_tenant(&self, tenant: &TenantId) -> Reply<bool> {
        match self.send(&Call::get(&["v1", "tenants", tenant.as_str()])).await {
            Ok(answer) => Ok(answer.map(|_| true)),
            Err(error) => error.recover(|problem| (problem.code == "unknown_tenant").then_some(false)),
        }
    }

    /// The tenants that the cloud knows; their secrets are never shown.
    pub async fn tenants(&self) -> Reply<Vec<Value>> {
        #[derive(Deserialize)]
        struct Tenants {
            tenants: Vec<Value>,
        }
        Ok(self.json_list::<Tenants>(&Call::get(&["v1", "tenants"])).await?.map(|it| it.tenants))
    }
}

/// Writes a file that only its owner may read. It never overwrites, because a lost key would mean a lost tenant.
pub fn write_secret(path: &Path, bytes: &[u8]) -> Result<(), Error> {
    let why = |error: std::io::Error| unreadable(path, &error);
    if let Some(folder) = path.parent() {
        tercet_keys::git::create_ignored(folder).map_err(why)?;
    }
    Ok(files::create(path, bytes, Readers::Owner).map_err(why)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn preparing_twice_keeps_secret_and_key() {
        let folder = tempfile::tempdir().unwrap();
        let context = Context {
            path: folder.path().join("context.toml"),
            ca: "ca".into(),
            token_file: "token".into(),
            trust: None,
            tenant: None,
            tenant_key: None,
            clouds: Vec::new(),
        };
        let id = TenantId::new("shop").unwrap();
        let new = NewTenant { id: id.clone(), confirm: Confirm::Manual, unsigned: false, max_pending: 5 };
        let (first, fresh) = prepare(&context, &new).unwrap();
        let (second, again) = prepare(&context, &new).unwrap();
        assert!(fresh && !again);
        assert_eq!(first, second);
        assert_eq!(context.signing_key(&id).unwrap().unwrap().public(), first.keys[0]);
        let same = new.clone();
        let other = NewTenant { unsigned: true, ..new };
        assert!(prepare(&context, &other).unwrap_err().to_string().contains("other settings"));
        let larger = Tenant { max_pending: 6, ..first };
        describe_again(&context, &larger).unwrap();
        assert_eq!(prepare(&context, &same).unwrap(), (larger.clone(), false));
        // The key is lost: a new one stands beside the old, and events can be signed again.
        std::fs::remove_file(context.tenant_files(&id).0).unwrap();
        assert!(context.signing_key(&id).unwrap_err().to_string().contains("tercet tenant create shop"));
        let (renewed, fresh) = prepare(&context, &same).unwrap();
        let key = context.signing_key(&id).unwrap().unwrap().public();
        assert_eq!((renewed.keys, renewed.secret, fresh), (vec![larger.keys[0], key], larger.secret, false));
    }
}
