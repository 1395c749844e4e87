//! Sets the values of secrets, so that no single cloud can read them. No call reads a value back. To list or delete secrets, use the objects API with the kind `secret`.

use crate::connection::agreed::Agreed;
use crate::connection::client::{Client, Patience, Route};
use crate::connection::error::Error;
use crate::connection::http::Call;
use crate::connection::one_cloud::{OneCloud, Reply};
use crate::register::objects::{Author, Draft};
use reqwest::Method;
use serde_json::value::to_raw_value;
use std::time::Duration;
use tercet_api::objects::ChangeAnswer;
use tercet_api::secrets::{Sealing, SetSecretRequest};
use tercet_core::certificate::TrustBundle;
use tercet_core::declared::ObjectId;
use tercet_core::ids::{CloudId, Hash};
use tercet_core::register::change::Operation;
use tercet_core::register::values;
use tercet_core::roots::Roots;
use tercet_core::secrets::{SECRET, SaltedValue, SealingKey, SecretSpec, Shares};
use tercet_sealing::Subject;

/// How long to wait for the third cloud to contradict two that report no sealing keys.
const OBJECTION: Duration = Duration::from_secs(1);

/// How a value is stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Storage {
    /// Encrypted, under a key that needs the shares of two clouds.
    Shared,
    /// Readable by every cloud, as [`NewSecret::whole`] asks.
    Whole,
    /// Whole, because a device has no key with which to ask for shares.
    WholeForKeylessDevice,
    /// Whole, because the cluster is older than shares, and has not run `tercet secret reshare`.
    WholeWithoutSealingKeys,
}

impl Storage {
    /// Why the value is stored whole, and how to change that. `None` if it is shared.
    pub fn warning(self) -> Option<&'static str> {
        match self {
            Self::Shared => None,
            Self::Whole => Some("as requested"),
            Self::WholeForKeylessDevice => Some(
                "a device's agent has no signing key; follow the advice of `tercet doctor`, and then set a new value",
            ),
            Self::WholeWithoutSealingKeys => {
                Some("the cluster has no sealing keys; run `tercet secret reshare`, and then set a new value")
            }
        }
    }
}

/// A new value for a secret.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct NewSecret {
    id: ObjectId,
    value: SaltedValue,
    shares: Shares,
    /// How the value is stored; `None` until it is sealed.
    storage: Option<Storage>,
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
        Ok(Self {
            id,
            value,
            shares: Shares::new(),
            storage: None,
            whole: false,
            replaces: None,
            after: 0,
            why: String::new(),
        })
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
    /// The clouds' sealing keys, and whether a device lacks a key, from a quorum of clouds. The caller verifies the keys.
    pub async fn agreed_sealing(&self) -> Result<Agreed<Sealing>, Error> {
        self.quorum("the sealing keys", sealing).await
    }

    /// Encrypts the value and seals its shares, unless it has to be stored whole. No single cloud can influence that decision.
    pub async fn seal_secret(&self, secret: &mut NewSecret) -> Result<Storage, Error> {
        if secret.storage.is_none() {
            secret.storage = Some(if secret.whole { Storage::Whole } else { self.share(secret).await? });
        }
        Ok(secret.storage.expect("it was just set"))
    }

    /// Sets a secret, and waits as [`Client::change`] does. Call [`Client::seal_secret`] first to learn how it is stored.
    pub async fn set_secret(
        &self,
        route: &Route,
        author: &Author,
        mut secret: NewSecret,
    ) -> Result<ChangeAnswer, Error> {
        if secret.storage.is_none()
            && let Some(why) = self.seal_secret(&mut secret).await?.warning()
        {
            tracing::warn!("{} is stored whole, so every cloud can read it: {why}", secret.id);
        }
        let operations = vec![secret.operation()?];
        let NewSecret { id, value, after, why, .. } = secret;
        let (tenant, name) = id.in_tenant().map_err(Error::Invalid)?;
        let (event, _) = values::event(&id.name, &value).map_err(Error::Invalid)?;
        let (change, signed) = author.sign(Draft { after, operations, secrets: Vec::new(), why })?;
        let request = SetSecretRequest::new(signed.change, signed.signature, value, author.signature(&event.hash())?);
        let call = Call::new(Method::PUT, &["v1", "tenants", tenant.as_str(), "secrets", name]).json(&request);
        self.submit_change(route, change, &call).await
    }

    async fn share(&self, secret: &mut NewSecret) -> Result<Storage, Error> {
        let (sealing, roots) = (self.agreed_sealing().await?, self.roots_for_sealing().await?);
        if let Some(SealingKey { cloud, .. }) = sealing.retired.first() {
            return Err(Error::Invalid(format!(
                "the root key of {cloud} was replaced, and the old one can open its shares; run `tercet secret reshare` first"
            )));
        }
        if sealing.keys.is_empty() {
            return self.expect_no_sealing_keys(&roots).await.map(|()| Storage::WholeWithoutSealingKeys);
        }
        if sealing.has_keyless_device {
            return Ok(Storage::WholeForKeylessDevice);
        }
        let (value, key) = tercet_sealing::encrypt(secret.value.value()).map_err(Error::Invalid)?;
        let (_, spec) = values::event(&secret.id.name, &value).map_err(Error::Invalid)?;
        let subject = Subject { fed: roots.fed_id(), secret: &secret.id.name, value_id: &spec.value_id };
        let shares = key.split(&roots, &sealing.keys, subject);
        secret.shares = shares.map_err(|why| Error::Invalid(format!("{why}; run `tercet secret reshare`")))?;
        secret.value = value;
        Ok(Storage::Shared)
    }

    /// Fails if any cloud shows sealing keys for all clouds that any of their root keys signed
    /// (PROTOCOL.md, "The register"). Otherwise a
    /// Byzantine cloud and a lagging one could agree that there are no keys, and the secret would be stored
    /// unencrypted.
    async fn expect_no_sealing_keys(&self, roots: &Roots) -> Result<(), Error> {
        let is_signed = |sealing: Sealing| {
            let keys = [sealing.keys, sealing.retired].concat();
            let has_key = |of: &CloudId| keys.iter().any(|key| key.cloud == *of && key.was_signed(roots));
            roots.genesis().clouds().all(has_key).then_some(()).ok_or(())
        };
        for (cloud, answer) in self.with_patience(Patience::once(OBJECTION)).each_cloud(sealing).await {
            if answer.is_ok_and(|answer| answer.verify_with(is_signed).is_ok()) {
                return Err(Error::NoQuorum(format!(
                    "the clouds disagree on the sealing keys: {cloud} has them, so another lags or lies; see `tercet status`"
                )));
            }
        }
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

async fn sealing(cloud: OneCloud) -> Reply<Sealing> {
    cloud.json(&Call::get(&["v1", "sealing"])).await
}
