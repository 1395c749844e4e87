//! Sets the values of secrets. No call reads a value back. To list or delete secrets, use the objects API with the kind `secret`.

use crate::client::{Client, Route};
use crate::error::Error;
use crate::http::Call;
use crate::objects::{Author, Draft};
use reqwest::Method;
use serde_json::value::to_raw_value;
use tercet_api::objects::ChangeAnswer;
use tercet_api::secrets::SetSecretRequest;
use tercet_core::declared::ObjectId;
use tercet_core::ids::Hash;
use tercet_core::register::change::Operation;
use tercet_core::register::values;
use tercet_core::secrets::{SECRET, SaltedValue, SecretSpec};

/// A new value for a secret.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct NewSecret {
    id: ObjectId,
    value: SaltedValue,
    /// The hash of the version that it replaces, even of a deleted one.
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
        let mut salt = [0; 32];
        getrandom::fill(&mut salt).expect("the operating system has random bytes");
        let value = SaltedValue::new(salt, value).map_err(Error::Invalid)?;
        Ok(Self { id, value, replaces: None, after: 0, why: String::new() })
    }

    /// The operation that sets it, for a dry run. It holds no value.
    pub fn operation(&self) -> Result<Operation, Error> {
        let (_, spec) = values::event(&self.id.name, &self.value).map_err(Error::Invalid)?;
        let spec = Some(to_raw_value(&spec).expect("specs are plain JSON"));
        Ok(Operation { kind: self.id.kind.clone(), name: self.id.name.clone(), replaces: self.replaces, spec })
    }
}

impl Client {
    /// Sets a secret, and waits as [`Client::change`] does.
    pub async fn set_secret(&self, route: &Route, author: &Author, secret: NewSecret) -> Result<ChangeAnswer, Error> {
        let operations = vec![secret.operation()?];
        let NewSecret { id, value, after, why, .. } = secret;
        let (tenant, name) = id.in_tenant().map_err(Error::Invalid)?;
        let (event, _) = values::event(&id.name, &value).map_err(Error::Invalid)?;
        let signed = author.sign(Draft { after, operations, secrets: Vec::new(), why });
        let request = SetSecretRequest::new(signed.change, signed.signature, value, author.signature(&event.hash()));
        let call = Call::new(Method::PUT, &["v1", "tenants", tenant.as_str(), "secrets", name]).json(&request);
        self.submit_change(route, &call).await
    }
}
