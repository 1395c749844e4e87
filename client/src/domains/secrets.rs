//! Sets the values of secrets, so that no single cloud can read them. No call reads a value back. To list or delete secrets, use the objects API with the kind `secret`.

use crate::connection::agreed::Agreed;
use crate::connection::client::{Client, Route};
use crate::connection::error::Error;
use crate::connection::http::Call;
use crate::connection::one_cloud::{OneCloud, Reply};
use crate::register::objects::{Author, Draft};
use reqwest::Method;
use serde_json::value::to_raw_value;
use tercet_api::objects::ChangeAnswer;
use tercet_api::secrets::{Sealing, SetSecretRequest};
use tercet_core::certificate::TrustBundle;
use tercet_core::declared::ObjectId;
use tercet_core::ids::Hash;
use tercet_core::quote::shown;
use tercet_core::register::change::Operation;
use tercet_core::register::values;
use tercet_core::roots::Roots;
use tercet_core::secrets::{SECRET, SaltedValue, SealingKey, SecretSpec, Shares};
use tercet_sealing::Subject;

/// A new value for a secret.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct NewSecret {
    id: ObjectId,
    value: SaltedValue,
    shares: Shares,
    /// Whether to store the value unencrypted, so that every cloud can read it and one cloud is enough to fetch it.
    pub whole: bool,
    /// The hash of the version that this value replaces, even if that version is a deletion.
    pub replaces: Option<Hash>,
    /// The height of the register when `replaces` was read.
    pub after: u64,
    /// The reason, for the history.
    pub why: String,
}

impl NewSecret {
    /// Checks the name, `TENANT/NAME`, and the value's size.
    pub fn new(name: &str, value: &[u8]) -> Result<Self, Error> {
        let id = ObjectId::new(SECRET, name);
        let any_spec = serde_json::to_vec(&SecretSpec::new(Hash([0; 32]))).expect("specs are plain JSON");
        tercet_core::needs_of(&id, &any_spec).transpose().map_err(Error::Invalid)?;
        let value = SaltedValue::new(crate::random(), value).map_err(Error::Invalid)?;
        Ok(Self { id, value, shares: Shares::new(), whole: false, replaces: None, after: 0, why: String::new() })
    }

    /// The operation that sets the secret, for a dry run. It does not contain the value. After [`Client::seal_secret`]
    /// it equals the operation that is submitted.
    pub fn operation(&self) -> Result<Operation, Error> {
        let (_, mut spec) = values::event(&self.id.name, &self.value).map_err(Error::Invalid)?;
        spec.shares = self.shares.clone();
        let spec = Some(to_raw_value(&spec).expect("specs are plain JSON"));
        Ok(Operation { kind: self.id.kind.clone(), name: self.id.name.clone(), replaces: self.replaces, spec })
    }
}

#[doc(hidden)]
impl Client {
    /// The clouds' sealing keys, from a quorum of clouds. The caller verifies them.
    pub async fn agreed_sealing(&self) -> Result<Agreed<Sealing>, Error> {
        self.quorum("the sealing keys", |cloud| sealing(cloud, None)).await
    }

    /// Encrypts the value and seals its shares, unless [`NewSecret::whole`] is set. It fails if the cluster has no sealing keys, or a
    /// device that needs the value could not fetch its shares.
    pub async fn seal_secret(&self, secret: &mut NewSecret) -> Result<(), Error> {
        if secret.whole || !secret.shares.is_empty() { Ok(()) } else { self.share(secret).await }
    }

    /// Seals and sets a secret, and waits as [`Client::change`] does.
    pub async fn set_secret(
        &self,
        route: &Route,
        author: &Author,
        mut secret: NewSecret,
    ) -> Result<ChangeAnswer, Error> {
        self.seal_secret(&mut secret).await?;
        let operations = vec![secret.operation()?];
        let NewSecret { id, value, after, why, .. } = secret;
        let (tenant, name) = id.in_tenant().map_err(Error::Invalid)?;
        let (event, _) = values::event(&id.name, &value).map_err(Error::Invalid)?;
        let (change, signed) = author.sign(Draft { after, operations, secrets: Vec::new(), why })?;
        let request = SetSecretRequest::new(signed.change, signed.signature, value, author.signature(&event.hash())?);
        let call = Call::new(Method::PUT, &["v1", "tenants", tenant.as_str(), "secrets", name]).json(&request);
        self.submit_change(route, change, &call).await
    }

    async fn share(&self, secret: &mut NewSecret) -> Result<(), Error> {
        let name = secret.id.name.as_str();
        let sealing = self.quorum("the sealing keys", |cloud| sealing(cloud, Some(name))).await?;
        let roots = self.roots_for_sealing().await?;
        if let Some(SealingKey { cloud, .. }) = sealing.retired.first() {
            return Err(Error::Invalid(format!(
                "the root key of {cloud} was replaced, and the old one can open its shares; run `tercet secret reshare` first"
            )));
        }
        if sealing.keys.is_empty() {
            return Err(Error::Invalid("the cluster has no sealing keys; run `tercet secret reshare` first".into()));
        }
        if let Some(device) = &sealing.keyless_device {
            return Err(Error::Invalid(format!(
                "device {} needs this secret, and cannot fetch it, because its agent has no signing key; follow the advice of \
                 `tercet doctor` first",
                shown(device)
            )));
        }

        let (value, key) = tercet_sealing::encrypt(secret.value.value()).map_err(Error::Invalid)?;
        let (_, spec) = values::event(&secret.id.name, &value).map_err(Error::Invalid)?;
        let subject = Subject { fed: roots.fed_id(), secret: &secret.id.name, value_id: &spec.value_id };
        let shares = key.split(&roots, &sealing.keys, subject);
        secret.shares = shares.map_err(|why| Error::Invalid(format!("{why}; run `tercet secret reshare`")))?;
        secret.value = value;
        Ok(())
    }

    /// The root keys in force: from the context's trust bundle and the updates since, or else from a quorum of clouds.
    async fn roots_for_sealing(&self) -> Result<Roots, Error> {
        if let Some(roots) = self.addresses.roots() {
            return Ok(roots);
        }
        let read = |cloud: OneCloud| async move {
            Ok(cloud.json::<TrustBundle>(&Call::get(&["v1", "trust"])).await?.map(|trust| trust.roots()))
        };
        Ok(self.quorum("the root keys", read).await?.into_inner())
    }
}

async fn sealing(cloud: OneCloud, secret: Option<&str>) -> Reply<Sealing> {
    cloud.json(&Call::get(&["v1", "sealing"]).query_if("secret", secret)).await
}
